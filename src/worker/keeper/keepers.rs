//! The keepers of one worker. The *leased* keeper runs tasks that end with the lease. The *lasting*
//! keeper runs `on_master_loss: continue` tasks and those with a `disconnect_grace`.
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
    leased: Respawner,
    lasting: Respawner,
    /// An earlier agent had a lasting keeper, which may have held tasks.
    had_lasting: bool,
}

/// Which keeper sent a message, the message, and its attached descriptors.
pub(crate) type Received = (OnMasterLoss, KeeperEvent, Vec<OwnedFd>);

impl Keepers {
    /// Manages the keepers in `dir`: those that an earlier agent left there, or new ones.
    pub(crate) fn new(program: Program, dir: PathBuf) -> Self {
        let had_lasting = Respawner::has_had_keeper(&dir.join(LASTING));
        let lasting = Program { is_lasting: true, ..program.clone() };
        let lasting = Respawner::new(lasting, dir.join(LASTING));
        Self { leased: Respawner::new(program, dir), lasting, had_lasting }
    }

    /// Returns whether the keeper for `of` tasks is ready. If it is not, [`KeeperEvent::Ready`]
    /// arrives when it is.
    pub(crate) fn is_ready(&self, of: OnMasterLoss) -> bool {
        self.get(of).is_ready()
    }

    /// Returns whether every keeper has listed its tasks.
    pub(crate) fn are_ready(&self) -> bool {
        self.leased.is_ready() && self.lasting.is_ready()
    }

    /// How tasks are contained, if that is known.
    pub(crate) fn containment(&self) -> Option<Containment> {
        self.leased.containment()
    }

    /// Returns what the keeper for `of` tasks can do, or `None` if it is of an older release.
    pub(crate) fn abilities(&self, of: OnMasterLoss) -> Option<Abilities> {
        self.get(of).abilities()
    }

    /// Returns what every ready keeper can do, or `None` if one is of an older release.
    pub(crate) fn common_abilities(&self) -> Option<Abilities> {
        let leased = self.leased.abilities()?;
        Some(if self.lasting.is_ready() { leased.and(self.lasting.abilities()?) } else { leased })
    }

    /// Returns whether the keeper for `of` tasks is ready, and of an older release or setting.
    pub(crate) fn is_outdated(&self, of: OnMasterLoss) -> bool {
        let keeper = self.get(of);
        keeper.is_ready()
            && (keeper.abilities().is_none_or(|it| !*it.has_grace)
                || keeper.has_other_containment())
    }

    /// Ends the keeper for `of` tasks, which must have none, and starts another.
    pub(crate) async fn replace(&mut self, of: OnMasterLoss) {
        self.respawner(of).replace().await;
    }

    /// Returns the earlier agent's registration if this agent may resume it. It may not if a keeper
    /// has died since then, because that keeper's attempts would be started again.
    pub(crate) fn term(&self) -> Option<LeaseGrant> {
        let leased = self.leased.term()?;
        let agrees = self.lasting.term().is_some_and(|term| term.epoch == leased.epoch);
        (agrees || !self.had_lasting).then_some(leased)
    }

    /// Returns a sender to all ready keepers.
    pub(crate) fn sender(&self) -> KeeperSender {
        self.leased.sender().and(self.lasting.sender())
    }

    /// Returns the next message from either keeper. Cancel-safe.
    pub(crate) async fn next(&mut self) -> Received {
        let (of, (event, fds)) = tokio::select! {
            said = self.leased.next() => (OnMasterLoss::Stop, said),
            said = self.lasting.next() => (OnMasterLoss::Continue, said),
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
        self.respawner(of).send(request, fds).await
    }

    /// Tells the keeper for `of` tasks to kill them all and forget the registration.
    ///
    /// # Errors
    ///
    /// If the keeper does not accept the orders.
    pub(crate) async fn clear(&mut self, of: OnMasterLoss) -> io::Result<()> {
        self.respawner(of).clear().await
    }

    /// Tells both keepers to kill their tasks and exit, and waits for that.
    pub(crate) async fn end(self) {
        tokio::join!(self.leased.end(), self.lasting.end());
    }

    fn get(&self, of: OnMasterLoss) -> &Respawner {
        match of {
            OnMasterLoss::Stop => &self.leased,
            OnMasterLoss::Continue => &self.lasting,
        }
    }

    fn respawner(&mut self, of: OnMasterLoss) -> &mut Respawner {
        match of {
            OnMasterLoss::Stop => &mut self.leased,
            OnMasterLoss::Continue => &mut self.lasting,
        }
    }
}
