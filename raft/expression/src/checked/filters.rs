//! Checks filters against their signatures.
//!
//! Each becomes a call of [`APPLY`] with its name and the mode of its input. That is an ordinary
//! filter with positional arguments, so `map` can apply it too.

use minijinja::machinery::Span;
use minijinja::machinery::ast::{self, CallArg, Expr, Spanned};

use super::calls::Arguments;
use super::expressions::Node;
use super::run::{APPLY, APPLY_COSTLY, Mode, TEST};
use super::signatures::{Gives, Signature, Takes};
use super::tree::{TO_NUMBER, TO_STRUCTURE, TO_TEXT, Typed, constant};
use super::{Checker, Checking, Type};
use crate::sandbox::COSTLY_FILTERS;

/// The arguments of [`APPLY`], and the type of its result.
type Applied<'s> = Checking<(Vec<CallArg<'s>>, Type)>;

impl<'s> Checker<'s, '_> {
    pub(super) fn filter(&mut self, filter: &ast::Filter<'s>, span: Span) -> Node<'s> {
        // The input of a block's filter is the text of the block.
        let input = filter.expr.as_ref().map(|input| self.value(input)).transpose()?;
        let has_input = input.is_some();
        let at = span.start_offset as usize..span.end_offset as usize;
        let input = input.unwrap_or_else(|| Typed { tree: constant((), span), of: Type::Text, at });
        let arguments = self.arguments(&filter.args, &input.at)?;
        let (args, of) = self.applied(filter.name, &input, arguments)?;
        let name = if COSTLY_FILTERS.contains(&filter.name) { APPLY_COSTLY } else { APPLY };
        let filter = ast::Filter { name, expr: has_input.then_some(input.tree), args };
        Ok((Expr::Filter(Spanned::new(filter, span)), of))
    }

    fn applied(&mut self, name: &str, input: &Typed<'s>, given: Arguments<'s>) -> Applied<'s> {
        let Some(signature) = Signature::of(name) else {
            let help = "the manual's page on expressions lists the filters";
            return Err(self.fault(&input.at, format!("unknown filter `{name}`"), help));
        };
        self.check_input(name, input, signature.input)?;
        self.check_count(name, input, &signature, &given)?;
        let mut of = result(name, signature.gives, &input.of, &given);
        let modes = self.modes(name, input, &signature, &given)?;
        let mut given = self.converted(name, input, &signature, given)?;
        let span = input.tree.span();
        let mut trees = vec![constant(name, span), constant(modes, span)];
        trees.push(constant(self.written(&input.at), span));
        let mut trees: Vec<_> = trees.into_iter().map(CallArg::Pos).collect();
        match name {
            "map" if given.keyword("attribute").is_none() => {
                let (inner, item) = self.named_step(name, input, &mut given.positional)?;
                let (arguments, mapped) = self.nested(|this| this.applied(&inner, &item, given))?;
                trees.push(CallArg::Pos(constant(APPLY, span)));
                trees.extend(arguments);
                of = Type::list(mapped);
            }
            "select" | "reject" | "selectattr" | "rejectattr" => {
                trees.extend(self.selection(name, input, given)?.into_iter().map(CallArg::Pos));
            }
            _ => trees.extend(given.into_trees()),
        }
        Ok((trees, of))
    }

    fn check_input(&self, name: &str, input: &Typed<'s>, takes: Takes) -> Checking<()> {
        let of = &input.of;
        let is_text = of.is_text() || *of == Type::Piece;
        let (is_fit, help) = match takes {
            Takes::Anything | Takes::Flag => (true, ""),
            Takes::Scalar | Takes::Text => (!of.is_structure(), TO_TEXT),
            Takes::Number => (of.may_be_number(), TO_NUMBER),
            Takes::Time => (!of.is_structure() && *of != Type::Bool, "give it a date or a time"),
            Takes::Parts => (of.is_structure() || of.is_result() || is_text, TO_STRUCTURE),
            Takes::Items => (
                of.is_structure() || of.is_result(),
                "add `| from_json` for a list in JSON, or `| split(',')` for a plain list",
            ),
            Takes::Map => (of.is_map() || of.is_result(), "add `| from_json` for a map in JSON"),
        };
        if is_fit { Ok(()) } else { Err(self.misuse(input, &format!("in `| {name}`"), help)) }
    }

    fn check_count(
        &self,
        name: &str,
        input: &Typed<'s>,
        signature: &Signature,
        given: &Arguments<'s>,
    ) -> Checking<()> {
        let Signature { positional, required, keywords, rest, .. } = signature;
        let known = positional.iter().chain(*keywords).map(|(keyword, _)| *keyword);
        let known: Vec<&str> = known.filter(|keyword| !keyword.is_empty()).collect();
        let unknown = given.keywords.iter().find(|(keyword, _)| !known.contains(keyword));
        let mut needed = positional.iter().take(*required).enumerate();
        let reason = match unknown.filter(|_| name != "format") {
            Some((keyword, _)) => format!("`{name}` has no argument `{keyword}`"),
            None if needed.any(|(at, (keyword, _))| given.get(at, keyword).is_none()) => {
                format!("`{name}` lacks an argument")
            }
            None if given.positional.len() > positional.len() && rest.is_none() => {
                format!("`{name}` has too many arguments")
            }
            None => return Ok(()),
        };
        let named = if known.is_empty() { "none".to_owned() } else { known.join(", ") };
        let help =
            format!("it takes {required} to {} by position; by name: {named}", positional.len());
        Err(self.fault(&input.at, reason, &help))
    }

    /// Converts each argument to the type that the filter takes there.
    fn converted(
        &self,
        name: &str,
        input: &Typed<'s>,
        signature: &Signature,
        given: Arguments<'s>,
    ) -> Checking<Arguments<'s>> {
        let convert = |argument: Typed<'s>, takes: Takes| {
            let (of, at) = (argument.of.clone(), argument.at.clone());
            let tree = match takes {
                // A literal stays one, because later steps read it.
                Takes::Text if argument.literal_text().is_some() => argument.tree,
                Takes::Text => self.text(argument)?,
                Takes::Number => self.number(argument)?,
                Takes::Flag if of.is_untyped() => self.cast(argument, Mode::Bool),
                Takes::Flag => self.testable(argument)?,
                Takes::Anything
                | Takes::Scalar
                | Takes::Time
                | Takes::Items
                | Takes::Parts
                | Takes::Map => self.check_input(name, &argument, takes).map(|()| argument.tree)?,
            };
            Ok(Typed { tree, of, at })
        };
        let formats = input.literal_text().filter(|_| name == "format").map(placeholders);
        let listed = signature.positional.iter().map(|(_, takes)| *takes);
        let rest = std::iter::repeat(signature.rest.unwrap_or(Takes::Anything));
        let takes = listed.chain(formats.unwrap_or_default()).chain(rest);
        let positional = given.positional.into_iter().zip(takes);
        let keywords = given.keywords.into_iter().filter(|(keyword, _)| *keyword != "type");
        let keywords = keywords.map(|(keyword, argument)| {
            let mut known = signature.positional.iter().chain(signature.keywords);
            let takes =
                known.find(|(known, _)| *known == keyword).map_or(Takes::Anything, |it| it.1);
            Ok((keyword, convert(argument, takes)?))
        });
        Ok(Arguments {
            positional: positional
                .map(|(it, takes)| convert(it, takes))
                .collect::<Checking<_>>()?,
            keywords: keywords.collect::<Checking<_>>()?,
        })
    }

    /// The mode of the input, or of each key of a filter that orders its input.
    fn modes(
        &self,
        name: &str,
        input: &Typed<'s>,
        signature: &Signature,
        given: &Arguments<'s>,
    ) -> Checking<String> {
        let of = &input.of;
        let mode = match (name, signature.input) {
            ("sort" | "dictsort" | "min" | "max" | "unique" | "groupby", _) => {
                return self.key_modes(name, input, given);
            }
            ("sum", _) if result(name, Gives::Computed, of, given) == Type::Number => {
                let terms = field_of(&of.items(), given.get(0, "attribute"));
                if !terms.may_be_number() {
                    return Err(self.misuse(input, "in `| sum`", "add `| map('float')` first"));
                }
                Mode::Number
            }
            ("bool", _) if !of.is_structure() => Mode::Bool,
            ("from_json", _) => Mode::Parsed,
            ("default" | "d", _) if given.positional.len() > 1 => {
                let either = result(name, Gives::Computed, of, given);
                Mode::of_truth(&either).unwrap_or(Mode::Plain)
            }
            ("string", _) if of.is_untyped() => Mode::Text,
            (_, Takes::Text) if *of != Type::Bool => Mode::Text,
            (_, Takes::Parts) if *of == Type::Piece => Mode::Text,
            (_, Takes::Number) => Mode::Number,
            _ => Mode::Plain,
        };
        Ok(mode.name().to_owned())
    }

    fn key_modes(&self, name: &str, input: &Typed<'s>, given: &Arguments<'s>) -> Checking<String> {
        let attribute = given.get(0, "attribute");
        let keys: Vec<Type> = match attribute.and_then(Typed::literal_text) {
            _ if name == "dictsort" => {
                let by = given.keyword("by").map(Typed::literal_text);
                vec![if matches!(by, None | Some(Some("key"))) {
                    Type::Text
                } else {
                    input.of.field(None)
                }]
            }
            Some(paths) if name == "sort" => {
                let paths = paths.split(',').map(str::trim).filter(|path| !path.is_empty());
                paths.map(|path| along(&input.of.items(), path)).collect()
            }
            Some(_) | None => vec![field_of(&input.of.items(), attribute)],
        };
        let mode = |key: &Type| match (given.keyword("type").map(Typed::literal_text), key) {
            (Some(Some("number")), _) | (None, Type::Number) => Ok(Mode::Number),
            (Some(Some("text")), _) => Ok(Mode::Text),
            (Some(Some("time")), _) | (None, Type::Time) => Ok(Mode::Time),
            (Some(_), _) => {
                let reason = format!("`type` of `{name}` is not a known type");
                Err(self.fault(&input.at, reason, "write \"number\", \"time\" or \"text\""))
            }
            // These only ask which keys are equal.
            (None, _) if matches!(name, "unique" | "groupby") => {
                Ok(if key.is_untyped() { Mode::Text } else { Mode::Plain })
            }
            (None, _) if key.is_untyped() || key.is_list() && key.field(Some("0")).is_untyped() => {
                let reason = format!(
                    "`{}` holds text, which `{name}` could order as numbers or as text",
                    self.written(&input.at)
                );
                let help = format!("write `{name}(type=\"number\")` or `{name}(type=\"text\")`");
                Err(self.fault(&input.at, reason, &help))
            }
            (None, _) => Ok(if key.is_result() { Mode::Measure } else { Mode::Plain }),
        };
        let modes = keys.iter().map(|key| mode(key).map(Mode::name));
        Ok(modes.collect::<Checking<Vec<_>>>()?.join(","))
    }

    /// Takes the name of the filter or test that is applied to each item, and gives such an item.
    fn named_step(
        &self,
        name: &str,
        input: &Typed<'s>,
        arguments: &mut Vec<Typed<'s>>,
    ) -> Checking<(String, Typed<'s>)> {
        let Some(step) = arguments.first().and_then(Typed::literal_text).map(str::to_owned) else {
            let reason = format!("`{name}` needs the name of what it applies, in quotes");
            return Err(self.fault(
                &input.at,
                reason,
                "write it as in `map('int')` or `select('odd')`",
            ));
        };
        arguments.remove(0);
        Ok((step, item_of(input, input.of.items())))
    }

    fn selection(
        &mut self,
        name: &str,
        input: &Typed<'s>,
        mut given: Arguments<'s>,
    ) -> Checking<Vec<Expr<'s>>> {
        let span = input.tree.span();
        let path = name.ends_with("attr").then(|| given.positional.remove(0));
        let tested = item_of(input, field_of(&input.of.items(), path.as_ref()));
        let arguments = if given.positional.is_empty() {
            // After `split` or `lines`, this drops the empty items.
            let of_piece = (tested.of == Type::Piece).then_some(Mode::Plain);
            let Some(mode) = Mode::of_truth(&tested.of).or(of_piece) else {
                let help = format!("name a test, as in `{name}(..., 'eq', true)` or `'ne', ''`");
                let reason = format!(
                    "`{}` holds text, which is neither true nor false",
                    self.written(&input.at)
                );
                return Err(self.fault(&input.at, reason, &help));
            };
            vec![constant("", span), constant(mode.name(), span)]
        } else {
            let (test, _) = self.named_step(name, input, &mut given.positional)?;
            self.test_arguments(&test, &tested, given.positional)?
        };
        let path = path.into_iter().map(|path| path.tree);
        Ok(path.chain([constant(TEST, span)]).chain(arguments).collect())
    }
}

/// Stands for an item of a list in errors.
fn item_of<'s>(list: &Typed<'s>, of: Type) -> Typed<'s> {
    Typed { tree: constant((), list.tree.span()), of, at: list.at.clone() }
}

/// The type at a path such as `address.city`.
pub(super) fn along(item: &Type, path: &str) -> Type {
    path.split('.').fold(item.clone(), |of, step| of.field(Some(step)))
}

/// The type that the argument `attribute` selects, or of the item itself without one.
fn field_of(item: &Type, attribute: Option<&Typed<'_>>) -> Type {
    match attribute.map(Typed::literal) {
        None => item.clone(),
        Some(Some(path)) if path.is_none() => item.clone(),
        Some(Some(path)) => along(item, &path.to_string()),
        Some(None) => item.field(None),
    }
}

/// The argument type of each placeholder in a format such as `%s-%03d`.
fn placeholders(format: &str) -> Vec<Takes> {
    let format = format.replace("%%", "");
    let specifiers = format.split('%').skip(1).filter(|it| !it.starts_with('('));
    let letters = specifiers.filter_map(|it| it.chars().find(char::is_ascii_alphabetic));
    letters
        .map(|it| if matches!(it, 's' | 'r' | 'c') { Takes::Anything } else { Takes::Number })
        .collect()
}

fn result(name: &str, gives: Gives, input: &Type, given: &Arguments<'_>) -> Type {
    let first = given.positional.first();
    let all = || [input].into_iter().chain(given.positional.iter().map(|it| &it.of));
    let key = || {
        let fallback = given.keyword("default").map_or(&Type::Null, |it| &it.of);
        field_of(&input.items(), given.get(0, "attribute")).join(fallback)
    };
    match (gives, name) {
        (Gives::Bool, _) => Type::Bool,
        (Gives::Number, _) => Type::Number,
        (Gives::Time, _) => Type::Time,
        (Gives::Text, _) => Type::Text,
        (Gives::Json, _) => Type::Json,
        (Gives::Piece, _) => input.as_piece(),
        (Gives::Pieces, _) => Type::list(Type::Piece),
        (Gives::Items, _) => Type::list(input.items()),
        (Gives::Batches, _) => Type::list(Type::list(input.items())),
        (Gives::Pairs, _) => Type::list(Type::tuple([Type::Text, input.field(None)])),
        (Gives::Computed, "default" | "d") => input.join(first.map_or(&Type::Text, |it| &it.of)),
        (Gives::Computed, "date") => first.map_or(Type::Time, |_| Type::Text),
        (Gives::Computed, "attr") => field_of(input, first),
        (Gives::Computed, "reverse") if input.is_structure() => Type::list(input.items()),
        (Gives::Item, _) | (Gives::Computed, "reverse") => input.items(),
        (Gives::Computed, "chain") if input.is_map() => {
            all().fold(Type::Null, |of, it| of.join(it))
        }
        (Gives::Computed, "chain") if input.is_list() => {
            Type::list(all().fold(Type::Null, |of, it| of.join(&it.items())))
        }
        (Gives::Computed, "zip") => Type::list(Type::tuple(all().map(Type::items))),
        (Gives::Computed, "groupby") => Type::list(Type::tuple([key(), Type::list(input.items())])),
        (Gives::Computed, "map") => Type::list(key()),
        (Gives::Computed, "sum") => match given.get(1, "start").filter(|it| !it.of.may_be_number())
        {
            Some(start) => start.of.join(&key()),
            None => Type::Number,
        },
        (Gives::Computed, _) => input.clone(),
    }
}
