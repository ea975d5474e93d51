//! `flotilla ctl certs`: a cluster's own authority and what it signs, as files on this machine.

use crate::args::CertsCommand;
use base::tls::TlsError;
use base::tls::authority::{Authority, AuthorityError, Issued, Life};
use base::tls::pem::certificates;
use model::clock::SystemClock;
use model::{Clock, StoreId};
use serde::Serialize;
use std::fmt;
use std::fs::{self, Permissions};
use std::io::{self, Write as _};
use std::os::unix::fs::PermissionsExt;
use std::path::{Path, PathBuf};
use x509_parser::extensions::GeneralName;
use x509_parser::prelude::{FromDer, X509Certificate};

/// Name of the authority's files.
const CA: &str = "ca";

/// Why there is no certificate.
#[derive(Debug, thiserror::Error)]
pub enum CertsError {
    /// A file cannot be read or written.
    #[error("{path}: {source}")]
    Io {
        /// Which file.
        path: PathBuf,
        /// Why.
        source: io::Error,
    },
    /// A file is there.
    #[error("{path} already exists: use --force to replace it")]
    Exists {
        /// Which file.
        path: PathBuf,
    },
    /// The authority.
    #[error("{path}: {source}")]
    Authority {
        /// Its certificate's file.
        path: PathBuf,
        /// Why.
        source: AuthorityError,
    },
    /// What should be signed.
    #[error(transparent)]
    Make(#[from] AuthorityError),
    /// A name that the authority's files have.
    #[error("no certificate can be named {CA}: the CA uses these file names")]
    Reserved,
    /// A certificate cannot be read.
    #[error(transparent)]
    Tls(#[from] TlsError),
}

/// What there is to tell.
#[derive(Debug, Serialize)]
#[serde(untagged)]
pub(super) enum Told {
    /// Files that were written.
    Written(Written),
    /// What certificates say.
    Shown(Vec<Shown>),
}

/// The two files of a certificate.
#[derive(Debug, Serialize)]
pub struct Written {
    certificate: String,
    key: String,
}

/// What one certificate says.
#[derive(Clone, Debug, Serialize)]
#[serde(rename_all = "camelCase")]
pub(super) struct Shown {
    file: String,
    subject: String,
    issuer: String,
    names: Vec<String>,
    from: String,
    to: String,
    is_over: bool,
    serial: String,
}

impl fmt::Display for Told {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Written(Written { certificate, key }) => write!(f, "{certificate}\n{key}"),
            Self::Shown(all) => all.iter().enumerate().try_for_each(|(n, shown)| write!(f, "{}{shown}", if n == 0 { "" } else { "\n" })),
        }
    }
}

impl fmt::Display for Shown {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self { file, subject, issuer, names, from, to, is_over, serial } = self;
        writeln!(f, "{file}")?;
        writeln!(f, "  subject  {subject}")?;
        writeln!(f, "  issuer   {issuer}")?;
        writeln!(f, "  names    {}", names.join(", "))?;
        writeln!(f, "  from     {from}")?;
        writeln!(f, "  to       {to}{}", if *is_over { "  (over)" } else { "" })?;
        write!(f, "  serial   {serial}")
    }
}

/// Does what is asked and gives what there is to tell. Blocks.
///
/// # Errors
/// See [`CertsError`].
pub(super) fn run(command: &CertsCommand) -> Result<Told, CertsError> {
    let now_ms = SystemClock::default().now_ms();
    match command {
        CertsCommand::Ca { dir, cluster_name, days, force } => {
            free(dir, CA, *force)?;
            let (_, issued) = Authority::create(cluster_name, Life::days(now_ms, *days)?)?;
            Ok(Told::Written(write(dir, CA, &issued, *force)?))
        }
        CertsCommand::Node { name, .. } | CertsCommand::Client { name, .. } if name == CA => Err(CertsError::Reserved),
        CertsCommand::Node { dir, name, hosts, store_id, days, force } => {
            free(dir, name, *force)?;
            let life = Life::days(now_ms, *days)?;
            Ok(Told::Written(write(dir, name, &open(dir)?.node(name, store_id.map(StoreId), hosts, life)?, *force)?))
        }
        CertsCommand::Client { dir, name, days, force } => {
            free(dir, name, *force)?;
            Ok(Told::Written(write(dir, name, &open(dir)?.client(name, Life::days(now_ms, *days)?)?, *force)?))
        }
        CertsCommand::Show { files } => {
            let shown: Result<Vec<Vec<Shown>>, CertsError> = files.iter().map(|file| show(file)).collect();
            Ok(Told::Shown(shown?.concat()))
        }
    }
}

fn path(dir: &Path, name: &str, kind: &str) -> PathBuf {
    dir.join(format!("{name}.{kind}"))
}

/// Opens the authority in a directory.
///
/// # Errors
/// There is none, or it cannot be read.
pub(crate) fn open(dir: &Path) -> Result<Authority, CertsError> {
    let read = |path: &Path| base::config::read_text(path).map_err(|source| CertsError::Io { path: path.to_owned(), source });
    let certificate = path(dir, CA, "crt");
    Authority::open(&read(&certificate)?, &read(&path(dir, CA, "key"))?)
        .map_err(|source| CertsError::Authority { path: certificate.clone(), source })
}

/// Checks before anything is made that nothing would be replaced unasked.
fn free(dir: &Path, name: &str, force: bool) -> Result<(), CertsError> {
    let taken = |path: &PathBuf| fs::symlink_metadata(path).is_ok();
    match ["crt", "key"].map(|kind| path(dir, name, kind)).into_iter().find(taken) {
        Some(path) if !force => Err(CertsError::Exists { path }),
        _ => Ok(()),
    }
}

/// Writes `NAME.key`, for its owner only, and `NAME.crt`, each whole or not at all.
///
/// # Errors
/// A file is there and `force` is not given, or cannot be written.
pub fn write(dir: &Path, name: &str, issued: &Issued, force: bool) -> Result<Written, CertsError> {
    let (certificate, key) = (path(dir, name, "crt"), path(dir, name, "key"));
    fs::create_dir_all(dir).map_err(|source| CertsError::Io { path: dir.to_owned(), source })?;
    put(&key, &issued.key, 0o600, force)?;
    put(&certificate, &issued.certificate, 0o644, force)?;
    Ok(Written { certificate: certificate.display().to_string(), key: key.display().to_string() })
}

/// Makes the authority of a cluster if the directory has none.
///
/// # Errors
/// See [`CertsError`].
pub(crate) fn ensure(dir: &Path, cluster: &str, days: u32) -> Result<Authority, CertsError> {
    if !path(dir, CA, "crt").exists() {
        let (_, issued) = Authority::create(cluster, Life::days(SystemClock::default().now_ms(), days)?)?;
        write(dir, CA, &issued, false)?;
    }
    open(dir)
}

fn put(path: &Path, text: &str, mode: u32, force: bool) -> Result<(), CertsError> {
    let failed = |source: io::Error| CertsError::Io { path: path.to_owned(), source };
    let write = || -> io::Result<fs::File> {
        let mut file = tempfile::NamedTempFile::new_in(path.with_file_name("."))?;
        // The umask would close a certificate too, which is public.
        file.as_file().set_permissions(Permissions::from_mode(mode))?;
        file.write_all(text.as_bytes())?;
        file.as_file().sync_all()?;
        Ok(if force { file.persist(path) } else { file.persist_noclobber(path) }?)
    };
    match write() {
        Err(error) if error.kind() == io::ErrorKind::AlreadyExists && !force => Err(CertsError::Exists { path: path.to_owned() }),
        outcome => outcome.map(drop).map_err(failed),
    }
}

fn show(file: &Path) -> Result<Vec<Shown>, CertsError> {
    let mut all = Vec::new();
    for der in certificates(file)? {
        let malformed = || TlsError::Pem { path: file.to_owned(), expected: "certificate that can be read" };
        let (_, certificate) = X509Certificate::from_der(&der).map_err(|_| malformed())?;
        let names = certificate.subject_alternative_name().ok().flatten();
        let (from, to) = (certificate.validity().not_before, certificate.validity().not_after);
        all.push(Shown {
            file: file.display().to_string(),
            subject: certificate.subject().to_string(),
            issuer: certificate.issuer().to_string(),
            names: names.map(|names| names.value.general_names.iter().map(name_text).collect()).unwrap_or_default(),
            from: from.to_string(),
            to: to.to_string(),
            is_over: to.timestamp() < SystemClock::default().now_ms() / 1000,
            serial: certificate.raw_serial_as_string(),
        });
    }
    Ok(all)
}

fn name_text(name: &GeneralName<'_>) -> String {
    match name {
        GeneralName::URI(text) | GeneralName::DNSName(text) => (*text).to_owned(),
        GeneralName::IPAddress([a, b, c, d]) => format!("{a}.{b}.{c}.{d}"),
        GeneralName::IPAddress(bytes) => {
            <[u8; 16]>::try_from(*bytes).map_or_else(|_| "?".to_owned(), |bytes| std::net::Ipv6Addr::from(bytes).to_string())
        }
        other => other.to_string(),
    }
}

#[cfg(test)]
mod tests;
