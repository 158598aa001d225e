//! The verbs for retention.
//!
//! ```text
//! LIMITS                                   [age=MS] [runs=N] [log_age=MS] [artifact_age=MS] [size=N]
//! put NAME LINE LIMITS                     a workflow with `retention`
//! retain NODE LIMITS [max_age=MS] [max_runs=N]       records a node's settings
//! limits [WORKFLOW] [nodes=N]              the limits in force if nodes 1 to N are members
//! prunable [nodes=N]                       the runs in the history that the leader would prune
//! in_use                                   the runs whose logs and artifacts must stay
//! ```

use std::convert::Infallible;
use std::sync::Arc;

use quorate_model::command::SetRetention;
use quorate_model::plan::{Dependents, HistoryEntry, RetentionLimits, RetentionPolicy};
use quorate_model::workflow::{RetentionSettings, RetentionSpec};
use quorate_model::{DurationMs, Name, RunId};

use super::propose::{Args, next, take};
use super::{Outcome, Script};

/// Parses `LIMITS`.
pub(super) fn spec(args: &mut Args<'_>) -> Outcome<RetentionSpec> {
    Ok(RetentionSpec {
        age: take(args, "age")?.map(DurationMs),
        runs: take(args, "runs")?,
        log_age: take(args, "log_age")?.map(DurationMs),
        artifact_age: take(args, "artifact_age")?.map(DurationMs),
        bytes: take(args, "size")?,
    })
}

/// Parses the arguments of `retain`.
pub(super) fn set(args: &mut Args<'_>) -> Outcome<SetRetention> {
    let node = next(args, "node")?;
    let (age_max, runs_max) = (take(args, "max_age")?.map(DurationMs), take(args, "max_runs")?);
    let settings = RetentionSettings { defaults: spec(args)?, age_max, runs_max };
    Ok(SetRetention { node, settings })
}

impl Script {
    /// Answers a verb that inspects the state.
    pub(super) fn show_retention(&self, verb: &str, args: &mut Args<'_>) -> Outcome<String> {
        let state = &self.replicas.state;
        let policy = RetentionPolicy::of(state, 1..=take::<u64>(args, "nodes")?.unwrap_or(1));
        let cluster = policy.limits(RetentionSpec::default());
        let limits = |name: &Name| policy.of_workflow(state, name, self.now).unwrap_or(cluster);
        let find = |id: RunId| {
            Ok::<_, Infallible>(self.history.get(&id).map(|found| Arc::clone(&found.run)))
        };
        let runs: Vec<RunId> = match verb {
            "limits" => {
                let name: Option<Name> = args.next_pos().map(str::parse).transpose()?;
                return Ok(line(name.as_ref().map_or(cluster, limits)));
            }
            "in_use" => Dependents::of(state).files_in_use(find)?.into_iter().collect(),
            _ => {
                let listed = self.history.values().filter(|found| !found.run.is_awaited());
                let history: Vec<_> = listed.map(|it| HistoryEntry::of(it.id, &it.run)).collect();
                Dependents::of(state).prunable(&history, |it| limits(it).runs, self.now, find)?
            }
        };
        let runs: Vec<String> = runs.iter().map(RunId::to_string).collect();
        Ok(if runs.is_empty() { "nothing\n".to_owned() } else { runs.join(" ") + "\n" })
    }
}

fn line(limits: RetentionLimits) -> String {
    const DAY_MS: u64 = 24 * 3_600_000;
    let age = |DurationMs(ms)| match ms % DAY_MS {
        0 => format!("{}d", ms / DAY_MS),
        _ => format!("{ms}ms"),
    };
    let RetentionLimits { runs, log_age, artifact_age, workflow_bytes, disk_bytes, held_until } =
        limits;
    let own = workflow_bytes.map(|bytes| format!("{bytes} of ")).unwrap_or_default();
    let held = held_until.map(|at| format!("; held until {at}")).unwrap_or_default();
    format!(
        "{} runs for {}, the newest for {}; logs {}; artifacts {}; {own}{disk_bytes} bytes{held}\n",
        runs.keep_count,
        age(runs.keep_age),
        age(runs.few_age),
        age(log_age),
        age(artifact_age),
    )
}
