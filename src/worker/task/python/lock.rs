//! Environments from a `pyproject.toml` and its `uv.lock`.
//!
//! Only the dependencies are installed. Tasks import the project itself from their own copy of its
//! files, so an edit of its code needs no new environment.

use std::ffi::OsString;
use std::io;
use std::path::Path;
use std::process::Command;

use super::key::read;
use super::{Spec, inline, source};

pub(super) const PROJECT: &str = "pyproject.toml";
const LOCK: &str = "uv.lock";

/// The keys with which a lock says where a package comes from.
const SOURCES: [&str; 5] = ["editable", "directory", "virtual", "path", "registry"];

impl Spec {
    /// If the requirements are those of a locked project, points the spec at its folder and lock.
    pub(super) fn prefer_lock(mut self) -> Self {
        let file = self.root.join(&self.requirements);
        if (file.ends_with(PROJECT) || file.ends_with(LOCK))
            && let Some(folder) = file.parent().filter(|folder| folder.join(LOCK).is_file())
        {
            (self.root, self.requirements) = (folder.to_owned(), LOCK.to_owned());
        }
        self
    }

    pub(super) fn is_locked(&self) -> bool {
        self.requirements == LOCK
    }
}

/// Passes everything in the project that decides the packages to `add`.
pub(super) fn describe(spec: &Spec, add: &mut impl FnMut(&[u8])) -> io::Result<()> {
    let needed = |name: &str| {
        let bytes = read(&spec.root.join(name));
        bytes.map_err(|error| io::Error::other(format!("cannot read {name}: {error}")))
    };
    let lock = needed(LOCK)?;
    add(&lock);
    add(&needed(PROJECT)?);
    add(&needed(".python-version").unwrap_or_default());
    for line in String::from_utf8_lossy(&lock).lines() {
        let source = line.strip_prefix("source = { ").and_then(|rest| rest.split_once(" = \""));
        let Some((_, rest)) = source.filter(|(key, _)| SOURCES.contains(key)) else { continue };
        let place = rest.split('"').next().unwrap_or(rest);
        if place.starts_with('/') {
            source::describe_packages(place, &spec.root, add);
        } else if let Some(bundle) = spec.bundle.filter(|_| place != "." && !place.contains("://"))
        {
            add(&bundle.0);
        }
    }
    Ok(())
}

/// Returns the command that creates `venv` with exactly the locked packages.
pub(super) fn sync(uv: &str, venv: &Path) -> Command {
    let mut command = Command::new(uv);
    command.args(["sync", "--no-dev", "--no-install-project", "--no-editable"]);
    // uv refuses the two together.
    if !std::env::var("UV_FROZEN").is_ok_and(|value| matches!(&*value, "1" | "true")) {
        command.arg("--locked");
    }
    command.env("UV_PROJECT_ENVIRONMENT", venv).env_remove("VIRTUAL_ENV");
    command
}

/// Returns `PYTHONPATH` with the project's own code at the end. If an inline script prefers installed
/// packages, its loader moves that code behind them.
pub(super) fn module_path(spec: &Spec) -> io::Result<OsString> {
    let inherited = std::env::var_os("PYTHONPATH").filter(|path| !path.is_empty());
    let end = if inline::prefers_installed(&spec.argv) { inline::LAST } else { "" };
    let own = [spec.root.join("src"), spec.root.clone()].map(|mut folder| {
        folder.as_mut_os_string().push(end);
        folder
    });
    let folders = inherited.iter().flat_map(std::env::split_paths).chain(own);
    std::env::join_paths(folders).map_err(io::Error::other)
}
