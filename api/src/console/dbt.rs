//! Reads the nodes of a dbt invocation from its `run_results.json` and `manifest.json`.

use std::collections::{BTreeMap, VecDeque};
use std::time::Duration;

use serde::Deserialize;
use serde::de::IgnoredAny;
use serde_json::Value;
use serde_json::value::RawValue;

use super::widgets;

/// Maximum characters kept of a node's SQL, and of its message.
const SQL_CHARS_MAX: usize = 100_000;
const MESSAGE_CHARS_MAX: usize = 2_000;

#[derive(Deserialize)]
struct RunResults<Text> {
    results: Vec<NodeResult<Text>>,
}

/// `Text` is [`IgnoredAny`] for a reader that does not need the SQL, which is most of the file.
#[derive(Deserialize)]
struct NodeResult<Text> {
    unique_id: String,
    status: String,
    execution_time: Option<f64>,
    message: Option<Value>,
    adapter_response: Option<Value>,
    compiled_code: Option<Text>,
}

impl<Text> NodeResult<Text> {
    fn summary(&self) -> Summary {
        let took = self.execution_time.and_then(|it| Duration::try_from_secs_f64(it).ok());
        Summary {
            outcome: Outcome::of(&self.status),
            took_ms: took.and_then(|took| took.as_millis().try_into().ok()),
            // Some adapters report -1 for a view.
            rows: self.adapter_response.as_ref().and_then(|it| it["rows_affected"].as_u64()),
        }
    }
}

/// The result of a node in one invocation.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Summary {
    pub(crate) outcome: Outcome,
    pub(crate) took_ms: Option<u64>,
    pub(crate) rows: Option<u64>,
}

/// Reads the result of each node from a `run_results.json`, by the node's id.
pub(crate) fn summaries(results: &[u8]) -> serde_json::Result<BTreeMap<String, Summary>> {
    let RunResults::<IgnoredAny> { results } = serde_json::from_slice(results)?;
    let entry = |result: NodeResult<_>| {
        let summary = result.summary();
        (result.unique_id, summary)
    };
    Ok(results.into_iter().map(entry).collect())
}

#[derive(Default, Deserialize)]
#[serde(default)]
struct Manifest<'a> {
    #[serde(borrow)]
    nodes: BTreeMap<String, Entry<'a>>,
    sources: BTreeMap<String, Entry<'a>>,
    unit_tests: BTreeMap<String, Entry<'a>>,
}

#[derive(Default, Deserialize)]
#[serde(default)]
struct Entry<'a> {
    name: Option<String>,
    depends_on: Option<DependsOn>,
    /// Decoded only for a node whose result has no SQL.
    #[serde(borrow)]
    compiled_code: Option<&'a RawValue>,
}

#[derive(Default, Deserialize)]
#[serde(default)]
struct DependsOn {
    nodes: Vec<String>,
}

/// The result of a node, in the order of the list.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Outcome {
    Failed,
    Warning,
    Skipped,
    Succeeded,
    /// A source, an ephemeral model, or a node that the command did not select.
    NotRun,
}

impl Outcome {
    fn of(status: &str) -> Self {
        match status {
            "success" | "pass" | "no-op" | "reused" => Self::Succeeded,
            "warn" => Self::Warning,
            "skipped" => Self::Skipped,
            _ => Self::Failed,
        }
    }

    /// Returns the icon and the word.
    pub(crate) fn look(self) -> (&'static str, &'static str) {
        match self {
            Self::Failed => ("failed", "failed"),
            Self::Warning => ("stale", "warning"),
            Self::Skipped => ("skipped", "skipped"),
            Self::Succeeded => ("succeeded", "succeeded"),
            Self::NotRun => ("waiting", "not run"),
        }
    }

    pub(crate) fn badge(self) -> widgets::Markup {
        let (icon, word) = self.look();
        widgets::state(icon, word)
    }
}

/// A model, test, seed, snapshot, source or hook.
#[derive(Debug)]
pub(crate) struct Node {
    /// Such as `model.shop.orders`.
    pub(crate) id: String,
    pub(crate) name: String,
    pub(crate) outcome: Outcome,
    pub(crate) took_ms: Option<u64>,
    pub(crate) rows: Option<u64>,
    pub(crate) message: String,
    pub(crate) sql: String,
    /// Positions in [`Project::nodes`].
    pub(crate) parents: Vec<usize>,
    children: Vec<usize>,
}

impl Node {
    fn new(id: String) -> Self {
        let name = id.split('.').nth(2).unwrap_or(&id).to_owned();
        let (message, sql, parents, children) = Default::default();
        let (outcome, took_ms, rows) = (Outcome::NotRun, None, None);
        Self { id, name, outcome, took_ms, rows, message, sql, parents, children }
    }

    fn of(result: NodeResult<String>) -> Self {
        let Summary { outcome, took_ms, rows } = result.summary();
        let message = result.message.as_ref().map(widgets::value).unwrap_or_default();
        Self {
            outcome,
            took_ms,
            rows,
            message: widgets::clip(&message, MESSAGE_CHARS_MAX),
            sql: widgets::clip(result.compiled_code.unwrap_or_default().trim(), SQL_CHARS_MAX),
            ..Self::new(result.unique_id)
        }
    }

    pub(crate) fn kind(&self) -> &str {
        self.id.split('.').next().unwrap_or_default()
    }
}

/// The nodes of one invocation, failures first, and then the nodes that they read.
#[derive(Debug)]
pub(crate) struct Project {
    pub(crate) nodes: Vec<Node>,
    positions: BTreeMap<String, usize>,
}

impl Project {
    /// Without a manifest, the nodes have no edges.
    pub(crate) fn parse(results: &[u8], manifest: Option<&[u8]>) -> serde_json::Result<Self> {
        let RunResults { results } = serde_json::from_slice(results)?;
        let mut manifest: Manifest<'_> =
            manifest.map(serde_json::from_slice).transpose()?.unwrap_or_default();
        let mut nodes: Vec<Node> = results.into_iter().map(Node::of).collect();
        nodes.sort_by_key(|node| node.outcome);
        let positions = nodes.iter().enumerate().map(|(at, node)| (node.id.clone(), at)).collect();
        let mut project = Self { nodes, positions };
        let mut at = 0;
        // The loop also visits the parents that it adds.
        while let Some(Node { id, .. }) = project.nodes.get(at) {
            let Manifest { nodes, sources, unit_tests } = &mut manifest;
            if let Some(entry) =
                [nodes, sources, unit_tests].into_iter().find_map(|it| it.remove(id))
            {
                project.complete(at, entry);
            }
            at += 1;
        }
        Ok(project)
    }

    fn complete(&mut self, at: usize, Entry { name, depends_on, compiled_code }: Entry<'_>) {
        let node = &mut self.nodes[at];
        let compiled = compiled_code.filter(|_| node.sql.is_empty());
        let compiled = compiled.and_then(|it| serde_json::from_str::<String>(it.get()).ok());
        let compiled = compiled.unwrap_or_default();
        if let Some(name) = name {
            node.name = name;
        }
        // Of the nodes without a result, only an ephemeral model was compiled and read its parents.
        if node.outcome == Outcome::NotRun && compiled.is_empty() {
            return;
        }
        if node.sql.is_empty() {
            node.sql = widgets::clip(compiled.trim(), SQL_CHARS_MAX);
        }
        for id in depends_on.unwrap_or_default().nodes {
            let parent = *self.positions.entry(id.clone()).or_insert(self.nodes.len());
            if parent == self.nodes.len() {
                self.nodes.push(Node::new(id));
            }
            if !self.nodes[at].parents.contains(&parent) {
                self.nodes[at].parents.push(parent);
                self.nodes[parent].children.push(at);
            }
        }
    }

    pub(crate) fn position(&self, id: &str) -> Option<usize> {
        self.positions.get(id).copied()
    }

    /// Returns all nodes if there are at most `count`, and otherwise those nearest to `center`.
    pub(crate) fn around(&self, center: usize, count: usize) -> Vec<usize> {
        if self.nodes.len() <= count {
            return (0..self.nodes.len()).collect();
        }
        let (mut found, mut open) = (vec![center], VecDeque::from([center]));
        while let Some(at) = open.pop_front() {
            for &next in self.nodes[at].parents.iter().chain(&self.nodes[at].children) {
                if found.len() == count {
                    return found;
                }
                if !found.contains(&next) {
                    found.push(next);
                    open.push_back(next);
                }
            }
        }
        found
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    fn project() -> Project {
        let result = |id: &str, status: &str, rows: i64| json!({"unique_id": id, "status": status, "adapter_response": {"rows_affected": rows}});
        let results = json!({"results": [
            result("model.p.orders", "success", 7), result("test.p.t.1", "fail", -1),
        ]});
        let entry = |sql: Option<&str>, parent: &str| json!({"compiled_code": sql, "depends_on": {"nodes": [parent, parent]}});
        let manifest = json!({"nodes": {
            "test.p.t.1": entry(None, "model.p.orders"),
            "model.p.orders": entry(Some("select 1"), "model.p.ephemeral"),
            "model.p.ephemeral": entry(Some("select 2"), "model.p.unselected"),
            "model.p.unselected": entry(None, "model.p.far"),
        }});
        Project::parse(results.to_string().as_bytes(), Some(manifest.to_string().as_bytes()))
            .unwrap()
    }

    #[test]
    fn failures_come_first_and_parents_end_at_the_first_unselected_node() {
        let project = project();
        let seen = project.nodes.iter().map(|it| (it.name.as_str(), it.rows, it.parents.clone()));
        let expected = [
            ("t", None, vec![1]),
            ("orders", Some(7), vec![2]),
            ("ephemeral", None, vec![3]),
            ("unselected", None, vec![]),
        ];
        assert_eq!(seen.collect::<Vec<_>>(), expected);
        assert_eq!(project.around(1, 3), [1, 2, 0]);
    }

    #[test]
    fn another_file_of_the_same_name_is_an_error() {
        for text in ["", "[]", "{}", r#"{"results": [{}]}"#] {
            assert!(Project::parse(text.as_bytes(), None).is_err(), "{text}");
        }
    }
}
