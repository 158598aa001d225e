//! Imports the files in `testdata`, and compares the project and the report with a golden file.
//! `UPDATE_GOLDENFILES=1` rewrites the golden files.

#![expect(clippy::unwrap_used, reason = "a panic fails the test")]

use std::fs;
use std::path::{Path, PathBuf};

use quorate_import::report::Status;
use quorate_import::{Format, Importer, Options, Project};
use quorate_model::workflow::Action;
use serde_json::{Value, json};

fn testdata() -> PathBuf {
    Path::new(env!("CARGO_MANIFEST_DIR")).join("testdata")
}

fn import(inputs: &[(&str, String)]) -> Project {
    import_in(None, inputs)
}

/// `zone` is that of the old scheduler.
fn import_in(zone: Option<&str>, inputs: &[(&str, String)]) -> Project {
    let mut options = Options::default();
    options.timezone = zone.map(str::to_owned);
    let mut importer = Importer::new(options);
    let neighbors = |file: &str| {
        let text = fs::read_to_string(testdata().join("pyds").join(file)).ok();
        text.filter(|_| !file.contains('/')).ok_or_else(|| "no such file".to_owned())
    };
    for (path, text) in inputs {
        importer.add(path, text, Format::detect(text).unwrap(), &neighbors);
    }
    importer.finish(&mut |_, _| {})
}

fn read<'p>(paths: &[&'p str]) -> Vec<(&'p str, String)> {
    paths.iter().map(|path| (*path, fs::read_to_string(testdata().join(path)).unwrap())).collect()
}

fn render(project: &Project) -> String {
    let mut text = String::new();
    for (path, file) in &project.files {
        text += &format!("==> {path}\n{}\n", String::from_utf8_lossy(&file.bytes));
    }
    for entry in &project.report.workflows {
        text += &format!("{} from {}: {:?}\n", entry.name, entry.source, entry.status);
        for finding in &entry.findings {
            let task = finding.task.as_deref().unwrap_or("-");
            text += &format!("  {:?} {task}: {}\n", finding.level, finding.reason);
        }
    }
    for need in &project.report.provide {
        text += &format!("{:?} {} {:?}: {}\n", need.kind, need.name, need.workflows, need.purpose);
    }
    text
}

#[track_caller]
fn assert_golden(name: &str, paths: &[&str]) {
    let inputs = read(paths);
    let project = import(&inputs);
    let (text, path) = (render(&project), testdata().join(name));
    if std::env::var_os("UPDATE_GOLDENFILES").is_some() {
        fs::write(&path, &text).unwrap();
    }
    assert_eq!(text, fs::read_to_string(path).unwrap());
    assert_eq!((project.report.summary.invalid, &project.report.problems), (0, &Vec::new()));
    assert!(!text.contains("hunter2"), "a password reached the output");
    let from_windows = inputs
        .iter()
        .map(|(path, text)| (*path, format!("\u{feff}{}", text.replace('\n', "\r\n"))));
    assert_eq!(render(&import(&from_windows.collect::<Vec<_>>())), text);
}

#[test]
fn crontabs_match_their_golden_file() {
    assert_golden("crontab.out", &["crontab", "cron.d/reports"]);
}

#[test]
fn dkron_jobs_match_their_golden_file() {
    assert_golden("dkron.out", &["dkron.json"]);
}

#[test]
fn pydolphinscheduler_files_match_their_golden_file() {
    assert_golden("pyds.out", &["pyds/parent.yaml", "pyds/child.yaml", "pyds/others.yaml"]);
}

#[test]
fn a_bad_line_or_job_is_reported_and_the_others_are_imported() {
    let project = import(&[
        ("tab", "0 * * * * /bin/a\n0 0 * /bin/b --password hunter2\n".to_owned()),
        ("jobs", r#"[7, {"name": "c", "executor_config": {}}] {"name": "#.to_owned()),
        ("flow", "workflow: {name: d}\ntasks: [{name: e, task_type: Shell, deps: f}]".to_owned()),
    ]);
    let statuses: Vec<_> =
        project.report.workflows.iter().map(|one| (&*one.name, one.status)).collect();
    assert_eq!(statuses, [("tab-a", Status::Exact), ("c", Status::NeedsWork)]);
    let sources: Vec<&str> = project.report.problems.iter().map(|one| &*one.source).collect();
    assert_eq!(sources, ["flow", "jobs", "jobs", "tab:2"]);
    assert!(!format!("{:?}", project.report).contains("hunter2"));
}

#[test]
fn every_beginning_of_a_file_imports_without_a_panic_or_an_invalid_workflow() {
    for (path, text) in read(&["crontab", "cron.d/reports", "pyds/child.yaml"]) {
        let beginnings = text.char_indices().step_by(3).map(|(end, _)| &text[..end]);
        for text in beginnings.filter(|text| Format::detect(text).is_some()) {
            let project = import(&[(path, text.to_owned())]);
            assert_eq!(project.report.summary.invalid, 0, "{}", render(&project));
        }
    }
}

#[test]
fn workflow_files_and_scripts_are_in_no_foreign_format() {
    for text in [
        "params: {task_type: a}\ntasks:\n  - id: a\n    workflow: child\n",
        r#"{"name": "a", "schedule": "@daily", "run": "true"}"#,
        "#!/bin/sh\nset -e\ncrontab - <<END\n@daily true\nEND\n",
        "",
    ] {
        assert_eq!(Format::detect(text), None, "{text}");
    }
}

/// The lines of the imported workflows that mention a time zone.
fn zone_keys(zone: Option<&str>, text: &str) -> String {
    let project = import_in(zone, &[("jobs", text.to_owned())]);
    assert_eq!(project.report.summary.invalid, 0);
    let files = project.files.values().map(|file| String::from_utf8_lossy(&file.bytes));
    let text = files.collect::<String>();
    let is_key = |line: &&str| line.contains("timezone: ") || line.contains("TZ: ");
    text.lines().filter(is_key).map(str::trim).collect::<Vec<_>>().join("; ")
}

fn dolphin_export(zone: &str, kind: &str, params: &Value) -> String {
    let task = json!({"code": 1, "name": "a", "taskType": kind, "taskParams": params});
    let mut export = json!({"workflowDefinition": {"name": "w"}, "taskDefinitionList": [task]});
    if !zone.is_empty() {
        export["schedule"] = json!({"crontab": "0 0 2 * * ? *", "timezoneId": zone});
    }
    export.to_string()
}

#[test]
fn a_command_keeps_the_zone_of_its_machine() {
    let tokyo = Some("Asia/Tokyo");
    let script = |zone| dolphin_export(zone, "SHELL", &json!({"rawScript": "date"}));
    let request = dolphin_export("Europe/Paris", "HTTP", &json!({"url": "http://a.example/"}));
    let dkron = r#"{"name": "a", "executor": "shell", "executor_config": {"command": "date"}}"#;
    let in_paris = "CRON_TZ=Europe/Paris\n0 6 * * * date";
    for (machine, text, expected) in [
        (tokyo, "0 6 * * * date", "timezone: Asia/Tokyo"),
        (tokyo, "@reboot date", "timezone: Asia/Tokyo"),
        (tokyo, in_paris, "timezone: Europe/Paris; env: {TZ: Asia/Tokyo}"),
        (None, in_paris, "timezone: Europe/Paris; share_timezone: false"),
        (None, "TZ=UTC\n0 6 * * * date", "env: {TZ: UTC}"),
        (tokyo, dkron, "timezone: Asia/Tokyo"),
        (None, dkron, "share_timezone: false"),
        (tokyo, &script("Asia/Tokyo"), "timezone: Asia/Tokyo"),
        (Some("UTC"), &script(""), "timezone: UTC"),
        (None, &script("Asia/Tokyo"), "timezone: Asia/Tokyo; share_timezone: false"),
        (tokyo, &script("UTC"), "share_timezone: false; env: {TZ: Asia/Tokyo}"),
        (None, &request, "timezone: Europe/Paris"),
    ] {
        assert_eq!(zone_keys(machine, text), expected, "{text}");
    }
}

#[test]
fn no_imported_task_can_be_preempted() {
    let paths = ["crontab", "dkron.json", "dolphin/control.json", "pyds/parent.yaml"];
    let project = import(&read(&paths));
    let mut count = 0;
    for entry in &project.report.workflows {
        let text = String::from_utf8_lossy(&project.files[&entry.file].bytes);
        let Ok(parsed) = quorate_spec::parse(&text, None) else { continue };
        let tasks = parsed.definition.tasks.iter();
        for task in tasks.filter(|task| matches!(task.action, Action::Work { .. })) {
            assert!(task.conduct.refuses_preemption, "{} of {}", task.id, entry.name);
            count += 1;
        }
    }
    assert!(count > 30, "{count}");
}

#[test]
fn sql_with_an_unknown_placeholder_is_sent_as_written() {
    for (sql, is_verbatim) in [("select '{{ ds }}'", true), ("select 1 -- {{ ds }}", false)] {
        let params = json!({"type": "POSTGRESQL", "datasource": 1, "sql": sql});
        let text = render(&import(&[("w.json", dolphin_export("", "SQL", &params))]));
        assert!(!text.contains("Unconverted"), "{text}");
        assert_eq!(text.contains("verbatim: true"), is_verbatim, "{text}");
    }
}

/// Like [`assert_golden`], for DolphinScheduler exports, some of whose workflows are broken.
#[track_caller]
fn assert_dolphin_golden(names: &[&str]) -> String {
    let paths: Vec<String> = names.iter().map(|name| format!("dolphin/{name}.json")).collect();
    let project = import(&read(&paths.iter().map(String::as_str).collect::<Vec<_>>()));
    let mut text = render(&project);
    for problem in &project.report.problems {
        text += &format!("problem in {}: {}\n", problem.source, problem.reason);
    }
    let path = testdata().join(&paths[0]).with_extension("out");
    if std::env::var_os("UPDATE_GOLDENFILES").is_some() {
        fs::write(&path, &text).unwrap();
    }
    assert_eq!(text, fs::read_to_string(path).unwrap());
    assert_eq!(project.report.summary.invalid, 0);
    text
}

#[test]
fn dolphin_control_flow_and_parameters_match_their_golden_file() {
    assert_dolphin_golden(&["control", "children"]);
}

#[test]
fn dolphin_sql_tasks_match_their_golden_file() {
    assert_dolphin_golden(&["sql"]);
}

#[test]
fn dolphin_releases_1_and_2_match_their_golden_file() {
    assert_dolphin_golden(&["old"]);
}

#[test]
fn dolphin_engine_tasks_are_all_converted_and_lose_their_passwords() {
    let text = assert_dolphin_golden(&["engines"]);
    assert!(!text.contains("hunter") && !text.contains("Unconverted"));
}
