//! Form fields for typed parameters, used to start a run and to respond to an approval.

use std::collections::BTreeMap;

use askama::Template;
use askama::filters::HtmlSafe;
use quorate_model::Name;
use quorate_model::workflow::ParamKind;
use quorate_wire::error::ValidationIssue;
use quorate_wire::view::ParamView;
use serde_json::Value;

use crate::console::translate::Translate;
use crate::console::widgets;
use crate::language::term;

/// The form field of a parameter.
#[derive(Clone, Debug, Template)]
#[template(path = "field.html")]
pub(crate) struct Field {
    /// The field's name in the form.
    pub(crate) name: String,
    pub(crate) label: String,
    param: ParamView,
    pub(crate) value: String,
    /// The validation error, if any.
    pub(crate) fault: Option<String>,
}

impl HtmlSafe for Field {}

/// Builds a field for each parameter, prefilled with its default. Required parameters come first.
pub(crate) fn fields(prefix: &str, params: &BTreeMap<Name, ParamView>) -> Vec<Field> {
    let field = |(name, param): (&Name, &ParamView)| Field {
        name: format!("{prefix}{name}"),
        label: name.to_string(),
        param: param.clone(),
        value: param
            .default
            .as_ref()
            .filter(|value| !is_template(value))
            .map(widgets::value)
            .unwrap_or_default(),
        fault: None,
    };
    let mut fields: Vec<Field> = params.iter().map(field).collect();
    fields.sort_by_key(|field| !field.is_required());
    fields
}

/// Attaches a validation error from the API to the matching field.
pub(crate) fn attach_error(fields: &mut [Field], fault: &ValidationIssue) {
    let pointer = fault.pointer.as_deref().unwrap_or_default();
    let name = pointer.rsplit('/').next().unwrap_or_default();
    if let Some(field) = fields.iter_mut().find(|field| field.label == name) {
        field.fault = Some(fault.message.clone());
    }
}

/// A template is evaluated when the run starts, so it cannot be prefilled.
fn is_template(value: &Value) -> bool {
    quorate_expression::is_template(&widgets::value(value))
}

impl Field {
    /// Returns the default if it is a template.
    fn computed(&self) -> Option<String> {
        self.param.default.as_ref().filter(|value| is_template(value)).map(widgets::value)
    }

    fn is_required(&self) -> bool {
        self.param.default.is_none()
    }

    /// Whether a cleared field means an empty string rather than the default.
    pub(crate) fn empty_is_value(&self) -> bool {
        self.param.kind == ParamKind::String && self.computed().is_none() && !self.is_required()
    }

    /// Returns the HTML input type, or an empty string for a text area.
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

    /// Describes the accepted values.
    fn hint(&self) -> String {
        let kind = match self.param.kind {
            // The input control already shows the type.
            ParamKind::String | ParamKind::Float | ParamKind::Bool | ParamKind::Date => "",
            ParamKind::Int => "integer",
            ParamKind::Datetime => "timestamp, such as 2026-02-28T02:30",
            ParamKind::List => "list, such as [a, b]",
            ParamKind::Map => "map, such as {a: 1}",
            ParamKind::Secret => "name of a secret",
        };
        let rule = |name: &str, value: Option<String>| {
            value.map(|value| format!("{} {value}", term(name)))
        };
        let length = |value: Option<u32>| value.map(|value| value.to_string());
        let rules = [
            rule("at least", self.param.min.as_ref().map(widgets::value)),
            rule("at most", self.param.max.as_ref().map(widgets::value)),
            rule("minimum length", length(self.param.min_length)),
            rule("maximum length", length(self.param.max_length)),
            rule("must match", self.param.pattern.clone()),
            rule("default:", self.computed()),
        ];
        let kind = (!kind.is_empty()).then(|| term(kind).to_owned());
        let parts: Vec<String> = [kind].into_iter().chain(rules).flatten().collect();
        parts.join(", ")
    }

    /// Returns the allowed values, if they are restricted.
    fn choices(&self) -> Vec<String> {
        if self.param.kind == ParamKind::Bool {
            vec!["true".to_owned(), "false".to_owned()]
        } else {
            self.param.choices.iter().map(widgets::value).collect()
        }
    }
}
