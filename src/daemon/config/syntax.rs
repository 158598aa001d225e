//! How each type of setting is written in a flag, a variable and the sample file.

use std::collections::BTreeMap;
use std::path::PathBuf;
use std::time::Duration;

use clap::ArgMatches;
use clap::builder::ValueParser;
use quorate_api::view::Isolation;
use quorate_model::{Containment, DurationMs};
use quorate_runtime::http::Network;
use quorate_runtime::logging::LogFormat;
use quorate_worker::capacity::{Cores, Memory};

use super::{Age, LogSize, Size, Span};

/// The form of a setting's flag.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum Shape {
    /// The flag takes no value.
    Switch,
    /// The flag takes one value.
    Single,
    /// The flag can be repeated, and takes items separated by commas.
    List,
    /// The flag can be repeated, and takes one pair.
    Map,
}

/// The type of a setting.
pub(crate) trait Value: Clone + Send + Sync + 'static {
    /// The type in the complete configuration, such as `Duration` for `Span`.
    type Plain;
    const SHAPE: Shape;
    /// The placeholder in the help.
    const VALUE_NAME: &'static str;

    fn into_plain(self) -> Self::Plain;

    /// Parses the value of an environment variable.
    fn from_text(text: &str) -> Result<Self, String>;

    /// Converts the value of an environment variable to TOML syntax.
    fn to_toml(text: &str) -> String;

    /// Returns the parser of one value of the flag.
    fn flag_parser() -> ValueParser;

    /// Collects the results of [`flag_parser`](Self::flag_parser).
    fn from_flag(matches: &ArgMatches, id: &str) -> Option<Self> {
        matches.get_one(id).cloned()
    }
}

fn parse<T: std::str::FromStr<Err: ToString>>(text: &str) -> Result<T, String> {
    text.parse().map_err(|error: T::Err| error.to_string())
}

macro_rules! scalars {
    ($($type:ty => $plain:ty $([$field:tt])?, $shape:ident, $name:literal, $toml:literal;)+) => {$(
        impl Value for $type {
            type Plain = $plain;
            const SHAPE: Shape = Shape::$shape;
            const VALUE_NAME: &'static str = $name;

            fn into_plain(self) -> Self::Plain {
                self$(.$field)?
            }

            fn from_text(text: &str) -> Result<Self, String> {
                parse(text)
            }

            fn to_toml(text: &str) -> String {
                format!($toml, text)
            }

            fn flag_parser() -> ValueParser {
                clap::value_parser!($type).into()
            }
        }
    )+};
}

// Type => plain type [its field], shape, placeholder, TOML format.
scalars! {
    bool => Self, Switch, "", "{}";
    u32 => Self, Single, "COUNT", "{}";
    u64 => Self, Single, "COUNT", "{}";
    String => Self, Single, "NAME", "{:?}";
    PathBuf => Self, Single, "FILE", "{:?}";
    Age => DurationMs[0], Single, "DURATION", "{:?}";
    Span => Duration[0], Single, "DURATION", "{:?}";
    Size => u64[0], Single, "BYTES", "{:?}";
    LogSize => u64[0], Single, "BYTES", "{:?}";
    Memory => Self, Single, "BYTES", "{:?}";
    Cores => Self, Single, "CORES", "{:?}";
    Containment => Self, Single, "MODE", "{:?}";
    Isolation => Self, Single, "MODE", "{:?}";
    LogFormat => Self, Single, "FORMAT", "{:?}";
    Network => Self, Single, "ADDRESS", "{:?}";
}

fn items(text: &str) -> impl Iterator<Item = &str> {
    text.split(',').map(str::trim).filter(|item| !item.is_empty())
}

impl<T: Value> Value for Vec<T> {
    type Plain = Self;
    const SHAPE: Shape = Shape::List;
    const VALUE_NAME: &'static str = T::VALUE_NAME;

    fn into_plain(self) -> Self {
        self
    }

    fn from_text(text: &str) -> Result<Self, String> {
        items(text).map(T::from_text).collect()
    }

    fn to_toml(text: &str) -> String {
        format!("[{}]", items(text).map(T::to_toml).collect::<Vec<_>>().join(", "))
    }

    fn flag_parser() -> ValueParser {
        T::flag_parser()
    }

    fn from_flag(matches: &ArgMatches, id: &str) -> Option<Self> {
        Some(matches.get_many::<T>(id)?.cloned().collect())
    }
}

fn pair(text: &str) -> Option<(String, String)> {
    text.split_once('=').map(|(key, value)| (key.to_owned(), value.to_owned()))
}

impl Value for BTreeMap<String, String> {
    type Plain = Self;
    const SHAPE: Shape = Shape::Map;
    const VALUE_NAME: &'static str = "KEY=VALUE";

    fn into_plain(self) -> Self {
        self
    }

    fn from_text(text: &str) -> Result<Self, String> {
        let parse = |item| pair(item).ok_or_else(|| format!("expected NAME=VALUE, got {item:?}"));
        items(text).map(parse).collect()
    }

    fn to_toml(text: &str) -> String {
        let pairs = items(text).filter_map(pair).map(|(key, value)| format!("{key:?} = {value:?}"));
        format!("{{{}}}", pairs.collect::<Vec<_>>().join(", "))
    }

    fn flag_parser() -> ValueParser {
        ValueParser::new(|text: &str| {
            pair(text).filter(|(key, _)| !key.is_empty()).ok_or("expected KEY=VALUE")
        })
    }

    fn from_flag(matches: &ArgMatches, id: &str) -> Option<Self> {
        Some(matches.get_many::<(String, String)>(id)?.cloned().collect())
    }
}

/// A field of any type, so that one loop reads all settings and no code is compiled per setting.
pub(super) trait Slot {
    fn set_from_text(&mut self, text: &str) -> Result<(), String>;
    fn set_from_flag(&mut self, matches: &ArgMatches, id: &str);
}

impl<T: Value> Slot for Option<T> {
    fn set_from_text(&mut self, text: &str) -> Result<(), String> {
        *self = Some(T::from_text(text)?);
        Ok(())
    }

    fn set_from_flag(&mut self, matches: &ArgMatches, id: &str) {
        *self = T::from_flag(matches, id);
    }
}

/// Returns the given value, or else parses the default.
#[inline(never)]
pub(super) fn or_default<T: Value>(given: Option<T>, default: &str) -> T::Plain {
    given.unwrap_or_else(|| T::from_text(default).expect("a default is valid")).into_plain()
}
