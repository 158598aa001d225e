//! The daily commands against one server.

use quorate_test_support::http::Request;

use crate::user::{Server, User, until};

#[test]
fn variables_and_environments_reach_tasks() {
    let mut user = User::new();
    let _server = Server::start(&mut user);
    let text = "\
name: where
params: {where: dev}
environment: ${{ params.where }}
tasks: [{id: a, run: 'echo $HOST'}]
";
    let file = user.file("where.yaml", text);
    user.run("quorate variable set zone eu").exits(0);
    user.run("quorate variable set days [1,2] --json").exits(0);
    user.run("quorate variable get zone").exits(0).prints("eu\n");
    user.run("quorate variable ls").exits(0).prints("days      [1,2]  v1");
    user.run("quorate environment set prod HOST=db1.${{vars.zone}} OLD=1").exits(0);
    user.run("quorate environment set prod NEW=2 --unset OLD").exits(0);
    user.run("quorate environment get prod").exits(0).prints("HOST=db1.${{vars.zone}}\nNEW=2\n");
    user.run(&format!("quorate submit {file} -p where=prod --wait")).exits(0);
    user.run("quorate logs @last").exits(0).prints("db1.eu\n");
    user.run(&format!("quorate submit {file} --wait")).exits(3);
    user.run("quorate ls tasks @last").exits(0).prints("quorate environment set dev NAME=VALUE");
    user.run("quorate environment rm prod").exits(0);
    user.run("quorate environment get prod").exits(6);
}

#[test]
fn submits_waits_for_and_inspects_a_run() {
    let mut user = User::new();
    let server = Server::start(&mut user);
    let run = user
        .run(
            "quorate submit examples/etl.quorate.yaml --wait -l team=x -p \
            minimum=@tests/smoke/minimum",
        )
        .exits(0)
        .prints_stderr("✓ load")
        .word();
    user.run("quorate ls").exits(0).prints(&run).prints("5/5");
    user.run("quorate ps -q -l team=x").exits(0).prints(&run);
    user.run("quorate ls -o name --state succeeded").exits(0).prints(&format!("run/{run}\n"));
    user.run("quorate ls --state failed --no-headers").exits(0).prints("");
    user.run("quorate list workflows").exits(0).prints("Revenue by country");
    user.run("quorate ls workers").exits(0).prints("disk=ssd");
    user.run("quorate ls tasks @last").exits(0).prints("transform");
    user.run("quorate describe").exits(0).prints("total=184.50").prints("revenue.csv");
    user.run(&format!("quorate status run/{run}")).exits(0).prints("minimum=50");
    user.run("quorate logs @last load").exits(0).prints("United States,1,64.50\n");
    user.run("quorate logs @last -f --tail 1").exits(0).prints("check | orders: 184.50");
    user.run("quorate wait @last").exits(0).prints("succeeded");
    user.run("quorate get workflow/etl -o wide").exits(0).prints("team=sales");
    user.run("quorate get worker/dev").exits(0).prints("live");
    user.run("quorate version --server").exits(0).prints("server");
    user.run("quorate cluster status").exits(0).prints("leader");
    user.run("quorate cluster members -q").exits(0).prints("1\n");
    user.run("quorate cluster leader").exits(0).prints("1\n");

    let body = user.run(&format!("quorate get run/{run} -o json")).exits(0).out;
    let body: serde_json::Value = serde_json::from_str(&body).unwrap();
    assert_eq!(body["outputs"]["total"], "184.50");
    user.run("quorate apply -f examples/dates.quorate.yaml").exits(0);
    user.run("quorate describe workflow/dates")
        .exits(0)
        .prints("Europe/Paris")
        .prints(
            "day: date; min 2020-01-01; default ${{ run.logical_time | date }}; The day to load.",
        )
        .prints("region: string; one of eu, us; default eu")
        .prints("report: run, after partitions");
    user.run("quorate submit dates --logical-time 2028-02-29 -w").exits(0);
    user.run("quorate describe").exits(0).prints("Logical date  2028-02-28 23:00:00 UTC");
    drop(server);
    user.run("quorate ls").exits(9);
}

#[test]
fn server_errors_have_exit_codes_and_hints() {
    let mut user = User::new();
    let _server = Server::start(&mut user);
    user.run("quorate describe")
        .exits(6)
        .prints_stderr("you have not started a run on this cluster");
    let apply = "quorate apply -f examples/hello.quorate.yaml";
    user.run(apply).exits(0).prints("hello     v1       yes");
    user.run(apply).exits(0).prints("hello     v1       no");
    user.run("quorate submit nothing").exits(6).prints_stderr("quorate ls workflows");
    user.run("quorate trigger hello --wait").exits(0);
    user.run("quorate stop @last").exits(7).prints_stderr("has already finished");
    user.run("quorate get run/ffff").exits(6).prints_stderr("quorate ls");
    user.run("quorate logs @last nobody").exits(6).prints_stderr("quorate ls tasks");
    user.run("quorate cluster remove 7").exits(2).prints_stderr("--yes");
    user.run("quorate cluster remove 7 --yes").exits(6).prints_stderr("quorate cluster members");
    user.run("quorate submit hello --version 9").exits(6).prints_stderr("version 9");
    let again = "quorate submit hello -q --idempotency-key once";
    let first = user.run(again).exits(0).word();
    assert_eq!(user.run(again).exits(0).word(), first);
}

#[test]
fn ctrl_c_detaches_and_wait_reattaches() {
    let mut user = User::new();
    let _server = Server::start(&mut user);
    let flag = user.home.path().join("begun");
    let text =
        format!("name: long\ntasks: [{{id: a, run: 'touch {}; exec sleep 60'}}]\n", flag.display());
    let long = user.file("long.yaml", &text);
    let waiting = user.spawn(&format!("quorate submit {long} --wait"));
    until("the task starts", || flag.exists().then_some(()));
    waiting.signal("INT");
    waiting.ends().exits(130).prints_stderr("reattach with `quorate wait");
    user.run("quorate wait @last --timeout 100ms")
        .exits(5)
        .prints_stderr("timed out waiting for run");
    user.run("quorate cancel @last --reason enough").exits(0);
    user.run("quorate wait @last").exits(4);
    user.run("quorate describe @last").exits(0).prints("Reason        enough");
}

#[test]
fn schedule_starts_runs_with_distinct_dates() {
    let mut user = User::new();
    let _server = Server::start(&mut user);
    let ledger = user.file("ledger", "");
    let text = "\
name: ticks
schedule: {every: 1s}
tasks: [{id: a, run: 'echo $AT >> LEDGER', env: {AT: '${{ run.logical_time }}'}}]
";
    let file = user.file("ticks.yaml", &text.replace("LEDGER", &ledger));
    user.run(&format!("quorate apply -f {file}")).exits(0);
    let dates = until("two runs have started", || {
        std::fs::read_to_string(&ledger).ok().filter(|dates| dates.lines().count() >= 2)
    });
    assert_ne!(dates.lines().next(), dates.lines().nth(1));
}

#[test]
fn server_requires_its_token_by_default() {
    let mut user = User::new();
    let (server, token) = Server::strict(&mut user);
    let address = server.url.trim_start_matches("http://").parse().unwrap();
    let list = Request::get("/v1/runs");
    assert_eq!(list.send(address).unwrap().status, 401);
    let list = list.header("Authorization", format!("Bearer {token}"));
    assert_eq!(list.send(address).unwrap().status, 200);
}
