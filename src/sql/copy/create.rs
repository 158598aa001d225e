//! Makes the missing table of a copy that has `create: true`.

use std::cell::Cell;

use quorate_runtime::task::{AttemptIdentity, Failure, log_line};
use quorate_spec::sql::Dialect;

use super::driver::Driver;
use super::fit::Type;
use super::pipe::{Fault, Outlet};
use super::profile::Profile;
use super::table::{Field, Table, quoted};
use super::zones::Zone;
use super::{Job, transfer};
use crate::identifier;

/// The server's default may lack some characters, or take `a`, `A` and `a ` for one key.
const EXACT_COLLATION: &str = "SELECT COALESCE(MAX(collation_name), 'utf8mb4_bin') \
     FROM information_schema.collations WHERE collation_name IN ('utf8mb4_nopad_bin', 'utf8mb4_0900_bin')";

/// Creates the table before the load's transaction begins, because MySQL would commit that.
pub(super) async fn table<S: Driver>(
    session: &mut S,
    Job { reading, load, .. }: &Job,
    identity: &AttemptIdentity,
) -> Result<(), Fault> {
    let dialect = session.dialect();
    let name = identifier::name(&load.table, dialect)?;
    match session.command(&format!("SELECT 1 FROM {name} WHERE 1 = 0")).await {
        Err(failure) if !failure.is_transient() => {}
        found => return Ok(found?),
    }
    if !dialect.is_native() {
        let message =
            "`create` needs PostgreSQL, MySQL, MariaDB or SQLite; create the table in a `sql` task";
        return Err(Failure::permanent(message).into());
    }
    let source = reading.open((load.columns.as_deref(), &[]), None, identity).await?;
    let (fields, count) = (source.fields.clone(), Cell::new(0));
    let mut profile = Profile::new(&fields);
    // The usual type may be too narrow for some values.
    let is_open = |kind: &Type| wider(dialect, kind).is_some();
    if fields.iter().all(|it| it.kind.as_ref().is_some_and(|it| !is_open(it))) {
        source.close().await;
    } else {
        let watch = async |outlet: &mut Outlet<'_>| {
            while let Some(batch) = outlet.next().await? {
                profile.add(&batch);
            }
            Ok(())
        };
        transfer::pump(source, &Table::of_fields(name.clone(), &fields), &count, watch).await?;
    }
    let quote = if dialect.is_mysql() { "`" } else { "\"" };
    let names =
        load.columns.clone().unwrap_or_else(|| fields.iter().map(|it| it.name.clone()).collect());
    let columns = names.iter().zip(&fields).zip(profile.kinds(None));
    let (mut parts, mut key) = (Vec::new(), Vec::new());
    for (((name, field), kind), is_wide) in columns.zip(&profile.wide) {
        let is_key =
            load.upsert.iter().flatten().any(|it| it.to_lowercase() == name.to_lowercase());
        let declared = own_type(session, field).await?;
        let declared =
            declared.or_else(|| Some(wider(dialect, &kind).filter(|_| *is_wide)?.to_owned()));
        let declared = declared.unwrap_or_else(|| declaration(dialect, &kind, is_key));
        parts.push(format!("{} {declared}", quoted(name, quote)));
        key.extend(is_key.then(|| quoted(name, quote)));
    }
    if names.is_empty()
        || names.len() != fields.len()
        || key.len() != load.upsert.iter().flatten().count()
    {
        let found = Vec::from_iter(fields.iter().map(|it| it.name.as_str())).join(", ");
        let message = format!(
            "cannot create {name}: the source's columns [{found:.300}] do not fit `columns` or `upsert`"
        );
        return Err(Failure::permanent(message).into());
    }
    parts.extend((!key.is_empty()).then(|| format!("PRIMARY KEY ({})", key.join(", "))));
    let mut options = String::new();
    if dialect.is_mysql() {
        let found = session.list(EXACT_COLLATION).await?.concat().concat();
        options = format!(" ENGINE = InnoDB CHARACTER SET utf8mb4 COLLATE {found}");
    }
    let sql = format!("CREATE TABLE IF NOT EXISTS {name} ({}){options}", parts.join(", "));
    session.command(&sql).await?;
    log_line(sql);
    Ok(())
}

/// Returns the type for a column that has [wide](Profile::wide) values, if its usual one is too narrow.
fn wider(dialect: Dialect, kind: &Type) -> Option<&'static str> {
    let is_long = matches!(*kind, Type::Decimal(None | Some((16.., _))))
        || matches!(*kind, Type::Integer(_, max) if max > i64::MAX.into());
    let is_instant = matches!(kind, Type::Timestamp(_, Zone::Kept | Zone::Local));
    (dialect == Dialect::Sqlite && is_long)
        .then_some("text")
        .or_else(|| (dialect.is_mysql() && is_instant).then_some("datetime(6)"))
}

/// Returns the source's own type, if both sides are PostgreSQL and the type is built in.
async fn own_type<S: Driver>(session: &mut S, field: &Field) -> Result<Option<String>, Fault> {
    let is_shared = |oid| {
        session.dialect() == Dialect::Postgres && oid < crate::postgres::copy_types::FIXED_OID_LIMIT
    };
    let Some(wire) = field.wire.filter(|it| is_shared(it.oid)) else { return Ok(None) };
    let query = format!("SELECT format_type({}, {})", wire.oid, wire.modifier);
    Ok(session.list(&query).await?.concat().pop())
}

#[expect(clippy::wildcard_enum_match_arm, reason = "the others are text")]
fn declaration(dialect: Dialect, kind: &Type, is_key: bool) -> String {
    let [postgres, mysql, sqlite] = match *kind {
        Type::Bool => ["boolean"; 3],
        Type::Integer(_, max) if max <= i64::MAX.into() => ["bigint", "bigint", "integer"],
        Type::Integer(..) => ["numeric", "decimal(65, 0)", "numeric"],
        Type::Decimal(Some((digits, scale @ 0..=30)))
            if dialect != Dialect::Sqlite && (scale..=65).contains(&digits) =>
        {
            return format!("numeric({digits}, {scale})");
        }
        Type::Decimal(_) => ["numeric", "decimal(65, 30)", "numeric"],
        Type::Float { .. } => ["double precision", "double", "real"],
        Type::Bytes(_) => ["bytea", if is_key { "varbinary(255)" } else { "longblob" }, "blob"],
        Type::Date => ["date"; 3],
        Type::Time(_) => ["time", "time(6)", "text"],
        Type::Timestamp(_, Zone::Kept) if !is_key => {
            ["timestamptz", "timestamp(6) NULL", "datetime"]
        }
        Type::Timestamp(_, Zone::Kept) => ["timestamptz", "datetime(6)", "datetime"],
        Type::Timestamp(..) => ["timestamp", "datetime(6)", "datetime"],
        _ => ["text", if is_key { "varchar(255)" } else { "longtext" }, "text"],
    };
    let other = if dialect == Dialect::Sqlite { sqlite } else { postgres };
    if dialect.is_mysql() { mysql } else { other }.to_owned()
}
