//! `secret`: manages secrets and their encryption keys.

use std::collections::BTreeSet;
use std::io::{self, Write as _};

use anyhow::Context as _;
use console::Term;
use quorate_model::{SecretSource, WorkflowPattern};
use quorate_runtime::text_file;
use quorate_wire::view::{Secret, SecretKeyView, SettingView};
use serde::Serialize;

use super::setting::{self, ForcedRmArgs, version};
use super::token::patterns;
use crate::render::output::{Cell, Item, OutputArgs, print_id, print_list};
use crate::render::rows::age;
use crate::render::stdio::{eprint_line, stdout};
use crate::session::connect::{self, now_ms};
use crate::session::executor::block_on;
use crate::session::exit::{Exit, Failure};
use crate::session::options::Global;

/// The hint for a command line that may hold the value of a secret.
pub const VALUE_HINT: &str = "the value is never an argument: run `quorate secret set NAME` and \
                              enter it at the prompt, or pass it on standard input";

/// Subcommands of `quorate secret` that use the API.
#[derive(Clone, Debug, clap::Subcommand)]
pub enum SecretVerb {
    /// Set a secret from standard input or a hidden prompt, or name its source
    Set(SetArgs),
    /// Check that the contacted node can read a secret, without printing it
    Test {
        /// Secret name
        name: String,
        #[command(flatten)]
        output: OutputArgs,
    },
    /// List secrets, without their values
    Ls(OutputArgs),
    /// Delete secrets
    Rm(ForcedRmArgs),
    /// Re-encrypt all secrets with the newest key of the contacted node
    Rotate {
        /// Rotate even if a node does not report its keys, for example because it is down
        #[arg(long)]
        force: bool,
        #[command(flatten)]
        output: OutputArgs,
    },
    /// Show which nodes have the current and the new encryption key
    Keys(OutputArgs),
}

/// Arguments of `quorate secret set`.
#[derive(Clone, Debug, clap::Args)]
pub struct SetArgs {
    /// Secret name, which is also its environment variable in tasks, such as PG_URL
    name: String,
    /// Read the value when a task needs it, from file:KEY or vault:PATH#FIELD
    #[arg(long, value_name = "SOURCE")]
    from: Option<String>,
    /// Allow only a workflow name or a prefix such as 'sales-*' (repeatable) [default: keep the
    /// current limit]
    #[arg(long = "workflow", value_name = "PATTERN")]
    workflows: Vec<WorkflowPattern>,
    /// Remove the limit, so that every workflow can use the secret
    #[arg(long, conflicts_with = "workflows")]
    all_workflows: bool,
    #[command(flatten)]
    output: OutputArgs,
}

/// Rejects an invalid name without quoting it or sending it to the server: it may be the value.
fn check_name(name: &str) -> Result<(), Failure> {
    let full = quorate_model::Name::parse_full(name);
    let name = full.as_ref().map_or(name, |full| full.local_str());
    let is_variable = name.bytes().all(|byte| byte.is_ascii_alphanumeric() || byte == b'_')
        && !name.starts_with(|first: char| first.is_ascii_digit());
    if is_variable && name.parse::<quorate_model::Name>().is_ok() {
        return Ok(());
    }
    let message = "invalid secret name: use 1 to 128 letters, digits or '_', and do not start \
                   with a digit";
    Err(Failure::new(Exit::Usage, message).hint(VALUE_HINT))
}

/// Runs a `secret` subcommand.
///
/// # Errors
///
/// If the secret does not exist, or the cluster has no encryption key.
pub fn secret(global: &Global, verb: SecretVerb) -> anyhow::Result<Exit> {
    match verb {
        SecretVerb::Set(args) => {
            check_name(&args.name)?;
            if let Some(from) = &args.from {
                return block_on(set_source(global, &args, from));
            }
            // Prompt before connecting, so that no timeout runs while the user types.
            let (name, command) = (&args.name, format!("secret set {}", args.name));
            let flags = global.namespace.iter().map(|one| format!(" --namespace {one}"));
            let command = command + &flags.collect::<String>();
            let value = prompt_secret(&format!("value for {name}"), &command)?;
            block_on(async {
                let client = connect::client(global).await?;
                let put = if args.all_workflows || !args.workflows.is_empty() {
                    client.put_limited_secret(&args.name, &value, &args.workflows, None).await?
                } else {
                    client.put_secret(&args.name, &value, None).await?
                };
                print_id(&mut stdout(), &args.output, "secret", &args.name, &put)?;
                Ok(Exit::Done)
            })
        }
        SecretVerb::Test { name, output } => block_on(async {
            check_name(&name)?;
            let tested = connect::client(global).await?.test_secret(&name).await?;
            let from = tested.source.as_deref().unwrap_or("the cluster");
            eprint_line(format_args!("secret {name} can be read from {from}"));
            print_id(&mut stdout(), &output, "secret", &name, &tested)?;
            Ok(Exit::Done)
        }),
        SecretVerb::Ls(output) => block_on(async {
            setting::ls::<Secret>(&connect::client(global).await?, &output).await
        }),
        SecretVerb::Rm(args) => block_on(async {
            setting::rm::<Secret>(&connect::client(global).await?, &args.into()).await
        }),
        SecretVerb::Rotate { force, output } => block_on(async {
            let client = connect::cluster_client(global).await?;
            let key = if force {
                client.force_secret_key_rotation().await?
            } else {
                client.rotate_secret_key().await?
            };
            print_id(&mut stdout(), &output, "key", &key.id, &key)?;
            Ok(Exit::Done)
        }),
        SecretVerb::Keys(output) => block_on(keys(global, output)),
    }
}

async fn set_source(global: &Global, args: &SetArgs, from: &str) -> anyhow::Result<Exit> {
    let invalid = |why| Failure::new(Exit::Usage, format!("invalid --from: {why}"));
    let source: SecretSource = from.parse().map_err(invalid)?;
    let is_limited = args.all_workflows || !args.workflows.is_empty();
    let workflows = is_limited.then_some(&args.workflows[..]);
    let client = connect::client(global).await?;
    let put = client.put_secret_source(&args.name, &source, workflows).await?;
    print_id(&mut stdout(), &args.output, "secret", &args.name, &put)?;
    Ok(Exit::Done)
}

/// Reads a sensitive value from a hidden prompt or stdin. Arguments are not an option, because
/// other users can see them. `command` is the command to suggest in the hint.
///
/// # Errors
///
/// If the value is empty or cannot be read.
pub(crate) fn prompt_secret(what: &str, command: &str) -> anyhow::Result<String> {
    let terminal = Term::stderr();
    let value = if io::IsTerminal::is_terminal(&io::stdin()) && terminal.is_term() {
        write!(&terminal, "Enter {what} (hidden): ")?;
        terminal.read_secure_line()?
    } else {
        let bytes = text_file::bytes(io::stdin(), text_file::BYTES_MAX);
        let text = bytes.and_then(text_file::decode_verbatim);
        let text = text.context("could not read standard input")?;
        let text = text.strip_prefix('\u{feff}').unwrap_or(&text);
        // Strip the trailing newline that `echo` adds.
        let line = text.strip_suffix('\n').map(|line| line.strip_suffix('\r').unwrap_or(line));
        line.unwrap_or(text).to_owned()
    };
    if value.is_empty() {
        let failure = Failure::new(Exit::Usage, format!("missing {what}"));
        let hint = format!("pass it on standard input: `quorate {command} < FILE`");
        return Err(failure.hint(hint).into());
    }
    Ok(value)
}

/// Whether a node has the key that decrypts the secrets.
#[derive(Clone, Debug, Serialize)]
struct NodeKey {
    node: u64,
    address: String,
    key: String,
    state: &'static str,
    /// The keys that a rotation could switch to, but that this node does not have.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    missing_new_keys: Vec<String>,
}

/// Asks every node, because each knows only its own keys.
async fn keys(global: &Global, output: OutputArgs) -> anyhow::Result<Exit> {
    let client = connect::cluster_client(global).await?;
    let (mut found, mut lists) = (Vec::new(), Vec::new());
    for member in client.members().await? {
        let node = connect::member(global, &member.address).await?;
        let view = node.with_deadline(NODE_DEADLINE).cluster().await;
        let ids = view.as_ref().ok().and_then(|view| view.secret_key_ids.clone());
        // A key that is only in memory is gone after a restart.
        let is_listed = |id| ids.as_ref().is_none_or(|ids| ids.contains(id));
        let (key, state) = match view.as_ref().map(|view| &view.secret_key) {
            Ok(Some(SecretKeyView { id, held: true })) if is_listed(id) => (id.clone(), "held"),
            Ok(Some(SecretKeyView { id, .. })) => (id.clone(), "missing"),
            Ok(None) => (String::new(), "no secrets"),
            Err(_) => (String::new(), "no answer"),
        };
        let (node, address) = (member.id, member.address);
        found.push(NodeKey { node, address, key, state, missing_new_keys: Vec::new() });
        lists.push(ids);
    }
    let usable = found.iter().zip(&lists).filter(|(node, _)| node.state != "missing");
    let newest: BTreeSet<String> =
        usable.filter_map(|(_, ids)| ids.as_ref()?.first().cloned()).collect();
    for (node, ids) in found.iter_mut().zip(lists) {
        let is_missing =
            |id: &&String| **id != node.key && ids.as_ref().is_some_and(|ids| !ids.contains(id));
        node.missing_new_keys = newest.iter().filter(is_missing).cloned().collect();
    }
    let mut out = stdout();
    print_list(&mut out, &output, &found, &found, now_ms())?;
    out.flush()?;
    if found.iter().any(|node| node.state == "missing") {
        let failure = Failure::new(Exit::Error, "some nodes do not have the encryption key");
        return Err(failure.hint("restart them with the other nodes' --secret-keys file").into());
    }
    if found.iter().any(|node| !node.missing_new_keys.is_empty()) {
        let failure = Failure::new(Exit::Error, "some nodes do not have the new key");
        return Err(failure
            .hint("copy the key file to them before `quorate secret rotate`")
            .into());
    }
    Ok(Exit::Done)
}

/// Timeout for each node.
const NODE_DEADLINE: std::time::Duration = std::time::Duration::from_secs(3);

impl Item for NodeKey {
    const KIND: &'static str = "node";
    const HEADINGS: &'static [&'static str] = &["NODE", "ADDRESS", "KEY", "STATE"];
    const WIDE: usize = 0;

    fn id(&self) -> String {
        self.node.to_string()
    }

    fn cells(&self, _: u64) -> Vec<Cell> {
        vec![
            self.id().into(),
            self.address.clone().into(),
            self.key.clone().into(),
            match &self.missing_new_keys[..] {
                [] => self.state.into(),
                keys => format!("{}, lacks new key {}", self.state, keys.join(", ")).into(),
            },
        ]
    }
}

impl Item for SettingView<Secret> {
    const KIND: &'static str = "secret";
    const HEADINGS: &'static [&'static str] =
        &["SECRET", "VERSION", "UPDATED", "WORKFLOWS", "SOURCE", "KEY"];
    const WIDE: usize = 1;

    fn id(&self) -> String {
        self.name.to_string()
    }

    fn cells(&self, now_ms: u64) -> Vec<Cell> {
        let key = self.content.key.clone();
        vec![
            self.id().into(),
            version(self),
            age(self.updated_at, now_ms),
            patterns(&self.workflows),
            self.content.source.clone().unwrap_or_else(|| "stored".to_owned()).into(),
            key.into(),
        ]
    }
}
