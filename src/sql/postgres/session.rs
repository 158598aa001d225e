//! Identifies a task's session and transaction on a PostgreSQL server.
//!
//! On a direct connection, the task holds an advisory lock for its whole session. A pooler lends a
//! server process to other clients between transactions, so there the task takes the lock in each
//! transaction, and tags a statement that runs without the lock. Either way, a process is the
//! task's only while it serves the task. On a server without locks, every statement is tagged.
//!
//! These queries use the simple protocol, because a prepared statement would stay in the pool.

use quorate_spec::sql::{Statement, source};
use sha2::{Digest as _, Sha256};
use sqlx::Error;

use super::super::ability::{Abilities, Channel, optional};
use super::super::session::{Pending, Reach, Receipt, failure};
use quorate_runtime::task::{AttemptIdentity, Failure};

/// Makes the server check every second that the client is still connected, even during a query, and
/// detect a dead host within 30 s. Unknown settings are skipped; the first needs version 14.
const WATCH: &str = "SELECT set_config(name, value, false) FROM pg_settings JOIN (VALUES \
     ('client_connection_check_interval', '1000'), ('tcp_keepalives_idle', '10'), \
     ('tcp_keepalives_interval', '5'), ('tcp_keepalives_count', '3')) \
     AS wanted (name, value) USING (name)";

/// Crash recovery resets the statistics, and each server of a cluster has its own. A clean restart
/// keeps them. The text must not depend on the session's settings.
const INCARNATION: &str =
    "SELECT to_char(stats_reset AT TIME ZONE 'UTC', 'J SSSS.US') FROM pg_stat_archiver";

/// The error code for a transaction id that the server has not reached.
const IN_THE_FUTURE: &str = "22023";

/// Some servers accept the lock functions and do nothing, so the lock must be visible.
const HAS_LOCKS: &str = "SELECT pg_try_advisory_xact_lock_shared(1903521650, 1); \
     SELECT count(*) > 0 AND has_function_privilege('pg_try_advisory_lock(bigint)', 'execute') \
     AND has_function_privilege('pg_advisory_xact_lock(bigint)', 'execute') \
     FROM pg_locks WHERE locktype = 'advisory' AND pid = pg_backend_pid()";

/// The error code for a statement in a transaction that has failed.
const ABORTED: &str = "25P02";

/// Returns the schema of the table of completion records.
const ONCE_SCHEMA: &str = "SELECT quote_ident(nspname) FROM pg_namespace WHERE oid = \
     (SELECT relnamespace FROM pg_class WHERE oid = 'quorate_once'::regclass)";

/// Finds `COMMIT` or `ROLLBACK` in the source of a routine.
const ENDS_TRANSACTION: &str = r"\m(commit|rollback)\s*(;|and\M|\()";

/// The marks by which a task's session is recognized.
pub(crate) struct Marks {
    pub(crate) is_pooled: bool,
    pub(crate) has_locks: bool,
    pub(crate) has_savepoints: bool,
    has_transactions: bool,
    has_variables: bool,
    /// Whether the server can tell the status of a transaction.
    has_receipts: bool,
    process: Option<String>,
    identity: AttemptIdentity,
    lock: i64,
    incarnation: Option<String>,
}

/// Returns an expression for a string, which is safe under any setting of the server.
pub(crate) fn string(text: &str) -> String {
    format!("convert_from(decode('{}', 'hex'), 'UTF8')", hex::encode(text))
}

/// Returns whether an error has one of these codes.
pub(crate) fn has_code(error: &Error, codes: &[&str]) -> bool {
    let code = error.as_database_error().and_then(|error| error.code());
    code.is_some_and(|code| codes.contains(&&*code))
}

impl Marks {
    /// Examines a new connection that logged in as `application`, and sets it up.
    pub(crate) async fn new(
        connection: &mut impl Channel,
        identity: &AttemptIdentity,
        application: &str,
    ) -> Result<Self, Error> {
        // A pooler logs in by itself, and passes on the client's name with `SET`, if at all.
        let pooled = format!(
            "SELECT source <> 'client' OR left(setting, 8) <> left({}, 8) FROM pg_settings \
             WHERE name = 'application_name'",
            string(application)
        );
        let is_pooled = optional(connection.holds(&pooled).await)? == Some(true);
        let has_locks = optional(connection.holds(HAS_LOCKS).await)? == Some(true);
        let (has_transactions, has_savepoints) =
            if has_locks { (true, true) } else { try_transaction(connection).await? };
        let status = "SELECT txid_status(txid_current_if_assigned())";
        let mut marks = Self {
            is_pooled,
            has_locks,
            has_savepoints,
            has_transactions,
            has_variables: false,
            has_receipts: connection.accepts(status).await?,
            process: connection.probe("SELECT pg_backend_pid()").await?,
            identity: identity.clone(),
            lock: lock(connection, &identity.key, is_pooled).await?,
            incarnation: connection.probe(INCARNATION).await?,
        };
        marks.has_variables = connection.accepts(&marks.variables(is_pooled)).await?;
        if !is_pooled {
            // The server rejects the setting on platforms that do not support the check.
            connection.accepts(WATCH).await?;
        }
        Ok(marks)
    }

    pub(crate) fn abilities(&self) -> Abilities {
        // Redshift, which has no savepoints, commits at `TRUNCATE`.
        let commits_at: &[&str] = if self.has_savepoints { &[] } else { &["truncate"] };
        Abilities { has_transactions: self.has_transactions, has_locks: self.has_locks, commits_at }
    }

    pub(crate) fn name(&self) -> String {
        match &self.process {
            _ if self.is_pooled => "pooled session".to_owned(),
            Some(process) => format!("backend {process}"),
            None => "session".to_owned(),
        }
    }

    /// Sets the variables that let triggers distinguish an older attempt from a newer one.
    pub(crate) fn variables(&self, is_local: bool) -> String {
        format!(
            "SELECT set_config('quorate.fencing_token', {}, {is_local}), \
             set_config('quorate.idempotency_key', {}, {is_local})",
            string(&self.identity.token),
            string(&self.identity.key)
        )
    }

    /// Marks the open transaction behind a pooler.
    pub(crate) async fn mark_transaction(
        &self,
        connection: &mut impl Channel,
    ) -> Result<(), Error> {
        let variables = self.has_variables.then(|| self.variables(true));
        let lock = self.has_locks.then(|| format!("SELECT pg_advisory_xact_lock({})", self.lock));
        let marks: Vec<_> = variables.into_iter().chain(lock).collect();
        if self.is_pooled && !marks.is_empty() {
            connection.ask(&marks.join("; ")).await?;
        }
        Ok(())
    }

    /// Returns the tag, unless a lock identifies the statement. `is_marked` says that
    /// [`Self::mark_transaction`] was called.
    pub(crate) fn tag_unless(&self, is_marked: bool) -> String {
        if self.has_locks && (is_marked || !self.is_pooled) { String::new() } else { self.tag() }
    }

    /// The comment that starts a statement without the lock.
    fn tag(&self) -> String {
        format!("/* quorate {} */ ", hex::encode(&Sha256::digest(&self.identity.key)[..16]))
    }

    /// Selects the other processes that serve the task. `pg_locks` shows a key in two halves.
    fn claimants(&self) -> String {
        let tagged = format!(
            "SELECT pid FROM pg_stat_activity WHERE state <> 'idle' AND query LIKE '{}%'",
            self.tag()
        );
        if !self.has_locks {
            return format!("({tagged}) AS claimants");
        }
        format!(
            "(SELECT pid FROM pg_locks WHERE locktype = 'advisory' AND objsubid = 1 \
             AND database = (SELECT oid FROM pg_database WHERE datname = current_database()) \
             AND (classid::bigint << 32 | objid::bigint) = {} AND pid <> pg_backend_pid() \
             UNION {tagged}) AS claimants",
            self.lock
        )
    }

    pub(crate) async fn claims(&self, connection: &mut impl Channel) -> Result<bool, Error> {
        let is_alone = format!("SELECT count(*) = 0 FROM {}", self.claimants());
        if !self.has_locks {
            Ok(optional(connection.holds(&is_alone).await)? != Some(false))
        } else if self.is_pooled {
            connection.holds(&is_alone).await
        } else {
            connection.holds(&format!("SELECT pg_try_advisory_lock({})", self.lock)).await
        }
    }

    pub(crate) async fn end(
        &self,
        connection: &mut impl Channel,
        reach: Reach,
    ) -> Result<(), Error> {
        let verb = if reach == Reach::Statement { "cancel" } else { "terminate" };
        let end = format!("SELECT pg_{verb}_backend(pid) FROM {}", self.claimants());
        connection.ask(&end).await.map(drop)
    }

    pub(crate) async fn is_handed_over(
        &self,
        connection: &mut impl Channel,
    ) -> Result<bool, Error> {
        let query = format!(
            "SELECT count(*) > 0 FROM {} JOIN pg_stat_activity USING (pid) \
             WHERE state = 'active' AND query LIKE 'DO $quorate$%'",
            self.claimants()
        );
        Ok(self.has_locks && connection.holds(&query).await?)
    }

    pub(crate) async fn pending(
        &self,
        connection: &mut impl Channel,
        writes: bool,
    ) -> Result<Pending, Error> {
        if !self.has_receipts {
            return Ok(Pending::Changes(None));
        }
        // Deferred triggers could otherwise keep `COMMIT` running after the lease. A write to a
        // foreign table assigns no id by itself.
        let id = format!(
            "SET CONSTRAINTS ALL IMMEDIATE; SELECT CASE WHEN {writes} AND NOT pg_is_in_recovery() \
             THEN txid_current() ELSE txid_current_if_assigned() END"
        );
        let Some(id) = connection.ask(&id).await? else { return Ok(Pending::Nothing) };
        let incarnation = self.incarnation.clone();
        Ok(Pending::Changes(
            id.parse().ok().map(|transaction| Receipt { transaction, incarnation }),
        ))
    }
}

/// Returns the key of a task's lock. Workers of every release must agree on it, so the server's hash
/// is used if it has one.
async fn lock(connection: &mut impl Channel, key: &str, is_pooled: bool) -> Result<i64, Error> {
    // Behind a pooler the lock has another key, because earlier releases left theirs in the pool.
    let hash = format!("SELECT hashtextextended({}, {})", string(key), u8::from(is_pooled));
    let own = || Sha256::digest(key)[..8].iter().fold(0, |all, &it| (all << 8) | i64::from(it));
    Ok(connection.probe(&hash).await?.and_then(|hash| hash.parse().ok()).unwrap_or_else(own))
}

/// Returns whether the server has transactions, and whether it has savepoints. A server without
/// transactions may accept `BEGIN`, but keeps running statements after an error.
async fn try_transaction(connection: &mut impl Channel) -> Result<(bool, bool), Error> {
    connection.accepts("BEGIN").await?;
    let has_savepoints = connection.accepts("SAVEPOINT quorate_probe").await?;
    connection.accepts("SELECT quorate_probe()").await?;
    let next = connection.ask("SELECT 1").await;
    let has_transactions = next.as_ref().is_err_and(|error| has_code(error, &[ABORTED]));
    optional(next)?;
    connection.accepts("ROLLBACK").await?;
    Ok((has_transactions, has_transactions && has_savepoints))
}

/// Returns the qualified name of the table of completion records.
pub(crate) async fn once_table(connection: &mut impl Channel) -> Result<String, Error> {
    Ok(connection.ask(ONCE_SCHEMA).await?.ok_or(Error::RowNotFound)? + ".quorate_once")
}

/// Returns whether a transaction was committed, or `None` if the server will never know.
pub(crate) async fn is_committed(
    connection: &mut impl Channel,
    receipt: &Receipt,
) -> Result<Option<bool>, Failure> {
    let status = format!("SELECT txid_status({})", receipt.transaction);
    let status: Option<String> = match connection.ask(&status).await {
        Err(error) if has_code(&error, &[IN_THE_FUTURE]) => return Ok(Some(false)),
        status => status.map_err(|error| failure(&error))?,
    };
    match (status.as_deref(), &receipt.incarnation) {
        (Some("aborted"), _) => Ok(Some(false)),
        (Some("committed"), Some(then)) => {
            let now = connection.ask(INCARNATION).await;
            Ok((now.map_err(|error| failure(&error))?.as_ref() == Some(then)).then_some(true))
        }
        (Some("in progress"), _) => Err(Failure::transient("it is still in progress")),
        _ => Ok(None),
    }
}

/// Returns whether a `DO` block or a called procedure visibly commits or rolls back.
pub(crate) async fn controls_transaction(
    connection: &mut impl Channel,
    statement: &Statement,
) -> bool {
    let (text, pattern) = (source(&statement.pieces), string(ENDS_TRANSACTION));
    let query = match statement.word(0) {
        "do" => format!("SELECT {} ~* {pattern}", string(&text)),
        "call" => {
            let head = text
                .get(statement.leading_bytes + "call".len()..)
                .and_then(|rest| rest.split('(').next());
            let name = head.and_then(|head| head.rsplit('.').next()).unwrap_or_default();
            format!(
                "SELECT count(*) > 0 FROM pg_proc WHERE prokind = 'p' \
                 AND lower(proname::text) = lower({}) AND prosrc ~* {pattern}",
                string(name.trim().trim_matches('"'))
            )
        }
        _ => return false,
    };
    // The server itself refuses a commit that this search misses.
    connection.holds(&query).await.unwrap_or(false)
}
