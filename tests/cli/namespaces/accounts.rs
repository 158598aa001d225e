//! The set-up of a team: members, contexts, shared settings and grants.

use super::{Site, hinted};

#[test]
fn user_without_a_default_role_manages_a_team() {
    let site = Site::new(&["sales"]);
    let person = |words: &str| site.run(&[("QUORATE_ADDR", "")], words);
    let login = |flags: &str| person(&format!("login {} --user {flags}", site.user.address));
    site.write("load.yaml", "run: RECORD load");
    site.admin("user create ann --role admin --namespace sales").exits(0);
    site.admin("user create bob --role admin --group analysts").exits(0);
    site.admin("user set bob --role none").exits(0);
    site.admin("user set bob --role admin --namespace sales").exits(2);
    site.admin("user rm bob --namespace sales").exits(2);

    login("ann").exits(0).prints_stderr("without a role in namespace default");
    person("submit load.yaml").exits(8);
    assert_eq!(person("namespace ls -q").exits(0).out, "sales\n");
    person("namespace use sales").exits(0);
    person("whoami").exits(0).prints("none").prints("sales=admin");
    person("namespace member set sales group:analysts --role author").exits(0);
    person("namespace set sales --weight 9").exits(8);
    let token = person("token create ci --role author").exits(0).word();
    site.with_token(&token, "submit load.yaml").exits(8);
    site.with_token(&token, "submit load.yaml --namespace sales --wait").exits(0);
    person("token revoke ci").exits(0);
    site.with_token(&token, "submit sales::load").exits(8);

    login("bob").exits(0).prints_stderr("with role author in namespace sales");
    person("submit load.yaml --namespace default").exits(8);
    person("submit load --wait").exits(0);
    site.admin("namespace member rm sales group:analysts").exits(0);
    person("submit load").exits(8);
    person("logout").exits(0);
    assert_eq!(site.ledger(""), ["sales load"; 2]);
}

#[test]
fn team_uses_only_what_is_shared_or_granted() {
    let site = Site::new(&["sales", "hr"]);
    let token = site.token("author", "sales");
    let team = |words: &str| site.with_token(&token, &format!("{words} --namespace sales"));
    site.write("load.yaml", "secrets: [KEY]\nrun: RECORD load $KEY");
    site.admin("secret set KEY").exits(0);
    site.admin("namespace share secret KEY --with sales").exits(0);
    site.admin("namespace share secret KEY --with hr").exits(0).prints_stderr("hr, sales");
    team("namespace show sales").exits(0).prints("secret KEY from default");
    team("submit load.yaml --wait").exits(0);
    site.admin("namespace unshare secret KEY --with sales").exits(0);
    team("submit load --wait").exits(3);
    site.with_token(&token, hinted(&team("ls tasks @last -o json").exits(0).out)).exits(0);
    team("retry @last --wait").exits(0);
    assert_eq!(site.ledger("load"), ["sales load a-long-password"; 2]);

    site.admin("calendar set days --include MON-FRI").exits(0);
    site.admin("namespace share calendar days --all").exits(0);
    site.write("pay.yaml", "schedule: {cron: 0 0 29 2 *, calendar: days}\nrun: RECORD pay");
    team("schedule next pay.yaml").exits(8).prints_stderr("calendar days is shared");
    let applied = team("apply pay.yaml").exits(0);
    let (schedule, deploy) = applied.err.split_once("\ndeploy ").unwrap();
    site.with_token(&token, hinted(schedule)).exits(0).prints("-02-29");
    site.with_token(&token, &format!("{} --dry-run", hinted(deploy))).exits(0).prints("sales::pay");
    site.admin("apply pay.yaml").exits(0);
    site.admin("schedule pause default::pay --namespace sales").exits(0);
    site.admin("schedule ls").exits(0).prints("paused");
    assert!(!team("schedule ls").exits(0).out.contains("paused"));

    site.write("caller.yaml", "tasks: [{id: call, workflow: 'default::pay'}]");
    team("submit caller.yaml").exits(8).prints_stderr("quorate namespace grant");
    site.admin("namespace grant default call --to sales --workflow pay").exits(0);
    team("submit caller.yaml --watch").exits(0);
    for verb in ["describe", "logs", "why"] {
        team(&format!("{verb} @last")).exits(0);
    }
    // An older version must not get past an approval that the latest has.
    site.write(
        "pay.yaml",
        "tasks: [{id: ok, approval: {message: Pay}}, {id: pay, needs: ok, run: RECORD pay}]",
    );
    site.admin("apply pay.yaml").exits(0);
    site.write("pinned.yaml", "tasks: [{id: call, workflow: {name: 'default::pay', version: 1}}]");
    team("submit pinned.yaml --wait").exits(3);
    team("why @last").prints("would bypass the approval of task ok");
    site.admin("namespace revoke default call --to sales --workflow pay").exits(0);
    assert_ne!(team("submit caller --wait").code, Some(0));
    assert_eq!(site.ledger("pay"), ["default pay"]);
}
