//! Finds where a file without `edition` would change the meaning of its older workflow.
//!
//! The file may have been edited too. A difference therefore counts only if the stored workflow has
//! an older rule, and the file leaves that rule to today's default. A task with a new id may be any
//! stored task that the file lacks, so it is compared with each of them.

use std::collections::{BTreeMap, BTreeSet};

use quorate_model::plan::{RESPONSE, interval_reader, mentions_interval};
use quorate_model::workflow::{
    Action, AfterStop, Bystands, DecidedBy, Definition, TaskDefinition, Term, WorkKind,
};
use quorate_model::{Name, ReusedTasks, SettingValue, Settings};
use serde_json::Value;

use super::source::Source;
use super::{older_edition, texts};
use crate::diagnostic::{Code, Diagnostic};
use crate::kind::statement::{Dialect, HAS_ROWS, Scanner, source, with_strict_names};

/// The most bytes that a suggested rewrite may add. A longer one is of no use in a file.
const ADDED_BYTES_MAX: usize = 24;

/// The most comparisons of tasks with a new id and stored tasks that the file lacks.
const RENAMES_MAX: usize = 10_000;

/// The facts outside the two definitions that decide whether a meaning changes.
#[derive(Clone, Debug, Default)]
pub struct Surroundings {
    /// Whether scripts get another zone than UTC from their machine.
    pub has_local_zone: bool,
    /// Whether a workflow with a time zone calls or triggers this one.
    pub has_starter_with_zone: bool,
    /// The stored connections, whose URLs name their databases.
    pub connections: Settings,
}

/// Returns an error for each rule by which `new` would change the meaning of `stored`. There is none
/// if `stored` has today's rules, or if the file of `new` says `edition: 3`.
#[must_use]
pub fn differences(
    stored: &Definition,
    new: &Definition,
    around: &Surroundings,
) -> Vec<Diagnostic> {
    // Nobody can add a key to the translation of an Airflow DAG, which states Airflow's rules.
    let is_airflow = new.source.starts_with("# Generated from the Airflow DAG ");
    let Some(edition) = older_edition(stored).filter(|_| !is_airflow) else { return Vec::new() };
    let file = Source::of(&new.source);
    if file.key("edition").is_some() {
        return Vec::new();
    }
    let positions: BTreeMap<_, _> = stored.tasks.iter().map(|task| &task.id).zip(0..).collect();
    let ids: BTreeSet<_> = new.tasks.iter().map(|task| &task.id).collect();
    let added = ids.iter().filter(|id| !positions.contains_key(**id)).count();
    let lacked = positions.iter().filter(|(id, _)| added > 0 && !ids.contains(**id));
    let renamed: Vec<usize> = lacked.map(|(_, at)| *at).collect();
    let is_python = new.source.starts_with("# Generated from ");
    let mut search = Search { stored, new, file, positions, renamed, is_python, found: Vec::new() };
    if added * search.renamed.len() > RENAMES_MAX {
        let change = "too many tasks have a new id to compare them";
        search.report(None, change, Some("apply the file with the stored ids first"));
        return search.found;
    }
    search.workflow(around);
    search.order();
    search.expressions();
    for (at, old, task) in search.pairs() {
        search.task(at, old, task);
        search.sql_names(task, around);
        if edition == 1 {
            search.task_of_edition_1(at, old, task);
        }
    }
    let mut seen = BTreeSet::new();
    search.found.retain(|it| seen.insert(it.message.clone()));
    search.found
}

struct Search<'a> {
    stored: &'a Definition,
    new: &'a Definition,
    file: Source<'a>,
    /// Of the stored tasks.
    positions: BTreeMap<&'a Name, usize>,
    /// The positions of the stored tasks that may have a new id.
    renamed: Vec<usize>,
    is_python: bool,
    found: Vec<Diagnostic>,
}

impl<'a> Search<'a> {
    /// Returns the positions of the stored tasks that a task of the file may be.
    fn origins(&self, id: &Name) -> &[usize] {
        self.positions.get(id).map_or(&self.renamed, std::slice::from_ref)
    }

    /// Lists each task of the file, after its position and a stored task that it may be.
    fn pairs(&self) -> Vec<(usize, &'a TaskDefinition, &'a TaskDefinition)> {
        let stored = self.stored;
        let pairs = |(at, task): (usize, &'a TaskDefinition)| {
            self.origins(&task.id).iter().map(move |old| (at, &stored.tasks[*old], task))
        };
        self.new.tasks.iter().enumerate().flat_map(pairs).collect()
    }

    /// `keep` says how to keep the stored meaning, if the file can.
    fn report(&mut self, task: Option<&Name>, change: &str, keep: Option<&str>) {
        let place = task.map(|id| format!("task {id}: ")).unwrap_or_default();
        let accept = self.written("edition", "3");
        let advice = match keep {
            Some(keep) => format!("{keep} to keep the stored meaning, or add {accept} to accept"),
            None => format!("add {accept} to accept"),
        };
        let message = format!("{place}{change}; {advice} the change");
        self.found.push(Diagnostic::error(Code::Edition, message));
    }

    fn report_keys(&mut self, task: Option<&Name>, change: &str, keys: &[(&str, &str)]) {
        let keys: Vec<_> = keys.iter().map(|(key, value)| self.written(key, value)).collect();
        self.report(task, change, Some(&format!("add {}", keys.join(" and "))));
    }

    /// Writes a key in the language of the file.
    fn written(&self, key: &str, value: &str) -> String {
        match value {
            _ if !self.is_python => format!("`{key}: {value}`"),
            "true" => format!("`{key}=True`"),
            "false" => format!("`{key}=False`"),
            _ if value == "3" || value.starts_with('[') => format!("`{key}={value}`"),
            _ => format!("`{key}=\"{value}\"`"),
        }
    }

    fn workflow(&mut self, around: &Surroundings) {
        let (stored, new) = (self.stored, self.new);
        let (then, now) = (*stored.conventions, *new.conventions);
        let reads_interval = interval_reader(new, &ReusedTasks::default(), false).is_some()
            || mentions_interval(&new.source);
        let all = &new.schedules;
        let overlap =
            (1..all.len()).any(|at| all[..at].iter().any(|it| it.params == all[at].params));
        let shares = |it: &Definition| it.schedules.iter().any(|it| *it.shares_intervals);
        let outlasts =
            |(_, _, task): &(_, _, &TaskDefinition)| task.conduct.after_stop != AfterStop::Never;
        let rules = [
            (
                !then.shares_timezone && self.changes_zone(around),
                "dates, scripts or SQL sessions would get another time zone",
                ("share_timezone", "false"),
            ),
            (
                then.teardown_timeout.is_none() && self.pairs().iter().any(outlasts),
                "teardowns and notices would still run after a cancel, a timeout or a stop",
                ("teardown_timeout", "0s"),
            ),
            (
                !then.hides_empty_interval && reads_interval,
                "a run without a data interval could no longer read an empty one",
                ("allow_empty_interval", "true"),
            ),
            (
                overlap && !shares(stored) && shares(new),
                "the schedules would share one sequence of data intervals",
                ("share_intervals", "false"),
            ),
        ];
        for (differs, change, key) in rules {
            if differs && self.file.key(key.0).is_none() {
                self.report_keys(None, change, &[key]);
            }
        }
        if now.reads_upstream_interval && !then.reads_upstream_interval {
            let change = "a date would also depend on the upstream dates in its data interval";
            self.report(None, change, None);
        }
        let queues = |it: &Definition| it.concurrency.as_ref().map(|it| *it.queues_past_dates);
        if (queues(stored), queues(new)) == (Some(false), Some(true)) {
            let change = "`concurrency` would queue catch-up runs and awaited dates, not drop them";
            self.report(None, change, None);
        }
        for trigger in new.triggers.iter().filter(|it| *it.ignores_overrides) {
            if stored.triggers.iter().any(|it| it.name == trigger.name && !*it.ignores_overrides) {
                let change = format!("trigger {} would ignore runs with `--var`", trigger.name);
                self.report(None, &change, None);
            }
        }
    }

    fn changes_zone(&self, around: &Surroundings) -> bool {
        let zone = self.new.timezone.as_deref().filter(|zone| *zone != "UTC");
        let is_of_schedule = zone.is_some() && self.file.key("timezone").is_none();
        let lacks_zone = |task: &TaskDefinition| {
            let names_zone = task.env.contains_key("TZ") || self.new.env.contains_key("TZ");
            works(task).iter().any(|(kind, params)| {
                if WorkKind::Sql.is(kind) {
                    let url = params["connection"].as_str().unwrap_or_default();
                    zone.is_some() && params["timezone"].is_null() && !url.starts_with("sqlite:")
                } else {
                    (zone.is_some() || around.has_local_zone)
                        && !names_zone
                        && !WorkKind::Http.is(kind)
                }
            })
        };
        is_of_schedule
            || around.has_starter_with_zone && self.new.takes_zone()
            || self.new.tasks.iter().any(lacks_zone)
    }

    /// Compares the dependencies that `order: sequential` implies.
    fn order(&mut self) {
        if !self.file.is_sequential() {
            return;
        }
        let (stored, new) = (self.stored, self.new);
        if !Source::of(&stored.source).is_sequential() {
            let waits_longer = |&(_, old, task): &(usize, &TaskDefinition, &TaskDefinition)| {
                let ids = task.needs.iter().map(|at| &new.tasks[*at as usize].id);
                ids.flat_map(|id| self.origins(id)).any(|at| !follows(stored, old, *at))
            };
            // A skip or a rule also reaches other tasks in a sequence.
            let differs = |pair: &(usize, &TaskDefinition, &TaskDefinition)| {
                waits_longer(pair) || pair.1.trigger_rule != pair.2.trigger_rule
            };
            if self.is_python && self.pairs().iter().any(differs) {
                let change = "tasks would run in the order of their statements";
                self.report_keys(None, change, &[("order", "dag")]);
            }
            return;
        }
        for (at, task) in new.tasks.iter().enumerate() {
            // A task that is added or renamed decides whether a skip reaches the stored ones below.
            let old = self.positions.get(&task.id).map(|at| &stored.tasks[*at]);
            if old.is_none() && task.hook.is_some() {
                continue;
            }
            let above = || new.tasks[..at].last().map(|it| it.id.as_str()).into_iter().collect();
            let kept = old
                .filter(|old| old.direct_needs().all(|at| !self.renamed.contains(&(*at as usize))));
            let (then, now) =
                (kept.map_or_else(above, |it| need_ids(stored, it)), need_ids(new, task));
            let stated = self.file.states(at, task, &["trigger_rule"]).then_some(task);
            let old_rule = old.or(stated).map(|it| it.trigger_rule).unwrap_or_default();
            let gates = |it: &TaskDefinition| it.rules().requires.len();
            let has_rules = old_rule == task.trigger_rule && gates(task) <= old.map_or(0, gates);
            let is_same = has_rules && (now.len() <= 1 || then == now);
            if !is_same && !self.file.states(at, task, &["needs"]) {
                let needs = serde_json::json!(then).to_string();
                let rule = serde_json::json!(old_rule);
                let mut keys = vec![("needs", needs.as_str())];
                let is_default = old_rule == Default::default();
                keys.extend(rule.as_str().filter(|_| !is_default).map(|it| ("trigger_rule", it)));
                let change = "it would follow all tasks above it, and pass over skipped ones";
                self.report_keys(Some(&task.id), change, &keys);
            }
        }
    }

    /// Finds the stored expressions that today's rules accept, but with another result.
    fn expressions(&mut self) {
        let (mut stored, mut changed) = (BTreeSet::new(), Vec::new());
        texts::each(self.stored, &mut self.stored.clone(), &mut |_, text| {
            stored.insert(text.clone());
        });
        let is_converted = !self.stored.is_older();
        texts::each(self.new, &mut self.new.clone(), &mut |site, text| {
            // A text that names a renamed task has changed with it.
            let is_renamed = !self.renamed.is_empty() && !stored.contains(text.as_str());
            let is_stored = |text: &str| is_renamed || stored.contains(text);
            let keep = match site.convert(text) {
                Ok(kept)
                    if kept == *text || !is_stored(if is_converted { &kept } else { text }) =>
                {
                    return;
                }
                Ok(kept) => (kept.len() <= text.len() + ADDED_BYTES_MAX && !kept.contains("| _"))
                    .then(|| format!("write `{}`", first_change(text, &kept))),
                Err(error) if !is_converted && is_stored(text) => Some(error.help),
                Err(_) => return,
            };
            changed
                .push((format!("{}: the expression could have another value", site.place), keep));
        });
        for (change, keep) in changed {
            self.report(None, &change, keep.as_deref());
        }
    }

    fn task(&mut self, at: usize, old: &TaskDefinition, task: &TaskDefinition) {
        let id = Some(&task.id);
        let reports = |it: &TaskDefinition| it.conduct.bystands == Bystands::Everywhere;
        if reports(task) && !reports(old) && !self.file.states(at, task, &["handles_failure"]) {
            let change = "the run would fail although this task follows the failure";
            self.report_keys(id, change, &[("handles_failure", "true")]);
        }
        if gains(old, task, "/start_timeout_ms") && !has(old, "/timeout_ms") {
            let change = "the request could take longer than 30 seconds";
            let mut keep = format!("add {}", self.written("timeout", "30s"));
            if !self.file.states(at, task, &["http", "max_wait"]) {
                keep = format!("{keep} and {}", self.written("max_wait", "5m"));
            }
            self.report(id, change, Some(&format!("{keep} under `http`")));
        }
        if gains(old, task, "/keeps_method") {
            let keep = format!("add {} under `http`", self.written("redirect_to_get", "true"));
            let change = "a redirect that turns the request into a GET would fail the task";
            self.report(id, change, Some(&keep));
        }
        if self.is_python && may_return_path(task) {
            let change = "the receiver of a returned `Path` would get no copy of a file outside the \
                          task's folder, and a copy under its own name otherwise";
            self.report(id, change, Some("if it returns no path, annotate its result"));
        }
    }

    /// Only the database knows whether a word in double quotes is a name, or `identifier` a function.
    fn sql_names(&mut self, task: &TaskDefinition, around: &Surroundings) {
        for (_, params) in works(task) {
            let connection = params["connection"].as_str().unwrap_or_default();
            let named = self.new.namespace.setting(&around.connections, connection);
            let variable = task.env.get(connection).or_else(|| self.new.env.get(connection));
            let url = match named.map(|(_, it)| &it.value) {
                Some(SettingValue::Connection(it)) => &it.endpoint.url,
                Some(_) | None => variable.map_or(connection, String::as_str),
            };
            let dialect = Dialect::of_url(url).unwrap_or(Dialect::Postgres);
            let stored: Vec<Vec<String>> =
                serde_json::from_value(params["statements"].clone()).unwrap_or_default();
            let has_quotes = |pieces: &Vec<String>| {
                with_strict_names(&source(pieces), true)
                    != with_strict_names(&source(pieces), false)
            };
            if dialect == Dialect::Sqlite && stored.iter().any(has_quotes) {
                let keep = "put strings in single quotes and names in backticks";
                let change = "a string in double quotes would fail as an unknown name";
                self.report(Some(&task.id), change, Some(keep));
            }
            let mut all = Scanner { dialect, bound: &[] }.stored(&stored).unwrap_or_default();
            if all
                .iter_mut()
                .any(|it| it.insert_identifiers(dialect, |_| Err(String::new())).is_err())
            {
                let change = "`identifier(:name)` would become a quoted name";
                self.report(Some(&task.id), change, Some("write `identifier((:name))`"));
            }
        }
    }

    fn task_of_edition_1(&mut self, at: usize, old: &TaskDefinition, task: &TaskDefinition) {
        let id = Some(&task.id);
        if gains(old, task, &format!("/{RESPONSE}/needs_value")) {
            let keep = format!("add {} under `sql`", self.written("expect", HAS_ROWS));
            self.report(
                id,
                "the sensor would keep waiting on a lone 0, false or null",
                Some(&keep),
            );
        }
        let rules = |it: &TaskDefinition| -> Vec<_> {
            let all = it.action.wait().into_iter().flat_map(|wait| wait.dependencies());
            all.map(|it| (it.workflow.local(), *it.every_time, *it.decided_by)).collect()
        };
        let is_looser = |(name, every_time, _): &(Name, bool, DecidedBy)| {
            !every_time && rules(task).contains(&(name.clone(), true, DecidedBy::Date))
        };
        if rules(old).iter().any(is_looser) {
            let keep = format!("add {} beside `workflow`", self.written("require", "latest"));
            let change =
                "the wait would require every scheduled time, and ignore runs with `--var`";
            self.report(id, change, Some(&keep));
        }
        if gains(task, old, "/with/interpret") {
            let keep = format!("add {} under `with`", self.written("interpret", "true"));
            self.report(id, "the tool would no longer interpret special characters", Some(&keep));
        }
        let paths = |it: &'_ TaskDefinition| -> Vec<String> {
            let inputs = it.inputs().iter().filter_map(|input| input.path.clone());
            it.artifacts.iter().cloned().chain(inputs).collect()
        };
        let is_whole = |path: &String| {
            path.strip_suffix("/**").is_some_and(|folder| paths(task).iter().any(|it| it == folder))
        };
        let is_python = |(_, params): &(&str, Value)| {
            crate::is_plain_python(&crate::preload::words_of(&params["shell"]))
        };
        let has_modules = self.new.bundle.is_some() || task.workspace.is_some();
        let changes = [
            (
                gains(old, task, "/strict"),
                "the container's script would get the shell of a `run` task",
            ),
            (paths(old).iter().any(is_whole), "`FOLDER/**` would also take hidden files"),
            (
                has_modules
                    && works(task).iter().any(is_python)
                    && self.file.states(at, task, &["run"]),
                "the script would import a shipped module ahead of an installed package",
            ),
        ];
        for (_, change) in changes.into_iter().filter(|(differs, _)| *differs) {
            self.report(id, change, None);
        }
        if !*self.stored.keeps_types && texts::binds_types(self.new, at) {
            let change =
                "an expression in `params` or `with` would give a number, a boolean or null";
            self.report(id, change, Some("append `${{ '' }}` to each that is no list"));
        }
        if !*self.stored.keeps_types && works(task).iter().any(binds_literal) {
            self.report(
                id,
                "PostgreSQL would no longer read a bound number or boolean as text",
                None,
            );
        }
    }
}

fn binds_literal((kind, params): &(&str, Value)) -> bool {
    let url = params["connection"].as_str().unwrap_or_default();
    let mut bound = params["params"].as_object().into_iter().flat_map(|it| it.values());
    !WorkKind::Http.is(kind)
        && Dialect::of_url(url).is_none_or(|it| it == Dialect::Postgres)
        && bound.any(|it| it.is_number() || it.is_boolean())
}

/// Whether another task takes a Python task's result, whose declared type allows a path. The last line
/// of the generated script has that type.
fn may_return_path(task: &TaskDefinition) -> bool {
    works(task).iter().any(|(_, params)| {
        let call = params["run"].as_str().and_then(|script| script.lines().last());
        let options = call.and_then(|it| it.split_once(", returns=")).map_or("", |it| it.1);
        options.contains("file=True") && ["'Path'", "'any'"].iter().any(|it| options.contains(it))
    })
}

/// Returns the kind and the parameters of a task's work, or of each of its sensors.
pub(super) fn works(task: &TaskDefinition) -> Vec<(&str, Value)> {
    if let Action::Work { kind, params } = &task.action {
        return vec![(kind.as_str(), params.value())];
    }
    let terms = task.action.wait().into_iter().flat_map(|wait| wait.terms());
    let looks = terms.filter_map(|term| {
        let Term::Look { kind, params } = term else { return None };
        Some((kind.as_str(), params.value()))
    });
    looks.collect()
}

fn has(task: &TaskDefinition, pointer: &str) -> bool {
    works(task).iter().any(|(_, params)| params.pointer(pointer).is_some())
}

/// Whether only the second of two tasks of one kind has a parameter.
fn gains(old: &TaskDefinition, new: &TaskDefinition, pointer: &str) -> bool {
    old.action.kind() == new.action.kind() && has(new, pointer) && !has(old, pointer)
}

fn need_ids<'a>(definition: &'a Definition, task: &TaskDefinition) -> Vec<&'a str> {
    task.direct_needs().map(|at| definition.tasks[*at as usize].id.as_str()).collect()
}

/// Whether a task depends on the task at a position, directly or not.
fn follows(definition: &Definition, task: &TaskDefinition, wanted: usize) -> bool {
    let (mut open, mut seen) = (vec![task], BTreeSet::new());
    while let Some(next) = open.pop() {
        if next.needs.iter().any(|at| *at as usize == wanted) {
            return true;
        }
        let unseen = next.needs.iter().filter(|at| seen.insert(**at));
        open.extend(unseen.map(|at| &definition.tasks[*at as usize]));
    }
    false
}

/// Returns the first line that a conversion has changed. The rest may be a long script.
fn first_change<'k>(text: &str, kept: &'k str) -> &'k str {
    let changed = text.lines().zip(kept.lines()).find(|(old, new)| old != new);
    changed.map_or(kept, |(_, line)| line).trim()
}
