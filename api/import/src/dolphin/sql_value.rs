//! Gives a parameter the type that DolphinScheduler's JDBC call gives it.

use quorate_spec::sql::Dialect;
use serde_json::Value;

use super::context::Context;
use super::scope::{Origin, Resolved};
use super::text::{self, Part, Text};
use crate::yaml::Yaml;

/// The PostgreSQL type that the driver sends for each type. It does not matter for the others.
const CASTS: [(&str, &str); 5] = [
    ("INTEGER", "integer"),
    ("LONG", "bigint"),
    ("FLOAT", "real"),
    ("DOUBLE", "double precision"),
    ("BOOLEAN", "boolean"),
];

/// The place of a `${name}` in a statement.
#[derive(Clone, Copy, Debug)]
pub(super) struct Place<'t> {
    pub(super) dialect: Dialect,
    pub(super) name: &'t str,
    pub(super) before: &'t str,
    pub(super) after: &'t str,
}

/// A value in both of its forms.
#[derive(Debug, Default)]
pub(super) struct Typed {
    /// Template statements that define the variables in `literal`.
    pub(super) prelude: String,
    /// The bind parameter, if one has the same effect as `literal`.
    pub(super) bound: Option<Yaml>,
    /// The type to which the bind parameter is cast.
    pub(super) cast: Option<&'static str>,
    pub(super) literal: Text,
}

impl Place<'_> {
    /// `number` makes the names of template variables unique in the statement.
    pub(super) fn convert(
        self,
        context: &mut Context<'_, '_>,
        value: &Resolved,
        number: usize,
    ) -> Typed {
        let (kind, name) = (self.kind(context, value), self.name);
        let Some(expression) = value.text.expression() else { return self.string(&value.text) };
        let constant = value.text.constant();
        let is_postgres = self.dialect == Dialect::Postgres;
        let mut typed = match (kind.as_str(), constant) {
            ("LIST", _) => self.list(&expression, constant, number),
            ("BOOLEAN", Some(text)) => known(&text.eq_ignore_ascii_case("true").into()),
            ("BOOLEAN", None) => computed(format!("({expression} | lower == \"true\")")),
            ("DATE" | "TIMESTAMP", _) if !self.is_in_driver_form(context, value) => {
                context.changed(format!(
                    "the {kind} parameter `{name}` is sent as written, not in the JDBC driver's \
                     form; this matters only where the database reads it as text"
                ));
                self.string(&value.text)
            }
            _ if is_postgres => self.string(&value.text),
            ("INTEGER" | "LONG", _) => match constant.and_then(|text| text.parse::<i64>().ok()) {
                Some(number) => known(&number.into()),
                // A fraction must fail, as it does in Java. `int` alone would cut it off.
                None => computed(format!("{expression} | replace(\".\", \",\") | int")),
            },
            ("FLOAT" | "DOUBLE", _) => match constant.and_then(|text| float(text, &kind)) {
                Some(text) => {
                    Typed { bound: None, literal: Text::literal(&text), ..Typed::default() }
                }
                None => {
                    context.changed(format!(
                        "the {kind} parameter `{name}` is sent as an exact decimal, so the last \
                         digits of a result can differ"
                    ));
                    computed(format!("{expression} | float"))
                }
            },
            _ => self.string(&value.text),
        };
        if let Some((_, cast)) = CASTS.iter().find(|(other, _)| is_postgres && *other == kind) {
            typed.cast = Some(cast);
            typed.literal = enclose("cast(", typed.literal, &format!(" as {cast})"));
            if let Some(Yaml::List(items)) = &mut typed.bound {
                typed.bound = items.pop();
            }
        }
        typed
    }

    /// Before 3.3, a global parameter is a string whatever its declared type. PostgreSQL refuses to
    /// calculate with a string, so there the declared type cannot change a result.
    fn kind(self, context: &Context<'_, '_>, value: &Resolved) -> String {
        if value.origin != Origin::Global || context.workflow.since(3, 3, 0) {
            return value.kind.clone();
        }
        let operators = ['+', '-', '*', '/', '%'];
        let is_operand = self.before.trim_end().ends_with(operators)
            || self.after.trim_start().starts_with(operators) && !self.precedes_comment();
        let declared = context.entry.global(self.name);
        let declared = declared.filter(|_| is_operand && self.dialect == Dialect::Postgres);
        declared.map(|param| param.kind.clone()).unwrap_or_default()
    }

    /// Whether a date or time is likely to be the text that the driver would send. MySQL's driver
    /// adds leading zeros, and removes a fraction of zero.
    fn is_in_driver_form(self, context: &Context<'_, '_>, value: &Resolved) -> bool {
        let default = context.entry.global(self.name).map(|param| param.value.as_str());
        let known = value.text.constant().or(default).filter(|text| !text.contains('$'));
        self.dialect.is_mysql()
            && known.is_none_or(|text| matches!(text.len(), 10 | 19))
            && (value.origin != Origin::Upstream || value.kind == "DATE")
    }

    fn precedes_comment(self) -> bool {
        ["--", "/*"].iter().any(|start| self.after.trim_start().starts_with(start))
    }

    fn is_alone_after_in(self) -> bool {
        let before = self.before.trim_end().strip_suffix('(').unwrap_or_default();
        last_word(before).eq_ignore_ascii_case("in") && self.after.trim_start().starts_with(')')
    }

    pub(super) fn string(self, value: &Text) -> Typed {
        let bound: Yaml = match value.parts.as_slice() {
            [Part::Value(number)]
                if number.ends_with("timestamp") || number.starts_with("vars.") =>
            {
                Text::value(format!("{number} | string")).template().into()
            }
            _ => value.template().into(),
        };
        // There, a string that looks like a list would be taken for its items.
        let bound = if self.is_alone_after_in() { vec![bound].into() } else { bound };
        let literal = enclose("'", escaped(value, self.dialect), "'");
        Typed { bound: Some(bound), literal, ..Typed::default() }
    }

    /// A `LIST` is a JSON list, or else one string. An empty one leaves `IN ()`, which fails. As a
    /// bind parameter it would make `NOT IN` match every row, so a list is always written out.
    fn list(self, expression: &str, constant: Option<&str>, number: usize) -> Typed {
        let mut prelude = String::new();
        let literal = if let Some(text) = constant {
            let single = || Vec::from_iter((!text.trim().is_empty()).then(|| Value::from(text)));
            let items = serde_json::from_str::<Vec<Value>>(text).ok().filter(|it| !it.is_empty());
            let items = items.unwrap_or_else(single).into_iter().map(|item| {
                let text = item.as_str().map_or_else(|| item.to_string(), str::to_owned);
                let quoted = self.string(&Text::literal(&text)).literal;
                if item.is_number() { text } else { quoted.constant().unwrap_or("").to_owned() }
            });
            Text::literal(&items.collect::<Vec<_>>().join(", "))
        } else {
            let escapes = rules(self.dialect).iter().map(|(from, to)| {
                format!(" | map(\"replace\", {}, {})", text::quote(from), text::quote(to))
            });
            let escapes: String = escapes.collect();
            let items = format!("list_{number}");
            prelude = format!(
                "${{% set text = {expression} | string %}}${{% set {items} = text | trim is \
                 startingwith(\"[\") and text | from_json or [text] | select | list %}}"
            );
            Text::value(format!(
                "(\"'\" ~ {items}{escapes} | join(\"', '\") ~ \"'\" if {items} | \
                 reject(\"number\") | list else {items} | join(\", \"))"
            ))
        };
        Typed { prelude, literal, ..Typed::default() }
    }
}

fn known(value: &Value) -> Typed {
    Typed {
        bound: Some(value.into()),
        literal: Text::literal(&value.to_string()),
        ..Typed::default()
    }
}

fn computed(expression: String) -> Typed {
    let literal = Text::value(expression);
    Typed { bound: Some(literal.template().into()), literal, ..Typed::default() }
}

/// Writes a number with an exponent where Java does. MySQL reads it as a double only then.
fn float(text: &str, kind: &str) -> Option<String> {
    let text = text.trim();
    let text = if kind == "FLOAT" { text.parse::<f32>().ok()?.to_string() } else { text.into() };
    let number = text.parse::<f64>().ok().filter(|number| number.is_finite())?;
    let is_plain = number == 0.0 || (1e-3..1e7).contains(&number.abs());
    Some(if is_plain { format!("{number:?}") } else { format!("{number:E}") })
}

pub(super) fn enclose(open: &str, inner: Text, close: &str) -> Text {
    let mut text = Text::literal(open);
    text.append(inner);
    text.push_str(close);
    text
}

pub(super) fn last_word(text: &str) -> &str {
    text.trim_end().rsplit(|c: char| !c.is_alphanumeric() && c != '_').next().unwrap_or("")
}

fn rules(dialect: Dialect) -> &'static [(&'static str, &'static str)] {
    match dialect {
        Dialect::MySql | Dialect::MySqlWithoutEscapes => &[("\\", "\\\\"), ("'", "''")],
        Dialect::Hive | Dialect::ClickHouse | Dialect::BigQuery | Dialect::Snowflake => {
            &[("\\", "\\\\"), ("'", "\\'")]
        }
        Dialect::Postgres
        | Dialect::Sqlite
        | Dialect::Oracle
        | Dialect::SqlServer
        | Dialect::Standard => &[("'", "''")],
    }
}

/// Escapes a value for a place between single quotes.
pub(super) fn escaped(value: &Text, dialect: Dialect) -> Text {
    let rules = rules(dialect);
    let escape = |part: &Part| match part {
        Part::Literal(text) => Part::Literal(
            rules.iter().fold(text.clone(), |text, (from, to)| text.replace(from, to)),
        ),
        Part::Value(time) if time.starts_with("ds") || time.starts_with("run.") => part.clone(),
        Part::Value(value) => {
            let filters = rules.iter().map(|(from, to)| {
                format!(" | replace({}, {})", text::quote(from), text::quote(to))
            });
            Part::Value(format!("{value}{}", filters.collect::<String>()))
        }
        Part::Secret(_) => part.clone(),
    };
    Text { parts: value.parts.iter().map(escape).collect() }
}
