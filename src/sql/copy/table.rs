//! The target table: its name, its columns, and which column each field of the source goes to.

use super::Rounding;
use super::batch::Form;
use super::fit::Type;
use super::pipe::shown;
use super::zones::{Clock, Zones};
use quorate_runtime::task::{Failure, log_line};

/// A column of the source.
#[derive(Clone)]
pub(crate) struct Field {
    pub(crate) name: String,
    pub(crate) form: Form,
    /// The type that the source declares and enforces.
    pub(crate) kind: Option<Type>,
    /// The zone of instants to which the driver gives no offset.
    pub(crate) clock: Option<Clock>,
    /// Whether the values are floats of 32 bits that arrive with the digits of a double.
    pub(crate) is_widened: bool,
    pub(crate) wire: Option<Wire>,
}

impl Field {
    pub(crate) fn new(name: &str, form: Form) -> Self {
        Self { name: name.to_owned(), form, kind: None, clock: None, is_widened: false, wire: None }
    }

    pub(crate) fn of_type(name: &str, kind: Type) -> Self {
        Self { kind: Some(kind), ..Self::new(name, Form::Text) }
    }
}

/// A PostgreSQL type whose binary form means the same on every server.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) struct Wire {
    pub(crate) oid: i64,
    /// The length or precision, or -1 for no limit.
    pub(crate) modifier: i64,
}

/// A column of the target.
#[derive(Clone)]
pub(crate) struct Column {
    pub(crate) name: String,
    /// The type in the database's words.
    pub(crate) declared: String,
    pub(crate) kind: Type,
    /// Set where the server might replace a null, or reject it without naming the column.
    pub(crate) rejects_null: bool,
    pub(crate) wire: Option<Wire>,
    pub(crate) proof: Proof,
    /// Whether the source's column has the same type.
    pub(crate) is_same: bool,
    pub(crate) may_round: bool,
    /// Whether `upsert` lists the column.
    pub(crate) is_key: bool,
}

/// How a copy knows that a column keeps a value.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum Proof {
    /// By the known rules of its type.
    Rules,
    /// The server shows what it stores.
    Shown,
    /// The server compares what it stores with the value in this wider type.
    Cast(&'static str),
}

impl Column {
    pub(crate) fn new(name: String, declared: String, kind: Type) -> Self {
        let (proof, is_same, may_round) = (Proof::Rules, false, false);
        Self {
            name,
            declared,
            kind,
            rejects_null: false,
            wire: None,
            proof,
            is_same,
            may_round,
            is_key: false,
        }
    }

    pub(crate) fn is_unproven(&self) -> bool {
        self.proof != Proof::Rules && !self.is_same && !self.may_round
    }

    pub(crate) fn label(&self) -> String {
        match self.declared.as_str() {
            "" => format!("{:?}", self.name),
            declared => format!("{:?} ({declared:.80})", self.name),
        }
    }
}

/// A table, with all its columns or with those that a copy fills.
pub(crate) struct Table {
    /// The name for use in SQL.
    pub(crate) name: String,
    pub(crate) columns: Vec<Column>,
    /// Whether rows pass in PostgreSQL's binary format, because every value is sure to fit.
    pub(crate) is_binary: bool,
    pub(crate) zones: Zones,
}

impl Table {
    pub(crate) fn new(name: String, columns: Vec<Column>) -> Self {
        Self { name, columns, is_binary: false, zones: Zones::default() }
    }

    /// Returns a table that takes every value of a source as it is.
    pub(super) fn of_fields(name: String, fields: &[Field]) -> Self {
        let column = |it: &Field| Column::new(it.name.clone(), String::new(), Type::Any);
        Self::new(name, fields.iter().map(column).collect())
    }

    /// Makes the table take rows only as cells.
    pub(crate) fn without_binary(mut self) -> Self {
        self.columns.iter_mut().for_each(|column| column.wire = None);
        self
    }

    pub(super) fn allow_rounding(&mut self, allowed: &Rounding) -> Result<(), String> {
        let names = match allowed {
            Rounding::All(false) => Vec::new(),
            Rounding::All(true) => self.columns.iter().map(|it| it.name.clone()).collect(),
            Rounding::Columns(names) => {
                let found = names.iter().map(|name| self.find(name).map(|it| it.name.clone()));
                found.collect::<Result<_, _>>()?
            }
        };
        self.columns.iter_mut().for_each(|column| column.may_round = names.contains(&column.name));
        Ok(())
    }

    /// Keeps the column of each field, in the order of the fields.
    pub(crate) fn select(
        self,
        fields: &[Field],
        listed: Option<&[String]>,
    ) -> Result<Self, String> {
        let names: Vec<&String> = match listed {
            Some(listed) if listed.len() != fields.len() => {
                let (listed, found) = (listed.len(), fields.len());
                return Err(format!(
                    "`columns` lists {listed}, but the source has {found} columns"
                ));
            }
            Some(listed) => listed.iter().collect(),
            None => fields.iter().map(|field| &field.name).collect(),
        };
        let mut columns: Vec<Column> = Vec::new();
        for name in names {
            let column = self.find(name).map_err(|problem| {
                problem + ". Rename the column in the source, or set `columns` under `to`"
            })?;
            if columns.iter().any(|earlier| earlier.name == column.name) {
                return Err(format!(
                    "the source has two columns for {:?}; rename one",
                    column.name
                ));
            }
            columns.push(column.clone());
        }
        if columns.is_empty() {
            return Err("there are no columns to copy; list some in `columns`".to_owned());
        }
        let names = self.columns.iter().map(|column| column.name.as_str());
        let rest: Vec<_> = names.filter(|&name| columns.iter().all(|it| it.name != name)).collect();
        if !rest.is_empty() {
            log_line(format_args!("note: these columns get their defaults: {}", rest.join(", ")));
        }
        for (field, column) in fields.iter().zip(&mut columns) {
            let pair = field.wire.zip(column.wire);
            column.is_same =
                pair.is_some_and(|(from, to)| from == to || from.oid == to.oid && to.modifier < 0);
        }
        let is_binary = columns.iter().all(|column| column.is_same);
        Ok(Self { columns, is_binary, ..self })
    }

    pub(super) fn find(&self, name: &str) -> Result<&Column, String> {
        if let Some(exact) = self.columns.iter().find(|column| column.name == name) {
            return Ok(exact);
        }
        let plain = |name: &str| name.to_lowercase().replace([' ', '\u{a0}', '\n', '-'], "_");
        let wanted = plain(name);
        let similar: Vec<_> = self.columns.iter().filter(|it| plain(&it.name) == wanted).collect();
        if let [one] = similar[..] {
            return Ok(one);
        }
        let known: Vec<_> = self.columns.iter().map(|column| column.name.as_str()).collect();
        Err(format!(
            "table {} has no column {}; its columns are {:.300}",
            self.name,
            shown(name),
            known.join(", ")
        ))
    }

    /// Returns the name, followed by the columns in parentheses.
    pub(crate) fn with_columns(&self, quote: &str) -> String {
        let names: Vec<_> = self.columns.iter().map(|column| quoted(&column.name, quote)).collect();
        format!("{} ({})", self.name, names.join(", "))
    }
}

pub(crate) fn quoted(name: &str, quote: &str) -> String {
    format!("{quote}{}{quote}", name.replace(quote, &quote.repeat(2)))
}

/// The parts of a name such as `sales."Orders"`, each with whether it was quoted. The name can come
/// from a template, so it never reaches the database as written.
pub(crate) struct TableName(pub(crate) Vec<(String, bool)>);

impl TableName {
    pub(crate) fn parse(text: &str) -> Result<Self, Failure> {
        let (mut parts, mut rest) = (Vec::new(), text.trim());
        while let Some((part, after)) = first_part(rest).filter(|_| parts.len() < 3) {
            parts.push(part);
            if after.is_empty() {
                return Ok(Self(parts));
            }
            rest = after.strip_prefix('.').unwrap_or_default();
        }
        Err(Failure::permanent(format!(
            "{} is not a table name; write orders, sales.orders or \"Order Lines\"",
            shown(text)
        )))
    }

    /// Writes the name as SQL. `bare` writes a part that had no quotes.
    pub(crate) fn sql(&self, quote: &str, bare: impl Fn(&str) -> String) -> String {
        let parts = self.0.iter();
        let parts =
            parts.map(|(it, is_quoted)| if *is_quoted { quoted(it, quote) } else { bare(it) });
        parts.collect::<Vec<_>>().join(".")
    }

    /// Returns the schema, if there is one, and the table's own name.
    pub(crate) fn split(&self) -> (Option<&str>, &str) {
        let mut parts = self.0.iter().rev().map(|(part, _)| part.as_str());
        let own = parts.next().unwrap_or_default();
        (parts.next(), own)
    }
}

fn first_part(text: &str) -> Option<((String, bool), &str)> {
    let mut quotes = [('"', '"'), ('`', '`'), ('[', ']')].into_iter();
    let (part, rest, is_quoted) = match quotes.find(|(open, _)| text.starts_with(*open)) {
        Some((_, close)) => text[1..].split_once(close).map(|(part, rest)| (part, rest, true))?,
        None => {
            let end = text.find(|char: char| !char.is_alphanumeric() && !"_$".contains(char));
            let (part, rest) = text.split_at(end.unwrap_or(text.len()));
            (part, rest, !part.starts_with(|char: char| char.is_alphabetic() || char == '_'))
        }
    };
    // Some databases read a backslash in a quoted name as an escape.
    (!part.is_empty() && !part.contains(['\0', '\\'])).then(|| ((part.to_owned(), is_quoted), rest))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_table_name_cannot_carry_sql() {
        let sql = |text| TableName::parse(text).map(|name| name.sql("\"", str::to_owned)).ok();
        assert_eq!(sql("s.[a.b]").as_deref(), Some("s.\"a.b\""));
        assert_eq!(sql("`a\"; b`").as_deref(), Some("\"a\"\"; b\""));
        for text in ["", "a.", "a b", "a; drop table b", "\"a", "a.b.c.d", "a--"] {
            assert_eq!(sql(text), None, "{text}");
        }
    }
}
