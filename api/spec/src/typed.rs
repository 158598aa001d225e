//! Finds the expressions whose result is a string in edition 1, and keeps its type in edition 2.

use std::collections::BTreeMap;

use quorate_expression::is_one_expression;
use quorate_model::Name;
use quorate_model::workflow::{Param, ParamKind};

use crate::document::Value;
use crate::edition;
use crate::report::Path;
use crate::section::{Item, Reader};
use crate::template::AIRFLOW_WORDS;

/// Filters that return a string, besides those that shift a date.
const TEXT_FILTERS: [&str; 9] =
    ["date", "format", "join", "json", "lower", "replace", "string", "trim", "upper"];

/// The state of the search in one file.
#[derive(Debug, Default)]
pub(crate) struct Typed {
    params: BTreeMap<Name, ParamKind>,
    /// Whether an expression keeps its type because of the file's edition.
    pub(crate) is_used: bool,
}

impl Typed {
    pub(crate) fn new(params: &BTreeMap<Name, Param>) -> Self {
        let params = params.iter().map(|(name, param)| (name.clone(), param.kind)).collect();
        Self { params, is_used: false }
    }

    pub(crate) fn has_param(&self, name: &str) -> bool {
        self.params.contains_key(name)
    }

    /// The type of a template's result, if its text shows that. Dates count as strings.
    pub(crate) fn result(&self, text: &str) -> Option<ParamKind> {
        if !is_one_expression(text) {
            return Some(ParamKind::String);
        }
        let mut parts = text.strip_prefix("${{")?.strip_suffix("}}")?.split('|').map(str::trim);
        let path = parts.next().filter(|path| is_path(path))?;
        let filters: Vec<&str> = parts.map(filter_name).collect::<Option<_>>()?;
        let is_text = match (filters.last(), path.split_once('.')) {
            (Some(last), _) => {
                TEXT_FILTERS.contains(last) || last.starts_with("add_") || last.contains("_day_of_")
            }
            (None, Some(("params", name))) => {
                let kind = *self.params.get(name)?;
                let texts = [ParamKind::Date, ParamKind::Datetime, ParamKind::Secret];
                return Some(if texts.contains(&kind) { ParamKind::String } else { kind });
            }
            (None, Some(("run", field))) => field != "data_interval",
            (None, Some(("env" | "secrets", _) | ("workflow", "name" | "namespace"))) => true,
            (None, _) => AIRFLOW_WORDS.contains(&path),
        };
        is_text.then_some(ParamKind::String)
    }
}

fn is_path(text: &str) -> bool {
    text.chars().all(|c| c.is_alphanumeric() || matches!(c, '_' | '.'))
}

/// The name in `name` or `name(arguments)`, if nothing else follows.
fn filter_name(text: &str) -> Option<&str> {
    let (name, rest) = text.split_once('(').unwrap_or((text, ")"));
    (is_path(name) && !rest.strip_suffix(')')?.contains(')')).then_some(name)
}

impl Reader<'_> {
    /// Applies the edition to a bind parameter. A list is a list in every edition.
    pub(crate) fn keep_bound_type(&mut self, item: Item<'_, '_>) {
        let is_list = matches!(&item.node.value, Value::Scalar(scalar)
            if self.typed.result(&scalar.text) == Some(ParamKind::List));
        if !is_list {
            self.keep_types(item);
        }
    }

    /// Applies the edition to the expressions in a value.
    pub(crate) fn keep_types(&mut self, item: Item<'_, '_>) {
        match &item.node.value {
            Value::Scalar(scalar) => {
                if self.typed.result(&scalar.text) != Some(ParamKind::String) {
                    self.typed.is_used |= self.has(edition::TYPED_VALUES, item);
                }
            }
            Value::List(nodes) => {
                for (at, node) in nodes.iter().enumerate() {
                    self.keep_types(Item { node, key: None, path: Path::Index(&item.path, at) });
                }
            }
            Value::Map(entries) => {
                for (key, node) in entries.iter() {
                    let path = Path::Key(&item.path, &key.text);
                    self.keep_types(Item { node, key: Some(key), path });
                }
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use quorate_model::format::FormatVersion;
    use serde_json::json;

    use crate::diagnostic::Code;
    use crate::parse;

    fn file(edition: &str, value: &str) -> String {
        let sql = json!({"connection": "sqlite:a", "query": "select :v", "params": {"v": value}});
        let params = "{s: a, l: [a], rate: 1.50}";
        format!("{edition}\nname: w\nparams: {params}\ntasks: [{{id: a, sql: {sql}}}]")
    }

    #[test]
    fn only_a_result_that_can_differ_gets_a_note_and_the_new_format() {
        for (value, differs) in [
            ("${{ params.rate }}", true),
            ("${{ vars.a }}", true),
            ("${{ none }}", true),
            ("${{ params.s | int }}", true),
            ("${{ params.s | upper == 'A' }}", true),
            ("${{ params.s | trim('a') or (1) }}", true),
            ("${{ 1 if params.s else ds | string }}", true),
            ("${{ params.s }}", false),
            ("${{ params.l }}", false),
            ("${{ secrets.A }}", false),
            ("${{ ds | add_days(-1) }}", false),
            ("${{ vars.a | string }}", false),
            ("n${{ 1 }}", false),
        ] {
            let [old, new] = ["", "edition: 2"].map(|it| parse(&file(it, value), None).unwrap());
            let mut notes = old.warnings.iter().filter(|note| note.code == Code::Edition);
            assert_eq!(notes.any(|note| note.pointer.ends_with("/v")), differs, "{value}");
            let kept = (*old.definition.keeps_types, *new.definition.keeps_types);
            assert_eq!(kept, (false, differs), "{value}");
            assert!(!differs || FormatVersion::required_by(&new.definition) >= FormatVersion::V3);
        }
    }

    #[test]
    fn spelling_does_not_turn_a_bound_number_into_a_string() {
        for (edition, expected) in [("edition: 1", json!("2.50")), ("edition: 2", json!(2.5))] {
            let parsed = parse(&file(edition, "${{ params.rate }}"), None).unwrap();
            assert_eq!(crate::coerce(&parsed.definition, "rate", "2.50").unwrap(), expected);
        }
    }
}
