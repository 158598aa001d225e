//! Database servers, each private to one test. A test is skipped if its server is not installed, or
//! fails if `QUORATE_TESTS_COMPULSORY` is set.

use std::fs;
use std::os::unix::fs::{PermissionsExt as _, chown};
use std::os::unix::process::CommandExt as _;
use std::path::{Path, PathBuf};
use std::process::{Child, Command, Output, Stdio};
use std::thread;
use std::time::{Duration, Instant};

use crate::user::missing;

/// Timeout for a server to start and for a command to finish.
pub(crate) const TIMEOUT: Duration = Duration::from_secs(60);

/// How often to check whether the server is ready.
pub(crate) const POLL: Duration = Duration::from_millis(50);

/// The uid of `nobody`, for servers that refuse to run as root.
const NOBODY: u32 = 65_534;

/// A PostgreSQL server in a temporary directory. Stopped on drop.
pub(crate) struct Postgres {
    pub(crate) home: tempfile::TempDir,
    programs: PathBuf,
    /// The port, which also names the Unix socket.
    port: u16,
    server: Child,
}

/// PostgreSQL's default port.
const PORT: u16 = 5432;

impl Drop for Postgres {
    fn drop(&mut self) {
        // An immediate stop also ends the child processes. The data is disposable.
        let _ = self.run("pg_ctl", &["stop", "-m", "immediate", "-D", &self.data()]);
        drop(self.server.kill());
        drop(self.server.wait());
    }
}

/// The directory with PostgreSQL's programs, if it is installed.
fn programs() -> Option<PathBuf> {
    let path = std::env::var_os("PATH").unwrap_or_default();
    let versions = fs::read_dir("/usr/lib/postgresql").into_iter().flatten();
    let debian = versions.filter_map(|entry| Some(entry.ok()?.path().join("bin")));
    let has_all = |dir: &PathBuf| {
        ["initdb", "postgres", "pg_ctl", "psql"].iter().all(|name| dir.join(name).is_file())
    };
    debian.chain(std::env::split_paths(&path)).find(has_all)
}

fn is_root() -> bool {
    fs::metadata("/proc/self").is_ok_and(|found| std::os::unix::fs::MetadataExt::uid(&found) == 0)
}

/// A command that runs as the current user, or as `nobody` instead of root.
fn command(program: &Path) -> Command {
    let mut command = Command::new(program);
    if is_root() {
        command.uid(NOBODY).gid(NOBODY);
    }
    command.current_dir("/").env_remove("PGOPTIONS").stdin(Stdio::null());
    command
}

impl Postgres {
    /// Starts a server. Returns `None` if PostgreSQL is not installed.
    pub(crate) fn start() -> Option<Self> {
        Self::start_at(PORT, &[])
    }

    /// Starts a server that also listens on `localhost` with TLS.
    #[cfg(feature = "sql")]
    pub(crate) fn start_with_tls() -> Option<Self> {
        let free = std::net::TcpListener::bind("127.0.0.1:0").unwrap().local_addr().unwrap();
        Self::start_at(free.port(), &["listen_addresses=127.0.0.1", "ssl=on"])
    }

    fn start_at(port: u16, settings: &[&str]) -> Option<Self> {
        let Some(programs) = programs() else { return missing("PostgreSQL") };
        let home = tempfile::tempdir().unwrap();
        if is_root() {
            chown(home.path(), Some(NOBODY), Some(NOBODY)).unwrap();
        }
        let cluster = home.path().join("data");
        let initdb = command(&programs.join("initdb"))
            .args(["--auth=trust", "--username=quorate", "--no-sync", "--pgdata"])
            .arg(&cluster)
            .output()
            .unwrap();
        assert!(initdb.status.success(), "{}", String::from_utf8_lossy(&initdb.stderr));
        for (from, to) in [("cert.pem", "server.crt"), ("key.pem", "server.key")] {
            let from = Path::new(env!("CARGO_MANIFEST_DIR")).join("tests/kinds/tls").join(from);
            let to = cluster.join(to);
            fs::copy(from, &to).unwrap();
            // PostgreSQL rejects a key that others can read.
            fs::set_permissions(&to, fs::Permissions::from_mode(0o600)).unwrap();
            if is_root() {
                chown(&to, Some(NOBODY), Some(NOBODY)).unwrap();
            }
        }
        let server = command(&programs.join("postgres"))
            .args(["-F", "-p", &port.to_string(), "-c", "listen_addresses="])
            .args(settings.iter().flat_map(|setting| ["-c", setting]))
            .arg("-k")
            .arg(home.path())
            .arg("-D")
            .arg(&cluster)
            .stdout(Stdio::null())
            .stderr(Stdio::null())
            .spawn()
            .unwrap();
        let postgres = Self { home, programs, port, server };
        let deadline = Instant::now() + TIMEOUT;
        while !postgres.sql("", "SELECT 1").status.success() {
            assert!(Instant::now() < deadline, "PostgreSQL does not answer");
            thread::sleep(POLL);
        }
        Some(postgres)
    }

    fn data(&self) -> String {
        self.home.path().join("data").to_string_lossy().into_owned()
    }

    fn run(&self, program: &str, args: &[&str]) -> Output {
        command(&self.programs.join(program)).args(args).output().unwrap()
    }

    pub(crate) fn sql(&self, options: &str, statement: &str) -> Output {
        command(&self.programs.join("psql"))
            .args(["-XAtq", "-v", "ON_ERROR_STOP=1", "-U", "quorate", "-d", "postgres", "-h"])
            .arg(self.home.path())
            .args(["-p", &self.port.to_string(), "-c", statement])
            .env("PGOPTIONS", options)
            .output()
            .unwrap()
    }

    /// The connection URL.
    #[cfg(feature = "sql")]
    pub(crate) fn url(&self) -> String {
        format!("postgres://quorate@localhost/postgres?host={}", self.home.path().display())
    }

    /// The connection URL with TLS, through a local host name.
    #[cfg(feature = "sql")]
    pub(crate) fn url_with_tls(&self, host: &str) -> String {
        let ca = Path::new(env!("CARGO_MANIFEST_DIR")).join("tests/kinds/tls/ca.pem");
        let (port, ca) = (self.port, ca.display());
        format!("postgres://quorate@{host}:{port}/postgres?sslmode=verify-full&sslrootcert={ca}")
    }

    /// Runs a query and returns its output.
    pub(crate) fn query(&self, query: &str) -> String {
        let output = self.sql("", query);
        assert!(output.status.success(), "{}", String::from_utf8_lossy(&output.stderr));
        String::from_utf8(output.stdout).unwrap().trim().to_owned()
    }
}

/// A MariaDB server, which is Debian's replacement for MySQL. Killed on drop.
#[cfg(feature = "sql")]
pub(crate) struct MariaDb {
    home: tempfile::TempDir,
    server: Child,
}

#[cfg(feature = "sql")]
impl Drop for MariaDb {
    fn drop(&mut self) {
        drop(self.server.kill());
        drop(self.server.wait());
    }
}

#[cfg(feature = "sql")]
impl MariaDb {
    /// Starts a server. Returns `None` if MariaDB is not installed.
    pub(crate) fn start() -> Option<Self> {
        let (install, server) =
            (Path::new("/usr/bin/mariadb-install-db"), Path::new("/usr/sbin/mariadbd"));
        if !install.is_file() || !server.is_file() {
            return missing("MariaDB");
        }
        let home = tempfile::tempdir().unwrap();
        if is_root() {
            chown(home.path(), Some(NOBODY), Some(NOBODY)).unwrap();
        }
        let folder = format!("--datadir={}", home.path().join("data").display());
        let installed = command(install)
            .args(["--no-defaults", "--auth-root-authentication-method=normal", &folder])
            .output()
            .unwrap();
        assert!(installed.status.success(), "{}", String::from_utf8_lossy(&installed.stderr));
        let socket = home.path().join("socket");
        let server = command(server)
            .args(["--no-defaults", "--skip-networking", &folder])
            .arg(format!("--socket={}", socket.display()))
            .stdout(Stdio::null())
            .stderr(Stdio::null())
            .spawn()
            .unwrap();
        let mariadb = Self { home, server };
        let deadline = Instant::now() + TIMEOUT;
        // The socket appears once the server is ready.
        while !socket.exists() {
            assert!(Instant::now() < deadline, "MariaDB does not listen");
            thread::sleep(POLL);
        }
        Some(mariadb)
    }

    /// The connection URL.
    pub(crate) fn url(&self) -> String {
        format!("mysql://root@localhost/mysql?socket={}/socket", self.home.path().display())
    }
}
