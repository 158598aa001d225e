//! `repair`: reruns the failed, missing and stale tasks of a range of dates.

use std::io::Write as _;

use quorate_model::Name;
use quorate_runtime::escape;
use quorate_spec::Warning;
use quorate_wire::error::ValidationIssue;
use quorate_wire::request::RepairRequest;
use quorate_wire::view::{RepairAction, RepairDateView, RepairPlan, TriggeredView};

use super::backfill_wait;
use super::control::ReasonArgs;
use crate::render::output::{Cell, Item, OutputArgs, counted, print_id, print_list};
use crate::render::stdio::{eprint_issue, eprint_line, eprint_unfiltered, stdout};
use crate::session::confirm::confirm;
use crate::session::connect::{self, now_ms};
use crate::session::exit::{Exit, Failure};
use crate::session::options::Global;

/// Arguments of `quorate repair`.
#[derive(Clone, Debug, clap::Args)]
pub struct RepairArgs {
    /// Workflow, or asset/NAME; with --made-by or --stale, the default is all workflows
    #[arg(value_name = "WORKFLOW", value_parser = subject, required_unless_present_any = ["made_by", "stale"])]
    subject: Option<Subject>,
    /// Start of the range in the workflow's time zone, such as 2026-11-01 or 2026-11-01T09:30
    #[arg(long, value_name = "TIME")]
    from: Option<String>,
    /// End of the range; a date includes the whole day [default: now]
    #[arg(long, value_name = "TIME")]
    to: Option<String>,
    /// Rerun this task and its downstream tasks, even where they succeeded (repeatable)
    #[arg(long = "task", value_name = "TASK")]
    tasks: Vec<String>,
    /// Repair the results that the code or the settings of this deploy have made
    #[arg(long, value_name = "DEPLOY", conflicts_with = "tasks")]
    made_by: Option<u64>,
    /// Repair only the stale dates, and the dates that have read them
    #[arg(long, conflicts_with_all = ["tasks", "made_by"])]
    stale: bool,
    /// Keep the results of successful tasks, even if their values have changed or were withdrawn
    #[arg(long)]
    keep_results: bool,
    /// Then repair the dates that read these dates through a wait or a trigger
    #[arg(long)]
    downstream: bool,
    /// Maximum number of concurrent runs
    #[arg(long, value_name = "N", default_value_t = 1, value_parser = clap::value_parser!(u32).range(1..))]
    parallel: u32,
    /// Wait for the repair to finish, and fail if a date fails
    #[arg(long)]
    wait: bool,
    /// Show the plan without starting any runs
    #[arg(long)]
    dry_run: bool,
    #[command(flatten)]
    why: ReasonArgs,
    #[command(flatten)]
    output: OutputArgs,
}

#[derive(Clone, Debug)]
enum Subject {
    Workflow(Name),
    Asset(String),
}

fn subject(text: &str) -> Result<Subject, String> {
    match text.strip_prefix("asset/") {
        Some(name) => Ok(Subject::Asset(name.to_owned())),
        None => Name::parse_full(text).map(Subject::Workflow).map_err(|error| error.to_string()),
    }
}

impl RepairArgs {
    /// Returns the request, and the workflow that it is sent to.
    fn request(&self) -> Result<(Option<&Name>, RepairRequest), Failure> {
        let (mut request, mut workflow) = (RepairRequest::default(), None);
        match &self.subject {
            Some(Subject::Asset(name)) => request.asset = Some(name.clone()),
            Some(Subject::Workflow(_))
                if self.from.is_none() && self.made_by.is_none() && !self.stale =>
            {
                return Err(Failure::new(
                    Exit::Usage,
                    "the repair of a workflow needs --from <TIME>, or --stale",
                ));
            }
            Some(Subject::Workflow(name)) => workflow = Some(name),
            None => {}
        }
        (request.from, request.to, request.tasks) =
            (self.from.clone(), self.to.clone(), self.tasks.clone());
        (request.downstream, request.parallel) = (self.downstream, Some(self.parallel));
        (request.keep_results, request.made_by, request.stale) =
            (self.keep_results, self.made_by, self.stale);
        Ok((workflow, request))
    }
}

/// Shows the plan of a repair, confirms it and starts it.
///
/// # Errors
///
/// If the selection is invalid, the user does not confirm, or a date is blocked.
pub(crate) async fn repair(global: &Global, args: RepairArgs) -> anyhow::Result<Exit> {
    let ((workflow, mut request), output) = (args.request()?, &args.output);
    let client = connect::client(global).await?;
    let plan = client.plan_repair(workflow, &request).await?;
    let (is_empty, count) = (plan.repairable() == 0, counted(plan.repairable(), "date"));
    show(&plan, output, args.dry_run || (is_empty && output.is_machine_readable()))?;
    let kept = counted(plan.kept_dates, "date");
    if plan.kept_dates > 0 {
        eprint_line(format_args!("this keeps the withdrawn results of {kept}"));
    } else if plan.dates.is_empty() {
        if plan.named_warnings.iter().any(|it| it.warning() == Some(Warning::ForbiddenRepair)) {
            return Err(Failure::new(Exit::Denied, "you may repair none of these dates").into());
        }
        let states = match (args.stale, &request.asset) {
            (true, _) => "stale",
            (_, Some(_)) => {
                "failed, missing or stale; `quorate repair --stale` repairs its readers"
            }
            (_, None) => "failed, missing or stale; --task reruns a task",
        };
        eprint_line(format_args!("nothing to repair: no date is {states}"));
        return Ok(Exit::Done);
    }
    if args.dry_run {
        eprint_line(format_args!("dry run: would repair {count}"));
        return Ok(Exit::Done);
    }
    if is_empty && plan.kept_dates == 0 {
        return check_blocked(&plan);
    }
    let has_repeats = plan.named_warnings.iter().any(ValidationIssue::repeats_success);
    let repeats = if has_repeats { ", and repeat work that has succeeded" } else { "" };
    let work =
        if is_empty { format!("keep the results of {kept}") } else { format!("repair {count}") };
    confirm(global, &format!("{work}{repeats}?"))?;
    request.digest = Some(plan.digest.clone());
    let Some(accepted) = client.repair(workflow, &request, &args.why.clone().words()).await? else {
        return check_blocked(&plan);
    };
    let id = accepted.id;
    if !output.is_human_readable() {
        let mut out = stdout();
        print_id(&mut out, output, "backfill", &id, &accepted)?;
        out.flush()?;
    }
    eprint_line(format_args!("repairing {count}; stop with `quorate backfill cancel {id}`"));
    let exit = if args.wait { backfill_wait::wait(global, &client, id).await? } else { Exit::Done };
    if exit == Exit::Done { check_blocked(&plan) } else { Ok(exit) }
}

/// Prints the plan. It goes to stderr if a script reads the ID of the repair from stdout.
fn show(plan: &RepairPlan, output: &OutputArgs, is_result: bool) -> anyhow::Result<()> {
    let is_printed = if output.is_human_readable() { !plan.dates.is_empty() } else { is_result };
    if is_printed {
        let mut out = stdout();
        print_list(&mut out, output, &plan.dates, plan, now_ms())?;
        out.flush()?;
    } else {
        for date in &plan.dates {
            eprint_line(escape::line(&format!("{}: {}", date.id(), work(date))));
        }
    }
    for issue in &plan.named_warnings {
        if issue.repeats_success() { eprint_unfiltered(issue) } else { eprint_issue(issue) }
    }
    Ok(())
}

fn work(date: &RepairDateView) -> String {
    let triggers = TriggeredView::describe(&date.triggers, "maybe");
    let parts = [("with", date.values()), ("reuses", date.items()), ("triggers", triggers)];
    let parts = parts.into_iter().filter(|(_, text)| !text.is_empty());
    let older = date.reused_versions.iter().filter(|it| it.version != date.version);
    let older = older.map(|it| {
        let tasks = Vec::from_iter(it.tasks.iter().map(Name::as_str)).join(", ");
        let changes = Some(it.changes(str::to_owned)).filter(|it| !it.is_empty());
        let changes = changes.map(|it| format!(" (changed since: {it})")).unwrap_or_default();
        ("reuses", format!("{tasks} of version {}{changes}", it.version))
    });
    parts.chain(older).fold(date.work(), |all, (word, text)| format!("{all}; {word} {text}"))
}

fn check_blocked(plan: &RepairPlan) -> anyhow::Result<Exit> {
    let Some(first) = plan.dates.iter().find(|date| date.action == RepairAction::Blocked) else {
        return Ok(Exit::Done);
    };
    let count = counted(plan.dates.len() - plan.repairable(), "date");
    let message = format!("cannot repair {count}; {} is {}", first.id(), first.work());
    Err(Failure::new(Exit::Conflict, escape::line(&message).into_owned()).into())
}

impl Item for RepairDateView {
    const KIND: &'static str = "date";
    const HEADINGS: &'static [&'static str] =
        &["WORKFLOW", "LOGICAL DATE", "STATE", "VERSION", "REUSED", "TASKS TO RUN"];
    const WIDE: usize = 0;

    fn id(&self) -> String {
        format!("{}/{}", self.workflow, self.local)
    }

    fn cells(&self, _: u64) -> Vec<Cell> {
        vec![
            self.workflow.to_string().into(),
            self.local.clone().into(),
            Cell::state(&self.state),
            self.version.to_string().into(),
            self.reused_versions
                .iter()
                .fold(self.reused.len().to_string(), |all, it| format!("{all} v{}", it.version))
                .into(),
            work(self).into(),
        ]
    }
}
