//! The place of a workflow in its bundle.
//!
//! Paths in a workflow start at its own folder. If one goes up, as in `../lib`, the bundle starts
//! that far above the workflow, and [`FOLDER_FILE`] records the way back down. The source and the
//! bundle therefore still determine the definition.

use std::io;

use quorate_model::format::Since;
use quorate_model::workflow::{Definition, PATH_BYTES_MAX};

use super::{DeclaredFile, ProjectFiles};
use crate::section::Reader;

/// The file at the root of a bundle that names the workflow's folder, unless that is the root.
pub const FOLDER_FILE: &str = ".quorate-folder";

/// The text before the folder in [`FOLDER_FILE`].
pub const FOLDER_PREFIX: &str = "folder=";

/// Returns how many levels above the workflow's folder the bundle of these files starts.
#[must_use]
pub fn height(declared: &[DeclaredFile]) -> usize {
    declared.iter().map(|file| levels_up(&file.pattern)).max().unwrap_or(0)
}

/// Counts the `..` at the start of a path.
#[must_use]
pub fn levels_up(path: &str) -> usize {
    path.split('/').take_while(|part| *part == "..").count()
}

/// Converts a path that starts at `folder` to one that starts at the root of the bundle. A path
/// that leaves the bundle keeps a `..`.
#[must_use]
pub fn in_bundle(folder: &str, path: &str) -> String {
    let mut parts = Vec::new();
    for part in folder.split('/').chain(path.split('/')) {
        if part == ".." && parts.last().is_some_and(|last| *last != "..") {
            parts.pop();
        } else if !matches!(part, "" | ".") {
            parts.push(part);
        }
    }
    if parts.is_empty() { ".".to_owned() } else { parts.join("/") }
}

/// If `requirements` is a `pyproject.toml` or a `uv.lock`, returns the path of `name` beside it.
#[must_use]
pub fn beside_python_project(requirements: &str, name: &str) -> Option<String> {
    let (folder, file) = requirements.rsplit_once('/').unwrap_or(("", requirements));
    matches!(file, "pyproject.toml" | "uv.lock").then(|| in_bundle(folder, name))
}

/// The files of a bundle, as seen from the workflow's folder.
pub(crate) struct FromFolder<'a> {
    files: &'a dyn ProjectFiles,
    pub(super) folder: String,
}

impl<'a> FromFolder<'a> {
    pub(crate) fn new(files: &'a dyn ProjectFiles) -> io::Result<Self> {
        let text = match files.read(FOLDER_FILE) {
            Err(error) if error.kind() == io::ErrorKind::NotFound => {
                return Ok(Self { files, folder: String::new() });
            }
            text => text?,
        };
        let folder = text.strip_prefix(FOLDER_PREFIX).filter(|folder| {
            folder.len() <= PATH_BYTES_MAX
                && !folder.contains(char::is_control)
                && folder.split('/').all(|part| !matches!(part, "" | "." | ".."))
        });
        let folder = folder.ok_or_else(|| io::Error::other("it does not name a folder"))?;
        Ok(Self { files, folder: folder.to_owned() })
    }
}

impl ProjectFiles for FromFolder<'_> {
    fn read(&self, path: &str) -> io::Result<String> {
        self.files.read(&in_bundle(&self.folder, path))
    }
}

/// Makes the paths of a definition start at the root of its bundle. Without a bundle, the name of
/// the workflow's `folder` is unknown, and a placeholder stands for it.
pub(super) fn place(reader: &mut Reader<'_>, definition: &mut Definition, folder: Option<&str>) {
    let placeholder = vec!["_"; height(&reader.declared_files)].join("/");
    let folder = folder.unwrap_or(&placeholder);
    for file in &reader.declared_files {
        if levels_up(&in_bundle(folder, &file.pattern)) > 0 {
            let message = format!("{} is outside the uploaded project files", file.pattern);
            let error = file.error(message);
            reader.report.add(error.with_help("deploy the project with `quorate apply`"));
        }
    }
    for task in &mut definition.tasks {
        let Some(workspace) = task.workspace.0.as_deref_mut() else { continue };
        let paths = workspace.workdir.iter_mut().chain(&mut workspace.requirements);
        for path in paths.chain(&mut workspace.path).filter(|path| !path.starts_with('/')) {
            *path = in_bundle(folder, path);
        }
    }
    definition.folder = Since((!folder.is_empty()).then(|| folder.to_owned()));
}
