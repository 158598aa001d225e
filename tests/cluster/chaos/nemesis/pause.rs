//! The pause fault: freezes processes with SIGSTOP.

use std::time::Duration;

use super::{Nemesis, NotInjected, Undo};
use crate::chaos::plan::Part;
use crate::harness::node::signal;
use crate::harness::wait::within;

/// How long to wait for a node's next fsync.
const SYNC: Duration = Duration::from_secs(2);

impl Nemesis<'_> {
    /// Freezes one process of a host.
    pub(super) fn pause(&mut self, host: usize, part: Part) -> Result<Undo, NotInjected> {
        if part == Part::Synced {
            // The signal is delivered when the call returns, and its effect outlasts the tracer.
            let tracer = self.trace(host, "signal=SIGSTOP:when=1")?;
            within(SYNC, || (tracer.hits() > 0).then_some(()))
                .ok_or_else(|| NotInjected::indeterminate("no fsync happened"))?;
        }
        if matches!(part, Part::Agent | Part::Synced) {
            self.process(host).freeze();
            return Ok(Undo::Thaw(host));
        }
        let on_host = self.processes(host);
        let mut found: Vec<u32> = match part {
            Part::Task => {
                let tasks = self.cluster.ledger.processes_left();
                tasks.into_iter().filter(|pid| on_host.contains(pid)).collect()
            }
            Part::Agent | Part::Synced | Part::Keeper => {
                on_host.into_iter().filter(|&pid| is_keeper(pid)).collect()
            }
        };
        if found.is_empty() {
            return Err(NotInjected::skipped("no such process runs there"));
        }
        if part == Part::Task {
            found = vec![found[self.rng.below(found.len())]];
        }
        match signal("STOP", &found) {
            true => Ok(Undo::Continue(found)),
            false => {
                signal("CONT", &found);
                Err(NotInjected::indeterminate("the process had just exited"))
            }
        }
    }
}

fn is_keeper(pid: u32) -> bool {
    let line = std::fs::read(format!("/proc/{pid}/cmdline")).unwrap_or_default();
    line.split(|byte| *byte == 0).nth(1) == Some(b"keeper")
}
