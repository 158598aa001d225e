//! The dependency map, as a route and as a page.

use axum::body::Body;
use axum::http::Method;
use quorate_api::AuthMode;
use quorate_model::{DurationMs, Outcome, RunId, TaskId, TokenDigest};
use serde_json::{Value, json};

use crate::site::Site;

/// A chain with each relation, a missing workflow, a cycle, and a workflow on its own.
const WORKFLOWS: [(&str, &str); 7] = [
    ("load", "{tasks: [{id: a, workflow: clean}, {id: b, workflow: clean}]}"),
    ("clean", "{run: 'true'}"),
    ("report", "{tasks: [{id: a, wait: {all: [{workflow: load}, {workflow: gone}]}}]}"),
    ("mail", "{run: 'true', triggers: [{workflow: report}]}"),
    ("ping", "{run: 'true', triggers: [{workflow: pong}]}"),
    ("pong", "{run: 'true', triggers: [{workflow: ping}]}"),
    ("alone", "{run: 'true'}"),
];

impl Site {
    async fn store_workflow(&self, name: &str, source: &str) {
        self.put_yaml(&format!("/v1/workflows/{name}"), &[], source).await.is(201);
    }

    async fn with_dependencies() -> Self {
        let site = Self::new();
        for (name, source) in WORKFLOWS {
            site.store_workflow(name, source).await;
        }
        site
    }

    async fn dependency_map(&self, query: &str) -> Value {
        self.get(&format!("/v1/dependencies?{query}")).await.is(200)
    }

    async fn start_stored(&self, name: &str) -> RunId {
        let started = self.post(&format!("/v1/workflows/{name}/runs"), &json!({})).await.is(201);
        started["id"].as_str().unwrap().parse().unwrap()
    }
}

fn names(map: &Value) -> Vec<&str> {
    map["workflows"].as_array().unwrap().iter().map(|one| one["name"].as_str().unwrap()).collect()
}

fn dependencies(map: &Value) -> Vec<String> {
    let words = |one: &Value| {
        ["workflow", "relation", "target"].map(|key| one[key].as_str().unwrap()).join(" ")
    };
    map["dependencies"].as_array().unwrap().iter().map(words).collect()
}

fn workflow<'a>(map: &'a Value, name: &str) -> &'a Value {
    map["workflows"].as_array().unwrap().iter().find(|one| one["name"] == name).unwrap()
}

#[tokio::test]
async fn map_has_each_relation_once_and_marks_missing_workflows() {
    let map = Site::with_dependencies().await.dependency_map("").await;
    assert_eq!(names(&map), ["clean", "gone", "load", "mail", "ping", "pong", "report"]);
    let expected = [
        "load calls clean",
        "mail triggered_by report",
        "ping triggered_by pong",
        "pong triggered_by ping",
        "report waits_for gone",
        "report waits_for load",
    ];
    assert_eq!(dependencies(&map), expected);
    assert_eq!((&map["total_workflows"], &map["total_dependencies"]), (&json!(7), &json!(6)));
    let gone = json!({"name": "gone", "exists": false, "paused": false, "omitted": 0});
    assert_eq!(workflow(&map, "gone"), &gone);
}

#[tokio::test]
async fn neighbourhood_grows_with_the_depth() {
    let site = Site::with_dependencies().await;
    for (query, expected) in [
        ("workflow=load&depth=1", &["clean", "load", "report"][..]),
        ("workflow=load", &["clean", "gone", "load", "mail", "report"]),
        ("workflow=gone&depth=1", &["gone", "report"]),
        ("workflow=ping&depth=10", &["ping", "pong"]),
        ("workflow=alone", &["alone"]),
        ("q=AI&depth=1", &["mail", "report"]),
        ("q=nothing", &[]),
    ] {
        assert_eq!(names(&site.dependency_map(query).await), expected, "{query}");
    }
    let near = site.dependency_map("workflow=load&depth=1").await;
    assert_eq!(workflow(&near, "report")["omitted"], 2, "mail and gone are further away");
    site.get("/v1/dependencies?workflow=unknown").await.refused(404, "no-such-workflow");
    for query in ["depth=0", "depth=11", "workflow=a%20b", "workflow=load&q=load"] {
        site.get(&format!("/v1/dependencies?{query}")).await.refused(400, "bad-query");
    }
}

#[tokio::test]
async fn latest_run_may_be_a_sub_workflow_run_but_not_an_unsaved_run() {
    let site = Site::with_dependencies().await;
    site.store_workflow("caller", "{tasks: [{id: a, workflow: clean}]}").await;
    let (worker, caller) = (site.bare.worker(), site.start_stored("caller").await);
    site.bare.decide();
    let map = site.dependency_map("").await;
    let called = workflow(&map, "clean")["latest_run"]["id"].as_str().unwrap();
    let task = TaskId::new(called.parse().unwrap(), 0);
    site.bare.report(worker, task, site.bare.assign(worker, task), Outcome::Exited { code: 1 });
    site.bare.pass(DurationMs(1_000));
    let source = json!({"workflow": "{name: clean, run: 'true'}"});
    let unsaved = site.post("/v1/runs?save=false", &source).await.is(201);
    site.bare.succeed(worker, unsaved["id"].as_str().unwrap().parse().unwrap(), 0, "{}");
    // Check the runs while they are live, and again after they move to the history.
    for _ in 0..2 {
        let map = site.dependency_map("").await;
        let latest = |name| &workflow(&map, name)["latest_run"];
        assert_eq!(
            (&latest("clean")["id"], &latest("clean")["state"]),
            (&json!(called), &json!("failed"))
        );
        assert_eq!(latest("caller")["id"], json!(caller));
        assert!(latest("load").is_null(), "{map}");
        site.bare.pass(DurationMs(60_000));
    }
    assert_eq!(site.bare.live_runs(), 0);
}

#[tokio::test]
async fn for_each_items_are_not_the_latest_run() {
    let site = Site::new();
    site.store_workflow("each", "{tasks: [{id: a, for_each: [1, 2], run: echo}]}").await;
    let run = site.start_stored("each").await;
    site.bare.pass(DurationMs(1_000));
    site.bare.decide();
    assert_eq!(site.bare.live_runs(), 2);
    let map = site.dependency_map("workflow=each").await;
    assert_eq!(workflow(&map, "each")["latest_run"]["id"], json!(run));
}

#[tokio::test]
async fn large_map_is_cut_and_keeps_the_nearest_workflows() {
    let site = Site::new();
    let calls = |prefix: &str, count: usize| {
        let tasks = (0..count)
            .map(|at| json!({"id": format!("t{at}"), "workflow": format!("{prefix}{at}")}));
        json!({"tasks": tasks.collect::<Vec<_>>()}).to_string()
    };
    site.store_workflow("hub", &calls("leaf", 300)).await;
    site.store_workflow("top", "{tasks: [{id: a, workflow: hub}]}").await;
    let map = site.dependency_map("workflow=top").await;
    assert_eq!((names(&map).len(), &map["total_workflows"]), (200, &json!(302)));
    assert_eq!([&workflow(&map, "top")["omitted"], &workflow(&map, "hub")["omitted"]], [0, 102]);
    let page = site.page("/dependencies?workflow=top").await;
    assert!(page.contains("Showing 200 of 302 workflows and 199 of 301 dependencies"), "{page}");

    for at in 0..7 {
        site.store_workflow(&format!("dense{at}"), &calls("part", 100)).await;
    }
    let map = site.dependency_map("q=dense").await;
    assert_eq!((dependencies(&map).len(), &map["total_dependencies"]), (600, &json!(700)));
}

#[tokio::test]
async fn limited_caller_sees_only_the_names_in_its_own_files() {
    let site = Site::behind(AuthMode::Tokens(TokenDigest::of("own")));
    let send = async |token: &str, method: Method, path: &str, body: Body| {
        let (bearer, cookie) = (format!("Bearer {token}"), format!("quorate_token={token}"));
        let json = ("content-type", "application/json");
        site.send(method, path, &[("authorization", &bearer), ("cookie", &cookie), json], body)
            .await
    };
    for (name, called) in
        [("ours-a", "named"), ("ours-b", "absent"), ("secret", "ours-a"), ("named", "secret")]
    {
        let source = json!({"name": name, "tasks": [{"id": "a", "workflow": called}]});
        send("own", Method::POST, "/v1/workflows", source.to_string().into()).await.is(201);
    }
    send("own", Method::POST, "/v1/workflows/named/runs", "{}".into()).await.is(201);
    send("own", Method::POST, "/v1/workflows/named/pause", "{}".into()).await.is(200);
    let token = json!({"name": "ann", "role": "viewer", "readable": ["ours-*"]});
    let token = send("own", Method::POST, "/v1/tokens", token.to_string().into()).await.is(201);
    let get = async |path: &str| {
        send(token["token"].as_str().unwrap(), Method::GET, path, Body::empty()).await
    };
    let map = get("/v1/dependencies").await.is(200);
    assert_eq!(dependencies(&map), ["ours-a calls named", "ours-b calls absent"]);
    assert_eq!(
        (&map["total_workflows"], &workflow(&map, "ours-a")["omitted"]),
        (&json!(4), &json!(0))
    );
    for name in ["named", "absent"] {
        assert_eq!(workflow(&map, name), &json!({"name": name, "paused": false, "omitted": 0}));
        get(&format!("/v1/dependencies?workflow={name}")).await.refused(403, "forbidden");
    }
    assert_eq!(get("/v1/dependencies?q=secret").await.is(200)["total_workflows"], 0);
    let page = get("/dependencies").await.text;
    assert!(page.contains("<a id=\"node-named\" data-state=\"restricted\""), "{page}");
    assert!(!page.contains("secret") && !page.contains("/workflows/named"), "{page}");
}

#[tokio::test]
async fn page_has_a_picture_a_legend_and_a_table() {
    assert!(Site::new().page("/dependencies").await.contains("No dependencies between workflows"));
    let site = Site::with_dependencies().await;
    let run = site.start_stored("mail").await;
    site.bare.succeed(site.bare.worker(), run, 0, "{}");
    let page = site.page("/dependencies").await;
    for expected in [
        "<a id=\"node-mail\" href=\"/workflows/mail\" data-state=\"succeeded\"",
        "<a id=\"node-gone\" href=\"/dependencies?workflow=gone\" data-state=\"missing\"",
        "marker-end=\"url(#arrow-calls)\"><title>load calls clean</title>",
        "marker-end=\"url(#arrow-waits_for)\"><title>report waits for load</title>",
        "marker-end=\"url(#arrow-triggered_by)\"><title>ping is triggered by pong</title>",
        "B: B waits for A",
        "is triggered by</span> report",
        &format!("<a href=\"/runs/{run}\">"),
    ] {
        assert!(page.contains(expected), "{expected}: {page}");
    }
    assert!(!page.contains("Partial map"), "{page}");

    let link = "/dependencies?workflow=load";
    assert!(site.page("/workflows/load").await.contains(&format!("href=\"{link}\"")));
    let page = site.page(link).await;
    assert!(
        page.contains("href=\"/workflows/load\" data-state=\"waiting\" aria-current"),
        "{page}"
    );
    assert!(page.contains("node-mail") && !page.contains("node-ping"), "{page}");
    assert!(site.page("/dependencies?workflow=alone").await.contains("no dependencies and no"));
    assert!(site.page("/dependencies?q=%3Cb%3E").await.contains("“&#60;b&#62;”"));
}
