//! The `hooks` key: tasks outside the DAG that run at points in a run's life cycle.

use quorate_model::workflow::{Hook, TaskDefinition};

use crate::report::Path;
use crate::section::{Item, Reader};
use crate::table::{Schema, Tag, keys, shape};
use crate::task::{self, Defaults, TASK};
use crate::template::Role;
use crate::variable;

pub(crate) static HOOKS: Schema = Schema {
    what: "`hooks`",
    pointer: "/$defs/hooks",
    rules: shape! {
        /// Tasks outside the DAG that run when a run starts or ends.
        {}
    },
    keys: keys! {
        /// Runs with the first tasks.
        "start" | "init": {"$ref": "#/$defs/hook"},
        /// Runs when the run has succeeded.
        "success": {"$ref": "#/$defs/hook"},
        /// Runs when the run has failed.
        "failure" | "failed": {"$ref": "#/$defs/hook"},
        /// Runs when the run was cancelled.
        "cancel" | "abort": {"$ref": "#/$defs/hook"},
        /// Runs last, whatever the result.
        "finally" | "exit" | "always": {"$ref": "#/$defs/hook"},
    },
    later: &[],
    hints: &[],
};

pub(crate) static HOOK: Schema = Schema {
    what: "a hook",
    pointer: "/$defs/hook",
    rules: shape!({}),
    keys: keys! {
        ..TASK.shared(|key| key.has(Tag::Hook)),
    },
    later: &["email"],
    hints: &[("needs", "a hook runs before or after all tasks and cannot have dependencies")],
};

/// Reads `hooks`. Their task indexes start at `first`, after the tasks of the DAG.
pub(crate) fn read<'n>(
    reader: &mut Reader<'n>,
    item: Item<'n, '_>,
    first: usize,
    defaults: &Defaults,
) -> Vec<TaskDefinition> {
    let mut hooks = Vec::new();
    let Some(fields) = reader.fields(item.node, &item.path, &HOOKS) else { return hooks };
    for (key, hook) in HOOKS.names().zip(Hook::ALL) {
        let Some(item) = fields.get(key) else { continue };
        let path: Path<'_> = item.path;
        let Some(fields) = reader.fields(item.node, &path, &HOOK) else { continue };
        let index = first + hooks.len();
        let (task, _) = task::body(reader, &fields, &path, index, defaults);
        let env = variable::env(reader, &fields, Role::Env(index));
        let id = format!("hook_{key}").parse().expect("the name is valid");
        hooks.push(TaskDefinition { id, hook: Some(hook), env, ..task });
    }
    hooks
}
