//! Chooses the runs that leave a full store, so that no workflow can displace a smaller one.

use std::collections::{BTreeMap, BinaryHeap};

use quorate_model::Name;

/// The runs of one workflow, newest first, as pairs of position and size.
type Runs = Vec<(usize, u64)>;

/// Returns the positions of the runs to remove until the sizes add up to at most `limit`. `runs`
/// has the workflow and the size of each run, newest first.
///
/// Each step takes the oldest run of the largest workflow of the largest namespace.
pub(super) fn excess<'a>(
    runs: impl Iterator<Item = (Option<&'a Name>, u64)> + Clone,
    limit: u64,
) -> Vec<usize> {
    let mut total: u64 = runs.clone().map(|(_, size)| size).sum();
    if total <= limit {
        return Vec::new();
    }
    let mut by_workflow: BTreeMap<Option<&Name>, Runs> = BTreeMap::new();
    for (position, (workflow, size)) in runs.enumerate() {
        by_workflow.entry(workflow).or_default().push((position, size));
    }
    let mut workflows: BTreeMap<Option<&str>, BinaryHeap<(u64, Runs)>> = BTreeMap::new();
    for (workflow, runs) in by_workflow {
        let size = runs.iter().map(|(_, size)| size).sum();
        workflows.entry(workflow.map(Name::namespace_str)).or_default().push((size, runs));
    }
    let mut namespaces: BinaryHeap<(u64, Option<&str>)> =
        workflows.iter().map(|(name, own)| (own.iter().map(|it| it.0).sum(), *name)).collect();
    let mut removed = Vec::new();
    while total > limit
        && let Some((namespace_size, namespace)) = namespaces.pop()
        && let Some(own) = workflows.get_mut(&namespace)
        && let Some((workflow_size, mut runs)) = own.pop()
        && let Some((position, size)) = runs.pop()
    {
        removed.push(position);
        total -= size;
        own.push((workflow_size - size, runs));
        namespaces.push((namespace_size - size, namespace));
    }
    removed
}

#[cfg(test)]
mod tests {
    use super::*;

    fn removed(runs: &[(&str, u64)], limit: u64) -> Vec<usize> {
        let runs: Vec<_> = runs.iter().map(|it| (Name::parse_full(it.0).unwrap(), it.1)).collect();
        excess(runs.iter().map(|(name, size)| (Some(name), *size)), limit)
    }

    #[test]
    fn largest_workflow_loses_its_oldest_runs() {
        let runs = [("big", 30), ("big", 30), ("big", 30), ("small", 1)];
        assert_eq!(removed(&runs, 91), [0; 0]);
        assert_eq!(removed(&runs, 60), [2, 1]);
        assert_eq!(removed(&runs, 0), [2, 1, 0, 3]);
    }

    #[test]
    fn namespace_gains_nothing_from_many_small_workflows() {
        let runs = [("a::w", 10), ("a::x", 10), ("a::y", 10), ("a::z", 10), ("b::w", 15)];
        assert_eq!(removed(&runs, 40), [3, 2]);
    }
}
