//! The script language: one verb for each command, and verbs that inspect the state.
//!
//! ```text
//! put NAME LINE [timeout=MS] [deadline=MS] [on_failure=stop]     LINE: see `notation`
//!     [vars=JSON] [environment=NAME] [env=VALUE]
//!     [secret_param=NAME] [expect=VERSION] [TASK=SCRIPT]...
//!     [limit=N] [conflict=skip|replace|allow] [priority=N]       concurrency limit
//!     [alerts=KIND,...>CHANNEL,...;...]    alert rules
//!     [schedule=LINE]                      see `schedule_notation`
//!     [output=TEXT] [outputs=N]            a workflow output, and the number of copies
//!     [triggers=NAME[/failed],...]         starts a run when a run of NAME ends
//!     [bundle=N]                           the project files
//! delete NAME [expect=VERSION]
//! start RUN NAME [LINE] [version=N] [params=JSON] [vars=JSON] [about=MS] [key=KEY] [priority=N]
//!     [LABEL=VALUE]... [from=TASK] [until=TASK], or [behind=TASK:END,...] [first=TASK]
//!                                          LINE: an inline workflow; about: the logical date
//!     [bundle=N] [save=false]              only with LINE
//! again RUN EARLIER failed|all|from=TASK|only=TASK               reruns a finished run
//! cancel RUN [REASON]
//! pause RUN|WORKFLOW [BY] [REASON] · resume RUN|WORKFLOW [BY] [REASON]
//! register [WORKER] [last=EPOCH] [slots=N] [cpu=MILLIS] [memory=BYTES] [lease=MS]
//!     [containment=C] [LABEL=VALUE]...     WORKER: its previous id
//! assign TASK WORKER [epoch=N]             TASK is r1/a, or r1/7 by position
//! fail TASK REASON · pass TASK · skip TASK REASON · branch TASK ARM · ask TASK QUESTION
//! await TASK [UNTIL]... [as_of=N]          waits until these times, or for the planned terms
//! child TASK RUN [attempt=N] [version=N] [params=JSON]
//!     [items=JSON | items_count=N | items_bytes=N]
//! forecast TASK OUTCOME ... · forecast     plans a report with its assignments; proposes both
//! take TASK [outputs=JSON]
//! report TASK OUTCOME [attempt=N] [token=N] [worker=W] [epoch=N] [code=N] [outputs=JSON]
//!     [because=TEXT]                       the text of a broken outcome
//! decide TASK retry|succeeded|failed|skipped|killed [BY] [COMMENT] [outputs=JSON] [only_held=true]
//! drain WORKER [REASON] · eligible WORKER · withdraw WORKER [epoch=N] · return WORKER
//! clock WORKER sound|unsound [ppm=N] [epoch=N] · outdated WORKER [epoch=N]
//! set variable NAME JSON [expect=VERSION]
//! set environment NAME [VARIABLE=VALUE]... [setup=SCRIPT] [expect=VERSION]
//! set secret NAME [key=N] [bytes=N]
//! set calendar NAME [include=DAYS] [exclude=DAYS] [shift=next|previous]
//! unset variable|environment|secret|calendar NAME [expect=VERSION]
//! rewrap KEY [BUT]                         rewraps all secrets, or all except BUT
//! set channel NAME [when=KIND,...] [pace=MS] · unset channel NAME
//! raise KIND NODE [DETAIL] · deliver CHANNEL [FAILURE] [message=N]
//! resolve WORKFLOW DATE TIME               resolves the alerts about a date before that time
//! add_user · set_user · passwd · delete_user · sign_in · sign_out · accounts    see account.rs
//! token NAME ROLE [PATTERN]... [expires=MS] [text=TEXT] [patterns=N] · revoke NAME · use NAME
//! credential NAME [text=TEXT] [group=GROUP] · uncredential NAME      worker credentials
//! admit NAME [text=TEXT] ...               like register, with that credential
//! note VERB KIND ID                        appends an audit record
//! begin VERB KIND ID claim=N · end KEY claim=N [node=N | members=REASON | channel=REASON]
//!                                          claims and completes an operation outside the log
//! kinds WORKER [kinds=KIND,...] [remote=N] [epoch=N]       register takes the first two as well
//! job TASK submitting [pinned] | submitted ID [link=URL] | status TEXT [operator=true]
//!     [times=N] [attempt=N] [worker=W] [token=N]           times: repeats the ID or the text
//! take_over TASK WORKER · abandon TASK [COMMENT] [job=N]   report takes over=true for a job
//! job_use TASK N · flap TASK               is job N in use; orphans a job until take-overs end
//! lease_ends WORKER [released] [epoch=N]
//! lease extend [WORKER] · lease end_extension WORKER INDEX · lease end_grace WORKER MS [epoch=N]
//! pool NAME SLOTS [expect=VERSION] · unpool NAME [expect=VERSION]
//! upgrade VERSION [release_hold=true] · version      raises the cluster version; shows it
//! upload N [bytes=N] · collect N... [unused_since=MS]            lists and removes bundles
//! uploads COUNT                            lists the bundles 1 to COUNT in one entry
//! bundles · unused MS                      unused: the plan for this retention of the history
//! project TASK                             what a worker prepares
//! users WORKFLOW · intervals               its dependents; the data interval of each run
//! tick · prune RUN... · mint
//! dates · effect · refresh · gate · record · received · expire       see date.rs
//! retain · limits · prunable · in_use      see retention.rs
//! advance SCHEDULE fire|pass|wait [AT] [after=MS] [version=N] [next=MS]
//! pause_schedule SCHEDULE [BY] [REASON] · resume_schedule SCHEDULE
//! backfill SCHEDULE COUNT [then=SCHEDULE,...] [parallel=N] [params_bytes=N]
//! step BACKFILL POSITION · steer BACKFILL going|paused|cancelled [REASON]
//! steps                                    proposes the leader's plan for backfills
//! happened                                 lists the run triggers that are due
//! fire RUN OF WORKFLOW TRIGGER [because=REASON]      fires a run trigger
//! arrived RUN WORKFLOW TRIGGER FILE        fires a file trigger
//! turn                                     proposes the leader's plan for schedules
//! go [WORKER]...                           proposes the leader's plan for tasks
//! repeat N LINE                            N proposals in one entry; % in LINE counts from 1
//! batch · commit                           puts the proposals between them into one entry
//! show [RUN] · workers · workflows · schedules · backfills · ready · deciding
//! outstanding [WORKER] · timers · keys · plan
//! mailboxes                                the pending alerts of each channel
//! tokens · pools · why TASK                why: the reason that a ready task is blocked
//! check · hash · outputs RUN · interventions RUN · reasons
//! status NAME LINE... · event NAME LINE... · matrix TASK
//! ```
//!
//! - `expect=VERSION` can be combined with `of=ENTRY`, the entry that created that version.
//! - Every proposal accepts `at=MS`, which sets the clock from then on, and `asker=WHO`, the actor
//!   for the audit trail.
//! - A prefix is an idempotency key: `k1: start r1 etl`.
//! - A child run is named after its parent: r132 is attempt 2 of the task at position 3 of r1.
//! - The tag `[events]` shows events. `[count]` shows only the size of a `plan` or a `turn`.
//! - Ids start at 2, so a worker that registers in the first entry is w2.

mod account;
mod alert;
mod answer;
mod asset;
mod attempt;
mod credential;
mod date;
mod deploy;
mod job;
mod matrix;
mod names;
mod operator;
mod project;
mod propose;
mod retention;
mod schedule;
mod setting;
mod show;
mod tenancy;
mod token;
mod watch;
mod worker;

use std::collections::{BTreeMap, BTreeSet};
use std::error::Error;

use goldenscript::{Command as Line, Context};
use quorate_model::command::TickDecision;
use quorate_model::{
    Actor, ArchivedRun, Attempt, Command, Dispatch, FormatVersion, Request, RunId, TaskId, UnixMs,
    WorkerId, plan,
};

use crate::replicas::Replicas;
use crate::{forecast, reasons};
use names::Names;
pub(crate) use project::bundle_id;

pub(crate) type Outcome<T> = Result<T, Box<dyn Error>>;

/// The state of a running script.
#[derive(Default)]
pub(crate) struct Script {
    replicas: Replicas,
    names: Names,
    /// The clock of the leader.
    now: UnixMs,
    /// The actor of the current line's proposal.
    asker: Option<Actor>,
    /// A trigger event, which becomes the idempotency key of the next proposal.
    event: Option<String>,
    /// The dispatch of every attempt, which provides the defaults for its reports.
    started: BTreeMap<(TaskId, Attempt), Dispatch>,
    /// Proposals that wait for the end of the batch.
    batch: Option<Vec<Request>>,
    /// A report and the assignments that were planned with it.
    forecast: Vec<Command>,
    /// The cases for `matrix`: each name, with the script lines that produce it.
    statuses: Vec<(String, Vec<String>)>,
    events: Vec<(String, Vec<String>)>,
    /// Runs that left the live state.
    history: BTreeMap<RunId, ArchivedRun>,
}

impl goldenscript::Runner for Script {
    type Command = Line;

    fn run(&mut self, line: &Line, context: &Context) -> Outcome<String> {
        let mut args = line.consume_args();
        if let Some(at) = args.take_key("at") {
            self.now = at.parse()?;
        }
        self.asker = args.take_key("asker").map(token::asker);
        let out = match line.name.as_str() {
            "show" => self.show(args.next_pos())?,
            "workers" => self.show_workers(),
            "workflows" => self.show_workflows(),
            "schedules" => self.show_schedules(),
            "backfills" => self.show_backfills(),
            "ready" => self.replicas.state.ready().map(|task| format!("{task}\n")).collect(),
            "deciding" => self.replicas.state.deciding().map(|task| format!("{task}\n")).collect(),
            "timers" => self.show_timers(),
            "reasons" => reasons::show(&self.replicas.state),
            "pools" => self.show_pools(),
            "mailboxes" => self.show_mailboxes(),
            "accounts" => account::show(&self.replicas.state),
            "namespaces" => tenancy::show(&self.replicas.state)?,
            "tokens" => token::show(&self.replicas.state),
            "why" => self.show_obstacle(args.next_pos())?,
            "assets" => asset::show(&self.replicas.state, &mut args)?,
            "happened" => self.show_due_triggers(),
            "demand" => self.show_demand(&mut args)?,
            "outstanding" => self.show_outstanding(args.next_pos())?,
            "keys" => format!("{} keys\n", self.replicas.state.keys_count()),
            "outputs" => self.show_outputs(args.next_pos())?,
            "plan" if context.tags.contains("count") => {
                format!("{} planned\n", self.planned(&self.workers_named(&mut args)?).len())
            }
            "plan" => self.show_plan(&self.workers_named(&mut args)?),
            "interventions" => self.show_interventions(args.next_pos())?,
            "version" => operator::show_version(&self.replicas.state),
            verb @ ("bundles" | "unused" | "project" | "intervals" | "users") => {
                self.show_project(verb, &mut args)?
            }
            verb @ ("limits" | "prunable" | "in_use") => self.show_retention(verb, &mut args)?,
            verb @ ("dates" | "effect" | "received") => self.show_dates(verb, &mut args)?,
            "uploads" => tally(&self.apply(project::uploads(&mut args)?, context)),
            "job_use" => self.show_job_use(&mut args)?,
            "forecast" => self.forecast(line, &mut args, context)?,
            "flap" => self.flap(&mut args)?,
            "hash" => self.compare_hashes(),
            "status" => {
                self.statuses.push(matrix::case(&mut args)?);
                String::new()
            }
            "event" => {
                self.events.push(matrix::case(&mut args)?);
                String::new()
            }
            "matrix" => self.matrix(args.next_pos())?,
            "repeat" => self.repeat(&mut args)?,
            "batch" => {
                self.batch = Some(Vec::new());
                String::new()
            }
            "commit" => {
                let requests = self.batch.take().ok_or("no batch to commit")?;
                self.apply(requests, context)
            }
            "turn" => {
                let due = plan::due_schedules(&self.replicas.state, self.now);
                let turns = plan::tick_decisions(&due, self.now, &|fire| {
                    Ok(fire.said.params.clone().into())
                });
                self.name_fired(&turns);
                let output = self.apply(turns.into_iter().map(Request::from).collect(), context);
                if context.tags.contains("count") { tally(&output) } else { output }
            }
            "steps" => {
                let due = plan::due_backfills(&self.replicas.state);
                let steps = plan::steps(&due, &|step| {
                    if step.instant.at == UnixMs(13) {
                        Err("unlucky".to_owned())
                    } else {
                        Ok(step.due.backfill.params.clone().into())
                    }
                });
                for one in &due {
                    let positions = 0..one.backfill.instants.len();
                    let positions = positions.filter_map(|at| u32::try_from(at).ok());
                    positions.for_each(|at| self.names.add_fired(one.backfill.run(one.id, at)));
                }
                self.apply(steps.into_iter().map(Request::from).collect(), context)
            }
            "go" => {
                let commands = self.planned(&self.workers_named(&mut args)?);
                self.apply(commands.into_iter().map(Request::from).collect(), context)
            }
            verb => {
                let command = self.command(verb, &mut args)?;
                self.propose(command, context)
            }
        };
        args.reject_next()?;
        Ok(project::shorten(self.names.shorten(&out)))
    }

    fn end_script(&mut self) -> Outcome<()> {
        self.replicas.agree();
        if self.replicas.state.cluster_version() < FormatVersion::V3 {
            reasons::assert_versions_agree(&self.replicas.log);
        }
        Ok(())
    }
}

impl Script {
    /// Proposes a line many times in one entry, and counts the answers and rejections.
    fn repeat(&mut self, args: &mut goldenscript::ArgumentConsumer<'_>) -> Outcome<String> {
        let count: u64 = args.next_pos().ok_or("how often?")?.parse()?;
        let line = args.next_pos().ok_or("which line?")?;
        let mut lines = vec!["batch".to_owned()];
        lines.extend((1..=count).map(|number| line.replace('%', &number.to_string())));
        lines.push("commit".to_owned());
        let answers = self.play(&lines)?;
        Ok(tally(&answers))
    }

    /// Assigns readable names to the runs that schedules are about to start.
    fn name_fired(&mut self, turns: &[Command]) {
        for turn in turns {
            if let Command::AdvanceSchedule(turn) = turn
                && let TickDecision::Fire { at, .. } = turn.turn
                && let Some(found) = self.replicas.state.schedule(&turn.schedule)
            {
                self.names.add_fired(found.run(&turn.schedule, turn.version, at));
            }
        }
    }

    fn forecast(
        &mut self,
        line: &Line,
        args: &mut goldenscript::ArgumentConsumer<'_>,
        context: &Context,
    ) -> Outcome<String> {
        if line.args.is_empty() {
            let mut report: Vec<_> = self.forecast.iter().cloned().map(Request::from).collect();
            let assigned = report.split_off(1);
            return Ok(self.apply(report, context) + &self.apply(assigned, context));
        }
        let (report, state) = (self.report(args)?, &self.replicas.state);
        let assigned =
            forecast::checked(state, &state.workers().keys().copied().collect(), &report);
        let shown: String = assigned.iter().map(show::plan_line).collect();
        self.forecast = [vec![Command::ReportTask(report)], assigned].concat();
        Ok(if shown.is_empty() { "nothing\n".to_owned() } else { shown })
    }

    /// Returns the workers that a line names, or all workers if it names none.
    fn workers_named(
        &self,
        args: &mut goldenscript::ArgumentConsumer<'_>,
    ) -> Outcome<BTreeSet<WorkerId>> {
        let mut named = BTreeSet::new();
        while let Some(worker) = args.next_pos() {
            named.insert(worker.parse()?);
        }
        if named.is_empty() {
            named.extend(self.replicas.state.workers().keys());
        }
        Ok(named)
    }
}

/// Counts the answers and the rejections.
fn tally(answers: &str) -> String {
    let refused = answers.matches("rejected").count();
    format!("{} answers, {refused} rejected\n", answers.matches('@').count())
}
