//! Backup, restore and recovery.

use std::fs;

use crate::gate::Gate;
use crate::user::{Server, User};

#[test]
fn cluster_is_restored_from_backup_and_recovered_from_local_data() {
    let _gate = Gate::one();
    let mut user = User::new();
    let server = Server::start(&mut user);
    user.types("quorate submit examples/hello.quorate.yaml --wait").exits(0);
    let file = user.home.path().join("monday.snapshot").display().to_string();
    let saved = user.types(&format!("quorate snapshot save {file}")).exits(0);
    saved.prints(&format!("{file}\n")).says("1 workflow, 0 runs active, 1 finished");
    let found = user.types(&format!("quorate snapshot inspect {file} -o json")).exits(0);
    let found: serde_json::Value = serde_json::from_str(&found.out).unwrap();
    assert_eq!((&found["workflows"], &found["runs_live"]), (&1.into(), &0.into()), "{found}");
    assert!(found["at"].as_str().unwrap().ends_with('Z'), "{found}");
    user.types("quorate submit hello --wait").exits(0);
    drop(server);

    let data = user.home.path().join("data");
    let restore = format!("quorate snapshot restore {file} --paused --data {}", data.display());
    user.types(&restore).exits(1).says("choose an empty directory");
    fs::remove_dir_all(&data).unwrap();
    let bytes = fs::read(&file).unwrap();
    let half = user.home.path().join("half");
    fs::write(&half, &bytes[..bytes.len() / 2]).unwrap();
    let half = format!("quorate snapshot inspect {}", half.display());
    user.types(&half).exits(1).says("is not a valid backup");
    user.types(&restore).exits(0).says("quorate server --data");
    let server = Server::start(&mut user);
    assert_eq!(user.types("quorate ls -q").exits(0).out.lines().count(), 1);
    user.types("quorate ls workflows").exits(0).prints("paused");
    user.types("quorate resume workflow/hello").exits(0);
    user.types("quorate submit hello --wait").exits(0);

    let recover = format!("quorate recover --data {}", data.display());
    user.types(&recover).exits(1).says("another process");
    drop(server);
    user.types(&recover).exits(0).says("nothing was changed");
    user.types(&format!("{recover} --force-new-cluster")).exits(2).says("--yes");
    user.types(&format!("{recover} --force-new-cluster --yes")).exits(0).says("created cluster");
    let _server = Server::start(&mut user);
    user.types("quorate ls").exits(0).prints("hello").prints("succeeded");
    user.types("quorate logs @last").exits(0);
    user.types("quorate submit hello --wait").exits(0);
}
