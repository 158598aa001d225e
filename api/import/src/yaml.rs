//! An ordered YAML tree, and a writer that formats it as a person would.

use std::fmt::Write;

/// Lists and mappings of scalars stay on one line up to this width.
const WIDTH: usize = 100;

/// A YAML value. A string always reads back as the same string.
#[derive(Clone, Debug, PartialEq)]
pub(crate) enum Yaml {
    Null,
    Bool(bool),
    Number(serde_json::Number),
    Text(String),
    List(Vec<Self>),
    Map(Map),
}

/// A mapping that keeps its keys in insertion order.
#[derive(Clone, Debug, Default, PartialEq)]
pub(crate) struct Map {
    entries: Vec<(String, Yaml)>,
    comments: Vec<String>,
}

impl Map {
    pub(crate) fn new() -> Self {
        Self::default()
    }

    /// Appends an entry, or replaces the value of an existing key in place.
    pub(crate) fn set(&mut self, key: &str, value: impl Into<Yaml>) {
        match self.entries.iter_mut().find(|(other, _)| other == key) {
            Some((_, old)) => *old = value.into(),
            None => self.entries.push((key.to_owned(), value.into())),
        }
    }

    /// Like [`Self::set`], for chaining.
    pub(crate) fn with(mut self, key: &str, value: impl Into<Yaml>) -> Self {
        self.set(key, value);
        self
    }

    /// Like [`Self::set`], but leaves out `None` and an empty string, list or mapping.
    pub(crate) fn set_nonempty(&mut self, key: &str, value: impl Into<Yaml>) {
        let value = value.into();
        let is_empty = match &value {
            Yaml::Null => true,
            Yaml::Bool(_) | Yaml::Number(_) => false,
            Yaml::Text(text) => text.is_empty(),
            Yaml::List(items) => items.is_empty(),
            Yaml::Map(map) => map.is_empty(),
        };
        if !is_empty {
            self.set(key, value);
        }
    }

    pub(crate) fn get(&self, key: &str) -> Option<&Yaml> {
        self.entries.iter().find(|(other, _)| other == key).map(|(_, value)| value)
    }

    pub(crate) fn is_empty(&self) -> bool {
        self.entries.is_empty()
    }

    /// Sets all entries of `other`, and takes over its comments.
    pub(crate) fn extend(&mut self, other: Self) {
        self.comments.extend(other.comments);
        other.entries.into_iter().for_each(|(key, value)| self.set(&key, value));
    }

    /// Adds a comment above the mapping. Only a document or a list item shows its comments.
    pub(crate) fn comment(&mut self, text: &str) {
        let visible = |line: &str| line.replace(|c| !is_printable(c), " ").trim_end().to_owned();
        self.comments.extend(text.lines().map(visible));
    }

    /// Formats the mapping as a document.
    pub(crate) fn to_document(&self) -> String {
        let mut out = String::new();
        self.write_comments(&mut out, 0);
        self.write_entries(&mut out, 0, false);
        out
    }

    fn write_comments(&self, out: &mut String, indent: usize) {
        for line in &self.comments {
            let _ = writeln!(out, "{:indent$}{}", "", format!("# {line}").trim_end());
        }
    }

    /// `follows_dash` means that the first key continues the line of a list item.
    fn write_entries(&self, out: &mut String, indent: usize, follows_dash: bool) {
        for (index, (key, value)) in self.entries.iter().enumerate() {
            let margin = if index == 0 && follows_dash { 0 } else { indent };
            let key = scalar(key, false);
            let _ = write!(out, "{:margin$}{key}:", "");
            write_value(out, value, indent, indent + key.chars().count() + 2, true);
        }
    }
}

/// Writes a value after `key:` or `-`. `column` is where a value on the same line starts.
fn write_value(out: &mut String, value: &Yaml, indent: usize, column: usize, has_key: bool) {
    let inner = indent + 2;
    if let Some(line) = one_line(value, WIDTH.saturating_sub(column), has_key) {
        let _ = writeln!(out, " {line}");
        return;
    }
    match value {
        Yaml::Text(text) => write_block(out, text, inner),
        Yaml::Map(map) => {
            out.push(if has_key { '\n' } else { ' ' });
            map.write_entries(out, inner, !has_key);
        }
        Yaml::List(items) => {
            out.push('\n');
            for item in items {
                if let Yaml::Map(map) = item {
                    map.write_comments(out, inner);
                }
                let _ = write!(out, "{:inner$}-", "");
                write_value(out, item, inner, inner + 2, false);
            }
        }
        // These always fit on one line.
        Yaml::Null | Yaml::Bool(_) | Yaml::Number(_) => {}
    }
}

/// The value on one line, or `None` if it reads better as a block.
fn one_line(value: &Yaml, room: usize, has_key: bool) -> Option<String> {
    let line = match value {
        Yaml::Text(text) if is_block(text) => return None,
        Yaml::Text(text) => return Some(scalar(text, false)),
        Yaml::Null | Yaml::Bool(_) | Yaml::Number(_) => return in_flow(value),
        Yaml::List(items) if items.is_empty() => return Some("[]".to_owned()),
        Yaml::Map(map) if map.is_empty() => return Some("{}".to_owned()),
        Yaml::List(items) => {
            let items: Vec<String> = items.iter().map(in_flow).collect::<Option<_>>()?;
            format!("[{}]", items.join(", "))
        }
        Yaml::Map(map) if has_key && map.entries.len() <= 3 => {
            let entry = |(key, value): &(String, Yaml)| {
                let value = in_flow(value).filter(|value| !value.contains("${{"))?;
                Some(format!("{}: {value}", scalar(key, true)))
            };
            let entries: Vec<String> = map.entries.iter().map(entry).collect::<Option<_>>()?;
            format!("{{{}}}", entries.join(", "))
        }
        Yaml::Map(_) => return None,
    };
    (line.chars().count() <= room).then_some(line)
}

fn in_flow(value: &Yaml) -> Option<String> {
    match value {
        Yaml::Null => Some("null".to_owned()),
        Yaml::Bool(value) => Some(value.to_string()),
        Yaml::Number(number) => Some(number.to_string()),
        Yaml::Text(text) => (!text.contains('\n')).then(|| scalar(text, true)),
        Yaml::List(_) | Yaml::Map(_) => None,
    }
}

/// Whether the string has several lines, and a literal block keeps all of it.
fn is_block(text: &str) -> bool {
    text.contains('\n')
        && !text.trim().is_empty()
        && text.chars().all(|c| matches!(c, '\n' | '\t') || is_printable(c))
}

fn write_block(out: &mut String, text: &str, indent: usize) {
    let body = text.strip_suffix('\n').unwrap_or(text);
    let is_indented = text.trim_start_matches('\n').starts_with([' ', '\t']);
    let chomping = match (text.ends_with('\n'), body.ends_with('\n')) {
        (false, _) => "-",
        (true, false) => "",
        (true, true) => "+",
    };
    let _ = writeln!(out, " |{}{chomping}", if is_indented { "2" } else { "" });
    for line in body.split('\n') {
        let margin = if line.is_empty() { 0 } else { indent };
        let _ = writeln!(out, "{:margin$}{line}", "");
    }
}

fn is_printable(c: char) -> bool {
    !c.is_control() && !matches!(c, '\u{2028}' | '\u{2029}' | '\u{feff}' | '\u{fffe}' | '\u{ffff}')
}

/// A string on one line, quoted only if necessary.
fn scalar(text: &str, is_in_flow: bool) -> String {
    if is_plain(text, is_in_flow) {
        return text.to_owned();
    }
    if text.chars().all(is_printable) && text.contains(['"', '\\']) {
        return format!("'{}'", text.replace('\'', "''"));
    }
    let mut quoted = String::from('"');
    for c in text.chars() {
        match c {
            '"' | '\\' => quoted.extend(['\\', c]),
            '\n' => quoted.push_str("\\n"),
            '\r' => quoted.push_str("\\r"),
            '\t' => quoted.push_str("\\t"),
            _ if is_printable(c) => quoted.push(c),
            _ => quoted.push_str(&format!("\\u{:04x}", u32::from(c))),
        }
    }
    quoted + "\""
}

fn is_plain(text: &str, is_in_flow: bool) -> bool {
    // Includes the words of YAML 1.1, which other tools may use to read the file.
    const WORDS: [&str; 12] =
        ["null", "true", "false", "yes", "no", "on", "off", "y", "n", ".inf", ".nan", "..."];
    let is_numeric = |c: char| c.is_ascii_hexdigit() || "+-._:xoXO".contains(c);
    let is_number = text.trim_start_matches(['+', '.']).starts_with(|c: char| c.is_ascii_digit())
        && text.chars().all(is_numeric)
        && !text.strip_suffix('d').is_some_and(|days| days.bytes().all(|b| b.is_ascii_digit()));
    let is_ambiguous = is_number
        || WORDS.iter().any(|word| text.eq_ignore_ascii_case(word))
        || text.ends_with(|c: char| c == ':' || c.is_whitespace())
        || [": ", " #", "... "].iter().any(|mark| text.contains(mark))
        || (is_in_flow && text.contains([',', '[', ']', '{', '}', ':', '?']));
    text.starts_with(|c: char| c.is_alphanumeric() || "_./$(".contains(c))
        && text.chars().all(is_printable)
        && !is_ambiguous
}

impl From<&str> for Yaml {
    fn from(text: &str) -> Self {
        Self::Text(text.to_owned())
    }
}

impl From<&String> for Yaml {
    fn from(text: &String) -> Self {
        Self::Text(text.clone())
    }
}

impl From<String> for Yaml {
    fn from(text: String) -> Self {
        Self::Text(text)
    }
}

impl From<bool> for Yaml {
    fn from(value: bool) -> Self {
        Self::Bool(value)
    }
}

macro_rules! from_integer {
    ($($integer:ty),*) => {$(
        impl From<$integer> for Yaml {
            fn from(value: $integer) -> Self {
                Self::Number(value.into())
            }
        }
    )*};
}
from_integer!(i32, i64, u16, u32, u64, usize);

impl From<Map> for Yaml {
    fn from(map: Map) -> Self {
        Self::Map(map)
    }
}

impl<T: Into<Self>> From<Vec<T>> for Yaml {
    fn from(items: Vec<T>) -> Self {
        Self::List(items.into_iter().map(Into::into).collect())
    }
}

impl<T: Into<Self>> From<Option<T>> for Yaml {
    fn from(value: Option<T>) -> Self {
        value.map_or(Self::Null, Into::into)
    }
}

impl From<&serde_json::Value> for Yaml {
    fn from(value: &serde_json::Value) -> Self {
        use serde_json::Value;
        match value {
            Value::Null => Self::Null,
            Value::Bool(value) => Self::Bool(*value),
            Value::Number(number) => Self::Number(number.clone()),
            Value::String(text) => text.into(),
            Value::Array(items) => Self::List(items.iter().map(Into::into).collect()),
            Value::Object(entries) => Self::Map(entries.iter().collect()),
        }
    }
}

impl<K: AsRef<str>, V: Into<Yaml>> FromIterator<(K, V)> for Map {
    fn from_iter<I: IntoIterator<Item = (K, V)>>(entries: I) -> Self {
        entries.into_iter().fold(Self::new(), |map, (key, value)| map.with(key.as_ref(), value))
    }
}

/// A single item as itself, and any other number of items as a list, as in `needs: load`.
pub(crate) fn one_or_list<T: Into<Yaml>>(mut items: Vec<T>) -> Yaml {
    if items.len() == 1 { items.remove(0).into() } else { items.into() }
}

/// The `concurrency` of a workflow whose runs do not take turns.
pub(crate) fn overlapping() -> Map {
    Map::new().with("on_conflict", "allow")
}

/// A duration in the largest units that fit: `90m` is `1h30m`.
pub(crate) fn duration(seconds: u64) -> String {
    let (mut text, mut rest) = (String::new(), seconds);
    for (unit, size) in [('d', 86_400), ('h', 3600), ('m', 60), ('s', 1)] {
        if rest >= size {
            let _ = write!(text, "{}{unit}", rest / size);
            rest %= size;
        }
    }
    if text.is_empty() { "0s".to_owned() } else { text }
}

/// Escapes foreign text for a key that takes a template, so that none of it is evaluated.
pub(crate) fn literal(text: &str) -> String {
    text.replace("${{", "${{ '$' }}{{")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn strings_read_back_unchanged_in_every_position() {
        let pieces = [
            "", " ", "\n", "\t", "\r", "a", "0", "1e3", "0x1f", "1d", "-", "#", ":", "'", "\"",
            "\\", "{", "]", ",", "no", "~", "...", "---", "日", "\u{85}", "\u{feff}", "${{ x }}",
        ];
        for (a, b) in pieces.iter().flat_map(|a| pieces.iter().map(move |b| (a, b))) {
            for c in ["", "\n", " z", "\n z\n", "\n\n"] {
                let text = format!("{a}{b}{c}");
                let tree = serde_json::json!({
                    "key": text, "list": [text, {"run": text, "z": [[text]]}], "map": {&text: text},
                    "words": [text, "x"],
                });
                let map: Map = tree.as_object().unwrap().iter().collect();
                let written = map.to_document();
                let read: serde_json::Value = serde_saphyr::from_str(&written)
                    .unwrap_or_else(|error| panic!("{text:?}: {error}\n{written}"));
                assert_eq!(read, tree, "{written}");
            }
        }
    }

    #[test]
    fn writes_short_values_inline_and_scripts_as_blocks() {
        let mut task = Map::new().with("id", "load").with("needs", vec!["a", "b"]);
        task.set("retry", Map::new().with("limit", 2).with("delay", duration(5400)));
        task.set("run", "cd /srv\n./load\n");
        task.set_nonempty("env", Map::new());
        task.comment("Loads the day.");
        let document = Map::new().with("name", "2024").with("tasks", vec![task]).to_document();
        let expected = "name: \"2024\"\ntasks:\n  # Loads the day.\n  - id: load\n    \
            needs: [a, b]\n    retry: {limit: 2, delay: 1h30m}\n    run: |\n      cd /srv\n      \
            ./load\n";
        assert_eq!(document, expected);
    }
}
