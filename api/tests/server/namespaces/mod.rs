//! Namespaces: isolation on every route, roles, and the resolution of names.

mod markers;
mod replay;
mod roles;
mod selection;

use std::sync::Arc;

use quorate_api::AuthMode;
use quorate_model::{Grant, KeyId, Role};
use serde_json::{Value, json};

use crate::access::{OWN, site};
use crate::site::{Answer, Site};

/// The query of each way to select a namespace.
const SELECTIONS: [&str; 5] =
    ["", "namespace=default", "namespace=*", "namespace=hr", "namespace=sales"];

/// A cluster with the namespaces `sales` and `hr`.
struct Cluster {
    site: Site,
    /// The session of an admin of `sales`, who has no other role.
    owner: String,
}

fn with_query(target: &str, query: &str) -> String {
    format!("{target}{}{query}", if target.contains('?') { '&' } else { '?' })
}

fn is_refused(answer: &Answer) -> bool {
    [403, 404].contains(&answer.status.as_u16())
}

impl Cluster {
    async fn new() -> Self {
        let site = site();
        site.bare.has_secret_key(KeyId(1));
        let mut cluster = Self { site, owner: String::new() };
        cluster.ok(OWN, "POST /v1/cluster/upgrade/finalize", json!({})).await;
        for name in ["sales", "hr"] {
            cluster.ok(OWN, "POST /v1/namespaces", json!({"name": name})).await;
        }
        cluster.owner = cluster.member("owners", &[("sales", Role::Admin)]).await;
        cluster
    }

    /// Sends a request such as `GET /v1/runs`.
    async fn ask(&self, token: &str, request: &str, body: Value) -> Answer {
        let (method, target) = request.split_once(' ').unwrap();
        self.site.with(token, method.parse().unwrap(), target, &body).await
    }

    async fn ok(&self, token: &str, request: &str, body: Value) -> Value {
        let answer = self.ask(token, request, body).await;
        assert!(answer.status.is_success(), "{request}: {}", answer.text);
        answer.is(answer.status.as_u16())
    }

    async fn get(&self, token: &str, target: &str) -> Answer {
        self.ask(token, &format!("GET {target}"), Value::Null).await
    }

    /// Returns one field of each item of a list.
    async fn column(&self, token: &str, target: &str, field: &str) -> Vec<Value> {
        let page = self.get(token, target).await.is(200);
        page["items"].as_array().unwrap().iter().map(|item| item[field].clone()).collect()
    }

    async fn token(&self, body: Value) -> String {
        self.ok(OWN, "POST /v1/tokens", body).await["token"].as_str().unwrap().to_owned()
    }

    /// Signs in a person whose only roles come from a group.
    async fn member(&self, group: &str, roles: &[(&str, Role)]) -> String {
        for (namespace, role) in roles {
            let request = format!("PUT /v1/namespaces/{namespace}/members/group:{group}");
            self.ok(OWN, &request, json!({"role": role})).await;
        }
        self.site.oidc_session(group, Grant::without_role(vec![group.to_owned()]))
    }

    /// Returns the name and token of every kind of caller without a role in `sales`.
    async fn outsiders(&self) -> Vec<(String, String)> {
        let person = self.member("outsider", &[("hr", Role::Admin)]).await;
        let mut all = vec![("oidc:outsider".to_owned(), person)];
        // The pattern is a prefix of every full name in `sales`.
        let mut tokens = vec![json!({"name": "outsider", "role": "author", "readable": ["s*"]})];
        for role in Role::ALL {
            tokens.push(json!({"name": format!("hr::outsider-{role}"), "role": role}));
            if role != Role::Admin {
                tokens.push(json!({"name": format!("outsider-{role}"), "role": role}));
            }
        }
        for body in tokens {
            all.push((body["name"].as_str().unwrap().to_owned(), self.token(body).await));
        }
        all
    }

    /// Asserts that the log has accepted no command from an outsider.
    async fn assert_outsiders_changed_nothing(&self) {
        let page = self.get(OWN, "/v1/audit?namespace=*&limit=1000").await.is(200);
        assert!(page["next_page_token"].is_null());
        for record in page["items"].as_array().unwrap() {
            let is_outsider = record["who"].as_str().unwrap().contains("outsider");
            assert!(!is_outsider || record["verb"] == "refuse", "{record}");
        }
    }

    /// Returns the same cluster without authentication, for the helpers that send no token.
    fn open(&self) -> Site {
        let bare = Arc::clone(&self.site.bare);
        Site { router: quorate_api::router(Arc::clone(&bare) as _, AuthMode::Open), bare }
    }
}
