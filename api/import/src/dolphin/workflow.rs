//! Converts one workflow: its parameters, its schedule and the settings of its runs.

use std::collections::{BTreeMap, BTreeSet, HashMap};

use quorate_model::workflow::validate::CATCH_UP_MAX;
use quorate_spec::Diagnostic;

use super::catalog::{Catalog, Entry};
use super::context::{Context, Shared};
use super::environment::{self, is_default_group};
use super::graph::Graph;
use super::model::Schedule;
use super::scope::Scope;
use super::task::{self, priority};
use super::text::{self, Text};
use crate::names;
use crate::output::{Draft, Notes};
use crate::report::{Finding, NeedKind};
use crate::yaml::{Map, Yaml, duration, overlapping};

/// How often a workflow is converted again without the tasks that fail validation.
const ROUNDS_MAX: usize = 3;

/// The editor ends a schedule a hundred years ahead by default, which stands for no end.
const NO_END: &str = "2100";

/// Converts a workflow. A task that does not validate is replaced with one that fails, because one
/// invalid file would keep the whole project from being applied.
pub(super) fn convert<'a>(
    catalog: &Catalog<'a>,
    entry: &Entry<'a>,
    shared: &mut Shared<'a>,
) -> Result<Draft, String> {
    if entry.workflow.tasks.is_empty() {
        return Err("it has no tasks".to_owned());
    }
    let graph = Graph::new(entry)?;
    let mut refused = HashMap::new();
    let mut round = 0;
    loop {
        let context = Context {
            catalog,
            entry,
            workflow: entry.workflow,
            graph: &graph,
            shared,
            notes: Notes::default(),
            files: BTreeMap::new(),
            listed: BTreeSet::new(),
            vars: Map::new(),
            producers: HashMap::new(),
            branches: HashMap::new(),
            conditional: BTreeSet::new(),
            uses_time: false,
            scope: Scope::default(),
        };
        let draft = context.draft(&refused);
        let count = refused.len();
        for error in diagnostics(&draft.document).iter().filter(|one| one.is_fatal()) {
            let position = error.pointer.strip_prefix("/tasks/").and_then(|p| p.split('/').next());
            let at = position.and_then(|at| graph.order.get(at.parse::<usize>().ok()?));
            if let Some(&at) = at {
                refused.entry(at).or_insert_with(|| error.message.clone());
            }
        }
        round += 1;
        if refused.len() == count || round > ROUNDS_MAX {
            return Ok(draft);
        }
    }
}

/// The DolphinScheduler API looks for this text in stored files, so do not reword it.
pub(super) fn shadow_comment(name: &str) -> String {
    format!("A task has its own value for `{}`.", names::identifier(name))
}

fn diagnostics(document: &Map) -> Vec<Diagnostic> {
    let parsed = quorate_spec::parse(&document.to_document(), Some("imported"));
    parsed.map_or_else(|found| found, |parsed| parsed.warnings)
}

impl Context<'_, '_> {
    fn draft(mut self, refused: &HashMap<usize, String>) -> Draft {
        let (workflow, entry) = (self.workflow, self.entry);
        let no_schedule = Schedule::default();
        let schedule = workflow.schedule.as_ref().unwrap_or(&no_schedule);
        self.report_origin();
        self.find_producers();
        let params = self.params();
        let (tasks, mut defaults, shares_zone) = task::convert_all(&mut self, schedule, refused);
        let outputs = self.run_outputs();

        let mut document = Map::new().with("name", &entry.name);
        document.set_nonempty("description", text::redact(workflow.description.trim()));
        // The DolphinScheduler API refuses to start a workflow with this label.
        let offline = workflow.offline.then(|| Map::new().with("dolphinscheduler", "offline"));
        document.set_nonempty("labels", offline);
        let timezone = self.timezone(schedule);
        let times = self.schedule(schedule, timezone);
        let catch_up = (!times.is_empty()).then(|| self.catch_up());
        // Without a schedule or a zone, a workflow would take the zone of its parent.
        let timezone = timezone.filter(|zone| *zone != "UTC" || shares_zone && times.is_empty());
        // A backfill through the API takes the newest crontab, also for the dates before a change.
        let uses_newest_times = self.catalog.installation.is_live && !times.is_empty();
        document.set_nonempty("schedule", times);
        document.set_nonempty("catchup", catch_up);
        document.set_nonempty("share_intervals", uses_newest_times.then_some(false));
        document.set_nonempty("timezone", timezone);
        document.set_nonempty("share_timezone", (!shares_zone).then_some(false));
        self.run_settings(schedule, &mut document);
        self.shadowed().iter().for_each(|name| document.comment(&shadow_comment(name)));
        document.set_nonempty("params", params);
        document.set_nonempty("vars", std::mem::take(&mut self.vars));
        document.set_nonempty("files", self.listed.iter().collect::<Vec<_>>());
        defaults.set_nonempty("group", self.worker_group(&schedule.worker_group));
        // DolphinScheduler starts the tasks of a lost worker again, also those without retries.
        defaults.set("on_lost", "retry");
        document.set("defaults", defaults);
        document.set("tasks", tasks);
        document.set_nonempty("outputs", outputs);
        document.set("origin", self.origin());
        Draft {
            source: workflow.source.clone(),
            original: workflow.name.clone(),
            name: entry.name.clone(),
            folder: entry.home.clone(),
            namespace: entry.home.clone(),
            document,
            files: self.files,
            notes: self.notes,
        }
    }

    /// The names that a task sets itself, so that the value of a start would not reach it.
    fn shadowed(&self) -> BTreeSet<String> {
        let locals = self.workflow.tasks.iter().flat_map(super::catalog::locals);
        let own = locals.filter(|it| {
            let yields = !self.prefers_start() || self.start_param(&it.name).is_some();
            it.value != format!("${{{}}}", it.name) && !(it.out && it.value.is_empty() && yields)
        });
        own.map(|param| param.name).collect()
    }

    /// Reports what the readers found, and what only the original knew.
    fn report_origin(&mut self) {
        let (workflow, entry) = (self.workflow, self.entry);
        for (level, code, reason) in &workflow.notes {
            let task = code.as_deref().and_then(|code| entry.task(code));
            let task = task.map(|at| entry.ids[at].clone());
            self.notes.findings.push(Finding { level: *level, task, reason: reason.clone() });
        }
        self.report_unknown(&workflow.unknown);
        if entry.name != workflow.name {
            self.note(format!("renamed from {:?}", workflow.name));
        }
        if let Some(source) = entry.rival {
            self.needs_work(format!(
                "{source} has another version of this workflow; keep only one of them"
            ));
        }
        for source in &entry.copies {
            self.note(format!("{source} has the same definition, which was imported once"));
        }
        if workflow.offline {
            self.note("the workflow was offline; only DolphinScheduler's API refuses to start it");
        }
        for &(before, after) in &self.graph.added {
            let reason = format!("it now waits for {}, whose state it tests", entry.ids[before]);
            self.notes.changed(Some(&entry.ids[after]), reason);
        }
    }

    fn params(&mut self) -> Map {
        let (workflow, entry) = (self.workflow, self.entry);
        let mut params = Map::new();
        for param in &workflow.params {
            let name = &param.name;
            self.enter(None);
            let Some(new) = entry.params.get(name) else {
                self.note(format!(
                    "the parameter `{name}` has a password or refers to values of a task, so it \
                     is filled in where it is used, and `-p` cannot set it"
                ));
                continue;
            };
            if new != name {
                self.note(format!("the parameter `{name}` is now `{new}`"));
            }
            params.set(new, self.template(&param.value));
        }
        for (name, new) in entry.params.iter().filter(|(name, _)| entry.global(name).is_none()) {
            let description = format!("`{name}` from the parent workflow");
            params.set(new, Map::new().with("default", "").with("description", description));
        }
        params.set_nonempty(environment::PARAMETER, self.environment_param());
        params
    }

    /// The values that a parent takes back.
    fn run_outputs(&mut self) -> Map {
        let mut outputs = Map::new();
        for name in &self.entry.returned {
            self.enter(None);
            self.scope.upstream = Some(self.graph.order.iter().copied().collect());
            let value = self.resolve_shared(name).map(|resolved| resolved.text);
            match value.as_ref().filter(|value| !value.has_secret()).map(Text::template) {
                Some(value) => outputs.set(&names::identifier(name), value),
                None => self.note(format!("a parent expects `{name}`, which no task here sets")),
            }
        }
        self.enter(None);
        outputs
    }

    /// Returns `None` if the workflow needs no zone, or has an unknown one.
    fn timezone<'s>(&mut self, schedule: &'s Schedule) -> Option<&'s str>
    where
        Self: 's,
    {
        let mut zone = schedule.timezone.as_str();
        if zone.is_empty() && (self.uses_time || !schedule.crontab.is_empty()) {
            zone = self.catalog.timezone.unwrap_or("UTC");
            self.changed(format!(
                "the input has no time zone for this workflow, so it uses {zone}; pass --timezone \
                 if DolphinScheduler used another"
            ));
        }
        let probe = Map::new().with("timezone", zone).with("run", "date");
        if !zone.is_empty() && !diagnostics(&probe).is_empty() {
            self.needs_work(format!(
                "the time zone {zone:?} is unknown, so UTC is used; set `timezone`"
            ));
            return None;
        }
        let servers = self.catalog.installation.timezone.as_deref();
        if let Some(servers) = servers.filter(|it| self.uses_time && !is_same_zone(it, zone)) {
            self.changed(format!(
                "dates are computed in the schedule's zone {zone}; DolphinScheduler may use \
                 {servers}, the zone of its servers"
            ));
        }
        Some(zone).filter(|zone| !zone.is_empty())
    }

    fn schedule(&mut self, schedule: &Schedule, timezone: Option<&str>) -> Map {
        self.report_unknown(&schedule.unknown);
        if schedule.crontab.is_empty() {
            return Map::new();
        }
        let mut map = Map::new().with("cron", &schedule.crontab).with("dialect", "quartz");
        map.set_nonempty("start", instant(&schedule.start));
        map.set_nonempty("end", Some(instant(&schedule.end)).filter(|end| **end < *NO_END));
        map.set("paused", true);
        let probe = Map::new().with("timezone", timezone.unwrap_or("UTC")).with("run", "date");
        for found in diagnostics(&probe.with("schedule", map.clone())) {
            if found.is_fatal() {
                let (cron, why) = (&schedule.crontab, found.message);
                self.needs_work(format!("the schedule {cron:?} was left out: {why}"));
                return Map::new();
            }
            self.changed(format!("check the schedule: {}", found.message));
        }
        if schedule.offline {
            self.note("the schedule was offline; resume it only if you want it to fire");
        }
        for name in self.entry.inherited.keys() {
            self.changed(format!(
                "in a scheduled run, `{name}` is empty, because no parent sets it"
            ));
        }
        map
    }

    /// Quartz's rule for the times of an outage, which differs by release. A schedule that goes
    /// online never runs the times of its pause.
    fn catch_up(&self) -> Map {
        let since = |minor, patch| self.workflow.since(3, minor, patch);
        let is_before_3_1 = !since(1, 0);
        let policy = if since(1, 5) || is_before_3_1 && since(0, 5) {
            Map::new().with("mode", "all").with("limit", CATCH_UP_MAX)
        } else if is_before_3_1 && since(0, 2) {
            Map::new().with("mode", "last")
        } else {
            return Map::new().with("mode", "none");
        };
        policy.with("skip_paused", true)
    }

    fn run_settings(&mut self, schedule: &Schedule, document: &mut Map) {
        let workflow = self.workflow;
        match workflow.execution_type.as_str() {
            "" | "PARALLEL" => document.set("concurrency", overlapping()),
            "SERIAL_WAIT" => document.set("concurrency", 1),
            "SERIAL_DISCARD" => document.set("concurrency", serial("skip")),
            "SERIAL_PRIORITY" => {
                self.changed("a new run starts when the old run has stopped, not at once");
                document.set("concurrency", serial("replace"));
            }
            other => {
                self.needs_work(format!("the execution type {other} is unknown; runs may overlap"));
                document.set("concurrency", overlapping());
            }
        }
        document.set_nonempty("on_failure", schedule.end_on_failure.then_some("stop"));
        document
            .set_nonempty("priority", Some(priority(self, &schedule.priority)).filter(|&p| p != 0));
        let deadline =
            (workflow.timeout > 0).then(|| duration(workflow.timeout.saturating_mul(60)));
        document.set_nonempty("deadline", deadline);
        let is_named = |tenant: &&String| !matches!(tenant.as_str(), "" | "default");
        if let Some(tenant) = [&schedule.tenant, &workflow.tenant].into_iter().find(is_named) {
            self.notes.need(NeedKind::User, tenant, "a DolphinScheduler tenant");
            document.set("user", tenant);
        }
        document.set_nonempty("alerts", self.alerts(schedule));
    }

    /// Returns `None` for the group that all workers belong to.
    pub(super) fn worker_group(&mut self, group: &str) -> Option<Yaml> {
        if is_default_group(group) {
            return None;
        }
        self.notes.need(NeedKind::Worker, &format!("group={group}"), "a worker group");
        Some(group.into())
    }
}

/// Compares the clocks in January and July 2026, because a zone may have several names.
pub(super) fn is_same_zone(one: &str, other: &str) -> bool {
    let clocks = |name| {
        let zone = quorate_expression::Zone::named(name)?;
        Some([1_768_000_000_000, 1_784_000_000_000].map(|at| zone.date_time(at)))
    };
    clocks(one) == clocks(other)
}

fn serial(on_conflict: &str) -> Map {
    Map::new().with("limit", 1).with("on_conflict", on_conflict)
}

/// Rewrites `2024-06-28 00:00:00` or `2024-06-27T16:00:00.000+0000` as ISO 8601.
fn instant(time: &str) -> String {
    let time = time.replacen(' ', "T", 1);
    let Some((whole, fraction)) = time.split_once('.') else { return time };
    format!("{whole}{}", fraction.trim_start_matches(|c: char| c.is_ascii_digit()))
}
