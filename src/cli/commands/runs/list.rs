//! `ls`: lists resources.

use std::collections::BTreeSet;

use quorate_client::{Client, Error, RunOrder, RunSearch, RunSortKey};
use quorate_wire::page::{PAGE_LIMIT_DEFAULT, PAGE_LIMIT_MAX, Page};
use quorate_wire::view::{
    Calendar, Content, EnvironmentDefinition, RunView, Secret, SettingView, Variable,
};
use serde::Serialize;

use crate::render::output::{Format, Item, OutputArgs};
use crate::render::rows::TaskRow;
use crate::render::stdio::eprint_line;
use crate::render::worker_names::WorkerNames;
use crate::render::workflow_status;
use crate::session::connect::{self, now_ms};
use crate::session::exit::{Exit, Failure};
use crate::session::live_list;
use crate::session::options::Global;
use crate::session::run_filter::RunFilterArgs;

/// Arguments of `quorate ls`.
#[derive(Clone, Debug, clap::Args)]
pub struct LsArgs {
    /// Kind of resource to list
    #[arg(value_enum, default_value_t)]
    pub(crate) kind: Kind,
    /// Run whose tasks to list, or a part of the names of assets
    #[arg(required_if_eq("kind", "tasks"))]
    pub(crate) run: Option<String>,
    #[command(flatten)]
    pub(crate) options: ListOptions,
    #[command(flatten)]
    pub(crate) output: OutputArgs,
}

/// List options shared by `ls` and `get`.
#[derive(Clone, Debug, clap::Args)]
pub(crate) struct ListOptions {
    #[command(flatten)]
    filter: RunFilterArgs,
    /// Only runs that are waiting for a person
    #[arg(long)]
    asking: bool,
    /// Only assets that are overdue, or have failed, stale or missing dates
    #[arg(long)]
    needs_repair: bool,
    /// List the child runs that the tasks of this run started
    #[arg(long, value_name = "RUN")]
    of: Option<String>,
    /// Include the runs of a workflow as a sub-workflow, and other child runs
    #[arg(long)]
    children: bool,
    /// Sort runs by this key, latest or longest first [default: created]
    #[arg(long, value_enum, value_name = "KEY")]
    sort: Option<Sort>,
    /// List the earliest or shortest runs first
    #[arg(long)]
    ascending: bool,
    /// Maximum number of results
    #[arg(
        short = 'n',
        long,
        default_value_t = PAGE_LIMIT_DEFAULT,
        value_parser = limit
    )]
    limit: usize,
    /// Refresh the list on every change; without a terminal, print only changed rows
    #[arg(short, long)]
    pub(crate) watch: bool,
}

impl ListOptions {
    /// Whether any option for runs is set.
    pub(crate) fn is_filtered(&self) -> bool {
        let Self { filter, asking, of, children, sort, ascending, .. } = self;
        filter.is_set() || *asking || *children || of.is_some() || sort.is_some() || *ascending
    }

    fn search(&self) -> Result<RunSearch, Failure> {
        let mut search = self.filter.search(now_ms())?;
        search.query.asking = self.asking;
        search.query.children = self.children;
        search.query.limit = self.limit;
        let key = match self.sort {
            None | Some(Sort::Created) => RunSortKey::CreatedAt,
            Some(Sort::LogicalDate) => RunSortKey::LogicalTime,
            Some(Sort::Duration) => RunSortKey::Duration,
        };
        Ok(RunSearch { order: RunOrder { key, ascending: self.ascending }, ..search })
    }
}

/// A sort key for runs.
#[derive(Clone, Copy, Debug, clap::ValueEnum)]
enum Sort {
    Created,
    LogicalDate,
    Duration,
}

/// A kind of resource.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, clap::ValueEnum)]
pub(crate) enum Kind {
    /// Runs, newest first
    #[default]
    #[value(alias = "run")]
    Runs,
    /// Stored workflows
    #[value(alias = "workflow")]
    Workflows,
    /// Tables and other outputs, with the state of their dates
    #[value(alias = "asset")]
    Assets,
    /// Tasks that have read a table before its producer had written it
    MissingWaits,
    /// Registered workers
    #[value(alias = "worker")]
    Workers,
    /// Tasks of a run
    #[value(alias = "task")]
    Tasks,
    /// Queued tasks, in dispatch order
    Queue,
    /// Schedules of all workflows
    #[value(alias = "schedule")]
    Schedules,
    /// Backfills, newest first
    #[value(alias = "backfill")]
    Backfills,
    /// Deploys, newest first
    #[value(alias = "deploy")]
    Deploys,
    /// Namespaces in which you have a role
    #[value(alias = "namespace")]
    Namespaces,
    /// API tokens
    #[value(alias = "token")]
    Tokens,
    /// Pools and their slots
    #[value(alias = "pool")]
    Pools,
    /// Notification channels
    #[value(alias = "channel")]
    Channels,
    /// Variables shared by all workflows
    #[value(alias = "variable")]
    Variables,
    /// Named sets of environment variables
    #[value(alias = "environment")]
    Environments,
    /// Secrets, without their values
    #[value(alias = "secret")]
    Secrets,
    /// Connections, without their credentials
    #[value(alias = "connection")]
    Connections,
    /// Calendars for schedules
    #[value(alias = "calendar")]
    Calendars,
    /// Cluster members
    #[value(aliases = ["node", "members"])]
    Nodes,
}

pub(crate) fn limit(text: &str) -> Result<usize, String> {
    match text.parse() {
        Ok(limit @ 1..=PAGE_LIMIT_MAX) => Ok(limit),
        Ok(_) | Err(_) => Err(format!("expected a number from 1 to {PAGE_LIMIT_MAX}")),
    }
}

/// Prints a list, and keeps refreshing it with `--watch`.
///
/// # Errors
///
/// If the cluster is unreachable, or stdout cannot be written.
pub(crate) async fn ls(global: &Global, args: LsArgs) -> anyhow::Result<Exit> {
    check(&args)?;
    let mut search = args.options.search()?;
    let (client, limit) = (&connect::client(global).await?, args.options.limit);
    match args.kind {
        Kind::Runs => {
            if let Some(run) = &args.options.of {
                search.query.parent = Some(connect::find_run(client, run).await?);
            }
            let current = || {
                let mut search = search.clone();
                search.query.created_after = args.options.filter.created_after(now_ms());
                search
            };
            let exit = show(client, &args, async || full_page(client, current()).await).await?;
            if args.output.is_human_readable() && !args.options.watch {
                mention_child_runs(client, current()).await;
            }
            Ok(exit)
        }
        // The wide table has columns that the API's workflow list lacks.
        Kind::Workflows
            if args.output.is_human_readable() && args.output.format == Format::Wide =>
        {
            show(client, &args, async || workflow_status::fetch(client, limit).await).await
        }
        Kind::Workflows => {
            show(client, &args, async || client.workflows_with_dates(limit).await).await
        }
        Kind::Assets => {
            let states =
                if args.options.needs_repair { &super::asset::OPEN_STATES[..] } else { &[] };
            show(client, &args, async || client.assets(args.run.as_deref(), states, limit).await)
                .await
        }
        Kind::MissingWaits => show(client, &args, async || client.missing_waits().await).await,
        Kind::Workers => whole(client, &args, async || client.workers().await).await,
        Kind::Queue => show(client, &args, async || client.queue(limit).await).await,
        Kind::Schedules => whole(client, &args, async || client.schedules(None).await).await,
        Kind::Backfills => show(client, &args, async || client.backfills().await).await,
        Kind::Deploys => show(client, &args, async || client.deploys(limit).await).await,
        Kind::Namespaces => whole(client, &args, async || client.namespaces().await).await,
        Kind::Tokens => whole(client, &args, async || client.tokens().await).await,
        Kind::Pools => whole(client, &args, async || client.pools().await).await,
        Kind::Channels => whole(client, &args, async || client.channels().await).await,
        Kind::Connections => whole(client, &args, async || client.connections().await).await,
        Kind::Nodes => whole(client, &args, async || client.members().await).await,
        Kind::Variables => settings::<Variable>(client, &args).await,
        Kind::Environments => settings::<EnvironmentDefinition>(client, &args).await,
        Kind::Secrets => settings::<Secret>(client, &args).await,
        Kind::Calendars => settings::<Calendar>(client, &args).await,
        Kind::Tasks => {
            let run = args.run.as_deref().expect("`check` requires a run for tasks");
            let id = connect::find_run(client, run).await?;
            let rows = async || {
                let tasks = client.tasks(id).await?;
                Ok(TaskRow::all(&tasks, &WorkerNames::for_tasks(client, &tasks).await))
            };
            whole(client, &args, rows).await
        }
    }
}

/// Fills a page of runs. The server ends a page early when it reaches its scan limit.
async fn full_page(client: &Client, mut search: RunSearch) -> Result<Page<RunView>, Error> {
    let (mut items, limit) = (Vec::new(), search.query.limit);
    loop {
        let page = client.search_runs(&search).await?;
        items.extend(page.items);
        if items.len() >= limit || page.next_page_token.is_none() {
            return Ok(Page { items, ..page });
        }
        search.query.limit = limit - items.len();
        search.query.page_token = page.next_page_token;
    }
}

/// Says so if the list of a workflow's runs leaves out those in which it ran as a sub-workflow.
async fn mention_child_runs(client: &Client, mut search: RunSearch) {
    let query = &mut search.query;
    if query.workflows.is_empty() || query.children || query.parent.is_some() {
        return;
    }
    query.children = true;
    let Ok(all) = client.search_runs(&search).await else { return };
    // The items of a `for_each` task are a child run too, but of a run that is listed.
    let listed: BTreeSet<_> = all.items.iter().map(|run| run.id).collect();
    let mut parents = all.items.iter().filter_map(|run| run.parent.as_ref());
    if parents.any(|parent| parent.wait && !listed.contains(&parent.run)) {
        eprint_line("runs as a sub-workflow are not shown; add --children to list them");
    }
}

/// Rejects arguments that do not apply to the kind. Ignoring a filter would be dangerous, because
/// a script may delete everything that the list returns.
fn check(args: &LsArgs) -> Result<(), Failure> {
    if args.options.is_filtered() && args.kind != Kind::Runs {
        return Err(Failure::new(Exit::Usage, "filters apply only to a list of runs"));
    }
    if args.options.needs_repair && args.kind != Kind::Assets {
        return Err(Failure::new(Exit::Usage, "--needs-repair applies only to a list of assets"));
    }
    let message = match (&args.run, args.kind == Kind::Tasks) {
        _ if args.kind == Kind::Assets => return Ok(()),
        (Some(name), false) => format!("unexpected argument {name:?}"),
        (None, true) => "listing tasks requires a run".to_owned(),
        (Some(_), true) | (None, false) => return Ok(()),
    };
    Err(Failure::new(Exit::Usage, message).hint("list a run's tasks with `quorate ls tasks RUN`"))
}

async fn settings<T: Content>(client: &Client, args: &LsArgs) -> anyhow::Result<Exit>
where
    SettingView<T>: Item,
{
    whole(client, args, async || client.settings::<T>().await).await
}

/// Shows a list that is not paginated.
async fn whole<T: Item + Serialize>(
    client: &Client,
    args: &LsArgs,
    mut look: impl AsyncFnMut() -> Result<Vec<T>, Error>,
) -> anyhow::Result<Exit> {
    show(client, args, async || look().await.map(Page::whole)).await
}

async fn show<T: Item + Serialize>(
    client: &Client,
    args: &LsArgs,
    look: impl AsyncFnMut() -> Result<Page<T>, Error>,
) -> anyhow::Result<Exit> {
    if args.options.watch {
        live_list::watch(client, &args.output, look).await
    } else {
        live_list::print(&args.output, look).await
    }
}
