//! Each channel gets its alerts in its own language.

use serde_json::Value;

use super::site::{Site, ok};
use super::user::{Server, User, until};

#[test]
fn one_failure_reaches_each_channel_in_its_language() {
    let mut user = User::new();
    let _server = Server::start(&mut user);
    let site = Site::start(|_| ok(r#"{"errcode": 0}"#));
    let set = |name: &str, option: &str| {
        let url = site.url(&format!("/{name}"));
        user.run(&format!("quorate channel set {name} dingtalk url={url}{option} --every 0s"))
    };
    set("chinese", " language=zh-CN").exits(0);
    set("english", "").exits(0);
    let refused = set("french", " language=fr").prints_stderr("use en or zh-CN");
    assert_ne!(refused.code, Some(0));

    let file = user.file("etl.yaml", "name: etl\ntasks:\n  - {id: running, run: exit 3}\n");
    user.run(&format!("quorate submit {file} --logical-time 2026-01-05 --wait")).exits(3);
    for (path, start, end) in [
        ("/chinese", "etl 运行失败：running 失败（调度时间 2026-01-05", "）：退出码 3\nhttp"),
        ("/english", "etl has failed: running failed (logical date 2026-01-05", "): exit code 3\n"),
    ] {
        let find = || site.requests().iter().find(|request| request.path == path).cloned();
        let request = until("the alert arrives", find);
        let body: Value = serde_json::from_slice(request.body.as_ref()).unwrap();
        let text = body["text"]["content"].as_str().unwrap();
        assert!(text.starts_with(&format!("quorate: {start}")) && text.contains(end), "{text}");
    }
}
