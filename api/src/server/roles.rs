//! A caller's role in each namespace.
//!
//! A token has one role, in the namespaces that it names. A person has the role of the sign-in in
//! `default`, and other roles as a member of namespaces. An admin of `default` is a cluster admin.

use quorate_model::{LogIndex, LoginSession, Name, Namespace, Role, State, Token};
use quorate_wire::error::Code;

use super::caller::{Caller, Roles};
use super::error::ApiError;

/// The most namespaces that an error suggests.
const SUGGESTED_MAX: usize = 5;

pub(crate) fn of_cluster_admin() -> Roles {
    [(Namespace::DEFAULT, Role::Admin)].into()
}

pub(crate) fn of_token(state: &State, token: &Token) -> Roles {
    if *token.views_all {
        return state.namespaces().map(|(name, _)| (name.clone(), Role::Viewer)).collect();
    }
    if token.namespaces.is_empty() {
        return [(Namespace::DEFAULT, token.role)].into();
    }
    let highest = |name: &Namespace| if name.is_default() { Role::Author } else { Role::Admin };
    token.namespaces.iter().map(|name| (name.clone(), token.role.min(highest(name)))).collect()
}

pub(crate) fn of_session(state: &State, session: &LoginSession) -> Roles {
    let LoginSession { identity, grant, .. } = session;
    if grant.default_role() == Some(Role::Admin) {
        return of_cluster_admin();
    }
    let roles = state.namespaces().filter_map(|(name, record)| {
        let role = if name.is_default() {
            grant.default_role()
        } else {
            record.role_of(identity, &grant.groups)
        };
        role.map(|role| (name.clone(), role))
    });
    roles.collect()
}

/// Whether the cluster has objects outside `default`.
pub(crate) fn is_divided(state: &State) -> bool {
    state.namespaces().nth(1).is_some() || !state.deleted_namespaces().is_empty()
}

/// Returns the entry that created a namespace, which distinguishes it from an earlier one with the
/// same name. It is zero for `default`.
pub(crate) fn creation_of(state: &State, name: &Namespace) -> LogIndex {
    state.namespace(name.as_str()).map(|record| record.created.index).unwrap_or_default()
}

impl Caller {
    pub(crate) fn is_cluster_admin(&self) -> bool {
        self.roles.get(Namespace::DEFAULT.as_str()) == Some(&Role::Admin)
    }

    pub(crate) fn role_in(&self, namespace: &str) -> Option<Role> {
        if self.is_cluster_admin() { Some(Role::Admin) } else { self.roles.get(namespace).copied() }
    }

    /// Whether the caller is an admin of the namespace that owns an object.
    pub(crate) fn is_admin_of(&self, name: &Name) -> bool {
        self.role_in(name.namespace_str()) == Some(Role::Admin)
    }

    /// Returns the caller without the namespaces in which it is less than an author.
    pub(crate) fn as_author(&self) -> Self {
        let mut author = self.clone();
        author.roles.retain(|_, role| *role >= Role::Author);
        author
    }

    /// Requires the route's role in a namespace. The error does not reveal whether that exists.
    pub(crate) fn check_role(&self, namespace: &str) -> Result<(), ApiError> {
        let given = self.role_in(namespace);
        let Some(role) = self.required.filter(|role| given < Some(*role)) else { return Ok(()) };
        let (who, is_default) = (self.describe(), namespace == Namespace::DEFAULT.as_str());
        let detail = match given {
            Some(given) => {
                let place =
                    if is_default { String::new() } else { format!(" in namespace {namespace}") };
                format!(
                    "this request requires the {role} role, but {who} has the {given} role{place}"
                )
            }
            None if self.roles.is_empty() => {
                format!("{who} has no role; ask an admin to add you to a namespace")
            }
            None => {
                let own: Vec<_> =
                    self.roles.keys().map(Namespace::as_str).take(SUGGESTED_MAX).collect();
                let own = own.join(" or ");
                format!("{who} has no role in namespace {namespace}; select {own} with --namespace")
            }
        };
        Err(ApiError::new(Code::Forbidden, detail))
    }

    /// Requires the route's role in at least one namespace.
    pub(crate) fn check_role_anywhere(&self) -> Result<(), ApiError> {
        self.check_role(self.home().as_str())
    }

    /// Returns the selected namespace if the caller has the route's role there, and otherwise the
    /// namespace with the caller's highest role.
    pub(crate) fn home(&self) -> &Namespace {
        let selected = self.namespace();
        let best = self.roles.iter().max_by_key(|(name, role)| (**role, *name == selected));
        best.filter(|_| self.role_in(selected.as_str()) < self.required).map_or(selected, |it| it.0)
    }

    /// Refuses everyone but a cluster admin. `action` completes "only a cluster admin may".
    pub(crate) fn check_cluster_admin(&self, action: &str) -> Result<(), ApiError> {
        if self.is_cluster_admin() {
            return Ok(());
        }
        let detail =
            format!("only a cluster admin may {action}, and {} is not one", self.describe());
        Err(ApiError::new(Code::Forbidden, detail))
    }
}
