//! Maintains the connection to one keeper, and reconnects or respawns when the keeper is lost.

use std::fs;
use std::io;
use std::os::fd::{BorrowedFd, OwnedFd};
use std::path::{Path, PathBuf};
use std::time::Duration;

use quorate_model::Containment;
use tokio::time::{Instant, sleep_until, timeout};

use super::link::{Keeper, KeeperSender, Program};
use super::wire::{KeeperEvent, KeeperRequest, LeaseGrant, VERSION};
use super::{Abilities, LOCK};

/// Delay before reconnecting to or replacing a lost keeper.
const RETRY: Duration = Duration::from_millis(100);

/// The same delay when the previous try did not reach a working keeper.
const RETRY_LATER: Duration = Duration::from_secs(1);

/// How long a send may block before the keeper counts as lost. Also how long a new connection may
/// stay silent before a warning is logged.
const SILENCE: Duration = Duration::from_secs(2);

/// How long a keeper may take to kill its tasks and exit.
const END_MAX: Duration = Duration::from_secs(10);

/// See the [module](self).
#[derive(Debug)]
pub(super) struct Respawner {
    program: Program,
    dir: PathBuf,
    /// `None` while disconnected.
    keeper: Option<Keeper>,
    /// When to reconnect or respawn.
    retry_at: Instant,
    /// From the keeper's first message: its containment mode and the registration that an earlier
    /// agent left with it.
    welcome: Option<(Containment, Option<LeaseGrant>)>,
    /// The capabilities of the latest keeper. `None` if the keeper is from an older release.
    abilities: Option<Abilities>,
    /// The keeper has listed all its tasks.
    is_ready: bool,
    /// The warning about a silent keeper has been logged.
    is_missed: bool,
}

impl Respawner {
    /// Creates the post for `dir`, which need not exist yet.
    pub(super) fn new(program: Program, dir: PathBuf) -> Self {
        let retry_at = Instant::now();
        let (keeper, welcome, is_ready, is_missed) = (None, None, false, false);
        Self { program, dir, keeper, retry_at, welcome, abilities: None, is_ready, is_missed }
    }

    /// Returns whether a keeper ever ran in `dir`. Returns `true` if that cannot be determined.
    pub(super) fn has_had_keeper(dir: &Path) -> bool {
        !matches!(dir.join(LOCK).try_exists(), Ok(false))
    }

    /// Returns whether a keeper is connected and has listed all its tasks.
    pub(super) fn is_ready(&self) -> bool {
        self.is_ready
    }

    /// How the keeper contains tasks, if there is one.
    pub(super) fn containment(&self) -> Option<Containment> {
        self.welcome.map(|(containment, _)| containment)
    }

    /// Returns whether a keeper that this agent starts might contain tasks in another way.
    pub(super) fn has_other_containment(&self) -> bool {
        self.keeper.as_ref().is_some_and(|keeper| keeper.is_inherited)
            && self.containment() != Some(self.program.containment)
    }

    /// Returns what the latest keeper can do, or `None` if it is of an older release.
    pub(super) fn abilities(&self) -> Option<Abilities> {
        self.abilities
    }

    /// Returns the registration that an earlier agent left with the keeper.
    pub(super) fn term(&self) -> Option<LeaseGrant> {
        self.welcome.and_then(|(_, term)| term)
    }

    /// Returns a sender to the keeper, which is empty until the keeper is ready.
    pub(super) fn sender(&self) -> KeeperSender {
        let keeper = self.keeper.as_ref().filter(|_| self.is_ready);
        keeper.map(Keeper::sender).unwrap_or_default()
    }

    /// Returns the keeper's next message and the descriptors attached to it. Cancel-safe.
    ///
    /// Each [`KeeperEvent::Welcome`] begins a full task list, from a new or a reconnected keeper.
    pub(super) async fn next(&mut self) -> (KeeperEvent, Vec<OwnedFd>) {
        loop {
            let said = match &mut self.keeper {
                None => {
                    sleep_until(self.retry_at).await;
                    self.fill();
                    continue;
                }
                Some(keeper) if self.is_ready || self.is_missed => keeper.next().await,
                Some(keeper) => match timeout(SILENCE, keeper.next()).await {
                    Ok(said) => said,
                    // Keep waiting: its tasks may be running, and only this keeper knows.
                    Err(_) => {
                        tracing::warn!(
                            dir = %self.dir.display(),
                            "waiting for the keeper to reply"
                        );
                        self.is_missed = true;
                        continue;
                    }
                },
            };
            match said {
                Ok(Some((KeeperEvent::Welcome { version, .. }, _))) if version != VERSION => {
                    self.dismiss(version);
                }
                Ok(Some((event, fds))) => {
                    if let KeeperEvent::Welcome { containment, term, abilities, .. } = event {
                        (self.welcome, self.abilities) = (Some((containment, term)), abilities.0);
                    }
                    self.is_ready |= event == KeeperEvent::Ready;
                    return (event, fds);
                }
                Ok(None) => self.lose("the connection was closed"),
                Err(error) => self.lose(&error.to_string()),
            }
        }
    }

    /// Sends an order with attached descriptors.
    ///
    /// # Errors
    ///
    /// If the order is too large, or no keeper accepts it.
    pub(super) async fn send(
        &mut self,
        request: &KeeperRequest,
        fds: &[BorrowedFd<'_>],
    ) -> io::Result<()> {
        let keeper = self.keeper.as_ref().filter(|_| self.welcome.is_some());
        let keeper = keeper.ok_or(io::ErrorKind::NotConnected)?;
        if let Ok(sent) = timeout(SILENCE, keeper.send(request, fds)).await {
            return sent;
        }
        self.lose("sending an order timed out");
        Err(io::ErrorKind::TimedOut.into())
    }

    /// Tells the keeper to kill all its tasks and forget their registration.
    pub(super) async fn clear(&mut self) -> io::Result<()> {
        if let Some((_, term)) = &mut self.welcome {
            *term = None;
        }
        self.send(&KeeperRequest::Revoke, &[]).await?;
        self.send(&KeeperRequest::KillAll, &[]).await
    }

    /// Tells the keeper to kill all its tasks and exit, and waits for that.
    pub(super) async fn end(self) {
        let Some(keeper) = self.keeper else { return };
        if timeout(END_MAX, keeper.end()).await.is_err() {
            tracing::error!(dir = %self.dir.display(), "the keeper did not exit in time");
        }
    }

    /// Ends the keeper, which must have no tasks, and starts another.
    pub(super) async fn replace(&mut self) {
        let Some(keeper) = self.keeper.take() else { return };
        tracing::info!(dir = %self.dir.display(), "replacing an outdated keeper");
        // A keeper that does not exit is found and replaced again.
        let _ = timeout(SILENCE, keeper.end()).await;
        self.retry_at = Instant::now() + RETRY;
        (self.welcome, self.is_ready, self.is_missed) = (None, false, false);
    }

    fn fill(&mut self) {
        let found = fs::create_dir_all(&self.dir)
            .and_then(|()| Keeper::find_or_start(&self.program, &self.dir));
        match found {
            Ok(keeper) => self.keeper = Some(keeper),
            Err(error) => self.lose(&error.to_string()),
        }
    }

    /// Disconnects from a keeper that uses a different protocol version.
    fn dismiss(&mut self, version: u32) {
        // Kill a lasting keeper. No lease would end it, and its tasks would be started elsewhere
        // while they still run here.
        if self.program.is_lasting
            && let Some(keeper) = &self.keeper
            && let Err(error) = keeper.kill()
        {
            tracing::error!(%error, "cannot kill a keeper with an incompatible protocol version");
        }
        self.lose(&format!("incompatible keeper protocol version {version}"));
    }

    fn lose(&mut self, reason: &str) {
        let dir = self.dir.display();
        tracing::error!(%dir, reason, "the keeper is lost; reconnecting or starting a new one");
        let pause = if self.welcome.is_some() { RETRY } else { RETRY_LATER };
        self.retry_at = Instant::now() + pause;
        (self.keeper, self.welcome) = (None, None);
        (self.is_ready, self.is_missed) = (false, false);
    }
}
