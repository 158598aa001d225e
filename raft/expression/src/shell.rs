//! A minimal shell scanner that finds where single quotes actually protect a value.

/// The syntactic context of a position in a script.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Nesting {
    /// The top level, a subshell or a command substitution.
    Command,
    /// Inside double quotes.
    Quotes,
    /// Inside an arithmetic expression.
    Arithmetic,
}

/// Scans a script token by token.
struct Scanner<'s> {
    /// The open contexts, outermost first.
    nesting: Vec<Nesting>,
    /// The delimiters of the here-documents that start after the current line.
    heredocs: Vec<&'s str>,
    begins_word: bool,
}

/// For each of the ascending byte offsets, whether the shell parses it as an unquoted word. Inside
/// quotes, comments and here-documents, the quotes from `shell_quote` are ordinary characters.
pub(crate) fn is_unquoted_at(script: &str, places: &[usize]) -> Vec<bool> {
    let (nesting, heredocs) = (vec![Nesting::Command], Vec::new());
    let mut scanner = Scanner { nesting, heredocs, begins_word: true };
    let (mut read, mut at) = (Vec::with_capacity(places.len()), 0);
    while at < script.len() {
        // Offsets that were skipped lie inside the previous token.
        let passed = places[read.len()..].iter().take_while(|&&place| place < at).count();
        read.extend(std::iter::repeat_n(false, passed));
        if places.get(read.len()) == Some(&at) {
            read.push(scanner.nesting.last() == Some(&Nesting::Command));
        }
        // An unterminated token extends to the end of the script.
        let Some(length) = scanner.next(&script[at..]) else { break };
        at += length;
    }
    read.resize(places.len(), false);
    read
}

/// Returns the words of each simple command of a shell script, with their quotes. A subshell or a
/// substitution is a part of one word.
#[must_use]
pub fn shell_commands(script: &str) -> Vec<Vec<&str>> {
    let (nesting, heredocs) = (vec![Nesting::Command], Vec::new());
    let mut scanner = Scanner { nesting, heredocs, begins_word: true };
    let (mut commands, mut words, mut start, mut at) = (Vec::new(), Vec::new(), 0, 0);
    while at < script.len() {
        let (rest, is_top) = (&script[at..], scanner.nesting.len() == 1);
        let is_comment = scanner.begins_word && rest.starts_with('#');
        let length = scanner.next(rest).unwrap_or(rest.len());
        let is_redirection = rest.starts_with("&>") || script[..at].ends_with(['<', '>']);
        let ends = is_top && rest.starts_with([';', '|', '&', '\n']) && !is_redirection;
        let is_blank = is_comment || rest.starts_with([' ', '\t']) || rest.starts_with("\\\n");
        if ends || is_top && is_blank {
            words.extend(Some(&script[start..at]).filter(|word| !word.is_empty()));
            start = at + length;
        }
        if ends && !words.is_empty() {
            commands.push(std::mem::take(&mut words));
        }
        at += length;
    }
    words.extend(Some(&script[start..]).filter(|word| !word.is_empty()));
    commands.extend(Some(words).filter(|words| !words.is_empty()));
    commands
}

impl<'s> Scanner<'s> {
    /// The length of the next token, or `None` if it is unterminated.
    fn next(&mut self, rest: &'s str) -> Option<usize> {
        let char = rest.chars().next()?;
        let begins_word = std::mem::replace(
            &mut self.begins_word,
            char.is_whitespace() || matches!(char, ';' | '(' | '&' | '|'),
        );
        match self.nesting.last().copied().unwrap_or(Nesting::Command) {
            _ if char == '\\' => Some(rest.chars().take(2).map(char::len_utf8).sum()),
            _ if rest.starts_with("$((") => self.enter(&[Nesting::Arithmetic; 2], 3),
            _ if rest.starts_with("$(") => self.enter(&[Nesting::Command], 2),
            Nesting::Quotes if char == '"' => self.leave(),
            Nesting::Arithmetic if char == '(' => self.enter(&[Nesting::Arithmetic], 1),
            Nesting::Arithmetic if char == ')' => self.leave(),
            Nesting::Command => self.next_of_command(rest, char, begins_word),
            Nesting::Quotes | Nesting::Arithmetic => Some(char.len_utf8()),
        }
    }

    fn next_of_command(&mut self, rest: &'s str, char: char, begins_word: bool) -> Option<usize> {
        match char {
            '$' if rest.starts_with("$'") => ansi_c_string_length(rest),
            '\'' => rest[1..].find('\'').map(|end| end + 2),
            '"' => self.enter(&[Nesting::Quotes], 1),
            '(' if rest.starts_with("((") => self.enter(&[Nesting::Arithmetic; 2], 2),
            '(' => self.enter(&[Nesting::Command], 1),
            ')' if self.nesting.len() > 1 => self.leave(),
            '#' if begins_word => rest.find('\n'),
            '<' if rest.starts_with("<<<") => Some(3),
            '<' if rest.starts_with("<<") => Some(self.begin_heredoc(rest)),
            '\n' => std::mem::take(&mut self.heredocs)
                .into_iter()
                .try_fold(1, |at, end| Some(at + heredoc_length(&rest[at..], end)?)),
            _ => Some(char.len_utf8()),
        }
    }

    fn enter(&mut self, nesting: &[Nesting], length: usize) -> Option<usize> {
        self.nesting.extend(nesting);
        Some(length)
    }

    fn leave(&mut self) -> Option<usize> {
        self.nesting.pop();
        Some(1)
    }

    /// Records the delimiter of a here-document: `<<END`, `<<-END` or `<<'END'`.
    fn begin_heredoc(&mut self, rest: &'s str) -> usize {
        let word = rest[2..].trim_start_matches(['-', ' ']);
        let is_end = |c: char| c.is_whitespace() || matches!(c, ';' | ')' | '&' | '|' | '<' | '>');
        let length = word.find(is_end).unwrap_or(word.len());
        self.heredocs.push(word[..length].trim_matches(['"', '\'', '\\']));
        rest.len() - word.len() + length
    }
}

/// The length of an ANSI-C quoted string such as `$'it\'s'`.
fn ansi_c_string_length(rest: &str) -> Option<usize> {
    let mut is_escaped = false;
    let end = rest[2..].find(|char| {
        let ends = char == '\'' && !is_escaped;
        is_escaped = char == '\\' && !is_escaped;
        ends
    });
    end.map(|end| end + 3)
}

/// The length of a here-document, including its delimiter line.
fn heredoc_length(text: &str, end: &str) -> Option<usize> {
    let mut at = 0;
    loop {
        let length = text[at..].find('\n')?;
        if text[at..at + length].trim_start_matches('\t') == end {
            return Some(at + length + 1);
        }
        at += length + 1;
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn is_unquoted_after(before: &str) -> bool {
        is_unquoted_at(&format!("{before}x"), &[before.len()]) == [true]
    }

    #[test]
    fn classifies_each_offset_independently() {
        let script = "x \"x\" 'x' x\n# x";
        let places: Vec<usize> = script.match_indices('x').map(|(at, _)| at).collect();
        assert_eq!(is_unquoted_at(script, &places), [true, false, false, true, false]);
    }

    #[test]
    fn tracks_quotes_comments_and_heredocs() {
        for before in [
            "echo ",
            "echo 'a' \"b\" ",
            "echo \"it's\" ",
            "echo \\\" ",
            "# don't\necho ",
            "x=$(grep ",
            "x=\"$(grep ",
            "(cd a && ls) | grep ",
            "cat <<END\nit's \"\nEND\necho ",
            "cat <<-'END'\n\t$(\n\tEND\necho ",
            "cat <<< a ",
            "echo a#b ",
            "cat <<END > ",
            "cat <<A <<B\n\"\nA\n'\nB\necho ",
            "n=$((1 << (2 + 3)))\necho ",
            "((n << 2))\necho ",
            "echo $'it\\'s' ",
        ] {
            assert!(is_unquoted_after(before), "{before:?}");
        }
        for before in [
            "echo \"a ",
            "echo 'a ",
            "# for ",
            "cat <<END\nhello ",
            "cat <<END\nhello\n END\n",
            "x=\"$(ls) ",
            "bash -c \"echo '",
            "ssh host \"cat \\$(echo ",
            "n=$((1 + ",
        ] {
            assert!(!is_unquoted_after(before), "{before:?}");
        }
    }
}
