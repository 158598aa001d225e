//! The successor lists of a DAG, and cycle detection.

use serde::{Deserialize, Serialize};

use super::TaskDefinition;

/// The successors of each task: the reverse of [`TaskDefinition::needs`].
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct Graph {
    successors: Vec<Vec<u32>>,
}

impl Graph {
    /// Builds the graph of `tasks`, ignoring positions that are out of range.
    #[must_use]
    pub fn new(tasks: &[TaskDefinition]) -> Self {
        let mut successors = vec![Vec::new(); tasks.len()];
        for (task, position) in tasks.iter().zip(0u32..) {
            for &need in &task.needs {
                if let Some(after) = successors.get_mut(need as usize) {
                    after.push(position);
                }
            }
        }
        Self { successors }
    }

    /// The positions of the tasks that need the one at `position`, ascending.
    #[must_use]
    pub fn successors(&self, position: usize) -> &[u32] {
        self.successors.get(position).map_or(&[], Vec::as_slice)
    }

    /// Finds a cycle, as a list of positions in which each task needs the previous one and the
    /// first needs the last. Ignores positions that are out of range.
    #[must_use]
    pub fn cycle(tasks: &[TaskDefinition]) -> Option<Vec<usize>> {
        let graph = Self::new(tasks);
        let exists = |need: &&u32| (**need as usize) < tasks.len();
        let needs = |task: &TaskDefinition| task.needs.iter().filter(exists).count();
        let mut open: Vec<usize> = tasks.iter().map(needs).collect();
        let mut free: Vec<usize> = (0..tasks.len()).filter(|&at| open[at] == 0).collect();
        let mut sorted = 0;
        while let Some(at) = free.pop() {
            sorted += 1;
            for &after in graph.successors(at) {
                let after = after as usize;
                open[after] -= 1;
                if open[after] == 0 {
                    free.push(after);
                }
            }
        }
        (sorted < tasks.len()).then(|| Self::walk_back(tasks, &open))
    }

    /// Follows unresolved dependencies backwards until a task repeats. This terminates in a cycle
    /// because every unsorted task needs another unsorted task.
    fn walk_back(tasks: &[TaskDefinition], open: &[usize]) -> Vec<usize> {
        let is_open = |at: &usize| open.get(*at).is_some_and(|&needs| needs > 0);
        let mut at = (0..tasks.len()).find(is_open).expect("an unsorted task is left");
        let mut path = Vec::new();
        let mut seen_at = vec![None; tasks.len()];
        loop {
            if let Some(first) = seen_at[at] {
                let mut cycle = path.split_off(first);
                cycle.reverse();
                return cycle;
            }
            seen_at[at] = Some(path.len());
            path.push(at);
            let mut needs = tasks[at].needs.iter().map(|&need| need as usize);
            at = needs.find(is_open).expect("an unsorted task needs an unsorted one");
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::types::id::Name;
    use crate::types::workflow::Action;

    fn tasks(needs: &[&[u32]]) -> Vec<TaskDefinition> {
        let task = |(at, needs): (usize, &&[u32])| TaskDefinition {
            needs: needs.to_vec(),
            ..TaskDefinition::new(format!("t{at}").parse::<Name>().unwrap(), Action::Noop)
        };
        needs.iter().enumerate().map(task).collect()
    }

    #[test]
    fn successors_are_the_reverse_of_needs() {
        let graph = Graph::new(&tasks(&[&[], &[0], &[0], &[1, 2]]));
        assert_eq!(graph.successors(0), [1, 2]);
        assert_eq!(graph.successors(1), [3]);
        assert_eq!(graph.successors(3), [0; 0]);
        assert_eq!(graph.successors(4), [0; 0]);
    }

    #[test]
    fn cycle_excludes_tasks_outside_it() {
        assert_eq!(Graph::cycle(&tasks(&[&[], &[0], &[0, 1]])), None);
        assert_eq!(Graph::cycle(&tasks(&[&[0]])), Some(vec![0]));
        // 3 and 4 come after the cycle of 1 and 2, 0 before.
        let cycle = Graph::cycle(&tasks(&[&[], &[0, 2], &[1], &[2], &[3]])).unwrap();
        assert_eq!(cycle.len(), 2);
        assert!(cycle.contains(&1) && cycle.contains(&2));
    }

    #[test]
    fn each_task_in_a_cycle_needs_the_previous_one() {
        let tasks = tasks(&[&[3], &[0], &[1], &[2]]);
        let cycle = Graph::cycle(&tasks).unwrap();
        assert_eq!(cycle.len(), 4);
        for (before, after) in cycle.iter().zip(cycle.iter().cycle().skip(1)) {
            assert!(tasks[*after].needs.contains(&u32::try_from(*before).unwrap()));
        }
    }

    #[test]
    fn out_of_range_needs_are_ignored() {
        assert_eq!(Graph::cycle(&tasks(&[&[7], &[0, u32::MAX]])), None);
        assert_eq!(Graph::cycle(&tasks(&[&[7, 1], &[9, 0]])).unwrap().len(), 2);
    }
}
