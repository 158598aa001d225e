//! Splits the command line of an engine into arguments.
//!
//! DolphinScheduler pastes the parameters into the line and gives it to bash. An unquoted value may
//! therefore become several arguments, or none.

use super::context::Context;
use super::shape::{DOUBLE_QUOTED, Input, UNQUOTED};
use super::text::{Part, Text, bare};
use crate::yaml::Yaml;

/// One word of a command line, before its unquoted values are split.
#[derive(Debug, Default)]
struct Word {
    text: Text,
    /// The unquoted values that may have spaces or be empty.
    loose: Vec<Input>,
    /// Whether quotes may protect a space in the word, or keep it although it is empty.
    is_quoted: bool,
    /// The characters outside quotes.
    plain: String,
}

impl Word {
    /// Whether the word is one argument for all values that the input has.
    fn is_single(&self) -> bool {
        let may_vanish = !self.is_quoted && self.loose.len() == self.text.parts.len();
        let splits = |one: &Input| one.shape.has(" \t") || (may_vanish && one.shape.may_be_empty);
        !self.loose.iter().any(splits)
    }

    /// Whether bash would expand braces or a tilde, or see a comment.
    fn needs_shell(&self) -> bool {
        let inside = self.plain.split_once('{').and_then(|(_, rest)| rest.rsplit_once('}'));
        let has_list = self.loose.iter().any(|one| one.shape.has(","));
        inside.is_some_and(|(items, _)| has_list || items.contains(',') || items.contains(".."))
            || self.plain.starts_with(['~', '#'])
            || self.plain.contains("=~/")
    }
}

#[derive(Default)]
struct Splitter {
    words: Vec<Word>,
    word: Option<Word>,
    quote: Option<char>,
    /// The findings, which apply only if the whole line can be split.
    findings: Vec<String>,
    inputs: Vec<Input>,
}

impl Splitter {
    fn text(&mut self, context: &Context<'_, '_>, text: &Text) -> Option<()> {
        for part in &text.parts {
            match part {
                Part::Literal(text) => self.literal(text)?,
                Part::Secret(_) => self.word.get_or_insert_default().text.push(part.clone()),
                Part::Value(expression) => self.value(context, expression)?,
            }
        }
        Some(())
    }

    fn value(&mut self, context: &Context<'_, '_>, expression: &str) -> Option<()> {
        let input = context.input(expression);
        let syntax = match self.quote {
            Some('"') => DOUBLE_QUOTED,
            Some(_) => "'",
            None => UNQUOTED,
        };
        if input.shape.has(syntax) {
            self.findings.push(format!(
                "the value of `{}` has shell syntax, so it is written into the arguments, and a \
                 run cannot change it there",
                input.name
            ));
            return self.text(context, &input.default?);
        }
        let word = self.word.get_or_insert_default();
        word.text.push(Part::Value(expression.to_owned()));
        if self.quote.is_none() && (!input.name.is_empty() || input.shape.has(" ")) {
            word.plain.push(if input.shape.has("*") { '*' } else { '0' });
            word.loose.push(input.clone());
        }
        self.inputs.push(input);
        Some(())
    }

    fn literal(&mut self, text: &str) -> Option<()> {
        let mut chars = text.chars().peekable();
        while let Some(c) = chars.next() {
            let is_plain = self.quote.is_none() && !"'\"\\".contains(c);
            let kept = match (self.quote, c) {
                (Some(open), _) if c == open => {
                    self.quote = None;
                    None
                }
                (Some('\''), _) => Some(c),
                (_, '\\') if chars.next_if_eq(&'\n').is_some() => continue,
                (None, '\\') => Some(chars.next()?),
                (Some(_), '\\') => chars.next_if(|next| DOUBLE_QUOTED.contains(*next)).or(Some(c)),
                // A JSON path such as `$.id` names no variable.
                (_, '$') if chars.peek() == Some(&'.') => Some(c),
                (_, '$' | '`') | (None, ';' | '&' | '|' | '<' | '>' | '(' | ')' | '\n') => {
                    return None;
                }
                (None, '\'' | '"') => {
                    self.quote = Some(c);
                    None
                }
                (None, ' ' | '\t') => {
                    self.words.extend(self.word.take());
                    continue;
                }
                _ => Some(c),
            };
            let word = self.word.get_or_insert_default();
            word.is_quoted |= !is_plain;
            word.plain.push(if is_plain { c } else { '0' });
            kept.inspect(|c| word.text.push_str(c.encode_utf8(&mut [0; 4])));
        }
        Some(())
    }
}

impl Context<'_, '_> {
    /// Returns `None` if the line needs more of a shell than quotes and backslashes.
    fn split(&mut self, line: &str) -> Option<Splitter> {
        let text = self.expand(line.replace("\r\n", "\n").trim_end());
        let mut splitter = Splitter::default();
        splitter.text(self, &text)?;
        splitter.words.extend(splitter.word.take());
        if splitter.words.iter().any(|word| word.plain.contains('*')) {
            splitter.findings.push("`*` in the arguments does not match local files".to_owned());
        }
        (splitter.quote.is_none() && !splitter.words.iter().any(Word::needs_shell))
            .then_some(splitter)
    }

    fn report_split(&mut self, splitter: &Splitter) {
        splitter.findings.iter().for_each(|finding| self.changed(finding));
        splitter.inputs.iter().for_each(|input| self.report_open(input));
    }

    fn fixed(&mut self, splitter: Splitter) -> Option<Vec<Text>> {
        splitter.words.iter().all(Word::is_single).then_some(())?;
        self.report_split(&splitter);
        for input in splitter.words.iter().flat_map(|word| &word.loose) {
            let reason = format!("the value of `{}` is never split at spaces", input.name);
            if input.shape.is_open { self.changed(reason) } else { self.note(reason) }
        }
        Some(splitter.words.into_iter().map(|word| word.text).collect())
    }

    /// Splits a line for a key whose number of arguments cannot depend on the run.
    pub(super) fn fixed_words(&mut self, line: &str) -> Option<Vec<Text>> {
        self.split(line).and_then(|splitter| self.fixed(splitter))
    }

    /// Splits a line for the input of a task template. The result is a list, or an expression.
    pub(super) fn words(&mut self, line: &str) -> Result<Yaml, String> {
        let refusal = "its arguments use shell syntax; write the command as a script";
        let splitter = self.split(line).ok_or(refusal)?;
        if let Some(expression) = list_expression(&splitter.words) {
            self.report_split(&splitter);
            return Ok(Text::value(expression).template().into());
        }
        let words = self.fixed(splitter).ok_or(refusal)?;
        Ok(words.iter().map(Text::template).collect::<Vec<_>>().into())
    }
}

/// An expression that splits the unquoted values when the task runs. Returns `None` if there are
/// none, or if a secret or a partly quoted word is in the way.
fn list_expression(words: &[Word]) -> Option<String> {
    let mut loose = words.iter().filter(|word| !word.loose.is_empty()).peekable();
    (loose.peek().is_some() && loose.all(|word| !word.is_quoted)).then_some(())?;
    let mut lists = Vec::new();
    for run in words.chunk_by(|a, b| !a.is_quoted && !b.is_quoted) {
        let mut line = Text::default();
        for word in run {
            line.push_str(if line.parts.is_empty() { "" } else { " " });
            line.append(word.text.clone());
        }
        let line = line.expression()?;
        // Without an argument, `split` would also split at a full-width space.
        lists.push(if run[0].is_quoted {
            format!("[{}]", bare(&line))
        } else {
            format!("{line} | string | split(\" \") | select | list")
        });
    }
    Some(lists.join(" + "))
}
