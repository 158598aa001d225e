//! The verbs that propose a command.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt::Write as _;
use std::hash::{Hash, Hasher};
use std::str::FromStr;
use std::sync::Arc;

use goldenscript::{ArgumentConsumer, Context};
use quorate_model::command::{
    AdvanceBackfill, AdvanceClock, BeginWait, BeginWorkerShutdown, CancelRun, CancelWorkerShutdown,
    ChildWork, DecideTask, DeletePool, DeleteUser, DeleteWorkflow, FailTask, ForgetNamespace,
    ForgetWorker, MintNodeId, NoteTokenUse, PauseRun, PauseSchedule, PauseWorkflow, PreemptTask,
    PutWorkflow, ReleaseTask, RequestApproval, ResetClock, ResumeRun, ResumeSchedule,
    ResumeWorkflow, RevokeToken, SkipTask, StartChild, StartRun, TakeBranch, TakeOutputs,
    WorkflowSource,
};
use quorate_model::plan::RerunScope;
use quorate_model::workflow::{Concurrency, Definition, OnFailure, Param, ParamKind, Rules};
use quorate_model::{
    ArchivedRun, Attempt, Command, DurationMs, Effect, IdempotencyKey, Json, LogIndex,
    ManualAction, Name, Origin, Outcome as Ended, Progress, Request, ReusedTask, ReusedTasks,
    RunId, UnixMs, VersionTag, WorkerId, plan,
};
use serde_json::json;

use super::answer::{answer_line, consequences};
use super::operator::{amend, delete_run, eligibility, prune, set_pool, upgrade};
use super::schedule::{refuse_event, steer};
use super::watch;
use super::{Outcome, Script, account, alert, credential, names, project, setting, token};
use crate::{notation, schedule_notation};

pub(super) type Args<'a> = ArgumentConsumer<'a>;

impl Script {
    /// Proposes a command, or keeps it for the batch.
    pub(super) fn propose(&mut self, command: Command, context: &Context) -> String {
        let event = self.event.take().map(|key| IdempotencyKey { key, request_hash: 0 });
        let asked = || {
            context.prefix.as_ref().map(|key| IdempotencyKey {
                // Shorthands for keys at the length limits: `long` is one byte too long.
                key: match key.as_str() {
                    "long" => "k".repeat(quorate_model::KEY_BYTES_MAX + 1),
                    "longest" => "k".repeat(quorate_model::KEY_BYTES_MAX),
                    "empty" => String::new(),
                    other => other.to_owned(),
                },
                request_hash: hash(&command),
            })
        };
        let key = event.or_else(asked);
        let request = Request { key, asker: self.asker.take(), ..command.into() };
        if let Some(batch) = &mut self.batch {
            batch.push(request);
            return String::new();
        }
        self.apply(vec![request], context)
    }

    pub(super) fn apply(&mut self, requests: Vec<Request>, context: &Context) -> String {
        let applied = self.replicas.propose(self.now, requests);
        for effect in &applied.effects {
            // The attempt that takes over a stopping job begins with a stop.
            let (Effect::Start(dispatch) | Effect::Stop(dispatch, _)) = effect;
            self.started.insert((dispatch.task, dispatch.attempt), *dispatch);
        }
        let retired = applied.retired.iter().map(|old| (old.id, old.clone()));
        self.history.extend(retired);
        self.names.learn(&self.replicas.state);
        let mut out = String::new();
        for answer in &applied.answers {
            let answer = answer_line(answer);
            writeln!(out, "{} {answer}", self.replicas.state.applied()).expect("it is infallible");
        }
        out.push_str(&consequences(&applied, context.tags.contains("events")));
        out
    }

    /// Marks a worker as shutting down, or undoes that.
    fn stops(&self, verb: &str, args: &mut Args<'_>) -> Outcome<Command> {
        let worker: WorkerId = next(args, "worker")?;
        let epoch = take(args, "epoch")?.unwrap_or_else(|| self.epoch(worker));
        Ok(match verb {
            "return" => Command::ReturnWorker(CancelWorkerShutdown { worker, epoch }),
            _ => Command::WithdrawWorker(BeginWorkerShutdown { worker, epoch }),
        })
    }

    #[expect(clippy::too_many_lines, reason = "one arm per verb")]
    pub(super) fn command(&mut self, verb: &str, args: &mut Args<'_>) -> Outcome<Command> {
        Ok(match verb {
            "put" => Command::PutWorkflow(put(args)?),
            "delete" => {
                let (name, expected) = (super::tenancy::stored(args)?, expected(args)?);
                Command::DeleteWorkflow(DeleteWorkflow { name, expected })
            }
            "deploy" => Command::Deploy(Box::new(self.deploy(args)?)),
            "keep" => Command::KeepResults(super::deploy::keep(args)?),
            "reset_cursor" => Command::ResetCursor(super::deploy::reset_cursor(args)?),
            "start" => Command::StartRun(Box::new(self.start(args)?)),
            "again" => Command::StartRun(Box::new(self.again(args)?)),
            "cancel" => {
                let run = names::run(required(args, "run")?)?;
                let reason = args.next_pos().unwrap_or_default().to_owned();
                let grace = take(args, "grace")?.map(DurationMs);
                Command::CancelRun(CancelRun {
                    run,
                    reason,
                    by: "ann".to_owned(),
                    grace,
                    is_bulk: Default::default(),
                })
            }
            "pause" | "resume" => intervene(verb, args)?,
            "register" => Command::RegisterWorker(self.register(args)?),
            "assign" => Command::AssignTask(self.assign(args)?),
            "fail" => {
                let task = self.names.task(required(args, "task")?)?;
                let reason = required(args, "reason")?.to_owned();
                Command::FailTask(FailTask { task, reason })
            }
            "defer" => Command::DeferTask(self.defer(args)?),
            "call" => Command::RecordCalls(self.record_call(args)?),
            "flowstep" => Command::StartStep(Box::new(self.start_step(args)?)),
            "lineage" => Command::RecordLineage(watch::lineage(args)?),
            "overdue" => Command::RecordOverdue(watch::overdue(&self.replicas.state, args)?),
            "condition" => Command::RecordCondition(watch::condition(args)?),
            "exchange" => Command::ExchangeToken(token::exchange(args)?),
            "preempt" => Command::PreemptTask(self.preempt(args)?),
            "pass" => {
                Command::PassTask(ReleaseTask { task: self.names.task(required(args, "task")?)? })
            }
            "skip" => Command::SkipTask(SkipTask {
                task: self.names.task(required(args, "task")?)?,
                because: required(args, "reason")?.to_owned(),
            }),
            "ask" => Command::AskPerson(self.ask(args)?),
            "await" => Command::BeginWait(self.begin_wait(args)?),
            "consume" => Command::ConsumeAssets(super::asset::consume(&self.replicas.state, args)?),
            "import_assets" => Command::ImportAssets(super::asset::import(args)?),
            "fire" => Command::FireTrigger(self.fire(args)?),
            "arrived" => self.arrived(args)?,
            "refuse_event" => Command::RefuseEvent(refuse_event(args)?),
            "branch" => {
                let task = self.names.task(required(args, "task")?)?;
                let arm = next(args, "arm")?;
                Command::TakeBranch(TakeBranch { task, arm })
            }
            "child" => Command::StartChild(self.child(args)?),
            "take" => {
                let task = self.names.task(required(args, "task")?)?;
                let outputs = outputs(args)?.unwrap_or_else(|| Json::new(&json!({})));
                Command::TakeOutputs(TakeOutputs { task, outputs })
            }
            "report" => Command::ReportTask(self.report(args)?),
            "kinds" => Command::SetWorkerKinds(self.set_kinds(args)?),
            "rolled_back" => Command::RecordRollback(super::worker::rollback(args)?),
            "profile" => Command::SetWorkerProfile(self.profile(args)?),
            "outdated" => Command::SetWorkerOutdated(self.outdated(args)?),
            "job" => Command::UpdateJob(self.update_job(args)?),
            "take_over" => Command::TakeOverJob(self.take_over(args)?),
            "abandon" => Command::AbandonJob(self.abandon(args)?),
            "lease" => Command::AdjustLease(self.adjust_lease(args)?),
            "lease_ends" => Command::EndLease(self.lease_ends(args)?),
            "reset_clock" => Command::ResetClock(ResetClock { to: next(args, "time")? }),
            "tick" => Command::AdvanceClock(AdvanceClock {}),
            "decide" => Command::DecideTask(self.decide(args)?),
            "drain" => Command::SetEligibility(eligibility(args, false)?),
            "eligible" => Command::SetEligibility(eligibility(args, true)?),
            "return" | "withdraw" => self.stops(verb, args)?,
            "clock" => Command::JudgeClock(self.judge(args)?),
            "prune" => Command::PruneHistory(prune(args)?),
            "expire" => Command::ExpireRuns(super::date::expire(args)?),
            "refresh" => Command::RefreshWait(self.refresh(args)?),
            "gate" => Command::CheckGate(self.gate(args)?),
            "record" => Command::RecordSettings(self.record()?),
            "pool" => Command::SetPool(set_pool(args)?),
            "unpool" => {
                let (name, expected) = (next(args, "pool")?, expected(args)?);
                Command::DeletePool(DeletePool { name, expected })
            }
            "amend" => Command::AmendRun(amend(args)?),
            "forget" => Command::ForgetWorker(ForgetWorker { worker: next(args, "worker")? }),
            "delete_run" => Command::DeleteRun(delete_run(args)?),
            "upgrade" => Command::UpgradeCluster(upgrade(args)?),
            "upload" => Command::PutBundle(project::upload(args)?),
            "set_bundle" => Command::SetBundle(project::set_bundle(args)?),
            "retain" => Command::SetRetention(super::retention::set(args)?),
            "collect" => Command::DeleteBundles(project::collect(args, self.now)?),
            "mint" => Command::MintNodeId(MintNodeId {}),
            "advance" => Command::AdvanceSchedule(Box::new(self.advance(args)?)),
            "backfill" => Command::StartBackfill(Box::new(self.backfill(args)?)),
            "step" => {
                let (backfill, position) = (next(args, "backfill")?, next(args, "position")?);
                let given = Ok(Json::new(&json!({})).into());
                Command::AdvanceBackfill(AdvanceBackfill {
                    backfill,
                    position,
                    given,
                    repair: Default::default(),
                })
            }
            "steer" => Command::SteerBackfill(steer(args)?),
            "pause_schedule" => {
                let schedule = next(args, "schedule")?;
                let by = args.next_pos().unwrap_or("ann").to_owned();
                let reason = args.next_pos().unwrap_or_default().to_owned();
                Command::PauseSchedule(PauseSchedule { schedule, by, reason })
            }
            "resume_schedule" => {
                Command::ResumeSchedule(ResumeSchedule::new(next(args, "schedule")?))
            }
            "set" => Command::PutSetting(setting::set(args)?),
            "unset" => Command::DeleteSetting(setting::unset(args)?),
            "ns" => Command::ChangeNamespace(super::tenancy::change(args)?),
            "purged" => Command::ForgetNamespace(ForgetNamespace { name: next(args, "name")? }),
            "share" => Command::ShareSetting(super::tenancy::share(args)?),
            "raise" => Command::RaiseAlert(alert::raise(args)?),
            "deliver" => Command::RecordDelivery(alert::deliver(&self.replicas.state, args)?),
            "resolve" => Command::ResolveDate(alert::resolve(args)?),
            "drop" => Command::DropMessage(alert::drop(&self.replicas.state, args)?),
            "token" => Command::CreateToken(token::create(args)?),
            "revoke" => Command::RevokeToken(RevokeToken { name: next(args, "name")? }),
            "use" => Command::NoteTokenUse(NoteTokenUse { name: next(args, "name")? }),
            "credential" => Command::CreateWorkerCredential(credential::create(args)?),
            "uncredential" => Command::RevokeWorkerCredential(credential::revoke(args)?),
            "admit" => Command::RegisterWithCredential(self.admit(args)?),
            "add_user" => Command::CreateUser(account::create(args)?),
            "set_user" => Command::UpdateUser(account::update(args)?),
            "passwd" => Command::SetPassword(account::set_password(args)?),
            "delete_user" => Command::DeleteUser(DeleteUser { name: next(args, "name")? }),
            "sign_in" => Command::CreateSession(account::sign_in(args)?),
            "sign_out" => Command::RevokeSession(account::sign_out(args)?),
            "note" => Command::NoteDeed(token::note(args)?),
            "begin" => Command::BeginDeed(token::begin(args)?),
            "end" => Command::EndDeed(token::end(args)?),
            "rewrap" => Command::RewrapSecrets(setting::rewrap(&self.replicas.state, args)?),
            other => return Err(format!("no verb {other}").into()),
        })
    }

    fn start(&mut self, args: &mut Args<'_>) -> Outcome<StartRun> {
        let run = names::run(required(args, "run")?)?;
        let name = super::tenancy::stored(args)?;
        let state = &self.replicas.state;
        let source = match args.next_pos() {
            Some(line) => project::inline(name, line, args)?,
            None => {
                let latest = || state.workflows().get(&name).map_or(1, |found| found.latest().0);
                let version = take(args, "version")?.unwrap_or_else(latest);
                WorkflowSource::Stored { name, version }
            }
        };
        let definition = match &source {
            WorkflowSource::Inline { definition, .. }
            | WorkflowSource::Unsaved { definition, .. }
            | WorkflowSource::Executed { definition, .. } => Some(definition.clone()),
            WorkflowSource::Stored { name, version } => {
                let workflow = state.workflows().get(name);
                let id = workflow.and_then(|found| found.versions.get(version));
                id.map(|id| Definition::clone(state.definition(id.definition)))
            }
        };
        let head_start = match &definition {
            Some(definition) => head_start(args, definition)?,
            None => ReusedTasks::default(),
        };
        // Keep the task names of a run that already exists.
        if let Some(definition) = definition.filter(|_| !state.runs().contains_key(&run)) {
            self.names.add(run, definition.tasks.into_iter().map(|task| task.id).collect());
        }
        let params = params(args)?;
        let logical_time = UnixMs(take(args, "about")?.unwrap_or_default());
        let priority = take(args, "priority")?;
        let concurrency_key = args.take_key("key").unwrap_or_default().to_owned();
        let (vars, labels) = (setting::variables(args)?, labels(args)?);
        let new = StartRun::new(run, source);
        Ok(StartRun {
            params,
            vars,
            labels,
            priority,
            logical_time,
            concurrency_key,
            head_start,
            ..new
        })
    }

    /// Finds a run in the live state or in the history.
    pub(super) fn ended(&self, id: RunId) -> Option<ArchivedRun> {
        let state = &self.replicas.state;
        let live = state.runs().get(&id).map(|run| ArchivedRun {
            id,
            run: Arc::clone(run),
            definition: Arc::clone(state.definition(run.definition)),
        });
        live.or_else(|| self.history.get(&id).cloned())
    }

    /// Builds a rerun of an earlier run, reusing the results outside its scope.
    fn again(&mut self, args: &mut Args<'_>) -> Outcome<StartRun> {
        let (run, of) = (names::run(required(args, "run")?)?, names::run(required(args, "run")?)?);
        let earlier = self.ended(of).ok_or("no such run")?;
        let definition = &earlier.definition;
        let scope = match (args.take_key("from"), args.take_key("only")) {
            (Some(from), _) => RerunScope::From(position(definition, from)?),
            (_, Some(only)) => RerunScope::Only(position(definition, only)?),
            (None, None) if args.next_pos() == Some("all") => RerunScope::All,
            (None, None) => RerunScope::Failed,
        };
        let start = plan::rerun(run, &earlier, scope, &[]).ok_or("nothing to do")?;
        self.names.add(run, definition.tasks.iter().map(|task| task.id.clone()).collect());
        Ok(start)
    }

    fn child(&self, args: &mut Args<'_>) -> Outcome<StartChild> {
        let task = self.names.task(required(args, "task")?)?;
        let run = names::run(required(args, "run")?)?;
        let items = match (take::<usize>(args, "items_count")?, take::<usize>(args, "items_bytes")?)
        {
            (Some(count), _) => Some(vec![json!(1); count]),
            (None, Some(bytes)) => Some(vec![json!("x".repeat(bytes - 2))]),
            (None, None) => args.take_key("items").map(serde_json::from_str).transpose()?,
        };
        let work = match items {
            Some(items) => ChildWork::Items(items.iter().map(Json::new).collect()),
            None => ChildWork::Workflow {
                version: take(args, "version")?.unwrap_or(1),
                params: Json::new(&serde_json::from_str(args.take_key("params").unwrap_or("{}"))?),
                concurrency_key: args.take_key("key").unwrap_or_default().to_owned(),
                env: BTreeMap::new(),
                head_start: ReusedTasks::default(),
            },
        };
        let begun = self.replicas.state.task(task).map_or(0, |found| found.attempts_begun.0);
        let attempt = take(args, "attempt")?.unwrap_or(Attempt(begun + 1));
        Ok(StartChild { task, attempt, run, work })
    }

    fn preempt(&self, args: &mut Args<'_>) -> Outcome<PreemptTask> {
        let task = self.names.task(required(args, "task")?)?;
        let attempt = self.replicas.state.task(task).map_or(Attempt(0), |t| t.attempts_begun);
        Ok(PreemptTask { task, attempt })
    }

    /// Opens an approval.
    fn ask(&self, args: &mut Args<'_>) -> Outcome<RequestApproval> {
        let task = self.names.task(required(args, "task")?)?;
        Ok(RequestApproval { task, question: required(args, "question")?.to_owned() })
    }

    /// Starts a wait until the given times, or else for the terms that the planner computes.
    fn begin_wait(&self, args: &mut Args<'_>) -> Outcome<BeginWait> {
        let task = self.names.task(required(args, "task")?)?;
        let applied = self.replicas.state.applied().0;
        let as_of = LogIndex(take(args, "as_of")?.unwrap_or(applied));
        let mut terms = Vec::new();
        while let Some(at) = args.next_pos() {
            terms.push(Progress::Time(UnixMs(at.parse()?)));
        }
        let planned = self.planned(&BTreeSet::new()).into_iter().find_map(|command| {
            let Command::BeginWait(begin) = command else { return None };
            (begin.task == task).then_some(begin.terms)
        });
        let terms = if terms.is_empty() { planned.unwrap_or_default() } else { terms };
        Ok(BeginWait { task, as_of, terms })
    }

    fn decide(&self, args: &mut Args<'_>) -> Outcome<DecideTask> {
        let task = self.names.task(required(args, "task")?)?;
        let verdict: ManualAction = serde_json::from_value(json!(required(args, "verdict")?))?;
        let (only_held, outputs) = (take(args, "only_held")?.unwrap_or(false), outputs(args)?);
        let by = args.next_pos().unwrap_or("ann").to_owned();
        let comment = args.next_pos().unwrap_or_default().to_owned();
        Ok(DecideTask { task, verdict, only_held, outputs, by, comment })
    }
}

/// Parses the tasks that count as finished when a run starts. They are derived from `from` and
/// `until`, or listed in `behind` and `first`.
fn head_start(args: &mut Args<'_>, definition: &Definition) -> Outcome<ReusedTasks> {
    let mut named = |key| args.take_key(key).map(|id| position(definition, id)).transpose();
    let (from, until, first) = (named("from")?, named("until")?, named("first")?);
    let behind = args.take_key("behind");
    if behind.is_none() && first.is_none() {
        return Ok(plan::select_tasks(definition, from, until).ok_or("nothing to do")?);
    }
    let carried = |item: &str| -> Outcome<ReusedTask> {
        let (id, end) = item.split_once(':').ok_or("write TASK:END")?;
        let (task, end) = (position(definition, id)?, serde_json::from_value(json!(end))?);
        let origin = Origin { run: RunId::default(), started_at: None, exit_code: None };
        Ok(ReusedTask::new(task, end, Some(origin)))
    };
    let behind = behind.into_iter().flat_map(|items| items.split(','));
    Ok(ReusedTasks { ended: behind.map(carried).collect::<Result<_, _>>()?, first })
}

fn position(definition: &Definition, id: &str) -> Outcome<u32> {
    let position = definition.position(id).ok_or_else(|| format!("no task {id}"))?;
    Ok(u32::try_from(position)?)
}

/// Pauses or resumes a run, or a workflow.
fn intervene(verb: &str, args: &mut Args<'_>) -> Outcome<Command> {
    let what = required(args, "run or workflow")?;
    let by = args.next_pos().unwrap_or("ann").to_owned();
    let reason = args.next_pos().unwrap_or_default().to_owned();
    Ok(match (verb, names::run(what)) {
        ("pause", Ok(run)) => Command::PauseRun(PauseRun { run, by, reason }),
        ("pause", Err(_)) => {
            Command::PauseWorkflow(PauseWorkflow { workflow: what.parse()?, by, reason })
        }
        (_, Ok(run)) => Command::ResumeRun(ResumeRun { run, by, reason }),
        (_, Err(_)) => Command::ResumeWorkflow(ResumeWorkflow { workflow: what.parse()? }),
    })
}

pub(super) fn put(args: &mut Args<'_>) -> Outcome<PutWorkflow> {
    let name = super::tenancy::stored(args)?;
    let mut definition = notation::workflow(required(args, "tasks")?)?;
    definition.timeout = take(args, "timeout")?.map(DurationMs);
    definition.deadline = take(args, "deadline")?.map(DurationMs);
    definition.fresh_within.0 = take(args, "fresh")?.map(DurationMs);
    if args.take_key("on_failure") == Some("stop") {
        definition.on_failure = OnFailure::Stop;
    }
    if let Some(limit) = take(args, "limit")? {
        let on_conflict = args.take_key("conflict").unwrap_or("queue");
        let on_conflict = serde_json::from_value(json!(on_conflict))?;
        definition.concurrency = Some(Concurrency::new(limit, on_conflict));
    }
    definition.priority = take(args, "priority")?.unwrap_or_default();
    let expected = expected(args)?;
    if let Some(line) = args.take_key("triggers") {
        definition.triggers = line.split(',').map(notation::trigger).collect();
    }
    if let Some(line) = args.take_key("schedule") {
        definition.schedules = schedule_notation::schedules(line)?;
    }
    if let Some(script) = args.take_key("output") {
        let more = 1..take(args, "outputs")?.unwrap_or(1);
        let names = std::iter::once("out".to_owned()).chain(more.map(|at: u32| format!("out{at}")));
        let outputs = names.map(|name| (notation::name(&name), script.to_owned()));
        definition.outputs.extend(outputs);
    }
    definition.alerts = args.take_key("alerts").map(alert::rules).transpose()?;
    if let Some(name) = args.take_key("secret_param") {
        let (kind, default) = (ParamKind::Secret, None);
        let param = Param { kind, default, rules: Rules::default(), description: String::new() };
        definition.params.insert(name.parse()?, param);
    }
    super::deploy::cursor(args, &mut definition)?;
    definition.bundle = project::bundle(args)?;
    definition.retention.0 = super::retention::spec(args)?;
    definition.vars = setting::variables(args)?;
    definition.environment = args.take_key("environment").map(str::to_owned);
    definition.env.extend(args.take_key("env").map(|it| ("VALUE".to_owned(), it.to_owned())));
    if let Some(bytes) = take(args, "env_bytes")? {
        definition.env.insert("VALUE".to_owned(), "x".repeat(bytes));
    }
    while let Some((task, script)) = args.next_key() {
        let position = definition.position(task).ok_or_else(|| format!("no task {task}"))?;
        definition.tasks[position].action = notation::script(script);
    }
    Ok(PutWorkflow { name, definition, expected, commit: Default::default() })
}

pub(super) fn params(args: &mut Args<'_>) -> Outcome<Json> {
    Ok(match take::<usize>(args, "params_bytes")? {
        Some(bytes) => Json::new(&json!("x".repeat(bytes - 2))),
        None => Json::new(&serde_json::from_str(args.take_key("params").unwrap_or("{}"))?),
    })
}

pub(super) fn outcome(args: &mut Args<'_>) -> Outcome<Ended> {
    Ok(match required(args, "outcome")? {
        "succeeded" => Ended::Succeeded { outputs: outputs(args)? },
        "exited" => Ended::Exited { code: take(args, "code")?.unwrap_or(1) },
        "signalled" => Ended::Signalled { signal: 9 },
        "broken" => {
            Ended::Broken { reason: args.take_key("because").unwrap_or("no such shell").to_owned() }
        }
        "stopped" => Ended::Stopped,
        "skipped" => Ended::Skipped(99),
        "later" => {
            let (after, state) = (next(args, "delay")?, take(args, "state")?);
            Ended::Rescheduled(Box::new(quorate_model::Reschedule { code: 98, after, state }))
        }
        "returned" => Ended::Returned,
        "lost" => Ended::Lost,
        other => return Err(format!("no outcome {other}").into()),
    })
}

fn outputs(args: &mut Args<'_>) -> Outcome<Option<Json>> {
    let outputs = match take::<usize>(args, "outputs_bytes")? {
        Some(bytes) => Some(json!("x".repeat(bytes - 2))),
        None => args.take_key("outputs").map(serde_json::from_str).transpose()?,
    };
    Ok(outputs.as_ref().map(Json::new))
}

/// Parses all remaining key-value arguments as labels.
pub(super) fn labels(args: &mut Args<'_>) -> Outcome<BTreeMap<Name, String>> {
    let mut labels = BTreeMap::new();
    while let Some((name, value)) = args.next_key() {
        labels.insert(name.parse()?, value.to_owned());
    }
    Ok(labels)
}

pub(super) fn required<'a>(args: &mut Args<'a>, what: &str) -> Outcome<&'a str> {
    Ok(args.next_pos().ok_or_else(|| format!("which {what}?"))?)
}

pub(super) fn next<T: FromStr<Err: std::error::Error + 'static>>(
    args: &mut Args<'_>,
    what: &str,
) -> Outcome<T> {
    Ok(required(args, what)?.parse()?)
}

pub(super) fn take<T: FromStr<Err: std::error::Error + 'static>>(
    args: &mut Args<'_>,
    key: &str,
) -> Outcome<Option<T>> {
    Ok(args.take_key(key).map(str::parse).transpose()?)
}

/// Parses the expected version: its number, and optionally the log index that created it.
pub(super) fn expected(args: &mut Args<'_>) -> Outcome<Option<VersionTag>> {
    let index = take(args, "of")?.map(LogIndex);
    Ok(take(args, "expect")?.map(|version| VersionTag { version, index }))
}

/// Hashes a request for the idempotency check, as the API does with the request body.
fn hash(command: &Command) -> u64 {
    let mut hasher = std::hash::DefaultHasher::new();
    // The claim identifies the executor and is not part of the request.
    let gist = if let Command::BeginDeed(begin) = command { Some(&begin.gist) } else { None };
    gist.map_or_else(|| format!("{command:?}"), |gist| format!("{gist:?}")).hash(&mut hasher);
    hasher.finish()
}
