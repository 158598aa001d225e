//! MySQL and MariaDB.

use std::fmt::Write as _;
use std::str::FromStr as _;

use serde_json::Value;
use sqlx::mysql::{
    self, MySqlConnectOptions, MySqlConnection, MySqlDatabaseError, MySqlQueryResult, MySqlValueRef,
};
use sqlx::{
    AssertSqlSafe, ConnectOptions as _, Connection as _, Decode, Error, Executor as _,
    SqlSafeStr as _, Statement as _, TypeInfo as _, ValueRef as _,
};

use super::super::child::{AttemptIdentity, Failure};
use super::session::{Session, StatementResult, Values, bind, collect_rows, failure, text};
use super::value::{decimal, float, hex};

/// Sets session variables that let triggers distinguish an older attempt from a newer one.
const TELL: &str = "SET @quorate_fencing_token = ?, @quorate_idempotency_key = ?";

/// A lock name is limited to 64 characters, which is the length of a SHA-256 hash in hex.
const CLAIM: &str = "SELECT CAST(GET_LOCK(SHA2(?, 256), 0) AS SIGNED)";

const CLAIMANT: &str = "SELECT CAST(IS_USED_LOCK(SHA2(?, 256)) AS SIGNED)";

/// Checks whether the lock holder is running a handed-over block. Such a block shows as `Query`,
/// while single statements show as `Execute`.
const HANDED_OVER: &str = "SELECT COUNT(*) FROM information_schema.processlist \
     WHERE id = IS_USED_LOCK(SHA2(?, 256)) AND command = 'Query'";

/// MySQL supports compound statements only in stored programs.
const HAS_BLOCKS: &str = "SELECT CAST(VERSION() LIKE '%MariaDB%' AS SIGNED)";

/// Error number for a statement that cannot be prepared, such as `CREATE PROCEDURE`.
const NOT_PREPARED: u16 = 1295;

/// Error number for killing a session that has already ended.
const NO_SUCH_THREAD: u16 = 1094;

pub(super) struct MySql(MySqlConnection);

impl Session for MySql {
    const BEGIN: &'static str = "START TRANSACTION";

    async fn open(url: &str, identity: &AttemptIdentity) -> Result<Self, Error> {
        // Keep the server's SQL mode, in which `||` may not mean concatenation.
        let options = MySqlConnectOptions::from_str(url)?
            .pipes_as_concat(false)
            .no_engine_substitution(false)
            .disable_statement_logging();
        let mut connection = options.connect().await?;
        let token: Option<i64> = identity.token.parse().ok();
        sqlx::query(TELL).bind(token).bind(&identity.key).execute(&mut connection).await?;
        Ok(Self(connection))
    }

    async fn claims(&mut self, key: &str) -> Result<bool, Error> {
        let claimed = sqlx::query_scalar::<_, Option<i64>>(CLAIM).bind(key);
        claimed.fetch_one(&mut self.0).await.map(|claimed| claimed == Some(1))
    }

    async fn end_claimant(&mut self, key: &str) -> Result<(), Error> {
        let claimant = sqlx::query_scalar::<_, Option<i64>>(CLAIMANT).bind(key);
        let Some(thread) = claimant.fetch_one(&mut self.0).await? else { return Ok(()) };
        let killed = sqlx::raw_sql(AssertSqlSafe(format!("KILL {thread}"))).execute(&mut self.0);
        match killed.await {
            Err(error) if number(&error) == Some(NO_SUCH_THREAD) => Ok(()),
            killed => killed.map(drop),
        }
    }

    async fn is_handed_over(&mut self, key: &str) -> Result<bool, Error> {
        let at_work = sqlx::query_scalar::<_, i64>(HANDED_OVER).bind(key).fetch_one(&mut self.0);
        at_work.await.map(|sessions| sessions > 0)
    }

    async fn hand_over(
        &mut self,
        statements: &[Vec<String>],
        values: &Values,
    ) -> Result<bool, Failure> {
        let has_blocks = sqlx::query_scalar::<_, i64>(HAS_BLOCKS).fetch_one(&mut self.0).await;
        if has_blocks.map_err(|error| failure(&error))? == 0 {
            return Ok(false);
        }
        for (at, statement) in statements.iter().enumerate() {
            let (text, _) = text(statement, |_| "?".to_owned());
            let prepared = self.0.prepare(AssertSqlSafe(text.clone()).into_sql_str()).await;
            if !prepared.is_ok_and(|prepared| prepared.columns().is_empty()) {
                return Ok(false);
            }
            let text = Values::from([("text".to_owned(), text.into())]);
            self.run(&[&*format!("SET @quorate_statement_{at} = "), "text", ""], &text).await?;
        }
        for (at, name) in values.keys().enumerate() {
            self.run(&[&*format!("SET @quorate_value_{at} = "), name, ""], values).await?;
        }
        let done =
            sqlx::raw_sql(AssertSqlSafe(block(statements, values))).execute(&mut self.0).await;
        done.map(|_| true).map_err(|error| failure(&error))
    }

    async fn run<P: AsRef<str>>(
        &mut self,
        statement: &[P],
        values: &Values,
    ) -> Result<StatementResult, Failure> {
        let (text, names) = text(statement, |_| "?".to_owned());
        let prepared = self.0.prepare(AssertSqlSafe(text.clone()).into_sql_str()).await;
        if prepared.is_err_and(|error| number(&error) == Some(NOT_PREPARED)) {
            let done = sqlx::raw_sql(AssertSqlSafe(text)).execute(&mut self.0).await;
            let affected = done.map_err(|error| failure(&error))?.rows_affected();
            return Ok(StatementResult { rows: Vec::new(), affected });
        }
        let query = bind(sqlx::query::<mysql::MySql>(AssertSqlSafe(text)), &names, values);
        collect_rows::<mysql::MySql>(&mut self.0, query, MySqlQueryResult::rows_affected, |raw| {
            read(raw).map_err(|error| error.to_string())
        })
        .await
    }

    async fn close(self) -> Result<(), Error> {
        self.0.close().await
    }
}

/// Builds a block that runs the statements and records completion. The statements and their values
/// are already in session variables. The block is one message, so the server commits it before it
/// can notice that the client is gone.
fn block(statements: &[Vec<String>], values: &Values) -> String {
    let mut block = "BEGIN NOT ATOMIC DECLARE quorate_changed, quorate_affected BIGINT DEFAULT 0; \
         START TRANSACTION; "
        .to_owned();
    // An unknown name maps to the index past the last variable, which is unset and so NULL.
    let variable = |name: &&str| {
        let at = values.keys().take_while(|known| known != name).count();
        format!("@quorate_value_{at}")
    };
    for (at, statement) in statements.iter().enumerate() {
        let (_, names) = text(statement, |_| String::new());
        let variables: Vec<String> = names.iter().map(variable).collect();
        let using = if names.is_empty() { "" } else { " USING " };
        let _ = write!(
            block,
            "PREPARE quorate FROM @quorate_statement_{at}; EXECUTE quorate{using}{}; \
             GET DIAGNOSTICS quorate_changed = ROW_COUNT; \
             SET quorate_affected = quorate_affected + GREATEST(quorate_changed, 0); ",
            variables.join(", ")
        );
    }
    block.push_str(
        "INSERT INTO quorate_once (task, fencing_token, outputs) VALUES \
         (@quorate_idempotency_key, @quorate_fencing_token, quorate_affected); COMMIT; END",
    );
    block
}

/// Returns the server's error number.
fn number(error: &Error) -> Option<u16> {
    let error = error.as_database_error()?.try_downcast_ref::<MySqlDatabaseError>()?;
    Some(error.number())
}

fn read(raw: MySqlValueRef<'_>) -> Result<Value, sqlx::error::BoxDynError> {
    fn as_<'r, T: Decode<'r, mysql::MySql>>(
        raw: MySqlValueRef<'r>,
    ) -> Result<T, sqlx::error::BoxDynError> {
        T::decode(raw)
    }
    let kind = raw.type_info().name().to_owned();
    Ok(match kind.as_str() {
        // BOOLEAN is TINYINT(1), so it can hold values other than 0 and 1.
        "BOOLEAN" | "TINYINT" | "SMALLINT" | "MEDIUMINT" | "INT" | "BIGINT" => {
            as_::<i64>(raw)?.into()
        }
        "TINYINT UNSIGNED" | "SMALLINT UNSIGNED" | "MEDIUMINT UNSIGNED" | "INT UNSIGNED"
        | "BIGINT UNSIGNED" | "YEAR" => as_::<u64>(raw)?.into(),
        // Convert through the decimal form, so that 0.1 does not become 0.10000000149011612.
        "FLOAT" => float(as_::<f32>(raw)?.to_string().parse()?),
        "DOUBLE" => float(as_::<f64>(raw)?),
        "DECIMAL" => decimal(as_::<&str>(raw)?),
        "JSON" => serde_json::from_slice(as_::<&[u8]>(raw)?)?,
        "DATE" | "DATETIME" | "TIMESTAMP" | "TIME" => {
            let bytes = as_::<&[u8]>(raw)?;
            time(&kind, bytes).ok_or("invalid date or time value")?.into()
        }
        // Text with a binary collation has the same type name as binary data.
        _ => {
            let bytes = as_::<&[u8]>(raw)?;
            str::from_utf8(bytes).map_or_else(|_| hex(bytes), Value::from)
        }
    })
}

/// Decodes a binary date or time: a length byte, then the fields, with trailing zeros omitted.
fn time(kind: &str, bytes: &[u8]) -> Option<String> {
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
    let zone = if kind == "TIMESTAMP" { "Z" } else { "" };
    Some(match kind {
        "DATE" => date,
        _ => format!("{date}T{hours:02}:{minutes:02}:{seconds:02}{}{zone}", fraction(word(7))),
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
        assert_eq!(time("TIMESTAMP", &fraction), "2026-11-23T09:08:07.250000Z");
        assert_eq!(time("TIME", &[8, 1, 1, 0, 0, 0, 2, 3, 4]), "-26:03:04");
        assert_eq!(time("TIME", &[0]), "00:00:00");
    }
}
