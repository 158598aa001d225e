//! The interface that each database driver implements, and code shared by the drivers.

use std::collections::BTreeMap;

use futures_util::TryStreamExt as _;
use futures_util::stream::BoxStream;
use quorate_runtime::protocol::sql::Facts;
use quorate_spec::sql::{Dialect, Statement};
use serde::{Deserialize, Serialize};
use serde_json::{Map, Number, Value};
use sqlx::error::BoxDynError;
use sqlx::mysql::MySqlDatabaseError;
use sqlx::query::Query;
use sqlx::{Column, ColumnIndex, Database, Either, Encode, Error, Row as _, Type, TypeInfo as _};

use super::ability::Abilities;
use super::connection::Target;
use super::jdbc::Exception;
use super::notice;
use quorate_runtime::task::{AttemptIdentity, Failure, log_line};

/// Approximate size limit for the rows of one statement, which are held in memory. A larger result
/// belongs in a file.
const ROWS_BYTES_MAX: usize = 4 * 1024 * 1024;

/// Statement parameters by name.
pub(super) type Values = BTreeMap<String, Value>;

/// The result of a statement.
#[derive(Debug, Default)]
pub(super) struct StatementResult {
    pub(super) rows: Vec<Map<String, Value>>,
    /// The columns of the first row.
    pub(super) columns: Vec<Heading>,
    /// Rows that were changed.
    pub(super) affected: u64,
    /// Rows that were only counted: those beyond `max_rows`, or beyond the size limit in a sensor.
    pub(super) dropped: usize,
}

/// A column of a result.
#[derive(Debug)]
pub(super) struct Heading {
    pub(super) name: String,
    /// The driver's name for the type, in upper case.
    pub(super) kind: String,
}

impl StatementResult {
    pub(super) fn of_changes(affected: u64) -> Self {
        Self { affected, ..Self::default() }
    }

    /// Returns the number of rows that the server sent.
    pub(super) fn count(&self) -> usize {
        self.rows.len() + self.dropped
    }
}

/// How much of another session to end.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Reach {
    /// Its client gets an error, unless the statement has finished.
    Statement,
    Session,
}

/// The content of an open transaction.
pub(super) enum Pending {
    /// Its commit would change nothing that outlives the attempt.
    Nothing,
    /// With a receipt, if the server can tell later whether it committed.
    Changes(Option<Receipt>),
}

/// Identifies a PostgreSQL transaction.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct Receipt {
    pub(super) transaction: i64,
    /// Changes with a crash or a failover, after which another transaction can have the same id.
    pub(super) incarnation: Option<String>,
}

/// Cancels the running statement of a session.
pub(super) type Canceller = Box<dyn Fn()>;

/// A session with a database.
pub(super) trait Session: Sized {
    /// Begins a transaction.
    const BEGIN: &'static str;

    /// Connects and identifies the attempt to the server.
    async fn open(target: &Target, told: &AttemptIdentity, facts: Facts) -> Result<Self, Error>;

    /// Returns the features that the server showed when the session was opened.
    fn abilities(&self) -> Abilities {
        Abilities::ALL
    }

    /// Returns a way to cancel a statement without a second session, if the driver has one.
    fn canceller(&self) -> Option<Canceller> {
        None
    }

    /// Tries to take the task's lock for the rest of this session. Returns `false` if another
    /// session holds it.
    async fn claims(&mut self, key: &str) -> Result<bool, Error>;

    /// Interrupts the session that holds the task's lock, whatever it is doing.
    async fn end_claimant(&mut self, key: &str, reach: Reach) -> Result<(), Error>;

    /// Returns the name under which users see the session.
    fn name(&self) -> String;

    /// Checks that the connection works.
    async fn ping(&mut self) -> Result<(), Error>;

    /// Describes the open transaction, just before its commit. `writes` says that its statements
    /// are not just queries.
    async fn pending(&mut self, writes: bool) -> Result<Pending, Error>;

    /// Returns whether a transaction was committed, or `None` if the server will never know.
    async fn is_committed(&mut self, _receipt: &Receipt) -> Result<Option<bool>, Failure> {
        Ok(None)
    }

    /// Returns whether a statement is known to run code that commits or rolls back.
    async fn controls_transaction(&mut self, _statement: &Statement) -> bool {
        false
    }

    /// Returns whether the last statement failed only because it ran in a transaction.
    fn has_refused_transaction(&self) -> bool {
        false
    }

    /// Returns whether the session that holds the task's lock is running handed-over work.
    async fn is_handed_over(&mut self, _key: &str) -> Result<bool, Error> {
        Ok(false)
    }

    /// Returns the rules by which the server reads SQL.
    fn dialect(&self) -> Dialect;

    /// Returns a name for the table of completion records that stays valid if a statement selects
    /// another schema.
    async fn once_table(&mut self) -> Result<String, Error>;

    /// Returns a command with which the server runs all statements, records completion and commits.
    /// It is one message, so it completes even if the client disconnects.
    ///
    /// Returns `None` if that is impossible. Returned rows need a client to fetch them, and each
    /// statement must be preparable before the earlier ones have run.
    async fn prepare_hand_over(
        &mut self,
        _statements: &[Statement],
        _values: &Values,
        _table: &str,
    ) -> Result<Option<String>, Failure> {
        Ok(None)
    }

    /// Runs a statement with its values bound.
    async fn run(
        &mut self,
        statement: &Statement,
        values: &Values,
        in_transaction: bool,
    ) -> Result<StatementResult, Failure> {
        self.run_limited(statement, values, in_transaction, None).await
    }

    /// Like [`Self::run`], but only counts the rows beyond `max_rows`.
    async fn run_limited(
        &mut self,
        statement: &Statement,
        values: &Values,
        in_transaction: bool,
        max_rows: Option<usize>,
    ) -> Result<StatementResult, Failure>;

    /// Logs the warnings of the last statement, if the server sends them only on request.
    async fn log_warnings(&mut self) {}

    /// Fails if the committed changes disappear when the task ends.
    fn check_kept(&self) -> Result<(), Failure> {
        Ok(())
    }

    /// Runs one of the worker's own statements, which has no parameters.
    async fn command(&mut self, sql: &str) -> Result<(), Failure>;

    /// Closes the connection gracefully.
    async fn close(self) -> Result<(), Error>;
}

/// Returns the SQL text of a statement. `placeholder` gets the position and name of each parameter.
pub(super) fn text(statement: &Statement, placeholder: impl Fn(usize, &str) -> String) -> String {
    let pieces = statement.pieces.iter().enumerate();
    pieces
        .map(|(at, piece)| if at % 2 == 0 { piece.clone() } else { placeholder(at / 2, piece) })
        .collect()
}

/// Binds a statement's values by their JSON type. Arrays and objects are bound as JSON strings.
/// A number that is not an `i64` is bound as a string too, unless `is_float` accepts it.
pub(super) fn bind<'q, D: Database>(
    mut query: Query<'q, D, D::Arguments>,
    statement: &Statement,
    values: &Values,
    is_float: impl Fn(&Number) -> bool,
) -> Query<'q, D, D::Arguments>
where
    for<'t> Option<i64>: Encode<'t, D> + Type<D>,
    for<'t> f64: Encode<'t, D> + Type<D>,
    for<'t> String: Encode<'t, D> + Type<D>,
{
    for name in statement.names() {
        query = match values.get(name).unwrap_or(&Value::Null) {
            Value::Null => query.bind(None::<i64>),
            Value::Bool(flag) => query.bind(Some(i64::from(*flag))),
            Value::String(text) => query.bind(text.clone()),
            Value::Number(number) => match (number.as_i64(), number.as_f64()) {
                (Some(whole), _) => query.bind(Some(whole)),
                (None, Some(float)) if is_float(number) => query.bind(float),
                (None, _) => query.bind(number.to_string()),
            },
            tree @ (Value::Array(_) | Value::Object(_)) => query.bind(tree.to_string()),
        };
    }
    query
}

/// The end of a statement, or one of its rows.
type Fetched<D> = Either<<D as Database>::QueryResult, <D as Database>::Row>;

/// Collects the result of a query.
pub(super) async fn collect_rows<D: Database>(
    mut found: BoxStream<'_, Result<Fetched<D>, Error>>,
    mut rows: Rows,
    affected: impl Fn(&D::QueryResult) -> u64,
    value: impl Fn(D::ValueRef<'_>) -> Result<Value, BoxDynError>,
) -> Result<StatementResult, Failure>
where
    usize: ColumnIndex<D::Row>,
    str: Type<D>,
{
    while let Some(found) = found.try_next().await.map_err(|error| failure(&error))? {
        let row = match found {
            Either::Left(done) => {
                rows.result.affected += affected(&done);
                continue;
            }
            Either::Right(row) => row,
        };
        let names: Vec<&str> = row.columns().iter().map(Column::name).collect();
        let cells = names.iter().enumerate().map(|(at, name)| {
            let raw = row.try_get_raw(at).map_err(|error| failure(&error))?;
            value(raw).map_err(|reason| {
                Failure::permanent(format!("cannot read column {name:?}: {reason}"))
            })
        });
        // MySQL's driver calls text with a collation such as `utf8mb4_bin` binary.
        let kinds = row.columns().iter().map(Column::type_info);
        let kinds =
            kinds.map(|it| if <str as Type<D>>::compatible(it) { "TEXT" } else { it.name() });
        rows.add(&names, kinds, cells)?;
    }
    Ok(rows.result)
}

/// Collects rows up to the size limit.
pub(super) struct Rows {
    pub(super) result: StatementResult,
    bytes: usize,
    facts: Facts,
    max_rows: Option<usize>,
}

impl Rows {
    pub(super) fn new(facts: Facts, max_rows: Option<usize>) -> Self {
        Self { result: StatementResult::default(), bytes: 0, facts, max_rows }
    }

    pub(super) fn add<'k>(
        &mut self,
        names: &[&str],
        kinds: impl Iterator<Item = &'k str>,
        cells: impl Iterator<Item = Result<Value, Failure>>,
    ) -> Result<(), Failure> {
        if self.result.columns.is_empty() {
            let heading =
                |(name, kind): (&str, &str)| Heading { name: name.into(), kind: kind.into() };
            self.result.columns = names.iter().copied().zip(kinds).map(heading).collect();
        }
        if self.bytes > ROWS_BYTES_MAX || Some(self.result.rows.len()) == self.max_rows {
            self.result.dropped += 1;
            return Ok(());
        }
        let mut fields = Map::new();
        for (&name, read) in names.iter().zip(cells) {
            let read = read?;
            let is_tree = read.is_array() || read.is_object();
            self.bytes +=
                if is_tree { read.to_string().len() } else { read.as_str().map_or(8, str::len) };
            self.bytes += name.len();
            if let Some(earlier) = fields.insert(name.to_owned(), read) {
                let alias = alias(names, &fields, name);
                if self.result.rows.is_empty() {
                    log_line(format_args!(
                        "warning: several columns are named {name:?}, so an earlier one is \
                         renamed to {alias:?}; add aliases"
                    ));
                }
                fields.insert(alias, earlier);
            }
        }
        self.result.rows.push(fields);
        if self.bytes > ROWS_BYTES_MAX && !self.facts.is_poll {
            return Err(too_many_rows());
        }
        Ok(())
    }
}

/// Returns the first name of the form `name_1` that no other column has.
fn alias(columns: &[&str], fields: &Map<String, Value>, name: &str) -> String {
    let mut aliases = (1..=columns.len()).map(|number| format!("{name}_{number}"));
    let is_free =
        |alias: &String| !fields.contains_key(alias) && !columns.contains(&alias.as_str());
    aliases.find(is_free).expect("there are more aliases than other columns")
}

pub(super) fn too_many_rows() -> Failure {
    Failure::permanent(format!(
        "the query result is larger than {} MiB; aggregate it in the query, set `max_rows`, or \
         export it to a file in a `run` task and keep the file as an artifact",
        ROWS_BYTES_MAX / 1024 / 1024
    ))
}

/// Classifies a database error.
pub(super) fn failure(error: &Error) -> Failure {
    let Some(found) = error.as_database_error() else {
        let may_pass = matches!(error, Error::Io(_) | Error::Protocol(_) | Error::WorkerCrashed);
        let message = error.to_string();
        return if may_pass { Failure::transient(message) } else { Failure::permanent(message) };
    };
    let number = error_number(error);
    let (code, message) = (found.code().unwrap_or_default(), found.message());
    let failure = if is_transient(&code, number) {
        Failure::transient(message)
    } else if is_syntax_error(&code, number, message) {
        // MySQL quotes the rest of the statement, and only the last line is kept with the attempt.
        Failure::invalid(message.replace(['\n', '\r'], " "))
    } else {
        Failure::permanent(message)
    };
    failure.with_details(notice::details(found))
}

/// Returns the vendor's number for an error.
pub(super) fn error_number(error: &Error) -> Option<u16> {
    let error = error.as_database_error()?;
    let native = error.try_downcast_ref::<MySqlDatabaseError>().map(MySqlDatabaseError::number);
    native.or_else(|| error.try_downcast_ref::<Exception>()?.number.try_into().ok())
}

fn is_syntax_error(code: &str, number: Option<u16>, message: &str) -> bool {
    // SQLite has one code for most errors, and does not translate its messages.
    let in_sqlite = message.ends_with(": syntax error")
        || message.starts_with("unrecognized token")
        || message == "incomplete input";
    matches!(code, "42601" | "42001" | "42X01")
        || matches!(number, Some(1064 | 1149))
        || code == "1" && in_sqlite
}

/// Returns whether a database error is transient: a broken connection, too many connections, a lock
/// conflict or a server shutdown.
fn is_transient(code: &str, number: Option<u16>) -> bool {
    // MySQL reports a lock wait timeout with a generic SQLSTATE, so check its error number.
    const LOCK_WAIT_TIMEOUT: u16 = 1205;
    let of_moment = ["08", "40", "53", "57"].iter().any(|class| code.starts_with(class));
    // PostgreSQL's `lock_not_available`, and SQLite's SQLITE_BUSY and SQLITE_LOCKED including their
    // extended codes.
    let is_locked = code == "55P03"
        || code.len() < 5 && code.parse::<u32>().is_ok_and(|code| matches!(code & 0xff, 5 | 6));
    number == Some(LOCK_WAIT_TIMEOUT) || is_locked || code.len() == 5 && of_moment
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn builds_a_statement_with_placeholders() {
        let statement = Statement::of(&["a = ", "x", " and b = ", "y", " or ", "x", ""]);
        let text = text(&statement, |at, name| format!("{name}{at}"));
        assert_eq!(text, "a = x0 and b = y1 or x2");
    }

    #[test]
    fn classifies_transient_errors() {
        for code in ["08006", "40001", "40P01", "53300", "57P01", "55P03", "5", "517", "6"] {
            assert!(is_transient(code, None), "{code}");
        }
        for code in ["42601", "23505", "HY000", "1", "19", "2067", ""] {
            assert!(!is_transient(code, None), "{code}");
        }
        assert!(is_transient("HY000", Some(1205)) && !is_transient("HY000", Some(1364)));
    }
}
