//! Exact decimal numbers, for deciding whether a column would round a value.

/// The largest exponent that is written out as digits.
const EXPONENT_MAX: i64 = 1_000;

/// The number `digits` times ten to the power of `exponent`.
#[derive(Debug, PartialEq, Eq)]
pub(crate) struct Decimal {
    is_negative: bool,
    /// Without leading and trailing zeros, so it is empty for zero.
    digits: String,
    exponent: i64,
}

impl Decimal {
    pub(crate) fn parse(text: &str) -> Option<Self> {
        let unsigned = text.strip_prefix(['-', '+']).unwrap_or(text);
        let (mantissa, exponent) = unsigned.split_once(['e', 'E']).unwrap_or((unsigned, "0"));
        let exponent =
            exponent.parse().ok().filter(|it| (-EXPONENT_MAX..=EXPONENT_MAX).contains(it))?;
        let (whole, fraction) = mantissa.split_once('.').unwrap_or((mantissa, ""));
        let mut digits = [whole, fraction].concat();
        if !is_digits(&digits) {
            return None;
        }
        digits.truncate(digits.trim_end_matches('0').len());
        let exponent: i64 = exponent + whole.len() as i64 - digits.len() as i64;
        digits.drain(..digits.len() - digits.trim_start_matches('0').len());
        let is_zero = digits.is_empty();
        let is_negative = text.starts_with('-') && !is_zero;
        Some(Self { is_negative, digits, exponent: if is_zero { 0 } else { exponent } })
    }

    /// Returns whether the number needs at most `scale` digits after the point.
    pub(crate) fn has_scale(&self, scale: i64) -> bool {
        self.digits.is_empty() || -self.exponent <= scale
    }

    /// Returns whether the number is below ten to the power of `digits`.
    pub(crate) fn has_magnitude(&self, digits: i64) -> bool {
        self.digits.is_empty() || self.digits.len() as i64 + self.exponent <= digits
    }

    /// Returns whether a float has all the digits of this number.
    pub(crate) fn is_kept_by(&self, float: impl std::fmt::LowerExp) -> bool {
        let places = self.digits.len().saturating_sub(1);
        let is_same = |text: String| Self::parse(&text).as_ref() == Some(self);
        is_same(format!("{float:e}")) || places < 1_000 && is_same(format!("{float:.places$e}"))
    }

    /// Rounds to `scale` digits after the point, and a half away from zero.
    pub(super) fn rounded(self, scale: i64) -> Self {
        if self.has_scale(scale) {
            return self;
        }
        let kept = usize::try_from(self.digits.len() as i64 + self.exponent + scale).ok();
        let (head, tail) = kept.map_or(("", ""), |kept| self.digits.split_at(kept));
        let mut digits = format!("0{head}");
        if tail >= "5" {
            let nines = digits.len() - digits.trim_end_matches('9').len();
            digits.truncate(digits.len() - nines);
            let last = digits.pop().and_then(|digit| digit.to_digit(10)).unwrap_or(0);
            digits = format!("{digits}{}{}", last + 1, "0".repeat(nines));
        }
        let sign = if self.is_negative { "-" } else { "" };
        Self::parse(&format!("{sign}{digits}e{}", -scale)).unwrap_or(self)
    }

    /// Writes the number without an exponent.
    pub(crate) fn plain(&self) -> String {
        let (sign, digits) = (if self.is_negative { "-" } else { "" }, &self.digits);
        let shift = usize::try_from(self.exponent.unsigned_abs()).unwrap_or_default();
        if self.exponent >= 0 {
            return format!("{sign}{digits:0>1}{}", "0".repeat(shift));
        }
        let padded = "0".repeat((shift + 1).saturating_sub(digits.len())) + digits;
        let (whole, fraction) = padded.split_at(padded.len() - shift);
        format!("{sign}{whole}.{fraction}")
    }
}

pub(crate) fn is_digits(text: &str) -> bool {
    !text.is_empty() && text.bytes().all(|byte| byte.is_ascii_digit())
}

/// Returns whether a 64-bit integer or a double holds a number without loss.
pub(crate) fn is_machine_number(text: &str) -> bool {
    let as_double = || Some(Decimal::parse(text)?.is_kept_by(text.parse::<f64>().ok()?));
    text.parse::<i64>().is_ok() || as_double() == Some(true)
}

/// Returns the shortest text that reads back as the same float.
pub(crate) fn float_text(float: impl std::fmt::Debug) -> String {
    let text = format!("{float:?}");
    text.strip_suffix(".0").unwrap_or(&text).replace("inf", "Infinity")
}

/// Returns the most digits that follow a point in a text, not counting trailing zeros.
pub(crate) fn longest_fraction(text: &str) -> usize {
    let fractions = text.split('.').skip(1).map(|rest| {
        let end = rest.bytes().take_while(u8::is_ascii_digit).count();
        rest[..end].trim_end_matches('0').len()
    });
    fractions.max().unwrap_or(0)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn numbers_are_written_out_without_loss() {
        for (text, plain) in [
            ("-0.00", "0"),
            ("+012.50", "12.5"),
            ("1.5e3", "1500"),
            ("-15E-4", "-0.0015"),
            (".5", "0.5"),
        ] {
            assert_eq!(Decimal::parse(text).unwrap().plain(), plain);
        }
        for text in ["", ".", "-", "1e", "1e9999", "1.2.3", "0x10", "1 ", "--1"] {
            assert_eq!(Decimal::parse(text), None, "{text}");
        }
    }

    #[test]
    fn a_half_is_rounded_away_from_zero() {
        for (text, scale, rounded) in [
            ("-9.995", 2, "-10"),
            ("0.5", 0, "1"),
            ("0.0049", 2, "0"),
            ("0.0009", 2, "0"),
            ("149", -2, "100"),
        ] {
            assert_eq!(Decimal::parse(text).unwrap().rounded(scale).plain(), rounded);
        }
    }

    #[test]
    fn a_double_keeps_a_number_only_if_no_digit_changes() {
        for text in ["0.1", "0.10000000000000001", "1e300", "9007199254740993"] {
            assert!(is_machine_number(text), "{text}");
        }
        for text in ["0.1234567890123456789", "1e400", "1e-400", "18446744073709551615"] {
            assert!(!is_machine_number(text), "{text}");
        }
    }
}
