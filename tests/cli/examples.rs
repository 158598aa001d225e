//! Runs each example on a real node and checks the states of its tasks.

use std::io::Write as _;
use std::net::TcpStream;
use std::process::Command;

use serde_json::Value;

use super::user::{Server, User, until};

/// Submits an example and checks the exit code and the final `task state` pairs, in order.
#[track_caller]
fn ends(user: &User, line: &str, code: i32, expected: &str) {
    user.run(&format!("quorate submit examples/{line} --wait")).exits(code).has_no_remark();
    let listed = user.run("quorate ls tasks @last -o json").exits(0).out;
    let listed: Value = serde_json::from_str(&listed).unwrap();
    let tasks = listed["items"].as_array().or(listed.as_array()).expect("a list of tasks");
    let word = |value: &Value| value.as_str().unwrap_or_default().to_owned();
    let found: Vec<String> = tasks
        .iter()
        .map(|task| format!("{} {}", word(&task["id"]), word(&task["state"])))
        .collect();
    assert_eq!(found.join(", "), expected, "{line}");
}

#[test]
fn examples_validate_together_without_a_remark() {
    User::new().run("quorate validate -R --strict examples").exits(0).has_no_remark();
}

#[test]
fn examples_end_in_the_expected_states() {
    let mut user = User::new();
    let _server = Server::start(&mut user);
    let folder = |name| user.home.path().join(name).display().to_string();
    let (lake, backups) = (folder("lake"), folder("backups"));
    let partition = format!("partitions.quorate.yaml -p lake={lake} --logical-time");
    let backup = format!("backup.quorate.yaml -p source=examples -p target={backups}");
    let backup = backup.replace("=examples", &format!("={}/examples", env!("CARGO_MANIFEST_DIR")));
    for (line, code, tasks) in [
        ("retries.quorate.yaml", 0, "fetch succeeded"),
        ("retries.quorate.yaml -p code=2", 3, "fetch failed"),
        (
            "quality.quorate.yaml",
            0,
            "check succeeded, gate succeeded, publish succeeded, quarantine skipped",
        ),
        (
            "quality.quorate.yaml -p bad_max=1",
            3,
            "check succeeded, gate succeeded, publish skipped, quarantine failed",
        ),
        (
            "mirrors.quorate.yaml",
            0,
            "near failed, far succeeded, archive succeeded, use succeeded, report succeeded",
        ),
        (&backup, 0, "pack succeeded, verify succeeded, rotate succeeded"),
        ("timeouts.quorate.yaml", 0, "fresh timed_out, cached succeeded, report succeeded"),
        (
            "timeouts.quorate.yaml -p seconds=0",
            0,
            "fresh succeeded, cached skipped, report succeeded",
        ),
        ("payment.quorate.yaml", 0, "check succeeded, pay succeeded, book succeeded"),
        (
            "capture.quorate.yaml",
            0,
            "version succeeded, usage succeeded, report succeeded, alarm skipped",
        ),
        ("languages.quorate.yaml", 0, "strict succeeded, tables succeeded, text succeeded"),
        (&format!("{partition} 2026-11-21"), 0, "load succeeded, catalog succeeded"),
        (&format!("{partition} 2026-11-22"), 0, "load succeeded, catalog succeeded"),
        (
            "stop.quorate.yaml",
            3,
            "features succeeded, small failed, large cancelled, compare upstream_failed, \
             hook_failure succeeded",
        ),
        ("disk.quorate.yaml", 0, "look succeeded, clean succeeded"),
        ("disk.quorate.yaml -p percent=100", 0, "look succeeded, clean skipped"),
    ] {
        ends(&user, line, code, tasks);
    }
    assert!(std::path::Path::new(&lake).join("day=2026-11-21/orders.csv").is_file());
}

#[test]
fn branches_follow_task_outputs() {
    let mut user = User::new();
    let _server = Server::start(&mut user);
    ends(
        &user,
        "branches.quorate.yaml",
        0,
        "count succeeded, route succeeded, load_in_parts skipped, load succeeded, say_so skipped, \
         report succeeded, alarm skipped",
    );
    user.run("quorate ls tasks @last").exits(0).prints("selected load");
    user.run("quorate ls tasks @last").exits(0).prints("params.rows > 100000");
    ends(
        &user,
        "branches.quorate.yaml -p rows=0",
        0,
        "count succeeded, route succeeded, load_in_parts skipped, load skipped, say_so succeeded, \
         report skipped, alarm skipped",
    );
    ends(
        &user,
        "branches.quorate.yaml -p rows=200000",
        0,
        "count succeeded, route succeeded, load_in_parts succeeded, load skipped, say_so skipped, \
         report succeeded, alarm succeeded",
    );
}

#[test]
fn handled_failures_do_not_fail_the_run() {
    let mut user = User::new();
    let _server = Server::start(&mut user);
    ends(
        &user,
        "failures.quorate.yaml",
        0,
        "ping failed, fetch failed, fetched succeeded, use skipped, mirror succeeded, \
         old_way skipped, done succeeded",
    );
    user.run("quorate ls tasks @last").exits(0).prints("(handled)").prints("disabled");
    ends(
        &user,
        "failures.quorate.yaml -p exit_code=0",
        0,
        "ping failed, fetch succeeded, fetched succeeded, use succeeded, mirror skipped, \
         old_way skipped, done succeeded",
    );
}

#[test]
fn an_approval_is_approved_or_rejected() {
    let mut user = User::new();
    let _server = Server::start(&mut user);
    let question = |user: &User| user.run("quorate get task/@last/sign_off -o json").exits(0).out;
    let await_approval = |user: &User| {
        until("the approval is requested", || question(user).contains("\"asking\"").then_some(()));
        assert!(question(user).contains("Print the report on sales?"), "{}", question(user));
    };
    user.run("quorate submit examples/approval.quorate.yaml").exits(0).has_no_remark();
    await_approval(&user);
    let asking = |user: &User| user.run("quorate ls --asking -q").exits(0).out.lines().count();
    assert_eq!(asking(&user), 1);
    user.run("quorate approve @last print").exits(7).prints_stderr("is not an approval task");
    user.run("quorate approve @last sign_off -i copies=many").exits(1).prints_stderr("copies");
    user.run("quorate approve @last sign_off -i copies=2 -m fine").exits(0);
    user.run("quorate wait @last").exits(0);
    assert_eq!(asking(&user), 0);
    user.run("quorate logs @last print").exits(0).prints("2 copies, none");
    user.run("quorate approve @last sign_off").exits(7);

    user.run("quorate submit examples/approval.quorate.yaml").exits(0).has_no_remark();
    await_approval(&user);
    user.run("quorate reject @last sign_off -m later").exits(0);
    user.run("quorate wait @last").exits(3);
    assert!(question(&user).contains("later"), "{}", question(&user));
}

#[test]
fn a_secret_reaches_only_the_task_that_declares_it() {
    let mut user = User::new();
    let server = Server::start(&mut user);
    let file = "secrets.quorate.yaml";
    ends(&user, file, 3, "sign failed, send upstream_failed");
    user.run("quorate ls tasks @last").exits(0).prints("quorate secret set API_TOKEN");
    user.run_with_stdin("quorate secret set API_TOKEN", "correct horse\n").exits(0);
    ends(&user, file, 0, "sign succeeded, send succeeded");
    user.run("quorate logs @last sign").exits(0).prints("signing with ***\n");
    let sent = user.run("quorate logs @last send").exits(0).out;
    assert!(sent.contains("hello, signed 28114a209b642816\n"), "unexpected output: {sent}");
    user.run("quorate describe @last").exits(0).prints("signature=28114a209b642816");
    user.run("quorate secret ls").exits(0).prints("API_TOKEN");
    user.run("quorate secret keys").exits(0).prints("held");
    user.run("quorate secret rotate").exits(0);
    let backup = user.home.path().join("backup");
    user.run(&format!("quorate snapshot save {}", backup.display())).exits(0);
    drop(server);
    let found =
        Command::new("grep").args(["-rl", "correct horse"]).arg(user.home.path()).output().unwrap();
    assert_eq!(String::from_utf8_lossy(&found.stdout), "", "the secret is on disk in plain text");
}

/// Without a limit, they would trigger each other forever.
#[test]
fn a_trigger_loop_is_stopped() {
    let mut user = User::new();
    let _server = Server::start(&mut user);
    let files = [("ping", "pong"), ("pong", "ping")].map(|(name, other)| {
        let text = format!("triggers: {{workflow: {other}}}\ntasks: [{{id: a, noop: true}}]\n");
        user.file(&format!("{name}.yaml"), &text)
    });
    user.run(&format!("quorate apply {}", files.join(" "))).exits(0);
    user.run("quorate submit ping").exits(0);
    let has_stopped = |name: &&str| {
        let view = user.run(&format!("quorate get workflow/{name} -o json")).exits(0).out;
        view.contains("check for workflows that trigger each other")
    };
    until("the loop is stopped", || ["ping", "pong"].iter().any(has_stopped).then_some(()));
}

#[test]
fn hooks_run_according_to_the_result() {
    let mut user = User::new();
    let _server = Server::start(&mut user);
    ends(
        &user,
        "hooks.quorate.yaml",
        0,
        "work succeeded, hook_start succeeded, hook_failure skipped, hook_finally succeeded",
    );
    ends(
        &user,
        "hooks.quorate.yaml -p exit_code=3",
        3,
        "work failed, hook_start succeeded, hook_failure succeeded, hook_finally succeeded",
    );
    user.run("quorate logs @last hook_failure").exits(0).prints("work is failed");
    user.run("quorate logs @last hook_finally").exits(0).prints("a run that has failed");
}

#[test]
fn runs_with_the_same_concurrency_key_are_serialized() {
    let mut user = User::new();
    let _server = Server::start(&mut user);
    let submit = |words: &str| {
        let line = format!("quorate submit examples/concurrency.quorate.yaml -q {words}");
        user.run(&line).exits(0).word()
    };
    let first = submit("-p seconds=3");
    let second = submit("-p seconds=0");
    let other = submit("-p seconds=0 -p region=us");
    user.run(&format!("quorate describe {second}")).exits(0).prints("queued").prints(&first);
    user.run(&format!("quorate wait {other}")).exits(0);
    user.run(&format!("quorate wait {second}")).exits(0).prints_stderr("waiting for run");
    let run = |id: &str| -> Value {
        let got = user.run(&format!("quorate get run/{id} -o json")).exits(0).out;
        serde_json::from_str(&got).unwrap()
    };
    let (first, second) = (run(&first), run(&second));
    let (ended, began) = (first["ended_at"].as_str(), second["started_at"].as_str());
    assert!(ended.unwrap() <= began.unwrap(), "{first} {second}");
}

#[test]
fn tasks_share_a_pool_and_report_why_they_wait() {
    let mut user = User::new();
    let _server = Server::start(&mut user);
    user.run("quorate submit examples/pools.quorate.yaml")
        .exits(1)
        .prints_stderr("quorate pool set");
    user.run("quorate pool set reports 0").exits(0);
    user.run("quorate submit examples/pools.quorate.yaml --priority -5").exits(0).has_no_remark();
    user.run("quorate ls tasks @last").exits(0).prints("pool reports, which is closed");
    user.run("quorate pool set reports 2").exits(0);
    user.run("quorate wait @last").exits(0);
    user.run("quorate pool ls").exits(0).prints("reports");
    user.run("quorate pool get reports -o json").exits(0).prints("\"taken\": 0");
    user.run("quorate pool rm reports").exits(0);
    user.run("quorate pool get reports").exits(6);
    user.run("quorate run examples/pools.quorate.yaml").exits(0).has_no_remark();
}

#[test]
fn for_each_and_sub_workflows_run() {
    let mut user = User::new();
    let _server = Server::start(&mut user);
    ends(&user, "map.quorate.yaml", 0, "find succeeded, report succeeded, total succeeded");
    user.run("quorate logs @last total").exits(0).prints("10 + 20 + 30 = 60 rows");
    user.run("quorate logs @last report[1]").exits(0).prints("report on fr");
    user.run("quorate logs @last report").exits(0).prints("report.2 | report on us");

    let missing = "workflow etl not found; create it first: quorate apply -f etl.quorate.yaml";
    user.run("quorate submit examples/sub-workflow.quorate.yaml --wait")
        .exits(3)
        .prints_stderr("day");
    user.run("quorate ls --of @last --no-headers").exits(0).prints("failed");
    user.run("quorate logs @last sum").exits(6);
    user.run("quorate describe").exits(0).prints("day.0 and 1 more failed");
    let part = user.run("quorate ls --of @last -q").exits(0).word();
    user.run(&format!("quorate ls tasks {part}")).exits(0).prints(missing);

    user.run("quorate apply -f examples/etl.quorate.yaml").exits(0).has_no_remark();
    ends(&user, "sub-workflow.quorate.yaml", 0, "day succeeded, sum succeeded");
    user.run("quorate logs @last sum").exits(0).prints("revenue of 2 days: 435.20");
    user.run("quorate logs @last day").exits(0).prints("day.1/check | orders: 217.60");
    let part = user.run("quorate ls --of @last -q").exits(0).word();
    user.run(&format!("quorate describe {part}")).exits(0).prints("task day").prints("etl");
    user.run("quorate ls --workflow etl --no-headers").exits(0).prints("");
    user.run("quorate ls --workflow etl --children").exits(0).prints("succeeded");

    let inner = "name: inner\nvars: {who: nobody}\nrun: echo \"for $WHO\"\n\
                 env: {WHO: \"${{ vars.who }}\"}\n";
    let inner = user.file("inner.yaml", inner);
    let outer = user.file("outer.yaml", "name: outer\ntasks: [{id: call, workflow: inner}]\n");
    user.run(&format!("quorate apply -f {inner}")).exits(0);
    user.run(&format!("quorate submit {outer} --var who=ann --wait")).exits(0);
    user.run("quorate logs @last call").exits(0).prints("for ann");
}

#[test]
fn sensors_continue_once_their_condition_holds() {
    let mut user = User::new();
    let _server = Server::start(&mut user);
    let inbox = user.home.path().join("inbox");
    let submit =
        format!("quorate submit examples/wait.quorate.yaml -q -p inbox={}", inbox.display());
    let unsatisfiable = user.run(&submit).exits(0).word();
    let missing = || user.run(&format!("quorate ls tasks {unsatisfiable}")).exits(0).out;
    until("the task reports what it waits for", || {
        missing().contains("quorate apply -f etl.quorate.yaml").then_some(())
    });
    user.run(&format!("quorate cancel {unsatisfiable}")).exits(0);

    user.run("quorate apply -f examples/etl.quorate.yaml").exits(0).has_no_remark();
    let waiting = user.run(&submit).exits(0).word();
    let tasks = || user.run(&format!("quorate ls tasks {waiting}")).exits(0).out;
    until("the sensor has polled", || tasks().contains("next poll at").then_some(()));
    assert!(tasks().contains("etl to succeed"), "{}", tasks());
    std::fs::create_dir(&inbox).unwrap();
    std::fs::write(inbox.join("a.csv"), "1").unwrap();
    user.run("quorate submit etl --wait").exits(0);
    user.run(&format!("quorate wait {waiting}")).exits(0);
    user.run(&format!("quorate logs {waiting} load")).exits(0).prints("1 files, the first is /");

    // A run that finished earlier also satisfies the wait, even after it moved to the history.
    let late = user.run(&submit).exits(0).word();
    user.run(&format!("quorate wait {late}")).exits(0);
}

#[test]
fn each_trigger_event_starts_one_run() {
    let mut user = User::new();
    let server = Server::start(&mut user);
    calendar_example_excludes_days(&user);
    let inbox = user.home.path().join("inbox");
    std::fs::create_dir(&inbox).unwrap();
    let text = std::fs::read_to_string("examples/triggers.quorate.yaml").unwrap();
    let text = text.replace("/tmp/quorate-inbox", inbox.to_str().unwrap());
    let file = user.file("triggers.yaml", &text);
    user.run(&format!("quorate apply {file} examples/etl.quorate.yaml")).exits(0);
    user.run("quorate describe workflow/triggers").exits(0).prints("signed with ORDERS_HOOK");

    // Three triggers: a finished run, a file, and a webhook request that is sent twice.
    user.run("quorate submit examples/etl.quorate.yaml --wait").exits(0).has_no_remark();
    std::fs::write(inbox.join("a.csv"), "1").unwrap();
    user.run_with_stdin("quorate secret set ORDERS_HOOK", "correct horse\n").exits(0);
    let send = |signature: &str| {
        let mut line = TcpStream::connect(server.url.trim_start_matches("http://")).unwrap();
        write!(
            line,
            "POST /v1/workflows/triggers/triggers/main HTTP/1.1\r\nhost: localhost\r\n\
             connection: close\r\n\
             x-hub-signature-256: sha256={signature}\r\ncontent-length: 9\r\n\r\n{{\"id\": 7}}"
        )
        .unwrap();
        let answer = std::io::read_to_string(line).unwrap();
        answer.split("\r\n\r\n").nth(1).unwrap().to_owned()
    };
    let signature = SIGNATURE;
    assert!(send(&signature.replace('7', "8")).contains("bad-signature"));
    let first = send(signature);
    assert!(first.contains("\"id\""), "{first}");
    assert_eq!(send(signature), first);

    let runs = || user.run("quorate ls --workflow triggers --state succeeded -q").exits(0).out;
    let runs = until("each trigger has started a run", || {
        Some(runs()).filter(|runs| runs.lines().count() == 3)
    });
    let mut logs: Vec<String> = runs
        .lines()
        .map(|run| user.run(&format!("quorate logs {run} tell")).exits(0).out)
        .collect();
    logs.sort_unstable();
    assert!(logs[0].ends_with("inbox/a.csv\n"), "{logs:?}");
    assert_eq!(logs[1..], ["etl of 1 outputs\n", "order 7\n"]);
}

/// Tests the calendar example. Assumes that its schedule (08:30 in Paris) does not fire meanwhile.
fn calendar_example_excludes_days(user: &User) {
    let file = "examples/calendar.quorate.yaml";
    user.run(&format!("quorate validate {file}")).exits(0).prints("business-days");
    let preview = format!("quorate apply -f {file} --dry-run");
    user.run(&preview).exits(0).prints_stderr("quorate calendar set business-days");
    let of_file = format!("quorate schedule next {file} --from 2026-12-24T12:00:00Z --count 1 -q");
    user.run(&of_file).exits(6).prints_stderr("quorate calendar set business-days");
    let holidays = user.file("holidays.txt", "12-25 # Christmas\n\n12-26\n");
    let line = "quorate calendar set business-days --include MON-FRI --shift next";
    user.run(&format!("{line} --exclude 01-01,@{holidays}")).exits(0);
    user.run("quorate calendar get business-days").exits(0).prints("exclude 12-26");
    user.run("quorate calendar ls").exits(0).prints("MON-FRI");
    user.run(&format!("quorate apply -f {file}")).exits(0);
    // Christmas is a Friday.
    let next = "quorate schedule next opening --from 2026-12-24T12:00:00Z --count 1 -q";
    assert_eq!(user.run(next).exits(0).out, "2026-12-28T08:30:00+01:00\n");
    assert_eq!(user.run(&of_file).exits(0).out, "2026-12-28T08:30:00+01:00\n");
    user.run(&preview).exits(0).prints_stderr("opening next runs at");
    user.run("quorate schedule trigger opening").exits(0);
    user.run("quorate wait @last").exits(0);
    user.run("quorate calendar set business-days --include FIR").exits(1).prints_stderr("FIR");
    user.run("quorate calendar rm business-days")
        .prints_stderr("calendar business-days is used by workflow opening");
    user.run("quorate delete workflow/opening --yes").exits(0);
    user.run("quorate calendar rm business-days").exits(0);
    user.run("quorate calendar get business-days").exits(6);
}

/// HMAC-SHA256 of the body above with the secret above.
pub(crate) const SIGNATURE: &str =
    "4e0c1698f03003b2d6a7f5fda3271ba990f4c9a431d9a8e5b904992e21ee1578";
