//! Each rule against a workflow that it must name, and against near misses that it must not.

use std::sync::Arc;

use quorate_model::{BundleId, FormatVersion, Name};
use quorate_wire::view::{BundleFileView, UpgradeView, WorkflowView};
use serde::de::DeserializeOwned;
use serde_json::{Value, json};

use super::inventory::{Contents, FileTexts, Inventory};
use super::releases::{Release, Running};
use super::report::Report;
use super::rules::Verdict::{self, Affected, Undecided};

const UNREADABLE: &str = "unreadable";

/// Serves the "hash" of a file as its text.
struct Texts;

impl FileTexts for Texts {
    fn bytes(&self, _: BundleId, file: &BundleFileView) -> Result<Arc<[u8]>, String> {
        if file.sha256 == UNREADABLE {
            Err("lost".to_owned())
        } else {
            Ok(file.sha256.as_bytes().into())
        }
    }
}

fn running(server: u8, worker: u8, format: u8) -> Running {
    let [oldest_server, worker] = [server, worker].map(|minor| Release(0, minor.into(), 0));
    let (format, all) = (FormatVersion(format), [oldest_server, worker].into());
    Running { format, oldest_server, all, silent: Vec::new() }
}

fn setting<T: DeserializeOwned>(name: &str, mut view: Value) -> T {
    let common =
        json!({"name": name, "version": 1, "index": 1, "updated_at": "2026-01-01T00:00:00Z"});
    view.as_object_mut().unwrap().extend(common.as_object().unwrap().clone());
    serde_json::from_value(view).unwrap()
}

fn one(source: &str) -> Contents {
    Contents::default().with("w", source)
}

impl Contents {
    /// Adds the next version of a workflow.
    fn with(mut self, name: &str, source: &str) -> Self {
        let mut view = WorkflowView::draft(&quorate_spec::parse(source, Some("w")).unwrap());
        (view.name, view.bundle) = (Name::parse_full(name).unwrap(), None);
        view.version =
            1 + self.workflows.iter().rfind(|it| it.name == view.name).map_or(0, |it| it.version);
        self.workflows.push(view);
        self
    }

    fn shipping(mut self, files: &[(&str, &str)]) -> Self {
        let file = |&(path, text): &(&str, &str)| BundleFileView {
            path: path.to_owned(),
            size: 1,
            executable: false,
            sha256: text.to_owned(),
        };
        self.workflows[0].bundle = Some(BundleId([1; 32]));
        self.listings.insert(BundleId([1; 32]), Ok(files.iter().map(file).collect()));
        self
    }

    fn channel(mut self, name: &str, event: &str) -> Self {
        let view = json!({"kind": "webhook", "options": {}, "when": [event], "every": "1s", "every_ms": 1});
        self.channels.push(setting(name, view));
        self
    }

    fn report(self, from: Running) -> Report {
        Report::of(&Inventory::new(from, self, &Texts))
    }

    /// Returns the verdict of one change for a cluster of release 0.`minor`.0.
    #[track_caller]
    fn verdict(self, minor: u8, change: &str) -> Option<Verdict> {
        let report = self.report(running(minor, minor, minor));
        assert!(report.unread.is_empty(), "{report:?}");
        report.findings.iter().find(|it| it.about.change == change).map(|it| it.hit.verdict)
    }
}

/// Checks that a change affects `source`, and no longer does after any one of the `edits`.
#[track_caller]
fn assert_affects_only(minor: u8, change: &str, source: &str, edits: &[(&str, &str)]) {
    assert_eq!(one(source).verdict(minor, change), Some(Affected));
    assert_eq!(one(source).verdict(minor + 1, change), None, "the next release has the change");
    for (from, to) in edits {
        assert_eq!(one(&source.replace(from, to)).verdict(minor, change), None, "{from} -> {to}");
    }
}

fn text_of(report: &Report) -> String {
    let mut out = Vec::new();
    report.print_text(&mut out).unwrap();
    String::from_utf8(out).unwrap()
}

const WEBHOOK: &str = "params: {p: a}
triggers: {webhook: S, params: {p: '${{ event.body.p }}'}}\n";
const SENDS_SECRET: &str = "secrets: [S]\nenv: {API_HOST: '${{ params.p }}'}\nrun: x\n";

#[test]
fn trigger_is_named_only_if_its_event_chooses_the_host_of_a_secret() {
    let edits = [
        ("run: x", "run: x\nallow_overrides: [params.p]"),
        ("${{ event.body.p }}", "b"),
        ("secrets: [S]", ""),
        ("{p: a}", "{p: {default: a, enum: [a, b]}}"),
    ];
    assert_affects_only(3, "trigger-safeguards", &format!("{WEBHOOK}{SENDS_SECRET}"), &edits);
}

#[test]
fn trigger_is_named_only_if_its_event_can_turn_an_approval_off() {
    let tasks = "tasks:
- {id: ask, when: params.p == 'a', approval: {message: m, approvers: [ann]}}
- {id: go, needs: ask, trigger_rule: none_failed, run: x}";
    let edits = [
        ("== 'a'", "== 'b'"),
        ("{p: a}", "{p: {type: string}}"),
        (", approvers: [ann]", ""),
        ("none_failed", "all_success"),
    ];
    assert_affects_only(3, "trigger-safeguards", &format!("{WEBHOOK}{tasks}"), &edits);
}

#[test]
fn trigger_is_traced_into_the_version_that_it_calls() {
    for (version, expected) in [(1, Some(Affected)), (2, None)] {
        let call = json!({"name": "c", "version": version, "params": {"p": "${{ params.p }}"}});
        let all = one(&format!("{WEBHOOK}tasks: [{{id: t, workflow: {call}}}]"))
            .with("c", &format!("params: {{p: a}}\n{SENDS_SECRET}"))
            .with("c", "params: {p: a}\nrun: x");
        assert_eq!(all.verdict(3, "trigger-safeguards"), expected);
    }
}

#[test]
fn pasted_event_is_named_only_if_the_cluster_refuses_injection() {
    for is_refused in [true, false] {
        let mut all = one(&format!("{WEBHOOK}run: echo ${{{{ params.p }}}}"));
        all.variables
            .push(setting("quorate_refuse_script_injection", json!({"value": is_refused})));
        assert_eq!(all.verdict(3, "trigger-safeguards").is_some(), is_refused);
    }
}

#[test]
fn change_is_pending_until_the_step_that_completes_it() {
    let source = format!(
        "{WEBHOOK}secrets: [S]\ntasks:
- {{id: a, run: x, env: {{API_HOST: '${{{{ params.p }}}}'}}, retry: {{limit: 1, on: [signal]}}}}
- {{id: b, http: \"http://h/?q=${{{{ 'a+b' }}}}\"}}"
    );
    for (from, expected) in [
        (running(3, 3, 3), &["trigger-safeguards", "retry-on-signal", "url-values"][..]),
        (running(4, 3, 4), &["url-values"]),
        (running(4, 4, 3), &["retry-on-signal"]),
        (running(4, 4, 4), &[]),
    ] {
        let findings = one(&source).report(from).findings;
        assert_eq!(Vec::from_iter(findings.iter().map(|it| it.about.change)), expected);
    }
}

#[test]
fn retry_is_named_only_if_it_matches_more_failures() {
    let source = "tasks: [{id: t, run: x, retry: {limit: 1, on: ['exit:137']}}]";
    let edits = [("137", "75"), ("'exit:137'", "signal, exit"), ("id: t", "id: t, disabled: true")];
    assert_affects_only(3, "retry-on-signal", source, &edits);
}

#[test]
fn request_is_named_only_if_it_differs() {
    let source = "params: {q: a+b, n: 1}
tasks: [{id: t, http: {url: 'http://h/?q=${{ params.q }}', method: POST, json: {n: '${{ params.n }}'}}}]";
    assert_affects_only(3, "url-values", source, &[("a+b", "a b"), ("${{ params.q }}", "a+b")]);
    let edits = [("params.n", "params.q"), ("params.n", "params.n | string")];
    assert_affects_only(1, "json-types", source, &edits);
}

#[test]
fn sql_is_named_only_if_it_runs_differently() {
    let source = "env: {DB: 'postgres://u:${{ secrets.P }}@h/d?channel_binding=require'}
tasks:
- id: t
  sql: {connection: DB, query: 'delete from a where n in (:n)', params: {n: [1]}, once: true, transaction: false}";
    assert_affects_only(2, "sql-lists", source, &[("[1]", "1"), ("in (:n)", "= any(:n)")]);
    assert_affects_only(1, "database-options", source, &[("channel_binding", "sslmode")]);
    assert_affects_only(1, "once-without-transaction", source, &[("false", "true")]);
    let block =
        "tasks: [{id: t, sql: {connection: 'jdbc:db2://h/d', query: ['begin call p(); end']}}]";
    assert_affects_only(3, "jdbc-blocks", block, &[("begin call p(); end", "call p()")]);
}

#[test]
fn import_order_is_certain_only_for_a_required_package() {
    let source = "files: [six.py]
tasks: [{id: t, shell: python, python: {requirements: r.txt}, run: import six}]";
    let verdict = |source: &str, minor, required| {
        let files = [("six.py", ""), ("r.txt", "-r more.txt"), ("more.txt", required)];
        one(source).shipping(&files).verdict(minor, "import-order")
    };
    assert_eq!(verdict(source, 3, "Six==1.16"), Some(Affected));
    assert_eq!(verdict(source, 3, "other # six"), Some(Undecided));
    assert_eq!(verdict(source, 2, "six"), None);
    assert_eq!(verdict(&format!("edition: 2\n{source}"), 3, "six"), None);
    assert_eq!(verdict(&source.replace("import six", "import os"), 3, "six"), None);
}

#[test]
fn pip_settings_are_found_in_environments_and_requirements() {
    for (environment, required, is_named) in [
        (json!({"env": {"PIP_INDEX_URL": "x"}}), "six", true),
        (json!({"env": {}, "setup": "export PIP_FIND_LINKS=x"}), "six", true),
        (json!({"env": {}}), "-i a\n--extra-index-url b", true),
        (json!({"env": {}}), "--extra-index-url b", true),
        (json!({"env": {"PIP_QUIET": "1"}}), "-i a\n# --extra-index-url b", false),
    ] {
        let source = "environment: e\ntasks: [{id: t, python: {requirements: r.txt}, run: x}]";
        let mut all = one(source).shipping(&[("r.txt", required)]);
        all.environments.push(setting("e", environment));
        assert_eq!(all.verdict(4, "pip-settings").is_some(), is_named, "{required}");
    }
}

#[test]
fn expression_is_certain_only_with_stored_values() {
    let env = json!({"V": "${{ 'on' if vars.v else 'off' }}"});
    for (value, expected) in [("false", Some(Affected)), ("true", Some(Undecided)), ("eu", None)] {
        let environments = vec![setting("e", json!({"env": env}))];
        let in_workflow = one(&json!({"env": env, "run": "x"}).to_string());
        for mut all in [in_workflow, Contents { environments, ..Contents::default() }] {
            all.variables.push(setting("v", json!({"value": value})));
            assert_eq!(all.verdict(3, "changed-expression"), expected, "{value}");
        }
    }
}

#[test]
fn key_is_named_only_in_a_package_of_a_python_workflow() {
    let key = r#"{"private_key": "x"}"#;
    for (runtime, file, is_named) in [
        ("_quorate/quorate/_scopes.py", ("shop/a.json", key), true),
        ("_quorate/quorate/_scopes.py", ("shop/a.json", "{}"), false),
        ("_quorate/quorate/_scopes.py", ("listed.json", key), false),
        ("_quorate/quorate/_scopes.py", ("shop/.env-prod", "A=1"), true),
        ("_quorate/quorate/_scopes.py", ("shop/a.der", "0\x06\x02\x01\x01\x04\x01k"), true),
        ("main.py", ("shop/a.json", key), false),
    ] {
        let all = one("run: x").shipping(&[(runtime, ""), ("shop/__init__.py", ""), file]);
        assert_eq!(all.verdict(4, "shipped-keys").is_some(), is_named, "{runtime} {file:?}");
    }
}

#[test]
fn channel_is_named_only_for_events_that_reach_it() {
    let hooked = "hooks: {finally: {run: x}}\ntasks: [{id: t, run: x}]";
    for (source, channel, event, change, is_named) in [
        ("run: x", "team::c", "node_lost", "cluster-events", true),
        ("run: x", "team::c", "certificate", "cluster-events", false),
        ("run: x", "c", "node_lost", "cluster-events", false),
        (hooked, "c", "failure", "hook-alerts", true),
        (hooked, "team::c", "failure", "hook-alerts", false),
        (&format!("alerts: []\n{hooked}"), "c", "failure", "hook-alerts", false),
        ("run: x", "c", "failure", "hook-alerts", false),
    ] {
        let verdict = one(source).channel(channel, event).verdict(3, change);
        assert_eq!(verdict.is_some(), is_named, "{source} {channel} {event}");
    }
}

#[test]
fn file_that_no_longer_compiles_is_named_and_leaves_the_check_incomplete() {
    let mut all = one("run: x");
    all.workflows[0].source = "run: x\ncolour: red".to_owned();
    let text = text_of(&all.report(running(4, 4, 4)));
    assert!(text.contains("colour") && text.contains("[invalid-file]"), "{text}");
    assert!(text.contains("1 affected, 0 undecided, and the check is incomplete"), "{text}");
}

#[test]
fn unreadable_file_is_neither_a_finding_nor_a_clear_result() {
    let all = one("tasks: [{id: t, sql: {connection: DB, file: a.sql}}]");
    let report = all.shipping(&[("a.sql", UNREADABLE)]).report(running(4, 4, 4));
    assert!(report.findings.is_empty() && !report.is_clear());
    let text = text_of(&report);
    assert!(text.contains("workflow w: could not read a.sql: lost"), "{text}");
    assert!(!text.contains("0 affected"), "{text}");
}

#[test]
fn silent_node_leaves_the_check_incomplete_and_a_newer_one_is_refused() {
    let from = |other: Option<&str>| {
        let member = |id, version| json!({"id": id, "address": "", "version": version});
        let members = [member(1, Some(env!("CARGO_PKG_VERSION"))), member(2, other)];
        let latest = FormatVersion::LATEST.0;
        let status = json!({"cluster_version": latest, "supported_version": latest, "held": false, "members": members});
        Running::of(&serde_json::from_value::<UpgradeView>(status).unwrap(), &[])
    };
    let text = text_of(&Contents::default().report(from(None).unwrap()));
    assert!(text.contains("node 2") && text.contains("incomplete"), "{text}");
    assert_eq!(from(Some("0.2.1-rc.1")).unwrap().oldest(), Release(0, 2, 1));
    assert!(from(Some("10.0.0")).is_err());
}
