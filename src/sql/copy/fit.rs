//! Converts a value for its target column, or says why the column would change it.
//!
//! Every database silently rounds or cuts some values, even in its strictest mode. The checks here
//! cover the types whose rules are known. For the others, [`verify`](super::verify) asks the server.

use std::borrow::Cow;

use jiff::civil::Time;

use super::batch::{Form, bytes_of, hex_text};
use super::moment::{Moment, time_of_day};
use super::number::{Decimal, float_text, is_machine_number, longest_fraction};
use super::zones::{Zone, Zones};

/// The values that a column holds unchanged.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum Type {
    Bool,
    /// Zero, or a whole number in this range.
    Integer(i128, i128),
    /// With its precision and scale, if they are limited.
    Decimal(Option<(i64, i64)>),
    Float {
        is_single: bool,
        scale: Option<i64>,
    },
    /// With the maximum number of characters. A padded column ignores trailing spaces.
    Text {
        length: Option<usize>,
        is_padded: bool,
    },
    /// Text with a maximum number of bytes.
    ShortText(usize),
    /// With the length to which the column pads a value.
    Bytes(Option<usize>),
    /// PostgreSQL's string of bits, with its length if that is fixed.
    Bits(Option<usize>),
    /// MySQL's `BIT`, which is a number.
    BitNumber,
    Date,
    /// With the number of digits in the fraction of a second.
    Time(usize),
    Timestamp(usize, Zone),
    /// MySQL's `ENUM` and `SET`, which take an unlisted number as a position.
    Choice,
    /// MySQL's `JSON`, which stores a number in 64 bits.
    Json,
    /// JSON or a list, whose spelling a server may change.
    Tree,
    Uuid,
    /// PostgreSQL's `money`, which also takes its own text, such as `$1.50`.
    Money,
    /// A decimal in SQLite, which is stored in 64 bits.
    MachineNumber,
    /// A column in SQLite that converts text to a number where it can.
    PrefersNumbers,
    /// Another type, such as an array, that rounds fractions to this many digits.
    Rounding(usize),
    /// A column that takes each value in its own form.
    Any,
}

/// A converted value, or the rest of a sentence about the value that says why it does not fit.
type Fitted<'t> = Result<(Form, Cow<'t, str>), String>;

impl Type {
    pub(crate) const TEXT: Self = Self::Text { length: None, is_padded: false };

    pub(crate) const DOUBLE: Self = Self::Float { is_single: false, scale: None };

    pub(crate) fn signed(bits: u32) -> Self {
        Self::Integer(-(1 << (bits - 1)), (1 << (bits - 1)) - 1)
    }

    pub(crate) fn is_number(&self) -> bool {
        matches!(
            self,
            Self::Integer(..)
                | Self::Decimal(_)
                | Self::Float { .. }
                | Self::MachineNumber
                | Self::BitNumber
                | Self::Money
        )
    }

    /// Whether every value of another type fits, in the text that its source gives it.
    pub(super) fn holds(&self, other: &Self) -> bool {
        match (self, other) {
            (Self::Integer(min, max), Self::Integer(low, high)) => min <= low && high <= max,
            (
                Self::Decimal(Some((digits, scale))),
                Self::Decimal(Some((own_digits, own_scale))),
            ) => scale >= own_scale && digits - scale >= own_digits - own_scale,
            (Self::Decimal(None), Self::Decimal(_) | Self::Integer(..)) => true,
            (Self::Timestamp(digits, zone), Self::Timestamp(own_digits, own_zone)) => {
                digits >= own_digits && zone == own_zone
            }
            _ => self == other,
        }
    }

    /// Converts a value that is not null.
    pub(crate) fn fit<'t>(&self, form: Form, text: &'t str, zones: &Zones) -> Fitted<'t> {
        if form == Form::Bytes && !matches!(self, Self::Bytes(_) | Self::Any | Self::PrefersNumbers)
        {
            // MySQL returns the result of many string functions as bytes.
            let decoded = bytes_of(text).and_then(|bytes| String::from_utf8(bytes).ok());
            let decoded = decoded.ok_or("is binary data; encode it as text in the query")?;
            return self.fit(Form::Text, &decoded, zones).map(owned);
        }
        match self {
            Self::Bool => {
                let flag = flag(text.trim()).ok_or("is neither true nor false")?;
                Ok((Form::Bool, if flag { "true" } else { "false" }.into()))
            }
            Self::Integer(..) | Self::Decimal(_) | Self::Float { .. } | Self::MachineNumber => {
                self.number(form, text.trim())
            }
            Self::Text { length: Some(length), is_padded } if text.len() > *length => {
                let text = if *is_padded { text.trim_end_matches(' ') } else { text };
                match text.chars().count() {
                    count if count > *length => Err(format!("is too long: {count} characters")),
                    _ => Ok((Form::Text, text.into())),
                }
            }
            Self::ShortText(bytes) if text.len() > *bytes => {
                Err(format!("is too long: {} bytes", text.len()))
            }
            Self::Bytes(length) => bytes(form, text, *length),
            Self::Date | Self::Time(_) | Self::Timestamp(..) => self.time(form, text.trim(), zones),
            Self::Bits(length) if form.is_number() => {
                let number = text.parse::<u64>().ok().zip(*length);
                let (number, length) =
                    number.ok_or("is a number; cast it to its digits in the query")?;
                Ok((Form::Other, format!("{number:0length$b}").into()))
            }
            Self::BitNumber => match u64::from_str_radix(text, 2) {
                Ok(number) if form == Form::Other => Ok((Form::Number, number.to_string().into())),
                _ => Self::Integer(0, u64::MAX.into()).number(form, text.trim()),
            },
            Self::Json if has_long_number(text) => {
                Err("has a number that would be rounded; use a text column".to_owned())
            }
            Self::PrefersNumbers if changes_as_number(form, text) => {
                Err("would be stored as another number; declare the column as TEXT".to_owned())
            }
            Self::Money if text.contains(['$', '€', '£', '¥']) || form == Form::Other => {
                Self::Rounding(2).fit(form, text, zones)
            }
            Self::Money => Self::Decimal(Some((19, 2))).number(form, text.trim()),
            // The server would read `1,5 hours` as a day and five hours.
            Self::Rounding(6..) if has_decimal_comma(text) => {
                Err("has a comma in a number; write a point".to_owned())
            }
            Self::Rounding(digits) if longest_fraction(text) > *digits => Err(rounded()),
            Self::Text { .. }
            | Self::ShortText(_)
            | Self::Bits(_)
            | Self::Tree
            | Self::Uuid
            | Self::Choice
            | Self::Json
            | Self::Rounding(_) => Ok((Form::Text, text.into())),
            Self::PrefersNumbers | Self::Any => Ok((form, text.into())),
        }
    }

    /// Converts a value that [`Self::fit`] has refused, if rounding makes it fit.
    #[expect(clippy::wildcard_enum_match_arm, reason = "the others have nothing to round")]
    pub(super) fn round<'t>(
        &self,
        form: Form,
        text: &'t str,
        zones: &Zones,
    ) -> Option<(Form, Cow<'t, str>)> {
        let to_scale = |scale: i64| Some(Decimal::parse(text.trim())?.rounded(scale).plain());
        let finite = |float: &f64| float.is_finite();
        let near = match *self {
            Self::Integer(..) => to_scale(0)?,
            Self::Decimal(Some((_, scale))) | Self::Float { scale: Some(scale), .. } => {
                to_scale(scale)?
            }
            Self::Float { is_single: true, .. } => {
                float_text(text.trim().parse::<f32>().ok().filter(|float| float.is_finite())?)
            }
            Self::Float { .. } | Self::MachineNumber => {
                float_text(text.trim().parse().ok().filter(finite)?)
            }
            Self::Date => Moment::parse(text.trim())?.civil.date().to_string(),
            // The fraction is cut, so that the time stays on its day.
            Self::Time(digits) | Self::Timestamp(digits, _) => {
                let (whole, rest) = text.split_once('.')?;
                let zone = rest.trim_start_matches(|char: char| char.is_ascii_digit());
                let kept = &rest[..digits.min(rest.len() - zone.len())];
                [whole, if kept.is_empty() { "" } else { "." }, kept, zone].concat()
            }
            Self::Json | Self::Money | Self::Rounding(_) if form != Form::Bytes => {
                return Some((Form::Text, text.into()));
            }
            _ => return None,
        };
        self.fit(form, &near, zones).ok().map(owned)
    }

    fn number<'t>(&self, form: Form, text: &'t str) -> Fitted<'t> {
        if form == Form::Other {
            return Err("does not have a numeric type; cast it in the query".to_owned());
        }
        let out_of_range = || Err("is out of range".to_owned());
        if let (Self::Integer(min, max), Ok(whole)) = (self, text.parse::<i128>()) {
            let fits = whole == 0 || (*min..=*max).contains(&whole);
            return if fits { Ok((Form::Number, text.into())) } else { out_of_range() };
        }
        let Some(number) = Decimal::parse(text) else {
            let has_specials = matches!(self, Self::Decimal(_) | Self::Float { .. });
            return match text.to_ascii_lowercase().as_str() {
                "true" => self.number(form, "1"),
                "false" => self.number(form, "0"),
                "nan" if has_specials => Ok((Form::Float, "NaN".into())),
                "infinity" | "inf" if has_specials => Ok((Form::Float, "Infinity".into())),
                "-infinity" | "-inf" if has_specials => Ok((Form::Float, "-Infinity".into())),
                _ => Err("is not a number".to_owned()),
            };
        };
        if let Self::Float { is_single, scale } = *self {
            let is_kept = if is_single {
                text.parse::<f32>().is_ok_and(|float| number.is_kept_by(float))
            } else {
                form == Form::Float || text.parse::<f64>().is_ok_and(|it| number.is_kept_by(it))
            };
            let fits = is_kept && scale.is_none_or(|scale| number.has_scale(scale));
            return if fits { Ok((Form::Float, text.into())) } else { Err(rounded()) };
        }
        if let Self::Decimal(limits) = *self {
            return match limits {
                Some((_, scale)) if !number.has_scale(scale) => Err(rounded()),
                Some((digits, scale)) if !number.has_magnitude(digits - scale) => out_of_range(),
                // Without a scale, the column keeps trailing zeros.
                None if !text.contains(['e', 'E']) => Ok((Form::Number, text.into())),
                Some(_) | None => Ok((Form::Number, number.plain().into())),
            };
        }
        let plain = number.plain();
        if let Self::Integer(min, max) = *self {
            if !number.has_scale(0) {
                return Err(rounded());
            }
            if !plain.parse().is_ok_and(|whole: i128| whole == 0 || (min..=max).contains(&whole)) {
                return out_of_range();
            }
        } else if !is_machine_number(&plain) {
            return Err("has more digits than SQLite keeps; declare the column as TEXT".to_owned());
        }
        Ok((Form::Number, plain.into()))
    }

    fn time<'t>(&self, form: Form, text: &'t str, zones: &Zones) -> Fitted<'t> {
        let within = |digits: usize, text: Cow<'t, str>| {
            if longest_fraction(&text) > digits { Err(rounded()) } else { Ok((Form::Time, text)) }
        };
        if let Self::Time(digits) = *self {
            // MySQL's times can be negative, or longer than a day.
            let clock = text.strip_prefix('-').unwrap_or(text);
            let is_span = clock.matches(':').count() == 2
                && clock.bytes().all(|byte| byte.is_ascii_digit() || b":.".contains(&byte));
            let time = time_of_day(text).map(|time| time.to_string().into());
            let time = time.or_else(|| is_span.then(|| text.into()));
            return within(digits, time.ok_or("is not a time of day such as 21:30:00")?);
        }
        let has_time = || Err("has a time of day, which would be lost".to_owned());
        let Some(moment) = Moment::parse(text) else {
            // Only the server knows whether it has such dates.
            let is_special = ["infinity", "-infinity"].contains(&text)
                || text.starts_with("0000-00-00")
                || form == Form::Time && text.matches('-').count() >= 2;
            return if !is_special {
                Err("is not a valid date such as 2026-01-31 or 2026-01-31 21:30:00".to_owned())
            } else if let Self::Timestamp(digits, _) = *self {
                within(digits, text.into())
            } else if text.contains(':') {
                has_time()
            } else {
                Ok((Form::Time, text.into()))
            };
        };
        let Self::Timestamp(digits, zone) = *self else {
            if moment.civil.time() != Time::midnight() {
                return has_time();
            }
            return Ok((Form::Time, text[..10].into()));
        };
        let moment = zones.convert(moment, zone)?;
        let suffix = if moment.offset.is_some() { "+00:00" } else { "" };
        within(digits, (moment.text().ok_or("is out of range")? + suffix).into())
    }
}

fn owned<'t>((form, text): (Form, Cow<'_, str>)) -> (Form, Cow<'t, str>) {
    (form, text.into_owned().into())
}

/// The ways to get a value into a column that would change it.
pub(super) const REMEDY: &str =
    "change it in the source, widen the column, or list the column in `allow_rounding`";

fn rounded() -> String {
    format!("would be rounded; {REMEDY}")
}

pub(crate) fn flag(text: &str) -> Option<bool> {
    let is_in = |words: [&str; 6]| words.iter().any(|word| text.eq_ignore_ascii_case(word));
    let is_true = is_in(["true", "1", "t", "yes", "y", "on"]);
    (is_true || is_in(["false", "0", "f", "no", "n", "off"])).then_some(is_true)
}

fn bytes(form: Form, text: &str, length: Option<usize>) -> Fitted<'_> {
    if form.is_number() || matches!(form, Form::Bool | Form::Other) {
        return Err("is not binary data or text; cast it in the query".to_owned());
    }
    let hex: Cow<'_, str> =
        if form == Form::Bytes { text.into() } else { hex_text(text.as_bytes()).into() };
    let count = (hex.len() / 2).saturating_sub(1);
    match length {
        Some(length) if length != count => Err(format!("has {count} bytes instead of {length}")),
        Some(_) | None => Ok((Form::Bytes, hex)),
    }
}

fn has_decimal_comma(text: &str) -> bool {
    let is_inside = |it: &[u8]| it[0].is_ascii_digit() && it[1] == b',' && it[2].is_ascii_digit();
    !text.starts_with('{') && text.as_bytes().windows(3).any(is_inside)
}

fn has_long_number(json: &str) -> bool {
    let is_long = |number: &str, _| number.parse::<u64>().is_err() && !is_machine_number(number);
    quorate_expression::quote_numbers(json, is_long) != json
}

/// Returns whether SQLite's conversion would lose something, such as the zeros of `007`.
fn changes_as_number(form: Form, text: &str) -> bool {
    Decimal::parse(text.trim()).is_some_and(|number| {
        !is_machine_number(text) || !form.is_number() && number.plain() != text
    })
}
