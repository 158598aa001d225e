//! The users page for admins, and the account page of the signed-in user.

use askama::Template;
use axum::http::Method;
use quorate_model::{Name, Role, WorkflowPattern};
use quorate_wire::encoding::percent_encode;
use quorate_wire::error::{Code, Problem};
use quorate_wire::page::Page;
use quorate_wire::view::{SessionView, UserView};
use serde_json::{Value, json};

use crate::console::api::PageError;
use crate::console::context::{PageContext, set_cookie};
use crate::console::form::{Form, back_to};
use crate::console::login::show_form;
use crate::console::render::{PageResult, render};
use crate::console::translate::Translate;
use crate::console::widgets;
use crate::server::middleware::auth::COOKIE;
use crate::server::request::Path;

#[derive(Template)]
#[template(path = "users.html")]
struct UsersPage<'a> {
    context: &'a PageContext,
    users: Page<UserView>,
    sessions: Vec<SessionView>,
    problem: Option<Box<Problem>>,
}

impl UsersPage<'_> {
    fn roles() -> [Role; 4] {
        Role::ALL
    }

    fn patterns(all: &[WorkflowPattern]) -> String {
        all.iter().map(ToString::to_string).collect::<Vec<_>>().join(", ")
    }
}

#[derive(Template)]
#[template(path = "account.html")]
struct AccountPage<'a> {
    context: &'a PageContext,
    sessions: Vec<SessionView>,
    problem: Option<Box<Problem>>,
}

/// Returns the sessions that the user may see, newest first.
async fn sessions(context: &PageContext) -> Result<Vec<SessionView>, PageError> {
    let (mut all, mut token) = (Vec::new(), None::<String>);
    loop {
        let mut query = vec![("limit", "1000")];
        query.extend(token.as_deref().map(|token| ("page_token", token)));
        let page: Page<SessionView> = context.get("/v1/sessions", &query).await?;
        all.extend(page.items);
        token = page.next_page_token;
        if token.is_none() {
            all.sort_by_key(|session| std::cmp::Reverse(session.created_at.0));
            return Ok(all);
        }
    }
}

async fn show_users(context: &PageContext, problem: Option<Box<Problem>>) -> PageResult {
    let users = context.get("/v1/users", &[("limit", "1000")]).await?;
    render(&UsersPage { context, users, sessions: sessions(context).await?, problem })
}

/// Sends a change to the API. Returns to the users page, with the error if there is one.
async fn change(context: &PageContext, method: Method, path: &str, body: &Value) -> PageResult {
    match context.console.api.send::<Value>(method, path, &[], body).await {
        Ok(_) => Ok(back_to("/users")),
        Err(PageError(problem)) => show_users(context, Some(problem)).await,
    }
}

/// Converts the permission fields of a form to a request body.
fn grant(form: &Form) -> Value {
    let list = |name| -> Vec<&str> {
        form.one(name).split(',').map(str::trim).filter(|item| !item.is_empty()).collect()
    };
    if form.one("role").is_empty() {
        return json!({"role": Role::Viewer, "no_role": true, "groups": list("groups")});
    }
    json!({
        "role": form.one("role"),
        "workflows": list("workflows"),
        "readable": list("readable"),
        "groups": list("groups"),
    })
}

/// `GET /users`.
pub(crate) async fn list(context: PageContext) -> PageResult {
    show_users(&context, None).await
}

/// `POST /users`: creates a user.
pub(crate) async fn create(context: PageContext, form: Form) -> PageResult {
    let mut body = grant(&form);
    body["name"] = form.one("name").into();
    body["password"] = form.one("password").into();
    change(&context, Method::POST, "/v1/users", &body).await
}

/// `POST /users/{name}/update`.
pub(crate) async fn update(Path(name): Path<Name>, context: PageContext, form: Form) -> PageResult {
    change(&context, Method::PATCH, &format!("/v1/users/{name}"), &grant(&form)).await
}

/// `POST /users/{name}/password`: sets another user's password.
pub(crate) async fn reset(Path(name): Path<Name>, context: PageContext, form: Form) -> PageResult {
    let body = json!({"password": form.one("password")});
    change(&context, Method::PUT, &format!("/v1/users/{name}/password"), &body).await
}

/// `POST /users/{name}/delete`.
pub(crate) async fn delete(Path(name): Path<Name>, context: PageContext) -> PageResult {
    change(&context, Method::DELETE, &format!("/v1/users/{name}"), &Value::Null).await
}

/// `POST /account/revoke`: ends the session that the form names.
pub(crate) async fn revoke(context: PageContext, form: Form) -> PageResult {
    let path = format!("/v1/sessions/{}", percent_encode(form.one("session")));
    context.console.api.send::<Value>(Method::DELETE, &path, &[], &Value::Null).await?;
    Ok(back_to(form.one("back")))
}

async fn show_account(context: &PageContext, problem: Option<Box<Problem>>) -> PageResult {
    let mut sessions = sessions(context).await?;
    sessions.retain(|session| session.who == context.me.name);
    render(&AccountPage { context, sessions, problem })
}

/// `GET /account`.
pub(crate) async fn account(context: PageContext) -> PageResult {
    show_account(&context, None).await
}

/// `POST /account`: changes the user's own password, which also ends this session.
pub(crate) async fn set_password(context: PageContext, form: Form) -> PageResult {
    let (password, current) = (form.one("password"), form.one("current_password"));
    if password != form.one("repeated") {
        let detail = "the new password and its repetition differ".to_owned();
        let problem =
            Problem { code: Code::Validation.text().into(), detail, ..Problem::default() };
        return show_account(&context, Some(Box::new(problem))).await;
    }
    let name = context.me.name.strip_prefix("user:").unwrap_or("-");
    let path = format!("/v1/users/{name}/password");
    let body = json!({"password": password, "current_password": current});
    match context.console.api.send::<Value>(Method::PUT, &path, &[], &body).await {
        Ok(_) => {
            let mut response =
                show_form(&context.console, "/", "Password changed. Sign in again.")?;
            set_cookie(&mut response, COOKIE, "");
            Ok(response)
        }
        Err(PageError(problem)) => show_account(&context, Some(problem)).await,
    }
}
