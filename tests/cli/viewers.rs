//! What the log masks, or git does not track, a viewer cannot read elsewhere.

use crate::user::{Server, User};

const MARKER: &str = "marker-8Hq2";

#[test]
fn project_files_and_artifacts_with_a_secret_are_for_authors() {
    let mut user = User::new();
    let home = user.home.path().display().to_string();
    user.run(&format!("quorate secret new-key {home}/keys")).exits(0);
    let (server, admin) =
        Server::strict_with_flags(&mut user, &["--secret-keys", &format!("{home}/keys")]);
    let (admin, address) = (format!("quorate --token {admin}"), &server.url);
    let _worker = user.spawn(&format!(
        "quorate worker --server {address} --cluster-key {home}/strict/cluster.key --data {home}/w"
    ));
    let as_role = |role: &str| {
        let token = user.run(&format!("{admin} token create {role} --role {role}")).exits(0).word();
        format!("quorate --token {token}")
    };
    let [viewer, operator, author] = ["viewer", "operator", "author"].map(as_role);
    user.run_with_stdin(&format!("{admin} secret set KEY"), MARKER).exits(0);
    user.run(&format!("{admin} connection set db sqlite::memory:")).exits(0);
    user.file("profiles.yml", &format!("password: {MARKER}"));
    let file = user.file(
        "w.yaml",
        "files: [profiles.yml]
tasks:
  - id: write
    secrets: [KEY]
    artifacts: [out, plain.txt]
    run: |
      mkdir out; echo fine > plain.txt
      (head -c 262140 /dev/zero; echo $KEY) > out/split
      printf %s $KEY | base64 > out/coded
  - {id: raise, sql: {connection: db, query: \"select 'marker-' || '8Hq2'\"}, outputs: {}}",
    );
    let run = user.run(&format!("{author} submit {file} --wait -q")).exits(0).word();
    let stored = user.run(&format!("{viewer} api /v1/workflows/w")).exits(0).out;
    let stored: serde_json::Value = serde_json::from_str(&stored).unwrap();
    let bundle = format!("/v1/bundles/{}", stored["bundle"].as_str().unwrap());
    let artifacts = format!("/v1/runs/{run}/artifacts");
    for path in [
        format!("{bundle}/files/profiles.yml"),
        format!("{bundle}/archive"),
        format!("{artifacts}/out/split"),
        format!("{artifacts}/out/coded"),
        format!("{artifacts}/out/coded?task=write&resolve=true"),
    ] {
        user.run(&format!("{viewer} api {path}")).exits(8);
        user.run(&format!("{operator} api {path}")).exits(8);
        user.run(&format!("{author} api {path}")).exits(0);
    }
    user.run(&format!("{viewer} api {bundle}/files")).exits(0).prints("profiles.yml");
    user.run(&format!("{viewer} api {artifacts}/plain.txt")).exits(0).prints("fine");
    let previews = user.run(&format!("{viewer} api /v1/runs/{run}/tasks/raise/previews")).exits(0);
    assert!(!previews.out.contains(MARKER), "{previews:?}");
}
