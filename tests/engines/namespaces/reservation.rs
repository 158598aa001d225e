//! Workers that a credential reserves for a namespace.

use std::fs::{self, Permissions};
use std::os::unix::fs::PermissionsExt as _;

use serde_json::{Value, json};

use super::machine::teams;

#[test]
fn reserved_worker_runs_only_its_namespace() {
    let rig = teams();
    assert_ne!(rig.quorate("worker credential create c --namespace missing").code, Some(0));
    let value = rig.quorate("worker credential create c --namespace a").exits(0).out;
    let file = rig.user.file("credential", &value);
    fs::set_permissions(&file, Permissions::from_mode(0o600)).unwrap();
    let _reserved = rig.worker("own", &["--credential", &file, "--trust-namespace", "a"], &[]);
    let waiting = rig.submit("tasks: [{id: t, run: pwd}]");
    assert!(rig.script("a", "pwd").contains("/own/"));
    for list in ["worker credential ls", "ls workers"] {
        let shown: Value = rig.quorate(&format!("{list} -o json")).exits(0).out.parse().unwrap();
        assert_eq!(shown["items"][0]["namespaces"], json!(["a"]), "{shown}");
    }
    let _shared = rig.worker("common", &[], &[]);
    rig.finished(&waiting);
    assert!(rig.logs(&waiting, "t").contains("/common/"));
}
