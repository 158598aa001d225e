//! Expands a list in `IN (:name)` into one bind parameter per item.
//!
//! Bound whole, a list would be one string that equals nothing, so `NOT IN` would match every row.

use std::collections::BTreeMap;

use serde_json::Value;

use super::sql_token::{Dialect, Kind, Token, tokenize};
use super::statement::Statement;

/// Maximum number of list values in one statement. SQLite binds at most 32,766 values.
const VALUES_MAX: usize = 30_000;

/// Keywords after which a parenthesis starts a row, and not the arguments of a function.
const BEFORE_ROW: [&str; 14] = [
    "where", "and", "or", "xor", "not", "on", "when", "then", "else", "having", "select",
    "distinct", "by", "row",
];

/// Tokens that can stand around a parameter in `IN (...)`, and would treat a list as one string.
const WRAPPER_STARTS: [&str; 8] =
    ["(", "select", "values", "row", "cast", "lower", "upper", "trim"];
const WRAPPER_ENDS: [&str; 4] = [")", "::", "as", "collate"];

type Values = BTreeMap<String, Value>;

impl Statement {
    /// Returns the parameters that stand next to `<>` or `!=` without a cast. A list in such a
    /// place differs from every single value.
    pub fn compared_for_inequality(&self) -> impl Iterator<Item = &str> {
        self.pieces.windows(3).step_by(2).filter_map(|around| {
            let before = around[0].trim_end_matches(|it: char| it.is_whitespace() || it == '(');
            let after = around[2].trim_start();
            let is_compared =
                ["<>", "!="].iter().any(|it| before.ends_with(it) || after.starts_with(it));
            let rest = after.trim_start_matches(|it: char| it.is_whitespace() || it == ')');
            let is_converted = ["::", "->"].iter().any(|it| rest.starts_with(it));
            (is_compared && !is_converted).then_some(around[1].as_str())
        })
    }

    /// Returns the text in which each parameter is one token, and their names by its offset.
    fn with_markers(&self) -> (String, BTreeMap<usize, &str>) {
        let (mut text, mut names) = (String::new(), BTreeMap::new());
        for pair in self.pieces.chunks(2) {
            text.push_str(&pair[0]);
            if let Some(name) = pair.get(1) {
                names.insert(text.len() + 1, name.as_str());
                text.push_str(" 0 ");
            }
        }
        (text, names)
    }

    /// Returns a parameter that is all of a list after `NOT IN` or `<> ALL`, and is empty.
    #[must_use]
    pub fn empty_exclusion(&self, dialect: Dialect, values: &Values) -> Option<&str> {
        let is_empty =
            |name: &str| values.get(name).is_some_and(|it| list(name, it) == Ok(Some(Vec::new())));
        self.names().find(|name| is_empty(name))?;
        let (text, names) = self.with_markers();
        let mut tokens = tokenize(&text, dialect).ok()?;
        tokens.retain(|token| token.kind != Kind::Comment);
        tokens.iter().enumerate().find_map(|(at, token)| {
            let name = *names.get(&token.at).filter(|name| is_empty(name))?;
            let mut before = tokens[..at].iter().rev().skip_while(|it| it.is(&["(", "cast"]));
            let (keyword, negation) = (before.next()?, before.next()?);
            let excludes = keyword.is(&["in"]) && negation.is(&["not"])
                || keyword.is(&["all"]) && negation.is(&["<>", "!="]);
            (excludes && !tokens.get(at + 1).is_some_and(|it| it.is(&[","]))).then_some(name)
        })
    }

    /// Expands the lists that follow `IN`. Adds their items to `values`, with names like `ids[0]`.
    /// Returns whether the statement has changed.
    ///
    /// # Errors
    ///
    /// Returns the reason if `IN` cannot compare with a value. The reason never quotes the value.
    pub fn expand_lists(&mut self, dialect: Dialect, values: &mut Values) -> Result<bool, String> {
        if !self.has(&["in"]) || self.pieces.len() == 1 {
            return Ok(false);
        }
        let (text, names) = self.with_markers();
        let mut tokens = tokenize(&text, dialect).map_err(|error| error.message)?;
        tokens.retain(|token| token.kind != Kind::Comment);
        let mut expansion =
            Expansion { tokens, names, dialect, values, edits: BTreeMap::new(), count: 0 };
        expansion.scan()?;
        if expansion.edits.is_empty() {
            return Ok(false);
        }
        self.pieces = expansion.pieces(&text);
        Ok(true)
    }
}

struct Expansion<'a> {
    tokens: Vec<Token<'a>>,
    /// The parameters, by the offset of their token.
    names: BTreeMap<usize, &'a str>,
    dialect: Dialect,
    values: &'a mut Values,
    /// The pieces that replace a token, by its position. No pieces remove the token.
    edits: BTreeMap<usize, Vec<String>>,
    /// The number of list values so far.
    count: usize,
}

impl<'a> Expansion<'a> {
    fn is(&self, at: usize, texts: &[&str]) -> bool {
        self.tokens.get(at).is_some_and(|token| token.is(texts))
    }

    fn follows(&self, at: usize, texts: &[&str]) -> bool {
        at > 0 && self.is(at - 1, texts)
    }

    fn name(&self, at: usize) -> Option<&'a str> {
        self.names.get(&self.tokens.get(at)?.at).copied()
    }

    fn scan(&mut self) -> Result<(), String> {
        // Each open bracket, and whether it holds the items of an `IN`.
        let mut open: Vec<(usize, bool)> = Vec::new();
        for at in 0..self.tokens.len() {
            // `POSITION(a IN b)` searches a string.
            let is_search = open.last().is_some_and(|&(at, _)| self.follows(at, &["position"]));
            let follows_in = self.follows(at, &["in"]) && !is_search;
            if self.is(at, &["(", "["]) {
                open.push((at, follows_in));
            } else if self.is(at, &[")", "]"]) {
                open.pop();
            } else if follows_in {
                self.bare(at)?;
            }
            if let Some((start, has_items @ true)) = open.last_mut()
                && self.is(at, &["(", ","])
            {
                *has_items = !self.is(at + 1, &["select", "with"]);
                self.item(*start, at + 1)?;
            }
        }
        Ok(())
    }

    /// Expands `IN :name`.
    fn bare(&mut self, at: usize) -> Result<(), String> {
        let Some(name) = self.name(at) else { return Ok(()) };
        let value = self.values.get(name).cloned().unwrap_or_default();
        let items = list(name, &value)?.unwrap_or_else(|| vec![value]);
        let mut pieces = vec!["(".to_owned()];
        let inner = if items.is_empty() { self.empty(at - 1) } else { self.bind(name, items)? };
        append(&mut pieces, &inner);
        append(&mut pieces, &[")"]);
        self.edits.insert(at, pieces);
        Ok(())
    }

    /// Expands the item that starts at `first`, in the parentheses that open at `open`.
    fn item(&mut self, open: usize, first: usize) -> Result<(), String> {
        let at = (first..self.tokens.len()).find(|&at| !self.is(at, &WRAPPER_STARTS));
        let Some((at, name)) = at.and_then(|at| Some((at, self.name(at)?))) else { return Ok(()) };
        let is_plain = at == first && self.is(at + 1, &[",", ")"]);
        let value = self.values.get(name).filter(|_| is_plain || self.is(at + 1, &WRAPPER_ENDS));
        let Some(value) = value else { return Ok(()) };
        let is_alone = at == open + 1 && self.is(at + 1, &[")"]);
        // Among other items, a mapping is one of several JSON values.
        let items = if is_alone { list(name, value)? } else { list(name, value).ok().flatten() };
        let Some(items) = items else { return Ok(()) };
        if !is_plain {
            return Err(format!(
                "`:{name}` is a list, but IN would compare with it as one value; write \
                 `in (:{name})` with nothing around the parameter"
            ));
        }
        if value.is_string() && !is_alone {
            return Err(format!(
                "`:{name}` is a string that holds a JSON list, and IN has other items too; convert \
                 it with `| from_json`, or pass `[VALUE]` to compare with the string"
            ));
        }
        let pieces = if items.is_empty() { self.remove(open, at) } else { self.bind(name, items)? };
        self.edits.insert(at, pieces);
        Ok(())
    }

    /// Removes the comma next to an empty list, and returns the list's replacement.
    fn remove(&mut self, open: usize, at: usize) -> Vec<String> {
        let is_kept = |at: &usize| self.edits.get(at).is_none_or(|pieces| !pieces.is_empty());
        let comma =
            if self.is(at + 1, &[","]) { Some(at + 1) } else { (open + 1..at).rfind(is_kept) };
        let Some(comma) = comma else { return self.empty(open - 1) };
        self.edits.insert(comma, Vec::new());
        Vec::new()
    }

    /// Returns the empty set for the `IN` at `keyword`. Only SQLite accepts `IN ()`.
    fn empty(&mut self, keyword: usize) -> Vec<String> {
        let is_negated = self.follows(keyword, &["not"]);
        let width = self.width(keyword - usize::from(is_negated));
        vec![match self.dialect {
            Dialect::Sqlite => String::new(),
            Dialect::Hive
            | Dialect::ClickHouse
            | Dialect::BigQuery
            | Dialect::Snowflake
            | Dialect::SqlServer
            | Dialect::Standard => {
                format!("SELECT {} WHERE 1 = 0", vec!["NULL"; width].join(", "))
            }
            Dialect::MySql | Dialect::MySqlWithoutEscapes | Dialect::Oracle => {
                format!("SELECT {} FROM DUAL WHERE 1 = 0", vec!["NULL"; width].join(", "))
            }
            // A subquery would need the type of the left side, which an array literal infers.
            Dialect::Postgres => {
                self.edits.extend(is_negated.then(|| (keyword - 1, Vec::new())));
                let operator = if is_negated { " <> ALL " } else { " = ANY " };
                self.edits.insert(keyword, vec![operator.to_owned()]);
                "'{}'".to_owned()
            }
        }]
    }

    /// Returns the number of columns in the operand that ends before `end`.
    fn width(&self, end: usize) -> usize {
        if !self.follows(end, &[")"]) {
            return 1;
        }
        let (mut depth, mut width) = (0, 1);
        for at in (1..end).rev() {
            depth += i32::from(self.is(at, &[")"])) - i32::from(self.is(at, &["("]));
            width += usize::from(depth == 1 && self.is(at, &[","]));
            if depth == 1 && self.is(at, &["from"]) {
                // Of a subquery, only the select list counts.
                width = 1;
            }
            if depth == 0 {
                let is_call = self.tokens[at - 1].is_operand() && !self.follows(at, &BEFORE_ROW);
                return if is_call { 1 } else { width };
            }
        }
        1
    }

    /// Gives each item a parameter, and returns the pieces of `a, b` or `(a, b), (c, d)`.
    fn bind(&mut self, name: &str, items: Vec<Value>) -> Result<Vec<String>, String> {
        let width = items.first().and_then(Value::as_array).map(Vec::len);
        let mut pieces = vec![String::new()];
        for (at, item) in items.into_iter().enumerate() {
            if item.is_object() {
                return Err(format!(
                    "`:{name}` is a list of mappings, which IN cannot compare with; select one \
                     field with `| map(attribute=\"FIELD\") | list`"
                ));
            }
            if item.as_array().map(Vec::len) != width || width == Some(0) {
                return Err(format!(
                    "item {at} of `:{name}` has the wrong shape for IN; pass single values, or \
                     rows of one length"
                ));
            }
            append(&mut pieces, &[if at == 0 { "" } else { ", " }]);
            let Value::Array(row) = item else {
                self.bind_one(&mut pieces, format!("{name}[{at}]"), item);
                continue;
            };
            for (column, value) in row.into_iter().enumerate() {
                append(&mut pieces, &[if column == 0 { "(" } else { ", " }]);
                self.bind_one(&mut pieces, format!("{name}[{at}][{column}]"), value);
            }
            append(&mut pieces, &[")"]);
        }
        if self.count > VALUES_MAX {
            return Err(format!(
                "with `:{name}`, the statement has {} list values; the limit is {VALUES_MAX}, so \
                 load them into a table",
                self.count
            ));
        }
        Ok(pieces)
    }

    fn bind_one(&mut self, pieces: &mut Vec<String>, name: String, value: Value) {
        append(pieces, &["", &name, ""]);
        self.values.insert(name, value);
        self.count += 1;
    }

    /// Applies the edits to the text that the tokens came from.
    fn pieces(self, text: &str) -> Vec<String> {
        let (mut pieces, mut from) = (vec![String::new()], 0);
        for (at, token) in self.tokens.iter().enumerate() {
            append(&mut pieces, &[&text[from..token.at]]);
            match (self.edits.get(&at), self.name(at)) {
                (Some(edit), _) => append(&mut pieces, edit),
                (None, Some(name)) => append(&mut pieces, &["", name, ""]),
                (None, None) => append(&mut pieces, &[token.text]),
            }
            from = token.end();
        }
        append(&mut pieces, &[&text[from..]]);
        pieces
    }
}

/// Joins two sequences of pieces. Each starts and ends with SQL text.
fn append(pieces: &mut Vec<String>, more: &[impl AsRef<str>]) {
    let mut more = more.iter().map(AsRef::as_ref);
    if let (Some(last), Some(first)) = (pieces.last_mut(), more.next()) {
        last.push_str(first);
    }
    pieces.extend(more.map(str::to_owned));
}

/// Returns the items of a list. A script's output is a string, so JSON text counts too.
fn list(name: &str, value: &Value) -> Result<Option<Vec<Value>>, String> {
    let text = value.as_str().map(str::trim);
    let parsed = text.and_then(|text| quorate_expression::parse_json(text).ok());
    let value = parsed.as_ref().unwrap_or(value);
    let found = if value.is_object() {
        "a mapping"
    } else if parsed.is_none() && text.is_some_and(|it| it.starts_with("['") && it.ends_with(']')) {
        "a string with a list in Python's notation"
    } else {
        return Ok(value.as_array().cloned());
    };
    Err(format!(
        "`:{name}` is {found}, which IN cannot expand; pass a JSON list, or compare with `=`"
    ))
}
