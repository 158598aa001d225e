//! The key `cursor` of a task, and what a copy's `cursor` and `dated_by` mean for its task.

use std::collections::BTreeSet;

use quorate_model::plan::Reads;
use quorate_model::workflow::{Action, Definition, ParamKind, TaskDefinition, WorkKind};
use quorate_model::{CursorSpec, Json, Name};

use crate::diagnostic::Code;
use crate::section::{Fields, Reader};

/// The output in which a copy reports the range of its cursor.
const OF_COPY: &str = "cursor";

/// Reads the cursor of a task whose action and `for_each` are known.
pub(crate) fn read<'n>(
    reader: &mut Reader<'n>,
    fields: &Fields<'n, '_>,
    task: &mut TaskDefinition,
) {
    let spec = |output: &str, is_in_target| {
        Some(Box::new(CursorSpec {
            output: output.parse().ok()?,
            params: Vec::new(),
            is_in_target,
        }))
    };
    if let Action::Work { kind, params } = &task.action
        && WorkKind::Copy.is(kind.as_str())
    {
        let params = params.value();
        task.cursor.0 = spec(OF_COPY, true).filter(|_| params["from"].get("cursor").is_some());
        task.is_dated.0 = params["to"].get("dated_by").is_some();
    }
    if let Some(item) = fields.get("for_each").filter(|_| *task.is_dated) {
        let message =
            "a copy with `dated_by` cannot have `for_each`; write one task for each table";
        reader.bad_value(item, Code::Conflict, message.to_owned());
    }
    let Some(item) = fields.get("cursor") else { return };
    let problem = if task.cursor.is_some() {
        "this copy already has a cursor under `from`"
    } else if task.for_each.is_some() {
        "the items of `for_each` cannot share a cursor; call a workflow that has one for each item"
    } else if !matches!(task.action, Action::Work { .. }) {
        "`cursor` needs a task that runs on a worker"
    } else if task.active_limits.per_task.is_some_and(|limit| limit > 1) {
        "a cursor has one writer, so the task cannot have `max_active` above 1"
    } else {
        let Some(output) = reader.fixed(item) else { return };
        (task.cursor.0, task.active_limits.0.per_task) = (spec(output, false), Some(1));
        if task.cursor.is_some() {
            return;
        }
        "`cursor` must be the name of one of the task's outputs"
    };
    reader.bad_value(item, Code::Conflict, problem.to_owned());
}

/// Finds the parameters that select the data of each cursor. Those that follow the date do not,
/// or every run would start at the beginning.
pub(crate) fn resolve(definition: &mut Definition) {
    for at in 0..definition.tasks.len() {
        if definition.tasks[at].cursor.is_none() {
            continue;
        }
        let reads = reads_through_results(definition, at);
        let is_scheduled = |name: &Name| {
            let mut given = definition.schedules.iter().map(|it| it.params.value());
            given.any(|it| Json::new(&it[name.as_str()]).may_have_template())
        };
        let fixed = definition.params.iter().filter(|(name, param)| {
            reads.iter().any(|it| it.has("params", name.as_str()))
                && !matches!(param.kind, ParamKind::Date | ParamKind::Datetime)
                && !param.default.as_ref().is_some_and(Json::may_have_template)
                && !is_scheduled(name)
        });
        let names = Vec::from_iter(fixed.map(|(name, _)| name.clone()));
        definition.tasks[at].cursor.0.iter_mut().for_each(|it| it.params.clone_from(&names));
    }
}

/// Returns what a task reads, and what the tasks read whose outputs or files reach it.
fn reads_through_results(definition: &Definition, at: usize) -> Vec<Reads> {
    let (mut all, mut open, mut seen) = (Vec::new(), vec![at], BTreeSet::from([at]));
    while let Some(task) = open.pop().and_then(|at| definition.tasks.get(at)) {
        let reads = Reads::of_task(definition, task);
        let inputs = task.workspace.iter().flat_map(|it| &it.inputs).map(|it| it.task as usize);
        let read = (0..definition.tasks.len()).filter(|&at| reads.has_task(&definition.tasks[at]));
        open.extend(inputs.chain(read).filter(|&at| seen.insert(at)));
        all.push(reads);
    }
    all
}
