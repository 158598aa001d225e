//! The list of releases, and access to their fixtures.

use std::fs;
use std::path::{Path, PathBuf};

use quorate_model::FormatVersion;
use serde_json::Value;

/// A line of `tests/pinned/releases.txt`.
#[derive(Clone, Copy, Debug)]
pub struct Release {
    /// The newest format that the release writes.
    pub format: FormatVersion,
    /// The package version, such as `0.2.0`.
    pub version: &'static str,
}

/// Lists the releases whose data must open, oldest first.
///
/// # Panics
///
/// If the list is malformed.
pub fn releases() -> impl Iterator<Item = Release> {
    let lines = include_str!("../releases.txt").lines();
    lines.filter(|line| !line.starts_with('#')).map(|line| {
        let words: Vec<_> = line.split(' ').collect();
        let [format, version, _commit] = words[..] else { panic!("malformed release: {line}") };
        Release { format: FormatVersion(format.parse().expect("a format number")), version }
    })
}

/// Returns the release before today's code. Only its programs and its peers are supported.
///
/// # Panics
///
/// If the list is empty or malformed.
#[must_use]
pub fn newest_release() -> Release {
    releases().last().expect("a release")
}

impl Release {
    /// Returns the path of a fixture. Only read it.
    #[must_use]
    pub fn path(self, name: &str) -> PathBuf {
        let compat = Path::new(env!("CARGO_MANIFEST_DIR")).with_file_name("compat");
        compat.join(format!("v{}/{name}", self.format))
    }

    /// Reads a text fixture.
    ///
    /// # Panics
    ///
    /// If the fixture is missing or empty.
    #[must_use]
    pub fn text(self, name: &str) -> String {
        let path = self.path(name);
        let text = fs::read_to_string(&path).ok().filter(|text| !text.is_empty());
        text.unwrap_or_else(|| panic!("{} is missing or empty", path.display()))
    }

    /// Reads a JSON fixture.
    ///
    /// # Panics
    ///
    /// If the fixture is missing or malformed.
    #[must_use]
    pub fn json(self, name: &str) -> Value {
        serde_json::from_str(&self.text(name)).expect(name)
    }
}
