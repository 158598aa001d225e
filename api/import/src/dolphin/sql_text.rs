//! Turns the placeholders in SQL into bind parameters.
//!
//! DolphinScheduler binds `${name}`, and inserts `!{name}` and `$[time]` as text. Quorate only
//! binds. A placeholder that stands for a value is bound, and so is a whole string that contains
//! one. A statement with a placeholder anywhere else, as in a table name, is itself bound as a
//! value for `EXECUTE IMMEDIATE`.

use quorate_spec::sql::{Dialect, Scanner};

use super::context::Context;
use super::scope::Resolved;
use super::sql_value::{Place, enclose, escaped, last_word};
use super::text::{self, Part, Text, Token};
use crate::names;
use crate::yaml::{Map, Yaml};

/// The statements in which every database accepts bind parameters.
const BINDING: [&str; 8] =
    ["select", "insert", "update", "delete", "with", "call", "replace", "merge"];

/// The words after which only a literal may follow.
const BEFORE_LITERAL: [&str; 7] = ["date", "time", "timestamp", "interval", "from", "join", "into"];

/// The words after which a string is an ordinary value, and not an alias, a path or a typed literal.
const BEFORE_VALUE: [&str; 8] = ["select", "and", "or", "between", "like", "when", "then", "else"];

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
    dialect.is_mysql() || dialect.profile().has_escapes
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
pub(super) fn is_password(before: &str) -> bool {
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
    /// The template statements that `inserted` needs, for each value.
    preludes: Vec<String>,
    /// Whether `bound` is unusable.
    is_dynamic: bool,
}

/// Splits SQL into statements, without their semicolons.
pub(super) fn split(sql: &str, dialect: Dialect) -> Result<Vec<String>, String> {
    let read = Scanner { dialect, bound: &[] }.script(&sql.replace("\r\n", "\n"));
    let read = read.map_err(|error| format!("its SQL cannot be read: {}", error.message))?;
    Ok(read
        .statements
        .iter()
        .map(|it| quorate_spec::sql::source(&it.pieces).trim().into())
        .collect())
}

/// Returns the first word of a statement, in lower case.
pub(super) fn verb(sql: &str, dialect: Dialect) -> String {
    let first = pieces(sql, dialect).into_iter().find(|piece| !piece.is_blank());
    let mut words = first.map_or("", Piece::source).split(|c: char| !c.is_alphabetic());
    words.find(|word| !word.is_empty()).unwrap_or("").to_lowercase()
}

/// Removes the quotes around each `!{name}`, which DolphinScheduler takes for a part of it.
fn unquote(context: &mut Context<'_, '_>, sql: &str) -> String {
    const QUOTES: [char; 2] = ['\'', '"'];
    let (mut done, mut rest) = (String::new(), sql);
    while let Some((mut before, tail)) = rest.split_once("!{")
        && let Some((name, after)) = tail.split_once('}')
    {
        rest = after;
        if before.ends_with(QUOTES) && after.starts_with(QUOTES) {
            (before, rest) = (before.trim_end_matches(QUOTES), after.trim_start_matches(QUOTES));
        } else if before.ends_with(QUOTES) || after.starts_with(QUOTES) {
            context.changed(format!(
                "the quote next to `!{{{name}}}` stays; DolphinScheduler removes it"
            ));
        }
        done.extend([before, "!{", name, "}"]);
    }
    done + rest
}

/// Collects the statements of a task.
#[derive(Debug)]
pub(super) struct Script {
    dialect: Dialect,
    /// Whether double quotes enclose a string, and not a name.
    has_double_quotes: bool,
    /// The statements, with bind parameters.
    pub(super) text: Text,
    pub(super) binds: Map,
    /// The number of statements in `text`.
    pub(super) count: usize,
    /// Whether a statement is passed as a value.
    pub(super) has_dynamic: bool,
    /// The text that must precede another statement.
    separator: &'static str,
}

impl Script {
    pub(super) fn new(dialect: Dialect, kind: &str) -> Self {
        Self {
            has_double_quotes: dialect.is_mysql() || matches!(kind, "HIVE" | "SPARK" | "KYUUBI"),
            dialect,
            text: Text::default(),
            binds: Map::new(),
            count: 0,
            has_dynamic: false,
            separator: "",
        }
    }

    /// Whether the statements have text that looks like a placeholder. DolphinScheduler sends an
    /// unknown one as written, and Quorate would refuse it.
    pub(super) fn keeps_placeholder(&self) -> bool {
        let all = pieces(self.text.constant().unwrap_or_default(), self.dialect);
        let mut sent = all.into_iter().filter(|piece| !piece.is_blank()).map(Piece::source);
        sent.any(|text| ["{{", "${", "$["].iter().any(|mark| text.contains(mark)))
    }

    /// Appends statements that DolphinScheduler sends together, and returns the number of the
    /// first. PostgreSQL runs such statements in one transaction.
    pub(super) fn add_request(
        &mut self,
        context: &mut Context<'_, '_>,
        statements: &[String],
    ) -> Result<usize, String> {
        let dialect = self.dialect;
        let controls = |sql: &String| {
            ["begin", "start", "commit", "end", "rollback"].contains(&&*verb(sql, dialect))
        };
        let mut is_atomic = dialect == Dialect::Postgres && statements.len() > 1;
        if is_atomic && statements.iter().any(controls) {
            context.changed("statements outside BEGIN and COMMIT are committed one by one");
            is_atomic = false;
        }
        if is_atomic {
            self.add(context, "begin")?;
        }
        let first = self.count + 1;
        statements.iter().try_for_each(|sql| self.add(context, sql))?;
        if is_atomic {
            self.add(context, "commit")?;
        }
        Ok(first)
    }

    /// Appends one statement.
    pub(super) fn add(&mut self, context: &mut Context<'_, '_>, sql: &str) -> Result<(), String> {
        let sql = unquote(context, &sql.replace("${schedule.time}", "$[yyyyMMddHHmmss]"));
        let statement = self.statement(context, &pieces(&sql, self.dialect), &sql);
        let text = self.choose_form(statement)?;
        let read = Scanner { dialect: self.dialect, bound: &[] }.script(&text);
        let read = read.map_err(|error| format!("its SQL cannot be read: {}", error.message))?;
        if read.statements.len() > 1 {
            context.changed("a parameter holds several statements, which run one by one");
        }
        self.count += read.statements.len();
        self.text.push_str(self.separator);
        self.text.push_str(&text);
        let ends_in_comment = matches!(pieces(&text, self.dialect).last(), Some(Piece::Comment(_)));
        self.separator = if ends_in_comment { "\n;\n" } else { ";\n" };
        if let Some(end) = self.dialect.batch_end()
            && read.statements.iter().any(|it| it.is_batch(self.dialect))
        {
            self.text.push_str(&format!("\n{end}"));
            self.separator = "\n";
        }
        Ok(())
    }

    /// Returns the text of a statement, and keeps its parameters.
    fn choose_form(&mut self, statement: Statement) -> Result<String, String> {
        if statement.inserted.has_secret() {
            return Err(
                "a statement has a password, and SQL cannot read a secret; use a script".to_owned()
            );
        }
        if let Some(constant) = statement.inserted.constant().filter(|_| statement.is_dynamic)
            && !quorate_expression::is_template(constant)
        {
            Ok(constant.to_owned())
        } else if statement.is_dynamic || quorate_expression::is_template(&statement.bound) {
            let name = format!("statement_{}", self.count + 1);
            self.binds
                .set(&name, statement.preludes.concat() + statement.inserted.template().trim());
            self.has_dynamic = true;
            Ok(format!("execute immediate :{name}"))
        } else {
            statement.binds.into_iter().for_each(|(name, value)| self.binds.set(&name, value));
            Ok(statement.bound)
        }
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
                    if comment.starts_with("/*!") && context.workflow.since(3, 2, 1) {
                        context.changed("a `/*! */` comment runs; DolphinScheduler may remove it");
                    }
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
        // The drivers of MySQL write values into the text. A bind parameter would change results:
        // `unix_timestamp(?)` is a decimal, and `GROUP BY` cannot tell that two are equal.
        statement.is_dynamic |= !statement.binds.is_empty()
            && (self.dialect.is_mysql() || !BINDING.contains(&&*verb(source, self.dialect)));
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
        let dialect = self.dialect;
        // Either kind of quotes around a whole placeholder is part of it.
        if let Some(inner) = quoted[1..].strip_suffix(quote).filter(|_| "'\"".contains(quote))
            && let [Slot::Bound(name, value)] = slots(context, inner).as_slice()
        {
            return self.bind(context, statement, Place { dialect, name, before, after }, value);
        }
        let slots = slots(context, inner.unwrap_or(quoted));
        if matches!(slots.as_slice(), [] | [Slot::Literal(_)]) {
            return statement.keep(quoted);
        }
        let (mut value, mut written) = (Text::default(), Text::default());
        for slot in slots {
            let (plain, escaped) = match slot {
                Slot::Literal(text) => {
                    (Text::literal(&text.replace(&quote.repeat(2), quote)), Text::literal(&text))
                }
                Slot::Inserted(text) => (text.clone(), text),
                Slot::Bound(name, resolved) => {
                    report_unbindable(context, &name);
                    (resolved.text.clone(), escaped(&resolved.text, dialect))
                }
            };
            value.append(plain);
            written.append(escaped);
        }
        let quote = if inner.is_some() { quote } else { "" };
        let whole = enclose(quote, written, quote);
        let is_value = before.trim_end().ends_with(['=', '<', '>', '(', ','])
            || BEFORE_VALUE.contains(&&*last_word(before).to_lowercase());
        let bound = Place { dialect, name: "value", before, after }.string(&value).bound;
        if inner.is_none()
            || value.constant().is_some()
            || quoted.contains('\\')
            || quoted.contains("!{")
            || !is_value
            || !is_value_position(before, after)
        {
            return statement.insert(whole);
        }
        statement.inserted.append(whole);
        self.add_bind(statement, "value", bound.into());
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
                Slot::Literal(text) if self.dialect.is_native() => {
                    if text.contains('{') {
                        context
                            .needs_work("write its JDBC escapes, such as `{fn ...}`, as plain SQL");
                    }
                    // This is JDBC's spelling of PostgreSQL's operator.
                    statement.keep(&text.replace("??", "?"));
                }
                Slot::Literal(text) => statement.keep(text),
                Slot::Inserted(text) => statement.insert(text.clone()),
                Slot::Bound(name, value) => {
                    let (before, after) =
                        (&edge(previous, before), &edge(slots.get(at + 1), after));
                    if is_in_name(before, after) {
                        report_unbindable(context, name);
                        statement.insert(value.text.clone());
                    } else {
                        let place = Place { dialect: self.dialect, name, before, after };
                        self.bind(context, statement, place, value);
                    }
                }
            }
        }
    }

    fn bind(
        &self,
        context: &mut Context<'_, '_>,
        statement: &mut Statement,
        place: Place<'_>,
        value: &Resolved,
    ) {
        let typed = place.convert(context, value, statement.preludes.len() + 1);
        statement.preludes.push(typed.prelude);
        // A negative number must not start a comment.
        if place.before.ends_with('-') {
            statement.keep(" ");
        }
        let Some(bound) = typed.bound.filter(|_| is_value_position(place.before, place.after))
        else {
            return statement.insert(typed.literal);
        };
        statement.inserted.append(typed.literal);
        let name = names::identifier(place.name);
        statement.bound.extend(typed.cast.map(|_| "cast("));
        self.add_bind(statement, if name.is_ascii() { &name } else { "value" }, bound);
        statement.bound.extend(typed.cast.map(|cast| format!(" as {cast})")));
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
}

fn report_unbindable(context: &mut Context<'_, '_>, name: &str) {
    context.changed(format!(
        "`${{{name}}}` is inside a string or a name and is inserted as text; DolphinScheduler \
         tries to bind it, which usually fails"
    ));
}

/// Resolves `!{name}`. Java takes a backslash in the value for an escape, and removes it.
fn raw_value(context: &mut Context<'_, '_>, name: &str) -> Text {
    let mut value = context.resolve_or_variable(name).text;
    let default = context.entry.global(name).map_or("", |param| &param.value);
    if value.constant().is_none()
        && default.trim_end_matches([';', ' ', '\n']).contains([';', '\\'])
    {
        context.needs_work(format!(
            "check `!{{{name}}}`: its backslashes now stay, and it cannot hold several statements"
        ));
    }
    for part in &mut value.parts {
        if let Part::Literal(text) = part {
            *text = text.split(r"\\").map(|it| it.replace('\\', "")).collect::<Vec<_>>().join(r"\");
        }
    }
    value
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
                Slot::Inserted(raw_value(context, name))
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
    let word = last_word(before);
    !is_in_name(before, after)
        && !BEFORE_LITERAL.iter().any(|other| word.eq_ignore_ascii_case(other))
}
