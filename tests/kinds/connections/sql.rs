//! Named connections to real databases.

use std::fs;

use quorate_test_support::skip::{missing, skipped};
use serde_json::json;

use super::{PASSWORD, Rig};
use crate::database::{MySql, Postgres};

const DRIVER: &str = "/usr/share/java/postgresql.jar";

/// Starts a server that asks the user `e@tl` for [`PASSWORD`].
fn postgres() -> Option<Postgres> {
    let server = Postgres::start_with_tls()?;
    let rules = "local all quorate trust\nlocal all all md5\nhost all all 127.0.0.1/32 md5\n";
    fs::write(server.home.path().join("data/pg_hba.conf"), rules).unwrap();
    server.query(&format!(
        "create role \"e@tl\" login superuser password $p${PASSWORD}$p$; \
         create table seen (name text); select pg_reload_conf()"
    ));
    Some(server)
}

fn set(rig: &Rig, words: &str, password: &str) {
    rig.with_stdin(&format!("connection set {words} --user e@tl --password-stdin"), password);
}

#[test]
fn any_password_reaches_postgres_from_every_kind_of_task() {
    let Some(server) = postgres() else { return skipped() };
    let (rig, port, home) = (Rig::start(), server.port, server.home.path().display());
    let url = format!("dw postgres://127.0.0.1:{port}/postgres");
    set(&rig, &url, "not-this-one");
    rig.try_to("connection test dw").exits(1).prints_stderr("password authentication failed");
    set(&rig, &url, PASSWORD);
    set(&rig, &format!("仓-库 postgres:///postgres?host={home}&port={port}"), PASSWORD);
    rig.quorate("connection test 仓-库");
    let source = r#"
tasks:
  - {id: a, sql: {connection: dw, query: "insert into seen values ('a')"}}
  - id: b
    connections: {A: dw, B: 仓-库}
    run: for url in "$A_URL" "$B_URL"; do psql "$url" -c "insert into seen values ('b')"; done
  - {id: c, needs: [a, b], wait: {all: [{sql: {connection: 仓-库, query: table seen}}, {file: /bin/sh}]}}
  - id: d
    needs: c
    copy:
      from: {connection: dw, query: select upper(name) as name from seen}
      to: {connection: 仓-库, table: seen}"#;
    rig.run("all", source, 0);
    assert_eq!(
        server.query("select string_agg(name, '' order by ascii(name)) from seen"),
        "ABBabb"
    );
    rig.run("wrong", "tasks: [{id: a, http: {connection: dw}}]", 3).prints("needs an http:");
    rig.assert_no_leak();
}

#[test]
fn any_password_reaches_mariadb() {
    let Some(server) = MySql::start_mariadb() else { return skipped() };
    let quoted = PASSWORD.replace('\\', "\\\\").replace('\'', "''");
    let account = "'e@tl'@'127.0.0.1'";
    server.client(
        "mysql",
        &format!(
            "set names utf8mb4; create user {account} identified by '{quoted}'; \
         grant all on *.* to {account}"
        ),
    );
    let (rig, url) = (Rig::start(), format!("dw mysql://127.0.0.1:{}/mysql", server.port));
    set(&rig, &url, "not-this-one");
    rig.try_to("connection test dw").exits(1).prints_stderr("Access denied");
    set(&rig, &url, PASSWORD);
    rig.quorate("connection test dw");
}

#[test]
#[ignore = "long"]
fn jdbc_connection_takes_its_driver_from_the_project() {
    let driver = fs::read(DRIVER).ok().or_else(|| missing("the JDBC driver of PostgreSQL"));
    let (Some(server), Some(driver)) = (postgres(), driver) else { return skipped() };
    let rig = Rig::start();
    fs::write(rig.user.home.path().join("p%g.jar"), driver).unwrap();
    let url = format!("jdbc:postgresql://127.0.0.1:{}/postgres", server.port);
    set(&rig, &format!("dw {url} --jar p%g.jar --driver org.postgresql.Driver"), PASSWORD);
    rig.try_to("connection test dw").prints_stderr("first apply a workflow");
    let task = "{id: a, sql: {connection: dw, query: insert into seen select current_user}}";
    rig.run("jdbc", &format!("files: [p%g.jar]\ntasks: [{task}]"), 0);
    assert_eq!(server.query("table seen"), "e@tl");
    rig.quorate("connection test dw");
    rig.assert_no_leak();
}

#[test]
fn variable_secret_or_setup_script_of_the_same_name_wins() {
    let rig = Rig::start();
    let file = |name: &str| rig.user.home.path().join(format!("{name}.db"));
    let url = |name: &str| format!("sqlite:{}?mode=rwc", file(name).display());
    rig.quorate(&format!("connection set DB {}", url("named")));
    rig.with_stdin("secret set DB", &url("secret"));
    rig.quorate(&format!("environment set stored DB={}", url("stored")));
    let setup = format!("environments: {{setup: {{setup: \"export DB='{}'\"}}}}", url("setup"));
    rig.quorate(&format!("apply -f {}", rig.user.file("quorate.project.yaml", &setup)));
    for (name, keys) in [
        ("own", &*format!("env: {{DB: '{}'}}", url("own"))),
        ("secret", "secrets: [DB]"),
        ("stored", "environment: stored"),
        ("setup", "environment: setup"),
        ("named", ""),
    ] {
        assert!(!file("named").exists());
        let task = "{id: a, sql: {connection: DB, query: create table t (a)}}";
        rig.run(name, &format!("{keys}\ntasks: [{task}]"), 0);
        assert!(file(name).exists(), "{name}");
    }
    assert_eq!(rig.view("DB")["used_by"], json!(["named", "setup"]));
}
