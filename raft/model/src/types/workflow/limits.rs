//! Resource limits, which a worker enforces on all processes of a task.

use std::ops::RangeInclusive;

use serde::{Deserialize, Serialize};

/// The most that a task may use. Unlike [`Resources`](super::Resources), limits reserve nothing.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct Limits {
    /// Memory and swap together, in bytes.
    pub memory_bytes: Option<u64>,
    /// CPU in thousandths of a core.
    pub cpu_millis: Option<u32>,
    /// The number of processes and threads.
    pub pids: Option<u32>,
}

/// A limit that an attempt ran into. The CPU limit only slows a task down, so it is not reported.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub enum LimitReached {
    /// The kernel killed the task because it was out of memory.
    Memory,
    /// The kernel refused to create a process or thread.
    Pids,
}

impl Limits {
    /// Valid memory limits: 1 MiB to 1 PiB.
    pub const MEMORY_BYTES: RangeInclusive<u64> = 1 << 20..=1 << 50;
    /// Valid CPU limits. The kernel's smallest quota is 1 ms in a period of 100 ms.
    pub const CPU_MILLIS: RangeInclusive<u32> = 10..=10_000_000;
    /// Valid process limits. The kernel accepts no more.
    pub const PIDS: RangeInclusive<u32> = 1..=4_194_304;

    /// Whether no limit is set.
    #[must_use]
    pub fn is_empty(&self) -> bool {
        *self == Self::default()
    }

    /// Checks that each limit is in its range.
    pub(super) fn check(&self) -> Result<(), String> {
        let is_valid = self.memory_bytes.is_none_or(|bytes| Self::MEMORY_BYTES.contains(&bytes))
            && self.cpu_millis.is_none_or(|millis| Self::CPU_MILLIS.contains(&millis))
            && self.pids.is_none_or(|pids| Self::PIDS.contains(&pids));
        // Stored text: part of format 2, do not reword.
        is_valid.then_some(()).ok_or_else(|| "a value in `limits` is out of range".to_owned())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn limits_that_the_kernel_would_refuse_are_invalid() {
        let least = Limits { memory_bytes: Some(1 << 20), cpu_millis: Some(10), pids: Some(1) };
        assert_eq!(least.check(), Ok(()));
        for bad in [
            Limits { memory_bytes: Some(0), ..least },
            Limits { cpu_millis: Some(9), ..least },
            Limits { pids: Some(0), ..least },
            Limits { pids: Some(4_194_305), ..least },
        ] {
            assert!(bad.check().is_err(), "{bad:?}");
        }
    }
}
