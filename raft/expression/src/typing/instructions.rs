//! Rewrites a template to call the typed operators, filters and tests.

use std::borrow::Cow;

use minijinja::machinery::{Instruction, Instructions, Token};
use minijinja::value::Value as Item;

use super::compare::Operator;
use super::doubt::EVIDENCE;
use super::filters::{self, QUOTED};
use super::{operators, origin, reading};
use crate::Context;
use crate::sandbox::{self, source};

/// Tells the engine to look a filter up by name. Its cache has a slot only for the original.
pub(super) const UNCACHED: u8 = !0;

/// Passes the string literals that need it through a filter. The filter marks them as stated text,
/// and keeps the compiler from folding their comparisons with its own rules.
///
/// In `hour >= '9'`, the quotes do not show that text order is meant, unless the other side is a
/// literal too or the template uses `string`.
pub(crate) fn quote_literals<'s>(text: &'s str, form: source::Form<'_>) -> Cow<'s, str> {
    if !text.contains(['"', '\'']) {
        return text.into();
    }
    let tokens: Vec<_> = source::tokens(text, form).collect();
    let has_string = tokens.iter().any(|(token, _)| matches!(token, Token::Ident("string")));
    let (mut rewritten, mut from) = (String::new(), 0);
    for (at, (token, span)) in tokens.iter().enumerate() {
        let Some(content) = literal(token) else { continue };
        let neighbours = [at.checked_sub(1), Some(at + 1)].map(|at| tokens.get(at?));
        let neighbours = || neighbours.iter().flatten().map(|(token, _)| token);
        let is_ordered =
            |it: &Token<'_>| matches!(it, Token::Lt | Token::Lte | Token::Gt | Token::Gte);
        // The parser joins adjacent literals.
        if neighbours().all(|token| literal(token).is_none())
            && (reading::looks_typed(content) || neighbours().any(is_ordered))
        {
            let (start, end) = (span.start_offset as usize, span.end_offset as usize);
            let mut others =
                [at.wrapping_sub(2), at + 2].into_iter().filter_map(|at| tokens.get(at));
            let is_stated = has_string
                || !neighbours().any(is_ordered)
                || others.any(|(token, _)| literal(token).is_some());
            let close = if is_stated { ")" } else { "(false))" };
            rewritten.extend([&text[from..start], "(", &text[start..end], "|", QUOTED, close]);
            from = end;
        }
    }
    if from == 0 { text.into() } else { (rewritten + &text[from..]).into() }
}

#[expect(clippy::wildcard_enum_match_arm, reason = "the others are not strings")]
fn literal<'t>(token: &'t Token<'_>) -> Option<&'t str> {
    match token {
        Token::Str(text) => Some(text),
        Token::String(text) => Some(text),
        _ => None,
    }
}

/// Copies a compiled template with the calls that apply the rule.
pub(crate) fn typed<'s>(compiled: &Instructions<'s>) -> Instructions<'s> {
    sandbox::rewrite(compiled, |at, instruction, out| expand(compiled, at, instruction, out))
}

/// Like [`typed`], and tells each call what the file says about its operands.
pub(super) fn typed_with_evidence<'s>(
    compiled: &Instructions<'s>,
    context: &Context,
) -> Instructions<'s> {
    use Instruction as I;
    let evidence = origin::evidence(compiled, context);
    sandbox::rewrite(compiled, |at, instruction, out| {
        expand(compiled, at, instruction, out);
        if matches!(out[..], [I::CallFunction(..) | I::ApplyFilter(..) | I::PerformTest(..), ..]) {
            let given = Item::from(evidence[at as usize] as usize);
            out.splice(..0, [I::LoadConst(given), I::StoreLocal(EVIDENCE)]);
        }
    })
}

#[expect(clippy::wildcard_enum_match_arm, reason = "the others treat text like any value")]
fn expand<'s>(
    compiled: &Instructions<'s>,
    at: u32,
    instruction: &Instruction<'s>,
    out: &mut Vec<Instruction<'s>>,
) {
    use Instruction as I;
    let same = instruction.clone();
    let call = |name, count| I::CallFunction(name, Some(count));
    let compare = |operator: Operator| call(operator.name(), 2);
    let mut prepared = |name, count: u16| {
        out.push(call(name, count));
        out.extend((count > 1).then_some(I::UnpackList(count.into())));
        same.clone()
    };
    let last = match *instruction {
        I::Eq => compare(Operator::Eq),
        I::Ne => compare(Operator::Ne),
        I::Lt => compare(Operator::Lt),
        I::Lte => compare(Operator::Le),
        I::Gt => compare(Operator::Gt),
        I::Gte => compare(Operator::Ge),
        I::In => compare(Operator::In),
        // The engine does not export this type. It declares the operators in the same order.
        I::CompareAndPreserve(operator) => {
            out.push(call(Operator::ALL[operator as usize].chained_name(), 2));
            I::UnpackList(2)
        }
        I::JumpIfFalse(otherwise) if guards_own_value(compiled, at, otherwise) => same,
        I::JumpIfTrueOrPop(end) => match Fallback::of(compiled, at + 1, end) {
            Fallback::Text => same,
            Fallback::Typed => prepared(operators::TYPED_TRUTH, 1),
            Fallback::Unknown => prepared(operators::TRUTH, 1),
        },
        I::Not | I::JumpIfFalse(_) | I::JumpIfFalseOrPop(_) => prepared(operators::TRUTH, 1),
        I::Add => prepared(operators::ADD, 2),
        I::Mul => prepared(operators::MULTIPLY, 2),
        I::Sub | I::Div | I::IntDiv | I::Rem | I::Pow => prepared(operators::NUMBERS, 2),
        I::Neg => prepared(operators::NUMBER, 1),
        I::GetItem => prepared(operators::KEY, 2),
        I::Slice => prepared(operators::BOUNDS, 4),
        I::PushLoop(_) => prepared(operators::ITEMS, 1),
        I::ApplyFilter("select", Some(1), _) if drops_empty_text(compiled, at) => same,
        I::ApplyFilter(name, count, _) => {
            filters::filter(name).map_or(same, |name| I::ApplyFilter(name, count, UNCACHED))
        }
        I::PerformTest(name, count, _) => {
            filters::test(name).map_or(same, |name| I::PerformTest(name, count, UNCACHED))
        }
        _ => same,
    };
    out.push(last);
}

/// The type of the right operand of `or`, which decides how the left operand is read.
#[derive(PartialEq, Eq)]
enum Fallback {
    /// Text or none: the left side is a value that may be empty.
    Text,
    /// A number or a boolean.
    Typed,
    Unknown,
}

impl Fallback {
    fn of(compiled: &Instructions<'_>, from: u32, to: u32) -> Self {
        use Instruction as I;
        let last = to.checked_sub(1).and_then(|last| compiled.get(last));
        let is_text = |value: &Item| value.is_none() || value.as_str().is_some();
        match (to.saturating_sub(from), last) {
            (1, Some(I::LoadConst(value))) if reading::is_scalar(value) => Self::Typed,
            (1, Some(I::LoadConst(value))) if is_text(value) => Self::Text,
            (2, Some(I::ApplyFilter(QUOTED, ..))) | (_, Some(I::StringConcat)) => Self::Text,
            _ => Self::Unknown,
        }
    }
}

/// Whether a jump is the test of `NAME | filter if NAME else "text"`, which is another way to write
/// a fallback.
fn guards_own_value(compiled: &Instructions<'_>, at: u32, otherwise: u32) -> bool {
    use Instruction as I;
    let Some(&I::Jump(end)) = otherwise.checked_sub(1).and_then(|jump| compiled.get(jump)) else {
        return false;
    };
    let start = (0..at).rfind(|&step| !matches!(compiled.get(step), Some(I::GetAttr(_))));
    let is_repeated =
        |(tested, used): (u32, u32)| match (compiled.get(tested), compiled.get(used)) {
            (Some(I::Lookup(a)), Some(I::Lookup(b)))
            | (Some(I::GetAttr(a)), Some(I::GetAttr(b))) => a == b,
            _ => false,
        };
    start.is_some_and(|start| (start..at).zip(at + 1..).all(is_repeated))
        && Fallback::of(compiled, otherwise, end) == Fallback::Text
}

/// Whether a `select` is that of `text | split | select` or `[text] | select`.
fn drops_empty_text(compiled: &Instructions<'_>, at: u32) -> bool {
    use Instruction as I;
    let before = at.checked_sub(1).and_then(|before| compiled.get(before));
    matches!(before, Some(I::ApplyFilter("split" | "lines", ..) | I::BuildList(Some(1))))
}
