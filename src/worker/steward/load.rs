//! Reads the memory and the CPU use of the machine.

use std::fs;
use std::path::Path;

/// One second of one CPU.
const TICKS_MIN: u64 = 100;

/// The names of a memory limit and of its use in one version of cgroups.
struct Controller {
    /// Precedes the path of the process's group in `/proc/self/cgroup`.
    marker: &'static str,
    root: &'static str,
    limit: &'static str,
    usage: &'static str,
    /// The lines of `memory.stat` that count cached files, which the kernel can drop.
    cached: [&'static str; 2],
}

const CONTROLLERS: [Controller; 2] = [
    Controller {
        marker: "0::/",
        root: "/sys/fs/cgroup",
        limit: "memory.max",
        usage: "memory.current",
        cached: ["inactive_file ", "active_file "],
    },
    Controller {
        marker: ":memory:/",
        root: "/sys/fs/cgroup/memory",
        limit: "memory.limit_in_bytes",
        usage: "memory.usage_in_bytes",
        cached: ["total_inactive_file ", "total_active_file "],
    },
];

/// Returns the size of the memory and the part that is available, in bytes. The limit of a
/// container or of a service counts if it leaves less.
pub(super) fn memory() -> (u64, u64) {
    let read = |path: &Path| fs::read_to_string(path).unwrap_or_default();
    let (machine, own) = (read("/proc/meminfo".as_ref()), read("/proc/self/cgroup".as_ref()));
    let bytes = |name| number_after(&machine, name).unwrap_or(0).saturating_mul(1_024);
    let (mut total, mut available) = (bytes("MemTotal:"), bytes("MemAvailable:"));
    for names in &CONTROLLERS {
        let group = own.lines().find_map(|line| Some(line.split_once(names.marker)?.1));
        for folder in Path::new(group.unwrap_or_default()).ancestors() {
            let file = |name| read(&Path::new(names.root).join(folder).join(name));
            let limit = number_after(&file(names.limit), "").filter(|it| *it < bytes("MemTotal:"));
            let Some(limit) = limit else { continue };
            let stat = file("memory.stat");
            let cached = names.cached.iter().filter_map(|name| number_after(&stat, name)).sum();
            let used = number_after(&file(names.usage), "").unwrap_or(0).saturating_sub(cached);
            (total, available) = (total.min(limit), available.min(limit.saturating_sub(used)));
        }
    }
    (total, available)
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
