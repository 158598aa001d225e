//! Assets: their dates, their lineage and their repair. Files that the tasks write are the judge.

use std::collections::BTreeSet;
use std::fs;

use serde_json::Value;

use super::Repo;
use crate::user::until;

const DAILY: &str = "schedule: [{cron: 0 2 * * *, end: 2024-01-09T12:00}]";

fn json(repo: &Repo, line: &str) -> Value {
    serde_json::from_str(&repo.run(&format!("quorate {line} -o json")).exits(0).out).unwrap()
}

fn idle(repo: &Repo) {
    let line = "quorate ls -q --state running --state queued";
    for _ in 0..3 {
        until("no run is active", || repo.run(line).exits(0).out.is_empty().then_some(()));
    }
}

/// Each step copies the day's file of the step before it, and adds its own name.
fn chain() -> Repo {
    let repo = Repo::with_server(&[("quorate.project.yaml", "name: shop")]);
    let step = |from: &str, to: &str| {
        format!("run: 'echo $(cat $LEDGER.{from}.${{{{ ds }}}}) {to} > $LEDGER.{to}.${{{{ ds }}}}'")
    };
    let wait = |asset: &str| {
        format!("{DAILY}\ntasks:\n  - {{id: ready, wait: {{asset: {asset}}}}}\n  - {{needs: ready,")
    };
    for (name, head, from) in [
        ("orders", format!("{DAILY}\ntasks:\n  - {{"), "source"),
        ("totals", wait("orders"), "orders"),
        ("revenue", "triggers: {asset: totals}\ntasks:\n  - {".to_owned(), "totals"),
        ("report", wait("revenue"), "revenue"),
    ] {
        let text = format!("{head} id: make, outlets: {name}, {}}}\n", step(from, name));
        repo.write_with_ledger(&format!("{name}-job.quorate.yaml"), &text);
    }
    repo.apply().exits(0);
    (1..=4).for_each(|day| _ = repo.user.file(&format!("ledger.source.2024-01-0{day}"), "v0"));
    for name in ["orders", "totals", "report"] {
        repo.run_days(&format!("{name}-job"), 1, 4).exits(0);
        idle(&repo);
    }
    repo
}

fn made(repo: &Repo, name: &str, day: u8) -> String {
    let path = repo.user.home.path().join(format!("ledger.{name}.2024-01-0{day}"));
    fs::read_to_string(path).unwrap().trim().to_owned()
}

#[test]
fn repair_of_stale_dates_equals_a_rebuild_and_runs_no_other_date() {
    let (repo, mut seed) = (chain(), 7_u32);
    assert_eq!(made(&repo, "report", 3), "v0 orders totals revenue report");
    for (round, repair) in ["--stale", "asset/report", "--stale"].into_iter().enumerate() {
        let mut days = BTreeSet::new();
        for _ in 0..2 {
            seed = seed.wrapping_mul(1_103_515_245).wrapping_add(12_345);
            let day = (seed >> 16).to_le_bytes()[0] % 4 + 1;
            repo.user.file(&format!("ledger.source.2024-01-0{day}"), &format!("v{}", round + 1));
            repo.run_days("orders-job", day, day).exits(0);
            days.insert(day);
        }
        let open = json(&repo, "ls assets --needs-repair")["items"].take();
        let open = Vec::from_iter(
            open.as_array()
                .unwrap()
                .iter()
                .map(|it| format!("{} {}", it["name"], it["dates"]["stale"])),
        );
        assert_eq!(
            open,
            ["report", "revenue", "totals"].map(|it| format!("\"{it}\" {}", days.len()))
        );
        repo.run("quorate ls workflows").prints(&format!("active, {} stale", days.len()));
        let count = || repo.run("quorate ls -q -n 1000").exits(0).out.lines().count();
        let before = count();
        repo.run(&format!("quorate repair {repair} --yes --wait")).exits(0);
        idle(&repo);
        assert_eq!(count() - before, 3 * days.len());
        for day in 1..=4 {
            let rebuilt = format!("{} orders totals revenue report", made(&repo, "source", day));
            assert_eq!(made(&repo, "report", day), rebuilt);
        }
        repo.run("quorate repair --stale").exits(0).prints_stderr("no date is stale");
    }
    repo.run("quorate describe asset/totals")
        .prints("revenue-job (trigger)")
        .prints("orders (fresh)");
}

#[test]
fn readers_follow_an_outlet_and_keep_it_from_vanishing() {
    let repo = chain();
    repo.apply().exits(0);
    assert_eq!(json(&repo, "ls deploys")["items"].as_array().unwrap().len(), 1);
    repo.edit("orders-job.quorate.yaml", "outlets: orders", "outlets: order");
    repo.run("quorate apply orders-job.quorate.yaml")
        .exits(1)
        .prints_stderr("totals-job would read asset orders");
    repo.edit("orders-job.quorate.yaml", "id: make, outlets: order", "id: load, outlets: orders");
    repo.run("quorate apply orders-job.quorate.yaml").exits(0);
    assert_eq!(json(&repo, "get asset/orders")["latest_date"], "2024-01-04T02:00:00Z");
    repo.run_days("totals-job", 2, 2).exits(0);
    repo.write("twin.quorate.yaml", "tasks: [{id: a, run: 'true', outlets: orders}]");
    repo.apply().exits(1).prints_stderr("needs one producer but has 2");
    repo.write("twin.quorate.yaml", "triggers: {asset: order}\nrun: 'true'");
    repo.apply()
        .exits(1)
        .prints_stderr("which no task has in its `outlets`; did you mean \"orders\"");
    repo.write("twin.quorate.yaml", "schedule: {assets: orders}\nrun: echo ${{ ds }}");
    repo.apply().exits(1).prints_stderr("use `triggers: {asset: NAME}`");
}

const TABLES: &str = r"
tasks:
  - id: fetch
    copy:
      from: {connection: shop, query: 'select * from orders join Sales.items using (id) where day = :day'}
      to: {connection: 'postgres://db/dw', table: raw.orders, columns: [id, amount]}
      params: {day: '${{ ds }}'}
  - id: build
    sql:
      connection: dw
      query: |
        create temp table recent as with orders as (select * from raw.orders) select * from orders;
        create table totals_new as select * from recent, rates;
        drop table totals;
        alter table totals_new rename to totals;
  - {id: other, sql: {connection: dw, query: call refresh()}}
";

#[test]
fn tables_come_from_copies_and_syntax_trees() {
    let connections =
        "connections: {shop: {url: 'mysql://shop/app'}, dw: {url: 'postgres://db:5432/dw'}}";
    let repo =
        Repo::with_server(&[("quorate.project.yaml", connections), ("w.quorate.yaml", TABLES)]);
    repo.apply().exits(0);
    let names = repo.run("quorate ls assets -q").exits(0).out;
    let expected =
        "Sales.items app.orders dw.public.rates dw.public.totals dw.raw.orders unknown:w/other";
    assert_eq!(Vec::from_iter(names.lines()).join(" "), expected);
    let found = json(&repo, "describe asset/totals");
    let name = |at: &Value| {
        found["nodes"][usize::try_from(at.as_u64().unwrap()).unwrap()]["name"].as_str().unwrap()
    };
    let edges = found["edges"]
        .as_array()
        .unwrap()
        .iter()
        .map(|it| format!("{} {}", name(&it[0]), name(&it[1])));
    let expected = [
        "Sales.items dw.raw.orders",
        "app.orders dw.raw.orders",
        "dw.public.rates dw.public.totals",
        "dw.raw.orders dw.public.totals",
    ];
    assert_eq!(Vec::from_iter(BTreeSet::from_iter(edges)), expected);
    repo.run("quorate describe asset/raw.orders").prints("id, amount").prints("w/build (sql)");
    repo.run("quorate describe asset/orders")
        .exits(6)
        .prints_stderr("several assets end in orders");
}

#[test]
fn reader_that_came_too_early_gets_its_wait() {
    let repo = Repo::with_server(&[]);
    let sql = |query: &str| {
        format!(
            "{DAILY}\ntasks: [{{id: main, sql: {{connection: 'sqlite:$LEDGER', query: '{query}'}}}}]"
        )
    };
    repo.write_with_ledger(
        "load.quorate.yaml",
        &sql("create table if not exists orders (n); insert into orders values (1)"),
    );
    repo.write_with_ledger("report.quorate.yaml", &sql("select count(*) from orders"));
    repo.apply().exits(0);
    repo.run_days("load", 1, 2).exits(0);
    repo.run_days("report", 1, 2).exits(0);
    assert_eq!(json(&repo, "ls missing-waits")["items"], Value::Array(Vec::new()));
    for (name, day) in [("report", 3), ("load", 3), ("load", 1)] {
        repo.run_days(name, day, day).exits(0);
    }
    repo.run("quorate ls missing-waits")
        .prints("1 of 3 dates")
        .prints("wait: {workflow: load, task: main}");
    let wait = "{id: ready, wait: {workflow: load, task: main}}, {needs: ready, id: main,";
    repo.edit("report.quorate.yaml", "{id: main,", wait);
    repo.apply().exits(0);
    assert_eq!(json(&repo, "ls missing-waits")["items"], Value::Array(Vec::new()));
    let plan = json(&repo, "repair --stale --dry-run");
    let days =
        plan["dates"].as_array().unwrap().iter().map(|it| &it["local"].as_str().unwrap()[..10]);
    assert_eq!(Vec::from_iter(days), ["2024-01-01", "2024-01-03"]);
    repo.run("quorate repair --stale --yes --wait").exits(0);
    repo.run("quorate repair --stale").exits(0).prints_stderr("no date is stale");
}

#[test]
fn date_gets_the_values_of_its_trigger_and_is_a_scheduled_time() {
    let repo = Repo::with_server(&[]);
    let rates = "tasks: [{id: get, run: 'echo eur=${{ ds_nodash }} >> $QUORATE_OUTPUT'}]\noutputs: {eur: '${{ tasks.get.outputs.eur }}'}";
    repo.write("rates.quorate.yaml", &format!("{DAILY}\n{rates}"));
    let revenue = "params: {rate: {type: int}}\ntriggers: {workflow: rates, params: {rate: '${{ event.outputs.eur }}'}}\nrun: echo ${{ params.rate }} >> $LEDGER";
    repo.write_with_ledger("revenue.quorate.yaml", revenue);
    repo.apply().exits(0);
    repo.run_days("rates", 1, 2).exits(0);
    idle(&repo);
    repo.run_days("revenue", 1, 2).exits(0);
    repo.run("quorate submit revenue --logical-time 2024-01-02 --wait").exits(0);
    assert_eq!(repo.ledger(), ["20240101", "20240102", "20240101", "20240102", "20240102"]);
    for line in [
        "submit rates --logical-time 2024-01-03T05:00",
        "backfill rates --from 2024-01-04 --to 2024-01-04 --every 1d",
    ] {
        repo.run(&format!("quorate {line}")).exits(7).prints_stderr("--separate-date");
        repo.run(&format!("quorate {line} --separate-date")).exits(0);
    }
}

#[test]
fn every_new_stop_raises_an_alert() {
    let load = "schedule: '*/2 * * * * *'\ntasks: [{id: load, run: 'true', outlets: orders}]";
    let repo = Repo::with_server(&[
        ("quorate.project.yaml", "accept_warnings: workflow-in-use"),
        ("load.quorate.yaml", load),
        ("dated.quorate.yaml", "triggers: {asset: orders}\nfresh_within: 4s\nrun: 'true'"),
        ("events.quorate.yaml", "schedule: {assets: orders}\nfresh_within: 4s\nrun: 'true'"),
    ]);
    repo.run("quorate channel set ops log --when overdue --every 1s").exits(0);
    repo.apply().exits(0);
    let log = || repo.user.log.tail().unwrap();
    let alerts =
        |name: &str| log().lines().filter(|it| it.contains(&format!("{name} is overdue"))).count();
    for stop in ["schedule pause load", "schedule pause load", "delete workflow/load --yes"] {
        let runs = || repo.run("quorate ls -q -W dated --state succeeded").out.lines().count();
        let first = runs();
        until("the readers run", || (runs() >= first + 4).then_some(()));
        let before = ["dated", "events"].map(alerts);
        repo.run(&format!("quorate {stop}")).exits(0);
        until(stop, || (alerts("dated") > before[0] && alerts("events") > before[1]).then_some(()));
        repo.run("quorate schedule resume load");
    }
}

#[test]
fn asset_trigger_has_the_dates_that_its_producer_does_not_skip() {
    let repo = Repo::with_server(&[]);
    let make = "{id: make, when: \"ds != '2024-01-02'\", run: 'true', outlets: orders}";
    repo.write("orders.quorate.yaml", &format!("{DAILY}\ntasks: [{make}]"));
    repo.apply().exits(0);
    repo.run_days("orders", 1, 3).exits(0);
    repo.write_with_ledger(
        "sum.quorate.yaml",
        "triggers: {asset: orders}\nrun: echo ${{ run.logical_time }} >> $LEDGER",
    );
    repo.apply().exits(0);
    let dates = json(&repo, "dates sum --from 2024-01-01 --to 2024-01-03");
    assert_eq!(dates["items"].as_array().unwrap().len(), 2, "{dates}");
    repo.run("quorate backfill sum --dates 2024-01-03 --wait").exits(0);
    assert!(repo.ledger()[0].starts_with("2024-01-03T02:00"), "{:?}", repo.ledger());
    repo.run("quorate run sum.quorate.yaml").exits(0);
}

#[test]
fn table_is_neither_guessed_nor_given_the_rows_of_another() {
    let repo = Repo::with_server(&[]);
    let sql = |id: &str, url: &str, query: &str| {
        format!("  - {{id: {id}, sql: {{connection: '{url}', query: '{query}'}}}}\n")
    };
    let paths = [
        sql("a", "postgres://db/dw?options=-csearch_path%3Dstage", "insert into a values (1)"),
        sql(
            "b",
            "postgres://db/dw",
            "set search_path to stage, public; insert into x.b select * from c",
        ),
    ];
    repo.write("paths.quorate.yaml", &format!("tasks:\n{}", paths.concat()));
    let fill = "create table one (n); insert into one values (1), (2)";
    let temp = "create temp table t (n); insert into t values (1), (2); create table two (n); \
                insert into two select max(n) from t";
    let rows = [sql("one", "sqlite:$LEDGER", fill), sql("two", "sqlite:$LEDGER.b", temp)];
    repo.write_with_ledger("rows.quorate.yaml", &format!("tasks:\n{}", rows.concat()));
    repo.apply().exits(0);
    repo.run("quorate submit rows --wait").exits(0);
    assert_eq!(json(&repo, "describe asset/one")["row_counts"][0]["rows"], 2);
    assert_eq!(json(&repo, "describe asset/two")["row_counts"][0], Value::Null);
    let names = repo.run("quorate ls assets -q").exits(0).out;
    assert!(names.contains("dw.stage.a") && !names.contains(".c\n"), "{names}");
}

#[test]
fn wait_must_choose_its_window_if_the_day_does_not_select_a_date() {
    let reader = "schedule: 0 6 * * *\ntasks: [{id: ready, wait: {asset: orders}}]";
    let repo = Repo::with_server(&[("r.quorate.yaml", reader)]);
    let apply = |head: &str| {
        repo.write(
            "p.quorate.yaml",
            &format!("{head}\ntasks: [{{id: a, noop: true, outlets: orders}}]"),
        );
        repo.apply()
    };
    apply("schedule: 0 2 * * 1").exits(1).prints_stderr("which has no date on");
    apply("schedule: 0 5 * * *\ntimezone: Europe/Berlin").exits(0);
    let east = "schedule: 0 2 * * *\ntimezone: Asia/Shanghai";
    apply(east).exits(1).prints_stderr("set `timezone: Asia/Shanghai`");
    repo.edit("r.quorate.yaml", "asset: orders", "asset: orders, logical_time: yesterday");
    apply(east).exits(0);
}

#[test]
fn reader_is_not_fresh_after_its_asset_has_moved_and_changed() {
    let repo = chain();
    repo.edit("orders-job.quorate.yaml", "outlets: orders,", "");
    repo.write(
        "next.quorate.yaml",
        &format!("{DAILY}\ntasks: [{{id: a, noop: true, outlets: orders}}]"),
    );
    repo.apply().exits(0);
    assert_eq!(json(&repo, "get asset/totals")["dates"]["stale"], 0);
    repo.run_days("next", 2, 2).exits(0);
    assert_eq!(json(&repo, "get asset/totals")["dates"]["stale"], 1);
    repo.run("quorate pause workflow/revenue-job").exits(0);
    repo.run_days("totals-job", 2, 2).exits(0);
    until("the trigger fires", || {
        (json(&repo, "get asset/revenue")["dates"]["stale"] == 0).then_some(())
    });
    assert_ne!(json(&repo, "get asset/revenue")["state"], "fresh");
}
