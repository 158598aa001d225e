//! An old name that `api/spec/src/wait.rs` still calls.

impl crate::types::workflow::Wait {
    #[doc(hidden)]
    #[must_use]
    pub fn looks(&self) -> usize {
        self.sensor_count()
    }
}
