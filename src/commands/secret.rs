//! `secret`: adds `new-key`, which writes a node's key file, to the client's subcommands.

use std::ffi::OsString;
#[cfg(node)]
use std::path::PathBuf;

use clap::error::ErrorKind;
use quorate_cli::commands::admin::secret::{self, VALUE_HINT};
#[cfg(node)]
use quorate_cli::render::stdio::eprint_line;
use quorate_cli::session::exit::Exit;
use quorate_cli::session::options::Global;
#[cfg(node)]
use quorate_server::keyring;

use super::help::usage;

/// Subcommands of `quorate secret`.
#[derive(Clone, Debug, clap::Subcommand)]
pub(crate) enum SecretVerb {
    #[command(flatten)]
    Client(secret::SecretVerb),
    /// Add a new encryption key to a key file for `quorate server --secret-keys`
    #[cfg(node)]
    NewKey(NewKeyArgs),
}

/// Arguments of `quorate secret new-key`.
#[cfg(node)]
#[derive(Clone, Debug, clap::Args)]
pub(crate) struct NewKeyArgs {
    /// Key file; if missing, it is created readable only by its owner
    file: PathBuf,
}

/// Runs a `secret` subcommand.
pub(crate) fn secret(global: &Global, verb: SecretVerb) -> anyhow::Result<Exit> {
    match verb {
        SecretVerb::Client(verb) => secret::secret(global, verb),
        #[cfg(node)]
        SecretVerb::NewKey(args) => {
            let id = keyring::add_key(&args.file)?;
            eprint_line(format_args!("added key {id} to {}", args.file.display()));
            eprint_line(
                "copy the file to every node; if secrets exist, then run `quorate secret rotate`",
            );
            Ok(Exit::Done)
        }
    }
}

/// Replaces a parse error of `quorate secret` that could quote a secret value.
///
/// clap repeats the offending argument in its message and its tips, and stderr often ends up in
/// CI logs.
pub(crate) fn redact(error: clap::Error, words: &[OsString]) -> clap::Error {
    let quotes_nothing =
        [ErrorKind::MissingRequiredArgument, ErrorKind::DisplayHelpOnMissingArgumentOrSubcommand];
    let has_login = |word: &str| word.contains(':') && word.contains(['@', '=']);
    if error.use_stderr()
        && words.iter().any(|word| word == "connection")
        && error.context().any(|(_, quoted)| has_login(&quoted.to_string()))
    {
        let message = "unexpected URL (not shown, as it may contain a password)\nhint: use \
                       `quorate connection set NAME URL`\n";
        return clap::Error::raw(error.kind(), message);
    }
    if !error.use_stderr() || quotes_nothing.contains(&error.kind()) || !may_hold_value(words) {
        return error;
    }
    let message =
        "invalid arguments for `quorate secret` (not shown, as they may contain a secret)";
    clap::Error::raw(error.kind(), format!("{message}\nhint: {VALUE_HINT}\n"))
}

/// Whether the command is `secret`, followed by `set` or by something like `NAME=VALUE`.
fn may_hold_value(words: &[OsString]) -> bool {
    let root = usage::command();
    let takes_value = |word: &str| {
        let mut options = root.get_arguments().filter(|arg| arg.get_action().takes_values());
        options.any(|arg| arg.get_long() == word.strip_prefix("--"))
    };
    let mut words = words.iter().skip(1).map(|word| word.to_string_lossy());
    while let Some(word) = words.next() {
        if takes_value(&word) {
            words.next();
        } else if let Some(command) = root.find_subcommand(&*word) {
            let is_risky = words.any(|word| word == "set" || word.contains('='));
            return command.get_name() == "secret" && is_risky;
        }
    }
    false
}
