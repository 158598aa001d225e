//! Rejects secrets in templates whose result would be visible.

use std::collections::BTreeMap;

use quorate_expression::{Piece, pieces_with};
use quorate_model::Name;
use quorate_model::workflow::{Action, Param, ParamKind};

use crate::diagnostic::{Code, Diagnostic};
use crate::name;
use crate::section::Reader;
use crate::template::{Role, Scope, Template};
use crate::warning::Warning;

/// Reports a secret that the template would expose.
pub(crate) fn check(reader: &mut Reader<'_>, scope: &Scope<'_>, template: &Template<'_>) {
    let is_work = |task: usize| {
        let found = scope.tasks.get(task);
        found.is_none_or(|task| matches!(task.action, Action::Work { .. }) || task.poll.is_some())
    };
    let why = match template.role {
        Role::WorkflowEnv => return,
        Role::Env(task) if is_work(task) => return,
        Role::Script(_) | Role::Shell(_) => {
            "anyone who can list the machine's processes could read the script"
        }
        Role::Env(_)
        | Role::Items(_)
        | Role::Condition(_)
        | Role::Output
        | Role::Default
        | Role::ConcurrencyKey => "the result is not kept secret",
    };
    let (secret, help) = if let Some(secret) = quorate_expression::secrets(template.text).next() {
        (secret, format!("add `secrets: [{secret}]` to the task and use \"${secret}\""))
    } else if let Some(param) = secret_in_script(scope, template) {
        let name = name::variable_for(param);
        (param, format!("add `env: {{{name}: \"${{{{ params.{param} }}}}\"}}` and use \"${name}\""))
    } else {
        return;
    };
    let message = format!("secret `{secret}` cannot be used here: {why}");
    let found = if is_container_argument(template) {
        Diagnostic::remark(Warning::SecretInArgument, message)
    } else {
        Diagnostic::error(Code::BadValue, message)
    };
    template.report(reader, found.with_help(help), secret);
}

/// Whether the template is a container's image or command. Release 0.1.0 accepted secrets there,
/// so the file stays valid, and the worker refuses the task.
fn is_container_argument(template: &Template<'_>) -> bool {
    let key = template.pointer.split_once("/docker/").and_then(|(_, rest)| rest.split('/').next());
    matches!(key, Some("image" | "command" | "args"))
}

fn secret_in_script<'s>(scope: &Scope<'s>, template: &Template<'s>) -> Option<&'s str> {
    let is_script = matches!(template.role, Role::Script(_) | Role::Shell(_));
    is_script.then(|| first_secret(scope.params, template.text)).flatten()
}

/// Finds a placeholder as the renderer does: a secret, or a secret parameter alone in a `${{ }}`.
pub(crate) fn first_secret<'t>(
    params: &'t BTreeMap<Name, Param>,
    text: &'t str,
) -> Option<&'t str> {
    let named = |expression: &str| {
        let (name, param) = params.get_key_value(expression.strip_prefix("params.")?)?;
        (param.kind == ParamKind::Secret).then_some(name.as_str())
    };
    pieces_with(text, named).into_iter().find_map(|piece| match piece {
        Piece::Secret(name) => Some(name),
        Piece::Text(_) => None,
    })
}
