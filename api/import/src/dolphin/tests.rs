//! Tests of inputs that the golden files cannot hold: a live installation's, and extreme ones.

use std::fmt::Write;

use quorate_expression::dolphin_time;
use serde_json::{Value, json};

use super::{DataSource, Environment, Param, Resource, TaskGroup};
use crate::report::Level;
use crate::{Format, Importer, Options, Project};

fn importer(texts: &[(&str, String)]) -> Importer {
    let mut importer = Importer::new(Options::default());
    for (name, text) in texts {
        importer.add(name, text, Format::Dolphin, &|_| Err(String::new()));
    }
    importer
}

/// The files and the report as one text.
fn describe(project: &Project) -> String {
    let mut out = String::new();
    for (path, file) in &project.files {
        writeln!(out, "=== {path}\n{}", String::from_utf8_lossy(&file.bytes)).unwrap();
    }
    for entry in &project.report.workflows {
        writeln!(out, "=== {}: {:?}", entry.name, entry.status).unwrap();
        for found in &entry.findings {
            let task = found.task.as_deref().unwrap_or("-");
            writeln!(out, "{:?} {task}: {}", found.level, found.reason).unwrap();
        }
    }
    out.push_str("=== provide\n");
    for need in &project.report.provide {
        let line = format!("{:?} {}: {}", need.kind, need.name, need.purpose);
        writeln!(out, "{}", line.trim_end_matches([':', ' '])).unwrap();
    }
    for problem in &project.report.problems {
        writeln!(out, "=== problem in {}: {}", problem.source, problem.reason).unwrap();
    }
    out
}

fn export(globals: &Value, task: &Value) -> Importer {
    let mut task = task.clone();
    (task["code"], task["name"]) = (json!(1), json!("a"));
    let definition = json!({"name": "w", "projectCode": 9, "globalParams": globals});
    let export = json!({"workflowDefinition": definition, "taskDefinitionList": [task]});
    importer(&[("w.json", export.to_string())])
}

#[test]
fn definitions_of_a_live_installation_are_used() {
    let params = json!({
        "rawScript": "sh bin/load.sh ${region}",
        "resourceList": [{"id": 5}],
    });
    let task =
        json!({"taskType": "SHELL", "taskParams": params, "environmentCode": 7, "taskGroupId": 3});
    let mut importer = export(&json!([]), &task);
    let known = &mut importer.installation;
    let script = "export PGPASSWORD=hunter2".to_owned();
    known.environments.insert("7".into(), Environment { name: "pg".into(), script });
    known.task_groups.insert("3".into(), TaskGroup { name: "loads".into(), size: 4 });
    let region = Param { name: "region".into(), value: "eu".into(), ..Param::default() };
    known.project_params.insert("9".into(), vec![region]);
    let content = Some(b"mysql -phunter3".to_vec());
    known.resources.push(Resource { id: "5".into(), name: "/bin/load.sh".into(), content });
    let text = describe(&importer.finish(&mut |_, _| {}));
    for line in [
        "pools: {loads: 4}",
        "export PGPASSWORD=\"$PG_PASSWORD\"",
        "PG_PASSWORD: ${{ secrets.PG_PASSWORD }}",
        "vars: {region: eu}",
        "files: [bin/load.sh]",
        "=== bin/load.sh\nmysql -p***",
    ] {
        assert!(text.contains(line), "{line} is not in {text}");
    }
    assert!(!text.contains("hunter"));
}

#[test]
fn data_source_name_becomes_the_connection_name() {
    let params = json!({"datasource": 2, "sql": "select 1"});
    let mut importer = export(&json!([]), &json!({"taskType": "SQL", "taskParams": params}));
    let source =
        DataSource { name: "sales db".into(), kind: "POSTGRESQL".into(), ..DataSource::default() };
    importer.installation.data_sources.insert("2".into(), source);
    assert!(describe(&importer.finish(&mut |_, _| {})).contains("connection: sales-db"));
}

#[test]
fn task_that_cannot_be_expressed_fails_and_leaves_the_file_valid() {
    let doubling =
        |n| json!({"prop": format!("p{n}"), "value": format!("${{p{0}}}${{p{0}}}", n + 1)});
    let locals: Vec<Value> = (0..40).map(doubling).collect();
    let condition = |text: &str| json!({"switchResult": {"dependTaskList": [{"condition": text}]}});
    for (kind, params, reason) in [
        ("SHELL", json!({"rawScript": "echo ${p0}", "localParams": locals}), "nested too deeply"),
        ("SHELL", json!({"rawScript": "cat <<'E'\npassword=hunter2\nE"}), "a password is written"),
        ("SHELL", json!({"rawScript": " "}), "its script is empty"),
        ("SWITCH", condition(&"(".repeat(4000)), "cannot be translated"),
        ("SWITCH", condition("new Date() > 1"), "cannot be translated"),
        ("SQL", json!({"type": "MYSQL", "datasource": 1, "sql": "select 'a"}), "cannot be read"),
        ("HTTP", json!({"url": "http://a/", "httpMethod": "BREW"}), "is not valid"),
    ] {
        let task = json!({"taskType": kind, "taskParams": params});
        let project = export(&json!([]), &task).finish(&mut |_, _| {});
        let found = &project.report.workflows[0].findings[0];
        assert!(found.level == Level::Unconverted && found.reason.contains(reason), "{found:?}");
        assert!(!describe(&project).contains("hunter"));
    }
}

#[test]
fn every_source_of_a_value_passes_the_type_check() {
    let param = |name, kind, direct| json!({"prop": name, "type": kind, "direct": direct});
    for (kind, release) in ["VARCHAR", "INTEGER", "BOOLEAN", "TIMESTAMP", "LIST"]
        .into_iter()
        .flat_map(|kind| ["2.0.5", "3.2.2"].map(|release| (kind, release)))
    {
        let sql = |text: String, locals| json!({"type": "MYSQL", "datasource": 1, "sql": text, "localParams": locals});
        let printed = json!({"rawScript": "./set", "localParams": [param("printed", kind, "OUT")]});
        let mut called = sql(String::new(), json!([param("called", kind, "OUT")]));
        called["method"] = "call f(${called})".into();
        let queried = sql("select 1 as queried".into(), json!([param("queried", kind, "OUT")]));
        let mut all = vec![("SHELL", printed), ("SQL", queried), ("PROCEDURE", called)];
        for name in ["global", "printed", "queried", "called", "undefined"] {
            all.push(("SQL", sql(format!("delete from t where a in (${{{name}}})"), json!([]))));
            let conditions = ["@ == 1", "@ < 2", "@ == true", "@ < 'b'", "@ != @", "!@"];
            let methods = ["'@'.length > 1", "'@'.indexOf(1) > 0"];
            for condition in conditions.iter().chain(&methods) {
                let arm = json!({"condition": condition.replace('@', &format!("${{{name}}}"))});
                all.push(("SWITCH", json!({"switchResult": {"dependTaskList": [arm]}})));
            }
        }
        let tasks = all.iter().zip(1..).map(|((kind, params), code)| {
            json!({"code": code, "name": format!("t{code}"), "taskType": kind, "taskParams": params})
        });
        let edges =
            (2..=all.len()).map(|to| json!({"preTaskCode": 3.min(to - 1), "postTaskCode": to}));
        let export = json!({
            "processDefinition": {"name": "w", "globalParams": [param("global", kind, "IN")]},
            "taskDefinitionList": tasks.collect::<Value>(),
            "processTaskRelationList": edges.collect::<Value>(),
        });
        let options = Options { dolphin_version: release.parse().ok(), ..Options::default() };
        let mut importer = Importer::new(options);
        importer.add("w.json", &export.to_string(), Format::Dolphin, &|_| Err(String::new()));
        let text = describe(&importer.finish(&mut |_, _| {}));
        let faults =
            text.lines().filter(|it| it.starts_with("Unconverted") || it.starts_with("Invalid"));
        assert_eq!(Vec::from_iter(faults), [""; 0], "{kind} in {release}");
        assert!(text.contains("outputs.called"), "{text}");
    }
}

#[test]
fn time_expressions_give_the_values_of_dolphinscheduler() {
    for (time, value) in [
        ("yyyyMMdd", "20240301"),
        ("yyyy-MM-dd-1", "2024-02-29"),
        ("yyyyMMdd-7*2", "20240216"),
        ("yyyy-MM-dd HH:mm:ss+15/24/60", "2024-03-01 00:45:00"),
        ("HHmm-1/24", "2330"),
        ("yyyy年MM月", "2024年03月"),
        ("add_months(yyyyMM,12*-1)", "202303"),
        ("last_day(yyyyMMdd)", "20240229"),
        ("month_last_day(yyyy-MM-dd,-1)", "2024-02-29"),
        ("month_first_day(yyyyMMdd HH:mm,1)", "20240401 00:30"),
        ("month_end(yyyyMMdd,-1)", "20240330"),
        ("week_first_day(MMdd,-1)", "0219"),
        ("week_end(yyyyMMdd,0)", "20240303"),
        ("year_week(yyyy-MM-dd)", "2024-09"),
        ("year_week(yyyyMMdd,5)", "202410"),
        ("timestamp(yyyyMMddHHmmss)", "1709253000"),
        ("timestamp(yyyyMMdd000000-1)", "1709164800"),
    ] {
        assert_eq!(evaluate(&dolphin_time::translate(time).unwrap()), value, "{time}");
    }
    assert_eq!(evaluate(&dolphin_time::with_days("MMdd-", "\"2\"").unwrap()), "0228");
    for text in ["i+1", "yyyyMMdd-1/0", "no_such(yyyy)", "yyyy%", "yyyy+99999999999"] {
        assert_eq!(dolphin_time::translate(text), None, "{text}");
    }
}

/// Evaluates an expression for the logical date 2024-03-01 00:30 UTC, a Friday.
fn evaluate(expression: &str) -> String {
    let mut context = quorate_expression::Context::default();
    context.set_run(&quorate_expression::RunFacts {
        id: String::new(),
        trigger: String::new(),
        logical_time_ms: 1_709_253_000_000,
        data_since_ms: 0,
        zone: quorate_expression::Zone::default(),
    });
    quorate_expression::render(&format!("${{{{ {expression} }}}}"), &context).unwrap()
}
