//! Warns about script injection: values that are interpolated into a script and could run as code.

use std::collections::{BTreeMap, BTreeSet};

use quorate_expression::is_template;
use quorate_expression::syntax::{Kind, Node, Tree};
use quorate_model::Name;
use quorate_model::workflow::{Action, Definition, Param, ParamKind, TaskDefinition};
use serde_json::Value;

use crate::diagnostic::Diagnostic;
use crate::exposure::{Exposure, strings_at};
use crate::name;
use crate::reference::{Reference, Root, references_in};
use crate::section::Reader;
use crate::template::{Scope, Template};
use crate::warning::Warning;

/// How a script protects its values. Reading this once keeps the check of a long script linear.
#[derive(Debug)]
pub(crate) struct Quoting {
    is_shell: bool,
    /// The references that reach the script unprotected.
    open: BTreeSet<Reference>,
}

impl Quoting {
    /// Also trusts a value that is converted to a number, in a script of any language.
    fn of(task: Option<&TaskDefinition>, script: &Tree<'_>) -> Self {
        let is_number = |node: &Node<'_>| {
            matches!(node.kind, Kind::Filter("int" | "float" | "length"))
                && node.operands.len() == 1
        };
        let is_shell = is_given_to_a_shell(task);
        let open = unquoted(script, is_shell).into_iter().filter(|node| !is_number(node));
        Self { is_shell, open: references_in(open.flat_map(Node::paths)) }
    }
}

/// The expressions that `shell_quote` does not protect.
fn unquoted<'s, 't>(script: &'s Tree<'t>, is_shell: bool) -> Vec<&'s Node<'t>> {
    if is_shell { script.unquoted() } else { script.roots().collect() }
}

/// Whether a parameter's type or list of values leaves no room for code.
fn is_constrained(params: &BTreeMap<Name, Param>, reference: &Reference) -> bool {
    let name = reference.fields.first().filter(|_| reference.root == "params");
    name.and_then(|name| params.get(name.as_str())).is_some_and(|param| match param.kind {
        ParamKind::Int | ParamKind::Float | ParamKind::Bool | ParamKind::Date => true,
        ParamKind::String => !param.rules.choices.is_empty(),
        ParamKind::Datetime | ParamKind::List | ParamKind::Map | ParamKind::Secret => false,
    })
}

/// Warns about an untrusted value in a script, unless it is shell-quoted.
pub(crate) fn check(
    reader: &mut Reader<'_>,
    scope: &Scope<'_>,
    template: &Template<'_>,
    reference: &Reference,
    task: usize,
) {
    let task = scope.tasks.get(task);
    if !can_inject(scope.params, reference) && !is_open_item(task, &reference.root) {
        return;
    }
    let quoting = template.quoting.get_or_init(|| Quoting::of(task, &template.parts.tree));
    if !quoting.open.contains(reference) || is_constrained(scope.params, reference) {
        return;
    }
    let (text, is_shell) = (&reference.text, quoting.is_shell);
    let field = reference.fields.last().map_or("value", String::as_str);
    let variable = name::variable_for(field);
    let message =
        format!("the value of `{text}` is inserted into the script and could run as code");
    let help = match (reference.root == "env", is_shell) {
        (true, true) => format!("use \"${field}\""),
        (true, false) => format!("read {field} from the environment"),
        (false, true) => format!(
            "pass it through `env: {{{variable}: ...}}` and use \"${variable}\", or write \
                 `{text} | shell_quote` outside quotes"
        ),
        (false, false) => format!(
            "pass it through `env: {{{variable}: ...}}` and read {variable} from the environment"
        ),
    };
    let found = Diagnostic::remark(Warning::ScriptInjection, message);
    template.report(reader, found.with_help(help), text);
}

/// Describes the first unquoted outside value in the scripts of a compiled workflow, of any type.
#[must_use]
pub fn pasted_value(definition: &Definition) -> Option<String> {
    definition.tasks.iter().find_map(|task| {
        let Action::Work { kind, params } = &task.action else { return None };
        let params = params.value();
        let paths = Exposure::of(kind.as_str()).scripts.iter();
        let scripts =
            paths.flat_map(|path| strings_at(&params, path)).chain(inline_script(&params));
        let mut scripts = scripts.filter(|script| is_template(script));
        scripts.find_map(|script| pasted_into(definition, task, script))
    })
}

fn pasted_into(definition: &Definition, task: &TaskDefinition, script: &str) -> Option<String> {
    let script = Tree::of_template(script).ok()?;
    let open = unquoted(&script, is_given_to_a_shell(Some(task)));
    let found = references_in(open.into_iter().flat_map(Node::paths))
        .into_iter()
        .find(|one| can_inject(&definition.params, one) || is_open_item(Some(task), &one.root))?;
    Some(format!("the value of `{}` is inserted into the script of {}", found.text, task.id))
}

/// Returns the script of a container's command such as `[sh, -c, SCRIPT]`.
fn inline_script(params: &Value) -> Option<&str> {
    let lists = ["entrypoint", "command", "args"].into_iter();
    let mut words = lists.filter_map(|key| params[key].as_array()).flatten().map(Value::as_str);
    words.next()?.filter(|program| program.ends_with("sh"))?;
    words.find(|word| word.is_some_and(|word| word.starts_with('-') && word.ends_with('c')))?;
    words.next()?
}

/// Whether a shell runs the task's script, rather than Python or another interpreter.
fn is_given_to_a_shell(task: Option<&TaskDefinition>) -> bool {
    const SHELLS: [&str; 6] = ["sh", "bash", "dash", "ash", "ksh", "zsh"];
    let Some(Action::Work { params, .. }) = task.map(|task| &task.action) else {
        return true;
    };
    let is_shell = |word: &Value| {
        word.as_str()
            .is_some_and(|path| path.rsplit('/').next().is_some_and(|name| SHELLS.contains(&name)))
    };
    match params.value().get("shell") {
        None | Some(Value::Null) => true,
        // The shell may be started through another program, such as `env`.
        Some(Value::Array(words)) => words.iter().any(is_shell),
        Some(program) => is_shell(program),
    }
}

/// Whether `root` names a `for_each` item whose value comes from a template.
fn is_open_item(task: Option<&TaskDefinition>, root: &str) -> bool {
    let each = task.and_then(|task| task.for_each.as_ref());
    each.is_some_and(|each| root == each.name.as_str() && is_template(each.items.as_str()))
}

/// Whether the value is controlled from outside the file. A secret's name is a safe identifier.
fn can_inject(params: &BTreeMap<Name, Param>, reference: &Reference) -> bool {
    let param = reference.fields.first().filter(|_| reference.root == "params");
    let param = param.and_then(|name| params.get(name.as_str()));
    if param.is_some_and(|param| param.kind == ParamKind::Secret) {
        return false;
    }
    let is_state = reference.fields.get(1).is_some_and(|field| field != "outputs");
    match Root::find(&reference.root) {
        Some(Root::Vars) => true,
        Some(Root::Env | Root::Params | Root::Tasks) => !is_state,
        Some(Root::Workflow) => reference.fields.first().is_some_and(|field| field == "labels"),
        Some(Root::Run | Root::Secrets) => false,
        None => quorate_model::CURSOR_NAMES.contains(&reference.root.as_str()),
    }
}

#[cfg(test)]
mod tests {
    use crate::diagnostic::Code;

    #[test]
    fn value_is_safe_only_if_each_use_is_quoted() {
        for (rest, is_safe) in [
            ("", true),
            ("# prints params.a", true),
            ("${% set b = params.a | shell_quote %}", false),
            ("${{ (params['a'] | shell_quote) }} ${{ (params.a) | length }}", true),
            ("${{ params.a }}", false),
            ("${{ params.a[1:] }}", false),
            ("${{ params['a'] }}", false),
            ("\"${{ params.a | shell_quote }}\"", false),
            ("${% set b = params['a'] %}${{ b }}", false),
        ] {
            let script = format!("echo ${{{{ params.a | shell_quote }}}} {rest}");
            let text = format!("params: {{a: x}}\ntasks:\n  - id: t\n    run: |\n      {script}\n");
            let warnings = crate::parse(&text, Some("w")).unwrap().warnings;
            let warns = warnings.iter().any(|found| found.code == Code::ScriptInjection);
            assert_eq!(warns, !is_safe, "{script}");
        }
    }
}
