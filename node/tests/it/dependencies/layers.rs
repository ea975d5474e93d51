//! The layers of modules inside `api` and `jepsen`, as ARCHITECTURE.md draws them. Tests may import any module.

use std::fs;
use std::path::{Path, PathBuf};

/// Top-level modules, lowest layer first. Those of one layer may import each other.
type Layers = &'static [&'static [&'static str]];

const API: Layers = &[
    &["http"],
    &["routes"],
    &["metrics"],
    &["access", "admin", "alertmanager", "amp", "handle", "ApiHandle", "health", "openapi", "otlp", "prometheus", "replacement", "ui"],
    &["server"],
];

const JEPSEN: Layers =
    &[&["util"], &["check"], &["client"], &["cluster"], &["workloads"], &["nemesis"], &["report"], &["run"], &["bench"], &["cli"]];

fn sources(folder: &Path) -> Vec<PathBuf> {
    let paths = fs::read_dir(folder).unwrap().map(|entry| entry.unwrap().path());
    let files = paths.flat_map(|path| if path.is_dir() { sources(&path) } else { vec![path] });
    files.filter(|path| path.extension().is_some_and(|extension| extension == "rs")).collect()
}

/// Returns the top-level names that a file uses outside comments and tests. `depth` is 1 for `a.rs` and 2 for `a/b.rs`.
fn imports(source: &str, depth: usize) -> Vec<String> {
    let code = source.split("#[cfg(test)]\nmod tests {").next().unwrap();
    let code: String = code.lines().map(str::trim).filter(|line| !line.starts_with("//")).collect();
    let code = code.replace(&"super::".repeat(depth), "crate::");
    let first_name = |path: &str| path.trim_start().chars().take_while(|c| c.is_alphanumeric() || *c == '_').collect::<String>();
    let mut names = Vec::new();
    for path in code.split("crate::").skip(1) {
        let mut braces = 0;
        for (at, c) in path.char_indices() {
            braces += i32::from(c == '{') - i32::from(c == '}');
            match (braces, c) {
                (0, _) => break,
                (1, '{' | ',') => names.push(first_name(&path[at + 1..])),
                _ => {}
            }
        }
        names.push(first_name(path));
    }
    names.retain(|name| !name.is_empty());
    names
}

fn upward_imports(folder: &str, layers: Layers) -> Vec<String> {
    let root = Path::new(env!("CARGO_MANIFEST_DIR")).join(folder);
    let layer_of = |name: &str| layers.iter().position(|layer| layer.contains(&name)).unwrap_or_else(|| panic!("{name} is in no layer"));
    let mut found = Vec::new();
    for file in sources(&root) {
        let module = file.strip_prefix(&root).unwrap().with_extension("");
        let names: Vec<&str> = module.iter().map(|name| name.to_str().unwrap()).collect();
        if !names.contains(&"tests") && !matches!(names[0], "lib" | "main") {
            let own = layer_of(names[0]);
            let higher = imports(&fs::read_to_string(&file).unwrap(), names.len()).into_iter().filter(|name| layer_of(name) > own);
            found.extend(higher.map(|name| format!("{} imports {name}", names.join("::"))));
        }
    }
    found
}

#[test]
fn modules_of_api_import_no_higher_layer() {
    assert_eq!(upward_imports("api/src", API), [""; 0]);
}

#[test]
fn modules_of_jepsen_import_no_higher_layer() {
    assert_eq!(upward_imports("../jepsen/src", JEPSEN), [""; 0]);
}

#[test]
fn imports_are_found_in_groups_expressions_and_relative_paths() {
    let source = "// crate::x\nuse crate::{\n    a::{y, z},\n    b,\n};\nuse super::v;\nuse super::super::c;\nfn f() { crate::d::g() }\n\
                  #[cfg(test)]\nmod tests { use crate::w; }";
    assert_eq!(imports(source, 2), ["a", "b", "c", "d"]);
}
