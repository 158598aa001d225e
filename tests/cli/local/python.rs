//! Imports in inline Python, and environments from `uv.lock`.

use std::path::PathBuf;
use std::process::Command;

use quorate_test_support::skip::{missing, skipped};

use super::Checkout;

fn python() -> Option<()> {
    let works = Command::new("python3").arg("-V").output().is_ok_and(|it| it.status.success());
    works.then_some(()).or_else(|| missing("python3"))
}

#[test]
fn inline_python_imports_shipped_modules_and_inputs() {
    let Some(()) = python() else { return skipped() };
    let text = r#"
files: [., ../lib]
tasks:
  - {id: a, run: echo N=1 > made.py, artifacts: [made.py]}
  - id: b
    needs: a
    inputs: [a]
    workdir: elsewhere
    shell: python
    run: |
      import json, multiprocessing, sys, made, near, lib.far
      def write():
          with open("LEDGER", "a") as ledger:
              json.dump([made.N, near.N, lib.far.N, sys.argv[1:]], ledger)
      if __name__ == "__main__":
          multiprocessing.get_context("spawn").Process(target=write).start()
"#;
    let it = Checkout::new(&[
        ("quorate.project.yaml", ""),
        ("flows/w.yaml", text),
        ("flows/near.py", "N = 2"),
        ("flows/json.py", "raise SystemExit('this hides the standard library')"),
        ("lib/far.py", "N = 3"),
    ]);
    it.runs("run flows/w.yaml", &["[1, 2, 3, []]"]);
    it.edit("flows/w.yaml", "made, near", "absent");
    it.check("run flows/w.yaml --only b", 3, &[]).prints("line 1").prints("sys, absent");
}

/// Writes a wheel of the package `pin`, whose module knows its version.
const MAKE_WHEEL: &str = r#"
import sys, zipfile
v = sys.argv[1]
with zipfile.ZipFile(f"../wheels/pin-{v}-py3-none-any.whl", "w") as wheel:
    wheel.writestr("pin.py", f"V = {v}")
    wheel.writestr(f"pin-{v}.dist-info/METADATA", f"Metadata-Version: 2.1\nName: pin\nVersion: {v}\n")
    wheel.writestr(f"pin-{v}.dist-info/WHEEL", "Wheel-Version: 1.0\nRoot-Is-Purelib: true\n")
    wheel.writestr(f"pin-{v}.dist-info/RECORD", "")
"#;

#[test]
fn locked_versions_are_installed_once_for_all_local_runs() {
    let uv = std::env::var_os("QUORATE_TEST_UV").map(PathBuf::from).filter(|uv| uv.is_file());
    let Some(uv) = python().and(uv).or_else(|| missing("uv in QUORATE_TEST_UV")) else {
        return skipped();
    };
    let text = format!(
        "files: [../src]\npath: [{}]\npython: {{requirements: ../pyproject.toml}}\n\
         run: python -c 'import pin, own; print(pin.V, own.V)' >> LEDGER",
        uv.parent().unwrap().display()
    );
    let it = Checkout::new(&[
        ("quorate.project.yaml", ""),
        ("flows/w.yaml", &text),
        ("src/own.py", "V = 'a'"),
        ("../wheels/.keep", ""),
    ]);
    let project = format!(
        "[project]\nname = 'own'\nversion = '1'\nrequires-python = '>=3.8'\n\
         dependencies = ['pin']\n[tool.uv]\noffline = true\nno-index = true\nfind-links = ['{}']",
        it.user.home.path().join("wheels").display()
    );
    it.write("pyproject.toml", &project);
    let call = |program: &str, words: &[&str]| {
        let output =
            it.user.program(program).args(words).current_dir(it.path("")).output().unwrap();
        assert!(output.status.success(), "{output:?}");
    };
    call("python3", &["-c", MAKE_WHEEL, "1"]);
    call(uv.to_str().unwrap(), &["lock"]);
    call("python3", &["-c", MAKE_WHEEL, "2"]);
    it.runs("run flows/w.yaml", &["1 a"]).prints("building the Python environment");
    it.write("src/own.py", "V = 'b'");
    let again = it.runs("run flows/w.yaml", &["1 b"]);
    assert!(!again.out.contains("building"), "{again:#?}");
    it.edit("pyproject.toml", "'pin'", "'pin>1'");
    it.check("run flows/w.yaml", 3, &[]).prints("needs to be updated");
    call(uv.to_str().unwrap(), &["lock"]);
    it.runs("run flows/w.yaml", &["2 b"]);
}

const FUNCTIONS: &str = r#"
from quorate import task, workflow

@task
def sizes(top: int) -> list[int]:
    return [1, top]

@task
def text(size: int) -> str:
    return "x" * size

@task
def length(value: str) -> int:
    return len(value)

@task
def report(lengths: list[int], title: str) -> None:
    with open("LEDGER", "a") as ledger:
        print(title, lengths, file=ledger)

@workflow
def sums(top: int = 300000, title: str = "a") -> None:
    report(length.map(text.map(sizes(top))), title)
"#;

#[test]
fn python_functions_get_small_and_large_saved_values() {
    let Some(()) = python() else { return skipped() };
    let it = Checkout::new(&[("sums.quorate.py", FUNCTIONS)]);
    it.runs("run sums.quorate.py", &["a [1, 300000]"]);
    it.edit("sums.quorate.py", "len(value)", "len(value) + 1");
    it.refuses("run sums.quorate.py --only report", "length was edited");
    it.runs("run sums.quorate.py --from length -p title=b", &["b [2, 300001]"]);
    it.refuses("run sums.quorate.py --only report -p top=5", "params.top");
}
