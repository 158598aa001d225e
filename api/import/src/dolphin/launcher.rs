//! The bash code that starts a script as DolphinScheduler does, and reads its `setValue` markers.

use super::context::Context;
use crate::names;
use crate::output::shell_quote;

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

/// Returns code that runs the script at `path`, a shell word, with `program`. With `copy`, it runs
/// a copy of that name in the working directory, where DolphinScheduler keeps the script beside its
/// resources.
pub(super) fn launch(
    context: &Context<'_, '_>,
    program: &str,
    path: &str,
    copy: Option<&str>,
) -> String {
    let start = match copy {
        Some(name) => format!("cp {path} {name} && exec {program} \"$PWD/{name}\""),
        None => format!("exec {program} {path}"),
    };
    let code = output_reader(context).unwrap_or_default() + &start;
    if code.contains('\n') { code + "\n" } else { code }
}
