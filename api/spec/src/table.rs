//! Key tables: the one place where the keys of a mapping are declared.
//!
//! The parser and the formatter read the tables directly. A test in [`crate::schema`] generates the
//! JSON Schemas and the editor's tables from them, and the reference is built from the schema.
//!
//! ```text
//! /// The description.
//! "name" | "alias" [Tag, Tag]: {JSON Schema of the value},
//! ..keys_from_elsewhere(),
//! ```

use std::sync::LazyLock;

/// Key aliases that apply in every mapping, with their canonical names.
const SPELLINGS: [(&str, &str); 13] = [
    ("command", "run"),
    ("script", "run"),
    ("retries", "retry"),
    ("max_retries", "retry"),
    ("retry_policy", "retry"),
    ("timeout_sec", "timeout"),
    ("timeout-minutes", "timeout"),
    ("runs-on", "runs_on"),
    ("worker_selector", "runs_on"),
    ("worker_group", "group"),
    ("working_dir", "workdir"),
    ("working-directory", "workdir"),
    ("cwd", "workdir"),
];

/// The keys that a mapping may have.
#[derive(Debug)]
pub(crate) struct Schema {
    /// The name of the mapping in messages.
    pub(crate) what: &'static str,
    /// The place of the mapping in the JSON Schema.
    pub(crate) pointer: &'static str,
    /// The schema's keywords for the mapping as a whole. `$defs` are moved to the top level.
    #[cfg_attr(not(test), expect(dead_code, reason = "only the generator reads it"))]
    pub(crate) rules: Shape,
    /// The keys in canonical order.
    pub(crate) keys: LazyLock<Vec<Row>>,
    /// Keys reserved for a later release.
    pub(crate) later: &'static [&'static str],
    /// Hints for keys that belong elsewhere.
    pub(crate) hints: &'static [(&'static str, &'static str)],
}

/// The declaration of a key.
#[derive(Clone, Copy, Debug)]
#[cfg_attr(not(test), expect(dead_code, reason = "only the generator reads some fields"))]
pub(crate) struct Row {
    pub(crate) name: &'static str,
    /// Other tools' names for the key, in addition to [`SPELLINGS`].
    pub(crate) aliases: &'static [&'static str],
    pub(crate) tags: &'static [Tag],
    pub(crate) shape: Shape,
    /// The pointer of the table that declares the key, if this table only shares it.
    pub(crate) origin: Option<&'static str>,
}

/// A part of a JSON Schema. It is empty outside tests, because the binary has the generated file.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Shape {
    #[cfg(test)]
    pub(crate) description: &'static str,
    #[cfg(test)]
    pub(crate) keywords: fn() -> serde_json::Value,
}

/// A property of a key. All but the last two are for the keys of a task.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Tag {
    /// A hook has the key too.
    Hook,
    /// A single-task workflow has the key at the top of the file.
    Single,
    /// `defaults` has the key too.
    Defaults,
    /// The key sets up a script's workspace.
    Script,
    /// The key applies only to tasks that run on a worker.
    Work,
    /// Like `Work`, but on a sub-workflow task the key applies to the child's tasks.
    Worker,
    /// The key applies to tasks that can be retried: worker tasks and sub-workflows.
    Attempt,
    /// The key applies to `run`, and to the task kinds that list it.
    Optional,
    /// The key does not apply to a `wait`, even if a worker polls for it.
    NoWait,
    /// The value is an expression without `${{ }}`.
    Condition,
    /// The user chooses the names inside the value.
    FreeForm,
}

/// Builds a [`Shape`] from a description and JSON.
macro_rules! shape {
    ($(#[doc = $line:literal])* {$($keywords:tt)*}) => {
        $crate::table::Shape {
            #[cfg(test)]
            description: concat!($($line),*),
            #[cfg(test)]
            keywords: || serde_json::json!({$($keywords)*}),
        }
    };
}

/// Builds a [`Row`].
macro_rules! key {
    (
        $(#[doc = $line:literal])*
        $name:literal $(| $alias:literal)* $([$($tag:ident),*])?: $keywords:tt,
    ) => {
        $crate::table::Row {
            name: $name,
            aliases: &[$($alias),*],
            tags: &[$($($crate::table::Tag::$tag),*)?],
            shape: $crate::table::shape!($(#[doc = $line])* $keywords),
            origin: None,
        }
    };
}

/// Builds the rows of a table. `..rows` inserts a vector of rows.
macro_rules! keys {
    (
        $(..$first:expr,)?
        $(
            $(#[doc = $line:literal])*
            $name:literal $(| $alias:literal)* $([$($tag:ident),*])?: $keywords:tt,
            $(..$more:expr,)?
        )*
    ) => {
        std::sync::LazyLock::new(|| {
            let parts: &[&[$crate::table::Row]] = &[
                $(&$first,)?
                $(
                    &[$crate::table::key! {
                        $(#[doc = $line])* $name $(| $alias)* $([$($tag),*])?: $keywords,
                    }],
                    $(&$more,)?
                )*
            ];
            parts.concat()
        })
    };
}

pub(crate) use {key, keys, shape};

impl Row {
    pub(crate) fn has(&self, tag: Tag) -> bool {
        self.tags.contains(&tag)
    }
}

impl Schema {
    /// The canonical names, in order.
    pub(crate) fn names(&self) -> impl Iterator<Item = &'static str> + Clone {
        self.keys.iter().map(|key| key.name)
    }

    /// The names of the keys that have a tag.
    pub(crate) fn tagged(&self, tag: Tag) -> impl Iterator<Item = &'static str> {
        self.keys.iter().filter(move |key| key.has(tag)).map(|key| key.name)
    }

    /// Selects keys for another table.
    pub(crate) fn shared(&self, is_wanted: impl Fn(&Row) -> bool) -> Vec<Row> {
        let wanted = self.keys.iter().filter(|key| is_wanted(key));
        wanted.map(|key| Row { origin: Some(self.pointer), ..*key }).collect()
    }

    /// Each alias with its canonical name.
    pub(crate) fn spellings(&self) -> impl Iterator<Item = (&'static str, &'static str)> + Clone {
        let own = self.keys.iter().flat_map(|key| key.aliases.iter().map(|one| (*one, key.name)));
        let common = SPELLINGS.iter().filter(|(_, key)| self.names().any(|name| name == *key));
        own.chain(common.copied())
    }

    /// The canonical name of a key. If there is no exact match, `retryPolicy` and `retry-policy`
    /// are treated as `retry_policy`.
    pub(crate) fn word(&self, text: &str) -> Option<&'static str> {
        let canonical = self.names().chain(self.later.iter().copied()).map(|key| (key, key));
        let words = canonical.chain(self.spellings());
        let is_hint = || self.hints.iter().any(|(other, _)| *other == text);
        let exact = words.clone().find(|(other, _)| *other == text);
        let found = exact.or_else(|| {
            let text = folded(text);
            words.clone().find(|(other, _)| folded(other) == text).filter(|_| !is_hint())
        });
        found.map(|(_, canonical)| canonical)
    }

    /// Whether `text` is a spelling of the key `canonical`. Faster than [`Self::word`].
    pub(crate) fn is_key(&self, text: &str, canonical: &str) -> bool {
        let key = self.keys.iter().find(|key| key.name == canonical);
        let (aliases, text) = (key.map_or(&[][..], |key| key.aliases), folded(text));
        folded(canonical) == text || aliases.iter().any(|alias| folded(alias) == text)
    }
}

/// Normalizes a key, so that `retryPolicy`, `retry-policy` and `retry_policy` are equal.
pub(crate) fn folded(key: &str) -> String {
    key.chars().filter(|c| !matches!(c, '_' | '-')).flat_map(char::to_lowercase).collect()
}
