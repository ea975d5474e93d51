//! Edits of single groups.

use super::*;
use proptest::prelude::*;
use proptest::test_runner::RngSeed;

const FILE: &str = "# Owned by the database team.
groups:
  # Pages.
  - name: a # urgent
    rules:
      # Why two?
      - alert: Down
        expr: up < 2
#     - alert: Retired

  # A note between groups.

  - name: b
    rules:
      - record: r
        expr: |
          # Part of the expression.
          x
# The end.
";

fn open(text: &str) -> EditableFile {
    EditableFile::new(text.as_bytes(), &parse_file(text.as_bytes(), &check_expr).unwrap().groups)
}

fn written(text: &str) -> WrittenGroup {
    WrittenGroup::new(group(text), text.as_bytes())
}

#[test]
fn an_edit_changes_only_its_own_lines() {
    for (mark, line_end) in [("", "\n"), ("\u{feff}", "\r\n")] {
        let mut file = open(&format!("{mark}{}", FILE.trim_end().replace('\n', line_end)));
        let text = file.get("a").unwrap().text;
        assert_eq!(text, "# Pages.\nname: a # urgent\nrules:\n  # Why two?\n  - alert: Down\n    expr: up < 2\n");
        file.put("a", &written(&text.replace('2', "3")));
        assert_eq!(file.to_yaml().unwrap(), FILE.replace('2', "3").replace('\n', line_end));
    }
}

#[test]
fn json_is_stored_as_yaml() {
    let mut file = open("# Empty.\ngroups: []");
    file.put("g", &written(r#"{"name": "g"}"#));
    assert_eq!(file.to_yaml().unwrap(), "# Empty.\ngroups:\n  - name: g\n    rules: []\n");
    file.remove("g");
    assert_eq!(file.to_yaml(), None);
}

#[test]
fn an_alias_outlasts_its_anchor_and_all_groups_keep_their_comments() {
    let mut file = open("groups:\n- name: a\n  labels: &l {team: db}\n- name: b\n  # Above.\n  labels: *l # Beside.\n- name: c # kept\n");
    file.remove("a");
    assert_eq!(
        file.to_yaml().unwrap(),
        "groups:\n# Above.\n# Beside.\n- name: b\n  labels:\n    team: db\n  rules: []\n- name: c # kept\n"
    );
}

/// `N` stands for the name, and `C` for a text that no other group has.
const BODIES: [&str; 7] = [
    "name: N\n",
    "# C1\nname: N # C2\nrules:\n- record: r # C3\n  expr: x\n",
    "name: N\nrules:\n  - alert: A\n\n    # C1\n    expr: |\n      x\n\n      # y\n# C2\n",
    "name: N\nrules: [{record: r, expr: x}] # C1\n",
    "rules:\n  - alert: A\n    expr: >-\n      x\n      - y\nname: N # C1\n",
    "name: N\nrules:\n  - alert: A\n    expr: x\n    annotations:\n      a: \"# ä\n        - b\" # C1\n",
    "name: N # C1\nrules:\n  - alert: A\n    expr: |\n      x\n",
];

fn body(kind: usize, name: usize, serial: usize) -> String {
    BODIES[kind].replace('N', &format!("g{name}")).replace('C', &format!("comment {serial}."))
}

proptest! {
    #![proptest_config(ProptestConfig { cases: 300, rng_seed: RngSeed::Fixed(1), failure_persistence: None, ..ProptestConfig::default() })]

    #[test]
    fn each_group_keeps_its_text_through_any_edits(
        first in prop::collection::vec((0..BODIES.len(), prop::sample::select(&["", "\n", "\n# gap\n\n"])), 1..4),
        indent in 0..5_usize,
        edits in prop::collection::vec((0..5_usize, prop::option::of(0..BODIES.len())), 1..8),
    ) {
        let (mut text, mut model, margin) = ("# head\ngroups:\n".to_owned(), Vec::new(), " ".repeat(indent));
        for (name, (kind, gap)) in first.iter().enumerate() {
            let (own, mut dash) = (body(*kind, name, name), "- ");
            text += gap;
            for line in own.split_inclusive('\n') {
                let start = if dash == "- " && line.starts_with('#') { "" } else { std::mem::replace(&mut dash, "  ") };
                text += &if line == "\n" { line.to_owned() } else { format!("{margin}{start}{line}") };
            }
            model.push((format!("g{name}"), own));
        }
        let gaps = text.matches("# gap").count();
        for (serial, (number, kind)) in edits.into_iter().enumerate() {
            let (name, mut file) = (format!("g{number}"), open(&text));
            match (kind.map(|kind| body(kind, number, 10 + serial)), model.iter_mut().find(|(known, _)| *known == name)) {
                (Some(own), known) => {
                    file.put(&name, &written(&own));
                    match known {
                        Some(known) => known.1 = own,
                        None => model.push((name, own)),
                    }
                }
                (None, _) => {
                    file.remove(&name);
                    model.retain(|(known, _)| *known != name);
                }
            }
            prop_assert_eq!(file.to_yaml().is_none(), model.is_empty());
            let Some(edited) = file.to_yaml() else { break };
            text = edited;
            let stored = open(&text);
            prop_assert_eq!(stored.groups(), Vec::from_iter(model.iter().map(|(_, own)| group(own))));
            for (name, own) in &model {
                prop_assert_eq!(&stored.get(name).unwrap().text, own, "{}", text);
            }
            prop_assert!(text.starts_with("# head\n") && text.matches("# gap").count() == gaps, "{}", text);
        }
    }

    #[test]
    fn any_valid_file_gets_the_right_groups(at in 0..FILE.len(), removed in 0..20_usize, inserted in "[-#:|+&a* \r\n\u{85}]{0,6}") {
        let text = format!("{}{inserted}{}", &FILE[..at], &FILE[(at + removed).min(FILE.len())..]);
        if let Ok(RuleFile { mut groups, .. }) = parse_file(text.as_bytes(), &check_expr) {
            let (mut file, added) = (open(&text), written("name: new\n"));
            for known in &groups {
                prop_assert_eq!(&group(&file.get(&known.name).unwrap().text), known);
            }
            file.put("new", &added);
            groups.push(added.group);
            prop_assert_eq!(parse_file(file.to_yaml().unwrap().as_bytes(), &check_expr).unwrap().groups, groups);
        }
    }
}
