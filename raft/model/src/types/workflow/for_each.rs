//! `for_each`: runs a task once for each item of a list.

use serde::{Deserialize, Serialize};
use serde_json::{Map, Value};

use super::validate::{DefinitionError, TASKS_MAX};
use super::{Action, Call, Conduct, Conventions, Definition, OnFailure, TaskDefinition};
use crate::format::Since;
use crate::types::id::{Json, Name};
use crate::types::reason::Reason;

/// Maximum number of items of a task. Each item becomes a task of a child run.
pub const ITEMS_MAX: usize = TASKS_MAX;

/// Maximum total size of a task's items, in bytes of JSON. Like run parameters, items are written
/// to the log and kept in memory.
pub const ITEMS_BYTES_MAX: usize = 256 * 1024;

/// Maximum size in bytes of the settings that are copied for each item, such as labels, artifacts
/// and an approval message. The script, parameters and environment are not copied.
pub const COPIED_BYTES_MAX: usize = 4 * 1024;

/// The `for_each` settings of a task.
#[derive(Clone, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct ForEach {
    /// A list, or a template that evaluates to a list. Strings in a list may be templates.
    pub items: Json,
    /// The variable that holds the item in expressions. `index` holds its zero-based position.
    pub name: Name,
    /// How many items may run in parallel, at least 1. Default: all.
    pub parallel: Option<u32>,
    /// Whether the first failure cancels the other items.
    pub fail_fast: bool,
}

impl Definition {
    /// Builds the definition of the child run that executes `task` for `count` items.
    ///
    /// Each item gets a task with only the settings needed to schedule it. The parameters and the
    /// workspace come from the original task, so that they are not copied ten thousand times.
    #[must_use]
    pub(crate) fn for_each(&self, task: &TaskDefinition, each: &ForEach, count: usize) -> Self {
        let copy = copy(task);
        let one = |at| TaskDefinition { id: name_of_item(&task.id, at), ..copy.clone() };
        Self {
            timezone: self.timezone.clone(),
            on_failure: if each.fail_fast { OnFailure::Stop } else { OnFailure::Continue },
            tasks: (0..count).map(one).collect(),
            bundle: self.bundle,
            namespace: self.namespace.clone(),
            conventions: Since(Conventions { teardown_timeout: None, ..*self.conventions }),
            has_safe_defaults: self.has_safe_defaults,
            ..Self::default()
        }
    }
}

fn copy(task: &TaskDefinition) -> TaskDefinition {
    let nothing = || Json::new(&Value::Object(Map::new()));
    let action = match &task.action {
        Action::Work { kind, .. } => Action::Work { kind: kind.clone(), params: nothing() },
        Action::Workflow(call) => {
            Action::Workflow(Call { workflow: call.workflow.clone(), params: nothing(), ..*call })
        }
        Action::Noop | Action::Switch(_) | Action::Approval(_) | Action::Wait(_) => {
            task.action.clone()
        }
    };
    TaskDefinition {
        retry: task.retry.clone(),
        exit_codes: task.exit_codes,
        on_lost: task.on_lost,
        on_master_loss: task.on_master_loss,
        disconnect_grace: task.disconnect_grace,
        timeout: task.timeout,
        deadline: task.deadline,
        demand: task.demand.clone(),
        priority: task.priority,
        active_limits: task.active_limits,
        dispatch_timeout: task.dispatch_timeout,
        artifacts: task.artifacts.clone(),
        poll: task.poll,
        wait_deadline: task.wait_deadline,
        conduct: Since(Conduct {
            refuses_preemption: task.conduct.refuses_preemption,
            has_new_params: task.conduct.has_new_params,
            tracks_yarn: task.conduct.tracks_yarn,
            omits_previews: task.conduct.omits_previews,
            allows_background: task.conduct.allows_background,
            holds_by_default: task.conduct.holds_by_default,
            ..Conduct::default()
        }),
        ..TaskDefinition::new(task.id.clone(), action)
    }
}

/// Returns a name such as `load.3`. No task of the same file may have that id.
fn name_of_item(task: &Name, at: usize) -> Name {
    // Stored text: part of format 1, do not reword.
    task.with_suffix(&format!(".{at}"))
}

/// Validates the `for_each` settings of a task.
pub(super) fn check(task: &TaskDefinition) -> Result<(), DefinitionError> {
    let Some(each) = &task.for_each else { return Ok(()) };
    let broken = |why: Reason| {
        Err(DefinitionError::BadItems { id: task.id.clone(), why: why.stored_text() })
    };
    if matches!(task.action, Action::Switch(_)) {
        return broken(Reason::for_each_on_switch());
    }
    if each.parallel == Some(0) {
        return broken(Reason::for_each_without_parallelism());
    }
    let items = each.items.value().as_array().map_or(0, Vec::len);
    if items > ITEMS_MAX {
        return broken(Reason::too_many_items(items as u64, ITEMS_MAX as u64));
    }
    let bytes = each.items.as_str().len();
    if bytes > ITEMS_BYTES_MAX {
        return broken(Reason::items_too_large(bytes as u64, ITEMS_BYTES_MAX as u64));
    }
    let bytes = serde_json::to_string(&copy(task)).map_or(0, |text| text.len());
    if bytes > COPIED_BYTES_MAX {
        return broken(Reason::item_settings_too_large(bytes as u64, COPIED_BYTES_MAX as u64));
    }
    Ok(())
}
