//! Bundles that exist only in the test's memory, so that no worker can see a project folder.

use std::path::PathBuf;

use quorate_api::bundle::{MEDIA_TYPE, Writer};

use super::http::Request;
use super::node::Process;

/// The archive of a project.
#[derive(Clone, Debug)]
pub(crate) struct Bundle {
    pub(crate) id: String,
    pub(crate) archive: Vec<u8>,
}

impl Bundle {
    /// Packs files, which must be sorted by path. Shell scripts are executable.
    pub(crate) fn pack(files: &[(&str, &str)]) -> Self {
        let mut writer = Writer::new(Vec::new());
        for (path, text) in files {
            let added = writer.add(path, path.ends_with(".sh"), text.len() as u64, text.as_bytes());
            added.expect("the paths are valid and sorted");
        }
        let (summary, archive) = writer.finish().expect("memory can be written");
        Self { id: summary.id.to_string(), archive }
    }

    /// The request that uploads the archive.
    pub(crate) fn upload(&self) -> Request {
        let request = Request::new("PUT", format!("/v1/bundles/{}", self.id));
        request.header("content-type", MEDIA_TYPE).body(self.archive.clone())
    }

    /// Where a node stores the archive.
    pub(crate) fn path_on(&self, node: &Process) -> PathBuf {
        node.setup.home.join("bundles").join(&self.id)
    }

    /// Whether a node has an intact copy.
    pub(crate) fn is_on(&self, node: &Process) -> bool {
        std::fs::read(self.path_on(node)).is_ok_and(|stored| stored == self.archive)
    }
}
