//! The format 1 bytes of the public types. `src/compat_tests.rs` and `raft/src/compat_tests.rs`
//! check the private ones.

#[path = "pinned/mod.rs"]
mod pinned;

use quorate_model::workflow::Definition;
use quorate_model::{Answer, Command, Deed, Entry, Rejection, Reply, Run, State};
use quorate_raft::ProposeError;
use quorate_raft::codec::{Greeting, Hello};
use serde::{Deserialize, Serialize};

use pinned::{Pinned, compare};

#[test]
fn public_types_keep_their_bytes() {
    let mut pinned = Pinned::open("tests/compat/v1/variants/public.txt");
    // The history stores runs, definitions and audit records.
    pinned.check::<Definition>("Definition");
    pinned.check::<Run>("Run");
    pinned.check::<Deed>("Deed");
    // The log stores entries. Snapshots store the state, which includes cached replies.
    pinned.check::<Command>("Command");
    pinned.check::<Reply>("Reply");
    pinned.check::<Rejection>("Rejection");
    pinned.check::<Entry>("Entry");
    pinned.check::<Answer>("Answer");
    pinned.check::<State>("State");
    pinned.check::<Hello>("Hello");
    pinned.check::<Greeting>("Greeting");
    pinned.check::<ProposeError>("ProposeError");
    pinned.finish();
}

const SAMPLE: &str = "000102 Span{from:1,to:2}";

#[test]
fn appended_variants_and_skipped_fields_pass() {
    #[derive(Serialize, Deserialize)]
    enum Grown {
        Span {
            from: u8,
            to: u8,
            #[serde(skip_deserializing, skip_serializing_if = "Option::is_none")]
            step: Option<u8>,
        },
        Appended,
    }
    assert_eq!(compare::<Grown>(SAMPLE), Ok(()));
}

#[test]
fn reordered_added_and_removed_fields_fail() {
    #[derive(Serialize, Deserialize)]
    enum Swapped {
        Span { to: u8, from: u8 },
    }
    #[derive(Serialize, Deserialize)]
    enum Inserted {
        Other { from: u8, to: u8 },
        Span { from: u8, to: u8 },
    }
    #[derive(Serialize, Deserialize)]
    enum Added {
        Span { from: u8, to: u8, step: Option<u8> },
    }
    #[derive(Serialize, Deserialize)]
    enum Removed {
        Span { from: u8 },
    }
    assert!(compare::<Swapped>(SAMPLE).unwrap_err().starts_with("decodes to another value"));
    assert!(compare::<Inserted>(SAMPLE).unwrap_err().starts_with("decodes to another value"));
    assert!(compare::<Added>(SAMPLE).unwrap_err().starts_with("cannot decode"));
    assert!(compare::<Removed>(SAMPLE).unwrap_err().starts_with("decoded only 2 of 3 bytes"));
}
