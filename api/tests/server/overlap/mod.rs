//! Random histories in which every way to start a run overlaps with every other, checked against
//! [tables of versioned rows](tables).
//!
//! `QUORATE_SEEDS` sets the number of seeds, and `QUORATE_SEED` repeats one.

#![expect(clippy::print_stdout, reason = "a failure shows its seed and requests")]

mod cluster;
mod tables;
mod timeline;

use std::collections::BTreeSet;

use axum::http::Method;
use quorate_model::command::UpgradeCluster;
use quorate_model::plan::Dates;
use quorate_model::{Command, Date, DateState, DurationMs, FormatVersion, RunId, UnixMs};
use quorate_test_support::size::short_or_full;
use quorate_wire::time::Time;
use serde_json::{Value, json};

use crate::access::{OWN, site};
use crate::repair::leader::Leader;
use crate::site::Site;
use cluster::Cluster;
use tables::tables_of;

/// Describes a broken promise.
type Verdict<T> = Result<T, String>;

/// 2024-03-01T00:00:00Z.
const START_MS: u64 = 1_709_251_200_000;
const HOUR_MS: u64 = 3_600_000;
const DAYS: u64 = 5;
const REQUESTS_PER_DAY: u64 = 14;

/// The workflows that have dates of their own, each after those that it reads.
const WORKFLOWS: [&str; 6] = ["rates", "sales", "orders", "revenue", "export", "balance"];

fn day_of(at: UnixMs) -> u64 {
    (at.0 - START_MS) / (24 * HOUR_MS)
}

fn time(day: u64, hour: u64) -> String {
    Time(UnixMs(START_MS + (day * 24 + hour) * HOUR_MS)).to_string()
}

/// The schedules have this hour, and end before the day `end`.
fn file(name: &str, hour: u64, end: u64) -> String {
    let daily = |more: &str| {
        format!("{{cron: 0 {hour} * * *, start: '{}', end: '{}'{more}}}", time(0, 0), time(end, 0))
    };
    let each = "for_each: [eu, us], run: x, env: {REGION: '${{ item }}'";
    let body = match name {
        "rates" => format!(
            "params: {{region: eu}}\nschedule: [{}, {}]\n\
             tasks: [{{id: get, run: x, env: {{REGION: '${{{{ params.region }}}}'}}}}]",
            daily(", name: eu, params: {region: eu}"),
            daily(", name: us, params: {region: us}"),
        ),
        "sales" => format!(
            "params: {{factor: 1, to: main}}\nschedule: [{}]\nconcurrency: 1\n\
             env: {{TO: '${{{{ params.to }}}}'}}\ntasks:\n\
             - {{id: extract, run: x, environment: db}}\n\
             - {{id: stage, needs: extract, run: x, env: {{FACTOR: '${{{{ params.factor }}}}'}}}}\n\
             - {{id: parts, needs: extract, {each}, STAGE: '${{{{ vars.stage }}}}'}}}}\n\
             - {{id: publish, needs: [stage, parts], run: x}}",
            daily("")
        ),
        "orders" => format!(
            "params: {{factor: 1, to: main}}\nschedule: [{}]\nenv: {{TO: '${{{{ params.to }}}}'}}\n\
             tasks: [{{id: extract, run: x}}, {{id: load, needs: extract, run: x}}]",
            daily("")
        ),
        "revenue" => format!(
            "triggers: [{{all: [sales, rates]}}]\n\
             tasks: [{{id: part, {each}}}}}, {{id: sum, needs: part, run: x}}]"
        ),
        "export" => "triggers: [{workflow: orders}]\nconcurrency: 2\n\
                     tasks: [{id: copy, run: x}, {id: send, needs: copy, run: x}]"
            .to_owned(),
        "ledger" => "tasks:\n- {id: ready, wait: {workflow: orders, logical_time: same_day}}\n\
                     - {id: post, needs: ready, run: x}\n- {id: close, needs: post, run: x}"
            .to_owned(),
        "balance" => format!(
            "schedule: [{}]\nconcurrency: 2\ntasks:\n\
             - {{id: ready, wait: {{workflow: sales, logical_time: same_day}}}}\n\
             - {{id: fetch, needs: ready, run: x, exit_codes: {{skip: 99}}}}\n\
             - {{id: add, needs: fetch, depends_on_past: true, run: x}}\n\
             - {{id: book, workflow: ledger}}",
            daily("")
        ),
        _ => "tasks:\n- {id: a, workflow: {name: 'default::sales', params: {factor: 1, to: sandbox}}}\n\
              - {id: b, workflow: {name: 'default::orders', params: {factor: 1, to: sandbox}}}"
            .to_owned(),
    };
    format!("defaults: {{preemptible: true}}\n{body}")
}

struct World {
    site: Site,
    cluster: Cluster,
    random: u64,
    failure_percent: u64,
    has_flags: bool,
    /// The hour of `balance` on each day so far.
    hours: Vec<u64>,
    runs: BTreeSet<RunId>,
}

impl World {
    async fn new(seed: u64, to: FormatVersion) -> Self {
        let site = site();
        site.bare.start_clock_at(UnixMs(START_MS));
        site.bare.commit(Command::UpgradeCluster(UpgradeCluster { to, release_hold: false }));
        let (cluster, failure_percent) =
            (Cluster::new(&site.bare), [5, 12, 25][(seed % 3) as usize]);
        let (has_flags, hours, runs) = (to >= FormatVersion::V4, Vec::new(), BTreeSet::new());
        let mut world =
            Self { site, cluster, random: seed, failure_percent, has_flags, hours, runs };
        world.send("POST /v1/namespaces", json!({"name": "shop"})).await;
        for name in ["sales", "orders"] {
            let grant = json!({"to": "shop", "access": "call", "workflows": name});
            world.send("POST /v1/namespaces/default/grants", grant).await;
        }
        world.change_setting(0).await;
        world.change_setting(1).await;
        for name in ["rates", "sales", "orders", "revenue", "export", "ledger", "shop::caller"] {
            world.deploy(name, 2, DAYS).await;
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

    /// Sends a request, and returns whether it was accepted. It may conflict, or find no date.
    async fn send(&self, request: &str, mut body: Value) -> bool {
        if ["/retry", "/repairs", "/backfills"].iter().any(|it| request.ends_with(it)) {
            body["repeat_successes"] = true.into();
        }
        let (method, path) = request.split_once(' ').unwrap();
        let answer = self.site.with(OWN, method.parse::<Method>().unwrap(), path, &body).await;
        println!("@{} {request} {body}: {:.300}", self.site.bare.applied(), answer.text);
        let is_expected = || answer.status == 409 || answer.json()["code"] == "no-such-instant";
        assert!(answer.status.is_success() || is_expected(), "{}", answer.text);
        answer.status.is_success()
    }

    async fn deploy(&self, name: &str, hour: u64, end: u64) {
        let (path, bearer) = (format!("/v1/workflows/{name}"), format!("Bearer {OWN}"));
        let headers = [("authorization", bearer.as_str())];
        let stored = self.site.put_yaml(&path, &headers, &file(name, hour, end)).await;
        assert!(stored.status.is_success(), "{name}: {}", stored.text);
    }

    async fn change_setting(&mut self, which: usize) {
        let value = self.pick(&["a", "b", "c"]);
        let (request, body) = match which {
            0 => ("PUT /v1/variables/stage", json!({"value": value})),
            _ => ("PUT /v1/environments/db", json!({"env": {"HOST": value}})),
        };
        self.send(request, body).await;
        self.cluster.settings[which] = value.to_owned();
        self.cluster.changed_at = self.site.bare.applied();
    }

    /// Takes up to `count` steps of the leader or the worker, and checks the dates in between.
    fn work(&mut self, count: u64) -> Verdict<()> {
        for step in 0..count {
            let (choice, is_leader_first) = (self.below(1 << 20), self.below(4) > 0);
            let (fails, bare) = (self.below(100) < self.failure_percent, &self.site.bare);
            let has_acted = (is_leader_first && self.cluster.lead(bare)?)
                || self.cluster.finish(bare, choice, fails)
                || self.cluster.lead(bare)?;
            self.runs.extend(Leader(bare).read(|it| Vec::from_iter(it.runs().keys().copied())));
            if !has_acted {
                break;
            } else if step % 8 == 7 {
                self.check_dates()?;
            }
        }
        self.check_dates().map(drop)
    }

    /// Compares each green date with a rebuild. Returns the other dates.
    fn check_dates(&self) -> Verdict<Vec<(&'static str, u64, DateState)>> {
        let (leader, mut open) = (Leader(&self.site.bare), Vec::new());
        let dates = Dates::new(&leader);
        for name in WORKFLOWS {
            let (workflow, now) = (name.parse().unwrap(), leader.read(quorate_model::State::now));
            let mut all = dates.list(&workflow, UnixMs(START_MS)..now, 100).unwrap();
            assert!(dates.mark_stale(&workflow, &mut all).unwrap());
            let absent = (0..self.hours.len() as u64)
                .filter(|&day| all.iter().all(|it| day_of(it.at) != day));
            open.extend(absent.map(|day| (name, day, DateState::Missing)));
            for date @ &Date { at, state, .. } in &all {
                let mut keys = tables_of(name, day_of(at));
                keys.extend(
                    tables_of("ledger", day_of(at)).into_iter().filter(|_| name == "balance"),
                );
                let wrong = self.cluster.tables.wrong(keys);
                if state != DateState::Succeeded || date.is_stale() {
                    open.push((name, day_of(at), state));
                } else if !wrong.is_empty() {
                    let runs = date.runs.iter().map(|it| (it.run, it.created.index));
                    let (runs, index) = (Vec::from_iter(runs), self.site.bare.applied());
                    return Err(format!(
                        "@{index} a green date has wrong rows {wrong:?}: {runs:?}"
                    ));
                }
            }
        }
        Ok(open)
    }

    async fn request(&mut self) {
        let name = self.pick(&[&WORKFLOWS[..], &["ledger"]].concat());
        let day = self.below(self.hours.len() as u64);
        let hour = match name {
            "balance" | "ledger" => self.hours[usize::try_from(day).unwrap()],
            "revenue" => 0,
            _ => 2,
        };
        let (at, replace) = (time(day, hour), self.has_flags && self.below(4) == 0);
        let has_params = matches!(name, "sales" | "orders");
        let params = if has_params { json!({"factor": self.pick(&[1, 1, 2])}) } else { json!({}) };
        let (event, request, body) = match self.below(12) {
            0 | 1 => {
                let region = json!({"region": self.pick(&["eu", "us"])});
                let params = if name == "rates" { region } else { params };
                let body = json!({"logical_time": at, "params": params, "replace": replace});
                ("submit", format!("POST /v1/workflows/{name}/runs"), body)
            }
            0..=3 => {
                let schedule =
                    if name == "rates" { self.pick(&["rates:eu", "rates:us"]) } else { name };
                let body = json!({"schedule": schedule, "instants": [at], "params": params, "replace": replace});
                ("backfill", "POST /v1/backfills".to_owned(), body)
            }
            4 | 5 if name != "ledger" => {
                let (parallel, downstream) = (1 + self.below(2), self.below(2) == 0);
                let mut body = json!({"from": time(0, 0), "to": at, "parallel": parallel});
                body["downstream"] = downstream.into();
                ("repair", format!("POST /v1/workflows/{name}/repairs"), body)
            }
            6 => {
                let body = json!({"logical_time": time(day, 2)});
                ("call", "POST /v1/workflows/shop::caller/runs".to_owned(), body)
            }
            7 => {
                let which = self.pick(&[0, 1]);
                self.cluster.seen.insert("changed value");
                return self.change_setting(which).await;
            }
            _ => self.act_on_run(name, &params, replace),
        };
        if self.send(&request, body).await {
            self.cluster.seen.insert(event);
        }
    }

    /// Cancels an active run, or reruns a finished one.
    fn act_on_run(
        &mut self,
        name: &str,
        params: &Value,
        replace: bool,
    ) -> (&'static str, String, Value) {
        let leader = Leader(&self.site.bare);
        let mut runs: Vec<_> = self.runs.iter().filter_map(|&id| leader.run(id)).collect();
        runs.retain(|it| it.run.workflow.as_str() == name && it.run.items().is_none());
        runs.sort_by_key(|it| it.run.created.index);
        if runs
            .iter()
            .any(|it| it.run.end().is_some_and(|end| end != quorate_model::RunEnd::Succeeded))
            && self.below(3) > 0
        {
            runs.retain(|it| it.run.end() != Some(quorate_model::RunEnd::Succeeded));
        }
        if runs.is_empty() {
            return ("look", "GET /v1/runs".to_owned(), Value::Null);
        }
        let found = self.pick(&runs);
        if !found.run.has_ended() {
            return ("cancel", format!("POST /v1/runs/{}/cancel", found.id), json!({}));
        }
        let task = self.pick(&found.definition.tasks).id;
        let mut body = self.pick(&[
            json!({"reason": "whole"}),
            json!({"reason": "whole", "params": params}),
            json!({"reason": "whole", "version": "latest"}),
            json!({"scope": "all"}),
            json!({"from": task}),
            json!({"only": task}),
        ]);
        if found.run.parent.is_some() {
            body = json!({});
        }
        body["replace"] = replace.into();
        ("retry", format!("POST /v1/runs/{}/retry", found.id), body)
    }

    /// Moves the clock to an hour of a day, and fires the schedules.
    fn reach(&self, day: u64, hour: u64) {
        let now = Leader(&self.site.bare).read(quorate_model::State::now);
        self.site.bare.pass(UnixMs(START_MS + (day * 24 + hour) * HOUR_MS).since(now));
        Cluster::fire_schedules(&self.site.bare);
    }

    async fn live_through(&mut self, day: u64) -> Verdict<()> {
        self.reach(day, 0);
        let hour = self.pick(&[5, 6, 7]);
        // The API reads the real clock, and would repair the later days too.
        self.deploy("balance", hour, day + 1).await;
        Cluster::fire_schedules(&self.site.bare);
        for hour in [2, hour] {
            self.reach(day, hour);
            let steps = self.below(20);
            self.work(steps)?;
        }
        self.hours.push(hour);
        for _ in 0..REQUESTS_PER_DAY {
            self.request().await;
            let (steps, seconds) = (self.below(30), self.pick(&[1, 1, 20]));
            self.work(steps)?;
            self.site.bare.pass(DurationMs(seconds * 1_000));
        }
        Ok(())
    }

    /// Without failures, repairs make every date green. The clock stands, so no wait times out.
    async fn recover(&mut self) -> Verdict<()> {
        self.failure_percent = 0;
        self.reach(DAYS, 1);
        for _ in 0..=DAYS {
            for name in WORKFLOWS {
                self.work(u64::MAX)?;
                let body = json!({"from": time(0, 0), "to": time(DAYS - 1, 23)});
                self.send(&format!("POST /v1/workflows/{name}/repairs"), body).await;
            }
            self.work(u64::MAX)?;
            let waiting = Leader(&self.site.bare).read(|state| {
                let backfills = state.backfills().values().filter(|it| !it.is_finished());
                state.runs().values().filter(|run| !run.has_ended()).count() + backfills.count()
            });
            if waiting == 0 && self.check_dates()?.is_empty() {
                return Ok(());
            }
        }
        Err(format!("repairs do not complete these dates: {:?}", self.check_dates()?))
    }
}

async fn history(seed: u64, format: FormatVersion) -> Verdict<BTreeSet<&'static str>> {
    println!("QUORATE_SEED={seed}");
    let mut world = World::new(seed, format).await;
    for day in 0..DAYS {
        world.live_through(day).await?;
    }
    world.recover().await?;
    Ok(world.cluster.seen)
}

#[tokio::test]
async fn green_dates_equal_a_rebuild_whatever_overlaps() {
    let number = |name: &str| std::env::var(name).ok().map(|text| text.parse::<u64>().unwrap());
    let all = 0..number("QUORATE_SEEDS").unwrap_or_else(|| short_or_full(2, 4));
    let (mut seen, mut failures) = (BTreeSet::new(), Vec::new());
    for seed in number("QUORATE_SEED").map_or(all, |seed| seed..seed + 1) {
        match history(seed, FormatVersion::LATEST).await {
            Ok(events) => seen.extend(events),
            Err(broken) => failures.push(format!("seed {seed}: {broken}")),
        }
    }
    assert!(failures.is_empty(), "{}", failures.join("\n"));
    let wanted =
        "submit,backfill,repair,retry,cancel,call,changed value,reuse,preemption,staged rows";
    let absent: Vec<_> = wanted.split(',').filter(|event| !seen.contains(event)).collect();
    assert!(absent.is_empty() || number("QUORATE_SEED").is_some(), "no history had {absent:?}");
}

/// Shows that the judge can see a fault.
#[tokio::test]
async fn rules_of_format_3_break_the_same_histories() {
    for seed in 0..short_or_full(1, 3) {
        let broken = history(seed, FormatVersion::V3).await.expect_err("format 3 has no gate");
        println!("{broken:.200}");
    }
}
