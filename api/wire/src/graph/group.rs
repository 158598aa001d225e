//! Task groups. The task `a.b.c` is in the group `a.b`, which is in the group `a`.

use std::collections::HashMap;

use super::Graph;

/// A task by its node index, or a group.
#[derive(Debug)]
pub(super) enum Member<'g> {
    Task(usize),
    Group(Group<'g>),
}

#[derive(Debug)]
pub(super) struct Group<'g> {
    /// The common prefix of its tasks' IDs, without the final dot.
    pub(super) id: &'g str,
    /// The last part of `id`.
    pub(super) name: &'g str,
    /// All its tasks, including those of nested groups.
    pub(super) tasks: Vec<usize>,
    pub(super) members: Vec<Member<'g>>,
}

impl Member<'_> {
    pub(super) fn tasks(&self) -> &[usize] {
        match self {
            Self::Task(at) => std::slice::from_ref(at),
            Self::Group(group) => &group.tasks,
        }
    }
}

impl Graph {
    /// Returns the number of boxes when every group is folded.
    #[must_use]
    pub fn folded_len(&self) -> usize {
        self.members().len()
    }

    /// Returns the outermost groups and the tasks outside them, in file order.
    pub(super) fn members(&self) -> Vec<Member<'_>> {
        let all = 0..self.nodes.len();
        // The items of a loop, such as `load.0`, are not a group.
        if all.clone().all(|at| self.nodes[at].id.ends_with(&format!(".{at}"))) {
            return all.map(Member::Task).collect();
        }
        self.members_of(&all.collect::<Vec<_>>(), 0)
    }

    /// Groups tasks whose IDs share their first `prefix` bytes.
    fn members_of(&self, tasks: &[usize], prefix: usize) -> Vec<Member<'_>> {
        let (mut members, mut places) = (Vec::new(), HashMap::new());
        for &at in tasks {
            let id = self.nodes[at].id.as_str();
            let parts = id[prefix..].split_once('.');
            let Some((name, _)) = parts.filter(|(name, rest)| !name.is_empty() && !rest.is_empty())
            else {
                members.push(Member::Task(at));
                continue;
            };
            let place = *places.entry(name).or_insert(members.len());
            if let Some(Member::Group(group)) = members.get_mut(place) {
                group.tasks.push(at);
            } else {
                let id = &id[..prefix + name.len()];
                members.push(Member::Group(Group {
                    id,
                    name,
                    tasks: vec![at],
                    members: Vec::new(),
                }));
            }
        }
        for member in &mut members {
            if let Member::Group(group) = member {
                group.members = self.members_of(&group.tasks, group.id.len() + 1);
            }
        }
        members
    }

    /// Returns a task's title, or else its ID without the `prefix` bytes that its group shows.
    pub(super) fn title_within(&self, at: usize, prefix: usize) -> &str {
        let node = &self.nodes[at];
        if node.title == node.id { &node.id[prefix..] } else { &node.title }
    }
}
