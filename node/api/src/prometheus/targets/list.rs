//! `targets`.

use super::{Visible, envelope, gather, missing_nodes, missing_warning, redact};
use crate::ApiHandle;
use crate::http::error::ApiError;
use crate::http::params::Params;
use crate::prometheus::alerts_api::time_text;
use crate::prometheus::ruler::unavailable;
use crate::prometheus::rules_api::NEVER;
use api_types::Open;
use api_types::targets::{self as answers, Health, Problem};
use model::time::format_duration;
use query::federation::Federation;
use scrape_config::LabelSet;
use scraper::status::{Filter, PoolStatus, TargetStatus};
use std::collections::BTreeMap;

type Answer<'a> = answers::Targets<&'a str>;
type Active<'a> = answers::Active<&'a str>;
type Dropped<'a> = answers::Dropped<&'a str>;
type Counts<'a> = answers::Counts<&'a str>;

fn health_of(target: &TargetStatus) -> Health {
    target.last.as_ref().map_or(Health::Unknown, |last| if last.error.is_some() { Health::Down } else { Health::Up })
}

#[derive(Default)]
pub(super) struct Request {
    filter: Filter,
    health: Option<Health>,
    /// In lower case.
    words: Vec<String>,
    limit_per_pool: Option<usize>,
}

impl Request {
    pub(super) fn new(params: &Params) -> Result<Self, ApiError> {
        let state = params.get("state").to_lowercase();
        let shows = |name: &str| ["", "any", name].contains(&state.as_str());
        let pool = Some(params.get("scrapePool").to_owned()).filter(|name| !name.is_empty());
        let health = match params.get("health") {
            "" => None,
            "up" => Some(Health::Up),
            "down" => Some(Health::Down),
            "unknown" => Some(Health::Unknown),
            _ => return Err(ApiError::invalid_parameter("health", "must be up, down or unknown")),
        };
        let limit_per_pool = match params.get("limitPerPool") {
            "" => None,
            text => Some(text.parse().map_err(|_| ApiError::invalid_parameter("limitPerPool", "must be a number that is not negative"))?),
        };
        let words: Vec<_> = params.get("search").replace([',', '{', '}'], " ").split_whitespace().map(str::to_lowercase).collect();
        if words.len() > WORDS_MAX {
            return Err(ApiError::invalid_parameter("search", format_args!("must have at most {WORDS_MAX} words")));
        }
        Ok(Self {
            filter: Filter { pool, active: shows("active"), dropped: shows("dropped"), metadata: None },
            health,
            words,
            limit_per_pool,
        })
    }

    /// Whether each word occurs in one of `texts` or in a label, written as `name=value` or as in PromQL. Both must be redacted.
    fn finds(&self, texts: &[&str], labels: &LabelSet) -> bool {
        let pairs = labels.iter().map(|(name, value)| format!("{name}={value} {name}={value:?} {name:?}={value:?} "));
        let all = pairs.chain(texts.iter().map(|text| format!("{text} "))).collect::<String>().to_lowercase();
        self.words.iter().all(|word| all.contains(word.as_str()))
    }
}

/// The words of a search.
const WORDS_MAX: usize = 20;

pub(super) async fn answer(node: &ApiHandle, workspaces: &Federation, request: Request) -> Result<Vec<u8>, ApiError> {
    let all = gather(node, workspaces, &request.filter).await?;
    // Prometheus counts the dropped targets of all pools, whichever is asked for.
    let counted = if request.filter.dropped && request.filter.pool.is_some() {
        Some(gather(node, workspaces, &Filter::default()).await?)
    } else {
        None
    };
    base::task::blocking(move || body(&all, counted.as_deref().unwrap_or(&all), &request)).await.map_err(unavailable)
}

fn body(all: &[Visible], counted: &[Visible], request: &Request) -> Vec<u8> {
    let mut answer = Answer { missing_nodes: missing_nodes(all), ..Answer::default() };
    let mut warnings = Vec::from_iter(missing_warning(all));
    for seen in all {
        let workspace = seen.workspace.as_deref();
        for pool in &seen.status.pools {
            let mut counts = Counts { name: &pool.name, workspace, ..Counts::default() };
            if request.filter.active {
                answer.active_targets.extend(active(seen, pool, request, &mut counts));
            }
            if request.filter.dropped {
                answer.dropped_targets.extend(dropped(pool, request, &mut counts));
            }
            answer.pools.push(counts);
        }
        for problem in &seen.status.problems {
            let prefix = workspace.map(|id| format!("workspace {id}: ")).unwrap_or_default();
            warnings.push(format!("{prefix}{}: {}", problem.subject, problem.message));
            answer.problems.push(Problem { subject: &problem.subject, message: &problem.message, workspace });
        }
    }
    if request.filter.dropped || answer.pools.is_empty() {
        let counts = answer.dropped_target_counts.insert(BTreeMap::new());
        for pool in counted.iter().filter(|seen| seen.member.reads().is_all()).flat_map(|seen| &seen.status.pools) {
            *counts.entry(&pool.name).or_default() += pool.dropped_count;
        }
    }
    envelope(answer, &warnings)
}

fn active<'a>(seen: &'a Visible, pool: &'a PoolStatus, request: &Request, counts: &mut Counts<'_>) -> Vec<Active<'a>> {
    let has_write_error = |target: &TargetStatus| target.last.as_ref().is_some_and(|last| last.write_error.is_some());
    let count = |health| pool.active.iter().filter(|target| health_of(target) == health).count();
    (counts.up, counts.down, counts.unknown) = (count(Health::Up), count(Health::Down), count(Health::Unknown));
    counts.write_errors = pool.active.iter().filter(|target| has_write_error(target)).count();
    let is_found = |target: &TargetStatus| {
        let shown = summary(seen, pool, target);
        request.finds(&[shown.scrape_pool, &shown.scrape_url, shown.node, &shown.last_error, &shown.last_write_error], &shown.labels)
    };
    let mut matching: Vec<_> = pool.active.iter().collect();
    matching.retain(|target| request.health.is_none_or(|health| health == health_of(target)));
    matching.retain(|target| request.words.is_empty() || is_found(target));
    counts.matching_active = matching.len();
    if let Some(limit) = request.limit_per_pool {
        matching.sort_by_key(|target| (health_of(target), !has_write_error(target)));
        matching.truncate(limit);
    }
    let flow = redact::SecretFlow::of(&pool.job.relabel);
    let complete =
        |one: &'a TargetStatus| Active { discovered_labels: flow.discovered(&one.target.discovered), ..summary(seen, pool, one) };
    matching.into_iter().map(complete).collect()
}

/// A target without its discovered labels.
fn summary<'a>(seen: &'a Visible, pool: &'a PoolStatus, status: &'a TargetStatus) -> Active<'a> {
    let (target, last) = (&status.target, status.last.as_ref());
    let url = redact::text(&target.url);
    Active {
        discovered_labels: LabelSet::new(),
        labels: seen.labels(&target.labels),
        scrape_pool: &pool.name,
        scrape_url: url.clone(),
        global_url: url,
        last_error: last.and_then(|last| last.error.as_deref()).map(redact::text).unwrap_or_default(),
        last_scrape: last.map_or_else(|| NEVER.to_owned(), |last| time_text(last.time_ms)),
        last_scrape_duration: last.map_or(0.0, |last| last.duration_seconds),
        health: Open::Known(health_of(status)),
        scrape_interval: format_duration(target.interval_ms),
        scrape_timeout: format_duration(target.timeout_ms),
        node: status.node.as_deref().unwrap_or(""),
        host: status.host.as_deref(),
        last_write_error: last.and_then(|last| last.write_error.as_deref()).map(redact::text).unwrap_or_default(),
        workspace: seen.workspace.as_deref(),
    }
}

fn dropped<'a>(pool: &'a PoolStatus, request: &Request, counts: &mut Counts<'a>) -> Vec<Dropped<'a>> {
    let flow = redact::SecretFlow::of(&pool.job.relabel);
    let mut matching: Vec<_> = pool.dropped.iter().filter(|_| request.health.is_none()).collect();
    matching.retain(|labels| request.words.is_empty() || request.finds(&[&pool.name], &flow.discovered(labels)));
    (counts.dropped, counts.matching_dropped) = (pool.dropped_count, matching.len());
    matching.truncate(request.limit_per_pool.unwrap_or(usize::MAX));
    let workspace = counts.workspace;
    matching.into_iter().map(|labels| Dropped { discovered_labels: flow.discovered(labels), scrape_pool: &pool.name, workspace }).collect()
}
