//! Roles of users, groups and tokens in namespaces.

use axum::body::to_bytes;
use axum::http::Method;
use quorate_api::backend::Backend as _;
use quorate_model::command::{RegisterWithCredential, RegisterWorker};
use quorate_model::workflow::Resources;
use quorate_model::{Command, Containment, DurationMs, Grant, Role};
use serde_json::json;

use super::Cluster;
use crate::access::OWN;
use crate::site::SOON;

#[tokio::test]
async fn namespace_admin_cannot_widen_its_own_rights() {
    let cluster = Cluster::new().await;
    let made = cluster
        .ok(
            &cluster.owner,
            "POST /v1/tokens?namespace=sales",
            json!({"name": "ci", "role": "admin"}),
        )
        .await;
    let token = made["token"].as_str().unwrap();
    let me = json!({"name": "sales::ci", "role": "viewer", "no_role": true, "namespaces": {"sales": "admin"}});
    assert_eq!(cluster.get(token, "/v1/auth/me").await.is(200), me);
    for (request, body, status) in [
        ("PATCH /v1/namespaces/sales", json!({"weight": 9}), 403),
        ("PATCH /v1/namespaces/sales", json!({"quotas": {"slots": null}}), 403),
        ("DELETE /v1/namespaces/sales", json!({}), 403),
        ("PUT /v1/channels/sales::a", json!({"kind": "script"}), 403),
        ("POST /v1/tokens", json!({"name": "a", "role": "admin"}), 403),
        ("POST /v1/tokens", json!({"name": "a", "role": "admin", "namespaces": ["sales"]}), 403),
        ("POST /v1/tokens?namespace=sales", json!({"name": "default::a", "role": "admin"}), 403),
        (
            "POST /v1/tokens",
            json!({"name": "sales::a", "role": "viewer", "namespaces": ["hr"]}),
            422,
        ),
        (
            "POST /v1/tokens",
            json!({"name": "sales::a", "role": "viewer", "readable": ["hr::*"]}),
            422,
        ),
    ] {
        cluster.ask(token, request, body).await.is(status);
    }
    assert_eq!(cluster.column(token, "/v1/tokens?namespace=*", "name").await, ["sales::ci"]);
    assert_eq!(cluster.column(token, "/v1/namespaces", "name").await, ["sales"]);
    let root = json!({"role": "admin"});
    cluster.ask(OWN, "PUT /v1/namespaces/default/members/group:a", root).await.is(422);
}

#[tokio::test]
async fn membership_applies_to_an_open_session_and_its_streams() {
    let cluster = Cluster::new().await;
    let ann = cluster.site.user("ann", json!({"role": "admin", "no_role": true})).await;
    cluster.get(&ann, "/v1/auth/me").await.is(200);
    for path in ["/v1/workers", "/v1/users", "/v1/runs?namespace=*", "/v1/runs?namespace=sales"] {
        cluster.get(&ann, path).await.refused(403, "forbidden");
    }
    let (member, role) = ("/v1/namespaces/sales/members/user:ann", json!({"role": "author"}));
    cluster
        .ask(&cluster.owner, &format!("PUT {member}e"), role.clone())
        .await
        .refused(404, "no-such-user");
    cluster.ok(&cluster.owner, &format!("PUT {member}"), role).await;
    cluster.ok(&ann, "PUT /v1/secrets/sales::KEY", json!({"value": "hunter2"})).await;
    assert!(cluster.get(&ann, "/v1/runs").await.text.contains("select sales with --namespace"));

    let bearer = format!("Bearer {ann}");
    let stream = cluster
        .site
        .open(Method::GET, "/v1/events?namespace=sales", &[("authorization", &bearer)], "")
        .await;
    assert_eq!(stream.status(), 200);
    cluster.ok(&cluster.owner, &format!("DELETE {member}"), json!({})).await;
    cluster.get(&ann, "/v1/secrets/sales::KEY").await.refused(403, "forbidden");
    let rest = tokio::time::timeout(SOON, to_bytes(stream.into_body(), usize::MAX)).await;
    assert!(rest.unwrap().is_err());
}

#[tokio::test]
async fn patterns_limit_a_token_everywhere_and_a_person_only_in_default() {
    let cluster = Cluster::new().await;
    let token =
        json!({"name": "ci", "role": "author", "readable": ["a*"], "namespaces": ["sales", "hr"]});
    let token = cluster.token(token).await;
    let (readable, groups) = (vec!["a*".parse().unwrap()], vec!["owners".to_owned()]);
    let person = cluster
        .site
        .oidc_session("ann", Grant { role: Role::Author, readable, groups, ..Grant::default() });
    for (caller, allowed) in
        [(token, &["hr::a", "sales::a"][..]), (person, &["a", "sales::a", "sales::b"])]
    {
        for name in ["a", "b", "hr::a", "hr::b", "sales::a", "sales::b"] {
            let (request, file) = (format!("PUT /v1/workflows/{name}"), json!({"run": "env"}));
            cluster.ok(OWN, &request, file.clone()).await;
            cluster.ask(&caller, &request, file).await.is(if allowed.contains(&name) {
                200
            } else {
                403
            });
        }
        assert_eq!(cluster.column(&caller, "/v1/workflows?namespace=*", "name").await, allowed);
    }
}

#[tokio::test]
async fn admin_of_another_namespace_is_no_approver() {
    let cluster = Cluster::new().await;
    let other = cluster.member("other", &[("sales", Role::Operator), ("hr", Role::Admin)]).await;
    let boss = cluster.token(json!({"name": "sales::boss", "role": "operator"})).await;
    let file = "{name: pay, tasks: [{id: ok, approval: {message: m, approvers: [boss]}}, {id: pay, needs: ok, run: env}]}";
    for approver in [&boss, &cluster.owner] {
        let run = cluster.ok(OWN, "POST /v1/runs?namespace=sales", json!({"workflow": file})).await;
        cluster.site.bare.decide();
        let task = format!("POST /v1/runs/{}/tasks/ok", run["id"].as_str().unwrap());
        for action in ["approve", "mark-success"] {
            cluster.ask(&other, &format!("{task}/{action}?namespace=hr"), json!({})).await.is(403);
        }
        cluster.ok(approver, &format!("{task}/approve"), json!({})).await;
    }
    let start = "POST /v1/workflows/sales::pay/runs?namespace=hr";
    cluster.ask(&other, start, json!({"from": "pay"})).await.is(403);
    cluster.ok(&other, start, json!({})).await;
}

#[tokio::test]
async fn new_namespace_inherits_nothing_from_a_deleted_one() {
    let cluster = Cluster::new().await;
    let token = cluster.token(json!({"name": "sales::ci", "role": "admin"})).await;
    cluster.ok(OWN, "DELETE /v1/namespaces/sales", json!({})).await;

    cluster.ok(OWN, "POST /v1/namespaces", json!({"name": "sales"})).await;
    cluster.get(&token, "/v1/namespaces/sales").await.is(401);
    cluster.get(&cluster.owner, "/v1/namespaces/sales").await.is(403);
    let heir = cluster.member("heirs", &[("sales", Role::Admin)]).await;
    let subjects = cluster.column(&heir, "/v1/audit?namespace=sales", "subject").await;
    assert_eq!(subjects.len(), 2, "{subjects:?}");
}

#[tokio::test]
async fn viewer_role_adds_no_way_to_start_a_run() {
    let cluster = Cluster::new().await;
    cluster.member("staff", &[("sales", Role::Viewer)]).await;
    // The group mapping gives this to an author of `own-*` who is also a viewer of everything.
    let [workflows, readable] = ["own-*", "default::*"].map(|text| vec![text.parse().unwrap()]);
    let grant = Grant { role: Role::Author, workflows, readable, groups: vec!["staff".into()] };
    let ann = cluster.site.oidc_session("ann", grant);
    for (name, status) in [("pay", 403), ("sales::pay", 403), ("own-pay", 201)] {
        cluster.ok(OWN, &format!("PUT /v1/workflows/{name}"), json!({"run": "env"})).await;
        cluster.get(&ann, &format!("/v1/workflows/{name}")).await.is(200);
        cluster.ask(&ann, &format!("POST /v1/workflows/{name}/runs"), json!({})).await.is(status);
        let call = json!({"name": "own-call", "tasks": [{"id": "a", "workflow": name}]});
        cluster.ask(&ann, "POST /v1/runs", json!({"workflow": call})).await.is(status);
    }
    assert_eq!(cluster.site.bare.live_runs(), 2);
    for path in ["/v1/auth/me", "/v1/sessions", "/metrics"] {
        let answer = cluster.get(&ann, path).await;
        assert!(
            answer.status == 200 && !answer.text.contains("default::"),
            "{path}: {}",
            answer.text
        );
    }
}

#[tokio::test]
async fn reserved_worker_is_drained_only_by_its_namespace() {
    let cluster = Cluster::new().await;
    let (bare, mut id) = (&cluster.site.bare, None);
    cluster
        .ok(OWN, "POST /v1/worker-credentials", json!({"name": "edge", "namespaces": ["sales"]}))
        .await;
    bare.with_state(&mut |state| {
        id = state.worker_credentials().get("edge").map(|it| it.verifier.id)
    });
    let register = RegisterWorker {
        last: None,
        name: "w".parse().unwrap(),
        labels: Default::default(),
        slots: 1,
        resources: Resources { cpu_millis: 1_000, memory_bytes: 1 << 30 },
        containment: Containment::Pidns,
        lease: DurationMs(10_000),
        kinds: Default::default(),
    };
    let (credential, id) = ("edge".parse().unwrap(), id.unwrap());
    bare.commit(Command::RegisterWithCredential(RegisterWithCredential {
        credential,
        id,
        register,
    }));
    let drain = format!("POST /v1/workers/{}/drain", bare.applied());
    for (_, token) in cluster.outsiders().await {
        cluster.ask(&token, &drain, json!({})).await.is(403);
    }
    cluster.ok(&cluster.owner, &drain, json!({})).await;
}
