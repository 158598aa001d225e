//! Random retries, repairs and backfills of one date. A ledger of the executions is the judge.
//!
//! `QUORATE_SEEDS` sets the number of seeds, and `QUORATE_SEED` repeats one.

#![expect(clippy::print_stdout, reason = "a failure shows its seed and requests")]

use std::collections::BTreeSet;

use quorate_model::plan::Dates;
use quorate_model::{Date, DateState, UnixMs};
use quorate_test_support::size::short_or_full;
use serde_json::{Value, json};

use super::leader::Leader;
use crate::retry_page::work;
use crate::site::Site;

const DAY: &str = "2024-01-05";
const AT: UnixMs = UnixMs(1_704_412_800_000);

const WORKFLOW: &str = "
schedule: 0 0 * * *
params: {region: eu}
tasks:
  - {id: first, run: x}
  - {id: send, needs: first, env: {REGION: '${{ params.region }}'}, run: x}
  - {id: each, needs: send, for_each: [a, b], run: x}
  - {id: call, needs: each, workflow: child}
  - id: rows
    needs: call
    copy: {from: {connection: a, query: select 1}, to: {connection: b, table: t}}
  - {id: last, needs: rows, run: x}
  - {id: report, needs: last, trigger_rule: all_done, run: x}
";
const CHILD: &str = "tasks: [{id: one, run: x}, {id: two, needs: one, run: x}]";

/// The tasks, which form a chain, each with the work that it executes.
const CHAIN: [(&str, &[&str]); 7] = [
    ("first", &["first"]),
    ("send", &["send"]),
    ("each", &["each.0", "each.1"]),
    ("call", &["one", "two"]),
    ("rows", &["rows"]),
    ("last", &["last"]),
    ("report", &["report"]),
];

type Work = BTreeSet<&'static str>;

fn from(task: usize) -> Work {
    CHAIN[task..].iter().flat_map(|it| it.1).copied().collect()
}

struct World {
    site: Site,
    random: u64,
    /// The work that has ever succeeded.
    succeeded: Work,
    /// The successes that an accepted request has asked for again, without getting to them.
    owed: Work,
    seen: Work,
    /// Whether a run had another region, whose successes are not those of a backfill.
    has_other_region: bool,
}

impl World {
    fn below(&mut self, bound: usize) -> usize {
        self.random = self.random.wrapping_mul(6_364_136_223_846_793_005).wrapping_add(1);
        usize::try_from(self.random >> 33).unwrap() % bound
    }

    fn date(&self) -> Date {
        let (leader, name) = (Leader(&self.site.bare), "w".parse().unwrap());
        let dates = Dates::new(&leader);
        let mut found = [dates.get(&name, AT).unwrap()];
        dates.mark_stale(&name, &mut found).unwrap();
        found[0].clone()
    }

    /// Returns a request, the work that it selects, and the task that it names.
    fn draw(&mut self) -> (String, Value, Work, Option<usize>) {
        let (date, at) = (self.date(), self.below(CHAIN.len()));
        let (task, repair) = (CHAIN[at].0, "/v1/workflows/w/repairs".to_owned());
        let is_stale = |it: &(&str, _)| date.task(it.0).is_some_and(|it| it.stale.is_some());
        let stale = CHAIN.iter().position(is_stale).map(from).unwrap_or_default();
        let kind = if date.runs.is_empty() { 0 } else { self.below(12) };
        let run = self.below(date.runs.len().max(1));
        let run = date.runs.get(if kind.is_multiple_of(2) { run } else { date.runs.len() - 1 });
        let retry = run.map(|it| format!("/v1/runs/{}/retry", it.run)).unwrap_or_default();
        let version = ["original", "latest"][self.below(2)];
        match kind {
            0 => {
                ("/v1/backfills".into(), json!({"schedule": "w", "instants": [DAY]}), from(0), None)
            }
            1 => (retry, json!({"scope": "all"}), from(0), None),
            2 => (retry, json!({"from": task}), from(at), Some(at)),
            3 => (retry, json!({"only": task}), CHAIN[at].1.iter().copied().collect(), Some(at)),
            4 => (
                repair,
                json!({"from": DAY, "to": DAY, "tasks": [task]}),
                &from(at) | &stale,
                Some(at),
            ),
            5 | 6 => (repair, json!({"from": DAY, "to": DAY}), stale, None),
            7 => (retry, json!({"params": {"region": task}}), Work::new(), None),
            _ => (retry, json!({"version": version}), Work::new(), None),
        }
    }

    /// Executes what has started, and returns the work that had succeeded before.
    fn execute(&mut self, failing: &str) -> Work {
        let executed = work(&self.site, failing);
        println!("  executed {executed:?}, failing {failing:?}");
        let mut repeated = Work::new();
        for id in executed {
            let id = *from(0).get(id.as_str()).unwrap();
            repeated.extend(self.succeeded.get(id));
            if id != failing {
                self.succeeded.insert(id);
                self.owed.remove(id);
            }
        }
        repeated
    }

    async fn step(&mut self) {
        let (path, mut body, mut allowed, named) = self.draw();
        let keeps = self.below(3) == 0;
        body["keep_results"] = keeps.into();
        if keeps && path.ends_with("backfills") && !self.has_other_region {
            allowed.clear();
        }
        let mut answer = self.site.post(&path, &body).await;
        println!("{path} {body}: {} {}", answer.status, answer.text);
        let names_region = body["params"].is_object();
        self.has_other_region |= names_region && answer.status == 201;
        let is_refused = answer.json()["code"] == "repeats-success";
        let is_confirmed = is_refused && !keeps && self.below(3) == 0;
        if is_confirmed {
            body["repeat_successes"] = true.into();
            answer = self.site.post(&path, &body).await;
            let is_overwrite = answer.is(201).to_string().contains("newer result");
            let repeated = self.execute("");
            assert!(is_overwrite || !repeated.is_empty(), "the refusal had no reason");
            self.has_other_region |= names_region;
            self.seen.insert("consent");
            return;
        } else if answer.status != 201 {
            assert_eq!(work(&self.site, ""), [""; 0]);
            self.seen.extend(is_refused.then_some("refusal"));
            return;
        }
        self.owed.extend(&allowed);
        allowed.extend(&self.owed);
        if named.is_none_or(|at| CHAIN[at].0 != "rows") {
            allowed.remove("rows");
        }
        let all = Vec::from_iter(from(0));
        let failing = all.get(self.below(all.len() + 3)).copied().unwrap_or_default();
        let repeated = self.execute(failing);
        assert!(repeated.is_subset(&allowed), "repeated {:?}", &repeated - &allowed);
        self.seen.insert(if keeps { "kept" } else { "started" });
    }
}

#[tokio::test]
async fn no_sequence_of_requests_repeats_an_unselected_success() {
    let number = |name| std::env::var(name).ok().map(|it| it.parse::<u64>().unwrap());
    let count = number("QUORATE_SEEDS").unwrap_or_else(|| short_or_full(40, 400));
    let mut seen = Work::new();
    for seed in number("QUORATE_SEED").map_or(0..count, |seed| seed..seed + 1) {
        println!("seed {seed}");
        let site = Site::new();
        Leader(&site.bare).upgrade();
        site.put_yaml("/v1/workflows/child", &[], CHILD).await.is(201);
        site.put_yaml("/v1/workflows/w", &[], WORKFLOW).await.is(201);
        let (succeeded, owed) = Default::default();
        let mut world =
            World { site, random: seed, succeeded, owed, seen, has_other_region: false };
        for step in 0..14 {
            world.step().await;
            if world.below(5) == 0 {
                let (name, text) = [("child", CHILD), ("w", WORKFLOW)][world.below(2)];
                println!("new version of {name}");
                let (path, text) =
                    (format!("/v1/workflows/{name}"), format!("description: v{step}\n{text}"));
                assert!(world.site.put_yaml(&path, &[], &text).await.status.is_success());
            }
        }
        let body = json!({"from": DAY, "to": DAY, "repeat_successes": true});
        world.site.post("/v1/workflows/w/repairs", &body).await;
        world.execute("");
        assert_eq!((world.date().state, &world.succeeded), (DateState::Succeeded, &from(0)));
        seen = world.seen;
    }
    assert!(number("QUORATE_SEED").is_some() || seen.len() == 4, "{seen:?}");
}
