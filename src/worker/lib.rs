//! The worker: runs the tasks that committed assignments give it, and resends each result until
//! that result is committed too.
//!
//! ```text
//!             connection           commands             orders
//!   leader ◄────────────► session ──────────► agent ◄──────────► keeper ──► tasks
//!                  renews,  ▲                   │        exits    (a separate process)
//!                  obeys    └───── outbox ◄─────┘
//! ```
//! - The [`session`] talks to the leader and renews the lease. It waits only for the network.
//! - The [`agent`] validates start and stop requests, prepares attempts, captures their output and
//!   reports their results. It has its own thread, so it may block on the disk.
//! - The [`keeper`] is a supervisor process. It starts tasks and kills them, at the latest when the
//!   lease expires.
//! - A [`remote`] job is followed by an async task in the agent.
//!
//! A worker reaches the leader only through the [`protocol`](quorate_runtime::protocol), even
//! when both run in the same process.
//!
//! This crate is a part of the `quorate` executable, and makes no compatibility promise.

#![allow(
    missing_debug_implementations,
    missing_docs,
    clippy::missing_errors_doc,
    clippy::missing_panics_doc,
    rustdoc::private_intra_doc_links,
    reason = "these lints are for public libraries, and only the executable uses this crate"
)]

mod agent;
mod artifacts;
pub mod attempt;
pub mod capacity;
pub mod credential;
pub mod discovery;
mod disk_fault;
mod env;
mod error;
pub mod file_limit;
mod handle;
mod identity;
pub mod isolation;
mod keepalive;
pub mod keeper;
mod known_servers;
pub(crate) mod lease;
mod lease_handle;
mod lifecycle;
mod local_format;
mod logs;
pub mod outbox;
mod pressure;
mod previews;
mod priority;
mod project;
pub mod remote;
mod replicator;
mod retention;
mod servers;
mod session;
mod starts;
mod state_file;
mod status;
mod steward;
pub mod sys;
mod task;
mod workspace;

#[cfg(test)]
mod tests;

use std::collections::BTreeMap;
use std::fs::{self, File, TryLockError};
use std::io;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::thread;
use std::time::Duration;

use quorate_model::DurationMs;
use quorate_raft::platform;
use tokio::sync::{mpsc, oneshot, watch};

use agent::{Agent, AgentCommand, Jobs, Setup};
use attempt::Host;
use attempt::launch::Launcher;
use env::BaseEnv;
use identity::Identity;
use isolation::{Isolator, Policy};
use keeper::Keepers;
use known_servers::KnownServers;
use lease_handle::LeaseHandle;
use logs::Logs;
use outbox::Outbox;
use project::Stager;
use remote::{Engine, Requests};
use replicator::{DurableCopier, Replicator};
use retention::{ServerAdvisor, prune_logs};
use session::{MachineLink, SeenPosition, Session};
use starts::Starts;
use status::Probe;
use steward::{Steward, Sweeper};
use workspace::Workspaces;
use workspace::directory::ATTEMPTS;

pub(crate) use keeper::Program;
pub use keeper::best_containment;
pub use logs::{LOG_BYTES_DEFAULT, LOG_BYTES_RANGE};
pub use sys::is_clock_synchronised;
pub(crate) use task::Settings;
pub use task::run_child;

pub use error::StartError;
pub use handle::{NO_DEADLINE, Unneeded, WorkerHandle};
pub use identity::Profile;
use quorate_runtime::output::retention::Advisor;
pub use servers::{Link, Servers};

const AGENT_THREAD: &str = "quorate-agent";

/// How often to try the directory's lock, which a collector takes for a moment.
const LOCK_TRIES: u32 = 50;
const LOCK_RETRY: Duration = Duration::from_millis(10);

/// Capacity of the command queue from session to agent. It is enough to start and stop a task in
/// every slot of a large machine at once. Remote slots add to it.
const COMMANDS_MAX: usize = 4_096;

/// Default grace period between SIGTERM and SIGKILL. Kubernetes allows 30 s, but here a 10 s lease
/// may be about to expire.
const KILL_AFTER: DurationMs = DurationMs(5_000);

// A task that outlives the lease warning period can then conclude that its SIGTERM was a stop
// request, not a lease expiry.
const _: () = assert!(lease::WARNING_MAX.0 < KILL_AFTER.0);

/// Worker configuration.
#[expect(missing_debug_implementations, reason = "`Servers` does not require `Debug`")]
pub struct WorkerOptions {
    /// The worker directory, created if missing. Its path must be UTF-8.
    pub dir: PathBuf,
    /// The name, labels and capacity to register with.
    pub(crate) profile: Profile,
    /// Where to find the leader.
    pub(crate) servers: Arc<dyn Servers>,
    /// How to start the keeper.
    pub keeper: Program,
    /// Grace period between SIGTERM and SIGKILL.
    pub(crate) kill_after: DurationMs,
    /// Decides which logs and artifacts to remove. By default the servers do.
    pub retention: Option<Arc<dyn Advisor>>,
    /// The size at which the log of an attempt is cut.
    pub log_bytes_max: u64,
    /// Settings for the task kinds.
    pub kinds: Settings,
    /// Settings for remote jobs.
    pub remote: remote::Settings,
    /// Replaces the built-in engines. Only tests and the simulation set this.
    pub engines: Option<Vec<Arc<dyn Engine>>>,
    /// The node in this process, if any. Logs and artifacts are not replicated to it.
    pub node: Option<u64>,
    /// The lease duration that this node grants.
    pub lease: Option<Duration>,
    /// Whether neither this process nor its disk will return.
    pub is_ephemeral: bool,
    /// Extra variables for every task. A workflow's `env` overrides them.
    pub task_env: BTreeMap<String, String>,
    /// The command that runs `quorate task`, which builds virtual environments.
    pub(crate) task_command: Vec<String>,
    /// The paths to hide from tasks, and the users that tasks may run as.
    pub isolation: Policy,
    /// Whether a task runs with a warning if its limits cannot be enforced.
    pub are_limits_optional: bool,
}

impl WorkerOptions {
    /// Returns the default options for a worker in `dir`.
    pub fn new(dir: impl Into<PathBuf>, profile: Profile, servers: Arc<dyn Servers>) -> Self {
        Self {
            dir: dir.into(),
            profile,
            servers,
            keeper: Program::default(),
            kill_after: KILL_AFTER,
            retention: None,
            log_bytes_max: LOG_BYTES_DEFAULT,
            kinds: Settings::default(),
            remote: remote::Settings::default(),
            engines: None,
            node: None,
            lease: None,
            is_ephemeral: false,
            task_env: BTreeMap::new(),
            task_command: task::task_command(),
            isolation: Policy::default(),
            are_limits_optional: false,
        }
    }

    /// Builds the engines of remote jobs.
    fn engines(&self, host: &Host) -> Vec<Arc<dyn Engine>> {
        self.engines.clone().unwrap_or_else(|| {
            remote::built_in(&remote::Site {
                settings: self.remote.clone(),
                path: host.env.path().to_owned(),
                dir: self.dir.clone(),
                http_allow: self.kinds.http_allow.clone(),
            })
        })
    }

    /// Builds the state that all attempts share. `self.dir` must be canonical.
    fn host(&self, lease_handle: &Arc<LeaseHandle>) -> Result<Host, StartError> {
        let Self { dir, servers, node, .. } = self;
        let (attempts, env) = (dir.join(ATTEMPTS), BaseEnv::of_this_process().with(&self.task_env));
        let isolator = Arc::new(Isolator::new(&self.isolation, dir)?);
        let boundaries = Arc::clone(&isolator.boundaries);
        let stager = Stager::new(dir, attempts.clone(), Arc::clone(servers), boundaries);
        Ok(Host {
            workspaces: Arc::new(Workspaces::new(dir.clone())),
            kinds: task::Kinds::new(env.path(), self.kinds.clone()),
            logs: Arc::new(Logs::new(attempts.clone(), self.log_bytes_max)),
            stager: Arc::new(stager),
            launcher: Launcher {
                task_command: self.task_command.clone(),
                path: env.path().to_owned(),
            },
            copier: Arc::new(DurableCopier {
                servers: Arc::clone(servers),
                node: *node,
                is_ephemeral: self.is_ephemeral,
                lease_handle: Arc::clone(lease_handle),
            }),
            results: outbox::SavedResults::new(dir),
            attempts,
            env,
            isolator,
            are_limits_optional: self.are_limits_optional,
        })
    }
}

/// Starts workers.
#[derive(Clone, Copy, Debug)]
pub struct Worker;

/// Gives this process priority over its tasks, and its connections TCP keepalive.
pub fn prepare_process() {
    priority::raise();
    keepalive::watch_connections();
}

impl Worker {
    /// Starts a worker. It registers once it has found a leader and no stray processes of an
    /// earlier worker in this directory remain.
    ///
    /// Must be called in a tokio runtime with timers and I/O enabled.
    ///
    /// # Errors
    ///
    /// If the directory cannot be used, or another worker uses it.
    pub fn start(mut options: WorkerOptions) -> Result<WorkerHandle, StartError> {
        prepare_process();
        options.dir = create_dir(&options.dir)?;
        let known = learn_servers(&mut options);
        let lease_handle = Arc::<LeaseHandle>::default();
        let host = options.host(&lease_handle)?;
        let (engines, requests) = (options.engines(&host), Arc::<Requests>::default());
        let kinds = remote::advertised(&engines, &options.remote);
        let job_env = BaseEnv::portable().with(&options.task_env);
        let (wait, is_ephemeral) = (options.remote.engine_timeout, options.is_ephemeral);
        let lease = options.lease.and_then(|it| it.as_millis().try_into().ok()).map(DurationMs);
        let WorkerOptions { dir, profile, servers, keeper, kill_after, retention, node, .. } =
            options;
        let lock = lock(&dir)?;
        let failed = |error| StartError::Directory(dir.clone(), error);
        let identity = Identity::open(&dir).map_err(failed)?;
        let (outbox, journal) = Outbox::open(&dir).map_err(failed)?;
        let (outbox, counters) = (Arc::new(outbox), Arc::default());
        let (logs, isolator) = (Arc::clone(&host.logs), Arc::clone(&host.isolator));
        let (commands, command_receiver) =
            mpsc::channel(COMMANDS_MAX + 2 * kinds.remote_slots as usize);
        let ((ready, containment), starts) = (watch::channel(None), Arc::<Starts>::default());
        let retention =
            retention.unwrap_or_else(|| ServerAdvisor::shared(&servers, &dir, &lease_handle));
        platform::spawn(prune_logs(Arc::downgrade(&logs), retention, containment.clone()));
        let [(leaving, is_leaving), (release, is_released)] = [false; 2].map(watch::channel);
        let (failures, shortage) = pressure::start(&dir, &starts);
        let probe = Probe { lease_handle, outbox, counters, slots: profile.slots, shortage, logs };
        let machine = start_steward(&dir, node, &host, probe.clone());
        let Probe { lease_handle, outbox, counters, shortage, logs, .. } = probe.clone();
        let setup = Setup {
            slots: profile.slots as usize,
            lease,
            keepers: Keepers::new(keeper, dir.clone()),
            kill_after,
            host,
            lease_handle: Arc::clone(&lease_handle),
            outbox: Arc::clone(&outbox),
            journal,
            ready,
            shortage: shortage.clone(),
            failures,
            counters,
            starts: Arc::clone(&starts),
        };
        let jobs = Jobs::new(&setup, dir.clone(), engines, Arc::clone(&requests), job_env, wait);
        let (janitor, submissions) = (jobs.janitor(), jobs.services().submissions.clone());
        let agent = run_agent(Agent::new(setup, jobs), command_receiver, lock).map_err(failed)?;
        #[rustfmt::skip]
        let replicator = Replicator {
            logs: Arc::clone(&logs), servers, node, is_ephemeral, containment: containment.clone(),
        };
        #[rustfmt::skip]
        let session = Session {
            servers: known, profile, identity, requests, kinds, containment, isolator, machine,
            lease_handle, outbox, logs, shortage, is_ephemeral,
            starts: Arc::clone(&starts),
            position: SeenPosition::open(&dir, node.is_none()),
            commands: commands.clone(),
            leaving: is_leaving,
            release: is_released,
        };
        let session = platform::spawn(session.run());
        let replicator = platform::spawn(replicator.run());
        let (agent, kill_after) = (Some(agent), Duration::from_millis(kill_after.0));
        #[rustfmt::skip]
        let handle = WorkerHandle {
            commands, leaving, release, session, replicator, janitor, agent, probe, kill_after,
            submissions, starts, is_ephemeral,
        };
        Ok(handle)
    }
}

/// Starts the steward, and returns the session's ends of its channels.
fn start_steward(dir: &Path, node: Option<u64>, host: &Host, probe: Probe) -> MachineLink {
    let (reports, report) = watch::channel(None);
    let (allow, allowances) = watch::channel(None);
    // Simulated tasks write no files.
    if platform::simulated().is_none() {
        let (isolator, stager) = (Arc::clone(&host.isolator), Arc::clone(&host.stager));
        let sweeper = Sweeper::new(dir.to_owned(), isolator, Arc::clone(&host.workspaces), stager);
        let steward = Steward { dir: dir.to_owned(), node, probe, reports, allowances };
        platform::spawn(steward.run(sweeper));
    }
    MachineLink { report, allow }
}

/// Replaces the given servers with a list that grows by the members of their cluster.
fn learn_servers(options: &mut WorkerOptions) -> Arc<KnownServers> {
    // An embedded worker always starts with its own node, and need not save the members.
    let saved_in = options.node.is_none().then_some(&*options.dir);
    let known = Arc::new(KnownServers::open(Arc::clone(&options.servers), saved_in));
    saved_in.into_iter().for_each(|dir| known.keep_addresses(dir));
    options.servers = Arc::<KnownServers>::clone(&known);
    known
}

/// Creates the worker directory and returns its canonical path, which identifies this worker's
/// processes.
fn create_dir(dir: &Path) -> Result<PathBuf, StartError> {
    let failed = |error| StartError::Directory(dir.to_owned(), error);
    fs::create_dir_all(dir.join(ATTEMPTS)).map_err(failed)?;
    let dir = fs::canonicalize(dir).map_err(failed)?;
    isolation::make_private(&dir);
    if dir.to_str().is_none() {
        return Err(StartError::NotUtf8(dir));
    }
    Ok(dir)
}

/// Locks the directory against other workers until the returned file is dropped.
fn lock(dir: &Path) -> Result<File, StartError> {
    let failed = |error| StartError::Directory(dir.to_owned(), error);
    let file = File::create(dir.join(attempt::AGENT_LOCK)).map_err(failed)?;
    for _ in 0..LOCK_TRIES {
        match file.try_lock() {
            Ok(()) => return Ok(file),
            Err(TryLockError::WouldBlock) => thread::sleep(LOCK_RETRY),
            Err(TryLockError::Error(error)) => return Err(failed(error)),
        }
    }
    Err(StartError::InUse(dir.to_owned()))
}

/// Runs the agent on its own thread. The returned receiver resolves when that thread exits.
fn run_agent(
    agent: Agent,
    commands: mpsc::Receiver<AgentCommand>,
    lock: File,
) -> io::Result<oneshot::Receiver<()>> {
    let (ended, end) = oneshot::channel();
    if platform::simulated().is_some() {
        // The simulation is single-threaded.
        platform::spawn_as_thread(AGENT_THREAD, async move {
            agent.run(commands).await;
            drop((lock, ended));
        });
        return Ok(end);
    }
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build()?;
    thread::Builder::new().name(AGENT_THREAD.to_owned()).spawn(move || {
        runtime.block_on(agent.run(commands));
        drop(lock);
        // The receiver may have been dropped.
        let _ = ended.send(());
    })?;
    Ok(end)
}
