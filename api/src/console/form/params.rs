//! The fields of typed parameters, with which a run starts and an approval is answered.

use std::collections::BTreeMap;

use quorate_model::Name;
use quorate_model::workflow::ParamKind;
use quorate_wire::view::ParamView;
use serde_json::{Map, Value};

use super::Form;
use super::field::{Control, Field};
use crate::console::widgets;
use crate::language::{t, term};

/// The parameters of a form.
pub(crate) struct Params<'p> {
    /// The API's field that holds them.
    pub(crate) object: &'static str,
    pub(crate) declared: &'p BTreeMap<Name, ParamView>,
    /// The values of an earlier run, which take the place of the defaults unless they are null.
    pub(crate) earlier: &'p Value,
}

/// Returns a value as a browser sends it.
pub(crate) fn text(value: &Value) -> String {
    widgets::value(value).replace("\r\n", "\n").replace('\r', "\n")
}

/// A template is evaluated when the run starts, so it cannot be filled in.
pub(crate) fn is_template(value: &Value) -> bool {
    quorate_expression::is_template(&widgets::value(value))
}

fn is_allowed(param: &ParamView, value: &Value) -> bool {
    value.is_null()
        || param.choices.is_empty()
        || param.choices.iter().any(|it| text(it) == text(value))
}

impl Params<'_> {
    /// Returns the value with which a field starts.
    fn first<'v>(&'v self, name: &Name, param: &'v ParamView) -> Option<&'v Value> {
        let earlier = self.earlier.get(name.as_str()).filter(|it| is_allowed(param, it));
        let earlier = earlier.filter(|it| !it.is_null());
        earlier.or_else(|| param.default.as_ref().filter(|it| !is_template(it)))
    }

    /// Returns a field for each parameter, starting with those that have no default.
    pub(crate) fn fields(&self) -> Vec<Field> {
        let mut all = Vec::from_iter(self.declared);
        all.sort_by_key(|(_, param)| param.default.is_some());
        let field = |(name, param): (&Name, &ParamView)| {
            let mut field =
                Field::new(format!("{}.{name}", self.object), name.as_str(), control(param));
            field.value = self.first(name, param).map(text).unwrap_or_default();
            field.is_required = match &param.default {
                Some(default) if is_template(default) => false,
                Some(default) => param.kind != ParamKind::String && !default.is_null(),
                None => true,
            };
            let change = match self.earlier.get(name.as_str()) {
                Some(old) if !is_allowed(param, old) => {
                    t!("The earlier value {value} is no longer allowed.", text(old))
                }
                None if !self.earlier.is_null() => {
                    t!("The earlier run did not have this parameter.")
                }
                Some(_) | None => String::new(),
            };
            field.note(&change).note(&param.description).note(&hint(param))
        };
        all.into_iter().map(field).collect()
    }

    /// Returns the values that differ from the defaults. A field that the user has not changed keeps
    /// its exact value. The others are text, which `read` converts.
    pub(crate) fn values<E>(
        &self,
        form: &Form,
        mut read: impl FnMut(&Name, &str) -> Result<Value, E>,
    ) -> Result<Map<String, Value>, E> {
        let mut values = Map::new();
        for (name, param) in self.declared {
            let field = format!("{}.{name}", self.object);
            let Some((_, typed)) = form.0.iter().find(|it| it.0 == field) else { continue };
            let may_be_empty = param.kind == ParamKind::String
                && param.default.as_ref().is_some_and(|it| !is_template(it));
            let value = match self.first(name, param).filter(|it| text(it) == *typed) {
                Some(same) if Some(same) == param.default.as_ref() => continue,
                Some(same) => same.clone(),
                None if typed.is_empty() && !may_be_empty => continue,
                None => read(name, typed)?,
            };
            values.insert(name.to_string(), value);
        }
        Ok(values)
    }
}

fn control(param: &ParamView) -> Control {
    let choice =
        |all: &[Value]| Control::Choice(all.iter().map(|it| (text(it), text(it))).collect());
    match param.kind {
        _ if !param.choices.is_empty() => choice(&param.choices),
        ParamKind::Bool => choice(&[true.into(), false.into()]),
        ParamKind::Int => Control::Number("1"),
        ParamKind::Float => Control::Number("any"),
        ParamKind::Date => Control::Line("date"),
        ParamKind::String | ParamKind::Datetime | ParamKind::Secret => Control::Line("text"),
        ParamKind::List | ParamKind::Map => Control::Lines,
    }
}

/// Describes the accepted values.
fn hint(param: &ParamView) -> String {
    let kind = match param.kind {
        // The control already shows the type.
        ParamKind::String | ParamKind::Float | ParamKind::Bool | ParamKind::Date => None,
        ParamKind::Int => Some(term("integer").to_owned()),
        ParamKind::Datetime => Some(term("timestamp, such as 2026-02-28T02:30").to_owned()),
        ParamKind::List => Some(t!("list, such as {example}", r#"["a", "b"]"#)),
        ParamKind::Map => Some(t!("map, such as {example}", r#"{"a": 1}"#)),
        ParamKind::Secret => Some(term("name of a secret").to_owned()),
    };
    let rule = |name: &str, value: Option<String>| value.map(|it| format!("{} {it}", term(name)));
    let length = |value: Option<u32>| value.map(|value| value.to_string());
    let rules = [
        kind,
        rule("at least", param.min.as_ref().map(widgets::value)),
        rule("at most", param.max.as_ref().map(widgets::value)),
        rule("minimum length", length(param.min_length)),
        rule("maximum length", length(param.max_length)),
        rule("must match", param.pattern.clone()),
        rule("default:", param.default.as_ref().filter(|it| is_template(it)).map(widgets::value)),
    ];
    Vec::from_iter(rules.into_iter().flatten()).join(", ")
}
