//! A test client that fails over between nodes and records the outcome of each submit.

use std::net::SocketAddr;
use std::path::PathBuf;
use std::sync::atomic::{AtomicU64, AtomicUsize, Ordering};
use std::sync::{Arc, Mutex, PoisonError};
use std::thread;
use std::time::{Duration, Instant};

use serde_json::Value;

use super::bundle::Bundle;
use super::http::{NoResponse, Request, Response};
use super::wait::within;
use crate::judge::{Submit, SubmitOutcome};

/// Timeout for anything that a healthy cluster does on its own. It is generous because other tests
/// may load the machine, and it costs nothing when the test passes.
pub(crate) const SOON: Duration = Duration::from_secs(30);

/// How long to wait for one node before trying the next.
const NODE_TIMEOUT: Duration = Duration::from_secs(2);

/// How often to poll an active run.
const POLL_INTERVAL: Duration = Duration::from_millis(50);

/// Counts submits, to give each a unique name.
static SUBMITS: AtomicU64 = AtomicU64::new(0);

/// The log index that a response reflects.
pub(crate) fn log_index(response: &Response) -> Option<u64> {
    response.header("quorate-index")?.parse().ok()
}

/// Clones share the record of submits.
#[derive(Clone, Debug)]
pub(crate) struct Client {
    addresses: Vec<SocketAddr>,
    /// The node that responded last, which is tried first.
    first: Arc<AtomicUsize>,
    submits: Arc<Mutex<Vec<Submit>>>,
    /// The ledger's directory.
    proof: PathBuf,
    /// The id of the bundle that its submits use.
    bundle: Option<String>,
    /// The `defaults` of its workflows. Most tests follow a task to its next worker.
    defaults: &'static str,
}

impl Client {
    pub(crate) fn new(addresses: Vec<SocketAddr>, proof: PathBuf) -> Self {
        let (first, submits, defaults) = (Arc::default(), Arc::default(), "on_lost: retry");
        Self { addresses, first, submits, proof, bundle: None, defaults }
    }

    /// Returns a clone whose workflows allow no repeat.
    pub(crate) fn plain(&self) -> Self {
        Self { defaults: "", ..self.clone() }
    }

    /// Returns a clone whose submits use an uploaded bundle.
    pub(crate) fn with_bundle(&self, bundle: &Bundle) -> Self {
        Self { bundle: Some(bundle.id.clone()), ..self.clone() }
    }

    /// Adds a node to try.
    pub(crate) fn add_address(&mut self, address: SocketAddr) {
        self.addresses.push(address);
    }

    /// Tries each node in turn until one returns a response that is not retryable.
    pub(crate) fn try_request(
        &self,
        request: &Request,
        limit: Duration,
    ) -> Result<Response, String> {
        let request = request.clone().timeout(NODE_TIMEOUT);
        let mut last = String::new();
        let answered = within(limit, || {
            let first = self.first.load(Ordering::Relaxed);
            (first..first + self.addresses.len()).find_map(|turn| {
                let node = turn % self.addresses.len();
                match request.send(self.addresses[node]) {
                    Ok(response)
                        if response.status < 500 && response.header("retry-after").is_none() =>
                    {
                        self.first.store(node, Ordering::Relaxed);
                        Some(response)
                    }
                    Ok(response) => {
                        last = format!("{} {}", response.status, response.text());
                        None
                    }
                    Err(error) => {
                        last = format!("{error:?}");
                        None
                    }
                }
            })
        });
        answered.ok_or(last)
    }

    /// Like [`Self::try_request`], but panics on timeout.
    #[track_caller]
    pub(crate) fn request(&self, request: &Request) -> Response {
        self.try_request(request, SOON)
            .unwrap_or_else(|last| panic!("no node answered {request:?}; last error: {last}"))
    }

    /// Fetches `path` as JSON.
    #[track_caller]
    pub(crate) fn get(&self, path: &str) -> Value {
        let response = self.request(&Request::get(path));
        assert!(response.is_ok(), "{path}: {} {}", response.status, response.text());
        response.json()
    }

    /// Fetches all pages of a list.
    #[track_caller]
    pub(crate) fn list(&self, path: &str) -> Vec<Value> {
        let (mut items, mut next) = (Vec::new(), String::new());
        loop {
            let mark = if path.contains('?') { '&' } else { '?' };
            let mut page = self.get(&format!("{path}{mark}limit=1000{next}"));
            if let Some(found) = page["items"].as_array_mut() {
                items.append(found);
            }
            match page["next_page_token"].as_str() {
                Some(token) => next = format!("&page_token={token}"),
                None => return items,
            }
        }
    }

    /// Builds a uniquely named workflow whose tasks write the ledger. `tasks` is a YAML list.
    pub(crate) fn workflow(&self, tasks: &str) -> Workflow {
        let name = format!("s{}", SUBMITS.fetch_add(1, Ordering::Relaxed));
        let proof = self.proof.display().to_string();
        let head = format!("name: {name}\ndefaults: {{{}}}", self.defaults);
        let text = format!("{head}\nenv: {{PROOF: {proof:?}}}\ntasks:\n{tasks}");
        Workflow { name, text, bundle: self.bundle.clone() }
    }

    /// Starts a run, retrying with the same idempotency key until it is acknowledged.
    #[track_caller]
    pub(crate) fn submit(&self, tasks: &str) -> String {
        self.submit_within(tasks, SOON).expect("a submit is acknowledged in time")
    }

    /// Like [`Self::submit`], but returns `None` if the outcome is still unknown after `limit`.
    #[track_caller]
    pub(crate) fn submit_within(&self, tasks: &str, limit: Duration) -> Option<String> {
        let workflow = self.workflow(tasks);
        let response = self.try_request(&workflow.request(), limit);
        let run = response.ok().map(|response| started(&response));
        let outcome = run.clone().map_or(SubmitOutcome::Unknown, SubmitOutcome::Acknowledged);
        self.record_submit(workflow.name, outcome);
        run
    }

    /// Sends a submit to one node without retrying, and records the outcome.
    pub(crate) fn submit_once(&self, to: SocketAddr, tasks: &str) -> Result<Response, NoResponse> {
        let workflow = self.workflow(tasks);
        let answer = workflow.request().send(to);
        let outcome = match &answer {
            Ok(response) if response.is_ok() => SubmitOutcome::Acknowledged(started(response)),
            Ok(response) if response.status == 504 => SubmitOutcome::Unknown,
            Ok(_) | Err(NoResponse::NotReached(_)) => SubmitOutcome::Refused,
            Err(NoResponse::Unknown(_)) => SubmitOutcome::Unknown,
        };
        self.record_submit(workflow.name, outcome);
        answer
    }

    /// Records the outcome of a submit.
    pub(crate) fn record_submit(&self, name: String, outcome: SubmitOutcome) {
        let mut submits = self.submits.lock().unwrap_or_else(PoisonError::into_inner);
        submits.push(Submit { name, outcome });
    }

    /// Every submit so far.
    pub(crate) fn submits(&self) -> Vec<Submit> {
        self.submits.lock().unwrap_or_else(PoisonError::into_inner).clone()
    }

    /// The runs that were acknowledged so far.
    pub(crate) fn acknowledged(&self) -> Vec<String> {
        let run = |submit: Submit| match submit.outcome {
            SubmitOutcome::Acknowledged(run) => Some(run),
            SubmitOutcome::Unknown | SubmitOutcome::Refused => None,
        };
        self.submits().into_iter().filter_map(run).collect()
    }

    /// Fetches a run.
    #[track_caller]
    pub(crate) fn run(&self, run: &str) -> Value {
        self.get(&format!("/v1/runs/{run}"))
    }

    /// Fetches a task.
    #[track_caller]
    pub(crate) fn task(&self, run: &str, task: &str) -> Value {
        self.get(&format!("/v1/runs/{run}/tasks/{task}"))
    }

    /// Waits for a run to finish and returns its state.
    #[track_caller]
    pub(crate) fn await_end(&self, run: &str) -> String {
        let deadline = Instant::now() + SOON;
        loop {
            let found = self.run(run);
            if found["ended_at"].is_string() {
                return found["state"].as_str().unwrap_or_default().to_owned();
            }
            assert!(Instant::now() < deadline, "run {run} has not ended: {}", self.explain(run));
            thread::sleep(POLL_INTERVAL);
        }
    }

    /// Dumps the tasks of a run for a failure message.
    #[track_caller]
    pub(crate) fn explain(&self, run: &str) -> String {
        format!("{:#}", self.get(&format!("/v1/runs/{run}/tasks?limit=1000")))
    }
}

#[track_caller]
fn started(response: &Response) -> String {
    assert!(response.is_ok(), "a submit was refused: {} {}", response.status, response.text());
    response.json()["id"].as_str().expect("a run has an id").to_owned()
}

/// A workflow file with a unique name.
#[derive(Clone, Debug)]
pub(crate) struct Workflow {
    /// Also the idempotency key of its submit.
    pub(crate) name: String,
    text: String,
    bundle: Option<String>,
}

impl Workflow {
    /// The request that starts a run.
    pub(crate) fn request(&self) -> Request {
        let query = self.bundle.as_ref().map(|id| format!("?bundle={id}")).unwrap_or_default();
        let request = Request::post(format!("/v1/runs{query}"));
        request.header("idempotency-key", &self.name).yaml(&self.text)
    }

    /// The YAML source.
    pub(crate) fn text(&self) -> &str {
        &self.text
    }
}
