//! W14: a `copy` task between two PostgreSQL databases, against two psql processes.

use std::cell::Cell;
use std::convert::Infallible;
use std::fs;
use std::os::unix::fs::chown;
use std::os::unix::process::CommandExt as _;
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};
use std::time::{Duration, Instant};

use quorate_test_support::machine::is_root;
use serde_json::json;

use crate::report::{Figure, Goal, median};
use crate::servers::Servers;
use crate::usage::Memory;
use crate::works::{Result, Scale, run, text};

const MEMORY_MIB_MAX: f64 = 100.0;
const TIMES_PSQL_MAX: f64 = 1.0;
const CONVERTED_TIMES_PSQL_MAX: f64 = 2.0;

/// The server refuses to run as root.
const NOBODY: u32 = 65_534;

const TABLE: &str = "create table orders (id bigint, customer int, amount numeric(12,2), \
     placed timestamptz, note text)";

/// No column has the type of its target, so every value is converted and checked.
const OTHER_TYPES: &str = "select id::int, customer::bigint, amount::numeric(14,4), \
     placed::timestamp, note::varchar from orders";

pub(crate) const CHECKSUM: &str = "select count(*), sum(id), sum(customer), sum(amount), max(placed), \
     sum(hashtext(note)) from orders";

/// A server with a socket in its folder. Stopped when dropped.
pub(crate) struct Postgres {
    programs: PathBuf,
    pub(crate) home: tempfile::TempDir,
}

impl Postgres {
    /// Returns the folder with the programs of an installed version.
    pub(crate) fn programs() -> Option<PathBuf> {
        let versions = fs::read_dir("/usr/lib/postgresql").into_iter().flatten().flatten();
        let programs =
            versions.map(|it| it.path().join("bin")).filter(|it| it.join("initdb").exists());
        programs.max()
    }

    pub(crate) fn pid(&self) -> Result<u32> {
        let file =
            fs::read_to_string(self.home.path().join("data/postmaster.pid")).map_err(text)?;
        file.lines().next().unwrap_or_default().parse().map_err(text)
    }

    pub(crate) fn start(programs: PathBuf, options: &str) -> Result<Self> {
        let server = Self { programs, home: tempfile::tempdir().map_err(text)? };
        if is_root() {
            chown(server.home.path(), Some(NOBODY), Some(NOBODY)).map_err(text)?;
        }
        output(server.command("initdb").args(["-A", "trust", "-U", "bench", "-E", "UTF8", "-N"]))?;
        let home = server.home.path().display();
        let options = format!("{options} -k {home}");
        output(server.command("pg_ctl").args(["start", "-w", "-l", "log", "-o", &options]))?;
        Ok(server)
    }

    fn command(&self, program: &str) -> Command {
        let mut command = Command::new(self.programs.join(program));
        if is_root() {
            command.uid(NOBODY).gid(NOBODY);
        }
        command.current_dir(self.home.path()).env("PGDATA", self.home.path().join("data"));
        command
    }

    pub(crate) fn url(&self, database: &str) -> String {
        format!("postgres://bench@localhost/{database}?host={}", self.home.path().display())
    }

    fn psql(&self, database: &str, sql: &str) -> Command {
        let mut psql = self.command("psql");
        psql.args(["-XAtq", "-d", &self.url(database), "-c", sql]);
        psql
    }

    pub(crate) fn query(&self, database: &str, sql: &str) -> Result<String> {
        output(&mut self.psql(database, sql))
    }

    /// Returns the seconds that the yardstick takes.
    fn pipe(&self, load: &str) -> Result<f64> {
        let begun = Instant::now();
        let mut reader = self.psql("postgres", "copy (select * from orders) to stdout");
        let mut reader = reader.stdout(Stdio::piped()).spawn().map_err(text)?;
        let rows = reader.stdout.take().ok_or("psql has no output")?;
        output(self.psql("target", load).stdin(rows))?;
        reader.wait().map_err(text)?;
        Ok(begun.elapsed().as_secs_f64())
    }

    /// Checks the copied rows, and empties the target for the next round.
    pub(crate) fn verify(&self, checksum: &str) -> Result<()> {
        if self.query("target", CHECKSUM)? != checksum {
            return Err("the copied rows differ from the source".to_owned());
        }
        self.query("target", "truncate orders")?;
        self.query("target", "checkpoint").map(drop)
    }
}

impl Drop for Postgres {
    fn drop(&mut self) {
        drop(output(self.command("pg_ctl").args(["stop", "-m", "immediate"])));
    }
}

pub(crate) fn output(command: &mut Command) -> Result<String> {
    let output = command.output().map_err(text)?;
    if !output.status.success() {
        return Err(String::from_utf8_lossy(&output.stderr).into_owned());
    }
    String::from_utf8(output.stdout).map_err(text)
}

/// Starts a server with a full source and an empty target. Returns the source's checksum too.
/// With an empty `address`, it has only its socket.
pub(crate) fn with_orders(
    programs: PathBuf,
    rows: u32,
    address: &str,
) -> Result<(Postgres, String)> {
    let options = format!("-c listen_addresses={address} -c autovacuum=off -c max_wal_size=2GB");
    let postgres = Postgres::start(programs, &options)?;
    let fill = format!(
        "insert into orders select n, n % 9973, n / 100.0, to_timestamp(1767225600 + n), \
         md5(n::text) from generate_series(1, {rows}) n"
    );
    for sql in ["create database target", TABLE, &fill, "vacuum orders", "checkpoint"] {
        postgres.query("postgres", sql)?;
    }
    postgres.query("target", TABLE)?;
    let checksum = postgres.query("postgres", CHECKSUM)?;
    Ok((postgres, checksum))
}

/// W14: times a whole run, in rounds that alternate with the yardstick.
pub(crate) async fn between_databases(scale: Scale) -> Result<Vec<Figure>> {
    let Some(programs) = Postgres::programs() else {
        println!("W14 is skipped, because PostgreSQL is not installed; see .ci/install");
        return Ok(Vec::new());
    };
    let (rows, rounds) = if scale.is_smoke { (100_000, 1) } else { (5_000_000, 3) };
    let (postgres, checksum) = with_orders(programs, rows, "")?;
    let (servers, peak) = (Servers::start(1, &[]).await?, Cell::new(0.0));
    let copy = async |query: &str| -> Result<f64> {
        let from = json!({"connection": postgres.url("postgres"), "query": query});
        let to = json!({"connection": postgres.url("target"), "table": "orders"});
        let task = json!({"id": "copy", "copy": {"from": from, "to": to}});
        let source = json!({"timezone": "UTC", "tasks": [task]});
        let client = servers.client()?;
        let took = tokio::select! {
            took = run(&client, "copy", source.to_string()) => took?,
            never = watch_memory(servers.folder(), &peak) => match never {},
        };
        postgres.verify(&checksum).map(|()| took.as_secs_f64())
    };
    let (mut piped, mut copied) = (Vec::new(), Vec::new());
    for _ in 0..rounds {
        piped.push(postgres.pipe("copy orders from stdin")?);
        postgres.verify(&checksum)?;
        copied.push(copy("select * from orders").await?);
    }
    let converted = copy(OTHER_TYPES).await?;
    if peak.get() == 0.0 {
        return Err("the task's process was not found".to_owned());
    }
    let piped = Some(median(&mut piped));
    Ok(vec![
        Figure::new("W14", 1, &format!("copy {rows} rows"), median(&mut copied), "s")
            .against("psql", piped)
            .aiming(Goal::TimesYardstick(TIMES_PSQL_MAX)),
        Figure::new("W14", 1, "the same with different types", converted, "s")
            .against("psql", piped)
            .aiming(Goal::TimesYardstick(CONVERTED_TIMES_PSQL_MAX)),
        Figure::new("W14", 1, "peak memory of the task", peak.get(), "MiB").within(MEMORY_MIB_MAX),
    ])
}

/// Follows the peak memory of the copy task whose workspace is in `folder`.
pub(crate) async fn watch_memory(folder: &Path, peak: &Cell<f64>) -> Infallible {
    let arguments = format!("\0task\0copy\0{}", folder.display());
    let find = || {
        let mut processes = fs::read_dir("/proc").ok()?.flatten();
        let task = processes.find(|process| {
            fs::read_to_string(process.path().join("cmdline"))
                .is_ok_and(|it| it.contains(&arguments))
        });
        task?.file_name().to_str()?.parse::<u32>().ok()
    };
    let mut pid = None;
    loop {
        pid = pid.or_else(find);
        if let Some(Ok(memory)) = pid.map(Memory::of) {
            peak.set(peak.get().max(memory.peak));
        }
        tokio::time::sleep(Duration::from_millis(20)).await;
    }
}
