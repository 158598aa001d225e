//! Tests of project files, SQL files, file classification and the project file.

use std::io;

use quorate_model::workflow::Action;
use quorate_model::{AlertKind, BundleId, Shift};
use quorate_spec::project::{self, FileKind, MISSING_BUNDLE, Origin, ProjectFiles, READ_BYTES_MAX};
use quorate_spec::{self as spec, Diagnostic, Parsed};
use serde_json::json;

const BUNDLE: BundleId = BundleId([7; 32]);

const LOAD: &str = "tasks: [{id: a, sql: {connection: DB, file: ./sql/a.sql, params: {day: a}}}]";

/// A project whose only file is `sql/a.sql`.
struct OneFile<'a>(&'a str);

impl ProjectFiles for OneFile<'_> {
    fn read(&self, path: &str) -> io::Result<String> {
        if path == "sql/a.sql" {
            Ok(self.0.to_owned())
        } else {
            Err(io::ErrorKind::NotFound.into())
        }
    }
}

fn compile(source: &str, sql: &str) -> Result<Parsed, Vec<Diagnostic>> {
    project::compile(source, Some("w"), Some((BUNDLE, &OneFile(sql))))
}

fn error(source: &str, sql: &str) -> String {
    spec::one_line(compile(source, sql).unwrap_err())
}

#[test]
fn sql_file_is_inlined_without_its_byte_order_mark() {
    let sql = "\u{feff}-- first\r\nselect :day;\r\nselect 'a\r\nb';\r\n";
    let parsed = compile(LOAD, sql).unwrap();
    assert_eq!(parsed.warnings, []);
    assert_eq!(*parsed.definition.bundle, Some(BUNDLE));
    let Action::Work { params, .. } = &parsed.definition.tasks[0].action else { panic!("no work") };
    let statements = json!([["-- first\r\nselect ", "day", ""], ["\r\nselect 'a\r\nb'"]]);
    assert_eq!(params.value()["statements"], statements);
}

#[test]
fn sql_errors_name_the_file_and_the_line() {
    for (sql, expected) in [
        ("select :day;\r\n\r\nselect 'open", "sql/a.sql:3: the quote ' is not closed"),
        ("-- :dy\nselect :day,\n:dy", "sql/a.sql:3: bind parameter `:dy` has no value"),
        ("\nselect '${{ ds }}'", "sql/a.sql:2: templates are not allowed in SQL statements"),
        ("s\0e\0", "sql/a.sql:1: the file contains a NUL byte"),
        ("-- nothing\n", "sql/a.sql contains no SQL statement"),
        (&"select :day;".repeat(1_001), "sql/a.sql has 1001 statements; the limit is 1000"),
    ] {
        assert_eq!(error(LOAD, sql), expected);
    }
    let placeholder = error(LOAD, "select :day,\n'{{ ds }}'");
    assert!(placeholder.starts_with("sql/a.sql:2: `{{ ds }}` is another tool's"));
}

#[test]
fn sql_files_have_a_limit_each_and_in_total() {
    let largest =
        format!("select :day /*{}*/", "x".repeat(READ_BYTES_MAX - "select :day /**/".len()));
    assert!(compile(LOAD, &largest).is_ok());
    assert!(error(LOAD, &format!("{largest} ")).contains("larger than the limit"));
    let tasks = |count: usize| {
        let sql = "sql: {connection: DB, file: sql/a.sql, params: {day: a}}";
        let tasks: Vec<String> = (0..count).map(|at| format!("{{id: t{at}, {sql}}}")).collect();
        format!("tasks: [{}]", tasks.join(", "))
    };
    let expected = "the SQL files of all tasks exceed the limit of 4194304 bytes";
    assert_eq!(error(&tasks(20), &largest), expected);
}

#[test]
fn files_that_the_compiler_needs_must_be_in_the_bundle() {
    assert_eq!(error(&LOAD.replace("a.sql", "b.sql"), ""), "sql/b.sql is not in the project");
    let python = "{python: {requirements: r.txt}, run: x}";
    assert_eq!(error(python, ""), "r.txt is not in the project");
}

#[test]
fn definition_compiled_without_its_files_refers_to_no_real_bundle() {
    for source in [LOAD, "{files: ., run: x}", "{python: {requirements: r.txt}, run: x}"] {
        assert!(project::needs_files(source), "{source}");
        let parsed = spec::parse(source, Some("w")).unwrap();
        assert_eq!(*parsed.definition.bundle, Some(MISSING_BUNDLE), "{source}");
    }
}

#[test]
fn declared_files_are_normalized_and_positioned() {
    let source = "\
files: [./scripts//, ./, '*.py', a/../up]
tasks:
  - {id: a, wait: {sql: {connection: DB, file: ready.sql}}}
  - {id: b, run: x, python: {requirements: ./r.txt}}
";
    let found = project::declared_files(source);
    let found: Vec<_> =
        found.iter().map(|file| (file.pattern.as_str(), file.origin, file.span.line)).collect();
    let expected = [
        ("scripts", Origin::Files, 1),
        (".", Origin::Files, 1),
        ("*.py", Origin::Files, 1),
        ("ready.sql", Origin::Sql, 3),
        ("r.txt", Origin::Requirements, 4),
    ];
    assert_eq!(found, expected);
}

#[test]
fn mentioned_paths_are_the_relative_paths_that_scripts_read() {
    let source = r#"
tasks:
  - id: a
    run: |
      ./job.sh --config=conf/a.toml "in.csv" > made.csv # see notes.md
      cat made.csv kept.csv /etc/a.conf $DIR/b.txt https://example.com/c ${{ run.id }} ./job.sh
      cd tools
    artifacts: kept.csv
  - {id: b, run: python x.py ../y.py ../../z.py, workdir: src}
  - {id: c, run: ./elsewhere.sh, workdir: /opt}
"#;
    let found = project::mentioned_paths(source);
    let paths: Vec<&str> = found.iter().map(|found| found.path.as_str()).collect();
    assert_eq!(paths, ["job.sh", "conf/a.toml", "in.csv", "tools", "src/x.py", "y.py"]);
    assert_eq!((found[3].span.line, found[3].span.column), (7, 10));
    assert!(found[0].warning().help.unwrap().contains("files: [job.sh]"));
}

#[test]
fn broken_workflows_are_not_mistaken_for_unrelated_files() {
    for source in [
        "run: x",
        "\u{feff}steps: []",
        "{\"command\": \"x\"}",
        "",
        "name: a\nschedule: '@daily'",
        "name: a\ntaks: []",
        "name: a\ntasks:\n\t- id: a",
        "name: a\non: push\nfoo: 1\nbar: 2\njobs: {}",
        "{\"tasks\": [",
        "- {id: a, run: x}",
    ] {
        assert_eq!(project::classify(source), FileKind::Workflow, "{source}");
    }
}

#[test]
fn files_of_other_tools_are_unrelated() {
    for source in [
        "name: app\nservices: {db: {image: postgres}}",
        "x-base: &base {image: a}\nservices:\n  db:\n    <<: *base",
        "apiVersion: v1\nkind: Pod\n---\napiVersion: v1",
        "name: env\nchannels: [conda-forge]\ndependencies: [python]",
        "name: shop\nversion: 1\nprofile: shop\nvars: {}",
        "Resources:\n  A: !Ref B",
        "- hosts: all\n  tasks: []",
        "{\"name\": \"app\", \"version\": \"1\", \"scripts\": {}}",
    ] {
        assert_eq!(project::classify(source), FileKind::Unrelated, "{source}");
    }
}

#[test]
fn project_file_declares_every_kind_of_setting() {
    let source = include_str!("../../testdata/project/complete.yaml");
    assert_eq!(project::classify(source), FileKind::Project);
    let project = project::read_project(source).unwrap();
    assert_eq!(project.warnings, []);
    assert_eq!((project.pools["reports"], project.pools["warehouse"]), (4, 2));
    let calendar = &project.calendars["business-days"];
    assert_eq!(calendar.include, ["MON-FRI"]);
    assert_eq!(calendar.exclude, ["12-25", "2027-04-02..2027-04-05"]);
    assert_eq!(calendar.shift, Shift::Next);
    assert_eq!(project.variables["地区"], json!(["north", "south"]));
    let prod = &project.environments["prod"];
    assert_eq!(prod.env["TOKEN"], "${{ secrets.TOKEN }}");
    assert_eq!(prod.setup.as_deref(), Some(". /opt/spark/env.sh"));
    let ops = &project.channels["ops"];
    assert_eq!((ops.kind.as_str(), ops.every.as_deref()), ("slack", Some("5m")));
    assert_eq!(ops.options["url"], "${{ secrets.SLACK_URL }}");
    assert_eq!(ops.when, Some([AlertKind::Failure, AlertKind::NoQuorum].into()));
    assert_eq!(project::read_project("# nothing yet\n").unwrap(), project::Project::default());
}

#[test]
fn credential_in_the_project_file_is_refused_and_not_echoed() {
    let source = "channels:\n  pager: {kind: pagerduty, options: {key: hunter2}}\n";
    let text = spec::render_text(&project::read_project(source).unwrap_err(), "p.yaml", source);
    assert!(text.contains("line 2: `key` is a credential") && !text.contains("hunter2"), "{text}");
}

#[test]
fn formatter_orders_the_new_keys() {
    let source = "tasks:\n- run: x\n  path: bin\n  id: a\n  cwd: src\nfiles: .\nname: w\n";
    let expected =
        "name: w\nfiles: .\ntasks:\n  - id: a\n    run: x\n    workdir: src\n    path: bin\n";
    assert_eq!(spec::format(source, None).unwrap(), expected);
    let source = "channels:\n    b:\n        every: 1m # rare\n        kind: log\npools: {a: 1}";
    let expected = "pools: {a: 1}\nchannels:\n  b:\n    kind: log\n    every: 1m # rare\n";
    assert_eq!(project::format_project(source).unwrap(), expected);
}
