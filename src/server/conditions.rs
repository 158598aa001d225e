//! Finds the conditions that need an administrator, and raises their alerts.
//!
//! Each node reports the conditions of its own files and connections, and the leader those of the
//! replicated state. The API lists the same findings for health and metrics.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use quorate_api::time::Time;
use quorate_api::view::ConditionView;
use quorate_model::command::RecordCondition;
use quorate_model::workflow::EventSource;
use quorate_model::{
    BlockedReason, Command, Condition, DurationMs, SettingKind, State, Token, UnixMs,
};
use quorate_raft::{Node, platform};
use tracing::warn;

use crate::keyring::Keyring;
use crate::notifier::Destination;
use crate::tls::Https;

/// The interval between checks.
const CHECK_EVERY: Duration = Duration::from_secs(5);

/// The checks between two searches of all workflows for webhooks.
const WEBHOOK_ROUNDS: u8 = 6;

/// Timeout of a proposal.
const DEADLINE: Duration = Duration::from_secs(5);

const DAY_MS: u64 = 24 * 3_600_000;

/// How long before its expiry a certificate or a token is reported.
const NOTICE: DurationMs = DurationMs(14 * DAY_MS);

/// How long a task may lack a worker before that is listed. A worker's restart takes less.
const NO_WORKER_LISTED: DurationMs = DurationMs(30_000);

/// The same before an alert. An autoscaler that has to add a machine takes less.
const NO_WORKER_ALERTED: DurationMs = DurationMs(300_000);

/// How many runs of a workflow wait for their turn when its queue counts as growing.
const QUEUE_ALERTED: usize = 3;

/// The same for the wait of one run, because the queue of a daily workflow grows slowly.
const TURN_ALERTED: DurationMs = DurationMs(3_600_000);

/// How long a store of secrets may be down before an alert.
const OUTAGE_ALERTED: Duration = Duration::from_secs(60);

/// How recently a node must have answered to take over the lead.
const CONTACT_MAX: Duration = Duration::from_secs(1);

/// A condition that holds now.
#[derive(Clone, Debug, PartialEq, Eq)]
struct Finding {
    condition: Condition,
    message: String,
    level: Level,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
enum Level {
    /// Listed, but too young for an alert.
    Recent,
    Warning,
    /// The node is unhealthy.
    Bad,
}

/// Finds the conditions of one node.
#[derive(Clone, Debug)]
pub struct Conditions {
    pub node: Node,
    pub keyring: Arc<Keyring>,
    pub https: Option<Arc<Https>>,
}

impl Conditions {
    /// Lists the conditions for the API.
    pub(crate) fn views(&self) -> Vec<(Condition, ConditionView)> {
        let view = |Finding { condition, message, level }| {
            let view = ConditionView::of(&condition, level == Level::Bad, message);
            (condition, view)
        };
        self.find().into_iter().map(view).collect()
    }

    fn find(&self) -> Vec<Finding> {
        let (id, now) = (self.node.id(), quorate_api::time::now());
        let expiry = self.https.as_ref().and_then(|https| https.expires_at());
        let mut found: Vec<_> =
            expiry.and_then(|at| certificate(id, at, now)).into_iter().collect();
        found.extend(self.secret_key());
        for (outage, lasted) in self.keyring.sources.outages() {
            let level = if lasted < OUTAGE_ALERTED { Level::Recent } else { Level::Warning };
            let message = format!("{outage}; tasks that need its secrets wait");
            found.push(Finding { condition: Condition::SecretStore(id), message, level });
        }
        if let Some((file, at)) = self.keyring.sources.expiry() {
            let (file, expiry) = (file.display(), expiry_of(at, now));
            let message = format!("the Vault token in {file} {expiry}; renew or replace it");
            let (condition, level) = (Condition::StoreCredential(id), Level::Warning);
            found.push(Finding { condition, message, level });
        }
        self.node.with_state(|state| {
            let tokens = state.tokens().iter().filter(|(_, token)| is_expiring(token, now));
            found.extend(tokens.filter_map(|(name, token)| {
                let expiry = expiry_of(token.expires_at?, now);
                let message =
                    format!("token {name} {expiry}; create a new one, and revoke this one");
                Some(Finding {
                    condition: Condition::Token(name.clone()),
                    message,
                    level: Level::Warning,
                })
            }));
            found.extend(without_worker(state, now));
            found.extend(growing_queues(state, now));
        });
        found
    }

    fn secret_key(&self) -> Option<Finding> {
        let key = self.node.with_state(State::secret_key)?;
        let (level, message) = if !self.keyring.has(key) {
            let effect = "tasks that use secrets fail while it leads";
            (Level::Bad, format!("lacks secret key {key}, so {effect}; check --secret-keys"))
        } else if !self.keyring.configured().contains(&key) {
            let effect = "it would lack the key after a restart";
            (Level::Warning, format!("cannot read secret key {key} from its file, so {effect}"))
        } else {
            return None;
        };
        Some(Finding { condition: Condition::SecretKey(self.node.id()), message, level })
    }

    /// Records the conditions that begin and end. Never returns.
    pub(crate) async fn watch(self) {
        for round in (0..WEBHOOK_ROUNDS).cycle() {
            tokio::time::sleep(CHECK_EVERY).await;
            let secrets = self.node.with_state(|state| state.settings(SettingKind::Secret));
            let sourced = secrets.iter().filter_map(|(name, setting)| {
                Some((name.clone(), setting.value.sealed()?.source()?))
            });
            let sourced: Vec<_> = sourced.collect();
            self.keyring.sources.check(&sourced).await;
            self.remember_channel_secrets();
            if round == 0 && !sourced.is_empty() {
                self.remember_webhook_secrets();
            }
            if !self.node.status().quorate {
                continue;
            }
            let this = self.clone();
            let Ok(changes) = platform::blocking(move || this.changes()).await else { continue };
            for change in changes {
                if let Some(detail) = &change.detail {
                    warn!(condition = %change.condition, detail, "the cluster needs attention");
                }
                // The next check repeats it.
                drop(self.node.propose(Command::RecordCondition(change).into(), DEADLINE).await);
            }
            if let Some(to) = self.successor() {
                warn!(to, "this node cannot read a secret store; transferring leadership");
                drop(self.node.transfer_leadership(Some(to), DEADLINE).await);
            }
        }
    }

    /// Only the leader reads the secrets of tasks. If it cannot, returns a voter that seems able to.
    fn successor(&self) -> Option<u64> {
        let status = self.node.status();
        let lacks_store = |id| {
            let wanted = Condition::SecretStore(id);
            self.node.with_state(|state| state.open_conditions().any(|it| *it == wanted))
        };
        if !status.leads || !lacks_store(status.node) {
            return None;
        }
        let is_alive = |contact| contact < CONTACT_MAX;
        let alive = status.members.iter().filter(|it| it.last_contact.is_some_and(is_alive));
        let able = alive.filter(|it| it.voter && !lacks_store(it.id));
        able.max_by_key(|it| it.matched_index).map(|it| it.id)
    }

    /// Makes sure that the alert about an outage does not need the store that is down.
    fn remember_channel_secrets(&self) {
        let channels: Vec<_> = self.node.with_state(|state| {
            let all = state.settings(SettingKind::Channel);
            all.keys().filter_map(|name| Destination::find(state, name)).collect()
        });
        for (name, source) in channels.iter().flat_map(Destination::sources) {
            self.keyring.sources.remember(name, &source);
        }
    }

    /// Makes sure that any node can check a webhook's signature during an outage.
    fn remember_webhook_secrets(&self) {
        for (name, source) in &self.node.with_state(webhook_sources) {
            self.keyring.sources.remember(name, source);
        }
    }

    /// Compares the findings that this node is responsible for with the open conditions.
    fn changes(&self) -> Vec<RecordCondition> {
        let status = self.node.status();
        let is_member = |id| status.members.iter().any(|member| member.id == id);
        let is_own = |condition: &Condition| match condition.node() {
            Some(id) if is_member(id) => id == status.node,
            Some(_) | None => status.leads,
        };
        let mut found = self.find();
        found.retain(|it| is_own(&it.condition));
        let open: Vec<_> = self
            .node
            .with_state(|state| state.open_conditions().filter(|it| is_own(it)).cloned().collect());
        let ended = open.iter().filter(|known| found.iter().all(|it| it.condition != **known));
        let ended = ended.map(|it| RecordCondition { condition: it.clone(), detail: None });
        let begun =
            found.iter().filter(|it| it.level > Level::Recent && !open.contains(&it.condition));
        let begun = begun.map(|it| RecordCondition {
            condition: it.condition.clone(),
            detail: Some(it.message.clone()),
        });
        ended.chain(begun).collect()
    }
}

/// Returns the secrets of webhooks that have a source.
fn webhook_sources(state: &State) -> BTreeMap<quorate_model::Name, quorate_model::SecretSource> {
    let mut found = BTreeMap::new();
    for (name, workflow) in state.workflows() {
        for trigger in &state.definition(workflow.latest().1.definition).triggers {
            let EventSource::Webhook { secret } = &trigger.source else { continue };
            let stored =
                state.find_setting(SettingKind::Secret, &name.namespace(), secret.as_str());
            found.extend(
                stored.and_then(|(name, it)| Some((name.clone(), it.value.sealed()?.source()?))),
            );
        }
    }
    found
}

fn expiry_of(at: UnixMs, now: UnixMs) -> String {
    format!("{} at {}", if at <= now { "expired" } else { "expires" }, Time(at))
}

fn certificate(node: u64, at: UnixMs, now: UnixMs) -> Option<Finding> {
    let level = if at <= now { Level::Bad } else { Level::Warning };
    let message =
        format!("the HTTPS certificate or its chain {}; replace --tls-cert", expiry_of(at, now));
    let condition = Condition::Certificate(node);
    (at <= now.after(NOTICE)).then_some(Finding { condition, message, level })
}

/// Whether a token is in the last quarter of its life, or has just expired. A token that was made
/// for a day or less is meant to run out.
fn is_expiring(token: &Token, now: UnixMs) -> bool {
    token.expires_at.is_some_and(|at| {
        let DurationMs(lifetime) = at.since(token.created.at);
        let notice = NOTICE.min(DurationMs(lifetime / 4));
        lifetime > DAY_MS && at <= now.after(notice) && now < at.after(notice)
    })
}

/// Finds the namespaces with a queued task that no live worker can run.
fn without_worker(state: &State, now: UnixMs) -> Vec<Finding> {
    let mut oldest = BTreeMap::new();
    for head in state.ready_heads() {
        let ready = state.task(head.task).ok().and_then(|task| task.ready);
        let waited = ready.map(|ready| now.since(ready.at)).filter(|it| *it >= NO_WORKER_LISTED);
        let Some((waited, run)) = waited.zip(state.runs().get(&head.task.run)) else { continue };
        let Some(reason) = state.blocked_reason(head.task).filter(lacks_worker) else { continue };
        let known =
            oldest.entry(run.workflow.namespace()).or_insert_with(|| (waited, reason.clone()));
        if waited > known.0 {
            *known = (waited, reason);
        }
    }
    let finding = |(namespace, (waited, reason))| Finding {
        message: format!(
            "queued tasks of namespace {namespace} wait for {reason}; see `quorate ls queue`"
        ),
        level: if waited < NO_WORKER_ALERTED { Level::Recent } else { Level::Warning },
        condition: Condition::NoWorker(namespace),
    };
    oldest.into_iter().map(finding).collect()
}

/// Finds the workflows whose runs queue up for their turn. The condition lasts until the queue is
/// empty, so that a queue which hovers at the threshold raises one alert.
fn growing_queues(state: &State, now: UnixMs) -> impl Iterator<Item = Finding> {
    state.turn_queues().into_iter().filter_map(move |(workflow, (count, since))| {
        let condition = Condition::RunQueue(workflow.clone());
        let holds = count >= QUEUE_ALERTED
            || now.since(since) >= TURN_ALERTED
            || state.open_conditions().any(|open| *open == condition);
        let message = format!(
            "runs of workflow {workflow} queue up for their turn ({count} waiting); run `quorate \
             why` on one of them, or set `concurrency` to overlap or skip runs"
        );
        holds.then_some(Finding { condition, message, level: Level::Warning })
    })
}

fn lacks_worker(reason: &BlockedReason) -> bool {
    matches!(
        reason,
        BlockedReason::NoWorker
            | BlockedReason::NoLabels { .. }
            | BlockedReason::NoKind { .. }
            | BlockedReason::NotServed { .. }
            | BlockedReason::TooLarge { .. }
            | BlockedReason::Outdated { .. }
            | BlockedReason::OnlyEphemeral
            | BlockedReason::Barred
    )
}

#[cfg(test)]
mod tests {
    use quorate_model::{LogStamp, Role, TokenDigest};

    use super::*;

    fn day(count: u64) -> UnixMs {
        UnixMs(count * DAY_MS)
    }

    #[test]
    fn certificate_warns_for_two_weeks_and_is_bad_once_expired() {
        let level = |today| certificate(1, day(100), day(today)).map(|it| it.level);
        let expected = [None, Some(Level::Warning), Some(Level::Warning), Some(Level::Bad)];
        assert_eq!([85, 86, 99, 100].map(level), expected);
    }

    #[test]
    fn token_is_reported_around_its_expiry_unless_it_is_short_lived() {
        let reported = |lifetime: u64| {
            let token: Token = serde_json::from_value(serde_json::json!({
                "digest": TokenDigest::of("t"), "role": Role::Viewer, "workflows": [],
                "expires_at": day(lifetime), "created": LogStamp::default(), "used_at": null,
            }))
            .unwrap();
            let days: Vec<_> = (0..400).filter(|today| is_expiring(&token, day(*today))).collect();
            days.first().copied().zip(days.last().copied())
        };
        assert_eq!([1, 8, 365].map(reported), [None, Some((6, 9)), Some((351, 378))]);
    }
}
