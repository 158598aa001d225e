//! F2: fuzzes log recovery. Any segment is read, repaired or rejected, and a log that opened once
//! has the same contents when it is reopened.

use std::path::Path;
use std::sync::Arc;

use quorate_fuzz::Fuzz;
use quorate_raft::sim_disk::{Image, SimDisk};
use quorate_raft::store::wal::{OpenError, Wal, WalOptions};

use crate::storage::model::{Model, Step};

/// A single segment, and a cache so small that almost all reads go to disk.
const ONE_SEGMENT: WalOptions = WalOptions { segment_bytes: 1 << 20, cache_bytes: 100 };

/// The name of the first segment.
const FILE: &str = "0000000000000001.wal";

/// The sizes of the segment header and the frame header.
const HEAD_BYTES: usize = 64;
const FRAME_HEAD_BYTES: usize = 16;

fn open(disk: &SimDisk) -> Result<Wal, OpenError> {
    Wal::open(Arc::new(disk.clone()), ONE_SEGMENT)
}

/// The first byte selects whether checksums are repaired. The rest is the first segment.
fn read_segment(input: &[u8]) -> String {
    let Some((&mode, bytes)) = input.split_first() else { return "nothing".to_owned() };
    let mut bytes = bytes.to_vec();
    if mode % 2 == 1 {
        seal(&mut bytes);
    }
    let disk = SimDisk::new(Image::from([(FILE.to_owned(), bytes)]));
    let wal = match open(&disk) {
        Ok(wal) => wal,
        Err(OpenError::Broken { .. }) => return "broken".to_owned(),
        Err(OpenError::Missing { .. }) => return "missing".to_owned(),
        Err(OpenError::Foreign { .. }) => return "of another node".to_owned(),
        Err(OpenError::Version { .. }) => return "of a later version".to_owned(),
        Err(error) => panic!("{error}"),
    };
    let mut model = Model::of(&wal);
    let found = model.entries.len();
    let indexes = model.entries.keys().copied();
    let first = indexes.clone().next().unwrap_or(0);
    assert!(indexes.eq(first..first + found as u64), "the entry indexes have a gap");
    append_and_close(wal, &mut model);
    let again = open(&disk).expect("a recovered log reopens");
    assert_eq!(Model::of(&again), model.visible(), "the log changed on reopening");
    if found == 0 { "an empty log".to_owned() } else { "a log with entries".to_owned() }
}

/// Appends to the recovered log and closes it.
fn append_and_close(wal: Wal, model: &mut Model) {
    let may_overflow = model.last.is_some_and(|last| last.index > u64::MAX / 2);
    if may_overflow {
        return drop(wal);
    }
    let runtime = tokio::runtime::Builder::new_current_thread().build().unwrap();
    for step in [Step::Vote, Step::Append(vec![9, 300])] {
        let ack = runtime.block_on(model.step(&step, &wal));
        ack.expect("both steps are acknowledged").recv().unwrap().unwrap();
    }
    drop(wal);
}

/// Repairs the checksums of a segment's header and frames.
fn seal(bytes: &mut [u8]) {
    let Some((head, frames)) = bytes.split_at_mut_checked(HEAD_BYTES) else { return };
    let number: [u8; 8] = head[12..20].try_into().unwrap();
    let (fields, crc) = head.split_at_mut(HEAD_BYTES - 4);
    crc.copy_from_slice(&crc32c::crc32c(fields).to_le_bytes());
    let mut start = 0;
    while let Some(head) = frames.get(start..start + FRAME_HEAD_BYTES) {
        let length = u32::from_le_bytes(head[4..8].try_into().unwrap()) as usize;
        let end = start + FRAME_HEAD_BYTES + length;
        let Some(frame) = frames.get_mut(start..end) else { return };
        let place = crc32c::crc32c(&number);
        let place = crc32c::crc32c_append(place, &((HEAD_BYTES + start) as u64).to_le_bytes());
        let crc = crc32c::crc32c_append(place, &frame[FRAME_HEAD_BYTES..]);
        frame[8..12].copy_from_slice(&crc.to_le_bytes());
        let crc = crc32c::crc32c_append(place, &frame[..12]);
        frame[12..16].copy_from_slice(&crc.to_le_bytes());
        start = end.next_multiple_of(8);
    }
}

fn seeds() -> Vec<Vec<u8>> {
    let steps = [
        Step::Vote,
        Step::Append(vec![40, 0, 80]),
        Step::Commit,
        Step::Append(vec![100]),
        Step::Truncate(1),
        Step::Vote,
        Step::Append(vec![60, 1]),
        Step::Purge(2),
        Step::Append(vec![5]),
    ];
    let segment = |count: usize| {
        let disk = SimDisk::default();
        let runtime = tokio::runtime::Builder::new_current_thread().build().unwrap();
        let (wal, mut model) = (open(&disk).unwrap(), Model::default());
        for step in &steps[..count] {
            if let Some(ack) = runtime.block_on(model.step(step, &wal)) {
                ack.recv().unwrap().unwrap();
            }
        }
        drop(wal);
        let mut bytes = disk.image().remove(FILE).unwrap();
        let end = bytes.iter().rposition(|byte| *byte != 0).unwrap() + 9;
        bytes.truncate(end.next_multiple_of(8));
        bytes
    };
    let lengths = [0, 2, 3, 6, steps.len()];
    let both = |count| [0, 1].map(|mode| [&[mode], segment(count).as_slice()].concat());
    lengths.into_iter().flat_map(both).collect()
}

#[test]
fn recovery_never_panics_and_is_repeatable() {
    let corpus = Path::new(env!("CARGO_MANIFEST_DIR")).join("testdata/fuzz/segment");
    let demanded = &["a log with entries", "an empty log", "broken"];
    Fuzz { corpus, seeds: seeds(), demanded }.run(read_segment);
}

/// Reads a log whose frames hold these records, given as kind and body. Its checksums are valid.
fn read_records(records: &[(u8, Vec<u8>)]) -> String {
    let mut input = seeds().swap_remove(1);
    for (kind, body) in records {
        let length = u32::try_from(body.len()).unwrap();
        let frame = [*b"QFrm", (length + 5).to_le_bytes(), [0; 4], [0; 4]].concat();
        input.extend([&frame[..], &[*kind], &length.to_le_bytes(), body].concat());
        input.resize(1 + (input.len() - 1).next_multiple_of(8), 0);
    }
    read_segment(&input)
}

#[test]
fn record_that_contradicts_the_entries_is_refused() {
    let position = |term: u64, index: u64| [term, 1, index].map(u64::to_le_bytes).concat();
    let entry = |index| (2, [position(1, index), vec![1]].concat());
    let truncate = |term, index| (3, position(term, index));
    let last = |index| (7, position(1, index));

    assert_eq!(read_records(&[entry(0), entry(1), truncate(1, 0)]), "a log with entries");
    for wrong in [truncate(1, 2), truncate(2, 0), truncate(1, u64::MAX), last(0), last(2)] {
        assert_eq!(read_records(&[entry(0), entry(1), wrong.clone()]), "broken", "{wrong:?}");
    }
    assert_eq!(read_records(&[entry(u64::MAX)]), "broken");
}

#[test]
fn log_with_the_largest_incarnation_opens() {
    assert_eq!(read_records(&[(6, u64::MAX.to_le_bytes().to_vec())]), "an empty log");
}
