//! A private MinIO server with one bucket. `curl` is the client, so it shares no code with Quorate.

use std::collections::BTreeSet;
use std::fs;
use std::net::{Ipv4Addr, SocketAddr};
use std::os::unix::fs::PermissionsExt as _;
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};

use crate::environment::tools;
use crate::ports;
use crate::user::{Running, until};

pub const BUCKET: &str = "lake";
pub const KEY_ID: &str = "tester";
pub const KEY: &str = "s3cr3t/of+the=lake";

pub struct Minio {
    process: Option<Running>,
    pub address: SocketAddr,
    pub endpoint: String,
    /// Further settings, which apply from the next [`resume`](Self::resume).
    pub env: Vec<(&'static str, String)>,
    folder: tempfile::TempDir,
}

fn program() -> PathBuf {
    tools().join("minio/bin/minio")
}

impl Minio {
    /// Serves HTTPS if it gets a certificate and its key. Returns `None` if MinIO is not installed.
    pub fn start(tls: Option<(&str, &str)>) -> Option<Self> {
        program().exists().then_some(())?;
        let (address, folder) = (ports::reserve(Ipv4Addr::LOCALHOST), tempfile::tempdir().unwrap());
        let endpoint = format!("{}://{address}", if tls.is_some() { "https" } else { "http" });
        let mut minio = Self { process: None, address, endpoint, env: Vec::new(), folder };
        fs::create_dir(minio.folder.path().join("certs")).unwrap();
        if let Some((certificate, key)) = tls {
            fs::write(minio.certificate(), certificate).unwrap();
            fs::write(minio.certificate().with_file_name("private.key"), key).unwrap();
        }
        minio.write_key_file(KEY);
        minio.resume();
        until("MinIO creates the bucket", || minio.request("PUT", "", "").then_some(()));
        Some(minio)
    }

    pub fn kill(&mut self) {
        self.process = None;
    }

    /// Starts the process, and does not wait for it.
    pub fn resume(&mut self) {
        let mut command = Command::new(program());
        command.args(["server", "objects", "--certs-dir", "certs", "--address"]);
        command.arg(self.address.to_string()).current_dir(&self.folder).stdin(Stdio::null());
        command.env_clear().env("HOME", self.folder.path());
        command.envs([
            ("MINIO_UPDATE", "off"),
            ("MINIO_BROWSER", "off"),
            ("MINIO_DOMAIN", "s3.localhost"),
        ]);
        command.envs([("MINIO_ROOT_USER", KEY_ID), ("MINIO_ROOT_PASSWORD", KEY)]);
        command.envs(self.env.iter().cloned());
        self.process = Some(Running::of(&mut command));
    }

    pub fn certificate(&self) -> PathBuf {
        self.folder.path().join("certs/public.crt")
    }

    pub fn key_file(&self) -> PathBuf {
        self.folder.path().join("s3.keys")
    }

    pub fn write_key_file(&self, key: &str) {
        let text =
            format!("[default]\naws_access_key_id = {KEY_ID}\naws_secret_access_key = {key}\n");
        fs::write(self.key_file(), text).unwrap();
        fs::set_permissions(self.key_file(), fs::Permissions::from_mode(0o600)).unwrap();
    }

    /// Returns the flags with which Quorate reaches this server.
    pub fn flags(&self) -> String {
        let (endpoint, keys) = (&self.endpoint, self.key_file());
        format!("--object-store-endpoint {endpoint} --object-store-credentials {}", keys.display())
    }

    /// Writes an object. The key is percent-encoded, and `[1-9]` in it stands for many keys.
    pub fn put(&self, key: &str, content: &str) {
        assert!(self.request("PUT", key, content), "MinIO refused {key}");
    }

    fn request(&self, method: &str, key: &str, body: &str) -> bool {
        let mut curl = Command::new("curl");
        curl.args(["-q", "--silent", "--fail", "--fail-early", "--noproxy", "*", "-X", method]);
        curl.args(["--aws-sigv4", "aws:amz:us-east-1:s3", "--user", &format!("{KEY_ID}:{KEY}")]);
        curl.args(["-H", "x-amz-content-sha256: UNSIGNED-PAYLOAD", "--data-raw", body]);
        if self.certificate().exists() {
            curl.arg("--cacert").arg(self.certificate());
        }
        let output = curl.arg(format!("{}/{BUCKET}/{key}", self.endpoint)).output();
        output.expect("curl is installed").status.success()
    }

    /// Lists the keys, from MinIO's own files.
    pub fn keys(&self) -> Vec<String> {
        let files = files_under(&self.folder.path().join("objects").join(BUCKET));
        files.iter().filter_map(|file| Some(file.strip_suffix("/xl.meta")?.to_owned())).collect()
    }
}

/// Lists the relative paths of all files under a folder that may be changing.
pub fn files_under(root: &Path) -> BTreeSet<String> {
    let (mut files, mut pending) = (BTreeSet::new(), vec![root.to_owned()]);
    while let Some(path) = pending.pop() {
        if path.is_file() {
            files.insert(path.strip_prefix(root).unwrap().to_string_lossy().into_owned());
        }
        pending.extend(fs::read_dir(path).into_iter().flatten().flatten().map(|it| it.path()));
    }
    files
}
