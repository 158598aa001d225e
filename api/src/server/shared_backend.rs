//! The handle through which the server's state reaches the cluster.

use std::sync::Arc;

use crate::backend::Backend;

/// The backend, for state that derives `Debug`. The parts of `AppState` hold this, and not the whole.
#[derive(Clone)]
pub(crate) struct SharedBackend(pub(super) Arc<dyn Backend>);

impl std::fmt::Debug for SharedBackend {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str("Backend")
    }
}

impl std::ops::Deref for SharedBackend {
    type Target = dyn Backend;
    fn deref(&self) -> &Self::Target {
        &*self.0
    }
}
