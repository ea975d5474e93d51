use super::*;
use crate::config::{Author, Config};
use crate::discovery::{Discovery, parse_groups};
use std::path::Path;

fn job_of(author: Author<'_>, settings: &str) -> Job {
    Config::parse(format!("scrape_configs: [{{job_name: j, {settings}}}]").as_bytes(), author).unwrap().jobs.remove(0)
}

fn job(settings: &str) -> Job {
    job_of(Author::Operator { directory: Path::new("/") }, settings)
}

fn relabeled(job: &Job, groups: &str) -> Targets {
    targets(job, &parse_groups(groups.as_bytes(), false).unwrap())
}

fn text(labels: &LabelSet) -> String {
    labels.iter().map(|(name, value)| format!("{name}={value}")).collect::<Vec<_>>().join(" ")
}

#[test]
fn a_target_has_the_labels_of_its_group_and_job() {
    let found = relabeled(&job("params: {m: [a, b], e: []}"), "[{targets: [h], labels: {team: x, empty: '', __meta_a: b}}]");
    let [target] = &found.active[..] else { panic!("{found:?}") };
    assert_eq!(text(&target.labels), "instance=h job=j team=x");
    assert_eq!((target.url.as_str(), target.interval_ms, target.timeout_ms), ("http://h/metrics?m=a&m=b", 60_000, 10_000));
    assert_eq!(
        text(&target.discovered),
        "__address__=h __always_scrape_classic_histograms__=false __convert_classic_histograms_to_nhcb__=false __meta_a=b \
         __metrics_path__=/metrics __param_m=a __scheme__=http __scrape_interval__=1m __scrape_native_histograms__=false \
         __scrape_timeout__=10s job=j team=x"
    );
}

#[test]
fn an_empty_label_hides_that_of_the_group_but_not_that_of_the_job() {
    let set = |pairs: &Pairs<'_>| owned(pairs);
    let group = TargetGroup {
        targets: vec![set(&[(ADDRESS, "h"), ("a", ""), ("b", "1"), ("job", "")])],
        labels: set(&[("a", "2"), ("b", "2"), ("job", "2")]),
    };
    assert_eq!(text(&targets(&job(""), [&group]).active[0].labels), "b=1 instance=h job=j");
}

#[test]
fn labels_set_the_url_and_the_intervals() {
    let job = job("params: {module: [a, b]}, relabel_configs: [{source_labels: [__address__], target_label: __param_target}, \
        {source_labels: [__param_target], target_label: instance}, {target_label: __address__, replacement: '[::1]:9115'}]");
    let groups = "[{targets: ['https://a.test/?b=c d%20'], labels: {__param_module: é, __scheme__: https, __metrics_path__: 'p q?:', \
        __scrape_interval__: 2s, __scrape_timeout__: 1s, __scrape_native_histograms__: 'T'}}]";
    let target = relabeled(&job, groups).active.remove(0);
    assert_eq!(target.url, "https://[::1]:9115/p%20q%3F:?module=%C3%A9&module=b&target=https%3A%2F%2Fa.test%2F%3Fb%3Dc+d%2520");
    assert_eq!((target.interval_ms, target.timeout_ms), (2000, 1000));
    assert!(job.for_target(&target).samples.native_histograms && !job.samples.native_histograms);
    assert_eq!(relabeled(&Job::default(), "[{targets: ['u:p@h#']}]").active[0].url, "http://u:p%40h%23/metrics");
}

#[test]
fn an_invalid_target_is_named_and_the_others_stay() {
    for (group, expected) in [
        ("targets: ['']", "target \"\": no address"),
        ("targets: ['http://h']", "\"http://h\" is not a valid hostname"),
        ("targets: [h], labels: {__scrape_interval__: '0'}", "__scrape_interval__ is \"0\", but must be a duration"),
        ("targets: [h], labels: {__scrape_timeout__: soon}", "__scrape_timeout__ is \"soon\""),
        ("targets: [h], labels: {__scrape_interval__: 9s}", "scrape timeout cannot be greater than scrape interval (10s > 9s)"),
        ("targets: [h], labels: {__scrape_native_histograms__: yes}", "must be true or false"),
        ("targets: [h], labels: {__unix_socket__: /s}", "__unix_socket__ is not supported"),
    ] {
        let found = relabeled(&job(""), &format!("[{{{group}}}, {{targets: [good]}}]"));
        assert!(found.active.len() == 1 && found.errors.len() == 1 && found.errors[0].contains(expected), "{found:?}");
    }
}

#[test]
fn the_interval_of_a_tenant_is_raised_to_its_floor_wherever_it_is_set() {
    for (ms, expected_ms) in [(1, 100), (99, 100), (100, 100), (1000, 1000)] {
        let of_labels = format!("[{{targets: [h], labels: {{__scrape_interval__: {ms}ms, __scrape_timeout__: {ms}ms}}}}]");
        for (settings, groups) in [(String::new(), of_labels.as_str()), (format!("scrape_interval: {ms}ms"), "[{targets: [h]}]")] {
            let targets = relabeled(&job_of(Author::Tenant, &settings), groups);
            let found = (targets.active[0].interval_ms, targets.active[0].timeout_ms, targets.raised_count);
            assert_eq!(found, (expected_ms, expected_ms, u64::from(ms < 100)), "{settings} {groups}");
        }
    }
}

#[test]
fn duplicates_are_merged_and_targets_are_sorted() {
    let groups = "[{targets: [b, a], labels: {__meta_n: first}}, {targets: [a]}, {targets: [a], labels: {__metrics_path__: /other}}]";
    let found = relabeled(&job(""), groups).active;
    assert_eq!(found.iter().map(|target| &target.url).collect::<Vec<_>>(), ["http://a/metrics", "http://a/other", "http://b/metrics"]);
    assert_eq!(found[0].discovered["__meta_n"], "first");
}

#[test]
fn dropped_targets_and_errors_are_bounded_in_a_large_job() {
    let addresses = (0..30_000).map(|n| format!("{}{n}", ["keep", "drop", "bad/"][n % 3]));
    let group = TargetGroup { targets: addresses.map(|address| owned(&[(ADDRESS, address.as_str())])).collect(), labels: LabelSet::new() };
    let mut job = job("relabel_configs: [{action: drop, source_labels: [__address__], regex: drop.*}]");
    let found = targets(&job, [&group]);
    assert_eq!((found.active.len(), found.dropped.len(), found.dropped_count), (10_000, DROPPED_MAX, 10_000));
    assert_eq!(found.errors[ERRORS_MAX..], ["9980 more targets are invalid"]);
    job.dropped_targets_max = 2;
    assert_eq!(targets(&job, [&group]).dropped.len(), 2);
}

#[test]
fn rules_that_multiply_labels_end_with_an_error() {
    let doubling = "{source_labels: [job], target_label: job, replacement: '$1$1$1$1'},".repeat(60);
    let joining = "{source_labels: [job, job, job, job], target_label: job, action: lowercase},".repeat(60);
    let copying: String = (0..60).map(|n| format!("{{action: labelmap, replacement: 'n{n}$1'}},")).collect();
    for rules in [doubling, joining, copying] {
        let job = job(&format!("relabel_configs: [{rules}]"));
        let found = relabeled(&job, "[{targets: [h]}]");
        assert!(found.active.is_empty() && found.errors[0].contains("relabeling sets more than"), "{:?}", found.errors);
        assert!(relabel_steps(&job, &job_labels(&job)).len() < 20);
    }
}

#[test]
fn the_labels_of_a_group_are_not_copied_without_limit() {
    let group = |count: usize, bytes: usize| TargetGroup {
        targets: (0..count).map(|n| owned(&[(ADDRESS, n.to_string().as_str())])).collect(),
        labels: owned(&[("__meta_a", "x".repeat(bytes).as_str())]),
    };
    assert!(targets(&job(""), [&group(1, 2 << 20)]).errors[0].contains("1 MiB of labels"));
    let found = targets(&job(""), [&group(2000, 512 << 10)]);
    assert!(found.active.len() <= 513 && found.errors[0].contains("take more than 256 MiB"), "{:?}", found.errors);
}

#[test]
fn the_steps_end_with_the_rule_that_drops_a_target() {
    let job =
        job("static_configs: [{targets: [h]}], relabel_configs: [{action: labelkeep, regex: job}, {target_label: a, replacement: b}, \
        {action: keep, source_labels: [a], regex: b}, {action: drop}, {action: keep}]");
    let [Discovery::Static(groups)] = &job.discovery[..] else { panic!("{job:?}") };
    let steps = relabel_steps(&job, &targets(&job, groups).dropped_labels(&job, groups).next().unwrap());
    let steps: Vec<_> = steps.iter().map(|step| format!("{} {}: {}", step.rule.action, step.is_kept, text(&step.output))).collect();
    assert_eq!(steps, ["labelkeep true: job=j", "replace true: a=b job=j", "keep true: a=b job=j", "drop false: "]);
}
