//! Plans the dates of a repair, one after the other.

use std::collections::{BTreeMap, BTreeSet};

use quorate_model::command::{StartRun, WorkflowSource};
use quorate_model::format::Since;
use quorate_model::plan::{DateSource as _, Dates, kept_results};
use quorate_model::{
    ArchivedRun, Backfill, BackfillId, BackfillTime, Date, DateState, Gap, Json, KeptTasks, MAIN,
    Name, RepairDate, RepairMode, RunEnd, RunId, RunRecord, RunValues, Trigger, UnixMs,
};
use quorate_spec::Warning;
use quorate_wire::error::Code;
use quorate_wire::time::Time;
use quorate_wire::view::{RepairAction, RepairCause, RepairDateView};
use serde_json::{Map, Value};

use super::artifacts::Artifacts;
use super::reused::Comparisons;
use super::scope::{Target, Workflow};
use super::tasks::{Selection, reused_items};
use super::upstream::{Release, Upstream};
use super::{Remark, unreadable};
use crate::planning::followers::{self, Planned};
use crate::planning::issue::{refuse_mistakes, warning};
use crate::planning::link::{Link, LinkKind};
use crate::planning::safeguard::Safeguard;
use crate::planning::{consent, latest, params};
use crate::resource::date::BackendDates;
use crate::server::body::invalid;
use crate::server::error::ApiError;
use crate::server::request::RequestContext;

/// The most dates in a plan. Each stays in memory until the repair has finished.
const DATES_MAX: usize = 2_000;

/// The most tasks in a plan, over all its dates.
const TASKS_MAX: usize = 500_000;

/// The most warnings about single dates and tasks.
const WARNINGS_MAX: usize = 10;

/// A date that the repair runs or waits for.
pub(super) struct Step {
    pub(super) workflow: Name,
    pub(super) version: u32,
    pub(super) instant: BackfillTime,
    pub(super) plan: RepairDate,
}

pub(super) struct Planner<'a> {
    context: &'a RequestContext,
    guard: Safeguard<'a>,
    pub(super) upstream: Upstream<'a>,
    artifacts: Artifacts<'a>,
    comparisons: Comparisons,
    /// The dates that backfills have yet to run, for the workflows that were looked up.
    pending: BTreeMap<Name, BTreeMap<UnixMs, BackfillId>>,
    task_count: usize,
    warnings: BTreeSet<Remark>,
    /// Whether the request keeps the successes that it has not selected.
    keeps: bool,
    /// The unselected successes that the plan repeats.
    pub(super) repeats: Vec<String>,
    pub(super) steps: Vec<Step>,
    pub(super) views: Vec<RepairDateView>,
}

impl<'a> Planner<'a> {
    pub(super) fn new(context: &'a RequestContext, dates: &'a Dates<'a>, keeps: bool) -> Self {
        Self {
            context,
            guard: Safeguard::of(context),
            upstream: Upstream {
                app: &context.app,
                dates,
                recomputed: BTreeMap::new(),
                planned: BTreeMap::new(),
            },
            artifacts: Artifacts::new(&context.app),
            comparisons: Comparisons::default(),
            pending: BTreeMap::new(),
            task_count: 0,
            warnings: BTreeSet::new(),
            keeps,
            repeats: Vec::new(),
            steps: Vec::new(),
            views: Vec::new(),
        }
    }

    fn remark(&mut self, name: Option<Warning>, messages: impl IntoIterator<Item = String>) {
        self.warnings.extend(messages.into_iter().map(|message| (message, name)));
    }

    pub(super) fn warnings(&self) -> Vec<Remark> {
        let more = self.warnings.len().saturating_sub(WARNINGS_MAX);
        let more = (more > 0)
            .then(|| (format!("{more} more warnings are not shown"), Some(Warning::MoreWarnings)));
        self.warnings.iter().take(WARNINGS_MAX).cloned().chain(more).collect()
    }

    /// Whether another date of a workflow fits in the plan.
    pub(super) fn has_room(&self, workflow: &Workflow) -> bool {
        let parts = || self.steps.chunk_by(|one, next| one.workflow == next.workflow).count();
        let is_same = self.steps.last().is_some_and(|it| it.workflow == workflow.name);
        let dates = workflow.definition.schedules.len().max(1);
        (is_same || parts() <= quorate_model::DEPENDENTS_MAX)
            && self.views.len() + dates <= DATES_MAX
            && self.task_count + dates * workflow.definition.tasks.len() <= TASKS_MAX
    }

    /// Plans a date. The dates that it reads must have been added before.
    pub(super) fn add(&mut self, workflow: &Workflow, target: &Target) -> Result<(), ApiError> {
        let (date, is_requested) = (&target.date, !target.requested.is_empty());
        let in_zone = workflow.in_zone_of(self.upstream.dates, date)?;
        let workflow = in_zone.as_ref().unwrap_or(workflow);
        let changed = workflow.links.iter().filter(|link| self.upstream.changes(link, date));
        let changed: Vec<&Link> = changed.collect();
        let trigger = changed.iter().find_map(|link| match link.kind {
            LinkKind::Trigger(at, _) => {
                let spec = &workflow.definition.triggers[at];
                Some((&link.upstream, spec.when.is_some() || spec.task.is_some()))
            }
            LinkKind::Start(_) => Some((&link.upstream, true)),
            LinkKind::Wait(..) => None,
        });
        self.remark(Some(Warning::FailureLeftOut), failures_left_out(workflow, date));
        let (count, dates) = (self.views.len(), self.upstream.dates);
        if let Some((upstream, is_conditional)) = trigger {
            let mode = RepairMode::Triggered { is_conditional };
            self.wait(workflow, target, mode, format!("all tasks, triggered by {upstream}"));
        } else if date.runs.iter().any(|run| run.ended.is_none()) {
            if is_requested {
                self.block(workflow, date, "a run is active; wait for it or cancel it");
            } else if changed.is_empty() {
                self.warnings.insert((
                    format!("{} is running and is left out", label(workflow, date)),
                    None,
                ));
            } else {
                self.wait(
                    workflow,
                    target,
                    RepairMode::Active,
                    "wait for the active run".to_owned(),
                );
            }
        } else if !is_requested
            && changed.is_empty()
            && let Some(id) = self.backfill_of(&workflow.name, date.at)
        {
            let message =
                format!("{} is part of backfill {id} and is left out", label(workflow, date));
            self.remark(None, [message]);
        } else if let variants @ [_, ..] = &dates.withdrawn_variants(&workflow.name, date)[..] {
            // The runs may have written the same data or their own, so only their user knows an order.
            let all = variants.iter().rev().copied().chain(date.newest());
            let ids = Vec::from_iter(all.map(|it| it.run.to_string())).join(", ");
            let reason = format!(
                "runs with different parameters have withdrawn results; run `quorate retry RUN --all \
                 --version latest` for each of {ids}, or pass --keep-results"
            );
            self.block(workflow, date, &reason);
        } else if is_requested
            || !changed.is_empty()
            || date.is_stale()
            || date.state != DateState::Succeeded
        {
            self.run(workflow, target, &changed)?;
        }
        self.task_count += (self.views.len() - count) * workflow.definition.tasks.len();
        if self.views.len() > DATES_MAX || self.task_count > TASKS_MAX {
            let why = format!(
                "the plan exceeds {DATES_MAX} dates or {TASKS_MAX} tasks; use a shorter range"
            );
            return Err(invalid("to", why));
        }
        Ok(())
    }

    /// Returns the backfill that has yet to run all tasks of a date.
    fn backfill_of(&mut self, workflow: &Name, at: UnixMs) -> Option<BackfillId> {
        let is_same = |it: &Backfill| {
            it.schedule.workflow == *workflow && it.vars.is_empty() && it.runs.excluded.is_empty()
        };
        let read = || self.context.app.with_state(|state| super::backfill::pending(state, is_same));
        self.pending.entry(workflow.clone()).or_insert_with(read).get(&at).copied()
    }

    fn block(&mut self, workflow: &Workflow, date: &Date, reason: &str) {
        let detail = Some(format!("blocked: {reason}"));
        self.views.push(RepairDateView { detail, ..view(workflow, date, RepairAction::Blocked) });
    }

    fn wait(&mut self, workflow: &Workflow, target: &Target, mode: RepairMode, detail: String) {
        let (date, is_per_schedule) = (&target.date, target.is_per_schedule);
        let values = self.values(workflow, date, None, Map::new());
        let (newest, kept) = (date.runs.last().map(|record| record.run), KeptTasks::default());
        let tasks = workflow.definition.tasks.iter().map(|task| task.id.clone()).collect();
        let instant = BackfillTime { at: date.at, since: date.since };
        self.push(
            workflow,
            instant,
            RepairDate { mode, newest, is_per_schedule, values, kept },
            tasks,
        );
        let detail = Some(detail);
        self.views.push(RepairDateView { detail, ..view(workflow, date, RepairAction::Wait) });
    }

    fn push(
        &mut self,
        workflow: &Workflow,
        instant: BackfillTime,
        plan: RepairDate,
        tasks: BTreeSet<Name>,
    ) {
        let Workflow { name, version, .. } = workflow;
        let dates = self.upstream.recomputed.entry(name.clone()).or_default();
        dates.entry(instant.at).or_default().extend(tasks);
        self.upstream.planned.entry(name.clone()).or_default().insert(instant.at);
        self.steps.push(Step { workflow: name.clone(), version: *version, instant, plan });
    }

    fn run(
        &mut self,
        workflow: &Workflow,
        target: &Target,
        changed: &[&Link],
    ) -> Result<(), ApiError> {
        let (app, definition, date) = (self.guard.app, &workflow.definition, &target.date);
        let newest = date.runs.last().map(|record| record.run);
        let earlier = date.newest().map(|record| app.run(record.run)).transpose()?.flatten();
        let prepared = self.prepare(workflow, target, earlier.as_ref())?;
        let Some((values, start)) = prepared else { return Ok(()) };
        let mut selection = Selection::new(app, self.upstream.dates, definition, date, &start)?;
        target.requested.iter().for_each(|&at| selection.select(at, RepairCause::Requested));
        for link in changed {
            if let LinkKind::Wait(at, _) = link.kind {
                let is_new = date.state == DateState::Missing;
                selection
                    .select(at, if is_new { RepairCause::Missing } else { RepairCause::Stale });
            }
        }
        selection.select_stale();
        if target.is_whole {
            selection.add_broken();
        }
        let gaps = self.upstream.gaps(workflow, date)?;
        // An upstream date may have failed since the wait accepted it.
        for gap in gaps.iter().filter(|gap| gap.state != DateState::Missing) {
            let wait = gap.wait.map(|at| at as usize);
            let wait = wait.filter(|&at| definition.tasks[at].action.wait().is_some());
            wait.into_iter().for_each(|at| selection.invalidate(at));
        }
        let instant = BackfillTime { at: date.at, since: start.trigger.since(date.at) };
        let kept = self.checked(&mut selection, start, earlier.as_ref())?;
        let mut tasks = selection.tasks();
        let reused = kept.reused.values().flatten();
        let reused: Vec<_> = reused.map(|&at| definition.tasks[at as usize].id.clone()).collect();
        tasks.retain(|task| !self.keeps || !reused.contains(&task.id));
        if self.keeps && tasks.is_empty() {
            return Ok(());
        }
        self.warn((workflow, date), &selection, &gaps, &kept)?;
        // A withdrawn zone is no reason to refuse a run that keeps none of its results.
        let is_redone = reused.is_empty()
            && !self.upstream.dates.withdrawn_tasks(&workflow.name, date).is_empty();
        let moved = earlier
            .as_ref()
            .filter(|_| !is_redone)
            .and_then(|it| latest::changed_date(it, definition));
        let help = "backfill this date instead".to_owned();
        let moved = moved.map(|message| warning(Warning::ChangedPartialWork, message, help));
        refuse_mistakes(moved, &definition.source)?;
        let ids: BTreeSet<_> = tasks.iter().map(|task| task.id.clone()).collect();
        let (executes, has_overrides) = (|id: &Name| ids.contains(id), !values.vars.is_empty());
        let planned = Planned { workflow: &workflow.name, executes: &executes, has_overrides };
        self.views.push(RepairDateView {
            tasks,
            reused,
            reused_versions: self.comparisons.versions(app, definition, &kept)?,
            reused_items: reused_items(app, definition, &kept)?,
            triggers: followers::of(self.context, &planned),
            params: values.params.value().as_object().cloned().unwrap_or_default(),
            vars: values.vars.iter().map(|(name, value)| (name.clone(), value.value())).collect(),
            ..view(workflow, date, RepairAction::Run)
        });
        let mode =
            if target.requested.is_empty() { RepairMode::Needed } else { RepairMode::Requested };
        let is_per_schedule = target.is_per_schedule;
        self.push(
            workflow,
            instant,
            RepairDate { mode, newest, is_per_schedule, values, kept },
            ids,
        );
        Ok(())
    }

    /// Builds a run of all tasks for a date. Returns `None` if the date must not run.
    fn prepare(
        &mut self,
        workflow: &Workflow,
        Target { date, is_per_schedule, .. }: &Target,
        earlier: Option<&ArchivedRun>,
    ) -> Result<Option<(RunValues, StartRun)>, ApiError> {
        let child = earlier.and_then(|it| Some((it, it.run.parent.as_ref()?.task.run)));
        let release = if let Some((ArchivedRun { id, run: own, .. }, run)) = child {
            Release::Blocked(if own.owning_parent().is_some() {
                format!(
                    "run {run} of another workflow started it; repair that workflow, or retry \
                     this date's run"
                )
            } else {
                format!("run {run} started it without waiting; use `quorate retry {id}` instead")
            })
        } else if date.schedule.is_some() && !workflow.definition.schedules.is_empty() {
            Release::Untriggered
        } else {
            self.upstream.release(workflow, date)?
        };
        let since = self.upstream.since(workflow, date)?;
        let mut fixed = match release {
            Release::Fired(params) => params,
            Release::Filtered if date.runs.is_empty() => return Ok(None),
            Release::Untriggered | Release::Filtered => Map::new(),
            Release::Blocked(reason) => {
                self.block(workflow, date, &reason);
                return Ok(None);
            }
        };
        // A manual run counts for every schedule, but must not give them all the same parameters.
        if let Some(name) = date.schedule.as_ref().filter(|_| *is_per_schedule) {
            fixed.extend(latest::schedule_params(&workflow.definition, name).unwrap_or_default());
        }
        let values = self.values(workflow, date, earlier, fixed);
        let source =
            WorkflowSource::Stored { name: workflow.name.clone(), version: workflow.version };
        self.guard.check_scripts(&source)?;
        let (backfill, schedule) = (BackfillId(0), values.schedule.clone());
        let start = StartRun {
            vars: values.vars.clone(),
            trigger: Trigger::Backfill { backfill, schedule, since },
            logical_time: date.at,
            ..StartRun::new(RunId::default(), source)
        };
        let given = values.params.value().as_object().cloned().unwrap_or_default();
        let start = params::with_params(self.guard.app, start, &workflow.definition, &given);
        let start =
            start.map_err(|found| self.block(workflow, date, &quorate_spec::one_line(found)));
        Ok(start.ok().map(|start| (values, start)))
    }

    /// Returns the values of the date's newest run, or else those of its schedule. The `fixed`
    /// parameters override both.
    fn values(
        &self,
        Workflow { definition, taken_zone, .. }: &Workflow,
        date: &Date,
        earlier: Option<&ArchivedRun>,
        fixed: Map<String, Value>,
    ) -> RunValues {
        let own = earlier.and_then(|earlier| earlier.run.schedule()).map(|id| id.name);
        let schedule = own.or_else(|| date.schedule.clone());
        let mut params = match (earlier, &schedule) {
            (Some(earlier), _) => {
                latest::params(self.guard.app, earlier, definition, schedule.as_ref())
            }
            (None, Some(name)) => latest::schedule_params(definition, name).unwrap_or_default(),
            (None, None) => Map::new(),
        };
        params.extend(fixed);
        RunValues {
            schedule: schedule.unwrap_or_else(|| MAIN.parse().expect("a valid name")),
            params: Json::new(&params.into()),
            vars: earlier.map(|earlier| earlier.run.vars.clone()).unwrap_or_default(),
            labels: earlier.map(latest::own_labels).unwrap_or_default(),
            timezone: Since(taken_zone.clone()),
        }
    }

    /// Completes a selection, notes its repeats, and checks it against the safeguards. If they refuse
    /// it, the run asks for its approvals again. If that is not enough, it runs all tasks.
    pub(super) fn checked(
        &mut self,
        selection: &mut Selection<'_>,
        mut start: StartRun,
        earlier: Option<&ArchivedRun>,
    ) -> Result<KeptTasks, ApiError> {
        let (guard, definition, name) =
            (self.guard, selection.definition, start.source.name().clone());
        let (source, positions) =
            (BackendDates(&*guard.app.backend), guard.gates(&name, definition));
        let gates: Vec<usize> = positions.iter().map(|&gate| gate as usize).collect();
        // Overrides that were accepted for another version may have another effect in this one.
        let earlier = earlier.filter(|earlier| definition.restates(&earlier.definition));
        let results = |kept: &KeptTasks| {
            let found = kept_results(kept, definition, &|run| source.run(run));
            found.map_err(|detail| ApiError::new(Code::Conflict, detail))
        };
        let mut fallbacks = [gates.clone(), (0..definition.tasks.len()).collect()].into_iter();
        loop {
            selection.complete(&self.artifacts)?;
            let more = gates.iter().copied().filter(|&gate| selection.repeats_work_behind(gate));
            let mut more: Vec<usize> = more.collect();
            if more.is_empty() {
                let (mut kept, mut review) = (selection.kept(), selection.review(&source));
                review.workflow = Some(&name);
                if self.keeps {
                    let unusable = [&positions[..], &selection.without_artifacts()].concat();
                    kept.replace(review.keep(&results(&kept)?, &unusable).map_err(unreadable)?);
                }
                start.head_start = results(&kept)?;
                let Err(refusal) = guard.check_start(&start, definition, earlier) else {
                    let mut repeats = review.repeats(Some(&start)).map_err(unreadable)?;
                    repeats.extend(followers::repeats(self.context, &start, definition)?);
                    self.repeats.extend(consent::dated(repeats, start.logical_time, definition));
                    return Ok(kept);
                };
                more = fallbacks.next().ok_or(refusal)?;
            }
            more.into_iter().for_each(|at| selection.add(at, RepairCause::Approval));
        }
    }

    /// Warns about waits that cannot end well, and about reused results of old code.
    fn warn(
        &mut self,
        (workflow, date): (&Workflow, &Date),
        selection: &Selection<'_>,
        gaps: &[Gap],
        kept: &KeptTasks,
    ) -> Result<(), ApiError> {
        let Workflow { name, definition, .. } = workflow;
        if !date.other_runs.is_empty() {
            let message = format!(
                "runs of {name} that override variables do not count; this repair uses the usual variables"
            );
            self.remark(None, [message]);
        }
        for Gap { wait, workflow: upstream, local: at, state, .. } in gaps {
            let is_chosen = wait.is_some_and(|at| selection.chosen.contains_key(&(at as usize)));
            if is_chosen && self.guard.caller.may_read(upstream) {
                let reader = label(workflow, date);
                self.warnings.insert((format!(
                    "{reader} reads {upstream} {at}, which is {state} and is not part of this repair"
                ), Some(Warning::IncompleteUpstream)));
            }
        }
        for (&run, tasks) in &kept.reused {
            let Some(ArchivedRun { definition: old, .. }) = self.guard.app.run(run)? else {
                continue;
            };
            let changed = tasks.iter().map(|&at| &definition.tasks[at as usize]).filter(|new| {
                let old = old.position(new.id.as_str()).map(|at| &old.tasks[at]);
                new.action.switch().is_none()
                    && old.is_some_and(|old| (&old.action, &old.env) != (&new.action, &new.env))
            });
            self.warnings.extend(changed.map(|task| {
                (
                    format!(
                        "task {} of {name} has changed, but keeps its result unless you select it",
                        task.id
                    ),
                    Some(Warning::ChangedTaskKept),
                )
            }));
        }
        Ok(())
    }
}

/// Warns about failed runs with other values than the date's newest run, whose values a repair uses.
fn failures_left_out(workflow: &Workflow, date: &Date) -> Vec<String> {
    let newest = date.newest().map(|record| record.run);
    let is_left_out = |record: &&RunRecord| {
        let has_failed = matches!(record.ended, Some((RunEnd::Failed | RunEnd::TimedOut, _)));
        if !has_failed || record.is_expired || record.is_imported || Some(record.run) == newest {
            return false;
        }
        let alike = date.like(record.run);
        alike.state == DateState::Failed
            && alike.newest().is_some_and(|last| last.run == record.run)
            && alike.runs.iter().all(|other| Some(other.run) != newest)
    };
    let describe = |RunRecord { run, .. }: &RunRecord| {
        let date = label(workflow, date);
        format!(
            "run {run} of {date} failed with other parameters or variables, and a repair leaves \
             its work undone; retry it on its page, or with `quorate retry {run}`"
        )
    };
    date.runs.iter().chain(&date.other_runs).filter(is_left_out).map(describe).collect()
}

fn label(workflow: &Workflow, date: &Date) -> String {
    format!("{} {}", workflow.name, workflow.zone().date_time(date.at.0))
}

fn view(workflow: &Workflow, date: &Date, action: RepairAction) -> RepairDateView {
    let is_stale = date.state == DateState::Succeeded && date.is_stale();
    RepairDateView {
        workflow: workflow.name.clone(),
        version: workflow.version,
        logical_time: Time(date.at),
        local: workflow.zone().date_time(date.at.0),
        state: if is_stale { "stale".to_owned() } else { date.state.to_string() },
        action,
        detail: None,
        tasks: Vec::new(),
        reused: Vec::new(),
        reused_versions: Vec::new(),
        reused_items: Vec::new(),
        triggers: Vec::new(),
        params: Map::new(),
        vars: BTreeMap::new(),
    }
}
