//! Runs the two sides of a copy together, and reports the counts.

use std::cell::Cell;
use std::convert::Infallible;
use std::time::{Duration, Instant};

use quorate_expression::Context;
use quorate_model::plan::RESPONSE;
use quorate_runtime::task::{AttemptIdentity, Failure, Outputs, evaluate, expectation, log_line};
use quorate_spec::sql::Dialect;
use serde_json::{Value, json};

use super::batch::Form;
use super::driver::Driver;
use super::file::export::Export;
use super::ledger::{self, Ledger};
use super::pipe::{Fault, Outlet, pipe};
use super::source::Source;
use super::table::{Field, Table, TableName};
use super::upsert::{self, Upsert};
use super::{Job, Origin, Reading, changes, create, replace};
use crate::Params;
use crate::session::Session;

/// The interval between progress lines grows with the time spent, between these bounds.
const REPORT_MIN: Duration = Duration::from_secs(5);
const REPORT_MAX: Duration = Duration::from_secs(60);

/// A session that can be the target of a copy.
pub(crate) trait Loader: Session {
    /// Begins a transaction, loads the rows and returns the outputs. The caller commits.
    async fn load(
        &mut self,
        job: &Job,
        params: &Params,
        identity: &AttemptIdentity,
    ) -> Result<Outputs, Failure>;
}

impl<S: Driver> Loader for S {
    async fn load(
        &mut self,
        job: &Job,
        params: &Params,
        identity: &AttemptIdentity,
    ) -> Result<Outputs, Failure> {
        let loaded = tokio::select! {
            loaded = Box::pin(load(self, job, params, identity)) => loaded,
            never = report(&job.reading) => match never {},
        };
        let (counts, own) = loaded.map_err(|fault| job.reading.explain(fault))?;
        Ok(judge(&counts, params)?.into_iter().chain(own).collect())
    }
}

/// Returns the counts for `response`, and the outputs with the load's progress.
async fn load<S: Driver>(
    session: &mut S,
    job @ Job { reading, load, facts, .. }: &Job,
    params: &Params,
    identity: &AttemptIdentity,
) -> Result<(Value, Outputs), Fault> {
    let (name, origin) = (TableName::parse(&load.table)?, reading.origin()?);
    let is_incremental = origin.is_some() || load.dated_by.is_some();
    if load.create {
        Box::pin(create::table(session, job, identity)).await?;
    }
    if is_incremental && session.dialect().is_native() {
        ledger::prepare(session).await?;
    }
    session.command(S::BEGIN).await?;
    // The source is opened later, so the last copy to commit has the newest rows.
    let changes_rows = load.replace.is_some() || load.upsert.is_some();
    let is_alone = changes_rows && replace::take_turn(session, &name).await?;
    let table = session.describe_table(&name, matches!(reading.from, Origin::File(_))).await?;
    let (mut ledger, mut start, mut outputs) = (None, None, Outputs::new());
    if is_incremental {
        upsert::check_dialect(session.dialect())?;
        ledger = Some(Ledger::of(session, &table.name, facts).await?);
    }
    if let Some((ledger, origin)) = ledger.as_ref().zip(origin) {
        start = Some(ledger.start(session, &table, &json!([origin, load.columns])).await?);
    }
    let columns = (load.columns.as_deref(), &table.columns[..]);
    let mut source = reading.open(columns, start.as_ref().map(|it| &it.range), identity).await?;
    if let Some(start) = &mut start
        && start.needs_all_rows(&source.fields)
    {
        source.close().await;
        source = Box::pin(reading.open(columns, Some(&start.range), identity)).await?;
    }
    let next = source.next.take();
    let (all, table) = match_columns(session, job, (&name, table), &mut source).await?;
    let upsert = match load.upsert {
        Some(_) => Some(Upsert::prepare(session, &table, &name).await?),
        None => None,
    };
    let dated = load.dated_by.as_ref().map(|name| all.find(name)).transpose();
    let dated = dated.map_err(|problem| Failure::permanent(format!("dated_by: {problem}")))?;
    let target = Tables { all: &all, table: &table, upsert: upsert.as_ref(), is_alone };
    let (count, deleted) = Box::pin(write(session, job, (source, target), params)).await?;
    let mut counts = json!({"count": count, "deleted": deleted});
    if let Some(upsert) = upsert {
        if let Some(start) = &mut start {
            start.witnesses().add(session, &table).await?;
        }
        let merged = Box::pin(upsert.merge(session, count, (is_incremental, dated))).await?;
        (counts["updated"], counts["inserted"]) = (merged.updated.into(), merged.inserted.into());
        if let Some(ledger) = ledger.as_ref().filter(|_| dated.is_some()) {
            let was_emptied = start.as_ref().is_some_and(|it| it.was_emptied);
            let dates = if was_emptied { changes::all() } else { merged.dates };
            ledger.report(session, dates, &mut outputs).await?;
        }
    }
    if let Some((ledger, mut start)) = ledger.zip(start) {
        // A key that the table stores in another form proves nothing.
        start.witnesses().are_gone(session, &table).await?;
        ledger.advance(session, (start, next), &mut outputs).await?;
    }
    Ok((counts, outputs))
}

/// Returns the table with all its columns, and with those that the source fills.
async fn match_columns<S: Driver>(
    session: &mut S,
    Job { reading, load, names_zone, .. }: &Job,
    (name, mut table): (&TableName, Table),
    source: &mut Source<'_>,
) -> Result<(Table, Table), Fault> {
    if let Some(condition) = load.replace.as_deref().filter(|_| !load.cascade) {
        replace::refuse_cascades(session, name, condition).await?;
    }
    if let Some(allowed) = &load.allow_rounding {
        let refuse = |problem| Failure::permanent(format!("allow_rounding: {problem}"));
        table.allow_rounding(allowed).map_err(refuse)?;
    }
    (table.zones.source, table.zones.target) = (source.clock.clone(), session.clock().await?);
    table.zones.target.is_stated |= names_zone;
    // JSON Lines without rows have no columns either.
    if source.fields.is_empty() {
        let own = || table.columns.iter().map(|it| it.name.clone()).collect();
        let names = load.columns.clone().unwrap_or_else(own);
        source.fields = names.iter().map(|name| Field::new(name, Form::Text)).collect();
    }
    let all = Table::new(table.name.clone(), table.columns.clone());
    let mut table = table.select(&source.fields, load.columns.as_deref()).map_err(|problem| {
        let help = ". To leave out a column or a title, set `skip_columns` or `skip_lines`";
        Failure::permanent(
            problem + if matches!(reading.from, Origin::File(_)) { help } else { "" },
        )
    })?;
    upsert::mark_key(&mut table, &all, load.upsert.as_deref().unwrap_or_default())?;
    Ok((all, table))
}

/// The place to which a load writes.
struct Tables<'t> {
    all: &'t Table,
    table: &'t Table,
    upsert: Option<&'t Upsert<'t>>,
    /// Whether other copies wait for this one.
    is_alone: bool,
}

/// Writes the rows to the table, or stages them. Returns their number, and that of the deleted ones.
async fn write<S: Driver>(
    session: &mut S,
    Job { reading, load, .. }: &Job,
    (source, Tables { all, table, upsert, is_alone }): (Source<'_>, Tables<'_>),
    params: &Params,
) -> Result<(u64, u64), Fault> {
    // In one SQLite file, a reader and a large transaction would wait for each other.
    let needs_spool = source.is_sqlite && session.dialect() == Dialect::Sqlite;
    let condition = load.replace.as_deref();
    let params = &super::condition::parameters(
        session.dialect(),
        table,
        condition.unwrap_or_default(),
        params,
    );
    let write = async |outlet: &mut Outlet<'_>| {
        if needs_spool {
            outlet.spool(|_| {}).await?;
        }
        let deleted = match condition {
            Some(condition) => replace::delete(session, all, condition, params).await?,
            None => 0,
        };
        match upsert {
            Some(upsert) => upsert.stage(session, outlet).await?,
            None => session.write_rows(table, outlet).await?,
        }
        if let Some(condition) = condition {
            replace::check(session, (all, reading.count.get(), is_alone), condition, params)
                .await?;
        }
        if let Some(sent) = &mut outlet.sent {
            session.verify(table, sent).await?;
        }
        Ok(deleted)
    };
    transfer(source, table, write).await
}

/// Copies the rows of a query or a file to a file.
pub(super) async fn export(
    reading: &Reading,
    export: &Export,
    params: &Params,
    identity: &AttemptIdentity,
) -> Result<Outputs, Failure> {
    let source =
        reading.open((None, &[]), None, identity).await.map_err(|it| reading.explain(it))?;
    let fields = source.fields.clone();
    let table = Table::of_fields(export.path.clone(), &fields);
    let write = async |outlet: &mut Outlet<'_>| export.write(&fields, outlet).await;
    let (count, file) = transfer(source, &table, write).await.map_err(|it| reading.explain(it))?;
    let outputs = judge(&json!({"count": count, "deleted": 0}), params)?;
    export.publish(file).await.map(|()| outputs)
}

/// Like [`pump`], and also logs and returns the number of rows.
async fn transfer<T>(
    source: Source<'_>,
    table: &Table,
    write: impl AsyncFnOnce(&mut Outlet<'_>) -> Result<T, Fault>,
) -> Result<(u64, T), Fault> {
    let (began, count) = (Instant::now(), &source.reading.count);
    let written = pump(source, table, count, write).await?;
    let ms = began.elapsed().as_millis();
    log_line(format_args!("sent {} rows to {} in {ms} ms", count.get(), table.name));
    Ok((count.get(), written))
}

/// Reads the source while `write` takes its rows.
pub(super) async fn pump<T>(
    source: Source<'_>,
    table: &Table,
    count: &Cell<u64>,
    write: impl AsyncFnOnce(&mut Outlet<'_>) -> Result<T, Fault>,
) -> Result<T, Fault> {
    let (inlet, mut outlet) = pipe(table, count)?;
    let read = async {
        source.drain(table.is_binary, inlet).await;
        std::future::pending::<Infallible>().await
    };
    tokio::select! {
        written = Box::pin(write(&mut outlet)) => written,
        never = read => match never {},
    }
}

/// Logs the progress, also while the source has not answered yet.
pub(super) async fn report(Reading { count, .. }: &Reading) -> Infallible {
    let began = Instant::now();
    loop {
        tokio::time::sleep((began.elapsed() / 4).clamp(REPORT_MIN, REPORT_MAX)).await;
        let (rows, seconds) = (count.get(), began.elapsed().as_secs().max(1));
        log_line(format_args!("{rows} rows after {seconds} s, {} per second", rows / seconds));
    }
}

/// Checks `expect` and returns the outputs.
fn judge(counts: &Value, params: &Params) -> Result<Outputs, Failure> {
    crate::preview::of_copy(counts["count"].as_u64());
    let (expected, mut known) =
        (&params.response, quorate_runtime::task::in_run_zone(Context::default()));
    known.set(RESPONSE, counts);
    let outputs =
        || expected.outputs.as_ref().map_or_else(|| Ok(Outputs::new()), |it| evaluate(it, &known));
    if let Some(condition) = &expected.condition {
        let own = || outputs().unwrap_or_default();
        let unmet = expectation::unmet((condition, &expected.given), &known, own)
            .map_err(|error| Failure::permanent(format!("{condition}: {error}")))?;
        if let Some(condition) = unmet {
            return Err(Failure::permanent(format!(
                "the copy does not meet the condition: {condition}"
            )));
        }
    }
    Ok(expectation::with_compared(outputs()?, &expected.given, &known))
}
