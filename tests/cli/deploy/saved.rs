//! Files as editors, shells and spreadsheets save them.

use std::fs;
use std::os::unix::fs::PermissionsExt as _;
use std::process::Stdio;

use quorate_test_support::skip::missing;

use super::Repo;
use crate::user::{Ran, Running, Server, User, until};

const TRUE: &str = "run: 'true'\n";

/// Encodes text as Windows PowerShell does for `>`.
fn utf16(text: &str) -> Vec<u8> {
    let text = format!("\u{feff}{}", text.replace('\n', "\r\n"));
    text.encode_utf16().flat_map(u16::to_le_bytes).collect()
}

/// Encodes text as Excel does for "CSV UTF-8".
fn marked(text: &str) -> Vec<u8> {
    format!("\u{feff}{}", text.replace('\n', "\r\n")).into_bytes()
}

impl Repo {
    fn save(&self, path: &str, bytes: &[u8]) {
        fs::write(self.dir.join(path), bytes).unwrap();
    }

    fn run_with_input(&self, line: &str, file: &str) -> Ran {
        let input = fs::File::open(self.dir.join(file)).unwrap();
        Running::of(self.user.command(line).current_dir(&self.dir).stdin(input)).ends()
    }
}

#[test]
fn a_workflow_is_the_same_in_every_encoding() {
    let clean = "name: Daily_ETL\n# Nightly.\nrun: |\n  echo café\n  echo done\n";
    let repo = Repo::with_server(&[("etl.yaml", clean)]);
    repo.run("quorate apply etl.yaml").exits(0);
    assert_eq!(repo.stored(), "Daily_ETL");
    for bytes in [utf16(clean), marked(clean), clean.replace('\n', "\r").into_bytes()] {
        repo.save("etl.yaml", &bytes);
        assert_eq!(repo.run("quorate diff .").exits(0).out, "");
        repo.run_with_input("quorate validate -", "etl.yaml").exits(0).prints("Daily_ETL");
        let sent = repo.run("quorate api put /v1/workflows/Daily_ETL -d @etl.yaml");
        sent.exits(0).prints("Daily_ETL");
    }
    fs::rename(repo.dir.join("etl.yaml"), repo.dir.join("ETL.YAML")).unwrap();
    repo.save("._ETL.YAML", b"\0\x05\x16\x07");
    assert_eq!(repo.run("quorate validate . --strict").exits(0).prints("Daily_ETL").err, "");
}

#[test]
fn a_legacy_encoding_is_reported_with_its_line_and_never_rewritten() {
    let repo = Repo::new(&[("good.yaml", TRUE)]);
    let latin1 = b"run:    echo hi\ndescription: caf\xe9\n";
    repo.save("bad.yaml", latin1);
    repo.save("quorate.project.yaml", b"variables:\n  city: K\xf6ln\n");
    repo.save("wide.yaml", &utf16(TRUE)[2..]);
    repo.run("quorate validate .")
        .exits(1)
        .prints("bad.yaml:2:17: error: line 2 is not valid UTF-8")
        .prints("quorate.project.yaml:2:10: error: line 2 is not valid UTF-8")
        .prints("wide.yaml:1:2: error: line 1 contains a NUL byte")
        .prints("✓ ./good.yaml");
    repo.run("quorate graph bad.yaml").exits(1).prints_stderr("save the file as UTF-8");
    repo.run("quorate fmt bad.yaml").exits(1).prints_stderr("line 2 is not valid UTF-8");
    assert_eq!(fs::read(repo.dir.join("bad.yaml")).unwrap(), latin1);
    repo.run("quorate validate /dev/zero").exits(1).prints("the file is too large");
}

#[test]
fn a_value_from_a_file_has_no_line_end() {
    let workflow = "params: {day: '2026-01-01', limit: 1}\nsecrets: [KEY]\n\
        env: {V: '${{ params.day }}/${{ params.limit }}/${{ vars.region }}'}\n\
        run: echo \"<$V> ${#KEY}\"\n";
    let repo = Repo::with_server(&[("w.yaml", workflow), ("limit.txt", "100\n")]);
    repo.save("day.txt", &marked("2026-12-05\n"));
    repo.save("region.txt", &utf16("eu\n \n"));
    repo.run("quorate variable set region @region.txt").exits(0);
    for bytes in [utf16("hunter2\n"), marked("hunter2\n")] {
        repo.save("key.txt", &bytes);
        repo.run_with_input("quorate secret set KEY", "key.txt").exits(0);
        let ran = repo.run("quorate submit w.yaml --watch -p day=@day.txt -p limit=@limit.txt");
        ran.exits(0).prints("<2026-12-05/100/eu> 7");
    }
    for (text, code, remark) in [("", 1, "is empty"), ("eu \r\n", 0, "ends with whitespace")] {
        repo.write("odd.txt", text);
        repo.run("quorate variable set odd @odd.txt").exits(code).prints_stderr(remark);
    }
    repo.save("lines.txt", &marked("one\ntwo\n"));
    repo.run("quorate variable set lines @lines.txt").exits(0);
    repo.run("quorate variable get lines -o json").exits(0).prints(r#""one\ntwo\n""#);
}

#[test]
fn an_environment_is_read_from_files() {
    let repo = Repo::with_server(&[("bad.env", "A=1\noops\n")]);
    repo.save("prod.env", &marked("# Production\nA=1\nexport B='two words'\n"));
    repo.save("setup.sh", &utf16("C=3\nD=4\n"));
    repo.run("quorate environment set prod @prod.env A=9 --setup @setup.sh").exits(0);
    repo.run("quorate environment set prod @bad.env").exits(2).prints_stderr("bad.env:2: ");
    let stored = repo.run("quorate environment get prod").exits(0).out;
    assert_eq!(stored, "A=9\nB=two words\n# setup script\nC=3\nD=4\n");
}

#[test]
fn a_parameter_file_with_pasted_text_is_refused() {
    let repo = Repo::new(&[("w.yaml", "params: {a: x, b: y}\nrun: 'true'\n")]);
    for (text, message) in [
        ("{\n\"a\": 1 // one\n}", "p.yaml:2: JSON has no comments"),
        ("a: 1\nb:\u{a0}2\n", "non-breaking space (U+00A0) on line 2"),
    ] {
        repo.write("p.yaml", text);
        repo.run("quorate run w.yaml --params-file p.yaml").exits(2).prints_stderr(message);
    }
}

#[test]
fn holidays_are_read_from_lists_and_spreadsheets() {
    let repo = Repo::with_server(&[]);
    let table = "date,name\n2026-12-24,Christmas Eve\n2026-12-31,New Year's Eve\n";
    let expected = "shift skip\nexclude 2026-12-24\nexclude 2026-12-31\n";
    for bytes in
        [marked("2026-12-24\n2026-12-31\n"), utf16(&table.replace(',', "\t")), table.into()]
    {
        repo.save("days.csv", &bytes);
        repo.run("quorate calendar set c --exclude @days.csv").exits(0);
        assert_eq!(repo.run("quorate calendar get c").exits(0).out, expected);
    }
    for (bytes, message) in [
        (&b""[..], "days.csv lists no days"),
        (b"date,name\n# none yet\n", "days.csv lists no days"),
        (b"2026-12-24\n01/06/2027\n", "days.csv:2: invalid days \"01/06/2027\""),
        (b"PK\x03\x04", "days.csv: the file is a spreadsheet"),
    ] {
        repo.save("days.csv", bytes);
        for flag in ["--include", "--exclude"] {
            let refused = repo.run(&format!("quorate calendar set c {flag} @days.csv"));
            refused.exits(1).prints_stderr(message);
        }
    }
    assert_eq!(repo.run("quorate calendar get c").exits(0).out, expected);

    repo.save("c.json", &utf16(&repo.run("quorate calendar get c -o json").exits(0).out));
    repo.write("w.yaml", "schedule: {cron: '0 2 * * *', calendar: c}\nrun: 'true'\n");
    repo.run("quorate schedule next w.yaml --calendar c.json").exits(0);
}

#[test]
fn the_client_and_the_server_decode_an_sql_file_alike() {
    let workflow = "secrets: [DB]\ntasks: [{id: a, sql: {connection: DB, file: a.sql}}]\n";
    let repo = Repo::with_server(&[("w.yaml", workflow)]);
    repo.save("a.sql", &utf16("-- first\nselect 'café';\n"));
    repo.run("quorate apply w.yaml").exits(0);
    assert_eq!(repo.run("quorate diff w.yaml").exits(0).out, "");
    repo.save("a.sql", b"-- first\nselect 'caf\xe9';\n");
    repo.run("quorate validate w.yaml").exits(1).prints("a.sql: line 2 is not valid UTF-8");
}

#[test]
fn configuration_key_and_token_files_may_come_from_windows() {
    let mut user = User::new();
    let home = user.home.path().to_owned();
    let keys = home.join("secret.key");
    fs::write(&keys, marked(&format!("{}\n", "5a".repeat(32)))).unwrap();
    fs::set_permissions(&keys, fs::Permissions::from_mode(0o600)).unwrap();
    let settings = format!(
        "data = {:?}\nlisten = \"127.0.0.1:0\"\nworker = false\nsecret_keys = {keys:?}\n",
        home.join("data")
    );
    let (config, printed) = (home.join("quorate.toml"), home.join("server.out"));
    let line = format!("quorate server --config {}", config.display());
    fs::write(&config, settings.replace("worker ", "worker\u{a0}")).unwrap();
    user.run(&line).exits(1).prints_stderr("non-breaking space (U+00A0) on line 3");

    fs::write(&config, utf16(&settings)).unwrap();
    let mut command = user.command(&line);
    command
        .stdin(Stdio::null())
        .stderr(user.log.stream())
        .stdout(fs::File::create(&printed).unwrap());
    let _server = Server { child: command.spawn().unwrap(), url: String::new() };
    let (url, token) = until("the server listens", || {
        let text = fs::read_to_string(&printed).ok()?;
        let (url, token) = text.split_once("\nexport QUORATE_TOKEN=")?;
        Some((url.strip_prefix("listening on ")?.to_owned(), token.strip_suffix('\n')?.to_owned()))
    });
    user.address = url;
    let file = home.join("token");
    for bytes in [utf16(&format!("{token}\n")), marked(&token)] {
        fs::write(&file, bytes).unwrap();
        let line = format!("quorate secret set KEY --token @{}", file.display());
        user.run_with_stdin(&line, "hunter2").exits(0);
    }
    fs::create_dir_all(home.join("config/quorate")).unwrap();
    let contexts = utf16("[contexts.windows]\naddress = [\"http://127.0.0.1:1\"]\n");
    fs::write(home.join("config/quorate/config.toml"), contexts).unwrap();
    user.run("quorate config use windows").exits(0);
}

#[test]
fn a_sensor_matches_directories_classes_and_links() {
    let repo = Repo::new(&[("in/2026-01/a.csv", "")]);
    std::os::unix::fs::symlink("2026-01", repo.dir.join("in/current")).unwrap();
    let dir = repo.dir.join("in").display().to_string();
    let patterns = ["2026-*", "202[0-9]-01/a.csv", "2026-01/*.{csv,tsv}", "cur*/a.csv"];
    let tasks = patterns.iter().enumerate().map(|(at, pattern)| {
        format!("  - {{id: t{at}, wait: {{file: '{dir}/{pattern}', timeout: 1m}}}}\n")
    });
    repo.write("w.yaml", &format!("order: dag\ntasks:\n{}", tasks.collect::<String>()));
    repo.run("quorate run w.yaml").exits(0);
}

#[test]
fn an_unreadable_subdirectory_blocks_pruning() {
    let repo = Repo::with_server(&[("a.yaml", TRUE), ("team/locked/b.yaml", TRUE)]);
    repo.run("quorate apply -R .").exits(0);
    let locked = repo.dir.join("team/locked");
    let set_mode = |mode| fs::set_permissions(&locked, fs::Permissions::from_mode(mode)).unwrap();
    set_mode(0o000);
    let is_root = fs::read_dir(&locked).is_ok();
    // Root ignores permissions unless it drops these capabilities.
    let limited = |program: &str| {
        let mut command = repo.user.program(if is_root { "setpriv" } else { "env" });
        command.args(is_root.then_some("--bounding-set=-dac_override,-dac_read_search"));
        command.arg(program).current_dir(&repo.dir).stdin(Stdio::null());
        command
    };
    if !limited("test").args(["!", "-r", "team/locked"]).status().is_ok_and(|ran| ran.success()) {
        return missing("a working setpriv").unwrap_or_default();
    }
    let prune = || {
        let mut command = limited(env!("CARGO_BIN_EXE_quorate"));
        Running::of(command.args(["apply", ".", "--prune", "--yes"])).ends()
    };
    prune().exits(2).prints_stderr("./team/locked could not be read and may define it");
    assert_eq!(repo.stored(), "a b");
    repo.write(".quorateignore", "locked/\n");
    prune().exits(0);
    assert_eq!(repo.stored(), "a");
    set_mode(0o700);
}
