//! The credentials and the tenant for a server that is not the cluster.

use std::path::PathBuf;
use std::time::Duration;

use base::client::Trust;
use reqwest::Url;
use reqwest::header::{HeaderName, HeaderValue};

use super::sigv4::AwsSigner;
use super::{Progress, Server, TransferError, credentials};

/// What one server needs to know about its client.
#[derive(Debug, Default)]
pub(crate) struct Access {
    pub(crate) user: Option<String>,
    pub(crate) token: Option<String>,
    pub(crate) headers: Vec<(HeaderName, HeaderValue)>,
    aws_region: Option<String>,
    pub(crate) trust: Trust,
}

impl Access {
    /// Returns a client for the paths below `base`, which ends with a slash.
    pub(crate) fn server(&self, base: Url, retry_for: Duration, progress: &Progress) -> Result<Server, TransferError> {
        let credentials = credentials(self.user.as_deref(), self.token.as_deref(), |_| None);
        let signer = self.aws_region.as_deref().map(|region| AwsSigner::new(region, |name| std::env::var_os(name))).transpose()?;
        Ok(Server::new(base, &self.trust, &credentials, self.headers.iter().cloned().collect(), retry_for, progress)?.signed_by(signer))
    }
}

/// Defines the flags of one server. clap cannot give a prefix to flattened flags.
macro_rules! access_args {
    ($name:ident, $side:literal, $variable:literal) => {
        #[derive(Debug, clap::Args)]
        pub(crate) struct $name {
            #[arg(id = concat!($side, "-user"), long = concat!($side, "-user"), value_name = "USER:PASSWORD")]
            #[arg(env = concat!($variable, "_USER"), hide_env_values = true)]
            #[arg(help = concat!("User and password for the ", $side, " server, which gets no other credentials"))]
            user: Option<String>,
            #[arg(id = concat!($side, "-token"), long = concat!($side, "-token"), value_name = "TOKEN")]
            #[arg(env = concat!($variable, "_TOKEN"), hide_env_values = true, conflicts_with = concat!($side, "-user"))]
            #[arg(help = concat!("Bearer token for the ", $side, " server"))]
            token: Option<String>,
            #[arg(id = concat!($side, "-sigv4"), long = concat!($side, "-sigv4"), value_name = "REGION", value_parser = parse_region)]
            #[arg(conflicts_with_all = [concat!($side, "-user"), concat!($side, "-token")])]
            #[arg(help = concat!("Sign the requests to the ", $side, " server for AMP in this region. The keys come from AWS_ACCESS_KEY_ID, \
                AWS_SECRET_ACCESS_KEY and AWS_SESSION_TOKEN, or else from AWS_PROFILE in ~/.aws/credentials"))]
            aws_region: Option<String>,
            #[arg(id = concat!($side, "-header"), long = concat!($side, "-header"), value_name = "NAME: VALUE", value_parser = parse_header)]
            #[arg(help = concat!("Header for the ", $side, " server, such as 'X-Scope-OrgID: team-a'. Can be repeated"))]
            headers: Vec<(HeaderName, HeaderValue)>,
            #[arg(id = concat!($side, "-ca"), long = concat!($side, "-ca"), value_name = "FILE")]
            #[arg(help = concat!("PEM file with the CAs that verify the ", $side, " server"))]
            ca: Option<PathBuf>,
            #[arg(id = concat!($side, "-cert"), long = concat!($side, "-cert"), value_name = "FILE", requires = concat!($side, "-key"))]
            #[arg(help = concat!("PEM file with the client certificate for the ", $side, " server"))]
            cert: Option<PathBuf>,
            #[arg(id = concat!($side, "-key"), long = concat!($side, "-key"), value_name = "FILE", requires = concat!($side, "-cert"))]
            #[arg(help = "PEM file with the private key of that certificate")]
            key: Option<PathBuf>,
        }

        impl $name {
            /// `trust` supplies what the flags do not.
            pub(crate) fn access(&self, trust: Trust) -> Access {
                Access {
                    user: self.user.clone(),
                    token: self.token.clone(),
                    headers: self.headers.clone(),
                    aws_region: self.aws_region.clone(),
                    trust: Trust {
                        ca_file: self.ca.clone().or(trust.ca_file),
                        certificate: self.cert.clone().zip(self.key.clone()).or(trust.certificate),
                    },
                }
            }
        }
    };
}

access_args!(SourceAccessArgs, "source", "FLOTILLA_SOURCE");
access_args!(FirstAccessArgs, "first", "FLOTILLA_FIRST");
access_args!(SecondAccessArgs, "second", "FLOTILLA_SECOND");

#[derive(Debug, thiserror::Error)]
#[error("expected a header such as 'X-Scope-OrgID: team-a'")]
struct NotAHeader;

fn parse_header(text: &str) -> Result<(HeaderName, HeaderValue), NotAHeader> {
    text.split_once(':').and_then(|(name, value)| name.trim().parse().ok().zip(value.trim().parse().ok())).ok_or(NotAHeader)
}

#[derive(Debug, thiserror::Error)]
#[error("expected an AWS region such as us-east-1")]
struct NotARegion;

fn parse_region(text: &str) -> Result<String, NotARegion> {
    let is_region = !text.is_empty() && text.bytes().all(|byte| byte.is_ascii_alphanumeric() || byte == b'-');
    is_region.then(|| text.to_owned()).ok_or(NotARegion)
}
