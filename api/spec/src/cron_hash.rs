//! `H` in a cron expression: a number derived from a hash of the workflow name. It spreads load, so
//! that a hundred hourly workflows do not all start at minute zero.

use xxhash_rust::xxh3::xxh3_64;

/// The range of each field after the seconds. Days stop at 28, which every month has.
const RANGES: [(u64, u64); 5] = [(0, 59), (0, 23), (1, 28), (1, 12), (0, 6)];

/// Replaces `H`, `H/15` and `H(0-7)` with numbers.
pub(crate) fn expand(pattern: &str, name: &str) -> String {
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
        number(field, range, chance).unwrap_or_else(|| (*field).to_owned())
    });
    settled.collect::<Vec<_>>().join(" ")
}

/// Returns `None` if the field has no `H`, or an invalid one that the cron parser will reject.
fn number(field: &str, (least, most): (u64, u64), chance: u64) -> Option<String> {
    let rest = field.strip_prefix('H')?;
    if let Some(step) = rest.strip_prefix('/') {
        let step: u64 = step.parse().ok().filter(|step| (1..=most).contains(step))?;
        return Some(format!("{}-{most}/{step}", least + chance % step));
    }
    let (least, most) = match rest.strip_prefix('(').and_then(|rest| rest.strip_suffix(')')) {
        Some(range) => {
            let (first, last) = range.split_once('-')?;
            (first.parse::<u64>().ok()?, last.parse::<u64>().ok()?)
        }
        None if rest.is_empty() => (least, most),
        None => return None,
    };
    let count = most.checked_sub(least)?.checked_add(1)?;
    Some((least + chance % count).to_string())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn hash_is_stable_and_varies_by_name() {
        assert_eq!(expand("H H * * *", "etl"), expand("H H * * *", "etl"));
        let minutes: std::collections::BTreeSet<String> =
            (0..100).map(|n| expand("H * * * *", &format!("w{n}"))).collect();
        assert!(minutes.len() > 40, "{minutes:?}");
    }

    #[test]
    fn leaves_the_rest_of_a_pattern_alone() {
        assert_eq!(expand("0 2 * MARCH THU", "a"), "0 2 * MARCH THU");
        assert_eq!(expand("H(3-3) 2 * * THU", "a"), "3 2 * * THU");
        assert!(expand("H/15 * * * *", "a").ends_with("-59/15 * * * *"));
        assert_eq!(expand("H(7-3) 0 * * *", "a"), "H(7-3) 0 * * *");
        assert_eq!(
            expand("H/0 H(0-18446744073709551615x) * * *", "a"),
            "H/0 H(0-18446744073709551615x) * * *"
        );
    }
}
