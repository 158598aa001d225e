//! The keys that prepare the directory of a task: `files`, `python`, `workdir` and `path`, the
//! `user` that owns it, and the `artifacts` that are kept from it.

use std::io;

use quorate_model::format::Since;
use quorate_model::workflow::{PATH_BYTES_MAX, PATH_ENTRIES_MAX, WorkspaceSpec};

use crate::diagnostic::Code;
use crate::document::Value;
use crate::input;
use crate::project::{DeclaredFile, Origin, layout};
use crate::report::Path;
use crate::section::{Fields, Item, Reader};
use crate::table::{Schema, Tag, keys, shape};
use crate::task_keys::TASK;

/// Maximum number of entries in `files`.
const FILES_MAX: usize = 1_000;

/// Maximum total size of the entries of one `path`. Every task stores a copy of the workflow's.
const SEARCH_PATH_BYTES_MAX: usize = 4_096;

/// Maximum number of artifact paths in a task.
const ARTIFACTS_MAX: usize = 100;

/// Maximum size of an artifact path.
const ARTIFACT_BYTES_MAX: usize = 512;

/// Maximum size of a user name, as in `LOGIN_NAME_MAX` without the terminator.
const USER_BYTES_MAX: usize = 255;

pub(crate) static PYTHON: Schema = Schema {
    what: "`python`",
    pointer: "/$defs/python",
    rules: shape! {
        /// A Python virtual environment. Each worker builds it once and reuses it.
        {"required": ["requirements"]}
    },
    keys: keys! {
        /// Requirements file for pip, or a pyproject.toml, whose uv.lock is used. The path is
        /// relative to the workflow file, and the file need not be listed in `files`.
        "requirements": {"$ref": "#/$defs/file_path", "examples": ["requirements.txt"]},
    },
    later: &[],
    hints: &[
        ("version", "the worker's `python3` is used; select a worker with `runs_on`"),
        ("packages", "list the packages in a file, and use `requirements: requirements.txt`"),
    ],
};

/// Reads `files`, and the settings that apply to every script of the workflow.
pub(crate) fn of_workflow<'n>(reader: &mut Reader<'n>, fields: &Fields<'n, '_>) -> WorkspaceSpec {
    if let Some(item) = fields.get("files") {
        files(reader, item);
    }
    settings(reader, fields, &WorkspaceSpec::default())
}

/// Reads the workspace of a task. Its inputs are added once all tasks are known. `keys` lists the
/// keys that apply to the task's kind.
pub(crate) fn of_task<'n>(
    reader: &mut Reader<'n>,
    fields: &Fields<'n, '_>,
    path: &Path<'_>,
    (index, keys): (usize, &[&str]),
    shared: &WorkspaceSpec,
) -> Option<Box<WorkspaceSpec>> {
    let applies = |key: &str| keys.contains(&key);
    if !TASK.tagged(Tag::Script).any(applies) {
        return None;
    }
    if let Some(item) = fields.get("inputs").filter(|_| applies("inputs")) {
        input::read(reader, item, index);
    }
    // At the top of the file, the keys were already read for the workflow.
    let all =
        if matches!(path, Path::Root) { shared.clone() } else { settings(reader, fields, shared) };
    let preload = fields.get("preload").filter(|_| applies("preload"));
    let workspace = WorkspaceSpec {
        requirements: all.requirements.filter(|_| applies("python")),
        workdir: all.workdir.filter(|_| applies("workdir")),
        path: if applies("path") { all.path } else { Vec::new() },
        user: all.user.filter(|_| applies("user")),
        preload: Since(preload.map(|item| crate::preload::read(reader, item)).unwrap_or_default()),
        ..all
    };
    (workspace != WorkspaceSpec::default()).then(|| Box::new(workspace))
}

/// Reads `python`, `workdir`, `user` and `path`. The entries of `path` go before the shared ones,
/// and the other keys replace the shared value.
fn settings<'n>(
    reader: &mut Reader<'n>,
    fields: &Fields<'n, '_>,
    shared: &WorkspaceSpec,
) -> WorkspaceSpec {
    let mut workspace = shared.clone();
    if let Some(item) = fields.get("python") {
        workspace.requirements = requirements(reader, item);
    }
    if let Some(item) = fields.get("workdir") {
        workspace.workdir = folder(reader, item).filter(|folder| folder != ".");
    }
    if let Some(item) = fields.get("user") {
        workspace.user = user(reader, item);
    }
    if let Some(item) = fields.get("path") {
        workspace.path = search_path(reader, item, &shared.path);
    }
    workspace
}

fn user<'n>(reader: &mut Reader<'n>, item: Item<'n, '_>) -> Option<String> {
    let name = literal(reader, item)?;
    let is_allowed = |c: char| c.is_ascii_alphanumeric() || "_-.@".contains(c);
    let is_number = name.bytes().all(|byte| byte.is_ascii_digit());
    if name.len() <= USER_BYTES_MAX && name.chars().all(is_allowed) && !is_number {
        return Some(name.to_owned());
    }
    let message = format!("{name:?} is not a user name");
    let help = "use the name of an account on the worker, such as `etl`, without a group";
    reader.report.error_with_help(Code::BadValue, item.node.place, &item.path, message, help);
    None
}

fn files<'n>(reader: &mut Reader<'n>, item: Item<'n, '_>) {
    if let Value::List(items) = &item.node.value
        && !(1..=FILES_MAX).contains(&items.len())
    {
        let message = format!("`files` must have 1 to {FILES_MAX} entries, not {}", items.len());
        let help = "name folders or globs, or use `files: .` for the whole folder";
        reader.report.error_with_help(Code::Limit, item.node.place, &item.path, message, help);
        return;
    }
    reader.one_or_more(item, "a path or a list of paths", |reader, item| {
        let Some(pattern) = declare(reader, item, Origin::Files) else { return };
        if pattern.starts_with('!') {
            reader.declared_files.pop();
            let message = format!("{pattern:?}: `files` does not support exclusions");
            let help = "list the files to leave out in `.quorateignore`";
            let place = item.node.place;
            reader.report.error_with_help(Code::BadValue, place, &item.path, message, help);
        }
    });
}

/// Reads a path in the project, and records that it belongs in the bundle.
pub(crate) fn declare<'n>(
    reader: &mut Reader<'n>,
    item: Item<'n, '_>,
    origin: Origin,
) -> Option<String> {
    let help = "use a path relative to the workflow file, with `..` only at its start";
    let pattern = climbing(reader, item, usize::MAX, "the project", help)?;
    if matches!(pattern.rsplit('/').next(), Some("." | "..")) && origin != Origin::Files {
        let message = format!("`{}` must name a file, not a folder", item.path.label());
        reader.bad_value(item, Code::BadValue, message);
        return None;
    }
    let (span, pointer) = (item.node.place.span, item.path.to_string());
    reader.declared_files.push(DeclaredFile { pattern: pattern.clone(), origin, span, pointer });
    Some(pattern)
}

/// Reports a project file that cannot be read.
pub(crate) fn unreadable(
    reader: &mut Reader<'_>,
    item: Item<'_, '_>,
    path: &str,
    error: &io::Error,
) {
    let (message, help) = if error.kind() == io::ErrorKind::NotFound {
        (format!("{path} is not in the project"), "the path is relative to the workflow file")
    } else if error.kind() == io::ErrorKind::FileTooLarge {
        let help = "list the file in `files`, and pass it to the database's client in a `run` task";
        (format!("could not read {path}: {error}"), help)
    } else {
        (format!("could not read {path}: {error}"), "it must be a text file in UTF-8")
    };
    reader.report.error_with_help(Code::BadValue, item.node.place, &item.path, message, help);
}

fn requirements<'n>(reader: &mut Reader<'n>, item: Item<'n, '_>) -> Option<String> {
    let help = "use `python: {requirements: requirements.txt}`";
    if !matches!(item.node.value, Value::Map(_)) {
        let message = "`python` must be a mapping".to_owned();
        let help = format!("{help} to install packages, and `run: python FILE` to run a script");
        reader.report.error_with_help(Code::WrongType, item.node.place, &item.path, message, help);
        return None;
    }
    let fields = reader.fields(item.node, &item.path, &PYTHON)?;
    let item = reader.need(&fields, "requirements", help)?;
    let path = declare(reader, item, Origin::Requirements)?;
    // Only its existence matters here. The installer accepts more encodings than UTF-8.
    if let Some(Err(error)) = reader.project_files.map(|files| files.read(&path))
        && error.kind() == io::ErrorKind::NotFound
    {
        unreadable(reader, item, &path, &error);
    }
    Some(path)
}

/// Reads `path` and appends the shared entries.
fn search_path<'n>(reader: &mut Reader<'n>, item: Item<'n, '_>, shared: &[String]) -> Vec<String> {
    let mut folders = Vec::new();
    reader.one_or_more(item, "a folder or a list of folders", |reader, item| {
        let Some(folder) = folder(reader, item) else { return };
        if folder.contains(':') {
            let message = format!("{folder:?} contains ':'");
            let help = format!("use a list: `path: [{}]`", folder.replace(':', ", "));
            let place = item.node.place;
            reader.report.error_with_help(Code::BadValue, place, &item.path, message, help);
        }
        folders.push(folder);
    });
    let bytes: usize = folders.iter().map(String::len).sum();
    folders.extend_from_slice(shared);
    let message = if folders.len() > PATH_ENTRIES_MAX {
        let count = folders.len();
        format!("`path` has {count} entries with the workflow's; the limit is {PATH_ENTRIES_MAX}")
    } else if bytes > SEARCH_PATH_BYTES_MAX {
        format!("`path` is {bytes} bytes; the limit is {SEARCH_PATH_BYTES_MAX}")
    } else {
        return folders;
    };
    reader.bad_value(item, Code::Limit, message);
    Vec::new()
}

/// Reads a folder on the worker: absolute, or relative to the directory of the attempt.
fn folder<'n>(reader: &mut Reader<'n>, item: Item<'n, '_>) -> Option<String> {
    let text = literal(reader, item)?;
    if text.contains('$') || text.starts_with('~') {
        let message = format!("{text:?} would be used literally: `$` and `~` are not expanded");
        let help = if text.contains("$PATH") || text.contains("${PATH}") {
            "remove `$PATH`; the folders in `path` are added in front of it"
        } else {
            "write the full path"
        };
        reader.report.error_with_help(Code::BadValue, item.node.place, &item.path, message, help);
        return None;
    }
    if text.starts_with('/') {
        return Some(text.to_owned());
    }
    let help = "list the folder in `files`, or use an absolute path";
    let height = layout::height(&reader.declared_files);
    climbing(reader, item, height, "the task's directory", help)
}

/// Reads a path that must stay inside `root`. Removes `./` and repeated or trailing slashes.
pub(crate) fn relative<'n>(
    reader: &mut Reader<'n>,
    item: Item<'n, '_>,
    root: &str,
    help: &str,
) -> Option<String> {
    climbing(reader, item, 0, root, help)
}

/// Like [`relative`], for a path that may start with up to `levels` times `..`.
fn climbing<'n>(
    reader: &mut Reader<'n>,
    item: Item<'n, '_>,
    levels: usize,
    root: &str,
    help: &str,
) -> Option<String> {
    let text = literal(reader, item)?;
    let parts: Vec<&str> = text.split('/').filter(|part| !matches!(*part, "" | ".")).collect();
    let up = parts.iter().take(levels).take_while(|part| **part == "..").count();
    if text.starts_with('/') || text.starts_with("~/") || parts[up..].contains(&"..") {
        let message = format!("{text:?} leaves {root}");
        reader.report.error_with_help(Code::BadValue, item.node.place, &item.path, message, help);
        return None;
    }
    Some(if parts.is_empty() { ".".to_owned() } else { parts.join("/") })
}

/// Reads a path that is not a template and not empty.
pub(crate) fn literal<'n>(reader: &mut Reader<'n>, item: Item<'n, '_>) -> Option<&'n str> {
    let text = reader.fixed(item)?;
    let label = item.path.label();
    let (code, message) = if text.is_empty() {
        (Code::BadValue, format!("`{label}` is empty"))
    } else if text.len() > PATH_BYTES_MAX {
        (Code::Limit, format!("`{label}` is {} bytes; the limit is {PATH_BYTES_MAX}", text.len()))
    } else if text.contains(char::is_control) {
        (Code::BadValue, format!("{text:?} contains a control character; write paths as a list"))
    } else {
        return Some(text);
    };
    reader.bad_value(item, code, message);
    None
}

/// Shortens `out/**` to `out`. Both take the whole folder.
pub(crate) fn whole_folder(path: &str) -> &str {
    path.strip_suffix("/**").filter(|folder| !folder.contains(['*', '?'])).unwrap_or(path)
}

/// Reads `artifacts`.
pub(crate) fn artifacts<'n>(reader: &mut Reader<'n>, item: Item<'n, '_>) -> Vec<String> {
    let mut paths = Vec::new();
    reader.one_or_more(item, "a path or a list of paths", |reader, item| {
        let Some(path) = reader.fixed(item) else { return };
        let trimmed = path.strip_suffix('/').unwrap_or(path);
        let inside = trimmed.split('/').all(|part| !matches!(part, "" | "." | ".."));
        if !inside || path.len() > ARTIFACT_BYTES_MAX {
            let message = format!(
                "{path:?} must be a path inside the task's working directory, such as \
                     out/a.csv, and at most {ARTIFACT_BYTES_MAX} bytes"
            );
            reader.bad_value(item, Code::BadValue, message);
        } else {
            // After a wildcard, the slash selects folders.
            let path = if path.contains(['*', '?']) { path } else { trimmed };
            paths.push(whole_folder(path).to_owned());
        }
    });
    if paths.len() > ARTIFACTS_MAX {
        let message = format!("too many artifacts ({}); the limit is {ARTIFACTS_MAX}", paths.len());
        reader.bad_value(item, Code::Limit, message);
    }
    paths
}
