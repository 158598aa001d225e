//! Fair shares and quotas, judged by a ledger that the tasks write.

use std::fs;

use quorate_test_support::user::{Server, User, until};

fn server(flags: &[&str]) -> (User, Server) {
    let mut user = User::new();
    let server = Server::start_with(&mut user, &[&["--isolation", "none"], flags].concat());
    until("the cluster supports namespaces", || {
        (user.run("quorate namespace create a").code == Some(0)).then_some(())
    });
    (user, server)
}

/// Writes a workflow whose tasks see the user's folder as `$D`.
fn workflow(user: &User, name: &str, body: &str) -> String {
    let text = format!("name: {name}\nenv: {{D: '{}'}}\n{body}\n", user.home.path().display());
    user.file(&format!("{name}.yaml"), &text)
}

fn submit(user: &User, name: &str, body: &str, flags: &str) -> String {
    user.run(&format!("quorate submit {}{flags}", workflow(user, name, body))).exits(0).word()
}

/// Waits until the ledger has at least `count` lines.
fn ledger(user: &User, count: usize) -> Vec<String> {
    until("the tasks have written the ledger", || {
        let text = fs::read_to_string(user.home.path().join("ledger")).ok()?;
        (text.lines().count() >= count).then(|| text.lines().map(str::to_owned).collect())
    })
}

/// Ten tasks of one core each, which end once the file `go` exists.
const SMALL: &str = "tasks:
  - id: x
    for_each: {items: '${{ range(10) | list }}', max_parallel: 10}
    resources: {cpu: 1}
    run: echo small >> $D/ledger; until [ -e $D/go ]; do sleep 0.05; done";

#[test]
fn large_task_starts_before_the_queued_small_ones() {
    // In another namespace, even the highest priority does not overtake it.
    for flags in [" --priority=-5", " --priority 1000 --namespace a"] {
        let (user, _server) = server(&["--cpu", "2"]);
        submit(&user, "small", SMALL, flags);
        ledger(&user, 2);
        let large = "tasks: [{id: x, resources: {cpu: 2}, run: echo large >> $D/ledger}]";
        submit(&user, "large", large, "");
        user.file("go", "");
        assert_eq!(ledger(&user, 11)[2], "large");
    }
}

#[test]
fn why_names_the_quotas_and_no_scheduled_time_is_lost() {
    let (user, _server) = server(&[]);
    user.run("quorate namespace set a --max-slots 0 --max-live-runs 1").exits(0);
    let [first, second] =
        ["p", "q"].map(|name| submit(&user, name, "run: 'true'", " --namespace a"));
    user.run(&format!("quorate why {first}")).prints("slots quota of namespace a (0 of 0 in use)");
    user.run(&format!("quorate why {second}")).prints("live runs quota of namespace a");
    let body = "schedule: {every: 1s}\n\
                run: date +%s -d ${{ run.logical_time }} >> $D/ledger";
    user.run(&format!("quorate apply {} --namespace a", workflow(&user, "tick", body))).exits(0);
    until("three scheduled runs are queued", || {
        let shown = user.run("quorate namespace show a -o json").exits(0).out;
        let view: serde_json::Value = serde_json::from_str(&shown).ok()?;
        (view["usage"]["queued_runs"].as_u64()? >= 4).then_some(())
    });
    assert!(!user.home.path().join("ledger").exists());

    let released = jiff::Timestamp::now().as_second();
    user.run("quorate namespace set a --max-slots none").exits(0);
    let times: Vec<i64> = ledger(&user, 4).iter().map(|line| line.parse().unwrap()).collect();
    assert!(times[0] <= released - 2, "{times:?} begin too late for {released}");
    assert!(times.windows(2).all(|pair| pair[1] == pair[0] + 1), "{times:?}");
}

#[test]
#[ignore = "long"]
fn stored_bytes_quota_evicts_the_oldest_files_of_its_largest_workflow() {
    let (user, _server) = server(&["--retention-interval", "1s"]);
    user.run("quorate namespace set a --max-stored-bytes 3Mi").exits(0);
    let big = "run: head -c 2000000 /dev/urandom > big; echo kept\nartifacts: [big]";
    let runs = [
        ("default", "big", big),
        ("a", "tiny", "run: echo kept"),
        ("a", "big", big),
        ("a", "big", big),
    ];
    let [other, tiny, old, new] = runs.map(|(namespace, name, body)| {
        let run = submit(&user, name, body, &format!(" --namespace {namespace}"));
        user.run(&format!("quorate wait {run}")).exits(0);
        run
    });
    until("the oldest files are evicted", || {
        let logs = user.run(&format!("quorate logs {old}"));
        (logs.out + &logs.err).contains("quota of 3145728 stored bytes").then_some(())
    });
    for run in [other, tiny, new] {
        user.run(&format!("quorate logs {run}")).exits(0).prints("kept");
    }
}
