//! `user`: manages local users.

use std::io::{self, IsTerminal as _, Write as _};

use quorate_client::Client;
use quorate_model::{Name, Namespace, Role, WorkflowPattern};
use quorate_wire::page::Page;
use quorate_wire::request::{CreateUserRequest, Password, SetPasswordRequest, UpdateUserRequest};
use quorate_wire::view::UserView;

use super::secret::prompt_secret;
use crate::render::output::{Cell, Item, OutputArgs, print_done, print_list};
use crate::render::rows::age;
use crate::render::stdio::{eprint_line, stdout};
use crate::session::connect::{self, now_ms};
use crate::session::exit::{Exit, Failure};
use crate::session::namespace;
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
    /// List and revoke everything that a person has: sessions, memberships, tokens and the account
    Offboard(super::offboard::OffboardArgs),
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
    /// Role in the selected namespace: viewer, operator, author, admin or none
    #[arg(long, value_parser = role_or_none)]
    role: RoleOrNone,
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
    /// Role in the default namespace: viewer, operator, author, admin or none
    #[arg(long, value_parser = role_or_none)]
    role: Option<RoleOrNone>,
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
    let client = connect::cluster_client(global).await?;
    let mut out = stdout();
    match verb {
        UserVerb::Create(args) => {
            let (name, output) = (args.name.clone(), args.output.clone());
            create(global, &client, args).await?;
            print_done(&mut out, &output, "user", &name)?;
        }
        UserVerb::Offboard(args) => super::offboard::run(&mut out, global, &client, args).await?,
        UserVerb::Ls(output) => {
            let page = Page::whole(client.users().await?);
            print_list(&mut out, &output, &page.items, &page, now_ms())?;
        }
        UserVerb::Set(args) => {
            let (name, output) = (args.name.clone(), args.output.clone());
            set(global, &client, args).await?;
            print_done(&mut out, &output, "user", &name)?;
        }
        UserVerb::Passwd(PasswdArgs { name, output }) => {
            print_done(&mut out, &output, "user", &passwd(&client, name).await?)?;
        }
        UserVerb::Rm(RmArgs { names, output }) => {
            namespace::refuse_flag(global, "remove a member with `quorate namespace member rm`")?;
            for name in names {
                client.delete_user(&name).await?;
                print_done(&mut out, &output, "user", &name)?;
            }
        }
    }
    out.flush()?;
    Ok(Exit::Done)
}

/// The value of `--role`.
#[derive(Clone, Copy, Debug)]
struct RoleOrNone(Option<Role>);

fn role_or_none(text: &str) -> Result<RoleOrNone, <Role as std::str::FromStr>::Err> {
    (text != "none").then(|| text.parse()).transpose().map(RoleOrNone)
}

pub(super) fn role_cell(role: Option<Role>) -> Cell {
    role.map_or("none", Role::text).into()
}

/// Creates a user who has the role in the selected namespaces, and no role elsewhere.
async fn create(global: &Global, client: &Client, args: CreateArgs) -> anyhow::Result<()> {
    let CreateArgs { name, role: RoleOrNone(role), scope, .. } = args;
    let ScopeArgs { workflows, readable, groups } = scope;
    let (default, teams): (Vec<_>, Vec<_>) =
        namespace::listed(global)?.into_iter().partition(Namespace::is_default);
    let has_patterns = !workflows.is_empty() || !readable.is_empty();
    if has_patterns && !teams.is_empty() {
        let message = "--workflow and --read limit a user only in the default namespace";
        return Err(Failure::new(Exit::Usage, message).hint("omit them").into());
    }
    for team in &teams {
        namespace::enter(&client.clone().with_namespace(team.clone())).await?;
    }
    let mut command = format!("user create {name} --role {}", role.map_or("none", Role::text));
    command.extend(global.namespace.iter().map(|one| format!(" --namespace {one}")));
    let password = new_password(name.as_str(), &command)?;
    let own = role.filter(|_| teams.is_empty() || !default.is_empty());
    let request = CreateUserRequest {
        name,
        password,
        role: own.unwrap_or(Role::Viewer),
        workflows,
        readable,
        groups,
    };
    let user = match own {
        Some(_) => client.create_user(&request).await?,
        None => client.create_user_without_role(&request).await?,
    };
    let Some(role) = role else { return Ok(()) };
    for team in &teams {
        client.set_namespace_member(team, &format!("user:{}", user.name).parse()?, role).await?;
    }
    Ok(())
}

async fn set(global: &Global, client: &Client, args: SetArgs) -> anyhow::Result<()> {
    let (name, role) = (args.name.clone(), args.role);
    if let Some(team) = namespace::listed(global)?.iter().find(|one| !one.is_default()) {
        let message = format!("`user set` changes the whole account, but {team} is selected");
        let hint = format!(
            "use `quorate namespace member set {team} user:{name} --role ROLE`, or pass \
             --namespace default"
        );
        return Err(Failure::new(Exit::Usage, message).hint(hint).into());
    }
    let request = changes(args)?;
    if matches!(role, Some(RoleOrNone(None))) {
        client.remove_user_role(&name).await?;
    }
    if request != UpdateUserRequest::default() {
        client.update_user(&name, &request).await?;
    }
    Ok(())
}

fn changes(args: SetArgs) -> Result<UpdateUserRequest, Failure> {
    fn given<T>(list: Vec<T>, is_cleared: bool) -> Option<Vec<T>> {
        (is_cleared || !list.is_empty()).then_some(list)
    }
    let request = UpdateUserRequest {
        role: args.role.and_then(|role| role.0),
        workflows: given(args.scope.workflows, args.all_workflows),
        readable: given(args.scope.readable, args.all_workflows),
        groups: given(args.scope.groups, args.no_groups),
    };
    if request == UpdateUserRequest::default() && args.role.is_none() {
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
            role_cell((!self.no_role).then_some(self.role)),
            writes,
            reads,
            groups_cell(&self.groups),
            self.signed_in_at.map_or_else(|| "never".into(), |at| age(at, now_ms)),
            age(self.created_at, now_ms),
        ]
    }
}
