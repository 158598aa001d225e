//! A `sql` task does what the database's own client does, and values pass through it unchanged.

use std::cell::Cell;
use std::fs;

use quorate_model::workflow::Action;
use quorate_test_support::skip::skipped;
use serde_json::{Value, json};

use crate::database::{MySql, Postgres, tls_file};
use crate::sql::{attempt, columns};
use crate::user::{Ran, Running, User};

/// Compiles tasks without telling the compiler the dialect, and runs them on one database.
pub(crate) struct Tasks {
    user: User,
    url: String,
    /// The number of the current task, which is its idempotency key.
    number: Cell<u32>,
}

impl Tasks {
    pub(crate) fn on(url: &str) -> Self {
        Self { user: User::new(), url: url.to_owned(), number: Cell::new(0) }
    }

    /// Runs a new task with these `sql` settings.
    pub(crate) fn run(&self, sql: &Value) -> Ran {
        self.number.set(self.number.get() + 1);
        self.retry(sql)
    }

    /// Runs another attempt of the current task.
    pub(crate) fn retry(&self, sql: &Value) -> Ran {
        let mut sql = sql.clone();
        sql["connection"] = json!("DB");
        let file = json!({"tasks": [{"id": "a", "sql": sql}]}).to_string();
        let parsed = quorate_api::spec::parse(&file, Some("w")).unwrap();
        let Action::Work { params, .. } = &parsed.definition.tasks[0].action else {
            panic!("{file}")
        };
        self.run_stored(&params.value())
    }

    fn run_stored(&self, spec: &Value) -> Ran {
        fs::write(self.user.home.path().join("output"), "{}").unwrap();
        let key = format!("{}/{}", self.user.home.path().display(), self.number.get());
        let mut command = attempt(&self.user, spec, 1);
        command.env("DB", &self.url).env("QUORATE_IDEMPOTENCY_KEY", key);
        // The server's CA is among the system's, which must not matter if the URL names another.
        Running::of(command.env("SSL_CERT_FILE", tls_file("ca.pem"))).ends()
    }

    #[track_caller]
    pub(crate) fn outputs(&self, sql: &Value) -> Value {
        self.run(sql).exits(0);
        let outputs = fs::read_to_string(self.user.home.path().join("output")).unwrap();
        columns(&outputs)
    }

    #[track_caller]
    pub(crate) fn query(&self, query: &str) -> Value {
        self.outputs(&json!({"query": query}))
    }

    /// Returns the number of rows in the table `t`.
    #[track_caller]
    fn count(&self) -> Value {
        self.query("select count(*) as n from t")["n"].clone()
    }
}

/// `expect` and `once` hold, or the task is rejected, whatever the task does with the transaction.
/// Leaves a table `t` with three rows.
pub(crate) fn assert_guards_hold(tasks: &Tasks) {
    tasks.query("create table t (n int); begin; insert into t values (1), (2); commit");
    let few = "response.affected < 2";
    for query in ["delete from t", "begin; delete from t; commit", "commit; delete from t"] {
        tasks.run(&json!({"query": query, "expect": few})).exits(1).prints_stderr("does not meet");
    }
    let early = json!({"query": "delete from t; commit; select 1", "expect": few});
    tasks.run(&early).exits(1).prints_stderr("`commit` would commit the statements before it");
    let fails = "create table kept (n int); commit; delete from t; select * from missing";
    tasks.run(&json!({"query": fails})).exits(1).prints_stderr("missing");
    tasks.query("select * from kept");
    let open = json!({"query": "begin; delete from t", "transaction": false});
    tasks.run(&open).exits(1).prints_stderr("never committed");
    assert_eq!(tasks.count(), 2);

    // The first attempt fails after its insert, which must not survive.
    let query = "create table if not exists u (n int); insert into t values (3); delete from v";
    let once = json!({"query": query, "once": true});
    tasks.run(&once).exits(1);
    tasks.query("create table v (n int)");
    tasks.run(&once).exits(0);
    tasks.retry(&once).exits(0).prints_stderr("skipping the statements");
    assert_eq!(tasks.count(), 3);
}

pub(crate) fn assert_returning_is_counted(tasks: &Tasks) {
    for query in ["delete from t returning n", "insert into t select n from t returning n"] {
        let guarded = json!({"query": query, "expect": "response.affected < 3"});
        tasks.run(&guarded).exits(1).prints_stderr("3 affected");
    }
    assert_eq!(tasks.count(), 3);
}

/// A URL that names a CA trusts only that CA. `encrypted` returns `tls`, which is 1.
fn assert_only_the_named_ca_is_trusted(url: &str, encrypted: &str) {
    let (ca, other) = (tls_file("ca.pem"), tls_file("client.pem"));
    let with = |options: String| Tasks::on(&format!("{url}?{options}"));
    let task = json!({"query": encrypted, "expect": "response.rows[0].tls == 1"});
    for mode in ["", "sslmode=require&", "sslmode=verify-full&"] {
        with(format!("{mode}sslrootcert={}", ca.display())).run(&task).exits(0);
        let refused = with(format!("{mode}sslrootcert={}", other.display())).run(&task);
        refused.exits(75).prints_stderr("quorate: sql: error communicating with database: invalid");
    }
    with("sslmode=verify-full".to_owned()).run(&task).exits(0);
    with("sslrootcert=/missing.pem".to_owned()).run(&task).exits(1).prints_stderr("/missing.pem");
    with("keepalives=1".to_owned()).run(&task).exits(1).prints_stderr("the option keepalives");
}

const POSTGRES_SCRIPT: &str = r"
create table log (id serial, note text);
/* outer /* inner; */ insert into log (note) values ('in a comment'); */
create function one(int) returns int language sql
begin atomic
  insert into log (note) values ('in a function');
  select case when $1 > 0 then 1 end;
end;
create table source (n int);
create rule twice as on insert to source do (
  insert into log (note) values ('first'); insert into log (note) values ('second'));
insert into source values (one(5) # 3); insert into log (note) values (E'it\'s; \xC3\xA9'), ('C:\');
insert into log (note) select list[lo:hi]::text || list[:hi]::text ||-- no; end
  $x$;$x$ from (select array[1, 2, 3] as list, 2 as lo, 2 as hi) as bounds;
select string_agg(note, '|' order by id) as notes from log
";

#[test]
fn postgresql_matches_psql() {
    let Some(postgres) = Postgres::start_with_tls() else { return skipped() };
    let url = postgres.tcp_url("localhost");
    postgres.query("create schema by_psql; create schema by_task");
    let expected = postgres.client("-c search_path=by_psql", POSTGRES_SCRIPT);
    assert_eq!(expected, r"in a function|first|second|it's; é|C:\|{2}{1,2};");
    let options = "currentSchema=by_task&application_name=etl&options=-c%20TimeZone=Asia/Tokyo";
    let in_schema = Tasks::on(&format!("{url}?{options}"));
    assert_eq!(in_schema.query(POSTGRES_SCRIPT), json!({"notes": expected}));
    assert_eq!(postgres.query("select count(*) from by_task.log"), "6");
    let settings = "select current_setting('application_name') a, current_setting('timezone') z";
    assert_eq!(in_schema.query(settings), json!({"a": "etl", "z": "Asia/Tokyo"}));

    let tasks = Tasks::on(&url);
    assert_guards_hold(&tasks);
    assert_returning_is_counted(&tasks);
    let query = "with old as (select n from t) delete from t using old returning t.n";
    let guarded = json!({"query": query, "expect": "response.affected == 0"});
    tasks.run(&guarded).exits(1).prints_stderr("3 affected");
    for once in [
        json!({"query": "vacuum t; create database made", "transaction": false, "once": true}),
        json!({"query": "set search_path = by_task; insert into source values (1)", "once": true}),
    ] {
        tasks.run(&once).exits(0);
        tasks.retry(&once).exits(0).prints_stderr("skipping the statements");
    }
    assert_postgresql_values_are_exact(&tasks);
    let encrypted = "select ssl::int as tls from pg_stat_ssl where pid = pg_backend_pid()";
    assert_only_the_named_ca_is_trusted(&url, encrypted);
}

pub(crate) fn assert_postgresql_values_are_exact(tasks: &Tasks) {
    let long = "12345678901234567890.123456789";
    let params = json!({"x": "007", "n": 2, "long": long, "list": format!("[1.10, {long}]")});
    for (query, expected) in [
        ("select n / :n as a from t group by n / :n order by 1 limit 1", json!({"a": 0})),
        ("select n as a from t where :n is null or n = :n", json!({"a": 2})),
        (
            "select distinct concat(:x, n / 9) as a from t order by concat(:x, n / 9)",
            json!({"a": "0070"}),
        ),
        ("select :x::int as a, :x::text as b", json!({"a": 7, "b": "007"})),
        ("select json_build_object('n', :n, 'x', :x) as a", json!({"a": {"n": 2, "x": "007"}})),
        (
            "select :long::numeric as a, to_jsonb(:long::numeric) as b",
            json!({"a": long, "b": long}),
        ),
        ("select :list::numeric[]::text as a", json!({"a": format!("{{1.10,{long}}}")})),
        (
            "select date '9999-12-31' a, timestamptz '9999-12-31 23:59:59Z' b, time '24:00' c",
            json!({"a": "9999-12-31", "b": "9999-12-31T23:59:59Z", "c": "24:00:00"}),
        ),
    ] {
        // With `expect`, the statement runs in a transaction.
        let task = json!({"query": query, "params": params, "expect": "response.count == 1"});
        assert_eq!(tasks.outputs(&task), expected, "{query}");
    }
    tasks.run(&json!({"query": "select date '5000000-01-01' a"})).exits(1).prints_stderr("::text");
    let view = json!({"query": "create view w as select :n", "params": params});
    tasks.run(&view).exits(1).prints_stderr("does not accept bind parameters");
}

const MYSQL_SCRIPT: &str = r#"
--without a space; it's a comment here
/*M!999999\- enable the sandbox mode */
/*!40014 SET @mode = 'set' */;
create table log (id serial, note text);
insert into log (note) values (@mode), ('it\'s; :x'), ("\";"), (5--1);
# was: select 1; delete from log
/* /* */ insert into log (note) values ('after a comment');
DELIMITER $$
create procedure note() begin
  again:loop insert into log (note) values ('in a loop'); leave again; end loop;
end$$
DELIMITER ;
call note();
lock tables log write; insert into log (note) values ('locked'); unlock tables;
select group_concat(note order by id separator '|') as notes from log
"#;

const MYSQL_NOTES: &str = r#"set|it's; :x|";|6|after a comment|in a loop|locked"#;

/// The checks that are the same for MySQL and MariaDB.
fn assert_mysql_works(server: &MySql) -> Tasks {
    let setup = "create database shop; create database other; \
         create user ann@localhost identified by 'pass word'";
    Tasks::on(&server.url("mysql")).query(setup);
    // MySQL's default login needs the server's public key, unless the user has logged in before.
    let ann = server.tcp_url("ann:pass%20word");
    assert_eq!(Tasks::on(&format!("{ann}?ssl-mode=disabled")).query("select 1 a"), json!({"a": 1}));
    let encrypted = "show session status like 'Ssl_cipher'";
    assert_ne!(Tasks::on(&ann).query(encrypted)["Value"], "");
    assert_only_the_named_ca_is_trusted(&ann, "select 1 as tls");

    let tasks = Tasks::on(&server.url("shop"));
    assert_eq!(tasks.query(MYSQL_SCRIPT), json!({"notes": MYSQL_NOTES}));
    assert_guards_hold(&tasks);
    let never = "response.affected < 0";
    for (query, message) in [
        ("create table w (n int); delete from t", "does not meet"),
        ("delete from t; drop table w", "`drop table w` would commit"),
        ("truncate t", "use DELETE"),
        (
            "create procedure p() commit; call p(); delete from t",
            "`call p()` ended the transaction",
        ),
    ] {
        tasks.run(&json!({"query": query, "expect": never})).exits(1).prints_stderr(message);
    }
    tasks.query("# was: select 1; delete from t");
    // The same text as release 0.1.0 stored it.
    let stored =
        json!({"connection": "DB", "statements": [["# was: select 1"], [" delete from t"]]});
    tasks.run_stored(&stored).exits(0);
    let insert = "insert into t values (4)";
    let moves = format!("create table other.t (n int); {insert}; use other; {insert}; {insert}");
    let once = json!({"query": moves, "once": true});
    tasks.run(&once).exits(0);
    tasks.retry(&once).exits(0).prints_stderr("skipping the statements");
    assert_eq!(tasks.query("delete from t where n = 4; select row_count() n"), json!({"n": 1}));
    assert_eq!(tasks.count(), 3);
    assert_mysql_values_are_exact(&tasks);
    tasks
}

fn assert_mysql_values_are_exact(tasks: &Tasks) {
    let query = "set sql_mode = '';
        create table kinds (flag bit(1), bits bit(16), small tinyint(1) unsigned, below tinyint(1),
          big bigint unsigned, zero date, raw binary(2), name varchar(9) collate utf8mb4_bin,
          at timestamp) character set utf8mb4;
        insert into kinds values (1, 16706, 200, -5, :big, '0000-00-00', x'0001', :zip, :at);
        select * from kinds";
    let params = json!({"big": u64::MAX - 1, "zip": "01234", "at": "2026-11-23 10:00:00"});
    let expected = json!({
        "flag": 1, "bits": 16706, "small": 200, "below": -5, "big": u64::MAX - 1,
        "zero": "0000-00-00", "raw": "\\x0001", "name": "01234", "at": "2026-11-23T10:00:00Z",
    });
    assert_eq!(tasks.outputs(&json!({"query": query, "params": params})), expected);
    // MySQL answers `EXECUTE` in its text protocol.
    assert_eq!(tasks.query("prepare s from 'select * from kinds'; execute s"), expected);
    let local = json!({"at": "2026-11-23T12:00:00"});
    assert_eq!(tasks.query("set time_zone = '+02:00'; select at from kinds"), local);
    let in_zone = Tasks::on(&format!("{}&timezone=+02:00", tasks.url));
    assert_eq!(in_zone.query("select at from kinds"), local);
    let sum = json!({"query": "select :a + 0.2 as sum limit :n", "params": {"a": 0.1, "n": "1"}});
    assert_eq!(tasks.outputs(&sum), json!({"sum": 0.3}));
    tasks.query("set global sql_mode = 'NO_BACKSLASH_ESCAPES'");
    assert_eq!(tasks.query(r"select 'a\'; select 'b\' as b"), json!({"b": "b\\"}));
}

#[test]
fn mariadb_matches_its_client() {
    let Some(mariadb) = MySql::start_mariadb() else { return skipped() };
    let script = format!("create database by_client; use by_client;{MYSQL_SCRIPT}");
    assert_eq!(mariadb.client("mysql", &script), MYSQL_NOTES);
    let tasks = assert_mysql_works(&mariadb);
    assert_returning_is_counted(&tasks);
}

#[test]
fn mysql_works_like_mariadb() {
    let Some(mysql) = MySql::start_mysql() else { return skipped() };
    let tasks = assert_mysql_works(&mysql);
    let long = "select cast('{\"id\": 18446744073709551615}' as json) as j";
    assert_eq!(tasks.query(long), json!({"j": {"id": u64::MAX}}));
}

#[test]
fn sqlite_reads_scripts_like_its_shell() {
    let folder = tempfile::tempdir().unwrap();
    let tasks = Tasks::on(&format!("sqlite:{}", folder.path().join("a.db").display()));
    assert_guards_hold(&tasks);
    assert_returning_is_counted(&tasks);
    let script = "pragma foreign_keys = off;
        begin transaction;
        create table parent (id integer primary key);
        create table [a;b] (id references parent on delete cascade);
        create trigger copy after insert on parent begin insert into [a;b] values (new.id); end;
        insert into parent values (1); delete from parent;
        commit; vacuum;
        select count(*) as orphans, :big as big from [a;b]";
    let outputs = tasks.outputs(&json!({"query": script, "params": {"big": u64::MAX}}));
    assert_eq!(outputs, json!({"orphans": 1, "big": u64::MAX.to_string()}));
    tasks.run(&json!({"query": "select ? as a"})).exits(1).prints_stderr("positional parameters");
}

#[test]
fn connecting_to_a_silent_server_times_out() {
    let silent = std::net::TcpListener::bind("127.0.0.1:0").unwrap();
    let url = format!("postgres://a@{}/b?connect_timeout=1", silent.local_addr().unwrap());
    Tasks::on(&url).run(&json!({"query": "select 1"})).exits(75).prints_stderr("within 1 s");
}
