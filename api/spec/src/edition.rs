//! The `edition` key. There is one language, so the key selects nothing.

use crate::diagnostic::Code;
use crate::section::{Item, Reader};

/// The only valid value.
const EDITION: u32 = 3;

const UPGRADE: &str = "remove `edition`, and `quorate diff` or `quorate apply` prints the keys that \
                       keep the meaning of the stored workflow; if `quorate import` wrote the \
                       file, you can import it again instead";

/// Reads the key of a workflow file or a project file.
pub(crate) fn read<'n>(reader: &mut Reader<'n>, item: Item<'n, '_>) -> Option<u32> {
    let (message, help) = match reader.fixed(item)? {
        "3" => return Some(EDITION),
        old @ ("1" | "2") => (format!("edition {old} is no longer supported"), UPGRADE),
        other => (format!("unknown edition {other:?}"), "remove `edition`"),
    };
    reader.report.error_with_help(Code::Edition, item.node.place, &item.path, message, help);
    None
}
