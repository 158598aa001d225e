//! Converts the values of a Parquet column to text, by their logical type.

use std::fmt::Write as _;

use jiff::SignedDuration;
use jiff::civil::{DateTime, date};
use num_bigint::BigInt;
use parquet::basic::{ConvertedType, LogicalType, TimeUnit, Type as Physical};
use parquet::data_type::Int96;
use parquet::schema::types::ColumnDescriptor;

use crate::copy::batch::{Form, hex_text};
use crate::copy::fit::Type;
use crate::copy::number::float_text;
use crate::copy::zones::Zone;

pub(super) const EPOCH: DateTime = date(1970, 1, 1).at(0, 0, 0, 0);

/// The Julian day of [`EPOCH`].
const JULIAN_EPOCH: i64 = 2_440_588;

const DAY_SECONDS: i64 = 86_400;

/// The meaning of a column's values. A number of digits is that of the fraction of a second.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Meaning {
    Bool,
    Signed(u32),
    Unsigned(u32),
    Float { is_single: bool },
    Decimal { precision: i32, scale: usize },
    Text,
    Json,
    Uuid,
    Bytes,
    Date,
    Time(u32),
    Duration(u32),
    Timestamp { digits: u32, is_instant: bool },
}

impl Meaning {
    /// Returns `None` for a type that has no exact text. Spark's `INT96` holds instants.
    pub(super) fn of(column: &ColumnDescriptor, is_from_spark: bool) -> Option<Self> {
        use ConvertedType as Old;
        let digits = |unit: &TimeUnit| match unit {
            TimeUnit::MILLIS => 3,
            TimeUnit::MICROS => 6,
            TimeUnit::NANOS => 9,
        };
        let bits = if column.physical_type() == Physical::INT32 { 32 } else { 64 };
        Some(match (column.logical_type_ref(), column.converted_type()) {
            (Some(LogicalType::Timestamp(it)), _) => {
                Self::Timestamp { digits: digits(&it.unit), is_instant: it.is_adjusted_to_u_t_c }
            }
            (Some(LogicalType::Time(it)), _) => Self::Time(digits(&it.unit)),
            (Some(LogicalType::Uuid), _) => Self::Uuid,
            // Every value of this type is null.
            (Some(LogicalType::Unknown), _) | (_, Old::UTF8 | Old::ENUM) => Self::Text,
            (_, Old::JSON) => Self::Json,
            (_, Old::DATE) => Self::Date,
            (_, Old::DECIMAL) => Self::Decimal {
                precision: column.type_precision(),
                scale: column.type_scale().try_into().ok()?,
            },
            (_, Old::TIME_MILLIS) => Self::Time(3),
            (_, Old::TIME_MICROS) => Self::Time(6),
            (_, Old::TIMESTAMP_MILLIS) => Self::Timestamp { digits: 3, is_instant: true },
            (_, Old::TIMESTAMP_MICROS) => Self::Timestamp { digits: 6, is_instant: true },
            (_, Old::INT_8 | Old::INT_16 | Old::INT_32 | Old::INT_64) => Self::Signed(bits),
            (_, Old::UINT_8 | Old::UINT_16 | Old::UINT_32 | Old::UINT_64) => Self::Unsigned(bits),
            (None, Old::NONE) => match column.physical_type() {
                Physical::BOOLEAN => Self::Bool,
                Physical::INT32 | Physical::INT64 => Self::Signed(bits),
                Physical::INT96 => Self::Timestamp { digits: 9, is_instant: is_from_spark },
                Physical::FLOAT => Self::Float { is_single: true },
                Physical::DOUBLE => Self::Float { is_single: false },
                Physical::BYTE_ARRAY | Physical::FIXED_LEN_BYTE_ARRAY => Self::Bytes,
            },
            _ => return None,
        })
    }

    pub(super) fn kind(self) -> (Form, Type) {
        match self {
            Self::Bool => (Form::Bool, Type::Bool),
            Self::Signed(bits) => (Form::Number, Type::signed(bits)),
            Self::Unsigned(bits) => (Form::Number, Type::Integer(0, (1 << bits) - 1)),
            Self::Float { is_single } => (Form::Float, Type::Float { is_single, scale: None }),
            Self::Decimal { precision, scale } => {
                (Form::Number, Type::Decimal(Some((precision.into(), scale as i64))))
            }
            Self::Text => (Form::Text, Type::TEXT),
            Self::Duration(_) => (Form::Other, Type::TEXT),
            Self::Json => (Form::Text, Type::Tree),
            Self::Uuid => (Form::Text, Type::Uuid),
            Self::Bytes => (Form::Bytes, Type::Bytes(None)),
            Self::Date => (Form::Time, Type::Date),
            Self::Time(digits) => (Form::Time, Type::Time(digits as usize)),
            Self::Timestamp { digits, is_instant } => {
                let zone = if is_instant { Zone::Kept } else { Zone::Dropped };
                (Form::Time, Type::Timestamp(digits as usize, zone))
            }
        }
    }

    /// Appends the text of an `INT32` or an `INT64`.
    #[expect(clippy::wildcard_enum_match_arm, reason = "the others are plain integers")]
    pub(super) fn integer(self, value: i64, text: &mut String) -> Option<()> {
        let span = |digits: u32| {
            let unit = 10_i64.pow(digits);
            let nanos = value.rem_euclid(unit) * (1_000_000_000 / unit);
            Some(SignedDuration::new(value.div_euclid(unit), nanos.try_into().ok()?))
        };
        match self {
            Self::Unsigned(bits) => {
                write!(text, "{}", value.cast_unsigned() & (u64::MAX >> (64 - bits))).ok()
            }
            Self::Decimal { scale, .. } => decimal(value, scale, text),
            Self::Date => write!(
                text,
                "{}",
                civil(SignedDuration::from_secs(value.checked_mul(DAY_SECONDS)?))?.date()
            )
            .ok(),
            Self::Time(digits) => {
                let time = civil(span(digits)?).filter(|it| it.date() == EPOCH.date())?;
                write!(text, "{}", time.time()).ok()
            }
            Self::Duration(digits) => {
                let (all, sign) = (span(digits)?.unsigned_abs(), if value < 0 { "-" } else { "" });
                let (seconds, fraction) = (all.as_secs(), format!(".{:09}", all.subsec_nanos()));
                let fraction = fraction.trim_end_matches('0').trim_end_matches('.');
                let (hours, minutes, seconds) = (seconds / 3_600, seconds / 60 % 60, seconds % 60);
                write!(text, "{sign}{hours:02}:{minutes:02}:{seconds:02}{fraction}").ok()
            }
            Self::Timestamp { digits, .. } => self.timestamp(span(digits)?, text),
            _ => write!(text, "{value}").ok(),
        }
    }

    /// Appends the text of an `INT96`, whose range is wider than that of 64 bits of nanoseconds.
    pub(super) fn wide(self, value: &Int96, text: &mut String) -> Option<()> {
        let &[low, high, day] = value.data() else { return None };
        let nanos = (u64::from(high) << 32 | u64::from(low)).cast_signed();
        let days =
            SignedDuration::from_secs((i64::from(day.cast_signed()) - JULIAN_EPOCH) * DAY_SECONDS);
        self.timestamp(days.checked_add(SignedDuration::from_nanos(nanos))?, text)
    }

    fn timestamp(self, since: SignedDuration, text: &mut String) -> Option<()> {
        let is_instant = matches!(self, Self::Timestamp { is_instant: true, .. });
        let (civil, offset) = (civil(since)?, if is_instant { "+00:00" } else { "" });
        write!(text, "{} {}{offset}", civil.date(), civil.time()).ok()
    }

    /// Appends the text of a byte array.
    #[expect(clippy::wildcard_enum_match_arm, reason = "the others are text")]
    pub(super) fn bytes(self, bytes: &[u8], text: &mut String) -> Option<()> {
        match self {
            Self::Decimal { scale, .. } if bytes.len() <= 16 => {
                let sign = i128::from(bytes.first()?.cast_signed() >> 7);
                decimal(
                    bytes.iter().fold(sign, |all, &byte| all << 8 | i128::from(byte)),
                    scale,
                    text,
                )
            }
            Self::Decimal { scale, .. } => {
                decimal(BigInt::from_signed_bytes_be(bytes), scale, text)
            }
            Self::Uuid => write!(text, "{}", uuid::Uuid::from_slice(bytes).ok()?).ok(),
            Self::Bytes => text.write_str(&hex_text(bytes)).ok(),
            _ => text.write_str(str::from_utf8(bytes).ok()?).ok(),
        }
    }
}

pub(super) fn float(
    value: impl std::fmt::Debug + Into<f64> + Copy,
    text: &mut String,
) -> Option<()> {
    if value.into().is_finite() {
        write!(text, "{value:?}")
    } else {
        text.write_str(&float_text(value))
    }
    .ok()
}

/// Databases disagree about the years before 1.
fn civil(since: SignedDuration) -> Option<DateTime> {
    EPOCH.checked_add(since).ok().filter(|it| it.year() > 0)
}

fn decimal(units: impl std::fmt::Display, scale: usize, text: &mut String) -> Option<()> {
    let mut start = text.len();
    write!(text, "{units}").ok()?;
    start += usize::from(text[start..].starts_with('-'));
    if scale > 0 {
        let zeros = (scale + 1).saturating_sub(text.len() - start);
        (0..zeros).for_each(|_| text.insert(start, '0'));
        text.insert(text.len() - scale, '.');
    }
    Some(())
}
