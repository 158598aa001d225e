//! The graph of a dbt invocation, from the [`Models`] that its worker has stored.

use std::collections::VecDeque;

use quorate_wire::previews::{Model, ModelOutcome, Models};

use super::widgets;

/// The result of a node in one invocation.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Summary {
    pub(crate) outcome: ModelOutcome,
    pub(crate) took_ms: Option<u64>,
    pub(crate) rows: Option<u64>,
}

/// The results of an invocation, ordered by the hash of the node's id. Many are cached.
#[derive(Debug, Default)]
pub(crate) struct Summaries(Vec<(u64, Summary)>);

impl Summaries {
    pub(crate) fn of(models: &Models) -> Self {
        let ran = models.nodes.iter().filter(|node| node.outcome != ModelOutcome::NotRun);
        let entry = |it: &Model| {
            (hash(&it.id), Summary { outcome: it.outcome, took_ms: it.took_ms, rows: it.rows })
        };
        let mut all: Vec<_> = ran.map(entry).collect();
        all.sort_unstable_by_key(|(hash, _)| *hash);
        Self(all)
    }

    pub(crate) fn get(&self, id: &str) -> Option<Summary> {
        self.0.binary_search_by_key(&hash(id), |(hash, _)| *hash).ok().map(|at| self.0[at].1)
    }
}

fn hash(id: &str) -> u64 {
    xxhash_rust::xxh3::xxh3_64(id.as_bytes())
}

/// Returns the icon and the word of an outcome.
pub(crate) fn look(outcome: ModelOutcome) -> (&'static str, &'static str) {
    match outcome {
        ModelOutcome::Failed => ("failed", "failed"),
        ModelOutcome::Warning => ("stale", "warning"),
        ModelOutcome::Skipped => ("skipped", "skipped"),
        ModelOutcome::Succeeded => ("succeeded", "succeeded"),
        ModelOutcome::NotRun => ("waiting", "not run"),
    }
}

pub(crate) fn badge(outcome: &ModelOutcome) -> widgets::Markup {
    let (icon, word) = look(*outcome);
    widgets::state(icon, word)
}

/// The nodes of one invocation, with their edges in both directions.
#[derive(Debug)]
pub(crate) struct Project {
    pub(crate) nodes: Vec<Model>,
    /// The number of results that the worker left out.
    pub(crate) omitted: u64,
    children: Vec<Vec<usize>>,
}

impl Project {
    pub(crate) fn new(Models { mut nodes, omitted }: Models) -> Self {
        let mut children = vec![Vec::new(); nodes.len()];
        for (at, node) in nodes.iter_mut().enumerate() {
            node.parents.retain(|&parent| parent < children.len());
            for &parent in &node.parents {
                children[parent].push(at);
            }
        }
        Self { nodes, omitted, children }
    }

    pub(crate) fn position(&self, id: &str) -> Option<usize> {
        self.nodes.iter().position(|node| node.id == id)
    }

    /// Returns all nodes if there are at most `count`, and otherwise those nearest to `center`.
    pub(crate) fn around(&self, center: usize, count: usize) -> Vec<usize> {
        if self.nodes.len() <= count {
            return (0..self.nodes.len()).collect();
        }
        let (mut found, mut open) = (vec![center], VecDeque::from([center]));
        while let Some(at) = open.pop_front() {
            for &next in self.nodes[at].parents.iter().chain(&self.children[at]) {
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
    use super::*;

    #[test]
    fn nearest_nodes_are_parents_and_children_that_exist() {
        let node = |parent: usize| Model { parents: vec![parent, 99], ..Model::default() };
        let project = Project::new(Models { nodes: (1..=4).map(node).collect(), omitted: 0 });
        assert_eq!(project.around(1, 3), [1, 2, 0]);
    }
}
