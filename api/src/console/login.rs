//! Sign-in and sign-out. Every page shows the sign-in form to a user who is not signed in.
//!
//! The browser stores the token of a session, or an API token, in an `HttpOnly` cookie. Both are
//! in the replicated state, so a sign-in works on every node.

use askama::Template;
use axum::extract::State;
use axum::http::request::Parts;
use axum::http::{Method, StatusCode};
use axum::response::{IntoResponse, Response};
use quorate_wire::encoding::percent_encode;
use quorate_wire::error::{Code, Problem};
use quorate_wire::view::{CallerView, NewSession};
use serde_json::{Value, json};

use super::Console;
use super::api::{Api, PageError};
use super::context::{set_cookie, set_cookie_for};
use super::form::{Form, back_to};
use super::render::{PageResult, render};
use super::translate::Translate;
use crate::server::middleware::auth::COOKIE;
use crate::server::middleware::csrf::cookie;

#[derive(Template)]
#[template(path = "login.html")]
struct LoginPage<'a> {
    /// The page to return to after sign-in.
    back: &'a str,
    /// Why the last attempt failed. Empty if there was none.
    fault: &'a str,
    /// Whether the cluster has local users or a directory.
    has_users: bool,
    /// The link that starts a sign-in through the provider.
    oidc_url: Option<String>,
}

/// Renders the sign-in form.
pub(crate) fn show_form(console: &Console, back: &str, fault: &str) -> PageResult {
    let has_users = console.app.accepts_passwords();
    let oidc_url = console.app.sign_in.oidc_url();
    let oidc_url = oidc_url.map(|url| format!("{url}?back={}", percent_encode(back)));
    let page = LoginPage { back, fault, has_users, oidc_url };
    Ok((StatusCode::UNAUTHORIZED, render(&page)?).into_response())
}

#[derive(Template)]
#[template(path = "no_access.html")]
struct NoAccessPage<'a> {
    problem: &'a Problem,
}

/// Renders the page of a user who is signed in, but may read nothing.
pub(crate) fn without_access(problem: &Problem) -> PageResult {
    Ok((StatusCode::FORBIDDEN, render(&NoAccessPage { problem })?).into_response())
}

/// Renders the sign-in form in place of the requested page. `why` is the authentication error.
/// `refusal` is shown instead, if signing in would not help.
pub(crate) fn prompt(
    console: &Console,
    parts: &Parts,
    why: &Problem,
    refusal: Option<&str>,
) -> PageResult {
    let has_token = cookie(&parts.headers, COOKIE).is_some();
    let back = if parts.method.is_safe() { parts.uri.path_and_query() } else { None };
    let back = back.map_or("/", |path| path.as_str());
    let fault = if has_token { why.detail.as_str() } else { "" };
    let mut response = show_form(console, back, refusal.unwrap_or(fault))?;
    // Otherwise each further request with the dead token would count as a failed attempt.
    if has_token && why.code == Code::Unauthorized.text() {
        set_cookie(&mut response, COOKIE, "");
    }
    Ok(response)
}

/// `POST /sign-in`: signs in with a user name and password, or with an API token.
pub(crate) async fn sign_in(
    State(console): State<Console>,
    parts: Parts,
    form: Form,
) -> PageResult {
    let (user, token, back) = (form.one("user").trim(), form.one("token").trim(), form.one("back"));
    if !user.is_empty() {
        let login = json!({"user": user, "password": form.one("password")});
        return open_session(&console, &parts, &login, back).await;
    }
    let api = console.api.on_behalf_of(&parts).with_token(Some(token));
    match api.get::<CallerView>("/v1/auth/me", &[]).await {
        Ok(_) => {
            let mut response = back_to(back);
            set_cookie(&mut response, COOKIE, token);
            Ok(response)
        }
        Err(PageError(why)) => show_form(&console, back, &why.detail),
    }
}

/// Creates a session and redirects to `back`, or shows the form with the error.
pub(crate) async fn open_session(
    console: &Console,
    parts: &Parts,
    login: &Value,
    back: &str,
) -> PageResult {
    let api = console.api.on_behalf_of(parts);
    match api.send::<NewSession>(Method::POST, "/v1/sessions", &[], login).await {
        Ok(session) => {
            let mut response = back_to(back);
            let seconds = console.app.sign_in.session_lifetime.as_secs().max(1);
            set_cookie_for(&mut response, COOKIE, &session.token.0, seconds);
            Ok(response)
        }
        Err(PageError(why)) => show_form(console, back, &why.detail),
    }
}

/// `POST /sign-out`: ends the session, and removes the cookie even if that fails.
pub(crate) async fn sign_out(State(console): State<Console>, parts: Parts) -> Response {
    let mut response = match end_session(&console.api.on_behalf_of(&parts)).await {
        Err(PageError(why)) if why.code != Code::Unauthorized.text() => {
            let fault = format!("signed out, but the session was not revoked: {}", why.detail);
            show_form(&console, "/", &fault).into_response()
        }
        Ok(()) | Err(_) => back_to("/"),
    };
    set_cookie(&mut response, COOKIE, "");
    response
}

async fn end_session(api: &Api) -> Result<(), PageError> {
    let me: CallerView = api.get("/v1/auth/me", &[]).await?;
    let Some(id) = me.session else { return Ok(()) };
    api.send(Method::DELETE, &format!("/v1/sessions/{id}"), &[], &Value::Null).await
}
