//! The rule of releases before 0.4.0, which converted text only in a single comparison with a number
//! or a boolean. No run uses it; it shows which expressions an upgrade changes.

use minijinja::machinery::{Instruction, Instructions};
use minijinja::value::Value as Item;
use minijinja::{Environment, Error};

use super::instructions::UNCACHED;
use super::invalid;
use super::reading::{is_scalar, scalar};
use crate::sandbox;

const EQUATED: &str = "@equated_before";
const ORDERED: &str = "@ordered_before";

pub(super) fn add(engine: &mut Environment<'static>) {
    for name in [EQUATED, ORDERED] {
        engine.add_function(name, move |left: &Item, right: &Item| {
            let is_ordering = name == ORDERED;
            Ok::<_, Error>(vec![
                beside(right, left, is_ordering)?,
                beside(left, right, is_ordering)?,
            ])
        });
    }
}

fn beside(value: &Item, other: &Item, is_ordering: bool) -> Result<Item, Error> {
    let Some(text) = value.as_str().filter(|_| is_scalar(other)) else { return Ok(value.clone()) };
    match scalar(text).filter(|read| read.kind() == other.kind()) {
        None if is_ordering => Err(invalid("the text is not a number".to_owned())),
        read => Ok(read.unwrap_or_else(|| value.clone())),
    }
}

/// Copies a compiled template with the calls that apply the older rule.
#[expect(clippy::wildcard_enum_match_arm, reason = "the others converted nothing")]
pub(crate) fn typed<'s>(compiled: &Instructions<'s>) -> Instructions<'s> {
    use Instruction as I;
    sandbox::rewrite(compiled, |at, instruction, out| {
        let ends_chain = matches!(
            (compiled.get(at + 1), compiled.get(at + 2)),
            (Some(I::Jump(_)), Some(I::Swap))
        );
        let converted =
            |name| [I::CallFunction(name, Some(2)), I::UnpackList(2), instruction.clone()];
        match *instruction {
            I::Eq | I::Ne if !ends_chain => out.extend(converted(EQUATED)),
            I::Lt | I::Lte | I::Gt | I::Gte if !ends_chain => out.extend(converted(ORDERED)),
            // The author has asked for this conversion, so its old result needs no report.
            I::ApplyFilter("bool", count, _) => out.push(I::ApplyFilter("@bool", count, UNCACHED)),
            _ => out.push(instruction.clone()),
        }
    })
}
