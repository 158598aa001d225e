//! Cron patterns from Quartz, crontabs and Kubernetes.

use quorate_expression::Zone;
use quorate_model::UnixMs;
use quorate_model::plan::Ticks;
use quorate_model::workflow::Timing;
use quorate_spec::{Diagnostic, Parsed};
use serde_json::{Value, json};

/// The first times of 2027 and later, as computed by Quartz itself. See `Quartz.java` next to it.
const QUARTZ: &str = include_str!("../../testdata/cron/quartz.tsv");

fn parse(schedule: &Value) -> Result<Parsed, Vec<Diagnostic>> {
    quorate_spec::parse(&json!({"schedule": schedule, "run": "true"}).to_string(), Some("w"))
}

fn in_dialect(dialect: &str, pattern: &str) -> Value {
    if dialect.is_empty() { pattern.into() } else { json!({"cron": pattern, "dialect": dialect}) }
}

/// The first scheduled times from the start of 2027 on, in UTC.
fn times(schedule: &Value, count: usize) -> Vec<String> {
    let parsed = parse(schedule).unwrap_or_else(|found| panic!("{schedule}: {found:?}"));
    let ticks = Ticks::of(&parsed.definition.schedules[0], None).unwrap();
    let before = UnixMs(Zone::default().unix_ms("2027-01-01").unwrap() - 1);
    let times = std::iter::successors(ticks.next(before), |at| ticks.next(*at));
    let show = |at: UnixMs| jiff::Timestamp::from_millisecond(at.0.try_into().unwrap()).unwrap();
    times.take(count).map(|at| show(at).to_string()).collect()
}

fn said(found: &[Diagnostic]) -> String {
    let lines = found.iter().map(|one| {
        format!("{}: {}; {}", one.severity, one.message, one.help.as_deref().unwrap_or_default())
    });
    lines.collect::<Vec<_>>().join("\n")
}

#[test]
fn quartz_dialect_fires_when_quartz_does() {
    assert_eq!(QUARTZ.lines().count(), 50);
    for line in QUARTZ.lines() {
        let (pattern, expected) = line.split_once('\t').unwrap();
        assert_eq!(times(&in_dialect("quartz", pattern), 8).join(" "), expected, "{pattern}");
    }
}

/// January 2027 starts on a Friday.
#[test]
fn day_and_weekday_combine_as_the_dialect_says() {
    for (dialect, pattern, expected) in [
        ("vixie", "0 16 */2 * SAT", "01-09 01-23 02-13"),
        ("vixie", "0 16 *,5 * MON", "01-04 01-11 01-18"),
        ("vixie", "0 16 1-7 * */7", "01-03 02-07 03-07"),
        ("vixie", "0 16 1-31/2 * SAT", "01-01 01-02 01-03"),
        ("vixie", "0 16 1,15 * MON", "01-01 01-04 01-11"),
        ("vixie", "0 16 * * SUN-SUN", "01-03 01-10 01-17"),
        ("vixie", "0 16 * * 6-0", "01-02 01-03 01-09"),
        ("vixie", "@weekly", "01-03 01-10 01-17"),
        ("posix", "0 16 */2 * SAT", "01-01 01-02 01-03"),
        ("", "0 16 */2 * +SAT", "01-09 01-23 02-13"),
        ("", "0 16 * * 7", "01-03 01-10 01-17"),
        ("", "0 16 ? jan-feb sat-sun", "01-02 01-03 01-09"),
        ("", "0 16 * * 1/2", "01-01 01-04 01-06"),
        ("posix", "0 0 12 ? * 2-6 *", "01-01 01-02 01-05"),
    ] {
        let times = times(&in_dialect(dialect, pattern), 3);
        let days: Vec<&str> = times.iter().map(|time| &time[5..10]).collect();
        assert_eq!(days.join(" "), expected, "{dialect} {pattern}");
    }
}

#[test]
fn kubernetes_forms_are_accepted() {
    for (schedule, expected) in [
        (json!("5/15 * * * *"), "00:05 00:20 00:35 00:50 01:05"),
        (json!("/20 * * * *"), "00:00 00:20 00:40 01:00 01:20"),
        (json!("30 ? * ? *"), "00:30 01:30 02:30 03:30 04:30"),
        (json!("@every 1h30m"), "00:00 01:30 03:00 04:30 06:00"),
        (json!("CRON_TZ=Asia/Kolkata 0 6-10 * * *"), "00:30 01:30 02:30 03:30 04:30"),
        (json!("TZ=Asia/Tokyo @midnight"), "15:00 15:00 15:00 15:00 15:00"),
        // The zone also applies to `start`.
        (
            json!({"cron": "TZ=Asia/Tokyo @hourly", "start": "2027-01-01T12:00"}),
            "03:00 04:00 05:00 06:00 07:00",
        ),
    ] {
        let times = times(&schedule, 5);
        let times: Vec<&str> = times.iter().map(|time| &time[11..16]).collect();
        assert_eq!(times.join(" "), expected, "{schedule}");
    }
}

/// Otherwise applying an unchanged file would create a new version.
#[test]
fn unambiguous_pattern_is_stored_as_written_without_warning() {
    for (dialect, written) in [
        ("", "0  2 1,15 * *"),
        ("posix", "0  2 1,15 * MON"),
        ("", "*/60 * */2 * *"),
        ("", "0 0 12 * * 2-6"),
        ("", "0 0 12 ? * MON-FRI *"),
        ("", "0 0 12 ? * FRI#2"),
        ("", "0 0 12 ? * 0-4"),
        ("", "0 12 ? * 1-5"),
        ("posix", "0 0 12 ? * 2-6 */2"),
        ("posix", "0 16 */2 * SAT"),
        ("vixie", "0 16 */2 * *"),
        ("quartz", "0 0/15 1-5 ? * 2-6 2027/2"),
        ("quartz", "0 0 0 31W JAN ?"),
    ] {
        let parsed = parse(&in_dialect(dialect, written)).unwrap();
        let timing = Timing::Cron { pattern: written.to_owned(), is_quartz: dialect == "quartz" };
        assert_eq!(parsed.definition.schedules[0].timing, timing);
        assert_eq!(said(&parsed.warnings), "", "{written}");
    }
}

#[test]
fn pattern_that_tools_read_differently_is_refused() {
    for (dialect, pattern, expected) in [
        ("", "0 0 12 ? * 2-6 *", "means TUE-SAT in the default dialect, but MON-FRI in Quartz"),
        ("", "0 0 12 ? * 6#3", "means SAT#3 in the default dialect, but FRI#3 in Quartz"),
        ("", "0 0 12 ? * 1,7", "dialect: quartz"),
        ("", "0 0 0 1 1 ? */2", "from 1970 in Quartz"),
        ("", "0 16 */2 * SAT", "dialect: vixie"),
        ("", "0 16 1-7 * */7", "either day \"1-7\" or weekday \"*/7\""),
        ("", "*/90 * * * *", "use `every: 90m`"),
        ("vixie", "0 */36 * * *", "use `every: 36h`"),
        ("quartz", "0 0 0 31W * ?", "31W skips months that have no day 31"),
        ("quartz", "0 0 0 1 JAN/3 ?", "Quartz ignores a step after a name"),
        ("quartz", "0 0 0 1 * MON", "Quartz refuses a pattern with both"),
    ] {
        let found = parse(&in_dialect(dialect, pattern));
        let said = said(&found.map_or_else(|errors| errors, |parsed| parsed.warnings));
        assert!(said.starts_with("error: ") && said.contains(expected), "{pattern}: {said}");
    }
}

#[test]
fn invalid_pattern_gets_a_precise_hint() {
    let long = format!("0 {}9-1 * * * ?", "9-1,".repeat(59));
    for (dialect, pattern, expected) in [
        ("", "0 2 * * * /usr/bin/backup --all", "keep only \"0 2 * * *\" here"),
        ("", "0 2 * * 1 root run-parts /etc/cron.weekly", "keep only \"0 2 * * 1\" here"),
        ("vixie", "5/15 * * * * monitor", "keep only \"5/15 * * * *\" here"),
        ("", "0 2 * * * # nightly", "put the command under `run`"),
        ("", "@daily backup.sh", "keep only \"@daily\" here"),
        ("", "@reboot /usr/bin/start", "it is not a time"),
        ("", "0 22-2 * * *", "write 22-23,0-2 instead of 22-2"),
        ("", "0 22-6/3 * * *", "write 22,1-6/3 instead of 22-6/3"),
        ("vixie", "0 0 * * FRI-MON", "write FRI-SAT,SUN-MON instead"),
        ("", "0 0 2 * * monday", "use three-letter names, such as MON"),
        ("", "0 0 1 March *", "use three-letter names, such as MAR"),
        ("vixie", "0~30 2 * * *", "use H(0-30)"),
        ("", "5/0 * * * *", "invalid minute \"5/0\": step cannot be zero"),
        ("", "0 0 * * L", "use SAT"),
        ("", "cron(0 18 ? * 2-6 *)", "{cron: \"0 0 18 ? * 2-6 *\", dialect: quartz}"),
        ("", "0 12 * * ? *", "Amazon EventBridge"),
        ("", "TZ=Mars 0 2 * * *", "unknown time zone \"Mars\""),
        ("", "CRON_TZ=UTC", "found 0"),
        ("quartz", "0 2 * * *", "a Quartz pattern must have 6 fields"),
        ("quartz", "0 0 2 ? * 0-4", "Quartz counts weekdays from 1"),
        ("quartz", "0 0 0 1 1 ? 2030-2027", "invalid year"),
        ("quartz", &long, "the limit is 512"),
        ("vixie", "0 0 2 * * *", "a Vixie cron pattern must have 5 fields"),
    ] {
        let said = said(&parse(&in_dialect(dialect, pattern)).unwrap_err());
        assert!(said.starts_with("error: ") && said.contains(expected), "{pattern}: {said}");
    }
    let twice = json!({"cron": "TZ=UTC 0 2 * * *", "timezone": "Asia/Tokyo"});
    assert!(said(&parse(&twice).unwrap_err()).contains("but `timezone` is Asia/Tokyo"));
}
