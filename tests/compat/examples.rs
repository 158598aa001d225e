//! The examples of the newest release still compile, and those of all releases convert.

use std::collections::BTreeSet;
use std::path::Path;

use quorate_api::spec::migrate;
use quorate_pinned::{newest_release, releases};
use quorate_test_support::machine::Need;
use quorate_test_support::skip::{lacks, skipped};

use crate::harness::Sandbox;

#[test]
fn examples_of_the_newest_release_are_accepted_unchanged() {
    if lacks(Need::Program("python3")) {
        return skipped();
    }
    let release = newest_release();
    let listed = release.text("interfaces/examples.txt");
    let paths: Vec<_> = listed.lines().filter(|path| path.contains(".quorate.")).collect();
    assert!(paths.len() >= 33, "the list is incomplete");
    // The data folder has the other settings that the examples refer to.
    let mut sandbox = Sandbox::with(release, &["data", "examples"]);
    sandbox.start_server();
    sandbox.finalize();
    sandbox.run("channel set night log");
    sandbox.run("pool set reports 2");
    // Examples in different folders may have the same name, which one command refuses.
    for files in paths.chunk_by(|a, b| Path::new(a).parent() == Path::new(b).parent()) {
        sandbox.run(&format!("apply {}", files.join(" ")));
    }
}

/// The backup has a namespace for each folder of each release, such as `v2-templates`.
#[test]
fn stored_examples_of_every_release_are_converted() {
    let state = Sandbox::with(newest_release(), &[]).state_in("examples.snapshot");
    let (mut counts, mut editions) = (vec![0; releases().count()], BTreeSet::new());
    for (name, workflow) in state.workflows() {
        let definition = state.definition(workflow.latest().1.definition);
        counts[name.as_str()[1..2].parse::<usize>().unwrap() - 1] += 1;
        if definition.is_older() {
            let converted = migrate::convert(definition);
            let converted = converted.unwrap_or_else(|obstacles| panic!("{name}: {obstacles:#?}"));
            editions.extend(*converted.converted_from);
        }
    }
    assert!(counts.iter().all(|&count| count >= 33), "{counts:?}");
    assert_eq!(editions, BTreeSet::from([1, 2]));
}
