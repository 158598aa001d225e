//! Chooses the types of a new table or file.
//!
//! A column has the type that its source declares. Without one, the forms of its values decide, as
//! with the numbers of JSON. Text is never read as anything else.

use super::batch::{Batch, Form};
use super::fit::Type;
use super::moment::Moment;
use super::number::{Decimal, longest_fraction};
use super::table::Field;
use super::zones::Zone;

/// Returns the nearest type that every database and Parquet have.
#[expect(clippy::wildcard_enum_match_arm, reason = "the others are text")]
pub(super) fn portable(kind: &Type) -> Type {
    match *kind {
        Type::Bool
        | Type::Integer(..)
        | Type::Decimal(_)
        | Type::Float { .. }
        | Type::Date
        | Type::Time(_)
        | Type::Timestamp(..) => kind.clone(),
        Type::Bytes(_) => Type::Bytes(None),
        _ => Type::TEXT,
    }
}

/// The types that the values of each column need.
pub(super) struct Profile<'f> {
    fields: &'f [Field],
    /// For each column, the narrowest type so far, the longest fraction and the longest whole part.
    seen: Vec<(Option<Type>, usize, usize)>,
    /// For each column, whether it has a number that a double would change, or a time that 32 bits
    /// of seconds may not reach.
    pub(super) wide: Vec<bool>,
}

impl<'f> Profile<'f> {
    pub(super) fn new(fields: &'f [Field]) -> Self {
        Self { fields, seen: vec![(None, 0, 0); fields.len()], wide: vec![false; fields.len()] }
    }

    pub(super) fn add(&mut self, batch: &Batch) {
        for row in 0..batch.rows {
            for ((((form, text), field), (kind, digits, whole)), is_wide) in
                batch.row(row).zip(self.fields).zip(&mut self.seen).zip(&mut self.wide)
            {
                // SQLite keeps its times as text.
                let form =
                    if (form, field.form) == (Form::Text, Form::Time) { Form::Time } else { form };
                let Some(own) = of_value(form, text) else { continue };
                if own == Type::Decimal(None) {
                    let start = text.trim_start_matches('-').bytes();
                    *whole = (*whole).max(start.take_while(u8::is_ascii_digit).count());
                    let (exact, double) =
                        (Decimal::parse(text), text.parse::<f64>().unwrap_or_default());
                    *is_wide |= !exact.as_ref().is_some_and(|it| it.is_kept_by(double));
                    let plain = exact.map(|it| longest_fraction(&it.plain()));
                    let written =
                        text.split_once('.').map_or(0, |(_, fraction)| fraction.len().min(18));
                    *digits = (*digits).max(plain.unwrap_or_default()).max(written);
                } else if form == Form::Time {
                    *is_wide |= !("1970-01-03".."2038-01-18").contains(&text);
                    *digits = (*digits).max(longest_fraction(text));
                }
                *kind = Some(kind.take().map_or_else(|| own.clone(), |known| common(known, &own)));
            }
        }
    }

    /// Returns the type of each column. A decimal without limits gets these, with another scale
    /// if its values need one.
    #[expect(clippy::wildcard_enum_match_arm, reason = "the others have no limits to choose")]
    pub(super) fn kinds(&self, limits: Option<(i64, i64)>) -> Vec<Type> {
        let all =
            self.fields.iter().zip(&self.seen).map(|(field, (seen, digits, whole))| {
                let of_form = || {
                    of_value(
                        field.form,
                        if field.form == Form::Time { "2000-01-01 00:00" } else { "0" },
                    )
                };
                let declared = field.kind.as_ref().map(portable);
                match declared.or_else(|| seen.clone()).or_else(of_form).unwrap_or(Type::TEXT) {
                    Type::Decimal(None) => Type::Decimal(limits.map(|(all, scale)| {
                        (all, scale.min(all - *whole as i64).max(*digits as i64))
                    })),
                    Type::Time(own) => Type::Time(own.max(*digits)),
                    Type::Timestamp(own, zone) => Type::Timestamp(own.max(*digits), zone),
                    other => other,
                }
            });
        all.collect()
    }
}

fn of_value(form: Form, text: &str) -> Option<Type> {
    Some(match form {
        Form::Null => return None,
        Form::Bool => Type::Bool,
        Form::Number if text.parse::<i64>().is_ok() => Type::signed(64),
        Form::Number => Type::Decimal(None),
        Form::Float => Type::DOUBLE,
        Form::Bytes => Type::Bytes(None),
        Form::Time => match Moment::parse(text) {
            Some(_) if !text.contains(':') => Type::Date,
            Some(it) => {
                Type::Timestamp(6, if it.offset.is_some() { Zone::Kept } else { Zone::Dropped })
            }
            None if super::moment::time_of_day(text).is_some() => Type::Time(6),
            None => Type::TEXT,
        },
        Form::Text | Form::Other => Type::TEXT,
    })
}

fn common(one: Type, other: &Type) -> Type {
    const LOCAL: Type = Type::Timestamp(6, Zone::Dropped);
    match (&one, other) {
        _ if one == *other => one,
        (Type::Integer(..) | Type::Decimal(_), Type::Integer(..) | Type::Decimal(_)) => {
            Type::Decimal(None)
        }
        _ if one.is_number() && other.is_number() => Type::DOUBLE,
        (Type::Date, &LOCAL) | (&LOCAL, Type::Date) => LOCAL,
        _ => Type::TEXT,
    }
}
