//! Splits a CSV file into records, for copies, previews, calendars and mail.
//!
//! The `csv` crate does not tell `""` from an empty field, which is how a file marks NULL. It also
//! takes the rest of the file as one value after a stray quote.

use std::io::Read;

use encoding_rs::{Decoder, DecoderResult, Encoding, UTF_8};

const CHUNK_BYTES: u64 = 64 * 1024;

/// Maximum size of a record, which is held in memory.
const RECORD_BYTES_MAX: usize = 16 * 1024 * 1024;

/// Maximum number of fields in a record: the width of a sheet in Excel.
const FIELDS_MAX: usize = 16_384;

pub const UNQUOTED: &str = "if the file does not quote its fields, set `quote: none`";

/// The delimiters, starting with the least likely to be a part of a column's name.
const DELIMITERS: [char; 4] = ['\t', ';', ',', '|'];

/// The first bytes of files that are often mistaken for CSV.
const OTHER_FORMATS: [(&[u8], &str); 5] = [
    (b"PK\x03\x04", "a workbook or a ZIP archive; read a workbook with `xlsx`, or save it as CSV"),
    (b"\xd0\xcf\x11\xe0", "an old or encrypted Excel workbook; save the sheet as CSV"),
    (b"\x1f\x8b", "compressed with gzip; unpack it in an earlier task"),
    (b"PAR1\x15", "a Parquet file; read it with `parquet`"),
    (b"\xff\xfe\0\0", "in UTF-32; save it as UTF-8"),
];

#[derive(Default)]
pub struct Record {
    /// The line on which the record starts.
    pub line: u64,
    text: String,
    /// Whether a line ends between quotes.
    spans_lines: bool,
    /// The start and the end of each field, and whether it was quoted or has an escape.
    fields: Vec<(usize, usize, bool)>,
}

impl Record {
    /// Returns each field, and whether it was quoted.
    pub fn fields(&self) -> impl ExactSizeIterator<Item = (&str, bool)> {
        self.fields.iter().map(|&(start, end, is_quoted)| (&self.text[start..end], is_quoted))
    }

    /// Returns the field at a position, and whether it was quoted.
    pub fn field(&self, at: usize) -> (&str, bool) {
        let (start, end, is_quoted) = self.fields[at];
        (&self.text[start..end], is_quoted)
    }

    /// Returns whether each of several lines would be a whole row if the quotes were characters.
    pub fn may_be_several(&self, delimiter: char) -> bool {
        if !self.spans_lines || self.fields.len() < 2 {
            return false;
        }
        let fields: Vec<&str> = self.fields().map(|(text, _)| text).collect();
        let text = fields.join(&delimiter.to_string());
        let mut lines = text.split(['\r', '\n']).filter(|line| !line.is_empty());
        lines.clone().count() > 1 && lines.all(|it| it.split(delimiter).count() == fields.len())
    }

    /// DOS ends a file with Ctrl-Z.
    pub fn is_blank(&self) -> bool {
        self.fields().all(|(text, is_quoted)| !is_quoted && matches!(text.trim(), "" | "\u{1a}"))
    }
}

pub struct Records<R> {
    file: R,
    decoder: Decoder,
    /// Decoded text, of which `at` bytes are consumed.
    text: String,
    at: usize,
    is_drained: bool,
    /// Whether invalid bytes follow the text.
    is_malformed: bool,
    line: u64,
    pub delimiter: char,
    /// Whether a space belongs to the delimiter, as in `id, name`.
    pub is_spaced: bool,
    pub has_quotes: bool,
    pub has_escapes: bool,
}

impl<R: Read> Records<R> {
    /// Starts to read. A byte-order mark overrides the encoding, which is UTF-8 by default.
    pub fn open(mut file: R, encoding: Option<&str>) -> Result<Self, String> {
        let head = chunk(&mut file)?;
        if let Some((_, what)) = OTHER_FORMATS.iter().find(|(magic, _)| head.starts_with(magic)) {
            return Err(format!("the file is {what}"));
        }
        let is_wide = head.iter().take(2).any(|&byte| byte == 0);
        if is_wide && encoding.is_none() {
            return Err(
                "the file starts like UTF-16 without a byte-order mark; set `encoding` to \
                        utf-16le or utf-16be, or save the file as UTF-8"
                    .to_owned(),
            );
        }
        let encoding = encoding.map_or(Ok(UTF_8), |label| named_encoding(label, &head))?;
        let mut records = Self {
            file,
            decoder: encoding.new_decoder(),
            text: String::new(),
            at: 0,
            is_drained: false,
            is_malformed: false,
            line: 1,
            delimiter: ',',
            is_spaced: false,
            has_quotes: true,
            has_escapes: false,
        };
        records.decode(&head);
        Ok(records)
    }

    /// Moves to the header, and chooses the delimiter.
    pub fn start(&mut self, skipped: u32, delimiter: Option<char>) -> Result<(), String> {
        let first = self.text.split(['\r', '\n']).next().unwrap_or_default();
        let named = first.trim_matches('"').to_ascii_lowercase();
        let named = named.strip_prefix("sep=").and_then(|rest| rest.chars().next());
        while self.line <= u64::from(skipped) + u64::from(named.is_some()) {
            if self.next_char()?.is_none() {
                break;
            }
        }
        if !self.is_drained && !self.is_malformed {
            self.refill()?;
        }
        let found = delimiter_of(&self.text[self.at..]);
        self.delimiter = delimiter.or(named).or(found).unwrap_or(',');
        Ok(())
    }

    fn refill(&mut self) -> Result<(), String> {
        let bytes = chunk(&mut self.file)?;
        self.decode(&bytes);
        Ok(())
    }

    fn decode(&mut self, bytes: &[u8]) {
        self.text.drain(..std::mem::take(&mut self.at));
        let room = self.decoder.max_utf8_buffer_length_without_replacement(bytes.len());
        self.text.reserve(room.unwrap_or_default());
        self.is_drained = bytes.is_empty();
        let (result, _) = self.decoder.decode_to_string_without_replacement(
            bytes,
            &mut self.text,
            self.is_drained,
        );
        self.is_malformed = result != DecoderResult::InputEmpty;
    }

    fn peek(&mut self) -> Result<Option<char>, String> {
        while self.at == self.text.len() {
            if self.is_malformed {
                return Err(format!(
                    "line {} is not valid {}; set `encoding`, for example to \
                     windows-1252 or gbk, or save the file as UTF-8",
                    self.line,
                    self.decoder.encoding().name()
                ));
            }
            if self.is_drained {
                return Ok(None);
            }
            self.refill()?;
        }
        Ok(self.text[self.at..].chars().next())
    }

    fn next_char(&mut self) -> Result<Option<char>, String> {
        let Some(char) = self.peek()? else { return Ok(None) };
        self.at += char.len_utf8();
        if char == '\n' || char == '\r' && self.peek()? != Some('\n') {
            self.line += 1;
        }
        Ok(Some(char))
    }

    fn skips(&mut self, char: char) -> Result<bool, String> {
        Ok(self.peek()? == Some(char) && self.next_char()?.is_some())
    }

    /// Moves the decoded characters up to the next one that may have a meaning.
    fn take_plain(&mut self, text: &mut String, is_quoted: bool) {
        let rest = &self.text[self.at..];
        let delimiter = if is_quoted { '"' } else { self.delimiter };
        let end = rest.find([delimiter, '\r', '\n', '\\']).unwrap_or(rest.len());
        text.push_str(&rest[..end]);
        self.at += end;
    }

    /// Reads the next line as it is. Returns its number, or `None` at the end of the file.
    pub fn read_line(&mut self, text: &mut String) -> Result<Option<u64>, String> {
        text.clear();
        let line = self.peek()?.map(|_| self.line);
        while let Some(char) = self.next_char()?.filter(|char| *char != '\n') {
            text.push(char);
            self.take_plain(text, true);
            if text.len() > RECORD_BYTES_MAX {
                return Err(format!("line {} is over {} MiB", self.line, RECORD_BYTES_MAX >> 20));
            }
        }
        Ok(line)
    }

    /// Reads the next record. Returns `false` at the end of the file.
    pub fn read(&mut self, record: &mut Record) -> Result<bool, String> {
        record.text.clear();
        record.fields.clear();
        (record.line, record.spans_lines) = (self.line, false);
        if self.peek()?.is_none() {
            return Ok(false);
        }
        while self.field(record)? {
            if self.is_spaced {
                self.skips(' ')?;
            }
            if record.fields.len() == FIELDS_MAX {
                return Err(format!("line {} has more than {FIELDS_MAX} fields", record.line));
            }
        }
        Ok(true)
    }

    /// Reads a field. Returns whether another one follows in the record.
    fn field(&mut self, record: &mut Record) -> Result<bool, String> {
        let (start, line) = (record.text.len(), self.line);
        let (mut is_quoted, mut is_open, mut is_blank) = (false, false, true);
        let mut is_escaped = false;
        let has_more = loop {
            if record.text.len() > RECORD_BYTES_MAX {
                let limit = RECORD_BYTES_MAX >> 20;
                return Err(format!(
                    "the row on line {line} is over {limit} MiB; check its quotes"
                ));
            }
            if !is_blank && (is_open || !is_quoted) {
                self.take_plain(&mut record.text, is_open);
            }
            match self.next_char()? {
                None if is_open => {
                    return Err(format!("the quote on line {line} is never closed; {UNQUOTED}"));
                }
                Some('\\') if self.has_escapes && (is_open || !is_quoted) => {
                    let char = self.next_char()?.ok_or("the file ends with a backslash")?;
                    // `\N` is kept, because it can be the text for NULL.
                    record.text.extend((char == 'N').then_some('\\'));
                    record.text.push(unescaped(char).ok_or_else(|| {
                        format!(
                            "line {line} has the unknown escape \\{char}; write a backslash as \\\\"
                        )
                    })?);
                    (is_escaped, is_blank) = (is_escaped || char != 'N', false);
                }
                Some('"') if is_open && !self.skips('"')? => is_open = false,
                Some(char) if is_open => {
                    record.spans_lines |= matches!(char, '\r' | '\n');
                    record.text.push(char);
                }
                Some(char) if char == self.delimiter => break true,
                Some('\r') => {
                    self.skips('\n')?;
                    break false;
                }
                None | Some('\n') => break false,
                Some(' ') if is_quoted => {}
                Some(_) if is_quoted => {
                    return Err(format!(
                        "text follows the quoted field on line {line}; write a quote inside a field \
                         as \"\", or set `delimiter`; {UNQUOTED}"
                    ));
                }
                Some('"') if is_blank && self.has_quotes => {
                    record.text.truncate(start);
                    (is_quoted, is_open, is_blank) = (true, true, false);
                }
                Some(char) => {
                    is_blank &= char == ' ';
                    record.text.push(char);
                }
            }
        };
        record.fields.push((start, record.text.len(), is_quoted || is_escaped));
        Ok(has_more)
    }
}

/// Returns the delimiter of the first line that is not empty, if it has one outside of quotes.
pub fn delimiter_of(text: &str) -> Option<char> {
    let unquoted = text.trim_start().split('"').step_by(2).flat_map(str::chars);
    let header: String = unquoted.take_while(|char| !matches!(char, '\r' | '\n')).collect();
    DELIMITERS.into_iter().find(|&it| header.trim_end().contains(it))
}

/// Returns the character that a backslash and `char` stand for.
fn unescaped(char: char) -> Option<char> {
    Some(match char {
        '0' => '\0',
        'b' => '\u{8}',
        'f' => '\u{c}',
        'n' => '\n',
        'r' => '\r',
        't' => '\t',
        'v' => '\u{b}',
        'Z' => '\u{1a}',
        'N' => 'N',
        _ if char.is_alphanumeric() => return None,
        _ => char,
    })
}

fn chunk(file: &mut impl Read) -> Result<Vec<u8>, String> {
    let mut bytes = Vec::new();
    file.take(CHUNK_BYTES).read_to_end(&mut bytes).map_err(|error| error.to_string())?;
    Ok(bytes)
}

fn named_encoding(label: &str, head: &[u8]) -> Result<&'static Encoding, String> {
    let find = |label: &str| Encoding::for_label_no_replacement(label.as_bytes());
    let encoding = find(label).or_else(|| find(&label.replace('-', ""))).ok_or_else(|| {
        format!("unknown encoding {label:?}; use a name such as windows-1252, gbk or shift_jis")
    })?;
    // Such an encoding accepts any bytes, so it would garble the text without an error.
    let is_utf8 = !str::from_utf8(head).is_err_and(|error| error.error_len().is_some())
        && !head[..Encoding::utf8_valid_up_to(head)].is_ascii();
    if encoding.is_single_byte() && is_utf8 && Encoding::for_bom(head).is_none() {
        return Err(format!("the file is in UTF-8, not {label}; remove `encoding`"));
    }
    Ok(encoding)
}
