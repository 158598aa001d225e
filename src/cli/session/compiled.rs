//! Keeps compiled workflow files between deploys, so that `apply` compiles only those that changed.
//!
//! Each file has one entry, which holds the result and a hash of everything that it depends on. The
//! cache decides nothing in the cluster: a server compiles every source that it stores. Any error
//! here only costs a compilation.

use std::cell::RefCell;
use std::cmp::Reverse;
use std::fs::{self, DirBuilder, File};
use std::io::{Read as _, Write as _};
use std::os::unix::fs::{DirBuilderExt as _, MetadataExt as _};
use std::path::{Path, PathBuf};
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use quorate_model::workflow::{Definition, Timing};
use quorate_spec::project::{self, Inspection};
use serde::{Deserialize, Serialize};
use sha2::{Digest as _, Sha256};

use super::connect;

/// Some notes describe the coming scheduled times, so they must not get much older.
const AGE_MAX: Duration = Duration::from_secs(7 * 86_400);

/// The oldest entries are removed beyond this size.
const BYTES_MAX: u64 = 1 << 30;

const IGNORE_FILE: &str = ".gitignore";

/// The compiled files of this user.
#[derive(Debug)]
pub(crate) struct Cache {
    folder: PathBuf,
    /// Tells this executable from any other, which may compile differently.
    build: String,
    has_grown: AtomicBool,
}

#[derive(Serialize, Deserialize)]
struct Entry {
    /// The paths that the compiler asked for, and whether they existed.
    asked: Vec<(String, bool)>,
    /// Its definition lacks the source.
    inspection: Inspection,
}

/// The input of the compiler.
#[derive(Clone, Copy)]
pub(super) struct Input<'a> {
    pub(super) source: &'a str,
    pub(super) default_name: Option<&'a str>,
    pub(super) exists: &'a dyn Fn(&str) -> bool,
}

impl Cache {
    /// Returns `None` if the user has no cache folder.
    pub(crate) fn open() -> Option<Self> {
        let folder = connect::home("XDG_CACHE_HOME", ".cache")?.join("compiled");
        let program = fs::metadata(std::env::current_exe().ok()?).ok()?;
        // Each CI job reinstalls the binary, so only a debug build includes its modification time.
        let time = program.modified().ok().filter(|_| cfg!(debug_assertions));
        let version = env!("CARGO_PKG_VERSION");
        Self::at(folder, format!("{version} {} {time:?}", program.len()))
    }

    fn at(folder: PathBuf, build: String) -> Option<Self> {
        DirBuilder::new().recursive(true).mode(0o700).create(&folder).ok()?;
        let is_own = fs::metadata(&folder).ok()?.uid() == rustix::process::geteuid().as_raw();
        is_own.then_some(())?;
        // A CI job may keep the cache in its checkout, where `files: .` would ship it.
        if !fs::read(folder.join(IGNORE_FILE)).is_ok_and(|rules| rules == b"*\n") {
            fs::write(folder.join(IGNORE_FILE), "*\n").ok()?;
        }
        Some(Self { folder, build, has_grown: AtomicBool::new(false) })
    }

    /// Like [`project::inspect_beside`], for the workflow that `place` names.
    pub(super) fn inspect(&self, place: &[u8], input: Input<'_>) -> Inspection {
        let path = self.folder.join(hex::encode(&Sha256::digest(place)[..16]));
        let key = format!("{} {:?} ", self.build, input.default_name);
        let key = Sha256::new_with_prefix(key).chain_update(input.source).finalize();
        if let Some(found) = read(&path, &key, input) {
            return found;
        }
        let asked = RefCell::new(Vec::new());
        let exists = |path: &str| {
            let answer = (input.exists)(path);
            asked.borrow_mut().push((path.to_owned(), answer));
            answer
        };
        let mut inspection = project::inspect_beside(input.source, input.default_name, &exists);
        let Ok(parsed) = &mut inspection.compiled else { return inspection };
        if parsed.definition.source != input.source || can_expire(&parsed.definition) {
            return inspection;
        }
        parsed.definition.source.clear();
        let entry = Entry { asked: asked.into_inner(), inspection };
        self.write(&path, &key, &entry);
        entry.with_source(input.source)
    }

    fn write(&self, path: &Path, key: &[u8], entry: &Entry) -> Option<()> {
        let mut bytes = key.to_vec();
        serde_json::to_writer(&mut bytes, entry).ok()?;
        self.has_grown.store(true, Ordering::Relaxed);
        // After a crash, a torn entry fails to parse.
        let mut file = tempfile::NamedTempFile::new_in(&self.folder).ok()?;
        file.write_all(&bytes).ok()?;
        file.persist(path).ok().map(drop)
    }

    fn trim(&self, bytes_max: u64) {
        let entries = fs::read_dir(&self.folder).into_iter().flatten().flatten();
        let entries = entries.filter(|it| it.file_name() != IGNORE_FILE);
        let mut entries: Vec<_> =
            entries.filter_map(|it| Some((it.metadata().ok()?, it.path()))).collect();
        entries.sort_by_key(|(found, _)| Reverse(found.modified().ok()));
        let mut bytes = 0;
        for (found, path) in entries {
            bytes += found.len();
            if bytes > bytes_max || !is_recent(&found) {
                drop(fs::remove_file(path));
            }
        }
    }
}

impl Drop for Cache {
    fn drop(&mut self) {
        if *self.has_grown.get_mut() {
            self.trim(BYTES_MAX);
        }
    }
}

impl Entry {
    fn with_source(mut self, source: &str) -> Inspection {
        if let Ok(parsed) = &mut self.inspection.compiled {
            source.clone_into(&mut parsed.definition.source);
        }
        self.inspection
    }
}

fn read(path: &Path, key: &[u8], input: Input<'_>) -> Option<Inspection> {
    let (mut file, mut bytes) = (File::open(path).ok()?, Vec::new());
    file.metadata().ok().filter(is_recent)?;
    file.read_to_end(&mut bytes).ok()?;
    let entry: Entry = serde_json::from_slice(bytes.strip_prefix(key)?).ok()?;
    let is_current = entry.asked.iter().all(|(path, answer)| (input.exists)(path) == *answer);
    is_current.then(|| entry.with_source(input.source))
}

fn is_recent(file: &fs::Metadata) -> bool {
    file.modified().is_ok_and(|time| time.elapsed().is_ok_and(|age| age < AGE_MAX))
}

/// Whether the file gets a warning once the last time of a schedule has passed.
fn can_expire(definition: &Definition) -> bool {
    let mut schedules = definition.schedules.iter();
    schedules.any(|it| it.end.is_some() || matches!(it.timing, Timing::At { .. }))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn cache(folder: &Path, build: &str) -> Cache {
        Cache::at(folder.to_owned(), build.to_owned()).unwrap()
    }

    fn entries(folder: &Path) -> Vec<PathBuf> {
        let all = fs::read_dir(folder).unwrap().map(|it| it.unwrap().path());
        all.filter(|it| !it.ends_with(IGNORE_FILE)).collect()
    }

    /// Returns whether the file had to be compiled.
    fn compiles(cache: &Cache, source: &str, name: &str, is_there: bool) -> bool {
        let exists = |_: &str| is_there;
        cache.has_grown.store(false, Ordering::Relaxed);
        let found =
            cache.inspect(b"a", Input { source, default_name: Some(name), exists: &exists });
        let fresh = project::inspect_beside(source, Some(name), &exists);
        assert_eq!(format!("{found:?}"), format!("{fresh:?}"));
        cache.has_grown.load(Ordering::Relaxed)
    }

    #[test]
    fn entry_is_used_only_for_the_same_input_and_build() {
        let dir = tempfile::tempdir().unwrap();
        let (one, other) = (cache(dir.path(), "1"), cache(dir.path(), "2"));
        assert!(compiles(&one, "run: cat a.txt", "a", false));
        assert!(!compiles(&one, "run: cat a.txt", "a", false));
        assert!(compiles(&one, "run: cat b.txt", "a", false));
        assert!(compiles(&one, "run: cat b.txt", "b", false));
        assert!(compiles(&one, "run: cat b.txt", "b", true));
        assert!(compiles(&other, "run: cat b.txt", "b", true));
        let path = entries(dir.path()).pop().unwrap();
        let file = File::options().write(true).open(&path).unwrap();
        file.set_modified(std::time::SystemTime::now() - AGE_MAX).unwrap();
        assert!(compiles(&other, "run: cat b.txt", "b", true));
        File::options().write(true).open(&path).unwrap().set_len(99).unwrap();
        assert!(compiles(&other, "run: cat b.txt", "b", true));
        other.trim(99);
        assert!(!path.exists());
    }

    #[test]
    fn schedule_with_an_end_is_never_stored() {
        let dir = tempfile::tempdir().unwrap();
        let source = "schedule: {cron: 0 3 * * *, end: 2999-01-01}\nrun: 'true'";
        assert!(project::inspect(source, Some("a")).compiled.is_ok());
        compiles(&cache(dir.path(), "1"), source, "a", false);
        assert!(entries(dir.path()).is_empty());
    }

    #[test]
    fn every_example_reads_back_unchanged() {
        let (dir, mut count) = (tempfile::tempdir().unwrap(), 0);
        let cache = cache(dir.path(), "1");
        for entry in ignore::Walk::new("../../examples").flatten() {
            let Ok(source) = fs::read_to_string(entry.path()) else { continue };
            if compiles(&cache, &source, "a", false) {
                assert!(!compiles(&cache, &source, "a", false), "{entry:?}");
                count += 1;
            }
        }
        assert!(count > 10, "{count}");
    }
}
