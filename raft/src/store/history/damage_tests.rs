//! Repairs of histories in real files, with a complete peer, with damaged peers and alone.

use std::collections::BTreeSet;
use std::fs;

use tempfile::TempDir;

use super::tests::{id, store_runs, wait_until};
use super::*;
use crate::platform::kv::ALL;
use crate::sim_disk::random;

/// Enough for each tree to fill a block.
const RUNS: u128 = 500;
const INDEX: LogIndex = LogIndex(2);
const EXHAUSTED: Ending = Ending::Exhausted { audit_records: 0 };
const SEGMENT: &str = "segments/000000000000.segment";

/// A history with its runs in one segment, and a deletion in the journal.
fn original() -> (History, TempDir) {
    let dir = tempfile::tempdir().unwrap();
    let history = History::open(dir.path()).unwrap();
    store_runs(&history, RUNS);
    history.use_format(FormatVersion::LATEST).unwrap();
    wait_until(|| !dir.path().join("db").exists());
    history.prune(&[id(RUNS)]).unwrap();
    history.checkpoint(INDEX).unwrap();
    (history, dir)
}

/// Opens a copy after `edit` has changed one file. A file that becomes empty is deleted.
fn damaged(from: &TempDir, file: &str, edit: impl FnOnce(&mut Vec<u8>)) -> (History, TempDir) {
    let dir = tempfile::tempdir().unwrap();
    for name in [SEGMENT, "journal", "recent/db", "recent/conf"] {
        fs::create_dir_all(dir.path().join(name).parent().unwrap()).unwrap();
        fs::copy(from.path().join(name), dir.path().join(name)).unwrap();
    }
    let path = dir.path().join(file);
    let mut bytes = fs::read(&path).unwrap();
    edit(&mut bytes);
    if bytes.is_empty() { fs::remove_file(path) } else { fs::write(path, bytes) }.unwrap();
    let history = History::open_or_set_aside(dir.path(), INDEX).unwrap();
    history.scrub(&mut |_| true);
    (history, dir)
}

fn records(history: &History) -> Vec<Record> {
    history.page(None, usize::MAX).unwrap().records
}

fn repair(history: &History, peers: &[&History], ending: Ending) {
    if history.begin_repair() {
        for peer in peers {
            history.repair(records(peer), &BTreeSet::new(), ending == Ending::Copied).unwrap();
        }
        history.end_repair(ending).unwrap();
    }
}

#[track_caller]
fn assert_same(history: &History, expected: &History) {
    assert_eq!(history.condition(), HistoryCondition::Complete);
    let keys = |history: &History| {
        let trees = history.trees().unwrap();
        trees.indexes().map(|(_, it)| it.range(ALL).map(|pair| pair.unwrap().0).collect::<Vec<_>>())
    };
    assert!(records(history) == records(expected) && keys(history) == keys(expected));
}

fn lost_runs(history: &History) -> BTreeSet<RunId> {
    match history.condition() {
        HistoryCondition::Complete => BTreeSet::new(),
        HistoryCondition::Repairing => panic!("the repair has ended"),
        HistoryCondition::Lost(loss) => loss.runs.clone(),
    }
}

#[test]
fn flip_in_a_segment_is_named_exactly_and_then_repaired_by_a_peer() {
    let ((whole, dir), mut losses) = (original(), BTreeSet::new());
    for part in 0..16 {
        let (history, _dir) = damaged(&dir, SEGMENT, |bytes| {
            let at = 400 + part * bytes.len() / 16;
            bytes[at] ^= 1;
        });
        assert_eq!(history.decide(|| ()).is_none(), history.is_missing_runs().unwrap());
        repair(&history, &[], EXHAUSTED);
        let lost = lost_runs(&history);
        for run in (1..RUNS).map(id) {
            let expected = (!lost.contains(&run)).then_some(true);
            assert_eq!(history.get(run).ok().map(|found| found.is_some()), expected, "part {part}");
        }
        losses.insert(lost.len());
        repair(&history, &[&whole], Ending::Copied);
        assert_same(&history, &whole);
    }
    assert!(losses.contains(&0) && losses.range(1..250).next().is_some(), "{losses:?}");
}

#[test]
fn damage_to_any_file_of_the_journal_loses_nothing() {
    let ((whole, dir), mut random) = (original(), random(7));
    for (round, file) in (0..30).zip(["recent/db", "recent/conf", "journal"].iter().cycle()) {
        let (history, _dir) = damaged(&dir, file, |bytes| {
            let used = bytes.iter().rposition(|&byte| byte != 0).unwrap();
            let at = usize::try_from(random()).unwrap() % used.min(1_000);
            match round / 3 {
                0 => bytes.clear(),
                1..3 => bytes.truncate(at),
                _ => bytes[at] ^= 1 << (round % 8),
            }
        });
        history.checkpoint(INDEX).unwrap();
        assert_same(&history, &whole);
    }
}

#[test]
fn uncovered_old_records_are_not_taken_for_current_ones() {
    let (whole, dir) = original();
    let (history, _copy) = damaged(&dir, "journal", |_| ());
    let trees = history.trees().unwrap();
    let old = trees.runs.get(&run_key(id(1))).unwrap().unwrap();
    let note = Amendment { note: "checked".into(), ..Amendment::default() };
    for history in [&whole, &history] {
        history.amend(&[(id(1), note.clone(), LogStamp::default())]).unwrap();
    }
    // This is the effect of losing a block with a change to one run and the deletion of another.
    let uncover = || {
        for run in [1, RUNS] {
            trees.runs.insert(&run_key(id(run)), old.clone()).unwrap();
        }
        history.damage.report(TreeSet::span(0, 0));
    };
    uncover();
    repair(&history, &[], EXHAUSTED);
    assert_eq!((lost_runs(&history), history.get(id(RUNS))), ([id(1)].into(), Ok(None)));
    for ending in [EXHAUSTED, Ending::Copied] {
        uncover();
        repair(&history, &[&whole], ending);
        assert_same(&history, &whole);
    }
}

#[test]
fn replayed_amendment_keeps_the_stamp_of_a_later_change() {
    let (history, _dir) = original();
    let stamp = |index| LogStamp { index: LogIndex(index), ..LogStamp::default() };
    let note = Amendment { note: "checked".into(), ..Amendment::default() };
    let amend = |index| history.amend(&[(id(1), note.clone(), stamp(index))]).unwrap();
    amend(10_000);
    amend(10_001);
    let before = history.get(id(1)).unwrap().unwrap();
    assert_eq!(before.run.changed, stamp(10_001));
    amend(10_000);
    assert_eq!(history.get(id(1)), Ok(Some(before)));
}

#[test]
fn loss_of_unknown_extent_holds_decisions_until_it_is_accepted() {
    let (history, _dir) = damaged(&original().1, SEGMENT, Vec::clear);
    repair(&history, &[], EXHAUSTED);
    assert!(history.get(id(1)).unwrap_err().0.contains("an unknown number of finished runs"));
    assert!(history.decide(|| ()).is_none() && history.plan_expiry(vec![], |_| true).is_err());
    repair(&history, &[], Ending::Accepted { keeps_dates: true });
    assert_eq!(history.decide(|| history.get(id(1))), Some(Ok(None)));
}

#[test]
fn loss_from_before_the_upgrade_holds_nothing() {
    let (whole, dir) = original();
    whole.trees().unwrap().meta.insert(MISSING, Vec::new()).unwrap();
    whole.checkpoint(INDEX).unwrap();
    let (history, _dir) = damaged(&dir, "journal", |_| ());
    assert!(history.is_missing_runs().unwrap());
    repair(&history, &[], EXHAUSTED);
    assert_same(&history, &whole);
}
