//! Random histories of three dependent workflows, checked against the [`Warehouse`] model.
//!
//! `QUORATE_SEEDS` sets the number of seeds, and `QUORATE_SEED` repeats one.

#![expect(clippy::print_stdout, reason = "a failure shows its seed and requests")]

use std::collections::BTreeMap;
use std::convert::Infallible;

use quorate_model::command::ExpireRuns;
use quorate_model::plan::{self, Dependents};
use quorate_model::{
    ArchivedRun, Command, DurationMs, Expiry, Json, Outcome, RunId, TaskId, UnixMs,
};
use quorate_test_support::size::short_or_full;
use quorate_wire::time::Time;
use serde_json::{Value, json};

use super::leader::Leader;
use super::warehouse::{Flow, Warehouse};
use crate::bare::Holder;
use crate::site::Site;

/// 2024-02-27T00:00:00Z.
const START_MS: u64 = 1_708_992_000_000;
const HOUR_MS: u64 = 3_600_000;

/// The history ends on Monday, 4 March, after a change of month and a weekend.
const HOURS: u64 = 6 * 24 + 8;
const END: &str = "2024-03-04T07:30";

struct World {
    site: Site,
    worker: Holder,
    random: u64,
    warehouse: Warehouse,
    /// The runs that have executed a task, oldest first.
    runs: Vec<RunId>,
    failure_percent: u64,
    /// The hours between the scheduled times of the hourly workflow.
    step: u64,
    eu_code: &'static str,
    /// How often each kind of event has happened.
    seen: BTreeMap<&'static str, usize>,
}

fn time(hour: u64) -> String {
    Time(UnixMs(START_MS + hour * HOUR_MS)).to_string()
}

impl World {
    async fn new(seed: u64) -> Self {
        let site = Site::new();
        site.bare.start_clock_at(UnixMs(START_MS - HOUR_MS / 2));
        Leader(&site.bare).upgrade();
        let (worker, (warehouse, runs, seen)) = (site.bare.worker(), Default::default());
        let (random, failure_percent) = (seed, [2, 6, 20][(seed % 3) as usize]);
        let mut world = Self {
            site,
            worker,
            random,
            warehouse,
            runs,
            failure_percent,
            step: 1,
            eu_code: "old",
            seen,
        };
        for flow in Flow::ALL {
            world.deploy(flow).await;
        }
        world
    }

    fn below(&mut self, bound: u64) -> u64 {
        self.random = self.random.wrapping_mul(6_364_136_223_846_793_005).wrapping_add(1);
        (self.random >> 33) % bound
    }

    fn pick<T: Clone>(&mut self, items: &[T]) -> T {
        items[usize::try_from(self.below(items.len() as u64)).unwrap()].clone()
    }

    fn note(&mut self, event: &'static str) {
        *self.seen.entry(event).or_default() += 1;
    }

    fn leader(&self) -> Leader<'_> {
        Leader(&self.site.bare)
    }

    /// Stores a new version, with the tasks in another order and perhaps one more.
    async fn deploy(&mut self, flow: Flow) {
        let reader = |upstream: Flow, window: &str| {
            let wait =
                json!({"workflow": upstream.name(), "logical_time": window, "timeout": "3h"});
            vec![
                json!({"id": "ready", "wait": wait}),
                json!({"id": "total", "needs": "ready", "run": "x"}),
                json!({"id": "publish", "needs": "total", "run": "x"}),
            ]
        };
        let env = json!({"CODE": self.eu_code, "ROW": "${{ tasks.extract.outputs.row }}"});
        let writer = vec![
            json!({"id": "extract", "run": "x"}),
            json!({"id": "eu", "needs": "extract", "run": "x", "env": env}),
            json!({"id": "us", "needs": "extract", "run": "x"}),
        ];
        let (cron, start, mut tasks) = match flow {
            Flow::Hourly => (format!("0 */{} * * *", self.step), 0, writer),
            Flow::Weekdays => ("0 6 * * 1-5".to_owned(), 24, reader(Flow::Hourly, "yesterday")),
            Flow::Monthly => ("0 9 1 * *".to_owned(), 0, reader(Flow::Weekdays, "last_month")),
        };
        if self.below(3) == 0 {
            tasks.push(json!({"id": "audit", "needs": flow.tasks()[0], "noop": true}));
        }
        tasks.rotate_left(self.pick(&[0, 1, 2]));
        let schedule = json!([{"cron": cron, "start": time(start), "end": END}]);
        let file = json!({"schedule": schedule, "tasks": tasks}).to_string();
        let stored =
            self.site.put_yaml(&format!("/v1/workflows/{}", flow.name()), &[], &file).await;
        assert!(stored.status.is_success(), "{}", stored.text);
    }

    /// Executes up to `count` tasks. Downstream tasks go first, as soon as their wait has ended.
    fn work(&mut self, count: u64) {
        for _ in 0..count {
            let leader = self.leader();
            leader.settle();
            let ready =
                leader.ready().into_iter().map(|task| (task, leader.run(task.run).unwrap()));
            let Some((task, found)) = ready.max_by_key(|(_, found)| flow_of(found)) else { break };
            self.execute(task, &found);
        }
    }

    fn execute(&mut self, id: TaskId, found: &ArchivedRun) {
        let (ArchivedRun { run, definition, .. }, flow) = (found, flow_of(found));
        let (spec, hour) =
            (&definition.tasks[id.position()], (run.logical_time.0 - START_MS) / HOUR_MS);
        let task = *flow.tasks().iter().find(|task| **task == spec.id.as_str()).unwrap();
        let other = |name: &str| &run.tasks[definition.position(name).unwrap()];
        if flow != Flow::Hourly {
            let window = self.warehouse.window(flow, hour);
            assert!(!window.contains(&None), "{flow:?} {} started on {window:?}", time(hour));
            self.note("checked start");
        }
        let outputs = other(flow.tasks()[0]).outputs.as_ref();
        let given = outputs.and_then(|outputs| outputs.value()["row"].as_u64());
        let (key, code) = ((flow, hour, task), spec.env.get("CODE").map_or("", String::as_str));
        // The source changes all the time, so each extraction gives another row.
        let row = if task == "extract" {
            1 + self.below(1 << 30)
        } else {
            self.warehouse.compute(key, code, given)
        };
        let outcome = if self.below(100) < self.failure_percent {
            self.warehouse.rows.remove(&key);
            Outcome::Exited { code: 1 }
        } else {
            self.warehouse.rows.insert(key, row);
            Outcome::Succeeded { outputs: Some(Json::new(&json!({"row": row}))) }
        };
        let bare = &self.site.bare;
        bare.report(self.worker, id, bare.assign(self.worker, id), outcome);
        if !self.runs.contains(&id.run) {
            self.runs.push(id.run);
        }
    }

    /// Fires the schedules of an hour, unless they miss it, and stops the clock at half past.
    fn tick(&mut self, hour: u64) {
        let (is_missed, bare) = (self.below(100) < self.failure_percent, &self.site.bare);
        bare.pass(DurationMs(HOUR_MS / 2));
        let (due, now) =
            self.leader().read(|state| (plan::due_schedules(state, state.now()), state.now()));
        let commands = plan::tick_decisions(&due, now, &|fire| {
            if is_missed { Err("missed".to_owned()) } else { Ok(fire.said.params.clone().into()) }
        });
        for command in commands {
            bare.commit(command);
        }
        self.warehouse.reach(hour, self.step);
        self.work(u64::MAX);
        self.site.bare.pass(DurationMs(HOUR_MS / 2));
        self.work(u64::MAX);
    }

    /// Sends a request that may find nothing to do, or a run that has expired.
    async fn request(&mut self, event: &'static str, path: &str, mut body: Value) -> Value {
        if !path.ends_with("cancel") && !path.ends_with("/runs") {
            body["repeat_successes"] = true.into();
        }
        let answer = self.site.post(path, &body).await;
        println!("{path} {body}: {}", answer.text);
        assert!([200, 201, 404, 409].contains(&answer.status.as_u16()), "{}", answer.text);
        if answer.status.is_success() {
            self.note(event);
        }
        answer.json()
    }

    async fn disturb(&mut self) {
        let wanted = self.pick(&Flow::ALL);
        let mut dates: Vec<_> = self.warehouse.dates.iter().copied().collect();
        if dates.iter().any(|date| date.0 == wanted) {
            dates.retain(|date| date.0 == wanted);
        }
        let (flow, hour) = self.pick(&dates);
        let (name, task) = (flow.name(), self.pick(flow.tasks()));
        match self.below(12) {
            0 => self.deploy(flow).await,
            1 => {
                self.step = self.pick(&[1, 3, 4, 6, 12]);
                self.deploy(Flow::Hourly).await;
                self.note("schedule change");
            }
            2 => self.expire(),
            3 | 4 => {
                let bound = self.pick(&["from", "until"]);
                let body = json!({"logical_time": time(hour), bound: task});
                self.request("partial run", &format!("/v1/workflows/{name}/runs"), body).await;
            }
            5 => {
                let body = json!({"schedule": name, "instants": [time(hour)]});
                self.request("backfill", "/v1/backfills", body).await;
            }
            6 | 7 => self.repair_some(flow, hour, task).await,
            _ => self.rerun().await,
        }
        self.work(u64::MAX);
    }

    async fn rerun(&mut self) {
        let known: Vec<_> = self.runs.iter().filter_map(|&id| self.leader().run(id)).collect();
        if !known.is_empty() {
            let found = self.pick(&known);
            let task = self.pick(flow_of(&found).tasks());
            let mut body = self.pick(&[
                json!({}),
                json!({"scope": "all"}),
                json!({"from": task}),
                json!({"only": task}),
            ]);
            body["version"] = self.pick(&["original", "latest"]).into();
            self.request("rerun", &format!("/v1/runs/{}/retry", found.id), body).await;
        }
    }

    async fn repair_some(&mut self, flow: Flow, hour: u64, task: &str) {
        let (tasks, span) = self.pick(&[(vec![], 48), (vec![], 48), (vec![task], 3)]);
        let (from, parallel) = (time(hour.saturating_sub(span)), 1 + self.below(3));
        let body = json!({"from": from, "to": time(hour), "tasks": tasks, "parallel": parallel});
        let started =
            self.request("repair", &format!("/v1/workflows/{}/repairs", flow.name()), body).await;
        if let Some(id) = started["id"].as_u64().filter(|_| self.below(3) == 0) {
            self.work(2);
            self.request("cancel", &format!("/v1/backfills/{id}/cancel"), json!({})).await;
        }
    }

    /// Expires some of the archived runs that nothing holds on to.
    fn expire(&mut self) {
        let find = |id| Ok::<_, Infallible>(self.leader().run(id).map(|found| found.run));
        let held = self.leader().read(Dependents::of).files_in_use(find).unwrap();
        let mut runs = self.runs.clone();
        runs.retain(|run| !held.contains(run) && self.below(5) == 0);
        let expiry = Expiry { runs, kept_from: BTreeMap::new() };
        self.site.bare.commit(Command::ExpireRuns(ExpireRuns { expiry }));
        self.note("retention");
    }

    /// Repairs everything through the hourly workflow, and compares the tables with a rebuild.
    async fn repairs_like_a_rebuild(&mut self, tasks: &[&str]) {
        let path = "/v1/workflows/hourly/repairs";
        let mut body =
            json!({"from": time(0), "to": END, "downstream": true, "tasks": tasks, "parallel": 2});
        body["repeat_successes"] = true.into();
        self.site.post(path, &body).await.is(201);
        self.drain();
        let rebuilt = self.warehouse.rebuilt(self.eu_code).rows;
        let keys = rebuilt.keys().chain(self.warehouse.rows.keys());
        let wrong = keys.filter(|key| rebuilt.get(*key) != self.warehouse.rows.get(*key));
        let wrong: Vec<_> = wrong.map(|&(flow, hour, task)| (flow, time(hour), task)).collect();
        assert!(wrong.is_empty(), "these rows differ from a rebuild: {wrong:?}");
        (body["tasks"], body["dry_run"]) = (json!([]), json!(true));
        assert_eq!(self.site.post(path, &body).await.is(200)["dates"], json!([]));
    }

    /// Works until every run has ended and moved to the history.
    fn drain(&mut self) {
        self.leader().settle();
        while self.site.bare.live_runs() > 0 {
            self.work(10);
            self.site.bare.pass(DurationMs(HOUR_MS / 6));
            self.leader().settle();
        }
    }
}

fn flow_of(found: &ArchivedRun) -> Flow {
    Flow::ALL.into_iter().find(|flow| flow.name() == found.run.workflow.as_str()).unwrap()
}

#[tokio::test]
async fn downstream_tasks_read_only_complete_dates_and_a_repair_equals_a_rebuild() {
    let number = |name: &str| std::env::var(name).ok().map(|text| text.parse::<u64>().unwrap());
    let all = 0..number("QUORATE_SEEDS").unwrap_or_else(|| short_or_full(1, 3));
    for seed in number("QUORATE_SEED").map_or(all, |seed| seed..seed + 1) {
        println!("QUORATE_SEED={seed}");
        let mut world = World::new(seed).await;
        for hour in 0..HOURS {
            world.tick(hour);
            world.disturb().await;
        }
        world.drain();
        world.failure_percent = 0;
        world.repairs_like_a_rebuild(&[]).await;
        world.eu_code = "fixed";
        world.deploy(Flow::Hourly).await;
        world.repairs_like_a_rebuild(&["eu"]).await;
        println!("seen {:?}", world.seen);
        for event in [
            "checked start",
            "partial run",
            "rerun",
            "backfill",
            "repair",
            "schedule change",
            "retention",
        ] {
            assert!(world.seen.contains_key(event), "seed {seed} had no {event}");
        }
    }
}
