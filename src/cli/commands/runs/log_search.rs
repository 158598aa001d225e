//! `logs --workflow --grep`: searches the logs of a workflow's runs.

use std::io::{self, IsTerminal as _, Write as _};

use quorate_client::{Client, LogSearch};
use quorate_model::Name;
use quorate_runtime::escape;
use quorate_spec::Warning;
use quorate_wire::time::TimeRange;
use quorate_wire::view::{LogGap, LogMatch};

use crate::render::local_time;
use crate::render::output::counted;
use crate::render::stdio::{eprint_line, eprint_warning};
use crate::session::exit::{Exit, Failure};

const RUNS_DEFAULT: u32 = 50;

/// The flags of `quorate logs` that search.
#[derive(Clone, Debug, Default, clap::Args)]
#[group(conflicts_with_all = ["run", "follow", "tail", "since", "prefix", "attempt", "previous"])]
pub(super) struct SearchArgs {
    /// Search the logs of this workflow's newest runs
    #[arg(short = 'W', long, value_name = "NAME", requires = "grep", value_parser = Name::parse_full)]
    pub(super) workflow: Option<Name>,
    /// Literal text to search for
    #[arg(long, value_name = "TEXT", requires = "workflow", allow_hyphen_values = true)]
    grep: Option<String>,
    /// Ignore case when searching
    #[arg(short, long)]
    ignore_case: bool,
    /// Search only this task
    #[arg(long = "task", value_name = "TASK")]
    searched_task: Option<String>,
    /// Earliest logical date to search, such as 2026-11-01
    #[arg(long, value_name = "TIME")]
    from: Option<String>,
    /// Latest logical date to search; a date includes the whole day
    #[arg(long, value_name = "TIME")]
    to: Option<String>,
    /// Number of runs to search, up to 1000 [default: 50]
    #[arg(long, value_name = "N", value_parser = clap::value_parser!(u32).range(1..=1000))]
    runs: Option<u32>,
}

/// The form of an output line.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Style {
    Plain,
    WithTimestamp,
    Json,
}

/// Prints the matching lines. As with `grep`, the exit code is 1 if there are none.
pub(super) async fn search(
    client: &Client,
    workflow: &Name,
    args: &SearchArgs,
    style: Style,
) -> anyhow::Result<Exit> {
    let range = TimeRange::parse(args.from.as_deref(), args.to.as_deref(), local_time::zone())
        .map_err(|error| Failure::new(Exit::Usage, error.to_string()))?;
    let mut search = LogSearch {
        text: args.grep.clone().unwrap_or_default(),
        ignore_case: args.ignore_case,
        task: args.searched_task.clone(),
        logical_after: range.start,
        logical_before: range.end,
        ..LogSearch::default()
    };
    let zone = client.workflow(workflow.as_str()).await.ok().map(|it| it.timezone);
    let (wanted, mut runs, mut lines) = (args.runs.unwrap_or(RUNS_DEFAULT), 0, 0);
    loop {
        search.limit = Some(wanted - runs);
        let page = client.search_logs(workflow, &search).await?;
        page.items.iter().try_for_each(|found| print(found, zone.as_deref(), style))?;
        for LogGap { run, reason } in &page.incomplete {
            eprint_warning(
                Warning::IncompleteSearch,
                format_args!("run {run} was not searched completely: {reason}"),
            );
        }
        (runs, lines) = (runs + page.runs, lines + page.items.len());
        search.page_token = page.next_page_token;
        if search.page_token.is_none() || runs >= wanted {
            break;
        }
    }
    let (found, searched) = (counted(lines, "line"), counted(runs as usize, "run"));
    eprint_line(format_args!("found {found} in {searched} of {workflow}"));
    if search.page_token.is_some() {
        eprint_line(format_args!("hint: to search older runs, use --runs, or --from and --to"));
    }
    Ok(if lines == 0 { Exit::Error } else { Exit::Done })
}

fn print(found: &LogMatch, zone: Option<&str>, style: Style) -> io::Result<()> {
    let LogMatch { run, logical_time, task, attempt, ts, line, .. } = found;
    let place = format!("{} {run} {task} #{attempt}", local_time::logical(*logical_time, zone));
    let text = match style {
        Style::Plain => format!("{place} | {line}"),
        Style::WithTimestamp => format!("{place} | {ts} {line}"),
        Style::Json => serde_json::to_string(found)?,
    };
    let mut out = io::stdout().lock();
    if !out.is_terminal() {
        return writeln!(out, "{text}");
    }
    writeln!(out, "{}", escape::line(&anstream::adapter::strip_str(&text).to_string()))
}
