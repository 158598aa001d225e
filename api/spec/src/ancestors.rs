//! Transitive dependencies between tasks.

use quorate_model::workflow::{Graph, TaskDefinition};

/// A bit matrix of the ancestors of each task. Takes 12 MiB for ten thousand tasks.
#[derive(Debug)]
pub(crate) struct Ancestors {
    words: usize,
    bits: Vec<u64>,
}

impl Ancestors {
    /// Returns `None` if the tasks have a dependency cycle.
    pub(crate) fn new(tasks: &[TaskDefinition]) -> Option<Self> {
        let graph = Graph::new(tasks);
        let words = tasks.len().div_ceil(64);
        let mut bits = vec![0_u64; words * tasks.len()];
        let mut open: Vec<usize> = tasks.iter().map(|task| task.needs.len()).collect();
        let mut free: Vec<usize> = (0..tasks.len()).filter(|&at| open[at] == 0).collect();
        let mut sorted = 0;
        while let Some(at) = free.pop() {
            sorted += 1;
            for &after in graph.successors(at) {
                let after = after as usize;
                for word in 0..words {
                    bits[after * words + word] |= bits[at * words + word];
                }
                bits[after * words + at / 64] |= 1 << (at % 64);
                open[after] -= 1;
                if open[after] == 0 {
                    free.push(after);
                }
            }
        }
        (sorted == tasks.len()).then_some(Self { words, bits })
    }

    /// Whether `before` is an ancestor of `task`.
    pub(crate) fn contains(&self, task: usize, before: usize) -> bool {
        self.bits[task * self.words + before / 64] & (1 << (before % 64)) != 0
    }
}
