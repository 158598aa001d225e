//! Notification channel kinds: their options and payloads.

use std::collections::BTreeMap;

use quorate_api::channel::{AlertPayload, KINDS, Kind, secrets_of};
use quorate_model::{AlertKind, MessageId, Notification, RunId, Subject, UnixMs};
use serde_json::{Value, json};

fn letter(details: &[&str]) -> AlertPayload {
    let notice = |detail: &&str| Notification {
        kind: AlertKind::Failure,
        at: UnixMs(1_800_000_000_000),
        about: Subject::Run { workflow: "etl".parse().unwrap(), run: RunId::default(), task: None },
        detail: (*detail).to_owned(),
    };
    let notices: Vec<Notification> = details.iter().map(notice).collect();
    let key = format!("c-{}", MessageId(7));
    AlertPayload::new(&key, "c", "http://console/", &notices, details.len() as u64)
}

fn options(pairs: &[(&str, &str)]) -> BTreeMap<String, String> {
    pairs.iter().map(|&(name, value)| (name.to_owned(), value.to_owned())).collect()
}

/// Alert details must reach the receiver as plain text, never as markup or a template.
#[test]
fn every_body_is_valid_json_for_any_alert_text() {
    let letter = letter(&["\"}}, ${{ x }} <!channel> & \u{1f4a5}\n", &"x".repeat(5_000)]);
    for kind in KINDS {
        let all = kind.needs.iter().chain(kind.takes).filter(|name| **name != "body");
        let given: Vec<(&str, &str)> = all.map(|name| (*name, "http://x/\"")).collect();
        let given = options(&given);
        assert_eq!(kind.check(&given), Ok(()), "{}", kind.name);
        let Some(request) = kind.outbound_request(&given, &letter) else { continue };
        let request = request.unwrap_or_else(|error| panic!("{}: {error}", kind.name));
        let body: Value = serde_json::from_str(&request.body)
            .unwrap_or_else(|error| panic!("{}: {error}: {}", kind.name, request.body));
        assert!(!body.to_string().is_empty() && request.url.starts_with("http"), "{body}");
        assert!(kind.name != "slack" || !request.body.contains("<!channel>"));
    }
}

#[test]
fn webhook_uses_the_configured_body_and_headers() {
    let given = options(&[
        ("url", "http://x"),
        ("header.Authorization", "Bearer 1"),
        ("body", r#"{"n": ${{ message.count }}, "to": "${{ channel.url }}"}"#),
    ]);
    let kind = Kind::named("webhook").unwrap();
    kind.check(&given).unwrap();
    let request = kind.outbound_request(&given, &letter(&["a", "b"])).unwrap().unwrap();
    assert_eq!(request.headers, options(&[("authorization", "Bearer 1")]));
    assert_eq!(request.body, r#"{"n": 2, "to": "http://x"}"#);
}

/// Alertmanager tracks each problem, so it must receive every alert, even with long details.
#[test]
fn alertmanager_receives_a_thousand_alerts() {
    let notice = |node| Notification {
        kind: AlertKind::Disk,
        at: UnixMs(0),
        about: Subject::Node(node),
        detail: "x".repeat(512),
    };
    let notices: Vec<Notification> = (1..=1_000).map(notice).collect();
    let kind = Kind::named("alertmanager").unwrap();
    assert_eq!(usize::from(kind.notices_max), notices.len());
    let options = options(&[("url", "http://x")]);
    let sent =
        kind.payloads("k", "c", "http://x", &notices, 1_000).into_iter().flat_map(|letter| {
            let request = kind.outbound_request(&options, &letter).unwrap().unwrap();
            serde_json::from_str::<Vec<Value>>(&request.body).unwrap()
        });
    let nodes = sent.map(|alert| alert["labels"]["node"].as_str().unwrap().to_owned());
    assert!(nodes.eq((1..=1_000).map(|node| node.to_string())));
}

/// `PagerDuty` keeps one incident per request. In a batch, the other problems would never resolve.
#[test]
fn pagerduty_gets_one_request_per_problem() {
    let notice = |kind, node| Notification {
        kind,
        at: UnixMs(0),
        about: Subject::Node(node),
        detail: String::new(),
    };
    use AlertKind::{Disk, DiskFreed, NodeBack, NodeLost};
    let notices = [
        notice(Disk, 1),
        notice(NodeLost, 2),
        notice(NodeLost, 3),
        notice(NodeBack, 2),
        notice(DiskFreed, 4),
    ];
    let kind = Kind::named("pagerduty").unwrap();
    let sent = kind.payloads("k", "c", "http://x", &notices, 6).into_iter().map(|letter| {
        let request = kind.outbound_request(&options(&[("key", "r")]), &letter).unwrap().unwrap();
        let body: Value = serde_json::from_str(&request.body).unwrap();
        let word = |name: &str| body[name].as_str().unwrap().to_owned();
        (
            letter.key().to_owned(),
            word("event_action"),
            word("dedup_key"),
            letter.value()["count"].clone(),
        )
    });
    let expected = |key: &str, action: &str, group: &str, count: u64| {
        (key.to_owned(), action.to_owned(), group.to_owned(), json!(count))
    };
    assert_eq!(
        sent.collect::<Vec<_>>(),
        [
            expected("k-0", "trigger", "c/disk/node-1", 1),
            expected("k-1", "resolve", "c/node_lost/node-2", 2),
            expected("k-2", "trigger", "c/node_lost/node-3", 1),
            expected("k-3", "resolve", "c/disk/node-4", 1),
        ]
    );
    let slack = Kind::named("slack").unwrap();
    assert_eq!(slack.payloads("k", "c", "http://x", &notices, 6).len(), 1);
}

#[test]
fn invalid_channel_options_are_explained() {
    assert!(Kind::named("slak").unwrap_err().contains("slack"));
    let refused = |kind: &str, pairs: &[(&str, &str)]| {
        Kind::named(kind).unwrap().check(&options(pairs)).unwrap_err()
    };
    assert!(refused("slack", &[]).contains("url="));
    assert!(refused("slack", &[("url", "x"), ("chanel", "y")]).contains("no option \"chanel\""));
    assert!(refused("slack", &[("url", "${{ vars.url }}")]).contains("secrets.NAME"));
    assert!(refused("webhook", &[("url", "x"), ("body", "${{ run.id }}")]).contains("run.id"));
    let misspelt = [("url", "http://x"), ("body", "${{ message.titel }}")];
    assert!(refused("webhook", &misspelt).contains("did you mean \"title\""));
    assert!(refused("slack", &[("url", "notaurl")]).contains("invalid URL"));
    assert!(refused("slack", &[("url", "ftp://x")]).contains("invalid URL"));
    assert!(refused("log", &[("header.a", "x")]).contains("header.a"));
    let given = options(&[("url", "https://x/${{ secrets.HOOK }}/${{ secrets.B }}")]);
    assert_eq!(secrets_of(&given), ["B", "HOOK"].into());
    assert_eq!(Kind::named("slack").unwrap().check(&given), Ok(()));
}

#[test]
fn title_names_the_first_alert_and_the_count() {
    let one = letter(&["load failed"]);
    assert_eq!(one.title(), "etl has failed: load failed");
    assert_eq!(
        one.text(),
        "etl has failed: load failed\nhttp://console/runs/00000000-0000-0000-0000-000000000000"
    );
    let value = one.value();
    assert_eq!((&value["key"], &value["count"]), (&json!("c-m7"), &json!(1)));
    assert_eq!(value["alerts"][0]["event"], "failure");
    assert_eq!(value["labelled"][0]["labels"]["workflow"], "etl");
    assert!(letter(&["a", "b"]).title().starts_with("2 alerts: "));
}
