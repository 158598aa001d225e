//! `--only`, `--from`, `--until`, `--upstream` and `--skip-waits`.

use std::fs;

use super::Checkout;
use crate::user::Server;

const CHAIN: &str = r#"
params: {region: eu, title: daily}
vars: {unit: kg}
files: [a.sh]
tasks:
  - id: get-rows
    env: {ROW: "${{ params.region }} ${{ ds }} ${{ vars.unit }}"}
    run: sh a.sh
    artifacts: [rows]
  - id: b
    needs: get-rows
    inputs: [get-rows]
    env: {N: '${{ tasks["get-rows"].outputs.n }}'}
    run: echo b >> LEDGER; echo "::output text=$N $(cat rows)"
  - id: c
    needs: b
    env: {TEXT: "${{ params.title }} ${{ ds }} ${{ tasks.b.outputs.text | default('') }}"}
    run: echo "c $TEXT" >> LEDGER
hooks:
  success: {run: echo hook >> LEDGER}
"#;

const C: &str = "c daily 2026-01-05 7 eu 2026-01-05 kg";

fn chain() -> Checkout {
    let script = "echo a >> LEDGER; echo $ROW > rows; echo ::output n=7";
    Checkout::new(&[("w.yaml", CHAIN), ("a.sh", script)])
}

#[test]
fn selected_tasks_get_the_results_and_date_of_earlier_runs() {
    let it = chain();
    it.refuses("run w.yaml --only c", "b has no saved result");
    it.runs("run w.yaml --until get-rows --logical-time 2026-01-05", &["a"]);
    it.runs("run w.yaml --from b", &["b", C]).prints_stderr("hooks do not run");
    it.edit("w.yaml", "tasks:\n", "tasks:\n  - {id: new, run: echo new >> LEDGER}\n");
    it.edit("w.yaml", "c $TEXT", "C $TEXT");
    it.runs("run w.yaml --only c -p title=x", &["C x 2026-01-05 7 eu 2026-01-05 kg"])
        .prints_stderr("logical date of the saved results, 2026-01-05");
    it.refuses("run w.yaml --only c --no-cache", "b has no saved result");
    it.check("run w.yaml --only d", 2, &[]).prints_stderr("new, get-rows, b, c");
    it.check("run w.yaml --from c --until b", 2, &[]).prints_stderr("not downstream");
    assert!(it.user.leftovers().is_empty());
}

#[test]
fn stale_results_are_refused_before_any_task_starts() {
    let it = chain();
    it.runs("run w.yaml --logical-time 2026-01-05", &["a", "b", C, "hook"]);
    it.refuses("run w.yaml --only c --logical-time 2026-01-06", "ran for the logical date");
    it.refuses("run w.yaml --only c -p region=us", r#"params.region = "eu", not "us""#);
    it.refuses("run w.yaml --only c --var unit=lb", "vars.unit");
    it.edit("a.sh", "n=7", "n=8");
    it.refuses("run w.yaml --only c", "builds on get-rows, which ran before a.sh was edited");
    it.runs("run w.yaml --only c --allow-stale", &[C]).prints_stderr("using its result anyway");
    it.runs("run w.yaml --only get-rows --logical-time 2026-01-05", &["a"]);
    it.refuses("run w.yaml --only c", "b used an earlier result of get-rows");
    it.edit("w.yaml", "sh a.sh", "exit 1");
    it.refuses("run w.yaml --only b", "get-rows was edited after it ran");
    it.check("run w.yaml --only get-rows", 3, &[]);
    it.refuses("run w.yaml --only b --allow-stale", "get-rows has the state failed");
}

#[test]
fn replaced_artifacts_are_removed_and_damaged_ones_refused() {
    let it = chain();
    it.runs("run w.yaml --only get-rows", &["a"]);
    it.runs("run w.yaml --only get-rows", &["a"]);
    let list = |dir| fs::read_dir(dir).unwrap().map(|entry| entry.unwrap().path());
    let saved = list(it.path("../home/.cache/quorate/runs")).flat_map(list);
    let saved: Vec<_> = saved.filter(|path| path.is_dir()).collect();
    assert_eq!(saved.len(), 1);
    fs::write(saved[0].join("0/rows"), "").unwrap();
    it.refuses("run w.yaml --only b", "rows is missing or damaged");
}

const NESTED: &str = r#"
params: {side: left}
tasks:
  - id: each
    for_each: [x, y]
    env: {ITEM: "${{ item }}"}
    run: echo $ITEM > f; echo "::output v=$ITEM"
    artifacts: [f]
  - {id: call, workflow: child}
  - id: pick
    switch: [{when: params.side == "left", then: left}, {else: right}]
  - id: join
    needs: [each, call]
    inputs: [each, call]
    env: {V: "${{ tasks.each.outputs[1].v }} ${{ tasks.call.outputs.word }}"}
    run: echo $V $(cat each/0/f each/1/f call/make/g) >> LEDGER
  - {id: left, needs: [pick, join], run: echo left >> LEDGER}
  - {id: right, needs: [pick, join], run: echo right >> LEDGER}
"#;

const CHILD: &str = "name: child\ntasks: [{id: make, run: echo g > g, artifacts: [g]}]\n\
                     outputs: {word: hi}";

const JOINED: &str = "y hi x y g";

#[test]
fn loops_sub_workflows_and_switches_are_reused() {
    let it = Checkout::new(&[("w.yaml", NESTED), ("other.yaml", CHILD)]);
    it.runs("run w.yaml --until join", &[JOINED]);
    it.refuses("run w.yaml --from join", "pick has no saved result");
    it.runs("run w.yaml --only pick", &[]);
    it.runs("run w.yaml --from join", &["left", JOINED]);
    it.refuses("run w.yaml --from join -p side=right", "params.side");
    it.runs("run w.yaml --only right", &["right"]).prints_stderr("pick did not choose right");
    it.edit("other.yaml", "hi", "ho");
    it.refuses("run w.yaml --only join", "call was edited");
}

#[test]
fn a_cluster_run_supplies_results_and_parameters() {
    let mut it = Checkout::new(&[("w.yaml", NESTED), ("other.yaml", CHILD)]);
    let server = Server::start(&mut it.user);
    it.runs("submit other.yaml --wait", &[]);
    it.refuses("run w.yaml --only join --upstream @last", "belongs to workflow child");
    it.runs("submit w.yaml --until call --wait", &[]);
    it.refuses("run w.yaml --only join --upstream @last", "each was not part of run");
    it.runs("submit w.yaml -p side=right --wait", &["right", JOINED]);
    it.runs("retry @last --from right --wait", &["right"]);
    it.runs("run w.yaml --from join --upstream @last", &["right", JOINED]);
    it.refuses("run w.yaml --from join --upstream @last -p side=left", "params.side");
    it.edit("w.yaml", "[x, y]", "[x, z]");
    it.refuses("run w.yaml --only join --upstream @last", "each was edited");
    it.edit("w.yaml", "[x, z]", "[x, y]");
    drop(server);
    it.runs("run w.yaml --only join", &[JOINED]);
}

#[test]
fn skipped_waits_keep_the_order_of_tasks() {
    let text = "
order: sequential
tasks:
  - {id: a, run: sleep 0.2; echo a >> LEDGER}
  - {id: other, wait: {workflow: elsewhere}}
  - {id: file, wait: {file: LEDGER.absent}}
  - {id: b, delay: 1h, run: 'echo b $(cat LEDGER) >> LEDGER'}
";
    let it = Checkout::new(&[("w.yaml", text)]);
    it.runs("run w.yaml --only b --skip-waits", &["b"])
        .prints_stderr("a, other, file has no saved");
    it.runs("run w.yaml --skip-waits", &["a", "b a"]);
}

#[test]
fn a_local_run_fires_no_schedule_and_finishes_detached_children() {
    let parent = "schedule: '@every 1s'\ntasks: [{id: a, workflow: {name: child, wait: false}}]";
    let child = "schedule: '@every 1s'\nrun: echo begun >> LEDGER; sleep 2; echo done >> LEDGER";
    let it = Checkout::new(&[("w.yaml", parent), ("child.yaml", child)]);
    it.runs("run w.yaml", &["begun", "done"]);
}

#[test]
fn a_failure_handler_gets_the_saved_failure() {
    let text = "
tasks:
  - {id: a, run: exit 7}
  - id: b
    needs: a
    trigger_rule: one_failed
    handles_failure: true
    env: {CODE: '${{ tasks.a.exit_code }}'}
    run: false $CODE >> LEDGER
";
    let it = Checkout::new(&[("w.yaml", text)]);
    it.check("run w.yaml", 3, &[]);
    it.edit("w.yaml", "false", "echo");
    it.runs("run w.yaml --only b", &["7"]);
}
