//! Compares the value of a template with the one that it had before release 0.4.0.

use crate::engine::{ENGINE, describe, rewritten};
use crate::sandbox::source::Form;
use crate::typing::doubt::Doubt;
use crate::typing::instructions::quote_literals;
use crate::{Context, sandbox, typing};

/// A template whose value has changed.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Change {
    /// The text that releases before 0.4.0 rendered.
    pub before: String,
    /// The text that it renders now, or why it fails.
    pub now: Result<String, String>,
    /// Whether it fails because text could be a number or a list, and not because a value is unfit.
    pub is_ambiguous: bool,
}

impl Change {
    /// Returns `None` if the template has the same value as before, or had none.
    #[must_use]
    pub fn of(template: &str, context: &Context) -> Option<Self> {
        let source = rewritten(template, Form::Template(&ENGINE), quote_literals).ok()?;
        let render =
            |pass: sandbox::Pass<'_>| sandbox::render(&ENGINE, &source, pass, context.item());
        let before = render(Some(&typing::older::typed)).ok()?;
        let now = typing::run(context, render);
        let doubt = now.as_ref().err().and_then(Doubt::behind);
        let now = now.map_err(|error| describe(&error));
        let is_ambiguous = doubt.is_some_and(|doubt| doubt != Doubt::Time);
        (now.as_ref() != Ok(&before)).then_some(Self { before, now, is_ambiguous })
    }
}
