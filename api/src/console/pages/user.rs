//! The users page for admins, and the account page of the signed-in user.

use std::cmp::Reverse;

use askama::Template;
use quorate_model::{Name, Role, WorkflowPattern};
use quorate_wire::view::{NamespaceView, SessionView, UserView};
use serde_json::Value;

use crate::console::api::PageError;
use crate::console::context::{PageContext, set_cookie};
use crate::console::form::{Action, BACK, Field, Form, back_to};
use crate::console::login::show_form;
use crate::console::render::{PageResult, render};
use crate::console::translate::Translate;
use crate::console::widgets;
use crate::language::{t, term};
use crate::server::body::invalid;
use crate::server::middleware::auth::COOKIE;
use crate::server::request::Path;

#[derive(Template)]
#[template(path = "users.html")]
struct UsersPage<'a> {
    context: &'a PageContext,
    users: Vec<UserView>,
    namespaces: Vec<NamespaceView>,
    sessions: Vec<SessionView>,
}

/// Returns the fields that limit a user or a token to some workflows.
pub(super) fn scopes(written: &[WorkflowPattern], read: &[WorkflowPattern]) -> [Field; 2] {
    [
        Field::lines("workflows", "Write scope").items(written).hint("Empty means the read scope."),
        Field::lines("readable", "Read scope")
            .items(read)
            .hint("One pattern per line, such as sales-*. Empty means no limit."),
    ]
}

/// Returns the role that a user has been given in a namespace, not counting groups.
fn own_role(namespace: &NamespaceView, user: &UserView) -> Option<Role> {
    if namespace.name.is_default() {
        return (!user.no_role).then_some(user.role);
    }
    let who = format!("user:{}", user.name);
    namespace.members.iter().find(|(member, _)| member.to_string() == who).map(|it| *it.1)
}

impl UsersPage<'_> {
    fn patterns(all: &[WorkflowPattern]) -> String {
        all.iter().map(ToString::to_string).collect::<Vec<_>>().join(", ")
    }

    /// Describes each role of a user.
    fn roles(&self, user: &UserView) -> Vec<String> {
        if !user.no_role && user.role == Role::Admin {
            return vec![t!("admin of the whole cluster")];
        }
        let each = self.namespaces.iter().filter_map(|namespace| {
            let of_groups = namespace.members.iter().filter(|(member, _)| {
                user.groups.iter().any(|group| member.to_string() == format!("group:{group}"))
            });
            let role = of_groups.map(|it| *it.1).chain(own_role(namespace, user)).max()?;
            Some(t!("{role} in {namespace}", term(&role.to_string()), namespace.name))
        });
        each.collect()
    }

    /// Returns the fields for a user's access to the page's namespace.
    fn access(&self, user: Option<&UserView>) -> Vec<Field> {
        let own = &self.context.namespace;
        let mut role = Field::role(own.is_default(), Some(term("no role")));
        let selected = self.namespaces.iter().find(|it| it.name == *own);
        if let Some((selected, user)) = selected.zip(user) {
            role = role.items(own_role(selected, user));
        }
        let groups = user.into_iter().flat_map(|it| &it.groups);
        let groups = Field::lines("groups", "Groups").items(groups).hint("One per line.");
        let limits =
            user.map_or_else(|| scopes(&[], &[]), |it| scopes(&it.workflows, &it.readable));
        let limits = limits.into_iter().filter(|_| own.is_default());
        let role = role.note(&t!("in {namespace}", own));
        [role].into_iter().chain(limits).chain([groups]).collect()
    }

    fn add(&self) -> Action<'_> {
        let name = Field::text("name", "Name").required();
        let form = Action::line("Create", self.context, "/users");
        form.fields([name, new_password("Password")]).fields(self.access(None))
    }

    fn edit(&self, user: &UserView) -> Action<'_> {
        let form = Action::button("Edit", self.context, format!("/users/{}/update", user.name));
        let form = form.asks(t!("A change ends the sessions of {name}.", user.name));
        form.fields(self.access(Some(user))).says(t!("Save"))
    }

    fn reset(&self, user: &UserView) -> Action<'_> {
        let form =
            Action::button("Password", self.context, format!("/users/{}/password", user.name));
        let form = form.asks(t!("A new password ends the sessions of {name}.", user.name));
        form.field(new_password("New password")).says(t!("Set password"))
    }
}

fn new_password(label: &str) -> Field {
    Field::secret("password", label, "new-password").required().hint("At least 12 characters.")
}

fn revoke<'a>(context: &'a PageContext, session: &SessionView) -> Action<'a> {
    let effect = t!("Signs out {who} at {from}.", session.who, session.from);
    let form = Action::button("Revoke", context, "/account/revoke").warns(&session.who, effect);
    form.in_row(&session.id).only("session", &session.id)
}

#[derive(Template)]
#[template(path = "account.html")]
struct AccountPage<'a> {
    context: &'a PageContext,
    sessions: Vec<SessionView>,
}

impl AccountPage<'_> {
    fn form(&self, user: &str) -> Action<'_> {
        Action::line("Change password", self.context, "/account").only("name", user).fields([
            Field::secret("current_password", "Current password", "current-password").required(),
            new_password("New password"),
            Field::secret("repeated", "Repeat new password", "new-password").required(),
        ])
    }
}

/// Returns the sessions that the user may see, newest first.
async fn sessions(context: &PageContext) -> Result<Vec<SessionView>, PageError> {
    let mut all: Vec<SessionView> = context.get_all("/v1/sessions").await?;
    all.sort_by_key(|session| Reverse(session.created_at.0));
    Ok(all)
}

/// `GET /users`.
pub(crate) async fn list(context: PageContext) -> PageResult {
    let users = context.get_all("/v1/users").await?;
    let namespaces = context.get_all("/v1/namespaces").await?;
    render(&UsersPage { context: &context, users, namespaces, sessions: sessions(&context).await? })
}

/// `POST /users`.
pub(crate) async fn create(context: PageContext, form: Form) -> PageResult {
    save(&context, form.one("name"), &form, true).await
}

/// `POST /users/{name}/update`.
pub(crate) async fn update(Path(name): Path<Name>, context: PageContext, form: Form) -> PageResult {
    save(&context, name.as_str(), &form, false).await
}

/// Stores a user. The form's role applies in the page's namespace, and nowhere else.
async fn save(context: &PageContext, name: &str, form: &Form, is_new: bool) -> PageResult {
    let (mut request, has_role) = (form.request(context)?, !form.one("role").is_empty());
    let is_default = context.namespace.is_default();
    if !is_default && !is_new {
        request.body["role"] = Value::Null;
    } else if !is_default || !has_role {
        (request.body["role"], request.body["no_role"]) = ("viewer".into(), true.into());
    }
    request.send::<Value>().await?;
    if !is_default {
        let mut member = form.clone();
        member.0.insert(0, ("who".to_owned(), format!("user:{name}")));
        let path = if has_role { "/namespaces/add" } else { "/namespaces/remove" };
        match member.request_to(context, path)?.send::<()>().await {
            Err(PageError(problem)) if !has_role && problem.status == 404 => {}
            sent => sent?,
        }
    }
    Ok(back_to(form.one(BACK)))
}

/// `GET /account`.
pub(crate) async fn account(context: PageContext) -> PageResult {
    let mut sessions = sessions(&context).await?;
    sessions.retain(|session| session.who == context.me.name);
    render(&AccountPage { context: &context, sessions })
}

/// `POST /account`: changes the user's own password, which also ends this session.
pub(crate) async fn set_password(context: PageContext, form: Form) -> PageResult {
    if form.one("password") != form.one("repeated") {
        return Err(invalid("repeated", "the new password and its repetition differ").into());
    }
    form.request(&context)?.send::<()>().await?;
    let mut response = show_form(&context.console, "/", "Password changed. Sign in again.")?;
    set_cookie(&mut response, COOKIE, "");
    Ok(response)
}
