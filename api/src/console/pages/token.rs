//! The API tokens page.

use askama::Template;
use axum::http::Method;
use quorate_model::{Name, Role};
use quorate_wire::error::Problem;
use quorate_wire::page::Page;
use quorate_wire::view::{NewToken, TokenView};
use serde_json::{Value, json};

use crate::console::api::PageError;
use crate::console::context::PageContext;
use crate::console::form::{Form, back_to};
use crate::console::render::{PageResult, render};
use crate::console::translate::Translate;
use crate::console::widgets;
use crate::server::request::Path;

#[derive(Template)]
#[template(path = "tokens.html")]
struct TokensPage<'a> {
    context: &'a PageContext,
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

async fn show(context: &PageContext, made: Result<Option<NewToken>, PageError>) -> PageResult {
    let tokens = context.get("/v1/tokens", &[("limit", "1000")]).await?;
    let (made, problem) = match made {
        Ok(made) => (made, None),
        Err(PageError(problem)) => (None, Some(problem)),
    };
    render(&TokensPage { context, tokens, made, problem })
}

/// `GET /tokens`.
pub(crate) async fn list(context: PageContext) -> PageResult {
    show(&context, Ok(None)).await
}

/// `POST /tokens`: creates a token.
pub(crate) async fn create(context: PageContext, form: Form) -> PageResult {
    let patterns = |field| -> Vec<&str> {
        form.one(field).split([',', ' ']).filter(|pattern| !pattern.is_empty()).collect()
    };
    let expires = Some(form.one("expires_in")).filter(|span| !span.is_empty());
    #[rustfmt::skip]
    let body = json!({
        "name": form.one("name"), "role": form.one("role"), "workflows": patterns("workflows"),
        "readable": patterns("readable"), "expires_in": expires,
    });
    let made = context.console.api.send(Method::POST, "/v1/tokens", &[], &body).await;
    show(&context, made.map(Some)).await
}

/// `POST /tokens/{name}/revoke`.
pub(crate) async fn revoke(Path(name): Path<Name>, context: PageContext) -> PageResult {
    let path = format!("/v1/tokens/{name}");
    context.console.api.send::<Value>(Method::DELETE, &path, &[], &Value::Null).await?;
    Ok(back_to("/tokens"))
}
