//! Detects the format of each input, and collects the definitions until all are known.

use std::collections::HashMap;
use std::fmt;

use serde_json::Value;

use crate::assemble::{self, Project};
use crate::dolphin::{self, Installation, Workflow};
use crate::output::{Notes, Output};
use crate::report::Problem;
use crate::{crontab, dkron, fields, pyds, rest};

/// Reads a text file that an input names, by the path as written there.
pub type Neighbors<'a> = &'a dyn Fn(&str) -> Result<String, String>;

/// A format that can be imported.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum Format {
    /// A JSON export of DolphinScheduler.
    Dolphin,
    /// A YAML file of PyDolphinScheduler.
    PyDolphin,
    /// A crontab.
    Crontab,
    /// The JSON of one or more dkron jobs.
    Dkron,
}

impl Format {
    /// Recognizes a format without parsing, so that it also works for a broken file.
    #[must_use]
    pub fn detect(text: &str) -> Option<Self> {
        const DOLPHIN: [&str; 5] = [
            "taskDefinitionList",
            "processDefinitionJson",
            "processTaskRelationList",
            "workflowTaskRelationList",
            "processDefinition",
        ];
        let text = text.trim_start_matches('\u{feff}');
        // Pasted JSON may start with a code fence or a comment. The reader then names that line.
        let is_pasted = |line: &&str| line.is_empty() || line.starts_with(['`', '/']);
        let first = text.lines().map(str::trim_start).find(|line| !is_pasted(line));
        let is_json = first.is_some_and(|line| line.starts_with(['[', '{']));
        let has = |key: &str| is_json && text.contains(&format!("\"{key}\""));
        if DOLPHIN.into_iter().any(has) {
            Some(Self::Dolphin)
        } else if has("executor_config")
            || has("parent_job")
            || has("name") && has("schedule") && (has("executor") || has("owner_email"))
        {
            Some(Self::Dkron)
        } else if pyds::detect(text) {
            Some(Self::PyDolphin)
        } else {
            crontab::detect(text).then_some(Self::Crontab)
        }
    }
}

/// Adds the pasted text, such as an invisible character, that probably broke a file.
fn explained(reason: &str, text: &str) -> String {
    let cause = quorate_spec::text::likely_cause(text);
    cause.map_or_else(|| reason.to_owned(), |cause| format!("{reason} ({})", cause.message))
}

impl fmt::Display for Format {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Self::Dolphin => "a DolphinScheduler export",
            Self::PyDolphin => "a PyDolphinScheduler file",
            Self::Crontab => "a crontab",
            Self::Dkron => "a dkron job file",
        })
    }
}

/// The two forms of a crontab.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum CrontabForm {
    /// The command follows the schedule, as in the output of `crontab -l`.
    User,
    /// A user name follows the schedule, as in `/etc/crontab` and `/etc/cron.d`.
    System,
}

/// Facts that the inputs do not state.
#[derive(Clone, Debug, Default)]
#[non_exhaustive]
pub struct Options {
    /// The IANA time zone of the old scheduler, for definitions that name none.
    pub timezone: Option<String>,
    /// The form of all crontabs. By default it is detected for each file.
    pub crontab: Option<CrontabForm>,
    /// One namespace for all workflows. By default, each DolphinScheduler project gets its own.
    pub namespace: Option<String>,
    /// The DolphinScheduler release that ran the workflows. By default it is the last release that
    /// writes the format of each definition.
    pub dolphin_version: Option<dolphin::DolphinVersion>,
}

/// Collects inputs, and then converts them together so that they can refer to each other.
#[derive(Default)]
pub struct Importer {
    options: Options,
    pub(crate) installation: Installation,
    /// The findings of the readers, by the source and the name of a DolphinScheduler workflow.
    notes: HashMap<(String, String), Notes>,
    dkron: Vec<(String, Value)>,
    output: Output,
    skipped: Vec<Problem>,
}

impl fmt::Debug for Importer {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        // The inputs may hold passwords.
        f.debug_struct("Importer").finish_non_exhaustive()
    }
}

impl Importer {
    /// Creates an importer without inputs.
    #[must_use]
    pub fn new(options: Options) -> Self {
        Self { options, ..Self::default() }
    }

    /// Adds a file. Errors go to the report. Returns the paths, as written in the file, of other
    /// workflow files that belong in the import.
    pub fn add(
        &mut self,
        path: &str,
        text: &str,
        format: Format,
        neighbors: Neighbors<'_>,
    ) -> Vec<String> {
        let text = quorate_spec::text::unix_lines(text.trim_start_matches('\u{feff}'));
        match format {
            Format::Crontab => crontab::convert(path, &text, &self.options, &mut self.output),
            Format::Dolphin | Format::Dkron => self.add_json(path, &text, format),
            Format::PyDolphin => {
                match pyds::read(path, &text, neighbors, &self.options, &mut self.installation) {
                    Ok(pyds::Read { workflow, notes, references }) => {
                        *self.notes_of(&workflow) = notes;
                        self.installation.workflows.push(workflow);
                        return references;
                    }
                    Err(reason) => self.problem(path, &explained(&reason, &text)),
                }
            }
        }
        Vec::new()
    }

    /// A file may hold several JSON documents, as `cat` and `jq` produce them.
    fn add_json(&mut self, path: &str, text: &str, format: Format) {
        for value in serde_json::Deserializer::from_str(text).into_iter::<Value>() {
            let value = match value {
                Ok(value) => value,
                Err(error) => {
                    return self.problem(path, &explained(&format!("invalid JSON: {error}"), text));
                }
            };
            let results = if format == Format::Dolphin {
                let read = dolphin::read(path, &value).into_iter();
                read.map(|read| read.map(|workflow| self.installation.workflows.push(workflow)))
                    .collect()
            } else {
                let jobs = fields::items(&value).iter().enumerate();
                jobs.map(|(index, job)| self.add_job(path, index, job)).collect::<Vec<_>>()
            };
            if results.is_empty() {
                self.problem(path, &format!("the file looks like {format}, but defines nothing"));
            }
            results.into_iter().filter_map(Result::err).for_each(|why| self.problem(path, &why));
        }
    }

    fn add_job(&mut self, path: &str, index: usize, job: &Value) -> Result<(), String> {
        if !dkron::is_job(job) {
            return Err(format!("item {} is not a job with a `name` and an `executor`", index + 1));
        }
        self.dkron.push((path.to_owned(), job.clone()));
        Ok(())
    }

    /// Adds the workflows of a running DolphinScheduler. `source` names it in the report.
    /// `projects` selects projects by name; if it is empty, all are read.
    ///
    /// # Errors
    ///
    /// Fails if the projects cannot be listed, or if the server becomes unreachable or refuses the
    /// token. Other failures go to the report.
    pub fn add_server(
        &mut self,
        source: &str,
        api: &mut dyn rest::Api,
        projects: &[String],
    ) -> Result<(), rest::Error> {
        rest::read(self, source, api, projects)
    }

    /// Adds the workflows that a PyDolphinScheduler script submitted. `calls` has one JSON object
    /// per recorded gateway call. Returns the number of workflows.
    ///
    /// # Errors
    ///
    /// If the recording is malformed, or contradicts an earlier one.
    pub fn add_recording(&mut self, path: &str, calls: &str) -> Result<usize, String> {
        pyds::read_recording(path, calls, &mut self.installation)
    }

    /// Reports an input that could not be read.
    pub fn problem(&mut self, source: &str, reason: &str) {
        self.output.problem(source, reason);
    }

    /// Reports a file in an input folder that is not meant to be imported.
    pub fn skip(&mut self, source: &str, reason: &str) {
        self.skipped.push(Problem { source: source.to_owned(), reason: reason.to_owned() });
    }

    pub(crate) fn notes_of(&mut self, workflow: &Workflow) -> &mut Notes {
        self.notes.entry((workflow.source.clone(), workflow.name.clone())).or_default()
    }

    /// Converts and validates all workflows. `progress` receives the steps done and their total.
    #[must_use]
    pub fn finish(self, progress: &mut dyn FnMut(usize, usize)) -> Project {
        let Self { options, mut installation, mut notes, dkron, mut output, skipped } = self;
        if let Some(version) = options.dolphin_version {
            installation.workflows.iter_mut().for_each(|one| one.set_release(version));
        }
        if let Some(zone) = &options.timezone {
            installation.timezone = Some(zone.clone());
            let schedules =
                installation.workflows.iter_mut().map(|one| one.schedule.get_or_insert_default());
            schedules
                .filter(|one| one.timezone.is_empty())
                .for_each(|one| one.timezone.clone_from(zone));
        }
        installation.namespace.clone_from(&options.namespace);
        dkron::convert(&dkron, &options, &mut output);
        let (mut done, total) = (0, output.drafts.len() + 2 * installation.workflows.len());
        let mut step = || {
            done += 1;
            progress(done, total);
        };
        dolphin::convert(&installation, &mut output, &mut step);
        drop(installation);
        for draft in &mut output.drafts {
            if let Some(notes) = notes.remove(&(draft.source.clone(), draft.original.clone())) {
                draft.notes.findings.extend(notes.findings);
                draft.notes.needs.extend(notes.needs);
            }
        }
        let mut project = assemble::project(output, &mut step);
        project.report.skipped.extend(skipped);
        project
    }
}
