//! Backup, restore and recovery.

use std::fs;

use crate::user::{Server, User};

#[test]
fn cluster_is_restored_from_backup_and_recovered_from_local_data() {
    let mut user = User::new();
    let server = Server::start(&mut user);
    user.run("quorate submit examples/hello.quorate.yaml --wait").exits(0);
    let file = user.home.path().join("monday.snapshot").display().to_string();
    let saved = user.run(&format!("quorate snapshot save {file}")).exits(0);
    saved.prints(&format!("{file}\n")).prints_stderr("1 workflow, 0 runs active, 1 finished");
    let found = user.run(&format!("quorate snapshot inspect {file} -o json")).exits(0);
    let found: serde_json::Value = serde_json::from_str(&found.out).unwrap();
    assert_eq!((&found["workflows"], &found["runs_live"]), (&1.into(), &0.into()), "{found}");
    assert!(found["at"].as_str().unwrap().ends_with('Z'), "{found}");
    user.run("quorate submit hello --wait").exits(0);
    drop(server);

    let data = user.home.path().join("data");
    let restore = format!("quorate snapshot restore {file} --data {}", data.display());
    user.run(&restore).exits(1).prints_stderr("choose an empty directory");
    fs::remove_dir_all(&data).unwrap();
    let bytes = fs::read(&file).unwrap();
    let half = user.home.path().join("half");
    fs::write(&half, &bytes[..bytes.len() / 2]).unwrap();
    let half = format!("quorate snapshot inspect {}", half.display());
    user.run(&half).exits(1).prints_stderr("is not a valid backup");
    user.run(&restore).exits(0).prints_stderr("quorate server --data");
    let server = Server::start(&mut user);
    assert_eq!(user.run("quorate ls -q").exits(0).out.lines().count(), 1);
    user.run("quorate ls workflows").exits(0).prints("paused");
    user.run("quorate resume workflow/hello").exits(0);
    user.run("quorate submit hello --wait").exits(0);

    let recover = format!("quorate recover --data {}", data.display());
    user.run(&recover).exits(1).prints_stderr("another process");
    drop(server);
    user.run(&recover).exits(0).prints_stderr("nothing was changed");
    user.run(&format!("{recover} --force-new-cluster")).exits(2).prints_stderr("--yes");
    user.run(&format!("{recover} --force-new-cluster --yes"))
        .exits(0)
        .prints_stderr("created cluster");
    let _server = Server::start(&mut user);
    user.run("quorate ls").exits(0).prints("hello").prints("succeeded");
    user.run("quorate logs @last").exits(0);
    user.run("quorate resume --restored").exits(0).prints("hello");
    user.run("quorate submit hello --wait").exits(0);
}
