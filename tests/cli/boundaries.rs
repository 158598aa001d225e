//! Namespaces own the objects that their workflows name. Tasks write to a ledger, and channels to a
//! local site, by which each test judges.

use std::fs;
use std::io::Write;
use std::net::TcpStream;

use crate::examples::SIGNATURE;
use crate::site::{Site, ok};
use crate::user::{Ran, Server, User, until};

const DAY: &str = "--logical-time 2025-03-01";

/// Starts a server with the namespaces `dev` and `销售`, whose tasks can all reach the ledger.
fn start() -> (User, Server) {
    let mut user = User::new();
    let server = Server::start_with(&mut user, &["--isolation", "none"]);
    run_all(&user, &["namespace create dev", "namespace create 销售"]);
    (user, server)
}

#[track_caller]
fn run_all(user: &User, lines: &[&str]) {
    for line in lines {
        user.run(&format!("quorate {line}")).exits(0);
    }
}

/// Applies a file under a full name. In its scripts, `NOTE` starts a line of the ledger.
fn apply(user: &User, name: &str, text: &str) -> Ran {
    let (namespace, local) = name.split_once("::").unwrap();
    let note = format!("echo >> {}/ledger $QUORATE_NAMESPACE", user.home.path().display());
    let text = text.replace("NOTE", &note);
    let file = user.file(&format!("{local}.yaml"), &text);
    user.run(&format!("quorate apply -f {file} --namespace {namespace}"))
}

fn submit(user: &User, words: &str) -> Ran {
    user.run(&format!("quorate submit {words} --wait"))
}

/// Waits for these lines, in any order, and empties the ledger.
#[track_caller]
fn expect(user: &User, expected: &[&str]) {
    let text = until(&format!("the ledger has {expected:?}"), || {
        let text = fs::read_to_string(user.home.path().join("ledger")).unwrap_or_default();
        (text.lines().count() >= expected.len()).then_some(text)
    });
    let mut lines: Vec<_> = text.lines().collect();
    lines.sort_unstable();
    assert_eq!(lines, expected);
    user.file("ledger", "");
}

fn until_printed(user: &User, line: &str, text: &str) {
    until(&format!("{line} prints {text}"), || user.run(line).out.contains(text).then_some(()));
}

/// Sends a request without the CLI, which always selects a namespace.
fn request(server: &Server, target: &str, headers: &str, body: &str) -> String {
    let mut stream = TcpStream::connect(server.url.trim_start_matches("http://")).unwrap();
    let head = format!("{target} HTTP/1.1\r\nhost: localhost\r\nconnection: close\r\n{headers}");
    write!(stream, "{head}content-length: {}\r\n\r\n{body}", body.len()).unwrap();
    std::io::read_to_string(stream).unwrap()
}

fn waits_for(workflow: &str, timeout: &str) -> String {
    format!(
        "tasks: [{{id: w, wait: {{workflow: '{workflow}', timeout: {timeout}}}}}, \
         {{id: a, needs: w, run: NOTE waited}}]"
    )
}

#[test]
fn dev_run_satisfies_no_production_wait_or_trigger() {
    let (user, _server) = start();
    let follows = "params: {of: none}\nrun: NOTE follows ${{ params.of | shell_quote }}\n\
                   triggers: {all: [up], params: {of: '${{ event.runs.up.workflow }}'}}";
    for (namespace, timeout) in [("default", "1s"), ("dev", "1m")] {
        let up = "run: NOTE $QUORATE_WORKFLOW ${{ workflow.namespace }}/${{ workflow.name }}";
        apply(&user, &format!("{namespace}::up"), up).exits(0);
        apply(&user, &format!("{namespace}::follows"), follows).exits(0);
        apply(&user, &format!("{namespace}::down"), &waits_for("up", timeout)).exits(0);
    }
    submit(&user, &format!("dev::up {DAY}")).exits(0);
    submit(&user, &format!("dev::down {DAY}")).exits(0);
    submit(&user, &format!("down {DAY}")).exits(3);
    expect(&user, &["dev follows up", "dev up dev/up", "dev waited"]);
    submit(&user, &format!("up {DAY}")).exits(0);
    expect(&user, &["default follows up", "default up default/up"]);
}

const INNER: &str = "
params: {zone: '${{ vars.zone }}'}
environment: db
tasks: [{id: a, pool: one, secrets: [PIN], run: 'NOTE ${{ params.zone | shell_quote }} $HOST $PIN'}]";

#[test]
fn looped_call_and_its_rerun_use_own_or_shared_settings() {
    let (user, _server) = start();
    run_all(&user, &["variable set zone prod", "environment set db HOST=db.${{vars.zone}}"]);
    run_all(&user, &["pool set one 0", "pool set 销售::one 1", "variable set 销售::zone cn"]);
    user.run_with_stdin("quorate secret set PIN", "prod-pin").exits(0);
    apply(&user, "default::inner", INNER).exits(0);
    apply(&user, "销售::inner", INNER).exits(0);
    apply(&user, "销售::outer", "tasks: [{id: c, for_each: [1, 2], workflow: inner}]").exits(0);
    submit(&user, "销售::inner").exits(3).prints_stderr("environment set 销售::db");
    run_all(&user, &["namespace share environment db --all"]);
    submit(&user, "销售::inner").exits(3).prints_stderr("secret set 销售::PIN");
    submit(&user, "销售::outer").exits(3);
    run_all(&user, &["namespace share secret PIN --with 销售", "retry @last --wait"]);
    expect(&user, &["销售 cn db.cn prod-pin"; 2]);
    user.run_with_stdin("quorate secret set 销售::PIN", "own-pin").exits(0);
    submit(&user, "销售::inner").exits(0);
    expect(&user, &["销售 cn db.cn own-pin"]);

    run_all(&user, &["environment set 销售::own HOST=private"]);
    let picks = "params: {e: '销售::own'}\nenvironment: ${{ params.e }}\nrun: NOTE $HOST";
    apply(&user, "default::picks", picks).exits(0);
    submit(&user, "picks").exits(3);
    let pooled = "tasks: [{id: a, pool: '销售::one', run: NOTE}]";
    apply(&user, "dev::pooled", pooled).exits(1).prints_stderr("remove the namespace");
    expect(&user, &[]);
}

#[test]
fn schedule_follows_the_calendar_of_its_namespace() {
    let (user, _server) = start();
    let text = "schedule: {cron: 0 2 * * *, end: 2025-12-31, calendar: days}\n\
                depends_on_past: true\nrun: NOTE ${{ ds }}";
    run_all(&user, &["calendar set days --include MON"]);
    apply(&user, "dev::w", text).exits(1).prints_stderr("calendar set dev::days");
    run_all(&user, &["calendar set dev::days --include TUE"]);
    apply(&user, "dev::w", text).exits(0);
    run_all(&user, &["backfill dev::w --from 2025-03-01 --to 2025-03-14 --wait"]);
    expect(&user, &["dev 2025-03-04", "dev 2025-03-11"]);
}

#[test]
fn wait_and_trigger_across_namespaces_end_with_their_grant() {
    let (user, _server) = start();
    apply(&user, "default::up", "run: 'true'").exits(0);
    let down = waits_for("default::up", "1h");
    apply(&user, "dev::down", &down).prints_stderr("no `wait` grant");
    run_all(&user, &["namespace grant default wait --to dev"]);
    apply(&user, "dev::down", &down).exits(0);
    apply(&user, "dev::next", "triggers: {workflow: 'default::up'}\nrun: NOTE follows").exits(0);
    submit(&user, &format!("up {DAY}")).exits(0);
    submit(&user, &format!("dev::down {DAY}")).exits(0);
    expect(&user, &["dev follows", "dev waited"]);

    run_all(&user, &["submit dev::down", "namespace revoke default wait --to dev"]);
    user.run("quorate wait @last").exits(3).prints_stderr("grant for workflow up");
    submit(&user, &format!("dev::down {DAY}")).exits(3);
    submit(&user, "up").exits(0);
    until_printed(&user, "quorate describe dev::next", "no longer has a grant");
    expect(&user, &[]);
}

#[test]
fn webhook_uses_the_secret_and_the_events_of_its_namespace() {
    let (user, server) = start();
    let send = |workflow: &str| {
        let signature = format!("x-hub-signature-256: sha256={SIGNATURE}\r\n");
        request(
            &server,
            &format!("POST /v1/workflows/{workflow}/triggers/main"),
            &signature,
            r#"{"id": 7}"#,
        )
    };
    user.run_with_stdin("quorate secret set HOOK", "correct horse").exits(0);
    for name in ["default::w", "dev::w"] {
        apply(&user, name, "triggers: {webhook: HOOK}\nrun: NOTE").exits(0);
    }
    assert!(send("dev::w").contains("secret set dev::HOOK"));
    send("w");
    expect(&user, &["default"]);
    run_all(&user, &["namespace share secret HOOK --with dev"]);
    send("dev::w");
    expect(&user, &["dev"]);
}

const SERVICE: &str = "
params: {n: 0, file: f, host: own.example, key: {type: secret, default: PIN}}
vars: {zone: own}
tasks:
  - id: private
    env: {KEY: '${{ params.key }}', API_URL: 'https://${{ params.host }}/'}
    run: NOTE ${{ params.n }} ${{ vars.zone | shell_quote }} $KEY ${EXTRA-}; touch ${{ params.file | shell_quote }}
    artifacts: [f]
outputs: {twice: '${{ params.n * 2 }}'}";

#[test]
fn call_across_namespaces_exchanges_only_params_and_outputs() {
    let (user, server) = start();
    user.run_with_stdin("quorate secret set 销售::PIN", "own-pin").exits(0);
    apply(&user, "销售::service", SERVICE).exits(0);
    run_all(&user, &["namespace grant 销售 call --to dev --workflow service"]);
    let calls = |params: &str, more: &str| {
        let text = format!(
            "tasks:\n- {{id: c, workflow: {{name: '销售::service', params: {{{params}}}}}}}\n\
             - {{id: a, needs: c, run: 'NOTE ${{{{ tasks.c.outputs.twice | shell_quote }}}}; \
             echo own log | tee g', {more}}}"
        );
        apply(&user, "dev::calls", &text)
    };
    calls("n: 2", "inputs: [c]").exits(1).prints_stderr("cannot take the artifacts");
    for (params, why) in [
        ("key: OTHER", "which secret"),
        ("host: other.example", "where task private sends a secret"),
        ("file: a;b", "text of a script"),
    ] {
        calls(params, "").exits(0);
        submit(&user, "dev::calls").exits(3).prints_stderr(why);
    }
    calls("n: 2", "artifacts: [g]").exits(0);
    let outer = "tasks:\n- {id: c, workflow: calls, env: {EXTRA: leak}}\n\
                 - {id: a, needs: c, inputs: [c], run: 'NOTE got $(find c -type f)'}";
    apply(&user, "dev::outer", outer).exits(0);
    submit(&user, "dev::outer --var zone=leak").exits(0);
    expect(&user, &["dev 4", "dev got c/a/g", "销售 2 own own-pin"]);
    run_all(&user, &["delete run/@last --yes"]);
    user.run("quorate ls --namespace 销售").exits(0).prints("service");

    // An older CLI selects no namespace, and cannot decode a full name.
    run_all(&user, &["namespace grant 销售 call --to default"]);
    apply(&user, "default::old", "tasks: [{id: c, workflow: '销售::service'}]").exits(0);
    let parent = submit(&user, "old").exits(0).word();
    let children =
        |headers| request(&server, &format!("GET /v1/runs?parent={parent}"), headers, "");
    assert!(children("quorate-namespace: default\r\n").contains("service"));
    assert!(children("").contains(r#""items":[]"#));

    submit(&user, "dev::calls").exits(0);
    run_all(&user, &["delete workflow/销售::service --yes", "secret rm 销售::PIN --yes"]);
    run_all(&user, &["namespace rm 销售 --yes"]);
    user.run("quorate logs @last").exits(0).prints("own log").prints_stderr("ask the owner");
}

#[test]
fn alerts_use_the_channels_and_secrets_of_their_owner() {
    let (user, _server) = start();
    let site = Site::start(|_| ok("{}"));
    for namespace in ["default", "dev"] {
        let line = format!("quorate secret set HOOK --namespace {namespace}");
        user.run_with_stdin(&line, &site.url(&format!("/{namespace}"))).exits(0);
        let options = "url=${{secrets.HOOK}} --every 0s";
        run_all(&user, &[&format!("channel set ops webhook {options} --namespace {namespace}")]);
    }
    run_all(&user, &["namespace share channel ops --all", "namespace grant dev call --to 销售"]);
    apply(&user, "dev::service", "run: echo private-error >&2; exit 1").exits(0);
    let calls = "alerts: [{when: failure, to: ops}]\ntasks: [{id: c, workflow: 'dev::service'}]";
    apply(&user, "销售::calls", calls).exits(0);
    submit(&user, "销售::calls").exits(3);
    let [of_owner, of_caller] = ["/dev", "/default"].map(|path| {
        until("the alert arrives", || site.requests().into_iter().find(|it| it.path == path)).body
    });
    assert!(of_owner.contains("private-error") && !of_owner.contains("销售"), "{of_owner}");
    assert!(of_caller.contains("销售::calls") && !of_caller.contains("private"), "{of_caller}");
    assert_eq!(site.requests().len(), 2);
}

#[test]
fn recreated_namespace_has_no_history() {
    let (user, _server) = start();
    let [kept, purged] = ["default::dev", "dev::up"].map(|name| {
        apply(&user, name, "run: 'true'").exits(0);
        submit(&user, &format!("{name} {DAY} -o name")).exits(0).word()
    });
    user.run("quorate namespace rm dev --yes").prints_stderr("1 workflow: dev::up");
    run_all(&user, &["delete workflow/dev::up --yes", "namespace rm dev --yes"]);
    run_all(&user, &["namespace create dev", &format!("describe {kept}")]);
    user.run(&format!("quorate describe {purged}")).exits(6);
    apply(&user, "dev::up", "run: 'true'").exits(0);
    apply(&user, "dev::down", &waits_for("up", "1s")).exits(0);
    submit(&user, &format!("dev::down {DAY}")).exits(3);
    expect(&user, &[]);
}
