//! A session can outlive the agent and the handle for a moment. It must not take their absence for
//! proof that no task runs (R9).

use std::io;
use std::sync::{Arc, Mutex};

use async_trait::async_trait;
use quorate_model::Outcome;
use quorate_runtime::output::replicas::FileConnection;
use tokio::sync::{mpsc, watch};

use super::fixture::*;
use crate::Worker;
use crate::agent::AgentCommand;
use crate::servers::{Link, Servers};

/// Dropping the handle aborts the session, but another thread may be polling it just then.
#[tokio::test]
async fn dropped_handle_does_not_release_the_lease() {
    let (mut harness, mut line) = Harness::registered(LONG).await;
    line.start(harness.recording(dispatch(0, 1, 11), &harness.wait_at_gate())).await;
    until("the task runs", || harness.written().len() == 1).await;
    harness.worker.as_mut().unwrap().release = watch::Sender::new(false);
    tokio::task::yield_now().await;
    harness.open_gate();
    assert_eq!(line.outcome().await, Outcome::Succeeded { outputs: None });
}

/// Tells the agent to detach just as the first connection opens.
struct Detaching(Arc<dyn Servers>, Mutex<Option<mpsc::Sender<AgentCommand>>>);

#[async_trait]
impl Servers for Detaching {
    fn addresses(&self) -> Vec<String> {
        self.0.addresses()
    }

    async fn connect(&self, address: &str) -> io::Result<Link> {
        let link = self.0.connect(address).await;
        let agent = self.1.lock().unwrap().take().unwrap();
        assert!(agent.try_send(AgentCommand::Detach).is_ok());
        link
    }

    async fn files(&self, address: &str) -> io::Result<FileConnection> {
        self.0.files(address).await
    }
}

#[tokio::test]
async fn worker_does_not_register_if_its_agent_left_without_stopping_the_tasks() {
    let mut harness = Harness::without_worker(LONG);
    let mut options = harness.options();
    let servers = Arc::new(Detaching(options.servers, Mutex::default()));
    options.servers = Arc::<Detaching>::clone(&servers);
    let worker = Worker::start(options).unwrap();
    *servers.1.lock().unwrap() = Some(worker.commands.clone());
    assert_eq!(harness.line().await.next().await, None);
    drop(worker);
    harness.start_worker();
    harness.register(None, 10).await;
}
