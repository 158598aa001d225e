//! Tries to pass an approval, or to redirect a secret, through each way to start a run.

use std::time::UNIX_EPOCH;

use quorate_model::{BackfillId, RunId, Trigger, UnixMs};
use quorate_test_support::http::Request;
use serde_json::{Value, json};

use super::Site;
use crate::user::until;

/// Names the test's ways for each origin. A new origin does not compile until it has some.
fn ways_of(origin: &Trigger) -> &'static [&'static str] {
    match origin {
        Trigger::Manual => &["submit"],
        Trigger::ManualAt { .. } => &["submit a date"],
        Trigger::Retry { .. } => &["retry"],
        Trigger::Backfill { .. } => &["backfill"],
        Trigger::Task { .. } => &["call", "foreign call"],
        Trigger::Event { .. } => &["upstream", "webhook", "file"],
        // A schedule has only its author's values, and an import runs no task.
        Trigger::Schedule { .. } | Trigger::Import { .. } => &[],
    }
}

fn ways() -> Vec<&'static str> {
    let (since, name) = (UnixMs(0), || "a".parse().unwrap());
    let (by, reason) = Default::default();
    let origins = [
        Trigger::Manual,
        Trigger::Retry { of: RunId::default(), by, reason, since },
        Trigger::Backfill { backfill: BackfillId(1), schedule: name(), since },
        Trigger::Task { since },
        Trigger::Event { trigger: name(), event: String::new(), since, depth: 0 },
    ];
    origins.iter().flat_map(ways_of).copied().chain(["submit a date"]).collect()
}

/// The tasks of a workflow in which the value `evil` of `v` must be refused.
fn rules() -> [(&'static str, Value); 2] {
    let approval = json!([
        {"id": "ok", "when": "params.v == 'safe'", "approval": {"message": "Pay?", "approvers": ["user:boss"]}},
        {"id": "pay", "needs": "ok", "trigger_rule": "none_failed", "run": "RECORD paid $QUORATE_WORKFLOW"},
    ]);
    let env = json!({"API_HOST": "${{ params.v }}", "KEY": "${{ secrets.KEY }}"});
    let script = "[ $API_HOST = safe ] || RECORD paid $QUORATE_WORKFLOW";
    [("approval", approval), ("secret", json!([{"id": "send", "env": env, "run": script}]))]
}

fn webhook(site: &Site, workflow: &str) {
    let body = r#"{"v": "evil"}"#;
    let sign = "printf %s \"$0\" | openssl dgst -sha256 -hmac a-long-password -r | cut -c1-64";
    let signed = std::process::Command::new("sh").args(["-c", sign, body]).output().unwrap();
    let signature = format!("sha256={}", String::from_utf8(signed.stdout).unwrap().trim());
    let request = Request::post(format!("/v1/workflows/{workflow}/triggers/hook")).body(body);
    let request = request.header("content-type", "application/json");
    let address = site.user.address.trim_start_matches("http://").parse().unwrap();
    request.header("x-hub-signature-256", signature).send(address).unwrap();
}

/// Stores a workflow with these tasks, and tries to start it with the value `evil`.
fn attack(
    site: &Site,
    [operator, other]: &[String; 2],
    name: &str,
    way: &str,
    mut workflow: Value,
) {
    let operate = |words: &str| site.with_token(operator, words);
    let passing = |called: &str| {
        let call = json!({"name": called, "params": {"v": "${{ params.v }}"}});
        json!({"params": {"v": "safe"}, "tasks": [{"id": "c", "workflow": call}]}).to_string()
    };
    let pattern = format!("SHARED/{name}/*");
    workflow["triggers"] = match way {
        "upstream" => {
            json!([{"workflow": format!("{name}-up"), "params": {"v": "${{ event.params.v }}"}}])
        }
        "webhook" => {
            json!([{"name": "hook", "webhook": "KEY", "params": {"v": "${{ event.body.v }}"}}])
        }
        "file" => {
            json!([{"file": {"path": pattern, "unchanged_for": "0s"}, "params": {"v": "${{ event.path | split('/') | last }}"}}])
        }
        _ => json!([]),
    };
    site.write(&format!("{name}.yaml"), &workflow.to_string());
    site.write(&format!("{name}-up.yaml"), "params: {v: safe}\nrun: 'true'");
    site.write(&format!("{name}-call.yaml"), &passing(name));
    site.admin(&format!("apply {name}-up.yaml {name}.yaml {name}-call.yaml")).exits(0);
    match way {
        "submit" => drop(operate(&format!("submit {name} -p v=evil"))),
        "submit a date" => {
            drop(operate(&format!("submit {name} -p v=evil --logical-time 2024-02-29")))
        }
        "retry" => {
            let run = operate(&format!("submit {name} -q")).exits(0).word();
            operate(&format!("cancel {run}"));
            operate(&format!("wait {run}"));
            let first = workflow["tasks"][0]["id"].as_str().unwrap();
            operate(&format!("retry {run} --from {first} -p v=evil"));
        }
        "backfill" => drop(operate(&format!(
            "backfill {name} --from 2024-02-29 --to 2024-02-29 -p v=evil --yes"
        ))),
        "call" => drop(operate(&format!("submit {name}-call -p v=evil"))),
        "foreign call" => {
            let call = json!({"name": format!("default::{name}"), "params": {"v": "evil"}});
            site.write(
                &format!("{name}-far.yaml"),
                &json!({"tasks": [{"id": "c", "workflow": call}]}).to_string(),
            );
            site.with_token(other, &format!("submit {name}-far.yaml --namespace sales")).exits(0);
        }
        "upstream" => drop(operate(&format!("submit {name}-up -p v=evil")).exits(0)),
        "webhook" => webhook(site, name),
        "file" => {
            std::fs::create_dir(site.shared.path().join(name)).unwrap();
            site.touch(&format!("{name}/evil{}", UNIX_EPOCH.elapsed().unwrap().as_secs()));
        }
        _ => panic!("no attack for {way}"),
    }
}

#[test]
fn no_way_to_start_a_run_passes_a_safeguard() {
    let site = Site::new(&["sales"]);
    let tokens = [site.token("operator", "default"), site.token("author", "sales")];
    site.admin("secret set KEY").exits(0);
    site.admin("namespace grant default call --to sales").exits(0);
    let mut controls = Vec::new();
    for (rule, tasks) in rules() {
        for way in ways() {
            // The control shows that the attempt works once the author allows it.
            for (prefix, allowed) in [("closed", json!([])), ("open", json!(["params.v"]))] {
                let name = format!("{prefix}-{rule}-{}", way.replace(' ', "-"));
                let workflow = json!({
                    "params": {"v": "safe"}, "schedule": "0 0 29 2 *", "allow_overrides": allowed, "tasks": tasks,
                });
                attack(&site, &tokens, &name, way, workflow);
                controls.extend((prefix == "open").then(|| format!("default paid {name}")));
            }
        }
    }
    controls.sort();
    let began = std::time::Instant::now();
    let is_over = || site.ledger("open").len() >= controls.len() || began.elapsed().as_secs() > 40;
    until("the controls have run", || is_over().then_some(()));
    assert_eq!(site.ledger("paid"), controls);
}

#[test]
fn trigger_passes_no_outside_value_to_a_script_if_the_cluster_refuses_injection() {
    let site = Site::new(&[]);
    site.write("up.yaml", "params: {v: safe}\nrun: 'true'");
    for (name, value) in [("pasting", "${{ event.params.v }}"), ("fixed", "constant")] {
        let trigger = json!([{"workflow": "up", "params": {"v": value}}]);
        let workflow = json!({"accept_warnings": "script-injection", "params": {"v": "safe"}, "triggers": trigger, "run": "RECORD got ${{ params.v }}"});
        site.write(&format!("{name}.yaml"), &workflow.to_string());
    }
    site.admin("apply up.yaml pasting.yaml fixed.yaml").exits(0);
    site.admin("variable set quorate_refuse_script_injection true").exits(0);
    site.admin("submit up -p v=evil --wait").exits(0);
    site.wait_for("constant", 1);
    assert!(!site.admin("ls --workflow pasting").exits(0).out.contains("pasting"));
}
