//! The verbs for alert rules, channels and deliveries.

use std::collections::BTreeSet;
use std::fmt::Write as _;

use quorate_model::command::{DropMessage, RaiseAlert, RecordDelivery, ResolveDate};
use quorate_model::{
    AlertKind, AlertOutbox, AlertRule, Channel, DurationMs, Name, Notification, NotificationBatch,
    State, Subject, UnixMs,
};

use super::propose::{Args, next, required, take};
use super::{Outcome, Script};
use crate::notation;

fn kind(text: &str) -> Outcome<AlertKind> {
    let ends = [AlertKind::QuorumBack, AlertKind::DiskFreed, AlertKind::NodeBack];
    let known = AlertKind::ALL.into_iter().chain(ends).find(|known| known.text() == text);
    Ok(known.ok_or_else(|| format!("no kind of alert {text}"))?)
}

fn kinds(text: &str) -> Outcome<BTreeSet<AlertKind>> {
    text.split(',').filter(|text| !text.is_empty()).map(kind).collect()
}

/// Parses alert rules such as `failure,lost>ops;start>log`. An empty string means no rules.
pub(super) fn rules(text: &str) -> Outcome<Vec<AlertRule>> {
    let rule = |rule: &str| {
        let (when, to) = rule.split_once('>').ok_or("write KIND>CHANNEL")?;
        let to = to.split(',').map(str::parse::<Name>).collect::<Result<_, _>>()?;
        Ok(AlertRule { when: kinds(when)?, to })
    };
    text.split(';').filter(|text| !text.is_empty()).map(rule).collect()
}

/// Parses a channel. Its default rate limit is one message per minute.
pub(super) fn channel(args: &mut Args<'_>) -> Outcome<Channel> {
    let when = kinds(args.take_key("when").unwrap_or_default())?;
    let pace = DurationMs(take(args, "pace")?.unwrap_or(60_000));
    let url = args.take_key("url").unwrap_or("http://x").to_owned();
    let options = [("url".to_owned(), url)].into();
    let notices_max = take(args, "notices")?.unwrap_or(50);
    let kind = notation::name(args.take_key("kind").unwrap_or("webhook"));
    Ok(Channel { kind, options, when, pace, notices_max, sealed: Default::default() })
}

pub(super) fn raise(args: &mut Args<'_>) -> Outcome<RaiseAlert> {
    let (kind, node) = (kind(required(args, "kind")?)?, next(args, "node")?);
    Ok(RaiseAlert {
        about: Default::default(),
        kind,
        node,
        detail: args.next_pos().unwrap_or_default().to_owned(),
        namespace: Default::default(),
    })
}

/// Records the delivery of the message in flight, unless the line names another.
pub(super) fn deliver(state: &State, args: &mut Args<'_>) -> Outcome<RecordDelivery> {
    let channel: Name = next(args, "channel")?;
    let failure = args.next_pos().map(str::to_owned);
    let found = state.outboxes().get(&channel).and_then(|found| found.going.as_ref());
    let going = found.map(|going| going.id);
    let message = take(args, "message")?.or(going).unwrap_or_default();
    Ok(RecordDelivery { channel, message, failure })
}

/// Drops the message in flight, unless the line names another.
pub(super) fn drop(state: &State, args: &mut Args<'_>) -> Outcome<DropMessage> {
    let RecordDelivery { channel, message, failure } = deliver(state, args)?;
    Ok(DropMessage { channel, message, reason: failure.unwrap_or_default() })
}

pub(super) fn resolve(args: &mut Args<'_>) -> Outcome<ResolveDate> {
    let (workflow, logical_time) = (next(args, "workflow")?, UnixMs(next(args, "date")?));
    Ok(ResolveDate { workflow, logical_time, succeeded_at: UnixMs(next(args, "time")?) })
}

impl Script {
    pub(super) fn show_mailboxes(&self) -> String {
        let mailboxes = self.replicas.state.outboxes();
        if mailboxes.is_empty() {
            return "nothing to tell\n".to_owned();
        }
        mailboxes.iter().map(|(name, found)| mailbox(name, found)).collect()
    }
}

fn mailbox(name: &Name, found: &AlertOutbox) -> String {
    let trouble = found.trouble.as_ref().map(|trouble| format!(", {:?}", trouble.reason));
    let AlertOutbox { sent, failed, .. } = found;
    let mut out = format!("{name}: {sent} sent, {failed} failed{}\n", trouble.unwrap_or_default());
    for (state, message) in [("going", &found.going), ("gathering", &found.gathering)] {
        let Some(NotificationBatch { id, notices, count, due, resolved, .. }) = message else {
            continue;
        };
        let due = due.map(|at| format!(" at {at}")).unwrap_or_default();
        let _ = writeln!(out, "  {id} {state}{due}: {count}");
        out.extend(notices.iter().map(notice));
        out.extend(resolved.iter().map(|one| format!("    resolves {}", notice(one).trim_start())));
    }
    for problem in found.open.iter() {
        let state = if problem.resolved_at.is_some() { "resolved" } else { "firing" };
        let _ = write!(out, "  {state}: {}", notice(&problem.notice).trim_start());
    }
    if let Some(error) = &found.dropped.error {
        let _ = writeln!(out, "  {} dropped, {:?}", found.dropped.count, error.reason);
    }
    out
}

fn notice(notice: &Notification) -> String {
    let Notification { kind, at, about, detail, .. } = notice;
    let about = match about {
        Subject::Run { workflow, run, task: None } => format!("{workflow} {run}"),
        Subject::Run { workflow, run, task: Some(task) } => format!("{workflow} {run}, {task}"),
        Subject::Schedule { schedule, first, count, run } => {
            let run = run.map(|run| format!(" by {run}")).unwrap_or_default();
            format!("{count} of {schedule} from {first}{run}")
        }
        Subject::Trigger { workflow, trigger } => format!("trigger {trigger} of {workflow}"),
        Subject::Worker { worker, name } => format!("{worker} {name}"),
        Subject::Node(node) => format!("node {node}"),
        Subject::Namespace(name) => format!("namespace {name}"),
        Subject::ObjectStore(()) => "the object store".to_owned(),
        Subject::Channel(channel) => format!("channel {channel}"),
        Subject::Condition(condition) => format!("condition {condition}"),
        Subject::Workflow(workflow) => format!("workflow {workflow}"),
    };
    let detail = if detail.is_empty() { String::new() } else { format!(": {detail}") };
    format!("    {} {at} {about}{detail}\n", kind.text())
}
