//! Alert groups become `alerts`, and their alert instances become channels.

use serde_json::Value;

use super::context::{Context, Shared};
use super::model::{AlertInstance, Schedule};
use super::{fields, task, text};
use crate::report::NeedKind;
use crate::yaml::{Map, Yaml, literal, one_or_list};
use crate::{names, password};

/// Stands for the alert's text in the body of an HTTP instance, from 3.3.
const MESSAGE: &str = "${msg}";

/// Settings that a channel does not have, each with the finding.
const LOST: [(&str, &str); 6] = [
    ("keyword", "starts each message with `quorate`; add that keyword to the bot"),
    ("atmobiles", "mentions nobody"),
    ("atuserids", "mentions nobody"),
    ("isatall", "mentions nobody"),
    ("isenableproxy", "has no proxy of its own"),
    ("annotations", "sends its own labels and annotations"),
];

impl AlertInstance {
    pub(super) fn get(&self, key: &str) -> &str {
        self.settings.get(key).map_or("", |value| value.trim())
    }

    fn has(&self, key: &str) -> bool {
        !matches!(self.get(key).to_lowercase().as_str(), "" | "false" | "no")
    }

    /// Whether it is an email instance with all that a mail needs.
    pub(super) fn is_mailbox(&self) -> bool {
        self.plugin == "email"
            && ["serverhost", "serverport", "sender", "receivers"].iter().all(|key| self.has(key))
    }

    pub(super) fn tls(&self) -> &'static str {
        let modes = [("sslenable", "tls"), ("starttlsenable", "starttls")];
        modes.into_iter().find(|(key, _)| self.has(key)).map_or("none", |(_, mode)| mode)
    }

    pub(super) fn logs_in(&self) -> bool {
        self.has("enablesmtpauth") && self.has("user")
    }

    fn takes(&self, event: &str) -> bool {
        match self.get("warningtype").to_lowercase().as_str() {
            "success" => event == "success",
            "failure" => event != "success",
            _ => true,
        }
    }

    /// The template for the JSON body of an HTTP instance, unless it has a credential.
    fn body(&self) -> Option<String> {
        let written = Some(self.get("bodyparams")).filter(|it| !it.is_empty()).unwrap_or("{}");
        let mut body: serde_json::Map<_, _> = serde_json::from_str(written).ok()?;
        if self.has("contentfield") {
            body.insert(self.get("contentfield").to_owned(), MESSAGE.into());
        }
        let is_plain = password::find(written).is_empty() && !written.contains("${{");
        is_plain.then(|| template(&body.into()))
    }
}

fn template(value: &Value) -> String {
    match value {
        Value::String(written) if written.contains(MESSAGE) => {
            let parts: Vec<_> = written.split(MESSAGE).map(text::quote).collect();
            format!("${{{{ ({}) | json }}}}", parts.join(" ~ message.text ~ "))
        }
        Value::Array(items) => {
            format!("[{}]", Vec::from_iter(items.iter().map(template)).join(", "))
        }
        Value::Object(map) => {
            let pairs =
                map.iter().map(|(key, it)| format!("{}: {}", Value::from(&**key), template(it)));
            format!("{{ {} }}", Vec::from_iter(pairs).join(", "))
        }
        Value::Null | Value::Bool(_) | Value::Number(_) | Value::String(_) => value.to_string(),
    }
}

impl Context<'_, '_> {
    /// The value of the key `alerts`.
    pub(super) fn alerts(&mut self, schedule: &Schedule) -> Vec<Map> {
        let (installation, group) = (self.catalog.installation, &schedule.warning_group);
        let events = self.events(schedule);
        if events.is_empty() || group.is_empty() {
            return Vec::new();
        }
        let rule = |to: &str, when| Map::new().with("to", to).with("when", one_or_list(when));
        if let Some(stored) = installation.stored_ids["alert_groups"][group].as_array() {
            return stored.iter().map(|to| rule(&fields::text(to), events.clone())).collect();
        }
        let Some(ids) = installation.alert_groups.get(group) else {
            let is_id = group.bytes().all(|byte| byte.is_ascii_digit());
            let channel =
                if is_id { format!("alert-group-{group}") } else { names::workflow(group) };
            self.stand_in(&channel, format!("the DolphinScheduler alert group {group}"));
            return vec![rule(&channel, events)];
        };
        let (mut rules, mut channels) = (Vec::new(), Vec::new());
        for (id, instance) in
            ids.iter().filter_map(|id| installation.alert_instances.get_key_value(id))
        {
            let channel = self.channel(id, instance);
            let events: Vec<_> = events.iter().copied().filter(|it| instance.takes(it)).collect();
            rules.extend((!events.is_empty()).then(|| rule(&channel, events)));
            channels.push(channel);
        }
        if channels.is_empty() {
            self.note(format!(
                "the alert group {group} has no alert instance, so nobody is notified"
            ));
        }
        self.shared.ids["alert_groups"][group] = channels.into();
        rules
    }

    fn events(&self, schedule: &Schedule) -> Vec<&'static str> {
        let mut events = match schedule.warning_type.as_str() {
            "SUCCESS" => vec!["success"],
            "FAILURE" => vec!["failure"],
            "ALL" => vec!["success", "failure"],
            _ => Vec::new(),
        };
        let warns = |task: &super::Task| task.timeout > 0 && task.timeout_strategy != "FAILED";
        let timed: Vec<bool> = self
            .workflow
            .tasks
            .iter()
            .filter(|task| warns(task))
            .map(task::is_stopped_on_timeout)
            .collect();
        events.extend(timed.contains(&true).then_some("timeout"));
        events.extend((timed.contains(&false) || self.workflow.timeout > 0).then_some("deadline"));
        events
    }

    fn stand_in(&mut self, channel: &str, purpose: String) {
        self.notes.need(NeedKind::Channel, channel, &purpose);
        self.changed(format!(
            "alerts go to the server's log until you define the channel {channel}"
        ));
        self.shared.settings.stand_ins.insert(channel.to_owned(), purpose);
    }

    /// Returns the name of the secret that holds one setting of an alert instance.
    pub(super) fn alert_secret(
        &mut self,
        id: &str,
        instance: &AlertInstance,
        suffix: &str,
        what: &str,
    ) -> String {
        let wanted = format!("alert {id} {suffix}");
        let purpose = format!("the alert instance {}: {what}", instance.name);
        self.named_secret((String::new(), wanted.clone()), &wanted, purpose)
    }

    /// Declares the channel of an alert instance, and returns its name.
    fn channel(&mut self, id: &str, instance: &AlertInstance) -> String {
        let Shared { channel_names, channels, .. } = &mut *self.shared;
        let claim = || channel_names.claim(&names::workflow(&instance.name));
        let name = channels.entry(id.to_owned()).or_insert_with(claim).clone();
        let converted = options(instance, &mut |suffix, what| {
            password::reference(&self.alert_secret(id, instance, suffix, what))
        });
        let Some((kind, options)) = converted else {
            self.stand_in(
                &name,
                format!("a DolphinScheduler alert instance of type {}", instance.plugin),
            );
            return name;
        };
        for (_, effect) in LOST.iter().filter(|(key, _)| instance.has(key)) {
            self.changed(format!("the channel {name} {effect}"));
        }
        if kind == "wecom" {
            self.changed(format!(
                "the channel {name} posts through a group bot, not an application"
            ));
        }
        // Without `when`, the channel would also get the alerts of workflows that name no channel.
        let channel = Map::new().with("kind", kind).with("options", options);
        self.shared
            .settings
            .channels
            .insert(name.clone(), channel.with("when", Yaml::List(Vec::new())));
        name
    }
}

/// Takes the end of a secret's name and its purpose, and returns the template that reads it.
type Secret<'s> = &'s mut dyn FnMut(&str, &str) -> String;

/// The kind and the options of a channel. Every URL is a secret, because most contain a token.
fn options(instance: &AlertInstance, secret: Secret<'_>) -> Option<(&'static str, Map)> {
    let mut options = Map::new();
    let kind = match instance.plugin.as_str() {
        "email" => return Some(("email", email(instance, secret)?)),
        "wechat" => {
            return Some(("wecom", options.with("url", secret("url", "the URL of a group bot"))));
        }
        "pagerduty" => {
            return Some(("pagerduty", options.with("key", secret("key", "its integration key"))));
        }
        "telegram" if instance.has("chatid") => {
            options.set("chat", literal(instance.get("chatid")));
            return Some(("telegram", options.with("token", secret("token", "its bot token"))));
        }
        "dingtalk" => {
            options.set_nonempty(
                "secret",
                instance.has("secret").then(|| secret("secret", "its secret")),
            );
            "dingtalk"
        }
        "feishu" => "feishu",
        "slack" => "slack",
        "prometheus alertmanager" => "alertmanager",
        "http"
            if instance.get("requesttype").eq_ignore_ascii_case("post")
                && !instance.get("contenttype").contains("form") =>
        {
            options.set("body", instance.body()?);
            let headers = fields::nested(&instance.get("headerparams").into());
            let headers = headers.as_object().into_iter().flat_map(serde_json::Map::keys);
            for header in headers.filter(|it| !it.eq_ignore_ascii_case("content-type")) {
                options.set(
                    &format!("header.{header}"),
                    secret(header, &format!("its header {header}")),
                );
            }
            "webhook"
        }
        _ => return None,
    };
    Some((kind, options.with("url", secret("url", "its URL"))))
}

fn email(instance: &AlertInstance, secret: Secret<'_>) -> Option<Map> {
    if !instance.is_mailbox() {
        return None;
    }
    let to = ["receivers", "receiverccs"].into_iter().flat_map(|key| instance.get(key).split(','));
    let to: Vec<_> = to.map(str::trim).filter(|it| !it.is_empty()).collect();
    let server = format!("{}:{}", instance.get("serverhost"), instance.get("serverport"));
    let mut options = Map::new()
        .with("server", literal(&server))
        .with("from", literal(instance.get("sender")))
        .with("to", literal(&to.join(", ")))
        .with("tls", instance.tls());
    if instance.logs_in() {
        options.set("user", literal(instance.get("user")));
        options.set("password", secret("password", "its SMTP password"));
    }
    Some(options)
}
