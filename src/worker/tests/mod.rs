//! Tests of a whole worker, with a real keeper process, against a fake leader.
//!
//! The keeper is this test binary, started again to run the pseudo-test [`keeper_subprocess`]. A
//! worker that a test can kill is started the same way.

mod attempts;
mod cost;
mod environment;
mod fixture;
mod grace;
mod jobs;
mod keeper;
mod lasting;
mod lease;
mod leftovers;
mod limits;
mod node;
mod orders;
mod processes;
mod project;
mod results;
mod shutdown;
mod warm;

/// Not a test: the entry point of a keeper process.
#[test]
#[ignore = "subprocess"]
fn keeper_subprocess() {
    if let Some(dir) = fixture::argument_after("--dir") {
        quorate_runtime::logging::init("warn");
        let containment = fixture::argument_after("--containment").unwrap();
        let is_lasting = std::env::args().any(|argument| argument == "--lasting");
        // Many tests leave processes behind, and should not wait long for them.
        let grace = fixture::argument_after("--grace").map_or(50, |grace| grace.parse().unwrap());
        let (containment, grace) = (containment.parse().unwrap(), quorate_model::DurationMs(grace));
        let _ = super::keeper::run_with_grace(
            dir.as_ref(),
            containment,
            is_lasting,
            grace,
            crate::attempt::collect,
        );
    }
}

/// Not a test: the entry point of a worker process that tests can kill.
#[test]
#[ignore = "subprocess"]
fn worker_subprocess() {
    if let Some(dir) = fixture::argument_after("--worker") {
        let containment = fixture::argument_after("--contain").unwrap();
        processes::run_worker(dir.as_ref(), containment.parse().unwrap());
    }
}

/// Not a test: the entry point of `quorate task python`.
#[test]
#[ignore = "subprocess"]
fn task_subprocess() {
    if fixture::argument_after("--task").is_some() {
        let spec = fixture::argument_after("python").unwrap();
        assert_eq!(super::run_child("python", spec.as_ref()), std::process::ExitCode::SUCCESS);
    }
}

/// Not a test: the entry point of a keeper with a different protocol version.
#[test]
#[ignore = "subprocess"]
fn strange_keeper_subprocess() {
    if let Some(dir) = fixture::argument_after("--strange") {
        lasting::run_incompatible_keeper(dir.as_ref());
    }
}
