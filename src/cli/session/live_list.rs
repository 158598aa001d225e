//! Prints a list once, or again after every change.

use std::collections::BTreeMap;
use std::io::{IsTerminal as _, Write as _};
use std::time::Duration;

use futures_util::{FutureExt as _, StreamExt as _};
use quorate_client::{Client, Error, Watch};
use quorate_wire::page::{PAGE_LIMIT_MAX, Page};
use serde::Serialize;
use serde_json::Value;

use super::connect::now_ms;
use super::exit::Exit;
use crate::render::output::{Item, OutputArgs, print_list};
use crate::render::stdio::{eprint_line, stdout};

/// Changes arrive in bursts. Those within this window cause a single refresh.
const BURST: Duration = Duration::from_millis(200);

/// Moves the cursor to the top left and clears the screen.
const CLEAR: &str = "\x1b[H\x1b[J";

/// Prints a list.
///
/// # Errors
///
/// If the cluster is unreachable, or stdout cannot be written.
pub(crate) async fn print<T: Item + Serialize>(
    output: &OutputArgs,
    look: impl AsyncFnOnce() -> Result<Page<T>, Error>,
) -> anyhow::Result<Exit> {
    let (mut out, page) = (stdout(), look().await?);
    print_list(&mut out, output, &page.items, &page, now_ms())?;
    out.flush()?;
    if page.next_page_token.is_some() {
        eprint_line(format_args!("more results exist; raise --limit (at most {PAGE_LIMIT_MAX})"));
    }
    Ok(Exit::Done)
}

/// Prints a list until interrupted. A terminal gets the whole list after each change; a pipe gets
/// only new and changed rows.
///
/// # Errors
///
/// If the cluster stays unreachable, or stdout cannot be written.
pub(crate) async fn watch<T: Item + Serialize>(
    client: &Client,
    output: &OutputArgs,
    mut look: impl AsyncFnMut() -> Result<Page<T>, Error>,
) -> anyhow::Result<Exit> {
    let is_screen = std::io::stdout().is_terminal() && output.is_human_readable();
    let mut output = output.clone();
    let mut seen = BTreeMap::new();
    // Subscribe before the first read, so that no change is missed.
    let mut changes = client.changes(Watch::default());
    loop {
        let mut page = look().await?;
        let mut out = stdout();
        if is_screen {
            // `out` lets no cursor movement through.
            write!(std::io::stdout(), "{CLEAR}")?;
        } else {
            page.items = changed_items(&mut seen, page.items)?;
        }
        if is_screen || !page.items.is_empty() {
            print_list(&mut out, &output, &page.items, &page, now_ms())?;
            output.no_headers = !is_screen;
        }
        out.flush()?;
        match changes.next().await {
            Some(change) => drop(change?),
            None => return Ok(Exit::Done),
        }
        tokio::time::sleep(BURST).await;
        while let Some(Some(change)) = changes.next().now_or_never() {
            change?;
        }
    }
}

/// Returns the items that are new or changed since the last call.
fn changed_items<T: Item + Serialize>(
    seen: &mut BTreeMap<String, Value>,
    items: Vec<T>,
) -> serde_json::Result<Vec<T>> {
    let mut now = BTreeMap::new();
    let mut news = Vec::new();
    for item in items {
        let (id, value) = (item.id(), serde_json::to_value(&item)?);
        if seen.get(&id) != Some(&value) {
            news.push(item);
        }
        now.insert(id, value);
    }
    *seen = now;
    Ok(news)
}
