//! Randomized tests of the state machine: simulated clusters with faults, and random commands that
//! are often stale, repeated, reordered or invalid. Every failure prints its seed. `QUORATE_SEED`
//! selects one seed, and `QUORATE_SEEDS` sets their number.

use quorate_model::command::{ChangeNamespace, NamespaceChange, NamespaceUpdate};
use quorate_model::{Command, Namespace, QuotaKind, UnixMs};

use crate::random_commands::RandomCommands;
use crate::replicas::Replicas;
use crate::rng::{Rng, with_seeds};
use crate::world::World;

/// The default number of seeds, which takes a few seconds on two cores.
const WORLDS: u64 = 40;

/// The number of steps with faults before a simulated cluster is healed.
const STEPS: u64 = 300;

#[test]
fn every_run_ends_once_faults_are_healed() {
    #[rustfmt::skip]
    let demanded = [
        "Start", "Stop", "Replayed", "Ready", "Running", "Retrying", "Succeeded",
        "Failed", "TimedOut", "Skipped", "UpstreamFailed", "Cancelled", "Exited", "Signalled",
        "Broken", "Stopped", "Returned", "Lost", "Held", "NotReady", "StaleAttempt", "StaleEpoch",
        "ScheduleMovedOn", "Nested", "Awaiting", "Preempted",
    ];
    with_seeds(WORLDS, &demanded, |seed| {
        let mut world = World::new(seed);
        for _ in 0..STEPS {
            world.step();
        }
        world.heal();
        world.seen()
    });
}

#[test]
fn forecasts_agree_with_the_planner_under_faults() {
    with_seeds(WORLDS, &["Forecast"], |seed| {
        let mut world = World::new(seed);
        world.upgrade();
        (0..STEPS).for_each(|_| world.step());
        world.heal();
        world.seen()
    });
}

#[test]
fn every_run_ends_under_changing_quotas_and_faults() {
    with_seeds(WORLDS / 4, &["Nested"], |seed| {
        let (mut world, mut rng) = (World::new(seed), Rng::new(!seed));
        world.upgrade();
        for _ in 0..3 {
            (0..STEPS / 3).for_each(|_| world.step());
            let quotas = [QuotaKind::Slots, QuotaKind::LiveRuns]
                .map(|kind| (kind, *rng.pick(&[None, Some(1), Some(2)])));
            let update = NamespaceUpdate { quotas: quotas.into(), ..NamespaceUpdate::default() };
            let (name, change) = (Namespace::DEFAULT, NamespaceChange::Update(update));
            world.commit_command(Command::ChangeNamespace(ChangeNamespace { name, change }));
        }
        world.heal();
        world.seen()
    });
}

#[test]
fn random_commands_keep_the_invariants_and_replay_to_the_same_state() {
    // Every rejection except those that need very large input, which the scripts cover.
    #[rustfmt::skip]
    let demanded = [
        "NoSuchWorkflow", "NoSuchVersion", "VersionMismatch", "BadDefinition", "RunExists",
        "NoSuchRun", "RunEnded", "NoSuchTask", "NotReady", "StaleAttempt", "NoSuchWorker",
        "StaleEpoch", "NoFreeSlot", "NotHeld", "Ineligible", "Held", "Returned", "LabelsDiffer",
        "BadSlots", "KeyReused", "BadKey",
        "Replayed", "Succeeded", "Failed", "Skipped", "UpstreamFailed", "Cancelled", "TimedOut",
        "RunSkipped", "NoSuchSchedule", "ScheduleMovedOn", "NoSuchBackfill", "BackfillOver",
        "BackfillMovedOn", "BadBackfill", "Nested", "TokenExists", "NoSuchToken", "BadScope",
        "Awaiting", "RunsMovedOn",
    ];
    with_seeds(WORLDS, &demanded, |seed| {
        let mut commands = RandomCommands::new(Rng::new(seed));
        let mut replicas = Replicas::default();
        for step in 0..STEPS {
            if step == STEPS / 2 {
                replicas.take_snapshot();
            }
            let (at, requests) = commands.entry(&replicas.state);
            let applied = replicas.propose(UnixMs(at), requests);
            commands.remember(applied.effects);
        }
        replicas.agree();
        replicas.seen
    });
}
