//! Checks that users, sessions and tokens share.

use quorate_model::{Identity, Name, Namespace, Role, Salt, WorkflowPattern};
use quorate_wire::error::Code;
use quorate_wire::request::Password;
use quorate_wire::time::now;

use crate::server::body::check_plain;
use crate::server::error::ApiError;
use crate::server::request::RequestContext;
use crate::server::roles;

/// Returns the salt of the user's password if `password` is right. An unknown user takes the same
/// path as a wrong password, and both count against the rate limit.
pub(crate) async fn verify_password(
    context: &RequestContext,
    user: &str,
    password: Password,
) -> Result<Option<Salt>, ApiError> {
    let app = &context.app;
    // Every spelling of a name must share its limit.
    let name = user.parse::<Name>().ok();
    let key = name.as_ref().map_or("", Name::as_str);
    let attempt = app.throttle.begin_sign_in(&context.caller.asker.from, key)?;
    app.backend.catch_up().await?;
    let stored = app.with_state(|state| Some(state.users().get(key)?.password.clone()));
    if !app.hasher.verify(password, stored.as_ref()).await? {
        return Ok(None);
    }
    attempt.succeeded();
    Ok(stored.map(|hash| hash.salt))
}

/// The patterns of a token or user apply wherever its own role does, so they name no namespace.
pub(crate) fn check_patterns(
    workflows: &[WorkflowPattern],
    readable: &[WorkflowPattern],
) -> Result<(), ApiError> {
    workflows.iter().try_for_each(|pattern| check_plain("workflows", pattern))?;
    readable.iter().try_for_each(|pattern| check_plain("readable", pattern))
}

/// Refuses to take the role from `who` if that is the caller, and the cluster has no other admin.
/// Any other caller who may do so is an admin, and stays one.
pub(crate) async fn check_other_admin(context: &RequestContext, who: &str) -> Result<(), ApiError> {
    let RequestContext { app, caller, .. } = context;
    if caller.asker.who != who || !caller.is_cluster_admin() {
        return Ok(());
    }
    app.backend.catch_up().await?;
    let has_other = app.with_state(|state| {
        let mut tokens = state
            .tokens()
            .iter()
            .filter(|(name, token)| name.as_str() != who && !token.has_expired(now()));
        let users =
            state.users().iter().map(|(name, it)| (Identity::Local(name.clone()), &it.grant));
        // The people of a directory or a provider are known only by their sessions.
        let sessions = state.login_sessions().values().filter(|it| !it.has_expired(now()));
        let mut people = users.chain(sessions.map(|it| (it.identity.clone(), &it.grant)));
        tokens.any(|(_, it)| {
            roles::of_token(state, it).get(&Namespace::DEFAULT) == Some(&Role::Admin)
        }) || people
            .any(|(it, grant)| it.to_string() != who && grant.default_role() == Some(Role::Admin))
    });
    let detail = || format!("{who} is the last admin of the cluster; create another admin first");
    has_other.then_some(()).ok_or_else(|| ApiError::new(Code::Conflict, detail()))
}
