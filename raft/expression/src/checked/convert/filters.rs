//! Filters that test, compare or order their input.

use std::ops::Range;

use minijinja::machinery::ast::{CallArg, Expr, Filter};

use super::super::filters::along;
use super::super::run::Operator;
use super::super::{Checker, Type};
use super::comparisons::TYPE_TESTS;
use super::operand::Operand;
use super::{Rewrite, truth};

impl<'s> Checker<'s, '_> {
    pub(super) fn old_filter<'n>(
        &self,
        filter: &Filter<'s>,
        at: &Range<usize>,
        input: &mut Operand<'n, 's>,
        arguments: &mut [Operand<'n, 's>],
    ) -> Rewrite {
        let keyword = |name: &str| {
            filter
                .args
                .iter()
                .position(|it| matches!(it, CallArg::Kwarg(given, _) if *given == name))
        };
        let item = input.of.items();
        match (filter.name, arguments) {
            ("bool", _) => Ok(truth::bool(input)),
            ("default" | "d", [fallback, _]) => Ok(truth::default(input, fallback)),
            ("map", [name, ..]) if name.literal_text() == Some("bool") && item != Type::Bool => {
                Err(self.changed(at, "compare each item, as in `select('eq', 'yes')`"))
            }
            ("sum", _) if item == Type::Text => {
                input.make_result();
                Ok(None)
            }
            ("sort" | "min" | "max" | "dictsort", arguments) if keyword("type").is_none() => {
                let path = keyword("attribute").map(|at| arguments[at].literal_text());
                let key = match (filter.name, path) {
                    ("dictsort", _) if keyword("by").is_none() => Type::Text,
                    ("dictsort", _) => input.of.field(None),
                    (_, Some(path)) => path.map_or(Type::Json, |path| along(&item, path)),
                    (_, None) => item,
                };
                if key != Type::Json || input.is_outside {
                    return Ok(None);
                }
                // Declared text kept the order of text.
                let (list, name) = (input.term(), filter.name);
                let keys = match path {
                    None if name != "dictsort" => list.clone(),
                    Some(Some(path)) if !path.contains([',', '\'', '\\']) => {
                        format!("{list} | map(attribute='{path}')")
                    }
                    _ => return Err(self.changed(at, "add `type=\"number\"` or `type=\"text\"`")),
                };
                let given =
                    filter.args.iter().zip(&*arguments).map(|(written, it)| match written {
                        CallArg::Kwarg(name, _) => format!("{name}={}, ", it.text),
                        CallArg::Pos(_) | CallArg::PosSplat(_) | CallArg::KwargSplat(_) => {
                            format!("{}, ", it.text)
                        }
                    });
                let call = format!("{list} | {name}({}", given.collect::<String>());
                Ok(Some(format!(
                    "({call}) if {keys} | reject('string') | list else {call}type='text'))"
                )))
            }
            ("select" | "reject", arguments) => {
                self.old_selection(filter, at, input, item, arguments)
            }
            ("selectattr" | "rejectattr", [path, arguments @ ..]) => {
                let of = path.literal_text().map_or(Type::Json, |path| along(&item, path));
                self.old_selection(filter, at, input, of, arguments)
            }
            _ => Ok(None),
        }
    }

    /// `of` is the type of what is tested in each item.
    #[expect(clippy::wildcard_enum_match_arm, reason = "the others follow the rule of a test")]
    fn old_selection<'n>(
        &self,
        filter: &Filter<'s>,
        at: &Range<usize>,
        input: &mut Operand<'n, 's>,
        of: Type,
        arguments: &mut [Operand<'n, 's>],
    ) -> Rewrite {
        let mut item = input.clone();
        item.replace(String::new(), of);
        let refusal =
            || self.changed(at, "convert the items first, and name a test, as in `'ne', ''`");
        let [name, arguments @ ..] = arguments else {
            // `select` dropped only empty text from these.
            return match input.node {
                Expr::Filter(it)
                    if filter.name == "select" && matches!(it.name, "split" | "lines") =>
                {
                    Ok(None)
                }
                Expr::List(it) if filter.name == "select" && it.items.len() == 1 => {
                    let list = input.term();
                    item.replace(format!("{list}[0]"), item.of.clone());
                    Ok(truth::as_presence(&item).map(|test| format!("({list} if {test} else [])")))
                }
                _ => truth::as_test(&item).map_or(Ok(None), |_| Err(refusal())),
            };
        };
        let name = name.literal_text().unwrap_or_default();
        let needs_results = match (Operator::of_test(name), arguments) {
            (Some(operator), [other]) => {
                if self.old_comparison(operator, &mut item, other)?.is_some() {
                    return Err(refusal());
                }
                !item.text.is_empty() || item.of == Type::Text && other.of == Type::Number
            }
            // These sorted out a mixed list, and read no text.
            _ if TYPE_TESTS.contains(&name) => item.of.is_untyped() || item.is_mixed,
            _ if matches!(name, "true" | "false") && item.of == Type::Text => return Err(refusal()),
            _ => item.of == Type::Text && matches!(name, "odd" | "even" | "divisibleby"),
        };
        if needs_results {
            input.make_result();
        }
        Ok(None)
    }
}
