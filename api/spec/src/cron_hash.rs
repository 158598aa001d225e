//! `H` in a cron expression: a number derived from a hash of the workflow name. It spreads load, so
//! that a hundred hourly workflows do not all start at minute zero.

use xxhash_rust::xxh3::xxh3_64;

/// The range of each field after the seconds. Days stop at 28, which every month has.
const RANGES: [(u64, u64); 5] = [(0, 59), (0, 23), (1, 28), (1, 12), (0, 6)];

/// The position of the weekday in a pattern with seconds.
const WEEKDAY: usize = 5;

/// Replaces `H`, `H/15`, `H(0-7)` and `H(0-29)/10` with numbers.
pub(crate) fn expand(pattern: &str, name: &str, is_quartz: bool) -> String {
    let fields: Vec<&str> = pattern.split_whitespace().collect();
    if !fields.iter().any(|field| field.starts_with('H')) {
        return pattern.trim().to_owned();
    }
    let has_seconds = fields.len() > RANGES.len();
    let ranges = has_seconds.then_some((0, 59)).into_iter().chain(RANGES);
    let ranges = ranges.chain(std::iter::repeat((0, 0)));
    let fields = fields.iter().zip(ranges).enumerate();
    let settled = fields.map(|(at, (field, range))| {
        let chance = xxh3_64(format!("{name}\n{at}").as_bytes());
        let settled = number(field, range, chance);
        // Quartz has no weekday 0. Redrawing only that result keeps the days of existing schedules.
        let is_zero = settled.as_ref().is_some_and(|text| text.starts_with('0'));
        let settled = if is_quartz && at == WEEKDAY && is_zero {
            number(field, (1, 7), chance)
        } else {
            settled
        };
        settled.unwrap_or_else(|| (*field).to_owned())
    });
    settled.collect::<Vec<_>>().join(" ")
}

/// Returns `None` if the field has no `H`, or an invalid one that the cron parser will reject.
fn number(field: &str, (least, most): (u64, u64), chance: u64) -> Option<String> {
    let rest = field.strip_prefix('H')?;
    let (rest, step) = rest.split_once('/').map_or((rest, None), |(rest, step)| (rest, Some(step)));
    let (least, most) = match rest.strip_prefix('(').and_then(|rest| rest.strip_suffix(')')) {
        Some(range) => {
            let (first, last) = range.split_once('-')?;
            (first.parse::<u64>().ok()?, last.parse::<u64>().ok()?)
        }
        None if rest.is_empty() => (least, most),
        None => return None,
    };
    let count = most.checked_sub(least)?.checked_add(1)?;
    let Some(step) = step else { return Some((least + chance % count).to_string()) };
    let step: u64 = step.parse().ok().filter(|step| (1..=most.min(count)).contains(step))?;
    Some(format!("{}-{most}/{step}", least + chance % step))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn hash_is_stable_and_varies_by_name() {
        assert_eq!(expand("H H * * *", "etl", false), expand("H H * * *", "etl", false));
        let minutes: std::collections::BTreeSet<String> =
            (0..100).map(|n| expand("H * * * *", &format!("w{n}"), false)).collect();
        assert!(minutes.len() > 40, "{minutes:?}");
    }

    #[test]
    fn step_may_follow_a_range() {
        let minutes = expand("H(10-29)/10 * * * *", "a", false);
        assert!(minutes.starts_with('1') && minutes.ends_with("-29/10 * * * *"), "{minutes}");
    }

    #[test]
    fn quartz_weekday_is_never_zero() {
        for name in (0..50).map(|n| format!("w{n}")) {
            for pattern in ["0 0 0 ? * H", "0 0 0 ? * H/2"] {
                let (posix, quartz) = (expand(pattern, &name, false), expand(pattern, &name, true));
                assert!(!quartz.contains("* 0"), "{quartz}");
                assert!(posix == quartz || posix.contains("* 0"), "{posix} became {quartz}");
            }
        }
    }

    #[test]
    fn leaves_the_rest_of_a_pattern_alone() {
        assert_eq!(expand("0 2 * MARCH THU", "a", false), "0 2 * MARCH THU");
        assert_eq!(expand("H(3-3) 2 * * THU", "a", false), "3 2 * * THU");
        assert!(expand("H/15 * * * *", "a", false).ends_with("-59/15 * * * *"));
        assert_eq!(expand("H(7-3) 0 * * *", "a", false), "H(7-3) 0 * * *");
        assert_eq!(
            expand("H/0 H(0-18446744073709551615x) * * *", "a", false),
            "H/0 H(0-18446744073709551615x) * * *"
        );
    }
}
