//! The key `exit_codes`.

use std::ops::RangeInclusive;

use quorate_model::ExitCodes;

use crate::diagnostic::Code;
use crate::section::{Fields, Item, Reader};
use crate::table::{Schema, keys, shape};

/// Shells and interpreters use the other codes for errors and signals.
const CODES: RangeInclusive<i32> = 3..=125;

pub(crate) static EXIT_CODES: Schema = Schema {
    what: "`exit_codes`",
    pointer: "/$defs/exit_codes",
    rules: shape!({}),
    keys: keys! {
        /// Exit code that ends the task as skipped.
        "skip": {"type": "integer", "minimum": 3, "maximum": 125, "examples": [99]},
        /// Exit code that starts the task again later, without using a retry. The script first
        /// writes a delay such as `after=5m` to `$QUORATE_OUTPUT`.
        "reschedule": {"type": "integer", "minimum": 3, "maximum": 125, "examples": [98]},
    },
    later: &[],
    hints: &[],
};

/// Reads the key from the fields of a task.
pub(crate) fn read<'n>(reader: &mut Reader<'n>, task: &Fields<'n, '_>) -> Option<ExitCodes> {
    let item = task.get("exit_codes")?;
    let fields = reader.fields(item.node, &item.path, &EXIT_CODES)?;
    let [skip, reschedule] = ["skip", "reschedule"].map(|key| code(reader, fields.get(key)?));
    if skip.is_some() && skip == reschedule {
        let message = "`skip` and `reschedule` need different exit codes".to_owned();
        reader.bad_value(item, Code::Conflict, message);
    }
    Some(ExitCodes { skip, reschedule })
}

fn code<'n>(reader: &mut Reader<'n>, item: Item<'n, '_>) -> Option<i32> {
    let text = reader.fixed(item)?;
    let code = text.parse::<i32>().ok().filter(|code| CODES.contains(code));
    if code.is_none() {
        let message = format!(
            "cannot use exit code {text:?}; use {} to {}, because the others mean success, an \
             error or a signal",
            CODES.start(),
            CODES.end()
        );
        reader.bad_value(item, Code::BadValue, message);
    }
    code
}
