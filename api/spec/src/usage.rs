//! Finds out whether a workflow uses a parameter, a variable or an item as text or as a number.
//!
//! [`crate::number`] needs this only for numbers such as `3.10`, so most files are never scanned.
//! In doubt a value counts as a number, which keeps arithmetic working and causes a warning.

use std::collections::HashMap;

use quorate_expression::syntax::{self, Kind, Part, Tree};
use quorate_model::workflow::{Definition, KindFacts, ParamKind};

use crate::document::{self, Key, Node, Value};
use crate::nested::{EACH, ITEM};
use crate::params::kind_named;
use crate::task::TASK;
use crate::workflow::FILE;

/// Filters, tests and functions that treat a string differently from a number. The `add_` filters
/// do too.
const NUMERIC_NAMES: [&str; 24] = [
    "abs",
    "batch",
    "bool",
    "dictsort",
    "divisibleby",
    "even",
    "format",
    "groupby",
    "indent",
    "integer",
    "max",
    "min",
    "number",
    "odd",
    "range",
    "reject",
    "rejectattr",
    "round",
    "select",
    "selectattr",
    "slice",
    "sort",
    "sum",
    "unique",
];

/// How a value is used. Of several usages, the least one counts.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Usage {
    /// The value has `type: int` or `type: float`.
    Declared,
    /// A template computes with the value.
    Computed,
    /// This many levels of the value are printed as text. Deeper levels are passed on as JSON.
    Text(usize),
}

impl Usage {
    /// The value is passed on as JSON, or its use is unknown.
    pub(crate) const JSON: Self = Self::Text(0);

    /// A scalar is printed as text, and a list or map as JSON.
    pub(crate) const PRINTED: Self = Self::Text(1);

    /// No part of the value has to be a number.
    const ANY: Self = Self::Text(usize::MAX);

    /// The usage of the values that are nested this deep in the value.
    pub(crate) fn inside(self, depth: usize) -> Self {
        let Self::Text(levels) = self else { return self };
        Self::Text(levels.saturating_sub(depth))
    }

    /// The usage of a list or map in which the value is nested this deep.
    fn around(self, depth: usize) -> Self {
        let Self::Text(levels) = self else { return self };
        Self::Text(levels.saturating_add(depth))
    }
}

/// A value to look up in [`Usages`].
#[derive(Clone, Copy, Debug)]
pub(crate) enum Subject<'a> {
    Param(&'a str),
    Var(&'a str),
    /// The items of the `for_each` whose value starts at this byte offset.
    Items(usize),
    /// A value whose usage follows from its key.
    Known(Usage),
}

/// The usage of each name in some templates. The names are `params.NAME`, `vars.NAME` and roots.
#[derive(Debug, Default)]
struct Names(HashMap<String, Usage>);

/// The usages in a workflow file.
#[derive(Debug, Default)]
pub(crate) struct Usages {
    names: Names,
    /// The parameters whose `type` decides.
    typed: HashMap<String, Usage>,
    items: HashMap<usize, Usage>,
    /// Whether an expression keeps its type in a bind parameter.
    binds_types: bool,
}

impl Usages {
    /// Scans a workflow file. An invalid file has no usages.
    pub(crate) fn of_source(source: &str) -> Self {
        Self::of(source, true)
    }

    /// Scans the source of a compiled workflow, which may bind its values as text.
    pub(crate) fn of_definition(definition: &Definition) -> Self {
        Self::of(&definition.source, *definition.keeps_types)
    }

    fn of(source: &str, keeps_types: bool) -> Self {
        let (mut usages, mut names) = (Self::default(), Names::default());
        let Ok(root) = document::read(source) else { return usages };
        // A stored definition of edition 2 or 3 lacks `keeps_types` if it binds only lists and text.
        let edition = field(&root, |key| key == "edition").and_then(text_of);
        usages.binds_types = keeps_types || edition.is_some_and(|it| it != "1");
        usages.scan(&root, Usage::PRINTED, &mut names);
        let params = field(&root, |key| FILE.is_key(key, "params"));
        let typed = params.into_iter().flat_map(entries).filter_map(|(key, node)| {
            let kind = kind_named(text_of(field(node, |key| key == "type")?)?)?;
            let is_number = matches!(kind, ParamKind::Int | ParamKind::Float);
            let usage = if is_number { Usage::Declared } else { Usage::ANY };
            (is_number || kind == ParamKind::String).then(|| (key.text.to_string(), usage))
        });
        Self { names, typed: typed.collect(), ..usages }
    }

    pub(crate) fn get(&self, subject: Subject<'_>) -> Usage {
        let named = |root: &str, name: &str| {
            let own = self.names.0.get(&format!("{root}.{name}")).copied();
            own.into_iter().chain(self.names.0.get(root).map(|all| all.inside(1))).min()
        };
        let found = match subject {
            Subject::Param(name) => self.typed.get(name).copied().or_else(|| named("params", name)),
            Subject::Var(name) => named("vars", name),
            Subject::Items(offset) => self.items.get(&offset).copied(),
            Subject::Known(usage) => Some(usage),
        };
        found.unwrap_or(Usage::JSON)
    }

    /// Scans a node. `result` is the usage of a template in it that is a single expression.
    fn scan(&mut self, node: &Node<'_>, result: Usage, names: &mut Names) {
        match &node.value {
            Value::Scalar(scalar) => names.template(&scalar.text, result),
            Value::List(items) => items.iter().for_each(|item| self.scan(item, result, names)),
            Value::Map(fields) => {
                let (mut own, mut each) = (Names::default(), None);
                for (key, node) in fields.iter() {
                    let is_condition = key.text == "condition" || TASK.is_key(&key.text, "when");
                    let binds = self.binds_types
                        && KindFacts::of(&key.text).has_session
                        && text_of(node).is_none();
                    match text_of(node).filter(|text| is_condition && !text.contains("${{")) {
                        Some(condition) => own.condition(condition),
                        None if TASK.is_key(&key.text, "for_each") => each = Some(node),
                        None if binds || key.text == "json" => {
                            self.scan(node, result.min(Usage::JSON), &mut own);
                        }
                        None => self.scan(node, result, &mut own),
                    }
                }
                if let Some(each) = each {
                    self.for_each(each, &mut own);
                }
                own.0.into_iter().for_each(|(name, usage)| names.add(name, usage));
            }
        }
    }

    /// Passes the usage of a task's item on to the source of its items.
    fn for_each(&mut self, each: &Node<'_>, task: &mut Names) {
        let name = field(each, |key| EACH.is_key(key, "as")).and_then(text_of);
        let item = task.0.remove(name.unwrap_or(ITEM)).unwrap_or(Usage::ANY);
        let list = item.around(1);
        // Tasks can share one `for_each` through a merge key.
        let known = self.items.entry(each.place.from).or_insert(list);
        *known = list.min(*known);
        let items = field(each, |key| EACH.is_key(key, "items")).unwrap_or(each);
        self.scan(items, if text_of(items).is_some() { list } else { item }, task);
    }
}

impl Names {
    fn add(&mut self, name: String, usage: Usage) {
        let known = self.0.entry(name).or_insert(usage);
        *known = usage.min(*known);
    }

    fn template(&mut self, text: &str, result: Usage) {
        let tree = Tree::of_template(text).unwrap_or_default();
        let is_blank =
            |part: &&Part<'_>| matches!(part, Part::Literal(_, it) if it.trim().is_empty());
        let is_single = tree.parts.iter().filter(|part| !is_blank(part)).count() == 1;
        // A statement can give the value another name, so any computation may involve it.
        let renames = tree.roots().any(|root| matches!(root.kind, Kind::Loop | Kind::Bind));
        let result = match is_single && !tree.has_statements {
            _ if renames && tree.roots().any(computes) => Usage::Computed,
            true => result,
            false => Usage::PRINTED,
        };
        tree.roots().for_each(|root| self.expression(root, result));
    }

    fn condition(&mut self, text: &str) {
        let tree = Tree::of_condition(text).unwrap_or_default();
        tree.roots().for_each(|root| self.expression(root, Usage::ANY));
    }

    fn expression(&mut self, root: &syntax::Node<'_>, result: Usage) {
        let result = if computes(root) { Usage::Computed } else { result };
        let result = if root.kind == Kind::Loop { result.around(1) } else { result };
        let mut open = vec![(root, result)];
        while let Some((node, usage)) = open.pop() {
            if let Some(path) = node.path() {
                let is_entry = matches!(path.names()[..], ["params" | "vars", _, ..]);
                let (name, rest) = path.names.split_at(if is_entry { 2 } else { 1 });
                self.add(name.join("."), usage.around(rest.len()));
            }
            let of_operand = |at| match (&node.kind, at) {
                (Kind::Filter("int" | "float" | "length" | "count"), 0) => Usage::ANY,
                (Kind::Filter("json"), 0) => result.min(Usage::JSON),
                (Kind::Filter("join" | "first" | "last"), 0) => result.around(1),
                (Kind::Item(_), 0) if is_simple(&node.operands[1]) => usage.around(1),
                // An index, or a test for truth: the number `0.00` is false, but the string is true.
                (Kind::Item(_) | Kind::Slice, 1..)
                | (Kind::Logic | Kind::Not, _)
                | (Kind::If, 0) => Usage::Computed,
                _ => result,
            };
            open.extend(node.operands.iter().zip((0_usize..).map(of_operand)));
        }
    }
}

/// Whether a subscript is a literal or a single name.
fn is_simple(key: &syntax::Node<'_>) -> bool {
    key.operands.is_empty() && key.path().is_none_or(|path| path.names.len() == 1)
}

/// Whether an expression has an operation that treats a string differently from a number.
#[expect(clippy::wildcard_enum_match_arm, reason = "the others treat both alike")]
fn computes(root: &syntax::Node<'_>) -> bool {
    let has_string = root.nodes().any(|node| node.text().is_some());
    root.nodes().any(|node| match node.kind {
        Kind::Minus | Kind::Arithmetic => true,
        // A string that is compared with a number is converted first.
        Kind::Order => node.operands.iter().all(|operand| operand.kind != Kind::Number),
        Kind::In => !has_string,
        Kind::Call(name) | Kind::Filter(name) | Kind::Test(name) => {
            NUMERIC_NAMES.contains(&name) || name.starts_with("add_")
        }
        _ => false,
    })
}

fn text_of<'n>(node: &'n Node<'_>) -> Option<&'n str> {
    let Value::Scalar(scalar) = &node.value else { return None };
    Some(&scalar.text)
}

/// The entries of a mapping, or of a list of mappings.
fn entries<'n, 't>(node: &'n Node<'t>) -> Vec<&'n (Key<'t>, Node<'t>)> {
    match &node.value {
        Value::Map(fields) => fields.iter().collect(),
        Value::List(items) => items.iter().flat_map(entries).collect(),
        Value::Scalar(_) => Vec::new(),
    }
}

fn field<'n, 't>(node: &'n Node<'t>, is_wanted: impl Fn(&str) -> bool) -> Option<&'n Node<'t>> {
    let Value::Map(fields) = &node.value else { return None };
    fields.iter().find(|(key, _)| is_wanted(&key.text)).map(|(_, node)| node)
}
