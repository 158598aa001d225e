//! The cluster: who is in it, who leads, and what it can survive.

use askama::Template;
use quorate_wire::page::Page;
use quorate_wire::view::{ClusterView, MemberView};

use super::chart::Chart;
use super::dress::{Drawn, draw};
use super::mark;
use super::visit::Visit;
use super::vital::{self, Vital};

/// How long a member may say nothing to the leader, which asks several times a second, before it
/// is taken for dead, in milliseconds.
const SILENT_MS: u64 = 2_000;

#[derive(Template)]
#[template(path = "cluster.html")]
struct ClusterPage<'a> {
    visit: &'a Visit,
    cluster: &'a ClusterView,
    /// With what the leader knows of them.
    members: Vec<MemberView>,
    chart: Option<Chart>,
}

/// `GET /cluster`.
pub(super) async fn page(visit: Visit) -> Drawn {
    let chart = vital::picture(&visit, Vital::Log).await?;
    let members: Page<MemberView> = visit.console.api.get("/v1/cluster/members", &[]).await?;
    draw(&ClusterPage { visit: &visit, cluster: &visit.cluster, members: members.items, chart })
}

impl ClusterPage<'_> {
    fn voters(&self) -> usize {
        self.members.iter().filter(|member| member.voter).count()
    }

    /// Whether the leader hears nothing of it. Where nobody can tell, nobody is silent, and whoever
    /// draws the page is not.
    fn is_silent(&self, member: &MemberView) -> bool {
        member.id != self.cluster.node
            && self.members.iter().any(|member| member.last_contact_ms.is_some())
            && member.last_contact_ms.is_none_or(|ms| ms > SILENT_MS)
    }

    fn silent(&self) -> Vec<u64> {
        let silent = self.members.iter().filter(|one| one.voter && self.is_silent(one));
        silent.map(|member| member.id).collect()
    }

    /// Gives the verdict its colour.
    fn state(&self) -> &'static str {
        match (self.visit.can_change(), self.silent().is_empty()) {
            (false, _) => "failed",
            (true, false) => "asking",
            (true, true) => "succeeded",
        }
    }

    /// What stands and what may fall, in a sentence or two.
    fn verdict(&self) -> String {
        let (voters, silent) = (self.voters(), self.silent());
        let quorum = voters / 2 + 1;
        match (self.visit.can_change(), voters) {
            (true, 1) => "Single voter, no fault tolerance. Add two more nodes.".to_owned(),
            (true, _) => {
                let spare = (voters - silent.len()).saturating_sub(quorum);
                format!("{} {}", answering(voters, &silent), surviving(spare, silent.is_empty()))
            }
            (false, 1) => {
                "No quorum. Writes are blocked until the only voter is reachable.".to_owned()
            }
            (false, _) => format!(
                "No quorum. Writes are blocked until {quorum} of {voters} voters can reach \
                 each other."
            ),
        }
    }

    /// How many entries a member is behind the log of the leader, which alone knows.
    fn lag(&self, member: &MemberView) -> Option<u64> {
        Some(self.cluster.last_index.saturating_sub(member.matched_index?))
    }

    /// Hundredths of the disk that are taken.
    fn disk_taken(&self) -> u64 {
        let storage = &self.cluster.storage;
        let taken = storage.bytes_total.saturating_sub(storage.bytes_free);
        taken.saturating_mul(100) / storage.bytes_total.max(1)
    }
}

/// Who of the voters answers.
fn answering(voters: usize, silent: &[u64]) -> String {
    let answer = voters - silent.len();
    let names: Vec<String> = silent.iter().map(u64::to_string).collect();
    match names.len() {
        0 => format!("All {voters} voters are reachable."),
        1 => format!("{answer} of {voters} voters are reachable; node {} is not.", names[0]),
        _ => format!(
            "{answer} of {voters} voters are reachable; nodes {} are not.",
            names.join(" and ")
        ),
    }
}

/// What becomes of the cluster when more of them die.
fn surviving(spare: usize, is_whole: bool) -> String {
    match (spare, is_whole) {
        (0, true) => "Any failure would lose quorum. Add another node.".to_owned(),
        (0, false) => "One more failure would lose quorum.".to_owned(),
        (1, true) => "The cluster tolerates 1 failure.".to_owned(),
        (1, false) => "The cluster tolerates 1 more failure.".to_owned(),
        (_, true) => format!("The cluster tolerates {spare} failures."),
        (_, false) => format!("The cluster tolerates {spare} more failures."),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn fault_tolerance_counts_only_reachable_voters() {
        let said = |voters: usize, silent: &[u64]| {
            let spare = voters - silent.len() - (voters / 2 + 1);
            format!("{} {}", answering(voters, silent), surviving(spare, silent.is_empty()))
        };
        assert_eq!(said(3, &[]), "All 3 voters are reachable. The cluster tolerates 1 failure.");
        let one_less =
            "2 of 3 voters are reachable; node 1 is not. One more failure would lose quorum.";
        assert_eq!(said(3, &[1]), one_less);
        let one_more =
            "4 of 5 voters are reachable; node 2 is not. The cluster tolerates 1 more failure.";
        assert_eq!(said(5, &[2]), one_more);
    }
}
