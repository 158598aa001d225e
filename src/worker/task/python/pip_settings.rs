//! Passes pip's settings for package sources to uv, which ignores them.
//!
//! Otherwise a package with the name of a private one would come from the public index.

use std::collections::BTreeMap;
use std::path::PathBuf;

use super::key::read;
use super::{Spec, source};

const INDEX: &str = "index-url";

/// Each setting of pip, with uv's variable for it.
const VARIABLES: [(&str, &str); 7] = [
    (INDEX, "UV_INDEX_URL"),
    ("extra-index-url", "UV_EXTRA_INDEX_URL"),
    ("find-links", "UV_FIND_LINKS"),
    ("constraint", "UV_CONSTRAINT"),
    ("trusted-host", "UV_INSECURE_HOST"),
    ("require-hashes", "UV_REQUIRE_HASHES"),
    ("cert", "SSL_CERT_FILE"),
];

/// The variables by which a user chooses uv's indexes.
const UV_INDEXES: [&str; 3] = ["UV_DEFAULT_INDEX", "UV_INDEX_URL", "UV_INDEX"];

pub(super) type Env = BTreeMap<String, String>;

/// The settings that make `uv pip install` use pip's package sources.
#[derive(Debug, Default, PartialEq, Eq)]
pub(super) struct ForUv {
    pub(super) env: Vec<(&'static str, String)>,
    pub(super) has_no_index: bool,
}

pub(super) fn environment() -> Env {
    let pairs = std::env::vars_os();
    pairs
        .filter_map(|(name, value)| name.into_string().ok().zip(value.into_string().ok()))
        .collect()
}

fn text_of(file: &std::path::Path) -> String {
    String::from_utf8_lossy(&read(file).unwrap_or_default()).into_owned()
}

/// Reads pip's files and variables. A later source replaces an earlier one.
fn settings(files: &[PathBuf], env: &Env) -> BTreeMap<String, String> {
    let mut sections = [BTreeMap::new(), BTreeMap::new()];
    for text in files.iter().map(|file| text_of(file)) {
        let (mut section, mut key) = (None, String::new());
        for line in text.lines().filter(|line| !line.trim_start().starts_with(['#', ';'])) {
            if line.starts_with('[') {
                section = ["[global]", "[install]"].iter().position(|name| *name == line.trim());
            } else if let Some(found) = section.map(|at| &mut sections[at]) {
                if line.starts_with([' ', '\t']) {
                    found.entry(key.clone()).and_modify(|value: &mut String| value.push_str(line));
                } else if let Some((name, value)) = line.split_once(['=', ':']) {
                    key = name.trim().to_ascii_lowercase().replace('_', "-");
                    found.insert(key.clone(), value.to_owned());
                }
            }
        }
    }
    let variables =
        env.iter().filter(|(_, value)| !value.is_empty()).filter_map(|(name, value)| {
            Some((name.strip_prefix("PIP_")?.to_ascii_lowercase().replace('_', "-"), value.clone()))
        });
    sections.into_iter().flatten().chain(variables).collect()
}

fn pip_files(spec: &Spec, env: &Env) -> Vec<PathBuf> {
    let named = env.get("PIP_CONFIG_FILE").map(|file| spec.root.join(file));
    if named.as_deref().is_some_and(|file| file.as_os_str() == "/dev/null") {
        return Vec::new();
    }
    let mut files = source::configuration_files(&spec.root, env);
    files.retain(|file| file.ends_with("pip.conf"));
    // The user's files come after the system's.
    files.sort_by_key(|file| (!file.starts_with("/etc"), file.ends_with("pip/pip.conf")));
    files.into_iter().chain(named).collect()
}

/// Translates the settings, except those that uv's own settings or the requirements override.
pub(super) fn for_uv(spec: &Spec, env: &Env) -> ForUv {
    let uv_files = source::configuration_files(&spec.root, env).into_iter();
    let mut uv_files = uv_files.filter(|file| !file.ends_with("pip.conf"));
    let is_index = |line: &str| {
        ["index-url", "[[index]]", "[[tool.uv.index]]"].iter().any(|key| line.starts_with(key))
    };
    let has_own_index = uv_files.any(|file| text_of(&file).lines().any(is_index));
    let found = settings(&if has_own_index { Vec::new() } else { pip_files(spec, env) }, env);
    let requirements = text_of(&spec.root.join(&spec.requirements));
    let is_chosen = env.contains_key(UV_INDEXES[0])
        || requirements.lines().any(|it| it.starts_with("-i") || it.starts_with("--index-url"));
    let variable = |(key, name): (&str, &'static str)| {
        let is_free = !(env.contains_key(name) || key == INDEX && is_chosen);
        let words: Vec<&str> = found.get(key).filter(|_| is_free)?.split_whitespace().collect();
        Some((name, words.join(if key == "find-links" { "," } else { " " })))
    };
    let is_on =
        |value: &String| !["0", "false", "no", "off"].contains(&&*value.trim().to_lowercase());
    let env = VARIABLES.into_iter().filter_map(variable).collect();
    ForUv { env, has_no_index: found.get("no-index").is_some_and(is_on) }
}

/// Returns a variable of uv that names an index which pip would not use.
pub(super) fn ignored_by_pip(spec: &Spec, env: &Env) -> Option<&'static str> {
    let found = settings(&pip_files(spec, env), env);
    let has_index =
        [INDEX, "extra-index-url", "no-index"].iter().any(|key| found.contains_key(*key));
    UV_INDEXES.into_iter().find(|name| env.contains_key(*name) && !has_index)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn variables_override_files_and_uv_overrides_pip() {
        let root = tempfile::tempdir().unwrap();
        let file =
            "[install]\nfind_links =\n  a\n  b\n[global]\nindex-url = file\nfind-links = c\n";
        std::fs::write(root.path().join("pip.ini"), file).unwrap();
        let (venvs, requirements, bundle, argv) = Default::default();
        let spec = Spec { root: root.path().to_owned(), venvs, requirements, bundle, argv };
        let found = |pairs: &[(&str, &str)], name: &str| {
            let pairs = pairs.iter().chain(&[("PIP_CONFIG_FILE", "pip.ini")]);
            let env = pairs.map(|&(name, value)| (name.to_owned(), value.to_owned())).collect();
            for_uv(&spec, &env).env.into_iter().find(|it| it.0 == name).map(|it| it.1)
        };
        assert_eq!(found(&[("PIP_INDEX_URL", "own")], "UV_INDEX_URL").as_deref(), Some("own"));
        assert_eq!(
            found(&[("PIP_INDEX_URL", "own"), ("UV_DEFAULT_INDEX", "uv")], "UV_INDEX_URL"),
            None
        );
        assert_eq!(found(&[], "UV_FIND_LINKS").as_deref(), Some("a,b"));
    }
}
