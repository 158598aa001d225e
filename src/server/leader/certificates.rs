//! The leader's look at the certificates of the servers by which people are told: while they can
//! still be told.

use std::sync::Arc;
use std::time::Duration;

use quorate_api::time::Time;
use quorate_model::command::RaiseAlert;
use quorate_model::{
    AlertKind, Command, DurationMs, IdempotencyKey, Name, Request, SettingKind, Settings, UnixMs,
};
use quorate_raft::Node;
use tokio::time::Instant;
use tokio_util::sync::CancellationToken;
use tracing::debug;

use super::DEADLINE;
use crate::server::notifier::{Courier, Destination};

/// How long before its end a certificate is told of: those that renew themselves do so earlier.
const AHEAD: DurationMs = DurationMs(14 * DAY_MS);

const DAY_MS: u64 = 24 * 3_600_000;

/// Between two looks at one and the same channels.
const LOOK_EVERY: Duration = Duration::from_secs(12 * 3_600);

/// Between two looks whether there are others.
const CHANNELS_EVERY: Duration = Duration::from_secs(5);

/// Looks at every channel now and then, and at all when one was changed, until the term ends.
pub(super) async fn run(node: Node, courier: Arc<Courier>, term: u64, stop: CancellationToken) {
    let (mut known, mut looked) = (Settings::default(), Instant::now());
    loop {
        let channels = node.with_state(|state| state.settings(SettingKind::Channel));
        if channels != known || looked.elapsed() >= LOOK_EVERY {
            for name in channels.keys() {
                tokio::select! {
                    () = stop.cancelled() => return,
                    () = look(&node, &courier, term, name) => {}
                }
            }
            (known, looked) = (channels, Instant::now());
        }
        tokio::select! {
            () = stop.cancelled() => return,
            () = tokio::time::sleep(CHANNELS_EVERY) => {}
        }
    }
}

async fn look(node: &Node, courier: &Courier, term: u64, channel: &Name) {
    let Some(to) = node.with_state(|state| Destination::find(state, channel)) else { return };
    let now = node.log_time();
    let end = match courier.lapse(&to, now.after(AHEAD)).await {
        Ok(Some(end)) => end,
        Ok(None) => return,
        // Whoever is to be told by it finds that out, and says so.
        Err(reason) => return debug!(%channel, %reason, "could not check a certificate"),
    };
    let request = notice(node.id(), channel, now, end);
    if let Err(error) = node.propose_as(term, &[request], DEADLINE).await {
        debug!(%error, "could not raise a certificate expiry alert");
    }
}

/// Told once a day, whoever leads.
fn notice(node: u64, channel: &Name, now: UnixMs, end: UnixMs) -> Request {
    let key = format!("alert-certificate-{channel}-{end}-{}", now.0 / DAY_MS);
    let detail = format!(
        "the certificate of channel {channel} expires at {}; alerts cannot be delivered after that",
        Time(end)
    );
    let raise = RaiseAlert { kind: AlertKind::Certificate, node, detail };
    Request {
        key: Some(IdempotencyKey { key, request_hash: 0 }),
        asker: None,
        command: Command::RaiseAlert(raise),
    }
}
