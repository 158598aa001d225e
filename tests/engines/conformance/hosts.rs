//! The task kinds that run a script, each with a worker and its engine.

use std::any::Any;
use std::fs;

use quorate_test_support::docker::{DockerEngine, IMAGE};
use quorate_test_support::kubernetes::control_plane::{ControlPlane, Programs};
use quorate_test_support::kubernetes::pod_logs::PodLogs;
use quorate_test_support::skip::missing;
use serde_json::{Value, json};

use crate::harness::{Rig, Worker};
use crate::kubernetes::node::Node;
use crate::kubernetes::proxy::{Mode, Proxy};
use crate::ssh::Sshd;

const NAMESPACE: &str = "conformance";

/// A cluster that runs scripts of one kind. Every script can write to [`Rig::shared`].
pub(crate) struct Host {
    pub(super) kind: &'static str,
    pub(crate) settings: Value,
    _worker: Worker,
    _engine: Box<dyn Any>,
    pub(crate) rig: Rig,
}

impl Host {
    /// Starts `run`, `ssh`, `docker` or `kubernetes`. Returns `None` if it is not installed.
    pub(crate) fn start(kind: &'static str) -> Option<Self> {
        let rig = Rig::with_lease("60s");
        let shared = rig.shared().display().to_string();
        let (flags, settings, engine): (String, Value, Box<dyn Any>) = match kind {
            "run" => ("hooks".to_owned(), Value::Null, Box::new(())),
            "ssh" => {
                let server = Sshd::start(&rig)?;
                let key = format!("{shared}/user");
                let settings = json!({
                    "host": "127.0.0.1",
                    "port": server.address.port(),
                    "known_hosts": fs::read_to_string(rig.shared().join("known")).unwrap(),
                    "config": "none",
                    "options": {"IdentityFile": key, "KexAlgorithms": "curve25519-sha256"},
                });
                ("ssh".to_owned(), settings, Box::new(server))
            }
            "docker" => {
                let engine = DockerEngine::start()?;
                rig.program("engine", &format!("DOCKER_HOST={} exec docker \"$@\"", engine.host()));
                let mounts = [format!("{shared}:{shared}")];
                let settings =
                    json!({"image": IMAGE, "pull": "never", "network": "none", "mounts": mounts});
                let flags = format!("docker --container-cli engine --container-mount {shared}");
                (flags, settings, Box::new(engine))
            }
            "kubernetes" => {
                let plane = ControlPlane::start(&Programs::find().map_or_else(missing, Some)?);
                let logs = PodLogs::serve(plane.server_tls.clone());
                let node = Node::start(plane.admin.clone(), logs);
                plane.admin.create_namespace(NAMESPACE);
                let proxy = Proxy::start(plane.admin.clone(), Mode::Open);
                let kubeconfig = plane.kubeconfig_of("worker", &proxy.url, NAMESPACE);
                let flags = format!("kubernetes --kubeconfig {}", kubeconfig.display());
                (flags, json!({"image": "example.test/sh"}), Box::new((proxy, node, plane)))
            }
            other => panic!("{other} runs no script"),
        };
        let flags = format!("--slots 8 --kinds {flags}");
        let worker = rig.worker("w", &flags.split(' ').collect::<Vec<_>>(), &[]);
        Some(Self { kind, settings, _worker: worker, _engine: engine, rig })
    }

    pub(super) fn task(&self, id: &str, script: &str) -> Value {
        let mut task = json!({"id": id, self.kind: self.settings});
        match self.kind {
            "run" => task["run"] = json!(script),
            kind => task[kind]["run"] = json!(script),
        }
        task
    }
}
