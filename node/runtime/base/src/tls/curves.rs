//! What *ring* lacks and servers use: the curve P-521, and ECDSA with SHA-512 on the other curves.

use p521::ecdsa::signature::Signer as _;
use p521::ecdsa::signature::hazmat::PrehashVerifier;
use p521::ecdsa::{Signature, SigningKey, VerifyingKey};
use p521::elliptic_curve::Generate;
use p521::{PublicKey, SecretKey};
use ring::digest;
use rustls::crypto::{ActiveKeyExchange, CryptoProvider, SharedSecret, SupportedKxGroup, WebPkiSupportedAlgorithms};
use rustls::pki_types::{
    AlgorithmIdentifier, InvalidSignature, PrivateKeyDer, SignatureVerificationAlgorithm, SubjectPublicKeyInfoDer, alg_id,
};
use rustls::{Error, NamedGroup, PeerMisbehaved, SignatureAlgorithm, SignatureScheme, sign};
use std::sync::{Arc, LazyLock};

type Algorithm = &'static dyn SignatureVerificationAlgorithm;

const SCHEME: SignatureScheme = SignatureScheme::ECDSA_NISTP521_SHA512;
/// The size of a scalar.
const FIELD_BYTES: usize = 66;

static SHA512: Ecdsa = Ecdsa { digest: &digest::SHA512, id: alg_id::ECDSA_SHA512 };
static SHA384: Ecdsa = Ecdsa { digest: &digest::SHA384, id: alg_id::ECDSA_SHA384 };
static SHA256: Ecdsa = Ecdsa { digest: &digest::SHA256, id: alg_id::ECDSA_SHA256 };

static ALL: LazyLock<Vec<Algorithm>> = LazyLock::new(|| {
    let own: [Algorithm; 5] = [&SHA512, &SHA384, &SHA256, &WithSha512::P256, &WithSha512::P384];
    super::provider().signature_verification_algorithms.all.iter().copied().chain(own).collect()
});
/// In TLS 1.2 a scheme names only the hash, so each also stands for this curve. TLS 1.3 uses the first algorithm of a scheme.
static BY_SCHEME: LazyLock<Vec<(SignatureScheme, Vec<Algorithm>)>> = LazyLock::new(|| {
    let with_curve = |(scheme, algorithms): &(SignatureScheme, &[Algorithm])| {
        let own: Option<Algorithm> = match scheme {
            SignatureScheme::ECDSA_NISTP256_SHA256 => Some(&SHA256),
            SignatureScheme::ECDSA_NISTP384_SHA384 => Some(&SHA384),
            _ => None,
        };
        (*scheme, algorithms.iter().copied().chain(own).collect())
    };
    super::provider()
        .signature_verification_algorithms
        .mapping
        .iter()
        .map(with_curve)
        .chain([(SCHEME, vec![&SHA512 as Algorithm, &WithSha512::P256, &WithSha512::P384])])
        .collect()
});
static MAPPING: LazyLock<Vec<(SignatureScheme, &[Algorithm])>> =
    LazyLock::new(|| BY_SCHEME.iter().map(|(scheme, algorithms)| (*scheme, algorithms.as_slice())).collect());

/// Returns the primitives for connections to other servers than nodes. P-521 is the last choice, because it is slow.
#[must_use]
pub fn client_provider() -> Arc<CryptoProvider> {
    let mut provider = CryptoProvider::clone(&super::provider());
    provider.signature_verification_algorithms = WebPkiSupportedAlgorithms { all: &ALL, mapping: &MAPPING };
    // In TLS 1.2, a server uses its certificate only if the client lists the curve here.
    provider.kx_groups.push(&Ecdh);
    Arc::new(provider)
}

/// Loads the private key of a certificate. Returns `None` if it is malformed or of an unknown kind.
#[must_use]
pub fn client_key(key: PrivateKeyDer<'static>) -> Option<Arc<dyn sign::SigningKey>> {
    let own = SecretKey::from_der(key.secret_der()).ok().map(|key| Arc::new(Key(key.into())) as Arc<dyn sign::SigningKey>);
    super::provider().key_provider.load_private_key(key).ok().or(own)
}

#[derive(Debug)]
struct Ecdsa {
    digest: &'static digest::Algorithm,
    id: AlgorithmIdentifier,
}

impl SignatureVerificationAlgorithm for Ecdsa {
    fn verify_signature(&self, public_key: &[u8], message: &[u8], signature: &[u8]) -> Result<(), InvalidSignature> {
        let key = VerifyingKey::from_sec1_bytes(public_key).map_err(|_| InvalidSignature)?;
        let signature = Signature::from_der(signature).map_err(|_| InvalidSignature)?;
        // The library refuses a hash that is much shorter than a scalar. Leading zeros do not change its value.
        let hash = digest::digest(self.digest, message);
        let mut padded = [0; FIELD_BYTES - 1];
        padded[FIELD_BYTES - 1 - hash.as_ref().len()..].copy_from_slice(hash.as_ref());
        key.verify_prehash(&padded, &signature).map_err(|_| InvalidSignature)
    }

    fn public_key_alg_id(&self) -> AlgorithmIdentifier {
        alg_id::ECDSA_P521
    }

    fn signature_alg_id(&self) -> AlgorithmIdentifier {
        self.id
    }
}

/// ECDSA with SHA-512 on a smaller curve.
#[derive(Debug)]
enum WithSha512 {
    P256,
    P384,
}

impl SignatureVerificationAlgorithm for WithSha512 {
    fn verify_signature(&self, public_key: &[u8], message: &[u8], signature: &[u8]) -> Result<(), InvalidSignature> {
        let hash = digest::digest(&digest::SHA512, message);
        let result = match self {
            Self::P256 => p256::ecdsa::VerifyingKey::from_sec1_bytes(public_key)
                .and_then(|key| key.verify_prehash(hash.as_ref(), &p256::ecdsa::Signature::from_der(signature)?)),
            Self::P384 => p384::ecdsa::VerifyingKey::from_sec1_bytes(public_key)
                .and_then(|key| key.verify_prehash(hash.as_ref(), &p384::ecdsa::Signature::from_der(signature)?)),
        };
        result.map_err(|_| InvalidSignature)
    }

    fn public_key_alg_id(&self) -> AlgorithmIdentifier {
        match self {
            Self::P256 => alg_id::ECDSA_P256,
            Self::P384 => alg_id::ECDSA_P384,
        }
    }

    fn signature_alg_id(&self) -> AlgorithmIdentifier {
        alg_id::ECDSA_SHA512
    }
}

#[derive(Debug)]
struct Ecdh;

impl SupportedKxGroup for Ecdh {
    fn start(&self) -> Result<Box<dyn ActiveKeyExchange>, Error> {
        let secret = SecretKey::generate_from_rng(&mut rand::rng());
        Ok(Box::new(Exchange { public: p521::elliptic_curve::sec1::ToSec1Point::to_sec1_point(&secret.public_key(), false), secret }))
    }

    fn name(&self) -> NamedGroup {
        NamedGroup::secp521r1
    }
}

struct Exchange {
    secret: SecretKey,
    public: p521::Sec1Point,
}

impl ActiveKeyExchange for Exchange {
    fn complete(self: Box<Self>, peer: &[u8]) -> Result<SharedSecret, Error> {
        let peer = PublicKey::from_sec1_bytes(peer).map_err(|_| PeerMisbehaved::InvalidKeyShare)?;
        Ok(self.secret.diffie_hellman(&peer).raw_secret_bytes().as_slice().into())
    }

    fn pub_key(&self) -> &[u8] {
        self.public.as_bytes()
    }

    fn group(&self) -> NamedGroup {
        NamedGroup::secp521r1
    }
}

#[derive(Clone, Debug)]
struct Key(SigningKey);

impl sign::SigningKey for Key {
    fn choose_scheme(&self, offered: &[SignatureScheme]) -> Option<Box<dyn sign::Signer>> {
        offered.contains(&SCHEME).then(|| Box::new(self.clone()) as Box<dyn sign::Signer>)
    }

    fn algorithm(&self) -> SignatureAlgorithm {
        SignatureAlgorithm::ECDSA
    }

    fn public_key(&self) -> Option<SubjectPublicKeyInfoDer<'_>> {
        Some(sign::public_key_to_spki(&alg_id::ECDSA_P521, self.0.verifying_key().to_sec1_point(false).as_bytes()))
    }
}

impl sign::Signer for Key {
    fn sign(&self, message: &[u8]) -> Result<Vec<u8>, Error> {
        let signature: Signature = self.0.try_sign(message).map_err(|error| Error::General(error.to_string()))?;
        Ok(signature.to_der().as_bytes().to_vec())
    }

    fn scheme(&self) -> SignatureScheme {
        SCHEME
    }
}
