//! Finds the namespace that a request acts on, and checks the route's role there.
//!
//! | The path names | The role is required in |
//! |---|---|
//! | An object, by name or ID | The namespace that owns the object |
//! | A list | The selected namespace |
//! | Nothing, because the body or a filter does | Any namespace here, and then in each object's |
//! | A part of the cluster | Any namespace to read it, and `default` for a higher role |

use std::fmt::Display;
use std::str::FromStr;

use axum::extract::FromRequestParts as _;
use axum::http::request::Parts;
use quorate_model::{
    BackfillId, Name, Namespace, NamespaceError, Rejection, Role, RunId, ScheduleId, State,
};
use quorate_wire::error::Code;
use quorate_wire::header::IDEMPOTENCY_KEY;

use super::scope::{ReadCheck, confirm};
use crate::server::caller::{Caller, Selection};
use crate::server::context::AppState;
use crate::server::error::ApiError;
use crate::server::request::Path;
use crate::server::roles;

/// The owner of the objects at a path.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Owner {
    /// Each object belongs to a namespace, and a role there gives access to it.
    Namespace,
    /// A role outside `default` gives only the right to read.
    Cluster,
    /// Like `Cluster`, but people need no role to manage their own account.
    Account,
    /// A worker may be reserved for a namespace, which the check of the command looks up.
    Workers,
    /// The namespaces themselves. Their handlers report one that does not exist.
    Directory,
}

/// The part of the route table that decides about access.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Rule {
    /// The path template.
    pub(crate) path: &'static str,
    /// The minimum role, or `None` for a public route.
    pub(crate) role: Option<Role>,
    pub(crate) check: ReadCheck,
    pub(crate) owner: Owner,
    /// The query parameters of a list that name objects, which need not be in the selected namespace.
    pub(crate) lookups: &'static [&'static str],
}

impl Rule {
    /// Whether the objects of the route belong to namespaces.
    pub(crate) fn is_namespaced(&self) -> bool {
        self.owner == Owner::Namespace
    }
}

/// Checks a request, and returns its caller with the selection and the required role.
pub(crate) async fn admit(
    app: &AppState,
    caller: Caller,
    rule: Rule,
    parts: &mut Parts,
) -> Result<Caller, ApiError> {
    let mut caller = Caller { selection: Selection::of(parts)?, required: rule.role, ..caller };
    if let Some(attempt) = &caller.attempt {
        super::attempt::check_route(&parts.method, rule.path)?;
        if caller.selection == Selection::Unstated {
            caller.selection = Selection::One(attempt.workflow.namespace());
        }
    }
    let request = Admission::of(app, rule, parts).await?;
    if !rule.is_namespaced() {
        caller.selection = Selection::Unstated;
    }
    // Other names in the request, such as the one in a workflow file, follow the path.
    if let Some(owner) = request.named_owner(&caller).filter(|owner| owner != caller.namespace()) {
        caller.selection = Selection::One(owner);
    }
    if rule.role.is_none() {
        return Ok(caller);
    }
    let mut checked = request.check(&caller).await;
    // The person may just have become a member through another node.
    if let Some(session) = &caller.session
        && checked.as_ref().is_err_and(|error| error.code.status().is_client_error())
        && !request.is_stale
        && app.backend.catch_up().await.is_ok()
    {
        caller.roles = app.with_state(|state| roles::of_session(state, session));
        checked = request.check(&caller).await;
    }
    checked.map(|()| caller)
}

/// The facts about a request that its checks need.
struct Admission<'a> {
    app: &'a AppState,
    rule: Rule,
    parameters: Vec<(String, String)>,
    is_stale: bool,
    is_list: bool,
    /// Whether the request may repeat a write whose object has been deleted since.
    may_replay: bool,
}

impl<'a> Admission<'a> {
    async fn of(app: &'a AppState, rule: Rule, parts: &mut Parts) -> Result<Self, ApiError> {
        let Path(parameters) =
            Path::<Vec<(String, String)>>::from_request_parts(parts, &()).await?;
        let pairs = || form_urlencoded::parse(parts.uri.query().unwrap_or_default().as_bytes());
        let (is_read, is_lookup) =
            (parts.method.is_safe(), pairs().any(|(name, _)| rule.lookups.contains(&&*name)));
        Ok(Self {
            app,
            rule,
            is_stale: is_read && pairs().any(|(name, value)| name == "stale" && value != "false"),
            is_list: is_read && !is_lookup && parameters.is_empty() && rule.is_namespaced(),
            may_replay: !is_read && parts.headers.contains_key(IDEMPOTENCY_KEY),
            parameters,
        })
    }

    fn text(&self, name: &str) -> Option<&str> {
        self.parameters.iter().find(|(key, _)| key == name).map(|(_, text)| text.as_str())
    }

    fn parsed<T: FromStr<Err: Display>>(&self, name: &str) -> Result<T, ApiError> {
        let parsed = self.text(name).unwrap_or_default().parse();
        parsed.map_err(|error| ApiError::new(Code::BadPath, format!("invalid {name}: {error}")))
    }

    /// Returns the stored name of the object in the path. The handler reports an invalid name.
    fn name(&self, caller: &Caller) -> Option<Name> {
        let name = match self.text("schedule") {
            Some(text) => text.parse::<ScheduleId>().ok()?.workflow,
            None => Name::parse_full(self.text("name")?).ok()?,
        };
        self.rule.is_namespaced().then(|| caller.resolve(&name))
    }

    fn named_owner(&self, caller: &Caller) -> Option<Namespace> {
        match self.text("namespace") {
            Some(text) => text.parse().ok(),
            None => self.name(caller).map(|name| name.namespace()),
        }
    }

    async fn check(&self, caller: &Caller) -> Result<(), ApiError> {
        let namespace = caller.namespace().as_str();
        if self.named_owner(caller).is_some()
            || (self.is_list && caller.selection != Selection::All)
        {
            caller.check_role(namespace)?;
        } else if self.rule.is_namespaced() {
            caller.check_role_anywhere()?;
        } else {
            self.check_cluster(caller)?;
        }
        if caller.is_cluster_admin() {
            return self.check_exists(caller.namespace()).await;
        }
        match self.rule.check {
            ReadCheck::Refused if caller.is_read_limited_in(namespace) => {
                Err(caller.read_refusal("cluster-wide data"))
            }
            ReadCheck::Refused | ReadCheck::Shared | ReadCheck::Filtered => Ok(()),
            ReadCheck::Workflow | ReadCheck::Schedule => {
                self.name(caller).map_or(Ok(()), |workflow| caller.check_readable(&workflow))
            }
            ReadCheck::Run => self.check_run(caller, self.parsed("run")?).await,
            ReadCheck::Backfill => {
                let id = BackfillId(self.parsed("backfill")?);
                caller.check_backfill(self.app, id, self.is_stale).await
            }
            ReadCheck::Bundle => {
                caller.check_bundle(self.app, self.parsed("bundle")?, self.is_stale).await
            }
        }
    }

    fn check_cluster(&self, caller: &Caller) -> Result<(), ApiError> {
        let default = Namespace::DEFAULT;
        match (self.rule.owner, self.rule.role) {
            (Owner::Account, Some(Role::Viewer)) => {}
            (Owner::Workers, _) | (_, Some(Role::Viewer)) => caller.check_role_anywhere()?,
            _ if caller.role_in(default.as_str()).is_some() => {
                caller.check_role(default.as_str())?
            }
            _ => caller.check_cluster_admin("make this request")?,
        }
        self.text("name")
            .filter(|name| name.contains("::"))
            .map_or(Ok(()), |_| self.parsed::<Name>("name").map(drop))
    }

    /// Reports a mistyped namespace, which would otherwise look empty.
    async fn check_exists(&self, namespace: &Namespace) -> Result<(), ApiError> {
        let exists = |state: &State| state.namespace(namespace.as_str()).is_some();
        if namespace.is_default()
            || self.rule.owner == Owner::Directory
            || confirm(self.app, self.is_stale, || Ok(self.app.with_state(exists))).await?
        {
            return Ok(());
        }
        Err(Rejection::from(NamespaceError::NotFound(namespace.clone())).into())
    }

    async fn check_run(&self, caller: &Caller, id: RunId) -> Result<(), ApiError> {
        let workflow = || Ok::<_, ApiError>(self.app.run(id)?.map(|it| it.run.workflow.clone()));
        let mut found = workflow()?;
        if found.is_none() && !self.is_stale {
            self.app.backend.catch_up().await?;
            found = workflow()?;
        }
        match found {
            Some(workflow) if caller.may_read(&workflow) => {
                caller.check_role(workflow.namespace_str())
            }
            None if self.may_replay && !caller.is_read_limited() => Ok(()),
            Some(_) | None => Err(ApiError::no_such_run(id)),
        }
    }
}
