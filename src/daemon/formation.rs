//! Brings a node into its cluster: it resumes, founds a cluster alone, or waits for its peers.
//!
//! The protocol is in [`quorate_raft::Formation`]. This module serves the port in the meantime.

use std::net::SocketAddr;

use quorate_raft::codec::Security;
use quorate_raft::{Admission, Formation, FormationError, FormationOptions, Start};
use quorate_server::keyring::Keyring;
use quorate_server::waiting::WaitingPort;
use tokio::net::TcpListener;

use super::client_access::ClientAccess;
use super::config::Config;
use super::{StartError, advertise};

/// A node that is about to enter its cluster.
pub(super) struct Entrant<'a> {
    pub(super) config: &'a Config,
    /// Whether the data directory already holds a node.
    pub(super) is_known: bool,
    pub(super) security: &'a Security,
    pub(super) keyring: &'a Keyring,
}

impl Entrant<'_> {
    /// Waits until the node can open. Also returns the address that it advertises.
    pub(super) async fn enter(
        self,
        listener: &TcpListener,
        bound: SocketAddr,
    ) -> Result<(Admission, String), StartError> {
        let Self { config, is_known, security, .. } = self;
        let configured = advertise::configured(config, bound)?;
        let at_once = |start| Admission { start, founder: None };
        match &configured {
            Some(address) if is_known => return Ok((at_once(Start::Resume), address.clone())),
            Some(address) if config.join.is_empty() => {
                return Ok((at_once(Start::Bootstrap), address.clone()));
            }
            Some(_) | None => {}
        }
        let formation = if is_known { None } else { Some(self.formation(bound)?) };
        let name = configured.clone().unwrap_or_else(|| bound.to_string());
        let https = ClientAccess::new(config, security, bound, &name)?.https;
        let port = WaitingPort {
            formation: formation.clone(),
            https: https.map(|https| https.server_config()),
            is_strict: security.is_strict(),
        };
        let entered = async {
            let address = match configured {
                Some(address) => address,
                None => advertise::discover(config, bound).await,
            };
            let Some(formation) = formation else { return Ok((at_once(Start::Resume), address)) };
            match formation.run(&address).await {
                Ok(admission) => Ok((admission, address)),
                Err(FormationError::Refused(reason)) => Err(StartError::Join(reason)),
                Err(FormationError::Storage(error)) => Err(error.into()),
            }
        };
        tokio::select! {
            entered = entered => entered,
            never = port.serve(listener) => match never {},
        }
    }

    fn formation(&self, bound: SocketAddr) -> Result<Formation, StartError> {
        let Self { config, security, keyring, .. } = *self;
        // No founder can generate the key, because the others need it to reach that founder.
        let needs_key = config.requires_tokens(bound.ip().is_loopback());
        if config.bootstrap_expect.is_some() && needs_key && security.keys().is_empty() {
            return Err(StartError::NoClusterKey);
        }
        Ok(Formation::new(FormationOptions {
            dir: config.data.clone(),
            seeds: config.join.clone(),
            expect: config.bootstrap_expect,
            voter: !config.learner,
            secret_key: keyring.newest().ok(),
            security: security.clone(),
        })?)
    }
}
