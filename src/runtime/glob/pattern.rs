//! Matches a path against a pattern, one name at a time. This module does no I/O.

use std::collections::BTreeSet;

use quorate_wire::artifact_list::has_wildcard;

use super::braces::{self, Single};
use super::name::NamePattern;

/// When a pattern matches directories as well as files.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Directories {
    Always,
    /// Only if the pattern ends with `/`.
    WithSlash,
    /// Unless the pattern's last name is just `*` or `**`. A subdirectory such as `done` must not
    /// satisfy a wait for `/inbox/*`.
    UnlessBare,
}

/// Whether wildcards match a name that starts with a dot.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Hidden {
    Skip,
    Match,
}

/// A pattern with its braces expanded.
#[derive(Debug, Default)]
pub struct Pattern {
    /// The parts of all alternatives. Each alternative closes with [`Part::End`].
    parts: Vec<Part>,
    starts: Vec<usize>,
}

#[derive(Debug)]
enum Part {
    Name(NamePattern),
    /// `**`.
    AnyDepth,
    End {
        takes_files: bool,
        takes_directories: bool,
    },
}

impl Pattern {
    /// Compiles a relative pattern. Fails if its braces exceed a limit.
    pub fn new(text: &str, directories: Directories) -> Result<Self, String> {
        Ok(Self::of_alternatives(&braces::expand(text, Single::Literal)?, directories))
    }

    /// Compiles an entry of `artifacts`.
    pub fn of_artifact(entry: &str) -> Result<Self, String> {
        let has_wildcard = has_wildcard(entry);
        Self::new(entry, if has_wildcard { Directories::WithSlash } else { Directories::Always })
    }

    /// Compiles an entry of `files`, in which `*.{py}` means `*.py`.
    pub fn of_project(entry: &str) -> Result<Self, String> {
        Ok(Self::of_alternatives(&braces::expand(entry, Single::Expand)?, Directories::Always))
    }

    fn of_alternatives(alternatives: &[String], directories: Directories) -> Self {
        let mut pattern = Self::default();
        for alternative in alternatives {
            let trimmed = alternative.trim_end_matches('/');
            let mut names: Vec<&str> = trimmed.split('/').collect();
            if names.last() == Some(&"**") {
                names.push("*");
            }
            let has_slash = trimmed.len() < alternative.len();
            let takes_directories = match directories {
                Directories::Always => true,
                Directories::WithSlash => has_slash,
                Directories::UnlessBare => has_slash || names.last() != Some(&"*"),
            };
            pattern.starts.push(pattern.parts.len());
            pattern.parts.extend(names.into_iter().map(|name| match name {
                "**" => Part::AnyDepth,
                name => Part::Name(NamePattern::new(name)),
            }));
            pattern.parts.push(Part::End { takes_files: !has_slash, takes_directories });
        }
        pattern
    }

    /// Returns the cursor before the first name.
    pub fn start(&self) -> Cursor<'_> {
        let mut cursor = Cursor { parts: &self.parts, places: BTreeSet::new() };
        self.starts.iter().for_each(|&start| cursor.enter(start));
        cursor
    }

    /// Returns whether the pattern matches the file at `path`, or a directory above it.
    pub fn selects(&self, path: &str, hidden: Hidden) -> bool {
        let mut cursor = self.start();
        for name in path.split('/') {
            if cursor.matches_directory() {
                return true;
            }
            cursor = cursor.step(name, hidden);
        }
        cursor.matches_file()
    }
}

/// The state of a match after the first names of a path.
#[derive(Clone, Debug)]
pub struct Cursor<'a> {
    parts: &'a [Part],
    /// The indexes of the parts that may match the next name. Tracking all of them at once means
    /// that each directory is read once, however many `**` and alternatives there are.
    places: BTreeSet<usize>,
}

impl Cursor<'_> {
    /// Returns the cursor after one more name.
    pub fn step(&self, name: &str, hidden: Hidden) -> Self {
        let is_visible = hidden == Hidden::Match || !name.starts_with('.');
        self.advance(name, hidden, is_visible && !name.is_empty())
    }

    /// Like [`step`](Self::step), for a link that `**` must not pass through.
    pub(super) fn step_link(&self, name: &str) -> Self {
        self.advance(name, Hidden::Skip, false)
    }

    fn advance(&self, name: &str, hidden: Hidden, is_spanned: bool) -> Self {
        let mut next = Self { parts: self.parts, places: BTreeSet::new() };
        for &place in &self.places {
            match &self.parts[place] {
                Part::Name(part) if part.matches(name, hidden) => next.enter(place + 1),
                Part::AnyDepth if is_spanned => next.enter(place),
                Part::Name(_) | Part::AnyDepth | Part::End { .. } => {}
            }
        }
        next
    }

    /// Adds a place and, because `**` also matches zero directories, those that it may skip to.
    fn enter(&mut self, mut place: usize) {
        while self.places.insert(place) && matches!(self.parts[place], Part::AnyDepth) {
            place += 1;
        }
    }

    fn current(&self) -> impl Iterator<Item = &Part> {
        self.places.iter().map(|&place| &self.parts[place])
    }

    /// Returns whether neither this path nor any path under it matches.
    pub fn has_failed(&self) -> bool {
        self.places.is_empty()
    }

    pub fn matches_file(&self) -> bool {
        self.current().any(|part| matches!(part, Part::End { takes_files: true, .. }))
    }

    pub fn matches_directory(&self) -> bool {
        self.current().any(|part| matches!(part, Part::End { takes_directories: true, .. }))
    }

    /// Returns whether a path under this one may match.
    pub fn may_descend(&self) -> bool {
        self.next_names().next().is_some()
    }

    /// Returns the names that may come next. `None` stands for a part that matches many names.
    pub(super) fn next_names(&self) -> impl Iterator<Item = Option<&str>> {
        self.current().filter_map(|part| match part {
            Part::Name(name) => Some(name.literal()),
            Part::AnyDepth => Some(None),
            Part::End { .. } => None,
        })
    }
}
