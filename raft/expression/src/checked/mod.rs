//! Expressions whose types are checked on the syntax tree.
//!
//! The checker gives each operand a [`Type`] without looking at a value. From the types it picks
//! one operation, or reports a [`TypeError`]. It builds a second tree that names the chosen
//! operation as a [`Mode`](run::Mode), and the engine runs that tree. Validation and evaluation
//! therefore share one decision.
//!
//! A value is converted where it is used. `rows | default(0)` is a number to the checker, but
//! prints the output as it is.

mod calls;
mod comparisons;
mod convert;
mod expressions;
mod filters;
mod names;
mod operators;
mod run;
mod signatures;
mod statements;
mod tree;
mod types;

use std::collections::BTreeMap;
use std::ops::Range;

use minijinja::machinery::ast::Expr;
use minijinja::machinery::{self, CodeGenerator, Instructions};
use minijinja::value::Value as Item;
use minijinja::{Error, ErrorKind};

pub use self::convert::convert;
pub use self::names::Types;
pub(crate) use self::run::add;
use self::tree::Typed;
pub use self::types::Type;
use crate::engine::{ENGINE, only_expression};
use crate::sandbox::source::{self, Form, Refusal};
use crate::{Context, Piece, is_template, pieces, sandbox};

/// Maximum depth of a checked syntax tree. The checker recurses on it.
pub const CHECKED_DEPTH_MAX: usize = 200;

/// The most characters of an expression that an error quotes.
const QUOTED_CHARS_MAX: usize = 80;

/// An operation that the types of its operands do not settle.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("{reason}; {help}")]
pub struct TypeError {
    /// The operand at fault, as it is written.
    pub operand: String,
    /// The cause of the error.
    pub reason: String,
    /// The suggested fix.
    pub help: String,
}

/// Checks the types in a template or a condition, and returns the type of its value. Syntax errors
/// are left to [`references`](crate::references).
///
/// # Errors
///
/// If the types do not settle an operation.
pub fn check_types(text: &str, is_condition: bool, types: &dyn Types) -> Result<Type, TypeError> {
    let mut result = Type::Text;
    for (source, usage) in sources(text, is_condition) {
        let of = Checker::new(source, types).check(usage)?;
        if usage != Usage::Template {
            result = of;
        }
    }
    Ok(result)
}

/// The parts of a text that the engine parses on their own.
fn sources(text: &str, is_condition: bool) -> Vec<(&str, Usage)> {
    let (expression, parts) = (only_expression(text), pieces(text));
    match (expression, &parts[..]) {
        _ if is_condition => vec![(expression.unwrap_or(text), Usage::Condition)],
        (Some(expression), [Piece::Text(_)]) if is_expression(expression) => {
            vec![(expression, Usage::Value)]
        }
        _ => {
            let texts = parts.into_iter().filter_map(|part| {
                if let Piece::Text(text) = part { Some((text, Usage::Template)) } else { None }
            });
            texts.filter(|(text, _)| is_template(text)).collect()
        }
    }
}

/// Whitespace control makes a template of a single block.
fn is_expression(inner: &str) -> bool {
    !inner.starts_with(['-', '+']) && !inner.ends_with(['-', '+'])
}

/// The role in which a source is evaluated.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Usage {
    Template,
    Value,
    Condition,
}

/// What a statement or a caller takes from an outermost expression.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Role {
    Value,
    Items,
    Test,
    Condition,
}

/// Checks a source and runs it. A template writes to `output`.
pub(crate) fn evaluate(
    source: &str,
    usage: Usage,
    context: &Context,
    output: &mut String,
) -> Result<Item, Error> {
    let mut checker = Checker::new(source, context);
    let (compiled, _) = checker.compile(usage).map_err(|fault| match fault {
        Fault::Syntax(error) => error,
        Fault::Type(error) => Error::new(ErrorKind::InvalidOperation, error.to_string()),
    })?;
    let run = || sandbox::run(&ENGINE, &compiled, context.item(), output);
    sandbox::without_panic(run).map(Option::unwrap_or_default)
}

enum Fault {
    Syntax(Error),
    Type(Box<TypeError>),
}

type Checking<T> = Result<T, Box<TypeError>>;

struct Checker<'s, 't> {
    source: &'s str,
    types: &'t dyn Types,
    /// The name of the `for_each` item, and the id of its task.
    item: Option<(String, String)>,
    /// The variables that statements have set, innermost last.
    frames: Vec<BTreeMap<&'s str, Type>>,
    /// Whether the current statement may not run.
    is_in_branch: bool,
    depth: usize,
    /// While the source is being [converted](convert()), the new text of each changed part.
    edits: Option<Vec<(Range<usize>, String)>>,
}

impl<'s, 't> Checker<'s, 't> {
    fn new(source: &'s str, types: &'t dyn Types) -> Self {
        Self {
            source,
            types,
            item: types.loop_item(),
            frames: vec![BTreeMap::new()],
            is_in_branch: false,
            depth: 0,
            edits: None,
        }
    }

    /// A source with a syntax error passes.
    fn check(&mut self, usage: Usage) -> Result<Type, TypeError> {
        match self.compile(usage) {
            Ok((_, result)) => Ok(result),
            Err(Fault::Type(error)) => Err(*error),
            Err(Fault::Syntax(_)) => Ok(Type::Json),
        }
    }

    fn compile(&mut self, usage: Usage) -> Result<(Instructions<'s>, Type), Fault> {
        let compiled = sandbox::without_panic(|| {
            let source = self.source;
            let mut generator = CodeGenerator::new("<string>", source);
            let result = if usage == Usage::Template {
                source::prepare(source, Form::Template(&ENGINE)).map_err(Refusal::into_error)?;
                let parsed = machinery::parse(source, "<string>", ENGINE.syntax().clone())?;
                let checked = self.statement(&parsed);
                checked.map(|tree| generator.compile_stmt(&tree)).map(|()| Type::Text)
            } else {
                source::prepare(source, Form::Expression).map_err(Refusal::into_error)?;
                let parsed = machinery::parse_expr(source)?;
                let role = if usage == Usage::Condition { Role::Condition } else { Role::Value };
                let checked = self.outermost(&parsed, role);
                checked.inspect(|it| generator.compile_expr(&it.tree)).map(|it| it.of)
            };
            Ok(result.map(|result| (generator.finish().0, result)))
        });
        compiled.map_err(Fault::Syntax)?.map_err(Fault::Type)
    }

    fn outermost(&mut self, node: &Expr<'s>, role: Role) -> Checking<Typed<'s>> {
        match role {
            _ if self.edits.is_some() => self.rewrite(node, role),
            Role::Value => self.expression(node),
            Role::Items => self.value(node),
            Role::Test => self.tested(node),
            Role::Condition => self.condition(node),
        }
    }

    /// Runs `check` one level deeper in the tree.
    fn nested<T>(&mut self, check: impl FnOnce(&mut Self) -> Checking<T>) -> Checking<T> {
        if self.depth >= CHECKED_DEPTH_MAX {
            return Err(Box::new(TypeError {
                operand: String::new(),
                reason: format!("the expression is more than {CHECKED_DEPTH_MAX} levels deep"),
                help: "split it, or use a list or a map instead of a chain".to_owned(),
            }));
        }
        self.depth += 1;
        let checked = check(self);
        self.depth -= 1;
        checked
    }

    /// The source of an operand, with the parentheses that its syntax tree leaves out.
    fn written(&self, at: &Range<usize>) -> String {
        let text = self.source.get(at.clone()).unwrap_or_default();
        let text: String = text.chars().take(QUOTED_CHARS_MAX + 1).collect();
        if let Some((end, _)) = text.char_indices().nth(QUOTED_CHARS_MAX) {
            return format!("{}…", &text[..end]);
        }
        let (opened, closed) = (text.matches('(').count(), text.matches(')').count());
        let (before, after) = (closed.saturating_sub(opened), opened.saturating_sub(closed));
        format!("{}{text}{}", "(".repeat(before), ")".repeat(after))
    }

    /// Reports that an operand cannot be used in some way, such as "as a number".
    fn misuse(&self, operand: &Typed<'s>, usage: &str, help: &str) -> Box<TypeError> {
        let (operand, of) = (self.written(&operand.at), operand.of.name());
        let reason = format!("`{operand}` is {of}, so it cannot be used {usage}");
        Box::new(TypeError { operand, reason, help: help.to_owned() })
    }

    fn fault(&self, at: &Range<usize>, reason: String, help: &str) -> Box<TypeError> {
        Box::new(TypeError { operand: self.written(at), reason, help: help.to_owned() })
    }
}
