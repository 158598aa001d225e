//! Database servers, each private to one test. A test is skipped if its server is not installed, or
//! fails if `QUORATE_TESTS_COMPULSORY` is set.
//!
//! Most tests change global settings or watch all sessions, so they cannot share a running server.
//! They share its initialization, which takes most of the time.

use std::fs;
use std::os::unix::fs::{PermissionsExt as _, chown};
use std::os::unix::process::CommandExt as _;
use std::path::{Path, PathBuf};
use std::process::{Child, Command, Output, Stdio};
use std::thread;
use std::time::{Duration, Instant};

use crate::environment::repository;
use crate::machine::is_root;
use crate::shared::initialize;
use crate::skip::missing;
use crate::user::{signal, until};

/// Timeout for a server to start and for a command to finish.
pub const TIMEOUT: Duration = Duration::from_secs(60);

/// How often to check whether the server is ready.
pub const POLL: Duration = Duration::from_millis(50);

/// The uid of `nobody`, for servers that refuse to run as root.
const NOBODY: u32 = 65_534;

/// A PostgreSQL server in a temporary directory. Stopped on drop.
pub struct Postgres {
    pub home: tempfile::TempDir,
    programs: PathBuf,
    command: fn(&Path) -> Command,
    /// The port, which also names the Unix socket.
    pub port: u16,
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

/// A command that runs as the current user, or as `nobody` instead of root.
pub fn command(program: &Path) -> Command {
    let mut command = Command::new(program);
    if is_root() {
        command.uid(NOBODY).gid(NOBODY);
    }
    command.current_dir("/").env_remove("PGOPTIONS").stdin(Stdio::null());
    command
}

/// Like [`command`], for a program in a folder that only the current user may be able to read.
fn reading_command(program: &Path) -> Command {
    if !is_root() {
        return command(program);
    }
    let mut command = Command::new("setpriv");
    command
        .args([format!("--reuid={NOBODY}"), format!("--regid={NOBODY}")])
        .args(["--clear-groups", "--securebits=+no_setuid_fixup"])
        .args(["--inh-caps=+dac_read_search", "--ambient-caps=+dac_read_search"]);
    command.arg(program).current_dir("/").env_remove("PGOPTIONS").stdin(Stdio::null());
    command
}

pub fn free_port() -> u16 {
    crate::ports::reserve(std::net::Ipv4Addr::LOCALHOST).port()
}

/// The path of a test certificate or key.
pub fn tls_file(name: &str) -> PathBuf {
    repository().join("tests/kinds/tls").join(name)
}

/// Creates a directory that the server's user owns.
pub fn server_home() -> tempfile::TempDir {
    let home = tempfile::tempdir().unwrap();
    if is_root() {
        chown(home.path(), Some(NOBODY), Some(NOBODY)).unwrap();
    }
    home
}

/// Copies the certificate for `localhost` and its key to where a server can read them.
fn install_certificate(folder: &Path) {
    for (from, to) in [("cert.pem", "server.crt"), ("key.pem", "server.key")] {
        let to = folder.join(to);
        fs::copy(tls_file(from), &to).unwrap();
        // PostgreSQL rejects a key that others can read.
        fs::set_permissions(&to, fs::Permissions::from_mode(0o600)).unwrap();
        if is_root() {
            chown(&to, Some(NOBODY), Some(NOBODY)).unwrap();
        }
    }
}

impl Postgres {
    /// Starts a server. Returns `None` if PostgreSQL is not installed.
    pub fn start() -> Option<Self> {
        Self::start_at(PORT, &[])
    }

    /// Starts a server that also listens on `localhost` with TLS.
    pub fn start_with_tls() -> Option<Self> {
        Self::start_at(free_port(), &["listen_addresses=127.0.0.1", "ssl=on"])
    }

    fn start_at(port: u16, settings: &[&str]) -> Option<Self> {
        let Some(programs) = programs() else { return missing("PostgreSQL") };
        Some(Self::start_from(programs, command, port, settings))
    }

    /// Starts the PostgreSQL 10 that is installed in `QUORATE_TEST_POSTGRES_10`, with TLS.
    pub fn start_version_10() -> Option<Self> {
        let Some(prefix) = std::env::var_os("QUORATE_TEST_POSTGRES_10") else {
            return missing("PostgreSQL 10 (set QUORATE_TEST_POSTGRES_10 to its prefix)");
        };
        let settings = ["listen_addresses=127.0.0.1", "ssl=on"];
        Some(Self::start_from(
            Path::new(&prefix).join("bin"),
            reading_command,
            free_port(),
            &settings,
        ))
    }

    fn start_from(
        programs: PathBuf,
        command: fn(&Path) -> Command,
        port: u16,
        settings: &[&str],
    ) -> Self {
        let home = server_home();
        let cluster = home.path().join("data");
        initialize(&programs, &cluster, || {
            let initdb = command(&programs.join("initdb"))
                .args([
                    "--auth=trust",
                    "--username=quorate",
                    "--no-sync",
                    "--encoding=UTF8",
                    "--pgdata",
                ])
                .arg(&cluster)
                .output()
                .unwrap();
            assert!(initdb.status.success(), "{}", String::from_utf8_lossy(&initdb.stderr));
        });
        install_certificate(&cluster);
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
        let postgres = Self { home, programs, command, port, server };
        let deadline = Instant::now() + TIMEOUT;
        while !postgres.sql("", "SELECT 1").status.success() {
            assert!(Instant::now() < deadline, "PostgreSQL does not answer");
            thread::sleep(POLL);
        }
        postgres
    }

    /// Restarts the server. The mode `immediate` is a crash.
    pub fn restart(&self, mode: &str) {
        let (folder, log) = (self.data(), format!("{}/log", self.data()));
        assert!(
            self.run("pg_ctl", &["restart", "-m", mode, "-l", &log, "-D", &folder])
                .status
                .success()
        );
    }

    fn data(&self) -> String {
        self.home.path().join("data").to_string_lossy().into_owned()
    }

    fn run(&self, program: &str, args: &[&str]) -> Output {
        (self.command)(&self.programs.join(program)).args(args).output().unwrap()
    }

    fn psql(&self, options: &str) -> Command {
        let mut psql = (self.command)(&self.programs.join("psql"));
        psql.args(["-XAtq", "-v", "ON_ERROR_STOP=1", "-U", "quorate", "-d", "postgres", "-h"])
            .arg(self.home.path())
            .args(["-p", &self.port.to_string()])
            .env("PGOPTIONS", options);
        psql
    }

    pub fn sql(&self, options: &str, statement: &str) -> Output {
        self.psql(options).args(["-c", statement]).output().unwrap()
    }

    /// The connection URL.
    pub fn url(&self) -> String {
        format!("postgres://quorate@localhost/postgres?host={}", self.home.path().display())
    }

    /// The connection URL with TLS, through a local host name.
    pub fn url_with_tls(&self, host: &str) -> String {
        let ca = tls_file("ca.pem");
        format!("{}?sslmode=verify-full&sslrootcert={}", self.tcp_url(host), ca.display())
    }

    /// The connection URL through a local host name, without options.
    pub fn tcp_url(&self, host: &str) -> String {
        format!("postgres://quorate@{host}:{}/postgres", self.port)
    }

    /// Runs a script with psql, which splits it into statements, and returns its output.
    pub fn client(&self, options: &str, script: &str) -> String {
        let file = self.home.path().join("script.sql");
        fs::write(&file, script).unwrap();
        let output = self.psql(options).stdin(fs::File::open(file).unwrap()).output().unwrap();
        assert!(output.status.success(), "{}", String::from_utf8_lossy(&output.stderr));
        String::from_utf8(output.stdout).unwrap().trim().to_owned()
    }

    /// Runs a query and returns its output.
    pub fn query(&self, query: &str) -> String {
        let output = self.sql("", query);
        assert!(output.status.success(), "{}", String::from_utf8_lossy(&output.stderr));
        String::from_utf8(output.stdout).unwrap().trim().to_owned()
    }
}

/// A MariaDB or MySQL server. It listens on a Unix socket, and on `localhost` with optional TLS.
/// Killed on drop.
pub struct MySql {
    home: tempfile::TempDir,
    pub port: u16,
    server: Child,
}

impl Drop for MySql {
    fn drop(&mut self) {
        drop(self.server.kill());
        drop(self.server.wait());
    }
}

impl MySql {
    /// Starts MariaDB. Returns `None` if it is not installed.
    pub fn start_mariadb() -> Option<Self> {
        let (install, server) =
            (Path::new("/usr/bin/mariadb-install-db"), Path::new("/usr/sbin/mariadbd"));
        if !install.is_file() || !server.is_file() {
            return missing("MariaDB");
        }
        let install = (install, "--auth-root-authentication-method=normal");
        Some(Self::start(install, server, &[], server_home(), command))
    }

    /// Starts the `mysqld` that `QUORATE_TEST_MYSQLD` names. Returns `None` if it is not set.
    pub fn start_mysql() -> Option<Self> {
        let Some(server) = std::env::var_os("QUORATE_TEST_MYSQLD").map(PathBuf::from) else {
            return missing("MySQL (set QUORATE_TEST_MYSQLD to the path of mysqld)");
        };
        // The program may be in a folder that only the current user can read.
        let command = |program: &Path| {
            let mut command = Command::new(program);
            command.stdin(Stdio::null());
            command
        };
        let mut flags = vec!["--mysqlx=off", "--skip-log-bin", "--innodb-flush-method=nosync"];
        flags.extend(is_root().then_some("--user=root"));
        let install = (server.as_path(), "--initialize-insecure");
        Some(Self::start(install, &server, &flags, tempfile::tempdir().unwrap(), command))
    }

    fn start(
        (install, install_flag): (&Path, &str),
        server: &Path,
        flags: &[&str],
        home: tempfile::TempDir,
        command: impl Fn(&Path) -> Command,
    ) -> Self {
        let path =
            |flag: &str, name: &str| format!("--{flag}={}", home.path().join(name).display());
        initialize(server, &home.path().join("data"), || {
            let installed = command(install)
                .args([
                    "--no-defaults",
                    install_flag,
                    &path("datadir", "data"),
                    &path("tmpdir", ""),
                ])
                .args(flags)
                .output()
                .unwrap();
            assert!(installed.status.success(), "{}", String::from_utf8_lossy(&installed.stderr));
        });
        install_certificate(home.path());
        let port = free_port();
        let server = command(server)
            .args(["--no-defaults", "--bind-address=127.0.0.1", &format!("--port={port}")])
            // A server that starts deletes the temporary tables of others in a shared folder.
            .args([path("datadir", "data"), path("tmpdir", ""), path("socket", "socket")])
            .args([path("ssl-cert", "server.crt"), path("ssl-key", "server.key")])
            .args(flags)
            .stdout(Stdio::null())
            .stderr(Stdio::null())
            .spawn()
            .unwrap();
        let started = Self { home, port, server };
        let deadline = Instant::now() + TIMEOUT;
        // Once the server listens, a connection waits until it is ready.
        while std::os::unix::net::UnixStream::connect(started.home.path().join("socket")).is_err() {
            assert!(Instant::now() < deadline, "the database server does not listen");
            thread::sleep(POLL);
        }
        started
    }

    /// Shuts MariaDB down, and starts it again.
    pub fn restart(&mut self) {
        let server = &mut self.server;
        let line = fs::read_to_string(format!("/proc/{}/cmdline", server.id())).unwrap();
        signal(server, "TERM");
        server.wait().unwrap();
        let mut words = line.split_terminator('\0');
        let mut again = command(Path::new(words.next().unwrap()));
        *server = again.args(words).stdout(Stdio::null()).stderr(Stdio::null()).spawn().unwrap();
        let socket = self.home.path().join("socket");
        until("MariaDB listens", || std::os::unix::net::UnixStream::connect(&socket).ok());
    }

    /// The connection URL for `root`.
    pub fn url(&self, database: &str) -> String {
        format!("mysql://root@localhost/{database}?socket={}/socket", self.home.path().display())
    }

    /// The connection URL over TCP, without options. `login` is `USER:PASSWORD`.
    pub fn tcp_url(&self, login: &str) -> String {
        format!("mysql://{login}@localhost:{}/", self.port)
    }

    /// Runs a script with MariaDB's own client, and returns its output.
    pub fn client(&self, database: &str, script: &str) -> String {
        let file = self.home.path().join("script.sql");
        fs::write(&file, script).unwrap();
        let output = Command::new("mariadb")
            .args(["--no-defaults", "--user=root", "--skip-column-names", database])
            .arg(format!("--socket={}/socket", self.home.path().display()))
            .stdin(fs::File::open(file).unwrap())
            .output()
            .unwrap();
        assert!(output.status.success(), "{}", String::from_utf8_lossy(&output.stderr));
        String::from_utf8(output.stdout).unwrap().trim().to_owned()
    }
}
