//! Decides who may answer an approval.

use quorate_model::Name;
use quorate_model::workflow::Approval;
use quorate_wire::error::Code;

use crate::server::caller::Caller;
use crate::server::error::ApiError;

/// Rejects a caller who is not an approver. Admins of the workflow's namespace may always respond,
/// since they could create any token. When authentication is off, every caller is an admin.
pub(crate) fn check_approver(
    approval: &Approval,
    caller: &Caller,
    workflow: &Name,
) -> Result<(), ApiError> {
    let (who, approvers) = (&caller.asker.who, &approval.approvers);
    if approvers.is_empty() || caller.is_admin_of(workflow) || caller.is_listed(approvers) {
        return Ok(());
    }
    let detail = format!(
        "only {} or an admin may respond to this approval, not {who}",
        approvers.join(", ")
    );
    Err(ApiError::new(Code::Forbidden, detail))
}
