//! The facts about a failure: alerts, failed expectations, log search and metrics by workflow.

use serde_json::Value;

use crate::date_rules::apply;
use crate::monitoring::metrics;
use crate::site::{Site, ok};
use crate::user::{Server, User, until};

fn message_with(site: &Site, text: &str) -> Value {
    let found = until(text, || site.requests().into_iter().find(|one| one.body.contains(text)));
    serde_json::from_str(&found.body).unwrap()
}

#[test]
fn alert_names_the_date_the_task_and_its_masked_error() {
    let mut user = User::new();
    let _server = Server::start(&mut user);
    let site = Site::start(|_| ok(""));
    user.run(&format!("quorate channel set ops webhook url={} --every 0s", site.url("/"))).exits(0);
    user.run_with_stdin("quorate secret set PIN", "hush-hush").exits(0);
    let tasks = "tasks:\n- {id: optional, run: exit 1, continue_on_failure: true}\n\
                 - {id: clean, secrets: [PIN], run: echo KeyError $PIN >&2; exit 7}\n\
                 - {id: load, run: 'true'}";
    apply(&user, "orders", &format!("timezone: Asia/Tokyo\norder: sequential\n{tasks}"));
    let run = user.run("quorate submit orders --logical-time 2026-01-05").exits(0).word();
    let alert = message_with(&site, "orders has failed")["alerts"][0].take();
    assert_eq!(
        alert["text"],
        "orders has failed: clean failed (logical date 2026-01-05T00:00:00+09:00 Asia/Tokyo): exit code 7: \
         KeyError ***"
    );
    assert!(alert["url"].as_str().unwrap().ends_with(&format!("/runs/{run}/tasks/clean")));

    apply(&user, "outer", "tasks: [{id: each, for_each: [1], workflow: orders}]");
    user.run("quorate submit outer").exits(0);
    let nested = message_with(&site, "outer has failed")["alerts"][0].take();
    assert_eq!((&nested["failed_task"], &nested["error"]), (&"clean".into(), &alert["error"]));

    apply(&user, "caller", "tasks: [{id: call, workflow: orders}]");
    user.run("quorate submit caller --wait").exits(3);
    user.run("quorate ls tasks @last").exits(0).prints("clean failed");
}

#[test]
fn only_a_complete_date_resolves_its_alert_and_counts_as_the_last_success() {
    let mut user = User::new();
    let server = Server::start(&mut user);
    let site = Site::start(|_| (202, Vec::new(), r#"{"status": "success"}"#.to_owned()));
    user.run(&format!("quorate channel set ops pagerduty key=k url={} --every 0s", site.url("")))
        .exits(0);
    let task = "run: 'test ${{ run.trigger }} = retry'";
    for (name, retried) in [("half", &["eu"][..]), ("whole", &["eu", "us"])] {
        apply(&user, name, &format!("tasks: [{{id: eu, {task}}}, {{id: us, {task}}}]"));
        let run = user.run(&format!("quorate submit {name}")).exits(0).word();
        user.run(&format!("quorate wait {run}")).exits(3);
        for task in retried {
            user.run(&format!("quorate retry {run} --only {task} --wait")).exits(0);
        }
    }
    let resolved = message_with(&site, "\"resolve\"");
    assert!(resolved["dedup_key"].as_str().unwrap().ends_with("/whole"), "{resolved}");
    let value = |server: &Server, metric: &str, workflow: &str| {
        let series = format!("quorate_workflow_{metric}{{workflow=\"{workflow}\"}} ");
        metrics(server).lines().find_map(|line| line.strip_prefix(&series)?.parse::<f64>().ok())
    };
    let success = "last_success_timestamp_seconds";
    until("all runs count", || value(&server, "runs_ended_total", "whole").filter(|n| *n > 2.0));
    assert_eq!(value(&server, "failures_total", "whole"), Some(1.0));
    assert_eq!(value(&server, success, "half"), Some(0.0));
    let before = value(&server, success, "whole");
    assert!(before > Some(1e9), "{before:?}");
    drop(server);
    let server = Server::start(&mut user);
    until("the last success is back", || {
        (value(&server, success, "whole") == before).then_some(())
    });
}

#[test]
fn failed_expectation_shows_its_values_in_the_log_and_the_reason() {
    let mut user = User::new();
    let _server = Server::start(&mut user);
    let site = Site::start(|_| ok(r#"{"bad": 42}"#));
    let http = format!(
        "http: {{url: '{}', expect: {{condition: response.json.bad == 0}}}}",
        site.url("/")
    );
    let sql = "sql: {connection: 'sqlite:a.db', query: select 6 * 7 as bad, \
               expect: 'response.rows[0].bad == 0'}";
    for action in [Some(http.as_str()), cfg!(feature = "sql").then_some(sql)].into_iter().flatten()
    {
        apply(&user, "w", &format!("tasks: [{{id: check, {action}}}]"));
        user.run("quorate submit w --wait").exits(3);
        user.run("quorate logs @last").exits(0).prints(".bad is 42");
        user.run("quorate ls tasks @last").exits(0).prints("exit code 1: ").prints(".bad is 42");
    }
}

#[test]
fn log_search_covers_attempts_loops_and_long_lines_and_reports_its_limits() {
    let mut user = User::new();
    let _server = Server::start(&mut user);
    let tasks = "tasks:\n- {id: each, for_each: [1, 2], run: 'echo \"Key[$DAY]\" >&2'}\n\
                 - {id: again, retry: {limit: 1, delay: 0s}, run: echo tried; exit 1}\n\
                 - {id: long, run: printf %016380d 0; echo needle-in-two; seq -f row%g 1500}";
    apply(&user, "w", tasks);
    for day in 1..=3 {
        user.run(&format!("quorate submit w --wait --logical-time 2026-01-0{day}T12:00")).exits(3);
    }
    let search = |args: &str| user.run(&format!("quorate logs --workflow w --grep {args}"));
    for (args, lines) in [
        ("Key[", 6),
        ("key[", 0),
        ("key[ -i --runs 2", 4),
        ("Key[2026-01-01] --to 2026-01-01 --runs 1", 2),
        ("tried", 6),
        ("tried --task each", 0),
        ("needle-in-two", 3),
        ("row", 3_000),
    ] {
        assert_eq!(search(args).exits(i32::from(lines == 0)).out.lines().count(), lines, "{args}");
    }
    search("row --runs 1").prints_stderr("stopped after 1000 matches").prints_stderr("older runs");
    search("tried -o json").prints("\"attempt\":2");
    search("tried --task agian").prints_stderr("again");
    search("tried --follow").exits(2);
    user.run("quorate logs --workflow none --grep x").prints_stderr("not found");
}
