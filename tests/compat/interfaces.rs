//! Compares today's interfaces with the lists in `v1/interfaces/`, which describe version 0.1.0.
//!
//! Most lists have one subject per line, followed by facts about it. Every listed fact must still
//! hold. New subjects and new facts pass, except a newly required input.

use std::collections::{BTreeMap, BTreeSet};
use std::fs;
use std::net::TcpListener;
use std::path::{Path, PathBuf};
use std::process::{Child, Command, Output, Stdio};
use std::time::{Duration, Instant};

use quorate_api::client::Client;
use quorate_api::error::Code;
use serde_json::{Value, json};
use tempfile::TempDir;

const DEADLINE: Duration = Duration::from_secs(60);
const POLL: Duration = Duration::from_millis(20);

/// Marks an input that the caller must provide. It may disappear, but must not appear.
const REQUIRED: &str = "required";

#[derive(Debug, Default)]
struct Facts(BTreeMap<String, BTreeSet<String>>);

impl Facts {
    fn released(name: &str) -> Self {
        let mut facts = Self::default();
        for line in list(name).lines() {
            let (subject, rest) = line.split_once(": ").expect("a line is `subject: facts`");
            rest.split(' ').for_each(|fact| facts.add(subject, fact));
        }
        facts
    }

    fn add(&mut self, subject: &str, fact: impl Into<String>) {
        self.0.entry(subject.to_owned()).or_default().insert(fact.into());
    }

    fn has(&self, subject: &str, fact: &str) -> bool {
        self.0.get(subject).is_some_and(|facts| facts.contains(fact))
    }

    /// Lists the changes since `released` that would break a user.
    fn breaks(&self, released: &Self) -> Vec<String> {
        let mut found = Vec::new();
        for (subject, facts) in &released.0 {
            let lost = facts.iter().filter(|fact| *fact != REQUIRED && !self.has(subject, fact));
            found.extend(lost.map(|fact| format!("{subject}: lost {fact}")));
        }
        for subject in self.0.keys().filter(|subject| self.has(subject, REQUIRED)) {
            // A new optional object, or a new route, may have required parts.
            let parent = subject.rsplit_once(['.', ' ']).map_or("", |(parent, _)| parent);
            if released.0.contains_key(parent) && !released.has(subject, REQUIRED) {
                found.push(format!("{subject}: newly required"));
            }
        }
        found
    }

    #[track_caller]
    fn assert_keeps(&self, name: &str) {
        let breaks = self.breaks(&Self::released(name));
        assert!(breaks.is_empty(), "{name}:\n{}", breaks.join("\n"));
    }
}

fn root() -> &'static Path {
    Path::new(env!("CARGO_MANIFEST_DIR"))
}

fn list(name: &str) -> String {
    let text = fs::read_to_string(root().join("tests/compat/v1/interfaces").join(name));
    text.ok().filter(|text| !text.is_empty()).unwrap_or_else(|| panic!("{name} is missing"))
}

/// Returns the binary, isolated from the environment and from the user's files.
fn quorate(home: &TempDir) -> Command {
    let mut command = Command::new(env!("CARGO_BIN_EXE_quorate"));
    command.env_clear().envs(std::env::var_os("PATH").map(|path| ("PATH", path)));
    command.env("HOME", home.path()).current_dir(home.path()).stdin(Stdio::null());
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
pub(crate) struct DevServer {
    child: Child,
    home: TempDir,
    pub(crate) url: String,
}

impl DevServer {
    pub(crate) fn start(flags: &[&str]) -> Self {
        let home = TempDir::new().expect("a temporary folder");
        let printed = home.path().join("stdout");
        let mut command = quorate(&home);
        command.args(["server", "--listen", "127.0.0.1:0", "--data", "node"]).args(flags);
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
    let released = Facts::released("commands.txt");
    let mut facts = Facts::default();
    for command in released.0.keys().filter(|subject| !subject.contains('#')) {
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
    facts.assert_keeps("commands.txt");
}

/// Covers what the help need not show. The parser rejects a bad word before it reaches `--help`.
#[test]
fn aliases_hidden_flags_and_flag_values_are_accepted() {
    let is_accepted = |line: &&str| offline(&format!("{line} --help")).status.success();
    for wrong in ["lss", "ls --stat", "ls --state sleeping", "ls everything"] {
        assert!(!is_accepted(&wrong), "{wrong}");
    }
    let lines = list("arguments.txt");
    let rejected: Vec<_> = lines.lines().filter(|line| !is_accepted(line)).collect();
    assert!(rejected.is_empty(), "{rejected:#?}");
}

#[test]
fn exit_codes_keep_their_meaning() {
    let help = stdout(&offline("help exit-codes"));
    let codes: Vec<_> = help.lines().filter_map(|line| line.split_whitespace().next()).collect();
    for code in list("exit-codes.txt").lines() {
        assert!(codes.contains(&code), "{code} is missing from:\n{help}");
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

#[test]
fn environment_variables_are_still_named_in_the_code() {
    let mut code = String::new();
    for path in ["src", "api"].iter().flat_map(|folder| files_in(&root().join(folder))) {
        let name = path.strip_prefix(root()).unwrap().to_string_lossy();
        if name.ends_with(".rs") && !name.contains("tests") {
            let text = fs::read_to_string(&path).unwrap();
            code += text.split("\n#[cfg(test)]\nmod tests {").next().unwrap();
        }
    }
    let names = list("environment.txt");
    let lost: Vec<_> = names.lines().filter(|name| !code.contains(&format!("{name:?}"))).collect();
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
    let error = first_error(list("config.toml"));
    assert!(error.contains("zz_last"), "{error}");
    let error = first_error(list("config.toml").replace("slots = 8", "slots = true"));
    assert!(error.contains("slots") && !error.contains("zz_last"), "{error}");
}

#[test]
fn example_files_keep_their_names() {
    let names = list("examples.txt");
    let lost: Vec<_> = names.lines().filter(|name| !root().join(name).is_file()).collect();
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
    let (released, mut facts) = (Facts::released("metrics.txt"), Facts::default());
    // Some series appear shortly after the run has ended.
    let begun = Instant::now();
    while !facts.breaks(&released).is_empty() && begun.elapsed() < DEADLINE / 6 {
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

/// Collects the facts of JSON Schemas. A schema reached by `$ref` is a subject of its own, once as
/// an input (`in:Name`) and once as an output (`out:Name`), because their rules differ.
struct Schemas<'a> {
    document: &'a Value,
    facts: Facts,
    seen: BTreeSet<String>,
}

fn entries(value: &Value) -> impl Iterator<Item = (&String, &Value)> {
    value.as_object().into_iter().flatten()
}

fn items(value: &Value) -> impl Iterator<Item = &Value> {
    value.as_array().into_iter().flatten()
}

impl<'a> Schemas<'a> {
    fn new(document: &'a Value) -> Self {
        Self { document, facts: Facts::default(), seen: BTreeSet::new() }
    }

    fn target(&self, value: &'a Value) -> &'a Value {
        let Some(link) = value["$ref"].as_str() else { return value };
        self.document.pointer(&link[1..]).expect("a reference resolves")
    }

    /// Returns a schema's name and its deprecated aliases. A renamed schema must keep the facts
    /// that were released under its old name.
    fn names_of(&self, name: &'a str, link: &str) -> Vec<&'a str> {
        let aliases = entries(&self.document["components"]["schemas"])
            .filter(|(_, alias)| alias["deprecated"] == true && alias["$ref"] == link);
        aliases.map(|(alias, _)| alias.as_str()).chain([name]).collect()
    }

    /// Adds a schema. What one of several alternatives requires is not required overall.
    fn add(&mut self, subject: &str, schema: &'a Value, is_input: bool, is_alternative: bool) {
        self.facts.add(subject, "-");
        if let Some(link) = schema["$ref"].as_str() {
            let name =
                link.trim_start_matches("#/$defs/").trim_start_matches("#/components/schemas/");
            for name in self.names_of(name, link) {
                self.facts.add(subject, format!("&{name}"));
                let named = format!("{}:{name}", if is_input { "in" } else { "out" });
                if self.seen.insert(named.clone()) {
                    self.add(&named, self.target(schema), is_input, false);
                }
            }
        }
        let types = items(&schema["type"]).chain([&schema["type"]]).filter_map(Value::as_str);
        let types: Vec<_> = types.collect();
        // An input may accept more types than before. An output must keep exactly its types.
        for types in types.chunks(if is_input { 1 } else { types.len().max(1) }) {
            self.facts.add(subject, types.join("|"));
        }
        for value in items(&schema["enum"]).chain(schema.get("const")) {
            self.facts.add(subject, value.to_string().replace(' ', "_"));
        }
        for name in items(&schema["required"]).filter_map(Value::as_str).filter(|_| !is_alternative)
        {
            self.facts
                .add(&format!("{subject}.{name}"), if is_input { REQUIRED } else { "always" });
        }
        for (name, property) in entries(&schema["properties"]) {
            self.add(&format!("{subject}.{name}"), property, is_input, false);
        }
        for (keyword, suffix) in [("items", "[]"), ("additionalProperties", "{}")] {
            if schema[keyword].is_object() {
                self.add(&format!("{subject}{suffix}"), &schema[keyword], is_input, false);
            }
        }
        for keyword in ["allOf", "anyOf", "oneOf"] {
            for part in items(&schema[keyword]) {
                self.add(subject, part, is_input, is_alternative || keyword != "allOf");
            }
        }
    }

    fn add_operation(&mut self, route: &str, operation: &'a Value) {
        self.facts.add(route, operation["operationId"].as_str().unwrap_or("-"));
        for parameter in items(&operation["parameters"]) {
            let parameter = self.target(parameter);
            let [place, name] = ["in", "name"].map(|key| parameter[key].as_str().unwrap_or("-"));
            let subject = format!("{route} {place}:{name}");
            self.add(&subject, &parameter["schema"], true, false);
            if parameter["required"] == true {
                self.facts.add(&subject, REQUIRED);
            }
        }
        if operation["requestBody"]["required"] == true {
            self.facts.add(&format!("{route} body"), REQUIRED);
        }
        for (kind, body) in entries(&operation["requestBody"]["content"]) {
            self.add(&format!("{route} body:{kind}"), &body["schema"], true, false);
        }
        for (status, response) in entries(&operation["responses"]) {
            self.facts.add(route, status);
            // Routes share their error responses.
            let owner = if response.get("$ref").is_some() { "error" } else { route };
            for (kind, body) in entries(&self.target(response)["content"]) {
                self.add(&format!("{owner} {status}:{kind}"), &body["schema"], false, false);
            }
        }
    }
}

#[test]
fn routes_and_json_fields_keep_their_names_and_types() {
    let document = fs::read_to_string(root().join("api/openapi.json")).unwrap();
    let document: Value = serde_json::from_str(&document).unwrap();
    let mut schemas = Schemas::new(&document);
    for (path, operations) in entries(&document["paths"]) {
        for (method, operation) in entries(operations) {
            schemas.add_operation(&format!("{} {path}", method.to_uppercase()), operation);
        }
    }
    schemas.facts.assert_keeps("api.txt");
}

fn input_facts(document: &Value) -> Facts {
    let mut schemas = Schemas::new(document);
    schemas.add("file", document, true, false);
    schemas.facts
}

#[test]
fn workflow_keys_keep_their_names_and_types() {
    let document = serde_json::from_str(quorate_api::spec::JSON_SCHEMA).unwrap();
    input_facts(&document).assert_keeps("workflow.txt");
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
