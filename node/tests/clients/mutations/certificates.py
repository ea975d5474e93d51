"""Chains of certificates and the parameters of TLS. Each case changes one or two properties of an ordinary server."""

import functools
import ipaddress
import itertools
import ssl
from collections.abc import Iterator
from datetime import UTC, datetime, timedelta
from pathlib import Path
from random import Random
from typing import Any

from cryptography import x509
from cryptography.hazmat.primitives import hashes
from cryptography.hazmat.primitives.asymmetric import ec, ed25519, padding, rsa
from cryptography.hazmat.primitives.serialization import Encoding, NoEncryption, PrivateFormat
from cryptography.x509.oid import ExtendedKeyUsageOID as Usage

from .case import Case, respond

KEYS = ["SECP256R1", "SECP384R1", "SECP521R1", "ed25519", "rsa2048", "rsa1024"]
PRIVATE_OID = x509.ObjectIdentifier("1.3.6.1.4.1.32473.1")
OTHER_OID = x509.ObjectIdentifier("1.3.6.1.4.1.32473.2")
# A certificate can have several, which "+" joins. Each is marked as critical, unless its name ends in "?".
EXTENSIONS = {
    "none": None,
    "ca": x509.BasicConstraints(True, 0),
    "not-ca": x509.BasicConstraints(False, None),
    "server": x509.ExtendedKeyUsage([Usage.SERVER_AUTH]),
    "client": x509.ExtendedKeyUsage([Usage.CLIENT_AUTH]),
    "any": x509.ExtendedKeyUsage([Usage.ANY_EXTENDED_KEY_USAGE]),
    "signing": x509.KeyUsage(True, *[False] * 8),
    "policy": x509.CertificatePolicies([x509.PolicyInformation(PRIVATE_OID, None)]),
    "other-policy": x509.CertificatePolicies([x509.PolicyInformation(OTHER_OID, None)]),
    "any-policy": x509.CertificatePolicies([x509.PolicyInformation(x509.ObjectIdentifier("2.5.29.32.0"), None)]),
    "explicit": x509.PolicyConstraints(0, None),
    "inhibit": x509.InhibitAnyPolicy(0),
    "unknown": x509.UnrecognizedExtension(PRIVATE_OID, b"\x05\0"),
    "permitted": x509.NameConstraints([x509.DNSName("test")], None),
    "excluded": x509.NameConstraints(None, [x509.DNSName("test")]),
}
# The first value is the ordinary one. A name is that of the certificate, and that which the client expects.
PROPERTIES = {
    "key": KEYS,
    "issuer_key": KEYS,
    "hash": ["SHA256", "SHA384", "SHA512", "SHA224"],
    "padding": ["pkcs1", "pss"],
    "leaf": list(EXTENSIONS),
    "issuer": list(EXTENSIONS),
    "root": list(EXTENSIONS),
    "expired": ["none", "leaf", "issuer", "root"],
    "forged": ["none", "leaf", "issuer"],
    "name": [
        *["a.test/a.test", "A.TEST/a.test.", "b.test/a.test", "*.a.test/b.a.test", "*.test/a.test", "*.test/b.a.test", "*.test/a.other"],
        *["a*.b.test/ab.b.test", "a_b.test/a_b.test", "a/a", "/a.test", "127.0.0.1/", "127.0.0.2/"],
    ],
    "sent": ["issuer", "", "root,issuer", "leaf,issuer,issuer"],
    "trusted": ["root", "issuer", "leaf", "other", "damaged,root", "anything"],
    "version": ["TLSv1_3", "TLSv1_2"],
    "curve": ["X25519", "prime256v1", "secp384r1", "secp521r1", "X448"],
    "cipher": ["ALL", "AES256+AESGCM", "CHACHA20", "AES128+SHA1"],
    "client_certificate": ["CERT_NONE", "CERT_OPTIONAL", "CERT_REQUIRED"],
}
DAMAGED = "".join(f"-----BEGIN CERTIFICATE-----\n{text}\n-----END CERTIFICATE-----\n" for text in ["AAAA", "?"])


@functools.cache
def private_key(kind: str, _holder: str) -> Any:
    if kind.startswith("rsa"):
        return rsa.generate_private_key(65537, int(kind[3:]))
    return ed25519.Ed25519PrivateKey.generate() if kind == "ed25519" else ec.generate_private_key(getattr(ec, kind)())


def key_of(holder: str, server: dict[str, str]) -> Any:
    return private_key({"leaf": server["key"], "issuer": server["issuer_key"]}.get(holder, KEYS[0]), holder)


def extensions_of(holder: str, server: dict[str, str]) -> list[x509.Extension[Any]]:
    names = server.get(holder, "none").split("+")
    chosen = [(EXTENSIONS[name.rstrip("?")], not name.endswith("?")) for name in names]
    if holder != "leaf" and not any(isinstance(value, x509.BasicConstraints) for value, _ in chosen):
        chosen.append((x509.BasicConstraints(True, None), True))
    extensions = [x509.Extension(value.oid, is_critical, value) for value, is_critical in chosen if value is not None]
    # OpenSSL does not serve a leaf that repeats an extension, and Prometheus makes no target for such a trusted certificate.
    may_repeat = holder == "issuer" and server["trusted"] != "issuer"
    return extensions if may_repeat else list({extension.oid: extension for extension in extensions}.values())


def certificate(holder: str, signer: str, server: dict[str, str]) -> str:
    now = datetime.now(UTC)
    builder = x509.CertificateBuilder(
        issuer_name=x509.Name.from_rfc4514_string(f"CN={signer}"),
        subject_name=x509.Name.from_rfc4514_string(f"CN={holder}"),
        public_key=key_of(holder, server).public_key(),
        serial_number=1,
        extensions=extensions_of(holder, server),
    )
    builder = builder.not_valid_before(now - timedelta(2)).not_valid_after(now + timedelta(-1 if server["expired"] == holder else 1))
    if holder == "leaf" and (name := server["name"].split("/")[0]):
        alternative = x509.IPAddress(ipaddress.ip_address(name)) if name[0].isdigit() else x509.DNSName(name)
        builder = builder.add_extension(x509.SubjectAlternativeName([alternative]), False)
    key = key_of("other" if server["forged"] == holder else signer, server)
    digest = None if isinstance(key, ed25519.Ed25519PrivateKey) else getattr(hashes, server["hash"])()
    has_pss = server["padding"] == "pss" and isinstance(key, rsa.RSAPrivateKey)
    scheme = padding.PSS(padding.MGF1(digest), padding.PSS.DIGEST_LENGTH) if has_pss else None
    return builder.sign(key, digest, rsa_padding=scheme).public_bytes(Encoding.PEM).decode()


def case(changes: dict[str, str], folder: Path) -> Case:
    server = {name: choices[0] for name, choices in PROPERTIES.items()} | changes
    signers = {"leaf": "issuer", "issuer": "root", "root": "root", "other": "other"}
    pems = {holder: certificate(holder, signer, server) for holder, signer in signers.items()} | {"damaged": DAMAGED}

    def bundle(names: str) -> str:
        return "".join(pems.get(name, "") for name in names.split(","))

    key = key_of("leaf", server).private_bytes(Encoding.PEM, PrivateFormat.PKCS8, NoEncryption()).decode()
    (folder / "server.pem").write_text(key + pems["leaf"] + bundle(server["sent"]))
    context = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
    context.set_ciphers(server["cipher"] + ":@SECLEVEL=0")
    context.load_cert_chain(folder / "server.pem")
    context.maximum_version = ssl.TLSVersion[server["version"] if server["cipher"] == "ALL" else "TLSv1_2"]
    context.verify_mode = ssl.VerifyMode[server["client_certificate"]]
    if "curve" in changes:
        context.set_ecdh_curve(server["curve"])
    trust = {"insecure_skip_verify": True} if server["trusted"] == "anything" else {"ca": bundle(server["trusted"])}
    job = {"scheme": "https", "tls_config": trust | {"server_name": server["name"].split("/")[1]}}
    name = " ".join(f"{name}={value}" for name, value in changes.items())
    return Case(f"tls {name}", respond(), job, context, must_be_up=changes in [{}, {"hash": "SHA512"}])


def masked_chains(random: Random) -> list[dict[str, str]]:
    """Extensions that Flotilla hides from its TLS library, beside those that restrict the same or another certificate."""
    hidden = ["ca", "any", "policy", "inhibit", "explicit", "explicit?"]
    restrictions = [name + mark for name in EXTENSIONS if name != "none" for mark in ["", "?"]]
    chains = []
    for _ in range(150):
        chosen = [random.choice(hidden), *random.choices(hidden + restrictions, k=random.randint(1, 3))]
        holders: dict[str, list[str]] = {}
        for name in chosen:
            holders.setdefault(random.choice(["leaf", "issuer", "root"]), []).append(name)
        trusted = {"trusted": random.choice(["issuer", "leaf"])} if random.random() < 0.2 else {}
        chains.append({holder: "+".join(names) for holder, names in holders.items()} | trusted)
    policies = ["none", "policy", "other-policy", "any-policy"]
    for leaf, issuer, constraint in itertools.product(policies, policies[:2] + policies[3:], ["explicit?", "explicit+inhibit"]):
        chains.append({"leaf": leaf, "issuer": f"{issuer}+{constraint}"})
    return chains


def cases(random: Random, folder: Path) -> Iterator[Case]:
    singles = [{name: value} for name, choices in PROPERTIES.items() for value in choices[1:]]
    pairs = [random.choice(singles) | random.choice(singles) for _ in range(30)]
    pairs += [{"issuer_key": key, "hash": digest} for key, digest in itertools.product(KEYS[1:5], ["SHA384", "SHA512"])]
    pairs += [{"key": key, "version": "TLSv1_2"} for key in KEYS[1:]]
    pairs.append({"issuer_key": "rsa2048", "padding": "pss"})
    # What is tolerated must not excuse a fault.
    tolerated = [{"leaf": "ca"}, {"issuer": "any"}, {"name": "*.test/a.test"}, {"hash": "SHA512"}]
    faults = [{"forged": "leaf"}, {"forged": "issuer"}, {"expired": "leaf"}, {"root": "excluded"}, {"trusted": "other"}]
    pairs += [first | second for first, second in itertools.product(tolerated, faults)]
    return (case(changes, folder) for changes in [{}, *singles, *pairs, *masked_chains(random)])
