//! The answer of a hook: the last line of its stdout, such as `::job found 17`.
//!
//! Exit codes carry no answer, because any command in a script can fail with any code. An answer
//! counts only if the hook exited with 0.

use crate::remote::Handle;

/// The start of an answer line.
const MARK: &str = "::job ";

/// Maximum size of a job id.
const ID_BYTES_MAX: usize = 256;

/// The parsed output of a hook.
#[derive(Debug, PartialEq, Eq)]
pub(super) struct Answer {
    /// The complete lines before the answer.
    pub(super) log: Vec<u8>,
    /// The first word after the mark.
    pub(super) word: String,
    /// The rest of the line.
    pub(super) rest: String,
}

impl Answer {
    /// Returns `None` unless the last line that is not blank is an answer.
    pub(super) fn parse(stdout: &[u8]) -> Option<Self> {
        let stdout = stdout.trim_ascii_end();
        let start = stdout.iter().rposition(|&byte| byte == b'\n').map_or(0, |at| at + 1);
        let line = String::from_utf8_lossy(&stdout[start..]);
        let line = line.strip_prefix(MARK)?.trim();
        let (word, rest) = line.split_once(char::is_whitespace).unwrap_or((line, ""));
        let log = stdout[..start].to_vec();
        Some(Self { log, word: word.to_owned(), rest: rest.trim().to_owned() })
    }

    /// Reads the rest of the line as `ID` or `ID LINK`.
    pub(super) fn handle(&self) -> Option<Handle> {
        let is_link = |link: &str| link.starts_with("http://") || link.starts_with("https://");
        let (id, link) = match self.rest.split_whitespace().collect::<Vec<_>>()[..] {
            [id] => (id, None),
            [id, link] if is_link(link) => (id, Some(link.to_owned())),
            _ => return None,
        };
        // A script whose id variable is empty prints only the link.
        let is_valid = id.len() <= ID_BYTES_MAX && !id.contains(char::is_control) && !is_link(id);
        is_valid.then(|| Handle { id: id.to_owned(), link })
    }

    /// The rest of the line, or `default` if there is none.
    pub(super) fn reason(&self, default: &str) -> String {
        if self.rest.is_empty() { default.to_owned() } else { self.rest.clone() }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_the_last_line_is_an_answer() {
        let answer = Answer::parse(b"a\n::job succeeded\n::job running  3 of 5\r\n\n").unwrap();
        assert_eq!(answer.log, b"a\n::job succeeded\n");
        assert_eq!((answer.word.as_str(), answer.rest.as_str()), ("running", "3 of 5"));
        for stdout in ["", "absent", "::job absent\nmore", "text::job absent", "::job"] {
            assert_eq!(Answer::parse(stdout.as_bytes()), None, "{stdout:?}");
        }
    }

    #[test]
    fn handle_is_one_id_and_an_optional_link() {
        let handle = |rest: &str| Answer::parse(format!("::job found {rest}").as_bytes())?.handle();
        assert_eq!(handle("7"), Some(Handle { id: "7".to_owned(), link: None }));
        assert_eq!(handle("7 https://a/7").unwrap().link.as_deref(), Some("https://a/7"));
        for rest in ["", "7 8", "https://a/7", "7 javascript:a", &"7".repeat(257)] {
            assert_eq!(handle(rest), None, "{rest:?}");
        }
    }
}
