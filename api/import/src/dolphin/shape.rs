//! What the importer knows about a value that only a run computes.
//!
//! DolphinScheduler pastes values into scripts and command lines, so a space or a quote in a value
//! changes the command. The shape of a value decides whether it can be passed as data instead.

use std::collections::BTreeSet;

use super::context::Context;
use super::model::Workflow;
use super::text::{self, Part, Text, Token};

/// The characters that a shell reads as syntax outside quotes, but not in a variable's value.
pub(super) const UNQUOTED: &str = "$`\\'\";&|<>(){}~#\n";

/// The characters that a shell reads as syntax in double quotes.
pub(super) const DOUBLE_QUOTED: &str = "$`\\\"";

/// A summary of the values that the input gives to a name.
#[derive(Clone, Debug, Default)]
pub(super) struct Shape {
    /// The characters other than letters and digits.
    marks: BTreeSet<char>,
    pub(super) may_be_empty: bool,
    /// Whether a task computes the value, so that it may hold any text.
    pub(super) is_open: bool,
}

impl Shape {
    pub(super) fn of(value: &str) -> Self {
        let marks = value.chars().filter(|c| !c.is_alphanumeric()).collect();
        Self { marks, may_be_empty: value.is_empty(), is_open: false }
    }

    pub(super) fn open() -> Self {
        Self { is_open: true, ..Self::default() }
    }

    /// The shape of the result of `$[time]`.
    pub(super) fn of_time(time: &str) -> Self {
        Self::of(if time.replace(", ", ",").contains(' ') { "0 0" } else { "0" })
    }

    /// The shape of a global parameter, together with the global parameters that it refers to.
    pub(super) fn of_global(workflow: &Workflow, name: &str) -> Self {
        let (mut shape, mut seen, mut open) = (Self::default(), BTreeSet::new(), vec![name]);
        while let Some(name) = open.pop() {
            let param = workflow.params.iter().rfind(|param| param.name == name);
            let Some(param) = param.filter(|_| seen.insert(name)) else { continue };
            shape.may_be_empty |= param.value.is_empty();
            for token in text::tokens(&param.value) {
                match token {
                    Token::Literal(text) => shape.add(&Self::of(text)),
                    Token::Time(time) => shape.add(&Self::of_time(time)),
                    Token::Name(inner) => open.push(inner),
                    Token::Password(_) => {}
                }
            }
        }
        shape
    }

    /// Adds the shape of another value that the name may have.
    pub(super) fn add(&mut self, other: &Self) {
        self.marks.extend(&other.marks);
        self.may_be_empty |= other.may_be_empty;
        self.is_open |= other.is_open;
    }

    pub(super) fn has(&self, marks: &str) -> bool {
        marks.chars().any(|mark| self.marks.contains(&mark))
    }
}

/// The source of an expression.
#[derive(Clone, Debug, Default)]
pub(super) struct Input {
    /// The parameter's name. It is empty for a time or an id, which no user can choose.
    pub(super) name: String,
    pub(super) shape: Shape,
    /// The value, if only a startup parameter or a variable can change it.
    pub(super) default: Option<Text>,
}

impl Context<'_, '_> {
    /// Records the source of an expression, and returns the expression as text.
    pub(super) fn tracked(&mut self, expression: String, input: Input) -> Text {
        self.scope.inputs.insert(expression.clone(), input);
        Text::value(expression)
    }

    pub(super) fn input(&self, expression: &str) -> Input {
        self.scope.inputs.get(expression).cloned().unwrap_or_default()
    }

    pub(super) fn shape(&self, text: &Text) -> Shape {
        let (mut whole, mut may_be_empty) = (Shape::default(), true);
        for part in &text.parts {
            let shape = match part {
                Part::Literal(text) => Shape::of(text),
                Part::Value(expression) => self.input(expression).shape,
                Part::Secret(_) => Shape::default(),
            };
            may_be_empty &= shape.may_be_empty;
            whole.add(&shape);
        }
        Shape { may_be_empty, ..whole }
    }

    /// The text with the default of each value, or a digit if it has no constant one.
    pub(super) fn with_defaults(&self, text: &Text) -> String {
        let piece = |part: &Part| match part {
            Part::Literal(text) => text.clone(),
            Part::Value(expression) => {
                let default = self.input(expression).default;
                default.as_ref().and_then(Text::constant).unwrap_or("0").to_owned()
            }
            Part::Secret(name) => name.clone(),
        };
        text.parts.iter().map(piece).collect()
    }

    /// Reports a task's output that is passed as data where DolphinScheduler runs it as code.
    pub(super) fn report_open(&mut self, input: &Input) {
        if input.shape.is_open {
            let name = &input.name;
            self.changed(format!(
                "quotes and other shell syntax in the value of `{name}` stay text"
            ));
        }
    }
}
