//! Tests of parsing, merging and checking settings.

use quorate_api::bundle;

use super::*;

#[test]
fn flags_win_over_environment_over_file() {
    let file: Overrides =
        toml::from_str("listen = 'file:1'\nslots = 1\nlease = '4s'").expect("it is TOML");
    let variables = [("QUORATE_LISTEN", "env:1"), ("QUORATE_SLOTS", "2")];
    let variables = variables.map(|(name, value)| (name.to_owned(), value.to_owned()));
    let env = Overrides::from_env(variables.into_iter()).expect("the values are valid");
    let flags = Overrides { listen: Some("flag:1".to_owned()), ..Overrides::default() };
    let config = flags.or(env).or(file).complete().expect("it is in range");
    assert_eq!(config.listen, "flag:1");
    assert_eq!(config.slots, Some(2));
    assert_eq!(config.lease, Duration::from_secs(4));
}

#[test]
fn sample_config_lists_every_setting_with_its_default() {
    let table: toml::Table = toml::from_str(SETTINGS).expect("it is TOML");
    let named = |line: &str| Some(line.trim_start_matches("# ").split_once(" = ")?.0.to_owned());
    let keys: std::collections::BTreeSet<String> = SETTINGS.lines().filter_map(named).collect();
    // The error for an unknown key lists all valid keys.
    let refused = toml::from_str::<Overrides>("none = 1").expect_err("there is no such key");
    let refused = refused.to_string();
    let known = refused.split_once("expected one of").expect("the error lists the valid keys").1;
    let known: Vec<&str> = known.split('`').skip(1).step_by(2).collect();
    assert!(known.len() > 10, "{refused}");
    for key in known {
        assert!(keys.contains(key), "{key} is not in the sample");
    }
    assert!(!table.is_empty());
    let file: Overrides = toml::from_str(SETTINGS).expect("its keys are known");
    assert_eq!(file.complete().ok(), Overrides::default().complete().ok());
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
        ("drain_timeout = '8d'", "--drain-timeout"),
        ("backup_every = '0s'", "--backup-every"),
        ("backup_keep = 0", "--backup-keep"),
        ("min_free_disk = '63Mi'", "use 64Mi or more"),
        ("max_live_runs = 0", "--max-live-runs"),
        ("max_workflows = 0", "--max-workflows"),
    ] {
        let error = toml::from_str::<Overrides>(text).unwrap().complete().unwrap_err().to_string();
        assert!(error.contains(named) && !error.contains("hunter2"), "{text}: {error}");
    }
}
