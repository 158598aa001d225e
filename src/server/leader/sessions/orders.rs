//! Orders: what entries ask of a worker, on its way down the session.

use std::collections::BTreeMap;
use std::sync::Arc;

use quorate_model::workflow::Action;
use quorate_model::{Dispatch, Effect, Name, Sealed, SecretSlot, State};
use quorate_raft::Effects;
use tokio::sync::broadcast;
use tokio::sync::broadcast::error::RecvError;
use tokio_util::sync::CancellationToken;
use tracing::warn;

use super::Sessions;
use crate::protocol::messages::{StartTask, ToWorker};
use crate::protocol::secret::Secrets;

impl Sessions {
    /// Passes on what entries ask for, until the term ends.
    pub(in crate::server::leader) async fn carry_out(
        self: Arc<Self>,
        mut effects: broadcast::Receiver<Arc<Effects>>,
        stop: CancellationToken,
    ) {
        loop {
            let next = tokio::select! {
                () = stop.cancelled() => return,
                next = effects.recv() => next,
            };
            match next {
                Ok(next) => next.effects.iter().for_each(|effect| self.order(effect)),
                // What the missed ones asked for is still outstanding.
                Err(RecvError::Lagged(_)) => {
                    let all = self.node.with_state(State::outstanding);
                    all.iter().for_each(|effect| self.order(effect));
                }
                Err(RecvError::Closed) => return,
            }
        }
    }

    /// Tells a worker to start or stop, if it is connected. If it is not, it will be told
    /// when it comes, or lose its lease.
    pub(super) fn order(&self, effect: &Effect) {
        self.order_by(effect, |dispatch| self.node.with_state(|state| start_task(state, dispatch)));
    }

    /// The same, with what `about` says of a task that is to start.
    fn order_by(&self, effect: &Effect, about: impl FnOnce(Dispatch) -> Option<Told>) {
        let (Effect::Start(dispatch) | Effect::Stop(dispatch, _)) = *effect;
        let session = self.open().sessions.get(&dispatch.worker).cloned();
        // What goes on without a leader is of an earlier registration.
        let Some(session) = session.filter(|session| session.epoch >= dispatch.epoch) else {
            return;
        };
        let order = match *effect {
            Effect::Stop(dispatch, reason) => Some(ToWorker::Stop { dispatch, reason }),
            Effect::Start(dispatch) => about(dispatch).map(|Told { mut task, slots, sealed }| {
                task.secrets = self.open_secrets(slots, sealed);
                ToWorker::Start(Box::new(task))
            }),
        };
        let Some(order) = order else { return };
        if session.outgoing.try_send(order).is_err() {
            warn!(worker = %dispatch.worker, "worker is too far behind; disconnecting it to resynchronize");
            session.end.cancel();
        }
    }

    /// The secrets of an attempt, for the worker that has it.
    fn open_secrets(
        &self,
        slots: Vec<SecretSlot>,
        sealed: BTreeMap<Name, Option<Sealed>>,
    ) -> Result<Secrets, String> {
        let open = |(name, sealed): (Name, Option<Sealed>)| {
            let gone =
                || format!("secret {name} was deleted; set it with `quorate secret set {name}`");
            let opened = self.keyring.open(&name, &sealed.ok_or_else(gone)?);
            let value = opened.map_err(|error| {
                format!("cannot read secret {name} on node {}: {error}", self.node.id())
            })?;
            Ok((name, value))
        };
        let values: Result<_, String> = sealed.into_iter().map(open).collect();
        Ok(Secrets { values: values?, slots })
    }

    /// The fault: gives the orders that a plan would come to, before it is in the log.
    #[cfg(mutant)]
    pub(in crate::server::leader) fn anticipate(&self, requests: &[quorate_model::Request]) {
        let mut guess = self.node.with_state(State::clone);
        let (proposed_at, requests) = (guess.now(), requests.to_vec());
        let index = quorate_model::LogIndex(guess.applied().0 + 1);
        let applied = guess.apply(index, quorate_model::Entry { proposed_at, requests });
        for effect in &applied.effects {
            self.order_by(effect, |dispatch| start_task(&guess, dispatch));
        }
    }
}

/// What a worker is told, with its secrets as the log has them.
struct Told {
    task: StartTask,
    slots: Vec<SecretSlot>,
    /// By name; `None` for one that was deleted since the task was given out.
    sealed: BTreeMap<Name, Option<Sealed>>,
}

/// All that the worker needs to know, if the attempt is still the one in flight.
fn start_task(state: &State, dispatch: Dispatch) -> Option<Told> {
    let run = state.runs().get(&dispatch.task.run)?;
    let flight = state.task(dispatch.task).ok()?.flight()?;
    if flight.token != dispatch.token || flight.stop.is_some() {
        return None;
    }
    let workflow = state.definition(run.definition);
    let task = workflow.tasks.get(dispatch.task.position())?;
    let (params, env) = match (&flight.rendered, &task.action) {
        (Some(rendered), _) => (rendered.params.clone(), rendered.env.clone()),
        (None, Action::Work { params, .. }) => {
            let mut env = workflow.env.clone();
            env.extend(task.env.clone());
            (params.clone(), env)
        }
        // What is looked for depends on what has come already, and is always written out.
        (None, _) => return None,
    };
    let slots = flight.rendered.as_ref().map(|rendered| rendered.secrets.clone());
    let slots = slots.unwrap_or_default();
    let secret =
        |slot: &SecretSlot| (slot.secret.clone(), state.secret(slot.secret.as_str()).cloned());
    let sealed = slots.iter().map(secret).collect();
    let task = StartTask {
        dispatch,
        workflow: run.workflow.clone(),
        id: task.id.clone(),
        kind: task.action.work_kind()?,
        params,
        env,
        artifacts: task.artifacts.clone(),
        on_master_loss: task.on_master_loss,
        secrets: Ok(Secrets::default()),
    };
    Some(Told { task, slots, sealed })
}
