//! Fires timers: sleeps until the state's next deadline, then advances the log's clock.

use std::time::Duration;

use quorate_model::command::AdvanceClock;
use quorate_model::{CLOCK_TICK, Command, State, UnixMs};
use quorate_raft::Node;
use tokio_util::sync::CancellationToken;

use super::propose;

/// The longest sleep, so that a wall clock correction is noticed.
const SLEEP_MAX: Duration = Duration::from_secs(5);

/// Proposes [`AdvanceClock`] whenever a timer is due, until the term ends.
pub(super) async fn run(node: Node, term: u64, stop: CancellationToken) {
    let mut applied = node.applied();
    node.compare_clocks().await;
    loop {
        applied.borrow_and_update();
        let next = node.with_state(next_entry);
        let wait = next.map_or(SLEEP_MAX, |at| wait_until(at, node.log_time()));
        if wait.is_zero() {
            let request = Command::AdvanceClock(AdvanceClock {}).into();
            propose(&node, term, &[request]).await;
            if stop.is_cancelled() {
                return;
            }
            continue;
        }
        tokio::select! {
            () = stop.cancelled() => return,
            () = tokio::time::sleep(wait.min(SLEEP_MAX)) => {}
            changed = applied.changed() => if changed.is_err() { return },
        }
    }
}

/// When the next timer is due, or the log has been idle for so long that it would seem to jump.
fn next_entry(state: &State) -> Option<UnixMs> {
    let tick = Some(state.now()).filter(|last| last.0 > 0).map(|last| last.after(CLOCK_TICK));
    state.next_deadline().into_iter().chain(tick).min()
}

fn wait_until(at: UnixMs, now: UnixMs) -> Duration {
    Duration::from_millis(at.since(now).0)
}
