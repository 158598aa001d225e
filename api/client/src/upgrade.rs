//! Rolling upgrades. Release 0.1.0 lacks these routes, so each call has a fallback for it.

use quorate_model::format::UPGRADE_HOLD;
use quorate_wire::error::Code;
use quorate_wire::request::Empty;
use quorate_wire::view::{MemberVersionView, MemberView, UpgradeView, Variable};
use reqwest::Method;

use crate::Client;
use crate::error::Error;
use crate::request::Request;

impl Client {
    /// Gets the cluster version and the release of each member.
    ///
    /// A server of release 0.1.0 knows only its own release; the others are then `None`.
    ///
    /// # Errors
    ///
    /// See [`Error`].
    pub async fn upgrade_status(&self) -> Result<UpgradeView, Error> {
        match self.view(Request::get("/v1/cluster/upgrade")).await {
            Err(error) if has_code(&error, Code::NoSuchRoute) => self.first_release_status().await,
            status => status,
        }
    }

    /// Holds the cluster version, so that nodes can be rolled back until the upgrade is finalized.
    ///
    /// # Errors
    ///
    /// See [`Error`].
    pub async fn hold_upgrade(&self) -> Result<UpgradeView, Error> {
        match self
            .view(Request::write(Method::POST, "/v1/cluster/upgrade/hold").json(&Empty {}))
            .await
        {
            Err(error) if has_code(&error, Code::NoSuchRoute) => {
                self.put_variable(UPGRADE_HOLD, &true.into(), None).await?;
                self.upgrade_status().await
            }
            status => status,
        }
    }

    /// Raises the cluster version and removes the hold. This cannot be undone.
    ///
    /// # Errors
    ///
    /// See [`Error`]: `upgrade-required` if a member is older or does not respond, and
    /// `no-such-route` if the responding server itself runs release 0.1.0.
    pub async fn finalize_upgrade(&self) -> Result<UpgradeView, Error> {
        self.view(Request::write(Method::POST, "/v1/cluster/upgrade/finalize").json(&Empty {}))
            .await
    }

    async fn first_release_status(&self) -> Result<UpgradeView, Error> {
        let cluster = self.cluster().await?;
        let held = match self.clone().with_stale(true).setting::<Variable>(UPGRADE_HOLD).await {
            Ok(_) => true,
            Err(error) if has_code(&error, Code::NoSuchSetting) => false,
            Err(error) => return Err(error),
        };
        let member = |MemberView { id, address, .. }| {
            let is_known = id == cluster.node;
            let (version, supported_version) = is_known.then(|| ("0.1.0".to_owned(), 1)).unzip();
            MemberVersionView { id, address, version, supported_version }
        };
        let members = cluster.members.iter().cloned().map(member).collect();
        Ok(UpgradeView { cluster_version: 1, supported_version: 1, held, members })
    }
}

fn has_code(error: &Error, code: Code) -> bool {
    error.code() == Some(code.text())
}
