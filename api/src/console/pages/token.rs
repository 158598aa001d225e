//! The API tokens page.

use askama::Template;
use quorate_wire::view::{NewToken, TokenView};

use super::user::scopes;
use crate::console::context::PageContext;
use crate::console::form::{Action, Field, Form};
use crate::console::render::{PageResult, render};
use crate::console::translate::Translate;
use crate::console::widgets;
use crate::language::t;

#[derive(Template)]
#[template(path = "tokens.html")]
struct TokensPage<'a> {
    context: &'a PageContext,
    tokens: Vec<TokenView>,
    /// A token that was just created. Its value is shown only this once.
    made: Option<NewToken>,
}

impl TokensPage<'_> {
    fn add(&self) -> Action<'_> {
        let role = Field::role(self.context.namespace.is_default(), None);
        Action::line("Create", self.context, "/tokens")
            .fields([Field::text("name", "Name").required(), role])
            .fields(scopes(&[], &[]))
            .field(
                Field::text("expires_in", "Expires in")
                    .hint("For example, 90d. Empty means never."),
            )
    }

    fn revoke(&self, token: &TokenView) -> Action<'_> {
        let name = self.context.name(&token.name);
        let effect = t!(
            "Programs that use {name} lose their access at once. This cannot be undone.",
            name.as_str()
        );
        let path = format!("/tokens/{}/revoke", token.name);
        Action::button("Revoke", self.context, path).warns(name, effect)
    }
}

async fn show(context: &PageContext, made: Option<NewToken>) -> PageResult {
    render(&TokensPage { context, tokens: context.get_all("/v1/tokens").await?, made })
}

/// `GET /tokens`.
pub(crate) async fn list(context: PageContext) -> PageResult {
    show(&context, None).await
}

/// `POST /tokens`: creates a token.
pub(crate) async fn create(context: PageContext, form: Form) -> PageResult {
    show(&context, Some(form.request(&context)?.send().await?)).await
}
