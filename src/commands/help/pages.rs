//! Generates the reference pages in `docs/reference` and checks that they are current.
//!
//! To rewrite them, run `UPDATE_GOLDENFILES=1 cargo test --lib help::pages`.

use std::collections::BTreeMap;
use std::path::Path;

use clap::{Arg, Command, CommandFactory as _};
use quorate_cli::render::output::OutputArgs;
use quorate_cli::session::exit::EXIT_CODES;
use serde_json::Value;

use super::about::{CLIENT_CONFIG, SERVER_CONFIG};
use super::{env_vars, reference, usage};
use crate::commands::Cli;
use crate::daemon::config::SETTINGS;

const CLI_INTRODUCTION: &str = "\
`quorate help COMMAND` prints the same information in a terminal, with more examples.

- Data goes to standard output. Progress, warnings and errors go to standard error.
- To name a run, use its ID, a unique prefix or suffix of the ID, or `@last`. `@last` is the run
  that you most recently started on the cluster.
- Times are shown in your time zone (`TZ`, or the system zone). JSON, YAML, `-o template`
  and `logs --timestamps` use UTC.
- Workers are shown by name, followed by the ID if several workers share the name.
";

#[track_caller]
fn assert_current(name: &str, title: &str, source: &str, body: &str) {
    let page = format!(
        "# {title}\n\n<!-- Generated from {source}. Do not edit. To update, run\n     \
         UPDATE_GOLDENFILES=1 cargo test --lib help::pages -->\n\n{}\n",
        body.trim()
    );
    let docs = Path::new(env!("CARGO_MANIFEST_DIR")).join("docs/reference");
    if std::env::var_os("UPDATE_GOLDENFILES").is_some() {
        std::fs::create_dir_all(&docs).unwrap();
        std::fs::write(docs.join(name), &page).unwrap();
    }
    let stored = std::fs::read_to_string(docs.join(name)).unwrap_or_default();
    let differs = stored.lines().zip(page.lines()).find(|(old, new)| old != new);
    assert!(stored == page, "{name} is stale; set UPDATE_GOLDENFILES=1: {differs:#?}");
}

/// Escapes the characters that Markdown would interpret outside code spans.
fn prose(text: &str) -> String {
    let escape = |(at, part): (usize, &str)| match at % 2 {
        0 => part.replace('<', "&lt;").replace('*', "\\*"),
        _ => part.to_owned(),
    };
    text.split('`').enumerate().map(escape).collect::<Vec<_>>().join("`")
}

/// Renders a table after a blank line, or nothing if there are no rows.
fn table<const N: usize>(head: [&str; N], rows: impl IntoIterator<Item = [String; N]>) -> String {
    let row = |cells: [String; N]| {
        let cells = cells.map(|cell| prose(&cell).replace('|', "\\|").replace('\n', " "));
        format!("| {} |\n", cells.join(" | "))
    };
    let rows: String = rows.into_iter().map(row).collect();
    if rows.is_empty() {
        return rows;
    }
    format!("\n| {} |\n{}|\n{rows}", head.join(" | "), "|---".repeat(N))
}

fn link(text: &str, heading: &str) -> String {
    format!("[{text}](#{})", heading.to_lowercase().replace(' ', "-").replace('.', ""))
}

fn capitalized(text: &str) -> String {
    let mut chars = text.chars();
    chars.next().map(|first| first.to_uppercase().chain(chars).collect()).unwrap_or_default()
}

fn sentence(text: &str) -> String {
    format!("{}.", text.trim_end_matches('.'))
}

fn about(command: &Command) -> String {
    command.get_about().map(ToString::to_string).unwrap_or_default()
}

/// The argument must come from a built command.
fn argument(arg: &Arg) -> [String; 2] {
    let short = arg.get_short().map(|short| format!("-{short}, ")).unwrap_or_default();
    let help = arg.get_long_help().or_else(|| arg.get_help()).map(ToString::to_string);
    let mut text = sentence(&help.unwrap_or_default());
    if arg.get_action().takes_values() {
        let values = arg.get_possible_values().into_iter().map(|value| match value.get_help() {
            Some(help) => format!("`{}` ({help})", value.get_name()),
            None => format!("`{}`", value.get_name()),
        });
        let values: Vec<String> = values.collect();
        if !values.is_empty() {
            text += &format!(" Values: {}.", values.join(", "));
        }
        for default in arg.get_default_values().iter().filter(|default| !default.is_empty()) {
            text += &format!(" Default: `{}`.", default.display());
        }
    }
    if let Some(variable) = arg.get_env() {
        text += &format!(" Environment: `{}`.", variable.display());
    }
    let aliases = arg.get_visible_aliases().unwrap_or_default();
    let aliases: String = aliases.iter().map(|alias| format!("--{alias}, ")).collect();
    [format!("`{short}{aliases}{arg}`"), text]
}

/// Renders the notes of a command. Preformatted notes keep their layout.
fn notes(command: &Command) -> String {
    match command.get_after_help().map(ToString::to_string) {
        Some(notes) if notes.contains("\n  ") => format!("\n```text\n{}\n```\n", notes.trim_end()),
        Some(notes) => format!("\n{}\n", prose(notes.trim_end())),
        None => String::new(),
    }
}

/// The rows that a page has shown, each with the link to its section.
type Shown<const N: usize> = BTreeMap<[String; N], String>;

/// The fewest repeated rows that are worth a reference to their section.
const FOLDED_MIN: usize = 3;

/// Returns the rows that a section shows, and the first cells of the others by their own section.
fn fold<const N: usize>(
    shown: &mut Shown<N>,
    section: &str,
    rows: impl IntoIterator<Item = [String; N]>,
) -> (Vec<[String; N]>, BTreeMap<String, Vec<String>>) {
    let (mut rows, mut repeated) = (Vec::from_iter(rows), BTreeMap::<_, Vec<_>>::new());
    for row in &rows {
        let owner = shown.entry(row.clone()).or_insert_with(|| section.to_owned());
        repeated.entry(owner.clone()).or_default().push(row[0].clone());
    }
    repeated.retain(|owner, names| owner != section && names.len() >= FOLDED_MIN);
    rows.retain(|row| !repeated.contains_key(&shown[row]));
    (rows, repeated)
}

fn command_section(
    (path, command): (&str, &Command),
    shared: &Command,
    examples: &[&str],
    shown: &mut Shown<2>,
) -> String {
    let level = if path.contains(' ') { "####" } else { "###" };
    let mut out = format!("\n{level} quorate {path}\n\n{}\n", prose(&sentence(&about(command))));
    let aliases: Vec<_> = command.get_visible_aliases().map(|name| format!("`{name}`")).collect();
    if !aliases.is_empty() {
        out += &format!("\nAliases: {}.\n", aliases.join(", "));
    }
    if command.has_subcommands() && command.is_subcommand_required_set() {
        return out + &notes(command);
    }
    let synopsis = command.clone().render_usage().to_string().replace("Usage:", "");
    let synopsis = synopsis.lines().map(|line| format!("`{}`", line.trim()));
    out += &format!("\nUsage: {}", synopsis.collect::<Vec<_>>().join(" or "));
    let is_shared = |arg: &Arg| {
        let same = |other: &Arg| other.get_id() == arg.get_id() && argument(other) == argument(arg);
        shared.get_arguments().any(same)
    };
    let own = command.get_arguments().filter(|arg| !arg.is_global_set() && !arg.is_hide_set());
    let (output, own): (Vec<&Arg>, Vec<&Arg>) =
        own.filter(|arg| arg.get_id() != "help").partition(|arg| is_shared(arg));
    out +=
        if output.is_empty() { ".\n" } else { ", with the [output options](#output-options).\n" };
    let (positional, options): (Vec<&Arg>, Vec<&Arg>) =
        own.iter().partition(|it| it.is_positional());
    let own_link = link(&format!("`{path}`"), &format!("quorate {path}"));
    let (new, repeated) = fold(shown, &own_link, options.into_iter().map(argument));
    let repeated = repeated
        .into_iter()
        .map(|(owner, flags)| [flags.join(", ").replace("`, `", ", "), format!("See {owner}.")]);
    let rows = positional.into_iter().map(argument).chain(new).chain(repeated);
    out += &table(["Argument", "Description"], rows);
    let example = examples.iter().find(|line| !line.starts_with('#')).unwrap();
    out + &notes(command) + &format!("\n```sh\n{example}\n```\n")
}

#[test]
fn cli_reference_is_current() {
    let (mut root, examples) = (Cli::command(), usage::examples());
    root.build();
    let output = Command::new("output").disable_help_flag(true);
    let mut output = <OutputArgs as clap::Args>::augment_args(output);
    output.build();
    let mut page = CLI_INTRODUCTION.to_owned();
    let index = usage::GROUPS.map(|(group, names)| {
        let links = names.iter().map(|name| link(name, &format!("quorate {name}")));
        [link(group, group), links.collect::<Vec<_>>().join(", ")]
    });
    page += &table(["Group", "Commands"], index);
    page += "\n## Global options\n";
    let global = root.get_arguments().filter(|arg| arg.is_global_set());
    page += &table(["Option", "Description"], global.map(argument));
    page += "\n## Output options\n";
    page += &table(["Option", "Description"], output.get_arguments().map(argument));
    page += "\n## Exit codes\n";
    let codes = EXIT_CODES.lines().filter_map(|line| line.trim().split_once("  "));
    page += &table(["Code", "Meaning"], codes.map(|(code, text)| [code.into(), text.into()]));
    let mut shown = Shown::new();
    for (group, names) in usage::GROUPS {
        page += &format!("\n## {group}\n");
        let all = |name: &&str| usage::visible(root.find_subcommand(name).unwrap(), name);
        for (path, command) in names.iter().flat_map(all) {
            page +=
                &command_section((&path, command), &output, &examples[path.as_str()], &mut shown);
        }
    }
    assert_current("cli.md", "CLI reference", "the help text in src/cli", &page);
}

#[test]
fn workflow_reference_is_current() {
    let sections = reference::sections(|title| link(title, title));
    let index: Vec<_> = sections.iter().map(|one| link(&one.title, &one.title)).collect();
    let mut page = format!(
        "{}\n`quorate help file` prints the same information in a terminal.\n\nSections: {}.\n",
        reference::INTRODUCTION,
        index.join(", ")
    );
    let rows = |section: &reference::Section| {
        Vec::from_iter(section.keys.iter().map(|key| {
            let default = key.default.as_ref().map(|default| format!(" Default: `{default}`."));
            let default = default.or_else(|| key.is_required.then(|| " Required.".to_owned()));
            let kind = if key.kind.is_empty() { "any" } else { &key.kind };
            let text = format!("{}{}", key.description, default.unwrap_or_default());
            [format!("`{}`", key.name), kind.to_owned(), text]
        }))
    };
    // Workflows, hooks and `defaults` repeat many keys of a task.
    let task = sections.iter().find(|it| it.title == "task").unwrap();
    let mut shown = Shown::from_iter(rows(task).into_iter().map(|it| (it, link("task", "task"))));
    for section in &sections {
        page += &format!("\n## {}\n", capitalized(&section.title));
        if !section.description.is_empty() {
            page += &format!("\n{}\n", prose(&section.description));
        }
        let (new, repeated) =
            fold(&mut shown, &link(&section.title, &section.title), rows(section));
        page += &table(["Key", "Type", "Description"], new);
        for (owner, keys) in repeated {
            page += &format!("\nAlso these keys of {owner}: {}.\n", keys.join(", "));
        }
    }
    assert_current("workflow-reference.md", "Workflow reference", "the JSON Schema", &page);
}

#[test]
fn configuration_reference_is_current() {
    let settings = SETTINGS.iter().map(|setting| {
        let default = match setting.default {
            Some(_) => format!("`{}`", setting.sample_value()),
            None => setting.unset.unwrap_or("unset").to_owned(),
        };
        let (key, variable) = (format!("`{}`", setting.key), format!("`{}`", setting.variable()));
        [key, format!("`--{}`", setting.flag_name()), variable, default, setting.description()]
    });
    let variables = |rows: &[(&str, &str)]| {
        let rows = rows.iter().map(|(name, about)| [format!("`{name}`"), (*about).to_owned()]);
        table(["Variable", "Description"], rows)
    };
    let page = [
        "`quorate help config` and `quorate help env` print the same information in a terminal.\n",
        &format!("\n## Server\n\n{SERVER_CONFIG}"),
        &table(["Key", "Flag", "Variable", "Default", "Description"], settings),
        "\nThese variables have no key in the file:\n",
        &variables(&env_vars::SERVER),
        "\nThe CLI reference lists all flags of [`quorate server`](cli.md#quorate-server) and\n\
         [`quorate worker`](cli.md#quorate-worker).\n",
        &format!("\n## Client\n\n{CLIENT_CONFIG}"),
        &variables(&env_vars::CLIENT),
        "\n## Task environment\n\nQuorate sets these variables for every task.\n",
        &variables(&env_vars::TASK),
    ];
    let source = "src/daemon/config/settings.rs and the help text in src/cli";
    assert_current("configuration.md", "Configuration", source, &page.concat());
}

#[test]
fn api_reference_is_current() {
    let api: Value = serde_json::from_str(include_str!("../../../api/openapi.json")).unwrap();
    let mut groups = BTreeMap::<&str, Vec<[String; 3]>>::new();
    let mut routes: Vec<_> = quorate_api::ROUTES.iter().collect();
    routes.sort_by_key(|route| (route.path, route.method));
    for route in routes {
        let path = route.path.replace("{*", "{");
        let tag = api["paths"][&path][route.method]["tags"][0].as_str();
        let group = groups.entry(tag.expect("api/openapi.json is current")).or_default();
        let role = route.role.map_or_else(|| "none".to_owned(), |role| role.to_string());
        let name = format!("`{} {path}`", route.method.to_uppercase());
        group.push([name, role, route.summary.to_owned()]);
    }
    let index: Vec<_> = groups.keys().map(|tag| link(tag, tag)).collect();
    let mut page = format!(
        "{}\n\nRole is the lowest role that may call a route. In ascending order, the roles are \
         `viewer`,\n`operator`, `author` and `admin`. A route with the role `none` needs no token. \
         For parameters\nand schemas, see [`api/openapi.json`](../../api/openapi.json), which \
         every server also serves\nat `/v1/openapi.json`.\n\nSections: {}.\n",
        api["info"]["description"].as_str().unwrap(),
        index.join(", ")
    );
    for (tag, rows) in groups {
        page += &format!("\n## {}\n", capitalized(tag));
        page += &table(["Route", "Role", "Summary"], rows);
    }
    assert_current("api-reference.md", "REST API reference", "api/openapi.json", &page);
}
