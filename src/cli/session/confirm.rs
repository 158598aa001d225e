//! The confirmation prompt for irreversible actions.

use std::fs::File;
use std::io::{self, BufRead, BufReader, IsTerminal as _};

use super::exit::{Exit, Failure};
use super::options::Global;
use crate::render::stdio::eprint_line;

/// Returns whether a person can answer a prompt.
pub(crate) fn has_terminal() -> bool {
    io::stdin().is_terminal() && io::stderr().is_terminal()
}

/// Like [`has_terminal`], but also true if stdin is redirected, as under `xargs`.
pub(crate) fn is_attended() -> bool {
    has_terminal() || foreground_terminal().is_some()
}

/// Opens the controlling terminal. A background job gets `None`, because a read would stop it.
fn foreground_terminal() -> Option<File> {
    let terminal = File::open("/dev/tty").ok().filter(|_| io::stderr().is_terminal())?;
    let foreground = rustix::termios::tcgetpgrp(&terminal).ok()?;
    (foreground == rustix::process::getpgrp()).then_some(terminal)
}

/// Like [`confirm`], but asks on the controlling terminal if stdin is redirected.
pub(crate) fn confirm_attended(global: &Global, question: &str) -> anyhow::Result<()> {
    match foreground_terminal().filter(|_| !global.yes && !has_terminal()) {
        Some(terminal) => ask(question, BufReader::new(terminal)),
        None => confirm(global, question),
    }
}

/// Asks before a side effect that the command does not name. A script must pass `--yes`.
pub(crate) fn confirm_effect(global: &Global, effect: &str) -> anyhow::Result<()> {
    if global.yes || is_attended() {
        confirm_attended(global, &format!("{effect}; continue?"))
    } else {
        Err(refusal(effect).into())
    }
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
    if !has_terminal() {
        return Err(
            refusal("this action is permanent, and there is no terminal to confirm it").into()
        );
    }
    ask(question, io::stdin().lock())
}

fn refusal(message: &str) -> Failure {
    Failure::new(Exit::Usage, message).hint("pass --yes to confirm without a prompt")
}

fn ask(question: &str, mut keyboard: impl BufRead) -> anyhow::Result<()> {
    eprint_line(format_args!("{question} [y/N]"));
    let mut answer = String::new();
    keyboard.read_line(&mut answer)?;
    if matches!(answer.trim(), "y" | "Y" | "yes") {
        return Ok(());
    }
    Err(refusal("aborted; nothing was changed").into())
}
