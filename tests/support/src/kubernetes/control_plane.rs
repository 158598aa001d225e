//! A real etcd, kube-apiserver and kube-controller-manager.

use std::fs;
use std::io::{Read as _, Write as _};
use std::net::{Ipv4Addr, SocketAddr, TcpListener, TcpStream};
use std::path::{Path, PathBuf};
use std::process::{Child, Command, Stdio};
use std::sync::Arc;
use std::time::{Duration, Instant};

use serde_json::{Value, json};
use tokio_rustls::rustls::pki_types::PrivateKeyDer;
use tokio_rustls::rustls::{
    ClientConfig, ClientConnection, RootCertStore, ServerConfig, StreamOwned,
};

use crate::environment::repository;

/// The name of the only node.
pub const NODE: &str = "stand-in";

const ROLE: &str = "deploy/kubernetes-role.yaml";

/// Each token equals the name of its user.
const USERS: &str = "admin,admin,admin,system:masters\nworker,worker,worker\n";

const AUDIT_POLICY: &str = "apiVersion: audit.k8s.io/v1\nkind: Policy\nrules: \
    [{level: Metadata, users: [worker], omitStages: [ResponseStarted, ResponseComplete]}]";

const READY_WITHIN: Duration = Duration::from_secs(300);

/// The programs of a control plane.
pub struct Programs([PathBuf; 3]);

impl Programs {
    /// Looks in `QUORATE_TEST_KUBERNETES_BIN` and on `PATH`. The error names a missing program.
    pub fn find() -> Result<Self, &'static str> {
        let lists = ["QUORATE_TEST_KUBERNETES_BIN", "PATH"].map(std::env::var_os);
        let find = |name| {
            let folders = lists.iter().flatten().flat_map(std::env::split_paths);
            folders.map(|folder| folder.join(name)).find(|file| file.is_file()).ok_or(name)
        };
        Ok(Self([find("etcd")?, find("kube-apiserver")?, find("kube-controller-manager")?]))
    }
}

/// A client of the API server with all permissions.
#[derive(Clone)]
pub struct Admin {
    pub address: SocketAddr,
    pub tls: Arc<ClientConfig>,
}

impl Admin {
    /// Sends a request, and returns the status and the body. The status is 0 without a response.
    pub fn try_send(&self, method: &str, path: &str, body: &str) -> (u16, Value) {
        let media_type = if method == "PATCH" { "merge-patch+json" } else { "yaml" };
        let mut response = Vec::new();
        if let Ok(socket) = TcpStream::connect(self.address) {
            socket.set_read_timeout(Some(READY_WITHIN)).unwrap();
            socket.set_nodelay(true).unwrap();
            let tls = ClientConnection::new(Arc::clone(&self.tls), self.address.ip().into());
            let mut stream = StreamOwned::new(tls.unwrap(), socket);
            // With HTTP/1.0, the body is not chunked and ends with the connection.
            let request = format!(
                "{method} {path} HTTP/1.0\r\nAuthorization: Bearer admin\r\n\
                 Content-Type: application/{media_type}\r\nContent-Length: {}\r\n\r\n{body}",
                body.len()
            );
            drop(stream.write_all(request.as_bytes()));
            drop(stream.read_to_end(&mut response));
        }
        let response = String::from_utf8_lossy(&response);
        let code = response.split(' ').nth(1).and_then(|code| code.parse().ok()).unwrap_or(0);
        let body = response.split_once("\r\n\r\n").map_or("", |(_, body)| body);
        (code, serde_json::from_str(body).unwrap_or_else(|_| body.into()))
    }

    /// Sends a request that must succeed.
    #[track_caller]
    pub fn send(&self, method: &str, path: &str, body: &Value) -> Value {
        let body = if body.is_null() { String::new() } else { body.to_string() };
        let (code, answer) = self.try_send(method, path, &body);
        assert!((200..300).contains(&code), "{method} {path}: {code} {answer}");
        answer
    }

    /// Returns the items of a collection.
    #[track_caller]
    pub fn list(&self, path: &str) -> Vec<Value> {
        serde_json::from_value(self.send("GET", path, &Value::Null)["items"].take()).unwrap()
    }

    /// Creates a namespace in which the user `worker` has the role that the docs prescribe.
    pub fn create_namespace(&self, name: &str) {
        self.send("POST", "/api/v1/namespaces", &json!({"metadata": {"name": name}}));
        let rbac = format!("/apis/rbac.authorization.k8s.io/v1/namespaces/{name}");
        let role = fs::read_to_string(repository().join(ROLE)).unwrap();
        assert_eq!(self.try_send("POST", &format!("{rbac}/roles"), &role).0, 201);
        let binding = json!({
            "metadata": {"name": "quorate-jobs"},
            "roleRef": {"kind": "Role", "name": "quorate-jobs"},
            "subjects": [{"kind": "User", "name": "worker"}],
        });
        self.send("POST", &format!("{rbac}/rolebindings"), &binding);
        self.await_permission(name, "namespaces", "get", true);
    }

    /// Waits until the authorizer has seen a change to the permissions of the user `worker`.
    pub fn await_permission(&self, namespace: &str, resource: &str, verb: &str, is_allowed: bool) {
        let attributes = json!({"namespace": namespace, "resource": resource, "verb": verb});
        let review = json!({"spec": {"user": "worker", "resourceAttributes": attributes}});
        let path = "/apis/authorization.k8s.io/v1/subjectaccessreviews";
        assert!(poll(|| self.send("POST", path, &review)["status"]["allowed"] == is_allowed));
    }

    /// Registers the node, whose kubelet endpoint is at this address.
    pub fn create_node(&self, kubelet: SocketAddr) {
        let status = json!({
            "addresses": [{"type": "InternalIP", "address": kubelet.ip()}],
            "daemonEndpoints": {"kubeletEndpoint": {"Port": kubelet.port()}},
        });
        let node = self.send(
            "POST",
            "/api/v1/nodes",
            &json!({"metadata": {"name": NODE}, "status": status}),
        );
        assert_eq!(node["status"]["daemonEndpoints"], status["daemonEndpoints"]);
    }

    /// Assigns a pod to the node, as the scheduler does. Returns `false` if the pod is deleted.
    pub fn bind(&self, pod: &Value) -> bool {
        let binding =
            json!({"metadata": {"name": pod["metadata"]["name"]}, "target": {"name": NODE}});
        self.try_send("POST", &format!("{}/binding", path_of(pod)), &binding.to_string()).0 == 201
    }

    /// Changes the status of a pod, unless it is gone.
    pub fn set_status(&self, pod: &Value, status: &Value) {
        let patch = json!({ "status": status }).to_string();
        let (code, answer) = self.try_send("PATCH", &format!("{}/status", path_of(pod)), &patch);
        assert!(matches!(code, 200 | 404), "{code} {answer}");
    }

    /// Sets the phase of a pod and the state of its first container, as the kubelet does.
    pub fn set_state(&self, pod: &Value, phase: &str, state: &Value) {
        let container = json!({"name": pod["spec"]["containers"][0]["name"], "state": state});
        self.set_status(pod, &json!({"phase": phase, "containerStatuses": [container]}));
    }
}

/// Returns the API path of a pod.
pub fn path_of(pod: &Value) -> String {
    let field = |name: &str| pod["metadata"][name].as_str().unwrap();
    format!("/api/v1/namespaces/{}/pods/{}", field("namespace"), field("name"))
}

fn poll(mut is_done: impl FnMut() -> bool) -> bool {
    let deadline = Instant::now() + READY_WITHIN;
    while Instant::now() < deadline {
        if is_done() {
            return true;
        }
        std::thread::sleep(Duration::from_millis(200));
    }
    false
}

/// A running control plane. Killed when dropped.
pub struct ControlPlane {
    pub admin: Admin,
    /// The TLS settings for a kubelet endpoint.
    pub server_tls: Arc<ServerConfig>,
    processes: Vec<Child>,
    folder: tempfile::TempDir,
}

impl ControlPlane {
    pub fn start(Programs([etcd, api_server, controllers]): &Programs) -> Self {
        // These programs cannot listen on port 0. On an address of their own, no other test can
        // take a port between our check and their start.
        let [_, a, b, c] = std::process::id().to_be_bytes();
        let ip = Ipv4Addr::new(127, a | 0x40, b, c);
        let listeners = [(); 3].map(|()| TcpListener::bind((ip, 0)).unwrap());
        let [address, store, peer] = listeners.map(|listener| listener.local_addr().unwrap());
        let mut plane = Self::with_keys(address);
        let flags = format!(
            "--data-dir=etcd --listen-client-urls=http://{store} \
             --advertise-client-urls=http://{store} --listen-peer-urls=http://{peer} \
             --initial-advertise-peer-urls=http://{peer} --initial-cluster=default=http://{peer}"
        );
        plane.spawn(etcd, &flags);
        let flags = format!(
            "--etcd-servers=http://{store} --bind-address={ip} --advertise-address={ip} \
             --secure-port={} --tls-cert-file=cert.pem --tls-private-key-file=key.pem \
             --endpoint-reconciler-type=none --service-cluster-ip-range=10.96.0.0/24 \
             --token-auth-file=users --authorization-mode=RBAC --service-account-key-file=cert.pem \
             --service-account-signing-key-file=key.pem --service-account-issuer=https://{address} \
             --disable-admission-plugins=ServiceAccount --audit-policy-file=audit.yaml \
             --audit-log-path=audit.log --kubelet-preferred-address-types=InternalIP",
            address.port()
        );
        plane.spawn(api_server, &flags);
        let is_ready = poll(|| {
            let has_exited = plane.processes.iter_mut().any(|it| it.try_wait().unwrap().is_some());
            assert!(!has_exited, "the control plane has stopped:\n{}", plane.log());
            plane.admin.try_send("GET", "/readyz", "").0 == 200
        });
        assert!(is_ready, "the API server is not ready:\n{}", plane.log());
        let kubeconfig = plane.kubeconfig_of("admin", &format!("https://{address}"), "default");
        let flags = format!(
            "--kubeconfig={} --leader-elect=false --secure-port=0 --kube-api-qps=200 \
             --controllers=job,garbagecollector",
            kubeconfig.file_name().unwrap().display()
        );
        plane.spawn(controllers, &flags);
        plane
    }

    fn with_keys(address: SocketAddr) -> Self {
        let folder = tempfile::tempdir().unwrap();
        let pair = rcgen::generate_simple_self_signed([address.ip().to_string()]).unwrap();
        let (cert_pem, key_pem) = (pair.cert.pem(), pair.signing_key.serialize_pem());
        let files = [
            ("cert.pem", &*cert_pem),
            ("key.pem", &key_pem),
            ("users", USERS),
            ("audit.yaml", AUDIT_POLICY),
        ];
        for (name, text) in files {
            fs::write(folder.path().join(name), text).unwrap();
        }
        let mut roots = RootCertStore::empty();
        roots.add(pair.cert.der().clone()).unwrap();
        #[expect(deprecated, reason = "the build has only one cryptography provider")]
        let tls = ClientConfig::builder().with_root_certificates(roots).with_no_client_auth();
        let key = PrivateKeyDer::Pkcs8(pair.signing_key.serialize_der().into());
        #[expect(deprecated, reason = "the build has only one cryptography provider")]
        let server = ServerConfig::builder().with_no_client_auth();
        let server_tls = Arc::new(server.with_single_cert(vec![pair.cert.into()], key).unwrap());
        let admin = Admin { address, tls: Arc::new(tls) };
        Self { admin, server_tls, processes: Vec::new(), folder }
    }

    fn spawn(&mut self, program: &Path, flags: &str) {
        let folder = self.folder.path();
        let log = fs::File::options().create(true).append(true).open(folder.join("log")).unwrap();
        let mut command = Command::new(program);
        command.args(flags.split(' ')).current_dir(folder);
        command.env_clear().env("HOME", folder).env("ETCD_UNSAFE_NO_FSYNC", "true");
        command.stdin(Stdio::null()).stdout(Stdio::null()).stderr(log);
        self.processes.push(command.spawn().unwrap());
    }

    /// Returns the end of the programs' log.
    fn log(&self) -> String {
        let log = fs::read_to_string(self.folder.path().join("log")).unwrap_or_default();
        let lines: Vec<&str> = log.lines().collect();
        lines[lines.len().saturating_sub(20)..].join("\n")
    }

    /// Writes a kubeconfig for the user `worker`.
    pub fn kubeconfig(&self, namespace: &str) -> PathBuf {
        self.kubeconfig_of("worker", &format!("https://{}", self.admin.address), namespace)
    }

    /// Writes a kubeconfig whose context is named `test`.
    pub fn kubeconfig_of(&self, user: &str, server: &str, namespace: &str) -> PathBuf {
        let context = json!({"cluster": "c", "user": "u", "namespace": namespace});
        let cluster = json!({"server": server, "certificate-authority": "cert.pem"});
        let config = json!({
            "apiVersion": "v1",
            "kind": "Config",
            "current-context": "test",
            "contexts": [{"name": "test", "context": context}],
            "clusters": [{"name": "c", "cluster": cluster}],
            "users": [{"name": "u", "user": {"token": user}}],
        });
        let (_, path) =
            tempfile::NamedTempFile::new_in(self.folder.path()).unwrap().keep().unwrap();
        fs::write(&path, config.to_string()).unwrap();
        path
    }

    /// Returns the requests of the user `worker` so far, such as `watch jobs`, from the audit log.
    pub fn requests(&self) -> Vec<String> {
        let log = fs::read_to_string(self.folder.path().join("audit.log")).unwrap_or_default();
        let events = log.lines().filter_map(|line| serde_json::from_str::<Value>(line).ok());
        let describe = |event: Value| {
            let object = &event["objectRef"];
            let resource = object["subresource"].as_str().or_else(|| object["resource"].as_str());
            format!("{} {}", event["verb"].as_str().unwrap(), resource.unwrap_or_default())
        };
        events.map(describe).collect()
    }
}

impl Drop for ControlPlane {
    fn drop(&mut self) {
        for process in self.processes.iter_mut().rev() {
            drop(process.kill());
            drop(process.wait());
        }
    }
}
