//! Builds a [`Tree`] from the output of the engine's parser.

use std::collections::BTreeSet;
use std::ops::Range;

use minijinja::machinery::ast::{self, BinOpKind, CallArg, Expr, Stmt, UnaryOpKind};
use minijinja::machinery::{parse, parse_expr};
use minijinja::value::ValueKind;

use super::{Kind, Node, Part, Path, SyntaxError, Tree};
use crate::engine::{ENGINE, OPEN, describe, only_expression, too_long};
use crate::sandbox::source::{self, Form, Refusal};
use crate::{EXPRESSION_BYTES_MAX, Piece, is_template, pieces, sandbox};

impl<'t> Tree<'t> {
    /// Parses a template. As in rendering, the texts between secrets are separate templates.
    ///
    /// # Errors
    ///
    /// If the template is malformed or too deep.
    pub fn of_template(text: &'t str) -> Result<Self, SyntaxError> {
        let mut tree = Self::default();
        for piece in pieces(text) {
            let Piece::Text(source) = piece else {
                tree.parts.push(Part::Secret);
                continue;
            };
            let offset = source.as_ptr().addr() - text.as_ptr().addr();
            if !is_template(source) {
                tree.parts.push(Part::Literal(offset, source));
            } else if let Err(error) = tree.add(source, offset, Form::Template(&ENGINE)) {
                let line = error.line + text[..offset].matches('\n').count();
                return Err(SyntaxError { line, ..error });
            }
        }
        Ok(tree)
    }

    /// Parses a condition, with or without `${{ }}` around it.
    ///
    /// # Errors
    ///
    /// If the condition is malformed, too deep or too long.
    pub fn of_condition(text: &'t str) -> Result<Self, SyntaxError> {
        let (source, mut tree) = (only_expression(text).unwrap_or(text), Self::default());
        if source.len() > EXPRESSION_BYTES_MAX {
            return Err(SyntaxError { reason: too_long(source), line: 1 });
        }
        tree.add(source, 0, Form::Expression).map(|()| tree)
    }

    fn add(&mut self, source: &'t str, offset: usize, form: Form<'_>) -> Result<(), SyntaxError> {
        let mut builder = Builder { tree: self, source, offset, locals: Vec::new(), captures: 0 };
        let built = sandbox::without_panic(|| {
            // The parser, the builder and the users of the tree all recurse.
            if let Err(Refusal { line }) = source::prepare(source, form) {
                return Ok(Err(SyntaxError { reason: Refusal::reason(), line }));
            }
            match form {
                Form::Template(engine) => {
                    builder.statement(&parse(source, "<string>", engine.syntax().clone())?);
                }
                Form::Expression => builder.output(0, &parse_expr(source)?),
            }
            Ok(Ok(()))
        });
        built.map_err(|it| SyntaxError { reason: describe(&it), line: it.line().unwrap_or(1) })?
    }
}

struct Builder<'b, 't> {
    tree: &'b mut Tree<'t>,
    source: &'t str,
    /// Where `source` starts in the template.
    offset: usize,
    /// The variables that are certainly set, for each open scope.
    locals: Vec<BTreeSet<&'t str>>,
    /// The number of open statements that take the output of their body.
    captures: usize,
}

impl<'t> Builder<'_, 't> {
    fn statement(&mut self, statement: &Stmt<'t>) {
        self.tree.has_statements |=
            !matches!(statement, Stmt::Template(_) | Stmt::EmitRaw(_) | Stmt::EmitExpr(_));
        match statement {
            Stmt::Template(it) => self.body(&it.children),
            Stmt::EmitRaw(it) => {
                let at = self.offset + it.span().start_offset as usize;
                self.tree.parts.push(Part::Literal(at, it.raw));
            }
            Stmt::EmitExpr(it) if self.captures > 0 => self.take(Kind::Other, [&it.expr]),
            Stmt::EmitExpr(it) => {
                let open = self.source[..it.span().start_offset as usize].rfind(OPEN);
                self.output(self.offset + open.unwrap_or(0), &it.expr);
            }
            Stmt::IfCond(it) => {
                self.take(Kind::If, [&it.expr]);
                self.body(&it.true_body);
                self.body(&it.false_body);
            }
            Stmt::ForLoop(it) => {
                self.take(Kind::Loop, [&it.iter]);
                self.locals.push(BTreeSet::from(["loop"]));
                self.assign(&it.target);
                self.take(Kind::If, &it.filter_expr);
                self.body(&it.body);
                self.locals.pop();
                self.body(&it.else_body);
            }
            Stmt::WithBlock(it) => {
                self.locals.push(BTreeSet::new());
                for (target, value) in &it.assignments {
                    self.take(Kind::Bind, [value]);
                    self.assign(target);
                }
                self.body(&it.body);
                self.locals.pop();
            }
            Stmt::Set(it) => {
                self.take(Kind::Bind, [&it.expr]);
                self.assign(&it.target);
            }
            Stmt::SetBlock(it) => {
                self.capture(Kind::Bind, &it.body, it.filter.as_ref());
                self.assign(&it.target);
            }
            Stmt::FilterBlock(it) => self.capture(Kind::Other, &it.body, Some(&it.filter)),
            Stmt::AutoEscape(it) => self.capture(Kind::Other, &it.body, Some(&it.enabled)),
            Stmt::Do(it) => {
                let (kind, operands) = call(&it.call);
                self.take(kind, operands);
            }
        }
    }

    fn body(&mut self, statements: &[Stmt<'t>]) {
        self.locals.push(BTreeSet::new());
        for statement in statements {
            self.statement(statement);
        }
        self.locals.pop();
    }

    fn capture(&mut self, kind: Kind<'t>, body: &[Stmt<'t>], argument: Option<&Expr<'t>>) {
        self.captures += 1;
        self.body(body);
        self.captures -= 1;
        self.take(kind, argument);
    }

    fn output(&mut self, at: usize, expression: &Expr<'t>) {
        let (node, _) = self.node(expression);
        self.tree.parts.push(Part::Output(at, node));
    }

    /// Adds the expressions of a statement.
    fn take<'e>(&mut self, kind: Kind<'t>, values: impl IntoIterator<Item = &'e Expr<'t>>)
    where
        't: 'e,
    {
        let operands = values.into_iter().map(|value| self.node(value).0).collect();
        self.tree.parts.push(Part::Statement(Node { kind, operands }));
    }

    fn assign(&mut self, target: &Expr<'t>) {
        match (target, self.locals.last_mut()) {
            (Expr::Var(it), Some(scope)) => drop(scope.insert(it.id)),
            (Expr::List(it), _) => it.items.iter().for_each(|item| self.assign(item)),
            (Expr::Tuple(it), _) => it.items.iter().for_each(|item| self.assign(item)),
            _ => {}
        }
    }

    /// Returns a node and its bytes, which are exact for a variable and its lookups. Only this
    /// function recurses, and its frame is small.
    fn node(&self, expression: &Expr<'t>) -> (Node<'t>, Range<usize>) {
        let (kind, inner) = shape(expression);
        let (mut operands, mut first) = (Vec::with_capacity(inner.len()), None);
        for operand in inner {
            let (node, at) = self.node(operand);
            operands.push(node);
            first.get_or_insert(at);
        }
        self.finish(expression, Node { kind, operands }, first)
    }

    /// Gives equivalent spellings one form. `first` is the place of the first operand.
    #[expect(clippy::wildcard_enum_match_arm, reason = "the others have one spelling")]
    fn finish(
        &self,
        expression: &Expr<'t>,
        mut node: Node<'t>,
        first: Option<Range<usize>>,
    ) -> (Node<'t>, Range<usize>) {
        let span = expression.span();
        let mut at = span.start_offset as usize..span.end_offset as usize;
        match expression {
            Expr::Var(it) if !self.locals.iter().any(|scope| scope.contains(it.id)) => {
                node.kind = Kind::Path(Path { text: it.id, names: vec![it.id.to_owned()] });
            }
            Expr::GetAttr(_) | Expr::GetItem(_) => {
                if let Expr::GetAttr(it) = expression {
                    node.operands.push(leaf(Kind::Text(it.name.to_owned())));
                }
                at.start = first.map_or(at.start, |container| self.group_start(container));
                node = lookup(node.operands, self.source.get(at.clone()).unwrap_or_default());
            }
            Expr::BinOp(it) if matches!(it.op, BinOpKind::Ne) => {
                node = Node { kind: Kind::Not, operands: vec![node] };
            }
            // The input is the body of a statement.
            Expr::Filter(it) if it.expr.is_none() => node.operands.insert(0, leaf(Kind::Other)),
            Expr::Filter(it) => hide_keywords(&mut node.operands, &it.args),
            _ => {}
        }
        (node, at)
    }

    /// Where an expression starts with the parentheses around it.
    fn group_start(&self, at: Range<usize>) -> usize {
        let (mut before, mut after) = (&self.source[..at.start], &self.source[at.end..]);
        while let (Some(left), Some(right)) =
            (before.trim_end().strip_suffix('('), after.trim_start().strip_prefix(')'))
        {
            (before, after) = (left, right);
        }
        before.len()
    }
}

fn leaf(kind: Kind<'_>) -> Node<'_> {
    Node { kind, operands: Vec::new() }
}

/// A string key continues a path.
fn lookup<'t>(mut operands: Vec<Node<'t>>, text: &'t str) -> Node<'t> {
    use Kind::{Path, Text};
    let [Node { kind: Path(path), .. }, Node { kind: Text(key), .. }] = &mut operands[..] else {
        return Node { kind: Kind::Item(text), operands };
    };
    path.names.push(std::mem::take(key));
    path.text = text;
    operands.swap_remove(0)
}

/// Wraps the arguments that have no position, so that no pattern takes them for positional ones.
fn hide_keywords(operands: &mut [Node<'_>], arguments: &[CallArg<'_>]) {
    for (operand, argument) in operands.iter_mut().skip(1).zip(arguments) {
        if !matches!(argument, CallArg::Pos(_)) {
            let value = std::mem::replace(operand, leaf(Kind::Other));
            operand.operands.push(value);
        }
    }
}

/// The operation and the operands of an expression.
fn shape<'e, 't>(expression: &'e Expr<'t>) -> (Kind<'t>, Vec<&'e Expr<'t>>) {
    match expression {
        Expr::Var(_) => (Kind::Other, Vec::new()),
        Expr::Const(it) => {
            let kind = match it.value.as_str() {
                Some(text) => Kind::Text(text.to_owned()),
                None if it.value.kind() == ValueKind::Bool => Kind::Bool(it.value.is_true()),
                None if it.value.is_number() => Kind::Number,
                None => Kind::Other,
            };
            (kind, Vec::new())
        }
        Expr::GetAttr(it) => (Kind::Other, vec![&it.expr]),
        Expr::GetItem(it) => (Kind::Other, vec![&it.expr, &it.subscript_expr]),
        Expr::Slice(it) => {
            let bounds = [&it.start, &it.stop, &it.step].into_iter().flatten();
            (Kind::Slice, [&it.expr].into_iter().chain(bounds).collect())
        }
        Expr::UnaryOp(it) if matches!(it.op, UnaryOpKind::Not) => (Kind::Not, vec![&it.expr]),
        Expr::UnaryOp(it) => (Kind::Minus, vec![&it.expr]),
        Expr::BinOp(it) => (binary(it.op), vec![&it.left, &it.right]),
        Expr::Compare(it) => {
            (Kind::Order, [&it.expr].into_iter().chain(it.ops.iter().map(|op| &op.expr)).collect())
        }
        Expr::IfExpr(it) => {
            (Kind::If, [&it.test_expr, &it.true_expr].into_iter().chain(&it.false_expr).collect())
        }
        Expr::Filter(it) => (Kind::Filter(it.name), operands(it.expr.as_ref(), &it.args)),
        Expr::Test(it) => (Kind::Test(it.name), operands(Some(&it.expr), &it.args)),
        Expr::Call(it) => call(it),
        Expr::List(it) => (Kind::List, it.items.iter().collect()),
        Expr::Tuple(it) => (Kind::List, it.items.iter().collect()),
        Expr::Map(it) => (Kind::Other, it.keys.iter().chain(&it.values).collect()),
    }
}

fn binary(operator: BinOpKind) -> Kind<'static> {
    use BinOpKind as Op;
    match operator {
        Op::Eq | Op::Ne => Kind::Equal,
        Op::Lt | Op::Lte | Op::Gt | Op::Gte => Kind::Order,
        Op::In => Kind::In,
        Op::ScAnd | Op::ScOr => Kind::Logic,
        Op::Sub => Kind::Minus,
        Op::Add | Op::Mul | Op::Div | Op::FloorDiv | Op::Rem | Op::Pow => Kind::Arithmetic,
        Op::Concat => Kind::Other,
    }
}

/// The name of any other function is a read from the context.
fn call<'e, 't>(call: &'e ast::Call<'t>) -> (Kind<'t>, Vec<&'e Expr<'t>>) {
    if let Expr::Var(it) = &call.expr
        && ENGINE.globals().any(|(name, _)| name == it.id)
    {
        return (Kind::Call(it.id), operands(None, &call.args));
    }
    (Kind::Other, operands(Some(&call.expr), &call.args))
}

fn operands<'e, 't>(input: Option<&'e Expr<'t>>, given: &'e [CallArg<'t>]) -> Vec<&'e Expr<'t>> {
    use CallArg::{Kwarg, KwargSplat, Pos, PosSplat};
    let values = given.iter().map(|(Pos(it) | Kwarg(_, it) | PosSplat(it) | KwargSplat(it))| it);
    input.into_iter().chain(values).collect()
}
