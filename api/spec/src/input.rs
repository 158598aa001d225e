//! The `inputs` key: artifacts that a task takes from upstream tasks.

use std::cell::OnceCell;

use quorate_model::workflow::{Action, Hook, INPUTS_MAX, Input, TaskDefinition};

use crate::ancestors::Ancestors;
use crate::diagnostic::{Code, Diagnostic};
use crate::document::Value;
use crate::needs::{self, Positions};
use crate::report::Path;
use crate::section::{Item, Reader};
use crate::table::{Schema, keys, shape};
use crate::task::{Draft, Need};
use crate::warning::Warning;
use crate::workspace;

/// Stands for the position of a `for_each` item in the `path` of an input.
pub const INPUT_INDEX: &str = "${{ index }}";

const PARAMS: &str = "parameters are declared under `params`, at the top of the file";

pub(crate) static INPUT: Schema = Schema {
    what: "an input",
    pointer: "/$defs/input",
    rules: shape! {
        /// Artifacts that a task takes from an upstream task.
        {"required": ["task"]}
    },
    keys: keys! {
        /// Upstream task that declares `artifacts`, or that runs a sub-workflow.
        "task" | "from": {"$ref": "#/$defs/task/properties/id"},
        /// Path or glob that selects some of the artifacts. Defaults to all.
        "path": {"$ref": "#/$defs/relative_path", "not": {"pattern": "(^|/)\\.\\.(/|$)"}},
        /// Destination folder, relative to the working directory. Defaults to the working
        /// directory; to `TASK/INDEX` after `for_each`; and to `TASK/CHILD_TASK` for a
        /// sub-workflow.
        "to": {"$ref": "#/$defs/relative_path", "not": {"pattern": "(^|/)\\.\\.(/|$)"}},
    },
    later: &[],
    hints: &[
        ("parameters", PARAMS),
        ("params", PARAMS),
        ("artifacts", "name the tasks that produce them: `inputs: [extract]`"),
    ],
};

/// An input as written, before its producer is resolved.
#[derive(Debug)]
pub(crate) struct PendingInput<'n> {
    consumer: usize,
    producer: Need<'n>,
    path: Option<String>,
    to: Option<String>,
}

/// Reads the inputs of the task at `consumer`: one input or a list.
pub(crate) fn read<'n>(reader: &mut Reader<'n>, item: Item<'n, '_>, consumer: usize) {
    let Value::List(items) = &item.node.value else {
        let input = one(reader, item, consumer);
        reader.inputs.extend(input);
        return;
    };
    if items.len() > INPUTS_MAX {
        let message = format!("too many inputs ({}); the limit is {INPUTS_MAX}", items.len());
        reader.bad_value(item, Code::Limit, message);
        return;
    }
    for (index, node) in items.iter().enumerate() {
        let path = Path::Index(&item.path, index);
        let input = one(reader, Item { node, key: None, path }, consumer);
        reader.inputs.extend(input);
    }
}

/// Reads `extract` or `{task: extract, path: "*.csv", to: raw}`.
fn one<'n>(
    reader: &mut Reader<'n>,
    item: Item<'n, '_>,
    consumer: usize,
) -> Option<PendingInput<'n>> {
    if !matches!(item.node.value, Value::Map(_)) {
        let producer = producer(reader, item)?;
        return Some(PendingInput { consumer, producer, path: None, to: None });
    }
    let fields = reader.fields(item.node, &item.path, &INPUT)?;
    let path = fields.get("path").and_then(|item| {
        let help = "use the path as it appears in the producer's `artifacts`";
        let path = match &item.node.value {
            Value::Scalar(scalar) if scalar.text.contains(INPUT_INDEX) => indexed(reader, item)?,
            Value::Scalar(_) | Value::List(_) | Value::Map(_) => {
                workspace::relative(reader, item, "the producer's working directory", help)?
            }
        };
        Some(workspace::whole_folder(&path).to_owned())
    });
    let to = fields.get("to").and_then(|item| {
        workspace::relative(reader, item, "the working directory", "use a folder such as `raw`")
    });
    let task = reader.need(&fields, "task", "name the upstream task: `task: extract`")?;
    let path = path.filter(|path| path != ".");
    Some(PendingInput { consumer, producer: producer(reader, task)?, path, to })
}

/// Reads a path that contains [`INPUT_INDEX`]. The model checks the path itself.
fn indexed<'n>(reader: &mut Reader<'n>, item: Item<'n, '_>) -> Option<String> {
    let text = reader.text(item)?;
    if quorate_expression::is_template(&text.replace(INPUT_INDEX, "0")) {
        let message = format!("`path` takes no template other than `{INPUT_INDEX}`");
        reader.bad_value(item, Code::NotSupportedYet, message);
        return None;
    }
    Some(text.trim_start_matches("./").trim_end_matches('/').to_owned())
}

fn producer<'n>(reader: &mut Reader<'n>, item: Item<'n, '_>) -> Option<Need<'n>> {
    let id = reader.fixed(item)?;
    Some(Need { id: id.into(), place: item.node.place, pointer: item.path.to_string() })
}

/// Adds the inputs to their tasks and reports invalid ones. Dependencies must be resolved.
pub(crate) fn resolve(
    reader: &mut Reader<'_>,
    drafts: &[Draft<'_>],
    tasks: &mut [TaskDefinition],
    positions: &Positions<'_>,
) {
    let ancestors = OnceCell::new();
    for PendingInput { consumer, producer, path, to } in std::mem::take(&mut reader.inputs) {
        let Some(&position) = positions.get(&*producer.id) else {
            let id = tasks[consumer].id.as_str();
            unknown(reader, drafts, (id, tasks), &producer, positions);
            continue;
        };
        let input = Input { task: u32::try_from(position).unwrap_or(u32::MAX), path, to };
        let is_upstream = tasks[consumer].needs.binary_search(&input.task).is_ok() || {
            // A cycle is reported elsewhere.
            let ancestors = ancestors.get_or_init(|| Ancestors::new(tasks));
            ancestors.as_ref().is_none_or(|ancestors| ancestors.contains(consumer, position))
        };
        if let Some(found) = check(&tasks[consumer], &tasks[position], &input, is_upstream) {
            reader.report.add(found.at(producer.place.span, producer.pointer));
        }
        tasks[consumer].workspace.0.get_or_insert_default().inputs.push(input);
    }
}

/// Reports an input that names no task. A common mistake is to name the file instead.
fn unknown(
    reader: &mut Reader<'_>,
    drafts: &[Draft<'_>],
    (consumer, tasks): (&str, &[TaskDefinition]),
    input: &Need<'_>,
    positions: &Positions<'_>,
) {
    let file = input.id.as_ref();
    let declares = |task: &&TaskDefinition| task.artifacts.iter().any(|path| path == file);
    let owner = if reader.report.is_full() { None } else { tasks.iter().find(declares) };
    let Some(owner) = owner else {
        needs::unknown(reader, drafts, consumer, "takes inputs from", input, positions);
        return;
    };
    let message = format!("`inputs` takes task ids, but `{file}` is a file");
    let help = format!("use `{0}`, or `{{task: {0}, path: {file}}}` for only this file", owner.id);
    let found = Diagnostic::error(Code::UnknownTask, message).with_help(help);
    reader.report.add(found.at(input.place.span, input.pointer.clone()));
}

/// Finds the first problem with an input.
fn check(
    consumer: &TaskDefinition,
    producer: &TaskDefinition,
    input: &Input,
    is_upstream: bool,
) -> Option<Diagnostic> {
    let (id, from) = (&consumer.id, &producer.id);
    // A sub-workflow passes on the artifacts of its tasks, which this file does not know.
    let is_call = matches!(producer.action, Action::Workflow(_));
    let (code, message, help) = if consumer.hook == Some(Hook::Start) {
        let message = format!("the `start` hook runs before `{from}`, so it cannot take its files");
        (Code::UnknownReference, message, "remove `inputs`".to_owned())
    } else if id == from && consumer.hook.is_none() {
        let message = format!("`{id}` cannot take inputs from itself");
        (Code::UnknownReference, message, "name an upstream task".to_owned())
    } else if !is_upstream && consumer.hook.is_none() {
        let message = format!("`{id}` takes inputs from `{from}`, but does not depend on it");
        (Code::UnknownReference, message, format!("add `{from}` to its `needs`"))
    } else if producer.artifacts.is_empty() && !is_call {
        let message = format!("`{from}` declares no artifacts, so `{id}` would get no files");
        (Code::UnknownReference, message, format!("add `artifacts: [FILE]` to `{from}`"))
    } else if consumer.for_each.is_none() && input.path.iter().any(|it| it.contains(INPUT_INDEX)) {
        let message = format!("`{id}` has no `for_each`, so its inputs cannot use `index`");
        (Code::UnknownReference, message, "use a glob, such as `*`".to_owned())
    } else if consumer.inputs().contains(input) {
        let message = format!("`{id}` lists the same input twice");
        (Code::Conflict, message, "remove one".to_owned())
    } else {
        let path = input.path.as_deref().filter(|_| !is_call)?;
        if producer.artifacts.iter().any(|artifact| may_overlap(artifact, path)) {
            return None;
        }
        let message = format!("{path:?} matches no artifact of `{from}`");
        let help = format!("its artifacts are: {}", producer.artifacts.join(", "));
        let found = Diagnostic::remark(Warning::UnmatchedInput, message);
        return Some(found.with_help(help));
    };
    Some(Diagnostic::error(code, message).with_help(help))
}

/// Whether two globs may match the same file. Compares only the parts before the first wildcard.
fn may_overlap(a: &str, b: &str) -> bool {
    let is_literal = |part: &str| !part.contains(['*', '?', '[', '{', '\\']);
    let pairs = a.split('/').zip(b.split('/'));
    pairs.take_while(|(a, b)| is_literal(a) && is_literal(b)).all(|(a, b)| a == b)
}
