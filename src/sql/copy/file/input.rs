//! Finds the files that a path or a pattern names, and fetches those of a bucket.

use std::fs::File;
use std::io::{BufRead as _, BufReader, Read};
use std::path::{Component, Path, PathBuf};
use std::rc::Rc;

use flate2::bufread::MultiGzDecoder;
use quorate_runtime::glob::{self, Directories};
use quorate_runtime::http::Proxies;
use quorate_runtime::task::Failure;
use quorate_wire::artifact_list::has_wildcard;
use tempfile::{NamedTempFile, TempPath};

use super::Import;

/// The name of the folder for NULL in a partitioned table.
const NULL_PARTITION: &str = "__HIVE_DEFAULT_PARTITION__";

/// The starts of the names under which Spark and Hadoop keep markers and uncommitted rows.
const NOT_DATA: [&str; 6] =
    ["_temporary", "_SUCCESS", "_metadata", "_common_metadata", "_started_", "_committed_"];

/// One file to read.
#[derive(Clone, Debug)]
pub(super) struct Input {
    /// Its name in messages.
    pub(super) name: String,
    path: PathBuf,
    /// The columns that folders such as `day=2026-03-01` give to all its rows, each with whether a
    /// wildcard has matched the folder.
    pub(super) partitions: Vec<(String, Option<String>, bool)>,
    _download: Option<Rc<TempPath>>,
}

impl Input {
    fn new(import: &Import, name: String, path: PathBuf, download: Option<TempPath>) -> Self {
        let folders = name.rsplit_once('/').unwrap_or_default().0.split('/').enumerate();
        let partitions = folders.filter_map(|(at, folder)| {
            let (key, value) = folder.split_once('=')?;
            let decoded =
                |text| quorate_spec::connection::decode(text).unwrap_or_else(|_| text.to_owned());
            Some((
                decoded(key),
                (value != NULL_PARTITION).then(|| decoded(value)),
                at >= fixed_parts(import),
            ))
        });
        Self { partitions: partitions.collect(), name, path, _download: download.map(Rc::new) }
    }

    pub(super) fn file(&self) -> Result<File, String> {
        File::open(&self.path).map_err(|error| error.to_string())
    }

    /// Opens a text file, which may be compressed with gzip.
    pub(super) fn text(&self) -> Result<Box<dyn Read>, String> {
        let mut file = BufReader::new(self.file()?);
        let is_packed = file.fill_buf().map_err(|it| it.to_string())?.starts_with(b"\x1f\x8b");
        Ok(if is_packed { Box::new(MultiGzDecoder::new(file)) } else { Box::new(file) })
    }
}

fn fixed_parts(import: &Import) -> usize {
    import.path.split('/').take_while(|part| !has_wildcard(part)).count()
}

/// Returns at least one file, in the order of their names.
pub(super) async fn find(import: &Import) -> Result<Vec<Input>, Failure> {
    let mut inputs = Vec::new();
    if let Some(access) = &import.s3 {
        let allowed = || import.allowed.clone();
        let found =
            access.find(&import.path, Directories::WithSlash, allowed(), Proxies::of_task());
        for (url, object) in found.await? {
            let mut file = NamedTempFile::new().map_err(|it| Failure::transient(it.to_string()))?;
            access.download((&url, &object), allowed(), file.as_file_mut()).await?;
            let path = file.into_temp_path();
            inputs.push(Input::new(import, url, path.to_path_buf(), Some(path)));
        }
    } else {
        let paths = on_disk(import).map_err(Failure::permanent)?.into_iter();
        inputs.extend(paths.map(|it| Input::new(import, it.display().to_string(), it, None)));
    }
    inputs.retain(|input| {
        let mut matched = input.name.split('/').skip(fixed_parts(import));
        !matched.any(|part| NOT_DATA.iter().any(|it| part.starts_with(it)))
    });
    if inputs.is_empty() {
        return Err(Failure::permanent("no file matches; to wait for one, use a `file` sensor"));
    }
    Ok(inputs)
}

fn on_disk(import: &Import) -> Result<Vec<PathBuf>, String> {
    let path = Path::new(&import.path);
    let check = |path: &Path| {
        if path.components().skip(import.levels_up).any(|part| part == Component::ParentDir) {
            return Err("the path cannot contain `..`".to_owned());
        }
        if path.is_absolute() && !import.is_absolute {
            return Err("a template cannot make the path absolute; start it with /".to_owned());
        }
        Ok(())
    };
    check(path)?;
    match path.metadata() {
        Ok(found) if found.is_file() => return Ok(vec![path.to_owned()]),
        Ok(_) => {
            return Err("it is not a regular file; for a folder, add a pattern such as /*".into());
        }
        Err(_) if has_wildcard(&import.path) => {}
        Err(error) => {
            let help = "list the file in `files`, or the task that makes it in `inputs`";
            return Err(format!("{error}; {help}"));
        }
    }
    let above: PathBuf = path.components().take(import.levels_up).collect();
    let root = Path::new(".").join(&above).canonicalize().map_err(|it| it.to_string())?;
    let pattern = root.join(path.components().skip(import.levels_up).collect::<PathBuf>());
    let found = glob::find_files(&pattern.to_string_lossy(), Directories::WithSlash)?;
    // A folder that cannot be listed may hold rows.
    found.unreadable.into_iter().next().map_or(Ok(()), Err)?;
    let files = found.files.into_iter().filter(|(_, about)| about.is_file()).map(|(file, _)| {
        let inside = file.strip_prefix(&root).ok().filter(|_| !path.is_absolute());
        let file = inside.map_or_else(|| file.clone(), |it| above.join(it));
        check(&file).map(|()| file)
    });
    files.collect()
}
