//! The environment variables that Quorate reads and sets, for `quorate help env`.

use quorate_cli::render::manual::push_wrapped;

use crate::daemon::config::SETTINGS;

/// Variables that the CLI reads.
pub(crate) const CLIENT: [(&str, &str); 11] = [
    ("QUORATE_ADDR", "Server addresses, separated by commas. Same as `--address`."),
    ("QUORATE_CONTEXT", "Context to use. Same as `--context`."),
    ("QUORATE_TOKEN", "API token. Same as `--token`."),
    ("QUORATE_CA_CERT", "File with the CA certificate for HTTPS. Same as `--ca-cert`."),
    ("QUORATE_CA_FINGERPRINT", "Fingerprint of the cluster's CA. Same as `--ca-fingerprint`."),
    ("DOLPHINSCHEDULER_TOKEN", "Access token for `quorate import --from-url`."),
    ("TZ", "Time zone of displayed times, such as `Asia/Shanghai`. Default: the system zone."),
    ("NO_COLOR", "Disables colour."),
    ("CLICOLOR_FORCE", "Enables colour even without a terminal."),
    ("XDG_STATE_HOME", "Where `@last` is stored. Default: `~/.local/state`."),
    ("XDG_CONFIG_HOME", "Where contexts are stored. Default: `~/.config`."),
];

/// Variables that a server reads and that have no configuration key.
pub(crate) const SERVER: [(&str, &str); 2] = [
    ("QUORATE_SECRET_KEY", "Encryption keys for secrets, separated by commas, instead of a file."),
    ("QUORATE_LOG", "Log filter, such as `info` or `quorate=debug,warn`."),
];

/// Variables that Quorate sets for a task.
pub(crate) const TASK: [(&str, &str); 6] = [
    ("QUORATE_OUTPUT", "File to which the task writes its outputs, as `NAME=VALUE` lines."),
    ("QUORATE_RUN_ID", "ID of the run."),
    ("QUORATE_TASK", "ID of the task."),
    ("QUORATE_ATTEMPT", "Attempt number."),
    (
        "QUORATE_FENCING_TOKEN",
        "Increases with every attempt. Pass it to systems that can reject older tokens.",
    ),
    ("QUORATE_IDEMPOTENCY_KEY", "Same for all attempts of a task."),
];

/// Width of the name column.
const MARGIN: usize = 28;

/// A key of the server's configuration file.
#[derive(Debug)]
pub(crate) struct Setting {
    pub(crate) key: &'static str,
    /// `None` if the sample file has the key commented out.
    pub(crate) default: Option<&'static str>,
    pub(crate) description: String,
}

impl Setting {
    /// The environment variable that overrides the key.
    pub(crate) fn variable(&self) -> String {
        format!("QUORATE_{}", self.key.to_uppercase())
    }
}

/// Reads the keys of the sample configuration file, with the comments above or beside each.
pub(crate) fn settings() -> Vec<Setting> {
    let (mut settings, mut comments) = (Vec::new(), Vec::new());
    for line in SETTINGS.lines() {
        let text = line.trim_start_matches(['#', ' ']);
        match text.split_once(" = ").filter(|(key, _)| !key.contains(' ')) {
            Some((key, rest)) => {
                let (value, comment) = rest.split_once(" # ").unwrap_or((rest, ""));
                comments.push(comment);
                let default = (!line.starts_with('#')).then(|| value.trim());
                let description = std::mem::take(&mut comments).join(" ").trim().to_owned();
                settings.push(Setting { key, default, description });
            }
            None if text.is_empty() => comments.clear(),
            None => comments.push(text),
        }
    }
    settings
}

/// Returns the text of `quorate help env`.
pub(crate) fn text() -> String {
    let row = |out: &mut String, name: &str, about: &str| {
        push_wrapped(out, &format!("  {name}"), &about.replace('`', ""), MARGIN);
    };
    let mut out = "Read by the CLI:\n".to_owned();
    CLIENT.iter().for_each(|(name, about)| row(&mut out, name, about));
    out.push_str("\nRead by a server (see also `quorate help config`):\n");
    for setting in settings() {
        // Drop the TOML syntax, which an environment variable does not use.
        let default = setting.default.map(|value| value.trim_matches(['"', '[', ']', '{', '}']));
        let default = default.filter(|value| !value.is_empty());
        let default = default.map(|value| format!(" [default: {value}]"));
        let about = format!("{}{}", setting.description, default.unwrap_or_default());
        row(&mut out, &setting.variable(), &about);
    }
    SERVER.iter().for_each(|(name, about)| row(&mut out, name, about));
    out.push_str("\nSet for every task:\n");
    TASK.iter().for_each(|(name, about)| row(&mut out, name, about));
    out
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;

    use super::*;

    #[test]
    fn lists_exactly_the_variables_that_the_server_reads() {
        let arm = regex::Regex::new(r#""(QUORATE_\w+)" =>"#).unwrap();
        let arms = arm.captures_iter(include_str!("../../daemon/config/variables.rs"));
        let mut read: BTreeSet<String> = arms.map(|found| found[1].to_owned()).collect();
        // The logger reads this one itself.
        read.insert("QUORATE_LOG".to_owned());
        let mut listed: BTreeSet<String> = settings().iter().map(Setting::variable).collect();
        listed.extend(SERVER.map(|(name, _)| name.to_owned()));
        assert_eq!(listed, read);
        assert!(settings().iter().all(|setting| !setting.description.is_empty()));
    }
}
