//! Runs the template engine so that no template can overflow the stack or exhaust memory.
//!
//! The engine recurses over syntax trees and values, and its fuel does not limit their depth. A
//! stack overflow aborts the process and cannot be caught, so the limits apply before any
//! recursion:
//!
//! - [`source`] bounds the depth of the syntax tree from the tokens, before parsing.
//! - [`expand`] adds a check to each instruction that can build a list or a map.
//! - [`values`] implements the checks. Every value that exists has passed one, so the engine can
//!   safely print, compare, hash and drop it.
//!
//! This uses the engine's unstable API, so `Cargo.toml` pins its version. After an upgrade, review
//! new instructions, filters and functions.

mod builtins;
pub(crate) mod source;
mod values;

use std::collections::BTreeMap;
use std::panic::{AssertUnwindSafe, catch_unwind};

use minijinja::machinery::{self, CodeGenerator, Instruction, Instructions};
use minijinja::value::Value as Item;
use minijinja::{AutoEscape, Environment, Error, ErrorKind, State};

use crate::limits::{self, FUEL, TASK_FUEL_MAX};
use builtins::{ASSIGN, CHANGED, COMPARED, INPUTS, RESULT};
use source::{Form, Refusal};

/// The engine charges for the added checks too, and they at most triple the cost of a template.
pub(crate) const ENGINE_FUEL: u64 = 3 * FUEL;

/// Bytes of source that count as one step: parsing takes time too.
const SOURCE_BYTES_PER_STEP: u64 = 16;

/// Filters that can do far more work than the size of their result shows.
pub(crate) const COSTLY_FILTERS: [&str; 17] = [
    "chain",
    // A checked tree applies the others under this name.
    "costly",
    "dictsort",
    "format",
    "groupby",
    "join",
    "map",
    "max",
    "min",
    "reject",
    "rejectattr",
    "select",
    "selectattr",
    "sort",
    "trim",
    "unique",
    "zip",
];

/// Tests that compare two values.
const COMPARING_TESTS: [&str; 10] =
    ["eq", "equalto", "ge", "greaterthan", "gt", "in", "le", "lessthan", "lt", "ne"];

/// Creates an engine with the functions that instrumented templates call.
pub(crate) fn engine() -> Environment<'static> {
    let mut engine = Environment::new();
    builtins::add(&mut engine);
    engine
}

/// Renders a template that [`source::prepare`] has returned.
fn render(engine: &Environment<'_>, source: &str, root: Item) -> Result<String, Error> {
    without_panic(|| {
        let mut generator = CodeGenerator::new("<string>", source);
        generator.compile_stmt(&machinery::parse(source, "<string>", engine.syntax().clone())?);
        let mut output = String::new();
        run(engine, &generator.finish().0, root, &mut output)?;
        Ok(output)
    })
}

/// Turns a panic into an error. The engine panics on some input, such as `loop.cycle()`, and that
/// would stop the leader's planner.
pub(crate) fn without_panic<T>(work: impl FnOnce() -> Result<T, Error>) -> Result<T, Error> {
    catch_unwind(AssertUnwindSafe(work)).unwrap_or_else(|panic| {
        let formatted = panic.downcast_ref::<String>().map(String::as_str);
        let reason = formatted.or_else(|| panic.downcast_ref::<&str>().copied());
        Err(invalid(format!("the template engine failed: {}", reason.unwrap_or("no reason given"))))
    })
}

/// Runs a compiled template with the checks.
pub(crate) fn run(
    engine: &Environment<'_>,
    compiled: &Instructions<'_>,
    root: Item,
    output: &mut String,
) -> Result<Option<Item>, Error> {
    if limits::is_task_fuel_spent() {
        return Err(invalid(format!(
            "the templates of this task together exceed the limit of {TASK_FUEL_MAX} steps; move \
             the work into a script"
        )));
    }
    limits::charge(1 + compiled.source().len() as u64 / SOURCE_BYTES_PER_STEP);
    let checked = with_checks(compiled);
    let blocks = BTreeMap::new();
    let mut output = machinery::make_string_output(output);
    match machinery::eval(engine, &checked, root, &blocks, &mut output, AutoEscape::None) {
        Ok((value, mut state)) => {
            values::Checker::of(&mut state);
            Ok(value)
        }
        Err(error) => {
            // The engine does not report the fuel of a failed template. The checks have charged
            // for everything up to the last of them, but a loop can run on without any.
            let has_loop = all(compiled).any(|one| matches!(one, Instruction::PushLoop(_)));
            if has_loop || error.kind() == ErrorKind::OutOfFuel {
                limits::charge(FUEL);
            }
            Err(error)
        }
    }
}

fn all<'c, 's>(compiled: &'c Instructions<'s>) -> impl Iterator<Item = &'c Instruction<'s>> {
    (0..).map_while(|at| compiled.get(at))
}

/// Counts work that the engine does not charge for.
pub(crate) fn visit(state: &mut State<'_, '_>, items: usize) -> Result<(), Error> {
    values::Checker::of(state).visit(items)
}

/// Copies a compiled template with the checks, and moves the jump targets to match.
fn with_checks<'s>(compiled: &Instructions<'s>) -> Instructions<'s> {
    let mut checked = Instructions::new(compiled.name(), compiled.source());
    let (mut moved, mut count, mut expanded) = (Vec::new(), 0, Vec::new());
    for (at, instruction) in (0..).zip(all(compiled)) {
        moved.push(count);
        let line = compiled.get_line(at).and_then(|line| u16::try_from(line).ok()).unwrap_or(1);
        expand(instruction, &mut expanded);
        for one in expanded.drain(..) {
            count = checked.add_with_line(one, line) + 1;
        }
    }
    for at in 0..count {
        if let Some(
            Instruction::Iterate(target)
            | Instruction::Jump(target)
            | Instruction::JumpIfFalse(target)
            | Instruction::JumpIfFalseOrPop(target)
            | Instruction::JumpIfTrueOrPop(target),
        ) = checked.get_mut(at)
        {
            *target = moved.get(*target as usize).copied().unwrap_or(count);
        }
    }
    checked
}

/// Appends an instruction with its checks.
#[expect(clippy::wildcard_enum_match_arm, reason = "the others build no list and no map")]
fn expand<'s>(instruction: &Instruction<'s>, out: &mut Vec<Instruction<'s>>) {
    use Instruction as I;
    let result = I::CallFunction(RESULT, Some(1));
    // A check returns its arguments as a list. This puts them back on the stack, with their count
    // on top, which is where a call without a fixed argument count expects them.
    let unpack = I::UnpackLists(1);
    let same = instruction.clone();
    match *instruction {
        I::ApplyFilter(name, count, id)
            if COSTLY_FILTERS.contains(&name.trim_start_matches('@')) =>
        {
            let filter = I::ApplyFilter(name, None, id);
            out.extend([I::CallFunction(INPUTS, count), unpack, filter, result]);
        }
        I::PerformTest(name, count, id) if COMPARING_TESTS.contains(&name) => {
            out.extend([I::CallFunction(COMPARED, count), unpack, I::PerformTest(name, None, id)]);
        }
        I::Eq | I::Ne | I::Lt | I::Lte | I::Gt | I::Gte | I::In | I::CompareAndPreserve(_) => {
            out.extend([I::CallFunction(COMPARED, Some(2)), unpack, I::DiscardTop, same]);
        }
        // The checker adds these calls, which return their operands or a boolean.
        I::CallFunction(name, _) if name.starts_with('@') => out.push(same),
        I::SetAttr(_) => out.extend([I::CallFunction(ASSIGN, Some(2)), I::UnpackList(2), same]),
        I::CallMethod("changed", count) => out.extend([I::CallFunction(CHANGED, count), result]),
        I::Add
        | I::Mul
        | I::Slice
        | I::BuildList(_)
        | I::BuildTuple(_)
        | I::BuildMap(_)
        | I::ApplyFilter(..)
        | I::CallFunction(..)
        | I::CallMethod(..)
        | I::CallObject(_) => out.extend([same, result]),
        _ => out.push(same),
    }
}

fn invalid(reason: String) -> Error {
    Error::new(ErrorKind::InvalidOperation, reason)
}

/// Checks the syntax of a template that uses Jinja's own delimiters, `{{ }}` and `{% %}`.
///
/// # Errors
///
/// If the template is malformed or too deep.
pub fn check_jinja(template: &str) -> Result<(), Error> {
    let engine = engine();
    let source = source::prepare(template, Form::Template(&engine)).map_err(Refusal::into_error)?;
    without_panic(|| engine.template_from_str(&source).map(drop))
}

/// Renders a template that uses Jinja's own delimiters, with the limits on depth and size but no
/// limit on steps. Undefined values render as empty strings.
///
/// # Errors
///
/// If the template is malformed, fails or exceeds a limit.
pub fn render_jinja(template: &str, root: impl Into<Item>) -> Result<String, Error> {
    let engine = engine();
    let source = source::prepare(template, Form::Template(&engine)).map_err(Refusal::into_error)?;
    render(&engine, &source, root.into())
}
