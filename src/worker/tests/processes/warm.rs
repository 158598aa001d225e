//! Forked attempts, when the processes of their worker die or are stopped.

use super::*;

/// Starts a worker whose forked task has a child and a daemon, and then runs `rest`. All of them
/// ignore SIGTERM.
async fn forked(user: Option<u32>, rest: &str) -> WorkerProcess {
    let token = token();
    let script = crate::tests::warm::stubborn(&token) + rest;
    let process = WorkerProcess::start_as(user, &script, token, 2, Containment::Pidns).await;
    let depth = |pid: u32| {
        let status = fs::read_to_string(format!("/proc/{pid}/status")).unwrap();
        status.lines().find(|line| line.starts_with("NSpid")).unwrap().split('\t').count()
    };
    assert_eq!(depth(process.sleepers()[0]), depth(process.keeper()) + 2, "it started cold");
    process
}

fn tree(pid: u32) -> Vec<u32> {
    children(pid).into_iter().flat_map(tree).chain([pid]).collect()
}

async fn assert_all_end(user: Option<u32>, fault: fn(&mut WorkerProcess)) {
    let mut process = forked(user, "signal.pause()").await;
    let is_python = |pid: &u32| {
        fs::read_to_string(format!("/proc/{pid}/comm")).is_ok_and(|it| it.starts_with("python"))
    };
    let pythons = Vec::from_iter(tree(process.keeper()).into_iter().filter(is_python));
    assert_eq!(pythons.len(), 4, "the client, the warm process, the init and the script");
    fault(&mut process);
    let since = Instant::now();
    let has_python = || pythons.iter().any(|pid| is_alive(&pid.to_string()));
    until("all have ended", || !process.any_lives() && !has_python()).await;
    assert!(since.elapsed() < Duration::from_millis(LEASE.0) + MARGIN, "{:?}", since.elapsed());
}

#[tokio::test]
async fn fork_ends_with_the_lease_of_a_killed_or_stopped_agent() {
    if lacks(Need::Program("python3")) {
        return skipped();
    }
    assert_all_end(None, WorkerProcess::kill).await;
    assert_all_end(None, |process| process.signal(libc::SIGSTOP)).await;
}

#[tokio::test]
async fn fork_ends_with_the_lease_when_everything_is_stopped() {
    if lacks(Need::Program("python3")) {
        return skipped();
    }
    for user in [None, (sys::user_and_group().0 == 0).then_some(NOBODY)] {
        assert_all_end(user, |process| stop(tree(process.child.id()))).await;
    }
}

#[tokio::test]
async fn fork_ends_with_a_killed_keeper() {
    if lacks(Need::Program("python3")) {
        return skipped();
    }
    assert_all_end(None, |process| {
        stop(tree(process.child.id()));
        assert!(sys::signal_process(process.keeper(), libc::SIGKILL).unwrap());
    })
    .await;
}

#[tokio::test]
async fn next_agent_adopts_a_fork() {
    if lacks(Need::Program("python3")) {
        return skipped();
    }
    let mut process = forked(None, "child.wait()\nprint('::output a=1')").await;
    process.kill();
    let (_worker, mut line) = process.next().await;
    resume(&mut line).await;
    for pid in process.sleepers() {
        sys::signal_process(pid, libc::SIGKILL).unwrap();
    }
    let outputs = Some(Json::new(&json!({ "a": "1" })));
    assert_eq!(outcome_of_script(&mut line).await, Outcome::Succeeded { outputs });
}

/// Neither the client nor the init can act here, so only the keeper can end the attempt.
#[tokio::test]
async fn cancel_kills_a_fork_whose_helpers_are_stopped() {
    if lacks(Need::Program("python3")) {
        return skipped();
    }
    let mut process = forked(None, "signal.pause()").await;
    process.kill();
    let (_worker, mut line) = process.next().await;
    resume(&mut line).await;
    stop(children(process.keeper()).into_iter().flat_map(tree));
    line.stop(dispatch(0, 1, 11)).await;
    let outcome = tokio::time::timeout(PATIENCE, outcome_of_script(&mut line)).await;
    assert_eq!(outcome.unwrap(), Outcome::Stopped);
    assert!(!process.any_lives());
}
