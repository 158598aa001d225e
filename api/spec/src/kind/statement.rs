//! A minimal SQL scanner that finds statement boundaries and named bind parameters.
//!
//! The target database is unknown here, so syntax that databases interpret differently is rejected.

/// Alternating SQL fragments and bind parameter names. Starts and ends with a fragment.
pub(super) type Statement = Vec<String>;

/// SQL that cannot be scanned.
#[derive(Debug)]
pub(super) struct ScanError {
    /// The byte offset of the token.
    pub(super) at: usize,
    pub(super) message: String,
}

/// Splits SQL into statements at `end`. Without `end`, the text is one statement.
///
/// # Errors
///
/// Returns the position and the reason if the text cannot be scanned.
pub(super) fn split(text: &str, end: Option<char>) -> Result<Vec<Statement>, ScanError> {
    let (mut found, mut at) = (Found::default(), 0);
    while let Some(char) = text[at..].chars().next() {
        let rest = &text[at..];
        if let Some(name) = name_of_value(rest) {
            found.value(&text[found.from..at], name, at + 1 + name.len());
            at = found.from;
            continue;
        }
        if Some(char) == end {
            found.end(&text[found.from..at], at + 1);
            at = found.from;
            continue;
        }
        let here = move |message| ScanError { at, message };
        let comment = comment(rest).map_err(here)?;
        found.has_words |= comment == 0 && !char.is_whitespace();
        at += match char {
            _ if comment > 0 => comment,
            '\'' | '"' | '`' => quoted(rest, char).map_err(here)?,
            '$' if !text[..at].ends_with(is_word) => dollar(rest).map_err(here)?,
            // A type cast.
            ':' if rest.starts_with("::") => 2,
            _ => char.len_utf8(),
        };
    }
    found.end(&text[found.from..], text.len());
    Ok(found.statements)
}

/// The scanner's state.
#[derive(Default)]
struct Found {
    statements: Vec<Statement>,
    /// The pieces of the current statement.
    pieces: Statement,
    /// The offset of its next piece.
    from: usize,
    /// Whether it contains more than whitespace and comments.
    has_words: bool,
}

impl Found {
    /// Ends a fragment at a bind parameter. The next fragment starts at `from`.
    fn value(&mut self, before: &str, name: &str, from: usize) {
        self.pieces.extend([before.to_owned(), name.to_owned()]);
        self.from = from;
    }

    /// Ends a statement with its last piece; the next one begins at `from`.
    fn end(&mut self, last: &str, from: usize) {
        let mut pieces = std::mem::take(&mut self.pieces);
        pieces.push(last.to_owned());
        if std::mem::take(&mut self.has_words) || pieces.len() > 1 {
            self.statements.push(pieces);
        }
        self.from = from;
    }
}

fn is_word(char: char) -> bool {
    char.is_alphanumeric() || char == '_'
}

/// The length of a quoted token, including both quotes.
fn quoted(text: &str, quote: char) -> Result<usize, String> {
    let mut at = 1;
    while let Some(found) = text[at..].find(quote) {
        let (before, next) = (&text[at..at + found], at + found + 1);
        let backslashes = before.len() - before.trim_end_matches('\\').len();
        if backslashes % 2 == 1 {
            return Err(format!(
                "databases interpret a backslash before {quote} differently; double the \
                     quote, or pass the string in `params`"
            ));
        }
        if !text[next..].starts_with(quote) {
            return Ok(next);
        }
        at = next + 1;
    }
    Err(format!("the quote {quote} is not closed"))
}

fn closed(text: &str, from: usize, close: &str) -> Result<usize, String> {
    let found = text[from..].find(close).map(|at| from + at + close.len());
    found.ok_or_else(|| format!("{} is not closed by {close}", &text[..from]))
}

/// The length of `$$ ... $$` or `$tag$ ... $tag$`, the quoting used for function bodies.
fn dollar(text: &str) -> Result<usize, String> {
    if text[1..].starts_with(|char: char| char.is_ascii_digit()) {
        return Err(
            "positional parameters are not supported; use a name such as :day instead of $1"
                .to_owned(),
        );
    }
    match text[1..].find(|char| !is_word(char)) {
        Some(end) if text[1 + end..].starts_with('$') => closed(text, end + 2, &text[..end + 2]),
        Some(_) | None => Ok(1),
    }
}

/// The bind parameter name after a colon. `x::int`, `x := 1` and `x[1:2]` are not parameters.
fn name_of_value(text: &str) -> Option<&str> {
    let name = text.strip_prefix(':')?;
    let name = &name[..name.find(|char| !is_word(char)).unwrap_or(name.len())];
    (!name.is_empty() && !name.starts_with(|char: char| char.is_ascii_digit())).then_some(name)
}

/// The length of the comment at the start of `text`, or 0 if there is none.
fn comment(text: &str) -> Result<usize, String> {
    match text {
        _ if text.starts_with("--") => Ok(text.find('\n').unwrap_or(text.len())),
        _ if text.starts_with("/*") => closed(text, 2, "*/"),
        _ => Ok(0),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn names(text: &str) -> Vec<String> {
        let statements = split(text, Some(';')).unwrap_or_else(|error| panic!("{text}: {error:?}"));
        let names = |statement: Statement| statement.into_iter().skip(1).step_by(2);
        statements.into_iter().flat_map(names).collect()
    }

    #[test]
    fn finds_named_bind_parameters() {
        let read = split("select :a, :b_2::int from t", None).unwrap();
        assert_eq!(read, [["select ", "a", ", ", "b_2", "::int from t"]]);
        assert_eq!(names("call f(:x)"), ["x"]);
        assert_eq!(names("select :a"), ["a"]);
        for none in [
            "select '12:30 :a', \":b\", `:c`, x::text, y[1:2]",
            "select 'it''s :a'",
            "-- what :a is\nselect 1 /* :b */",
            "set @x := 1",
            "do $$ begin perform ':a'; end $$",
            "do $f$ :a; $$ :b $f$",
            "select a$b$c, 1 : 2",
        ] {
            assert_eq!(names(none), Vec::<String>::new(), "{none}");
        }
    }

    #[test]
    fn splits_at_semicolons_outside_quotes_and_comments() {
        let texts = |text| -> Vec<String> {
            split(text, Some(';')).unwrap().into_iter().map(|pieces| pieces.concat()).collect()
        };
        assert_eq!(texts("a ';' ; b -- ; c\n; ; -- the end\n"), ["a ';' ", " b -- ; c\n"]);
        assert_eq!(texts("do $$ a; b; $$"), ["do $$ a; b; $$"]);
        assert!(texts(" \n-- nothing\n/* ; */").is_empty());
        assert_eq!(texts(":a"), ["a"]);
        assert_eq!(split("begin a; end;", None).unwrap(), [["begin a; end;"]]);
    }

    #[test]
    fn rejects_ambiguous_or_malformed_sql() {
        for (text, word) in [
            (r"select 'it\'s'", "backslash"),
            ("select 'open", "not closed"),
            ("/* open", "*/"),
            ("do $x$ open $$", "$x$"),
            ("select $1", ":day"),
        ] {
            let refused = split(text, Some(';')).unwrap_err().message;
            assert!(refused.contains(word), "{text}: {refused}");
        }
        assert!(split(r"select 'C:\\', '\d'", None).is_ok());
    }
}
