//! Task outputs: small values that downstream tasks and the run can refer to.
//!
//! The file `$QUORATE_OUTPUT` holds either one JSON object, or `key=value` lines and heredocs:
//!
//! ```text
//! key<<END
//! many lines
//! END
//! ```
//! A task can also print `::output key=value` lines on stdout; the file takes precedence. Values
//! are strings, except in JSON.
//!
//! An output that contains a secret fails the task. It cannot be stored in clear, and masking it
//! would hand a wrong value to the next task.

use std::collections::{BTreeMap, BTreeSet};
use std::fs::File;
use std::io::{self, Read as _};
use std::path::Path;

use quorate_expression::{loses_digits, quote_numbers};
use quorate_model::{Json, Name, OUTPUT_BYTES_MAX};
use quorate_runtime::protocol::mask::{MASK, Masks};
use serde_json::Value;

use super::directory::open_plain;
use super::mid_line::MidLine;
use super::printed::{self, Printed};
use crate::disk_fault::Fault;

/// The prefix of a stdout line that sets an output.
pub(crate) const LINE_PREFIX: &[u8] = b"::output ";

/// The file size limit, which leaves a margin for whitespace and delimiters.
const FILE_BYTES_MAX: usize = 2 * OUTPUT_BYTES_MAX;

/// Maximum nesting of a JSON output. `for_each` and API responses wrap outputs in further levels,
/// and JSON beyond 128 levels cannot be read back.
pub(crate) const OUTPUT_DEPTH_MAX: usize = 100;

/// Collects the outputs of an attempt.
#[derive(Debug, Default)]
pub(crate) struct Outputs {
    values: BTreeMap<String, Value>,
    /// The keys whose values came from stdout, which is masked before it is parsed.
    from_stdout: BTreeSet<String>,
    bytes: usize,
    /// The markers that did not start a line.
    pub(crate) mid_line: MidLine,
    /// The first error.
    fault: Option<String>,
}

impl Outputs {
    /// Parses the text that follows [`LINE_PREFIX`] on a line.
    pub(crate) fn line(&mut self, text: &[u8]) {
        let taken = str::from_utf8(text)
            .map_err(|_| "an output on stdout is not valid UTF-8".to_owned())
            .and_then(|text| {
                let (key, value) = text.split_once('=').ok_or_else(|| no_key(text))?;
                self.insert(key.trim(), value.trim_end_matches('\r').into())
            });
        if let Err(reason) = taken {
            self.fault(reason);
        }
    }

    /// Adds the task's stdout, read from the attempt's log.
    pub(crate) fn take_printed(&mut self, printed: Printed, log: &Path) {
        let taken = printed::read(log, FILE_BYTES_MAX).and_then(|text| match printed {
            Printed::Stdout => self.insert("stdout", text.trim_end_matches(['\r', '\n']).into()),
            Printed::Json => self.parse_object("the task's stdout", &text).map_err(|reason| {
                let hint = format!("; it contains {MASK}, which may be a masked secret");
                reason + if text.contains(MASK) { hint.as_str() } else { "" }
            }),
        });
        if let Err(reason) = taken {
            self.fault(reason);
        }
    }

    /// Adds the outputs from the middle of lines. Returns a warning if one is left out.
    pub(crate) fn take_mid_line(&mut self) -> Option<String> {
        std::mem::take(&mut self.mid_line).add_to(&mut self.values)
    }

    /// Records an error, unless one is already recorded.
    pub(crate) fn fault(&mut self, reason: String) {
        self.fault.get_or_insert(reason);
    }

    /// Reads the output file if it exists, and returns all outputs as a JSON object, if any.
    ///
    /// # Errors
    ///
    /// A human-readable reason if the outputs are malformed, too large or contain a secret. The
    /// reason itself is not masked.
    pub(crate) fn finish_checked(self, file: &Path, masks: &Masks) -> Result<Option<Json>, String> {
        self.finish_with(read(file).map_err(|fault| fault.reason)?, masks)
    }

    /// Like [`Self::finish_checked`], with the result of [`read`].
    pub(crate) fn finish_with(
        mut self,
        file: Option<String>,
        masks: &Masks,
    ) -> Result<Option<Json>, String> {
        self.from_stdout = self.values.keys().cloned().collect();
        if let Some(text) = file {
            self.parse(&text)?;
        }
        if let Some(fault) = self.fault {
            return Err(fault);
        }
        for (key, value) in &self.values {
            let is_masked = masks.is_applied()
                && self.from_stdout.contains(key)
                && value.to_string().contains(MASK);
            if is_masked || masks.is_in_text(key) || masks.is_in(value) {
                return Err(contains_secret(key, is_masked));
            }
        }
        if self.values.is_empty() {
            return Ok(None);
        }
        let outputs = Json::new(&Value::Object(self.values.into_iter().collect()));
        let bytes = outputs.as_str().len();
        if bytes > OUTPUT_BYTES_MAX { Err(too_large(bytes)) } else { Ok(Some(outputs)) }
    }

    /// Like [`Self::finish_checked`], for a task without secrets.
    #[cfg(test)]
    pub(crate) fn finish(self, file: &Path) -> Result<Option<Json>, String> {
        self.finish_checked(file, &Masks::default())
    }

    fn parse(&mut self, text: &str) -> Result<(), String> {
        if text.trim_start().starts_with('{') {
            return self.parse_object("$QUORATE_OUTPUT", text);
        }
        let mut lines = text.split_terminator('\n');
        while let Some(line) = lines.next() {
            let (line, is_crlf) = (without_cr(line), line.ends_with('\r'));
            let heredoc = line.split_once("<<").filter(|(key, _)| !key.contains('='));
            if let Some((key, end)) = heredoc {
                let value = until(&mut lines, end.trim(), is_crlf).ok_or_else(|| {
                    format!("output {key:?} is missing its closing delimiter {end:?}")
                })?;
                self.insert(key.trim(), value.into())?;
            } else if let Some((key, value)) = line.split_once('=') {
                self.insert(key.trim(), value.into())?;
            } else if !line.trim().is_empty() {
                return Err(no_key(line));
            }
        }
        Ok(())
    }

    fn parse_object(&mut self, what: &str, text: &str) -> Result<(), String> {
        let text = quote_numbers(text, |number, _| loses_digits(number));
        let object: BTreeMap<String, Value> = serde_json::from_str(&text)
            .map_err(|error| format!("{what} is not a JSON object: {error}"))?;
        object.into_iter().try_for_each(|(key, value)| self.insert(&key, value))
    }

    fn insert(&mut self, key: &str, value: Value) -> Result<(), String> {
        key.parse::<Name>().map_err(|error| format!("invalid output name: {error}"))?;
        if depth(&value) > OUTPUT_DEPTH_MAX {
            return Err(format!(
                "output {key:?} exceeds the nesting limit of {OUTPUT_DEPTH_MAX} levels; use an \
                 artifact"
            ));
        }
        // An estimate, to bound memory use if a task keeps printing outputs.
        let more = key.len() + value.as_str().map_or(0, str::len);
        self.bytes = self.bytes.saturating_add(more);
        if self.bytes > FILE_BYTES_MAX {
            self.values.clear();
            return Err(too_large(self.bytes));
        }
        self.from_stdout.remove(key);
        self.values.insert(key.to_owned(), value);
        Ok(())
    }
}

/// The JSON parser stops at 128 levels, which bounds this recursion.
fn depth(value: &Value) -> usize {
    match value {
        Value::Array(items) => 1 + items.iter().map(depth).max().unwrap_or(0),
        Value::Object(fields) => 1 + fields.values().map(depth).max().unwrap_or(0),
        Value::Null | Value::Bool(_) | Value::Number(_) | Value::String(_) => 0,
    }
}

/// Joins the lines before `end`. Returns `None` if `end` is missing. A carriage return is part of
/// the value, unless the heredoc's first line ends with one too.
fn until<'t>(lines: impl Iterator<Item = &'t str>, end: &str, is_crlf: bool) -> Option<String> {
    let mut value = Vec::new();
    for line in lines {
        if without_cr(line) == end {
            return Some(value.join("\n"));
        }
        value.push(if is_crlf { without_cr(line) } else { line });
    }
    None
}

fn without_cr(line: &str) -> &str {
    line.strip_suffix('\r').unwrap_or(line)
}

/// Reads the output file, if it exists.
pub(crate) fn read(path: &Path) -> Result<Option<String>, Fault> {
    let failed = |error: io::Error| Fault::new("cannot read $QUORATE_OUTPUT", &error);
    let file = match open_plain(File::options().read(true), path) {
        Ok(file) => file,
        Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(None),
        Err(error) => return Err(failed(error)),
    };
    let mut text = String::new();
    file.take(FILE_BYTES_MAX as u64 + 1).read_to_string(&mut text).map_err(failed)?;
    let bytes = text.len();
    if bytes > FILE_BYTES_MAX { Err(too_large(bytes).into()) } else { Ok(Some(text)) }
}

fn too_large(bytes: usize) -> String {
    let kib_max = OUTPUT_BYTES_MAX / 1024;
    format!(
        "the outputs are too large: at least {bytes} bytes, limit {kib_max} KiB; use \
         an artifact"
    )
}

fn contains_secret(key: &str, is_masked: bool) -> String {
    let reason = format!(
        "output {key:?} contains a secret, and outputs are stored in clear; leave the secret out, \
         or use a variable if its value is not confidential"
    );
    if is_masked {
        format!("{reason}; if the task printed {MASK} itself, write the output to $QUORATE_OUTPUT")
    } else {
        reason
    }
}

fn no_key(line: &str) -> String {
    let shown: String = line.chars().take(80).collect();
    format!("invalid output {shown:?}; use key=value, key<<END or a JSON object")
}

#[cfg(test)]
mod tests {
    use quorate_runtime::protocol::secret::Secret;

    use super::*;

    fn outputs_of(lines: &[&str], file: Option<&str>) -> Result<Option<String>, String> {
        let dir = tempfile::tempdir().unwrap();
        let path = dir.path().join("output");
        if let Some(text) = file {
            std::fs::write(&path, text).unwrap();
        }
        let mut outputs = Outputs::default();
        lines.iter().for_each(|line| outputs.line(line.as_bytes()));
        Ok(outputs.finish(&path)?.map(|json| json.as_str().to_owned()))
    }

    fn of_file(text: &str) -> Result<Option<String>, String> {
        outputs_of(&[], Some(text))
    }

    #[test]
    fn missing_or_empty_file_gives_no_outputs() {
        assert_eq!(outputs_of(&[], None), Ok(None));
        assert_eq!(of_file("\n\n"), Ok(None));
    }

    #[test]
    fn reads_lines_heredocs_and_json() {
        let lines = "a=1\n\nurl=http://x/?q=1\nlong<<END\nl1\n\nl2=x\nEND\nempty=\n";
        let expected = r#"{"a":"1","empty":"","long":"l1\n\nl2=x","url":"http://x/?q=1"}"#;
        assert_eq!(of_file(lines), Ok(Some(expected.to_owned())));
        let json = r#" {"n": 3, "list": [1, "x"]}"#;
        assert_eq!(of_file(json), Ok(Some(r#"{"list":[1,"x"],"n":3}"#.to_owned())));
    }

    #[test]
    fn heredoc_keeps_carriage_returns_unless_the_file_has_crlf_line_ends() {
        assert_eq!(of_file("a<<E\nx\r\ny\r\nE\n"), Ok(Some(r#"{"a":"x\r\ny\r"}"#.to_owned())));
        let crlf = of_file("a<<E\r\nx\r\ny\r\nE\r\nb=1\r\n");
        assert_eq!(crlf, Ok(Some(r#"{"a":"x\ny","b":"1"}"#.to_owned())));
    }

    #[test]
    fn numbers_keep_every_digit() {
        let json = r#"{"id": 123456789012345678901234, "n": 9007199254740993, "x": 1.50}"#;
        let kept = r#"{"id":"123456789012345678901234","n":9007199254740993,"x":1.5}"#;
        assert_eq!(of_file(json), Ok(Some(kept.to_owned())));
        assert_eq!(of_file("a=007\nb=1.10"), Ok(Some(r#"{"a":"007","b":"1.10"}"#.to_owned())));
    }

    #[test]
    fn output_with_a_secret_is_refused() {
        let dir = tempfile::tempdir().unwrap();
        let path = dir.path().join("output");
        let finish = |stdout: &str, file: &str| {
            let masks = Masks::new(&[Secret::new("prod"), Secret::new("4711")]);
            let mut outputs = Outputs::default();
            stdout.lines().for_each(|line| outputs.line(masks.text(line).as_bytes()));
            std::fs::write(&path, file).unwrap();
            outputs.finish_checked(&path, &masks).map(|json| json.unwrap().to_string())
        };
        for (stdout, file) in [
            ("a=products", ""),
            ("", "a=products"),
            ("", "a=cHJvZA=="),
            ("", r#"{"a": [{"prod": 1}]}"#),
            ("", r#"{"a": 147110}"#),
            ("", r#"{"a": "\u0070rod"}"#),
        ] {
            let reason = finish(stdout, file).unwrap_err();
            assert!(reason.starts_with("output \"a\" contains a secret"), "{reason}");
        }
        assert!(finish("", "prod_rows=1").unwrap_err().contains("contains a secret"));
        // Asterisks are ordinary text if no secret was masked, or if they come from the file.
        assert_eq!(finish("a=***", "").unwrap(), r#"{"a":"***"}"#);
        assert_eq!(finish("a=products", "a=***").unwrap(), r#"{"a":"***"}"#);
    }

    #[test]
    fn rejects_deeply_nested_json() {
        let nested = |levels| format!("{{\"a\":{}{}}}", "[".repeat(levels), "]".repeat(levels));
        assert_eq!(of_file(&nested(OUTPUT_DEPTH_MAX)), Ok(Some(nested(OUTPUT_DEPTH_MAX))));
        let reason = of_file(&nested(OUTPUT_DEPTH_MAX + 1)).unwrap_err();
        assert!(reason.contains("nesting limit of 100 levels"), "{reason}");
        assert!(of_file(&nested(50_000)).unwrap_err().contains("recursion limit"));
    }

    #[test]
    fn the_file_overrules_stdout() {
        let outputs = outputs_of(&["a=1", "b=2"], Some("a=3\n"));
        assert_eq!(outputs, Ok(Some(r#"{"a":"3","b":"2"}"#.to_owned())));
    }

    #[test]
    fn reports_malformed_outputs() {
        for (text, word) in [
            ("no equals sign\n", "key=value"),
            ("a b=1\n", "invalid output name"),
            ("x<<END\nnever ends\n", "missing its closing delimiter \"END\""),
            ("{\"a\": ", "not a JSON object"),
            ("{\"\": 1}", "invalid output name"),
        ] {
            let reason = of_file(text).unwrap_err();
            assert!(reason.contains(word), "{text:?}: {reason}");
        }
        assert!(outputs_of(&["nonsense"], None).unwrap_err().contains("key=value"));
    }

    #[test]
    fn stdout_is_captured_as_a_string_or_as_json() {
        let dir = tempfile::tempdir().unwrap();
        let (log, file) = (dir.path().join("log"), dir.path().join("output"));
        let printed = |printed, text: &str| {
            std::fs::write(&log, text).unwrap();
            let mut outputs = Outputs::default();
            outputs.take_printed(printed, &log);
            Ok::<_, String>(outputs.finish(&file)?.map(|json| json.as_str().to_owned()))
        };
        let text = "t stdout F {\"a\":\nt stderr F oops\nt stdout P  [1,\nt stdout F  2]}\n";
        let whole = r#"{"stdout":"{\"a\":\n [1, 2]}"}"#;
        assert_eq!(printed(Printed::Stdout, text), Ok(Some(whole.to_owned())));
        assert_eq!(printed(Printed::Json, text), Ok(Some(r#"{"a":[1,2]}"#.to_owned())));
        assert!(
            printed(Printed::Json, "t stdout F [1]\n").unwrap_err().contains("the task's stdout")
        );
        let line = format!("t stdout F {}\n", "x".repeat(1_000));
        assert!(printed(Printed::Stdout, &line.repeat(200)).unwrap_err().contains("64 KiB"));
    }

    #[test]
    fn accepts_exactly_64_kib_and_rejects_more() {
        let overhead = r#"{"k":""}"#.len();
        let fits = format!("k={}", "x".repeat(OUTPUT_BYTES_MAX - overhead));
        assert_eq!(of_file(&fits).unwrap().unwrap().len(), OUTPUT_BYTES_MAX);
        for more in [1, OUTPUT_BYTES_MAX, 10 * OUTPUT_BYTES_MAX] {
            let reason = of_file(&(fits.clone() + &"x".repeat(more))).unwrap_err();
            assert!(reason.contains("64 KiB"), "{reason}");
        }
        let line = format!("k={}", "x".repeat(1_000));
        let reason = outputs_of(&vec![line.as_str(); 200], None).unwrap_err();
        assert!(reason.contains("64 KiB"), "{reason}");
    }
}
