//! The primitives with which `object_store` signs requests, from `ring`.

use object_store::client::{CryptoProvider, DigestAlgorithm, DigestContext, HmacContext, Signer, SigningAlgorithm};
use object_store::{Error, Result};
use ring::rand::SystemRandom;
use ring::signature::{RSA_PKCS1_SHA256, RsaKeyPair};
use ring::{digest, hmac};
use rustls::pki_types::PrivatePkcs8KeyDer;
use rustls::pki_types::pem::PemObject;

#[derive(Debug)]
pub(super) struct Ring;

struct Sha256(digest::Context, Option<digest::Digest>);
struct Hmac(hmac::Context, Option<hmac::Tag>);
struct Rsa(RsaKeyPair);

impl CryptoProvider for Ring {
    fn digest(&self, algorithm: DigestAlgorithm) -> Result<Box<dyn DigestContext>> {
        ensure_sha256(&algorithm)?;
        Ok(Box::new(Sha256(digest::Context::new(&digest::SHA256), None)))
    }

    fn hmac(&self, algorithm: DigestAlgorithm, secret: &[u8]) -> Result<Box<dyn HmacContext>> {
        ensure_sha256(&algorithm)?;
        Ok(Box::new(Hmac(hmac::Context::with_key(&hmac::Key::new(hmac::HMAC_SHA256, secret)), None)))
    }

    fn sign(&self, algorithm: SigningAlgorithm, pem: &[u8]) -> Result<Box<dyn Signer>> {
        if algorithm != SigningAlgorithm::RS256 {
            return Err(generic(format!("{algorithm:?} is not supported")));
        }
        // The parser's errors can quote the key.
        let der = PrivatePkcs8KeyDer::from_pem_slice(pem).map_err(|_| generic("private_key is not a PKCS #8 key in PEM".to_owned()))?;
        let key = RsaKeyPair::from_pkcs8(der.secret_pkcs8_der()).map_err(|error| generic(format!("private_key is no RSA key: {error}")))?;
        Ok(Box::new(Rsa(key)))
    }
}

fn generic(reason: String) -> Error {
    Error::Generic { store: "signing", source: reason.into() }
}

impl Signer for Rsa {
    fn sign(&self, message: &[u8]) -> Result<Vec<u8>> {
        let mut signature = vec![0; self.0.public().modulus_len()];
        self.0.sign(&RSA_PKCS1_SHA256, &SystemRandom::new(), message, &mut signature).map_err(|error| generic(error.to_string()))?;
        Ok(signature)
    }
}

fn ensure_sha256(algorithm: &DigestAlgorithm) -> Result<()> {
    if *algorithm == DigestAlgorithm::Sha256 { Ok(()) } else { Err(generic(format!("{algorithm:?} is not supported"))) }
}

impl DigestContext for Sha256 {
    fn update(&mut self, data: &[u8]) {
        self.0.update(data);
    }

    fn finish(&mut self) -> Result<&[u8]> {
        Ok(digest::Digest::as_ref(self.1.insert(self.0.clone().finish())))
    }
}

impl HmacContext for Hmac {
    fn update(&mut self, data: &[u8]) {
        self.0.update(data);
    }

    fn finish(&mut self) -> Result<&[u8]> {
        Ok(hmac::Tag::as_ref(self.1.insert(self.0.clone().sign())))
    }
}
