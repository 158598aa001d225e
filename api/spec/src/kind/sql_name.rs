//! Finds the names in SQL that need care: those in a parameter, and SQLite's in double quotes.

use super::sql_token::{Dialect, Kind, Token, tokenize};
use super::statement::Statement;

/// The tokens after which a condition starts.
const BEFORE_CONDITION: [&str; 8] = ["where", "and", "or", "not", "on", "when", "having", "("];

const COMPARISONS: [&str; 14] =
    ["=", "==", "<>", "!=", "<", "<=", ">", ">=", "is", "not", "in", "like", "glob", "between"];

fn code(text: &str, dialect: Dialect) -> Vec<Token<'_>> {
    let mut tokens = tokenize(text, dialect).unwrap_or_default();
    tokens.retain(|token| token.kind != Kind::Comment);
    tokens
}

impl Statement {
    /// Replaces each `IDENTIFIER(:name)` with the SQL that `write` returns for the parameter.
    ///
    /// # Errors
    ///
    /// Returns the first error of `write`.
    pub fn insert_identifiers(
        &mut self,
        dialect: Dialect,
        write: impl Fn(&str) -> Result<String, String>,
    ) -> Result<(), String> {
        let mut at = if self.has(&["identifier"]) { 1 } else { self.pieces.len() };
        while let Some([before, name, after]) = self.pieces.get(at - 1..at + 2) {
            let (head, tail) = (code(before, dialect), code(after, dialect));
            if let ([.., word, open], [close, ..]) = (&head[..], &tail[..])
                && word.is(&["identifier"])
                && (open.text, close.text) == ("(", ")")
            {
                let rest = &after[close.end()..];
                // A quote that touches the name's own would continue the name.
                let gap = if rest.starts_with(['"', '`']) { " " } else { "" };
                let joined = format!("{}{}{gap}{rest}", &before[..word.at], write(name)?);
                self.pieces.splice(at - 1..at + 2, [joined]);
            } else {
                at += 2;
            }
        }
        Ok(())
    }
}

/// Returns a statement for SQLite with backticks in place of double quotes, if that changes it.
///
/// SQLite reads an unknown name in double quotes as a string, but never one in backticks. Unless
/// `is_total`, this changes only a name that is compared with a constant, where a string would make
/// the condition the same for every row.
#[must_use]
pub fn with_strict_names(sql: &str, is_total: bool) -> Option<String> {
    let tokens = if sql.contains('"') { code(sql, Dialect::Sqlite) } else { return None };
    // A later statement may use a column that an earlier one adds.
    if tokens.iter().rev().skip(1).any(|token| token.text == ";") {
        return None;
    }
    let is_tested = |at: usize| {
        let rest = &tokens[at + 1..];
        let operand = rest.iter().find(|token| !token.is(&COMPARISONS) && token.text != "(");
        at > 0
            && tokens[at - 1].is(&BEFORE_CONDITION)
            && rest.first().is_some_and(|token| token.is(&COMPARISONS))
            && operand.is_some_and(|token| {
                token.is(&["null", "true", "false"])
                    || token.kind != Kind::Word && !token.text.starts_with(['"', '`', '['])
            })
    };
    let (mut strict, mut from) = (String::new(), 0);
    for (at, token) in tokens.iter().enumerate() {
        let name = token.text.strip_prefix('"').and_then(|rest| rest.strip_suffix('"'));
        if let Some(name) = name.filter(|_| is_total || is_tested(at)) {
            let name = name.replace("\"\"", "\"").replace('`', "``");
            strict.extend([&sql[from..token.at], " `", &name, "` "]);
            from = token.end();
        }
    }
    (from > 0).then(|| strict + &sql[from..])
}

#[cfg(test)]
mod tests {
    use super::super::statement::{Scanner, source};
    use super::*;

    #[test]
    fn only_the_call_around_a_parameter_becomes_a_name() {
        for (text, expected) in [
            (
                "select :a from IDENTIFIER ( :t ) join s.identifier(:u)",
                "select :a from <t> join s.<u>",
            ),
            (
                "select my_identifier(:t), identifier(:t, 1)",
                "select my_identifier(:t), identifier(:t, 1)",
            ),
            (
                "select identifier, ( -- identifier(\n:t)",
                "select identifier, ( -- identifier(\n:t)",
            ),
        ] {
            let dialect = Dialect::Postgres;
            let mut statement =
                Scanner { dialect, bound: &[] }.script(text).unwrap().statements.remove(0);
            statement.insert_identifiers(dialect, |name| Ok(format!("<{name}>"))).unwrap();
            assert_eq!(source(&statement.pieces), expected);
        }
    }

    #[test]
    fn older_files_keep_their_strings_in_double_quotes() {
        for (condition, is_checked) in [
            (r#""a" <> 'x'"#, true),
            (r#"b = 1 and "a" not in (?, ?)"#, true),
            (r#""a" is null"#, true),
            (r#"a = "x""#, false),
            (r#""x" = a"#, false),
            (r#""x" in (a, b)"#, false),
        ] {
            let sql = format!("delete from t where {condition}");
            assert_eq!(with_strict_names(&sql, false).is_some(), is_checked, "{sql}");
            assert!(!with_strict_names(&sql, true).unwrap().contains('"'), "{sql}");
        }
    }
}
