//! A private Kerberos realm, whose tickets last 100 seconds.

use std::fs;
use std::path::PathBuf;
use std::process::{Command, Stdio};

use quorate_test_support::environment::tools;
use quorate_test_support::skip::missing;

use super::{assert_contains, await_end, daemon, free_port};
use crate::harness::Rig;
use crate::user::{Running, until};

pub(crate) struct Kdc {
    process: Option<Running>,
    folder: tempfile::TempDir,
}

impl Kdc {
    pub(crate) fn start() -> Option<Self> {
        if !tools().join("kerberos/sbin/krb5kdc").exists() {
            return missing("MIT Kerberos (see .ci/install)");
        }
        let mut kdc = Self { process: None, folder: tempfile::tempdir().unwrap() };
        let (home, address) = (kdc.folder.path().display(), format!("127.0.0.1:{}", free_port()));
        let settings = format!(
            "[libdefaults]\ndefault_realm = TEST.LOCAL\ndns_lookup_kdc = false\nrdns = false\n\
             dns_lookup_realm = false\ndns_canonicalize_hostname = false\nqualify_shortname = \"\"\n\
             udp_preference_limit = 1\nclockskew = 5\n[logging]\nkdc = STDERR\n[realms]\nTEST.LOCAL = {{\n\
             kdc = {address}\nkdc_listen = {address}\nkdc_tcp_listen = {address}\n\
             database_name = {home}/db\nkey_stash_file = {home}/stash\n}}\n"
        );
        fs::write(kdc.path("krb5.conf"), settings).unwrap();
        let run = |command: &mut Command| Running::of(command.stdin(Stdio::null())).ends().exits(0);
        run(kdc.program("kdb5_util").args(["create", "-s", "-P", "master"]));
        for (name, life) in [("etl", "100s"), ("hive/localhost", "1d"), ("HTTP/127.0.0.1", "1d")] {
            let keytab = kdc.path(name.split('/').next().unwrap());
            let add = format!("addprinc -maxlife {life} -randkey {name}");
            run(kdc.program("kadmin.local").args(["-q", &add]));
            run(kdc.program("kadmin.local").args(["-q", &format!("ktadd -k {keytab} {name}")]));
        }
        let log = kdc.folder.path().join("log");
        kdc.process = Some(daemon(kdc.program("krb5kdc").arg("-n"), &log));
        until("the KDC starts", || kdc.log().contains("commencing operation").then_some(()));
        Some(kdc)
    }

    /// A keytab is named after the first part of its principal.
    pub(super) fn path(&self, name: &str) -> String {
        self.folder.path().join(name).display().to_string()
    }

    pub(super) fn programs() -> PathBuf {
        tools().join("kerberos/bin")
    }

    fn program(&self, name: &str) -> Command {
        let mut command = Command::new(tools().join("kerberos/sbin").join(name));
        command.envs(["KRB5_CONFIG", "KRB5_KDC_PROFILE"].map(|it| (it, self.path("krb5.conf"))));
        command
    }

    pub(crate) fn log(&self) -> String {
        fs::read_to_string(self.path("log")).unwrap_or_default()
    }

    /// Sets a connection for the principal `etl`, and the environment `kerberos` for its tasks.
    pub(crate) fn connect(&self, rig: &Rig, name: &str, words: &str) {
        for program in ["kinit", "klist"] {
            rig.program(
                program,
                &format!("exec {} \"$@\"", Self::programs().join(program).display()),
            );
        }
        let (settings, keytab) = (self.path("krb5.conf"), self.path("etl"));
        rig.quorate(&format!("environment set kerberos KRB5_CONFIG={settings}")).exits(0);
        let login = format!("--principal etl@TEST.LOCAL --keytab {keytab}");
        rig.quorate(&format!("connection set {name} {words} {login}")).exits(0).has_no_remark();
    }
}

fn submit(rig: &Rig, script: &str) -> String {
    rig.submit(&format!(
        "environment: kerberos\ntasks: [{{id: job, connections: [dw], run: {script:?}}}]"
    ))
}

#[test]
fn each_attempt_has_its_own_ticket_and_a_bad_keytab_is_named() {
    let (Some(kdc), rig) = (Kdc::start(), Rig::start()) else {
        return quorate_test_support::skip::skipped();
    };
    let _worker = rig.worker("w", &[], &[]);
    kdc.connect(&rig, "dw", "hdfs://lake");
    let caches = [0, 1].map(|_| {
        let run = submit(&rig, "klist; echo \"::output cache=${KRB5CCNAME#FILE:}\"");
        assert_contains(&await_end(&rig, &run, "succeeded"), "Default principal: etl@TEST.LOCAL");
        rig.task(&run, "job")["outputs"]["cache"].as_str().unwrap().to_owned()
    });
    assert!(caches[0] != caches[1] && !fs::exists(&caches[0]).unwrap(), "{caches:?}");
    let run = submit(&rig, "exit 42");
    await_end(&rig, &run, "failed");
    assert_eq!(rig.task(&run, "job")["attempts"][0]["exit_code"], 42);
    let run = submit(&rig, "kill -KILL $$");
    await_end(&rig, &run, "failed");
    assert_eq!(rig.task(&run, "job")["attempts"][0]["signal"], 9);

    fs::copy(kdc.path("hive"), kdc.path("etl")).unwrap();
    let log = await_end(&rig, &submit(&rig, "echo has run"), "failed");
    assert!(
        log.contains("no Kerberos ticket for etl@TEST.LOCAL") && !log.contains("has run"),
        "{log}"
    );
}

#[test]
#[ignore = "long"]
fn ticket_outlasts_its_lifetime() {
    let (Some(kdc), rig) = (Kdc::start(), Rig::start()) else {
        return quorate_test_support::skip::skipped();
    };
    let _worker = rig.worker("w", &[], &[]);
    kdc.connect(&rig, "dw", "hdfs://lake");
    let script =
        "cp \"${KRB5CCNAME#FILE:}\" first; sleep 106; klist -s; klist -s first || echo expired";
    assert_contains(&await_end(&rig, &submit(&rig, script), "succeeded"), "expired");
}
