//! Cursors of tasks, and the dates that changed rows make stale.

use std::fs;
use std::process::Command;

use quorate_test_support::environment::repository;
use quorate_test_support::skip::{missing, skipped};

use super::Repo;
use crate::book::{blocks, fenced};
use crate::user::until;

const GUIDE: &str = include_str!("../../../docs/guides/incremental.md");

/// Notes its range, and moves its cursor to its date. The script's last line may fail.
const FEED: &str = "\
name: feed
schedule: 0 2 * * *
params: {region: eu}
tasks:
  - id: fetch
    cursor: last
    env: {REGION: '${{ params.region }}', NOTE: '${{ vars.note }}', FROM: '${{ cursor | default(\"start\") }}'}
    run: |
      echo \"$REGION $FROM..${QUORATE_CURSOR_END-}\" >> $LEDGER
      echo last=${{ ds }} >> $QUORATE_OUTPUT
      test ${{ ds }} != 2024-01-03
";

fn feed() -> Repo {
    let repo = Repo::with_server(&[("quorate.project.yaml", "variables: {note: a}")]);
    repo.write_with_ledger("feed.quorate.yaml", FEED);
    repo.apply().exits(0);
    repo
}

#[test]
fn a_cursor_follows_the_successes_and_a_rerun_repeats_its_range() {
    let repo = feed();
    repo.run_days("feed", 1, 4).exits(3);
    assert_eq!(
        repo.ledger(),
        ["eu start..", "eu 2024-01-01..", "eu 2024-01-02..", "eu 2024-01-02.."]
    );
    for (day, range) in [(2, "eu 2024-01-01..2024-01-02"), (4, "eu 2024-01-02..")] {
        repo.run(&format!("quorate submit feed --logical-time 2024-01-0{day} --wait")).exits(0);
        assert_eq!(repo.ledger(), [range]);
    }
    for other in [
        "submit feed --var note=b",
        "submit feed -p region=us",
        "submit feed.quorate.yaml --no-save",
    ] {
        repo.run(&format!("quorate {other} --logical-time 2024-01-06 --wait")).exits(0);
    }
    repo.run_days("feed", 5, 5).exits(0);
    assert_eq!(
        repo.ledger(),
        ["eu 2024-01-04..", "us start..", "eu 2024-01-04..", "eu 2024-01-04.."]
    );
    repo.run("quorate cursor ls feed").exits(0).prints("2024-01-05").prints(r#"{"region":"us"}"#);
}

#[test]
fn a_deploy_that_would_restart_a_cursor_stops() {
    let repo = feed();
    repo.run_days("feed", 1, 1).exits(0);
    assert_eq!(repo.ledger(), ["eu start.."]);
    let apply = |old: &str, new: &str| {
        repo.write_with_ledger("feed.quorate.yaml", &FEED.replace(old, new));
        repo.apply()
    };
    apply("id: fetch", "id: pull").exits(7).prints_stderr("add `renamed_from: fetch`");
    apply("region: eu", "region: us").exits(7).prints_stderr("position \"2024-01-01\"");
    let schedule = "schedule: {cron: 0 2 * * *, params: {region: us}}";
    apply("schedule: 0 2 * * *", schedule).exits(7).prints_stderr("restarted-cursor");
    apply("region: eu", "region: eu, unread: 1").exits(0);
    repo.run("quorate cursor reset feed fetch --to 2024-01-01 --yes").exits(0);
    apply("region: eu", "region: us").exits(0);
    repo.run_days("feed", 2, 2).exits(0);
    assert_eq!(repo.ledger(), ["us 2024-01-01.."]);
}

#[test]
fn a_cursor_belongs_to_the_values_that_reach_its_task() {
    let repo = feed();
    let pick = "tasks:\n  - {id: pick, run: 'echo r=$R >> $QUORATE_OUTPUT', env: {R: '${{ params.region }}'}}\n  - id: fetch\n    needs: pick";
    repo.edit("feed.quorate.yaml", "${{ params.region }}", "${{ tasks.pick.outputs.r }}");
    repo.edit("feed.quorate.yaml", "tasks:\n  - id: fetch", pick);
    repo.apply().exits(0);
    repo.run_days("feed", 1, 1).exits(0);
    repo.edit("feed.quorate.yaml", "region: eu", "region: ap");
    repo.apply().exits(7).prints_stderr("restarted-cursor");
    repo.edit("feed.quorate.yaml", "name: feed", "name: feed\naccept_warnings: [restarted-cursor]");
    repo.apply().exits(0);
    repo.run_days("feed", 2, 2).exits(0);
    repo.run("quorate submit feed -p region=eu --wait").exits(0);
    assert_eq!(repo.ledger(), ["eu start..", "ap start..", "eu 2024-01-01.."]);
}

#[test]
fn a_date_from_before_the_first_position_has_an_empty_range() {
    let repo = feed();
    repo.edit("feed.quorate.yaml", "last=${{ ds }}", "last=$(echo ${{ ds }} | grep -v 01-01)");
    repo.apply().exits(0);
    repo.run_days("feed", 1, 2).exits(0);
    repo.run("quorate submit feed --logical-time 2024-01-01 --wait").exits(0);
    assert_eq!(repo.ledger(), ["eu start..", "eu start..", "eu 2024-01-02..2024-01-02"]);
}

#[test]
fn a_cursor_survives_a_rename_and_can_be_reset() {
    let repo = feed();
    repo.run_days("feed", 1, 1).exits(0);
    repo.edit("feed.quorate.yaml", "name: feed", "name: news\nrenamed_from: feed");
    repo.edit("feed.quorate.yaml", "id: fetch", "id: pull\n    renamed_from: fetch");
    repo.apply().exits(0);
    repo.run_days("news", 2, 2).exits(0);
    repo.run("quorate cursor reset news pull").exits(2).prints_stderr("--yes");
    repo.run("quorate cursor reset news fetched --yes").prints_stderr("fetched");
    repo.run("quorate cursor reset news pull --to 007 --yes").exits(0);
    repo.run_days("news", 4, 4).exits(0);
    repo.run("quorate cursor reset news pull --yes").exits(0);
    repo.run_days("news", 5, 5).exits(0);
    assert_eq!(repo.ledger(), ["eu start..", "eu 2024-01-01..", "eu 007..", "eu start.."]);

    repo.edit("feed.quorate.yaml", "echo last=", "echo lost=");
    repo.apply().exits(0);
    repo.run("quorate submit news --wait").exits(3).prints_stderr("did not set the output last");
}

/// Deploys the example, with its databases in the user's home, and loads its two days.
fn example(edit: impl Fn(String) -> String) -> Option<Repo> {
    if Command::new("sqlite3").arg("-version").output().is_err() {
        return missing("the sqlite3 client");
    }
    let repo = Repo::with_server(&[]);
    let home = format!("{}/", repo.user.home.path().display());
    for file in fs::read_dir(repository().join("examples/incremental")).unwrap().flatten() {
        let text = fs::read_to_string(file.path()).unwrap().replace("/tmp/", &home);
        repo.write(&format!("examples/incremental/{}", file.file_name().display()), &edit(text));
    }
    follow_example(&repo, "## Load two days");
    Some(repo)
}

fn follow_example(repo: &Repo, heading: &str) {
    let text = fs::read_to_string(repo.dir.join("examples/incremental/README.md")).unwrap();
    blocks(&text, heading).concat().iter().for_each(|line| drop(repo.run(line).exits(0)));
}

fn sqlite(repo: &Repo, name: &str, sql: &str) -> String {
    let file = repo.user.home.path().join(format!("quorate-{name}.db"));
    let output = Command::new("sqlite3")
        .args(["-cmd", ".timeout 9000"])
        .arg(file)
        .arg(sql)
        .output()
        .unwrap();
    assert!(output.status.success(), "{output:?}");
    String::from_utf8(output.stdout).unwrap().trim().to_owned()
}

fn reports(repo: &Repo) -> usize {
    let runs = repo.run("quorate ls --workflow sales-report -o json").exits(0).out;
    let runs: serde_json::Value = serde_json::from_str(&runs).unwrap();
    let is_in_march =
        |it: &&serde_json::Value| it["logical_time"].as_str().unwrap().starts_with("2026-03");
    runs["items"].as_array().unwrap().iter().filter(is_in_march).count()
}

#[test]
fn the_example_repairs_only_the_day_of_a_late_order() {
    let Some(repo) = example(|text| text) else { return skipped() };
    let totals = || {
        sqlite(
            &repo,
            "warehouse",
            "select group_concat(total) from (select total from sales order by day)",
        )
    };
    assert_eq!(totals(), "10,20");
    follow_example(&repo, "## Add a late order");
    until("the report is repaired", || (totals() == "15,20").then_some(()));
    assert_eq!(reports(&repo), 3);
}

#[test]
fn a_repair_waits_for_the_tasks_that_follow_the_load() {
    let mart = "of its day stale\n  - {id: pause, needs: orders, run: 'test ${{ run.trigger }} = backfill || sleep 3'}\n  \
        - {id: mart, needs: pause, sql: {connection: 'sqlite:WAREHOUSE', \
           query: 'drop table if exists mart; create table mart as select * from orders'}}";
    for wait in ["workflow: load-orders,", "workflow: load-orders, task: mart,"] {
        let repo = example(|text| {
            let file =
                text.split("sqlite:").nth(2).and_then(|it| it.lines().next()).unwrap_or_default();
            let text = text.replace("of its day stale", &mart.replace("WAREHOUSE", file));
            text.replace("workflow: load-orders,", wait)
                .replace("from orders where day", "from mart where day")
        });
        let Some(repo) = repo else { return skipped() };
        follow_example(&repo, "## Add a late order");
        let total =
            || sqlite(&repo, "warehouse", "select total from sales where day = '2026-03-01'");
        until("the report is repaired", || (total() == "15").then_some(()));
        assert_eq!(reports(&repo), 3);
    }
}

#[test]
fn a_moved_row_makes_both_days_stale_and_an_unchanged_one_none() {
    let Some(repo) = example(|text| text.replace("repair_stale: true", "")) else {
        return skipped();
    };
    let stale = || {
        repo.run("quorate submit load-orders --wait").exits(0);
        let dates = repo
            .run("quorate dates sales-report --from 2026-03-02 --to 2026-03-03 -o json")
            .exits(0)
            .out;
        let dates: serde_json::Value = serde_json::from_str(&dates).unwrap();
        Vec::from_iter(
            dates["items"].as_array().unwrap().iter().rev().map(|it| it["stale"] == true),
        )
    };
    repo.run("quorate submit load-orders --logical-time 2026-03-01T05:00:00+08:00 --wait").exits(0);
    assert_eq!(stale(), [false, false]);
    sqlite(&repo, "shop", "update orders set amount = 21 where day = '2026-03-02'");
    assert_eq!(stale(), [false, true]);
    repo.run("quorate repair --stale --yes --wait").exits(0);
    assert_eq!(stale(), [false, false]);
    sqlite(&repo, "shop", "update orders set day = '2026-03-02'");
    assert_eq!(stale(), [true, true]);
    repo.run("quorate repair --stale --yes --wait").exits(0);
    assert_eq!(sqlite(&repo, "warehouse", "select total from sales order by day"), "0\n31");
    assert_eq!(reports(&repo), 5);

    repo.edit("examples/incremental/sales-report.quorate.yaml", "logical_time: yesterday, ", "");
    repo.run("quorate apply -R examples/incremental")
        .exits(1)
        .prints_stderr("does not say which rows");
}

#[test]
fn the_workflows_of_the_guide_are_valid() {
    let repo = Repo::new(&[]);
    for (at, block) in fenced(GUIDE, "yaml").into_iter().enumerate() {
        repo.write(&format!("{at}.quorate.yaml"), block);
    }
    repo.run("quorate validate -R --strict .").exits(0).has_no_remark();
}
