//! Reads what Arrow and pandas note in a Parquet file because its own types cannot say it.

use base64::Engine as _;
use parquet::file::metadata::FileMetaData;
use serde::Deserialize;
use serde_json::Value;

/// The number of `Duration` in the union `Type` of Arrow's `Schema.fbs`.
const DURATION: u8 = 18;

/// An index that pandas stores as its bounds, and not as a column.
#[derive(Clone, Deserialize)]
pub(super) struct RangeIndex {
    pub(super) name: String,
    pub(super) start: i64,
    stop: i64,
    pub(super) step: i64,
}

fn note<'a>(about: &'a FileMetaData, key: &str) -> Option<&'a str> {
    about.key_value_metadata()?.iter().find(|it| it.key == key)?.value.as_deref()
}

fn of_pandas(about: &FileMetaData, key: &str) -> Vec<Value> {
    let all = note(about, "pandas").and_then(|it| serde_json::from_str::<Value>(it).ok());
    all.and_then(|it| it[key].as_array().cloned()).unwrap_or_default()
}

/// Returns the index, if it is a range with a name.
pub(super) fn range_index(about: &FileMetaData) -> Result<Option<RangeIndex>, String> {
    let found = of_pandas(about, "index_columns")
        .into_iter()
        .find_map(|it| RangeIndex::deserialize(it).ok());
    let Some(RangeIndex { name, start, stop, step }) = &found else { return Ok(None) };
    let [start, stop, step] = [start, stop, step].map(|it| i128::from(*it));
    let beyond = start + step * i128::from(about.num_rows()) - stop;
    if !(0..step.abs()).contains(&(beyond * step.signum())) {
        return Err(format!(
            "it lacks the values of the index {name:?}; write it with `index=True`"
        ));
    }
    Ok(found)
}

/// Returns the columns of periods, which pandas stores as plain numbers.
pub(super) fn periods(about: &FileMetaData) -> Vec<String> {
    let is_period =
        |it: &Value| it["numpy_type"].as_str().is_some_and(|it| it.starts_with("period"));
    let found = of_pandas(about, "columns").into_iter().filter(is_period);
    found.filter_map(|it| Some(it["field_name"].as_str()?.to_owned())).collect()
}

/// A position in a FlatBuffers message. Arrow's own reader would add five crates to the build.
#[derive(Clone, Copy)]
struct Place<'b>(&'b [u8], usize);

impl<'b> Place<'b> {
    fn bytes<const N: usize>(self) -> Option<[u8; N]> {
        self.0.get(self.1..)?.first_chunk().copied()
    }

    fn number(self) -> Option<usize> {
        u32::from_le_bytes(self.bytes()?).try_into().ok()
    }

    fn plus(self, bytes: usize) -> Option<Self> {
        Some(Self(self.0, self.1.checked_add(bytes)?))
    }

    fn target(self) -> Option<Self> {
        self.plus(self.number()?)
    }

    /// Returns the field of a table, unless it has its default.
    fn field(self, number: usize) -> Option<Self> {
        let back = isize::try_from(i32::from_le_bytes(self.bytes()?)).ok()?;
        let (list, slot) = (Self(self.0, self.1.checked_sub_signed(back)?), 4 + 2 * number);
        let short = |at| Some(usize::from(u16::from_le_bytes(list.plus(at)?.bytes()?)));
        self.plus(short(slot).filter(|&offset| offset > 0 && Some(slot) < short(0))?)
    }

    fn text(self) -> Option<&'b str> {
        str::from_utf8(self.0.get(self.1 + 4..)?.get(..self.number()?)?).ok()
    }
}

/// Returns the columns of durations, each with the digits of its fraction of a second.
pub(super) fn durations(about: &FileMetaData) -> Option<Vec<(String, u32)>> {
    let bytes =
        base64::engine::general_purpose::STANDARD.decode(note(about, "ARROW:schema")?).ok()?;
    let message = Place(&bytes, if bytes.starts_with(&[0xff; 4]) { 8 } else { 4 }).target()?;
    let fields = message.field(2)?.target()?.field(1)?.target()?;
    let duration = |at: usize| {
        let field = fields.plus(4 + 4 * at)?.target()?;
        (field.field(2)?.bytes()? == [DURATION]).then_some(())?;
        let unit =
            field.field(3)?.target()?.field(0).and_then(Place::bytes).map_or(1, u16::from_le_bytes);
        Some((field.field(0)?.target()?.text()?.to_owned(), u32::from(unit.min(3)) * 3))
    };
    Some((0..fields.number()?.min(bytes.len())).filter_map(duration).collect())
}
