//! Reports tasks that rely on the machine of DolphinScheduler's worker: its login profile, its home
//! folders, `sudo`, Kerberos, or processes that outlive a task.

use std::collections::BTreeSet;

use super::catalog::strings;
use super::context::Context;
use super::shell::{commands, expansions, is_assigned, occurrences};
use super::task::Body;
use super::text;

/// Commands that leave a process behind without a `&`.
const DAEMONS: [&str; 10] = [
    "setsid ",
    "daemonize ",
    "start-stop-daemon ",
    "screen -d",
    "tmux new",
    "startup.sh",
    "daemon.sh start",
    "--daemon ",
    " -daemon ",
    "os.fork(",
];

const HOMES: [&str; 7] =
    ["$HOME", "${HOME}", "/home/", "/root/", "expanduser(", "Path.home(", "user.home"];

const HADOOP_SETUPS: [&str; 5] =
    ["HADOOP_HOME=", "HADOOP_CONF_DIR=", "YARN_CONF_DIR=", "HADOOP_USER_NAME=", "hadoop/bin"];
const KERBEROS: [&str; 5] = ["keytab", "kinit", "kerberos", "--principal", "krb5"];

/// The upper-case variables that bash or the worker sets, besides those that start with `BASH`.
const PROVIDED: &str = "BASEDIR DOLPHIN_ENV EPOCHREALTIME EPOCHSECONDS EUID FUNCNAME GROUPS HOME \
    HOSTNAME HOSTTYPE IFS LANG LINENO LOGNAME MACHTYPE MAPFILE OLDPWD OPTARG OPTIND OSTYPE PATH \
    PIPESTATUS PPID PWD RANDOM REPLY SECONDS SHELL SHELLOPTS SHLVL SRANDOM TMPDIR TZ UID USER";

fn has_word(text: &str, word: &str) -> bool {
    occurrences(text, word).next().is_some()
}

/// Whether a command of a shell script has this name.
fn runs(commands: &str, name: &str) -> bool {
    let is_keyword = |word: &&str| ["then", "do", "else", "if", "!", "{"].contains(word);
    let mut all = commands.split(['\n', ';', '&', '|', '(', '`']);
    all.any(|command| command.split_whitespace().find(|word| !is_keyword(word)) == Some(name))
}

fn without_comments(code: &str) -> String {
    code.split_inclusive('\n').filter(|line| !line.trim_start().starts_with('#')).collect()
}

/// Whether a shell script starts a background job and does not wait for it.
fn has_loose_job(script: &str) -> bool {
    let code = commands(script);
    let starts_job = |&at: &usize| {
        let line = code[..at].rsplit('\n').next().unwrap_or_default();
        !line.ends_with(['&', '>', '<', '|', ';'])
            && !code[at + 1..].starts_with(['&', '>'])
            && line.matches("((").count() <= line.matches("))").count()
    };
    let jobs: Vec<_> = code.match_indices('&').map(|(at, _)| at).filter(starts_job).collect();
    let Some(&last) = jobs.last() else { return false };
    let waits_for_last = code.matches("wait").count() == code.matches("wait $!").count()
        && code.matches("wait").count() < jobs.len();
    !has_word(&code[last..], "wait") || waits_for_last || has_word(&code, "disown")
}

/// Whether code in any language starts a local daemon, or gives a shell a command that ends in `&`.
fn starts_daemon(code: &str) -> bool {
    let is_start = |line: &str| {
        DAEMONS.iter().chain(&[" &\"", " &'"]).any(|mark| line.contains(mark))
            || (line.contains("nohup ") && ["&\"", "&'"].iter().any(|end| line.contains(end)))
    };
    let is_awaited =
        [".wait(", ".communicate(", ".poll(", ".stdout", "with subprocess", "with Popen"];
    code.lines().any(|line| is_start(line) && !has_word(line, "ssh"))
        || (code.contains("Popen(") && !is_awaited.iter().any(|mark| code.contains(mark)))
}

/// The upper-case names that follow one of the `marks`.
fn variables<'t>(text: &'t str, marks: &[&str]) -> BTreeSet<&'t str> {
    let name = |rest: &'t str| {
        let rest = rest.trim_start_matches(['{', '"', '\'']);
        rest.split(|c: char| !c.is_ascii_alphanumeric() && c != '_').next()
    };
    let is_upper =
        |name: &&str| name.starts_with(char::is_uppercase) && !name.contains(char::is_lowercase);
    let mut found = BTreeSet::new();
    for mark in marks {
        found.extend(text.split(mark).skip(1).filter_map(name).filter(is_upper));
    }
    found
}

impl Context<'_, '_> {
    /// The settings of the current task, the values of the parameters that they name, and the
    /// scripts of its environments.
    fn task_text(&self) -> String {
        let mut texts = Vec::new();
        let params = self.scope.task.into_iter().flat_map(|at| self.task(at).params.values());
        params.for_each(|value| strings(value, &mut texts));
        let names: BTreeSet<_> = texts.iter().flat_map(|it| text::names(it)).collect();
        texts
            .extend(self.declarations().filter(|it| names.contains(&it.name)).map(|it| &*it.value));
        let environment = self.environment_scripts().unwrap_or_default();
        texts.push(&environment);
        without_comments(&texts.join("\n"))
    }

    pub(super) fn uses_kerberos(&self) -> bool {
        let text = self.task_text().to_lowercase();
        KERBEROS.iter().any(|word| text.contains(word))
    }

    /// The text of the current task's resources that end in `extension`.
    pub(super) fn resource_code(&self, extension: &str) -> String {
        let own = self.scope.resources.iter().filter(|path| path.ends_with(extension));
        let own = own.filter_map(|path| str::from_utf8(&self.files.get(path)?.bytes).ok());
        Vec::from_iter(own).join("\n")
    }

    /// Reports the hazards of a task that runs a program on a worker.
    pub(super) fn report_hazards(&mut self, body: &Body) {
        let resources = self.resource_code(".sh") + &self.resource_code(".py");
        let text = self.task_text() + "\n" + &without_comments(&resources);
        let has_tilde = text.match_indices("~/").any(|(at, _)| !text[..at].ends_with([':', '$']));
        if has_tilde || HOMES.iter().any(|mark| text.contains(mark)) {
            self.changed(
                "it uses a home folder, which it sees only on a worker that has --trust-namespace \
                 and the same user and files",
            );
        }
        if text.contains("/tmp/") {
            self.note("it shares /tmp with other programs only on a worker with --trust-namespace");
        }
        if self.uses_kerberos() {
            let reason = "it uses Kerberos, so each worker needs the keytab and krb5.conf";
            if body.launch.is_some() { self.note(reason) } else { self.changed(reason) }
        }
        let script = self
            .task_text()
            .replace(&without_comments(&self.environment_scripts().unwrap_or_default()), "");
        if body.launch.is_some() && HADOOP_SETUPS.iter().any(|mark| script.contains(mark)) {
            self.changed("it sets up Hadoop itself; repeat that in YARN_SETUP, so that its applications can be killed");
        }
        if body.launch.is_some() {
            self.report_script(body);
        } else if runs(&commands(&self.environment_scripts().unwrap_or_default()), "cd") {
            self.changed("the `cd` of its environment applies only to shell and Python tasks");
        }
    }

    fn report_script(&mut self, body: &Body) {
        let Some(launch) = &body.launch else { return };
        let (environment, own) = (self.environment_scripts(), launch.outline.as_str());
        let resources = self.resource_code(".sh");
        let shell = if launch.is_shell { own } else { "" };
        let scripts = [environment.as_deref().unwrap_or_default(), shell, &resources];
        let other =
            format!("{}\n{}", if launch.is_shell { "" } else { own }, self.resource_code(".py"));
        // The task's script may wait for the jobs of its environment.
        if has_loose_job(&scripts[..2].concat())
            || has_loose_job(&resources)
            || starts_daemon(&without_comments(&format!("{}\n{other}", scripts.join("\n"))))
        {
            self.changed(
                "it leaves a process in the background, which is killed 5 s after the script ends and \
                 fails the task; add `wait`, or run the process as a service",
            );
        }
        let code = scripts.map(commands).join("\n");
        if runs(&code, "sudo") || runs(&code, "su") {
            self.changed("it uses `sudo` or `su`, which gain no privileges on an isolated worker");
        }
        let has_secret = |line: &str| body.secrets.iter().any(|name| has_word(line, name));
        if own.lines().any(|line| line.contains("{setValue(") && has_secret(line)) {
            self.needs_work(
                "an output must not contain a secret; read the secret where it is used",
            );
        }
        // A sourced file may set any variable.
        if environment.is_none() || runs(&code, "source") || runs(&code, ".") {
            return;
        }
        let (all, expanded) = (scripts.join("\n"), scripts.map(expansions).join("\n"));
        let mut names = variables(&expanded, &["$"]);
        names.extend(variables(&other, &["environ[", "environ.get(", "getenv("]));
        names.retain(|name| {
            !name.starts_with("BASH")
                && !PROVIDED.split(' ').any(|known| known == *name)
                && !body.secrets.iter().any(|secret| secret == name)
                && !is_assigned(&all, name)
                && !["-", ":-", ":+", ":="].iter().any(|it| all.contains(&format!("{{{name}{it}")))
        });
        if !names.is_empty() {
            let names = Vec::from_iter(names).join(", ");
            self.changed(format!(
                "it reads {names} from a login profile or dolphinscheduler_env.sh, which tasks do \
                 not run; use an environment"
            ));
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn finds_processes_that_outlive_a_script() {
        let leaves = |script: &str| has_loose_job(script) || starts_daemon(script);
        for script in [
            "nohup ./job >log 2>&1 &",
            "wait; (./job &)",
            "a & b & wait $!",
            "sh -c 'nohup ./job &'",
            "setsid ./job",
            "subprocess.Popen(['job'])",
        ] {
            assert!(leaves(script), "{script}");
        }
        for script in [
            "nohup ./job >log 2>&1 && echo $((1 & 2)) &>x |& cat",
            "for n in 1 2; do ./job & done; wait",
            "./job & wait $!",
            "curl 'http://a/?b&c' d\\&e # ./job &",
            "ssh host 'nohup ./job &'",
        ] {
            assert!(!leaves(script), "{script}");
        }
    }
}
