//! `SHELL`, `PYTHON` and `REMOTESHELL` tasks, and their `setValue` outputs.

use super::catalog::locals;
use super::context::Context;
use super::environment::{EVALUATE, IN_TASK};
use super::fields::Fields;
use super::launcher::{Launch, output_reader};
use super::model::Param;
use super::shell;
use super::task::{Body, Converted};
use super::text::{self, Part, Text, Token};
use crate::names;
use crate::output::shell_quote;
use crate::yaml::Map;

/// Runs the Python file in `sys.argv[1]`, with secrets in place of `<<secret NAME>>`. It fills the
/// parsed strings, so that a quote or a backslash in a secret is not read as code.
const PYTHON_WITH_SECRETS: &str = r#"
def load():
    import ast, os, re, sys
    sys.argv.pop(0)
    fill = lambda text: re.sub(r"<<secret (\w+)>>", lambda m: os.environ[m.group(1)], text)
    tree = ast.parse(open(sys.argv[0], "rb").read())
    for node in ast.walk(tree):
        for key, value in ast.iter_fields(node):
            if isinstance(value, (str, type(u""))): setattr(node, key, fill(value))
            elif isinstance(value, bytes): setattr(node, key, os.fsencode(fill(os.fsdecode(value))))
    globals()["__file__"] = sys.argv[0]
    return compile(tree, sys.argv[0], "exec")
exec(load())"#;

/// The ways in which a script finds its own folder.
const OWN_PATH: [&str; 6] = ["$0", "${0", "BASH_SOURCE", "__file__", "argv[0]", "sys.path"];

pub(super) fn shell(context: &mut Context<'_, '_>, params: &Fields) -> Converted {
    context.resources(params)?;
    let source = params.text("rawScript");
    if context.workflow.since(3, 2, 0) {
        return command(context, &source);
    }
    // Up to 3.1, the script is a file of its own, which the shell of the environment starts.
    let source = unix_lines(&source)?;
    let first = source.lines().next().and_then(|line| line.strip_prefix("#!"));
    let words = first.unwrap_or("bash").split_whitespace();
    let mut program = words.map(shell_quote).collect::<Vec<_>>().join(" ");
    if matches!(&*program, "" | "/bin/bash" | "/usr/bin/env bash") {
        "bash".clone_into(&mut program);
    }
    let mut body = Body::default();
    let is_shell = program.split([' ', '/']).any(|word| matches!(word, "sh" | "bash"));
    let script =
        if is_shell { shell::fill(context, &source, &mut body)? } else { context.expand(&source) };
    let launch =
        Launch { program, is_shell, parent: parent(context, &source), ..Launch::default() };
    Ok(start(context, launch, (&script, "sh"), body))
}

/// Converts code that DolphinScheduler appends to a header and to the environment, and runs with
/// `bash` and no options.
pub(super) fn command(context: &mut Context<'_, '_>, source: &str) -> Converted {
    let mut source = unix_lines(source)?;
    if context.environment_source().is_some() {
        source.insert_str(0, &format!("BASEDIR=$PWD; {EVALUATE}\n"));
    } else if source.contains("BASEDIR") || !context.scope.resources.is_empty() {
        source.insert_str(0, "BASEDIR=$PWD\n");
    }
    let mut body = Body::default();
    let script = shell::fill(context, &source, &mut body)?;
    let launch = Launch { program: "bash".to_owned(), is_shell: true, ..Launch::default() };
    Ok(start(context, launch, (&script, "sh"), body))
}

/// The value of [`Launch::parent`] for a script that is a file of its own.
fn parent(context: &Context<'_, '_>, source: &str) -> Option<&'static str> {
    context.environment_source().is_some().then_some(
        if source.contains("${system.task.execute.path}") {
            "export param_directory=$PWD; BASEDIR=$PWD; "
        } else {
            "BASEDIR=$PWD; "
        },
    )
}

fn unix_lines(source: &str) -> Result<String, String> {
    if source.trim().is_empty() {
        return Err("its script is empty".to_owned());
    }
    Ok(source.replace("\r\n", "\n"))
}

/// Completes the launch of a script, and adds it to `body`.
fn start(
    context: &mut Context<'_, '_>,
    mut launch: Launch,
    (script, extension): (&Text, &str),
    mut body: Body,
) -> Body {
    launch.outline = context.with_defaults(script);
    let environment = context.environment_scripts().unwrap_or_default();
    let finds_folder = |code: &str| OWN_PATH.iter().any(|word| code.contains(word));
    // Python searches the script's folder for modules, and a sourced resource may read `$0`.
    let needs_copy = extension == "py"
        || finds_folder(&launch.outline)
        || finds_folder(&environment)
        || !context.scope.resources.is_empty();
    launch.copy = needs_copy.then_some(if extension == "py" { ".task.py" } else { ".task.sh" });
    launch.file = context.script_file(script, extension);
    launch.reader = output_reader(context);
    launch.resources.clone_from(&context.scope.resources);
    body.keys.set("run", block(script));
    body.env.set_nonempty(IN_TASK, context.environment_source());
    Body { launch: Some(launch), ..body }
}

pub(super) fn python(context: &mut Context<'_, '_>, params: &Fields) -> Converted {
    let mut source = unix_lines(&params.text("rawScript"))?;
    let variable = if context.workflow.since(3, 2, 0) { "PYTHON_LAUNCHER" } else { "PYTHON_HOME" };
    let is_print = |line: &str| {
        let argument = line.trim_start().strip_prefix("print ");
        argument.is_some_and(|argument| !argument.trim_start().starts_with('('))
    };
    if source.lines().any(is_print) {
        context.needs_work(format!("the script looks like Python 2; check that {variable} is set"));
    }
    // DolphinScheduler's own declaration overrides the script's, and Python 2 needs one.
    if !source.is_ascii() || source.lines().take(2).any(|line| line.contains("coding")) {
        source.insert_str(0, "# coding: utf-8\n");
    }
    context.needs_program("python3");
    context.resources(params)?;
    let mut body = Body::default();
    let script = python_text(context, &source, &mut body.secrets);
    let mut program = format!("${{{variable}:-python3}}");
    if !body.secrets.is_empty() {
        program = format!("{program} -c {}", shell_quote(PYTHON_WITH_SECRETS));
    }
    let launch = Launch { program, parent: parent(context, ""), ..Launch::default() };
    Ok(start(context, launch, (&script, "py"), body))
}

/// Expands a Python script. Outside a string or a comment, `password=name` is only a variable.
fn python_text(context: &mut Context<'_, '_>, source: &str, secrets: &mut Vec<String>) -> Text {
    context.report_unclosed(source);
    for marker in text::markers(source) {
        text::names(&source[marker]).iter().for_each(|name| report_late(context, name));
    }
    let (mut script, mut closer) = (Text::default(), None);
    for token in text::tokens(source) {
        let piece = match (token, closer) {
            (Token::Password(_), Some("\n")) => Text::literal("***"),
            (Token::Password(_), None) | (_, Some("\n")) => Text::literal(&token.source()),
            _ => context.expand_token(token),
        };
        for part in piece.parts {
            match &part {
                Part::Literal(code) => closer = python_closer(code, closer),
                Part::Value(_) => {}
                Part::Secret(name) => {
                    let mark = format!("<<secret {name}>>");
                    let code = if closer.is_some() { mark } else { format!("eval(\"{mark}\")") };
                    script.push_str(&code);
                    secrets.push(name.clone());
                    continue;
                }
            }
            script.push(part);
        }
    }
    script
}

/// Reports a name in a `setValue` marker that may have another value in the task that reads it.
pub(super) fn report_late(context: &mut Context<'_, '_>, name: &str) {
    let mut all = context.workflow.tasks.iter().flat_map(locals);
    if all.any(|param| param.name == name) {
        context.changed(format!(
            "`${{{name}}}` in `setValue` is replaced here; DolphinScheduler replaces it in the task \
             that reads the output"
        ));
    }
}

/// Replaces the passwords of a resource with `***`. In Python code, only a string or a comment can
/// hold one.
pub(super) fn redact_resource(path: &str, content: &str) -> String {
    if !path.ends_with(".py") {
        return text::redact(content);
    }
    let (mut redacted, mut closer) = (String::new(), None);
    for token in text::tokens(content) {
        let is_hidden = matches!(token, Token::Password(_)) && closer.is_some();
        let code = if is_hidden { "***".to_owned() } else { token.source() };
        closer = python_closer(&code, closer);
        redacted.push_str(&code);
    }
    redacted
}

/// The text that closes the string or comment that is open after `code`.
pub(super) fn python_closer(code: &str, mut closer: Option<&'static str>) -> Option<&'static str> {
    let mut rest = code.as_bytes();
    while let Some(&first) = rest.first() {
        let starts = |mark: &&str| rest.starts_with(mark.as_bytes());
        let mut length = 1;
        match closer {
            Some(open) if starts(&open) => (closer, length) = (None, open.len()),
            Some(open) if first == b'\\' && open != "\n" => length = 2,
            Some(_) => {}
            None if first == b'#' => closer = Some("\n"),
            None => {
                closer = ["'''", "\"\"\"", "'", "\""].into_iter().find(starts);
                length = closer.map_or(1, str::len);
            }
        }
        rest = rest.get(length..).unwrap_or_default();
    }
    closer
}

pub(super) fn remote(context: &mut Context<'_, '_>, params: &Fields) -> Converted {
    params.ignore(&["type"]);
    let source = context.data_source(params, "datasource", "SSH")?;
    let mut body = Body::default();
    let own = shell::fill(context, &unix_lines(&params.text("rawScript"))?, &mut body)?;
    let mut script = Text::literal("set +euo pipefail\n");
    if let Some(reader) = output_reader(context) {
        // In a subshell, a `wait` does not wait for the reader.
        script.push_str(&format!("{reader}(\n"));
        script.append(own);
        script.push_str("\n)");
    } else {
        script.append(own);
    }
    let key = context.source_secret(&source, "KEY", "a private SSH key");
    let known_hosts = context.source_variable(&source, "known_hosts", "known_hosts line");
    let ssh = Map::new()
        .with("host", context.source_variable(&source, "host", "host name").template())
        .with("user", context.source_variable(&source, "user", "user name").template())
        .with("key", Text::secret(key).template())
        .with("known_hosts", known_hosts.template())
        .with("run", block(&script));
    context.needs_program("ssh");
    context.changed(
        "the task logs in with a key on port 22 and verifies the host; passwords are not supported",
    );
    body.keys.set("ssh", ssh);
    Ok(body)
}

/// Reports outputs that a remote program sets in DolphinScheduler's way.
pub(super) fn report_unseen(context: &mut Context<'_, '_>, outputs: &[Param]) {
    for Param { name, .. } in outputs {
        let new = names::identifier(name);
        context.needs_work(format!(
            "to set `{name}`, print `::output {new}=VALUE` instead of `setValue`"
        ));
    }
}

/// A script as a template, with a final line break if it has several lines.
pub(super) fn block(script: &Text) -> String {
    let template = script.template();
    let template = template.trim_matches('\n');
    if template.contains('\n') { format!("{template}\n") } else { template.to_owned() }
}

#[cfg(test)]
mod tests {
    #[test]
    fn python_resource_loses_its_passwords_and_keeps_its_code() {
        let code = "def f(word):\n    token = word\n    g(password=None, secret='hunter2')\n";
        assert_eq!(super::redact_resource("a.py", code), code.replace("hunter2", "***"));
    }
}
