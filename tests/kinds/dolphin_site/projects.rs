//! Projects become namespaces, and no workflow replaces another.

use serde_json::{Value, json};

use super::{FINANCE, Rig, SALES, awaits, calls, workflow, writes};

#[test]
fn projects_that_need_each_other_are_applied_in_one_command() {
    let rig = Rig::new(&[
        workflow(SALES, 11, "daily", vec![calls(22), writes("sales")]),
        workflow(FINANCE, 21, "daily", vec![awaits(11, 111, "today"), writes("finance")]),
        workflow(FINANCE, 22, "汇率", vec![writes("rates")]),
    ]);
    rig.sh("quorate import --from-url $DOLPHIN --out site")
        .exits(0)
        .prints("--trust-namespace sales");
    rig.sh("quorate apply -R site --dry-run").exits(0).prints("sales::daily");
    assert!(!rig.sh("quorate namespace ls").exits(0).out.contains("sales"));
    let applied = rig.sh("quorate apply -R site -o json").exits(0).out;
    assert_eq!(
        serde_json::from_str::<Value>(&applied).unwrap()["items"].as_array().unwrap().len(),
        3
    );
    rig.sh("for it in sales 财务-报表; do quorate submit $it::daily --logical-time 2025-03-01 --wait; done").exits(0);
    assert_eq!(rig.ledger(), "rates\nsales\nfinance\n");

    let stored = rig.sh("quorate get workflow/财务-报表::汇率 -o json").exits(0).out;
    let origin = json!({"project": FINANCE.1, "project_code": 2, "name": "汇率", "code": 22, "tasks": {"t0": 220}});
    assert_eq!(serde_json::from_str::<Value>(&stored).unwrap()["origin"], origin);

    rig.sh("quorate apply -R site --prune --yes; quorate diff -R site").exits(0);
    rig.sh("quorate namespace revoke sales wait --to 财务-报表 --workflow daily --yes").exits(0);
    rig.sh("quorate diff -R site").exits(1).prints("sales::grants.财务-报表.wait");
}

#[test]
fn separate_imports_never_replace_each_others_workflows() {
    let daily =
        |project, code: u64| workflow(project, code, "daily", vec![writes(&code.to_string())]);
    // Many exports have only the code of their project.
    let rig =
        Rig::new(&[daily(SALES, 10), daily(FINANCE, 11), daily((3, ""), 12), daily((4, ""), 13)]);
    let exports = rig.dolphin.state().workflows.clone();
    for (at, export) in exports.iter().enumerate() {
        rig.user.file(&format!("{at}.json"), &export.to_string());
        rig.sh(&format!("quorate import {at}.json --out p{at}")).exits(0);
    }
    rig.sh("echo '{name: daily, run: date}' | quorate apply -; quorate apply -R p0; quorate apply -R p1").exits(0);
    rig.sh("quorate apply -R p2").exits(2).prints_stderr("no origin: daily");
    rig.sh("quorate apply -R p2 --yes").exits(0);
    rig.sh("quorate apply -R p3 --yes").exits(7).prints_stderr("of project 4 cannot replace it");
    let submitted =
        rig.sh("quorate submit p3/daily.quorate.yaml").prints_stderr("cannot replace it");
    assert_ne!(submitted.code, Some(0));
    rig.sh("quorate import 3.json --namespace own --out own; quorate apply -R own").exits(0);
    rig.sh("for it in sales 财务-报表 default own; do quorate submit $it::daily --wait; done")
        .exits(0);
    assert_eq!(rig.ledger(), "10\n11\n12\n13\n");
    rig.sh("quorate import 2.json 3.json --out both")
        .exits(0)
        .prints("project-4/daily.quorate.yaml");
    rig.sh("sed s/echo/printf/ 0.json | quorate import 0.json - --out twice")
        .exits(0)
        .prints("another version");
}
