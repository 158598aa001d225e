//! Rejects secrets in templates whose result would be visible.

use quorate_expression::words;
use quorate_model::workflow::{Action, ParamKind};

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

/// Finds a secret parameter that is alone in a `${{ }}`, where it evaluates to the secret's value.
fn secret_in_script<'t>(scope: &Scope<'_>, template: &Template<'t>) -> Option<&'t str> {
    if !matches!(template.role, Role::Script(_) | Role::Shell(_)) {
        return None;
    }
    let blocks = words::blocks(template.text).into_iter();
    let mut params = blocks.filter_map(|(_, inner)| inner.trim().strip_prefix("params."));
    params.find(|param| scope.kind_of(param) == Some(ParamKind::Secret))
}
