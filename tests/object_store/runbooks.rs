//! Runs the routine jobs of the manual as root, on a server that is installed as in
//! `production.md`: it runs as another user, who can only read its files.

use std::fs;
use std::os::unix::fs::{MetadataExt as _, PermissionsExt as _, chown};
use std::os::unix::process::CommandExt as _;
use std::path::PathBuf;
use std::process::Stdio;

use quorate_test_support::book::{blocks, filled};
use quorate_test_support::environment::binary;
use quorate_test_support::machine::is_root;
use quorate_test_support::minio::Minio;
use quorate_test_support::site::{Site, ok};
use quorate_test_support::skip::{skip, skipped};
use quorate_test_support::user::{Ran, Running};

use crate::harness::{Node, await_backup, eventually, minio};

const SECRETS: &str = include_str!("../../docs/secure/secrets.md");
const BACKUP: &str = include_str!("../../docs/operate/backup.md");

/// The service's user and group.
const SERVICE: u32 = 65_534;

struct Host {
    /// Supplies the administrator and the address. The server is `process`.
    node: Node,
    process: Option<Running>,
}

impl Host {
    fn install(minio: &Minio) -> Self {
        let mut host = Self { node: Node::new(), process: None };
        fs::set_permissions(host.node.user.home.path(), fs::Permissions::from_mode(0o755)).unwrap();
        // The service's user may have no access to the build's folder.
        let program = host.path("quorate");
        fs::hard_link(binary(), &program)
            .or_else(|_| fs::copy(binary(), &program).map(drop))
            .unwrap();
        for folder in ["data", "drill"] {
            fs::create_dir(host.path(folder)).unwrap();
            chown(host.path(folder), Some(SERVICE), Some(SERVICE)).unwrap();
        }
        host.run(&format!("cluster key new {}", host.text("cluster.key"))).exits(0);
        host.run(&format!("secret new-key {}", host.text("secret.keys"))).exits(0);
        fs::copy(minio.key_file(), host.path("s3.keys")).unwrap();
        for file in ["cluster.key", "secret.keys", "s3.keys"] {
            chown(host.path(file), Some(0), Some(SERVICE)).unwrap();
            fs::set_permissions(host.path(file), fs::Permissions::from_mode(0o440)).unwrap();
        }
        let [folder, cluster, secret, s3] =
            ["data", "cluster.key", "secret.keys", "s3.keys"].map(|name| host.text(name));
        let (address, endpoint) = (host.node.address, &minio.endpoint);
        let config = format!(
            "data = '{folder}'\nlisten = '{address}'\ntokens = false\nworker = false\n\
             cluster_key = '{cluster}'\nsecret_keys = '{secret}'\nhttp_allow = ['127.0.0.1/32']\n\
             object_store = 's3://lake/prod'\nobject_store_endpoint = '{endpoint}'\n\
             object_store_credentials = '{s3}'\nbackup_every = '1s'\n"
        );
        host.node.user.file("quorate.toml", &config);
        host.restart();
        host
    }

    fn path(&self, name: &str) -> PathBuf {
        self.node.path(name)
    }

    fn text(&self, name: &str) -> String {
        self.path(name).display().to_string()
    }

    fn run(&self, words: &str) -> Ran {
        self.node.run(words)
    }

    /// Starts a command line as the service's user, and waits for a string in its output.
    fn serve(&self, line: &str, log: &str, awaited: &str) -> Running {
        let file = fs::File::create(self.path(log)).unwrap();
        let mut command = self.node.user.program(self.path("quorate"));
        command.args(line.split_whitespace().skip(1)).uid(SERVICE).gid(SERVICE).current_dir("/");
        command.env("TMPDIR", "/tmp").stdin(Stdio::null()).stdout(file.try_clone().unwrap());
        let running = Running { child: command.stderr(file).spawn().unwrap(), streams: None };
        eventually(line, || {
            let log = fs::read_to_string(self.path(log)).unwrap();
            assert!(!log.lines().any(|line| line.starts_with("error:")), "{log}");
            log.contains(awaited)
        });
        running
    }

    fn restart(&mut self) {
        self.process = None;
        let line = format!("quorate server --config {}", self.text("quorate.toml"));
        self.process = Some(self.serve(&line, "log", "listening on"));
    }
}

fn host() -> Option<(Host, Minio)> {
    if !is_root() {
        skip("only root can run a server as another user");
        return None;
    }
    minio().map(|minio| (Host::install(&minio), minio))
}

#[test]
fn server_restarts_after_root_has_rotated_its_keys() {
    let Some((mut host, _minio)) = host() else { return skipped() };
    host.node.user.run_with_stdin("quorate secret set KEY", "a-value").exits(0);
    for line in blocks(SECRETS, "## Rotate the key").concat() {
        host.node.user.run(&filled(&line, &[("FILE", &host.text("secret.keys"))])).exits(0);
    }
    let file = host.text("cluster.key");
    let id = host.run(&format!("cluster key add {file}")).exits(0).word();
    host.run(&format!("cluster key promote {file} {id}")).exits(0);
    host.restart();
    host.run(&format!("cluster key prune {file} --yes")).exits(0);
    for file in ["secret.keys", "cluster.key"] {
        let found = host.path(file).metadata().unwrap();
        assert_eq!((found.uid(), found.gid(), found.mode() & 0o777), (0, SERVICE, 0o440), "{file}");
    }
    host.restart();
    host.run("secret test KEY").exits(0);
    host.run("cluster health --wait 30s").exits(0).prints("good");
}

#[test]
fn drill_reaches_neither_the_channel_nor_the_bucket() {
    let Some((mut host, minio)) = host() else { return skipped() };
    let hook = Site::start(|_| ok(""));
    host.run(&format!("channel set ops webhook url={}", hook.url("/hook"))).exits(0);
    host.node.user.run_with_stdin("quorate secret set KEY", "a-value").exits(0);
    host.run("apply examples/hello.quorate.yaml").exits(0);
    await_backup(&host.node);
    host.process = None;
    let objects = minio.keys();

    let own = Node::new();
    let (address, config) = (own.address.to_string(), host.text("quorate.toml"));
    let source = format!(
        "s3://lake/prod --object-store-endpoint {} --object-store-credentials {}",
        minio.endpoint,
        host.text("s3.keys")
    );
    let names = [("FILE", &*source), ("EMPTY", &host.text("drill")), ("OWN:PORT", &address)];
    let lines = blocks(BACKUP, "## Practise a restore").concat();
    let [restore, server] = [0, 1].map(|at| filled(&lines[at], &names));
    host.serve(&restore, "restore.log", "start the node").status();
    let _drill = host.serve(&server.replace("quorate.toml", &config), "drill.log", "listening on");

    own.run("ls workflows").exits(0).prints("hello");
    own.run("secret test KEY").exits(0);
    own.run("channel test ops").exits(1).prints_stderr("drill");
    let key = host.text("cluster.key");
    let worker = format!(
        "quorate worker --server {address} --cluster-key {key} --data {}",
        own.path("w").display()
    );
    let (_worker, said) = own.user.spawn_with_stderr_file(&worker);
    eventually("the worker is refused", || {
        fs::read_to_string(&said).unwrap().contains("restore drill")
    });
    // Long enough for two backups.
    std::thread::sleep(std::time::Duration::from_secs(2));
    assert_eq!((minio.keys(), hook.requests().len()), (objects, 0));
}
