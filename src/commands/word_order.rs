//! Accepts global options in front of a subcommand, as in `worker --context prod drain w1`.
//!
//! Some commands take either their own arguments or a subcommand. Clap counts a global option among
//! those arguments, and then no longer looks for the subcommand.

use std::ffi::OsString;

use clap::{Arg, Command};

/// Returns the command line with all subcommands first, if a global option hides one of them.
pub(super) fn subcommands_first(root: &Command, words: &[OsString]) -> Option<Vec<OsString>> {
    let (program, mut rest) = words.split_first()?;
    let (mut path, mut options) = (vec![program.clone()], Vec::new());
    let (mut command, mut follows_option, mut is_hidden) = (root, false, false);
    while let Some(word) = rest.first() {
        if let Some(next) = command.find_subcommand(word) {
            is_hidden |= follows_option && command.is_args_conflicts_with_subcommands_set();
            path.push(word.clone());
            (command, follows_option, rest) = (next, false, &rest[1..]);
        } else if let Some(count) = word.to_str().and_then(|word| global_option_words(root, word)) {
            let (option, after) = rest.split_at_checked(count)?;
            options.extend_from_slice(option);
            (follows_option, rest) = (true, after);
        } else {
            break;
        }
    }
    is_hidden.then(|| [&path, &options, rest].concat())
}

/// Returns how many words belong to the global option that starts with `word`.
fn global_option_words(root: &Command, word: &str) -> Option<usize> {
    let globals = || root.get_arguments().filter(|arg| arg.is_global_set());
    let takes_value = |arg: &Arg| arg.get_action().takes_values();
    if let Some(long) = word.strip_prefix("--") {
        let name = long.split('=').next();
        let arg = globals().find(|arg| arg.get_long() == name)?;
        return Some(if takes_value(arg) && !long.contains('=') { 2 } else { 1 });
    }
    let is_flag = |short| globals().any(|arg| arg.get_short() == Some(short) && !takes_value(arg));
    let shorts = word.strip_prefix('-').filter(|shorts| !shorts.is_empty())?;
    shorts.chars().all(is_flag).then_some(1)
}
