//! Names the expressions whose value changed in release 0.4.0.
//!
//! Each expression is evaluated under the old and the current rule, with values that its inputs can
//! have. A report therefore always comes with an example.

mod inputs;

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use quorate_expression::words::{self, Word};
use quorate_expression::{Change, render, with_task_fuel};
use quorate_model::plan::with_types_of;
use quorate_model::workflow::Definition;
use serde_json::Value;

use self::inputs::{Input, Inputs};
use crate::diagnostic::{Code, Diagnostic, Severity};
use crate::edition::Keep;
use crate::section::Reader;
use crate::template::{Role, Template};
use crate::warning::Warning;
use crate::{document, workflow};

/// The most combinations of values that are tried for one expression.
const TRIALS_MAX: usize = 64;

/// The most trials in the validation of one file.
const FILE_TRIALS_MAX: usize = 4_000;

/// The most characters of an expression or a value in a message.
const SHOWN_CHARS_MAX: usize = 80;

const HELP: &str = "state the type: add `| int` or `| bool`, test text with `!= ''`, or repeat it \
                    after `| string`";

/// Returns the expressions of a workflow that can fail, or have another value, after an upgrade from
/// 0.3.0 or older. It tries more values than validation, and ignores `accept_warnings`.
///
/// A warning has an example with stored values. A note has one with values that a run might have.
#[must_use]
pub fn changed_expressions(source: &str, variables: &BTreeMap<String, Value>) -> Vec<Diagnostic> {
    let Ok(root) = document::read(source) else { return Vec::new() };
    let mut reader = Reader::new(source);
    let Some((_, definition)) = workflow::read(&mut reader, &root, source, Some("stored")) else {
        return Vec::new();
    };
    if definition.conventions.checks_types {
        return Vec::new();
    }
    let found =
        with_task_fuel(|| review(&reader.templates, &definition, Some(variables))).into_iter();
    found
        .map(|(template, _, note)| Diagnostic { pointer: template.pointer.clone(), ..note })
        .collect()
}

/// Adds a note for each changed expression of a valid file.
pub(crate) fn check(reader: &mut Reader<'_>, definition: &Definition) {
    if reader.report.has_errors() || definition.conventions.checks_types {
        return;
    }
    let templates = std::mem::take(&mut reader.templates);
    for (template, expression, note) in with_task_fuel(|| review(&templates, definition, None)) {
        template.report(reader, note, expression.lines().next().unwrap_or_default());
    }
    reader.templates = templates;
}

/// Whether the Python package has written the file.
pub(crate) fn is_from_python(source: &str) -> bool {
    source.contains(inputs::PYTHON_RUNTIME)
}

/// Records the expressions that edition 3 accepts, but for which it gives another value.
pub(crate) fn check_upgrade(reader: &mut Reader<'_>, definition: &Definition) {
    let (inputs, mut upgraded) = (Inputs::new(definition, None), definition.clone());
    upgraded.conventions.0.checks_types = true;
    let upgraded = Arc::new(upgraded);
    for template in std::mem::take(&mut reader.templates) {
        let spec = template.role.task_with_item().and_then(|at| definition.tasks.get(at));
        for (expression, source) in parts(&template) {
            let blocks = words::blocks(&source).into_iter();
            let all: Vec<_> = blocks.flat_map(|(_, inner)| words::words(inner)).collect();
            let read = inputs.read_by(&all, spec.and_then(|spec| spec.for_each.as_ref()));
            let changed = trials(&read).find_map(|choice| {
                let context = inputs.context(&read, &choice, spec);
                let before = render(&source, &context).ok()?;
                let after = render(&source, &with_types_of(context, &upgraded)).ok()?;
                (before != after).then(|| (given(&read, &choice), shown(&before), shown(&after)))
            });
            let Some((given, before, after)) = changed else { continue };
            let expression = shown(expression);
            let message =
                format!("`{expression}` gives {before:?}{given}; in edition 3, it gives {after:?}");
            let error = Diagnostic::error(Code::Edition, message).with_help(HELP);
            reader
                .keep(|| Keep::Nothing(error.at(template.place().span, template.pointer.clone())));
        }
    }
}

fn review<'t, 'n>(
    templates: &'t [Template<'n>],
    definition: &Definition,
    stored: Option<&BTreeMap<String, Value>>,
) -> Vec<(&'t Template<'n>, &'n str, Diagnostic)> {
    let inputs = std::cell::LazyCell::new(|| Inputs::new(definition, stored));
    let (mut found, mut seen) = (Vec::new(), BTreeSet::new());
    let mut budget = 0..if stored.is_some() { usize::MAX } else { FILE_TRIALS_MAX };
    for template in templates {
        let task = template.role.task_with_item();
        let spec = task.and_then(|at| definition.tasks.get(at));
        let each = spec.and_then(|spec| spec.for_each.as_ref());
        for (expression, source) in parts(template) {
            let blocks = words::blocks(&source).into_iter();
            let all: Vec<_> = blocks.flat_map(|(_, inner)| words::words(inner)).collect();
            if is_path(&all) || budget.is_empty() || !seen.insert((expression, each.and(task))) {
                continue;
            }
            let read = inputs.read_by(&all, each);
            let note = trials(&read).zip(&mut budget).find_map(|(choice, _)| {
                let change = Change::of(&source, &inputs.context(&read, &choice, spec))?;
                let is_written = read.iter().zip(&choice).all(|(it, at)| *at < it.written);
                let is_certain = is_written && stored.is_some();
                let severity = if is_certain { Severity::Warning } else { Severity::Note };
                (change.now.is_ok() || is_written || change.is_ambiguous && stored.is_some()).then(
                    || Diagnostic { severity, ..describe(expression, &read, &choice, change) },
                )
            });
            found.extend(note.map(|note| (template, expression, note)));
        }
    }
    found
}

/// Splits a template into parts that can be rendered alone. Returns the name and source of each.
fn parts<'n>(template: &Template<'n>) -> Vec<(&'n str, String)> {
    let (text, blocks) = (template.text, words::blocks(template.text));
    let alone = |inner: &'n str| (inner.trim(), format!("${{{{{inner}}}}}"));
    if blocks.is_empty() && matches!(template.role, Role::Condition(_)) {
        return vec![(text.trim(), format!("${{{{ {text} }}}}"))];
    }
    let is_statement = |(at, _): &(usize, &str)| text[..*at].ends_with('%');
    let (Some(first), Some((at, last))) = (blocks.iter().position(is_statement), blocks.last())
    else {
        return blocks.iter().map(|(_, inner)| alone(inner)).collect();
    };
    // A statement can define names for all that follows.
    let rest = text.get(blocks[first].0 - "${%".len()..at + last.len() + "%}".len());
    let rest = rest.map(|rest| (rest, rest.to_owned()));
    blocks[..first].iter().map(|(_, inner)| alone(inner)).chain(rest).collect()
}

fn is_path(all: &[Word<'_>]) -> bool {
    all.iter().skip(1).step_by(2).all(|word| *word == Word::Sign('.'))
}

/// Lists the position of each input's value in each trial. If there are too many combinations, only
/// one input varies at a time.
fn trials(read: &[Input]) -> impl Iterator<Item = Vec<usize>> + use<> {
    let combinations = read.iter().fold(1_usize, |count, it| count.saturating_mul(it.values.len()));
    let mut all = vec![vec![0; read.len()]];
    for (at, input) in read.iter().enumerate() {
        let bases = if combinations <= TRIALS_MAX { all.len() } else { 1 };
        let varied =
            (1..input.values.len()).flat_map(|value| (0..bases).map(move |it| (it, value)));
        for (base, value) in varied.take(TRIALS_MAX - all.len()) {
            let mut choice = all[base].clone();
            choice[at] = value;
            all.push(choice);
        }
    }
    all.into_iter()
}

/// Names the values of a trial, as the end of a sentence.
fn given(read: &[Input], choice: &[usize]) -> String {
    let given = |(input, at): (&Input, &usize)| {
        format!("{} is {}", input.path.join("."), shown(&input.values[*at].to_string()))
    };
    let given: Vec<_> = read.iter().zip(choice).map(given).collect();
    if given.is_empty() { String::new() } else { format!(" if {}", given.join(" and ")) }
}

fn describe(expression: &str, read: &[Input], choice: &[usize], change: Change) -> Diagnostic {
    let given = given(read, choice);
    let (now, help) = match change.now {
        Ok(now) => (format!("gives {:?}", shown(&now)), HELP.to_owned()),
        Err(reason) => ("fails".to_owned(), reason),
    };
    let (expression, before) = (shown(&expression.replace('\n', " ")), shown(&change.before));
    let message = format!("`{expression}` {now}{given}; before release 0.4.0, it gave {before:?}");
    Diagnostic::remark(Warning::ChangedExpression, message).with_help(help)
}

fn shown(text: &str) -> String {
    match text.char_indices().nth(SHOWN_CHARS_MAX) {
        Some((end, _)) => format!("{}…", &text[..end]),
        None => text.to_owned(),
    }
}
