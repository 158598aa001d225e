//! The steward: reports the state of the machine, and keeps the folders of namespaces within their
//! limits.
//!
//! The session sends each report to the leader, which answers with the [`Allowances`] of the
//! namespaces in it. Without an answer, the steward knows no quota and no deleted namespace.

mod load;
mod policy;
mod sweep;
mod tree;
mod unlinked;

use std::collections::BTreeMap;
use std::path::PathBuf;
use std::time::Duration;

use quorate_model::{LogIndex, Namespace};
use quorate_raft::{DiskPressure, DiskUsage, platform};
use quorate_runtime::protocol::allowance::Allowances;
use quorate_runtime::protocol::status::WorkerProbe as _;
use quorate_wire::view::{DiskState, MachineView, NamespaceFiles};
use tokio::sync::watch;
use tokio::time::{Instant, sleep};

use crate::isolation::Owner;
use crate::pressure::Shortage;
use crate::status::Probe;
use load::CpuTime;
use sweep::EVICTION_SHOWN;
pub(crate) use sweep::Sweeper;

/// The time between two reports, and the shortest time between two sweeps.
const REPORT_EVERY: Duration = Duration::from_secs(5);

/// How often to look for a reason to sweep early.
const LOOK_EVERY: Duration = Duration::from_millis(500);

/// A sweep walks all files, so the pause after it is this many times as long as the walk took.
const PAUSE_FACTOR: u32 = 100;

/// The same while the disk is full.
const URGENT_PAUSE_FACTOR: u32 = 5;

/// The longest pause that these factors can cause.
const PAUSE_MAX: Duration = Duration::from_secs(15 * 60);

type Files = BTreeMap<Owner, NamespaceFiles>;

/// See the [module](self).
pub(crate) struct Steward {
    pub(crate) dir: PathBuf,
    pub(crate) node: Option<u64>,
    pub(crate) probe: Probe,
    pub(crate) reports: watch::Sender<Option<MachineView>>,
    pub(crate) allowances: watch::Receiver<Option<Allowances>>,
}

impl Steward {
    /// Runs until the session has ended. A slow sweep delays no report.
    pub(crate) async fn run(self, sweeper: Sweeper) {
        let files = watch::Sender::default();
        tokio::select! {
            () = self.reports.closed() => {}
            () = self.sweep(sweeper, &files) => {}
            () = self.report(files.subscribe()) => {}
        }
    }

    fn is_disk_full(&self) -> bool {
        *self.probe.shortage.borrow() == Some(Shortage::Disk)
    }

    /// Returns the parts of the allowances whose change starts a sweep.
    fn orders(&self) -> Vec<Option<(Option<u64>, Option<LogIndex>)>> {
        let allowances = self.allowances.borrow();
        let all = allowances.iter().flat_map(|it| &it.namespaces);
        all.map(|(_, it)| it.map(|it| (it.quota, it.collection.map(|(index, _)| index)))).collect()
    }

    async fn sweep(&self, mut sweeper: Sweeper, files: &watch::Sender<Files>) {
        loop {
            let (began, orders, dir) = (Instant::now(), self.orders(), self.dir.clone());
            let (allowances, is_full) = (self.allowances.borrow().clone(), self.is_disk_full());
            if is_full {
                self.probe.logs.sweep_soon.notify_one();
            }
            let swept = platform::blocking(move || {
                let disk = DiskUsage::of(&dir).ok().filter(|_| is_full);
                (sweeper.sweep(allowances.as_ref(), disk.map(|it| it.bytes_total)), sweeper)
            });
            let Ok((found, returned)) = swept.await else { return };
            sweeper = returned;
            files.send_if_modified(|known| std::mem::replace(known, found) != *known);
            let (took, ended) = (began.elapsed(), Instant::now());
            loop {
                sleep(LOOK_EVERY).await;
                let pause = if self.is_disk_full() || self.orders() != orders {
                    took * URGENT_PAUSE_FACTOR
                } else {
                    REPORT_EVERY.max(took * PAUSE_FACTOR)
                };
                if ended.elapsed() >= pause.min(PAUSE_MAX) {
                    break;
                }
            }
        }
    }

    async fn report(&self, mut files: watch::Receiver<Files>) {
        let (mut cpu, mut pressure) = (CpuTime::default(), DiskPressure::Ample);
        let (mut shortage, mut evicted) = (self.probe.shortage.clone(), BTreeMap::new());
        loop {
            let dir = self.dir.clone();
            let read =
                platform::blocking(move || (DiskUsage::of(&dir), load::memory(), CpuTime::now()));
            let Ok((disk, (memory_bytes, memory_available_bytes), now)) = read.await else {
                return;
            };
            let (disk, status) = (disk.unwrap_or_default(), self.probe.read());
            pressure = disk.pressure(pressure);
            cpu.advance(now);
            let namespaces = self.with_logs(files.borrow_and_update().clone(), &mut evicted);
            self.reports.send_replace(Some(MachineView {
                node: self.node,
                disk: match (status.is_disk_full, pressure) {
                    (true, _) => DiskState::Full,
                    (false, DiskPressure::Full | DiskPressure::Low) => DiskState::Low,
                    (false, DiskPressure::Ample) => DiskState::Ok,
                },
                disk_bytes: disk.bytes_total,
                disk_free_bytes: disk.bytes_free,
                memory_bytes,
                memory_available_bytes,
                cpu_percent: cpu.busy_percent,
                reports_pending: status.reports_pending as u64,
                copies_pending: status.copies_pending as u64,
                namespaces,
            }));
            tokio::select! {
                () = sleep(REPORT_EVERY) => {}
                Ok(()) = files.changed() => {}
                Ok(()) = shortage.changed() => {}
            }
        }
    }

    /// Adds the logs and artifacts. `evicted` remembers the last loss of each namespace.
    fn with_logs(
        &self,
        mut files: Files,
        evicted: &mut BTreeMap<Namespace, (Instant, u64)>,
    ) -> Vec<NamespaceFiles> {
        evicted.retain(|_, (at, _)| at.elapsed() < EVICTION_SHOWN);
        for (name, usage) in self.probe.logs.usage.borrow().iter() {
            if usage.evicted_bytes > 0 {
                evicted.insert(name.clone(), (Instant::now(), usage.evicted_bytes));
            }
            // A trusted namespace has no folder, and so no known entry of its creation.
            let newest = files.keys().rfind(|owner| owner.0 == *name).cloned();
            let own =
                files.entry(newest.unwrap_or_else(|| (name.clone(), LogIndex(0)))).or_default();
            own.log_bytes = usage.kept_bytes;
            own.evicted_bytes += evicted.get(name).map_or(0, |(_, bytes)| *bytes);
        }
        let named = |((namespace, created), files): (Owner, NamespaceFiles)| NamespaceFiles {
            namespace,
            created_index: created.0,
            ..files
        };
        files.into_iter().map(named).collect()
    }
}
