//! Checks serialized types against the samples in the `variants` folder of each release.
//!
//! A fixture has one sample per line: the type's label, the bincode bytes in hex, and the value
//! with its field and variant names. The names reveal a swap of two fields of the same type, which
//! the bytes alone would hide. Appended variants and fields that serde skips change neither.

use std::collections::BTreeSet;
use std::fs;
use std::path::PathBuf;

use quorate_model::FormatVersion;
use serde::Serialize;
use serde::de::DeserializeOwned;

use crate::release::{Release, newest_release, releases};
use crate::{render, sample};

/// The fixtures of one name, one for each release.
#[derive(Debug)]
pub struct Pinned(Vec<Fixture>);

impl Pinned {
    /// Reads the fixtures. A missing file counts as empty, so its types are reported as not pinned.
    #[must_use]
    pub fn open(name: &str) -> Self {
        Self(releases().map(|release| Fixture::open(release, name)).collect())
    }

    /// Checks every sample labelled `label` against `T`, in the format of the sample's release.
    pub fn check<T: Serialize + DeserializeOwned>(&mut self, label: &'static str) {
        self.check_since::<T>(FormatVersion::V1, label);
    }

    /// Like [`Self::check`], for a type that formats before `added` do not have.
    pub fn check_since<T: Serialize + DeserializeOwned>(
        &mut self,
        added: FormatVersion,
        label: &'static str,
    ) {
        for fixture in self.0.iter_mut().filter(|fixture| fixture.format >= added) {
            fixture.format.scope(|| fixture.check::<T>(label));
        }
    }

    /// Like [`Self::check`], for a message that is never stored. Only the newest release sends it.
    pub fn check_message<T: Serialize + DeserializeOwned>(&mut self, label: &'static str) {
        self.check_since::<T>(newest_release().format, label);
    }

    /// Reports the results. Samples for a type that has none go to a temporary file, never to the
    /// fixture.
    ///
    /// # Panics
    ///
    /// If a sample differs, a sample was never checked, or a type has no samples.
    pub fn finish(self) {
        let failures: Vec<_> = self.0.into_iter().filter_map(Fixture::report).collect();
        assert!(failures.is_empty(), "{}", failures.join("\n"));
    }
}

/// One fixture file and the results of checking it.
#[derive(Debug)]
struct Fixture {
    format: FormatVersion,
    path: PathBuf,
    text: String,
    checked: BTreeSet<&'static str>,
    failures: Vec<String>,
    /// Samples for the types that have none in the fixture.
    proposed: String,
    coverage: sample::Coverage,
}

impl Fixture {
    fn open(release: Release, name: &str) -> Self {
        let path = release.path(&format!("variants/{name}"));
        Self {
            format: release.format,
            text: fs::read_to_string(&path).unwrap_or_default(),
            path,
            checked: BTreeSet::new(),
            failures: Vec::new(),
            proposed: String::new(),
            coverage: sample::Coverage::new(),
        }
    }

    fn check<T: Serialize + DeserializeOwned>(&mut self, label: &'static str) {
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
                let (bytes, text) = (hex::encode(encode(&value)), render::render(&value));
                let line = format!("{label} {bytes} {text}\n");
                if !self.proposed.contains(&line) {
                    self.proposed += &line;
                }
            }
        }
    }

    fn report(mut self) -> Option<String> {
        let labels: BTreeSet<_> = self.text.lines().filter_map(|l| l.split(' ').next()).collect();
        let unchecked = labels.into_iter().filter(|label| !self.checked.contains(label));
        self.failures.extend(unchecked.map(|label| format!("{label} is pinned but not checked")));
        if !self.proposed.is_empty() {
            let name = self.path.file_name().expect("a fixture has a name").display();
            let name = format!("quorate-{}-v{}-{name}", std::process::id(), self.format);
            let path = std::env::temp_dir().join(name);
            fs::write(&path, &self.proposed).expect("the temporary folder is writable");
            self.failures.push(format!("to pin new types, append {}", path.display()));
        }
        let has_failed = !self.failures.is_empty();
        has_failed.then(|| format!("{}:\n{}", self.path.display(), self.failures.join("\n")))
    }
}

/// Generates values of today's `T` that together reach all its variants. `label` is the type's name.
#[must_use]
pub fn samples<T: DeserializeOwned>(label: &'static str) -> Vec<T> {
    sample::samples(label, &mut sample::Coverage::new())
}

/// Decodes one sample, compares its rendering, and encodes it again.
///
/// # Errors
///
/// With a description of the first difference.
pub fn compare<T: Serialize + DeserializeOwned>(sample: &str) -> Result<(), String> {
    let (digits, pinned) = sample.split_once(' ').ok_or("the line has no rendering")?;
    let bytes = hex::decode(digits).map_err(|error| format!("the bytes are not hex: {error}"))?;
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
    let again = hex::encode(encode(&value));
    if again != digits {
        return Err(format!("encodes to other bytes\n  pinned: {digits}\n  now:    {again}"));
    }
    Ok(())
}

fn encode(value: &impl Serialize) -> Vec<u8> {
    bincode::serde::encode_to_vec(value, bincode::config::standard()).expect("a sample encodes")
}
