//! Checks the references in templates at compile time, so that they do not fail during a run.

mod output;

use std::cell::OnceCell;
use std::collections::BTreeMap;
use std::sync::LazyLock;

use quorate_expression::syntax::Kind;
use quorate_expression::{FILTERS, SyntaxError, is_template};
use quorate_model::workflow::{Hook, Param, ParamKind, TaskDefinition};
use quorate_model::{CURSOR_NAMES, Name};

use self::output::check_output;
use crate::ancestors::Ancestors;
use crate::diagnostic::{Code, Diagnostic, Span};
use crate::document::{Node, Place, Style, Value};
use crate::kind::expectation;
use crate::needs::Positions;
use crate::parts::{ParseError, Parts};
use crate::reference::{Reference, Root, references_in};
use crate::section::{Item, Reader};
use crate::warning::Warning;
use crate::{condition, date_formats, foreign_syntax, injection, name, nested, secret, state};

/// The top-level names that a template can use in this release.
pub(crate) static ROOTS: LazyLock<[&str; Root::ALL.len()]> =
    LazyLock::new(|| Root::ALL.map(|(name, _)| name));

/// Top-level names that are reserved for a later release.
pub(crate) const LATER_ROOTS: [&str; 1] = ["response"];

/// The fields of `tasks.ID`.
const TASK_FIELDS: [&str; 4] = ["state", "outputs", "exit_code", "started_at"];

/// The fields of `run`.
const RUN_FIELDS: [&str; 4] = ["id", "logical_time", "data_interval", "trigger"];

/// Airflow's names for the logical date and the data interval.
pub(crate) const AIRFLOW_WORDS: [&str; 4] =
    ["ds", "ds_nodash", "data_interval_start", "data_interval_end"];

/// A template that is checked once all tasks are known.
#[derive(Debug)]
pub(crate) struct Template<'n> {
    pub(crate) text: &'n str,
    pub(crate) parts: Parts<'n>,
    node: &'n Node<'n>,
    pub(crate) pointer: String,
    pub(crate) role: Role,
    /// Whether this is the condition of `expect`, which also reads the response.
    is_expectation: bool,
    /// Computed on first use.
    pub(crate) quoting: OnceCell<injection::Quoting>,
}

/// Where a template is used. Task-level variants hold the task's index.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Role {
    /// The environment of all tasks.
    WorkflowEnv,
    /// The environment of a task.
    Env(usize),
    /// The script of a task.
    Script(usize),
    /// The command that runs its script.
    Shell(usize),
    /// A condition of a task. The whole string is an expression.
    Condition(usize),
    /// The `for_each` list of a task.
    Items(usize),
    /// An output of the run.
    Output,
    /// The default of a parameter.
    Default,
    /// The concurrency key.
    ConcurrencyKey,
}

impl Role {
    /// The task whose `for_each` item the template can read, if it has one.
    pub(crate) fn task_with_item(self) -> Option<usize> {
        match self {
            Self::Env(at) | Self::Script(at) | Self::Shell(at) => Some(at),
            Self::WorkflowEnv
            | Self::Condition(_)
            | Self::Items(_)
            | Self::Output
            | Self::Default
            | Self::ConcurrencyKey => None,
        }
    }
}

impl<'n> Reader<'n> {
    /// Records a string for checking, if it is a template.
    pub(crate) fn template(&mut self, item: Item<'n, '_>, text: &'n str, role: Role) {
        foreign_syntax::check(self, item, text);
        if is_template(text) {
            self.templates.push(Template::new(&item, text, role, false));
        }
    }

    /// Records a condition of the task at this index for checking.
    pub(crate) fn condition(&mut self, item: Item<'n, '_>, text: &'n str, task: usize) {
        self.templates.push(Template::new(&item, text, Role::Condition(task), false));
    }

    /// Records an `expect`, which has the same names as the other values of its task.
    pub(crate) fn expectation(&mut self, item: Item<'n, '_>, text: &'n str, task: usize) {
        self.templates.push(Template::new(&item, text, Role::Env(task), true));
    }
}

/// The names that templates can refer to.
#[derive(Debug)]
pub(crate) struct Scope<'s> {
    pub(crate) params: &'s BTreeMap<Name, Param>,
    /// The environment of all tasks.
    pub(crate) env: &'s BTreeMap<String, String>,
    pub(crate) timezone: Option<&'s str>,
    pub(crate) positions: &'s Positions<'s>,
    pub(crate) tasks: &'s [TaskDefinition],
    /// `None` if the tasks form a cycle. Computed on first use, because most templates refer only
    /// to direct dependencies.
    pub(crate) ancestors: OnceCell<Option<Ancestors>>,
}

impl Scope<'_> {
    /// Whether `task` may read the result of `before`.
    fn depends_on(&self, task: usize, before: usize) -> bool {
        let needs = &self.tasks[task].needs;
        let is_needed =
            u32::try_from(before).is_ok_and(|before| needs.binary_search(&before).is_ok());
        // A hook is outside the DAG: it runs afterwards, or reads whatever is available.
        is_needed || self.tasks[task].hook.is_some() || {
            let ancestors = self.ancestors.get_or_init(|| Ancestors::new(self.tasks));
            ancestors.as_ref().is_none_or(|ancestors| ancestors.contains(task, before))
        }
    }

    /// The type of a parameter, if there is one.
    pub(crate) fn kind_of(&self, param: &str) -> Option<ParamKind> {
        self.params.get(param).map(|param| param.kind)
    }
}

/// Checks every template of the document.
pub(crate) fn check(reader: &mut Reader<'_>, scope: &Scope<'_>) {
    let templates = std::mem::take(&mut reader.templates);
    for template in &templates {
        secret::check(reader, scope, template);
        for reference in references_in(template.parts.tree.paths()) {
            check_one(reader, scope, template, &reference);
            record_state_read(reader, scope, template.role, &reference);
            check_disabled(reader, scope, template, &reference);
        }
        check_bare_param(reader, scope, template);
        check_filters(reader, template);
        date_formats::check(reader, template, scope.timezone);
        check_states(reader, template);
        for fault in &template.parts.faults {
            report_fault(reader, template, fault);
        }
    }
    reader.templates = templates;
}

fn report_fault(reader: &mut Reader<'_>, template: &Template<'_>, fault: &ParseError<'_>) {
    let what = if template.is_condition() { "condition" } else { "template" };
    let message = format!("invalid {what}: {}", fault.error.reason);
    let place = template.node.place;
    let first = fault.block.and_then(|block| block.lines().next());
    let span = first.map(|line| reader.report.locate(place, line));
    let span = span.filter(|span| *span != place.span);
    let span = span.unwrap_or_else(|| span_of_error(reader, template, &fault.error));
    let mut found = Diagnostic::error(Code::TemplateSyntax, message);
    found.help = (!fault.help.is_empty()).then(|| fault.help.join("; "));
    reader.report.add(found.at(span, template.pointer.clone()));
}

/// Warns about reading the outputs of a disabled task, unless the template has a fallback.
fn check_disabled(
    reader: &mut Reader<'_>,
    scope: &Scope<'_>,
    template: &Template<'_>,
    reference: &Reference,
) {
    let ("tasks", [id, field, ..]) = (reference.root.as_str(), reference.fields.as_slice()) else {
        return;
    };
    let task = scope.positions.get(id.as_str()).map(|&at| &scope.tasks[at]);
    let is_disabled = task.is_some_and(|task| task.disabled) && field == "outputs";
    let tree = &template.parts.tree;
    if is_disabled
        && !tree.nodes().any(|it| it.allows_undefined())
        && !state::reads_task_state(tree)
    {
        let message = format!("`{id}` is disabled, so it has no outputs");
        let found = Diagnostic::remark(Warning::DisabledTaskOutput, message);
        template.report(reader, found.with_help("add `| default(\"\")`"), &reference.text);
    }
}

/// Rejects a condition that consists only of a non-boolean parameter.
fn check_bare_param(reader: &mut Reader<'_>, scope: &Scope<'_>, template: &Template<'_>) {
    let root = template.parts.tree.roots().next().filter(|_| template.is_condition());
    let Some(path) = root.and_then(|root| root.path()) else { return };
    let (text, &["params", param]) = (path.text, &path.names()[..]) else { return };
    let kind = scope.kind_of(param);
    if let Some(question) = kind.and_then(|kind| condition::comparison_for(param, kind)) {
        let message = format!("`{text}` is not a boolean");
        let found = Diagnostic::error(Code::WrongType, message);
        template.report(
            reader,
            found.with_help(format!("use a comparison such as `{question}`")),
            text,
        );
    }
}

/// Records that a condition reads the state of a task.
fn record_state_read(
    reader: &mut Reader<'_>,
    scope: &Scope<'_>,
    role: Role,
    reference: &Reference,
) {
    let (Role::Condition(task), "tasks", [id, field, ..]) =
        (role, reference.root.as_str(), reference.fields.as_slice())
    else {
        return;
    };
    if let Some(&before) = scope.positions.get(id.as_str()).filter(|_| field == "state") {
        reader.state_reads.push((task, before));
    }
}

/// Rejects comparisons with a task state that does not exist.
fn check_states(reader: &mut Reader<'_>, template: &Template<'_>) {
    for (text, suggestion) in state::unknown(&template.parts.tree) {
        let message = format!("unknown task state {text:?}");
        let found = Diagnostic::error(Code::UnknownReference, message);
        template.report(reader, found.with_help(suggestion), text);
    }
}

fn check_filters(reader: &mut Reader<'_>, template: &Template<'_>) {
    let filters = template
        .parts
        .tree
        .nodes()
        .filter_map(|node| if let Kind::Filter(name) = node.kind { Some(name) } else { None });
    for filter in filters.filter(|filter| !FILTERS.contains(filter)) {
        let message = format!("unknown filter `{filter}`");
        let mut found = Diagnostic::error(Code::UnknownReference, message);
        found.help = name::nearest(filter, FILTERS.iter().copied())
            .map(|near| format!("did you mean `{near}`?"));
        template.report(reader, found, filter);
    }
}

/// Returns the line of the error in a literal block, or else the span of the whole template.
fn span_of_error(reader: &Reader<'_>, template: &Template<'_>, error: &SyntaxError) -> Span {
    let span = template.node.place.span;
    let is_literal =
        matches!(&template.node.value, Value::Scalar(scalar) if scalar.style == Style::Literal);
    let lines = u32::try_from(error.line).unwrap_or(u32::MAX);
    // The scalar's span starts at its first word, after any blank lines.
    let blank = template.text.chars().take_while(|&char| char == '\n').count();
    let line = span.line.saturating_add(lines).saturating_sub(1);
    let line = line.saturating_sub(u32::try_from(blank).unwrap_or(0));
    if is_literal && line <= span.end_line { reader.report.line(line) } else { span }
}

impl<'n> Template<'n> {
    fn new(item: &Item<'n, '_>, text: &'n str, role: Role, is_expectation: bool) -> Self {
        let (node, pointer) = (item.node, item.path.to_string());
        let parts = Parts::of(text, is_expectation || matches!(role, Role::Condition(_)));
        Self { text, parts, node, pointer, role, is_expectation, quoting: OnceCell::new() }
    }

    pub(crate) fn place(&self) -> Place {
        self.node.place
    }

    pub(crate) fn is_condition(&self) -> bool {
        self.is_expectation || matches!(self.role, Role::Condition(_))
    }

    /// Adds a diagnostic located at `word` within the template.
    pub(crate) fn report(&self, reader: &mut Reader<'_>, found: Diagnostic, word: &str) {
        // Locating the word takes linear time, so skip it if the diagnostic will not be shown.
        let span = if reader.report.shows_more(&found) {
            reader.report.locate_reference(self.node.place, word)
        } else {
            self.node.place.span
        };
        reader.report.add(found.at(span, self.pointer.clone()));
    }
}

fn check_one(
    reader: &mut Reader<'_>,
    scope: &Scope<'_>,
    template: &Template<'_>,
    reference: &Reference,
) {
    let fields: Vec<&str> = reference.fields.iter().map(String::as_str).collect();
    let wrong = match (reference.root.as_str(), fields.as_slice()) {
        (root, _) if template.is_expectation && expectation::is_own_name(root) => Ok(()),
        ("params", [param, ..]) => check_param(scope, param),
        ("tasks", [id, rest @ ..]) => check_task(scope, template.role, id, rest),
        ("env", [variable, ..]) => check_variable(scope, template.role, variable),
        ("vars", _) if template.role == Role::Output => {
            let message =
                "`vars` is not available in the outputs of a run, which are evaluated later";
            let help = "write the value to a task output".to_owned();
            Err(BadReference::new(message.to_owned(), Some(help)))
        }
        ("env" | "params" | "tasks", []) | ("vars", _) => Ok(()),
        ("run", ["data_interval", rest @ ..]) => {
            check_fields("run.data_interval", rest, &["start", "end"])
        }
        ("run", ["state"]) if runs_after_result(scope, template.role) => Ok(()),
        ("run", fields) => check_fields("run", fields, &RUN_FIELDS),
        ("workflow", fields) if matches!(template.role, Role::Default | Role::ConcurrencyKey) => {
            check_fields("workflow", fields, &["name", "namespace", "labels"])
        }
        ("workflow", fields) => {
            check_fields("workflow", fields, &["name", "namespace", "version", "labels"])
        }
        (root, _) if AIRFLOW_WORDS.contains(&root) => Ok(()),
        (root, _) if is_item_variable(scope, template.role, root) => Ok(()),
        (root, _) if CURSOR_NAMES.contains(&root) => check_cursor(scope, template.role, root),
        ("secrets", _) => {
            let message = "a secret cannot be used in an expression: only the worker has its value";
            let help = "use the secret on its own: `${{ secrets.NAME }}`".to_owned();
            Err(BadReference::new(message.to_owned(), Some(help)))
        }
        ("needs" | "steps", [_, ..]) => {
            let message = format!("task results are under `tasks`, not `{}`", reference.root);
            Err(BadReference::new(
                message,
                Some(format!("use `{}`", foreign_syntax::of_task(&fields))),
            ))
        }
        ("inputs", [_, ..]) => {
            let message = "run parameters are under `params`, not `inputs`".to_owned();
            Err(BadReference::new(message, Some(format!("use `params.{}`", fields.join(".")))))
        }
        (root, _) => check_root(scope, template, root),
    };
    if let Err(BadReference { code, message, help }) = wrong {
        if reader.report.is_full() {
            reader.report.add(Diagnostic::error(code, message));
            return;
        }
        let mut found = Diagnostic::error(code, message);
        found.help = help;
        template.report(reader, found, &reference.text);
    } else if let Role::Script(task) = template.role {
        injection::check(reader, scope, template, reference, task);
    }
}

fn check_cursor(scope: &Scope<'_>, role: Role, root: &str) -> Result<(), BadReference> {
    let cursor = role.task_with_item().and_then(|at| scope.tasks.get(at)?.cursor.as_ref());
    if cursor.is_some_and(|it| !it.is_in_target) {
        return Ok(());
    }
    let message =
        format!("`{root}` exists only in the action and the `env` of a task with a cursor");
    Err(BadReference::new(message, Some("add `cursor: OUTPUT` to the task".to_owned())))
}

/// Whether the template is evaluated after the run has a result.
fn runs_after_result(scope: &Scope<'_>, role: Role) -> bool {
    let (Role::Env(task) | Role::Script(task) | Role::Shell(task)) = role else { return false };
    let hook = scope.tasks.get(task).and_then(|task| task.hook);
    hook.is_some_and(|hook| hook != Hook::Start)
}

/// Whether `root` names the `for_each` item or its index.
fn is_item_variable(scope: &Scope<'_>, role: Role, root: &str) -> bool {
    match role {
        Role::Env(task) | Role::Script(task) | Role::Shell(task) => {
            scope.tasks.get(task).is_some_and(|task| nested::is_item_variable(task, root))
        }
        Role::WorkflowEnv
        | Role::Condition(_)
        | Role::Items(_)
        | Role::Output
        | Role::ConcurrencyKey
        | Role::Default => false,
    }
}

/// Why a reference is invalid.
struct BadReference {
    code: Code,
    message: String,
    help: Option<String>,
}

impl BadReference {
    fn new(message: String, help: Option<String>) -> Self {
        Self { code: Code::UnknownReference, message, help }
    }
}

fn check_param(scope: &Scope<'_>, param: &str) -> Result<(), BadReference> {
    if scope.params.contains_key(param) {
        return Ok(());
    }
    let near = name::nearest(param, scope.params.keys().map(Name::as_str));
    let help = match near {
        Some(near) => format!("did you mean `params.{near}`?"),
        None => format!("declare it: `params: {{{param}: ...}}` at the top of the file"),
    };
    Err(BadReference::new(format!("`params.{param}` is not declared"), Some(help)))
}

fn check_variable(scope: &Scope<'_>, role: Role, variable: &str) -> Result<(), BadReference> {
    if matches!(role, Role::WorkflowEnv | Role::Default) {
        let message = format!("`env.{variable}` is not available here yet");
        return Err(BadReference::new(
            message,
            Some("put the shared value under `params`".to_owned()),
        ));
    }
    if let Some(text) = scope.env.get(variable) {
        if quorate_expression::secrets(text).next().is_none() {
            return Ok(());
        }
        let message = format!("`env.{variable}` contains a secret, so a template cannot read it");
        return Err(BadReference::new(
            message,
            Some("read it from the environment of the task".to_owned()),
        ));
    }
    let help = match name::nearest(variable, scope.env.keys().map(String::as_str)) {
        Some(near) => format!("did you mean `env.{near}`?"),
        None => format!("add `env: {{{variable}: ...}}` at the top of the file"),
    };
    Err(BadReference::new(
        format!("`env.{variable}` is not set in the workflow's `env`"),
        Some(help),
    ))
}

fn check_task(scope: &Scope<'_>, role: Role, id: &str, rest: &[&str]) -> Result<(), BadReference> {
    let Some(&position) = scope.positions.get(id) else {
        return Err(BadReference::new(format!("unknown task `{id}`"), Some(near_task(scope, id))));
    };
    if let (["item_counts", count @ ..], Some(_)) = (rest, &scope.tasks[position].for_each) {
        check_fields("tasks.ID.item_counts", count, &nested::COUNT_FIELDS)?;
    } else if let [field, ..] = rest {
        check_fields("tasks.ID", &[field], &TASK_FIELDS)?;
    }
    if let ["outputs", output @ ..] = rest {
        check_output(&scope.tasks[position], output.first().copied())?;
    }
    let reader = match role {
        Role::Output => return Ok(()),
        Role::WorkflowEnv => {
            let message = format!("`tasks.{id}` is not available in the workflow's `env`");
            return Err(BadReference::new(
                message,
                Some("set the variable in the `env` of a task".to_owned()),
            ));
        }
        Role::Default => {
            let message = format!("`tasks.{id}` is not available when the run starts");
            return Err(BadReference::new(
                message,
                Some("defaults are evaluated before any task runs".to_owned()),
            ));
        }
        Role::ConcurrencyKey => {
            let message = format!("`tasks.{id}` is not available before the run starts");
            let help = "the key is evaluated when the run is submitted; use `params`".to_owned();
            return Err(BadReference::new(message, Some(help)));
        }
        Role::Env(task)
        | Role::Script(task)
        | Role::Shell(task)
        | Role::Condition(task)
        | Role::Items(task) => task,
    };
    if scope.depends_on(reader, position) {
        return Ok(());
    }
    let of = scope.tasks[reader].id.as_str();
    let message = format!("`{of}` refers to `{id}`, but does not depend on it");
    Err(BadReference::new(message, Some(format!("add `{id}` to its `needs`"))))
}

fn near_task(scope: &Scope<'_>, id: &str) -> String {
    let mut ids = scope.positions.keys().copied();
    // A dash is a minus in an expression.
    if let Some(dashed) =
        ids.clone().find(|other| other.strip_prefix(id).is_some_and(|rest| rest.starts_with('-')))
    {
        return format!("write an id with a dash as `tasks[\"{dashed}\"]`");
    }
    let group = format!("{id}.");
    if let Some(dotted) = ids.clone().filter(|other| other.starts_with(&group)).min() {
        return format!("write an id with a dot as `tasks[\"{dotted}\"]`");
    }
    match name::nearest(id, ids.by_ref()) {
        Some(near) => format!("did you mean `{near}`?"),
        None => "refer to a task by its `id`".to_owned(),
    }
}

fn check_fields(of: &str, fields: &[&str], known: &[&'static str]) -> Result<(), BadReference> {
    match fields {
        [field, ..] if !known.contains(field) => {
            let message = format!("`{of}` has no field `{field}`");
            Err(BadReference::new(message, Some(format!("available fields: {}", known.join(", ")))))
        }
        _ => Ok(()),
    }
}

fn check_root(scope: &Scope<'_>, template: &Template<'_>, root: &str) -> Result<(), BadReference> {
    let text = template.text;
    // `tasks.my-task` is parsed as a subtraction. Its first half is already reported.
    let tail = format!("-{root}");
    if text.contains(&tail) && scope.positions.keys().any(|id| id.ends_with(&tail)) {
        return Ok(());
    }
    if LATER_ROOTS.contains(&root) {
        let message = format!("not supported yet: `{root}` in a template");
        return Err(BadReference { code: Code::NotSupportedYet, message, help: None });
    }
    if let Role::Condition(task) = template.role
        && scope.tasks.get(task).is_some_and(|task| nested::is_item_variable(task, root))
    {
        let message = format!(
            "`{root}` is not available here: the condition is evaluated once for all items"
        );
        let help =
            "filter the list instead: `for_each: \"${{ params.list | reject('eq', 'b') }}\"`";
        return Err(BadReference::new(message, Some(help.to_owned())));
    }
    if root == "item" || root == nested::INDEX {
        let message = format!("`{root}` is only available in a task with `for_each`");
        let help = "add `for_each: [a, b]` to the task; `as` renames the item";
        return Err(BadReference::new(message, Some(help.to_owned())));
    }
    let mut unquoted = condition::unquoted(text);
    let unquoted = unquoted.find(|word| word.split('-').any(|part| part == root));
    let known = ROOTS.into_iter().chain(AIRFLOW_WORDS);
    let help = match (foreign_syntax::equivalent(root), unquoted, name::nearest(root, known)) {
        (Some(help), ..) => help.to_owned(),
        (None, Some(text), _) => condition::quote(text),
        (None, None, Some(near)) => format!("did you mean `{near}`?"),
        (None, None, None) => format!(
            "available names: {}; with `for_each` also item and index",
            [&ROOTS[..], &AIRFLOW_WORDS].concat().join(", ")
        ),
    };
    Err(BadReference::new(format!("unknown name `{root}` in a template"), Some(help)))
}
