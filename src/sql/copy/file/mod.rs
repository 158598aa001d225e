//! The files that a copy reads and writes, on the worker or in a bucket.

mod csv;
pub(super) mod export;
mod input;
mod jsonl;
mod locale;
mod parquet_in;
mod parquet_notes;
mod parquet_out;
mod parquet_value;
mod xlsx;

use std::cell::RefCell;

use quorate_runtime::bucket::search::Access;
use quorate_runtime::http::Network;
use quorate_runtime::task::{Failure, log_line};
use serde::Deserialize;

use super::batch::Form;
use super::fit::Type;
use super::pipe::{Fault, Inlet, prefixed};
use super::table::{Column, Field};
use input::Input;
use locale::DateOrder;

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Deserialize)]
#[serde(rename_all = "lowercase")]
enum Format {
    #[default]
    Csv,
    Parquet,
    Jsonl,
    Xlsx,
}

#[derive(Debug, Deserialize)]
#[serde(deny_unknown_fields)]
pub(super) struct Import {
    #[serde(alias = "csv")]
    pub(super) path: String,
    #[serde(default)]
    format: Format,
    s3: Option<Access>,
    #[serde(default)]
    allowed: Vec<Network>,
    /// Whether the path was absolute before its templates were evaluated.
    is_absolute: bool,
    /// How many `..` the workflow itself puts first, to reach its own project files.
    #[serde(default)]
    levels_up: usize,
    sheet: Option<String>,
    delimiter: Option<char>,
    header: Option<bool>,
    null_text: Option<String>,
    /// Whether fields can be quoted.
    quote: Option<bool>,
    #[serde(default)]
    escape: bool,
    encoding: Option<String>,
    decimal: Option<char>,
    date_order: Option<DateOrder>,
    #[serde(default)]
    skip_lines: u32,
    #[serde(default)]
    skip_columns: Vec<String>,
    /// The files that have been begun, each with the number of rows before it.
    #[serde(skip)]
    begun: RefCell<Vec<(u64, Input)>>,
}

/// The files of an import, which all have the same columns.
pub(super) struct Files<'i> {
    import: &'i Import,
    inputs: Vec<Input>,
    /// The names that a file without a header has.
    listed: Option<Vec<String>>,
    /// The columns in the files, which come before those in their folders' names.
    names: Vec<String>,
}

impl Import {
    fn takes(&self, name: &str) -> bool {
        !name.is_empty() && !self.skips(name)
    }

    fn skips(&self, name: &str) -> bool {
        self.skip_columns.iter().any(|skipped| skipped == name)
    }

    /// Finds the files and their columns. A file without a header has the `listed` ones. A folder
    /// that the author has named is only a column if the target has that among its `wanted` ones.
    pub(super) async fn open(
        &self,
        (listed, wanted): (Option<&[String]>, &[Column]),
    ) -> Result<(Files<'_>, Vec<Field>), Failure> {
        let (inputs, mut fields) = (input::find(self).await?, Vec::<Field>::new());
        for (at, input) in inputs.iter().enumerate() {
            let own = self
                .fields(input, listed)
                .map_err(|it| input.blame(self, Failure::permanent(it)))?;
            let names = |fields: &[Field]| {
                let mut names = Vec::from_iter(fields.iter().map(|it| it.name.clone()));
                names.sort();
                names
            };
            // JSON leaves out what is null.
            if at > 0 && self.format != Format::Jsonl && names(&own) != names(&fields) {
                return Err(Failure::permanent(format!(
                    "{} has the columns {:.200}, but {} has {:.200}; copy them separately, or set \
                     `skip_columns`",
                    input.name,
                    names(&own).join(", "),
                    inputs[0].name,
                    names(&fields).join(", ")
                )));
            }
            for field in own {
                match fields.iter_mut().find(|it| at > 0 && it.name == field.name) {
                    Some(known) if known.kind != field.kind => known.kind = None,
                    Some(_) => {}
                    None => fields.push(field),
                }
            }
        }
        let names = Vec::from_iter(fields.iter().map(|it| it.name.clone()));
        let mut inputs = inputs;
        for input in &mut inputs {
            input.partitions.retain(|(name, _, is_matched)| {
                let is_wanted = listed.is_none() && wanted.iter().any(|it| it.name == *name);
                let is_own = names.iter().any(|it| it.eq_ignore_ascii_case(name));
                (*is_matched || is_wanted) && self.takes(name) && !is_own
            });
        }
        let keys = |input: &Input| Vec::from_iter(input.partitions.iter().map(|it| it.0.clone()));
        if let Some(other) = inputs.iter().find(|it| keys(it) != keys(&inputs[0])) {
            let (one, other) = (&inputs[0].name, &other.name);
            let message = format!("the folders of {one} and {other} name different columns");
            return Err(Failure::permanent(message));
        }
        fields.extend(keys(&inputs[0]).iter().map(|name| Field::of_type(name, Type::TEXT)));
        Ok((Files { import: self, inputs, listed: listed.map(<[String]>::to_vec), names }, fields))
    }

    fn fields(&self, input: &Input, listed: Option<&[String]>) -> Result<Vec<Field>, String> {
        let (names, kind) = match self.format {
            Format::Parquet => return parquet_in::fields(self, input),
            Format::Csv => (csv::CsvSource::open(self, input, listed)?.names, Some(Type::TEXT)),
            Format::Jsonl => (jsonl::names(self, input)?, None),
            Format::Xlsx => (xlsx::names(self, input, listed)?, None),
        };
        if !names.is_empty() && !names.iter().any(|name| self.takes(name)) {
            return Err("`skip_columns` leaves no column".to_owned());
        }
        let taken = names.iter().filter(|name| self.takes(name));
        Ok(taken.map(|name| Field { kind: kind.clone(), ..Field::new(name, Form::Text) }).collect())
    }

    /// Names the file of a row, and its line if that can be found by reading the file again.
    pub(super) fn place_of(&self, row: u64) -> Option<String> {
        let begun = self.begun.borrow();
        let (before, input) = begun.iter().rfind(|(before, _)| *before < row)?;
        let line = (self.format == Format::Csv).then(|| csv::line_of(self, input, row - before));
        Some(line.flatten().map_or_else(|| input.name.clone(), |it| format!("{}:{it}", input.name)))
    }
}

impl Files<'_> {
    pub(super) async fn read(&mut self, inlet: &mut Inlet<'_>) -> Result<(), Fault> {
        let Self { import, inputs, listed, names } = self;
        if inputs.len() > 1 {
            log_line(format_args!("reading {} files", inputs.len()));
        }
        import.begun.borrow_mut().clear();
        for input in &*inputs {
            let before = inlet.batch.number(inlet.batch.rows) - 1;
            import.begun.borrow_mut().push((before, input.clone()));
            inlet.constants = input.partitions.iter().map(|(_, value, _)| value.clone()).collect();
            let read = match import.format {
                Format::Csv => csv::read(import, (input, listed.as_deref()), names, inlet).await,
                Format::Parquet => parquet_in::read(input, names, inlet).await,
                Format::Jsonl => jsonl::read(import, input, names, inlet).await,
                Format::Xlsx => xlsx::read(import, (input, listed.as_deref()), names, inlet).await,
            };
            read.map_err(|it| {
                if it.row.is_some() { it } else { input.blame(import, it.failure).into() }
            })?;
        }
        Ok(())
    }
}

impl Input {
    /// Names the file, unless the caller's message does.
    fn blame(&self, import: &Import, failure: Failure) -> Failure {
        if self.name == import.path { failure } else { prefixed(&self.name, &failure) }
    }
}

/// Returns the position of each wanted name among a file's own. A repeated name takes them in turn.
fn positions(own: &[String], wanted: &[String]) -> Result<Vec<usize>, Failure> {
    let mut found: Vec<usize> = Vec::new();
    for name in wanted {
        let at = (0..own.len()).find(|at| own[*at] == *name && !found.contains(at));
        found.push(at.ok_or_else(|| Failure::transient("the file changed while it was read"))?);
    }
    Ok(found)
}
