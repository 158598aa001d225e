//! PostgreSQL.

pub(super) mod copy;
pub(crate) mod copy_types;
pub(super) mod session;
pub(super) mod value;

use std::collections::{BTreeMap, BTreeSet};
use std::str::FromStr as _;

use futures_util::{StreamExt as _, TryStreamExt as _};
use quorate_runtime::protocol::sql::Facts;
use quorate_spec::sql::{Dialect, Statement};
use serde_json::{Value, json};
use sqlx::postgres::{PgColumn, PgConnectOptions, PgConnection, PgQueryResult, PgStatement};
use sqlx::{
    AssertSqlSafe, Column as _, ConnectOptions as _, Connection as _, Either, Error, Executor as _,
    SqlSafeStr as _, Statement as _, TypeInfo as _, ValueRef as _,
};

use self::session::{Marks, has_code, string};
use self::value::{WireFormat, form, literal, read};
use super::ability::{Abilities, Channel as _};
use super::connection::Target;
use super::is_list_item;
use super::offsets::instant;
use super::session::{
    Pending, Reach, Receipt, Rows, Session, StatementResult, Values, collect_rows, failure, text,
};
use super::transaction::{Effect, changes_rows};
use quorate_runtime::task::{AttemptIdentity, Failure};

/// The error codes for a statement that a transaction cannot contain, and for a routine that commits
/// inside one.
pub(super) const NOT_IN_TRANSACTION: [&str; 2] = ["25001", "2D000"];

/// Stores the input for [`WORK`], and turns off the check that the client is still connected.
const GIVE: &str = "SELECT set_config('quorate.work', $1, true), \
     (SELECT set_config(name, '0', true) \
     FROM pg_settings WHERE name = 'client_connection_check_interval')";

/// Runs the stored statements and records completion. This is one message, so the server
/// commits before it can notice that the client is gone.
const WORK: &str = "DO $quorate$
DECLARE
    quorate_work CONSTANT jsonb := current_setting('quorate.work');
    quorate_values CONSTANT text[] := \
        ARRAY(SELECT jsonb_array_elements_text(quorate_work->'values'));
    quorate_statement jsonb;
    quorate_changed bigint;
    quorate_affected bigint := 0;
BEGIN
    FOR quorate_statement IN SELECT jsonb_array_elements(quorate_work->'statements') LOOP
        EXECUTE quorate_statement->>'text' USING quorate_values;
        GET DIAGNOSTICS quorate_changed = ROW_COUNT;
        IF (quorate_statement->>'counts')::boolean THEN
            quorate_affected := quorate_affected + quorate_changed;
        END IF;
    END LOOP;
    EXECUTE 'INSERT INTO ' || (quorate_work->>'table') || \
        ' (task, fencing_token, outputs) VALUES ($1, $2, $3)' USING
        current_setting('quorate.idempotency_key'),
        current_setting('quorate.fencing_token')::bigint,
        quorate_affected;
END $quorate$; COMMIT";

/// Returns a type's name for use in a cast. Without the -1 modifier, `character` would mean
/// `character(1)`.
const TYPE: &str = "SELECT format_type($1::bigint::oid, -1)";

/// The driver sets these when it connects, which overrides the URL's `options`.
const SET_BY_DRIVER: [&str; 2] = ["timezone", "datestyle"];

/// How many times a statement is prepared to find the types of its parameters.
pub(super) const PROBES_MAX: usize = 200;

pub(super) struct Postgres {
    pub(super) connection: PgConnection,
    marks: Marks,
    facts: Facts,
    has_refused_transaction: bool,
    /// Whether the author has chosen the session's time zone.
    names_zone: bool,
}

impl Session for Postgres {
    const BEGIN: &'static str = "BEGIN";

    async fn open(
        target: &Target,
        identity: &AttemptIdentity,
        facts: Facts,
    ) -> Result<Self, Error> {
        let mut options = PgConnectOptions::from_str(&target.url)?.disable_statement_logging();
        // PgBouncer rejects this setting at login.
        options = options.extra_float_digits(None);
        if options.get_application_name().is_none() {
            options = options.application_name(&format!("quorate {}", identity.key));
        }
        if let Some(pem) = target.pem("ssl-ca")? {
            options = options.ssl_root_cert_from_pem(pem);
        }
        if let (Some(cert), Some(key)) = (target.pem("ssl-cert")?, target.pem("ssl-key")?) {
            options = options.ssl_client_cert_from_pem(cert).ssl_client_key_from_pem(key);
        }
        let mut connection = options.connect().await?;
        for (name, value) in overridden(options.get_options().unwrap_or_default()) {
            let set = format!("SELECT set_config({}, {}, false)", string(&name), string(&value));
            connection.execute(AssertSqlSafe(set)).await?;
        }
        let application = options.get_application_name().unwrap_or_default();
        let marks = Marks::new(&mut connection, identity, application).await?;
        if !marks.is_pooled && !target.url.contains("extra_float_digits") {
            connection.accepts("SET extra_float_digits = 2").await?;
        }
        let names_zone = target.names_zone();
        Ok(Self { connection, marks, facts, has_refused_transaction: false, names_zone })
    }

    fn abilities(&self) -> Abilities {
        self.marks.abilities()
    }

    async fn claims(&mut self, _key: &str) -> Result<bool, Error> {
        self.marks.claims(&mut self.connection).await
    }

    async fn end_claimant(&mut self, _key: &str, reach: Reach) -> Result<(), Error> {
        self.marks.end(&mut self.connection, reach).await
    }

    async fn is_handed_over(&mut self, _key: &str) -> Result<bool, Error> {
        self.marks.is_handed_over(&mut self.connection).await
    }

    fn name(&self) -> String {
        self.marks.name()
    }

    async fn ping(&mut self) -> Result<(), Error> {
        self.connection.ping().await
    }

    async fn pending(&mut self, writes: bool) -> Result<Pending, Error> {
        self.marks.pending(&mut self.connection, writes).await
    }

    async fn is_committed(&mut self, receipt: &Receipt) -> Result<Option<bool>, Failure> {
        session::is_committed(&mut self.connection, receipt).await
    }

    async fn controls_transaction(&mut self, statement: &Statement) -> bool {
        session::controls_transaction(&mut self.connection, statement).await
    }

    fn has_refused_transaction(&self) -> bool {
        self.has_refused_transaction
    }

    async fn command(&mut self, sql: &str) -> Result<(), Failure> {
        self.forget_statements().await?;
        let done = self.connection.execute(AssertSqlSafe(sql)).await;
        done.map(drop).map_err(|error| failure(&error))
    }

    fn dialect(&self) -> Dialect {
        Dialect::Postgres
    }

    async fn once_table(&mut self) -> Result<String, Error> {
        session::once_table(&mut self.connection).await
    }

    async fn prepare_hand_over(
        &mut self,
        statements: &[Statement],
        values: &Values,
        table: &str,
    ) -> Result<Option<String>, Failure> {
        self.command(Self::BEGIN).await?;
        self.mark_transaction().await?;
        let (mut given, mut works) = (Vec::new(), Vec::new());
        for statement in statements {
            let Ok(StatementInfo { types, columns }) = self.outline(statement, values, true).await
            else {
                return self.command("ROLLBACK").await.map(|()| None);
            };
            // A void function still returns one column, of type void.
            if columns.iter().any(|column| form(column.type_info()) != Some(WireFormat::Nothing)) {
                return self.command("ROLLBACK").await.map(|()| None);
            }
            let before = given.len();
            let slot = |number: usize| format!("($1)[{}]", before + number);
            let (sql, literals) = cast(statement, &types, values, slot);
            works.push(
                json!({"text": sql, "counts": columns.is_empty() || changes_rows(statement)}),
            );
            given.extend(literals);
        }
        let work = json!({"statements": works, "values": given, "table": table}).to_string();
        let work = sqlx::query(GIVE).bind(work).execute(&mut self.connection);
        work.await.map_err(|error| failure(&error))?;
        Ok(Some(WORK.to_owned()))
    }

    async fn run_limited(
        &mut self,
        statement: &Statement,
        values: &Values,
        in_transaction: bool,
        max_rows: Option<usize>,
    ) -> Result<StatementResult, Failure> {
        let effect = Effect::of(statement, Dialect::Postgres);
        // The worker's own statements have no words.
        let is_plain =
            effect == Effect::Read || changes_rows(statement) || statement.words.is_empty();
        // Only a transaction keeps a pooler from sending each message to another server process.
        let needs_own = self.marks.is_pooled && !in_transaction;
        if needs_own {
            self.command(Self::BEGIN).await?;
        }
        let is_early = is_early(statement);
        if !is_early {
            self.mark_transaction().await?;
        }
        let outline = self.outline(statement, values, in_transaction || needs_own).await;
        let outline = outline.map_err(|error| failure(&error))?;
        if max_rows != Some(0) {
            check(&outline.columns)?;
        }
        let is_outside = needs_own && !is_plain;
        if is_outside {
            self.command("ROLLBACK").await?;
            if matches!(effect, Effect::Write | Effect::Indirect) {
                let told = self.connection.accepts(&self.marks.variables(false)).await;
                told.map_err(|error| failure(&error))?;
            }
        }
        let tag = self.marks.tag_unless(!is_early && !is_outside);
        let answer = self.fetch(statement, values, outline, tag, max_rows).await?;
        self.forget_statements().await?;
        if needs_own && is_plain {
            self.command("COMMIT").await?;
        }
        // PostgreSQL also reports a count for a query, which changes no rows.
        let is_query = answer.count() > 0 && !changes_rows(statement);
        Ok(if is_query { StatementResult { affected: 0, ..answer } } else { answer })
    }

    async fn close(self) -> Result<(), Error> {
        self.connection.close().await
    }
}

/// Returns whether a query before this statement would fix the transaction's snapshot too early.
pub(super) fn is_early(statement: &Statement) -> bool {
    ["set", "reset", "begin", "start", "lock"].contains(&statement.word(0))
}

/// Returns the number of the parameter in an error, which names it as `$2` in every language.
pub(super) fn named_parameter(message: &str) -> Option<usize> {
    message.rsplit_once('$')?.1.split(|char: char| !char.is_ascii_digit()).next()?.parse().ok()
}

/// Returns the settings in `options`, such as `-c timezone=CET`, that the driver overrides.
fn overridden(options: &str) -> Vec<(String, String)> {
    // Arguments are separated by spaces, unless the space follows a backslash.
    let options = options.replace("\\ ", "\0");
    let settings = options.split_whitespace().filter_map(|argument| {
        let setting = argument.trim_start_matches("--").trim_start_matches("-c");
        let (name, value) = setting.split_once('=')?;
        Some((name.to_ascii_lowercase(), value.replace('\0', " ")))
    });
    settings.filter(|(name, _)| SET_BY_DRIVER.contains(&name.as_str())).collect()
}

/// The server's description of a statement.
pub(super) struct StatementInfo {
    /// The type at each use of a parameter, named as in a cast.
    pub(super) types: Vec<String>,
    pub(super) columns: Vec<PgColumn>,
}

impl Postgres {
    /// Closes the prepared statements. After DDL or `SET search_path`, the same text can have other
    /// types, and a pooler would pass them on to its next client.
    pub(super) async fn forget_statements(&mut self) -> Result<(), Failure> {
        self.connection.clear_cached_statements().await.map_err(|error| failure(&error))
    }

    pub(super) async fn mark_transaction(&mut self) -> Result<(), Failure> {
        if self.marks.is_pooled {
            self.forget_statements().await?;
        }
        self.marks.mark_transaction(&mut self.connection).await.map_err(|error| failure(&error))
    }

    /// Executes a statement that the server has described, with `tag` in front of it.
    async fn fetch(
        &mut self,
        statement: &Statement,
        values: &Values,
        StatementInfo { types, columns }: StatementInfo,
        tag: String,
        max_rows: Option<usize>,
    ) -> Result<StatementResult, Failure> {
        let (sql, literals) = cast(statement, &types, values, |number| format!("${number}::text"));
        let sql = AssertSqlSafe(tag + &sql);
        let found = if self.marks.is_pooled && literals.is_empty() && columns.is_empty() {
            // The statement may end the transaction, after which nothing prepared can be closed.
            self.forget_statements().await?;
            self.connection.fetch_many(sql)
        } else {
            let query =
                literals.into_iter().fold(sqlx::query(sql), |query, literal| query.bind(literal));
            self.connection.fetch_many(query)
        };
        let is_refused = &mut self.has_refused_transaction;
        let found = found.inspect_err(|error| *is_refused = has_code(error, &NOT_IN_TRANSACTION));
        let affected = PgQueryResult::rows_affected;
        let rows = Rows::new(self.facts, max_rows);
        collect_rows::<sqlx::Postgres>(found.boxed(), rows, affected, |raw| {
            if raw.is_null() {
                return Ok(Value::Null);
            }
            let form = form(&raw.type_info()).ok_or("unsupported type")?;
            let value = read(&form, raw.as_bytes()?);
            Ok(value.ok_or("the value is out of range; cast it with ::text")?)
        })
        .await
    }

    /// Prepares a statement until its parameters have types. Also returns the number of each use.
    async fn search(
        &mut self,
        statement: &Statement,
        values: &Values,
        mut probe: Probe<'_>,
        in_transaction: bool,
    ) -> Result<(PgStatement, Vec<usize>), Error> {
        // The last statement that the server accepted, with its untyped uses.
        let (mut probes, mut accepted) = (0, None);
        loop {
            let numbers = probe.numbers();
            let sql = text(statement, |at, name| {
                if !probe.untyped.contains(&at) {
                    return format!(" ${}", numbers[at]);
                }
                let value = values.get(name);
                let kind = value.filter(|_| self.facts.keeps_types).and_then(literal_type);
                format!("(${}::{})", numbers[at], kind.unwrap_or_else(|| natural_type(value)))
            });
            probes += 1;
            match self.connection.prepare(AssertSqlSafe(sql).into_sql_str()).await {
                Ok(prepared) => accepted = Some((prepared, numbers, probe.untyped.clone())),
                Err(error) => {
                    let can_go_on = match accepted {
                        Some(_) => !failure(&error).is_transient(),
                        None => probes < PROBES_MAX && probe.adapt(&error, &numbers),
                    };
                    if !can_go_on || in_transaction && !self.marks.has_savepoints {
                        return Err(error);
                    }
                    if in_transaction {
                        self.connection.execute("ROLLBACK TO quorate_probe").await?;
                    }
                }
            }
            if let Some((prepared, numbers, untyped)) = &accepted {
                probe.untyped.clone_from(untyped);
                if !probe.try_own_type(prepared, numbers) {
                    return Ok((prepared.clone(), numbers.clone()));
                }
            }
        }
    }

    /// Asks the server to describe a statement.
    pub(super) async fn outline(
        &mut self,
        statement: &Statement,
        values: &Values,
        in_transaction: bool,
    ) -> Result<StatementInfo, Error> {
        let mut probe = Probe { names: statement.names().collect(), ..Probe::default() };
        // A probe that fails would abort the transaction.
        let has_savepoint = in_transaction && !probe.names.is_empty() && self.marks.has_savepoints;
        if has_savepoint {
            self.connection.execute("SAVEPOINT quorate_probe").await?;
        }
        if self.facts.keeps_types {
            let has_type = |name: &str| values.get(name).and_then(literal_type).is_some();
            let uses = statement.names().enumerate();
            probe.candidates = uses
                .filter(|(_, name)| has_type(name) && !is_list_item(name))
                .map(|(at, _)| at)
                .collect();
        }
        let (prepared, numbers) = self.search(statement, values, probe, in_transaction).await?;
        if has_savepoint {
            self.connection.execute("RELEASE quorate_probe").await?;
        }
        let found = prepared.parameters().and_then(Either::left).unwrap_or_default();
        let (mut types, mut known) = (Vec::new(), BTreeMap::<i64, String>::new());
        for (number, used) in numbers.into_iter().zip(statement.names()) {
            let found = found.get(number - 1).ok_or_else(|| {
                let message =
                    "PostgreSQL does not accept bind parameters in this kind of statement";
                Error::InvalidArgument(message.to_owned())
            })?;
            let oid = found.oid().map_or(0, |oid| i64::from(oid.0));
            let name = match known.get(&oid) {
                Some(name) => name.clone(),
                // Such a server only imitates PostgreSQL, and may lack its catalog.
                None if !self.marks.has_savepoints => match found.name() {
                    "CHAR" => "text".to_owned(),
                    name => name.to_lowercase(),
                },
                None => sqlx::query_scalar(TYPE).bind(oid).fetch_one(&mut self.connection).await?,
            };
            // A direct cast would drop the offset.
            let is_instant = self.names_zone && values.get(used).and_then(instant).is_some();
            let through =
                if is_instant && found.name() == "TIMESTAMP" { "timestamptz::" } else { "" };
            types.push(format!("{through}{name}"));
            known.insert(oid, name);
        }
        Ok(StatementInfo { types, columns: prepared.columns().to_vec() })
    }
}

/// A way to number the parameters of a statement so that the server can infer their types.
///
/// Each use of a name first gets its own number, because like a literal it may have a different
/// type in each place. That fails if the server must see that two uses are equal, as in `GROUP BY`.
#[derive(Default)]
struct Probe<'s> {
    /// The name at each use.
    names: Vec<&'s str>,
    /// The uses whose context implies no type, such as `:x IS NULL`.
    untyped: BTreeSet<usize>,
    /// Whether the uses of a name share a number.
    is_shared: bool,
    /// The uses of numbers and booleans that have not been tried with their own type.
    candidates: BTreeSet<usize>,
}

impl Probe<'_> {
    fn numbers(&self) -> Vec<usize> {
        let uses = self.names.iter().enumerate();
        number(uses.map(|(at, name)| {
            (name, self.untyped.contains(&at), if self.is_shared { 0 } else { at })
        }))
    }

    /// Gives its own type to the next candidate that the server took for text, as it does in
    /// `:a > :b`. Returns `false` if there is none.
    fn try_own_type(&mut self, prepared: &PgStatement, numbers: &[usize]) -> bool {
        let types = prepared.parameters().and_then(Either::left).unwrap_or_default();
        while let Some(at) = self.candidates.pop_first() {
            if types.get(numbers[at] - 1).is_some_and(|kind| kind.name() == "TEXT") {
                self.untyped.extend((0..numbers.len()).filter(|&it| numbers[it] == numbers[at]));
                return true;
            }
        }
        false
    }

    /// Changes the probe to avoid an error. Returns `false` if no change would help.
    fn adapt(&mut self, error: &Error, numbers: &[usize]) -> bool {
        const NEVER_TYPED: &str = "42P18";
        const TYPED_LATER: &str = "42P08";
        /// An expression is missing from `GROUP BY` or from the list of `SELECT DISTINCT`.
        const NOT_EQUAL: [&str; 2] = ["42803", "42P10"];
        /// Several operators or functions fit, as in `:a + :b`, or none has a type to work with.
        const AMBIGUOUS: [&str; 3] = ["42725", "42804", "42883"];
        let Some(error) = error.as_database_error() else { return false };
        let code = error.code().unwrap_or_default();
        if AMBIGUOUS.contains(&&*code) && !self.candidates.is_empty() {
            self.untyped.append(&mut self.candidates);
            return true;
        }
        if NOT_EQUAL.contains(&&*code) {
            return !self.names.is_empty() && !std::mem::replace(&mut self.is_shared, true);
        }
        if code != NEVER_TYPED && code != TYPED_LATER {
            return false;
        }
        let named = named_parameter(error.message());
        let uses = (0..numbers.len()).filter(|&at| Some(numbers[at]) == named);
        let before = self.untyped.len();
        self.untyped.extend(uses.take(if code == TYPED_LATER { 1 } else { usize::MAX }));
        self.untyped.len() > before
    }
}

/// Numbers the distinct keys from 1, and returns the number of each key.
fn number<K: Ord>(keys: impl Iterator<Item = K>) -> Vec<usize> {
    let mut known = BTreeMap::new();
    let numbers = keys.map(|key| {
        let next = known.len() + 1;
        *known.entry(key).or_insert(next)
    });
    numbers.collect()
}

/// Returns the type that PostgreSQL gives to a number or a boolean in the text of a statement.
fn literal_type(value: &Value) -> Option<&'static str> {
    match value.as_i64() {
        Some(whole) => Some(if i32::try_from(whole).is_ok() { "integer" } else { "bigint" }),
        None => (value.is_number() || value.is_boolean()).then(|| natural_type(Some(value))),
    }
}

/// Returns the type for a value whose context implies none.
fn natural_type(value: Option<&Value>) -> &'static str {
    match value {
        Some(Value::Bool(_)) => "boolean",
        Some(Value::Number(_)) => "numeric",
        Some(Value::Array(_) | Value::Object(_)) => "jsonb",
        Some(Value::String(_) | Value::Null) | None => "text",
    }
}

/// Returns a statement's SQL and its values. The values are sent as text and cast, so that the
/// server parses them like literals. Uses of a name that have the same type share one value.
pub(super) fn cast(
    statement: &Statement,
    types: &[String],
    values: &Values,
    slot: impl Fn(usize) -> String,
) -> (String, Vec<Option<String>>) {
    let numbers = number(statement.names().zip(types));
    let mut literals = Vec::new();
    for ((name, kind), &number) in statement.names().zip(types).zip(&numbers) {
        if number > literals.len() {
            literals.push(values.get(name).and_then(|value| literal(value, kind)));
        }
    }
    (text(statement, |at, _| format!("({}::{})", slot(numbers[at]), types[at])), literals)
}

/// Rejects unsupported column types before the statement runs.
fn check(columns: &[PgColumn]) -> Result<(), Failure> {
    let unknown = columns.iter().find(|column| form(column.type_info()).is_none());
    unknown.map_or(Ok(()), |column| {
        let (name, kind) = (column.name(), column.type_info().name());
        Err(Failure::invalid(format!(
            "column {name:?} has unsupported type {kind}; cast it with {name}::text"
        )))
    })
}
