//! Lists and revokes all access of a person.

use askama::Template;
use quorate_model::Name;
use quorate_wire::access::{Access, Directory, Kind, is_person};
use quorate_wire::error::Code;

use crate::console::api::PageError;
use crate::console::context::PageContext;
use crate::console::form::{Action, Field, Form, back_to};
use crate::console::render::{PageResult, render};
use crate::console::translate::Translate;
use crate::console::widgets;
use crate::language::t;
use crate::server::error::ApiError;

/// The field with the tokens that stay.
const KEPT: &str = "kept";

#[derive(Template)]
#[template(path = "offboard.html")]
struct OffboardPage<'a> {
    context: &'a PageContext,
    who: &'a str,
    all: Vec<Access>,
    unowned: String,
}

impl OffboardPage<'_> {
    fn form(&self) -> Action<'_> {
        let tokens = self.all.iter().filter(|it| it.kind == Kind::Token);
        let tokens = Vec::from_iter(tokens.map(|it| (it.name.clone(), it.name.clone())));
        let kept = (!tokens.is_empty()).then(|| Field::checks(KEPT, "Tokens to keep", tokens));
        let form = Action::sheet("Revoke", self.context, "/offboard").only("who", self.who);
        form.fields(kept).says(t!("Revoke the access of {who}", self.who)).destructive("")
    }
}

async fn directory(context: &PageContext) -> Result<Directory, PageError> {
    let mut everywhere = context.clone();
    everywhere.console.api = everywhere.console.api.within(None);
    Ok(Directory {
        users: context.get_all("/v1/users").await?,
        sessions: context.get_all("/v1/sessions").await?,
        namespaces: context.get_all("/v1/namespaces").await?,
        tokens: everywhere.get_all("/v1/tokens").await?,
    })
}

/// `GET /offboard?who=user:ann`.
pub(crate) async fn page(context: PageContext) -> PageResult {
    let (directory, who) = (directory(&context).await?, context.param("who").trim());
    let (all, unowned) = (directory.access_of(who), directory.unowned_tokens().join(", "));
    render(&OffboardPage { context: &context, who, all: all.into_iter().collect(), unowned })
}

/// `POST /offboard`.
pub(crate) async fn revoke(context: PageContext, form: Form) -> PageResult {
    let (who, me) = (form.one("who"), &context.me.name);
    let mut all = directory(&context).await?.access_of(who);
    all.retain(|it| it.kind != Kind::Token || form.all(KEPT).all(|kept| kept != it.name));
    if is_person(who, me) || all.iter().any(|it| it.kind == Kind::Token && it.name == *me) {
        let detail =
            "this would revoke your own access; sign in as another admin, or keep the token";
        return Err(ApiError::new(Code::Conflict, detail).into());
    }
    for Access { kind, name, who } in all {
        let mut context = context.clone();
        let (path, field, value) = match kind {
            Kind::Session => ("/account/revoke".to_owned(), "session", name),
            Kind::Account => ("/offboard".to_owned(), "name", name),
            Kind::Membership => {
                context.namespace = name.parse().unwrap_or_default();
                ("/namespaces/remove".to_owned(), "who", who)
            }
            Kind::Token => {
                let owner = Name::parse_full(&name).map(|it| it.namespace()).ok();
                context.console.api = context.console.api.within(owner);
                (format!("/tokens/{name}/revoke"), "name", name)
            }
        };
        match Form(vec![(field.to_owned(), value)]).request_to(&context, &path)?.send::<()>().await
        {
            // A session may have expired meanwhile.
            Err(PageError(problem)) if problem.status == 404 => {}
            sent => sent?,
        }
    }
    Ok(back_to("/users"))
}
