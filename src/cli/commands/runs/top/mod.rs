//! `top`: a live, interactive terminal view of the cluster.

mod screen;

use std::io::{self, IsTerminal as _, Write as _};
use std::time::Duration;

use console::{Key, Term};
use futures_util::TryStreamExt as _;
use quorate_client::{Attribution, Client, Error, LogQuery, RunQuery};
use quorate_model::RunId;
use quorate_runtime::escape;
use quorate_wire::view::{LogLine, RunState, TaskView};
use tokio::sync::mpsc;
use tokio::time::{Instant, MissedTickBehavior};

use crate::render::stdio::stdout;
use crate::session::connect;
use crate::session::exit::Exit;
use crate::session::options::{Global, user};
use screen::{Action, Screen};

/// The refresh interval.
const POLL_INTERVAL: Duration = Duration::from_secs(1);

/// Timeout of a request. After it, the screen shows the error and keeps refreshing.
const REQUEST_TIMEOUT: Duration = Duration::from_secs(3);

/// How many runs to fetch: more than fit on a screen.
const RUNS: usize = 200;

/// How many log lines to fetch: more than fit on a screen.
const LOG_LINES: u64 = 200;

/// Switches to the alternate screen, hides the cursor and disables line wrap. `CLOSE` undoes it.
const OPEN: &str = "\x1b[?1049h\x1b[?25l\x1b[?7l";
const CLOSE: &str = "\x1b[?7h\x1b[?25h\x1b[?1049l";

/// Arguments of `quorate top`.
#[derive(Clone, Debug, clap::Args)]
#[command(
    after_help = "Keys: Up and Down select a run or task, Enter shows a run's tasks, l shows a \
                  task's log, and Esc goes back. c cancels the run, p pauses or resumes it, w \
                  shows the queue, / filters by workflow, and q quits.\n\nWithout a terminal, the \
                  view is printed once."
)]
pub struct TopArgs {}

/// Shows the live view until the user quits.
///
/// # Errors
///
/// Fails if no node is reachable at startup or the terminal cannot be used.
pub(crate) async fn top(global: &Global, _: TopArgs) -> anyhow::Result<Exit> {
    let client = connect::client(global).await?.with_deadline(REQUEST_TIMEOUT);
    let mut screen = Screen::default();
    if !(io::stdout().is_terminal() && io::stdin().is_terminal()) {
        refresh(&client, &mut screen).await?;
        let mut out = stdout();
        screen.draw(&mut out, usize::MAX, connect::now_ms())?;
        out.flush()?;
        return Ok(Exit::Done);
    }
    let mut out = io::stdout();
    write!(out, "{OPEN}")?;
    let shown = watch(&client, &mut screen).await;
    write!(out, "{CLOSE}")?;
    out.flush()?;
    shown.map(|()| Exit::Done)
}

async fn watch(client: &Client, screen: &mut Screen) -> anyhow::Result<()> {
    let mut keys = keys();
    let mut ticks = tokio::time::interval(POLL_INTERVAL);
    ticks.set_missed_tick_behavior(MissedTickBehavior::Delay);
    // Shown until the next key press, so that a successful refresh does not erase it.
    let mut action_error = None;
    loop {
        tokio::select! {
            _ = ticks.tick() => {
                let refresh_error = error_text(refresh(client, screen).await);
                screen.error = refresh_error.or_else(|| action_error.clone());
            }
            key = keys.pressed.recv() => {
                action_error = None;
                match key.and_then(|key| screen.press(&key)) {
                    None => return Ok(()),
                    Some(Action::Nothing) => {}
                    Some(action) => {
                        action_error = error_text(act(client, action).await);
                        screen.error.clone_from(&action_error);
                        ticks.reset_immediately();
                    }
                }
                keys.next.send(())?;
            }
        }
        let mut frame = Vec::new();
        let (lines, _) = Term::stdout().size();
        screen.draw(&mut frame, usize::from(lines), connect::now_ms())?;
        screen.draw_foot(&mut frame)?;
        let mut out = anstream::stdout().lock();
        // Draw over the previous frame instead of clearing it, to avoid flicker.
        write!(out, "\x1b[H")?;
        out.write_all(&frame)?;
        write!(out, "\x1b[J")?;
        out.flush()?;
    }
}

/// A stream of key presses. The receiver must request each next key, because the terminal is in raw
/// mode while a read is pending.
struct Keys {
    pressed: mpsc::Receiver<Key>,
    next: std::sync::mpsc::Sender<()>,
}

fn keys() -> Keys {
    let (press, pressed) = mpsc::channel(1);
    let (next, proceed) = std::sync::mpsc::channel();
    std::thread::spawn(move || {
        let terminal = Term::stdout();
        while let Ok(key) = terminal.read_key_raw() {
            if press.blocking_send(key).is_err() || proceed.recv().is_err() {
                return;
            }
        }
    });
    Keys { pressed, next }
}

/// Returns the error message, if any.
fn error_text(done: Result<(), Error>) -> Option<String> {
    done.err().map(|error| error.to_string())
}

async fn refresh(client: &Client, screen: &mut Screen) -> Result<(), Error> {
    let open = vec![RunState::Running, RunState::Queued, RunState::Paused];
    let query = RunQuery { states: open, limit: RUNS, ..RunQuery::default() };
    let (cluster, workers) = (client.cluster().await?, client.workers().await?);
    let runs = client.runs(&query).await?.items;
    screen.tasks = match screen.opened() {
        Some(run) => client.tasks(run).await?,
        None => Vec::new(),
    };
    screen.log = match screen.read() {
        // A log error must not fail the whole refresh: the log may be gone with its worker.
        Some((run, task)) => {
            log(client, run, task).await.unwrap_or_else(|error| vec![error.to_string()])
        }
        None => Vec::new(),
    };
    screen.queue = if screen.shows_queue() { client.queue(RUNS).await?.items } else { Vec::new() };
    screen.update(cluster, workers, runs, Instant::now());
    Ok(())
}

/// Fetches the log tail of a task's latest attempt, without escape or control characters.
async fn log(client: &Client, run: RunId, task: &TaskView) -> Result<Vec<String>, Error> {
    let Some(latest) = task.attempts.last() else {
        return Ok(vec!["no log: the task has not run on a worker".to_owned()]);
    };
    let query = LogQuery { tail: Some(LOG_LINES), ..LogQuery::default() };
    let lines = client.log(run, task.id.as_str(), latest.attempt, query);
    let plain = |line: LogLine| {
        let text = anstream::adapter::strip_str(&line.line).to_string();
        text.replace(escape::is_unsafe, " ")
    };
    lines.map_ok(plain).try_collect().await
}

async fn act(client: &Client, action: Action) -> Result<(), Error> {
    let words = Attribution { by: user(), reason: "from quorate top".to_owned() };
    match action {
        Action::Nothing | Action::Refresh => Ok(()),
        Action::Cancel(run) => client.cancel(run, &words, None).await.map(drop),
        Action::Pause(run) => client.pause(run, &words).await.map(drop),
        Action::Resume(run) => client.resume(run, &words).await.map(drop),
    }
}
