//! `config`: manages contexts, the named clusters in the user's config file.

use std::io::Write as _;

use quorate_wire::page::Page;
use serde::Serialize;

use crate::render::output::{Cell, Item, OutputArgs, print_list};
use crate::render::stdio::{eprint_line, stdout};
use crate::session::connect::{self, now_ms};
use crate::session::context::{self, Cluster, Contexts};
use crate::session::exit::Exit;
use crate::session::options::Global;
use crate::session::trust;

/// Subcommands of `quorate config`.
#[derive(Clone, Debug, clap::Subcommand)]
pub enum ConfigVerb {
    /// List contexts
    #[command(visible_alias = "ls", aliases = ["list", "get-contexts"])]
    Contexts(OutputArgs),
    /// Create or replace a context; also saves --token, --namespace and the CA flags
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
pub struct SetArgs {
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
pub struct NameArgs {
    /// Context name
    #[arg(id = "cluster", value_name = "NAME")]
    name: String,
}

/// Runs a `config` subcommand.
///
/// # Errors
///
/// If the context does not exist, or the file cannot be read or written.
pub(crate) fn config(global: &Global, verb: ConfigVerb) -> anyhow::Result<Exit> {
    let mut contexts = Contexts::read()?;
    match verb {
        ConfigVerb::Contexts(output) => {
            let mut out = stdout();
            let page = Page::whole(rows(&contexts));
            print_list(&mut out, &output, &page.items, &page, now_ms())?;
            out.flush()?;
        }
        ConfigVerb::Set(SetArgs { name, nodes, credential_command }) => {
            let before = contexts.find(&name).ok().cloned().unwrap_or_default();
            let (_, cluster) = trust::pin(global, &before, nodes)?;
            // A credential command takes precedence over a token that is in the environment now.
            let token = global.token.clone().filter(|_| credential_command.is_none());
            contexts.keep(name, Cluster { token, credential_command, ..cluster });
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
            if let Some(path) = context::path() {
                eprint_line(format_args!("contexts are stored in {}", path.display()));
            }
        }
    }
    Ok(Exit::Done)
}

fn rows(contexts: &Contexts) -> Vec<Row> {
    let row = |(name, cluster): (&String, &Cluster)| Row {
        name: name.clone(),
        in_use: contexts.context.as_ref() == Some(name),
        address: cluster.address.clone(),
        namespace: cluster.namespace.clone(),
    };
    contexts.contexts.iter().map(row).collect()
}

/// A row of `quorate config contexts`.
#[derive(Debug, Serialize)]
struct Row {
    name: String,
    in_use: bool,
    address: Vec<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    namespace: Option<String>,
}

impl Item for Row {
    const KIND: &'static str = "context";
    const HEADINGS: &'static [&'static str] = &["CONTEXT", "CURRENT", "ADDRESSES", "NAMESPACE"];
    const WIDE: usize = 0;

    fn id(&self) -> String {
        self.name.clone()
    }

    fn cells(&self, _: u64) -> Vec<Cell> {
        let in_use = if self.in_use { "yes" } else { "" };
        vec![
            self.id().into(),
            in_use.into(),
            self.address.join(",").into(),
            Cell::maybe(self.namespace.as_ref()),
        ]
    }
}
