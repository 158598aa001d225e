//! Without `edition: 2`, inline Python imports an installed package ahead of a shipped script, as
//! in 0.2.0. `format_3.rs` checks stored definitions.

use std::fs;
use std::path::PathBuf;

use quorate_test_support::machine::Need;
use quorate_test_support::skip::{lacks, missing, skipped};
use quorate_test_support::user::{Ran, Running, User};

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

    /// Runs a CLI command on a workflow with one task. `VENV` stands for the virtual environment.
    fn quorate(&self, verb: &str, keys: &str, script: &str) -> Ran {
        let keys = keys.replace("VENV", &self.path("venv").to_string_lossy());
        let script = serde_json::Value::from(script);
        let is_top = |line: &&str| line.starts_with("edition") || line.starts_with("files");
        let (top, own): (Vec<_>, Vec<_>) = keys.lines().partition(is_top);
        let task = [&own[..], &["id: a", &format!("run: {script}")]].concat().join("\n    ");
        self.write("project/w.yaml", &format!("{}\ntasks:\n  - {task}", top.join("\n")));
        let mut command = self.0.command(&format!("quorate {verb} w.yaml"));
        Running::of(command.current_dir(self.path("project"))).ends().exits(0)
    }

    #[track_caller]
    fn prints(&self, keys: &str, script: &str, expected: &str) {
        let ran = self.quorate("run", &format!("files: .\n{keys}"), script);
        assert!(ran.out.contains(&format!("found {expected}\n")), "{keys}: {ran:#?}");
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
        "edition: 1\nshell: [VENV/bin/python3, -u]",
        "path: VENV/bin\nshell: python3\npreload: [clash, own]",
    ] {
        site.prints(keys, BOTH, "installed shipped");
    }
    site.prints(&format!("edition: 2\n{IN_VENV}"), BOTH, "shipped shipped");
    site.prints(&format!("edition: 2\n{IN_VENV}\npreload: clash"), BOTH, "shipped shipped");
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
        ("edition: 2", "import clash", 0),
    ] {
        let Ran { out, err, .. } =
            site.quorate("run", &format!("files: .\n{IN_VENV}\n{keys}"), script);
        let log = out + &err;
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
    let Ran { out, err, .. } = site.quorate("run", &format!("files: .\n{IN_VENV}"), script);
    let log = out + &err;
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
    site.prints(&format!("edition: 2\n{keys}"), &script, "shipped shipped");
}

#[test]
fn validate_notes_the_order_where_it_can_matter() {
    if lacks(Need::Program("python3")) {
        return skipped();
    }
    let site = Site::new();
    for (keys, has_note) in [
        ("files: own.py\nshell: python", true),
        ("workdir: /srv\nshell: [python3, -u]", true),
        ("shell: python", false),
        ("files: own.py", false),
        ("edition: 1\nfiles: own.py\nshell: python", false),
    ] {
        let Ran { out, err, .. } = site.quorate("validate --strict", keys, "true");
        assert_eq!((out + &err).contains("prefers an installed package"), has_note, "{keys}");
    }
}
