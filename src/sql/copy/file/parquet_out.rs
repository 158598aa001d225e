//! Writes rows as a Parquet file with flat columns.

use std::fs::File;
use std::sync::Arc;

use parquet::basic::{Compression, LogicalType, Repetition, TimeUnit, Type as Physical};
use parquet::column::writer::ColumnWriter;
use parquet::data_type::{ByteArray, FixedLenByteArray};
use parquet::errors::ParquetError;
use parquet::file::properties::WriterProperties;
use parquet::file::writer::SerializedFileWriter;
use parquet::schema::types::Type as Node;
use quorate_runtime::task::Failure;

use super::parquet_value::EPOCH;
use crate::copy::batch::{Batch, Form, bytes_of};
use crate::copy::fit::Type;
use crate::copy::moment::Moment;
use crate::copy::number::Decimal;
use crate::copy::pipe::{Fault, Outlet, shown};
use crate::copy::table::Column;
use crate::copy::zones::{Zone, Zones};

/// The size of the rows that are held in memory, and then written as one group.
const GROUP_BYTES: usize = 48 << 20;

/// The most digits of a decimal that other programs read.
pub(crate) const DIGITS_MAX: i64 = 38;

/// The scale of a decimal that declares none. It must not follow the values, because a reader rounds
/// all files to the scale of the first. Spark chooses the same.
pub(crate) const USUAL_SCALE: i64 = 18;

/// Returns the type in which the file keeps the values of a column's type.
#[expect(clippy::wildcard_enum_match_arm, reason = "the others stay as they are")]
fn stored(kind: &Type) -> Type {
    match *kind {
        Type::Integer(_, max) if max <= i64::MAX.into() => Type::signed(64),
        Type::Integer(0.., max) if max <= u64::MAX.into() => Type::Integer(0, u64::MAX.into()),
        Type::Integer(..) => Type::Decimal(Some((DIGITS_MAX, 0))),
        Type::Decimal(limits) => {
            let (digits, scale) = limits.unwrap_or((DIGITS_MAX, 0));
            let kept = scale.clamp(0, DIGITS_MAX);
            Type::Decimal(Some(((digits - scale + kept).clamp(kept.max(1), DIGITS_MAX), kept)))
        }
        ref other => other.clone(),
    }
}

fn is_in_nanos(digits: usize) -> bool {
    digits > 6
}

#[expect(clippy::wildcard_enum_match_arm, reason = "the others are text")]
fn node(name: &str, kind: &Type) -> Result<Node, ParquetError> {
    let unit = |digits| if is_in_nanos(digits) { TimeUnit::NANOS } else { TimeUnit::MICROS };
    let new = |physical, logical| {
        let builder = Node::primitive_type_builder(name, physical);
        builder.with_repetition(Repetition::OPTIONAL).with_logical_type(logical)
    };
    match *kind {
        Type::Bool => new(Physical::BOOLEAN, None),
        Type::Integer(min, _) => new(Physical::INT64, Some(LogicalType::integer(64, min < 0))),
        Type::Decimal(Some((digits, scale))) => {
            let (digits, scale) = (i32::try_from(digits)?, i32::try_from(scale)?);
            let builder =
                new(Physical::FIXED_LEN_BYTE_ARRAY, Some(LogicalType::decimal(scale, digits)));
            builder.with_length(16).with_precision(digits).with_scale(scale)
        }
        Type::Float { is_single: true, .. } => new(Physical::FLOAT, None),
        Type::Float { .. } => new(Physical::DOUBLE, None),
        Type::Bytes(_) => new(Physical::BYTE_ARRAY, None),
        Type::Date => new(Physical::INT32, Some(LogicalType::Date)),
        Type::Time(digits) => new(Physical::INT64, Some(LogicalType::time(false, unit(digits)))),
        Type::Timestamp(digits, zone) => {
            new(Physical::INT64, Some(LogicalType::timestamp(zone == Zone::Kept, unit(digits))))
        }
        _ => new(Physical::BYTE_ARRAY, Some(LogicalType::String)),
    }
    .build()
}

/// Returns the whole number that stands for a value.
#[expect(clippy::wildcard_enum_match_arm, reason = "the others are not stored as numbers")]
fn units(kind: &Type, text: &str) -> Option<i128> {
    let since = |text: &str| Some(Moment::parse(text)?.in_utc()?.duration_since(EPOCH).as_nanos());
    let per_unit = |digits| if is_in_nanos(digits) { 1 } else { 1_000 };
    match *kind {
        Type::Integer(0, _) => Some(text.parse::<u64>().ok()?.cast_signed().into()),
        Type::Decimal(Some((_, scale))) => {
            Decimal::parse(&format!("{text}e{scale}"))?.plain().parse().ok()
        }
        Type::Date => Some(since(text)? / 86_400_000_000_000),
        Type::Time(digits) => Some(since(&format!("1970-01-01 {text}"))? / per_unit(digits)),
        Type::Timestamp(digits, _) => Some(since(text)? / per_unit(digits)),
        _ => text.parse().ok(),
    }
}

/// Converts one column of some rows. Returns its values, and a level of 0 for each null.
fn convert<T>(
    (batches, at): (&[Batch], usize),
    (column, kind): (&Column, &Type),
    read: impl Fn(&str) -> Option<T>,
) -> Result<(Vec<T>, Vec<i16>), Fault> {
    let (mut values, mut levels, zones) = (Vec::new(), Vec::new(), Zones::default());
    for (batch, row) in batches.iter().flat_map(|it| (0..it.rows).map(move |row| (it, row))) {
        let Some((form, text)) = batch.row(row).nth(at) else { continue };
        levels.push((form != Form::Null).into());
        if form == Form::Null {
            continue;
        }
        let fitted = kind.fit(form, text, &zones).ok().filter(|_| !zones.has_assumed.get());
        values.push(fitted.and_then(|(_, text)| read(&text)).ok_or_else(|| Fault {
            row: Some(batch.number(row)),
            column: Some(column.label()),
            failure: Failure::permanent(format!(
                "{} would change in a Parquet column of its type; cast it in the query",
                shown(text)
            )),
        })?);
    }
    Ok((values, levels))
}

fn failed(error: impl std::fmt::Display) -> Fault {
    Failure::transient(format!("cannot write the Parquet file: {error}")).into()
}

fn write_group(
    file: &mut SerializedFileWriter<&mut File>,
    batches: &[Batch],
    columns: &[(&Column, Type)],
) -> Result<(), Fault> {
    let mut group = file.next_row_group().map_err(failed)?;
    for (at, (column, kind)) in columns.iter().enumerate() {
        let Some(mut writer) = group.next_column().map_err(failed)? else { break };
        macro_rules! write_with {
            ($writer:ident, $read:expr) => {{
                let (values, levels) = convert((batches, at), (column, kind), $read)?;
                $writer.write_batch(&values, Some(&levels), None)
            }};
        }
        let is_binary = matches!(kind, Type::Bytes(_));
        let bytes = |text: &str| if is_binary { bytes_of(text) } else { Some(text.into()) };
        match writer.untyped() {
            ColumnWriter::BoolColumnWriter(it) => write_with!(it, |text| text.parse().ok()),
            ColumnWriter::Int32ColumnWriter(it) => {
                write_with!(it, |text| units(kind, text)?.try_into().ok())
            }
            ColumnWriter::Int64ColumnWriter(it) => {
                write_with!(it, |text| units(kind, text)?.try_into().ok())
            }
            ColumnWriter::FloatColumnWriter(it) => write_with!(it, |text| text.parse().ok()),
            ColumnWriter::DoubleColumnWriter(it) => write_with!(it, |text| text.parse().ok()),
            ColumnWriter::ByteArrayColumnWriter(it) => {
                write_with!(it, |text| bytes(text).map(ByteArray::from))
            }
            ColumnWriter::FixedLenByteArrayColumnWriter(it) => write_with!(it, |text| {
                Some(FixedLenByteArray::from(units(kind, text)?.to_be_bytes().to_vec()))
            }),
            ColumnWriter::Int96ColumnWriter(_) => Err(ParquetError::NYI("INT96".to_owned())),
        }
        .and_then(|_| writer.close())
        .map_err(failed)?;
    }
    group.close().map(drop).map_err(failed)
}

/// Writes all rows. Each column has the type at its position in `kinds`.
pub(super) async fn write(
    file: &mut File,
    (columns, kinds): (&[Column], &[Type]),
    outlet: &mut Outlet<'_>,
) -> Result<(), Fault> {
    let columns = Vec::from_iter(columns.iter().zip(kinds.iter().map(stored)));
    let nodes = columns.iter().map(|(column, kind)| node(&column.name, kind).map(Arc::new));
    let nodes = nodes.collect::<Result<_, _>>().map_err(failed)?;
    let schema = Node::group_type_builder("schema").with_fields(nodes).build().map_err(failed)?;
    let properties = WriterProperties::builder().set_compression(Compression::SNAPPY).build();
    let mut file =
        SerializedFileWriter::new(file, schema.into(), properties.into()).map_err(failed)?;
    let (mut batches, mut bytes) = (Vec::new(), 0);
    while let Some(batch) = outlet.next().await? {
        bytes += batch.bytes();
        batches.push(batch);
        if bytes >= GROUP_BYTES {
            write_group(&mut file, &std::mem::take(&mut batches), &columns)?;
            bytes = 0;
        }
    }
    if !batches.is_empty() {
        write_group(&mut file, &batches, &columns)?;
    }
    file.close().map(drop).map_err(failed)
}
