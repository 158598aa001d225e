//! `namespace`: manages namespaces, their members and grants, and the settings that they share.

use std::fmt::Display;
use std::io::{self, Write};

use clap::builder::{PossibleValuesParser, TypedValueParser as _};
use quorate_client::{Client, Error};
use quorate_model::workflow::Resources;
use quorate_model::{
    Access, Member, Namespace, NamespaceGrant, NamespaceUsage, QuotaKind, Role, SettingKind,
    WorkflowPattern,
};
use quorate_wire::page::Page;
use quorate_wire::request::{GrantRequest, ShareRequest, UpdateNamespaceRequest};
use quorate_wire::view::{NamespaceView, ShareView, WorkerState, WorkerView};

use crate::render::output::{
    Cell, Item, OutputArgs, print_done, print_field, print_id, print_list, print_one,
    print_section, size,
};
use crate::render::stdio::{eprint_line, eprint_note, stdout};
use crate::session::connect::{self, now_ms};
use crate::session::context::Contexts;
use crate::session::exit::{Exit, Failure};
use crate::session::namespace::{self, qualified};
use crate::session::options::Global;

/// The kinds of setting that can be shared.
const KINDS: &[SettingKind] = &[
    SettingKind::Secret,
    SettingKind::Variable,
    SettingKind::Environment,
    SettingKind::Calendar,
    SettingKind::Channel,
    SettingKind::Connection,
];

/// Subcommands of `quorate namespace`.
#[derive(Clone, Debug, clap::Subcommand)]
pub enum NamespaceVerb {
    /// Create a namespace
    Create(SetArgs),
    /// List the namespaces in which you have a role
    Ls(OutputArgs),
    /// Show a namespace with its quotas, files, members, grants and shared settings
    #[command(aliases = ["get", "describe"])]
    Show(NameArgs),
    /// Save a namespace in the current context
    Use(NameArgs),
    /// Change the weight or quotas of a namespace, or turn its schedules on or off
    Set(SetArgs),
    /// Delete a namespace, with its tokens, files and run history
    Rm {
        #[command(flatten)]
        of: NameArgs,
        /// Also cancel its runs, and delete its workflows, settings, pools and worker credentials
        #[arg(long)]
        all: bool,
    },
    /// Manage the roles of users and groups in a namespace
    #[command(subcommand, alias = "members")]
    Member(MemberVerb),
    /// Let another namespace wait for or call workflows
    Grant(GrantArgs),
    /// Remove a grant
    Revoke(GrantArgs),
    /// Let other namespaces use a setting
    Share(ShareArgs),
    /// Stop sharing a setting
    Unshare(UnshareArgs),
}

/// Subcommands of `quorate namespace member`.
#[derive(Clone, Debug, clap::Subcommand)]
pub enum MemberVerb {
    /// Add a member, or change a member's role
    #[command(alias = "add")]
    Set {
        #[command(flatten)]
        member: MemberArgs,
        /// Role: viewer, operator, author or admin
        #[arg(long)]
        role: Role,
    },
    /// Remove a member
    Rm(MemberArgs),
}

/// The namespace that a subcommand is about.
#[derive(Clone, Debug, clap::Args)]
pub struct NameArgs {
    /// Namespace name
    #[arg(id = "owner", value_name = "NAMESPACE")]
    name: Namespace,
    #[command(flatten)]
    output: OutputArgs,
}

/// Arguments of `quorate namespace create` and `set`.
#[derive(Clone, Debug, clap::Args)]
pub struct SetArgs {
    /// Description, shown in lists
    #[arg(long, value_name = "TEXT")]
    description: Option<String>,
    /// Share of the free slots, relative to other namespaces; 1 in a new namespace
    #[arg(long, value_name = "N")]
    weight: Option<u32>,
    /// Quota of worker slots in use, or none
    #[arg(long, value_name = "N", value_parser = count)]
    max_slots: Option<Limit>,
    /// Quota of runs in progress, or none
    #[arg(long, value_name = "N", value_parser = count)]
    max_live_runs: Option<Limit>,
    /// Quota of unfinished backfills, or none
    #[arg(long, value_name = "N", value_parser = count)]
    max_backfills: Option<Limit>,
    /// Quota on each machine, such as 50Gi, or none; applies separately to logs and artifacts, to
    /// project files, and to its folders on a worker
    #[arg(long, value_name = "SIZE", value_parser = bytes)]
    max_stored_bytes: Option<Limit>,
    /// Turn all schedules and file triggers on or off
    #[arg(
        long,
        value_name = "STATE",
        value_parser = PossibleValuesParser::new(["on", "off"]).map(|word| word == "on")
    )]
    schedules: Option<bool>,
    /// Run its tasks on any worker, or only on the workers that are reserved for it
    #[arg(
        long = "workers",
        value_name = "WHICH",
        value_parser = PossibleValuesParser::new(["any", "reserved"]).map(|word| word == "reserved")
    )]
    reserved_only: Option<bool>,
    /// Path in Vault below which its secrets may read, such as secret/sales, or none
    #[arg(long, value_name = "PATH")]
    vault_path: Option<String>,
    #[command(flatten)]
    of: NameArgs,
}

/// Arguments of `quorate namespace member set` and `rm`.
#[derive(Clone, Debug, clap::Args)]
pub struct MemberArgs {
    #[command(flatten)]
    of: NameArgs,
    /// user:NAME, oidc:NAME, ldap:NAME or group:NAME
    member: Member,
}

/// Arguments of `quorate namespace grant` and `revoke`.
#[derive(Clone, Debug, clap::Args)]
pub struct GrantArgs {
    /// Namespace whose workflows have the access
    #[arg(long, alias = "from", value_name = "NAMESPACE")]
    to: Namespace,
    /// Workflow name, or a prefix such as 'daily-*' [default: all workflows]
    #[arg(long, value_name = "PATTERN")]
    workflow: Option<WorkflowPattern>,
    #[command(flatten)]
    of: NameArgs,
    /// `wait` for waits and triggers, or `call` for sub-workflows
    access: Access,
}

/// A setting to share.
#[derive(Clone, Debug, clap::Args)]
struct SettingArgs {
    /// Kind of setting, such as secret, variable or calendar
    #[arg(value_parser = kind)]
    kind: SettingKind,
    /// Name of the setting
    name: String,
}

/// Arguments of `quorate namespace share`.
#[derive(Clone, Debug, clap::Args)]
pub struct ShareArgs {
    #[command(flatten)]
    setting: SettingArgs,
    /// Namespaces to add
    #[arg(long, value_name = "NAMESPACE", value_delimiter = ',', required_unless_present = "all")]
    with: Vec<Namespace>,
    /// Share with all namespaces, including future ones
    #[arg(long, conflicts_with = "with")]
    all: bool,
}

/// Arguments of `quorate namespace unshare`.
#[derive(Clone, Debug, clap::Args)]
pub struct UnshareArgs {
    #[command(flatten)]
    setting: SettingArgs,
    /// Namespaces to remove [default: all]
    #[arg(long, value_name = "NAMESPACE", value_delimiter = ',')]
    with: Vec<Namespace>,
}

/// The value of a quota flag. `None` removes the quota.
#[derive(Clone, Copy, Debug)]
struct Limit(Option<u64>);

impl Limit {
    fn of(text: &str, parsed: Option<u64>) -> Option<Self> {
        (parsed.is_some() || text == "none").then_some(Self(parsed))
    }
}

fn count(text: &str) -> Result<Limit, &'static str> {
    Limit::of(text, text.parse().ok()).ok_or("expected a whole number, or none")
}

fn bytes(text: &str) -> Result<Limit, &'static str> {
    let parsed = Resources::parse_memory(text.strip_suffix('B').unwrap_or(text));
    Limit::of(text, parsed).ok_or("expected a size such as 500Mi or 50Gi, or none")
}

fn kind(text: &str) -> Result<SettingKind, String> {
    let found = KINDS.iter().copied().find(|kind| kind.to_string() == text);
    found.ok_or_else(|| format!("expected one of: {}", joined(KINDS)))
}

fn joined(items: impl IntoIterator<Item = impl Display>) -> String {
    items.into_iter().map(|item| item.to_string()).collect::<Vec<_>>().join(", ")
}

impl SetArgs {
    fn request(&self) -> UpdateNamespaceRequest {
        let quotas = [
            (QuotaKind::Slots, self.max_slots),
            (QuotaKind::LiveRuns, self.max_live_runs),
            (QuotaKind::Backfills, self.max_backfills),
            (QuotaKind::StoredBytes, self.max_stored_bytes),
        ];
        let mut request = UpdateNamespaceRequest::default();
        (request.description, request.weight) = (self.description.clone(), self.weight);
        request.quotas.extend(quotas.into_iter().filter_map(|(kind, it)| Some((kind, it?.0))));
        request
    }

    /// Makes the changes that have a request of their own, and prints the result.
    async fn finish(&self, client: &Client, out: &mut dyn Write) -> anyhow::Result<()> {
        let NameArgs { name, output } = &self.of;
        if let Some(enabled) = self.schedules {
            client.switch_schedules(name, enabled).await?;
        }
        if let Some(path) = self.vault_path.as_deref() {
            client.set_vault_path(name, Some(path).filter(|path| *path != "none")).await?;
        }
        if let Some(reserved_only) = self.reserved_only {
            client.confine_namespace(name, reserved_only).await?;
            let is_own =
                |it: &WorkerView| it.state == WorkerState::Live && it.namespaces.contains(name);
            if reserved_only && !client.workers().await?.iter().any(is_own) {
                eprint_note(format_args!(
                    "no live worker is reserved for {name}, so its tasks wait; see `quorate \
                         worker credential create --help`"
                ));
            }
        }
        Ok(print_id(out, output, "namespace", name, &client.get_namespace(name).await?)?)
    }
}

impl NameArgs {
    fn print_done(&self, out: &mut dyn Write) -> io::Result<()> {
        print_done(out, &self.output, "namespace", &self.name)
    }
}

/// Runs a `namespace` subcommand.
///
/// # Errors
///
/// Fails if the namespace does not exist, the change is invalid, or the caller lacks permission.
pub(crate) async fn namespace(global: &Global, verb: NamespaceVerb) -> anyhow::Result<Exit> {
    let (client, mut out) = (connect::cluster_client(global).await?, stdout());
    match verb {
        NamespaceVerb::Create(args) => {
            client.create_namespace(&args.of.name, &args.request()).await?;
            args.finish(&client, &mut out).await?;
        }
        NamespaceVerb::Set(args) => {
            if args.request() != UpdateNamespaceRequest::default() {
                client.update_namespace(&args.of.name, &args.request()).await?;
            } else if args.schedules.or(args.reserved_only).is_none() && args.vault_path.is_none() {
                let hint =
                    "pass --description, --weight, --schedules or a quota such as --max-slots";
                return Err(Failure::new(Exit::Usage, "nothing to change").hint(hint).into());
            }
            args.finish(&client, &mut out).await?;
        }
        NamespaceVerb::Ls(output) => {
            let page = Page::whole(client.namespaces().await?);
            print_list(&mut out, &output, &page.items, &page, now_ms())?;
        }
        NamespaceVerb::Show(NameArgs { name, output }) => {
            let view = client.get_namespace(&name).await?;
            if output.is_human_readable() {
                let workers = client.workers().await?;
                print(&mut out, &view, &client.with_namespace(name).shares().await?)?;
                print_files(&mut out, &view, &workers)?;
            } else {
                print_one(&mut out, &output, &view, now_ms())?;
            }
        }
        NamespaceVerb::Use(of) => {
            namespace::enter(&client.with_namespace(of.name.clone())).await?;
            save(global, &of.name)?;
            of.print_done(&mut out)?;
        }
        NamespaceVerb::Rm { of, all } => {
            let name = client.get_namespace(&of.name).await?.name;
            super::namespace_removal::remove(global, &client, &name, all).await?;
            of.print_done(&mut out)?;
        }
        NamespaceVerb::Member(MemberVerb::Set { member: MemberArgs { of, member }, role }) => {
            client.set_namespace_member(&of.name, &member, role).await?;
            of.print_done(&mut out)?;
        }
        NamespaceVerb::Member(MemberVerb::Rm(MemberArgs { of, member })) => {
            client.remove_namespace_member(&of.name, &member).await?;
            of.print_done(&mut out)?;
        }
        NamespaceVerb::Grant(GrantArgs { to, workflow: workflows, of, access }) => {
            client.grant_access(&of.name, &GrantRequest { to, access, workflows }).await?;
            of.print_done(&mut out)?;
        }
        NamespaceVerb::Revoke(GrantArgs { to, workflow: workflows, of, access }) => {
            client.revoke_access(&of.name, &GrantRequest { to, access, workflows }).await?;
            of.print_done(&mut out)?;
        }
        NamespaceVerb::Share(args) => share(&connect::client(global).await?, args).await?,
        NamespaceVerb::Unshare(args) => unshare(&connect::client(global).await?, args).await?,
    }
    out.flush()?;
    Ok(Exit::Done)
}

fn save(global: &Global, name: &Namespace) -> anyhow::Result<()> {
    let (Some(context), mut cluster) = connect::selected(global)? else {
        let hint = format!("run `quorate login --namespace {name}`, or set QUORATE_NAMESPACE");
        return Err(Failure::new(Exit::Usage, "no context is selected").hint(hint).into());
    };
    cluster.namespace = (!name.is_default()).then(|| name.to_string());
    let mut contexts = Contexts::read()?;
    contexts.keep(context.clone(), cluster);
    contexts.write()?;
    eprint_line(format_args!("context {context} now uses namespace {name}"));
    if let Some((other, by)) = namespace::written(global)?.filter(|it| it.0 != name.as_str()) {
        eprint_note(format_args!("{by} overrides the context, and selects {other}"));
    }
    Ok(())
}

impl SettingArgs {
    /// Returns the namespaces that the setting is shared with now.
    async fn audience(&self, client: &Client) -> anyhow::Result<ShareRequest> {
        let name = client.namespace().resolve(&quorate_model::Name::parse_full(&self.name)?);
        let mut shares = namespace::owner(client, &name).shares().await?.into_iter();
        let found = shares.find(|it| it.name == name && it.kind == self.kind.to_string());
        Ok(found
            .map(|it| ShareRequest { all: it.all, namespaces: it.namespaces })
            .unwrap_or_default())
    }

    async fn share(&self, client: &Client, with: &ShareRequest) -> Result<(), Error> {
        client.share(self.kind, &self.name, with).await?;
        let (name, with) = (qualified(client, &self.name), audience(with.all, &with.namespaces));
        eprint_line(format_args!("{} {name} is shared with {with}", self.kind));
        Ok(())
    }
}

fn audience<'a>(is_all: bool, namespaces: impl IntoIterator<Item = &'a Namespace>) -> String {
    match joined(namespaces) {
        _ if is_all => "all namespaces".to_owned(),
        names if names.is_empty() => "no namespace".to_owned(),
        names => names,
    }
}

async fn share(client: &Client, args: ShareArgs) -> anyhow::Result<()> {
    let mut with = args.setting.audience(client).await?;
    with.namespaces.extend(args.with);
    if with.all || args.all {
        with = ShareRequest { all: true, ..ShareRequest::default() };
    }
    Ok(args.setting.share(client, &with).await?)
}

async fn unshare(client: &Client, args: UnshareArgs) -> anyhow::Result<()> {
    let mut with = ShareRequest::default();
    if !args.with.is_empty() {
        with = args.setting.audience(client).await?;
    }
    if let Some(other) = args.with.iter().find(|name| !with.namespaces.contains(*name)) {
        let now = audience(with.all, &with.namespaces);
        let message = format!("cannot remove {other}: the setting is shared with {now}");
        return Err(Failure::new(Exit::Conflict, message).hint("omit --with to remove all").into());
    }
    with.namespaces.retain(|name| !args.with.contains(name));
    Ok(args.setting.share(client, &with).await?)
}

fn print(out: &mut dyn Write, view: &NamespaceView, shares: &[ShareView]) -> io::Result<()> {
    let mut field =
        |name: &str, value: &dyn Display| print_field(out, 13, name, &value.to_string());
    field("Namespace", &view.name)?;
    if !view.description.is_empty() {
        field("Description", &view.description)?;
    }
    field("Your role", &view.role)?;
    field("Workflows", &view.workflows)?;
    field("Schedules", &schedules(view))?;
    let NamespaceUsage { slots, queued_tasks, queued_runs, backfills, .. } = view.usage;
    field("Tasks", &format!("{slots} running, {queued_tasks} queued"))?;
    field("Runs", &format!("{} live, {queued_runs} queued", view.usage.live_runs))?;
    field("Backfills", &backfills)?;
    field("Weight", &view.weight)?;
    if view.reserved_only {
        field("Workers", &"only those reserved for it")?;
    }
    view.vault_path.iter().try_for_each(|path| field("Vault", path))?;
    quotas(view).try_for_each(|quota| field("Quota", &quota))?;
    for (member, role) in &view.members {
        field("Member", &format!("{member} is {role}"))?;
    }
    for NamespaceGrant { to, access, workflows } in &view.grants {
        let verb = if *access == Access::Wait { "wait for" } else { "call" };
        field("Grant", &format!("{to} may {verb} {workflows}"))?;
    }
    for ShareView { kind, name, all, namespaces, .. } in shares {
        let other = if name.is_in(&view.name) {
            format!("with {}", audience(*all, namespaces))
        } else {
            format!("from {}", name.namespace())
        };
        field("Shared", &format!("{kind} {} {other}", name.local()))?;
    }
    Ok(())
}

/// Prints the size of a namespace's files on the nodes and on each worker.
fn print_files(
    out: &mut dyn Write,
    view: &NamespaceView,
    workers: &[WorkerView],
) -> io::Result<()> {
    let Some(project_bytes) = view.project_bytes else { return Ok(()) };
    print_field(
        out,
        13,
        "Files",
        &format!("{} of project files on each node", size(project_bytes)),
    )?;
    let rows = workers.iter().flat_map(|worker| {
        let all = worker.machine.iter().flat_map(|machine| &machine.namespaces);
        let own =
            all.filter(|it| it.namespace == view.name && it.total_bytes() + it.evicted_bytes > 0);
        own.map(|it| {
            let sizes = [
                it.log_bytes,
                it.task_bytes,
                it.temporary_bytes,
                it.home_bytes,
                it.python_bytes,
                it.evicted_bytes,
            ];
            [worker.name.to_string()].into_iter().chain(sizes.map(size)).map(Cell::from).collect()
        })
    });
    print_section(
        out,
        &["WORKER", "LOGS", "RUNNING", "TMP", "HOME", "PYTHON", "JUST EVICTED"],
        rows,
    )
}

fn schedules(view: &NamespaceView) -> &'static str {
    if view.schedules { "on" } else { "off" }
}

fn quotas(view: &NamespaceView) -> impl Iterator<Item = String> {
    let counts = [QuotaKind::Slots, QuotaKind::LiveRuns, QuotaKind::Backfills].into_iter();
    let counts = counts.filter_map(|kind| Some(format!("{} {kind}", view.quotas.get(kind)?)));
    counts.chain(view.quotas.stored_bytes.map(|bytes| format!("{} stored", size(bytes))))
}

impl Item for NamespaceView {
    const KIND: &'static str = "namespace";
    const HEADINGS: &'static [&'static str] =
        &["NAMESPACE", "ROLE", "WORKFLOWS", "SCHEDULES", "WEIGHT", "QUOTAS", "DESCRIPTION"];
    const WIDE: usize = 0;

    fn id(&self) -> String {
        self.name.to_string()
    }

    fn cells(&self, _: u64) -> Vec<Cell> {
        vec![
            self.id().into(),
            self.role.text().into(),
            self.workflows.to_string().into(),
            schedules(self).into(),
            self.weight.to_string().into(),
            Cell::maybe(Some(joined(quotas(self))).filter(|text| !text.is_empty())),
            self.description.clone().into(),
        ]
    }
}
