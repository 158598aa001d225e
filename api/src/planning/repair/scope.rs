//! Finds the dates that a repair examines, and orders them so that each follows those it reads.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::Range;
use std::sync::Arc;

use quorate_expression::Zone;
use quorate_model::plan::{Dates, DueSchedule};
use quorate_model::workflow::{Definition, Relation};
use quorate_model::{BACKFILL_TIMES_MAX, Date, Json, LogIndex, Name, ScheduleId, UnixMs};
use quorate_spec::Warning;
use quorate_wire::error::Code;
use quorate_wire::request::RepairRequest;
use quorate_wire::time::now;
use quorate_wire::view::AssetTask;

use super::Remark;
use super::unreadable;
use super::upstream::Recomputed;
use super::withdrawn::{self, Assumed};
use crate::planning::link::{Link, LinkKind};
use crate::planning::{latest, params};
use crate::resource::schedule::{point, zone_named};
use crate::server::body::invalid;
use crate::server::caller::Caller;
use crate::server::context::AppState;
use crate::server::error::{ApiError, no_such_workflow};
use crate::server::request::RequestContext;

/// The largest difference between two zones.
const ZONES_APART_MS: u64 = 26 * 3_600_000;

/// The latest version of a workflow.
pub(super) struct Workflow {
    pub(super) name: Name,
    pub(super) version: u32,
    pub(super) definition: Arc<Definition>,
    pub(super) links: Vec<Link>,
    /// The zone of `definition`, if it comes from a run.
    pub(super) taken_zone: Option<String>,
    /// The zone in which its dates are read and shown.
    zone: Option<String>,
}

impl Workflow {
    pub(super) fn new(
        name: Name,
        version: u32,
        definition: Arc<Definition>,
        zone: Option<String>,
    ) -> Self {
        let mut links = Link::in_zone(&definition, zone.as_deref());
        links.extend(Link::of_interval(&definition, zone.as_deref()));
        Self { name, version, links, definition, taken_zone: None, zone }
    }

    /// Returns the workflow in the zone that a date has taken, if there is one.
    pub(super) fn in_zone_of(
        &self,
        dates: &Dates<'_>,
        date: &Date,
    ) -> Result<Option<Self>, ApiError> {
        if !self.definition.conventions.shares_timezone {
            return Ok(None);
        }
        let frame = dates.frame((&self.name, &self.definition), date.at, None);
        let taken_zone = frame.map_err(unreadable)?.timezone;
        let found = self.definition.in_zone(taken_zone.as_deref()).map(Arc::new);
        let (name, zone) = (self.name.clone(), taken_zone.clone());
        Ok(found.map(|found| Self { taken_zone, ..Self::new(name, self.version, found, zone) }))
    }

    pub(super) fn zone(&self) -> Zone {
        zone_named(self.zone.as_deref())
    }

    /// Returns one link for each distinct window, because many tasks may have the same one.
    fn windows(&self) -> impl Iterator<Item = &Link> {
        let mut seen = BTreeSet::new();
        self.links
            .iter()
            .filter(move |link| seen.insert((&link.upstream, &link.window, link.is_trigger())))
    }
}

/// A date to examine.
pub(super) struct Target {
    pub(super) date: Date,
    /// The positions of the tasks that the request names.
    pub(super) requested: BTreeSet<usize>,
    /// Whether all failed, missing and stale tasks run, and not only those that others need.
    pub(super) is_whole: bool,
    /// Whether `date` has the runs of only one of several schedules.
    pub(super) is_per_schedule: bool,
}

impl Target {
    /// Splits a date that several schedules run with different parameters. Empty for other dates.
    pub(super) fn per_schedule(
        &self,
        app: &AppState,
        dates: &Dates<'_>,
        workflow: &Workflow,
    ) -> Result<Vec<Self>, ApiError> {
        let (at, schedules) = (self.date.at, &workflow.definition.schedules);
        let mut parts: Vec<(&Json, Date)> = Vec::new();
        for spec in schedules.iter().filter(|_| schedules.len() > 1) {
            let id = ScheduleId { workflow: workflow.name.clone(), name: spec.name.clone() };
            if let Some(found) = app.with_state(|state| DueSchedule::find(state, &id))
                && let Ok(ticks) = found.ticks()
                && ticks.next_included(UnixMs(at.0.saturating_sub(1))) == Some(at)
            {
                let head = &spec.head(schedules).name;
                let mut date = self.date.of_schedule(head);
                if date.since == at {
                    let frame = dates.frame((&workflow.name, &workflow.definition), at, Some(head));
                    date.since = frame.map_err(unreadable)?.since;
                }
                if parts.iter().all(|(_, known)| known.schedule != date.schedule) {
                    parts.push((&spec.params, date));
                }
            }
        }
        if parts.iter().all(|(params, _)| *params == parts[0].0) {
            return Ok(Vec::new());
        }
        let mut targets = Vec::new();
        for (_, date) in parts {
            let date = with_staleness(dates, &workflow.name, vec![date])?.remove(0);
            let (requested, is_whole) = (self.requested.clone(), self.is_whole);
            targets.push(Self { date, requested, is_whole, is_per_schedule: true });
        }
        Ok(targets)
    }

    pub(super) fn whole(date: Date) -> Self {
        Self { date, requested: BTreeSet::new(), is_whole: true, is_per_schedule: false }
    }
}

pub(super) type Targets = BTreeMap<Name, BTreeMap<UnixMs, Target>>;

pub(super) struct Scope {
    workflows: BTreeMap<Name, Workflow>,
    targets: Targets,
    /// The workflows whose dates are left out, because the caller may not repair them or one that they read.
    forbidden: BTreeSet<Name>,
}

impl Scope {
    pub(super) fn select(
        RequestContext { app, caller, .. }: &RequestContext,
        dates: &Dates<'_>,
        (name, producers, assumed): (Option<&Name>, &[AssetTask], &Assumed),
        request: &RepairRequest,
    ) -> Result<Self, ApiError> {
        let all: Vec<_> = app.with_state(|state| {
            // Another namespace repairs its own dates.
            let names = assumed.namespace.entries(state.workflows()).map(|(name, _)| name);
            let found = names.filter_map(|name| Some((name.clone(), latest::find(state, name)?)));
            found.map(|(name, it)| (state.zone_of(&it.1).map(str::to_owned), name, it)).collect()
        });
        let workflows = all.into_iter().map(|(zone, name, (version, definition))| {
            (name.clone(), Workflow::new(name, version, definition, zone))
        });
        let workflows: BTreeMap<Name, Workflow> = workflows.collect();
        if !assumed.automatic.is_empty() {
            let targets = super::stale::with_changed_rows((app, dates), &assumed.automatic)?;
            return Ok(Self { workflows, targets, forbidden: BTreeSet::new() });
        }
        let root = name
            .map(|name| workflows.get(name).ok_or_else(|| no_such_workflow(name)))
            .transpose()?;
        let follows_readers = request.downstream || name.is_none() || request.stale;
        let (mut targets, is_wide) = (Targets::new(), request.stale || !producers.is_empty());
        if is_wide {
            let roots = workflows.values().filter_map(|it| {
                let own = producers.iter().filter(|own| own.workflow == it.name);
                let tasks = Vec::from_iter(own.flat_map(|it| &it.task));
                let is_named = producers.is_empty() && name.is_none_or(|name| *name == it.name);
                (is_named && caller.may_read(&it.name) || !tasks.is_empty()).then_some((it, tasks))
            });
            targets = super::stale::select((app, dates), &workflows, roots.collect(), request)?;
        } else if let Some(since) = assumed.since {
            let mut names = name
                .map_or_else(|| assumed.withdrawals.keys().collect(), |it| BTreeSet::from([it]));
            let all = workflows.values().filter(|_| follows_readers);
            let uses =
                all.flat_map(|it| it.definition.named_workflows().map(|used| (&it.name, used)));
            names = withdrawn::with_users(names, &uses.collect::<Vec<_>>());
            for workflow in names.into_iter().filter_map(|it| workflows.get(it)) {
                let found = made_since(app, dates, (workflow, since), request)?;
                targets.extend((!found.is_empty()).then(|| (workflow.name.clone(), found)));
            }
        } else if let Some(root) = root {
            targets.insert(root.name.clone(), selected(dates, root, request)?);
        }
        let mut scope = Self { workflows, targets, forbidden: BTreeSet::new() };
        if follows_readers {
            scope.add_readers(dates, |link| request.downstream || is_wide && link.is_trigger())?;
        }
        if is_wide {
            scope.drop_forbidden(|name| caller.may_read(name) && caller.may_operate(app, name));
        }
        if !scope.targets.keys().all(|reader| caller.may_read(reader)) {
            return Err(caller.read_refusal(&format!(
                "all dependents of {}",
                name.map_or("the deploy", Name::as_str)
            )));
        }
        Ok(scope)
    }

    fn drop_forbidden(&mut self, is_allowed: impl Fn(&Name) -> bool) {
        self.targets.retain(|_, dates| !dates.is_empty());
        let names = self.targets.keys();
        let forbidden = names.filter(|name| !self.ancestors(name).into_iter().all(&is_allowed));
        self.forbidden = forbidden.cloned().collect();
        self.targets.retain(|name, _| !self.forbidden.contains(name));
    }

    /// Names the workflows that the caller may not repair, and the readers in other namespaces.
    pub(super) fn forbidden(
        &self,
        context: &RequestContext,
        repeated: &Recomputed,
    ) -> BTreeSet<Remark> {
        let foreign: Vec<Name> = context.app.with_state(|state| {
            let others = state
                .workflows()
                .keys()
                .filter(|it| !repeated.is_empty() && !self.workflows.contains_key(*it));
            let waits = |it: &Definition| {
                let awaited = it
                    .tasks
                    .iter()
                    .filter_map(|task| task.action.wait())
                    .flat_map(|it| it.dependencies());
                awaited.into_iter().any(|it| repeated.contains_key(&it.workflow))
            };
            others
                .filter(|it| state.latest_definition(it).is_some_and(|it| waits(it)))
                .cloned()
                .collect()
        });
        let shown = |name: &Name, other: &str| {
            if context.caller.may_read(name) { name.to_string() } else { other.to_owned() }
        };
        let own = self.forbidden.iter().map(|name| {
            let name = shown(name, "a workflow that you may not read");
            format!("the plan leaves out {name}, because you may not repair it or a workflow that it reads")
        });
        let foreign = foreign.iter().map(|name| {
            let name = shown(name, "a workflow");
            format!("{name} of another namespace becomes stale; run `quorate repair --stale` there")
        });
        own.chain(foreign).map(|it| (it, Some(Warning::ForbiddenRepair))).collect()
    }

    /// Returns the dates that have withdrawn results.
    pub(super) fn withdrawn(&self, dates: &Dates<'_>) -> BTreeMap<Name, Vec<UnixMs>> {
        let all = self.targets.iter().filter_map(|(name, targets)| {
            let own =
                targets.iter().filter(|(_, it)| !dates.withdrawn_tasks(name, &it.date).is_empty());
            let own = Vec::from_iter(own.map(|(&at, _)| at));
            (!own.is_empty()).then(|| (name.clone(), own))
        });
        all.collect()
    }

    /// Adds the dates that read the selected ones, directly or indirectly. A date without a run has
    /// read nothing yet, so it needs `with_missing`.
    fn add_readers(
        &mut self,
        dates: &Dates<'_>,
        with_missing: impl Fn(&Link) -> bool,
    ) -> Result<(), ApiError> {
        let times =
            self.targets.iter().map(|(name, it)| (name.clone(), it.keys().copied().collect()));
        let mut open: BTreeMap<Name, BTreeSet<UnixMs>> = times.collect();
        while let Some((upstream, times)) = open.pop_first() {
            let all = self.workflows.values();
            let links = all.flat_map(|reader| reader.windows().map(move |link| (reader, link)));
            for (reader, link) in links.filter(|(_, link)| link.upstream == upstream) {
                let known = self.targets.entry(reader.name.clone()).or_default();
                let mut found = readers(dates, reader, link, times.clone())?;
                found.retain(|date| {
                    !known.contains_key(&date.at) && (with_missing(link) || !date.runs.is_empty())
                });
                for date in with_staleness(dates, &reader.name, found)? {
                    open.entry(reader.name.clone()).or_default().insert(date.at);
                    known.insert(date.at, Target::whole(date));
                }
                check_count(self.targets.values().map(BTreeMap::len).sum())?;
            }
        }
        Ok(())
    }

    /// Returns the dates one workflow after the other. Workflows that read each other take turns.
    pub(super) fn in_order(&self) -> Vec<(&Workflow, &Target)> {
        let mut open = Vec::new();
        for (name, targets) in &self.targets {
            // A workflow has more ancestors than those it reads, and a cycle has the same ones.
            let ancestors = self.ancestors(name);
            let mut cycle = ancestors.iter().filter(|other| self.ancestors(other).contains(name));
            let rank = (ancestors.len(), cycle.next().copied());
            open.extend(targets.keys().map(|&at| (rank, at, name)));
        }
        open.sort_unstable();
        let mut stack: Vec<_> =
            open.into_iter().rev().map(|(_, at, name)| (name, at, false)).collect();
        let (mut seen, mut ordered) = (BTreeSet::new(), Vec::new());
        while let Some((name, at, is_ready)) = stack.pop() {
            let (workflow, target) = (&self.workflows[name], &self.targets[name][&at]);
            if is_ready {
                ordered.push((workflow, target));
            } else if seen.insert((name, at)) {
                stack.push((name, at, true));
                for link in workflow.windows().filter(|link| link.upstream != *name) {
                    let upstream = self.targets.get(&link.upstream).into_iter();
                    let read = upstream.flat_map(|all| all.range(link.span(at, target.date.since)));
                    stack.extend(read.rev().map(|(&at, _)| (&link.upstream, at, false)));
                }
            }
        }
        ordered
    }

    /// Returns a workflow and those of the repair that it reads, directly or indirectly.
    fn ancestors<'a>(&'a self, name: &'a Name) -> BTreeSet<&'a Name> {
        let (mut found, mut open) = (BTreeSet::new(), vec![name]);
        while let Some(name) = open.pop() {
            if self.targets.contains_key(name) && found.insert(name) {
                open.extend(self.workflows[name].links.iter().map(|link| &link.upstream));
            }
        }
        found
    }

    pub(super) fn workflow(&self, name: &Name) -> Option<&Workflow> {
        self.workflows.get(name)
    }

    /// Names the tasks whose links to the `repeated` tasks, or from them, the plan cannot follow.
    pub(super) fn links_left_out(&self, caller: &Caller, repeated: &Recomputed) -> Vec<Remark> {
        let mut warnings = Vec::new();
        let readable = self.workflows.values().filter(|it| caller.may_read(&it.name));
        for Workflow { name, definition, .. } in readable.filter(|_| !repeated.is_empty()) {
            let tasks = definition.tasks.iter().filter(|task| !task.disabled);
            for (id, link) in tasks.flat_map(|it| it.links.iter().map(|link| (&it.id, link))) {
                let other = link.workflow.as_ref();
                let runs =
                    || repeated.get(name).is_some_and(|it| it.values().any(|it| it.contains(id)));
                let is_unknown =
                    || link.read().is_none() && other.is_none_or(|it| repeated.contains_key(it));
                let target = other.map_or("a workflow that its code chooses", Name::as_str);
                match link.relation {
                    Relation::Starts if runs() => {
                        let rest =
                            link.seconds.map_or(", whose readers this plan cannot follow", |_| "");
                        warnings.push((format!(
                            "task {id} of {name} runs again, and starts {target}{rest}"
                        ), None));
                    }
                    Relation::WaitsFor if is_unknown() => warnings.push((format!(
                        "task {id} of {name} waits for {target}, on dates that this plan cannot \
                         follow; if they are affected, repair {name} with --task {id}"
                    ), Some(Warning::UnfollowedLink))),
                    Relation::Starts | Relation::WaitsFor | Relation::StartedBy => {}
                }
            }
        }
        warnings.dedup();
        warnings
    }

    /// Says what happens to the readers of `root` in a repair that does not include them.
    pub(super) fn readers_left_out(&self, caller: &Caller, root: &Name) -> BTreeSet<Remark> {
        let readable = self.workflows.values().filter(|reader| caller.may_read(&reader.name));
        let warnings = readable.flat_map(|Workflow { name, links, .. }| {
            links.iter().filter(|link| link.upstream == *root).map(move |link| {
                if link.is_trigger() {
                    let message = format!("the repaired dates trigger runs of {name}");
                    return (message, None);
                }
                let message = if matches!(link.kind, LinkKind::Start(_)) {
                    format!("{root} starts {name}; the downstream option repairs the readers of {name} too")
                } else if name == root {
                    format!("each date of {name} reads an earlier one; the downstream option repairs later dates too")
                } else {
                    format!("{name} reads {root}; the downstream option repairs those dates too")
                };
                (message, Some(Warning::ReadersLeftOut))
            })
        });
        warnings.collect()
    }
}

/// Returns the dates that a deploy has affected, within the range of the request.
fn made_since(
    app: &AppState,
    dates: &Dates<'_>,
    (workflow, since): (&Workflow, LogIndex),
    request: &RepairRequest,
) -> Result<BTreeMap<UnixMs, Target>, ApiError> {
    let found =
        withdrawn::affected(app, dates, (&workflow.name, since), range_of(workflow, request)?)?;
    Ok(found.into_iter().map(|date| (date.at, Target::whole(date))).collect())
}

/// Returns the range of a request in which both ends are optional.
pub(super) fn range_of(
    workflow: &Workflow,
    request: &RepairRequest,
) -> Result<Range<UnixMs>, ApiError> {
    let zone = workflow.zone();
    let from = request.from.as_ref().map(|it| point("from", it, zone.unix_ms(it))).transpose()?;
    let to = request.to.as_ref().map(|it| point("to", it, zone.end_unix_ms(it))).transpose()?;
    Ok(from.unwrap_or_default()..UnixMs(to.map_or(u64::MAX, |to| to.0.saturating_add(1))))
}

/// Returns the dates that the request names.
fn selected(
    dates: &Dates<'_>,
    root: &Workflow,
    request: &RepairRequest,
) -> Result<BTreeMap<UnixMs, Target>, ApiError> {
    let (zone, name) = (root.zone(), &root.name);
    let position = |field, id: &String| {
        let at = params::position(&root.definition, field, id)? as usize;
        if root.definition.tasks[at].disabled {
            return Err(invalid(field, format!("task {id} is disabled; enable it first")));
        }
        Ok(at)
    };
    let tasks = request.tasks.iter().map(|id| position("tasks", id));
    let tasks: BTreeSet<usize> = tasks.collect::<Result<_, ApiError>>()?;
    let mut cells: BTreeMap<UnixMs, Vec<Option<usize>>> = BTreeMap::new();
    check_count(request.cells.len())?;
    for cell in &request.cells {
        let task = cell.task.as_ref().map(|id| position("cells", id)).transpose()?;
        cells.entry(point("cells", &cell.date, zone.unix_ms(&cell.date))?).or_default().push(task);
    }
    let ranges = match (&request.from, &request.to, cells.is_empty()) {
        (Some(from), to, true) => {
            let to = to.as_ref().map(|to| point("to", to, zone.end_unix_ms(to))).transpose()?;
            vec![(point("from", from, zone.unix_ms(from))?, to.unwrap_or_else(now))]
        }
        (None, None, false) => cells.keys().map(|&at| (at, at)).collect(),
        _ => return Err(invalid("from", "set either a range with from, or cells")),
    };
    let mut found = Vec::new();
    for (from, to) in ranges {
        let listed = list(dates, name, from..UnixMs(to.0.saturating_add(1)))?;
        if listed.is_empty() {
            let (from, to) = (zone.date_time(from.0), zone.date_time(to.0));
            let detail = format!(
                "{name} has no runs or past scheduled times from {from} to {to}; list its dates \
                 with `quorate dates {name}`"
            );
            return Err(ApiError::new(Code::NoSuchInstant, detail));
        }
        found.extend(listed);
    }
    let target = |date: Date| {
        let cells = cells.get(&date.at).map_or(&[None][..], Vec::as_slice);
        let requested = tasks.iter().chain(cells.iter().flatten()).copied().collect();
        let is_whole = tasks.is_empty() && cells.contains(&None);
        (date.at, Target { requested, is_whole, ..Target::whole(date) })
    };
    Ok(with_staleness(dates, name, found)?.into_iter().map(target).collect())
}

/// Returns the dates of `reader` that read the upstream `times` through `link`.
fn readers(
    dates: &Dates<'_>,
    reader: &Workflow,
    link: &Link,
    mut times: BTreeSet<UnixMs>,
) -> Result<Vec<Date>, ApiError> {
    if link.is_trigger() {
        let mut starts = BTreeSet::new();
        for &at in &times {
            let period = dates.period_of((&reader.name, &reader.definition), &link.window, at);
            starts.extend(period.map_err(unreadable)?.map(|(period, _)| period.start));
        }
        let get = |at| dates.get(&reader.name, at).map_err(unreadable);
        return starts.into_iter().map(get).collect();
    }
    // In a workflow that reads its own past, each date passes the change on.
    let own_start = times.first().copied().filter(|_| link.upstream == reader.name);
    let mut range = own_start.map_or_else(|| link.readers(&times), |first| first..now());
    // A date keeps its zone, so its window may lie up to a day from that of the current zone.
    let keeps_zone = reader.definition.conventions.shares_timezone && link.has_zone();
    if keeps_zone && own_start.is_none() {
        let (start, end) = (range.start.0.saturating_sub(ZONES_APART_MS), range.end.0);
        range = UnixMs(start)..UnixMs(end.saturating_add(ZONES_APART_MS));
    }
    let mut found = Vec::new();
    for date in list(dates, &reader.name, range)? {
        let of = (&reader.name, &*reader.definition);
        let kept =
            if keeps_zone { dates.kept_zone(of, date.at).map_err(unreadable)? } else { None };
        let kept = kept.map(|zone| link.with_zone(zone));
        if kept.as_ref().unwrap_or(link).reads(date.at, date.since, &times) {
            times.extend(own_start.map(|_| date.at));
            found.push(date);
        }
    }
    Ok(found)
}

/// Lists the past dates in a range, oldest first.
fn list(dates: &Dates<'_>, name: &Name, range: Range<UnixMs>) -> Result<Vec<Date>, ApiError> {
    let range = range.start..range.end.min(now());
    if range.is_empty() {
        return Ok(Vec::new());
    }
    let mut found = dates.list(name, range, BACKFILL_TIMES_MAX + 1).map_err(unreadable)?;
    check_count(found.len())?;
    found.reverse();
    Ok(found)
}

pub(super) fn with_staleness(
    dates: &Dates<'_>,
    name: &Name,
    mut found: Vec<Date>,
) -> Result<Vec<Date>, ApiError> {
    if dates.mark_stale(name, &mut found).map_err(unreadable)? {
        return Ok(found);
    }
    Err(invalid("to", "these dates read too many upstream dates to check; use a shorter range"))
}

pub(super) fn check_count(count: usize) -> Result<(), ApiError> {
    if count > BACKFILL_TIMES_MAX {
        let why =
            format!("the repair covers more than {BACKFILL_TIMES_MAX} dates; use a shorter range");
        return Err(invalid("to", why));
    }
    Ok(())
}
