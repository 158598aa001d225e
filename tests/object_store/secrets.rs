//! Secrets that are read from Vault or from a folder.

use std::fs;
use std::path::Path;

use quorate_test_support::database::Postgres;
use quorate_test_support::issuer::Issuer;
use quorate_test_support::minio::files_under;
use quorate_test_support::site::{Site, ok};
use quorate_test_support::skip::{missing, skipped};
use quorate_test_support::user::until;
use quorate_test_support::vault::Vault;
use serde_json::{Value, json};

use crate::harness::{Node, eventually};

fn vault() -> Option<Vault> {
    Vault::start().or_else(|| missing("Vault (see .ci/install)"))
}

/// Runs a task that writes its secret to a file, and returns the file's content.
fn value_of(node: &Node, secret: &str) -> String {
    let file = node.path("seen");
    let run = format!("secrets: [{secret}]\nrun: printf %s \"${secret}\" | tee {}", file.display());
    node.succeed("show", &run);
    fs::read_to_string(file).unwrap()
}

/// Returns the files below a folder that contain a string.
fn files_with(folder: &Path, text: &str) -> Vec<String> {
    let has_text = |file: &String| {
        let bytes = fs::read(folder.join(file)).unwrap_or_default();
        memchr::memmem::find(&bytes, text.as_bytes()).is_some()
    };
    files_under(folder).into_iter().filter(has_text).collect()
}

fn json_of(node: &Node, words: &str) -> Value {
    serde_json::from_str(&node.run(&format!("{words} -o json")).exits(0).out).unwrap()
}

#[test]
fn password_is_rotated_and_tasks_wait_out_a_sealed_vault_and_a_killed_leader() {
    let Some((vault, postgres)) = vault().zip(Postgres::start_with_tls()) else { return skipped() };
    let rules = postgres.query("SHOW hba_file");
    let trusting = fs::read_to_string(&rules).unwrap();
    fs::write(&rules, format!("host all etl 127.0.0.1/32 scram-sha-256\n{trusting}")).unwrap();
    postgres.query(
        "CREATE ROLE etl LOGIN SUPERUSER; CREATE TABLE loads (at serial); SELECT pg_reload_conf()",
    );
    let rotate = |password: &str| {
        postgres.query(&format!("ALTER ROLE etl PASSWORD '{password}'"));
        vault.run(&format!("kv put secret/team/db password={password}"));
    };
    let (old, new) = ("first-pa55word", "second-pa55word");
    rotate(old);
    vault.allow(&["secret/data/*"]);
    let flags = format!("--vault {} --http-allow 127.0.0.1/32", vault.token_settings());
    let first = Node::started(&flags);
    let join = format!("{flags} --join {}", first.address);
    let mut nodes = [first, Node::started(&join), Node::started(&join)];
    nodes[0].run("cluster health --wait 90s").exits(0);
    nodes[0].run("namespace set default --vault-path secret/team").exits(0);
    nodes[0].run("secret set PG --from vault:secret/team/db#password").exits(0);
    let url = postgres.tcp_url("127.0.0.1").replace("quorate@", "etl@");
    nodes[0].run(&format!("connection set db {url} --secret PG")).exits(0);
    let load = "retry: 0\nsql: {connection: db, query: insert into loads default values}";
    let load = format!("tasks:\n  - id: load\n    {}", load.replace('\n', "\n    "));
    nodes[0].succeed("load", &load);
    rotate(new);
    eventually("the new password is in use", || value_of(&nodes[0], "PG") == new);
    nodes[0].succeed("load", &load);

    vault.run("operator seal");
    let status = json_of(&nodes[0], "cluster status");
    let leader =
        nodes.iter().position(|it| json_of(it, "cluster status")["node"] == status["leader"]);
    let (leader, other) = leader.map(|at| (at, (at + 1) % 3)).unwrap();
    nodes[leader].kill();
    let node = &nodes[other];
    // The killed node's worker holds its lease for a while.
    eventually("its worker is lost", || {
        let status = node.run("cluster status -o json");
        serde_json::from_str::<Value>(&status.out).is_ok_and(|it| it["workers_live"] == 2)
    });
    let waiting = node.submit("load", &load);
    eventually("why names the store", || {
        let why = node.run(&format!("why {waiting}")).out;
        why.contains(&format!("secret PG from Vault at {}", vault.address))
            && why.contains("sealed")
    });
    node.succeed("unrelated", "run: 'true'");
    assert_eq!(postgres.query("SELECT count(*) FROM loads"), "2");
    vault.unseal();
    node.run(&format!("wait {waiting}")).exits(0);
    assert_eq!(postgres.query("SELECT count(*) FROM loads"), "3");

    node.run(&format!("snapshot save {}", node.path("backup").display())).exits(0);
    for (node, password) in nodes.iter().flat_map(|node| [(node, old), (node, new)]) {
        let mut found = files_with(node.user.home.path(), password);
        found.retain(|file| file != "seen");
        assert_eq!(found, [""; 0]);
    }
}

#[test]
fn namespace_reads_only_its_own_path_and_a_refusal_fails_the_task() {
    let Some(vault) = vault() else { return skipped() };
    vault.run("secrets enable -path=old/kv -version=1 kv");
    let fields = vault.file("fields", r#"{"price": 10.50, "flag": true, "pin": "1"}"#);
    vault.run(&format!("kv put old/kv/sales/db @{fields}"));
    vault.run("kv put old/kv/sales/denied key=value");
    vault.run("kv put old/kv/sales2/db key=value");
    vault.allow(&["old/kv/sales/db", "old/kv/sales/none", "old/kv/sales2/*"]);
    vault.run("auth enable approle");
    vault.run("write auth/approle/role/quorate token_policies=quorate");
    let role = vault.run("read -field=role_id auth/approle/role/quorate/role-id");
    let id = vault.run("write -f -field=secret_id auth/approle/role/quorate/secret-id");
    let id_file = vault.file("id", &id);
    let login = format!("[approle]\nrole_id = \"{role}\"\nsecret_id_file = \"{id_file}\"");
    let node = Node::started(&format!("--vault {}", vault.settings(&login)));

    let set = |source: &str| node.run(&format!("secret set KEY --from vault:old/kv/{source}"));
    set("sales/db#price").prints_stderr("may read nothing there");
    node.run("namespace set default --vault-path old/kv/sales").exits(0);
    set("sales2/db#key").prints_stderr("may read only below old/kv/sales");
    set("sales/../sales2/db#key").exits(2);
    assert_eq!(node.run("secret ls -q").exits(0).out, "");
    for (source, cause) in [
        ("sales/denied#key", "Vault denied access"),
        ("sales/none#key", "no secret at this path"),
        ("sales/db#nothing", "no such field"),
        ("sales/db#pin", "cannot be masked"),
    ] {
        set(source).exits(0);
        node.run("secret test KEY").exits(1).prints_stderr(cause);
        let run = node.submit("use", "secrets: [KEY]\nrun: 'true'");
        node.run(&format!("wait {run}")).exits(3);
        node.run(&format!("why {run}")).prints(cause);
    }
    node.run("namespace set default --vault-path old/kv/hr").exits(1).prints_stderr("secret KEY");

    // A node signs in again when its token is revoked.
    vault.run("token revoke -mode=path auth/approle");
    set("sales/db#price").exits(0);
    let tested = node.run("secret test KEY").exits(0);
    assert!(!format!("{tested:?}").contains("10.5"), "{tested:?}");
    assert_eq!(value_of(&node, "KEY"), vault.run("kv get -field=price old/kv/sales/db"));
    let peek = node.succeed("peek", &format!("run: cat {id_file} || true; echo done"));
    assert!(!node.run(&format!("logs {peek}")).prints("done").out.contains(&id));
}

#[test]
fn many_tasks_and_a_channel_share_a_few_reads_after_a_sign_in_with_a_jwt() {
    let Some(vault) = vault() else { return skipped() };
    let (issuer, hook) = (Issuer::start(), Site::start(|_| ok("")));
    vault.run(&format!("kv put secret/app key=shared-value url={}", hook.url("/hook")));
    vault.allow(&["secret/data/app"]);
    vault.run("auth enable -path=cluster jwt");
    vault.run(&format!("write auth/cluster/config jwks_url={}/keys", issuer.url));
    let role = "role_type=jwt user_claim=sub bound_audiences=vault token_policies=quorate";
    vault.run(&format!("write auth/cluster/role/quorate {role}"));
    let jwt = vault.file("jwt", &issuer.token(&json!({"aud": "vault"})));
    let login = format!("[jwt]\nrole = \"quorate\"\nmount = \"cluster\"\njwt_file = \"{jwt}\"");
    let node =
        Node::started(&format!("--vault {} --http-allow 127.0.0.1/32", vault.settings(&login)));
    node.run("namespace set default --vault-path secret").exits(0);
    node.run("secret set KEY --from vault:secret/app#key").exits(0);
    node.run("secret set URL --from vault:secret/app#url").exits(0);

    let begun = std::time::Instant::now();
    let tasks: Vec<_> = (0..100).map(|at| format!("{{id: t{at}, run: 'echo $KEY'}}")).collect();
    let run = node.succeed("many", &format!("secrets: [KEY]\ntasks: [{}]", tasks.join(", ")));
    let reads = vault.requests("read", "secret/data/app") as u64;
    assert!((1..=1 + begun.elapsed().as_secs() / 5).contains(&reads), "{reads}");
    assert_eq!(vault.requests("update", "auth/cluster/login"), 1);
    assert!(!node.run(&format!("logs {run}")).prints("***").out.contains("shared-value"));

    // A channel uses its last value, so that alerts arrive during an outage.
    node.run("channel set ops webhook url=${{secrets.URL}}").exits(0);
    vault.run("operator seal");
    node.run("secret test URL").exits(1).prints_stderr("sealed");
    node.run("channel test ops").exits(0);
    assert_eq!(hook.count("POST", "/hook"), 1);
    node.run("cluster health").exits(0).prints("warning").prints("is unavailable");
    vault.unseal();
    eventually("the outage ends", || node.run("cluster health").out.contains("good"));
}

#[test]
fn file_is_read_from_the_folder_of_its_namespace_once_that_is_mounted() {
    let folder = tempfile::tempdir().unwrap();
    let node = Node::started(&format!("--secrets-dir {}", folder.path().display()));
    node.run("secret set KEY --from file:key").exits(0);
    node.run("secret set OTHER --from file:../hr/key").exits(2);
    let tasks =
        "[{id: plain, run: 'true'}, {id: sensor, wait: {sql: {connection: KEY, query: select 1}}}]";
    let waiting = node.submit("early", &format!("secrets: [KEY]\ntasks: {tasks}"));
    eventually("both tasks wait", || {
        node.run(&format!("describe {waiting}")).out.matches("from the secrets folder").count() >= 2
    });

    // As Kubernetes mounts and updates a volume.
    let own = folder.path().join("default");
    let publish = |version: &str, value: &str| {
        fs::create_dir_all(own.join(version)).unwrap();
        fs::write(own.join(version).join("key"), format!("{value}\n")).unwrap();
        std::os::unix::fs::symlink(version, own.join("..next")).unwrap();
        fs::rename(own.join("..next"), own.join("..data")).unwrap();
    };
    let (staged, url) = (tempfile::tempdir().unwrap(), "sqlite::memory:");
    fs::write(staged.path().join("key"), url).unwrap();
    fs::rename(staged.keep(), &own).unwrap();
    node.run(&format!("wait {waiting}")).exits(0);
    assert_eq!(
        json_of(&node, &format!("get task/{waiting}/plain"))["attempts"].as_array().map(Vec::len),
        Some(1)
    );
    publish("..1", "second-value");
    std::os::unix::fs::symlink("..data/key", own.join("..link")).unwrap();
    fs::rename(own.join("..link"), own.join("key")).unwrap();
    until("the new value is in use", || (value_of(&node, "KEY") == "second-value").then_some(()));

    node.run("namespace create hr").exits(0);
    node.run("secret set KEY --from file:key --namespace hr").exits(0);
    node.run("secret test KEY --namespace hr").exits(1).prints_stderr("hr/key");
    let peek = node.succeed("peek", &format!("run: cat {}/key || true; echo done", own.display()));
    assert!(!node.run(&format!("logs {peek}")).prints("done").out.contains("second-value"));
    // A secret with a source has no key to rotate.
    node.user.run_with_stdin("quorate secret set STORED", "stored-value").exits(0);
    node.run("secret rotate").exits(0);
    assert_eq!(
        [value_of(&node, "KEY"), value_of(&node, "STORED")],
        ["second-value", "stored-value"]
    );
}

#[test]
fn token_warns_before_it_expires_and_then_only_delays_tasks() {
    let Some(vault) = vault() else { return skipped() };
    let hook = Site::start(|_| ok(""));
    vault.run(&format!("kv put secret/app key=shared-value url={}", hook.url("/hook")));
    vault.run("kv put secret/denied key=value");
    vault.allow(&["secret/data/app"]);
    let create = "token create -policy=quorate -field=token";
    let token = vault.run(&format!("{create} -ttl=720h"));
    vault.run(&format!("token renew -increment=48h {token}"));
    let settings = vault.settings(&format!("token_file = \"{}\"", vault.file("token", &token)));
    let node = Node::started(&format!("--vault {settings} --http-allow 127.0.0.1/32"));
    node.run("namespace set default --vault-path secret").exits(0);
    node.run("secret set URL --from vault:secret/app#url").exits(0);
    node.run("channel set ops webhook url=${{secrets.URL}} --when condition").exits(0);
    eventually("the alert arrives", || {
        hook.requests().iter().any(|it| it.body.contains("renew or replace it"))
    });

    vault.run(&format!("token revoke {token}"));
    node.run("secret test URL").exits(1).prints_stderr("has expired or was revoked");
    node.run("cluster health").prints("has expired or was revoked");
    node.run("channel test ops").exits(0);
    node.run("secret set KEY --from vault:secret/denied#key").exits(0);
    let run = node.submit("use", "secrets: [KEY]\nrun: 'true'");
    eventually("the task waits", || node.run(&format!("why {run}")).out.contains("revoked"));
    // Without the default policy, a token cannot look itself up.
    vault.file("token", &vault.run(&format!("{create} -no-default-policy")));
    node.run(&format!("wait {run}")).exits(3);
    node.run(&format!("why {run}")).prints("Vault denied access");
    eventually("the warning ends", || node.run("cluster health").out.contains("good"));
}

#[test]
fn node_without_the_store_says_so_and_asks_a_webhook_to_come_again() {
    let node = Node::started("--no-worker");
    node.run("secret set HOOK --from file:hook").exits(0);
    eventually("health names the flag", || {
        node.run("cluster health").out.contains("started without --secrets-dir")
    });
    let file =
        node.user.file("hooked.yaml", "triggers: [{name: push, webhook: HOOK}]\nrun: 'true'");
    node.run(&format!("apply {file}")).exits(0);
    let url = format!("http://{}/v1/workflows/hooked/triggers/push", node.address);
    let mut curl = node.user.program("curl");
    let answer = curl.args(["-s", "-d", "{}", &url]).output().unwrap().stdout;
    let problem: Value = serde_json::from_slice(&answer).unwrap();
    assert_eq!((&problem["status"], &problem["retryable"]), (&json!(503), &json!(true)));
    node.run("secret rm HOOK --yes --force").exits(0);
    eventually("the condition ends", || node.run("cluster health").out.contains("good"));
}

#[test]
fn refused_secret_id_does_not_lock_the_role() {
    let Some(vault) = vault() else { return skipped() };
    vault.run("kv put secret/app key=shared-value");
    vault.allow(&["secret/data/app"]);
    vault.run("auth enable approle");
    vault.run("write auth/approle/role/quorate token_policies=quorate");
    let role = vault.run("read -field=role_id auth/approle/role/quorate/role-id");
    let file = vault.file("id", "outdated");
    let login = format!("[approle]\nrole_id = \"{role}\"\nsecret_id_file = \"{file}\"");
    let node = Node::started(&format!("--vault {}", vault.settings(&login)));
    node.run("namespace set default --vault-path secret").exits(0);
    node.run("secret set KEY --from vault:secret/app#key").exits(0);
    let run = node.submit("use", "secrets: [KEY]\nrun: 'true'");
    eventually("the task waits", || {
        node.run(&format!("why {run}")).out.contains("refused the sign-in")
    });
    // Long enough for two more reads.
    std::thread::sleep(std::time::Duration::from_secs(6));
    assert_eq!(vault.requests("update", "auth/approle/login"), 1);
    vault.file("id", &vault.run("write -f -field=secret_id auth/approle/role/quorate/secret-id"));
    node.run(&format!("wait {run}")).exits(0);
}

#[test]
fn webhook_has_the_newest_key_in_an_outage() {
    let Some(vault) = vault() else { return skipped() };
    vault.run("kv put secret/hook key=retired-key");
    vault.allow(&["secret/data/hook"]);
    let node = Node::started(&format!("--vault {}", vault.token_settings()));
    node.run("namespace set default --vault-path secret").exits(0);
    node.run("secret set HOOK --from vault:secret/hook#key").exits(0);
    let file =
        node.user.file("hooked.yaml", "triggers: [{name: push, webhook: HOOK}]\nrun: 'true'");
    node.run(&format!("apply {file}")).exits(0);
    let send = |key: &str| {
        let key = ring::hmac::Key::new(ring::hmac::HMAC_SHA256, key.as_bytes());
        let tag = ring::hmac::sign(&key, b"{}");
        let tag =
            tag.as_ref().iter().map(|byte| format!("{byte:02x}")).collect::<Vec<_>>().concat();
        let mut curl = node.user.program("curl");
        curl.args([
            "-so",
            "/dev/null",
            "-w",
            "%{http_code}",
            "-d",
            "{}",
            "-H",
            "content-type: application/json",
        ]);
        curl.args(["-H", &format!("x-hub-signature-256: sha256={tag}")]);
        let url = format!("http://{}/v1/workflows/hooked/triggers/push", node.address);
        String::from_utf8(curl.arg(url).output().unwrap().stdout).unwrap()
    };
    assert_eq!(send("current-key"), "401");
    vault.run("kv put secret/hook key=current-key");
    let reads = vault.requests("read", "secret/data/hook");
    eventually("the node reads it", || vault.requests("read", "secret/data/hook") > reads);
    vault.run("operator seal");
    node.run("secret test HOOK").exits(1);
    assert_eq!([send("retired-key"), send("current-key")], ["503", "201"]);
}
