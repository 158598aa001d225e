//! The translation functions that templates call.

use std::fmt::{self, Display};

use askama::Template;
use askama::filters::{Html, HtmlSafe, escape};
use quorate_wire::view::ReasonView;

use crate::language::{self, Language, Topic};

/// Makes `t` and its relatives available in the templates of the module that imports it.
pub(crate) trait Translate {
    /// Starts a message, which may contain markup.
    fn t(&self, key: &'static str) -> Message {
        Message { key, arguments: Vec::new() }
    }

    fn t_term(&self, key: impl Display) -> String {
        language::term(&key.to_string()).to_owned()
    }

    /// Translates a word that has a special meaning in `context`.
    fn t_term_in(&self, context: &str, word: impl Display) -> String {
        self.t_term(format!("{context}|{word}"))
    }

    fn t_reason(&self, text: impl AsRef<str>, code: &Option<ReasonView>) -> String {
        language::reason(text.as_ref(), code.as_ref())
    }

    fn t_error(&self, text: impl AsRef<str>) -> String {
        language::sentence(Topic::Error, text.as_ref())
    }

    fn t_status(&self, text: impl AsRef<str>) -> String {
        language::sentence(Topic::Status, text.as_ref())
    }

    fn t_timing(&self, text: impl AsRef<str>) -> String {
        language::sentence(Topic::Timing, text.as_ref())
    }

    fn language(&self) -> Language {
        Language::current()
    }

    fn other_languages(&self) -> Vec<Language> {
        Language::ALL.into_iter().filter(|&other| other != Language::current()).collect()
    }
}

impl<T: Template> Translate for T {}

/// A message with its arguments, which follow the order of the English placeholders.
#[derive(Debug)]
pub(crate) struct Message {
    key: &'static str,
    arguments: Vec<String>,
}

impl Message {
    /// Adds an argument, and escapes it.
    pub(crate) fn arg(mut self, text: impl Display) -> Self {
        let Ok(escaped) = escape(text, Html);
        self.arguments.push(escaped.0.to_string());
        self
    }

    /// Adds an argument that is already markup.
    pub(crate) fn html(mut self, markup: impl HtmlSafe) -> Self {
        self.arguments.push(markup.to_string());
        self
    }
}

impl HtmlSafe for Message {}

impl Display for Message {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&language::message(self.key, &self.arguments))
    }
}
