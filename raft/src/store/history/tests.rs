use std::collections::BTreeSet;
use std::thread;
use std::time::{Duration, Instant};

use quorate_model::command::{AdvanceClock, StartRun, WorkflowSource};
use quorate_model::workflow::{Action, Definition, TaskDefinition};
use quorate_model::{Command, Entry, Items, Parent, State, TaskId};
use uuid::Uuid;

use super::*;
use crate::platform::kv::ALL;

const INDEX: LogIndex = LogIndex(2);

pub(super) fn id(number: u128) -> RunId {
    RunId(Uuid::from_u128(number))
}

/// Stores runs of one definition, with the ids from 1 to `count`.
pub(crate) fn store_runs(history: &History, count: u128) {
    let task = TaskDefinition::new("a".parse().unwrap(), Action::Noop);
    let definition = Definition { tasks: vec![task], ..Definition::default() };
    let source = WorkflowSource::Inline { name: "w".parse().unwrap(), definition };
    let entry =
        |at, command: Command| Entry { proposed_at: UnixMs(at), requests: vec![command.into()] };
    let mut state = State::default();
    state.apply(LogIndex(1), entry(1, Command::StartRun(Box::new(StartRun::new(id(1), source)))));
    let retired = state.apply(INDEX, entry(60_000, Command::AdvanceClock(AdvanceClock {}))).retired;
    for number in 1..=count {
        history.stage(&[ArchivedRun { id: id(number), ..retired[0].clone() }]);
        history.store_staged().unwrap();
    }
}

pub(super) fn wait_until(mut condition: impl FnMut() -> bool) {
    let deadline = Instant::now() + Duration::from_secs(120);
    while !condition() {
        assert!(Instant::now() < deadline, "timed out");
        thread::sleep(Duration::from_millis(10));
    }
}

#[test]
fn definition_is_deleted_with_its_last_run_in_any_order() {
    let dir = tempfile::tempdir().unwrap();
    let history = History::open(dir.path()).unwrap();
    history.use_format(FormatVersion::LATEST).unwrap();
    for (first, last) in [([1, 2], 3), ([3, 2], 1), ([1, 3], 2)] {
        store_runs(&history, 3);
        history.prune(&first.map(id)).unwrap();
        assert_eq!(history.get(id(first[0])).unwrap(), None);
        assert!(history.get(id(last)).unwrap().is_some());
        history.prune(&[id(last), id(last)]).unwrap();
        assert_eq!(history.page(None, usize::MAX).unwrap().records, []);
    }
}

#[test]
fn patterns_and_purges_stay_in_their_namespace() {
    let dir = tempfile::tempdir().unwrap();
    let history = History::open(dir.path()).unwrap();
    store_runs(&history, 1);
    let names = ["w::a", "w::b", "w::c", "wx::a"].map(|it| Name::parse_full(it).unwrap());
    for (number, name) in (2..).zip(&names) {
        let mut run = ArchivedRun { id: id(number), ..history.get(id(1)).unwrap().unwrap() };
        Arc::make_mut(&mut run.run).workflow = name.clone();
        history.stage(&[run]);
    }
    let count = |pattern: &str| {
        let query =
            HistoryQuery { workflows: vec![pattern.into()], limit: 9, ..Default::default() };
        history.list(&query).unwrap().len()
    };
    for _ in ["staged", "stored"] {
        assert_eq!(["*", "w*", "default::*", "w::*", "w::a*"].map(count), [5, 1, 1, 3, 1]);
        history.store_staged().unwrap();
    }
    assert_eq!(history.workflows().unwrap()[1..], names);

    let dates = |name: &Name| history.date_records(name, UnixMs(0)..UnixMs(9), 9).unwrap().len();
    let mut next = Some(history.plan_expiry(vec![id(3), id(4), id(5)], |_| true).unwrap());
    while let Some(expiry) = next {
        history.expire(&expiry).unwrap();
        history.prune(&expiry.runs).unwrap();
        next = history.plan_purge(&"w".parse().unwrap()).unwrap();
    }
    assert_eq!((count("*"), names.each_ref().map(dates)), (1, [0, 0, 0, 1]));
}

#[test]
fn run_is_read_once_although_other_runs_are_read_in_between() {
    let dir = tempfile::tempdir().unwrap();
    let history = History::open(dir.path()).unwrap();
    store_runs(&history, 9);
    let read = |number| history.get(id(number)).unwrap().unwrap().run;
    let (often, once) = (read(1), read(2));
    // Another read from the store would fail.
    history.trees().unwrap().runs.insert(&run_key(id(1)), Vec::new()).unwrap();
    for other in 3..=9 {
        read(other);
        assert!(Arc::ptr_eq(&often, &read(1)));
    }
    assert_eq!(Arc::strong_count(&once), 1, "the cache is bounded");
    history.prune(&[id(9)]).unwrap();
    assert_eq!(history.get(id(9)).unwrap(), None);
    history.trees().unwrap().clear().unwrap();
    assert_eq!(history.get(id(1)).unwrap(), None);
}

#[test]
fn summaries_include_runs_that_an_older_release_indexed() {
    let dir = tempfile::tempdir().unwrap();
    let history = History::open(dir.path()).unwrap();
    store_runs(&history, 3);
    let (trees, query) =
        (history.trees().unwrap(), HistoryQuery { limit: 9, ..Default::default() });
    let expected = history.summaries(&query).unwrap();
    assert_eq!(expected.iter().map(|it| it.run).collect::<Vec<_>>(), [3, 2, 1].map(id));
    let (key, _) = trees.by_end.range(ALL).next().unwrap().unwrap();
    trees.by_end.insert(&key, Vec::new()).unwrap();
    assert_eq!(history.summaries(&query).unwrap(), expected);
}

#[test]
fn skipped_for_each_runs_do_not_count_towards_the_limit() {
    let dir = tempfile::tempdir().unwrap();
    let history = History::open(dir.path()).unwrap();
    store_runs(&history, 1);
    let child = |number, items| {
        let mut child = ArchivedRun { id: id(number), ..history.get(id(1)).unwrap().unwrap() };
        Arc::make_mut(&mut child.run).parent = Some(Box::new(Parent {
            is_foreign: Default::default(),
            has_siblings: Default::default(),
            vars_hash: quorate_model::format::Since(None),
            task: TaskId { run: id(1), index: 0 },
            name: "a".parse().unwrap(),
            attempt: quorate_model::Attempt(1),
            depth: 1,
            is_awaited: true,
            is_step: quorate_model::format::Since(false),
            timeout: None,
            deadline: None,
            items,
        }));
        child
    };
    let items = Items { values: [].into(), parallel: None, let_in: 0, passed_over: 0 };
    // Run 2 is a sub-workflow run.
    history.stage(&[child(2, None), child(3, Some(items.clone())), child(4, Some(items))]);
    let query = HistoryQuery { children: true, limit: 2, ..Default::default() };
    let ids = |runs: Vec<ArchivedRun>| runs.iter().map(|it| it.id).collect::<Vec<_>>();
    let outlined = || -> Vec<_> {
        history
            .outlines(&query)
            .unwrap()
            .iter()
            .map(|it| (it.summary.run, it.is_for_each))
            .collect()
    };
    // Check the runs while they are staged, and again after they are stored.
    for _ in 0..2 {
        assert_eq!(ids(history.list_skipping_for_each(&query).unwrap()), [2, 1].map(id));
        assert_eq!(ids(history.list(&query).unwrap()), [4, 3].map(id));
        assert_eq!(outlined(), [(id(2), false), (id(1), false)]);
        history.store_staged().unwrap();
    }
    // Release 0.1.0 wrote no flags.
    let trees = history.trees().unwrap();
    for (key, value) in trees.by_end.range(ALL).map(Result::unwrap).collect::<Vec<_>>() {
        trees.by_end.insert(&key, value[..16].to_vec()).unwrap();
    }
    assert_eq!(outlined(), [(id(4), true), (id(3), true)]);
}

#[test]
fn outlines_come_from_the_index() {
    let dir = tempfile::tempdir().unwrap();
    let history = History::open(dir.path()).unwrap();
    store_runs(&history, 1);
    let saved = history.get(id(1)).unwrap().unwrap();
    let mut unsaved = ArchivedRun { id: id(2), ..saved.clone() };
    Arc::make_mut(&mut unsaved.run).version = quorate_model::UNSAVED_VERSION;
    let expected = [&unsaved, &saved].map(|it| RunOutline::of(it.id, &it.run).unwrap());
    assert_eq!(expected.map(|it| it.is_unsaved), [true, false]);
    history.stage(&[unsaved]);
    history.store_staged().unwrap();
    history.trees().unwrap().runs.clear().unwrap();
    let query = HistoryQuery { workflows: vec!["w".into()], limit: 9, ..Default::default() };
    assert_eq!(history.outlines(&query).unwrap(), expected);
}

#[test]
fn history_with_a_missing_segment_is_marked_for_repair() {
    let dir = tempfile::tempdir().unwrap();
    let (folder, segments) = (dir.path().join("history"), dir.path().join("history/segments"));
    let history = History::open(&folder).unwrap();
    store_runs(&history, 3);
    history.use_format(FormatVersion::V1).unwrap();
    assert!(!segments.exists(), "release 0.1.0 can still read the folder");
    history.use_format(FormatVersion::V2).unwrap();
    wait_until(|| !folder.join("db").exists());
    assert_eq!(history.entries().unwrap().len(), 3);
    history.checkpoint(INDEX).unwrap();
    drop(history);

    for segment in std::fs::read_dir(&segments).unwrap() {
        std::fs::remove_file(segment.unwrap().path()).unwrap();
    }
    let history = History::open_or_set_aside(&folder, INDEX).unwrap();
    assert!(history.is_missing_runs().unwrap());
    assert_eq!(std::fs::read_dir(dir.path()).unwrap().count(), 1);
}

/// The runs that count for the dates of `w`, each with whether it has expired.
fn dated(history: &History) -> Vec<(u128, bool)> {
    let records = history.date_records(&"w".parse().unwrap(), UnixMs(0)..UnixMs(u64::MAX), 10);
    records.unwrap().iter().map(|record| (record.run.0.as_u128(), record.is_expired)).collect()
}

#[test]
fn date_index_catches_up_with_the_writes_of_an_older_release() {
    let dir = tempfile::tempdir().unwrap();
    let history = History::open(dir.path()).unwrap();
    store_runs(&history, 2);
    let trees = history.trees().unwrap();
    let (key, value) = trees.by_date.range(ALL).next().unwrap().unwrap();
    history.prune(&[id(1)]).unwrap();
    trees.by_date.clear().unwrap();
    trees.by_date.insert(&key, value).unwrap();
    assert_eq!(dated(&history), [(2, false)]);
}

#[test]
fn transfer_keeps_expired_runs_for_their_dates_but_not_deleted_runs() {
    let dirs = [(); 2].map(|()| tempfile::tempdir().unwrap());
    let [source, copy] = dirs.each_ref().map(|dir| History::open(dir.path()).unwrap());
    source.use_format(FormatVersion::LATEST).unwrap();
    store_runs(&source, 4);
    source.expire(&source.plan_expiry(vec![id(1), id(2)], |_| true).unwrap()).unwrap();
    source.prune(&[1, 2, 3].map(id)).unwrap();
    assert_eq!(dated(&copy), []);
    let mut after = None;
    let next = || {
        let record = source.page(after.take(), 1).unwrap().records.pop();
        after = record.as_ref().map(Record::id);
        Ok(record)
    };
    copy.replace(next, &BTreeSet::new(), INDEX).unwrap();
    assert_eq!(dated(&copy), [(4, false), (1, true), (2, true)]);

    copy.expire(&copy.plan_expiry(vec![id(4)], |_| false).unwrap()).unwrap();
    copy.prune(&[id(4)]).unwrap();
    assert_eq!(dated(&copy), [], "a deleted workflow keeps no records");
}

#[test]
fn records_of_expired_runs_are_limited_to_the_latest_dates() {
    let dir = tempfile::tempdir().unwrap();
    let history = History::open(dir.path()).unwrap();
    history.use_format(FormatVersion::LATEST).unwrap();
    store_runs(&history, 1);
    let (trees, mut old) = (history.trees().unwrap(), history.get(id(1)).unwrap().unwrap());
    for at in 1..=quorate_model::EXPIRED_RECORDS_MAX as u64 + 2 {
        Arc::make_mut(&mut old.run).logical_time = UnixMs(at);
        dates::store(&*trees.expired, &old).unwrap();
    }
    history.expire(&history.plan_expiry(vec![id(1)], |_| true).unwrap()).unwrap();
    history.prune(&[id(1)]).unwrap();
    let oldest = history.date_records(&old.run.workflow, UnixMs(0)..UnixMs(5), 10).unwrap();
    assert_eq!(oldest.iter().map(|record| record.logical_time.0).collect::<Vec<_>>(), [4, 3]);
}
