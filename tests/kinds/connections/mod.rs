//! Named connections, judged by what the servers and the scripts receive.

#[cfg(feature = "sql")]
mod sql;

use std::fs;
use std::os::unix::fs::PermissionsExt as _;
use std::path::Path;

use quorate_api::encoding::to_base64;
use serde_json::{Value, json};

use crate::site::{Site, ok};
use crate::user::{Ran, Running, Server, User};

/// The part of [`PASSWORD`] that no escaping changes.
const MARKER: &str = "Xmarker7X";

const PASSWORD: &str = " Xmarker7X @:/?#&=+%41;'\"\\`$HOME${{ 1 }}密 ";

struct Rig {
    _server: Server,
    user: User,
}

impl Rig {
    fn start() -> Self {
        Self::start_with(&[])
    }

    fn start_with(flags: &[&str]) -> Self {
        let mut user = User::new();
        Self { _server: Server::start_with(&mut user, flags), user }
    }

    fn try_to(&self, words: &str) -> Ran {
        self.user.run(&format!("quorate {words}"))
    }

    #[track_caller]
    fn quorate(&self, words: &str) -> Ran {
        self.try_to(words).exits(0)
    }

    #[track_caller]
    fn with_stdin(&self, words: &str, text: &str) {
        self.user.run_with_stdin(&format!("quorate {words}"), text).exits(0);
    }

    /// Runs a workflow, and returns its logs and its description.
    #[track_caller]
    fn run(&self, name: &str, source: &str, code: i32) -> Ran {
        let (namespace, name) = name.split_once("::").unwrap_or(("default", name));
        let source = source.replace('~', &self.user.home.path().to_string_lossy());
        let file = self.user.file(&format!("{name}.yaml"), &source);
        let flag = if namespace == "default" {
            String::new()
        } else {
            format!(" --namespace {namespace}")
        };
        let id = self.quorate(&format!("submit {file}{flag}")).word();
        let waited = self.try_to(&format!("wait {id}"));
        let out = ["logs", "why"].map(|verb| self.try_to(&format!("{verb} {id}")).out).concat();
        Ran { out, ..waited }.exits(code)
    }

    fn read(&self, name: &str) -> String {
        fs::read_to_string(self.user.home.path().join(name)).unwrap()
    }

    fn view(&self, name: &str) -> Value {
        serde_json::from_str(&self.quorate(&format!("connection get {name} -o json")).out).unwrap()
    }

    /// Searches the views and all files of the node, which include the Raft log and the task logs.
    fn assert_no_leak(&self) {
        for words in ["connection ls -o json", "audit -o json", "api /v1/cluster/log"] {
            assert!(!self.quorate(words).out.contains(MARKER), "{words}");
        }
        let has = |text: &str, folder: &Path| {
            self.user.program("grep").args(["-rqsF", text]).arg(folder).status().unwrap().success()
        };
        let folder = self.user.home.path().join("data");
        assert!(has("127.0.0.1", &folder) && !has(MARKER, &folder));
    }
}

/// Writes the password of the connection `db` to the file `got`.
const SAVE_PASSWORD: &str = "connections: db\nrun: printf %s \"$DB_PASSWORD\" > ~/got";

#[test]
fn script_gets_exact_variables_across_a_key_rotation() {
    let mut user = User::new();
    let keys = format!("{}/keys", user.home.path().display());
    user.run(&format!("quorate secret new-key {keys}")).exits(0);
    let server = Server::start_with(&mut user, &["--secret-keys", &keys]);
    let rig = Rig { _server: server, user };
    let password = format!("{PASSWORD}\nsecond line");
    rig.with_stdin(
        "connection set db postgres://127.0.0.1/a%20b --user e@x --password-stdin",
        &password,
    );
    rig.quorate(&format!("secret new-key {keys}"));
    rig.quorate("secret rotate");
    fs::write(&keys, rig.read("keys").lines().next().unwrap()).unwrap();
    let Rig { _server: server, mut user } = rig;
    drop(server);
    let rig = Rig { _server: Server::start_with(&mut user, &["--secret-keys", &keys]), user };
    let source = r#"
tasks:
  - id: each
    for_each: [db]
    connections: {X: "${{ item }}"}
    run: env; printf '%s|' "$X_HOST" "$X_PORT" "$X_DATABASE" "$X_USER" "$X_PASSWORD" > ~/got"#;
    rig.run("script", source, 0);
    assert_eq!(rig.read("got"), format!("127.0.0.1|5432|a b|e@x|{password}|"));
    rig.run("shown", "connection: db\nrun: env", 0).prints("QUORATE_CONNECTION_PASSWORD=***");
    rig.run("missing", "connections: [nope]\nrun: env", 3)
        .prints("quorate connection set nope URL");
    rig.assert_no_leak();
}

#[test]
fn request_gets_the_base_url_and_the_credentials() {
    let rig = Rig::start();
    let site =
        Site::start(
            |asked| if asked.path == "/closed" { (401, vec![], String::new()) } else { ok("{}") },
        );
    let url = site.url("/v1/");
    rig.with_stdin(&format!("connection set basic {url} --user etl --password-stdin"), PASSWORD);
    rig.with_stdin(&format!("connection set bearer {url} --password-stdin"), MARKER);
    rig.with_stdin("secret set KEY", MARKER);
    rig.quorate(&format!("connection set header {url} --secret KEY --option header=X-Key"));
    rig.with_stdin("connection set query -", &format!("{url}?api_key={MARKER}"));
    rig.with_stdin("secret set bearer", &site.url("/own"));
    let source = "
tasks:
  - {id: a, http: {connection: basic, path: '/a/${{ secrets.KEY }}/z'}}
  - {id: b, http: {connection: bearer, job: {poll: /b, done: response.status == 200}}}
  - {id: c, wait: {all: [{http: {connection: header, path: /c}}, {file: /bin/sh}]}}
  - {id: d, http: {connection: query, path: '/d?x=1', query: {y: 2}}}
  - {id: e, secrets: [bearer], http: {connection: bearer, path: /e}}
  - {id: f, http: {connection: bearer, path: /f, headers: {Authorization: mine}}}";
    rig.run("requests", source, 0);
    let sent = |path: &str, header: &str| {
        let found = site.requests().into_iter().find(|asked| asked.path == path);
        found.expect(path).headers.get(header).cloned().unwrap_or_default()
    };
    let basic = format!("Basic {}", to_base64(format!("etl:{PASSWORD}").as_bytes()));
    assert_eq!(sent(&format!("/v1/a/{MARKER}/z"), "authorization"), basic);
    assert_eq!(sent("/v1/b", "authorization"), format!("Bearer {MARKER}"));
    assert_eq!(sent("/v1/c", "x-key"), MARKER);
    assert_eq!(sent(&format!("/v1/d?x=1&api_key={MARKER}&y=2"), "authorization"), "");
    assert_eq!(sent("/own/e", "authorization"), "");
    assert_eq!(sent("/v1/f", "authorization"), "mine");
    let absolute =
        format!("tasks: [{{id: a, http: {{connection: basic, path: \"${{{{ '{url}' }}}}\"}}}}]");
    rig.run("absolute", &absolute, 3).prints("must start with /");
    let lines = |id: &str| {
        let http =
            "{connection: bearer, path: '/o/${{ params.id }}/x', query: {n: [1, '${{ [2, 3] }}']}}";
        format!("params: {{id: '{id}'}}\ntasks: [{{id: a, http: {http}}}]")
    };
    rig.run("cut", &lines("A#7"), 0);
    assert_eq!(site.count("GET", "/v1/o/A%237/x?n=1&n=2&n=3"), 1);
    rig.run("climbs", &lines("../../admin"), 3).prints("adds the segment");
    let leaves = "tasks: [{id: a, http: {connection: bearer, path: /../admin}}]";
    rig.run("leaves", leaves, 3).prints("leaves the base path");
    assert!(site.requests().iter().all(|asked| !asked.path.contains("admin")));
    rig.quorate("connection test query").prints_stderr("passed the test on worker dev");
    rig.quorate(&format!("connection set closed {}", site.url("/closed")));
    rig.try_to("connection test closed").exits(1).prints_stderr("401");
    rig.assert_no_leak();
}

#[test]
fn shipped_templates_take_a_jdbc_connection() {
    let rig = Rig::start();
    rig.with_stdin(
        "connection set dw jdbc:hive2://127.0.0.1:1/a --user etl --password-stdin",
        PASSWORD,
    );
    for (program, uses, words) in [
        ("beeline", "hive, with: {sql: select 1}", "-u jdbc:hive2://127.0.0.1:1/a -n etl -w"),
        ("sqoop", "sqoop, with: {tool: import}", "jdbc:hive2://127.0.0.1:1/a --username etl"),
    ] {
        let script = "#!/bin/bash\necho \"$*\"; last=${!#}; cp \"${last#file://}\" \"$0.got\"";
        fs::set_permissions(rig.user.file(program, script), fs::Permissions::from_mode(0o755))
            .unwrap();
        let source = format!("tasks: [{{id: a, path: [~], connection: dw, uses: {uses}}}]");
        rig.run(program, &source, 0).prints(words);
        assert_eq!(rig.read(&format!("{program}.got")), PASSWORD);
    }
}

#[test]
fn stored_password_survives_apply_but_never_follows_a_new_url() {
    let rig = Rig::start();
    let apply = |entry: &str| {
        let file = rig.user.file("quorate.project.yaml", &format!("connections:\n  db: {entry}\n"));
        rig.try_to(&format!("apply -f {file}"))
    };
    let refused = apply(&format!("mysql://etl:{MARKER}@a/b")).prints_stderr("secret: NAME");
    assert!(refused.code != Some(0) && !refused.err.contains(MARKER));
    rig.with_stdin("connection set db jdbc:x://a --user etl --password-stdin", PASSWORD);
    apply("{url: 'jdbc:x://etl@a', jars: /lib}").exits(0).prints_stderr("updated connection db");
    apply("{url: 'jdbc:x://etl@a', jars: /lib}").exits(0);
    apply("jdbc:x://etl@other").prints_stderr("kept only for the same URL");
    assert_eq!(rig.view("db")["version"], 2);
    rig.run("save", SAVE_PASSWORD, 0);
    assert_eq!(rig.read("got"), PASSWORD);

    apply("{url: 'jdbc:x://other', secret: PW}").exits(0);
    rig.run("save", SAVE_PASSWORD, 3).prints("quorate secret set PW");
    let local = format!("quorate run {}/save.yaml", rig.user.home.path().display());
    Running::of(rig.user.command(&local).env("PW", "from the shell")).ends().exits(0);
    assert_eq!(rig.read("got"), "from the shell");
    let file = rig.user.file("local.env", "db=mysql://etl:local@a/b\n");
    rig.user.run(&format!("{local} --env-file {file}")).exits(0);
    assert_eq!(rig.read("got"), "local");

    assert_eq!(rig.view("db")["used_by"], json!(["save"]));
    rig.try_to("connection rm db").prints_stderr("is used by save");
    rig.quorate("connection rm db --force");
    for words in ["set URL db", "set db extra URL", "test URL"] {
        let words = words.replace("URL", &format!("mysql://etl:{MARKER}@a/b"));
        assert!(!rig.try_to(&format!("connection {words}")).exits(2).err.contains(MARKER));
    }
}

#[test]
fn limited_connection_or_secret_reaches_no_other_workflow() {
    let (rig, site) = (Rig::start(), Site::start(|_| ok("")));
    rig.with_stdin("secret set PW --workflow sales-*", MARKER);
    for flags in ["--secret PW", "--password-stdin --workflow sales-*"] {
        rig.with_stdin(
            &format!("connection set db {} {flags}", site.url("/")),
            if flags.contains("stdin") { MARKER } else { "" },
        );
        rig.user.file("got", "");
        rig.run("other", SAVE_PASSWORD, 3).prints("limited to other workflows");
        assert_eq!(rig.read("got"), "");
        rig.run("sales-load", SAVE_PASSWORD, 0);
        assert_eq!(rig.read("got"), MARKER);
        rig.run("caller", "tasks: [{id: a, workflow: sales-load}]", 3).prints("may not call");
        rig.quorate("connection test db");
    }
}

#[test]
fn shared_connection_uses_the_secret_of_its_own_namespace() {
    // The script writes outside of its workspace.
    let (rig, site) = (Rig::start_with(&["--trust-namespace", "guest"]), Site::start(|_| ok("")));
    for name in ["owner", "guest"] {
        rig.quorate(&format!("namespace create {name}"));
        rig.with_stdin(&format!("secret set PW --namespace {name}"), &format!("of-{name}"));
    }
    rig.quorate(&format!("connection set db {} --secret PW --namespace owner", site.url("/")));
    rig.run("guest::save", SAVE_PASSWORD, 3).prints("guest::db not found");
    assert!(!rig.quorate("connection ls --namespace guest").out.contains("http"));
    rig.quorate("namespace share connection db --with guest --namespace owner");
    rig.run("guest::save", SAVE_PASSWORD, 0);
    assert_eq!(rig.read("got"), "of-owner");
    rig.quorate("connection test db --namespace guest");
    assert_eq!(rig.view("owner::db")["used_by"], json!(["guest::save"]));
    rig.quorate("connection set db mysql://etl:own-password@a/b --namespace guest");
    rig.run("guest::save", SAVE_PASSWORD, 0);
    assert_eq!(rig.read("got"), "own-password");
    assert_eq!(rig.view("owner::db")["used_by_total"], 0);
}
