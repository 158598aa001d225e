//! Free disk space and the disk pressure levels derived from it.

use std::io;
use std::path::Path;

use crate::machine;

/// Below this percentage of free space, no new work is accepted.
const LOW_PERCENT: u64 = 10;

/// Minimum for the low threshold. Running work needs a few log segments and two snapshots.
const LOW_BYTES_MIN: u64 = 64 << 20;

/// Maximum for the low threshold. Running work cannot use more than this.
const LOW_BYTES_MAX: u64 = 16 << 30;

/// Below this percentage of free space, only writes already in progress continue.
const FULL_PERCENT: u64 = 2;

/// Minimum for the full threshold. Covers the entries in flight when a node enters disk-full mode,
/// their history, and a snapshot of moderate size.
const FULL_BYTES_MIN: u64 = 32 << 20;

/// Maximum for the full threshold.
const FULL_BYTES_MAX: u64 = 1 << 30;

/// Hysteresis: a level is left only when free space reaches this percentage of its threshold. This
/// keeps a node from flapping between levels.
const LEAVE_PERCENT: u64 = 125;

/// The size and free space of a file system.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Usage {
    /// Bytes usable by an unprivileged user.
    pub bytes_total: u64,
    /// Free bytes, including the ballast file, which can be released.
    pub bytes_free: u64,
}

/// The disk pressure level, which limits the work that a node accepts.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Room {
    /// Only writes already in progress continue.
    Full,
    /// Only requests that finish existing work are accepted.
    Low,
    /// No restrictions.
    Ample,
}

impl Usage {
    /// Measures the file system of `dir` as `df` does, excluding blocks reserved for root.
    ///
    /// # Errors
    ///
    /// If `statvfs` fails.
    pub fn of(dir: &Path) -> io::Result<Self> {
        if let Some(machine) = machine::simulated() {
            return Ok(machine.usage());
        }
        let found = rustix::fs::statvfs(dir)?;
        let free = found.f_bavail.saturating_mul(found.f_frsize);
        let used = found.f_blocks.saturating_sub(found.f_bfree).saturating_mul(found.f_frsize);
        Ok(Self { bytes_total: used.saturating_add(free), bytes_free: free })
    }

    /// Computes the pressure level. The previous level, `before`, provides hysteresis.
    #[must_use]
    pub fn room(self, before: Room) -> Room {
        let part = |percent: u64| self.bytes_total / 100 * percent;
        let full = part(FULL_PERCENT).clamp(FULL_BYTES_MIN, FULL_BYTES_MAX);
        let low = part(LOW_PERCENT).clamp(LOW_BYTES_MIN, LOW_BYTES_MAX);
        let is_below = |limit: u64, was_below: bool| {
            let limit = if was_below { limit / 100 * LEAVE_PERCENT } else { limit };
            self.bytes_free < limit
        };
        if is_below(full, before == Room::Full) {
            Room::Full
        } else if is_below(low, before < Room::Ample) {
            Room::Low
        } else {
            Room::Ample
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const MIB: u64 = 1 << 20;
    const GIB: u64 = 1 << 30;

    fn room(bytes_total: u64, bytes_free: u64, before: Room) -> Room {
        Usage { bytes_total, bytes_free }.room(before)
    }

    #[test]
    fn disk_is_low_at_ninety_percent_used() {
        assert_eq!(room(100 * GIB, 11 * GIB, Room::Ample), Room::Ample);
        assert_eq!(room(100 * GIB, 9 * GIB, Room::Ample), Room::Low);
        assert_eq!(room(100 * GIB, GIB / 2, Room::Ample), Room::Full);
    }

    #[test]
    fn thresholds_are_clamped_for_small_and_large_disks() {
        assert_eq!(room(200 * MIB, 60 * MIB, Room::Ample), Room::Low);
        assert_eq!(room(200 * MIB, 30 * MIB, Room::Ample), Room::Full);
        assert_eq!(room(10_000 * GIB, 20 * GIB, Room::Ample), Room::Ample);
        assert_eq!(room(10_000 * GIB, 2 * GIB, Room::Ample), Room::Low);
    }

    #[test]
    fn levels_have_hysteresis() {
        assert_eq!(room(100 * GIB, 11 * GIB, Room::Low), Room::Low);
        assert_eq!(room(100 * GIB, 13 * GIB, Room::Low), Room::Ample);
        assert_eq!(room(200 * MIB, 36 * MIB, Room::Full), Room::Full);
        assert_eq!(room(200 * MIB, 42 * MIB, Room::Full), Room::Low);
        assert_eq!(room(200 * MIB, 100 * MIB, Room::Full), Room::Ample);
    }

    #[test]
    fn reads_usage_from_file_system() {
        let usage = Usage::of(Path::new("/")).unwrap();
        assert!(0 < usage.bytes_free && usage.bytes_free < usage.bytes_total, "{usage:?}");
        assert!(Usage::of(Path::new("/no such place")).is_err());
    }
}
