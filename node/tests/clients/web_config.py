"""Compares the servers for each field of --web.config.file, with certificates from `openssl`. Both read the file for each connection."""

import json
import shutil
import socket
import ssl
import subprocess
import sys
from pathlib import Path

from two_servers import PORTS, running

CURVE = "ec -pkeyopt ec_paramgen_curve:"
CA = "basicConstraints=critical,CA:TRUE"


def make(name, issuer=None, extensions=None, key=f"{CURVE}P-256", days=1):
    """Without an issuer, makes what `openssl req -x509` does. Without extensions, openssl 3.0 and older sign a certificate of version 1."""
    request = f"openssl req -newkey {key} -nodes -subj /CN={name} -keyout {name}.key"
    if issuer is None:
        commands = [f"{request} -x509 -out {name}.pem"]
    else:
        Path("extensions").write_text(extensions or "")
        signer = f"-signkey {name}.key" if issuer == name else f"-CA {issuer}.pem -CAkey {issuer}.key"
        sign = f"openssl x509 -req -in request {signer} -days {days} -out {name}.pem" + (" -extfile extensions" if extensions else "")
        commands = [f"{request} -out request", sign]
    for command in commands:
        subprocess.run(command.split(), check=True, capture_output=True)
    if issuer and issuer.startswith("middle"):
        Path(f"{name}.pem").write_text(read(name) + read(issuer))
    return name


def read(name, extension="pem"):
    return Path(f"{name}.{extension}").read_text()


ISSUERS = [
    make("ca", key="rsa:2048"),
    make("old-ca", "old-ca"),
    make("expired-ca", "expired-ca", CA, days=-1),
    make("leaf-as-ca", "leaf-as-ca", "basicConstraints=CA:FALSE"),
    make("server-ca", "server-ca", f"{CA}\nextendedKeyUsage=serverAuth"),
    make("unsigning-ca", "unsigning-ca", f"{CA}\nkeyUsage=digitalSignature"),
    make("flat-ca", "flat-ca", f"{CA},pathlen:0"),
]
Path("cas.pem").write_text("".join(map(read, [*ISSUERS, make("pinned")])))
MIDDLES = [make("middle", "ca", CA), make("middle-too-deep", "flat-ca", CA), make("middle-unsigning", "ca", f"{CA}\nkeyUsage=digitalSignature")]
CLIENTS = [
    None,
    "pinned",
    make("stranger"),
    *(make(f"of-{issuer}", issuer) for issuer in ISSUERS + MIDDLES),
    make("named", "ca", "subjectAltName=DNS:a.test,email:b@a.test,IP:127.0.0.9,URI:spiffe://a/b"),
    make("expired", "ca", days=-1),
    make("for-servers", "ca", "extendedKeyUsage=serverAuth"),
    make("for-anything", "ca", "extendedKeyUsage=anyExtendedKeyUsage"),
    make("itself-a-ca", "ca", CA),
    make("p521-client", "ca", key=f"{CURVE}P-521"),
    make("rsa-client", "ca", key="rsa:2048"),
    make("ed-client", "ca", key="ed25519"),
]
SERVERS = [make("p521", key=f"{CURVE}P-521"), make("p384", key=f"{CURVE}P-384"), make("ed", key="ed25519"), make("version-1", "ca")]
BASE = {"cert_file": "ca.pem", "key_file": "ca.key"}
VERIFY = {**BASE, "client_auth_type": "RequireAndVerifyClientCert", "client_ca_file": "cas.pem"}
ASKING = ["RequestClientCert", "RequireAnyClientCert", "RequireClientCert", "VerifyClientCertIfGiven", "RequireAndVerifyClientCert"]
FOR_CLIENTS = [
    BASE,
    *({**VERIFY, "client_auth_type": kind} for kind in ASKING),
    *({**BASE, "client_auth_type": kind} for kind in ASKING[:2]),
    {**VERIFY, "client_ca_file": None, "client_ca": read("ca")},
    *({**VERIFY, "client_allowed_sans": names} for names in ([], ["a.test"], ["b@a.test"], ["127.0.0.9"], ["spiffe://a/b"], ["A.test"])),
    {**VERIFY, "client_auth_type": "VerifyClientCertIfGiven", "client_allowed_sans": ["a.test"]},
    {**BASE, "client_allowed_sans": ["a.test"]},
    {**VERIFY, "client_ca_file": "missing.pem"},
    {**VERIFY, "client_auth_type": "NoClientCert"},
    {**VERIFY, "client_auth_type": "Require"},
]
FOR_OFFERS = [
    *({"cert_file": f"{name}.pem", "key_file": f"{name}.key"} for name in SERVERS),
    {"cert": read("ca"), "key": read("ca", "key")},
    {**BASE, "min_version": "TLS13"},
    {**BASE, "min_version": "TLS10", "max_version": "TLS12", "prefer_server_cipher_suites": False},
    {**BASE, "cipher_suites": ["TLS_ECDHE_RSA_WITH_AES_128_GCM_SHA256"]},
    {**BASE, "cipher_suites": ["TLS_RSA_WITH_RC4_128_SHA"]},
    {**BASE, "curve_preferences": ["CurveP521"]},
    {**BASE, "curve_preferences": ["X25519", "CurveP256"]},
    {**BASE, "client_ca_fil": "ca.pem"},
    {"cert_file": "ca.pem", "key_file": "p384.key"},
    {"cert_file": "ca.pem"},
    {},
]
VERSIONS = [ssl.TLSVersion.TLSv1_2, ssl.TLSVersion.TLSv1_3]
OFFERS = [
    *({"version": version} for version in VERSIONS),
    *({"version": VERSIONS[0], "ciphers": ciphers} for ciphers in ("ECDHE+AES128+AESGCM", "ECDHE+CHACHA20")),
    *({"version": VERSIONS[1], "curve": curve} for curve in ("prime256v1", "secp384r1", "secp521r1")),
]


def ask(name, client=None, version=VERSIONS[1], ciphers=None, curve=None):
    """Returns the head of the response, or nothing if the server refuses the connection."""
    context = ssl.SSLContext(ssl.PROTOCOL_TLS_CLIENT)
    context.check_hostname = False
    context.verify_mode = ssl.CERT_NONE
    context.minimum_version = context.maximum_version = version
    if client:
        context.load_cert_chain(f"{client}.pem", f"{client}.key")
    if ciphers:
        context.set_ciphers(ciphers)
    if curve:
        context.set_ecdh_curve(curve)
    try:
        with context.wrap_socket(socket.create_connection(("127.0.0.1", PORTS[name]), timeout=60)) as connection:
            connection.sendall(b"GET /-/healthy HTTP/1.0\r\n\r\n")
            return connection.recv(4096).decode().lower().split("\r\n\r\n")[0]
    except (ssl.SSLError, ConnectionError):
        return ""


def configure(tls, **others):
    Path("new.yml").write_text(json.dumps({"tls_server_config": tls, **others}))
    shutil.move("new.yml", "web.yml")


def start(name):
    return running(name, ["--web.config.file=web.yml", f"--web.listen-address=127.0.0.1:{PORTS[name]}"])


def has_http2(name):
    command = ["openssl", "s_client", "-alpn", "h2", "-connect", f"127.0.0.1:{PORTS[name]}"]
    return b"ALPN protocol: h2" in subprocess.run(command, input=b"", capture_output=True, timeout=60, check=False).stdout


def ctl_error(client, ca):
    identity = [f"--cert={client}.pem", f"--key={client}.key"] if client else []
    command = [sys.argv[2], "ctl", f"--url=https://127.0.0.1:{PORTS['flotilla']}", f"--ca={ca}.pem", *identity, "nodes"]
    return subprocess.run(command, capture_output=True, text=True, timeout=60, check=False).stderr


configure(BASE)
with start("prometheus") as first, start("flotilla") as second:
    assert not first and not second, (first, second)
    cases = [(tls, {"client": client, "version": version}) for tls in FOR_CLIENTS for client in CLIENTS for version in VERSIONS]
    outcomes = []
    for tls, options in cases + [(tls, offer) for tls in FOR_OFFERS for offer in OFFERS]:
        if not outcomes or outcomes[-1][0] is not tls:
            configure(tls)
        outcomes.append((tls, options, *(" 200 " in ask(name, **options) for name in PORTS)))
    differences = [outcome for outcome in outcomes if outcome[2] != outcome[3]]
    assert not differences, "\n".join(map(str, differences))
    assert 0.2 < sum(outcome[2] for outcome in outcomes) / len(outcomes) < 0.8
    configure(BASE, http_server_config={"headers": {"X-Frame-Options": "deny", "Strict-Transport-Security": "max-age=1"}})
    for name in PORTS:
        head = ask(name)
        assert "x-frame-options: deny" in head and "strict-transport-security: max-age=1" in head, (name, head)
    assert has_http2("flotilla")

    make("local", "ca", "subjectAltName=IP:127.0.0.1")
    configure({**VERIFY, "cert_file": "local.pem", "key_file": "local.key"})
    assert not ctl_error("of-ca", "ca")
    assert "--ca" in ctl_error("of-ca", "flat-ca")
    assert "a client certificate is refused" in Path("flotilla.log").read_text()
    taken = [sys.argv[2], "prometheus", f"--web.listen-address=127.0.0.1:{PORTS['prometheus']}"]
    assert "--trial" in subprocess.run(taken, capture_output=True, text=True, timeout=60, check=False).stderr

inline = {"cert": read("p521"), "key": read("p521", "key"), "min_version": "TLS13", "client_auth_type": "RequestClientCert"}
configure(inline, http_server_config={"http2": False}, rate_limit={"interval": "1h", "burst": 2})
for name in PORTS:
    with start(name) as failure:
        assert not failure, failure
        assert [ask(name).split()[1] for _ in range(3)] == ["200", "200", "429"] and not has_http2(name), name

make("short", key="rsa:1024")
for tls, remedy in [
    ({**BASE, "client_ca_file": "ca.pem"}, "needs client_auth_type"),
    ({**BASE, "client_auth_type": "RequireAndVerifyClientCert"}, "needs client_ca or client_ca_file"),
    ({**BASE, "min_version": "TLS10", "max_version": "TLS11"}, "raise max_version"),
    ({**BASE, "max_version": "TLS12", "cipher_suites": ["TLS_ECDHE_RSA_WITH_AES_128_CBC_SHA"]}, "add one with ECDHE"),
    ({"cert_file": "short.pem", "key_file": "short.key"}, "RSA with 2048 to 4096"),
]:
    configure(tls)
    with start("flotilla") as failure:
        assert failure and remedy in failure, (tls, failure)
