//! Lets an inline Python script import the modules that its task was given.
//!
//! Python searches the folder of the script, which is not among the task's files. `PYTHONPATH`
//! would let a file such as `email.py` hide the standard library, also from every program that the
//! script starts. The folders therefore go between the standard library and installed packages,
//! or last if the task prefers installed packages.

use std::path::{Path, PathBuf};

use quorate_runtime::protocol::project::Project;

/// Ends the name of a folder that Python searches last. The loaders below and `preload.py` look for
/// it. A script that adds the same folder to `sys.path` gets an entry of its own.
pub(super) const LAST: &str = "//";

/// Precedes a loader if the task prefers installed packages.
///
/// The end of `sys.path` is not late enough. A module there would still hide a namespace package,
/// an editable installation, and a folder that the script appends. A finder tries those first.
/// It warns about each shipped module that the other order would import. The loaders ask for those
/// warnings before the script starts, because a process that the script spawns has no finder.
const PREFER_INSTALLED: &str = r#"def prefer_installed():
    import os, sys
    del globals()["prefer_installed"]
    listed = os.environ.get("PYTHONPATH", "").split(":")
    last = [it for it in listed if it.endswith("//")]
    moved = {*map(os.path.abspath, last)} - {os.path.abspath(it) for it in listed if it not in last}
    sys.path[:] = [it for it in sys.path if it and it not in moved] + last
    from importlib.machinery import PathFinder
    warned = set()
    def names_in(folders):
        files = [file for it in folders if os.access(it, os.R_OK) for file in os.listdir(it)]
        return sorted(filter(str.isidentifier, {file.partition(".")[0] for file in files}))
    def warn(name, shipped, found):
        if not shipped.origin and not found.origin:
            own, other = [list(it.submodule_search_locations or ()) for it in (shipped, found)]
            other = [it for it in other if os.path.abspath(it) not in map(os.path.abspath, own)]
            for part in names_in(own) if other else ():
                specs = [PathFinder.find_spec(part, it) for it in (own, other)]
                if all(specs) and bool(specs[0].origin) == bool(specs[1].origin):
                    warn(name + "." + part, *specs)
        elif shipped.origin and found.origin != shipped.origin and name not in warned:
            warned.add(name)
            place = found.origin or next(iter(found.submodule_search_locations or ()), name)
            print("quorate: warning: `import %s` finds %s before the project's %s; to use the "
                  "project's, apply the workflow with `edition: 3` or rename the file"
                  % (name, place, shipped.origin), file=sys.__stderr__, flush=True)
    class InstalledFirst:
        @classmethod
        def warn_about_hidden_modules(cls):
            for name in names_in([it for it in sys.path if it.endswith("//")]):
                cls.find_spec(name)
        @classmethod
        def find_spec(cls, name, path=None, target=None):
            last = [it for it in sys.path if str(it).endswith("//")]
            shipped = path is None and PathFinder.find_spec(name, last)
            if not shipped:
                return None
            others = [it for it in sys.path if it not in last]
            for finder in sys.meta_path[sys.meta_path.index(cls) + 1:]:
                find = getattr(finder, "find_spec", None)
                found = find and find(name, others if finder is PathFinder else None, target)
                if not found:
                    continue
                at = [str(it).endswith("-packages") for it in others + ["-packages"]].index(True)
                early = PathFinder.find_spec(name, others[:at])
                if not (early and early.origin):
                    warn(name, shipped, found)
                # Python merges the parts of a namespace package, which has no origin.
                return found if found.origin or shipped.origin else None
    if PathFinder in sys.meta_path:
        sys.meta_path.insert(sys.meta_path.index(PathFinder), InstalledFirst)
prefer_installed()
"#;

/// Takes the script and the folders as arguments, and runs the script as `__main__`.
const LOADER: &str = r#"def load():
    import sys
    main = globals()
    del main["load"], sys.argv[0]
    path = [folder for folder in sys.path if folder]
    at = [folder.endswith("-packages") for folder in path + ["-packages"]].index(True)
    at = len(path) if sys.argv[-1].endswith("//") else at
    sys.path[:] = path[:at] + sys.argv[1:] + path[at:]
    del sys.argv[1:]
    for finder in sys.meta_path:
        if hasattr(finder, "warn_about_hidden_modules"):
            finder.warn_about_hidden_modules()
    main["__file__"] = sys.argv[0]
    with open(sys.argv[0], "rb") as script:
        return script.read()
try:
    exec(compile(load(), __file__, "exec"))
except BaseException as error:
    error.__traceback__ = error.__traceback__.tb_next
    raise
"#;

/// Returns the code for `python -c`: `loader`, and before it the project's import order.
pub(crate) fn with_import_order(project: &Project, loader: &str) -> String {
    [if *project.prefers_installed { PREFER_INSTALLED } else { "" }, loader].concat()
}

/// Whether a command has a loader that prefers installed packages.
pub(super) fn prefers_installed(argv: &[String]) -> bool {
    argv.iter().any(|argument| argument.starts_with(PREFER_INSTALLED))
}

/// Returns the folders with the task's modules, as a loader takes them. `root` holds the task's
/// files, and the task starts in `directory`.
pub(crate) fn module_folders(project: &Project, root: &Path, directory: &Path) -> Vec<String> {
    if !project.may_have_modules() {
        return Vec::new();
    }
    let mut folders = vec![directory.to_owned(), project.folder_in(root), root.to_owned()];
    folders.dedup();
    let end = if *project.prefers_installed { LAST } else { "" };
    let name = |folder: &Path| folder.components().collect::<PathBuf>().display().to_string();
    folders.iter().map(|folder| name(folder) + end).collect()
}

/// If `argv` passes `script` to Python, makes the modules in `folders` importable.
pub(crate) fn allow_imports(
    argv: &mut Vec<String>,
    script: &Path,
    project: &Project,
    folders: Vec<String>,
) {
    let [program, options @ .., last] = &argv[..] else { return };
    let version = program.rsplit('/').next().and_then(|name| name.strip_prefix("python3"));
    let is_python = version.is_some_and(|it| it.chars().all(|c| c.is_ascii_digit() || c == '.'));
    let is_plain = options.iter().all(|option| ["-u", "-B", "-O"].contains(&option.as_str()));
    if !is_python || !is_plain || Path::new(last) != script || folders.is_empty() {
        return;
    }
    let at = argv.len() - 1;
    argv.splice(at..at, ["-c".to_owned(), with_import_order(project, LOADER)]);
    argv.extend(folders);
}
