//! The keepers of one worker. The *leased* keeper runs tasks that end with the lease. The *lasting*
//! keeper runs `on_master_loss: continue` tasks and those with a `disconnect_grace`, and starts
//! once the leased one is ready.
//!
//! Two are needed because the kernel timer kills the leased keeper with all its tasks, without
//! exception. The lasting keeper sets its timer only for graces. Once both have listed their tasks
//! to the agent, either can be lost, stopped or slow without affecting the other.

use std::io;
use std::os::fd::{BorrowedFd, OwnedFd};
use std::path::PathBuf;

use quorate_model::Containment;
use quorate_model::workflow::OnMasterLoss;

use super::Abilities;
use super::link::{KeeperSender, Program};
use super::respawner::Respawner;
use super::wire::{KeeperEvent, KeeperRequest, LeaseGrant};

/// The lasting keeper's subdirectory of the worker directory.
pub const LASTING: &str = "lasting";

/// See the [module](self).
#[derive(Debug)]
pub(crate) struct Keepers {
    program: Program,
    dir: PathBuf,
    leased: Respawner,
    lasting: Option<Respawner>,
}

/// Which keeper sent a message, the message, and its attached descriptors.
pub(crate) type Received = (OnMasterLoss, KeeperEvent, Vec<OwnedFd>);

impl Keepers {
    /// Manages the keepers in `dir`: those that an earlier agent left there, or new ones.
    pub(crate) fn new(program: Program, dir: PathBuf) -> Self {
        let leased = Respawner::new(program.clone(), dir.clone());
        // An earlier lasting keeper may still hold tasks, or may have left processes to kill.
        let had_lasting = Respawner::has_had_keeper(&dir.join(LASTING));
        let mut new = Self { program, dir, leased, lasting: None };
        if had_lasting {
            new.provide_lasting();
        }
        new
    }

    /// Returns whether the keeper for such tasks is ready, and provides one if there is none. If it
    /// is not ready, [`KeeperEvent::Ready`] arrives when it is.
    pub(crate) fn provide(&mut self, on_master_loss: OnMasterLoss) -> bool {
        match on_master_loss {
            OnMasterLoss::Stop => self.leased.is_ready(),
            OnMasterLoss::Continue => self.provide_lasting().is_ready(),
        }
    }

    fn provide_lasting(&mut self) -> &mut Respawner {
        self.lasting.get_or_insert_with(|| {
            let program = Program { is_lasting: true, ..self.program.clone() };
            Respawner::new(program, self.dir.join(LASTING))
        })
    }

    /// Returns whether every keeper has listed its tasks.
    pub(crate) fn are_ready(&self) -> bool {
        self.leased.is_ready() && self.lasting.as_ref().is_none_or(Respawner::is_ready)
    }

    /// How tasks are contained, if that is known.
    pub(crate) fn containment(&self) -> Option<Containment> {
        self.leased.containment()
    }

    /// Returns what the keeper for `of` tasks can do, or `None` if it is of an older release.
    pub(crate) fn abilities(&self, of: OnMasterLoss) -> Option<Abilities> {
        self.get(of)?.abilities()
    }

    /// Returns what every ready keeper can do, or `None` if one is of an older release.
    pub(crate) fn common_abilities(&self) -> Option<Abilities> {
        let leased = self.leased.abilities()?;
        match self.lasting.as_ref().filter(|lasting| lasting.is_ready()) {
            Some(lasting) => Some(leased.and(lasting.abilities()?)),
            None => Some(leased),
        }
    }

    /// Returns whether the keeper for `of` tasks is ready, and of an older release or setting.
    pub(crate) fn is_outdated(&self, of: OnMasterLoss) -> bool {
        self.get(of).filter(|keeper| keeper.is_ready()).is_some_and(|keeper| {
            keeper.abilities().is_none_or(|it| !*it.has_grace) || keeper.has_other_containment()
        })
    }

    /// Ends the keeper for `of` tasks, which must have none, and starts another.
    pub(crate) async fn replace(&mut self, of: OnMasterLoss) {
        if let Some(respawner) = self.respawner(of) {
            respawner.replace().await;
        }
    }

    /// Returns the earlier agent's registration if this agent may resume it. It may not if a keeper
    /// has died since then, because that keeper's attempts would be started again.
    pub(crate) fn term(&self) -> Option<LeaseGrant> {
        let leased = self.leased.term()?;
        let agrees =
            |other: &Respawner| other.term().is_some_and(|term| term.epoch == leased.epoch);
        self.lasting.as_ref().is_none_or(agrees).then_some(leased)
    }

    /// Returns a sender to all ready keepers.
    pub(crate) fn sender(&self) -> KeeperSender {
        let lasting = self.lasting.as_ref().map(Respawner::sender).unwrap_or_default();
        self.leased.sender().and(lasting)
    }

    /// Returns the next message from either keeper. Cancel-safe.
    pub(crate) async fn next(&mut self) -> Received {
        let lasting = async {
            match &mut self.lasting {
                Some(lasting) => lasting.next().await,
                None => std::future::pending().await,
            }
        };
        let (of, (event, fds)) = tokio::select! {
            said = self.leased.next() => (OnMasterLoss::Stop, said),
            said = lasting => (OnMasterLoss::Continue, said),
        };
        (of, event, fds)
    }

    /// Sends an order with attached descriptors to the keeper for `of` tasks.
    ///
    /// # Errors
    ///
    /// If the order is too large, or the keeper does not accept it.
    pub(crate) async fn send(
        &mut self,
        of: OnMasterLoss,
        request: &KeeperRequest,
        fds: &[BorrowedFd<'_>],
    ) -> io::Result<()> {
        match self.respawner(of) {
            Some(respawner) => respawner.send(request, fds).await,
            None => Ok(()),
        }
    }

    /// Tells the keeper for `of` tasks to kill them all and forget the registration.
    ///
    /// # Errors
    ///
    /// If the keeper does not accept the orders.
    pub(crate) async fn clear(&mut self, of: OnMasterLoss) -> io::Result<()> {
        match self.respawner(of) {
            Some(respawner) => respawner.clear().await,
            None => Ok(()),
        }
    }

    /// Tells both keepers to kill their tasks and exit, and waits for that.
    pub(crate) async fn end(self) {
        let lasting = async {
            if let Some(lasting) = self.lasting {
                lasting.end().await;
            }
        };
        tokio::join!(self.leased.end(), lasting);
    }

    fn get(&self, of: OnMasterLoss) -> Option<&Respawner> {
        match of {
            OnMasterLoss::Stop => Some(&self.leased),
            OnMasterLoss::Continue => self.lasting.as_ref(),
        }
    }

    fn respawner(&mut self, of: OnMasterLoss) -> Option<&mut Respawner> {
        match of {
            OnMasterLoss::Stop => Some(&mut self.leased),
            OnMasterLoss::Continue => self.lasting.as_mut(),
        }
    }
}
