//! ConfigMaps with the label `grafana_dashboard`. Each key that ends in `.json` is a dashboard.

use super::lists::{Listing, Object, Resource};
use super::{problem, watch_lists};
use crate::ScraperHandle;
use crate::dashboards::{File, Found, Provisioner};
use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use documents::dashboards::FileError;
use scrape_config::monitor::{rule_namespace, rule_namespace_prefix};
use scrape_config::source::Sources;
use std::sync::Arc;

/// Returns the workspaces for which ConfigMaps are selected.
pub(crate) fn workspaces(sources: &Sources) -> impl Iterator<Item = &String> {
    sources.selections().filter(|selection| Resource::Dashboards.is_selected_by(selection)).map(|selection| &selection.workspace)
}

/// Runs until dropped.
pub(crate) async fn follow(node: &Arc<ScraperHandle>, workspace: &str, provisioner: &Provisioner<'_>) {
    let (mut lists, mut pause) = (watch_lists(node, workspace, &[Resource::Dashboards]), None);
    loop {
        lists.changed_within(pause.take()).await;
        let problems = lists.problems();
        if let Some(listing) = lists.objects().filter(|_| lists.is_watching()) {
            let mut found = read(listing);
            found.problems.extend(problems);
            pause = Some(provisioner.store(found).await);
        } else if !problems.is_empty() {
            provisioner.publish(problems);
        }
    }
}

fn read(listing: Listing) -> Found {
    let kept = listing.unread.iter().map(|list| rule_namespace_prefix(&list.source, list.namespace.as_deref())).collect();
    let mut found = Found { files: Vec::new(), kept, problems: listing.problems };
    for Object { id, content, .. } in &listing.objects {
        for section in ["data", "binaryData"] {
            for (key, value) in content.data[section].as_object().into_iter().flatten() {
                let Some(stem) = key.strip_suffix(".json") else {
                    found.problems.push(problem(id, format_args!("the key {key} is ignored, because it does not end in .json")));
                    continue;
                };
                let text = value.as_str().unwrap_or_default();
                let bytes = if section == "data" { Ok(text.into()) } else { STANDARD.decode(text) };
                found.files.push(File {
                    name: rule_namespace(&id.source, &id.namespace, &format!("{}_{stem}", id.name)),
                    location: format!("{}/{}/{key}", id.namespace, id.qualify(&id.name)),
                    content: bytes.map_err(|error| FileError::Io(std::io::Error::other(error))),
                });
            }
        }
    }
    found
}
