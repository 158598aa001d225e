//! Tokenizes SQL with `sqlparser`, and locates each token in the original text.

use std::any::TypeId;

use sqlparser::dialect;
use sqlparser::tokenizer::{self, Location, Tokenizer, Whitespace};

pub use super::sql_dialect::Dialect;

/// SQL that cannot be scanned.
#[derive(Debug)]
pub struct ScanError {
    /// The byte offset of the token.
    pub at: usize,
    /// The cause.
    pub message: String,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Kind {
    /// A keyword or an unquoted identifier.
    Word,
    /// A string or a quoted identifier.
    Quoted,
    Comment,
    /// A comment that MySQL executes: `/*!40014 ... */`.
    Executable,
    /// A number, an operator or punctuation.
    Other,
}

#[derive(Clone, Copy, Debug)]
pub(super) struct Token<'t> {
    pub(super) kind: Kind,
    /// The byte offset.
    pub(super) at: usize,
    pub(super) text: &'t str,
}

impl Token<'_> {
    pub(super) fn end(&self) -> usize {
        self.at + self.text.len()
    }

    /// Returns whether this is one of the given keywords or symbols.
    pub(super) fn is(&self, texts: &[&str]) -> bool {
        texts.iter().any(|text| self.text.eq_ignore_ascii_case(text))
    }

    /// Returns whether an expression can end with this token.
    pub(super) fn is_operand(&self) -> bool {
        matches!(self.kind, Kind::Word | Kind::Quoted)
            || self.text.ends_with(|char: char| char.is_ascii_digit() || ")]".contains(char))
    }
}

/// A dialect of `sqlparser`, reduced to its rules for quotes, comments and identifiers.
///
/// Its other rules get in the way. They reject operators and numbers that a server accepts, let an
/// operator swallow the start of a comment, and expand `/*! */` into tokens with wrong positions.
#[derive(Debug)]
struct Rules {
    base: &'static dyn dialect::Dialect,
    dialect: Dialect,
}

impl Rules {
    fn of(dialect: Dialect) -> Self {
        Self { base: dialect.profile().base, dialect }
    }
}

impl dialect::Dialect for Rules {
    fn dialect(&self) -> TypeId {
        self.base.dialect()
    }

    fn is_identifier_start(&self, char: char) -> bool {
        self.base.is_identifier_start(char)
    }

    fn is_identifier_part(&self, char: char) -> bool {
        self.base.is_identifier_part(char)
    }

    fn is_delimited_identifier_start(&self, char: char) -> bool {
        let quotes = self.dialect.profile().name_quotes;
        quotes.map_or_else(|| self.base.is_delimited_identifier_start(char), |it| it.contains(char))
    }

    fn supports_quote_delimited_string(&self) -> bool {
        self.dialect == Dialect::Oracle
    }

    fn supports_string_literal_backslash_escape(&self) -> bool {
        self.dialect.profile().has_escapes
    }

    fn supports_string_escape_constant(&self) -> bool {
        self.base.supports_string_escape_constant()
    }

    fn supports_dollar_placeholder(&self) -> bool {
        self.base.supports_dollar_placeholder()
    }

    fn supports_nested_comments(&self) -> bool {
        self.dialect != Dialect::Oracle && self.base.supports_nested_comments()
    }

    fn supports_hash_comment(&self) -> bool {
        self.dialect.profile().has_hash_comments
    }

    fn requires_single_line_comment_whitespace(&self) -> bool {
        self.base.requires_single_line_comment_whitespace()
    }
}

/// Returns all tokens except whitespace.
pub(super) fn tokenize(text: &str, dialect: Dialect) -> Result<Vec<Token<'_>>, ScanError> {
    let (masked, rules, mut found) = (mask(text, dialect), Rules::of(dialect), Vec::new());
    let outcome = Tokenizer::new(&rules, &masked).tokenize_with_location_into_buf(&mut found);
    let (mut tokens, mut at) = (Vec::new(), 0);
    let (mut chars, mut location) = (text.chars(), Location::new(1, 1));
    for tokenizer::TokenWithSpan { token, span } in found {
        let start = at;
        while location < span.end
            && let Some(char) = chars.next()
        {
            at += char.len_utf8();
            location = match char {
                '\n' => Location::new(location.line + 1, 1),
                _ => Location::new(location.line, location.column + 1),
            };
        }
        let text = &text[start..at];
        tokens.extend(kind(&token, text, dialect).map(|kind| Token { kind, at: start, text }));
    }
    match outcome {
        Ok(()) => Ok(tokens),
        Err(error) => {
            Err(ScanError { at, message: unclosed(&text[at..]).unwrap_or(error.message) })
        }
    }
}

/// Replaces valid SQL that the tokenizer would misread. Every token keeps its position.
fn mask(text: &str, dialect: Dialect) -> String {
    let commands = dialect.profile().has_commands.then(|| mask_commands(text));
    let text = commands.as_deref().unwrap_or(text);
    let (mut masked, mut previous) = (String::with_capacity(text.len() + 1), ' ');
    let mut may_start_statement = true;
    for (at, char) in text.char_indices() {
        masked.push(match (previous, char) {
            // The tokenizer rejects `E'\xE9'` and `(row)._name`.
            ('\\', 'x' | 'u' | 'U' | '0'..='7') | ('.', '_') => 'z',
            // Between statements, MySQL's client needs no space after the dashes of a comment.
            _ if may_start_statement && dialect.is_mysql() && text[at..].starts_with("--") => '#',
            _ => char,
        });
        may_start_statement = "\n;".contains(char) || may_start_statement && char.is_whitespace();
        previous = char;
    }
    // MySQL reads `--` as a comment at the end of the text too.
    masked.push('\n');
    masked
}

/// Hides the globs and lone quotes in the lines that are a command of Hive, which takes them as text.
pub(super) fn mask_commands(text: &str) -> String {
    const COMMANDS: [&str; 3] = ["set", "dfs", "add"];
    let (mut masked, mut is_at_start) = (String::with_capacity(text.len()), true);
    for line in text.split_inclusive('\n') {
        let (code, verb) = (line.trim(), line.split_whitespace().next().unwrap_or_default());
        let is_command = is_at_start && COMMANDS.iter().any(|it| verb.eq_ignore_ascii_case(it));
        // A stored statement has lost its semicolon.
        let is_last = text[masked.len() + line.len()..].trim_start().is_empty();
        if is_command && (code.ends_with(';') || is_last) {
            let (command, rest) = line.split_at(line.find(';').unwrap_or(line.len()));
            // A comment follows a space, and a glob does not.
            let mut command =
                command.replace(" /*", " \0\0").replace("/*", "/z").replace(" \0\0", " /*");
            for quote in
                ['\'', '"', '`'].into_iter().filter(|it| line.matches(*it).count() % 2 == 1)
            {
                command = command.replace(quote, "z");
            }
            masked.extend([&command, rest]);
        } else {
            masked.push_str(line);
        }
        if !code.is_empty() && !code.starts_with("--") {
            is_at_start = code.ends_with(';');
        }
    }
    masked
}

fn kind(token: &tokenizer::Token, text: &str, dialect: Dialect) -> Option<Kind> {
    if let tokenizer::Token::Whitespace(space) = token {
        let is_executable = text.starts_with("/*!") || text.starts_with("/*M!");
        return match space {
            Whitespace::Space | Whitespace::Newline | Whitespace::Tab => None,
            _ if is_executable && dialect.is_mysql() => Some(Kind::Executable),
            Whitespace::SingleLineComment { .. } | Whitespace::MultiLineComment(_) => {
                Some(Kind::Comment)
            }
        };
    }
    Some(if let tokenizer::Token::Word(word) = token {
        if word.quote_style.is_some() { Kind::Quoted } else { Kind::Word }
    } else if text.ends_with(['\'', '"'])
        || matches!(token, tokenizer::Token::DollarQuotedString(_))
    {
        Kind::Quoted
    } else {
        Kind::Other
    })
}

/// Describes the unclosed token at the start of `rest`.
fn unclosed(rest: &str) -> Option<String> {
    if rest.starts_with("/*") {
        return Some("/* is not closed by */".to_owned());
    }
    if let Some((tag, _)) = rest.strip_prefix('$').and_then(|rest| rest.split_once('$')) {
        return Some(format!("${tag}$ is not closed by ${tag}$"));
    }
    // A string may have a prefix of one letter.
    let quote = rest.chars().take(2).find(|char| "'\"`[".contains(*char))?;
    Some(format!("the quote {quote} is not closed"))
}
