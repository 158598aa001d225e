//! Lets an inline Python script import the modules that its task was given.
//!
//! Python searches the folder of the script, which is not among the task's files. `PYTHONPATH`
//! would let a file such as `email.py` hide the standard library, also from every program that the
//! script starts. The folders therefore go between the standard library and installed packages.

use std::path::Path;

/// Takes the script and the folders as arguments, and runs the script as `__main__`.
const LOADER: &str = r#"def load():
    import sys
    main = globals()
    del main["load"], sys.argv[0]
    path = [folder for folder in sys.path if folder]
    at = [folder.endswith("-packages") for folder in path + ["-packages"]].index(True)
    sys.path[:] = path[:at] + sys.argv[1:] + path[at:]
    del sys.argv[1:]
    main["__file__"] = sys.argv[0]
    with open(sys.argv[0], "rb") as script:
        return script.read()
try:
    exec(compile(load(), __file__, "exec"))
except BaseException as error:
    error.__traceback__ = error.__traceback__.tb_next
    raise
"#;

/// If `argv` passes `script` to Python, makes the modules in `folders` importable.
pub(crate) fn allow_imports(argv: &mut Vec<String>, script: &Path, folders: &[&Path]) {
    let [program, options @ .., last] = &argv[..] else { return };
    let version = program.rsplit('/').next().and_then(|name| name.strip_prefix("python3"));
    let is_python = version.is_some_and(|it| it.chars().all(|c| c.is_ascii_digit() || c == '.'));
    let is_plain = options.iter().all(|option| ["-u", "-B", "-O"].contains(&option.as_str()));
    if !is_python || !is_plain || Path::new(last) != script {
        return;
    }
    argv.pop();
    argv.extend(["-c", LOADER].map(str::to_owned));
    let mut paths = [&[script], folders].concat();
    paths.dedup();
    argv.extend(paths.iter().map(|path| path.to_string_lossy().into_owned()));
}
