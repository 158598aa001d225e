//! The cache key of a virtual environment: a hash of everything that decides which packages it
//! gets. A key that changes too often costs a build, but one that changes too rarely
//! runs the wrong code, so anything that may be a local package counts as one.

use std::collections::BTreeSet;
use std::fs::File;
use std::io::{self, Read as _};
use std::path::Path;

use sha2::{Digest as _, Sha256};

use super::{Spec, lock, pip_settings, source};

/// Maximum size of a requirements file. Files with hashes for every wheel stay far below it.
const FILE_BYTES_MAX: u64 = 16 << 20;

/// Maximum number of files that `-r` and `-c` lines lead to.
const FILES_MAX: usize = 100;

const PYPI: &str = "https://pypi.org/simple";

/// The endings of package files.
pub(super) const ARCHIVES: [&str; 6] = [".whl", ".zip", ".tar", ".gz", ".tgz", ".bz2"];

/// The references found in a requirements file.
#[derive(Debug, Default, PartialEq, Eq)]
struct References {
    /// Other requirements or constraints files, relative to this one.
    files: Vec<String>,
    has_local_package: bool,
    /// The first local package that is installed with `-e`.
    editable: Option<String>,
}

/// The kinds of index that the requirements files name.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct NamedIndexes {
    pub(super) has_main: bool,
    /// The main index is PyPI, so the extra one is the private one.
    is_main_public: bool,
    has_extra: bool,
}

impl NamedIndexes {
    /// With both, uv would prefer the extra index to the main one.
    pub(super) const fn has_both(self) -> bool {
        self.has_main && !self.is_main_public && self.has_extra
    }

    fn read(&mut self, text: &str) {
        for line in text.lines() {
            let words = line.split_whitespace().take_while(|word| !word.starts_with('#'));
            let mut words = words.peekable();
            while let Some(word) = words.next() {
                let is_main = word.starts_with("-i") || word.starts_with("--index-url");
                let address = if word.contains("://") { Some(&word) } else { words.peek() };
                self.has_main |= is_main;
                self.is_main_public |= is_main && address.is_some_and(|it| it.contains(PYPI));
                self.has_extra |= word.starts_with("--extra-index-url");
            }
        }
    }
}

/// Computes the key for a spec and an interpreter, and finds the indexes in the requirements.
pub(super) fn of(spec: &Spec, interpreter: &str) -> io::Result<(String, NamedIndexes)> {
    let mut hasher = Sha256::new();
    let mut add = |bytes: &[u8]| {
        hasher.update((bytes.len() as u64).to_le_bytes());
        hasher.update(bytes);
    };
    add(interpreter.as_bytes());
    // An environment holds its own path, so it does not survive a move of the worker directory.
    add(spec.venvs.as_os_str().as_encoded_bytes());
    let env = source::environment();
    source::describe(spec, &env, &mut add);
    let mut named = NamedIndexes::default();
    let (mut pending, mut seen) = (vec![spec.root.join(&spec.requirements)], BTreeSet::new());
    if spec.is_locked() {
        lock::describe(spec, &mut add)?;
        pending.clear();
    }
    while let Some(file) = pending.pop() {
        let name = file.strip_prefix(&spec.root).unwrap_or(&file).display().to_string();
        let bytes = read(&file).map_err(|error| {
            io::Error::other(format!("cannot read {name}: {error}; list it under `files:`"))
        })?;
        if !seen.insert(file.canonicalize()?) {
            continue;
        }
        if seen.len() > FILES_MAX {
            let reason = format!("the requirements include more than {FILES_MAX} files");
            return Err(io::Error::other(reason));
        }
        add(&bytes);
        // `pip freeze` in PowerShell writes UTF-16.
        let text = String::from_utf8_lossy(&bytes).replace(['\0', '\u{feff}', '\u{fffd}'], "");
        for (variable, _) in text.split("${").skip(1).filter_map(|rest| rest.split_once('}')) {
            let value = std::env::var(variable).unwrap_or_default();
            add(value.as_bytes());
            source::describe_packages(&value, &spec.root, &mut add);
        }
        source::describe_packages(&text, &spec.root, &mut add);
        named.read(&text);
        let References { files, has_local_package, editable } = references(&text);
        if let Some(package) = editable {
            return Err(io::Error::other(format!(
                "{name} installs {package} with -e, which would link the shared environment to \
                 the files of one attempt; remove the -e"
            )));
        }
        if has_local_package && let Some(bundle) = spec.bundle {
            add(&bundle.0);
        }
        let folder = file.parent().unwrap_or(&spec.root);
        pending.extend(files.iter().map(|included| folder.join(included)));
    }
    // Before 0.5.0, uv built such an environment, possibly from another index.
    if !spec.is_locked() && (named.has_both() || pip_settings::may_matter(spec, &env)) {
        add(b"installed by pip");
    }
    // Short, because the path of the environment goes into `#!` lines.
    Ok((hex::encode(&hasher.finalize()[..12]), named))
}

pub(super) fn read(file: &Path) -> io::Result<Vec<u8>> {
    let mut bytes = Vec::new();
    File::open(file)?.take(FILE_BYTES_MAX + 1).read_to_end(&mut bytes)?;
    if bytes.len() as u64 > FILE_BYTES_MAX {
        return Err(io::Error::other(format!("it is larger than {} MiB", FILE_BYTES_MAX >> 20)));
    }
    Ok(bytes)
}

fn references(text: &str) -> References {
    let mut found = References::default();
    let text = text.replace("\\\r\n", "").replace("\\\n", "");
    for line in text.lines() {
        let words = line.split_whitespace().take_while(|word| !word.starts_with('#'));
        let line = words.collect::<Vec<_>>().join(" ");
        let (option, value) = split_option(&line);
        let value = value.trim_matches(['"', '\'']);
        let is_local = !value.contains("://") || value.contains("file:");
        match option {
            "-r" | "--requirement" | "-c" | "--constraint" if is_local => {
                if value.contains("file:") || value.contains("${") {
                    found.has_local_package = true;
                } else {
                    found.files.push(value.to_owned());
                }
            }
            "-e" | "--editable" if is_local => {
                found.editable.get_or_insert_with(|| value.to_owned());
            }
            "-f" | "--find-links" if is_local => found.has_local_package = true,
            _ => {
                let has_folder = line.contains(" -f") || line.contains("--find-links");
                found.has_local_package |=
                    (has_folder && is_local) || line.split([' ', ';', '[', '@']).any(is_local_path);
            }
        }
    }
    found
}

/// Splits `-r x`, `-rx`, `--requirement x` or `--requirement=x`. A package line has no option.
fn split_option(line: &str) -> (&str, &str) {
    let split = if line.starts_with("--") {
        line.split_once([' ', '='])
    } else {
        line.split_at_checked(2).filter(|_| line.starts_with('-'))
    };
    split.map_or(("", line), |(option, value)| (option, value.trim_start()))
}

fn is_local_path(word: &str) -> bool {
    let looks_like_path = word.starts_with('.')
        || word.contains('/')
        || ARCHIVES.iter().any(|ending| word.ends_with(ending));
    word.contains("file:") || (looks_like_path && !word.contains("://"))
}

#[cfg(test)]
mod tests {
    use std::fs;

    use quorate_model::BundleId;

    use super::*;

    fn key(files: &[(&str, &str)], bundle: u8) -> io::Result<String> {
        let dir = tempfile::tempdir().unwrap();
        fs::create_dir(dir.path().join("sub")).unwrap();
        for (name, text) in files {
            fs::write(dir.path().join(name), text).unwrap();
        }
        let spec = Spec {
            venvs: "/venvs".into(),
            root: dir.path().to_owned(),
            requirements: files[0].0.to_owned(),
            bundle: Some(BundleId([bundle; 32])),
            argv: Vec::new(),
        };
        of(&spec, "python").map(|(key, _)| key)
    }

    #[test]
    fn only_local_packages_tie_the_key_to_the_project_files() {
        let is_tied = |line| key(&[("r", line)], 1).unwrap() != key(&[("r", line)], 2).unwrap();
        for line in [
            "requests==2.32.0 # see ./docs",
            "six>=1; python_version < '4'",
            "a==1 \\\n  --hash=sha256:00",
            "--index-url https://example.org/simple",
            "-f https://example.org/wheels",
            "a @ https://example.org/a.whl",
            "-e git+https://example.org/a.git#egg=a",
        ] {
            assert!(!is_tied(line), "{line}");
        }
        for line in [
            ".",
            ".[extra]",
            "libs/mine",
            "a-1-py3-none-any.whl",
            "a @ file:///opt/a",
            "-f wheels",
            "--find-links=wheels",
            "--no-index --find-links wheels",
        ] {
            assert!(is_tied(line), "{line}");
        }
    }

    #[test]
    fn extra_index_beside_pypi_stays_with_uv() {
        let has_both = |main: &str| {
            let mut named = NamedIndexes::default();
            named.read(&format!("{main}\n--extra-index-url https://example.org/simple"));
            named.has_both()
        };
        assert!(has_both("-i https://example.com/simple # not https://pypi.org/simple"));
        assert!(!has_both("-i https://pypi.org/simple/"));
        assert!(!has_both("--index-url=https://pypi.org/simple"));
    }

    #[test]
    fn key_covers_included_files() {
        for line in ["-r b", "-rb", "--requirement=b", "-c b # pins", "--constraint ../sub/b"] {
            let with = |text| key(&[("sub/a", line), ("sub/b", text)], 1).unwrap();
            assert_ne!(with("six==1"), with("six==2"), "{line}");
            assert_eq!(with("-r a"), with("-r a"), "{line}: a cycle");
        }
    }

    #[test]
    fn missing_and_editable_files_are_explained() {
        let error = |line| key(&[("r", line)], 1).unwrap_err().to_string();
        assert!(error("-r base.txt").contains("base.txt"));
        assert!(error("-r base.txt").contains("`files:`"));
        assert!(error("-e .").contains("remove the -e"));
    }
}
