//! Reads typed values and mappings from the document tree and reports invalid ones.

use std::cell::OnceCell;
use std::collections::{BTreeMap, BTreeSet};

use quorate_model::{DurationMs, Name};

use crate::diagnostic::{Code, Diagnostic};
use crate::document::{Key, Node, Place, Scalar, Style, Value};
use crate::duplicate_keys::Seen;
use crate::input::PendingInput;
use crate::project::{DeclaredFile, Mention, ProjectFiles};
use crate::report::{Path, Report};
use crate::table::{Schema, folded};
use crate::template::Template;
use crate::usage::Usages;
use crate::uses::Used;
use crate::warning::Warning;
use crate::{duration, name};

/// Maximum size of a label value or a title.
pub(crate) const LABEL_BYTES_MAX: usize = 256;

/// Maximum number of labels on a workflow or in `runs_on`.
pub(crate) const LABELS_MAX: usize = 16;

/// A node and its path.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Item<'n, 'p> {
    pub(crate) node: &'n Node<'n>,
    /// The node's key, if it is a mapping value.
    pub(crate) key: Option<&'n Key<'n>>,
    pub(crate) path: Path<'p>,
}

impl Item<'_, '_> {
    /// The node's name in messages.
    fn label(&self) -> String {
        self.path.label()
    }
}

/// The fields of a mapping that has a [`Schema`].
#[derive(Debug)]
pub(crate) struct Fields<'n, 'p> {
    /// As in the [`Schema`].
    what: &'static str,
    pub(crate) place: Place,
    /// Whether the mapping has an unknown key, which may be a misspelling of a missing one.
    pub(crate) is_rejected: bool,
    parent: &'p Path<'p>,
    found: Vec<(&'static str, &'n Key<'n>, &'n Node<'n>)>,
}

impl<'n, 'p> Fields<'n, 'p> {
    /// Whether a key is present, even with a null value.
    pub(crate) fn has(&self, key: &str) -> bool {
        self.found.iter().any(|(name, ..)| *name == key)
    }

    /// The value of a key, unless it is not there or null.
    pub(crate) fn get(&self, key: &str) -> Option<Item<'n, 'p>>
    where
        'n: 'p,
    {
        let (_, key, node) = self.found.iter().find(|(name, ..)| *name == key)?;
        if matches!(&node.value, Value::Scalar(scalar) if scalar.is_null()) {
            return None;
        }
        Some(Item { node, key: Some(key), path: Path::Key(self.parent, &key.text) })
    }
}

/// The parser's state: the diagnostics so far, and the templates to check at the end.
#[derive(Debug)]
pub(crate) struct Reader<'n> {
    pub(crate) source: &'n str,
    /// How the templates use values. Computed on first use.
    pub(crate) usages: OnceCell<Usages>,
    /// Whether the file has code that looks for `setValue` markers. Computed on first use.
    pub(crate) reads_markers: OnceCell<bool>,
    pub(crate) report: Report<'n>,
    /// The workflow's parameters.
    pub(crate) param_names: BTreeSet<Name>,
    /// Whether the SQL task that is being read is `verbatim`.
    pub(crate) is_verbatim_sql: bool,
    pub(crate) templates: Vec<Template<'n>>,
    /// Pairs of task indexes: a task, and a task whose state its conditions read.
    pub(crate) state_reads: Vec<(usize, usize)>,
    /// The byte offset and key table of each mapping that was read.
    pub(crate) shapes: Vec<(usize, &'static Schema)>,
    /// The keys that were written as aliases.
    pub(crate) respellings: Vec<Respelling>,
    /// The contents of the bundle, if the caller has them.
    pub(crate) project_files: Option<&'n dyn ProjectFiles>,
    /// The paths that belong in the bundle.
    pub(crate) declared_files: Vec<DeclaredFile>,
    /// The total size of the project files that were copied into the definition.
    pub(crate) inlined_bytes: usize,
    /// The task templates that were named so far.
    pub(crate) used: Used,
    /// The inputs to resolve once all tasks are known.
    pub(crate) inputs: Vec<PendingInput<'n>>,
    /// The scripts, if the caller wants to search them for paths.
    pub(crate) mentions: Option<Vec<Mention<'n>>>,
}

/// A key written as an alias.
#[derive(Debug)]
pub(crate) struct Respelling {
    /// The position of the key.
    pub(crate) key: Place,
    /// The canonical name.
    pub(crate) canonical: &'static str,
    /// The byte offset where the value ends, and the unit that the alias implies.
    pub(crate) unit: Option<(usize, &'static str)>,
}

impl<'n> Reader<'n> {
    pub(crate) fn new(source: &'n str) -> Self {
        Self {
            source,
            usages: OnceCell::new(),
            reads_markers: OnceCell::new(),
            report: Report::new(source),
            param_names: BTreeSet::new(),
            is_verbatim_sql: false,
            templates: Vec::new(),
            state_reads: Vec::new(),
            shapes: Vec::new(),
            respellings: Vec::new(),
            project_files: None,
            declared_files: Vec::new(),
            inlined_bytes: 0,
            used: Used::default(),
            inputs: Vec::new(),
            mentions: None,
        }
    }

    /// Reads a mapping and reports unknown and duplicate keys.
    pub(crate) fn fields<'p>(
        &mut self,
        node: &'n Node<'n>,
        path: &'p Path<'p>,
        schema: &'static Schema,
    ) -> Option<Fields<'n, 'p>> {
        let Some(entries) = self.mapping(node, path) else {
            let message = format!("{} must be a mapping, not {}", schema.what, kind(node));
            self.report.error(Code::WrongType, node.place, path, message);
            return None;
        };
        self.shapes.push((node.place.from, schema));
        let (what, place, found) = (schema.what, node.place, Vec::new());
        let mut fields = Fields { what, place, is_rejected: false, parent: path, found };
        for (key, node) in entries {
            let Some(name) = self.known(key, path, schema) else {
                fields.is_rejected = true;
                continue;
            };
            if let Some((_, first, _)) = fields.found.iter().find(|(found, ..)| *found == name) {
                let message = format!("`{}` and `{}` are the same key", first.text, key.text);
                let mut found = Diagnostic::error(Code::Conflict, message);
                if [&first.text, &key.text]
                    .iter()
                    .all(|key| ["command", "script"].contains(&key.as_ref()))
                {
                    let help = "set the script's interpreter with `shell`";
                    found = found.with_help(help);
                }
                let path = Path::Key(path, &key.text).to_string();
                self.report.add(found.at(key.place.span, path));
                continue;
            }
            if key.text != name {
                let unit = implied_unit(&key.text).map(|(unit, _)| unit);
                let unit = end_of_number(node).zip(unit);
                self.respellings.push(Respelling { key: key.place, canonical: name, unit });
            }
            fields.found.push((name, key, node));
        }
        Some(fields)
    }

    /// The canonical name of a key. Reports aliases and unknown keys.
    fn known(&mut self, key: &Key<'_>, path: &Path<'_>, schema: &Schema) -> Option<&'static str> {
        let text = key.text.as_ref();
        let path = Path::Key(path, text);
        let word = schema.word(text).unwrap_or(text);
        if schema.later.contains(&word) {
            let message = format!("not supported yet: {text}");
            self.report.error(Code::NotSupportedYet, key.place, &path, message);
            return None;
        }
        if let Some(canonical) = schema.names().find(|known| *known == word) {
            if canonical != text {
                let message = format!("`{text}` is treated as `{canonical}`");
                let found = Diagnostic::remark(Warning::OtherKeySpelling, message);
                self.report.add(found.at(key.place.span, path.to_string()));
            }
            return Some(canonical);
        }
        self.unknown(key, &path, schema);
        None
    }

    fn unknown(&mut self, key: &Key<'_>, path: &Path<'_>, schema: &Schema) {
        let text = key.text.as_ref();
        let message = format!("unknown key `{text}` in {}", schema.what);
        let hint = schema.hints.iter().find(|(other, _)| folded(other) == folded(text));
        let known = schema.names().chain(schema.later.iter().copied());
        let help = match (hint, name::nearest(text, known)) {
            (Some((_, hint)), _) => (*hint).to_owned(),
            (None, Some(near)) => format!("did you mean `{near}`?"),
            (None, None) => {
                let useful = schema.names().filter(|name| *name != "edition");
                format!("valid keys: {}", Vec::from_iter(useful).join(", "))
            }
        };
        self.report.error_with_help(Code::UnknownKey, key.place, path, message, help);
    }

    /// The value of a required key. A missing key is not reported if the mapping has an unknown
    /// key, which may be a misspelling of it.
    pub(crate) fn need<'p>(
        &mut self,
        fields: &Fields<'n, 'p>,
        key: &str,
        help: &str,
    ) -> Option<Item<'n, 'p>>
    where
        'n: 'p,
    {
        let found = fields.get(key);
        if found.is_none() && !fields.is_rejected {
            let message = format!("{} needs `{key}`", fields.what);
            let (place, path) = (fields.place, fields.parent);
            self.report.error_with_help(Code::MissingKey, place, path, message, help);
        }
        found
    }

    /// The entries of a mapping. Empty if there are more than `max` or the node is not a mapping.
    pub(crate) fn entries_up_to(
        &mut self,
        max: usize,
        item: Item<'n, '_>,
        what: &str,
    ) -> Vec<(&'n Key<'n>, &'n Node<'n>)> {
        let entries = self.entries(item, what).unwrap_or_default();
        if entries.len() <= max {
            return entries;
        }
        let (label, count) = (item.label(), entries.len());
        let message = format!("`{label}` has {count} entries; the limit is {max}");
        self.bad_value(item, Code::Limit, message);
        Vec::new()
    }

    /// The entries of a mapping, without duplicate keys.
    pub(crate) fn entries(
        &mut self,
        item: Item<'n, '_>,
        what: &str,
    ) -> Option<Vec<(&'n Key<'n>, &'n Node<'n>)>> {
        let entries = self.mapping(item.node, &item.path).or_else(|| self.pairs(item));
        if entries.is_none() {
            self.wrong_type(item, what);
        }
        entries
    }

    /// Accepts `[{a: 1}, {b: 2}]`, which other tools use for `{a: 1, b: 2}`.
    fn pairs(&mut self, item: Item<'n, '_>) -> Option<Vec<(&'n Key<'n>, &'n Node<'n>)>> {
        let Value::List(items) = &item.node.value else { return None };
        let pair = |item: &'n Node<'n>| match &item.value {
            Value::Map(entries) if entries.len() == 1 => entries.first(),
            Value::Map(_) | Value::List(_) | Value::Scalar(_) => None,
        };
        let pairs: Vec<&(Key<'n>, Node<'n>)> = items.iter().map(pair).collect::<Option<_>>()?;
        let message = format!("`{}` is treated as one mapping", item.label());
        let found = Diagnostic::remark(Warning::ListAsMapping, message);
        let place = item.key.map_or(item.node.place, |key| key.place);
        self.report.add(found.at(place.span, item.path.to_string()));
        Some(self.unique(pairs.into_iter(), &item.path))
    }

    fn mapping(
        &mut self,
        node: &'n Node<'n>,
        path: &Path<'_>,
    ) -> Option<Vec<(&'n Key<'n>, &'n Node<'n>)>> {
        let Value::Map(entries) = &node.value else { return None };
        Some(self.unique(entries.iter(), path))
    }

    fn unique(
        &mut self,
        entries: impl ExactSizeIterator<Item = &'n (Key<'n>, Node<'n>)>,
        path: &Path<'_>,
    ) -> Vec<(&'n Key<'n>, &'n Node<'n>)> {
        let mut seen = Seen::default();
        let mut unique = Vec::with_capacity(entries.len());
        for (key, node) in entries {
            if let Some(first) = seen.insert(key) {
                let line = first.place.span.line;
                let message = format!("duplicate key `{}`, first defined on line {line}", key.text);
                let path = Path::Key(path, &key.text);
                self.report.error(Code::DuplicateKey, key.place, &path, message);
            } else {
                unique.push((key, node));
            }
        }
        unique
    }

    /// The items of a list.
    pub(crate) fn list(&mut self, item: Item<'n, '_>, what: &str) -> Option<&'n [Node<'n>]> {
        if let Value::List(items) = &item.node.value {
            return Some(items);
        }
        self.wrong_type(item, what);
        None
    }

    pub(crate) fn wrong_type(&mut self, item: Item<'_, '_>, what: &str) {
        let message = format!("`{}` must be {what}, not {}", item.label(), kind(item.node));
        self.report.error(Code::WrongType, item.node.place, &item.path, message);
    }

    pub(crate) fn bad_value(&mut self, item: Item<'_, '_>, code: Code, message: String) {
        self.report.error(code, item.node.place, &item.path, message);
    }

    /// A non-null scalar.
    pub(crate) fn scalar(&mut self, item: Item<'n, '_>, what: &str) -> Option<&'n Scalar<'n>> {
        match &item.node.value {
            Value::Scalar(scalar) if !scalar.is_null() => Some(scalar),
            Value::Scalar(_) | Value::List(_) | Value::Map(_) => {
                self.wrong_type(item, what);
                None
            }
        }
    }

    /// A scalar as it is written: `1.10` stays `1.10`.
    pub(crate) fn text(&mut self, item: Item<'n, '_>) -> Option<&'n str> {
        let text = self.scalar(item, "a string")?.text.as_ref();
        if text.contains('\0') {
            let message = format!("`{}` contains a NUL byte", item.label());
            self.bad_value(item, Code::BadValue, message);
            return None;
        }
        Some(text)
    }

    /// A string that must not be a template.
    pub(crate) fn fixed(&mut self, item: Item<'n, '_>) -> Option<&'n str> {
        let text = self.text(item)?;
        if quorate_expression::is_template(text) {
            let message = format!("not supported yet: a template in `{}`", item.label());
            self.bad_value(item, Code::NotSupportedYet, message);
            return None;
        }
        Some(text)
    }

    /// A literal string of limited length.
    pub(crate) fn short(&mut self, item: Item<'n, '_>) -> Option<&'n str> {
        let text = self.fixed(item)?;
        if text.len() > LABEL_BYTES_MAX {
            let bytes = text.len();
            let label = item.label();
            let message = format!("`{label}` is {bytes} bytes; the limit is {LABEL_BYTES_MAX}");
            self.bad_value(item, Code::Limit, message);
            return None;
        }
        Some(text)
    }

    /// A boolean. Returns `false` for an invalid value.
    pub(crate) fn flag(&mut self, item: Item<'n, '_>) -> bool {
        let flag = self.scalar(item, "true or false").map(|scalar| scalar.unquoted().as_bool());
        if flag == Some(None) {
            self.wrong_type(item, "true or false");
        }
        flag.flatten().unwrap_or(false)
    }

    /// An integer from 0 to `max`.
    pub(crate) fn whole(&mut self, item: Item<'n, '_>, max: u32) -> Option<u32> {
        let what = "an integer";
        let number = self.scalar(item, what)?.unquoted();
        let Some(number) = number.as_number() else {
            self.wrong_type(item, what);
            return None;
        };
        let found = number.as_u64().and_then(|whole| u32::try_from(whole).ok());
        let found = found.filter(|&whole| whole <= max);
        if found.is_none() {
            let message = format!("`{}` must be an integer from 0 to {max}", item.label());
            self.bad_value(item, Code::BadValue, message);
        }
        found
    }

    /// A duration. Keys that name their unit, such as `timeout_sec`, accept a number.
    pub(crate) fn duration(&mut self, item: Item<'n, '_>) -> Option<DurationMs> {
        let scalar = self.scalar(item, "a duration such as 90s")?;
        let unit_ms = item.key.and_then(|key| implied_unit(&key.text)).map(|(_, ms)| ms);
        let count = scalar.unquoted().as_f64();
        let read = match unit_ms.zip(count) {
            Some((unit_ms, count)) => {
                let help = "for example: 90s, 1h 30m or PT5M".to_owned();
                duration::from_ms(count * unit_ms).map_err(|message| (message, help))
            }
            None => duration::parse(&scalar.text),
        };
        let report = &mut self.report;
        let place = item.node.place;
        read.map_err(|(message, help)| {
            let message = format!("`{}`: {message}", item.label());
            report.error_with_help(Code::BadDuration, place, &item.path, message, help);
        })
        .ok()
    }

    /// A duration greater than zero.
    pub(crate) fn timeout(&mut self, item: Item<'n, '_>) -> Option<DurationMs> {
        let timeout = self.duration(item)?;
        if timeout.0 == 0 {
            let message = format!("`{}` must be greater than 0", item.label());
            self.bad_value(item, Code::BadDuration, message);
            return None;
        }
        Some(timeout)
    }

    /// A mapping of names to short strings.
    pub(crate) fn labels(&mut self, item: Item<'n, '_>) -> BTreeMap<Name, String> {
        let mut labels = BTreeMap::new();
        for (key, node) in self.entries_up_to(LABELS_MAX, item, "a mapping such as {zone: eu}") {
            let path = Path::Key(&item.path, &key.text);
            let text = self.short(Item { node, key: Some(key), path });
            let name = self.name(name::any(&key.text), key.place, &path);
            labels.extend(name.zip(text.map(str::to_owned)));
        }
        labels
    }

    /// One of a fixed set of values. Returns the default for an invalid value.
    pub(crate) fn one_of<T: Copy + Default>(
        &mut self,
        item: Item<'n, '_>,
        known: &[(&str, T)],
        what: &str,
    ) -> T {
        let Some(text) = self.fixed(item) else { return T::default() };
        if let Some((_, found)) = known.iter().find(|(name, _)| *name == text) {
            return *found;
        }
        let names = || known.iter().map(|(name, _)| *name);
        let help = match name::nearest(text, names()) {
            Some(near) => format!("did you mean `{near}`?"),
            None => format!("valid values: {}", names().collect::<Vec<_>>().join(", ")),
        };
        let message = format!("{text:?} is not a valid {what}");
        let place = item.node.place;
        self.report.error_with_help(Code::BadValue, place, &item.path, message, help);
        T::default()
    }

    /// Calls `each` for a scalar, or for every item of a list.
    pub(crate) fn one_or_more(
        &mut self,
        item: Item<'n, '_>,
        what: &str,
        mut each: impl FnMut(&mut Self, Item<'n, '_>),
    ) {
        match &item.node.value {
            Value::Scalar(_) => each(self, item),
            Value::List(items) => {
                for (index, node) in items.iter().enumerate() {
                    let path = Path::Index(&item.path, index);
                    each(self, Item { node, key: None, path });
                }
            }
            Value::Map(_) => self.wrong_type(item, what),
        }
    }

    /// Unwraps a validated name, or reports its error.
    pub(crate) fn name<T>(
        &mut self,
        read: Result<T, String>,
        place: Place,
        path: &Path<'_>,
    ) -> Option<T> {
        read.map_err(|message| self.report.error(Code::BadName, place, path, message)).ok()
    }
}

/// The byte offset after the last digit of a number, which may be in quotes.
fn end_of_number(node: &Node<'_>) -> Option<usize> {
    let Value::Scalar(scalar) = &node.value else { return None };
    let quote = usize::from(scalar.style == Style::Quoted && !scalar.has_tag);
    scalar.unquoted().is_number().then(|| node.place.to.saturating_sub(quote))
}

/// The unit that a key alias implies, and its length in milliseconds.
pub(crate) fn implied_unit(key: &str) -> Option<(&'static str, f64)> {
    if key.ends_with("_sec") || key.ends_with("Sec") || key.ends_with("Seconds") {
        Some(("s", 1_000.0))
    } else if key.ends_with("-minutes") {
        Some(("m", 60_000.0))
    } else {
        None
    }
}

/// The node's type, for messages.
fn kind(node: &Node<'_>) -> &'static str {
    match &node.value {
        Value::List(_) => "a list",
        Value::Map(_) => "a mapping",
        Value::Scalar(scalar) => match scalar.json() {
            serde_json::Value::Null => "null",
            serde_json::Value::Bool(_) => "a boolean",
            serde_json::Value::Number(_) => "a number",
            serde_json::Value::String(_)
            | serde_json::Value::Array(_)
            | serde_json::Value::Object(_) => "a string",
        },
    }
}
