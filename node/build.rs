//! Records the Git commit and its time, and embeds the web UI. This is the topmost crate, so a change of these rebuilds no other.
//!
//! Without Git, both are empty unless the environment has `FLOTILLA_REVISION` and `FLOTILLA_BUILD_DATE`.

use std::io::{self, Write};
use std::path::{Path, PathBuf};
use std::process::Command;

/// What the build of the UI reads, relative to the root of the repository.
const UI_SOURCES: &[&str] = &[
    "ui/src",
    "ui/.npmrc",
    "ui/index.html",
    "ui/package.json",
    "ui/package-lock.json",
    "ui/tsconfig.json",
    "ui/vite.config.ts",
    "docs/operate/runbooks.md",
];

fn main() -> io::Result<()> {
    let mut out = io::stdout().lock();
    for (name, format) in [("REVISION", "--format=%H"), ("BUILD_DATE", "--format=%cd")] {
        let given = std::env::var_os(format!("FLOTILLA_{name}")).and_then(|value| value.into_string().ok());
        let value = given.or_else(|| git(&["log", "-1", "--no-show-signature", "--date=format-local:%Y%m%d-%H:%M:%S", format]));
        writeln!(out, "cargo:rerun-if-env-changed=FLOTILLA_{name}")?;
        writeln!(out, "cargo:rustc-env=SOURCE_{name}={}", value.unwrap_or_default())?;
    }
    let branch = git(&["symbolic-ref", "--quiet", "HEAD"]);
    for file in ["HEAD", "logs/HEAD"].into_iter().chain(branch.as_deref()) {
        // Cargo would run this script on every build if a listed file did not exist.
        if let Some(path) = git(&["rev-parse", "--git-path", file]).filter(|path| Path::new(path).exists()) {
            writeln!(out, "cargo:rerun-if-changed={path}")?;
        }
    }
    writeln!(out, "cargo:rerun-if-env-changed=UI_ASSETS")?;
    embed_ui(&mut out)
}

/// Lists the compressed files in the directory `UI_ASSETS`, which `scripts/with-ui` sets. Its name changes with its content.
/// If the variable is empty, there is no UI. If it is not set, as in `cargo install`, the UI is built here.
fn embed_ui(out: &mut impl Write) -> io::Result<()> {
    let output = PathBuf::from(std::env::var_os("OUT_DIR").ok_or_else(|| io::Error::other("OUT_DIR is not set"))?);
    let directory = match std::env::var_os("UI_ASSETS") {
        Some(directory) => (!directory.is_empty()).then(|| PathBuf::from(directory)),
        None => {
            for source in UI_SOURCES.iter().filter(|source| Path::new("..").join(source).exists()) {
                writeln!(out, "cargo:rerun-if-changed=../{source}")?;
            }
            let built = build_ui(&output);
            if let Err(error) = &built {
                writeln!(out, "cargo:warning=building without the web UI, which needs npm and Node.js 18 or later: {error}")?;
            }
            built.ok()
        }
    };
    let mut entries = Vec::new();
    if let Some(directory) = directory {
        for entry in std::fs::read_dir(directory)? {
            let path = entry?.path().canonicalize()?;
            if let Some(name) = path.file_name().and_then(|name| name.to_str()?.strip_suffix(".gz")) {
                entries.push(format!("({name:?}, include_bytes!({path:?})),\n"));
            }
        }
    }
    entries.sort();
    std::fs::write(output.join("ui_assets.rs"), format!("&[\n{}]", entries.concat()))
}

/// Builds the UI and returns the directory of its files. It works on a copy, because a build script may write only to `output`.
fn build_ui(output: &Path) -> io::Result<PathBuf> {
    let (copy, assets) = (output.join("ui-source"), output.join("ui"));
    let npm = |arguments: &[&str]| run(Command::new("npm").args(arguments).current_dir(copy.join("ui")));
    let built = UI_SOURCES
        .iter()
        .try_for_each(|source| copy_tree(&Path::new("..").join(source), &copy.join(source)))
        .and_then(|()| npm(&["ci", "--include=dev", "--ignore-scripts", "--no-audit", "--no-fund"]))
        .and_then(|()| npm(&["run", "build", "--", "--emptyOutDir", "--outDir", "../../ui"]));
    let removed = std::fs::remove_dir_all(&copy);
    built.and(removed).map(|()| assets)
}

fn copy_tree(from: &Path, to: &Path) -> io::Result<()> {
    if from.is_dir() {
        return std::fs::read_dir(from)?.try_for_each(|entry| {
            let name = entry?.file_name();
            copy_tree(&from.join(&name), &to.join(&name))
        });
    }
    to.parent().map_or(Ok(()), std::fs::create_dir_all)?;
    std::fs::copy(from, to).map(drop).map_err(|error| io::Error::other(format!("{}: {error}", from.display())))
}

/// Runs a command. An error is one line, because cargo shows only one line of a warning.
fn run(command: &mut Command) -> io::Result<()> {
    let program = command.get_program().display().to_string();
    let output = command.output().map_err(|error| io::Error::other(format!("{program}: {error}")))?;
    if output.status.success() {
        return Ok(());
    }
    let message = String::from_utf8_lossy(&output.stderr).lines().take(8).collect::<Vec<_>>().join(" ");
    Err(io::Error::other(format!("{program}: {}: {message}", output.status)))
}

fn git(arguments: &[&str]) -> Option<String> {
    // A copy of the source inside another repository must not report that repository's commit.
    if !Path::new("../.git").exists() {
        return None;
    }
    let output = Command::new("git").args(arguments).env("TZ", "UTC").output().ok().filter(|output| output.status.success())?;
    Some(String::from_utf8(output.stdout).ok()?.trim().to_owned())
}
