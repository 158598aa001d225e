//! Asks pip where it would get packages.

use std::io;
use std::path::Path;
use std::process::{Command, Stdio};

use serde::Deserialize;

use super::Spec;
use super::source::{self, Env, Scope};

/// Parts of the names of the settings that say where packages come from.
pub(super) const SOURCES: [&str; 3] = ["index", "links", "pypi"];

/// Parts of the names of the settings that restrict packages and servers.
const RULES: [&str; 4] = ["constraint", "hashes", "cert", "trusted"];

/// The effective settings of `pip install`.
#[derive(Debug, Deserialize)]
pub(super) struct Pip {
    /// The script that runs pip.
    pub(super) program: String,
    /// The main index, unless it is the public one.
    pub(super) index: Option<String>,
    /// The extra indexes and links, and `no-index` if indexes are turned off.
    pub(super) more_sources: Vec<String>,
    /// The links among them.
    pub(super) links: Vec<String>,
    /// The constraints, required hashes and settings for TLS, by uv's variable for each.
    pub(super) rules: Env,
}

impl Pip {
    pub(super) fn searches(&self, address: &str) -> bool {
        self.index.iter().chain(&self.more_sources).any(|it| it.trim_end_matches('/') == address)
    }

    pub(super) fn ask(python: &Path, venv: &Path, spec: &Spec) -> io::Result<Self> {
        let mut command = Command::new(python);
        command.args(["-I", "-c", include_str!("ask_pip.py")]).arg(venv).current_dir(&spec.root);
        let output = command.stderr(Stdio::inherit()).output()?;
        let answer = String::from_utf8_lossy(&output.stdout);
        serde_json::from_str(answer.lines().last().unwrap_or_default()).map_err(|_| {
            io::Error::other(
                "pip could not read its settings, which uv would ignore; install pip for this \
                 Python and check `pip config list`, or replace the settings with those of uv",
            )
        })
    }
}

/// Returns false if there is no need to ask pip, so that a worker with only uv still works.
pub(super) fn may_matter(spec: &Spec, env: &Env) -> bool {
    scope_of(&SOURCES, spec, env).is_some() || may_have_rules(spec, env)
}

pub(super) fn may_have_rules(spec: &Spec, env: &Env) -> bool {
    scope_of(&RULES, spec, env).is_some()
}

/// Returns the most specific place that may hold one of these settings.
pub(super) fn scope_of(settings: &[&str], spec: &Spec, env: &Env) -> Option<Scope> {
    let is_setting = |name: &str| settings.iter().any(|it| name.to_ascii_lowercase().contains(it));
    let has_setting = |file: &Path| {
        let text = source::text_of(file);
        text.lines().filter_map(|line| line.split(['=', ':', '#', ';']).next()).any(is_setting)
    };
    let mut names = env.iter().filter(|(_, value)| !value.is_empty()).map(|(name, _)| name);
    let named = env.get("PIP_CONFIG_FILE");
    if names.any(|name| name.starts_with("PIP_") && is_setting(name))
        || named.is_some_and(|file| has_setting(&spec.root.join(file)))
    {
        return Some(Scope::Task);
    }
    if named.is_some_and(|file| file == "/dev/null") {
        return None;
    }
    let files = source::configuration_files(&spec.root, env).into_iter();
    files.filter(|(_, file)| file.ends_with("pip.conf") && has_setting(file)).map(|it| it.0).max()
}
