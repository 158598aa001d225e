//! Picks the mode of each comparison, and checks tests.

use minijinja::machinery::Span;
use minijinja::machinery::ast::{self, CallArg, CompareOpKind, Expr, Spanned};

use super::expressions::Node;
use super::run::{COMPARE, Mode, Operator, TEST};
use super::tree::{TO_NUMBER, TO_TEXT, Typed, call, constant};
use super::{Checker, Checking, Type};
use crate::Zone;
use crate::reading::{instant, looks_like_time};

/// The tests that take the value as it is.
const PLAIN_TESTS: [&str; 11] = [
    "defined",
    "undefined",
    "none",
    "string",
    "sequence",
    "iterable",
    "mapping",
    "safe",
    "escaped",
    "filter",
    "test",
];

pub(super) const TO_ORDER: &str = "add `| int` or `| float` to one side to order numbers, `| timestamp` to order times, or \
     `| string` to both sides to order text";

pub(super) fn operator_of_link(link: CompareOpKind) -> Operator {
    match link {
        CompareOpKind::Eq => Operator::Eq,
        CompareOpKind::Ne => Operator::Ne,
        CompareOpKind::Lt => Operator::Lt,
        CompareOpKind::Lte => Operator::Le,
        CompareOpKind::Gt => Operator::Gt,
        CompareOpKind::Gte => Operator::Ge,
        CompareOpKind::In => Operator::In,
        CompareOpKind::NotIn => Operator::NotIn,
    }
}

impl<'s> Checker<'s, '_> {
    pub(super) fn chain(&mut self, chain: &ast::Compare<'s>, span: Span) -> Node<'s> {
        let (first, mut links) = (self.value(&chain.expr)?, Vec::new());
        for link in &chain.ops {
            links.push((operator_of_link(link.op), self.value(&link.expr)?));
        }
        self.comparisons(first, links, span)
    }

    pub(super) fn comparisons(
        &mut self,
        mut left: Typed<'s>,
        links: Vec<(Operator, Typed<'s>)>,
        span: Span,
    ) -> Node<'s> {
        let end = links.last().map_or(left.at.end, |(_, last)| last.at.end);
        let mut arguments = vec![constant(self.written(&(left.at.start..end)), span)];
        for (operator, right) in links {
            let mode = self.mode(operator, &left, &right)?;
            let names = [operator.name(), mode.name()].map(|name| constant(name, span));
            arguments.push(std::mem::replace(&mut left, right).tree);
            arguments.extend(names);
        }
        arguments.push(left.tree);
        Ok((call(COMPARE, arguments, span), Type::Bool))
    }

    fn mode(&self, operator: Operator, left: &Typed<'s>, right: &Typed<'s>) -> Checking<Mode> {
        match operator {
            Operator::Eq | Operator::Ne => self.equality(left, right),
            Operator::Lt | Operator::Le | Operator::Gt | Operator::Ge => self.order(left, right),
            Operator::In | Operator::NotIn => self.membership(left, right),
        }
    }

    fn equality(&self, left: &Typed<'s>, right: &Typed<'s>) -> Checking<Mode> {
        let sides = [&left.of, &right.of];
        let has = |wanted: Type| sides.contains(&&wanted);
        let all = |holds: fn(&Type) -> bool| sides.into_iter().all(holds);
        let is_text = |of: &Type| of.is_text() || of.is_untyped() || of.is_result();
        Ok(match sides {
            _ if has(Type::Null) || all(Type::is_structure) => Mode::Json,
            _ if sides.iter().any(|of| of.is_structure()) => {
                let is_open = has(Type::Outside) || has(Type::Json);
                return is_open.then_some(Mode::Json).ok_or_else(|| self.mismatch(left, right));
            }
            _ if has(Type::Number) && all(Type::may_be_number) => Mode::Number,
            _ if has(Type::Bool) && all(Type::may_be_number) => Mode::Bool,
            _ if !all(is_text) => return Err(self.mismatch(left, right)),
            _ if has(Type::Time) => Mode::Time,
            [Type::State, Type::State] => Mode::Text,
            [Type::State, _] => Mode::LeftState,
            [_, Type::State] => Mode::RightState,
            _ if has(Type::Json) => Mode::Json,
            _ if all(Type::is_text) => Mode::Text,
            _ => Mode::Words,
        })
    }

    fn order(&self, left: &Typed<'s>, right: &Typed<'s>) -> Checking<Mode> {
        let sides = [left, right];
        let any = |holds: fn(&Type) -> bool| sides.iter().any(|side| holds(&side.of));
        let all = |holds: fn(&Type) -> bool| sides.iter().all(|side| holds(&side.of));
        // The language has no other way to write a time.
        let has_time = sides.iter().any(|side| side.literal_text().is_some_and(looks_like_time));
        let is_text = |of: &Type| of.is_text() || of.is_untyped() || of.is_result();
        if all(Type::is_list) {
            let untyped = sides.into_iter().find(|side| side.of.items().is_untyped());
            let help = "add `| map('int') | list` or `| map('string') | list`";
            let refusal = untyped.map(|list| self.misuse(list, "in an order of its text", help));
            return refusal.map_or(Ok(Mode::Plain), Err);
        }
        if any(|of| matches!(of, Type::Number | Type::Bool)) && all(Type::may_be_number) {
            return Ok(if any(|of| *of == Type::Number) { Mode::Number } else { Mode::Bool });
        }
        if !all(is_text) {
            return Err(self.mismatch(left, right));
        }
        if any(|of| *of == Type::Time) || has_time && !all(Type::is_text) {
            let is_no_time = |text: &str| instant(text, &Zone::default()).is_none();
            let literal = sides.into_iter().find(|it| it.literal_text().is_some_and(is_no_time));
            let help = "write it as '2026-02-28', or add `| string` to the other side";
            return literal.map_or(Ok(Mode::Time), |it| Err(self.misuse(it, "as a time", help)));
        }
        if all(Type::is_text) {
            return Ok(Mode::Text);
        }
        if any(Type::is_result) && !any(Type::is_text) {
            return Ok(Mode::Measure);
        }
        let open = if left.of.is_text() { right } else { left };
        let (operand, other) =
            (self.written(&open.at), if left.of.is_text() { left } else { right });
        let reason = format!(
            "neither `{operand}` nor `{}` says whether they are ordered as numbers or as text",
            self.written(&other.at)
        );
        Err(self.fault(&open.at, reason, TO_ORDER))
    }

    fn membership(&self, wanted: &Typed<'s>, container: &Typed<'s>) -> Checking<Mode> {
        self.check_container(container, "after `in`", true)?;
        if !container.of.is_structure() && !container.of.is_result() {
            if matches!(wanted.of, Type::Number | Type::Bool) || wanted.of.is_structure() {
                let help = "add `| split(',')` to the text to look among its items, or `| string` \
                            to this side to search the text";
                return Err(self.misuse(wanted, "as a part of text", help));
            }
            return Ok(Mode::Text);
        }
        let item = Typed {
            tree: constant((), container.tree.span()),
            of: container.of.items(),
            at: container.at.clone(),
        };
        self.equality(wanted, &item).map_err(|mut error| {
            let [one, all] = [wanted, container].map(|side| self.written(&side.at));
            let (of, items) = (wanted.of.name(), item.of.name());
            error.reason = format!("`{one}` is {of}, but each item of `{all}` is {items}");
            error
        })
    }

    fn mismatch(&self, left: &Typed<'s>, right: &Typed<'s>) -> Box<super::TypeError> {
        let has = |wanted: Type| left.of == wanted || right.of == wanted;
        let help = if left.of.is_structure() || right.of.is_structure() {
            "pick an item, add `| length`, or look for a value with `in`"
        } else if has(Type::Time) {
            "write a date in quotes, as '2026-02-28', or use `| timestamp`"
        } else if has(Type::Bool) {
            "write `true` or `false` without quotes, or add `| bool` to the text"
        } else {
            "write a number without quotes, or add `| int` or `| float` to the text"
        };
        let [one, other] =
            [left, right].map(|side| format!("`{}` is {}", self.written(&side.at), side.of.name()));
        self.fault(&left.at, format!("{one}, but {other}"), help)
    }

    pub(super) fn test(&mut self, test: &ast::Test<'s>, span: Span) -> Node<'s> {
        let value = self.value(&test.expr)?;
        let arguments = self.arguments(&test.args, &value.at)?;
        if let Some((name, keyword)) = arguments.keywords.first() {
            let reason = format!("the test `{}` has no argument `{name}`", test.name);
            return Err(self.fault(&keyword.at, reason, "leave out the name"));
        }
        let args = self.test_arguments(test.name, &value, arguments.positional)?;
        let args = args.into_iter().map(CallArg::Pos).collect();
        let test = ast::Test { name: TEST, expr: value.tree, args };
        Ok((Expr::Test(Spanned::new(test, span)), Type::Bool))
    }

    /// The arguments of [`TEST`] for the test with this name.
    pub(super) fn test_arguments(
        &mut self,
        name: &str,
        value: &Typed<'s>,
        mut arguments: Vec<Typed<'s>>,
    ) -> Checking<Vec<Expr<'s>>> {
        let operator = Operator::of_test(name);
        let takes_one = matches!(name, "divisibleby" | "startingwith" | "endingwith" | "sameas");
        let count = usize::from(takes_one || operator.is_some());
        let is_open = value.of.is_untyped() || matches!(value.of, Type::Number | Type::Bool);
        let mode = match (name, operator.zip(arguments.first())) {
            (_, Some((operator, other))) => self.mode(operator, value, other)?,
            ("odd" | "even" | "divisibleby", _) if value.of.may_be_number() => Mode::Number,
            ("odd" | "even" | "divisibleby", _) => {
                return Err(self.misuse(value, "as a number", TO_NUMBER));
            }
            ("startingwith" | "endingwith" | "lower" | "upper", _) if value.of.is_structure() => {
                return Err(self.misuse(value, "as text", TO_TEXT));
            }
            ("startingwith" | "endingwith" | "lower" | "upper", _) => Mode::Text,
            (
                "number" | "integer" | "int" | "float" | "boolean" | "true" | "false" | "sameas",
                _,
            ) => {
                if is_open {
                    Mode::Spelled
                } else {
                    Mode::Plain
                }
            }
            _ if PLAIN_TESTS.contains(&name) || operator.is_some() => Mode::Plain,
            _ => {
                let help = "use a test such as `defined`, `none`, `number` or `startingwith`";
                return Err(self.fault(&value.at, format!("unknown test `{name}`"), help));
            }
        };
        if arguments.len() != count {
            let reason = format!("the test `{name}` takes {}", ["no argument", "one"][count]);
            return Err(self.fault(&value.at, reason, "check the parentheses after it"));
        }
        let argument = arguments.pop().map(|argument| match name {
            "divisibleby" => self.number(argument),
            "startingwith" | "endingwith" => self.text(argument),
            _ => Ok(argument.tree),
        });
        let names = [name, mode.name()].map(|name| constant(name, value.tree.span()));
        Ok(names.into_iter().chain(argument.transpose()?).collect())
    }
}
