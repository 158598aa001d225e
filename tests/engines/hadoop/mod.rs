//! Hadoop's neighbours. Flink, Hive and the KDC are real, and the `yarn` command is a stand-in.

mod flink;
mod hive;
mod kdc;
mod yarn;

use std::fs;
use std::path::Path;
use std::process::{Command, Stdio};

pub(crate) use kdc::Kdc;

use crate::harness::Rig;
use crate::user::Running;

/// Starts a server whose output goes to a file.
fn daemon(command: &mut Command, log: &Path) -> Running {
    let log = fs::File::create(log).unwrap();
    command.stdin(Stdio::null()).stdout(log.try_clone().unwrap()).stderr(log);
    Running { child: command.spawn().unwrap(), streams: None }
}

fn free_port() -> u16 {
    quorate_test_support::ports::reserve(std::net::Ipv4Addr::LOCALHOST).port()
}

/// Waits until a run has finished, checks its state, and returns the log of its task `job`.
#[track_caller]
fn await_end(rig: &Rig, run: &str, state: &str) -> String {
    let (found, log) = (rig.finished(run), rig.logs(run, "job"));
    assert_eq!(found["state"], state, "{}\n{log}", rig.why(run));
    log
}

#[track_caller]
fn assert_contains(text: &str, part: &str) {
    assert!(text.contains(part), "no {part:?} in:\n{text}");
}
