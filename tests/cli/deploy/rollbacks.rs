//! Deploys as one change, their rollbacks, and the results that those withdraw.

use super::Repo;

const SALES: &str = "\
schedule: [{cron: 0 2 * * *, end: 2024-01-09T12:00}]
files: [money.sh]
tasks:
  - id: convert
    run: . ./money.sh; echo n=$(net ${{ vars.price | int }}) >> $QUORATE_OUTPUT
  - id: load
    needs: convert
    env: {N: '${{ tasks.convert.outputs.n }}'}
    run: test ! -e $LEDGER.down && echo ${{ ds }} $N >> $LEDGER
";

const REPORT: &str = "\
schedule: [{cron: 0 2 * * *, end: 2024-01-09T12:00}]
tasks:
  - {id: ready, wait: {workflow: sales, timeout: 1m}}
  - {id: sum, needs: ready, run: 'echo ${{ ds }} report >> $LEDGER'}
";

const PROJECT: &str = "quorate.project.yaml";

/// Creates a project with deploy 1, and runs one date of `sales`.
fn shop() -> Repo {
    let project = (PROJECT, "name: shop\nvariables: {price: '100'}\n");
    let repo = Repo::with_server(&[project, ("money.sh", "net() { echo $1; }\n")]);
    repo.write_with_ledger("sales.quorate.yaml", SALES);
    repo.write_with_ledger("report.quorate.yaml", REPORT);
    repo.apply().exits(0).prints_stderr("deploy 1 is in effect");
    repo.run_days("sales", 1, 1).exits(0);
    assert_eq!(repo.ledger(), ["2024-01-01 100"]);
    repo
}

/// Also has the faulty deploy 2, which has made the second date.
fn faulty_shop() -> Repo {
    let repo = shop();
    repo.edit("money.sh", "$1", "${1}00");
    repo.apply().exits(0);
    repo.run_days("sales", 2, 2).exits(0);
    assert_eq!(repo.ledger(), ["2024-01-02 10000"]);
    repo
}

#[test]
fn rollback_of_the_guide_recomputes_only_what_the_faulty_code_made() {
    let repo = faulty_shop();
    repo.run_days("report", 1, 2).exits(0);
    assert_eq!(repo.ledger().len(), 2);
    assert_eq!(repo.states("sales", 2), ["succeeded"; 2]);
    repo.run("quorate rollback").exits(2).prints("files.money.sh").prints_stderr("--yes");
    repo.follow("## Roll back");
    assert_eq!(repo.ledger(), ["2024-01-02 100", "2024-01-02 report"]);
    assert_eq!(repo.states("report", 2), ["succeeded"; 2]);
    repo.run("quorate ls deploys").exits(0).prints("rollback of 2").prints("shop");
    repo.apply().exits(0).prints_stderr("brings back a change that was withdrawn");
}

#[test]
fn every_way_back_withdraws_the_results_and_starts_nothing() {
    for way in ["quorate rollback --yes", "quorate restore sales 1", "quorate apply -R ."] {
        let repo = faulty_shop();
        repo.run_days("report", 1, 2).exits(0);
        let down = repo.user.file("ledger.down", "");
        repo.run_days("sales", 3, 3).exits(3);
        std::fs::remove_file(down).unwrap();
        assert_eq!(repo.ledger().len(), 2);

        repo.edit("money.sh", "${1}00", "$1");
        repo.run(way).exits(0).prints_stderr("repair --made-by 2");
        assert_eq!(repo.states("sales", 3), ["succeeded", "stale", "failed"], "{way}");
        assert_eq!(repo.states("report", 2), ["succeeded", "stale"], "{way}");
        let failed = repo.run("quorate ls -q --state failed").exits(0).word();
        repo.run(&format!("quorate retry {failed}")).exits(7).prints_stderr("was withdrawn");
        let repair = "quorate repair sales --from 2024-01-01 --to 2024-01-03 --wait";
        repo.run(repair).exits(2).prints("convert (withdrawn)");
        assert_eq!(repo.ledger(), [""; 0]);
        repo.run(&format!("{repair} --yes")).exits(0);
        assert_eq!(repo.ledger(), ["2024-01-02 100", "2024-01-03 100"], "{way}");
    }
}

#[test]
fn fix_that_goes_forward_makes_nothing_stale_and_is_repaired_by_its_deploy() {
    let repo = faulty_shop();
    repo.edit("money.sh", "${1}00", "$(($1 * 1))");
    repo.apply().exits(0);
    repo.run_days("sales", 3, 3).exits(0);
    assert_eq!(repo.ledger(), ["2024-01-03 100"]);
    assert_eq!(repo.states("sales", 3), ["succeeded"; 3]);
    repo.run("quorate rollback 2 --yes")
        .exits(7)
        .prints_stderr("deploy 3 has changed workflow sales");
    repo.run("quorate repair --made-by 2 --wait --yes").exits(0);
    assert_eq!(repo.ledger(), ["2024-01-02 100"]);
}

#[test]
fn kept_results_are_not_stale() {
    for lines in
        [&["rollback --keep-results"][..], &["rollback", "repair --made-by 2 --keep-results"]]
    {
        let repo = faulty_shop();
        for line in lines {
            repo.run(&format!("quorate {line} --yes")).exits(0);
        }
        assert_eq!(repo.states("sales", 2), ["succeeded"; 2], "{lines:?}");
        assert_eq!(repo.ledger(), [""; 0]);
    }
}

#[test]
fn plan_names_the_version_of_a_reused_result_and_the_changed_files() {
    let repo = shop();
    repo.user.file("ledger.down", "");
    repo.run_days("sales", 2, 2).exits(3);
    repo.edit("money.sh", "net", "# Net of tax.\nnet");
    repo.apply().exits(0);
    let plan = repo.run("quorate repair sales --from 2024-01-02 --to 2024-01-02 --dry-run");
    plan.exits(0).prints("convert of version 1 (changed since: money.sh)");
}

#[test]
fn rollback_restores_variables_and_pruned_workflows_and_removes_new_ones() {
    let repo = shop();
    repo.edit(PROJECT, "'100'", "'7'");
    std::fs::remove_file(repo.dir.join("report.quorate.yaml")).unwrap();
    repo.write("extra.quorate.yaml", "run: 'true'");
    repo.run("quorate apply -R . --prune --yes").exits(0);
    repo.run_days("sales", 2, 2).exits(0);
    assert_eq!((repo.stored(), repo.ledger()), ("extra sales".into(), vec!["2024-01-02 7".into()]));
    repo.run("quorate describe deploy/2")
        .exits(0)
        .prints("variables.price")
        .prints("report: deleted");

    repo.follow("## Roll back");
    assert_eq!(
        (repo.stored(), repo.ledger()),
        ("report sales".into(), vec!["2024-01-02 100".into()])
    );
}

#[test]
fn refused_workflow_leaves_the_settings_and_the_other_workflows_unchanged() {
    let repo = shop();
    repo.edit(PROJECT, "'100'", "'7'");
    repo.edit("money.sh", "$1", "0");
    repo.write("zoo.quorate.yaml", "schedule: {cron: 0 2 * * *, calendar: unknown}\nrun: 'true'");
    assert_ne!(repo.apply().code, Some(0));
    repo.run_days("sales", 2, 2).exits(0);
    assert_eq!(repo.ledger(), ["2024-01-02 100"]);
    assert_eq!(repo.run("quorate ls deploys -q").exits(0).word(), "1");
}

#[test]
fn prune_spares_other_projects_and_what_a_remaining_workflow_needs() {
    let repo = shop();
    repo.write("../other/quorate.project.yaml", "name: other");
    repo.write("../other/mail.quorate.yaml", "triggers: {workflow: report}\nrun: 'true'");
    repo.run("quorate apply -R ../other --prune --yes").exits(0);
    std::fs::remove_file(repo.dir.join("report.quorate.yaml")).unwrap();
    repo.run("quorate apply -R . --prune --yes").exits(1).prints_stderr("mail");
    assert_eq!(repo.stored(), "mail report sales");

    repo.write("../other/sales.quorate.yaml", "run: 'true'");
    repo.run("quorate apply -R ../other").exits(2).prints_stderr("shop");
}

#[test]
fn revert_is_recognized_beside_other_changes() {
    let repo = faulty_shop();
    repo.edit("money.sh", "${1}00", "$1");
    repo.edit("sales.quorate.yaml", "run: test", "run: true; test");
    repo.apply().exits(0).prints_stderr("repair --made-by 2");

    repo.edit("report.quorate.yaml", "ds }} report", "ds }} faulty");
    repo.apply().exits(0);
    repo.run_days("report", 1, 1).exits(0);
    repo.edit("report.quorate.yaml", "faulty", "report");
    repo.edit("report.quorate.yaml", "timeout: 1m", "timeout: 2m");
    repo.apply().exits(0).prints_stderr("repair --made-by 4");
    assert_eq!(repo.states("report", 1), ["stale"]);
}

#[test]
fn repair_of_a_deploy_needs_a_fix_and_spares_what_ran_after_the_rollback() {
    let repo = faulty_shop();
    repo.run("quorate repair --made-by 2 --yes").exits(7).prints_stderr("first roll it back");
    repo.run("quorate namespace create dev").exits(0);
    repo.run("quorate rollback 2 --namespace dev --yes").exits(7).prints_stderr("dev is selected");
    repo.run("quorate rollback --yes").exits(0);
    repo.run_days("sales", 3, 3).exits(0);
    repo.edit("money.sh", "${1}00", "$(($1))");
    repo.apply().exits(0);
    repo.run("quorate repair --made-by 2 --wait --yes").exits(0);
    assert_eq!(repo.ledger(), ["2024-01-03 100", "2024-01-02 100"]);
}

#[test]
fn first_deploy_and_time_zone_are_withdrawn_too() {
    let repo = Repo::with_server(&[(PROJECT, "name: shop")]);
    repo.write_with_ledger("w.quorate.yaml", "timezone: UTC\nrun: echo faulty $TZ >> $LEDGER");
    for (number, old, new) in [(1, "faulty", "good"), (4, "Asia/Tokyo", "UTC")] {
        repo.apply().exits(0);
        repo.run(&format!("quorate submit w --logical-time 2024-01-0{number}T12:00Z --wait"))
            .exits(0);
        repo.run("quorate rollback --yes").exits(0);
        repo.edit("w.quorate.yaml", old, new);
        repo.apply().exits(0);
        assert!(repo.ledger()[0].contains(old));
        repo.run("quorate repair w --from 2024-01-01 --wait --yes").exits(0);
        assert_eq!(repo.ledger(), ["good UTC"]);
        repo.edit("w.quorate.yaml", "UTC", "Asia/Tokyo");
    }
}

#[test]
fn rollback_returns_a_workflow_to_its_project() {
    let repo = shop();
    repo.write("../other/quorate.project.yaml", "name: other");
    std::fs::copy(
        repo.dir.join("report.quorate.yaml"),
        repo.dir.join("../other/report.quorate.yaml"),
    )
    .unwrap();
    repo.run("quorate apply -R ../other --yes").exits(0).prints_stderr("deploy 2");
    repo.apply().exits(2);
    repo.run("quorate rollback 2 --yes").exits(0);
    repo.apply().exits(0);
}

#[test]
fn files_that_arrive_during_a_prune_start_runs_after_its_rollback() {
    let repo = shop();
    let inbox = repo.user.temporary().join("*.csv");
    let trigger =
        format!("triggers: {{file: {{path: '{}', unchanged_for: 0s}}, poll: 1s}}", inbox.display());
    repo.write_with_ledger("inbox.quorate.yaml", &format!("{trigger}\nrun: echo file >> $LEDGER"));
    repo.apply().exits(0);
    let arrive = |name: &str| repo.user.file(&format!("tmp/{name}.csv"), name);
    let await_runs = |count: usize| {
        let runs =
            || repo.run("quorate ls -q --workflow inbox --state succeeded").out.lines().count();
        crate::user::until("each file has a run", || (runs() >= count).then_some(()));
    };
    arrive("before");
    await_runs(1);
    std::fs::remove_file(repo.dir.join("inbox.quorate.yaml")).unwrap();
    repo.run("quorate apply -R . --prune --yes").exits(0);
    arrive("during");
    repo.run("quorate rollback --yes").exits(0);
    await_runs(2);
    arrive("after");
    await_runs(3);
    assert_eq!(repo.ledger(), ["file"; 3]);
}

#[test]
fn repair_of_a_deploy_names_the_work_that_it_cannot_mend() {
    let repo = Repo::with_server(&[(
        "w.quorate.yaml",
        "params: {region: eu}\ntasks:\n- {id: load, run: date}\n",
    )]);
    repo.apply().exits(0);
    let more = "run: date -u}\n- {id: trim, run: 'test ${{ params.region | shell_quote }} != slow || sleep 600'}";
    repo.edit("w.quorate.yaml", "run: date}", more);
    repo.apply().exits(0);
    let submit =
        |options: &str| repo.run(&format!("quorate submit w -q {options}")).exits(0).word();
    let first = submit("--logical-time 2024-01-01 -p region=us");
    repo.run(&format!("quorate wait {first}")).exits(0);
    repo.run("quorate submit w --logical-time 2024-01-01 --wait").exits(0);
    let slow = submit("-p region=slow");
    repo.run("quorate rollback --yes").exits(0).prints_stderr(&slow);
    repo.run("quorate repair --made-by 2 --yes").exits(7).prints_stderr(&slow);
    repo.run(&format!("quorate cancel {slow}")).exits(0);
    repo.run(&format!("quorate wait {slow}"));
    let plan = repo.run("quorate repair --made-by 2 --dry-run").exits(0);
    plan.prints(&format!("--all --version latest` for each of {first}"))
        .prints_stderr("task trim of w no longer exists");
}

#[test]
fn reverted_commit_takes_back_the_variable_that_it_added() {
    let repo = shop();
    repo.edit("sales.quorate.yaml", "vars.price | int", "vars.sale | default(vars.price) | int");
    repo.apply().exits(0);
    repo.edit(PROJECT, "{price", "{sale: '7', price");
    repo.apply().exits(0);
    repo.run_days("sales", 2, 2).exits(0);
    repo.edit(PROJECT, "sale: '7', ", "");
    repo.apply()
        .exits(7)
        .prints_stderr("no longer declares variable sale, which sales still reads");
    repo.run("quorate apply -R . --prune").exits(0).prints_stderr("deleted variable sale");
    repo.run("quorate repair --stale --yes --wait").exits(0);
    assert_eq!(repo.ledger(), ["2024-01-02 7", "2024-01-02 100"]);
}

#[test]
fn date_stays_stale_until_each_set_of_parameters_has_run_again() {
    let repo = shop();
    repo.edit("sales.quorate.yaml", "files:", "params: {region: eu}\nfiles:");
    repo.apply().exits(0);
    repo.edit("money.sh", "$1", "${1}00");
    repo.apply().exits(0);
    let runs = ["eu", "us"].map(|it| {
        repo.run(&format!(
            "quorate submit sales --logical-time 2024-01-02 -p region={it} --wait -q"
        ))
        .exits(0)
        .word()
    });
    repo.run("quorate rollback --yes").exits(0);
    for run in runs {
        assert_eq!(repo.states("sales", 2), ["succeeded", "stale"]);
        repo.run("quorate repair --stale --yes").exits(7).prints_stderr(&run);
        repo.run(&format!("quorate retry {run} --all --version latest --wait")).exits(0);
    }
    assert_eq!(repo.states("sales", 2), ["succeeded"; 2]);
}

#[test]
fn workflow_that_comes_back_does_not_run_its_day_again() {
    // The zone in which it is about noon, so that the day has an earlier and a later time.
    let hours =
        i32::from(jiff::Timestamp::now().to_zoned_datetime(jiff::tz::TimeZone::UTC).hour()) - 12;
    let file =
        |hour: u8| format!("timezone: Etc/GMT{hours:+}\nschedule: 0 {hour} * * *\nrun: 'true'");
    let repo = Repo::with_server(&[("bill.quorate.yaml", &file(2))]);
    repo.apply().exits(0);
    repo.run("quorate submit bill --logical-time last --wait").exits(0);
    repo.run("quorate delete workflow/bill --yes").exits(0);
    repo.write("bill.quorate.yaml", &file(22));
    repo.apply().exits(7).prints_stderr("before it was deleted, and would run again");
    repo.write("bill.quorate.yaml", &file(3));
    repo.apply().exits(0);
}
