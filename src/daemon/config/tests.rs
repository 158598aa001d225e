//! Tests of parsing, merging and checking settings.

use std::time::Duration;

use clap::{Args as _, Command, FromArgMatches as _};
use quorate_api::bundle;

use super::syntax::Shape;
use super::*;

/// Merges a file, variables and flags, without this process's environment.
fn merge(file: &str, variables: &[(&str, &str)], flags: &[&str]) -> Overrides {
    let file: Overrides = toml::from_str(file).unwrap();
    let mut variables = variables.iter().map(|(name, value)| (name.into(), value.into()));
    let command = ServerFlags::augment_args(Command::new("server").no_binary_name(true));
    let matches = command.mut_args(|arg| arg.env(None)).try_get_matches_from(flags).unwrap();
    let flags = ServerFlags::from_arg_matches(&matches).unwrap();
    flags.apply(file.with_variables(&mut variables, Scope::Server).unwrap())
}

#[test]
fn flags_win_over_environment_over_file() {
    let file = "listen = 'file:1'\nslots = 1\nlease = '4s'\nworker = false\ntls = true";
    let variables = [("QUORATE_LISTEN", "env:1"), ("QUORATE_SLOTS", "2")];
    let config = merge(file, &variables, &["--listen=flag:1"]).complete().unwrap();
    assert_eq!(config.listen, "flag:1");
    assert_eq!(config.slots, Some(2));
    assert_eq!(config.lease, Duration::from_secs(4));
    assert!(config.tls && !config.worker, "an absent switch must not override the file");
}

#[test]
fn key_variable_and_flag_of_every_setting_agree() {
    for setting in SETTINGS {
        let (key, name) = (setting.key, setting.flag_name());
        let text = setting.default.or(setting.example).unwrap();
        let from_variable = |text| merge("", &[(&setting.variable(), text)], &[]);
        let from_file = merge(&format!("{key} = {}", setting.sample_value()), &[], &[]);
        assert_ne!(from_file, Overrides::default(), "{key}");
        assert_eq!(from_variable(text), from_file, "{key}");

        let text = match setting.shape {
            Shape::Switch if name.starts_with("no-") => "false",
            Shape::Switch => "true",
            Shape::Single => text,
            Shape::List => "127.0.0.1",
            Shape::Map => "a=b",
        };
        let is_switch = setting.shape == Shape::Switch;
        let flag = if is_switch { format!("--{name}") } else { format!("--{name}={text}") };
        assert_eq!(merge("", &[], &[&flag]), from_variable(text), "{key}");
    }
}

#[test]
fn list_flags_replace_the_file_and_split_at_commas_except_in_paths_and_labels() {
    let file = "tls_names = ['x']\nlabels = {x = 'y'}";
    let flags = ["--tls-name=a,b", "--tls-name=c", "--hide=a,b", "--label=k=a,b", "--group=g"];
    let expected = "tls_names = ['a', 'b', 'c']\nhide = ['a,b']\nlabels = {k = 'a,b', group = 'g'}";
    assert_eq!(merge(file, &[], &flags), merge(expected, &[], &[]));
    let only_group = merge("labels = {group = 'g'}", &[], &[]);
    assert_eq!(merge(file, &[], &["--group=g"]).labels, only_group.labels);
}

#[test]
fn defaults_equal_those_of_the_libraries() {
    let config = Overrides::default().complete().unwrap();
    assert_eq!(config.snapshot_after, quorate_raft::SNAPSHOT_AFTER_DEFAULT);
    assert_eq!(config.session_lifetime, quorate_api::SESSION_LIFETIME_DEFAULT);
    assert_eq!(config.bundle_max_size, bundle::SIZE_MAX_DEFAULT);
    assert_eq!(config.task_log_max_size, quorate_worker::LOG_BYTES_DEFAULT);
    assert_eq!(config.remote(), remote::Settings::default());
}

#[test]
fn rejects_unknown_keys_and_durations_without_a_unit() {
    assert!(toml::from_str::<Overrides>("liste = 'a'").is_err());
    let error = toml::from_str::<Overrides>("lease = '10'").expect_err("no unit");
    assert!(error.to_string().contains("10s"), "{error}");
}

#[test]
fn bundle_size_takes_a_unit() {
    let size = |text: &str| text.parse::<Size>().map(|size| size.0);
    for text in ["256Mi", "256MiB", "256 MiB"] {
        assert_eq!(size(text), Ok(bundle::SIZE_MAX_DEFAULT), "{text}");
    }
    assert_eq!(size("1GB"), Ok(1_000_000_000));
    assert!(size("large").unwrap_err().contains("256Mi"));
}

#[test]
fn rejects_a_lease_below_the_minimum() {
    let short = Overrides { lease: Some(Span(Duration::from_millis(10))), ..Overrides::default() };
    assert!(short.complete().is_err());
}

#[test]
fn server_without_slots_has_no_worker() {
    assert!(merge("", &[], &["--slots=1"]).complete().unwrap().worker);
    assert!(!merge("", &[], &["--slots=0"]).complete().unwrap().worker);
}

#[test]
fn durations_take_days_but_not_months() {
    assert_eq!("1d 1h".parse::<Span>().ok(), Some(Span(Duration::from_secs(25 * 3_600))));
    assert!("1 month".parse::<Span>().is_err());
    assert!("-1d".parse::<Span>().is_err());
}

#[test]
fn out_of_range_settings_are_refused_by_name() {
    for (text, named) in [
        ("bootstrap_expect = 0", "--bootstrap-expect 0"),
        ("bootstrap_expect = 3", "--join"),
        ("external_url = 'example.com'", "--external-url"),
        ("external_url = 'https://example.com/workflows'", "starts with /workflows"),
        ("external_url = 'https://example.com'\ntokens = false", "confirm with --insecure"),
        ("otlp_endpoint = 'http://me:hunter2@example.com'", "--otlp-endpoint"),
        ("disconnect_grace = '25h'", "use 24h or less"),
        ("drain_timeout = '8d'", "--drain-timeout"),
        ("backup_every = '0s'", "--backup-every"),
        ("slots = 10001", "--slots 10001"),
        ("backup_keep = 0", "--backup-keep"),
        ("min_free_disk = '63Mi'", "use 64Mi or more"),
        ("max_live_runs = 0", "--max-live-runs"),
        ("max_workflows = 0", "--max-workflows"),
    ] {
        let error = toml::from_str::<Overrides>(text).unwrap().complete().unwrap_err().to_string();
        assert!(error.contains(named) && !error.contains("hunter2"), "{text}: {error}");
    }
}
