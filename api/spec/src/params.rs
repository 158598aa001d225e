//! The parameters that a workflow declares.

use std::cmp::Ordering;
use std::collections::{BTreeMap, BTreeSet};

use quorate_expression::Zone;
use quorate_model::workflow::{Param, ParamKind, Rules};
use quorate_model::{Json, Name};

use crate::diagnostic::Code;
use crate::document::{Node, Scalar, Value};
use crate::report::Path;
use crate::section::{Fields, Item, Reader};
use crate::table::{Schema, keys, shape};
use crate::template::Role;
use crate::usage::{Subject, Usage};
use crate::value::{KINDS, broken, compare, compile, kind_name, kind_of, of_kind};
use crate::{default, name};

/// Maximum number of parameters in a workflow.
const PARAMS_MAX: usize = 256;

/// Maximum number of values in `enum`.
const CHOICES_MAX: usize = 256;

/// Upper bound for length constraints. A longer value would exceed the total size limit.
const LENGTH_MAX: u32 = 256 * 1024;

pub(crate) static PARAM: Schema = Schema {
    what: "a parameter",
    pointer: "/$defs/declared_param",
    rules: shape!({
        "anyOf": [{"required": ["type"]}, {"required": ["default"]}],
        "$defs": {
            "param": {
                "description": "A parameter: its default value, or a mapping with more options.",
                "anyOf": [
                    {"type": ["string", "number", "boolean", "array"]},
                    {"$ref": "#/$defs/declared_param"},
                ],
            },
        },
    }),
    keys: keys! {
        /// Type of the parameter. The value of a `secret` parameter is a secret's name; `${{
        /// params.NAME }}` alone in `env` expands to the secret's value.
        "type": {
            "enum": [
                "string", "int", "float", "bool", "date", "datetime", "enum", "list", "map",
                "secret",
            ],
        },
        /// Value used when a run does not set the parameter. Without a default, the parameter is
        /// required.
        "default": {},
        /// Human-readable description.
        "description": {"type": "string"},
        /// Whether a run must set the parameter. True if there is no `default`.
        "required": {"type": "boolean"},
        /// Allowed values.
        "enum" | "values" | "options" | "choices": {
            "type": "array", "items": {"type": ["string", "number"]}, "minItems": 1,
            "maxItems": 256,
        },
        /// Regular expression that the whole string must match.
        "pattern" | "regex": {"type": "string"},
        /// Minimum number or earliest time.
        "min" | "minimum": {"type": ["string", "number"]},
        /// Maximum number or latest time.
        "max" | "maximum": {"type": ["string", "number"]},
        /// Minimum number of characters, items or entries.
        "min_length" | "minLength": {"type": "integer", "minimum": 0},
        /// Maximum number of characters, items or entries.
        "max_length" | "maxLength": {"type": "integer", "minimum": 0},
    },
    later: &[],
    hints: &[("secret", "use `type: secret`; the value is then the name of a secret")],
};

/// Type names of other tools and their equivalents.
const OTHER_KINDS: [(&str, &str); 12] = [
    ("str", "string"),
    ("text", "string"),
    ("integer", "int"),
    ("number", "float"),
    ("double", "float"),
    ("boolean", "bool"),
    ("array", "list"),
    ("object", "map"),
    ("dict", "map"),
    ("timestamp", "datetime"),
    ("date-time", "datetime"),
    ("choice", "enum"),
];

/// `enum` is not a separate type. It means a string with a fixed set of values.
const ENUM: &str = "enum";

/// Looks up a type by name or alias.
pub(crate) fn kind_named(name: &str) -> Option<ParamKind> {
    let canonical = OTHER_KINDS
        .iter()
        .find(|(other, _)| *other == name)
        .map_or(name, |(_, canonical)| canonical);
    KINDS.iter().find(|(known, _)| *known == canonical).map(|&(_, kind)| kind)
}

/// The type name that `word` is probably a typo of.
pub(crate) fn kind_near(word: &str) -> Option<&'static str> {
    name::nearest(word, KINDS.map(|(known, _)| known))
}

/// Reads `params`.
pub(crate) fn read<'n>(
    reader: &mut Reader<'n>,
    item: Item<'n, '_>,
    zone: &Zone,
) -> BTreeMap<Name, Param> {
    let mut params = BTreeMap::new();
    for (key, node) in reader.entries_up_to(PARAMS_MAX, item, "a mapping of names to defaults") {
        let path = Path::Key(&item.path, &key.text);
        let name = reader.name(name::param(&key.text), key.place, &path);
        let param = match &node.value {
            Value::Map(_) => declared(reader, &key.text, node, &path, zone),
            Value::Scalar(scalar) if !scalar.is_null() => {
                default_only(reader, &key.text, node, &path)
            }
            Value::List(_) => default_only(reader, &key.text, node, &path),
            Value::Scalar(_) => {
                let message = format!("parameter `{}` has no default", key.text);
                let help = format!("use `{}: {{type: string, required: true}}`", key.text);
                reader.report.error_with_help(Code::MissingKey, key.place, &path, message, help);
                None
            }
        };
        params.extend(name.zip(param));
    }
    check_cycles(reader, item, &params);
    params
}

/// Reports defaults that refer to each other in a cycle.
fn check_cycles(reader: &mut Reader<'_>, item: Item<'_, '_>, params: &BTreeMap<Name, Param>) {
    let mut open: BTreeMap<&str, BTreeSet<String>> = BTreeMap::new();
    for (name, param) in params {
        let default = param.default.as_ref().map(Json::value);
        let refers_to = default.map(|default| default::params_of(&default)).unwrap_or_default();
        open.insert(name.as_str(), refers_to);
    }
    loop {
        let free =
            |names: &BTreeSet<String>| !names.iter().any(|name| open.contains_key(name.as_str()));
        let done: Vec<&str> =
            open.iter().filter(|(_, names)| free(names)).map(|(name, _)| *name).collect();
        if done.is_empty() {
            break;
        }
        open.retain(|name, _| !done.contains(name));
    }
    if !open.is_empty() {
        let names: Vec<&str> = open.into_keys().collect();
        let message = format!("parameter defaults form a cycle: {}", names.join(", "));
        reader.bad_value(item, Code::Cycle, message);
    }
}

/// `region: eu`.
fn default_only<'n>(
    reader: &mut Reader<'n>,
    name: &str,
    node: &'n Node<'n>,
    path: &Path<'_>,
) -> Option<Param> {
    let item = Item { node, key: None, path: *path };
    let default = reader.json_of(item, Subject::Param(name))?;
    let kind = inferred(node);
    let (rules, description) = (Rules::default(), String::new());
    Some(Param { kind, default: Some(Json::new(&default)), rules, description })
}

/// The type of a parameter that has this default and no `type`. `007` is an integer, even if its
/// spelling is kept.
fn inferred(default: &Node<'_>) -> ParamKind {
    match &default.value {
        Value::Scalar(scalar) => kind_of(&scalar.json()),
        Value::List(_) => ParamKind::List,
        Value::Map(_) => ParamKind::Map,
    }
}

/// `region: {type: string, default: eu}`.
fn declared<'n>(
    reader: &mut Reader<'n>,
    name: &str,
    node: &'n Node<'n>,
    path: &Path<'_>,
    zone: &Zone,
) -> Option<Param> {
    let fields = reader.fields(node, path, &PARAM)?;
    let kind = fields.get("type").map(|item| kind(reader, item, &fields));
    let description = fields.get("description").and_then(|item| reader.text(item)).unwrap_or("");
    let required = fields.get("required").map(|item| flag(reader, item));
    let default = fields.get("default");
    let place = node.place;
    let mut refuse = |code, message: &str, help: &str| {
        if !fields.is_rejected {
            reader.report.error_with_help(code, place, path, message.to_owned(), help);
        }
    };
    match (&default, required) {
        (Some(_), Some(true)) => {
            refuse(
                Code::Conflict,
                "`required` and `default` cannot be used together",
                "remove one of them",
            );
        }
        (None, Some(false)) => {
            refuse(
                Code::MissingKey,
                "a parameter that is not required needs a `default`",
                "add a `default`",
            );
        }
        (None, _) if kind.is_none() => {
            let help = "for example, add `type: string`";
            refuse(Code::MissingKey, "a parameter needs a `type` or a `default`", help);
        }
        _ => {}
    }
    let is_number = matches!(kind, Some(Some(ParamKind::Int | ParamKind::Float)));
    let subject = if is_number { Subject::Known(Usage::Declared) } else { Subject::Param(name) };
    let given = default;
    let default = match given {
        Some(item) => Some(self::default(reader, item, kind, zone, subject)?),
        None => None,
    };
    let kind = kind.flatten().or_else(|| given.map(|item| inferred(item.node)))?;
    let rules = rules(reader, &fields, kind, zone, subject);
    if let (Some(item), Some(value)) = (given, default.as_ref())
        && !default::is_template(value)
        && let Some(rule) = broken(&rules, kind, value, zone)
    {
        reader.bad_value(item, Code::BadValue, format!("the default must {rule}"));
    }
    let (default, description) = (default.as_ref().map(Json::new), description.to_owned());
    Some(Param { kind, default, rules, description })
}

pub(crate) fn kind<'n>(
    reader: &mut Reader<'n>,
    item: Item<'n, '_>,
    fields: &Fields<'n, '_>,
) -> Option<ParamKind> {
    let text = reader.fixed(item)?;
    let canonical =
        OTHER_KINDS.iter().find(|(other, _)| *other == text).map(|(_, canonical)| *canonical);
    let word = canonical.unwrap_or(text);
    if word == ENUM {
        if fields.get("enum").is_some() {
            return Some(ParamKind::String);
        }
        let message = "a parameter of type enum needs a list of values".to_owned();
        let help = "for example, add `enum: [eu, us]`";
        reader.report.error_with_help(Code::MissingKey, item.node.place, &item.path, message, help);
        return None;
    }
    if let Some((_, kind)) = KINDS.iter().find(|(name, _)| *name == word) {
        return Some(*kind);
    }
    let names = KINDS.map(|(name, _)| name);
    let help = match name::nearest(text, names) {
        Some(near) => format!("did you mean `{near}`?"),
        None => format!("valid types: {}", names.join(", ")),
    };
    let message = format!("{text:?} is not a valid parameter type");
    let place = item.node.place;
    reader.report.error_with_help(Code::BadValue, place, &item.path, message, help);
    None
}

fn flag<'n>(reader: &mut Reader<'n>, item: Item<'n, '_>) -> bool {
    let what = "true or false";
    let Some(scalar) = reader.scalar(item, what) else { return false };
    scalar.unquoted().as_bool().unwrap_or_else(|| {
        reader.wrong_type(item, what);
        false
    })
}

/// Reads a default and checks it against the declared type. A template is checked when it is
/// evaluated.
fn default<'n>(
    reader: &mut Reader<'n>,
    item: Item<'n, '_>,
    kind: Option<Option<ParamKind>>,
    zone: &Zone,
    subject: Subject<'_>,
) -> Option<serde_json::Value> {
    let value = match (&item.node.value, kind) {
        // A declared string is kept as written: `1.10` stays `1.10`.
        (Value::Scalar(Scalar { .. }), Some(Some(ParamKind::String))) => {
            let text = reader.text(item)?;
            reader.template(item, text, Role::Default);
            text.into()
        }
        (
            Value::Scalar(scalar),
            Some(Some(ParamKind::Int | ParamKind::Float | ParamKind::Bool)),
        ) if !scalar.unquoted().is_string() => scalar.unquoted(),
        _ => reader.json_of(item, subject)?,
    };
    match kind {
        Some(None) => None,
        Some(Some(kind)) if !default::is_template(&value) => {
            let read = of_kind(kind, &value, zone);
            if read.is_none() {
                let message = format!("the default must be of type {}", kind_name(kind));
                reader.bad_value(item, Code::WrongType, message);
            }
            read
        }
        Some(Some(_)) | None => Some(value),
    }
}

/// Reads the constraints of a parameter.
pub(crate) fn rules<'n>(
    reader: &mut Reader<'n>,
    fields: &Fields<'n, '_>,
    kind: ParamKind,
    zone: &Zone,
    subject: Subject<'_>,
) -> Rules {
    let mut rules = Rules::default();
    let is_text = kind == ParamKind::String;
    let is_tree = matches!(kind, ParamKind::List | ParamKind::Map);
    let is_word = matches!(kind, ParamKind::Bool | ParamKind::Secret);
    let is_ordered = !is_text && !is_tree && !is_word;
    for (key, is_fit, of) in [
        ("enum", !is_tree && kind != ParamKind::Bool, "strings, numbers and dates"),
        ("pattern", is_text, "strings"),
        ("min", is_ordered, "numbers and dates"),
        ("max", is_ordered, "numbers and dates"),
        ("min_length", is_text || is_tree, "strings, lists and maps"),
        ("max_length", is_text || is_tree, "strings, lists and maps"),
    ] {
        let Some(item) = fields.get(key) else { continue };
        if !is_fit {
            let message = format!("`{key}` applies to {of}, not to type {}", kind_name(kind));
            reader.bad_value(item, Code::Conflict, message);
            continue;
        }
        match key {
            "enum" => rules.choices = choices(reader, item, kind, zone, subject),
            "pattern" => rules.pattern = pattern(reader, item),
            "min" => rules.min = limit(reader, item, kind, zone),
            "max" => rules.max = limit(reader, item, kind, zone),
            "min_length" => rules.length_min = reader.whole(item, LENGTH_MAX),
            _ => rules.length_max = reader.whole(item, LENGTH_MAX),
        }
    }
    let ends = rules.min.as_ref().zip(rules.max.as_ref());
    let is_crossed = ends.is_some_and(|(min, max)| {
        compare(kind, &min.value(), &max.value(), zone) == Some(Ordering::Greater)
    });
    let lengths = rules.length_min.zip(rules.length_max);
    if is_crossed || lengths.is_some_and(|(min, max)| min > max) {
        let key = if is_crossed { "max" } else { "max_length" };
        if let Some(item) = fields.get(key) {
            let message = "the minimum is greater than the maximum".to_owned();
            reader.bad_value(item, Code::Conflict, message);
        }
    }
    rules
}

fn choices<'n>(
    reader: &mut Reader<'n>,
    item: Item<'n, '_>,
    kind: ParamKind,
    zone: &Zone,
    subject: Subject<'_>,
) -> Vec<Json> {
    let nodes = reader.list(item, "a list of values").unwrap_or_default();
    if nodes.is_empty() || nodes.len() > CHOICES_MAX {
        let message = format!("`enum` has {} values; it must have 1 to {CHOICES_MAX}", nodes.len());
        reader.bad_value(item, Code::Limit, message);
        return Vec::new();
    }
    let mut choices = Vec::with_capacity(nodes.len());
    for (index, node) in nodes.iter().enumerate() {
        let path = Path::Index(&item.path, index);
        let item = Item { node, key: None, path };
        let Some(mut choice) = limit(reader, item, kind, zone).as_ref().map(Json::value) else {
            continue;
        };
        if choice.is_number() {
            reader.keep_spelling(item, &mut choice, subject);
        }
        choices.push(Json::new(&choice));
    }
    choices
}

/// Reads a literal value of the given type.
fn limit<'n>(
    reader: &mut Reader<'n>,
    item: Item<'n, '_>,
    kind: ParamKind,
    zone: &Zone,
) -> Option<Json> {
    let text = reader.fixed(item)?;
    let scalar = reader.scalar(item, "a value")?;
    let value = match kind {
        ParamKind::String => text.into(),
        ParamKind::Int | ParamKind::Float => scalar.unquoted(),
        ParamKind::Bool
        | ParamKind::Date
        | ParamKind::Datetime
        | ParamKind::List
        | ParamKind::Map
        | ParamKind::Secret => scalar.json(),
    };
    let read = of_kind(kind, &value, zone);
    if read.is_none() {
        reader.wrong_type(item, &format!("of type {}", kind_name(kind)));
    }
    read.as_ref().map(Json::new)
}

fn pattern<'n>(reader: &mut Reader<'n>, item: Item<'n, '_>) -> Option<String> {
    let text = reader.fixed(item)?;
    if let Err(reason) = compile(text) {
        let message = format!("`pattern` is not a valid regular expression: {reason}");
        reader.bad_value(item, Code::BadValue, message);
        return None;
    }
    Some(text.to_owned())
}

impl<'n> Reader<'n> {
    /// A value of any type, for the parameter that the item's key names.
    pub(crate) fn json(&mut self, item: Item<'n, '_>) -> Option<serde_json::Value> {
        self.json_of(
            item,
            item.key.map_or(Subject::Known(Usage::JSON), |key| Subject::Param(&key.text)),
        )
    }

    /// A value of any type. The usage of `subject` decides whether `007` is a string or a number.
    pub(crate) fn json_of(
        &mut self,
        item: Item<'n, '_>,
        subject: Subject<'_>,
    ) -> Option<serde_json::Value> {
        let mut value = self.tree(item)?;
        self.keep_spelling(item, &mut value, subject);
        Some(value)
    }

    fn tree(&mut self, item: Item<'n, '_>) -> Option<serde_json::Value> {
        match &item.node.value {
            Value::Scalar(scalar) if scalar.is_null() => Some(serde_json::Value::Null),
            Value::Scalar(scalar) => {
                let text = self.text(item)?;
                self.template(item, text, Role::Default);
                Some(scalar.json())
            }
            Value::List(items) => {
                let mut values = Vec::with_capacity(items.len());
                for (index, node) in items.iter().enumerate() {
                    let path = Path::Index(&item.path, index);
                    values.push(self.tree(Item { node, key: None, path })?);
                }
                Some(values.into())
            }
            Value::Map(_) => {
                let mut values = serde_json::Map::new();
                for (key, node) in self.entries(item, "a mapping")? {
                    let path = Path::Key(&item.path, &key.text);
                    let value = self.tree(Item { node, key: Some(key), path })?;
                    values.insert(key.text.clone().into_owned(), value);
                }
                Some(values.into())
            }
        }
    }
}
