//! The confirmation prompt for irreversible actions.

use std::io::{self, BufRead as _, IsTerminal as _};

use super::exit::{Exit, Failure};
use super::options::Global;
use crate::render::stdio::eprint_line;

/// Returns whether a person can answer a prompt.
pub(crate) fn has_terminal() -> bool {
    io::stdin().is_terminal() && io::stderr().is_terminal()
}

/// Asks the user to confirm, unless `--yes` was given.
///
/// # Errors
///
/// Fails if the user declines or there is no terminal to prompt on.
pub fn confirm(global: &Global, question: &str) -> anyhow::Result<()> {
    if global.yes {
        return Ok(());
    }
    let refusal = |message: &str| {
        Failure::new(Exit::Usage, message).hint("pass --yes to confirm without a prompt")
    };
    if !has_terminal() {
        return Err(
            refusal("this action is permanent, and there is no terminal to confirm it").into()
        );
    }
    eprint_line(format_args!("{question} [y/N]"));
    let mut answer = String::new();
    io::stdin().lock().read_line(&mut answer)?;
    if matches!(answer.trim(), "y" | "Y" | "yes") {
        return Ok(());
    }
    Err(refusal("aborted; nothing was changed").into())
}
