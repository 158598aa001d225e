//! Reads the memory and the CPU use of the machine.

use std::fs;

/// One second of one CPU.
const TICKS_MIN: u64 = 100;

/// Returns the size of the memory and the part that is available, in bytes. A container's limit
/// counts if it is lower.
pub(super) fn memory() -> (u64, u64) {
    let read = |path: &str| fs::read_to_string(path).unwrap_or_default();
    let machine = read("/proc/meminfo");
    let bytes = |name| number_after(&machine, name).unwrap_or(0).saturating_mul(1_024);
    let (total, available) = (bytes("MemTotal:"), bytes("MemAvailable:"));
    let limit = number_after(&read("/sys/fs/cgroup/memory.max"), "");
    let Some(limit) = limit.filter(|limit| *limit < total) else { return (total, available) };
    let used = number_after(&read("/sys/fs/cgroup/memory.current"), "").unwrap_or(0);
    let cached = number_after(&read("/sys/fs/cgroup/memory.stat"), "inactive_file ").unwrap_or(0);
    (limit, limit.saturating_sub(used.saturating_sub(cached)).min(available))
}

fn number_after(text: &str, name: &str) -> Option<u64> {
    text.lines().find_map(|line| line.strip_prefix(name))?.split_whitespace().next()?.parse().ok()
}

/// The CPU time of the machine so far, in ticks.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct CpuTime {
    all: u64,
    idle: u64,
    /// The use since the reading before.
    pub(super) busy_percent: u64,
}

impl CpuTime {
    pub(super) fn now() -> Self {
        let text = fs::read_to_string("/proc/stat").unwrap_or_default();
        let fields = text.split_whitespace().skip(1).take(8).map(|it| it.parse().unwrap_or(0));
        let ticks: Vec<u64> = fields.collect();
        // The fourth and the fifth field count idle time, without and with pending I/O.
        Self { all: ticks.iter().sum(), idle: ticks.iter().skip(3).take(2).sum(), busy_percent: 0 }
    }

    /// Moves on to `now`, unless the time between is too short to tell the use.
    pub(super) fn advance(&mut self, now: Self) {
        let all = now.all.saturating_sub(self.all);
        if all >= TICKS_MIN {
            let busy = all.saturating_sub(now.idle.saturating_sub(self.idle));
            *self = Self { busy_percent: 100 * busy / all, ..now };
        }
    }
}
