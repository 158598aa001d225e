//! The object that a command changes, which decides who may send the command.

use std::collections::BTreeSet;

use quorate_model::{BackfillId, Command, Name, Namespace, RunId, State, WorkerId};

/// An object that a caller can change.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum Target {
    /// A workflow, or a schedule or run whose workflow is known.
    Workflow(Name),
    /// A run or one of its tasks.
    Run(RunId),
    Backfill(BackfillId),
    Worker(WorkerId),
    /// A namespace, or an object of one that belongs to no workflow, such as a pool.
    Namespace(Namespace),
    /// A part of the cluster, which counts as `default`.
    Cluster,
}

/// Matches the commands that only the cluster itself proposes.
macro_rules! internal_command {
    () => {
        Command::AssignTask(_)
            | Command::FailTask(_)
            | Command::ReportTask(_)
            | Command::RegisterWorker(_)
            | Command::RegisterWithCredential(_)
            | Command::EndLease(_)
            | Command::AdvanceClock(_)
            | Command::PruneHistory(_)
            | Command::ExpireRuns(_)
            | Command::ForgetNamespace(_)
            | Command::RefreshWait(_)
            | Command::CheckGate(_)
            | Command::RecordSettings(_)
            | Command::RecordRollback(_)
            | Command::RecordLineage(_)
            | Command::RecordOverdue(_)
            | Command::SetWorkerProfile(_)
            | Command::MintNodeId(_)
            | Command::WithdrawWorker(_)
            | Command::JudgeClock(_)
            | Command::PassTask(_)
            | Command::SkipTask(_)
            | Command::TakeBranch(_)
            | Command::AskPerson(_)
            | Command::AdvanceSchedule(_)
            | Command::AdvanceBackfill(_)
            | Command::StartChild(_)
            | Command::TakeOutputs(_)
            | Command::RaiseAlert(_)
            | Command::RecordDelivery(_)
            | Command::DropMessage(_)
            | Command::ResolveDate(_)
            | Command::NoteTokenUse(_)
            | Command::BeginWait(_)
            | Command::FireTrigger(_)
            | Command::ConsumeAssets(_)
            | Command::RefuseEvent(_)
            | Command::ReturnWorker(_)
            | Command::EndDeed(_)
            | Command::DeleteBundles(_)
            | Command::SetRetention(_)
            | Command::SetWorkerKinds(_)
            | Command::SetWorkerOutdated(_)
            | Command::AdjustLease(_)
            | Command::UpdateJob(_)
            | Command::RecordCalls(_)
            | Command::StartStep(_)
            // Its handler checks the target of each change.
            | Command::Deploy(_)
            | Command::DeferTask(_)
            | Command::RecordCondition(_)
            | Command::TakeOverJob(_)
            | Command::PreemptTask(_)
    };
}

impl Target {
    /// Returns `None` for an internal command. The match has no wildcard, so that a new command
    /// must state its target.
    pub(crate) fn of(command: &Command) -> Option<Self> {
        let workflow = |name: &Name| Self::Workflow(name.clone());
        let named = |name: &Name| Self::Namespace(name.namespace());
        Some(match command {
            Command::PutWorkflow(put) => workflow(&put.name),
            Command::SetBundle(set) => workflow(&set.name),
            Command::DeleteWorkflow(delete) => workflow(&delete.name),
            Command::KeepResults(keep) => workflow(&keep.workflow),
            Command::ResetCursor(reset) => workflow(&reset.workflow),
            Command::PauseWorkflow(pause) => workflow(&pause.workflow),
            Command::ResumeWorkflow(resume) => workflow(&resume.workflow),
            Command::StartRun(start) => workflow(start.source.name()),
            Command::AmendRun(amend) => workflow(&amend.workflow),
            Command::DeleteRun(delete) => workflow(&delete.workflow),
            Command::PauseSchedule(pause) => workflow(&pause.schedule.workflow),
            Command::ResumeSchedule(resume) => workflow(&resume.schedule.workflow),
            Command::ImportAssets(import) => workflow(&import.schedule.workflow),
            Command::StartBackfill(start) => workflow(&start.first.schedule.workflow),
            Command::CancelRun(cancel) => Self::Run(cancel.run),
            Command::PauseRun(pause) => Self::Run(pause.run),
            Command::ResumeRun(resume) => Self::Run(resume.run),
            Command::DecideTask(decide) => Self::Run(decide.task.run),
            Command::AbandonJob(abandon) => Self::Run(abandon.task.run),
            Command::SteerBackfill(steer) => Self::Backfill(steer.backfill),
            Command::SetEligibility(set) => Self::Worker(set.worker),
            Command::ForgetWorker(forget) => Self::Worker(forget.worker),
            Command::ChangeNamespace(change) => Self::Namespace(change.name.clone()),
            Command::SetPool(set) => named(&set.name),
            Command::DeletePool(delete) => named(&delete.name),
            Command::PutSetting(put) => named(&put.name),
            Command::DeleteSetting(delete) => named(&delete.name),
            Command::ShareSetting(share) => named(&share.name),
            Command::CreateToken(create) => named(&create.name),
            Command::ExchangeToken(exchange) => named(&exchange.name),
            Command::RevokeToken(revoke) => named(&revoke.name),
            Command::CreateWorkerCredential(create) => named(&create.name),
            Command::RevokeWorkerCredential(revoke) => named(&revoke.name),
            Command::CreateUser(create) => named(&create.name),
            Command::UpdateUser(update) => named(&update.name),
            Command::SetPassword(set) => named(&set.name),
            Command::DeleteUser(delete) => named(&delete.name),
            // The last two hold only audit text. `WriteRequest::once` takes another target.
            Command::RewrapSecrets(_)
            | Command::CreateSession(_)
            | Command::RevokeSession(_)
            | Command::ResetClock(_)
            | Command::UpgradeCluster(_)
            | Command::PutBundle(_)
            | Command::NoteDeed(_)
            | Command::BeginDeed(_) => Self::Cluster,
            internal_command!() => return None,
        })
    }

    /// Whether only the state knows the owner.
    pub(crate) fn is_found_by_id(&self) -> bool {
        match self {
            Self::Run(_) | Self::Backfill(_) | Self::Worker(_) => true,
            Self::Workflow(_) | Self::Namespace(_) | Self::Cluster => false,
        }
    }

    /// Replaces a live run or a backfill with its workflow, if the state has it.
    pub(crate) fn resolved(self, state: &State) -> Self {
        let workflow = match &self {
            Self::Run(id) => state.runs().get(id).map(|run| &run.workflow),
            Self::Backfill(id) => state.backfills().get(id).map(|it| &it.schedule.workflow),
            Self::Workflow(_) | Self::Worker(_) | Self::Namespace(_) | Self::Cluster => None,
        };
        workflow.cloned().map_or(self, Self::Workflow)
    }

    /// Returns the namespaces in which a change needs a role. A reserved worker may have several.
    pub(crate) fn owners(&self, state: &State) -> BTreeSet<Namespace> {
        let reserved = |id| {
            let credential = state.workers().get(id)?.credential.as_ref()?;
            Some(state.worker_credentials().get(credential)?.namespaces.0.clone())
        };
        let owners = match self {
            Self::Workflow(name) => Some([name.namespace()].into()),
            Self::Namespace(name) => Some([name.clone()].into()),
            Self::Worker(id) => reserved(id).filter(|all| !all.is_empty()),
            Self::Run(_) | Self::Backfill(_) | Self::Cluster => None,
        };
        owners.unwrap_or_else(|| [Namespace::DEFAULT].into())
    }
}

#[cfg(test)]
mod tests {
    use bincode::config::standard;
    use bincode::serde::{decode_from_slice, encode_to_vec};
    use quorate_model::command::{StartRun, WorkflowSource};
    use quorate_model::{AuditAction, Entry, FormatVersion, LogIndex};

    use super::*;

    /// Everything about a command that authorization depends on.
    #[derive(Debug, PartialEq)]
    struct Facts {
        workflow: Option<Name>,
        owners: BTreeSet<Namespace>,
        is_unresolved: bool,
        unresolved_run: Option<RunId>,
        worker: Option<WorkerId>,
    }

    fn of_target(target: &Target, state: &State) -> Facts {
        Facts {
            workflow: if let Target::Workflow(name) = target { Some(name.clone()) } else { None },
            owners: target.owners(state),
            is_unresolved: target.is_found_by_id(),
            unresolved_run: if let Target::Run(id) = target { Some(*id) } else { None },
            worker: if let Target::Worker(id) = target { Some(*id) } else { None },
        }
    }

    /// Reads the same facts from the audit record, as release 0.3.0 did.
    fn of_record(AuditAction { subject, workflow, .. }: AuditAction) -> Facts {
        let mut words = subject.split('/');
        let (kind, id) = (words.next().unwrap(), words.next().unwrap_or_default());
        let owner = match &workflow {
            Some(workflow) => workflow.namespace(),
            None if kind == "namespace" => id.parse().unwrap(),
            None => Name::parse_full(id).map(|name| name.namespace()).unwrap_or_default(),
        };
        let lacks_workflow = |kinds: &[&str]| workflow.is_none() && kinds.contains(&kind);
        Facts {
            owners: [owner].into(),
            is_unresolved: lacks_workflow(&["run", "task", "backfill", "worker"]),
            unresolved_run: lacks_workflow(&["run", "task"]).then(|| id.parse().unwrap()),
            worker: (kind == "worker").then(|| id.parse().unwrap()),
            workflow,
        }
    }

    /// Returns a sample, and its copies that have one name in the namespace `team`.
    fn in_namespaces(sample: Command) -> Vec<Command> {
        let bytes = encode_to_vec(&sample, standard()).unwrap();
        // A sample's string is its length, `s` and a number.
        let is_string = |at: &usize| (2..=4).contains(&bytes[at - 1]) && bytes[*at] == b's';
        let copies = (1..bytes.len()).filter(is_string).filter_map(|at| {
            let moved = [&bytes[..at - 1], &[bytes[at - 1] + 6], b"team::", &bytes[at..]].concat();
            let config = standard().with_limit::<{ 1 << 20 }>();
            let (copy, read) = decode_from_slice::<Command, _>(&moved, config).ok()?;
            (read == moved.len()).then_some(copy)
        });
        copies.chain([sample]).collect()
    }

    fn with_run(run: RunId) -> State {
        let definition = quorate_spec::parse("run: echo", Some("etl")).unwrap().definition;
        let source = WorkflowSource::Inline { name: "etl".parse().unwrap(), definition };
        let requests = vec![Command::StartRun(Box::new(StartRun::new(run, source))).into()];
        let mut state = State::default();
        state.apply(LogIndex(1), Entry { requests, ..Entry::default() });
        assert!(state.runs().contains_key(&run));
        state
    }

    #[test]
    fn target_of_every_command_agrees_with_its_audit_record() {
        let commands: Vec<Command> = FormatVersion::LATEST.scope(|| {
            quorate_pinned::samples("Command").into_iter().flat_map(in_namespaces).collect()
        });
        let (mut in_team, mut of_runs) = (0, 0);
        for command in commands {
            let target = Target::of(&command);
            // Their audit text is the handler's, which also states the target.
            if matches!(command, Command::NoteDeed(_) | Command::BeginDeed(_)) {
                assert_eq!(target, Some(Target::Cluster));
                continue;
            }
            let mut states = vec![State::default()];
            if let Some(Target::Run(run)) = target {
                states.push(with_run(run));
                of_runs += 1;
            }
            for state in &states {
                let found = target.clone().map(|it| of_target(&it.resolved(state), state));
                assert_eq!(found, command.audit_action(state).map(of_record), "{command:?}");
                in_team += usize::from(
                    found.is_some_and(|it| it.owners.iter().any(|owner| owner.as_str() == "team")),
                );
            }
        }
        assert!(in_team >= 20 && of_runs >= 5, "found only {in_team} and {of_runs} samples");
    }
}
