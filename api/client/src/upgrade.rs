//! Rolling upgrades.

use quorate_wire::request::Empty;
use quorate_wire::view::UpgradeView;
use reqwest::Method;

use crate::Client;
use crate::error::Error;
use crate::request::Request;

impl Client {
    /// Gets the cluster version and the release of each member.
    ///
    /// # Errors
    ///
    /// See [`Error`].
    pub async fn upgrade_status(&self) -> Result<UpgradeView, Error> {
        self.view(Request::get("/v1/cluster/upgrade")).await
    }

    /// Holds the cluster version, so that nodes can be rolled back until the upgrade is finalized.
    ///
    /// # Errors
    ///
    /// See [`Error`].
    pub async fn hold_upgrade(&self) -> Result<UpgradeView, Error> {
        self.view(Request::write(Method::POST, "/v1/cluster/upgrade/hold").json(&Empty {})).await
    }

    /// Raises the cluster version and removes the hold. This cannot be undone.
    ///
    /// # Errors
    ///
    /// See [`Error`]: `upgrade-required` if a member is older or does not respond.
    pub async fn finalize_upgrade(&self) -> Result<UpgradeView, Error> {
        self.view(Request::write(Method::POST, "/v1/cluster/upgrade/finalize").json(&Empty {}))
            .await
    }
}
