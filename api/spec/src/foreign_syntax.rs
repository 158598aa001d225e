//! Detects template syntax of other tools, such as `{{ ds }}` and `$[yyyyMMdd]`. Quorate does not
//! evaluate it, so without a warning the mistake would show up late or never.

use crate::diagnostic::{Code, Diagnostic};
use crate::document::{Node, Value};
use crate::report::Path;
use crate::section::{Item, Reader};
use crate::template::{AIRFLOW_WORDS, ROOTS};
use crate::warning::Warning;

/// Airflow names and what to write instead.
const AIRFLOW: [(&str, &str); 14] = [
    ("execution_date", "use `run.logical_time`"),
    ("logical_date", "use `run.logical_time`"),
    ("ts", "use `run.logical_time`"),
    ("yesterday_ds", "use `ds | add_days(-1)`"),
    ("prev_ds", "use `data_interval_start | date`"),
    ("tomorrow_ds", "use `ds | add_days(1)`"),
    ("next_ds", "use `data_interval_end | date`"),
    ("macros", "use filters: `ds | add_days(-1)`, `ds | date(\"yyyyMM\")`"),
    ("ti", "read task outputs with `tasks.ID.outputs.NAME`"),
    ("task_instance", "read task outputs with `tasks.ID.outputs.NAME`"),
    ("dag_run", "use `run.id` or `run.logical_time`; run parameters are under `params`"),
    ("dag", "use `workflow.name`"),
    ("var", "use `vars.NAME`"),
    ("conn", "use `secrets.NAME`"),
];

/// GitHub Actions names and what to write instead.
const GITHUB: [(&str, &str); 11] = [
    ("github", "use `run.id` or `workflow.name`; run parameters are under `params`"),
    ("matrix", "add `for_each: [a, b]` to the task and use `item`"),
    ("job", "check upstream results with `success()`, `failure()` or `tasks.ID.state`"),
    ("runner", "detect the platform in the script, for example with `uname -s`"),
    ("toJSON", "use `params | json`"),
    ("fromJSON", "use `tasks.ID.outputs.NAME | from_json`"),
    ("format", "use `\"%s.csv\" | format(params.day)`, or join strings with `~`"),
    ("contains", "use `\"a\" in params.text`"),
    ("startsWith", "use `params.text is startingwith(\"a\")`"),
    ("endsWith", "use `params.text is endingwith(\"a\")`"),
    ("null", "use `none`"),
];

/// The ways GitHub Actions steps write outputs.
const OUTPUTS: [(&str, &str); 3] = [
    ("$GITHUB_OUTPUT", "use `$QUORATE_OUTPUT`"),
    ("${GITHUB_OUTPUT}", "use `$QUORATE_OUTPUT`"),
    ("::set-output", "use `echo \"NAME=VALUE\" >> \"$QUORATE_OUTPUT\"`"),
];

/// DolphinScheduler's built-in variables and their equivalents.
const SYSTEM: [(&str, &str); 8] = [
    ("system.biz.date", "${{ ds | add_days(-1) | date(\"yyyyMMdd\") }}"),
    ("system.biz.curdate", "${{ ds_nodash }}"),
    ("system.datetime", "${{ run.logical_time | date(\"yyyyMMddHHmmss\") }}"),
    ("system.workflow.instance.id", "${{ run.id }}"),
    ("system.workflow.definition.name", "${{ workflow.name }}"),
    ("system.task.definition.name", "$QUORATE_TASK"),
    ("system.task.instance.id", "$QUORATE_IDEMPOTENCY_KEY"),
    ("system.task.execute.path", "$PWD"),
];

/// The hint for a template name from another tool.
pub(crate) fn equivalent(name: &str) -> Option<&'static str> {
    let mut names = AIRFLOW.iter().chain(&GITHUB);
    names.find(|(other, _)| *other == name).map(|(_, help)| *help)
}

/// Translates a `needs.*` or `steps.*` reference to its `tasks.*` equivalent.
pub(crate) fn of_task(fields: &[&str]) -> String {
    match fields {
        [id, "result" | "outcome" | "conclusion", ..] => {
            format!("tasks.{id}.state == \"succeeded\"")
        }
        _ => format!("tasks.{}", fields.join(".")),
    }
}

/// Reports a Kubernetes manifest with a single error, because all of its keys would be unknown.
pub(crate) fn is_manifest<'n>(reader: &mut Reader<'n>, root: &'n Node<'n>) -> bool {
    let Value::Map(entries) = &root.value else { return false };
    let Some((key, _)) = entries.iter().find(|(key, _)| key.text == "apiVersion") else {
        return false;
    };
    let message = "this is an Argo or Kubernetes manifest, not a Quorate workflow".to_owned();
    let help = "turn each template step into an entry of `tasks` with `id`, `needs` and `run`; \
         `quorate init NAME` creates a starter file";
    let path = Path::Key(&Path::Root, &key.text);
    reader.report.error_with_help(Code::UnknownKey, key.place, &path, message, help);
    true
}

/// The hint for syntax that has no direct translation here.
const TABLE: &str = "see `quorate help expressions` for the equivalents";

/// Warns about template syntax of other tools.
pub(crate) fn check<'n>(reader: &mut Reader<'n>, item: Item<'n, '_>, text: &'n str) {
    let mut found = Vec::new();
    if text.contains("{{") {
        found.extend(braces(text));
    }
    if text.contains("$[") {
        found.extend(
            between(text, "$[", "]").filter_map(|(_, whole, inner)| Some((whole, date(inner)?))),
        );
    }
    if text.contains("${s") {
        // An imported script keeps its markers, and its `shell` turns them into outputs.
        let is_read = *reader.reads_markers.get_or_init(|| reader.source.contains("'{setValue('"));
        found.extend(between(text, "${", "}").filter_map(|(_, whole, inner)| {
            Some((whole, variable(inner).or_else(|| output(inner).filter(|_| !is_read))?))
        }));
    }
    let is_whole = |mark: &str| {
        let is_part = |c: char| c.is_ascii_alphanumeric() || c == '_';
        text.match_indices(mark).any(|(at, _)| !text[at + mark.len()..].starts_with(is_part))
    };
    let outputs = OUTPUTS.iter().filter(|(mark, _)| is_whole(mark));
    found.extend(outputs.map(|(mark, help)| (*mark, (*help).to_owned())));
    for (whole, help) in found {
        let message = format!("`{whole}` is another tool's syntax and will not be evaluated");
        let found = Diagnostic::remark(Warning::ForeignSyntax, message);
        let span = reader.report.locate(item.node.place, whole);
        reader.report.add(found.with_help(help).at(span, item.path.to_string()));
    }
}

/// Finds an Airflow or DolphinScheduler placeholder in text where no template is allowed.
pub(crate) fn placeholder(text: &str) -> Option<&str> {
    let dates = between(text, "$[", "]").filter(|(_, _, inner)| date(inner).is_some());
    let variables = between(text, "${", "}").filter(|(_, _, inner)| variable(inner).is_some());
    let mut others = dates.chain(variables).map(|(_, whole, _)| whole);
    braces(text).first().map(|(whole, _)| *whole).or_else(|| others.next())
}

/// Finds `${name}` or `{{ name }}` with a name that the file declares.
pub(crate) fn named_placeholder<'t>(
    text: &'t str,
    is_declared: &dyn Fn(&str) -> bool,
) -> Option<&'t str> {
    let mut all = between(text, "${", "}").chain(between(text, "{{", "}}"));
    all.find(|(_, _, inner)| is_declared(inner.trim())).map(|(_, whole, _)| whole)
}

/// Finds single-line spans between two delimiters. Yields the offset and the span with and without
/// the delimiters. Scans the text once, however many delimiters it has.
fn between<'t>(
    text: &'t str,
    open: &'static str,
    close: &'static str,
) -> impl Iterator<Item = (usize, &'t str, &'t str)> {
    let mut from = 0;
    let all = std::iter::from_fn(move || {
        let opened = from + text[from..].find(open)? + open.len();
        let end = opened + text[opened..].find(close)?;
        // With several opening delimiters, use the last.
        let at = text[opened..end].rfind(open).map_or(opened - open.len(), |at| opened + at);
        from = end + close.len();
        Some((at, &text[at..from], &text[at + open.len()..end]))
    });
    all.filter(|(_, _, inner)| !inner.contains('\n'))
}

/// Finds `{{ ds }}` without the leading `$`, if the name is a known one.
fn braces(text: &str) -> Vec<(&str, String)> {
    let is_ours = |at: usize| text[..at].ends_with(['$', '{']);
    let found = between(text, "{{", "}}").filter(|(at, ..)| !is_ours(*at));
    let known = found.filter_map(|(_, whole, inner)| {
        let inner = inner.trim();
        let length = inner.find(|c: char| !c.is_ascii_alphanumeric() && c != '_');
        let (root, rest) = inner.split_at(length.unwrap_or(inner.len()));
        // Airflow's values cannot be called, but dbt has a function `var`.
        if rest.starts_with('(') {
            return None;
        }
        if let Some((_, help)) = AIRFLOW.iter().find(|(name, _)| *name == root) {
            return Some((whole, format!("{help}, inside `${{{{` and `}}}}`")));
        }
        let is_field = rest.starts_with(['.', '[']);
        // Go templates use the same words: `{{index .Tags 0}}`.
        let is_alone = ["", "|"].contains(&rest.trim_start().get(..1).unwrap_or_default());
        let is_known = AIRFLOW_WORDS.contains(&root)
            || ["item", "index"].contains(&root) && is_alone
            || ROOTS.contains(&root) && is_field;
        let canonical = match root {
            "inputs" | "workflow" if rest.starts_with(".parameters.") => {
                format!("params.{}", &rest[".parameters.".len()..])
            }
            "steps" | "tasks" if is_field => {
                format!("tasks{}", rest.replace(".parameters.", ".").replace(".result", ".stdout"))
            }
            _ if is_known => inner.to_owned(),
            _ => return None,
        };
        Some((whole, format!("use `${{{{ {canonical} }}}}`")))
    });
    known.collect()
}

/// Translates `$[yyyyMMdd-1]`, but not shell arithmetic such as `$[1+2]`.
fn date(inner: &str) -> Option<String> {
    let has_pattern = ["yyyy", "HHmm", "HH:mm"].iter().any(|part| inner.contains(part));
    if !has_pattern {
        return None;
    }
    let is_plain = |text: &str| !text.contains(['(', ')', '/', '*', ',']);
    let (pattern, days) = match inner.rfind(['+', '-']) {
        Some(at) if inner[at + 1..].parse::<u32>().is_ok() => {
            (&inner[..at], inner[at..].trim_start_matches('+'))
        }
        _ => (inner, ""),
    };
    if !is_plain(pattern) {
        return Some(TABLE.to_owned());
    }
    let moved = if days.is_empty() { String::new() } else { format!("| add_days({days}) ") };
    Some(format!("use `${{{{ run.logical_time {moved}| date(\"{pattern}\") }}}}`"))
}

/// `${system.biz.date}`.
fn variable(inner: &str) -> Option<String> {
    inner.strip_prefix("system.")?;
    let known = SYSTEM.iter().find(|(name, _)| *name == inner);
    Some(known.map_or_else(|| TABLE.to_owned(), |(_, canonical)| format!("use `{canonical}`")))
}

/// `${setValue(rows=7)}`.
fn output(inner: &str) -> Option<String> {
    let declared = inner.strip_prefix("setValue(")?.trim_end_matches(')');
    Some(format!("use `echo \"{declared}\" >> \"$QUORATE_OUTPUT\"`"))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn distinguishes_foreign_templates_from_shell_syntax() {
        let help = |text: &str| braces(text).into_iter().map(|(_, help)| help).collect::<Vec<_>>();
        let go = "{{.ID}} {{index .Tags 0}}";
        assert_eq!(
            help(&format!("a {{{{ ds }}}} ${{{{ ds }}}} {go} {{{{ state }}}}")),
            ["use `${{ ds }}`"]
        );
        assert_eq!(help("{{ item }} {{ {{ index | int }}").len(), 2);
        assert_eq!(help(&"{{".repeat(1 << 20)), Vec::<String>::new());
        assert_eq!(help("{{inputs.parameters.day}}"), ["use `${{ params.day }}`"]);
        assert_eq!(
            help("{{tasks.a.outputs.parameters.rows}}"),
            ["use `${{ tasks.a.outputs.rows }}`"]
        );
        assert_eq!(date("1+2"), None);
        let days = "use `${{ run.logical_time | add_days(-1) | date(\"yyyyMMdd\") }}`";
        assert_eq!(date("yyyyMMdd-1").as_deref(), Some(days));
        let plain = "use `${{ run.logical_time | date(\"yyyy-MM-dd\") }}`";
        assert_eq!(date("yyyy-MM-dd").as_deref(), Some(plain));
        assert_eq!(date("add_months(yyyyMMdd,-1)").as_deref(), Some(TABLE));
        assert_eq!(variable("HOME"), None);
        let declared = "use `echo \"rows=7\" >> \"$QUORATE_OUTPUT\"`";
        assert_eq!(output("setValue(rows=7)").as_deref(), Some(declared));
    }
}
