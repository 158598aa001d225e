//! The bash code that starts a script as DolphinScheduler does: in a folder that holds only its own
//! resources, after its environment, and with a reader for its `setValue` markers.

use std::collections::{BTreeMap, BTreeSet};

use super::context::Context;
use super::environment::EVALUATE;
use super::task::Body;
use super::text::escape;
use crate::names;
use crate::output::shell_quote;
use crate::yaml::Map;

/// The folder of a task whose workflow ships files for other tasks.
const FOLDER: &str = ".task";

/// The output that says that a script printed a marker. Before 3.2.2, the declared values of the
/// `OUT` parameters apply only if it printed none.
pub(super) const ANY_MARKER: &str = "setValue";

/// From 3.2.1, a marker may start anywhere, and may span about a thousand lines. Bash needs
/// quadratic time to remove a pattern from a string, so only the marker itself is edited.
const ANYWHERE: &str = r#"  ((lines)) || [[ $line == *'{setValue('* ]] || continue
  text+=$line$'\n'
  while ((lines)) || [[ $text =~ \$\{setValue\((.*) || $text =~ \#\{setValue\((.*) ]]; do
    ((lines++)) || text=${BASH_REMATCH[1]}
    [[ $text == *')}'* ]] || { ((lines > 1024)) && break; continue 2; }
    pair=${text%%')}'*}; text=${text:${#pair}} lines=0
    pair=${pair//$'\r\n'/$'\n'}; keep "${pair//$'\r'/$'\n'}"
  done
  text= lines=0"#;

/// Returns code that copies all later output to the log, and stores the markers in it as outputs.
/// Returns `None` if the task has no outputs.
///
/// The reader is a background process, so the script keeps its exit code and its signals, and a
/// daemon that holds the pipe cannot keep the task running.
pub(super) fn output_reader(context: &Context<'_, '_>) -> Option<String> {
    let workflow = context.workflow;
    let keeps_empty = workflow.since(3, 2, 2);
    let value = if keeps_empty { "*" } else { "?*" };
    let outputs = context.outputs().into_iter().filter(|param| param.kind != "FILE");
    let arm = |name: &str| {
        format!("{}={value}) name={};; ", shell_quote(name), shell_quote(&names::identifier(name)))
    };
    let arms: String = outputs.map(|param| arm(&param.name)).collect();
    if arms.is_empty() {
        return None;
    }
    let search = if workflow.since(3, 2, 1) {
        ANYWHERE.to_owned()
    } else {
        // The marker must start the line, and a second `=` ends the value. Up to 3.1, a value with
        // a `)` is dropped.
        let rest = if workflow.since(3, 2, 0) { "" } else { " && $text != *')'*" };
        format!(
            "  [[ $line == [\\$#]'{{setValue('*')}}'* ]] || continue\n  \
             text=${{line:11}}; text=${{text%%')}}'*}}\n  \
             [[ $text =~ ^[^=]*=[^=]*{rest} ]] && keep \"$BASH_REMATCH\""
        )
    };
    let mark = format!("  echo {ANY_MARKER}=true\n");
    let mark = if keeps_empty { "" } else { &mark };
    Some(format!(
        "# Stores each setValue marker that the script prints as an output.\n\
         exec > >(trap '' INT TERM; LC_ALL=C text= lines=0\n\
         keep() {{\n{mark}  case $1 in {arms}*) return;; esac\n  \
         printf '%s<<)}}\\n%s\\n)}}\\n' \"$name\" \"${{1#*=}}\"\n\
         }} >> \"$QUORATE_OUTPUT\"\n\
         while IFS= read -r line || [[ $line ]]; do\n  printf '%s\\n' \"$line\"\n{search}\n\
         done) 2>&1\n"
    ))
}

/// The start of a script. The code is written once the files of all tasks are known.
#[derive(Debug, Default)]
pub(super) struct Launch {
    /// The interpreter, as shell text.
    pub(super) program: String,
    /// The shipped file that holds the script, if `run` does not.
    pub(super) file: Option<String>,
    /// The name of a copy of the script in the task's folder, where DolphinScheduler keeps it.
    pub(super) copy: Option<&'static str>,
    pub(super) reader: Option<String>,
    /// The code that comes before the environment, if that runs in the parent of the interpreter.
    pub(super) parent: Option<&'static str>,
    /// The paths of the task's resources.
    pub(super) resources: BTreeSet<String>,
    /// The script, with the defaults of its values.
    pub(super) outline: String,
    pub(super) is_shell: bool,
}

impl Launch {
    /// Sets `workdir`, `shell` and `run`. `shipped` has the paths of all files of the workflow.
    pub(super) fn write(&self, shipped: &BTreeSet<String>, body: &mut Body) {
        let has_folder = !shipped.is_subset(&self.resources);
        let mut code = if has_folder { self.moves() } else { String::new() };
        let shipped = |path: &String| format!("\"$QUORATE_PROJECT_DIR\"/{}", shell_quote(path));
        let mut path = self.file.as_ref().map_or_else(|| "\"$0\"".to_owned(), shipped);
        if let Some(name) = self.copy {
            code += &format!("cp {path} {name} || exit\n");
            path = format!("\"$PWD/{name}\"");
        }
        code.extend(self.reader.as_deref());
        let program = &self.program;
        code += &match self.parent {
            None => format!("exec {program} {path}"),
            Some(head) => {
                // The environment may replace PATH.
                let program = if program == "bash" { "\"$BASH\"" } else { program };
                let parent = format!("{head}{EVALUATE}\n{program} \"$0\"");
                let is_alone = code.is_empty() && self.file.is_none();
                if is_alone {
                    parent
                } else {
                    format!("exec bash -c {} {path}", shell_quote(&parent))
                }
            }
        };
        body.is_plain_bash = self.file.is_some() || code == "exec bash \"$0\"";
        let code = escape(&if code.contains('\n') { code + "\n" } else { code });
        let mut keys = Map::new();
        keys.set_nonempty("workdir", has_folder.then_some(FOLDER));
        if self.file.is_some() {
            body.keys.set("run", code);
        } else if !body.is_plain_bash {
            keys.set("shell", vec!["bash", "-c", &code]);
        }
        keys.extend(std::mem::take(&mut body.keys));
        body.keys = keys;
    }

    /// Code that moves the resources into the task's folder. Each attempt has its own copy of them.
    fn moves(&self) -> String {
        let mut by_folder = BTreeMap::<_, Vec<_>>::new();
        for path in &self.resources {
            let folder = path.rsplit_once('/').map_or("", |(folder, _)| folder);
            by_folder.entry(folder).or_default().push(shell_quote(&format!("../{path}")));
        }
        let line = |(folder, paths): (&str, Vec<String>)| {
            let to = shell_quote(&format!("./{folder}"));
            let create =
                if folder.is_empty() { String::new() } else { format!("mkdir -p {to} && ") };
            format!("{create}mv {} {to} || exit\n", paths.join(" "))
        };
        by_folder.into_iter().map(line).collect()
    }
}
