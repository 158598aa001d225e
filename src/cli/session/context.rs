//! `config`: manages contexts, the named clusters in the user's config file.

use std::collections::BTreeMap;
use std::fs::{self, OpenOptions};
use std::io::{self, Write as _};
use std::os::unix::fs::OpenOptionsExt as _;
use std::path::PathBuf;
use std::process::{Command, Stdio};
use std::sync::OnceLock;

use anyhow::Context as _;
use quorate_api::client::Client;
use quorate_api::page::Page;
use serde::{Deserialize, Serialize};

use super::connect::{self, now_ms};
use super::exit::{Exit, Failure};
use super::output::{Cell, Item, OutputArgs, print_list};
use super::{Global, say, stdout};

/// Subcommands of `quorate config`.
#[derive(Clone, Debug, clap::Subcommand)]
pub(super) enum ConfigVerb {
    /// List contexts
    #[command(visible_alias = "ls", aliases = ["list", "get-contexts"])]
    Contexts(OutputArgs),
    /// Create or replace a context
    Set(SetArgs),
    /// Set the current context
    #[command(alias = "use-context")]
    Use(NameArgs),
    /// Delete a context
    Rm(NameArgs),
    /// Print the server addresses in use, one per line
    View,
}

/// Arguments of `quorate config set`.
#[derive(Clone, Debug, clap::Args)]
pub(super) struct SetArgs {
    /// Context name
    name: String,
    /// Server addresses
    #[arg(value_name = "URL", required = true, value_delimiter = ',')]
    nodes: Vec<String>,
    /// Shell command that prints the token, such as 'pass show quorate'; replaces --token
    #[arg(long, value_name = "COMMAND")]
    credential_command: Option<String>,
}

/// Arguments of the subcommands that take only a context name.
#[derive(Clone, Debug, clap::Args)]
pub(super) struct NameArgs {
    /// Context name
    #[arg(id = "cluster", value_name = "NAME")]
    name: String,
}

/// The contents of `$XDG_CONFIG_HOME/quorate/config.toml`, by default under `~/.config`.
#[derive(Clone, Debug, Default, PartialEq, Eq, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub(super) struct Contexts {
    /// The current context.
    pub(super) context: Option<String>,
    contexts: BTreeMap<String, Cluster>,
}

/// The addresses and credentials of a context.
#[derive(Clone, Debug, Default, PartialEq, Eq, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub(super) struct Cluster {
    /// Server addresses, tried in order.
    pub(super) address: Vec<String>,
    /// The token, in the syntax of `--token`.
    token: Option<String>,
    /// A shell command that prints the token, so that it need not be stored in the file.
    credential_command: Option<String>,
}

/// The cached output of the credential command. It runs only once, because it may prompt the user.
static TOLD: OnceLock<String> = OnceLock::new();

impl Cluster {
    /// Creates a cluster without credentials.
    pub(super) fn at(address: Vec<String>) -> Self {
        Self { address, ..Self::default() }
    }

    /// Replaces the token.
    pub(super) fn with(self, token: Option<String>) -> Self {
        Self { token, ..self }
    }

    /// Whether the token comes from a credential command.
    pub(super) fn asks_a_command(&self) -> bool {
        self.credential_command.is_some()
    }

    /// Returns the stored token.
    pub(super) fn kept_token(self) -> Option<String> {
        self.token
    }

    /// Returns the token, running the credential command if there is one.
    ///
    /// # Errors
    ///
    /// If the credential command fails or prints nothing.
    pub(super) fn asker(&self) -> anyhow::Result<Option<String>> {
        let Some(command) = &self.credential_command else { return Ok(self.token.clone()) };
        if let Some(told) = TOLD.get() {
            return Ok(Some(told.clone()));
        }
        let ran = Command::new("sh").args(["-c", command]).stderr(Stdio::inherit()).output();
        let ran = ran.with_context(|| format!("could not run {command:?}"))?;
        let text = String::from_utf8_lossy(&ran.stdout).trim().to_owned();
        if !ran.status.success() || text.is_empty() {
            let failure = format!("{command:?} did not return a token ({})", ran.status);
            let hint = "check the context's credential_command in config.toml";
            return Err(Failure::new(Exit::Denied, failure).hint(hint).into());
        }
        Ok(Some(TOLD.get_or_init(|| text).clone()))
    }
}

/// Runs a `config` subcommand.
///
/// # Errors
///
/// If the context does not exist, or the file cannot be read or written.
pub(super) fn config(global: &Global, verb: ConfigVerb) -> anyhow::Result<Exit> {
    let mut contexts = Contexts::read()?;
    match verb {
        ConfigVerb::Contexts(output) => {
            let mut out = stdout();
            let page = Page::whole(contexts.rows());
            print_list(&mut out, &output, &page.items, &page, now_ms())?;
            out.flush()?;
        }
        ConfigVerb::Set(SetArgs { name, nodes, credential_command }) => {
            // Validate the addresses now rather than on first use.
            Client::new(&nodes)?;
            // A credential command takes precedence over a token that is in the environment now.
            let token = global.token.clone().filter(|_| credential_command.is_none());
            let cluster = Cluster { address: nodes, token, credential_command };
            contexts.keep(name, cluster);
            contexts.write()?;
        }
        ConfigVerb::Use(NameArgs { name }) => {
            contexts.find(&name)?;
            contexts.context = Some(name);
            contexts.write()?;
        }
        ConfigVerb::Rm(NameArgs { name }) => {
            contexts.find(&name)?;
            contexts.contexts.remove(&name);
            contexts.context.take_if(|current| *current == name);
            contexts.write()?;
        }
        ConfigVerb::View => {
            let mut out = stdout();
            connect::addresses(global)?.iter().try_for_each(|one| writeln!(out, "{one}"))?;
            out.flush()?;
            if let Some(path) = path() {
                say(format_args!("contexts are stored in {}", path.display()));
            }
        }
    }
    Ok(Exit::Done)
}

fn path() -> Option<PathBuf> {
    Some(connect::home("XDG_CONFIG_HOME", ".config")?.join("config.toml"))
}

impl Contexts {
    /// Reads the file. A missing file means no contexts.
    ///
    /// # Errors
    ///
    /// If the file is unreadable or invalid.
    pub(super) fn read() -> anyhow::Result<Self> {
        let Some(path) = path() else { return Ok(Self::default()) };
        match fs::read_to_string(&path) {
            Ok(text) => {
                toml::from_str(&text).with_context(|| format!("invalid {}", path.display()))
            }
            Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(Self::default()),
            Err(error) => Err(error).with_context(|| format!("could not read {}", path.display())),
        }
    }

    /// Looks up a context.
    ///
    /// # Errors
    ///
    /// If it does not exist.
    pub(super) fn find(&self, name: &str) -> anyhow::Result<&Cluster> {
        self.contexts.get(name).ok_or_else(|| {
            let failure = Failure::new(Exit::NotFound, format!("context {name:?} not found"));
            failure.hint(format!("create it with `quorate config set {name} URL`")).into()
        })
    }

    /// Adds or replaces a context. It becomes the current context if there is none.
    pub(super) fn keep(&mut self, name: String, cluster: Cluster) {
        self.context.get_or_insert_with(|| name.clone());
        self.contexts.insert(name, cluster);
    }

    /// Returns the context names.
    pub(super) fn names(&self) -> impl Iterator<Item = &String> {
        self.contexts.keys()
    }

    /// Replaces the file atomically. Only its owner can read it.
    ///
    /// # Errors
    ///
    /// If it cannot be written.
    pub(super) fn write(&self) -> anyhow::Result<()> {
        let path = path().context("neither XDG_CONFIG_HOME nor HOME is set")?;
        let failed = || format!("could not write {}", path.display());
        fs::create_dir_all(path.parent().context("the path has no parent")?)
            .with_context(failed)?;
        let temporary = path.with_extension("new");
        let mut options = OpenOptions::new();
        let file = options.write(true).create(true).truncate(true).mode(0o600).open(&temporary);
        let text = self.text();
        file.and_then(|mut file| file.write_all(text.as_bytes())).with_context(failed)?;
        fs::rename(&temporary, &path).with_context(failed)
    }

    /// Serializes to TOML, whose string syntax is compatible with JSON's.
    fn text(&self) -> String {
        let quoted = |text: &String| serde_json::Value::from(text.as_str()).to_string();
        let context = self.context.iter().map(|name| format!("context = {}\n", quoted(name)));
        let clusters = self.contexts.iter().map(|(name, cluster)| {
            let Cluster { address, token, credential_command } = cluster;
            let address: Vec<String> = address.iter().map(quoted).collect();
            let token = token.iter().map(|token| format!("token = {}\n", quoted(token)));
            let command = credential_command.iter();
            let command = command.map(|one| format!("credential_command = {}\n", quoted(one)));
            let (name, token) = (quoted(name), token.chain(command).collect::<String>());
            format!("\n[contexts.{name}]\naddress = [{}]\n{token}", address.join(", "))
        });
        context.chain(clusters).collect()
    }

    fn rows(&self) -> Vec<Row> {
        let row = |(name, cluster): (&String, &Cluster)| Row {
            name: name.clone(),
            in_use: self.context.as_ref() == Some(name),
            address: cluster.address.clone(),
        };
        self.contexts.iter().map(row).collect()
    }
}

/// A row of `quorate config contexts`.
#[derive(Debug, Serialize)]
struct Row {
    name: String,
    in_use: bool,
    address: Vec<String>,
}

impl Item for Row {
    const KIND: &'static str = "context";
    const HEADINGS: &'static [&'static str] = &["CONTEXT", "CURRENT", "ADDRESSES"];
    const WIDE: usize = 0;

    fn id(&self) -> String {
        self.name.clone()
    }

    fn cells(&self, _: u64) -> Vec<Cell> {
        let in_use = if self.in_use { "yes" } else { "" };
        vec![self.id().into(), in_use.into(), self.address.join(",").into()]
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn reads_back_what_it_writes() {
        let cluster = |address: &str| Cluster {
            address: vec![address.to_owned(); 2],
            token: Some("@a \"file\"".to_owned()),
            credential_command: Some("pass show 'a \"b\"'".to_owned()),
        };
        let names = ["prod", "a \"b\" \\ c.d", "größer"];
        let contexts = names.map(|name| (name.to_owned(), cluster("http://n:1"))).into();
        let written = Contexts { context: Some(names[1].to_owned()), contexts };
        assert_eq!(toml::from_str::<Contexts>(&written.text()).unwrap(), written);
        let none = Contexts::default();
        assert_eq!(toml::from_str::<Contexts>(&none.text()).unwrap(), none);
    }
}
