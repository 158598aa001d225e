//! A field of a form.

use std::fmt::Display;

use askama::Template;
use askama::filters::HtmlSafe;
use quorate_model::Role;

use super::Refusal;
use crate::language::{self, Topic, term};

#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) enum Control {
    Hidden,
    /// An input of this type. Text with a line break gets a text area, which keeps it.
    Line(&'static str),
    /// A number with this step.
    Number(&'static str),
    Lines,
    /// One of these values, each with its label.
    Choice(Vec<(String, String)>),
    /// Any of these values, which the field holds one to a line.
    Checks(Vec<(String, String)>),
    Check,
}

/// A field. Its name is that of the API's field, and `a.b` is the key `b` of the object `a`.
#[derive(Clone, Debug, Template)]
#[template(path = "field.html")]
pub(crate) struct Field {
    pub(super) name: String,
    pub(super) label: String,
    pub(super) control: Control,
    pub(super) value: String,
    pub(super) hint: String,
    pub(super) is_required: bool,
    pub(super) fault: Option<String>,
    is_secret: bool,
    /// Whether the control shows names from the API, which are the same in every language.
    is_verbatim: bool,
    /// The keyboard shortcut.
    key: &'static str,
    autocomplete: &'static str,
}

impl HtmlSafe for Field {}

impl Field {
    /// Creates a field whose label is not translated.
    pub(super) fn new(name: impl Display, label: &str, control: Control) -> Self {
        let (name, label, (value, hint)) = (name.to_string(), label.to_owned(), Default::default());
        Self {
            name,
            label,
            is_verbatim: false,
            control,
            value,
            hint,
            is_required: false,
            fault: None,
            is_secret: false,
            key: "",
            autocomplete: "off",
        }
    }

    /// Like [`Self::text`], with a label that is translated already.
    pub(crate) fn plain(name: String, label: &str) -> Self {
        Self::new(name, label, Control::Line("text"))
    }

    pub(crate) fn text(name: &str, label: &str) -> Self {
        Self::new(name, term(label), Control::Line("text"))
    }

    /// Creates a text area. For a list or an object of the API, each line is one item.
    pub(crate) fn lines(name: &str, label: &str) -> Self {
        Self::new(name, term(label), Control::Lines)
    }

    pub(crate) fn number(name: &str, label: &str) -> Self {
        Self::new(name, term(label), Control::Number("1"))
    }

    /// Creates a field that no page ever fills in. `autocomplete` tells a password manager its use.
    pub(crate) fn secret(name: &str, label: &str, autocomplete: &'static str) -> Self {
        Self {
            autocomplete,
            is_secret: true,
            ..Self::new(name, term(label), Control::Line("password"))
        }
    }

    /// Like [`Self::secret`], for several lines.
    pub(crate) fn secret_lines(name: &str, label: &str) -> Self {
        Self { is_secret: true, ..Self::lines(name, label) }
    }

    pub(crate) fn check(name: &str, label: &str) -> Self {
        Self::new(name, term(label), Control::Check)
    }

    pub(crate) fn choice(name: &str, label: &str, choices: Vec<(String, String)>) -> Self {
        Self::new(name, term(label), Control::Choice(choices))
    }

    pub(crate) fn checks(name: &str, label: &str, choices: Vec<(String, String)>) -> Self {
        Self::new(name, term(label), Control::Checks(choices))
    }

    /// Offers the roles in a namespace, starting with the lowest. `none` labels the lack of one.
    pub(crate) fn role(is_default: bool, none: Option<&str>) -> Self {
        let choice = |role: Role| {
            let is_wide = is_default && role == Role::Admin;
            let name = role.to_string();
            let label = if is_wide { term("admin of the whole cluster") } else { term(&name) };
            (name.clone(), label.to_owned())
        };
        let none = none.map(|label| (String::new(), label.to_owned()));
        let choices = Role::ALL.map(choice).into_iter().chain(none).collect();
        Self::choice("role", "Role", choices).value(Role::Viewer)
    }

    pub(crate) fn value(self, value: impl Display) -> Self {
        Self { value: value.to_string(), ..self }
    }

    pub(crate) fn verbatim(self) -> Self {
        Self { is_verbatim: true, ..self }
    }

    /// Sets a value that has one item in each line.
    pub(crate) fn items(self, items: impl IntoIterator<Item: Display>) -> Self {
        self.value(Vec::from_iter(items.into_iter().map(|it| it.to_string())).join("\n"))
    }

    /// Sets the value of an object. A value with several lines repeats its key.
    pub(crate) fn pairs<'p>(
        self,
        pairs: impl IntoIterator<Item = (impl Display, &'p String)>,
    ) -> Self {
        self.items(
            pairs.into_iter().flat_map(|(key, value)| {
                value.split('\n').map(move |line| format!("{key}={line}"))
            }),
        )
    }

    /// Adds a note below the field. An example in it must be valid input.
    pub(crate) fn hint(self, key: &str) -> Self {
        self.note(term(key))
    }

    /// Like [`Self::hint`], for text that is translated already.
    pub(crate) fn note(self, text: &str) -> Self {
        Self { hint: format!("{} {text}", self.hint).trim().to_owned(), ..self }
    }

    pub(crate) fn key(self, key: &'static str) -> Self {
        Self { key, ..self }
    }

    pub(crate) fn required(self) -> Self {
        Self { is_required: true, ..self }
    }

    pub(crate) fn text_value(&self) -> &str {
        &self.value
    }

    /// Takes what the user has typed, and the error about it.
    pub(super) fn refill(&mut self, refusal: &Refusal) {
        if self.control == Control::Hidden {
            return;
        }
        self.value = Vec::from_iter(refusal.form.all(&self.name)).join("\n");
        self.fault = refusal.fault(&self.name).map(|it| language::sentence(Topic::Error, it));
        if self.is_secret && !std::mem::take(&mut self.value).is_empty() {
            // Otherwise the next try would go without it.
            self.is_required = true;
            self.fault.get_or_insert_with(|| term("Enter it again.").to_owned());
        }
    }

    fn has(&self, choice: &str) -> bool {
        self.value.lines().any(|it| it == choice)
    }

    /// Whether a browser would show a choice that is not the value.
    fn lacks_choice(&self, choices: &[(String, String)]) -> bool {
        choices.iter().all(|it| it.0 != self.value)
    }

    fn is_tall(&self) -> bool {
        self.control == Control::Lines || self.value.contains(['\n', '\r'])
    }

    /// Returns the attributes that all controls share.
    fn attributes(&self) -> String {
        let required = if self.is_required { " required" } else { "" };
        let fault = if self.fault.is_some() { r#" aria-invalid="true" autofocus"# } else { "" };
        let verbatim = if self.is_verbatim { r#" translate="no""# } else { "" };
        format!(r#"{required}{fault}{verbatim} autocomplete="{}""#, self.autocomplete)
    }
}
