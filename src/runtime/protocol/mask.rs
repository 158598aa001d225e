//! Masks secret values in task output.
//!
//! Exactly the bytes that belong to a match are masked, however the stream is split into reads.
//! Bytes that could start a match are held back until that is decided. The patterns are the value
//! itself, each of its lines, and its quoted, JSON, URL and base64 encodings, including base64 of
//! longer data that contains the value. The passwords in a JSON object count as values too.

use std::borrow::Cow;
use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::io::{self, Read};
use std::ops::Range;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex, PoisonError};

use aho_corasick::{AhoCorasick, MatchKind};
use quorate_spec::connection::sensitive_fields;
use quorate_wire::encoding::to_base64;
use serde_json::Value;

use super::secret::Secret;

/// The replacement for masked text.
pub const MASK: &str = "***";

/// Shorter patterns are not masked, because they would match everywhere.
const TEXT_BYTES_MIN: usize = 4;

/// How much of a file is searched at a time.
const SEARCHED_BYTES: u64 = 256 * 1024;

/// The line widths at which `base64` and `openssl` wrap their output.
const BASE64_LINES: [usize; 2] = [76, 64];

/// URL encoding variants: the unescaped punctuation and the encoding of a space. They cover forms,
/// RFC 3986, Python's `quote` and `quote_plus`, and JavaScript.
const IN_URLS: [(&[u8], &str); 5] =
    [(b"*-._", "+"), (b"-._~", "%20"), (b"-._~/", "%20"), (b"-._~", "+"), (b"-._~!*'()", "%20")];

/// How `set -x`, `shlex.quote` and SQL write a single quote inside single quotes.
const QUOTES: [&str; 3] = [r"'\''", r#"'"'"'"#, "''"];

/// The secrets to mask. All clones share them, so they can grow while a task runs.
#[derive(Clone, Debug, Default)]
pub struct Masks(Arc<Shared>);

#[derive(Debug, Default)]
struct Shared {
    patterns: Mutex<Arc<Patterns>>,
    /// Whether any text was masked.
    is_applied: AtomicBool,
}

/// The patterns to mask, as an Aho-Corasick automaton.
#[derive(Default)]
struct Patterns {
    /// The first node is the root. Empty if there is nothing to mask.
    nodes: Vec<Node>,
    /// The patterns themselves, for matching a suffix whose start an earlier agent read.
    texts: BTreeSet<Vec<u8>>,
}

impl std::fmt::Debug for Patterns {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(f, "Patterns({})", self.texts.len())
    }
}

/// A trie node, which stands for a prefix of a pattern. It is kept small, because there is one for
/// every byte of every encoding of a secret.
#[derive(Clone, Copy, Debug, Default)]
struct Node {
    /// The last byte of the prefix.
    byte: u8,
    /// The first child, or 0 if there is none.
    longer: u32,
    /// The next sibling, or 0 if there is none.
    beside: u32,
    /// The failure link: the longest proper suffix that is also a prefix of a pattern.
    shorter: u32,
    /// The length of the prefix.
    length: u32,
    /// The length of the longest pattern that ends here.
    hides: u32,
}

impl Masks {
    /// Builds the masks for these secrets.
    pub fn new<'s>(secrets: impl IntoIterator<Item = &'s Secret>) -> Self {
        let masks = Self::default();
        masks.add(secrets);
        masks
    }

    /// Masks these secrets too from now on.
    pub fn add<'s>(&self, secrets: impl IntoIterator<Item = &'s Secret>) {
        let mut patterns = self.0.patterns.lock().unwrap_or_else(PoisonError::into_inner);
        let mut texts: BTreeSet<_> =
            secrets.into_iter().flat_map(|it| patterns.lacking(it)).collect();
        if !texts.is_empty() {
            texts.extend(patterns.texts.iter().cloned());
            *patterns = Arc::new(Patterns { nodes: automaton(&texts), texts });
        }
    }

    /// Whether [`add`](Self::add) would change anything for a secret.
    pub fn lacks(&self, secret: &Secret) -> bool {
        self.patterns().lacking(secret).next().is_some()
    }

    fn patterns(&self) -> Arc<Patterns> {
        Arc::clone(&self.0.patterns.lock().unwrap_or_else(PoisonError::into_inner))
    }

    /// Masks a complete string.
    pub fn text(&self, text: &str) -> String {
        if self.patterns().nodes.is_empty() {
            return text.to_owned();
        }
        let (mut masked, mut out) = (Masked::new(self.clone()), Vec::new());
        masked.push(text.as_bytes(), &mut out);
        masked.end(&mut out);
        // A match can end in the middle of a character and leave invalid UTF-8.
        String::from_utf8_lossy(&out).into_owned()
    }

    /// Whether a string contains a secret.
    pub fn is_in_text(&self, text: &str) -> bool {
        let (patterns, mut at) = (self.patterns(), 0);
        !patterns.nodes.is_empty()
            && text.bytes().any(|byte| {
                at = step(&patterns.nodes, at, byte);
                patterns.nodes[at as usize].hides > 0
            })
    }

    /// Returns a search for the secrets in files, unless there is nothing to mask.
    ///
    /// # Errors
    ///
    /// If the secrets are too large to search for.
    pub fn search(&self) -> io::Result<Option<Search>> {
        let texts = &self.patterns().texts;
        if texts.is_empty() {
            return Ok(None);
        }
        let search = AhoCorasick::builder().match_kind(MatchKind::LeftmostLongest).build(texts);
        search.map(|it| Some(Search(it))).map_err(io::Error::other)
    }

    /// Whether any string, key or number in a JSON value contains a secret.
    pub fn is_in(&self, value: &Value) -> bool {
        match value {
            Value::String(text) => self.is_in_text(text),
            Value::Array(items) => items.iter().any(|item| self.is_in(item)),
            Value::Object(fields) => {
                fields.iter().any(|(name, field)| self.is_in_text(name) || self.is_in(field))
            }
            Value::Number(number) => self.is_in_text(&number.to_string()),
            Value::Null | Value::Bool(_) => false,
        }
    }

    /// Whether these masks, or a clone of them, may have replaced any text. If not, every [`MASK`]
    /// in a masked stream was printed by the task itself.
    pub fn is_applied(&self) -> bool {
        !self.patterns().nodes.is_empty() && self.0.is_applied.load(Ordering::Relaxed)
    }

    /// Records that text was masked, or that an earlier agent may have masked some.
    pub fn set_applied(&self) {
        self.0.is_applied.store(true, Ordering::Relaxed);
    }
}

impl Patterns {
    fn lacking(&self, secret: &Secret) -> impl Iterator<Item = Vec<u8>> {
        let fields = sensitive_fields(secret.reveal()).unwrap_or_default();
        let all = fields.iter().map(String::as_str).chain([secret.reveal()]).flat_map(forms);
        let all = Vec::from_iter(all).into_iter();
        all.filter(|text| text.len() >= TEXT_BYTES_MIN && !self.texts.contains(text))
    }

    /// Returns how many leading bytes of `text` are the suffix of a pattern whose start was not
    /// seen. Returns `None` if more input is needed to decide.
    fn rest(&self, text: &[u8], is_end: bool) -> Option<usize> {
        let mut longest = 0;
        let ends = self.texts.iter().flat_map(|whole| (1..whole.len()).map(|at| &whole[at..]));
        for end in ends.filter(|end| end.len() >= TEXT_BYTES_MIN) {
            if text.starts_with(end) {
                longest = longest.max(end.len());
            } else if !is_end && end.starts_with(text) {
                return None;
            }
        }
        Some(longest)
    }
}

/// Finds the patterns of [`Masks`] in large files.
pub struct Search(AhoCorasick);

impl std::fmt::Debug for Search {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Search").finish_non_exhaustive()
    }
}

impl Search {
    /// Returns the first place of each form of a secret that a file contains.
    ///
    /// # Errors
    ///
    /// If the file cannot be read.
    pub fn find_in(&self, mut file: impl Read) -> io::Result<Vec<Range<u64>>> {
        // The library's own stream search uses no vector instructions.
        let (mut window, mut offset, mut found) = (Vec::new(), 0, BTreeMap::new());
        while file.by_ref().take(SEARCHED_BYTES).read_to_end(&mut window)? > 0 {
            for one in self.0.find_iter(&window) {
                let place = offset + one.start() as u64..offset + one.end() as u64;
                found.entry(one.pattern()).or_insert(place);
            }
            let searched = window.len().saturating_sub(self.0.max_pattern_len());
            window.drain(..searched);
            offset += searched as u64;
        }
        Ok(found.into_values().collect())
    }
}

fn automaton(texts: &BTreeSet<Vec<u8>>) -> Vec<Node> {
    let mut nodes = vec![Node::default()];
    for text in texts {
        let mut at = 0;
        for &byte in text {
            at = longer(&nodes, at, byte).unwrap_or_else(|| {
                let (new, before) = (number(nodes.len()), nodes[at as usize]);
                nodes[at as usize].longer = new;
                let (beside, length) = (before.longer, before.length + 1);
                nodes.push(Node { byte, beside, length, ..Node::default() });
                new
            });
        }
        nodes[at as usize].hides = nodes[at as usize].length;
    }
    // Breadth-first, so that the failure links of shorter prefixes are already set.
    let mut open: VecDeque<u32> = [0].into();
    while let Some(at) = open.pop_front() {
        let Node { longer, shorter, .. } = nodes[at as usize];
        let mut next = longer;
        while next != 0 {
            let Node { byte, beside, .. } = nodes[next as usize];
            let shorter = if at == 0 { 0 } else { step(&nodes, shorter, byte) };
            let hides = nodes[shorter as usize].hides;
            let node = &mut nodes[next as usize];
            (node.shorter, node.hides) = (shorter, node.hides.max(hides));
            open.push_back(next);
            next = beside;
        }
    }
    nodes
}

fn longer(nodes: &[Node], at: u32, byte: u8) -> Option<u32> {
    let mut next = nodes[at as usize].longer;
    while next != 0 && nodes[next as usize].byte != byte {
        next = nodes[next as usize].beside;
    }
    (next != 0).then_some(next)
}

/// Returns the next state for `byte`, following failure links as needed.
fn step(nodes: &[Node], mut at: u32, byte: u8) -> u32 {
    loop {
        match longer(nodes, at, byte) {
            Some(next) => return next,
            None if at == 0 => return 0,
            None => at = nodes[at as usize].shorter,
        }
    }
}

fn number(index: usize) -> u32 {
    u32::try_from(index).expect("all encodings of the secrets total a few hundred KiB")
}

/// Returns every encoding of a secret that is masked.
fn forms(value: &str) -> Vec<Vec<u8>> {
    let value = value.trim_end_matches(['\r', '\n']);
    let mut forms = vec![value.as_bytes().to_vec()];
    forms.extend(value.lines().map(|line| line.trim().as_bytes().to_vec()));
    forms.extend(QUOTES.map(|quote| value.replace('\'', quote).into()));
    let doubled = value.replace('\\', "\\\\");
    forms.extend([doubled.replace('\'', "\\'").into(), doubled.into()]);
    let json = Value::from(value).to_string();
    let json = &json[1..json.len() - 1];
    forms.push(json.into());
    forms.extend([false, true].map(|is_upper| in_ascii(json, is_upper).into()));
    for (bare, blank) in IN_URLS {
        forms.extend([false, true].map(|is_upper| in_url(value, bare, blank, is_upper).into()));
    }
    for (before, is_last) in [(0, true), (0, false), (1, true), (1, false), (2, true), (2, false)] {
        let text = base64(value.as_bytes(), before, is_last);
        if before == 0 {
            let lines = BASE64_LINES.iter().flat_map(|&width| text.chunks(width));
            forms.extend(lines.map(<[u8]>::to_vec));
        }
        let for_urls = text.iter().map(|byte| match byte {
            b'+' => b'-',
            b'/' => b'_',
            other => *other,
        });
        forms.push(for_urls.collect());
        forms.push(text);
    }
    forms
}

/// Escapes non-ASCII characters in a JSON string, as in `\u00e9`.
fn in_ascii(json: &str, is_upper: bool) -> String {
    let mut text = String::with_capacity(json.len());
    for char in json.chars() {
        if char.is_ascii() {
            text.push(char);
            continue;
        }
        for unit in char.encode_utf16(&mut [0; 2]) {
            text += &if is_upper { format!("\\u{unit:04X}") } else { format!("\\u{unit:04x}") };
        }
    }
    text
}

/// Percent-encodes a value, as in `%C3%A9`, leaving the characters in `bare` unescaped.
fn in_url(value: &str, bare: &[u8], blank: &str, is_upper: bool) -> String {
    let mut text = String::with_capacity(value.len());
    for byte in value.bytes() {
        match byte {
            b' ' => text += blank,
            _ if byte.is_ascii_alphanumeric() || bare.contains(&byte) => text.push(byte.into()),
            _ if is_upper => text += &format!("%{byte:02X}"),
            _ => text += &format!("%{byte:02x}"),
        }
    }
    text
}

/// Returns the base64 characters that `value` alone determines when it is part of longer data.
/// `before` is its offset in a three-byte group, and `is_last` says whether it ends the data.
fn base64(value: &[u8], before: usize, is_last: bool) -> Vec<u8> {
    let bits = (before + value.len()) * 8;
    let (from, to) = ((before * 8).div_ceil(6), if is_last { bits.div_ceil(6) } else { bits / 6 });
    let encoded = to_base64(&[&vec![0; before], value].concat());
    encoded.as_bytes().get(from..to).unwrap_or_default().to_vec()
}

/// A streaming masker.
#[derive(Debug)]
pub struct Masked {
    masks: Masks,
    /// The patterns to which `at` refers.
    patterns: Arc<Patterns>,
    /// The current automaton state.
    at: u32,
    /// Bytes that may start a match, each with a flag that says whether it is already masked.
    held: VecDeque<(u8, bool)>,
    /// The last emitted byte was masked, so the same mask also covers the next masked byte.
    is_hiding: bool,
    /// The first bytes of a resumed stream, held until a partial match is ruled out.
    first: Option<Vec<u8>>,
}

impl Masked {
    /// Creates a masker for a stream that is read from its start.
    pub fn new(masks: Masks) -> Self {
        let patterns = masks.patterns();
        Self { masks, patterns, at: 0, held: VecDeque::new(), is_hiding: false, first: None }
    }

    /// Creates a masker for a stream that an earlier agent has read up to an unknown point.
    pub fn resume(masks: Masks) -> Self {
        Self { first: Some(Vec::new()), ..Self::new(masks) }
    }

    /// Masks `read` and returns the bytes that are now decided. Without secrets, returns `read`.
    pub fn pass<'r>(&mut self, read: &'r [u8], is_end: bool) -> Cow<'r, [u8]> {
        let newest = self.masks.patterns();
        if !Arc::ptr_eq(&newest, &self.patterns) {
            self.at = self.held.iter().fold(0, |at, (byte, _)| step(&newest.nodes, at, *byte));
            self.patterns = newest;
        }
        if self.patterns.nodes.is_empty() {
            return read.into();
        }
        let mut out = Vec::with_capacity(read.len());
        self.push(read, &mut out);
        if is_end {
            self.end(&mut out);
        }
        out.into()
    }

    /// Consumes `read` and appends the decided bytes to `out`.
    fn push(&mut self, read: &[u8], out: &mut Vec<u8>) {
        match self.first.take() {
            None => self.scan(read, out),
            Some(mut first) => {
                first.extend_from_slice(read);
                match self.patterns.rest(&first, false) {
                    None => self.first = Some(first),
                    Some(hidden) => self.begin(&first, hidden, out),
                }
            }
        }
    }

    fn begin(&mut self, first: &[u8], hidden: usize, out: &mut Vec<u8>) {
        if hidden > 0 {
            self.let_go(b'*', true, out);
        }
        self.scan(&first[hidden..], out);
    }

    fn scan(&mut self, read: &[u8], out: &mut Vec<u8>) {
        for &byte in read {
            self.at = step(&self.patterns.nodes, self.at, byte);
            let Node { length, hides, .. } = self.patterns.nodes[self.at as usize];
            self.held.push_back((byte, false));
            self.held.iter_mut().rev().take(hides as usize).for_each(|held| held.1 = true);
            while self.held.len() > length as usize {
                let Some((byte, is_hidden)) = self.held.pop_front() else { break };
                self.let_go(byte, is_hidden, out);
            }
        }
    }

    /// Flushes the held bytes at the end of the stream.
    fn end(&mut self, out: &mut Vec<u8>) {
        if let Some(first) = self.first.take() {
            let hidden = self.patterns.rest(&first, true).unwrap_or(0);
            self.begin(&first, hidden, out);
        }
        for (byte, is_hidden) in std::mem::take(&mut self.held) {
            self.let_go(byte, is_hidden, out);
        }
        self.at = 0;
    }

    /// Masks the held bytes before another agent takes over the stream. They may be the start of a
    /// secret, and that agent cannot check them.
    pub fn hand_over(&mut self, out: &mut Vec<u8>) {
        if self.holds_bytes() {
            self.let_go(b'*', true, out);
        }
    }

    /// Returns the text that [`hand_over`](Self::hand_over) would write now.
    pub fn mask_for_held(&self) -> &'static str {
        if self.holds_bytes() && !self.is_hiding { MASK } else { "" }
    }

    fn holds_bytes(&self) -> bool {
        !self.held.is_empty() || self.first.as_ref().is_some_and(|first| !first.is_empty())
    }

    fn let_go(&mut self, byte: u8, is_hidden: bool, out: &mut Vec<u8>) {
        if !is_hidden {
            out.push(byte);
        } else if !self.is_hiding {
            self.masks.set_applied();
            out.extend_from_slice(MASK.as_bytes());
        }
        self.is_hiding = is_hidden;
    }
}

#[cfg(test)]
mod tests {
    use std::path::Path;

    use quorate_fuzz::Fuzz;

    use super::*;

    fn masks(secrets: &[&str]) -> Masks {
        let secrets: Vec<Secret> = secrets.iter().map(|text| Secret::new(*text)).collect();
        Masks::new(&secrets)
    }

    /// A naive reference implementation of masking.
    fn plainly(masks: &Masks, text: &[u8]) -> Vec<u8> {
        let mut hidden = vec![false; text.len()];
        for found in &masks.patterns().texts {
            for at in 0..text.len() {
                if text[at..].starts_with(found) {
                    hidden[at..at + found.len()].fill(true);
                }
            }
        }
        let (mut out, mut before) = (Vec::new(), false);
        for (&byte, hidden) in text.iter().zip(hidden) {
            match (hidden, before) {
                (false, _) => out.push(byte),
                (true, false) => out.extend_from_slice(MASK.as_bytes()),
                (true, true) => {}
            }
            before = hidden;
        }
        out
    }

    /// F9: masking does not depend on how the input is split. The first byte is the chunk size,
    /// followed by a secret, a zero byte and the text.
    fn hide(input: &[u8]) -> String {
        let Some((&size, rest)) = input.split_first() else { return "nothing".to_owned() };
        let mut parts = rest.splitn(2, |&byte| byte == 0);
        let secret = String::from_utf8_lossy(parts.next().unwrap_or_default()).into_owned();
        let text = parts.next().unwrap_or_default();
        let (masks, mut out) = (masks(&[&secret[..secret.floor_char_boundary(64)]]), Vec::new());
        let mut masked = Masked::new(masks.clone());
        for piece in text.chunks(usize::from(size).max(1)) {
            out.extend_from_slice(&masked.pass(piece, false));
        }
        out.extend_from_slice(&masked.pass(&[], true));
        assert_eq!(out, plainly(&masks, text), "{input:?}");
        if let Ok(text) = str::from_utf8(text) {
            assert_eq!(masks.is_in_text(text), masks.is_applied(), "{input:?}");
        }
        if out == text { "left as it is".to_owned() } else { "hidden".to_owned() }
    }

    #[test]
    fn masking_is_independent_of_chunking() {
        let corpus = Path::new(env!("CARGO_MANIFEST_DIR")).join("testdata/fuzz/masks");
        let demanded = &["hidden", "left as it is"];
        Fuzz { corpus, seeds: Vec::new(), demanded }.run(hide);
    }

    #[test]
    fn added_secret_is_masked_in_a_stream_that_holds_the_start_of_another() {
        let masks = masks(&["correct horse"]);
        let mut masked = Masked::new(masks.clone());
        let mut out = masked.pass(b"a correct", false).into_owned();
        masks.add(&[Secret::new("battery")]);
        out.extend_from_slice(&masked.pass(b" horse, a battery", true));
        assert_eq!(out, b"a ***, a ***");
    }

    #[test]
    fn search_finds_each_secret_across_its_windows() {
        let before = usize::try_from(SEARCHED_BYTES).unwrap() * 2 - 3;
        let file = " ".repeat(before) + "correct horse, battery, correct horse";
        let search = masks(&["correct horse", "battery", "staple"]).search().unwrap().unwrap();
        let places = search.find_in(file.as_bytes()).unwrap().into_iter();
        let found: Vec<_> =
            places.map(|it| (it.start - before as u64, it.end - it.start)).collect();
        assert_eq!(found, [(15, 7), (0, 13)]);
    }

    #[test]
    fn masks_quoted_forms_and_the_passwords_in_json() {
        let json = r#"{"user": "loader", "db": [{"password": "staple"}]}"#;
        let masks = masks(&["Tr0ub'a\\dor", json]);
        for text in
            [r"Tr0ub'\''a\dor", r"Tr0ub\'a\\dor", r"Tr0ub'a\\dor", r"Tr0ub''a\dor", "staple"]
        {
            assert_eq!(masks.text(&format!("loader {text}")), "loader ***", "{text}");
        }
    }

    #[test]
    fn masks_overlapping_matches() {
        let masks = masks(&["abcdef", "defghi", "cdef"]);
        for (text, expected) in [
            ("x abcdef y", "x *** y"),
            ("x abcdefghi y", "x *** y"),
            ("abcde abcdefabcdef", "abcde ***"),
            ("bcdef", "b***"),
            ("abcdeabcdef", "abcde***"),
        ] {
            assert_eq!(masks.text(text), expected, "{text}");
        }
    }

    #[test]
    fn masks_lines_and_encoded_forms() {
        let masks = masks(&["pa\"ss\nwo/rd of mine\n", "tr"]);
        for (text, expected) in [
            ("pa\"ss\nwo/rd of mine!", "***!"),
            ("only wo/rd of mine", "only ***"),
            (r#"{"a": "pa\"ss\nwo/rd of mine"}"#, r#"{"a": "***"}"#),
            ("?p=pa%22ss%0Awo%2Frd+of+mine&q", "?p=***&q"),
            // Base64 of `pa"ss\nwo/rd of mine`: alone, after `u:` and after `me:`.
            ("cGEic3MKd28vcmQgb2YgbWluZQ==", "***=="),
            ("dTpwYSJzcwp3by9yZCBvZiBtaW5l", "dTp***"),
            ("bWU6cGEic3MKd28vcmQgb2YgbWluZQ==", "bWU6***=="),
            ("dTpwYSJzcwp3by9yZCBvZiBtaW5lQHg=", "dTp***QHg="),
            ("tr is too short", "tr is too short"),
        ] {
            assert_eq!(masks.text(text), expected, "{text}");
        }
    }

    #[test]
    fn masks_url_and_json_encoding_variants() {
        let masks = masks(&["correct horse~é/😀"]);
        for text in [
            "correct%20horse~%C3%A9%2F%F0%9F%98%80",
            "correct%20horse~%c3%a9%2f%f0%9f%98%80",
            "correct%20horse~%C3%A9/%F0%9F%98%80",
            "correct+horse~%C3%A9%2F%F0%9F%98%80",
            "correct+horse%7E%C3%A9%2F%F0%9F%98%80",
            "correct+horse%7e%c3%a9%2f%f0%9f%98%80",
            r"correct horse~\u00e9/\ud83d\ude00",
            r"correct horse~\u00E9/\uD83D\uDE00",
        ] {
            assert_eq!(masks.text(&format!("a={text}&b")), "a=***&b", "{text}");
        }
    }

    #[test]
    fn long_base64_is_hidden_in_lines() {
        let secret = "0123456789".repeat(20);
        let masks = masks(&[&secret]);
        let whole = String::from_utf8(base64(secret.as_bytes(), 0, true)).unwrap();
        for width in BASE64_LINES {
            let lines = whole.as_bytes().chunks(width).map(|line| str::from_utf8(line).unwrap());
            let text = lines.collect::<Vec<_>>().join("\n");
            let masked = masks.text(&text);
            assert!(masked.lines().all(|line| line == MASK), "{masked}");
        }
    }

    #[test]
    fn masks_a_secret_split_across_a_handover() {
        let masks = masks(&["correct horse battery"]);
        for cut in 1..21 {
            let text = b"correct horse battery staple";
            let (mut before, mut after, mut out) =
                (Masked::new(masks.clone()), Masked::resume(masks.clone()), Vec::new());
            before.push(&text[..cut], &mut out);
            before.hand_over(&mut out);
            for piece in text[cut..].chunks(2) {
                after.push(piece, &mut out);
            }
            after.end(&mut out);
            let out = String::from_utf8(out).unwrap();
            assert!(out.starts_with(MASK) && out.ends_with(" staple"), "{cut}: {out}");
            assert!(out.len() <= "***ery staple".len(), "{cut}: {out}");
        }
    }
}
