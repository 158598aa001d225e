//! The leader's metrics about each worker's machine, and about the stored files of each namespace.

use std::collections::BTreeMap;
use std::fmt;

use prometheus_client::collector::Collector;
use prometheus_client::encoding::DescriptorEncoder;
use prometheus_client::metrics::MetricType;
use quorate_api::view::{MachineView, NamespaceFiles};
use quorate_model::Namespace;
use quorate_raft::Node;

use crate::leader::Sessions;
use crate::storage_watch::namespace_problems;

/// The name and the help of a metric, and the way to read it.
type Gauge<T> = (&'static str, &'static str, fn(&T) -> u64);

const OF_MACHINES: [Gauge<MachineView>; 8] = [
    ("machine_disk_state", "State of a worker's disk: 0 ok, 1 low, 2 full", |it| it.disk as u64),
    ("machine_disk_bytes", "Size of a worker's disk", |it| it.disk_bytes),
    ("machine_disk_free_bytes", "Free space on a worker's disk", |it| it.disk_free_bytes),
    ("machine_memory_bytes", "Memory of a worker's machine or container", |it| it.memory_bytes),
    ("machine_memory_available_bytes", "Memory that a worker's new tasks can use", |it| {
        it.memory_available_bytes
    }),
    ("machine_cpu_percent", "Use of the CPUs of a worker's machine", |it| it.cpu_percent),
    ("machine_reports_pending", "A worker's results that are not recorded yet", |it| {
        it.reports_pending
    }),
    ("machine_copies_pending", "A worker's attempts whose files are not copied yet", |it| {
        it.copies_pending
    }),
];

const OF_NAMESPACES: [Gauge<Stored>; 3] = [
    ("namespace_project_bytes", "Project files of a namespace on each node", |it| it.project_bytes),
    ("namespace_worker_bytes", "Files of a namespace on all workers", |it| it.worker_bytes),
    ("namespace_storage_problem", "1 if a namespace is at its quota or fills a disk", |it| {
        it.has_problem.into()
    }),
];

#[derive(Debug, Default)]
struct Stored {
    project_bytes: u64,
    worker_bytes: u64,
    has_problem: bool,
}

type Labels = Vec<(&'static str, String)>;

/// The current values. They are empty unless this node is the leader.
#[derive(Debug, Default)]
pub(crate) struct WorkerMetrics {
    machines: Vec<(Labels, MachineView)>,
    namespaces: Vec<(Labels, Stored)>,
}

impl WorkerMetrics {
    pub(crate) fn read(node: &Node, sessions: &Sessions) -> Self {
        if !node.leadership().borrow().leads {
            return Self::default();
        }
        let machines = sessions.machines();
        let problems = namespace_problems(node, &machines);
        let mut on_workers = BTreeMap::<&Namespace, u64>::new();
        for files in machines.values().flat_map(|machine| &machine.namespaces) {
            let sum = on_workers.entry(&files.namespace).or_default();
            *sum = sum.saturating_add(NamespaceFiles::total_bytes(files));
        }
        node.with_state(|state| {
            let machines = machines.iter().filter_map(|(id, machine)| {
                let name = state.workers().get(id)?.name.to_string();
                Some((vec![("worker", name), ("id", id.to_string())], MachineView::clone(machine)))
            });
            let namespaces = state.namespaces().map(|(name, record)| {
                let project_bytes = node.bundles().counted_bytes(record.created.index);
                let worker_bytes = on_workers.get(name).copied().unwrap_or(0);
                let has_problem = problems.contains_key(name);
                (
                    vec![("namespace", name.to_string())],
                    Stored { project_bytes, worker_bytes, has_problem },
                )
            });
            Self { machines: machines.collect(), namespaces: namespaces.collect() }
        })
    }
}

fn encode<T>(
    encoder: &mut DescriptorEncoder<'_>,
    gauges: &[Gauge<T>],
    all: &[(Labels, T)],
) -> fmt::Result {
    for (name, help, read) in gauges {
        let mut metric = encoder.encode_descriptor(name, help, None, MetricType::Gauge)?;
        for (labels, values) in all {
            let value = i64::try_from(read(values)).unwrap_or(i64::MAX);
            metric.encode_family(labels)?.encode_gauge(&value)?;
        }
    }
    Ok(())
}

impl Collector for WorkerMetrics {
    fn encode(&self, mut encoder: DescriptorEncoder<'_>) -> fmt::Result {
        encode(&mut encoder, &OF_MACHINES, &self.machines)?;
        encode(&mut encoder, &OF_NAMESPACES, &self.namespaces)
    }
}
