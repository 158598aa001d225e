//! A small cache for data of finished work, which no longer changes.
//!
//! The cache is shared by all users. Read it only after the API has shown the user the task or run
//! that the key names.

use std::collections::VecDeque;
use std::sync::{Arc, Mutex, PoisonError};

/// The `MAX` most recently used values.
#[derive(Debug)]
pub(crate) struct Memo<K, V, const MAX: usize>(Mutex<VecDeque<(K, Arc<V>)>>);

impl<K, V, const MAX: usize> Default for Memo<K, V, MAX> {
    fn default() -> Self {
        Self(Mutex::default())
    }
}

impl<K: PartialEq, V, const MAX: usize> Memo<K, V, MAX> {
    pub(crate) fn get(&self, key: &K) -> Option<Arc<V>> {
        let mut all = self.0.lock().unwrap_or_else(PoisonError::into_inner);
        let at = all.iter().position(|(known, _)| known == key)?;
        let entry = all.remove(at)?;
        let value = Arc::clone(&entry.1);
        all.push_front(entry);
        Some(value)
    }

    pub(crate) fn put(&self, key: K, value: V) -> Arc<V> {
        let mut all = self.0.lock().unwrap_or_else(PoisonError::into_inner);
        let value = Arc::new(value);
        all.push_front((key, Arc::clone(&value)));
        all.truncate(MAX);
        value
    }
}
