//! The selected namespace: names, lists and idempotency keys.

use axum::http::Method;
use quorate_api::ROUTES;
use quorate_api::client::Client;
use quorate_model::Role;
use serde_json::json;

use super::Cluster;
use crate::access::{OWN, nowhere};

#[tokio::test]
async fn bare_names_resolve_in_the_selection_and_full_names_anywhere() {
    let cluster = Cluster::new().await;
    for (target, stored) in [
        ("etl?namespace=sales", "sales::etl"),
        ("hr::etl?namespace=sales", "hr::etl"),
        ("default::etl?namespace=sales", "etl"),
    ] {
        let file = json!({"name": "etl", "description": stored, "run": "env"});
        assert_eq!(
            cluster.ask(OWN, &format!("PUT /v1/workflows/{target}"), file).await.is(201)["name"],
            stored
        );
        assert_eq!(
            cluster.get(OWN, &format!("/v1/workflows/{stored}")).await.is(200)["description"],
            stored
        );
    }
    cluster.ok(OWN, "DELETE /v1/workflows/etl?namespace=hr", json!({})).await;
    assert_eq!(
        cluster.column(OWN, "/v1/workflows?namespace=*", "name").await,
        ["etl", "sales::etl"]
    );
    let open = cluster.open();
    for (query, name) in [("", "sales::etl"), ("?namespace=default", "etl")] {
        let path = format!("/v1/workflows/etl{query}");
        let answer = open.send(Method::GET, &path, &[("quorate-namespace", "%73ales")], "").await;
        assert_eq!(answer.is(200)["name"], name);
    }
}

#[tokio::test]
async fn invalid_selections_and_misplaced_full_names_are_refused() {
    let cluster = Cluster::new().await;
    for query in ["", "a::b", "..", "hr&namespace=sales"] {
        cluster.get(OWN, &format!("/v1/runs?namespace={query}")).await.refused(400, "bad-query");
    }
    cluster.get(OWN, "/v1/runs?namespace=slaes").await.refused(404, "no-such-namespace");
    let scheduled = "019ab000-0000-8000-8000-000000000001";
    for (path, body) in [
        ("runs", json!({"workflow": "run: env", "labels": {"hr::a": "b"}})),
        ("runs", json!({"workflow": "run: env", "vars": {"hr::a": "b"}})),
        ("runs", json!({"workflow": "run: env", "run_id": scheduled})),
        ("users", json!({"name": "hr::ann", "password": "correct horse", "role": "viewer"})),
        ("worker-credentials", json!({"name": "hr::edge"})),
    ] {
        cluster.ask(OWN, &format!("POST /v1/{path}"), body).await.refused(422, "validation");
    }
}

#[tokio::test]
async fn each_namespace_has_its_own_idempotency_keys() {
    let open = Cluster::new().await.open();
    for is_replayed in [false, true] {
        for namespace in ["default", "sales", "hr"] {
            let headers = [("quorate-namespace", namespace), ("idempotency-key", "nightly")];
            let answer = open.send(Method::POST, "/v1/runs", &headers, "run: env").await;
            answer.is(201);
            assert_eq!(answer.header("idempotency-replayed").is_some(), is_replayed, "{namespace}");
        }
    }
    assert_eq!(open.bare.live_runs(), 3);
}

#[tokio::test]
async fn old_tokens_keep_every_route_of_their_role() {
    let cluster = Cluster::new().await;
    for role in [Role::Viewer, Role::Operator, Role::Author] {
        let bearer = format!("Bearer {}", cluster.site.token(role.text(), role, None));
        for route in ROUTES {
            let (method, path) =
                (route.method.to_uppercase().parse().unwrap(), nowhere(route.path));
            let answer = cluster.site.open(method, &path, &[("authorization", &bearer)], "").await;
            assert_eq!(
                answer.status() == 403,
                route.role > Some(role),
                "{role}: {}",
                route.operation_id
            );
        }
    }
}

#[tokio::test]
async fn client_keeps_a_unicode_selection() {
    let cluster = Cluster::new().await;
    let address = cluster.site.listen().await.to_string();
    let client = Client::new([address]).unwrap().with_namespace("销售".parse().unwrap());
    let client = client.with_token(OWN).unwrap();
    client.create_namespace(client.namespace(), &Default::default()).await.unwrap();
    let request = serde_json::from_value(json!({"name": "ci", "role": "viewer"})).unwrap();
    assert_eq!(client.create_token(&request, &json!({})).await.unwrap().name.as_str(), "销售::ci");
    let client = client.with_namespace(Default::default());
    assert!(client.tokens().await.unwrap().is_empty());
    assert_eq!(client.with_all_namespaces().tokens().await.unwrap().len(), 1);
}

#[tokio::test]
async fn dependent_in_another_namespace_stays_out_of_backfills_and_old_responses() {
    let cluster = Cluster::new().await;
    let author = cluster.site.token("ann", Role::Author, None);
    cluster
        .ok(OWN, "POST /v1/namespaces/default/grants", json!({"to": "sales", "access": "wait"}))
        .await;
    cluster.ok(OWN, "PUT /v1/workflows/up", json!({"schedule": "0 0 * * *", "run": "env"})).await;
    let waits = json!({"schedule": "0 0 * * *", "tasks": [{"id": "a", "wait": {"workflow": "default::up"}}]});
    for name in ["down", "sales::down"] {
        cluster.ok(OWN, &format!("PUT /v1/workflows/{name}"), waits.clone()).await;
    }
    let day = "2024-01-01";
    for (request, body) in [
        ("GET /v1/workflows/up/dependents", json!({})),
        ("GET /v1/dependencies", json!({})),
        (
            "POST /v1/backfills?dry_run=true",
            json!({"schedule": "up", "from": day, "to": day, "dependents": true}),
        ),
        (
            "POST /v1/workflows/up/repairs",
            json!({"from": day, "to": day, "downstream": true, "dry_run": true}),
        ),
    ] {
        for token in [OWN, author.as_str()] {
            let text = cluster.ok(token, request, body.clone()).await.to_string();
            assert!(text.contains("down") && !text.contains("sales"), "{request}: {text}");
        }
    }
    let preview = json!({"workflow": waits, "dry_run": true});
    cluster.ok(&cluster.owner, "POST /v1/runs?namespace=sales&save=false", preview).await;
    let stated = "/v1/workflows/up/dependents?namespace=default";
    assert_eq!(cluster.column(OWN, stated, "workflow").await, ["down", "sales::down"]);
    assert_eq!(cluster.column(&author, stated, "workflow").await, ["down"]);
}
