//! Files from above the workflow's folder.

use super::Checkout;
use crate::user::Server;

const WORKFLOW: &str = r#"
files: [../../lib, own.txt]
tasks:
  - id: a
    for_each: [1]
    run: cat ../../lib/word own.txt > out; basename "$PWD" >> out
    artifacts: [out]
  - id: b
    needs: a
    inputs: [a]
    workdir: ../..
    run: echo $(cat a/0/out "$QUORATE_PROJECT_DIR/own.txt") * >> LEDGER
  - {id: c, uses: ../../lib/say.yaml}
"#;

#[test]
fn a_workflow_ships_any_folder_below_the_project_file() {
    let file = "flows/daily/w.yaml";
    let mut it = Checkout::new(&[
        (file, WORKFLOW),
        ("flows/daily/own.txt", "own\n"),
        ("lib/word", "one\n"),
        ("lib/say.yaml", "kind: template\nrun: cat own.txt >> LEDGER"),
        ("private/key", ""),
    ]);
    it.refuses(&format!("run {file}"), "put a quorate.project.yaml");
    it.write("quorate.project.yaml", "");
    it.runs(&format!("run {file}"), &["one own daily own a flows lib", "own"]);

    let _server = Server::start(&mut it.user);
    let applied = it.runs(&format!("apply {file}"), &[]);
    assert!(!applied.err.contains("warning"), "{applied:#?}");
    it.runs(&format!("diff {file}"), &[]);
    it.write("lib/word", "two\n");
    it.runs("submit w --wait", &["one own daily own a flows lib", "own"]);
    it.runs(&format!("submit {file} --wait"), &["own", "two own daily own a flows lib"]);

    it.edit(file, "own.txt]", "../../../ledger]");
    it.refuses(&format!("run {file}"), "the project ends at its file");
}

#[cfg(feature = "sql")]
#[test]
fn sql_and_copy_tasks_read_shared_files() {
    let text = r#"
files: [../lib]
params: {name: in.csv}
env: {DB: "sqlite:LEDGER.db"}
order: sequential
tasks:
  - {id: a, sql: {connection: DB, file: ../lib/create.sql}}
  - {id: b, copy: {from: {csv: "../${{ params.name }}"}, to: {connection: DB, table: t}}}
  - {id: c, copy: {from: {connection: DB, query: select n from t}, to: {csv: out.csv}}}
  - {id: d, inputs: [c], run: cat out.csv >> LEDGER}
"#;
    let it = Checkout::new(&[
        ("quorate.project.yaml", ""),
        ("flows/w.yaml", text),
        ("lib/create.sql", "create table t (n int)"),
        ("lib/in.csv", "n\n5\n"),
    ]);
    it.runs("run flows/w.yaml -p name=lib/in.csv", &["5", "n"]);
    it.check("run flows/w.yaml --from b -p name=../in.csv", 3, &[]).prints("cannot contain `..`");
}
