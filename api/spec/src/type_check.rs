//! Checks the types in expressions. An older file gets a note where edition 3 would refuse one.

use quorate_expression::words::{self, Word};
use quorate_expression::{TypeError, Types, check_types};
use quorate_model::plan::DeclaredTypes;
use quorate_model::workflow::{Action, Definition};

use crate::diagnostic::{Code, Diagnostic};
use crate::document::Place;
use crate::edition::{self, Keep};
use crate::section::{Item, Reader};

/// An expression or a template in the file.
#[derive(Clone, Copy)]
struct Written<'t> {
    text: &'t str,
    is_condition: bool,
    place: Place,
    pointer: &'t str,
}

/// Checks the templates that the leader evaluates.
pub(crate) fn check_all(reader: &mut Reader<'_>, definition: &Definition) {
    // A misspelled name has no type, and would be reported twice.
    if reader.report.has_errors() || !reader.needs_type_check() {
        return;
    }
    let templates = std::mem::take(&mut reader.templates);
    let mut types = None;
    let can_time_out = definition.timeout.is_some()
        || definition.tasks.iter().any(|task| {
            task.timeout.is_some()
                || !matches!(task.action, Action::Work { .. } | Action::Noop | Action::Switch(_))
        });
    for template in &templates {
        let is_condition = template.is_condition();
        if !is_condition && has_only_names(template.text) {
            continue;
        }
        let types = types.get_or_insert_with(|| DeclaredTypes::indexed(definition));
        types.looping = template.role.task_with_item();
        let (text, place, pointer) = (template.text, template.place(), &template.pointer);
        check(reader, Written { text, is_condition, place, pointer }, types, can_time_out);
    }
    reader.templates = templates;
}

/// Checks an expression that reads only `response` or `event`.
pub(crate) fn check_item(
    reader: &mut Reader<'_>,
    item: Item<'_, '_>,
    text: &str,
    is_condition: bool,
) {
    if reader.needs_type_check() {
        let (place, pointer) = (item.node.place, &item.path.to_string());
        check(reader, Written { text, is_condition, place, pointer }, &(), true);
    }
}

/// Whether each expression is a path that ends at a parameter, a variable or an output. Most are,
/// and such a path has no operation to check.
fn has_only_names(text: &str) -> bool {
    words::blocks(text).iter().all(|(_, inner)| {
        let all = words::words(inner);
        let names_max = if all.first() == Some(&Word::Name("tasks")) { 4 } else { 2 };
        let is_path = all.iter().skip(1).step_by(2).all(|word| *word == Word::Sign('.'));
        is_path
            && all.len() < 2 * names_max
            && matches!(
                all.first(),
                Some(Word::Name("params" | "vars" | "env" | "tasks" | "secrets" | "ds"))
            )
            && all.get(..2) != Some(&[Word::Name("ds"), Word::Sign('.')])
    })
}

fn check(reader: &mut Reader<'_>, written: Written<'_>, types: &dyn Types, can_time_out: bool) {
    let Written { text, is_condition, place, pointer } = written;
    let insert = |at: usize, word| Keep::Word { place, before: text[..at].to_owned(), word };
    let TypeError { operand, reason, help } = match check_types(text, is_condition, types) {
        Ok(checked) => {
            for at in checked.widened_states.into_iter().filter(|_| can_time_out) {
                reader.keep(|| insert(at, " | string"));
                reader.has_at(&edition::TIMEOUT_IS_FAILURE, place);
            }
            let is_old = !reader.is_in(&edition::CHECKED_TYPES);
            let Some(changed) = checked.changed.into_iter().next().filter(|_| is_old) else {
                return;
            };
            changed
        }
        Err(error) => error,
    };
    let span = reader.report.locate(place, &operand);
    let error = Diagnostic::error(Code::WrongType, reason).with_help(help).at(span, pointer);
    if reader.is_in(&edition::CHECKED_TYPES) {
        return reader.report.add(error);
    }
    // A condition that is only a value has always had to spell true or false.
    let end = text.trim_end().trim_end_matches("}}").trim_end().len();
    let is_whole =
        is_condition && text[..end].trim_start().trim_start_matches("${{").trim() == operand;
    let is_mended = is_whole
        && check_types(&format!("{operand} | bool"), true, types)
            .is_ok_and(|it| it.changed.is_empty());
    reader.keep(|| if is_mended { insert(end, " | bool") } else { Keep::Nothing(error) });
    // The results of Python functions have types, which only a file of edition 3 declares.
    if !is_mended && !crate::changed_expression::is_from_python(reader.source) {
        reader.has_at(&edition::CHECKED_TYPES, Place { span, ..place });
    }
}
