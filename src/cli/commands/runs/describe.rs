//! `describe`: shows the details of a run, a workflow or a worker.

use std::io::{self, Write};

use quorate_client::{Client, Error, RunQuery};
use quorate_model::{AlertRule, BackfillId, BundleId, Name, ScheduleId, UNSAVED_VERSION};
use quorate_wire::time::Time;
use quorate_wire::view::{
    AlertView, ArtifactView, BundleFileView, InterventionView, JobState, OverdueView, ParamView,
    ParentView, RetryOfView, RunView, TaskView, WorkerView, WorkflowView,
};
use serde_json::Value;

use super::target::{self, Target};
use super::{cause, submit};
use crate::commands::admin::worker;
use crate::render::output::{
    Cell, Format, OutputArgs, Table, counted, print_field, print_list, print_one, size,
};
use crate::render::progress::why;
use crate::render::rows::{TaskRow, state_of};
use crate::render::stdio::{eprint_note, stdout};
use crate::render::worker_names::WorkerNames;
use crate::render::{duration, local_time};
use crate::session::connect::{self, now_ms};
use crate::session::exit::{Exit, Failure};
use crate::session::namespace;
use crate::session::options::Global;

/// How many project files of a workflow are listed by default.
const FILES_SHOWN: usize = 20;

/// Arguments of `quorate describe`.
#[derive(Clone, Debug, clap::Args)]
pub struct DescribeArgs {
    /// Run ID (or a unique part of it), @last, a workflow (NAME or workflow/NAME), asset/NAME, worker/NAME or deploy/ID
    #[arg(value_name = "RESOURCE", default_value = "@last")]
    what: String,
    /// Name or ID, if the first argument is a kind: run, workflow, asset, worker or deploy
    name: Option<String>,
    #[command(flatten)]
    output: OutputArgs,
}

/// Shows the details of a run, a workflow or a worker.
///
/// # Errors
///
/// If the resource does not exist, the cluster is unreachable, or stdout cannot be written.
pub(crate) async fn describe(global: &Global, mut args: DescribeArgs) -> anyhow::Result<Exit> {
    if let Some(name) = args.name.take() {
        args.what = format!("{}/{name}", args.what.trim_end_matches('s'));
    }
    let client = connect::client(global).await?;
    if args.what.starts_with("worker/") {
        return describe_worker(&client, &args).await;
    }
    if let Some(id) = args.what.strip_prefix("deploy/") {
        return crate::commands::workflows::rollback::describe(&client, id, &args.output).await;
    }
    if let Some(name) = args.what.strip_prefix("asset/") {
        return super::asset::describe(&client, name, &args.output).await;
    }
    let recovery_hint = elsewhere(&args.what);
    let id = match (target::resolve(&client, &args.what).await, recovery_hint) {
        (Ok(Target::Run(id)), _) => id,
        (Ok(Target::Workflow(name)), _) => return describe_workflow(&client, name, &args).await,
        (Err(error), Some(recovery_hint)) if args.what.contains('/') || is_no_run(&error) => {
            let failure = Failure::new(Exit::Usage, format!("{} is not a run", args.what));
            return Err(failure.hint(recovery_hint).into());
        }
        (Err(error), _) => return Err(error),
    };
    let run = client.run(id).await?;
    let client = namespace::owner(&client, &run.workflow);
    let mut out = stdout();
    if !args.output.is_human_readable() {
        print_one(&mut out, &args.output, &run, now_ms())?;
        out.flush()?;
        return Ok(Exit::Done);
    }
    let mut tasks = client.tasks(id).await?;
    cause::add_to_notes(&client, &mut tasks).await;
    let children = if tasks.iter().any(|task| !task.runs.is_empty()) {
        client.runs(&RunQuery { parent: Some(id), ..RunQuery::default() }).await?.items
    } else {
        Vec::new()
    };
    // Artifacts are unavailable while their worker is down. Show the rest anyway.
    let artifacts = client.artifacts(id).await.unwrap_or_default();
    let query = RunQuery { retry_of: Some(id), ..RunQuery::default() };
    let again = client.runs(&query).await?.items;
    let version = match run.version {
        UNSAVED_VERSION => None,
        version => client.workflow_version(run.workflow.as_str(), version).await.ok(),
    };
    print_run(&mut out, &run, version.as_ref(), &again, now_ms())?;
    let names = WorkerNames::for_tasks(&client, &tasks).await;
    print_tasks(&mut out, &args.output, &tasks, &names, &artifacts, now_ms())?;
    if !children.is_empty() {
        writeln!(out)?;
        print_list(&mut out, &args.output, &children, &children, now_ms())?;
    }
    out.flush()?;
    submit::hint_at_logs(&client, &run).await;
    Ok(Exit::Done)
}

/// Whether the run does not exist, or the text is not a valid run ID.
fn is_no_run(error: &anyhow::Error) -> bool {
    match error.downcast_ref() {
        Some(Error::NoSuchRun(_)) => true,
        Some(Error::Problem(problem)) => problem.status == 400,
        Some(_) | None => false,
    }
}

/// Suggests the right command for a resource that `describe` does not support.
fn elsewhere(what: &str) -> Option<String> {
    if let Some(name) = what.strip_prefix("schedule/") {
        let workflow = name
            .parse::<ScheduleId>()
            .map_or_else(|_| name.to_owned(), |id| id.workflow.to_string());
        return Some(format!(
            "use `quorate schedule ls {workflow}` or `quorate schedule history {name}`"
        ));
    }
    let id: BackfillId = what.strip_prefix("backfill/").unwrap_or(what).parse().ok()?;
    what.starts_with('b').then(|| format!("use `quorate backfill get {id}`"))
}

async fn describe_workflow(
    client: &Client,
    name: &str,
    args: &DescribeArgs,
) -> anyhow::Result<Exit> {
    let view = client.workflow(name).await?;
    let mut out = stdout();
    if !args.output.is_human_readable() {
        print_one(&mut out, &args.output, &view, now_ms())?;
    } else {
        print_workflow(&mut out, &view)?;
        if let Some(bundle) = view.bundle {
            // The bundle may be unavailable while nodes are down. Show the rest anyway.
            match client.bundle_files(bundle).await {
                Ok(files) => {
                    print_files(&mut out, bundle, &files, args.output.format == Format::Wide)?
                }
                Err(error) => {
                    eprint_note(format_args!("could not list the project files: {error}"))
                }
            }
        }
    }
    out.flush()?;
    Ok(Exit::Done)
}

fn print_workflow(out: &mut dyn Write, view: &WorkflowView) -> io::Result<()> {
    let mut field = |name: &str, value: String| print_field(out, 13, name, &value);
    field("Workflow", format!("{} v{}", view.name, view.version))?;
    if let Some(commit) = &view.commit {
        field("Commit", commit.clone())?;
    }
    if let Some(pause) = &view.pause {
        let reason = if pause.reason.is_empty() { "" } else { ": " };
        field("Paused", format!("by {}{reason}{}", pause.by, pause.reason))?;
    }
    if !view.description.is_empty() {
        field("Description", view.description.split_whitespace().collect::<Vec<_>>().join(" "))?;
    }
    for (name, value) in &view.labels {
        field("Label", format!("{name}={value}"))?;
    }
    field("Time zone", view.timezone.clone())?;
    if let Some(message) = &view.concurrency {
        let word = serde_json::to_value(message.on_conflict).unwrap_or_default();
        let key = message.key.as_ref().map(|key| format!(" per {key}")).unwrap_or_default();
        field("Concurrency", format!("{}{key}; on conflict: {}", message.limit, plain(&word)))?;
    }
    for message in &view.schedules {
        let every = message.every.as_ref().map(|every| format!("every {every}"));
        let at =
            || message.at.iter().map(|&at| local_time::show(at)).collect::<Vec<_>>().join(", ");
        let when = message.cron.clone().or(every).unwrap_or_else(at);
        let days = message.calendar.as_ref().map(|days| format!(", calendar {days}"));
        let zone =
            if message.at.is_empty() { format!(" in {}", message.timezone) } else { String::new() };
        let times = Some(format!("{when}{zone}{}", days.unwrap_or_default()));
        let assets = message.assets.as_ref().map(|assets| format!("assets {}", plain(assets)));
        let parts: Vec<_> = times.filter(|_| !when.is_empty()).into_iter().chain(assets).collect();
        field("Schedule", format!("{}: {}", message.name, parts.join(", or ")))?;
    }
    if let Some(within) = &view.fresh_within {
        field("Fresh within", within.clone())?;
    }
    if let Some(OverdueView { logical_time, count, cause, .. }) = &view.overdue {
        let (count, first) = (usize::try_from(*count).unwrap_or(usize::MAX), *logical_time);
        let first = local_time::logical(first, Some(&view.timezone));
        let cause = cause.as_ref().map(|cause| format!(": {cause}")).unwrap_or_default();
        field("Overdue", format!("{} from {first}{cause}", counted(count, "date")))?;
    }
    for trigger in &view.triggers {
        let refusal =
            trigger.refusal.as_ref().map(|reason| format!("; last event started no run: {reason}"));
        field("Trigger", format!("{}{}", trigger.when, refusal.unwrap_or_default()))?;
    }
    for AlertRule { when, to } in &view.alerts {
        let when: Vec<&str> = when.iter().map(|kind| kind.text()).collect();
        let to: Vec<&str> = to.iter().map(Name::as_str).collect();
        let to = if to.is_empty() { "no channels".to_owned() } else { to.join(", ") };
        field("Alerts", format!("{}: {to}", when.join(", ")))?;
    }
    for (name, param) in &view.params {
        field("Parameter", format!("{name}: {}", takes(param)))?;
    }
    for task in &view.tasks {
        let needs: Vec<String> = task.needs.iter().map(ToString::to_string).collect();
        let after =
            if needs.is_empty() { String::new() } else { format!(", after {}", needs.join(", ")) };
        field("Task", format!("{}: {}{after}", task.id, task.kind))?;
    }
    for (name, text) in &view.outputs {
        field("Output", format!("{name}={text}"))?;
    }
    Ok(())
}

/// Lists the project files of a version. Only the wide format lists all of a large project.
fn print_files(
    out: &mut dyn Write,
    bundle: BundleId,
    files: &[BundleFileView],
    is_wide: bool,
) -> io::Result<()> {
    let mut field = |name: &str, value: String| print_field(out, 13, name, &value);
    let total = size(files.iter().map(|file| file.size).sum());
    field("Bundle", format!("{bundle} ({}, {total})", counted(files.len(), "file")))?;
    let shown = if is_wide { files.len() } else { files.len().min(FILES_SHOWN) };
    for file in &files[..shown] {
        let mode = if file.executable { ", executable" } else { "" };
        field("File", format!("{} ({}{mode})", file.path, size(file.size)))?;
    }
    match files.len() - shown {
        0 => Ok(()),
        more => field("", format!("and {more} more; -o wide lists all")),
    }
}

/// Describes the type and constraints of a parameter.
fn takes(param: &ParamView) -> String {
    let ParamView {
        kind,
        default,
        choices,
        pattern,
        min,
        max,
        min_length,
        max_length,
        description,
    } = param;
    let kind = serde_json::to_value(kind).unwrap_or_default();
    let choices: Vec<String> = choices.iter().map(plain).collect();
    let words = [
        Some(plain(&kind)),
        (!choices.is_empty()).then(|| format!("one of {}", choices.join(", "))),
        pattern.as_ref().map(|pattern| format!("matches {pattern}")),
        min.as_ref().map(|min| format!("min {}", plain(min))),
        max.as_ref().map(|max| format!("max {}", plain(max))),
        min_length.map(|min| format!("min length {min}")),
        max_length.map(|max| format!("max length {max}")),
        Some(match default {
            Some(default) => format!("default {}", plain(default)),
            None => "required".to_owned(),
        }),
        Some(description.clone()).filter(|text| !text.is_empty()),
    ];
    words.into_iter().flatten().collect::<Vec<_>>().join("; ")
}

async fn describe_worker(client: &Client, args: &DescribeArgs) -> anyhow::Result<Exit> {
    let view = client.worker(worker::find(client, &args.what).await?).await?;
    let (mut out, now_ms) = (stdout(), now_ms());
    if !args.output.is_human_readable() {
        print_one(&mut out, &args.output, &view, now_ms)?;
    } else {
        print_worker(&mut out, &view, now_ms)?;
    }
    out.flush()?;
    Ok(Exit::Done)
}

/// Formats a time together with its age.
fn time_and_age(at: Time, now_ms: u64) -> String {
    format!("{} ({} ago)", local_time::show(at), duration::show(now_ms.saturating_sub(at.0.0)))
}

fn print_worker(out: &mut dyn Write, view: &WorkerView, now_ms: u64) -> io::Result<()> {
    let ago = |at: Time| time_and_age(at, now_ms);
    let mut field = |name: &str, value: String| print_field(out, 13, name, &value);
    field("Worker", view.name.to_string())?;
    field("ID", view.id.to_string())?;
    let state = state_of(view);
    field("State", state.to_owned())?;
    if let Some(why) = &view.ineligible {
        field("Ineligible", why.clone())?;
    }
    if let Some(drain) = view.drain.as_ref().filter(|drain| !drain.by.is_empty()) {
        field("Drained by", format!("{}, {}", drain.by, ago(drain.at)))?;
    }
    if let Some(found) = view.quarantine {
        field("Quarantined", ago(found.at))?;
    }
    if !view.namespaces.is_empty() {
        field(
            "Namespaces",
            Vec::from_iter(view.namespaces.iter().map(|it| it.as_str())).join(", "),
        )?;
    }
    field("Containment", view.containment.text().to_owned())?;
    if let Some(isolation) = view.isolation {
        field("Isolation", isolation.text().to_owned())?;
    }
    field("Running", format!("{} of {} slots", view.slots_used(), view.slots))?;
    if !view.kinds.is_empty() {
        field("Kinds", view.kinds_text())?;
        field(
            "Remote jobs",
            format!("{} of {} remote slots", view.remote_running, view.remote_slots),
        )?;
    }
    field("Reserved", format!("{} of {}", view.taken, view.resources))?;
    for run in &view.runs {
        field("Run", run.to_string())?;
    }
    for (name, value) in &view.labels {
        field("Label", format!("{name}={value}"))?;
    }
    field("Lease", view.lease.clone())?;
    field("Registered", format!("{}, epoch {}", ago(view.registered_at), view.epoch))?;
    view.gone_at.map_or(Ok(()), |at| field("Gone", ago(at)))
}

fn print_tasks(
    out: &mut dyn Write,
    args: &OutputArgs,
    tasks: &[TaskView],
    names: &WorkerNames,
    artifacts: &[ArtifactView],
    now_ms: u64,
) -> io::Result<()> {
    writeln!(out)?;
    print_list(out, args, &TaskRow::all(tasks, names), &tasks, now_ms)?;
    print_attempts(out, tasks, names)?;
    print_jobs(out, tasks)?;
    super::calls::print(out, tasks)?;
    if !artifacts.is_empty() {
        writeln!(out)?;
        print_list(out, args, artifacts, &artifacts, now_ms)?;
    }
    Ok(())
}

/// Formats the logical date. Templates evaluate it in the workflow's zone, where it may fall on
/// another day, so that time is shown too if it differs.
fn logical_date(run: &RunView, version: Option<&WorkflowView>) -> String {
    let workflow_zone = version.map(|version| version.timezone.as_str());
    let local = local_time::show(run.logical_time);
    match workflow_zone.and_then(|zone| local_time::in_other_zone(run.logical_time, zone)) {
        Some(there) => format!("{local} (workflow time: {there})"),
        None => local,
    }
}

fn workflow_and_version(run: &RunView) -> String {
    match run.version {
        UNSAVED_VERSION => format!("{} (not saved)", run.workflow),
        version => format!("{} v{version}", run.workflow),
    }
}

fn print_run(
    out: &mut dyn Write,
    run: &RunView,
    version: Option<&WorkflowView>,
    again: &[RunView],
    now_ms: u64,
) -> io::Result<()> {
    let mut field = |name: &str, value: String| print_field(out, 14, name, &value);
    field("Run", run.id.to_string())?;
    field("Workflow", workflow_and_version(run))?;
    if let Some(bundle) = version.and_then(|version| version.bundle) {
        field("Bundle", bundle.to_string())?;
    }
    let state = run.state.text();
    field("State", state.to_owned())?;
    if let Some(what) = &run.waits_for {
        field("Waiting for", what.clone())?;
    }
    if let Some(reason) = &run.reason {
        field("Reason", reason.clone())?;
    }
    if let Some(RetryOfView { of, by, reason }) = &run.retry {
        let by = if by.is_empty() { String::new() } else { format!(" by {by}") };
        field("Retry of", format!("{of}{by} {reason}").trim_end().to_owned())?;
    }
    for later in again {
        field("Retried as", format!("{} {}", later.id, later.state))?;
    }
    if let Some(ParentView { run, task, .. }) = &run.parent {
        field("Parent run", format!("{run}, task {task}"))?;
    }
    for InterventionView { act, by, reason, at, .. } in &run.interventions {
        let by = if by.is_empty() { String::new() } else { format!(" by {by}") };
        let reason = if reason.is_empty() { String::new() } else { format!(": {reason}") };
        field("Action", format!("{act}{by} at {}{reason}", local_time::show(*at)))?;
    }
    for AlertView { event, at, channel, pending, dropped } in &run.alerts {
        let state = if *dropped { " (dropped)" } else { "" };
        let (at, pending) = (local_time::show(*at), if *pending { " (pending)" } else { state });
        field("Alert", format!("{} at {at} to {channel}{pending}", event.text()))?;
    }
    field("Logical date", logical_date(run, version))?;
    if let Some(since) = run.data_since {
        let [from, to] =
            [since, run.logical_time].map(|at| local_time::logical(at, run.timezone.as_deref()));
        field("Interval", format!("{from} to {to}"))?;
    }
    let created = time_and_age(run.created_at, now_ms);
    field("Created", format!("{created}, log entry @{}", run.created_index))?;
    if let Some(event) = &run.event {
        field("Trigger", format!("{}: {}", event.trigger, event.id))?;
    }
    if let Some(schedule) = &run.schedule {
        field("Schedule", schedule.to_string())?;
    }
    if let Some(took_ms) = run.duration_ms {
        field("Duration", duration::show(took_ms))?;
    }
    if run.priority != 0 {
        field("Priority", run.priority.to_string())?;
    }
    for (name, value) in &run.labels {
        field("Label", format!("{name}={value}"))?;
    }
    for (name, value) in &run.vars {
        field("Variable", format!("{name}={}", plain(value)))?;
    }
    for (heading, values) in [("Parameter", &run.params), ("Output", &run.outputs)] {
        for (name, value) in values.iter().filter_map(Value::as_object).flatten() {
            field(heading, format!("{name}={}", plain(value)))?;
        }
    }
    for (name, why) in &run.missing_outputs {
        field("No output", format!("{name}: {why}"))?;
    }
    Ok(())
}

/// Formats a JSON value, without quotes if it is a string.
pub fn plain(value: &Value) -> String {
    value.as_str().map_or_else(|| value.to_string(), str::to_owned)
}

/// Lists the remote jobs, each with the last attempt that followed it.
fn print_jobs(out: &mut dyn Write, tasks: &[TaskView]) -> io::Result<()> {
    let attempts = tasks.iter().flat_map(|task| task.attempts.iter().map(move |one| (task, one)));
    let jobs = attempts.filter_map(|(task, one)| Some((task, one.attempt, one.job.as_ref()?)));
    let mut jobs = jobs.filter(|(.., job)| job.state != JobState::TakenOver).peekable();
    if jobs.peek().is_none() {
        return Ok(());
    }
    let mut table = Table::new(&["ATTEMPT", "JOB", "STATE", "ID", "LINK"], true);
    for (task, attempt, job) in jobs {
        table.push(vec![
            format!("{} #{attempt}", task.id).into(),
            job.name.as_str().into(),
            job.state.text().into(),
            Cell::maybe(job.id.as_ref()),
            Cell::maybe(job.link.as_ref()),
        ]);
    }
    writeln!(out)?;
    table.print(out)
}

/// Lists every attempt of the tasks that had more than one, a warning or an unknown outcome.
fn print_attempts(out: &mut dyn Write, tasks: &[TaskView], names: &WorkerNames) -> io::Result<()> {
    let mut table =
        Table::new(&["ATTEMPT", "STATE", "WORKER", "ASSIGNED", "ENDED", "REASON"], true);
    let is_notable = |task: &&TaskView| {
        task.attempts_begun > 1
            || task.job().is_some_and(|job| job.state == JobState::Ended && job.status.is_some())
            || task.attempts.iter().any(|one| one.warning().is_some())
    };
    let notable: Vec<_> = tasks.iter().filter(is_notable).collect();
    if notable.is_empty() {
        return Ok(());
    }
    for task in notable {
        for attempt in &task.attempts {
            let reasons: Vec<_> = why(attempt).into_iter().chain(attempt.warning()).collect();
            table.push(vec![
                format!("{} #{}", task.id, attempt.attempt).into(),
                Cell::state(attempt.state.text()),
                names.of(attempt.worker).into(),
                format!("@{}", attempt.token).into(),
                Cell::maybe(attempt.ended_index.map(|index| format!("@{index}"))),
                reasons.join("; ").into(),
            ]);
        }
    }
    writeln!(out)?;
    table.print(out)
}
