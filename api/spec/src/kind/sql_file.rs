//! `sql.file`: statements that are read from a project file and copied into the definition.
//!
//! A diagnostic can only point into the workflow file, so each message starts with `FILE:LINE`.

use super::sql::{STATEMENTS_MAX, USE_BIND};
use super::sql_readings::{Readings, Setting, Source};
use super::statement::{self, Statement};
use crate::diagnostic::{Code, Diagnostic};
use crate::document::DOCUMENT_BYTES_MAX;
use crate::project::{Origin, READ_BYTES_MAX};
use crate::section::{Item, Reader};
use crate::workspace;

/// Maximum total size of the SQL files of a workflow. A file counts once for each task that uses it.
const INLINED_BYTES_MAX: usize = DOCUMENT_BYTES_MAX;

/// The contents of an SQL file.
#[derive(Debug)]
pub(super) struct SqlFile {
    path: String,
    /// Without a byte-order mark. Line endings are kept, because they may be inside a string.
    text: String,
}

/// Reads the file that `item` names. Returns `None` if it is invalid or there are no project files.
pub(super) fn load<'n>(reader: &mut Reader<'n>, item: Item<'n, '_>) -> Option<SqlFile> {
    let path = workspace::declare(reader, item, Origin::Sql)?;
    // The task that exceeded the limit has reported it.
    let files = reader.project_files.filter(|_| reader.inlined_bytes <= INLINED_BYTES_MAX)?;
    let text = files.read(&path);
    let text = text.map_err(|error| workspace::unreadable(reader, item, &path, &error)).ok()?;
    let message = if text.len() > READ_BYTES_MAX {
        format!("{path} is larger than the limit of {READ_BYTES_MAX} bytes")
    } else {
        reader.inlined_bytes += text.len();
        if reader.inlined_bytes <= INLINED_BYTES_MAX {
            return Some(SqlFile { path, text: text.trim_start_matches('\u{feff}').to_owned() });
        }
        format!("the SQL files of all tasks exceed the limit of {INLINED_BYTES_MAX} bytes")
    };
    let help = "list the file in `files`, and pass it to the database's client in a `run` task";
    reader.report.error_with_help(Code::Limit, item.node.place, &item.path, message, help);
    None
}

impl SqlFile {
    /// Splits the file at semicolons. `item` is the `file` key, where problems are reported.
    pub(super) fn statements(
        &self,
        reader: &mut Reader<'_>,
        item: Item<'_, '_>,
        setting: Setting<'_>,
    ) -> Option<Readings> {
        super::sql_placeholder::check(reader, item, (&self.text, setting), &|at| self.locate(at));
        let report = |found: Box<Diagnostic>| {
            reader.report.add(found.at(item.node.place.span, item.path.to_string()));
        };
        self.split(setting).map_err(report).ok()
    }

    fn split(&self, setting: Setting<'_>) -> Result<Readings, Box<Diagnostic>> {
        let Self { path, text } = self;
        let error = |code, message: String| Diagnostic::error(code, message);
        let found = if let Some(at) = text.find('\0') {
            let message = format!("{}the file contains a NUL byte", self.locate(at));
            error(Code::BadValue, message).with_help("save the file as UTF-8")
        } else if quorate_expression::is_template(text) {
            let at = self.locate(text.find("${{").or_else(|| text.find("${%")).unwrap_or(0));
            let message = format!("{at}templates are not allowed in SQL statements");
            error(Code::BadValue, message).with_help(format!("{USE_BIND} `file`"))
        } else {
            match Readings::of(Source::Script(text), setting) {
                Err(bad) => error(Code::BadValue, self.locate(bad.at) + &bad.message),
                Ok(statements) if statements.count() == 0 => {
                    error(Code::BadValue, format!("{path} contains no SQL statement"))
                }
                Ok(statements) if statements.count() > STATEMENTS_MAX => {
                    let count = statements.count();
                    let message =
                        format!("{path} has {count} statements; the limit is {STATEMENTS_MAX}");
                    error(Code::Limit, message)
                }
                Ok(statements) => return Ok(statements),
            }
        };
        Err(Box::new(found))
    }

    /// The message prefix for the first use of a bind parameter.
    pub(super) fn locate_bind(&self, statements: &[Statement], name: &str) -> String {
        // The same word may also occur in a comment or a string, so search for it with the SQL
        // that precedes it in its statement.
        let found = statements.iter().find_map(|Statement { pieces, .. }| {
            let position = (1..pieces.len()).step_by(2).find(|&at| pieces[at] == name)?;
            let sql = statement::source(&pieces[..=position]);
            Some(self.text.find(&sql)? + sql.len())
        });
        self.locate(found.unwrap_or(0))
    }

    /// The message prefix for a byte offset.
    fn locate(&self, at: usize) -> String {
        format!("{}:{}: ", self.path, self.text[..at].matches('\n').count() + 1)
    }
}
