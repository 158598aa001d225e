//! Authentication and authorization.
//!
//! Every route in `v1` has a minimum role, which a guard checks before the handler runs. A token
//! may also be restricted to some workflows. That is checked in `commit`, because only the command
//! shows which workflows a request changes.

use std::net::SocketAddr;
use std::sync::Arc;

use axum::extract::{ConnectInfo, Request, State};
use axum::http::header;
use axum::middleware::{self, Next};
use axum::response::{IntoResponse, Response};
use axum::routing::MethodRouter;
use quorate_model::command::{NoteTokenUse, Portion};
use quorate_model::format::UPGRADE_HOLD;
use quorate_model::{
    Asker, Command, DurationMs, Gist, Name, Role, SettingKind, Token, TokenDigest, WorkflowPattern,
};

use crate::edge::Edge;
use crate::error::{Code, Failure};
use crate::site::cookie;
use crate::time::now;
use crate::token;

/// The authentication mode of a node.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Gate {
    /// No authentication: every caller is an admin. For a node that nobody else can reach.
    Open,
    /// Like `Open`, on a loopback address. Requests for a non-local host name are rejected, to
    /// prevent DNS rebinding.
    Loopback,
    /// Requires a cluster token, or the node's own token with this digest, which is not in the log.
    Tokens(TokenDigest),
}

/// Caller name for the node's own token. It is not a valid name for a cluster token.
const NODE_ITSELF: &str = "@node";

/// The console's sign-in cookie.
pub(crate) const COOKIE: &str = "quorate_token";

/// Resolution of a token's last-used time.
const USE_NOTED_EVERY: DurationMs = DurationMs(3_600_000);

/// The caller's identity and permissions.
#[derive(Clone, Debug, Default)]
pub(crate) struct Caller {
    pub(crate) asker: Asker,
    pub(crate) role: Role,
    /// Workflows that the caller may change. Empty means all.
    pub(crate) workflows: Vec<WorkflowPattern>,
}

/// A guard's state: the shared state and the route's minimum role (`None` for a public route).
type Post = (Arc<Edge>, Option<Role>);

/// Wraps a handler in a role check.
pub(crate) fn guard(
    edge: &Arc<Edge>,
    role: Option<Role>,
    handler: MethodRouter<Arc<Edge>>,
) -> MethodRouter<Arc<Edge>> {
    let post: Post = (Arc::clone(edge), role);
    handler.route_layer(middleware::from_fn_with_state(post, admit))
}

async fn admit(State((edge, role)): State<Post>, mut request: Request, next: Next) -> Response {
    // Copy these before awaiting: the body is not `Sync`, so the request cannot stay borrowed.
    let (text, from) = (text(&request), address(&request));
    let caller = match role {
        Some(role) => Caller::of(&edge, text, from).await.and_then(|caller| caller.with(role)),
        None => {
            let asker = Asker { who: String::new(), from };
            Ok(Caller { asker, ..Caller::default() })
        }
    };
    match caller {
        Ok(caller) => {
            request.extensions_mut().insert(caller);
            next.run(request).await
        }
        Err(failure) => failure.into_response(),
    }
}

impl Caller {
    /// Authenticates the token `text`, sent from the address `from`.
    async fn of(edge: &Arc<Edge>, text: Option<String>, from: String) -> Result<Self, Failure> {
        let Gate::Tokens(own) = edge.gate else {
            let asker = Asker { who: String::new(), from };
            return Ok(Self { asker, role: Role::Admin, workflows: Vec::new() });
        };
        let text = text.ok_or_else(|| {
            let way = "authentication required; pass a token with --token, QUORATE_TOKEN or the \
                 Authorization: Bearer header";
            Failure::new(Code::Unauthorized, way)
        })?;
        let digest = TokenDigest::of(&text);
        if digest == own {
            let asker = Asker { who: NODE_ITSELF.to_owned(), from };
            return Ok(Self { asker, role: Role::Admin, workflows: Vec::new() });
        }
        if !token::is_whole(&text) {
            let detail = "the token is malformed or incomplete; copy it again";
            return Err(Failure::new(Code::Unauthorized, detail));
        }
        let (name, token) = find(edge, digest).await?;
        if token.has_expired(now()) {
            let detail = format!("token {name} has expired; ask an admin to create a new one");
            return Err(Failure::new(Code::Unauthorized, detail));
        }
        note_use(edge, &name, &token);
        let asker = Asker { who: name.to_string(), from };
        Ok(Self { asker, role: token.role, workflows: token.workflows })
    }

    fn with(self, role: Role) -> Result<Self, Failure> {
        if self.role >= role {
            return Ok(self);
        }
        let Self { asker, role: given, .. } = self;
        let detail = format!(
            "this request requires the {role} role, but token {} has the {given} role",
            asker.who
        );
        Err(Failure::new(Code::Forbidden, detail))
    }

    /// Rejects a command that changes something outside the token's workflows.
    pub(crate) async fn may(&self, edge: &Edge, command: &Command) -> Result<(), Failure> {
        if self.role < Role::Admin && changes_upgrade_hold(command) {
            let detail = format!("only an admin may change the variable {UPGRADE_HOLD}");
            return Err(Failure::new(Code::Forbidden, detail));
        }
        if self.workflows.is_empty() {
            return Ok(());
        }
        // The target run may not have been applied on this node yet.
        edge.backend.catch_up().await?;
        let all = affected_objects(edge, command)?;
        let covers = |name: &Name| self.workflows.iter().any(|one| one.covers(name));
        let forbidden = all.iter().find(|gist| !gist.workflow.as_ref().is_some_and(covers));
        if forbidden.is_none() && !all.is_empty() {
            return Ok(());
        }
        let patterns: Vec<String> = self.workflows.iter().map(ToString::to_string).collect();
        let (who, patterns) = (&self.asker.who, patterns.join(", "));
        let subject = forbidden.map(|gist| gist.subject.as_str()).unwrap_or_default();
        let detail =
            format!("token {who} may change only workflows matching {patterns}, not {subject}");
        Err(Failure::new(Code::Forbidden, detail))
    }
}

/// Removing the hold lets the cluster version rise, which cannot be undone.
fn changes_upgrade_hold(command: &Command) -> bool {
    let (kind, name) = if let Command::PutSetting(put) = command {
        (put.value.kind(), &put.name)
    } else if let Command::DeleteSetting(delete) = command {
        (delete.kind, &delete.name)
    } else {
        return false;
    };
    kind == SettingKind::Variable && name.as_str() == UPGRADE_HOLD
}

/// Lists the objects that a command changes, each with its workflow.
fn affected_objects(edge: &Edge, command: &Command) -> Result<Vec<Gist>, Failure> {
    let mut gist = edge.look(|state| command.gist(state));
    if let Some(gist) = gist.as_mut().filter(|gist| gist.workflow.is_none()) {
        // The state does not know the workflow of a run that has moved to the history.
        let mut words = gist.subject.split('/');
        let is_of_run = matches!(words.next(), Some("run" | "task"));
        let run = words.next().filter(|_| is_of_run).and_then(|id| id.parse().ok());
        let found = run.map(|run| edge.run(run)).transpose()?.flatten();
        gist.workflow = found.map(|found| found.run.workflow.clone());
    }
    let start = if let Command::StartBackfill(start) = command { Some(start) } else { None };
    let dependents = start.map_or(&[][..], |start| &start.dependents);
    let dependents = dependents.iter().map(|Portion { schedule, .. }| Gist {
        workflow: Some(schedule.workflow.clone()),
        ..Gist::new("backfill", "schedule", schedule)
    });
    Ok(gist.into_iter().chain(dependents).collect())
}

/// Returns the client's IP address, or an empty string for an in-process request.
fn address(request: &Request) -> String {
    let from = request.extensions().get::<ConnectInfo<SocketAddr>>();
    from.map(|ConnectInfo(from)| from.ip().to_string()).unwrap_or_default()
}

/// Returns the request's token.
fn text(request: &Request) -> Option<String> {
    let headers = request.headers();
    let authorization = headers.get(header::AUTHORIZATION).and_then(|value| value.to_str().ok());
    let bearer = authorization.and_then(|authorization| authorization.split_once(' '));
    let bearer = bearer.filter(|(scheme, _)| scheme.eq_ignore_ascii_case("bearer"));
    match bearer {
        Some((_, text)) => Some(text.trim().to_owned()),
        // The cookie lets console links download files. Writes never accept it, because a browser
        // also sends cookies with cross-site requests.
        None if request.method().is_safe() => cookie(headers, COOKIE),
        None => None,
    }
}

/// Looks up a token by digest. On a miss, catches up and retries, because the token may just have
/// been created through another node.
async fn find(edge: &Edge, digest: TokenDigest) -> Result<(Name, Token), Failure> {
    let lookup = || {
        edge.look(|state| {
            let (name, token) = state.token(digest)?;
            Some((name.clone(), token.clone()))
        })
    };
    if let Some(found) = lookup() {
        return Ok(found);
    }
    edge.backend.catch_up().await?;
    lookup().ok_or_else(|| {
        let detail = "unknown token; it was revoked or belongs to another cluster";
        Failure::new(Code::Unauthorized, detail)
    })
}

/// Records a token's use in the background, unless it was recorded recently.
fn note_use(edge: &Arc<Edge>, name: &Name, token: &Token) {
    if token.used_at.is_some_and(|at| now().since(at) < USE_NOTED_EVERY) {
        return;
    }
    // One proposal at a time. Later requests find the use recorded, or try again.
    let Ok(turn) = Arc::clone(&edge.noting).try_acquire_owned() else { return };
    let (edge, name) = (Arc::clone(edge), name.clone());
    tokio::spawn(async move {
        let noted = edge.backend.propose(Command::NoteTokenUse(NoteTokenUse { name }).into()).await;
        if let Err(error) = noted {
            tracing::debug!(%error, "cannot record the use of a token");
        }
        drop(turn);
    });
}
