//! Decides what a new child run takes from an earlier one.

use std::collections::BTreeSet;
use std::sync::Arc;

use super::carry_over::carry_over;
use super::rerun::{resumable, reusable_in_child, reused};
use super::review::Review;
use super::successes::calls_any;
use super::{kept_results, output_bytes};
use crate::apply::command::{ChildWork, StartChild};
use crate::plan::dates::{DateSource, Dates};
use crate::plan::reads::Reads;
use crate::state::State;
use crate::types::child::COLLECTED_BYTES_MAX;
use crate::types::id::{Json, RunId};
use crate::types::reuse::{ReusedTask, ReusedTasks};
use crate::types::run::ArchivedRun;
use crate::types::task::{ManualAction, TaskEnd};
use crate::types::workflow::{Action, Definition, DefinitionId, Param, TaskDefinition};

/// The most output bytes that a child run reuses from an earlier one. They must fit in one log
/// entry.
const REUSED_BYTES_MAX: u64 = 2 * COLLECTED_BYTES_MAX as u64;

const MOVED: &str = "successful items have moved in the list, so their results cannot be kept; \
                     retry the run with --from this task";

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Mode {
    /// Resume if the version and the parameters are the same, and otherwise start over.
    IfSame,
    /// Resume in the version and with the parameters of the earlier attempt.
    Continue,
    /// Use the current version and values, and keep every success.
    Keep,
}

/// How a new child run continues an earlier one.
#[derive(Clone, Debug)]
pub struct Resumption {
    run: RunId,
    mode: Mode,
    /// The definition that the sub-workflow would execute now, in the called version and in each that
    /// it [restates](Definition::restates). Empty for a `for_each` run.
    executes: Vec<(u32, DefinitionId)>,
    /// The stored versions of the sub-workflow.
    versions: BTreeSet<u32>,
    /// The called version, unless it belongs to another namespace.
    callee: Option<Arc<Definition>>,
    /// The parameters whose default has the id of the run.
    generated: Vec<String>,
    /// Whether results may outlast a change. An approval covers only its own version and values.
    may_keep: bool,
}

impl Resumption {
    /// Returns `None` if the child run starts over.
    #[must_use]
    pub fn find(state: &State, start: &StartChild) -> Option<Self> {
        let (caller, task, spec) = state.task_in_run(start.task).ok()?;
        let caller = state.definition(caller.definition);
        let restarts = matches!(&spec.action, Action::Workflow(call) if *call.restarts && spec.for_each.is_none());
        let is_manual =
            task.decision.as_ref().zip(task.children.last()).is_some_and(|(it, last)| {
                it.verdict == ManualAction::Retry && it.mark.index > last.begun.index
            });
        let (run, mode) = match task.children.last() {
            None if *task.keeps_results => (task.origin?.run, Mode::Keep),
            None => (task.origin?.run, Mode::IfSame),
            Some(last) if task.once_only().is_some() => (last.run, Mode::Continue),
            Some(last) if is_manual => (last.run, Mode::Keep),
            Some(_) if restarts => return None,
            Some(last) => caller.has_safe_defaults.then_some((last.run, Mode::Continue))?,
        };
        let is_approval = |it: &TaskDefinition| matches!(it.action, Action::Approval(_));
        // The API has checked the approvals of a request to keep results.
        let may_keep = *task.keeps_results || !calls_any(state, spec, &is_approval);
        let (executes, versions, callee, generated) = Default::default();
        let new = Self { run, mode, executes, versions, callee, generated, may_keep };
        let (ChildWork::Workflow { version, env, .. }, Action::Workflow(call)) =
            (&start.work, &spec.action)
        else {
            return Some(new);
        };
        let stored = &state.workflows().get(&call.workflow)?.versions;
        let called = state.version_definition(&call.workflow, *version)?;
        let executes = stored.range(..=version).rev().map_while(|(&number, stored)| {
            let same = state.version_definition(&call.workflow, number);
            let effective = same.filter(|it| called.restates(it))?.called_by((caller, spec), env);
            Some((number, effective.ok()?.as_ref().map_or(stored.definition, Definition::id)))
        });
        Some(Self {
            executes: executes.collect(),
            versions: stored.keys().copied().collect(),
            generated: generated_params(&call.params, &called),
            callee: call.workflow.is_in(&caller.namespace).then_some(called),
            ..new
        })
    }

    /// Marks the work that the new run takes from the earlier one as reused. Marks nothing if that
    /// run is no longer stored. Returns why the task must fail instead, if it cannot keep its results.
    ///
    /// # Errors
    ///
    /// If the history cannot be read.
    pub fn apply(
        &self,
        work: &mut ChildWork,
        source: &dyn DateSource,
    ) -> Result<Option<&'static str>, String> {
        let Some(earlier) = source.run(self.run)? else { return Ok(None) };
        let keeps = self.mode != Mode::IfSame && self.may_keep;
        let (version, params, key, kept) = match work {
            ChildWork::Workflow { version, params, concurrency_key, head_start, .. } => {
                (version, params, concurrency_key, head_start)
            }
            ChildWork::Items(items) if self.mode == Mode::Keep && has_moved(items, &earlier) => {
                return Ok(Some(MOVED));
            }
            ChildWork::Items(items) => {
                let mut ended = finished_items(items, &earlier);
                pass_on(&mut ended, keeps);
                *work = ChildWork::Rest { items: std::mem::take(items), ended };
                return Ok(None);
            }
            ChildWork::Rest { .. } => return Ok(None),
        };
        let (past, id) = (&earlier.run, earlier.definition.id());
        let same = self.executes.iter().find(|it| it.1 == id && *params == past.params);
        let pinned = self.versions.get(&past.version).filter(|_| self.mode == Mode::Continue);
        if let Some(callee) = self.callee.as_ref().filter(|_| keeps && pinned.is_none()) {
            let earlier = latest_repeat(source, earlier)?;
            let (mut values, before) = (params.value(), earlier.run.params.value());
            for name in self.generated.iter().filter(|name| before.get(name).is_some()) {
                values[name] = before[name].clone();
            }
            *params = Json::new(&values);
            *kept = resumed_results(source, &earlier, callee, true)?;
        } else if let Some(&number) = same.map(|it| &it.0).or(pinned) {
            (*version, *params) = (number, past.params.clone());
            past.turn.iter().for_each(|turn| key.clone_from(&turn.key));
            *kept = resumed_results(source, &earlier, &earlier.definition, false)?;
            pass_on(&mut kept.ended, keeps && self.callee.is_some());
        }
        Ok(None)
    }
}

/// Whether an item that has succeeded is now at another position, where it would run again.
fn has_moved(items: &[Json], earlier: &ArchivedRun) -> bool {
    let before = earlier.run.items().into_iter().flat_map(|it| it.values.iter());
    let done = before.zip(&earlier.run.tasks).enumerate();
    let done = done.filter(|(_, (_, task))| task.end() == Some(TaskEnd::Succeeded));
    let left: BTreeSet<_> =
        done.filter(|(at, (item, _))| items.get(*at) != Some(item)).map(|it| it.1.0).collect();
    let old = earlier.run.items().map_or(&[][..], |it| &it.values);
    items.iter().enumerate().any(|(at, item)| left.contains(item) && old.get(at) != Some(item))
}

fn pass_on(tasks: &mut [ReusedTask], keeps: bool) {
    tasks.iter_mut().for_each(|it| it.keeps_results.0 = keeps && it.resumes());
}

/// Returns the items that an earlier run has finished or begun. Items match by position.
fn finished_items(items: &[Json], earlier: &ArchivedRun) -> Vec<ReusedTask> {
    let before = earlier.run.items().into_iter().flat_map(|it| it.values.iter());
    let same = (0..).zip(items.iter().zip(before)).filter(|(_, (new, old))| new == old);
    let done = same.filter_map(|(at, _)| {
        let done = reused(earlier, at);
        let code = earlier.definition.tasks.get(at as usize)?.exit_codes.skip;
        let skipped_itself = done.end == TaskEnd::Skipped
            && code.is_some()
            && done.origin.is_some_and(|origin| origin.exit_code == code);
        if done.end == TaskEnd::Succeeded || skipped_itself {
            Some(done)
        } else {
            resumable(earlier, at)
        }
    });
    let mut bytes = 0;
    // Results beyond the collected output limit need not pass through the log.
    let fits = |done: &ReusedTask| {
        bytes += done.outputs.as_ref().map_or(0, |outputs| outputs.as_str().len());
        bytes <= COLLECTED_BYTES_MAX
    };
    done.take_while(fits).collect()
}

/// Returns the last run that has done all the work of a call again, or else the call itself.
pub(super) fn latest_repeat(
    source: &dyn DateSource,
    call: ArchivedRun,
) -> Result<ArchivedRun, String> {
    let Some((id, _)) = Dates::new(source).repeats_of_call(&call)?.pop() else { return Ok(call) };
    let is_whole =
        |it: &ArchivedRun| it.run.has_ended() && !it.run.leaves_out_tasks(&it.definition);
    Ok(source.run(id)?.filter(is_whole).unwrap_or(call))
}

/// Returns the results that a sub-workflow run of `callee` takes from `earlier` if it resumes.
pub(super) fn resumed_results(
    source: &dyn DateSource,
    earlier: &ArchivedRun,
    callee: &Arc<Definition>,
    keeps: bool,
) -> Result<ReusedTasks, String> {
    let mut kept = reusable_in_child(&carry_over(earlier, callee));
    if keeps {
        let more =
            Review { original: Some(earlier), ..Review::new(source, callee) }.keep(&kept, &[])?;
        // Outputs that are too large for this are too large for a child run as well.
        let Ok(more) = kept_results(&more, callee, &|_| Ok(Some(earlier.clone()))) else {
            return Ok(ReusedTasks::default());
        };
        kept.replace(more);
    }
    Ok(if output_bytes(&kept) <= REUSED_BYTES_MAX { kept } else { ReusedTasks::default() })
}

/// Whether a call gives `callee` other values in every run, so that it does not resume by itself.
pub(super) fn passes_run_id(task: &TaskDefinition, callee: &Definition) -> bool {
    let Action::Workflow(call) = &task.action else { return false };
    let env = task.env.values().map(|text| Reads::of_template(text));
    env.chain([Reads::of_value(&call.params.value())]).any(|reads| reads.has("run", "id"))
        || !generated_params(&call.params, callee).is_empty()
}

/// Returns the parameters that are not `given`, and whose default reads the id of the run.
pub(super) fn generated_params(given: &Json, of: &Definition) -> Vec<String> {
    let given = given.value();
    let reads_id = |param: &Param| {
        param.default.as_ref().is_some_and(|it| Reads::of_value(&it.value()).has("run", "id"))
    };
    let unset = of.params.iter().filter(|(name, _)| given.get(name.as_str()).is_none());
    unset.filter(|(_, param)| reads_id(param)).map(|(name, _)| name.to_string()).collect()
}
