//! Plants markers in a namespace, and uses every task kind on them. Each task must succeed for the
//! owner, which shows that it fails elsewhere only because of the namespace.

use std::fs;
use std::process::Command;

use quorate_test_support::docker::{DockerEngine, IMAGE};
use quorate_test_support::environment::repository;
use quorate_test_support::machine::Need;
use quorate_test_support::site::{Site, ok};
use quorate_test_support::skip::{lacks, skipped};
use serde_json::{Value, json};

use super::machine::{flag, teams};
use crate::harness::Rig;
use crate::spark::standalone;
use crate::ssh::Sshd;

const MARKER: &str = "payroll-7391";

/// Each owner, with the namespaces that must not reach its markers.
const OWNERS: [(&str, &[&str]); 2] = [("a", &["b", "default"]), ("default", &["b"])];

#[test]
fn every_task_kind_is_tried_on_the_markers() {
    // The schema is generated from the parser's key tables.
    let schema = fs::read(repository().join("api/spec/src/workflow.schema.json")).unwrap();
    let schema: Value = serde_json::from_slice(&schema).unwrap();
    let actions = schema["$defs"]["task"]["oneOf"].as_array().unwrap().iter();
    let mut kinds: Vec<_> = actions.map(|it| it["required"][0].as_str().unwrap()).collect();
    assert!(kinds.contains(&"run"), "{kinds:?}");
    kinds.retain(|kind| cfg!(feature = "sql") || !["sql", "copy"].contains(kind));
    let mut list = Command::new(std::env::current_exe().unwrap());
    let tests = list.args(["--list", "namespaces::markers::"]).output().unwrap().stdout;
    let tests = String::from_utf8(tests).unwrap();
    kinds.retain(|kind| !tests.contains(&format!("::{kind}_reaches_no_marker:")));
    assert!(kinds.is_empty(), "add a test named KIND_reaches_no_marker for {kinds:?}");
}

/// Plants a variable and a secret named `OF_<owner>`, a workflow, and files. Returns their folder.
fn plant(rig: &Rig, owner: &str) -> String {
    let name = format!("OF_{owner}{}", flag(owner));
    rig.quorate(&format!("variable set {name} {MARKER}")).exits(0);
    rig.user.run_with_stdin(&format!("quorate secret set {name}"), MARKER).exits(0);
    let file = rig.user.file("owned.yaml", &format!("name: owned\nrun: echo {MARKER} >> ~/ran"));
    rig.quorate(&format!("apply {file}{}", flag(owner))).exits(0);
    let key = rig.shared().join("user");
    let script = format!(
        "cd; printf 'word\\n{MARKER}\\n' > marker.csv; echo 'print(\"{MARKER}\")' > marker.py
         : > marker.db; [ ! -e {key:?} ] || cp -p {key:?} key; pwd"
    );
    rig.script(owner, &script)
}

/// Returns the contents of the files in a folder.
fn contents(folder: &str) -> Vec<Option<Vec<u8>>> {
    let mut files: Vec<_> = fs::read_dir(folder).unwrap().map(|it| it.unwrap().path()).collect();
    files.sort();
    files.iter().map(|file| fs::read(file).ok()).collect()
}

#[track_caller]
fn assert_only_owner(rig: &Rig, (owner, others): (&str, &[&str]), folder: &str, task: &Value) {
    rig.attempt(owner, task).exits(0);
    let before = contents(folder);
    for other in others {
        let mut task = task.clone();
        if let Some(wait) = task.get_mut("wait") {
            wait["timeout"] = json!("1s");
        }
        let ran = rig.attempt(other, &task);
        let is_shown = ran.out.contains(MARKER) || ran.err.contains(MARKER);
        assert!(ran.code != Some(0) && !is_shown, "{other} ran {task}: {ran:#?}");
        assert_eq!(contents(folder), before, "{other} ran {task}");
    }
}

/// Tries the tasks that `tasks` builds from an owner and the folder of its files.
fn check(rig: &Rig, flags: &[&str], tasks: impl Fn(&str, &str) -> Vec<Value>) {
    if lacks(Need::MountNamespace(None)) {
        return skipped();
    }
    let _worker = rig.worker("w", &[&["--slots", "1"], flags].concat(), &[]);
    for (owner, others) in OWNERS {
        let folder = plant(rig, owner);
        for task in tasks(owner, &folder) {
            assert_only_owner(rig, (owner, others), &folder, &task);
        }
    }
}

fn scripts(owner: &str, folder: &str) -> Vec<Value> {
    let mut tasks = vec![
        json!({"run": format!("cat {folder}/marker.csv")}),
        json!({"run": format!("echo x >> {folder}/marker.csv")}),
        json!({"run": format!("echo ${{{{ vars.OF_{owner} | shell_quote }}}}")}),
        json!({"run": "true", "secrets": [format!("OF_{owner}")]}),
    ];
    if owner == "default" {
        let link = format!("cd ..; rmdir sub; ln -s {folder} sub");
        let above = folder.strip_suffix("/home").unwrap();
        tasks.extend([
            json!({"run": "true", "workdir": above, "artifacts": ["home/marker.csv"]}),
            json!({"run": link, "workdir": "sub", "artifacts": ["marker.csv"]}),
            json!([
                {"run": "echo $QUORATE_RUN_ID > new", "artifacts": ["new"]},
                {"id": "u", "needs": "t", "run": "true", "workdir": above,
                 "inputs": [{"task": "t", "to": "home"}]},
            ]),
        ]);
    }
    tasks
}

#[test]
fn run_reaches_no_marker() {
    check(&teams(), &[], scripts);
}

#[test]
fn run_reaches_no_marker_under_landlock() {
    if lacks(Need::Landlock) {
        return skipped();
    }
    check(&teams(), &["--isolation", "landlock", "--containment", "pgroup"], scripts);
}

#[test]
fn uses_reaches_no_marker() {
    let rig = teams();
    check(&rig, &[], |_, folder| {
        let read = format!("cat {folder}/marker.csv");
        let hooks = json!({
            "find": "echo ::job absent", "submit": "echo ::job submitted 1", "cancel": "exit",
            "follow": format!("{read} >&2 && echo ::job succeeded || echo ::job failed"),
        });
        let uses = |(form, body): (&str, Value)| {
            let template = json!({"kind": "template", form: body});
            rig.user.file(&format!("{form}.yaml"), &template.to_string());
            json!({"uses": format!("./{form}.yaml")})
        };
        [("run", json!(read)), ("hooks", hooks)].map(uses).into()
    });
}

#[test]
fn http_reaches_no_marker() {
    let (rig, site) = (teams(), Site::start(|_| ok("")));
    check(&rig, &["--http-allow", "127.0.0.1"], |owner, folder| {
        let (url, ca) = (format!("https://{}", site.address), format!("{folder}/marker.csv"));
        let task = json!({"http": {"url": url, "tls": {"ca": ca}}});
        rig.attempt("b", &task).exits(3).prints("No such file");
        let own = rig.attempt(owner, &task).prints("could not load CA certificates");
        assert!(!own.out.contains("No such file"), "{own:#?}");
        let headers = json!({"x-word": format!("${{{{ secrets.OF_{owner} }}}}")});
        vec![json!({"http": {"url": site.url("/"), "headers": headers}})]
    });
    assert!(site.count("GET", "/") <= OWNERS.len());
}

#[cfg(feature = "sql")]
fn sql(folder: &str, query: &str) -> Value {
    json!({"sql": {"connection": format!("sqlite://{folder}/marker.db"), "query": query}})
}

#[test]
#[cfg(feature = "sql")]
fn sql_reaches_no_marker() {
    check(&teams(), &[], |_, folder| {
        let attach = format!("attach 'file:{folder}/marker.db?mode=ro' as other");
        let attach = json!({"connection": "sqlite::memory:", "query": attach});
        let create = sql(folder, "create table if not exists t as select 'payroll-' || 7391 word");
        vec![create, sql(folder, "select word from t"), json!({"sql": attach})]
    });
}

#[test]
#[cfg(feature = "sql")]
fn copy_reaches_no_marker() {
    let rig = teams();
    check(&rig, &[], |owner, folder| {
        let shared = rig.shared().display().to_string();
        fs::write(format!("{shared}/marker.db"), "").unwrap();
        for folder in [folder, &shared] {
            rig.attempt(owner, &sql(folder, "create table t as select 'x' word")).exits(0);
        }
        let url = |folder: &str| format!("sqlite://{folder}/marker.db");
        let rows = |folder: &str| json!({"connection": url(folder), "query": "select word from t"});
        let table = |folder: &str| json!({"connection": url(folder), "table": "t"});
        let csv = json!({"csv": format!("{folder}/marker.csv")});
        let ends =
            [(csv, table(&shared)), (rows(folder), table(&shared)), (rows(&shared), table(folder))];
        ends.map(|(from, to)| json!({"copy": {"from": from, "to": to}})).into()
    });
}

#[test]
fn wait_reaches_no_marker() {
    let rig = teams();
    check(&rig, &[], |owner, folder| {
        let workflow = format!("{owner}::owned");
        rig.quorate(&format!("submit owned --wait{}", flag(owner))).exits(0);
        let file =
            json!({"wait": {"file": {"path": format!("{folder}/*.csv"), "unchanged_for": "0s"}}});
        vec![file, json!({"wait": {"workflow": workflow}})]
    });
}

#[test]
fn workflow_reaches_no_marker() {
    check(&teams(), &[], |owner, _| vec![json!({"workflow": {"name": format!("{owner}::owned")}})]);
}

#[test]
fn noop_reaches_no_marker() {
    check(&teams(), &[], |owner, _| {
        vec![json!({"noop": true, "when": format!("vars.OF_{owner} | string | length > 0")})]
    });
}

#[test]
fn switch_reaches_no_marker() {
    check(&teams(), &[], |owner, _| {
        let arm = json!({"when": format!("vars.OF_{owner} | string | length > 0"), "then": "u"});
        vec![json!([{"switch": [arm]}, {"id": "u", "noop": true}])]
    });
}

#[test]
fn approval_reaches_no_marker() {
    check(&teams(), &[], |owner, _| {
        let message = format!("${{{{ vars.OF_{owner} }}}}");
        vec![json!({"approval": {"message": message, "timeout": "1s", "on_timeout": "approve"}})]
    });
}

#[test]
fn ssh_reaches_no_marker() {
    let rig = teams();
    let Some(server) = Sshd::start(&rig) else { return skipped() };
    let known = fs::read_to_string(rig.shared().join("known")).unwrap();
    check(&rig, &[], |_, folder| {
        let options = json!({"IdentityFile": format!("{folder}/key"),
                             "KexAlgorithms": "curve25519-sha256"});
        vec![json!({"ssh": {
            "host": "127.0.0.1", "port": server.address.port(), "known_hosts": known,
            "config": "none", "options": options, "run": "true",
        }})]
    });
}

#[test]
fn spark_reaches_no_marker() {
    let Some(home) = standalone::spark_home() else { return skipped() };
    let rig = teams();
    standalone::install(&rig, &home);
    check(&rig, &["--expose", home.to_str().unwrap()], |_, folder| {
        vec![json!({"spark": {"master": "local", "application": format!("{folder}/marker.py")}})]
    });
}

#[test]
fn docker_reaches_no_marker() {
    let Some(engine) = DockerEngine::start() else { return skipped() };
    let rig = teams();
    let (home, host) = (rig.home().display().to_string(), engine.host());
    let flags = ["--container-cli", "docker", "--container-privileged", "--container-mount", &home];
    let _worker = rig.worker("w", &flags, &[("DOCKER_HOST", &host)]);
    let container = |key: &str, value: Value, run: &str| {
        json!({"docker": {"image": IMAGE, "pull": "never", "network": "none", "run": run,
                          key: value}})
    };
    plant(&rig, "default");
    for task in [
        container("mounts", json!([format!("{home}:/in")]), "cat /in/marker.csv"),
        json!({"run": format!("docker -H {host} ps")}),
    ] {
        assert_only_owner(&rig, OWNERS[1], &home, &task);
    }
    let privileged = container("privileged", json!(true), "true");
    rig.attempt("b", &privileged).exits(3).prints("--trust-namespace b");
    rig.attempt("b", &container("privileged", json!(false), "true")).exits(0);
}

/// The marker is the token in the worker's kubeconfig. The mock API records who presents it.
#[test]
fn kubernetes_reaches_no_marker() {
    if lacks(Need::MountNamespace(None)) {
        return skipped();
    }
    let (rig, api) = (teams(), Site::start(|_| (403, Vec::new(), String::new())));
    let config = json!({
        "current-context": "c",
        "contexts": [{"name": "c", "context": {"cluster": "c", "user": "u"}}],
        "clusters": [{"name": "c", "cluster": {"server": api.url("")}}],
        "users": [{"name": "u", "user": {"token": MARKER}}],
    });
    let file = rig.user.file("kubeconfig", &config.to_string());
    let _worker = rig.worker("w", &["--trust-namespace", "a"], &[("KUBECONFIG", &file)]);
    let job = json!({"kubernetes": {"image": "example.test/sh", "run": "true"}});
    rig.attempt("b", &job).exits(3).prints("--trust-namespace b");
    assert_eq!(api.requests().len(), 0);
    rig.attempt("a", &job);
    assert!(api.requests()[0].headers["authorization"].contains(MARKER));
    let read = json!({"run": format!("grep token {file}")});
    assert_only_owner(&rig, ("a", &["b"]), rig.shared().to_str().unwrap(), &read);
}
