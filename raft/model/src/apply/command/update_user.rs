//! Change a user's permissions.

use serde::{Deserialize, Serialize};

use crate::format::Since;
use crate::state::State;
use crate::types::account::Grant;
use crate::types::id::Name;
use crate::types::rejection::Rejection;
use crate::types::reply::Reply;
use crate::types::token::{Role, WorkflowPattern};

/// Replaces the parts of a user's [`Grant`] that are set. Any change ends the user's sessions.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct UpdateUser {
    /// Must exist.
    pub name: Name,
    /// See [`Grant::role`].
    pub role: Option<Role>,
    /// See [`Grant::workflows`].
    pub workflows: Option<Vec<WorkflowPattern>>,
    /// See [`Grant::readable`].
    pub readable: Option<Vec<WorkflowPattern>>,
    /// See [`Grant::groups`].
    pub groups: Option<Vec<String>>,
    /// Whether to remove the role and its patterns first; see [`Grant::without_role`].
    #[serde(default, skip_serializing_if = "Since::is_omitted")]
    pub removes_role: Since<3, bool>,
}

impl UpdateUser {
    pub(super) fn apply(self, state: &mut State) -> Result<Reply, Rejection> {
        let Self { name, role, workflows, readable, groups, removes_role } = self;
        let accounts = &mut state.accounts.0;
        let user = accounts.user_mut(&name)?;
        let before = user.grant.clone();
        let lacks_role = *removes_role || before.default_role().is_none();
        let before =
            if lacks_role { Grant { groups: before.groups, ..Grant::default() } } else { before };
        let grant = Grant {
            role: role.unwrap_or(before.role),
            workflows: workflows.unwrap_or(before.workflows),
            readable: readable.unwrap_or(before.readable),
            groups: groups.unwrap_or(before.groups),
        };
        let grant =
            if lacks_role && role.is_none() { Grant::without_role(grant.groups) } else { grant };
        grant.check()?;
        if grant != user.grant {
            user.grant = grant;
            accounts.sign_out(name);
        }
        Ok(Reply::Done)
    }
}
