//! Databases that a test sets up and reads without Quorate.

use std::fs;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::rc::Rc;

use quorate_test_support::environment::repository;
use quorate_test_support::skip::missing;

use crate::database::{MySql, Postgres};
use crate::sql_jdbc::jar;

/// A database with its own client.
#[derive(Clone)]
pub(super) struct Store {
    /// Its name in `testdata/types.txt`.
    pub(super) name: &'static str,
    /// The connection that a copy uses.
    pub(super) url: String,
    client: Rc<dyn Fn(&str) -> String>,
}

pub(super) fn testdata(name: &str) -> PathBuf {
    repository().join("tests/kinds/copy/testdata").join(name)
}

pub(super) fn output(command: &mut Command) -> String {
    let output = command.output().unwrap();
    assert!(output.status.success(), "{}", String::from_utf8_lossy(&output.stderr));
    String::from_utf8(output.stdout).unwrap().trim().to_owned()
}

impl Store {
    /// Runs a script with one statement on each line. Returns its rows, with `|` between the values.
    pub(super) fn run(&self, script: &str) -> String {
        (self.client)(script).replace('\t', "|")
    }

    pub(super) fn postgres(through_jdbc: bool) -> Option<Self> {
        let server = Postgres::start_with_tls()?;
        server.query("create database shop encoding 'UTF8' template template0");
        let url = if through_jdbc {
            let (port, jar) = (server.port, jar("postgresql")?);
            format!("jdbc:postgresql://127.0.0.1:{port}/shop jars={jar} user=quorate")
        } else {
            format!("{}&port={}&dbname=shop", server.url(), server.port)
        };
        let start = "\\c shop\nset client_encoding = utf8; set timezone = utc;\n";
        let client = move |script: &str| server.client("", &format!("{start}{script}"));
        Some(Self { name: "pg", url, client: Rc::new(client) })
    }

    /// The server is as lenient as it can be.
    pub(super) fn mysql(server: MySql, through_jdbc: bool) -> Option<Self> {
        let setup = "create database shop character set utf8mb4; set global sql_mode = ''";
        server.client("mysql", setup);
        let url = if through_jdbc {
            let (port, jar) = (server.port, jar("mariadb-java-client")?);
            format!("jdbc:mariadb://127.0.0.1:{port}/shop jars={jar} user=root timezone=UTC")
        } else {
            server.url("shop")
        };
        let start = "set names utf8mb4; set time_zone = '+00:00';\n";
        let client = move |script: &str| server.client("shop", &format!("{start}{script}"));
        Some(Self { name: "my", url, client: Rc::new(client) })
    }

    pub(super) fn sqlite() -> Option<Self> {
        if !Path::new("/usr/bin/sqlite3").is_file() {
            return missing("the sqlite3 client");
        }
        let folder = tempfile::tempdir().unwrap();
        let url = format!("sqlite:{}/a.db", folder.path().display());
        let client = move |script: &str| {
            fs::write(folder.path().join("script"), format!("begin;\n{script}\ncommit;")).unwrap();
            let mut client = Command::new("sqlite3");
            output(client.args(["-bail", "a.db", ".read script"]).current_dir(folder.path()))
        };
        Some(Self { name: "sqlite", url, client: Rc::new(client) })
    }

    /// Creates a database of `h2`, `hsqldb` or `derby` in a file.
    pub(super) fn embedded(name: &'static str) -> Option<Self> {
        let (jar, folder) = (jar(name)?, tempfile::tempdir().unwrap());
        let path = folder.path().join("a").display().to_string();
        let address = match name {
            "hsqldb" => format!("jdbc:hsqldb:file:{path};shutdown=true"),
            "derby" => format!("jdbc:derby:{path};create=true"),
            _ => format!("jdbc:{name}:{path}"),
        };
        let url = format!("{address} jars={jar}");
        output(Command::new("javac").arg("-d").arg(folder.path()).arg(testdata("Client.java")));
        let client = move |script: &str| {
            fs::write(folder.path().join("script"), script).unwrap();
            let mut java = Command::new("java");
            java.args(["-Duser.timezone=UTC", "-cp", &format!(".:{jar}")]);
            output(java.args(["Client", &address, "script"]).current_dir(folder.path()))
        };
        Some(Self { name, url, client: Rc::new(client) })
    }
}
