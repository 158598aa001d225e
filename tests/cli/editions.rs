//! The `edition` key: it is optional, 3 changes nothing, and older values are refused.

use std::fs;

use crate::user::{Server, User};

const NOTICE: &str = "tasks:
  - {id: load, run: 'false'}
  - {id: tell, needs: load, trigger_rule: one_failed, run: echo failed}
";

#[test]
fn a_notice_keeps_the_failure_with_and_without_the_key() {
    let user = User::new();
    for head in ["", "edition: 3\n", "accept_warnings: [missing-edition, older-edition]\n"] {
        let file = user.file("notice.yaml", &format!("{head}{NOTICE}"));
        user.run(&format!("quorate run {file}")).exits(3).has_no_remark();
    }
}

#[test]
fn an_older_edition_is_refused_with_the_upgrade_step() {
    for edition in [1, 2] {
        for (in_workflow, in_project) in [(true, false), (false, true)] {
            let user = User::new();
            let key = |is_set| if is_set { format!("edition: {edition}\n") } else { String::new() };
            user.file("quorate.project.yaml", &format!("{}timezone: UTC\n", key(in_project)));
            let file = user.file("notice.yaml", &format!("{}{NOTICE}", key(in_workflow)));
            user.run(&format!("quorate run {file}"))
                .exits(1)
                .prints_stderr(&format!("edition {edition} is no longer supported"))
                .prints_stderr("remove `edition`");
        }
    }
}

#[test]
fn edition_3_of_a_project_is_stored_with_its_workflows() {
    let mut user = User::new();
    let _server = Server::start(&mut user);
    user.file("quorate.project.yaml", "edition: 3\n");
    let file = user.file("notice.yaml", NOTICE);
    user.run(&format!("quorate apply {file}")).exits(0);
    user.run("quorate get workflow/notice -o json").exits(0).prints("\\nedition: 3");
    assert_eq!(fs::read_to_string(file).unwrap(), NOTICE);
}
