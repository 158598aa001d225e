//! Keeps a function of release 0.2.0 working. New code asks the record for its [`Reason`].

use std::borrow::Cow;

use quorate_model::Reason;

/// Returns the display wording of a sentence that formats 1 and 2 store, and any other text
/// unchanged. Never pass a user's text: it may happen to match such a sentence.
#[must_use]
pub fn reword(message: &str) -> Cow<'_, str> {
    let shown = Reason::guess(message).to_string();
    if shown == message { Cow::Borrowed(message) } else { Cow::Owned(shown) }
}
