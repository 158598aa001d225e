//! Checks the TLS certificates of notification channels, and alerts before they expire, while
//! alerts can still be delivered.

use std::sync::Arc;
use std::time::Duration;

use quorate_api::time::Time;
use quorate_model::command::RaiseAlert;
use quorate_model::format::Since;
use quorate_model::{
    AlertKind, Command, DurationMs, IdempotencyKey, Name, Request, SettingKind, Settings, UnixMs,
};
use quorate_raft::Node;
use tokio::time::Instant;
use tokio_util::sync::CancellationToken;
use tracing::debug;

use super::DEADLINE;
use crate::notifier::{Destination, Notifier};

/// How long before expiry the alert is raised. Automatic renewal happens earlier than this.
const WARN_BEFORE: DurationMs = DurationMs(14 * DAY_MS);

const DAY_MS: u64 = 24 * 3_600_000;

/// The interval between certificate checks while the channels are unchanged.
const CHECK_EVERY: Duration = Duration::from_secs(12 * 3_600);

/// The interval between checks for changed channels.
const CHANNELS_EVERY: Duration = Duration::from_secs(5);

/// Checks all channels periodically and whenever one changes, until the term ends.
pub(super) async fn run(node: Node, notifier: Arc<Notifier>, term: u64, stop: CancellationToken) {
    let (mut known, mut checked_at) = (Settings::default(), Instant::now());
    loop {
        let channels = node.with_state(|state| state.settings(SettingKind::Channel));
        if channels != known || checked_at.elapsed() >= CHECK_EVERY {
            for name in channels.keys() {
                tokio::select! {
                    () = stop.cancelled() => return,
                    () = check_channel(&node, &notifier, term, name) => {}
                }
            }
            (known, checked_at) = (channels, Instant::now());
        }
        tokio::select! {
            () = stop.cancelled() => return,
            () = tokio::time::sleep(CHANNELS_EVERY) => {}
        }
    }
}

async fn check_channel(node: &Node, notifier: &Notifier, term: u64, channel: &Name) {
    let Some(to) = node.with_state(|state| Destination::find(state, channel)) else { return };
    let now = node.log_time();
    let end = match notifier.certificate_expiry(&to, now.after(WARN_BEFORE)).await {
        Ok(Some(end)) => end,
        Ok(None) => return,
        // The next delivery to this channel reports the error.
        Err(reason) => return debug!(%channel, %reason, "could not check a certificate"),
    };
    let request = expiry_alert(node.id(), channel, now, end);
    if let Err(error) = node.propose_as(term, &[request], DEADLINE).await {
        debug!(%error, "could not raise a certificate expiry alert");
    }
}

/// Builds the alert. Its idempotency key limits it to one per day, across leaders.
fn expiry_alert(node: u64, channel: &Name, now: UnixMs, end: UnixMs) -> Request {
    let key = format!("alert-certificate-{channel}-{end}-{}", now.0 / DAY_MS);
    let detail = format!(
        "the certificate of channel {channel} expires at {}; alerts cannot be delivered after that",
        Time(end)
    );
    let namespace = Since(channel.namespace());
    let raise = RaiseAlert {
        kind: AlertKind::Certificate,
        node,
        detail,
        namespace,
        about: Default::default(),
    };
    Request {
        key: Some(IdempotencyKey { key, request_hash: 0 }),
        ..Command::RaiseAlert(raise).into()
    }
}
