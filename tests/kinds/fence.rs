//! The example of a fenced table, against a real PostgreSQL.

use std::fs;
use std::path::{Path, PathBuf};
use std::process::{Command, Output};
use std::thread;
use std::time::Instant;

use crate::database::{PATIENCE, POLL, Postgres};

/// One whose table is fenced.
fn fenced() -> Option<Postgres> {
    let postgres = Postgres::start()?;
    let fence = Path::new(env!("CARGO_MANIFEST_DIR")).join("examples/postgres/fence.sql");
    let fence = fs::read_to_string(fence).unwrap();
    assert!(postgres.sql("", &fence).status.success());
    Some(postgres)
}

/// Writes as an attempt with this token would.
fn write_as(postgres: &Postgres, token: u64, statement: &str) -> Output {
    let resource = "-c quorate.fencing_resource=revenue/2026-11-23";
    postgres.sql(&format!("-c quorate.fencing_token={token} {resource}"), statement)
}

/// Runs a workflow without a server, against this database.
fn quorate(postgres: &Postgres, file: &Path) -> Output {
    let scratch = tempfile::tempdir().unwrap();
    Command::new(env!("CARGO_BIN_EXE_quorate"))
        .args(["run", "-p", "user=quorate", "-p"])
        .arg(format!("host={}", postgres.home.path().display()))
        .arg(file)
        .env("TMPDIR", scratch.path())
        .env("XDG_STATE_HOME", scratch.path())
        .output()
        .unwrap()
}

fn example() -> PathBuf {
    Path::new(env!("CARGO_MANIFEST_DIR")).join("examples/postgres/revenue.quorate.yaml")
}

#[track_caller]
fn assert_refused(output: &Output, why: &str) {
    let said = String::from_utf8_lossy(&output.stderr);
    assert!(!output.status.success() && said.contains(why), "{said}");
}

#[test]
fn the_example_writes_and_nobody_older_does_after_it() {
    let Some(postgres) = fenced() else { return };
    let ran = quorate(&postgres, &example());
    assert!(ran.status.success(), "{}", String::from_utf8_lossy(&ran.stderr));
    let rows = "SELECT string_agg(country || ' ' || amount, ', ' ORDER BY country) FROM revenue";
    let written = "de 33.10, fr 151.90, us 64.50";
    assert_eq!(postgres.says(rows), written);
    let token: u64 = postgres.says("SELECT token FROM quorate.fences").parse().unwrap();
    for statement in ["DELETE FROM revenue", "UPDATE revenue SET amount = 0", "TRUNCATE revenue"] {
        assert_refused(&write_as(&postgres, token - 1, statement), "is stale");
        assert_refused(&postgres.sql("", statement), "is fenced");
    }
    assert_eq!(postgres.says(rows), written);
    assert!(
        write_as(&postgres, token, "DELETE FROM revenue WHERE country = 'de'").status.success()
    );
    assert!(write_as(&postgres, token + 1, "DELETE FROM revenue").status.success());
    assert_refused(&write_as(&postgres, token, "DELETE FROM revenue"), "is stale");
}

#[test]
fn the_token_of_an_attempt_that_was_given_up_is_refused() {
    let Some(postgres) = fenced() else { return };
    let folder = tempfile::tempdir().unwrap();
    let (first, file) = (folder.path().join("first"), folder.path().join("revenue.yaml"));
    let text = fs::read_to_string(example()).unwrap();
    // The first attempt fails when it has its token, and something of it is still on its way.
    let script = "    run: |\n      # Set the token";
    let fails = format!(
        "    run: |\n      if [ ! -e {first} ]; then echo $QUORATE_FENCING_TOKEN > {first}; exit 1; fi\n      # Set the token",
        first = first.display()
    );
    assert!(text.contains(script));
    fs::write(&file, text.replace(script, &fails)).unwrap();
    let ran = quorate(&postgres, &file);
    assert!(ran.status.success(), "{}", String::from_utf8_lossy(&ran.stderr));
    let straggler: u64 = fs::read_to_string(first).unwrap().trim().parse().unwrap();
    let late = write_as(&postgres, straggler, "UPDATE revenue SET amount = 0");
    assert_refused(&late, &format!("fencing token {straggler} is stale"));
    assert_eq!(postgres.says("SELECT sum(amount) FROM revenue"), "249.50");
}

#[test]
fn writers_take_turns_so_none_is_overtaken_between_check_and_write() {
    let Some(postgres) = fenced() else { return };
    let insert =
        |country: &str| format!("INSERT INTO revenue VALUES ('2026-11-23', '{country}', 1)");
    thread::scope(|scope| {
        // The older one has passed the guard, and dawdles before it commits.
        let older = scope.spawn(|| {
            let slow = format!("BEGIN; {}; SELECT pg_sleep(2); COMMIT", insert("old"));
            write_as(&postgres, 5, &slow)
        });
        let deadline = Instant::now() + PATIENCE;
        let asleep = "SELECT count(*) FROM pg_stat_activity WHERE wait_event = 'PgSleep'";
        while postgres.says(asleep) == "0" {
            assert!(Instant::now() < deadline, "the older writer does not begin");
            thread::sleep(POLL);
        }
        assert!(write_as(&postgres, 6, &insert("new")).status.success());
        assert!(older.join().unwrap().status.success());
    });
    // The newer came after the older, not between its check and its commit.
    assert_eq!(
        postgres.says("SELECT string_agg(country, ' ' ORDER BY xmin::text::int) FROM revenue"),
        "old new"
    );
    assert_refused(&write_as(&postgres, 5, "DELETE FROM revenue"), "is stale");
}
