//! The leader's alerts about storage that no single node owns: the disks of standalone workers, the
//! files of namespaces, and the object store.
//!
//! Every namespace may get an alert about a worker, so only an alert about a namespace names one.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use quorate_api::view::{MachineView, NamespaceFiles, rounded_size};
use quorate_model::command::RaiseAlert;
use quorate_model::format::Since;
use quorate_model::{AlertKind, Command, Name, Namespace, State, Subject, WorkerId};
use quorate_raft::{DiskUsage, Node, StorageState};
use tokio::time::Instant;
use tracing::warn;

use crate::leader::Sessions;
use crate::object_store::UploadStatus;
use crate::storage_relief;

/// The interval between checks.
const CHECK_EVERY: Duration = Duration::from_secs(1);

/// How long the object store may fail before an alert.
const OUTAGE_MIN: Duration = Duration::from_secs(20);

/// How long a problem must be absent before it is resolved. Workers need a moment to report to a
/// new leader.
const QUIET_MIN: Duration = Duration::from_secs(15);

/// Timeout of a proposal.
const DEADLINE: Duration = Duration::from_secs(5);

type Machines = BTreeMap<WorkerId, Arc<MachineView>>;

/// The subject of a problem.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
enum Place {
    Worker(WorkerId, Name),
    Namespace(Namespace),
    ObjectStore,
}

impl Place {
    fn of(subject: &Subject) -> Option<Self> {
        match subject {
            Subject::Worker { worker, name } => Some(Self::Worker(*worker, name.clone())),
            Subject::Namespace(name) => Some(Self::Namespace(name.clone())),
            Subject::ObjectStore(()) => Some(Self::ObjectStore),
            Subject::Run { .. }
            | Subject::Schedule { .. }
            | Subject::Trigger { .. }
            | Subject::Workflow(_)
            | Subject::Condition(_)
            | Subject::Node(_)
            | Subject::Channel(_) => None,
        }
    }

    fn subject(self) -> Subject {
        match self {
            Self::Worker(worker, name) => Subject::Worker { worker, name },
            Self::Namespace(name) => Subject::Namespace(name),
            Self::ObjectStore => Subject::ObjectStore(()),
        }
    }
}

/// Describes each namespace that is at its quota, or that fills a disk.
pub(crate) fn namespace_problems(node: &Node, machines: &Machines) -> BTreeMap<Namespace, String> {
    let storage = node.status().storage;
    let low_disk = (storage.state != StorageState::Ok).then_some(storage.usage);
    node.with_state(|state| {
        let mut found = BTreeMap::new();
        for (id, machine) in machines {
            let Some(worker) = state.workers().get(id) else { continue };
            for files in &machine.namespaces {
                let problem = on_worker(state, machine, files);
                let problem = problem.map(|text| format!("on worker {}, {text}", worker.name));
                found.extend(problem.map(|text| (files.namespace.clone(), text)));
            }
        }
        for (name, record) in state.namespaces() {
            let bytes = node.bundles().counted_bytes(record.created.index);
            found.extend(
                on_servers(quota(state, name), bytes, low_disk).map(|it| (name.clone(), it)),
            );
        }
        found
    })
}

fn quota(state: &State, name: &Namespace) -> Option<u64> {
    state.namespace(name.as_str())?.quotas.stored_bytes
}

fn on_worker(state: &State, machine: &MachineView, files: &NamespaceFiles) -> Option<String> {
    let quota = quota(state, &files.namespace).filter(|quota| files.folder_bytes() > *quota);
    if machine.heavy_users().any(|heavy| heavy == files) {
        let (own, disk) = (rounded_size(files.total_bytes()), rounded_size(machine.disk_bytes));
        Some(format!("its files take {own} of a nearly full disk of {disk}"))
    } else if files.evicted_bytes > 0 {
        let bytes = rounded_size(files.evicted_bytes);
        Some(format!("{bytes} of its files were deleted because of its quota or a full disk"))
    } else {
        let (own, quota) = (rounded_size(files.folder_bytes()), rounded_size(quota?));
        Some(format!("its folders take {own}, more than its quota of {quota}"))
    }
}

fn on_servers(quota: Option<u64>, bytes: u64, low_disk: Option<DiskUsage>) -> Option<String> {
    let own = rounded_size(bytes);
    if let Some(disk) = low_disk.filter(|disk| bytes > disk.bytes_total / 10) {
        let disk = rounded_size(disk.bytes_total);
        return Some(format!(
            "its project files take {own} of a server's nearly full disk of {disk}"
        ));
    }
    let quota = rounded_size(quota.filter(|quota| bytes > quota / 10 * 8)?);
    Some(format!("its project files take {own} of its quota of {quota}"))
}

fn problems(node: &Node, machines: &Machines) -> BTreeMap<Place, String> {
    let of_namespaces = namespace_problems(node, machines).into_iter();
    let mut all: BTreeMap<_, _> =
        of_namespaces.map(|(name, it)| (Place::Namespace(name), it)).collect();
    // A node reports the disk of its own worker.
    for (&id, machine) in machines.iter().filter(|(_, machine)| machine.node.is_none()) {
        let name = node.with_state(|state| Some(state.workers().get(&id)?.name.clone()));
        all.extend(name.map(|name| Place::Worker(id, name)).zip(machine.disk_problem()));
    }
    all
}

/// Returns the problems that an earlier leader has left open on some channel.
fn inherited(state: &State) -> BTreeSet<Place> {
    let firing = state.outboxes().values().flat_map(|outbox| outbox.firing());
    firing.filter(|it| it.kind == AlertKind::Disk).filter_map(|it| Place::of(&it.about)).collect()
}

async fn raise(node: &Node, kind: AlertKind, place: Place, detail: String) -> bool {
    let (about, namespace) = (Since(Some(place.subject())), Since::default());
    let alert = RaiseAlert { kind, node: node.id(), detail, namespace, about };
    node.propose(Command::RaiseAlert(alert).into(), DEADLINE).await.is_ok()
}

async fn relieve(node: &Node, machines: &Machines) {
    for (&id, machine) in machines {
        if let Some(decision) = node.with_state(|state| storage_relief::decide(state, id, machine))
        {
            warn!(task = %decision.task, reason = decision.comment, "failing a task");
            // The next check repeats it.
            drop(node.propose(Command::DecideTask(decision).into(), DEADLINE).await);
        }
    }
}

/// Raises and resolves the alerts whenever this node leads. Never returns.
pub(crate) async fn run(node: Node, sessions: Arc<Sessions>, uploads: UploadStatus) {
    // The open problems, each with the time when it was last seen.
    let mut open: Option<BTreeMap<Place, Instant>> = None;
    let mut store_worked = Instant::now();
    loop {
        tokio::time::sleep(CHECK_EVERY).await;
        let (now, outage) = (Instant::now(), uploads.problem());
        store_worked = if outage.is_none() { now } else { store_worked };
        if !node.leadership().borrow().leads {
            open = None;
            continue;
        }
        let open = open.get_or_insert_with(|| {
            node.with_state(inherited).into_iter().map(|place| (place, now)).collect()
        });
        let machines = sessions.machines();
        let mut found = problems(&node, &machines);
        relieve(&node, &machines).await;
        let is_lasting = now - store_worked >= OUTAGE_MIN || open.contains_key(&Place::ObjectStore);
        found.extend(outage.filter(|_| is_lasting).map(|cause| (Place::ObjectStore, cause)));
        for (place, detail) in found {
            if !open.contains_key(&place) {
                warn!(?place, detail, "storage needs attention");
            }
            if open.contains_key(&place)
                || raise(&node, AlertKind::Disk, place.clone(), detail).await
            {
                open.insert(place, now);
            }
        }
        let over = open.iter().filter(|(_, seen)| now - **seen >= QUIET_MIN);
        for place in over.map(|(place, _)| place.clone()).collect::<Vec<_>>() {
            if raise(&node, AlertKind::DiskFreed, place.clone(), String::new()).await {
                open.remove(&place);
            }
        }
    }
}
