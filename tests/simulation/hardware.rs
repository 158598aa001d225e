//! The machines that a seed draws: their disks, distance, CPU pauses and one wrong clock.
//!
//! These are no faults, and they never heal. A cluster must keep working on them.

use std::collections::BTreeMap;
use std::time::Duration;

use crate::machines::Machines;
use crate::rng::Rng;

/// Possible fsync times of the slowest disk, in microseconds.
const SYNC_US: [u64; 8] = [100, 100, 100, 2_000, 20_000, 80_000, 300_000, 1_000_000];

/// Possible round trips, in milliseconds.
const ROUND_TRIP_MS: [u64; 6] = [2, 2, 2, 20, 70, 200];

/// Possible lengths of the longest CPU pause, in milliseconds.
const PAUSE_MS: [u64; 4] = [0, 0, 90, 400];

/// The time between two pauses of a server, in milliseconds.
const RUNS_MS: std::ops::RangeInclusive<u64> = 200..=4_000;

/// Possible errors of the wrong clock, in seconds.
const CLOCK_ERRORS_S: [i64; 6] = [0, 30, -30, 8 * 3_600, -8 * 3_600, 2 * 365 * 86_400];

/// The hardware of one seed.
#[derive(Clone, Copy, Debug)]
pub(super) struct Hardware {
    pub(super) sync: Duration,
    pub(super) round_trip: Duration,
    pub(super) pause: Duration,
    clock_error_s: i64,
}

impl Hardware {
    pub(super) fn draw(rng: &mut Rng) -> Self {
        Self {
            sync: Duration::from_micros(rng.pick(&SYNC_US)),
            round_trip: Duration::from_millis(rng.pick(&ROUND_TRIP_MS)),
            pause: Duration::from_millis(rng.pick(&PAUSE_MS)),
            clock_error_s: rng.pick(&CLOCK_ERRORS_S),
        }
    }

    /// How much longer an election and the next commit may take than on fast machines.
    pub(super) fn slowness(&self) -> Duration {
        4 * self.sync + 12 * self.round_trip + 8 * self.pause
    }

    /// Equips the servers. In some seeds, only a part of them has the slow disk.
    pub(super) fn install(&self, machines: &Machines, servers: &[String], rng: &mut Rng) {
        let are_alike = rng.percent(60);
        for server in servers.iter().filter(|_| are_alike || rng.percent(50)) {
            machines.set_sync_time(server, self.sync);
        }
        // The first server founds the cluster alone, so no peer could contradict its clock.
        if let [_, others @ ..] = servers
            && !others.is_empty()
        {
            machines.set_clock_error(&others[rng.index(others.len())], self.clock_error_s);
        }
    }
}

/// Pauses each server now and then, as a shared CPU does.
pub(super) struct Pauses {
    rng: Rng,
    longest_ms: u64,
    /// When each server is next paused or resumed, and whether it is paused.
    next: BTreeMap<String, (Duration, bool)>,
}

impl Pauses {
    pub(super) fn new(hardware: &Hardware, servers: &[String], mut rng: Rng) -> Self {
        let servers = servers.iter().filter(|_| !hardware.pause.is_zero());
        let next = servers.map(|name| (name.clone(), (rng.ms(RUNS_MS), false))).collect();
        Self { rng, longest_ms: u64::try_from(hardware.pause.as_millis()).unwrap(), next }
    }

    pub(super) fn step(&mut self, machines: &Machines, now: Duration) {
        for (server, (at, is_paused)) in self.next.iter_mut().filter(|(_, (at, _))| *at <= now) {
            let cpu = machines.cpu(server);
            if *is_paused {
                cpu.resume(&mut self.rng);
            }
            // A pause by the nemesis must keep its own length.
            *is_paused = !*is_paused && !cpu.is_stopping();
            if *is_paused {
                cpu.stop_after(0);
            }
            *at = now + self.rng.ms(if *is_paused { 1..=self.longest_ms } else { RUNS_MS });
        }
    }
}
