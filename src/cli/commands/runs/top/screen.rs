//! Screen state, rendering and key handling for `top`, with no terminal or network access.

use std::io::{self, Write};

use console::Key;
use quorate_model::RunId;
use quorate_runtime::escape;
use quorate_wire::view::{
    ClusterView, QueuedView, RunState, RunView, TaskView, WorkerState, WorkerView,
};
use serde::Serialize;
use tokio::time::Instant;

use crate::render::output::{BOLD, DIM, Item, OutputArgs, PLAIN, RED, print_list};
use crate::render::rows::TaskRow;
use crate::render::worker_names::WorkerNames;

/// The maximum rows for workers. Runs get the remaining space.
const WORKERS: usize = 8;

/// Lines used by everything except run and worker rows, including the table headings.
const OTHERS: usize = 8;

/// The action requested by a key press.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Action {
    Nothing,
    /// Refresh now, because the view changed.
    Refresh,
    Cancel(RunId),
    Pause(RunId),
    Resume(RunId),
}

/// The view that receives key presses.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
enum Mode {
    /// The list of runs.
    #[default]
    Runs,
    /// The workflow filter input.
    Search,
    /// The confirmation prompt for cancelling a run.
    Cancel(RunId),
    /// The tasks of a run.
    Tasks(RunId),
    /// The log of the selected task.
    Log(RunId),
    /// The tasks waiting for a worker or a pool.
    Queue,
}

/// The state of the screen.
#[derive(Debug, Default)]
pub(super) struct Screen {
    cluster: Option<ClusterView>,
    workers: Vec<WorkerView>,
    names: WorkerNames,
    runs: Vec<RunView>,
    /// The tasks of the opened run.
    pub(super) tasks: Vec<TaskView>,
    /// The index of the selected task.
    task: usize,
    /// The selected task's log tail, while the log view is open.
    pub(super) log: Vec<String>,
    /// The queued tasks, while the queue view is open.
    pub(super) queue: Vec<QueuedView>,
    /// The error of the last refresh or action.
    pub(super) error: Option<String>,
    mode: Mode,
    /// Show only workflows whose name contains this string.
    search: String,
    /// The selected run, tracked by id because the list changes.
    chosen: Option<RunId>,
    /// The time and commit index of the last refresh, used to compute `pace` in entries per second.
    paced: Option<(Instant, u64)>,
    pace: u64,
}

impl Screen {
    /// Updates the screen with freshly fetched data.
    pub(super) fn update(
        &mut self,
        cluster: ClusterView,
        workers: Vec<WorkerView>,
        runs: Vec<RunView>,
        now: Instant,
    ) {
        let entries = cluster.committed_index;
        if let Some((since, before)) = self.paced.replace((now, entries)) {
            let passed_ms = now.saturating_duration_since(since).as_millis().max(1);
            let new = u128::from(entries.saturating_sub(before));
            self.pace = u64::try_from(new * 1_000 / passed_ms).unwrap_or(u64::MAX);
        }
        self.cluster = Some(cluster);
        self.names = WorkerNames::new(&workers);
        self.workers = workers;
        self.workers.retain(|worker| worker.state == WorkerState::Live);
        self.runs = runs;
        if !self.listed().any(|run| Some(run.id) == self.chosen) {
            let first = self.listed().next().map(|run| run.id);
            self.chosen = first;
        }
    }

    /// The run whose tasks are shown.
    pub(super) fn opened(&self) -> Option<RunId> {
        if let Mode::Tasks(run) | Mode::Log(run) = self.mode { Some(run) } else { None }
    }

    /// The task whose log is shown, with its run.
    pub(super) fn read(&self) -> Option<(RunId, &TaskView)> {
        let Mode::Log(run) = self.mode else { return None };
        Some((run, self.tasks.get(self.task)?))
    }

    /// Whether the queue is shown.
    pub(super) fn shows_queue(&self) -> bool {
        self.mode == Mode::Queue
    }

    fn listed(&self) -> impl Iterator<Item = &RunView> {
        self.runs.iter().filter(|run| run.workflow.as_str().contains(&self.search))
    }

    /// Handles a key press. Returns `None` to quit.
    pub(super) fn press(&mut self, key: &Key) -> Option<Action> {
        if *key == Key::CtrlC {
            return None;
        }
        let ask = match (&self.mode, key) {
            (Mode::Search, Key::Char(letter)) => {
                self.search.push(*letter);
                Action::Nothing
            }
            (Mode::Search, Key::Backspace) => {
                self.search.pop();
                Action::Nothing
            }
            (_, Key::Char('q')) => return None,
            (&Mode::Cancel(run), Key::Char('y')) => {
                self.mode = Mode::Runs;
                Action::Cancel(run)
            }
            (Mode::Runs, Key::Char('/')) => {
                self.search.clear();
                self.mode = Mode::Search;
                Action::Nothing
            }
            (Mode::Runs, Key::Char('w')) => {
                self.mode = Mode::Queue;
                Action::Refresh
            }
            (Mode::Runs, key) => self.press_on_run(key),
            (&Mode::Log(run), Key::Escape | Key::Enter) => {
                self.mode = Mode::Tasks(run);
                Action::Nothing
            }
            (&Mode::Tasks(run), Key::Char('l') | Key::Enter) if !self.tasks.is_empty() => {
                self.mode = Mode::Log(run);
                Action::Refresh
            }
            (Mode::Tasks(_), Key::ArrowUp | Key::Char('k')) => {
                self.task = self.task.saturating_sub(1);
                Action::Nothing
            }
            (Mode::Tasks(_), Key::ArrowDown | Key::Char('j')) => {
                self.task = (self.task + 1).min(self.tasks.len().saturating_sub(1));
                Action::Nothing
            }
            (
                Mode::Search | Mode::Cancel(_) | Mode::Tasks(_) | Mode::Queue,
                Key::Escape | Key::Enter,
            )
            | (Mode::Cancel(_), _) => {
                self.mode = Mode::Runs;
                Action::Nothing
            }
            (Mode::Search | Mode::Tasks(_) | Mode::Log(_) | Mode::Queue, _) => Action::Nothing,
        };
        Some(ask)
    }

    fn press_on_run(&mut self, key: &Key) -> Action {
        let all: Vec<&RunView> = self.listed().collect();
        let Some(at) = all.iter().position(|run| Some(run.id) == self.chosen) else {
            return Action::Nothing;
        };
        let (run, is_paused) = (all[at].id, all[at].state == RunState::Paused);
        let (above, below) = (at.saturating_sub(1), (at + 1).min(all.len() - 1));
        let (above, below) = (all[above].id, all[below].id);
        if matches!(key, Key::ArrowUp | Key::Char('k')) {
            self.chosen = Some(above);
        } else if matches!(key, Key::ArrowDown | Key::Char('j')) {
            self.chosen = Some(below);
        } else if *key == Key::Enter {
            (self.mode, self.task) = (Mode::Tasks(run), 0);
            return Action::Refresh;
        } else if *key == Key::Char('c') {
            self.mode = Mode::Cancel(run);
        } else if *key == Key::Char('p') {
            return if is_paused { Action::Resume(run) } else { Action::Pause(run) };
        }
        Action::Nothing
    }

    /// Renders the screen, fitting it and the footer into `lines` lines.
    ///
    /// # Errors
    ///
    /// Fails if `out` cannot be written.
    pub(super) fn draw(&self, out: &mut dyn Write, lines: usize, now_ms: u64) -> io::Result<()> {
        let Some(cluster) = &self.cluster else {
            let error = self.error.as_deref().unwrap_or("connecting to the cluster");
            return line(out, &escape::line(error));
        };
        self.draw_cluster(out, cluster)?;
        let workers = self.workers.len().min(WORKERS);
        let room = lines.saturating_sub(OTHERS + workers).max(1);
        line(out, "")?;
        if self.read().is_some() {
            let from = self.log.len().saturating_sub(room);
            self.log[from..].iter().try_for_each(|text| line(out, text))?;
        } else if self.opened().is_some() {
            let chosen = self.tasks.get(self.task).map(|task| task.id.to_string());
            draw_table(out, &TaskRow::all(&self.tasks, &self.names), chosen, room, now_ms)?;
        } else if self.shows_queue() {
            draw_table(out, &self.queue, None, room, now_ms)?;
        } else {
            let runs: Vec<RunView> = self.listed().cloned().collect();
            draw_table(out, &runs, self.chosen.map(|run| run.to_string()), room, now_ms)?;
        }
        line(out, "")?;
        draw_table(out, &self.workers, None, WORKERS, now_ms)
    }

    fn draw_cluster(&self, out: &mut dyn Write, cluster: &ClusterView) -> io::Result<()> {
        let ClusterView { term, committed_index, applied_index, storage, .. } = cluster;
        let leader = match cluster.leader {
            Some(leader) if cluster.quorate => format!("leader is node {leader} (term {term})"),
            Some(_) | None => format!("{RED}no leader with a quorum{PLAIN}"),
        };
        let behind = committed_index.saturating_sub(*applied_index);
        let (pace, sync) = (self.pace, storage.sync_max_ms);
        line(
            out,
            &format!(
                "{BOLD}Cluster{PLAIN}  {leader}; @{committed_index}, {pace} entries/s, {behind} \
                 to apply; max fsync {sync} ms, disk {}",
                storage.state
            ),
        )?;
        let slots: usize = self.workers.iter().map(|worker| worker.slots as usize).sum();
        let free: usize = self.workers.iter().map(|worker| worker.slots_free).sum();
        let (runs, queued) = (self.runs.len(), cluster.tasks_queued);
        let busy = slots.saturating_sub(free);
        line(
            out,
            &format!(
                "{BOLD}Work{PLAIN}     {runs} active runs, {queued} queued tasks, {busy} of \
                 {slots} slots in use"
            ),
        )
    }

    /// Renders the footer: the last error, if any, and the key help.
    ///
    /// # Errors
    ///
    /// Fails if `out` cannot be written.
    pub(super) fn draw_foot(&self, out: &mut dyn Write) -> io::Result<()> {
        let foot = match &self.mode {
            Mode::Search => format!("/{}", self.search),
            Mode::Cancel(run) => {
                format!("cancel run {run}? y to confirm, any other key to go back")
            }
            Mode::Tasks(run) => {
                format!("run {run}; Up/Down select, l log, Esc back")
            }
            Mode::Log(run) => {
                let task = self.read().map(|(_, task)| task.id.as_str()).unwrap_or_default();
                format!("log of task {task} in run {run}; Esc back")
            }
            Mode::Queue => "queued tasks and what they wait for; Esc back".to_owned(),
            Mode::Runs => {
                "Up/Down select, Enter tasks, w queue, c cancel, p pause, / filter, q quit"
                    .to_owned()
            }
        };
        let error = self.error.iter().map(|error| format!("{RED}{}{PLAIN}  ", escape::line(error)));
        write!(out, "{}{DIM}{foot}{PLAIN}\x1b[K", error.collect::<String>())
    }
}

/// Writes a line and erases the rest of the row.
fn line(out: &mut dyn Write, text: &str) -> io::Result<()> {
    writeln!(out, "{text}\x1b[K\r")
}

/// Renders a table with at most `lines` rows below the headings, scrolled to the selected row.
fn draw_table<T: Item + Serialize>(
    out: &mut dyn Write,
    items: &[T],
    chosen: Option<String>,
    lines: usize,
    now_ms: u64,
) -> io::Result<()> {
    let at = chosen.and_then(|id| items.iter().position(|item| item.id() == id));
    let from = at.map_or(0, |at| at.saturating_sub(lines - 1));
    let shown = &items[from..items.len().min(from.saturating_add(lines))];
    let mut table = Vec::new();
    print_list(&mut table, &OutputArgs::default(), shown, &shown, now_ms)?;
    let table = String::from_utf8_lossy(&table).into_owned();
    for (row, text) in table.lines().enumerate() {
        // Row 0 is the headings.
        let is_chosen = at.is_some_and(|at| row == at - from + 1);
        line(out, &format!("{}{text}", if is_chosen { "▸ " } else { "  " }))?;
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use serde_json::Value;

    use super::*;

    /// Views as the API would send them.
    const VIEWS: &str = include_str!("../../../../../tests/cli/views.json");

    fn screen() -> Screen {
        let mut views: Value = serde_json::from_str(VIEWS).unwrap();
        let runs = serde_json::from_value(views["runs"].take()).unwrap();
        let workers = serde_json::from_value(views["workers"].take()).unwrap();
        let why: Value =
            serde_json::from_str(include_str!("../../../../../tests/cli/why.json")).unwrap();
        let cluster: ClusterView = serde_json::from_value(why["cluster"].clone()).unwrap();
        let (mut screen, now) = (Screen::default(), Instant::now());
        let before = ClusterView { committed_index: 0, ..cluster.clone() };
        screen.update(before, Vec::new(), Vec::new(), now);
        let committed_index = 500;
        let cluster = ClusterView { committed_index, ..cluster };
        screen.update(cluster, workers, runs, now + Duration::from_secs(2));
        screen
    }

    fn tasks() -> Vec<TaskView> {
        let mut views: Value = serde_json::from_str(VIEWS).unwrap();
        serde_json::from_value(views["tasks"].take()).unwrap()
    }

    fn drawn(screen: &Screen, lines: usize) -> String {
        let mut out = Vec::new();
        screen.draw(&mut out, lines, 0).unwrap();
        screen.draw_foot(&mut out).unwrap();
        String::from_utf8(anstream::adapter::strip_bytes(&out).into_vec()).unwrap()
    }

    #[test]
    fn keys_choose_a_run_and_do_something_about_it() {
        let mut screen = screen();
        let ids: Vec<RunId> = screen.runs.iter().map(|run| run.id).collect();
        assert!(ids.len() > 1 && screen.chosen == Some(ids[0]));
        assert!(drawn(&screen, 40).contains("250 entries/s"));
        screen.press(&Key::ArrowDown);
        assert_eq!(screen.chosen, Some(ids[1]));
        assert_eq!(screen.press(&Key::Enter), Some(Action::Refresh));
        assert_eq!(screen.opened(), Some(ids[1]));
        screen.tasks = tasks();
        screen.press(&Key::ArrowDown);
        assert_eq!(screen.press(&Key::Char('l')), Some(Action::Refresh));
        assert_eq!(
            screen.read().map(|(run, task)| (run, &task.id)),
            Some((ids[1], &tasks()[1].id))
        );
        screen.log = ["the first line", "the last line"].map(str::to_owned).into();
        let low = drawn(&screen, 0);
        assert!(low.contains("the last line") && !low.contains("the first line"), "{low}");
        screen.press(&Key::Escape);
        assert!(screen.read().is_none() && screen.opened() == Some(ids[1]));
        screen.press(&Key::Escape);
        screen.press(&Key::Char('c'));
        assert!(drawn(&screen, 40).contains("y to confirm"));
        assert_eq!(screen.press(&Key::Char('n')), Some(Action::Nothing));
        screen.press(&Key::Char('c'));
        assert_eq!(screen.press(&Key::Char('y')), Some(Action::Cancel(ids[1])));
        assert_eq!(screen.press(&Key::Char('w')), Some(Action::Refresh));
        assert!(screen.shows_queue() && drawn(&screen, 40).contains("what they wait for"));
        screen.press(&Key::Escape);
        assert!(!screen.shows_queue());
        assert_eq!(screen.press(&Key::Char('q')), None);
    }

    #[test]
    fn a_low_screen_shows_the_chosen_run() {
        let mut screen = screen();
        let last = screen.runs.last().unwrap().id;
        screen.chosen = Some(last);
        let drawn = drawn(&screen, 0);
        let chosen = drawn.lines().find(|line| line.starts_with('▸')).unwrap();
        assert!(chosen.contains(&last.to_string()), "{drawn}");
    }
}
