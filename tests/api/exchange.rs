//! Parses the requests in `tests/api/requests` and records their responses for a golden file.
//!
//! Values that vary between runs or machines are masked. Clients can rely on what remains.

#![allow(clippy::missing_panics_doc, reason = "a test fails by panicking")]
#![allow(missing_docs, missing_debug_implementations, reason = "only tests use these items")]

pub mod mask;

use std::collections::{BTreeMap, BTreeSet};
use std::path::Path;

use quorate_api::bundle::Writer;
use quorate_api::{ROUTES, Route};
use serde_json::Value;

use mask::mask;

const REQUESTS: &str = include_str!("requests");

/// Longer lines of a response are truncated.
const LINE_CHARS_MAX: usize = 240;

/// Lines recorded of a response that is not JSON.
const LINES_MAX: usize = 3;

/// Numeric fields that are stable. The others count entries, bytes or milliseconds.
const STABLE: [&str; 8] =
    ["version", "attempt", "status", "total", "exit_code", "position", "line", "column"];

/// Fields that depend on the machine or on timing.
const MACHINE_DEPENDENT: [&str; 5] =
    ["containment", "isolation", "cause", "last_failure", "quorate"];

/// A line of the file.
pub enum Step {
    /// An action or a wait.
    Act(Vec<String>),
    /// Sends a request.
    Ask(Ask),
}

/// A request.
pub struct Ask {
    pub method: String,
    pub target: String,
    pub body: Option<String>,
    /// Whether the body is signed with the secret `HOOK`.
    pub is_signed: bool,
    /// The name and JSON pointer of a response value that later requests use.
    keeps: Option<(String, String)>,
    /// The original line in the file.
    line: String,
}

/// A response.
pub struct Answer {
    pub status: u16,
    pub headers: Vec<(String, String)>,
    pub body: Vec<u8>,
}

/// Replays the file and records the transcript.
#[derive(Default)]
pub struct Play {
    names: BTreeMap<String, String>,
    asked: BTreeSet<(&'static str, &'static str)>,
    written: String,
}

impl Play {
    /// The lines to run, before their placeholders are filled in.
    pub fn lines() -> impl Iterator<Item = &'static str> {
        REQUESTS.lines().filter(|line| !line.is_empty() && !line.starts_with('#'))
    }

    /// Parses a line, filling in the values saved so far.
    pub fn step(&self, line: &str) -> Step {
        let filled = self.names.iter().fold(with_bundle(line), |text, (name, value)| {
            text.replace(&format!("{{{name}}}"), value)
        });
        let signed = filled.strip_prefix("signed ");
        let request = signed.unwrap_or(&filled);
        if request.starts_with(char::is_lowercase) {
            return Step::Act(filled.split(' ').map(str::to_owned).collect());
        }
        let (request, keeps) = match request.split_once(" => ") {
            Some((request, keeps)) => (request, keeps.split_once(' ')),
            None => (request, None),
        };
        let mut words = request.splitn(3, ' ').map(str::to_owned);
        Step::Ask(Ask {
            method: words.next().unwrap_or_default(),
            target: words.next().unwrap_or_default(),
            body: words.next(),
            is_signed: signed.is_some(),
            keeps: keeps.map(|(name, pointer)| (name.to_owned(), pointer.to_owned())),
            line: line.to_owned(),
        })
    }

    /// Records a response and saves the value that later requests need.
    #[track_caller]
    pub fn note(&mut self, ask: &Ask, answer: &Answer) {
        let mut json: Option<Value> = serde_json::from_slice(&answer.body).ok();
        // The number of samples depends on timing, so keep only the last.
        if let Some(items) = json.as_mut().and_then(|json| json.get_mut("items")?.as_array_mut())
            && ask.target == "/v1/cluster/vitals"
        {
            items.drain(..items.len().saturating_sub(1));
        }
        if let Some((name, pointer)) = &ask.keeps {
            let found = json.as_ref().and_then(|json| json.pointer(pointer));
            let found = found.unwrap_or_else(|| panic!("{}: no {pointer}: {json:?}", ask.line));
            let text = found.as_str().map_or_else(|| found.to_string(), str::to_owned);
            self.names.insert(name.clone(), text);
        }
        let route = route(ask);
        if answer.status < 400 {
            self.asked.insert((route.method, route.path));
        }
        self.written.push_str(&format!("{}\n", ask.line));
        show(answer, json, &mut self.written);
        self.written.push('\n');
    }

    /// Compares the transcript with a golden file, and checks that every route succeeded at least
    /// once. `UPDATE_GOLDENFILES=1` rewrites the file; review the diff.
    #[track_caller]
    pub fn compare(&self, path: &Path) {
        if std::env::var_os("UPDATE_GOLDENFILES").is_some() {
            std::fs::write(path, &self.written).expect("the golden file is writable");
        }
        let missing =
            ROUTES.iter().filter(|route| !self.asked.contains(&(route.method, route.path)));
        let missing: Vec<String> = missing
            .map(|route| format!("{} {}", route.method.to_uppercase(), route.path))
            .collect();
        assert!(missing.is_empty(), "routes missing from tests/api/requests: {missing:#?}");
        let golden = std::fs::read_to_string(path).expect("there is a golden file");
        let differs = golden.lines().zip(self.written.lines()).find(|(old, new)| old != new);
        assert!(golden == self.written, "{} differs: {differs:#?}", path.display());
    }
}

/// Fills in `{archive}` and `{bundle}` with a small bundle and its ID.
fn with_bundle(line: &str) -> String {
    let mut writer = Writer::new(Vec::new());
    writer.add("scripts/hello.sh", true, 8, &b"echo hi\n"[..]).expect("the file is valid");
    let (summary, archive) = writer.finish().expect("the archive is in memory");
    let archive = String::from_utf8(archive).expect("a tar of ASCII files is ASCII");
    line.replace("{bundle}", &summary.id.to_string()).replace("{archive}", &archive)
}

/// The most specific route that matches a request.
#[track_caller]
pub fn route(ask: &Ask) -> &'static Route {
    let path = ask.target.split('?').next().unwrap_or_default();
    let matches = |route: &&Route| {
        let (mut asked, mut known) = (path.split('/'), route.path.split('/'));
        loop {
            match (known.next(), asked.next()) {
                (None, None) => return true,
                (Some(one), Some(_)) if one.starts_with("{*") => return true,
                (Some(one), Some(other)) if one == other || one.starts_with('{') => {}
                _ => return false,
            }
        }
    };
    let of_method = ROUTES.iter().filter(|route| route.method == ask.method.to_lowercase());
    let best = of_method.filter(matches).min_by_key(|route| route.path.matches('{').count());
    best.unwrap_or_else(|| panic!("no route for {}", ask.line))
}

fn show(answer: &Answer, json: Option<Value>, out: &mut String) {
    let header = |wanted: &str| {
        let found = answer.headers.iter().find(|(name, _)| name == wanted);
        found.map(|(_, value)| value.as_str())
    };
    let media = header("content-type").filter(|media| *media != "application/json");
    let shown = [("", media), ("etag ", header("etag")), ("location ", header("location"))];
    let shown = shown.into_iter().filter_map(|(name, value)| Some(format!(", {name}{}", value?)));
    out.push_str(&mask(&format!("  {}{}\n", answer.status, shown.collect::<String>())));
    let mut write_line = |line: &str| {
        let line = mask(line);
        let cut: String = line.chars().take(LINE_CHARS_MAX).collect();
        let dots = if cut.len() < line.len() { "…" } else { "" };
        out.push_str(&format!("  {cut}{dots}\n"));
    };
    match json {
        Some(Value::Object(fields)) => {
            for (name, value) in fields {
                let value = mask_fields(&name, value);
                if let Some(items) = value.as_array().filter(|_| name == "items") {
                    write_line("items:");
                    items.iter().for_each(|item| write_line(&format!("- {item}")));
                } else {
                    write_line(&format!("{name}: {value}"));
                }
            }
        }
        _ => match std::str::from_utf8(&answer.body) {
            Ok(text) if !text.contains('\0') => text.lines().take(LINES_MAX).for_each(write_line),
            Ok(_) | Err(_) => write_line("(bytes)"),
        },
    }
}

/// Masks the fields that vary between runs.
fn mask_fields(name: &str, value: Value) -> Value {
    match value {
        // The name of a job contains the ID of its run.
        Value::String(text) if quorate_model::task_of_job(&text).is_some() => "<job>".into(),
        Value::Array(_) if name == "kinds" => "#".into(),
        Value::Number(_) if !STABLE.contains(&name) => "#".into(),
        Value::String(_) | Value::Bool(_) if MACHINE_DEPENDENT.contains(&name) => "#".into(),
        Value::Array(items) => items.into_iter().map(|item| mask_fields(name, item)).collect(),
        Value::Object(mut fields) => {
            // A worker has this field only after its first report.
            fields.remove("machine");
            let fields = fields.into_iter().map(|(name, value)| {
                let value = mask_fields(&name, value);
                (name, value)
            });
            fields.collect()
        }
        same @ (Value::Null | Value::Bool(_) | Value::Number(_) | Value::String(_)) => same,
    }
}
