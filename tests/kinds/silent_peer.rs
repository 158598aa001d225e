//! Tasks notice a database that vanishes without a packet, and keep waiting for a slow one.

use std::fs;
use std::process::Command;
use std::time::{Duration, Instant};

use quorate_test_support::machine::Need;
use quorate_test_support::skip::{lacks, skipped};
use serde_json::json;

use crate::database::Postgres;
use crate::sql::attempt;
use crate::sql_jdbc::jar;
use crate::user::{Running, User, until};

/// Set for the copy of a test that runs in its own network namespace.
const IS_INSIDE: &str = "SILENT_PEER_NAMESPACE";

/// The first attempt of a task sleeps for as long as `pause` says. With `cut_sending`, the task sends
/// its next statement into the broken connection.
const WORKFLOW: &str = "
name: silent
env: {NATIVE: 'NATIVE_URL', JDBC: 'JDBC_URL'}
defaults: {retry: 1}
tasks:
  - {id: a, sql: {connection: NATIVE, query: \"select pause('cut_idle', 300); call finish('a')\"}}
  - {id: b, sql: {connection: JDBC, query: \"select pause('cut_jdbc', 300); call finish('b')\"}}
  - {id: c, sql: {connection: NATIVE, query: \"select pause('cut_sending', 8); call finish('c')\"}}
  - {id: d, sql: {connection: JDBC, query: \"select pause('cut_sending2', 8); call finish('d')\"}}
  - {id: e, retry: 0, sql: {connection: NATIVE, query: \"select pause('slow', 45); call finish('e')\"}}
  - {id: f, retry: 0, sql: {connection: JDBC, query: \"select pause('slow2', 45); call finish('f')\"}}
  - {id: g, retry: 0, copy: {from: {csv: ROWS}, to: {connection: NATIVE, table: blocked}}}
";

/// A sequence is the ledger of starts, because a rollback does not undo it.
const SCHEMA: &str = "
create sequence cut_idle; create sequence cut_jdbc; create sequence cut_sending;
create sequence cut_sending2; create sequence slow; create sequence slow2; create sequence load;
create table finished (task text); create table blocked (line text);
create procedure finish(task text) language sql as 'insert into finished values (task)';
create function pause(name text, seconds int) returns int language plpgsql as $$ begin
    if nextval(name) = 1 then perform pg_sleep(seconds); end if; return 1; end $$;
create function block() returns trigger language plpgsql as $$ begin
    perform pause('load', 45); return new; end $$;
create trigger block before insert on blocked for each row execute function block();
";

fn urls(server: &Postgres, jar: &str) -> [String; 2] {
    let address = format!("127.0.0.1:{}/postgres", server.port);
    let jdbc = format!("jdbc:postgresql://{address} jars={jar} user=quorate");
    [format!("postgres://quorate@{address}"), jdbc]
}

fn shell(script: &str) -> String {
    let mut command = Command::new("sh");
    command.args(["-ec", script]).env("PATH", "/usr/sbin:/usr/bin:/sbin:/bin");
    Running::of(&mut command).ends().exits(0).out
}

/// Waits for a statement that contains `text`, and returns the process and the port of its session.
fn session(server: &Postgres, text: &str) -> (String, String) {
    let query = format!(
        "select pid, client_port from pg_stat_activity \
         where wait_event = 'PgSleep' and query like '%{text}%'"
    );
    let found = || server.query(&query).split_once('|').map(|(a, b)| (a.into(), b.into()));
    until("the statement runs", found)
}

#[test]
fn connections_of_native_and_jdbc_drivers_have_keepalive() {
    let Some(jar) = jar("postgresql").filter(|_| !lacks(Need::Program("ss"))) else {
        return skipped();
    };
    let Some(server) = Postgres::start_with_tls() else { return skipped() };
    let user = User::new();
    let tasks = urls(&server, &jar).into_iter().zip(1..).map(|(url, number)| {
        let query = format!("select pg_sleep(200) as task{number}");
        let mut command = attempt(&user, &json!({"connection": url, "query": query}), number);
        Running::of(command.env("QUORATE_IDEMPOTENCY_KEY", format!("run/{number}")))
    });
    let _tasks: Vec<_> = tasks.collect();
    for task in ["task1", "task2"] {
        let show =
            format!("ss -tnoH sport = :{} dport = :{}", session(&server, task).1, server.port);
        let has_timer = |line: String| line.contains("keepalive") && !line.contains("min");
        until("the next probe is seconds away", || has_timer(shell(&show)).then_some(()));
    }
}

#[test]
#[ignore = "long"]
fn vanished_database_causes_a_retry_and_a_slow_one_does_not() {
    let needs = [Need::Root, Need::Program("ip"), Need::Program("iptables")];
    let Some(jar) = jar("postgresql").filter(|_| !needs.into_iter().any(lacks)) else {
        return skipped();
    };
    if std::env::var_os(IS_INSIDE).is_some() {
        shell("ip link set lo up");
        let Some(server) = Postgres::start_with_tls() else { return skipped() };
        cut_connections(&server, &jar);
    } else {
        let mut inside = Command::new("unshare");
        inside.arg("--net").arg(std::env::current_exe().unwrap()).env(IS_INSIDE, "1");
        inside.args(["--ignored", "--exact", std::thread::current().name().unwrap()]);
        let output = inside.output().unwrap();
        let printed = String::from_utf8_lossy(&output.stdout);
        assert!(output.status.success() && printed.contains("1 passed"), "{printed}");
    }
}

fn cut_connections(server: &Postgres, jar: &str) {
    let (user, [native, jdbc]) = (User::new(), urls(server, jar));
    server.client("", SCHEMA);
    // More than the socket buffers hold, so the server's receive window closes.
    let rows = user.home.path().join("rows.csv");
    fs::write(&rows, "line\n".to_owned() + &("x".repeat(9_999) + "\n").repeat(2_000)).unwrap();
    let text = WORKFLOW.replace("NATIVE_URL", &native).replace("JDBC_URL", &jdbc);
    let file = user.file("silent.yaml", &text.replace("ROWS", rows.to_str().unwrap()));
    let run = user.spawn(&format!("quorate run {file}"));

    let to = server.port;
    for name in ["cut_sending''", "cut_sending2", "cut_idle", "cut_jdbc"] {
        let (process, from) = session(server, name);
        shell(&format!("iptables -A INPUT -p tcp --sport {from} --dport {to} -j DROP"));
        if !name.contains("sending") {
            shell(&format!("iptables -A INPUT -p tcp --sport {to} --dport {from} -j DROP"));
            server.query(&format!("select pg_terminate_backend({process})"));
        }
    }
    let cut = Instant::now();
    until("each task with a broken connection starts again", || {
        let starts = "select sum(last_value) from pg_sequences where sequencename like 'cut%'";
        (server.query(starts) == "8").then_some(())
    });
    assert!(cut.elapsed() > Duration::from_secs(20), "a packet has reached a task");
    let ran = run.ends().exits(0);
    assert!((ran.out + &ran.err).contains("Connection timed out"));
    assert_eq!(server.query("select string_agg(task, '' order by task) from finished"), "abcdef");
    assert_eq!(server.query("select count(*) from blocked"), "2000");
}
