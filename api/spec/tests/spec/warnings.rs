//! The catalog of warnings, `accept_warnings`, and correct files that must draw no remark.

use std::collections::BTreeSet;

use quorate_spec::{AcceptedWarnings, Severity, Warning, parse, project};
use serde_json::json;

const DOUBTFUL: &str = "retries: 2\nenv: {OUT: $HOME/out}\nrun: ls\n";

fn names(source: &str) -> Vec<&'static str> {
    let found = parse(source, Some("w")).unwrap().warnings;
    found.iter().map(|found| found.name.unwrap().name()).collect()
}

#[test]
fn reference_lists_every_name_once() {
    const HEAD: &str = "\n## All names\n";
    let path = concat!(env!("CARGO_MANIFEST_DIR"), "/../../docs/reference/warnings.md");
    let page = std::fs::read_to_string(path).unwrap();
    let (prose, listed) = page.split_once(HEAD).unwrap();
    let (mut rows, mut seen) = (Vec::new(), BTreeSet::new());
    for topic in Warning::ALL.chunk_by(|a, b| a.topic() == b.topic()) {
        let heading = topic[0].topic();
        rows.push(format!("\n### {heading}\n\n| Name | Level | Cause |\n|---|---|---|\n"));
        for it in topic {
            assert!(seen.insert(it.name()), "two rows are named {it}");
            rows.push(format!("| `{it}` | {} | {} |\n", it.severity(), it.summary()));
        }
    }
    if std::env::var_os("UPDATE_GOLDENFILES").is_some() {
        return std::fs::write(path, [prose, HEAD, &rows.concat()].concat()).unwrap();
    }
    assert_eq!(listed, rows.concat(), "run with UPDATE_GOLDENFILES=1");
}

#[test]
fn json_has_the_name_beside_the_released_code() {
    let found = json!(parse(DOUBTFUL, Some("w")).unwrap().warnings[1]);
    assert_eq!([&found["code"], &found["name"]], ["bad_value", "literal-env-variable"]);
}

#[test]
fn only_the_listed_names_are_accepted() {
    assert_eq!(names(DOUBTFUL), ["other-key-spelling", "literal-env-variable"]);
    let accepting = |list| format!("{DOUBTFUL}accept_warnings: {list}");
    assert_eq!(names(&accepting("other-key-spelling")), ["literal-env-variable"]);
    assert_eq!(names(&accepting("[unused-bind, literal-env-variable]")), ["other-key-spelling"]);
    let project = "pools: {db: 1}\naccept_warnings: unused-bind";
    assert_eq!(project::classify(project), project::FileKind::Project);
    assert!(AcceptedWarnings::of(project).contains(Warning::UnusedBind));
}

#[test]
fn retired_name_is_ignored() {
    let list = "accept_warnings: [older-edition, missing-edition, changed-expression]";
    assert_eq!(names(&format!("{DOUBTFUL}{list}")), names(DOUBTFUL));
    assert!(project::read_project(list).is_ok());
}

#[test]
fn accepted_warnings_do_not_count_toward_the_limit() {
    let tasks: Vec<_> = (0..300).map(|at| format!("{{id: t{at}, command: ls}}")).collect();
    let source = format!("tasks: [{}]\naccept_warnings: other-key-spelling", tasks.join(", "));
    assert_eq!(names(&source), [""; 0]);
}

#[test]
fn unknown_name_is_an_error_with_advice() {
    for (name, advice) in [
        ("script_injection", "did you mean `script-injection`?"),
        ("unused-bnid", "did you mean `unused-bind`?"),
        ("shebang", "did you mean `ignored-shebang`?"),
        ("cycle", "errors cannot be accepted"),
    ] {
        let list = format!("accept_warnings: [{name}]");
        let of_workflow = parse(&format!("run: ls\n{list}"), Some("w")).unwrap_err();
        for found in [of_workflow, project::read_project(&list).unwrap_err()] {
            assert!(found[0].help.as_ref().unwrap().ends_with(advice), "{found:?}");
        }
    }
}

#[test]
fn error_stays_although_every_name_is_accepted() {
    let source = json!({"run": "echo ${{ secrets.KEY }}", "accept_warnings": Warning::ALL});
    let found = parse(&source.to_string(), Some("w")).unwrap_err();
    assert!(found[0].message.starts_with("secret `KEY` cannot be used"), "{found:?}");
}

#[test]
fn correct_workflows_draw_no_remark() {
    for source in [
        "params: {n: 3, on: true}\nrun: seq ${{ params.n }} ${{ params['on'] }}",
        "params: {r: {type: string, enum: [eu, us]}}\nrun: echo ${{ params.r }}",
        "params: {n: {type: integer}}\nrun: ls",
        "shell: python3\nrun: print(${{ vars.n | int }}, ${{ vars['m'] | string | length }})",
        "run: dbt show --inline \"select {{ var('day') }}\"",
        "env: {VIEW: V$SESSION}\nrun: ls",
        "run: echo ${{ ds | date('%G') }}/${{ ds | date('%V') }}",
        "tasks: [{id: a, http: {url: '${{ vars.api }}', headers: {A: '${{ secrets.T }}'}}}]",
        "tasks: [{id: a, run: ls, artifacts: out}, \
         {id: b, needs: a, run: ls, inputs: [{task: a, path: out/*}]}]",
    ] {
        assert_eq!(names(source), [""; 0], "{source}");
    }
}

#[test]
fn text_beside_a_number_can_still_inject() {
    for script in ["${{ vars.a | int }} ${{ vars.a }}", "${{ vars.a ~ vars.a | int }}"] {
        for shell in ["bash", "python3"] {
            assert_eq!(names(&format!("shell: {shell}\nrun: echo {script}")), ["script-injection"]);
        }
    }
}

#[test]
fn files_that_may_be_correct_draw_no_remark() {
    for source in [
        "params: {rate: 0.10}\nrun: echo ${{ params.rate * 2 }}",
        "tasks: [{id: a, depends_on_past: true, run: ls}]",
    ] {
        assert_eq!(parse(source, Some("w")).unwrap().warnings, [], "{source}");
    }
}

#[test]
fn only_a_file_that_the_script_needs_is_an_error() {
    for (script, expected) in [
        ("chmod +x a.sh; ./a.sh", Some(Severity::Error)),
        ("echo start && bash a.sh", Some(Severity::Error)),
        ("echo $(cat a.sh)", Some(Severity::Error)),
        ("aws s3 cp s3://b/a a.sh", Some(Severity::Note)),
        ("cd /opt/app && ./a.sh", None),
        ("ssh host ./a.sh", None),
        ("test -f a.sh && source a.sh", None),
        ("echo see a.sh", None),
        ("curl -o a.sh $URL; sh a.sh", None),
        ("date | tee a.sh; cat a.sh", None),
    ] {
        let found = project::mentioned_paths(&format!("run: {script}"));
        assert_eq!(found.first().map(|it| it.warning().severity), expected, "{script}");
    }
}

#[test]
fn project_passes_its_accepted_mistakes_to_each_workflow() {
    let project = "accept_warnings: [literal-env-variable, other-key-spelling]";
    let inherited = project::Inherited::of(project).unwrap();
    for own in [
        "",
        "accept_warnings: []\n",
        "accept_warnings: unused-bind # why\n",
        "'accept_warnings': [unused-bind,\n  older-edition]\n",
        "accept_warnings:\n- unused-bind\n# why\n- \"json-comment\"\n",
    ] {
        let before = format!("{own}{DOUBTFUL}");
        let after = inherited.applied_to(&before);
        let line = |text: &str| parse(text, Some("w")).unwrap().warnings[0].span;
        assert_eq!((names(&after), line(&after)), (vec!["other-key-spelling"], line(&before)));
        let has_own = AcceptedWarnings::of(&after).contains(Warning::UnusedBind);
        assert_eq!(has_own, own.contains("unused-bind"), "{after}");
    }
}
