//! The quota on the project files of a namespace.

use std::fs;
use std::io::Read as _;

use serde_json::Value;

use crate::user::{Ran, Server, User, until};

const SEED: u64 = 1_000_000;

fn new_seed(user: &User) {
    let mut random = fs::File::open("/dev/urandom").unwrap().take(SEED);
    let mut seed = fs::File::create(user.home.path().join("seed.bin")).unwrap();
    std::io::copy(&mut random, &mut seed).unwrap();
}

fn deploy(user: &User, namespace: &str, name: &str, version: usize) -> Ran {
    user.file("job.sh", &format!("echo {namespace} {name} {version}\n").repeat(20 * version));
    let file =
        user.file("w.yaml", &format!("name: {name}\nfiles: [seed.bin, job.sh]\nrun: sh job.sh"));
    user.run(&format!("quorate --namespace {namespace} apply {file}"))
}

fn counted(user: &User, namespace: &str) -> u64 {
    let shown = user.run(&format!("quorate namespace show {namespace} -o json")).exits(0).out;
    serde_json::from_str::<Value>(&shown).unwrap()["project_bytes"].as_u64().unwrap()
}

fn on_disk(user: &User) -> u64 {
    let mut find = user.program("find");
    find.arg(user.home.path()).args(["-path", "*/bundles/*", "-type", "f", "-printf", "%s\\n"]);
    let sizes = String::from_utf8(find.output().unwrap().stdout).unwrap();
    sizes.lines().map(|size| size.parse::<u64>().unwrap()).sum()
}

#[test]
fn unchanged_file_counts_once_in_each_namespace() {
    let mut user = User::new();
    let _server = Server::start(&mut user);
    for name in ["team", "other"] {
        user.run(&format!("quorate namespace create {name} --max-stored-bytes 2800Ki")).exits(0);
    }
    new_seed(&user);
    for version in 1..=8 {
        deploy(&user, "team", &format!("w{}", version % 7), version).exits(0);
    }
    until("the disk shares the bytes too", || {
        (SEED..5 * SEED).contains(&on_disk(&user)).then_some(())
    });

    deploy(&user, "other", "w", 1).exits(0);
    assert!(counted(&user, "other") > SEED);
    new_seed(&user);
    deploy(&user, "other", "w", 2).exits(0);
    new_seed(&user);
    let before = on_disk(&user);
    for version in 3..7 {
        deploy(&user, "other", "w", version).prints_stderr("would exceed its quota");
    }
    assert!(on_disk(&user) < before + SEED, "refused uploads were kept");

    user.run("quorate -y cluster gc --namespace other --old-versions --older-than 0s").exits(0);
    assert!((SEED..2 * SEED).contains(&counted(&user, "other")));
    deploy(&user, "other", "w", 7).exits(0);
    user.run("quorate --namespace team submit w2 --watch").exits(0).prints("team w2 2");
}
