//! Read limits and secret limits, through the CLI and on real tasks.

use crate::user::{Server, User};

#[test]
fn limited_token_deploys_and_sees_only_its_own_workflows() {
    let mut user = User::new();
    let (_server, admin) = Server::strict(&mut user);
    let admin = format!("quorate --token {admin}");
    let theirs = user.file("theirs.yaml", "{name: hr-pay, run: echo salaries}");
    let run = user.run(&format!("{admin} submit {theirs}")).exits(0).word();
    let token = user.run(&format!("{admin} token create ann --role author --read sales-*"));
    let ann = format!("quorate --token {}", token.exits(0).word());
    user.run(&format!("{admin} token ls")).exits(0).prints("READS").prints("sales-*");

    user.file("rows.txt", "12 rows\n");
    let ours = user.file("ours.yaml", "{name: sales-etl, files: [rows.txt], run: cat rows.txt}");
    user.run(&format!("{ann} submit {ours}")).exits(0);
    user.run(&format!("{ann} describe @last")).exits(0).prints("sales-etl");
    for list in ["ls", "ls workflows"] {
        let listed = user.run(&format!("{ann} {list}")).exits(0).prints("sales-etl");
        assert!(!listed.out.contains("hr-pay"), "{}", listed.out);
    }
    user.run(&format!("{ann} logs {run}")).exits(6);
    user.run(&format!("{ann} describe workflow/hr-pay"))
        .exits(8)
        .prints_stderr("may read only workflows matching sales-*");
}

#[test]
fn secret_limit_is_checked_again_when_the_task_starts() {
    let mut user = User::new();
    let _server = Server::start(&mut user);
    let set = |flags: &str| {
        user.run_with_stdin(format!("quorate secret set PAY {flags}").trim_end(), "hunter2")
            .exits(0);
    };
    let named = user.file("named.yaml", "{name: sales-a, secrets: [PAY], run: test -n \"$PAY\"}");
    let by_param = "{name: sales-b, params: {which: {type: secret}}, env: {A: '${{ params.which }}'}, \
                    run: test -n \"$A\"}";
    let by_param = user.file("param.yaml", by_param);
    set("--workflow sales-*");
    user.run(&format!("quorate submit {named} --wait")).exits(0);

    set("--workflow hr-*");
    set("");
    user.run("quorate secret ls").exits(0).prints("hr-*");
    user.run(&format!("quorate apply -f {named}")).exits(1).prints_stderr("may not use secret PAY");
    for what in ["sales-a".to_owned(), format!("{by_param} -p which=PAY")] {
        user.run(&format!("quorate submit {what} --wait")).exits(3);
        user.run("quorate ls tasks @last").exits(0).prints("may not use secret PAY");
    }
    set("--all-workflows");
    user.run("quorate submit sales-a --wait").exits(0);
}
