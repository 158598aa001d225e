//! Runs the goldenscripts in `testscripts/`: commands in, transcript out.
//! Regenerate with `UPDATE_GOLDENFILES=1 cargo test`, then read the diff.

use test_each_file::test_each_path;

use crate::script;

test_each_path! { in "./raft/model/testscripts" => run_script }

fn run_script(path: &std::path::Path) {
    goldenscript::run(&mut script::Script::default(), path).expect("script failed");
}
