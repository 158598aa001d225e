//! Spreads work on many files over the machine's cores.

use std::sync::OnceLock;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::thread;

const THREADS_MAX: usize = 8;

/// The usual stack of a main thread, so that a file parses alike on every thread.
const STACK_BYTES: usize = 8 << 20;

/// How many results are computed ahead of the caller, which bounds their memory.
const AHEAD: usize = 64;

/// Applies `work` to each item, and yields the results in order.
pub(crate) fn map<T: Sync, R: Send + Sync>(
    items: &[T],
    work: impl Fn(&T) -> R + Sync,
) -> impl Iterator<Item = R> {
    items.chunks(AHEAD).flat_map(move |items| map_at_once(items, &work))
}

fn map_at_once<T: Sync, R: Send + Sync>(items: &[T], work: &(impl Fn(&T) -> R + Sync)) -> Vec<R> {
    let results: Vec<OnceLock<R>> = items.iter().map(|_| OnceLock::new()).collect();
    let next = AtomicUsize::new(0);
    let drain = || loop {
        let at = next.fetch_add(1, Ordering::Relaxed);
        let Some(item) = items.get(at) else { break };
        results[at].get_or_init(|| work(item));
    };
    let cores = thread::available_parallelism().map_or(1, usize::from);
    thread::scope(|scope| {
        for _ in 1..cores.min(THREADS_MAX).min(items.len()) {
            // If no thread can start, this one does all the work.
            drop(thread::Builder::new().stack_size(STACK_BYTES).spawn_scoped(scope, drain));
        }
        drain();
    });
    results.into_iter().filter_map(OnceLock::into_inner).collect()
}
