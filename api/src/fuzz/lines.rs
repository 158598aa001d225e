//! F9: a log parses to the same lines however it is chunked, and no byte is lost.

use quorate_fuzz::Fuzz;

use super::corpus;
use crate::lines::Lines;

/// The first byte is the chunk size, and the rest is the log.
fn read_log(input: &[u8]) -> String {
    let Some((&size, log)) = input.split_first() else { return "nothing".to_owned() };
    let pieces = log.chunks(usize::from(size).max(1));
    let (mut whole, mut pieced) = (Lines::new(0), Lines::new(0));
    let mut expected = whole.push(log);
    expected.extend(whole.rest());
    let mut found: Vec<_> = pieces.flat_map(|piece| pieced.push(piece)).collect();
    found.extend(pieced.rest());
    assert_eq!(found, expected, "the lines depend on the chunk size");

    let end = found.last().map_or(0, |line| line.next);
    assert_eq!(end, log.len() as u64, "bytes were skipped");
    let text: usize = found.iter().map(|line| line.text.len()).sum();
    assert!(text <= log.len(), "more text than bytes");
    let is_ours = found.iter().any(|line| !line.view().ts.is_empty());
    resume_anywhere(log, &found.iter().map(|line| line.next).collect::<Vec<_>>());
    if is_ours { "lines of ours".to_owned() } else { "lines of others".to_owned() }
}

/// Checks that resuming at the end of a line yields the remaining lines.
fn resume_anywhere(log: &[u8], ends: &[u64]) {
    for (at, &end) in ends.iter().enumerate().take(4) {
        let from = usize::try_from(end).expect("the offset is within the log");
        let mut lines = Lines::new(end);
        let mut rest: Vec<u64> = lines.push(&log[from..]).iter().map(|line| line.next).collect();
        rest.extend(lines.rest().map(|line| line.next));
        // The first line is skipped if it looks like a fragment.
        let expected = &ends[at + 1..];
        assert!(rest == expected || rest == expected[1..], "{rest:?} for {expected:?}");
    }
}

fn seeds() -> Vec<Vec<u8>> {
    let log = "2026-11-20T09:30:00.1Z stdout F one\n\
        2026-11-20T09:30:00.2Z stderr P tw\n\
        2026-11-20T09:30:00.3Z stderr F o  o\n\
        2026-11-20T09:30:00.4Z stdout F \x1b[31mr\u{e4}d\x1b[0m\n\
        not ours\n\
        2026-11-20T09:30:00.5Z stdout F end";
    [1, 7, 200].map(|size| [&[size], log.as_bytes()].concat()).into()
}

#[test]
fn no_log_loses_a_byte() {
    let demanded = &["lines of ours", "lines of others"];
    Fuzz { corpus: corpus("lines"), seeds: seeds(), demanded }.run(read_log);
}
