//! `ssh` tasks on a real OpenSSH server. The test owns the port, and starts `sshd -i` for each
//! connection.

use std::fs;
use std::net::{SocketAddr, TcpListener, TcpStream};
use std::os::fd::OwnedFd;
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::thread;

use quorate_test_support::machine::which;
use quorate_test_support::skip::{missing, skipped};

use crate::harness::{Ledger, Rig, Worker};

/// A multi-line secret with characters that are special to a shell.
const TOKEN: &str = "first-line 'a' \"$b\" `c`\n}\\n";

struct Host {
    worker: Worker,
    server: Sshd,
    rig: Rig,
}

/// The server. Its key pairs `host` and `user` are in the rig's shared directory.
pub(crate) struct Sshd {
    pub(crate) address: SocketAddr,
    is_closed: Arc<AtomicBool>,
}

/// Creates a key pair, and returns the private and the public key.
fn key_pair(path: &Path) -> (String, String) {
    let made =
        Command::new("ssh-keygen").args(["-q", "-t", "ed25519", "-N", "", "-f"]).arg(path).status();
    assert!(made.unwrap().success());
    let read = |path: &Path| fs::read_to_string(path).unwrap().trim().to_owned();
    (read(path), read(&path.with_extension("pub")))
}

/// Starts a server for each connection, except while the file `down` exists.
fn serve(listener: &TcpListener, sshd: &Path, folder: &Path, is_closed: &AtomicBool) {
    for socket in listener.incoming().flatten().take_while(|_| !is_closed.load(Ordering::SeqCst)) {
        if folder.join("down").exists() {
            continue;
        }
        let (input, output) = (OwnedFd::from(socket.try_clone().unwrap()), OwnedFd::from(socket));
        let mut command = Command::new(sshd);
        command.args(["-i", "-e", "-f"]).arg(folder.join("sshd_config")).stderr(Stdio::null());
        let mut child = command.stdin(input).stdout(output).spawn().unwrap();
        thread::spawn(move || child.wait());
    }
}

impl Sshd {
    pub(crate) fn start(rig: &Rig) -> Option<Self> {
        let find = |name| which(name).or_else(|| missing(name));
        let (sshd, ssh) = (find("sshd")?, find("ssh")?);
        // A server that runs as root needs this empty directory, which its service would create.
        let _ = fs::create_dir("/run/sshd");
        let (shared, listener) = (rig.shared(), TcpListener::bind("127.0.0.1:0").unwrap());
        let (address, folder) = (listener.local_addr().unwrap(), shared.display());
        key_pair(&shared.join("user"));
        let (_, public) = key_pair(&shared.join("host"));
        fs::write(shared.join("known"), format!("[127.0.0.1]:{} {public}", address.port()))
            .unwrap();
        let settings = format!(
            "HostKey {folder}/host\nAuthorizedKeysFile {folder}/user.pub\nStrictModes no\n\
             UsePAM no\nPasswordAuthentication no\nPermitUserRC no\n\
             SetEnv HOME={folder} XDG_STATE_HOME={folder}/state\n"
        );
        fs::write(shared.join("sshd_config"), settings).unwrap();
        // The wrapper records its arguments, and keeps a reply from the worker while `hold` exists.
        let wrapper = format!(
            "echo \"$*\" >> {folder}/calls\n{} \"$@\"\ncode=$?\n\
             while [ -e {folder}/hold ]; do touch {folder}/held; sleep 0.1; done\nexit $code",
            ssh.display()
        );
        rig.program("ssh", &wrapper);
        let is_closed = Arc::new(AtomicBool::new(false));
        let flag = Arc::clone(&is_closed);
        thread::spawn(move || serve(&listener, &sshd, &shared, &flag));
        Some(Self { address, is_closed })
    }
}

impl Host {
    fn start() -> Option<Self> {
        // A loaded machine must not lose the lease, since that ends the script.
        Self::with_lease("20s")
    }

    fn with_lease(lease: &str) -> Option<Self> {
        let rig = Rig::with_lease(lease);
        let server = Sshd::start(&rig)?;
        rig.secret("SSH_KEY", fs::read_to_string(rig.shared().join("user")).unwrap().trim());
        Some(Self { worker: rig.worker("w", &["--kinds", "ssh"], &[]), server, rig })
    }

    fn file(&self, name: &str) -> PathBuf {
        self.rig.shared().join(name)
    }

    /// Returns a workflow with one task. No key or setting of the user who runs the test applies.
    fn workflow(&self, task: &str, script: &str) -> String {
        let known = fs::read_to_string(self.file("known")).unwrap();
        format!(
            "defaults: {{on_lost: retry}}\n\
             tasks:\n- id: job\n  {task}\n  ssh:\n    host: 127.0.0.1\n    port: {}\n    \
             key: ${{{{ secrets.SSH_KEY }}}}\n    known_hosts: '{known}'\n    config: none\n    \
             options: {{IdentityFile: /dev/null}}\n    disconnect_timeout: 10m\n    \
             run: |\n      {script}\n\
             outputs: {{sum: '${{{{ tasks.job.outputs.a }}}}+${{{{ tasks.job.outputs.b }}}}'}}",
            self.server.address.port()
        )
    }

    /// Returns a workflow whose script sets two outputs, and writes a ledger from a child process.
    fn job(&self, ledger: &Ledger, then: &str) -> String {
        let script = format!(
            "trap 'echo stopping; exit 0' TERM; echo ::output a=1; echo b=2 > $QUORATE_OUTPUT; \
             sh -c '{}' & wait; {then}",
            ledger.script()
        );
        self.workflow("", &script)
    }

    fn start_job(&self, workflow: &str, ledger: &Ledger) -> String {
        let run = self.rig.submit(workflow);
        self.rig.until("the job runs", || (ledger.count("beat") > 0).then_some(()));
        run
    }

    fn finish_job(&self, run: &str, ledger: &Ledger, starts: usize) {
        self.rig.until("the last job runs", || (ledger.starts() >= starts).then_some(()));
        ledger.release();
        let finished = self.rig.finished(run);
        assert_eq!(finished["outputs"]["sum"], "1+2", "{finished}\n{}", self.rig.logs(run, "job"));
        assert_eq!((ledger.starts(), ledger.count("end")), (starts, 1), "{}", ledger.text());
        ledger.assert_no_overlap();
    }

    /// Kills the worker while it waits for a held reply, and starts it again.
    fn restart_when_held(&mut self) {
        self.rig.until("a reply is held", || self.file("held").exists().then_some(()));
        self.worker.kill();
        fs::remove_file(self.file("hold")).unwrap();
        self.worker.restart();
    }

    /// Kills and restarts the worker, and waits until a new connection follows the script.
    fn restart_and_adopt(&mut self) {
        let jobs = self.file("state/quorate/ssh");
        let followers = || {
            let files =
                fs::read_dir(&jobs).unwrap().flatten().map(|job| job.path().join("follower"));
            files.filter_map(|file| fs::read_to_string(file).ok()).collect::<Vec<_>>()
        };
        let before = followers();
        self.worker.restart();
        self.rig.until("the script is adopted", || {
            followers().into_iter().find(|it| !before.contains(it))
        });
    }

    /// Runs a workflow that must fail, and returns everything that is said about it.
    fn failure(&self, workflow: &str) -> String {
        let run = self.rig.submit(workflow);
        assert_eq!(self.rig.finished(&run)["state"], "failed", "{workflow}");
        self.rig.why(&run) + &self.rig.logs(&run, "job")
    }
}

impl Drop for Sshd {
    fn drop(&mut self) {
        self.is_closed.store(true, Ordering::SeqCst);
        // This wakes the thread that accepts connections.
        let _ = TcpStream::connect(self.address);
    }
}

#[test]
fn script_gets_env_and_secrets_and_leaves_no_process() {
    let Some(host) = Host::start() else { return skipped() };
    let (rig, ledger) = (&host.rig, host.rig.ledger("ledger"));
    rig.secret("TOKEN", TOKEN);
    let script = format!(
        "printf %s \"$TOKEN|$dir\" > seen; echo \"::output a=$QUORATE_TASK\"; echo note >&2; \
         echo b=2 >> $QUORATE_OUTPUT; sh -c '{}' & until [ -s ledger ]; do sleep 0.1; done",
        ledger.script()
    );
    let keys = "secrets: [TOKEN]\n  env: {dir: mine}\n  allow_background: true";
    let run = rig.submit(&host.workflow(keys, &format!("cd; {script}")));
    let (finished, log) = (rig.finished(&run), rig.logs(&run, "job"));
    assert_eq!(finished["outputs"]["sum"], "job+2", "{}\n{log}", rig.why(&run));
    assert_eq!(fs::read_to_string(host.file("seen")).unwrap(), format!("{TOKEN}|mine"));
    assert!(log.contains("note") && !log.contains("may lack"), "{log}");
    ledger.assert_silent();
    rig.assert_no_route_shows(&run, "first-line");
    let calls = fs::read_to_string(host.file("calls")).unwrap();
    assert!(!calls.contains("first-line") && !calls.contains("PRIVATE KEY"), "{calls}");
}

#[test]
fn failures_name_their_cause() {
    let Some(host) = Host::start() else { return skipped() };
    let said = host.failure(&host.workflow("", "echo last words; exit 255"));
    assert!(said.contains("last words") && said.contains("code 255"), "{said}");

    let workflow = host.workflow("", &format!("touch {}", host.file("ran").display()));
    let (private, public) = key_pair(&host.file("stranger"));
    let right = fs::read_to_string(host.file("host.pub")).unwrap();
    let said = host.failure(&workflow.replace(right.trim(), &public));
    assert!(said.contains("Host key verification failed"), "{said}");
    for (key, cause) in [(private.as_str(), "Permission denied"), ("no key", "a private key")] {
        host.rig.secret("SSH_KEY", key);
        let said = host.failure(&workflow);
        assert!(said.contains(cause), "{said}");
    }
    assert!(!host.file("ran").exists());
}

#[test]
fn script_ends_with_a_cancel_and_survives_restarts_of_its_worker() {
    let Some(mut host) = Host::start() else { return skipped() };
    let ledger = host.rig.ledger("cancelled");
    let run = host.start_job(&host.job(&ledger, ""), &ledger);
    host.rig.quorate(&format!("cancel {run}")).exits(0);
    assert_eq!(host.rig.finished(&run)["state"], "cancelled");
    ledger.assert_silent();
    assert_eq!(host.rig.task(&run, "job")["state"], "cancelled", "exit code 0 is no success");

    let ledger = host.rig.ledger("restarted");
    let run = host.start_job(&host.job(&ledger, "echo last words; echo last error >&2"), &ledger);
    for _ in 0..2 {
        host.restart_and_adopt();
    }
    host.finish_job(&run, &ledger, 1);
    let log = host.rig.logs(&run, "job");
    assert_eq!(["last words", "last error"].map(|it| log.matches(it).count()), [1, 1], "{log}");

    let ledger = host.rig.ledger("adopted");
    let run = host.start_job(&host.job(&ledger, ""), &ledger);
    host.restart_and_adopt();
    host.rig.quorate(&format!("cancel {run}")).exits(0);
    assert_eq!(host.rig.finished(&run)["state"], "cancelled");
    ledger.assert_silent();
}

#[test]
fn host_keeps_a_script_for_its_grace_and_no_longer() {
    let Some(mut host) = Host::with_lease("5s") else { return skipped() };
    let jobs = ["0s", "15s", "10m"].map(|grace| {
        let ledger = host.rig.ledger(grace);
        let stopped = host.file(&format!("stopped-{grace}"));
        let workflow = host
            .job(&ledger, "")
            .replace("  ssh:", &format!("  disconnect_grace: {grace}\n  ssh:"))
            .replace("echo stopping", &format!("touch {}", stopped.display()));
        (workflow, ledger, stopped)
    });
    host.worker.kill();
    host.worker = host.rig.worker("wide", &["--kinds", "ssh", "--slots", "3"], &[]);
    let runs = jobs.each_ref().map(|(workflow, ledger, _)| host.start_job(workflow, ledger));
    host.worker.signal("STOP");
    for (position, (_, ledger, stopped)) in jobs[..2].iter().enumerate() {
        host.rig.until("the host stops the script", || stopped.exists().then_some(()));
        assert!(!jobs[position + 1].2.exists(), "a longer grace has ended too");
        ledger.assert_silent();
    }
    host.worker = host.rig.worker("other", &["--kinds", "ssh", "--slots", "3"], &[]);
    for (position, starts) in [2, 2, 1].into_iter().enumerate() {
        host.finish_job(&runs[position], &jobs[position].1, starts);
    }
}

#[test]
fn job_that_was_submitted_but_not_recorded_starts_once() {
    let Some(mut host) = Host::start() else { return skipped() };
    let ledger = host.rig.ledger("ledger");
    fs::write(host.file("hold"), "").unwrap();
    let run = host.rig.submit(&host.job(&ledger, ""));
    host.restart_when_held();
    host.finish_job(&run, &ledger, 1);
}

#[test]
fn stored_exit_status_is_used_instead_of_a_second_start() {
    let Some(mut host) = Host::start() else { return skipped() };
    let ledger = host.rig.ledger("ledger");
    let hold = format!("touch {}", host.file("hold").display());
    let run = host.start_job(&host.job(&ledger, &hold), &ledger);
    ledger.release();
    host.restart_when_held();
    host.finish_job(&run, &ledger, 1);
}

#[test]
fn other_worker_confirms_the_end_before_it_cancels_or_starts_again() {
    let Some(mut host) = Host::with_lease("8s") else { return skipped() };
    for is_cancelled in [false, true] {
        let ledger = host.rig.ledger(&format!("ledger-{is_cancelled}"));
        // The script outlives its connection by the grace period.
        let script = "trap '' TERM; echo ::output a=1; echo b=2 > $QUORATE_OUTPUT; ".to_owned();
        let run = host.start_job(&host.workflow("", &(script + &ledger.script())), &ledger);
        fs::write(host.file("down"), "").unwrap();
        host.worker.kill();
        if is_cancelled {
            host.rig.quorate(&format!("cancel {run}")).exits(0);
        }
        host.worker = host.rig.worker(&format!("other-{is_cancelled}"), &["--kinds", "ssh"], &[]);
        host.rig.await_why(&run, "ssh to 127.0.0.1 failed");
        assert_eq!(host.rig.task(&run, "job")["state"], "running");
        // Until the host begins to stop the script, the other worker would adopt it.
        host.rig.until("the host stops the script", || {
            let mut jobs = fs::read_dir(host.file("state/quorate/ssh")).ok()?.flatten();
            jobs.find(|job| job.path().join("stopped").exists())
        });
        fs::remove_file(host.file("down")).unwrap();
        if is_cancelled {
            assert_eq!(host.rig.finished(&run)["state"], "cancelled");
            ledger.assert_silent();
            assert_eq!(ledger.starts(), 1);
        } else {
            host.finish_job(&run, &ledger, 2);
        }
    }
}

#[test]
fn script_ends_when_the_heartbeats_stop() {
    let Some(host) = Host::with_lease("5m") else { return skipped() };
    let ledger = host.rig.ledger("ledger");
    let stopped = host.file("stopped");
    let script = format!("trap 'touch {}; exit' TERM; {}", stopped.display(), ledger.script());
    host.start_job(&host.workflow("", &script).replace("timeout: 10m", "timeout: 5s"), &ledger);
    host.worker.signal("STOP");
    host.rig.until("the host stops the script", || stopped.exists().then_some(()));
    ledger.assert_silent();
}

#[test]
fn named_connection_supplies_the_host_and_the_key() {
    let Some(host) = Host::start() else { return skipped() };
    let (rig, known) = (&host.rig, fs::read_to_string(host.file("known")).unwrap());
    let set = |key: &str| {
        let mut command = rig.user.command(&format!(
            "quorate connection set edge ssh://{} --password-stdin --option config=none \
             --option IdentityFile=/dev/null --option",
            host.server.address
        ));
        command.arg(format!("known_hosts={known}")).stdin(fs::File::open(host.file(key)).unwrap());
        assert!(command.output().unwrap().status.success());
    };
    set("host");
    rig.user.run("quorate connection test edge").exits(1).prints_stderr("Permission denied");
    set("user");
    rig.quorate("connection test edge").prints_stderr("passed the test on worker w");
    rig.user
        .run_with_stdin("quorate connection set db mysql://db/x --password-stdin", TOKEN)
        .exits(0);
    let run = rig.submit(
        r#"tasks: [{id: a, connections: db,
            ssh: {connection: edge, run: 'printf %s "$DB_PASSWORD" > ~/got'}}]"#,
    );
    assert_eq!(rig.finished(&run)["state"], "succeeded");
    assert_eq!(fs::read_to_string(host.file("got")).unwrap(), TOKEN);
}
