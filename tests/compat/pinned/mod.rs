//! Checks serialized types against the pinned samples in `tests/compat/v1/variants/`.
//!
//! A fixture has one sample per line: the type's label, the bincode bytes in hex, and the value
//! with its field and variant names. The names reveal a swap of two fields of the same type, which
//! the bytes alone would hide. Appended variants and fields that serde skips change neither.
//!
//! The unit tests of `quorate` and `quorate-raft` include this module for their private types.

mod render;
mod sample;

use std::collections::BTreeSet;
use std::fs;
use std::path::{Path, PathBuf};

use serde::Serialize;
use serde::de::DeserializeOwned;

/// One fixture file and the results of checking it.
pub(crate) struct Pinned {
    path: PathBuf,
    text: String,
    checked: BTreeSet<&'static str>,
    failures: Vec<String>,
    /// Samples for the types that have none in the fixture.
    proposed: String,
    coverage: sample::Coverage,
}

impl Pinned {
    /// Reads a fixture. A missing file counts as empty, so every type is reported as not pinned.
    pub(crate) fn open(path: impl AsRef<Path>) -> Self {
        let path = Path::new(env!("CARGO_MANIFEST_DIR")).join(path);
        Self {
            text: fs::read_to_string(&path).unwrap_or_default(),
            path,
            checked: BTreeSet::new(),
            failures: Vec::new(),
            proposed: String::new(),
            coverage: sample::Coverage::new(),
        }
    }

    /// Checks every sample labelled `label` against `T`.
    pub(crate) fn check<T: Serialize + DeserializeOwned>(&mut self, label: &'static str) {
        self.checked.insert(label);
        let mut is_pinned = false;
        for (number, line) in (1..).zip(self.text.lines()) {
            let Some((_, sample)) = line.split_once(' ').filter(|(own, _)| *own == label) else {
                continue;
            };
            is_pinned = true;
            if let Err(failure) = compare::<T>(sample) {
                self.failures.push(format!("line {number}, {label}: {failure}"));
            }
        }
        if !is_pinned {
            self.failures.push(format!("{label} has no samples"));
            for value in sample::samples::<T>(label, &mut self.coverage) {
                let (bytes, text) = (hex(&encode(&value)), render::render(&value));
                let line = format!("{label} {bytes} {text}\n");
                if !self.proposed.contains(&line) {
                    self.proposed += &line;
                }
            }
        }
    }

    /// Fails if a sample differs, a sample was never checked, or a type has no samples. Samples
    /// for such a type go to a temporary file, never to the fixture.
    pub(crate) fn finish(mut self) {
        let labels: BTreeSet<_> = self.text.lines().filter_map(|l| l.split(' ').next()).collect();
        let unchecked = labels.into_iter().filter(|label| !self.checked.contains(label));
        self.failures.extend(unchecked.map(|label| format!("{label} is pinned but not checked")));
        if !self.proposed.is_empty() {
            let name = self.path.file_name().expect("a fixture has a name").display();
            let path = std::env::temp_dir().join(format!("quorate-{}-{name}", std::process::id()));
            fs::write(&path, &self.proposed).expect("the temporary folder is writable");
            self.failures.push(format!("to pin new types, append {}", path.display()));
        }
        assert!(self.failures.is_empty(), "{}:\n{}", self.path.display(), self.failures.join("\n"));
    }
}

/// Decodes one sample, compares its rendering, and encodes it again.
pub(crate) fn compare<T: Serialize + DeserializeOwned>(sample: &str) -> Result<(), String> {
    let (digits, pinned) = sample.split_once(' ').ok_or("the line has no rendering")?;
    let bytes = unhex(digits).ok_or("the bytes are not hex")?;
    // A misread length must fail the test, not exhaust memory.
    let config = bincode::config::standard().with_limit::<{ 1 << 24 }>();
    let (value, read): (T, usize) = bincode::serde::decode_from_slice(&bytes, config)
        .map_err(|error| format!("cannot decode: {error}\n  pinned: {pinned}"))?;
    if read != bytes.len() {
        return Err(format!("decoded only {read} of {} bytes\n  pinned: {pinned}", bytes.len()));
    }
    let text = render::render(&value);
    if text != pinned {
        return Err(format!("decodes to another value\n  pinned: {pinned}\n  now:    {text}"));
    }
    let again = hex(&encode(&value));
    if again != digits {
        return Err(format!("encodes to other bytes\n  pinned: {digits}\n  now:    {again}"));
    }
    Ok(())
}

fn encode(value: &impl Serialize) -> Vec<u8> {
    bincode::serde::encode_to_vec(value, bincode::config::standard()).expect("a sample encodes")
}

fn hex(bytes: &[u8]) -> String {
    bytes.iter().map(|byte| format!("{byte:02x}")).collect()
}

fn unhex(digits: &str) -> Option<Vec<u8>> {
    let starts = (0..digits.len()).step_by(2);
    starts.map(|at| u8::from_str_radix(digits.get(at..at + 2)?, 16).ok()).collect()
}
