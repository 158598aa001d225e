//! Checks the waits and triggers of workflows against their upstream workflows, before a deploy.

use std::collections::{BTreeMap, BTreeSet};
use std::iter::repeat;

use quorate_client::{Client, Error};
use quorate_expression::Zone;
use quorate_model::workflow::{Action, Definition, Dependency};
use quorate_model::{Name, Namespace, Settings, UnixMs};
use quorate_spec::idle_wait::is_always_empty;
use quorate_spec::{Parsed, Warning};
use quorate_wire::view::forecast;

use super::workflow;
use crate::session::accepted::{Mistakes, warn_about};
use crate::session::connect::now_ms;
use crate::session::project::LocalWorkflow;

/// The longest chain of triggers that is followed to a schedule.
const CHAIN_MAX: usize = 16;

/// How many scheduled times are compared. For a daily schedule, they cover both clock changes.
const SAMPLE: usize = 366;

/// The workflows of the client's namespace, as they are after the deploy.
struct Known<'a> {
    client: &'a Client,
    local: BTreeMap<&'a Name, &'a Definition>,
    stored: BTreeMap<Name, Found>,
}

#[derive(Clone)]
enum Found {
    Missing,
    /// The workflow is private, or this release cannot read its file.
    Opaque,
    Stored(Box<Definition>),
}

impl Known<'_> {
    async fn fetch(&mut self, name: &Name) -> Result<(), Error> {
        if self.local.contains_key(name) || self.stored.contains_key(name) {
            return Ok(());
        }
        let is_own = name.is_in(self.client.namespace());
        let mut found = if is_own { workflow::find(self.client, name).await } else { Ok(None) };
        if is_own
            && matches!(found, Ok(None))
            && let Some(renamed) = self.client.deployed_workflows(vec![name.clone()]).await?.pop()
        {
            found = workflow::find(self.client, &renamed.name).await;
        }
        let found = match found {
            Ok(Some(view)) => match view.outline() {
                Some(mut definition) => {
                    definition.place_in(&name.namespace());
                    Found::Stored(Box::new(definition))
                }
                None => Found::Opaque,
            },
            Ok(None) if is_own => Found::Missing,
            Ok(None) => Found::Opaque,
            Err(error) if error.status() == Some(403) => Found::Opaque,
            Err(error) => return Err(error),
        };
        self.stored.insert(name.clone(), found);
        Ok(())
    }

    fn get(&self, name: &Name) -> Option<&Definition> {
        match self.stored.get(name) {
            Some(Found::Stored(definition)) => Some(definition),
            Some(Found::Missing | Found::Opaque) => None,
            None => self.local.get(name).copied(),
        }
    }

    /// Returns the zone of a workflow's dates, and the workflow whose schedules give their times.
    async fn source(&mut self, name: &Name) -> Result<Option<(Option<String>, Name)>, Error> {
        let (mut name, mut zone) = (name.clone(), None);
        for _ in 0..CHAIN_MAX {
            self.fetch(&name).await?;
            let Some(definition) = self.get(&name) else { break };
            zone = zone.or_else(|| (!definition.takes_zone()).then(|| definition.timezone.clone()));
            if !definition.schedules.is_empty() {
                return Ok(Some((zone.flatten(), name)));
            }
            let mut upstreams = definition.triggers.iter().flat_map(|it| it.source.upstreams());
            let Some(next) = upstreams.next() else { break };
            name = next.clone();
        }
        Ok(None)
    }
}

/// Binds waits and triggers to the assets that these files produce, as the cluster is going to. An
/// unchanged file then equals its stored version.
pub(super) fn bind_assets(workflows: &mut [LocalWorkflow]) {
    let mut producers = BTreeMap::new();
    for Parsed { name, definition, .. } in workflows.iter().map(|it| &it.parsed) {
        for (asset, task) in definition.outlets() {
            let entry = producers.entry((name.namespace(), asset.to_owned()));
            entry.and_modify(|it| *it = None).or_insert_with(|| Some((name.clone(), task.clone())));
        }
    }
    let find = |namespace: &Namespace, asset: &str| {
        producers.get(&(namespace.clone(), asset.to_owned()))?.clone()
    };
    workflows.iter_mut().for_each(|it| it.parsed.definition.bind_assets(find));
}

/// Refuses the triggers that can never fire, and the waits that would end too early or never.
pub(crate) async fn check(client: &Client, files: &[&Parsed]) -> anyhow::Result<()> {
    let local = files.iter().map(|it| (&it.name, &it.definition)).collect();
    let mut known = Known { client, local, stored: BTreeMap::new() };
    let mut mistakes = Mistakes::default();
    for Parsed { name, definition, .. } in files {
        // The cluster finds the producers of the assets that are not among these files.
        for spec in definition.triggers.iter().filter(|it| it.asset.is_none() || it.task.is_some())
        {
            for upstream in spec.source.upstreams() {
                known.fetch(upstream).await?;
                let lacks_task = |task: &&Name| {
                    known.get(upstream).is_some_and(|it| it.position(task.as_str()).is_none())
                };
                let lacking = match spec.task.as_ref().filter(lacks_task) {
                    Some(task) => Some(format!("task {task} of {upstream}")),
                    None => matches!(known.stored.get(upstream), Some(Found::Missing))
                        .then(|| format!("workflow {upstream}")),
                };
                if let Some(lacking) = lacking {
                    let line = format!(
                        "{name} is triggered by {lacking}, which does not exist; correct the name, \
                         or apply that workflow first"
                    );
                    mistakes.add(name, Warning::MissingUpstream, line);
                }
                let inherits = definition.takes_zone() && spec.source.upstreams().len() == 1;
                if !inherits {
                    note_other_day(&mut known, (name, definition), upstream).await?;
                }
            }
        }
        check_waits(&mut known, (name, definition), &mut mistakes).await?;
    }
    Ok(mistakes.refuse()?)
}

async fn check_waits(
    known: &mut Known<'_>,
    (name, definition): (&Name, &Definition),
    mistakes: &mut Mistakes,
) -> Result<(), Error> {
    let waits = definition.tasks.iter().filter_map(|task| Some((&task.id, task.wait()?)));
    let all = Vec::from_iter(waits.flat_map(|(id, it)| it.dependencies().zip(repeat(id))));
    let mut seen = BTreeSet::from([name]);
    let bound = all.into_iter().filter(|(it, _)| it.asset.is_none() || it.task.is_some());
    for (Dependency { workflow, task, window, .. }, id) in bound {
        known.fetch(workflow).await?;
        let Some(upstream) = known.get(workflow) else { continue };
        let waits = format!("task {id} of {name} waits for");
        if let Some(task) = task.as_ref().filter(|it| upstream.position(it.as_str()).is_none()) {
            let line = format!("{waits} task {task} of {workflow}, which does not exist");
            mistakes.add(name, Warning::MissingAwaitedTask, line);
        }
        let is_scheduled = workflow != name && !definition.schedules.is_empty();
        if is_scheduled && is_always_empty(definition, window, upstream) {
            let line = format!(
                "{waits} {workflow} in the window {window}, which never holds a scheduled time of \
                 {workflow}; choose another `logical_time`"
            );
            mistakes.add(name, Warning::EmptyWaitWindow, line);
        }
        if seen.insert(workflow) {
            check_calls(known, name, workflow, mistakes).await?;
        }
    }
    Ok(())
}

async fn note_other_day(
    known: &mut Known<'_>,
    (name, definition): (&Name, &Definition),
    upstream: &Name,
) -> Result<(), Error> {
    let Some((theirs, owner)) = known.source(upstream).await? else { return Ok(()) };
    let mut ours = definition.timezone.clone();
    let others = definition.triggers.iter().flat_map(|it| it.source.upstreams());
    for other in others.filter(|_| definition.takes_zone()).collect::<Vec<_>>() {
        if ours.is_none() {
            ours = known.source(other).await?.and_then(|(zone, _)| zone);
        }
    }
    let Some(scheduled) = known.get(&owner).filter(|_| ours != theirs) else { return Ok(()) };
    let [ours, theirs] = [ours, theirs].map(|it| it.unwrap_or_else(|| "UTC".to_owned()));
    let day = |zone: &str, at: UnixMs| {
        let mut time = Zone::named(zone).unwrap_or_default().date_time(at.0);
        time.truncate("2026-11-20".len());
        time
    };
    let coming = forecast(scheduled, &Settings::default(), UnixMs(now_ms()), SAMPLE);
    let times = coming.iter().flat_map(|it| &it.next).map(|it| it.at.0);
    let mut days = times.map(|at| (day(&theirs, at), day(&ours, at)));
    if let Some((there, here)) = days.find(|(there, here)| there != here) {
        let line = format!(
            "{name} is in {ours}, so the day {there} of {upstream} triggers its day {here}; set \
             `timezone: {theirs}` in {name}"
        );
        warn_about(name, Warning::TriggerZoneDiffers, line);
    }
    Ok(())
}

/// A wait cannot know how many calls a date of a sub-workflow is going to get.
async fn check_calls(
    known: &mut Known<'_>,
    name: &Name,
    upstream: &Name,
    mistakes: &mut Mistakes,
) -> Result<(), Error> {
    if !known.get(upstream).is_some_and(|it| it.schedules.is_empty() && it.triggers.is_empty()) {
        return Ok(());
    }
    let stored = known.client.workflow_dependents(upstream.as_str()).await.unwrap_or_default();
    let mut callers = Vec::from_iter(stored.into_iter().map(|it| it.workflow));
    callers.extend(known.local.keys().map(|&name| name.clone()));
    callers.sort_unstable();
    callers.dedup();
    let (mut count, mut names) = (0, Vec::new());
    for caller in &callers {
        known.fetch(caller).await?;
        // Only a caller with dates of its own is sure to call for a date that the wait reads.
        let dated = known.get(caller).filter(|it| it.schedules.len() + it.triggers.len() > 0);
        let tasks = dated.into_iter().flat_map(|it| &it.tasks);
        let calls = tasks
            .filter(|it| matches!(&it.action, Action::Workflow(it) if it.workflow == *upstream));
        let calls: usize = calls.map(|task| if task.for_each.is_some() { 2 } else { 1 }).sum();
        count += calls;
        names.extend((calls > 0).then_some(caller.as_str()));
    }
    if count > 1 {
        let line = format!(
            "{name} waits for {upstream}, which is called several times, so the first call would \
             end the wait; wait for its caller instead: {}",
            names.join(", ")
        );
        mistakes.add(name, Warning::WaitForSubWorkflow, line);
    }
    Ok(())
}
