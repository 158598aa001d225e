//! Finds out whether a workflow uses a parameter, a variable or an item as text or as a number.
//!
//! [`crate::number`] needs this only for numbers such as `3.10`, so most files are never scanned.
//! The scan reads tokens and does not parse. In doubt a value counts as a number, which keeps
//! arithmetic working and causes a warning.

use std::collections::HashMap;

use quorate_expression::words::{self, Word};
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
                        Some(condition) => own.expression(condition, Usage::ANY),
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
        let blocks = words::blocks(text);
        let is_single = blocks.len() == 1 && text.trim().len() == blocks[0].1.len() + "${{}}".len();
        let blocks = blocks.iter().map(|(_, block)| {
            // Strip the whitespace control markers.
            let block = block.strip_prefix(['-', '+']).unwrap_or(block);
            block.strip_suffix(['-', '+']).unwrap_or(block)
        });
        // A statement can give the value another name, so any computation may involve it.
        let renames = |block: &str| {
            matches!(block.split_whitespace().next(), Some("set" | "for" | "with" | "macro"))
        };
        let is_computed = blocks.clone().any(renames)
            && blocks.clone().any(|block| computes(&words::words(block)));
        let result = if is_single { result } else { Usage::PRINTED };
        for block in blocks {
            self.expression(block, if is_computed { Usage::Computed } else { result });
        }
    }

    fn expression(&mut self, text: &str, result: Usage) {
        let words = words::words(text);
        let result = if computes(&words) { Usage::Computed } else { result };
        let is_loop = words.first() == Some(&Word::Name("for"));
        for (at, word) in words.iter().enumerate() {
            let (Word::Name(root), before) = (word, &words[..at]) else { continue };
            if matches!(before, [.., Word::Sign('.' | '|')]) {
                continue;
            }
            let (fields, after) = path(&words[at + 1..]);
            let usage = match after {
                [Word::Sign('|'), Word::Name("int" | "float" | "length" | "count"), ..] => {
                    Usage::ANY
                }
                [Word::Sign('|'), Word::Name("json"), ..] => result.min(Usage::JSON),
                [Word::Sign('|'), Word::Name("join" | "first" | "last"), ..] => result.around(1),
                _ if is_loop => result.around(1),
                _ if is_index(before) || is_truth_value(before, after) => Usage::Computed,
                _ => result,
            };
            match (*root, fields.split_first()) {
                ("params" | "vars", Some((Some(name), rest))) => {
                    self.add(format!("{root}.{name}"), usage.around(rest.len()));
                }
                _ => self.add((*root).to_owned(), usage.around(fields.len())),
            }
        }
    }
}

/// Reads attributes and simple subscripts. Returns their names, with `None` for a subscript that is
/// not a string, and the tokens after them.
fn path<'w, 't>(mut words: &'w [Word<'t>]) -> (Vec<Option<&'t str>>, &'w [Word<'t>]) {
    let mut fields = Vec::new();
    loop {
        let (field, rest) = match words {
            [Word::Sign('.'), Word::Name(name), rest @ ..]
            | [Word::Sign('['), Word::Text(name), Word::Sign(']'), rest @ ..] => {
                (Some(*name), rest)
            }
            [Word::Sign('['), Word::Name(_), Word::Sign(']'), rest @ ..] => (None, rest),
            _ => return (fields, words),
        };
        fields.push(field);
        words = rest;
    }
}

/// Whether an expression has an operation that treats a string differently from a number.
fn computes(words: &[Word<'_>]) -> bool {
    let is_loop = words.first() == Some(&Word::Name("for"));
    let has_string = words.iter().any(|word| matches!(word, Word::Text(_)));
    let is_literal = |word: Option<&Word<'_>>| matches!(word, Some(Word::Name(name)) if name.starts_with(|c: char| c.is_ascii_digit()));
    words.iter().enumerate().any(|(at, word)| match word {
        Word::Sign(sign) => matches!(sign, '+' | '-' | '*' | '/' | '%'),
        Word::Comparison("==" | "!=") | Word::Text(_) => false,
        // A string that is compared with a number is converted first.
        Word::Comparison(_) => !is_literal(words[..at].last()) && !is_literal(words.get(at + 1)),
        Word::Name("in") => !is_loop && !has_string,
        Word::Name(name) => {
            words[..at].last() != Some(&Word::Sign('.'))
                && (NUMERIC_NAMES.contains(name) || name.starts_with("add_"))
        }
    })
}

fn is_index(before: &[Word<'_>]) -> bool {
    matches!(before, [.., Word::Name(_) | Word::Sign(']' | ')'), Word::Sign('[')])
}

/// Whether an operand is tested for truth. The number `0.00` is false, but the string is true.
fn is_truth_value(before: &[Word<'_>], after: &[Word<'_>]) -> bool {
    match (before.last(), after.first()) {
        (Some(Word::Comparison(_)), _) => false,
        (_, Some(Word::Name("and" | "or")))
        | (
            Some(Word::Name("if" | "elif" | "not" | "and" | "or")),
            None | Some(Word::Name("else") | Word::Sign(')')),
        ) => true,
        _ => false,
    }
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
