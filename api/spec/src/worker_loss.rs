//! The policies for a task whose worker is lost or cannot reach a leader.

use quorate_model::DurationMs;
use quorate_model::workflow::{Action, OnLost, OnMasterLoss, TaskDefinition, WorkKind};

use crate::diagnostic::Code;
use crate::section::{Fields, Item, Reader};

/// Reads `on_master_loss` and `disconnect_grace`. Each default applies only if its key is among
/// `keys`. A grace of the task's own overrides a default of `continue`.
pub(crate) fn without_leader<'n>(
    reader: &mut Reader<'n>,
    fields: &Fields<'n, '_>,
    keys: &[&str],
    (default_policy, default_grace): (OnMasterLoss, Option<DurationMs>),
) -> (OnMasterLoss, Option<DurationMs>) {
    let policy = fields.get("on_master_loss").map(|item| on_master_loss(reader, item));
    let Some(item) = fields.get("disconnect_grace") else {
        let inherited = keys.contains(&"on_master_loss").then_some(default_policy);
        let policy = policy.or(inherited).unwrap_or_default();
        let applies = policy == OnMasterLoss::Stop && keys.contains(&"disconnect_grace");
        return (policy, default_grace.filter(|_| applies));
    };
    let (grace, place) = (reader.duration(item), item.node.place);
    if policy == Some(OnMasterLoss::Continue) {
        let message = "`disconnect_grace` conflicts with `on_master_loss: continue`".to_owned();
        let help = "remove one of them; `continue` keeps the task running without a time limit";
        reader.report.error_with_help(Code::Conflict, place, &item.path, message, help);
    } else if grace > Some(TaskDefinition::GRACE_MAX) {
        let message = "`disconnect_grace` is too long".to_owned();
        reader.report.error_with_help(Code::Limit, place, &item.path, message, "use 24h or less");
    }
    (OnMasterLoss::Stop, grace)
}

/// Sets `on_lost`. Without that key, only `retry` allows a repeat of an unknown outcome.
pub(crate) fn resolve<'n>(
    reader: &mut Reader<'n>,
    fields: &Fields<'n, '_>,
    default: Option<OnLost>,
    task: &mut TaskDefinition,
) {
    // The next attempt finds the job at its status URL, and does not start it again.
    let is_taken_over = matches!(&task.action, Action::Work { kind, params }
        if WorkKind::Http.is(kind.as_str()) && !params.value()["job"].is_null());
    let declared = fields.get("on_lost").map(|item| on_lost(reader, item)).or(default);
    let allowed = (task.retry.covers_loss() || is_taken_over).then_some(OnLost::Retry);
    let policy = declared.or(allowed);
    task.conduct.0.holds_by_default.0 = policy.is_none();
    task.on_lost = policy.unwrap_or(OnLost::Hold);
}

/// `on_master_loss: continue`.
fn on_master_loss<'n>(reader: &mut Reader<'n>, item: Item<'n, '_>) -> OnMasterLoss {
    const CHOICES: [(&str, OnMasterLoss); 2] =
        [("stop", OnMasterLoss::Stop), ("continue", OnMasterLoss::Continue)];
    reader.one_of(item, &CHOICES, "value for `on_master_loss`")
}

/// `on_lost: hold`.
pub(crate) fn on_lost<'n>(reader: &mut Reader<'n>, item: Item<'n, '_>) -> OnLost {
    const CHOICES: [(&str, OnLost); 3] =
        [("retry", OnLost::Retry), ("fail", OnLost::Fail), ("hold", OnLost::Hold)];
    reader.one_of(item, &CHOICES, "value for `on_lost`")
}
