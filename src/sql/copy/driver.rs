//! The interface that a copy needs from each database.

use std::ops::Range;

use quorate_spec::sql::Statement;

use super::batch::Batch;
use super::pipe::{Fault, Inlet, Outlet};
use super::spool::Spool;
use super::table::{Field, Table, TableName};
use super::zones::Clock;
use crate::session::{Session, Values};
use quorate_runtime::task::log_line;

/// A query with its parameters.
pub(crate) type Query<'q> = (&'q Statement, &'q Values);

pub(crate) trait Driver: Catalog {
    /// Sets the session up for reading, and returns the columns of a query.
    async fn describe_query(&mut self, query: Query<'_>) -> Result<Vec<Field>, Fault>;

    /// Sends the rows of the query that was described.
    async fn read_rows(
        &mut self,
        query: Query<'_>,
        shape: Shape<'_>,
        inlet: &mut Inlet<'_>,
    ) -> Result<(), Fault>;

    /// Sets the open transaction up for loading, and describes a table.
    async fn describe_table(&mut self, name: &TableName, from_csv: bool) -> Result<Table, Fault>;

    /// Loads all rows. After a failure, the session must still answer.
    async fn write_rows(&mut self, table: &Table, outlet: &mut Outlet<'_>) -> Result<(), Fault>;

    /// Fails unless the table keeps the values that were `sent` to its unproven columns.
    async fn verify(&mut self, table: &Table, sent: &mut Spool<Batch>) -> Result<(), Fault>;

    /// Returns the session's time zone.
    async fn clock(&mut self) -> Result<Clock, Fault>;

    /// Starts a transaction's work by waiting for other copies that replace rows of a table. Returns
    /// `false` if the server has no lock for that.
    async fn lock(&mut self, name: &TableName) -> Result<bool, Fault>;

    /// Lists the tables whose rows a deletion from a table would delete or change.
    async fn dependents(&mut self, name: &TableName) -> Result<Vec<Dependent>, Fault>;
}

/// A table with a foreign key, and whether that key refers to the table itself.
pub(crate) type Dependent = (String, bool);

/// Reads rows that hold the name of a [`Dependent`], and 1 or 0.
pub(crate) fn dependents(rows: Vec<Vec<String>>) -> Vec<Dependent> {
    let pairs = rows.into_iter().filter_map(|row| <[String; 2]>::try_from(row).ok());
    pairs.map(|[name, is_own]| (name, is_own == "1")).collect()
}

/// A session that answers the copy's own queries, natively or through JDBC.
pub(crate) trait Catalog: Session {
    /// Returns the rows of a query as text. A null is empty.
    async fn list(&mut self, sql: &str) -> Result<Vec<Vec<String>>, Fault>;
}

/// The form in which a source sends its rows.
#[derive(Clone, Copy)]
pub(crate) struct Shape<'s> {
    pub(crate) fields: &'s [Field],
    /// See [`Table::is_binary`].
    pub(crate) is_binary: bool,
}

/// The statements that set and release a savepoint around each batch.
const SAVEPOINT: &str = "SAVEPOINT quorate_batch";
const RELEASE: &str = "RELEASE SAVEPOINT quorate_batch";

/// Loads each batch with one call of `insert`. No server says reliably which row it has rejected,
/// so a failed batch is undone and repeated row by row.
pub(crate) async fn insert_batches<S: Session>(
    session: &mut S,
    outlet: &mut Outlet<'_>,
    insert: impl AsyncFn(&mut S, &Batch, Range<usize>) -> Result<(), Fault>,
) -> Result<(), Fault> {
    while let Some(batch) = outlet.next().await? {
        session.command(SAVEPOINT).await?;
        let Err(fault) = insert(session, &batch, 0..batch.rows).await else {
            session.command(RELEASE).await?;
            continue;
        };
        // If the error has ended the transaction, another insert would commit by itself.
        let undo = format!("ROLLBACK TO {SAVEPOINT}");
        if fault.failure.is_transient() || session.command(&undo).await.is_err() {
            return Err(fault);
        }
        for row in 0..batch.rows {
            let inserted = insert(session, &batch, row..row + 1).await;
            inserted.map_err(|fault| Fault { row: Some(batch.number(row)), ..fault })?;
        }
        return Err(fault);
    }
    Ok(())
}

/// Warns if the table has taken fewer rows than it was sent.
pub(crate) fn compare_counts(sent: u64, taken: u64) {
    if taken < sent {
        log_line(format_args!(
            "warning: the table's triggers or conflict rules skipped or redirected {} rows",
            sent - taken
        ));
    }
}
