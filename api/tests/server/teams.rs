//! Read limits: a caller of one team learns nothing about the workflows of another.

use axum::body::Body;
use axum::http::Method;
use quorate_api::{AuthMode, ROUTES, ReadCheck, Route};
use quorate_model::{DurationMs, KeyId, Role, RunId, TaskId, TokenDigest};
use serde_json::{Value, json};

use crate::bundle_store::pack;
use crate::site::{Answer, Site};

/// The node's own token.
const OWN: &str = "own";

/// Every name and text of the other team contains this word.
const THEIRS: &str = "zebra";

/// One task of each state that some list shows: finished, running, queued, stuck and asking.
const WORKFLOW: &str = "\
name: TEAM-etl
description: etl of TEAM
labels: {team: TEAM}
files: [TEAM.txt]
schedule: 0 0 * * *
tasks:
  - {id: TEAM_done, run: echo TEAM, artifacts: [TEAM.txt], outlets: TEAM-etl}
  - {id: TEAM_running, run: echo TEAM, pool: db}
  - {id: TEAM_queued, run: echo TEAM}
  - {id: TEAM_stuck, run: echo TEAM, runs_on: {gpu: any}}
  - {id: TEAM_asking, approval: {message: TEAM}}
";

/// A site with the data of two teams.
struct Teams {
    site: Site,
    ours: Team,
    theirs: Team,
    worker: String,
    /// An author token that reads `ours-*`.
    token: String,
}

struct Team {
    name: &'static str,
    bundle: String,
    run: String,
    archived: String,
    backfill: String,
}

async fn send(site: &Site, token: &str, method: Method, path: &str, body: &Value) -> Answer {
    let bearer = format!("Bearer {token}");
    let headers = [("authorization", bearer.as_str()), ("content-type", "application/json")];
    site.send(method, path, &headers, body.to_string()).await
}

async fn upload(site: &Site, token: &str, name: &str, text: &str) -> String {
    let (id, archive) = pack(&[(name, text)]);
    let (path, bearer) = (format!("/v1/bundles/{id}"), format!("Bearer {token}"));
    site.send(Method::PUT, &path, &[("authorization", &bearer)], archive).await.is(200);
    id.to_string()
}

async fn create_token(site: &Site, body: Value) -> String {
    let made = send(site, OWN, Method::POST, "/v1/tokens", &body).await.is(201);
    made["token"].as_str().unwrap().to_owned()
}

impl Team {
    async fn new(site: &Site, holder: crate::bare::Holder, name: &'static str) -> Self {
        let post = async |path: &str, body: Value| {
            let id = send(site, OWN, Method::POST, path, &body).await.is(201)["id"].take();
            id.as_str().map_or_else(|| id.to_string(), str::to_owned)
        };
        let secret = json!({"value": "hunter2", "workflows": [format!("{name}-*")]});
        send(site, OWN, Method::PUT, &format!("/v1/secrets/{name}_etl"), &secret).await.is(201);
        let connection = json!({"url": "sqlite::memory:", "workflows": [format!("{name}-*")]});
        send(site, OWN, Method::PUT, &format!("/v1/connections/{name}_etl"), &connection)
            .await
            .is(201);
        let old = json!({"name": format!("{name}-etl-old"), "run": "true"});
        let archived = post("/v1/runs?save=false", json!({"workflow": old})).await;
        site.bare.succeed(holder, archived.parse().unwrap(), 0, "{}");
        site.bare.pass(DurationMs(60_000));

        let file = format!("{name}.txt");
        let bundle = upload(site, OWN, &file, name).await;
        let source = json!({"workflow": WORKFLOW.replace("TEAM", name)});
        let run = post(&format!("/v1/runs?bundle={bundle}"), source).await;
        let id: RunId = run.parse().unwrap();
        site.bare.succeed(holder, id, 0, &json!({"team": name}).to_string());
        let line = format!("2026-11-20T09:30:00.000Z stdout F {name}\n");
        site.bare.write(TaskId::new(id, 0), None, &line, true);
        site.bare.write(TaskId::new(id, 0), Some(&file), name, true);
        site.bare.assign(holder, TaskId::new(id, 1));
        site.bare.decide();
        let days =
            json!({"schedule": format!("{name}-etl"), "from": "2024-01-01", "to": "2024-01-02"});
        let backfill = post("/v1/backfills", days).await;
        Self { name, bundle, run, archived, backfill }
    }
}

impl Teams {
    async fn new() -> Self {
        let site = Site::behind(AuthMode::Tokens(TokenDigest::of(OWN)));
        site.bare.has_secret_key(KeyId(1));
        let holder = site.bare.worker();
        for (path, body) in [
            ("pools", json!({"slots": 5})),
            ("variables", json!({"value": 1})),
            ("environments", json!({"env": {}})),
            ("calendars", json!({})),
            ("channels", json!({"kind": "log"})),
        ] {
            let put = send(&site, OWN, Method::PUT, &format!("/v1/{path}/db"), &body).await;
            assert!(put.status.is_success(), "{}", put.text);
        }
        // Theirs comes first, so that it leads every queue.
        let theirs = Team::new(&site, holder, THEIRS).await;
        let ours = Team::new(&site, holder, "ours").await;
        let token = json!({"name": "ann", "role": "author", "readable": ["ours-*"]});
        let token = create_token(&site, token).await;
        let teams = Self { site, ours, theirs, worker: holder.0.0.to_string(), token };
        let waits = "{name: zebra-after, schedule: 0 0 * * *, tasks: [{id: a, wait: {workflow: ours-etl}}]}";
        teams.store(OWN, waits).await.is(201);
        teams
    }

    async fn get(&self, token: &str, path: &str) -> Answer {
        let (bearer, cookie) = (format!("Bearer {token}"), format!("quorate_token={token}"));
        let headers = [("authorization", bearer.as_str()), ("cookie", cookie.as_str())];
        self.site.send(Method::GET, path, &headers, Body::empty()).await
    }

    async fn post(&self, path: &str, body: Value) -> Answer {
        send(&self.site, &self.token, Method::POST, path, &body).await
    }

    async fn store(&self, token: &str, source: &str) -> Answer {
        let bearer = format!("Bearer {token}");
        let headers = [("authorization", bearer.as_str())];
        self.site.send(Method::POST, "/v1/workflows", &headers, source.to_owned()).await
    }

    /// Fills in a path template with the objects of a team.
    fn path(&self, template: &str, team: &Team) -> String {
        let workflow = format!("{}-etl", team.name);
        let name = match template.trim_start_matches("/v1").split('/').nth(1) {
            Some("workflows") => workflow.clone(),
            Some("secrets" | "connections") => format!("{}_etl", team.name),
            _ => "db".to_owned(),
        };
        let values = [
            ("{name}", name.as_str()),
            ("{schedule}", &workflow),
            ("{asset}", &workflow),
            ("{run}", &team.run),
            ("{task}", &format!("{}_done", team.name)),
            ("{bundle}", &team.bundle),
            ("{backfill}", &team.backfill),
            ("{deploy}", if team.name == THEIRS { "1" } else { "2" }),
            ("{*path}", &format!("{}.txt", team.name)),
            ("{worker}", &self.worker),
            ("{instant}", "2024-01-01T00:00:00Z"),
            ("{attempt}", "1"),
            ("{namespace}", "default"),
            ("{version}", "1"),
            ("/wait", "/wait?timeout=0s"),
            ("/search", "/search?q=etl"),
            ("-etl/logs", "-etl/logs?text=e"),
        ];
        values.iter().fold(template.to_owned(), |path, (name, value)| path.replace(name, value))
    }

    /// Whether a response reveals something of the other team that `path` did not contain.
    fn leaks(&self, path: &str, answer: &Answer) -> bool {
        let mut text = format!("{:?}{}", answer.headers, answer.text);
        let Team { bundle, run, archived, .. } = &self.theirs;
        let markers = [THEIRS, bundle, run, archived];
        for word in
            path.split(['/', '=', '&']).filter(|word| markers.iter().any(|m| word.contains(m)))
        {
            text = text.replace(word, "");
        }
        markers.iter().any(|marker| text.contains(marker))
    }

    /// Requests a path with the objects of each team.
    async fn check(&self, template: &str, is_allowed: bool) {
        let [ours, theirs] = [&self.ours, &self.theirs].map(|team| self.path(template, team));
        let answer = self.get(&self.token, &ours).await;
        assert_eq!(answer.status, if is_allowed { 200 } else { 403 }, "{ours}: {}", answer.text);
        assert!(!self.leaks(&ours, &answer), "{ours}: {}", answer.text);
        if theirs != ours {
            assert_eq!(self.get(OWN, &theirs).await.status, 200, "{theirs} must exist");
            let answer = self.get(&self.token, &theirs).await;
            assert!([403, 404].contains(&answer.status.as_u16()), "{theirs}: {}", answer.status);
            assert!(!self.leaks(&theirs, &answer), "{theirs}: {}", answer.text);
        }
    }
}

#[tokio::test]
async fn no_get_route_reveals_another_team() {
    let teams = Teams::new().await;
    teams.site.finish_upgrade();
    for team in [THEIRS, "ours"] {
        let new =
            json!({"name": format!("{team}-new"), "expected_version": 0, "source": "run: date"});
        send(&teams.site, OWN, Method::POST, "/v1/deploys", &json!({"workflows": [new]}))
            .await
            .is(200);
    }
    let early =
        json!({"workflow": crate::bare::EARLY_READER.replace("NAME", &format!("{THEIRS}-early"))});
    let early = send(&teams.site, OWN, Method::POST, "/v1/runs", &early).await.is(201);
    teams.site.bare.read_too_early(early["id"].as_str().unwrap());
    // The event stream never ends, and has its own test.
    let reads = ROUTES.iter().filter(|route| route.method == "get" && route.path != "/v1/events");
    for &Route { path, role, read_check, .. } in reads.filter(|route| route.role.is_some()) {
        let is_allowed = read_check != ReadCheck::Refused;
        assert!(!is_allowed || role < Some(Role::Admin), "{path}");
        teams.check(path, is_allowed).await;
        if read_check == ReadCheck::Filtered && !path.contains("channels") {
            let path = teams.path(path, &teams.theirs);
            let answer = teams.get(OWN, &path).await;
            assert!(teams.leaks("", &answer), "{path} has nothing to hide: {}", answer.text);
        }
    }
    teams.get(&teams.token, "/metrics").await.refused(403, "forbidden");
}

#[tokio::test]
async fn no_write_route_accepts_or_reveals_another_team() {
    let teams = Teams::new().await;
    let writes = ROUTES.iter().filter(|route| route.method != "get" && route.role.is_some());
    for &Route { path: template, method, read_check, .. } in writes {
        if matches!(read_check, ReadCheck::Shared | ReadCheck::Filtered) {
            continue;
        }
        let path = teams.path(template, &teams.theirs).replace(['{', '}'], "");
        let method = method.to_uppercase().parse().unwrap();
        let answer = send(&teams.site, &teams.token, method, &path, &json!({})).await;
        assert!([403, 404].contains(&answer.status.as_u16()), "{path}: {}", answer.text);
        assert!(!teams.leaks(&path, &answer), "{path}: {}", answer.text);
    }
    teams.post("/v1/workflows/ours-etl/runs", json!({})).await.is(201);
    teams.post(&format!("/v1/runs/{}/cancel", teams.ours.run), json!({})).await.is(202);
}

#[tokio::test]
async fn console_works_for_a_limited_caller_and_shows_only_its_team() {
    let teams = Teams::new().await;
    let lists = "/ /runs /workflows /schedules /backfills /approvals /pools /pools/{name} /channels \
                 /workers /workers/{worker} /settings /cluster /new /schedules/{schedule} \
                 /dependencies";
    let of_run = ["", "/events", "/logs", "/data", "/tasks/{task}"];
    let of_workflow = ["", "/trend", "/numbers", "/logs", "/versions", "/files", "/edit", "/run"];
    let pages = (lists.split(' ').map(str::to_owned))
        .chain(of_run.map(|page| format!("/runs/{{run}}{page}")))
        .chain(of_workflow.map(|page| format!("/workflows/{{name}}{page}")));
    for page in pages {
        teams.check(&page, true).await;
    }
}

#[tokio::test]
async fn filters_counts_and_page_tokens_cover_only_readable_workflows() {
    let teams = Teams::new().await;
    for (list, total) in [
        ("runs?", 2),
        ("runs?asking=true&", 1),
        ("runs?order_by=logical_time&", 2),
        ("runs?logical_after=2000-01-01T00:00:00Z&", 2),
        ("workflows?", 1),
        ("schedules?", 1),
        ("schedules?order_by=next&", 1),
        ("backfills?", 1),
        ("bundles?", 1),
        ("secrets?", 1),
        ("queue?", 2),
        ("queue?stuck=true&", 1),
    ] {
        let path = format!("/v1/{list}count=true&limit={total}");
        let answer = teams.get(&teams.token, &path).await;
        let page = answer.is(200);
        assert_eq!(page["total"], total, "{path}: {page}");
        assert_eq!(page["items"].as_array().unwrap().len(), total, "{path}: {page}");
        assert!(page["next_page_token"].is_null() && !teams.leaks("", &answer), "{path}: {page}");
    }
    let Team { run, archived, .. } = &teams.theirs;
    for path in [
        format!("/v1/runs?id={run}"),
        format!("/v1/runs?retry_of={run}"),
        format!("/v1/search?q={archived}"),
        format!("/v1/search?q={}", &run[run.len() - 8..]),
        "/v1/runs?label=team=zebra".to_owned(),
        "/v1/schedules?workflow=zebra-etl".to_owned(),
        "/v1/workflows/ours-etl/dependents".to_owned(),
    ] {
        assert_eq!(teams.get(&teams.token, &path).await.is(200)["items"], json!([]), "{path}");
    }
    let by_part = teams.get(&teams.token, "/runs?workflow=etl").await;
    assert!(
        by_part.text.contains(&teams.ours.run) && !teams.leaks("", &by_part),
        "{}",
        by_part.text
    );
    teams.get(&teams.token, "/v1/runs?workflow=zebra-etl").await.refused(403, "forbidden");
    for path in [format!("/v1/runs/{archived}"), format!("/v1/runs?parent={run}")] {
        teams.get(&teams.token, &path).await.refused(404, "no-such-run");
    }
    teams.get(&teams.token, &format!("/v1/runs/{}", teams.ours.archived)).await.is(200);
    let path = "/v1/workflows/ours-etl";
    let deleted = send(&teams.site, &teams.token, Method::DELETE, path, &Value::Null).await;
    assert!(deleted.status == 204 && !teams.leaks("", &deleted), "{:?}", deleted.headers);
}

#[tokio::test]
async fn event_stream_omits_other_teams() {
    let teams = Teams::new().await;
    teams.store(OWN, "{name: ours-last, run: 'true'}").await.is(201);
    let read = async |token: &str| {
        let bearer = format!("Bearer {token}");
        let headers = [("authorization", bearer.as_str())];
        teams.site.stream("/v1/events?index=0", &headers).await.until("ours-last").await
    };
    assert!(read(OWN).await.contains(&teams.theirs.run));
    let seen = read(&teams.token).await;
    assert!(seen.contains(&teams.ours.run), "{seen}");
    assert!(!seen.contains(THEIRS) && !seen.contains(&teams.theirs.run), "{seen}");
}

#[tokio::test]
async fn limited_author_cannot_refer_to_another_team() {
    let teams = Teams::new().await;
    for body in [
        "tasks: [{id: a, workflow: {name: TEAM-etl}}]",
        "tasks: [{id: a, for_each: [1], workflow: {name: TEAM-etl}}]",
        "tasks: [{id: a, wait: {any: [{workflow: TEAM-etl}, '23:00']}}]",
        "run: 'true', triggers: [{workflow: TEAM-etl}]",
    ] {
        let source = |team| format!("{{name: ours-new, {}}}", body.replace("TEAM", team));
        teams.store(&teams.token, &source(THEIRS)).await.refused(403, "forbidden");
        for path in ["/v1/runs", "/v1/runs?save=false"] {
            let refused = teams.post(path, json!({"workflow": source(THEIRS)})).await;
            refused.refused(403, "forbidden");
        }
        teams.post("/v1/runs?save=false", json!({"workflow": source("ours")})).await.is(201);
    }
    for dry_run in [false, true] {
        let body = json!({"workflow": "{name: zebra-etl, run: env}", "dry_run": dry_run});
        teams.post("/v1/runs?save=false", body).await.refused(403, "forbidden");
    }
    let backfill = async |body| teams.post("/v1/backfills?dry_run=true", body).await;
    let day = |name, dependents| json!({"schedule": name, "from": "2024-01-01", "to": "2024-01-01", "dependents": dependents});
    backfill(day("ours-etl", false)).await.is(200);
    backfill(day("zebra-etl", false)).await.refused(403, "forbidden");
    let refused = backfill(day("ours-etl", true)).await;
    assert!(refused.status == 403 && !teams.leaks("", &refused), "{}", refused.text);
    let earlier: u64 = teams.theirs.backfill.parse().unwrap();
    backfill(json!({"failed_of": earlier})).await.refused(404, "no-such-backfill");
}

#[tokio::test]
async fn bulk_deploys_and_patches_do_not_reach_another_team() {
    let teams = Teams::new().await;
    let (ours, theirs, name) = (&teams.ours.bundle, &teams.theirs.bundle, format!("{THEIRS}-etl"));
    teams.post("/v1/bulk/workflows/get", json!({"names": [name]})).await.refused(403, "forbidden");
    let patch = teams.post(&format!("/v1/bundles/{theirs}/patch"), json!({"base": theirs})).await;
    patch.refused(404, "no-such-bundle");
    let put = async |name: &str, bundle: &str| {
        let change =
            json!({"name": name, "expected_version": 1, "keep_definition": true, "bundle": bundle});
        teams.post("/v1/bulk/workflows/put", json!({"workflows": [change]})).await
    };
    put(&name, ours).await.refused(403, "forbidden");
    put("ours-etl", theirs).await.refused(404, "no-such-bundle");
}

#[tokio::test]
async fn limited_author_can_attach_only_a_bundle_that_it_has() {
    let teams = Teams::new().await;
    let source = json!({"name": "ours-new", "files": ["zebra.txt"], "run": "cat zebra.txt"});
    for route in ["workflows", "workflows/validate"] {
        let path = format!("/v1/{route}?bundle={}", teams.theirs.bundle);
        teams.post(&path, source.clone()).await.refused(404, "no-such-bundle");
    }
    let same = upload(&teams.site, &teams.token, "zebra.txt", THEIRS).await;
    assert_eq!(same, teams.theirs.bundle);
    teams.post(&format!("/v1/workflows?bundle={same}"), source).await.is(201);
}

#[tokio::test]
async fn read_limit_adds_to_the_write_scope_without_widening_it() {
    let teams = Teams::new().await;
    let body = json!({"name": "bob", "role": "author", "workflows": ["ours-*"], "readable": ["zebra-etl"]});
    let bob = create_token(&teams.site, body).await;
    assert_eq!(teams.get(&bob, "/v1/auth/me").await.is(200)["readable"], json!(["zebra-etl"]));
    assert_eq!(teams.get(&bob, "/v1/workflows?count=true").await.is(200)["total"], 2);
    let start =
        send(&teams.site, &bob, Method::POST, "/v1/workflows/zebra-etl/runs", &json!({})).await;
    start.refused(403, "forbidden");
    let calls = "{name: ours-a, tasks: [{id: a, workflow: {name: zebra-etl}}]}";
    teams.store(&bob, calls).await.refused(403, "forbidden");
    teams
        .store(&bob, "{name: ours-b, tasks: [{id: a, wait: {workflow: zebra-etl}}]}")
        .await
        .is(201);

    let writer = json!({"name": "ci", "role": "author", "workflows": ["ours-*"]});
    teams.store(&create_token(&teams.site, writer).await, calls).await.is(201);
    let admin = json!({"name": "root", "role": "admin", "readable": ["a"]});
    send(&teams.site, OWN, Method::POST, "/v1/tokens", &admin).await.refused(422, "validation");
}

#[tokio::test]
async fn workflow_that_names_a_limited_secret_is_refused() {
    let teams = Teams::new().await;
    let put =
        async |path: &str, body| send(&teams.site, OWN, Method::PUT, path, &body).await.is(200);
    put("/v1/environments/db", json!({"env": {"A": "${{ secrets.zebra_etl }}"}})).await;
    // A new value keeps the limit.
    put("/v1/secrets/zebra_etl", json!({"value": "rotated"})).await;
    let bodies = [
        "run: env, secrets: [zebra_etl]",
        "tasks: [{id: a, run: env, env: {A: '${{ secrets.zebra_etl }}'}}]",
        "tasks: [{id: a, http: {url: 'http://example.com', headers: {a: '${{ secrets.zebra_etl }}'}}}]",
        "run: env, environment: db",
        "run: env, params: {a: {type: secret, default: zebra_etl}}",
        "run: env, triggers: [{name: webhook, webhook: zebra_etl}]",
    ];
    for (at, body) in bodies.iter().enumerate() {
        let source = format!("{{name: ours-{at}, {body}}}");
        let unsaved = teams.post("/v1/runs?save=false", json!({"workflow": source})).await;
        for answer in [teams.store(OWN, &source).await, unsaved] {
            let detail = answer.refused(422, "validation")["detail"].to_string();
            assert!(detail.contains("may not use secret zebra_etl"), "{body}: {detail}");
        }
        teams.store(OWN, &source.replace("ours", THEIRS)).await.is(201);
    }
    put("/v1/secrets/zebra_etl", json!({"value": "rotated", "workflows": []})).await;
    teams.store(OWN, &format!("{{name: ours-hook, {}}}", bodies[5])).await.is(201);
    put("/v1/secrets/zebra_etl", json!({"value": "rotated", "workflows": ["zebra-*"]})).await;
    let hook = "/v1/workflows/ours-hook/triggers/webhook";
    teams.site.post(hook, &json!({})).await.refused(403, "forbidden");
}

#[tokio::test]
async fn call_cannot_borrow_a_limited_secret() {
    let teams = Teams::new().await;
    send(&teams.site, OWN, Method::DELETE, "/v1/connections/zebra_etl", &Value::Null).await.is(204);
    for (called, body, is_refused) in [
        ("zebra-a", "run: env, secrets: [zebra_etl]", true),
        ("zebra-b", "tasks: [{id: a, workflow: {name: zebra-a}}]", true),
        ("zebra-c", "run: env, params: {a: {type: secret, default: other}}", true),
        ("zebra-d", "run: env", false),
    ] {
        teams.store(OWN, &format!("{{name: {called}, {body}}}")).await.is(201);
        for (caller, is_refused) in [("ours-calls", is_refused), ("zebra-calls", false)] {
            let source =
                json!({"name": caller, "tasks": [{"id": "a", "workflow": {"name": called}}]});
            let body = json!({"workflow": source});
            let run = send(&teams.site, OWN, Method::POST, "/v1/runs", &body).await.is(201);
            teams.site.bare.decide();
            let path = format!("/v1/runs/{}/tasks/a", run["id"].as_str().unwrap());
            let task = teams.get(OWN, &path).await.text;
            assert_eq!(task.contains("limited secret zebra_etl"), is_refused, "{called}: {task}");
        }
    }
}
