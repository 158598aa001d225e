//! Servers that speak a native protocol and lack some features. The relay makes such a server from
//! a real one, by misspelling the requests for a feature.

use quorate_test_support::skip::skipped;
use serde_json::json;

use super::relay::Held;
use super::rig::{Database, Rig, eventually};
use super::{assert_failures_commit_nothing, once, plain};
use crate::database::MySql;
use crate::sql_client::Tasks;
use crate::sql_values::{assert_rollback_is_not_promised, assert_strings_stay_text};

fn remove_locks(rig: &Rig) {
    for name in ["advisory", "hashtext", "txid_", "set_config", "GET_LOCK", "IS_USED"] {
        rig.relay.replace(name, &"x".repeat(name.len()));
    }
}

/// A cancel ends the statement of its own task, and no other. Returns a run that is still blocked.
fn assert_cancel_spares_others(rig: &Rig) -> String {
    let kept = rig.insert_slowly("kept", &plain());
    // Inside a stored function, MariaDB would list the function's statement instead of the task's.
    let query =
        format!("insert into paid values ({}(600))", rig.database.pick("pg_sleep", "sleep"));
    let run = rig.submit("cancelled", &query, &plain());
    rig.database.await_blocked(2);
    rig.quorate(&format!("cancel {run}"));
    rig.ends(&run, "cancelled");
    rig.database.await_blocked(1);
    kept
}

fn assert_true_without_locks(database: Database) {
    let rig = Rig::start(database);
    remove_locks(&rig);
    let _worker = rig.worker("one");
    assert_failures_commit_nothing(&rig.url, false);
    let kept = assert_cancel_spares_others(&rig);
    rig.database.unblock();
    rig.ends(&kept, "succeeded");

    // Nothing can end the old session, so the task must wait for the commit that arrives late.
    rig.relay.replace("pg_stat_activity", "no_stat_activity");
    let trap = rig.relay.trap("late", Held::Commit);
    let run = rig.insert("late", &once());
    trap.disconnect();
    let log = || rig.user.run(&format!("quorate logs {run} pay"));
    eventually("the task waits", || format!("{:?}", log()).find("can no longer commit"));
    trap.release();
    rig.ends(&run, "succeeded");

    let (tasks, insert) = (Tasks::on(&rig.url), "insert into paid values ('refused')");
    let key = rig.database.pick("constraint quorate_once_pkey", "primary key");
    rig.database.query(&format!("alter table quorate_once drop {key}"));
    let refused = tasks.run(&json!({"query": insert, "once": true}));
    refused.exits(1).prints_stderr("does not enforce the primary key");
    assert_eq!(rig.database.query("select name from paid order by 1"), "kept\nlate");

    rig.relay.replace("SAVEPOINT", "XAVEPOINT");
    assert_strings_stay_text(&tasks);
    let never = json!({"query": insert, "expect": "response.affected == 0"});
    tasks.run(&never).exits(1).prints_stderr("does not meet");
    assert_eq!(rig.database.rows("refused"), 0);

    rig.relay.replace("BEGIN", "/***/");
    rig.relay.replace("InnoDB", "NoneDB");
    assert_strings_stay_text(&tasks);
    assert_rollback_is_not_promised(&tasks);
}

#[test]
fn postgresql_works_without_locks_savepoints_or_transactions() {
    let Some(database) = Database::postgres(None) else { return skipped() };
    assert_true_without_locks(database);
}

#[test]
fn mariadb_works_without_locks_savepoints_or_transactions() {
    let Some(server) = MySql::start_mariadb() else { return skipped() };
    assert_true_without_locks(Database::mysql(server));
}

#[test]
fn cancel_finds_its_session_where_every_other_lock_holder_is_reported_as_one() {
    let Some(server) = MySql::start_mariadb() else { return skipped() };
    let rig = Rig::start(Database::mysql(server));
    rig.database.query(
        "create function is_busy_lock(name varchar(64)) returns bigint \
         return if(is_used_lock(name) <> connection_id(), 1, is_used_lock(name))",
    );
    rig.relay.replace("IS_USED_LOCK", "is_busy_lock");
    let _worker = rig.worker("one");
    let kept = assert_cancel_spares_others(&rig);
    rig.database.unblock();
    rig.ends(&kept, "succeeded");
    assert_eq!(rig.database.query("select name from paid"), "kept");
}
