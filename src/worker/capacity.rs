//! The CPU and memory that a worker offers to tasks with resource requests.

use std::fs;
use std::str::FromStr;

use quorate_model::workflow::Resources;
use serde::Deserialize;

use crate::keeper::{own_cpu_millis, own_memory_bytes};

/// Cores, in thousandths; written as `4`, `0.5` or `500m`.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Deserialize)]
#[serde(try_from = "String")]
pub struct Cores(u32);

/// Memory, in bytes; written as `512Mi` or `8G`.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Deserialize)]
#[serde(try_from = "String")]
pub struct Memory(u64);

impl FromStr for Cores {
    type Err = String;
    fn from_str(text: &str) -> Result<Self, String> {
        let millis = Resources::parse_cpu(text).map(Self);
        millis.ok_or_else(|| {
            format!("invalid number of cores {text:?}; expected a value such as 4, 0.5 or 500m")
        })
    }
}

impl FromStr for Memory {
    type Err = String;
    fn from_str(text: &str) -> Result<Self, String> {
        let bytes = Resources::parse_memory(text).map(Self);
        bytes.ok_or_else(|| {
            format!("invalid amount of memory {text:?}; expected a value such as 512Mi or 8G")
        })
    }
}

impl TryFrom<String> for Cores {
    type Error = String;
    fn try_from(text: String) -> Result<Self, String> {
        text.parse()
    }
}

impl TryFrom<String> for Memory {
    type Error = String;
    fn try_from(text: String) -> Result<Self, String> {
        text.parse()
    }
}

/// Returns the configured capacity. Unset values default to all that the machine has, or to the
/// limits of the worker's cgroup if they are lower.
pub fn offered(cpu: Option<Cores>, memory: Option<Memory>) -> Resources {
    Resources {
        cpu_millis: cpu.map_or_else(all_cores, |Cores(millis)| millis),
        memory_bytes: memory.map_or_else(all_memory, |Memory(bytes)| bytes),
    }
}

fn all_cores() -> u32 {
    // A task that asks for one core must still fit under a smaller quota.
    own_cpu_millis().map_or(0, |millis| u32::try_from(millis).unwrap_or(u32::MAX)).max(1_000)
}

/// Returns 0 if the amount is unknown.
fn all_memory() -> u64 {
    let machine = fs::read_to_string("/proc/meminfo").unwrap_or_default();
    total(&machine).map_or(0, |total| total.min(own_memory_bytes().unwrap_or(u64::MAX)))
}

/// Parses `MemTotal: 16384000 kB` into bytes.
fn total(meminfo: &str) -> Option<u64> {
    let line = meminfo.lines().find_map(|line| line.strip_prefix("MemTotal:"))?;
    let kib: u64 = line.trim().strip_suffix("kB")?.trim().parse().ok()?;
    Some(kib.saturating_mul(1024))
}

/// Returns the default number of concurrent tasks: two per core, and at least 16 as in Airflow.
///
/// A task often waits for the disk, the network or the next assignment. With 8 slots, two cores
/// were idle for a fifth of a benchmark of 1,000 one-millisecond tasks.
pub(crate) fn default_slots() -> u32 {
    let cores = std::thread::available_parallelism().map_or(1, usize::from);
    u32::try_from(2 * cores).unwrap_or(u32::MAX).max(16)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn offers_configured_capacity_or_defaults_to_the_machine() {
        let configured = offered("1.5".parse().ok(), "2Gi".parse().ok());
        assert_eq!(configured, Resources { cpu_millis: 1_500, memory_bytes: 2 << 30 });
        let detected = offered(None, None);
        assert!(detected.cpu_millis >= 1_000 && detected.memory_bytes > 1 << 20, "{detected}");
        assert_eq!(total("MemFree: 1 kB\nMemTotal:  2 kB\n"), Some(2_048));
        assert!("4Gi".parse::<Cores>().is_err() && "4".parse::<Memory>().is_err());
    }
}
