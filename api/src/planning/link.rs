//! Links between workflows: which dates of one workflow read which dates of another.

use std::collections::BTreeSet;
use std::ops::Range;

use quorate_model::plan::{is_previous, window_ranges};
use quorate_model::workflow::{Definition, EventSource, ExpectedResult, Relation};
use quorate_model::{Name, UnixMs};

/// No window on another workflow reaches further from its logical date than this.
const REACH_MS: u64 = 70 * 24 * 3_600_000;

/// A wait, a workflow trigger, or an entry of a task's `links`.
#[derive(Clone, Debug)]
pub(crate) struct Link {
    pub(crate) upstream: Name,
    pub(crate) window: String,
    timezone: Option<String>,
    pub(crate) kind: LinkKind,
}

#[derive(Clone, Debug)]
pub(crate) enum LinkKind {
    /// The position of the waiting task, and the upstream task that it names.
    Wait(usize, Option<Name>),
    /// The position of the trigger, and the upstream task that it names.
    Trigger(usize, Option<Name>),
    /// The upstream task whose code starts the run.
    Start(Option<Name>),
}

impl Link {
    /// Lists the links to the workflows that `definition` reads. A trigger on failures reads no
    /// results, so it is left out.
    pub(crate) fn all(definition: &Definition) -> Vec<Self> {
        Self::in_zone(definition, definition.timezone.as_deref())
    }

    /// Like [`all`](Self::all), for a workflow that takes its zone from others.
    pub(crate) fn in_zone(definition: &Definition, zone: Option<&str>) -> Vec<Self> {
        let link = |upstream: &Name, window: &str, kind| {
            let (window, timezone) = (window.to_owned(), zone.map(str::to_owned));
            Self { upstream: upstream.clone(), window, timezone, kind }
        };
        let mut links = Vec::new();
        for (at, task) in definition.tasks.iter().enumerate().filter(|(_, task)| !task.disabled) {
            for read in task.wait().into_iter().flat_map(|wait| wait.dependencies()) {
                let kind = LinkKind::Wait(at, read.task.clone());
                links.push(link(&read.workflow, &read.window, kind));
            }
            for declared in task.leading_links() {
                let kind = if declared.relation == Relation::StartedBy {
                    LinkKind::Start(declared.task.clone())
                } else {
                    LinkKind::Wait(at, declared.task.clone())
                };
                links.extend(declared.read().map(|(name, window)| link(name, &window, kind)));
            }
        }
        for (at, trigger) in definition.triggers.iter().enumerate() {
            let window = match &trigger.source {
                EventSource::Runs { wanted: ExpectedResult::Failed, .. }
                | EventSource::Webhook { .. }
                | EventSource::File { .. } => continue,
                EventSource::Runs { .. } => "same",
                EventSource::AllRuns { window, .. } => window.as_str(),
            };
            let upstreams = trigger.source.upstreams().iter();
            links.extend(
                upstreams
                    .map(|name| link(name, window, LinkKind::Trigger(at, trigger.task.0.clone()))),
            );
        }
        links
    }

    /// Lists the links to the upstream dates in the data interval of an `all` trigger. These fire no
    /// trigger for the date, so its first tasks count as waiting for them.
    pub(crate) fn of_interval(definition: &Definition, zone: Option<&str>) -> Vec<Self> {
        let mut links = Vec::new();
        for trigger in &definition.triggers {
            let Some(window) = definition.interval_window(trigger) else {
                continue;
            };
            let tasks = definition.tasks.iter().enumerate();
            for (at, _) in
                tasks.filter(|(_, it)| it.needs.is_empty() && it.hook.is_none() && !it.disabled)
            {
                links.extend(trigger.source.upstreams().iter().map(|upstream| Self {
                    upstream: upstream.clone(),
                    window: window.to_owned(),
                    timezone: zone.map(str::to_owned),
                    kind: LinkKind::Wait(at, None),
                }));
            }
        }
        links
    }

    pub(crate) fn is_trigger(&self) -> bool {
        matches!(self.kind, LinkKind::Trigger(..))
    }

    /// Whether the window can depend on the zone.
    pub(crate) fn has_zone(&self) -> bool {
        self.window != "same" && !is_previous(&self.window)
    }

    pub(crate) fn with_zone(&self, zone: String) -> Self {
        Self { timezone: Some(zone), ..self.clone() }
    }

    /// Returns the upstream times that the date `at` reads. Its data interval starts at `since`.
    pub(crate) fn span(&self, at: UnixMs, since: UnixMs) -> Range<UnixMs> {
        let ranges = window_ranges(&self.window, at, since, self.timezone.as_deref());
        let bounds = ranges.first().zip(ranges.last());
        bounds.map_or(UnixMs(0)..UnixMs(0), |(first, last)| first.start..last.end)
    }

    /// Whether the date `at` reads one of the upstream `times`.
    pub(crate) fn reads(&self, at: UnixMs, since: UnixMs, times: &BTreeSet<UnixMs>) -> bool {
        times.range(self.span(at, since)).next().is_some()
    }

    /// Returns a range that holds every date which reads one of the upstream `times`.
    pub(crate) fn readers(&self, times: &BTreeSet<UnixMs>) -> Range<UnixMs> {
        let Some((&first, &last)) = times.first().zip(times.last()) else {
            return UnixMs(0)..UnixMs(0);
        };
        earliest_near(first, |at| self.span(at, at).end > first)..earliest_near(last, |at| {
            self.span(at, at).start > last
        })
    }
}

/// Bisects for the first time at which `holds` is true. A window never moves back as time passes.
fn earliest_near(center: UnixMs, holds: impl Fn(UnixMs) -> bool) -> UnixMs {
    let (mut low, mut high) =
        (center.0.saturating_sub(REACH_MS), center.0.saturating_add(REACH_MS));
    while low < high {
        let middle = low.midpoint(high);
        if holds(UnixMs(middle)) {
            high = middle;
        } else {
            low = middle + 1;
        }
    }
    UnixMs(low)
}
