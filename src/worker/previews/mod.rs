//! Makes the previews of an attempt's results, so that no server parses a large file.
//!
//! The sources are the saved artifacts, and the [`tables`] that the task's process has described.
//! Memory use does not grow with a file's size, because the worker may be inside a server.
//! [`quorate_wire::previews`] has the stored layout.

mod csv_file;
mod dbt;
mod reading;
pub(crate) mod tables;
mod text;

use std::fs::{self, File};
use std::io::{self, Read as _};
use std::path::{Path, PathBuf};

use quorate_runtime::protocol::mask::Masks;
use quorate_wire::artifact_list;
use quorate_wire::previews::{CONFIDENTIAL, FOLDER, INDEX};
use quorate_wire::read::READ_BYTES_MAX;
use quorate_wire::view::{PreviewKind, PreviewView, PreviewsView};

use crate::workspace::directory::open_to_read;
use crate::workspace::{AttemptDir, remove_all};
use tables::Tables;

const PREVIEWS_MAX: usize = 12;

/// The size of all previews as JSON. The margin is for the other fields of the index.
const INDEX_BYTES_MAX: usize = READ_BYTES_MAX as usize - 1024;

const IMAGE_BYTES_MAX: u64 = 10 << 20;

/// The rows of an attempt's CSV files are counted up to this total size.
const COUNTED_BYTES_MAX: u64 = 1 << 30;

/// The encoded value of a Python task. A table in it is described separately.
const PYTHON_VALUE: &str = "_result/value.json";

/// The sources of an attempt's previews.
pub(crate) struct Request {
    pub(crate) place: AttemptDir,
    /// The entries of `artifacts`.
    pub(crate) entries: Vec<String>,
    /// The file in which the task may have described its tables.
    pub(crate) tables: PathBuf,
    pub(crate) masks: Masks,
    /// If not, only the row count that the task has stated is returned.
    pub(crate) is_wanted: bool,
}

/// The previews so far.
#[derive(Default)]
struct Index {
    view: PreviewsView,
    bytes: usize,
    notes: Vec<String>,
}

impl Index {
    fn is_full(&self) -> bool {
        self.view.previews.len() == PREVIEWS_MAX
    }

    /// Adds a preview, with as many of its rows as fit.
    fn add(&mut self, mut preview: PreviewView) {
        while !self.is_full() {
            let bytes = serde_json::to_vec(&preview).map_or(INDEX_BYTES_MAX, |json| json.len() + 1);
            if self.bytes + bytes <= INDEX_BYTES_MAX {
                self.bytes += bytes;
                return self.view.previews.push(preview);
            }
            if preview.rows.pop().is_none() {
                break;
            }
        }
        self.view.omitted += 1;
    }
}

impl Request {
    /// Stores the previews. Returns the attempt's row count, and lines for its log.
    pub(crate) fn save(&self) -> (Option<u64>, Vec<String>) {
        let Tables { rows: stated, tables, omitted } = tables::read(&self.tables);
        if !self.is_wanted {
            return (stated, Vec::new());
        }
        let mut index = Index::default();
        index.view.omitted = omitted;
        for table in tables {
            index.add(tables::shown(table, &self.masks));
        }
        let new = self.place.artifacts().with_extension("previews");
        let stored = self.add_artifacts(&mut index, &new).and_then(|counted| {
            self.store(&index.view, &new)?;
            Ok(counted)
        });
        let counted = stored.unwrap_or_else(|error| {
            index.notes.push(format!("quorate: cannot store the previews: {error}"));
            None
        });
        let _ = remove_all(&new);
        (stated.or(counted), index.notes)
    }

    /// Returns the rows that dbt has written, or else those of the CSV files.
    fn add_artifacts(&self, index: &mut Index, new: &Path) -> io::Result<Option<u64>> {
        remove_all(new)?;
        let (mut files, mut dbt_rows) = (self.files(), None);
        if let Some(project) =
            dbt::Files::among(&files).or_else(|| dbt::Files::beside(&self.tables))
        {
            fs::create_dir(new)?;
            if let Some(digest) = project.digest(new, &self.masks, &mut index.notes)? {
                (index.view.has_models, dbt_rows) = (true, digest.rows);
                files.retain(|(_, path)| !project.has(path));
            }
        }
        let (mut counts, mut room) = (Vec::new(), COUNTED_BYTES_MAX);
        for (name, path) in &files {
            let Some(format) = Format::of(name) else { continue };
            let mut file = open_to_read(path)?;
            let size = file.metadata()?.len();
            let mut count = None;
            if let Format::Csv(_) = format {
                if size <= room {
                    room -= size;
                    count = csv_file::count(&mut file, format.delimiter());
                }
                counts.push(count);
            }
            if index.is_full() {
                index.view.omitted += 1;
            } else if let Some(mut preview) = self.preview(name, format, open_to_read(path)?)? {
                (preview.size, preview.row_count) = (Some(size), count);
                index.add(preview);
            }
        }
        let csv_rows = counts.iter().copied().sum::<Option<u64>>().filter(|_| !counts.is_empty());
        Ok(dbt_rows.or(csv_rows))
    }

    /// Lists the saved artifacts by name, without the lists of patterns.
    fn files(&self) -> Vec<(String, PathBuf)> {
        let list_of = |entry: &String| artifact_list::path_of(entry, &self.entries);
        let lists: Vec<String> = self.entries.iter().map(list_of).collect();
        let is_own = |name: &str| {
            let name = Path::new(name);
            name.starts_with(FOLDER)
                || name.starts_with(CONFIDENTIAL)
                || lists.iter().any(|list| name == Path::new(list.trim_start_matches("./")))
        };
        let files = self.place.files().map(|(files, _)| files).unwrap_or_default().into_iter();
        let mut files: Vec<_> = files.filter_map(|(name, path)| Some((name?, path))).collect();
        files.retain(|(name, _)| !is_own(name));
        files.sort_unstable();
        files
    }

    fn preview(&self, name: &str, format: Format, file: File) -> io::Result<Option<PreviewView>> {
        let mut preview = match format {
            Format::Csv(_) => csv_file::start(file, format.delimiter(), &self.masks)?,
            Format::Json if name == PYTHON_VALUE => return Ok(None),
            Format::Json => text::json(file, &self.masks)?,
            Format::Markdown => text::markdown(file, &self.masks)?,
            Format::Image if !is_image(file)? => return Ok(None),
            Format::Image => PreviewView::new(String::new(), PreviewKind::Image),
        };
        preview.name = self.masks.text(name);
        Ok(Some(preview))
    }

    /// Moves the previews among the artifacts, unless an earlier agent has done so.
    fn store(&self, view: &PreviewsView, new: &Path) -> io::Result<()> {
        let folder = self.place.artifacts().join(FOLDER);
        if view.previews.is_empty() && !view.has_models || fs::symlink_metadata(&folder).is_ok() {
            return Ok(());
        }
        fs::create_dir_all(new)?;
        fs::write(new.join(INDEX), serde_json::to_vec(view)?)?;
        fs::create_dir_all(self.place.artifacts())?;
        fs::rename(new, folder)
    }
}

/// The format that a file's extension declares.
#[derive(Clone, Copy)]
enum Format {
    /// With the delimiter, if the extension names it.
    Csv(Option<u8>),
    Json,
    Markdown,
    Image,
}

impl Format {
    fn of(name: &str) -> Option<Self> {
        match name.rsplit_once('.')?.1.to_ascii_lowercase().as_str() {
            "csv" => Some(Self::Csv(None)),
            "tsv" => Some(Self::Csv(Some(b'\t'))),
            "json" => Some(Self::Json),
            "md" | "markdown" => Some(Self::Markdown),
            "png" | "jpg" | "jpeg" | "gif" | "webp" => Some(Self::Image),
            _ => None,
        }
    }

    fn delimiter(self) -> Option<u8> {
        if let Self::Csv(delimiter) = self { delimiter } else { None }
    }
}

/// Whether a file is a raster image that is small enough for a page.
fn is_image(file: File) -> io::Result<bool> {
    let (size, mut start) = (file.metadata()?.len(), Vec::new());
    file.take(12).read_to_end(&mut start)?;
    let signatures: [&[u8]; 3] = [b"\x89PNG", b"\xff\xd8\xff", b"GIF8"];
    let is_webp = start.starts_with(b"RIFF") && start.ends_with(b"WEBP");
    Ok(size <= IMAGE_BYTES_MAX && (is_webp || signatures.iter().any(|it| start.starts_with(it))))
}

#[cfg(test)]
mod tests;
