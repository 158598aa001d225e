//! Deploying a directory tree, with its project file.

use serde_json::{Value, json};

use super::Repo;

const TRUE: &str = "run: 'true'\n";

const COMPOSE: (&str, &str) = ("docker-compose.yml", "services:\n  db: {image: postgres}\n");

const SETTINGS: &str = "\
pools: {warehouse: 4}
calendars: {workdays: {include: [MON-FRI]}}
variables: {region: eu, empty: ''}
environments: {tools: {env: {MODE: fast}, setup: export EXTRA=1}}
channels: {ops: {kind: log, every: 120s}}
";

#[test]
fn subdirectories_need_the_recursive_flag() {
    let repo = Repo::with_server(&[
        ("top.yaml", TRUE),
        ("team/deep/inner.yaml", "run:    'true'\n"),
        ("docs/mkdocs.yml", "site_name: docs\n"),
        (".github/workflows/ci.yml", "name: ci\non: push\njobs: {}\n"),
        ("docs/conda.yaml", "channels: [conda-forge]\n"),
        COMPOSE,
    ]);
    std::os::unix::fs::symlink("..", repo.dir.join("team/up")).unwrap();
    let flat = repo.run("quorate apply .").exits(0);
    assert!(!flat.err.contains("docker-compose"), "{flat:#?}");
    flat.prints_stderr("skipped the workflows in ./team; pass -R");
    assert_eq!(repo.stored(), "top");
    repo.run("quorate validate . --strict").exits(1);
    repo.run("quorate validate -R . --strict").exits(0).prints("inner");
    assert_eq!(repo.run("quorate diff -R .").exits(1).out, "+ inner: new, 1 task\n");
    repo.run("quorate apply -R .").exits(0);
    assert_eq!(repo.run("quorate diff -R .").exits(0).out, "");

    repo.run("quorate apply . --prune --yes").exits(2).prints_stderr("defined in ./team");
    repo.run("quorate apply . team/deep --prune --yes").exits(0);
    assert_eq!(repo.stored(), "inner top");
    assert_eq!(repo.run("quorate fmt -R .").exits(0).out, "./team/deep/inner.yaml\n");
}

#[test]
fn prune_never_deletes_a_workflow_whose_file_was_not_understood() {
    let repo = Repo::with_server(&[("a.yaml", TRUE), ("sub/b.yaml", TRUE)]);
    repo.run("quorate apply -R .").exits(0);
    for broken in ["", "name: b\ntsaks: []\n", "<<<<<<< HEAD\nrun: [\n", COMPOSE.1] {
        repo.write("sub/b.yaml", broken);
        let refused = repo.run("quorate apply -R . --prune --yes").prints_stderr("sub/b.yaml");
        assert_ne!(refused.code, Some(0), "{broken}");
    }
    repo.write("sub/b.yaml", TRUE);
    repo.write(".gitignore", "sub/");
    repo.run("quorate apply -R . --prune --yes").exits(2).prints_stderr("sub/b.yaml was skipped");
    repo.write("only/quorate.project.yaml", SETTINGS);
    repo.run("quorate apply only --prune --yes").exits(2).prints_stderr("every workflow");
    assert_eq!(repo.stored(), "a b");
}

#[test]
fn a_selector_limits_what_is_pruned() {
    let of = |team| format!("labels: {{team: {team}}}\n{TRUE}");
    let (ours, theirs) = (of("data"), of("web"));
    let files =
        [("kept.yaml", &*ours), ("old.yaml", &ours), ("web.yaml", &theirs), ("x.yaml", TRUE)];
    let repo = Repo::with_server(&files);
    repo.run("quorate apply .").exits(0);
    repo.run("quorate apply kept.yaml -l team=data").exits(2);
    repo.run("quorate apply kept.yaml --prune -l team!=data --yes").exits(2);
    repo.run("quorate apply kept.yaml --prune -l team=data --yes").exits(0);
    assert_eq!(repo.stored(), "kept web x");
}

#[test]
fn two_files_cannot_define_one_workflow() {
    let repo = Repo::new(&[("a/etl.yaml", TRUE), ("b/etl.yaml", TRUE)]);
    repo.run("quorate apply -R .").exits(1).prints_stderr("both define workflow etl");
    repo.run("quorate validate -R . --strict").exits(1).prints("also defines workflow `etl`");
    repo.run("quorate validate -R a ./a/etl.yaml --strict").exits(0);
}

#[test]
fn data_that_a_workflow_ships_is_not_a_workflow() {
    let repo = Repo::new(&[
        ("etl.yaml", "files: [conf/]\nrun: 'true'\n"),
        ("conf/empty.json", "{}"),
        ("conf/job.yaml", "name: job\ntimeout: 5\n"),
    ]);
    assert_eq!(repo.run("quorate validate . --strict").exits(0).err, "");
    assert!(!repo.run("quorate validate -R .").exits(0).has_no_remark().out.contains("conf/"));
    repo.write("other/compose.yml", COMPOSE.1);
    repo.run("quorate validate other").exits(1).prints_stderr("skipped other/compose.yml");
    repo.write("conf/job.yaml", "name: job\ntasks: 5\n");
    repo.run("quorate validate -R .").exits(1);
}

#[test]
fn one_command_sets_up_a_cluster() {
    let workflow = "schedule: {cron: '0 2 1 1 *', calendar: workdays}\nenvironment: tools\n\
        env: {REGION: '${{ vars.region }}'}\n\
        tasks: [{id: a, pool: warehouse, run: 'echo $REGION $MODE $EXTRA'}]\n";
    let repo = Repo::with_server(&[("etl.yaml", workflow), ("quorate.project.yaml", SETTINGS)]);
    repo.run("quorate run etl.yaml").exits(0).prints("eu fast 1");
    let dry = repo.run("quorate apply . --dry-run").exits(0).prints_stderr("would create pool");
    assert!(!dry.err.contains("missing calendar"), "{dry:?}");
    repo.run("quorate diff .").exits(1).prints("+ pools.warehouse: 4").prints("+ variables.empty");

    repo.run("quorate apply .").exits(0).prints_stderr("created channel ops");
    repo.run("quorate submit etl --watch").exits(0).prints("eu fast 1");
    assert_eq!(repo.run("quorate diff .").exits(0).out, "");
    assert_eq!(repo.run("quorate apply quorate.project.yaml").exits(0).err, "");
    repo.write("quorate.project.yaml", &SETTINGS.replace("fast", "slow"));
    repo.run("quorate diff .").exits(1).prints("~ environments.tools.env.MODE: fast -> slow");
    let updated = repo.run("quorate apply quorate.project.yaml").exits(0);
    assert_eq!(
        updated.err,
        "updated environment tools\ndeploy 2 is in effect; undo it with `quorate rollback 2`\n"
    );

    repo.write("sub/quorate.project.yaml", "pools: {warehouse: 5}\n");
    repo.run("quorate apply -R .").exits(1).prints_stderr("declares pool `warehouse` differently");
    repo.write("sub/quorate.project.yaml", "channels: {chat: {kind: slack}}\n");
    repo.run("quorate validate sub").exits(1).prints("url");
}

#[test]
fn the_diff_of_a_new_workflow_is_json_too() {
    let repo = Repo::with_server(&[("etl.yaml", TRUE)]);
    let printed = repo.run("quorate diff etl.yaml -o json").exits(1).out;
    let change = &serde_json::from_str::<Value>(&printed).unwrap()["items"][0];
    assert_eq!((&change["workflow"], &change["path"]), (&json!("etl"), &json!("")));
    assert_eq!((change.get("before"), &change["after"]["name"]), (None, &json!("etl")));
}
