//! The rule of editions 1 and 2 for text that looks like a number, a boolean, a time or a list. It is
//! frozen; [`checked`](crate::checked) has the rule of edition 3.
//!
//! Script outputs such as `rows=0` are strings, and the engine would order every string above every
//! number, and take `false` as true. So an operation first decides what its text stands for:
//!
//! 1. If the operation or its other operand shows the type, the text is converted.
//! 2. Otherwise, if the text and its typed [`reading`] give the same answer, that is the answer.
//! 3. Otherwise, if its [`origin`] shows that it is text, it stays text.
//! 4. Otherwise the operation fails, and names the filter to add.
//!
//! The engine has no hook for its operators, so [`instructions`] rewrites the compiled template to
//! call the functions of this module. Their names start with `@`, so a template cannot shadow them.

pub(crate) mod compare;
pub(crate) mod doubt;
mod filters;
pub(crate) mod instructions;
pub(crate) mod older;
mod operators;
pub(crate) mod ordering;
mod origin;
pub(crate) mod reading;

use minijinja::{Environment, Error, ErrorKind};

use self::doubt::Doubt;
use crate::Context;
use crate::sandbox::Pass;

pub(crate) fn add(engine: &mut Environment<'static>) {
    compare::add(engine);
    filters::add(engine);
    older::add(engine);
    operators::add(engine);
}

/// Evaluates a template under the rule. Few templates need their origins, so those come second.
pub(crate) fn run<T>(
    context: &Context,
    evaluate: impl Fn(Pass<'_>) -> Result<T, Error>,
) -> Result<T, Error> {
    match evaluate(Some(&instructions::typed)) {
        Err(error) if Doubt::behind(&error).is_some() => {
            evaluate(Some(&|compiled| instructions::typed_with_evidence(compiled, context)))
        }
        result => result,
    }
}

fn invalid(reason: String) -> Error {
    Error::new(ErrorKind::InvalidOperation, reason)
}
