//! The `renamed_from` key of a workflow and of a task.

use quorate_model::Name;
use quorate_model::workflow::Definition;

use crate::diagnostic::{Code, Diagnostic};
use crate::name;
use crate::section::{Fields, Reader};
use crate::task::Draft;

/// Reads the former name of a workflow or a task.
pub(crate) fn read<'n>(
    reader: &mut Reader<'n>,
    fields: &Fields<'n, '_>,
    parse: fn(&str) -> Result<Name, String>,
) -> Option<Name> {
    let item = fields.get("renamed_from")?;
    let text = reader.fixed(item)?;
    reader.name(parse(text), item.node.place, &item.path)
}

/// Gives a definition its former name, and the former ids of its tasks.
pub(crate) fn resolve<'n>(
    reader: &mut Reader<'n>,
    fields: &Fields<'n, '_>,
    (own, drafts): (&Name, &[Draft<'_>]),
    definition: &mut Definition,
) {
    definition.renamed_from.0 = read(reader, fields, name::workflow).filter(|it| it != own);
    for (at, draft) in drafts.iter().enumerate() {
        let (Some(former), Some(task)) = (&draft.renamed_from, definition.tasks.get(at)) else {
            continue;
        };
        if definition.position(former.as_str()).is_some() {
            let message = format!(
                "task {} is renamed from {former}, but a task still has that id or claims it",
                task.id
            );
            let error = Diagnostic::error(Code::Conflict, message);
            reader.report.add(error.at(draft.place.span, format!("/tasks/{at}/renamed_from")));
        }
        definition.task_aliases.0.insert(former.clone(), task.id.clone());
    }
}
