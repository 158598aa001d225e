//! The choice of the console's language, and the text that stays as it was written.

use std::collections::BTreeMap;

use axum::http::Method;
use quorate_api::channel::{Kind, in_language};
use quorate_model::{AlertKind, Notification, Subject, UnixMs};
use serde_json::json;

use crate::site::{ONE, Site};

const CHINESE: (&str, &str) = ("accept-language", "zh-CN");

async fn chinese(site: &Site, path: &str) -> String {
    site.send(Method::GET, path, &[CHINESE, ("accept", "text/html")], "").await.text
}

#[tokio::test]
async fn saved_language_wins_over_the_weights_of_the_browser() {
    let site = Site::new();
    for (accepted, cookie, tag) in [
        ("zh-CN,zh;q=0.9,en;q=0.8", "", "zh-CN"),
        ("en-US,zh", "", "en"),
        ("fr, en;q=0.2, ZH-Hans; q=0.5", "", "zh-CN"),
        ("zh;q=0", "", "en"),
        ("zh;q=NaN,;;,=,*,zhx", "", "en"),
        ("zh", "quorate_language=en", "en"),
        ("en", "quorate_language=zh-CN", "zh-CN"),
        ("zh", "quorate_language=<b>", "zh-CN"),
    ] {
        let headers = [("accept-language", accepted), ("cookie", cookie)];
        let page = site.send(Method::GET, "/", &headers, "").await.text;
        assert!(page.contains(&format!("<html lang=\"{tag}\"")), "{accepted} {cookie}");
        assert_eq!(page.contains("No runs yet"), tag == "en", "{accepted} {cookie}");
    }
}

#[tokio::test]
async fn errors_are_chinese_on_pages_and_english_in_the_api() {
    let site = Site::new();
    assert!(chinese(&site, "/workflows/failed").await.contains("工作流 failed 不存在"));
    assert!(chinese(&site, "/absent").await.contains("页面 /absent 不存在"));
    assert!(chinese(&site, "/v1/workflows/failed").await.contains("workflow failed not found"));
}

#[tokio::test]
async fn user_text_that_looks_like_a_message_is_not_translated() {
    let site = Site::new();
    let source = "name: Runs\ndescription: No runs yet\ntasks:\n\
                  - {id: approval, run: 'true'}\n- {id: failed, needs: approval, run: 'true'}\n";
    let run = site.start(source).await;
    let page = chinese(&site, &format!("/runs/{run}")).await;
    for kept in ["<h1>Runs <", ">failed</a>", "等待：approval<"] {
        assert!(page.contains(kept), "{kept}: {page}");
    }
    assert!(chinese(&site, "/workflows/Runs").await.contains(">No runs yet<"));

    let run = site.start(ONE).await;
    site.post(&format!("/v1/runs/{run}/cancel"), &json!({"reason": "the wait timed out"})).await;
    assert!(chinese(&site, &format!("/runs/{run}")).await.contains("the wait timed out"));
    let page = chinese(&site, "/dependencies?q=%3Cb%3E%7Bpiece%7D").await;
    assert!(page.contains("包含“&#60;b&#62;{piece}”"), "{page}");
}

#[test]
fn every_alert_kind_changes_only_its_text_with_the_language() {
    let webhook = Kind::named("webhook").unwrap();
    let options = BTreeMap::from([("language".to_owned(), "zh-CN".to_owned())]);
    let others = ["test", "worker_back", "quorum_back", "disk_freed", "channel_back", "node_back"];
    let others = others.map(|name| serde_json::from_value::<AlertKind>(json!(name)).unwrap());
    for kind in AlertKind::ALL.into_iter().chain(others) {
        let notices = [Notification::new(kind, UnixMs(0), Subject::Node(1), String::new())];
        let alert = || {
            webhook.payloads("key", "c", "http://x", &notices, 1)[0].value()["alerts"][0].clone()
        };
        let (mut translated, mut english) = (in_language(&options, alert), alert());
        let text = translated["text"].take().to_string().replace("Worker", "");
        assert!(!text.contains(|letter: char| letter.is_ascii_lowercase()), "{text}");
        assert!(english["text"].take().to_string().is_ascii());
        assert_eq!(translated, english);
    }
}
