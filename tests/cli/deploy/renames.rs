//! Renamed workflows and tasks.

use super::{GUIDE, Repo};
use crate::book::fenced;
use crate::user::until;

const ORDERS: &str = "orders.quorate.yaml";

const OLD: &str = "\
name: orders
schedule: 0 2 * * *
tasks:
  - id: import
    depends_on_past: true
    run: test ${{ ds }} != 2024-01-02
";

/// `orders` has succeeded on its first date, and failed on its second.
fn orders() -> Repo {
    let repo = Repo::with_server(&[(ORDERS, OLD), ("quorate.project.yaml", "name: shop")]);
    repo.apply().exits(0);
    repo.run_days("orders", 1, 2).exits(3);
    repo
}

#[test]
fn rename_of_the_guide_keeps_the_dates_the_past_and_the_pause() {
    let repo = orders();
    repo.run("quorate schedule pause orders").exits(0);
    let block = fenced(GUIDE, "yaml").into_iter().find(|it| it.contains("renamed_from"));
    repo.write(ORDERS, block.unwrap());
    assert!(repo.follow("## Rename")[1].out.contains("2024-01-02"));
    assert_eq!(repo.stored(), "orders-daily");
    assert_eq!(repo.states("orders-daily", 2), ["succeeded", "failed"]);
    assert_eq!(repo.run("quorate ls --workflow orders-daily -q").exits(0).out.lines().count(), 2);
    repo.run("quorate ls schedules").exits(0).prints("paused");

    let third =
        repo.run("quorate submit orders-daily --logical-time 2024-01-03 -q").exits(0).word();
    until("the task waits for its past", || {
        repo.run(&format!("quorate why {third}")).out.contains("waiting for load").then_some(())
    });
    repo.run("quorate repair orders-daily --from 2024-01-01 --to 2024-01-02 --wait --yes").exits(0);
    repo.run(&format!("quorate wait {third}")).exits(0);
    assert_eq!(repo.states("orders-daily", 3), ["succeeded"; 3]);

    repo.apply().exits(0).prints("v2       no");
    repo.run("quorate rollback --yes --keep-results").exits(0);
    assert_eq!(repo.stored(), "orders");
    assert_eq!(repo.states("orders", 3), ["succeeded"; 3]);
}

#[test]
fn forgotten_key_stops_the_deploy() {
    let repo = orders();
    repo.write(ORDERS, &OLD.replace("name: orders", "name: orders-daily"));
    repo.apply().exits(1).prints_stderr("renamed_from: orders");
    repo.run("quorate apply -R . --prune --yes").exits(1).prints_stderr("renamed_from: orders");
    std::fs::rename(repo.dir.join(ORDERS), repo.dir.join("daily.quorate.yaml")).unwrap();
    repo.apply().exits(1).prints_stderr("renamed_from: orders");
    repo.write("daily.quorate.yaml", &OLD.replace("id: import", "id: load"));
    repo.apply().exits(7).prints_stderr("renamed_from: import");
    assert_eq!(repo.run("quorate ls deploys -q").exits(0).word(), "1");
}

#[test]
fn no_scheduled_time_is_lost_or_doubled_and_triggers_follow() {
    let repo = Repo::with_server(&[]);
    let note = |word: &str| format!("run: echo {word} ${{{{ run.logical_time }}}} >> $LEDGER\n");
    let schedule = "schedule: {every: 1s}\ncatchup: all\n";
    repo.write_with_ledger(ORDERS, &format!("name: orders\n{schedule}{}", note("orders")));
    repo.write_with_ledger(
        "report.quorate.yaml",
        &format!("triggers: {{workflow: orders}}\n{}", note("report")),
    );
    let lines = std::cell::RefCell::new(String::new());
    let await_reports = |count: usize| {
        until("more reports are written", || {
            lines.replace(std::fs::read_to_string(repo.user.home.path().join("ledger")).unwrap());
            (lines.borrow().matches("report").count() >= count).then_some(())
        });
    };
    repo.apply().exits(0);
    await_reports(2);
    repo.edit(ORDERS, "name: orders", "name: daily\nrenamed_from: orders");
    repo.run("quorate apply -R . --prune --yes")
        .exits(0)
        .prints_stderr("renamed workflow orders to daily");
    await_reports(5);
    repo.run("quorate rollback --yes").exits(0);
    await_reports(8);
    for word in ["orders ", "report "] {
        let all = lines.borrow();
        let times = all.lines().filter_map(|line| line.strip_prefix(word));
        let times =
            Vec::from_iter(times.map(|it| it.parse::<jiff::Timestamp>().unwrap().as_second()));
        assert!(times.array_windows().all(|[one, next]| next - one == 1), "{all}");
    }
}

#[test]
fn former_names_pass_nothing_to_a_copy_or_a_new_task() {
    let repo = orders();
    let renamed = OLD.replace("name: orders", "name: daily\nrenamed_from: orders");
    repo.write(ORDERS, &renamed.replace("id: import", "id: load\n    renamed_from: import"));
    repo.apply().exits(0);
    repo.write("copy.quorate.yaml", &renamed.replace("daily", "copy"));
    repo.run("quorate apply copy.quorate.yaml").exits(0);
    assert_eq!(repo.stored(), "copy daily");

    repo.write(ORDERS, &format!("{renamed}  - {{id: load, run: date}}\n"));
    let refused = repo.apply().prints_stderr("former id import");
    assert_ne!(refused.code, Some(0));
}
