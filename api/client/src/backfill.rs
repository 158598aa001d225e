//! Backfills.

use quorate_model::BackfillId;
use quorate_wire::page::Page;
use quorate_wire::request::{BackfillWish, Words};
use quorate_wire::view::{BackfillAccepted, BackfillView, InstantView};
use reqwest::Method;

use crate::Client;
use crate::ask::Ask;
use crate::error::Error;

impl Client {
    /// Starts a backfill.
    ///
    /// # Errors
    ///
    /// See [`Error`].
    pub async fn backfill(&self, wish: &BackfillWish) -> Result<BackfillAccepted, Error> {
        self.view(Ask::write(Method::POST, "/v1/backfills").json(wish)).await
    }

    /// The instants that a backfill would have a run for.
    ///
    /// # Errors
    ///
    /// See [`Error`].
    pub async fn plan_backfill(&self, wish: &BackfillWish) -> Result<Page<InstantView>, Error> {
        let ask = Ask::write(Method::POST, "/v1/backfills").query("dry_run", &true);
        self.view(ask.json(wish)).await
    }

    /// Every backfill that is remembered, the newest first.
    ///
    /// # Errors
    ///
    /// See [`Error`].
    pub async fn backfills(&self) -> Result<Page<BackfillView>, Error> {
        self.all(self.read("/v1/backfills")).await.map(Page::whole)
    }

    /// A backfill.
    ///
    /// # Errors
    ///
    /// See [`Error`].
    pub async fn backfill_of(&self, id: BackfillId) -> Result<BackfillView, Error> {
        self.view(self.read(format!("/v1/backfills/{}", id.0))).await
    }

    /// Has a backfill `pause`, `resume` or `cancel`.
    ///
    /// # Errors
    ///
    /// See [`Error`]; `conflict` if it is over.
    pub async fn steer_backfill(
        &self,
        id: BackfillId,
        verb: &str,
        words: &Words,
    ) -> Result<BackfillAccepted, Error> {
        let ask = Ask::write(Method::POST, format!("/v1/backfills/{}/{verb}", id.0));
        self.view(ask.json(words)).await
    }
}
