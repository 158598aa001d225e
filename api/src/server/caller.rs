//! The caller of a request. The middleware builds it, and the modules that check it add its methods.

use std::collections::BTreeMap;
use std::sync::Arc;

use quorate_model::{Actor, Fence, LoginSession, Name, Namespace, Role, WorkflowPattern};

pub(crate) type Roles = BTreeMap<Namespace, Role>;

/// The caller's identity and permissions.
#[derive(Clone, Debug, Default)]
pub(crate) struct Caller {
    pub(crate) asker: Actor,
    pub(crate) roles: Roles,
    /// The route's minimum role. `None` on a public route, which authorizes the request itself.
    pub(crate) required: Option<Role>,
    pub(crate) selection: Selection,
    /// Workflows that the caller may change. Empty means all that it may read.
    pub(crate) workflows: Vec<WorkflowPattern>,
    /// If not empty, the caller may read only these workflows and those in `workflows`.
    pub(crate) readable: Vec<WorkflowPattern>,
    /// The session of a signed-in user. `None` for an API token.
    pub(crate) session: Option<Arc<LoginSession>>,
    /// Set if the caller is a task with `api_access`.
    pub(crate) attempt: Option<Arc<AttemptCaller>>,
}

#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) enum Selection {
    /// `default`, for a client that names no namespace.
    #[default]
    Unstated,
    One(Namespace),
    /// Lists show every readable namespace, and bare names are in `default`.
    All,
}

/// An attempt that was running when its request arrived.
#[derive(Debug)]
pub(crate) struct AttemptCaller {
    pub(crate) fence: Fence,
    pub(crate) workflow: Name,
}
