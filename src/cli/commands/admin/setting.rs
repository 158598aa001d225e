//! `variable` and `environment`: named settings shared by all workflows.

use std::io::Write as _;
use std::path::PathBuf;

use quorate_client::{Client, Error};
use quorate_model::{LogIndex, VersionTag};
use quorate_wire::page::Page;
use quorate_wire::view::{Content, EnvironmentDefinition, SettingView, Variable};
use serde::Serialize;
use serde_json::Value;

use crate::commands::runs::describe::plain;
use crate::render::output::{Cell, Format, Item, OutputArgs, print_id, print_list, print_one};
use crate::render::rows::age;
use crate::render::stdio::{data_stdout, stdout};
use crate::session::connect::{self, now_ms};
use crate::session::exit::{Exit, Failure};
use crate::session::options::{Global, key_value};
use crate::session::{env_file, text_file};

/// Subcommands of `quorate variable`.
#[derive(Clone, Debug, clap::Subcommand)]
pub enum VariableVerb {
    /// Set a variable, available to templates as vars.NAME
    Set(SetVariableArgs),
    /// Print the value of a variable
    Get(GetArgs),
    /// List variables
    Ls(OutputArgs),
    /// Delete variables
    Rm(ForcedRmArgs),
}

/// Subcommands of `quorate environment`.
#[derive(Clone, Debug, clap::Subcommand)]
pub enum EnvironmentVerb {
    /// Set variables or the setup script of an environment, keeping the rest
    Set(SetEnvironmentArgs),
    /// Print the variables and the setup script of an environment
    Get(GetArgs),
    /// List environments
    Ls(OutputArgs),
    /// Delete environments
    Rm(ForcedRmArgs),
}

/// Arguments of `quorate variable set`.
#[derive(Clone, Debug, clap::Args)]
pub struct SetVariableArgs {
    /// Variable name: letters, digits and '_'
    name: String,
    /// Value, or @FILE to read it from a file
    value: String,
    /// Parse the value as JSON, such as 3, true or '["eu", "us"]', instead of as a string
    #[arg(long)]
    json: bool,
    #[command(flatten)]
    output: OutputArgs,
}

/// Arguments of `quorate environment set`.
#[derive(Clone, Debug, clap::Args)]
pub struct SetEnvironmentArgs {
    /// Environment name; a workflow or a task selects it with `environment: NAME`
    name: String,
    /// Variables to set, or @FILE to read NAME=VALUE lines; values can be templates
    #[arg(value_name = "NAME=VALUE", value_parser = assignments)]
    env: Vec<Assignments>,
    /// Remove a variable (repeatable)
    #[arg(long, value_name = "NAME")]
    unset: Vec<String>,
    /// Shell script to source before each task, or @FILE to read it from a file
    #[arg(long, value_name = "SCRIPT")]
    setup: Option<String>,
    /// Remove the setup script
    #[arg(long, conflicts_with = "setup")]
    unset_setup: bool,
    #[command(flatten)]
    output: OutputArgs,
}

/// An argument that sets variables of an environment.
#[derive(Clone, Debug)]
enum Assignments {
    One(String, String),
    File(PathBuf),
}

fn assignments(text: &str) -> Result<Assignments, String> {
    match text.strip_prefix('@') {
        Some(file) => Ok(Assignments::File(file.into())),
        None => key_value(text).map(|(name, value)| Assignments::One(name, value)),
    }
}

/// Arguments of a `get` subcommand.
#[derive(Clone, Debug, clap::Args)]
pub struct GetArgs {
    /// Name to look up
    pub(crate) name: String,
    #[command(flatten)]
    pub(crate) output: OutputArgs,
}

/// Arguments of an `rm` subcommand.
#[derive(Clone, Debug, clap::Args)]
pub struct RmArgs {
    /// Names to delete
    #[arg(required = true)]
    names: Vec<String>,
    #[arg(skip)]
    force: bool,
}

/// Arguments of an `rm` subcommand that can delete what is in use.
#[derive(Clone, Debug, clap::Args)]
pub struct ForcedRmArgs {
    #[command(flatten)]
    args: RmArgs,
    /// Delete them even if they are in use
    #[arg(long)]
    force: bool,
}

impl From<ForcedRmArgs> for RmArgs {
    fn from(ForcedRmArgs { args, force }: ForcedRmArgs) -> Self {
        Self { force, ..args }
    }
}

/// Runs a `variable` subcommand.
///
/// # Errors
///
/// If the variable does not exist, or the cluster rejects the value.
pub(crate) async fn variable(global: &Global, verb: VariableVerb) -> anyhow::Result<Exit> {
    let client = connect::client(global).await?;
    match verb {
        VariableVerb::Set(args) => set_variable(&client, args).await,
        VariableVerb::Get(args) => {
            let found = client.setting::<Variable>(&args.name).await?;
            let text = format!("{}\n", plain(&found.content.value));
            print(&args.output, &found, &text)
        }
        VariableVerb::Ls(output) => ls::<Variable>(&client, &output).await,
        VariableVerb::Rm(args) => rm::<Variable>(&client, &args.into()).await,
    }
}

/// Runs an `environment` subcommand.
///
/// # Errors
///
/// If the environment does not exist, or the cluster rejects the change.
pub(crate) async fn environment(global: &Global, verb: EnvironmentVerb) -> anyhow::Result<Exit> {
    let client = connect::client(global).await?;
    match verb {
        EnvironmentVerb::Set(args) => set_environment(&client, args).await,
        EnvironmentVerb::Get(args) => {
            let found = client.setting::<EnvironmentDefinition>(&args.name).await?;
            let lines = found.content.env.iter().map(|(name, value)| format!("{name}={value}\n"));
            let mut text: String = lines.collect();
            if let Some(setup) = &found.content.setup {
                text += &format!("# setup script\n{}\n", setup.trim_end());
            }
            print(&args.output, &found, &text)
        }
        EnvironmentVerb::Ls(output) => ls::<EnvironmentDefinition>(&client, &output).await,
        EnvironmentVerb::Rm(args) => rm::<EnvironmentDefinition>(&client, &args.into()).await,
    }
}

async fn set_variable(client: &Client, args: SetVariableArgs) -> anyhow::Result<Exit> {
    let SetVariableArgs { name, value, json, output } = args;
    let text = value.strip_prefix('@').map(text_file::read_value).transpose()?.unwrap_or(value);
    let value = if json {
        quorate_expression::parse_json(&text).map_err(|error| {
            let failure =
                Failure::new(Exit::Usage, format!("the value is not valid JSON: {error}"));
            failure.hint("omit --json to store it as a string")
        })?
    } else {
        Value::String(text)
    };
    let put = client.put_variable(&name, &value, None).await?;
    print_id(&mut stdout(), &output, "variable", &name, &put)?;
    Ok(Exit::Done)
}

/// Updates an environment. Fails if another client changes it between our read and our write.
async fn set_environment(client: &Client, args: SetEnvironmentArgs) -> anyhow::Result<Exit> {
    let SetEnvironmentArgs { name, env, unset, setup, unset_setup, output } = args;
    let (mut now, seen) = match client.setting::<EnvironmentDefinition>(&name).await {
        Ok(found) => (found.content, VersionTag::new(found.version, LogIndex(found.index))),
        Err(Error::Problem(problem)) if problem.code == "no-such-setting" => Default::default(),
        Err(error) => return Err(error.into()),
    };
    for assignments in env {
        now.env.extend(match assignments {
            Assignments::One(name, value) => vec![(name, value)],
            Assignments::File(path) => env_file::read(&path)?,
        });
    }
    now.env.retain(|name, _| !unset.contains(name));
    if setup.is_some() || unset_setup {
        let file = setup.as_deref().and_then(|script| script.strip_prefix('@'));
        now.setup = file.map(text_file::read).transpose()?.or(setup);
    }
    let put = client.put_environment(&name, &now, Some(seen)).await?;
    print_id(&mut stdout(), &output, "environment", &name, &put)?;
    Ok(Exit::Done)
}

/// Prints a setting, using `text` in place of the default table.
pub(crate) fn print<T>(
    output: &OutputArgs,
    found: &SettingView<T>,
    text: &str,
) -> anyhow::Result<Exit>
where
    SettingView<T>: Item + Serialize,
{
    let mut out = stdout();
    if !output.quiet && output.format == Format::Table {
        let mut exact = data_stdout();
        exact.write_all(text.as_bytes())?;
        exact.flush()?;
    } else {
        print_one(&mut out, output, found, now_ms())?;
    }
    out.flush()?;
    Ok(Exit::Done)
}

pub(crate) async fn ls<T: Content>(client: &Client, output: &OutputArgs) -> anyhow::Result<Exit>
where
    SettingView<T>: Item,
{
    let (mut out, page) = (stdout(), Page::whole(client.settings::<T>().await?));
    print_list(&mut out, output, &page.items, &page, now_ms())?;
    out.flush()?;
    Ok(Exit::Done)
}

pub(crate) async fn rm<T: Content>(client: &Client, args: &RmArgs) -> anyhow::Result<Exit> {
    for name in &args.names {
        client.delete_setting::<T>(name, args.force).await?;
    }
    Ok(Exit::Done)
}

impl Item for SettingView<Variable> {
    const KIND: &'static str = "variable";
    const HEADINGS: &'static [&'static str] = &["VARIABLE", "VALUE", "VERSION", "UPDATED"];
    const WIDE: usize = 0;

    fn id(&self) -> String {
        self.name.to_string()
    }

    fn cells(&self, now_ms: u64) -> Vec<Cell> {
        let value = self.content.value.to_string();
        vec![self.id().into(), value.into(), version(self), age(self.updated_at, now_ms)]
    }
}

impl Item for SettingView<EnvironmentDefinition> {
    const KIND: &'static str = "environment";
    const HEADINGS: &'static [&'static str] = &["ENVIRONMENT", "VARIABLES", "VERSION", "UPDATED"];
    const WIDE: usize = 0;

    fn id(&self) -> String {
        self.name.to_string()
    }

    fn cells(&self, now_ms: u64) -> Vec<Cell> {
        let mut names: Vec<&str> = self.content.env.keys().map(String::as_str).collect();
        names.extend(self.content.setup.as_ref().map(|_| "(setup script)"));
        vec![self.id().into(), names.join(" ").into(), version(self), age(self.updated_at, now_ms)]
    }
}

pub(crate) fn version<T>(setting: &SettingView<T>) -> Cell {
    format!("v{}", setting.version).into()
}
