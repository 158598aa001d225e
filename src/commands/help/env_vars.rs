//! The environment variables that Quorate reads and sets, and the sample configuration file.

use quorate_cli::render::manual::push_wrapped;

#[cfg(node)]
use crate::daemon::config::{SETTINGS, Setting};

/// Variables that the CLI reads.
pub(crate) const CLIENT: [(&str, &str); 15] = [
    ("QUORATE_ADDR", "Server addresses, separated by commas. Same as `--address`."),
    ("QUORATE_CONTEXT", "Context to use. Same as `--context`."),
    ("QUORATE_NAMESPACE", "Namespace to work in, unless `--namespace` or `--target` is given."),
    ("QUORATE_TOKEN", "API token. Same as `--token`."),
    ("QUORATE_CA_CERT", "File with the CA certificate for HTTPS. Same as `--ca-cert`."),
    ("QUORATE_CA_FINGERPRINT", "Fingerprint of the cluster's CA. Same as `--ca-fingerprint`."),
    ("QUORATE_PYTHON", "Python interpreter that reads `NAME.quorate.py` and Airflow DAG files."),
    ("QUORATE_PYTHON_SOURCE", "Checkout of `api/python` that replaces the embedded package."),
    ("DOLPHINSCHEDULER_TOKEN", "Access token for `quorate import --from-url`."),
    ("TZ", "Time zone of displayed times, such as `Asia/Shanghai`. Default: the system zone."),
    ("NO_COLOR", "Disables colour."),
    ("CLICOLOR_FORCE", "Enables colour even without a terminal."),
    (
        "XDG_CACHE_HOME",
        "Where `run` keeps its results, and `apply` its compiled files. Default: `~/.cache`.",
    ),
    ("XDG_STATE_HOME", "Where `@last` and cluster members are stored. Default: `~/.local/state`."),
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

/// Returns a configuration file with every setting. One without a default is commented out.
#[cfg(node)]
pub(crate) fn sample_config() -> String {
    let entry = |setting: &Setting| {
        let (note, prefix) = match setting.default {
            Some(_) => (String::new(), ""),
            None => (setting.default_note(), "# "),
        };
        let mut about = String::new();
        push_wrapped(&mut about, "", &(setting.description() + &note), "# ".len());
        let comment: String = about.lines().map(|line| format!("# {}\n", line.trim())).collect();
        format!("{comment}{prefix}{} = {}\n", setting.key, setting.sample_value())
    };
    SETTINGS.iter().map(entry).collect::<Vec<_>>().join("\n")
}

#[cfg(not(node))]
pub(crate) fn sample_config() -> String {
    "For the list of settings, run `quorate help config` on a node.\n".to_owned()
}

/// Returns the text of `quorate help env`.
pub(crate) fn text() -> String {
    let row = |out: &mut String, name: &str, about: &str| {
        push_wrapped(out, &format!("  {name}"), &about.replace('`', ""), MARGIN);
    };
    let mut out = "Read by the CLI:\n".to_owned();
    CLIENT.iter().for_each(|(name, about)| row(&mut out, name, about));
    out.push_str("\nRead by a server (see also `quorate help config`):\n");
    #[cfg(node)]
    for setting in SETTINGS {
        row(&mut out, &setting.variable(), &(setting.description() + &setting.default_note()));
    }
    SERVER.iter().for_each(|(name, about)| row(&mut out, name, about));
    out.push_str("\nSet for every task:\n");
    TASK.iter().for_each(|(name, about)| row(&mut out, name, about));
    out
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::daemon::config::Overrides;

    #[test]
    fn sample_config_lists_every_setting_with_its_default() {
        let sample = sample_config();
        let file: Overrides = toml::from_str(&sample).unwrap();
        assert_eq!(file.complete().unwrap(), Overrides::default().complete().unwrap());
        let keys =
            sample.lines().filter_map(|line| line.trim_start_matches("# ").split_once(" = "));
        assert!(keys.map(|(key, _)| key).eq(SETTINGS.iter().map(|setting| setting.key)));
    }
}
