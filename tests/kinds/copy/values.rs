//! Values arrive unchanged in every database, or the copy fails and commits nothing.

use quorate_test_support::skip::skipped;
use serde_json::{Value, json};

use super::{Database, NUMBERS, attempt, copy, read};
use crate::database::{MySql, Postgres};
use crate::sql_jdbc::{jar, thrift_server};
use crate::user::User;

/// The names of the types for bytes and for a time without a zone, and a literal for three bytes.
type Words = [&'static str; 3];

const POSTGRES: Words = ["bytea", "timestamp", r"'\x00ff5c'"];
const MYSQL: Words = ["blob", "datetime(6)", "x'00ff5c'"];

/// A column's type, a value that it cannot hold, and a part of the message.
type Misfit = (&'static str, &'static str, &'static str);

const EVERYWHERE: &[Misfit] = &[
    ("integer", "1.5", "would be rounded"),
    ("integer", "12abc", "is not a number"),
    ("bigint", "9223372036854775808", "ut of range"),
    ("double precision", "9007199254740993", "would be rounded"),
];

const ON_SERVERS: &[Misfit] = &[
    ("decimal(5,2)", "1.005", "would be rounded"),
    ("decimal(5,2)", "1000", "out of range"),
    ("smallint", "40000", "ut of range"),
    ("float4", "16777217", "would be rounded"),
    ("varchar(3)", "abc ", "too long"),
    ("date", "2026-01-02 03:00:00", "time of day"),
    ("date", "01/02/2026", "not a valid date"),
    ("time(0)", "10:00:00.5", "would be rounded"),
    ("time", "2026-01-02 03:00:00", "not a time of day"),
    ("timestamp(3) null", "2026-01-02 03:00:00.0005", "would be rounded"),
];

const ON_POSTGRES: &[Misfit] = &[
    ("price", "1.005", "would be rounded"),
    ("numeric(5,2)[]", "{1.005}", "would be stored as \"{1.01}\""),
    ("interval day", "1 day 02:00", "would be stored as \"1 day\""),
    ("daterange", "[2026-01-01 10:00,2026-01-03)", "would be stored as"),
    ("interval", "1,5 hours", "write a point"),
    ("money", "1,50", "is not a number"),
    ("uuid", "7", "invalid input syntax"),
    ("boolean", "2", "neither true nor false"),
];

const ON_MYSQL: &[Misfit] = &[
    ("int unsigned", "-1", "Out of range"),
    ("enum('a','b')", "2", "not one of"),
    ("enum('a','b')", "A", "would be stored as \"a\""),
    ("enum('a','b')", "c", "truncated"),
    ("text character set latin1", "日", "Incorrect string"),
    ("binary(4)", "ab", "2 bytes instead of 4"),
    ("year", "26", "out of range"),
    ("double(6,2)", "1.005", "would be rounded"),
    ("double", "NaN", "column"),
];

const ON_SQLITE: &[Misfit] = &[
    ("decimal(30,2)", "12345678901234567.89", "more digits than SQLite keeps"),
    ("string", "007", "another number"),
    ("real", "NaN", "NaN as NULL"),
];

/// Creates the table `given`, and an empty table `got` with the same columns.
fn fill(database: &Database, [bytes, time, literal]: Words) {
    let columns = format!(
        "(id bigint, t text, d decimal(12,2), f double precision, b boolean, day date, \
         seen {time}, raw {bytes})"
    );
    let query = format!(
        "create table given {columns}; create table got {columns}; insert into given values
         (-9223372036854775807, :t, 1234567890.12, 0.30000000000000004, true, '9999-12-31',
          '2026-03-29 02:30:00.123456', {literal}),
         (0, '', -0.5, -1e300, false, '1000-01-01', '1969-12-31 23:59:59', null),
         (1, null, null, null, null, null, null, null), (2, :n, 0, 0, null, null, null, null)"
    );
    let params = json!({"t": " a\t\"b\",'c';\r\n\\.\n\\ é日🙂 ", "n": "\\N"});
    database.tasks.outputs(&json!({"query": query, "params": params}));
    database.query(NUMBERS);
}

/// Copies between each pair of databases, directly and through a file.
fn assert_values_arrive(user: &User, databases: &[&Database]) {
    let file = json!({"csv": "given.csv"});
    for from in databases {
        let query = from.source("select * from given -- all");
        copy(user, &query, &file).exits(0);
        for (to, source) in databases.iter().flat_map(|to| [(to, &query), (to, &file)]) {
            to.query("delete from got");
            copy(user, source, &to.target("got")).exits(0);
            let rows = |table| to.query(&format!("select * from {table} order by id"));
            assert_eq!(rows("got"), rows("given"), "{} as {source} to {}", from.url, to.url);
        }
    }
}

fn assert_misfits_fail(user: &User, to: &Database, misfits: &[&[Misfit]]) {
    for (kind, value, reason) in misfits.concat() {
        to.query(&format!(
            "drop table if exists m; create table m (n int, v {kind}); insert into m (n) values (7)"
        ));
        let query = format!("select 1 as n, null as v union all select 2, '{value}'");
        let from = json!({"connection": "sqlite::memory:", "query": query});
        let ran = copy(user, &from, &to.target("m")).exits(1);
        ran.prints_stderr("row 2, column \"v\"").prints_stderr(reason);
        assert_eq!(to.query("select n from m"), json!({"n": 7}), "{kind}");
    }
}

/// `broken` is an expression that fails where `n` is 9,999.
fn assert_all_or_nothing(user: &User, database: &Database, broken: &str) {
    database.query("create table kept (n int primary key); insert into kept values (-1), (5)");
    let mut to = database.target("kept");
    let select = |n: &str| database.source(&format!("select {n} as n from numbers x order by x.n"));
    for (value, reason) in [
        (broken, "cannot read the source"),
        ("case n when 9000 then 1 else n end", "row 9000"),
        ("1 as other, n", "has no column \"other\""),
        ("n, n", "two columns"),
    ] {
        copy(user, &select(value), &to).exits(1).prints_stderr(reason);
    }
    let from = database.source("delete from numbers");
    copy(user, &from, &to).exits(1).prints_stderr("one SELECT");
    let from = database.source("select n from numbers where n > :low");
    to["replace"] = json!("n > :low -- newer");
    let mut task = json!({"from": from, "to": to, "params": {"low": 10_000}, "once": true});
    task["expect"] = json!("response.count > 0");
    attempt(user, &task).exits(1).prints_stderr("does not meet");
    assert_eq!(database.count("kept"), 2);

    task["params"]["low"] = json!(0);
    for log in ["sent 10000 rows", "already committed"] {
        attempt(user, &task).exits(0).prints_stderr(log);
        let outputs: Value = serde_json::from_str(&read(user, "output")).unwrap();
        assert_eq!(outputs, json!({"count": 10_000, "deleted": 1}));
    }
    let append = json!({"connection": database.url, "table": "kept", "columns": ["N"]});
    copy(user, &database.source("select -2"), &append).exits(0);
    assert_eq!(database.count("kept"), 10_002);
}

fn postgres(server: &Postgres) -> Database {
    server.query("create database shop encoding 'UTF8' template template0");
    let database = Database::at(&format!("{}&port={}&dbname=shop", server.url(), server.port));
    fill(&database, POSTGRES);
    database
}

/// The server is as lenient as it can be.
fn mysql(server: &MySql) -> Database {
    server.client("mysql", "create database shop character set utf8mb4; set global sql_mode = ''");
    let database = Database::at(&server.url("shop"));
    fill(&database, MYSQL);
    database
}

fn sqlite(user: &User) -> Database {
    let database = Database::sqlite(user);
    fill(&database, MYSQL);
    database
}

#[test]
fn sqlite_takes_all_rows_unchanged_or_none() {
    let user = User::new();
    let database = sqlite(&user);
    assert_values_arrive(&user, &[&database]);
    assert_misfits_fail(&user, &database, &[EVERYWHERE, ON_SQLITE]);
    assert_all_or_nothing(&user, &database, "json(iif(n = 9999, '{', n))");
}

#[test]
fn postgresql_takes_all_rows_unchanged_or_none() {
    let Some(server) = Postgres::start() else { return skipped() };
    assert_on_postgres(&server, &[("price[]", "{1.005}", "would be stored as")]);
}

#[test]
#[ignore = "long"]
fn postgresql_10_takes_all_rows_unchanged_or_none() {
    let Some(server) = Postgres::start_version_10() else { return skipped() };
    assert_on_postgres(&server, &[]);
}

fn assert_on_postgres(server: &Postgres, own: &[Misfit]) {
    let (user, database) = (User::new(), postgres(server));
    assert_values_arrive(&user, &[&database]);
    database.query("create domain price as numeric(5,2)");
    assert_misfits_fail(&user, &database, &[EVERYWHERE, ON_SERVERS, ON_POSTGRES, own]);
    assert_all_or_nothing(&user, &database, "n + 0 / (n - 9999)");

    // The types are the same, but the precision is not.
    database.query("create table coarse (d numeric(12,1))");
    let ran = copy(&user, &database.source("select d from given"), &database.target("coarse"));
    ran.exits(1).prints_stderr("would be rounded");

    let dies = "select n from numbers where n < 10000 or pg_terminate_backend(pg_backend_pid())";
    let ran = copy(&user, &database.source(dies), &database.target("kept"));
    ran.exits(75).prints_stderr("cannot read the source");
    assert_eq!(database.count("kept"), 10_002);
}

#[test]
fn messages_of_a_postgresql_trigger_do_not_block_a_copy() {
    let Some(server) = Postgres::start() else { return skipped() };
    let (user, database) = (User::new(), Database::at(&server.url()));
    for level in ["notice", "info"] {
        database.query(&format!(
            "create table {level} (t text); create function {level}() returns trigger as
             $$ begin raise {level} '%', new.t; return new; end $$ language plpgsql;
             create trigger t before insert on {level} for each row execute procedure {level}()"
        ));
        let from = database.source("select repeat('x', 2000) as t from generate_series(1, 1000)");
        copy(&user, &from, &database.target(level)).exits(0);
        assert_eq!(database.count(level), 1_000);
    }
}

fn assert_on_mysql(server: &MySql, other: &Postgres, own: &[Misfit]) {
    let (user, database, other) = (User::new(), mysql(server), postgres(other));
    assert_values_arrive(&user, &[&database, &other, &sqlite(&user)]);
    assert_misfits_fail(&user, &database, &[EVERYWHERE, ON_SERVERS, ON_MYSQL, own]);
    assert_all_or_nothing(&user, &database, "coalesce((select d from digits where n = 9999), n)");

    database.query(
        "create table plain (n int) engine = MyISAM;
         create table ids (n int auto_increment primary key, seen timestamp not null)",
    );
    let ran = copy(&user, &other.source("select 1 as n"), &database.target("plain"));
    ran.exits(1).prints_stderr("use an InnoDB table");
    let ran = copy(&user, &other.source("select null as seen"), &database.target("ids"));
    ran.exits(1).prints_stderr("NOT NULL");
    let berlin = Database::at(&format!("{}&timezone=Europe/Berlin", other.url));
    let from = berlin.source("select 0 as n, timestamptz '2026-07-01 12:00' as seen");
    copy(&user, &from, &database.target("ids")).exits(0);
    other.query("create table ids (n int, seen timestamptz)");
    copy(&user, &database.source("select * from ids"), &berlin.target("ids")).exits(0);
    for side in [database, other] {
        assert_eq!(
            side.query("select * from ids"),
            json!({"n": 0, "seen": "2026-07-01T10:00:00Z"})
        );
    }
}

#[test]
fn mariadb_takes_all_rows_unchanged_or_none() {
    let Some((server, other)) = MySql::start_mariadb().zip(Postgres::start()) else {
        return skipped();
    };
    assert_on_mysql(&server, &other, &[]);
}

#[test]
#[ignore = "long"]
fn mysql_takes_all_rows_unchanged_or_none() {
    let Some((server, other)) = MySql::start_mysql().zip(Postgres::start()) else {
        return skipped();
    };
    assert_on_mysql(&server, &other, &[("json", "[0.12345678901234567891]", "would be rounded")]);
}

#[test]
fn a_named_ca_applies_to_either_side() {
    let Some(server) = Postgres::start_with_tls() else { return skipped() };
    let (user, trusted) = (User::new(), Database::at(&server.url_with_tls("localhost")));
    let other = Database::at(&trusted.url.replace("ca.pem", "client.pem"));
    server.query("create table t (n int)");
    copy(&user, &trusted.source("select 1 as n"), &trusted.target("t")).exits(0);
    for (from, to) in [(&other, &trusted), (&trusted, &other)] {
        copy(&user, &from.source("select 2 as n"), &to.target("t")).prints_stderr("certificate");
    }
    assert_eq!(server.query("select n from t"), "1");
}

/// Each task starts a JVM, so this takes a sample of the cases.
fn assert_through_jdbc(database: &Database, broken: &str) {
    let user = User::new();
    let other = sqlite(&user);
    for (from, to) in [(database, &other), (&other, database)] {
        copy(&user, &from.source("select * from given"), &to.target("got")).exits(0);
        let rows = |table| to.query(&format!("select * from {table} order by id"));
        assert_eq!(rows("got"), rows("given"), "{}", to.url);
    }
    assert_misfits_fail(&user, database, &[&[0, 2, 9].map(|at| ON_SERVERS[at])]);
    database.query("create table kept (n int primary key)");
    let task = json!({"from": other.source("select * from numbers"), "to": database.target("kept"), "once": true});
    attempt(&user, &task).exits(0);
    attempt(&user, &task).exits(0).prints_stderr("already committed");
    let twice = other.source("select iif(n = 9000, 1, n) as n from numbers x order by x.n");
    copy(&user, &twice, &database.target("kept")).exits(1).prints_stderr("row 9000");
    let broken = database.source(&format!("select {broken} as n from numbers"));
    copy(&user, &broken, &other.target("numbers")).exits(1).prints_stderr("cannot read the source");
    assert_eq!([database.count("kept"), other.count("numbers")], [10_000, 10_000]);
}

#[test]
#[ignore = "long"]
fn jdbc_postgresql_takes_all_rows_unchanged_or_none() {
    let Some((jar, server)) = jar("postgresql").zip(Postgres::start_with_tls()) else {
        return skipped();
    };
    let url = format!("jdbc:postgresql://127.0.0.1:{}/shop jars={jar} user=quorate", server.port);
    assert_through_jdbc(&Database { url, ..postgres(&server) }, "n + 0 / (n - 9999)");
}

#[test]
#[ignore = "long"]
fn jdbc_mariadb_takes_all_rows_unchanged_or_none() {
    let Some((jar, server)) = jar("mariadb-java-client").zip(MySql::start_mariadb()) else {
        return skipped();
    };
    let url = format!("jdbc:mariadb://127.0.0.1:{}/shop jars={jar} user=root", server.port);
    let broken = "coalesce((select d from digits where n = 9999), n)";
    assert_through_jdbc(&Database { url, ..mysql(&server) }, broken);
}

#[test]
#[ignore = "long"]
fn jdbc_h2_takes_all_rows_unchanged_or_none() {
    let Some(jar) = jar("h2") else { return skipped() };
    let folder = tempfile::tempdir().unwrap();
    let options = "NON_KEYWORDS=DAY;DATABASE_TO_LOWER=TRUE";
    let database =
        Database::at(&format!("jdbc:h2:{}/a;{options} jars={jar}", folder.path().display()));
    fill(&database, MYSQL);
    assert_through_jdbc(&database, "n + 1 / (n - 9999)");
}

#[test]
#[ignore = "long"]
fn jdbc_spark_is_a_source_and_is_refused_as_a_target() {
    let user = User::new();
    let Some((_server, url)) = thrift_server(&user) else { return skipped() };
    let (spark, other) = (Database::at(&url), sqlite(&user));
    let query = "select id, 'é' t, 1.25 d, true b, timestamp '2026-01-02 03:04:05.25' seen, \
         x'00ff' raw from range(5000)";
    copy(&user, &spark.source(query), &other.target("got")).exits(0);
    let same = "(t, d, b, seen, raw) = ('é', 1.25, 1, '2026-01-02 03:04:05.25', x'00ff')";
    assert_eq!(other.count(&format!("got where {same}")), 5_000);
    let ran = copy(&user, &other.source("select 1 as n"), &spark.target("t"));
    ran.exits(1).prints_stderr("has no transactions");
}
