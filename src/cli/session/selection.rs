//! Finds the files that the entries of a workflow's `files` select.
//!
//! A [`FileFilter`] applies to what a directory or a glob expands to. A path that an entry spells out is
//! taken even if it is ignored, so that a build result can be shipped. Nothing outside the project
//! directory and nothing in `.git` is ever selected.

use std::collections::{BTreeMap, BTreeSet};
use std::fs;
use std::io::{self, ErrorKind, Read};
use std::os::unix::fs::PermissionsExt as _;
use std::path::{Component, Path, PathBuf};

use anyhow::{Context as _, bail};
use quorate_runtime::glob::{Cursor, Hidden, Pattern};
use quorate_spec::project::layout::{FOLDER_FILE, FOLDER_PREFIX, in_bundle};
use quorate_wire::bundle::{FILES_MAX, check_path};

use super::file_filter::{FileFilter, Reach, Verdict};
use super::ignore_rules::{GIT, IgnoreRules};
use super::package::{self, Package};

/// The characters that make a path a glob.
const GLOB: [char; 4] = ['*', '?', '[', '{'];

/// The advice for a file that cannot be packed.
const IGNORE_IT: &str = "replace it, or list it in .quorateignore";

/// A file to pack.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct SelectedFile {
    /// Where to read it, with links resolved.
    pub(crate) source: PathBuf,
    /// Its size in bytes.
    pub(crate) size: u64,
    /// Whether its owner may execute it.
    pub(crate) is_executable: bool,
    /// Whether it is shipped only as a part of the whole project. It may then be a log that grows
    /// meanwhile, such as that of this command.
    pub(crate) is_incidental: bool,
}

/// The files selected so far.
#[derive(Debug, Default)]
pub(crate) struct Selection {
    /// The project directory, with links resolved.
    root: PathBuf,
    /// The folder of the workflow in the project, or an empty string for the root.
    folder: String,
    /// Ignore rules that the project's own rules override.
    pub(crate) default_rules: &'static str,
    /// The files, by their path in the project.
    pub(crate) files: BTreeMap<String, SelectedFile>,
    /// Sockets and pipes that an entry matches, and links that a glob could not search.
    pub(crate) unusable: BTreeSet<PathBuf>,
    /// The files and folders that an entry matches, but that git does not track.
    pub(crate) untracked: BTreeSet<PathBuf>,
    pub(crate) reach: Reach,
    package: Option<Package>,
}

/// The state of the search for one entry.
#[derive(Default)]
struct Search {
    /// The directories being listed, with links resolved.
    open: Vec<PathBuf>,
    matched: usize,
    /// A path that would have been selected if it were not ignored.
    ignored: Option<PathBuf>,
}

impl Selection {
    /// Starts an empty selection in a project directory.
    ///
    /// # Errors
    ///
    /// Fails if the directory does not exist.
    pub(crate) fn new(root: &Path) -> anyhow::Result<Self> {
        let context = || format!("could not read {}", root.display());
        Ok(Self { root: root.canonicalize().with_context(context)?, ..Self::default() })
    }

    /// Treats the entry as a package that is imported, but not listed.
    pub(super) fn filter_package(&mut self, modules: BTreeSet<PathBuf>, is_project: bool) {
        self.package = Some(Package::new(self.root.clone(), modules, is_project));
    }

    /// Returns the omitted files of such a package that its author may expect on the workers.
    pub(super) fn withheld(&self) -> impl Iterator<Item = &PathBuf> {
        self.package.iter().flat_map(|package| &package.withheld)
    }

    fn is_project(&self) -> bool {
        self.package.as_ref().is_some_and(|package| package.is_project)
    }

    /// Records the folder of the workflow, also as a file for the server.
    pub(crate) fn set_folder(&mut self, folder: &str) {
        folder.clone_into(&mut self.folder);
        self.files.remove(FOLDER_FILE);
        if !folder.is_empty() {
            let size = (FOLDER_PREFIX.len() + folder.len()) as u64;
            let file = SelectedFile {
                source: PathBuf::new(),
                size,
                is_executable: false,
                is_incidental: false,
            };
            self.files.insert(FOLDER_FILE.to_owned(), file);
        }
    }

    /// Converts a path that starts at the workflow's folder to a key of `files`.
    pub(crate) fn key(&self, path: &str) -> String {
        in_bundle(&self.folder, path)
    }

    /// Opens a selected file.
    pub(crate) fn open(&self, path: &str) -> io::Result<Box<dyn Read + '_>> {
        let file = self.files.get(path).ok_or(ErrorKind::NotFound)?;
        if path == FOLDER_FILE {
            return Ok(Box::new(FOLDER_PREFIX.as_bytes().chain(self.folder.as_bytes())));
        }
        let end = if file.is_incidental { file.size } else { u64::MAX };
        Ok(Box::new(fs::File::open(&file.source)?.take(end)))
    }

    /// Returns the size of the tar archive of these files.
    pub(crate) fn archive_size(&self) -> u64 {
        const BLOCK: u64 = 512;
        let entry = |bytes: u64| BLOCK + bytes.next_multiple_of(BLOCK);
        let sizes = self.files.iter().map(|(path, file)| {
            // A path that does not fit in the header is an entry of its own.
            let long_path = if path.len() > 100 { entry(path.len() as u64 + 1) } else { 0 };
            entry(file.size) + long_path
        });
        sizes.sum::<u64>() + 2 * BLOCK
    }

    /// Adds one file.
    ///
    /// # Errors
    ///
    /// Fails if `path` is not a regular file in the project.
    pub(crate) fn add_file(&mut self, path: &str) -> anyhow::Result<()> {
        let (source, metadata) = self.resolve(Path::new(path))?;
        if !metadata.is_file() {
            bail!("`{path}` is not a regular file");
        }
        self.insert(Path::new(path), source, &metadata)
    }

    /// Adds a file, a directory, or the matches of a glob.
    ///
    /// # Errors
    ///
    /// Fails if `pattern` selects nothing, or something that cannot be packed.
    pub(crate) fn add(&mut self, pattern: &str) -> anyhow::Result<()> {
        let is_glob = pattern.contains(GLOB) && !self.root.join(pattern).exists();
        let parts = || pattern.split('/').filter(|part| *part != ".");
        let start: PathBuf = parts().take_while(|part| !(is_glob && part.contains(GLOB))).collect();
        let (real, found) = self.resolve(&start)?;
        if !found.is_dir() {
            return self.add_file(pattern);
        }
        let glob = is_glob.then(|| Pattern::of_project(pattern));
        let glob = glob.transpose().map_err(anyhow::Error::msg)?;
        let (mut search, mut cursor) = (Search::default(), glob.as_ref().map(Pattern::start));
        let mut dir = self.root.clone();
        let mut rules = IgnoreRules::of(&dir)?.with_defaults(&dir, self.default_rules)?;
        for part in &start {
            dir.push(part);
            cursor = cursor.map(|cursor| cursor.step(&part.to_string_lossy(), Hidden::Match));
            rules = rules.enter(&dir)?;
        }
        let filter = FileFilter::of(&real, rules, self.reach)?;
        self.walk(&start, &filter, cursor.as_ref(), &mut search)?;
        if self.is_project() {
            return Ok(());
        }
        match (search.matched, search.ignored) {
            (0, _) if let Some(untracked) = self.untracked.first() => bail!(
                "`{pattern}` matches no file that git tracks; run `git add {}`, or name each file \
                 in `files`",
                untracked.display()
            ),
            (0, Some(ignored)) => bail!(
                "`{pattern}` matches only ignored files, such as `{0}`; name the file in `files`, \
                 or add `!{0}` to .quorateignore",
                ignored.display()
            ),
            (0, None) => bail!("`{pattern}` matches no files in {}", self.root.display()),
            (1.., _) => Ok(()),
        }
    }

    /// Adds the files of another selection in the same project.
    ///
    /// # Errors
    ///
    /// Fails if there are too many files.
    pub(crate) fn merge(&mut self, other: &Self) -> anyhow::Result<()> {
        self.unusable.extend(other.unusable.iter().cloned());
        self.untracked.extend(other.untracked.iter().cloned());
        other.files.iter().try_for_each(|(path, file)| self.push(path, file.clone()))
    }

    /// Whether a path stays behind only because git does not track it.
    pub(crate) fn is_untracked(&self, key: &str) -> bool {
        !self.files.contains_key(key)
            && Path::new(key).ancestors().any(|it| self.untracked.contains(it))
    }

    /// Returns an untracked path that a pattern in a script matches.
    pub(crate) fn untracked_match(&self, pattern: &str) -> Option<&PathBuf> {
        let key = self.key(pattern);
        let (pattern, depth) = (Pattern::of_project(&key).ok()?, key.split('/').count());
        self.untracked.iter().find(|path| {
            let name = path.to_string_lossy();
            let is_match = path.iter().count() <= depth && pattern.selects(&name, Hidden::Skip);
            !self.files.contains_key(&*name)
                && (is_match || Path::new(&key).parent().is_some_and(|it| it.starts_with(path)))
        })
    }

    /// Adds the entries of `dir` that match `glob`, or all of them without a glob.
    fn walk(
        &mut self,
        dir: &Path,
        filter: &FileFilter,
        glob: Option<&Cursor<'_>>,
        search: &mut Search,
    ) -> anyhow::Result<()> {
        let (real, _) = self.resolve(dir)?;
        if search.open.contains(&real) {
            bail!("`{}` links to a directory that contains it; {IGNORE_IT}", dir.display());
        }
        let context = || format!("could not read {}", self.root.join(dir).display());
        let entries = fs::read_dir(&real).and_then(Iterator::collect::<Result<Vec<_>, _>>);
        let mut entries = entries.with_context(context)?;
        entries.sort_by_key(fs::DirEntry::file_name);
        if entries.is_empty() && filter.is_submodule(&real) && !self.is_project() {
            bail!("the submodule `{}` is empty; run `git submodule update --init`", dir.display());
        }
        search.open.push(real.clone());
        for entry in entries.iter().filter(|entry| entry.file_name() != GIT) {
            let path = dir.join(entry.file_name());
            let absolute = self.root.join(&path);
            let next =
                glob.map(|glob| glob.step(&entry.file_name().to_string_lossy(), Hidden::Match));
            let (next, is_dir) = (next.as_ref(), absolute.is_dir());
            let is_match = next.is_none_or(Cursor::matches_file);
            let may_hold_matches = is_dir && next.is_some_and(Cursor::may_descend);
            if !is_match && !may_hold_matches {
                continue;
            }
            let verdict = filter.judge(&absolute, &real.join(entry.file_name()), is_dir);
            if verdict == Verdict::Ignored {
                search.ignored = search.ignored.take().or_else(|| is_match.then_some(path));
                continue;
            }
            if self.package.is_some() && !self.is_part_of_package(&path, &filter.rules, search) {
                continue;
            }
            if verdict == Verdict::Untracked && is_match {
                self.untracked.insert(path);
            } else if is_dir && is_match {
                let (real, _) = self.resolve(&path)?;
                self.walk(&path, &filter.enter(&absolute, &real)?, None, search)?;
            } else if is_dir {
                // A link that cannot be followed is an error only if it is selected.
                match self.resolve(&path) {
                    Ok((real, _)) if search.open.contains(&real) => {}
                    Ok((real, _)) => {
                        self.walk(&path, &filter.enter(&absolute, &real)?, next, search)?
                    }
                    Err(_) => self.unusable.extend([path]),
                }
            } else {
                let (source, metadata) = self.resolve(&path)?;
                if metadata.is_file() {
                    self.insert(&path, source, &metadata)?;
                    search.matched += 1;
                } else {
                    self.unusable.insert(path);
                }
            }
        }
        search.open.pop();
        Ok(())
    }

    /// A package's data is unlisted, so an entry that cannot be packed is no error.
    fn is_part_of_package(&mut self, path: &Path, rules: &IgnoreRules, search: &Search) -> bool {
        let has_valid_name = path.to_str().is_some_and(|name| check_path(name).is_ok());
        let Some((real, found)) = self.resolve(path).ok().filter(|_| has_valid_name) else {
            return package::is_code(path) && !self.is_project();
        };
        let file = self.root.join(path);
        if self.package.as_ref().is_some_and(|it| it.is_foreign(&file, &real, rules)) {
            return false;
        }
        if found.is_dir() {
            // Bytecode holds the constants of modules that stay on the client.
            return !path.ends_with("__pycache__") && !search.open.contains(&real);
        }
        found.is_file() && self.package.as_mut().is_some_and(|it| it.admits(&file, &real, rules))
    }

    /// Follows the links in a path, and checks that it stays in the project.
    fn resolve(&self, path: &Path) -> anyhow::Result<(PathBuf, fs::Metadata)> {
        let (shown, absolute) = (path.display(), self.root.join(path));
        if !path.components().all(|part| matches!(part, Component::Normal(_))) {
            bail!("`{shown}` is outside the project; move it into {}", self.root.display());
        }
        let real = match absolute.canonicalize() {
            Ok(real) => real,
            Err(_) if absolute.is_symlink() => bail!("`{shown}` is a broken link; {IGNORE_IT}"),
            Err(error) if error.kind() == ErrorKind::NotFound => {
                bail!("`{shown}` does not exist in {}", self.root.display())
            }
            Err(error) => bail!("could not read `{shown}`: {error}"),
        };
        let Ok(inside) = real.strip_prefix(&self.root) else {
            bail!("`{shown}` links to {}, outside the project; {IGNORE_IT}", real.display());
        };
        if inside.iter().chain(path).any(|part| part == GIT) {
            bail!("`{shown}` is part of {GIT}, which is never shipped");
        }
        let metadata = real.metadata().with_context(|| format!("could not read `{shown}`"))?;
        Ok((real, metadata))
    }

    fn insert(&mut self, path: &Path, source: PathBuf, found: &fs::Metadata) -> anyhow::Result<()> {
        let Some(path) = path.to_str() else {
            bail!("the name of `{}` is not UTF-8; {IGNORE_IT}", path.display());
        };
        let is_executable = found.permissions().mode() & 0o100 != 0;
        self.push(
            path,
            SelectedFile {
                source,
                size: found.len(),
                is_executable,
                is_incidental: self.is_project(),
            },
        )
    }

    fn push(&mut self, path: &str, file: SelectedFile) -> anyhow::Result<()> {
        self.files.insert(path.to_owned(), file);
        if self.files.len() > FILES_MAX {
            bail!(
                "the project has more than {FILES_MAX} files, such as `{path}`; list those that \
                 tasks do not need in .quorateignore"
            );
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use std::os::unix::fs::symlink;

    use super::*;

    fn tree(files: &[(&str, &str)]) -> tempfile::TempDir {
        let dir = tempfile::tempdir().unwrap();
        for (path, text) in files {
            let path = dir.path().join(path);
            fs::create_dir_all(path.parent().unwrap()).unwrap();
            fs::write(path, text).unwrap();
        }
        dir
    }

    /// Returns the selected paths, or the error.
    fn select(root: &Path, pattern: &str) -> String {
        let mut selection = Selection { reach: Reach::Local, ..Selection::new(root).unwrap() };
        match selection.add(pattern) {
            Ok(()) => selection.files.into_keys().collect::<Vec<_>>().join(" "),
            Err(error) => error.to_string(),
        }
    }

    #[test]
    fn globs_match_like_in_a_shell() {
        let dir = tree(&[("a.py", ""), ("[x].py", ""), ("lib/b.py", ""), ("lib/sub/c.sql", "")]);
        for (pattern, expected) in [
            (".", "[x].py a.py lib/b.py lib/sub/c.sql"),
            ("lib", "lib/b.py lib/sub/c.sql"),
            ("?.py", "a.py"),
            ("[x].py", "[x].py"),
            ("*/*.py", "lib/b.py"),
            ("**/?.{py,sql}", "a.py lib/b.py lib/sub/c.sql"),
            ("?.{py}", "a.py"),
            ("lib/**", "lib/b.py lib/sub/c.sql"),
            ("[[:lower:]].py", "a.py"),
            ("lib/s*", "lib/sub/c.sql"),
        ] {
            assert_eq!(select(dir.path(), pattern), expected, "{pattern}");
        }
        assert!(select(dir.path(), "*.sql").contains("matches no files"));
        assert!(select(dir.path(), "gone").contains("does not exist"));
    }

    #[test]
    fn ignore_files_apply_outside_a_repository() {
        let dir = tree(&[
            (".gitignore", "\u{feff}*.log\r\ndist/\r\n.*ignore\r\n"),
            (".quorateignore", "!keep.log\n/notes.md"),
            ("a.log", ""),
            ("keep.log", ""),
            ("notes.md", ""),
            ("dist/app.jar", ""),
            ("lib/.gitignore", "b"),
            ("lib/b", ""),
            ("lib/notes.md", ""),
        ]);
        assert_eq!(select(dir.path(), "."), "keep.log lib/notes.md");
        assert_eq!(select(dir.path(), "a.log"), "a.log");
        assert_eq!(select(dir.path(), "dist/*.jar"), "dist/app.jar");
        assert!(select(dir.path(), "a.*").contains("only ignored files, such as `a.log`"));
    }

    #[test]
    fn parent_rules_apply_only_inside_a_repository() {
        let dir = tree(&[(".gitignore", "/etl/*.pyc"), ("etl/a.py", ""), ("etl/a.pyc", "")]);
        assert_eq!(select(&dir.path().join("etl"), "."), "a.py a.pyc");
        fs::write(dir.path().join(GIT), "gitdir: elsewhere").unwrap();
        assert_eq!(select(&dir.path().join("etl"), "."), "a.py");
        assert_eq!(select(dir.path(), "."), ".gitignore etl/a.py");
        assert!(select(dir.path(), GIT).contains("never shipped"));
    }

    #[test]
    fn links_are_followed_only_inside_the_project() {
        let dir = tree(&[("outside/b.py", ""), ("etl/lib/a.py", "")]);
        let root = dir.path().join("etl");
        symlink("lib", root.join("alias")).unwrap();
        assert_eq!(select(&root, "."), "alias/a.py lib/a.py");
        for (target, problem) in
            [("../outside", "outside the project"), (".", "contains it"), ("gone", "broken link")]
        {
            symlink(target, root.join("link")).unwrap();
            assert!(select(&root, ".").contains(problem), "{}", select(&root, "."));
            assert_eq!(select(&root, "**/*.py"), "alias/a.py lib/a.py");
            fs::remove_file(root.join("link")).unwrap();
        }
        assert!(select(&root, "../outside").contains("outside the project"));
    }
}
