//! Tests of template files, of `uses` and `with`, and of the checks at run time.

use std::collections::BTreeMap;
use std::io;

use quorate_model::BundleId;
use quorate_model::format::FormatVersion;
use quorate_model::workflow::{Action, SlotKind, TaskDefinition};
use serde_json::{Value, json};

use super::call::Call;
use super::{JSON_SCHEMA, all_shipped, format_template, read_template};
use crate::project::{self, FileKind, MISSING_BUNDLE, ProjectFiles};
use crate::{Diagnostic, parse};

const LOAD: &str = "\
kind: template
inputs:
  table: {type: string, pattern: '[a-z0-9.]+'}
  rows: {type: int, default: 10, min: 1}
  day: {type: date, required: false}
  dry: {type: bool, default: false}
  args: {type: list, required: false}
  conf: {type: map, required: false}
outputs:
  count: The number of rows.
run: echo \"$INPUT_TABLE\"
";

struct Files(BTreeMap<&'static str, String>);

impl ProjectFiles for Files {
    fn read(&self, path: &str) -> io::Result<String> {
        self.0.get(path).cloned().ok_or_else(|| io::ErrorKind::NotFound.into())
    }
}

fn messages(found: Vec<Diagnostic>) -> String {
    let line = |one: Diagnostic| format!("{} ({})", one.message, one.help.unwrap_or_default());
    found.into_iter().map(line).collect::<Vec<_>>().join("\n")
}

fn compile_with(files: &[(&'static str, &str)], tasks: &str) -> Result<TaskDefinition, String> {
    let files = Files(files.iter().map(|(path, text)| (*path, (*text).to_owned())).collect());
    let text = format!("params: {{p: x}}\ntasks: [{tasks}]");
    let parsed = project::compile(&text, Some("w"), Some((BundleId([1; 32]), &files)));
    Ok(parsed.map_err(messages)?.definition.tasks.remove(0))
}

fn compile(tasks: &str) -> Result<TaskDefinition, String> {
    compile_with(&[("templates/load.yaml", LOAD)], tasks)
}

fn call_of(task: &TaskDefinition) -> Call {
    let Action::Work { params, .. } = &task.action else { panic!("{task:?}") };
    serde_json::from_value(params.value()).unwrap()
}

#[track_caller]
fn assert_error<T: std::fmt::Debug>(result: Result<T, String>, expected: &str) {
    let error = result.unwrap_err();
    assert!(error.contains(expected) && !error.contains('\n'), "{error}");
}

#[test]
fn definition_holds_a_copy_of_the_template() {
    let with = "{table: 1.10, rows: 007, dry: True, args: [1.10, 2, a b], conf: {k: [1]}}";
    let task = compile(&format!("{{id: a, uses: load, with: {with}}}")).unwrap();
    let call = call_of(&task);
    assert_eq!(call.run.as_deref(), Some("echo \"$INPUT_TABLE\""));
    assert!(task.demand.job.0.is_none());
    let given = call.given().unwrap();
    let texts = given.iter().map(|(name, one)| ((*name).to_owned(), json!(one.text)));
    let expected = json!({
        "table": "1.10", "rows": "7", "day": "", "dry": "true",
        "args": r#"["1.10",2,"a b"]"#, "conf": r#"{"k":[1]}"#,
    });
    assert_eq!(texts.collect::<Value>(), expected);
    assert_eq!(given["args"].items.as_deref().unwrap(), ["1.10", "2", "a b"]);
    assert_eq!(given["conf"].items.as_deref().unwrap(), ["k=[1]"]);
}

#[test]
fn literal_inputs_are_checked_by_the_compiler() {
    for (with, expected) in [
        ("{}", "`load` needs the input `table`"),
        ("{table: }", "`load` needs the input `table`"),
        ("{table: ''}", "input `table` of `load` must not be empty"),
        ("{tabel: a}", "`load` has no input `tabel` (did you mean `table`?)"),
        ("{table: A}", "must fully match [a-z0-9.]+, not \"A\""),
        ("{table: [a]}", "must be of type string"),
        ("{table: ['${{ params.p }}']}", "must be of type string"),
        ("{table: a, rows: 0}", "must be 1 or more"),
        ("{table: a, rows: 1.5}", "must be of type int, not \"1.5\""),
        ("{table: a, rows: ''}", "must be of type int"),
        ("{table: a, day: 2026-02-30}", "must be of type date"),
        ("{table: a, args: --all}", "write each item separately"),
        ("{table: a, args: [a, null]}", "must be a string, not null"),
        ("{table: a, conf: {a=b: c}}", "contains '='"),
        ("{table: '${{ params.q }}'}", "`params.q` is not declared"),
        ("[a]", "must be a mapping"),
    ] {
        assert_error(compile(&format!("{{id: a, uses: load, with: {with}}}")), expected);
    }
}

#[test]
fn results_of_expressions_are_checked_at_run_time() {
    let task = compile("{id: a, uses: load, with: {table: a, rows: '${{ params.p }}'}}").unwrap();
    let given = |name: &str, text: &str| {
        let mut call = call_of(&task);
        call.with.insert("rows".to_owned(), json!("3"));
        call.with.insert(name.to_owned(), json!(text));
        call.given().map(|given| given[name].text.clone())
    };
    assert_eq!(given("rows", "3").unwrap(), "3");
    assert_eq!(given("args", "[\"a\", 1]").unwrap(), "[\"a\",1]");
    assert_eq!(given("args", "").unwrap(), "[]");
    assert_error(given("rows", "3; rm"), "input `rows` of `load` must be of type int");
    assert_error(given("args", "{}"), "must be of type list");
    assert_error(given("args", "[\"\\u0000\"]"), "NUL");
    assert_error(given("args", &json!(vec![1; 257]).to_string()), "the limit is 256");
    assert_error(given("table", &"a".repeat(100_000)), "the limit is 98304");
    let long = given("rows", &"s".repeat(81)).unwrap_err();
    assert!(!long.contains("ss"), "part of a secret would not be masked: {long}");
}

#[test]
fn exactly_one_of_a_group_must_be_set() {
    let expected = "`hive` needs exactly one of the inputs `sql`, `file`";
    assert_error(compile("{id: a, uses: hive}"), expected);
    assert_error(compile("{id: a, uses: hive, with: {sql: a, file: b}}"), expected);
    let task = compile("{id: a, uses: hive, with: {sql: a, file: '${{ params.p }}'}}").unwrap();
    assert_error(call_of(&task).given(), expected);
}

#[test]
fn required_list_must_have_an_item() {
    let files = [("templates/a.yaml", "{kind: template, inputs: {l: {type: list}}, run: a}")];
    assert_error(compile_with(&files, "{id: a, uses: a, with: {l: []}}"), "must not be empty");
}

#[test]
fn input_that_names_the_host_of_a_secret_is_safeguarded() {
    let with = "{tool: import, connect: '${{ params.db }}', password: '${{ secrets.P }}'}";
    let text = format!("params: {{db: x}}\ntasks: [{{id: a, uses: sqoop, with: {with}}}]");
    let warnings = messages(parse(&text, Some("w")).unwrap().warnings);
    assert!(warnings.contains("`params.db` decides where a secret is sent"), "{warnings}");
}

#[test]
fn only_declared_outputs_can_be_read() {
    let reading = |output: &str| {
        let read = format!("env: {{N: '${{{{ tasks.a.outputs.{output} }}}}'}}");
        compile(&format!(
            "{{id: a, uses: load, with: {{table: a}}}}, {{id: b, needs: a, run: x, {read}}}"
        ))
    };
    reading("count").unwrap();
    assert_error(reading("cuont"), "`a` has no output `cuont` (did you mean `count`?)");
}

#[test]
fn template_with_hooks_is_a_remote_job() {
    let flink = "id: a, uses: flink, with: {url: 'http://flink.example:8081', jar: a.jar}";
    let job = compile(&format!("{{{flink}}}")).unwrap().demand.job.0.unwrap();
    assert_eq!((job.kind.as_str(), job.slot), ("hooks", SlotKind::Remote));
    assert_error(compile(&format!("{{{flink}, on_master_loss: continue}}")), "does not apply");
    compile("{id: a, uses: dbt, on_master_loss: continue}").unwrap();
}

#[test]
fn name_selects_one_template() {
    assert_error(compile("{id: a, uses: flnk}"), "did you mean the shipped template `flink`?");
    assert_error(compile("{id: a, uses: load.yaml}"), "is not a template name");
    assert_error(compile("{id: a, uses: a/../../load.yaml}"), "leaves the project");
    assert_error(compile("{id: a, uses: actions/checkout@v4}"), "not in the project");
    assert_error(compile("{id: a, run: x, with: {a: b}}"), "only applies to a task with `uses`");
    let files = [("templates/dbt.yaml", LOAD)];
    assert_error(compile_with(&files, "{id: a, uses: dbt}"), "uses: ./templates/dbt.yaml");
    let own = compile_with(&files, "{id: a, uses: ./templates/dbt.yaml, with: {table: a}}");
    assert!(call_of(&own.unwrap()).inputs.contains_key("table"));
}

#[test]
fn only_project_templates_need_a_bundle() {
    let bundle = |name| {
        let text = format!("tasks: [{{id: a, uses: {name}}}]");
        parse(&text, Some("w")).unwrap().definition.bundle.0
    };
    assert_eq!((bundle("dbt"), bundle("load")), (None, Some(MISSING_BUNDLE)));
}

#[test]
fn template_is_kept_from_workers_of_the_previous_release() {
    let parsed = parse("tasks: [{id: a, uses: dbt}]", Some("w")).unwrap();
    assert!(FormatVersion::required_by(&parsed.definition) > FormatVersion::V1);
}

#[test]
fn error_in_a_template_names_its_file_and_line_once() {
    let broken = LOAD.replace("type: date", "type: daet");
    let tasks = "{id: a, uses: load}, {id: b, uses: load}";
    assert_error(
        compile_with(&[("templates/load.yaml", &broken)], tasks),
        "templates/load.yaml:5:15: \"daet\" is not a valid parameter type (did you mean `date`?)",
    );
}

#[test]
fn invalid_templates_are_rejected() {
    let hooks = "hooks: {find: a, submit: a, follow: a";
    for (text, expected) in [
        ("", "needs `run`"),
        ("run: echo ${{ inputs.a }}", "cannot contain expressions"),
        ("run: a\nshell: '${{ vars.a }}'", "a template in `shell`"),
        ("run: a\ninputs: {a-b: {type: int}}", "not a valid input name"),
        ("run: a\ninputs: {a: 1}", "must be a mapping with a `type`"),
        ("run: a\ninputs: {a: {type: secret}}", "secrets.NAME"),
        ("run: a\ninputs: {a: {type: int, default: x}}", "the default must be of type int"),
        ("run: a\ninputs: {a: {type: string, default: '${{ ds }}'}}", "cannot contain expressions"),
        ("run: a\ninputs: {a: {type: int}}\none_of: [a]", "needs `required: false`"),
        (&format!("{hooks}}}"), "needs `cancel`"),
        (&format!("{hooks}, cancel: a}}\nrun: a"), "cannot be used together"),
        (&format!("{hooks}, cancel: a, poll: 1ms}}"), "at least one second"),
    ] {
        assert_error(read_template(&format!("kind: template\n{text}")).map_err(messages), expected);
    }
    assert_error(read_template("run: a").map_err(messages), "add `kind: template`");
}

#[test]
fn shipped_templates_are_valid_and_formatted() {
    let schema = jsonschema::draft202012::new(&serde_json::from_str(JSON_SCHEMA).unwrap()).unwrap();
    for (name, text) in all_shipped() {
        let template = read_template(text).unwrap_or_else(|found| panic!("{name}: {found:?}"));
        assert_eq!(template.warnings, [], "{name}");
        assert_eq!(template.about.len(), template.input_count(), "{name} lacks a description");
        assert_eq!(format_template(text).unwrap(), text, "{name}");
        assert_eq!(project::classify(text), FileKind::Template, "{name}");
        schema.validate(&serde_saphyr::from_str::<Value>(text).unwrap()).unwrap();
    }
}

#[test]
fn broken_template_is_not_taken_for_a_workflow() {
    assert_eq!(project::classify("kind: template\nrun: [a\n"), FileKind::Template);
}

#[test]
fn capitalized_boolean_in_a_map_is_a_boolean() {
    let task = "{id: a, uses: dbt, with: {vars: {a: False, b: 'False'}, args: [False]}}";
    let parsed = parse(&format!("tasks: [{task}]"), Some("w")).unwrap();
    let with = call_of(&parsed.definition.tasks[0]).with;
    assert_eq!(with["vars"], json!({"a": false, "b": "False"}));
    assert_eq!(with["args"], json!(["False"]));
}

#[test]
fn email_is_repeated_only_by_the_choice_of_its_own_task() {
    use quorate_model::workflow::{OnLost, RetryCause};
    let read = |keys: &str| {
        let text = format!(
            "defaults: {{on_lost: retry, preemptible: true, retry: {{limit: 2, on: timeout}}}}\n\
             tasks: [{{id: a, uses: email, connection: m, with: {{to: a@b, subject: s}}, {keys}}}]"
        );
        let task = parse(&text, Some("w")).unwrap().definition.tasks.remove(0);
        (task.on_lost, task.retry.on.clone(), task.conduct.refuses_preemption)
    };
    let careful = (OnLost::Hold, vec![RetryCause::ExitCode(75)], true);
    assert_eq!((read(""), read("retry: 3")), (careful.clone(), careful));
    let chosen = read("on_lost: retry, preemptible: true, retry: {limit: 1, on: exit}");
    assert_eq!(chosen, (OnLost::Retry, vec![RetryCause::Exit], false));
}

#[test]
fn email_inputs_are_checked_together() {
    for (keys, expected) in [
        ("with: {to: a@b, subject: s}", "needs a mail server"),
        ("connection: m, with: {to: '', subject: s}", "must not be empty"),
        ("connection: m, with: {to: a@b, subject: s, if_empty: skip}", "needs a result"),
        ("connection: m, with: {to: a@b, subject: s, csv: a, rows: []}", "used together"),
        ("connection: m, with: {to: a@b, subject: s, csv: a, filename: a.xls}", "must fully match"),
    ] {
        assert_error(compile(&format!("{{id: a, uses: email, {keys}}}")), expected);
    }
}
