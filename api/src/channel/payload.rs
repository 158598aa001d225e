//! Alert payloads: human-readable text and structured fields.

use quorate_expression::Zone;
use quorate_model::{AlertFacts, AlertKind, DurationMs, FailedTask, Notification, Subject, UnixMs};
use quorate_wire::time::Time;
use quorate_wire::view::ReasonView;
use serde_json::{Map, Value, json};
use xxhash_rust::xxh3::xxh3_128;

use super::sentence::sentence;
use super::text::{shorten, size, without_cut_link};
use crate::language::{self, Topic, t, term};

/// Maximum alerts per payload, and per notification meant for people. Nobody reads more.
pub(super) const PAYLOAD_ALERTS_MAX: u16 = 50;

/// Maximum alerts listed in a payload about one problem. The latest ones are kept.
const GROUP_ALERTS_MAX: usize = 10;

/// Space in a payload's text for the `quorate: ` prefix, the heading and the last line.
const FRAME_BYTES: usize = 80;

/// `PagerDuty` rejects a summary of more than 1,024 characters.
const TITLE_BYTES_MAX: usize = 1_000;

/// `PagerDuty` rejects a longer deduplication key.
const GROUP_BYTES_MAX: usize = 255;

const HOUR_MS: u64 = 3_600_000;

/// The stage of the alerts that a payload reports.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Phase {
    /// The events have just happened.
    Raised,
    /// The problems still exist at this time.
    Ongoing(UnixMs),
    /// The problems ended at the times of the notifications.
    Resolved,
}

/// Builds the payloads of one message.
#[derive(Clone, Copy, Debug)]
pub(super) struct Builder<'a> {
    pub(super) cluster: &'a str,
    /// The base URL of links.
    pub(super) console: &'a str,
    pub(super) phase: Phase,
    /// The receiver's limit for the [`size`] of a payload's text.
    pub(super) text_max: usize,
}

/// The payload of a notification, with one or more alerts.
///
/// ```json
/// {"key": "…", "title": "etl has failed: load failed", "text": "…", "count": 1,
///  "severity": "error", "group": "…/failure/etl", "is_over": false,
///  "alerts": [{"event": "failure", "at": "…", "text": "…", "severity": "error", "group": "…",
///              "url": "…", "workflow": "etl", "run": "…"}]}
/// ```
/// `key` stays the same across redeliveries. `group` is the same for all alerts about one problem,
/// including its resolution, whichever node sends them. `is_over` is true if every problem in the
/// payload is resolved. `labelled` has the alerts in the Prometheus format.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct AlertPayload(Value);

impl<'a> Builder<'a> {
    /// Returns a builder for new alerts, without a size limit.
    pub(super) fn new(cluster: &'a str, console: &'a str) -> Self {
        let console = console.trim_end_matches('/');
        Self { cluster, console, phase: Phase::Raised, text_max: usize::MAX }
    }

    /// Builds one payload for `count` alerts, of which `notices` are listed.
    fn one(&self, key: &str, notices: &[Notification], count: u64) -> AlertPayload {
        let alerts: Vec<Value> = notices.iter().map(|notice| self.alert(notice)).collect();
        let labelled = notices.iter().zip(&alerts);
        let labelled: Vec<Value> =
            labelled.map(|(notice, alert)| self.to_prometheus(notice, alert)).collect();
        let text_of = |alert: &Value| alert["text"].as_str().unwrap_or_default().to_owned();
        let first = alerts.first().map(text_of).unwrap_or_default();
        let title = if count > 1 { t!("{count} alerts: {first}", count, first) } else { first };
        let title = shorten(&title, TITLE_BYTES_MAX);
        let text = match &alerts[..] {
            [one] if count <= 1 => lines(one, ""),
            all => {
                let mut text: Vec<String> = all.iter().map(|alert| lines(alert, "- ")).collect();
                text.insert(0, t!("{count} alerts", count));
                let more = count.saturating_sub(all.len() as u64);
                text.extend((more > 0).then(|| t!("and {count} more", more)));
                text.join("\n")
            }
        };
        let worst = notices.iter().map(|notice| severity(notice.kind)).max().unwrap_or_default();
        // The last alert of each group determines whether its problem is resolved.
        let is_last =
            |at: usize| alerts[at + 1..].iter().all(|later| later["group"] != alerts[at]["group"]);
        let mut kinds = notices.iter().map(|notice| notice.kind).enumerate();
        let is_over = self.phase == Phase::Resolved
            || kinds.all(|(at, kind)| {
                kind.ended().is_some() || kind == AlertKind::Recovery || !is_last(at)
            });
        let group = alerts.first().map(|alert| alert["group"].clone()).unwrap_or_default();
        AlertPayload(json!({
            "key": key, "title": title, "text": text, "count": count, "severity": worst.text(),
            "group": group, "is_over": is_over, "alerts": alerts, "labelled": labelled,
        }))
    }

    /// Builds as many payloads as the limits on size and on the number of alerts require.
    pub(super) fn split(
        &self,
        key: &str,
        notices: &[Notification],
        count: u64,
    ) -> Vec<AlertPayload> {
        let (mut pieces, mut start, mut used) = (Vec::new(), 0, FRAME_BYTES);
        for (at, notice) in notices.iter().enumerate() {
            let needed = size(&lines(&self.alert(notice), "\n- "));
            let is_full = at - start >= PAYLOAD_ALERTS_MAX.into() || used + needed > self.text_max;
            if is_full && at > start {
                pieces.push(&notices[start..at]);
                (start, used) = (at, FRAME_BYTES);
            }
            used += needed;
        }
        pieces.push(&notices[start..]);
        let more = count.saturating_sub(notices.len() as u64);
        let last = pieces.len() - 1;
        let payload = |(at, piece): (usize, &[Notification])| {
            let key = if at == 0 { key.to_owned() } else { format!("{key}-{at}") };
            let more = if at == last { more } else { 0 };
            self.one(&key, piece, piece.len() as u64 + more)
        };
        pieces.into_iter().enumerate().map(payload).collect()
    }

    /// Builds one payload per `group`.
    pub(super) fn by_group(
        &self,
        key: &str,
        notices: &[Notification],
        count: u64,
    ) -> Vec<AlertPayload> {
        let mut groups: Vec<(String, Vec<Notification>)> = Vec::new();
        for notice in notices {
            let name = group(notice, self.cluster);
            match groups.iter_mut().find(|(known, _)| *known == name) {
                Some((_, others)) => others.push(notice.clone()),
                None => groups.push((name, vec![notice.clone()])),
            }
        }
        // Unlisted alerts belong to other groups only if every listed alert has its own group.
        let has_others = groups.len() == notices.len();
        let more = if has_others { count.saturating_sub(notices.len() as u64) } else { 0 };
        let last = groups.len().saturating_sub(1);
        let letter = |(at, (_, notices)): (usize, &(String, Vec<Notification>))| {
            let count = notices.len() as u64 + if at == last { more } else { 0 };
            let listed = &notices[notices.len().saturating_sub(GROUP_ALERTS_MAX)..];
            self.one(&format!("{key}-{at}"), listed, count)
        };
        groups.iter().enumerate().map(letter).collect()
    }

    /// Returns an alert's fields. Its text is shortened to fit into one payload with its link.
    fn alert(&self, notice: &Notification) -> Value {
        let mut alert = alert(notice, self.cluster, self.console);
        let field = |name: &str| alert[name].as_str().unwrap_or_default();
        let prefix = if self.phase == Phase::Resolved { term("resolved: ") } else { "" };
        let room = self.text_max.saturating_sub(FRAME_BYTES + size("\n- \n") + size(field("url")));
        let text = shorten(&format!("{prefix}{}", field("text")), room.max(FRAME_BYTES));
        alert["text"] = text.into();
        alert
    }

    /// Converts an alert to the Prometheus format. A resolution gets the labels of its problem.
    fn to_prometheus(self, notice: &Notification, alert: &Value) -> Value {
        let problem = notice.kind.ended().unwrap_or(notice.kind);
        let mut converted = json!({
            "labels": labels(problem, alert, self.cluster),
            "annotations": {"summary": alert["text"]}, "generatorURL": alert["url"],
        });
        let expires_at = match self.phase {
            Phase::Raised if problem == notice.kind => Some(notice.at.after(lifetime(problem))),
            Phase::Ongoing(now) => Some(now.after(DurationMs(HOUR_MS))),
            Phase::Raised | Phase::Resolved => None,
        };
        if expires_at.is_some() {
            converted["startsAt"] = json!(Time(notice.at));
        }
        converted["endsAt"] = json!(Time(expires_at.unwrap_or(notice.at)));
        converted
    }
}

impl AlertPayload {
    /// Builds the payload for `count` alerts, of which `notices` are listed. Links point to
    /// `console`.
    #[must_use]
    pub fn new(
        key: &str,
        cluster: &str,
        console: &str,
        notices: &[Notification],
        count: u64,
    ) -> Self {
        Builder::new(cluster, console).one(key, notices, count)
    }

    /// Builds one payload per `group`, for receivers that accept one problem at a time.
    #[must_use]
    pub fn by_group(
        key: &str,
        cluster: &str,
        console: &str,
        notices: &[Notification],
        count: u64,
    ) -> Vec<Self> {
        Builder::new(cluster, console).by_group(key, notices, count)
    }

    /// Returns the payload as JSON.
    #[must_use]
    pub fn value(&self) -> &Value {
        &self.0
    }

    /// Returns the deduplication key, which stays the same across redeliveries.
    #[must_use]
    pub fn key(&self) -> &str {
        self.field("key")
    }

    /// Returns a one-line summary.
    #[must_use]
    pub fn title(&self) -> &str {
        self.field("title")
    }

    /// Returns the full text, with links.
    #[must_use]
    pub fn text(&self) -> &str {
        self.field("text")
    }

    /// Returns one line per alert.
    #[must_use]
    pub fn sentences(&self) -> Vec<String> {
        let alerts = self.0["alerts"].as_array().into_iter().flatten();
        let mut lines: Vec<String> =
            alerts.filter_map(|alert| alert["text"].as_str()).map(str::to_owned).collect();
        let more = self.0["count"].as_u64().unwrap_or_default().saturating_sub(lines.len() as u64);
        lines.extend((more > 0).then(|| t!("and {count} more", more)));
        lines
    }

    /// Returns the payload as JSON, with its text shortened to a [`size`] of `text_max`.
    pub(super) fn shortened(&self, text_max: usize) -> Value {
        let mut value = self.0.clone();
        value["text"] = shorten(self.text(), text_max.saturating_sub("quorate: ".len())).into();
        value
    }

    fn field(&self, name: &str) -> &str {
        self.0[name].as_str().unwrap_or_default()
    }
}

/// Alert severity, as named by PagerDuty and Prometheus.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
enum Severity {
    #[default]
    Info,
    Warning,
    Error,
    Critical,
}

impl Severity {
    fn text(self) -> &'static str {
        match self {
            Self::Info => "info",
            Self::Warning => "warning",
            Self::Error => "error",
            Self::Critical => "critical",
        }
    }
}

fn severity(kind: AlertKind) -> Severity {
    match kind {
        AlertKind::Start
        | AlertKind::Success
        | AlertKind::Test
        | AlertKind::WorkerBack
        | AlertKind::QuorumBack
        | AlertKind::DiskFreed
        | AlertKind::ChannelBack
        | AlertKind::Recovery
        | AlertKind::ConditionEnded
        | AlertKind::NodeBack => Severity::Info,
        AlertKind::Deadline
        | AlertKind::LateStart
        | AlertKind::Approval
        | AlertKind::WorkerLost
        | AlertKind::Disk
        | AlertKind::Channel
        | AlertKind::Certificate
        | AlertKind::Condition
        | AlertKind::Clock
        | AlertKind::NodeLost => Severity::Warning,
        AlertKind::Failure
        | AlertKind::Timeout
        | AlertKind::Lost
        | AlertKind::Missed
        | AlertKind::Overdue => Severity::Error,
        AlertKind::NoQuorum | AlertKind::StatesDiffer | AlertKind::Copies => Severity::Critical,
    }
}

fn lines(alert: &Value, mark: &str) -> String {
    let (text, url) = (alert["text"].as_str(), alert["url"].as_str());
    let url = url.map(|url| format!("\n{url}")).unwrap_or_default();
    format!("{mark}{}{url}", text.unwrap_or_default())
}

fn alert(notice: &Notification, cluster: &str, console: &str) -> Value {
    let Notification { kind, at, about, .. } = notice;
    let mut fields = Map::new();
    let mut path = add_subject(about, &mut fields);
    let mut set = |name: &str, value: Value| fields.insert(name.to_owned(), value);
    if let Some(facts) = notice.facts.as_deref() {
        set("logical_time", json!(Time(facts.logical_time)));
        if let Some(FailedTask { run, task, error }) = &facts.cause {
            // Not `task`, which is a label and so identifies the problem in Alertmanager.
            set("failed_task", json!(task));
            set("error", json!(error.to_string()));
            path = format!("runs/{run}/tasks/{task}");
        }
    }
    set("event", json!(kind.text()));
    set("at", json!(Time(*at)));
    set("severity", json!(severity(*kind).text()));
    set("url", json!(format!("{console}/{}", encode_path(&path))));
    set("group", json!(group(notice, cluster)));
    if let Some(code) = ReasonView::of(&notice.reason()) {
        set("reason_code", json!(code));
    }
    set("text", json!(text(notice)));
    Value::Object(fields)
}

/// Adds the fields that identify a subject. Returns the path of its page in the console.
fn add_subject(about: &Subject, fields: &mut Map<String, Value>) -> String {
    let mut set = |name: &str, value: Value| fields.insert(name.to_owned(), value);
    match about {
        Subject::Run { workflow, run, task } => {
            set("workflow", json!(workflow));
            set("run", json!(run));
            match task {
                Some(task) => {
                    set("task", json!(task));
                    format!("runs/{run}/tasks/{task}")
                }
                None => format!("runs/{run}"),
            }
        }
        Subject::Schedule { schedule, first, count, run } => {
            set("workflow", json!(schedule.workflow));
            set("schedule", json!(schedule));
            set("instant", json!(Time(*first)));
            set("instants", json!(count));
            match run {
                Some(run) => {
                    set("run", json!(run));
                    format!("runs/{run}")
                }
                None => format!("schedules/{schedule}"),
            }
        }
        Subject::Trigger { workflow, trigger } => {
            set("workflow", json!(workflow));
            set("trigger", json!(trigger));
            format!("workflows/{workflow}")
        }
        Subject::Workflow(workflow) => {
            set("workflow", json!(workflow));
            format!("workflows/{workflow}")
        }
        Subject::Worker { worker, name } => {
            set("worker", json!(name));
            format!("workers/{}", worker.0)
        }
        Subject::Node(node) => {
            set("node", json!(node));
            "cluster".to_owned()
        }
        Subject::Channel(channel) => {
            set("channel", json!(channel));
            "channels".to_owned()
        }
        Subject::Namespace(name) => {
            set("namespace", json!(name));
            "workers".to_owned()
        }
        Subject::ObjectStore(()) => "cluster".to_owned(),
        Subject::Condition(condition) => {
            set("condition", json!(condition.to_string()));
            "cluster".to_owned()
        }
    }
}

/// Describes an alert. Free text comes last, because a text that is too long loses its end.
fn text(notice: &Notification) -> String {
    let mut parts = vec![sentence(notice), detail(notice)];
    // The sentence about a schedule has its date.
    let facts = notice
        .facts
        .as_deref()
        .filter(|_| matches!(notice.about, Subject::Run { .. } | Subject::Workflow(_)));
    if let Some(AlertFacts { logical_time, cause, .. }) = facts {
        let date = t!(" (logical date {date})", local(notice, *logical_time));
        if let Some(FailedTask { run, task, error }) = cause {
            parts[1].push_str(&date);
            let is_own = matches!(notice.about, Subject::Run { run: own, .. } if own == *run);
            parts.extend((!is_own).then(|| task.to_string()));
            parts.push(language::reason(&error.to_string(), ReasonView::of(error).as_ref()));
        } else {
            parts[0].push_str(&date);
        }
    }
    parts.retain(|part| !part.is_empty());
    parts.join(term(": "))
}

/// Formats a logical date in the time zone of the alert's workflow, and names that zone.
pub(super) fn local(notice: &Notification, at: UnixMs) -> String {
    let name = notice.facts.as_deref().and_then(|facts| facts.timezone.as_deref());
    match name.filter(|name| *name != "UTC").and_then(|name| Some((name, Zone::named(name)?))) {
        Some((name, zone)) => format!("{} {name}", zone.date_time(at.0)),
        None if notice.facts.is_some() => Zone::default().date_time(at.0),
        None => Time(at).to_string(),
    }
}

/// Returns the reason of an alert. Free text is translated only where no user can have written it.
fn detail(notice: &Notification) -> String {
    let reason = notice.reason();
    let text = without_cut_link(&reason.to_string());
    let is_ours = matches!(notice.about, Subject::Node(_) | Subject::Worker { .. })
        && notice.kind != AlertKind::Test;
    match ReasonView::of(&reason) {
        None if is_ours => language::sentence(Topic::Status, &text),
        code => language::reason(&text, code.as_ref()),
    }
}

/// Percent-encodes non-ASCII names, at which chat clients would end a link.
fn encode_path(path: &str) -> String {
    let encode = |byte: u8| {
        if byte.is_ascii() { char::from(byte).to_string() } else { format!("%{byte:02X}") }
    };
    path.bytes().map(encode).collect()
}

/// Returns the key shared by all alerts about one problem, including its resolution.
fn group(notice: &Notification, cluster: &str) -> String {
    let group = format!("{cluster}/{}", notice.alert_key());
    if group.len() <= GROUP_BYTES_MAX {
        return group;
    }
    let hash = format!("-{:032x}", xxh3_128(group.as_bytes()));
    format!("{}{hash}", &group[..group.floor_char_boundary(GROUP_BYTES_MAX - hash.len())])
}

/// Returns the labels by which Alertmanager identifies a problem.
fn labels(problem: AlertKind, alert: &Value, cluster: &str) -> Map<String, Value> {
    let mut labels = Map::new();
    labels.insert("alertname".to_owned(), json!(format!("quorate_{}", problem.text())));
    labels.insert("cluster".to_owned(), json!(cluster));
    labels.insert("severity".to_owned(), json!(severity(problem).text()));
    for name in
        ["workflow", "task", "schedule", "trigger", "worker", "channel", "namespace", "condition"]
    {
        let value = alert.get(name).map(|value| (name.to_owned(), value.clone()));
        labels.extend(value);
    }
    if let Some(node) = alert.get("node").filter(|_| !problem.is_node_independent()) {
        labels.insert("node".to_owned(), json!(node.to_string()));
    }
    labels
}

/// Returns how long Alertmanager keeps a new alert that is neither resolved nor sent again.
fn lifetime(kind: AlertKind) -> DurationMs {
    const DAY_MS: u64 = 24 * HOUR_MS;
    // `no_quorum` is missing on purpose. Only the memory of the node that reported it leads to its
    // recovery alert, so it has to expire if that node restarts.
    let has_recovery = matches!(
        kind,
        AlertKind::WorkerLost
            | AlertKind::NodeLost
            | AlertKind::Disk
            | AlertKind::Channel
            | AlertKind::Condition
    );
    let days = if has_recovery { 30 } else { 1 };
    DurationMs(if kind == AlertKind::Test { 5 * 60_000 } else { days * DAY_MS })
}
