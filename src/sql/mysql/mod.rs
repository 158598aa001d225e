//! MySQL and MariaDB.

pub(super) mod copy;
pub(super) mod session;

use std::fmt::Write as _;
use std::str::FromStr as _;

use quorate_runtime::protocol::sql::Facts;
use quorate_spec::sql::{Dialect, SERVER_ZONE, Statement};
use serde_json::{Number, Value};
use sqlx::mysql::{self, MySqlConnectOptions, MySqlConnection, MySqlQueryResult, MySqlValueRef};
use sqlx::{
    AssertSqlSafe, ConnectOptions as _, Connection as _, Decode, Error, Executor as _, Row as _,
    SqlSafeStr as _, Statement as _, Type, TypeInfo as _, ValueRef as _,
};

use self::session::Marks;
use super::ability::{Abilities, Channel as _, optional};
use super::connection::Target;
use super::literal::inline;
use super::notice;
use super::session::{
    Pending, Reach, Rows, Session, StatementResult, Values, bind, collect_rows, error_number,
    failure, text,
};
use super::transaction::changes_rows;
use super::value::{decimal, float, hex};
use quorate_runtime::task::{AttemptIdentity, Failure};

/// Some servers can prepare only queries.
const CAN_PREPARE: &str = "SET @quorate_probe = ?";

/// Shows how the server reads a backslash. In a character set such as GBK, the character before it
/// would swallow it.
const BACKSLASH: &str = r"SELECT HEX('€\\n')";

/// MySQL supports compound statements only in stored programs.
const HAS_BLOCKS: &str = "SELECT CAST(VERSION() LIKE '%MariaDB%' AS SIGNED)";

pub(super) const ONCE_TABLE: &str =
    "SELECT CONCAT('`', REPLACE(DATABASE(), '`', '``'), '`.quorate_once')";

/// Error numbers for a statement that cannot be prepared, such as `CREATE PROCEDURE`, and for one
/// that is empty because it is a comment for a later version.
const NOT_PREPARED: [u16; 2] = [1295, 1065];

/// The maximum number of digits after the point in a `DECIMAL`.
const SCALE_MAX: usize = 30;

pub(super) struct MySql {
    pub(super) connection: MySqlConnection,
    marks: Marks,
    /// Whether the server has prepared statements. Otherwise values are sent as literals.
    pub(super) can_prepare: bool,
    /// Whether work can be handed over to the server.
    has_blocks: bool,
    /// Whether the session's time zone, in which the server sends a `TIMESTAMP`, is UTC.
    is_utc: bool,
    facts: Facts,
    /// The last warnings. MariaDB repeats them after a statement that uses no table.
    warnings: Vec<(String, String)>,
    /// The number of statements in a handed-over block, which saves the first warning of each.
    handed_over: usize,
}

impl Session for MySql {
    /// Unlike `START TRANSACTION`, this still applies after DDL or a procedure has committed, and
    /// it keeps the locks of `LOCK TABLES`.
    const BEGIN: &'static str = "SET autocommit = 0";

    async fn open(
        target: &Target,
        identity: &AttemptIdentity,
        facts: Facts,
    ) -> Result<Self, Error> {
        // Keep the server's SQL mode, in which `||` may not mean concatenation.
        let mut options = MySqlConnectOptions::from_str(&target.url)?
            .pipes_as_concat(false)
            .timezone(None)
            .set_names(false)
            .no_engine_substitution(false)
            .disable_statement_logging();
        if let Some(pem) = target.pem("ssl-ca")? {
            options = options.ssl_ca_from_pem(pem);
        }
        if let (Some(cert), Some(key)) = (target.pem("ssl-cert")?, target.pem("ssl-key")?) {
            options = options.ssl_client_cert_from_pem(cert).ssl_client_key_from_pem(key);
        }
        let mut connection = options.connect().await?;
        configure(&mut connection, target).await?;
        let marks = Marks::new(&mut connection, identity).await?;
        // The error for an unknown command has the code of a broken connection.
        let can_prepare = marks.abilities.has_transactions
            && match sqlx::query(CAN_PREPARE).bind(1).execute(&mut connection).await {
                Err(Error::Database(_)) => false,
                done => done.map(|_| true)?,
            };
        let has_blocks = optional(connection.holds(HAS_BLOCKS).await)? == Some(true);
        let is_utc = match target.timezone.as_deref() {
            None | Some(SERVER_ZONE) => is_utc(&mut connection).await?,
            Some(zone) => zone == "UTC",
        };
        let has_blocks = has_blocks && can_prepare;
        Ok(Self {
            connection,
            marks,
            can_prepare,
            has_blocks,
            is_utc,
            facts,
            warnings: Vec::new(),
            handed_over: 0,
        })
    }

    fn abilities(&self) -> Abilities {
        self.marks.abilities
    }

    async fn claims(&mut self, _key: &str) -> Result<bool, Error> {
        Ok(self.marks.claims(&mut self.connection).await? && self.tagged().await?.is_empty())
    }

    async fn end_claimant(&mut self, _key: &str, reach: Reach) -> Result<(), Error> {
        for id in self.tagged().await? {
            session::kill(&mut self.connection, id, reach).await?;
        }
        self.marks.end(&mut self.connection, reach).await
    }

    async fn is_handed_over(&mut self, _key: &str) -> Result<bool, Error> {
        Ok(self.has_blocks && self.marks.is_handed_over(&mut self.connection).await?)
    }

    fn dialect(&self) -> Dialect {
        self.marks.dialect
    }

    async fn once_table(&mut self) -> Result<String, Error> {
        self.connection.ask(ONCE_TABLE).await?.ok_or(Error::RowNotFound)
    }

    fn name(&self) -> String {
        self.marks.name()
    }

    async fn pending(&mut self, writes: bool) -> Result<Pending, Error> {
        Ok(session::pending(&mut self.connection, writes).await)
    }

    async fn command(&mut self, sql: &str) -> Result<(), Failure> {
        let done = self.connection.execute(AssertSqlSafe(sql)).await;
        done.map(drop).map_err(|error| failure(&error))
    }

    async fn ping(&mut self) -> Result<(), Error> {
        self.connection.ping().await
    }

    async fn prepare_hand_over(
        &mut self,
        statements: &[Statement],
        values: &Values,
        table: &str,
    ) -> Result<Option<String>, Failure> {
        if !self.has_blocks {
            return Ok(None);
        }
        for (at, statement) in statements.iter().enumerate() {
            let sql = sql(statement, values);
            let prepared = self.connection.prepare(AssertSqlSafe(sql.clone()).into_sql_str()).await;
            // MariaDB describes no columns for `RETURNING`.
            let returns = statement.has(&["returning"]);
            if returns || !prepared.is_ok_and(|prepared| prepared.columns().is_empty()) {
                return Ok(None);
            }
            let set = Statement::of(&[&format!("SET @quorate_statement_{at} = "), "text", ""]);
            self.run(&set, &Values::from([("text".to_owned(), sql.into())]), false).await?;
        }
        for (at, name) in values.keys().enumerate() {
            let set = Statement::of(&[&format!("SET @quorate_value_{at} = "), name, ""]);
            self.run(&set, values, false).await?;
        }
        self.command(Self::BEGIN).await?;
        self.handed_over = statements.len();
        Ok(Some(block(statements, values, table)))
    }

    async fn run_limited(
        &mut self,
        statement: &Statement,
        values: &Values,
        _in_transaction: bool,
        max_rows: Option<usize>,
    ) -> Result<StatementResult, Failure> {
        let (sql, is_text) =
            self.prepare(statement, values).await.map_err(|error| failure(&error))?;
        let format = Format { is_text, is_utc: self.is_utc };
        let found = if is_text {
            self.connection.fetch_many(AssertSqlSafe(sql))
        } else {
            let query = sqlx::query::<mysql::MySql>(AssertSqlSafe(sql));
            self.connection
                .fetch_many(bind(query, statement, values, |number| scale(number).is_none()))
        };
        let affected = MySqlQueryResult::rows_affected;
        let rows = Rows::new(self.facts, max_rows);
        let mut answer =
            collect_rows::<mysql::MySql>(found, rows, affected, |raw| read(raw, format)).await?;
        if changes_rows(statement) {
            // With `RETURNING`, MariaDB sends the changed rows instead of their number.
            answer.affected = answer.affected.max(answer.count() as u64);
        }
        if statement.word(0) == "set" && statement.has(&["time_zone", "@@time_zone"]) {
            self.is_utc = is_utc(&mut self.connection).await.map_err(|error| failure(&error))?;
        }
        Ok(answer)
    }

    async fn log_warnings(&mut self) {
        let saved =
            (0..self.handed_over).map(|at| format!("SELECT '', 0, @quorate_warning_{at}; "));
        let query = AssertSqlSafe(saved.collect::<String>() + "SHOW WARNINGS");
        // The statement's result is known, so a failure here must not change it.
        let rows = self.connection.fetch_all(query).await.unwrap_or_default();
        let warnings = rows.iter().filter_map(|row| {
            let text =
                |at: usize| row.try_get_unchecked::<&[u8], _>(at).ok().map(String::from_utf8_lossy);
            Some((text(0)?.into_owned(), text(2)?.into_owned()))
        });
        let mut warnings: Vec<_> = warnings.filter(|(level, _)| level != "Error").collect();
        warnings.dedup();
        if warnings != self.warnings {
            for (level, text) in &warnings {
                notice::log(if level == "Note" { "server notice" } else { "server warning" }, text);
            }
        }
        self.warnings = warnings;
    }

    async fn close(self) -> Result<(), Error> {
        self.connection.close().await
    }
}

impl MySql {
    /// Returns the SQL to execute, and whether it is complete text that must not be prepared.
    pub(super) async fn prepare(
        &mut self,
        statement: &Statement,
        values: &Values,
    ) -> Result<(String, bool), Error> {
        let tag = self.marks.tag().unwrap_or_default();
        if self.can_prepare {
            // A prepared statement keeps using the database that was selected when it was prepared.
            self.connection.clear_cached_statements().await?;
            let sql = tag.clone() + &sql(statement, values);
            match self.connection.prepare(AssertSqlSafe(sql.clone()).into_sql_str()).await {
                Ok(_) => return Ok((sql, false)),
                Err(error) if error_number(&error).is_some_and(|it| NOT_PREPARED.contains(&it)) => {
                }
                Err(error) => return Err(error),
            }
        }
        let [escaped, plain] = [Dialect::MySql, Dialect::MySqlWithoutEscapes]
            .map(|it| tag.clone() + &uncommented(statement, inline(statement, values, it)));
        if escaped == plain {
            return Ok((plain, true));
        }
        // An earlier statement may have changed the SQL mode or the character set.
        match self.connection.ask(BACKSLASH).await?.map(|hex| hex.to_uppercase()).as_deref() {
            Some("E282AC5C6E") => Ok((escaped, true)),
            Some("E282AC5C5C6E") => Ok((plain, true)),
            _ => Err(Error::InvalidArgument(
                "cannot quote a parameter that contains a backslash; keep the session's character \
                 set at UTF-8"
                    .to_owned(),
            )),
        }
    }

    /// Returns the sessions that run a statement of this task, on a server without locks.
    async fn tagged(&mut self) -> Result<Vec<u64>, Error> {
        let Some(tag) = self.marks.tag() else { return Ok(Vec::new()) };
        let rows = optional(self.connection.fetch_all("SHOW FULL PROCESSLIST").await)?;
        let ids = rows.iter().flatten().filter_map(|row| {
            let text = |name: &str| row.try_get_unchecked::<&str, _>(name).ok();
            // Some servers keep showing the last statement of an idle session.
            let is_ours = text("Info")?.starts_with(&tag) && text("Command")? != "Sleep";
            text("Id").filter(|_| is_ours)?.parse().ok()
        });
        Ok(ids.collect())
    }
}

/// Sets the character set and the time zone. The server may refuse only the defaults.
async fn configure(connection: &mut MySqlConnection, target: &Target) -> Result<(), Error> {
    let quoted = |text: String| format!("'{}'", text.replace('\\', r"\\").replace('\'', "''"));
    let [charset, collation, zone] =
        ["charset", "collation", "timezone"].map(|name| target.option(name).map(quoted));
    let collate = collation.as_ref().map(|name| format!(" COLLATE {name}")).unwrap_or_default();
    let names = format!("SET NAMES {}{collate}", charset.as_deref().unwrap_or("'utf8mb4'"));
    let time = format!("SET time_zone = {}", zone.as_deref().unwrap_or("'+00:00'"));
    let time = (zone.is_some() || target.timezone.is_none()).then_some((time, zone.is_some()));
    for (set, is_asked) in [(names, charset.or(collation).is_some())].into_iter().chain(time) {
        let done = connection.ask(&set).await;
        if is_asked { done.map(drop) } else { optional(done).map(drop) }?;
    }
    Ok(())
}

async fn is_utc(connection: &mut MySqlConnection) -> Result<bool, Error> {
    Ok(matches!(connection.probe("SELECT @@time_zone").await?.as_deref(), Some("+00:00" | "UTC")))
}

/// Returns the text that the server receives for a statement.
pub(super) fn sql(statement: &Statement, values: &Values) -> String {
    let sql = text(statement, |_, name| {
        let number = values.get(name).and_then(Value::as_number).filter(|number| !number.is_i64());
        // As a literal, such a number would be an exact decimal and not a double.
        let scale = number.and_then(scale);
        scale.map_or_else(|| "?".to_owned(), |scale| format!(" CAST(? AS DECIMAL(65, {scale}))"))
    });
    uncommented(statement, sql)
}

/// The client removes a leading `--comment`, which the server accepts only with a space.
fn uncommented(statement: &Statement, mut sql: String) -> String {
    if sql[..statement.leading_bytes].contains("--") {
        sql.drain(..statement.leading_bytes);
    }
    sql
}

/// Returns the number of digits after the point, or `None` if the number needs an exponent.
pub(super) fn scale(number: &Number) -> Option<usize> {
    let text = number.to_string();
    let scale = text.split_once('.').map_or(0, |(_, fraction)| fraction.len());
    (!text.contains('e') && scale <= SCALE_MAX).then_some(scale)
}

/// Builds a block that runs the statements and records completion. The statements and their values
/// are already in session variables. The block is one message, so the server commits it before it
/// can notice that the client is gone.
fn block(statements: &[Statement], values: &Values, table: &str) -> String {
    let mut block =
        "BEGIN NOT ATOMIC DECLARE quorate_changed, quorate_affected BIGINT DEFAULT 0; ".to_owned();
    let variable = |name: &str| {
        let at = values.keys().take_while(|known| *known != name).count();
        format!("@quorate_value_{at}")
    };
    for (at, statement) in statements.iter().enumerate() {
        let variables: Vec<String> = statement.names().map(variable).collect();
        let using = if variables.is_empty() { "" } else { " USING " };
        let _ = write!(
            block,
            "PREPARE quorate FROM @quorate_statement_{at}; EXECUTE quorate{using}{}; \
             GET DIAGNOSTICS quorate_changed = ROW_COUNT, @quorate_warnings = NUMBER; \
             IF @quorate_warnings > 0 THEN \
             GET DIAGNOSTICS CONDITION 1 @quorate_warning_{at} = MESSAGE_TEXT; END IF; \
             SET quorate_affected = quorate_affected + GREATEST(quorate_changed, 0); ",
            variables.join(", ")
        );
    }
    let _ = write!(
        block,
        "INSERT INTO {table} (task, fencing_token, outputs) VALUES \
         (@quorate_idempotency_key, @quorate_fencing_token, quorate_affected); COMMIT; END",
    );
    block
}

/// How the server encodes the values of a result.
#[derive(Clone, Copy)]
struct Format {
    /// The text protocol, used for statements that cannot be prepared.
    is_text: bool,
    is_utc: bool,
}

fn read(raw: MySqlValueRef<'_>, format: Format) -> Result<Value, sqlx::error::BoxDynError> {
    fn as_<'r, T: Decode<'r, mysql::MySql>>(
        raw: MySqlValueRef<'r>,
    ) -> Result<T, sqlx::error::BoxDynError> {
        T::decode(raw)
    }
    // `is_null` would also be true for the date 0000-00-00.
    let Ok(bytes) = as_::<&[u8]>(raw.clone()) else { return Ok(Value::Null) };
    let info = raw.type_info().into_owned();
    Ok(match info.name() {
        "BIT" | "YEAR" => as_::<u64>(raw)?.into(),
        _ if <u64 as Type<mysql::MySql>>::compatible(&info) => as_::<u64>(raw)?.into(),
        // BOOLEAN is TINYINT(1), so it can hold values other than 0 and 1.
        "BOOLEAN" | "TINYINT" | "SMALLINT" | "MEDIUMINT" | "INT" | "BIGINT" => {
            as_::<i64>(raw)?.into()
        }
        // Convert through the decimal form, so that 0.1 does not become 0.10000000149011612.
        "FLOAT" => float(as_::<f32>(raw)?.to_string().parse()?),
        "DOUBLE" => float(as_::<f64>(raw)?),
        "DECIMAL" => decimal(as_::<&str>(raw)?),
        "JSON" => quorate_expression::parse_json(as_::<&str>(raw)?)?,
        kind @ ("DATE" | "DATETIME" | "TIMESTAMP" | "TIME") => {
            let time = if format.is_text {
                str::from_utf8(bytes)?.replacen(' ', "T", 1)
            } else {
                time(kind, bytes).ok_or("invalid date or time value")?
            };
            let zone = if kind == "TIMESTAMP" && format.is_utc { "Z" } else { "" };
            (time + zone).into()
        }
        _ if <str as Type<mysql::MySql>>::compatible(&info) => as_::<&str>(raw)?.into(),
        // Many functions return text as a binary string. Keep it if it cannot be taken for hex.
        _ => {
            let is_binary = |char: char| char.is_control() && !char.is_ascii_whitespace();
            let text = str::from_utf8(bytes).ok();
            let text = text.filter(|text| !text.contains(is_binary) && !text.starts_with("\\x"));
            text.map_or_else(|| hex(bytes), Value::from)
        }
    })
}

/// Decodes a binary date or time: a length byte, then the fields, with trailing zeros omitted.
pub(super) fn time(kind: &str, bytes: &[u8]) -> Option<String> {
    let mut parts = [0_u8; 13];
    let given = bytes.get(1..)?;
    parts.get_mut(..given.len())?.copy_from_slice(given);
    let word =
        |at: usize| u32::from_le_bytes([parts[at], parts[at + 1], parts[at + 2], parts[at + 3]]);
    let fraction = |micros: u32| match micros {
        0 => String::new(),
        micros => format!(".{micros:06}"),
    };
    if kind == "TIME" {
        let [sign, .., hours, minutes, seconds] = parts[..8] else { return None };
        let hours = u64::from(word(1)) * 24 + u64::from(hours);
        let sign = if sign == 0 { "" } else { "-" };
        return Some(format!("{sign}{hours:02}:{minutes:02}:{seconds:02}{}", fraction(word(8))));
    }
    let [low, high, month, day, hours, minutes, seconds] = parts[..7] else { return None };
    let date = format!("{:04}-{month:02}-{day:02}", u16::from_le_bytes([low, high]));
    Some(match kind {
        "DATE" => date,
        _ => format!("{date}T{hours:02}:{minutes:02}:{seconds:02}{}", fraction(word(7))),
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn formats_dates_and_times_as_iso_strings() {
        let time = |kind, bytes: &[u8]| time(kind, bytes).unwrap();
        assert_eq!(time("DATE", &[4, 0xEA, 7, 11, 23]), "2026-11-23");
        assert_eq!(time("DATETIME", &[4, 0xEA, 7, 11, 23]), "2026-11-23T00:00:00");
        let fraction = [11, 0xEA, 7, 11, 23, 9, 8, 7, 0x90, 0xD0, 3, 0];
        assert_eq!(time("TIMESTAMP", &fraction), "2026-11-23T09:08:07.250000");
        assert_eq!(time("TIME", &[8, 1, 1, 0, 0, 0, 2, 3, 4]), "-26:03:04");
        assert_eq!(time("TIME", &[0]), "00:00:00");
    }
}
