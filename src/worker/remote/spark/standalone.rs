//! Cluster mode on a standalone cluster.
//!
//! The master lists its drivers with their main class, but with no name or property. The worker
//! therefore submits a driver with a mark, and identifies it among those of its class in two ways:
//!
//! - The launch record of a started driver contains the mark.
//! - After a successful submission, the driver is one of those that were not listed before. If
//!   only one of them can be ours, it is. This also identifies a driver that waits for resources.
//!   A worker submits one driver per class at a time, so that this is the usual case.

use std::collections::{BTreeSet, HashMap};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError, Weak};

use async_trait::async_trait;
use quorate_runtime::http::Response;
use quorate_runtime::http::failure::Failure;
use quorate_spec::spark::MARK_PROPERTY;
use serde::Deserialize;
use tokio::sync::OwnedMutexGuard;
use tokio::time::timeout;

use super::Shared;
use super::cluster::{Cluster, Search};
use super::driver_log::{DriverLog, Source, note_gap};
use super::launcher::Launcher;
use super::spec::Properties;
use super::web::{self, POLL_INTERVAL, Poll, Web};
use crate::remote::{End, Handle};

/// The default port of a master's web interface.
const WEB_PORT: u16 = 8080;

/// The default port of a master's REST server, which also accepts submissions.
const REST_PORT: &str = "6066";

/// The response to `GET /json/`.
#[derive(Deserialize)]
struct State {
    /// The master's own `spark://` address.
    url: String,
    status: String,
    workers: Vec<Worker>,
    activedrivers: Vec<Driver>,
    completeddrivers: Vec<Driver>,
}

#[derive(Deserialize)]
struct Worker {
    id: String,
    webuiaddress: String,
    state: String,
}

#[derive(Deserialize)]
struct Driver {
    id: String,
    state: String,
    worker: String,
    mainclass: String,
}

impl State {
    fn read(response: &Response) -> Result<Self, Failure> {
        let state: Self = web::json(response)?;
        if state.status != "ALIVE" {
            // A standby lists no drivers, and a recovering master only some.
            return Err(Failure::transient(format!("its status is {}", state.status)));
        }
        Ok(state)
    }

    fn drivers(&self) -> impl Iterator<Item = &Driver> {
        let all = self.activedrivers.iter().chain(self.completeddrivers.iter().rev());
        all.filter(|driver| web::is_plain(&driver.id))
    }

    /// Returns the web address of a driver's worker, if the master is in contact with it.
    fn worker_of(&self, driver: &Driver) -> Option<&str> {
        let is_up = |worker: &&Worker| !matches!(worker.state.as_str(), "DEAD" | "UNKNOWN");
        let worker = self.workers.iter().filter(is_up).find(|worker| worker.id == driver.worker)?;
        Some(worker.webuiaddress.trim_end_matches('/'))
    }

    /// Finds a driver whose state the master knows.
    fn driver(&self, id: &str) -> Result<&Driver, String> {
        let driver = self.drivers().find(|driver| driver.id == id);
        let driver = driver.ok_or_else(|| format!("the Spark master no longer lists {id}"))?;
        // The master reports an error when it loses a worker, which may only be cut off.
        if driver.state == "ERROR" && self.worker_of(driver).is_none() {
            return Err(format!("the Spark master has lost {}, which ran {id}", driver.worker));
        }
        Ok(driver)
    }
}

impl Driver {
    fn end(&self) -> Option<End> {
        let reason = match self.state.as_str() {
            "FINISHED" => return Some(End::Exited(0)),
            "FAILED" => "failed",
            "KILLED" => "was killed",
            "ERROR" => "could not be started; see the log of its Spark worker",
            _ => return None,
        };
        Some(End::Failed(format!("the Spark driver {} {reason}", self.id)))
    }
}

/// A master and its standbys, shared by all jobs there.
pub(super) struct Master {
    web: Web,
    poll: Poll<State>,
    /// The marks in the launch records that were read, by driver id.
    marks: Mutex<HashMap<String, String>>,
    /// A lock for each main class that a job is submitting.
    turns: Mutex<HashMap<String, Weak<tokio::sync::Mutex<()>>>>,
}

impl Master {
    async fn state(&self) -> Result<Arc<State>, Failure> {
        self.poll.next(self.web.ask("/json/", None, State::read)).await
    }

    fn turn(&self, class: &str) -> Arc<tokio::sync::Mutex<()>> {
        let mut turns = lock(&self.turns);
        turns.retain(|_, turn| turn.strong_count() > 0);
        let turn = turns.get(class).and_then(Weak::upgrade).unwrap_or_default();
        turns.insert(class.to_owned(), Arc::downgrade(&turn));
        turn
    }

    /// Returns the mark of a driver, which is empty if Quorate did not submit it. Returns `None` if
    /// the driver has no launch record.
    async fn mark_of(&self, state: &State, driver: &Driver) -> Result<Option<String>, Failure> {
        if let Some(mark) = lock(&self.marks).get(&driver.id) {
            return Ok(Some(mark.clone()));
        }
        let Some(worker) = state.worker_of(driver) else { return Ok(None) };
        let source = Source { web: &self.web, worker, driver: &driver.id };
        let Some(options) = source.launch_options().await? else { return Ok(None) };
        let mark = options.split_once(&format!(" \"-D{MARK_PROPERTY}="));
        let mark = mark.and_then(|(_, rest)| rest.split_once('"')).map_or("", |(mark, _)| mark);
        let listed: BTreeSet<&String> = state.drivers().map(|driver| &driver.id).collect();
        let mut marks = lock(&self.marks);
        marks.retain(|id, _| listed.contains(id));
        marks.insert(driver.id.clone(), mark.to_owned());
        Ok(Some(mark.to_owned()))
    }
}

fn lock<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    mutex.lock().unwrap_or_else(PoisonError::into_inner)
}

/// One job on a standalone cluster.
pub(super) struct Standalone {
    launcher: Arc<Launcher>,
    shared: Arc<Shared>,
    master: Arc<Master>,
    class: String,
    turn: Option<OwnedMutexGuard<()>>,
    /// The drivers of the class that were listed before this attempt's submission.
    earlier: BTreeSet<String>,
    /// The drivers that appeared during a successful submission. One of them is ours.
    candidates: Option<BTreeSet<String>>,
    log: DriverLog,
}

impl Standalone {
    pub(super) fn new(launcher: Arc<Launcher>, shared: Arc<Shared>) -> Result<Self, String> {
        let spec = &launcher.spec;
        let mut urls = spec.web_urls.clone();
        if urls.is_empty() {
            let hosts = addresses(&spec.master)?.into_iter();
            urls = hosts.map(|(host, _)| format!("http://{host}:{WEB_PORT}")).collect();
        }
        let web = Web::new("the Spark master", &urls, &spec.web_headers, &shared.allowed)?;
        let (marks, turns) = (Mutex::default(), Mutex::default());
        let master = Master { web, poll: Poll::new(), marks, turns };
        Ok(Self {
            master: shared.masters.share((urls, spec.web_headers.clone(), None), master),
            class: spec.class.clone().unwrap_or_default(),
            launcher,
            shared,
            turn: None,
            earlier: BTreeSet::new(),
            candidates: None,
            log: DriverLog::new(),
        })
    }

    /// Checks that a web address that was only guessed belongs to the task's master.
    fn check_master(&self, state: &State) -> Result<(), Failure> {
        let spec = &self.launcher.spec;
        let port = state.url.rsplit(':').next().unwrap_or_default();
        let ports = addresses(&spec.master).unwrap_or_default();
        if !spec.web_urls.is_empty() || ports.iter().any(|(_, own)| [port, REST_PORT].contains(own))
        {
            return Ok(());
        }
        let (base, other) = (self.master.web.base(), &state.url);
        let master = &spec.master;
        Err(Failure::permanent(format!(
            "{base} belongs to {other}, not to {master}; set `web_url`"
        )))
    }

    fn handle(&self, state: &State, driver: &Driver) -> Handle {
        let page = |worker| format!("{worker}/logPage/?driverId={}&logType=stderr", driver.id);
        let link = state.worker_of(driver).map_or_else(|| self.master.web.base().to_owned(), page);
        Handle { id: driver.id.clone(), link: Some(link) }
    }

    /// Looks for the driver by its mark.
    async fn identify(&mut self, state: &State, is_accepted: bool) -> Search {
        let is_new = |it: &&Driver| it.mainclass == self.class && !self.earlier.contains(&it.id);
        let mut drivers: Vec<&Driver> = state.drivers().filter(is_new).collect();
        if is_accepted {
            let ids = || drivers.iter().map(|driver| driver.id.clone()).collect();
            let candidates = self.candidates.get_or_insert_with(ids);
            drivers.retain(|driver| candidates.contains(&driver.id));
        }
        // Elimination needs every candidate, and the master forgets finished drivers.
        let is_whole = self.candidates.as_ref().is_some_and(|all| all.len() == drivers.len());
        let (mark, mut unidentified, mut doubt) = (self.launcher.mark(), Vec::new(), None);
        for driver in drivers {
            let id = &driver.id;
            match self.master.mark_of(state, driver).await {
                Ok(Some(found)) if found == mark => {
                    return Search::Present(self.handle(state, driver));
                }
                Ok(Some(_)) => continue,
                Ok(None) if driver.end().is_some() && state.driver(id).is_ok() => {}
                Ok(None) if driver.end().is_some() => doubt = state.driver(id).err(),
                Ok(None) => doubt = Some(format!("{id} has not started yet")),
                Err(failure) => doubt = Some(format!("{id}: {}", failure.message())),
            }
            unidentified.push(driver);
        }
        match (&unidentified[..], doubt) {
            ([only], _) if is_accepted && is_whole => Search::Present(self.handle(state, only)),
            (_, Some(doubt)) => {
                Search::Ambiguous(format!("cannot tell which Spark driver is this task's: {doubt}"))
            }
            (_, None) => Search::Missing(format!(
                "the Spark master at {} lists no driver with {MARK_PROPERTY}={mark}",
                self.master.web.base()
            )),
        }
    }

    /// Copies the rest of a finished driver's output.
    async fn finish(&mut self, state: &State, driver: &Driver) {
        let (context, web) = (&self.launcher.context, &self.master.web);
        if let Some(worker) = state.worker_of(driver) {
            let source = Source { web, worker, driver: &driver.id };
            self.log.finish(source, context, &self.shared.downloads).await;
        } else if driver.worker != "None" {
            note_gap(context, &format!("the Spark master has lost {}", driver.worker));
        }
    }
}

/// Splits `spark://HOST:PORT,HOST:PORT` into hosts and ports.
fn addresses(master: &str) -> Result<Vec<(&str, &str)>, String> {
    let all = master.trim_start_matches("spark://").split(',').map(|one| one.rsplit_once(':'));
    let all: Option<Vec<_>> = all.collect();
    all.ok_or_else(|| format!("{master:?} must have the form spark://HOST:PORT"))
}

/// Polls until a driver has finished.
async fn await_end(master: &Master, id: &str) -> Result<Arc<State>, Failure> {
    loop {
        let state = master.state().await?;
        if state.driver(id).map_err(Failure::transient)?.end().is_some() {
            return Ok(state);
        }
    }
}

#[async_trait]
impl Cluster for Standalone {
    fn properties(&self) -> Properties {
        let mut conf = self.launcher.spec.conf.clone();
        conf.insert(MARK_PROPERTY.to_owned(), self.launcher.mark());
        for name in ["spark.standalone.submit.waitAppCompletion", "spark.driver.supervise"] {
            conf.insert(name.to_owned(), "false".to_owned());
        }
        conf
    }

    async fn begin_submission(&mut self) -> Result<(), Failure> {
        self.turn = None;
        let turn = self.master.turn(&self.class);
        if turn.try_lock().is_err() {
            let status = format!("waiting for another submission of {} on this worker", self.class);
            self.launcher.context.set_status(&status);
        }
        let turn = turn.lock_owned().await;
        let state = self.master.state().await?;
        self.check_master(&state)?;
        let earlier = state.drivers().filter(|driver| driver.mainclass == self.class);
        self.earlier = earlier.map(|driver| driver.id.clone()).collect();
        (self.turn, self.candidates) = (Some(turn), None);
        Ok(())
    }

    fn end_submission(&mut self) {
        self.turn = None;
    }

    async fn search(
        &mut self,
        known: Option<&Handle>,
        is_accepted: bool,
    ) -> Result<Search, Failure> {
        let state = self.master.state().await?;
        Ok(match known.map(|handle| state.driver(&handle.id)) {
            Some(Ok(driver)) => Search::Present(self.handle(&state, driver)),
            Some(Err(reason)) => Search::Missing(reason),
            None => self.identify(&state, is_accepted).await,
        })
    }

    async fn follow(&mut self, id: &str) -> Result<End, Failure> {
        (self.earlier, self.candidates) = (BTreeSet::new(), None);
        loop {
            let state = self.master.state().await?;
            let driver = state.driver(id).map_err(Failure::transient)?;
            if let Some(end) = driver.end() {
                self.finish(&state, driver).await;
                return Ok(end);
            }
            let context = &self.launcher.context;
            let Some(worker) = state.worker_of(driver) else {
                context.set_status(if driver.state == "SUBMITTED" {
                    "the driver waits for a Spark worker with enough free cores and memory"
                } else {
                    "the Spark master waits for the driver's worker to reconnect"
                });
                continue;
            };
            let source = Source { web: &self.master.web, worker, driver: id };
            match self.log.advance(source, context, &self.shared.downloads).await {
                Some(Ok(())) => context.set_status(""),
                Some(Err(failure)) => context.set_status(&format!(
                    "the driver runs, but its output cannot be read: {}",
                    failure.message()
                )),
                None => {}
            }
        }
    }

    async fn cancel(&mut self, id: &str) -> Result<End, Failure> {
        let master = Arc::clone(&self.master);
        let mut state = master.state().await?;
        while state.driver(id).map_err(Failure::transient)?.end().is_none() {
            // The client waits for some seconds after its request, so watch the master meanwhile.
            let sent = tokio::select! {
                sent = self.launcher.kill_driver(&state.url, id) => Err(sent),
                ended = await_end(&master, id) => Ok(ended?),
            };
            state = match sent {
                Ok(ended) => ended,
                Err(Ok(())) => match timeout(15 * POLL_INTERVAL, await_end(&master, id)).await {
                    Ok(ended) => ended?,
                    Err(_) => master.state().await?,
                },
                Err(Err(reason)) => {
                    return Err(Failure::transient(format!("could not kill {id}: {reason}")));
                }
            };
        }
        let driver = state.driver(id).map_err(Failure::transient)?;
        self.finish(&state, driver).await;
        Ok(driver.end().filter(|_| driver.state != "KILLED").unwrap_or(End::Stopped))
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn driver_on_a_lost_worker_is_not_over() {
        let state = |worker: &str| -> State {
            serde_json::from_value(json!({
                "url": "spark://m:7077", "status": "ALIVE", "activedrivers": [],
                "workers": [{"id": "w", "webuiaddress": "http://w:8081", "state": worker}],
                "completeddrivers": [{"id": "d", "state": "ERROR", "worker": "w", "mainclass": "A"}],
            }))
            .unwrap()
        };
        assert!(matches!(state("ALIVE").driver("d").unwrap().end(), Some(End::Failed(_))));
        assert!(state("DEAD").driver("d").err().unwrap().contains("has lost w"));
    }

    #[test]
    fn master_url_may_list_standbys() {
        let found = addresses("spark://a:7077,[::1]:7078").unwrap();
        assert_eq!(found, [("a", "7077"), ("[::1]", "7078")]);
        assert!(addresses("spark://a").is_err());
    }
}
