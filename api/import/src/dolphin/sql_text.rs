//! Turns the placeholders in SQL into bind parameters.
//!
//! DolphinScheduler binds `${name}`, and inserts `!{name}` and `$[time]` as text. Quorate only
//! binds. A placeholder that stands for a value is bound, and so is a whole string that contains
//! one. A statement with a placeholder anywhere else, as in a table name, is itself bound as a
//! value and then executed by the database.

use quorate_spec::sql::{Dialect, Scanner};

use super::context::Context;
use super::scope::Resolved;
use super::text::{self, Part, Text, Token};
use crate::names;
use crate::yaml::{Map, Yaml};

/// The statements in which every database accepts bind parameters.
const BINDING: [&str; 8] =
    ["select", "insert", "update", "delete", "with", "call", "replace", "merge"];

/// The words after which only a literal may follow.
const BEFORE_LITERAL: [&str; 7] = ["date", "time", "timestamp", "interval", "from", "join", "into"];

/// A lexical piece of SQL.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Piece<'t> {
    Code(&'t str),
    Comment(&'t str),
    /// A string or a quoted name, with its quotes.
    Quoted(&'t str),
    Semicolon,
}

/// Returns whether strings have backslash escapes.
fn has_escapes(dialect: Dialect) -> bool {
    dialect.is_mysql() || dialect == Dialect::Hive
}

fn pieces(sql: &str, dialect: Dialect) -> Vec<Piece<'_>> {
    let is_mysql = dialect.is_mysql();
    let (mut found, mut start, mut at) = (Vec::new(), 0, 0);
    while let Some(first) = sql[at..].chars().next() {
        let rest = &sql[at..];
        let through = |from: usize, end: &str| {
            &rest[..rest[from..].find(end).map_or(rest.len(), |length| from + length + end.len())]
        };
        let piece = match first {
            ';' => Piece::Semicolon,
            '-' if rest.starts_with("--") => Piece::Comment(through(2, "\n")),
            '#' if is_mysql => Piece::Comment(through(1, "\n")),
            '/' if rest.starts_with("/*") => Piece::Comment(through(2, "*/")),
            '\'' | '"' | '`' => Piece::Quoted(quoted(rest, first, has_escapes(dialect))),
            _ => {
                let tag = dollar_tag(rest).filter(|_| !is_mysql);
                let Some(tag) = tag else {
                    at += first.len_utf8();
                    continue;
                };
                Piece::Quoted(through(tag.len(), tag))
            }
        };
        found.extend((start < at).then(|| Piece::Code(&sql[start..at])));
        found.push(piece);
        at += piece.source().len();
        start = at;
    }
    found.extend((start < at).then(|| Piece::Code(&sql[start..])));
    found
}

impl<'t> Piece<'t> {
    fn source(self) -> &'t str {
        match self {
            Self::Code(text) | Self::Comment(text) | Self::Quoted(text) => text,
            Self::Semicolon => ";",
        }
    }

    fn is_blank(self) -> bool {
        matches!(self, Self::Comment(_)) || self.source().trim().is_empty()
    }
}

fn quoted(rest: &str, quote: char, has_escapes: bool) -> &str {
    let mut chars = rest.char_indices().skip(1).peekable();
    while let Some((at, c)) = chars.next() {
        if c == '\\' && has_escapes && quote != '`' {
            chars.next();
        } else if c == quote && chars.next_if(|&(_, next)| next == quote).is_none() {
            return &rest[..=at];
        }
    }
    rest
}

/// PostgreSQL's `$$` or `$tag$`.
fn dollar_tag(rest: &str) -> Option<&str> {
    let name = rest.strip_prefix('$')?;
    let length = name.find(|c: char| !c.is_ascii_alphabetic() && c != '_')?;
    name[length..].starts_with('$').then(|| &rest[..length + 2])
}

/// Whether a password that follows `before` is one. Outside a string, `a.token=b.token` is not.
fn is_password(before: &str) -> bool {
    let line = before.rsplit('\n').next().unwrap_or("").trim_start();
    let is_setting = line.get(..4).is_some_and(|word| word.eq_ignore_ascii_case("set "));
    (is_setting && line.contains('.')) || line.matches(['\'', '"']).count() % 2 == 1
}

/// Expands the SQL of an engine, which receives every value as text.
pub(super) fn expand(context: &mut Context<'_, '_>, sql: &str) -> Text {
    let sql = sql.replace("\r\n", "\n");
    let (mut expanded, mut at) = (Text::default(), 0);
    for token in text::tokens(&sql) {
        let source = token.source();
        if matches!(token, Token::Password(_)) && !is_password(&sql[..at]) {
            expanded.push_str(&source);
        } else {
            expanded.append(context.expand_token(token));
        }
        at += source.len();
    }
    expanded
}

/// One statement, in both forms.
#[derive(Debug, Default)]
struct Statement {
    /// The text with bind parameters.
    bound: String,
    binds: Vec<(String, Yaml)>,
    /// The text with the values inserted.
    inserted: Text,
    /// Whether `bound` is unusable.
    is_dynamic: bool,
}

/// Collects the statements of a task.
#[derive(Debug)]
pub(super) struct Script {
    dialect: Dialect,
    /// Whether the server is known to run dynamic SQL by itself.
    has_dynamic_sql: bool,
    /// Whether double quotes enclose a string, and not a name.
    has_double_quotes: bool,
    /// The statements, with bind parameters.
    pub(super) text: Text,
    pub(super) binds: Map,
    /// The number of statements in the original.
    pub(super) count: usize,
    /// Whether the database executes a statement that it receives as a value.
    pub(super) has_dynamic: bool,
    /// Whether the text ends in a statement without a semicolon.
    is_open: bool,
}

impl Script {
    pub(super) fn new(dialect: Dialect, kind: &str) -> Self {
        Self {
            has_dynamic_sql: matches!(kind, "MYSQL" | "POSTGRESQL"),
            has_double_quotes: dialect.is_mysql() || matches!(kind, "HIVE" | "SPARK" | "KYUUBI"),
            dialect,
            text: Text::default(),
            binds: Map::new(),
            count: 0,
            has_dynamic: false,
            is_open: false,
        }
    }

    /// Appends one or more statements.
    pub(super) fn add(&mut self, context: &mut Context<'_, '_>, sql: &str) -> Result<(), String> {
        let sql = sql.replace("\r\n", "\n");
        let sql = sql.trim();
        let pieces = pieces(sql, self.dialect);
        if pieces.iter().all(|piece| piece.is_blank()) {
            return Ok(());
        }
        if self.count > 0 {
            let last = self.text.template();
            let has_comment = last
                .rsplit('\n')
                .next()
                .is_some_and(|line| line.contains("--") || line.contains('#'));
            self.text.push_str(match (self.is_open, has_comment) {
                (true, true) => "\n;\n",
                (true, false) => ";\n",
                (false, _) => "\n",
            });
        }
        if let Some(end) = self.dialect.batch_end()
            && let Ok(read) = (Scanner { dialect: self.dialect, bound: &[] }).script(sql)
            && read.statements.iter().any(|it| it.is_batch(self.dialect))
        {
            // Procedural code is one statement, whatever semicolons it has.
            for statement in read.statements {
                let source = quorate_spec::sql::source(&statement.pieces);
                self.count += 1;
                self.push(self.statement(context, &self::pieces(&source, self.dialect), &source))?;
                self.text.push_str(&format!("\n{end}\n"));
            }
            self.is_open = false;
            return Ok(());
        }
        let mut at = 0;
        for (index, pieces) in pieces.split(|piece| *piece == Piece::Semicolon).enumerate() {
            self.text.push_str(if index > 0 { ";" } else { "" });
            self.is_open = !pieces.iter().all(|piece| piece.is_blank());
            self.count += usize::from(self.is_open);
            let length: usize = pieces.iter().map(|piece| piece.source().len()).sum();
            let statement = self.statement(context, pieces, &sql[at..at + length]);
            self.push(statement)?;
            at += length + 1;
        }
        Ok(())
    }

    fn push(&mut self, statement: Statement) -> Result<(), String> {
        if statement.inserted.has_secret() {
            return Err(
                "a statement has a password, and SQL cannot read a secret; use a script".to_owned()
            );
        }
        if let Some(constant) = statement.inserted.constant().filter(|_| statement.is_dynamic)
            && !quorate_expression::is_template(constant)
        {
            self.text.push_str(constant);
        } else if statement.is_dynamic || quorate_expression::is_template(&statement.bound) {
            let name = format!("statement_{}", self.count);
            self.binds.set(&name, statement.inserted.template().trim());
            self.has_dynamic = true;
            let is_after_statement = self.text.constant().is_some_and(|text| text.ends_with(';'));
            self.text.push_str(if is_after_statement { "\n" } else { "" });
            self.text.push_str(&if !self.has_dynamic_sql {
                format!("execute immediate :{name}")
            } else if self.dialect == Dialect::Postgres {
                format!(
                    "select set_config('quorate.statement', :{name}, false);\n\
                     do $$ begin execute current_setting('quorate.statement'); end $$"
                )
            } else {
                format!(
                    "set @statement = :{name};\nprepare dynamic_statement from @statement;\n\
                     execute dynamic_statement"
                )
            });
        } else {
            self.text.push_str(&statement.bound);
            statement.binds.into_iter().for_each(|(name, value)| self.binds.set(&name, value));
        }
        Ok(())
    }

    fn statement(
        &self,
        context: &mut Context<'_, '_>,
        pieces: &[Piece<'_>],
        source: &str,
    ) -> Statement {
        let (mut statement, mut at) = (Statement::default(), 0);
        // Passwords are recognized by the text before them, which may be in another piece.
        let mut passwords = crate::password::find(source);
        passwords.retain(|range| {
            is_password(&source[..range.start]) && !source[range.clone()].contains("${")
        });
        for &piece in pieces {
            let range = at..at + piece.source().len();
            at = range.end;
            let around = (&source[..range.start], &source[range.end..]);
            let password =
                passwords.iter().find(|one| range.contains(&one.start) && one.end <= range.end);
            match (piece, password) {
                (Piece::Comment(comment), _) => {
                    statement.keep(&text::redact(comment).replace("${{", "$ {{"))
                }
                (_, Some(password)) => {
                    statement.keep(&source[range.start..password.start]);
                    statement
                        .inserted
                        .append(context.expand_token(Token::Password(&source[password.clone()])));
                    statement.inserted.append(context.expand(&source[password.end..range.end]));
                }
                (Piece::Quoted(quoted), None) => {
                    self.string(context, &mut statement, quoted, around)
                }
                (Piece::Code(_) | Piece::Semicolon, None) => {
                    self.code(context, &mut statement, piece.source(), around)
                }
            }
        }
        let first =
            pieces.iter().find(|piece| !piece.is_blank()).map_or("", |piece| piece.source());
        let verb =
            first.split(|c: char| !c.is_alphabetic()).find(|word| !word.is_empty()).unwrap_or("");
        statement.is_dynamic |=
            !statement.binds.is_empty() && !BINDING.contains(&&*verb.to_lowercase());
        statement
    }

    fn string(
        &self,
        context: &mut Context<'_, '_>,
        statement: &mut Statement,
        quoted: &str,
        (before, after): (&str, &str),
    ) {
        let quote = &quoted[..1];
        let is_string = quote == "'" || (quote == "\"" && self.has_double_quotes);
        let inner = quoted[1..].strip_suffix(quote).filter(|_| is_string);
        let slots = slots(context, inner.unwrap_or(quoted));
        match (inner, slots.as_slice()) {
            (_, [] | [Slot::Literal(_)]) => return statement.keep(quoted),
            // The quotes around a whole placeholder are part of it.
            (Some(_), [Slot::Inserted(value)]) if quoted[1..].starts_with('!') => {
                return statement.insert(value.clone());
            }
            (Some(_), [Slot::Bound(name, value)]) => {
                return self.bind(statement, name, value, (before, after));
            }
            _ => {}
        }
        let (mut value, mut written) = (Text::default(), Text::default());
        for slot in slots {
            let (plain, escaped) = match slot {
                Slot::Literal(text) => {
                    (Text::literal(&text.replace(&quote.repeat(2), quote)), Text::literal(&text))
                }
                Slot::Inserted(text) => (text.clone(), text),
                Slot::Bound(_, resolved) => (resolved.text.clone(), self.escaped(&resolved.text)),
            };
            value.append(plain);
            written.append(escaped);
        }
        let mut whole = Text::literal(if inner.is_some() { quote } else { "" });
        whole.append(written);
        whole.push_str(if inner.is_some() { quote } else { "" });
        if inner.is_none()
            || value.constant().is_some()
            || quoted.contains('\\')
            || !is_value_position(before, after)
        {
            return statement.insert(whole);
        }
        statement.inserted.append(whole);
        self.add_bind(statement, "value", value.template().into());
    }

    fn code(
        &self,
        context: &mut Context<'_, '_>,
        statement: &mut Statement,
        code: &str,
        (before, after): (&str, &str),
    ) {
        let slots = slots(context, code);
        let edge = |slot: Option<&Slot>, outer: &str| match slot {
            Some(Slot::Literal(text)) => text.clone(),
            Some(Slot::Bound(..) | Slot::Inserted(_)) => "x".to_owned(),
            None => outer.to_owned(),
        };
        for (at, slot) in slots.iter().enumerate() {
            let previous = at.checked_sub(1).and_then(|at| slots.get(at));
            match slot {
                Slot::Literal(text) => statement.keep(text),
                Slot::Inserted(text) => statement.insert(text.clone()),
                Slot::Bound(name, value) => {
                    let (before, after) = (edge(previous, before), edge(slots.get(at + 1), after));
                    if is_in_name(&before, &after) {
                        statement.insert(value.text.clone());
                    } else {
                        self.bind(statement, name, value, (&before, &after));
                    }
                }
            }
        }
    }

    fn bind(
        &self,
        statement: &mut Statement,
        name: &str,
        value: &Resolved,
        (before, after): (&str, &str),
    ) {
        let mut written = Text::default();
        let list = value.text.expression().filter(|_| value.kind == "LIST");
        if let Some(list) = &list {
            let items =
                format!("{list} | from_json | map(\"string\") | map(\"replace\", \"'\", \"''\")");
            written = Text::value(format!("(\"'\" ~ {items} | join(\"', '\") ~ \"'\")"));
        } else if value.is_number() || value.kind == "BOOLEAN" {
            written = value.text.clone();
        } else {
            written.push_str("'");
            written.append(self.escaped(&value.text));
            written.push_str("'");
        }
        statement.inserted.append(written);
        statement.is_dynamic |= list.is_some() || !is_value_position(before, after);
        let number = value
            .text
            .constant()
            .filter(|_| value.is_number())
            .and_then(|text| text.parse::<i64>().ok());
        let value = number.map_or_else(|| value.text.template().into(), Yaml::from);
        let name = names::identifier(name);
        self.add_bind(statement, if name.is_ascii() { &name } else { "value" }, value);
    }

    /// Binds a value under `wanted`, or under a numbered name if that has another value.
    fn add_bind(&self, statement: &mut Statement, wanted: &str, value: Yaml) {
        let is_usable = |name: &String| {
            let own =
                statement.binds.iter().find(|(other, _)| other == name).map(|(_, value)| value);
            own.or_else(|| self.binds.get(name)).is_none_or(|other| *other == value)
        };
        let mut names =
            [wanted.to_owned()].into_iter().chain((2..=u32::MAX).map(|n| format!("{wanted}_{n}")));
        let name = names.find(is_usable).unwrap_or_default();
        statement.bound.push_str(&format!(":{name}"));
        statement.binds.push((name, value));
    }

    /// Escapes a value for a place between single quotes.
    fn escaped(&self, value: &Text) -> Text {
        let rules: &[(&str, &str)] = match self.dialect {
            Dialect::MySql | Dialect::MySqlWithoutEscapes => &[("\\", "\\\\"), ("'", "''")],
            Dialect::Hive => &[("\\", "\\\\"), ("'", "\\'")],
            Dialect::Postgres
            | Dialect::Sqlite
            | Dialect::Oracle
            | Dialect::SqlServer
            | Dialect::Standard => &[("'", "''")],
        };
        let escape = |part: &Part| match part {
            Part::Literal(text) => Part::Literal(
                rules.iter().fold(text.clone(), |text, (from, to)| text.replace(from, to)),
            ),
            Part::Value(time) if time.starts_with("ds") || time.starts_with("run.") => part.clone(),
            Part::Value(value) => {
                let filters = rules.iter().map(|(from, to)| {
                    format!(" | replace({}, {})", text::quote(from), text::quote(to))
                });
                Part::Value(format!("{value}{}", filters.collect::<String>()))
            }
            Part::Secret(_) => part.clone(),
        };
        Text { parts: value.parts.iter().map(escape).collect() }
    }
}

impl Statement {
    fn keep(&mut self, text: &str) {
        self.bound.push_str(text);
        self.inserted.push_str(text);
    }

    fn insert(&mut self, text: Text) {
        match text.constant() {
            Some(constant) => self.bound.push_str(constant),
            None => self.is_dynamic = true,
        }
        self.inserted.append(text);
    }
}

/// Literal text or a placeholder.
#[derive(Debug)]
enum Slot {
    Literal(String),
    /// `${name}`
    Bound(String, Resolved),
    /// `!{name}` or `$[time]`
    Inserted(Text),
}

fn slots(context: &mut Context<'_, '_>, source: &str) -> Vec<Slot> {
    let probe = source.replace("!{", "${");
    let (mut slots, mut at) = (Vec::new(), 0);
    for (range, token) in text::placeholders(&probe) {
        let slot = match token {
            // `${hiveconf:day}` belongs to the database.
            Token::Name(name) if name.contains([':', ' ', '"']) => continue,
            Token::Name(name) if source[range.start..].starts_with('!') => {
                Slot::Inserted(context.resolve_or_variable(name).text)
            }
            Token::Name(name) => Slot::Bound(name.to_owned(), context.resolve_or_variable(name)),
            Token::Time(_) | Token::Literal(_) | Token::Password(_) => {
                Slot::Inserted(context.expand_token(token))
            }
        };
        slots.extend((at < range.start).then(|| Slot::Literal(source[at..range.start].to_owned())));
        slots.push(slot);
        at = range.end;
    }
    slots.extend((at < source.len()).then(|| Slot::Literal(source[at..].to_owned())));
    slots
}

fn is_in_name(before: &str, after: &str) -> bool {
    let is_word = |c: char| c.is_alphanumeric() || c == '_' || c == '.';
    before.ends_with(is_word) || after.starts_with(is_word)
}

/// Whether a bind parameter may stand between these texts.
fn is_value_position(before: &str, after: &str) -> bool {
    let word =
        before.trim_end().rsplit(|c: char| !c.is_alphanumeric() && c != '_').next().unwrap_or("");
    !is_in_name(before, after)
        && !BEFORE_LITERAL.iter().any(|other| word.eq_ignore_ascii_case(other))
}
