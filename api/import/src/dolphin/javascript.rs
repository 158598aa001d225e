//! Translates the JavaScript condition of a `SWITCH` branch.
//!
//! Only comparisons, logic, arithmetic and a few string methods are supported. DolphinScheduler
//! inserts a parameter as a literal of its declared type, whereas Quorate's parameters and outputs
//! are strings, so numbers are converted where that matters. Each node has one type in Quorate too.

use super::context::Context;
use super::model::Version;
use super::text::{self, Token, bare};

const DEPTH_MAX: usize = 32;
const BYTES_MAX: usize = 4096;

/// Binary operators, from the weakest to the strongest. Longer ones come first within a level.
const LEVELS: [&[&str]; 6] = [
    &["||"],
    &["&&"],
    &["===", "!==", "==", "!="],
    &["<=", ">=", "<", ">"],
    &["+", "-"],
    &["*", "/", "%"],
];

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Kind {
    Bool,
    Number,
    /// A number in JavaScript, and a string in Quorate.
    NumberText,
    Text,
}

#[derive(Clone, Debug)]
struct Node {
    code: String,
    kind: Kind,
}

impl Node {
    fn new(kind: Kind, code: impl Into<String>) -> Self {
        Self { code: code.into(), kind }
    }

    /// A string. An output, a variable or a time needs a filter to count as text.
    fn string(code: &str) -> Self {
        let is_name = |name: &str| name.chars().all(|c| c.is_alphanumeric() || c == '_');
        let is_text = is_literal(code) || code.strip_prefix("params.").is_some_and(is_name);
        Self::new(Kind::Text, if is_text { code.to_owned() } else { format!("{code} | string") })
    }

    fn text(&self) -> String {
        if self.kind == Kind::Text {
            self.code.clone()
        } else {
            format!("({}) | string", self.code)
        }
    }

    fn number(&self) -> String {
        match self.kind {
            Kind::Number => self.code.clone(),
            Kind::Text => format!("{} | float", self.or_zero()),
            Kind::NumberText => format!("{} | float", self.code),
            Kind::Bool => format!("({}) | int", bare(&self.code)),
        }
    }

    /// An empty string is 0.
    fn or_zero(&self) -> String {
        format!("({} | trim or \"0\")", self.code)
    }

    fn truth(&self) -> String {
        if self.kind == Kind::NumberText { self.number() } else { self.code.clone() }
    }
}

fn is_literal(code: &str) -> bool {
    let inner = code.strip_prefix('"').and_then(|rest| rest.strip_suffix('"'));
    inner.is_some_and(|inner| !inner.contains('"'))
}

pub(super) fn translate(context: &mut Context<'_, '_>, condition: &str) -> Result<String, String> {
    let shown = text::redact(condition);
    let mut parser = Parser { context, rest: condition, depth: 0, numbers: Vec::new() };
    let node = Some(()).filter(|()| condition.len() <= BYTES_MAX && shown == condition);
    let node = node.and_then(|()| parser.binary(0));
    let is_whole = matches!(parser.rest.trim(), "" | ";");
    let node = node.filter(|node| is_whole && node.kind == Kind::Bool);
    node.map(|node| bare(&node.code).to_owned()).ok_or_else(|| {
        let shown: String = shown.chars().take(200).collect();
        format!("the condition `{shown}` cannot be translated; write it as a `switch`")
    })
}

struct Parser<'p, 'c, 'a> {
    context: &'p mut Context<'c, 'a>,
    rest: &'p str,
    depth: usize,
    /// The strings that are read as numbers, and that no comparison has checked yet.
    numbers: Vec<String>,
}

impl<'p> Parser<'p, '_, '_> {
    fn eat(&mut self, word: &str) -> bool {
        self.rest.trim_start().strip_prefix(word).map(|rest| self.rest = rest).is_some()
    }

    fn take_while(&mut self, is_part: impl Fn(char) -> bool) -> &'p str {
        let rest = self.rest.trim_start();
        let (word, rest) = rest.split_at(rest.find(|c| !is_part(c)).unwrap_or(rest.len()));
        self.rest = rest;
        word
    }

    fn binary(&mut self, level: usize) -> Option<Node> {
        let Some(operators) = LEVELS.get(level) else { return self.unary() };
        let unchecked = self.numbers.len();
        let mut left = self.binary(level + 1)?;
        while let Some(operator) = operators.iter().find(|operator| self.eat(operator)) {
            let right = self.binary(level + 1)?;
            left = self
                .combine(&left, operator, &right)
                .map(|node| self.guarded(node, operator, unchecked))
                .filter(|it| it.code.len() <= 4 * BYTES_MAX)?;
        }
        Some(left)
    }

    /// JavaScript reads a string such as `null` as NaN, for which only `!=` is true. Quorate would
    /// fail, so a comparison first checks the strings from position `from` on.
    fn guarded(&mut self, node: Node, operator: &str, from: usize) -> Node {
        if node.kind != Kind::Bool || self.numbers.len() == from {
            return node;
        }
        // `float` alone would accept `nan` and `true`.
        let check = |text| {
            format!(
                "{text} | float(none) is not none and {text} | trim(\"0123456789.eE+-\") == \"\""
            )
        };
        let checks = Vec::from_iter(self.numbers.drain(from..).map(check)).join(" and ");
        Node::new(
            Kind::Bool,
            format!("({} if {checks} else {})", node.code, operator.starts_with('!')),
        )
    }

    fn read_as_numbers(&mut self, nodes: &[&Node]) {
        let texts = nodes.iter().filter(|node| node.kind == Kind::Text);
        self.numbers.extend(texts.map(|node| node.or_zero()));
    }

    fn combine(&mut self, left: &Node, operator: &str, right: &Node) -> Option<Node> {
        let has = |kind: Kind| left.kind == kind || right.kind == kind;
        if matches!(operator, "-" | "*" | "/" | "%") {
            self.read_as_numbers(&[left, right]);
        }
        Some(match operator {
            "||" | "&&" if left.kind == Kind::Bool && right.kind == Kind::Bool => {
                let word = if operator == "||" { "or" } else { "and" };
                Node::new(Kind::Bool, format!("{} {word} {}", left.code, right.code))
            }
            "||" | "&&" => return None,
            "+" | "-" | "*" | "/" | "%" if has(Kind::Bool) => return None,
            // A computed number would be written as `1.0`.
            "+" if has(Kind::Text)
                && [left, right].iter().any(|it| it.code.contains("| float")) =>
            {
                return None;
            }
            // The remainder has the sign of the dividend.
            "%" => {
                let (a, b) = (left.number(), right.number());
                Node::new(Kind::Number, format!("({a} - {b} * ({a} / {b}) | int)"))
            }
            "+" if has(Kind::Text) => {
                Node::new(Kind::Text, format!("({} ~ {})", left.code, right.code))
            }
            "+" | "-" | "*" | "/" => {
                Node::new(Kind::Number, format!("{} {operator} {}", left.number(), right.number()))
            }
            _ => self.compare(left, operator, right),
        })
    }

    /// JavaScript compares values of different types as numbers.
    fn compare(&mut self, left: &Node, operator: &str, right: &Node) -> Node {
        if operator.len() == 3 && (left.kind == Kind::Text) != (right.kind == Kind::Text) {
            self.context.changed(format!("`{operator}` compares values, whatever their types"));
        }
        let is_order = operator.starts_with(['<', '>']);
        let has = |kind: Kind| left.kind == kind || right.kind == kind;
        // Release 2.x inserts every value that looks like a number as one.
        let is_unquoted = self.context.workflow.version <= Version::V2;
        let are_literal = is_literal(&left.code) && is_literal(&right.code);
        let orders_numbers =
            is_order && self.context.workflow.version == Version::V2 && !are_literal;
        let is_alike = left.kind == right.kind;
        let mut operand = |node: &Node| match node.kind {
            Kind::Text if is_alike && orders_numbers => node.number(),
            Kind::Text if is_alike => node.code.clone(),
            Kind::Text if is_unquoted && !is_order && has(Kind::Bool) => {
                format!("{} | lower", node.code)
            }
            Kind::Bool if is_unquoted && !is_order && has(Kind::Text) => {
                format!("({}) | string", bare(&node.code))
            }
            Kind::Text => {
                let text =
                    if is_unquoted && !is_order { node.code.clone() } else { node.or_zero() };
                let number = format!("{text} | float");
                self.numbers.push(text);
                number
            }
            // An output that no task has set is only unequal.
            Kind::NumberText if !is_order && has(Kind::Number) => {
                format!("{} | float(none)", node.code)
            }
            Kind::Bool if is_alike && !is_order && node.code.contains(' ') => {
                format!("({})", bare(&node.code))
            }
            Kind::Bool if is_alike && !is_order => node.code.clone(),
            Kind::Bool | Kind::Number | Kind::NumberText => node.number(),
        };
        let operator = operator.get(..2).unwrap_or(operator);
        Node::new(Kind::Bool, format!("{} {operator} {}", operand(left), operand(right)))
    }

    fn unary(&mut self) -> Option<Node> {
        self.depth += 1;
        let node = if self.depth > DEPTH_MAX {
            None
        } else if self.eat("!") {
            self.unary().map(|node| Node::new(Kind::Bool, format!("not ({})", bare(&node.truth()))))
        } else if self.eat("-") {
            let negative = |node: Node| match node.code.parse::<f64>() {
                Ok(_) => format!("-{}", node.code),
                Err(_) => format!("-({})", node.number()),
            };
            self.unary().map(|node| Node::new(Kind::Number, negative(node)))
        } else {
            self.primary().and_then(|node| self.members(node))
        };
        self.depth -= 1;
        node
    }

    fn members(&mut self, mut node: Node) -> Option<Node> {
        while self.eat(".") {
            let (name, text) = (self.take_while(char::is_alphabetic), node.code.clone());
            if node.kind != Kind::Text {
                return None;
            }
            if name == "length" {
                node = Node::new(Kind::Number, format!("{text} | length"));
                continue;
            }
            self.eat("(").then_some(())?;
            let argument =
                if self.rest.trim_start().starts_with(')') { None } else { Some(self.binary(0)?) };
            self.eat(")").then_some(())?;
            if name == "includes" {
                self.context
                    .changed("`includes` works on strings here, but not in DolphinScheduler");
            }
            let test = |code: String| Node::new(Kind::Bool, code);
            let argument = argument.filter(|one| one.kind != Kind::Bool);
            node = match (name, argument.as_ref().map(Node::text)) {
                ("toLowerCase", None) => Node::new(Kind::Text, format!("{text} | lower")),
                ("toUpperCase", None) => Node::new(Kind::Text, format!("{text} | upper")),
                ("trim", None) => Node::new(Kind::Text, format!("{text} | trim")),
                ("equals", Some(other)) => test(format!("{text} == {other}")),
                ("includes" | "contains", Some(part)) => test(format!("{part} in {text}")),
                ("startsWith", Some(part)) => test(format!("{text} is startingwith({part})")),
                ("endsWith", Some(part)) => test(format!("{text} is endingwith({part})")),
                ("indexOf", Some(part)) => {
                    let position = format!("{text} | split({part}) | first | length");
                    Node::new(Kind::Number, format!("({position} if {part} in {text} else -1)"))
                }
                _ => return None,
            };
        }
        Some(node)
    }

    fn primary(&mut self) -> Option<Node> {
        if self.eat("(") {
            let inner = self.binary(0)?;
            return self
                .eat(")")
                .then(|| Node::new(inner.kind, format!("({})", bare(&inner.code))));
        }
        if self.eat("${") {
            let (name, rest) = self.rest.split_once('}')?;
            self.rest = rest;
            return self.parameter(name);
        }
        if let Some(quote) = ["\"", "'"].into_iter().find(|quote| self.eat(quote)) {
            let (inner, rest) = self.rest.split_once(quote)?;
            self.rest = rest;
            return self.string(inner);
        }
        let word = self.take_while(|c| c.is_ascii_alphanumeric() || c == '.');
        match word {
            "true" | "false" => Some(Node::new(Kind::Bool, word)),
            _ => number(word),
        }
    }

    fn string(&mut self, inner: &str) -> Option<Node> {
        // DolphinScheduler turns every `'` into `"`, so a string cannot hold either.
        if inner.contains(['\\', '\'', '"']) {
            return None;
        }
        let mut value = text::Text::default();
        for token in text::tokens(inner) {
            let Token::Name(name) = token else {
                value.push_str(&token.source());
                continue;
            };
            let resolved = self.context.resolve_or_variable(name);
            if !resolved.is_number() {
                self.context.changed(format!(
                    "`${{{name}}}` in quotes is compared as text; DolphinScheduler quotes it \
                     again, which can make the condition invalid and so false"
                ));
            }
            value.append(resolved.text);
        }
        Some(Node::string(&value.expression()?))
    }

    fn parameter(&mut self, name: &str) -> Option<Node> {
        let resolved = self.context.resolve_or_variable(name);
        let code = resolved.text.expression()?;
        Some(match resolved.text.constant().and_then(number) {
            Some(constant) if resolved.is_number() => constant,
            _ if resolved.is_number() => Node::new(Kind::NumberText, code),
            _ if resolved.kind == "BOOLEAN" => {
                Node::new(Kind::Bool, format!("{code} | lower == \"true\""))
            }
            _ => Node::string(&code),
        })
    }
}

fn number(word: &str) -> Option<Node> {
    let code = match word.parse::<i64>() {
        Ok(whole) => whole.to_string(),
        Err(_) => word.parse::<f64>().ok().filter(|number| number.is_finite())?.to_string(),
    };
    Some(Node::new(Kind::Number, code))
}
