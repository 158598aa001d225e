//! A workflow is `exact` only if it behaves as in DolphinScheduler.

use serde_json::{Value, json};

use super::{IMPORT, Rig, SALES, calls, scheduled, shell, workflow, writes};

fn with_params(mut task: Value, params: &[(&str, &str, &str)]) -> Value {
    let param = |(name, direct, value): &_| json!({"prop": name, "direct": direct, "value": value});
    task["taskParams"]["localParams"] = params.iter().map(param).collect();
    task
}

/// A task whose output `value` the importer cannot see.
fn produces(value: &str) -> Value {
    let hex = String::from_iter(value.bytes().map(|byte| format!("\\x{byte:02x}")));
    with_params(shell(&format!("printf '#{{setValue(value={hex})}}\\n'")), &[("value", "OUT", "")])
}

fn report(rig: &Rig) -> Value {
    let import = "quorate import --from-url $DOLPHIN --timezone $ZONE --out report -o json";
    serde_json::from_str(&rig.sh(import).exits(0).out).unwrap()
}

#[test]
fn placeholders_in_a_computed_output_are_filled() {
    let value = "/${db}/$[yyyyMM]/$[MMdd-${n}]/${system.biz.date}/${other}/$[1]";
    let script = "open('LEDGER', 'a').write('${value}')";
    let reader = json!({"taskType": "PYTHON", "taskParams": {"rawScript": script}});
    let reader = with_params(reader, &[("n", "IN", "${two}")]);
    let mut export = workflow(SALES, 11, "daily", vec![produces(value), reader]);
    export["processDefinition"]["globalParams"] =
        json!([{"prop": "db", "value": "ods"}, {"prop": "two", "value": "2"}]);
    let rig = Rig::new(&[export]);
    rig.sh(IMPORT).exits(0);
    rig.sh("quorate submit sales::daily --logical-time 2025-03-01T02:00 --wait").exits(0);
    assert_eq!(rig.ledger(), "/ods/202503/0227/20250228/${other}/$[1]");
}

#[test]
fn switch_compares_text_that_is_no_number_as_javascript_does() {
    let cases = [
        ("null", "${value} > 0", false),
        ("null", "!(${value} <= 0)", true),
        ("nan", "${value} * 2 != 4", true),
        ("true", "${value} >= 1 || ${system.biz.curdate} < 20250101", false),
        ("2025-03-01", "${value} > 2000", false),
        ("", "${value} - 1 < 0", true),
        ("007", "${value} > 5 && ${system.biz.curdate} > 20250101", true),
        ("1.5E7", "${value} > 5", true),
    ];
    let export = |(code, (value, condition, _)): (u64, &(&str, &str, bool))| {
        let arms = json!([{"condition": condition, "nextNode": code * 10 + 2}]);
        let result = json!({"dependTaskList": arms, "nextNode": code * 10 + 3});
        let switch = json!({"taskType": "SWITCH", "taskParams": {"switchResult": result}});
        let tasks = vec![produces(value), switch, writes("true"), writes("false")];
        let mut export = workflow(SALES, code, &format!("w{code}"), tasks);
        export["processTaskRelationList"][3]["preTaskCode"] = json!(code * 10 + 1);
        export
    };
    let rig = Rig::new(&Vec::from_iter((1..).zip(&cases).map(export)));
    rig.sh(IMPORT).exits(0).prints("8 exact");
    rig.sh("for n in {1..8}; do quorate submit sales::w$n --logical-time 2025-03-01 --wait; done")
        .exits(0);
    assert_eq!(rig.ledger(), String::from_iter(cases.map(|(.., holds)| format!("{holds}\n"))));
}

#[test]
fn visible_differences_are_reported_on_their_task() {
    let spark = json!({"taskType": "SPARK", "taskParams": {
        "programType": "SCALA", "mainClass": "a.B", "mainJar": {"resourceName": "etl.jar"},
        "deployMode": "cluster", "others": "--principal etl --keytab /etc/etl.keytab",
    }});
    let query = |sql: &str| json!({"taskType": "SQL", "taskParams": {"type": "MYSQL", "datasource": 1, "sql": sql}});
    let list = |sql: &str| {
        let mut task = query(sql);
        task["taskParams"]["localParams"] =
            json!([{"prop": "id", "direct": "OUT", "type": "LIST"}]);
        task
    };
    let cases = [
        (shell("nohup ./job > log 2>&1 &"), "in the background"),
        (shell("./job &\nwait"), ""),
        (shell("cat ~/.my.cnf"), "a home folder"),
        (shell("$HADOOP_HOME/bin/hdfs dfs -ls"), "reads HADOOP_HOME from a login profile"),
        (shell("OWN=1; echo $OWN $PATH | awk '{print $NF}'"), ""),
        (shell("cd /srv && sudo ./job"), "`sudo`"),
        (spark, "Kerberos"),
        (query("select archive(id) from orders"), "`archive` runs for all rows"),
        (query("select count(*), max(id) from orders"), ""),
        (list("select id from orders"), "64 KiB"),
        (list("select id from orders limit 50"), ""),
    ];
    let export = |(code, (task, _)): (u64, &(Value, &str))| {
        scheduled("0 0 2 * * ? *", workflow(SALES, code, &format!("w{code}"), vec![task.clone()]))
    };
    let rig = Rig::new(&Vec::from_iter((1..).zip(&cases).map(export)));
    rig.dolphin.state().resources.insert("etl.jar".to_owned(), "jar");
    let report = report(&rig);
    assert_eq!(report["summary"]["workflows"], cases.len());
    for (entry, (_, wanted)) in report["workflows"].as_array().unwrap().iter().zip(&cases) {
        let found = &entry["findings"][0];
        let is_reported = found["task"] == "t0" && found["reason"].to_string().contains(wanted);
        assert_eq!(entry["status"] == "exact", wanted.is_empty(), "{entry:#}");
        assert!(wanted.is_empty() || is_reported, "{entry:#}");
    }
}

#[test]
fn one_password_becomes_one_secret() {
    let uses = || shell("test ${#password} && echo \"${password}\" | wc -c >> LEDGER");
    let mut exports = vec![
        workflow(SALES, 11, "parent", vec![calls(13)]),
        workflow(SALES, 12, "other", vec![uses(), shell("mysql -uetl -phunter2")]),
        workflow(SALES, 13, "child", vec![uses()]),
    ];
    for export in &mut exports[..2] {
        export["processDefinition"]["globalParams"] =
            json!([{"prop": "password", "value": "hunter2"}]);
    }
    let rig = Rig::new(&exports);
    let report = report(&rig);
    let secrets = report["provide"].as_array().unwrap().iter().filter(|it| it["kind"] == "secret");
    assert_eq!(Vec::from_iter(secrets.map(|it| &it["name"])), ["sales::OTHER_PASSWORD"]);
    rig.sh(IMPORT).exits(0);
    rig.sh("printf hunter2 | quorate secret set sales::OTHER_PASSWORD; quorate submit sales::parent --wait").exits(0);
    assert_eq!(rig.ledger().trim(), "8");
}

#[test]
fn script_keeps_its_own_variables_and_imports_from_its_own_folder() {
    let python =
        "open('made.py', 'w').write('N = 3')\nimport made\nprint(made.N, file=open('LEDGER', 'a'))";
    let python = json!({"taskType": "PYTHON", "taskParams": {"rawScript": python}});
    let tasks = vec![shell("param_dt=9; echo ${dt} $param_dt >> LEDGER"), python];
    let mut export = workflow(SALES, 11, "own", tasks);
    export["processDefinition"]["globalParamList"] = json!([{"prop": "dt", "value": "1"}]);
    let rig = Rig::new(&[export]);
    rig.sh(IMPORT).exits(0);
    rig.sh("quorate submit sales::own --wait").exits(0);
    assert_eq!(rig.ledger(), "1 9\n3\n");
}

#[test]
fn global_parameter_applies_if_a_start_sets_it_or_leaves_out_its_producer() {
    let sets = with_params(shell("echo '#{setValue(dt=9)}'"), &[("dt", "OUT", "")]);
    let mut export = workflow(SALES, 11, "days", vec![sets, writes("${dt}")]);
    export["processDefinition"]["globalParamList"] = json!([{"prop": "dt", "value": "$[yyyy]"}]);
    let rig = Rig::new(&[export]);
    rig.sh(&IMPORT.replace("--out", "--dolphinscheduler-version 3.2.2 --out")).exits(0);
    for options in ["", "--from t1", "-p dt=5"] {
        rig.sh(&format!("quorate submit sales::days --logical-time 2025-03-01 --wait {options}"))
            .exits(0);
    }
    assert_eq!(rig.ledger(), "9\n2025\n5\n");
}
