//! Templates with a script, from the command line.

use std::fs;

use crate::harness::Rig;
use crate::user::User;

const SHOW: &str = r#"kind: template
inputs:
  text: {type: string}
  rows: {type: int, default: 1}
  args: {type: list, required: false}
  conf: {type: map, required: false}
run: |
  printf '<%s>' "$INPUT_TEXT" "${#INPUT_TEXT}" "$INPUT_ROWS" "${input_args[@]}" "${input_conf[@]}"
  echo " v1 $INPUT_ARGS"
"#;

fn with_template(user: &User, name: &str, text: &str) -> String {
    fs::create_dir_all(user.home.path().join("etl/templates")).unwrap();
    user.file(&format!("etl/templates/{name}.yaml"), text)
}

#[test]
fn inputs_reach_the_script_as_data() {
    let user = User::new();
    with_template(&user, "show", SHOW);
    let workflow = r#"
params: {rows: "2", words: [x, y z]}
tasks:
  - id: a
    uses: show
    with:
      text: $(echo no) "'`
      rows: ${{ params.rows }}
      args: ["", a b, "*", "); echo no; ("]
      conf: {k: $HOME}
  - {id: b, uses: show, with: {text: t, args: "${{ params.words }}"}}
"#;
    let file = user.file("etl/w.yaml", workflow);
    user.run(&format!("quorate run {file}"))
        .exits(0)
        .prints("<$(echo no) \"'`><14><2><><a b><*><); echo no; (><k=$HOME> v1")
        .prints(r#"<t><1><1><x><y z> v1 ["x","y z"]"#);
    let ran = user.run(&format!("quorate run {file} -p rows=two")).exits(3);
    let said = ran.out + &ran.err;
    assert!(said.contains("input `rows` of `show` must be of type int, not \"two\""), "{said}");
}

#[test]
fn stored_version_keeps_its_template_and_masks_secrets() {
    let rig = Rig::start();
    let _worker = rig.worker("first", &[], &[]);
    rig.secret("TOKEN", "hunter2-hunter2");
    with_template(&rig.user, "show", SHOW);
    let workflow = "tasks: [{id: a, uses: show, with: {text: '${{ secrets.TOKEN }}'}}]";
    rig.user.file("etl/w.yaml", workflow);
    let apply = format!("apply -R {}", rig.user.home.path().join("etl").display());
    rig.quorate(&apply).exits(0);
    assert_eq!(rig.quorate("ls workflows -q").exits(0).out, "w\n");
    let log = || {
        let run = rig.quorate("submit w").exits(0).word();
        assert_eq!(rig.finished(&run)["state"], "succeeded");
        rig.logs(&run, "a")
    };
    with_template(&rig.user, "show", &SHOW.replace("v1", "v2"));
    let first = log();
    assert!(first.contains("><15><1> v1") && !first.contains("hunter2"), "{first}");
    rig.quorate(&apply).exits(0);
    assert!(log().contains(" v2 "));
}

#[test]
fn validate_and_fmt_read_templates() {
    let user = User::new();
    let template = with_template(&user, "show", &SHOW.replace("type: int", "type: itn"));
    let file = user.file("etl/w.yaml", "tasks:\n  - {id: a, uses: show, with: {text: t}}\n");
    let error = "4:16: error: \"itn\" is not a valid parameter type";
    user.run(&format!("quorate validate {template}")).exits(1).prints(error);
    let error = "w.yaml:2:19: error: templates/show.yaml:4:16: \"itn\" is not";
    user.run(&format!("quorate validate {file}")).exits(1).prints(error);

    with_template(&user, "show", "run: echo  # why\nkind: template\n");
    user.run(&format!("quorate fmt {template} {file}")).exits(0);
    assert_eq!(fs::read_to_string(&template).unwrap(), "kind: template\nrun: echo  # why\n");
    user.run(&format!("quorate apply {template}")).exits(2).prints_stderr("task templates");
}

#[test]
fn copy_of_a_shipped_template_needs_its_own_name_or_a_path() {
    let user = User::new();
    user.run("quorate template").exits(0).prints("dbt         Run a dbt command\n");
    with_template(&user, "dbt", &user.run("quorate template dbt").exits(0).out);
    let validate = |uses: &str| {
        let file = user.file("etl/w.yaml", &format!("tasks: [{{id: a, uses: {uses}}}]"));
        user.run(&format!("quorate validate {file}"))
    };
    validate("dbt").exits(1).prints("write `uses: ./templates/dbt.yaml`");
    validate("./templates/dbt.yaml").exits(0);
    validate("hiev").exits(1).prints("did you mean the shipped template `hive`?");
}

#[test]
fn example_runs() {
    let user = User::new();
    user.run("quorate validate --strict -R examples/templates").exits(0);
    user.run("quorate run examples/templates/backup.quorate.yaml").exits(0).prints("2 files");
}
