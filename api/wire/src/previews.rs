//! The files in which a worker stores the previews of an attempt.
//!
//! They are artifacts that no list shows, so they have the copies, the retention and the readers of
//! artifacts. A task can write files of these names itself, so a reader enforces the size limits.

use serde::{Deserialize, Serialize};

/// The folder of the files.
pub const FOLDER: &str = ".quorate-previews";

/// Beside [`FOLDER`], the folder with an empty file for each artifact that contains a secret.
pub const CONFIDENTIAL: &str = ".quorate-confidential";

/// A [`PreviewsView`](crate::view::PreviewsView) as JSON. One read returns all of it.
pub const INDEX: &str = "index.json";

/// The [`Models`] of a dbt task as JSON.
pub const MODELS: &str = "models.json";
pub const MODELS_BYTES_MAX: usize = 8 << 20;

/// The compiled SQL of the models, one text after the other.
pub const SQL: &str = "models.sql";
pub const SQL_BYTES_MAX: usize = 128 << 10;

/// The nodes of one dbt invocation, failures first, and then the nodes that they read.
#[derive(Debug, Default, Serialize, Deserialize)]
pub struct Models {
    pub nodes: Vec<Model>,
    /// The number of results that exceeded the limits.
    pub omitted: u64,
}

/// A model, test, seed, snapshot, source or hook.
#[derive(Debug, Default, Serialize, Deserialize)]
pub struct Model {
    /// Such as `model.shop.orders`.
    pub id: String,
    pub name: String,
    pub outcome: ModelOutcome,
    pub took_ms: Option<u64>,
    pub rows: Option<u64>,
    pub message: String,
    /// The offset and the length of the node's text in [`SQL`].
    pub sql: Option<(u64, u32)>,
    /// Positions in [`Models::nodes`].
    pub parents: Vec<usize>,
    /// The table or view, as in SQL. A test and an ephemeral model have none.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub relation: Option<String>,
    /// The columns that the project documents.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub columns: Vec<String>,
}

/// The result of a node, in the order of the list.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum ModelOutcome {
    Failed,
    Warning,
    Skipped,
    Succeeded,
    /// A source, an ephemeral model, or a node that the command did not select.
    #[default]
    NotRun,
}
