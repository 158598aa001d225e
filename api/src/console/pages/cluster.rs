//! The cluster page: members, leader and fault tolerance.

use askama::Template;
use quorate_wire::page::Page;
use quorate_wire::view::{ClusterView, MemberView};

use crate::console::context::PageContext;
use crate::console::form::Action;
use crate::console::render::{PageResult, render};
use crate::console::translate::Translate;
use crate::console::widgets;
use crate::console::widgets::chart::Chart;
use crate::console::widgets::metrics::{self, Metric};
use crate::language::{t, term};

#[derive(Template)]
#[template(path = "cluster.html")]
struct ClusterPage<'a> {
    context: &'a PageContext,
    cluster: &'a ClusterView,
    /// The members, including details that only the leader knows.
    members: Vec<MemberView>,
    chart: Option<Chart>,
}

/// `GET /cluster`.
pub(crate) async fn page(context: PageContext) -> PageResult {
    let chart = metrics::picture(&context, Metric::Log).await?;
    let members: Page<MemberView> = context.console.api.get("/v1/cluster/members", &[]).await?;
    render(&ClusterPage {
        context: &context,
        cluster: &context.cluster,
        members: members.items,
        chart,
    })
}

impl ClusterPage<'_> {
    fn voters(&self) -> usize {
        self.members.iter().filter(|member| member.voter).count()
    }

    /// Whether the leader has lost contact with a member. Always false for this node, and if no
    /// contact times are known.
    fn is_silent(&self, member: &MemberView) -> bool {
        member.id != self.cluster.node
            && self.members.iter().any(|member| member.last_contact_ms.is_some())
            && !member.is_responding()
    }

    fn silent(&self) -> Vec<u64> {
        let silent = self.members.iter().filter(|one| one.voter && self.is_silent(one));
        silent.map(|member| member.id).collect()
    }

    /// Returns the state that determines the summary's color.
    fn state(&self) -> &'static str {
        match (self.context.can_change(), self.silent().is_empty()) {
            (false, _) => "failed",
            (true, false) => "asking",
            (true, true) => "succeeded",
        }
    }

    /// Summarizes the cluster's health and fault tolerance.
    fn verdict(&self) -> String {
        let (voters, silent) = (self.voters(), self.silent());
        let quorum = voters / 2 + 1;
        match (self.context.can_change(), voters) {
            (true, 1) => t!("Single voter, no fault tolerance. Add two more nodes."),
            (true, _) => {
                let spare = (voters - silent.len()).saturating_sub(quorum);
                format!(
                    "{} {}",
                    describe_reachability(voters, &silent),
                    describe_tolerance(spare, silent.is_empty())
                )
            }
            (false, 1) => {
                t!("No quorum. Writes are blocked until the only voter is reachable.")
            }
            (false, _) => t!(
                "No quorum. Writes are blocked until {quorum} of {voters} voters can reach \
                 each other.",
                quorum,
                voters
            ),
        }
    }

    /// Returns how many entries a member lags behind. Only the leader knows this.
    fn lag(&self, member: &MemberView) -> Option<u64> {
        Some(self.cluster.last_index.saturating_sub(member.matched_index?))
    }

    /// Returns the disk usage in percent.
    fn disk_taken(&self) -> u64 {
        let storage = &self.cluster.storage;
        let taken = storage.bytes_total.saturating_sub(storage.bytes_free);
        taken.saturating_mul(100) / storage.bytes_total.max(1)
    }
}

/// Describes which voters are reachable.
fn describe_reachability(voters: usize, silent: &[u64]) -> String {
    let reachable = voters - silent.len();
    let names: Vec<String> = silent.iter().map(u64::to_string).collect();
    match names.len() {
        0 => t!("All {voters} voters are reachable.", voters),
        1 => t!(
            "{reachable} of {voters} voters are reachable; node {id} is not.",
            reachable,
            voters,
            names[0]
        ),
        _ => t!(
            "{reachable} of {voters} voters are reachable; nodes {ids} are not.",
            reachable,
            voters,
            names.join(term(" and "))
        ),
    }
}

/// Describes how many more failures the cluster tolerates.
fn describe_tolerance(spare: usize, is_whole: bool) -> String {
    match (spare, is_whole) {
        (0, true) => t!("Any failure would lose quorum. Add another node."),
        (0, false) => t!("One more failure would lose quorum."),
        (1, true) => t!("The cluster tolerates 1 failure."),
        (1, false) => t!("The cluster tolerates 1 more failure."),
        (_, true) => t!("The cluster tolerates {spare} failures.", spare),
        (_, false) => t!("The cluster tolerates {spare} more failures.", spare),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn fault_tolerance_counts_only_reachable_voters() {
        let summary = |voters: usize, silent: &[u64]| {
            let spare = voters - silent.len() - (voters / 2 + 1);
            format!(
                "{} {}",
                describe_reachability(voters, silent),
                describe_tolerance(spare, silent.is_empty())
            )
        };
        assert_eq!(summary(3, &[]), "All 3 voters are reachable. The cluster tolerates 1 failure.");
        let one_less =
            "2 of 3 voters are reachable; node 1 is not. One more failure would lose quorum.";
        assert_eq!(summary(3, &[1]), one_less);
        let one_more =
            "4 of 5 voters are reachable; node 2 is not. The cluster tolerates 1 more failure.";
        assert_eq!(summary(5, &[2]), one_more);
    }
}
