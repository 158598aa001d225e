//! `help file`: the workflow file reference, built from the JSON Schema.

use quorate_cli::render::manual::{MARGIN, push_wrapped};
use quorate_spec::JSON_SCHEMA;
use serde_json::{Map, Value};

/// The introduction, shared with the generated reference page.
pub(crate) const INTRODUCTION: &str = "\
A workflow file is YAML or JSON. The smallest one is `run: echo hello`. A task starts
immediately unless it lists dependencies in `needs`. Strings can contain templates, such as
`${{ params.day }}`. Durations need a unit, such as `90s` or `2h`.

Key names from other schedulers are accepted as aliases: `quorate validate` reports them and
`quorate fmt` replaces them. For editor support, use the JSON Schema from `quorate schema`
or from `/v1/schema/workflow.json` on a server.
";

/// One kind of mapping in a workflow file.
#[derive(Debug)]
pub(crate) struct Section {
    pub(crate) title: String,
    pub(crate) description: String,
    pub(crate) keys: Vec<Key>,
}

/// One key of a mapping.
#[derive(Debug)]
pub(crate) struct Key {
    pub(crate) name: String,
    pub(crate) description: String,
    /// The accepted values, such as `string or list of string`. Empty if any value is accepted.
    pub(crate) kind: String,
    pub(crate) default: Option<String>,
    pub(crate) is_required: bool,
}

/// Returns the reference as plain text.
pub(crate) fn text() -> String {
    let mut out = INTRODUCTION.to_owned();
    for section in sections(str::to_uppercase) {
        out.push_str(&format!("\n{}\n", section.title.to_uppercase()));
        if !section.description.is_empty() {
            push_wrapped(&mut out, "", &section.description, 0);
        }
        for key in section.keys {
            let parts = [
                Some(key.description),
                (!key.kind.is_empty()).then(|| format!("Type: {}.", key.kind)),
                key.default.map(|default| format!("Default: {default}.")),
                key.is_required.then(|| "Required.".to_owned()),
            ];
            let text = parts.into_iter().flatten().collect::<Vec<_>>().join(" ");
            push_wrapped(&mut out, &format!("  {}", key.name), &text, MARGIN);
        }
    }
    out
}

/// Returns the top level and every nested mapping. `link` formats a reference to a section title.
pub(crate) fn sections(link: fn(&str) -> String) -> Vec<Section> {
    let root = serde_json::from_str(JSON_SCHEMA).expect("the schema is JSON");
    let schema = Schema { root, link };
    let nested = entries(&schema.root["$defs"]).filter(|(_, def)| is_section(def));
    let nested = nested.map(|(name, def)| schema.section(name, def));
    std::iter::once(schema.section("workflow", &schema.root)).chain(nested).collect()
}

/// Other definitions are plain values, or only state which keys exclude each other.
fn is_section(definition: &Value) -> bool {
    definition["properties"].as_object().is_some_and(|keys| keys.values().all(Value::is_object))
}

struct Schema {
    root: Value,
    link: fn(&str) -> String,
}

impl Schema {
    fn section(&self, name: &str, mapping: &Value) -> Section {
        let required = mapping["required"].as_array();
        let key = |(name, property): (&String, &Value)| Key {
            name: name.clone(),
            description: self.description(property),
            kind: either(&self.kinds(property)),
            default: self.member(property, "default").map(shown),
            is_required: required.is_some_and(|all| all.contains(&name.as_str().into())),
        };
        let keys = entries(&mapping["properties"]).filter(|(_, it)| it["doNotSuggest"] != true);
        let keys = keys.map(key).collect();
        Section { title: name.replace('_', " "), description: self.description(mapping), keys }
    }

    /// Looks up a member of a property, following `$ref`.
    fn member<'s>(&'s self, property: &'s Value, name: &str) -> Option<&'s Value> {
        property.get(name).or_else(|| self.member(self.target(property)?, name))
    }

    fn target(&self, property: &Value) -> Option<&Value> {
        self.root.pointer(property["$ref"].as_str()?.strip_prefix('#')?)
    }

    fn description(&self, property: &Value) -> String {
        self.member(property, "description").map(shown).unwrap_or_default()
    }

    /// Lists the types that a property accepts.
    fn kinds(&self, property: &Value) -> Vec<Accepted> {
        if let Some(target) = self.target(property) {
            return match property["$ref"].as_str().and_then(|to| to.strip_prefix("#/$defs/")) {
                Some("age" | "duration" | "timeout") => vec![Accepted::Type("duration".to_owned())],
                Some(name) if is_section(target) && !name.contains('/') => {
                    vec![Accepted::Type((self.link)(&name.replace('_', " ")))]
                }
                Some(_) | None => self.kinds(target),
            };
        }
        if let Some(choices) = property["enum"].as_array() {
            let choices: Vec<_> = choices.iter().map(|one| format!("`{}`", shown(one))).collect();
            return vec![Accepted::OneOf(choices)];
        }
        let branches = property["anyOf"].as_array().filter(|_| property["properties"].is_null());
        let found: Vec<Accepted> = match (branches, &property["type"]) {
            (Some(branches), _) => branches.iter().flat_map(|one| self.kinds(one)).collect(),
            (None, Value::String(kind)) => vec![Accepted::Type(self.kind(kind, property))],
            (None, Value::Array(kinds)) => {
                let kinds = kinds.iter().filter_map(Value::as_str).filter(|kind| *kind != "null");
                kinds.map(|kind| Accepted::Type(self.kind(kind, property))).collect()
            }
            (None, _) => Vec::new(),
        };
        let mut seen = std::collections::BTreeSet::new();
        found.into_iter().filter(|kind| seen.insert(kind.clone())).collect()
    }

    fn kind(&self, kind: &str, property: &Value) -> String {
        let (container, items) = match kind {
            "array" => ("list", &property["items"]),
            "object" => ("mapping", &property["additionalProperties"]),
            other => return other.to_owned(),
        };
        match &self.kinds(items)[..] {
            [] => container.to_owned(),
            [Accepted::Type(one)] => format!("{container} of {one}"),
            several => format!("{container} of ({})", either(several)),
        }
    }
}

/// A type, or a choice of values, that a property accepts.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord)]
enum Accepted {
    Type(String),
    OneOf(Vec<String>),
}

fn either(all: &[Accepted]) -> String {
    let texts = all.iter().map(|one| match one {
        Accepted::Type(name) => name.clone(),
        Accepted::OneOf(choices) => format!("one of {}", choices.join(", ")),
    });
    texts.collect::<Vec<_>>().join(" or ")
}

fn entries(value: &Value) -> impl Iterator<Item = (&String, &Value)> {
    value.as_object().into_iter().flat_map(Map::iter)
}

fn shown(value: &Value) -> String {
    value.as_str().map_or_else(|| value.to_string(), str::to_owned)
}

#[cfg(test)]
mod tests {
    use quorate_cli::render::manual::WIDTH;

    use super::*;

    #[test]
    fn lists_every_key_with_its_type() {
        let text = text();
        assert!(text.contains("\nWORKFLOW\n") && text.contains("\nTASK\n"), "{text}");
        assert!(text.contains("\n  on_lost "), "{text}");
        let unwrapped = text.split_whitespace().collect::<Vec<_>>().join(" ");
        assert!(unwrapped.contains("Type: one of `continue`, `stop`. Default: continue."));
        assert!(unwrapped.contains("Type: list of TASK.") && unwrapped.contains("Type: duration."));
        assert!(text.lines().all(|line| line.chars().count() <= WIDTH + MARGIN), "{text}");
        for line in text.lines().filter(|line| line.starts_with("  ") && !line.starts_with("   ")) {
            assert!(line.split_whitespace().count() > 1, "{line:?} has no description");
        }
    }
}
