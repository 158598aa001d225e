//! The argument and result types of each filter.

/// The accepted type of a filter's input or argument.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Takes {
    Anything,
    /// Anything but a list or a map.
    Scalar,
    Text,
    Number,
    Time,
    /// A list or a map.
    Items,
    /// A list, a map, or text as its characters.
    Parts,
    Map,
    /// A switch such as `reverse`.
    Flag,
}

/// The type of a filter's result.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Gives {
    Bool,
    Number,
    Time,
    Text,
    Json,
    /// Text that is as untyped as the input.
    Piece,
    Pieces,
    /// One item of the input.
    Item,
    /// A list of items of the input.
    Items,
    /// A list of such lists.
    Batches,
    /// The keys and values of a map.
    Pairs,
    /// It depends on the arguments.
    Computed,
}

pub(super) struct Signature {
    pub(super) input: Takes,
    /// The arguments by position, each with its keyword if it has one.
    pub(super) positional: &'static [(&'static str, Takes)],
    pub(super) required: usize,
    /// The arguments that have only a keyword.
    pub(super) keywords: &'static [(&'static str, Takes)],
    /// The accepted type of any further positional argument.
    pub(super) rest: Option<Takes>,
    pub(super) gives: Gives,
}

const CASE: (&str, Takes) = ("case_sensitive", Takes::Flag);
const REVERSE: (&str, Takes) = ("reverse", Takes::Flag);
const ATTRIBUTE: (&str, Takes) = ("attribute", Takes::Anything);
const DEFAULT: (&str, Takes) = ("default", Takes::Anything);
const TYPE: (&str, Takes) = ("type", Takes::Anything);
const NUMBER: (&str, Takes) = ("", Takes::Number);
const TEXT: (&str, Takes) = ("", Takes::Text);
const ANYTHING: (&str, Takes) = ("", Takes::Anything);

impl Signature {
    const fn new(input: Takes, gives: Gives) -> Self {
        Self { input, positional: &[], required: 0, keywords: &[], rest: None, gives }
    }

    const fn with(self, required: usize, positional: &'static [(&'static str, Takes)]) -> Self {
        Self { positional, required, ..self }
    }

    const fn named(self, keywords: &'static [(&'static str, Takes)]) -> Self {
        Self { keywords, ..self }
    }

    const fn and(self, rest: Takes) -> Self {
        Self { rest: Some(rest), ..self }
    }

    #[rustfmt::skip]
    pub(super) fn of(filter: &str) -> Option<Self> {
        use {Gives as G, Takes as T};
        let new = Self::new;
        Some(match filter {
            "abs" => new(T::Number, G::Number),
            "round" => new(T::Number, G::Number).with(0, &[("precision", T::Number), ("method", T::Text)]),
            "int" => new(T::Scalar, G::Number).with(0, &[DEFAULT, ("base", T::Number)]),
            "float" => new(T::Scalar, G::Number).with(0, &[DEFAULT]),
            "bool" => new(T::Anything, G::Bool),
            "string" | "json" | "shell_quote" => new(T::Anything, G::Text),
            super::run::GUARD => new(T::Anything, G::Computed).and(T::Anything),
            "from_json" => new(T::Anything, G::Json),
            "default" | "d" => new(T::Anything, G::Computed).with(0, &[ANYTHING, ("", T::Flag)]),
            "add_seconds" | "add_minutes" | "add_hours" | "add_days" | "add_weeks" | "add_months"
            | "add_years" => new(T::Time, G::Time).with(1, &[NUMBER]),
            "first_day_of_week" | "last_day_of_week" => new(T::Time, G::Time).with(0, &[TEXT]),
            "first_day_of_month" | "first_day_of_quarter" | "first_day_of_year"
            | "last_day_of_month" | "last_day_of_quarter" | "last_day_of_year" => new(T::Time, G::Time),
            "week" | "week_year" => new(T::Time, G::Number).with(0, &[TEXT]),
            "weekday" | "quarter" | "day_of_year" | "timestamp" => new(T::Time, G::Number),
            "date" => new(T::Time, G::Computed).with(0, &[TEXT]).named(&[("zone", T::Text)]),
            "capitalize" | "lower" | "upper" | "title" | "e" | "escape" | "safe" => new(T::Text, G::Piece),
            "trim" => new(T::Text, G::Piece).with(0, &[TEXT]),
            "replace" => new(T::Text, G::Piece).with(2, &[TEXT, TEXT, ("count", T::Number)]),
            "indent" => new(T::Anything, G::Text).with(0, &[("width", T::Number), ("first", T::Flag), ("blank", T::Flag)]),
            "split" => new(T::Text, G::Pieces).with(0, &[TEXT, NUMBER]),
            "lines" => new(T::Text, G::Pieces),
            "format" => new(T::Text, G::Text).and(T::Anything),
            "dolphin_placeholders" => new(T::Anything, G::Computed).with(1, &[TEXT]).and(T::Anything),
            "length" | "count" => new(T::Parts, G::Number),
            "first" | "last" => new(T::Parts, G::Item),
            "list" => new(T::Parts, G::Items),
            "reverse" => new(T::Parts, G::Computed),
            "attr" => new(T::Items, G::Computed).with(1, &[ANYTHING]),
            "batch" | "slice" => new(T::Parts, G::Batches).with(1, &[NUMBER, ANYTHING]),
            "chain" | "zip" => new(T::Items, G::Computed).and(T::Items),
            "join" => new(T::Items, G::Text).with(0, &[("d", T::Text), ATTRIBUTE]),
            "sum" => new(T::Items, G::Computed).with(0, &[ATTRIBUTE, ("start", T::Anything)]),
            "items" => new(T::Map, G::Pairs),
            "dictsort" => new(T::Map, G::Pairs).named(&[CASE, REVERSE, TYPE, ("by", T::Anything)]),
            "sort" => new(T::Items, G::Items).named(&[CASE, REVERSE, TYPE, ATTRIBUTE]),
            "unique" => new(T::Items, G::Items).named(&[CASE, TYPE, ATTRIBUTE]),
            "min" | "max" => new(T::Items, G::Item).named(&[CASE, TYPE, ATTRIBUTE]),
            "groupby" => new(T::Items, G::Computed).with(1, &[ATTRIBUTE]).named(&[CASE, TYPE, DEFAULT]),
            "map" => new(T::Items, G::Computed).named(&[ATTRIBUTE, DEFAULT]).and(T::Anything),
            "select" | "reject" => new(T::Items, G::Items).and(T::Anything),
            "selectattr" | "rejectattr" => new(T::Items, G::Items).with(1, &[TEXT]).and(T::Anything),
            _ => return None,
        })
    }
}
