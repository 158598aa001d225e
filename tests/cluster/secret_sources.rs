//! A secret whose source only some nodes can read.

use std::fs;
use std::time::Duration;

use serde_json::json;

use crate::harness::cluster::folder;
use crate::harness::{Cluster, Options, Request, until};

#[test]
fn leader_without_its_secrets_folder_hands_over() {
    let folder = folder();
    let pattern = folder.path().join("secrets-{}").display().to_string();
    let env = vec![("QUORATE_SECRETS_DIR".to_owned(), pattern.clone())];
    let cluster = Cluster::start_in(folder, 3, &Options { env, ..Options::default() });
    let leader = cluster.await_leader();
    for (_, node) in cluster.nodes.iter().enumerate().filter(|(at, _)| *at != leader) {
        let own = format!("{}/default", pattern.replace("{}", &node.setup.name));
        fs::create_dir_all(&own).unwrap();
        fs::write(format!("{own}/pw"), "hunter2").unwrap();
    }
    let request = Request::new("PUT", "/v1/secrets/PW/source").json(&json!({"from": "file:pw"}));
    let response = cluster.client.request(&request);
    assert!(response.is_ok(), "{}", response.text());
    let run = cluster.client.submit("- {id: use, secrets: [PW], run: 'test $PW = hunter2'}");
    until(Duration::from_secs(120), "the task runs", || {
        (cluster.client.run(&run)["state"] == "succeeded").then_some(())
    });
}
