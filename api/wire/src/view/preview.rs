//! Previews of the results of a task.

use quorate_model::RunId;
use serde::{Deserialize, Serialize};

/// The previews of a task's last attempt. The task's secrets are masked.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[non_exhaustive]
pub struct PreviewsView {
    /// Run that has the artifacts, which is another one if the result was reused.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub run: Option<RunId>,
    /// Data frames and the query result, and then artifacts by path.
    pub previews: Vec<PreviewView>,
    /// Number of further results, which exceeded the limits.
    pub omitted: u32,
    /// Whether the artifacts include the results of dbt.
    pub has_models: bool,
}

/// The start of one result.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(
    feature = "schema",
    derive(schemars::JsonSchema),
    schemars(rename = "ResultPreviewView")
)]
#[non_exhaustive]
pub struct PreviewView {
    /// Path of the artifact, or the place in the task's value, such as `result[0]`.
    pub name: String,
    /// Form of the preview.
    pub kind: PreviewKind,
    /// Size in bytes. Present only for an artifact.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub size: Option<u64>,
    /// Number of rows in the whole table. Absent if they were not counted.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub row_count: Option<u64>,
    /// Number of columns in the whole table.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub column_count: Option<u64>,
    /// First columns of a table.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub columns: Vec<ColumnView>,
    /// First rows of a table. Each cell is text, or null for a missing value.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub rows: Vec<Vec<Option<String>>>,
    /// Start of a JSON or Markdown file.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub text: Option<String>,
    /// Whether the file continues after `text`.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub truncated: bool,
}

/// The form of a preview.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[serde(rename_all = "snake_case")]
#[non_exhaustive]
pub enum PreviewKind {
    /// A data frame, a query result or a CSV file.
    #[default]
    Table,
    /// A JSON file.
    Json,
    /// A Markdown file.
    Markdown,
    /// A PNG, JPEG, GIF or WebP file. Download the artifact to see it.
    Image,
    /// A kind that a later release has added.
    #[serde(other)]
    #[cfg_attr(feature = "schema", schemars(skip))]
    Unknown,
}

/// A column of a table.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[non_exhaustive]
pub struct ColumnView {
    /// Column name.
    pub name: String,
    /// Type, in the words of the library or the database. A CSV file has none.
    #[serde(rename = "type", default, skip_serializing_if = "Option::is_none")]
    pub kind: Option<String>,
}

impl PreviewView {
    /// Creates a preview without contents.
    #[must_use]
    pub fn new(name: String, kind: PreviewKind) -> Self {
        Self { name, kind, ..Self::default() }
    }
}

impl ColumnView {
    /// Describes a column.
    #[must_use]
    pub fn new(name: String, kind: Option<String>) -> Self {
        Self { name, kind }
    }
}
