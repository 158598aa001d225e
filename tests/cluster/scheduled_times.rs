//! J7: every scheduled time is decided exactly once, as checked by an independent implementation.

use std::collections::BTreeMap;
use std::path::Path;
use std::process::{Command, Output};
use std::time::{Duration, SystemTime, UNIX_EPOCH};

use quorate_api::time::Time;
use quorate_model::{DurationMs, UnixMs};
use serde_json::{Value, json};

use crate::chaos::Clocks;
use crate::harness::cluster::folder;
use crate::harness::seed::Seed;
use crate::harness::{Cluster, Options, Request, SOON, short_or_long, skip, until};

/// The checker. Needs croniter.
const JUDGE: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/tests/cluster/judge/scheduled_times.py");

/// The initial time, before most zones change their clocks in March and April.
const BEGIN: &str = "2027-03-09T12:00:00Z";

const SCHEDULES: usize = 24;

/// The counters of a schedule that the checker compares.
const OUTCOMES: [&str; 3] = ["fired", "skipped", "missed"];

/// The number of full outages and their maximum length. The total stays below the retention period
/// of the first runs. The short form stops after the minimum, once every outcome has occurred.
const GAPS_MIN: usize = 3;
const GAPS_MAX: usize = 6;
const GAP_HOURS_MAX: usize = 9 * 24;

/// How far an outage may be extended to reach a scheduled time. Rules out next March.
const GAP_MORE: DurationMs = DurationMs(2 * 24 * 3_600_000);

/// How long before a scheduled time the nodes restart. This is about one election.
const AHEAD: DurationMs = DurationMs(2_500);

const ZONES: [&str; 7] = [
    "UTC",
    "Europe/Paris",
    "America/New_York",
    "Australia/Lord_Howe",
    "Africa/Cairo",
    "America/Santiago",
    "Asia/Kolkata",
];
const MINUTES: [&str; 6] = ["0", "30", "*/20", "15,45", "7", "59"];
const HOURS: [&str; 7] = ["*", "0", "2", "*/6", "0-3", "8-18/5", "1,2,23"];
const DAYS: [&str; 9] = [
    "* * *",
    "* * *",
    "* * *",
    "1,15 * *",
    "L * *",
    "10-20 3,4 *",
    "* * MON-FRI",
    "* * SAT,7",
    "* * 5#2",
];
const CATCH_UPS: [(&str, usize); 4] = [("none", 1), ("last", 1), ("all", 3), ("all", 20)];
const CLOCK_CHANGES: [&[&str]; 7] =
    [&[], &[], &["skip"], &["shift", "both"], &["first"], &["last"], &["skip", "both"]];

/// Short, because the test waits out the jitter before each clock jump.
const JITTERS: [&str; 4] = ["0s", "0s", "4s", "12s"];
const JITTER_MAX: DurationMs = DurationMs(12_000);

const CALENDARS: [&str; 3] = ["office", "early", "late"];

/// A schedule's `start` or `end` falls within this many days.
const WINDOW_DAYS: usize = 40;

/// A cluster with adjustable clocks, and the record of its schedules.
struct Testbed {
    seed: Seed,
    clocks: Clocks,
    /// How far the clocks are ahead.
    ahead: DurationMs,
    cluster: Cluster,
    gaps: Vec<[Time; 2]>,
    schedules: BTreeMap<String, ScheduleRecord>,
}

/// The changes made to a schedule and the decisions it reported.
#[derive(Default)]
struct ScheduleRecord {
    versions: Vec<Value>,
    pauses: Vec<[Time; 2]>,
    paused_at: Option<Time>,
    ticks: BTreeMap<String, Value>,
}

impl Testbed {
    fn new(clocks: Clocks, place: tempfile::TempDir, seed: Seed) -> Self {
        let begin: Time = BEGIN.parse().expect("a timestamp");
        let ahead = whole_seconds(begin.0.since(real_time()));
        let options = Options { workers: false, env: clocks.env(), ..Options::default() };
        set(&clocks, ahead);
        let cluster = Cluster::start_in(place, 3, &options);
        for (name, days) in calendars().as_object().expect("a JSON object") {
            let put = Request::new("PUT", format!("/v1/calendars/{name}")).json(days);
            assert!(cluster.client.request(&put).is_ok());
        }
        let (gaps, schedules) = (Vec::new(), BTreeMap::new());
        Self { seed, clocks, ahead, cluster, gaps, schedules }
    }

    /// The current time on the nodes' clocks.
    fn now(&self) -> Time {
        Time(real_time().after(self.ahead))
    }

    fn one_of<T: Copy>(&mut self, all: &[T]) -> T {
        all[self.seed.below(all.len())]
    }

    /// Generates a random schedule definition.
    fn random_schedule(&mut self) -> Value {
        let [minute, hour, day] = [&MINUTES[..], &HOURS, &DAYS].map(|all| self.one_of(all));
        let mut schedule = json!({
            "cron": format!("{minute} {hour} {day}"), "timezone": self.one_of(&ZONES),
            "dst": self.one_of(&CLOCK_CHANGES), "jitter": self.one_of(&JITTERS),
        });
        if let Some(calendar) = CALENDARS.get(self.seed.below(1 + CALENDARS.len())) {
            schedule["calendar"] = json!(calendar);
        }
        let begin: Time = BEGIN.parse().expect("a timestamp");
        let days = 1 + self.seed.below(WINDOW_DAYS);
        let point = Time(begin.0.after(DurationMs(days as u64 * 24 * 3_600_000))).to_string();
        // Either a date or a date and time.
        let point = &point[..self.one_of(&["2027-03-09".len(), "2027-03-09T12:00".len()])];
        // Never set both, because the range could be empty.
        match self.seed.below(6) {
            0 => schedule["start"] = json!(point),
            1 => schedule["end"] = json!(point),
            _ => {}
        }
        schedule
    }

    /// Creates or updates a workflow with a new random schedule.
    fn put(&mut self, name: &str) {
        let (schedule, catch_up) = (self.random_schedule(), self.one_of(&CATCH_UPS));
        // Only a schedule without catch-up misses a time, and some seeds draw too few of them.
        let (mode, limit) = if name.ends_with(['0', '5']) { CATCH_UPS[0] } else { catch_up };
        let text = json!({
            "schedule": schedule, "catchup": {"mode": mode, "limit": limit},
            "tasks": [{"id": "nothing", "noop": true}],
        });
        let put = Request::new("PUT", format!("/v1/workflows/{name}")).yaml(text.to_string());
        let response = self.cluster.client.request(&put);
        assert!(response.is_ok(), "{}", response.text());
        let now = self.now();
        let mut version = schedule;
        (version["at"], version["mode"], version["limit"]) =
            (json!(now), json!(mode), json!(limit));
        let entry = self.schedules.entry(name.to_owned()).or_default();
        entry.versions.push(version);
    }

    /// Pauses or resumes a schedule.
    fn toggle_pause(&mut self, name: &str) {
        let entry = self.schedules.get_mut(name).expect("the schedule exists");
        let verb = if entry.paused_at.is_some() { "resume" } else { "pause" };
        let request = Request::post(format!("/v1/schedules/{name}/{verb}")).json(&json!({}));
        assert!(self.cluster.client.request(&request).is_ok());
        let now = Time(real_time().after(self.ahead));
        match entry.paused_at.take() {
            Some(from) => entry.pauses.push([from, now]),
            None => entry.paused_at = Some(now),
        }
    }

    /// Updates, pauses or resumes random schedules.
    fn change_schedules(&mut self) {
        let names: Vec<String> = self.schedules.keys().cloned().collect();
        for name in names {
            match self.seed.below(6) {
                0 => self.put(&name),
                1 | 2 => self.toggle_pause(&name),
                _ => {}
            }
        }
    }

    /// Simulates a full outage that ends just before a scheduled time, then kills the new leader.
    fn outage(&mut self) {
        // Jitter may still delay a time that was due just before a schedule was resumed.
        self.await_decisions(self.now());
        let begun = self.now();
        let hours = 1 + self.seed.below(GAP_HOURS_MAX);
        let least = begun.0.after(DurationMs(hours as u64 * 3_600_000));
        let names: Vec<&String> = self.schedules.keys().collect();
        let next = self.seed.shuffled(&names).into_iter().find_map(|name| {
            let next = format!("/v1/schedules/{name}/next?count=1&from={}", Time(least));
            let next = time(&self.cluster.client.get(&next)["items"].get(0)?["at"]);
            (next.0.since(least) < GAP_MORE).then_some(next)
        });
        let next = next.expect("a schedule is due soon");
        self.cluster.nodes.iter_mut().for_each(|node| node.kill());
        self.ahead = whole_seconds(DurationMs(next.0.since(real_time()).0 - AHEAD.0));
        set(&self.clocks, self.ahead);
        // Two nodes may decide the missed times while the third is still starting.
        self.gaps.push([begun, self.now()]);
        self.cluster.nodes.iter_mut().for_each(|node| node.restart());
        let leader = self.cluster.await_leader();
        self.cluster.nodes[leader].kill();
        self.await_decisions(next);
        self.cluster.nodes[leader].restart();
    }

    /// Waits until every scheduled time up to `upto` is decided, and records the decisions.
    fn await_decisions(&mut self, upto: Time) {
        let client = &self.cluster.client;
        until(SOON, "every scheduled time is decided", || {
            let now = self.now();
            let schedules = client.list("/v1/schedules");
            let mut active = schedules.iter().filter(|view| view["state"] == "active");
            let is_caught_up = |view: &Value| {
                // Times that a calendar excludes do not appear in `next`, but are also decided.
                let backlog = format!("/v1/schedules/{}/backlog", view["id"].as_str()?);
                let is_ahead = view.get("next").is_none_or(|next| time(&next["at"]) > now);
                (is_ahead && client.get(&backlog)["items"] == json!([])).then_some(())
            };
            (now > upto && active.all(|view| is_caught_up(view).is_some())).then_some(())
        });
        for (name, entry) in &mut self.schedules {
            let page = self.cluster.client.get(&format!("/v1/schedules/{name}/history"));
            let ticks = page["items"].as_array().expect("a JSON array");
            let by_instant = |tick: &Value| (tick["at"]["at"].to_string(), tick.clone());
            entry.ticks.extend(ticks.iter().map(by_instant));
        }
    }

    /// Whether each outcome has occurred for some schedule.
    fn has_every_outcome(&self) -> bool {
        let view = |name: &String| self.cluster.client.get(&format!("/v1/schedules/{name}"));
        let views: Vec<Value> = self.schedules.keys().map(view).collect();
        OUTCOMES.iter().all(|&outcome| views.iter().any(|view| view[outcome].as_u64() > Some(0)))
    }

    /// Builds the checker's input.
    fn record(&mut self) -> Value {
        let names: Vec<String> = self.schedules.keys().cloned().collect();
        for name in &names {
            if self.schedules[name].paused_at.is_some() {
                self.toggle_pause(name);
            }
        }
        let end = self.now();
        // Jitter also delays times that a calendar excludes, and the API does not list them.
        self.await_decisions(Time(end.0.after(JITTER_MAX)));
        let client = &self.cluster.client;
        let schedules = self.schedules.iter().map(|(name, entry)| {
            let runs = client.list(&format!("/v1/runs?workflow={name}"));
            let runs: Vec<&Value> = runs.iter().map(|run| &run["logical_time"]).collect();
            let view = client.get(&format!("/v1/schedules/{name}"));
            let ticks: Vec<&Value> = entry.ticks.values().collect();
            let ScheduleRecord { versions, pauses, .. } = entry;
            let json = json!({
                "versions": versions, "pauses": pauses, "ticks": ticks, "runs": runs, "view": view,
            });
            (name.clone(), json)
        });
        let schedules: serde_json::Map<String, Value> = schedules.collect();
        json!({"schedules": schedules, "calendars": calendars(), "gaps": self.gaps, "end": end})
    }
}

/// Calendars with their included days, excluded days and shift policy.
fn calendars() -> Value {
    json!({
        "office": {"include": ["MON-FRI"], "exclude": ["03-26", "2027-03-29"], "shift": "skip"},
        "early": {
            "include": ["FRI-TUE"], "exclude": ["2027-04-01..2027-04-05"], "shift": "previous",
        },
        "late": {"include": ["SUN-MON", "WED"], "exclude": [], "shift": "next"},
    })
}

/// The real wall clock.
fn real_time() -> UnixMs {
    let now = SystemTime::now().duration_since(UNIX_EPOCH).unwrap_or(Duration::ZERO);
    UnixMs(u64::try_from(now.as_millis()).expect("the time fits in u64"))
}

fn whole_seconds(span: DurationMs) -> DurationMs {
    DurationMs(span.0 / 1_000 * 1_000)
}

fn set(clocks: &Clocks, ahead: DurationMs) {
    let seconds = i64::try_from(ahead.0 / 1_000).expect("the offset fits in i64");
    for node in 0..3 {
        clocks.set(&format!("node{node}"), seconds).expect("the clock can be set");
    }
}

fn time(value: &Value) -> Time {
    value.as_str().and_then(|text| text.parse().ok()).expect("a timestamp")
}

/// Runs the checker on a record.
fn judge(record: &Value, place: &Path) -> Output {
    let file = place.join("record.json");
    std::fs::write(&file, record.to_string()).expect("the file can be written");
    Command::new("python3").arg(JUDGE).arg(file).output().expect("python3 runs")
}

#[test]
fn decisions_match_an_independent_implementation() {
    let imports = Command::new("python3").args(["-c", "import croniter"]).output();
    if !imports.is_ok_and(|done| done.status.success()) {
        return skip("croniter is missing; install it with python3 -m pip install croniter");
    }
    let place = folder();
    let clocks = match Clocks::create(place.path()) {
        Ok(clocks) => clocks,
        Err(reason) => return skip(&reason),
    };
    let seed = Seed::choose();
    let repeat = seed.repeat();
    let mut testbed = Testbed::new(clocks, place, seed);
    for number in 0..SCHEDULES {
        testbed.put(&format!("s{number}"));
    }
    for gaps in 1..=GAPS_MAX {
        testbed.outage();
        testbed.change_schedules();
        if gaps >= short_or_long(GAPS_MIN, GAPS_MAX) && testbed.has_every_outcome() {
            break;
        }
    }
    let mut record = testbed.record();

    let place = testbed.cluster.folder();
    let verdict = judge(&record, place);
    let stdout = String::from_utf8_lossy(&verdict.stdout);
    assert!(
        verdict.status.success(),
        "J7: {repeat}\n{stdout}{}",
        String::from_utf8_lossy(&verdict.stderr)
    );
    assert!(!format!(" {stdout}").contains(" 0 "), "an outcome never occurred: {repeat}, {stdout}");
    let schedules = record["schedules"].as_object_mut().expect("a JSON object");
    let fired = |entry: &Value| entry["runs"].as_array().is_some_and(|runs| !runs.is_empty());
    schedules.retain(|_, entry| fired(entry));
    let entry = schedules.values_mut().next().expect("a schedule has fired");
    let lost = entry["ticks"].as_array_mut().and_then(Vec::pop);
    assert!(
        lost.is_some() && !judge(&record, place).status.success(),
        "the checker missed a removed decision"
    );
}
