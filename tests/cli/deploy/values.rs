//! Values reach a task exactly as they were given, or the task fails.

use super::Repo;

#[test]
fn parameters_variables_and_items_arrive_as_written() {
    let workflow = r#"
params: {day: 01, go: 1.9, versions: [1], rate: 0.10}
vars: {office: 0042}
tasks:
  - id: literal
    for_each: [05, 1.20, 2e3]
    env: &shared {A: "${{ item }} ${{ vars.office }}", B: "${{ params.day }} ${{ params.go }}"}
    run: echo "<$A $B>"
  - id: given
    for_each: ${{ params.versions }}
    env: {<<: *shared, B: "${{ params.rate * 10 }}"}
    run: echo "<$A $B>"
"#;
    let repo = Repo::new(&[("w.yaml", workflow), ("p.yaml", "versions: [2.30, 001]\n")]);
    let ran = repo.run("quorate run w.yaml -p day=08 -p go=1.20 --params-file p.yaml").exits(0);
    ran.prints("<05 0042 08 1.20>")
        .prints("<1.20 0042 08 1.20>")
        .prints("<2e3 0042 08 1.20>")
        .prints("<2.30 0042 1.0>")
        .prints("<001 0042 1.0>");
}

#[test]
fn digits_survive_outputs_sub_workflows_reruns_and_the_api() {
    let id = "123456789012345678901234";
    let parent = r#"
params: {day: 1, ids: [1]}
tasks:
  - id: list
    env: {IDS: "${{ params.ids | join(',') }}"}
    run: echo "::output ids=[$IDS]"
  - id: call
    needs: list
    for_each: ${{ tasks.list.outputs.ids }}
    workflow: {name: child, params: {id: "${{ item }}", day: "${{ params.day }}", go: 1.20}}
"#;
    let child = "params: {id: {type: string}, day: 1, go: {type: string}}\n\
        env: {A: '${{ params.id }} ${{ params.day }} ${{ params.go }}'}\nrun: echo \"<$A>\"\n";
    let body = format!(r#"{{"params": {{"ids": [{id}]}}}}"#);
    let files = [("parent.yaml", parent), ("child.yaml", child), ("body.json", &body)];
    let repo = Repo::with_server(&files);
    repo.run("quorate apply parent.yaml child.yaml").exits(0);
    let ran = repo.run(&format!("quorate submit parent -p day=08 -p ids=[{id},7] --watch"));
    ran.exits(0).prints(&format!("<{id} 08 1.20>")).prints("<7 08 1.20>");
    repo.run("quorate retry @last --all --watch").exits(0).prints("<7 08 1.20>");
    let started = repo.run("quorate api POST /v1/workflows/parent/runs -d @body.json").exits(0);
    let started: serde_json::Value = started.out.parse().unwrap();
    let run = started["id"].as_str().unwrap();
    repo.run(&format!("quorate get run/{run} -o json")).exits(0).prints(&format!("\"{id}\""));
}

#[test]
fn a_secret_in_an_output_fails_the_task_instead_of_changing_the_value() {
    let workflow = r#"
secrets: [TIER]
tasks:
  - {id: file, run: echo "medal=golden" >> "$QUORATE_OUTPUT"}
  - {id: line, run: echo "::output city=goldau"}
  - {id: captured, capture: stdout, run: echo marigold}
  - {id: stars, capture: stdout, run: echo "*** done"}
  - {id: after_stars, needs: stars, env: {A: "${{ tasks.stars.outputs.stdout }}"}, run: echo "<$A>"}
  - {id: after_file, needs: file, run: echo "must not run"}
"#;
    let repo = Repo::new(&[("w.yaml", workflow), (".env", "TIER=gold\n")]);
    let ran = repo.run("quorate run w.yaml --env-file .env").exits(3);
    for key in ["medal", "city", "stdout"] {
        assert!(ran.err.contains(&format!("output \"{key}\" contains a secret")), "{ran:#?}");
    }
    assert!(ran.out.contains("<*** done>") && !ran.out.contains("must not run"), "{ran:#?}");
    assert!(!ran.out.contains("gold") && !ran.err.contains("gold"), "{ran:#?}");
}
