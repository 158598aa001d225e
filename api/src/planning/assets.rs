//! Binds waits and triggers on assets to their producers, and keeps them bound when an outlet moves.

use std::collections::BTreeMap;
use std::sync::Arc;

use quorate_model::command::Deploy;
use quorate_model::workflow::{AssetRead, Definition};
use quorate_model::{Access, Content, Name, Namespace, State, WorkflowChange};
use quorate_wire::error::Code;
use quorate_wire::suggest::nearest;

use super::deploy::next_definitions;
use super::{asset_day, dated_rows};
use crate::server::caller::Caller;
use crate::server::error::ApiError;

/// A workflow and its task.
type Producer = (Name, Name);

/// The outlets of one namespace after a change. Other namespaces have their stored outlets.
struct Outlets<'a> {
    state: &'a State,
    namespace: &'a Namespace,
    own: BTreeMap<&'a str, Vec<Producer>>,
}

impl<'a> Outlets<'a> {
    fn of(
        state: &'a State,
        namespace: &'a Namespace,
        workflows: impl Iterator<Item = (&'a Name, &'a Definition)>,
    ) -> Self {
        let mut own = BTreeMap::<_, Vec<_>>::new();
        for (name, definition) in workflows {
            for (asset, task) in definition.outlets() {
                own.entry(asset).or_default().push((name.clone(), task.clone()));
            }
        }
        Self { state, namespace, own }
    }

    /// Takes the stored workflows, with another version of one.
    fn with(state: &'a State, (name, next): (&'a Name, &'a Definition)) -> Self {
        let is_other = |it: &&Name| *it != name && next.renamed_from.as_ref() != Some(*it);
        let others = next.namespace.entries(state.workflows()).map(|it| it.0).filter(is_other);
        let others = others.filter_map(|it| Some((it, &**state.latest_definition(it)?)));
        Self::of(state, &next.namespace, others.chain([(name, next)]))
    }

    /// Without a grant, the producers of another namespace stay hidden.
    fn all(&self, reader: &Namespace, namespace: &Namespace, asset: &str) -> Vec<Producer> {
        let mut all = if namespace == self.namespace {
            self.own.get(asset).cloned().unwrap_or_default()
        } else {
            self.state.producers(namespace, asset)
        };
        all.retain(|(it, _)| self.state.check_grant(reader, Access::Wait, it).is_ok());
        all
    }

    fn bound(&self, definition: &Definition) -> Definition {
        let mut bound = definition.clone();
        bound.bind_assets(|namespace, asset| {
            let [only] = self.all(&definition.namespace, namespace, asset).try_into().ok()?;
            Some(only)
        });
        bound
    }

    /// Says why an asset has no producer to which a read can be bound.
    fn problem(&self, caller: &Caller, reader: &Namespace, read: &AssetRead<'_>) -> Option<String> {
        let (asset, namespace) = (read.name_in(reader), read.workflow.namespace());
        let all = self.all(reader, &namespace, read.asset);
        let shown = all.iter().filter(|(workflow, _)| caller.may_read(workflow));
        let shown =
            Vec::from_iter(shown.take(5).map(|(workflow, task)| format!("{workflow}/{task}")));
        match all.len() {
            1 => None,
            0 if namespace == *reader => {
                let known =
                    self.own.iter().filter(|(_, all)| all.iter().all(|it| caller.may_read(&it.0)));
                let near = nearest(read.asset, &Vec::from_iter(known.map(|it| *it.0)));
                let near = Some(near).filter(|it| it.contains("did you mean"));
                let near = near.unwrap_or_else(|| "; add it to the task that writes it".to_owned());
                Some(format!("asset {asset}, which no task has in its `outlets`{near}"))
            }
            0 => Some(format!(
                "asset {asset}, which does not exist, or whose producing workflow has no `wait` grant for {reader}"
            )),
            count => Some(format!(
                "asset {asset} by date, which needs one producer but has {count}: {}",
                shown.join(", ")
            )),
        }
    }

    /// Refuses a change after which a stored workflow could no longer read an asset that it reads now.
    fn check_stored(
        &self,
        caller: &Caller,
        name: &Name,
        stored: &Definition,
    ) -> Result<(), ApiError> {
        let mut reads = stored.asset_reads().filter(|it| it.workflow.is_in(self.namespace));
        let problem = reads.find_map(|read| {
            let problem = self.problem(caller, &stored.namespace, &read)?;
            (self.state.producers(self.namespace, read.asset).len() == 1).then_some(problem)
        });
        problem.map_or(Ok(()), |it| {
            refuse(format!("after this change, {} would read {it}", named(caller, name)))
        })
    }
}

fn refuse(detail: String) -> Result<(), ApiError> {
    Err(ApiError::new(Code::Validation, detail))
}

fn named<'a>(caller: &Caller, workflow: &'a Name) -> &'a str {
    if caller.may_learn_of(workflow) { workflow.as_str() } else { "another workflow" }
}

/// Binds what the stored workflows allow. If an outlet has moved to a task that replaces its old one,
/// that task is taken to be renamed, so the asset keeps its dates.
pub(super) fn prepare(state: &State, name: &Name, definition: &mut Definition) {
    if let Some(stored) = state.latest_definition(name).filter(|it| it.outlets().next().is_some()) {
        let is_in = |of: &Definition, id: &Name| of.position(id.as_str()).is_some();
        let old = BTreeMap::from_iter(stored.outlets().filter(|(_, id)| !is_in(definition, id)));
        let new = definition.outlets().filter(|(_, id)| !is_in(stored, id));
        let moved = BTreeMap::from_iter(
            new.filter_map(|(asset, id)| Some(((*old.get(asset)?).clone(), id.clone()))),
        );
        // Two tasks that are merged have no common past.
        let is_single = |id: &Name| moved.values().filter(|it| *it == id).count() == 1;
        definition.task_aliases.0.extend(moved.clone().into_iter().filter(|(_, id)| is_single(id)));
    }
    if definition.asset_reads().next().is_some() {
        *definition = Outlets::with(state, (name, definition)).bound(definition);
    }
}

/// Refuses a workflow that reads an asset without exactly one producer.
pub(crate) fn check_reads(
    state: &State,
    caller: &Caller,
    (name, definition): (&Name, &Definition),
    is_checked: impl Fn(&AssetRead<'_>) -> bool,
) -> Result<(), ApiError> {
    let mut unbound = definition.asset_reads().filter(|it| it.task.is_none() && is_checked(it));
    let problem = unbound.find_map(|read| {
        Outlets::with(state, (name, definition)).problem(caller, &definition.namespace, &read)
    });
    problem.map_or(Ok(()), |it| refuse(format!("{name} reads {it}")))
}

/// Checks a workflow that is stored by itself. Only a deploy can rebind the readers of its assets.
pub(crate) fn check_alone(
    state: &State,
    caller: &Caller,
    (name, definition): (&Name, &Definition),
) -> Result<(), ApiError> {
    check_reads(state, caller, (name, definition), |_| true)?;
    let problem = asset_day::problem(definition, |it| state.latest_definition(it).map(|it| &**it));
    problem.map_or(Ok(()), |it| refuse(format!("{name} reads {it}")))?;
    let stored = state.workflows().keys().filter(|_| has_dated_load(definition));
    let stored = stored.filter_map(|it| Some((it, &**state.latest_definition(it)?)));
    let find = |it: &Name| {
        if it == name { Some(definition) } else { state.latest_definition(it).map(|it| &**it) }
    };
    check_rows(caller, stored.filter(|it| it.0 != name).chain([(name, definition)]), find)?;
    let stored = state.latest_definition(name).into_iter().flat_map(|it| it.outlets());
    if stored.map(|(asset, id)| (asset, definition.own_id(id))).eq(definition.outlets()) {
        return Ok(());
    }
    let outlets = Outlets::with(state, (name, definition));
    let others = state.workflows().keys().filter(|it| *it != name);
    for (other, stored) in others.filter_map(|it| Some((it, state.latest_definition(it)?))) {
        outlets.check_stored(caller, other, stored)?;
        if let Some(read) =
            stored.asset_reads().find(|it| is_moved(&outlets, it, &[(name, name, definition)]))
        {
            let (asset, other) = (read.asset, named(caller, other));
            return refuse(format!("{other} reads asset {asset}, so move it with `quorate apply`"));
        }
    }
    Ok(())
}

fn has_dated_load(definition: &Definition) -> bool {
    definition.tasks.iter().any(|it| *it.is_dated)
}

fn check_rows<'a>(
    caller: &Caller,
    mut readers: impl Iterator<Item = (&'a Name, &'a Definition)>,
    find: impl Fn(&Name) -> Option<&'a Definition>,
) -> Result<(), ApiError> {
    let problem = readers.find_map(|it| Some((it.0, dated_rows::problem(it, &find)?)));
    problem.map_or(Ok(()), |(name, it)| refuse(format!("{} reads {it}", named(caller, name))))
}

/// Whether an asset gets a producer that is not its present one under a new name. `changed` has the
/// stored name, the next name and the next version of some workflows.
fn is_moved(
    outlets: &Outlets<'_>,
    read: &AssetRead<'_>,
    changed: &[(&Name, &Name, &Definition)],
) -> bool {
    let next = outlets.own.get(read.asset).filter(|_| read.workflow.is_in(outlets.namespace));
    let (Some([(workflow, task)]), Some(bound)) = (next.map(Vec::as_slice), read.task) else {
        return false;
    };
    let stored = || Some((read.workflow, &**outlets.state.latest_definition(read.workflow)?));
    let now =
        changed.iter().find(|it| it.0 == read.workflow).map(|it| (it.1, it.2)).or_else(stored);
    now.is_none_or(|(name, definition)| (name, definition.own_id(bound)) != (workflow, task))
}

/// Binds all workflows of a deploy's namespace as they are after its last part, which gets the changes.
pub(crate) fn bind_all(state: &State, caller: &Caller, part: &mut Deploy) -> Result<(), ApiError> {
    bind(state, caller, part)?;
    let next = next_definitions(state, part);
    let find = |it: &Name| next.get(it).copied().or_else(|| state.latest_definition(it));
    check_rows(caller, next.iter().map(|(&name, &it)| (name, &**it)), |it| find(it).map(|it| &**it))
}

fn bind(state: &State, caller: &Caller, part: &mut Deploy) -> Result<(), ApiError> {
    let is_reader = |it: &Definition| it.asset_reads().next().is_some();
    let foreign = state.workflows().keys().filter(|it| !it.is_in(&part.namespace));
    let foreign = foreign
        .filter_map(|it| Some((it, state.latest_definition(it).filter(|it| is_reader(it))?)));
    let (foreign, next) = (Vec::from_iter(foreign), next_definitions(state, part));
    if foreign.is_empty() && !next.values().any(|it| is_reader(it)) {
        return Ok(());
    }
    let outlets =
        Outlets::of(state, &part.namespace, next.iter().map(|(&name, &it)| (name, &**it)));
    let changes = state.staged_workflows(part.draft).chain(&part.workflows);
    let changes = BTreeMap::from_iter(changes.map(|it| (&it.name, it)));
    let versions = changes
        .values()
        .filter_map(|it| Some((it.stored_name(), &it.name, &***next.get(&it.name)?)));
    let versions = Vec::from_iter(versions);
    for (name, stored) in foreign.into_iter().filter(|(name, _)| !changes.contains_key(name)) {
        outlets.check_stored(caller, name, stored)?;
        if let Some(read) = stored.asset_reads().find(|it| is_moved(&outlets, it, &versions)) {
            return refuse(format!(
                "a workflow of another namespace reads asset {}, so it can move only with `renamed_from`",
                read.asset
            ));
        }
    }
    let mut rebound = Vec::new();
    for (&name, &definition) in next.iter().filter(|(_, it)| is_reader(it)) {
        let change = changes.get(name).copied();
        if change.is_some_and(|it| matches!(it.content, Content::Whole(_))) {
            let mut reads = definition.asset_reads();
            let problem = reads.find_map(|it| outlets.problem(caller, &part.namespace, &it));
            problem.map_or(Ok(()), |it| refuse(format!("{name} reads {it}")))?;
        } else {
            outlets.check_stored(caller, name, definition)?;
        }
        let mut bound = outlets.bound(definition);
        let find = |it: &Name| next.get(it).copied().or_else(|| state.latest_definition(it));
        let is_new =
            |it: &Name| changes.get(it).is_some_and(|it| matches!(it.content, Content::Whole(_)));
        if (is_new(name) || bound.asset_reads().any(|it| is_new(it.workflow)))
            && let Some(problem) = asset_day::problem(&bound, |it| find(it).map(|it| &**it))
        {
            return refuse(format!("{} reads {problem}", named(caller, name)));
        }
        if bound == **definition {
            continue;
        }
        if let Some(Content::Bundle(bundle)) = change.map(|it| &it.content) {
            bound.bundle.0 = Some(*bundle);
        }
        let tag = || state.workflows().get(name).map(|it| it.tag()).unwrap_or_default();
        let change = change
            .cloned()
            .unwrap_or_else(|| WorkflowChange::new(name.clone(), tag(), Content::Same));
        if change.content != Content::Reinstated {
            rebound.push(WorkflowChange { content: Content::Whole(Arc::new(bound)), ..change });
        }
    }
    part.workflows.retain(|it| rebound.binary_search_by(|other| other.name.cmp(&it.name)).is_err());
    part.workflows.append(&mut rebound);
    Ok(())
}
