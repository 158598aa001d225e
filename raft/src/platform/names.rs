//! Name resolution that cannot stop the cluster.
//!
//! A lookup can take many seconds, which is longer than most deadlines between nodes. It therefore
//! runs in the background, where no deadline cancels it, and its answer goes into the process's
//! [`AddressBook`]. A connection uses the last good answer unless a new one comes at once. Every
//! connection starts a lookup, so a changed address is followed as soon as the resolver names it.

use std::collections::BTreeMap;
use std::io;
use std::net::{SocketAddr, ToSocketAddrs as _};
use std::sync::{Arc, LazyLock, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use tokio::sync::watch;
use tokio::time::{Instant, timeout, timeout_at};

use super::{simulated, spawn};

/// The file in the folder of a node or a worker that holds the text of [`keep_addresses`].
pub const ADDRESSES_FILE: &str = "addresses";

/// Timeout of a lookup. The resolver waits 5 s before it asks the next name server.
const LOOKUP_MAX: Duration = Duration::from_secs(12);

/// How long a lookup may delay a connection to a name that has an earlier answer.
const PROMPT_MAX: Duration = Duration::from_millis(20);

/// How often the name of a peer is looked up while no connection needs it.
const REFRESH_EVERY: Duration = Duration::from_secs(30);

/// How often [`keep_addresses`] looks for new peers.
const LOOK_EVERY: Duration = Duration::from_secs(2);

/// An `io::Error` cannot be cloned for several callers.
type Answer = Result<Vec<String>, (io::ErrorKind, String)>;

/// The last good answer for each `host:port`, and the lookups in progress.
#[derive(Debug, Default)]
pub struct AddressBook {
    entries: Mutex<BTreeMap<String, Entry>>,
    changed: watch::Sender<()>,
}

#[derive(Debug, Default)]
struct Entry {
    addresses: Vec<String>,
    latest: Option<Lookup>,
}

#[derive(Clone, Debug)]
struct Lookup {
    began: Instant,
    answer: watch::Receiver<Option<Answer>>,
}

impl Lookup {
    async fn answer(mut self) -> io::Result<Vec<String>> {
        let answered = self.answer.wait_for(Option::is_some);
        let answer = timeout_at(self.began + LOOKUP_MAX, answered).await?;
        let answer = answer.ok().and_then(|it| it.clone());
        let answer = answer.ok_or_else(|| io::Error::other("the lookup could not be started"))?;
        answer.map_err(|(kind, text)| io::Error::new(kind, text))
    }
}

impl AddressBook {
    fn of_this_process() -> Arc<Self> {
        static BOOK: LazyLock<Arc<AddressBook>> = LazyLock::new(Arc::default);
        simulated().map_or_else(|| Arc::clone(&BOOK), |machine| machine.address_book())
    }

    fn entries(&self) -> MutexGuard<'_, BTreeMap<String, Entry>> {
        self.entries.lock().unwrap_or_else(PoisonError::into_inner)
    }

    fn last_good(&self, name: &str) -> Vec<String> {
        self.entries().get(name).map(|entry| entry.addresses.clone()).unwrap_or_default()
    }

    /// Starts a lookup, unless one is in progress or began within `reuse`.
    fn look_up(self: &Arc<Self>, name: &str, reuse: Duration) -> Lookup {
        let mut entries = self.entries();
        let latest = &mut entries.entry(name.to_owned()).or_default().latest;
        if let Some(lookup) = latest {
            let is_pending = lookup.answer.borrow().is_none();
            if lookup.began.elapsed() < if is_pending { LOOKUP_MAX } else { reuse } {
                return lookup.clone();
            }
        }
        let (sender, answer) = watch::channel(None);
        let lookup = latest.insert(Lookup { began: Instant::now(), answer }).clone();
        drop(entries);
        let (book, own) = (Arc::clone(self), name.to_owned());
        ask_resolver(name.to_owned(), move |found| {
            found.iter().for_each(|addresses| book.record(own.clone(), addresses));
            sender.send_replace(Some(found.map_err(|error| (error.kind(), error.to_string()))));
        });
        lookup
    }

    fn record(&self, name: String, addresses: &[String]) {
        let mut entries = self.entries();
        let known = &mut entries.entry(name).or_default().addresses;
        if known != addresses {
            *known = addresses.to_vec();
            self.changed.send_replace(());
        }
    }
}

/// Calls `done` with the distinct addresses of a name, of which there is at least one.
fn ask_resolver(name: String, done: impl FnOnce(io::Result<Vec<String>>) + Send + 'static) {
    if let Some(machine) = simulated() {
        let (found, time) = (machine.resolve(&name), machine.lookup_time());
        if time.is_zero() {
            return done(found);
        }
        spawn(async move {
            tokio::time::sleep(time).await;
            done(found);
        });
        return;
    }
    let ask = move || {
        let mut addresses = Vec::new();
        for found in name.to_socket_addrs()?.map(|found| found.to_string()) {
            if !addresses.contains(&found) {
                addresses.push(found);
            }
        }
        if addresses.is_empty() { Err(io::ErrorKind::NotFound.into()) } else { Ok(addresses) }
    };
    // A lookup cannot be cancelled, and the process would wait for the blocking pool at exit.
    let thread = std::thread::Builder::new().name("resolve".to_owned());
    if let Err(error) = thread.spawn(move || done(ask())) {
        tracing::warn!(%error, "cannot start a lookup");
    }
}

fn is_name(address: &str) -> bool {
    address.parse::<SocketAddr>().is_err()
}

/// Returns the distinct addresses of the name in `host:port`, each with that port. Never empty.
///
/// # Errors
///
/// Fails if the name has no address, or with [`io::ErrorKind::InvalidInput`] if it has no port.
pub async fn resolve(address: &str) -> io::Result<Vec<String>> {
    if !is_name(address) {
        return Ok(vec![address.to_owned()]);
    }
    AddressBook::of_this_process().look_up(address, Duration::ZERO).answer().await
}

/// Like [`resolve`], but returns the last good answer if the lookup fails or is slow.
///
/// # Errors
///
/// As for [`resolve`], if there is no earlier answer.
pub async fn resolve_or_recall(address: &str) -> io::Result<Vec<String>> {
    let book = AddressBook::of_this_process();
    let known = book.last_good(address);
    if known.is_empty() {
        return resolve(address).await;
    }
    let lookup = book.look_up(address, Duration::ZERO);
    let answer = timeout_at(lookup.began + PROMPT_MAX, lookup.answer()).await;
    Ok(answer.ok().and_then(Result::ok).unwrap_or(known))
}

/// Adds the answers that [`keep_addresses`] saved, unless the book has newer ones.
pub fn recall_addresses(saved: &str) {
    let book = AddressBook::of_this_process();
    for line in saved.split_inclusive('\n').filter(|line| line.ends_with('\n')) {
        let mut words = line.split_whitespace().map(str::to_owned);
        if let Some(name) = words.next().filter(|name| book.last_good(name).is_empty()) {
            book.record(name, &words.collect::<Vec<_>>());
        }
    }
}

/// Looks up the addresses from `peers` before any connection needs them, and calls `save` whenever
/// the answers differ from those in `saved`. Returns when `peers` gives `None`.
pub async fn keep_addresses<F: Future<Output = ()>>(
    mut saved: String,
    peers: impl Fn() -> Option<Vec<String>>,
    save: impl Fn(String) -> F,
) {
    let book = AddressBook::of_this_process();
    let mut changed = book.changed.subscribe();
    while let Some(mut names) = peers() {
        names.retain(|address| is_name(address));
        names.sort_unstable();
        names.dedup();
        let line = |name: &String| {
            book.look_up(name, REFRESH_EVERY);
            // A round robin must not cause a write for each lookup.
            let mut addresses = book.last_good(name);
            addresses.sort_unstable();
            (!addresses.is_empty()).then(|| format!("{name} {}\n", addresses.join(" ")))
        };
        let text: String = names.iter().filter_map(line).collect();
        // A node knows no member until it has replayed its log.
        if text != saved && !text.is_empty() {
            saved.clone_from(&text);
            save(text).await;
        }
        drop(timeout(LOOK_EVERY, changed.changed()).await);
    }
}
