//! Tests the comparison of samples. The `compat_tests.rs` files of the crates apply it to their
//! types.

use quorate_pinned::compare;
use serde::{Deserialize, Serialize};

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
