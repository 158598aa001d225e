//! In a workflow that was stored in edition 1, inline Python imports an installed package ahead of a
//! shipped script. `format_3.rs` checks the definitions that a release stored.

use std::fs;
use std::path::PathBuf;

use quorate_model::Command;
use quorate_model::command::PutWorkflow;
use quorate_model::format::Since;
use quorate_model::workflow::Definition;
use quorate_raft::{Node, Options, Start};
use quorate_test_support::machine::Need;
use quorate_test_support::skip::{lacks, missing, skipped};
use quorate_test_support::user::{Ran, Running, Server, User, signal};

use crate::harness::DEADLINE;

/// Stores the only workflow of a stopped server again, as if converted from edition 1. The compiler
/// no longer accepts such a file.
async fn mark_as_converted(folder: PathBuf) {
    // The only node of a cluster connects to no other, and nothing listens on port 1.
    let node =
        Node::open(Options::new(folder, "127.0.0.1:1", Start::Resume)).await.expect("a node");
    node.catch_up(DEADLINE).await.expect("the node elects itself");
    let put = node.with_state(|state| {
        let (name, workflow) = state.workflows().first_key_value().expect("a workflow");
        let mut definition = Definition::clone(state.definition(workflow.latest().1.definition));
        definition.converted_from = Since(Some(1));
        PutWorkflow { name: name.clone(), definition, expected: None, commit: Since::default() }
    });
    let stored = node.propose(Command::PutWorkflow(put).into(), DEADLINE).await;
    assert!(stored.expect("the entry is committed").answer.reply.is_ok());
    node.shutdown().await;
}

/// A project, and a virtual environment outside it.
struct Site(User);

impl Site {
    fn new() -> Self {
        let site = Self(User::new());
        site.write("project/own.py", "BY = 'shipped'");
        site.call("python3", &["-m", "venv", "--without-pip", "../venv"]);
        site
    }

    fn path(&self, name: &str) -> PathBuf {
        self.0.home.path().join(name)
    }

    fn write(&self, name: &str, text: &str) {
        fs::create_dir_all(self.path(name).parent().expect("a parent")).expect("a folder");
        fs::write(self.path(name), text).expect("the folder is writable");
    }

    fn install(&self, name: &str, text: &str) {
        let version = fs::read_dir(self.path("venv/lib")).expect("a venv").flatten().next();
        let version = version.expect("a Python version").file_name();
        self.write(&format!("venv/lib/{}/site-packages/{name}", version.display()), text);
    }

    fn call(&self, program: &str, words: &[&str]) {
        let mut command = self.0.program(program);
        Running::of(command.args(words).current_dir(self.path("project"))).ends().exits(0);
    }

    /// Runs a workflow with one task, and returns its log. `VENV` stands for the virtual
    /// environment. The workflow counts as converted from edition 1, unless `keys` has `edition: 3`.
    fn run(&self, keys: &str, script: &str) -> String {
        let keys = keys.replace("VENV", &self.path("venv").to_string_lossy());
        let script = serde_json::Value::from(script);
        let (top, own): (Vec<_>, Vec<_>) = keys.lines().partition(|it| it.starts_with("edition"));
        let task = [&own[..], &["id: a", &format!("run: {script}")]].concat().join("\n    ");
        self.write("project/w.yaml", &format!("{}\nfiles: .\ntasks:\n  - {task}", top.join("")));
        let quorate = |user: &User, line: &str| {
            Running::of(user.command(line).current_dir(self.path("project"))).ends().exits(0)
        };
        let mut user = User::new();
        let mut server = Server::start_with(&mut user, &["--no-worker"]);
        quorate(&user, "quorate apply -f w.yaml");
        signal(&server.child, "TERM");
        server.child.wait().expect("the server exits");
        if top.is_empty() {
            let runtime = tokio::runtime::Runtime::new().expect("a runtime");
            runtime.block_on(mark_as_converted(user.home.path().join("data")));
        }
        let _server = Server::start(&mut user);
        let run = quorate(&user, "quorate submit w --wait -q").word();
        let Ran { out, err, .. } = quorate(&user, &format!("quorate logs {run} a"));
        out + &err
    }

    #[track_caller]
    fn prints(&self, keys: &str, script: &str, expected: &str) {
        let log = self.run(keys, script);
        assert!(log.contains(&format!("found {expected}\n")), "{keys}: {log}");
    }
}

const BOTH: &str = "import clash, own; print('found', clash.BY, own.BY)";
const IN_VENV: &str = "path: VENV/bin\nshell: python";

#[test]
fn edition_selects_the_import_order() {
    if lacks(Need::Program("python3")) {
        return skipped();
    }
    let site = Site::new();
    site.install("clash.py", "BY = 'installed'");
    site.write("project/clash.py", "BY = 'shipped'");
    for keys in [
        IN_VENV,
        "shell: [VENV/bin/python3, -u]",
        "path: VENV/bin\nshell: python3\npreload: [clash, own]",
    ] {
        site.prints(keys, BOTH, "installed shipped");
    }
    site.prints(&format!("edition: 3\n{IN_VENV}"), BOTH, "shipped shipped");
    site.prints(&format!("edition: 3\n{IN_VENV}\npreload: clash"), BOTH, "shipped shipped");
}

#[test]
fn log_warns_once_about_each_module_that_the_edition_decides() {
    if lacks(Need::Program("python3")) {
        return skipped();
    }
    let site = Site::new();
    for name in ["clash.py", "data/__init__.py"] {
        site.install(name, "");
    }
    for name in ["clash.py", "csv.py", "data/rows.txt"] {
        site.write(&format!("project/{name}"), "");
    }
    let spawn = "import multiprocessing\ndef child(): import clash\nif __name__ == '__main__':\n \
                 multiprocessing.get_context('spawn').Process(target=child).start()";
    for (keys, script, warnings) in [
        ("", "import clash, csv, data, own", 1),
        ("", spawn, 1),
        ("preload: clash", "import clash", 1),
        ("edition: 3", "import clash", 0),
    ] {
        let log = site.run(&format!("{IN_VENV}\n{keys}"), script);
        assert_eq!(log.matches("quorate: warning: `import ").count(), warnings, "{keys}: {log}");
        assert_eq!(log.contains("site-packages/clash.py before the project's"), warnings > 0);
    }
}

#[test]
fn log_warns_about_a_hidden_module_in_a_namespace_package() {
    if lacks(Need::Program("python3")) {
        return skipped();
    }
    let site = Site::new();
    site.install("ns/deep/clash.py", "BY = 'installed'");
    for name in ["clash", "own"] {
        site.write(&format!("project/ns/deep/{name}.py"), "BY = 'shipped'");
    }
    let script = "from ns.deep import clash, own; print('found', clash.BY, own.BY)";
    let log = site.run(IN_VENV, script);
    assert!(log.contains("found installed shipped\n"), "{log}");
    assert!(log.contains("warning: `import ns.deep.clash` finds "), "{log}");
    assert_eq!(log.matches("quorate: warning: `import ").count(), 1, "{log}");
}

#[test]
fn shipped_script_hides_nothing_that_python_can_otherwise_import() {
    if lacks(Need::Program("python3")) {
        return skipped();
    }
    let site = Site::new();
    site.install("cloud/storage.py", "BY = 'namespace'");
    site.write("elsewhere/edited.py", "BY = 'editable'");
    let finder = format!(
        "import sys, importlib.util as util\nclass Finder:\n def find_spec(name, *_):\n  \
         if name == 'edited': return util.spec_from_file_location(name, {:?})\n\
         sys.meta_path.append(Finder)",
        site.path("elsewhere/edited.py").to_string_lossy()
    );
    site.install("finder.py", &finder);
    site.install("finder.pth", "import finder");
    site.write("project/lib/util.py", "BY = 'appended'");
    for name in ["cloud", "edited", "util"] {
        site.write(&format!("project/{name}.py"), "raise SystemExit('the script was imported')");
    }
    let script = "import sys; sys.path.append('lib'); import cloud.storage, edited, util\n\
                  print('found', cloud.storage.BY, edited.BY, util.BY)";
    site.prints(IN_VENV, script, "namespace editable appended");
}

#[test]
fn script_can_put_its_own_folder_first() {
    if lacks(Need::Program("python3")) {
        return skipped();
    }
    let site = Site::new();
    site.install("clash.py", "BY = 'installed'");
    site.write("project/clash.py", "BY = 'shipped'");
    let insert = "import os, sys\nif os.getcwd() not in sys.path: sys.path.insert(0, os.getcwd())";
    site.prints(IN_VENV, &format!("{insert}\n{BOTH}"), "shipped shipped");
}

const MAKE_WHEEL: &str = r#"
import zipfile
with zipfile.ZipFile("../wheels/clash-1-py3-none-any.whl", "w") as wheel:
    wheel.writestr("clash.py", "BY = 'installed'")
    wheel.writestr("clash-1.dist-info/METADATA", "Metadata-Version: 2.1\nName: clash\nVersion: 1\n")
    wheel.writestr("clash-1.dist-info/WHEEL", "Wheel-Version: 1.0\nRoot-Is-Purelib: true\n")
    wheel.writestr("clash-1.dist-info/RECORD", "")
"#;

#[test]
fn locked_project_follows_the_edition() {
    if lacks(Need::Program("python3")) {
        return skipped();
    }
    let uv = std::env::var_os("QUORATE_TEST_UV").map(PathBuf::from).filter(|uv| uv.is_file());
    let Some(uv) = uv.or_else(|| missing("uv in QUORATE_TEST_UV")) else {
        return skipped();
    };
    let site = Site::new();
    site.write("wheels/.keep", "");
    site.call("python3", &["-c", MAKE_WHEEL]);
    let project = format!(
        "[project]\nname = 'own'\nversion = '1'\nrequires-python = '>=3.8'\n\
         dependencies = ['clash']\n[tool.uv]\noffline = true\nno-index = true\nfind-links = ['{}']",
        site.path("wheels").display()
    );
    site.write("project/pyproject.toml", &project);
    site.call(uv.to_str().unwrap(), &["lock"]);
    site.write("project/clash.py", "BY = 'shipped'");
    site.write("project/src/deep.py", "");
    let keys = format!(
        "path: [{}]\npython: {{requirements: pyproject.toml}}\nshell: python",
        uv.parent().unwrap().display()
    );
    let script = format!("import deep; {BOTH}");
    site.prints(&keys, &script, "installed shipped");
    site.prints(&format!("edition: 3\n{keys}"), &script, "shipped shipped");
}
