//! Finds what would break if a variable, an environment or a secret were deleted.

use std::collections::BTreeSet;

use quorate_model::plan::{self, Reads};
use quorate_model::workflow::Definition;
use quorate_model::{Name, SettingKind, State};
use quorate_wire::error::Code;

use crate::channel::secrets_of;
use crate::server::caller::Caller;
use crate::server::error::ApiError;

/// The most users that an error names.
const NAMED_MAX: usize = 3;

/// Returns the settings of a kind that a definition names, itself or through its environments.
fn named_by(state: &State, kind: SettingKind, definition: &Definition) -> BTreeSet<String> {
    let selected = definition.tasks.iter().map(|task| &task.environment);
    let selected = selected.chain([&definition.environment]).flatten();
    if kind == SettingKind::Secret {
        return plan::secrets_named_by(state, definition);
    } else if kind == SettingKind::Environment {
        return selected.cloned().collect();
    }
    let stored = selected.filter_map(|name| {
        state.find_setting(SettingKind::Environment, &definition.namespace, name)?.1.value.env()
    });
    let defaults = definition.params.values().filter_map(|it| it.default.as_ref());
    let defaults = defaults.filter_map(|it| Some(Reads::of_template(it.value().as_str()?)));
    let tasks = definition.tasks.iter().map(|task| Reads::of_task(definition, task));
    let of_stored = stored.flat_map(|env| env.values()).map(|it| Reads::of_template(it));
    let all = tasks.chain(defaults).chain(of_stored).fold(Reads::default(), Reads::merged);
    all.names("vars").map(str::to_owned).collect()
}

/// Refuses the deletion of a setting that a workflow, a connection or a channel names.
pub(crate) fn check_unused(
    state: &State,
    caller: &Caller,
    (kind, name): (SettingKind, &Name),
) -> Result<(), ApiError> {
    let is_meant = |owner: &Name| {
        let found = state.find_setting(kind, &owner.namespace(), name.local_str());
        found.is_some_and(|(stored, _)| stored == name)
    };
    let workflows = state.workflows().iter().filter(|(owner, workflow)| {
        let definition = state.definition(workflow.latest().1.definition);
        is_meant(owner) && named_by(state, kind, definition).contains(name.local_str())
    });
    let mut users = Vec::from_iter(
        workflows.map(|(it, _)| caller.may_read(it).then(|| format!("workflow {it}"))),
    );
    for other in [SettingKind::Connection, SettingKind::Channel] {
        for (owner, setting) in state.settings(other).iter().filter(|_| kind == SettingKind::Secret)
        {
            let password = setting.value.connection().and_then(|it| it.secret.as_ref());
            let options = state.channel(owner.as_str()).filter(|_| other == SettingKind::Channel);
            let is_named = password.is_some_and(|it| it.local_str() == name.local_str())
                || options.is_some_and(|it| secrets_of(&it.options).contains(name.local_str()));
            if is_named && is_meant(owner) {
                users.push(
                    caller.role_in(owner.namespace_str()).map(|_| format!("{other} {owner}")),
                );
            }
        }
    }
    if users.is_empty() {
        return Ok(());
    }
    let mut named = Vec::from_iter(users.iter().flatten().take(NAMED_MAX).cloned());
    named
        .extend((users.len() > named.len()).then(|| format!("{} more", users.len() - named.len())));
    let detail =
        format!("{kind} {name} is used by {}; to delete it anyway, pass --force", named.join(", "));
    Err(ApiError::new(Code::SettingInUse, detail))
}
