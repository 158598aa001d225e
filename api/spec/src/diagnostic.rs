//! Errors, warnings and notes about a workflow file, with their positions.

use std::fmt;

use serde::{Deserialize, Serialize};

use crate::warning::Warning;

/// A problem found in a workflow file or in the parameters of a run.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Diagnostic {
    /// Whether this is an error, a warning or a note.
    pub severity: Severity,
    /// Machine-readable error code.
    pub code: Code,
    /// The name of a warning or a note. It stays when `--strict` makes the warning an error.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub name: Option<Warning>,
    /// Human-readable message, in lower case and without a final full stop.
    pub message: String,
    /// Position in the source text, or `None` if the problem has no position.
    #[serde(flatten)]
    pub span: Option<Span>,
    /// Position in the document as a JSON pointer, such as `/tasks/0/needs`.
    pub pointer: String,
    /// Related positions.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub labels: Vec<Label>,
    /// Suggested fix.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub help: Option<String>,
}

/// A secondary position related to a diagnostic.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Label {
    /// Position in the source text.
    #[serde(flatten)]
    pub span: Span,
    /// How the position relates to the diagnostic, in lower case and without a final full stop.
    pub message: String,
}

impl Diagnostic {
    /// Creates a diagnostic without a position or a name. Prefer [`Self::error`] and
    /// [`Self::remark`].
    #[must_use]
    pub fn new(severity: Severity, code: Code, message: impl Into<String>) -> Self {
        Self { severity, ..Self::error(code, message) }
    }

    /// Creates a mistake, a warning or a note without a position. The catalog gives its severity and code.
    #[must_use]
    pub fn remark(name: Warning, message: impl Into<String>) -> Self {
        let code = name.code().unwrap_or(Code::BadValue);
        Self { severity: name.severity(), name: Some(name), ..Self::error(code, message) }
    }

    /// Creates an error without a position.
    #[must_use]
    pub fn error(code: Code, message: impl Into<String>) -> Self {
        let (severity, message) = (Severity::Error, message.into());
        let (pointer, labels) = (String::new(), Vec::new());
        Self { severity, code, name: None, message, span: None, pointer, labels, help: None }
    }

    /// Whether this is an error that `accept_warnings` cannot lift.
    #[must_use]
    pub fn is_fatal(&self) -> bool {
        self.severity == Severity::Error && self.name.is_none()
    }

    /// Whether this is an error that `accept_warnings` can lift.
    #[must_use]
    pub fn is_mistake(&self) -> bool {
        self.severity == Severity::Error && self.name.is_some()
    }

    /// The message, followed by the name of a warning or a note in brackets.
    #[must_use]
    pub fn named_message(&self) -> String {
        let message = &self.message;
        self.name.map_or_else(|| message.clone(), |name| format!("{message} [{name}]"))
    }

    /// Adds a related position.
    #[must_use]
    pub fn with_label(mut self, span: Span, message: impl Into<String>) -> Self {
        self.labels.push(Label { span, message: message.into() });
        self
    }

    /// Adds a suggested fix.
    #[must_use]
    pub fn with_help(mut self, help: impl Into<String>) -> Self {
        self.help = Some(help.into());
        self
    }

    /// Sets the position in the source text and in the document.
    #[must_use]
    pub fn at(mut self, span: Span, pointer: impl Into<String>) -> Self {
        self.span = Some(span);
        self.pointer = pointer.into();
        self
    }
}

/// Joins the messages of the diagnostics into one line.
#[must_use]
pub fn one_line(found: Vec<Diagnostic>) -> String {
    found.into_iter().map(|one| one.message).collect::<Vec<_>>().join("; ")
}

/// A range in the source text. Lines and columns start at 1, and columns count characters. The end
/// column is exclusive.
#[derive(
    Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize,
)]
pub struct Span {
    /// First line.
    pub line: u32,
    /// First column.
    pub column: u32,
    /// Last line.
    pub end_line: u32,
    /// Column after the last character.
    pub end_column: u32,
}

/// The severity of a diagnostic.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Severity {
    /// The document is rejected.
    Error,
    /// The document is accepted, but probably does not do what was intended.
    Warning,
    /// The document is accepted, but could be written better.
    Note,
}

impl fmt::Display for Severity {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Self::Error => "error",
            Self::Warning => "warning",
            Self::Note => "note",
        })
    }
}

/// The kind of a diagnostic. These codes are stable, so programs may rely on them.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Code {
    /// The file is not valid YAML, or uses an unsupported YAML feature.
    Syntax,
    /// A size, depth or length limit is exceeded.
    Limit,
    /// A mapping has a duplicate key.
    DuplicateKey,
    /// A key is not valid here.
    UnknownKey,
    /// A key or value is reserved for a later release.
    NotSupportedYet,
    /// Another tool's name for a key was accepted as an alias.
    OtherSpelling,
    /// A required key is missing.
    MissingKey,
    /// Keys are mutually exclusive.
    Conflict,
    /// A value has the wrong type, such as a list instead of a string.
    WrongType,
    /// A value is not valid for its key.
    BadValue,
    /// A name contains invalid characters.
    BadName,
    /// A duration is invalid, for example because it has no unit.
    BadDuration,
    /// Two tasks have the same id.
    DuplicateTask,
    /// A reference to a task that does not exist.
    UnknownTask,
    /// A reference to a pool, channel or calendar that does not exist in the cluster.
    UnknownName,
    /// A dependency cycle.
    Cycle,
    /// A task can never start.
    Unreachable,
    /// A template has a syntax error.
    TemplateSyntax,
    /// A template refers to a value that will not be available.
    UnknownReference,
    /// A value becomes part of a script and could run as code.
    ScriptInjection,
    /// A parameter is not declared by the workflow.
    UnknownParam,
    /// A required parameter is missing.
    MissingParam,
    /// The file declares an edition that this release does not support.
    Edition,
}
