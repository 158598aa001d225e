//! `preload`: the Python modules that are imported before a script runs.

use serde_json::Value;

use crate::diagnostic::Code;
use crate::section::{Item, Reader};

const MODULES_MAX: usize = 32;
const NAME_BYTES_MAX: usize = 256;

/// Returns whether a command is a Python interpreter with no options but `-u`, `-B` and `-O`.
#[must_use]
pub fn is_plain_python(command: &[String]) -> bool {
    let [program, options @ ..] = command else { return false };
    let version = program.rsplit('/').next().and_then(|name| name.strip_prefix("python"));
    version.is_some_and(|it| it.chars().all(|c| c.is_ascii_digit() || c == '.'))
        && options.iter().all(|option| ["-u", "-B", "-O"].contains(&option.as_str()))
}

/// Reads the names of the modules.
pub(crate) fn read<'n>(reader: &mut Reader<'n>, item: Item<'n, '_>) -> Vec<String> {
    let mut modules = Vec::new();
    reader.one_or_more(item, "a module or a list of modules", |reader, item| {
        let Some(name) = crate::workspace::literal(reader, item) else { return };
        if name.len() <= NAME_BYTES_MAX && name.split('.').all(is_identifier) {
            modules.push(name.to_owned());
            return;
        }
        let message = format!("{name:?} is not the name of a Python module");
        let help = "use the name that follows `import`, such as `sklearn.svm`, of up to 256 bytes";
        reader.report.error_with_help(Code::BadValue, item.node.place, &item.path, message, help);
    });
    if modules.len() > MODULES_MAX {
        let message =
            format!("`preload` has {} modules; the limit is {MODULES_MAX}", modules.len());
        reader.bad_value(item, Code::Limit, message);
    }
    modules
}

fn is_identifier(word: &str) -> bool {
    word.starts_with(|c: char| !c.is_ascii_digit())
        && word.chars().all(|c| c.is_ascii_alphanumeric() || c == '_')
}

/// Returns the program and the arguments of a `shell`.
pub(crate) fn words_of(shell: &Value) -> Vec<String> {
    let words = shell.as_array().map_or_else(|| std::slice::from_ref(shell), Vec::as_slice);
    words.iter().filter_map(Value::as_str).map(str::to_owned).collect()
}

/// Reports `preload` on a script that Python does not run. The worker checks an expression.
pub(crate) fn check_shell(reader: &mut Reader<'_>, item: Item<'_, '_>, shell: &Value) {
    let words = words_of(shell);
    if !is_plain_python(&words) && !words.iter().any(|it| quorate_expression::is_template(it)) {
        let message = "`preload` only applies to a Python script".to_owned();
        let help = "set `shell: python`, or name an interpreter with no options but -u, -B and -O";
        reader.report.error_with_help(Code::Conflict, item.node.place, &item.path, message, help);
    }
}
