//! Identifies a task's session on a MySQL server.
//!
//! The session holds a lock that is named after the task, and the server tells the id of a lock's
//! holder. Some servers, such as TiDB, answer 1 for every other holder. Each session therefore also
//! holds a witness lock, which has its id in the name.

use quorate_spec::sql::Dialect;
use sha2::{Digest as _, Sha256};
use sqlx::Error;

use super::super::ability::{Abilities, Channel, optional};
use super::super::session::{Pending, Reach, error_number};
use quorate_runtime::task::AttemptIdentity;

const HAS_INNODB: &str = "SELECT COUNT(*) > 0 FROM information_schema.engines \
     WHERE engine = 'InnoDB' AND transactions = 'YES'";

/// Returns a row if the session has written data. Even a `SELECT` can write through a function.
const WRITES: &str = "SHOW SESSION STATUS WHERE Value <> '0' AND (Variable_name LIKE 'Com_insert%' \
     OR Variable_name LIKE 'Com_update%' OR Variable_name LIKE 'Com_delete%' \
     OR Variable_name LIKE 'Com_replace%')";

/// Error number for killing a session that has already ended.
const NO_SUCH_THREAD: u16 = 1094;

/// The marks by which a task's session is recognized.
pub(crate) struct Marks {
    pub(crate) abilities: Abilities,
    pub(crate) dialect: Dialect,
    id: Option<u64>,
    /// A lock name is limited to 64 characters, which is the length of a SHA-256 hash in hex.
    lock: String,
    /// Whether a proxy numbers the sessions itself, so that `KILL` would misread the server's ids.
    is_renumbered: bool,
}

impl Marks {
    /// Examines a new connection, and sets it up.
    pub(crate) async fn new(
        channel: &mut impl Channel,
        identity: &AttemptIdentity,
    ) -> Result<Self, Error> {
        let has_transactions = has_transactions(channel).await?;
        // The server may be configured otherwise, which would discard the work of a task.
        let autocommit = channel.ask("SET autocommit = 1").await;
        if has_transactions { autocommit.map(drop) } else { optional(autocommit).map(drop) }?;
        // These variables let triggers distinguish an older attempt from a newer one.
        let token = identity.token.parse::<i64>().map_or("NULL", |_| &identity.token);
        let tell = format!(
            "SET @quorate_fencing_token = {token}, @quorate_idempotency_key = CAST(X'{}' AS CHAR)",
            hex::encode(&identity.key)
        );
        channel.accepts(&tell).await?;
        let mode = channel.probe("SELECT @@sql_mode").await?.unwrap_or_default();
        let has_escapes = !mode.contains("NO_BACKSLASH_ESCAPES");
        let id = parsed(channel.probe("SELECT CONNECTION_ID()").await?);
        let lock = hex::encode(Sha256::digest(&identity.key));
        let witness = witness(&lock, "CONNECTION_ID()");
        channel.accepts(&format!("SELECT GET_LOCK({witness}, 0)")).await?;
        let holder = parsed(channel.probe(&format!("SELECT IS_USED_LOCK({witness})")).await?);
        Ok(Self {
            abilities: Abilities { has_transactions, has_locks: holder.is_some(), commits_at: &[] },
            dialect: if has_escapes { Dialect::MySql } else { Dialect::MySqlWithoutEscapes },
            id,
            lock,
            is_renumbered: holder > Some(1) && holder != id,
        })
    }

    pub(crate) fn name(&self) -> String {
        self.id.map_or_else(|| "connection".to_owned(), |id| format!("connection {id}"))
    }

    /// The comment that starts each statement on a server without locks.
    pub(crate) fn tag(&self) -> Option<String> {
        (!self.abilities.has_locks).then(|| format!("/* quorate {} */ ", &self.lock[..32]))
    }

    pub(crate) async fn claims(&self, channel: &mut impl Channel) -> Result<bool, Error> {
        let claim = format!("SELECT GET_LOCK('{}', 0)", self.lock);
        Ok(!self.abilities.has_locks || channel.holds(&claim).await?)
    }

    /// Returns the id of another session that provably serves the task.
    async fn claimant(&self, channel: &mut impl Channel) -> Result<Option<u64>, Error> {
        if !self.abilities.has_locks {
            return Ok(None);
        }
        let holder = parsed(channel.ask(&format!("SELECT IS_USED_LOCK('{}')", self.lock)).await?);
        if holder != Some(1) {
            return Ok(holder);
        }
        let search = format!(
            "SELECT MIN(id) FROM information_schema.processlist \
             WHERE id <> CONNECTION_ID() AND IS_USED_LOCK({}) > 0",
            witness(&self.lock, "id")
        );
        Ok(parsed(channel.probe(&search).await?))
    }

    pub(crate) async fn end(&self, channel: &mut impl Channel, reach: Reach) -> Result<(), Error> {
        match self.claimant(channel).await? {
            Some(id) if !self.is_renumbered => kill(channel, id, reach).await,
            _ => Ok(()),
        }
    }

    /// A handed-over block shows as `Query`, while prepared statements show as `Execute`.
    pub(crate) async fn is_handed_over(&self, channel: &mut impl Channel) -> Result<bool, Error> {
        let Some(id) = self.claimant(channel).await? else { return Ok(false) };
        let query = format!(
            "SELECT COUNT(*) FROM information_schema.processlist \
             WHERE id = {id} AND command = 'Query'"
        );
        channel.holds(&query).await
    }
}

fn witness(lock: &str, id: &str) -> String {
    format!("CONCAT('{}:', {id})", &lock[..40])
}

fn parsed(id: Option<String>) -> Option<u64> {
    id?.parse().ok().filter(|id| *id > 0)
}

/// A server without transactions may accept their commands, but keeps no savepoint.
async fn has_transactions(channel: &mut impl Channel) -> Result<bool, Error> {
    if optional(channel.holds(HAS_INNODB).await)? == Some(true) {
        return Ok(true);
    }
    let is_kept = channel.accepts("SET autocommit = 0").await?
        && channel.accepts("SAVEPOINT quorate_probe").await?
        && channel.accepts("ROLLBACK TO SAVEPOINT quorate_probe").await?
        && !channel.accepts("ROLLBACK TO SAVEPOINT quorate_missing").await?;
    channel.accepts("ROLLBACK").await?;
    Ok(is_kept)
}

pub(crate) async fn kill(channel: &mut impl Channel, id: u64, reach: Reach) -> Result<(), Error> {
    let what = if reach == Reach::Statement { "QUERY" } else { "CONNECTION" };
    match channel.ask(&format!("KILL {what} {id}")).await {
        Err(error) if error_number(&error) == Some(NO_SUCH_THREAD) => Ok(()),
        killed => killed.map(drop),
    }
}

pub(crate) async fn pending(channel: &mut impl Channel, writes: bool) -> Pending {
    let is_clean = !writes && channel.ask(WRITES).await.is_ok_and(|row| row.is_none());
    if is_clean { Pending::Nothing } else { Pending::Changes(None) }
}
