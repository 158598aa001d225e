//! Streams rows out of and into a JDBC connection.

use quorate_spec::sql::Statement;

use super::super::session::{Values, failure};
use super::runner::Exception;
use super::value::{Cells, Column, UNTYPED};
use super::{Family, Jdbc};
use quorate_runtime::task::Failure;

/// The failure of a batch, with its position in the batch if the driver tells it.
pub(crate) struct Rejected {
    pub(crate) row: Option<usize>,
    pub(crate) column: Option<usize>,
    pub(crate) failure: Failure,
}

impl Jdbc {
    /// Starts a query inside a transaction, if the server has them, and returns its columns.
    pub(crate) async fn open_cursor(
        &mut self,
        statement: &Statement,
        values: &Values,
    ) -> Result<Vec<Column>, Failure> {
        let part = self.start(statement, values, true).await.map_err(|error| failure(&error))?;
        self.has_cursor = part.has_more;
        Ok(part.columns.unwrap_or_default())
    }

    /// Returns the next rows of the query, or none at its end.
    pub(crate) async fn next_rows(&mut self) -> Result<Vec<Cells>, Failure> {
        if !self.has_cursor {
            return Ok(Vec::new());
        }
        let part = self.runner.fetch(false).await.map_err(|error| failure(&error))?;
        self.runner.log_warnings();
        self.has_cursor = part.has_more;
        if part.columns.is_some() {
            return Err(Failure::permanent("the query returns several results; return only one"));
        }
        Ok(part.rows)
    }

    /// Runs `sql` for each row, in one batch.
    pub(crate) async fn insert_rows(
        &mut self,
        sql: &str,
        columns: &[Column],
        rows: &[Cells],
    ) -> Result<(), Rejected> {
        let kinds = columns.iter().map(|column| match (&self.family, column.kind) {
            (Family::Postgres(_), _) => Some(UNTYPED),
            (_, kind) => Some(kind.inserted_as()),
        });
        let start = kinds.fold(self.runner.statement("insert", sql), |it, kind| it.with(kind));
        let request =
            rows.iter().flatten().fold(start.with(None), |it, cell| it.with(cell.as_deref()));
        self.has_written = true;
        let done = self.runner.call(request).await;
        self.runner.log_warnings();
        done.map_err(|error| {
            let found = error.as_database_error().and_then(|it| it.try_downcast_ref::<Exception>());
            let (row, column) = found.map_or((None, None), |it| (it.row, it.column));
            Rejected { row, column, failure: failure(&error) }
        })
    }
}
