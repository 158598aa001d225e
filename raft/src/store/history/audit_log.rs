//! The audit trail, keyed by record number, newest first.

use quorate_model::AuditRecord;

use super::Record;
use super::index::after;
use super::trees::{pack, unpack};
use crate::error::HistoryError;
use crate::platform::kv::{ALL, Tree};

/// Audit records retained; the oldest is dropped beyond this. About 200 MB, or 100 days at 10,000
/// records a day.
const DEEDS_KEPT_MAX: u64 = 1_000_000;

/// Sorts newest first.
pub(super) fn key(number: u64) -> [u8; 8] {
    (!number).to_be_bytes()
}

pub(super) fn store(tree: &dyn Tree, record: &AuditRecord) -> Result<(), HistoryError> {
    let value = pack(record);
    let typical_bytes = value.len();
    tree.insert(&key(record.number), value)?;
    match record.number.checked_sub(DEEDS_KEPT_MAX) {
        Some(first) => tree.remove_sized(&key(first), typical_bytes),
        None => Ok(()),
    }
}

pub(super) fn newest(
    tree: &dyn Tree,
    before: Option<u64>,
) -> impl Iterator<Item = Result<AuditRecord, HistoryError>> + use<> {
    let range = before.map_or(ALL, |before| after(key(before)));
    tree.range(range).map(|item| item.and_then(|(_, value)| unpack(&value)))
}

/// Counts the records up to number `last` that should be retained but are absent.
pub(super) fn count_missing(tree: &dyn Tree, last: u64) -> Result<u64, HistoryError> {
    let mut missing = Vec::new();
    for number in last.saturating_sub(DEEDS_KEPT_MAX) + 1..=last {
        if !tree.contains(&key(number))? {
            missing.push(number);
        }
    }
    // Newer records may have displaced the oldest ones meanwhile.
    let newest = newest(tree, None).next().transpose()?.map_or(0, |record| record.number);
    Ok(missing.iter().filter(|&&number| number + DEEDS_KEPT_MAX > newest).count() as u64)
}

/// Converts a stored audit record for transfer to another node.
pub(super) fn record(key: &[u8], value: Vec<u8>) -> Option<Record> {
    Some(Record::Deed { number: !u64::from_be_bytes(key.try_into().ok()?), value })
}

#[cfg(test)]
mod tests {
    use quorate_model::{Actor, AuditAction, LogStamp};

    use std::sync::Arc;

    use super::super::trees::Trees;
    use super::*;
    use crate::platform::kv::{SledStore, Store};

    fn deed(number: u64) -> AuditRecord {
        let (mark, asker) = (LogStamp::default(), Actor::default());
        AuditRecord { number, mark, asker, gist: AuditAction::new("set", "pool", &"p") }
    }

    #[test]
    fn replay_does_not_overwrite_stored_audit_records() {
        let dir = tempfile::tempdir().unwrap();
        let sled = Arc::new(SledStore::open(dir.path()).unwrap());
        let before = Trees::open(sled.clone()).unwrap();
        before.store_audit_record(&deed(1)).unwrap();
        let after = Trees::open(sled).unwrap();
        let other = AuditRecord { gist: AuditAction::new("delete", "pool", &"p"), ..deed(1) };
        after.store_audit_record(&other).unwrap();
        after.store_audit_record(&deed(2)).unwrap();
        let kept: Vec<AuditRecord> = newest(&*after.deeds, None).map(Result::unwrap).collect();
        assert_eq!(kept, [deed(2), deed(1)]);
    }

    #[test]
    fn drops_oldest_audit_record_beyond_limit() {
        let dir = tempfile::tempdir().unwrap();
        let tree = SledStore::open(dir.path()).unwrap().tree("deeds").unwrap();
        let numbers = |before| {
            let found = newest(&*tree, before).map(|record| record.unwrap().number);
            found.collect::<Vec<_>>()
        };
        for number in [1, 2, DEEDS_KEPT_MAX] {
            store(&*tree, &deed(number)).unwrap();
        }
        assert_eq!(numbers(None), [DEEDS_KEPT_MAX, 2, 1]);
        store(&*tree, &deed(DEEDS_KEPT_MAX + 1)).unwrap();
        assert_eq!(numbers(Some(DEEDS_KEPT_MAX + 1)), [DEEDS_KEPT_MAX, 2]);
    }
}
