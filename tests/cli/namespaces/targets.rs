//! `namespace` and `targets` in the project file.

use super::{Site, hinted};

const PROJECT: &str = "quorate.project.yaml";

const TARGETS: &str = "\
variables: {region: eu, schema: live}
targets:
  dev: {namespace: dev, schedules: false, variables: {schema: scratch}}
  prod: {namespace: prod, schedules: true}
  personal: {schedules: false}
";

const LOAD: &str =
    "run: RECORD load ${{ vars.region | shell_quote }} ${{ vars.schema | shell_quote }}";

#[test]
fn contradicting_choices_deploy_nothing() {
    let site = Site::new(&["dev", "prod", "ann"]);
    let in_dev = [("QUORATE_TOKEN", &*site.admin_token), ("QUORATE_NAMESPACE", "dev")];
    let stored = || site.admin("ls workflows -q --namespace *").exits(0).out;
    site.write("a/flows/load.yaml", LOAD);
    site.write("b/other.yaml", LOAD);
    for (project, flags, code, error) in [
        (TARGETS, "", 2, "none is selected"),
        (TARGETS, " --target stage", 2, "pass --target dev or"),
        (TARGETS, " --target prod --namespace dev", 2, "target prod has namespace prod"),
        (TARGETS, " --target personal --namespace prod", 2, "a namespace of its own"),
        (TARGETS, " --target personal --namespace default", 2, "a namespace of its own"),
        ("namespace: prod", "", 2, "QUORATE_NAMESPACE selects namespace dev"),
        ("namepsace: prod", "", 1, "not a valid project file"),
        ("namespace:", "", 1, "not a valid project file"),
        ("pools: {}", " --target dev", 2, "no project file"),
        ("pools: {}", " --namespace=", 2, "--namespace"),
        ("pools: {}", " --namespace *", 2, "one namespace"),
        ("pools: {}", " --namespace dev,prod", 2, "one namespace"),
        ("pools: {}", " --namespace dve", 6, "quorate namespace"),
    ] {
        site.write(&format!("a/{PROJECT}"), project);
        for verb in ["apply", "submit"] {
            let words = format!("{verb} a/flows/load.yaml{flags}");
            site.run(&in_dev, &words).exits(code).prints_stderr(error);
        }
    }
    site.write(&format!("a/{PROJECT}"), "namespace: prod");
    site.admin("apply -R .").exits(2).prints_stderr("belongs to namespace default");
    assert_eq!(stored(), "");

    site.admin("apply a/flows/load.yaml").exits(0);
    site.write(&format!("a/{PROJECT}"), TARGETS);
    site.admin("apply -R a --target personal --namespace ann").exits(0);
    site.run(&in_dev, "apply -R a --target prod").exits(0);
    assert_eq!(stored(), "ann::load\nprod::load\n");

    site.write(&format!("b/{PROJECT}"), "{namespace: b, variables: {region: us}}");
    site.write("b/load.yaml", LOAD);
    site.admin("validate -R --strict .").exits(0);
}

#[test]
fn each_target_has_its_own_variables_and_prunes_only_its_namespace() {
    let site = Site::new(&["dev", "prod"]);
    site.write("old.yaml", "run: 'true'");
    for namespace in ["default", "dev", "prod"] {
        site.admin(&format!("apply old.yaml --namespace {namespace}")).exits(0);
    }
    site.admin("delete old --yes --namespace *").exits(2);
    let token = site.token("author", "dev,prod");
    let ci = |words: &str| site.with_token(&token, words);
    site.write(PROJECT, TARGETS);
    site.write("flows/load.yaml", LOAD);
    let refused = ci("submit flows/load.yaml --target prod").exits(7);
    ci(hinted(&refused.err)).exits(0);
    ci("submit flows/load.yaml --target prod --wait").exits(0);

    ci("apply flows --target dev --dry-run").exits(0).prints_stderr("would turn off");
    ci("apply flows --target dev").exits(2).prints_stderr("such as dev::old");
    ci("diff flows --target dev").exits(1).prints("schedules: true -> false");
    site.write("flows/.drafts/old.yaml", "run: 'true'");
    let refused = ci("apply flows --target dev --prune --yes").exits(2);
    assert_eq!(hinted(&refused.err), "delete dev::old");
    ci("apply flows/load.yaml --target dev --prune --yes").exits(0);
    ci("diff flows --target dev").exits(0);
    ci("submit load --target dev --wait").exits(0);
    ci("run flows/load.yaml --target dev").exits(0);
    assert_eq!(
        site.ledger(""),
        ["dev load eu scratch", "dev load eu scratch", "prod load eu live"]
    );
    let stored = site.admin("ls workflows -q --namespace *").exits(0).out;
    assert_eq!(stored, "dev::load\nold\nprod::load\nprod::old\n");
}

#[test]
fn nothing_starts_by_itself_while_schedules_are_off() {
    let site = Site::new(&["dev", "prod"]);
    let tick = |word: &str| format!("schedule: {{every: 1s}}\nrun: RECORD {word}");
    site.write(PROJECT, TARGETS);
    site.write("tick.yaml", &tick("tick"));
    site.write("next.yaml", "triggers: {workflow: tick}\nrun: RECORD next");
    site.write("follow.yaml", "triggers: {workflow: 'prod::tick'}\nrun: RECORD follow");
    let inbox = "params: {file: none}\nrun: RECORD file $(basename ${{ params.file | shell_quote }})\ntriggers:\n  \
                 file: {path: SHARED/*.csv, unchanged_for: 0s}\n  poll: 1s\n  \
                 params: {file: '${{ event.path }}'}";
    site.write("inbox.yaml", inbox);
    site.admin("namespace grant prod wait --to dev").exits(0);
    site.admin("apply . --target dev").exits(0).prints_stderr("are off in namespace dev");
    site.admin("apply . --target prod").exits(0);
    site.write("late.yaml", &tick("late"));
    site.admin("submit late.yaml --target dev --wait").exits(0);
    site.admin("schedule pause dev::late").exits(0);
    site.admin("schedule trigger dev::tick").exits(0);
    let refused = site.admin("schedule resume dev::tick").exits(1);
    site.touch("early.csv");
    site.wait_for("prod file early.csv", 1);
    site.wait_for("prod follow", site.ledger("prod follow").len() + 2);
    site.wait_for("dev next", 1);
    assert_eq!(site.ledger("dev "), ["dev late", "dev next", "dev tick"]);

    let limited = site.admin("token create one --role operator --namespace dev --workflow tick");
    site.with_token(&limited.exits(0).word(), hinted(&refused.err)).exits(8);
    site.with_token(&site.token("viewer", "dev"), hinted(&refused.err)).exits(8);
    site.with_token(&site.token("admin", "prod"), hinted(&refused.err)).exits(8);
    site.with_token(&site.token("operator", "dev"), hinted(&refused.err)).exits(0);
    site.wait_for("dev tick", 3);
    site.touch("new.csv");
    site.wait_for("dev follow", 1);
    site.wait_for("dev file new.csv", 1);
    assert_eq!(site.ledger("dev file"), ["dev file new.csv"]);
    assert_eq!(site.ledger("dev late"), ["dev late"]);
}

#[test]
fn target_replaces_a_connection_of_the_project() {
    let site = Site::new(&["dev", "prod"]);
    let project = "namespace: prod\nconnections: {db: 'sqlite://SHARED/prod.db'}\n\
                   targets: {dev: {namespace: dev, connections: {db: 'sqlite://SHARED/dev.db'}}}";
    site.write(PROJECT, project);
    site.write("load.yaml", "tasks: [{id: a, sql: {connection: db, query: CREATE TABLE t (n)}}]");
    let files = ["dev.db", "prod.db"]
        .map(|name| std::fs::File::create(site.shared.path().join(name)).unwrap());
    for (flags, expected) in [(" --target dev", [true, false]), ("", [true, true])] {
        site.admin(&format!("apply .{flags}")).exits(0);
        site.admin(&format!("submit load.yaml --wait{flags}")).exits(0);
        assert_eq!(files.each_ref().map(|file| file.metadata().unwrap().len() > 0), expected);
    }
}
