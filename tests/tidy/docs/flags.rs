//! Checks the flags in the docs against the CLI reference, which is generated from the parser.

use std::collections::{BTreeMap, BTreeSet};

use super::{assert_none, page, pages, prose};

const REFERENCE: &str = "docs/reference/cli.md";

/// Flags of other programs that the docs mention without the program.
const FOREIGN: &[&str] = &[
    "--files",
    "--init",
    "--jars",
    "--keytab",
    "--no-default-features",
    "--principal",
    "--py-files",
    "--supervise",
];

/// The flags of each command, by a name such as `quorate token create`.
struct Commands(BTreeMap<String, BTreeSet<String>>);

/// The flag in a word such as `--limit=5` or `-vv`.
fn flag(word: &str) -> Option<&str> {
    let name = word.split(['=', ',', '.', '[']).next()?;
    if !name.trim_start_matches('-').starts_with(|c: char| c.is_ascii_alphabetic()) {
        return None;
    }
    if name.starts_with("--") { Some(name) } else { name.starts_with('-').then(|| &name[..2]) }
}

fn spans(text: &str) -> impl Iterator<Item = &str> {
    text.split('`').skip(1).step_by(2)
}

/// The flags in the first column of a section's table.
fn listed_flags(section: &str) -> impl Iterator<Item = String> {
    let cells = section.lines().filter_map(|line| line.strip_prefix("| `")?.split('`').next());
    cells.flat_map(str::split_whitespace).filter_map(flag).map(str::to_owned)
}

/// Splits shell text into the words of its simple commands, without comments and quoted text.
fn simple_commands(script: &str) -> Vec<Vec<String>> {
    let mut commands = Vec::new();
    for line in script.replace("\\\n", " ").lines() {
        let mut quote = None;
        let is_unquoted = |&c: &char| {
            if quote == Some(c) {
                quote = None;
            } else if quote.is_none() && "'\"".contains(c) {
                quote = Some(c);
            }
            quote.is_none()
        };
        let text: String = line.chars().filter(is_unquoted).take_while(|&c| c != '#').collect();
        for command in text.split(['|', ';', '&', '(', ')']) {
            commands.push(command.split_whitespace().map(str::to_owned).collect());
        }
    }
    commands
}

impl Commands {
    fn read() -> Self {
        let reference = page(REFERENCE).text;
        let sections = reference.split("\n##");
        let sections: BTreeMap<&str, &str> =
            sections.filter_map(|it| it.trim_start_matches(['#', ' ']).split_once('\n')).collect();
        let mut global: BTreeSet<String> = listed_flags(sections["Global options"]).collect();
        global.extend(["-h", "--help"].map(str::to_owned));
        let mut commands = BTreeMap::new();
        for (name, section) in sections.iter().filter(|(name, _)| name.starts_with("quorate ")) {
            let mut flags: BTreeSet<_> = listed_flags(section).chain(global.clone()).collect();
            if section.contains("(#output-options)") {
                flags.extend(listed_flags(sections["Output options"]));
            }
            commands.insert((*name).to_owned(), flags);
        }
        global.insert("--version".to_owned());
        commands.insert("quorate".to_owned(), global);
        Self(commands)
    }

    fn is_command(&self, words: &str) -> bool {
        self.0.contains_key(&format!("quorate {words}"))
    }

    /// Returns the command that the arguments of `quorate` select.
    fn select(&self, arguments: &[String]) -> String {
        arguments.iter().fold("quorate".to_owned(), |command, word| {
            // `at` runs another command.
            let parent = if command == "quorate at" { "quorate" } else { &command };
            let longer = format!("{parent} {word}");
            if self.0.contains_key(&longer) { longer } else { command }
        })
    }

    fn check_script(&self, script: &str, problems: &mut Vec<String>) {
        for words in simple_commands(script) {
            // After another program's name, `quorate` is more often a user, a unit or an image.
            let is_program = |&at: &usize| {
                let has_command = words.get(at + 1).is_some_and(|next| self.is_command(next));
                words[at] == "quorate" && (at == 0 || has_command)
            };
            let Some(start) = (0..words.len()).find(is_program) else { continue };
            let command = self.select(&words[start + 1..]);
            let flags = words[start..].iter().filter_map(|word| flag(word));
            let unknown = flags.filter(|flag| !self.0[&command].contains(*flag));
            problems.extend(unknown.map(|flag| format!("`{command}` has no {flag}")));
        }
    }

    /// Checks the command lines in shell blocks and code spans. A span may leave out `quorate`.
    fn check_command_lines(&self, markdown: &str) -> Vec<String> {
        let mut problems = Vec::new();
        for block in markdown.split("```").skip(1).step_by(2) {
            self.check_script(block.strip_prefix("sh\n").unwrap_or_default(), &mut problems);
        }
        for span in spans(&prose(markdown)) {
            let is_short = span.split_whitespace().next().is_some_and(|it| self.is_command(it));
            let program = if is_short { "quorate " } else { "" };
            self.check_script(&format!("{program}{}", span.replace('\n', " ")), &mut problems);
        }
        problems
    }

    /// Checks the flags that stand alone in prose. Such a flag must belong to a command that its
    /// paragraph names, or to the server or worker. If no command is named, any command will do.
    fn check_lone_flags(&self, markdown: &str) -> Vec<String> {
        let mut problems = Vec::new();
        let text = prose(markdown).replace("\n|", "\n\n").replace("\n- ", "\n\n");
        for paragraph in text.split("\n\n") {
            let first_words = spans(paragraph)
                .filter_map(|span| span.split_whitespace().find(|word| *word != "quorate"));
            let first_words: Vec<&str> = first_words.collect();
            let named: Vec<&str> =
                first_words.iter().copied().filter(|word| self.is_command(word)).collect();
            let is_meant = |command: &str| {
                let top = command.split(' ').nth(1).unwrap_or_default();
                let is_daemon = ["quorate server", "quorate worker"].contains(&command);
                named.is_empty() || named.contains(&top) || is_daemon
            };
            for flag in first_words.iter().filter_map(|word| flag(word)) {
                let exists = self.0.iter().any(|(name, own)| own.contains(flag) && is_meant(name));
                if flag.starts_with("--") && !exists && !FOREIGN.contains(&flag) {
                    problems.push(format!("name the command that has {flag}; found {named:?}"));
                }
            }
        }
        problems
    }
}

#[test]
fn a_flag_of_another_command_is_reported() {
    let markdown = "`fmt --wait` and `quorate at 7 ls -q`.\n\n\
                    ```sh\nquorate --token x token create 'a --b' \\\n --role admin --keep # --c\n\
                    echo $(quorate demo -q) | jq --raw-output\n```\n\n\
                    `fmt` takes `--check` and `--keep`.\n\n`--keep` or `--nonsense`.";
    let commands = Commands::read();
    assert_eq!(
        commands.check_command_lines(markdown),
        [
            "`quorate token create` has no --keep",
            "`quorate demo` has no -q",
            "`quorate fmt` has no --wait"
        ]
    );
    assert_eq!(
        commands.check_lone_flags(markdown),
        [
            "name the command that has --keep; found [\"fmt\"]",
            "name the command that has --nonsense; found []"
        ]
    );
}

#[test]
fn every_documented_flag_exists_on_its_command() {
    let commands = Commands::read();
    // Pages for contributors also describe the flags of scripts.
    let is_for_users =
        |path: &str| path.starts_with("docs/") && !path.starts_with("docs/internals/");
    let mut broken = Vec::new();
    for page in pages() {
        let mut problems = commands.check_command_lines(&page.text);
        if is_for_users(&page.path) && page.path != REFERENCE {
            problems.extend(commands.check_lone_flags(&page.text));
        }
        broken.extend(problems.iter().map(|problem| format!("{}: {problem}", page.path)));
    }
    assert_none(broken);
}
