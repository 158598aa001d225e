//! X1 to X4: loops, waits, logs and a backfill. Each is judged by what its tasks wrote.

use std::fs;
use std::time::{Duration, Instant, SystemTime, UNIX_EPOCH};

use quorate_model::UnixMs;
use quorate_model::workflow::ITEMS_MAX;
use quorate_wire::time::Time;
use serde_json::{Value, json};

use super::{Cost, Meter, quorate};
use crate::http::call;
use crate::servers::{Servers, eventually};
use crate::works::{RUN_WITHIN, Result, text};

pub(super) const NODES: usize = 3;

const DAILY: &str = "0 0 * * *";
const DAY_MS: u64 = 24 * 3_600_000;

const WAITS_PER_WORKFLOW: usize = 5;
const UPSTREAM_TASKS: usize = 30;
const BACKFILL_TASKS: usize = 50;

/// With 100 bytes per line, a log has 10 MB.
const LOG_LINES: usize = 100_000;

/// Each item writes an output and an artifact. A second loop reads the outputs, and a last task
/// takes the artifacts. Items beyond the limit of one loop go into further runs.
pub(super) async fn loops(items: usize) -> Result<Cost> {
    let servers = Servers::start(NODES, &[]).await?;
    let tasks = json!([
        {
            "id": "make", "for_each": {"items": "${{ params.items }}"},
            "env": {"N": "${{ item }}"}, "artifacts": ["part"],
            "run": r#"echo "file $N" > part; echo "::output number=$N""#,
        },
        {
            "id": "read", "needs": "make", "for_each": {"items": "${{ params.items }}"},
            "env": {"N": "${{ item }}", "OUTPUT": "${{ tasks.make.outputs[index].number }}"},
            "run": r#"echo "output $N $OUTPUT" >> "$LEDGER""#,
        },
        {"id": "merge", "needs": "read", "inputs": ["make"], "run": r#"cat make/*/part >> "$LEDGER""#},
    ]);
    put(&servers, "loops", json!({"params": {"items": ["0"]}, "tasks": tasks})).await?;
    let items: Vec<String> = (0..items).map(|item| item.to_string()).collect();
    let meter = Meter::start(&servers)?;
    for items in items.chunks(ITEMS_MAX) {
        let run = start(&servers, "loops", json!({"params": {"items": items}})).await?;
        finish(&servers, &[run]).await?;
    }
    let cost = meter.stop(&servers)?;
    let lines = |item| [format!("file {item}"), format!("output {item} {item}")];
    check_ledger(&servers, items.iter().flat_map(lines)).map(|()| cost)
}

/// Workflows wait for a time, for a shared upstream run that starts then, for two of its tasks, and
/// for each other. Time counts from that moment; the other costs include the start of the waits.
pub(super) async fn waits(count: usize) -> Result<Cost> {
    let servers = Servers::start(NODES, &[]).await?;
    let tasks = tree(UPSTREAM_TASKS, r#"touch "$LEDGER.$TASK""#);
    put(&servers, "w0", json!({"schedule": DAILY, "tasks": tasks})).await?;
    let (numbers, begun) = (1..=count.div_ceil(WAITS_PER_WORKFLOW), Instant::now());
    for number in numbers.clone() {
        put(&servers, &format!("w{number}"), waiting_workflow(number)).await?;
    }
    // Starting a run takes about as long as storing its workflow.
    let now = SystemTime::now().duration_since(UNIX_EPOCH).map_err(text)?;
    let midnight = (now + 2 * begun.elapsed()).as_secs() + 2;
    let params = json!({"midnight": Time(UnixMs(midnight * 1_000)).to_string()});
    let (mut meter, mut runs) = (Meter::start(&servers)?, Vec::new());
    for number in numbers.clone() {
        let body = json!({"logical_time": day(0), "params": params});
        runs.push(start(&servers, &format!("w{number}"), body).await?);
    }
    let left = (UNIX_EPOCH + Duration::from_secs(midnight)).duration_since(SystemTime::now());
    tokio::time::sleep(left.unwrap_or_default()).await;
    check_ledger(&servers, std::iter::empty())?;
    meter.begun = Instant::now();
    start(&servers, "w0", json!({"logical_time": day(0)})).await?;
    finish(&servers, &runs).await?;
    let cost = meter.stop(&servers)?;
    check_ledger(&servers, numbers.map(|number| number.to_string())).map(|()| cost)
}

fn waiting_workflow(number: usize) -> Value {
    let last = format!("t{}", UPSTREAM_TASKS - 1);
    let conditions: [Value; WAITS_PER_WORKFLOW] = [
        json!({"until": "${{ params.midnight }}"}),
        json!({"workflow": "w0", "logical_time": "same_day"}),
        json!({"workflow": "w0", "logical_time": "same_day", "task": "t1"}),
        json!({"workflow": "w0", "logical_time": "same_day", "task": last}),
        json!({"workflow": format!("w{}", number / 2), "logical_time": "same_day"}),
    ];
    let ids: Vec<_> = (0..WAITS_PER_WORKFLOW).map(|at| format!("wait{at}")).collect();
    let waits = ids.iter().zip(conditions).map(|(id, wait)| json!({"id": id, "wait": wait}));
    let script = format!(r#"test -e "$LEDGER.{last}"; echo {number} >> "$LEDGER""#);
    let tasks: Vec<_> = waits.chain([json!({"id": "work", "needs": ids, "run": script})]).collect();
    json!({"params": {"midnight": "00:00"}, "tasks": tasks})
}

/// Parallel tasks that each log 10 MB. Ten of the logs are read back.
pub(super) async fn logs(count: usize) -> Result<Cost> {
    // Timestamps count towards both limits.
    let flags = ["--task-log-max-size", "16Mi", "--retention-size", "100Gi"];
    let servers = Servers::start(NODES, &flags).await?;
    let lines: String = (0..LOG_LINES).map(|line| format!("{line:099}\n")).collect();
    fs::write(servers.folder().join("ledger.text"), &lines).map_err(text)?;
    let script = |at| format!(r#"cat "$LEDGER.text"; echo {at} | tee -a "$LEDGER""#);
    let tasks: Vec<_> =
        (0..count).map(|at| json!({"id": format!("t{at}"), "run": script(at)})).collect();
    put(&servers, "logs", json!({"tasks": tasks})).await?;
    let meter = Meter::start(&servers)?;
    let runs = [start(&servers, "logs", json!({})).await?];
    finish(&servers, &runs).await?;
    let has_copy = |at| {
        let pack = format!("copies/{}/{at}-1", runs[0]);
        (0..NODES).any(|node| servers.data_folder(node).join(&pack).exists())
    };
    eventually("every log has a second copy", Duration::from_millis(100), async || {
        Ok((0..count).all(has_copy))
    })
    .await?;
    let cost = meter.stop(&servers)?;
    for at in (0..count).step_by(count.div_ceil(10)) {
        if quorate(&servers, &["logs", &runs[0], &format!("t{at}")])? != format!("{lines}{at}\n") {
            return Err(format!("the log of t{at} differs from its output"));
        }
    }
    check_ledger(&servers, (0..count).map(|at| at.to_string())).map(|()| cost)
}

/// A backfill of a daily workflow, eight days at a time.
pub(super) async fn backfill(days: usize) -> Result<Cost> {
    let servers = Servers::start(NODES, &[]).await?;
    let tasks = tree(BACKFILL_TASKS, r#"echo "$DAY $TASK" >> "$LEDGER""#);
    // The schedule must not add a run of its own at midnight.
    let schedule = json!({"cron": DAILY, "end": day(days)});
    let workflow = json!({"schedule": schedule, "env": {"DAY": "${{ ds }}"}, "tasks": tasks});
    put(&servers, "daily", workflow).await?;
    let (from, to) = (day(0), day(days - 1));
    let command =
        format!("backfill daily --from {from} --to {to} --parallel 8 --wait --timeout 1h -y");
    let meter = Meter::start(&servers)?;
    quorate(&servers, &command.split(' ').collect::<Vec<_>>())?;
    let cost = meter.stop(&servers)?;
    let lines = |day: String| (0..BACKFILL_TASKS).map(move |task| format!("{day:.10} t{task}"));
    check_ledger(&servers, (0..days).map(day).flat_map(lines)).map(|()| cost)
}

/// Counts days from 1990.
fn day(number: usize) -> String {
    Time(UnixMs((7_305 + number as u64) * DAY_MS)).to_string()
}

/// A binary tree of tasks. The script finds its task's id in `TASK`.
fn tree(count: usize, script: &str) -> Vec<Value> {
    let task = |at: usize| {
        let (id, needs) =
            (format!("t{at}"), Vec::from_iter((at > 0).then(|| format!("t{}", at / 2))));
        json!({"id": id, "needs": needs, "env": {"TASK": id}, "run": script})
    };
    (0..count).map(task).collect()
}

async fn put(servers: &Servers, name: &str, mut workflow: Value) -> Result<()> {
    workflow["env"]["LEDGER"] = json!(servers.folder().join("ledger"));
    let path = format!("/v1/workflows/{name}");
    call(servers.address(0), "PUT", &path, &workflow.to_string()).await.map(drop)
}

async fn start(servers: &Servers, name: &str, body: Value) -> Result<String> {
    let path = format!("/v1/workflows/{name}/runs");
    let reply = call(servers.address(0), "POST", &path, &body.to_string()).await?;
    let run: Value = serde_json::from_str(&reply).map_err(text)?;
    run["id"].as_str().map(str::to_owned).ok_or_else(|| format!("no run id in {reply:.300}"))
}

async fn finish(servers: &Servers, runs: &[String]) -> Result<()> {
    let client = servers.client()?;
    for run in runs {
        let state = client.wait(run.parse().map_err(text)?, RUN_WITHIN).await.map_err(text)?.state;
        if state.to_string() != "succeeded" {
            return Err(format!(
                "a run is {state}:\n{:.2000}",
                quorate(servers, &["describe", run])?
            ));
        }
    }
    Ok(())
}

/// Checks that the tasks wrote each line once, and nothing else.
fn check_ledger(servers: &Servers, expected: impl Iterator<Item = String>) -> Result<()> {
    let ledger = fs::read_to_string(servers.folder().join("ledger")).unwrap_or_default();
    let (mut found, mut expected): (Vec<_>, Vec<_>) =
        (ledger.lines().collect(), expected.collect());
    found.sort_unstable();
    expected.sort_unstable();
    if found == expected {
        return Ok(());
    }
    Err(format!(
        "the {} lines of the ledger differ from the {} expected",
        found.len(),
        expected.len()
    ))
}
