//! Alert payloads: human-readable text and structured fields.

use quorate_model::{AlertKind, DurationMs, Notification, ScheduleId, Subject};
use quorate_wire::time::Time;
use serde_json::{Map, Value, json};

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
        let console = console.trim_end_matches('/');
        let alerts: Vec<Value> =
            notices.iter().map(|notice| alert(notice, cluster, console)).collect();
        let labelled = notices.iter().zip(&alerts);
        let labelled: Vec<Value> =
            labelled.map(|(notice, alert)| to_prometheus(notice.kind, alert, cluster)).collect();
        let text_of = |alert: &Value| alert["text"].as_str().unwrap_or_default().to_owned();
        let first = alerts.first().map(text_of).unwrap_or_default();
        let title = if count > 1 { format!("{count} alerts: {first}") } else { first };
        let text = match &alerts[..] {
            [one] if count <= 1 => lines(one, ""),
            all => {
                let mut text: Vec<String> = all.iter().map(|alert| lines(alert, "- ")).collect();
                text.insert(0, format!("{count} alerts"));
                let more = count.saturating_sub(all.len() as u64);
                text.extend((more > 0).then(|| format!("and {more} more")));
                text.join("\n")
            }
        };
        let worst = notices.iter().map(|notice| severity(notice.kind)).max().unwrap_or_default();
        // The last alert of each group determines whether its problem is resolved.
        let is_last =
            |at: usize| alerts[at + 1..].iter().all(|later| later["group"] != alerts[at]["group"]);
        let mut kinds = notices.iter().map(|notice| notice.kind).enumerate();
        let is_over = kinds.all(|(at, kind)| kind.ended().is_some() || !is_last(at));
        let group = alerts.first().map(|alert| alert["group"].clone()).unwrap_or_default();
        Self(json!({
            "key": key, "title": title, "text": text, "count": count, "severity": worst.text(),
            "group": group, "is_over": is_over, "alerts": alerts, "labelled": labelled,
        }))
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
        let mut groups: Vec<(String, Vec<Notification>)> = Vec::new();
        for notice in notices {
            let name = group(notice, cluster);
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
            Self::new(&format!("{key}-{at}"), cluster, console, notices, count)
        };
        groups.iter().enumerate().map(letter).collect()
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
        lines.extend((more > 0).then(|| format!("and {more} more")));
        lines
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
        | AlertKind::NodeBack => Severity::Info,
        AlertKind::Deadline
        | AlertKind::LateStart
        | AlertKind::Approval
        | AlertKind::WorkerLost
        | AlertKind::Disk
        | AlertKind::Channel
        | AlertKind::Certificate
        | AlertKind::Clock
        | AlertKind::NodeLost => Severity::Warning,
        AlertKind::Failure | AlertKind::Timeout | AlertKind::Lost | AlertKind::Missed => {
            Severity::Error
        }
        AlertKind::NoQuorum | AlertKind::StatesDiffer => Severity::Critical,
    }
}

fn lines(alert: &Value, mark: &str) -> String {
    let (text, url) = (alert["text"].as_str(), alert["url"].as_str());
    let url = url.map(|url| format!("\n{url}")).unwrap_or_default();
    format!("{mark}{}{url}", text.unwrap_or_default())
}

fn alert(notice: &Notification, cluster: &str, console: &str) -> Value {
    let Notification { kind, at, about, detail } = notice;
    let mut fields = Map::new();
    let mut set = |name: &str, value: Value| fields.insert(name.to_owned(), value);
    let path = match about {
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
        Subject::Worker { worker, name } => {
            set("worker", json!(name));
            format!("workers/{worker}")
        }
        Subject::Node(node) => {
            set("node", json!(node));
            "cluster".to_owned()
        }
        Subject::Channel(channel) => {
            set("channel", json!(channel));
            format!("channels/{channel}")
        }
    };
    set("event", json!(kind.text()));
    set("at", json!(Time(*at)));
    set("severity", json!(severity(*kind).text()));
    set("url", json!(format!("{console}/{path}")));
    set("group", json!(group(notice, cluster)));
    let sentence = sentence(notice);
    let detail = quorate_wire::stored_text::reword(detail);
    let text = if detail.is_empty() { sentence } else { format!("{sentence}: {detail}") };
    set("text", json!(text));
    Value::Object(fields)
}

/// Returns the key shared by all alerts about one problem, including its resolution.
fn group(notice: &Notification, cluster: &str) -> String {
    format!("{cluster}/{}", notice.alert_key())
}

/// Converts an alert to the Prometheus format. A resolution gets the labels of its problem.
fn to_prometheus(kind: AlertKind, alert: &Value, cluster: &str) -> Value {
    let problem = kind.ended().unwrap_or(kind);
    let mut labels = Map::new();
    labels.insert("alertname".to_owned(), json!(format!("quorate_{}", problem.text())));
    labels.insert("cluster".to_owned(), json!(cluster));
    labels.insert("severity".to_owned(), json!(severity(problem).text()));
    for name in ["workflow", "task", "schedule", "trigger", "worker", "channel"] {
        let value = alert.get(name).map(|value| (name.to_owned(), value.clone()));
        labels.extend(value);
    }
    if let Some(node) = alert.get("node").filter(|_| !problem.is_node_independent()) {
        labels.insert("node".to_owned(), json!(node.to_string()));
    }
    let mut converted = json!({
        "labels": labels, "annotations": {"summary": alert["text"]}, "generatorURL": alert["url"],
    });
    if problem == kind {
        converted["startsAt"] = alert["at"].clone();
        converted["endsAt"] = json!(expires_at(kind, alert));
    } else {
        converted["endsAt"] = alert["at"].clone();
    }
    converted
}

/// Returns when an alert expires if no resolution follows. Without this, Alertmanager resolves it
/// after a few minutes, because it expects Prometheus to repeat active alerts.
fn expires_at(kind: AlertKind, alert: &Value) -> Option<Time> {
    const DAY: DurationMs = DurationMs(24 * 3_600_000);
    let has_end = AlertKind::ALL.iter().any(|other| other.ended() == Some(kind));
    let Time(at) = alert["at"].as_str()?.parse().ok()?;
    Some(Time(at.after(if has_end { DurationMs(30 * DAY.0) } else { DAY })))
}

fn sentence(notice: &Notification) -> String {
    let subject = match &notice.about {
        Subject::Run { workflow, task: None, .. } => workflow.to_string(),
        Subject::Run { workflow, task: Some(task), .. } => format!("task {task} of {workflow}"),
        Subject::Schedule { schedule, first, count, .. } => {
            return schedule_sentence(notice, schedule, Time(*first), *count);
        }
        Subject::Trigger { workflow, trigger } => {
            return format!("trigger {trigger} could not start a run of {workflow}");
        }
        Subject::Worker { worker, name } => format!("worker {name} ({worker})"),
        Subject::Node(node) => format!("node {node}"),
        Subject::Channel(channel) => format!("channel {channel}"),
    };
    let predicate = match notice.kind {
        AlertKind::Start => "has started",
        AlertKind::Success => "has succeeded",
        AlertKind::Failure => "has failed",
        AlertKind::Timeout => "timed out and was stopped",
        AlertKind::Deadline => "missed its deadline",
        AlertKind::Lost => "lost its worker; the outcome is unknown",
        AlertKind::Missed => "missed its scheduled time",
        AlertKind::LateStart => "started late",
        AlertKind::Approval => "needs approval",
        AlertKind::WorkerLost => "is unreachable; its tasks are being reassigned",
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
        AlertKind::StatesDiffer => "is the leader, and its state differs from that of other nodes",
    };
    format!("{subject} {predicate}")
}

fn schedule_sentence(
    notice: &Notification,
    schedule: &ScheduleId,
    first: Time,
    count: u64,
) -> String {
    if notice.kind == AlertKind::LateStart {
        let late = Time(notice.at).since(first);
        return format!("{schedule} started {late} late for {first}");
    }
    if count == 1 {
        format!("{schedule} did not run for {first}")
    } else {
        format!("{schedule} did not run for {count} scheduled times starting at {first}")
    }
}
