//! Free disk space and the disk pressure levels derived from it.

use std::io;
use std::path::Path;
use std::sync::OnceLock;

use crate::platform;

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

/// The low threshold that the operator chose. Like the disks, it belongs to the whole process.
static MIN_FREE: OnceLock<u64> = OnceLock::new();

/// The size and free space of a file system.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct DiskUsage {
    /// Bytes usable by an unprivileged user.
    pub bytes_total: u64,
    /// Free bytes, including the ballast file, which can be released.
    pub bytes_free: u64,
}

/// The disk pressure level, which limits the work that a node accepts.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum DiskPressure {
    /// Only writes already in progress continue.
    Full,
    /// Only requests that finish existing work are accepted.
    Low,
    /// No restrictions.
    Ample,
}

impl DiskUsage {
    /// The smallest value that [`set_min_free`](Self::set_min_free) applies.
    pub const MIN_FREE_FLOOR: u64 = LOW_BYTES_MIN;

    /// Sets the free space below which a disk is [low](DiskPressure::Low), in place of a share of
    /// its size. This holds for every disk of this process. Only the first call has an effect.
    pub fn set_min_free(bytes: u64) {
        MIN_FREE.get_or_init(|| bytes);
    }

    /// Measures the file system of `dir` as `df` does, excluding blocks reserved for root.
    ///
    /// # Errors
    ///
    /// If `statvfs` fails.
    pub fn of(dir: &Path) -> io::Result<Self> {
        if let Some(machine) = platform::simulated() {
            return Ok(machine.usage());
        }
        let found = rustix::fs::statvfs(dir)?;
        let free = found.f_bavail.saturating_mul(found.f_frsize);
        let used = found.f_blocks.saturating_sub(found.f_bfree).saturating_mul(found.f_frsize);
        Ok(Self { bytes_total: used.saturating_add(free), bytes_free: free })
    }

    /// Computes the pressure level. The previous level, `before`, provides hysteresis.
    #[must_use]
    pub fn pressure(self, before: DiskPressure) -> DiskPressure {
        self.pressure_with(MIN_FREE.get().copied(), before)
    }

    fn pressure_with(self, min_free: Option<u64>, before: DiskPressure) -> DiskPressure {
        let part = |percent: u64| self.bytes_total / 100 * percent;
        let share = part(LOW_PERCENT).min(LOW_BYTES_MAX);
        let low = min_free.unwrap_or(share).max(LOW_BYTES_MIN);
        // Running work needs the space between the two thresholds to finish.
        let full = part(FULL_PERCENT).min(low / 2).clamp(FULL_BYTES_MIN, FULL_BYTES_MAX);
        let is_below = |limit: u64, was_below: bool| {
            let limit = if was_below { (limit / 100).saturating_mul(LEAVE_PERCENT) } else { limit };
            self.bytes_free < limit
        };
        if is_below(full, before == DiskPressure::Full) {
            DiskPressure::Full
        } else if is_below(low, before < DiskPressure::Ample) {
            DiskPressure::Low
        } else {
            DiskPressure::Ample
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const MIB: u64 = 1 << 20;
    const GIB: u64 = 1 << 30;

    fn pressure(bytes_total: u64, bytes_free: u64, before: DiskPressure) -> DiskPressure {
        DiskUsage { bytes_total, bytes_free }.pressure(before)
    }

    #[test]
    fn disk_is_low_at_ninety_percent_used() {
        assert_eq!(pressure(100 * GIB, 11 * GIB, DiskPressure::Ample), DiskPressure::Ample);
        assert_eq!(pressure(100 * GIB, 9 * GIB, DiskPressure::Ample), DiskPressure::Low);
        assert_eq!(pressure(100 * GIB, GIB / 2, DiskPressure::Ample), DiskPressure::Full);
    }

    #[test]
    fn thresholds_are_clamped_for_small_and_large_disks() {
        assert_eq!(pressure(200 * MIB, 60 * MIB, DiskPressure::Ample), DiskPressure::Low);
        assert_eq!(pressure(200 * MIB, 30 * MIB, DiskPressure::Ample), DiskPressure::Full);
        assert_eq!(pressure(10_000 * GIB, 20 * GIB, DiskPressure::Ample), DiskPressure::Ample);
        assert_eq!(pressure(10_000 * GIB, 2 * GIB, DiskPressure::Ample), DiskPressure::Low);
    }

    #[test]
    fn chosen_minimum_replaces_the_share_of_the_disk() {
        let with = |min_free, bytes_free| {
            let usage = DiskUsage { bytes_total: 500 * GIB, bytes_free };
            usage.pressure_with(min_free, DiskPressure::Ample)
        };
        assert_eq!(with(None, 15 * GIB), DiskPressure::Low);
        assert_eq!(with(Some(GIB), 15 * GIB), DiskPressure::Ample);
        assert_eq!(with(Some(GIB), 600 * MIB), DiskPressure::Low);
        assert_eq!(with(Some(GIB), 500 * MIB), DiskPressure::Full);
        assert_eq!(with(Some(50 * GIB), 40 * GIB), DiskPressure::Low);
        assert_eq!(with(Some(50 * GIB), 2 * GIB), DiskPressure::Low);
        assert_eq!(with(Some(0), 60 * MIB), DiskPressure::Low);
        assert_eq!(with(Some(0), 30 * MIB), DiskPressure::Full);
    }

    #[test]
    fn levels_have_hysteresis() {
        assert_eq!(pressure(100 * GIB, 11 * GIB, DiskPressure::Low), DiskPressure::Low);
        assert_eq!(pressure(100 * GIB, 13 * GIB, DiskPressure::Low), DiskPressure::Ample);
        assert_eq!(pressure(200 * MIB, 36 * MIB, DiskPressure::Full), DiskPressure::Full);
        assert_eq!(pressure(200 * MIB, 42 * MIB, DiskPressure::Full), DiskPressure::Low);
        assert_eq!(pressure(200 * MIB, 100 * MIB, DiskPressure::Full), DiskPressure::Ample);
    }

    #[test]
    fn reads_usage_from_file_system() {
        let usage = DiskUsage::of(Path::new("/")).unwrap();
        assert!(0 < usage.bytes_free && usage.bytes_free < usage.bytes_total, "{usage:?}");
        assert!(DiskUsage::of(Path::new("/no such place")).is_err());
    }
}
