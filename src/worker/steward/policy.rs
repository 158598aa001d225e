//! Decides which files of a namespace's folders to delete.

use std::cmp::Reverse;
use std::time::{Duration, SystemTime};

use quorate_wire::view::full_disk_limit;

use super::tree::Size;

/// Temporary files expire after this time without a use, as they do under systemd.
const TEMPORARY_KEPT: Duration = Duration::from_secs(10 * 24 * 3_600);

/// While the disk has room, a quota spares files this new. The next task may need them.
const FRESH_FOR: Duration = Duration::from_secs(5 * 60);

/// The places in a namespace's folder.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Place {
    Temporary,
    /// `.cache` in the home.
    Cache,
    Python,
    /// The rest of the home, which cannot be built again.
    Home,
}

/// Why an entry is deleted.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Cause {
    Expired,
    Collected,
    /// The namespace is over its quota, or has filled the disk.
    Evicted,
}

/// The facts that decide about one namespace.
#[derive(Clone, Copy, Debug)]
pub(super) struct Rules {
    pub(super) now: SystemTime,
    pub(super) quota: Option<u64>,
    /// The size of the disk, if it is full.
    pub(super) full_disk: Option<u64>,
    /// When its oldest running attempt began.
    pub(super) busy_since: Option<SystemTime>,
    /// `cluster gc` has asked for the files that were not used in this time.
    pub(super) collected_after: Option<Duration>,
}

impl Rules {
    fn is_unused_for(&self, size: Size, time: Duration) -> bool {
        self.busy_since.is_none_or(|since| size.used < since)
            && self.now.duration_since(size.used).unwrap_or_default() >= time
    }

    /// Calls `remove` for each entry that must go, which returns whether it is gone.
    pub(super) fn apply(
        &self,
        entries: &[(Place, Size)],
        mut remove: impl FnMut(usize, Cause) -> bool,
    ) {
        let mut kept: Vec<usize> = (0..entries.len()).collect();
        kept.retain(|&at| self.routine(entries[at]).is_none_or(|cause| !remove(at, cause)));
        // The largest go first, so that as few files as possible are lost.
        kept.sort_by_key(|&at| Reverse(entries[at].1.bytes));
        let mut evict = |limit: Option<u64>, may_go: &dyn Fn(Place, Size) -> bool| {
            let total = |kept: &[usize]| kept.iter().map(|&at| entries[at].1.bytes).sum::<u64>();
            let mut excess = total(&kept).saturating_sub(limit.unwrap_or(u64::MAX));
            let candidates = kept.iter().map(|&at| entries[at]).filter(|it| may_go(it.0, it.1));
            // Small files are spared if the cause lies in those that must stay.
            if candidates.map(|it| it.1.bytes).sum::<u64>() < excess / 2 {
                return;
            }
            kept.retain(|&at| {
                let (place, size) = entries[at];
                let is_gone = excess > 0 && may_go(place, size) && remove(at, Cause::Evicted);
                excess = excess.saturating_sub(if is_gone { size.bytes } else { 0 });
                !is_gone
            });
        };
        let Some(disk) = self.full_disk else {
            let is_spare =
                |place, size| place != Place::Home && self.is_unused_for(size, FRESH_FOR);
            return evict(self.quota, &is_spare);
        };
        let tenth = self.quota.unwrap_or(u64::MAX).min(disk / 10);
        evict(Some(tenth), &|place, size| {
            place != Place::Home && self.is_unused_for(size, Duration::ZERO)
        });
        // Nothing else lets the other namespaces continue.
        evict(Some(full_disk_limit(self.quota, disk)), &|_, _| true);
    }

    fn routine(&self, (place, size): (Place, Size)) -> Option<Cause> {
        let is_collected = self.collected_after.is_some_and(|time| self.is_unused_for(size, time));
        if place != Place::Home && is_collected {
            return Some(Cause::Collected);
        }
        (place == Place::Temporary && self.is_unused_for(size, TEMPORARY_KEPT))
            .then_some(Cause::Expired)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_rule_removes_only_its_own_files() {
        let now = SystemTime::now();
        let ago = |minutes: u64| now - Duration::from_secs(60 * minutes);
        let entries = [
            (Place::Temporary, 1, 20_000),
            (Place::Temporary, 2, 1),
            (Place::Temporary, 150, 2),
            (Place::Python, 100, 60),
            (Place::Cache, 30, 20_000),
            (Place::Home, 40, 20_000),
        ]
        .map(|(place, bytes, minutes)| (place, Size { bytes, used: ago(minutes) }));
        let removed = |rules: Rules| {
            let mut all = Vec::new();
            rules.apply(&entries, |at, _| (all.push(at), true).1);
            all
        };
        let calm =
            Rules { now, quota: None, full_disk: None, busy_since: None, collected_after: None };
        assert_eq!(removed(calm), [0]);
        assert!(removed(Rules { busy_since: Some(ago(30_000)), ..calm }).is_empty());
        assert_eq!(
            removed(Rules { collected_after: Some(Duration::from_secs(600)), ..calm }),
            [0, 3, 4]
        );
        assert_eq!(removed(Rules { quota: Some(250), ..calm }), [0, 3]);
        assert_eq!(removed(Rules { full_disk: Some(2_000), ..calm }), [0, 2]);
        assert_eq!(removed(Rules { full_disk: Some(20_000), ..calm }), [0]);
        let busy = Rules { busy_since: Some(ago(30_000)), full_disk: Some(1_000), ..calm };
        assert!(removed(busy).is_empty());
        assert_eq!(removed(Rules { quota: Some(10), ..busy }), [2, 3]);
        assert_eq!(removed(Rules { full_disk: Some(70), ..calm }), [0, 2, 3, 4, 1, 5]);
    }
}
