//! Sign-in and sign-out. Every page shows the sign-in form to a user who is not signed in.
//!
//! The browser stores the token itself in an `HttpOnly` cookie. The server therefore keeps no login
//! state, and a login works on every node for as long as the token is valid.

use askama::Template;
use axum::extract::State;
use axum::http::StatusCode;
use axum::http::request::Parts;
use axum::response::{IntoResponse, Response};

use super::Console;
use super::api::Trouble;
use super::dress::{Drawn, draw};
use super::form::{Form, back_to};
use super::visit::remember;
use crate::error::Problem;
use crate::gate::COOKIE;
use crate::site::cookie;
use crate::view::CallerView;

#[derive(Template)]
#[template(path = "door.html")]
struct DoorPage<'a> {
    /// The page to return to after sign-in.
    back: &'a str,
    /// Why the user's token was rejected. Empty if there was no token.
    fault: &'a str,
}

impl DoorPage<'_> {
    fn draw(&self) -> Drawn {
        Ok((StatusCode::UNAUTHORIZED, draw(self)?).into_response())
    }
}

/// Renders the sign-in form in place of the requested page.
pub(super) fn ask(parts: &Parts, why: &Problem) -> Drawn {
    let has_token = cookie(&parts.headers, COOKIE).is_some();
    let back = if parts.method.is_safe() { parts.uri.path_and_query() } else { None };
    let back = back.map_or("/", |path| path.as_str());
    DoorPage { back, fault: if has_token { &why.detail } else { "" } }.draw()
}

/// `POST /sign-in`.
pub(super) async fn sign_in(State(console): State<Console>, form: Form) -> Drawn {
    let (token, back) = (form.one("token").trim(), form.one("back"));
    let api = console.api.with_token(Some(token));
    match api.get::<CallerView>("/v1/auth/me", &[]).await {
        Ok(_) => {
            let mut response = back_to(back);
            remember(&mut response, COOKIE, token);
            Ok(response)
        }
        Err(Trouble(why)) => DoorPage { back, fault: &why.detail }.draw(),
    }
}

/// `POST /sign-out`.
pub(super) async fn sign_out() -> Response {
    let mut response = back_to("/");
    remember(&mut response, COOKIE, "");
    response
}
