//! `version`, `man` and `help`.

use std::io::Write as _;
use std::path::PathBuf;

use anyhow::Context as _;
use quorate_cli::render::manual;
use quorate_cli::render::output::{OutputArgs, print_id};
use quorate_cli::render::stdio::stdout;
use quorate_cli::session::exit::{EXIT_CODES, Exit, Failure};
use quorate_cli::session::options::Global;
use quorate_cli::session::{IS_CLIENT_ONLY, connect};

use super::{env_vars, reference, usage};

/// What templates can look up and do.
const EXPRESSIONS: &str = include_str!("../../../docs/reference/expressions.md");

/// What to do with the nodes of a cluster; at hand when nothing else is.
const OPERATIONS: &str = concat!(
    include_str!("../../../docs/operate/cluster.md"),
    "\n",
    include_str!("../../../docs/operate/nodes.md"),
    "\n",
    include_str!("../../../docs/operate/backup.md"),
    "\n",
    include_str!("../../../docs/operate/disks.md"),
);

/// The commit that this binary was built from, or empty if `build.rs` found none.
const COMMIT: &str = env!("BUILD_COMMIT");

/// Arguments of `quorate version`.
#[derive(Clone, Debug, clap::Args)]
pub(crate) struct VersionArgs {
    /// Also print the server's version
    #[arg(long)]
    server: bool,
    #[command(flatten)]
    output: OutputArgs,
}

/// Prints the version and the commit.
///
/// # Errors
///
/// If the server is unreachable, or stdout cannot be written.
pub(crate) async fn version(global: &Global, args: VersionArgs) -> anyhow::Result<Exit> {
    let (client, mut out) = (env!("CARGO_PKG_VERSION"), stdout());
    let commit = Some(COMMIT).filter(|commit| !commit.is_empty());
    let server = match args.server {
        true => Some(connect::cluster_client(global).await?.version().await?),
        false => None,
    };
    if args.output.is_human_readable() {
        writeln!(out, "quorate {client}")?;
        writeln!(out, "commit {}", commit.unwrap_or("unknown"))?;
        if IS_CLIENT_ONLY {
            writeln!(out, "client-only build")?;
        }
        if let Some(server) = &server {
            writeln!(out, "server {} (api {})", server.version, server.api)?;
        }
    } else {
        let mut body = serde_json::json!({ "client": client, "commit": commit, "server": server });
        if IS_CLIENT_ONLY {
            body["client_only"] = true.into();
        }
        print_id(&mut out, &args.output, "version", &client, &body)?;
    }
    out.flush()?;
    Ok(Exit::Done)
}

/// Arguments of `quorate man`.
#[derive(Clone, Debug, clap::Args)]
pub(crate) struct ManArgs {
    /// Output directory, such as /usr/local/share/man/man1
    #[arg(value_name = "DIR")]
    folder: PathBuf,
}

/// Arguments of `quorate help`.
#[derive(Clone, Debug, clap::Args)]
pub(crate) struct HelpArgs {
    /// Command, or one of the topics: file, expressions, config, env, exit-codes, operations
    topic: Vec<String>,
}

/// How the CLI is configured. Shared with the generated reference page.
pub(crate) const CLIENT_CONFIG: &str = "\
A context is a named cluster: its addresses and, optionally, a token and a CA (`ca_cert` or
`ca_fingerprint`). `quorate config set` and `quorate login` save contexts in
`~/.config/quorate/config.toml`; see `quorate config --help`. The CLI selects the cluster
from the first of these that is set:

1. `--address` or `--context`
2. `QUORATE_ADDR`
3. `QUORATE_CONTEXT`
4. The current context, set by `quorate config use NAME`
5. `http://127.0.0.1:8780`
";

/// How a server is configured. Shared with the generated reference page.
pub(crate) const SERVER_CONFIG: &str = "\
A server takes each setting from the first of these that has it: a flag, a `QUORATE_*`
environment variable, the TOML file given with `quorate server --config FILE`, the default.
In an environment variable, separate list items with commas.
";

/// Writes man pages.
///
/// # Errors
///
/// If the directory cannot be written.
pub(crate) fn man(args: &ManArgs) -> anyhow::Result<Exit> {
    let failed = || format!("could not write to {}", args.folder.display());
    std::fs::create_dir_all(&args.folder).with_context(failed)?;
    let command = usage::command();
    let examples = command.get_after_help().map(ToString::to_string).unwrap_or_default();
    let command = command.after_long_help(format!("{examples}\n\nExit codes:\n\n{EXIT_CODES}"));
    clap_mangen::generate_to(command, &args.folder).with_context(failed)?;
    Ok(Exit::Done)
}

/// Prints the help of a command or a topic.
///
/// # Errors
///
/// If there is no such command or topic.
pub(crate) fn help(args: &HelpArgs) -> anyhow::Result<Exit> {
    let mut out = stdout();
    match args.topic.iter().map(String::as_str).collect::<Vec<_>>()[..] {
        ["exit-codes"] => out.write_all(EXIT_CODES.as_bytes())?,
        ["env"] => out.write_all(env_vars::text().as_bytes())?,
        ["file"] => out.write_all(reference::text().as_bytes())?,
        ["config"] => {
            let sample = env_vars::sample_config();
            write!(out, "CLIENT\n{CLIENT_CONFIG}\nSERVER\n{SERVER_CONFIG}\n{sample}")?;
        }
        ["expressions"] => out.write_all(manual::text(EXPRESSIONS).as_bytes())?,
        ["operations"] => out.write_all(manual::text(OPERATIONS).as_bytes())?,
        [] => write!(out, "{}", command(&[])?.render_help().ansi())?,
        ref verbs => write!(out, "{}", command(verbs)?.render_long_help().ansi())?,
    }
    out.flush()?;
    Ok(Exit::Done)
}

fn command(verbs: &[&str]) -> anyhow::Result<clap::Command> {
    let mut command = usage::command();
    command.build();
    for verb in verbs {
        let Some(found) = command.find_subcommand(verb) else {
            let failure = Failure::new(Exit::Usage, format!("unknown command or topic {verb:?}"));
            return Err(failure.hint("list commands and topics with `quorate help`").into());
        };
        command = found.clone();
    }
    Ok(command)
}
