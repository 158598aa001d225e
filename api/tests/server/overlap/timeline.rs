//! Random histories of a workflow that loads timestamped rows by its data interval, while its
//! schedules move, its zone changes and the clocks change. A second workflow follows it.
//!
//! The judge is a table with one partition per date, filled from the values that the tasks received.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::Range;

use axum::http::Method;
use quorate_model::command::RecordOverdue;
use quorate_model::plan::{self, DateSource, Dates};
use quorate_model::{
    Command, Date, DurationMs, Name, Outcome, RunId, SettingKind, State, TaskId, UnixMs,
};
use quorate_test_support::size::short_or_full;
use quorate_wire::time::Time;
use serde_json::{Value, json};
use uuid::Uuid;

use super::{HOUR_MS, Verdict};
use crate::access::{OWN, site};
use crate::bare::Holder;
use crate::repair::leader::Leader;
use crate::site::Site;

/// 2024-03-28T00:10:00Z. Each of the zones changes its clocks in the next 11 days.
const START: UnixMs = UnixMs(1_711_584_600_000);
const END: UnixMs = UnixMs(START.0 + 12 * 24 * HOUR_MS);
const ZONES: [&str; 4] = ["Europe/Berlin", "America/Santiago", "Australia/Lord_Howe", "UTC"];
const FRESH_WITHIN: DurationMs = DurationMs(5 * HOUR_MS);

/// The source has a row every 20 minutes.
const ROW_MS: usize = 20 * 60_000;

const TASK: &str =
    "run: x\nenv: {FROM: '${{ data_interval_start }}', TO: '${{ data_interval_end }}'}";

struct World {
    site: Site,
    worker: Holder,
    /// Further keys of both workflows.
    keys: &'static str,
    random: u64,
    zone: &'static str,
    is_paused: bool,
    /// The rows of each date: those after the start, up to and including the end.
    partitions: BTreeMap<(Name, UnixMs), Range<u64>>,
    /// The leader's memory, which a new leader lacks.
    green_until: UnixMs,
    /// The last command of a leader, which may reach the log again after a change of leader.
    repeated: Option<RecordOverdue>,
    overdue_periods: u64,
    seen: BTreeSet<&'static str>,
}

fn name(text: &str) -> Name {
    text.parse().unwrap()
}

impl World {
    async fn new(seed: u64, keys: &'static str) -> Self {
        let site = site();
        site.bare.start_clock_at(START);
        Leader(&site.bare).upgrade();
        let (worker, zone) = (site.bare.worker(), ZONES[usize::try_from(seed % 3).unwrap()]);
        let (partitions, green_until, repeated, overdue_periods, seen) = Default::default();
        #[rustfmt::skip]
        let mut world = Self {
            site, worker, keys, random: seed, zone, is_paused: false, partitions, green_until,
            repeated, overdue_periods, seen,
        };
        let channel = json!({"kind": "log", "when": ["overdue"]});
        assert!(world.send("PUT /v1/channels/ops", &channel).await);
        world.move_schedule().await;
        world
            .store("copy", &format!("triggers: {{workflow: load}}\nfresh_within: 5h\n{TASK}"))
            .await;
        world
    }

    fn below(&mut self, bound: u64) -> u64 {
        self.random = self.random.wrapping_mul(6_364_136_223_846_793_005).wrapping_add(1);
        (self.random >> 33) % bound
    }

    fn now(&self) -> UnixMs {
        Leader(&self.site.bare).read(State::now)
    }

    async fn store(&self, name: &str, body: &str) {
        let (path, bearer) = (format!("/v1/workflows/{name}"), format!("Bearer {OWN}"));
        let file = format!("{}{body}", self.keys);
        println!("{} {name}: {file:?}", Time(self.now()));
        let stored = self.site.put_yaml(&path, &[("authorization", &bearer)], &file).await;
        assert!(stored.status.is_success(), "{}", stored.text);
    }

    async fn send(&self, request: &str, body: &Value) -> bool {
        let (method, path) = request.split_once(' ').unwrap();
        let answer = self.site.with(OWN, method.parse::<Method>().unwrap(), path, body).await;
        println!("{} {request} {body}: {:.200}", Time(self.now()), answer.text);
        let is_expected = || answer.status == 409 || answer.json()["code"] == "no-such-instant";
        assert!(answer.status.is_success() || is_expected(), "{}", answer.text);
        answer.status.is_success()
    }

    async fn move_schedule(&mut self) {
        if self.below(4) == 0 {
            self.zone = ZONES[usize::try_from(self.below(4)).unwrap()];
        }
        let mut patterns = Vec::new();
        for _ in 0..=self.below(3) / 2 {
            // The clocks change at midnight and at 02:00.
            let hour =
                ["0", "2", "2", "6", "14", "22", "*/6"][usize::try_from(self.below(7)).unwrap()];
            patterns.push(format!("'{} {hour} * * *'", 30 * self.below(2)));
        }
        let catchup = ["none", "last", "all"][usize::try_from(self.below(3)).unwrap()];
        let (zone, patterns) = (self.zone, patterns.join(", "));
        let head = format!("timezone: {zone}\ncatchup: {catchup}\nschedule: [{patterns}]");
        self.store("load", &format!("{head}\n{TASK}")).await;
    }

    /// Returns the leader's next command.
    fn plan(&self) -> Option<Command> {
        let leader = Leader(&self.site.bare);
        let (dates, now) = (Dates::new(&leader), self.now());
        let mut due = leader.read(|state| plan::due_schedules(state, now));
        due.iter_mut()
            .filter(|it| it.follows_change())
            .for_each(|it| it.follow_change(&dates).unwrap());
        let ticks = plan::tick_decisions(&due, now, &|fire| Ok(fire.said.params.clone().into()));
        let vars = leader.read(|state| state.settings(SettingKind::Variable));
        let fired = leader
            .read(plan::due_triggers)
            .into_iter()
            .map(|due| quorate_api::spec::fire_trigger(&leader, due, RunId(Uuid::now_v7()), &vars));
        let (backfills, find) =
            (leader.read(plan::due_backfills), |id| DateSource::run(&leader, id));
        let steps = plan::steps(&backfills, &|step| Ok(step.due.backfill.params.clone().into()));
        let repairs =
            plan::repair_steps(&backfills, &leader, &find, &|_, it| Ok(it.params.clone().into()));
        let decided = leader.read(|state| plan::decisions(state, &BTreeSet::from([self.worker.0])));
        let looked_up = dates.refresh_waits().unwrap();
        ticks
            .into_iter()
            .chain(fired)
            .chain(looked_up)
            .chain(steps)
            .chain(repairs)
            .chain(decided)
            .next()
    }

    /// Does all work that is due. A task replaces its partition, or leaves it empty if it fails.
    fn work(&mut self, failure_percent: u64) {
        while let Some(command) = self.plan() {
            let task = if let Command::AssignTask(it) = &command { Some(it.task) } else { None };
            self.site.bare.commit(command);
            if let Some(task) = task {
                let fails = self.below(100) < failure_percent;
                self.execute(task, fails);
            }
        }
    }

    fn execute(&mut self, task: TaskId, fails: bool) {
        let run = Leader(&self.site.bare).run(task.run).unwrap().run;
        let attempt = run.tasks[task.position()].running_attempt().unwrap();
        let time = |name: &str| {
            let time: jiff::Timestamp =
                attempt.rendered.as_ref().unwrap().env[name].parse().unwrap();
            u64::try_from(time.as_millisecond()).unwrap()
        };
        let key = (run.workflow.clone(), run.logical_time);
        self.partitions.remove(&key);
        self.partitions.extend((!fails).then(|| (key, time("FROM") + 1..time("TO") + 1)));
        let outcome =
            if fails { Outcome::Exited { code: 1 } } else { Outcome::Succeeded { outputs: None } };
        self.site.bare.report(self.worker, task, (attempt.attempt, attempt.token.0), outcome);
    }

    fn dates(&self, workflow: &str) -> Vec<Date> {
        let leader = Leader(&self.site.bare);
        let (dates, end) = (Dates::new(&leader), self.now().after(DurationMs(1)));
        let mut all = dates.list(&name(workflow), START..end, 1_000).unwrap();
        assert!(dates.mark_stale(&name(workflow), &mut all).unwrap());
        all
    }

    /// Each row up to the newest date is in one green date, or in a date that is not green.
    fn check_rows(&self, workflow: &str) -> Verdict<()> {
        let dates = self.dates(workflow);
        let (green, open): (Vec<_>, Vec<_>) = dates.iter().partition(|date| date.is_green());
        let Some(newest) = dates.first().map(|date| date.at) else { return Ok(()) };
        for row in (START.0..=newest.0).step_by(ROW_MS) {
            let holds = |date: &&&Date| {
                self.partitions.get(&(name(workflow), date.at)).is_some_and(|it| it.contains(&row))
            };
            let loaded =
                Vec::from_iter(green.iter().filter(holds).map(|it| Time(it.at).to_string()));
            let pending = open.iter().filter(|it| it.since.0 < row && row <= it.at.0).count();
            if loaded.len() + pending != 1 {
                let row = Time(UnixMs(row));
                return Err(format!(
                    "{workflow}: row {row} is in {loaded:?} and {pending} open dates"
                ));
            }
        }
        Ok(())
    }

    /// Checks `copy` as a leader does, and compares the result with the partitions.
    fn check_freshness(&mut self) -> Verdict<()> {
        let (copy, now) = (name("copy"), self.now());
        let is_new_leader = self.below(3) == 0;
        let (bare, leader) = (&self.site.bare, Leader(&self.site.bare));
        let is_overdue = || leader.read(|state| state.overdue(&copy).is_some());
        let was_overdue = is_overdue();
        let known =
            leader.read(|state| state.overdue(&copy).and_then(|it| it.dates.last().copied()));
        if let Some(command) = self.repeated.take().filter(|_| is_new_leader) {
            bare.commit(Command::RecordOverdue(command));
        }
        let from = if is_new_leader { UnixMs(0) } else { self.green_until };
        let check = Dates::new(&leader).check_freshness(&copy, from, now).unwrap().unwrap();
        (self.green_until, self.repeated) = (check.green_until, check.change);
        self.repeated.iter().for_each(|it| _ = bare.commit(Command::RecordOverdue(it.clone())));
        // A date that is late after one that was complete begins another stop.
        let newest =
            leader.read(|state| state.overdue(&copy).and_then(|it| it.dates.last().copied()));
        let is_between = |it: &Date| known < Some(it.at) && Some(it.at) < newest && it.is_green();
        let has_resumed = self.dates("copy").iter().any(is_between);
        self.overdue_periods += u64::from(is_overdue() && (!was_overdue || has_resumed));
        self.seen.extend((was_overdue && !is_overdue()).then_some("recovery"));
        let alerts: u64 = leader.read(|state| {
            state.outboxes().values().flat_map(|it| it.messages()).map(|it| it.count).sum()
        });
        let mut late = self.dates("copy");
        late.retain(|date| date.at.after(FRESH_WITHIN) <= now && !date.is_green());
        let never_ran = late.iter().any(|date| date.runs.is_empty());
        if alerts != self.overdue_periods
            || never_ran && !is_overdue()
            || late.is_empty() && is_overdue()
        {
            let (periods, now) = (self.overdue_periods, Time(now));
            return Err(format!(
                "{now}: {alerts} alerts for {periods} periods; {} late",
                late.len()
            ));
        }
        Ok(())
    }

    async fn request(&mut self) {
        let workflow = if self.below(3) == 0 { "copy" } else { "load" };
        let dates = self.dates(workflow);
        let Some(count) = u64::try_from(dates.len()).ok().filter(|&count| count > 0) else {
            return;
        };
        let at = Time(dates[usize::try_from(self.below(count)).unwrap()].at).to_string();
        let (start, now) = (Time(START).to_string(), Time(self.now()).to_string());
        let (event, request, body) = match self.below(5) {
            0 => (
                "submit",
                format!("POST /v1/workflows/{workflow}/runs"),
                json!({"logical_time": at}),
            ),
            1 => (
                "at",
                "POST /v1/backfills".to_owned(),
                json!({"schedule": workflow, "instants": [at]}),
            ),
            2 => {
                let body = json!({"schedule": workflow, "from": at, "to": now});
                ("range", "POST /v1/backfills".to_owned(), body)
            }
            _ => {
                let body = json!({"from": start, "to": now, "downstream": true});
                ("repair", "POST /v1/workflows/load/repairs".to_owned(), body)
            }
        };
        if self.send(&request, &body).await {
            self.seen.insert(event);
        }
    }

    async fn step(&mut self) -> Verdict<()> {
        let minutes = 20 + self.below(9 * 60);
        self.site.bare.pass(DurationMs(minutes * 60_000));
        // Sometimes a schedule changes before its due times are decided.
        if self.below(5) > 0 {
            self.work(10);
        }
        match self.below(10) {
            0..=2 => self.move_schedule().await,
            3 => {
                let verb = if self.is_paused { "resume" } else { "pause" };
                self.is_paused ^=
                    self.send(&format!("POST /v1/schedules/load/{verb}"), &json!({})).await;
            }
            _ => {
                self.work(10);
                self.request().await;
            }
        }
        self.work(10);
        let is_lost = |date: &Date| date.runs.is_empty() && !self.is_paused;
        self.seen.extend(self.dates("load").iter().any(is_lost).then_some("missing"));
        self.check_rows("load")?;
        self.check_rows("copy")?;
        self.check_freshness()
    }
}

async fn history(seed: u64, keys: &'static str) -> Verdict<BTreeSet<&'static str>> {
    println!("QUORATE_SEED={seed}");
    let mut world = World::new(seed, keys).await;
    while world.now() < END {
        world.step().await?;
    }
    let body = json!({"from": Time(START), "to": Time(world.now()), "downstream": true});
    world.send("POST /v1/workflows/load/repairs", &body).await;
    world.work(0);
    for workflow in ["load", "copy"] {
        world.check_rows(workflow)?;
        if let Some(date) = world.dates(workflow).iter().find(|date| !date.is_green()) {
            return Err(format!("a repair leaves {workflow} {} {}", Time(date.at), date.state));
        }
    }
    world.check_freshness()?;
    Ok(world.seen)
}

#[tokio::test]
async fn each_row_is_in_one_date_and_each_overdue_period_alerts_once() {
    let number = |name: &str| std::env::var(name).ok().map(|text| text.parse::<u64>().unwrap());
    let all = 0..number("QUORATE_SEEDS").unwrap_or_else(|| short_or_full(3, 6));
    let (mut seen, mut failures) = (BTreeSet::new(), Vec::new());
    for seed in number("QUORATE_SEED").map_or(all, |seed| seed..seed + 1) {
        match history(seed, "").await {
            Ok(events) => seen.extend(events),
            Err(broken) => failures.push(format!("seed {seed}: {broken}")),
        }
    }
    assert!(failures.is_empty(), "{}", failures.join("\n"));
    let wanted = ["submit", "at", "range", "repair", "missing", "recovery"];
    let absent: Vec<_> = wanted.into_iter().filter(|event| !seen.contains(event)).collect();
    assert!(absent.is_empty() || number("QUORATE_SEED").is_some(), "no history had {absent:?}");
}

/// Shows that the judge can see a fault.
#[tokio::test]
async fn separate_intervals_load_rows_twice_in_the_same_history() {
    let keys = "share_intervals: false\nshare_timezone: false\nallow_empty_interval: true\n";
    let broken = history(0, keys).await.expect_err("the schedules do not share their intervals");
    assert!(broken.contains(": row "), "{broken}");
}
