//! Finds the settings for packages that only uv follows.

use std::path::Path;

use toml::{Table, Value};

use super::source::{self, Env, Scope};
use super::{Spec, lock};

/// The settings that replace the public index.
const REPLACING: [&str; 3] = ["default-index", "index-url", "no-index"];

/// The settings that add a source.
const ADDING: [&str; 3] = ["index", "extra-index-url", "find-links"];

/// The beginnings of the settings that restrict the choice among the packages of the sources.
const RULES: [&str; 12] = [
    "build-constraint",
    "constraint",
    "dependency-metadata",
    "exclude",
    "index-strategy",
    "no-binary",
    "no-build",
    "only-binary",
    "override",
    "prerelease",
    "require-hashes",
    "resolution",
];

/// A summary of uv's variables and files.
#[derive(Debug, Default)]
pub(super) struct Uv {
    /// Whether a setting restricts the choice of packages.
    pub(super) has_rules: bool,
    /// The most specific place that names a source.
    pub(super) scope: Option<Scope>,
    /// The most specific place that replaces the public index.
    pub(super) main_index: Option<Scope>,
    /// The indexes and links, and `no-index` if indexes are turned off.
    pub(super) sources: Vec<(Scope, String)>,
    /// The sources that uv searches in addition to the main index.
    pub(super) added: Vec<String>,
}

impl Uv {
    pub(super) fn read(spec: &Spec, env: &Env) -> Self {
        let mut found = Self::default();
        for (name, value) in env.iter().filter(|(_, value)| !value.is_empty()) {
            let key = name.strip_prefix("UV_").unwrap_or_default();
            found.add(Scope::Task, &key.to_ascii_lowercase().replace('_', "-"), value);
        }
        let files = match env.get("UV_CONFIG_FILE") {
            Some(file) => vec![(Scope::Task, spec.root.join(file))],
            None if env.contains_key("UV_NO_CONFIG") => Vec::new(),
            None => source::configuration_files(&spec.root, env),
        };
        for (scope, file) in files.iter().filter(|(_, file)| !file.ends_with("pip.conf")) {
            found.add_table(*scope, &settings_in(file).unwrap_or_default());
        }
        let project = spec.root.join(&spec.requirements);
        if project.ends_with(lock::PROJECT)
            && settings_in(&project).is_some_and(|it| it.contains_key("sources"))
        {
            found.scope = Some(Scope::Package);
        }
        found
    }

    pub(super) fn searches(&self, address: &str) -> bool {
        self.sources.iter().any(|it| it.1 == address.trim_end_matches('/'))
    }

    fn add(&mut self, scope: Scope, key: &str, value: &str) {
        let addresses: Vec<&str> = match key {
            "no-index" => vec![key],
            "find-links" => value.split([',', ' ']).collect(),
            "index" | "default-index" => value.split_whitespace().map(without_name).collect(),
            "index-url" | "extra-index-url" => value.split_whitespace().collect(),
            _ => Vec::new(),
        };
        for address in addresses.into_iter().filter(|it| !it.is_empty()) {
            let address = address.trim_end_matches('/').to_owned();
            self.added.extend(ADDING.contains(&key).then(|| address.clone()));
            self.sources.push((scope, address));
        }
        self.has_rules |= RULES.iter().any(|rule| key.starts_with(rule));
        if REPLACING.contains(&key) {
            self.main_index = self.main_index.max(Some(scope));
        }
        if REPLACING.contains(&key) || ADDING.contains(&key) {
            self.scope = self.scope.max(Some(scope));
        }
    }

    fn add_table(&mut self, scope: Scope, table: &Table) {
        let has = |index: &Value, flag: &str| index.get(flag) == Some(&Value::Boolean(true));
        let key_of = |index| if has(index, "default") { "default-index" } else { "index" };
        for (key, value) in table {
            match (key.as_str(), value) {
                ("pip", Value::Table(inner)) => self.add_table(scope, inner),
                // An explicit index serves only the packages that `sources` sends there.
                ("index", Value::Array(indexes)) => {
                    let general = indexes.iter().filter(|it| !has(it, "explicit"));
                    general.for_each(|index| self.add(scope, key_of(index), &as_variable(index)));
                }
                (_, Value::Boolean(false)) => {}
                _ => self.add(scope, key, &as_variable(value)),
            }
        }
    }
}

/// Returns the address of an index that may be written as `NAME=URL`.
fn without_name(index: &str) -> &str {
    index.split_once('=').filter(|(name, _)| !name.contains('/')).map_or(index, |(_, url)| url)
}

/// Writes the value of a setting as its variable would hold it.
fn as_variable(value: &Value) -> String {
    match value {
        Value::Array(items) => items.iter().map(as_variable).collect::<Vec<_>>().join(" "),
        Value::String(_)
        | Value::Integer(_)
        | Value::Float(_)
        | Value::Boolean(_)
        | Value::Datetime(_)
        | Value::Table(_) => {
            value.get("url").unwrap_or(value).as_str().unwrap_or_default().to_owned()
        }
    }
}

fn settings_in(file: &Path) -> Option<Table> {
    let table: Table = source::text_of(file).parse().ok()?;
    if file.ends_with(lock::PROJECT) {
        return table.get("tool")?.get("uv")?.as_table().cloned();
    }
    Some(table)
}

/// Returns a variable of uv that names an index.
pub(super) fn index_variable(env: &Env) -> Option<&'static str> {
    ["UV_DEFAULT_INDEX", "UV_INDEX_URL", "UV_INDEX"].into_iter().find(|it| env.contains_key(*it))
}
