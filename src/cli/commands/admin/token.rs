//! `token`: manages API tokens.

use std::collections::BTreeMap;
use std::io::Write as _;

use quorate_client::CreateTokenRequest;
use quorate_model::{Name, Role, WorkflowPattern};
use quorate_wire::error::Code;
use quorate_wire::page::Page;
use quorate_wire::request::TokenUse;
use quorate_wire::view::{NewToken, TokenView};
use serde_json::json;

use super::secret::prompt_secret;
use crate::render::local_time;
use crate::render::output::{Cell, Item, OutputArgs, print_done, print_id, print_list};
use crate::render::rows::age;
use crate::render::stdio::{eprint_line, stdout};
use crate::session::connect::{self, now_ms};
use crate::session::exit::{Exit, Failure};
use crate::session::namespace;
use crate::session::options::Global;

/// Subcommands of `quorate token`.
#[derive(Clone, Debug, clap::Subcommand)]
pub enum TokenVerb {
    /// Create a token and print it; it is shown only once
    Create(CreateArgs),
    /// List tokens and when each was last used
    Ls(OutputArgs),
    /// Revoke tokens immediately
    Revoke(RevokeArgs),
    /// Exchange a CI job's ID token, on standard input, for a token that lasts an hour
    Exchange {
        /// Name of a token that was created with --issuer
        name: String,
        #[command(flatten)]
        output: OutputArgs,
    },
    /// Generate a token for `quorate server --admin-token-file`, without contacting a cluster
    Generate,
}

/// Arguments of `quorate token create`.
#[derive(Clone, Debug, clap::Args)]
#[command(after_help = "Roles (each includes the permissions of those above it):\n  \
                        viewer    read workflows, runs, logs and settings\n  \
                        operator  start, stop and manage runs; drain workers; resize pools\n  \
                        author    edit workflows, variables and secrets (can run any code)\n  \
                        admin     manage tokens and the cluster\n\n\
                        The role applies only in the selected namespace. A cluster admin can select \
                        several, as in --namespace a,b.")]
pub struct CreateArgs {
    /// Token name, shown in lists and in the audit trail
    name: Name,
    /// Role: viewer, operator, author or admin
    #[arg(long, required_unless_present = "metrics_only")]
    role: Option<Role>,
    /// Allow only /metrics, as Prometheus needs; covers every namespace unless one is selected
    #[arg(long, conflicts_with_all = ["workflows", "readable"])]
    metrics_only: bool,
    /// Let CI jobs of this OpenID Connect issuer sign in as the token, which then has no value
    #[arg(long, value_name = "URL", requires = "claims")]
    issuer: Option<String>,
    /// Claim that a job's ID token must have, such as repository=acme/etl (repeatable)
    #[arg(long = "claim", value_name = "KEY=VALUE", requires = "issuer", value_parser = claim)]
    claims: Vec<(String, String)>,
    /// Restrict changes to a workflow name or a prefix such as 'sales-*' (repeatable)
    #[arg(long = "workflow", value_name = "PATTERN")]
    workflows: Vec<WorkflowPattern>,
    /// Restrict reading to a workflow name or prefix, plus those of --workflow (repeatable)
    #[arg(long = "read", value_name = "PATTERN")]
    readable: Vec<WorkflowPattern>,
    /// Make a viewer of every namespace, including future ones
    #[arg(long)]
    all_namespaces: bool,
    /// Token lifetime, such as 90d or 12h [default: valid until revoked]
    #[arg(long, value_name = "DURATION")]
    expires: Option<String>,
    #[command(flatten)]
    output: OutputArgs,
}

/// Arguments of `quorate token revoke`.
#[derive(Clone, Debug, clap::Args)]
pub struct RevokeArgs {
    /// Token names
    #[arg(required = true)]
    names: Vec<String>,
    #[command(flatten)]
    output: OutputArgs,
}

/// Runs a `token` subcommand.
///
/// # Errors
///
/// Fails if the token does not exist, its name is already taken, or the caller lacks permission.
pub(crate) async fn token(global: &Global, verb: TokenVerb) -> anyhow::Result<Exit> {
    let client = connect::client(global);
    let mut out = stdout();
    match verb {
        TokenVerb::Create(args) => {
            let made = create(global, &args).await?;
            let Some(audience) = &made.audience else {
                print_id(&mut out, &args.output, "token", &made.token, &made)?;
                return Ok(out.flush().map(|()| Exit::Done)?);
            };
            print_id(&mut out, &args.output, "audience", audience, &made)?;
            eprint_line(format_args!(
                "in the job, request an ID token for this audience, and pipe it to `quorate token \
                 exchange {}`",
                made.name
            ));
        }
        TokenVerb::Exchange { name, output } => {
            let id_token = prompt_secret("the ID token", &format!("token exchange {name}"))?;
            // The job has no token yet, so it cannot look the namespace up.
            let client = namespace::select(global, connect::cluster_client(global).await?)?;
            let made = client.exchange_token(&name, &id_token).await.map_err(without_login_hint)?;
            print_id(&mut out, &output, "token", &made.token, &made)?;
        }
        TokenVerb::Ls(output) => {
            let page = Page::whole(client.await?.tokens().await?);
            print_list(&mut out, &output, &page.items, &page, now_ms())?;
        }
        TokenVerb::Revoke(RevokeArgs { names, output }) => {
            let client = client.await?;
            for name in names {
                client.revoke_token(&name).await?;
                print_done(&mut out, &output, "token", &name)?;
            }
        }
        TokenVerb::Generate => writeln!(out, "{}", quorate_wire::token::mint())?,
    }
    out.flush()?;
    Ok(Exit::Done)
}

/// Drops the hint to run `quorate login`, which does not help a CI job.
fn without_login_hint(error: quorate_client::Error) -> anyhow::Error {
    if error.code() == Some(Code::Unauthorized.text()) {
        return Failure::new(Exit::Denied, error.to_string()).into();
    }
    error.into()
}

fn claim(text: &str) -> Result<(String, String), &'static str> {
    let (key, value) = text.split_once('=').ok_or("expected KEY=VALUE")?;
    Ok((key.to_owned(), value.to_owned()))
}

async fn create(global: &Global, args: &CreateArgs) -> anyhow::Result<NewToken> {
    let CreateArgs { name, role, workflows, readable, expires, issuer, claims, .. } = args.clone();
    let (count, claims) = (claims.len(), BTreeMap::from_iter(claims));
    if claims.len() < count {
        let failure = Failure::new(Exit::Usage, "a claim is given twice");
        return Err(failure.hint("create one token for each value").into());
    }
    // Only the fields in use are sent, so that a server of an earlier release accepts the request.
    let mut fields = json!(TokenUse { metrics_only: args.metrics_only, issuer, claims });
    if !readable.is_empty() {
        fields["readable"] = json!(readable);
    }
    let client = match &namespace::listed(global)?[..] {
        _ if args.all_namespaces => {
            namespace::refuse_flag(global, "--all-namespaces covers every namespace")?;
            fields["all_namespaces"] = json!(true);
            connect::cluster_client(global).await?
        }
        [] | [_] => connect::client(global).await?,
        several => {
            fields["namespaces"] = json!(several);
            connect::cluster_client(global).await?
        }
    };
    let role = role.unwrap_or(Role::Viewer);
    let request = CreateTokenRequest { name, role, workflows, expires_in: expires };
    Ok(client.create_token(&request, &fields).await?)
}

/// Shows a list of patterns, in which none means all workflows.
pub(super) fn patterns(list: &[WorkflowPattern]) -> Cell {
    let texts: Vec<String> = list.iter().map(ToString::to_string).collect();
    if texts.is_empty() { "all".into() } else { texts.join(",").into() }
}

impl Item for TokenView {
    const KIND: &'static str = "token";
    const HEADINGS: &'static [&'static str] = &[
        "TOKEN",
        "ROLE",
        "WORKFLOWS",
        "USED",
        "CREATED",
        "EXPIRES",
        "READS",
        "NAMESPACES",
        "CREATOR",
        "ISSUER",
    ];
    const WIDE: usize = 1;

    fn id(&self) -> String {
        self.name.to_string()
    }

    fn cells(&self, now_ms: u64) -> Vec<Cell> {
        let workflows = if self.workflows.is_empty() { &self.readable } else { &self.workflows };
        let mut readable = self.readable.clone();
        if !readable.is_empty() {
            readable.extend(workflows.iter().filter(|one| !self.readable.contains(one)).cloned());
        }
        let namespaces: Vec<_> = self.namespaces.iter().map(ToString::to_string).collect();
        let expires_at = self.expires_at.map(local_time::show);
        let expires = if self.expired { Cell::from("expired") } else { Cell::maybe(expires_at) };
        vec![
            self.id().into(),
            if self.metrics_only { "metrics" } else { self.role.text() }.into(),
            patterns(workflows),
            self.used_at.map_or_else(|| "never".into(), |at| age(at, now_ms)),
            age(self.created_at, now_ms),
            expires,
            patterns(&readable),
            if self.all_namespaces { "all".into() } else { super::user::groups_cell(&namespaces) },
            Cell::maybe(Some(&self.created_by).filter(|name| !name.is_empty())),
            Cell::maybe(self.issuer.as_ref()),
        ]
    }
}
