//! The programs that the leased keeper runs for remote jobs.
//!
//! They have no report and cannot be adopted. An agent stops those of its predecessor, and its own
//! jobs wait until they are gone.

use std::collections::BTreeMap;
use std::io::ErrorKind;
use std::os::fd::AsFd;
use std::time::Duration;

use quorate_model::DurationMs;
use quorate_model::workflow::OnMasterLoss;
use tokio::sync::oneshot;

use super::Agent;
use crate::attempt;
use crate::attempt::remote::{PROGRAM_MEMO, prepare_program};
use crate::error::Refusal;
use crate::keeper::{KeeperEvent, KeeperRequest, Key, Termination};
use crate::remote::{Launch, ProgramOrder, Started};

/// The keeper that runs the programs.
const LEASED: OnMasterLoss = OnMasterLoss::Stop;

/// See the [module](self).
#[derive(Debug, Default)]
pub(super) struct Programs(BTreeMap<Key, Live>);

#[derive(Debug)]
struct Live {
    /// `None` for a program of an earlier agent.
    ended: Option<oneshot::Sender<Termination>>,
    /// The program was sent to the keeper, or the keeper has listed it since the last reconnect.
    is_held: bool,
    /// The grace period, if the program was asked to stop.
    stop: Option<DurationMs>,
}

impl Programs {
    pub(super) fn is_empty(&self) -> bool {
        self.0.is_empty()
    }
}

impl Agent {
    pub(super) async fn handle_program_order(&mut self, order: ProgramOrder) {
        match order {
            ProgramOrder::Start(launch) => self.start_program(*launch).await,
            ProgramOrder::Stop(key, grace) => self.stop_program(key, grace).await,
        }
    }

    /// Starts a program. If that is not possible for now, it drops the request, and the job asks
    /// again.
    async fn start_program(&mut self, launch: Launch) {
        let Launch { context, argv, env, started, stdin } = launch;
        let dispatch = context.dispatch();
        if self.setup.lease_handle.admits(&dispatch).is_err()
            || !self.is_attached
            || !self.setup.keepers.is_ready(LEASED)
        {
            return;
        }
        let (key, abilities) = (self.table.new_key(), self.setup.keepers.abilities(LEASED));
        let prepared = prepare_program(&context, (argv, env), key, abilities, &self.setup.host);
        let prepared = prepared.and_then(|spawn| Ok((spawn, attempt::pipe()?, attempt::pipe()?)));
        let (spawn, (stdout, stdout_writer), (stderr, stderr_writer)) = match prepared {
            Ok(prepared) => prepared,
            Err(Refusal::Task(reason)) => return drop(started.send(Err(context.mask(&reason)))),
            Err(Refusal::Machine(error)) => {
                return tracing::warn!(%dispatch, %error, "cannot start a program of a job yet");
            }
        };
        let mut fds =
            vec![stdout_writer.as_fd(), stderr_writer.as_fd(), stdout.as_fd(), stderr.as_fd()];
        fds.extend(stdin.as_ref().map(AsFd::as_fd));
        match self.setup.keepers.send(LEASED, &KeeperRequest::Start(spawn), &fds).await {
            Ok(()) => {
                let (sender, ended) = oneshot::channel();
                self.programs
                    .0
                    .insert(key, Live { ended: Some(sender), is_held: true, stop: None });
                // The supervisor waits for this answer.
                let _ = started.send(Ok(Started { key, pipes: [stdout, stderr], ended }));
            }
            Err(error) if error.kind() == ErrorKind::ArgumentListTooLong => {
                let _ = started.send(Err(error.to_string()));
            }
            Err(error) => tracing::warn!(%dispatch, %error, "cannot send a program to the keeper"),
        }
    }

    async fn stop_program(&mut self, key: Key, grace: Duration) {
        let grace = DurationMs(u64::try_from(grace.as_millis()).unwrap_or(u64::MAX));
        if let Some(live) = self.programs.0.get_mut(&key) {
            live.stop = Some(grace);
            self.order(LEASED, &KeeperRequest::Stop { key, grace }).await;
        }
    }

    /// Handles the part of a keeper's event that concerns programs. Returns whether that was all.
    pub(super) async fn handle_program_event(
        &mut self,
        of: OnMasterLoss,
        event: &KeeperEvent,
    ) -> bool {
        match event {
            _ if of != LEASED => false,
            KeeperEvent::Welcome { .. } => {
                self.programs.0.values_mut().for_each(|live| live.is_held = false);
                false
            }
            KeeperEvent::Held { key, memo, exit } if memo.0 == PROGRAM_MEMO => {
                self.table.reserve_key(*key);
                let inherited =
                    Live { ended: None, is_held: true, stop: Some(self.setup.kill_after) };
                self.programs.0.entry(*key).or_insert(inherited).is_held = true;
                self.note_inherited();
                if let Some(exit) = exit {
                    self.end_program(*key, Termination::Exited(exit.clone())).await;
                }
                true
            }
            KeeperEvent::Ready => {
                self.reconcile_programs().await;
                false
            }
            KeeperEvent::Exited(exit) if self.programs.0.contains_key(&exit.key) => {
                self.end_program(exit.key, Termination::Exited(exit.clone())).await
            }
            KeeperEvent::Refused { key, reason } => {
                self.end_program(*key, Termination::Refused(reason.clone())).await
            }
            KeeperEvent::Late { key } | KeeperEvent::Unable { key, .. } => {
                self.end_program(*key, Termination::NotBegun).await
            }
            KeeperEvent::Held { .. } | KeeperEvent::Exited(_) | KeeperEvent::Over { .. } => false,
        }
    }

    /// Ends the programs that the keeper did not list, and repeats the stop orders.
    async fn reconcile_programs(&mut self) {
        let programs = self.programs.0.iter().map(|(key, live)| (*key, live.is_held, live.stop));
        for (key, is_held, stop) in programs.collect::<Vec<_>>() {
            if !is_held {
                self.end_program(key, Termination::KeeperLost).await;
            } else if let Some(grace) = stop {
                self.order(LEASED, &KeeperRequest::Stop { key, grace }).await;
            }
        }
    }

    /// Passes on the end of a program. Returns `false` if the key is not that of a program.
    async fn end_program(&mut self, key: Key, termination: Termination) -> bool {
        let Some(Live { ended, .. }) = self.programs.0.remove(&key) else { return false };
        match ended {
            Some(ended) => drop(ended.send(termination)),
            None => self.note_inherited(),
        }
        self.order(LEASED, &KeeperRequest::Forget(vec![key])).await;
        true
    }

    fn note_inherited(&self) {
        let has_any = self.programs.0.values().any(|live| live.ended.is_none());
        self.jobs.services().has_inherited_programs.send_replace(has_any);
    }
}
