//! Checks that users, sessions and tokens share.

use quorate_model::{Name, Salt, WorkflowPattern};
use quorate_wire::request::Password;

use crate::server::body::check_plain;
use crate::server::error::ApiError;
use crate::server::request::RequestContext;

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
