//! Adds command groups, examples and common aliases to the clap definition of the CLI.
//!
//! Examples live in `examples.txt`. A line `[schedule next]` starts the section of that command,
//! and `[]` is the top level. A section has `# comment` lines and `quorate ...` lines. Tests check
//! that every visible command has a section and that every example parses.

use std::collections::BTreeMap;
use std::ffi::OsString;

use clap::{Command, CommandFactory as _};

use crate::commands::Cli;

const EXAMPLES: &str = include_str!("examples.txt");
const HEAD: &str = "{about-with-newline}\n{usage-heading} {usage}\n";

/// The headings of the top-level help and their commands, in display order.
pub(crate) const GROUPS: [(&str, &[&str]); 9] = [
    ("Getting started commands", &["demo", "init", "import", "airflow", "migrate", "run"]),
    (
        "Workflow commands",
        &[
            "apply", "validate", "fmt", "diff", "graph", "rollback", "restore", "delete", "schema",
            "template",
        ],
    ),
    (
        "Run commands",
        &[
            "submit", "wait", "cancel", "pause", "resume", "retry", "bulk", "amend", "schedule",
            "backfill", "repair", "cursor",
        ],
    ),
    (
        "Inspection commands",
        &[
            "ls",
            "get",
            "describe",
            "dates",
            "logs",
            "artifacts",
            "why",
            "top",
            "events",
            "retention",
        ],
    ),
    ("Task commands", &["approve", "reject", "skip", "kill", "mark-success", "decide", "abandon"]),
    (
        "Shared resource commands",
        &["variable", "environment", "secret", "connection", "pool", "calendar", "channel"],
    ),
    (
        "Access commands",
        &["login", "logout", "whoami", "config", "namespace", "user", "session", "token", "audit"],
    ),
    (
        "Cluster commands",
        &[
            "server", "worker", "cluster", "peers", "snapshot", "recover", "doctor", "verify",
            "log", "at",
        ],
    ),
    ("Other commands", &["api", "version", "completion", "man", "help"]),
];

/// The commands that `quorate -h` lists, in the order in which a user meets them.
const DAILY: [&str; 16] = [
    "init", "run", "validate", "server", "login", "apply", "submit", "ls", "describe", "logs",
    "why", "cancel", "retry", "backfill", "repair", "schedule",
];

/// The topics of `quorate help` that are not commands.
pub(crate) const TOPICS: [(&str, &str); 6] = [
    ("file", "Keys of a workflow file"),
    ("expressions", "Templates and expressions"),
    ("config", "Client and server configuration"),
    ("env", "Environment variables"),
    ("exit-codes", "Exit codes"),
    ("operations", "Running, backing up and repairing a cluster"),
];

/// Hidden aliases for the spellings that other tools use. They apply at every level.
const ALIASES: [(&str, &str); 19] = [
    ("ls", "list"),
    ("rm", "delete"),
    ("rm", "remove"),
    ("schedule", "schedules"),
    ("backfill", "backfills"),
    ("variable", "variables"),
    ("environment", "environments"),
    ("environment", "env"),
    ("artifacts", "artifact"),
    ("secret", "secrets"),
    ("pool", "pools"),
    ("calendar", "calendars"),
    ("channel", "channels"),
    ("connection", "connections"),
    ("namespace", "namespaces"),
    ("token", "tokens"),
    ("user", "users"),
    ("session", "sessions"),
    ("retry", "rerun"),
];

/// Returns the full CLI definition. Parsing, help, completion and man pages all use it.
pub(crate) fn command() -> Command {
    let command = Cli::command();
    #[cfg(not(node))]
    let command = crate::commands::absent::add(command);
    let command = decorate(command, "", &examples());
    let template = overview(&command);
    command.help_template(template)
}

/// Returns the CLI definition for a command line. `quorate` and `quorate -h` get the short help.
pub(crate) fn command_for(words: &[OsString]) -> Command {
    let command = command();
    if words.iter().skip(1).any(|word| word != "-h") {
        return command;
    }
    let mut template = HEAD.to_owned() + &section(&command, "Daily commands", &DAILY);
    template
        .push_str("\nRun `quorate --help` for all commands, and `quorate help COMMAND` for one.");
    command.help_template(template)
}

/// Returns the example lines of each command, keyed by its path, such as `schedule next`.
pub(crate) fn examples() -> BTreeMap<&'static str, Vec<&'static str>> {
    let (mut sections, mut path) = (BTreeMap::<_, Vec<_>>::new(), "");
    for line in EXAMPLES.lines().filter(|line| !line.is_empty()) {
        match line.strip_prefix('[').and_then(|rest| rest.strip_suffix(']')) {
            Some(next) => path = next,
            None => sections.entry(path).or_default().push(line),
        }
    }
    #[cfg(not(node))]
    sections.insert("", crate::commands::absent::EXAMPLES.into());
    sections
}

/// Joins example lines, with a blank line between examples.
pub(crate) fn example_text(lines: &[&str], indent: &str) -> String {
    let mut text = String::new();
    for line in lines {
        if line.starts_with('#') && !text.is_empty() {
            text.push('\n');
        }
        text.extend([indent, line, "\n"]);
    }
    text
}

fn decorate(mut command: Command, path: &str, examples: &BTreeMap<&str, Vec<&str>>) -> Command {
    for (name, alias) in ALIASES {
        if command.get_name() == name && command.get_all_aliases().all(|known| known != alias) {
            command = command.alias(alias);
        }
    }
    if let Some(lines) = examples.get(path) {
        let heading = *command.get_styles().get_header();
        let notes = command.get_after_help().map(|notes| format!("\n{notes}")).unwrap_or_default();
        let text = format!("{heading}Examples:{heading:#}\n{}{notes}", example_text(lines, "  "));
        command = command.after_help(text.trim_end().to_owned());
    }
    command.mut_subcommands(|child| {
        let path = format!("{path} {}", child.get_name());
        decorate(child, path.trim_start(), examples)
    })
}

fn title(root: &Command, text: &str) -> String {
    let heading = root.get_styles().get_header();
    format!("\n{heading}{text}:{heading:#}\n")
}

fn row(root: &Command, name: &str, about: &str) -> String {
    let literal = root.get_styles().get_literal();
    format!("  {literal}{name:<14}{literal:#}{about}\n")
}

fn section(root: &Command, heading: &str, names: &[&str]) -> String {
    let mut text = title(root, heading);
    for child in names.iter().filter_map(|name| root.find_subcommand(name)) {
        let about = child.get_about().map(ToString::to_string).unwrap_or_default();
        text.push_str(&row(root, child.get_name(), &about));
    }
    text
}

/// Builds the top-level help template, because clap cannot group subcommands.
fn overview(root: &Command) -> String {
    let mut text = HEAD.to_owned();
    text.extend(GROUPS.map(|(group, names)| section(root, group, names)));
    text.push_str(&title(root, "Help topics"));
    text.extend(TOPICS.map(|(name, about)| row(root, name, about)));
    text + &title(root, "Global options") + "{options}{after-help}"
}

/// Returns `command` and all its visible descendants, each with its path.
#[cfg(test)]
pub(crate) fn visible<'a>(command: &'a Command, path: &str) -> Vec<(String, &'a Command)> {
    let mut found = vec![(path.to_owned(), command)];
    for child in command.get_subcommands().filter(|child| !child.is_hide_set()) {
        found.extend(visible(child, format!("{path} {}", child.get_name()).trim_start()));
    }
    found
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;

    use super::*;
    use crate::commands::parse;

    /// Splits a line like a shell does, up to the first redirection.
    fn words(line: &str) -> Vec<String> {
        let word = regex::Regex::new(r#"(?:'[^']*'|"[^"]*"|[^\s'"])+"#).unwrap();
        let quoted = regex::Regex::new(r#"'([^']*)'|"([^"]*)""#).unwrap();
        let words = word.find_iter(line).map(|found| found.as_str());
        let words = words.take_while(|word| !["<", ">", "|"].contains(word));
        words.map(|word| quoted.replace_all(word, "$1$2").into_owned()).collect()
    }

    #[test]
    fn every_visible_command_has_an_example() {
        let (root, examples) = (command(), examples());
        let commands = visible(&root, "");
        let paths: BTreeSet<&str> = commands.iter().map(|(path, _)| path.as_str()).collect();
        let sections: BTreeSet<&str> = examples.keys().copied().collect();
        let unmatched: Vec<_> = paths.symmetric_difference(&sections).collect();
        assert!(unmatched.is_empty(), "update src/commands/help/examples.txt for {unmatched:?}");
        for (path, command) in &commands {
            let help = (*command).clone().render_help().to_string();
            let example = examples[path.as_str()].iter().find(|line| !line.starts_with('#'));
            assert!(help.contains("\nExamples:\n") && help.contains(example.unwrap()), "{help}");
        }
    }

    #[test]
    fn every_example_parses_as_the_command_it_documents() {
        for (path, lines) in examples() {
            for line in lines.into_iter().filter(|line| !line.starts_with('#')) {
                assert!(line.starts_with(&format!("quorate {path}")), "[{path}] has {line}");
                assert!(line.len() <= 98, "help would wrap {line}");
                parse(words(line)).unwrap_or_else(|error| panic!("{line}: {error}"));
            }
        }
    }

    #[test]
    fn every_visible_command_is_in_exactly_one_group() {
        let root = command();
        let commands = root.get_subcommands().filter(|child| !child.is_hide_set());
        let mut names: Vec<&str> = commands.map(Command::get_name).collect();
        let mut grouped = GROUPS.map(|(_, names)| names).concat();
        names.sort_unstable();
        grouped.sort_unstable();
        assert_eq!(grouped, names);
    }

    #[test]
    fn top_level_help_fits_in_a_hundred_columns() {
        let help = command().term_width(100).render_help().to_string();
        assert!(help.lines().all(|line| line.chars().count() <= 100), "{help}");
    }
}
