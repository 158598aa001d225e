//! What each role is offered, and what the server refuses even an admin.

use quorate_test_support::skip::skipped;
use serde_json::{Value, json};

use super::{PASSWORD, Site};

/// Crawls as a user with this role in a namespace, and sends each form that is offered.
fn assert_nothing_offered_is_refused(role: &str, namespace: &str, scope: &str) {
    let Some(site) = Site::start() else { return skipped() };
    let file =
        |name: &str| site.user.home.path().join(format!("{name}.yaml")).display().to_string();
    for command in [
        "variable set region eu".to_owned(),
        ["waits", "fails", "slow", "typed"]
            .iter()
            .fold("apply".to_owned(), |all, it| all + " -f " + &file(it)),
        "submit waits".to_owned(),
        "submit fails --wait".to_owned(),
        "backfill slow --from 2024-01-01 --to 2024-01-02".to_owned(),
        "pool set reports 2".to_owned(),
        "connection set scratch sqlite::memory:".to_owned(),
        "channel set ops log".to_owned(),
        "pool set gone 2".to_owned(),
        "pool rm gone".to_owned(),
    ] {
        site.run(&format!("--namespace {namespace} {command}"));
    }
    let user = json!({"name": "ann", "password": PASSWORD, "role": role, "workflows": scope});
    assert_eq!(site.post(&format!("/users?namespace={namespace}"), &user), 200);
    site.sign_in(&json!({"user": "ann", "password": PASSWORD}));
    let found = site.crawl();
    assert_eq!(found["broken"], json!([]));
    assert!(found["pages"].as_u64() > Some(40), "{found}");
    let mut forms = found["forms"].as_array().unwrap().clone();
    // These could end the user's own access.
    forms.retain(|it| {
        !it["body"].as_str().unwrap().contains("ann")
            || it["body"].as_str().unwrap().contains("by=")
    });
    assert_eq!(
        role == "viewer",
        forms.iter().all(|it| it["body"].as_str().unwrap().contains("act=check"))
    );
    for form in forms {
        let status = site.post(form["url"].as_str().unwrap(), &form["body"]);
        assert!(![401, 403, 500].map(Value::from).contains(&status), "{status}: {form}");
    }
}

#[test]
fn a_viewer_is_offered_nothing() {
    assert_nothing_offered_is_refused("viewer", "default", "");
}

#[test]
fn an_operator_is_offered_only_what_works() {
    assert_nothing_offered_is_refused("operator", "sales", "");
}

#[test]
fn an_author_of_some_workflows_is_offered_only_what_works() {
    assert_nothing_offered_is_refused("author", "default", "w*");
}

#[test]
fn the_admin_of_a_namespace_is_offered_only_what_works() {
    assert_nothing_offered_is_refused("admin", "sales", "");
}

#[test]
fn the_admin_of_the_cluster_is_offered_only_what_works() {
    assert_nothing_offered_is_refused("admin", "default", "");
}

#[test]
fn a_user_without_a_role_can_sign_out() {
    let Some(site) = Site::start() else { return skipped() };
    site.add_user("ann", "/users", "");
    site.sign_in(&json!({"user": "ann", "password": PASSWORD}));
    assert!(site.browser.text("main").contains("user:ann has no role"));
    site.press("document.querySelector('[action$=sign-out] button')");
    site.browser.until("!!document.querySelector('[name=password]')");
}

#[test]
fn the_last_admin_and_a_setting_in_use_stay() {
    let Some(site) = Site::start() else { return skipped() };
    assert_eq!(site.post("/settings/variables/delete", &json!({"name": "region"})), 409);
    let line = format!("quorate --token {} variable rm region", site.token);
    site.user.run(&line).exits(7).prints_stderr("used by workflow typed");
    site.user.run(&format!("{line} --force")).exits(0);

    let last = site.run("token create last --role admin");
    site.run("user rm root");
    let others = site.read("/tokens")["items"].as_array().unwrap().clone();
    for other in others.iter().filter_map(|it| it["name"].as_str()).filter(|it| *it != "last") {
        site.run(&format!("token revoke {other}"));
    }
    site.sign_in(&json!({"token": last}));
    assert_eq!(site.post("/tokens/last/revoke", &json!({})), 409);
    site.add_user("ann", "/users", "admin");
    assert_eq!(site.post("/tokens/last/revoke", &json!({})), 401);
    site.sign_in(&json!({"user": "ann", "password": PASSWORD}));
    assert_eq!(site.post("/users/ann/update", &json!({"role": "viewer"})), 409);
}
