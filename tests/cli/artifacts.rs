//! Listing and downloading artifacts.

use std::fs;
use std::os::unix::fs::symlink;

use crate::user::{Server, User};

/// Two tasks that both produce `same.txt`. `raw` has an escape sequence and invalid UTF-8.
const WORKFLOW: &str = r"name: produce
tasks:
  - id: a
    run: mkdir out; echo a > same.txt; echo 1 > out/1; echo 2 > out/2; printf '\033[1m\377' > raw
    artifacts: [same.txt, 'out/*', raw]
  - {id: b, run: echo b > same.txt, artifacts: [same.txt]}
  - {id: c, needs: [a, b], run: 'true'}
";

fn produce(user: &mut User) -> Server {
    let server = Server::start(user);
    user.run(&format!("quorate submit {} --wait", user.file("produce.yaml", WORKFLOW))).exits(0);
    server
}

#[test]
fn artifacts_are_selected_by_task_path_and_folder() {
    let mut user = User::new();
    let _server = produce(&mut user);
    let listed = |flags: &str| user.run(&format!("quorate artifacts ls {flags}")).exits(0).out;
    assert_eq!(listed("-q"), "same.txt\nout/1\nout/2\nraw\nsame.txt\n");
    assert_eq!(listed("@last --task b -q"), "same.txt\n");
    user.run("quorate artifacts ls --task z").exits(6).prints_stderr("has no task z");

    let to = user.home.path().join("to");
    let get =
        |words: &str| user.run(&format!("quorate artifacts get {words} --to {}", to.display()));
    let read = |path: &str| fs::read(to.join(path)).unwrap();
    get("@last same.txt").exits(2).prints_stderr("tasks a and b both produced same.txt");
    get("@last raw nonesuch").exits(6).prints_stderr("has no artifact nonesuch");
    get("@last --task c").exits(6).prints_stderr("found no artifacts");
    assert!(!to.exists());
    get("@last").exits(0).prints("to/a/out/2\n");
    assert_eq!([read("a/same.txt"), read("b/same.txt")], [b"a\n", b"b\n"]);
    assert_eq!(get("@last out").exits(0).out.lines().count(), 2);
    get("@last same.txt --task b").exits(0);
    assert_eq!([read("out/1"), read("same.txt")], [b"1\n", b"b\n"]);

    let printed = user.command("quorate artifacts get @last raw --stdout").output().unwrap();
    assert_eq!(printed.stdout, b"\x1b[1m\xff");
    user.run("quorate artifacts get @last --stdout").exits(2).prints_stderr("5 match");

    let first = user.run("quorate describe @last -q").exits(0).word();
    user.run("quorate retry @last --from c --wait").exits(0);
    user.run("quorate artifacts ls -o json").exits(0).prints(&first);
    get("@last same.txt --task a --force").exits(0);
    assert_eq!(read("same.txt"), b"a\n");
}

#[test]
fn artifacts_of_loop_items_are_saved_by_item_even_if_reused() {
    let mut user = User::new();
    let _server = Server::start(&mut user);
    let (flag, to) = (user.home.path().join("flag"), user.home.path().join("to"));
    let source = format!(
        "name: each\ntasks:\n  - id: load\n    for_each: [a, b]\n    artifacts: [out]\n    \
         run: echo ${{{{ index }}}} > out; [ ${{{{ index }}}} = 0 -o -e {} ]",
        flag.display()
    );
    user.run(&format!("quorate submit {} --wait", user.file("each.yaml", &source))).exits(3);
    fs::write(flag, "").unwrap();
    user.run("quorate retry @last --wait").exits(0);
    user.run(&format!("quorate artifacts get @last out --to {}", to.display())).exits(0);
    let read = |path: &str| fs::read_to_string(to.join(path)).unwrap();
    assert_eq!([read("load.0/out"), read("load.1/out")], ["0\n", "1\n"]);
    assert_eq!(user.run("quorate artifacts get @last --task load.1 --stdout").exits(0).out, "1\n");
}

#[test]
fn a_download_overwrites_only_when_forced_and_never_follows_a_link() {
    let mut user = User::new();
    let _server = produce(&mut user);
    let [to, elsewhere] = ["to", "elsewhere"].map(|name| user.home.path().join(name));
    for folder in [&to, &elsewhere] {
        fs::create_dir(folder).unwrap();
    }
    let get =
        |words: &str| user.run(&format!("quorate artifacts get {words} --to {}", to.display()));
    fs::write(to.join("same.txt"), "mine").unwrap();
    get("@last --task a").exits(7).prints_stderr("already exists").prints_stderr("--force");
    assert_eq!(fs::read_to_string(to.join("same.txt")).unwrap(), "mine");
    assert_eq!(to.read_dir().unwrap().count(), 1);
    get("@last --task b --force").exits(0);
    assert_eq!(fs::read_to_string(to.join("same.txt")).unwrap(), "b\n");

    symlink(&elsewhere, to.join("out")).unwrap();
    get("@last out --force").exits(7).prints_stderr("through the link");
    assert_eq!(elsewhere.read_dir().unwrap().count(), 0);
}
