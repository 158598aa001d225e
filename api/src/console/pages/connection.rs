//! The pages that list, edit and test connections.

use askama::Template;
use quorate_model::Name;
use quorate_wire::page::Page;
use quorate_wire::view::{Connection, ConnectionView, Put};

use super::setting::tag;
use crate::console::context::PageContext;
use crate::console::form::{Action, Field, Form, back_to};
use crate::console::render::{PageResult, render};
use crate::console::translate::Translate;
use crate::console::widgets;
use crate::server::request::Path;

#[derive(Template)]
#[template(path = "connections.html")]
struct ConnectionsPage<'a> {
    context: &'a PageContext,
    connections: Page<ConnectionView>,
}

impl ConnectionsPage<'_> {
    fn form(&self) -> Action<'_> {
        let form = Action::sheet("Create", self.context, "/connections").expects(None);
        with_fields(form.field(Field::text("name", "Name").required()), &Connection::default())
    }
}

#[derive(Template)]
#[template(path = "connection.html")]
struct ConnectionPage<'a> {
    context: &'a PageContext,
    one: &'a ConnectionView,
}

impl ConnectionPage<'_> {
    fn form(&self) -> Action<'_> {
        let stored = &self.one.connection;
        let form = Action::sheet("Save", self.context, format!("/connections/{}", stored.name));
        with_fields(form.expects(Some(tag(stored))), &stored.content)
    }
}

fn with_fields<'a>(form: Action<'a>, now: &Connection) -> Action<'a> {
    let text = |value: &Option<String>| value.clone().unwrap_or_default();
    let url = Field::text("url", "URL").value(&now.url).required();
    form.fields([
        url.hint("For example, postgres://db.example.com/sales"),
        Field::text("user", "User").value(text(&now.user)),
        Field::secret("password", "Password or token", "new-password"),
    ])
    .more([
        Field::text("secret", "Secret that holds the password").value(text(&now.secret)),
        Field::secret_lines("private_key", "SSH private key"),
        Field::lines("jars", "JDBC driver files, one per line").items(&now.jars),
        Field::text("driver", "JDBC driver class").value(text(&now.driver)),
        Field::lines("options", "Options").pairs(&now.options).hint("One KEY=VALUE per line."),
        Field::check("no_password", "Use no password"),
    ])
}

/// `GET /connections`.
pub(crate) async fn list(context: PageContext) -> PageResult {
    let connections = context.get_page("/v1/connections", &[]).await?;
    render(&ConnectionsPage { context: &context, connections })
}

/// `GET /connections/{name}`.
pub(crate) async fn page(Path(name): Path<Name>, context: PageContext) -> PageResult {
    let one: ConnectionView = context.get(&format!("/v1/connections/{name}"), &[]).await?;
    render(&ConnectionPage { context: &context, one: &one })
}

/// `POST /connections` and `POST /connections/{name}`.
pub(crate) async fn save(context: PageContext, form: Form) -> PageResult {
    let mut request = form.request(&context)?;
    let none = form.all("no_password").map(|_| "");
    if let Some(password) = form.all("password").chain(form.all("private_key")).chain(none).next() {
        request.body["password"] = password.into();
    }
    Ok(back_to(&format!("/connections/{}", request.send::<Put>().await?.name)))
}

/// `POST /connections/{name}/delete`.
pub(crate) async fn delete(context: PageContext, form: Form) -> PageResult {
    form.request(&context)?.send::<()>().await?;
    Ok(back_to("/connections"))
}
