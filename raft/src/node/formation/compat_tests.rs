//! The released bytes of the message that candidates exchange.

use quorate_pinned::Pinned;

use super::survey::Candidate;

#[test]
fn candidate_keeps_its_bytes() {
    let mut pinned = Pinned::open("formation.txt");
    pinned.check_message::<Candidate>("Candidate");
    pinned.finish();
}
