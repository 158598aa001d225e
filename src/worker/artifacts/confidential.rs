//! Marks the saved artifacts that contain one of their task's secrets, so that only authors get them.
//!
//! A mark lists the places of the secrets, so that a task which takes the file masks them too.

use std::fs;
use std::io;

use quorate_runtime::protocol::mask::Masks;
use quorate_wire::previews::CONFIDENTIAL;

use crate::workspace::directory::{AttemptDir, open_to_read};

/// Returns the names of the marked artifacts. Repeating this changes nothing.
pub(super) fn mark(place: &AttemptDir, masks: &Masks) -> io::Result<Vec<String>> {
    let (root, mut marked) = (place.artifacts(), Vec::new());
    let Some(search) = masks.search()?.filter(|_| root.is_dir()) else { return Ok(marked) };
    for (name, path) in place.files()?.0 {
        let Some(name) = name else { continue };
        let places = search.find_in(open_to_read(&path)?)?;
        if !places.is_empty() {
            let mark = root.join(CONFIDENTIAL).join(&name);
            mark.parent().map_or(Ok(()), fs::create_dir_all)?;
            fs::write(mark, serde_json::to_vec(&places)?)?;
            marked.push(name);
        }
    }
    Ok(marked)
}
