//! The map of calls, waits and triggers between workflows.
//!
//! A dependency is declared in the file of the dependent workflow. Only the files that the caller
//! may read are scanned, so the map reveals nothing that the caller could not read in those files.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::Bound;
use std::sync::Arc;

use quorate_model::workflow::{Action, Definition, Relation, Wait};
use quorate_model::{
    AssetCondition, Name, Run, RunId, RunSelection, ScheduleId, State, WorkflowUse,
};
use quorate_wire::error::Code;
use quorate_wire::time::Time;
use quorate_wire::view::{
    DependencyMapView, DependencyView, DependentView, LatestRunView, MappedWorkflowView, RunState,
};

use crate::backend::FinishedQuery;
use crate::resource::workflow;
use crate::server::caller::Caller;
use crate::server::context::AppState;
use crate::server::error::{ApiError, bad_query, no_such_workflow};
use crate::server::request::{Query, RequestContext};
use crate::server::response::{ApiResult, found};

/// Maximum workflows on a map. Each costs one read of the history.
const WORKFLOWS_MAX: usize = 200;

/// Maximum dependencies on a map.
const DEPENDENCIES_MAX: usize = 600;

const DEPTH_DEFAULT: usize = 2;
const DEPTH_MAX: usize = 10;

/// Workflows listed per lock acquisition, because the lock blocks apply.
const SCANNED_MAX: usize = 1_000;

/// The sizes of successive history reads in the search for the latest run. The first is enough
/// unless the newest run is unsaved or holds the items of a `for_each` task.
const HISTORY_READS: [usize; 3] = [1, 19, 980];

pub(super) async fn map(context: RequestContext) -> ApiResult {
    let query = context.query(&["workflow", "q", "depth", "stale"])?;
    let selection = Selection::of(&context.caller, query)?;
    context.refresh(query).await?;
    let index = context.app.applied();
    let (app, caller) = (Arc::clone(&context.app), context.caller.clone());
    let read = tokio::task::spawn_blocking(move || view(&app, &caller, &selection)).await;
    let broken = |error| ApiError::new(Code::Internal, format!("cannot build the map: {error}"));
    Ok(found(index, &read.map_err(broken)??))
}

/// The part of the map that a request asks for.
#[derive(Clone, Debug)]
enum Selection {
    /// Every workflow with a dependency or a dependent.
    All,
    /// The workflows within this many dependencies of one workflow, in either direction.
    Around(Name, usize),
    /// The same, around all workflows whose name contains this lower-case string.
    Matching(String, usize),
}

impl Selection {
    fn of(caller: &Caller, query: Query<'_>) -> Result<Self, ApiError> {
        let depth = query.parsed("depth")?.unwrap_or(DEPTH_DEFAULT);
        if !(1..=DEPTH_MAX).contains(&depth) {
            return Err(bad_query("depth", format!("must be between 1 and {DEPTH_MAX}")));
        }
        let piece = query.one("q")?.map(str::trim).filter(|piece| !piece.is_empty());
        let workflow = query.one("workflow")?.map(|text| caller.parse_name("workflow", text));
        match (workflow.transpose()?, piece) {
            (Some(_), Some(_)) => Err(bad_query("q", "cannot be combined with workflow")),
            (Some(name), None) => caller.check_readable(&name).map(|()| Self::Around(name, depth)),
            (None, Some(piece)) => Ok(Self::Matching(piece.to_lowercase(), depth)),
            (None, None) => Ok(Self::All),
        }
    }
}

/// The latest version of a readable workflow.
struct Stored {
    definition: Arc<Definition>,
    is_paused: bool,
}

/// The dependent workflow, the relation and the target.
type Dependency<'a> = (&'a Name, WorkflowUse, &'a Name);

/// The dependencies from and to each workflow that has any.
struct Adjacency<'a>(BTreeMap<&'a Name, Vec<Dependency<'a>>>);

/// Workflows in the order of their discovery, which is their priority on a full map.
#[derive(Default)]
struct Reached<'a> {
    order: Vec<&'a Name>,
    seen: BTreeSet<&'a Name>,
}

impl<'a> Reached<'a> {
    fn add(&mut self, name: &'a Name) {
        if self.seen.insert(name) {
            self.order.push(name);
        }
    }
}

impl<'a> Adjacency<'a> {
    fn of(stored: &'a BTreeMap<Name, Stored>) -> Self {
        let mut all: BTreeMap<&Name, Vec<Dependency<'_>>> = BTreeMap::new();
        let mut producers: BTreeMap<_, BTreeSet<&Name>> = BTreeMap::new();
        for (name, found) in stored {
            for asset in found.definition.tasks.iter().flat_map(|task| task.outlets.iter()) {
                producers.entry((name.namespace_str(), asset.as_str())).or_default().insert(name);
            }
        }
        for (name, found) in stored {
            let mut targets = targets(&found.definition);
            let conditions = found.definition.schedules.iter().flat_map(|it| it.assets.iter());
            for asset in conditions.flat_map(AssetCondition::assets) {
                let of = producers.get(&(name.namespace_str(), asset)).into_iter().flatten();
                targets.extend(of.map(|&producer| (WorkflowUse::TriggeredBy, producer)));
            }
            for (relation, target) in targets {
                all.entry(name).or_default().push((name, relation, target));
                if target != name {
                    all.entry(target).or_default().push((name, relation, target));
                }
            }
        }
        Self(all)
    }

    fn at(&self, name: &Name) -> &[Dependency<'a>] {
        self.0.get(name).map_or(&[], Vec::as_slice)
    }

    /// Adds `seeds` and the workflows within `depth` dependencies of them, nearest first.
    fn reach(
        &self,
        reached: &mut Reached<'a>,
        seeds: impl IntoIterator<Item = &'a Name>,
        depth: usize,
    ) {
        let mut begin = reached.order.len();
        seeds.into_iter().for_each(|seed| reached.add(seed));
        for _ in 0..depth {
            let end = reached.order.len();
            if begin == end {
                return;
            }
            for at in begin..end {
                for &(workflow, _, target) in self.at(reached.order[at]) {
                    reached.add(workflow);
                    reached.add(target);
                }
            }
            begin = end;
        }
    }

    /// Returns the dependencies among `names`. Each comes with the later of its two workflows, so
    /// that a prefix of the result covers a prefix of `names`.
    fn among(&self, names: &[&'a Name]) -> Vec<Dependency<'a>> {
        let (mut earlier, mut found) = (BTreeSet::new(), Vec::new());
        for &name in names {
            earlier.insert(name);
            let is_inside =
                |one: &&Dependency<'a>| earlier.contains(one.0) && earlier.contains(one.2);
            found.extend(self.at(name).iter().filter(is_inside).copied());
        }
        found
    }
}

/// Returns the workflows that a definition names, once for each relation.
fn targets(definition: &Definition) -> BTreeSet<(WorkflowUse, &Name)> {
    let mut targets = BTreeSet::new();
    for task in &definition.tasks {
        if let Action::Workflow(call) = &task.action {
            targets.insert((WorkflowUse::Calls, &call.workflow));
        }
        let awaited = task.action.wait().into_iter().flat_map(Wait::dependencies);
        targets.extend(awaited.map(|awaited| (WorkflowUse::WaitsFor, &awaited.workflow)));
        targets.extend(task.leading_links().filter_map(|link| {
            let relation = match link.relation {
                Relation::WaitsFor => WorkflowUse::WaitsFor,
                Relation::Starts => WorkflowUse::Calls,
                // The starting task has the link that the map shows.
                Relation::StartedBy => return None,
            };
            Some((relation, link.workflow.as_ref()?))
        }));
    }
    for trigger in &definition.triggers {
        for workflow in trigger.source.upstreams() {
            targets.insert((WorkflowUse::TriggeredBy, workflow));
        }
    }
    targets
}

fn readable_workflows(
    app: &AppState,
    is_readable: impl Fn(&Name) -> bool,
) -> BTreeMap<Name, Stored> {
    let (mut stored, mut from) = (BTreeMap::new(), Bound::<Name>::Unbounded);
    loop {
        let scan = |state: &State| {
            let rest = state.workflows().range::<Name, _>((from.as_ref(), Bound::Unbounded));
            let batch = rest.take(SCANNED_MAX).map(|(name, workflow)| {
                let definition = Arc::clone(state.definition(workflow.latest().1.definition));
                (name.clone(), Stored { definition, is_paused: workflow.pause.is_some() })
            });
            batch.collect::<Vec<_>>()
        };
        let batch = app.with_state(scan);
        let Some((last, _)) = batch.last() else { return stored };
        from = Bound::Excluded(last.clone());
        stored.extend(batch.into_iter().filter(|(name, _)| is_readable(name)));
    }
}

/// Returns the selected workflows, most relevant first.
fn select<'a>(
    caller: &Caller,
    stored: &'a BTreeMap<Name, Stored>,
    adjacency: &Adjacency<'a>,
    selection: &'a Selection,
) -> Result<Vec<&'a Name>, ApiError> {
    let mut reached = Reached::default();
    let names = adjacency.0.keys().copied().filter(|name| caller.lists_object(name));
    match selection {
        // One connected group at a time, so that the size limit cuts only the last group.
        Selection::All => {
            names.for_each(|name| adjacency.reach(&mut reached, [name], usize::MAX));
        }
        Selection::Around(name, depth) => {
            if !stored.contains_key(name) && adjacency.at(name).is_empty() {
                return Err(no_such_workflow(name));
            }
            adjacency.reach(&mut reached, [name], *depth);
        }
        Selection::Matching(piece, depth) => {
            let seeds = names.filter(|name| name.as_str().to_lowercase().contains(piece.as_str()));
            adjacency.reach(&mut reached, seeds, *depth);
        }
    }
    Ok(reached.order)
}

fn view(
    app: &AppState,
    caller: &Caller,
    selection: &Selection,
) -> Result<DependencyMapView, ApiError> {
    let is_named = |name: &Name| matches!(selection, Selection::Around(center, _) if name.is_in(&center.namespace()));
    let stored = readable_workflows(app, |name| {
        caller.may_learn_of(name) || (is_named(name) && caller.may_read(name))
    });
    let adjacency = Adjacency::of(&stored);
    let mut names = select(caller, &stored, &adjacency, selection)?;
    let (total_workflows, total_dependencies) = (names.len(), adjacency.among(&names).len());
    names.truncate(WORKFLOWS_MAX);
    let mut shown = adjacency.among(&names);
    shown.truncate(DEPENDENCIES_MAX);
    shown.sort_unstable();
    names.sort_unstable();
    let workflow = |name: &Name| {
        let found = stored.get(name);
        let omitted = adjacency.at(name).iter().filter(|one| shown.binary_search(one).is_err());
        let schedules = found.iter().flat_map(|it| &it.definition.schedules);
        let ids = schedules.map(|it| ScheduleId { workflow: name.clone(), name: it.name.clone() });
        let is_paused = |state: &State, id: &ScheduleId| {
            state.schedule(id).is_some_and(|it| it.pause.is_some())
        };
        Ok(MappedWorkflowView {
            paused_schedules: app
                .with_state(|state| ids.filter(|id| is_paused(state, id)).collect()),
            name: name.clone(),
            exists: (found.is_some() || caller.may_learn_of(name)).then_some(found.is_some()),
            paused: found.is_some_and(|found| found.is_paused),
            overdue: found.and_then(|_| app.with_state(|it| workflow::overdue(it, caller, name))),
            latest_run: if found.is_some() { latest_run(app, name)? } else { None },
            omitted: omitted.count(),
        })
    };
    let workflows = names.into_iter().map(workflow).collect::<Result<_, ApiError>>()?;
    let dependencies = shown.iter().map(|&(workflow, relation, target)| {
        let DependentView { workflow, relation } = DependentView::of(workflow.clone(), relation);
        DependencyView { workflow, relation, target: target.clone() }
    });
    let dependencies = dependencies.collect();
    Ok(DependencyMapView { workflows, dependencies, total_workflows, total_dependencies })
}

/// Returns the most recently created run that waits and triggers can see.
fn latest_run(app: &AppState, name: &Name) -> Result<Option<LatestRunView>, ApiError> {
    let counted = |id: RunId, run: &Run| {
        let (state, created_at) = (RunState::from(run), Time(run.created.at));
        run.standing().has_date().then_some(LatestRunView { id, state, created_at })
    };
    let order = |run: &LatestRunView| (run.created_at, run.id);
    let workflows = Some([name.clone()].into());
    let selection = RunSelection { workflows, children: true, ..RunSelection::default() };
    // Read live runs first. A run archived in between then appears in both, not in neither.
    let live = app.with_state(|state| {
        state.newest_runs(&selection, None).find_map(|(_, id)| counted(id, &state.runs()[&id]))
    });
    let workflows = vec![name.to_string()];
    let mut query = FinishedQuery { workflows, children: true, ..FinishedQuery::default() };
    for limit in HISTORY_READS {
        query.limit = limit;
        let batch = app.backend.finished_runs_skipping_for_each(&query)?;
        let finished = batch.iter().find_map(|found| counted(found.id, &found.run));
        if finished.is_some() || batch.len() < limit {
            return Ok(live.into_iter().chain(finished).max_by_key(order));
        }
        query.before = batch.last().map(|found| (found.run.created.at, found.id));
    }
    Ok(live)
}
