//! The file service for a worker that has a worker credential.
//!
//! Such a worker may read the bundles and inputs of the attempts that run under its credential, and
//! store copies of the attempts that ran under it. The requests that nodes send to each other close
//! its connection.

use std::collections::BTreeSet;

use quorate_api::backend::ReadError;
use quorate_model::{Attempt, BundleId, Dispatch, Effect, RunId, State, TaskId, WorkerId};
use quorate_raft::codec::FrameError;
use quorate_raft::{Node, platform};
use quorate_runtime::output::replicas::{FileConnection, FileRequest, ProjectRequest};
use quorate_runtime::protocol::credential::FOREIGN_ATTEMPT;
use quorate_runtime::protocol::project::ArtifactId;

use super::files::attempt_worker;
use super::project::Transfer;
use super::{DEADLINE, NodeBackend};
use crate::credential::{Principal, is_revoked, revoked};
use crate::inputs;
use crate::leader::find_run;

/// A permission that a request needs.
#[derive(Clone, Debug, PartialEq, Eq)]
enum Need {
    /// List the nodes or ask which files may be removed, which every worker may do.
    Nodes,
    /// Read a bundle.
    Bundle(BundleId),
    /// List the inputs of a running attempt.
    Inputs(Dispatch),
    /// Read the artifacts of an attempt.
    Artifacts(Producer),
    /// Store the copies of attempts: pairs of task index and attempt in one run.
    Copies(RunId, Vec<(u32, Attempt)>),
}

/// An attempt that has artifacts, and the worker that ran it.
type Producer = (TaskId, Attempt, WorkerId);

/// The permissions of one connection. It caches them, because a file takes many requests. A cached
/// permission to read counts only while the attempt that justifies it runs.
struct Access {
    node: Node,
    principal: Principal,
    /// The last permission to store copies. It outlasts the attempts, which upload after they end.
    copies: Option<Need>,
    /// The last bundle that was read, and an attempt that uses it.
    bundle: Option<(BundleId, Dispatch)>,
    /// The attempt whose inputs were last listed, which most likely asks for the next artifact.
    consumer: Option<Dispatch>,
    /// An attempt and the producers of its inputs.
    producers: Option<(Dispatch, BTreeSet<Producer>)>,
}

impl NodeBackend {
    /// Serves the file connection of a worker with a credential, until that is revoked.
    ///
    /// # Errors
    ///
    /// Fails if the connection breaks, or the worker sends a request that only nodes may send.
    pub(crate) async fn serve_worker_files(
        &self,
        connection: FileConnection,
        principal: Principal,
    ) -> Result<(), FrameError> {
        let (mut incoming, mut transfer) = (None, Transfer::default());
        let (mut reader, mut writer) = connection.split();
        let mut access = Access {
            node: self.node.clone(),
            principal: principal.clone(),
            copies: None,
            bundle: None,
            consumer: None,
            producers: None,
        };
        loop {
            let request = tokio::select! {
                () = revoked(&self.node, Some(&principal)) => None,
                request = reader.next() => request?,
            };
            let request = request.filter(|_| !is_revoked(&self.node, Some(&principal)));
            let Some(mut request) = request else { return Ok(()) };
            let need = need_of(&request).ok_or_else(|| {
                let name = &principal.name;
                FrameError::Refused(format!("worker credential {name} sent a request for nodes"))
            })?;
            let is_write = matches!(need, Need::Copies(..));
            match (access.check(need).await, &mut request) {
                (Ok(()), _) => {}
                // A batch may include attempts from before the worker had this credential.
                (Err(ReadError::NotFound(_)), FileRequest::KeepNothing { run, attempts }) => {
                    *attempts = access.own_attempts(*run, attempts).unwrap_or_default();
                    if attempts.is_empty() {
                        writer.send(&Ok::<(), String>(())).await?;
                        continue;
                    }
                }
                (Err(ReadError::NotFound(why) | ReadError::Unavailable(why)), _) if is_write => {
                    writer.send(&Err::<(), String>(why)).await?;
                    continue;
                }
                // The encoding of an error does not depend on the type of the success.
                (Err(error), _) => {
                    writer.send(&Err::<(), ReadError>(error)).await?;
                    continue;
                }
            }
            self.serve_file_request(request, &mut incoming, &mut transfer, &mut writer).await?;
        }
    }
}

/// Returns the permission that a request needs, or `None` if only nodes may send it.
fn need_of(request: &FileRequest) -> Option<Need> {
    Some(match request {
        FileRequest::Neighbours | FileRequest::Retention(_) => Need::Nodes,
        FileRequest::Keep { task, attempt, .. }
        | FileRequest::Project(ProjectRequest::KeepDurable { task, attempt, .. }) => {
            Need::Copies(task.run, vec![(task.index, *attempt)])
        }
        FileRequest::KeepNothing { run, attempts } => Need::Copies(*run, attempts.clone()),
        FileRequest::Project(ProjectRequest::Bundle { id, .. }) => Need::Bundle(*id),
        FileRequest::Project(
            ProjectRequest::Inputs(dispatch) | ProjectRequest::Resume(dispatch),
        ) => Need::Inputs(*dispatch),
        FileRequest::Project(ProjectRequest::Artifact { artifact, .. }) => {
            Need::Artifacts(producer_of(artifact))
        }
        FileRequest::Original { .. }
        | FileRequest::Copy(_)
        | FileRequest::Copies(_)
        | FileRequest::Project(
            ProjectRequest::ArtifactCopy { .. }
            | ProjectRequest::BundleCopy { .. }
            | ProjectRequest::ClaimBundle(_)
            | ProjectRequest::KeepBundle { .. }
            | ProjectRequest::NodeId,
        ) => return None,
    })
}

fn producer_of(artifact: &ArtifactId) -> Producer {
    (artifact.task, artifact.attempt, artifact.worker)
}

fn unavailable(error: impl std::fmt::Display) -> ReadError {
    ReadError::Unavailable(error.to_string())
}

impl Access {
    /// Fails with `NotFound` if the permission is denied, and with `Unavailable` if this node
    /// cannot tell.
    async fn check(&mut self, need: Need) -> Result<(), ReadError> {
        if self.copies.as_ref() != Some(&need) && !self.has(&need).await? {
            // The worker heard from the leader, and this node may be behind it.
            self.node.catch_up(DEADLINE).await.map_err(unavailable)?;
            if !self.has(&need).await? {
                return Err(ReadError::NotFound(match need {
                    Need::Copies(..) => FOREIGN_ATTEMPT.to_owned(),
                    Need::Nodes | Need::Bundle(_) | Need::Inputs(_) | Need::Artifacts(_) => {
                        format!(
                            "no running task of worker credential {} uses these files",
                            self.principal.name
                        )
                    }
                }));
            }
        }
        if let Need::Inputs(dispatch) = need {
            self.consumer = Some(dispatch);
        } else if matches!(need, Need::Copies(..)) {
            self.copies = Some(need);
        }
        Ok(())
    }

    async fn has(&mut self, need: &Need) -> Result<bool, ReadError> {
        match need {
            Need::Nodes => Ok(true),
            Need::Bundle(id) => Ok(self.uses_bundle(*id)),
            Need::Inputs(dispatch) => Ok(self.is_running(*dispatch)),
            Need::Artifacts(producer) => self.takes_from(*producer).await,
            Need::Copies(run, attempts) => {
                Ok(!attempts.is_empty() && self.own_attempts(*run, attempts)? == *attempts)
            }
        }
    }

    /// Whether an attempt runs on one of the credential's workers.
    fn is_running(&self, dispatch: Dispatch) -> bool {
        self.node.with_state(|state| {
            let running = state.task(dispatch.task).ok().and_then(|one| one.running_attempt());
            let running = running.filter(|running| running.token == dispatch.token);
            running.is_some_and(|running| self.principal.may_run(state, running.worker))
                && self.principal.serves(state, dispatch.task.run)
        })
    }

    /// Whether a running attempt of the credential uses a bundle.
    fn uses_bundle(&mut self, id: BundleId) -> bool {
        if self.bundle.is_some_and(|(known, user)| known == id && self.is_running(user)) {
            return true;
        }
        let user = self.node.with_state(|state| {
            let bundle = |one: Dispatch| state.task_project(one.task).ok()?.bundle;
            self.running(state).find(|&one| bundle(one) == Some(id))
        });
        self.bundle = user.map(|user| (id, user));
        user.is_some()
    }

    /// Returns the attempts that run on the credential's workers.
    fn running<'a>(&'a self, state: &'a State) -> impl Iterator<Item = Dispatch> + 'a {
        let own = state.workers().keys().filter(move |&&id| self.principal.may_run(state, id));
        let effects = own.flat_map(move |&id| state.outstanding_of(id));
        effects
            .map(|(Effect::Start(dispatch) | Effect::Stop(dispatch, _))| dispatch)
            .filter(move |dispatch| self.principal.serves(state, dispatch.task.run))
    }

    /// Whether a running attempt of the credential takes inputs from `producer`.
    async fn takes_from(&mut self, producer: Producer) -> Result<bool, ReadError> {
        let known = self.producers.as_ref().filter(|(_, all)| all.contains(&producer));
        if known.is_some_and(|(consumer, _)| self.is_running(*consumer)) {
            return Ok(true);
        }
        let mut consumers: Vec<Dispatch> = self.node.with_state(|state| {
            let workspace = |one: &Dispatch| state.task_project(one.task).ok()?.workspace;
            let has_inputs = |one: &Dispatch| workspace(one).is_some_and(|w| !w.inputs.is_empty());
            self.running(state).filter(has_inputs).collect()
        });
        consumers.sort_by_key(|one| Some(*one) != self.consumer);
        let node = self.node.clone();
        let found = platform::blocking(move || find_producers(&node, &consumers, producer)).await;
        self.producers = found.map_err(unavailable)??;
        Ok(self.producers.is_some())
    }

    /// Returns those of a run's attempts that the credential's workers ran or are running.
    fn own_attempts(
        &self,
        run: RunId,
        attempts: &[(u32, Attempt)],
    ) -> Result<Vec<(u32, Attempt)>, ReadError> {
        let Some(found) = find_run(&self.node, run).map_err(unavailable)? else {
            if self.node.history().is_missing_runs().map_err(unavailable)? {
                return Err(unavailable("this node is repairing its history"));
            }
            return Ok(Vec::new());
        };
        let workers: BTreeSet<WorkerId> = self.node.with_state(|state| {
            state.workers().keys().copied().filter(|&id| self.principal.owns(state, id)).collect()
        });
        let is_own = |&(index, attempt): &(u32, Attempt)| {
            let task = found.run.tasks.get(index as usize);
            let worker = task.and_then(|task| attempt_worker(task, attempt));
            worker.is_some_and(|worker| workers.contains(&worker))
        };
        Ok(attempts.iter().copied().filter(is_own).collect())
    }
}

/// Returns the first consumer that takes inputs from `wanted`, with all its producers. Blocks.
fn find_producers(
    node: &Node,
    consumers: &[Dispatch],
    wanted: Producer,
) -> Result<Option<(Dispatch, BTreeSet<Producer>)>, ReadError> {
    let mut result = Ok(None);
    for &consumer in consumers {
        match inputs::resolve(node, consumer, None) {
            Ok(inputs) => {
                let all = inputs.iter().flat_map(|input| &input.producers);
                let all = all.map(|producer| producer_of(&producer.artifact(String::new())));
                let all: BTreeSet<Producer> = all.collect();
                if all.contains(&wanted) {
                    return Ok(Some((consumer, all)));
                }
            }
            Err(ReadError::NotFound(_)) => {}
            Err(error @ ReadError::Unavailable(_)) => result = Err(error),
        }
    }
    result
}
