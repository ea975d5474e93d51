//! Prometheus's documentation and behaviour, rule by rule.

use crate::admit::AdmitLimits;
use crate::dry_run::{DryRun, try_on};
use meta::ingest::IngestRecord;
use model::Labels;
use proptest::collection::vec;
use proptest::prelude::*;
use relabel::*;
use relabel::{Action, RelabelRule};

fn rules(yaml: &str) -> Relabel {
    let written: Vec<RelabelRule> = yaml::from_slice(yaml.as_bytes()).unwrap();
    Relabel::new(&written).unwrap()
}

/// What is left of `a=1,b=2` under rules; `None` if the series is dropped.
fn applied(yaml: &str, labels: &str) -> Option<String> {
    let labels = Labels::from_pairs(labels.split(',').filter_map(|label| label.split_once('=')));
    let before: Vec<_> = labels.iter().collect();
    let show = |labels: &[(&str, &str)]| labels.iter().map(|(name, value)| format!("{name}={value}")).collect::<Vec<_>>().join(",");
    match rules(yaml).apply(&before).unwrap() {
        Relabelled::Dropped => None,
        Relabelled::Unchanged => Some(show(&before)),
        Relabelled::Changed(edited) => Some(show(&edited.labels())),
    }
}

#[test]
fn rules_do_what_prometheus_does() {
    let some = |text: &str| Some(text.to_owned());
    let table = [
        // Replace: the whole of the joined text has to match, groups are filled in, defaults copy.
        ("- {source_labels: [a], regex: 'f(.*)', target_label: d, replacement: 'x${1}y$1'}", "a=foo", some("a=foo,d=xooyoo")),
        ("- {source_labels: [a, b], regex: 'f(.*);(.*)r', target_label: a, replacement: '${2}$1'}", "a=foo,b=bar", some("a=baoo,b=bar")),
        ("- {source_labels: [a], target_label: b}", "a=1,b=2", some("a=1,b=1")),
        ("- {source_labels: [a], regex: o, target_label: b, replacement: x}", "a=foo", some("a=foo")),
        ("- {source_labels: [a, none, b], separator: '-', target_label: c}", "a=1,b=2", some("a=1,b=2,c=1--2")),
        ("- {target_label: env, replacement: prod}", "a=1", some("a=1,env=prod")),
        ("- {source_labels: [none], target_label: a}", "a=1,b=2", some("b=2")),
        ("- {source_labels: [a], regex: '(f).*', target_label: '$1', replacement: '$2'}", "a=foo,f=1", some("a=foo")),
        ("- {source_labels: [a], regex: 'k-(.*)-(.*)', target_label: '${1}', replacement: '${2}'}", "a=k-x-y", some("a=k-x-y,x=y")),
        ("- {source_labels: [a], regex: 'k-(.*)-(.*)', target_label: '${3}', replacement: '${2}'}", "a=k-x-y", some("a=k-x-y")),
        ("- {source_labels: [a], regex: '1.*2', target_label: b.c, replacement: 'm$0'}", "a=1\n2", some("a=1\n2,b.c=m1\n2")),
        ("- {source_labels: [a], regex: '(?P<of>.)(?<is>.)', target_label: 'l_$of', replacement: 'v_${is}'}", "a=xy", some("a=xy,l_x=v_y")),
        ("- {source_labels: [a], regex: '.', target_label: b, replacement: '$1x'}", "a=1", some("a=1")),
        // YAML that looks like numbers and nothing.
        (
            "- {source_labels: [a], regex: 1, target_label: b, replacement: 2}\n- regex:\n  target_label: c\n  replacement: yes",
            "a=1",
            some("a=1,b=2,c=yes"),
        ),
        // Keep and drop.
        ("- {source_labels: [a], regex: 'f.*', action: keep}", "a=foo", some("a=foo")),
        ("- {source_labels: [a], regex: 'o.*', action: keep}", "a=foo", None),
        ("- {source_labels: [a], regex: '.*o', action: drop}", "a=foo", None),
        ("- {source_labels: [a], regex: 'f|o', action: Drop}", "a=foo", some("a=foo")),
        ("- {source_labels: [none], regex: '', action: drop}", "a=1", None),
        ("- {source_labels: [a], action: keepequal, target_label: b}", "a=1,b=1", some("a=1,b=1")),
        ("- {source_labels: [a], action: keepequal, target_label: b}", "a=1,b=2", None),
        ("- {source_labels: [a], action: dropequal, target_label: b}", "a=1,b=2", some("a=1,b=2")),
        ("- {source_labels: [a], action: dropequal, target_label: b}", "a=1,b=1", None),
        // The last eight bytes of an MD5.
        ("- {source_labels: [a], action: hashmod, modulus: 1000, target_label: b}", "a=baz", some("a=baz,b=976")),
        ("- {source_labels: [a], action: hashmod, modulus: 1000, target_label: b}", "a=foo\nbar", some("a=foo\nbar,b=734")),
        // Names.
        ("- {regex: '(b.)', replacement: 'x_$1', action: labelmap}", "a=1,b1=2,b2=3", some("a=1,b1=2,b2=3,x_b1=2,x_b2=3")),
        ("- {regex: 'b.*', replacement: same, action: labelmap}", "b1=2,b2=3", some("b1=2,b2=3,same=3")),
        ("- {regex: '(x?)b.*', action: labelmap}", "b1=2", some("b1=2")),
        ("- {regex: 'b.*', action: labeldrop}", "a=1,b1=2,b2=3", some("a=1")),
        ("- {regex: 'b.*', action: labelkeep}", "a=1,b1=2,b2=3", some("b1=2,b2=3")),
        // One character for one.
        ("- {source_labels: [a], target_label: b, action: lowercase}", "a=FoÖΣİ", some("a=FoÖΣİ,b=foöσi")),
        ("- {source_labels: [a], target_label: b, action: uppercase}", "a=foöß", some("a=foöß,b=FOÖß")),
        // A label that was removed and set again comes after those that were there: it wins where names meet.
        (
            "- {regex: a, action: labeldrop}\n- {target_label: a, replacement: new}\n- {regex: '.', replacement: z, action: labelmap}",
            "a=1,b=2",
            some("a=new,b=2,z=new"),
        ),
        // Rules see what those before them did, and none is looked at behind a drop.
        (
            "- {target_label: a, replacement: gone}\n- {source_labels: [a], regex: gone, action: drop}\n- {target_label: a, replacement: x}",
            "b=2",
            None,
        ),
    ];
    for (yaml, labels, expected) in table {
        assert_eq!(applied(yaml, labels), expected, "{yaml} on {labels}");
    }
}

#[test]
fn rules_are_refused_in_prometheus_words() {
    let refused = |yaml: &str| {
        let written: Vec<RelabelRule> = yaml::from_slice(yaml.as_bytes()).unwrap();
        Relabel::new(&written).unwrap_err().to_string()
    };
    for (yaml, expected) in [
        ("- {source_labels: [a]}", "relabel configuration for replace action requires 'target_label' value"),
        ("- {action: lowercase}", "relabel configuration for lowercase action requires 'target_label' value"),
        ("- {action: hashmod, target_label: a}", "relabel configuration for hashmod requires non-zero modulus"),
        ("- {action: uppercase, target_label: a, replacement: b}", "'replacement' can not be set for uppercase action"),
        ("- {action: labelmap, replacement: ''}", "\"\" is invalid 'replacement' for labelmap action"),
        (
            "- {action: keepequal, target_label: a, regex: b}",
            "keepequal action requires only 'source_labels' and `target_label`, and no other fields",
        ),
        ("- {action: labeldrop, regex: b, source_labels: [a]}", "labeldrop action requires only 'regex', and no other fields"),
        ("- {action: drop, regex: 'b('}", "error parsing regexp: missing closing ): `b(`"),
    ] {
        assert_eq!(refused(&format!("- {{target_label: a}}\n{yaml}")), format!("rule 2: {expected}"));
    }
    assert!(refused(&"- {target_label: a}\n".repeat(compile::RULES_MAX + 1)).contains("exceed the limit"));
}

#[test]
fn rules_are_told_apart_by_what_they_say() {
    assert_eq!((Relabel::NONE.fingerprint(), Relabel::new(&[]).unwrap().fingerprint()), (0, 0));
    let of = |yaml| rules(yaml).fingerprint();
    assert_eq!(of("- {target_label: a}"), of("- {target_label: a, regex: (.*), action: replace}"));
    assert_ne!(of("- {target_label: a}"), of("- {target_label: b}"));
}

#[test]
fn a_dry_run_counts_what_becomes_of_series_and_shows_those_that_would_mix() {
    let series: Vec<Labels> = ["up a=1 pod=x", "up a=1 pod=y", "up a=2 pod=x", "go_gc a=1 pod=x", "lost a=1 pod=x", "same job=1"]
        .iter()
        .map(|text| {
            let (name, rest) = text.split_once(' ').unwrap();
            Labels::from_pairs(rest.split(' ').filter_map(|label| label.split_once('=')).chain([("__name__", name)]))
        })
        .collect();
    let relabel = rules(
        "
- {source_labels: [__name__], regex: 'go_.*', action: drop}
- {source_labels: [__name__], regex: lost, target_label: __name__, replacement: ''}
- {regex: pod, action: labeldrop}",
    );
    let admit = AdmitLimits::new(i64::MIN);
    let found = try_on(&series, &relabel, true, &admit);
    let DryRun { examined, unchanged, changed, dropped, refused, merged, examples, affected_metrics } = found;
    assert!(affected_metrics.contains("go_gc") && affected_metrics.contains("up"), "{affected_metrics:?}");
    assert_eq!([examined, unchanged, changed, dropped, refused, merged], [6, 1, 3, 1, 1, 2]);
    assert_eq!(examples.dropped, [r#"{__name__="go_gc", a="1", pod="x"}"#]);
    assert_eq!((examples.changed.len(), examples.changed[2].to.as_str()), (3, r#"{__name__="up", a="2"}"#));
    assert!(examples.refused[0].error.starts_with("invalid metric name or labels"), "{examples:?}");
    assert_eq!(examples.merged[0].into, r#"{__name__="up", a="1"}"#);
    assert_eq!(examples.merged[0].from, [r#"{__name__="up", a="1", pod="x"}"#, r#"{__name__="up", a="1", pod="y"}"#]);
    // A label by another name tells the senders of a pair apart, if rules say so.
    let pair = ["a", "b"].map(|replica| Labels::from_pairs([("__name__", "up"), ("cluster", "eu"), ("prometheus_replica", replica)]));
    let renamed =
        rules("- {source_labels: [prometheus_replica], target_label: __replica__}\n- {regex: prometheus_replica, action: labeldrop}");
    assert_eq!((try_on(&pair, &renamed, true, &admit).merged, try_on(&pair, &renamed, false, &admit).merged), (2, 0));
    assert_eq!(try_on(&pair, Relabel::NONE, true, &admit).unchanged, 2);
    let narrow = AdmitLimits { labels: 2, ..admit };
    assert_eq!(try_on(&pair, Relabel::NONE, true, &narrow).refused, 2, "by the workspace's own limits");
}

/// Rules that change much, also names.
pub(crate) fn any_rules() -> impl Strategy<Value = Vec<RelabelRule>> {
    let label = || prop::sample::select(vec!["__name__", "job", "instance", "cluster", "__replica__", "x"]).prop_map(str::to_owned);
    let regex = prop::sample::select(vec!["(.*)", "m[0-4]", "(.)(.*)", "a|b", ".+", ""]).prop_map(str::to_owned);
    let action =
        prop::sample::select(vec!["replace", "replace", "keep", "drop", "labelmap", "labeldrop", "uppercase", "hashmod", "dropequal"]);
    let replacement = prop::sample::select(vec!["$1", "b", "${2}x", ""]).prop_map(str::to_owned);
    let rule =
        (vec(label(), 0..3), regex, label(), replacement, action).prop_map(|(source_labels, regex, target_label, replacement, action)| {
            let action: Action = action.to_owned().try_into().unwrap();
            let whole = RelabelRule { source_labels, regex, target_label, replacement, action, modulus: 3, ..RelabelRule::default() };
            let default = RelabelRule::default();
            match action {
                Action::LabelDrop => RelabelRule { regex: whole.regex, action, ..default },
                Action::DropEqual => {
                    RelabelRule { source_labels: whole.source_labels, target_label: whole.target_label, action, ..default }
                }
                Action::Uppercase => RelabelRule { replacement: default.replacement, ..whole },
                Action::LabelMap if whole.replacement.is_empty() => RelabelRule { replacement: default.replacement, ..whole },
                _ => whole,
            }
        });
    vec(rule, 0..4)
}

#[test]
fn rules_that_multiply_the_labels_stop_at_a_bound() {
    for rule in ["- {source_labels: [a], target_label: a, replacement: $1$1}\n", "- {action: labelmap, replacement: '${1}N'}\n"] {
        let numbered: String = (0..100).map(|number| rule.replace('N', &format!("_{number}"))).collect();
        assert!(rules(&numbered).apply(&[("__name__", "m"), ("a", "x")]).is_none(), "{rule}");
    }
}

proptest! {
    #[test]
    fn any_rules_leave_sorted_labels_each_once_and_none_empty(written in any_rules(), values in vec("[a-c0-9m]{1,2}", 4)) {
        let relabel = Relabel::new(&written).unwrap();
        let before: Vec<(&str, &str)> = ["__name__", "cluster", "instance", "job"].into_iter().zip(values.iter().map(String::as_str)).collect();
        if let Some(Relabelled::Changed(edited)) = relabel.apply(&before) {
            let labels = edited.labels();
            prop_assert!(labels.is_sorted_by(|a, b| a.0 < b.0) && labels.iter().all(|(name, value)| !name.is_empty() && !value.is_empty()));
        }
        let record = IngestRecord { write_relabel_configs: written, ..IngestRecord::default() };
        prop_assert_eq!(serde_json::from_slice::<IngestRecord>(&serde_json::to_vec(&record).unwrap()).unwrap(), record);
    }
}
