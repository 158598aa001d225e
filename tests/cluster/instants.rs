//! J7: every instant of every schedule comes to one decision, by the word of a program that shares
//! no code with this one.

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
use crate::harness::{Cluster, Gate, Options, Request, SOON, skip, until};

/// The judge. Needs croniter.
const JUDGE: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/tests/cluster/judge/instants.py");

/// Where the clocks begin: before those of most zones are put on, from March to the end of April.
const BEGIN: &str = "2027-03-09T12:00:00Z";

const SCHEDULES: usize = 24;

/// Times that everything is down, and for how many hours at the most: not so long in all that the
/// first runs are forgotten.
const GAPS: usize = 6;
const GAP_HOURS_MAX: usize = 9 * 24;

/// How much longer it may be, until a schedule comes: not until next March.
const GAP_MORE: DurationMs = DurationMs(2 * 24 * 3_600_000);

/// How long before an instant the nodes are there again: with a leader, or nearly.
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

/// Short, for each is waited for before the clocks are put on again.
const JITTERS: [&str; 4] = ["0s", "0s", "4s", "12s"];
const JITTER_MAX: DurationMs = DurationMs(12_000);

const CALENDARS: [&str; 3] = ["office", "early", "late"];

/// A schedule begins or ends within so many days, if it says when.
const WINDOW_DAYS: usize = 40;

/// Clocks that can be put on, a cluster that goes by them, and what was done to its schedules.
struct World {
    seed: Seed,
    clocks: Clocks,
    /// How far the clocks are ahead.
    ahead: DurationMs,
    cluster: Cluster,
    gaps: Vec<[Time; 2]>,
    schedules: BTreeMap<String, Story>,
}

/// What was done to a schedule, and what it said at times.
#[derive(Default)]
struct Story {
    versions: Vec<Value>,
    pauses: Vec<[Time; 2]>,
    paused_at: Option<Time>,
    ticks: BTreeMap<String, Value>,
}

impl World {
    fn new(clocks: Clocks, place: tempfile::TempDir, seed: Seed) -> Self {
        let begin: Time = BEGIN.parse().expect("it is a time");
        let ahead = whole_seconds(begin.0.since(real_time()));
        let options = Options { workers: false, env: clocks.env(), ..Options::default() };
        set(&clocks, ahead);
        let cluster = Cluster::start_in(Gate::one(), place, 3, &options);
        for (name, days) in calendars().as_object().expect("it has some") {
            let put = Request::new("PUT", format!("/v1/calendars/{name}")).json(days);
            assert!(cluster.client.ask(&put).is_ok());
        }
        let (gaps, schedules) = (Vec::new(), BTreeMap::new());
        Self { seed, clocks, ahead, cluster, gaps, schedules }
    }

    /// What the clocks of the nodes show.
    fn now(&self) -> Time {
        Time(real_time().after(self.ahead))
    }

    fn one_of<T: Copy>(&mut self, all: &[T]) -> T {
        all[self.seed.below(all.len())]
    }

    /// What a file may say of a schedule.
    fn draw(&mut self) -> Value {
        let [minute, hour, day] = [&MINUTES[..], &HOURS, &DAYS].map(|all| self.one_of(all));
        let mut schedule = json!({
            "cron": format!("{minute} {hour} {day}"), "timezone": self.one_of(&ZONES),
            "dst": self.one_of(&CLOCK_CHANGES), "jitter": self.one_of(&JITTERS),
        });
        if let Some(calendar) = CALENDARS.get(self.seed.below(1 + CALENDARS.len())) {
            schedule["calendar"] = json!(calendar);
        }
        let begin: Time = BEGIN.parse().expect("it is a time");
        let days = 1 + self.seed.below(WINDOW_DAYS);
        let point = Time(begin.0.after(DurationMs(days as u64 * 24 * 3_600_000))).to_string();
        // A day, or a time of it.
        let point = &point[..self.one_of(&["2027-03-09".len(), "2027-03-09T12:00".len()])];
        // Never both, as there may be nothing between them.
        match self.seed.below(6) {
            0 => schedule["start"] = json!(point),
            1 => schedule["end"] = json!(point),
            _ => {}
        }
        schedule
    }

    /// Puts a workflow with another schedule than it had.
    fn put(&mut self, name: &str) {
        let (schedule, (mode, limit)) = (self.draw(), self.one_of(&CATCH_UPS));
        let text = json!({
            "schedule": schedule, "catchup": {"mode": mode, "limit": limit},
            "tasks": [{"id": "nothing", "noop": true}],
        });
        let put = Request::new("PUT", format!("/v1/workflows/{name}")).yaml(text.to_string());
        let answer = self.cluster.client.ask(&put);
        assert!(answer.is_ok(), "{}", answer.text());
        let now = self.now();
        let mut version = schedule;
        (version["at"], version["mode"], version["limit"]) =
            (json!(now), json!(mode), json!(limit));
        let story = self.schedules.entry(name.to_owned()).or_default();
        story.versions.push(version);
    }

    /// Pauses a schedule, or has it go on.
    fn turn(&mut self, name: &str) {
        let story = self.schedules.get_mut(name).expect("it was put");
        let verb = if story.paused_at.is_some() { "resume" } else { "pause" };
        let ask = Request::post(format!("/v1/schedules/{name}/{verb}")).json(&json!({}));
        assert!(self.cluster.client.ask(&ask).is_ok());
        let now = Time(real_time().after(self.ahead));
        match story.paused_at.take() {
            Some(from) => story.pauses.push([from, now]),
            None => story.paused_at = Some(now),
        }
    }

    /// Does something to some of the schedules.
    fn meddle(&mut self) {
        let names: Vec<String> = self.schedules.keys().cloned().collect();
        for name in names {
            match self.seed.below(6) {
                0 => self.put(&name),
                1 | 2 => self.turn(&name),
                _ => {}
            }
        }
    }

    /// Has everything be down until shortly before some schedule comes, and the leader that is
    /// there then be killed.
    fn leap(&mut self) {
        // What came shortly before a schedule was resumed may be put off still.
        self.settle(self.now());
        let begun = self.now();
        let hours = 1 + self.seed.below(GAP_HOURS_MAX);
        let least = begun.0.after(DurationMs(hours as u64 * 3_600_000));
        let names: Vec<&String> = self.schedules.keys().collect();
        let next = self.seed.shuffled(&names).into_iter().find_map(|name| {
            let next = format!("/v1/schedules/{name}/next?count=1&from={}", Time(least));
            let next = time(&self.cluster.client.get(&next)["items"].get(0)?["at"]);
            (next.0.since(least) < GAP_MORE).then_some(next)
        });
        let next = next.expect("one of them comes soon");
        self.cluster.nodes.iter_mut().for_each(|node| node.kill());
        self.ahead = whole_seconds(DurationMs(next.0.since(real_time()).0 - AHEAD.0));
        set(&self.clocks, self.ahead);
        // Two of them decide what has gone by, while the third is still on its way.
        self.gaps.push([begun, self.now()]);
        self.cluster.nodes.iter_mut().for_each(|node| node.restart());
        let leader = self.cluster.await_leader();
        self.cluster.nodes[leader].kill();
        self.settle(next);
        self.cluster.nodes[leader].restart();
    }

    /// Waits until all is decided up to then, and notes what it came to.
    fn settle(&mut self, upto: Time) {
        let client = &self.cluster.client;
        until(SOON, "every instant is decided", || {
            let now = self.now();
            let schedules = client.list("/v1/schedules");
            let mut going = schedules.iter().filter(|view| view["state"] == "active");
            let is_through = |view: &Value| {
                // What is left out is not said to come, and is decided as well.
                let backlog = format!("/v1/schedules/{}/backlog", view["id"].as_str()?);
                let is_ahead = view.get("next").is_none_or(|next| time(&next["at"]) > now);
                (is_ahead && client.get(&backlog)["items"] == json!([])).then_some(())
            };
            (now > upto && going.all(|view| is_through(view).is_some())).then_some(())
        });
        for (name, story) in &mut self.schedules {
            let page = self.cluster.client.get(&format!("/v1/schedules/{name}/history"));
            let ticks = page["items"].as_array().expect("it is a list");
            let by_instant = |tick: &Value| (tick["at"]["at"].to_string(), tick.clone());
            story.ticks.extend(ticks.iter().map(by_instant));
        }
    }

    /// All that the judge has to know.
    fn record(&mut self) -> Value {
        let names: Vec<String> = self.schedules.keys().cloned().collect();
        for name in &names {
            if self.schedules[name].paused_at.is_some() {
                self.turn(name);
            }
        }
        let end = self.now();
        // What a calendar leaves out is put off by jitter like all else, and nobody says that it is to
        // come.
        self.settle(Time(end.0.after(JITTER_MAX)));
        let client = &self.cluster.client;
        let schedules = self.schedules.iter().map(|(name, story)| {
            let runs = client.list(&format!("/v1/runs?workflow={name}"));
            let runs: Vec<&Value> = runs.iter().map(|run| &run["logical_time"]).collect();
            let view = client.get(&format!("/v1/schedules/{name}"));
            let ticks: Vec<&Value> = story.ticks.values().collect();
            let Story { versions, pauses, .. } = story;
            let told = json!({
                "versions": versions, "pauses": pauses, "ticks": ticks, "runs": runs, "view": view,
            });
            (name.clone(), told)
        });
        let schedules: serde_json::Map<String, Value> = schedules.collect();
        json!({"schedules": schedules, "calendars": calendars(), "gaps": self.gaps, "end": end})
    }
}

/// Which days are in, which are left out of those, and what becomes of a run then.
fn calendars() -> Value {
    json!({
        "office": {"include": ["MON-FRI"], "exclude": ["03-26", "2027-03-29"], "shift": "skip"},
        "early": {
            "include": ["FRI-TUE"], "exclude": ["2027-04-01..2027-04-05"], "shift": "previous",
        },
        "late": {"include": ["SUN-MON", "WED"], "exclude": [], "shift": "next"},
    })
}

/// The clock that nobody has put on.
fn real_time() -> UnixMs {
    let now = SystemTime::now().duration_since(UNIX_EPOCH).unwrap_or(Duration::ZERO);
    UnixMs(u64::try_from(now.as_millis()).expect("it is before the end of time"))
}

fn whole_seconds(span: DurationMs) -> DurationMs {
    DurationMs(span.0 / 1_000 * 1_000)
}

fn set(clocks: &Clocks, ahead: DurationMs) {
    let seconds = i64::try_from(ahead.0 / 1_000).expect("it is some months");
    for node in 0..3 {
        clocks.set(&format!("node{node}"), seconds).expect("the clock can be set");
    }
}

fn time(value: &Value) -> Time {
    value.as_str().and_then(|text| text.parse().ok()).expect("it is a time")
}

/// Has a record judged.
fn judge(record: &Value, place: &Path) -> Output {
    let file = place.join("record.json");
    std::fs::write(&file, record.to_string()).expect("it can be written");
    Command::new("python3").arg(JUDGE).arg(file).output().expect("there is Python")
}

#[test]
fn every_instant_comes_to_what_another_program_expects() {
    let imports = Command::new("python3").args(["-c", "import croniter"]).output();
    if !imports.is_ok_and(|done| done.status.success()) {
        return skip("python3 has no croniter; python3 -m pip install croniter gets it");
    }
    let place = folder();
    let clocks = match Clocks::create(place.path()) {
        Ok(clocks) => clocks,
        Err(reason) => return skip(&reason),
    };
    let seed = Seed::choose();
    let repeat = seed.repeat();
    let mut world = World::new(clocks, place, seed);
    for number in 0..SCHEDULES {
        world.put(&format!("s{number}"));
    }
    for _ in 0..GAPS {
        world.leap();
        world.meddle();
    }
    let mut record = world.record();

    let place = world.cluster.folder();
    let verdict = judge(&record, place);
    let said = String::from_utf8_lossy(&verdict.stdout);
    assert!(
        verdict.status.success(),
        "J7: {repeat}\n{said}{}",
        String::from_utf8_lossy(&verdict.stderr)
    );
    assert!(!format!(" {said}").contains(" 0 "), "not all of it has happened: {repeat}, {said}");
    let schedules = record["schedules"].as_object_mut().expect("it has some");
    let fired = |story: &Value| story["runs"].as_array().is_some_and(|runs| !runs.is_empty());
    schedules.retain(|_, story| fired(story));
    let story = schedules.values_mut().next().expect("one has fired");
    let lost = story["ticks"].as_array_mut().and_then(Vec::pop);
    assert!(lost.is_some() && !judge(&record, place).status.success(), "the judge sees nothing");
}
