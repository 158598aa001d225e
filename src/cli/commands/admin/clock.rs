//! `cluster reset-clock`: recovers from a wrong time that the cluster has accepted.

use quorate_client::Client;
use quorate_model::DurationMs;
use quorate_wire::time::Span;

use crate::render::stdio::eprint_line;
use crate::session::confirm::confirm;
use crate::session::options::Global;

/// Sets the log's time back to the voters' clocks, after a confirmation.
pub(super) async fn reset(global: &Global, client: &Client) -> anyhow::Result<()> {
    if let Some(ahead) = client.cluster().await?.log_ahead_ms {
        let question = format!(
            "set the log's time back by {}? scheduled times that have run early will run again",
            rounded(ahead)
        );
        confirm(global, &question)?;
    }
    let reset = client.reset_clock().await?;
    if reset.set_back_ms == 0 {
        eprint_line("the log's time is not ahead of the clocks; nothing changed");
    } else {
        let (by, to) = (rounded(reset.set_back_ms), reset.log_time);
        eprint_line(format_args!("set the log's time back by {by}, to {to}"));
    }
    Ok(())
}

/// A clock difference, to the second once it is longer than that.
pub(super) fn rounded(ms: u64) -> Span {
    Span(DurationMs(if ms < 1_000 { ms } else { ms.saturating_add(500) / 1_000 * 1_000 }))
}
