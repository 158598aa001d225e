//! Live progress on stderr: progress bars on a terminal, otherwise one line per change.

use std::collections::BTreeMap;
use std::io::IsTerminal;
use std::time::{Duration, Instant};

use indicatif::{MultiProgress, ProgressBar, ProgressStyle};

use quorate_wire::view::{RunView, TaskState};

use super::duration;
use super::output::{BOLD, DIM, PLAIN, counted, padded, paint};
use super::progress::{Progress, TaskNow};
use super::stdio::eprint_line;

/// Spinner refresh interval.
const TICK: Duration = Duration::from_millis(100);

/// Maximum number of task bars. More would scroll the terminal; the total bar counts the rest.
const BARS_MAX: usize = 12;

/// Renders the progress of a run.
pub struct Display {
    began: Instant,
    bars: Option<Bars>,
}

impl Display {
    /// Creates a display that uses bars if stderr is a terminal.
    pub fn new() -> Self {
        let dumb = std::env::var_os("TERM").is_some_and(|term| term == "dumb");
        let live = std::io::stderr().is_terminal() && !dumb;
        Self { began: Instant::now(), bars: live.then(Bars::new) }
    }

    /// Creates a display without bars, for use while logs are printed to the same terminal.
    pub fn of_lines() -> Self {
        Self { began: Instant::now(), bars: None }
    }

    /// Prints a task's change of state, unless its bar already shows it.
    pub(crate) fn print_change(&self, task: &TaskNow, progress: &Progress) {
        if self.bars.is_none() || task.state != TaskState::Running {
            self.note(&line(task, progress.id_width));
        }
    }

    /// Updates the bars.
    pub(crate) fn show(&mut self, progress: &Progress) {
        if let Some(bars) = &mut self.bars {
            bars.show(progress);
        }
    }

    /// Prints a timestamped line above the bars.
    pub fn note(&self, text: &str) {
        let at = self.began.elapsed().as_millis();
        let line =
            format!("{DIM}{:>6}{PLAIN}  {text}", format!("{}.{}s", at / 1_000, at % 1_000 / 100));
        match &self.bars {
            Some(bars) => bars.all.suspend(|| eprint_line(format_args!("{line}"))),
            None => eprint_line(format_args!("{line}")),
        }
    }

    /// Removes the bars. Printed lines remain.
    pub fn clear(&mut self) {
        if let Some(bars) = self.bars.take() {
            bars.clear();
        }
    }
}

impl Drop for Display {
    fn drop(&mut self) {
        self.clear();
    }
}

fn line(task: &TaskNow, width: usize) -> String {
    let (mark, paint) = (task.mark(), paint(task.state.text()));
    format!("{paint}{mark}{PLAIN} {}  {paint}{}{PLAIN}", padded(&task.id, width), task.sentence())
}

struct Bars {
    all: MultiProgress,
    total: ProgressBar,
    running: BTreeMap<String, ProgressBar>,
}

impl Bars {
    fn new() -> Self {
        let all = MultiProgress::new();
        let total = all.add(ProgressBar::new(0));
        total.set_style(style("{bar:24} {pos}/{len} tasks  {msg}  {elapsed}"));
        Self { all, total, running: BTreeMap::new() }
    }

    fn show(&mut self, progress: &Progress) {
        let (shown, width) = (progress.running().take(BARS_MAX), progress.id_width);
        let shown: Vec<_> = shown.collect();
        self.running.retain(|id, bar| {
            let stays = shown.iter().any(|task| &task.id == id);
            if !stays {
                bar.finish_and_clear();
            }
            stays
        });
        for task in shown {
            let (all, total) = (&self.all, &self.total);
            let bar = self
                .running
                .entry(task.id.clone())
                .or_insert_with(|| spinner(all, total, task, width));
            bar.set_message(task.sentence());
        }
        let counts = progress.counts();
        let is_first = self.total.length() == Some(0);
        self.total.set_length(counts.all as u64);
        if is_first && counts.all > 0 {
            // Start ticking only once there is something to count.
            self.total.enable_steady_tick(TICK);
        }
        self.total.set_position(counts.ended as u64);
        self.total.set_message(format!("{BOLD}{} running{PLAIN}", counts.running));
    }

    fn clear(self) {
        for bar in self.running.values() {
            bar.finish_and_clear();
        }
        self.total.finish_and_clear();
        // Failing to clear the terminal is harmless.
        let _ = self.all.clear();
    }
}

fn spinner(all: &MultiProgress, total: &ProgressBar, task: &TaskNow, width: usize) -> ProgressBar {
    // Backdate the bar, because the task may have started before we began to watch.
    let bar = ProgressBar::new_spinner()
        .with_style(style("{spinner} {prefix}  {msg}  {elapsed}"))
        .with_prefix(padded(&task.id, width))
        .with_message(task.sentence())
        .with_elapsed(Duration::from_millis(task.took_ms.unwrap_or(0)));
    let bar = all.insert_before(total, bar);
    bar.enable_steady_tick(TICK);
    bar
}

fn style(template: &str) -> ProgressStyle {
    ProgressStyle::with_template(template)
        .expect("the template is a constant")
        .progress_chars("━━─")
}

/// Summarizes a finished run in one line.
pub fn summary(run: &RunView) -> String {
    let state = run.state.text();
    let took = run.duration_ms.map(duration::show).unwrap_or_default();
    let (well, total) = (run.tasks.succeeded, run.tasks.total);
    let tasks = match (well, total) {
        (well, total) if well == total => counted(total, "task"),
        (well, total) => format!("{well} of {} succeeded", counted(total, "task")),
    };
    format!(
        "{BOLD}{}{PLAIN} {}{}{PLAIN} in {took}, {tasks}  {DIM}run {}{PLAIN}",
        run.workflow,
        paint(state),
        state.replace('_', " "),
        run.id,
    )
}
