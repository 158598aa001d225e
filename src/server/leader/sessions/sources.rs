//! Holds back the tasks whose secrets have not been read from their sources.
//!
//! The planner assigns a task only when its secrets are at hand. A start order can still lack them
//! after a change of leader, and is then parked until the store has answered.

use std::time::Duration;

use quorate_model::command::DeferTask;
use quorate_model::plan::sources_of;
use quorate_model::{Command, DurationMs, Effect, Name, SecretSource, State};
use tokio::sync::watch;

use super::Sessions;
use crate::secret_sources::Readiness;

/// How long a task may keep its turn while a read is in flight.
pub(in crate::leader) const PATIENCE: Duration = Duration::from_millis(100);

/// The bounds of the delay of a task during an outage. It grows with the length of the outage.
const DELAY_MIN: Duration = Duration::from_secs(1);
const DELAY_MAX: Duration = Duration::from_secs(10);

/// How often parked orders are tried again.
const PARKING: Duration = Duration::from_millis(250);

impl Sessions {
    /// Returns a receiver that is signalled whenever a source has been read.
    pub(in crate::leader) fn source_reads(&self) -> watch::Receiver<()> {
        self.keyring.sources.reads()
    }

    /// Keeps a planned command, or defers the task that it would assign. Returns `None` for an
    /// assignment that is to be planned again within [`PATIENCE`].
    pub(in crate::leader) fn await_sources(&self, command: Command) -> Option<Command> {
        let Command::AssignTask(assign) = &command else { return Some(command) };
        let rendered = assign.rendered.as_ref();
        let rendered = rendered.filter(|it| !it.secrets.is_empty() || it.connections.is_some());
        let Some(rendered) = rendered else { return Some(command) };
        let needed = self.node.with_state(|state| sources_of(state, assign.task, rendered));
        let Some((name, source, readiness)) = self.unread(needed).into_iter().next() else {
            return Some(command);
        };
        let store = self.keyring.sources.store_of(&name, &source);
        let (lasted, reason) = match readiness {
            Readiness::Reading(lasted) if lasted >= PATIENCE => {
                (lasted, format!("secret {name} from {store}, which has not answered yet"))
            }
            Readiness::Down(lasted, symptom) => {
                (lasted, format!("secret {name} from {store}, which is unavailable ({symptom})"))
            }
            Readiness::Ready | Readiness::Reading(_) => return None,
        };
        let after = (lasted / 4).clamp(DELAY_MIN, DELAY_MAX);
        let after = DurationMs(after.as_millis().try_into().unwrap_or(u64::MAX));
        Some(Command::DeferTask(DeferTask { task: assign.task, after, reason }))
    }

    /// Starts the reads that are due, all at once. Returns the secrets that are not at hand.
    fn unread(&self, needed: Vec<(Name, SecretSource)>) -> Vec<(Name, SecretSource, Readiness)> {
        let polled = needed.into_iter().map(|(name, source)| {
            let readiness = self.keyring.sources.poll(&name, &source);
            (name, source, readiness)
        });
        polled.filter(|(_, _, readiness)| *readiness != Readiness::Ready).collect()
    }

    /// Parks an effect if its start order would lack a secret. Returns whether it did.
    pub(super) fn park(&self, effect: &Effect) -> bool {
        let (Effect::Start(dispatch) | Effect::Stop(dispatch, _)) = *effect;
        let needed = self.node.with_state(|state: &State| {
            let rendered = state.task(dispatch.task).ok()?.running_attempt()?.rendered.as_ref()?;
            Some(sources_of(state, dispatch.task, rendered))
        });
        // The attempt is assigned already, so in an outage the last known value serves it.
        let is_lacking =
            self.unread(needed.unwrap_or_default()).iter().any(|(name, source, it)| {
                matches!(it, Readiness::Reading(_))
                    || self.keyring.sources.value(name, source).is_err()
            });
        if is_lacking {
            self.open().parked.insert(dispatch, effect.clone());
            self.parking.notify_one();
        }
        is_lacking
    }

    /// Sends the parked orders once their secrets have been read. It never returns.
    pub(super) async fn send_parked(&self) {
        loop {
            self.parking.notified().await;
            tokio::time::sleep(PARKING).await;
            let parked = std::mem::take(&mut self.open().parked);
            parked.values().for_each(|effect| self.order(effect));
        }
    }
}
