//! Comparisons of a text with a number, or with true or false: the text counts as what it reads
//! as.
//!
//! What a script puts out as `rows=0` is text, and to the engine any text is more than any
//! number: `tasks.count.outputs.rows > 10` would hold. It has no place to say otherwise, so each
//! side of a comparison is handed to a filter first, which knows the other side.

use std::borrow::Cow;
use std::ops::Range;

use minijinja::value::{Value as Item, ValueKind};
use minijinja::{Environment, Error, ErrorKind};

use crate::words::{self, Word};

/// The filter. It is not among [`FILTERS`](crate::FILTERS): people need not say it.
const BESIDE: &str = "_beside";

/// Bytes shown of a text that is no number.
const TEXT_SHOWN_MAX: usize = 40;

pub(crate) fn add(engine: &mut Environment<'static>) {
    engine.add_filter(BESIDE, beside);
}

/// What a value counts as beside another one.
fn beside(value: &Item, other: &Item, is_order: bool) -> Result<Item, Error> {
    let Some(text) = value.as_str() else { return Ok(value.clone()) };
    let read = if other.is_number() {
        number(text.trim())
    } else if other.kind() == ValueKind::Bool {
        truth(text).map(Item::from)
    } else {
        return Ok(value.clone());
    };
    match read {
        Some(read) => Ok(read),
        // It is not the same, and neither is more than the other.
        None if is_order => {
            let shown: String = text.chars().take(TEXT_SHOWN_MAX).collect();
            let reason =
                format!("cannot compare the string {shown:?} with {other}: it is not a number");
            Err(Error::new(ErrorKind::InvalidOperation, reason))
        }
        None => Ok(value.clone()),
    }
}

fn number(text: &str) -> Option<Item> {
    let whole = text.parse::<i64>().map(Item::from);
    let broken = || text.parse::<f64>().ok().filter(|number| number.is_finite()).map(Item::from);
    whole.ok().or_else(broken)
}

/// `True` is what Python prints.
pub(crate) fn truth(text: &str) -> Option<bool> {
    let is = |word: &str| text.trim().eq_ignore_ascii_case(word);
    (is("true") || is("false")).then(|| is("true"))
}

/// A template whose comparisons are fair.
pub(crate) fn fair_text(text: &str) -> Cow<'_, str> {
    // What stands between those is no template.
    if text.contains("endraw") {
        return text.into();
    }
    let (mut told, mut from) = (String::new(), 0);
    for (at, block) in words::blocks(text) {
        // Those take away the blanks around the block.
        let inner = block.strip_prefix(['-', '+']).unwrap_or(block);
        let at = at + block.len() - inner.len();
        let inner = inner.strip_suffix(['-', '+']).unwrap_or(inner);
        if let Cow::Owned(inner_told) = fair(inner) {
            told.push_str(&text[from..at]);
            told.push_str(&inner_told);
            from = at + inner.len();
        }
    }
    if from == 0 {
        return text.into();
    }
    told.push_str(&text[from..]);
    told.into()
}

/// An expression whose comparisons are fair.
pub(crate) fn fair(expression: &str) -> Cow<'_, str> {
    if !expression.contains(['=', '<', '>']) {
        return expression.into();
    }
    let (mut told, mut from) = (String::new(), 0);
    for Comparison { left, right, is_order } in comparisons(expression) {
        for (one, other) in [(&left, &right), (&right, &left)] {
            told.push_str(&expression[from..one.start]);
            let (side, other) = (&expression[one.clone()], &expression[other.clone()]);
            told.push_str(&format!("({side})|{BESIDE}(({other}),{is_order})"));
            from = one.end;
        }
    }
    if from == 0 {
        return expression.into();
    }
    told.push_str(&expression[from..]);
    told.into()
}

/// Where both sides of a comparison stand.
struct Comparison {
    left: Range<usize>,
    right: Range<usize>,
    is_order: bool,
}

/// The comparisons, but for several in a row; of one within another, the inner alone counts.
fn comparisons(expression: &str) -> Vec<Comparison> {
    let words = Words::new(expression);
    let mut found = Vec::new();
    for at in 0..words.all.len() {
        let comparison = || {
            let sign = words.may_begin(at).then(|| words.side(at))??;
            let Word::Comparison(how) = words.word(sign)? else { return None };
            let end = words.side(sign + 1).filter(|&end| words.may_end(end))?;
            let is_plain = !words.compares(at..sign) && !words.compares(sign + 1..end);
            let is_order = !matches!(how, "==" | "!=");
            let (left, right) = (words.span(at..sign), words.span(sign + 1..end));
            is_plain.then_some(Comparison { left, right, is_order })
        };
        found.extend(comparison());
    }
    found
}

struct Words<'t> {
    all: Vec<(Range<usize>, Word<'t>)>,
    /// Behind what closes it, for each word that opens a bracket.
    closed: Vec<Option<usize>>,
}

impl<'t> Words<'t> {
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

    /// Whether a side of a comparison can begin here, and nothing before belongs to it.
    fn may_begin(&self, at: usize) -> bool {
        match at.checked_sub(1).and_then(|before| self.word(before)) {
            None | Some(Word::Sign('(' | '[' | '{' | ',' | ':' | '=')) => true,
            Some(Word::Name(name)) => is_between(name) || name == "not",
            Some(Word::Text(_) | Word::Comparison(_) | Word::Sign(_)) => false,
        }
    }

    fn may_end(&self, at: usize) -> bool {
        match self.word(at) {
            None | Some(Word::Sign(')' | ']' | '}' | ',' | ':')) => true,
            Some(Word::Name(name)) => is_between(name),
            Some(Word::Text(_) | Word::Comparison(_) | Word::Sign(_)) => false,
        }
    }

    /// Behind the last word of a side that begins here: operands, and what is reckoned with them.
    fn side(&self, at: usize) -> Option<usize> {
        let mut at = self.operand(at)?;
        while let Some(sign @ Word::Sign('+' | '-' | '*' | '/' | '%' | '~')) = self.word(at) {
            // `//` and `**` are two signs.
            let is_double = self.word(at + 1) == Some(sign);
            at = self.operand(at + 1 + usize::from(is_double))?;
        }
        Some(at)
    }

    /// Behind the last word of a name or a value that begins here, with its fields and filters.
    fn operand(&self, at: usize) -> Option<usize> {
        let at = at + usize::from(self.word(at)? == Word::Sign('-'));
        let mut at = match self.word(at)? {
            Word::Name(name) if !is_of_language(name) => at + 1,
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

fn is_between(name: &str) -> bool {
    matches!(name, "and" | "or" | "if" | "elif" | "else")
}

fn is_of_language(name: &str) -> bool {
    is_between(name) || matches!(name, "not" | "in" | "is")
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
    fn a_text_counts_as_what_it_reads_as() {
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
        ] {
            assert!(holds(text), "{text}: {}", fair(text));
        }
        let rendered = |text: &str| render(text, &context()).unwrap();
        assert_eq!(rendered("a > b ${{- 'few' if t.zero < 5 else 'many' -}} "), "a > bfew");
        assert_eq!(rendered("${{ 1 }}${% if t.ten > 9 -%} > ${% endif %}"), "1> ");
        let raw = "${% raw %}${{ t.zero > 1 }}${% endraw %}";
        assert_eq!(rendered(raw), "${{ t.zero > 1 }}");
    }

    #[test]
    fn a_word_is_neither_more_nor_less_than_a_number() {
        let told = |text: &str| evaluate_condition(text, &context()).unwrap_err().to_string();
        let reason = "cannot compare the string \"ten\" with 10: it is not a number";
        assert_eq!(told("n.word > 10"), reason);
        assert_eq!(told("n.ten <= n.word"), reason);
        assert_eq!(told("t.gone > 10"), "undefined value among t.gone");
    }

    #[test]
    fn what_is_no_such_comparison_stays_as_it_is() {
        for text in ["a + 1", "a.b", "1 < a < 3", "a in b == c", "a > ", "a > b +", "(a > 1"] {
            let is_same = matches!(fair(text), Cow::Borrowed(_));
            assert!(is_same || text == "(a > 1", "{text}: {}", fair(text));
        }
    }
}
