//! Writes rows to a file, which gets its name only when it is complete and has been checked.

use std::fs::Permissions;
use std::io::Write;
use std::os::unix::fs::PermissionsExt as _;
use std::path::Path;

use flate2::Compression;
use flate2::write::GzEncoder;
use quorate_runtime::bucket::search::Access;
use quorate_runtime::http::Network;
use quorate_runtime::task::{Failure, log_line};
use serde::Deserialize;
use tempfile::NamedTempFile;

use super::{Format, jsonl, parquet_out};
use crate::copy::batch::Form;
use crate::copy::fit::Type;
use crate::copy::pipe::{Fault, Outlet, prefixed, shown};
use crate::copy::profile::{Profile, portable};
use crate::copy::table::{Column, Field};

#[derive(Debug, Deserialize)]
#[serde(deny_unknown_fields)]
pub(crate) struct Export {
    #[serde(alias = "csv")]
    pub(crate) path: String,
    #[serde(default)]
    format: Format,
    s3: Option<Access>,
    #[serde(default)]
    allowed: Vec<Network>,
    delimiter: Option<char>,
    header: Option<bool>,
    #[serde(default)]
    null_text: String,
}

impl Export {
    /// Writes the rows under a temporary name, because a failed task keeps its artifacts.
    pub(crate) async fn write(
        &self,
        fields: &[Field],
        outlet: &mut Outlet<'_>,
    ) -> Result<NamedTempFile, Fault> {
        let failed = |error| self.failure(&error);
        let column = |it: &Field| {
            Column::new(it.name.clone(), String::new(), it.kind.clone().unwrap_or(Type::Any))
        };
        let columns = Vec::from_iter(fields.iter().map(column));
        let is_repeated = |at: &usize| fields[..*at].iter().any(|it| it.name == fields[*at].name);
        if let Some(at) = (0..fields.len()).filter(|_| self.format != Format::Csv).find(is_repeated)
        {
            let message =
                format!("the source has two columns {}; rename one", shown(&fields[at].name));
            return Err(Failure::permanent(message).into());
        }
        let path = Path::new(".").join(if self.s3.is_some() { "upload" } else { &self.path });
        let folder = path.parent().unwrap_or(&path);
        std::fs::create_dir_all(folder).map_err(failed)?;
        let mode = Permissions::from_mode(0o666);
        let mut file =
            tempfile::Builder::new().permissions(mode).tempfile_in(folder).map_err(failed)?;
        if self.format == Format::Parquet {
            let mut profile = Profile::new(fields);
            // Parquet has no decimal without a scale.
            let is_known =
                |it: &Field| it.kind.as_ref().is_some_and(|it| portable(it) != Type::Decimal(None));
            if !fields.iter().all(is_known) {
                outlet.spool(|batch| profile.add(batch)).await?;
            }
            let kinds = profile.kinds(Some((parquet_out::DIGITS_MAX, parquet_out::USUAL_SCALE)));
            parquet_out::write(file.as_file_mut(), (&columns, &kinds), outlet).await?;
        } else if self.path.to_ascii_lowercase().ends_with(".gz") {
            let mut packed = GzEncoder::new(&mut file, Compression::fast());
            self.write_lines(&mut packed, &columns, outlet).await?;
            packed.finish().map_err(failed)?;
        } else {
            self.write_lines(&mut file, &columns, outlet).await?;
        }
        Ok(file)
    }

    async fn write_lines(
        &self,
        file: &mut dyn Write,
        columns: &[Column],
        outlet: &mut Outlet<'_>,
    ) -> Result<(), Fault> {
        let (mut text, mut has_blank, is_csv) = (String::new(), false, self.format == Format::Csv);
        let name = self.path.to_ascii_lowercase();
        let has_tabs = [".tsv", ".tab"].iter().any(|it| name.trim_end_matches(".gz").ends_with(it));
        let delimiter = self.delimiter.unwrap_or(if has_tabs { '\t' } else { ',' });
        if is_csv && self.header != Some(false) {
            self.line(
                columns.iter().map(|it| (Form::Text, it.name.as_str())),
                delimiter,
                &mut text,
            );
            file.write_all(text.as_bytes()).map_err(|it| self.failure(&it))?;
        }
        while let Some(batch) = outlet.next().await? {
            text.clear();
            for row in 0..batch.rows {
                if is_csv {
                    has_blank |= batch.row(row).all(|(form, _)| form == Form::Null);
                    self.line(batch.row(row), delimiter, &mut text);
                } else if let Err((column, text)) =
                    jsonl::write(batch.row(row).zip(columns), &mut text)
                {
                    let failure =
                        Failure::permanent(format!("JSON has no {text}; cast it in the query"));
                    return Err(Fault {
                        row: Some(batch.number(row)),
                        column: Some(column.label()),
                        failure,
                    });
                }
            }
            file.write_all(text.as_bytes()).map_err(|it| self.failure(&it))?;
        }
        if has_blank && self.null_text.is_empty() {
            log_line("warning: readers skip a row that has only NULLs; set `null_text` to keep it");
        }
        Ok(())
    }

    /// Gives the finished file its name.
    pub(crate) async fn publish(&self, file: NamedTempFile) -> Result<(), Failure> {
        let Some(access) = &self.s3 else {
            return file
                .persist(&self.path)
                .map(drop)
                .map_err(|failed| self.failure(&failed.error));
        };
        let content = file.reopen().map_err(|error| self.failure(&error))?;
        let stored = access.upload(&self.path, self.allowed.clone(), content).await;
        stored.map_err(|failure| prefixed(&format!("cannot write {}", self.path), &failure))
    }

    fn failure(&self, error: &std::io::Error) -> Failure {
        Failure::transient(format!("cannot write {}: {error}", self.path))
    }

    fn line<'t>(
        &self,
        cells: impl Iterator<Item = (Form, &'t str)>,
        delimiter: char,
        line: &mut String,
    ) {
        for (at, (form, text)) in cells.enumerate() {
            line.extend((at > 0).then_some(delimiter));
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
