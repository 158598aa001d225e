//! SQLite. The database is a file, so no session can outlive the task's process.

mod copy;
pub(crate) mod scratch;
pub(crate) mod times;

use std::path::{Path, PathBuf};
use std::str::FromStr as _;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use quorate_runtime::protocol::sql::Facts;
use quorate_spec::sql::{Dialect, Statement, with_strict_names};
use serde_json::{Number, Value};
use sqlx::sqlite::{self, SqliteConnectOptions, SqliteConnection, SqliteValueRef};
use sqlx::{
    AssertSqlSafe, ConnectOptions as _, Connection as _, Decode, Error, Executor as _,
    SqlSafeStr as _, TypeInfo as _, ValueRef as _,
};

use super::connection::Target;
use super::progress::workspace;
use super::session::{
    Pending, Reach, Rows, Session, StatementResult, Values, bind, collect_rows, failure,
};
use super::value::{float, hex};
use crate::copy::zones::Clock;
use quorate_runtime::task::{AttemptIdentity, Failure};
use scratch::Scratch;

/// How long to wait for another connection's lock on the file.
const BUSY_MAX: Duration = Duration::from_secs(30);

/// Counts changes since the session began. `changes()` can refer to an earlier statement.
const CHANGES: &str = "SELECT total_changes()";

/// Lists the files of the database and of those attached to it. One in memory has an empty name.
const FILES: &str = "SELECT file FROM pragma_database_list WHERE file <> ''";

/// Returns the file of the database that was attached last.
const LAST_FILE: &str = "SELECT file FROM pragma_database_list ORDER BY seq DESC LIMIT 1";

/// Makes the long statements of this process fail.
static IS_INTERRUPTED: AtomicBool = AtomicBool::new(false);

/// How many steps of SQLite's virtual machine pass between two checks for an interruption.
const STEPS_PER_CHECK: i32 = 10_000;

pub(super) struct Sqlite(pub(super) SqliteConnection, Facts, Vec<Scratch>, Clock);

impl Session for Sqlite {
    /// Takes the write lock up front, so no writer can run between our read and our write.
    const BEGIN: &'static str = "BEGIN IMMEDIATE";

    async fn open(target: &Target, _: &AttemptIdentity, facts: Facts) -> Result<Self, Error> {
        let mut options = SqliteConnectOptions::from_str(&target.url)?;
        if !target.url.contains("mode=") {
            options = options.create_if_missing(true);
        }
        // The driver's flag for memory would also keep attached files and exports in memory.
        if options.get_filename().to_string_lossy().starts_with("file:sqlx-in-memory-") {
            options = options.in_memory(false).shared_cache(false).filename(":memory:");
        } else if ["mode=rw", "mode=ro"]
            .iter()
            .any(|it| target.url.split(['?', '&']).any(|x| x == *it))
            && !options.get_filename().exists()
        {
            let missing = format!("file {} not found", options.get_filename().display());
            return Err(Error::Configuration(missing.into()));
        }
        let clock = target.timezone.as_deref().map(|it| Clock::named(it, true)).unwrap_or_default();
        let own = clock.clone();
        let options = options.collation(times::COLLATION, move |a, b| times::compare(&own, a, b));
        let options = options.busy_timeout(BUSY_MAX).disable_statement_logging();
        let mut connection = options.connect().await?;
        let may_continue = || !IS_INTERRUPTED.load(Ordering::Relaxed);
        connection.lock_handle().await?.set_progress_handler(STEPS_PER_CHECK, may_continue);
        let scratch = facts.refuses_scratch.then(|| Scratch::watch(options.get_filename()));
        Ok(Self(connection, facts, Vec::from_iter(scratch.flatten()), clock))
    }

    fn check_kept(&self) -> Result<(), Failure> {
        self.2.iter().try_for_each(Scratch::check)
    }

    async fn claims(&mut self, _key: &str) -> Result<bool, Error> {
        Ok(true)
    }

    async fn end_claimant(&mut self, _key: &str, _reach: Reach) -> Result<(), Error> {
        IS_INTERRUPTED.store(true, Ordering::Relaxed);
        Ok(())
    }

    fn dialect(&self) -> Dialect {
        Dialect::Sqlite
    }

    async fn once_table(&mut self) -> Result<String, Error> {
        Ok("main.quorate_once".to_owned())
    }

    fn name(&self) -> String {
        "SQLite transaction".to_owned()
    }

    async fn pending(&mut self, writes: bool) -> Result<Pending, Error> {
        let files = sqlx::query_scalar::<_, String>(FILES).fetch_all(&mut self.0).await?;
        // A file in the workspace is discarded with an attempt that does not succeed.
        let own = workspace();
        let lasts =
            |file: &String| own.as_ref().is_none_or(|own| !Path::new(file).starts_with(own));
        Ok(if writes && files.iter().any(lasts) {
            Pending::Changes(None)
        } else {
            Pending::Nothing
        })
    }

    async fn command(&mut self, sql: &str) -> Result<(), Failure> {
        let done = self.0.execute(AssertSqlSafe(sql)).await;
        done.map(drop).map_err(|error| failure(&error))
    }

    async fn ping(&mut self) -> Result<(), Error> {
        self.0.ping().await
    }

    async fn run_limited(
        &mut self,
        statement: &Statement,
        values: &Values,
        _in_transaction: bool,
        max_rows: Option<usize>,
    ) -> Result<StatementResult, Failure> {
        let is_export = statement.word(0) == "vacuum" && statement.has(&["into"]);
        let known = (is_export && self.1.refuses_scratch).then(scratch::own_files);
        let (before, sql) = (self.changes().await?, self.checked_text(statement, values).await?);
        // After DDL, the same text can have other columns, so the statement is not cached.
        let query = sqlx::query::<sqlite::Sqlite>(AssertSqlSafe(sql)).persistent(false);
        let found = self.0.fetch_many(bind(query, statement, values, Number::is_f64));
        let answer =
            collect_rows::<sqlite::Sqlite>(found, Rows::new(self.1, max_rows), |_| 0, read).await?;
        self.follow(statement, known).await?;
        let affected = self.changes().await?.saturating_sub(before);
        Ok(StatementResult { affected, ..answer })
    }

    async fn close(self) -> Result<(), Error> {
        self.0.close().await
    }
}

impl Sqlite {
    /// Follows the work into the file that a statement has attached, or has added to the `known` ones.
    async fn follow(
        &mut self,
        statement: &Statement,
        known: Option<Vec<PathBuf>>,
    ) -> Result<(), Failure> {
        let file = if let Some(known) = known {
            scratch::own_files().into_iter().find(|file| !known.contains(file))
        } else if statement.word(0) == "attach" && self.1.refuses_scratch {
            let last = sqlx::query_scalar::<_, String>(LAST_FILE).fetch_one(&mut self.0).await;
            match last.map_err(|error| failure(&error))? {
                in_memory if in_memory.is_empty() => return Ok(()),
                file => Some(file.into()),
            }
        } else {
            return Ok(());
        };
        match file.and_then(|file| Some((Scratch::watch(&file)?, file))) {
            // Later statements may delete the rows that they have moved there.
            Some((found, file)) if found.is_empty() || statement.word(0) == "vacuum" => {
                return Err(scratch::lost(&file));
            }
            Some((found, _)) => self.2.push(found),
            // The work reaches a file that lasts, so the others may be scratch space.
            None => self.2.clear(),
        }
        Ok(())
    }

    /// Returns the SQL of a statement, unless SQLite would read a misspelled name as a string.
    ///
    /// SQLite has a setting for this, but it would also break the views that a database has.
    async fn checked_text(
        &mut self,
        statement: &Statement,
        values: &Values,
    ) -> Result<String, Failure> {
        let sql = times::text(statement, values);
        let Some(strict) = with_strict_names(&sql, self.1.has_strict_names) else { return Ok(sql) };
        // A cached statement would not see a change of the schema.
        self.0.clear_cached_statements().await.map_err(|error| failure(&error))?;
        let mut prepare = async |sql: &str| {
            self.0.prepare(AssertSqlSafe(sql.to_owned()).into_sql_str()).await.map(drop)
        };
        match prepare(&strict).await {
            Err(error) if prepare(&sql).await.is_ok() => Err(Failure::invalid(format!(
                "{}; double quotes are for names, so correct the name, or put a string in single \
                 quotes",
                failure(&error).message()
            ))),
            Ok(()) | Err(_) => Ok(sql),
        }
    }

    async fn changes(&mut self) -> Result<u64, Failure> {
        let changes = sqlx::query_scalar::<_, i64>(CHANGES).fetch_one(&mut self.0).await;
        changes.map(i64::unsigned_abs).map_err(|error| failure(&error))
    }
}

fn read(raw: SqliteValueRef<'_>) -> Result<Value, sqlx::error::BoxDynError> {
    fn as_<'r, T: Decode<'r, sqlite::Sqlite>>(
        raw: SqliteValueRef<'r>,
    ) -> Result<T, sqlx::error::BoxDynError> {
        T::decode(raw)
    }
    if raw.is_null() {
        return Ok(Value::Null);
    }
    let kind = raw.type_info().name().to_owned();
    Ok(match kind.as_str() {
        "INTEGER" => as_::<i64>(raw)?.into(),
        "REAL" => float(as_::<f64>(raw)?),
        "BLOB" => hex(as_::<&[u8]>(raw)?),
        _ => as_::<&str>(raw)?.into(),
    })
}
