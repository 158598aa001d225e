//! The sentence that says what an alert is about.

use quorate_model::{AlertKind, Notification, ScheduleId, Subject};
use quorate_wire::time::Time;

use super::payload::local;
use crate::language::{self, t, term};

pub(super) fn sentence(notice: &Notification) -> String {
    let subject = match &notice.about {
        Subject::Workflow(workflow) if notice.kind == AlertKind::Recovery => {
            return t!("{workflow} is no longer overdue", workflow);
        }
        Subject::Run { workflow, task: None, .. } | Subject::Workflow(workflow) => {
            workflow.to_string()
        }
        Subject::Run { workflow, task: Some(task), .. } => {
            t!("task {task} of {workflow}", task, workflow)
        }
        Subject::Schedule { schedule, first, count, .. } => {
            return schedule_sentence(notice, schedule, Time(*first), *count);
        }
        Subject::Trigger { workflow, trigger } => {
            return t!("trigger {trigger} could not start a run of {workflow}", trigger, workflow);
        }
        Subject::Worker { worker, name } => t!("worker {name} ({id})", name, worker),
        Subject::Node(node) => t!("node {id}", node),
        Subject::Channel(channel) => t!("channel {name}", channel),
        Subject::Condition(condition) => condition_subject(condition),
        Subject::Namespace(name) if notice.kind.is_problem() => {
            return t!("namespace {name} stores too much", name);
        }
        Subject::Namespace(name) => return t!("namespace {name} is within its limits again", name),
        Subject::ObjectStore(()) if notice.kind.is_problem() => {
            return term("the object store is failing").to_owned();
        }
        Subject::ObjectStore(()) => return term("the object store works again").to_owned(),
    };
    let is_stranded = notice.reason() == quorate_model::Reason::job_stranded();
    let predicate = match notice.kind {
        AlertKind::Start => "has started",
        AlertKind::Success => "has succeeded",
        AlertKind::Failure => "has failed",
        AlertKind::Timeout if is_stranded => "timed out and cannot be stopped",
        AlertKind::Lost if is_stranded => "cannot be stopped; the outcome is unknown",
        AlertKind::Timeout => "timed out and was stopped",
        AlertKind::Deadline => "missed its deadline",
        AlertKind::Lost => "lost its worker; the outcome is unknown",
        AlertKind::Missed => "missed its scheduled time",
        AlertKind::LateStart => "started late",
        AlertKind::Overdue => "is overdue",
        AlertKind::Recovery => "has recovered from its failure",
        AlertKind::Condition => "needs attention",
        AlertKind::ConditionEnded => "no longer needs attention",
        AlertKind::Approval => "needs approval",
        AlertKind::WorkerLost => "is unreachable",
        AlertKind::NoQuorum => "has no quorum; no runs can start and no changes can be made",
        AlertKind::Disk => "is low on disk space",
        AlertKind::Test => "sent a test notification",
        AlertKind::Channel => "is failing to deliver notifications",
        AlertKind::WorkerBack => "is reachable again",
        AlertKind::QuorumBack => "has a quorum again",
        AlertKind::DiskFreed => "has enough disk space again",
        AlertKind::ChannelBack => "is delivering notifications again",
        AlertKind::Certificate => "received a TLS certificate that expires soon",
        AlertKind::Clock => "has a clock that is wrong or was just corrected",
        AlertKind::NodeLost => "is not responding to the leader",
        AlertKind::NodeBack => "is no longer missing",
        AlertKind::Copies => "is the leader, and found logs or artifacts with too few copies",
        AlertKind::StatesDiffer => {
            "is the leader, and its state differs from that of other nodes or workers"
        }
    };
    format!("{subject} {}", term(predicate))
}

fn condition_subject(condition: &quorate_model::Condition) -> String {
    use quorate_model::Condition;
    match condition {
        Condition::Certificate(node) => t!("the HTTPS certificate of node {id}", node),
        Condition::SecretKey(node) => t!("the secret key of node {id}", node),
        Condition::SecretStore(node) => t!("the secret store of node {id}", node),
        Condition::StoreCredential(node) => t!("the Vault token of node {id}", node),
        Condition::Token(name) => t!("token {name}", name),
        Condition::NoWorker(name) => t!("the queue of namespace {name}", name),
        Condition::RunQueue(name) => t!("the queue of workflow {name}", name),
    }
}

fn schedule_sentence(
    notice: &Notification,
    schedule: &ScheduleId,
    first: Time,
    count: u64,
) -> String {
    let (late, first) = (Time(notice.at).since(first), local(notice, first.0));
    if notice.kind == AlertKind::LateStart {
        let late = language::duration(&late.to_string());
        return t!("{schedule} started {late} late for {first}", schedule, late, first);
    }
    if count == 1 {
        t!("{schedule} did not run for {first}", schedule, first)
    } else {
        t!(
            "{schedule} did not run for {count} scheduled times starting at {first}",
            schedule,
            count,
            first
        )
    }
}
