//! The parts of a DAG that wait for an approval, or that decide whether it is asked.

use quorate_model::workflow::{Definition, Graph, TaskDefinition, TriggerRule};

/// For each task, the gate that it is related to, if any.
#[derive(Clone, Debug)]
pub struct Marks(Vec<Option<u32>>);

impl Marks {
    /// Returns the gate of a task.
    #[must_use]
    pub fn of(&self, task: u32) -> Option<u32> {
        self.0.get(task as usize).copied().flatten()
    }

    /// Marks the tasks that are reachable from pairs of a task and its gate, in one step or more.
    fn spread<'a>(
        count: usize,
        from: impl IntoIterator<Item = (u32, u32)>,
        next: impl Fn(usize) -> &'a [u32],
    ) -> Self {
        let (mut marks, mut open) = (vec![None; count], Vec::from_iter(from));
        while let Some((at, gate)) = open.pop() {
            for &other in next(at as usize) {
                if marks[other as usize].is_none() {
                    marks[other as usize] = Some(gate);
                    open.push((other, gate));
                }
            }
        }
        Self(marks)
    }

    fn upstream(tasks: &[TaskDefinition], from: impl IntoIterator<Item = (u32, u32)>) -> Self {
        Self::spread(tasks.len(), from, |at| &tasks[at].needs[..])
    }

    fn pairs(&self) -> impl Iterator<Item = (u32, u32)> {
        (0..).zip(&self.0).filter_map(|(at, gate)| Some((at, (*gate)?)))
    }
}

/// Some gates of a workflow, and the tasks around them.
#[derive(Debug)]
pub struct Gates<'d> {
    tasks: &'d [TaskDefinition],
    graph: Graph,
    /// The positions of the gates, ascending.
    gates: Vec<u32>,
    /// The tasks downstream of a gate.
    pub after: Marks,
    /// The gates, and the tasks upstream of them.
    pub before: Marks,
    /// The part of `before` whose skip would let other tasks start without the approval.
    pub skippable: Marks,
    /// The tasks whose success could start a task in place of a gate, by `one_success`.
    pub beside: Marks,
}

impl<'d> Gates<'d> {
    /// Relates the tasks to `gates`, which are ascending. `is_success_used` says that the success
    /// of the run starts other work.
    #[must_use]
    pub fn new(definition: &'d Definition, gates: Vec<u32>, is_success_used: bool) -> Self {
        let (tasks, graph) = (&definition.tasks[..], Graph::new(&definition.tasks));
        let own = || gates.iter().map(|&gate| (gate, gate));
        let with_upstream = |from: Vec<(u32, u32)>| {
            let mut marks = Marks::upstream(tasks, from.iter().copied());
            from.into_iter().for_each(|(at, gate)| marks.0[at as usize] = Some(gate));
            marks
        };
        let after = Marks::spread(tasks.len(), own(), |at| graph.successors(at));
        let before = with_upstream(own().collect());
        let lenient = after.pairs().filter(|&(at, _)| starts_after_a_skip(&tasks[at as usize]));
        let lenient = Marks::upstream(tasks, lenient);
        let soft = own().filter(|&(gate, _)| is_success_used || lenient.of(gate).is_some());
        let skippable = with_upstream(soft.collect());
        let is_join = |at: u32| {
            rules_of(&tasks[at as usize]).any(|rule| {
                matches!(
                    rule,
                    TriggerRule::OneSuccess
                        | TriggerRule::OneDone
                        | TriggerRule::AllDoneMinOneSuccess
                )
            })
        };
        let mut beside = Marks::upstream(tasks, after.pairs().filter(|&(at, _)| is_join(at)));
        let needed_by_join = after.pairs().filter(|&(at, _)| is_join(at));
        let needed_by_join = needed_by_join
            .flat_map(|(at, gate)| tasks[at as usize].needs.iter().map(move |&need| (need, gate)));
        before.pairs().for_each(|(at, _)| beside.0[at as usize] = None);
        needed_by_join.for_each(|(at, gate)| beside.0[at as usize] = Some(gate));
        own().chain(after.pairs()).for_each(|(at, _)| beside.0[at as usize] = None);
        Self { tasks, graph, gates, after, before, skippable, beside }
    }

    /// Whether a task is one of the gates.
    #[must_use]
    pub fn contains(&self, task: u32) -> bool {
        self.gates.binary_search(&task).is_ok()
    }

    /// Whether no task depends on this one.
    #[must_use]
    pub fn is_last(&self, task: u32) -> bool {
        self.graph.successors(task as usize).is_empty()
    }

    /// Returns the gate that a switch leads to.
    #[must_use]
    pub fn of_switch(&self, task: u32) -> Option<u32> {
        self.tasks[task as usize].action.switch().and_then(|_| self.before.of(task))
    }

    /// Whether the conditions of a task decide if a gate is asked.
    #[must_use]
    pub fn is_steered_by(&self, task: u32) -> bool {
        let marks = [self.skippable.of(task), self.beside.of(task), self.of_switch(task)];
        marks.iter().any(Option::is_some)
    }

    /// Marks the tasks downstream of pairs of a task and its gate, except those that lead to a gate.
    #[must_use]
    pub fn around(&self, from: impl IntoIterator<Item = (u32, u32)>) -> Marks {
        let mut marks = Marks::spread(self.tasks.len(), from, |at| self.graph.successors(at));
        self.before.pairs().for_each(|(at, _)| marks.0[at as usize] = None);
        marks
    }

    /// Marks the other branches of the switches that lead to a gate and pass `filter`.
    #[must_use]
    pub fn alternatives(&self, filter: impl Fn(u32) -> bool) -> Marks {
        let switches = self.before.pairs().filter(|&(at, _)| self.of_switch(at).is_some());
        self.around(switches.filter(|&(at, _)| filter(at)))
    }
}

/// Whether a task may start after a skipped approval, although it would not after a rejected one.
fn starts_after_a_skip(task: &TaskDefinition) -> bool {
    rules_of(task).any(|rule| match rule {
        TriggerRule::AllSkipped
        | TriggerRule::OneSuccess
        | TriggerRule::NoneFailed
        | TriggerRule::NoneFailedMinOneSuccess => true,
        TriggerRule::AllDone | TriggerRule::Always | TriggerRule::OneDone => task.when.is_some(),
        TriggerRule::AllSuccess
        | TriggerRule::OneFailed
        | TriggerRule::AllFailed
        | TriggerRule::NoneSkipped
        | TriggerRule::AllDoneMinOneSuccess => false,
    })
}

/// Returns every trigger rule that a task must meet.
fn rules_of(task: &TaskDefinition) -> impl Iterator<Item = TriggerRule> {
    let of_teardown = task.rules().teardown_of.first().map(|_| TriggerRule::OneSuccess);
    task.rules().requires.iter().map(|it| it.rule).chain(of_teardown).chain([task.trigger_rule])
}
