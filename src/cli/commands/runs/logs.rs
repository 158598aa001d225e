//! `logs`: prints or follows the logs of one task or a whole run.

use std::collections::BTreeSet;
use std::io::{self, BufWriter, IsTerminal as _, Write};
use std::pin::Pin;
use std::time::{Duration, Instant};

use futures_util::stream::{self, SelectAll};
use futures_util::{Stream, StreamExt as _};
use quorate_client::{Client, Error, LogQuery};
use quorate_model::RunId;
use quorate_runtime::escape;
use quorate_wire::view::{LogLine, LogStream, RunView, TaskView};
use serde::Serialize;

use super::log_search::{self, SearchArgs, Style};
use crate::render::output::{DIM, PLAIN, Paint, YELLOW, print_line};
use crate::render::stdio::{eprint_line, eprint_note, has_colours};
use crate::session::connect;
use crate::session::exit::{Exit, Failure};
use crate::session::options::Global;

/// How long a poll waits for the run to change before checking for new attempts anyway.
const LOOK_WAIT: Duration = Duration::from_secs(10);

/// The same wait when the run has child runs, whose new attempts do not change the parent.
const LOOK_WAIT_INSIDE: Duration = Duration::from_millis(500);

/// The pause after a poll, as a multiple of the poll's duration. Polling the largest runs takes a
/// second.
const POLL_BACKOFF: u32 = 4;

/// Arguments of `quorate logs`.
#[derive(Clone, Debug, Default, clap::Args)]
pub struct LogsArgs {
    /// Run ID, a unique part of the ID, or @last
    #[arg(required_unless_present_any = ["workflow", "grep"])]
    run: Option<String>,
    /// Task to show [default: all tasks]
    task: Option<String>,
    /// Stream logs until the run finishes
    #[arg(short, long)]
    follow: bool,
    /// Start with the last LINES lines of each log
    #[arg(long, value_name = "LINES")]
    tail: Option<u64>,
    /// Show only lines newer than a duration, such as 5m, or a timestamp
    #[arg(long, value_name = "DURATION|TIME")]
    since: Option<String>,
    /// Prefix each line with its timestamp
    #[arg(long)]
    timestamps: bool,
    /// Prefix each line with its task; always on when showing several tasks
    #[arg(long)]
    prefix: bool,
    /// Attempt number, starting at 1 [default: the latest attempt]
    #[arg(long, value_name = "N", requires = "task")]
    attempt: Option<u32>,
    /// Show the attempt before the latest one
    #[arg(long, requires = "task", conflicts_with = "attempt")]
    previous: bool,
    #[command(flatten)]
    search: SearchArgs,
    /// Output format
    #[arg(short = 'o', long = "output", value_name = "FORMAT", value_enum, default_value_t)]
    format: LogFormat,
}

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, clap::ValueEnum)]
enum LogFormat {
    /// Plain log lines
    #[default]
    Text,
    /// One JSON object per line, with task, timestamp and stream
    #[value(alias = "jsonl")]
    Json,
}

/// A log line in JSON output.
#[derive(Debug, Serialize)]
struct JsonLine<'a> {
    task: &'a str,
    #[serde(flatten)]
    line: &'a LogLine,
}

/// Prints task logs.
///
/// # Errors
///
/// Fails if the run, task or attempt does not exist, its worker is unreachable, or stdout cannot be
/// written.
pub(crate) async fn logs(global: &Global, args: LogsArgs) -> anyhow::Result<Exit> {
    let client = connect::client(global).await?;
    if let Some(workflow) = &args.search.workflow {
        let style = match args.format {
            LogFormat::Json => Style::Json,
            LogFormat::Text if args.timestamps => Style::WithTimestamp,
            LogFormat::Text => Style::Plain,
        };
        return log_search::search(&client, workflow, &args.search, style).await;
    }
    let id = connect::find_run(&client, args.run.as_deref().unwrap_or_default()).await?;
    let mut printer = Printer::to_stdout(&args);
    let reader = if args.follow { connect::with_follow_timeout(&client) } else { client.clone() };
    let mut logs = Logs::new(reader, &args);
    let run = client.run(id).await?;
    logs.open_new_logs(&run).await?;
    printer.prefix |= logs.is_divided;
    if logs.seen.is_empty() && !args.follow {
        return Err(nothing_yet(&run, &args).into());
    }
    if args.follow {
        follow(&mut logs, run, &mut printer).await?;
    } else {
        while let Some((task, line)) = logs.next().await {
            printer.print(&task, &line)?;
        }
    }
    printer.finish()?;
    match logs.missing {
        Some((task, error)) => Err(anyhow::Error::from(error).context(missing(&task))),
        None => Ok(Exit::Done),
    }
}

/// Streams the task logs of a run until the run finishes.
///
/// # Errors
///
/// Fails if the run does not exist, the cluster stays unreachable, or stdout cannot be written.
pub async fn follow_run(client: &Client, id: RunId) -> anyhow::Result<RunView> {
    print_run(client, id, Printer::to_stdout).await
}

/// Like [`follow_run`], for a command whose standard output is for programs.
pub(super) async fn follow_run_on_stderr(client: &Client, id: RunId) -> anyhow::Result<RunView> {
    let is_terminal = io::stderr().is_terminal();
    let printer =
        |args: &_| Printer { is_terminal, ..Printer::new(args, BufWriter::new(io::stderr())) };
    print_run(client, id, printer).await
}

async fn print_run<W: Write>(
    client: &Client,
    id: RunId,
    printer: impl FnOnce(&LogsArgs) -> Printer<W>,
) -> anyhow::Result<RunView> {
    let args = LogsArgs { follow: true, ..LogsArgs::default() };
    let mut logs = Logs::new(connect::with_follow_timeout(client), &args);
    let mut printer = printer(&args);
    let run = follow(&mut logs, client.run(id).await?, &mut printer).await?;
    printer.finish()?;
    if let Some((task, error)) = logs.missing {
        eprint_line(format_args!("{}: {error}", missing(&task)));
    }
    Ok(run)
}

fn missing(task: &str) -> String {
    format!("could not read the log of task {task}")
}

fn nothing_yet(run: &RunView, args: &LogsArgs) -> Failure {
    let (id, is_over) = (run.id, run.state.is_final());
    let message = match (&args.task, args.attempt) {
        (Some(task), Some(attempt)) => format!("task {task} has no attempt #{attempt}"),
        (Some(task), None) if args.previous => format!("task {task} has no previous attempt"),
        (Some(task), None) if is_over => {
            format!("task {task} never started, and its run has finished")
        }
        (Some(task), None) => format!("task {task} has not started yet"),
        (None, _) if is_over => "the run finished without starting any task".to_owned(),
        (None, _) => "no task has started yet".to_owned(),
    };
    let hint = match &args.task {
        Some(task) if is_over => format!("to see why: quorate why {id}/{task}"),
        None if is_over => format!("to see why: quorate why {id}"),
        Some(_) | None => format!("add -f to wait for logs, or run: quorate ls tasks {id}"),
    };
    Failure::new(Exit::NotFound, message).hint(hint)
}

async fn follow(
    logs: &mut Logs,
    mut run: RunView,
    printer: &mut Printer<impl Write>,
) -> anyhow::Result<RunView> {
    loop {
        let started_at = Instant::now();
        logs.open_new_logs(&run).await?;
        if run.state.is_final() {
            // The run has finished, so the remaining streams end on their own.
            while let Some((task, line)) = logs.next().await {
                printer.print(&task, &line)?;
            }
            return Ok(run);
        }
        let client = logs.client.clone();
        let wait = if logs.is_nested { LOOK_WAIT_INSIDE } else { LOOK_WAIT };
        let rest = started_at.elapsed() * POLL_BACKOFF;
        let (id, index) = (run.id, run.index);
        let change = async {
            tokio::time::sleep(rest).await;
            client.run_after(id, index, wait).await
        };
        tokio::pin!(change);
        run = loop {
            tokio::select! {
                run = &mut change => break run?,
                line = logs.next(), if !logs.streams.is_empty() => {
                    if let Some((task, line)) = line {
                        printer.print(&task, &line)?;
                        printer.flush()?;
                    }
                }
            }
        };
    }
}

type Lines = Pin<Box<dyn Stream<Item = (String, Result<LogLine, Error>)> + Send>>;

/// The logs of a run, merged in arrival order.
struct Logs {
    client: Client,
    task: Option<String>,
    attempt: Option<u32>,
    /// How many of the latest attempts to skip.
    passed: usize,
    query: LogQuery,
    /// Whether a task has a child run, and so several logs. `is_nested` is set while such a task is
    /// still active.
    is_divided: bool,
    is_nested: bool,
    seen: BTreeSet<(RunId, String, u32)>,
    streams: SelectAll<Lines>,
    /// The first log that could not be read. The other logs are still printed.
    missing: Option<(String, Error)>,
}

impl Logs {
    fn new(client: Client, args: &LogsArgs) -> Self {
        let (follow, tail, since) = (args.follow, args.tail, args.since.clone());
        let query = LogQuery { follow, tail, since, ..LogQuery::default() };
        let (task, attempt, passed) = (args.task.clone(), args.attempt, args.previous.into());
        let (seen, streams, missing) = (BTreeSet::new(), SelectAll::new(), None);
        let (is_divided, is_nested) = (false, false);
        Self { client, task, attempt, passed, query, is_divided, is_nested, seen, streams, missing }
    }

    /// Opens the logs of new attempts.
    async fn open_new_logs(&mut self, run: &RunView) -> Result<(), Error> {
        let mut id = run.id;
        let tasks = match &self.task {
            Some(name) => {
                let mut task = self.client.task(id, name).await?;
                // A task reused from an earlier run has its log in that run.
                if let Some(done_by) = task.done_by {
                    id = done_by;
                    task = self.client.task(done_by, name).await?;
                }
                vec![task]
            }
            None => self.client.tasks(id).await?,
        };
        self.is_nested = false;
        let mut opened = Vec::new();
        for task in tasks {
            let attempt = self.wanted(&task);
            opened.extend(attempt.and_then(|attempt| self.open(id, "", &task, attempt)));
            let mut runs = task.runs.iter().rev().filter(|child| self.is_wanted(child.attempt));
            if let Some(child) = runs.nth(self.passed) {
                let inside = self.discover_child_runs(child.run, &task).await?;
                opened.extend(inside);
            }
        }
        if self.query.follow {
            self.streams.extend(opened);
        } else {
            // Without --follow, print the logs one task after another.
            self.streams.push(Box::pin(stream::iter(opened).flatten()));
        }
        Ok(())
    }

    /// Opens the latest logs in a task's child runs, labelled with their task paths.
    async fn discover_child_runs(
        &mut self,
        run: RunId,
        of: &TaskView,
    ) -> Result<Vec<Lines>, Error> {
        self.is_divided = true;
        let mut opened = Vec::new();
        let mut runs = vec![(run, String::new(), of.clone())];
        while let Some((run, way, of)) = runs.pop() {
            self.is_nested |= !of.state.is_final();
            for task in self.child_tasks(run, &of).await? {
                // The name of a per-item task already includes its parent's name.
                let way =
                    if task.item.is_some() { way.clone() } else { format!("{way}{}/", of.id) };
                let latest = task.attempts.last().map(|attempt| attempt.attempt);
                opened.extend(latest.and_then(|attempt| self.open(run, &way, &task, attempt)));
                if let Some(child) = task.runs.last() {
                    runs.push((child.run, way, task));
                }
            }
        }
        Ok(opened)
    }

    /// Lists the tasks of a child run. A run that cannot be found must not hide the other logs.
    async fn child_tasks(&mut self, run: RunId, of: &TaskView) -> Result<Vec<TaskView>, Error> {
        match self.client.tasks(run).await {
            Err(error) if error.status() == Some(404) && of.kind == "workflow" => {
                if self.seen.insert((run, String::new(), 0)) {
                    eprint_note(format_args!(
                        "task {} started run {run}, which was deleted or which you may not \
                             read; ask the owner of its workflow",
                        of.id
                    ));
                }
                Ok(Vec::new())
            }
            tasks => tasks,
        }
    }

    fn is_wanted(&self, attempt: u32) -> bool {
        self.attempt.is_none_or(|wanted| wanted == attempt)
    }

    fn wanted(&self, task: &TaskView) -> Option<u32> {
        let tries = task.attempts.iter().rev().map(|attempt| attempt.attempt);
        tries.filter(|&attempt| self.is_wanted(attempt)).nth(self.passed)
    }

    fn open(&mut self, run: RunId, way: &str, task: &TaskView, attempt: u32) -> Option<Lines> {
        let id = task.id.to_string();
        if !self.seen.insert((run, id.clone(), attempt)) {
            return None;
        }
        let lines = self.client.log(run, &id, attempt, self.query.clone());
        let name = format!("{way}{id}");
        Some(Box::pin(lines.map(move |line| (name.clone(), line))))
    }

    /// Returns the next line of any log, or `None` if all open logs have ended.
    async fn next(&mut self) -> Option<(String, LogLine)> {
        loop {
            match self.streams.next().await? {
                (task, Ok(line)) => return Some((task, line)),
                (task, Err(error)) if self.missing.is_none() => self.missing = Some((task, error)),
                (task, Err(error)) => eprint_line(format_args!("{}: {error}", missing(&task))),
            }
        }
    }
}

/// Writes whole or partial log lines with their prefixes.
struct Printer<W> {
    out: W,
    format: LogFormat,
    timestamps: bool,
    prefix: bool,
    /// The task and stream of the current unterminated line.
    open: Option<(String, LogStream)>,
    /// A carriage return has moved the cursor in front of the prefix of that line.
    is_rewound: bool,
    /// Whether `out` is a terminal. Anything else gets a task's exact output.
    is_terminal: bool,
    has_colours: bool,
}

impl Printer<BufWriter<io::Stdout>> {
    fn to_stdout(args: &LogsArgs) -> Self {
        let (is_terminal, has_colours) = (io::stdout().is_terminal(), has_colours());
        Self { is_terminal, has_colours, ..Self::new(args, BufWriter::new(io::stdout())) }
    }
}

impl<W: Write> Printer<W> {
    fn new(args: &LogsArgs, out: W) -> Self {
        Self {
            out,
            format: args.format,
            timestamps: args.timestamps,
            prefix: args.prefix || args.task.is_none(),
            open: None,
            is_rewound: false,
            is_terminal: false,
            has_colours: false,
        }
    }

    fn painted(&self, paint: Paint, text: &str) -> String {
        if self.has_colours { format!("{paint}{text}{PLAIN}") } else { text.to_owned() }
    }

    fn write_output(&mut self, text: &str) -> io::Result<()> {
        if !self.is_terminal {
            return self.out.write_all(text.as_bytes());
        }
        let shown = escape::task_output(text);
        if self.has_colours {
            self.out.write_all(shown.as_bytes())
        } else {
            write!(self.out, "{}", anstream::adapter::strip_str(&shown))
        }
    }

    fn print(&mut self, task: &str, line: &LogLine) -> io::Result<()> {
        if self.format == LogFormat::Json {
            let json = JsonLine { task, line };
            if !self.is_terminal {
                return print_line(&mut self.out, &json);
            }
            return writeln!(self.out, "{}", escape::line(&serde_json::to_string(&json)?));
        }
        let proceed = self.open.as_ref().is_some_and(|(open, s)| open == task && *s == line.stream);
        if !proceed {
            self.end_line()?;
            self.begin_line(task, line)?;
        }
        for text in line.line.split_inclusive('\r') {
            // A progress bar would otherwise overwrite the prefix.
            if self.is_rewound && text != "\r" {
                self.begin_line(task, line)?;
            }
            self.write_output(text)?;
            self.is_rewound = text.ends_with('\r');
        }
        if line.partial {
            self.open = Some((task.to_owned(), line.stream));
        } else {
            self.open = None;
            writeln!(self.out)?;
        }
        Ok(())
    }

    fn begin_line(&mut self, task: &str, line: &LogLine) -> io::Result<()> {
        self.is_rewound = false;
        if self.timestamps {
            let time = self.painted(DIM, &line.ts);
            write!(self.out, "{time} ")?;
        }
        match (self.prefix, line.stream) {
            (false, _) => Ok(()),
            (true, LogStream::Stdout) => write!(self.out, "{task} | "),
            (true, LogStream::Stderr) => {
                let bar = self.painted(YELLOW, "|");
                write!(self.out, "{task} {bar} ")
            }
        }
    }

    fn end_line(&mut self) -> io::Result<()> {
        if self.open.take().is_some() {
            writeln!(self.out)?;
        }
        Ok(())
    }

    fn flush(&mut self) -> io::Result<()> {
        self.out.flush()
    }

    fn finish(&mut self) -> io::Result<()> {
        self.end_line()?;
        if self.is_terminal && self.has_colours && self.format == LogFormat::Text {
            // A task may have left a style on.
            write!(self.out, "{PLAIN}")?;
        }
        self.flush()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn printed(prefix: bool, lines: &[(&str, LogStream, &str, bool)]) -> String {
        let mut printer = Printer { prefix, ..Printer::new(&LogsArgs::default(), Vec::new()) };
        for &(task, stream, line, partial) in lines {
            let (ts, line) = (String::new(), line.to_owned());
            printer.print(task, &LogLine { ts, stream, line, partial, next: 0 }).unwrap();
        }
        printer.finish().unwrap();
        anstream::adapter::strip_bytes(&printer.out).into_vec().try_into().unwrap()
    }

    #[test]
    fn pieces_of_a_line_are_put_together() {
        use LogStream::Stdout;
        let lines = [("a", Stdout, "one ", true), ("a", Stdout, "line", false)];
        assert_eq!(printed(true, &lines), "a | one line\n");
    }

    #[test]
    fn progress_is_redrawn_behind_the_prefix() {
        use LogStream::Stdout;
        let lines = [("a", Stdout, "1%\r2%\r", true), ("a", Stdout, "3%\r", false)];
        assert_eq!(printed(true, &lines), "a | 1%\ra | 2%\ra | 3%\r\n");
        assert_eq!(printed(false, &lines), "1%\r2%\r3%\r\n");
    }

    #[test]
    fn a_line_that_comes_in_between_breaks_another() {
        use LogStream::{Stderr, Stdout};
        let lines = [
            ("a", Stdout, "one ", true),
            ("a", Stderr, "oh", false),
            ("b", Stdout, "b", false),
            ("a", Stdout, "line", true),
        ];
        assert_eq!(printed(true, &lines), "a | one \na | oh\nb | b\na | line\n");
        assert_eq!(printed(false, &lines), "one \noh\nb\nline\n");
    }
}
