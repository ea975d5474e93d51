//! Files whose changes are taken up while the process runs.

use super::identity::check_store;
use super::material::{Material, Source, TlsError};
use super::{CertificateReport, validity};
use crate::metrics;
use model::StoreId;
use parking_lot::{Mutex, RwLock};
use std::os::unix::fs::MetadataExt;
use std::path::Path;
use std::sync::Arc;

/// How a file looked: its inode, size and time of change. None if it could not be looked at.
type Look = Option<(u64, u64, i64, i64)>;

#[derive(Debug, Default)]
struct Seen {
    /// What is in use was read when the files looked so.
    taken: Vec<Look>,
    /// What could not be used was read when they looked so: told once.
    refused: Vec<Look>,
}

/// Certificates that are in use, and the files that they came from.
#[derive(Debug)]
pub struct Watched {
    /// What it is for, as metrics and logs name it.
    pub(super) door: &'static str,
    source: Source,
    current: RwLock<Arc<Material>>,
    seen: Mutex<Seen>,
    /// Why the files on disk are not in use.
    refusal: Mutex<Option<String>>,
    store: Mutex<Option<StoreId>>,
}

impl Watched {
    /// Reads the files for the first time. A fault such as an expired HTTPS certificate is only reported, so that the replicas still run.
    ///
    /// # Errors
    /// They cannot be used.
    pub fn open(door: &'static str, source: Source) -> Result<Self, TlsError> {
        let taken = look(&source);
        let material = source.load()?;
        for fault in material.faults(validity::now_ms()) {
            tracing::warn!(door, %fault, "peers will reject the certificate");
        }
        let seen = Mutex::new(Seen { taken, refused: Vec::new() });
        let watched =
            Self { door, source, current: RwLock::new(Arc::new(material)), seen, refusal: Mutex::default(), store: Mutex::default() };
        watched.publish();
        Ok(watched)
    }

    /// What connections that begin now use.
    #[must_use]
    pub fn current(&self) -> Arc<Material> {
        Arc::clone(&self.current.read())
    }

    /// Returns what a connection that begins now uses, or `None` if it is not known who may connect.
    ///
    /// As in Prometheus, an edit of a web configuration applies to the next connection, and an invalid one admits nobody. A certificate
    /// that only waits for its key does not stop the previous pair.
    pub(super) async fn for_handshake(self: &Arc<Self>) -> Option<Arc<Material>> {
        if !matches!(self.source, Source::WebFile(_)) {
            return Some(self.current());
        }
        let files = Arc::clone(self);
        let reload = move || {
            files.reload();
            (!files.is_closed()).then(|| files.current())
        };
        crate::task::blocking(reload).await.ok()?
    }

    fn is_closed(&self) -> bool {
        let seen = self.seen.lock();
        matches!(self.source, Source::WebFile(_)) && self.refusal.lock().is_some() && seen.refused.get(..2) != seen.taken.get(..2)
    }

    /// See [`super::NodeTls::set_store`].
    ///
    /// # Errors
    /// The certificate names another store.
    pub fn set_store(&self, store: StoreId) -> Result<(), TlsError> {
        check_store(self.current().store, store).map_err(TlsError::Identity)?;
        *self.store.lock() = Some(store);
        Ok(())
    }

    /// Loads the files if they have changed. Unusable files are tried again at each call, because a certificate may wait for its key or
    /// for the start of its validity. Blocks.
    pub fn look(&self) {
        self.reload();
        self.publish();
    }

    /// Returns what is wrong with the certificates now.
    #[must_use]
    pub fn report(&self) -> CertificateReport {
        let (door, material, now_ms) = (self.door, self.current(), validity::now_ms());
        let effect = self.effect_of_refusal();
        let refusal = self.refusal.lock().as_ref().map(|error| format!("the new files are refused and {effect}: {error}"));
        let faults = material.faults(now_ms).into_iter().map(|fault| fault.to_string()).chain(refusal);
        let expiring = material.periods.iter().filter_map(|period| period.warning(now_ms));
        let of_listener = |text: String| format!("{door} listener: {text}");
        CertificateReport { faults: faults.map(of_listener).collect(), expiring: expiring.map(of_listener).collect() }
    }

    fn effect_of_refusal(&self) -> &'static str {
        if self.is_closed() { "no new connection is accepted" } else { "the previous ones remain in use" }
    }

    fn publish(&self) {
        metrics::set_certificate_state(self.door, self.current().expires_ms() / 1000, self.report().faults.len());
    }

    fn reload(&self) {
        let mut seen = self.seen.lock();
        // Looked at before they are read: what changes meanwhile is read again in the next round.
        let now = look(&self.source);
        if now == seen.taken {
            *self.refusal.lock() = None;
            return;
        }
        let loaded = self.load();
        *self.refusal.lock() = loaded.as_ref().err().map(ToString::to_string);
        match loaded {
            Ok(material) => {
                metrics::count_certificate_reload(self.door, true);
                tracing::info!(door = self.door, "certificates reloaded");
                *self.current.write() = Arc::new(material);
                *seen = Seen { taken: now, refused: Vec::new() };
            }
            Err(error) if seen.refused != now => {
                metrics::count_certificate_reload(self.door, false);
                seen.refused = now;
                drop(seen);
                tracing::warn!(door = self.door, %error, "cannot reload the changed certificates; {}", self.effect_of_refusal());
            }
            Err(_) => {}
        }
    }

    fn load(&self) -> Result<Material, TlsError> {
        let material = self.source.load()?;
        if let Some(store) = *self.store.lock() {
            check_store(material.store, store).map_err(TlsError::Identity)?;
        }
        // A fault that the files in use have too, such as an expired CA, must not block the renewal of the rest.
        let now_ms = validity::now_ms();
        let known = self.current().faults(now_ms);
        match material.faults(now_ms).into_iter().find(|fault| !known.contains(fault)) {
            Some(fault) => Err(TlsError::Fault(fault)),
            None => Ok(material),
        }
    }
}

fn look(source: &Source) -> Vec<Look> {
    let of = |path: &Path| std::fs::metadata(path).ok().map(|file| (file.ino(), file.len(), file.mtime(), file.mtime_nsec()));
    source.paths().iter().map(|path| of(path)).collect()
}
