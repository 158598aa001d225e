//! The task kind `file`: checks once whether a file exists. A sensor runs it repeatedly.
//!
//! ```json
//! { "path": "/data/in/*.csv", "unchanged_for_ms": 30000 }
//! ```
//! Succeeds if any file or directory matches. Outputs the `path` and `size` of the first match by
//! name, and the `count` of matches. With `unchanged_for_ms`, no match may have changed
//! within that time, which indicates that the writer has finished. With `s3`, the path is an
//! `s3://` pattern.

use std::fs::Metadata;
use std::os::unix::fs::MetadataExt as _;
use std::path::{Path, PathBuf};
use std::time::{Duration, SystemTime};

use quorate_model::workflow::WorkKind;
use quorate_runtime::bucket::search::{Access, Match};
use quorate_runtime::glob::{self, Directories, Excluded, Matches};
use quorate_runtime::http::{Network, Proxies};
use serde::Deserialize;
use serde_json::{Value, json};

use super::{Context, Invocation, TaskKind};
use quorate_runtime::task::{Failure, Outputs, log_line};

/// Maximum number of ignored paths that one check names.
const WARNINGS_MAX: usize = 100;

/// How long a check waits for the files that it has found to count.
const WAIT_MAX: Duration = Duration::from_secs(30);

#[derive(Debug, Deserialize)]
#[serde(deny_unknown_fields)]
struct Params {
    path: String,
    #[serde(default)]
    unchanged_for_ms: u64,
    s3: Option<Access>,
    /// Whether listing the bucket is enough, as in the test of a connection.
    #[serde(default)]
    may_be_missing: bool,
    /// The worker's egress policy, which replaces any value from the workflow.
    #[serde(default)]
    allowed: Vec<Network>,
}

/// The kind `file`.
pub(super) struct File {
    pub(super) allowed: Vec<Network>,
}

impl TaskKind for File {
    fn name(&self) -> &'static str {
        WorkKind::File.name()
    }

    fn prepare(&self, params: &Value, context: &Context<'_>) -> Result<Invocation, String> {
        let mut spec = params.clone();
        if let (Some(_), Some(fields)) = (read(params)?.s3, spec.as_object_mut()) {
            fields.insert("allowed".to_owned(), json!(self.allowed));
        }
        Ok(Invocation::of_child(self.name(), &spec, context))
    }
}

fn read(params: &Value) -> Result<Params, String> {
    let read = Params::deserialize(params)
        .map_err(|error| format!("invalid parameters for a file task: {error}"))?;
    if read.s3.is_some() || Path::new(&read.path).is_absolute() {
        return Ok(read);
    } else if read.path.starts_with("s3://") {
        return Err("an s3:// path needs `access_key_id` and `secret_access_key`".to_owned());
    }
    Err(format!("path {:?} is not absolute; use a path such as /data/in/*.csv", read.path))
}

/// Checks for the file and returns the outputs.
pub(super) async fn execute(params: &Value) -> Result<Outputs, Failure> {
    let Params { path, unchanged_for_ms, s3, may_be_missing, allowed } =
        read(params).map_err(Failure::permanent)?;
    let quiet = Duration::from_millis(unchanged_for_ms);
    match s3 {
        Some(access) if may_be_missing => {
            let found =
                access.find(&path, Directories::UnlessBare, allowed, Proxies::of_task()).await;
            found.map(|_| Outputs::new())
        }
        Some(access) => check_bucket(&path, quiet, &access, allowed).await,
        None => check_disk(&path, quiet).await,
    }
}

async fn check_bucket(
    path: &str,
    quiet: Duration,
    access: &Access,
    allowed: Vec<Network>,
) -> Result<Outputs, Failure> {
    let now = SystemTime::UNIX_EPOCH.elapsed().unwrap_or_default();
    let found = access.find(path, Directories::UnlessBare, allowed, Proxies::of_task()).await;
    // A wrong key must not look like a late file until the sensor times out.
    let found =
        found.map_err(|it| if it.is_transient() { it } else { Failure::invalid(it.message()) })?;
    let is_recent = |it: &Match| now.saturating_sub(Duration::from_millis(it.modified.0)) < quiet;
    if let Some((url, _)) = found.iter().find(|(_, it)| is_recent(it)) {
        return Err(Failure::transient(format!("{url} is still being written")));
    }
    outputs(path, found.first_key_value().map(|(url, it)| (url.as_str(), it.size)), found.len())
}

async fn check_disk(path: &str, quiet: Duration) -> Result<Outputs, Failure> {
    let mut found = find_on_disk(path)?;
    // The next poll may be much later than the moment at which the files count.
    if let Some((_, left)) = unsettled(&found, quiet).filter(|(_, left)| *left <= WAIT_MAX) {
        tokio::time::sleep(left).await;
        found = find_on_disk(path)?;
    }
    if let Some((file, _)) = unsettled(&found, quiet) {
        return Err(Failure::transient(format!(
            "{} has changed within `unchanged_for`, so it may still be written",
            file.display()
        )));
    }
    let first = found.first().and_then(|(file, about)| Some((file.to_str()?, about.len())));
    outputs(path, first, found.len())
}

fn find_on_disk(path: &str) -> Result<Vec<(PathBuf, Metadata)>, Failure> {
    let Matches { files, unreadable } =
        glob::find_files(path, Directories::UnlessBare).map_err(Failure::permanent)?;
    let (found, misnamed): (Vec<_>, Vec<_>) =
        files.into_iter().partition(|(file, _)| file.to_str().is_some());
    let warnings = misnamed.iter().map(|(file, _)| glob::not_utf8(file)).chain(unreadable);
    warnings
        .take(WARNINGS_MAX)
        .for_each(|warning| log_line(format_args!("quorate: warning: {warning}")));
    Ok(found)
}

/// Returns the match that has changed last, and the time until it counts, unless all count.
fn unsettled(found: &[(PathBuf, Metadata)], quiet: Duration) -> Option<(&Path, Duration)> {
    let now = SystemTime::UNIX_EPOCH.elapsed().unwrap_or_default();
    // A writer such as `rsync -a` sets the modification time, but cannot set this one.
    let left = |about: &Metadata| {
        let nanos = u32::try_from(about.ctime_nsec()).unwrap_or_default();
        let changed = Duration::new(about.ctime().try_into().unwrap_or_default(), nanos);
        quiet.saturating_sub(now.saturating_sub(changed))
    };
    let all = found.iter().filter(|_| !quiet.is_zero()).map(|(file, about)| {
        let inside = about.is_dir().then(|| glob::contents(file, &Excluded::default()));
        (file.as_path(), inside.iter().flatten().map(left).fold(left(about), Duration::max))
    });
    all.max_by_key(|(_, left)| *left).filter(|(_, left)| !left.is_zero())
}

fn outputs(path: &str, first: Option<(&str, u64)>, count: usize) -> Result<Outputs, Failure> {
    let Some((first, size)) = first else {
        return Err(Failure::transient(format!("no file matches {path}")));
    };
    let identity = [("path", json!(first)), ("size", json!(size)), ("count", json!(count))];
    Ok(identity.map(|(name, value)| (name.to_owned(), value)).into_iter().collect())
}

#[cfg(test)]
mod tests {
    use std::fs;

    use super::*;

    fn inspect(path: &str, unchanged_for_ms: u64) -> Result<Value, String> {
        let params = json!({"path": path, "unchanged_for_ms": unchanged_for_ms});
        let runtime = tokio::runtime::Builder::new_current_thread().enable_time().build().unwrap();
        let found = runtime.block_on(execute(&params));
        found.map(Value::from).map_err(|failure| failure.message().to_owned())
    }

    #[test]
    fn outputs_path_size_and_count_of_matches() {
        let folder = tempfile::tempdir().unwrap();
        let root = folder.path().to_str().unwrap();
        let one = format!("{root}/in/a.csv");
        assert_eq!(inspect(&one, 0).unwrap_err(), format!("no file matches {one}"));
        fs::create_dir(format!("{root}/in")).unwrap();
        fs::write(&one, "123").unwrap();
        fs::write(format!("{root}/in/b.csv"), "").unwrap();
        assert_eq!(inspect(&one, 0).unwrap(), json!({"path": one, "size": 3, "count": 1}));
        let all = inspect(&format!("{root}/*/*.csv"), 0);
        assert_eq!(all.unwrap(), json!({"path": one, "size": 3, "count": 2}));
        assert!(inspect(&format!("{root}/in/*.txt"), 0).is_err());
    }

    #[test]
    fn waits_until_the_file_is_unchanged_whatever_its_modification_time() {
        let day = Duration::from_secs(86_400);
        for modified in [SystemTime::now() - day, SystemTime::now() + day] {
            let file = tempfile::NamedTempFile::new().unwrap();
            let path = file.path().to_str().unwrap();
            file.as_file().set_modified(modified).unwrap();
            assert!(inspect(path, 3_600_000).unwrap_err().ends_with("may still be written"));
            inspect(path, 200).unwrap();
        }
    }

    #[test]
    fn rejects_a_relative_path() {
        assert!(read(&json!({"path": "in/a.csv"})).is_err());
    }

    #[test]
    fn waits_until_the_files_in_a_folder_are_unchanged() {
        let folder = tempfile::tempdir().unwrap();
        let path = folder.path().to_str().unwrap();
        let file = fs::File::create(folder.path().join("part")).unwrap();
        let writer = std::thread::spawn(move || {
            for size in 0..200 {
                file.set_len(size).unwrap();
                std::thread::sleep(Duration::from_millis(10));
            }
        });
        assert!(inspect(path, 500).unwrap_err().ends_with("may still be written"));
        writer.join().unwrap();
        inspect(path, 500).unwrap();
    }
}
