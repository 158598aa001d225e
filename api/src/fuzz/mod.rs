//! Fuzz tests for the parsers of workflow files and task logs.

mod document;
mod format;
mod lines;

use std::fs;
use std::path::{Path, PathBuf};

fn corpus(target: &str) -> PathBuf {
    Path::new(env!("CARGO_MANIFEST_DIR")).join("testdata/fuzz").join(target)
}

/// Returns the seed inputs: the workflow fixtures and the examples.
fn documents() -> Vec<Vec<u8>> {
    let root = Path::new(env!("CARGO_MANIFEST_DIR"));
    let folders = [root.join("spec/testdata/spec"), root.join("../examples")];
    let entries = folders.iter().flat_map(|folder| fs::read_dir(folder).expect("open folder"));
    let mut paths: Vec<_> = entries.map(|entry| entry.expect("list folder").path()).collect();
    paths.retain(|path| path.extension().is_some_and(|kind| kind == "yaml" || kind == "json"));
    paths.sort();
    paths.iter().map(|path| fs::read(path).expect("read seed file")).collect()
}
