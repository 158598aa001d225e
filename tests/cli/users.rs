//! Local users and their sessions.

use crate::user::{Server, User};

#[test]
fn user_logs_in_changes_the_password_and_logs_out() {
    let mut user = User::new();
    let (server, admin) = Server::strict(&mut user);
    user.address.clear();
    let admin = format!("quorate --address {} --token {admin}", server.url);
    let create = format!("{admin} user create ann --role operator --read sales-* --group finance");
    user.run(&create).exits(2).prints_stderr("missing new password");
    user.run_with_stdin(&create, "short\n").prints_stderr("at least 12 characters");
    user.run_with_stdin(&create, "first long password\n").exits(0);
    user.run(&format!("{admin} user ls")).exits(0).prints("sales-*").prints("finance");

    let login = format!("quorate login prod {} --user ann", server.url);
    user.run_with_stdin(&login, "wrong\n").exits(8).prints_stderr("wrong user name or password");
    user.run_with_stdin(&login, "first long password\n").exits(0).prints_stderr("as user:ann");
    user.run("quorate whoami").exits(0).prints("user:ann").prints("operator");
    user.run("quorate login --oidc").exits(2).prints_stderr("no OpenID Connect provider");
    user.run_with_stdin("quorate user passwd", "first long password\nsecond long password\n")
        .exits(0);
    user.run("quorate whoami").exits(8);

    for end in [
        "quorate session revoke --who user:ann".to_owned(),
        format!("{admin} user set ann --role admin --all-workflows"),
        "quorate logout".to_owned(),
        format!("{admin} user rm ann"),
    ] {
        user.run_with_stdin("quorate login --user ann", "second long password\n").exits(0);
        assert_eq!(user.run("quorate session ls -q").exits(0).out.lines().count(), 1, "{end}");
        user.run(&end).exits(0);
        user.run("quorate whoami").exits(8);
    }
    user.run("quorate logout").exits(0).prints_stderr("logged out of prod");
    let audit = user.run(&format!("{admin} audit --who user:ann")).exits(0);
    audit.prints("sign-in").prints("set-password").prints("revoke");
}

#[test]
fn server_refuses_unusable_provider_settings() {
    let user = User::new();
    let settings = "issuer = 'https://127.0.0.1:1'\nclient_id = 'q'\n\
                    console_url = 'https://127.0.0.1:2'\n";
    let folder = user.home.path().join("data").display().to_string();
    let start = |text: &str| {
        let file = user.file("oidc.toml", text);
        user.run(&format!("quorate server --listen 127.0.0.1:0 --data {folder} --oidc {file}"))
            .exits(1)
    };
    start(settings).prints_stderr("groups is empty");
    let refused = start(&format!("{settings}client_secret = hunter2\n")).prints_stderr("line 4");
    assert!(!refused.err.contains("hunter2"), "{refused:#?}");
}
