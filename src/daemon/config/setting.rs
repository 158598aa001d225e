//! One row of the table of settings, and the names and texts that derive from it.

use clap::builder::ValueParser;
use clap::{Arg, ArgAction};

use super::Overrides;
use super::syntax::{Shape, Slot, Value};

/// The commands that read a setting. Each scope includes the scopes before it.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Scope {
    /// Only `quorate server` has the setting.
    Server,
    /// `quorate worker` has the flag, but ignores the variable.
    WorkerFlag,
    /// `quorate worker` reads the variable too.
    Worker,
    /// A setting for remote jobs. A local run reads the variable too.
    Jobs,
}

/// Selects a setting's field.
type Field = fn(&mut Overrides) -> &mut dyn Slot;

/// A server setting.
pub(crate) struct Setting {
    /// The key in the configuration file.
    pub(crate) key: &'static str,
    /// The default, written as in an environment variable.
    pub(crate) default: Option<&'static str>,
    /// The behaviour without a value, if there is no fixed default.
    pub(crate) unset: Option<&'static str>,
    pub(super) scope: Scope,
    pub(super) example: Option<&'static str>,
    pub(super) field: Field,
    pub(super) shape: Shape,
    about: &'static str,
    choices: Option<fn() -> Vec<&'static str>>,
    flag: Option<&'static str>,
    negated: Option<&'static str>,
    value_name: &'static str,
    keeps_commas: bool,
    parser: fn() -> ValueParser,
    to_toml: fn(&str) -> String,
}

impl Setting {
    pub(super) const fn new<T: Value>(
        key: &'static str,
        about: &'static str,
        field: Field,
    ) -> Self {
        Self {
            key,
            default: None,
            unset: None,
            scope: Scope::Server,
            example: None,
            field,
            shape: T::SHAPE,
            about: about.trim_ascii(),
            choices: None,
            flag: None,
            negated: None,
            value_name: T::VALUE_NAME,
            keeps_commas: false,
            parser: T::flag_parser,
            to_toml: T::to_toml,
        }
    }

    pub(super) const fn default(self, text: &'static str) -> Self {
        Self { default: Some(text), ..self }
    }

    /// Describes the behaviour without a value.
    pub(super) const fn unset(self, text: &'static str) -> Self {
        Self { unset: Some(text), ..self }
    }

    /// Sets the value for the sample file, written as in an environment variable.
    pub(super) const fn example(self, text: &'static str) -> Self {
        Self { example: Some(text), ..self }
    }

    /// Gives the setting to more commands than `quorate server`.
    pub(super) const fn scope(self, scope: Scope) -> Self {
        Self { scope, ..self }
    }

    /// Ends the description with a list of valid values.
    pub(super) const fn choices(self, choices: fn() -> Vec<&'static str>) -> Self {
        Self { choices: Some(choices), ..self }
    }

    /// Names the flag differently from the key.
    pub(super) const fn flag(self, name: &'static str) -> Self {
        Self { flag: Some(name), ..self }
    }

    /// Makes the flag `--no-KEY`, which turns the setting off.
    pub(super) const fn negated(self, help: &'static str) -> Self {
        Self { negated: Some(help), ..self }
    }

    /// Replaces the type's placeholder in the help.
    pub(super) const fn value_name(self, value_name: &'static str) -> Self {
        Self { value_name, ..self }
    }

    /// Makes each use of a list's flag one item, even if the value contains commas.
    pub(super) const fn keep_commas(self) -> Self {
        Self { keeps_commas: true, ..self }
    }

    /// Returns the name of the environment variable.
    pub(crate) fn variable(&self) -> String {
        format!("QUORATE_{}", self.key.to_uppercase())
    }

    /// Returns the name of the flag, without the leading dashes.
    pub(crate) fn flag_name(&self) -> String {
        let prefix = if self.negated.is_some() { "no-" } else { "" };
        format!("{prefix}{}", self.flag.unwrap_or(self.key).replace('_', "-"))
    }

    pub(crate) fn description(&self) -> String {
        match self.choices {
            Some(choices) => format!("{} {}", self.about, choices().join(", ")),
            None => self.about.to_owned(),
        }
    }

    /// Returns ` [default: …]` for the end of a help text, or nothing if the default is empty.
    pub(crate) fn default_note(&self) -> String {
        let default = self.default.or(self.unset).filter(|text| !text.is_empty());
        default.map(|text| format!(" [default: {text}]")).unwrap_or_default()
    }

    /// Returns the default, or else the example, in TOML syntax.
    pub(crate) fn sample_value(&self) -> String {
        (self.to_toml)(self.default.or(self.example).expect("a row has a default or an example"))
    }

    /// Builds the flag, whose ID is its name. It has no default, which would hide the other sources.
    pub(super) fn to_arg(&self, reads_variable: bool) -> Arg {
        // clap takes only static names. A process builds its command line once or twice.
        let name: &str = self.flag_name().leak();
        let mut arg = Arg::new(name).long(name).value_parser((self.parser)());
        if reads_variable {
            arg = arg.env(&*self.variable().leak());
        }
        let (action, note) = match (self.shape, self.negated) {
            (Shape::Switch, Some(help)) => return arg.action(ArgAction::SetFalse).help(help),
            (Shape::Switch, None) => return arg.action(ArgAction::SetTrue).help(self.about),
            (Shape::Single, _) => (ArgAction::Set, ""),
            (Shape::List | Shape::Map, _) => (ArgAction::Append, " (repeatable)"),
        };
        let delimiter = (self.shape == Shape::List && !self.keeps_commas).then_some(',');
        let help = format!("{}{note}{}", self.description(), self.default_note());
        arg.action(action).value_name(self.value_name).value_delimiter(delimiter).help(help)
    }
}
