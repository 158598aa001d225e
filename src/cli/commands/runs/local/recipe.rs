//! Describes the definition of a task, so that a local run can tell whether it was edited.

use std::collections::BTreeSet;

use quorate_model::workflow::{Definition, TaskDefinition};
use sha2::{Digest as _, Sha256};

/// Returns the IDs of the tasks at these positions.
pub(super) fn ids<'d>(definition: &'d Definition, positions: &[u32]) -> Vec<&'d str> {
    positions.iter().map(|&at| definition.tasks[at as usize].id.as_str()).collect()
}

/// Describes the keys that decide the result of a task. Its position in the file does not count.
pub(super) fn recipe(definition: &Definition, task: &TaskDefinition) -> String {
    let names = |positions: &[u32]| BTreeSet::from_iter(ids(definition, positions));
    let action = match task.action.switch() {
        Some(switch) => {
            let conditions: Vec<_> = switch.arms.iter().map(|arm| &arm.when).collect();
            format!("{conditions:?} {:?}", switch.all_targets().map(names).collect::<Vec<_>>())
        }
        None => serde_json::to_string(&task.action).unwrap_or_default(),
    };
    let inputs = task.inputs().iter().map(|it| (names(&[it.task]), &it.path, &it.to));
    let place = task.workspace.as_deref().map(|it| (&it.workdir, &it.requirements, &it.path));
    let all = (
        (&definition.env, &definition.environment, &definition.timezone),
        (&task.env, &task.environment, &task.connections.0, &task.artifacts, place),
        (names(&task.needs), task.trigger_rule, &task.when, task.continue_on_failure),
        task.exit_codes.0,
        (&task.for_each.as_ref().map(|each| &each.items), inputs.collect::<Vec<_>>()),
    );
    let rules = definition.named_rules(task).and_then(|it| serde_json::to_string(&it).ok());
    action + &serde_json::to_string(&all).unwrap_or_default() + &rules.unwrap_or_default()
}

/// Returns a short hash that can be a file name.
pub(super) fn digest(text: &str) -> String {
    hex::encode(&Sha256::digest(text)[..16])
}
