//! Runs the runbooks for a restore and for a rotation of the secret key as written.

use std::fs;

use serde_json::json;

use crate::book::{blocks, filled};
use crate::copies::options;
use crate::dates::{DATE, put, start};
use crate::formation::{
    TOKEN, addresses, await_one_cluster, empty_cluster, launch, relaunch, setup, stop_and_wipe,
    write_config, write_private,
};
use crate::harness::cluster::folder;
use crate::harness::{Cluster, Request};
use crate::history_damage::outcome;

const BACKUP: &str = include_str!("../../docs/operate/backup.md");
const SECRETS: &str = include_str!("../../docs/secure/secrets.md");

#[test]
fn restore_works_with_the_shared_configuration_and_is_audited() {
    let (mut cluster, addresses) = (empty_cluster(), addresses());
    let dir = cluster.folder().to_owned();
    write_config(&dir, &addresses, "tokens = false");
    let _output = [0, 1, 2].map(|node| launch(&mut cluster, setup(&dir, node, addresses[node])));
    let (old, _) = await_one_cluster(&cluster, TOKEN);
    put(&cluster, "load", "run: echo row >> FOLDER/rows");
    let run = start(&cluster, "load", DATE);
    assert_eq!(cluster.client.await_end(&run), "succeeded");
    let file = dir.join("backup").display().to_string();
    cluster.run_cli(&format!("quorate snapshot save {file}"));
    assert!(cluster.run_cli("quorate audit").contains("download"));
    cluster.nodes.iter_mut().for_each(stop_and_wipe);

    let home = cluster.nodes[1].setup.home.display().to_string();
    for line in blocks(BACKUP, "## Restore with a shared configuration").concat() {
        let line = filled(&line, &[("FILE", &file), ("EMPTY", &home), ("NAME", "load")]);
        if line == "quorate server --config quorate.toml" {
            cluster.nodes.iter_mut().for_each(relaunch);
            assert_ne!(await_one_cluster(&cluster, TOKEN).0, old);
        } else {
            let (code, text) = outcome(&cluster, &line);
            assert!(code == 0 && line.contains(" restore ") == text.contains("revoked"), "{text}");
        }
    }
    assert_eq!(cluster.client.await_end(&run), "succeeded");
    assert!(cluster.run_cli("quorate audit").contains("restore"));
    assert_eq!(cluster.client.await_end(&start(&cluster, "load", DATE)), "succeeded");
    assert_eq!(fs::read_to_string(dir.join("rows")).unwrap(), "row\nrow\n");

    cluster.nodes.iter_mut().for_each(|node| node.power_off());
    write_private(&dir, "cluster.key", "another key");
    assert!(cluster.nodes[1].try_restart().is_err(), "only the first start may replace the key");
    assert!(cluster.nodes[1].log().contains("differs"));
}

#[test]
fn secret_key_is_rotated_only_when_every_node_has_the_new_one() {
    let keys = folder();
    let files =
        [0, 1, 2].map(|node| write_private(keys.path(), &format!("node{node}"), &"5a".repeat(32)));
    let pattern = keys.path().join("{}").display().to_string();
    let mut cluster = Cluster::start(3, &options(&[("QUORATE_SECRET_KEYS", &pattern)]));
    let set = Request::new("PUT", "/v1/secrets/WORD").json(&json!({"value": "marzipan"}));
    assert!(cluster.client.request(&set).is_ok());
    let lines = blocks(SECRETS, "## Rotate the key").concat();
    let [new_key, check, rotate] = &lines[..] else { panic!("{lines:?}") };
    let rotate = format!("{rotate} --address {}", cluster.nodes[1].address());
    let forced = format!("{rotate} --force");
    let assert_fails = |cluster: &Cluster, line: &str, reason: &str| {
        let (code, text) = outcome(cluster, line);
        assert!(code != 0 && text.contains(reason), "{line}: {text}");
    };

    cluster.run_cli(&filled(new_key, &[("FILE", files[1].to_str().unwrap())]));
    fs::copy(&files[1], &files[2]).unwrap();
    assert_fails(&cluster, check, "lacks new key");
    let lacks = format!("{} does not have key", cluster.nodes[0].address());
    assert_fails(&cluster, &rotate, &lacks);
    assert_fails(&cluster, &forced, &lacks);
    fs::copy(&files[1], &files[0]).unwrap();
    cluster.run_cli(check);
    cluster.run_cli(&rotate);

    let newest = fs::read_to_string(&files[1]).unwrap().lines().next().unwrap().to_owned();
    files.iter().for_each(|file| fs::write(file, &newest).unwrap());
    put(&cluster, "use", "tasks: [{id: a, secrets: [WORD], run: echo $WORD > FOLDER/word}]");
    assert_eq!(cluster.client.await_end(&start(&cluster, "use", DATE)), "succeeded");
    assert_eq!(fs::read_to_string(cluster.folder().join("word")).unwrap(), "marzipan\n");

    fs::write(&files[2], "5a".repeat(32)).unwrap();
    assert_fails(&cluster, check, "do not have the encryption key");
    cluster.nodes[2].power_off();
    assert_fails(&cluster, &rotate, "--force");
    cluster.run_cli(&forced);
}
