//! Opens the source of a copy.

use std::time::Duration;

use futures_util::future::LocalBoxFuture;
use quorate_spec::sql::Dialect;
use tokio::time::timeout;

use super::csv_source::CsvSource;
use super::driver::{Driver, Shape};
use super::pipe::{Fault, Inlet, prefixed};
use super::table::Field;
use super::zones::Clock;
use super::{Origin, Reading, resolve};
use crate::task::child::{AttemptIdentity, Failure};
use crate::task::sql::connection::Target;
use crate::task::sql::jdbc::Jdbc;
use crate::task::sql::mysql::MySql;
use crate::task::sql::postgres::Postgres;
use crate::task::sql::session::{Reach, Session};
use crate::task::sql::settle::Attempt;
use crate::task::sql::sqlite::Sqlite;
use crate::task::sql::transaction::Effect;
use crate::task::sql::work::claim;
use crate::task::sql::{Params, Task, offsets, zone};

/// How long a task tries to close the source's session, or to end its query.
const END_TIME_MAX: Duration = Duration::from_secs(3);

/// A source whose columns are known.
pub(super) struct Source<'s> {
    pub(super) fields: Vec<Field>,
    pub(super) is_sqlite: bool,
    pub(super) clock: Clock,
    rows: Box<dyn Rows + 's>,
    pub(super) reading: &'s Reading,
}

type Sent<'a> = LocalBoxFuture<'a, Result<(), Fault>>;

trait Rows {
    fn send<'a>(&'a mut self, shape: Shape<'a>, inlet: &'a mut Inlet<'_>) -> Sent<'a>;
}

impl Rows for CsvSource<'_> {
    fn send<'a>(&'a mut self, _: Shape<'a>, inlet: &'a mut Inlet<'_>) -> Sent<'a> {
        Box::pin(self.read(inlet))
    }
}

/// A described query. The session is closed after the last row.
struct Cursor<'p, S>(Option<S>, Task<'p>);

impl<S: Driver> Rows for Cursor<'_, S> {
    fn send<'a>(&'a mut self, shape: Shape<'a>, inlet: &'a mut Inlet<'_>) -> Sent<'a> {
        Box::pin(async move {
            let mut session = self.0.take().expect("a source is read once");
            session.read_rows((&self.1.statements[0], &self.1.values), shape, inlet).await?;
            // All rows have arrived, so a failure to close the session does not matter.
            drop(timeout(END_TIME_MAX, session.close()).await);
            Ok(())
        })
    }
}

/// The source has a lock of its own, because it can be on the same server as the target.
fn of_source(identity: &AttemptIdentity) -> AttemptIdentity {
    AttemptIdentity { key: format!("{} source", identity.key), ..identity.clone() }
}

impl Reading {
    /// Opens the source. A file without a header has the `listed` columns.
    pub(super) async fn open(
        &self,
        listed: Option<&[String]>,
        identity: &AttemptIdentity,
    ) -> Result<Source<'_>, Fault> {
        let opened = match &self.from {
            Origin::File(import) => {
                let file = import.open(listed).map_err(|it| Failure::permanent(it).into());
                file.map(|file| Source {
                    fields: file.fields(),
                    is_sqlite: false,
                    clock: Clock::default(),
                    rows: Box::new(file),
                    reading: self,
                })
            }
            Origin::Query(params) => self.connect(params, &of_source(identity)).await,
        };
        opened.map_err(|fault| self.blame(fault))
    }

    async fn connect<'s>(
        &'s self,
        params: &'s Params,
        identity: &AttemptIdentity,
    ) -> Result<Source<'s>, Fault> {
        let target = &resolve(&params.connection)?;
        let attempt = Attempt { target, params, identity };
        if target.jdbc.is_some() {
            Box::pin(self.describe::<Jdbc>(&attempt, params)).await
        } else if target.dialect == Dialect::Postgres {
            Box::pin(self.describe::<Postgres>(&attempt, params)).await
        } else if target.dialect.is_mysql() {
            Box::pin(self.describe::<MySql>(&attempt, params)).await
        } else {
            Box::pin(self.describe::<Sqlite>(&attempt, params)).await
        }
    }

    async fn describe<'s, S: Driver + 's>(
        &'s self,
        attempt: &Attempt<'_>,
        params: &'s Params,
    ) -> Result<Source<'s>, Fault> {
        let mut session = attempt.connect::<S>().await?;
        let mut task = Task::new(params, session.dialect(), session.abilities())?;
        if !task.effects().map(|(_, effect)| effect).eq([Effect::Read]) {
            return Err(Failure::permanent("`query` must be one SELECT statement").into());
        }
        claim(&mut session, attempt.identity, false).await?;
        if let Some(name) = &attempt.target.timezone {
            zone::set(&mut session, name).await?;
        }
        offsets::adapt(&mut session, &mut task).await?;
        let mut clock = session.clock().await?;
        clock.is_stated |= attempt.target.names_zone();
        self.is_active.set(true);
        let fields = session.describe_query((&task.statements[0], &task.values)).await?;
        if fields.is_empty() {
            return Err(Failure::permanent("the query returns no columns").into());
        }
        let is_sqlite = task.dialect == Dialect::Sqlite;
        let rows = Box::new(Cursor(Some(session), task));
        Ok(Source { fields, is_sqlite, clock, rows, reading: self })
    }

    /// Says that a failure is the source's, unless it is about a value.
    fn blame(&self, fault: Fault) -> Fault {
        let name = match &self.from {
            _ if fault.row.is_some() => return fault,
            Origin::File(import) => import.csv.as_str(),
            Origin::Query(_) => "the source",
        };
        prefixed(&format!("cannot read {name}"), &fault.failure).into()
    }

    /// Puts the row and the column of a fault into its message.
    pub(super) fn explain(&self, fault: Fault) -> Failure {
        let Some(row) = fault.row else { return fault.failure };
        let line = match &self.from {
            Origin::File(import) => import.line_of(row).map(|it| format!(" ({}:{it})", import.csv)),
            Origin::Query(_) => None,
        };
        let column = fault.column.map(|column| format!(", column {column}"));
        let (line, column) = (line.unwrap_or_default(), column.unwrap_or_default());
        prefixed(&format!("row {row}{line}{column}"), &fault.failure)
    }
}

impl Source<'_> {
    /// Sends all rows, and then their end or the failure.
    pub(super) async fn drain(mut self, is_binary: bool, mut inlet: Inlet<'_>) {
        let ended = self.rows.send(Shape { fields: &self.fields, is_binary }, &mut inlet).await;
        self.reading.is_active.set(ended.is_err());
        inlet.close(ended.map_err(|fault| self.reading.blame(fault))).await;
    }
}

/// Ends an abandoned query. A server may not notice a lost client before it has a row to send.
pub(super) async fn end_query(target: &Target, params: &Params, identity: &AttemptIdentity) {
    async fn end<S: Session>(attempt: &Attempt<'_>) -> Option<()> {
        let mut session = attempt.connect::<S>().await.ok()?;
        session.end_claimant(&attempt.identity.key, Reach::Session).await.ok()?;
        session.close().await.ok()
    }
    let attempt = Attempt { target, params, identity: &of_source(identity) };
    // The query changes nothing, so the task's result does not depend on this.
    if target.jdbc.is_some() {
        // This also gives the dropped runner the time to cancel its statement.
        let _ = timeout(END_TIME_MAX, Box::pin(end::<Jdbc>(&attempt))).await;
    } else if target.dialect == Dialect::Postgres {
        let _ = timeout(END_TIME_MAX, Box::pin(end::<Postgres>(&attempt))).await;
    } else if target.dialect.is_mysql() {
        let _ = timeout(END_TIME_MAX, Box::pin(end::<MySql>(&attempt))).await;
    }
}
