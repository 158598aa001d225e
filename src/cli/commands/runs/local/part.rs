//! The part of a workflow that a local run executes.

use std::collections::BTreeSet;

use quorate_model::plan::Reads;
use quorate_model::workflow::{Action, Definition, TaskDefinition};
use quorate_model::{DurationMs, Name, plan};

use super::PartArgs;
use super::recipe::ids;
use crate::render::stdio::eprint_note;
use crate::session::exit::{Exit, Failure};

/// How many names a message lists.
const NAMES_SHOWN: usize = 10;

/// Tasks by position. Hooks belong to none of the sets.
#[derive(Debug)]
pub(super) struct Part {
    /// The task that starts whatever its trigger rule says.
    pub(super) first: Option<u32>,
    pub(super) selected: BTreeSet<u32>,
    /// The other tasks on which the selected ones depend.
    pub(super) upstream: BTreeSet<u32>,
    /// The upstream tasks without whose results the selected ones would compute something else.
    pub(super) required: BTreeSet<u32>,
    /// The tasks whose artifacts the selected ones take.
    pub(super) taken: BTreeSet<u32>,
}

impl Part {
    pub(super) fn of(definition: &Definition, args: &PartArgs) -> Result<Self, Failure> {
        let find = |own: &Option<String>| {
            let id = own.as_ref().or(args.only.as_ref());
            id.map(|id| position(definition, id)).transpose()
        };
        let (first, last) = (find(&args.from)?, find(&args.until)?);
        let others = plan::select_tasks(definition, first, last).ok_or_else(|| {
            let [from, until] = [&args.from, &args.until].map(|id| id.clone().unwrap_or_default());
            let message = format!("task {until} is not downstream of {from}, so no task would run");
            Failure::new(Exit::Usage, message)
        })?;
        let others: BTreeSet<u32> = others.ended.iter().map(|other| other.task).collect();
        let selected: BTreeSet<u32> = dag(definition).filter(|at| !others.contains(at)).collect();
        let spec = |at: &u32| &definition.tasks[*at as usize];
        let (mut open, mut upstream) = (Vec::from_iter(&selected), BTreeSet::new());
        while let Some(at) = open.pop() {
            let needs = spec(at).needs.iter();
            open.extend(needs.filter(|need| others.contains(need) && upstream.insert(**need)));
        }
        upstream.retain(|at| !spec(at).disabled);
        let running = || selected.iter().map(spec).filter(|task| !task.disabled);
        let reads = reads_of(definition, running());
        let later = selected.iter().filter(|at| Some(**at) != first);
        let needs: BTreeSet<u32> = later.flat_map(|at| &spec(at).needs).copied().collect();
        // A switch without a result would take every branch.
        let chooses = |at: &u32| needs.contains(at) && spec(at).action.switch().is_some();
        let required =
            upstream.iter().copied().filter(|at| reads.has_task(spec(at)) || chooses(at));
        // Through the API, a task may read the artifacts of any upstream task.
        let has_access = running().any(|task| *task.api_access);
        let readable =
            upstream.iter().copied().filter(|at| has_access && !spec(at).artifacts.is_empty());
        let required = required.chain(readable.clone()).collect();
        let inputs = running().flat_map(TaskDefinition::inputs);
        let taken = inputs.map(|input| input.task).chain(readable).collect();
        Ok(Self { first, selected, upstream, required, taken })
    }
}

fn reads_of<'d>(definition: &Definition, tasks: impl Iterator<Item = &'d TaskDefinition>) -> Reads {
    tasks.map(|task| Reads::of_task(definition, task)).fold(Reads::default(), Reads::merged)
}

/// Returns the positions of all tasks except hooks.
pub(super) fn dag(definition: &Definition) -> impl Iterator<Item = u32> {
    (0..).zip(&definition.tasks).filter(|(_, task)| task.hook.is_none()).map(|(at, _)| at)
}

fn position(definition: &Definition, id: &str) -> Result<u32, Failure> {
    let message = match (0..).zip(&definition.tasks).find(|(_, task)| task.id.as_str() == id) {
        Some((_, task)) if task.hook.is_some() => format!("{id} is a hook and cannot be selected"),
        Some((_, task)) if task.disabled => format!("task {id} is disabled"),
        Some((at, _)) => return Ok(at),
        None => format!("the workflow has no task {id:?}"),
    };
    let known = ids(definition, &Vec::from_iter(dag(definition)));
    Err(Failure::new(Exit::Usage, message).hint(format!("its tasks are {}", listed(&known))))
}

/// Joins the first names of a list.
pub(super) fn listed(names: &[&str]) -> String {
    let (shown, rest) = names.split_at(names.len().min(NAMES_SHOWN));
    let more = if rest.is_empty() { String::new() } else { format!(" and {} more", rest.len()) };
    shown.join(", ") + &more
}

/// Returns the definition that the temporary node executes.
pub(super) fn adapt(name: &Name, written: &Definition, skips_waits: bool) -> Definition {
    let mut definition = written.clone();
    // The node has no earlier dates.
    definition.tasks.iter_mut().for_each(|task| task.past.0 = None);
    if skips_waits {
        skip_waits(written, &mut definition.tasks);
    }
    // Schedules and triggers would start further runs. Only a wait needs to know the schedule.
    let waits = definition.tasks.iter().filter_map(|task| task.action.wait());
    let awaits_itself = waits
        .flat_map(|wait| wait.dependencies())
        .any(|it| it.workflow.local_str() == name.local_str());
    definition.schedules.retain(|_| awaits_itself);
    definition.triggers.clear();
    definition
}

fn skip_waits(written: &Definition, tasks: &mut [TaskDefinition]) {
    let outputs = written.outputs.values().map(|text| Reads::of_template(text));
    let reads = outputs.fold(reads_of(written, written.tasks.iter()), Reads::merged);
    for task in tasks {
        task.delay = DurationMs(0);
        if task.poll.is_some() && reads.has_task(task) {
            eprint_note(format_args!("sensor {} is kept, because its result is used", task.id));
        } else if task.hook.is_none() && (task.poll.is_some() || task.action.wait().is_some()) {
            let TaskDefinition { id, needs, trigger_rule, when, judges, disabled, .. } =
                task.clone();
            let noop = TaskDefinition::new(id, Action::Noop);
            *task = TaskDefinition { needs, trigger_rule, when, judges, disabled, ..noop };
        }
    }
}
