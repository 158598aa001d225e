//! The immutable layers of the store, and reads that merge them.

use std::io;
use std::ops::Bound;
use std::panic::{AssertUnwindSafe, catch_unwind};
use std::sync::Arc;

use super::TREES;
use super::block::{Block, Change, damaged};
use super::buffer::Buffer;
use super::journal::{Catalog, failed};
use super::segment::{Cache, Segment};
use crate::error::HistoryError;
use crate::platform::kv::{Store, Tree};

/// Greater than every key, because a key begins with the position of its tree in [`TREES`].
pub(super) const END: &[u8] = &[u8::MAX];

/// A tree and a key in the plain store, written last. sled replaces a missing file with an empty
/// store and drops a damaged tail, both silently; the absence of this key reveals that.
const CLOSED: &str = "closed";

/// The plain store is read in blocks of this many entries.
const PLAIN_ENTRIES: usize = 8;

/// Everything below the active write buffer, newest layer first.
#[derive(Clone, Debug, Default)]
pub(super) struct Layers {
    /// The buffer that is being sealed.
    pub(super) frozen: Option<Arc<Buffer>>,
    /// Oldest first.
    pub(super) segments: Vec<Arc<Segment>>,
    pub(super) plain: Option<Arc<Plain>>,
}

impl Layers {
    pub(super) fn catalog(&self) -> Catalog {
        let segments = self.segments.iter().map(|segment| segment.id).collect();
        Catalog { has_plain: self.plain.is_some(), segments }
    }

    /// Passes the value of a key to `read`.
    pub(super) fn get<T>(
        &self,
        key: &[u8],
        cache: &Cache,
        read: impl FnOnce(&[u8]) -> T,
    ) -> io::Result<Option<T>> {
        if let Some(change) = self.frozen.as_ref().and_then(|frozen| frozen.get(key)) {
            return Ok(change.value().map(read));
        }
        for segment in self.segments.iter().rev() {
            if let Some(block) = segment.block_of(key, cache)
                && let Some((found, change)) = block.entry(block.seek(key))
                && found == key
            {
                return Ok(change.value().map(read));
            }
        }
        let Some(plain) = &self.plain else { return Ok(None) };
        let value = plain.tree(key[0]).get(&key[1..]).map_err(failed)?;
        Ok(value.as_deref().map(read))
    }

    /// Returns a cursor for each layer, newest first, that is good for the first `count` keys in
    /// `from..to`. The range must begin in the only tree that it covers.
    pub(super) fn cursors<'a>(
        &'a self,
        (from, to): (&[u8], &[u8]),
        count: usize,
        cache: &'a Cache,
    ) -> io::Result<Vec<Cursor<'a>>> {
        let mut cursors = Vec::new();
        cursors.extend(self.frozen.iter().map(|frozen| Cursor::of(frozen.copy(from, to, count))));
        for segment in self.segments.iter().rev() {
            cursors.push(Cursor::new(segment.blocks(from, Some(cache)), from)?);
        }
        if let Some(plain) = &self.plain {
            cursors.push(Cursor::new(plain.blocks(from[0], &from[1..]), from)?);
        }
        Ok(cursors)
    }
}

/// The store of format 1: one sled tree for each tree of the history.
#[derive(Debug)]
pub(super) struct Plain {
    pub(super) store: Arc<dyn Store>,
    trees: Vec<Box<dyn Tree>>,
}

impl Plain {
    pub(super) fn open(store: Arc<dyn Store>) -> io::Result<Self> {
        let trees = TREES.iter().map(|name| store.tree(name).map_err(failed));
        Ok(Self { trees: trees.collect::<io::Result<_>>()?, store })
    }

    /// Opens a store on which [`close`](Self::close) has succeeded.
    pub(super) fn open_closed(store: Arc<dyn Store>) -> io::Result<Self> {
        if store.tree(CLOSED).and_then(|tree| tree.contains(CLOSED.as_bytes())).map_err(failed)? {
            Self::open(store)
        } else {
            Err(damaged("its records from before the upgrade are incomplete"))
        }
    }

    /// Makes the store durable after its last write.
    pub(super) fn close(&self) -> io::Result<()> {
        let tree = self.store.tree(CLOSED).map_err(failed)?;
        tree.insert(CLOSED.as_bytes(), Vec::new()).and_then(|()| self.store.sync()).map_err(failed)
    }

    pub(super) fn tree(&self, id: u8) -> &dyn Tree {
        &*self.trees[usize::from(id)]
    }

    /// Reads every tree.
    pub(super) fn all(&self) -> impl Iterator<Item = io::Result<Arc<Block>>> {
        (0..).zip(TREES).flat_map(|(id, _)| self.blocks(id, &[]))
    }

    fn blocks(&self, id: u8, from: &[u8]) -> impl Iterator<Item = io::Result<Arc<Block>>> + use<> {
        let range = (Bound::Included(from.to_vec()), Bound::Unbounded);
        let mut unguarded = self.tree(id).range(range);
        // Sled often panics on corrupt files instead of returning an error.
        let next = move || {
            let corrupt = |_| Some(Err(HistoryError("its files are corrupt".into())));
            catch_unwind(AssertUnwindSafe(|| unguarded.next())).unwrap_or_else(corrupt)
        };
        let mut pairs = std::iter::from_fn(next).fuse();
        std::iter::from_fn(move || {
            let mut block = Block::default();
            for pair in pairs.by_ref().take(PLAIN_ENTRIES) {
                match pair {
                    Ok((key, value)) => {
                        block.push(&[&[id], &key[..]].concat(), Change::Put(&value))
                    }
                    Err(error) => return Some(Err(failed(error))),
                }
            }
            (!block.is_empty()).then(|| Ok(Arc::new(block)))
        })
    }
}

/// A position in one layer.
pub(super) struct Cursor<'a> {
    block: Arc<Block>,
    at: usize,
    rest: Box<dyn Iterator<Item = io::Result<Arc<Block>>> + 'a>,
}

impl<'a> Cursor<'a> {
    pub(super) fn of(block: Block) -> Self {
        Self { block: Arc::new(block), at: 0, rest: Box::new(std::iter::empty()) }
    }

    /// The first of the `blocks` must have a key that is not less than `from`.
    pub(super) fn new(
        mut blocks: impl Iterator<Item = io::Result<Arc<Block>>> + 'a,
        from: &[u8],
    ) -> io::Result<Self> {
        let block = blocks.next().transpose()?.unwrap_or_default();
        Ok(Self { at: block.seek(from), block, rest: Box::new(blocks) })
    }

    fn key(&self) -> Option<&[u8]> {
        self.block.key(self.at)
    }

    fn advance(&mut self) -> io::Result<()> {
        self.at += 1;
        if self.at == self.block.len()
            && let Some(block) = self.rest.next()
        {
            (self.block, self.at) = (block?, 0);
        }
        Ok(())
    }
}

/// Visits the latest change to each key below `to` in key order, while `visit` returns `true`.
/// `cursors` must be sorted newest first.
pub(super) fn merge(
    mut cursors: Vec<Cursor<'_>>,
    to: &[u8],
    mut visit: impl FnMut(&[u8], Change<'_>) -> io::Result<bool>,
) -> io::Result<()> {
    loop {
        cursors.retain(|cursor| cursor.key().is_some_and(|key| key < to));
        // Of equal keys, this returns the first.
        let Some(least) = cursors.iter().min_by_key(|cursor| cursor.key()) else { return Ok(()) };
        let (block, at) = (Arc::clone(&least.block), least.at);
        let Some((key, change)) = block.entry(at) else { return Ok(()) };
        if !visit(key, change)? {
            return Ok(());
        }
        for cursor in cursors.iter_mut().filter(|cursor| cursor.key() == Some(key)) {
            cursor.advance()?;
        }
    }
}
