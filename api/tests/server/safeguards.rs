//! Limits on an operator's overrides and manual actions, and on the data that a viewer sees.

mod conditions;
mod marks;

use axum::http::Method;
use quorate_model::{Outcome, Role, RunId, TaskId};
use serde_json::{Value, json};

use crate::access;
use crate::site::{Answer, Site};

const OK: &str = "{id: ok, approval: {message: Go, approvers: [ann]}";

/// A cluster, and the tokens of an admin, the approver `ann` and another operator.
struct Office {
    site: Site,
    admin: String,
    ann: String,
    bob: String,
}

impl Office {
    /// Stores a workflow named `w`.
    async fn with(source: &str) -> Self {
        let site = access::site();
        let admin = site.token("root", Role::Admin, None);
        let [ann, bob] = ["ann", "bob"].map(|name| site.token(name, Role::Operator, None));
        let office = Self { site, admin, ann, bob };
        office.store("w", source).await.is(201);
        office
    }

    /// Stores the workflow `build`, `ok`, `prepare`, `pay`.
    async fn paying() -> Self {
        Self::with(&format!(
            "params: {{amount: 1}}\norder: sequential\ntasks:\n- {{id: build, run: x}}\n- {OK}}}\n\
             - {{id: prepare, noop: true}}\n- {{id: pay, run: x}}"
        ))
        .await
    }

    async fn store(&self, name: &str, source: &str) -> Answer {
        let bearer = format!("Bearer {}", self.admin);
        let path = format!("/v1/workflows/{name}");
        self.site.put_yaml(&path, &[("authorization", &bearer)], source).await
    }

    async fn put(&self, path: &str, body: Value) -> Answer {
        self.site.with(&self.admin, Method::PUT, path, &body).await
    }

    async fn post(&self, token: &str, path: &str, body: Value) -> Answer {
        let answer = self.site.with(token, Method::POST, path, &body).await;
        self.site.bare.decide();
        answer
    }

    async fn submit(&self, body: Value) -> Answer {
        self.post(&self.bob, "/v1/workflows/w/runs", body).await
    }

    /// Consents to repeats, so that only a safeguard can refuse.
    async fn retry(&self, run: RunId, mut body: Value) -> Answer {
        body["repeat_successes"] = true.into();
        self.post(&self.bob, &format!("/v1/runs/{run}/retry"), body).await
    }

    async fn act(&self, token: &str, run: RunId, action: &str) -> Answer {
        self.post(token, &format!("/v1/runs/{run}/tasks/{action}"), json!({})).await
    }

    async fn backfill(&self, params: Value) -> Answer {
        let body = json!({"schedule": "w", "dates": ["2024-01-01"], "params": params});
        self.post(&self.bob, "/v1/backfills", body).await
    }

    fn succeed(&self, run: RunId, position: usize, outputs: &str) {
        self.site.bare.succeed(self.site.bare.worker(), run, position, outputs);
        self.site.bare.decide();
    }

    fn fail(&self, run: RunId, position: usize) {
        let (bare, task) = (&self.site.bare, TaskId::new(run, position));
        let worker = bare.worker();
        bare.report(worker, task, bare.assign(worker, task), Outcome::Exited { code: 1 });
    }

    /// Returns the first child run of a task.
    async fn child(&self, run: RunId, task: &str) -> RunId {
        let path = format!("/v1/runs/{run}/tasks/{task}");
        let task = self.site.with(&self.bob, Method::GET, &path, &Value::Null).await.is(200);
        task["runs"][0]["run"].as_str().unwrap().parse().unwrap()
    }

    /// Starts a run of [`Self::paying`], and has `ann` give this answer.
    async fn answered(&self, answer: &str) -> RunId {
        let run = started(&self.submit(json!({})).await);
        self.succeed(run, 0, r#"{"sum": "1"}"#);
        self.act(&self.ann, run, &format!("ok/{answer}")).await.is(200);
        run
    }
}

#[track_caller]
fn started(answer: &Answer) -> RunId {
    answer.is(201)["id"].as_str().unwrap().parse().unwrap()
}

#[track_caller]
fn refused(answer: &Answer, words: &str) {
    let problem = answer.refused(403, "forbidden");
    assert!(problem["detail"].as_str().unwrap().contains(words), "{problem}");
}

#[track_caller]
fn bypasses(answer: &Answer) {
    refused(answer, "would bypass the approval");
}

#[tokio::test]
async fn partial_run_cannot_start_behind_an_approval() {
    let office = Office::paying().await;
    for from in ["prepare", "pay"] {
        bypasses(&office.submit(json!({"from": from})).await);
    }
    office.submit(json!({"from": "ok"})).await.is(201);
    office.post(&office.ann, "/v1/workflows/w/runs", json!({"from": "pay"})).await.is(201);

    let short = started(&office.submit(json!({"until": "build"})).await);
    office.succeed(short, 0, "{}");
    bypasses(&office.retry(short, json!({"only": "pay"})).await);

    office.store("next", "triggers: [{workflow: w}]\nrun: x").await.is(201);
    bypasses(&office.submit(json!({"until": "build"})).await);
}

#[tokio::test]
async fn rerun_cannot_ignore_a_rejection() {
    let office = Office::paying().await;
    let run = office.answered("reject").await;
    for body in [json!({"only": "pay"}), json!({"from": "pay"}), json!({"from": "prepare"})] {
        bypasses(&office.retry(run, body).await);
    }
    let again = started(&office.retry(run, json!({})).await);
    office.act(&office.ann, again, "ok/approve").await.is(200);
}

#[tokio::test]
async fn approval_covers_only_retries_of_the_same_failed_work() {
    let office = Office::paying().await;
    let run = office.answered("approve").await;
    office.fail(run, 3);
    let more = json!({"amount": 1000});
    bypasses(&office.retry(run, json!({"params": more})).await);
    for (params, outputs) in [(more, r#"{"sum": "1"}"#), (json!({}), r#"{"sum": "1000"}"#)] {
        let changed = started(&office.retry(run, json!({"only": "build", "params": params})).await);
        office.succeed(changed, 0, outputs);
        bypasses(&office.retry(changed, json!({"only": "pay"})).await);
    }
    office.retry(run, json!({"only": "pay"})).await.is(201);
    let paid = started(&office.retry(run, json!({})).await);
    office.succeed(paid, 3, "{}");
    bypasses(&office.retry(paid, json!({"only": "pay"})).await);
    office.retry(paid, json!({"scope": "all"})).await.is(201);
}

#[tokio::test]
async fn manual_action_cannot_release_a_task_behind_an_approval() {
    let office = Office::paying().await;
    let run = started(&office.submit(json!({})).await);
    office.act(&office.bob, run, "build/mark-success").await.is(200);
    for action in ["prepare/mark-success", "prepare/skip", "pay/mark-failed", "pay/kill"] {
        bypasses(&office.act(&office.bob, run, action).await);
    }
    refused(&office.act(&office.bob, run, "ok/kill").await, "only ann or an admin");
    office.act(&office.ann, run, "ok/approve").await.is(200);
    office.act(&office.bob, run, "pay/mark-failed").await.is(200);
}

#[tokio::test]
async fn success_hook_cannot_be_started_before_an_approval() {
    let source =
        format!("hooks: {{success: {{run: x}}}}\ntasks: [{{id: a, run: x}}, {OK}, needs: a}}]");
    let office = Office::with(&source).await;
    bypasses(&office.submit(json!({"until": "a"})).await);
    let run = started(&office.submit(json!({})).await);
    for action in ["hook_success/mark-failed", "a/skip"] {
        bypasses(&office.act(&office.bob, run, action).await);
    }
}

#[tokio::test]
async fn override_cannot_turn_off_the_condition_of_an_approval() {
    let source = format!(
        "params: {{amount: 500}}\nvars: {{strict: true}}\ntasks:\n- {{id: build, run: x}}\n\
         - {OK}, needs: build, when: 'vars.strict | bool and params.amount > 100'}}\n\
         - {{id: pay, needs: ok, trigger_rule: none_failed, run: x}}"
    );
    let office = Office::with(&source).await;
    let small = json!({"params": {"amount": 5}});
    refused(&office.submit(json!({"vars": {"strict": false}})).await, "[vars.strict]");
    refused(&office.submit(small.clone()).await, "[params.amount]");
    bypasses(&office.backfill(json!({"amount": 5})).await);
    let run = started(&office.submit(json!({"params": {"amount": 900}})).await);
    bypasses(&office.act(&office.bob, run, "build/skip").await);

    office.store("w", &format!("allow_overrides: params.amount\n{source}")).await.is(200);
    office.submit(small).await.is(201);
}

#[tokio::test]
async fn other_branch_cannot_be_forced() {
    let office = Office::with(&format!(
        "tasks:\n- {{id: check, run: x}}\n- id: route\n  needs: check\n  switch:\n  \
         - {{when: 'tasks.check.outputs.big == \"y\"', then: ok}}\n  - else: auto\n\
         - {OK}}}\n- {{id: auto, run: x}}\n\
         - {{id: pay, needs: [ok, auto], trigger_rule: one_success, run: x}}"
    ))
    .await;
    for from in ["auto", "ok", "route"] {
        bypasses(&office.submit(json!({"from": from})).await);
    }
    let run = started(&office.submit(json!({})).await);
    for action in ["check/mark-success", "route/mark-success", "auto/mark-success", "auto/kill"] {
        bypasses(&office.act(&office.bob, run, action).await);
    }
    office.succeed(run, 0, r#"{"big": "y"}"#);
    office.act(&office.ann, run, "ok/reject").await.is(200);
    bypasses(&office.retry(run, json!({"only": "auto"})).await);
}

#[tokio::test]
async fn approval_in_a_sub_workflow_guards_its_caller() {
    let office =
        Office::with("tasks: [{id: ask, workflow: inner}, {id: pay, needs: ask, run: x}]").await;
    let inner = format!("vars: {{strict: true}}\ntasks: [{OK}, when: vars.strict | bool}}]");
    office.store("inner", &inner).await.is(201);
    bypasses(&office.submit(json!({"from": "pay"})).await);
    bypasses(&office.submit(json!({"vars": {"strict": false}})).await);
    let run = started(&office.submit(json!({})).await);
    bypasses(&office.act(&office.bob, run, "ask/mark-success").await);
}

#[tokio::test]
async fn version_from_before_an_approval_cannot_be_run() {
    let office = Office::with("tasks: [{id: pay, run: x}]").await;
    let old = started(&office.submit(json!({})).await);
    office.succeed(old, 0, "{}");
    for script in ["x", "y"] {
        let source = format!("tasks: [{OK}}}, {{id: pay, needs: ok, run: {script}}}]");
        office.store("w", &source).await.is(200);
    }
    bypasses(&office.submit(json!({"version": 1})).await);
    bypasses(&office.retry(old, json!({"scope": "all"})).await);
    office.submit(json!({"version": 2})).await.is(201);
}

const PAY: &str = "{id: pay, needs: ok, trigger_rule: none_failed, run: x}";
const BIG: &str = "{id: big, when: 'params.amount > 100', noop: true}";

#[tokio::test]
async fn action_in_a_child_run_cannot_decide_the_approval_of_its_parent() {
    for (risk, depth) in
        [("workflow: scorer", 1), ("workflow: outer", 2), ("for_each: [a], run: x", 1)]
    {
        let office = Office::with("run: x").await;
        let scorer =
            "outputs: {level: '${{ tasks.risk.outputs.level }}'}\ntasks: [{id: risk, run: x}]";
        office.store("scorer", scorer).await.is(201);
        office.store("outer", &scorer.replace("run: x", "workflow: scorer")).await.is(201);
        let source = format!(
            "tasks:\n- {{id: risk, {risk}}}\n- {{id: build, {risk}}}\n\
             - {OK}, needs: [risk, build], when: 'tasks.risk.outputs | length > 0'}}\n- {PAY}"
        );
        office.store("w", &source).await.is(200);
        let run = started(&office.submit(json!({})).await);
        let place = async |task: &str| {
            let child = office.child(run, task).await;
            let child = if depth == 2 { office.child(child, "risk").await } else { child };
            let id = if risk.starts_with("for_each") { format!("{task}.0") } else { "risk".into() };
            format!("/v1/runs/{child}/tasks/{id}")
        };
        let (risk, build) = (place("risk").await, place("build").await);
        let (forged, marked) =
            (json!({"outputs": {"level": "low"}}), format!("{risk}/mark-success"));
        refused(&office.post(&office.bob, &marked, forged.clone()).await, "child run of task risk");
        for action in ["mark-success", "skip", "kill"] {
            bypasses(&office.post(&office.bob, &format!("{risk}/{action}"), json!({})).await);
        }
        office.post(&office.bob, &format!("{build}/mark-success"), forged.clone()).await.is(200);
        office.post(&office.ann, &marked, forged).await.is(200);
    }
}

#[tokio::test]
async fn sub_workflow_with_an_approval_still_allows_harmless_actions() {
    let office =
        Office::with("tasks: [{id: ask, workflow: inner}, {id: pay, needs: ask, run: x}]").await;
    let inner = format!("tasks: [{{id: build, run: x}}, {OK}, needs: build}}]");
    office.store("inner", &inner).await.is(201);
    let run = started(&office.submit(json!({})).await);
    office.act(&office.bob, office.child(run, "ask").await, "build/mark-success").await.is(200);
}

#[tokio::test]
async fn schedule_turns_an_approval_off_only_with_all_its_parameters() {
    let source = format!(
        "params: {{strict: true, amount: 1, tag: a}}\nschedule:\n\
         - {{name: small, cron: '0 0 * * *', params: {{strict: false, amount: 5}}}}\n\
         - {{name: large, cron: '0 1 * * *', params: {{amount: 900}}}}\n\
         tasks: [{OK}, when: params.strict}}, {PAY}, {{id: other, run: x}}]"
    );
    let office = Office::with(&source).await;
    for amount in [1, 900, 1_000_000] {
        bypasses(&office.submit(json!({"params": {"strict": false, "amount": amount}})).await);
    }
    office.submit(json!({"params": {"strict": false, "amount": 5}})).await.is(201);
    let other_work = json!({"params": {"strict": false, "amount": 5}, "vars": {"account": "x"}});
    bypasses(&office.submit(other_work).await);
    for (params, status) in [(json!({"amount": 900}), 403), (json!({}), 201)] {
        let body = json!({"schedule": "w:small", "instants": ["2024-01-01"], "params": params});
        office.post(&office.bob, "/v1/backfills", body).await.is(status);
    }

    let partial = json!({"until": "other", "params": {"strict": false, "amount": 900}});
    let partial = started(&office.submit(partial).await);
    office.succeed(partial, 2, "{}");
    bypasses(&office.retry(partial, json!({"from": "ok"})).await);

    // A rerun stays allowed, although it would get another default.
    office.store("w", &source.replace("tag: a", "tag: '${{ run.id }}'")).await.is(200);
    let mut run =
        started(&office.post(&office.bob, "/v1/schedules/w:small/trigger", json!({})).await);
    for _ in 0..2 {
        office.succeed(run, 2, "{}");
        office.fail(run, 1);
        bypasses(&office.retry(run, json!({"scope": "all", "params": {"amount": 900}})).await);
        run = started(&office.retry(run, json!({"scope": "all"})).await);
    }
}

#[tokio::test]
async fn override_cannot_redirect_a_secret_through_the_env_of_a_calling_task() {
    let office = Office::with("run: x").await;
    office.store("inner", "run: x").await.is(201);
    office.store("middle", "tasks: [{id: a, workflow: inner}]").await.is(201);
    let other = json!({"vars": {"db": "postgres://u@b.example/d"}});
    for connection in ["WAREHOUSE", "'${{ vars.name }}'"] {
        let sql = format!("sql: {{query: select 1, connection: {connection}}}");
        let inner = format!("tasks: [{{id: a, secrets: [PGPASSWORD], {sql}}}]");
        office.store("inner", &format!("vars: {{name: WAREHOUSE}}\n{inner}")).await.is(200);
        for callee in ["inner", "middle"] {
            let env = "{WAREHOUSE: '${{ vars.db }}', NOTE: '${{ vars.note }}'}";
            let task = format!("{{id: a, workflow: {callee}, env: {env}}}");
            office.store("w", &format!("vars: {{db: x, note: a}}\ntasks: [{task}]")).await.is(200);
            refused(&office.submit(other.clone()).await, "may not set vars.db");
            let note = office.submit(json!({"vars": {"note": "b"}, "dry_run": true})).await;
            note.is(if connection == "WAREHOUSE" { 200 } else { 403 });
        }
    }
}

#[tokio::test]
async fn script_variable_is_protected_if_the_author_gave_it_a_url() {
    let office = Office::with("run: x").await;
    office.put("/v1/variables/shared", json!({"value": "https://a.example"})).await.is(201);
    let head = "vars: {api: 'https://a.example', db: 'postgres://a.example/d', id: a}\n\
                params: {base: '${{ vars.api }}'}";
    for (value, name) in [
        ("${{ vars.api }}", "api"),
        ("${{ vars.api }}/v1/${{ vars.id }}", "api"),
        ("--id ${{ vars.id }} --to ${{ vars.api }}", "api"),
        ("${{ params.base }}", "api"),
        ("${{ vars.db }}", "db"),
        ("${{ vars.shared }}", "shared"),
    ] {
        let env = format!("{{API: '{value}', ID: '${{{{ vars.id }}}}'}}");
        let source = format!("{head}\ntasks: [{{id: a, secrets: [TOKEN], env: {env}, run: x}}]");
        let stored = office.store("w", &source).await.is(200).to_string();
        assert_eq!(stored.contains("guarded-input"), value.contains("params."), "{stored}");
        let other = json!({"vars": {name: "https://b.example"}});
        refused(&office.submit(other).await, &format!("may not set vars.{name}"));
        office.submit(json!({"vars": {"id": "b"}, "dry_run": true})).await.is(200);
    }
}

const HEADERS: &str = "headers: {authorization: '${{ secrets.TOKEN }}'}";

#[tokio::test]
async fn override_cannot_redirect_a_secret() {
    let head = "vars: {api: 'https://a.example'}\nenv: {A: '${{ vars.api }}'}\n\
                params: {base: '${{ vars.api }}'}";
    let office = Office::with("run: x").await;
    let inner =
        "params: {to: {type: string}}\ntasks: [{id: a, http: {url: '${{ params.to }}', H}}]";
    office.store("inner", &inner.replace('H', HEADERS)).await.is(201);
    let proxied = json!({"env": {"https_proxy": "${{ vars.api }}"}});
    office.put("/v1/environments/proxied", proxied).await.is(201);
    let body = json!({"vars": {"api": "https://b.example"}});
    for task in [
        "http: {url: '${{ vars.api }}/x', %}",
        "http: {url: '${{ vars[\"api\"] }}', %}",
        "http: {url: '${{ env.A }}', %}",
        "http: {url: '${{ params.base }}', %}",
        "for_each: ['${{ vars.api }}'], http: {url: '${{ item }}', %}",
        "http: {url: 'https://a.example', job: {poll: '${{ vars.api }}', done: 'true', %}}",
        "env: {https_proxy: '${{ vars.api }}'}, http: {url: 'https://a.example', %}",
        "environment: proxied, http: {url: 'https://a.example', %}",
        "wait: {http: {url: '${{ vars.api }}', %}, timeout: 1h}",
        "wait: {any: [1h, {http: {url: '${{ vars.api }}', %}}], timeout: 2h}",
        "env: {DB: 'postgres://u:${{ secrets.P }}@${{ vars.api }}/d'}, \
         sql: {connection: DB, query: select 1}",
        "secrets: [TOKEN], env: {API_URL: '${{ vars.api }}'}, run: x",
        "secrets: [TOKEN], ssh: {host: '${{ vars.api }}', run: x}",
        "secrets: [TOKEN], docker: {image: '${{ vars.api }}'}",
        "secrets: [TOKEN], kubernetes: {pod: {spec: {containers: [{name: a, image: '${{ vars.api }}'}]}}}",
        "secrets: [TOKEN], spark: {application: a.py, master: '${{ vars.api }}'}",
        "workflow: {name: inner, params: {to: '${{ vars.api }}'}}",
    ] {
        let source = format!("{head}\ntasks: [{{id: a, {}}}]", task.replace('%', HEADERS));
        office.store("w", &source).await.is(200);
        refused(&office.submit(body.clone()).await, "may not set vars.api");
        office.store("w", &format!("allow_overrides: [vars.api]\n{source}")).await.is(200);
        office.submit(json!({"vars": body["vars"], "dry_run": true})).await.is(200);
    }
}

#[tokio::test]
async fn only_values_that_choose_the_host_are_refused() {
    let office = Office::with(&format!(
        "params: {{host: a.example, id: x, region: {{default: eu, enum: [eu, us]}}}}\ntasks:\n\
         - {{id: find, run: x}}\n- id: a\n  needs: find\n  http:\n    {HEADERS}\n    url: \
         'https://${{{{ params.region }}}}.${{{{ params.host ~ tasks.find.outputs.port }}}}/\
         ${{{{ params.id }}}}'"
    ))
    .await;
    let (other, words) = (json!({"host": "b.example"}), "may not set params.host");
    refused(&office.submit(json!({"params": other})).await, words);
    refused(&office.backfill(other.clone()).await, words);
    let author = office.site.token("cat", Role::Author, None);
    office.post(&author, "/v1/workflows/w/runs", json!({"params": other})).await.is(201);

    let harmless = json!({"params": {"host": "a.example", "id": "y", "region": "us"}});
    let run = started(&office.submit(harmless).await);
    let path = format!("/v1/runs/{run}/tasks/find/mark-success");
    let marked = office.post(&office.bob, &path, json!({"outputs": {"port": ".b.example"}})).await;
    refused(&marked, "the outputs of tasks.find");
    office.fail(run, 0);
    refused(&office.retry(run, json!({"params": other})).await, words);
    office.retry(run, json!({"params": {"id": "z"}})).await.is(201);
}

#[tokio::test]
async fn admin_can_make_the_cluster_refuse_script_injection() {
    let pasted = "accept_warnings: script-injection\nparams: {a: x}\nrun: echo ${{ params.a }}";
    let in_pod = "params: {a: x}\ntasks:\n\
                  - {id: a, kubernetes: {image: i, command: [sh, -c], args: ['${{ params.a }}']}}";
    let office = Office::with(pasted).await;
    office.store("outer", "tasks: [{id: a, workflow: w}]").await.is(201);
    let (path, on) = ("/v1/variables/quorate_refuse_script_injection", json!({"value": "true"}));
    let author = office.site.token("cat", Role::Author, None);
    office.put(path, on.clone()).await.is(201);
    for method in [Method::PUT, Method::DELETE] {
        refused(&office.site.with(&author, method, path, &on).await, "only an admin");
    }
    for answer in [
        office.store("other", pasted).await,
        office.store("other", in_pod).await,
        office.submit(json!({})).await,
        office.backfill(json!({})).await,
        office.post(&office.bob, "/v1/workflows/outer/runs", json!({})).await,
        office.post(&author, "/v1/runs", json!({"workflow": pasted})).await,
        office.post(&author, "/v1/workflows/w/versions/1/restore", json!({})).await,
    ] {
        assert_eq!(answer.refused(422, "validation")["errors"][0]["code"], "script_injection");
    }
    office.store("other", &pasted.replace(".a", ".a | shell_quote")).await.is(201);
    office.put(path, json!({"value": false})).await.is(200);
    office.submit(json!({})).await.is(201);
}

#[tokio::test]
async fn plain_credentials_of_a_channel_are_masked_and_survive_an_edit() {
    let office = Office::with("run: x").await;
    let get = async |path: &str| {
        office.site.with(&office.admin, Method::GET, path, &Value::Null).await.is(200)
    };
    let mail = json!({"server": "a.example", "from": "a@a", "to": "b@a", "password": "hunter2"});
    for (kind, options) in [
        ("email", mail),
        ("slack", json!({"url": "https://a.example/services/hunter2"})),
        ("dingtalk", json!({"url": "https://a.example?token=hunter2", "secret": "hunter2"})),
        ("telegram", json!({"token": "hunter2", "chat": "1"})),
        ("pagerduty", json!({"key": "hunter2"})),
        ("webhook", json!({"url": "https://u:hunter2@a", "header.X-Key": "hunter2"})),
    ] {
        let path = format!("/v1/channels/{kind}");
        office.put(&path, json!({"kind": kind, "options": options})).await.is(201);
        let shown = json!({"kind": kind, "options": get(&path).await["options"]});
        assert_eq!(office.put(&path, shown.clone()).await.is(200)["changed"], false, "{kind}");
        office.put("/v1/channels/copy", shown).await.refused(422, "validation");
    }
    for path in ["/v1/channels", "/v1/cluster/log?from=1&limit=100", "/v1/audit"] {
        let text = get(path).await.to_string();
        assert!(text.contains("pagerduty") && !text.contains("hunter2"), "{text}");
    }
    assert_eq!(get("/v1/channels/slack").await["options"]["url"], "https://a.example/***");
    let mut moved = get("/v1/channels/email").await["options"].take();
    moved["server"] = json!("b.example");
    let moved = office.put("/v1/channels/email", json!({"kind": "email", "options": moved})).await;
    moved.refused(422, "validation");
}
