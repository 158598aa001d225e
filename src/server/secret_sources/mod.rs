//! Reads the secrets that have a source, and keeps their values in memory for a short time.
//!
//! No caller waits for a store unless it chooses to: [`Sources::poll`] starts a read in the
//! background, and at most one read of a place is in flight. A failure is either an outage, which
//! tasks wait out, or a refusal, which fails them. [`Failure::is_transient`] tells which.

mod file;
mod vault;
mod vault_config;

use std::collections::{BTreeMap, BTreeSet};
use std::path::{Path, PathBuf};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use quorate_model::{Name, Namespace, SecretSource, SourcePath, UnixMs, check_secret_length};
use quorate_runtime::http::Network;
use quorate_runtime::http::failure::Failure;
use quorate_runtime::protocol::secret::Secret;
use tokio::sync::watch;
use tokio::time::Instant;
use tracing::{info, warn};

use vault::Vault;
pub use vault_config::private_paths;

/// How long a value is used. A place that is in use is read again after half of this time.
const VALUE_TTL: Duration = Duration::from_secs(10);

/// How long a failure is remembered, which limits the requests to a store in trouble.
const FAILURE_TTL: Duration = Duration::from_secs(2);

/// How often each node checks its access to a store that works.
const CHECK_EVERY: Duration = Duration::from_secs(30);

/// The timeout of a read, with its sign-in.
const READ_MAX: Duration = Duration::from_secs(20);

/// The number of places above which old answers are forgotten.
const PLACES_KEPT: usize = 10_000;

/// The most names that an error lists.
const FIELDS_SHOWN: usize = 10;

/// The values at one place, by field. A file has one field, with an empty name.
type Fields = BTreeMap<String, Secret>;

/// The unit of one read. The fields of a path in Vault are read together, so that a user and a
/// password belong to the same version.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
enum Place {
    File(Namespace, SourcePath),
    Vault(SourcePath),
    /// A health check of this node's access to the store. It returns no fields.
    Entrance(Store),
}

impl Place {
    fn of<'s>(name: &Name, source: &'s SecretSource) -> (Self, &'s str) {
        match source {
            SecretSource::File(key) => (Self::File(name.namespace(), key.clone()), ""),
            SecretSource::Vault { path, field } => (Self::Vault(path.clone()), field),
        }
    }

    fn store(&self) -> Store {
        match self {
            Self::File(..) => Store::Folder,
            Self::Vault(_) => Store::Vault,
            Self::Entrance(store) => *store,
        }
    }
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
enum Store {
    Folder,
    Vault,
}

/// A store whose latest read has failed without an answer.
#[derive(Clone, Debug)]
struct Outage {
    since: Instant,
    symptom: String,
    /// The place to read again in order to find the end.
    place: Place,
}

#[derive(Debug, Default)]
struct Cache {
    /// The latest answer for each place, and its time. An outage is not an answer.
    answers: BTreeMap<Place, (Result<Fields, String>, Instant)>,
    /// The reads in flight, and when each began.
    reading: BTreeMap<Place, Instant>,
    /// The places whose latest read found an outage, and when it ended.
    unanswered: BTreeMap<Place, Instant>,
    outages: BTreeMap<Store, Outage>,
}

/// Whether a secret can be given to a task now.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum Readiness {
    /// The store has answered recently, with the value or with a refusal.
    Ready,
    /// A read of the store has been in flight for this long.
    Reading(Duration),
    /// The store has been out of reach for this long, with this symptom.
    Down(Duration, String),
}

/// The stores that this node reads secrets from.
#[derive(Debug, Default)]
pub struct Sources {
    folder: Option<PathBuf>,
    vault: Option<Vault>,
    cache: Mutex<Cache>,
    /// Signalled at the end of every read.
    reads: watch::Sender<()>,
}

impl Sources {
    /// Reads the settings of Vault, and contacts no store.
    ///
    /// # Errors
    ///
    /// Returns a message if the file of `vault` is unreadable or invalid.
    pub fn new(
        folder: Option<PathBuf>,
        vault: Option<&Path>,
        allowed: &[Network],
    ) -> Result<Self, String> {
        let vault = vault.map(|file| Vault::load(file, allowed)).transpose()?;
        Ok(Self { folder, vault, ..Self::default() })
    }

    fn cache(&self) -> MutexGuard<'_, Cache> {
        self.cache.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Returns a receiver that is signalled at the end of every read.
    pub(crate) fn reads(&self) -> watch::Receiver<()> {
        self.reads.subscribe()
    }

    /// Names the store of a secret, for messages.
    pub(crate) fn store_of(&self, name: &Name, source: &SecretSource) -> String {
        self.describe(Place::of(name, source).0.store())
    }

    fn describe(&self, store: Store) -> String {
        match (store, &self.vault) {
            (Store::Vault, Some(vault)) => format!("Vault at {}", vault.address()),
            (Store::Vault, None) => "Vault".to_owned(),
            (Store::Folder, _) => "the secrets folder".to_owned(),
        }
    }

    /// Returns the state of a secret without waiting, and starts a read if one is due.
    pub(crate) fn poll(self: &Arc<Self>, name: &Name, source: &SecretSource) -> Readiness {
        let ((place, field), mut cache) = (Place::of(name, source), self.cache());
        let answer = cache.answers.get(&place);
        let age = answer.map_or(Duration::MAX, |(_, at)| at.elapsed());
        let has_value = matches!(answer, Some((Ok(fields), _)) if fields.contains_key(field));
        let (due, ttl) =
            if has_value { (VALUE_TTL / 2, VALUE_TTL) } else { (FAILURE_TTL, FAILURE_TTL) };
        let store = place.store();
        let is_resting = cache.outages.contains_key(&store)
            && cache.unanswered.get(&place).is_some_and(|at| at.elapsed() < FAILURE_TTL);
        if age >= due && !is_resting {
            self.start_read(&mut cache, place);
        }
        if age < ttl {
            return Readiness::Ready;
        }
        if let Some(Outage { since, symptom, .. }) = cache.outages.get(&store) {
            return Readiness::Down(since.elapsed(), symptom.clone());
        }
        // A store that hangs for one place will hang for the next.
        let reads = cache.reading.iter().filter(|(place, _)| place.store() == store);
        Readiness::Reading(reads.map(|(_, since)| since.elapsed()).max().unwrap_or_default())
    }

    /// Waits for the read that [`poll`](Self::poll) starts, unless the store is known to be down.
    pub(crate) async fn load(self: &Arc<Self>, name: &Name, source: &SecretSource) {
        let mut reads = self.reads();
        while matches!(self.poll(name, source), Readiness::Reading(_)) {
            drop(reads.changed().await);
        }
    }

    /// Reads a secret now, whatever is known about it.
    pub(crate) async fn test(&self, name: &Name, source: &SecretSource) -> Result<(), String> {
        let (place, _) = Place::of(name, source);
        self.vault.iter().for_each(Vault::forget_refusal);
        let read = self.read(&place).await;
        let outage = read.as_ref().err().filter(|failure| failure.is_transient()).cloned();
        self.record(&place, read);
        match outage {
            Some(failure) => Err(self.unavailable(place.store(), failure.message())),
            None => self.value(name, source).map(drop),
        }
    }

    /// Returns the store's latest answer for a secret, however old it is.
    pub(crate) fn value(&self, name: &Name, source: &SecretSource) -> Result<Secret, String> {
        let (place, field) = Place::of(name, source);
        let cache = self.cache();
        let Some((answer, _)) = cache.answers.get(&place) else {
            let symptom = cache.outages.get(&place.store()).map(|outage| &*outage.symptom);
            return Err(self.unavailable(place.store(), symptom.unwrap_or("no answer yet")));
        };
        let failed = |why: &dyn std::fmt::Display| format!("{source}: {why}");
        let fields = answer.as_ref().map_err(|why| failed(why))?;
        let value = fields.get(field).ok_or_else(|| {
            let names: Vec<&String> = fields.keys().take(FIELDS_SHOWN).collect();
            failed(&format_args!("there is no such field; the path has {names:?}"))
        })?;
        check_secret_length(value.reveal()).map_err(|why| failed(&why))?;
        Ok(value.clone())
    }

    fn unavailable(&self, store: Store, symptom: &str) -> String {
        format!("{} is unavailable: {symptom}", self.describe(store))
    }

    /// Describes the outages, each with its length.
    pub(crate) fn outages(&self) -> Vec<(String, Duration)> {
        let describe = |(store, it): (&Store, &Outage)| {
            (self.unavailable(*store, &it.symptom), it.since.elapsed())
        };
        self.cache().outages.iter().map(describe).collect()
    }

    /// Checks the stores of these secrets, so that an outage begins and ends even if no task asks.
    /// It waits only for a store that is not known to be down.
    pub(crate) async fn check(self: &Arc<Self>, secrets: &[(Name, SecretSource)]) {
        let used = secrets.iter().map(|(name, source)| Place::of(name, source).0.store());
        let (used, mut due) = (used.collect::<BTreeSet<_>>(), Vec::new());
        {
            let mut cache = self.cache();
            cache.outages.retain(|store, _| used.contains(store));
            for store in used {
                let entrance = Place::Entrance(store);
                if let Some(place) = cache.outages.get(&store).map(|it| it.place.clone()) {
                    cache.answers.remove(&entrance);
                    self.start_read(&mut cache, place);
                } else if cache
                    .answers
                    .get(&entrance)
                    .is_none_or(|it| it.1.elapsed() >= CHECK_EVERY)
                {
                    due.push(entrance);
                }
            }
        }
        for entrance in due {
            self.record(&entrance, self.read(&entrance).await);
        }
    }

    /// Returns the file of Vault's token and the end of that token, if it is near.
    pub(crate) fn expiry(&self) -> Option<(&Path, UnixMs)> {
        self.vault.as_ref()?.expiry()
    }

    /// Describes the outage of a secret's store, as an error unless this node has an earlier answer.
    pub(crate) fn outage_of(
        &self,
        name: &Name,
        source: &SecretSource,
    ) -> Result<Option<String>, String> {
        let ((place, _), cache) = (Place::of(name, source), self.cache());
        let Some(outage) = cache.outages.get(&place.store()) else { return Ok(None) };
        let text = self.unavailable(place.store(), &outage.symptom);
        if cache.answers.contains_key(&place) { Ok(Some(text)) } else { Err(text) }
    }

    /// Keeps a recent value of a secret that is needed even in an outage.
    pub(crate) fn remember(self: &Arc<Self>, name: &Name, source: &SecretSource) {
        let read_at = self.cache().answers.get(&Place::of(name, source).0).map(|(_, at)| *at);
        if read_at.is_none_or(|at| at.elapsed() >= VALUE_TTL * 2) {
            self.poll(name, source);
        }
    }

    fn start_read(self: &Arc<Self>, cache: &mut Cache, place: Place) {
        if cache.reading.contains_key(&place) {
            return;
        }
        cache.reading.insert(place.clone(), Instant::now());
        let this = Arc::clone(self);
        tokio::spawn(async move {
            let read = this.read(&place).await;
            this.record(&place, read);
            this.cache().reading.remove(&place);
            this.reads.send_replace(());
        });
    }

    async fn read(&self, place: &Place) -> Result<Fields, Failure> {
        // Another node may have the setting, and lead next.
        let lacks = |flag| Failure::transient(format!("this node was started without {flag}"));
        let folder = || self.folder.as_ref().ok_or_else(|| lacks("--secrets-dir"));
        let vault = || self.vault.as_ref().ok_or_else(|| lacks("--vault"));
        let read = async {
            match place {
                Place::File(namespace, key) => {
                    Ok([(String::new(), file::read(folder()?, namespace, key).await?)].into())
                }
                Place::Vault(path) => vault()?.read(path).await,
                Place::Entrance(Store::Folder) => file::check(folder()?).await.map(|()| [].into()),
                Place::Entrance(Store::Vault) => vault()?.check().await.map(|()| [].into()),
            }
        };
        let late = |_| Failure::transient(format!("no answer within {READ_MAX:?}"));
        tokio::time::timeout(READ_MAX, Box::pin(read)).await.map_err(late)?
    }

    fn record(&self, place: &Place, read: Result<Fields, Failure>) {
        let (mut cache, now, store) = (self.cache(), Instant::now(), self.describe(place.store()));
        let down_since = cache.outages.remove(&place.store()).map(|outage| outage.since);
        cache.unanswered.retain(|_, at| now - *at < FAILURE_TTL);
        match read {
            Err(failure) if failure.is_transient() => {
                let (since, symptom) = (down_since.unwrap_or(now), failure.message().to_owned());
                if down_since.is_none() {
                    warn!(%store, %symptom, "a secret store is unavailable");
                }
                cache.unanswered.insert(place.clone(), now);
                cache
                    .outages
                    .insert(place.store(), Outage { since, symptom, place: place.clone() });
            }
            answer => {
                if down_since.is_some() {
                    info!(%store, "a secret store is available again");
                }
                if cache.answers.len() >= PLACES_KEPT {
                    cache.answers.retain(|_, (_, at)| now - *at < VALUE_TTL);
                }
                let answer = answer.map_err(|failure| failure.message().to_owned());
                cache.answers.insert(place.clone(), (answer, now));
            }
        }
    }
}
