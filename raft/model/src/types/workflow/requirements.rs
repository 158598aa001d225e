//! Task requirements: worker labels, resources and pool slots.

use std::collections::BTreeMap;
use std::fmt;

use serde::{Deserialize, Serialize};

use crate::format::Since;
use crate::types::id::Name;
use crate::types::job::{JobKind, SlotKind};

/// Maximum size of a pool, and maximum number of pool slots for one task.
pub const POOL_SLOTS_MAX: u32 = 1_000_000;

/// The highest priority that a file or request may set. Its negative is the lowest.
pub const PRIORITY_MAX: i32 = 1_000;

/// Whether work with this priority is preemptible. Only the lowest priority is; backfills use it.
#[must_use]
pub fn is_preemptible(priority: i32) -> bool {
    priority <= -PRIORITY_MAX
}

/// Memory units and their sizes in bytes.
const UNITS: [(&str, u64); 8] = [
    ("Ki", 1 << 10),
    ("Mi", 1 << 20),
    ("Gi", 1 << 30),
    ("Ti", 1 << 40),
    ("k", 1_000),
    ("M", 1_000_000),
    ("G", 1_000_000_000),
    ("T", 1_000_000_000_000),
];

/// What a ready task needs in addition to a free slot. Tasks with equal requirements share a queue.
#[derive(Clone, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub struct Requirements {
    /// Labels that the worker must have.
    pub labels: BTreeMap<Name, String>,
    /// Worker resources that the task reserves while it runs.
    pub resources: Resources,
    /// Pool slots that the task holds while it runs.
    pub pool: Option<PoolShare>,
    /// Set if the task is a remote job.
    #[serde(default, skip_serializing_if = "Since::is_omitted")]
    pub job: Since<2, Option<JobKind>>,
}

/// CPU and memory that a worker offers or a task reserves.
#[derive(
    Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize,
)]
#[cfg_attr(feature = "schemars", derive(schemars::JsonSchema))]
pub struct Resources {
    /// CPU in thousandths of a core.
    pub cpu_millis: u32,
    /// Memory in bytes.
    pub memory_bytes: u64,
}

/// A request for pool slots.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
#[cfg_attr(feature = "schemars", derive(schemars::JsonSchema))]
pub struct PoolShare {
    /// The pool name. If the pool does not exist, the task waits until it does.
    pub name: Name,
    /// The number of slots; 1 to [`POOL_SLOTS_MAX`].
    #[cfg_attr(feature = "schemars", schemars(description = "The number of slots; at least 1."))]
    pub slots: u32,
}

impl Requirements {
    /// Returns the kind of slot that the task takes.
    #[must_use]
    pub fn slot(&self) -> SlotKind {
        self.job.as_ref().map_or(SlotKind::Local, |job| job.slot)
    }

    pub(crate) fn has_same_pool(&self, other: &Self) -> bool {
        self.pool.as_ref().zip(other.pool.as_ref()).is_some_and(|(a, b)| a.name == b.name)
    }

    /// Formats the labels, such as `disk=ssd, zone=eu`.
    #[must_use]
    pub fn format_labels(&self) -> String {
        // Stored text: part of format 1, do not reword.
        let labels = self.labels.iter().map(|(name, value)| format!("{name}={value}"));
        labels.collect::<Vec<_>>().join(", ")
    }
}

impl Resources {
    /// Parses `4`, `0.5` or `500m` into thousandths of a core. Returns `None` if invalid or 0.
    #[must_use]
    pub fn parse_cpu(text: &str) -> Option<u32> {
        let millis = match text.strip_suffix('m') {
            Some(millis) => millis.parse().ok()?,
            None => thousandths(text)?,
        };
        u32::try_from(millis).ok().filter(|millis| *millis > 0)
    }

    /// Parses an amount such as `512Mi` or `1.5G` into bytes. Returns `None` if invalid or 0.
    #[must_use]
    pub fn parse_memory(text: &str) -> Option<u64> {
        let at = text.find(|char: char| char.is_ascii_alphabetic())?;
        let (number, unit) = text.split_at(at);
        let (_, bytes) = UNITS.into_iter().find(|(known, _)| *known == unit)?;
        let bytes = u128::from(thousandths(number)?) * u128::from(bytes) / 1_000;
        u64::try_from(bytes).ok().filter(|bytes| *bytes > 0)
    }

    /// Whether `room` has at least this much CPU and memory.
    #[must_use]
    pub fn fit_in(self, room: Self) -> bool {
        self.cpu_millis <= room.cpu_millis && self.memory_bytes <= room.memory_bytes
    }

    /// Returns the saturating sum.
    #[must_use]
    pub fn plus(self, more: Self) -> Self {
        Self {
            cpu_millis: self.cpu_millis.saturating_add(more.cpu_millis),
            memory_bytes: self.memory_bytes.saturating_add(more.memory_bytes),
        }
    }

    /// Returns the saturating difference.
    #[must_use]
    pub fn minus(self, less: Self) -> Self {
        Self {
            cpu_millis: self.cpu_millis.saturating_sub(less.cpu_millis),
            memory_bytes: self.memory_bytes.saturating_sub(less.memory_bytes),
        }
    }
}

/// Parses a decimal with up to three places into thousandths: `1.5` becomes 1,500.
fn thousandths(text: &str) -> Option<u64> {
    let (whole, places) = text.split_once('.').unwrap_or((text, "0"));
    let is_number = |text: &str| !text.is_empty() && text.bytes().all(|b| b.is_ascii_digit());
    if !is_number(whole) || !is_number(places) || places.len() > 3 {
        return None;
    }
    let places: u64 = format!("{places:0<3}").parse().ok()?;
    whole.parse::<u64>().ok()?.checked_mul(1_000)?.checked_add(places)
}

// Stored text: part of format 1, do not reword.
impl fmt::Display for Resources {
    /// Formats as `1.5 cores and 512 MiB`, omitting a part that is zero.
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let (whole, millis) = (self.cpu_millis / 1_000, self.cpu_millis % 1_000);
        let fraction = format!("{millis:03}");
        let fraction = fraction.trim_end_matches('0');
        let point = if fraction.is_empty() { "" } else { "." };
        let plural = if self.cpu_millis == 1_000 { "" } else { "s" };
        let cores = format!("{whole}{point}{fraction} core{plural}");
        let memory = format!("{} MiB", self.memory_bytes.div_ceil(1 << 20));
        match (self.cpu_millis, self.memory_bytes) {
            (0, 0) => f.write_str("nothing"),
            (_, 0) => f.write_str(&cores),
            (0, _) => f.write_str(&memory),
            (_, _) => write!(f, "{cores} and {memory}"),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn resources_are_shown_in_cores_and_mebibytes() {
        let told =
            |cpu_millis, mib: u64| Resources { cpu_millis, memory_bytes: mib << 20 }.to_string();
        assert_eq!(told(1_000, 0), "1 core");
        assert_eq!(told(1_500, 512), "1.5 cores and 512 MiB");
        assert_eq!(told(250, 0), "0.25 cores");
        assert_eq!(told(0, 1), "1 MiB");
    }

    #[test]
    fn resources_are_read_with_their_units() {
        let cores = ["2", "0.5", "500m", "1.25"].map(Resources::parse_cpu);
        assert_eq!(cores, [Some(2_000), Some(500), Some(500), Some(1_250)]);
        let bytes = ["512Mi", "1.5G", "1Ki", "0.5Ti"].map(Resources::parse_memory);
        assert_eq!(bytes, [Some(512 << 20), Some(1_500_000_000), Some(1_024), Some(1 << 39)]);
        for bad in ["", "0", "m", "-1", "1.", "1.0001", "1e3", "5000000000", "1 m"] {
            assert_eq!(Resources::parse_cpu(bad), None, "{bad:?}");
        }
        for bad in ["512", "Mi", "0Mi", "1mb", "99999999999Ti", "1 Mi", "1.Mi"] {
            assert_eq!(Resources::parse_memory(bad), None, "{bad:?}");
        }
    }
}
