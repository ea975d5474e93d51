use super::*;
use meta::scraper::ScraperSource;
use meta::service::Definition;
use scrape_config::discovery::Discovery;
use scrape_config::job::Job;
use scrape_config::source::Source;

fn scraper(source: &str) -> Scraper {
    Scraper {
        alias: None,
        source: ScraperSource { cluster_arn: None, subnet_ids: vec![source.into()], security_group_ids: Vec::new() },
        definition: Definition { data: Content::Inline("x".into()), version: 1, created_ms: 1, modified_ms: 1, tags: [].into() },
        is_paused: false,
        author: None,
    }
}

fn sources() -> Sources {
    Sources { sources: vec![Source { name: "lab".into(), ..Source::default() }] }
}

fn config(discovery: Vec<Discovery>) -> Config {
    let mut config = Config::default();
    config.jobs.push(Job { name: "node".into(), discovery, ..Job::default() });
    config.external_labels.insert("cluster".into(), "eu".into());
    config
}

fn loaded(id: &str, results: impl IntoIterator<Item = Result<Config, ScraperError>>) -> (String, Loaded) {
    let mut loaded = Loaded::default();
    results.into_iter().for_each(|result| loaded.update(id, &scraper("lab"), result));
    (id.to_owned(), loaded)
}

fn names(definitions: &Definitions) -> Option<Vec<&str>> {
    Some(definitions.pools.as_ref()?.iter().map(|pool| pool.name.as_str()).collect())
}

#[test]
fn pools_are_named_by_scraper_and_job_and_reach_only_the_source() {
    let scrapers = ["a", "b"].map(|id| (id.to_owned(), scraper("lab"))).into();
    let definitions = combine(&scrapers, &["a", "b"].map(|id| loaded(id, [Ok(config(Vec::new()))])).into(), &sources(), true);
    assert_eq!((names(&definitions), definitions.problems.len()), (Some(vec!["a/node", "b/node"]), 0));
    let pool = &definitions.pools.unwrap()[0];
    assert_eq!((pool.job.name.as_str(), &pool.access), ("node", &Access::Source("lab".into())));
    assert_eq!(pool.job.samples.external_labels["cluster"], "eu");
}

#[test]
fn a_scraper_that_is_paused_damaged_or_without_its_source_has_a_problem_and_no_pools() {
    let all = [("damaged", scraper("lab")), ("paused", Scraper { is_paused: true, ..scraper("lab") }), ("removed", scraper("gone"))];
    let good = || Ok(config(Vec::new()));
    let known = [loaded("damaged", [good(), Err(ScraperError::Damaged)]), loaded("paused", [good()]), loaded("removed", [good()])];
    let definitions = combine(&all.map(|(id, scraper)| (id.to_owned(), scraper)).into(), &known.into(), &sources(), true);
    assert_eq!(names(&definitions), Some(Vec::new()));
    let errors = [ScraperError::Damaged, ScraperError::Paused, ScraperError::NoSource { name: "gone".into() }];
    assert_eq!(Vec::from_iter(definitions.problems.iter().map(|problem| problem.message.clone())), errors.map(|error| error.to_string()));
    assert_eq!(definitions.problems[0].subject, "scraper damaged");
}

#[test]
fn an_unavailable_configuration_keeps_its_previous_pools_and_a_new_leader_waits_for_it() {
    let (scrapers, away) = ([("a".to_owned(), scraper("lab"))].into(), || Err(ScraperError::Unavailable { reason: "r".into() }));
    let updated: BTreeMap<_, _> = [loaded("a", [Ok(config(Vec::new())), away()])].into();
    let definitions = combine(&scrapers, &updated, &sources(), true);
    assert_eq!((names(&definitions), definitions.problems.len(), &updated["a"].settled), (Some(vec!["a/node"]), 1, &None));
    let never_read = [loaded("a", [away()])].into();
    assert_eq!([true, false].map(|waits| combine(&scrapers, &never_read, &sources(), waits).pools), [None, Some(Vec::new())]);
}

#[test]
fn discovery_that_the_source_does_not_offer_is_named() {
    let check = |discovery, source: &Source| stored::check_discovery(&config(vec![discovery]), source).map_err(|error| error.to_string());
    let (bare, file) = (&sources().sources[0], Discovery::File { patterns: Vec::new(), refresh_ms: 1 });
    assert_eq!(check(file.clone(), bare).unwrap_err(), r#"job "node": the source "lab" has no file_directory"#);
    assert_eq!(check(file, &Source { file_directory: Some("/d".into()), ..bare.clone() }), Ok(()));
    let consul = Discovery::Unsupported { key: "nomad_sd_configs".into() };
    assert_eq!(check(consul, bare).unwrap_err(), r#"job "node": nomad_sd_configs is not supported"#);
}
