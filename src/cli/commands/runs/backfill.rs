//! `backfill`: runs a workflow for past dates.

use std::collections::BTreeMap;
use std::io::Write as _;

use quorate_client::{CreateBackfillRequest, Order};
use quorate_model::{BackfillId, Name, ScheduleId};
use quorate_spec::Warning;
use quorate_wire::error::ValidationIssue;
use quorate_wire::request::BackfillTimes;
use quorate_wire::view::{BackfillView, ScheduledTimeView, TriggeredView};
use serde::Serialize;
use serde_json::Value;

use super::backfill_wait::{report_failed_dates, wait, zone};
use super::control::ReasonArgs;
use super::date_args::DateArgs;
use super::retry::ask_to_repeat;
use crate::commands::workflows::schedule::widened;
use crate::render::local_time;
use crate::render::output::{Cell, Item, OutputArgs, counted, print_id, print_list, print_one};
use crate::render::stdio::{eprint_line, eprint_unfiltered, stdout};
use crate::session::confirm::is_attended;
use crate::session::connect;
use crate::session::exit::{Exit, Failure};
use crate::session::options::{Global, key_value};

/// Arguments of `quorate backfill`.
#[derive(Clone, Debug, clap::Args)]
#[command(args_conflicts_with_subcommands = true)]
pub struct BackfillArgs {
    #[command(subcommand)]
    verb: Option<BackfillVerb>,
    #[command(flatten)]
    start: StartArgs,
}

/// Subcommands for existing backfills.
#[derive(Clone, Debug, clap::Subcommand)]
enum BackfillVerb {
    /// List backfills, newest first
    #[command(visible_alias = "list")]
    Ls(LsArgs),
    /// Show a backfill
    Get(OneArgs),
    /// Pause a backfill; its active runs continue
    Pause(SteerArgs),
    /// Resume a paused backfill
    Resume(SteerArgs),
    /// Cancel a backfill and its active runs
    Cancel(SteerArgs),
}

#[derive(Clone, Debug, clap::Args)]
struct LsArgs {
    #[command(flatten)]
    output: OutputArgs,
}

#[derive(Clone, Debug, clap::Args)]
struct OneArgs {
    /// Backfill ID
    backfill: BackfillId,
    #[command(flatten)]
    output: OutputArgs,
}

#[derive(Clone, Debug, clap::Args)]
struct SteerArgs {
    /// Backfill ID
    backfill: BackfillId,
    #[command(flatten)]
    why: ReasonArgs,
    #[command(flatten)]
    output: OutputArgs,
}

#[derive(Clone, Debug, clap::Args)]
struct StartArgs {
    /// Workflow to backfill, or WORKFLOW:NAME if it has several schedules
    #[arg(required_unless_present = "failed_of")]
    schedule: Option<ScheduleId>,
    /// Start of the range in the schedule's time zone, such as 2026-11-01 or 2026-11-01T09:30
    #[arg(long, value_name = "TIME", required_unless_present_any = ["at", "dates", "failed_of"])]
    from: Option<String>,
    /// End of the range; a date includes the whole day [default: now]
    #[arg(long, value_name = "TIME", requires = "from")]
    to: Option<String>,
    /// One scheduled time, or all scheduled times of a date (repeatable)
    #[arg(long, value_name = "TIME", conflicts_with = "from")]
    at: Vec<String>,
    /// Step through the range at this interval, such as 1d, instead of the workflow's own dates
    #[arg(long, value_name = "INTERVAL", requires = "from", conflicts_with = "at")]
    every: Option<String>,
    /// Logical dates to run, separated by commas, for a workflow without a schedule
    #[arg(
        long,
        value_name = "TIME",
        value_delimiter = ',',
        conflicts_with_all = ["from", "to", "at", "every"]
    )]
    dates: Vec<String>,
    /// Rerun the logical dates that did not succeed in this backfill
    #[arg(long, value_name = "ID", conflicts_with_all = ["schedule", "from", "at", "every", "dates"])]
    failed_of: Option<BackfillId>,
    /// Maximum number of concurrent runs
    #[arg(
        long,
        alias = "max-parallel",
        value_name = "N",
        default_value_t = 1,
        value_parser = clap::value_parser!(u32).range(1..)
    )]
    parallel: u32,
    /// Then backfill the workflows that wait for this one, for the dates that read these dates
    #[arg(long)]
    dependents: bool,
    /// Keep the results of successful tasks, and run only the rest of each date
    #[arg(long)]
    keep_results: bool,
    /// Run the latest logical date first
    #[arg(long)]
    descending: bool,
    /// Set a parameter for every run (repeatable)
    #[arg(short = 'p', long = "param", value_name = "NAME=VALUE", value_parser = key_value)]
    params: Vec<(String, String)>,
    /// Set a variable for every run, available as vars.NAME (repeatable)
    #[arg(long = "var", value_name = "NAME=VALUE", value_parser = key_value)]
    vars: Vec<(String, String)>,
    /// Allow a date that is no scheduled time of the workflow; it becomes a separate date
    #[arg(long)]
    separate_date: bool,
    #[command(flatten)]
    date: DateArgs,
    /// Wait for all runs to finish, and fail if one fails
    #[arg(long)]
    wait: bool,
    /// List the logical dates without starting any runs
    #[arg(long)]
    dry_run: bool,
    #[command(flatten)]
    why: ReasonArgs,
    #[command(flatten)]
    output: OutputArgs,
}

/// Starts a backfill, or runs a subcommand.
///
/// # Errors
///
/// If the schedule or backfill does not exist, or the cluster is unreachable.
pub(crate) async fn backfill(global: &Global, args: BackfillArgs) -> anyhow::Result<Exit> {
    let (verb, SteerArgs { backfill, why, output }) = match args.verb {
        None => return start(global, args.start).await,
        Some(BackfillVerb::Ls(LsArgs { output })) => return list(global, &output).await,
        Some(BackfillVerb::Get(OneArgs { backfill, output })) => {
            let client = connect::client(global).await?;
            let found = client.get_backfill(backfill).await?;
            let row = ZonedDateTime { view: &found, zone: zone(&client, &found).await };
            let mut out = stdout();
            print_one(&mut out, &output, &row, connect::now_ms())?;
            out.flush()?;
            if output.is_human_readable() {
                report_failed_dates(&client, &found).await;
            }
            return Ok(Exit::Done);
        }
        Some(BackfillVerb::Pause(args)) => ("pause", args),
        Some(BackfillVerb::Resume(args)) => ("resume", args),
        Some(BackfillVerb::Cancel(args)) => ("cancel", args),
    };
    let client = connect::client(global).await?;
    let accepted = client.control_backfill(backfill, verb, &why.words()).await?;
    let mut out = stdout();
    print_id(&mut out, &output, "backfill", &backfill, &accepted)?;
    out.flush()?;
    Ok(Exit::Done)
}

async fn list(global: &Global, output: &OutputArgs) -> anyhow::Result<Exit> {
    let client = connect::client(global).await?;
    let (page, mut zones, mut rows) = (client.backfills().await?, BTreeMap::new(), Vec::new());
    for view in &page.items {
        let workflow = &view.schedule.workflow;
        if output.is_human_readable() && !zones.contains_key(workflow) {
            zones.insert(workflow, zone(&client, view).await);
        }
        rows.push(ZonedDateTime { view, zone: zones.get(workflow).cloned().flatten() });
    }
    let mut out = stdout();
    print_list(&mut out, output, &rows, &page, connect::now_ms())?;
    out.flush()?;
    Ok(Exit::Done)
}

async fn start(global: &Global, args: StartArgs) -> anyhow::Result<Exit> {
    let words = args.why.words();
    let params = args.params.into_iter().map(|(name, value)| (name, Value::String(value)));
    let request = CreateBackfillRequest {
        schedule: args.schedule,
        from: args.from,
        to: args.to,
        instants: args.at,
        failed_of: args.failed_of,
        order: if args.descending { Order::Descending } else { Order::Ascending },
        parallel: Some(args.parallel),
        dependents: args.dependents,
        params: params.collect(),
        by: words.by,
        reason: words.reason,
    };
    let mut times = match args.every {
        Some(every) => BackfillTimes::every(every),
        None => BackfillTimes::dates(args.dates),
    };
    times.separate_date = args.separate_date;
    (times.replace, times.ignore_upstream) = (args.date.replace, args.date.ignore_upstream);
    times.keep_results = args.keep_results;
    for (name, value) in args.vars {
        let invalid = |error| Failure::new(Exit::Usage, format!("invalid --var {name:?}: {error}"));
        times.vars.insert(name.parse::<Name>().map_err(invalid)?, Value::String(value));
    }
    let client = connect::client(global).await?;
    if args.dry_run {
        let (mut out, page) = (stdout(), client.plan_backfill(&request, &times).await?);
        let rows: Vec<Planned<'_>> = page.items.iter().map(Planned).collect();
        print_list(&mut out, &widened(&args.output, &page), &rows, &page, connect::now_ms())?;
        out.flush()?;
        let mut triggering: Vec<_> =
            page.items.iter().map(|it| (&it.schedule, &it.triggers)).collect();
        triggering.dedup();
        for (of, triggers) in triggering.into_iter().filter(|(_, all)| !all.is_empty()) {
            let of = of.as_ref().map(|id| format!(" of {id}")).unwrap_or_default();
            eprint_line(format_args!(
                "each date{of} triggers {}",
                TriggeredView::describe(triggers, "maybe")
            ));
        }
        repeats(&page.items).iter().for_each(eprint_unfiltered);
        return Ok(Exit::Done);
    }
    times.repeat_successes = global.yes
        || is_attended()
            && ask_to_repeat(
                global,
                &repeats(&client.plan_backfill(&request, &times).await?.items),
            )?;
    let mut accepted = client.backfill(&request, &times).await?;
    accepted.warnings.retain(|it| global.yes || !it.repeats_success());
    super::submit::warn(&accepted.warnings);
    let mut out = stdout();
    print_id(&mut out, &args.output, "backfill", &accepted.id, &accepted)?;
    out.flush()?;
    // The backfill has started, so failing to read it back must not fail the command.
    if args.output.is_human_readable()
        && let Ok(view) = client.get_backfill(accepted.id).await
    {
        let zone = zone(&client, &view).await;
        let [first, last] =
            [view.first, view.last].map(|at| local_time::logical(at, zone.as_deref()));
        let dates = if view.instants == 1 { first } else { format!("{first} to {last}") };
        let count = counted(view.instants, "logical date");
        eprint_line(format_args!("backfilling {} for {count}: {dates}", view.schedule));
    }
    if args.wait { wait(global, &client, accepted.id).await } else { Ok(Exit::Done) }
}

fn repeats(dates: &[ScheduledTimeView]) -> Vec<ValidationIssue> {
    let all = dates.iter().flat_map(|date| &date.repeats);
    all.map(|repeat| ValidationIssue::remark(Warning::RepeatedSuccess, repeat)).collect()
}

/// A run that a backfill would start.
#[derive(Debug, Serialize)]
struct Planned<'a>(&'a ScheduledTimeView);

impl Item for Planned<'_> {
    const KIND: &'static str = ScheduledTimeView::KIND;
    const HEADINGS: &'static [&'static str] = &["SCHEDULED TIME", "LOGICAL DATE", "SCHEDULE"];
    const WIDE: usize = ScheduledTimeView::WIDE;

    fn id(&self) -> String {
        self.0.id()
    }

    fn cells(&self, now_ms: u64) -> Vec<Cell> {
        self.0.cells(now_ms)
    }
}

impl Item for BackfillView {
    const KIND: &'static str = "backfill";
    const HEADINGS: &'static [&'static str] = &[
        "BACKFILL",
        "SCHEDULE",
        "STATE",
        "SUCCEEDED",
        "FAILED",
        "ACTIVE",
        "TOTAL",
        "FIRST LOGICAL DATE",
        "LAST LOGICAL DATE",
        "PARALLEL",
        "BY",
        "REASON",
    ];
    const WIDE: usize = 3;

    fn id(&self) -> String {
        self.id.to_string()
    }

    fn cells(&self, now_ms: u64) -> Vec<Cell> {
        ZonedDateTime { view: self, zone: None }.cells(now_ms)
    }
}

/// A backfill, with the time zone of its workflow.
#[derive(Debug, Serialize)]
#[serde(transparent)]
struct ZonedDateTime<'a> {
    view: &'a BackfillView,
    #[serde(skip)]
    zone: Option<String>,
}

impl Item for ZonedDateTime<'_> {
    const KIND: &'static str = BackfillView::KIND;
    const HEADINGS: &'static [&'static str] = BackfillView::HEADINGS;
    const WIDE: usize = BackfillView::WIDE;

    fn id(&self) -> String {
        self.view.id()
    }

    fn cells(&self, _: u64) -> Vec<Cell> {
        let Self { view, zone } = self;
        vec![
            view.id.to_string().into(),
            view.schedule.to_string().into(),
            Cell::state(&view.state),
            view.succeeded.to_string().into(),
            view.failed.to_string().into(),
            view.live.to_string().into(),
            view.instants.to_string().into(),
            local_time::logical(view.first, zone.as_deref()).into(),
            local_time::logical(view.last, zone.as_deref()).into(),
            view.parallel.to_string().into(),
            view.by.clone().into(),
            view.refusal.clone().unwrap_or_else(|| view.reason.clone()).into(),
        ]
    }
}
