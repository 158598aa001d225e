//! A private Vault server. Its own command is the client, so it shares no code with Quorate.

use std::fs;
use std::net::Ipv4Addr;
use std::os::unix::fs::PermissionsExt as _;
use std::path::PathBuf;
use std::process::{Command, Stdio};

use crate::environment::tools;
use crate::ports;
use crate::user::{Running, until};

const ROOT_TOKEN: &str = "root-token-of-the-test";

/// A server in development mode, with version 2 of the KV engine at `secret/`.
pub struct Vault {
    _process: Running,
    pub address: String,
    folder: tempfile::TempDir,
}

fn program() -> PathBuf {
    tools().join("vault/bin/vault")
}

impl Vault {
    /// Returns `None` if Vault is not installed.
    pub fn start() -> Option<Self> {
        program().exists().then_some(())?;
        let (address, folder) = (ports::reserve(Ipv4Addr::LOCALHOST), tempfile::tempdir().unwrap());
        let log = fs::File::create(folder.path().join("log")).unwrap();
        let mut command = Command::new(program());
        command.args(["server", "-dev", "-dev-no-store-token", "-dev-root-token-id", ROOT_TOKEN]);
        command.arg(format!("-dev-listen-address={address}"));
        command.env_clear().env("HOME", folder.path()).stdin(Stdio::null());
        // By default, it also takes the next port.
        command.env("VAULT_CLUSTER_ADDR", format!("https://{}", ports::closed()));
        let child = command.stdout(log.try_clone().unwrap()).stderr(log).spawn().unwrap();
        let process = Running { child, streams: None };
        let vault = Self { _process: process, address: format!("http://{address}"), folder };
        until("Vault starts", || vault.read("log").contains("Root Token:").then_some(()));
        vault.run(&format!("audit enable file file_path={}", vault.path("audit").display()));
        Some(vault)
    }

    pub fn path(&self, name: &str) -> PathBuf {
        self.folder.path().join(name)
    }

    fn read(&self, name: &str) -> String {
        fs::read_to_string(self.path(name)).unwrap_or_default()
    }

    /// Writes a private file, and returns its path.
    pub fn file(&self, name: &str, text: &str) -> String {
        fs::write(self.path(name), text).unwrap();
        fs::set_permissions(self.path(name), fs::Permissions::from_mode(0o600)).unwrap();
        self.path(name).display().to_string()
    }

    /// Runs `vault` as root with words that are split at spaces, and returns its output.
    #[track_caller]
    pub fn run(&self, words: &str) -> String {
        let mut command = Command::new(program());
        command.args(words.split(' ')).env_clear().env("HOME", self.folder.path());
        command.env("VAULT_ADDR", &self.address).env("VAULT_TOKEN", ROOT_TOKEN);
        Running::of(command.stdin(Stdio::null())).ends().exits(0).out.trim().to_owned()
    }

    /// Adds the policy `quorate`, which reads these paths of the API.
    pub fn allow(&self, paths: &[&str]) {
        let rule = |path: &&str| format!("path \"{path}\" {{ capabilities = [\"read\"] }}");
        let policy = self.file("policy", &paths.iter().map(rule).collect::<Vec<_>>().join("\n"));
        self.run(&format!("policy write quorate {policy}"));
    }

    /// Writes the file for `--vault` with these settings, and returns its path.
    pub fn settings(&self, login: &str) -> String {
        self.file("vault.toml", &format!("address = \"{}\"\n{login}\n", self.address))
    }

    /// Like [`settings`](Self::settings), with a token that has the policy `quorate`.
    pub fn token_settings(&self) -> String {
        let token = self.file("token", &self.run("token create -policy=quorate -field=token"));
        self.settings(&format!("token_file = \"{token}\""))
    }

    pub fn unseal(&self) {
        let log = self.read("log");
        let key = log.lines().find_map(|line| line.strip_prefix("Unseal Key: ")).unwrap();
        self.run(&format!("operator unseal {key}"));
    }

    /// Counts the requests for a path of the API, in Vault's audit log.
    pub fn requests(&self, operation: &str, path: &str) -> usize {
        let is_match = |line: &&str| {
            let record: serde_json::Value = serde_json::from_str(line).unwrap_or_default();
            let request = &record["request"];
            record["type"] == "request"
                && request["operation"] == operation
                && request["path"] == path
        };
        self.read("audit").lines().filter(is_match).count()
    }
}
