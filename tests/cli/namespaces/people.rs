//! People who leave, monitoring tokens, confined namespaces, and names that look like IDs.

use quorate_test_support::site::{Site as Receiver, ok};

use super::Site;
use crate::user::{Running, Server, User, until};

#[test]
fn offboarding_revokes_everything_that_a_person_has() {
    let site = Site::new(&["sales"]);
    site.admin("user create ann --role none").exits(0);
    for member in ["user:ann", "ldap:ANN", "ldap:bob"] {
        site.admin(&format!("namespace member set sales {member} --role admin")).exits(0);
    }
    let person = |words: &str| site.run(&[("QUORATE_ADDR", "")], words);
    person(&format!("login {} --user ann --namespace sales", site.user.address)).exits(0);
    let own = person("token create own --role admin --namespace sales").exits(0).word();
    let derived = |name: &str| {
        site.with_token(&own, &format!("token create {name} --role viewer --namespace sales"))
            .exits(0)
            .word()
    };
    let (second, job) = (derived("second"), derived("job"));
    site.admin("token ls --namespace sales").exits(0).prints("user:ann").prints("sales::own");

    site.admin("user offboard ann --dry-run").exits(0).prints("ldap:ANN").prints("sales::second");
    site.with_token(&second, "whoami").exits(0);
    site.admin("user offboard ann --keep-token sales::job --yes").exits(0);
    for token in [&own, &second] {
        site.with_token(token, "whoami").exits(8);
    }
    person("whoami").exits(8);
    site.with_token(&job, "whoami").exits(0);
    let shown = site.admin("namespace show sales").exits(0).prints("ldap:bob").out;
    assert!(!shown.to_lowercase().contains("ann"), "{shown}");
}

#[test]
fn monitoring_token_reads_a_later_namespace_and_changes_nothing() {
    let site = Site::new(&[]);
    site.admin("token create all --role author --all-namespaces").exits(1);
    let token = site.admin("token create all --role viewer --all-namespaces").exits(0).word();
    site.admin("namespace create later").exits(0);
    site.write("job.yaml", "run: RECORD job");
    site.admin("submit job.yaml --namespace later --wait").exits(0);
    site.with_token(&token, "api /metrics").exits(0).prints("namespace=\"later\"");
    site.with_token(&token, "submit job --namespace later").exits(8);
    let other = site.token("viewer", "default");
    until("the worker reports the folder", || {
        site.admin("api /v1/workers").out.contains("later").then_some(())
    });
    for path in ["/metrics", "/v1/workers"] {
        assert!(!site.with_token(&other, &format!("api {path}")).exits(0).out.contains("later"));
    }
}

#[test]
fn confined_namespace_waits_and_a_restore_resumes_only_its_own_pauses() {
    let mut site = Site::new(&["sales"]);
    site.write("job.yaml", "run: RECORD job");
    site.admin("namespace set sales --workers reserved").exits(0).prints_stderr("no live worker");
    let run = site.admin("submit job.yaml --namespace sales -q").exits(0).word();
    site.admin("submit job.yaml --wait").exits(0);
    site.admin(&format!("why {run}/main")).prints("not reserved for this namespace");
    assert_eq!(site.ledger("job"), ["default job"]);

    site.write("later.yaml", "run: RECORD later");
    site.admin("apply later.yaml").exits(0);
    site.admin("pause workflow/job").exits(0);
    site.admin("snapshot save ../backup").exits(0);
    let folder = site.user.home.path().join("second");
    site.server = None;
    site.admin(&format!("snapshot restore ../backup --data {} --paused", folder.display()))
        .exits(0);
    site.start("second");
    site.admin("namespace set sales --workers any").exits(0);
    site.admin("pause workflow/later").exits(0);
    site.admin("resume --restored").exits(0).prints_stderr("1 workflow");
    site.admin(&format!("wait {run}")).exits(0);
    assert_eq!(site.admin("ls workflows").exits(0).out.matches("paused").count(), 2);
}

#[test]
fn worker_named_like_an_id_is_refused_and_its_loss_reaches_a_namespace() {
    let (mut user, pager) = (User::new(), Receiver::start(|_| ok("")));
    let server = Server::start_with(&mut user, &["--http-allow", "127.0.0.0/8", "--lease", "3s"]);
    let own = until("the server's worker joins", || {
        let listed = user.run("quorate ls workers -o name").out;
        Some(listed.strip_prefix("worker/")?.trim().to_owned())
    });
    let line = format!("quorate worker --server {} --name {own} --kinds none --data", server.url);
    let worker = Running::of(user.command(&line).arg(user.home.path().join("other")));
    until("it joins", || {
        (user.run("quorate ls workers -o name").out.lines().count() == 2).then_some(())
    });
    user.run(&format!("quorate worker drain {own}")).exits(2).prints_stderr("write worker/");
    assert!(!user.run("quorate ls workers").out.contains("drained"));

    user.run("quorate namespace create shop").exits(0);
    let channel = format!("quorate channel set ops webhook url={} --every 0s", pager.url("/"));
    user.run(&format!("{channel} --namespace shop")).exits(0);
    worker.signal("KILL");
    until("the channel is notified", || {
        pager.requests().iter().any(|it| it.body.contains("worker_lost")).then_some(())
    });
}
