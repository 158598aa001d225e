//! A sequence of items in a temporary file.

use std::fs::File;
use std::io::{BufReader, BufWriter, Seek as _, Write as _};
use std::marker::PhantomData;

use bincode::config::standard;
use bincode::serde::{decode_from_std_read, encode_into_std_write};
use serde::Serialize;
use serde::de::DeserializeOwned;

use quorate_runtime::task::Failure;

pub(crate) struct Spool<T> {
    file: BufWriter<File>,
    pub(super) len: u64,
    item: PhantomData<T>,
}

/// The items of a spool, from the first one.
pub(crate) type Items<T> = Box<dyn Iterator<Item = Result<T, Failure>>>;

impl<T: Serialize + DeserializeOwned + 'static> Spool<T> {
    pub(super) fn new() -> Result<Self, Failure> {
        let file = BufWriter::new(tempfile::tempfile().map_err(failure)?);
        Ok(Self { file, len: 0, item: PhantomData })
    }

    pub(crate) fn is_empty(&self) -> bool {
        self.len == 0
    }

    pub(super) fn push(&mut self, item: &T) -> Result<(), Failure> {
        self.len += 1;
        encode_into_std_write(item, &mut self.file, standard()).map(drop).map_err(failure)
    }

    /// Starts to read. This ends any earlier reading, and nothing may be pushed afterwards.
    pub(super) fn items(&mut self) -> Result<Items<T>, Failure> {
        self.file.flush().and_then(|()| self.file.rewind()).map_err(failure)?;
        let mut file = BufReader::new(self.file.get_ref().try_clone().map_err(failure)?);
        let next = move |_| decode_from_std_read(&mut file, standard()).map_err(failure);
        Ok(Box::new((0..self.len).map(next)))
    }
}

fn failure(error: impl std::fmt::Display) -> Failure {
    Failure::transient(format!("cannot keep the rows in a temporary file: {error}"))
}
