//! Compares this node's key file and settings with the cluster's, and describes the differences.

use super::problem::{join, named};
use crate::ApiHandle;
use api_types::status;
use base::config::settings::{SCRAPE_CONFIG_FILE, STORAGE_ENCRYPTION_KEY_FILE};
use cluster::agreement::{self, FileContents, SettingDifference};
use futures::future::BoxFuture;
use meta::MetaState;
use std::sync::Arc;
use std::time::Duration;

const ROUND: Duration = Duration::from_secs(1);
/// Values that a sentence lists the nodes of.
const GROUPS_MAX: usize = 3;

/// Compares once before it returns, and then in the returned future until that is dropped.
pub fn compare_with_cluster(node: Arc<ApiHandle>) -> BoxFuture<'static, ()> {
    let mut changes = node.cluster().meta().watch();
    check_own(&node, &changes.newest());
    Box::pin(async move {
        loop {
            if tokio::time::timeout_at(base::ticks::next(ROUND), changes.changed()).await == Ok(false) {
                return;
            }
            check_own(&node, &changes.newest());
            agreement::fetch(node.cluster()).await;
        }
    })
}

fn check_own(node: &ApiHandle, meta: &MetaState) {
    let keys = node.storage().keys();
    let is_wrong = keys.differs_from_cluster(meta);
    if cluster::monitor::set_wrong_key(node.cluster(), is_wrong) && is_wrong {
        tracing::error!(data = %node.cluster().config().node.data.display(), "{}", cluster::health::NotReady::WrongKey);
    }
    let scrape_files = scraper::file::digest(node.scraper()).map(|digest| digest.to_string()).unwrap_or_default();
    let contents = FileContents::from([(STORAGE_ENCRYPTION_KEY_FILE.key, keys.id()), (SCRAPE_CONFIG_FILE.key, scrape_files)]);
    agreement::publish(node.cluster(), meta, contents);
}

/// Returns the JSON form of a difference.
pub(crate) fn shown_difference(meta: &MetaState, difference: &SettingDifference) -> status::SettingDifference {
    let name = |store: &u64| meta.stores.get(store).map_or_else(|| store.to_string(), |record| record.report.name.clone());
    status::SettingDifference {
        setting: difference.setting.key.to_owned(),
        agreement: difference.setting.agreement.name().to_owned(),
        groups: difference.groups.iter().map(|group| group.iter().map(name).collect()).collect(),
        changed_nodes: difference.changed_count,
    }
}

/// Names the setting and the nodes, and says how far a rolling change has come.
pub(super) fn describe(meta: &MetaState, difference: &SettingDifference) -> String {
    let groups = shown_difference(meta, difference).groups;
    let place =
        |(index, names): (usize, &Vec<String>)| format!("{} on {}", if index == 0 { "one value" } else { "another" }, named("node", names));
    let mut places: Vec<String> = groups.iter().enumerate().take(GROUPS_MAX).map(place).collect();
    places.extend((groups.len() > GROUPS_MAX).then(|| "others elsewhere".to_owned()));
    format!(
        "--{} {} be the same on all nodes, but has {}. The value of the node that changed last is on {} of {} nodes.",
        difference.setting.flag,
        difference.setting.agreement.name(),
        join(&places, "and"),
        difference.changed_count,
        groups.concat().len(),
    )
}
