//! Checks the types in expressions.

use quorate_expression::syntax::{Node, Path, Tree};
use quorate_expression::{TypeError, Types, check_types};
use quorate_model::plan::DeclaredTypes;
use quorate_model::workflow::Definition;

use crate::diagnostic::{Code, Diagnostic};
use crate::document::Place;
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
    if reader.report.has_errors() {
        return;
    }
    let templates = std::mem::take(&mut reader.templates);
    let mut types = None;
    for template in &templates {
        let is_condition = template.is_condition();
        if !is_condition && has_only_names(&template.parts.tree) {
            continue;
        }
        let types = types.get_or_insert_with(|| DeclaredTypes::indexed(definition));
        types.looping = template.role.task_with_item();
        let (text, place, pointer) = (template.text, template.place(), &template.pointer);
        check(reader, Written { text, is_condition, place, pointer }, types);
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
    let (place, pointer) = (item.node.place, &item.path.to_string());
    check(reader, Written { text, is_condition, place, pointer }, &());
}

/// Whether each expression is a path that ends at a parameter, a variable or an output. Most are,
/// and such a path has no operation to check.
fn has_only_names(tree: &Tree<'_>) -> bool {
    let is_plain = |path: &Path<'_>| {
        matches!(
            path.names()[..],
            ["ds"] | ["params" | "vars" | "env", _] | ["tasks", _, _] | ["tasks", _, "outputs", _]
        )
    };
    tree.roots().map(Node::path).all(|path| path.is_some_and(is_plain))
}

fn check(reader: &mut Reader<'_>, written: Written<'_>, types: &dyn Types) {
    let Written { text, is_condition, place, pointer } = written;
    if let Err(TypeError { operand, reason, help }) = check_types(text, is_condition, types) {
        let span = reader.report.locate(place, &operand);
        let error = Diagnostic::error(Code::WrongType, reason).with_help(help);
        reader.report.add(error.at(span, pointer));
    }
}
