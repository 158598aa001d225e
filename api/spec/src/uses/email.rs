//! The rules for a task whose template has `builtin: email`.

use quorate_model::workflow::{Action, RetryCause, TaskDefinition, WorkKind};

use super::call::{Builtin, Call};
use crate::diagnostic::Code;
use crate::section::{Fields, Item, Reader};

/// The name of the shipped template. Projects had their own before it existed, and those win.
pub(super) const NAME: &str = "email";

/// The project file that replaces the shipped template.
pub(crate) const OWN_FILE: &str = "templates/email.yaml";

/// The exit code of a failure that is temporary, and after which the server does not have the mail.
const NOT_SENT: i32 = 75;

/// The inputs that describe a result.
const OF_RESULT: [&str; 6] = ["columns", "numbers", "format", "table_rows", "filename", "if_empty"];

/// Checks the inputs that depend on each other. `defaults` has the template's own values.
pub(super) fn check(
    reader: &mut Reader<'_>,
    fields: &Fields<'_, '_>,
    uses: Item<'_, '_>,
    (call, defaults): (&Call, &Call),
) {
    let mut report = |code, message: String, help: &str| {
        reader.report.error_with_help(code, uses.node.place, &uses.path, message, help);
    };
    if !fields.has("connection") {
        let help = "add `connection: mail` next to `uses`, and run \
                    `quorate connection set mail smtp://HOST --user USER --password-stdin`";
        report(Code::MissingKey, format!("`{}` needs a mail server", call.template), help);
    }
    let is_set = |name: &&str| call.with.get(*name) != defaults.with.get(*name);
    match ["rows", "csv"].into_iter().filter(is_set).count() {
        0 => {
            if let Some(name) = OF_RESULT.into_iter().find(is_set) {
                let help = "set the input `rows` or `csv`";
                report(Code::Conflict, format!("the input `{name}` needs a result"), help);
            }
        }
        1 => {}
        _ => {
            let message = "`rows` and `csv` cannot be used together".to_owned();
            report(Code::Conflict, message, "list the file under `attach`");
        }
    }
}

/// Keeps a mail from going out twice. Only the task's own keys allow that, because `defaults` are
/// written for work that can be repeated. Returns whether the task sends a mail.
pub(crate) fn send_once(fields: &Fields<'_, '_>, task: &mut TaskDefinition) -> bool {
    let is_email = matches!(&task.action, Action::Work { kind, params }
        if WorkKind::Uses.is(kind.as_str()) && Builtin::of(&params.value()) == Some(Builtin::Email));
    if !is_email {
        return false;
    }
    task.conduct.0.refuses_preemption |= !fields.has("preemptible");
    if task.retry.limit > 0 && (task.retry.on.is_empty() || !fields.has("retry")) {
        task.retry.on = vec![RetryCause::ExitCode(NOT_SENT)];
    }
    true
}
