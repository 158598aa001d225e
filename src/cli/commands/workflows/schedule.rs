//! `schedule`: lists, previews and controls schedules.

use std::fmt::Display;
use std::io::Write as _;

use quorate_client::{Client, Error};
use quorate_expression::Zone;
use quorate_model::{PauseScope, ScheduleId, Settings, UnixMs};
use quorate_spec::{self as spec, Diagnostic, Parsed, Severity};
use quorate_wire::error::ValidationIssue;
use quorate_wire::page::Page;
use quorate_wire::time::Time;
use quorate_wire::view::{
    BackfilledView, Backlog, ScheduleOutcomeView, ScheduleView, ScheduledTimeView, next_instants,
};
use serde_json::json;

use super::calendar;
use crate::commands::runs::control::ReasonArgs;
use crate::render::local_time;
use crate::render::output::{
    self, BOLD, Cell, Format, Item, OutputArgs, PLAIN, paint, print_field, print_id, print_list,
};
use crate::render::stdio::{eprint_issue, eprint_line, eprint_note, stdout};
use crate::session::connect::{self, now_ms};
use crate::session::destination::{Destination, TargetArgs};
use crate::session::exit::{Exit, Failure};
use crate::session::options::Global;
use crate::session::{document, last_run, namespace};

/// Subcommands of `quorate schedule`.
#[derive(Clone, Debug, clap::Subcommand)]
pub enum ScheduleVerb {
    /// List schedules
    #[command(visible_alias = "list")]
    Ls(LsArgs),
    /// Show the next scheduled times of a schedule, a workflow file or a cron expression
    Next(NextArgs),
    /// Pause a schedule
    Pause(PauseArgs),
    /// Resume a schedule and report its catch-up runs
    Resume(ResumeArgs),
    /// Start a run now, with the schedule's parameters and the current time as logical date
    Trigger(OneArgs),
    /// Show the outcome of recent scheduled times
    History(OneArgs),
}

/// Arguments of `quorate schedule ls`.
#[derive(Clone, Debug, clap::Args)]
pub struct LsArgs {
    /// List only the schedules of this workflow
    workflow: Option<String>,
    #[command(flatten)]
    output: OutputArgs,
}

/// Arguments of `quorate schedule next`.
#[derive(Clone, Debug, clap::Args)]
pub struct NextArgs {
    /// WORKFLOW, WORKFLOW:NAME, or a workflow file
    #[arg(required_unless_present = "cron", conflicts_with = "cron")]
    schedule: Option<String>,
    /// Cron expression, such as `0 2 * * *`; needs no server
    #[arg(long, value_name = "PATTERN")]
    cron: Option<String>,
    /// Workflow name that determines the value of H in the cron expression
    #[arg(long, value_name = "NAME", requires = "cron")]
    workflow: Option<String>,
    /// Time zone of the cron expression
    #[arg(long, value_name = "ZONE", requires = "cron")]
    timezone: Option<String>,
    /// Cron dialect: posix, vixie or quartz
    #[arg(long, requires = "cron")]
    dialect: Option<String>,
    /// How to treat times that daylight saving skips or repeats: shift, skip, first, last, both
    #[arg(long, value_name = "WORD", value_delimiter = ',', requires = "cron")]
    dst: Vec<String>,
    /// Start time, such as 2027-03-27 or 2027-03-27T09:30 [default: now]
    #[arg(long, value_name = "TIME")]
    from: Option<String>,
    /// Calendar for the workflow file, as printed by `quorate calendar get NAME -o json`
    /// (repeatable) [default: the cluster's calendars]
    #[arg(long, value_name = "FILE", conflicts_with = "cron")]
    calendar: Vec<String>,
    /// Number of times to show
    #[arg(long, value_name = "N", default_value_t = 10, value_parser = clap::value_parser!(u16).range(1..=1000))]
    count: u16,
    #[command(flatten)]
    target: TargetArgs,
    #[command(flatten)]
    output: OutputArgs,
}

/// Arguments of `quorate schedule pause`.
#[derive(Clone, Debug, clap::Args)]
pub struct PauseArgs {
    /// WORKFLOW or WORKFLOW:NAME
    schedule: ScheduleId,
    #[command(flatten)]
    why: ReasonArgs,
    #[command(flatten)]
    output: OutputArgs,
}

/// Arguments of `quorate schedule resume`.
#[derive(Clone, Debug, clap::Args)]
pub struct ResumeArgs {
    /// WORKFLOW or WORKFLOW:NAME
    schedule: ScheduleId,
    /// Run the times of the pause that have no run, whatever `catchup` says
    #[arg(long)]
    catch_up: bool,
    /// Skip the times before this date or time, in the schedule's time zone
    #[arg(long, value_name = "DATE")]
    from: Option<String>,
    /// Report the catch-up runs without resuming
    #[arg(long)]
    dry_run: bool,
    #[command(flatten)]
    output: OutputArgs,
}

/// Arguments of the subcommands that take only a schedule.
#[derive(Clone, Debug, clap::Args)]
pub struct OneArgs {
    /// WORKFLOW or WORKFLOW:NAME
    schedule: ScheduleId,
    #[command(flatten)]
    output: OutputArgs,
}

/// Runs a `schedule` subcommand.
///
/// # Errors
///
/// If the schedule does not exist, or the cluster is unreachable.
pub(crate) async fn schedule(global: &Global, verb: ScheduleVerb) -> anyhow::Result<Exit> {
    match verb {
        ScheduleVerb::Ls(args) => {
            let found = connect::client(global).await?.schedules(args.workflow.as_deref()).await?;
            print_page(&args.output, &Page::whole(found))
        }
        ScheduleVerb::Next(args) => next(global, args).await,
        ScheduleVerb::Pause(PauseArgs { schedule, why, output }) => {
            let client = connect::client(global).await?;
            let schedule = client.schedule(&schedule).await?.id;
            let client = namespace::owner(&client, &schedule.workflow);
            let accepted = client.pause_schedule(&schedule, &why.words()).await?;
            answer(&output, "schedule", &schedule, &accepted)
        }
        ScheduleVerb::Resume(args) => resume(global, args).await,
        ScheduleVerb::Trigger(OneArgs { schedule, output }) => {
            let client = connect::client(global).await?;
            let started = client.trigger_schedule(&schedule).await?;
            last_run::remember(&client, started.id).await;
            answer(&output, "run", &started.id, &started)
        }
        ScheduleVerb::History(OneArgs { schedule, output }) => {
            print_page(&output, &connect::client(global).await?.ticks(&schedule).await?)
        }
    }
}

pub(crate) fn print_page<T: Item + serde::Serialize>(
    output: &OutputArgs,
    page: &Page<T>,
) -> anyhow::Result<Exit> {
    let mut out = stdout();
    print_list(&mut out, output, &page.items, page, now_ms())?;
    out.flush()?;
    Ok(Exit::Done)
}

fn answer(
    output: &OutputArgs,
    kind: &str,
    id: &dyn Display,
    body: &impl serde::Serialize,
) -> anyhow::Result<Exit> {
    let mut out = stdout();
    print_id(&mut out, output, kind, id, body)?;
    out.flush()?;
    Ok(Exit::Done)
}

/// Reports a schedule's catch-up runs, then resumes it.
async fn resume(global: &Global, args: ResumeArgs) -> anyhow::Result<Exit> {
    let ResumeArgs { schedule, catch_up, from, dry_run, output } = args;
    let client = connect::client(global).await?;
    let mut view = match &from {
        Some(from) => client.schedule_from(&schedule, from).await?,
        None => client.schedule(&schedule).await?,
    };
    if let Some(Backlog { starts, leaves_out, more }) = view.backlog.take_if(|_| catch_up) {
        let since = from.as_ref().map(|from| format!(" from {from}")).unwrap_or_default();
        let (least, count) = (if more { "at least " } else { "" }, starts + leaves_out);
        eprint_line(format_args!(
            "{} catch-up on resume: {least}{count} due; those{since} without a run start",
            view.id
        ));
    }
    // The server resolves a workflow name to its only schedule.
    let schedule = view.id.clone();
    let client = namespace::owner(&client, &schedule.workflow);
    let is_held = client.workflow(schedule.workflow.as_str()).await?.pause.is_some();
    let first = is_held.then(|| format!("quorate resume workflow/{}", schedule.workflow));
    print_backlog(&view, first.as_deref());
    if dry_run {
        return Ok(Exit::Done);
    }
    let accepted = if catch_up || from.is_some() {
        let mut options = quorate_wire::request::ResumeScheduleRequest::default();
        (options.catch_up, options.from) = (catch_up, from);
        client.resume_schedule_with(&schedule, &options).await?
    } else {
        client.resume_schedule(&schedule).await?
    };
    answer(&output, "schedule", &schedule, &accepted)
}

/// Reports the catch-up runs that resuming a workflow starts, and returns their number.
pub(crate) async fn report_backlogs(client: &Client, workflow: &str) -> Result<u64, Error> {
    let mut starts = 0;
    for found in client.schedules(Some(workflow)).await? {
        let view = namespace::owner(client, &found.workflow).schedule(&found.id).await?;
        let own = view.pause.as_ref().filter(|pause| pause.scope == PauseScope::Schedule);
        let first = own.map(|_| format!("quorate schedule resume {}", view.id));
        print_backlog(&view, first.as_deref());
        starts += view.backlog.filter(|_| own.is_none()).map_or(0, |it| it.starts);
    }
    Ok(starts)
}

/// Returns the command that undoes a pause of this scope.
pub(super) fn recovery_hint(id: &ScheduleId, paused: PauseScope) -> String {
    match paused {
        PauseScope::Schedule => format!("quorate schedule resume {id}"),
        PauseScope::Run | PauseScope::Workflow | PauseScope::Parent => {
            format!("quorate resume workflow/{}", id.workflow)
        }
    }
}

/// Reports the catch-up of a paused schedule. `first` is a command that must run before it starts.
pub(super) fn print_backlog(view: &ScheduleView, first: Option<&str>) {
    let (id, Some(backlog)) = (&view.id, view.backlog) else { return };
    if !view.pending_assets.is_empty() {
        let updated = view.pending_assets.join(", ");
        eprint_line(format_args!("{id} has updates of these assets for its next run: {updated}"));
    }
    let Backlog { starts, leaves_out: skips, more } = backlog;
    // The server stops counting when the backlog is very long.
    let count = |count: u64| if more { format!("at least {count}") } else { count.to_string() };
    let (starts, skips) = (count(starts), count(skips));
    match first {
        None => {
            eprint_line(format_args!("{id} catch-up on resume: {starts} to start, {skips} to skip"))
        }
        Some(first) => eprint_line(format_args!(
            "{id} stays paused until you run `{first}`; catch-up then: {starts} to start, \
             {skips} to skip"
        )),
    }
}

async fn next(global: &Global, args: NextArgs) -> anyhow::Result<Exit> {
    let count = usize::from(args.count);
    let times = match (&args.cron, &args.schedule) {
        (Some(cron), _) => upcoming(&pattern(cron, &args)?, &Settings::default(), &args)?,
        (None, Some(file)) if document::is_file(file) => {
            let document = document::read(file)?;
            let parsed = document.parse()?;
            if parsed.definition.schedules.is_empty() {
                let failure = Failure::new(Exit::NotFound, format!("{file} has no schedule"));
                return Err(failure.hint("add one, such as `schedule: \"0 2 * * *\"`").into());
            }
            let to = || Destination::of_dir(global, &args.target, document.dir());
            let client = async { to()?.client(global).await };
            let calendars = calendar::named(client, &parsed.definition, &args.calendar).await?;
            upcoming(&parsed, &calendars, &args)?
        }
        (None, Some(name)) if !args.calendar.is_empty() => {
            let text = format!("--calendar requires a workflow file, but {name} is not a file");
            return Err(Failure::new(Exit::Usage, text).into());
        }
        (None, name) => {
            let id: ScheduleId = name.as_deref().unwrap_or_default().parse()?;
            let client = match args.target.target {
                Some(_) => {
                    Destination::of_dir(global, &args.target, ".".as_ref())?.client(global).await?
                }
                None => connect::client(global).await?,
            };
            let view = client.schedule(&id).await?;
            let (client, id) = (namespace::owner(&client, &view.workflow), view.id);
            if let Some(pause) = view.pause {
                let resume = if super::target::has_schedules_on(&client).await? {
                    recovery_hint(&id, pause.scope)
                } else {
                    format!("quorate namespace set {} --schedules on", client.namespace())
                };
                eprint_note(format_args!("{id} is paused; resume it with `{resume}`"));
            }
            let from = from(&args, Some(&view.timezone))?.map(Time);
            client.next_instants(&id, from, count).await?.items
        }
    };
    let page = Page::whole(times);
    print_page(&widened(&args.output, &page), &page)
}

/// Returns a file's next scheduled times, labelled with their schedule if it has several.
fn upcoming(
    parsed: &Parsed,
    calendars: &Settings,
    args: &NextArgs,
) -> anyhow::Result<Vec<ScheduledTimeView>> {
    let (schedules, count) = (&parsed.definition.schedules, usize::from(args.count));
    let mut times = Vec::new();
    for message in schedules {
        let from = from(args, message.timezone.as_deref())?.unwrap_or_else(|| UnixMs(now_ms()));
        let after = UnixMs(from.0.saturating_sub(1));
        let id = ScheduleId { workflow: parsed.name.clone(), name: message.name.clone() };
        let schedule = (schedules.len() > 1).then_some(id);
        let next = next_instants(message, calendars, after, count).into_iter();
        times.extend(next.map(|next| ScheduledTimeView { schedule: schedule.clone(), ..next }));
    }
    times.sort_by_key(|scheduled| scheduled.at);
    times.truncate(count);
    Ok(times)
}

/// Parses `--from` in the schedule's time zone.
fn from(args: &NextArgs, timezone: Option<&str>) -> anyhow::Result<Option<UnixMs>> {
    let Some(text) = &args.from else { return Ok(None) };
    let zone = timezone.and_then(Zone::named).unwrap_or_default();
    let Some(from) = zone.unix_ms(text) else {
        let failure = Failure::new(Exit::Usage, format!("invalid time {text:?} for --from"));
        let hint = "use 2026-11-20, 2026-11-20T09:30 or 2026-11-20T09:30:00Z";
        return Err(failure.hint(hint).into());
    };
    Ok(Some(UnixMs(from)))
}

/// Switches to the wide table, which names the schedule, if the times belong to several.
pub(crate) fn widened(output: &OutputArgs, page: &Page<ScheduledTimeView>) -> OutputArgs {
    let mut output = output.clone();
    if output.format == Format::Table && page.items.iter().any(|one| one.schedule.is_some()) {
        output.format = Format::Wide;
    }
    output
}

/// Wraps a cron expression in a minimal workflow, so that it is parsed exactly as in a file.
fn pattern(cron: &str, args: &NextArgs) -> anyhow::Result<Parsed> {
    let is_hashed = cron.split(|c: char| !c.is_alphanumeric()).any(|word| word == "H");
    if is_hashed && args.workflow.is_none() {
        let failure = Failure::new(Exit::Usage, "the value of H depends on the workflow name");
        return Err(failure.hint("add --workflow NAME").into());
    }
    let mut schedule = json!({"cron": cron});
    let words = [("timezone", &args.timezone), ("dialect", &args.dialect)];
    for (key, word) in words {
        if let Some(word) = word {
            schedule[key] = word.as_str().into();
        }
    }
    if !args.dst.is_empty() {
        schedule["dst"] = args.dst.clone().into();
    }
    let name = args.workflow.as_deref().and_then(|it| it.rsplit("::").next()).unwrap_or("pattern");
    let parse = |schedule: &serde_json::Value| {
        let document = json!({"schedule": schedule, "run": "true"}).to_string();
        spec::parse(&document, Some(name)).map_err(|found| {
            let first = found.into_iter().find(|found| found.severity == Severity::Error);
            let Diagnostic { message, help, .. } = first.expect("a rejected file has an error");
            (message, help)
        })
    };
    // A file must name the dialect of an ambiguous pattern. A preview assumes `posix`, with a note.
    let parsed = parse(&schedule).or_else(|(message, help)| {
        schedule["dialect"] = args.dialect.as_deref().unwrap_or("posix").into();
        let Ok(parsed) = parse(&schedule) else {
            return Err(Failure::new(Exit::Usage, message).hint(help.unwrap_or_default()));
        };
        eprint_issue(&ValidationIssue { help, ..ValidationIssue::note(message) });
        Ok(parsed)
    })?;
    for found in &parsed.warnings {
        eprint_issue(&found.clone().into());
    }
    Ok(parsed)
}

/// Explains the outcome of one scheduled time.
///
/// # Errors
///
/// If it is not a scheduled time of the schedule, or the cluster is unreachable.
pub(crate) async fn why(global: &Global, what: &str, output: &OutputArgs) -> anyhow::Result<Exit> {
    let Some((schedule, scheduled)) = what.split_once('@') else {
        let failure = Failure::new(Exit::Usage, format!("missing scheduled time in {what:?}"));
        return Err(failure.hint("use SCHEDULE@TIME, such as etl@2026-12-24T18:00").into());
    };
    let id: ScheduleId = schedule.parse()?;
    let outcome_view = connect::client(global).await?.tick(&id, scheduled).await?;
    let mut out = stdout();
    if !output.is_human_readable() {
        print_id(&mut out, output, "instant", &what, &outcome_view)?;
        out.flush()?;
        return Ok(Exit::Done);
    }
    let ScheduleOutcomeView { outcome, reason, run, decided_at, .. } = &outcome_view;
    writeln!(out, "{BOLD}{id}@{scheduled}{PLAIN} {}{outcome}{PLAIN}", colour(outcome))?;
    for (name, value) in [
        ("Run", run.map(|run| run.to_string())),
        ("Reason", reason.clone()),
        ("Decided", decided_at.map(local_time::show)),
        ("Entry", outcome_view.index.map(|index| format!("@{index}"))),
    ] {
        if let Some(value) = value {
            print_field(&mut out, 10, name, &value)?;
        }
    }
    for BackfilledView { backfill, state, run } in &outcome_view.backfills {
        let run = run.map(|run| format!(": run {run}")).unwrap_or_default();
        writeln!(out, "{BOLD}{:<10}{PLAIN}{backfill} {state}{run}", "Backfill")?;
    }
    out.flush()?;
    Ok(Exit::Done)
}

/// Colours an outcome like the equivalent run state.
fn colour(outcome: &str) -> output::Paint {
    paint(match outcome {
        "fired" | "backfilled" => "succeeded",
        "missed" => "failed",
        other => other,
    })
}

impl Item for ScheduleView {
    const KIND: &'static str = "schedule";
    const HEADINGS: &'static [&'static str] = &[
        "SCHEDULE",
        "STATE",
        "WHEN",
        "ZONE",
        "NEXT",
        "FIRED",
        "SKIPPED",
        "MISSED",
        "CATCHUP",
        "EVALUATED UNTIL",
    ];
    const WIDE: usize = 2;

    fn id(&self) -> String {
        self.id.to_string()
    }

    fn cells(&self, _: u64) -> Vec<Cell> {
        let catchup = serde_json::to_value(self.catchup).unwrap_or_default();
        vec![
            self.id.to_string().into(),
            Cell::state(&self.state),
            self.when.clone().into(),
            self.timezone.clone().into(),
            Cell::maybe(self.next.as_ref().map(|next| local_time::show(next.at))),
            self.fired.to_string().into(),
            self.skipped.to_string().into(),
            self.missed.to_string().into(),
            catchup.as_str().unwrap_or_default().into(),
            local_time::show(self.decided_to).into(),
        ]
    }
}

impl Item for ScheduledTimeView {
    const KIND: &'static str = "instant";
    const HEADINGS: &'static [&'static str] = &["SCHEDULED TIME", "LOCAL TIME", "SCHEDULE"];
    const WIDE: usize = 1;

    fn id(&self) -> String {
        self.local.clone()
    }

    fn cells(&self, _: u64) -> Vec<Cell> {
        let schedule = self.schedule.as_ref();
        vec![self.local.clone().into(), local_time::show(self.at).into(), Cell::maybe(schedule)]
    }
}

impl Item for ScheduleOutcomeView {
    const KIND: &'static str = "instant";
    const HEADINGS: &'static [&'static str] =
        &["SCHEDULED TIME", "UNTIL", "COUNT", "OUTCOME", "RUN", "REASON", "DECIDED", "ENTRY"];
    const WIDE: usize = 2;

    fn id(&self) -> String {
        self.at.local.clone()
    }

    fn cells(&self, _: u64) -> Vec<Cell> {
        vec![
            local_time::show(self.at.at).into(),
            Cell::maybe(self.to.as_ref().map(|to| local_time::show(to.at))),
            self.count.to_string().into(),
            self.outcome.clone().into(),
            Cell::maybe(self.run),
            self.reason.clone().unwrap_or_default().into(),
            Cell::maybe(self.decided_at.map(local_time::show)),
            Cell::maybe(self.index.map(|index| format!("@{index}"))),
        ]
    }
}
