//! Authentication and authorization on a server without `--dev`.

use crate::user::{Server, User, until};

#[test]
fn tokens_grant_access_and_actions_are_audited() {
    let mut user = User::new();
    let (_server, admin) = Server::strict(&mut user);
    user.run("quorate ls").exits(8).prints_stderr("admin.token token create");
    user.run(&format!("quorate --token {admin} ls")).exits(0);

    // Access to the node's disk is enough to recover from a lost token.
    let own = user.home.path().join("strict/admin.token");
    let create = format!("quorate --token @{} token create ci --role author", own.display());
    let ci = user.run(&format!("{create} --workflow hel* --expires 90d")).exits(0).word();
    user.run(&create).exits(7).prints_stderr("revoke it or choose another name");
    let apply = format!("quorate --token {ci} apply -f examples");
    user.run(&format!("{apply}/hello.quorate.yaml")).exits(0);
    user.run(&format!("{apply}/etl.quorate.yaml"))
        .exits(8)
        .prints_stderr("may change only workflows matching hel*");
    user.run(&format!("quorate --token {ci} token ls"))
        .exits(8)
        .prints_stderr("requires the admin role");
    let tokens = user.run(&format!("quorate --token {admin} token ls")).exits(0);
    tokens.prints("hel*").prints("author");
    let audit = user.run(&format!("quorate --token {admin} audit")).exits(0);
    audit.prints("workflow/hello").prints("@node").prints("127.0.0.1");
    user.run(&format!("quorate --token {admin} token revoke ci")).exits(0);
    user.run(&format!("quorate --token {ci} ls")).exits(8).prints_stderr("unknown token");
}

#[test]
fn login_saves_the_token() {
    let mut user = User::new();
    let (_server, admin) = Server::strict(&mut user);
    let login = format!("quorate login prod {}", std::mem::take(&mut user.address));
    user.run_with_stdin(&login, "qr_nonsense\n").exits(8).prints_stderr("the token is malformed");
    user.run("quorate ls --context prod").exits(6);
    user.run_with_stdin(&login, &format!("{admin}\n")).exits(0).prints_stderr("with role admin");
    user.run("quorate ls").exits(0);
    user.run_with_stdin("quorate login prod", &admin).exits(0);
    user.run_with_stdin("quorate login", "").exits(2).prints_stderr("quorate login prod < FILE");
    user.run(&format!("quorate --token {admin} login prod"))
        .exits(2)
        .prints_stderr("remove --token");
    user.run("quorate login test").exits(6).prints_stderr("quorate config set test");
}

#[test]
fn joining_requires_the_cluster_key() {
    let mut user = User::new();
    let (server, admin) = Server::strict(&mut user);
    let at = |name: &str| user.home.path().join(name).display().to_string();
    let address = server.url.trim_start_matches("http://");
    let join = "quorate server --listen 127.0.0.1:0 --name two";
    let join = format!("{join} --join {address} --data {}", at("two"));
    user.run(&format!("{join} --election-timeout 100ms"))
        .exits(1)
        .prints_stderr("--cluster-key FILE");

    let key = format!("--cluster-key {}", at("strict/cluster.key"));
    let worker = format!("quorate worker --server {address} --name alone --data {}", at("alone"));
    let others = [format!("{join} {key}"), format!("{worker} {key}")].map(|line| user.spawn(&line));
    until("both workers register", || {
        let workers = user.run(&format!("quorate --token {admin} ls workers")).out;
        (workers.contains("two") && workers.contains("alone")).then_some(())
    });
    others.iter().for_each(|other| other.signal("KILL"));
    // The node keeps its own copy of the key.
    assert!(user.home.path().join("two/cluster.key").exists());
}
