//! Resolves the ids in `needs` to task indexes and checks that the tasks form a DAG.

use std::collections::{HashMap, HashSet};

use quorate_model::workflow::validate::{DefinitionError, EDGES_MAX};
use quorate_model::workflow::{Action, Graph, TaskDefinition, TriggerRule};

use crate::diagnostic::{Code, Diagnostic};
use crate::name;
use crate::section::{Item, Reader};
use crate::task::{Draft, Need};
use crate::warning::Warning;

/// Maximum number of tasks listed for one cycle.
const CYCLE_SHOWN_MAX: usize = 20;

/// Maximum number of cycles reported. More are probably caused by the same mistake.
const CYCLES_SHOWN_MAX: usize = 10;

/// The index of each task by id. For a duplicate id, the first task wins.
pub(crate) type Positions<'n> = HashMap<&'n str, usize>;

/// Implements `order: sequential`: a task without `needs` depends on the previous task. The targets
/// of a switch depend on the switch. The first task after the branches waits for whichever branches
/// were chosen.
pub(crate) fn in_sequence(drafts: &mut [Draft<'_>], tasks: &mut [TaskDefinition]) {
    let mut chosen: HashMap<&str, usize> = HashMap::new();
    for (switch, draft) in drafts.iter().enumerate() {
        chosen.extend(draft.targets.iter().flatten().map(|target| (&*target.id, switch)));
    }
    let places: HashMap<&str, usize> =
        drafts.iter().enumerate().map(|(at, draft)| (&*draft.id, at)).collect();
    // The index of a switch's last target, if all its targets come after it.
    let end = |(switch, draft): (usize, &Draft<'_>)| {
        let mut targets = draft.targets.iter().flatten().map(|target| places.get(&*target.id));
        targets
            .try_fold(switch, |end, place| place.filter(|&&at| at > switch).map(|&at| end.max(at)))
    };
    let ends: Vec<Option<usize>> = drafts.iter().enumerate().map(end).collect();
    // The known dependencies of each task.
    let mut before: Vec<Vec<usize>> = vec![Vec::new(); drafts.len()];
    let mut found = Vec::new();
    for (at, draft) in drafts.iter().enumerate() {
        let switch = chosen.get(&*draft.id).copied();
        let declared = draft.needs.iter().filter_map(|need| places.get(&*need.id).copied());
        before[at].extend(declared.chain(switch));
        if at == 0 || draft.has_explicit_needs || switch.is_some() {
            continue;
        }
        let switch = finished_switch(drafts, &chosen, &ends, at);
        if switch.is_some()
            && !draft.has_explicit_rule
            && tasks[at].trigger_rule == TriggerRule::default()
        {
            tasks[at].trigger_rule = TriggerRule::NoneFailedMinOneSuccess;
        }
        before[at] = match switch {
            Some(switch) => branch_ends_before(switch, at, &before, tasks),
            None => vec![at - 1],
        };
        found.push(at);
    }
    for at in found {
        for end in std::mem::take(&mut before[at]) {
            let (id, place) = (drafts[end].id.clone(), drafts[at].place);
            if !id.is_empty() {
                drafts[at].needs.push(Need { id, place, pointer: format!("/tasks/{at}/id") });
            }
        }
    }
}

/// The switch whose branches all end just before task `at`. With nested switches, the outermost.
fn finished_switch(
    drafts: &[Draft<'_>],
    chosen: &HashMap<&str, usize>,
    ends: &[Option<usize>],
    at: usize,
) -> Option<usize> {
    let switch_of = |place: usize| {
        let switch = chosen.get(&*drafts[place].id).copied().filter(|&switch| switch < place);
        switch.filter(|&switch| ends[switch].is_some_and(|end| end < at))
    };
    std::iter::successors(switch_of(at - 1), |&switch| switch_of(switch)).last()
}

/// The switch and the last task of each of its branches before task `at`. A task that is followed
/// only by a failure handler still counts as last.
fn branch_ends_before(
    switch: usize,
    at: usize,
    before: &[Vec<usize>],
    tasks: &[TaskDefinition],
) -> Vec<usize> {
    let (mut is_behind, mut is_followed) = (vec![false; at], vec![false; at]);
    is_behind[switch] = true;
    for place in switch + 1..at {
        is_behind[place] = before[place].iter().any(|&one| one < at && is_behind[one]);
        let rule = tasks[place].trigger_rule;
        if matches!(rule, TriggerRule::AllSuccess | TriggerRule::NoneFailedMinOneSuccess) {
            before[place].iter().filter(|&&one| one < at).for_each(|&one| is_followed[one] = true);
        }
    }
    // Include the switch itself: if no branch is chosen, it is the only task that succeeded.
    let is_last = |&place: &usize| place == switch || is_behind[place] && !is_followed[place];
    (switch..at).filter(is_last).collect()
}

/// Indexes the tasks by id and reports duplicate ids.
pub(crate) fn positions<'d>(reader: &mut Reader<'_>, drafts: &'d [Draft<'_>]) -> Positions<'d> {
    let mut positions = Positions::with_capacity(drafts.len());
    for (index, draft) in drafts.iter().enumerate() {
        if draft.id.is_empty() {
            continue;
        }
        if let Some(&first) = positions.get(&*draft.id) {
            let line = drafts[first].place.span.line;
            let message = format!("duplicate task id `{}`, first defined on line {line}", draft.id);
            let found = Diagnostic::error(Code::DuplicateTask, message);
            let found = found.with_label(drafts[first].place.span, "first defined here");
            reader.report.add(found.at(draft.place.span, format!("/tasks/{index}/id")));
        } else {
            positions.insert(&draft.id, index);
        }
    }
    positions
}

/// Fills in [`TaskDefinition::needs`] and reports invalid dependencies.
pub(crate) fn resolve(
    reader: &mut Reader<'_>,
    drafts: &[Draft<'_>],
    tasks: &mut [TaskDefinition],
    positions: &Positions<'_>,
) {
    let (mut edges, titles) = (0, titles(&tasks[..drafts.len().min(tasks.len())]));
    for (draft, task) in drafts.iter().zip(tasks) {
        let mut needs = Vec::with_capacity(draft.needs.len());
        for need in &draft.needs {
            match positions.get(&*need.id) {
                Some(&position) => needs.push(u32::try_from(position).unwrap_or(u32::MAX)),
                None => match titles.get(&*need.id) {
                    Some(&found) => needs.extend(by_title(reader, drafts, need, found)),
                    None => unknown(reader, drafts, &draft.id, "needs", need, positions),
                },
            }
        }
        needs.sort_unstable();
        needs.dedup();
        edges += needs.len();
        task.needs = needs;
    }
    if edges > EDGES_MAX {
        let error = DefinitionError::TooManyEdges { edges: edges as u64 };
        reader.report.add(Diagnostic::error(Code::Limit, error.to_string()));
    }
}

/// The index of each task by its `name`, or `None` for a name that several tasks have.
fn titles(tasks: &[TaskDefinition]) -> HashMap<String, Option<usize>> {
    let mut titles = HashMap::new();
    for (index, task) in tasks.iter().enumerate().filter(|(_, task)| !task.title.is_empty()) {
        titles.entry(task.title.clone()).and_modify(|found| *found = None).or_insert(Some(index));
    }
    titles
}

/// Accepts a dependency on a task's `name`, which is how Dagu's steps refer to each other.
fn by_title(
    reader: &mut Reader<'_>,
    drafts: &[Draft<'_>],
    need: &Need<'_>,
    found: Option<usize>,
) -> Option<u32> {
    let diagnostic = if let Some(index) = found {
        let id = &drafts[index].id;
        let message = format!("`{}` is the name of the task `{id}`", need.id);
        Diagnostic::remark(Warning::NeedByName, message)
            .with_help(format!("refer to it by its id: `{id}`"))
    } else {
        let message = format!("several tasks have the name `{}`", need.id);
        Diagnostic::error(Code::UnknownTask, message)
            .with_help("give them different ids, and refer to one by its id")
    };
    reader.report.add(diagnostic.at(need.place.span, need.pointer.clone()));
    found.and_then(|index| u32::try_from(index).ok())
}

/// Reads the ids of tasks: one, or a list.
pub(crate) fn ids<'n>(reader: &mut Reader<'n>, item: Item<'n, '_>) -> Vec<Need<'n>> {
    let mut ids = Vec::new();
    reader.one_or_more(item, "a task id or a list of ids", |reader, item| {
        if let Some(id) = reader.fixed(item) {
            ids.push(Need {
                id: id.into(),
                place: item.node.place,
                pointer: item.path.to_string(),
            });
        }
    });
    ids
}

/// Reports a reference to a task that does not exist.
pub(crate) fn unknown(
    reader: &mut Reader<'_>,
    drafts: &[Draft<'_>],
    id: &str,
    needs: &str,
    need: &Need<'_>,
    positions: &Positions<'_>,
) {
    let message = format!("`{id}` {needs} `{}`, which does not exist", need.id);
    let mut found = Diagnostic::error(Code::UnknownTask, message);
    let ids = ids_within(&need.id, positions);
    if !ids.is_empty() {
        let has_result_suffix = need.id.contains(['.', '|', '!']);
        let rest = if has_result_suffix { "; use `trigger_rule` to require a result" } else { "" };
        found = found.with_help(format!("write the tasks as a list: `[{}]`{rest}", ids.join(", ")));
    } else if !reader.report.is_full()
        && let Some(near) = name::nearest(&need.id, positions.keys().copied())
    {
        let place = drafts[positions[near]].place;
        found = found
            .with_help(format!("did you mean `{near}`?"))
            .with_label(place.span, "defined here");
    }
    reader.report.add(found.at(need.place.span, need.pointer.clone()));
}

/// The task ids in an Argo dependency expression such as `a && b.Failed`.
fn ids_within<'t>(text: &'t str, positions: &Positions<'_>) -> Vec<&'t str> {
    let words = text.split(['&', '|', ',', '!', '(', ')', ' ']);
    let ids = words.filter_map(|word| {
        if positions.contains_key(word) { Some(word) } else { word.split('.').next() }
    });
    ids.filter(|id| positions.contains_key(id)).collect()
}

/// Reports ids such as `load.3` beside a `for_each` task `load`, whose item has the same name.
pub(crate) fn check_item_names(
    reader: &mut Reader<'_>,
    drafts: &[Draft<'_>],
    tasks: &[TaskDefinition],
    positions: &Positions<'_>,
) {
    for (at, Draft { id, place, .. }) in drafts.iter().enumerate() {
        if let Some((task, index)) = id.rsplit_once('.')
            && index.parse::<usize>().is_ok()
            && positions.get(task).is_some_and(|&other| tasks[other].for_each.is_some())
        {
            let message = format!("`{id}` also names an item of `{task}`; rename one of the tasks");
            let found = Diagnostic::error(Code::Conflict, message);
            reader.report.add(found.at(place.span, format!("/tasks/{at}/id")));
        }
    }
}

/// Reports each cycle with its path and all of its edges.
pub(crate) fn check_cycles(
    reader: &mut Reader<'_>,
    drafts: &[Draft<'_>],
    tasks: &[TaskDefinition],
) {
    let Some(first) = Graph::cycle(tasks) else { return };
    report_cycle(reader, drafts, first.clone());
    // Break each reported cycle to find the next one.
    let mut rest = tasks.to_vec();
    cut(&mut rest, &first);
    for _ in 1..CYCLES_SHOWN_MAX {
        let Some(cycle) = Graph::cycle(&rest) else { return };
        cut(&mut rest, &cycle);
        report_cycle(reader, drafts, cycle);
    }
}

/// Removes the edge that closes a cycle.
fn cut(tasks: &mut [TaskDefinition], cycle: &[usize]) {
    if let Some((&first, &last)) = cycle.first().zip(cycle.last()) {
        tasks[first].needs.retain(|&need| need as usize != last);
    }
}

/// `cycle` holds task indexes. Each task needs the previous one, and the first needs the last.
fn report_cycle(reader: &mut Reader<'_>, drafts: &[Draft<'_>], mut cycle: Vec<usize>) {
    let first = (0..cycle.len()).min_by_key(|&at| cycle[at]);
    cycle.rotate_left(first.unwrap_or(0));
    let id = |&at: &usize| &*drafts[at].id;
    let mut ids: Vec<&str> = cycle.iter().take(CYCLE_SHOWN_MAX).map(id).collect();
    if cycle.len() > CYCLE_SHOWN_MAX {
        ids.push("...");
    }
    ids.extend(cycle.first().map(id));
    let message = format!("dependency cycle: {}", ids.join(" -> "));
    let mut found = Diagnostic::error(Code::Cycle, message)
        .with_help("each arrow points from a task to a task that needs it; remove one dependency");
    let before = cycle.iter().cycle().skip(cycle.len().saturating_sub(1));
    for (&at, &before) in cycle.iter().zip(before).take(CYCLE_SHOWN_MAX) {
        let need = drafts[at].needs.iter().find(|need| need.id == drafts[before].id);
        let Some(need) = need else { continue };
        if found.span.is_none() {
            found = found.at(need.place.span, need.pointer.clone());
        } else {
            let message = format!("`{}` needs `{}`", drafts[at].id, need.id);
            found = found.with_label(need.place.span, message);
        }
    }
    reader.report.add(found);
}

/// Warns about tasks that can never start.
pub(crate) fn check_reach(reader: &mut Reader<'_>, drafts: &[Draft<'_>], tasks: &[TaskDefinition]) {
    let arms = arms(tasks);
    for (draft, task) in drafts.iter().zip(tasks) {
        let waits_for_failure =
            matches!(task.trigger_rule, TriggerRule::OneFailed | TriggerRule::AllFailed);
        let (message, help) = if task.needs.is_empty() && waits_for_failure {
            let message =
                format!("`{}` waits for an upstream failure but has no `needs`", draft.id);
            (message, "list the tasks that may fail in its `needs`")
        } else if waits_for_failure && task.needs.iter().all(|&need| cannot_fail(tasks, need)) {
            let message =
                format!("`{}` can never start: none of its upstream tasks can fail", draft.id);
            (message, "add a task that can fail to its `needs`, or remove its `trigger_rule`")
        } else if task.trigger_rule == TriggerRule::AllSuccess
            && let Some([one, other]) = excluded(&task.needs, &arms)
        {
            let message = format!(
                "`{}` can never start: it needs `{}` and `{}`, but a switch chooses only one",
                draft.id, tasks[one].id, tasks[other].id
            );
            (message, "use `trigger_rule: none_failed_min_one_success`")
        } else {
            continue;
        };
        let found = Diagnostic::remark(Warning::UnreachableTask, message);
        reader.report.add(found.with_help(help).at(draft.place.span, ""));
    }
}

/// Whether a task does no work and has no upstream task that could fail.
fn cannot_fail(tasks: &[TaskDefinition], task: u32) -> bool {
    tasks.get(task as usize).is_some_and(|task| {
        let does_nothing = task.disabled || task.action == Action::Noop && task.when.is_none();
        does_nothing && task.needs.is_empty()
    })
}

/// Maps each task that appears in exactly one switch arm to the index of the switch and the arm.
type Arms = HashMap<usize, (usize, usize)>;

fn arms(tasks: &[TaskDefinition]) -> Arms {
    let mut arms = Arms::new();
    let mut several = HashSet::new();
    for (at, task) in tasks.iter().enumerate() {
        let Some(switch) = task.action.switch() else { continue };
        for (arm, targets) in switch.all_targets().enumerate() {
            for &target in targets {
                if arms.insert(target as usize, (at, arm)).is_some() {
                    several.insert(target as usize);
                }
            }
        }
    }
    arms.retain(|target, _| !several.contains(target));
    arms
}

/// Finds two tasks among `needs` that are in different arms of the same switch.
fn excluded(needs: &[u32], arms: &Arms) -> Option<[usize; 2]> {
    let mut taken: HashMap<usize, (usize, usize)> = HashMap::new();
    for need in needs.iter().map(|&need| need as usize) {
        let Some(&(switch, arm)) = arms.get(&need) else { continue };
        let &mut (first, taken_arm) = taken.entry(switch).or_insert((need, arm));
        if taken_arm != arm {
            return Some([first, need]);
        }
    }
    None
}
