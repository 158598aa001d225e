//! Checks cron patterns across two years of daylight saving changes against times that
//! `cron/generate.py` computed independently.

use quorate_expression::{ClockChange, Cron, Dialect, Repeated, Zone};

const EXPECTED: &str = include_str!("cron/expected.tsv");

/// The start of 2027 and of 2029, in minutes since 1970.
const YEARS: [u64; 2] = [29_979_360, 31_032_000];

const MINUTE_MS: u64 = 60_000;

#[test]
fn matches_reference_times_across_clock_changes() {
    let mut lines = 0;
    for line in EXPECTED.lines() {
        let [zone, pattern, skipped, repeated, count, sum, near] =
            line.split('\t').collect::<Vec<_>>()[..]
        else {
            panic!("not seven columns: {line}");
        };
        let repeated = match repeated {
            "first" => Repeated::First,
            "last" => Repeated::Last,
            _ => Repeated::Both,
        };
        let change = ClockChange { moves_skipped: skipped == "shift", repeated };
        let cron = Cron::read(pattern, Dialect::Posix).unwrap();
        let zone = Zone::named(zone).unwrap();
        let next = |&at: &u64| cron.next(at * MINUTE_MS, &zone, change).map(|at| at / MINUTE_MS);
        let found = std::iter::successors(next(&(YEARS[0] - 1)), next);
        let found: Vec<u64> = found.take_while(|&at| at < YEARS[1]).collect();
        for at in near.split(',').filter(|at| !at.is_empty()) {
            let at: u64 = at.parse().unwrap();
            let place = found.binary_search(&at);
            let place = place.unwrap_or_else(|_| panic!("not at {at}: {line}"));
            let before = cron.previous(at * MINUTE_MS, &zone, change).map(|at| at / MINUTE_MS);
            assert_eq!(before, Some(found[place - 1]), "before {at}: {line}");
        }
        assert_eq!(found.len().to_string(), count, "{line}");
        assert_eq!(found.iter().sum::<u64>().to_string(), sum, "{line}");
        lines += 1;
    }
    assert_eq!(lines, 150);
}

/// F6: any pattern is either rejected or yields increasing times on which `next` and `previous`
/// agree.
mod fuzz {
    use std::path::Path;

    use quorate_fuzz::Fuzz;

    use super::*;

    const CHANGE: ClockChange = ClockChange { moves_skipped: true, repeated: Repeated::First };

    /// The number of occurrences checked per pattern.
    const OCCURRENCES: usize = 8;

    /// The input is a pattern, optionally followed by a NUL byte and a zone name.
    fn follow(input: &[u8]) -> String {
        let text = String::from_utf8_lossy(input);
        let (pattern, zone) = text.split_once('\0').unwrap_or((&text, "Europe/Paris"));
        let Ok(cron) = Cron::read(pattern, Dialect::Posix) else { return "refused".to_owned() };
        let zone = Zone::named(zone).unwrap_or_default();
        let mut last = None;
        for _ in 0..OCCURRENCES {
            let after = last.unwrap_or(YEARS[0] * MINUTE_MS);
            let Some(next) = cron.next(after, &zone, CHANGE) else { return "ends".to_owned() };
            assert!(next > after, "occurrences must increase");
            if last.is_some() {
                assert_eq!(
                    cron.previous(next, &zone, CHANGE),
                    last,
                    "`previous` must invert `next`"
                );
            }
            last = Some(next);
        }
        "continues".to_owned()
    }

    #[test]
    fn no_pattern_panics_or_loses_its_order() {
        let corpus = Path::new(env!("CARGO_MANIFEST_DIR")).join("testdata/fuzz/cron");
        let demanded = &["refused", "ends", "continues"];
        Fuzz { corpus, seeds: Vec::new(), demanded }.run(follow);
    }
}
