//! What the log masks, or git does not track, a viewer cannot read elsewhere.

use std::fs;
use std::path::Path;

use quorate_api::{CONSOLE_ROUTES, ROUTES};
use quorate_test_support::environment::binary;
use quorate_test_support::http::Request;
use serde_json::Value;

use crate::site::{Site, ok};
use crate::user::{Running, Server, User, until};

const MARKER: &str = "marker-8Hq2";

/// A cluster with tokens, and a standalone worker. The commands start with a role's token.
struct Team {
    user: User,
    server: Server,
    worker: Running,
    admin: String,
}

impl Team {
    fn new() -> Self {
        let mut user = User::new();
        let home = user.home.path().display().to_string();
        user.run(&format!("quorate secret new-key {home}/keys")).exits(0);
        let flags = ["--secret-keys", &format!("{home}/keys"), "--http-allow", "127.0.0.0/8"];
        let (server, admin) = Server::strict_with_flags(&mut user, &flags);
        let worker = Self::start_worker(&user, &server);
        Self { user, server, worker, admin: format!("quorate --token {admin}") }
    }

    fn start_worker(user: &User, server: &Server) -> Running {
        let (home, address) = (user.home.path().display(), &server.url);
        user.spawn(&format!(
            "quorate worker --server {address} --cluster-key {home}/strict/cluster.key \
             --data {home}/w --http-allow 127.0.0.0/8"
        ))
    }

    fn token(&self, role: &str) -> String {
        self.user.run(&format!("{} token create {role} --role {role}", self.admin)).exits(0).word()
    }

    fn set(&self, command: &str, value: &str) {
        self.user.run_with_stdin(&format!("{} {command}", self.admin), value).exits(0);
    }
}

#[test]
fn project_files_and_artifacts_with_a_secret_are_for_authors() {
    let team = Team::new();
    let Team { user, admin, .. } = &team;
    let [viewer, operator, author] = ["viewer", "operator", "author"]
        .map(|role| format!("quorate --token {}", team.token(role)));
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
    let stored: Value = serde_json::from_str(&stored).unwrap();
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
    let to = user.home.path().join("got");
    user.run(&format!("{viewer} artifacts get {run} --to {}", to.display())).exits(8);
    assert_eq!(fs::read_to_string(to.join("write/plain.txt")).unwrap(), "fine\n");
    let previews = user.run(&format!("{viewer} api /v1/runs/{run}/tasks/raise/previews")).exits(0);
    assert!(!previews.out.contains(MARKER), "{previews:?}");
}

/// Every task tries to show what it has got. `tests/engines` checks the kinds that need an engine.
const LEAKY: &str = r#"
files: [.]
decide_early: false
tasks:
  - id: script
    secrets: [KEY]
    connections: [api]
    artifacts: [keys.csv]
    run: |
      env; grep -r password . || true
      printf 'key\n%s\n' "$KEY" | tee keys.csv
      echo "::detail $KEY"; echo "::label key=$KEY"
  - id: copier
    needs: script
    inputs: script
    artifacts: [copied.csv]
    run: tee copied.csv < keys.csv
  - {id: output, secrets: [KEY], run: 'echo "::output key=$KEY"'}
  - id: fetch
    api_access: true
    artifacts: [fetched.json]
    run: |
      quorate variable get token
      quorate api '/v1/connections/api?reveal=true' | tee fetched.json
  - {id: fetch_output, api_access: true, run: 'echo "key=$(quorate variable get token)" > $QUORATE_OUTPUT'}
  - {id: http, http: {connection: api, path: /echo, headers: {x-key: "${{ secrets.KEY }}"}}}
  - {id: http_error, http: {connection: api, path: "/fail?key=${{ secrets.KEY }}"}}
  - id: sql
    sql: {connection: db, query: "select :key as key", params: {key: "${{ secrets.KEY }}"}}
  - id: copy
    artifacts: [rows.csv]
    copy:
      from: {connection: db, query: "select :key as key"}
      to: {csv: rows.csv}
      params: {key: "${{ secrets.KEY }}"}
  - {id: sensor, wait: {http: {connection: api, path: /echo}}}
  - {id: template, uses: ./show.yaml, with: {text: "${{ secrets.KEY }}"}}
  - {id: child, workflow: child}
  - {id: choose, switch: [{when: "true", then: join}]}
  - {id: join, needs: choose, noop: true}
  - {id: ask, approval: {message: "Go on?", timeout: 1s}}
hooks:
  failure: {secrets: [KEY], run: echo "$KEY"}
"#;

fn contains(bytes: &[u8], text: &str) -> bool {
    bytes.windows(text.len()).any(|part| part == text.as_bytes())
}

/// Fills the parameters of a route with every combination of their values.
fn expand(path: &str, values: &[(&str, Vec<String>)]) -> Vec<String> {
    let Some((before, rest)) = path.split_once('{') else { return vec![path.to_owned()] };
    let (name, after) = rest.split_once('}').unwrap();
    let found = values.iter().filter(|(known, _)| *known == name).flat_map(|(_, all)| all);
    found.flat_map(|value| expand(&format!("{before}{value}{after}"), values)).collect()
}

/// Puts the marker in every kind of credential, and returns a finished run that has used them.
fn plant(team: &Team) -> String {
    let Team { user, admin, .. } = team;
    let site = Site::start(|request| match request.path.as_str() {
        "/echo" => ok(&format!("{request:?}")),
        _ => (500, Vec::new(), format!("{request:?}")),
    });
    let home = user.home.path().display();
    let extra = user.file("extra.json", &format!(r#"{{"api_key": "{MARKER}-extra"}}"#));
    let connection = format!("connection set api {} --password-stdin", site.url(""));
    team.set(&format!("{connection} --extra-file {extra}"), &format!("{MARKER}-password"));
    team.set("connection set db sqlite::memory:", "");
    team.set("secret set KEY", &format!("{MARKER}-secret"));
    team.set("secret set SECRET_VAR_token", &format!("{MARKER}-variable"));
    team.set("variable set plain visible-Zt4k", "");
    let url = site.url(&format!("/hook/{MARKER}-channel"));
    team.set(&format!("channel set ops webhook url={url} header.x-key={MARKER}-header"), "");
    user.run(&format!("{admin} channel test ops")).exits(1);
    assert_eq!(site.count("POST", &format!("/hook/{MARKER}-channel")), 1);

    fs::create_dir(user.home.path().join("repo")).unwrap();
    user.file("repo/leaky.quorate.yaml", &LEAKY.replace("quorate", binary().to_str().unwrap()));
    user.file("repo/child.quorate.yaml", "secrets: [KEY]\nrun: echo $KEY");
    let show = "kind: template\ninputs: {text: {type: string}}\nrun: echo $INPUT_TEXT";
    user.file("repo/show.yaml", show);
    for arguments in [&["init"][..], &["add", "."]] {
        let git = user.program("git").current_dir(format!("{home}/repo")).args(arguments).output();
        assert!(git.unwrap().status.success());
    }
    user.file("repo/untracked.toml", &format!("password = '{MARKER}-untracked'"));
    user.run(&format!("{admin} apply {home}/repo")).exits(0);
    user.run(&format!("{admin} submit leaky --wait -q")).exits(3).word()
}

#[test]
fn no_route_page_or_backup_shows_a_credential() {
    let team = Team::new();
    let (Team { user, admin, server, .. }, run) = (&team, plant(&team));
    let home = user.home.path().display();
    let token = team.token("viewer");
    let address = server.url.trim_start_matches("http://").parse().unwrap();
    let form =
        Request::post("/sign-in").header("content-type", "application/x-www-form-urlencoded");
    let welcome = form.body(format!("token={token}")).send(address).unwrap();
    let cookie = welcome.header("set-cookie").unwrap().split(';').next().unwrap();
    let get = |path: &str| {
        let request = Request::get(path).header("authorization", format!("Bearer {token}"));
        request.header("cookie", cookie).send(address).unwrap()
    };
    let listed = |path: &str, field: &str| {
        let items = get(path).json()["items"].as_array().unwrap().clone();
        Vec::from_iter(items.iter().map(|item| item[field].as_str().unwrap().to_owned()))
    };
    for task in ["script", "copier", "fetch", "template"] {
        let log = get(&format!("/v1/runs/{run}/tasks/{task}/attempts/1/log")).text();
        assert!(log.contains("***"), "{task} has not printed a secret: {log}");
    }
    let mut paths = listed(&format!("/v1/runs/{run}/artifacts"), "path");
    assert!(paths.len() >= 4, "{paths:?}");
    paths.push("untracked.toml".to_owned());
    let words = |text: &str| Vec::from_iter(text.split(' ').map(str::to_owned));
    let bundle = get("/v1/workflows/leaky").json()["bundle"].as_str().unwrap().to_owned();
    let values = [
        ("run", listed("/v1/runs", "id")),
        ("task", [listed(&format!("/v1/runs/{run}/tasks"), "id"), words("main")].concat()),
        ("name", words("leaky child api db ops KEY SECRET_VAR_token token plain")),
        ("*path", paths),
        ("bundle", vec![bundle]),
        ("attempt", words("1")),
        ("version", words("1")),
        ("worker", words("w1")),
        ("namespace", words("default")),
    ];
    let routes = ROUTES.iter().map(|route| (route.method, route.path));
    let routes =
        routes.chain(CONSOLE_ROUTES.iter().copied()).filter(|(method, _)| *method == "get");
    // These stream without an end.
    let routes = routes.filter(|(_, path)| !["/bell", "/v1/events"].contains(path));
    let mut read = 0;
    for path in routes.flat_map(|(_, path)| expand(path, &values)) {
        let response = get(&path);
        assert!(!response.text().contains(MARKER), "{path}: {}", response.text());
        read += usize::from(response.is_ok());
    }
    assert!(read > 200, "only {read} requests were answered");
    assert!(get(&format!("/runs/{run}/tasks/script")).text().contains("***"));

    user.run(&format!("{admin} snapshot save {home}/backup")).exits(0);
    let backup = fs::read(user.home.path().join("backup")).unwrap();
    assert!(contains(&backup, "visible-Zt4k") && !contains(&backup, MARKER));
}

#[test]
fn fetched_secret_stays_masked_under_the_next_agent() {
    let mut team = Team::new();
    team.set("secret set SECRET_VAR_token", MARKER);
    let [fetched, go] = ["fetched", "go"].map(|name| team.user.home.path().join(name));
    let script = format!(
        "key=$({} variable get token); touch {}; until [ -e {} ]; do sleep 0.05; done; \
         echo later $key",
        binary().display(),
        fetched.display(),
        go.display()
    );
    let file = team.user.file("w.yaml", &format!("api_access: true\nrun: '{script}'"));
    let admin = &team.admin;
    let run = team.user.run(&format!("{admin} submit {file} -q")).exits(0).word();
    until("the task has the secret", || Path::exists(&fetched).then_some(()));
    let folder = team.user.home.path().join("w");
    let found = team.user.program("grep").args(["-r", MARKER]).arg(folder).output().unwrap();
    assert_eq!(found.status.code(), Some(1), "{found:?}");
    team.worker.signal("KILL");
    team.worker.status();
    team.worker = Team::start_worker(&team.user, &team.server);
    fs::write(go, "").unwrap();
    team.user.run(&format!("{admin} wait {run}")).exits(0);
    team.user.run(&format!("{admin} logs {run}")).exits(0).prints("later ***");
}

#[test]
fn rotation_covers_the_credentials_of_channels() {
    let team = Team::new();
    let site = Site::start(|_| ok(""));
    team.set(&format!("channel set ops webhook url={}", site.url("/hook/token")), "");
    let keys = team.user.home.path().join("keys");
    team.set(&format!("secret new-key {}", keys.display()), "");
    team.set("secret rotate", "");
    let both = fs::read_to_string(&keys).unwrap();
    fs::write(&keys, both.lines().next().unwrap()).unwrap();
    team.user.run(&format!("{} secret keys", team.admin)).exits(0).prints("held");
    team.set("channel test ops", "");
    assert_eq!(site.count("POST", "/hook/token"), 1);
}
