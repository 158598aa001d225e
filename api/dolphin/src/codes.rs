//! Numbers for objects that Quorate knows by name. Clients store them, so no formula may change.

use xxhash_rust::xxh3::xxh3_64;

/// Ids are positive 32-bit integers.
const ID_MAX: u64 = (1 << 31) - 1;

/// Codes have 52 bits, so that JavaScript reads them exactly.
fn code(bits: u64) -> u64 {
    (bits >> 12) | (1 << 51)
}

pub(crate) fn of_name(name: &str) -> u64 {
    code(xxh3_64(name.as_bytes()))
}

pub(crate) fn random() -> u64 {
    code(getrandom::u64().expect("the kernel provides random numbers"))
}

/// Returns the id for a code or a serial number.
pub(crate) fn id(number: u64) -> u64 {
    number.saturating_sub(1) % ID_MAX + 1
}

/// Returns the greatest serial number up to `last` that has this id.
pub(crate) fn serial(id: u64, last: u64) -> Option<u64> {
    let rounds = last.checked_sub(id)? / ID_MAX;
    (1..=ID_MAX).contains(&id).then_some(id + rounds * ID_MAX)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn ids_start_again_at_one_and_resolve_to_the_newest_number() {
        assert_eq!([1, ID_MAX, ID_MAX + 1].map(id), [1, ID_MAX, 1]);
        let found = [0, 5, 6, ID_MAX + 1].map(|id| serial(id, ID_MAX + 5));
        assert_eq!(found, [None, Some(ID_MAX + 5), Some(6), None]);
        assert_eq!(serial(6, 5), None);
    }
}
