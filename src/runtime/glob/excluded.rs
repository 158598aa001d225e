//! The paths that a search must neither match nor enter.

use std::fs::{self, Metadata};
use std::os::unix::fs::MetadataExt as _;
use std::path::{Path, PathBuf};

/// Files and directories, by device and inode. The default excludes nothing.
#[derive(Clone, Debug, Default)]
pub struct Excluded(Vec<(u64, u64)>);

fn id(file: &Metadata) -> (u64, u64) {
    (file.dev(), file.ino())
}

impl Excluded {
    /// Excludes these paths. If there are any, `/proc` is excluded too, because it links to them.
    pub fn new(paths: &[PathBuf]) -> Self {
        let processes = paths.first().map(|_| Path::new("/proc"));
        let paths = paths.iter().map(PathBuf::as_path).chain(processes);
        Self(paths.filter_map(|path| Some(id(&fs::metadata(path).ok()?))).collect())
    }

    /// Returns whether a path, or the fixed start of a pattern, passes through an excluded path.
    pub fn blocks(&self, path: &Path) -> bool {
        !self.0.is_empty() && path.ancestors().any(|step| self.holds_target(step))
    }

    pub(super) fn has(&self, file: &Metadata) -> bool {
        self.0.contains(&id(file))
    }

    /// Returns whether the file that `path` leads to is excluded, or is in an excluded directory.
    pub(super) fn holds_target(&self, path: &Path) -> bool {
        if self.0.is_empty() {
            return false;
        }
        let Ok(target) = fs::metadata(path) else { return false };
        let Ok(real) = fs::canonicalize(path) else { return true };
        // The two differ if a link in `/proc` leads into the mounts of a task.
        fs::metadata(&real).is_ok_and(|named| id(&named) != id(&target))
            || real.ancestors().any(|above| fs::metadata(above).is_ok_and(|it| self.has(&it)))
    }
}

#[cfg(test)]
mod tests {
    use std::os::unix::fs::symlink;

    use super::super::{Directories, contents, find_visible};
    use super::*;

    #[test]
    fn no_pattern_or_link_reaches_an_excluded_path() {
        let dir = tempfile::tempdir().unwrap();
        let root = dir.path();
        for file in ["closed/deep/a", "open/a", "open/key"] {
            fs::create_dir_all(root.join(file).parent().unwrap()).unwrap();
            fs::write(root.join(file), "").unwrap();
        }
        symlink("../closed/deep", root.join("open/folder")).unwrap();
        symlink("../closed/deep/a", root.join("open/file")).unwrap();
        let excluded = Excluded::new(&[root.join("closed"), root.join("open/key")]);
        let count = |pattern: &str, excluded: &Excluded| {
            let pattern = format!("{}/{pattern}", root.display());
            find_visible(&pattern, Directories::WithSlash, excluded).unwrap().files.len()
        };
        let literal = ["closed/deep/a", "open/key", "open/file", "closed/deep/../../open/a"];
        for pattern in literal.into_iter().chain(["*/*/a", "open/k*", "open/f*", "c*/"]) {
            assert!(count(pattern, &Excluded::default()) > 0, "{pattern}");
            assert_eq!(count(pattern, &excluded), 0, "{pattern}");
        }
        assert_eq!(count("**/*", &excluded), 1);
        assert_eq!(contents(root, &excluded).iter().filter(|it| it.is_file()).count(), 1);
    }
}
