//! `import --results`: copies the results of recent dates from DolphinScheduler to the cluster.

use std::collections::{BTreeMap, BTreeSet};
use std::io::Write as _;

use quorate_client::{self as client, Client, DateQuery};
use quorate_expression::Zone;
use quorate_import::history::{History, Instance};
use quorate_import::rest;
use quorate_model::workflow::ParamKind;
use quorate_model::{DateState, Name, UnixMs};
use quorate_wire::page::PAGE_LIMIT_MAX;
use quorate_wire::request::ImportDateRequest;
use quorate_wire::time::Time;
use quorate_wire::view::DateView;
use serde::Serialize;
use tokio::runtime::Runtime;

use super::server::{self, Server};
use super::waits::{Check, Stored};
use super::{ImportArgs, ReportFormat};
use crate::render::output::{counted, print_json};
use crate::render::stdio::stdout;
use crate::session::connect::{self, now_ms};
use crate::session::exit::{Exit, Failure};
use crate::session::options::Global;
use crate::session::{namespace, transfer};

/// Reaches the first day of last month from the last day of this one.
const DAYS_DEFAULT: u64 = 62;
const DAY_MS: u64 = 86_400_000;

/// The newest dates of one workflow that are copied. The history keeps about as many.
const DATES_MAX: usize = 10_000;

/// Time zones differ by at least a quarter of an hour.
const CLOCK_TOLERANCE_MS: u64 = 600_000;

/// A workflow that both systems have.
struct Moved {
    name: Name,
    project: u64,
    /// Task ids by code.
    tasks: BTreeMap<u64, Name>,
    /// The parameters that take any text.
    params: BTreeSet<String>,
    /// The dates that have runs in the cluster.
    dates: BTreeMap<u64, DateView>,
}

#[derive(Default, Serialize)]
struct Report {
    workflows: usize,
    copied: usize,
    unchanged: usize,
    /// Facts that need no action before the cut-over.
    notes: Vec<String>,
    /// The reasons why DolphinScheduler may still produce results.
    pending: Vec<String>,
    /// The dependencies that would hold up the next run of their workflow.
    waits: Vec<String>,
}

/// The instances of each logical date and workflow code. Each has the project that can read it.
type Dates = BTreeMap<(u64, u64), Vec<(u64, Instance)>>;

pub(crate) struct Transfer {
    runtime: Runtime,
    client: Client,
    history: History<Server>,
    /// By workflow code.
    moved: BTreeMap<u64, Moved>,
    since: u64,
    /// The server's name, for messages.
    source: String,
    stored: BTreeMap<Name, Stored>,
    report: Report,
    /// If set, the results go here instead of to the cluster.
    read: Option<BTreeMap<Name, Vec<ImportDateRequest>>>,
}

/// Copies the results and prints a report.
pub(crate) fn copy(global: &Global, args: &ImportArgs) -> anyhow::Result<Exit> {
    let mut transfer = Transfer::open(global, args)?;
    transfer.run(args.is_final).map_err(|error| explained(&transfer.source, error))?;
    let (mut out, report) = (stdout(), &transfer.report);
    match args.format {
        ReportFormat::Json => print_json(&mut out, report)?,
        ReportFormat::Text => {
            let language = args.language();
            for line in report.notes.iter().chain(&report.waits).chain(&report.pending) {
                writeln!(out, "{}", language.line(line))?;
            }
            let (workflows, copied) =
                (counted(report.workflows, "workflow"), counted(report.copied, "result"));
            let totals = format!("{workflows}: {copied} copied, {} unchanged", report.unchanged);
            writeln!(out, "{}", language.line(&totals))?;
        }
    }
    out.flush()?;
    if args.is_final && !report.pending.is_empty() {
        let failure =
            Failure::new(Exit::Conflict, "DolphinScheduler may still run these workflows");
        return Err(failure
            .hint("take their schedules offline, let the instances end, and repeat")
            .into());
    }
    Ok(Exit::Done)
}

fn explained(source: &str, error: anyhow::Error) -> anyhow::Error {
    error.downcast::<rest::Error>().map_or_else(|it| it, |it| server::explain(source, &it).into())
}

impl Transfer {
    /// Finds the workflows that both systems have.
    pub(crate) fn open(global: &Global, args: &ImportArgs) -> anyhow::Result<Self> {
        let (server, source) =
            server::open(global, args, args.from_url.as_deref().unwrap_or_default())?;
        let zone = args.timezone.as_deref().and_then(Zone::named).unwrap_or_default();
        let runtime = Runtime::new()?;
        let client = runtime.block_on(connect::cluster_client(global))?;
        let client = match namespace::flag(global)? {
            Some(only) => client.with_namespace(only),
            None => client.with_all_namespaces(),
        };
        let since = now_ms().saturating_sub(args.days.unwrap_or(DAYS_DEFAULT) * DAY_MS);
        let (history, (moved, stored, report)) = (History::new(server, zone), Default::default());
        let mut this =
            Self { runtime, client, history, moved, since, source, stored, report, read: None };
        let theirs = this.history.workflows(&args.project);
        let theirs = theirs.map_err(|error| server::explain(&this.source, &error))?;
        this.check_zone(args.timezone.as_deref())?;
        let finding = find_moved(&this.client, &theirs, since, &mut this.stored);
        this.moved = this.runtime.block_on(finding)?;
        this.report.workflows = this.moved.len();
        let absent = theirs.iter().filter(|(code, _)| !this.moved.contains_key(code));
        this.report.notes =
            absent.map(|(_, (_, name))| format!("{name} is not in the cluster")).collect();
        Ok(this)
    }

    pub(crate) fn names(&self) -> BTreeSet<Name> {
        self.moved.values().map(|it| it.name.clone()).collect()
    }

    /// Returns the workflows whose schedule is online.
    pub(crate) fn online(&mut self) -> anyhow::Result<BTreeSet<Name>> {
        let mut found = BTreeSet::new();
        for (&code, Moved { name, project, .. }) in &self.moved {
            found.extend(self.history.is_scheduled(*project, code)?.then(|| name.clone()));
        }
        Ok(found)
    }

    /// Takes the schedules of these workflows offline, or puts the newest of each online.
    pub(crate) fn switch(&mut self, names: &BTreeSet<Name>, is_online: bool) -> anyhow::Result<()> {
        let verb = if is_online { "online" } else { "offline" };
        for (&code, Moved { project, .. }) in
            self.moved.iter().filter(|it| names.contains(&it.1.name))
        {
            let all = self.history.schedules(*project, code)?.into_iter().rev();
            for (id, _) in
                all.take(if is_online { 1 } else { usize::MAX }).filter(|it| it.1 != is_online)
            {
                self.history.api().post(&format!("projects/{project}/schedules/{id}/{verb}"))?;
            }
        }
        Ok(())
    }

    /// Returns the reasons why DolphinScheduler may still produce results.
    pub(crate) fn at_work(&mut self) -> anyhow::Result<Vec<String>> {
        self.list(true)?;
        Ok(std::mem::take(&mut self.report.pending))
    }

    /// Returns the results, and stores none.
    pub(crate) fn read(&mut self) -> anyhow::Result<BTreeMap<Name, Vec<ImportDateRequest>>> {
        self.moved.values_mut().for_each(|it| it.dates.clear());
        self.read = Some(BTreeMap::new());
        self.copy_all(false)?;
        Ok(self.read.take().unwrap_or_default())
    }

    fn run(&mut self, is_final: bool) -> anyhow::Result<()> {
        self.copy_all(is_final)?;
        let stored = std::mem::take(&mut self.stored);
        self.check_waits(stored, is_final)
    }

    fn copy_all(&mut self, is_final: bool) -> anyhow::Result<()> {
        let mut dates = self.list(is_final)?;
        let bar = transfer::items("copying", dates.len());
        while let Some((&(at, _), _)) = dates.first_key_value() {
            let later = dates.split_off(&(at + 1, 0));
            bar.inc(dates.len() as u64);
            self.copy_time(std::mem::replace(&mut dates, later))?;
        }
        Ok(())
    }

    fn check_waits(
        &mut self,
        mut stored: BTreeMap<Name, Stored>,
        is_final: bool,
    ) -> anyhow::Result<()> {
        let mut views = stored.values().map(|it| &it.view);
        if !views.any(|view| view.tasks.iter().any(|task| task.kind == "wait")) {
            return Ok(());
        }
        let codes: BTreeMap<_, _> =
            self.moved.iter().map(|(code, it)| (&it.name, (it.project, *code))).collect();
        let (mut any_is_paused, mut any_fires) = (false, false);
        for schedule in self.runtime.block_on(self.client.schedules(None))? {
            let mut fires = schedule.pause.is_none();
            if let Some(&(project, code)) = codes.get(&schedule.workflow) {
                fires = fires || self.history.is_scheduled(project, code)?;
                (any_is_paused, any_fires) = (any_is_paused || !fires, any_fires || fires);
            }
            if let Some(owner) = stored.get_mut(&schedule.workflow).filter(|_| fires) {
                owner.schedules.push(schedule.id);
            }
        }
        // In the middle of the cut-over, neither system shows which schedules will be resumed.
        if is_final && any_is_paused && !any_fires {
            return Ok(());
        }
        let check = Check { client: &self.client, stored };
        for name in codes.into_keys() {
            self.report.waits.extend(self.runtime.block_on(check.blocked(name))?);
        }
        Ok(())
    }

    /// A wrong zone would mark other dates as done than those that ran.
    fn check_zone(&mut self, zone: Option<&str>) -> Result<(), Failure> {
        let message = match (self.history.heartbeat(), zone) {
            (Some(at), _) if at.abs_diff(now_ms()) > CLOCK_TOLERANCE_MS => format!(
                "read in {}, DolphinScheduler's clock is {} minutes {}",
                zone.unwrap_or("UTC"),
                (at.abs_diff(now_ms()) + 30_000) / 60_000,
                if at > now_ms() { "ahead" } else { "behind" }
            ),
            (None, None) => {
                "DolphinScheduler lists no master, so the zone of its times is unknown".to_owned()
            }
            _ => return Ok(()),
        };
        let hint = "pass --timezone with the `spring.jackson.time-zone` of its API server";
        Err(Failure::new(Exit::Usage, message).hint(hint))
    }

    fn list(&mut self, is_final: bool) -> anyhow::Result<Dates> {
        // A schedule makes a command, which makes an instance. Looking in that order misses none.
        if is_final {
            let online = self.online()?.into_iter();
            self.report
                .pending
                .extend(online.map(|it| format!("{it}: its schedule is still online")));
            let queued = self.history.queued_commands()?;
            self.report.pending.extend((queued > 0).then(|| format!("queued commands: {queued}")));
        }
        let (mut all, bar) = (Dates::new(), transfer::items("listing", self.moved.len()));
        for (&code, Moved { name, project, .. }) in &self.moved {
            let mut own = Dates::new();
            for instance in self.history.instances(*project, code, self.since)? {
                let Instance { id, at, succeeded, .. } = instance;
                // The schedule would run such a date again once it has passed.
                let state = if succeeded.is_none() {
                    Some("has not ended")
                } else {
                    (at > now_ms()).then_some("has a future date")
                };
                let time = Time(UnixMs(at));
                self.report
                    .pending
                    .extend(state.map(|it| format!("{name}: instance {id} for {time} {it}")));
                if instance.workflow == code && at >= self.since && state.is_none() {
                    own.entry((at, code)).or_default().push((*project, instance));
                }
            }
            if own.len() > DATES_MAX {
                self.report
                    .notes
                    .push(format!("{name}: only the newest {DATES_MAX} dates are copied"));
            }
            all.extend(own.into_iter().rev().take(DATES_MAX));
            bar.inc(1);
        }
        Ok(all)
    }

    /// Copies the dates of one time. Sub-workflows go first, because a repeated import does not
    /// read the tasks of a parent that it has copied.
    fn copy_time(&mut self, mut dates: Dates) -> anyhow::Result<()> {
        let keys: Vec<_> = dates.keys().copied().collect();
        let mut open: Vec<_> =
            keys.into_iter().filter(|key| self.is_new(*key, &dates[key])).collect();
        let (mut tasks, mut next) = (BTreeMap::new(), 0);
        while let Some(&key) = open.get(next) {
            for (project, instance) in dates[&key].clone() {
                if tasks.contains_key(&instance.id) {
                    continue;
                }
                let found = self.history.tasks(project, instance.id)?;
                tasks.insert(instance.id, found.results);
                for child in found.children.into_iter().filter(|it| it.succeeded.is_some()) {
                    open.push((child.at, child.workflow));
                    dates.entry((child.at, child.workflow)).or_default().push((project, child));
                }
            }
            next += 1;
        }
        for key @ (at, code) in open.into_iter().rev() {
            let Some(mut instances) = dates.remove(&key).filter(|it| self.is_new(key, it)) else {
                continue;
            };
            instances.sort_by_key(|(_, it)| (it.ended, it.id));
            let (Some((_, last)), Some(moved)) = (instances.last(), self.moved.get(&code)) else {
                continue;
            };
            let mut request =
                ImportDateRequest::new(Time(UnixMs(at)), last.succeeded == Some(true));
            request.note = format!("of DolphinScheduler instance {}", last.id);
            // A repair takes its parameters from this result.
            let params = last.params.iter().filter(|(name, _)| moved.params.contains(*name));
            request.params = params.map(|(name, it)| (name.clone(), it.as_str().into())).collect();
            // A later instance may have run only some tasks.
            let results: BTreeMap<_, _> =
                instances.iter().flat_map(|(_, it)| &tasks[&it.id]).collect();
            for (code, &succeeded) in results {
                let list = if succeeded {
                    &mut request.succeeded_tasks
                } else {
                    &mut request.failed_tasks
                };
                list.extend(moved.tasks.get(code).cloned());
            }
            if let Some(read) = &mut self.read {
                // The time of a manual start is not a whole second.
                request.scheduled = at % 1_000 == 0;
                read.entry(moved.name.clone()).or_default().push(request);
                continue;
            }
            let client = namespace::owner(&self.client, &moved.name);
            self.runtime.block_on(client.import_date(moved.name.as_str(), &request))?;
            self.report.copied += 1;
        }
        Ok(())
    }

    /// Whether the cluster lacks the result of a date. Reports the date if it does not.
    fn is_new(&mut self, (at, code): (u64, u64), instances: &[(u64, Instance)]) -> bool {
        let Some(moved) = self.moved.get(&code).filter(|_| at >= self.since) else { return false };
        let Some(date) = moved.dates.get(&at) else { return true };
        let last = instances.iter().map(|(_, it)| it).max_by_key(|it| (it.ended, it.id));
        if date.runs.iter().any(|run| !run.imported && !run.ignored) {
            let (name, time) = (&moved.name, date.logical_time);
            self.report
                .notes
                .push(format!("{name}: {time} ran on both systems; the result here stays"));
        } else if last.and_then(|it| it.succeeded) == Some(date.state == DateState::Succeeded) {
            self.report.unchanged += 1;
        } else {
            return true;
        }
        false
    }
}

/// Finds the stored workflows that have the codes of DolphinScheduler's. Adds all to `stored`.
async fn find_moved(
    client: &Client,
    theirs: &BTreeMap<u64, (u64, String)>,
    since: u64,
    stored: &mut BTreeMap<Name, Stored>,
) -> anyhow::Result<BTreeMap<u64, Moved>> {
    let (mut moved, mut token) = (BTreeMap::<u64, Moved>::new(), None);
    loop {
        let page = client.workflows(token.as_deref(), PAGE_LIMIT_MAX).await?;
        for name in page.items.into_iter().map(|summary| summary.name) {
            let client = namespace::owner(client, &name);
            let view = client.workflow(name.as_str()).await?;
            stored.insert(name.clone(), Stored { view: view.clone(), schedules: Vec::new() });
            let Some(origin) = view.origin else { continue };
            let Some((&code, (project, original))) =
                origin.code.and_then(|it| theirs.get_key_value(&it))
            else {
                continue;
            };
            if let Some(other) = moved.get(&code) {
                let message =
                    format!("both {} and {name} were imported from {original}", other.name);
                let hint = "pass --namespace, or remove `origin` from the copy";
                return Err(Failure::new(Exit::Usage, message).hint(hint).into());
            }
            let ids: BTreeSet<_> = view.tasks.into_iter().map(|task| task.id).collect();
            let tasks = origin.tasks.into_iter().filter(|(id, _)| ids.contains(id));
            let tasks = tasks.map(|(id, code)| (code, id)).collect();
            let dates = dates_with_runs(&client, &name, since).await?;
            let texts = view.params.iter().filter(|(_, it)| {
                it.kind == ParamKind::String && it.choices.is_empty() && it.pattern.is_none()
            });
            let params = texts.map(|(name, _)| name.to_string()).collect();
            moved.insert(code, Moved { name, project: *project, tasks, params, dates });
        }
        token = page.next_page_token;
        if token.is_none() {
            break;
        }
    }
    if moved.is_empty() {
        let failure = Failure::new(Exit::NotFound, "the cluster has no workflow of these projects");
        return Err(failure.hint("import them with --out DIR, and apply that folder first").into());
    }
    Ok(moved)
}

async fn dates_with_runs(
    client: &Client,
    name: &Name,
    since: u64,
) -> Result<BTreeMap<u64, DateView>, client::Error> {
    // With `from`, the server would also list every scheduled time before the workflow existed.
    let mut query = DateQuery { limit: Some(PAGE_LIMIT_MAX), ..DateQuery::default() };
    let mut dates = BTreeMap::new();
    loop {
        let page = client.dates(name.as_str(), &query).await?;
        let is_early = page.items.last().is_some_and(|date| date.logical_time.0.0 < since);
        let with_runs = page.items.into_iter().filter(|date| date.state != DateState::Missing);
        dates.extend(with_runs.map(|date| (date.logical_time.0.0, date)));
        query.page_token = page.next_page_token;
        if is_early || query.page_token.is_none() {
            return Ok(dates);
        }
    }
}
