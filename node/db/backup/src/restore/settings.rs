//! Restores everything but samples: workspaces with their definitions, silences and documents, identities, and the audit log.
//! Each step can be repeated.

use super::Restoration;
use super::plan::Target;
use crate::error::{BackupError, Result};
use crate::format::documents::Identities;
use crate::{documents, silences};
use auth::Directory;
use auth::audit::Record;
use cluster::meta_client::propose;
use meta::MetaCommand;
use meta::audit::{PUT_RECORDS_MAX, Put, RESTORED_STORE};
use meta::backup::BackupCommand;
use meta::ceilings::CLUSTER;
use meta::command::{AuditCommand, encode};
use meta::forwarding::Forwarding;
use meta::keys::KeyHistory;
use meta::state::WorkspaceRecord;
use placement::keys::change::{KeyChangeError, rewrap};
use rand::RngExt;
use serde::Serialize;
use std::collections::BTreeMap;

/// Bytes of identities at which a command ends.
const PIECE_BYTES: usize = 512 << 10;

impl Restoration<'_> {
    /// Prepares what earlier attempts have not.
    pub(super) async fn prepare(&mut self, targets: &[Target]) -> Result<()> {
        let mut prepared = Vec::new();
        for target in targets {
            if self.position(&target.id).is_none() {
                let created = self.workspace(target).await;
                prepared.extend(self.unless_locked(&target.id, created).await?.map(|()| target));
            }
        }
        let (archive, is_first) = (self.archive, self.attempt.job.progress.cursor.is_none());
        if let Some(name) = archive.manifest.identities.as_ref().filter(|_| is_first && self.parameters.workspace.is_none())
            && let Some(identities) = self.tolerate(archive.store.document(&archive.keys, name).await)?
        {
            self.ceilings(&identities).await?;
            let (mut directory, audit) = identities.into_parts();
            if self.parameters.disables_credentials {
                directory.disable_credentials();
            }
            for piece in pieces(directory) {
                self.attempt.change(BackupCommand::PutIdentities { directory: Box::new(piece) }).await?;
            }
            self.audit_log(&audit).await?;
        }
        for target in prepared {
            // A workspace that was deleted meanwhile stays deleted.
            let Some(workspace) = self.attempt.node.cluster().meta().workspace(&target.id) else { continue };
            silences::write(&self.attempt.node, &target.id, target.settings.silences.clone()).await?;
            documents::write(&self.attempt.node, &target.id, &target.settings).await?;
            if workspace.record.is_built_in() {
                Box::pin(self.reshard(target)).await?;
            }
        }
        Ok(())
    }

    async fn workspace(&self, target: &Target) -> Result<()> {
        let mut record = Box::new(WorkspaceRecord { id: target.id.clone(), incarnation: 0, ..target.settings.record.clone() });
        // Later steps restore these, sealed with the keys that the workspace gets here.
        record.service.scrapers.clear();
        record.service.forwarding = Forwarding::default();
        if self.attempt.node.cluster().meta().get().level < meta::LEVEL_SAFE_DEFAULTS {
            record.service.egress = meta::egress::EgressRecord::default();
        }
        // With the old key, each object would go to a single shard, and the others would be idle meanwhile.
        record.placement_key = rand::rng().random();
        if let Some((_, alias)) = &self.parameters.rename {
            // The resource policy names the old workspace.
            (record.alias, record.created_ms, record.service.policy) = (Some(alias.clone()), self.attempt.job.started_ms, None);
        }
        // A workspace that keeps its ID keeps its keys: a node that was down when it was deleted may still hold them under that ID.
        if self.parameters.rename.is_some() || record.wrapped_key.is_none() {
            (record.wrapped_key, record.keys) = (self.new_key(&record).await?, KeyHistory::default());
        }
        self.rewrap(&record).await?;
        self.remove_built_in_alerts(&target.id).await?;
        let is_paused = record.service.rules.keys().any(|namespace| meta::built_in_alerts::is_pausable(&target.id, namespace));
        let service = &mut record.service;
        let (rules, alert_manager) = (std::mem::take(&mut service.rules), service.alert_manager.take());
        (service.missing_range, service.are_rules_paused) = (target.range, is_paused);
        let shards = super::shards::most_shards(&record);
        self.attempt.change(BackupCommand::PutWorkspace { record, shards }).await?;
        let mut definitions: Vec<_> = rules.into_iter().map(|(name, definition)| (Some(name), definition)).collect();
        definitions.extend(alert_manager.map(|definition| (None, definition)));
        for (namespace, definition) in definitions {
            self.attempt.change(BackupCommand::PutDefinition { workspace: target.id.clone(), namespace, definition }).await?;
        }
        self.scrapers(target).await?;
        self.forwarding(target).await?;
        match target.damage {
            Some(gap) => self.add_gap(&target.id, gap).await,
            None => Ok(()),
        }
    }

    /// A workspace that is restored alone meets the other workspaces as they are now. With access control, its restorer may be unable to
    /// read them, so it gets no grants. Without it, only a source whose ID has passed to another workspace is left out.
    pub(super) fn drop_ended_grants(&self, record: &mut WorkspaceRecord) {
        let meta = self.attempt.node.cluster().meta().get();
        if self.parameters.workspace.is_some() {
            let is_own = |source: &str| source == record.id && self.parameters.rename.is_none();
            let is_same = |source: &str| meta.workspaces.get(source).is_some_and(|one| one.created_ms <= self.archive.manifest.started_ms);
            record.service.retain_sources(|source| is_own(source) || !self.attempt.node.cluster().config().auth.is_on && is_same(source));
        }
    }

    /// Wraps the data keys of `default` or `system` with the external key that the workspace had, unless it has been given one here.
    /// These workspaces exist already, and keep their data keys because they may hold samples.
    async fn rewrap(&self, record: &WorkspaceRecord) -> Result<()> {
        let node = &self.attempt.node;
        let lacks_one = node.cluster().meta().workspace(&record.id).is_some_and(|existing| existing.record.service.kms_key_arn.is_none());
        let Some(arn) = record.service.kms_key_arn.clone().filter(|_| record.is_built_in() && lacks_one) else { return Ok(()) };
        match Box::pin(rewrap(node.storage(), &record.id, Some(arn))).await {
            Ok(_) => Ok(()),
            Err(KeyChangeError::Provider(error)) => {
                Err(BackupError::Key { owner: format!("workspace {}", record.id), cause: error.to_string() })
            }
            Err(error) => Err(BackupError::unavailable(error)),
        }
    }

    /// A workspace that is restored late keeps its definitions. This lets the backup's version of the built-in alerts replace a default one.
    async fn remove_built_in_alerts(&self, id: &str) -> Result<()> {
        let existing = self.attempt.node.cluster().meta().workspace(id).filter(|existing| existing.record.awaits_restore());
        let Some(command) = existing.and_then(|existing| meta::built_in_alerts::removal(&existing.record)) else { return Ok(()) };
        let command = MetaCommand::Serve { id: id.to_owned(), command, token: None, now_ms: self.attempt.job.updated_ms };
        Box::pin(propose(self.attempt.node.cluster(), command)).await.map(drop).map_err(BackupError::unavailable)
    }

    async fn new_key(&self, record: &WorkspaceRecord) -> Result<Option<String>> {
        let keys = self.attempt.node.storage().keys();
        let Some(arn) = &record.service.kms_key_arn else { return Ok(keys.new_workspace_key(&record.id)) };
        let wrapped = Box::pin(keys.new_workspace_key_under(&record.id, arn)).await;
        wrapped.map(Some).map_err(|error| BackupError::Key { owner: format!("workspace {}", record.id), cause: error.to_string() })
    }

    /// Sets the ceilings that the operator has not set here. Those of the cluster come last, because they would lower the limits of a
    /// workspace whose own ceilings are higher.
    async fn ceilings(&self, identities: &Identities) -> Result<()> {
        let (node, meta) = (&self.attempt.node, self.attempt.node.cluster().meta().get());
        let of_workspaces = identities.ceilings.iter().filter(|(key, _)| *key != CLUSTER);
        for (key, ceilings) in of_workspaces.chain(identities.ceilings.get_key_value(CLUSTER)) {
            if !meta.ceilings.contains_key(key) {
                let command = MetaCommand::SetCeilings { id: (key != CLUSTER).then(|| key.clone()), ceilings: ceilings.clone() };
                Box::pin(propose(node.cluster(), command)).await.map_err(BackupError::unavailable)?;
            }
        }
        Ok(())
    }

    /// Adds the records to the audit log, which ignores those that it has.
    async fn audit_log(&self, records: &[Record]) -> Result<()> {
        let (node, started_ms) = (&self.attempt.node, self.attempt.job.started_ms);
        let (store, safe_ms, retention_ms) =
            (RESTORED_STORE, node.cluster().meta().safe_ms(started_ms), node.cluster().config().audit.retention_ms());
        for page in records.chunks(PUT_RECORDS_MAX) {
            let command = AuditCommand::Put { put: Put { store, safe_ms, retention_ms, records: page.to_vec() } };
            Box::pin(propose(node.cluster(), MetaCommand::Audit { command })).await.map_err(BackupError::unavailable)?;
        }
        Ok(())
    }
}

/// Splits a directory into pieces that fit into a log entry. No piece refers to a later one.
fn pieces(directory: Directory) -> Vec<Directory> {
    // No session of the web UI survives a restore.
    let Directory { users, groups, roles, policies, keys, tokens, session_keys, ended_sessions: _ } = directory;
    let mut pieces = vec![Directory { session_keys, ..Directory::default() }];
    split(policies, &mut pieces, |piece| &mut piece.policies);
    split(groups, &mut pieces, |piece| &mut piece.groups);
    split(roles, &mut pieces, |piece| &mut piece.roles);
    split(users, &mut pieces, |piece| &mut piece.users);
    split(keys, &mut pieces, |piece| &mut piece.keys);
    split(tokens, &mut pieces, |piece| &mut piece.tokens);
    pieces
}

fn split<K: Ord, V: Serialize>(all: BTreeMap<K, V>, pieces: &mut Vec<Directory>, field: fn(&mut Directory) -> &mut BTreeMap<K, V>) {
    let (mut piece, mut bytes) = (Directory::default(), 0);
    for (key, value) in all {
        bytes += encode(&value).len();
        field(&mut piece).insert(key, value);
        if bytes >= PIECE_BYTES {
            pieces.push(std::mem::take(&mut piece));
            bytes = 0;
        }
    }
    pieces.extend((bytes > 0).then_some(piece));
}
