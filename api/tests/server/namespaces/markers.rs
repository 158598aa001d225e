//! Plants a marker in every kind of object of `sales`, and looks for it as every outsider.

use axum::http::Method;
use quorate_api::backend::Backend as _;
use quorate_api::{CONSOLE_ROUTES, ROUTES};
use quorate_model::{DurationMs, Outcome, RunId, TaskId};
use serde_json::{Value, json};

use super::{Cluster, SELECTIONS, is_refused, with_query};
use crate::access::OWN;
use crate::bundle_store::pack;
use crate::site::Answer;

/// No request of an outsider contains this word.
const MARKER: &str = "zebra";

const WORKFLOW: &str = "\
name: etl
description: zebra
labels: {team: zebra}
files: [notes.txt]
schedule: 0 0 * * *
tasks:
  - {id: done, run: echo zebra, artifacts: [notes.txt], outlets: [notes, zebra_notes]}
  - {id: zebra_running, run: echo zebra, pool: etl}
  - {id: zebra_queued, run: echo zebra}
  - {id: zebra_stuck, run: echo zebra, runs_on: {gpu: any}}
  - {id: zebra_asking, approval: {message: zebra}}
";

struct Planted {
    cluster: Cluster,
    outsiders: Vec<(String, String)>,
    bundle: String,
    run: String,
    /// A run that has moved to the history.
    failed: String,
    backfill: String,
    worker: String,
}

async fn plant(cluster: &Cluster, request: &str, body: Value) -> String {
    let id = &cluster.ok(&cluster.owner, &with_query(request, "namespace=sales"), body).await["id"];
    id.as_str().map_or_else(|| id.to_string(), str::to_owned)
}

async fn plant_settings(cluster: &Cluster) {
    for (kind, body) in [
        ("pools", json!({"slots": 5})),
        ("variables", json!({"value": MARKER})),
        ("secrets", json!({"value": MARKER})),
        ("environments", json!({"env": {"A": MARKER}})),
        ("calendars", json!({})),
        ("connections", json!({"url": "sqlite:///zebra.db"})),
        ("channels", json!({"kind": "log"})),
    ] {
        for name in ["etl", "etl_zebra"] {
            plant(cluster, &format!("PUT /v1/{kind}/{name}"), body.clone()).await;
        }
    }
    plant(cluster, "POST /v1/tokens", json!({"name": MARKER, "role": "viewer"})).await;
    plant(cluster, "PATCH /v1/namespaces/sales", json!({"description": MARKER})).await;
    cluster.ok(OWN, "POST /v1/namespaces", json!({"name": "friends"})).await;
    cluster
        .ok(OWN, "PUT /v1/shares/variable/sales::etl_zebra", json!({"namespaces": ["friends"]}))
        .await;
    for name in ["etl", "hr::etl"] {
        cluster.ok(OWN, &format!("PUT /v1/channels/{name}"), json!({"kind": "log"})).await;
    }
}

impl Planted {
    async fn new() -> Self {
        let cluster = Cluster::new().await;
        let (bare, holder) = (&cluster.site.bare, cluster.site.bare.worker());
        plant_settings(&cluster).await;
        let failed =
            plant(&cluster, "POST /v1/runs", json!({"workflow": "{name: zebra, run: 'false'}"}))
                .await;
        let task = TaskId::new(failed.parse().unwrap(), 0);
        bare.report(holder, task, bare.assign(holder, task), Outcome::Exited { code: 1 });
        bare.pass(DurationMs(60_000));

        let (bundle, archive) = pack(&[("notes.txt", MARKER)]);
        let (path, bearer) = (format!("/v1/bundles/{bundle}"), format!("Bearer {}", cluster.owner));
        cluster.site.send(Method::PUT, &path, &[("authorization", &bearer)], archive).await.is(200);
        let run = plant(
            &cluster,
            &format!("POST /v1/runs?bundle={bundle}"),
            json!({"workflow": WORKFLOW}),
        )
        .await;
        let id: RunId = run.parse().unwrap();
        bare.succeed(holder, id, 0, r#"{"team": "zebra"}"#);
        bare.write(TaskId::new(id, 0), None, "2026-11-20T09:30:00.000Z stdout F zebra\n", true);
        bare.write(TaskId::new(id, 0), Some("notes.txt"), MARKER, true);
        bare.assign(holder, TaskId::new(id, 1));
        bare.decide();
        let days =
            json!({"schedule": "etl", "from": "2024-01-01", "to": "2024-01-02", "reason": MARKER});
        let backfill = plant(&cluster, "POST /v1/backfills", days).await;
        let waits = json!({"tasks": [{"id": "a", "wait": {"workflow": "etl"}}]});
        let after =
            json!({"name": "zebra-after", "expected_version": 0, "source": waits.to_string()});
        plant(&cluster, "POST /v1/deploys", json!({"project": MARKER, "workflows": [after]})).await;
        let (outsiders, worker) = (cluster.outsiders().await, holder.0.0.to_string());
        Self { cluster, outsiders, bundle: bundle.to_string(), run, failed, backfill, worker }
    }

    fn path(&self, template: &str) -> String {
        let values = [
            ("{name}/logs", "{name}/logs?text=e"),
            ("{name}", "sales::etl"),
            ("{schedule}", "sales::etl"),
            ("{namespace}", "sales"),
            ("{run}", self.run.as_str()),
            ("{task}", "done"),
            ("{bundle}", self.bundle.as_str()),
            ("{backfill}", self.backfill.as_str()),
            ("{deploy}", "1"),
            ("{asset}", "sales::notes"),
            ("{*path}", "notes.txt"),
            ("{worker}", self.worker.as_str()),
            ("{instant}", "2024-01-01T00:00:00Z"),
            ("{attempt}", "1"),
            ("{version}", "1"),
            ("{kind}", "variables"),
            ("/wait", "/wait?timeout=0s"),
            ("/search", "/search?q=etl"),
        ];
        let path = values
            .iter()
            .fold(template.to_owned(), |path, (name, value)| path.replace(name, value));
        assert!(!path.contains('{'), "plant an object for {template}");
        path
    }

    /// Whether a response has something of `sales` that the request did not.
    fn reveals(&self, request: &str, answer: &Answer) -> bool {
        let text = format!("{:?}{}", answer.headers, answer.text);
        let markers = [MARKER, &self.bundle, &self.run, &self.failed];
        markers.iter().any(|marker| text.contains(marker) && !request.contains(marker))
            || (text.contains("sales::etl") && !request.contains("sales"))
    }

    /// Requests a console page, or submits its form, with the switcher set to `selection`.
    async fn browse(&self, token: &str, path: &str, selection: &str, form: Option<&str>) -> Answer {
        let cookie = format!("quorate_token={token}");
        let headers =
            [("cookie", cookie.as_str()), ("content-type", "application/x-www-form-urlencoded")];
        let method = if form.is_some() { Method::POST } else { Method::GET };
        let body = form.unwrap_or_default().to_owned();
        self.cluster.site.send(method, &with_query(path, selection), &headers, body).await
    }

    /// The outsiders whose roles include those of all others.
    fn strongest(&self) -> impl Iterator<Item = &(String, String)> {
        self.outsiders
            .iter()
            .filter(|(who, _)| ["oidc:outsider", "outsider-author"].contains(&who.as_str()))
    }

    async fn assert_hidden(&self, path: &str) {
        for (who, token) in &self.outsiders {
            for target in SELECTIONS.map(|query| with_query(path, query)) {
                let answer = self.cluster.get(token, &target).await;
                assert!(
                    answer.status == 200 || is_refused(&answer),
                    "{who}: {target}: {}",
                    answer.text
                );
                assert!(!self.reveals(&target, &answer), "{who}: {target}: {}", answer.text);
            }
        }
    }
}

#[tokio::test]
async fn no_read_route_reveals_a_marker() {
    let planted = Planted::new().await;
    let cluster = &planted.cluster;
    let early = json!({"workflow": crate::bare::EARLY_READER.replace("NAME", "zebra-early")});
    cluster.site.bare.read_too_early(&plant(cluster, "POST /v1/runs", early).await);
    let reads = ROUTES.iter().filter(|route| route.method == "get" && route.role.is_some());
    let mut reads: Vec<_> = reads.filter(|route| route.path != "/v1/events").collect();
    // After a minute, the audit log also has the refused requests of this test, with full names.
    reads.sort_by_key(|route| route.path != "/v1/audit");
    for route in reads {
        let path = planted.path(route.path);
        planted.assert_hidden(&path).await;
        if !route.is_namespaced() {
            continue;
        }
        let own = cluster.get(&cluster.owner, &with_query(&path, "namespace=sales")).await;
        assert_eq!(own.status, 200, "{path}: {}", own.text);
        if !route.path.contains('{') {
            assert!(planted.reveals("", &own), "plant a marker for {path}: {}", own.text);
            // A released client selects nothing, and cannot decode a full name.
            let old = cluster.get(OWN, &path).await;
            assert!(old.status == 200 && !old.text.contains("::"), "{path}: {}", old.text);
        }
    }
}

#[tokio::test]
async fn no_filter_or_count_reveals_a_marker() {
    let planted = Planted::new().await;
    let Planted { cluster, run, failed, .. } = &planted;
    for path in [
        format!("/v1/runs/{failed}"),
        format!("/v1/runs?id={run}"),
        format!("/v1/search?q={failed}"),
        format!("/v1/search?q={}", &run[run.len() - 8..]),
        "/v1/runs?workflow=sales::etl".to_owned(),
        "/v1/runs?asking=true".to_owned(),
        "/metrics".to_owned(),
        "/v1/namespaces".to_owned(),
        format!("/v1/workers/{}", planted.worker),
        "/v1/runs?order_by=duration&state=failed".to_owned(),
        "/v1/schedules?order_by=next".to_owned(),
        "/v1/queue?stuck=true".to_owned(),
        "/v1/dependencies?workflow=sales::etl".to_owned(),
        "/v1/audit?workflow=sales::etl".to_owned(),
    ] {
        let own = cluster.get(&cluster.owner, &with_query(&path, "namespace=sales")).await;
        assert!(planted.reveals(&path, &own), "{path}: {}", own.text);
        planted.assert_hidden(&path).await;
    }
    let lists = "runs runs?state=running workflows schedules schedules?workflow=sales::etl backfills \
                 bundles queue pools secrets shares";
    for list in lists.split(' ') {
        let path = with_query(&format!("/v1/{list}"), "count=true&limit=1&namespace=*");
        assert_ne!(cluster.get(&cluster.owner, &path).await.is(200)["total"], 0, "{path}");
        for (who, token) in &planted.outsiders {
            let page = cluster.get(token, &path).await.is(200);
            assert!(
                page["total"] == 0 && page["next_page_token"].is_null(),
                "{who}: {path}: {page}"
            );
        }
    }
}

#[tokio::test]
async fn no_request_body_reaches_another_namespace() {
    let planted = Planted::new().await;
    let Planted { cluster, bundle, backfill, .. } = &planted;
    let file = json!({"run": "env", "params": {"a": "${{ vars.etl }}"}});
    let next = json!({"name": "sales::new", "expected_version": 0, "source": "run: env"});
    for (request, body) in [
        ("runs", json!({"name": "sales::new", "workflow": file, "dry_run": true})),
        ("runs?save=false&name=sales::new", json!({"workflow": file})),
        ("workflows/validate?name=sales::new", file.clone()),
        (&format!("workflows/validate?name=new&bundle={bundle}"), file.clone()),
        ("backfills?dry_run=true", json!({"schedule": "sales::etl", "instants": ["2024-03-01"]})),
        ("bulk/workflows/get", json!({"names": ["sales::etl"]})),
        ("bulk/workflows/put", json!({"workflows": [next]})),
        ("bulk/runs/cancel?workflow=sales::etl", json!({"dry_run": true})),
        ("tokens", json!({"name": "sales::new", "role": "admin"})),
    ] {
        let requests = SELECTIONS.map(|query| with_query(&format!("POST /v1/{request}"), query));
        for (who, token) in &planted.outsiders {
            for request in &requests {
                let answer = cluster.ask(token, request, body.clone()).await;
                assert!(
                    is_refused(&answer) && !planted.reveals(request, &answer),
                    "{who}: {request}: {}",
                    answer.text
                );
            }
        }
        cluster.ok(&cluster.owner, &requests[4], body).await;
    }
    for (_, token) in planted.strongest() {
        let again = json!({"failed_of": backfill.parse::<u64>().unwrap()});
        cluster.ask(token, "POST /v1/backfills", again).await.refused(404, "no-such-backfill");
    }
    cluster.assert_outsiders_changed_nothing().await;
}

#[tokio::test]
async fn no_console_page_reveals_a_marker() {
    let planted = Planted::new().await;
    // These serve fixed files, a sign-in, or an endless stream without content.
    let skipped = ["/assets/", "/docs", "/sign-in", "/bell"];
    let of_cluster =
        ["/account", "/cluster", "/new", "/offboard", "/runs/bulk", "/users", "/workers"];
    let pages = CONSOLE_ROUTES.iter().filter(|(method, _)| *method == "get").map(|route| route.1);
    for page in pages.filter(|page| !skipped.iter().any(|start| page.starts_with(start))) {
        let path = planted.path(page);
        let own = planted.browse(&planted.cluster.owner, &path, "namespace=sales", None).await;
        let is_shown = own.status == 200 && planted.reveals("", &own);
        assert!(is_shown || of_cluster.contains(&page), "{path}: {}", own.text);
        for (who, token) in planted.strongest() {
            for selection in SELECTIONS {
                let answer = planted.browse(token, &path, selection, None).await;
                assert!(
                    !planted.reveals(&path, &answer),
                    "{who}: {path} {selection}: {}",
                    answer.text
                );
            }
        }
    }
}

#[tokio::test]
async fn no_console_form_changes_another_namespace() {
    let planted = Planted::new().await;
    let form = format!(
        "name=sales::etl&schedule=sales::etl&run={}&value=1&slots=1&role=admin&from=2024-01-01&to=2024-01-01",
        planted.run
    );
    // An action refuses unknown fields.
    let fields = |path: &str| if path.ends_with("/pause") { "reason=a" } else { form.as_str() };
    let forms = CONSOLE_ROUTES.iter().filter(|(method, _)| *method == "post").map(|route| route.1);
    let forms: Vec<_> = forms
        .filter(|page| *page != "/sign-out")
        .map(|page| planted.path(&page.replace("{act}", "pause")))
        .collect();
    for path in &forms {
        for (who, token) in planted.strongest() {
            for selection in SELECTIONS {
                let answer = planted.browse(token, path, selection, Some(fields(path))).await;
                assert!(!planted.reveals(&form, &answer), "{who}: {path}: {}", answer.text);
            }
        }
    }
    planted.cluster.assert_outsiders_changed_nothing().await;
    for path in &forms {
        planted.browse(&planted.cluster.owner, path, "namespace=sales", Some(fields(path))).await;
    }
    let changed = planted
        .cluster
        .column(OWN, "/v1/audit?namespace=sales&verb=pause&verb=delete", "subject")
        .await;
    for subject in [
        "workflow/sales::etl",
        "schedule/sales::etl",
        "variable/sales::etl",
        &format!("run/{}", planted.run),
    ] {
        assert!(changed.contains(&json!(subject)), "{subject}: {changed:?}");
    }
}

#[tokio::test]
async fn no_event_stream_reveals_a_marker() {
    let planted = Planted::new().await;
    let Planted { cluster, run, .. } = &planted;
    // Everyone sees a new worker, so its event ends the search.
    let last = format!("id: {}\n", cluster.site.bare.worker().0.0);
    let read = async |token: &str, query: &str| {
        let (path, bearer) = (format!("/v1/events?index=0&{query}"), format!("Bearer {token}"));
        cluster.site.stream(&path, &[("authorization", &bearer)]).await.until(&last).await
    };
    for query in [
        "namespace=*",
        "topics=cluster,workflow:sales::etl",
        "topics=&namespace=sales",
        &format!("topics=cluster,run:{run}"),
    ] {
        assert!(read(&cluster.owner, query).await.contains(MARKER), "{query}");
        for (who, token) in &planted.outsiders {
            let seen = read(token, query).await;
            assert!(
                ![MARKER, "sales", run].iter().any(|it| seen.contains(it)),
                "{who}: {query}: {seen}"
            );
        }
    }
    assert!(!read(OWN, "").await.contains("sales"));
}

#[tokio::test]
async fn alerts_go_only_to_channels_of_their_namespace() {
    let planted = Planted::new().await;
    let mut alerted = Vec::new();
    planted.cluster.site.bare.with_state(&mut |state| {
        let marked =
            state.outboxes().iter().filter(|(_, outbox)| format!("{outbox:?}").contains(MARKER));
        alerted = marked.map(|(channel, _)| channel.to_string()).collect();
    });
    assert_eq!(alerted, ["sales::etl", "sales::etl_zebra"]);
}
