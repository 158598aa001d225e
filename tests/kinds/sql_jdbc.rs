//! `sql` tasks through JDBC drivers. `sql_outcome` has the faults on PostgreSQL and MariaDB.

use std::fs;
use std::net::TcpStream;
use std::path::{Path, PathBuf};

use quorate_test_support::skip::{missing, skipped};
use serde_json::json;

use crate::database::{MySql, Postgres, free_port};
use crate::sql::attempt;
use crate::sql_client::{Tasks, assert_guards_hold, assert_returning_is_counted};
use crate::sql_values::{
    assert_rollback_is_not_promised, assert_strings_stay_text, assert_values_work,
};
use crate::user::{Running, User, until};

/// Returns the path of a driver from Debian, if it and a JDK are installed.
pub(crate) fn jar(name: &str) -> Option<String> {
    let path = format!("/usr/share/java/{name}.jar");
    let is_installed = [&*path, "/usr/bin/javac"].iter().all(|file| Path::new(file).is_file());
    if is_installed { Some(path) } else { missing(&format!("a JDK with {path}")) }
}

fn postgres() -> Option<(Postgres, String)> {
    let (jar, server) = (jar("postgresql")?, Postgres::start_with_tls()?);
    let url =
        format!("jdbc:postgresql://127.0.0.1:{}/postgres jars={jar} user=quorate", server.port);
    Some((server, url))
}

#[test]
fn errors_say_what_to_install() {
    let Some(jar) = jar("h2") else { return skipped() };
    let user = User::new();
    for (jars, (name, value), advice) in [
        ("", ("CLASSPATH", ""), "install ojdbc11.jar"),
        ("jars=gone.jar", ("A", ""), "cannot read gone.jar"),
        ("", ("A", ""), "accepts this jdbc:oracle URL; check the URL, or install ojdbc11.jar"),
        ("", ("JAVA_HOME", "/missing"), "was not found; install a JDK"),
        ("", ("JDK_JAVA_OPTIONS", "--limit-modules java.se"), "this Java is a JRE"),
    ] {
        let url = format!("jdbc:oracle:thin:ann/hush@127.0.0.1:{} {jars}", free_port());
        let mut command = attempt(&user, &json!({"connection": url, "query": "select 1"}), 1);
        let ran = Running::of(command.env("CLASSPATH", &jar).env(name, value)).ends();
        assert!(!ran.exits(1).prints_stderr(advice).err.contains("hush"));
    }
}

#[test]
fn postgresql_gives_the_outputs_of_the_native_driver() {
    let Some((server, url)) = postgres() else { return skipped() };
    let query = r#"do $$ begin raise notice 'hello'; end $$;
        select 1.50 n, :long::numeric long, true yes, null::int nil, date '1500-11-23' + :one::int d,
        timestamptz '2026-11-23 10:00:00.25+02' a, timestamp '2026-03-29 02:30' ts, :map::jsonb j,
        array[[1, 2], [3, null]] list, time '10:30' t, 'infinity'::timestamptz ever, 0.1::real r,
        '\x0aff'::bytea b, :text s, :text is null unset, :names::text[] "Names", 'NaN'::float f,
        date '2026-01-02' = :day same, :rate + 0.2 total, not :yes flag limit :count"#;
    let params = json!({
        "long": "12345678901234567890.123456789", "one": 1, "map": {"a": [1]}, "day": "2026-01-02",
        "text": "é😀\t\\N\r\n'?", "names": ["a,b", null], "rate": 0.1, "yes": true, "count": "1",
    });
    let task = json!({"query": query, "params": params});
    let tasks = Tasks::on(&url);
    assert_eq!(tasks.outputs(&task), Tasks::on(&server.tcp_url("localhost")).outputs(&task));
    let fails = "do $$ begin raise notice 'a'; raise 'b' using hint = 'c'; end $$";
    let ran = tasks.run(&json!({"query": fails})).exits(1);
    ran.prints_stderr("server notice: a")
        .prints_stderr("error code: P0001")
        .prints_stderr("Hint: c");
}

#[test]
fn cancel_ends_the_statement_and_no_command_line_has_the_password() {
    let Some((server, url)) = postgres() else { return skipped() };
    server.query("create table t (n int)");
    let (user, password) = (User::new(), format!("hush-{}", server.port));
    let query = "insert into t values (1); select pg_sleep(600)";
    let spec = json!({"connection": format!("{url} password={password}"), "query": query});
    let running = Running::of(&mut attempt(&user, &spec, 1));
    let asleep = "select count(*) from pg_stat_activity where wait_event = 'PgSleep'";
    until("the statement runs", || (server.query(asleep) == "1").then_some(()));
    let children = format!("/proc/{0}/task/{0}/children", running.child.id());
    let java = fs::read_to_string(children).unwrap();
    let line = fs::read_to_string(format!("/proc/{}/cmdline", java.trim())).unwrap();
    assert!(line.contains("Runner.java") && !line.contains(&password), "{line}");
    running.signal("TERM");
    running.ends().exits(75);
    assert_eq!([server.query(asleep), server.query("select count(*) from t")], ["0", "0"]);
}

#[test]
fn driver_can_be_a_file_of_the_project() {
    let Some(jar) = jar("h2") else { return skipped() };
    let user = User::new();
    let sql = json!({
        "connection": "jdbc:h2:mem:a jars=h2.jar", "query": "execute immediate :text",
        "params": {"text": "select 6 * 7 as n"},
    });
    let file = json!({
        "files": ["h2.jar"], "tasks": [{"id": "a", "sql": sql}],
        "outputs": {"answer": "${{ tasks.a.outputs.n }}"},
    });
    let file = user.file("w.json", &file.to_string());
    fs::copy(jar, Path::new(&file).with_file_name("h2.jar")).unwrap();
    user.run(&format!("quorate run {file}")).exits(0).prints("answer=42");
}

#[test]
#[ignore = "long"]
fn postgresql_values_and_guards_hold() {
    let Some((_server, url)) = postgres() else { return skipped() };
    let tasks = assert_values_work(&url);
    assert_guards_hold(&tasks);
    assert_returning_is_counted(&tasks);
}

#[test]
#[ignore = "long"]
fn mariadb_values_and_guards_hold() {
    let Some(jar) = jar("mariadb-java-client") else { return skipped() };
    let Some(server) = MySql::start_mariadb() else { return skipped() };
    server.client(
        "mysql",
        "create database shop; grant all on *.* to ann@localhost identified by 'p w%'",
    );
    let url = format!("jdbc:mariadb://127.0.0.1:{}/shop jars={jar} user=root", server.port);
    let ann = Tasks::on(&format!("{url} user=ann password=p%20w%25"));
    assert_eq!(ann.query("select current_user() u")["u"], "ann@localhost");
    let tasks = assert_values_work(&url);
    assert_guards_hold(&tasks);
}

#[test]
#[ignore = "long"]
fn h2_guards_hold_through_the_drivers_transactions() {
    let Some(jar) = jar("h2") else { return skipped() };
    let folder = tempfile::tempdir().unwrap();
    let tasks = Tasks::on(&format!("jdbc:h2:{}/a jars={jar}", folder.path().display()));
    assert_guards_hold(&tasks);
    assert_strings_stay_text(&tasks);
    let commits = json!({"query": "delete from t; drop table u", "once": true});
    tasks.run(&commits).exits(1).prints_stderr("`drop table u` would commit");
    let query = "create table k (d date, ts timestamp, z timestamp with time zone, n decimal(9, 2), \
         b boolean, i int); insert into k values (:d, :ts, :z, :n, :b, :i); \
         select * from k where 1 not in (:none)";
    let row = json!({
        "d": "2026-01-02", "ts": "2026-01-02T03:04:05.25", "z": "2026-01-02T03:04:00Z", "n": 1.5,
        "b": true, "i": null,
    });
    let mut task = json!({"query": query, "params": row});
    task["params"]["none"] = json!([]);
    assert_eq!(tasks.outputs(&task), row);
}

/// Starts Spark's Thrift server, which runs one Spark task at a time. Also returns its URL.
pub(crate) fn thrift_server(user: &User) -> Option<(Running, String)> {
    let Some(home) = std::env::var_os("QUORATE_TEST_SPARK_HOME").map(PathBuf::from) else {
        return missing("Spark (set QUORATE_TEST_SPARK_HOME)");
    };
    let (port, mut command) = (free_port(), user.program(home.join("bin/spark-submit")));
    command.current_dir(user.home.path()).env("SPARK_HOME", &home);
    command.env("SPARK_LOCAL_IP", "127.0.0.1").args(["--master", "local[1]"]);
    command.args(["--driver-java-options", "-XX:TieredStopAtLevel=1"]);
    command.args(["--conf", "spark.ui.enabled=false", "--conf", "spark.sql.shuffle.partitions=1"]);
    command.args(["--class", "org.apache.spark.sql.hive.thriftserver.HiveThriftServer2"]);
    command.args(["spark-internal", "--hiveconf", "hive.server2.thrift.bind.host=127.0.0.1"]);
    let server =
        Running::of(command.args(["--hiveconf", &format!("hive.server2.thrift.port={port}")]));
    until("the Thrift server listens", || TcpStream::connect(("127.0.0.1", port)).ok());
    Some((server, format!("jdbc:hive2://127.0.0.1:{port}/default jars={}/jars", home.display())))
}

/// An endless insert ends with its task. If its runner dies, it is not repeated.
fn assert_spark_outcomes_are_true(user: &User, url: &str, tasks: &Tasks) {
    let start = |table: &str| {
        let query = format!(
            "create table {table} (n bigint) using csv; \
             insert into {table} select id from range(1000000000000000) where id < 9 or rand() < id - id"
        );
        let running =
            Running::of(&mut attempt(user, &json!({"connection": url, "query": query}), 1));
        let staged = user.home.path().join("spark-warehouse").join(table).join("_temporary");
        until("the insert runs", || staged.exists().then_some(()));
        running
    };
    let cancelled = start("cancelled");
    cancelled.signal("TERM");
    let log = cancelled.ends().err;
    assert!(!log.contains("outcome is unknown"), "{log}");
    // This query needs the core that the insert had.
    assert_eq!(tasks.query("select count(*) n from cancelled")["n"], 0);
    let mut killed = start("killed");
    killed.signal("KILL");
    killed.status();
    assert_eq!(tasks.query("select count(*) n from killed")["n"], 0);
    let lost = start("lost");
    let java = fs::read_to_string(format!("/proc/{0}/task/{0}/children", lost.child.id())).unwrap();
    Running::of(user.program("kill").args(["-KILL", java.trim()])).ends().exits(0);
    lost.ends().exits(1).prints_stderr("may still be running");
}

#[test]
#[ignore = "long"]
fn spark_works_through_the_hive_driver() {
    let user = User::new();
    let Some((_server, url)) = thrift_server(&user) else { return skipped() };
    let tasks = Tasks::on(&url);
    assert_strings_stay_text(&tasks);
    let query = r#"-- it's a setting
        set seven = 7; create table p (id int, day string) using parquet partitioned by (day);
        insert overwrite table p partition (day = :day) values (1), (2), (4);
        select sum(id) n, max(day) day, ${seven} v, 'a\';' s, "b;" q, 1-:minus m, :rate + 0.2 r,
          :yes yes, :nil nil, date '2026-11-23' d, timestamp '2026-11-23 10:00:00.25' t, x'0aff' b,
          array(1, 2) list, 12345678901234567890.5 long, float(0.1) f
        from p where id in (:ids) and id not in (:none) limit :count"#;
    let params = json!({
        "day": "2026-01-02", "ids": [1, 4], "none": [], "minus": -1, "rate": 0.1, "yes": true,
        "nil": null, "count": "1",
    });
    let expected = json!({
        "n": 5, "day": "2026-01-02", "v": 7, "s": "a';", "q": "b;", "m": 2, "r": 0.3, "yes": true,
        "nil": null, "d": "2026-11-23", "t": "2026-11-23T10:00:00.25", "b": "\\x0aff",
        "list": [1, 2], "long": "12345678901234567890.5", "f": 0.1,
    });
    assert_eq!(tasks.outputs(&json!({"query": query, "params": params})), expected);
    let query = "set job=a#b;\nselect to_date(timestamp '2026-03-01 20:00:00Z') day";
    for (zone, day) in [("Asia/Shanghai", "2026-03-02"), ("America/Lima", "2026-03-01")] {
        assert_eq!(tasks.outputs(&json!({"query": query, "timezone": zone}))["day"], day);
    }
    let typo = tasks.run(&json!({"query": "selct 1"})).exits(1).prints_stderr("error code: 42601");
    assert!(typo.err.lines().last().unwrap().contains("PARSE_SYNTAX_ERROR"), "{}", typo.err);
    assert_rollback_is_not_promised(&tasks);
    assert_spark_outcomes_are_true(&user, &url, &tasks);
}
