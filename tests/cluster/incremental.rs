//! An incremental load and its daily report, while leaders and workers are killed. PostgreSQL judges.

use std::fs;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use quorate_test_support::database::Postgres;
use quorate_test_support::skip::skipped;

use crate::harness::seed::Seed;
use crate::harness::{Cluster, Options, short_or_long, within};

/// The days of January 2024 that the writer changes. Their neighbours stay as they are.
const TOUCHED: [usize; 3] = [2, 4, 5];

/// Each of six days has a row in its first and in its last minute, in Shanghai.
const TABLES: &str = "
    create table orders (id serial primary key, placed timestamptz, amount int, changed timestamptz default now());
    insert into orders (placed, amount)
      select timestamptz '2024-01-01 00:00+08' + make_interval(days => d, mins => m), 1
      from generate_series(0, 5) d, unnest(array[0, 1439]) m;
    create schema warehouse; create table warehouse.sales (day date primary key, total bigint);
    create table warehouse.executions (day date)";

const LOAD: &str = "
schedule: {cron: 0 1 * * *, end: 2024-02-01}
timezone: Asia/Shanghai
tasks:
  - id: orders
    retry: {limit: 20, delay: 100ms}
    copy:
      from: {connection: 'URL', query: 'select o.* from orders o, pg_sleep(0.2)', cursor: changed, clock: database}
      to: {connection: 'URL', table: warehouse.orders, create: true, upsert: [id], dated_by: placed}
";

const REPORT: &str = "
schedule: {cron: 0 2 * * *, end: 2024-02-01}
timezone: Asia/Shanghai
repair_stale: true
tasks:
  - {id: loaded, wait: {workflow: load, logical_time: yesterday, timeout: 5m}}
  - id: sum
    needs: loaded
    retry: {limit: 20, delay: 100ms}
    sql:
      connection: 'URL'
      query: |
        insert into warehouse.executions values (:day);
        delete from warehouse.sales where day = :day;
        insert into warehouse.sales select :day, sum(amount) from warehouse.orders where placed::date = :day
      params: {day: '${{ ds | add_days(-1) }}'}
";

const REBUILT: &str = "select (placed at time zone 'Asia/Shanghai')::date, sum(amount) from orders group by 1 order by 1";

/// Inserts, updates or moves one row at a time. Some transactions outlast several loads.
fn write(postgres: &Postgres, mut seed: Seed, is_done: &AtomicBool) {
    while !is_done.load(Ordering::Relaxed) {
        let (day, minute) = (TOUCHED[seed.below(TOUCHED.len())], ["00:00", "23:59"][seed.below(2)]);
        let placed = format!("'2024-01-0{day} {minute}+08'");
        let some = format!("changed = now() where id = {}", 13 + seed.below(20));
        let change = match seed.below(3) {
            0 => format!("insert into orders (placed, amount) values ({placed}, 7)"),
            1 => format!("update orders set amount = amount + 1, {some}"),
            _ => format!("update orders set placed = {placed}, {some}"),
        };
        let pause = [0.0, 0.1, 0.3, 4.0][seed.below(4)];
        postgres.query(&format!("begin; {change}; select pg_sleep({pause}); commit"));
    }
}

#[test]
fn no_row_is_lost_and_only_the_changed_days_run_again() {
    let Some(postgres) = Postgres::start() else { return skipped() };
    postgres.query(TABLES);
    let mut cluster = Cluster::start(3, &Options { workers: false, ..Options::with_short_lease() });
    cluster.start_worker("worker", &[]);
    for (name, text) in [("load", LOAD), ("report", REPORT)] {
        let file = cluster.folder().join(format!("{name}.quorate.yaml"));
        fs::write(&file, text.replace("URL", &postgres.url())).unwrap();
        cluster.run_cli(&format!("quorate apply -f {}", file.display()));
    }
    cluster.run_cli("quorate backfill load --from 2024-01-01 --to 2024-01-06 --wait");
    cluster.run_cli("quorate backfill report --from 2024-01-02 --to 2024-01-07 --wait");
    let (mut seed, is_done) = (Seed::choose(), AtomicBool::new(false));
    std::thread::scope(|scope| {
        for _ in 0..3 {
            let (postgres, own, is_done) =
                (&postgres, Seed::new(seed.below(1 << 30) as u64), &is_done);
            scope.spawn(move || write(postgres, own, is_done));
        }
        let _stop = Stop(&is_done);
        for round in 0..short_or_long(9, 120) {
            let run = cluster.run_cli("quorate submit load -q");
            std::thread::sleep(Duration::from_millis(seed.below(600) as u64));
            if round % 3 == 1 {
                let leader = cluster.await_leader();
                cluster.nodes[leader].kill();
                cluster.await_leader_other_than(leader);
                cluster.nodes[leader].restart();
            } else if round % 3 == 2 {
                cluster.workers[0].power_off();
                cluster.workers[0].restart();
            }
            cluster.try_cli(&format!("quorate wait {}", run.trim()));
        }
    });
    cluster.run_cli("quorate submit load --wait");
    let rows = |table: &str| postgres.query(&format!("select * from {table} order by 1"));
    assert_eq!(rows("warehouse.orders"), rows("orders"), "repeat with {}", seed.repeat());
    let rebuilt = postgres.query(REBUILT);
    within(Duration::from_secs(60), || (rows("warehouse.sales") == rebuilt).then_some(()));
    assert_eq!(rows("warehouse.sales"), rebuilt, "repeat with {}", seed.repeat());
    let once = "select extract(day from day) from warehouse.executions group by day having count(*) = 1 order by 1";
    let once = postgres.query(once);
    assert!(
        ["1", "3", "6"].iter().all(|day| once.contains(day)) && once.lines().count() < 6,
        "{once}"
    );
}

/// Stops the writers, also if the test fails.
struct Stop<'a>(&'a AtomicBool);

impl Drop for Stop<'_> {
    fn drop(&mut self) {
        self.0.store(true, Ordering::Relaxed);
    }
}
