//! Traces each operand of a compiled template to its origin, without looking at any value.

use std::collections::BTreeMap;

use minijinja::machinery::{Instruction, Instructions};

use super::doubt::Evidence;
use crate::Context;

/// The names whose values have a type in the workflow file.
const DECLARED: [&str; 2] = ["params", "workflow"];

/// The names whose values Quorate writes.
const BUILT_IN: [&str; 6] =
    ["run", "ds", "ds_nodash", "data_interval_start", "data_interval_end", "index"];

/// Where the strings in a value come from. A mixture has the greater origin.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
enum Origin {
    /// A literal, or a value without strings.
    Literal,
    Declared,
    /// A date, or the result of an operation on text that is not declared.
    Built,
    /// A script's output, a variable or anything else from outside the file.
    #[default]
    Untyped,
}

impl Origin {
    /// The origin of the result of an operation that makes text.
    fn as_text(self) -> Self {
        if self == Self::Declared { self } else { Self::Built }
    }
}

/// Returns the evidence for each instruction.
pub(super) fn evidence(compiled: &Instructions<'_>, context: &Context) -> Vec<Evidence> {
    let mut trace = Trace::default();
    trace.names.extend(BUILT_IN.map(|name| (name, Origin::Built)));
    trace.names.extend(DECLARED.map(|name| (name, Origin::Declared)));
    let step = |at| {
        let instruction = compiled.get(at)?;
        let evidence = trace.step(at, instruction);
        if let (&Instruction::Lookup(name), Some(top)) = (instruction, trace.stack.last_mut())
            && !trace.names.contains_key(name)
            && context.is_declared(name, field(compiled, at + 1))
        {
            *top = Origin::Declared;
        }
        Some(evidence)
    };
    (0..).map_while(step).collect()
}

/// The name in `.name` or `['name']`, if that starts at the instruction.
fn field<'c>(compiled: &'c Instructions<'_>, at: u32) -> Option<&'c str> {
    match (compiled.get(at)?, compiled.get(at + 1)) {
        (Instruction::GetAttr(name), _) => Some(name),
        (Instruction::LoadConst(key), Some(Instruction::GetItem)) => key.as_str(),
        _ => None,
    }
}

/// The engine's state, with an origin in place of each value.
#[derive(Default)]
struct Trace<'s> {
    stack: Vec<Origin>,
    names: BTreeMap<&'s str, Origin>,
    /// The items of the loop that began last.
    items: Origin,
    /// For the target of each jump so far, the stack's height and its top.
    jumps: BTreeMap<u32, (usize, Origin)>,
    /// Whether only a jump can reach the next instruction.
    has_jumped: bool,
}

impl<'s> Trace<'s> {
    #[expect(clippy::wildcard_enum_match_arm, reason = "the others only compute a result")]
    fn step(&mut self, at: u32, instruction: &Instruction<'s>) -> Evidence {
        use Instruction as I;
        self.arrive(at);
        if let I::JumpIfFalseOrPop(target) | I::JumpIfTrueOrPop(target) = *instruction {
            self.jump(target);
        }
        let Some(count) = operand_count(instruction) else {
            // A missing operand counts as untyped. A list of unknown length ends a filtered loop.
            self.stack.clear();
            self.stack.extend(matches!(instruction, I::BuildList(_)).then_some(self.items));
            return Evidence::None;
        };
        let mut operands: Vec<_> =
            (0..count).map(|_| self.stack.pop().unwrap_or_default()).collect();
        operands.reverse();
        let first = operands.first().copied().unwrap_or_default();
        let mixed = operands.iter().copied().max().unwrap_or(Origin::Literal);
        match *instruction {
            I::Lookup(name) => self.stack.push(self.names.get(name).copied().unwrap_or_default()),
            I::StoreLocal(name) => {
                // The assignment may be in a branch, so the earlier value still counts.
                self.names.entry(name).and_modify(|old| *old = first.max(*old)).or_insert(first);
            }
            I::PushLoop(_) => self.items = first,
            I::Iterate(_) => self.stack.push(self.items),
            I::UnpackList(count) => self.stack.extend(std::iter::repeat_n(first, count)),
            I::DupTop => self.stack.extend([first; 2]),
            I::Swap => self.stack.extend(operands.iter().rev()),
            I::CompareAndPreserve(_) => self.stack.extend([operands[1], Origin::Literal]),
            I::Jump(target) | I::JumpIfFalse(target) => self.jump(target),
            I::JumpIfFalseOrPop(_) | I::JumpIfTrueOrPop(_) | I::DiscardTop => {}
            _ => self.stack.push(result(instruction, first, mixed)),
        }
        self.has_jumped = matches!(instruction, I::Jump(_));
        let is_known = |origin: &Origin| matches!(origin, Origin::Built | Origin::Declared);
        match mixed {
            Origin::Declared => Evidence::Declared,
            Origin::Literal | Origin::Built => Evidence::AllSides,
            Origin::Untyped if operands.iter().any(is_known) => Evidence::OneSide,
            Origin::Untyped => Evidence::None,
        }
    }

    fn jump(&mut self, target: u32) {
        let top = self.stack.last().copied().unwrap_or_default();
        let (_, known) = self.jumps.entry(target).or_insert((self.stack.len(), top));
        *known = top.max(*known);
    }

    /// Joins the paths that lead to an instruction. They differ only in the top of the stack.
    fn arrive(&mut self, at: u32) {
        let has_jumped = std::mem::take(&mut self.has_jumped);
        let Some((height, origin)) = self.jumps.remove(&at) else { return };
        if has_jumped {
            self.stack.resize(height, Origin::Untyped);
        }
        if let Some(top) = self.stack.last_mut() {
            *top = if has_jumped { origin } else { origin.max(*top) };
        }
    }
}

#[expect(clippy::wildcard_enum_match_arm, reason = "the others belong to statements")]
fn operand_count(instruction: &Instruction<'_>) -> Option<usize> {
    use Instruction as I;
    #[rustfmt::skip]
    let count = match *instruction {
        I::Lookup(_) | I::LoadConst(_) | I::Iterate(_) | I::Jump(_) => 0,
        I::GetAttr(_) | I::Neg | I::Not | I::StoreLocal(_) | I::PushLoop(_) | I::UnpackList(_)
        | I::DupTop | I::DiscardTop | I::JumpIfFalse(_) | I::JumpIfFalseOrPop(_)
        | I::JumpIfTrueOrPop(_) => 1,
        I::GetItem | I::Add | I::Sub | I::Mul | I::Div | I::IntDiv | I::Rem | I::Pow | I::Eq | I::Ne
        | I::Gt | I::Gte | I::Lt | I::Lte | I::In | I::StringConcat | I::CompareAndPreserve(_)
        | I::Swap => 2,
        I::Slice => 4,
        I::BuildList(count) | I::BuildTuple(count) => count?,
        I::BuildMap(pairs) | I::BuildKwargs(pairs) => 2 * pairs,
        I::ApplyFilter(_, count, _) | I::PerformTest(_, count, _) | I::CallFunction(_, count)
        | I::CallMethod(_, count) | I::CallObject(count) => count?.into(),
        _ => return None,
    };
    Some(count)
}

/// The origin of a result, given that of the first operand and that of all operands.
#[expect(clippy::wildcard_enum_match_arm, reason = "the others give a number or a boolean")]
fn result(instruction: &Instruction<'_>, first: Origin, mixed: Origin) -> Origin {
    use Instruction as I;
    match *instruction {
        I::ApplyFilter("int" | "float" | "length" | "count" | "bool", ..)
        | I::CallFunction("range" | "success" | "failure" | "always", _) => Origin::Literal,
        I::ApplyFilter("date", ..) => Origin::Built,
        I::ApplyFilter("string" | "format" | "join" | "json", ..) | I::StringConcat | I::Slice => {
            mixed.as_text()
        }
        I::ApplyFilter("default" | "d" | "chain" | "zip" | "sum", ..)
        | I::CallFunction("dict", _)
        | I::Add
        | I::Mul
        | I::BuildList(_)
        | I::BuildTuple(_)
        | I::BuildMap(_)
        | I::BuildKwargs(_) => mixed,
        I::ApplyFilter(..) | I::GetAttr(_) | I::GetItem => first,
        I::CallFunction(..) | I::CallMethod(..) | I::CallObject(_) => Origin::Untyped,
        _ => Origin::Literal,
    }
}
