//! `user`: manages local users.

use std::io::{self, IsTerminal as _, Write as _};

use quorate_api::client::Client;
use quorate_api::page::Page;
use quorate_api::request::{CreateUserRequest, Password, SetPasswordRequest, UpdateUserRequest};
use quorate_api::view::UserView;
use quorate_model::{Name, Role, WorkflowPattern};

use super::secret::prompt_secret;
use crate::render::output::{Cell, Item, OutputArgs, print_done, print_list};
use crate::render::rows::age;
use crate::render::stdio::{eprint_line, stdout};
use crate::session::connect::{self, now_ms};
use crate::session::exit::{Exit, Failure};
use crate::session::options::Global;

/// Subcommands of `quorate user`.
#[derive(Clone, Debug, clap::Subcommand)]
pub enum UserVerb {
    /// Create a user, with a password from a hidden prompt or standard input
    Create(CreateArgs),
    /// List local users
    Ls(OutputArgs),
    /// Change a user's role, workflows or groups, and end the user's sessions
    Set(SetArgs),
    /// Change a password, and end the user's sessions
    Passwd(PasswdArgs),
    /// Delete users and end their sessions
    Rm(RmArgs),
}

/// The limits and groups of a user.
#[derive(Clone, Debug, clap::Args)]
pub(crate) struct ScopeArgs {
    /// Restrict changes to a workflow name or a prefix such as 'sales-*' (repeatable)
    #[arg(long = "workflow", value_name = "PATTERN")]
    workflows: Vec<WorkflowPattern>,
    /// Restrict reading, and changes, to a workflow name or a prefix (repeatable)
    #[arg(long = "read", value_name = "PATTERN")]
    readable: Vec<WorkflowPattern>,
    /// Group of the user, which `approvers` names as group:NAME (repeatable)
    #[arg(long = "group", value_name = "NAME")]
    groups: Vec<String>,
}

/// Arguments of `quorate user create`.
#[derive(Clone, Debug, clap::Args)]
pub struct CreateArgs {
    /// User name, shown as user:NAME in the audit trail
    name: Name,
    /// Role: viewer, operator, author or admin
    #[arg(long)]
    role: Role,
    #[command(flatten)]
    scope: ScopeArgs,
    #[command(flatten)]
    output: OutputArgs,
}

/// Arguments of `quorate user set`.
#[derive(Clone, Debug, clap::Args)]
#[command(after_help = "Each option replaces its whole list. Omitted options keep their values.")]
pub struct SetArgs {
    /// User name
    name: String,
    /// Role: viewer, operator, author or admin
    #[arg(long)]
    role: Option<Role>,
    #[command(flatten)]
    scope: ScopeArgs,
    /// Remove the current restrictions to workflows
    #[arg(long)]
    all_workflows: bool,
    /// Remove the user from the current groups
    #[arg(long)]
    no_groups: bool,
    #[command(flatten)]
    output: OutputArgs,
}

/// Arguments of `quorate user passwd`.
#[derive(Clone, Debug, clap::Args)]
#[command(
    after_help = "Prompts for the password, or reads it from standard input. To change your \
                        own from standard input, pass the current and the new one on two lines."
)]
pub struct PasswdArgs {
    /// User name; only an admin can name another user [default: you]
    name: Option<String>,
    #[command(flatten)]
    output: OutputArgs,
}

/// Arguments of `quorate user rm`.
#[derive(Clone, Debug, clap::Args)]
pub struct RmArgs {
    /// User names
    #[arg(required = true)]
    names: Vec<String>,
    #[command(flatten)]
    output: OutputArgs,
}

/// Runs a `user` subcommand.
///
/// # Errors
///
/// Fails if the user does not exist or already exists, the password is too short, or the caller
/// lacks permission.
pub(crate) async fn user(global: &Global, verb: UserVerb) -> anyhow::Result<Exit> {
    let client = connect::client(global).await?;
    let mut out = stdout();
    match verb {
        UserVerb::Create(CreateArgs { name, role, scope, output }) => {
            let password =
                new_password(name.as_str(), &format!("user create {name} --role {role}"))?;
            let ScopeArgs { workflows, readable, groups } = scope;
            let request = CreateUserRequest { name, password, role, workflows, readable, groups };
            print_done(&mut out, &output, "user", &client.create_user(&request).await?.name)?;
        }
        UserVerb::Ls(output) => {
            let page = Page::whole(client.users().await?);
            print_list(&mut out, &output, &page.items, &page, now_ms())?;
        }
        UserVerb::Set(args) => {
            let (name, output) = (args.name.clone(), args.output.clone());
            client.update_user(&name, &changes(args)?).await?;
            print_done(&mut out, &output, "user", &name)?;
        }
        UserVerb::Passwd(PasswdArgs { name, output }) => {
            print_done(&mut out, &output, "user", &passwd(&client, name).await?)?;
        }
        UserVerb::Rm(RmArgs { names, output }) => {
            for name in names {
                client.delete_user(&name).await?;
                print_done(&mut out, &output, "user", &name)?;
            }
        }
    }
    out.flush()?;
    Ok(Exit::Done)
}

fn changes(args: SetArgs) -> Result<UpdateUserRequest, Failure> {
    fn given<T>(list: Vec<T>, is_cleared: bool) -> Option<Vec<T>> {
        (is_cleared || !list.is_empty()).then_some(list)
    }
    let request = UpdateUserRequest {
        role: args.role,
        workflows: given(args.scope.workflows, args.all_workflows),
        readable: given(args.scope.readable, args.all_workflows),
        groups: given(args.scope.groups, args.no_groups),
    };
    if request == UpdateUserRequest::default() {
        let failure = Failure::new(Exit::Usage, "nothing to change");
        return Err(failure.hint("pass --role, --workflow, --read or --group"));
    }
    Ok(request)
}

/// Changes a password, and returns the user's name.
async fn passwd(client: &Client, name: Option<String>) -> anyhow::Result<String> {
    let me = client.me().await?.name;
    let own = me.strip_prefix("user:");
    let Some(name) = name.or_else(|| own.map(str::to_owned)) else {
        let failure = Failure::new(Exit::Usage, "you are not logged in as a local user");
        return Err(failure.hint("name the user: quorate user passwd NAME").into());
    };
    let command = format!("user passwd {name}");
    let is_own = own == Some(name.as_str());
    let request = if is_own {
        let entered = prompt_secret("current password", &command)?;
        let mut lines = entered.lines().map(|line| Password(line.to_owned()));
        let current_password = lines.next();
        let password = lines.next().map_or_else(|| new_password(&name, &command), Ok)?;
        SetPasswordRequest { password, current_password }
    } else {
        SetPasswordRequest { password: new_password(&name, &command)?, current_password: None }
    };
    client.set_password(&name, &request).await?;
    if is_own {
        eprint_line(format_args!("password changed; log in again: quorate login --user {name}"));
    }
    Ok(name)
}

/// Reads a new password. At a terminal it is typed blind, so it must be repeated.
fn new_password(name: &str, command: &str) -> anyhow::Result<Password> {
    let password = prompt_secret(&format!("new password for {name}"), command)?;
    let is_typed = io::stdin().is_terminal() && io::stderr().is_terminal();
    if is_typed && prompt_secret("the same password again", command)? != password {
        return Err(Failure::new(Exit::Usage, "the passwords differ").into());
    }
    Ok(Password(password))
}

/// Returns the cells for the workflows that a user may change and read.
pub(super) fn scope_cells(
    workflows: &[WorkflowPattern],
    readable: &[WorkflowPattern],
) -> [Cell; 2] {
    let writable = if workflows.is_empty() { readable } else { workflows };
    [writable, readable].map(|patterns| {
        let patterns: Vec<String> = patterns.iter().map(ToString::to_string).collect();
        if patterns.is_empty() { "all".into() } else { patterns.join(",").into() }
    })
}

/// Returns the cell for a user's groups.
pub(super) fn groups_cell(groups: &[String]) -> Cell {
    Cell::maybe((!groups.is_empty()).then(|| groups.join(",")))
}

impl Item for UserView {
    const KIND: &'static str = "user";
    const HEADINGS: &'static [&'static str] =
        &["USER", "ROLE", "WORKFLOWS", "READS", "GROUPS", "LOGIN", "CREATED"];
    const WIDE: usize = 0;

    fn id(&self) -> String {
        self.name.to_string()
    }

    fn cells(&self, now_ms: u64) -> Vec<Cell> {
        let [writes, reads] = scope_cells(&self.workflows, &self.readable);
        vec![
            self.id().into(),
            self.role.text().into(),
            writes,
            reads,
            groups_cell(&self.groups),
            self.signed_in_at.map_or_else(|| "never".into(), |at| age(at, now_ms)),
            age(self.created_at, now_ms),
        ]
    }
}
