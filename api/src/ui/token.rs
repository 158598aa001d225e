//! The API tokens page.

use askama::Template;
use axum::http::Method;
use quorate_model::{Name, Role};
use serde_json::{Value, json};

use super::api::Trouble;
use super::dress::{Drawn, draw};
use super::form::{Form, back_to};
use super::mark;
use super::visit::Visit;
use crate::answer::At;
use crate::error::Problem;
use crate::page::Page;
use crate::view::{NewToken, TokenView};

#[derive(Template)]
#[template(path = "tokens.html")]
struct TokensPage<'a> {
    visit: &'a Visit,
    tokens: Page<TokenView>,
    /// A token that was just created. Its value is shown only this once.
    made: Option<NewToken>,
    problem: Option<Box<Problem>>,
}

impl TokensPage<'_> {
    fn roles() -> [Role; 4] {
        Role::ALL
    }
}

async fn show(visit: &Visit, made: Result<Option<NewToken>, Trouble>) -> Drawn {
    let tokens = visit.get("/v1/tokens", &[("limit", "1000")]).await?;
    let (made, problem) = match made {
        Ok(made) => (made, None),
        Err(Trouble(problem)) => (None, Some(problem)),
    };
    draw(&TokensPage { visit, tokens, made, problem })
}

/// `GET /tokens`.
pub(super) async fn list(visit: Visit) -> Drawn {
    show(&visit, Ok(None)).await
}

/// `POST /tokens`: creates a token.
pub(super) async fn create(visit: Visit, form: Form) -> Drawn {
    let patterns = form.one("workflows").split([',', ' ']).filter(|pattern| !pattern.is_empty());
    let patterns: Vec<&str> = patterns.collect();
    let expires = Some(form.one("expires_in")).filter(|span| !span.is_empty());
    #[rustfmt::skip]
    let body = json!({
        "name": form.one("name"), "role": form.one("role"), "workflows": patterns,
        "expires_in": expires,
    });
    let made = visit.console.api.send(Method::POST, "/v1/tokens", &[], &body).await;
    show(&visit, made.map(Some)).await
}

/// `POST /tokens/{name}/revoke`.
pub(super) async fn revoke(At(name): At<Name>, visit: Visit) -> Drawn {
    let path = format!("/v1/tokens/{name}");
    visit.console.api.send::<Value>(Method::DELETE, &path, &[], &Value::Null).await?;
    Ok(back_to("/tokens"))
}
