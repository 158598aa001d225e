//! Worker credentials.

use quorate_wire::request::{CreateWorkerCredentialRequest, WorkerReservation};
use quorate_wire::view::{NewWorkerCredential, WorkerCredentialView};
use reqwest::Method;

use crate::Client;
use crate::error::Error;
use crate::request::{Request, segment};

const PATH: &str = "/v1/worker-credentials";

impl Client {
    /// Lists the worker credentials, sorted by name.
    ///
    /// # Errors
    ///
    /// See [`Error`].
    pub async fn worker_credentials(&self) -> Result<Vec<WorkerCredentialView>, Error> {
        self.all(self.read(PATH)).await
    }

    /// Creates a worker credential.
    ///
    /// # Errors
    ///
    /// See [`Error`].
    pub async fn create_worker_credential(
        &self,
        options: &CreateWorkerCredentialRequest,
    ) -> Result<NewWorkerCredential, Error> {
        self.create_reserved_worker_credential(options, &WorkerReservation::default()).await
    }

    /// Creates a worker credential whose workers serve only some namespaces.
    ///
    /// # Errors
    ///
    /// See [`Error`].
    pub async fn create_reserved_worker_credential(
        &self,
        options: &CreateWorkerCredentialRequest,
        reservation: &WorkerReservation,
    ) -> Result<NewWorkerCredential, Error> {
        self.view(Request::write(Method::POST, PATH).fields(options, reservation)).await
    }

    /// Revokes a worker credential.
    ///
    /// # Errors
    ///
    /// See [`Error`].
    pub async fn revoke_worker_credential(&self, name: &str) -> Result<(), Error> {
        let request = Request::write(Method::DELETE, format!("{PATH}/{}", segment(name)));
        self.endpoints.bytes(request, self.deadline).await.map(drop)
    }
}
