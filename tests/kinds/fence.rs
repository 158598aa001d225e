//! Tests the fenced table example against a real PostgreSQL.

use std::fs;
use std::path::{Path, PathBuf};
use std::process::{Command, Output};
use std::thread;
use std::time::Instant;

use quorate_test_support::environment::isolate;
use quorate_test_support::skip::skipped;

use crate::database::{POLL, Postgres, TIMEOUT};

/// Starts a server with the example's fence installed.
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
    isolate(&mut Command::new(env!("CARGO_BIN_EXE_quorate")), scratch.path())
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
    let stderr = String::from_utf8_lossy(&output.stderr);
    assert!(!output.status.success() && stderr.contains(why), "{stderr}");
}

#[test]
fn example_write_fences_out_older_tokens() {
    let Some(postgres) = fenced() else { return skipped() };
    let ran = quorate(&postgres, &example());
    assert!(ran.status.success(), "{}", String::from_utf8_lossy(&ran.stderr));
    let rows = "SELECT string_agg(country || ' ' || amount, ', ' ORDER BY country) FROM revenue";
    let written = "de 33.10, fr 151.90, us 64.50";
    assert_eq!(postgres.query(rows), written);
    let token: u64 = postgres.query("SELECT token FROM quorate.fences").parse().unwrap();
    for statement in ["DELETE FROM revenue", "UPDATE revenue SET amount = 0", "TRUNCATE revenue"] {
        assert_refused(&write_as(&postgres, token - 1, statement), "is stale");
        assert_refused(&postgres.sql("", statement), "is fenced");
    }
    assert_eq!(postgres.query(rows), written);
    assert!(
        write_as(&postgres, token, "DELETE FROM revenue WHERE country = 'de'").status.success()
    );
    assert!(write_as(&postgres, token + 1, "DELETE FROM revenue").status.success());
    assert_refused(&write_as(&postgres, token, "DELETE FROM revenue"), "is stale");
}

#[test]
fn token_of_a_superseded_attempt_is_rejected() {
    let Some(postgres) = fenced() else { return skipped() };
    let folder = tempfile::tempdir().unwrap();
    let (first, file) = (folder.path().join("first"), folder.path().join("revenue.yaml"));
    let text = fs::read_to_string(example()).unwrap();
    // The first attempt saves its token and fails. A late write then uses that token.
    let script = "    run: |\n      # Set the token";
    let fails = format!(
        "    run: |\n      if [ ! -e {first} ]; then echo $QUORATE_FENCING_TOKEN > {first}; exit \
         1; fi\n      # Set the token",
        first = first.display()
    );
    assert!(text.contains(script));
    fs::write(&file, text.replace(script, &fails)).unwrap();
    let ran = quorate(&postgres, &file);
    assert!(ran.status.success(), "{}", String::from_utf8_lossy(&ran.stderr));
    let straggler: u64 = fs::read_to_string(first).unwrap().trim().parse().unwrap();
    let late = write_as(&postgres, straggler, "UPDATE revenue SET amount = 0");
    assert_refused(&late, &format!("fencing token {straggler} is stale"));
    assert_eq!(postgres.query("SELECT sum(amount) FROM revenue"), "249.50");
}

/// Sleeps until another session waits for a lock. Fails after a minute.
const AWAIT_BLOCKED_WRITER: &str = "DO $$ BEGIN FOR tries IN 1..1200 LOOP \
     IF EXISTS (SELECT 1 FROM pg_locks WHERE NOT granted) THEN RETURN; END IF; \
     PERFORM pg_sleep(0.05); END LOOP; RAISE 'no writer was blocked'; END $$";

#[test]
fn writers_are_serialized_between_check_and_commit() {
    let Some(postgres) = fenced() else { return skipped() };
    let insert =
        |country: &str| format!("INSERT INTO revenue VALUES ('2026-11-23', '{country}', 1)");
    thread::scope(|scope| {
        // The older writer passes the token check, and commits once the newer one is blocked.
        let older = scope.spawn(|| {
            let slow = format!("BEGIN; {}; {AWAIT_BLOCKED_WRITER}; COMMIT", insert("old"));
            write_as(&postgres, 5, &slow)
        });
        let deadline = Instant::now() + TIMEOUT;
        let asleep = "SELECT count(*) FROM pg_stat_activity WHERE wait_event = 'PgSleep'";
        while postgres.query(asleep) == "0" {
            assert!(Instant::now() < deadline, "the older writer did not start");
            thread::sleep(POLL);
        }
        assert!(write_as(&postgres, 6, &insert("new")).status.success());
        assert!(older.join().unwrap().status.success());
    });
    // The newer writer waited for the older one's commit.
    assert_eq!(
        postgres.query("SELECT string_agg(country, ' ' ORDER BY xmin::text::int) FROM revenue"),
        "old new"
    );
    assert_refused(&write_as(&postgres, 5, "DELETE FROM revenue"), "is stale");
}
