//! Applies the commands of scrapers.

use super::backup::Applied;
use super::tokens::reused;
use crate::content::Content;
use crate::scraper::{Scraper, ScraperCommand, SealedConfiguration};
use crate::service::{DOCUMENT_BYTES_MAX, Definition, TAGS_MAX};
use crate::state::TokenRecord;
use crate::{LEVEL_SCRAPERS, MetaResponse, MetaState};

#[cfg(test)]
mod tests;

/// Why nothing changed.
enum Refusal {
    NoScraper,
    NoWorkspace(String),
    Conflict(&'static str),
    Full(String),
}

impl MetaState {
    /// The proposer computes `digest`, because a repeated request has another nonce and, if it creates, another ID.
    pub(super) fn change_scraper(
        &mut self,
        id: String,
        command: ScraperCommand,
        (token, digest): (String, u64),
        now_ms: i64,
    ) -> MetaResponse {
        if self.level < LEVEL_SCRAPERS {
            return MetaResponse::Conflict { id, reason: "scrapers are available once every node is upgraded".to_owned() };
        }
        self.forget_old_tokens(now_ms);
        match self.tokens.get(&token) {
            Some(known) if known.digest == digest && (command == ScraperCommand::Delete || self.scraper(&known.workspace).is_some()) => {
                return self.scraper_response(known.workspace.clone());
            }
            Some(known) => return reused(known),
            None => {}
        }
        match self.apply_to_scraper(&id, command, now_ms) {
            Ok(()) => {
                self.remember(token, TokenRecord { workspace: id.clone(), digest, created_ms: now_ms });
                self.revision += 1;
                self.scraper_response(id)
            }
            Err(Refusal::NoScraper) => MetaResponse::Missing { id, what: "scraper".to_owned() },
            Err(Refusal::NoWorkspace(id)) => MetaResponse::NotFound { id },
            Err(Refusal::Conflict(reason)) => MetaResponse::Conflict { id, reason: reason.to_owned() },
            Err(Refusal::Full(reason)) => MetaResponse::Full { id, reason },
        }
    }

    fn scraper_response(&self, id: String) -> MetaResponse {
        let tags = self.scraper(&id).map(|(_, scraper)| scraper.definition.tags.clone()).unwrap_or_default();
        MetaResponse::Scraper { id, tags }
    }

    fn apply_to_scraper(&mut self, id: &str, command: ScraperCommand, now_ms: i64) -> Result<(), Refusal> {
        let known = self.scraper(id).map(|(workspace, scraper)| (workspace.id.clone(), scraper.clone()));
        match (command, known) {
            (ScraperCommand::Create { .. }, Some(_)) => return Err(Refusal::Conflict("the scraper exists")),
            (ScraperCommand::Create { alias, source, configuration, tags }, None) => {
                self.admit_scraper(id, &configuration)?;
                let data = Content::Inline(configuration.data);
                let definition = Definition { data, version: 1, created_ms: now_ms, modified_ms: now_ms, tags };
                let scraper = Scraper { alias, source, definition, is_paused: false, author: configuration.author };
                self.put_scraper(&configuration.workspace, id, scraper);
            }
            (_, None) => return Err(Refusal::NoScraper),
            (ScraperCommand::Update { version, alias, configuration }, Some((workspace, known))) => {
                if version != known.definition.version {
                    return Err(Refusal::Conflict("the scraper was changed concurrently"));
                }
                self.admit_scraper(id, &configuration)?;
                let data = Content::Inline(configuration.data);
                let definition = Definition { data, version: version + 1, modified_ms: now_ms, ..known.definition };
                self.remove_scraper(&workspace, id);
                let scraper = Scraper { alias, source: known.source, definition, is_paused: false, author: configuration.author };
                self.put_scraper(&configuration.workspace, id, scraper);
            }
            (ScraperCommand::Tag { add, remove }, Some((workspace, mut scraper))) => {
                let tags = &mut scraper.definition.tags;
                tags.extend(add);
                tags.retain(|key, _| !remove.contains(key));
                if tags.len() > TAGS_MAX {
                    return Err(Refusal::Full(format!("more than {TAGS_MAX} tags")));
                }
                self.put_scraper(&workspace, id, scraper);
            }
            (ScraperCommand::Pause, Some((workspace, scraper))) => self.put_scraper(&workspace, id, Scraper { is_paused: true, ..scraper }),
            (ScraperCommand::Delete, Some((workspace, _))) => self.remove_scraper(&workspace, id),
        }
        Ok(())
    }

    /// Checks that the workspace can take a configuration. One that is over a limit can still keep or shrink what it has.
    fn admit_scraper(&self, id: &str, configuration: &SealedConfiguration) -> Result<(), Refusal> {
        let SealedConfiguration { workspace, placement_key, data, scrapers_max, author: _ } = configuration;
        let record = self.workspaces.get(workspace).filter(|record| record.placement_key == *placement_key);
        let service = &record.ok_or_else(|| Refusal::NoWorkspace(workspace.clone()))?.service;
        let replaced = service.scrapers.get(id).map(|scraper| scraper.definition.data.bytes());
        if replaced.is_none() && service.scrapers.len() >= *scrapers_max {
            return Err(Refusal::Full(format!("workspace {workspace} has reached the limit of {scrapers_max} scrapers")));
        }
        let added_bytes = data.len().saturating_sub(replaced.unwrap_or(0));
        if added_bytes > 0 && service.document_bytes() + added_bytes > DOCUMENT_BYTES_MAX {
            return Err(Refusal::Full(format!("the definitions of the workspace would take more than {DOCUMENT_BYTES_MAX} bytes")));
        }
        Ok(())
    }

    fn put_scraper(&mut self, workspace: &str, id: &str, scraper: Scraper) {
        if let Some(record) = self.workspaces.get_mut(workspace) {
            record.service.scrapers.insert(id.to_owned(), scraper);
        }
    }

    fn remove_scraper(&mut self, workspace: &str, id: &str) {
        if let Some(record) = self.workspaces.get_mut(workspace) {
            record.service.scrapers.remove(id);
        }
    }

    /// Adds a paused scraper, unless some workspace has one with this ID.
    pub(super) fn restore_scraper(&mut self, workspace: &str, id: &str, scraper: Scraper) -> Applied {
        if self.scraper(id).is_some() {
            return Ok(());
        }
        if self.limited_document_bytes(workspace) + scraper.definition.data.bytes() > DOCUMENT_BYTES_MAX {
            return Err(format!("the definitions of workspace {workspace} exceed the workspace's limit of {DOCUMENT_BYTES_MAX} bytes"));
        }
        self.put_scraper(workspace, id, Scraper { is_paused: true, ..scraper });
        Ok(())
    }
}
