//! The released examples still compile to the definitions that the released binary stored.

use std::fs;

use quorate_api::spec;

use crate::harness::{fixture, fixture_json};

#[test]
fn released_examples_keep_their_definition_ids() {
    let ids = fixture_json("definition-ids.json");
    let ids = ids.as_object().expect("ids by path");
    assert_eq!(ids.len(), 33);
    for (path, released) in ids {
        let text = fs::read_to_string(fixture(path)).expect(path);
        let name = spec::name_of_file(path);
        let parsed = spec::parse(&text, name.as_deref()).expect(path);
        assert_eq!(format!("{:032x}", parsed.definition.id().0), *released, "{path}");
    }
}
