//! Lists the dependencies that would hold up the next run of a moved workflow.
//!
//! Each hour or day of a dependency's period needs a run that succeeded or is running, or a schedule
//! that will start one. A sub-workflow also runs on the schedules of its parents.

use std::collections::{BTreeMap, BTreeSet};

use quorate_client::{Client, DateQuery};
use quorate_expression::{Window, Zone};
use quorate_model::{DateState, Name, ScheduleId, UnixMs};
use quorate_wire::page::PAGE_LIMIT_MAX;
use quorate_wire::time::Time;
use quorate_wire::view::{DateView, WorkflowView};
use serde_json::Value;

use crate::session::connect::now_ms;
use crate::session::namespace;

/// A stored workflow.
pub(super) struct Stored {
    pub(super) view: WorkflowView,
    /// Its schedules that are active here, or that will be resumed because they are online there.
    pub(super) schedules: Vec<ScheduleId>,
}

pub(super) struct Check<'c> {
    pub(super) client: &'c Client,
    /// All workflows of the cluster, by full name.
    pub(super) stored: BTreeMap<Name, Stored>,
}

/// A dependency on the runs of a workflow.
struct Dependency<'t> {
    workflow: Name,
    task: Option<&'t str>,
    window: Window,
}

fn full_name(from: &Name, name: &Value) -> Option<Name> {
    Some(from.namespace().resolve(&Name::parse_full(name.as_str()?).ok()?))
}

impl Check<'_> {
    /// Returns one line for each dependency of a workflow that would not pass.
    pub(super) async fn blocked(&self, name: &Name) -> anyhow::Result<Vec<String>> {
        let Some(Stored { view, .. }) = self.stored.get(name) else { return Ok(Vec::new()) };
        let (zone, mut lines) = (Zone::named(&view.timezone).unwrap_or_default(), Vec::new());
        for task in view.tasks.iter().filter(|task| task.kind == "wait" && !task.disabled) {
            let at = self.next_time(name, now_ms()).await?.unwrap_or_else(now_ms);
            let reasons = self.unmet(&task.params, (name, at, &zone)).await?;
            lines.extend(reasons.iter().map(|why| format!("{name}: task {} {why}", task.id)));
        }
        Ok(lines)
    }

    async fn unmet(&self, term: &Value, run: (&Name, u64, &Zone)) -> anyhow::Result<Vec<String>> {
        let mut reasons = Vec::new();
        for part in term["all"].as_array().or_else(|| term["any"].as_array()).into_iter().flatten()
        {
            let found = Box::pin(self.unmet(part, run)).await?;
            if found.is_empty() && term["any"].is_array() {
                return Ok(found);
            }
            reasons.extend(found);
        }
        let window = term["logical_time"].as_str().and_then(Window::read);
        if let Some((workflow, window)) = full_name(run.0, &term["workflow"]).zip(window)
            && term["state"] == "succeeded"
        {
            let dependency = Dependency { workflow, task: term["task"].as_str(), window };
            reasons.extend(self.gaps(&dependency, run).await?);
        }
        Ok(reasons)
    }

    async fn gaps(
        &self,
        dependency: &Dependency<'_>,
        (_, at, zone): (&Name, u64, &Zone),
    ) -> anyhow::Result<Vec<String>> {
        let workflow = &dependency.workflow;
        if !self.stored.contains_key(workflow) {
            return Ok(vec![format!("would fail: {workflow} is not in the cluster")]);
        }
        let (mut missing, mut failed) = (Vec::new(), Vec::new());
        for (from, to) in dependency.window.stretches(at, zone) {
            let now = now_ms();
            if to > now && self.next_time(workflow, from.max(now)).await?.is_some_and(|it| it < to)
            {
                continue;
            }
            let date = self.latest(dependency, from, to).await?;
            let state = date.and_then(|date| match dependency.task {
                Some(id) => date.tasks.iter().find(|it| it.id.as_str() == id).map(|it| it.state),
                None => Some(date.state),
            });
            let start = zone.date_time(from).chars().take(16).collect::<String>();
            match state.unwrap_or(DateState::Missing) {
                DateState::Succeeded | DateState::Running => {}
                DateState::Failed => failed.push(start),
                DateState::Missing | DateState::Incomplete => missing.push(start),
            }
        }
        let has_schedule = self.next_time(workflow, now_ms()).await?.is_some();
        let cause = if has_schedule { "has no run" } else { "has no active schedule, and no run" };
        let line = |starts: &[String], text: String| {
            let (first, more) = starts.split_first()?;
            let more =
                if more.is_empty() { String::new() } else { format!(" and {} more", more.len()) };
            Some(format!("{text} for {first}{more}"))
        };
        let missing = line(&missing, format!("would wait: {workflow} {cause}"));
        Ok(missing
            .into_iter()
            .chain(line(&failed, format!("would not pass: {workflow} failed")))
            .collect())
    }

    /// The last date in a range that has a run.
    async fn latest(
        &self,
        dependency: &Dependency<'_>,
        from: u64,
        to: u64,
    ) -> anyhow::Result<Option<DateView>> {
        let mut query = DateQuery {
            from: Some(Time(UnixMs(from)).to_string()),
            to: Some(Time(UnixMs(to - 1)).to_string()),
            states: ["succeeded", "failed", "running", "incomplete"].map(str::to_owned).into(),
            tasks: dependency.task.is_some(),
            limit: Some(PAGE_LIMIT_MAX),
            ..DateQuery::default()
        };
        let client = namespace::owner(self.client, &dependency.workflow);
        loop {
            let page = client.dates(dependency.workflow.as_str(), &query).await?;
            query.page_token = page.next_page_token;
            let found = page.items.into_iter().find(|date| date.logical_time.0.0 < to);
            if found.is_some() || query.page_token.is_none() {
                return Ok(found);
            }
        }
    }

    /// The first time from `from` on at which a schedule starts a workflow or one of its parents.
    async fn next_time(&self, name: &Name, from: u64) -> anyhow::Result<Option<u64>> {
        let (mut open, mut seen, mut times) = (vec![name], BTreeSet::from([name]), Vec::new());
        while let Some(name) = open.pop() {
            for id in self.stored.get(name).into_iter().flat_map(|it| &it.schedules) {
                let client = namespace::owner(self.client, name);
                let page = client.next_instants(id, Some(Time(UnixMs(from))), 1).await?;
                times.extend(page.items.first().map(|next| next.at.0.0));
            }
            let parents = self.stored.iter().filter(|(parent, Stored { view, .. })| {
                let mut calls =
                    view.tasks.iter().filter(|it| it.kind == "workflow" && !it.disabled);
                calls.any(|call| full_name(parent, &call.params["name"]).as_ref() == Some(name))
            });
            open.extend(parents.map(|(parent, _)| parent).filter(|parent| seen.insert(parent)));
        }
        Ok(times.into_iter().min())
    }
}
