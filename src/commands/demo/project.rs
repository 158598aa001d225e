//! The project that the demo runs, embedded in the binary.

use std::fs::File;
use std::io;
use std::path::Path;

use quorate_api::bundle::Writer;
use quorate_model::BundleId;

/// The workflow file.
pub(super) const WORKFLOW: &str = include_str!("../../../examples/crates.quorate.yaml");

macro_rules! scripts {
    ($($path:literal),* $(,)?) => {
        &[$(($path, include_str!(concat!("../../../examples/", $path)))),*]
    };
}

/// The path and content of each script, sorted by path as a bundle requires.
pub(super) const SCRIPTS: &[(&str, &str)] = scripts![
    "crates/depth.sh",
    "crates/direct.sh",
    "crates/duplicates.sh",
    "crates/edges.sh",
    "crates/ends.sh",
    "crates/layers.sh",
    "crates/packages.sh",
    "crates/reach.sh",
    "crates/recount.sh",
    "crates/report.sh",
    "crates/sources.sh",
    "crates/transitive.sh",
    "crates/verify.sh",
];

/// Writes the scripts as a bundle to `archive`.
///
/// # Errors
///
/// If the file cannot be written.
pub(super) fn pack(archive: &Path) -> io::Result<BundleId> {
    let mut writer = Writer::new(File::create(archive)?);
    for (path, script) in SCRIPTS {
        writer.add(path, true, script.len() as u64, script.as_bytes())?;
    }
    Ok(writer.finish()?.0.id)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_script_of_the_example_is_embedded() {
        let folder = Path::new(env!("CARGO_MANIFEST_DIR")).join("examples/crates");
        let names = folder.read_dir().unwrap().map(|entry| entry.unwrap().file_name());
        let mut paths: Vec<_> = names.map(|name| format!("crates/{}", name.display())).collect();
        paths.sort();
        assert_eq!(paths, SCRIPTS.iter().map(|&(path, _)| path).collect::<Vec<_>>());
    }
}
