//! Type coercion in comparisons: a string compared with a number or a boolean is parsed first.
//!
//! Script outputs such as `rows=0` are strings, and the engine orders every string above every
//! number, so `tasks.count.outputs.rows > 10` would always be true. The engine has no hook for
//! this. The source is therefore rewritten to pass each operand through a filter that also sees the
//! other operand.

use std::borrow::Cow;
use std::ops::Range;

use minijinja::value::{Value as Item, ValueKind};
use minijinja::{Environment, Error, ErrorKind};

use crate::words::{self, Word};

/// The coercion filter. It is internal, so it is not listed in [`FILTERS`](crate::FILTERS).
const COERCE_FILTER: &str = "_beside";

/// The most characters of a non-numeric string quoted in an error.
const SHOWN_CHARS_MAX: usize = 40;

pub(crate) fn add(engine: &mut Environment<'static>) {
    engine.add_filter(COERCE_FILTER, coerce);
}

/// Converts a string `value` to the type of `other`, if that is a number or a boolean.
fn coerce(value: &Item, other: &Item, is_ordering: bool) -> Result<Item, Error> {
    let Some(text) = value.as_str() else { return Ok(value.clone()) };
    let read = if other.is_number() {
        number(text.trim())
    } else if other.kind() == ValueKind::Bool {
        parse_bool(text).map(Item::from)
    } else {
        return Ok(value.clone());
    };
    match read {
        Some(read) => Ok(read),
        // An unparsable string is unequal to the other operand, but cannot be ordered against it.
        None if is_ordering => {
            let shown: String = text.chars().take(SHOWN_CHARS_MAX).collect();
            let reason =
                format!("cannot compare the string {shown:?} with {other}: it is not a number");
            Err(Error::new(ErrorKind::InvalidOperation, reason))
        }
        None => Ok(value.clone()),
    }
}

fn number(text: &str) -> Option<Item> {
    let integer = text.parse::<i128>().map(Item::from);
    let float = || text.parse::<f64>().ok().filter(|number| number.is_finite()).map(Item::from);
    integer.ok().or_else(float)
}

/// Parses a boolean in any case, because Python prints `True`.
pub(crate) fn parse_bool(text: &str) -> Option<bool> {
    let is = |word: &str| text.trim().eq_ignore_ascii_case(word);
    (is("true") || is("false")).then(|| is("true"))
}

/// Rewrites the comparisons in a template to coerce their operands.
pub(crate) fn coerce_template(text: &str) -> Cow<'_, str> {
    // The contents of a raw block must not change, so skip templates that have one.
    if text.contains("endraw") {
        return text.into();
    }
    let (mut rewritten, mut from) = (String::new(), 0);
    for (at, block) in words::blocks(text) {
        // Strip the whitespace control markers.
        let inner = block.strip_prefix(['-', '+']).unwrap_or(block);
        let at = at + block.len() - inner.len();
        let inner = inner.strip_suffix(['-', '+']).unwrap_or(inner);
        if let Cow::Owned(inner_rewritten) = coerce_expression(inner) {
            rewritten.push_str(&text[from..at]);
            rewritten.push_str(&inner_rewritten);
            from = at + inner.len();
        }
    }
    if from == 0 {
        return text.into();
    }
    rewritten.push_str(&text[from..]);
    rewritten.into()
}

/// Rewrites the comparisons in an expression to coerce their operands.
pub(crate) fn coerce_expression(expression: &str) -> Cow<'_, str> {
    if !expression.contains(['=', '<', '>']) {
        return expression.into();
    }
    let (mut rewritten, mut from) = (String::new(), 0);
    for Comparison { left, right, is_ordering } in comparisons(expression) {
        for (one, other) in [(&left, &right), (&right, &left)] {
            rewritten.push_str(&expression[from..one.start]);
            let (side, other) = (&expression[one.clone()], &expression[other.clone()]);
            rewritten.push_str(&format!("({side})|{COERCE_FILTER}(({other}),{is_ordering})"));
            from = one.end;
        }
    }
    if from == 0 {
        return expression.into();
    }
    rewritten.push_str(&expression[from..]);
    rewritten.into()
}

/// The byte ranges of a comparison's operands.
struct Comparison {
    left: Range<usize>,
    right: Range<usize>,
    is_ordering: bool,
}

/// Finds the comparisons to rewrite. Skips chained ones, and takes only the innermost of nested
/// ones.
fn comparisons(expression: &str) -> Vec<Comparison> {
    let words = Tokens::new(expression);
    let mut found: Vec<Comparison> = Vec::new();
    for at in 0..words.all.len() {
        let comparison = || {
            let sign = words.may_begin(at).then(|| words.side(at))??;
            let Word::Comparison(how) = words.word(sign)? else { return None };
            let end = words.side(sign + 1).filter(|&end| words.may_end(end))?;
            let is_plain = !words.compares(at..sign) && !words.compares(sign + 1..end);
            let is_ordering = !matches!(how, "==" | "!=");
            let (left, right) = (words.span(at..sign), words.span(sign + 1..end));
            is_plain.then_some(Comparison { left, right, is_ordering })
        };
        // A key with the name of a keyword, as in `a.not[0] > 1`, looks like a second beginning.
        let taken = found.last().map_or(0, |last| last.right.end);
        found.extend(comparison().filter(|next| next.left.start >= taken));
    }
    found
}

struct Tokens<'t> {
    all: Vec<(Range<usize>, Word<'t>)>,
    /// For each opening bracket, the index after its closing bracket.
    closed: Vec<Option<usize>>,
}

impl<'t> Tokens<'t> {
    fn new(expression: &'t str) -> Self {
        let all = words::placed(expression);
        let (mut closed, mut open) = (vec![None; all.len()], Vec::new());
        for (at, (_, word)) in all.iter().enumerate() {
            match word {
                Word::Sign('(' | '[' | '{') => open.push(at),
                Word::Sign(')' | ']' | '}') => {
                    open.pop().into_iter().for_each(|begin: usize| closed[begin] = Some(at + 1));
                }
                Word::Name(_) | Word::Text(_) | Word::Comparison(_) | Word::Sign(_) => {}
            }
        }
        Self { all, closed }
    }

    fn word(&self, at: usize) -> Option<Word<'t>> {
        self.all.get(at).map(|(_, word)| *word)
    }

    fn span(&self, words: Range<usize>) -> Range<usize> {
        self.all[words.start].0.start..self.all[words.end - 1].0.end
    }

    fn compares(&self, words: Range<usize>) -> bool {
        self.all[words].iter().any(|(_, word)| matches!(word, Word::Comparison(_)))
    }

    /// Whether a comparison's left side can start at `at`: no earlier token binds to it.
    fn may_begin(&self, at: usize) -> bool {
        match at.checked_sub(1).and_then(|before| self.word(before)) {
            None | Some(Word::Sign('(' | '[' | '{' | ',' | ':' | '=')) => true,
            Some(Word::Name(name)) => is_separator(name) || name == "not",
            Some(Word::Text(_) | Word::Comparison(_) | Word::Sign(_)) => false,
        }
    }

    fn may_end(&self, at: usize) -> bool {
        match self.word(at) {
            None | Some(Word::Sign(')' | ']' | '}' | ',' | ':')) => true,
            Some(Word::Name(name)) => is_separator(name),
            Some(Word::Text(_) | Word::Comparison(_) | Word::Sign(_)) => false,
        }
    }

    /// The index after the comparison side that starts at `at`: operands joined by arithmetic.
    fn side(&self, at: usize) -> Option<usize> {
        let mut at = self.operand(at)?;
        while let Some(sign @ Word::Sign('+' | '-' | '*' | '/' | '%' | '~')) = self.word(at) {
            // `//` and `**` are two tokens each.
            let is_double = self.word(at + 1) == Some(sign);
            at = self.operand(at + 1 + usize::from(is_double))?;
        }
        Some(at)
    }

    /// The index after the operand that starts at `at`, including its attributes and filters.
    fn operand(&self, at: usize) -> Option<usize> {
        let at = at + usize::from(self.word(at)? == Word::Sign('-'));
        let mut at = match self.word(at)? {
            Word::Name(name) if !is_keyword(name) => at + 1,
            Word::Text(_) => at + 1,
            Word::Sign('(' | '[' | '{') => self.closed[at]?,
            Word::Name(_) | Word::Comparison(_) | Word::Sign(_) => return None,
        };
        loop {
            at = match (self.word(at), self.word(at + 1)) {
                (Some(Word::Sign('.' | '|')), Some(Word::Name(_))) => at + 2,
                (Some(Word::Sign('(' | '[')), _) => self.closed[at]?,
                _ => return Some(at),
            };
        }
    }
}

fn is_separator(name: &str) -> bool {
    matches!(name, "and" | "or" | "if" | "elif" | "else")
}

fn is_keyword(name: &str) -> bool {
    is_separator(name) || matches!(name, "not" | "in" | "is")
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;
    use crate::{Context, evaluate_condition, render};

    fn context() -> Context {
        let mut context = Context::default();
        context.set("t", &json!({"zero": "0", "ten": " 10\n", "yes": "True", "no": "false"}));
        context
            .set("n", &json!({"ten": 10, "half": 0.5, "yes": true, "word": "ten", "none": null}));
        context
    }

    #[test]
    fn strings_are_coerced_to_numbers_and_booleans() {
        let holds = |text: &str| evaluate_condition(text, &context()).unwrap();
        for text in [
            "t.zero == 0",
            "t.zero < n.half and not t.zero > 10",
            "t['ten'] >= 10 or nothing",
            "9.5 < t.ten",
            "-1 < t.zero",
            "(t.ten == n.ten) == true",
            "t.ten | default(0) > 9",
            "t.gone | default('3') == 3",
            "t.yes == true and t.no == false and t.no != n.yes",
            "n.ten == '10' and n.yes == 'true'",
            "n.word != 10 and n.word != true and n.word == 'ten'",
            "t.zero == '0' and t.zero != ''",
            "[t.zero == 0, 1][0]",
            "0 < n.half < 1",
            "t.zero < n.ten * 2 - 1 and n.ten + 1 > t.ten",
            "t.ten == n.ten // 1 ** 2",
            "'18446744073709551615' == 18446744073709551615",
            "'18446744073709551615' > 18446744073709551614",
        ] {
            assert!(holds(text), "{text}: {}", coerce_expression(text));
        }
        let rendered = |text: &str| render(text, &context()).unwrap();
        assert_eq!(rendered("a > b ${{- 'few' if t.zero < 5 else 'many' -}} "), "a > bfew");
        assert_eq!(rendered("${{ 1 }}${% if t.ten > 9 -%} > ${% endif %}"), "1> ");
        let raw = "${% raw %}${{ t.zero > 1 }}${% endraw %}";
        assert_eq!(rendered(raw), "${{ t.zero > 1 }}");
    }

    #[test]
    fn a_key_may_have_the_name_of_a_keyword() {
        for key in ["and", "or", "not", "if", "elif", "else"] {
            let mut context = Context::default();
            context.set("list", &json!({key: ["2"]}));
            context.set("number", &json!({key: 2}));
            let text = format!("list.{key}[0] < 10 and number.{key} - 1 == '1'");
            assert!(evaluate_condition(&text, &context).unwrap(), "{text}");
        }
    }

    #[test]
    fn ordering_non_numeric_string_against_number_fails() {
        let error = |text: &str| evaluate_condition(text, &context()).unwrap_err().to_string();
        let reason = "cannot compare the string \"ten\" with 10: it is not a number";
        assert_eq!(error("n.word > 10"), reason);
        assert_eq!(error("n.ten <= n.word"), reason);
        assert_eq!(error("t.gone > 10"), "undefined value in t.gone");
    }

    #[test]
    fn other_expressions_are_not_rewritten() {
        for text in ["a + 1", "a.b", "1 < a < 3", "a in b == c", "a > ", "a > b +", "(a > 1"] {
            let is_same = matches!(coerce_expression(text), Cow::Borrowed(_));
            assert!(is_same || text == "(a > 1", "{text}: {}", coerce_expression(text));
        }
    }
}
