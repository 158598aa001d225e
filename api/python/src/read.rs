//! Reads a Python package from a folder. The build script includes this file too.

use std::path::{Path, PathBuf};
use std::{fs, io};

/// Returns the relative path and the source of each `.py` file below `package`, sorted by path.
///
/// # Errors
///
/// Fails if a folder or a module cannot be read.
pub fn read_modules(package: &Path) -> io::Result<Vec<(String, String)>> {
    let (mut modules, mut open) = (Vec::new(), vec![PathBuf::new()]);
    while let Some(folder) = open.pop() {
        for entry in fs::read_dir(package.join(&folder))? {
            let entry = entry?;
            let (path, kind) = (folder.join(entry.file_name()), entry.file_type()?);
            if kind.is_dir() {
                open.push(path);
            } else if kind.is_file() && path.extension().is_some_and(|ending| ending == "py") {
                modules.push((path.display().to_string(), fs::read_to_string(entry.path())?));
            }
        }
    }
    modules.sort();
    Ok(modules)
}
