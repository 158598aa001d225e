//! PostgreSQL.

use std::str::FromStr as _;

use serde_json::{Value, json};
use sqlx::postgres::{
    PgColumn, PgConnectOptions, PgConnection, PgQueryResult, PgTypeInfo, PgTypeKind,
};
use sqlx::{
    AssertSqlSafe, Column as _, ConnectOptions as _, Connection as _, Either, Error, Executor as _,
    SqlSafeStr as _, Statement as _, TypeInfo as _, ValueRef as _,
};

use super::super::child::{AttemptIdentity, Failure};
use super::session::{Session, StatementResult, Values, collect_rows, failure, text};
use super::value::{self, decimal, float, format_timestamp, hex};

/// Sets session variables that let triggers distinguish an older attempt from a newer one.
const TELL: &str = "SELECT set_config('quorate.fencing_token', $1, false), \
     set_config('quorate.idempotency_key', $2, false)";

/// Makes the server check every second that the client is still connected, even during a query, and
/// detect a dead host within 30 s. Unknown settings are skipped; the first needs version 14.
const WATCH: &str = "SELECT set_config(name, value, false) FROM pg_settings JOIN (VALUES \
     ('client_connection_check_interval', '1000'), ('tcp_keepalives_idle', '10'), \
     ('tcp_keepalives_interval', '5'), ('tcp_keepalives_count', '3')) \
     AS wanted (name, value) USING (name)";

const CLAIM: &str = "SELECT pg_try_advisory_lock(hashtextextended($1, 0))";

/// `pg_locks` shows a 64-bit advisory lock key as two 32-bit halves.
const END: &str = "SELECT pg_terminate_backend(pid) FROM pg_locks \
     WHERE locktype = 'advisory' AND objsubid = 1 AND pid <> pg_backend_pid() \
     AND database = (SELECT oid FROM pg_database WHERE datname = current_database()) \
     AND (classid::bigint << 32 | objid::bigint) = hashtextextended($1, 0)";

/// Checks whether the lock holder is running [`WORK`].
const HANDED_OVER: &str = "SELECT count(*) FROM pg_locks JOIN pg_stat_activity USING (pid) \
     WHERE locktype = 'advisory' AND objsubid = 1 AND state = 'active' \
     AND query LIKE 'DO $quorate$%' \
     AND database = (SELECT oid FROM pg_database WHERE datname = current_database()) \
     AND (classid::bigint << 32 | objid::bigint) = hashtextextended($1, 0)";

/// Stores the input for [`WORK`], and turns off the check that the client is still connected.
const GIVE: &str = "SELECT set_config('quorate.work', $1, false), \
     (SELECT set_config(name, '0', false) \
     FROM pg_settings WHERE name = 'client_connection_check_interval')";

/// Runs the stored statements and records completion. This is one message outside a transaction, so
/// the server commits it before it can notice that the client is gone.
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
    INSERT INTO quorate_once (task, fencing_token, outputs) VALUES (
        current_setting('quorate.idempotency_key'),
        current_setting('quorate.fencing_token')::bigint,
        quorate_affected
    );
END $quorate$";

/// Returns a type's name for use in a cast. Without the -1 modifier, `character` would mean
/// `character(1)`.
const TYPE: &str = "SELECT format_type($1::bigint::oid, -1)";

pub(super) struct Postgres(PgConnection);

impl Session for Postgres {
    const BEGIN: &'static str = "BEGIN";

    async fn open(url: &str, identity: &AttemptIdentity) -> Result<Self, Error> {
        let options = PgConnectOptions::from_str(url)?
            .application_name(&format!("quorate {}", identity.key))
            .disable_statement_logging();
        let mut connection = options.connect().await?;
        sqlx::query(TELL)
            .bind(&identity.token)
            .bind(&identity.key)
            .execute(&mut connection)
            .await?;
        // The server rejects the setting on platforms that do not support the check.
        let _ = sqlx::query(WATCH).execute(&mut connection).await;
        Ok(Self(connection))
    }

    async fn claims(&mut self, key: &str) -> Result<bool, Error> {
        sqlx::query_scalar(CLAIM).bind(key).fetch_one(&mut self.0).await
    }

    async fn end_claimant(&mut self, key: &str) -> Result<(), Error> {
        sqlx::query(END).bind(key).execute(&mut self.0).await.map(drop)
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
        let (mut given, mut works) = (Vec::new(), Vec::new());
        for statement in statements {
            let (plain, names) = text(statement, |at| format!("${}", at + 1));
            let Ok(StatementInfo { types, columns }) = self.outline(plain).await else {
                return Ok(false);
            };
            // A void function still returns one column, of type void.
            if columns.iter().any(|column| form(column.type_info()) != Some(WireFormat::Nothing)) {
                return Ok(false);
            }
            let before = given.len();
            let cast = |at: usize| format!("($1)[{}]::{}", before + at + 1, types[at]);
            works.push(json!({"text": text(statement, cast).0, "counts": columns.is_empty()}));
            given.extend(literals(&names, &types, values));
        }
        let work = json!({"statements": works, "values": given}).to_string();
        let work = sqlx::query(GIVE).bind(work).execute(&mut self.0);
        work.await.map_err(|error| failure(&error))?;
        let done = sqlx::raw_sql(WORK).execute(&mut self.0).await;
        done.map(|_| true).map_err(|error| failure(&error))
    }

    async fn run<P: AsRef<str>>(
        &mut self,
        statement: &[P],
        values: &Values,
    ) -> Result<StatementResult, Failure> {
        let (plain, names) = text(statement, |at| format!("${}", at + 1));
        let StatementInfo { types, columns } =
            self.outline(plain).await.map_err(|error| failure(&error))?;
        check(&columns)?;
        // Bind values as text and cast them, so that the server parses them like literals.
        let cast = |at: usize| format!("${}::text::{}", at + 1, types[at]);
        let (cast, _) = text(statement, cast);
        let mut query = sqlx::query(AssertSqlSafe(cast));
        for value in literals(&names, &types, values) {
            query = query.bind(value);
        }
        collect_rows::<sqlx::Postgres>(&mut self.0, query, PgQueryResult::rows_affected, |raw| {
            let form = form(&raw.type_info()).ok_or("unsupported type")?;
            let bytes = raw.as_bytes().map_err(|error| error.to_string())?;
            read(&form, bytes).ok_or_else(|| "the value does not match its type".to_owned())
        })
        .await
        .map(|answer| match answer.rows.len() {
            0 => answer,
            // PostgreSQL also counts returned rows as affected.
            _ => StatementResult { affected: 0, ..answer },
        })
    }

    async fn close(self) -> Result<(), Error> {
        self.0.close().await
    }
}

/// The server's description of a statement.
struct StatementInfo {
    /// The parameter types, named as in a cast.
    types: Vec<String>,
    columns: Vec<PgColumn>,
}

impl Postgres {
    async fn outline(&mut self, statement: String) -> Result<StatementInfo, Error> {
        let prepared = self.0.prepare(AssertSqlSafe(statement).into_sql_str()).await?;
        let mut types = Vec::new();
        if let Some(Either::Left(found)) = prepared.parameters() {
            for found in found {
                let oid = found.oid().map_or(0, |oid| i64::from(oid.0));
                types.push(sqlx::query_scalar(TYPE).bind(oid).fetch_one(&mut self.0).await?);
            }
        }
        Ok(StatementInfo { types, columns: prepared.columns().to_vec() })
    }
}

/// Returns a statement's values in PostgreSQL's text format.
fn literals<'v>(
    names: &'v [&str],
    types: &'v [String],
    values: &'v Values,
) -> impl Iterator<Item = Option<String>> + use<'v> {
    let typed = names.iter().zip(types);
    typed.map(|(name, kind)| values.get(*name).and_then(|value| literal(value, kind)))
}

/// Returns a value in PostgreSQL's text format, or `None` for null.
fn literal(value: &Value, kind: &str) -> Option<String> {
    if value.is_null() {
        return None;
    }
    let text = value.as_str().map_or_else(|| value.to_string(), str::to_owned);
    if !kind.ends_with("[]") {
        return Some(text);
    }
    // Convert a JSON array to an array literal. Any other string may already be such a literal.
    let Ok(Value::Array(items)) = serde_json::from_str(&text) else { return Some(text) };
    let items = items.iter().map(|item| {
        if item.is_null() {
            return "NULL".to_owned();
        }
        let text = item.as_str().map_or_else(|| item.to_string(), str::to_owned);
        format!("\"{}\"", text.replace('\\', r"\\").replace('"', "\\\""))
    });
    Some(format!("{{{}}}", items.collect::<Vec<_>>().join(",")))
}

/// The wire format of a value.
#[derive(Debug, PartialEq)]
enum WireFormat {
    Bool,
    Int,
    Float,
    Numeric,
    Text,
    Json,
    /// JSON preceded by a version byte.
    Jsonb,
    Date,
    DateTime,
    Instant,
    Time,
    Uuid,
    Bytes,
    Nothing,
    List(Box<Self>),
}

fn form(kind: &PgTypeInfo) -> Option<WireFormat> {
    match kind.kind() {
        PgTypeKind::Domain(of) => return form(of),
        PgTypeKind::Array(of) => return form(of).map(|of| WireFormat::List(Box::new(of))),
        PgTypeKind::Enum(_) => return Some(WireFormat::Text),
        PgTypeKind::Composite(_) | PgTypeKind::Range(_) => return None,
        PgTypeKind::Simple | PgTypeKind::Pseudo => {}
    }
    Some(match kind.name() {
        "BOOL" => WireFormat::Bool,
        "INT2" | "INT4" | "INT8" => WireFormat::Int,
        "FLOAT4" | "FLOAT8" => WireFormat::Float,
        "NUMERIC" => WireFormat::Numeric,
        "TEXT" | "VARCHAR" | "CHAR" | "NAME" | "UNKNOWN" | "citext" => WireFormat::Text,
        "JSON" => WireFormat::Json,
        "JSONB" => WireFormat::Jsonb,
        "DATE" => WireFormat::Date,
        "TIMESTAMP" => WireFormat::DateTime,
        "TIMESTAMPTZ" => WireFormat::Instant,
        "TIME" => WireFormat::Time,
        "UUID" => WireFormat::Uuid,
        "BYTEA" => WireFormat::Bytes,
        "VOID" => WireFormat::Nothing,
        _ => return None,
    })
}

/// Rejects unsupported column types before the statement runs.
fn check(columns: &[PgColumn]) -> Result<(), Failure> {
    let unknown = columns.iter().find(|column| form(column.type_info()).is_none());
    unknown.map_or(Ok(()), |column| {
        let (name, kind) = (column.name(), column.type_info().name());
        Err(Failure::permanent(format!(
            "column {name:?} has unsupported type {kind}; cast it with {name}::text"
        )))
    })
}

fn read(form: &WireFormat, bytes: &[u8]) -> Option<Value> {
    let number = || -> Option<i64> {
        Some(match bytes.len() {
            2 => i16::from_be_bytes(bytes.try_into().ok()?).into(),
            4 => i32::from_be_bytes(bytes.try_into().ok()?).into(),
            _ => i64::from_be_bytes(bytes.try_into().ok()?),
        })
    };
    let text = || str::from_utf8(bytes).ok();
    Some(match form {
        WireFormat::Bool => (bytes == [1]).into(),
        WireFormat::Int => number()?.into(),
        WireFormat::Float => match bytes.try_into().map(f32::from_be_bytes) {
            // Convert through the decimal form, so that 0.1 does not become 0.10000000149011612.
            Ok(single) => float(single.to_string().parse().ok()?),
            Err(_) => float(f64::from_be_bytes(bytes.try_into().ok()?)),
        },
        WireFormat::Numeric => decimal(&numeric(bytes)?),
        WireFormat::Text => text()?.into(),
        WireFormat::Json => serde_json::from_str(text()?).ok()?,
        WireFormat::Jsonb => serde_json::from_slice(bytes.get(1..)?).ok()?,
        WireFormat::Date => match number()? {
            // The extreme values stand for positive and negative infinity.
            days if days.unsigned_abs() >= i32::MAX.unsigned_abs().into() => infinity(days),
            days => format_timestamp(days * 86_400_000_000, value::TimestampFormat::Date)?,
        },
        WireFormat::DateTime | WireFormat::Instant => match (number()?, form) {
            (micros @ (i64::MIN | i64::MAX), _) => infinity(micros),
            (micros, WireFormat::Instant) => {
                format_timestamp(micros, value::TimestampFormat::Instant)?
            }
            (micros, _) => format_timestamp(micros, value::TimestampFormat::DateTime)?,
        },
        WireFormat::Time => {
            let since_midnight = format_timestamp(number()?, value::TimestampFormat::DateTime)?;
            since_midnight.as_str()?.split_once('T')?.1.into()
        }
        WireFormat::Uuid => uuid::Uuid::from_slice(bytes).ok()?.to_string().into(),
        WireFormat::Bytes => hex(bytes),
        WireFormat::Nothing => Value::Null,
        WireFormat::List(of) => list(of, bytes)?,
    })
}

fn infinity(sign: i64) -> Value {
    if sign < 0 { "-infinity".into() } else { "infinity".into() }
}

/// Consumes a big-endian `i32` from the front.
fn take(bytes: &mut &[u8]) -> Option<i32> {
    let (number, rest) = bytes.split_first_chunk()?;
    *bytes = rest;
    Some(i32::from_be_bytes(*number))
}

/// Decodes an array: the dimension count, a has-nulls flag, the element type, the length and lower
/// bound of each dimension, and then the elements.
fn list(of: &WireFormat, mut bytes: &[u8]) -> Option<Value> {
    let dimensions = take(&mut bytes)?;
    take(&mut bytes)?;
    take(&mut bytes)?;
    let mut lengths = Vec::new();
    for _ in 0..dimensions {
        lengths.push(usize::try_from(take(&mut bytes)?).ok()?);
        take(&mut bytes)?;
    }
    let mut items = Vec::new();
    while !bytes.is_empty() {
        let Ok(length) = usize::try_from(take(&mut bytes)?) else {
            items.push(Value::Null);
            continue;
        };
        let (item, rest) = bytes.split_at_checked(length)?;
        bytes = rest;
        items.push(read(of, item)?);
    }
    // Nest the elements, starting with the innermost dimension.
    for length in lengths.into_iter().skip(1).rev() {
        items = items.chunks(length.max(1)).map(|row| row.to_vec().into()).collect();
    }
    Some(items.into())
}

/// Decodes a `numeric`: the digit count, the weight of the first digit, the sign, the display
/// scale, and then the base-10,000 digits.
fn numeric(bytes: &[u8]) -> Option<String> {
    let mut words = bytes.chunks_exact(2).map(|word| i16::from_be_bytes([word[0], word[1]]));
    let (_, power, sign, decimals) = (words.next()?, words.next()?, words.next()?, words.next()?);
    let sign = match u16::from_be_bytes(sign.to_be_bytes()) {
        0 => "",
        0x4000 => "-",
        0xC000 => return Some("NaN".to_owned()),
        0xD000 => return Some("Infinity".to_owned()),
        _ => return Some("-Infinity".to_owned()),
    };
    let digits: Vec<i16> = words.collect();
    let digit = |power_of: i32| {
        let at = usize::try_from(i32::from(power) - power_of).ok();
        at.and_then(|at| digits.get(at)).copied().unwrap_or(0)
    };
    let whole: String =
        (0..=i32::from(power)).rev().map(|at| format!("{:04}", digit(at))).collect();
    let whole = whole.trim_start_matches('0');
    let whole = if whole.is_empty() { "0" } else { whole };
    let decimals = usize::try_from(decimals).ok()?;
    if decimals == 0 {
        return Some(format!("{sign}{whole}"));
    }
    let groups = i32::try_from(decimals.div_ceil(4)).ok()?;
    let mut rest: String = (1..=groups).map(|at| format!("{:04}", digit(-at))).collect();
    rest.truncate(decimals);
    Some(format!("{sign}{whole}.{rest}"))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn of_words(words: &[i16]) -> String {
        let bytes: Vec<u8> = words.iter().flat_map(|word| word.to_be_bytes()).collect();
        numeric(&bytes).unwrap()
    }

    #[test]
    fn numbers_keep_their_digits() {
        assert_eq!(of_words(&[2, 0, 0, 2, 249, 5000]), "249.50");
        assert_eq!(of_words(&[1, 1, 0, 0, 12]), "120000");
        assert_eq!(of_words(&[1, -2, 0x4000, 8, 1]), "-0.00000001");
        assert_eq!(of_words(&[0, 0, 0, 0]), "0");
        assert_eq!(of_words(&[2, 1, 0, 3, 1, 2]), "10002.000");
    }

    #[test]
    fn encodes_lists_as_array_literals() {
        let list = json!(["a", "b \"c\"", null, 3]);
        assert_eq!(literal(&list, "text[]").unwrap(), r#"{"a","b \"c\"",NULL,"3"}"#);
        assert_eq!(literal(&json!("[1, 2]"), "integer[]").unwrap(), r#"{"1","2"}"#);
        assert_eq!(literal(&json!("{1,2}"), "integer[]").unwrap(), "{1,2}");
        assert_eq!(literal(&json!("[1, 2]"), "jsonb").unwrap(), "[1, 2]");
        assert_eq!(literal(&Value::Null, "text"), None);
    }
}
