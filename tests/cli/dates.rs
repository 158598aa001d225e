//! `ls` with a range of logical dates and a sort order.

use std::process::Stdio;

use super::user::{Running, Server, User};

#[test]
fn runs_are_filtered_and_sorted_by_logical_date() {
    let mut user = User::new();
    let _server = Server::start(&mut user);
    let file = user.file("one.yaml", "name: one\nrun: \"true\"\n");
    // In Paris, 2026-03-29 has 23 hours.
    let dates = ["29T21:59:59Z", "28T22:59:59Z", "29T22:00:00Z", "28T23:00:00Z"];
    let runs = dates.map(|date| {
        user.run(&format!("quorate submit {file} --logical-time 2026-03-{date}")).exits(0).word()
    });
    let list = |tz: &str, flags: &str| -> Vec<usize> {
        let mut command = user.command(&format!("quorate ls -o name {flags}"));
        let ran = Running::of(command.env("TZ", tz).stdin(Stdio::null())).ends().exits(0);
        let index = |line: &str| runs.iter().position(|run| line.ends_with(run)).unwrap();
        ran.out.lines().map(index).collect()
    };
    let day = "--from 2026-03-29 --to 2026-03-29 --sort logical-date";
    assert_eq!(list("Europe/Paris", day), [0, 3]);
    assert_eq!(list("UTC", day), [2, 0]);
    assert_eq!(list("UTC", &format!("{day} --timezone Europe/Paris --ascending")), [3, 0]);
    assert_eq!(list("UTC", "--trigger manual --sort logical-date --ascending -n 3"), [1, 3, 0]);
    assert!(list("UTC", "--trigger schedule").is_empty());
    for (flags, error) in [
        ("--from yesterday", "invalid date \"yesterday\""),
        ("--from 2026-03-02 --to 2026-03-01", "after its end"),
        ("--from 2026-03-02 --timezone Mars", "unknown time zone"),
        ("--timezone UTC", "requires --from or --to"),
        ("--trigger cron", "schedule, backfill"),
        ("workflows --sort duration", "only to a list of runs"),
    ] {
        user.run(&format!("quorate ls {flags}")).exits(2).prints_stderr(error);
    }
}
