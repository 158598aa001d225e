//! A client of the cluster's file service that retries, and fails over between nodes.

use std::collections::BTreeSet;
use std::fmt;
use std::io::{self, Write as _};
use std::sync::Arc;
use std::time::Duration;

use quorate_runtime::output::replicas::{
    self, FileConnection, FileRequest, PROJECT_ANSWER_MAX, ProjectRequest,
};
use quorate_runtime::protocol::project::FilePart;
use quorate_wire::read::ReadError;
use serde::de::DeserializeOwned;
use tempfile::NamedTempFile;
use tokio::time::Instant;
use tokio_util::sync::CancellationToken;

use super::blocking;
use crate::disk_fault::Fault;
use crate::servers::{Servers, any_server};

/// How long one request is retried. It covers an election and the restart of a node.
const PATIENCE: Duration = Duration::from_secs(300);

/// The first pause between retries. It doubles up to [`PAUSE_MAX`].
const PAUSE_MIN: Duration = Duration::from_millis(20);

const PAUSE_MAX: Duration = Duration::from_secs(2);

/// Why a file was not fetched.
#[derive(Debug)]
pub(super) enum FetchError {
    /// The cluster does not have it.
    NotFound(String),
    /// No node delivered it in time.
    Unavailable(String),
    /// It cannot be written here, or the staging was cancelled.
    Local(io::Error),
}

impl FetchError {
    /// Describes the error. `context` precedes its message.
    pub(super) fn fault(&self, context: &str) -> Fault {
        match self {
            Self::Local(error) => Fault::new(context, error),
            Self::NotFound(_) | Self::Unavailable(_) => format!("{context}: {self}").into(),
        }
    }
}

impl From<io::Error> for FetchError {
    fn from(error: io::Error) -> Self {
        Self::Local(error)
    }
}

impl fmt::Display for FetchError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::NotFound(reason) | Self::Unavailable(reason) => f.write_str(reason),
            Self::Local(error) => error.fmt(f),
        }
    }
}

/// The file service, as one staging uses it. It connects at the first request.
pub(super) struct Source {
    servers: Arc<dyn Servers>,
    pub(super) cancel: CancellationToken,
    connection: Option<FileConnection>,
    /// The addresses that have had their turn.
    tried: BTreeSet<String>,
}

impl Source {
    pub(super) fn new(servers: Arc<dyn Servers>, cancel: CancellationToken) -> Self {
        Self { servers, cancel, connection: None, tried: BTreeSet::new() }
    }

    /// Sends later requests to the next node.
    pub(super) fn fail_over(&mut self) {
        self.connection = None;
    }

    /// Sends a request whose response is a `Result<T, ReadError>`.
    pub(super) async fn ask<T: DeserializeOwned>(
        &mut self,
        request: ProjectRequest,
    ) -> Result<T, FetchError> {
        let (cancel, request) = (self.cancel.clone(), FileRequest::Project(request));
        tokio::select! {
            biased;
            () = cancel.cancelled() => Err(io::Error::other("the attempt was stopped").into()),
            response = self.ask_until_answered(&request) => response,
        }
    }

    async fn ask_until_answered<T: DeserializeOwned>(
        &mut self,
        request: &FileRequest,
    ) -> Result<T, FetchError> {
        let (deadline, mut pause) = (Instant::now() + PATIENCE, PAUSE_MIN);
        loop {
            let reason = match self.ask_once(request).await {
                Ok(Ok(response)) => return Ok(response),
                Ok(Err(ReadError::NotFound(reason))) => return Err(FetchError::NotFound(reason)),
                Ok(Err(ReadError::Unavailable(reason))) | Err(reason) => reason,
            };
            if Instant::now() >= deadline {
                return Err(FetchError::Unavailable(reason));
            }
            tracing::debug!(reason, "cannot fetch files for an attempt; will retry");
            self.fail_over();
            tokio::time::sleep(pause).await;
            pause = (2 * pause).min(PAUSE_MAX);
        }
    }

    async fn ask_once<T: DeserializeOwned>(&mut self, request: &FileRequest) -> Result<T, String> {
        let mut connection = match self.connection.take() {
            Some(connection) => connection,
            None => {
                let (servers, mut addresses) = (&*self.servers, self.servers.addresses());
                addresses.sort_by_key(|address| self.tried.contains(address));
                let open = |address: String| async move {
                    servers.files(&address).await.map(|connection| (address, connection))
                };
                let (address, connection) = any_server(addresses, open).await?;
                if !self.tried.insert(address.clone()) {
                    // Every other node is unreachable or has been tried.
                    self.tried = [address].into();
                }
                connection
            }
        };
        let response = replicas::ask(&mut connection, request, PROJECT_ANSWER_MAX).await;
        let response = response.map_err(|error| error.to_string())?;
        self.connection = Some(connection);
        Ok(response)
    }

    /// Streams a file into `file`. `request` builds the request for the part at an offset.
    pub(super) async fn download(
        &mut self,
        mut file: NamedTempFile,
        request: &(dyn Fn(u64) -> ProjectRequest + Sync),
    ) -> Result<NamedTempFile, FetchError> {
        let (mut offset, mut expected) = (0, None);
        loop {
            let FilePart { bytes, size } = self.ask(request(offset)).await?;
            offset += bytes.len() as u64;
            // After a failover the parts come from another copy, which must be the same file.
            let is_cut = bytes.is_empty() && offset < size;
            if *expected.get_or_insert(size) != size || offset > size || is_cut {
                return Err(FetchError::Unavailable("its copies differ in size".to_owned()));
            }
            file = blocking(move || file.write_all(&bytes).map(|()| file)).await?;
            if offset == size {
                return Ok(file);
            }
        }
    }
}
