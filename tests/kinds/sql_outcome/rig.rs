//! A database with a table `paid`, and a cluster whose tasks reach it through a relay.

use std::fs;
use std::net::TcpStream;
use std::path::Path;
use std::process::Stdio;
use std::sync::Arc;
use std::thread;

use quorate_test_support::skip::missing;
use serde_json::{Value, json};

use super::relay::Relay;
use crate::database::{MySql, POLL, Postgres, command, free_port, server_home};
use crate::user::{Ran, Running, Server, User, until};

/// `stall` returns its argument once the test has called [`Database::unblock`].
const POSTGRES_SETUP: &str = "create table paid (name text); create table go ();
    create function stall(name text) returns text language plpgsql as $$ begin
      while not exists (select from go) loop perform pg_sleep(0.2); end loop; return name; end $$";

/// A function would not see changes to a table, so a server variable is the flag.
const MYSQL_SETUP: &str = "create database shop; use shop; create table paid (name text);
delimiter //
create function stall(name text) returns text begin
  while @@global.max_error_count <> 7 do do sleep(0.2); end while; return name; end//";

/// PgBouncer in front of a server. Killed on drop.
pub(crate) struct Pooler {
    pub(crate) port: u16,
    _process: Running,
    _home: tempfile::TempDir,
}

impl Pooler {
    pub(crate) fn start(postgres: &Postgres, mode: &str) -> Option<Self> {
        let program = Path::new("/usr/sbin/pgbouncer");
        if !program.is_file() {
            return missing("PgBouncer");
        }
        let (home, port) = (server_home(), free_port());
        let settings = format!(
            "[databases]\npostgres = host=127.0.0.1 port={} user=quorate\n[pgbouncer]\n\
             listen_addr = 127.0.0.1\nlisten_port = {port}\nunix_socket_dir =\nauth_type = any\n\
             pool_mode = {mode}\ndefault_pool_size = 40\n",
            postgres.port
        );
        let file = home.path().join("pgbouncer.ini");
        fs::write(&file, settings).unwrap();
        let process = Running::of(command(program).arg(file));
        until("PgBouncer listens", || TcpStream::connect(("127.0.0.1", port)).ok());
        Some(Self { port, _process: process, _home: home })
    }
}

pub(super) enum Database {
    Postgres(Postgres, Option<Pooler>),
    MySql(MySql),
}

impl Database {
    /// Starts PostgreSQL, behind PgBouncer if there is a pool mode.
    pub(super) fn postgres(pool_mode: Option<&str>) -> Option<Self> {
        let postgres = Postgres::start_with_tls()?;
        postgres.query(POSTGRES_SETUP);
        let pooler = match pool_mode {
            Some(mode) => Some(Pooler::start(&postgres, mode)?),
            None => None,
        };
        Some(Self::Postgres(postgres, pooler))
    }

    pub(super) fn postgres_10() -> Option<Self> {
        let postgres = Postgres::start_version_10()?;
        postgres.query(POSTGRES_SETUP);
        Some(Self::Postgres(postgres, None))
    }

    pub(super) fn mysql(server: MySql) -> Self {
        server.client("mysql", MYSQL_SETUP);
        Self::MySql(server)
    }

    /// Chooses by the kind of server.
    pub(super) fn pick<T>(&self, postgres: T, mysql: T) -> T {
        if matches!(self, Self::Postgres(..)) { postgres } else { mysql }
    }

    pub(super) fn query(&self, query: &str) -> String {
        match self {
            Self::Postgres(server, _) => server.query(query),
            Self::MySql(server) => server.client("shop", query),
        }
    }

    pub(super) fn rows(&self, name: &str) -> usize {
        self.query(&format!("select count(*) from paid where name = '{name}'")).parse().unwrap()
    }

    /// Counts the statements that wait in `stall`.
    pub(super) fn blocked(&self) -> usize {
        let query = self.pick(
            "select count(*) from pg_stat_activity where wait_event = 'PgSleep'",
            "select count(*) from information_schema.processlist where state = 'User sleep'",
        );
        self.query(query).parse().unwrap()
    }

    pub(super) fn await_blocked(&self, count: usize) {
        eventually("the statements run", || (self.blocked() == count).then_some(()));
    }

    pub(super) fn unblock(&self) {
        self.query(self.pick("insert into go default values", "set global max_error_count = 7"));
    }
}

/// Like [`until`], for a poll that starts a process.
pub(super) fn eventually<T>(what: &str, poll: impl Fn() -> Option<T>) -> T {
    until(what, || {
        poll().or_else(|| {
            thread::sleep(2 * POLL);
            None
        })
    })
}

/// See the [module](self).
pub(super) struct Rig {
    _server: Server,
    pub(super) user: User,
    pub(super) database: Database,
    pub(super) relay: Arc<Relay>,
    pub(super) url: String,
}

impl Rig {
    /// Starts a server without a worker.
    pub(super) fn start(database: Database) -> Self {
        let mut user = User::new();
        let relay = Relay::start(match &database {
            Database::Postgres(_, Some(pooler)) => pooler.port,
            Database::Postgres(server, None) => server.port,
            Database::MySql(server) => server.port,
        });
        let (login, name) =
            database.pick(("postgres://quorate", "postgres"), ("mysql://root", "shop"));
        let url = format!("{login}@127.0.0.1:{}/{name}?sslmode=disable", relay.port);
        let server = Server::start_with(&mut user, &["--no-worker"]);
        Self { _server: server, user, database, relay, url }
    }

    /// Like [`Self::start`], with tasks that use the database's JDBC driver.
    pub(super) fn start_with_jdbc(database: Database) -> Option<Self> {
        let jar = crate::sql_jdbc::jar(database.pick("postgresql", "mariadb-java-client"))?;
        let (scheme, rest) = database.pick(
            ("postgresql", "postgres?sslmode=disable user=quorate"),
            ("mariadb", "shop user=root"),
        );
        let mut rig = Self::start(database);
        rig.url = format!("jdbc:{scheme}://127.0.0.1:{}/{rest} jars={jar}", rig.relay.port);
        Some(rig)
    }

    pub(super) fn worker(&self, name: &str) -> Running {
        let server = self.user.address.trim_start_matches("http://");
        let mut command = self
            .user
            .command(&format!("quorate worker --slots 20 --name {name} --server {server}"));
        command.arg("--data").arg(self.user.home.path().join(name));
        command.stdin(Stdio::null()).stdout(Stdio::null()).stderr(self.user.log.stream());
        Running { child: command.spawn().unwrap(), streams: None }
    }

    #[track_caller]
    pub(super) fn quorate(&self, arguments: &str) -> Ran {
        self.user.run(&format!("quorate {arguments}")).exits(0)
    }

    /// Starts a run of one task, which replaces a run of the same name. `keys` are the task's.
    #[track_caller]
    pub(super) fn submit(&self, name: &str, query: &str, keys: &Value) -> String {
        let mut task = keys.clone();
        task["id"] = json!("pay");
        task["sql"]["connection"] = json!(self.url);
        task["sql"]["query"] = json!(query);
        let concurrency = json!({"limit": 1, "on_conflict": "replace"});
        task["disconnect_grace"] = json!("0s");
        let workflow = json!({"name": name, "concurrency": concurrency, "tasks": [task]});
        let file = self.user.file("workflow.json", &workflow.to_string());
        self.quorate(&format!("submit {file}")).word()
    }

    /// Starts a run that inserts its name.
    pub(super) fn insert(&self, name: &str, keys: &Value) -> String {
        self.submit(name, &format!("insert into paid values ('{name}')"), keys)
    }

    /// Starts a run that inserts its name once the database is unblocked.
    pub(super) fn insert_slowly(&self, name: &str, keys: &Value) -> String {
        self.submit(name, &format!("insert into paid values (stall('{name}'))"), keys)
    }

    pub(super) fn task(&self, run: &str) -> Value {
        serde_json::from_str(&self.quorate(&format!("get task/{run}/pay -o json")).out).unwrap()
    }

    /// Waits until the task has ended or is held, and returns it.
    #[track_caller]
    pub(super) fn ends(&self, run: &str, state: &str) -> Value {
        let ends = ["succeeded", "failed", "cancelled", "timed_out", "lost"];
        let task = eventually("the task ends", || {
            Some(self.task(run)).filter(|task| ends.iter().any(|end| task["state"] == *end))
        });
        let log = || self.user.run(&format!("quorate logs {run} pay"));
        assert_eq!(task["state"], state, "{task}\n{:?}", log());
        task
    }
}
