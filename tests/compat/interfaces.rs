//! Compares today's interfaces with the lists in the `interfaces` folder of the newest release.

use std::collections::BTreeSet;
use std::ffi::OsStr;
use std::fs;
use std::net::TcpListener;
use std::os::unix::ffi::OsStrExt as _;
use std::path::{Path, PathBuf};
use std::process::{Child, Command, Output, Stdio};
use std::time::{Duration, Instant};

use quorate_api::client::Client;
use quorate_api::error::Code;
use quorate_pinned::{Facts, REQUIRED, api_facts, input_facts, newest_release};
use quorate_test_support::environment::isolate;
use quorate_test_support::machine::Need;
use quorate_test_support::skip::{lacks, skipped};
use serde_json::{Value, json};
use tempfile::TempDir;

use crate::harness::stdout_of;

const DEADLINE: Duration = Duration::from_secs(60);
const POLL: Duration = Duration::from_millis(20);

fn root() -> &'static Path {
    Path::new(env!("CARGO_MANIFEST_DIR"))
}

/// Returns the lines of a released list.
fn list(name: &str) -> BTreeSet<String> {
    let text = newest_release().text(&format!("interfaces/{name}"));
    text.lines().map(str::to_owned).collect()
}

/// Returns the binary, isolated from the environment and from the user's files.
fn quorate(home: &TempDir) -> Command {
    let mut command = Command::new(env!("CARGO_BIN_EXE_quorate"));
    command.env_clear().envs(std::env::var_os("PATH").map(|path| ("PATH", path)));
    isolate(&mut command, home.path()).env("QUORATE_KINDS", "none");
    command.current_dir(home.path()).stdin(Stdio::null());
    command
}

/// Runs a command line that needs no server. The address is invalid, so it cannot reach one.
fn offline(line: &str) -> Output {
    let home = TempDir::new().expect("a temporary folder");
    let mut command = quorate(&home);
    command.env("QUORATE_ADDR", "no address").args(line.split_whitespace());
    command.output().expect("the binary starts")
}

fn stdout(output: &Output) -> String {
    String::from_utf8_lossy(&output.stdout).into_owned()
}

/// A single-node cluster on a free port.
struct DevServer {
    child: Child,
    home: TempDir,
    url: String,
}

impl DevServer {
    fn start(flags: &[&str]) -> Self {
        let home = TempDir::new().expect("a temporary folder");
        let printed = home.path().join("stdout");
        let mut command = quorate(&home);
        command.args(["server", "--listen", "127.0.0.1:0", "--data", "node"]).args(flags);
        // No lease may expire on a busy machine.
        command.args(["--lease", "10m"]);
        command.stdout(fs::File::create(&printed).expect("a file")).stderr(Stdio::null());
        let child = command.spawn().expect("the binary starts");
        let mut server = Self { child, home, url: String::new() };
        let begun = Instant::now();
        loop {
            let text = fs::read_to_string(&printed).expect("the output is text");
            if let Some((line, _)) = text.split_once('\n') {
                server.url = line.strip_prefix("listening on ").expect("an address").to_owned();
                return server;
            }
            assert!(begun.elapsed() < DEADLINE, "the server did not start");
            std::thread::sleep(POLL);
        }
    }

    fn exit_code(&self, line: &str) -> Option<i32> {
        let mut command = quorate(&self.home);
        command.env("QUORATE_ADDR", &self.url).args(line.split(' '));
        command.output().expect("the binary starts").status.code()
    }

    fn write(&self, name: &str, text: &str) {
        fs::write(self.home.path().join(name), text).expect("the folder is writable");
    }
}

impl Drop for DevServer {
    fn drop(&mut self) {
        drop(self.child.kill());
        drop(self.child.wait());
    }
}

/// Adds the flags in a command's help: `-W` and `--workflow=` for `-W, --workflow <NAME>`.
fn add_flags(facts: &mut Facts, command: &str, help: &str) {
    for line in help.lines().filter(|line| line.starts_with("  -") || line.starts_with("      --"))
    {
        let flags = line.trim_start().split("  ").next().unwrap_or_default();
        let value = if flags.contains('<') { "=" } else { "" };
        let names = flags.split([',', ' ', '[', '.']).filter(|word| word.starts_with('-'));
        let names: Vec<_> = names.collect();
        facts.add(command, format!("{}{value}", names.last().expect("a flag has a name")));
        if let [short, long] = names[..] {
            facts.add(command, format!("{short}/{long}"));
        }
    }
}

#[test]
fn commands_keep_their_flags() {
    let released: Vec<_> = Facts::released("commands.txt").into_subjects().collect();
    let mut facts = Facts::default();
    for command in released.iter().filter(|subject| !subject.contains('#')) {
        let help = stdout(&offline(&format!("{} --help", command.trim_start_matches("quorate"))));
        let usage = help.lines().find_map(|line| line.strip_prefix("Usage: ")).unwrap_or_default();
        if usage.starts_with(command) {
            facts.add(command, "command");
        }
        add_flags(&mut facts, command, &help);
        for number in 1..=usage.split(' ').filter(|word| word.starts_with('<')).count() {
            facts.add(&format!("{command} #{number}"), REQUIRED);
        }
    }
    assert_eq!(facts.breaks(&Facts::released("commands.txt")), ["quorate fmt: lost --edition="]);
}

/// Covers what the help need not show. The parser rejects a bad word before it reaches `--help`.
#[test]
fn aliases_hidden_flags_and_flag_values_are_accepted() {
    let is_accepted = |line: &str| offline(&format!("{line} --help")).status.success();
    for wrong in ["lss", "ls --stat", "ls --state sleeping", "ls everything"] {
        assert!(!is_accepted(wrong), "{wrong}");
    }
    let lines = list("arguments.txt");
    let rejected: Vec<_> = lines.iter().filter(|line| !is_accepted(line)).collect();
    assert_eq!(rejected, ["fmt --edition=3"]);
}

#[test]
fn exit_codes_keep_their_meaning() {
    let help = stdout(&offline("help exit-codes"));
    let codes: Vec<_> = help.lines().filter_map(|line| line.split_whitespace().next()).collect();
    for code in list("exit-codes.txt") {
        assert!(codes.contains(&code.as_str()), "{code} is missing from:\n{help}");
    }

    let server = DevServer::start(&["--dev"]);
    server.write("good.yaml", "run: 'true'");
    server.write("bad.yaml", "run: 'false'");
    server.write("slow.yaml", "run: sleep 30");
    let id = "01900000-0000-7000-8000-000000000001";
    for (code, line) in [
        (0, "submit good.yaml --wait"),
        (1, "validate missing.yaml"),
        (2, "submit"),
        (3, "submit bad.yaml --wait"),
        (0, "submit slow.yaml"),
        (5, "wait @last --timeout 1s"),
        (0, "cancel @last --yes"),
        (4, "wait @last"),
        (7, "pause @last"),
        (6, &format!("describe {id}")),
    ] {
        assert_eq!(server.exit_code(line), Some(code), "{line}");
    }
    let silent = TcpListener::bind("127.0.0.1:0").unwrap();
    let line = format!("ls --timeout 200ms --address http://{}", silent.local_addr().unwrap());
    assert_eq!(server.exit_code(&line), Some(9));
    assert_eq!(DevServer::start(&["--no-worker"]).exit_code("ls"), Some(8));
}

fn files_in(folder: &Path) -> Vec<PathBuf> {
    let paths = fs::read_dir(folder).expect("a folder").map(|e| e.expect("an entry").path());
    paths.flat_map(|path| if path.is_dir() { files_in(&path) } else { vec![path] }).collect()
}

/// Whether a server rejects a bad value of the variable. The code derives the names of settings,
/// so a search cannot find them. Otherwise the server fails later, on its unusable data folder.
fn is_server_setting(name: &str) -> bool {
    let home = TempDir::new().expect("a temporary folder");
    let mut command = quorate(&home);
    command.args(["server", "--listen", "127.0.0.1:0", "--data", "/dev/null/data"]);
    let output = command.env(name, OsStr::from_bytes(b"\xff")).output().expect("the binary starts");
    !String::from_utf8_lossy(&output.stderr).contains("/dev/null/data")
}

#[test]
fn environment_variables_are_still_read_or_set() {
    let mut code = String::new();
    for path in ["src", "api"].iter().flat_map(|folder| files_in(&root().join(folder))) {
        let name = path.strip_prefix(root()).unwrap().to_string_lossy();
        if name.ends_with(".rs") && !name.contains("tests") {
            let text = fs::read_to_string(&path).unwrap();
            code += text.split("\n#[cfg(test)]\nmod tests {").next().unwrap();
        }
    }
    let names = list("environment.txt");
    assert!(is_server_setting("QUORATE_SLOTS") && !is_server_setting("QUORATE_UNKNOWN"));
    let is_used = |name: &str| code.contains(&format!("{name:?}")) || is_server_setting(name);
    let lost: Vec<_> = names.iter().filter(|name| !is_used(name)).collect();
    assert!(lost.is_empty(), "{lost:?}");
}

/// The parser stops at the first bad key or value. The last key is unknown, so no server starts.
#[test]
fn config_keys_keep_their_names_and_types() {
    let home = TempDir::new().unwrap();
    let first_error = |text: String| {
        fs::write(home.path().join("config.toml"), text + "zz_last = 1\n").unwrap();
        let output = quorate(&home).args(["server", "--config", "config.toml"]).output().unwrap();
        String::from_utf8(output.stderr).unwrap()
    };
    let config = newest_release().text("interfaces/config.toml");
    let error = first_error(config.clone());
    assert!(error.contains("zz_last"), "{error}");
    let error = first_error(config.replace("slots = 8", "slots = true"));
    assert!(error.contains("slots") && !error.contains("zz_last"), "{error}");
}

#[test]
fn example_files_keep_their_names() {
    let names = list("examples.txt");
    let lost: Vec<_> = names.iter().filter(|name| !root().join(name).is_file()).collect();
    assert!(lost.is_empty(), "{lost:?}");
}

#[test]
fn error_codes_keep_their_status() {
    let mut facts = Facts::default();
    for code in Code::ALL {
        facts.add(code.text(), code.status().as_str());
        facts.add(code.text(), if code.is_retryable() { "retryable" } else { "final" });
    }
    facts.assert_keeps("error-codes.txt");
}

#[tokio::test]
async fn metrics_keep_their_names_types_and_labels() {
    let server = DevServer::start(&["--dev"]);
    server.write("good.yaml", "run: 'true'");
    assert_eq!(server.exit_code("submit good.yaml --wait"), Some(0));
    let client = Client::new([&server.url]).unwrap();
    let mut facts = Facts::default();
    let released = Facts::released("metrics.txt");
    // Some series appear shortly after the run has ended.
    let begun = Instant::now();
    while !facts.breaks(&released).is_empty() && begun.elapsed() < DEADLINE {
        let mut family = "";
        let text = client.metrics().await.unwrap();
        for line in text.lines() {
            if let Some((name, kind)) = line.strip_prefix("# TYPE ").and_then(|l| l.split_once(' '))
            {
                family = name;
                facts.add(family, kind);
            } else if !line.starts_with('#') {
                let labels = line.split(['{', ',']).filter_map(|label| label.split_once("=\""));
                labels.for_each(|(label, _)| facts.add(family, format!("{label}=")));
            }
        }
        tokio::time::sleep(POLL).await;
    }
    facts.assert_keeps("metrics.txt");
}

#[test]
fn routes_and_json_fields_keep_their_names_and_types() {
    let document = fs::read_to_string(root().join("api/openapi.json")).unwrap();
    let document: Value = serde_json::from_str(&document).unwrap();
    api_facts(&document).assert_keeps("api.txt");
}

#[test]
fn workflow_keys_keep_their_names_and_types() {
    let document = serde_json::from_str(quorate_api::spec::JSON_SCHEMA).unwrap();
    input_facts(&document).assert_keeps("workflow.txt");
}

#[test]
fn python_package_keeps_its_names_and_signatures() {
    if lacks(Need::Program("python3")) {
        return skipped();
    }
    let mut list = Command::new("python3");
    list.args(["-B", "tests/compat/generate/python_api.py", "api/python"]);
    Facts::parse(&stdout_of(list.current_dir(root()))).assert_keeps("python.txt");
}

#[test]
fn only_additions_are_compatible() {
    let released = input_facts(&json!({"properties": {"a": {"type": "string", "enum": ["x"]}}}));
    let breaks = |schema: Value| input_facts(&schema).breaks(&released);
    let a = json!({"type": ["string", "null"], "enum": ["x", "y"]});
    assert!(breaks(json!({"properties": {"a": a, "b": {"required": ["c"]}}})).is_empty());
    assert_eq!(
        breaks(json!({"properties": {"a": a, "b": {}}, "required": ["b"]})),
        ["file.b: newly required"]
    );
    assert_eq!(
        breaks(json!({"properties": {"a": {"type": "integer"}}})),
        ["file.a: lost \"x\"", "file.a: lost string"]
    );
    assert_eq!(breaks(json!({"properties": {"b": a}})).len(), 3);
}

#[test]
fn renamed_schema_needs_an_alias_and_keeps_its_facts() {
    let link = |name: &str| format!("#/components/schemas/{name}");
    let facts = |name: &str, schemas: Value| {
        input_facts(&json!({"$ref": link(name), "components": {"schemas": schemas}}))
    };
    let object = json!({"properties": {"a": {}}});
    let released = facts("Old", json!({"Old": object}));
    let breaks = |schemas: Value| facts("New", schemas).breaks(&released);
    let alias = |name: &str| json!({"$ref": link(name), "deprecated": true});
    assert!(breaks(json!({"New": object, "Old": alias("New")})).is_empty());
    assert_eq!(breaks(json!({"New": object})).len(), 3);
    assert_eq!(breaks(json!({"New": object, "Other": object, "Old": alias("Other")})).len(), 3);
    assert_eq!(breaks(json!({"New": {}, "Old": alias("New")})), ["in:Old.a: lost -"]);
    let stricter = json!({"properties": {"a": {}}, "required": ["a"]});
    assert_eq!(breaks(json!({"New": stricter, "Old": alias("New")})), ["in:Old.a: newly required"]);
}
