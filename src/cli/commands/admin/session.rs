//! `session`, `whoami` and `logout`: shows and ends sign-in sessions.

use std::io::Write as _;

use quorate_client::{Client, Error};
use quorate_wire::page::Page;
use quorate_wire::view::{CallerView, SessionView};

use super::user::{groups_cell, role_cell, scope_cells};
use crate::render::local_time;
use crate::render::output::{Cell, Item, OutputArgs, print_done, print_list, print_one};
use crate::render::rows::age;
use crate::render::stdio::{eprint_line, stdout};
use crate::session::connect::{self, now_ms};
use crate::session::context::Contexts;
use crate::session::exit::{Exit, Failure};
use crate::session::options::Global;

/// Subcommands of `quorate session`.
#[derive(Clone, Debug, clap::Subcommand)]
pub enum SessionVerb {
    /// List your sessions, or all sessions if you are an admin
    Ls(OutputArgs),
    /// End sessions immediately
    Revoke(RevokeArgs),
}

/// Arguments of `quorate session revoke`.
#[derive(Clone, Debug, clap::Args)]
pub struct RevokeArgs {
    /// Session IDs
    #[arg(required_unless_present = "who", conflicts_with = "who")]
    ids: Vec<String>,
    /// End all sessions of a person, such as user:ann or oidc:ann@example.com
    #[arg(long)]
    who: Option<String>,
    #[command(flatten)]
    output: OutputArgs,
}

/// Arguments of `quorate logout`.
#[derive(Clone, Debug, clap::Args)]
#[command(after_help = "An API token is only removed from the context, and stays valid.")]
pub struct LogoutArgs {
    /// Context name [default: the current context]
    #[arg(id = "cluster", value_name = "NAME")]
    name: Option<String>,
}

/// Runs a `session` subcommand.
///
/// # Errors
///
/// Fails if a session does not exist or belongs to another user.
pub(crate) async fn session(global: &Global, verb: SessionVerb) -> anyhow::Result<Exit> {
    let client = connect::cluster_client(global).await?;
    let mut out = stdout();
    match verb {
        SessionVerb::Ls(output) => {
            let mut page = Page::whole(client.sessions().await?);
            page.items.sort_by_key(|session| std::cmp::Reverse(session.created_at.0));
            print_list(&mut out, &output, &page.items, &page, now_ms())?;
        }
        SessionVerb::Revoke(RevokeArgs { mut ids, who, output }) => {
            if let Some(who) = who {
                ids = sessions_of(&client, &who).await?;
            }
            // The caller's own session goes last, because the other requests need it.
            let own = client.me().await?.session;
            ids.sort_by_key(|id| Some(id) == own.as_ref());
            for id in ids {
                client.revoke_session(&id).await?;
                print_done(&mut out, &output, "session", &id)?;
            }
        }
    }
    out.flush()?;
    Ok(Exit::Done)
}

async fn sessions_of(client: &Client, who: &str) -> anyhow::Result<Vec<String>> {
    let all = client.sessions().await?.into_iter();
    let ids: Vec<String> = all
        .filter(|one| quorate_wire::access::is_person(who, &one.who))
        .map(|one| one.id)
        .collect();
    if ids.is_empty() {
        let failure = Failure::new(Exit::NotFound, format!("no sessions of {who:?} found"));
        return Err(failure.hint("use a name from the WHO column of `quorate session ls`").into());
    }
    Ok(ids)
}

/// Prints the caller's identity and permissions.
///
/// # Errors
///
/// Fails if the cluster is unreachable or rejects the token.
pub(crate) async fn whoami(global: &Global, output: OutputArgs) -> anyhow::Result<Exit> {
    let me = connect::cluster_client(global).await?.me().await?;
    let mut out = stdout();
    print_one(&mut out, &output, &me, now_ms())?;
    out.flush()?;
    Ok(Exit::Done)
}

/// Ends the session of a context and removes its token.
///
/// # Errors
///
/// Fails if no context is selected, or the session cannot be ended. The token is then kept, so that
/// the command can be repeated.
pub(crate) async fn logout(global: &Global, args: LogoutArgs) -> anyhow::Result<Exit> {
    let mut asked = Global { token: None, ..global.clone() };
    if args.name.is_some() {
        (asked.context, asked.address) = (args.name, Vec::new());
    }
    let (Some(name), cluster) = connect::selected(&asked)? else {
        let failure = Failure::new(Exit::Usage, "no context is selected");
        return Err(failure.hint("name the context: quorate logout NAME").into());
    };
    if cluster.token.is_none() {
        eprint_line(format_args!("context {name} has no saved token"));
        return Ok(Exit::Done);
    }
    let client = connect::cluster_client(&asked).await?;
    match client.me().await {
        Ok(CallerView { session: Some(id), .. }) => client.revoke_session(&id).await?,
        Ok(CallerView { name, .. }) if name.is_empty() => {}
        Ok(CallerView { name, .. }) => eprint_line(format_args!("token {name} stays valid")),
        Err(Error::Problem(problem)) if problem.code == "unauthorized" => {}
        Err(error) => return Err(error.into()),
    }
    let mut contexts = Contexts::read()?;
    contexts.keep(name.clone(), cluster.with(None));
    contexts.write()?;
    eprint_line(format_args!("logged out of {name}"));
    Ok(Exit::Done)
}

impl Item for SessionView {
    const KIND: &'static str = "session";
    const HEADINGS: &'static [&'static str] =
        &["SESSION", "WHO", "ROLE", "FROM", "CREATED", "EXPIRES"];
    const WIDE: usize = 0;

    fn id(&self) -> String {
        self.id.clone()
    }

    fn cells(&self, now_ms: u64) -> Vec<Cell> {
        vec![
            self.id().into(),
            self.who.clone().into(),
            role_cell((!self.no_role).then_some(self.role)),
            self.from.clone().into(),
            age(self.created_at, now_ms),
            local_time::show(self.expires_at).into(),
        ]
    }
}

impl Item for CallerView {
    const KIND: &'static str = "caller";
    const HEADINGS: &'static [&'static str] =
        &["WHO", "ROLE", "WORKFLOWS", "READS", "GROUPS", "SESSION", "NAMESPACES"];
    const WIDE: usize = 0;

    fn id(&self) -> String {
        self.name.clone()
    }

    fn cells(&self, _now_ms: u64) -> Vec<Cell> {
        let [writes, reads] = scope_cells(&self.workflows, &self.readable);
        let roles = self.namespaces.iter().map(|(name, role)| format!("{name}={role}"));
        vec![
            if self.name.is_empty() { "anonymous".into() } else { self.id().into() },
            role_cell((!self.no_role).then_some(self.role)),
            writes,
            reads,
            groups_cell(&self.groups),
            Cell::maybe(self.session.as_ref()),
            groups_cell(&roles.collect::<Vec<_>>()),
        ]
    }
}
