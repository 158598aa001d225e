//! Named connections.

use quorate_wire::request::{ConnectionAccess, Empty, TestConnectionRequest};
use quorate_wire::view::{Connection, ConnectionView, Put, Started};
use reqwest::Method;

use crate::Client;
use crate::error::Error;
use crate::request::{Request, segment};

impl Client {
    /// Lists all connections, sorted by name.
    ///
    /// # Errors
    ///
    /// See [`Error`].
    pub async fn connections(&self) -> Result<Vec<ConnectionView>, Error> {
        self.all(self.read("/v1/connections")).await
    }

    /// Gets a connection.
    ///
    /// # Errors
    ///
    /// See [`Error`].
    pub async fn connection(&self, name: &str) -> Result<ConnectionView, Error> {
        self.view(self.read(path(name))).await
    }

    /// Creates or replaces a connection.
    ///
    /// # Errors
    ///
    /// See [`Error`].
    pub async fn put_connection(
        &self,
        name: &str,
        connection: &Connection,
        access: &ConnectionAccess,
    ) -> Result<Put, Error> {
        self.view(Request::write(Method::PUT, path(name)).fields(connection, access)).await
    }

    /// Starts a run that tests a connection on a worker. Use [`wait`](Self::wait) for the result.
    ///
    /// # Errors
    ///
    /// See [`Error`].
    pub async fn test_connection(
        &self,
        name: &str,
        options: &TestConnectionRequest,
    ) -> Result<Started, Error> {
        let request = Request::write(Method::POST, format!("{}/test", path(name)));
        self.view(request.fields(options, &Empty {})).await
    }

    /// Deletes a connection. Without `force`, one that a workflow uses is refused.
    ///
    /// # Errors
    ///
    /// See [`Error`].
    pub async fn delete_connection(&self, name: &str, force: bool) -> Result<(), Error> {
        let request = Request::write(Method::DELETE, path(name));
        let request = request.query_if("force", force.then_some("true"));
        self.endpoints.bytes(request, self.deadline).await.map(drop)
    }
}

fn path(name: &str) -> String {
    format!("/v1/connections/{}", segment(name))
}
