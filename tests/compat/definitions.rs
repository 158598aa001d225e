//! The released examples still compile to the definitions that the released binary stored, so
//! applying an unchanged project after an upgrade creates no version.

use std::path::Path;

use quorate_model::FormatVersion;

use crate::harness::{Sandbox, for_each_release};

/// The examples that use a shipped template whose script was corrected in 0.5.0. A
/// definition contains that script, so these must get a new version to receive the correction.
const CORRECTED: [&str; 1] = ["examples/templates/warehouse.quorate.yaml"];

#[test]
fn released_examples_keep_their_definition_ids() {
    for_each_release(|release| {
        let ids = release.json("definition-ids.json");
        let ids = ids.as_object().expect("ids by path");
        assert!(ids.len() >= 33, "the recorded ids are incomplete");
        // The data folder has the other settings that the examples refer to.
        let mut sandbox = Sandbox::with(release, &["data", "examples"]);
        sandbox.start_server();
        sandbox.run("channel set night log");
        sandbox.run("pool set reports 2");
        let paths: Vec<_> = ids.keys().map(String::as_str).collect();
        // Examples in different folders may have the same name, which one command refuses.
        for files in paths.chunk_by(|a, b| Path::new(a).parent() == Path::new(b).parent()) {
            sandbox.run(&format!("apply {}", files.join(" ")));
        }

        // The API does not show definition ids, but a backup has them.
        sandbox.run("snapshot save examples.snapshot");
        let state = sandbox.state_in("examples.snapshot");
        for (path, released) in ids {
            let mut versions = state.workflows().values().flat_map(|it| it.versions.values());
            let is_kept = versions.any(|it| format!("{:032x}", it.definition.0) == *released);
            let is_corrected =
                release.format < FormatVersion::V5 && CORRECTED.contains(&path.as_str());
            assert_eq!(is_kept, !is_corrected, "{path}");
        }
    });
}
