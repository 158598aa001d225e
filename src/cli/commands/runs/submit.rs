//! `submit` and `wait`: start a run and follow it until it finishes.

use std::io::Write as _;
use std::path::Path;
use std::str::FromStr;
use std::time::Duration;

use quorate_client::{self as client, Attribution, Client, Start, WorkflowRef};
use quorate_model::{Name, RunId, Settings, UNSAVED_VERSION};
use quorate_spec::{self as spec, Parsed, Warning};
use quorate_wire::error::ValidationIssue;
use quorate_wire::view::{DeployedWorkflow, Preview, RunState, RunView, Started};

use super::date_args::DateArgs;
use super::logs;
use crate::commands::workflows::{notices, retention, target, workflow};
use crate::render::display::{self, Display};
use crate::render::output::{OutputArgs, print_id, print_list, print_one};
use crate::render::rows::TaskRow;
use crate::render::stdio::{eprint_issue, eprint_line, eprint_warning, stdout};
use crate::render::worker_names::WorkerNames;
use crate::session::accepted;
use crate::session::archive::{self, Upload};
use crate::session::confirm::{confirm_effect, is_attended};
use crate::session::connect::{self, now_ms};
use crate::session::destination::{self, Destination, TargetArgs};
use crate::session::exit::{Exit, ExitCodeOf, Failure};
use crate::session::follow::Follow;
use crate::session::options::{Global, key_value, user};
use crate::session::params::ParamArgs;
use crate::session::project::{self, LocalWorkflow};
use crate::session::signals::Interrupts;
use crate::session::{document, last_run};

/// The label of an Airflow DAG whose logical date is the start of its data interval.
const DAG_INTERVALS: &str = "airflow-dates";

/// A second Ctrl-C within this time cancels the run.
const CANCEL_WINDOW: Duration = Duration::from_secs(2);

/// How long one long poll waits for a run to change.
const LOOK_WAIT: Duration = Duration::from_secs(10);

/// Arguments of `quorate submit`.
#[derive(Clone, Debug, clap::Args)]
#[command(after_help = "To start a run later, add `schedule: {at: 2026-12-24T18:00}` to the file \
                        and use `quorate apply`.")]
pub struct SubmitArgs {
    /// Name of a stored workflow, or a file (- for standard input)
    workflow: String,
    #[command(flatten)]
    params: ParamArgs,
    /// Version of the stored workflow [default: the newest]
    #[arg(long, value_name = "N")]
    version: Option<u32>,
    /// Run the file without storing it as a new version of its workflow
    #[arg(long)]
    no_save: bool,
    #[command(flatten)]
    target: TargetArgs,
    /// Add a label to the run (repeatable)
    #[arg(short, long = "label", value_name = "KEY=VALUE", value_parser = key_value)]
    labels: Vec<(String, String)>,
    /// Priority from -1000 to 1000; higher is dispatched first [default: the workflow's priority]
    #[arg(long, value_name = "N", allow_negative_numbers = true)]
    priority: Option<i32>,
    /// Note to record with the run
    #[arg(short = 'm', long, value_name = "TEXT", default_value = "", hide_default_value = true)]
    note: String,
    /// Run only this task and its downstream tasks; treat the others as disabled
    #[arg(long, value_name = "TASK")]
    from: Option<String>,
    /// Run only this task and its upstream tasks
    #[arg(long, value_name = "TASK")]
    until: Option<String>,
    /// Allow a date that is no scheduled time of the workflow; it becomes a separate date
    #[arg(long)]
    separate_date: bool,
    #[command(flatten)]
    date: DateArgs,
    #[command(flatten)]
    follow_args: FollowArgs,
    #[command(flatten)]
    output: OutputArgs,
}

/// Options for previewing or following a new run.
#[derive(Clone, Debug, clap::Args)]
pub(crate) struct FollowArgs {
    /// Validate and preview the run without starting it
    #[arg(long, conflicts_with = "wait")]
    pub(crate) dry_run: bool,
    /// Show progress until the run finishes, and exit with its result
    #[arg(short, long)]
    wait: bool,
    /// Like --wait, but stream the task logs
    #[arg(long, conflicts_with_all = ["dry_run", "wait"])]
    watch: bool,
    /// With --wait or --watch, where the exit code of a failed run comes from
    #[arg(long, value_name = "SOURCE", value_enum, default_value_t)]
    exit_code: ExitCodeOf,
    /// Key that makes the command safe to repeat for 24 hours
    #[arg(long, value_name = "KEY")]
    pub(crate) idempotency_key: Option<String>,
}

/// Starts a run.
///
/// # Errors
///
/// If the run cannot be started or, with `--wait`, followed.
pub(crate) async fn submit(global: &Global, args: SubmitArgs) -> anyhow::Result<Exit> {
    let client = connect_for(global, &args).await?;
    let (mut start, file) = start(&client, &args).await?;
    if let Some(file) = &file {
        crate::commands::workflows::older::check_server(&client, [&file.parsed].into_iter())
            .await?;
    }
    let saved = file.as_ref().map(|file| &file.parsed).filter(|_| !args.no_save);
    let mut before = None;
    if let Some(parsed) = saved {
        before = workflow::find(&client, &parsed.name).await?.as_ref().map(DeployedWorkflow::from);
        crate::commands::workflows::upstreams::check(&client, &[parsed]).await?;
        confirm_removals(global, &args, parsed, before.as_ref())?;
    }
    // A preview needs the bundle too, because the server compiles SQL files from it.
    start.bundle = match &file {
        Some(file) => archive::ship(&client, file, Upload::AndReport).await?,
        None => None,
    };
    start.save = !(args.no_save && file.is_some());
    start.options.separate_date = args.separate_date;
    start.options.replace = args.date.replace;
    start.options.ignore_upstream = args.date.ignore_upstream;
    // A changed file becomes a new version, and its schedules take effect.
    let is_new = |version| before.as_ref().is_none_or(|before| before.version != version);
    let calendars = Settings::default();
    if args.follow_args.dry_run {
        let preview = client.preview(&start).await?;
        if let Some(parsed) = saved.filter(|_| is_new(preview.run.version)) {
            notices::report(&client, &[(parsed, before.as_ref())], &calendars, true).await?;
        }
        return show_preview(&args.output, &preview);
    }
    start.options.repeat_successes = global.yes;
    if !global.yes && start.logical_time.is_some() && is_attended() {
        let mut repeats = client.preview(&Start { key: None, ..start.clone() }).await?.warnings;
        repeats.retain(ValidationIssue::repeats_success);
        start.options.repeat_successes = super::retry::ask_to_repeat(global, &repeats)?;
    }
    let on_started = async |started: &Started| {
        if let Some(parsed) = saved.filter(|_| is_new(started.version)) {
            // The run has started, so a failure to print these notes must not fail the command.
            notices::report(&client, &[(parsed, before.as_ref())], &calendars, false).await.ok();
        }
    };
    start_and_follow(
        global,
        &client,
        client.start(&start),
        on_started,
        &args.follow_args,
        &args.output,
    )
    .await
}

/// Connects in the namespace of the file's project, or of the target.
async fn connect_for(global: &Global, args: &SubmitArgs) -> anyhow::Result<Client> {
    let is_file = document::is_file(&args.workflow);
    if !is_file && args.target.target.is_none() {
        return connect::client(global).await;
    }
    if !is_file && args.workflow.contains("::") {
        let failure = Failure::new(Exit::Usage, "--target cannot be combined with a full name");
        return Err(failure.hint("omit the namespace from the workflow's name").into());
    }
    let dir = Path::new(&args.workflow).parent().filter(|dir| dir.is_dir());
    let to = Destination::of_dir(global, &args.target, dir.unwrap_or_else(|| Path::new(".")))?;
    let client = to.client(global).await?;
    target::check_applied(&client, &to).await?;
    Ok(client)
}

/// Asks if storing the file would remove a schedule or a trigger, or delete runs.
fn confirm_removals(
    global: &Global,
    args: &SubmitArgs,
    parsed: &Parsed,
    before: Option<&DeployedWorkflow>,
) -> anyhow::Result<()> {
    let has_removals = notices::warn_about_removals(parsed, before);
    let Some(before) = before.filter(|it| retention::warn_about_change(parsed, it) || has_removals)
    else {
        return Ok(());
    };
    let DeployedWorkflow { name, version, .. } = before;
    eprint_line(format_args!(
        "hint: --no-save runs a file without storing it; `quorate restore {name} {version}` \
         undoes the change"
    ));
    if args.follow_args.dry_run {
        return Ok(());
    }
    confirm_effect(global, &format!("this changes the stored workflow {name}"))
}

/// Names a workflow with its version, such as `etl v3`.
fn versioned(workflow: &Name, version: u32) -> String {
    match version {
        UNSAVED_VERSION => format!("{workflow} (not saved)"),
        version => format!("{workflow} v{version}"),
    }
}

/// Prints the result of a dry run.
pub(crate) fn show_preview(output: &OutputArgs, preview: &Preview) -> anyhow::Result<Exit> {
    let Preview { run, tasks, warnings, .. } = preview;
    let mut out = stdout();
    print_list(&mut out, output, &TaskRow::all(tasks, &WorkerNames::default()), preview, now_ms())?;
    out.flush()?;
    warn(warnings);
    let (all, left) = (run.tasks.total, run.tasks.total - run.tasks.ended());
    let workflow = versioned(&run.workflow, run.version);
    eprint_line(format_args!("dry run: {workflow} would run {left} of {all} tasks"));
    Ok(Exit::Done)
}

/// Skips warnings that have a file position, because parsing the file already printed them.
pub(super) fn warn(warnings: &[ValidationIssue]) {
    warnings.iter().filter(|issue| issue.line.is_none()).for_each(eprint_issue);
}

/// Starts a run, calls `on_started` to print notes about it, and follows it if requested.
pub(crate) async fn start_and_follow(
    global: &Global,
    client: &Client,
    start: impl Future<Output = Result<Started, client::Error>>,
    on_started: impl AsyncFnOnce(&Started),
    args: &FollowArgs,
    output: &OutputArgs,
) -> anyhow::Result<Exit> {
    // Catch Ctrl-C before starting, or the run could continue without the user seeing its ID.
    let mut interrupts = args.wait.then(Interrupts::new).transpose()?;
    let started = start.await?;
    last_run::remember(client, started.id).await;
    warn(&started.warnings);
    if !(args.watch || args.wait && output.is_machine_readable()) {
        let mut out = stdout();
        print_id(&mut out, output, "run", &started.id, &started)?;
        out.flush()?;
    }
    on_started(&started).await;
    if args.watch {
        let time = global.timeout.unwrap_or(Duration::MAX);
        let logs = async {
            match output.is_machine_readable() {
                true => logs::follow_run_on_stderr(client, started.id).await,
                false => logs::follow_run(client, started.id).await,
            }
        };
        let ended = tokio::time::timeout(time, Box::pin(logs)).await;
        let run = ended.map_err(|_| still_running(started.id))??;
        print_for_programs(output, &run)?;
        eprint_line(display::summary(&run));
        hint_at_logs(client, &run).await;
        return exit_as(client, &run, args.exit_code).await;
    }
    let Some(interrupts) = &mut interrupts else {
        let Started { id, workflow, version, .. } = started;
        let workflow = versioned(&workflow, version);
        eprint_line(format_args!("submitted {workflow}; follow it with `quorate wait {id}`"));
        return Ok(Exit::Done);
    };
    let Some(run) = follow(client, started.id, global.timeout, interrupts).await? else {
        return Ok(Exit::Interrupted);
    };
    print_for_programs(output, &run)?;
    exit_as(client, &run, args.exit_code).await
}

fn print_for_programs(output: &OutputArgs, run: &RunView) -> anyhow::Result<()> {
    if output.is_machine_readable() {
        let mut out = stdout();
        print_one(&mut out, output, run, now_ms())?;
        out.flush()?;
    }
    Ok(())
}

/// Builds the start request. Also returns the workflow if it came from a file.
async fn start(
    client: &Client,
    args: &SubmitArgs,
) -> anyhow::Result<(Start, Option<LocalWorkflow>)> {
    let (what, workflow) = if document::is_file(&args.workflow) {
        let document = document::read(&args.workflow)?;
        let mut workflow = project::load(&document, project::Reach::Cluster)?;
        let (source, name) = (document.source, workflow.parsed.name.to_string());
        destination::place(&mut workflow.parsed, client.namespace());
        (WorkflowRef::Inline { source, name }, workflow)
    } else {
        let name = args.workflow.clone();
        let stored = match args.version {
            Some(version) => client.workflow_version(&name, version).await?,
            None => client.workflow(&name).await?,
        };
        let own = spec::AcceptedWarnings::of(&stored.source);
        accepted::add_workflow(&stored.name, accepted::by_project(".".as_ref()).union(&own));
        if args.params.logical_time.is_some() && stored.labels.contains_key(DAG_INTERVALS) {
            eprint_warning(
                Warning::AirflowIntervalDate,
                format_args!(
                    "this run's tasks see the given date, but the run counts for the data interval \
                     that ends then; to run an interval, use `quorate backfill {name} --at END`"
                ),
            );
        }
        let definition = stored.outline().ok_or_else(|| {
            let text = format!("this client cannot parse the stored workflow {name}");
            let hint = format!(
                "upgrade the client, or check the source with `quorate get workflow/{name} -o yaml`"
            );
            Failure::new(Exit::Error, text).hint(hint)
        })?;
        let parsed = Parsed { name: stored.name.local(), definition, warnings: Vec::new() };
        let (files, compiler_warnings, calls, source) = Default::default();
        let workflow = LocalWorkflow { parsed, files, compiler_warnings, calls, source };
        (WorkflowRef::Stored { name, version: args.version }, workflow)
    };
    let is_file = matches!(what, WorkflowRef::Inline { .. });
    let (definition, env) = (&workflow.parsed.definition, args.params.env()?);
    let vars = args.params.vars(&env, definition);
    let unused: Vec<&str> =
        env.keys().map(String::as_str).filter(|name| !vars.contains_key(*name)).collect();
    if !unused.is_empty() {
        let unused = unused.join(", ");
        let message =
            format!("--env-file sets only the variables that the workflow uses, and not {unused}");
        let help = "pass a value to tasks with `env: {NAME: \"${{ vars.NAME }}\"}`; store a secret \
                    with `quorate secret set NAME`";
        let issue = ValidationIssue::remark(Warning::UnusedEnvFileVariable, message);
        eprint_issue(&ValidationIssue { help: Some(help.to_owned()), ..issue });
    }
    let start = Start {
        params: args.params.read(&[], definition)?,
        vars,
        labels: args.labels.iter().cloned().collect(),
        priority: args.priority,
        note: Attribution { by: user(), reason: args.note.clone() },
        logical_time: args.params.logical_time.clone(),
        from: args.from.clone(),
        until: args.until.clone(),
        key: args.follow_args.idempotency_key.clone(),
        ..Start::of(what)
    };
    Ok((start, is_file.then_some(workflow)))
}

/// Shows live progress until a run finishes. Returns `None` if the user detaches.
///
/// # Errors
///
/// If the cluster stays unreachable, or the timeout expires.
async fn follow(
    client: &Client,
    id: RunId,
    timeout: Option<Duration>,
    interrupts: &mut Interrupts,
) -> anyhow::Result<Option<RunView>> {
    let (client, mut display) = (&connect::with_follow_timeout(client), Display::new());
    let mut follow = Follow::begin(client, id, &mut display).await?;
    let time_is_up = tokio::time::sleep(timeout.unwrap_or(Duration::MAX));
    tokio::pin!(time_is_up);
    let mut is_cancelled = false;
    while !follow.has_ended() {
        tokio::select! {
            step = follow.step(&mut display) => step?,
            () = &mut time_is_up => return Err(still_running(id).into()),
            () = interrupts.next() => {
                if is_cancelled || !handle_interrupt(client, id, &display, interrupts).await? {
                    return Ok(None);
                }
                is_cancelled = true;
            }
        }
    }
    display.clear();
    eprint_line(display::summary(follow.run()));
    eprint_line(format_args!("  {}/runs/{id}", connect::url(client)));
    hint_at_logs(client, follow.run()).await;
    Ok(Some(follow.run().clone()))
}

/// Handles the first Ctrl-C. Returns whether a second one cancelled the run and the user is still
/// waiting for it.
async fn handle_interrupt(
    client: &Client,
    id: RunId,
    display: &Display,
    interrupts: &mut Interrupts,
) -> anyhow::Result<bool> {
    display.note(&format!("the run continues; reattach with `quorate wait {id}`"));
    display.note("press Ctrl-C again now to cancel it");
    if tokio::time::timeout(CANCEL_WINDOW, interrupts.next()).await.is_err() {
        return Ok(false);
    }
    let reason = "cancelled with Ctrl-C".to_owned();
    let words = Attribution { by: user(), reason };
    tokio::select! {
        cancelled = client.cancel(id, &words, None) => { cancelled?; }
        () = interrupts.next() => return Ok(false),
    }
    display.note("cancellation requested; press Ctrl-C again to stop waiting");
    Ok(true)
}

fn still_running(id: RunId) -> Failure {
    let failure = Failure::new(Exit::TimedOut, format!("timed out waiting for run {id}"));
    failure.hint(format!("keep waiting with `quorate wait {id}`, or `quorate cancel {id}`"))
}

/// Suggests commands to investigate and retry a failed run.
pub(crate) async fn hint_at_logs(client: &Client, run: &RunView) {
    for name in &run.failed_tasks {
        let task = client.task(run.id, name.as_str()).await;
        // A task that never started has no log.
        let has_started = task.is_ok_and(|task| !task.attempts.is_empty() || !task.runs.is_empty());
        let id = run.id;
        if has_started {
            eprint_line(format_args!("  see why {name} failed: quorate logs {id} {name}"));
        } else {
            eprint_line(format_args!("  see why {name} failed: quorate why {id}/{name}"));
        }
    }
    if run.state == RunState::Failed {
        eprint_line(format_args!("  rerun the failed tasks: quorate retry {}", run.id));
    }
}

/// Returns the exit code for a finished run, honouring `--exit-code`.
pub async fn exit_as(client: &Client, run: &RunView, of: ExitCodeOf) -> anyhow::Result<Exit> {
    if let (ExitCodeOf::Task, Some(failed)) = (of, run.failed_tasks.first()) {
        let task = client.task(run.id, failed.as_str()).await?;
        let code = task.attempts.last().and_then(|attempt| attempt.exit_code);
        if let Some(code) = code.and_then(|code| u8::try_from(code).ok()) {
            return Ok(Exit::OfTask(code));
        }
    }
    Ok(exit_of(run))
}

/// Maps a run's state to an exit code.
pub(crate) fn exit_of(run: &RunView) -> Exit {
    match run.state {
        RunState::Succeeded => Exit::Done,
        RunState::Failed => Exit::RunFailed,
        RunState::Cancelled => Exit::RunCancelled,
        RunState::TimedOut => Exit::TimedOut,
        // The user stopped waiting before the run finished.
        RunState::Queued | RunState::Running | RunState::Paused => Exit::Interrupted,
    }
}

/// Arguments of `quorate wait`.
#[derive(Clone, Debug, clap::Args)]
pub struct WaitArgs {
    /// Run IDs, unique parts of them, or @last
    #[arg(required = true)]
    runs: Vec<String>,
    /// Also stop waiting when a run reaches this state, such as running or paused
    #[arg(long = "for", value_name = "STATE", value_parser = state)]
    state: Option<RunState>,
    #[command(flatten)]
    output: OutputArgs,
}

/// Parses `running` or `state=running`.
fn state(text: &str) -> Result<RunState, <RunState as FromStr>::Err> {
    text.strip_prefix("state=").unwrap_or(text).parse()
}

/// Waits until a run reaches `state` or finishes. Returns `None` if the user interrupts.
async fn reach(
    client: &Client,
    id: RunId,
    state: RunState,
    timeout: Option<Duration>,
    interrupts: &mut Interrupts,
) -> anyhow::Result<Option<RunView>> {
    let client = connect::with_follow_timeout(client);
    let look = async {
        let mut run = client.run(id).await?;
        while run.state != state && !run.state.is_final() {
            run = client.run_after(id, run.index, LOOK_WAIT).await?;
        }
        Ok::<_, client::Error>(run)
    };
    tokio::select! {
        seen = tokio::time::timeout(timeout.unwrap_or(Duration::MAX), look) => {
            Ok(Some(seen.map_err(|_| still_running(id))??))
        }
        () = interrupts.next() => Ok(None),
    }
}

/// Waits for runs to finish. The first unsuccessful run determines the exit code.
///
/// # Errors
///
/// If a run does not exist, the timeout expires, or the cluster is unreachable.
pub(crate) async fn wait(global: &Global, args: WaitArgs) -> anyhow::Result<Exit> {
    let client = connect::client(global).await?;
    let mut interrupts = Interrupts::new()?;
    let mut ids = Vec::new();
    for run in &args.runs {
        ids.push(connect::find_run(&client, run).await?);
    }
    let mut ended = Vec::new();
    let deadline = global.timeout.map(|timeout| tokio::time::Instant::now() + timeout);
    for id in ids {
        let left = deadline
            .map(|deadline| deadline.saturating_duration_since(tokio::time::Instant::now()));
        let seen = match args.state {
            Some(state) => reach(&client, id, state, left, &mut interrupts).await?,
            None => follow(&client, id, left, &mut interrupts).await?,
        };
        match seen {
            Some(run) => ended.push(run),
            None => return Ok(Exit::Interrupted),
        }
    }
    let mut out = stdout();
    match &ended[..] {
        [run] => print_one(&mut out, &args.output, run, now_ms())?,
        runs => print_list(&mut out, &args.output, runs, &runs, now_ms())?,
    }
    out.flush()?;
    let exits = ended.iter().map(|run| match args.state {
        Some(state) if run.state == state => Exit::Done,
        Some(_) | None => exit_of(run),
    });
    Ok(exits.into_iter().find(|&exit| exit != Exit::Done).unwrap_or(Exit::Done))
}
