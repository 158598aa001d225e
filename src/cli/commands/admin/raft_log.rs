//! `log`: lists entries of the Raft log.

use std::io::{self, Write};
use std::time::Duration;

use quorate_wire::page::Page;
use quorate_wire::view::EntryView;
use serde_json::Value;

use crate::commands::runs::list;
use crate::render::local_time;
use crate::render::output::{Cell, Format, Item, OutputArgs, Table, print_list};
use crate::render::stdio::stdout;
use crate::session::connect::{self, now_ms};
use crate::session::exit::Exit;
use crate::session::options::Global;

/// The polling interval for `--follow`.
const POLL_INTERVAL: Duration = Duration::from_millis(250);

/// Characters of a command's details shown without `-o wide`, so that a row fits on one line.
const SAID_MAX: usize = 96;

/// Arguments of `quorate log`.
#[derive(Clone, Debug, clap::Args)]
pub struct LogArgs {
    /// Log index to start from [default: show the latest entries]
    #[arg(value_name = "ENTRY", value_parser = entry)]
    from: Option<u64>,
    /// Maximum number of entries to show
    #[arg(short = 'n', long, default_value_t = 20, value_parser = list::limit)]
    limit: usize,
    /// Stream new entries as they are committed
    #[arg(short, long)]
    follow: bool,
    #[command(flatten)]
    output: OutputArgs,
}

/// Parses a log index: `4711`, or `@4711` as other commands print it.
pub fn entry(text: &str) -> Result<u64, String> {
    let number = text.strip_prefix('@').unwrap_or(text).parse();
    number.map_err(|_| format!("invalid log index {text:?}; expected a number such as 4711"))
}

/// Prints log entries.
///
/// # Errors
///
/// Fails if the node no longer retains the entries or stdout cannot be written.
pub(crate) async fn log(global: &Global, args: LogArgs) -> anyhow::Result<Exit> {
    let client = connect::cluster_client(global).await?;
    let LogArgs { mut from, limit, follow, mut output } = args;
    loop {
        let page = client.entries(from, limit).await?;
        let mut out = stdout();
        print(&mut out, &output, &page)?;
        out.flush()?;
        if !follow {
            return Ok(Exit::Done);
        }
        if let Some(last) = page.items.last() {
            from = Some(last.index + 1);
            output.no_headers = true;
        }
        if page.items.len() < limit {
            tokio::time::sleep(POLL_INTERVAL).await;
        }
    }
}

/// Prints a page of entries. The table format has one row per command.
fn print(out: &mut dyn Write, args: &OutputArgs, page: &Page<EntryView>) -> io::Result<()> {
    if !args.is_human_readable() {
        return print_list(out, args, &page.items, page, now_ms());
    }
    let all = if args.format == Format::Wide { usize::MAX } else { SAID_MAX };
    let mut table = Table::new(&["ENTRY", "TIME", "COMMAND", "DETAILS"], !args.no_headers);
    for entry in &page.items {
        let at = entry.at.map(local_time::precise).unwrap_or_default();
        let row = |name: &str, says: String| {
            let says: String = says.chars().take(all).collect();
            vec![format!("@{}", entry.index).into(), at.clone().into(), name.into(), says.into()]
        };
        if entry.commands.is_empty() {
            table.push(row(
                "",
                format!(
                    "new leader or membership change (term {}, node {})",
                    entry.term, entry.leader
                ),
            ));
        }
        for command in &entry.commands {
            let (name, says) = command.as_object().and_then(|map| map.iter().next()).map_or_else(
                || (String::new(), command.to_string()),
                |(name, says)| (name.clone(), brief(says)),
            );
            table.push(row(&name, says));
        }
    }
    table.print(out)
}

/// Formats a command's non-empty fields, longest last.
fn brief(says: &Value) -> String {
    let Some(fields) = says.as_object() else { return says.to_string() };
    let message = fields.iter().filter(|(_, value)| {
        let is_empty = value.as_object().is_some_and(serde_json::Map::is_empty)
            || value.as_array().is_some_and(Vec::is_empty);
        !value.is_null() && !is_empty && value.as_str() != Some("")
    });
    let message = message.map(|(name, value)| match value.as_str() {
        Some(text) => format!("{name}={text}"),
        None => format!("{name}={value}"),
    });
    let mut message: Vec<String> = message.collect();
    message.sort_by_key(String::len);
    message.join(" ")
}

impl Item for EntryView {
    const KIND: &'static str = "entry";
    const HEADINGS: &'static [&'static str] = &["ENTRY", "TERM", "COMMANDS"];
    const WIDE: usize = 0;

    fn id(&self) -> String {
        self.index.to_string()
    }

    fn cells(&self, _: u64) -> Vec<Cell> {
        vec![self.id().into(), self.term.to_string().into(), self.commands.len().to_string().into()]
    }
}
