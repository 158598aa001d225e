//! The parts that cron and dkron share: a workflow with one command.

use std::collections::BTreeSet;

use quorate_expression::Zone;

use crate::output::{Draft, Notes, Output, shell_quote};
use crate::report::NeedKind;
use crate::yaml::{Map, Yaml, literal};
use crate::{names, password};

/// A workflow under construction.
#[derive(Debug)]
pub(crate) struct Job<'o> {
    pub(crate) output: &'o mut Output,
    /// The new name.
    pub(crate) name: String,
    /// Where the job is defined, for the report.
    pub(crate) source: String,
    pub(crate) notes: Notes,
    env: Map,
    secrets: BTreeSet<String>,
    /// Script lines for the variables that `env` refuses.
    exports: String,
}

impl<'o> Job<'o> {
    /// `name` must be claimed already.
    pub(crate) fn new(output: &'o mut Output, name: String, source: String) -> Self {
        let (notes, env, secrets, exports) = Default::default();
        Self { output, name, source, notes, env, secrets, exports }
    }

    /// Returns the secret that replaces a password, and asks the user for it.
    pub(crate) fn secret(&mut self, wanted: &str, password: &str, what: &str) -> String {
        let name = self.output.secrets.name(wanted, password);
        self.notes.need(NeedKind::Secret, &name, format!("{what} in {}", self.source));
        name
    }

    /// A template for the value of a variable or a header, without its passwords.
    pub(crate) fn template(&mut self, key: &str, value: &str) -> String {
        if password::is_sensitive(key) && !value.is_empty() {
            return password::reference(&self.secret(key, value, &format!("the value of {key}")));
        }
        let (wanted, what) =
            (format!("{}_{key}_PASSWORD", self.stem()), format!("the password of {key}"));
        password::hide_in_template(value, &mut |found| self.secret(&wanted, found, &what))
    }

    /// The workflow's name, short enough to start the name of a secret.
    fn stem(&self) -> String {
        self.name.chars().take(40).collect()
    }

    /// Sets an environment variable to a literal value.
    pub(crate) fn variable(&mut self, key: &str, value: &str) {
        if quorate_spec::check_variable(key).is_ok() {
            let template = self.template(key, value);
            // Tells `validate` that the dollar sign is meant.
            let is_plain = !template.contains("${{");
            self.env
                .set(key, if is_plain { template.replace('$', "${{ '$' }}") } else { template });
        } else if quorate_spec::check_variable(&format!("_{key}")).is_ok()
            && key.starts_with(|c: char| c.is_ascii_alphabetic())
        {
            self.exports.push_str(&format!("export {key}={}\n", shell_quote(value)));
        } else {
            let reason =
                format!("the variable {key:?} was left out, because its name is not valid");
            self.notes.changed(None, reason);
        }
    }

    /// Adds `shell`, `env`, `secrets` and `run` to a task.
    pub(crate) fn script(&mut self, task: &mut Map, shell: &str, script: &str) {
        let script = format!("{}{script}", self.exports);
        let wanted = format!("{}_PASSWORD", self.stem());
        let script = password::hide_in_shell(&script, &mut |found| {
            let name = self.secret(&wanted, found, "a password of the command");
            self.secrets.insert(name.clone());
            self.notes.changed(None, password::REPLACED);
            name
        });
        // A path, unlike `sh`, runs the shell without `-e` and `-u`.
        task.set("shell", literal(shell));
        task.set_nonempty("env", std::mem::take(&mut self.env));
        task.set_nonempty("secrets", self.secrets.iter().collect::<Vec<_>>());
        task.set("run", literal(&script));
    }

    /// Adds `user` to a task.
    pub(crate) fn user(&mut self, task: &mut Map, user: &str) {
        task.set("user", user);
        self.notes.need(NeedKind::User, user, "start the workers with --task-user");
    }

    /// The value of `alerts` that replaces mail to `address`.
    pub(crate) fn mail(&mut self, address: &str) -> Yaml {
        let channel = names::workflow(&format!("mail-{address}"));
        let purpose = format!("email to {address}");
        self.output
            .settings
            .entry(String::new())
            .or_default()
            .stand_ins
            .insert(channel.clone(), purpose.clone());
        let purpose = format!("{purpose}; it only logs until you edit quorate.project.yaml");
        self.notes.need(NeedKind::Channel, &channel, purpose);
        vec![Map::new().with("when", "failure").with("to", channel)].into()
    }

    /// Adds a paused schedule to a workflow, unless Quorate would refuse it. `zone` is `None` if
    /// the old scheduler used the unknown zone of its machine.
    pub(crate) fn schedule(&mut self, document: &mut Map, mut schedule: Map, zone: Option<&str>) {
        let depends_on_zone = match schedule.get("cron") {
            Some(Yaml::Text(pattern)) => !pattern.ends_with(" * * * *"),
            Some(_) | None => false,
        };
        match zone {
            Some(zone) if Zone::named(zone).is_some() => document.set("timezone", zone),
            Some(zone) => {
                self.notes.needs_work(None, format!("unknown time zone {zone:?}; set `timezone`"));
            }
            None if depends_on_zone => self.notes.changed(
                None,
                "the schedule used the time zone of its machine, and now uses UTC; pass --timezone",
            ),
            None => {}
        }
        schedule.set("paused", true);
        let trial = Map::new().with("schedule", schedule.clone()).with("run", "true");
        let found = quorate_spec::parse(&trial.to_document(), Some("trial")).err();
        match found.into_iter().flatten().find(quorate_spec::Diagnostic::is_fatal) {
            None => document.set("schedule", schedule),
            Some(error) => {
                self.notes
                    .needs_work(None, format!("the schedule was left out: {}", error.message));
            }
        }
    }

    /// Gives a command the time zone of its old machine, which `machine` names if it is known. The
    /// zone of a schedule does not reach the command in cron or dkron. Call this after
    /// [`Self::schedule`] and the command's own variables.
    pub(crate) fn keep_zone(&mut self, document: &mut Map, machine: Option<&str>) {
        if self.env.get("TZ").is_some() {
            return;
        }
        match (machine.filter(|zone| Zone::named(zone).is_some()), document.get("timezone")) {
            (None, _) => document.set("share_timezone", false),
            (Some(zone), None) => document.set("timezone", zone),
            (Some(zone), Some(own)) if *own != zone.into() => self.env.set("TZ", zone),
            (Some(_), Some(_)) => {}
        }
    }

    /// Adds the finished workflow to the output.
    pub(crate) fn finish(self, original: &str, document: Map) {
        let Self { output, name, source, notes, .. } = self;
        let original = original.to_owned();
        output.drafts.push(Draft { source, original, name, document, notes, ..Draft::default() });
    }
}

/// A script that gives `command` a text as its standard input.
pub(crate) fn with_input(command: &str, input: &str) -> String {
    let words = match input.strip_suffix('\n') {
        Some(lines) => {
            let lines: Vec<String> = lines.split('\n').map(shell_quote).collect();
            format!("'%s\\n' {}", lines.join(" "))
        }
        None => format!("%s {}", shell_quote(input)),
    };
    format!("printf {words} | (\n  {command}\n)")
}

/// Replaces each item of a cron field whose step exceeds its range with the start of that range.
/// Other crons accept `*/90` as a minute, and fire at minute 0.
pub(crate) fn without_long_steps(field: &str, low: u32, high: u32) -> String {
    let first_only = |item: &str| {
        let (range, step) = item.split_once('/')?;
        let (from, to) = match range.split_once('-') {
            Some((from, to)) => (from.parse().ok()?, to.parse().ok()?),
            None if range == "*" => (low, high),
            None => return None,
        };
        (step.parse::<u32>().ok()? > to.checked_sub(from)?).then(|| from.to_string())
    };
    let items = field.split(',').map(|item| first_only(item).unwrap_or_else(|| item.to_owned()));
    items.collect::<Vec<_>>().join(",")
}

/// The program or script that a command is about, as written. It skips preparations such as `cd`,
/// and wrappers such as `nice` and `python`.
pub(crate) fn main_program(command: &str) -> Option<&str> {
    const PREPARATIONS: [&str; 14] = [
        "cd", "source", ".", "[", "[[", "test", "export", "sleep", "umask", "set", "if", "command",
        "printf", "exit",
    ];
    const WRAPPERS: [&str; 22] = [
        "then",
        "do",
        "exec",
        "nice",
        "ionice",
        "flock",
        "env",
        "sudo",
        "nohup",
        "timeout",
        "time",
        "chronic",
        "run-parts",
        "sh",
        "bash",
        "python",
        "php",
        "perl",
        "ruby",
        "node",
        "java",
        "bundle",
    ];
    command.split(['&', '|', ';', '\n']).find_map(|part| {
        let words = part.split_whitespace().take_while(|word| !word.contains(['<', '>']));
        let words = words.map(|word| word.trim_matches(['"', '\'', '(', ')', '{', '}', '!']));
        let mut words = words.filter(|word| !word.is_empty()).peekable();
        words.peek().filter(|first| !PREPARATIONS.contains(first))?;
        words.find(|word| {
            let file = word.rsplit('/').next().unwrap_or(word);
            let is_wrapper =
                WRAPPERS.contains(&file.trim_end_matches(|c| "0123456789.".contains(c)));
            let is_argument =
                word.starts_with('-') || word.contains('=') || file.ends_with(".lock");
            !is_wrapper && !is_argument && !file.starts_with(|c: char| c.is_ascii_digit())
        })
    })
}
