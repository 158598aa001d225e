//! Asks a server what it can do.
//!
//! Many servers speak the protocol of PostgreSQL or MySQL without their locks, prepared statements
//! or transactions, and report a borrowed version. Each feature is therefore tried.

use sqlx::{AssertSqlSafe, Error, Executor as _, MySqlConnection, PgConnection, Row as _};

use super::session::failure;

/// The features of a server on which the guarantees of a task depend.
#[derive(Clone, Copy, Debug)]
pub(super) struct Abilities {
    /// Whether a rollback undoes changes.
    pub(super) has_transactions: bool,
    /// Whether another session can find the task's session by a lock, and so see that it has ended.
    pub(super) has_locks: bool,
    /// The first words of the statements that commit, in addition to those of the dialect.
    pub(super) commits_at: &'static [&'static str],
}

impl Abilities {
    pub(super) const ALL: Self = Self { has_transactions: true, has_locks: true, commits_at: &[] };
}

/// A connection that runs the worker's own queries, without preparing them.
pub(super) trait Channel {
    /// Returns the first column of the last row as text, or `None` for null or no row.
    async fn ask(&mut self, sql: &str) -> Result<Option<String>, Error>;

    /// Returns whether the answer is true.
    async fn holds(&mut self, sql: &str) -> Result<bool, Error> {
        Ok(matches!(self.ask(sql).await?.as_deref(), Some("t" | "true" | "1")))
    }

    /// Returns the answer, if the server accepts the query.
    async fn probe(&mut self, sql: &str) -> Result<Option<String>, Error> {
        Ok(optional(self.ask(sql).await)?.flatten())
    }

    /// Returns whether the server accepts the statement.
    async fn accepts(&mut self, sql: &str) -> Result<bool, Error> {
        Ok(optional(self.ask(sql).await)?.is_some())
    }
}

/// Turns the server's refusal into `None`. A transient error says nothing about a feature.
pub(super) fn optional<T>(answer: Result<T, Error>) -> Result<Option<T>, Error> {
    match answer {
        Err(error @ Error::Database(_)) if !failure(&error).is_transient() => Ok(None),
        answer => answer.map(Some),
    }
}

impl Channel for PgConnection {
    async fn ask(&mut self, sql: &str) -> Result<Option<String>, Error> {
        let rows = self.fetch_all(AssertSqlSafe(sql)).await?;
        rows.last().map_or(Ok(None), |row| row.try_get_unchecked(0))
    }
}

impl Channel for MySqlConnection {
    async fn ask(&mut self, sql: &str) -> Result<Option<String>, Error> {
        let rows = self.fetch_all(AssertSqlSafe(sql)).await?;
        rows.last().map_or(Ok(None), |row| row.try_get_unchecked(0))
    }
}
