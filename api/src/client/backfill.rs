//! Backfills.

use quorate_model::BackfillId;
use reqwest::Method;

use super::ask::Ask;
use super::{Client, Error};
use crate::page::Page;
use crate::view::{BackfillAccepted, BackfillView, InstantView};
use crate::wish::{BackfillWish, Words};

impl Client {
    /// Starts a backfill.
    ///
    /// # Errors
    ///
    /// See [`Error`].
    pub async fn backfill(&self, options: &BackfillWish) -> Result<BackfillAccepted, Error> {
        self.view(Ask::write(Method::POST, "/v1/backfills").json(options)).await
    }

    /// Lists the scheduled times that a backfill would run, without starting it.
    ///
    /// # Errors
    ///
    /// See [`Error`].
    pub async fn plan_backfill(&self, options: &BackfillWish) -> Result<Page<InstantView>, Error> {
        let request = Ask::write(Method::POST, "/v1/backfills").query("dry_run", &true);
        self.view(request.json(options)).await
    }

    /// Lists all retained backfills, newest first.
    ///
    /// # Errors
    ///
    /// See [`Error`].
    pub async fn backfills(&self) -> Result<Page<BackfillView>, Error> {
        self.all(self.read("/v1/backfills")).await.map(Page::whole)
    }

    /// Gets a backfill.
    ///
    /// # Errors
    ///
    /// See [`Error`].
    pub async fn backfill_of(&self, id: BackfillId) -> Result<BackfillView, Error> {
        self.view(self.read(format!("/v1/backfills/{}", id.0))).await
    }

    /// Pauses, resumes or cancels a backfill. `verb` is `pause`, `resume` or `cancel`.
    ///
    /// # Errors
    ///
    /// See [`Error`]; `conflict` if the backfill has finished.
    pub async fn steer_backfill(
        &self,
        id: BackfillId,
        verb: &str,
        attribution: &Words,
    ) -> Result<BackfillAccepted, Error> {
        let request = Ask::write(Method::POST, format!("/v1/backfills/{}/{verb}", id.0));
        self.view(request.json(attribution)).await
    }
}
