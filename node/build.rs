//! Records the Git commit and its time, and embeds the web UI. This is the topmost crate, so a change of these rebuilds no other.
//!
//! Without Git and in the quick profile, the commit and its time are empty unless the environment has `FLOTILLA_REVISION` and
//! `FLOTILLA_BUILD_DATE`.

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

const UI_REMEDY: &str = "set UI_ASSETS= to build without the UI, or UI_ASSETS=DIR to embed a finished build";

fn main() -> io::Result<()> {
    let mut out = io::stdout().lock();
    record_commit(&mut out)?;
    embed_ui(&mut out)
}

/// Only the release profile asks Git, because every commit would otherwise recompile this crate and its tests.
fn record_commit(out: &mut impl Write) -> io::Result<()> {
    let is_release = std::env::var_os("PROFILE").is_some_and(|profile| profile == "release");
    let git = |arguments: &[&str]| if is_release { git(arguments) } else { None };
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
    Ok(())
}

/// Builds the UI and lists its compressed files. `UI_ASSETS` names a directory with a finished build, or is empty for no UI.
///
/// A failed build is a warning, unless `UI_REQUIRED` is set. `scripts/install` sets it if the machine has Node.js.
fn embed_ui(out: &mut impl Write) -> io::Result<()> {
    writeln!(out, "cargo:rerun-if-env-changed=UI_ASSETS\ncargo:rerun-if-env-changed=UI_REQUIRED")?;
    let output = PathBuf::from(std::env::var_os("OUT_DIR").ok_or_else(|| io::Error::other("OUT_DIR is not set"))?);
    let directory = match std::env::var_os("UI_ASSETS") {
        Some(directory) if directory.is_empty() => None,
        Some(directory) => {
            writeln!(out, "cargo:rerun-if-changed={}", directory.display())?;
            Some(PathBuf::from(directory))
        }
        None => {
            for source in UI_SOURCES.iter().filter(|source| Path::new("..").join(source).exists()) {
                writeln!(out, "cargo:rerun-if-changed=../{source}")?;
            }
            match build_ui(&output) {
                Ok(directory) => Some(directory),
                Err(error) if std::env::var_os("UI_REQUIRED").is_some() => {
                    writeln!(out, "cargo::error=cannot build the web UI: {error}")?;
                    writeln!(out, "cargo::error=its build needs npm's registry; {UI_REMEDY}")?;
                    None
                }
                Err(error) => {
                    writeln!(
                        out,
                        "cargo:warning=building without the web UI, which needs npm, its registry and Node.js 18 or later: {error}"
                    )?;
                    None
                }
            }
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
///
/// The bundler is an optional dependency in `package.json`. That separates it from the tools of tests and lints, which are not installed
/// here, and from the libraries whose licenses the packages list.
fn build_ui(output: &Path) -> io::Result<PathBuf> {
    let (copy, assets) = (output.join("ui-source"), output.join("ui"));
    let npm = |arguments: &[&str]| run(Command::new("npm").args(arguments).current_dir(copy.join("ui")));
    let built = UI_SOURCES
        .iter()
        .try_for_each(|source| copy_tree(&Path::new("..").join(source), &copy.join(source)))
        .and_then(|()| npm(&["ci", "--omit=dev", "--include=optional", "--ignore-scripts", "--prefer-offline", "--no-audit", "--no-fund"]))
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
