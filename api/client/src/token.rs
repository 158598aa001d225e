//! API tokens and the audit trail.

use quorate_wire::page::Page;
use quorate_wire::request::CreateTokenRequest;
use quorate_wire::time::Time;
use quorate_wire::view::{AuditRecordView, CallerView, NewToken, TokenView};
use reqwest::Method;

use crate::Client;
use crate::error::Error;
use crate::request::{Request, segment};

/// Filters for listing audit records. An empty filter matches everything.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct AuditQuery {
    /// Names of the tokens that acted.
    pub who: Vec<String>,
    /// Actions, such as `cancel`.
    pub verbs: Vec<String>,
    /// Objects acted on: one object, such as `run/ID`, or all objects of a kind.
    pub subjects: Vec<String>,
    /// Workflows acted on, including their runs and schedules.
    pub workflows: Vec<String>,
    /// Records at or after this time.
    pub after: Option<Time>,
    /// The page size.
    pub limit: usize,
}

impl Client {
    /// Lists the tokens, sorted by name.
    ///
    /// # Errors
    ///
    /// See [`Error`].
    pub async fn tokens(&self) -> Result<Vec<TokenView>, Error> {
        self.all(self.read("/v1/tokens")).await
    }

    /// Creates a token with further fields of the request, such as those of
    /// [`TokenUse`](quorate_wire::request::TokenUse).
    ///
    /// # Errors
    ///
    /// See [`Error`].
    pub async fn create_token(
        &self,
        options: &CreateTokenRequest,
        fields: &serde_json::Value,
    ) -> Result<NewToken, Error> {
        self.view(Request::write(Method::POST, "/v1/tokens").fields(options, fields)).await
    }

    /// Exchanges the ID token of a CI job for a short sign-in as the token `name`.
    ///
    /// # Errors
    ///
    /// See [`Error`].
    pub async fn exchange_token(&self, name: &str, id_token: &str) -> Result<NewToken, Error> {
        use quorate_wire::request::{ExchangeTokenRequest, Password};
        let request =
            Request::write(Method::POST, format!("/v1/tokens/{}/exchange", segment(name)));
        self.view(request.json(&ExchangeTokenRequest { id_token: Password(id_token.into()) })).await
    }

    /// Revokes a token.
    ///
    /// # Errors
    ///
    /// See [`Error`].
    pub async fn revoke_token(&self, name: &str) -> Result<(), Error> {
        let request = Request::write(Method::DELETE, format!("/v1/tokens/{}", segment(name)));
        self.endpoints.bytes(request, self.deadline).await.map(drop)
    }

    /// Gets this client's identity and permissions.
    ///
    /// # Errors
    ///
    /// See [`Error`].
    pub async fn me(&self) -> Result<CallerView, Error> {
        self.view(Request::get("/v1/auth/me")).await
    }

    /// Lists audit records, newest first.
    ///
    /// # Errors
    ///
    /// See [`Error`].
    pub async fn audit(&self, query: &AuditQuery) -> Result<Page<AuditRecordView>, Error> {
        let AuditQuery { who, verbs, subjects, workflows, after, limit } = query;
        let mut request = self.read("/v1/audit").query("limit", limit).query_if("after", *after);
        let filters =
            [("who", who), ("verb", verbs), ("subject", subjects), ("workflow", workflows)];
        for (name, values) in filters {
            request = values.iter().fold(request, |request, value| request.query(name, value));
        }
        self.view(request).await
    }
}
