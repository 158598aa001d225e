//! The long-running commands: `server`, `worker` and the hidden `keeper`.

use std::collections::BTreeMap;
use std::io::Write as _;
use std::path::{Path, PathBuf};
use std::process::ExitCode;
use std::sync::Arc;

use quorate_api::view::Isolation;
use quorate_cli::commands::admin::worker;
use quorate_cli::render::stdio::{eprint_line, stdout};
use quorate_cli::session::connect;
use quorate_cli::session::exit::{Exit, Failure};
use quorate_cli::session::options::{Global, key_value};
use quorate_cli::session::signals::Stops;
use quorate_model::Containment;
use quorate_raft::ClusterId;
use quorate_raft::codec::{Endpoint, Security};
use quorate_runtime::http::Network;
use quorate_runtime::logging::LogFormat;
use quorate_worker::capacity::{self, Cores, Memory};
use quorate_worker::credential::CredentialServers;
use quorate_worker::discovery::{self, SeedServers};
use quorate_worker::isolation::Policy;
use quorate_worker::{Servers, Worker, WorkerOptions, file_limit};

use super::{shutdown, systemd};
use crate::commands::credential_file;
use crate::daemon::config::{Age, Config, LogSize, Overrides, Size, Span, check_drain_timeout};
use crate::daemon::{Server, StartError, cluster_key};

/// Arguments of `quorate server`.
#[derive(Clone, Debug, clap::Args)]
pub(crate) struct ServerArgs {
    /// Start a single-node development cluster, with data in ./quorate-data
    #[arg(long)]
    dev: bool,
    /// Read settings from a TOML file
    #[arg(long, value_name = "FILE")]
    config: Option<PathBuf>,
    /// Data directory
    #[arg(long, value_name = "DIR")]
    data: Option<PathBuf>,
    /// Address to listen on; port 0 picks a free port [default: 127.0.0.1:8780]
    #[arg(long, value_name = "HOST:PORT")]
    listen: Option<String>,
    /// Address that others use to reach this node [default: the listen address]
    #[arg(long, value_name = "HOST:PORT")]
    advertise: Option<String>,
    /// Addresses of existing nodes to join on first start
    #[arg(long, value_name = "HOST:PORT", value_delimiter = ',')]
    join: Vec<String>,
    #[command(flatten)]
    worker: WorkerSettings,
    /// Directory of programs that `script` channels may run while this node is the leader
    #[arg(long, value_name = "DIR")]
    alert_scripts: Option<PathBuf>,
    /// Key file of the cluster to join: cluster.key in the data directory of any of its nodes
    #[arg(long, value_name = "FILE")]
    cluster_key: Option<PathBuf>,
    /// File with the keys that encrypt secrets; must be the same on every node
    #[arg(long, value_name = "FILE")]
    secret_keys: Option<PathBuf>,
    /// Disable authentication; anyone who can reach this node has full access
    #[arg(long)]
    no_tokens: bool,
    /// Allow unencrypted traffic on a non-loopback listen address; use only on a trusted network
    #[arg(long)]
    insecure: bool,
    /// Require TLS on a loopback listen address too, as on any other address
    #[arg(long)]
    tls: bool,
    /// Certificate chain for HTTPS, in PEM, instead of one from the cluster CA; reloaded when it
    /// changes
    #[arg(long, value_name = "FILE")]
    tls_cert: Option<PathBuf>,
    /// Private key of --tls-cert
    #[arg(long, value_name = "FILE")]
    tls_key: Option<PathBuf>,
    /// Extra host name or IP address for this node's certificate (repeatable)
    #[arg(long = "tls-name", value_name = "NAME", value_delimiter = ',')]
    tls_names: Vec<String>,
    /// Settings of an OpenID Connect provider, for single sign-on
    #[arg(long, value_name = "FILE")]
    oidc: Option<PathBuf>,
    /// Join as a non-voting replica; `quorate cluster promote` makes it a voter
    #[arg(long)]
    learner: bool,
    /// Do not run tasks on this node
    #[arg(long)]
    no_worker: bool,
    /// Worker lease: how long a worker may be unreachable before its tasks are reassigned [default:
    /// 10s]
    #[arg(long, value_name = "DURATION")]
    lease: Option<Span>,
    /// Maximum time a follower waits for the leader before starting an election [default: 300ms]
    #[arg(long, value_name = "DURATION")]
    election_timeout: Option<Span>,
    /// Log entries between snapshots; also roughly how far back `quorate at` can go [default:
    /// 200000]
    #[arg(long, value_name = "ENTRIES")]
    snapshot_after: Option<u64>,
    /// Form a cluster of this many voters from nodes that share one --join list and cluster key
    #[arg(long, value_name = "VOTERS")]
    bootstrap_expect: Option<u32>,
    /// File with the first admin token of a new cluster [default: generate and print one]
    #[arg(long, value_name = "FILE")]
    admin_token_file: Option<PathBuf>,
    /// URL that users open, if behind a reverse proxy, such as `https://example.com/quorate`
    #[arg(long, value_name = "URL")]
    external_url: Option<String>,
    /// Trust X-Forwarded-* headers from this address or network (repeatable)
    #[arg(long = "trusted-proxy", value_name = "ADDRESS", value_delimiter = ',')]
    trusted_proxies: Vec<Network>,
    /// On SIGTERM, take no new tasks and wait up to this long for running ones [default: do not
    /// wait]
    #[arg(long, value_name = "DURATION")]
    drain_timeout: Option<Span>,
    /// Write scheduled backups to this directory
    #[arg(long, value_name = "DIR")]
    backup_dir: Option<PathBuf>,
    /// Time between scheduled backups [default: 24h]
    #[arg(long, value_name = "DURATION")]
    backup_every: Option<Span>,
    /// Number of scheduled backups to keep [default: 7]
    #[arg(long, value_name = "COUNT")]
    backup_keep: Option<u32>,
    /// Refuse new runs when the disk has less free space [default: 10% of the disk, between 64Mi
    /// and 16Gi; 64Mi with --dev]
    #[arg(long, value_name = "BYTES")]
    min_free_disk: Option<Size>,
    /// Format of the log on stderr: text or json [default: text]
    #[arg(long, value_name = "FORMAT")]
    log_format: Option<LogFormat>,
    /// Refuse new runs while this many are unfinished [default: 250000]
    #[arg(long, value_name = "COUNT")]
    max_live_runs: Option<u64>,
    /// Refuse new workflows while this many exist [default: 250000]
    #[arg(long, value_name = "COUNT")]
    max_workflows: Option<u64>,
    /// Export a trace of each run to this OTLP/HTTP endpoint, such as `http://localhost:4318`
    #[arg(long, value_name = "URL")]
    otlp_endpoint: Option<String>,
    /// Delete a finished run after this long [default: 70d; the newest 1000 runs of a workflow: 400d]
    #[arg(long, value_name = "DURATION")]
    retention_age: Option<Age>,
    /// Keep at most this many finished runs of each workflow [default: 10000]
    #[arg(long, value_name = "COUNT")]
    retention_runs: Option<u32>,
    /// Delete task logs this long after their run ends [default: --retention-age, or 70d]
    #[arg(long, value_name = "DURATION")]
    retention_log_age: Option<Age>,
    /// Delete artifacts this long after their run ends [default: --retention-age, or 70d]
    #[arg(long, value_name = "DURATION")]
    retention_artifact_age: Option<Age>,
    /// Keep at most this much of logs and artifacts on each worker and node [default: 10Gi]
    #[arg(long, value_name = "BYTES")]
    retention_size: Option<Size>,
    /// Longest age that a workflow's `retention` can set [default: 10 years]
    #[arg(long, value_name = "DURATION")]
    retention_max_age: Option<Age>,
    /// Most runs that a workflow's `retention` can set [default: 1000000]
    #[arg(long, value_name = "COUNT")]
    retention_max_runs: Option<u32>,
    /// Time between checks for expired runs, logs and artifacts [default: 1m]
    #[arg(long, value_name = "DURATION")]
    retention_interval: Option<Span>,
    /// Cut the log of a task attempt at this size [default: 10Mi]
    #[arg(long, value_name = "BYTES")]
    task_log_max_size: Option<LogSize>,
}

/// Arguments of `quorate worker`.
#[derive(Clone, Debug, clap::Args)]
#[command(args_conflicts_with_subcommands = true)]
pub(crate) struct WorkerArgs {
    #[command(subcommand)]
    pub(crate) verb: Option<worker::WorkerVerb>,
    /// Server addresses; one is enough if the others are reachable from here [default: from
    /// --address or the current context]
    #[arg(long, value_name = "HOST:PORT", value_delimiter = ',')]
    server: Vec<String>,
    /// Data directory for attempts and for results that are not yet recorded
    #[arg(long, value_name = "DIR", default_value = "quorate-worker")]
    data: PathBuf,
    /// File with a credential from `quorate worker credential create`; safer than the cluster key
    #[arg(long, value_name = "FILE", env = "QUORATE_WORKER_CREDENTIAL")]
    #[arg(conflicts_with = "cluster_key")]
    credential: Option<PathBuf>,
    /// Cluster key file: cluster.key in the data directory of any node
    #[arg(long, value_name = "FILE", env = "QUORATE_CLUSTER_KEY")]
    cluster_key: Option<PathBuf>,
    /// On SIGTERM, take no new tasks and wait up to this long for running ones [default: do not
    /// wait]
    #[arg(long, value_name = "DURATION", env = "QUORATE_DRAIN_TIMEOUT")]
    drain_timeout: Option<Span>,
    /// Format of the log on stderr: text or json [default: text]
    #[arg(long, value_name = "FORMAT", env = "QUORATE_LOG_FORMAT")]
    log_format: Option<LogFormat>,
    /// Cut the log of a task attempt at this size [default: 10Mi]
    #[arg(long, value_name = "BYTES", env = "QUORATE_TASK_LOG_MAX_SIZE")]
    task_log_max_size: Option<LogSize>,
    #[command(flatten)]
    worker: WorkerSettings,
}

/// Arguments of `quorate keeper`, passed by a worker.
#[derive(Clone, Debug, clap::Args)]
pub(crate) struct KeeperArgs {
    /// Data directory of the worker
    #[arg(long)]
    dir: PathBuf,
    /// Preferred containment for task processes
    #[arg(long)]
    containment: Containment,
    /// Supervise tasks that outlive the lease
    #[arg(long)]
    lasting: bool,
    /// Format of the log on stderr
    #[arg(long)]
    log_format: Option<LogFormat>,
    /// Soft limit on open files for tasks
    #[arg(long)]
    file_limit: Option<u64>,
}

/// Arguments of `quorate task`, passed by a keeper.
#[derive(Clone, Debug, clap::Args)]
pub(crate) struct TaskArgs {
    /// Task kind
    kind: String,
    /// File with the task specification
    spec: PathBuf,
}

/// Runs a task of a built-in kind, one that needs no external program.
pub(crate) fn task(args: &TaskArgs) -> ExitCode {
    quorate_worker::run_child(&args.kind, &args.spec)
}

/// Runs the keeper, the single-threaded process that starts and kills a worker's tasks.
pub(crate) fn keeper(args: &KeeperArgs) -> Exit {
    quorate_runtime::logging::init_service(args.log_format.unwrap_or_default());
    if let Some(limit) = args.file_limit {
        file_limit::restore(limit);
    }
    match quorate_worker::keeper::run(&args.dir, args.containment, args.lasting) {
        ExitCode::SUCCESS => Exit::Done,
        _ => Exit::Error,
    }
}

/// Settings of a worker, standalone or embedded in a server.
#[derive(Clone, Debug, clap::Args)]
struct WorkerSettings {
    /// Worker name [default: the hostname]
    #[arg(long)]
    name: Option<String>,
    /// Set a label that tasks can select with `runs_on` (repeatable)
    #[arg(long = "label", value_name = "KEY=VALUE", value_parser = key_value)]
    labels: Vec<(String, String)>,
    /// Worker group that tasks can select with `group`; short for --label group=NAME
    #[arg(long, value_name = "NAME")]
    group: Option<String>,
    /// Maximum number of concurrent tasks [default: based on the number of cores]
    #[arg(long)]
    slots: Option<u32>,
    /// CPU available to tasks with resource requests, such as 4 or 500m [default: all]
    #[arg(long, value_name = "CORES")]
    cpu: Option<Cores>,
    /// Memory available to tasks with resource requests, such as 8Gi [default: all]
    #[arg(long, value_name = "BYTES")]
    memory: Option<Memory>,
    /// Preferred containment for task processes: pidns, cgroup or pgroup [default: pidns]
    #[arg(long, value_name = "MODE")]
    containment: Option<Containment>,
    /// Preferred way to hide this node's data and keys from tasks: namespace, landlock, or none to
    /// turn isolation off [default: namespace]
    #[arg(long, value_name = "MODE")]
    isolation: Option<Isolation>,
    /// Hide another file or directory from tasks (repeatable)
    #[arg(long, value_name = "PATH")]
    hide: Vec<PathBuf>,
    /// Allow tasks to run as this user with `user`; the worker must run as root (repeatable)
    #[arg(long = "task-user", value_name = "NAME", value_delimiter = ',')]
    task_users: Vec<String>,
    /// Allow `http` tasks to reach addresses blocked by default, such as 127.0.0.1 or 127.0.0.0/8
    #[arg(long, value_name = "ADDRESS", value_delimiter = ',')]
    http_allow: Vec<Network>,
    #[command(flatten)]
    jobs: Box<JobSettings>,
}

/// Settings of a worker for remote jobs.
#[derive(Clone, Debug, clap::Args)]
struct JobSettings {
    /// Remote job kinds to run: docker, hooks, kubernetes, spark, ssh, or none [default: those
    /// detected]
    #[arg(long, value_name = "KIND", value_delimiter = ',', env = "QUORATE_KINDS")]
    kinds: Option<Vec<String>>,
    /// Maximum number of concurrent jobs that only wait for an engine [default: 1000]
    #[arg(long, value_name = "COUNT", env = "QUORATE_REMOTE_SLOTS")]
    remote_slots: Option<u32>,
    /// Program that runs containers [default: docker, or else podman]
    #[arg(long, value_name = "PROGRAM", env = "QUORATE_CONTAINER_CLI")]
    container_cli: Option<String>,
    /// Allow containers to mount exactly this host path; add :ro for read-only (repeatable)
    #[arg(long = "container-mount", value_name = "PATH", value_delimiter = ',')]
    #[arg(env = "QUORATE_CONTAINER_MOUNTS")]
    container_mounts: Option<Vec<PathBuf>>,
    /// Allow containers to ask for privileges
    #[arg(long, env = "QUORATE_CONTAINER_PRIVILEGED")]
    container_privileged: bool,
    /// Kubeconfig file for `kubernetes` tasks [default: KUBECONFIG, ~/.kube/config or in-cluster]
    #[arg(long, value_name = "FILE", env = "QUORATE_KUBECONFIG")]
    kubeconfig: Option<PathBuf>,
    /// Allow `kubernetes` tasks to create Jobs in this namespace (repeatable)
    #[arg(long = "kubernetes-namespace", value_name = "NAME", value_delimiter = ',')]
    #[arg(env = "QUORATE_KUBERNETES_NAMESPACES")]
    kubernetes_namespaces: Option<Vec<String>>,
}

impl From<JobSettings> for Overrides {
    fn from(jobs: JobSettings) -> Self {
        Self {
            kinds: jobs.kinds,
            remote_slots: jobs.remote_slots,
            container_cli: jobs.container_cli,
            container_mounts: jobs.container_mounts,
            container_privileged: jobs.container_privileged.then_some(true),
            kubeconfig: jobs.kubeconfig,
            kubernetes_namespaces: jobs.kubernetes_namespaces,
            ..Self::default()
        }
    }
}

fn all_labels(labels: Vec<(String, String)>, group: Option<String>) -> BTreeMap<String, String> {
    let group = group.map(|group| ("group".to_owned(), group));
    labels.into_iter().chain(group).collect()
}

impl From<ServerArgs> for Overrides {
    fn from(args: ServerArgs) -> Self {
        let labels = all_labels(args.worker.labels, args.worker.group);
        let join: Vec<_> = args.join.iter().map(|seed| connect::host_and_port(seed)).collect();
        Self {
            dev: args.dev.then_some(true),
            data: args.data,
            listen: args.listen,
            advertise: args.advertise,
            join: (!join.is_empty()).then_some(join),
            name: args.worker.name,
            labels: (!labels.is_empty()).then_some(labels),
            slots: args.worker.slots,
            cpu: args.worker.cpu,
            memory: args.worker.memory,
            containment: args.worker.containment,
            isolation: args.worker.isolation,
            hide: (!args.worker.hide.is_empty()).then_some(args.worker.hide),
            task_users: (!args.worker.task_users.is_empty()).then_some(args.worker.task_users),
            http_allow: (!args.worker.http_allow.is_empty()).then_some(args.worker.http_allow),
            alert_scripts: args.alert_scripts,
            cluster_key: args.cluster_key,
            secret_keys: args.secret_keys,
            secret_key: None,
            bundle_max_size: None,
            oidc: args.oidc,
            session_lifetime: None,
            tokens: args.no_tokens.then_some(false),
            insecure: args.insecure.then_some(true),
            tls: args.tls.then_some(true),
            tls_cert: args.tls_cert,
            tls_key: args.tls_key,
            tls_names: (!args.tls_names.is_empty()).then_some(args.tls_names),
            learner: args.learner.then_some(true),
            worker: args.no_worker.then_some(false),
            lease: args.lease,
            election_timeout: args.election_timeout,
            snapshot_after: args.snapshot_after,
            bootstrap_expect: args.bootstrap_expect,
            admin_token_file: args.admin_token_file,
            external_url: args.external_url,
            trusted_proxies: (!args.trusted_proxies.is_empty()).then_some(args.trusted_proxies),
            drain_timeout: args.drain_timeout,
            backup_dir: args.backup_dir,
            backup_every: args.backup_every,
            backup_keep: args.backup_keep,
            min_free_disk: args.min_free_disk,
            log_format: args.log_format,
            max_live_runs: args.max_live_runs,
            max_workflows: args.max_workflows,
            otlp_endpoint: args.otlp_endpoint,
            retention_age: args.retention_age,
            retention_runs: args.retention_runs,
            retention_log_age: args.retention_log_age,
            retention_artifact_age: args.retention_artifact_age,
            retention_size: args.retention_size,
            retention_max_age: args.retention_max_age,
            retention_max_runs: args.retention_max_runs,
            retention_interval: args.retention_interval,
            task_log_max_size: args.task_log_max_size,
            ..(*args.worker.jobs).into()
        }
    }
}

/// Runs a node until it receives a stop signal or fails.
///
/// # Errors
///
/// Fails if the node does not start or its storage fails.
pub(crate) async fn server(args: ServerArgs) -> anyhow::Result<Exit> {
    let file = args.config.clone();
    quorate_runtime::logging::init_service(Config::early_log_format(
        file.as_deref(),
        args.log_format,
    ));
    file_limit::raise();
    let config = Config::load(file.as_deref(), args.into())?;
    let (is_dev, drain_timeout) = (config.dev, config.drain_timeout);
    let (folder, peers) = (config.data.clone(), config.join.clone());
    let mut stops = Stops::new()?;
    let server = tokio::select! {
        server = systemd::starting(&peers, Box::pin(Server::start(config))) => {
            server.map_err(not_started)?
        }
        _ = stops.next() => {
            systemd::stopping(None);
            return Ok(Exit::Done);
        }
    };
    announce(&server, &folder)?;
    systemd::ready(&format!("Serving on {}", server.url()));
    let stop = tokio::select! {
        reason = server.stopped() => return Err(shutdown::storage_failed(&reason)),
        stop = stops.next() => stop,
    };
    systemd::stopping(drain_timeout);
    shutdown::server(server, stop, stops, drain_timeout, is_dev).await
}

/// Prints how to connect to a server that has started.
fn announce(server: &Server, folder: &Path) -> anyhow::Result<()> {
    if let Some(fingerprint) = server.ca_fingerprint() {
        eprint_line(format_args!("To connect, pass --ca-fingerprint {fingerprint}"));
    }
    let mut out = stdout();
    writeln!(out, "listening on {}", server.url())?;
    if let Some(token) = server.first_token() {
        writeln!(out, "export QUORATE_TOKEN={}", token.reveal())?;
        // Flush so that the token appears before the explanation on stderr.
        out.flush()?;
        if std::fs::read_link("/proc/self/fd/1").is_ok_and(|to| to == Path::new("/dev/null")) {
            let file = folder.join("admin.token");
            eprint_line(format_args!("To act as an admin, pass --token @{}", file.display()));
        } else {
            eprint_line("This is the admin token. Save it now: it will not be shown again.");
        }
        let key = cluster_key::file_in(folder);
        eprint_line(format_args!("To add nodes, start them with --cluster-key {}", key.display()));
    }
    Ok(out.flush()?)
}

/// Maps a startup error caused by the data on disk to its own exit code.
fn not_started(error: StartError) -> anyhow::Error {
    if let StartError::Open(refused) = &error
        && refused.is_storage_error()
    {
        return Failure::new(Exit::StorageFailed, refused.to_string()).into();
    }
    error.into()
}

/// Reads a worker's cluster keys, and reloads them when the file changes.
fn worker_endpoint(key_file: Option<PathBuf>) -> anyhow::Result<Endpoint> {
    let keys = key_file.as_deref().map(cluster_key::read).transpose()?;
    let security = Security::lenient(keys.unwrap_or_default());
    if let Some(file) = key_file {
        tokio::spawn(cluster_key::follow(file, None, security.clone()));
    }
    Ok(Endpoint { cluster: ClusterId::NONE, security })
}

/// Runs a worker until it receives a stop signal.
///
/// # Errors
///
/// Fails if the worker does not start.
pub(crate) async fn worker(global: &Global, args: WorkerArgs) -> anyhow::Result<Exit> {
    quorate_runtime::logging::init_service(args.log_format.unwrap_or_default());
    file_limit::raise();
    #[rustfmt::skip]
    let WorkerSettings {
        name, labels, group, slots, cpu, memory, containment, isolation, mut hide, task_users,
        http_allow, jobs,
    } = args.worker;
    let remote = Overrides::from(*jobs).remote();
    remote.check().map_err(|why| Failure::new(Exit::Usage, why))?;
    let drain_timeout = args.drain_timeout.map(|span| span.0);
    check_drain_timeout(drain_timeout).map_err(|why| Failure::new(Exit::Usage, why))?;
    hide.extend(args.cluster_key.clone());
    hide.extend(args.credential.clone());
    let (labels, resources) = (all_labels(labels, group), capacity::offered(cpu, memory));
    let profile = discovery::profile(name.as_deref(), &labels, slots, resources)?;
    let servers = if args.server.is_empty() { connect::addresses(global)? } else { args.server };
    let servers: Vec<_> = servers.iter().map(|server| connect::host_and_port(server)).collect();
    let status = format!("Started; servers: {}", servers.join(", "));
    let servers: Arc<dyn Servers> = match &args.credential {
        Some(file) => Arc::new(CredentialServers::new(servers, credential_file::read(file)?)),
        None => Arc::new(SeedServers::secured(servers, worker_endpoint(args.cluster_key)?)),
    };
    let mut stops = Stops::new()?;
    let mut options = WorkerOptions::new(args.data, profile, servers);
    options.keeper.containment = containment.unwrap_or(options.keeper.containment);
    options.isolation = Policy::new(isolation, hide, task_users);
    options.kinds.http_allow = http_allow;
    options.remote = remote;
    options.log_bytes_max = args.task_log_max_size.map_or(options.log_bytes_max, |size| size.0);
    let worker = Worker::start(options)?;
    // The worker retries its connection without limit, so readiness does not wait for a server.
    systemd::ready(&status);
    let stop = stops.next().await;
    systemd::stopping(drain_timeout);
    Ok(shutdown::worker(worker, stop, stops, drain_timeout).await)
}
