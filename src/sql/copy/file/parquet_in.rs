//! Reads the flat columns of a Parquet file, a few rows at a time.

use std::fs::File;

use parquet::column::reader::{ColumnReader, ColumnReaderImpl};
use parquet::data_type::DataType;
use parquet::errors::ParquetError;
use parquet::file::reader::{FileReader as _, SerializedFileReader};
use quorate_runtime::task::Failure;

use super::input::Input;
use super::parquet_notes::{self, RangeIndex};
use super::parquet_value::{Meaning, float};
use super::{Import, positions};
use crate::copy::batch::Form;
use crate::copy::pipe::{Fault, Inlet};
use crate::copy::table::Field;

/// How many rows of each column are decoded at a time.
const CHUNK_ROWS: usize = 512;

/// How many empty pages may lie among those rows.
const EMPTY_PAGES_MAX: usize = 10_000;

/// The start of the name under which pandas stores an index without one.
const UNNAMED_INDEX: &str = "__index_level_";

/// The open file, and the name and the meaning of each of its leaf columns. An index comes last.
type Opened = (SerializedFileReader<File>, Vec<String>, Vec<Option<Meaning>>, Option<RangeIndex>);

fn open(input: &Input) -> Result<Opened, String> {
    let file = SerializedFileReader::new(input.file()?).map_err(|error| error.to_string())?;
    let about = file.metadata().file_metadata();
    let mut keys = about.key_value_metadata().into_iter().flatten();
    let is_from_spark = keys.any(|it| it.key.starts_with("org.apache.spark"));
    let (periods, durations) = (parquet_notes::periods(about), parquet_notes::durations(about));
    let columns = about.schema_descr().columns().iter().map(|column| {
        let name = column.path().parts()[0].clone();
        let is_flat = column.path().parts().len() == 1 && column.max_rep_level() == 0;
        let duration = durations.iter().flatten().find(|it| it.0 == name);
        let meaning = duration
            .map(|it| Meaning::Duration(it.1))
            .or_else(|| Meaning::of(column, is_from_spark));
        let meaning = meaning.filter(|_| is_flat && !periods.contains(&name));
        (name, meaning)
    });
    let (mut names, mut meanings): (Vec<_>, Vec<_>) = columns.unzip();
    let index = parquet_notes::range_index(about)?.filter(|it| !names.contains(&it.name));
    names.extend(index.iter().map(|it| it.name.clone()));
    meanings.extend(index.iter().map(|_| Some(Meaning::Signed(64))));
    Ok((file, names, meanings, index))
}

pub(super) fn fields(import: &Import, input: &Input) -> Result<Vec<Field>, String> {
    let (_, names, meanings, _) = open(input)?;
    let all = names.iter().zip(meanings);
    let taken = all.filter(|(name, meaning)| {
        let counts_rows = name.starts_with(UNNAMED_INDEX) && *meaning == Some(Meaning::Signed(64));
        !import.skips(name) && !counts_rows
    });
    let field = |(name, meaning): (&String, Option<Meaning>)| {
        let (form, kind) = meaning.map(Meaning::kind).ok_or_else(|| {
            format!(
                "column {name:?} is nested, or has a type that a copy cannot read; store it as JSON \
                 or text, or list it in `skip_columns`"
            )
        })?;
        Ok(Field { form, ..Field::of_type(name, kind) })
    };
    let fields: Vec<Field> = taken.map(field).collect::<Result<_, String>>()?;
    if fields.is_empty() { Err("it has no column to copy".to_owned()) } else { Ok(fields) }
}

/// The texts of some rows of one column.
#[derive(Default)]
struct Chunk {
    text: String,
    cells: Vec<Decoded>,
}

#[derive(Clone, Copy)]
enum Decoded {
    Null,
    /// The start and the end in the text.
    Value(usize, usize),
    Invalid,
}

impl Chunk {
    fn fill<T: DataType>(
        &mut self,
        reader: &mut ColumnReaderImpl<T>,
        rows: usize,
        write: impl Fn(&T::T, &mut String) -> Option<()>,
    ) -> Result<(), ParquetError> {
        let (mut levels, mut values) = (Vec::with_capacity(rows), Vec::with_capacity(rows));
        // The reader also stops at an empty page.
        let (mut read, mut tries) = (0, 0..rows + EMPTY_PAGES_MAX);
        while read < rows && tries.next().is_some() {
            read += reader.read_records(rows - read, Some(&mut levels), None, &mut values)?.0;
        }
        if read != rows {
            return Err(ParquetError::General("a column has fewer rows than its file".to_owned()));
        }
        self.text.clear();
        self.cells.clear();
        let mut values = values.iter();
        for row in 0..rows {
            // A column that cannot be null has no levels.
            let (is_null, start) = (levels.get(row) == Some(&0), self.text.len());
            self.cells.push(if is_null {
                Decoded::Null
            } else if values.next().and_then(|it| write(it, &mut self.text)).is_some() {
                Decoded::Value(start, self.text.len())
            } else {
                Decoded::Invalid
            });
        }
        Ok(())
    }

    /// Sends one value. With `fits`, its column is known to hold it.
    fn send(
        &self,
        row: usize,
        (form, fits): (Form, bool),
        inlet: &mut Inlet<'_>,
    ) -> Result<(), Fault> {
        match self.cells[row] {
            Decoded::Null => inlet.push(Form::Null, ""),
            Decoded::Value(start, end) => inlet.push_known(form, &self.text[start..end], fits),
            Decoded::Invalid => {
                Err(inlet.fault("the value is out of range, or is not valid UTF-8"))
            }
        }
    }

    /// Takes the next values of an index.
    fn count(&mut self, index: &mut RangeIndex, rows: usize) {
        *self = Self::default();
        for _ in 0..rows {
            let start = self.text.len();
            self.text.push_str(&index.start.to_string());
            self.cells.push(Decoded::Value(start, self.text.len()));
            index.start = index.start.wrapping_add(index.step);
        }
    }

    fn read(
        &mut self,
        reader: &mut ColumnReader,
        meaning: Meaning,
        rows: usize,
    ) -> Result<(), ParquetError> {
        use ColumnReader as Reader;
        match reader {
            Reader::BoolColumnReader(it) => self.fill(it, rows, |&flag, text| {
                text.push_str(if flag { "true" } else { "false" });
                Some(())
            }),
            Reader::Int32ColumnReader(it) => {
                self.fill(it, rows, |&it, text| meaning.integer(it.into(), text))
            }
            Reader::Int64ColumnReader(it) => {
                self.fill(it, rows, |&it, text| meaning.integer(it, text))
            }
            Reader::Int96ColumnReader(it) => self.fill(it, rows, |it, text| meaning.wide(it, text)),
            Reader::FloatColumnReader(it) => self.fill(it, rows, |&it, text| float(it, text)),
            Reader::DoubleColumnReader(it) => self.fill(it, rows, |&it, text| float(it, text)),
            Reader::ByteArrayColumnReader(it) => {
                self.fill(it, rows, |it, text| meaning.bytes(it.data(), text))
            }
            Reader::FixedLenByteArrayColumnReader(it) => {
                self.fill(it, rows, |it, text| meaning.bytes(it.data(), text))
            }
        }
    }
}

/// Sends the columns with these `names`.
pub(super) async fn read(
    input: &Input,
    names: &[String],
    inlet: &mut Inlet<'_>,
) -> Result<(), Fault> {
    let failed = |error: ParquetError| Failure::permanent(error.to_string());
    let (file, own, meanings, mut index) = open(input).map_err(Failure::permanent)?;
    let positions = positions(&own, names)?;
    let meanings = Vec::from_iter(positions.iter().filter_map(|&at| meanings[at]));
    let kinds = meanings.iter().map(|it| it.kind()).zip(inlet.columns);
    let forms =
        Vec::from_iter(kinds.map(|((form, kind), column)| (form, column.kind.holds(&kind))));
    let mut chunks = Vec::from_iter(positions.iter().map(|_| Chunk::default()));
    for group in 0..file.num_row_groups() {
        let group = file.get_row_group(group).map_err(failed)?;
        let is_stored = |at: usize| at < group.num_columns();
        let readers = positions
            .iter()
            .map(|&at| is_stored(at).then(|| group.get_column_reader(at)).transpose());
        let mut readers: Vec<_> = readers.collect::<Result<_, _>>().map_err(failed)?;
        let mut left = usize::try_from(group.metadata().num_rows()).unwrap_or_default();
        while left > 0 {
            let rows = left.min(CHUNK_ROWS);
            left -= rows;
            for ((chunk, reader), meaning) in chunks.iter_mut().zip(&mut readers).zip(&meanings) {
                match (reader, &mut index) {
                    (Some(reader), _) => chunk.read(reader, *meaning, rows).map_err(failed)?,
                    (None, Some(index)) => chunk.count(index, rows),
                    (None, None) => return Err(Failure::permanent("a column is missing").into()),
                }
            }
            for row in 0..rows {
                chunks
                    .iter()
                    .zip(&forms)
                    .try_for_each(|(chunk, &form)| chunk.send(row, form, inlet))?;
                inlet.end_row().await?;
            }
        }
    }
    Ok(())
}
