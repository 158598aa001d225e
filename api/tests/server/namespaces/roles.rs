//! Roles of users, groups and tokens in namespaces.

use axum::body::to_bytes;
use axum::http::Method;
use quorate_model::command::ForgetNamespace;
use quorate_model::{Command, Grant, Role};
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
    let purged = ForgetNamespace { name: "sales".parse().unwrap() };
    cluster.site.bare.commit(Command::ForgetNamespace(purged));
    cluster.ok(OWN, "POST /v1/namespaces", json!({"name": "sales"})).await;
    cluster.get(&token, "/v1/namespaces/sales").await.is(401);
    cluster.get(&cluster.owner, "/v1/namespaces/sales").await.is(403);
    let heir = cluster.member("heirs", &[("sales", Role::Admin)]).await;
    let subjects = cluster.column(&heir, "/v1/audit?namespace=sales", "subject").await;
    assert_eq!(subjects.len(), 2, "{subjects:?}");
}
