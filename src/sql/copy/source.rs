//! Opens the source of a copy.

use std::time::Duration;

use futures_util::future::LocalBoxFuture;
use quorate_spec::sql::Dialect;
use serde_json::{Value, json};
use tokio::time::timeout;

use super::cursor::Range;
use super::driver::{Driver, Shape};
use super::file::Files;
use super::pipe::{Fault, Inlet, prefixed};
use super::table::{Column, Field};
use super::zones::Clock;
use super::{Origin, Reading, resolve};
use crate::connection::Target;
use crate::jdbc::Jdbc;
use crate::mysql::MySql;
use crate::postgres::Postgres;
use crate::session::{Reach, Session};
use crate::settle::Attempt;
use crate::sqlite::Sqlite;
use crate::transaction::Effect;
use crate::work::claim;
use crate::{Params, Task, offsets, zone};
use quorate_runtime::task::{AttemptIdentity, Failure};

/// How long a task tries to close the source's session, or to end its query.
const END_TIME_MAX: Duration = Duration::from_secs(3);

/// A source whose columns are known.
pub(super) struct Source<'s> {
    pub(super) fields: Vec<Field>,
    pub(super) is_sqlite: bool,
    pub(super) clock: Clock,
    /// The position at which the next load starts, if the source has a cursor.
    pub(super) next: Value,
    rows: Box<dyn Rows + 's>,
    pub(super) reading: &'s Reading,
}

type Sent<'a> = LocalBoxFuture<'a, Result<(), Fault>>;

trait Rows {
    fn send<'a>(&'a mut self, shape: Shape<'a>, inlet: &'a mut Inlet<'_>) -> Sent<'a>;

    /// Ends a source that will not be read.
    fn close(&mut self) -> LocalBoxFuture<'_, ()> {
        Box::pin(async {})
    }
}

impl Rows for Files<'_> {
    fn send<'a>(&'a mut self, _: Shape<'a>, inlet: &'a mut Inlet<'_>) -> Sent<'a> {
        Box::pin(self.read(inlet))
    }
}

/// A described query. The session is closed after the last row.
struct Described<'p, S>(Option<S>, Task<'p>);

impl<S: Driver> Rows for Described<'_, S> {
    fn send<'a>(&'a mut self, shape: Shape<'a>, inlet: &'a mut Inlet<'_>) -> Sent<'a> {
        Box::pin(async move {
            let mut session = self.0.take().expect("a source is read once");
            session.read_rows((&self.1.statements[0], &self.1.values), shape, inlet).await?;
            // All rows have arrived, so a failure to close the session does not matter.
            drop(timeout(END_TIME_MAX, session.close()).await);
            Ok(())
        })
    }

    fn close(&mut self) -> LocalBoxFuture<'_, ()> {
        Box::pin(async {
            if let Some(session) = self.0.take() {
                drop(timeout(END_TIME_MAX, session.close()).await);
            }
        })
    }
}

/// The source has a lock of its own, because it can be on the same server as the target.
fn of_source(identity: &AttemptIdentity) -> AttemptIdentity {
    AttemptIdentity { key: format!("{} source", identity.key), ..identity.clone() }
}

impl Reading {
    /// Describes all that decides which rows the source has, if it has a cursor.
    pub(super) fn origin(&self) -> Result<Option<Value>, Failure> {
        let Origin::Query(params) = &self.from else { return Ok(None) };
        let Some(cursor) = &params.cursor else { return Ok(None) };
        let database = resolve(&params.connection).map_err(|it| prefixed("from", &it))?.identity();
        let script = params.query.iter().flat_map(|query| match query {
            crate::Query::Script(text) => std::slice::from_ref(text),
            crate::Query::List(items) => items,
        });
        let text =
            Vec::from_iter(params.statements.iter().flatten().chain(script).map(|it| it.trim()));
        let values = params.params.iter().filter(|(name, _)| !name.starts_with("quorate_"));
        Ok(Some(json!([database, text, Vec::from_iter(values), cursor.column])))
    }

    /// Opens the source. A file gets the `columns` that the task lists and those that the target has.
    /// A query with a cursor is limited to `range`.
    pub(super) async fn open(
        &self,
        columns: (Option<&[String]>, &[Column]),
        range: Option<&Range>,
        identity: &AttemptIdentity,
    ) -> Result<Source<'_>, Fault> {
        let opened = match &self.from {
            Origin::File(import) => match Box::pin(import.open(columns)).await {
                Ok((files, fields)) => {
                    let (clock, next, rows) = (Clock::default(), Value::Null, Box::new(files));
                    Ok(Source { fields, is_sqlite: false, clock, next, rows, reading: self })
                }
                Err(failure) => Err(failure.into()),
            },
            Origin::Query(params) => self.connect((params, range), &of_source(identity)).await,
        };
        opened.map_err(|fault| self.blame(fault))
    }

    async fn connect<'s>(
        &'s self,
        query @ (params, _): (&'s Params, Option<&Range>),
        identity: &AttemptIdentity,
    ) -> Result<Source<'s>, Fault> {
        let target = &resolve(&params.connection)?;
        let attempt = Attempt { target, params, identity };
        if target.jdbc.is_some() {
            Box::pin(self.describe::<Jdbc>(&attempt, query)).await
        } else if target.dialect == Dialect::Postgres {
            Box::pin(self.describe::<Postgres>(&attempt, query)).await
        } else if target.dialect.is_mysql() {
            Box::pin(self.describe::<MySql>(&attempt, query)).await
        } else {
            Box::pin(self.describe::<Sqlite>(&attempt, query)).await
        }
    }

    async fn describe<'s, S: Driver + 's>(
        &'s self,
        attempt: &Attempt<'_>,
        (params, range): (&'s Params, Option<&Range>),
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
        let mut clock = session.clock().await?;
        clock.is_stated |= attempt.target.names_zone();
        self.is_active.set(true);
        let mut next = Value::Null;
        if let Some((cursor, range)) = params.cursor.as_ref().zip(range) {
            next = Box::pin(cursor.narrow(&mut session, (&mut task, &clock), range)).await?;
        }
        offsets::adapt(&mut session, &mut task).await?;
        let fields = session.describe_query((&task.statements[0], &task.values)).await?;
        if fields.is_empty() {
            return Err(Failure::permanent("the query returns no columns").into());
        }
        let is_sqlite = task.dialect == Dialect::Sqlite;
        let rows = Box::new(Described(Some(session), task));
        Ok(Source { fields, is_sqlite, clock, next, rows, reading: self })
    }

    /// Says that a failure is the source's, unless it is about a value.
    fn blame(&self, fault: Fault) -> Fault {
        let name = match &self.from {
            _ if fault.row.is_some() => return fault,
            Origin::File(import) => import.path.as_str(),
            Origin::Query(_) => "the source",
        };
        prefixed(&format!("cannot read {name}"), &fault.failure).into()
    }

    /// Puts the row and the column of a fault into its message.
    pub(super) fn explain(&self, fault: Fault) -> Failure {
        let Some(row) = fault.row else { return fault.failure };
        let line = match &self.from {
            Origin::File(import) => import.place_of(row).map(|it| format!(" ({it})")),
            Origin::Query(_) => None,
        };
        let column = fault.column.map(|column| format!(", column {column}"));
        let (line, column) = (line.unwrap_or_default(), column.unwrap_or_default());
        prefixed(&format!("row {row}{line}{column}"), &fault.failure)
    }
}

impl Source<'_> {
    pub(super) async fn close(mut self) {
        self.rows.close().await;
    }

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
