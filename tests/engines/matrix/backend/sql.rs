//! Real database servers. The work inserts a row, and counts its starts in a sequence, which no
//! rollback undoes. It holds a lock while it waits for its release.

use std::net::Ipv4Addr;

use quorate_test_support::database::{MySql, Postgres};
use serde_json::{Value, json};
use url::Url;

use super::{Backend, Effects, Flow, Phase, Trial, relay};

const POSTGRES: &str = "
create table done (name text, start bigint);
create function await_file(path text, start bigint) returns bigint language plpgsql as $$ begin
  perform pg_advisory_lock_shared(hashtext(path));
  while (pg_stat_file(path, true)).size is null loop perform pg_sleep(0.1); end loop;
  perform pg_advisory_unlock_shared(hashtext(path));
  return start;
end $$";

const MARIADB: &str = "
create database matrix; use matrix;
create table done (name text, start bigint);
delimiter //
create function await_file(path text, start bigint) returns bigint begin
  do get_lock(md5(path), 0);
  while load_file(path) is null do do sleep(0.1); end while;
  do release_lock(md5(path));
  return start;
end //";

pub(super) enum Database {
    Postgres(Postgres),
    MariaDb(MySql),
}

impl Database {
    pub(super) fn postgres() -> Option<Self> {
        let server = Postgres::start_with_tls()?;
        server.query(POSTGRES);
        Some(Self::Postgres(server))
    }

    pub(super) fn mariadb() -> Option<Self> {
        let server = MySql::start_mariadb()?;
        server.client("mysql", MARIADB);
        Some(Self::MariaDb(server))
    }

    /// Creates a table that does `work` for each row that is copied into it.
    fn create_target(&self, table: &str, work: &str) {
        let create = format!("create table {table} (n int)");
        let trigger = format!("create trigger {table} before insert on {table} for each row");
        let function = format!(
            "create function {table}() returns trigger language plpgsql as \
             $$ begin {work}; return new; end $$"
        );
        self.query(
            &format!("{create}; {function}; {trigger} execute procedure {table}()"),
            &format!("{create}; {trigger} {work}"),
        );
    }

    /// Runs the statement in the server's dialect.
    fn query(&self, postgres: &str, mariadb: &str) -> String {
        match self {
            Self::Postgres(server) => server.query(postgres),
            Self::MariaDb(server) => server.client("matrix", mariadb),
        }
    }
}

/// A task that cannot reach the leader gets no permission to commit. To exit unreported, it must
/// therefore wait at a later gate: with its `COMMIT` on the way to the server.
fn waits_at_commit(trial: &Trial) -> bool {
    trial.cell.phase == Phase::Exited && trial.cell.variant.asks_before_commit()
}

impl Backend for Database {
    fn task(&self, trial: &mut Trial) -> Value {
        let name = trial.name.clone();
        self.query(&format!("create sequence {name}"), &format!("create sequence {name} nocache"));
        let (url, count) = match self {
            Self::Postgres(server) => (server.tcp_url("localhost"), format!("nextval('{name}')")),
            Self::MariaDb(server) => {
                (server.tcp_url("root") + "matrix", format!("nextval({name})"))
            }
        };
        let release = format!("{}.release", trial.ledger.path().display());
        let mut query =
            format!("insert into done select '{name}', await_file('{release}', {count})");
        let is_copy = trial.cell.variant.kind() == "copy";
        if is_copy {
            self.create_target(&format!("{name}_rows"), &query);
        }
        let (mut url, waits_at_commit) = (Url::parse(&url).unwrap(), waits_at_commit(trial));
        let relay = relay(trial, (Ipv4Addr::LOCALHOST, url.port().unwrap()).into());
        url.set_ip_host(relay.address.ip()).unwrap();
        url.set_port(Some(relay.address.port())).unwrap();
        url.set_query(Some("sslmode=disable&connect_timeout=0"));
        if waits_at_commit {
            relay.set(Flow::OpenUntil("COMMIT"));
            trial.ledger.release();
            query.insert_str(0, "select 1; ");
        }
        let once = trial.cell.variant.name.ends_with("-once");
        if is_copy {
            let from = json!({"connection": "sqlite::memory:", "query": "select 1 as n"});
            let to = json!({"connection": url.as_str(), "table": format!("{name}_rows")});
            return json!({
                "copy": {"from": from, "to": to, "once": once},
                "outputs": {"rows": "${{ 'many' if response.count == 1 else response.count }}"},
            });
        }
        json!({
            "sql": {"connection": url.as_str(), "query": query, "once": once},
            "outputs": {"rows": "${{ 'many' if response.affected == 1 else response.affected }}"},
        })
    }

    fn is_at_work(&self, trial: &Trial) -> bool {
        if waits_at_commit(trial) { self.holds_submission(trial) } else { self.is_busy(trial) }
    }

    fn is_busy(&self, trial: &Trial) -> bool {
        let release = format!("{}.release", trial.ledger.path().display());
        let is_free = self.query(
            &format!("select pg_try_advisory_lock(hashtext('{release}'))::int"),
            &format!("select is_free_lock(md5('{release}'))"),
        );
        is_free == "0"
    }

    fn release(&self, trial: &Trial) {
        trial.ledger.release();
        trial.relay.iter().for_each(|relay| relay.set(Flow::Open));
    }

    fn effects(&self, trial: &Trial) -> Effects {
        let rest = format!("(select count(*) from done where name = '{0}') from {0}", trial.name);
        let row = self.query(
            &format!("select last_value - 1 + is_called::int, {rest}"),
            &format!("select next_not_cached_value - 1, {rest}"),
        );
        let (starts, ends) = row.split_once(['|', '\t']).unwrap();
        Effects {
            starts: starts.parse().unwrap(),
            ends: ends.parse().unwrap(),
            ..Effects::default()
        }
    }

    fn stop(&mut self) {
        match self {
            Self::Postgres(server) => server.restart("fast"),
            Self::MariaDb(server) => server.restart(),
        }
    }
}
