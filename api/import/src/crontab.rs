//! Converts a crontab of Vixie cron or cronie. Each job becomes a workflow.

use std::collections::BTreeMap;

use crate::job::{self, Job};
use crate::output::Output;
use crate::report::NeedKind;
use crate::yaml::{self, Map, Yaml};
use crate::{CrontabForm, Options, names, password};

/// cron's own limit. Every job gets a copy of the variables.
const VARIABLES_MAX: usize = 1000;

/// Variables that configure cron rather than the command.
const SETTINGS: [&str; 8] = [
    "MAILTO",
    "MAILFROM",
    "CRON_TZ",
    "RANDOM_DELAY",
    "CONTENT_TYPE",
    "CONTENT_TRANSFER_ENCODING",
    "LOGNAME",
    "USER",
];

/// Accounts whose names are not also programs.
const USERS: [&str; 14] = [
    "root", "www-data", "nobody", "postgres", "daemon", "ubuntu", "ec2-user", "www", "apache",
    "deploy", "admin", "app", "pi", "vagrant",
];

const PROGRAMS: &str = ". [ aws bash bundle cat cd certbot chmod chown chronic command cp curl date \
    docker echo env exec export find flock git if ionice java kubectl logger logrotate mail make \
    mkdir mv mysqldump nice node nohup npm perl pg_dump php psql python python2 python3 rclone rm \
    rsync ruby run-parts service sh sleep source ssh su sudo systemctl tar test time timeout touch \
    umask wget";

/// A line that is neither empty nor a comment.
#[derive(Debug, PartialEq, Eq)]
enum Line<'t> {
    Variable(&'t str, &'t str),
    /// The five time fields or one `@word`, and the rest of the line.
    Job(Vec<&'t str>, &'t str),
    Invalid,
}

fn split_word(text: &str) -> (&str, &str) {
    let (word, rest) = text.split_once([' ', '\t']).unwrap_or((text, ""));
    (word, rest.trim_start_matches([' ', '\t']))
}

fn parse(line: &str) -> Option<Line<'_>> {
    let line = line.trim_start();
    if line.is_empty() || line.starts_with('#') {
        return None;
    }
    Some(variable(line).or_else(|| entry(line)).unwrap_or(Line::Invalid))
}

fn variable(line: &str) -> Option<Line<'_>> {
    fn unquoted(text: &str) -> Option<&str> {
        let Some(quote) = text.chars().next().filter(|c| matches!(c, '"' | '\'')) else {
            return Some(text);
        };
        text[1..].strip_suffix(quote).filter(|inner| !inner.contains(quote))
    }
    let (name, value) = line.split_once('=')?;
    let name = unquoted(name.trim_end()).filter(|name| !name.contains([' ', '\t']))?;
    (!name.is_empty()).then_some(Line::Variable(name, unquoted(value.trim())?))
}

fn entry(line: &str) -> Option<Line<'_>> {
    // A leading `-` only turns off cron's log line.
    let mut rest = line.strip_prefix('-').unwrap_or(line);
    let count = if rest.starts_with('@') { 1 } else { 5 };
    let mut fields = Vec::new();
    for index in 0..count {
        let field;
        (field, rest) = split_word(rest);
        if count == 5 && !is_time_field(field, index) {
            return None;
        }
        fields.push(field);
    }
    const WORDS: [&str; 8] = [
        "@reboot",
        "@yearly",
        "@annually",
        "@monthly",
        "@weekly",
        "@daily",
        "@midnight",
        "@hourly",
    ];
    let is_known = count == 5 || WORDS.contains(&fields[0]);
    (is_known && !rest.trim().is_empty() && !rest.starts_with('*'))
        .then_some(Line::Job(fields, rest))
}

/// Whether a word looks like the time field at `index`. If a field is missing, a word of the command
/// takes its place, and must not pass.
fn is_time_field(word: &str, index: usize) -> bool {
    const NAMES: &str =
        "jan feb mar apr may jun jul aug sep oct nov dec sun mon tue wed thu fri sat";
    let is_name = |letters: &str| {
        let start = letters.get(..3).unwrap_or_default();
        letters.is_empty()
            || index >= 2 && ["L", "W", "LW"].contains(&letters)
            || index >= 3 && NAMES.split(' ').any(|name| name.eq_ignore_ascii_case(start))
    };
    word.starts_with(|c| !matches!(c, '/' | '-'))
        && word.split(|c: char| c.is_ascii_digit() || "*,/~-?#".contains(c)).all(is_name)
}

/// Whether the text has a job, and mostly consists of jobs and variables.
pub(crate) fn detect(text: &str) -> bool {
    let (mut jobs, mut valid, mut invalid) = (0, 0, 0);
    for line in text.lines().filter_map(parse) {
        jobs += usize::from(matches!(line, Line::Job(..)));
        *(if line == Line::Invalid { &mut invalid } else { &mut valid }) += 1;
    }
    jobs > 0 && valid >= invalid
}

fn is_user_name(word: &str) -> bool {
    word.starts_with(|c: char| c.is_ascii_alphabetic() || c == '_')
        && word.chars().all(|c| c.is_ascii_alphanumeric() || "_-.@$".contains(c))
}

/// Decides whether the jobs have a user column. `Err` holds a guess. cron itself knows only from
/// the location of the file.
fn form_of(path: &str, text: &str) -> Result<CrontabForm, CrontabForm> {
    let folder = path.rsplit('/').nth(1).unwrap_or_default();
    let jobs = text.lines().filter_map(parse).filter_map(|line| match line {
        Line::Job(_, rest) => Some((split_word(rest).0, split_word(split_word(rest).1).0)),
        Line::Variable(..) | Line::Invalid => None,
    });
    let jobs: Vec<(&str, &str)> = jobs.collect();
    let is_program = |word: &str| PROGRAMS.split_whitespace().any(|known| known == word);
    let is_command = |&(first, second): &(&str, &str)| {
        let is_argument = second.starts_with(['-', '>', '<', '&', '|', ';']) && second != "-n";
        !is_user_name(first) || is_program(first) || second.is_empty() || is_argument
    };
    let has_user = |(first, second): &(&str, &str)| USERS.contains(first) && !second.is_empty();
    let is_path = |word: &str| word.contains("bin/") || word.ends_with(".sh");
    if folder == "crontabs" || path.contains("spool/cron/") {
        Ok(CrontabForm::User)
    } else if folder == "cron.d" || jobs.iter().any(has_user) {
        Ok(CrontabForm::System)
    } else if jobs.iter().any(is_command) {
        Ok(CrontabForm::User)
    } else if path.ends_with("etc/crontab") {
        Ok(CrontabForm::System)
    } else if jobs.iter().all(|(_, second)| is_program(second) || is_path(second)) {
        Err(CrontabForm::System)
    } else {
        Err(CrontabForm::User)
    }
}

/// The state of a file at one line.
#[derive(Debug)]
struct Table<'t> {
    path: &'t str,
    options: &'t Options,
    form: Result<CrontabForm, CrontabForm>,
    variables: BTreeMap<&'t str, &'t str>,
    /// The comment lines directly above.
    comments: Vec<&'t str>,
}

/// Converts all jobs of a file.
pub(crate) fn convert(path: &str, text: &str, options: &Options, output: &mut Output) {
    let form = options.crontab.map_or_else(|| form_of(path, text), Ok);
    let mut table = Table { path, options, form, variables: BTreeMap::new(), comments: Vec::new() };
    for (index, line) in text.lines().enumerate() {
        let source = format!("{path}:{}", index + 1);
        if let Some(comment) = line.trim().strip_prefix('#') {
            table.comments.push(comment.trim_matches(['#', ' ', '\t']));
            continue;
        }
        match parse(line) {
            None => {}
            Some(Line::Variable(..)) if table.variables.len() >= VARIABLES_MAX => {
                let reason = format!("more than {VARIABLES_MAX} variables; the rest was not read");
                return output.problem(&source, reason);
            }
            Some(Line::Variable(name, value)) => _ = table.variables.insert(name, value),
            Some(Line::Job(fields, rest)) => table.job(source, &fields, rest, output),
            // The line is not quoted, because it may hold a password.
            Some(Line::Invalid) => output.problem(
                &source,
                "this line is neither NAME=VALUE nor five time fields and a command",
            ),
        }
        table.comments.clear();
    }
}

impl Table<'_> {
    fn job(&self, source: String, fields: &[&str], rest: &str, output: &mut Output) {
        let (user, rest) = match self.form.unwrap_or_else(|guess| guess) {
            CrontabForm::System => (Some(split_word(rest).0), split_word(rest).1),
            CrontabForm::User => (None, rest),
        };
        let mails_only_failures = split_word(rest).0 == "-n";
        let rest = if mails_only_failures { split_word(rest).1 } else { rest };
        let (command, input) = split_input(rest);
        let public = password::hide_in_shell(&command, &mut |_| "PASSWORD".to_owned());
        let program = job::main_program(&public);
        let name = output.workflows.claim(&workflow_name(self.path, program));
        let mut job = Job::new(output, name.clone(), source);
        let mut document = Map::new().with("name", &name);
        document.set_nonempty("description", self.description());
        self.schedule(&mut job, &mut document, fields);
        // cron starts a job although its last run has not ended.
        document.set("concurrency", yaml::overlapping());
        match self.variables.get("MAILTO") {
            None => {}
            Some(&"") => document.set("alerts", Yaml::List(Vec::new())),
            Some(address) => {
                document.set("alerts", job.mail(address));
                if !mails_only_failures {
                    let reason = "cron mailed all output to MAILTO; now a failure raises an alert, \
                        and the output is in the task's log";
                    job.notes.changed(None, reason);
                }
            }
        }
        if let Err(guess) = self.form {
            let (kind, other) = match guess {
                CrontabForm::System => ("a user", "user"),
                CrontabForm::User => ("a program", "system"),
            };
            let reason = format!(
                "the word after the schedule was read as {kind}; if that is wrong, import the file \
                 with --crontab {other}"
            );
            job.notes.needs_work(None, reason);
        }
        if command.trim().is_empty() || user.is_some_and(|user| !is_user_name(user)) {
            let reason = "the job needs a user and a command after its schedule; for a file \
                without a user column, pass --crontab user";
            document.set("run", job.notes.unconverted("main", reason));
        } else {
            user.into_iter().for_each(|user| job.user(&mut document, user));
            if let Some(program) = program.filter(|program| program.starts_with('/')) {
                job.notes.need(NeedKind::Program, program, "");
            }
            // cron neither repeats an interrupted job nor waits for a person.
            document.set("on_lost", "fail");
            self.script(&mut job, &mut document, &command, input.as_deref());
        }
        job.finish(&name, document);
    }

    fn script(&self, job: &mut Job<'_>, document: &mut Map, command: &str, input: Option<&str>) {
        let purpose = "the commands expect its files; with several workers, add `runs_on`";
        job.notes.need(NeedKind::Worker, &format!("the machine of {}", self.path), purpose);
        for (name, value) in self.variables.iter().filter(|(name, _)| !SETTINGS.contains(name)) {
            job.variable(name, value);
            if value.contains('$') && !password::is_sensitive(name) {
                job.notes.note(None, format!("as in cron, the `$` in {name} is not expanded"));
            }
        }
        if command.trim_end().ends_with('&') && !command.trim_end().ends_with("\\&") {
            let reason = "the command runs in the background, where it would be killed after 5 s; \
                          remove the final `&`";
            job.notes.needs_work(None, reason);
        }
        if input.is_some() {
            job.notes.note(None, "as in cron, the text after the first `%` is standard input");
        }
        let command =
            input.map_or_else(|| command.to_owned(), |text| job::with_input(command, text));
        // Spaces at the end matter only after a backslash.
        let command = Some(command.trim_end()).filter(|c| !c.ends_with('\\')).unwrap_or(&command);
        let shell = self.variables.get("SHELL").filter(|shell| !shell.is_empty());
        let script = format!("cd \"$HOME\" || exit\n{command}\n");
        job.keep_zone(document, self.options.timezone.as_deref());
        job.script(document, shell.unwrap_or(&"/bin/sh"), &script);
    }

    /// The comment above a job, unless it is a legend or a job that is turned off.
    fn description(&self) -> Option<String> {
        let is_prose = |line: &&str| {
            matches!(parse(line), None | Some(Line::Invalid))
                && !line.contains(['|', '*'])
                && !line.contains(" dom ")
                && password::find(line).is_empty()
                && !line.split([' ', ':']).any(password::is_sensitive)
        };
        let text = self.comments.join(" ");
        let is_short = self.comments.len() <= 3 && text.len() <= 300;
        (is_short && self.comments.iter().all(is_prose)).then(|| text.trim().to_owned())
    }

    fn schedule(&self, job: &mut Job<'_>, document: &mut Map, fields: &[&str]) {
        let mut schedule = match fields {
            ["@reboot"] => {
                let reason = "@reboot has no equivalent, so the workflow has no schedule; submit \
                    it from a systemd unit";
                return job.notes.needs_work(None, reason);
            }
            ["@hourly"] => Map::new().with("cron", "0 * * * *"),
            [word] => Map::new().with("cron", *word),
            _ => pattern(job, fields),
        };
        match self.variables.get("RANDOM_DELAY").map(|minutes| minutes.parse::<u64>()) {
            None | Some(Ok(0)) => {}
            Some(Ok(minutes @ ..=1440)) => schedule.set("jitter", yaml::duration(minutes * 60)),
            Some(_) => job.notes.note(None, "as in cron, the invalid RANDOM_DELAY is ignored"),
        }
        let zone = self.variables.get("CRON_TZ").copied().filter(|zone| !zone.is_empty());
        job.schedule(document, schedule, zone.or(self.options.timezone.as_deref()));
    }
}

/// Rewrites the forms that cron accepts and Quorate does not.
fn pattern(job: &mut Job<'_>, fields: &[&str]) -> Map {
    const RANGES: [(u32, u32); 5] = [(0, 59), (0, 23), (1, 31), (1, 12), (0, 7)];
    let seed = job.name.bytes().fold(0_u32, |sum, b| sum.wrapping_mul(31).wrapping_add(b.into()));
    let mut new = Vec::new();
    for (index, (field, (low, high))) in fields.iter().zip(RANGES).enumerate() {
        let items = field.split(',').map(|item| {
            let item = if index >= 3 { short_names(item) } else { item.to_owned() };
            let (from, to) = item.split_once('-').unwrap_or_default();
            let is_sunday = |day: &str| day == "0" || day.eq_ignore_ascii_case("sun");
            if index == 4 && is_sunday(to) && !is_sunday(from) {
                return format!("{from}-7");
            }
            random(&item, low, high, seed).unwrap_or(item)
        });
        new.push(job::without_long_steps(&items.collect::<Vec<_>>().join(","), low, high));
    }
    if fields.iter().any(|field| field.contains('~')) {
        job.notes.note(None, "a fixed value replaces the random one that cron picked for `~`");
    }
    let has_both_days = fields[2] != "*" && fields[4] != "*";
    let has_star = |day: &str, weekday: &str| day.starts_with('*') || weekday.starts_with('*');
    if has_both_days && has_star(fields[2], fields[4]) && !has_star(&new[2], &new[4]) {
        new[4].insert(0, '+');
    }
    let mut schedule = Map::new().with("cron", new.join(" "));
    schedule.set_nonempty("dialect", has_both_days.then_some("vixie"));
    schedule
}

/// Debian's cron reads only the first three letters of a name.
fn short_names(item: &str) -> String {
    let mut letters = 0;
    let is_kept = |c: &char| {
        letters = if c.is_ascii_alphabetic() { letters + 1 } else { 0 };
        letters <= 3
    };
    item.chars().filter(is_kept).collect()
}

/// Picks a value for cronie's `FROM~TO`.
fn random(item: &str, low: u32, high: u32, seed: u32) -> Option<String> {
    let bound =
        |text: &str, default| if text.is_empty() { Some(default) } else { text.parse().ok() };
    let (from, to) = item.split_once('~')?;
    let (from, to): (u32, u32) = (bound(from, low)?, bound(to, high)?);
    Some((from + seed % to.checked_sub(from)?.checked_add(1)?).to_string())
}

/// Splits a command at its first unescaped `%`. Later ones are the line ends of its input.
fn split_input(text: &str) -> (String, Option<String>) {
    let (mut lines, mut line, mut chars) = (Vec::new(), String::new(), text.chars().peekable());
    while let Some(c) = chars.next() {
        match c {
            '\\' if chars.next_if_eq(&'%').is_some() => line.push('%'),
            // In the command, but not in the input, a backslash can escape a backslash.
            '\\' if lines.is_empty() && chars.next_if_eq(&'\\').is_some() => line.push_str("\\\\"),
            '%' => lines.push(std::mem::take(&mut line)),
            _ => line.push(c),
        }
    }
    if lines.is_empty() || !line.is_empty() {
        lines.push(line);
    }
    let command = lines.remove(0);
    (command, (!lines.is_empty()).then(|| lines.join("\n") + "\n"))
}

/// `FILE-PROGRAM`, without the parts that say nothing.
fn workflow_name(path: &str, program: Option<&str>) -> String {
    fn stem(path: &str) -> &str {
        const ENDINGS: [&str; 10] =
            ["sh", "py", "php", "pl", "rb", "js", "jar", "txt", "cron", "crontab"];
        let file = path.trim_end_matches('/').rsplit('/').next().unwrap_or(path);
        file.rsplit_once('.')
            .filter(|(_, end)| ENDINGS.contains(end))
            .map_or(file, |(stem, _)| stem)
    }
    let (file, program) = (stem(path), program.map_or("job", stem));
    let is_generic = ["crontab", "cron", "stdin", program].contains(&file);
    names::workflow(&if is_generic { program.to_owned() } else { format!("{file}-{program}") })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn splits_commands_at_the_first_percent_sign() {
        for (text, command, input) in [
            (r"date +\%F", "date +%F", None),
            (r"mail ann%Hi,%%100\% done%", "mail ann", Some("Hi,\n\n100% done\n")),
            (r"echo \\%a\b", r"echo \\", Some("a\\b\n")),
            ("cat%", "cat", None),
        ] {
            assert_eq!(split_input(text), (command.to_owned(), input.map(str::to_owned)));
        }
    }

    #[test]
    fn reads_variables_as_cron_does() {
        assert_eq!(parse(" A = b c # d "), Some(Line::Variable("A", "b c # d")));
        assert_eq!(parse("'A'=\" b \""), Some(Line::Variable("A", " b ")));
        assert_eq!(parse("A=\"b\" c"), Some(Line::Invalid));
        assert_eq!(parse("-@daily A=b c"), Some(Line::Job(vec!["@daily"], "A=b c")));
        assert_eq!(parse("* * * * * * x"), Some(Line::Invalid));
    }

    #[test]
    fn finds_the_user_column_or_admits_a_guess() {
        use CrontabForm::{System, User};
        for (path, rest, form) in [
            ("jobs", "root ./x", Ok(System)),
            ("etc/cron.d/x", "ann x", Ok(System)),
            ("crontabs/root", "app start", Ok(User)),
            ("jobs", "python /srv/bin/x", Ok(User)),
            ("jobs", "backup --all", Ok(User)),
            ("jobs", "ann /usr/bin/x", Err(System)),
            ("jobs", "backup all", Err(User)),
        ] {
            assert_eq!(form_of(path, &format!("@daily {rest}")), form, "{rest}");
        }
    }
}
