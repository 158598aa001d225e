//! Sign-in and sign-out. Every page shows the sign-in form to a user who is not signed in.
//!
//! The browser stores the token itself in an `HttpOnly` cookie. The server therefore keeps no login
//! state, and a login works on every node for as long as the token is valid.

use askama::Template;
use axum::extract::State;
use axum::http::StatusCode;
use axum::http::request::Parts;
use axum::response::{IntoResponse, Response};
use quorate_wire::error::Problem;
use quorate_wire::view::CallerView;

use super::Console;
use super::api::PageError;
use super::context::set_cookie;
use super::form::{Form, back_to};
use super::render::{PageResult, render};
use crate::server::middleware::auth::COOKIE;
use crate::server::middleware::csrf::cookie;

#[derive(Template)]
#[template(path = "login.html")]
struct LoginPage<'a> {
    /// The page to return to after sign-in.
    back: &'a str,
    /// Why the user's token was rejected. Empty if there was no token.
    fault: &'a str,
}

impl LoginPage<'_> {
    fn respond(&self) -> PageResult {
        Ok((StatusCode::UNAUTHORIZED, render(self)?).into_response())
    }
}

/// Renders the sign-in form in place of the requested page.
pub(crate) fn prompt(parts: &Parts, why: &Problem) -> PageResult {
    let has_token = cookie(&parts.headers, COOKIE).is_some();
    let back = if parts.method.is_safe() { parts.uri.path_and_query() } else { None };
    let back = back.map_or("/", |path| path.as_str());
    LoginPage { back, fault: if has_token { &why.detail } else { "" } }.respond()
}

/// `POST /sign-in`.
pub(crate) async fn sign_in(State(console): State<Console>, form: Form) -> PageResult {
    let (token, back) = (form.one("token").trim(), form.one("back"));
    let api = console.api.with_token(Some(token));
    match api.get::<CallerView>("/v1/auth/me", &[]).await {
        Ok(_) => {
            let mut response = back_to(back);
            set_cookie(&mut response, COOKIE, token);
            Ok(response)
        }
        Err(PageError(why)) => LoginPage { back, fault: &why.detail }.respond(),
    }
}

/// `POST /sign-out`.
pub(crate) async fn sign_out() -> Response {
    let mut response = back_to("/");
    set_cookie(&mut response, COOKIE, "");
    response
}
