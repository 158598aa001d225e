//! The keys `paced`, `from_start` and `first_window` of `catchup`.

use quorate_model::workflow::{CatchUpMode, Definition, OnConflict, Pacing, Timing};

use crate::diagnostic::Code;
use crate::section::{Fields, Reader};

/// Reads the keys from the mapping of `catchup`.
pub(super) fn read<'n>(
    reader: &mut Reader<'n>,
    fields: &Fields<'n, '_>,
    mode: CatchUpMode,
) -> Option<Pacing> {
    let is_paced = fields.get("paced").is_some_and(|item| reader.flag(item));
    let from_start = fields.get("from_start").is_some_and(|item| reader.flag(item));
    let first_window = fields.get("first_window").and_then(|item| reader.duration(item));
    let takes_last = is_paced && mode == CatchUpMode::Last;
    for (key, is_wrong, fix) in [
        ("paced", is_paced && mode == CatchUpMode::None, "requires `mode: last` or `mode: all`"),
        ("from_start", from_start && !is_paced, "requires `paced: true`"),
        ("first_window", !takes_last, "requires `mode: last` and `paced: true`"),
        ("skip_paused", is_paced, "cannot be used with `paced`; remove one of them"),
        ("limit", is_paced, "cannot be used with `paced`; remove one of them"),
        ("window", is_paced, "cannot be used with `paced`; remove one of them"),
    ] {
        if let Some(item) = fields.get(key).filter(|_| is_wrong) {
            reader.bad_value(item, Code::Conflict, format!("`{key}` {fix}"));
        }
    }
    is_paced.then_some(Pacing { from_start, first_window })
}

/// Checks that the rest of the workflow has the settings that a paced catch-up needs.
pub(crate) fn check<'n>(reader: &mut Reader<'n>, fields: &Fields<'n, '_>, definition: &Definition) {
    let Some(item) = fields.get("catchup") else { return };
    let limit = definition.concurrency.as_ref();
    let queues = limit.is_some_and(|it| it.on_conflict == OnConflict::Queue && it.key.is_none());
    if !queues && definition.schedules.iter().any(|it| it.catch_up.pacing.is_some()) {
        let message = "`paced` requires a concurrency limit that queues and has no key, such as \
                       `concurrency: {limit: 4}`";
        reader.bad_value(item, Code::Conflict, message.to_owned());
    }
    for it in &definition.schedules {
        let has_start = it.start.is_some() || matches!(it.timing, Timing::At { .. });
        if it.catch_up.is_from_start() && it.catch_up.mode == CatchUpMode::All && !has_start {
            let message = format!("`from_start` requires a `start` in schedule {}", it.name);
            reader.bad_value(item, Code::Conflict, message);
        }
    }
}
