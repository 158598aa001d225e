//! Checks arguments, and calls of functions.

use std::ops::Range;

use minijinja::machinery::Span;
use minijinja::machinery::ast::{self, CallArg, CallType, Expr, Spanned};

use super::expressions::Node;
use super::tree::{Typed, extent};
use super::{Checker, Checking, Type};

/// The checked arguments of a call, a filter or a test.
#[derive(Default)]
pub(super) struct Arguments<'s> {
    pub(super) positional: Vec<Typed<'s>>,
    pub(super) keywords: Vec<(&'s str, Typed<'s>)>,
}

impl<'s> Arguments<'s> {
    pub(super) fn keyword(&self, name: &str) -> Option<&Typed<'s>> {
        self.keywords.iter().find(|(known, _)| *known == name).map(|(_, argument)| argument)
    }

    /// The argument at a position, or with a name.
    pub(super) fn get(&self, at: usize, name: &str) -> Option<&Typed<'s>> {
        self.positional.get(at).or_else(|| self.keyword(name))
    }

    pub(super) fn into_trees(self) -> Vec<CallArg<'s>> {
        let keywords = self.keywords.into_iter().map(|(name, it)| CallArg::Kwarg(name, it.tree));
        self.positional.into_iter().map(|it| CallArg::Pos(it.tree)).chain(keywords).collect()
    }
}

impl<'s> Checker<'s, '_> {
    pub(super) fn arguments(
        &mut self,
        given: &[CallArg<'s>],
        at: &Range<usize>,
    ) -> Checking<Arguments<'s>> {
        let mut arguments = Arguments::default();
        for argument in given {
            match argument {
                CallArg::Pos(node) => arguments.positional.push(self.value(node)?),
                CallArg::Kwarg(name, node) => arguments.keywords.push((name, self.value(node)?)),
                CallArg::PosSplat(_) | CallArg::KwargSplat(_) => {
                    let reason = "`*` and `**` hide the types of the arguments".to_owned();
                    return Err(self.fault(at, reason, "write each argument out"));
                }
            }
        }
        Ok(arguments)
    }

    pub(super) fn call(&mut self, call: &ast::Call<'s>, span: Span) -> Node<'s> {
        let (call, of) = self.checked_call(call)?;
        Ok((Expr::Call(Spanned::new(call, span)), of))
    }

    pub(super) fn checked_call(&mut self, call: &ast::Call<'s>) -> Checking<(ast::Call<'s>, Type)> {
        let (at, span) = (extent(&call.expr), call.expr.span());
        let mut arguments = self.arguments(&call.args, &at)?;
        let variable = |id| Expr::Var(Spanned::new(ast::Var { id }, span));
        let (expr, of) = match call.identify_call() {
            CallType::Function(name) => (variable(name), self.function(name, &mut arguments, &at)?),
            CallType::Method(Expr::Var(it), name @ ("cycle" | "changed")) if it.id == "loop" => {
                let any = arguments.positional.iter().fold(Type::Null, |any, it| any.join(&it.of));
                let method = ast::GetAttr { expr: variable(it.id), name };
                let of = if name == "cycle" { any } else { Type::Bool };
                (Expr::GetAttr(Spanned::new(method, span)), of)
            }
            CallType::Method(..) | CallType::Object(_) => {
                let reason =
                    format!("`{}` cannot be called: values have no methods", self.written(&at));
                let help =
                    "use a filter, as in `| split(',')`, or a test, as in `is startingwith('a')`";
                return Err(self.fault(&at, reason, help));
            }
        };
        Ok((ast::Call { expr, args: arguments.into_trees() }, of))
    }

    fn function(&self, name: &str, given: &mut Arguments<'s>, at: &Range<usize>) -> Checking<Type> {
        let (count, has_keywords) = (given.positional.len(), !given.keywords.is_empty());
        Ok(match name {
            "success" | "failure" | "always" if count == 0 && !has_keywords => Type::Bool,
            "range" if (1..=3).contains(&count) && !has_keywords => {
                for bound in std::mem::take(&mut given.positional) {
                    let at = bound.at.clone();
                    given.positional.push(Typed {
                        tree: self.number(bound)?,
                        of: Type::Number,
                        at,
                    });
                }
                Type::list(Type::Number)
            }
            "dict" | "namespace" if count <= 1 => {
                let fields = given.keywords.iter().map(|(name, it)| (*name, it.of.clone()));
                let own = Type::map(fields, Type::Null);
                given.positional.iter().fold(own, |own, base| own.join(&base.of))
            }
            "debug" | "loop" => Type::Text,
            "success" | "failure" | "always" | "range" | "dict" | "namespace" => {
                let reason = format!("`{name}` does not take these arguments");
                return Err(self.fault(at, reason, "check the parentheses after it"));
            }
            _ => {
                let help = "convert with a filter, as in `VALUE | int`";
                return Err(self.fault(at, format!("unknown function `{name}`"), help));
            }
        })
    }
}
