//! Keeps values that were derived from the state, for as long as their inputs stay the same.

use std::any::{Any, TypeId};
use std::collections::HashMap;
use std::hash::Hash;
use std::sync::{Arc, Mutex, PoisonError};

use xxhash_rust::xxh3::Xxh3Default;

/// The most values. All are dropped when there are more, which also removes those of deleted objects.
const VALUES_MAX: usize = 100_000;

/// A value, with the hash of its inputs.
type Entry = (u128, Arc<dyn Any + Send + Sync>);

/// One value for each type and key.
#[derive(Debug, Default)]
pub(crate) struct Memory(Mutex<HashMap<(TypeId, u128), Entry>>);

/// Hashes a key, or the inputs of a value.
pub(crate) fn digest(value: impl Hash) -> u128 {
    let mut hasher = Xxh3Default::new();
    value.hash(&mut hasher);
    hasher.digest128()
}

impl Memory {
    /// Returns the value of `key`, if it was made from these inputs.
    pub(crate) fn get<T: Any + Send + Sync>(&self, key: impl Hash, inputs: u128) -> Option<Arc<T>> {
        let all = self.0.lock().unwrap_or_else(PoisonError::into_inner);
        let (_, value) = all.get(&(TypeId::of::<T>(), digest(key))).filter(|it| it.0 == inputs)?;
        Arc::clone(value).downcast().ok()
    }

    pub(crate) fn put<T: Any + Send + Sync>(
        &self,
        key: impl Hash,
        inputs: u128,
        value: T,
    ) -> Arc<T> {
        let (mut all, value) =
            (self.0.lock().unwrap_or_else(PoisonError::into_inner), Arc::new(value));
        if all.len() >= VALUES_MAX {
            all.clear();
        }
        all.insert((TypeId::of::<T>(), digest(key)), (inputs, Arc::clone(&value) as _));
        value
    }
}
