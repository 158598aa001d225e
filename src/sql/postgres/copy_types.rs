//! The types of PostgreSQL's columns.

use crate::copy::batch::Form;
use crate::copy::fit::Type;
use crate::copy::table::{Proof, Wire};
use crate::copy::zones::Zone;

/// Types with a lower id have the same id on every server.
pub(crate) const FIXED_OID_LIMIT: i64 = 10_000;

/// The modifier of a type with a variable length includes the size of its header.
const HEADER_BYTES: i64 = 4;

/// Lists the columns of the table `{table}`. A domain is resolved to its base type.
pub(crate) const COLUMNS: &str = "WITH RECURSIVE found (number, name, declared, type, modifier) AS (\
     SELECT attnum, attname::text, format_type(atttypid, atttypmod), atttypid, atttypmod \
     FROM pg_attribute WHERE attrelid = {table} AND attnum > 0 AND NOT attisdropped \
     UNION ALL SELECT number, name, declared, typbasetype, greatest(modifier, typtypmod) \
     FROM found JOIN pg_type ON pg_type.oid = type WHERE typtype = 'd') \
     SELECT name, declared, CASE typtype WHEN 'c' THEN 'record' ELSE typname::text END, \
     type::bigint, modifier::bigint \
     FROM found JOIN pg_type ON pg_type.oid = type WHERE typtype <> 'd' ORDER BY number";

/// Returns the wire type of a target column, unless its bytes depend on the catalog or the locale.
pub(crate) fn wire(name: &str, oid: i64, modifier: i64) -> Option<Wire> {
    let element = name.trim_start_matches('_');
    let is_local = element.starts_with("reg") || ["money", "aclitem"].contains(&element);
    (oid < FIXED_OID_LIMIT && !is_local).then_some(Wire { oid, modifier })
}

/// Returns the form of a source's values, given the driver's name for their type.
pub(crate) fn form(name: &str) -> Form {
    match name {
        "BOOL" => Form::Bool,
        "INT2" | "INT4" | "INT8" | "OID" | "NUMERIC" => Form::Number,
        "FLOAT4" | "FLOAT8" => Form::Float,
        "BYTEA" => Form::Bytes,
        "DATE" | "TIME" | "TIMESTAMP" | "TIMESTAMPTZ" => Form::Time,
        "BIT" | "VARBIT" | "MONEY" => Form::Other,
        _ => Form::Text,
    }
}

/// Returns the type of a target column, given its name in the catalog.
pub(crate) fn kind(name: &str, modifier: i64) -> Type {
    let packed = (modifier >= HEADER_BYTES).then_some(modifier - HEADER_BYTES);
    // The scale is a signed number of 11 bits.
    let decimal = packed.map(|it| (it >> 16, ((it & 0x7ff) ^ 0x400) - 0x400));
    let digits = usize::try_from(modifier & 0xffff).map_or(6, |digits| digits.min(6));
    match name {
        "bool" => Type::Bool,
        "int2" => Type::signed(16),
        "int4" => Type::signed(32),
        "int8" => Type::signed(64),
        "oid" => Type::Integer(0, u32::MAX.into()),
        "bit" => Type::Bits(usize::try_from(modifier).ok()),
        "varbit" => Type::Bits(None),
        "numeric" => Type::Decimal(decimal),
        "float4" => Type::Float { is_single: true, scale: None },
        "float8" => Type::DOUBLE,
        "varchar" | "bpchar" => {
            let length = packed.and_then(|length| usize::try_from(length).ok());
            Type::Text { length, is_padded: name == "bpchar" }
        }
        "name" => Type::ShortText(63),
        "char" => Type::ShortText(1),
        "bytea" => Type::Bytes(None),
        "date" => Type::Date,
        "time" => Type::Time(digits),
        "timestamp" => Type::Timestamp(digits, Zone::Dropped),
        "timestamptz" => Type::Timestamp(digits, Zone::Kept),
        "timetz" | "interval" | "_time" | "_timestamp" | "_timestamptz" => Type::Rounding(digits),
        "money" => Type::Money,
        _ => Type::TEXT,
    }
}

/// Returns how to prove that a type keeps a value. A type that is not listed here or in [`kind`]
/// either keeps a value or rejects it.
pub(crate) fn proof(name: &str, oid: i64) -> Proof {
    Proof::Cast(match name {
        "_numeric" | "_float8" => "numeric[]",
        "_float4" => "float8[]",
        "_date" | "_timestamp" | "_timestamptz" => "timestamptz[]",
        "_time" => "timetz[]",
        "_varchar" | "_name" | "_char" => "text[]",
        "_interval" => "interval[]",
        "interval" => "interval",
        "tsrange" | "tstzrange" => "tstzrange",
        // These have no wider type. An array of the user's own type may hold a domain or a record.
        "record" | "daterange" | "datemultirange" => return Proof::Shown,
        _ if name.starts_with('_') && oid >= FIXED_OID_LIMIT => return Proof::Shown,
        _ => return Proof::Rules,
    })
}
