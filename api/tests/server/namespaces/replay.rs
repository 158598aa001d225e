//! Replays a valid request for every route in `sales`. Outsiders try each request first, while it
//! would still succeed, so only authorization can refuse them.

use std::collections::BTreeSet;

use quorate_api::{ROUTES, Route};
use quorate_model::Role;
use quorate_test_exchange::{Ask, Play, Step, route};

use super::{Cluster, SELECTIONS, is_refused, with_query};
use crate::access::OWN;
use crate::site::Answer;

/// The resources of the cluster itself. The test treats every other as part of a namespace.
const OF_CLUSTER: [&str; 11] = [
    "",
    "auth",
    "cluster",
    "demand",
    "openapi.json",
    "schema",
    "sessions",
    "users",
    "version",
    "worker-credentials",
    "workers",
];

/// The operations on a namespace that its own admin may not perform.
const FOR_CLUSTER_ADMINS: [&str; 5] = [
    "delete_namespace",
    "list_namespace_objects",
    "put_namespace_vault_path",
    "put_namespace_workers",
    "put_share",
];

/// The fake backend signs with the reversed name of the secret, here `sales::HOOK`.
const SIGNATURE: &str = "sha256=4b4f4f483a3a73656c6173";

fn is_owned(route: &Route) -> bool {
    route.path != "/v1/namespaces"
        && !OF_CLUSTER.contains(&route.path.split('/').nth(2).unwrap_or_default())
}

/// Returns every way to aim a request at `sales`.
fn spellings(ask: &Ask) -> Vec<String> {
    let template = route(ask).path;
    let mut words: Vec<String> = ask.target.split('/').map(str::to_owned).collect();
    for (word, known) in words.iter_mut().zip(template.split('/')) {
        if ["{name}", "{schedule}"].contains(&known) {
            word.insert_str(0, "sales::");
        }
    }
    let mut all = vec![with_query(&ask.target, "namespace=sales")];
    if template.contains('{') || template.starts_with("/v1/bulk/runs") {
        all.extend(SELECTIONS[..4].iter().map(|query| with_query(&words.join("/"), query)));
    }
    all
}

impl Cluster {
    async fn replay(&self, token: &str, ask: &Ask, target: &str) -> Answer {
        let bearer = format!("Bearer {token}");
        let mut headers =
            vec![("authorization", bearer.as_str()), ("content-type", "application/json")];
        headers.extend(ask.is_signed.then_some(("x-hub-signature-256", SIGNATURE)));
        let (method, body) = (ask.method.parse().unwrap(), ask.body.clone().unwrap_or_default());
        if ask.target != "/v1/events" {
            return self.site.send(method, target, &headers, body).await;
        }
        let (head, _endless) = self.site.open(method, target, &headers, body).await.into_parts();
        Answer { status: head.status, headers: head.headers, text: String::new() }
    }

    async fn assert_refused(&self, (who, token): &(String, String), ask: &Ask) {
        for target in spellings(ask) {
            let answer = self.replay(token, ask, &target).await;
            let is_each_refused = || {
                let items = answer.json()["items"].as_array().cloned().unwrap_or_default();
                !items.is_empty() && items.iter().all(|item| item["outcome"] != "done")
            };
            let is_refused =
                is_refused(&answer) || (target.starts_with("/v1/bulk/runs") && is_each_refused());
            assert!(is_refused, "{who}: {} {target}: {}", ask.method, answer.text);
        }
    }
}

#[tokio::test]
async fn demand_of_one_namespace_needs_a_role_in_it() {
    let cluster = Cluster::new().await;
    let token = cluster.member("reader", &[("hr", Role::Viewer)]).await;
    let bearer = format!("Bearer {token}");
    for (namespace, status) in [("hr", 200), ("sales", 403)] {
        let target = format!("/v1/demand?namespaces={namespace}");
        let (method, headers) = ("GET".parse().unwrap(), [("authorization", bearer.as_str())]);
        cluster.site.send(method, &target, &headers, String::new()).await.is(status);
    }
}

#[tokio::test]
async fn every_route_serves_the_owner_and_refuses_every_other_role() {
    let cluster = Cluster::new().await;
    let outsiders = cluster.outsiders().await;
    let reader =
        cluster.member("outsider-reader", &[("sales", Role::Viewer), ("hr", Role::Admin)]).await;
    let reader = ("a viewer who is an admin elsewhere".to_owned(), reader);
    let (open, holder) = (cluster.open(), cluster.site.bare.worker());
    let (mut play, mut served) = (Play::default(), BTreeSet::new());
    for line in Play::lines() {
        let ask = match play.step(line) {
            Step::Ask(ask) => ask,
            Step::Act(words) => {
                open.act(&words, holder).await;
                continue;
            }
        };
        let (route, target) = (route(&ask), with_query(&ask.target, "namespace=sales"));
        let is_privileged = route.role > Some(Role::Viewer);
        // An upload proves that the caller already has the files.
        if is_owned(route) && route.role.is_some() && route.operation_id != "put_bundle" {
            let with_reader = is_privileged && route.operation_id != "patch_bundle";
            for caller in outsiders.iter().chain(with_reader.then_some(&reader)) {
                cluster.assert_refused(caller, &ask).await;
            }
        }
        let is_for_owner = is_owned(route) && !FOR_CLUSTER_ADMINS.contains(&route.operation_id);
        if !is_for_owner && is_privileged {
            let answer = cluster.replay(&cluster.owner, &ask, &target).await;
            assert_eq!(answer.status, 403, "{line}: {}", answer.text);
        }
        // Only a cluster admin can add the first member.
        if route.operation_id == "put_namespace_member" {
            cluster.replay(OWN, &ask, &target).await.is(204);
        }
        let answer =
            cluster.replay(if is_for_owner { &cluster.owner } else { OWN }, &ask, &target).await;
        assert_ne!(answer.status, 403, "{line}: {}", answer.text);
        served.extend(answer.status.is_success().then_some(route.operation_id));
        let (status, body) = (answer.status.as_u16(), answer.text.into());
        play.note(&ask, &quorate_test_exchange::Answer { status, headers: Vec::new(), body });
    }
    let missing: Vec<_> =
        ROUTES.iter().map(|route| route.operation_id).filter(|id| !served.contains(id)).collect();
    assert!(missing.is_empty(), "no request in tests/api/requests succeeded for {missing:?}");
    cluster.assert_outsiders_changed_nothing().await;
}
