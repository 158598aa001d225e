//! `expect` compares a result with the run's values and with earlier dates, before the commit.

use std::process::Command;

use quorate_test_support::skip::skipped;

use crate::user::{Ran, Server, User};

/// A server, and a database with a table `sales`.
struct Shop {
    _server: Server,
    user: User,
}

impl Shop {
    fn with(workflow: &str) -> Option<Self> {
        if !std::path::Path::new("/usr/bin/sqlite3").is_file() {
            return quorate_test_support::skip::missing("the sqlite3 client");
        }
        let mut user = User::new();
        let shop = Self { _server: Server::start(&mut user), user };
        shop.query("create table sales (day text, n int)");
        let url = format!("sqlite:{}/shop.db", shop.user.home.path().display());
        let file =
            shop.user.file("sales.yaml", &workflow.replace("URL", &url).replace("ROWS", ROWS));
        shop.user.run(&format!("quorate apply {file}")).exits(0);
        Some(shop)
    }

    fn query(&self, sql: &str) -> String {
        let mut client = Command::new("sqlite3");
        let output = client.args(["shop.db", sql]).current_dir(self.user.home.path()).output();
        String::from_utf8(output.unwrap().stdout).unwrap().trim().to_owned()
    }

    fn run(&self, day: u32, flags: &str) -> Ran {
        let line = format!("quorate submit sales --logical-time 2026-03-{day:02} --watch {flags}");
        self.user.run(line.trim_end())
    }

    fn rows(&self, day: u32) -> String {
        self.query(&format!("select count(*) from sales where day = '2026-03-{day:02}'"))
    }
}

const ROWS: &str = "with recursive r (n) as (select 1 union all select n + 1 from r where n < :rows) \
     select :day as day, n from r";

const COPY: &str = r#"
name: sales
params: {rows: 100, fails: false}
tasks:
  - {id: first, run: "true"}
  - id: load
    needs: first
    copy:
      from: {connection: "sqlite::memory:", query: "ROWS"}
      to: {connection: "URL", table: sales, replace: "day = :day"}
      params: {day: "${{ ds }}", rows: "${{ params.rows }}"}
      expect: response.count >= usual.count / 2
  - {id: last, needs: load, when: params.fails, run: "false"}
"#;

#[test]
fn a_copy_of_too_few_rows_commits_nothing() {
    let Some(shop) = Shop::with(COPY) else { return skipped() };
    shop.run(2, "").exits(0).prints("no earlier date has `count`");
    // The task's success counts although its run fails. A later date does not count.
    shop.run(3, "-p rows=110 -p fails=true").exits(3);
    shop.run(4, "-p rows=9000").exits(0);
    shop.run(20, "-p rows=7000").exits(0);
    shop.run(6, "-p rows=54").exits(3).prints("(response.count is 54, usual.count is 110)");
    assert_eq!(shop.rows(6), "0");
    shop.run(7, "-p rows=55").exits(0);
    assert_eq!(shop.rows(7), "55");
    // The runs have left the state, so this reads the history.
    std::thread::sleep(std::time::Duration::from_secs(12));
    shop.run(7, "-p rows=3").exits(3).prints("usual.count is 110");
    assert_eq!(shop.rows(7), "55");
}

#[test]
fn a_tenant_is_compared_with_the_runs_that_have_its_parameters() {
    let file = COPY.replace("fails: false", "fails: false, tenant: a") + OTHER_WORK;
    let Some(shop) = Shop::with(&file) else { return skipped() };
    shop.run(2, "-p tenant=large -p rows=6000").exits(0);
    shop.run(2, "-p tenant=small -p rows=60").exits(0);
    shop.run(3, "-p tenant=large -p rows=2000").exits(3).prints("usual.count is 6000");
    shop.run(3, "-p tenant=small -p rows=61").exits(0);
    shop.run(3, "-p tenant=new -p rows=1").exits(0).prints("no earlier date has `count`");
}

/// Lets a run with other parameters follow a failure of its date.
const OTHER_WORK: &str = "accept_warnings: [hidden-failure]\n";

const LOOP: &str = r#"
name: sales
params: {sizes: {type: map}}
tasks:
  - id: load
    for_each: "${{ params.sizes | list }}"
    sql:
      connection: "URL"
      query: "insert into sales ROWS"
      params: {day: "${{ ds }}", rows: "${{ params.sizes[item] }}"}
      expect: response.affected >= previous.affected
"#;

#[test]
fn an_item_is_compared_with_the_same_item() {
    let Some(shop) = Shop::with(LOOP) else { return skipped() };
    shop.run(1, r#"-p sizes={"eu":50,"us":5}"#).exits(0);
    shop.run(2, r#"-p sizes={"cn":1,"eu":50,"us":6}"#).exits(0);
    shop.run(3, r#"-p sizes={"us":5}"#).exits(3).prints("previous.affected is 6");
    assert_eq!([shop.rows(2), shop.rows(3)], ["57", "0"]);
}

#[test]
fn deleted_rows_cannot_pass_for_loaded_ones() {
    let reload = LOOP.replace("insert into", "delete from sales where day = :day; insert into");
    let Some(shop) = Shop::with(&reload) else { return skipped() };
    shop.run(1, r#"-p sizes={"eu":50}"#).exits(3).prints("set `result_from`");
    assert_eq!(shop.rows(1), "0");
}

const VALUES: &str = r#"
name: sales
timezone: Asia/Shanghai
params: {least: 3, code: "007"}
vars: {slack: "1"}
tasks:
  - {id: count-rows, run: echo n=8 >> "$QUORATE_OUTPUT"}
  - id: check
    needs: count-rows
    sql:
      connection: "URL"
      query: select 4 as n, '2026-03-01' as day, '007' as code
      expect: >-
        response.rows[0].n >= params.least + vars.slack and response.rows[0].day == ds | add_days(-1)
        and response.rows[0].n == tasks["count-rows"].outputs.n / 2
        and response.rows[0].code == params.code and vars.none is not defined
  - id: ready
    wait:
      all:
        - sql: {connection: "URL", query: select 4 as n, expect: "response.rows[0].n >= params.least"}
        - file: /bin/sh
"#;

#[test]
fn a_condition_reads_the_values_of_its_run() {
    let Some(shop) = Shop::with(&(VALUES.to_owned() + OTHER_WORK)) else { return skipped() };
    shop.run(2, "").exits(0);
    shop.run(3, "").exits(3).prints("ds is \"2026-03-03\"");
    shop.run(2, "-p least=4").exits(3).prints("params.least is 4");
    shop.run(2, "-p code=7").exits(3).prints("params.code is \"7\"");
}

#[test]
fn a_wrong_name_is_refused_before_a_run() {
    let user = User::new();
    for (wrong, message) in [
        ("usual.rows", "`usual.rows` is not an output of this task"),
        ("usual", "`usual` needs the name of an output"),
        ("params.least", "`params.least` is not declared"),
        ("secrets.A", "a secret cannot be used"),
    ] {
        let file = user.file("a.yaml", &COPY.replace("usual.count", wrong));
        let ran = user.run(&format!("quorate validate {file}"));
        assert!(format!("{}{}", ran.out, ran.err).contains(message), "{ran:?}");
    }
}
