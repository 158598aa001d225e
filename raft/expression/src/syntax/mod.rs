//! The syntax tree of a template or a condition, for checks that evaluate nothing.
//!
//! The engine's own parser builds it, so a check sees what evaluation sees. Spelling leaves no
//! trace: spaces, parentheses and comments are gone, `a["b"]` is `a.b`, and `a != b` is
//! `not a == b`. A variable that a statement sets is told apart from one that the context gives.

mod build;

use std::collections::BTreeSet;

use crate::shell;

/// A template that failed to parse.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("{reason}")]
pub struct SyntaxError {
    /// The engine's message.
    pub reason: String,
    /// The 1-based line number within the template.
    pub line: usize,
}

/// A parsed template. A condition is a template with one output.
#[derive(Debug, Default)]
pub struct Tree<'t> {
    /// The parts in source order. The branches of a statement follow each other.
    pub parts: Vec<Part<'t>>,
    /// Whether a statement can skip, repeat or change parts.
    pub has_statements: bool,
}

/// A part of a template.
#[derive(Debug)]
pub enum Part<'t> {
    /// Text that is printed as it is, after its byte offset.
    Literal(usize, &'t str),
    /// A `${{ secrets.NAME }}` placeholder.
    Secret,
    /// An expression that is printed, after the byte offset of its `${{`.
    Output(usize, Node<'t>),
    /// An expression whose value a statement takes.
    Statement(Node<'t>),
}

/// An expression.
#[derive(Debug)]
pub struct Node<'t> {
    /// The operation.
    pub kind: Kind<'t>,
    /// The input of the operation, and then its arguments.
    pub operands: Vec<Self>,
}

/// The operation of a [`Node`].
#[derive(Debug, PartialEq, Eq)]
pub enum Kind<'t> {
    /// A read from the context.
    Path(Path<'t>),
    /// Any other attribute or subscript, as written. The operands are the container and the key.
    Item(&'t str),
    /// `a[from:to]`.
    Slice,
    /// The value of a string literal.
    Text(String),
    /// A number literal.
    Number,
    /// `true` or `false`.
    Bool(bool),
    /// A list or a tuple.
    List,
    /// A call of a built-in function.
    Call(&'t str),
    /// `a | name`.
    Filter(&'t str),
    /// `a is name`.
    Test(&'t str),
    /// `not a`.
    Not,
    /// `a and b`, or `a or b`.
    Logic,
    /// A choice, in an expression or a statement. The test is the first operand.
    If,
    /// `a == b`.
    Equal,
    /// `a in b`.
    In,
    /// `<`, `<=`, `>`, `>=`, or a chain of comparisons.
    Order,
    /// `a - b` or `-a`.
    Minus,
    /// Any other arithmetic.
    Arithmetic,
    /// The items of a `for` statement.
    Loop,
    /// A value that a statement keeps or passes on.
    Bind,
    /// Anything else, such as `~`, a map, a keyword argument or a variable of the template.
    Other,
}

/// A variable of the context, with the attributes and string subscripts that follow it.
#[derive(Debug, PartialEq, Eq)]
pub struct Path<'t> {
    /// The path as written, such as `tasks["a-b"].state`.
    pub text: &'t str,
    /// The variable, and then the keys.
    pub names: Vec<String>,
}

impl Path<'_> {
    /// The names in a form that a slice pattern can match.
    #[must_use]
    pub fn names(&self) -> Vec<&str> {
        self.names.iter().map(String::as_str).collect()
    }
}

impl<'t> Tree<'t> {
    /// The outermost expressions.
    pub fn roots(&self) -> impl Iterator<Item = &Node<'t>> {
        self.parts.iter().filter_map(|part| match part {
            Part::Output(_, node) | Part::Statement(node) => Some(node),
            Part::Literal(..) | Part::Secret => None,
        })
    }

    /// Every node. A node comes before its operands.
    pub fn nodes(&self) -> impl Iterator<Item = &Node<'t>> {
        self.roots().flat_map(Node::nodes)
    }

    /// Every node, and whether an odd number of negations applies to it.
    pub fn signed_nodes(&self) -> impl Iterator<Item = (&Node<'t>, bool)> {
        self.roots().flat_map(Node::signed_nodes)
    }

    /// Every read from the context.
    pub fn paths(&self) -> impl Iterator<Item = &Path<'t>> {
        self.nodes().filter_map(Node::path)
    }

    /// The paths in dotted form, such as `tasks.fetch.outputs.rows`.
    #[must_use]
    pub fn names(&self) -> BTreeSet<String> {
        self.paths().map(|path| path.names.join(".")).collect()
    }

    /// Whether one of these functions is called.
    #[must_use]
    pub fn calls(&self, functions: &[&str]) -> bool {
        self.nodes().any(|node| matches!(node.kind, Kind::Call(name) if functions.contains(&name)))
    }

    /// The literal texts, each after its byte offset.
    pub fn literals(&self) -> impl Iterator<Item = (usize, &'t str)> {
        self.parts.iter().filter_map(|part| {
            if let Part::Literal(at, text) = *part { Some((at, text)) } else { None }
        })
    }

    /// The outermost expressions of a shell script, without the outputs that a final `| shell_quote`
    /// makes safe. Quoting is effective only where the shell expects an unquoted word.
    #[must_use]
    pub fn unquoted(&self) -> Vec<&Node<'t>> {
        let (mut script, mut places, mut quoted) = (String::new(), Vec::new(), Vec::new());
        let mut open = Vec::new();
        for part in &self.parts {
            match part {
                Part::Output(_, node) if node.kind == Kind::Filter("shell_quote") => {
                    places.push(script.len());
                    quoted.push(node);
                }
                Part::Output(_, node) | Part::Statement(node) => open.push(node),
                Part::Literal(..) | Part::Secret => {}
            }
            script.push_str(match part {
                Part::Literal(_, text) => text,
                Part::Output(..) | Part::Secret => "x",
                Part::Statement(_) => "",
            });
        }
        let quoted = quoted.into_iter().zip(shell::is_unquoted_at(&script, &places));
        open.extend(quoted.filter(|(_, is_word)| !is_word).map(|(node, _)| node));
        open
    }
}

impl<'t> Node<'t> {
    /// This node and all below it.
    pub fn nodes(&self) -> impl Iterator<Item = &Self> {
        self.signed_nodes().map(|(node, _)| node)
    }

    fn signed_nodes(&self) -> impl Iterator<Item = (&Self, bool)> {
        let (mut first, mut open) = (Some((self, false)), Vec::new());
        std::iter::from_fn(move || {
            let (node, is_negated) = first.take().or_else(|| open.pop())?;
            let is_false = |operand: &Self| operand.kind == Kind::Bool(false);
            let negates = node.kind == Kind::Not
                || node.kind == Kind::Equal && node.operands.iter().any(is_false);
            open.extend(node.operands.iter().rev().map(|it| (it, is_negated != negates)));
            Some((node, is_negated))
        })
    }

    /// Every read from the context in this expression.
    pub fn paths(&self) -> impl Iterator<Item = &Path<'t>> {
        self.nodes().filter_map(Self::path)
    }

    /// The path, if this expression is nothing else.
    #[must_use]
    pub fn path(&self) -> Option<&Path<'t>> {
        if let Kind::Path(path) = &self.kind { Some(path) } else { None }
    }

    /// The value, if this expression is a string literal.
    #[must_use]
    pub fn text(&self) -> Option<&str> {
        if let Kind::Text(text) = &self.kind { Some(text) } else { None }
    }

    /// Whether this operation handles an undefined input.
    #[must_use]
    pub fn allows_undefined(&self) -> bool {
        matches!(self.kind, Kind::Filter("default" | "d") | Kind::Test("defined" | "undefined"))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn names(text: &str) -> String {
        Vec::from_iter(Tree::of_template(text).unwrap().names()).join(" ")
    }

    #[test]
    fn finds_each_read_however_it_is_spelled() {
        for (text, expected) in [
            ("${{ (a) . b [ 'c' \"d\" ]['\\u0065'] }}", "a.b.cd.e"),
            ("${{ a.b[0].c ~ d[e].f }}", "a.b d e"),
            ("${{ {'k': (a ~ b)[c::d]}.k[:e] }}", "a b c d e"),
            ("${{ {'k': {'l': 1}}.k.l ~ a }}", "a"),
            ("${{ range(a) | join(d=b) }} ${{ unknown(1) }}", "a b unknown"),
            ("${% filter replace('x', a) %}${{ b }}${% endfilter %}", "a b"),
            ("${% set x | replace('x', a) %}${{ x }}${% endset %}", "a x"),
            ("a ${{ 'b' }} ${{# ${{ c }} #}} ${% raw %}${{ d }}${% endraw %}${{ secrets.E }}", ""),
        ] {
            assert_eq!(names(text), expected, "{text}");
        }
    }

    #[test]
    fn variable_of_the_template_hides_only_later_reads() {
        for (text, expected) in [
            ("${% set a = b %}${{ a.c }}", "b"),
            ("${% set a = a.b %}${{ a }}", "a.b"),
            ("${% with a = a.b %}${{ a.c }}${% endwith %}${{ a.d }}", "a.b a.d"),
            (
                "${% for a, b in a.c if b %}${{ loop.index }}${% else %}${{ b }}${% endfor %}",
                "a.c b",
            ),
            ("${% if a %}${% set b = 1 %}${% endif %}${{ b }}", "a b"),
        ] {
            assert_eq!(names(text), expected, "{text}");
        }
    }

    #[test]
    fn parts_know_their_places() {
        let text = "a${{ secrets.B }}c ${{- ((d).e)['f'] }}g";
        let tree = Tree::of_template(text).unwrap();
        assert_eq!(Vec::from_iter(tree.literals()), [(0, "a"), (17, "c"), (39, "g")]);
        let Part::Output(at, node) = &tree.parts[3] else { panic!("{tree:?}") };
        assert_eq!((*at, node.path().unwrap().text), (19, "((d).e)['f']"));
    }

    #[test]
    fn only_fully_quoted_expressions_are_safe() {
        let is_safe = |script: &str| Tree::of_template(script).unwrap().unquoted().is_empty();
        for (inner, expected) in [
            ("a | shell_quote", true),
            ("a | upper | shell_quote", true),
            ("(a ~ '/' ~ b) | shell_quote", true),
            ("(a['|'] | shell_quote())", true),
            ("a", false),
            ("a ~ b | shell_quote", false),
            ("(a) ~ (b) | shell_quote", false),
            ("a | shell_quote ~ b", false),
            ("a | shell_quote | upper", false),
            ("a if b | shell_quote", false),
            ("a or '' | shell_quote", false),
        ] {
            assert_eq!(is_safe(&format!("x ${{{{ {inner} }}}} y")), expected, "{inner}");
        }
        assert!(is_safe("${{- a | shell_quote -}}"));
        for open in [
            "echo \"${{ a | shell_quote }}\"",
            "${{# \" #}} echo \"${{ a | shell_quote }}\"",
            "# comment\n${{- a | shell_quote }}",
            "${% filter replace(\"'\", '') %}${{ a | shell_quote }}${% endfilter %}",
        ] {
            assert!(!is_safe(open), "{open}");
        }
    }
}
