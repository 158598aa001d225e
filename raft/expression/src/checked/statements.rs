//! Checks statements, and follows the types of the variables that they set.

use std::collections::BTreeMap;

use minijinja::machinery::ast::{self, Expr, Spanned, Stmt};

use super::tree::extent;
use super::{Checker, Checking, Role, Type};

impl<'s> Checker<'s, '_> {
    pub(super) fn statement(&mut self, node: &Stmt<'s>) -> Checking<Stmt<'s>> {
        Ok(match node {
            Stmt::Template(it) => {
                let children = self.body(&it.children)?;
                Stmt::Template(Spanned::new(ast::Template { children }, it.span()))
            }
            Stmt::EmitExpr(it) => {
                let expr = self.outermost(&it.expr, Role::Value)?.tree;
                Stmt::EmitExpr(Spanned::new(ast::EmitExpr { expr }, it.span()))
            }
            Stmt::EmitRaw(it) => {
                Stmt::EmitRaw(Spanned::new(ast::EmitRaw { raw: it.raw }, it.span()))
            }
            Stmt::ForLoop(it) => Stmt::ForLoop(Spanned::new(self.for_loop(it)?, it.span())),
            Stmt::IfCond(it) => Stmt::IfCond(Spanned::new(self.branches(it)?, it.span())),
            Stmt::WithBlock(it) => Stmt::WithBlock(Spanned::new(self.with(it)?, it.span())),
            Stmt::Set(it) => {
                let value = self.outermost(&it.expr, Role::Value)?;
                let set =
                    ast::Set { target: self.assign(&it.target, &value.of)?, expr: value.tree };
                Stmt::Set(Spanned::new(set, it.span()))
            }
            Stmt::SetBlock(it) => Stmt::SetBlock(Spanned::new(self.capture(it)?, it.span())),
            Stmt::AutoEscape(it) => {
                let (enabled, body) = (self.value(&it.enabled)?.tree, self.body(&it.body)?);
                Stmt::AutoEscape(Spanned::new(ast::AutoEscape { enabled, body }, it.span()))
            }
            Stmt::FilterBlock(it) => {
                let (filter, body) = (self.value(&it.filter)?.tree, self.body(&it.body)?);
                let block = ast::FilterBlock { filter, filter_span: it.filter_span, body };
                Stmt::FilterBlock(Spanned::new(block, it.span()))
            }
            Stmt::Do(it) => {
                let call = Spanned::new(self.checked_call(&it.call)?.0, it.call.span());
                Stmt::Do(Spanned::new(ast::Do { call }, it.span()))
            }
        })
    }

    fn body(&mut self, nodes: &[Stmt<'s>]) -> Checking<Vec<Stmt<'s>>> {
        self.nested(|this| nodes.iter().map(|node| this.statement(node)).collect())
    }

    fn branches(&mut self, choice: &ast::IfCond<'s>) -> Checking<ast::IfCond<'s>> {
        let expr = self.outermost(&choice.expr, Role::Test)?.tree;
        let was_in_branch = std::mem::replace(&mut self.is_in_branch, true);
        let (true_body, false_body) =
            (self.body(&choice.true_body)?, self.body(&choice.false_body)?);
        self.is_in_branch = was_in_branch;
        Ok(ast::IfCond { expr, true_body, false_body })
    }

    fn capture(&mut self, block: &ast::SetBlock<'s>) -> Checking<ast::SetBlock<'s>> {
        let body = self.body(&block.body)?;
        let filter = block.filter.as_ref().map(|filter| self.value(filter)).transpose()?;
        let target =
            self.assign(&block.target, filter.as_ref().map_or(&Type::Text, |it| &it.of))?;
        Ok(ast::SetBlock { target, filter: filter.map(|it| it.tree), body })
    }

    /// Runs `check` with variables of its own.
    fn framed<T>(&mut self, check: impl FnOnce(&mut Self) -> Checking<T>) -> Checking<T> {
        self.frames.push(BTreeMap::new());
        let was_in_branch = std::mem::take(&mut self.is_in_branch);
        let checked = check(self);
        self.is_in_branch = was_in_branch;
        self.frames.pop();
        checked
    }

    fn with(&mut self, block: &ast::WithBlock<'s>) -> Checking<ast::WithBlock<'s>> {
        self.framed(|this| {
            let mut assignments = Vec::new();
            for (target, value) in &block.assignments {
                let value = this.outermost(value, Role::Value)?;
                assignments.push((this.assign(target, &value.of)?, value.tree));
            }
            Ok(ast::WithBlock { assignments, body: this.body(&block.body)? })
        })
    }

    fn for_loop(&mut self, each: &ast::ForLoop<'s>) -> Checking<ast::ForLoop<'s>> {
        let items = self.outermost(&each.iter, Role::Items)?;
        self.check_container(&items, "as the items of a loop", true)?;
        let item = items.of.items();
        let (target, filter_expr, body) = self.framed(|this| {
            let target = this.assign(&each.target, &item)?;
            let filter = each.filter_expr.as_ref().map(|test| this.outermost(test, Role::Test));
            let filter = filter.transpose()?.map(|test| test.tree);
            let neighbours = [("previtem", item.clone()), ("nextitem", item.clone())];
            this.set("loop", &Type::map(neighbours, Type::Json));
            Ok((target, filter, this.body(&each.body)?))
        })?;
        let else_body = self.framed(|this| this.body(&each.else_body))?;
        let (iter, recursive) = (items.tree, each.recursive);
        Ok(ast::ForLoop { target, iter, filter_expr, recursive, body, else_body })
    }

    /// Records the type of a target, and copies it.
    #[expect(clippy::wildcard_enum_match_arm, reason = "the parser allows no other target")]
    fn assign(&mut self, target: &Expr<'s>, of: &Type) -> Checking<Expr<'s>> {
        let span = target.span();
        let mut unpack = |targets: &[Expr<'s>]| {
            if of.is_untyped() {
                let reason = "text cannot be taken apart into several names".to_owned();
                return Err(self.fault(&extent(target), reason, super::tree::TO_STRUCTURE));
            }
            let part = |(at, it): (usize, _)| self.assign(it, &of.field(Some(&at.to_string())));
            targets.iter().enumerate().map(part).collect::<Checking<Vec<_>>>()
        };
        Ok(match target {
            Expr::List(it) => {
                Expr::List(Spanned::new(ast::List { items: unpack(&it.items)? }, span))
            }
            Expr::Tuple(it) => {
                Expr::Tuple(Spanned::new(ast::Tuple { items: unpack(&it.items)? }, span))
            }
            Expr::Var(name) => {
                self.set(name.id, of);
                Expr::Var(Spanned::new(ast::Var { id: name.id }, span))
            }
            Expr::GetAttr(field) => {
                let added = Type::map([(field.name, self.as_value(of))], Type::Null);
                let name = if let Expr::Var(name) = &field.expr { name.id } else { "" };
                if let Some(known) = self.frames.iter_mut().rev().find_map(|it| it.get_mut(name)) {
                    *known = known.join(&added);
                }
                let expr = self.expression(&field.expr)?.tree;
                Expr::GetAttr(Spanned::new(ast::GetAttr { expr, name: field.name }, span))
            }
            _ => self.expression(target)?.tree,
        })
    }

    /// In a branch, the earlier value may stay.
    fn set(&mut self, name: &'s str, of: &Type) {
        let earlier = self.frames.iter().rev().find_map(|frame| frame.get(name));
        let of = match earlier.filter(|_| self.is_in_branch) {
            Some(earlier) => self.as_value(earlier).join(&self.as_value(of)),
            None => of.clone(),
        };
        if let Some(frame) = self.frames.last_mut() {
            frame.insert(name, of);
        }
    }
}
