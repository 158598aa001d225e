//! Tokens, and what was done with them.

use quorate_wire::page::Page;
use quorate_wire::request::TokenWish;
use quorate_wire::time::Time;
use quorate_wire::view::{CallerView, DeedView, NewToken, TokenView};
use reqwest::Method;

use crate::Client;
use crate::ask::{Ask, segment};
use crate::error::Error;

/// Which deeds to list; all if nothing is named.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct AuditQuery {
    /// By these tokens.
    pub who: Vec<String>,
    /// Such as `cancel`.
    pub verbs: Vec<String>,
    /// Done to these, as `run/ID`, or to all of a kind.
    pub subjects: Vec<String>,
    /// To these workflows, their runs and schedules.
    pub workflows: Vec<String>,
    /// Done then or later.
    pub after: Option<Time>,
    /// The most on the page.
    pub limit: usize,
}

impl Client {
    /// The tokens, by name.
    ///
    /// # Errors
    ///
    /// See [`Error`].
    pub async fn tokens(&self) -> Result<Vec<TokenView>, Error> {
        self.all(self.read("/v1/tokens")).await
    }

    /// Makes a token.
    ///
    /// # Errors
    ///
    /// See [`Error`].
    pub async fn create_token(&self, wish: &TokenWish) -> Result<NewToken, Error> {
        self.view(Ask::write(Method::POST, "/v1/tokens").json(wish)).await
    }

    /// Makes a token good for nothing.
    ///
    /// # Errors
    ///
    /// See [`Error`].
    pub async fn revoke_token(&self, name: &str) -> Result<(), Error> {
        let ask = Ask::write(Method::DELETE, format!("/v1/tokens/{}", segment(name)));
        self.line.bytes(ask, self.deadline).await.map(drop)
    }

    /// Whom the cluster takes this client for.
    ///
    /// # Errors
    ///
    /// See [`Error`].
    pub async fn me(&self) -> Result<CallerView, Error> {
        self.view(Ask::get("/v1/auth/me")).await
    }

    /// What people did, newest first.
    ///
    /// # Errors
    ///
    /// See [`Error`].
    pub async fn audit(&self, query: &AuditQuery) -> Result<Page<DeedView>, Error> {
        let AuditQuery { who, verbs, subjects, workflows, after, limit } = query;
        let mut ask = self.read("/v1/audit").query("limit", limit).query_if("after", *after);
        let filters =
            [("who", who), ("verb", verbs), ("subject", subjects), ("workflow", workflows)];
        for (name, values) in filters {
            ask = values.iter().fold(ask, |ask, value| ask.query(name, value));
        }
        self.view(ask).await
    }
}
