//! Converts expressions that were stored without checked types.

use std::borrow::Cow;

use crate::{TypeError, Types, check_types};

/// Rewrites a template or a condition that was stored without checked types, so that it keeps its
/// value. Returns the text itself if it needs no change.
///
/// # Errors
///
/// If no rewrite is known to keep the value. The help says what to write instead.
pub fn convert<'t>(
    text: &'t str,
    is_condition: bool,
    types: &dyn Types,
) -> Result<Cow<'t, str>, TypeError> {
    let mut checked = check_types(text, is_condition, types)?;
    if let Some(changed) = checked.changed.pop() {
        return Err(changed);
    }
    checked.widened_states.sort_unstable();
    let mut converted = Cow::from(text);
    for at in checked.widened_states.into_iter().rev() {
        converted.to_mut().insert_str(at, " | string");
    }
    Ok(converted)
}
