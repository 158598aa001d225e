//! The `depends_on_past` key: a task waits for its own success on the previous date.

use quorate_model::Name;
use quorate_model::format::Since;
use quorate_model::plan::{PREVIOUS, PREVIOUS_RUN};
use quorate_model::workflow::{
    Definition, Dependency, ExpectedResult, Node, OnWaitTimeout, Term, Wait,
};

use crate::diagnostic::Code;
use crate::document::Value;
use crate::section::{Fields, Reader};
use crate::task::Draft;
use crate::wait::TIMEOUT_DEFAULT;

/// A `depends_on_past` that is not false.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Past {
    is_last_run: bool,
}

/// Returns the `depends_on_past` that applies to these fields, if any.
pub(crate) fn read<'n>(
    reader: &mut Reader<'n>,
    fields: &Fields<'n, '_>,
    default: Option<Past>,
) -> Option<Past> {
    let past = match fields.get("depends_on_past") {
        Some(item) => {
            let is_last_run =
                matches!(&item.node.value, Value::Scalar(it) if it.text == "last_run");
            (is_last_run || reader.flag(item)).then_some(Past { is_last_run })
        }
        None => default,
    };
    if !fields.has("wait") {
        return past;
    }
    if let Some(item) = fields.get("depends_on_past").filter(|_| past.is_some()) {
        let message =
            "`depends_on_past` does not apply to a `wait`; set it on the task that follows";
        reader.bad_value(item, Code::Conflict, message.to_owned());
    }
    None
}

/// Gives each task with the key its wait.
pub(crate) fn resolve(workflow: &Name, drafts: &[Draft<'_>], definition: &mut Definition) {
    for (draft, task) in drafts.iter().zip(&mut definition.tasks) {
        let Some(Past { is_last_run }) = draft.past else { continue };
        task.conduct.0.awaits_last_run = is_last_run;
        let previous = Dependency {
            asset: Since(None),
            workflow: workflow.clone(),
            task: Some(task.id.clone()),
            wanted: ExpectedResult::Succeeded,
            window: if is_last_run { PREVIOUS_RUN } else { PREVIOUS }.to_owned(),
            every_time: Since(true),
            decided_by: Since::default(),
        };
        task.past = Since(Some(Box::new(Wait {
            condition: vec![Node::Term(Term::Runs(previous))],
            timeout: Some(TIMEOUT_DEFAULT),
            on_timeout: OnWaitTimeout::Fail,
            is_patient: true,
        })));
    }
}
