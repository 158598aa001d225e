//! Checks names, literals, fields, subscripts and tests of truth.

use minijinja::machinery::Span;
use minijinja::machinery::ast::{self, BinOpKind, Expr, Spanned, UnaryOpKind};
use minijinja::value::{Value as Item, ValueKind};

use super::run::{KEY, Mode};
use super::tree::{TO_STRUCTURE, Typed, binary, call, constant, extent, unary};
use super::{Checker, Checking, Type};

/// A checked node and its type.
pub(super) type Node<'s> = Checking<(Expr<'s>, Type)>;

const TO_TRUTH: &str = "add `| bool` for `true` or `false`, compare it as in `> 0` or `!= ''`, or \
                        give a fallback with `| default(VALUE, true)`";

impl<'s> Checker<'s, '_> {
    pub(super) fn expression(&mut self, node: &Expr<'s>) -> Checking<Typed<'s>> {
        let (tree, of) = self.nested(|this| this.node(node))?;
        Ok(Typed { tree, of, at: extent(node) })
    }

    /// Like [`expression`](Self::expression), for a value that is stored or passed on.
    pub(super) fn value(&mut self, node: &Expr<'s>) -> Checking<Typed<'s>> {
        let typed = self.expression(node)?;
        Ok(Typed { of: self.as_value(&typed.of), ..typed })
    }

    fn node(&mut self, node: &Expr<'s>) -> Node<'s> {
        let span = node.span();
        match node {
            Expr::Var(name) => {
                let tree = Expr::Var(Spanned::new(ast::Var { id: name.id }, span));
                Ok((tree, self.type_of_name(name.id)))
            }
            Expr::Const(it) => Ok((constant(it.value.clone(), span), type_of_literal(&it.value))),
            Expr::Slice(slice) => self.slice(slice, span),
            Expr::UnaryOp(it) => match it.op {
                UnaryOpKind::Not => {
                    Ok((unary(UnaryOpKind::Not, self.truth(&it.expr)?, span), Type::Bool))
                }
                UnaryOpKind::Neg => self.negation(&it.expr, span),
            },
            Expr::BinOp(operation) => self.operation(operation, span),
            Expr::Compare(chain) => self.chain(chain, span),
            Expr::IfExpr(choice) => self.choice(choice, span, Self::value),
            Expr::Filter(filter) => self.filter(filter, span),
            Expr::Test(test) => self.test(test, span),
            Expr::GetAttr(it) => {
                let container = self.expression(&it.expr)?;
                self.attribute(container, it.name, span)
            }
            Expr::GetItem(it) => {
                let (container, key) =
                    (self.expression(&it.expr)?, self.value(&it.subscript_expr)?);
                self.subscript(container, key, span)
            }
            Expr::Call(it) => self.call(it, span),
            Expr::List(list) => {
                let (items, types) = self.all(&list.items)?;
                Ok((Expr::List(Spanned::new(ast::List { items }, span)), Type::tuple(types)))
            }
            Expr::Tuple(tuple) => {
                let (items, types) = self.all(&tuple.items)?;
                Ok((Expr::Tuple(Spanned::new(ast::Tuple { items }, span)), Type::tuple(types)))
            }
            Expr::Map(map) => self.map(map, span),
        }
    }

    fn all(&mut self, nodes: &[Expr<'s>]) -> Checking<(Vec<Expr<'s>>, Vec<Type>)> {
        nodes.iter().map(|node| self.value(node).map(|it| (it.tree, it.of))).collect()
    }

    fn map(&mut self, map: &ast::Map<'s>, span: Span) -> Node<'s> {
        let ((keys, _), (values, types)) = (self.all(&map.keys)?, self.all(&map.values)?);
        let names: Vec<_> =
            keys.iter().map(|key| key.as_const().map(|it| it.to_string())).collect();
        let fields = names.iter().zip(&types);
        let computed = fields.clone().filter(|(name, _)| name.is_none());
        let rest = computed.fold(Type::Null, |rest, (_, of)| rest.join(of));
        let named = fields.filter_map(|(name, of)| Some((name.as_deref()?, of.clone())));
        let of = Type::map(named, rest);
        Ok((Expr::Map(Spanned::new(ast::Map { keys, values }, span)), of))
    }

    /// Checks `a if test else b`, with `check` for both branches.
    fn choice(
        &mut self,
        choice: &ast::IfExpr<'s>,
        span: Span,
        check: fn(&mut Self, &Expr<'s>) -> Checking<Typed<'s>>,
    ) -> Node<'s> {
        let (test_expr, chosen) = (self.truth(&choice.test_expr)?, check(self, &choice.true_expr)?);
        let other = choice.false_expr.as_ref().map(|other| check(self, other)).transpose()?;
        let of = chosen.of.join(other.as_ref().map_or(&Type::Null, |other| &other.of));
        let (true_expr, false_expr) = (chosen.tree, other.map(|other| other.tree));
        Ok((Expr::IfExpr(Spanned::new(ast::IfExpr { test_expr, true_expr, false_expr }, span)), of))
    }

    /// Checks an expression of which only the truth matters.
    pub(super) fn truth(&mut self, node: &Expr<'s>) -> Checking<Expr<'s>> {
        self.tested(node).map(|typed| typed.tree)
    }

    /// The type of the result says whether it is a boolean.
    #[expect(clippy::wildcard_enum_match_arm, reason = "the others are tested as values")]
    pub(super) fn tested(&mut self, node: &Expr<'s>) -> Checking<Typed<'s>> {
        let (span, at) = (node.span(), extent(node));
        let (tree, of) = self.nested(|this| match node {
            Expr::BinOp(it) if matches!(it.op, BinOpKind::ScAnd | BinOpKind::ScOr) => {
                let either = binary(it.op, [this.truth(&it.left)?, this.truth(&it.right)?], span);
                let negated = unary(UnaryOpKind::Not, either, span);
                Ok((unary(UnaryOpKind::Not, negated, span), Type::Bool))
            }
            Expr::IfExpr(choice) => this.choice(choice, span, Self::tested),
            _ => {
                let typed = this.value(node)?;
                let of = typed.of.clone();
                Ok((this.testable(typed)?, of))
            }
        })?;
        Ok(Typed { tree, of, at })
    }

    /// Converts an operand, so that the engine finds it true or false as its type demands.
    pub(super) fn testable(&self, operand: Typed<'s>) -> Checking<Expr<'s>> {
        match Mode::of_truth(&operand.of) {
            Some(Mode::Plain) => Ok(operand.tree),
            Some(mode) => Ok(self.cast(operand, mode)),
            None => Err(self.misuse(&operand, "as true or false", TO_TRUTH)),
        }
    }

    /// Checks a whole condition, which must be a boolean.
    pub(super) fn condition(&mut self, node: &Expr<'s>) -> Checking<Typed<'s>> {
        let tested = self.tested(node)?;
        if matches!(tested.of, Type::Bool | Type::Json) {
            return Ok(tested);
        }
        let help = match &tested.of {
            of if of.is_structure() => "compare its length, as in `| length > 0`",
            of if *of == Type::Number => "compare it, as in `> 0`",
            _ => "compare it, as in `!= ''`, or add `| bool`",
        };
        Err(self.misuse(&tested, "as a condition", help))
    }

    fn attribute(&self, container: Typed<'s>, name: &'s str, span: Span) -> Node<'s> {
        self.check_container(&container, &format!("as a map with the field `{name}`"), false)?;
        let is_pair = matches!(name, "grouper" | "list") && container.of.is_list();
        let key = if is_pair { ["0", "1"][usize::from(name == "list")] } else { name };
        if container.of.is_list() && !is_pair {
            let help = format!("pick an item first, or add `| map(attribute='{name}')`");
            return Err(self.misuse(&container, "as a map", &help));
        }
        let (of, is_variable) = self.entry(&container.of, Some(key));
        let tree = Expr::GetAttr(Spanned::new(ast::GetAttr { expr: container.tree, name }, span));
        Ok(self.parsed_if(is_variable, Typed { tree, of, at: container.at }))
    }

    pub(super) fn subscript(&self, container: Typed<'s>, key: Typed<'s>, span: Span) -> Node<'s> {
        self.check_container(&container, "as a list or a map", true)?;
        let name = key.literal().map(Item::to_string);
        let (of, is_variable) = self.entry(&container.of, name.as_deref());
        let at = container.at.clone();
        let tree = if container.of.is_map() || container.of.is_result() {
            call(KEY, [container.tree, key.tree], span)
        } else {
            let expr = self.cast_unless(container.of.is_list(), container, Mode::Text);
            let item = ast::GetItem { expr, subscript_expr: self.number(key)? };
            Expr::GetItem(Spanned::new(item, span))
        };
        Ok(self.parsed_if(is_variable, Typed { tree, of, at }))
    }

    /// The type of an entry, and whether it is a variable that the file declares as a list or a map.
    fn entry(&self, container: &Type, key: Option<&str>) -> (Type, bool) {
        let of = self.type_of_field(container, key);
        let is_variable = *container == Type::Lookup("vars") && of.is_structure();
        (of, is_variable)
    }

    /// `--var` gives such a variable as JSON text.
    fn parsed_if(&self, is_variable: bool, entry: Typed<'s>) -> (Expr<'s>, Type) {
        let of = entry.of.clone();
        let span = entry.tree.span();
        let entry = Typed { at: entry.at.start..span.end_offset as usize, ..entry };
        (self.cast_unless(!is_variable, entry, Mode::Parsed), of)
    }

    fn cast_unless(&self, is_kept: bool, operand: Typed<'s>, mode: Mode) -> Expr<'s> {
        if is_kept { operand.tree } else { self.cast(operand, mode) }
    }

    pub(super) fn check_container(
        &self,
        container: &Typed<'s>,
        usage: &str,
        may_be_text: bool,
    ) -> Checking<()> {
        let of = &container.of;
        let is_text = of.is_text() || *of == Type::Piece;
        if of.is_structure() || of.is_result() || may_be_text && is_text {
            return Ok(());
        }
        let help = match (is_text || of.is_untyped(), may_be_text) {
            (false, _) => "only a list, a map or text has parts",
            (true, true) => TO_STRUCTURE,
            (true, false) => "add `| from_json` if it holds JSON, as in `(TEXT | from_json).FIELD`",
        };
        Err(self.misuse(container, usage, help))
    }

    fn slice(&mut self, slice: &ast::Slice<'s>, span: Span) -> Node<'s> {
        let whole = self.value(&slice.expr)?;
        if matches!(whole.of, Type::Number | Type::Bool) || whole.of.is_map() {
            return Err(self.misuse(&whole, "in a slice", "add `| string` to slice its text"));
        }
        let is_text = !whole.of.is_list() && !whole.of.is_result();
        let of = match &whole.of {
            of if is_text => of.as_piece(),
            of if of.is_list() => Type::list(of.items()),
            _ => Type::Json,
        };
        let expr = self.cast_unless(!is_text, whole, Mode::Text);
        let mut bound = |node: &Option<Expr<'s>>| {
            let number = |node| self.value(node).and_then(|bound| self.number(bound));
            node.as_ref().map(number).transpose()
        };
        let (start, stop, step) = (bound(&slice.start)?, bound(&slice.stop)?, bound(&slice.step)?);
        Ok((Expr::Slice(Spanned::new(ast::Slice { expr, start, stop, step }, span)), of))
    }
}

#[expect(clippy::wildcard_enum_match_arm, reason = "the language has no other literals")]
fn type_of_literal(value: &Item) -> Type {
    match value.kind() {
        ValueKind::Number => Type::Number,
        ValueKind::Bool => Type::Bool,
        ValueKind::String => Type::Text,
        _ => Type::Null,
    }
}
