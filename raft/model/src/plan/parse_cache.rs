//! Keeps large parameters and outputs parsed between planning passes.
//!
//! A loop takes about one pass per item. Its list is often a parameter or the outputs of another
//! loop, so parsing that list in every pass would take quadratic time.

use std::collections::VecDeque;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use quorate_expression::SharedValue;

use crate::state::State;
use crate::types::child::COLLECTED_BYTES_MAX;
use crate::types::id::{Json, RunId};

/// A smaller document is parsed again.
const DOCUMENT_BYTES_MIN: usize = 4 * 1024;

/// Limits on the cached documents. A parsed document takes many times the size of its text.
const DOCUMENTS_MAX: usize = 64;
const TEXT_BYTES_MAX: usize = 4 * COLLECTED_BYTES_MAX;

/// Parsed JSON documents, found by their text, so the cache never changes a result. Clones share
/// their content.
#[derive(Clone, Debug, Default)]
pub struct ParseCache(Arc<Mutex<VecDeque<Cached>>>);

#[derive(Debug)]
struct Cached {
    /// The run that read the document first.
    run: RunId,
    text: Json,
    value: SharedValue,
}

impl ParseCache {
    /// Drops the documents of finished runs.
    pub fn trim(&self, state: &State) {
        let is_open = |it: &Cached| state.runs().get(&it.run).is_some_and(|run| !run.has_ended());
        self.documents().retain(is_open);
    }

    pub(super) fn parse(&self, run: RunId, text: &Json) -> SharedValue {
        if text.as_str().len() < DOCUMENT_BYTES_MIN {
            return SharedValue::new(&text.value());
        }
        if let Some(found) = self.documents().iter().find(|it| it.text == *text) {
            return found.value.clone();
        }
        let value = SharedValue::new(&text.value());
        let mut documents = self.documents();
        documents.push_back(Cached { run, text: text.clone(), value: value.clone() });
        while documents.len() > DOCUMENTS_MAX
            || documents.iter().map(|it| it.text.as_str().len()).sum::<usize>() > TEXT_BYTES_MAX
        {
            documents.pop_front();
        }
        value
    }

    fn documents(&self) -> MutexGuard<'_, VecDeque<Cached>> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn cache_is_bounded_and_forgets_finished_runs() {
        let cache = ParseCache::default();
        for (bytes, kept) in [(1, 0), (DOCUMENT_BYTES_MIN, DOCUMENTS_MAX), (200_000, 20)] {
            for number in (0..70).map(|number| number.to_string()) {
                let text = Json::new(&json!({"filler": "x".repeat(bytes), "number": number}));
                assert_eq!(cache.parse(RunId::default(), &text).string("number"), Some(number));
            }
            assert_eq!(cache.documents().len(), kept);
        }
        cache.trim(&State::default());
        assert!(cache.documents().is_empty());
    }
}
