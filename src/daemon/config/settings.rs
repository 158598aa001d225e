//! The table of server settings.
//!
//! A row is `key: Type = "default", options;` under its description:
//!
//! - The key names the field of [`Config`], the TOML key, the `QUORATE_*` variable and the flag.
//! - The type implements [`Value`].
//! - The default is written as in an environment variable. Without one, the field is an `Option`
//!   and the row needs an example.
//! - The options are methods of [`Setting`].

use std::collections::BTreeMap;
use std::path::PathBuf;

use quorate_api::spec::job_kinds;
use quorate_api::view::Isolation;
use quorate_model::Containment;
use quorate_runtime::http::Network;
use quorate_runtime::logging::LogFormat;
use quorate_runtime::protocol::secret::Secret;
use quorate_worker::capacity::{Cores, Memory};
use serde::Deserialize;

use super::setting::{Scope, Setting};
use super::syntax::{Value, or_default};
use super::{Age, LISTEN_DEFAULT, LogSize, Size, Span};

macro_rules! field_type {
    ($type:ty) => { Option<<$type as Value>::Plain> };
    ($type:ty, $default:expr) => { <$type as Value>::Plain };
}

macro_rules! field_value {
    ($given:expr) => {
        $given.map(Value::into_plain)
    };
    ($given:expr, $default:expr) => {
        or_default($given, $default)
    };
}

macro_rules! settings {
    ($(
        $(#[doc = $doc:literal])+
        $key:ident: $type:ty $(= $default:expr)? $(, $option:ident($($argument:expr)?))*;
    )+) => {
        /// All settings, in the order of the help.
        pub(crate) static SETTINGS: &[Setting] = &[$(
            Setting::new::<$type>(stringify!($key), concat!($($doc),+), |all| &mut all.$key)
                $(.default($default))? $(.$option($($argument)?))*
        ),+];

        /// A partial configuration from one source. Also the format of the configuration file.
        #[derive(Default, Deserialize)]
        #[cfg_attr(test, derive(Debug, PartialEq))]
        #[serde(deny_unknown_fields)]
        pub(crate) struct Overrides {
            $($(#[doc = $doc])+ pub(crate) $key: Option<$type>,)+
        }

        /// The complete configuration of a node.
        #[cfg_attr(test, derive(Debug, PartialEq))]
        pub(crate) struct Config {
            $($(#[doc = $doc])+ pub(crate) $key: field_type!($type $(, $default)?),)+
            /// The secret keys themselves, separated by commas. Read only from the environment.
            pub(super) secret_key: Option<Secret>,
            /// Extra environment variables for every task of the embedded worker. Only a local run
            /// sets them, from `--env-file`. They may hold secrets, so never log them.
            pub(crate) task_env: BTreeMap<String, String>,
            /// Whether the node serves a local run. Tasks then ignore `user`, and run with a
            /// warning if their limits cannot be enforced.
            pub(crate) is_local_run: bool,
            /// The directory in which local runs keep their virtual environments.
            pub(crate) venvs: Option<PathBuf>,
        }

        impl Overrides {
            /// Fills in the defaults of the table, and checks nothing.
            pub(super) fn with_defaults(self) -> Config {
                Config {
                    $($key: field_value!(self.$key $(, $default)?),)+
                    secret_key: None,
                    task_env: BTreeMap::new(),
                    is_local_run: false,
                    venvs: None,
                }
            }
        }
    };
}

settings! {
    /// Start a single-node development cluster
    dev: bool = "false";
    /// Data directory
    data: PathBuf = "quorate-data", value_name("DIR");
    /// Address to listen on for clients, nodes and workers; port 0 picks a free port
    listen: String = LISTEN_DEFAULT, value_name("HOST:PORT");
    /// Address that others use to reach this node
    advertise: String, value_name("HOST:PORT"), unset("the listen address"), example("node-1:8780");
    /// Addresses of nodes to join on first start; may include this node
    join: Vec<String> = "", value_name("HOST:PORT");

    /// Worker name
    name: String, unset("the hostname"), example("node-1"), scope(Scope::WorkerFlag);
    /// Worker labels that tasks can select with `runs_on`
    labels: BTreeMap<String, String> = "", flag("label"), scope(Scope::WorkerFlag);
    /// Maximum number of concurrent tasks
    slots: u32, value_name("SLOTS"), unset("based on the number of cores"), example("8"),
        scope(Scope::WorkerFlag);
    /// CPU available to tasks with resource requests, such as 4 or 500m
    cpu: Cores, unset("all"), example("4"), scope(Scope::WorkerFlag);
    /// Memory available to tasks with resource requests, such as 8Gi
    memory: Memory, unset("all"), example("8Gi"), scope(Scope::WorkerFlag);
    /// Preferred containment for task processes: pidns, cgroup or pgroup
    containment: Containment = "pidns", scope(Scope::WorkerFlag);
    /// Preferred way to hide this node's data and keys from tasks: namespace, landlock, or none to
    /// turn isolation off
    isolation: Isolation = "namespace", scope(Scope::WorkerFlag);
    /// More files and directories to hide from tasks
    hide: Vec<PathBuf> = "", value_name("PATH"), keep_commas(), scope(Scope::WorkerFlag);
    /// Users that tasks may name in `user`; the worker must run as root
    task_users: Vec<String> = "", flag("task-user"), scope(Scope::WorkerFlag);
    /// Namespaces that may use this worker's home and credentials, as `default` does; * for all
    trusted_namespaces: Vec<String> = "", flag("trust-namespace"), scope(Scope::WorkerFlag);
    /// Run the tasks of a namespace as this user; the worker must run as root
    namespace_users: BTreeMap<String, String> = "", flag("namespace-user"),
        value_name("NAME=USER"), scope(Scope::WorkerFlag);
    /// Paths in the worker's home that every namespace may read, such as a Python installation
    expose: Vec<PathBuf> = "", value_name("PATH"), keep_commas(), scope(Scope::WorkerFlag);
    /// Allow `http` tasks to reach addresses blocked by default, such as 127.0.0.1 or 127.0.0.0/8
    http_allow: Vec<Network> = "", scope(Scope::WorkerFlag);

    /// Remote job kinds to run; `none`, or any of
    kinds: Vec<String>, choices(job_kinds), value_name("KIND"), unset("those detected"),
        example("docker,ssh"), scope(Scope::Jobs);
    /// Maximum number of concurrent jobs that only wait for an engine
    remote_slots: u32 = "1000", scope(Scope::Jobs);
    /// Program that runs containers
    container_cli: String, value_name("PROGRAM"), unset("docker, or else podman"),
        example("podman"), scope(Scope::Jobs);
    /// Exact host paths that containers may mount; add :ro for read-only
    container_mounts: Vec<PathBuf> = "", flag("container-mount"), value_name("PATH"),
        scope(Scope::Jobs);
    /// Allow containers to ask for privileges
    container_privileged: bool = "false", scope(Scope::Jobs);
    /// Kubeconfig file for `kubernetes` tasks
    kubeconfig: PathBuf, unset("KUBECONFIG, ~/.kube/config or in-cluster"),
        example("/etc/quorate/kubeconfig"), scope(Scope::Jobs);
    /// Namespaces in which `kubernetes` tasks may create Jobs
    kubernetes_namespaces: Vec<String> = "", flag("kubernetes-namespace"), scope(Scope::Jobs);

    /// Directory of programs that `script` channels may run while this node is the leader
    alert_scripts: PathBuf, value_name("DIR"), example("/etc/quorate/alerts");
    /// Key file of the cluster to join: cluster.key in the data directory of any of its nodes; a
    /// server saves the key with its data
    cluster_key: PathBuf, example("/etc/quorate/cluster.key"), scope(Scope::Worker);
    /// File with the keys that encrypt secrets; must be the same on every node
    secret_keys: PathBuf, example("/etc/quorate/secret.keys");
    /// Directory with a subdirectory of files for each namespace, for secrets with a `file:` source
    secrets_dir: PathBuf, value_name("DIR"), example("/run/secrets/quorate");
    /// Settings of a Vault server, for secrets with a `vault:` source; use the same on every node
    vault: PathBuf, example("/etc/quorate/vault.toml");
    /// Require API tokens
    tokens: bool, unset("true, except with --dev on loopback"), example("true"),
        negated("Disable authentication; anyone who can reach this node has full access");
    /// Allow unencrypted traffic on a non-loopback listen address; use only on a trusted network
    insecure: bool = "false";
    /// Require TLS on a loopback listen address too, as on any other address
    tls: bool = "false";
    /// Certificate chain for HTTPS, in PEM; reloaded when it changes
    tls_cert: PathBuf, unset("issued by the cluster CA"), example("/etc/quorate/tls.crt");
    /// Private key of --tls-cert
    tls_key: PathBuf, example("/etc/quorate/tls.key");
    /// Extra host names or IP addresses for this node's certificate
    tls_names: Vec<String> = "", flag("tls-name");

    /// Join as a non-voting replica; `quorate cluster promote` makes it a voter
    learner: bool = "false";
    /// Run tasks on this node
    worker: bool = "true", negated("Do not run tasks on this node");
    // A shorter lease detects dead workers sooner. A longer one survives longer leader outages
    // without killing tasks.
    /// Worker lease: how long a worker may be unreachable before it counts as lost
    lease: Span = "10s";
    /// Default time that a task keeps running without a leader; use the same on every node
    disconnect_grace: Span, unset("5m for a task that cannot repeat"), example("10m");
    /// Time a follower waits for the leader before starting an election; grows on slow machines
    election_timeout: Span = "300ms";
    /// Log entries between snapshots; also roughly how far back `quorate at` can go
    snapshot_after: u64 = "200000", value_name("ENTRIES");
    /// Largest upload of project files; use the same on every node
    bundle_max_size: Size = "256Mi";
    /// Settings of an OpenID Connect provider, for single sign-on; use the same on every node
    oidc: PathBuf, example("/etc/quorate/oidc.toml");
    /// Settings of an LDAP or Active Directory server, for sign-in; use the same on every node
    ldap: PathBuf, example("/etc/quorate/ldap.toml");
    /// How long a user stays signed in
    session_lifetime: Span = "12h";
    /// Form a cluster of this many voters from nodes that share one --join list and cluster key
    bootstrap_expect: u32, value_name("VOTERS"), example("3");
    /// File with the first admin token of a new cluster
    admin_token_file: PathBuf, unset("generate and print one"), example("/etc/quorate/admin.token");
    /// URL that users open, if behind a reverse proxy, such as `https://example.com/quorate`
    external_url: String, value_name("URL"), example("https://example.com/quorate");
    /// Trust X-Forwarded-* headers from these addresses or networks
    trusted_proxies: Vec<Network> = "", flag("trusted-proxy");
    /// Serve the Open API of this DolphinScheduler release: 3.1, 3.2, 3.3 or 3.4
    dolphinscheduler_api: String, value_name("VERSION"), example("3.2");
    /// Time zone of the times in that API, and of the workflows that it stores
    dolphinscheduler_timezone: String = "UTC", value_name("ZONE");
    /// On SIGTERM, take no new tasks and wait up to this long for running ones
    drain_timeout: Span, unset("do not wait"), example("5m"), scope(Scope::Worker);

    /// Keep finished logs, artifacts and scheduled backups in `s3://BUCKET/PREFIX` or
    /// `file:///DIRECTORY`; use the same on every node
    object_store: String, value_name("URL"), example("s3://quorate/prod");
    /// File with the keys for an s3:// URL
    object_store_credentials: PathBuf, example("/etc/quorate/s3.keys");
    /// URL of the S3 service; its host name may start with `{bucket}.`
    object_store_endpoint: String, value_name("URL"), unset("Amazon S3"),
        example("https://minio.example.com:9000");
    /// Region of the bucket
    object_store_region: String, value_name("REGION"), unset("us-east-1"), example("eu-west-1");
    /// CA certificates of the S3 service
    object_store_ca: PathBuf, unset("the system's"), example("/etc/quorate/s3-ca.pem");

    /// Write scheduled backups to this directory
    backup_dir: PathBuf, value_name("DIR"), example("/var/backups/quorate");
    /// Time between scheduled backups
    backup_every: Span = "24h";
    /// Number of scheduled backups to keep
    backup_keep: u32 = "7";
    /// Refuse new runs when the disk has less free space
    min_free_disk: Size, unset("10% of the disk, between 64Mi and 16Gi; 64Mi with --dev"),
        example("2Gi");
    /// Format of the log on stderr: text or json
    log_format: LogFormat = "text", scope(Scope::Worker);
    /// Also write every audit record to the log
    log_audit: bool = "false";
    // The two caps stop a runaway client, and are above the largest measured loads.
    /// Refuse new runs while this many are unfinished; use the same on every node
    max_live_runs: u64 = "250000";
    /// Refuse new workflows while this many exist; use the same on every node
    max_workflows: u64 = "250000";
    /// Export a trace of each run to this OTLP/HTTP endpoint, such as `http://localhost:4318`
    otlp_endpoint: String, value_name("URL"), example("http://localhost:4318");
    /// Export OpenLineage events to this URL; use the same on every node
    openlineage_url: String, value_name("URL"), example("http://localhost:5000");

    /// Delete a finished run after this long
    retention_age: Age, unset("70d; the newest 1000 runs of a workflow: 400d"), example("90d");
    /// Keep at most this many finished runs of each workflow
    retention_runs: u32, unset("10000"), example("50000");
    /// Delete task logs this long after their run ends
    retention_log_age: Age, unset("--retention-age, or 70d"), example("30d");
    /// Delete artifacts this long after their run ends
    retention_artifact_age: Age, unset("--retention-age, or 70d"), example("7d");
    /// Keep at most this much of logs and artifacts on each worker and node
    retention_size: Size, unset("10Gi"), example("50Gi");
    /// Longest age that a workflow's `retention` can set
    retention_max_age: Age, unset("10 years"), example("400d");
    /// Most runs that a workflow's `retention` can set
    retention_max_runs: u32, unset("1000000"), example("100000");
    /// Time between checks for expired runs, logs and artifacts
    retention_interval: Span = "1m";
    /// Time between scrubs, which read a node's stored files to find damage
    scrub_interval: Span = "1d";
    /// Most bytes that a scrub reads per second
    scrub_rate: Size = "8Mi";
    /// Cut the log of a task attempt at this size
    task_log_max_size: LogSize = "10Mi", scope(Scope::Worker);
}
