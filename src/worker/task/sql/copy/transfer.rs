//! Runs the two sides of a copy together, and reports the counts.

use std::convert::Infallible;
use std::time::{Duration, Instant};

use quorate_expression::Context;
use quorate_model::plan::RESPONSE;
use quorate_spec::sql::Dialect;
use serde_json::{Value, json};

use super::csv_target::Export;
use super::driver::Driver;
use super::fit::Type;
use super::pipe::{Fault, Outlet, pipe};
use super::source::Source;
use super::table::{Column, Table, TableName};
use super::upsert::{self, Upsert};
use super::{Job, Origin, Reading, replace};
use crate::task::child::{AttemptIdentity, Failure, Outputs, evaluate, log_line};
use crate::task::expectation;
use crate::task::sql::Params;
use crate::task::sql::session::Session;

/// The interval between progress lines grows with the time spent, between these bounds.
const REPORT_MIN: Duration = Duration::from_secs(5);
const REPORT_MAX: Duration = Duration::from_secs(60);

/// A session that can be the target of a copy.
pub(in crate::task::sql) trait Loader: Session {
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
        judge(&loaded.map_err(|fault| job.reading.explain(fault))?, params)
    }
}

/// Returns the counts for `response`.
async fn load<S: Driver>(
    session: &mut S,
    Job { reading, load, names_zone }: &Job,
    params: &Params,
    identity: &AttemptIdentity,
) -> Result<Value, Fault> {
    let (name, listed) = (TableName::parse(&load.table)?, load.columns.as_deref());
    let from_csv = matches!(reading.from, Origin::File(_));
    session.command(S::BEGIN).await?;
    // The source is opened later, so the last copy to commit has the newest rows.
    let changes_rows = load.replace.is_some() || load.upsert.is_some();
    let is_alone = changes_rows && replace::take_turn(session, &name).await?;
    let source = reading.open(listed, identity).await?;
    let mut table = session.describe_table(&name, from_csv).await?;
    if let Some(condition) = load.replace.as_deref().filter(|_| !load.cascade) {
        replace::refuse_cascades(session, &name, condition).await?;
    }
    if let Some(allowed) = &load.allow_rounding {
        let refuse = |problem| Failure::permanent(format!("allow_rounding: {problem}"));
        table.allow_rounding(allowed).map_err(refuse)?;
    }
    (table.zones.source, table.zones.target) = (source.clock.clone(), session.clock().await?);
    table.zones.target.is_stated |= names_zone;
    let all = Table::new(table.name.clone(), table.columns.clone());
    let mut table = table.select(&source.fields, listed).map_err(|problem| {
        let help = ". To leave out a column or a title, set `skip_columns` or `skip_lines`";
        Failure::permanent(problem + if from_csv { help } else { "" })
    })?;
    upsert::mark_key(&mut table, &all, load.upsert.as_deref().unwrap_or_default())?;
    let upsert = match load.upsert {
        Some(_) => Some(Upsert::prepare(session, &table, &name).await?),
        None => None,
    };
    // In one SQLite file, a reader and a large transaction would wait for each other.
    let needs_spool = source.is_sqlite && session.dialect() == Dialect::Sqlite;
    let condition = load.replace.as_deref();
    let text = condition.unwrap_or_default();
    let params = &super::condition::parameters(session, (&table, &source), text, params).await?;
    let write = async |outlet: &mut Outlet<'_>| {
        if needs_spool {
            outlet.spool().await?;
        }
        let deleted = match condition {
            Some(condition) => replace::delete(session, &all, condition, params).await?,
            None => 0,
        };
        match &upsert {
            Some(upsert) => upsert.stage(session, outlet).await?,
            None => session.write_rows(&table, outlet).await?,
        }
        if let Some(condition) = condition {
            replace::check(session, (&all, reading.count.get(), is_alone), condition, params)
                .await?;
        }
        if let Some(sent) = &mut outlet.sent {
            session.verify(&table, sent).await?;
        }
        Ok(deleted)
    };
    let (count, deleted) = transfer(source, &table, write).await?;
    let mut counts = json!({"count": count, "deleted": deleted});
    if let Some(upsert) = upsert {
        let updated = upsert.merge(session, count).await?;
        counts["updated"] = updated.into();
        counts["inserted"] = count.saturating_sub(updated).into();
    }
    Ok(counts)
}

/// Copies the rows of a query to a file.
pub(super) async fn export(
    reading: &Reading,
    export: &Export,
    params: &Params,
    identity: &AttemptIdentity,
) -> Result<Outputs, Failure> {
    let source = reading.open(None, identity).await.map_err(|fault| reading.explain(fault))?;
    let columns =
        source.fields.iter().map(|it| Column::new(it.name.clone(), String::new(), Type::Any));
    let table = Table::new(export.csv.clone(), columns.collect());
    let write = async |outlet: &mut Outlet<'_>| export.write(&table.columns, outlet).await;
    let (count, file) = transfer(source, &table, write).await.map_err(|it| reading.explain(it))?;
    let outputs = judge(&json!({"count": count, "deleted": 0}), params)?;
    export.publish(file).map(|()| outputs)
}

/// Reads the source while `write` takes its rows. Returns their number, and the writer's result.
async fn transfer<T>(
    source: Source<'_>,
    table: &Table,
    write: impl AsyncFnOnce(&mut Outlet<'_>) -> Result<T, Fault>,
) -> Result<(u64, T), Fault> {
    let (began, count) = (Instant::now(), &source.reading.count);
    let (inlet, mut outlet) = pipe(table, count)?;
    let read = async {
        source.drain(table.is_binary, inlet).await;
        std::future::pending::<Infallible>().await
    };
    let written = tokio::select! {
        written = Box::pin(write(&mut outlet)) => written?,
        never = read => match never {},
    };
    let ms = began.elapsed().as_millis();
    log_line(format_args!("sent {} rows to {} in {ms} ms", count.get(), table.name));
    Ok((count.get(), written))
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
    crate::task::sql::preview::of_copy(counts["count"].as_u64());
    let (expected, mut known) =
        (&params.response, crate::task::child::in_run_zone(Context::default()));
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
