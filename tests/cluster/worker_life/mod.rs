//! Standalone workers that stop, restart, crash, and come and go.

mod disks;
mod elastic;
mod stops;
mod sweep;

use serde_json::Value;

use crate::harness::{Cluster, Options, SOON, until};

fn start(nodes: usize) -> Cluster {
    Cluster::start(nodes, &Options { workers: false, ..Options::default() })
}

impl Cluster {
    #[track_caller]
    fn await_task(&self, run: &str, task: &str, state: &str) -> Value {
        until(SOON, &format!("{task} is {state}"), || {
            Some(self.client.task(run, task)).filter(|it| it["state"] == state)
        })
    }

    fn first_log(&self, run: &str, task: &str) -> String {
        self.file(run, &format!("tasks/{task}/attempts/1/log")).text()
    }
}
