//! The verbs for operator actions on runs, workers and pools.

use std::collections::BTreeMap;

use quorate_model::Amendment;
use quorate_model::command::{
    AmendRun, DeleteRun, PruneHistory, SetEligibility, SetPool, UpgradeCluster,
};
use quorate_model::{FormatVersion, State};

use super::propose::{Args, expected, next, required, take};
use super::{Outcome, names};

/// `amend r1 w NOTE NAME:VALUE... priority=3`. A label without a value is removed.
pub(super) fn amend(args: &mut Args<'_>) -> Outcome<AmendRun> {
    let run = names::run(required(args, "run")?)?;
    let (workflow, note) = (next(args, "workflow")?, required(args, "note")?.to_owned());
    let priority = take(args, "priority")?;
    let mut labels = BTreeMap::new();
    while let Some(label) = args.next_pos() {
        let (name, value) = label.split_once(':').ok_or("write NAME:VALUE")?;
        labels.insert(name.parse()?, (!value.is_empty()).then(|| value.to_owned()));
    }
    let amendment = Amendment { note, labels, priority, by: "ann".to_owned() };
    Ok(AmendRun { run, workflow, amendment })
}

pub(super) fn eligibility(args: &mut Args<'_>, is_eligible: bool) -> Outcome<SetEligibility> {
    let worker = next(args, "worker")?;
    let reason = args.next_pos().unwrap_or_default().to_owned();
    Ok(SetEligibility { worker, is_eligible, reason, by: "ann".to_owned() })
}

pub(super) fn delete_run(args: &mut Args<'_>) -> Outcome<DeleteRun> {
    Ok(DeleteRun {
        run: names::run(required(args, "run")?)?,
        workflow: next(args, "workflow")?,
        keeps_results: Default::default(),
    })
}

pub(super) fn prune(args: &mut Args<'_>) -> Outcome<PruneHistory> {
    let runs = std::iter::from_fn(|| args.next_pos()).map(names::run);
    Ok(PruneHistory { runs: runs.collect::<Outcome<_>>()? })
}

pub(super) fn set_pool(args: &mut Args<'_>) -> Outcome<SetPool> {
    let (name, slots) = (next(args, "pool")?, next(args, "slots")?);
    Ok(SetPool { name, slots, expected: expected(args)? })
}

/// Parses `upgrade VERSION [release_hold=true]`.
pub(super) fn upgrade(args: &mut Args<'_>) -> Outcome<UpgradeCluster> {
    let to = FormatVersion(args.next_pos().ok_or("which version?")?.parse()?);
    let release_hold = args.take_key("release_hold").is_some_and(|value| value == "true");
    Ok(UpgradeCluster { to, release_hold })
}

/// Shows the cluster version and its hold.
pub(super) fn show_version(state: &State) -> String {
    let held = if state.is_upgrade_held() { ", held" } else { "" };
    format!("version {}{held}\n", state.cluster_version())
}
