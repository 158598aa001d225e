//! Reads the YAML files of PyDolphinScheduler into the definitions that it would submit.
//!
//! The files have no codes, so names serve as codes.

mod recording;
mod task;
mod tokens;

pub(crate) use recording::read_recording;
use serde_json::Value;

use crate::dolphin::{Installation, Param, Resource, Schedule, Workflow};
use crate::fields::{Fields, items};
use crate::output::Notes;
use crate::{Neighbors, Options};

/// PyDolphinScheduler's default for `timezone`.
const ZONE_DEFAULT: &str = "Asia/Shanghai";

/// The result of reading one file.
#[derive(Debug)]
pub(crate) struct Read {
    pub(crate) workflow: Workflow,
    pub(crate) notes: Notes,
    /// The files that `$WORKFLOW` names, as written.
    pub(crate) references: Vec<String>,
}

/// Whether the text has a top-level `workflow` and a `task_type`.
pub(crate) fn detect(text: &str) -> bool {
    let is_json = text.trim_start().starts_with('{');
    let is_head = |line: &str| {
        let line = if is_json { line.trim_start_matches([' ', '\t', '{']) } else { line };
        let key = line.split_once(':').map(|(key, _)| key.trim_end().trim_matches(['"', '\'']));
        matches!(key, Some("workflow" | "process"))
    };
    text.contains("task_type") && text.lines().any(is_head)
}

fn parse(text: &str) -> Result<Value, String> {
    // A snippet of the file in an error might show a password.
    let options = serde_saphyr::options! { strict_booleans: true, with_snippet: false };
    serde_saphyr::from_str_with_options(text, options)
        .map_err(|error| format!("invalid YAML: {error}"))
}

/// The `workflow` section, which releases before 4.0 call `process`.
fn head(root: &Value) -> &Value {
    if root["workflow"].is_object() { &root["workflow"] } else { &root["process"] }
}

/// Reads a file. The data sources, environments and resources that it names go to `installation`.
pub(crate) fn read(
    path: &str,
    text: &str,
    neighbors: Neighbors<'_>,
    options: &Options,
    installation: &mut Installation,
) -> Result<Read, String> {
    let mut notes = Notes::default();
    let (text, references) = tokens::name_workflows(text, neighbors, &mut notes)?;
    let mut root = parse(&text)?;
    tokens::expand(&mut root, neighbors, &mut notes)?;
    let mut fields = Fields::of(head(&root));
    let name = fields.text("name");
    if name.is_empty() {
        return Err("the file has no `workflow.name`".to_owned());
    }
    let global = |(name, value)| Param { name, value, ..Param::default() };
    let project = fields.text("project");
    let mut workflow = Workflow {
        source: path.to_owned(),
        code: name.clone(),
        name,
        description: fields.text("description"),
        project_code: project.clone(),
        project_name: project,
        offline: fields.text("release_state").eq_ignore_ascii_case("offline"),
        params: fields.pairs("param").into_iter().map(global).collect(),
        timeout: fields.number("timeout"),
        execution_type: fields.text("execution_type").to_ascii_uppercase(),
        tenant: fields.text("tenant"),
        schedule: Some(schedule(&mut fields, options, &mut notes)),
        ..Workflow::default()
    };
    for resource in items(fields.take("resource_list")) {
        let name = resource["name"].as_str().or_else(|| resource.as_str()).unwrap_or_default();
        let content = resource["content"].as_str().map(|content| content.as_bytes().to_vec());
        installation.resources.push(Resource {
            name: name.to_owned(),
            content,
            ..Resource::default()
        });
    }
    if fields.flag("run") {
        notes.note(None, "`run: true` was ignored; start a run with `quorate submit`");
    }
    workflow.unknown = fields.unused(&["user"]);
    workflow.tasks = task::read_all(&root["tasks"], installation, &mut notes)?;
    Ok(Read { workflow, notes, references })
}

fn schedule(fields: &mut Fields<'_>, options: &Options, notes: &mut Notes) -> Schedule {
    let (crontab, mut timezone) = (fields.text("schedule"), fields.text("timezone"));
    if timezone.is_empty() && options.timezone.is_none() {
        ZONE_DEFAULT.clone_into(&mut timezone);
        if !crontab.is_empty() {
            let reason = format!(
                "the time zone is {ZONE_DEFAULT}, PyDolphinScheduler's default; if you configured \
                 another, pass --timezone"
            );
            notes.note(None, reason);
        }
    }
    Schedule {
        crontab: crontab.trim().to_owned(),
        timezone,
        start: time(&fields.text("start_time")),
        end: time(&fields.text("end_time")),
        offline: fields.has("online_schedule") && !fields.flag("online_schedule"),
        warning_type: fields.text("warning_type").to_ascii_uppercase(),
        warning_group: Some(fields.text("warning_group_id"))
            .filter(|id| id != "0")
            .unwrap_or_default(),
        worker_group: fields.text("worker_group"),
        ..Schedule::default()
    }
}

/// Rewrites `2021/01/31`, `20210131 093000` and similar forms as `2021-01-31 09:30:00`.
fn time(text: &str) -> String {
    let digits: String = text.chars().filter(char::is_ascii_digit).collect();
    if ![8, 14].contains(&digits.len()) {
        return text.to_owned();
    }
    let digits = format!("{digits:0<14}");
    let [month, day, hour, minute, second] = [4, 6, 8, 10, 12].map(|at| &digits[at..at + 2]);
    format!("{}-{month}-{day} {hour}:{minute}:{second}", &digits[..4])
}
