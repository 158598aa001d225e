//! A form out of typed parameters: for starting a run, and for answering what one asks.

use std::collections::BTreeMap;

use askama::Template;
use askama::filters::HtmlSafe;
use quorate_model::Name;
use quorate_model::workflow::ParamKind;
use quorate_wire::error::Fault;
use quorate_wire::view::ParamView;
use serde_json::Value;

use super::mark;

/// A parameter to fill in.
#[derive(Clone, Debug, Template)]
#[template(path = "field.html")]
pub(super) struct Field {
    /// In the form.
    pub(super) name: String,
    pub(super) label: String,
    param: ParamView,
    pub(super) value: String,
    /// What is wrong with the value.
    pub(super) fault: Option<String>,
}

impl HtmlSafe for Field {}

/// A field for each parameter, filled in with its default; those that have none come first.
pub(super) fn fields(prefix: &str, params: &BTreeMap<Name, ParamView>) -> Vec<Field> {
    let field = |(name, param): (&Name, &ParamView)| Field {
        name: format!("{prefix}{name}"),
        label: name.to_string(),
        param: param.clone(),
        value: param
            .default
            .as_ref()
            .filter(|value| !is_template(value))
            .map(mark::value)
            .unwrap_or_default(),
        fault: None,
    };
    let mut fields: Vec<Field> = params.iter().map(field).collect();
    fields.sort_by_key(|field| !field.is_required());
    fields
}

/// Says at a field what the API said of its parameter.
pub(super) fn blame(fields: &mut [Field], fault: &Fault) {
    let pointer = fault.pointer.as_deref().unwrap_or_default();
    let name = pointer.rsplit('/').next().unwrap_or_default();
    if let Some(field) = fields.iter_mut().find(|field| field.label == name) {
        field.fault = Some(fault.message.clone());
    }
}

/// What is evaluated when the run starts cannot be filled in before.
fn is_template(value: &Value) -> bool {
    quorate_expression::is_template(&mark::value(value))
}

impl Field {
    /// What of the defaults cannot be shown as a value.
    fn computed(&self) -> Option<String> {
        self.param.default.as_ref().filter(|value| is_template(value)).map(mark::value)
    }

    fn is_required(&self) -> bool {
        self.param.default.is_none()
    }

    /// Whether a field that was cleared means an empty text, and not the default.
    pub(super) fn takes_empty(&self) -> bool {
        self.param.kind == ParamKind::String && self.computed().is_none() && !self.is_required()
    }

    /// The type of the input; empty where a line is too short.
    fn input(&self) -> &'static str {
        match self.param.kind {
            ParamKind::Int | ParamKind::Float => "number",
            ParamKind::Date => "date",
            ParamKind::String | ParamKind::Datetime | ParamKind::Bool | ParamKind::Secret => "text",
            ParamKind::List | ParamKind::Map => "",
        }
    }

    fn step(&self) -> &'static str {
        if self.param.kind == ParamKind::Float { "any" } else { "1" }
    }

    /// What it takes, in words.
    fn hint(&self) -> String {
        let kind = match self.param.kind {
            // The input itself shows it.
            ParamKind::String | ParamKind::Float | ParamKind::Bool | ParamKind::Date => "",
            ParamKind::Int => "integer",
            ParamKind::Datetime => "timestamp, such as 2026-02-28T02:30",
            ParamKind::List => "list, such as [a, b]",
            ParamKind::Map => "map, such as {a: 1}",
            ParamKind::Secret => "name of a secret",
        };
        let rule = |name: &str, value: Option<String>| value.map(|value| format!("{name} {value}"));
        let length = |value: Option<u32>| value.map(|value| value.to_string());
        let rules = [
            rule("at least", self.param.min.as_ref().map(mark::value)),
            rule("at most", self.param.max.as_ref().map(mark::value)),
            rule("minimum length", length(self.param.min_length)),
            rule("maximum length", length(self.param.max_length)),
            rule("must match", self.param.pattern.clone()),
            rule("default:", self.computed()),
        ];
        let kind = (!kind.is_empty()).then(|| kind.to_owned());
        let said: Vec<String> = [kind].into_iter().chain(rules).flatten().collect();
        said.join(", ")
    }

    /// What may be chosen, where only some values are taken.
    fn choices(&self) -> Vec<String> {
        if self.param.kind == ParamKind::Bool {
            vec!["true".to_owned(), "false".to_owned()]
        } else {
            self.param.choices.iter().map(mark::value).collect()
        }
    }
}
