//! Reads a task's script, environment variables and interpreter.

use std::collections::BTreeMap;

use quorate_expression::syntax::Tree;
use quorate_model::workflow::validate::ENV_BYTES_MAX;
use serde_json::json;

use crate::diagnostic::{Code, Diagnostic};
use crate::document::Value;
use crate::name;
use crate::project::Mention;
use crate::report::Path;
use crate::section::{Item, Reader};
use crate::template::Role;
use crate::warning::Warning;

/// The maximum script size that workers accept.
const SCRIPT_BYTES_MAX: usize = 1024 * 1024;

/// Maximum size of the interpreter command. Every task stores a copy of the default.
const SHELL_BYTES_MAX: usize = 1024;

/// Shebang interpreters that the default shell can replace.
const SHELLS: [&str; 3] = ["bash", "sh", "dash"];

impl<'n> Reader<'n> {
    /// Reads a script for a shell or another interpreter.
    pub(crate) fn script(&mut self, item: Item<'n, '_>, index: usize) -> &'n str {
        if let Value::List(_) = item.node.value {
            let message = format!("`{}` must be a string, not a list", item.path.label());
            let help = "write it as a shell command: `run: echo hello`";
            let place = item.node.place;
            self.report.error_with_help(Code::WrongType, place, &item.path, message, help);
            return "";
        }
        let text = self.text(item).unwrap_or("");
        if let Value::Scalar(scalar) = &item.node.value
            && scalar.text.trim().is_empty()
        {
            self.bad_value(item, Code::BadValue, "`run` is empty".to_owned());
        }
        if text.len() > SCRIPT_BYTES_MAX {
            let message = format!("`run` is {} bytes; the limit is {SCRIPT_BYTES_MAX}", text.len());
            self.bad_value(item, Code::Limit, message);
        }
        self.template(item, text, Role::Script(index));
        if let Some(mentions) = &mut self.mentions {
            let (place, pointer) = (item.node.place, item.path.to_string());
            mentions.push(Mention { task: index, script: text, place, pointer });
        }
        text
    }

    /// Warns if the shebang names another interpreter and `shell` is not set. Shebangs are ignored.
    pub(crate) fn check_first_line(&mut self, item: Item<'n, '_>, script: &str) {
        let Some(line) = script.lines().next().and_then(|line| line.strip_prefix("#!")) else {
            return;
        };
        let is_env = |word: &&str| word.ends_with("/env") || *word == "-S";
        let words: Vec<&str> = line.split_whitespace().skip_while(is_env).collect();
        let program = words.first().and_then(|path| path.rsplit('/').next()).unwrap_or("sh");
        if SHELLS.contains(&program) {
            return;
        }
        let message =
            format!("the shebang is ignored: this script runs in a shell, not in {program}");
        let found = Diagnostic::remark(Warning::IgnoredShebang, message);
        let span = self.report.locate(item.node.place, line);
        let found = found.with_help(format!("use `{}`", shell_of(&words)));
        self.report.add(found.at(span, item.path.to_string()));
    }

    /// The environment of a workflow or a task. Given the name and the value of a variable, `fix`
    /// suggests what to write instead of a `$NAME` in the value.
    pub(crate) fn env(
        &mut self,
        item: Item<'n, '_>,
        role: Role,
        fix: fn(&str, &str) -> String,
    ) -> BTreeMap<String, String> {
        let mut env = BTreeMap::new();
        let mut bytes = 0;
        for (key, node) in self.entries(item, "a mapping of names to values").unwrap_or_default() {
            let path = Path::Key(&item.path, &key.text);
            self.name(name::variable(&key.text), key.place, &path);
            let item = Item { node, key: Some(key), path };
            let text = match &node.value {
                Value::Scalar(scalar) if scalar.is_null() => "",
                Value::Scalar(_) | Value::List(_) | Value::Map(_) => self.text(item).unwrap_or(""),
            };
            self.template(item, text, role);
            // The worker runs the value of this variable as a script.
            if let Some(reference) = shell_reference(text).filter(|_| key.text != "YARN_SETUP") {
                let message = format!("`{reference}` is not expanded: `env` values are literal");
                let found = Diagnostic::remark(Warning::LiteralEnvVariable, message);
                let span = self.report.locate(node.place, reference);
                self.report.add(found.with_help(fix(&key.text, text)).at(span, path.to_string()));
            }
            bytes += key.text.len() + text.len();
            env.insert(key.text.clone().into_owned(), text.to_owned());
        }
        if bytes > ENV_BYTES_MAX {
            let message = format!("`env` is {bytes} bytes; the limit is {ENV_BYTES_MAX}");
            self.bad_value(item, Code::Limit, message);
        }
        env
    }

    /// Reads the interpreter: a program name, a path, or a command as a list of arguments.
    pub(crate) fn shell(&mut self, item: Item<'n, '_>, role: Role) -> serde_json::Value {
        let mut words = Vec::new();
        self.one_or_more(item, "a program or a list of arguments", |reader, item| {
            let Some(word) = reader.text(item) else { return };
            reader.template(item, word, role);
            words.push(word);
        });
        let bytes: usize = words.iter().map(|word| word.len()).sum();
        if bytes > SHELL_BYTES_MAX {
            let message = format!("`shell` is {bytes} bytes; the limit is {SHELL_BYTES_MAX}");
            self.bad_value(item, Code::Limit, message);
        } else if words.first().is_none_or(|program| program.is_empty()) {
            self.bad_value(item, Code::BadValue, "`shell` must name a program".to_owned());
        }
        if let Value::List(_) = item.node.value {
            let last = words.last().filter(|word| word.starts_with('-') && !word.starts_with("--"));
            if let Some(flag) = last.filter(|flag| flag.ends_with('c')) {
                let message =
                    format!("remove `{flag}`: the script is passed as a file, not as a string");
                self.bad_value(item, Code::BadValue, message);
            }
            return json!(words);
        }
        let program = words.pop().unwrap_or_default();
        let is_program = program.starts_with('/') || !program.contains('/');
        if !is_program || program.contains(char::is_whitespace) {
            let message = format!("{program:?} is not a program name or an absolute path");
            let help = match before_file(program)[..] {
                [only] if only == program => {
                    "use only the program's name, or a path that starts with /".to_owned()
                }
                ref words => {
                    format!("use `{}`; the script file is appended to it", shell_of(words))
                }
            };
            let place = item.node.place;
            self.report.error_with_help(Code::BadValue, place, &item.path, message, help);
        }
        json!(program)
    }
}

/// Finds the first `$NAME` or `${name}` outside templates. A lower-case `$name` is left alone,
/// because it is common in password hashes and query languages. So is a value with a line break,
/// which is a script or a file for a program that reads the `$` itself.
fn shell_reference(text: &str) -> Option<&str> {
    if text.contains('\n') {
        return None;
    }
    let word = |text: &str| {
        let length = text.find(|c: char| !c.is_ascii_alphanumeric() && c != '_');
        let is_name = text.starts_with(|c: char| c.is_ascii_alphabetic() || c == '_');
        is_name.then(|| length.unwrap_or(text.len()))
    };
    let tree = Tree::of_template(text).ok()?;
    let mut signs =
        tree.literals().flat_map(|(from, it)| it.match_indices('$').map(move |(at, _)| from + at));
    signs.find_map(|at| {
        let rest = &text[at + 1..];
        let length = match rest.strip_prefix('{') {
            Some(inner) => {
                let length = word(inner)?;
                let after = &inner[length..];
                let end = if after.starts_with(":-") { after.find('}')? } else { 0 };
                after[end..].starts_with('}').then_some(length + end + "{}".len())?
            }
            // Inside a word, as in a password hash or `V$SESSION`, it is an ordinary character.
            None if text[..at].ends_with(char::is_alphanumeric) => return None,
            None => word(rest).filter(|&end| !rest[..end].contains(char::is_lowercase))?,
        };
        Some(&text[at..=at + length])
    })
}

/// Converts an interpreter command to arguments that take a script file. Removes the `{0}`
/// placeholder and the `-c` flag that other tools use.
fn before_file(command: &str) -> Vec<&str> {
    let are_flags = |word: &str| {
        word.strip_prefix('-').is_some_and(|rest| rest.bytes().all(|b| b.is_ascii_lowercase()))
    };
    let words = command.split_whitespace();
    let words = words.map(|word| if are_flags(word) { word.trim_end_matches('c') } else { word });
    words.filter(|word| !matches!(*word, "-" | "{0}")).collect()
}

/// Formats the `shell` key for a program and its arguments.
fn shell_of(words: &[&str]) -> String {
    match words {
        [program] => format!("shell: {program}"),
        _ => format!("shell: [{}]", words.join(", ")),
    }
}
