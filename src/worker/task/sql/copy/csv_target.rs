//! Writes rows to a CSV file.

use std::fs::Permissions;
use std::io::Write as _;
use std::os::unix::fs::PermissionsExt as _;
use std::path::Path;

use serde::Deserialize;
use tempfile::NamedTempFile;

use super::batch::Form;
use super::pipe::{Fault, Outlet};
use super::table::Column;
use crate::task::child::{Failure, log_line};

#[derive(Debug, Deserialize)]
#[serde(deny_unknown_fields)]
pub(super) struct Export {
    pub(super) csv: String,
    delimiter: Option<char>,
    header: Option<bool>,
    #[serde(default)]
    null_text: String,
}

impl Export {
    /// Writes the rows under a temporary name, because a failed task keeps its artifacts.
    pub(super) async fn write(
        &self,
        columns: &[Column],
        outlet: &mut Outlet<'_>,
    ) -> Result<NamedTempFile, Fault> {
        let failed = |error| self.failure(&error);
        let path = Path::new(".").join(&self.csv);
        let folder = path.parent().unwrap_or(&path);
        std::fs::create_dir_all(folder).map_err(failed)?;
        let mode = Permissions::from_mode(0o666);
        let mut file =
            tempfile::Builder::new().permissions(mode).tempfile_in(folder).map_err(failed)?;
        let (mut text, mut has_blank) = (String::new(), false);
        if self.header != Some(false) {
            self.line(columns.iter().map(|column| (Form::Text, column.name.as_str())), &mut text);
            file.write_all(text.as_bytes()).map_err(failed)?;
        }
        while let Some(batch) = outlet.next().await? {
            text.clear();
            for row in 0..batch.rows {
                has_blank |= batch.row(row).all(|(form, _)| form == Form::Null);
                self.line(batch.row(row), &mut text);
            }
            file.write_all(text.as_bytes()).map_err(failed)?;
        }
        if has_blank && self.null_text.is_empty() {
            log_line("warning: readers skip a row that has only NULLs; set `null_text` to keep it");
        }
        Ok(file)
    }

    /// Gives the finished file its name.
    pub(super) fn publish(&self, file: NamedTempFile) -> Result<(), Failure> {
        file.persist(&self.csv).map(drop).map_err(|failed| self.failure(&failed.error))
    }

    fn failure(&self, error: &std::io::Error) -> Failure {
        Failure::transient(format!("cannot write {}: {error}", self.csv))
    }

    fn line<'t>(&self, cells: impl Iterator<Item = (Form, &'t str)>, line: &mut String) {
        for (at, (form, text)) in cells.enumerate() {
            line.extend((at > 0).then_some(self.delimiter.unwrap_or(',')));
            // Any delimiter is quoted, so that a reader cannot detect the wrong one.
            let needs_quotes = text == self.null_text
                || text.trim().is_empty()
                || text.contains(['"', '\r', '\n', ',', ';', '|', '\t', '\u{1a}', '\u{feff}']);
            if form == Form::Null {
                line.push_str(&self.null_text);
            } else if needs_quotes {
                line.extend(["\"", &text.replace('"', "\"\""), "\""]);
            } else {
                line.push_str(text);
            }
        }
        line.push('\n');
    }
}
