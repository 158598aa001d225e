//! The waits that a workflow has gained since a date ran. Each says that the tasks after it read its
//! upstream dates, which they did without it too.

use std::collections::{BTreeMap, BTreeSet};
use std::rc::Rc;

use super::Dates;
use crate::state::wait_inputs;
use crate::types::date_record::{DateInput, Outline, RunRecord};
use crate::types::id::Name;
use crate::types::workflow::Definition;

/// The inputs that a version lacks, by the task of that version which reads them first.
pub(super) type AddedWaits = Rc<BTreeMap<Name, Vec<DateInput>>>;

impl Dates<'_> {
    /// Compares the version of a run with the latest one. An upgrade alone makes no date stale.
    pub(super) fn added_waits(&self, workflow: &Name, run: &RunRecord) -> AddedWaits {
        let live = self.live(workflow);
        let find = || {
            let latest = self.read(|state| {
                let (number, version) = state.workflows().get(workflow)?.latest();
                let is_new = number > run.version && version.created_at >= state.deploys.since?;
                is_new.then(|| state.latest_definition(workflow).cloned())?
            });
            Rc::new(latest.map(|it| added((workflow, &it), &run.outline)).unwrap_or_default())
        };
        Rc::clone(live.added_waits.borrow_mut().entry(run.version).or_insert_with(find))
    }
}

fn added((name, latest): (&Name, &Definition), old: &Outline) -> BTreeMap<Name, Vec<DateInput>> {
    let known = old.tasks.iter().flat_map(|it| &it.inputs);
    let known = BTreeSet::from_iter(known.map(|it| (&it.workflow, &it.task)));
    let is_new = |it: &DateInput| {
        !it.is_optional && it.workflow != *name && !known.contains(&(&it.workflow, &it.task))
    };
    let own = |at: usize| wait_inputs(&latest.tasks[at]).into_iter().filter(is_new);
    if (0..latest.tasks.len()).flat_map(own).next().is_none() {
        return BTreeMap::new();
    }
    let ids = BTreeSet::from_iter(old.tasks.iter().map(|it| &it.id));
    let kept = latest.tasks.iter().enumerate().filter(|(_, it)| ids.contains(&it.id));
    let with_inputs = kept.map(|(at, task)| {
        let (mut open, mut seen, mut inputs) = (vec![at], BTreeSet::new(), Vec::new());
        while let Some(at) = open.pop() {
            inputs.extend(own(at));
            let needs = latest.tasks[at].needs.iter().map(|&it| it as usize);
            open.extend(needs.filter(|&it| !ids.contains(&latest.tasks[it].id) && seen.insert(it)));
        }
        (task.id.clone(), inputs)
    });
    with_inputs.collect()
}
