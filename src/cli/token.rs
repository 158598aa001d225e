//! `token`: who may ask the cluster for something.

use std::io::Write as _;

use quorate_api::client::TokenWish;
use quorate_api::page::Page;
use quorate_api::view::TokenView;
use quorate_model::{Name, Role, WorkflowPattern};

use super::connect::{self, now_ms};
use super::exit::Exit;
use super::output::{Cell, Item, OutputArgs, print_done, print_id, print_list};
use super::rows::age;
use super::{Global, stdout};

/// What can be done about tokens.
#[derive(Clone, Debug, clap::Subcommand)]
pub(super) enum TokenVerb {
    /// Make a token, and print it: nobody can be told again
    Create(CreateArgs),
    /// List the tokens, and when each was last used
    Ls(OutputArgs),
    /// Make tokens good for nothing, at once
    Revoke(RevokeArgs),
}

/// What `quorate token create` is told.
#[derive(Clone, Debug, clap::Args)]
#[command(after_help = "Roles, each of which may do what those before it may:\n  \
                        viewer    look at everything but tokens and the audit trail\n  \
                        operator  start, stop and steer runs; drain workers; size pools\n  \
                        author    put workflows, variables and secrets: so run anything\n  \
                        admin     give out tokens, change the cluster")]
pub(super) struct CreateArgs {
    /// Whose it is, as lists and the audit trail say
    name: Name,
    /// What it is good for: viewer, operator, author or admin
    #[arg(long)]
    role: Role,
    /// Let it change this workflow only, or those that begin so: 'sales-*'; repeat for more
    #[arg(long = "workflow", value_name = "PATTERN")]
    workflows: Vec<WorkflowPattern>,
    /// How long it is good for anything, as 90d or 12h [default: until it is revoked]
    #[arg(long, value_name = "SPAN")]
    expires: Option<String>,
    #[command(flatten)]
    output: OutputArgs,
}

/// What `quorate token revoke` is told.
#[derive(Clone, Debug, clap::Args)]
pub(super) struct RevokeArgs {
    /// Names of tokens
    #[arg(required = true)]
    names: Vec<String>,
    #[command(flatten)]
    output: OutputArgs,
}

/// Does what a verb says.
///
/// # Errors
///
/// If there is no such token, or one already, or the cluster does not let one.
pub(super) async fn token(global: &Global, verb: TokenVerb) -> anyhow::Result<Exit> {
    let client = connect::client(global).await?;
    let mut out = stdout();
    match verb {
        TokenVerb::Create(CreateArgs { name, role, workflows, expires, output }) => {
            let wish = TokenWish { name, role, workflows, expires_in: expires };
            let made = client.create_token(&wish).await?;
            print_id(&mut out, &output, "token", &made.token, &made)?;
        }
        TokenVerb::Ls(output) => {
            let page = Page::whole(client.tokens().await?);
            print_list(&mut out, &output, &page.items, &page, now_ms())?;
        }
        TokenVerb::Revoke(RevokeArgs { names, output }) => {
            for name in names {
                client.revoke_token(&name).await?;
                print_done(&mut out, &output, "token", &name)?;
            }
        }
    }
    out.flush()?;
    Ok(Exit::Done)
}

impl Item for TokenView {
    const KIND: &'static str = "token";
    const HEADINGS: &'static [&'static str] =
        &["TOKEN", "ROLE", "WORKFLOWS", "USED", "CREATED", "EXPIRES"];
    const WIDE: usize = 0;

    fn id(&self) -> String {
        self.name.to_string()
    }

    fn cells(&self, now_ms: u64) -> Vec<Cell> {
        let patterns: Vec<String> = self.workflows.iter().map(ToString::to_string).collect();
        let workflows = if patterns.is_empty() { "all".to_owned() } else { patterns.join(",") };
        let expires_at = self.expires_at.map(super::local_time::show);
        let expires = if self.expired { Cell::from("expired") } else { Cell::maybe(expires_at) };
        vec![
            self.id().into(),
            self.role.text().into(),
            workflows.into(),
            self.used_at.map_or_else(|| "never".into(), |at| age(at, now_ms)),
            age(self.created_at, now_ms),
            expires,
        ]
    }
}
