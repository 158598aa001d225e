//! `cluster reset-clock`: recovers from a wrong time that the cluster has accepted.

use quorate_client::Client;
use quorate_wire::view::rounded_span as rounded;

use crate::render::stdio::eprint_line;
use crate::session::confirm::confirm;
use crate::session::options::Global;

/// Sets the log's time back to the voters' clocks, after a confirmation.
pub(super) async fn reset(global: &Global, client: &Client, force: bool) -> anyhow::Result<()> {
    let Some(ahead) = client.cluster().await?.log_ahead_ms.map(rounded) else {
        eprint_line("no quorum of clocks is behind the log's time; nothing changed");
        return Ok(());
    };
    let question = format!(
        "set the log's time back by {ahead}? scheduled times that ran early will run again"
    );
    confirm(global, &question)?;
    client.reset_clock(force).await?;
    eprint_line(format_args!("set the log's time back by {ahead}"));
    Ok(())
}
