//! The one list of problems that health, metrics and alerts share.

use quorate_model::{Condition, DurationMs, Namespace};
use serde::{Deserialize, Serialize};

use super::ClusterView;
use crate::time::Span;

/// The clock offset from which a node is unhealthy, in milliseconds.
const OFFSET_MAX_MS: u64 = 60_000;

/// A problem that a node sees at the moment.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
pub struct ConditionView {
    /// Kind of problem, such as `certificate` or `no_worker`.
    pub kind: String,
    /// Whether the problem makes the node unhealthy. Otherwise it is a warning.
    pub unhealthy: bool,
    /// Namespace that has the problem. Absent if the responding node has it.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub namespace: Option<Namespace>,
    /// The problem, and its fix.
    pub message: String,
}

impl ConditionView {
    /// Builds the view of a condition that has its own alert.
    pub fn of(condition: &Condition, unhealthy: bool, message: String) -> Self {
        Self {
            kind: condition.kind().to_owned(),
            unhealthy,
            namespace: condition.namespace(),
            message,
        }
    }

    /// Lists the problems that the other fields of a status show, the gravest first.
    pub fn of_status(view: &ClusterView) -> Vec<Self> {
        let (disk, waited) = (view.storage.state.as_str(), rounded(view.storage.sync_max_ms));
        let own = view.members.iter().find(|member| member.id == view.node);
        let offset = own.and_then(|own| own.measured?.clock_offset_ms);
        let clock = offset.filter(|ms| is_wrong_clock(*ms)).map(|ms| {
            let direction = if ms > 0 { "ahead of" } else { "behind" };
            format!("clock is {} {direction} the cluster's time", rounded(ms.unsigned_abs()))
        });
        let history = view.history_damage.as_ref().map(|damage| {
            let Some(loss) = &damage.loss else { return "repairing its history".to_owned() };
            let held =
                if damage.holds_decisions { ", so waits and triggers are on hold" } else { "" };
            format!("history has lost {loss}{held}; see `quorate cluster accept-loss`")
        });
        let ahead = |ms| format!("the log's time is {} ahead of the clocks", rounded(ms));
        let failing = |cause| format!("cannot use the object store: {cause}");
        let when = |holds: bool, message: &str| holds.then(|| message.to_owned());
        let stalled = format!("disk is stalled: a write has waited for {waited}");
        let no_quorum = "no quorum: a majority of the voters must be reachable";
        let cut_off = "cannot connect to the leader, and so serves no requests";
        let has_diverged = view.agreement.different_at.is_some();
        let all = [
            ("disk_stalled", when(disk == "stalled", &stalled)),
            ("rollback", view.rollback.clone()),
            ("no_quorum", when(!view.quorate, no_quorum)),
            ("cut_off", when(view.quorate && view.cut_off, cut_off)),
            ("disk", when(!matches!(disk, "ok" | "stalled"), &format!("disk is {disk}"))),
            ("states_differ", when(has_diverged, "state has diverged from the other nodes")),
            ("history", history),
            ("log_ahead", view.log_ahead_ms.map(ahead)),
            ("clock", clock),
            ("object_store", view.object_store_problem.as_ref().map(failing)),
        ];
        let found = all.into_iter().filter_map(|(kind, message)| {
            Some(Self {
                kind: kind.to_owned(),
                unhealthy: true,
                namespace: None,
                message: message?,
            })
        });
        found.collect()
    }
}

/// Whether a node's clock differs so much from the cluster's time that the node is unhealthy.
pub fn is_wrong_clock(offset_ms: i64) -> bool {
    offset_ms.unsigned_abs() >= OFFSET_MAX_MS
}

/// Rounds a time to the second, once it is longer than that.
pub fn rounded(ms: u64) -> Span {
    Span(DurationMs(if ms < 1_000 { ms } else { ms.saturating_add(500) / 1_000 * 1_000 }))
}
