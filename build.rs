//! Finds the commit that `quorate version` shows, and passes it to the crate as `BUILD_COMMIT`.
//! Sets `cfg(node)` if the build includes the server and the worker.
//!
//! Cargo recompiles the crate whenever this script runs again. A debug build therefore ignores git
//! and has no commit, so that committing does not cost a rebuild.

#![allow(clippy::print_stdout, reason = "a build script talks to cargo on stdout")]

use std::path::{Path, PathBuf};
use std::process::Command;
use std::{env, fs};

/// Names the commit of a build that has no git metadata, as in an image or from a source archive.
const OVERRIDE: &str = "QUORATE_BUILD_COMMIT";

/// The inputs of the binary. An uncommitted change to any of them marks the commit as dirty.
const SOURCES: &[&str] =
    &["Cargo.lock", "Cargo.toml", "api", "build.rs", "docs", "examples", "raft", "src"];

/// The files in the git directory that change when `HEAD` resolves to another commit.
const REFERENCES: &[&str] = &["HEAD", "packed-refs", "refs/heads", "reftable"];

/// A commit, if it is known, and the paths whose change would make it wrong.
#[derive(Debug, Default, PartialEq, Eq)]
pub(crate) struct Found {
    pub(crate) commit: Option<String>,
    /// Relative to the package where possible, because cargo shares this script's output between
    /// checkouts that use one target directory.
    pub(crate) watched: Vec<PathBuf>,
}

fn main() -> Result<(), String> {
    let given = env::var(OVERRIDE).ok();
    let is_release = env::var("PROFILE").is_ok_and(|profile| profile == "release");
    let found = find(Path::new("."), given.as_deref(), is_release)?;
    println!("cargo::rerun-if-env-changed={OVERRIDE}");
    println!("cargo::rerun-if-changed=build.rs");
    for path in found.watched {
        println!("cargo::rerun-if-changed={}", path.display());
    }
    let is_linux = env::var("CARGO_CFG_TARGET_OS").is_ok_and(|os| os == "linux");
    // The same condition selects the dependencies of a node in `Cargo.toml`.
    println!("cargo::rustc-check-cfg=cfg(node)");
    if is_linux && env::var_os("CARGO_CFG_CLIENT_ONLY").is_none() {
        println!("cargo::rustc-cfg=node");
    }
    if !is_release && is_linux {
        // A debug binary has 600,000 relocations, which would cost 10 ms at every start.
        println!("cargo::rustc-link-arg-bins=-no-pie");
    }
    println!("cargo::rustc-env=BUILD_COMMIT={}", found.commit.unwrap_or_default());
    Ok(())
}

/// Finds the commit of the package in `root`. `given` is the value of [`OVERRIDE`].
pub(crate) fn find(root: &Path, given: Option<&str>, is_release: bool) -> Result<Found, String> {
    if let Some(given) = given.filter(|given| !given.is_empty()) {
        if !is_commit(given.strip_suffix("-dirty").unwrap_or(given)) {
            return Err(format!(
                "{OVERRIDE} is '{given}', which is not a commit; set it to the output of \
                 `git rev-parse HEAD`, or unset it"
            ));
        }
        return Ok(Found { commit: Some(given.to_owned()), watched: Vec::new() });
    }
    if let Ok(text) = fs::read_to_string(root.join(".cargo_vcs_info.json")) {
        return Ok(Found { commit: packaged(&text), watched: vec![".cargo_vcs_info.json".into()] });
    }
    // Without its own `.git`, git would report the commit of an unrelated enclosing repository.
    if !is_release || !root.join(".git").exists() {
        return Ok(Found::default());
    }
    let references = REFERENCES.iter().map(|name| {
        let path = git(root, &["rev-parse", "--git-path", name]);
        path.map_or_else(|| Path::new(".git").join(name), PathBuf::from)
    });
    // Cargo would run the script on every build if a watched path were missing.
    let watched = SOURCES.iter().map(PathBuf::from).chain(references);
    let watched = watched.filter(|path| root.join(path).exists()).collect();
    Ok(Found { commit: checked_out(root).or_else(|| checked_out_by_cargo(root)), watched })
}

fn is_commit(text: &str) -> bool {
    (7..=64).contains(&text.len()) && text.bytes().all(|byte| byte.is_ascii_hexdigit())
}

fn described(commit: &str, is_dirty: bool) -> Option<String> {
    is_commit(commit).then(|| format!("{commit}{}", if is_dirty { "-dirty" } else { "" }))
}

/// Reads the file that `cargo package` adds to a crate.
fn packaged(vcs_info: &str) -> Option<String> {
    let json: String = vcs_info.split_whitespace().collect();
    let (commit, _) = json.split_once(r#""sha1":""#)?.1.split_once('"')?;
    described(commit, json.contains(r#""dirty":true"#))
}

fn checked_out(root: &Path) -> Option<String> {
    let commit = git(root, &["rev-parse", "HEAD"])?;
    let status = [&["status", "--porcelain", "--untracked-files=no", "--"], SOURCES].concat();
    described(&commit, !git(root, &status)?.is_empty())
}

/// Reads a checkout of `cargo install --git`, which needs no git program and is never modified.
fn checked_out_by_cargo(root: &Path) -> Option<String> {
    root.join(".cargo-ok").exists().then_some(())?;
    let read = |name: &str| fs::read_to_string(root.join(".git").join(name.trim())).ok();
    let head = read("HEAD")?;
    let commit = head.strip_prefix("ref:").map_or_else(|| Some(head.clone()), read)?;
    described(commit.trim(), false)
}

fn git(root: &Path, arguments: &[&str]) -> Option<String> {
    let mut command = Command::new("git");
    command.args(["--no-optional-locks", "--git-dir=.git", "--work-tree=."]).args(arguments);
    // A git hook that runs cargo passes its own index.
    let output = command.env_remove("GIT_INDEX_FILE").current_dir(root).output().ok()?;
    output.status.success().then(|| String::from_utf8_lossy(&output.stdout).trim().to_owned())
}
