//! Finds and reads the files to import.

use std::cell::RefCell;
use std::collections::{HashSet, VecDeque};
use std::fs::{self, File};
use std::io;
use std::path::{Path, PathBuf};
use std::time::Duration;

use quorate_import::{Format, Importer};
use quorate_runtime::text_file;
use quorate_spec::text;

use crate::session::transfer;

/// The largest input file. One export can hold all workflows of a project.
const BYTES_MAX: usize = 256 << 20;

/// The largest file that an input includes.
const INCLUDED_BYTES_MAX: usize = 4 << 20;

const STDIN: &str = "-";

/// A file to read.
#[derive(Debug)]
struct Input {
    path: PathBuf,
    /// The folder outside of which the file may include nothing.
    root: PathBuf,
    /// Whether it was asked for by name, rather than found in a folder.
    is_named: bool,
}

/// Adds files and folders to the import. Failures go to its report. The folder `out` is not read.
/// `scripts` is the time limit of a Python script, if scripts may run.
pub(super) fn read(
    paths: &[PathBuf],
    out: &Path,
    scripts: Option<Duration>,
    importer: &mut Importer,
) {
    let mut seen: HashSet<PathBuf> = HashSet::new();
    let (mut pending, out) = (VecDeque::new(), out.canonicalize().ok());
    for path in paths {
        if path.is_dir() {
            walk(path, out.as_deref(), &mut pending, importer);
        } else {
            pending.push_back(Input { path: path.clone(), root: folder_of(path), is_named: true });
        }
    }
    let (bar, included, mut others) =
        (transfer::counter("reading"), RefCell::default(), Vec::new());
    while let Some(input) = pending.pop_front() {
        super::advance(&bar, seen.len(), seen.len() + pending.len() + 1);
        let real = input.path.canonicalize().unwrap_or_else(|_| input.path.clone());
        if !seen.insert(real.clone()) {
            continue;
        }
        let name = if input.path == Path::new(STDIN) {
            "stdin".into()
        } else {
            input.path.to_string_lossy()
        };
        if input.is_script() {
            bar.suspend(|| input.run(&name, scripts, importer));
            continue;
        }
        match input.text() {
            Ok(Some((source, format))) => {
                let neighbors =
                    |file: &str| input.include(file, &included).map_err(|e| e.to_string());
                let named = importer.add(&name, &source, format, &neighbors);
                let named = named.iter().filter_map(|file| input.locate(file).ok());
                pending.extend(named.map(|path| Input {
                    path,
                    root: input.root.clone(),
                    is_named: true,
                }));
            }
            Ok(None) if input.is_named => importer.problem(
                &name,
                "not a DolphinScheduler export, PyDolphinScheduler YAML, a crontab with jobs or a \
                 dkron job",
            ),
            Ok(None) => others.push((real, name.into_owned())),
            Err(error) => importer.problem(&name, &error.to_string()),
        }
    }
    for (_, name) in others.iter().filter(|(real, _)| !included.borrow().contains(real)) {
        importer.skip(name, "not in a supported format");
    }
}

fn folder_of(path: &Path) -> PathBuf {
    path.parent()
        .filter(|dir| !dir.as_os_str().is_empty())
        .unwrap_or_else(|| Path::new("."))
        .to_owned()
}

/// Lists the files in and below `root` in a fixed order, without hidden ones.
fn walk(root: &Path, out: Option<&Path>, found: &mut VecDeque<Input>, importer: &mut Importer) {
    let (mut folders, mut visited) = (vec![root.to_owned()], HashSet::new());
    while let Some(folder) = folders.pop() {
        let real = folder.canonicalize().unwrap_or_else(|_| folder.clone());
        if folder != root && Some(real.as_path()) == out || !visited.insert(real) {
            continue;
        }
        let listed = fs::read_dir(&folder).and_then(|all| all.map(|one| Ok(one?.path())).collect());
        let mut paths: Vec<PathBuf> = listed.unwrap_or_else(|error: io::Error| {
            importer.problem(&folder.to_string_lossy(), &error.to_string());
            Vec::new()
        });
        paths.retain(|path| {
            path.file_name().is_some_and(|name| !name.as_encoded_bytes().starts_with(b"."))
        });
        paths.sort();
        let (inner, files): (Vec<_>, Vec<_>) = paths.into_iter().partition(|path| path.is_dir());
        folders.extend(inner.into_iter().rev());
        for path in files {
            // cron ignores these copies, and importing them would run their jobs twice.
            let name = path.to_string_lossy();
            let endings = ["~", ".rpmsave", ".rpmorig", ".rpmnew", ".dpkg-old", ".dpkg-dist"];
            if endings.iter().any(|ending| name.ends_with(ending)) {
                importer.skip(&name, "a backup file");
            } else if path.is_file() {
                found.push_back(Input { path, root: root.to_owned(), is_named: false });
            } else {
                importer.skip(&name, "not a regular file");
            }
        }
    }
}

impl Input {
    /// In a folder, other Python files may be the code of tasks, and must not run.
    fn is_script(&self) -> bool {
        let imports_library = |line: &str| {
            let mut words = line.split([' ', '\t', '.']).filter(|word| !word.is_empty());
            matches!(
                (words.next(), words.next()),
                (Some("from" | "import"), Some("pydolphinscheduler"))
            )
        };
        let read = || text_file::bytes(File::open(&self.path)?, INCLUDED_BYTES_MAX);
        self.path.extension().is_some_and(|ending| ending == "py")
            && self.path.is_file()
            && (self.is_named
                || read().is_ok_and(|it| text::decode_lossy(&it).lines().any(imports_library)))
    }

    fn run(&self, name: &str, timeout: Option<Duration>, importer: &mut Importer) {
        let report = if self.is_named { Importer::problem } else { Importer::skip };
        let Some(timeout) = timeout else {
            return report(
                importer,
                name,
                "importing a script executes it; pass --run-scripts if you trust it",
            );
        };
        let calls = super::script::record(&self.path, &folder_of(&self.path), timeout);
        match calls
            .map_err(|error| error.to_string())
            .and_then(|it| importer.add_recording(name, &it))
        {
            Ok(0) => report(importer, name, "the script calls neither `submit()` nor `run()`"),
            Ok(_) => {}
            Err(reason) => importer.problem(name, &reason),
        }
    }

    /// The contents and their format, or `None` for a file of another kind.
    fn text(&self) -> io::Result<Option<(String, Format)>> {
        let bytes = if self.path == Path::new(STDIN) {
            text_file::bytes(io::stdin(), BYTES_MAX)?
        } else {
            text_file::bytes(File::open(&self.path)?, BYTES_MAX)?
        };
        match text_file::decode(&bytes) {
            Ok(source) => Ok(Format::detect(&source).map(|format| (source, format))),
            Err(error) if self.is_named => Err(error),
            Err(error) => {
                let lossy = text::decode_lossy(&bytes).replace('\0', "");
                Format::detect(&lossy).map_or(Ok(None), |_| Err(error))
            }
        }
    }

    /// Finds a file that this one names. An untrusted file must not be able to copy any
    /// file of this machine into the project.
    fn locate(&self, file: &str) -> io::Result<PathBuf> {
        let beside = self.path.with_file_name(file);
        let path = if beside.exists() { beside } else { self.root.join(file) };
        if !path.canonicalize()?.starts_with(self.root.canonicalize()?) {
            let root = self.root.display();
            return Err(io::Error::other(format!(
                "it is outside {root}; import a folder that holds both"
            )));
        }
        if path.is_file() { Ok(path) } else { Err(io::Error::other("it is not a regular file")) }
    }

    fn include(&self, file: &str, included: &RefCell<HashSet<PathBuf>>) -> io::Result<String> {
        let path = self.locate(file)?;
        included.borrow_mut().insert(path.canonicalize()?);
        text_file::decode(&text_file::bytes(File::open(path)?, INCLUDED_BYTES_MAX)?)
    }
}
