//! Reads SQL in every dialect that it may be written in.
//!
//! The database URL is usually a secret, so only the worker knows the dialect. SQL is valid if one
//! dialect accepts it. It is stored as statements if all dialects agree on them, and otherwise as
//! text for the worker to split.

use serde_json::{Value as Json, json};

use super::sql_token::mask_commands;
use super::statement::{Dialect, Reading, ScanError, Scanner, Statement};

/// SQL as written in a workflow.
#[derive(Clone, Copy, Debug)]
pub(super) enum Source<'t> {
    /// Statements separated by semicolons.
    Script(&'t str),
    /// One statement per item.
    List(&'t [&'t str]),
}

/// The facts about a task that affect how its SQL is read.
#[derive(Clone, Copy, Debug)]
pub(super) struct Setting<'a> {
    /// The dialect, if `connection` is a URL.
    pub(super) dialect: Option<Dialect>,
    /// The bind parameters that have a value.
    pub(super) bound: &'a [&'a str],
}

/// The readings of SQL in the dialects that accept it.
#[derive(Debug, Default)]
pub(super) struct Readings {
    readings: Vec<Reading>,
    /// The source, if the readings differ.
    unsplit: Option<Json>,
}

impl Readings {
    /// Scans the source. Returns the first dialect's error if no dialect accepts it.
    pub(super) fn of(source: Source<'_>, setting: Setting<'_>) -> Result<Self, ScanError> {
        let has = |char: char| match source {
            Source::Script(text) => text.contains(char),
            Source::List(items) => items.iter().any(|text| text.contains(char)),
        };
        let (has_backslash, has_choice) = (has('\\'), has('?') && has('#'));
        let has_commands = matches!(source, Source::Script(text) if mask_commands(text) != text);
        let mut dialects = setting.dialect.map_or_else(
            || {
                vec![
                    Dialect::Postgres,
                    Dialect::MySql,
                    Dialect::Sqlite,
                    Dialect::Oracle,
                    Dialect::SqlServer,
                    Dialect::ClickHouse,
                    Dialect::Hive,
                ]
            },
            |known| vec![known],
        );
        if has_backslash && dialects.contains(&Dialect::MySql) {
            dialects.push(Dialect::MySqlWithoutEscapes);
        }
        let (mut readings, mut error) = (Vec::<Reading>::new(), None);
        for dialect in dialects {
            let scanner = Scanner { dialect, bound: setting.bound };
            let scanned = match source {
                Source::Script(text) => scanner.script(text),
                Source::List(items) => scanner.list(items),
            };
            // A JDBC dialect counts only for SQL that needs it, so that other SQL stays split.
            let is_needed = |reading: &Reading| {
                reading.has_batch && !reading.is_foreign
                    || dialect.profile().has_commands && has_commands
                    || readings.is_empty()
                        && dialect.profile().has_escapes
                        && (has_backslash || has_choice)
            };
            if setting.dialect.is_none()
                && !dialect.is_native()
                && !scanned.as_ref().is_ok_and(is_needed)
            {
                continue;
            }
            match scanned {
                Ok(reading) => readings.push(reading),
                Err(found) => error = error.or(Some(found)),
            }
        }
        if readings.iter().any(|reading| !reading.is_foreign) {
            readings.retain(|reading| !reading.is_foreign);
        } else if let Some(error) = error {
            return Err(error);
        }
        let agree = readings.windows(2).all(|pair| pieces(&pair[0]) == pieces(&pair[1]));
        let unsplit = match source {
            Source::Script(text) => (!agree).then(|| json!(text)),
            // A stored statement that ends inside a comment is ambiguous: see `Scanner::stored`.
            Source::List(items) => {
                let is_ambiguous = readings.iter().any(|reading| reading.ends_in_comment);
                (!agree || is_ambiguous).then(|| json!(items))
            }
        };
        Ok(Self { readings, unsplit })
    }

    /// Returns the statements of each reading.
    pub(super) fn each(&self) -> impl Iterator<Item = &[Statement]> {
        self.readings.iter().map(|reading| reading.statements.as_slice())
    }

    /// Returns the number of statements in the reading that has the most.
    pub(super) fn count(&self) -> usize {
        self.each().map(<[Statement]>::len).max().unwrap_or(0)
    }

    /// Returns the key and the value that the worker receives.
    pub(super) fn into_param(self) -> (String, Json) {
        match self.unsplit {
            Some(source) => ("query".to_owned(), source),
            None => ("statements".to_owned(), json!(self.readings.first().map(pieces))),
        }
    }
}

fn pieces(reading: &Reading) -> Vec<&[String]> {
    reading.statements.iter().map(|statement| statement.pieces.as_slice()).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    fn key(text: &str, dialect: Option<Dialect>) -> Result<String, String> {
        let read = Readings::of(Source::Script(text), Setting { dialect, bound: &["a"] });
        read.map(|read| read.into_param().0).map_err(|error| error.message)
    }

    /// Workers of release 0.1.0 understand only `statements`.
    #[test]
    fn sql_with_one_plausible_reading_is_stored_as_statements() {
        for text in [
            "--note; it's\nselect :a; select '\\d'",
            "do $$ begin a; end $$; select 1",
            "select j #>> '{k}', array[:a]; select :a",
            "select `a;b`; select 1",
            "# it's\nselect a ? b : c",
            "select 'it\\'s'; select 1",
        ] {
            assert_eq!(key(text, None).as_deref(), Ok("statements"), "{text}");
        }
    }

    #[test]
    fn sql_that_dialects_split_differently_is_left_to_the_worker() {
        for text in ["# was: select 1; delete from a", "/*!40014 a */; b", "/* /* */ a; */ b"] {
            assert_eq!(key(text, None).as_deref(), Ok("query"), "{text}");
            assert_eq!(key(text, Some(Dialect::MySql)).as_deref(), Ok("statements"), "{text}");
        }
    }

    #[test]
    fn commands_of_hive_swallow_no_statement() {
        for text in [
            "set a=today's load;\nb;\nset a=today's check;",
            "set a=/in/*;\nb;\n-- old\ndfs -rm /2026*/old /x/*;",
            "set a='x;y' /* c */;\nb;\nc",
        ] {
            let read = Scanner { dialect: Dialect::Hive, bound: &[] }.script(text).unwrap();
            let pieces: Vec<_> = read.statements.into_iter().map(|it| it.pieces).collect();
            let again = Scanner { dialect: Dialect::Hive, bound: &[] }.stored(&pieces).unwrap();
            assert_eq!(again.len(), 3, "{text}");
            let stored = Readings::of(Source::Script(text), Setting { dialect: None, bound: &[] });
            assert_eq!(stored.unwrap().count(), 3, "{text}");
        }
    }

    #[test]
    fn procedural_code_reaches_the_worker_whole() {
        for (dialect, text, count) in [
            (Dialect::Oracle, "begin a(:a); b; end;", 1),
            (Dialect::Oracle, "a; declare n int; begin n := 4\n/\n2; end;\n/\nc; d", 4),
            (Dialect::Oracle, "create or replace package p as procedure a; end;\r\n /\r\nb", 2),
            (Dialect::SqlServer, "declare @n int; select @n", 1),
            (Dialect::SqlServer, "begin tran; create proc p as a; b\ngo\nselect [c;]; commit", 4),
        ] {
            assert_eq!(key(text, None).as_deref(), Ok("query"), "{text}");
            let read = Scanner { dialect, bound: &[] }.script(text).unwrap();
            assert_eq!(read.statements.len(), count, "{text}");
        }
        for text in
            ["begin; a; commit", "declare c cursor for a; fetch c", "create index event on t; a"]
        {
            assert_eq!(key(text, None).as_deref(), Ok("statements"), "{text}");
        }
    }

    #[test]
    fn sql_is_rejected_if_no_plausible_dialect_accepts_it() {
        assert!(key("do $x$ open $$", None).unwrap_err().contains("$x$"));
        assert!(
            key("select 'it\\'s'", Some(Dialect::Postgres)).unwrap_err().contains("not closed")
        );
    }
}
