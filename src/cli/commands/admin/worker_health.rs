//! The workers' part of `cluster health`.

use std::time::Duration;

use quorate_client::Client;
use quorate_spec::Warning;
use quorate_wire::view::{WorkerState, WorkerView};

use crate::render::output::{counted, size};
use crate::session::exit::{Exit, Failure};

/// Timeout of the request for the workers.
const DEADLINE: Duration = Duration::from_secs(5);

/// The findings about the live workers.
#[derive(Debug, Default)]
pub(super) struct WorkerHealth {
    /// One line for each standalone worker that is unhealthy. A node reports its own worker's disk.
    pub(super) problems: Vec<String>,
    /// How many of those workers have a stalled disk.
    stalled: usize,
    /// Lines that do not fail the check.
    pub(super) notes: Vec<String>,
    pub(super) warnings: Vec<(Warning, String)>,
}

impl WorkerHealth {
    /// Finds nothing without a quorum, which the check of the nodes reports.
    pub(super) async fn check(client: &Client, has_quorum: bool) -> Self {
        let mut health = Self::default();
        if has_quorum {
            match client.clone().with_deadline(DEADLINE).workers().await {
                Ok(all) => all.iter().for_each(|worker| health.add(worker)),
                Err(error) => health.notes.push(format!("cannot check the workers: {error}")),
            }
        }
        health
    }

    fn add(&mut self, worker: &WorkerView) {
        let name = format!("worker {} ({})", worker.name, worker.id);
        if worker.stalled {
            self.stalled += 1;
            return self.problems.push(format!("{name}: disk is stalled, so it gets no tasks"));
        }
        let live = worker.machine.as_ref().filter(|_| worker.state == WorkerState::Live);
        let Some(machine) = live else { return };
        if let Some(problem) = machine.disk_problem().filter(|_| machine.node.is_none()) {
            self.problems.push(format!("{name}: {problem}"));
        }
        for files in machine.heavy_users() {
            let (namespace, bytes) = (&files.namespace, size(files.total_bytes()));
            self.notes.push(format!("namespace {namespace} has {bytes} on {name}"));
        }
        if machine.is_memory_low() {
            let (left, all) = (size(machine.memory_available_bytes), size(machine.memory_bytes));
            let message = format!("{name} has only {left} of {all} memory available");
            self.warnings.push((Warning::LowMemory, message));
        }
    }

    pub(super) fn verdict(&self) -> Result<Exit, Failure> {
        if self.problems.is_empty() {
            return Ok(Exit::Done);
        }
        if self.stalled > 0 {
            let message = format!("the disk of {} is stalled", counted(self.stalled, "worker"));
            return Err(Failure::new(Exit::Error, message).hint("check the disk there"));
        }
        let message =
            format!("the disk of {} is low or full", counted(self.problems.len(), "worker"));
        Err(Failure::new(Exit::Error, message)
            .hint("run `quorate cluster gc`, or free space there"))
    }
}
