//! The long-running commands: `server`, `worker` and the hidden `keeper`.

use std::io::Write as _;
use std::path::{Path, PathBuf};
use std::process::ExitCode;
use std::sync::Arc;
use std::time::Duration;

use quorate_cli::commands::admin::worker;
use quorate_cli::render::stdio::{eprint_line, stdout};
use quorate_cli::session::connect;
use quorate_cli::session::exit::{Exit, Failure};
use quorate_cli::session::options::Global;
use quorate_cli::session::signals::Stops;
use quorate_model::Containment;
use quorate_raft::ClusterId;
use quorate_raft::codec::{Endpoint, Security};
use quorate_runtime::logging::LogFormat;
use quorate_worker::capacity;
use quorate_worker::credential::CredentialServers;
use quorate_worker::discovery::{self, SeedServers};
use quorate_worker::{Servers, Worker, WorkerOptions, file_limit};

use super::{shutdown, systemd};
use crate::commands::credential_file;
use crate::daemon::config::{
    Config, Overrides, ServerFlags, Span, WorkerFlags, check_drain_timeout, check_slots,
};
use crate::daemon::{Server, StartError, cluster_key};

/// Arguments of `quorate server`.
#[derive(Clone, Debug, clap::Args)]
pub(crate) struct ServerArgs {
    /// Read settings from a TOML file
    #[arg(long, value_name = "FILE")]
    config: Option<PathBuf>,
    #[command(flatten)]
    settings: ServerFlags,
}

/// Arguments of `quorate worker`.
#[derive(Clone, Debug, clap::Args)]
#[command(args_conflicts_with_subcommands = true)]
pub(crate) struct WorkerArgs {
    #[command(subcommand)]
    pub(crate) verb: Option<worker::WorkerVerb>,
    /// Server addresses; one is enough, because the worker learns the others [default: from
    /// --address or the current context]
    #[arg(long, value_name = "HOST:PORT", value_delimiter = ',')]
    server: Vec<String>,
    /// Data directory for attempts and for results that are not yet recorded
    #[arg(long, value_name = "DIR", default_value = "quorate-worker")]
    data: PathBuf,
    /// File with a credential from `quorate worker credential create`; safer than the cluster key
    #[arg(long, value_name = "FILE", env = "QUORATE_WORKER_CREDENTIAL")]
    #[arg(conflicts_with = "cluster-key")]
    credential: Option<PathBuf>,
    /// Declare that neither this process nor its disk will return, as on a spot machine
    #[arg(long)]
    ephemeral: bool,
    /// Exit after this long without work; needs --ephemeral
    #[arg(long, value_name = "DURATION", requires = "ephemeral", value_parser = idle_timeout)]
    idle_timeout: Option<Duration>,
    #[command(flatten)]
    settings: WorkerFlags,
}

fn idle_timeout(text: &str) -> Result<Duration, String> {
    let Span(timeout) = text.parse::<Span>().map_err(|error| error.to_string())?;
    let at_once = "the worker would leave before its first task; use a duration such as 5m";
    Some(timeout).filter(|it| !it.is_zero()).ok_or_else(|| at_once.to_owned())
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
    let collect = quorate_worker::attempt::collect;
    match quorate_worker::keeper::run(&args.dir, args.containment, args.lasting, collect) {
        ExitCode::SUCCESS => Exit::Done,
        _ => Exit::Error,
    }
}

/// Runs a node until it receives a stop signal or fails.
///
/// # Errors
///
/// Fails if the node does not start or its storage fails.
pub(crate) async fn server(args: ServerArgs) -> anyhow::Result<Exit> {
    let (file, flags) = (args.config.as_deref(), args.settings.apply(Overrides::default()));
    quorate_runtime::logging::init_service(Config::early_log_format(file, flags.log_format));
    file_limit::raise();
    let mut config = Config::load(file, &args.settings)?;
    if let Some(seeds) = flags.join {
        // The flag also takes URLs.
        config.join = seeds.iter().map(|seed| connect::host_and_port(seed)).collect();
    }
    let drain_timeout = config.drain_timeout;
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
    shutdown::server(server, stop, stops, drain_timeout).await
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
    let config = args.settings.to_config();
    quorate_runtime::logging::init_service(config.log_format);
    file_limit::raise();
    config.remote().check().map_err(|why| Failure::new(Exit::Usage, why))?;
    let drain_timeout = config.drain_timeout;
    check_drain_timeout(drain_timeout).map_err(|why| Failure::new(Exit::Usage, why))?;
    check_slots(config.slots).map_err(|why| Failure::new(Exit::Usage, why))?;
    let hidden = config.hide.iter().chain(&config.cluster_key).chain(&args.credential);
    let resources = capacity::offered(config.cpu, config.memory);
    let profile =
        discovery::profile(config.name.as_deref(), &config.labels, config.slots, resources)?;
    let servers = if args.server.is_empty() { connect::addresses(global)? } else { args.server };
    let servers: Vec<_> = servers.iter().map(|server| connect::host_and_port(server)).collect();
    let status = format!("Started; servers: {}", servers.join(", "));
    let servers: Arc<dyn Servers> = match &args.credential {
        Some(file) => Arc::new(CredentialServers::new(servers, credential_file::read(file)?)),
        None => {
            Arc::new(SeedServers::secured(servers, worker_endpoint(config.cluster_key.clone())?))
        }
    };
    let mut stops = Stops::new()?;
    let mut options = WorkerOptions::new(args.data, profile, servers);
    config.configure_worker(&mut options, hidden.cloned().collect());
    options.is_ephemeral = args.ephemeral;
    let worker = Worker::start(options)?;
    // The worker retries its connection without limit, so readiness does not wait for a server.
    systemd::ready(&status);
    let stop = tokio::select! {
        stop = stops.next() => stop,
        why = worker.unneeded(args.idle_timeout) => {
            systemd::stopping(drain_timeout);
            return shutdown::unneeded(worker, why, stops, drain_timeout).await;
        }
    };
    systemd::stopping(drain_timeout);
    shutdown::worker(worker, stop, stops, drain_timeout, args.ephemeral).await
}
