//! Selects the snapshots to keep.
//!
//! The oldest snapshot determines how far back the log reaches, and the second oldest will take
//! over that role. The newest serves a restart. Any others only speed up time travel.

use std::io;

use quorate_model::{FormatVersion, LogIndex};

use super::{SnapshotFile, SnapshotReader, SnapshotStore};

/// The fewest files to keep: the newest, and a fallback in case it is damaged.
const FILES_KEPT: usize = 2;

/// The most files to keep, when more are needed to reach back far enough.
const FILES_MAX: usize = 9;

/// Above this total size, only the newest file and the two oldest are kept.
const TOTAL_BYTES_MAX: u64 = 64 << 20;

/// A snapshot in an older format is replaced early only if that can free this much space.
const SAVED_BYTES_MIN: u64 = 4 << 20;

#[derive(Clone, Copy, Debug)]
struct Summary {
    index: LogIndex,
    bytes: u64,
    /// `None` if the file is unreadable.
    format: Option<FormatVersion>,
}

impl Summary {
    fn of((index, file): &(LogIndex, SnapshotFile)) -> io::Result<Self> {
        let format = SnapshotReader::open(file).ok().map(|reader| *reader.head.format);
        Ok(Self { index: *index, bytes: file.bytes()?, format })
    }

    fn predates(&self, format: FormatVersion) -> bool {
        self.format.is_some_and(|own| own < format)
    }

    /// Whether an upgrade has shrunk the state to less than half of this file.
    fn is_oversized(&self, newest: &Self) -> bool {
        newest.format.is_some_and(|format| self.predates(format))
            && self.bytes > 2 * newest.bytes + SAVED_BYTES_MIN
    }
}

impl SnapshotStore {
    /// Deletes the snapshots that are not needed to reach back `look_back` entries. Returns the
    /// index of the oldest remaining one if the log can be purged up to it.
    pub(crate) fn retain(&self, look_back: u64) -> io::Result<Option<LogIndex>> {
        let files = self.list()?;
        let summaries = files.iter().map(Summary::of).collect::<io::Result<Vec<_>>>()?;
        let (kept, purged) = select(&summaries, look_back);
        for (_, (_, file)) in files.iter().enumerate().filter(|(at, _)| !kept.contains(at)) {
            self.disk.delete(&file.name)?;
        }
        Ok(purged)
    }

    /// Whether another snapshot in `format` may let [`retain`](Self::retain) delete large files of
    /// an older format.
    pub(crate) fn is_outdated(&self, format: FormatVersion) -> io::Result<bool> {
        let files = self.list()?;
        let mut summaries = files.iter().map(Summary::of);
        let Some(newest) = summaries.next().transpose()? else { return Ok(false) };
        Ok((newest.predates(format) && newest.bytes > SAVED_BYTES_MIN)
            || summaries.next().transpose()?.is_some_and(|it| it.is_oversized(&newest)))
    }
}

/// Takes the files, newest first. Returns the positions of those to keep, and the index up to which
/// the log can be purged.
fn select(files: &[Summary], look_back: u64) -> (Vec<usize>, Option<LogIndex>) {
    let is_far = |file: &Summary| file.index.0.saturating_add(look_back) <= files[0].index.0;
    let far = files.iter().position(is_far).map(|at| at + 1);
    let oversized = files.iter().position(|file| file.is_oversized(&files[0]));
    let count = far.into_iter().chain(oversized).fold(FILES_MAX, usize::min).max(FILES_KEPT);
    let mut kept: Vec<usize> = (0..count.min(files.len())).collect();
    if kept.len() > FILES_KEPT
        && kept.iter().map(|&at| files[at].bytes).sum::<u64>() > TOTAL_BYTES_MAX
    {
        kept.drain(1..kept.len() - 2);
    }
    (kept, files.get(count - 1).map(|oldest| oldest.index))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn file(index: u64, mib: u64, format: u8) -> Summary {
        Summary { index: LogIndex(index), bytes: mib << 20, format: Some(FormatVersion(format)) }
    }

    #[test]
    fn three_large_snapshots_keep_the_log_within_twice_its_reach() {
        let (mut files, mut purged) = (Vec::new(), 0);
        for index in (10..1_000).step_by(10) {
            files.insert(0, file(index, 70, 3));
            let (kept, upto) = select(&files, 100);
            files = kept.into_iter().map(|at| files[at]).collect();
            purged = upto.map_or(purged, |upto| upto.0);
            assert!(files.len() <= 3 && files[0].index.0 == index, "{files:?}");
            assert!((index.min(100)..=200).contains(&(index - purged)), "{purged} at {index}");
            assert!(purged == 0 || files.last().unwrap().index.0 == purged);
        }
    }

    #[test]
    fn oversized_snapshots_of_an_older_format_go_once_there_is_a_fallback() {
        let files = [file(41, 1, 3), file(40, 1, 3), file(30, 20, 2), file(20, 15, 2)];
        assert_eq!(select(&files[1..], 100), (vec![0, 1], Some(LogIndex(30))));
        assert_eq!(select(&files, 100), (vec![0, 1], Some(LogIndex(40))));
    }

    #[test]
    fn reach_survives_an_upgrade_that_saves_little_and_a_state_that_shrinks() {
        for old in [file(30, 5, 2), file(30, 50, 3)] {
            assert_eq!(select(&[file(41, 1, 3), file(40, 1, 3), old], 100), (vec![0, 1, 2], None));
        }
    }
}
