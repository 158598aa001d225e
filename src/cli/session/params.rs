//! The options that give a new run its parameters and variables.

use std::collections::{BTreeMap, BTreeSet};
use std::path::PathBuf;

use anyhow::Context as _;
use quorate_model::workflow::Definition;
use quorate_spec::{self as spec, Diagnostic};
use serde_json::{Map, Value};

use super::exit::{Exit, Failure};
use super::options::key_value;
use super::{env_file, params_file, text_file};

/// The parameters of a run.
#[derive(Clone, Debug, clap::Args)]
pub struct ParamArgs {
    /// Set a parameter (repeatable); @FILE reads the value from a file
    #[arg(
        short = 'p',
        long = "param",
        value_name = "NAME=VALUE",
        value_parser = key_value
    )]
    params: Vec<(String, String)>,
    /// Read parameters from a YAML, JSON or NAME=VALUE file (repeatable); -p overrides them
    #[arg(long, value_name = "FILE")]
    params_file: Vec<PathBuf>,
    /// Read NAME=VALUE lines that set the vars.NAME that the workflow uses (repeatable); with
    /// `run`, they also set secrets and the environment of tasks
    #[arg(long, value_name = "FILE")]
    env_file: Vec<PathBuf>,
    /// Set a variable for this run only, available as vars.NAME (repeatable)
    #[arg(long = "var", value_name = "NAME=VALUE", value_parser = key_value)]
    pub(crate) vars: Vec<(String, String)>,
    /// Logical date of the run, such as 2026-11-20 or 2026-11-20T09:30, or `last` for the newest
    /// scheduled date [default: now]
    #[arg(long, value_name = "TIME")]
    pub logical_time: Option<String>,
}

impl ParamArgs {
    /// Reads the environment files. A later value overrides an earlier one.
    ///
    /// # Errors
    ///
    /// If a file cannot be read or parsed.
    pub fn env(&self) -> anyhow::Result<BTreeMap<String, String>> {
        let files = self.env_file.iter().map(|path| env_file::read(path));
        Ok(files.collect::<anyhow::Result<Vec<_>>>()?.into_iter().flatten().collect())
    }

    /// Returns the variables, all as strings. Variables are stored with the run in plain text, so
    /// only the entries of `env` that the workflow uses are included.
    pub fn vars(
        &self,
        env: &BTreeMap<String, String>,
        definition: &Definition,
    ) -> Map<String, Value> {
        let used = if env.is_empty() { BTreeSet::new() } else { variables_used(definition) };
        let from_files = env.iter().filter(|(name, _)| used.contains(*name));
        let vars = from_files.chain(self.vars.iter().map(|(name, text)| (name, text)));
        vars.map(|(name, text)| (name.clone(), Value::String(text.clone()))).collect()
    }

    /// Converts the parameter values to the types that the workflow declares.
    ///
    /// # Errors
    ///
    /// If a value has the wrong type, a parameter is not declared, or a file cannot be read.
    pub fn read(
        &self,
        more: &[(String, String)],
        definition: &Definition,
    ) -> anyhow::Result<Map<String, Value>> {
        // An overridden value is not checked, so it may be a placeholder.
        let mut given = BTreeMap::new();
        for path in &self.params_file {
            given.extend(params_file::read(path, definition)?);
        }
        for (name, text) in self.params.iter().chain(more) {
            given.insert(name.clone(), param_value(name, text)?);
        }
        let given: Vec<(String, String)> = given.into_iter().collect();
        let read = spec::coerce_all(definition, &given);
        read.map_err(|mut found| {
            if let [only] = &mut found[..] {
                let failure = Failure::new(Exit::Usage, std::mem::take(&mut only.message));
                return only.help.take().into_iter().fold(failure, Failure::hint).into();
            }
            let details = found.into_iter().map(|Diagnostic { message, help, .. }| match help {
                Some(help) => format!("\n  {message}: {help}"),
                None => format!("\n  {message}"),
            });
            let details: String = details.collect();
            Failure::new(Exit::Usage, format!("invalid parameters:{details}")).into()
        })
    }
}

/// Returns a parameter's value, reading it from a file for `@FILE`.
pub(crate) fn param_value(name: &str, text: &str) -> anyhow::Result<String> {
    match text.strip_prefix('@') {
        Some(file) => text_file::read_value(file).with_context(|| format!("invalid -p {name}")),
        None => Ok(text.to_owned()),
    }
}

/// Returns the names that follow `vars.` or `vars[` anywhere in a workflow.
fn variables_used(definition: &Definition) -> BTreeSet<String> {
    let text = serde_json::to_string(definition).unwrap_or_default();
    let names = text.split("vars").skip(1).filter_map(|rest| {
        let name = rest.strip_prefix(['.', '['])?.trim_start_matches(['\\', '"', '\'', ' ']);
        name.split(|c: char| !c.is_alphanumeric() && c != '_').next()
    });
    names.map(str::to_owned).collect()
}
