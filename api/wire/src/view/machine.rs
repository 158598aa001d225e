//! A worker's report about its machine.
//!
//! Workers send these types to the leader, so a new field needs a format marker.

use quorate_model::{Namespace, TaskId};
use serde::{Deserialize, Serialize};

/// The disk, memory and CPU of a worker's machine, as the worker last reported them.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
pub struct MachineView {
    /// ID of the node whose process includes the worker. Null for a standalone worker.
    pub node: Option<u64>,
    /// State of the disk that holds the worker's directory.
    pub disk: DiskState,
    /// Size of that disk in bytes.
    pub disk_bytes: u64,
    /// Free bytes on that disk.
    pub disk_free_bytes: u64,
    /// Memory of the machine or the container in bytes.
    pub memory_bytes: u64,
    /// Bytes of that memory that new tasks can use.
    pub memory_available_bytes: u64,
    /// Use of the machine's CPUs during the last seconds, from 0 to 100.
    pub cpu_percent: u64,
    /// Number of task results that are not recorded yet.
    pub reports_pending: u64,
    /// Number of attempts whose logs and artifacts are not copied to a node yet.
    pub copies_pending: u64,
    /// Files on the worker, for each namespace in which the caller has a role.
    pub namespaces: Vec<NamespaceFiles>,
}

/// The state of a worker's disk.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[serde(rename_all = "snake_case")]
pub enum DiskState {
    /// The disk has enough space.
    #[default]
    Ok,
    /// The disk is nearly full. Tasks still start.
    Low,
    /// The disk is full, so the worker starts no tasks.
    Full,
}

/// The bytes that one namespace has on a worker.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
pub struct NamespaceFiles {
    /// Name of the namespace.
    pub namespace: Namespace,
    /// Log index at which the namespace was created.
    pub created_index: u64,
    /// Logs and artifacts of the runs that have no running task on the worker.
    pub log_bytes: u64,
    /// Working directories of running tasks.
    pub task_bytes: u64,
    /// The running task with the largest working directory.
    #[cfg_attr(feature = "schema", schemars(with = "Option<serde_json::Value>"))]
    pub largest_task: Option<TaskId>,
    /// Temporary folder.
    pub temporary_bytes: u64,
    /// Home folder, with its caches.
    pub home_bytes: u64,
    /// Python environments.
    pub python_bytes: u64,
    /// Bytes that the worker deleted in the last five minutes, because of a quota or a full disk.
    pub evicted_bytes: u64,
    /// Log index of the last `cluster gc` that the worker has carried out.
    pub gc_index: u64,
    /// Bytes that it freed.
    pub gc_bytes: u64,
}

impl NamespaceFiles {
    /// Returns the size of the folders that last from one task to the next.
    #[must_use]
    pub fn folder_bytes(&self) -> u64 {
        self.temporary_bytes.saturating_add(self.home_bytes).saturating_add(self.python_bytes)
    }

    /// Returns the size of all files.
    #[must_use]
    pub fn total_bytes(&self) -> u64 {
        self.folder_bytes().saturating_add(self.log_bytes).saturating_add(self.task_bytes)
    }
}

impl MachineView {
    /// Describes a disk that is low or full.
    #[must_use]
    pub fn disk_problem(&self) -> Option<String> {
        let (free, all) = (rounded_size(self.disk_free_bytes), rounded_size(self.disk_bytes));
        match self.disk {
            DiskState::Ok => None,
            DiskState::Low => Some(format!("disk is low: {free} of {all} free")),
            DiskState::Full => Some(format!("disk is full: {free} of {all} free")),
        }
    }

    /// Whether less than 5 % of the memory is available.
    #[must_use]
    pub fn is_memory_low(&self) -> bool {
        self.memory_available_bytes < self.memory_bytes / 20
    }

    /// Returns the namespaces that hold more than a tenth of a low or full disk.
    pub fn heavy_users(&self) -> impl Iterator<Item = &NamespaceFiles> {
        let all = self.namespaces.iter().filter(|_| self.disk != DiskState::Ok);
        all.filter(|files| files.total_bytes() > self.disk_bytes / 10)
    }
}

/// Returns the most that one namespace may keep on a worker's full disk, also of files in use.
#[must_use]
pub fn full_disk_limit(quota: Option<u64>, disk_bytes: u64) -> u64 {
    quota.unwrap_or(u64::MAX).clamp(disk_bytes / 10, disk_bytes / 2)
}

/// Formats a size with a binary unit, such as `1.5 MiB`.
#[must_use]
pub fn rounded_size(bytes: u64) -> String {
    let (unit, name) = match bytes {
        0..0x10_0000 => (1 << 10, "KiB"),
        0x10_0000..0x4000_0000 => (1 << 20, "MiB"),
        0x4000_0000.. => (1 << 30, "GiB"),
    };
    format!("{}.{} {name}", bytes / unit, bytes % unit * 10 / unit)
}
