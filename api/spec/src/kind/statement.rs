//! Finds statement boundaries and named bind parameters in SQL, as the database's client would.
//!
//! Both depend on the dialect, which may be known only on the worker. The compiler and the worker
//! therefore share this scanner.

pub use super::sql_condition::{Comparison, RowFilter};
use super::sql_control::{AFTER_BEGIN, VERBS};
pub use super::sql_name::with_strict_names;
pub use super::sql_token::{Dialect, ScanError};
use super::sql_token::{Kind, Token, tokenize};

/// The default condition of a SQL sensor.
pub const HAS_ROWS: &str = "response.count > 0";

/// The `timezone` that leaves the choice to a MySQL server.
pub const SERVER_ZONE: &str = "server";

/// The field of `response` that has the columns as DolphinScheduler's text.
pub const DOLPHIN_FIELD: &str = "dolphin";

/// The prefixes of Hive's variables, as in `hivevar:day`.
const VARIABLE_SPACES: [&str; 5] = ["hivevar", "hiveconf", "metaconf", "system", "env"];

/// One SQL statement.
#[derive(Clone, Debug, Default)]
pub struct Statement {
    /// Alternating SQL fragments and bind parameter names. Starts and ends with a fragment.
    pub pieces: Vec<String>,
    /// The length of the comments and whitespace at the start of the first fragment.
    pub leading_bytes: usize,
    /// The keywords and unquoted identifiers in lower case, each with its depth in parentheses.
    pub words: Vec<(usize, String)>,
}

impl Statement {
    /// Creates a statement from its pieces, without scanning them.
    pub fn of(pieces: &[&str]) -> Self {
        Self { pieces: pieces.iter().map(|&piece| piece.to_owned()).collect(), ..Self::default() }
    }

    /// Returns the name of each use of a bind parameter.
    pub fn names(&self) -> impl Iterator<Item = &str> {
        self.pieces.iter().skip(1).step_by(2).map(String::as_str)
    }

    /// Returns the word at a position, or an empty string.
    pub fn word(&self, at: usize) -> &str {
        self.words.get(at).map_or("", |(_, word)| word)
    }

    /// Returns whether the statement has one of these words.
    pub fn has(&self, words: &[&str]) -> bool {
        self.words.iter().any(|(_, word)| words.contains(&word.as_str()))
    }

    /// Returns whether this is procedural code, which continues up to [`Dialect::batch_end`].
    pub fn is_batch(&self, dialect: Dialect) -> bool {
        let is_unit = |at| {
            matches!(self.word(at), "package" | "proc")
                || (self.word(at), self.word(at + 1)) == ("type", "body")
        };
        dialect.batch_end().is_some()
            && match self.word(0) {
                "begin" => !AFTER_BEGIN.contains(&self.word(1)) && self.word(1) != "not",
                "declare" | "if" | "while" => true,
                "alter" if dialect == Dialect::Oracle => false,
                "create" | "alter" => {
                    let mut objects = (1..6).filter(|&at| {
                        !["or", "replace", "alter", "editionable", "noneditionable"]
                            .contains(&self.word(at))
                    });
                    objects.next().is_some_and(|at| {
                        is_unit(at) || ["function", "procedure", "trigger"].contains(&self.word(at))
                    })
                }
                _ => false,
            }
    }

    /// Returns whether the statement defines a routine, whose body may contain semicolons.
    fn is_routine(&self) -> bool {
        const ROUTINES: [&str; 4] = ["function", "procedure", "trigger", "event"];
        let mut head = self.words.iter().take(10).map(|(_, word)| word.as_str());
        let object = head.find(|word| ROUTINES.contains(word) || ["table", "view"].contains(word));
        matches!(self.word(0), "create" | "alter")
            && object.is_some_and(|object| ROUTINES.contains(&object))
    }
}

/// Returns the text of a statement as it was written.
pub fn source(pieces: &[String]) -> String {
    pieces.chunks(2).map(|pair| pair.join(":")).collect()
}

/// The statements that one dialect finds in a text.
#[derive(Debug, Default)]
pub struct Reading {
    /// Statements that consist only of comments are left out.
    pub statements: Vec<Statement>,
    /// Whether the text has syntax that shows it was written for another database.
    pub(super) is_foreign: bool,
    /// Whether the text ends inside a `#` comment.
    pub(super) ends_in_comment: bool,
    /// Whether the text ends inside a `BEGIN ... END` block that is not a part of a routine.
    pub(super) ends_in_block: bool,
    /// Whether the text has procedural code of Oracle or SQL Server.
    pub(super) has_batch: bool,
}

/// Scans SQL in one dialect.
#[derive(Clone, Copy, Debug)]
pub struct Scanner<'a> {
    /// The database's dialect.
    pub dialect: Dialect,
    /// The bind parameters that have a value. They decide whether `a[:n]` is an array slice.
    pub bound: &'a [&'a str],
}

impl Scanner<'_> {
    /// Splits a script into statements.
    ///
    /// # Errors
    ///
    /// Returns the position and the reason if the text cannot be scanned.
    pub fn script(self, text: &str) -> Result<Reading, ScanError> {
        self.scan(text, Some(";"))
    }

    /// Reads texts that are one statement each.
    ///
    /// # Errors
    ///
    /// Returns the position and the reason if a text cannot be scanned.
    pub fn list<T: AsRef<str>>(self, items: &[T]) -> Result<Reading, ScanError> {
        let mut all = Reading::default();
        for item in items {
            let reading = self.scan(item.as_ref(), None)?;
            all.statements.extend(reading.statements);
            all.has_batch |= reading.has_batch;
            all.is_foreign |= reading.is_foreign;
            all.ends_in_comment |= reading.ends_in_comment;
        }
        Ok(all)
    }

    /// Reads statements that the compiler has split. Release 0.1.0 also split at a semicolon in a
    /// `#` comment, and releases before 0.4.0 at one in a block, so such statements are joined again.
    ///
    /// # Errors
    ///
    /// Returns the reason if a statement cannot be scanned or its end is ambiguous.
    pub fn stored(self, stored: &[Vec<String>]) -> Result<Vec<Statement>, ScanError> {
        let mut texts = stored.iter().map(|pieces| source(pieces));
        let mut statements = Vec::new();
        while let Some(mut text) = texts.next() {
            let mut reading = self.scan(&text, None)?;
            while (reading.ends_in_comment || reading.ends_in_block)
                && let Some(next) = texts.next()
            {
                // An item of a list has code, and does not start with whitespace.
                let is_item = !next.starts_with(char::is_whitespace);
                if reading.ends_in_comment && !reading.statements.is_empty() && is_item {
                    let message = "a stored statement ends inside a `#` comment, which may or may \
                         not include the next statement; apply the workflow file again";
                    return Err(ScanError { at: 0, message: message.to_owned() });
                }
                text = format!("{text};{next}");
                reading = self.script(&text)?;
            }
            statements.extend(reading.statements);
        }
        Ok(statements)
    }

    fn scan<'t>(self, text: &'t str, delimiter: Option<&'t str>) -> Result<Reading, ScanError> {
        let (comments, tokens): (Vec<_>, Vec<_>) = tokenize(text, self.dialect)?
            .into_iter()
            .partition(|token| token.kind == Kind::Comment);
        let reading = Reading {
            statements: Vec::new(),
            has_batch: false,
            ends_in_block: false,
            // PostgreSQL's operators `#>` and `#>>`.
            is_foreign: comments.iter().any(|comment| comment.text.starts_with("#>")),
            ends_in_comment: comments
                .last()
                .is_some_and(|last| last.text.starts_with('#') && last.end() == text.len()),
        };
        let current = Current::default();
        let mut scan =
            Scan { scanner: self, text, delimiter, from: 0, is_choice: false, current, reading };
        for (at, token) in tokens.iter().enumerate() {
            let previous = at.checked_sub(1).map(|at| &tokens[at]);
            scan.is_choice = self.dialect.profile().has_choice && is_choice(&tokens[at..]);
            scan.token(previous, token, tokens.get(at + 1))?;
        }
        scan.reading.ends_in_block = scan.current.blocks > 0
            && !self.dialect.is_native()
            && scan.current.statement.word(0) == "begin";
        scan.end(text.len(), text.len());
        Ok(scan.reading)
    }
}

/// The statement being scanned.
#[derive(Default)]
struct Current {
    statement: Statement,
    /// Whether it contains more than whitespace and comments.
    has_code: bool,
    parentheses: usize,
    /// For each open square bracket, whether it is a subscript and not an array constructor.
    brackets: Vec<bool>,
    /// The number of open `BEGIN ... END` blocks.
    blocks: usize,
    /// The offset of a colon in the name of a Hive variable, if a parameter has that name too.
    namesake: Option<usize>,
}

struct Scan<'a, 't> {
    scanner: Scanner<'a>,
    text: &'t str,
    /// The text that ends a statement, or `None` if the whole text is one statement.
    delimiter: Option<&'t str>,
    /// The offset of the next fragment.
    from: usize,
    /// Whether the token is the `?` of ClickHouse's `a ? b : c`.
    is_choice: bool,
    current: Current,
    reading: Reading,
}

type Neighbor<'a, 't> = Option<&'a Token<'t>>;

impl Scan<'_, '_> {
    fn token(
        &mut self,
        previous: Neighbor<'_, '_>,
        token: &Token<'_>,
        next: Neighbor<'_, '_>,
    ) -> Result<(), ScanError> {
        if token.end() <= self.from {
            // The token was consumed as a parameter name or a delimiter.
            return Ok(());
        }
        if !self.current.has_code && self.client_command(token)? {
            return Ok(());
        }
        if self.is_batch_end(token) && !is_division(previous, token, next) {
            self.reading.has_batch = true;
            self.end(token.at, token.end());
            return Ok(());
        }
        // T-SQL needs no semicolon after `BEGIN TRANSACTION`.
        let is_next = !self.scanner.dialect.is_native() && token.is(&VERBS);
        if is_next && self.current.statement.is_whole_control() {
            self.end(token.at, token.at);
        }
        // A delimiter can be a part of a word, as in `END$$`.
        let start = token.at.max(self.from);
        let end = self.find_delimiter(token, start);
        let text = &self.text[start..end.map_or_else(|| token.end(), |(at, _)| at)];
        if !text.is_empty() {
            if !std::mem::replace(&mut self.current.has_code, true) {
                self.current.statement.leading_bytes = start - self.from;
            }
            self.code(previous, &Token { at: start, text, ..*token }, next)?;
        }
        if let Some((at, from)) = end {
            self.end(at, from);
        }
        Ok(())
    }

    /// Returns whether the token is `/` or `GO`, alone on its line.
    fn is_batch_end(&self, token: &Token<'_>) -> bool {
        const BLANKS: [char; 3] = [' ', '\t', '\r'];
        let end = self.delimiter.and_then(|_| self.scanner.dialect.batch_end());
        end.is_some_and(|end| token.is(&[end]))
            && self.text[..token.at].trim_end_matches(BLANKS).ends_with('\n')
            && self.text[token.end()..]
                .trim_start_matches(BLANKS)
                .chars()
                .take(1)
                .all(|it| it == '\n')
    }

    /// Handles a command to the client at the start of a statement. Returns whether there is one.
    fn client_command(&mut self, token: &Token<'_>) -> Result<bool, ScanError> {
        let error = |message: &str| ScanError { at: token.at, message: message.to_owned() };
        if token.text == "\\" {
            return Err(error(
                "client commands such as \\copy are not SQL; run the database's client in a `run` \
                 task",
            ));
        }
        if !self.scanner.dialect.is_mysql() || !token.is(&["delimiter"]) || self.delimiter.is_none()
        {
            return Ok(false);
        }
        let line = self.text[token.end()..].lines().next().unwrap_or_default();
        let delimiter = line.split_whitespace().next();
        let delimiter =
            delimiter.filter(|text| text.len() <= 16 && !text.contains(['\'', '"', '#']));
        if delimiter.is_none() {
            return Err(error("DELIMITER needs a short, unquoted value such as //"));
        }
        (self.delimiter, self.from) = (delimiter, token.end() + line.len());
        Ok(true)
    }

    /// Returns the start and end of a delimiter that starts in this token and ends the statement.
    fn find_delimiter(&self, token: &Token<'_>, start: usize) -> Option<(usize, usize)> {
        let delimiter =
            self.delimiter.filter(|_| matches!(token.kind, Kind::Word | Kind::Other))?;
        // psql keeps the actions of a rule together: `DO (a; b)`.
        let is_nested = self.current.blocks > 0
            || self.current.statement.is_batch(self.scanner.dialect)
            || self.current.parentheses > 0 && self.scanner.dialect == Dialect::Postgres;
        if is_nested && delimiter == ";" {
            return None;
        }
        let bytes = self.text.as_bytes();
        let at = (start..token.end()).find(|&at| bytes[at..].starts_with(delimiter.as_bytes()))?;
        Some((at, at + delimiter.len()))
    }

    /// Handles a token that belongs to the current statement.
    fn code(
        &mut self,
        previous: Neighbor<'_, '_>,
        token: &Token<'_>,
        next: Neighbor<'_, '_>,
    ) -> Result<(), ScanError> {
        self.reject_positional(token)?;
        self.reading.is_foreign |= self.is_foreign(previous, token);
        let current = &mut self.current;
        match (token.kind, token.text) {
            (Kind::Word, text) => {
                current.statement.words.push((current.parentheses, text.to_ascii_lowercase()));
                self.count_block(previous, token, next);
            }
            (Kind::Executable, text) => {
                let code = text.split_once('!').map_or("", |(_, code)| code);
                // mariadb-dump starts with a comment for a version that does not exist.
                let code = if code.starts_with("999999") { "" } else { code };
                let code = code.trim_start_matches(|char: char| char.is_ascii_digit());
                let words = code.split(|char| !is_word(char)).filter(|word| !word.is_empty());
                current.statement.words.extend(words.map(|word| (0, word.to_ascii_lowercase())));
            }
            (_, "(") => current.parentheses += 1,
            (_, ")") => current.parentheses = current.parentheses.saturating_sub(1),
            (_, "[") => {
                let is_subscript = |array: &Token<'_>| array.is_operand() && !array.is(&["array"]);
                current.brackets.push(previous.is_some_and(is_subscript));
            }
            (_, "]") => current.brackets.truncate(current.brackets.len().saturating_sub(1)),
            (_, ":") => self.colon(previous, token)?,
            _ => {}
        }
        Ok(())
    }

    fn reject_positional(&self, token: &Token<'_>) -> Result<(), ScanError> {
        let is_postgres = self.scanner.dialect == Dialect::Postgres;
        let number = token.text.strip_prefix('$');
        let is_positional = if number.is_some_and(|text| text.starts_with(char::is_numeric)) {
            // `$1` also names an argument of a routine or of a prepared statement.
            let statement = &self.current.statement;
            !(is_postgres && (statement.is_routine() || statement.word(0) == "prepare"))
        } else {
            !is_postgres && token.text.starts_with('?') && !self.is_choice
        };
        if !is_positional {
            return Ok(());
        }
        let example = if number.is_some() { "$1" } else { "?" };
        let message = format!(
            "positional parameters are not supported; use a name such as :day instead of {example}"
        );
        Err(ScanError { at: token.at, message })
    }

    /// Returns whether the token shows that the text was written for another database.
    fn is_foreign(&self, previous: Neighbor<'_, '_>, token: &Token<'_>) -> bool {
        let attached = previous.filter(|previous| previous.end() == token.at);
        if self.scanner.dialect == Dialect::Postgres {
            return token.text == "`";
        }
        if self.scanner.dialect.batch_end().is_some() {
            return token.text == "`" || token.text.starts_with("$$");
        }
        token.text == "::"
            || token.text.starts_with('$') && token.text[1..].contains('$')
            || token.text.starts_with('[') && attached.is_some_and(Token::is_operand)
    }

    /// Tracks the `BEGIN ... END` blocks of a routine.
    fn count_block(
        &mut self,
        previous: Neighbor<'_, '_>,
        word: &Token<'_>,
        next: Neighbor<'_, '_>,
    ) {
        let follows = |texts: &[&str]| previous.is_some_and(|token| token.is(texts));
        let precedes = |texts: &[&str]| next.is_some_and(|token| token.is(texts));
        let current = &mut self.current;
        if word.is(&["begin"]) && current.parentheses == 0 && !follows(&["."]) {
            let is_routine = current.statement.is_routine();
            current.blocks += usize::from(match self.scanner.dialect {
                Dialect::Postgres => is_routine && precedes(&["atomic"]),
                Dialect::Sqlite => is_routine && current.blocks == 0,
                Dialect::Standard
                | Dialect::Hive
                | Dialect::ClickHouse
                | Dialect::BigQuery
                | Dialect::Snowflake => {
                    let is_inside = current.blocks > 0 || current.statement.words.len() == 1;
                    let opens =
                        next.is_some() && !precedes(&AFTER_BEGIN) && !precedes(&[";", "name"]);
                    is_routine || is_inside && opens
                }
                Dialect::Oracle | Dialect::SqlServer => false,
                // MariaDB also has blocks outside routines: `BEGIN NOT ATOMIC`.
                Dialect::MySql | Dialect::MySqlWithoutEscapes => {
                    is_routine || current.blocks > 0 || precedes(&["not"])
                }
            });
        // The `END` of a `CASE` expression never follows a semicolon.
        } else if word.is(&["end"])
            && follows(&[";", "begin", "atomic"])
            && !precedes(&["if", "case", "loop", "while", "repeat", "for"])
        {
            current.blocks = current.blocks.saturating_sub(1);
        }
    }

    /// Ends a fragment if the colon starts a bind parameter, and not a slice or a label.
    fn colon(&mut self, previous: Neighbor<'_, '_>, colon: &Token<'_>) -> Result<(), ScanError> {
        let rest = &self.text[colon.end()..];
        let name = &rest[..rest.find(|char| !is_word(char)).unwrap_or(rest.len())];
        if name.is_empty() || name.starts_with(|char: char| char.is_ascii_digit()) {
            return Ok(());
        }
        let is_attached =
            previous.is_some_and(|token| token.end() == colon.at && token.is_operand());
        let is_variable = previous.is_some_and(|token| token.is(&VARIABLE_SPACES));
        if is_attached && is_variable && self.scanner.dialect.profile().has_commands {
            let is_set = self.current.statement.word(0) == "set";
            if is_set && self.scanner.bound.contains(&name) {
                self.current.namesake = Some(colon.at);
            }
            return Ok(());
        }
        let is_subscript = self.current.brackets.last() == Some(&true);
        let is_parameter = match (is_attached, is_subscript) {
            // A trigger's `:new.id`.
            _ if self.scanner.dialect == Dialect::Oracle && self.current.statement.is_routine() => {
                false
            }
            (false, false) => true,
            (true, true) => false,
            (true, false) | (false, true) => self.scanner.bound.contains(&name),
        };
        if let Some(at) = self.current.namesake.filter(|_| is_parameter) {
            let message = "SET would keep the quotes around the value; use the parameter in the \
                           statements, in place of the variable";
            return Err(ScanError { at, message: message.to_owned() });
        }
        if is_parameter {
            let fragment = self.text[self.from..colon.at].to_owned();
            self.current.statement.pieces.extend([fragment, name.to_owned()]);
            self.from = colon.end() + name.len();
        }
        Ok(())
    }

    /// Ends the current statement at `at`. The next one starts at `from`.
    fn end(&mut self, at: usize, from: usize) {
        let Current { mut statement, has_code, .. } = std::mem::take(&mut self.current);
        if has_code {
            // PostgreSQL's cursors and routines start like a batch, and so do MySQL's short routines.
            let is_cursor = statement.word(0) == "declare" && statement.word(2) == "cursor";
            let has_body =
                statement.has(&["as", "is", "begin"]) && !statement.has(&["language", "atomic"]);
            self.reading.has_batch |= statement.is_batch(self.scanner.dialect)
                && (has_body || !statement.is_routine())
                && (!is_cursor || statement.has(&["open"]));
            statement.pieces.push(self.text[self.from..at].to_owned());
            self.reading.statements.push(statement);
        }
        self.from = from;
    }
}

/// Returns whether a `/` is between two operands. To end a statement there would change its meaning.
fn is_division(previous: Neighbor<'_, '_>, token: &Token<'_>, next: Neighbor<'_, '_>) -> bool {
    token.text == "/"
        && previous.is_some_and(Token::is_operand)
        && next.is_some_and(|it| !it.is(&VERBS) && !it.is(&["with", "comment"]))
}

/// Returns whether the first token is a `?` that has its `:` soon after it.
fn is_choice(tokens: &[Token<'_>]) -> bool {
    const TOKENS_MAX: usize = 1_000;
    let mut rest = tokens.iter().take(TOKENS_MAX).take_while(|token| token.text != ";");
    tokens[0].text.starts_with('?') && rest.any(|token| token.text == ":")
}

fn is_word(char: char) -> bool {
    char.is_alphanumeric() || char == '_'
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::Dialect::{Hive, MySql, MySqlWithoutEscapes, Postgres, SqlServer, Sqlite, Standard};
    use super::*;

    fn scanner(dialect: Dialect) -> Scanner<'static> {
        Scanner { dialect, bound: &["n"] }
    }

    fn texts(statements: &[Statement]) -> Vec<String> {
        statements.iter().map(|found| source(&found.pieces).trim().to_owned()).collect()
    }

    fn split(dialect: Dialect, text: &str) -> Vec<Statement> {
        scanner(dialect).script(text).unwrap_or_else(|error| panic!("{text}: {error:?}")).statements
    }

    #[test]
    fn finds_named_bind_parameters() {
        let found = split(Postgres, "select :a, 'é', :b_2::int from t");
        assert_eq!(found[0].pieces, ["select ", "a", ", 'é', ", "b_2", "::int from t"]);
        for (dialect, text, expected) in [
            (Postgres, "select '12:30 :a', \":b\", x::text, y[1:2], 1 : 2, a$b$c", ""),
            (Postgres, "-- what :a is\nselect 'it''s :a' /* /* :b */ :c */", ""),
            (Postgres, "do $f$ :a; $$ :b $f$", ""),
            (Postgres, "select a[lo:hi], a[1:n], a[f(x):hi], a[:hi], a[lo :hi]", ""),
            (
                Postgres,
                "select a[:n], a[:n:hi], a[1: :n], array[:x, :y], array[[:z]]",
                "n n n x y z",
            ),
            (Postgres, r"select E'\'\xE9\303 :a', (r)._x, j ? :k, j #>> :p, 'C:\', :e", "k p e"),
            (MySql, r#"set @x := 'it\'s :a', @y = "\" :b", @z = `:c` # :d"#, ""),
            (MySql, "create procedure p() again:loop leave again; end loop", ""),
            (MySql, "select 1 limit:n", "n"),
            (Hive, "set hivevar:n=1; select ${hivevar:n}, :x", "x"),
            (Sqlite, "select [a :b], `:c`, :x", "x"),
        ] {
            let found = split(dialect, text);
            let names: Vec<_> = found.iter().flat_map(Statement::names).collect();
            assert_eq!(names.join(" "), expected, "{text}");
        }
    }

    #[test]
    fn splits_scripts_by_the_rules_of_their_dialect() {
        for (dialect, text, expected) in [
            (Postgres, "a ';' ; b -- ; c\n; ; -- the end\n", &["a ';'", "b -- ; c"][..]),
            (Postgres, " \n-- nothing\n/* ; */ /*!40014 a */", &[]),
            (Postgres, "/* /* ; */ a; */ b; c ||-- ;\nd", &["/* /* ; */ a; */ b", "c ||-- ;\nd"]),
            (Postgres, "begin; a # b; end", &["begin", "a # b", "end"]),
            (MySql, "# was: select 1; delete from a", &[]),
            (MySql, "/*!40014 set a = 0 */; /*M! b */;", &["/*!40014 set a = 0 */", "/*M! b */"]),
            (MySql, "select 5--1; --no; space\nb; --", &["select 5--1", "--no; space\nb"]),
            (MySql, "/* /* */ a; b", &["/* /* */ a", "b"]),
            (MySql, r"a '\'; b'; c", &[r"a '\'; b'", "c"]),
            (MySqlWithoutEscapes, r"a '\'; b", &[r"a '\'", "b"]),
            (
                MySql,
                "DELIMITER $$\r\na; '$$' end$$ b$$\ndelimiter ;\nc; d",
                &["a; '$$' end", "b", "c", "d"],
            ),
            (MySql, "delimiter ;;\na; b;;\nc", &["a; b", "c"]),
            (
                MySql,
                "create table event (begin date); b",
                &["create table event (begin date)", "b"],
            ),
            (Sqlite, "a [;]; b", &["a [;]", "b"]),
            (Hive, "set a=b#c;\nd", &["set a=b#c", "d"]),
            (
                Dialect::ClickHouse,
                "select a ? b : c # it's; d\n; e",
                &["select a ? b : c # it's; d", "e"],
            ),
            (
                SqlServer,
                "begin tran t\ndelete a; commit\nexec b",
                &["begin tran t", "delete a", "commit", "exec b"],
            ),
        ] {
            assert_eq!(texts(&split(dialect, text)), expected, "{text}");
        }
    }

    #[test]
    fn keeps_the_body_of_a_routine_together() {
        for (dialect, routine) in [
            (Postgres, "do $$ a; b; $$"),
            (Postgres, "create function f(int) begin atomic select case when a then $1 end; end"),
            (Postgres, "create or replace procedure p() begin atomic end"),
            (Postgres, "create rule r as on insert to t do (a; b)"),
            (Sqlite, "create temp trigger t after insert on a begin b; select case c end; end"),
            (MySql, "create procedure p() begin if a then begin b; end; end if; c; end"),
            (MySql, "create trigger t before insert on a for each row set new.begin = 1"),
            (MySql, "begin not atomic a; end"),
            (Hive, "begin delete a; begin transaction; begin b; end; commit; end"),
            (Standard, "begin atomic a; b; end"),
        ] {
            assert_eq!(texts(&split(dialect, &format!("{routine}; next"))), [routine, "next"]);
        }
        assert_eq!(texts(&scanner(MySql).list(&["a; b;"]).unwrap().statements), ["a; b;"]);
    }

    #[test]
    fn rejoins_a_comment_that_an_earlier_release_split() {
        let stored = |parts: &[&str]| {
            let parts: Vec<_> = parts.iter().map(|&part| vec![part.to_owned()]).collect();
            scanner(MySql).stored(&parts).map(|found| texts(&found))
        };
        assert!(stored(&["# was: a", "delete"]).unwrap().is_empty());
        assert_eq!(stored(&["a # b", " c\nd", "e"]).unwrap(), ["a # b; c\nd", "e"]);
        assert_eq!(stored(&["a -- b", "c # d"]).unwrap(), ["a -- b", "c # d"]);
        assert!(stored(&["a # b", "c"]).unwrap_err().message.contains("apply the workflow"));
        let block = ["begin a", "b", "end", "c"].map(|part| vec![part.to_owned()]);
        assert_eq!(texts(&scanner(Standard).stored(&block).unwrap()), ["begin a;b;end", "c"]);
    }

    #[test]
    fn rejects_malformed_sql_at_its_position() {
        for (dialect, text, at, word) in [
            (Postgres, r"select 'it\'s'", 13, "the quote ' is not closed"),
            (MySql, "é\n`open", 3, "the quote ` is not closed"),
            (Sqlite, "a /* open", 2, "*/"),
            (Postgres, "do $x$ open $$", 3, "$x$"),
            (Postgres, "select $1", 7, ":day"),
            (Sqlite, "select ?", 7, ":day"),
            (Postgres, "a;\n\\copy b", 3, "`run` task"),
            (Hive, "set hivevar:n = :n", 11, "keep the quotes"),
            (MySql, "delimiter\na", 0, "DELIMITER needs"),
        ] {
            let error = scanner(dialect).script(text).unwrap_err();
            assert!(error.at == at && error.message.contains(word), "{text}: {error:?}");
        }
    }

    const PARTS: &[&str] = &[
        "delimiter ",
        "create trigger ",
        "begin ",
        "end",
        "--",
        "/*",
        "/*!",
        "*/",
        " ",
        "\n",
        "\r",
        ";",
        ":",
        "n",
        "é",
        "$",
        "'",
        "`",
        "#",
        "\\",
        "[",
        "]",
        "(",
        ")",
        ".",
        "_",
    ];

    proptest! {
        #[test]
        fn every_statement_is_a_part_of_the_text(
            parts in prop::collection::vec(prop::sample::select(PARTS), 0..24),
        ) {
            let text = parts.concat();
            for dialect in [Postgres, MySql, Sqlite] {
                let Ok(reading) = scanner(dialect).script(&text) else { continue };
                for statement in reading.statements {
                    prop_assert!(text.contains(&source(&statement.pieces)));
                    prop_assert!(statement.pieces[0].is_char_boundary(statement.leading_bytes));
                }
            }
        }
    }
}
