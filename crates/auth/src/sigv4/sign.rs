//! The signing side, for requests that a node sends itself. It signs the same strings that the verifying side compares.

use super::canonical::Canonical;
use super::key::derive;
use super::{ALGORITHM, Form, Service, Settings, Signed, time};
use crate::{AuthError, Request, Secret};
use ring::hmac::sign as hmac;

/// With what a request is signed, and for whom.
#[derive(Clone, Copy, Debug)]
pub struct Signer<'a> {
    /// The access key.
    pub access_key_id: &'a str,
    /// Its secret.
    pub secret: &'a Secret,
    /// The region of the service.
    pub region: &'a str,
    /// The service.
    pub service: Service,
}

impl Signer<'_> {
    /// Gives the `Authorization` header of a request that is complete without it: with `host`, with `x-amz-date` as [`amz_date`](super::amz_date)
    /// gives it, and with `x-amz-security-token` where the key needs one. All of its headers are signed.
    ///
    /// # Errors
    /// `x-amz-date` is missing, or a header is not text.
    pub fn authorize(&self, request: &Request<'_>) -> Result<String, AuthError> {
        let part = "X-Amz-Date";
        let amz_date = request.single("x-amz-date").map_err(|_| AuthError::Malformed { part })?.ok_or(AuthError::Missing { part })?;
        let (at_ms, date) = time::parse(amz_date).zip(amz_date.get(..8)).ok_or(AuthError::Malformed { part })?;
        let mut signed_headers: Vec<String> = request.headers.iter().map(|(name, _)| (*name).to_owned()).collect();
        signed_headers.sort_unstable();
        signed_headers.dedup();
        let signed = Signed {
            access_key_id: self.access_key_id.to_owned(),
            session_token: None,
            at_ms,
            form: Form::Header,
            date: date.to_owned(),
            region: self.region.to_owned(),
            service: self.service.as_str().to_owned(),
            amz_date: amz_date.to_owned(),
            signed_headers,
            signature: String::new(),
        };
        let canonical = Canonical::new(&signed, request, &Settings::default())?;
        // The path as it is sent comes first.
        let string = canonical.candidates.first().map_or("", |(_, string)| string);
        let key = derive(self.secret, &signed.date, &signed.region, &signed.service);
        let Signed { access_key_id, date, region, service, signed_headers, .. } = &signed;
        Ok(format!(
            "{ALGORITHM} Credential={access_key_id}/{date}/{region}/{service}/aws4_request, SignedHeaders={}, Signature={}",
            signed_headers.join(";"),
            hex::encode(hmac(&key, string.as_bytes()).as_ref())
        ))
    }
}
