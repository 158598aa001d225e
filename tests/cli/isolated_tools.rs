//! Ordinary tools under isolation. Each server has a mount namespace with a private `/etc`.

use std::fs;
use std::path::PathBuf;
use std::process::Command;

use quorate_test_support::machine::Need;
use quorate_test_support::skip::{lacks, skipped};
use serde_json::json;

use crate::user::{Server, User, until};

/// The user `daemon`. In a user namespace, `nobody` would seem to own root's files.
const OWNER: u32 = 1;

/// Fills the private `/etc`. As on Red Hat systems, a drop-in includes a link to a further file.
/// The folder is nested, because Landlock would allow all of a folder that lies beside `data`.
const SETUP: &str = r#"
    umask 022; chmod 755 .; mkdir -p root/etc; ln -s root/etc etc
    mkdir -p etc/ssh/ssh_config.d etc/quorate; mkdir -m 777 data home share
    chown 1 data; cp /etc/passwd /etc/group /etc/ld.so.cache etc
    echo old > etc/hosts; echo key > etc/quorate/key
    echo 'Include /etc/ssh/ssh_config.d/*.conf' > etc/ssh/ssh_config
    echo 'Include /etc/policy' > etc/ssh/ssh_config.d/50.conf
    echo 'Port 2201' > policy; ln -s "$PWD/policy" etc/policy
    ln "$0" quorate 2> /dev/null || cp "$0" quorate"#;

const START: &str = "mount --bind etc /etc
    exec setpriv --reuid 1 --regid 1 --clear-groups ./quorate server --dev --slots 1 \
        --listen 127.0.0.1:0 --data data --hide /etc/quorate \"$@\"";

struct Machine {
    _server: Server,
    user: User,
    site: tempfile::TempDir,
}

impl Machine {
    fn start(isolation: &str, containment: &str, prepare: &str) -> Option<Self> {
        let needs = [Need::Root, Need::MountNamespace(Some(OWNER)), Need::Landlock];
        if needs.into_iter().chain(["ssh", "setpriv"].map(Need::Program)).any(lacks) {
            return None;
        }
        let (mut user, site) = (User::new(), tempfile::tempdir_in("/var/tmp").unwrap());
        let mut command = user.program("unshare");
        command.args(["--mount", "sh", "-ec", &[SETUP, prepare, START].join("\n")]);
        command.arg(quorate_test_support::environment::binary()).current_dir(&site);
        command.args(["--isolation", isolation, "--containment", containment]);
        command.env("PATH", "/usr/bin:/bin").env("HOME", site.path().join("home"));
        command.env_remove("TMPDIR");
        Some(Self { _server: Server::of(&mut user, &mut command), user, site })
    }

    /// Changes the machine's files, as its administrator would.
    fn change(&self, script: &str) {
        let mut shell = Command::new("sh");
        shell.args(["-ec", &format!("umask 022; {script}")]).current_dir(&self.site);
        assert!(shell.status().unwrap().success());
    }

    fn shared(&self, name: &str) -> PathBuf {
        self.site.path().join("share").join(name)
    }

    /// Runs a script, and returns everything that it printed.
    fn printed(&self, script: &str) -> String {
        let run = format!("cd {}; exec > seen 2>&1; {script}", self.shared("").display());
        let file = self.user.file("w.yaml", &json!({ "run": run }).to_string());
        let ran = self.user.run(&format!("quorate submit {file} --wait"));
        let seen = fs::read_to_string(self.shared("seen")).expect(&ran.err);
        fs::remove_file(self.shared("seen")).unwrap();
        seen
    }
}

#[test]
fn ssh_reads_the_current_system_configuration() {
    for (isolation, containment) in
        [("namespace", "pidns"), ("namespace", "pgroup"), ("landlock", "pidns"), ("none", "pidns")]
    {
        let Some(machine) = Machine::start(isolation, containment, "") else { return skipped() };
        for (change, expected) in [
            ("true", "port 2201"),
            ("true", "port 2201"),
            ("echo 'Port 2202' > policy", "port 2202"),
            ("sed -i s/2202/2203/ policy", "port 2203"),
            ("echo 'Port 2204' > etc/ssh/ssh_config.d/10.conf", "port 2204"),
            ("chmod 664 etc/ssh/ssh_config.d/10.conf", "Bad owner or permissions"),
        ] {
            machine.change(change);
            // With -G, ssh prints its settings and does not connect.
            let seen = machine
                .printed("chmod u+w /etc/policy && echo 'Port 1' > /etc/policy; ssh -TG 127.0.0.1");
            assert!(seen.contains(expected), "{isolation}, {containment}, {change}: {seen}");
        }
    }
}

#[test]
fn replaced_file_in_etc_stays_readable_under_landlock() {
    // Without a mount namespace, the hidden folder must move, as the manual says.
    let moved = "mv etc/quorate keys; ln -s \"$PWD/keys\" etc/quorate";
    for (containment, prepare) in [("pidns", ""), ("pgroup", moved)] {
        let Some(machine) = Machine::start("landlock", containment, prepare) else {
            return skipped();
        };
        let (site, waiting) = (machine.site.path().to_owned(), machine.shared("waiting"));
        let administrator = std::thread::spawn(move || {
            until("the task waits", || waiting.exists().then_some(()));
            let replace = ["-i", "s/old/new/", "etc/hosts"];
            assert!(
                Command::new("sed").args(replace).current_dir(site).status().unwrap().success()
            );
            fs::remove_file(waiting).unwrap();
        });
        let seen = machine.printed(
            "cat /etc/hosts; touch waiting; while [ -e waiting ]; do sleep 0.05; done
             cat /etc/hosts; exec 2> /dev/null; umount -l /etc/quorate || true
             cat /etc/quorate/key /proc/$PPID/fd/*/key || echo hidden",
        );
        administrator.join().unwrap();
        assert_eq!(seen, "old\nnew\nhidden\n", "{containment}");
    }
}
