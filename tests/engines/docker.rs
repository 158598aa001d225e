//! `docker` tasks on real Podman, with a store of the test's own and an image made of BusyBox.

use std::fs;
use std::os::unix::fs::symlink;
use std::path::PathBuf;
use std::process::Command;

use quorate_test_support::machine::which;
use quorate_test_support::skip::{missing, skipped};
use tempfile::TempDir;

use crate::harness::{Ledger, Rig, Worker};

/// The settings of every container. The test creates no network.
const BOX: &str = "image: localhost/box, pull: never, network: none";

/// A multi-line secret with characters that are special to a shell or an env file.
const KEY: &str = "first-line 'a' \"$b\"\n#second-line\\n";

/// A Podman store that has the image. Dropping it removes its containers.
pub(crate) struct Store {
    /// The wrapper through which the worker and the test run Podman.
    pub(crate) program: PathBuf,
    /// Podman limits the length of its run directory, so the store is not in the user's home.
    root: TempDir,
}

impl Store {
    pub(crate) fn create(rig: &Rig) -> Option<Self> {
        let find = |name| which(name).or_else(|| missing(name));
        let (podman, busybox) = (find("podman")?, find("busybox")?);
        let store = tempfile::tempdir_in("/tmp").unwrap();
        let root = store.path().display();
        // crun refuses hybrid cgroups, and Podman's default limits may exceed the machine's.
        let settings = format!(
            "[containers]\ndefault_ulimits = ['nofile=1024:1024', 'nproc=1024:1024']\n\
             [engine]\nruntime = 'runc'\ncgroup_manager = 'cgroupfs'\nevents_logger = 'file'\n\
             tmp_dir = '{root}/tmp'\nlock_type = 'file'\n\
             [network]\nnetwork_config_dir = '{root}/networks'\n"
        );
        fs::write(store.path().join("containers.conf"), settings).unwrap();
        let storage =
            format!("[storage]\ndriver = 'vfs'\ngraphroot = '{root}/g'\nrunroot = '{root}/r'");
        fs::write(store.path().join("storage.conf"), storage).unwrap();
        let wrapper = format!(
            "[ -d {root}/image ] || exit 125\n\
             {{ echo \"$*\"; env -u QUORATE_VALUE_0 -u QUORATE_VALUE_1; }} >> {root}/calls\n\
             [ ! -e {root}/down ] || {{ echo 'the engine is down' >&2; exit 125; }}\n\
             unset CONTAINER_HOST CONTAINER_CONNECTION\n\
             export CONTAINERS_CONF={root}/containers.conf\n\
             export CONTAINERS_STORAGE_CONF={root}/storage.conf\n\
             [ \"$1\" = create ] && [ -e {root}/hold ] || exec {podman} \"$@\"\n\
             {podman} \"$@\" && touch {root}/held\n\
             while [ -e {root}/hold ]; do sleep 0.1; done",
            podman = podman.display()
        );
        let program = rig.program("engine", &wrapper);
        let import = format!(
            "mkdir -p {root}/image/bin && cd {root}/image && cp {busybox} bin/busybox && \
             for name in sh cat echo env id mkdir seq sleep; do ln -s busybox bin/$name; done && \
             tar -c . | {engine} import -q - localhost/box && \
             {engine} run --rm --network none localhost/box echo",
            busybox = busybox.display(),
            engine = program.display()
        );
        let probe = Command::new("sh").args(["-c", &import]).output().unwrap();
        if !probe.status.success() {
            let error = String::from_utf8_lossy(&probe.stderr);
            return missing(&format!("a Podman that can run a static BusyBox ({error})"));
        }
        Some(Self { program, root: store })
    }
}

impl Drop for Store {
    fn drop(&mut self) {
        drop(["down", "hold"].map(|flag| fs::remove_file(self.root.path().join(flag))));
        drop(Command::new(&self.program).args(["rm", "--all", "--force", "--time", "0"]).output());
    }
}

struct Podman {
    worker: Worker,
    store: Store,
    rig: Rig,
}

impl Podman {
    /// Starts with a lease that a loaded machine does not lose, since that removes containers.
    fn start() -> Option<Self> {
        Self::with_lease("20s")
    }

    fn with_lease(lease: &str) -> Option<Self> {
        let rig = Rig::with_lease(lease);
        let store = Store::create(&rig)?;
        let home = rig.user.home.path();
        symlink(home.join("w"), home.join("link")).unwrap();
        let mounts = [rig.shared(), home.join("link")].map(|path| path.display().to_string());
        let mut flags = vec!["--kinds", "docker", "--container-cli", "engine"];
        flags.extend(mounts.iter().flat_map(|path| ["--container-mount", path]));
        Some(Self { worker: rig.worker("w", &flags, &[]), store, rig })
    }

    fn file(&self, name: &str) -> PathBuf {
        self.store.root.path().join(name)
    }

    fn podman(&self, arguments: &str) -> String {
        let ran = Command::new(&self.store.program).args(arguments.split(' ')).output().unwrap();
        String::from_utf8(ran.stdout).unwrap()
    }

    /// Submits a job that prints an output, writes a ledger until its release, and leaves a file.
    fn submit_job(&self, name: &str) -> (String, Ledger) {
        self.submit_job_with("", name)
    }

    /// The same, with more top-level keys.
    fn submit_job_with(&self, keys: &str, name: &str) -> (String, Ledger) {
        let (ledger, shared) = (self.rig.ledger(name), self.rig.shared());
        let script = Ledger::script_at(&format!("/shared/{name}"));
        let run = self.rig.submit(&format!(
            "{keys}tasks:\n- id: job\n  on_lost: retry\n  artifacts: [early]\n  \
             docker: {{{BOX}, mounts: ['{}:/shared'], \
             run: 'trap \"echo stopping; exit 0\" TERM; echo ::output a=1; echo kept > early; \
             echo b=2 > $QUORATE_OUTPUT; {script}'}}\n\
             outputs: {{sum: '${{{{ tasks.job.outputs.a }}}}+${{{{ tasks.job.outputs.b }}}}'}}",
            shared.display()
        ));
        (run, ledger)
    }

    /// Starts such a job, and waits until it runs.
    fn start_job(&self, name: &str) -> (String, Ledger) {
        let (run, ledger) = self.submit_job(name);
        self.rig.until("the job runs", || (ledger.count("beat") > 0).then_some(()));
        (run, ledger)
    }

    /// Lets the job finish, and checks its outputs and its ledger.
    fn finish_job(&self, run: &str, ledger: &Ledger, starts: usize) {
        ledger.release();
        let finished = self.rig.finished(run);
        assert_eq!(finished["outputs"]["sum"], "1+2", "{finished}\n{}", self.rig.logs(run, "job"));
        assert_eq!((ledger.starts(), ledger.count("end")), (starts, 1), "{}", ledger.text());
        ledger.assert_no_overlap();
        self.await_removal();
    }

    fn await_removal(&self) {
        self.rig.until("no container is left", || self.podman("ps -aq").is_empty().then_some(()));
    }

    /// Runs a task that must fail, and returns everything that is said about it.
    fn failure(&self, task: &str) -> String {
        let accepted = "accept_warnings: secret-in-argument";
        let run = self.rig.submit(&format!("{accepted}\ntasks: [{{id: job, {task}}}]"));
        assert_eq!(self.rig.finished(&run)["state"], "failed", "{task}");
        self.rig.why(&run) + &self.rig.logs(&run, "job")
    }
}

#[test]
fn container_starts_in_the_folder_of_a_workflow_with_shared_files() {
    let Some(podman) = Podman::start() else { return skipped() };
    let rig = &podman.rig;
    fs::create_dir(rig.user.home.path().join("flows")).unwrap();
    rig.user.file("quorate.project.yaml", "");
    rig.user.file("word", "shared");
    let text = format!(
        "files: [../word]\ntasks:\n- id: job\n  artifacts: [out]\n  \
         docker: {{{BOX}, run: 'cat ../word $QUORATE_PROJECT_DIR/../word > out'}}"
    );
    let file = rig.user.file("flows/w.yaml", &text);
    let run = rig.quorate(&format!("submit {file}")).exits(0).word();
    assert_eq!(rig.finished(&run)["state"], "succeeded", "{}", rig.logs(&run, "job"));
    rig.quorate(&format!("artifacts get {run} out --stdout")).exits(0).prints("sharedshared");
}

#[test]
fn container_gets_files_inputs_and_secrets_and_returns_outputs() {
    let Some(podman) = Podman::start() else { return skipped() };
    let rig = &podman.rig;
    rig.secret("TOKEN", "correct horse");
    rig.secret("KEY", KEY);
    rig.user.file("project.txt", "project");
    let run = rig.submit(&format!(
        r#"
files: [project.txt]
tasks:
  - {{id: before, run: echo input > input.txt, artifacts: [input.txt]}}
  - id: job
    needs: before
    inputs: [before]
    artifacts: [out/all.txt]
    secrets: [TOKEN, KEY]
    env: {{CONTAINER_HOST: "meant-for\ntask", DOCKER_HOST: ' "meant-for task" '}}
    docker:
      image: localhost/box
      pull: never
      network: none
      user: "1234"
      mounts: ["{shared}:/shared:ro"]
      run: |
        mkdir out
        files=$(cat project.txt input.txt)
        echo "$(id -u)|$files|$CONTAINER_HOST|$DOCKER_HOST|$TOKEN|$KEY" > out/all.txt
        echo "token $TOKEN" >&2
        if (echo > /shared/new) 2> /dev/null; then exit 1; fi
        echo "::output a=$QUORATE_TASK"
        echo b=2 >> "$QUORATE_OUTPUT"
  - {{id: after, needs: job, inputs: [job], run: "cp out/all.txt {shared}/all.txt"}}
  - {{id: last, capture: stdout, docker: {{{BOX}, entrypoint: [echo, x], command: [y z]}}}}
  - {{id: lines, docker: {{{BOX}, run: "seq 20000; sleep 2; seq 20001 40000"}}}}
outputs:
  all: ${{{{ tasks.job.outputs.a }}}} ${{{{ tasks.job.outputs.b }}}}
    ${{{{ tasks.last.outputs.stdout }}}}
"#,
        shared = rig.shared().display()
    ));
    let (finished, log) = (rig.finished(&run), rig.logs(&run, "job"));
    assert_eq!(finished["outputs"]["all"], "job 2 x y z", "{}\n{log}", rig.why(&run));
    let expected =
        format!("1234|projectinput|meant-for\ntask| \"meant-for task\" |correct horse|{KEY}\n");
    assert_eq!(fs::read_to_string(rig.shared().join("all.txt")).unwrap(), expected);
    assert_eq!(log.matches("token ***").count(), 1, "{log}");
    rig.assert_no_route_shows(&run, "correct horse");
    let lines: Vec<u32> = rig.logs(&run, "lines").lines().flat_map(str::parse).collect();
    assert!(lines.iter().copied().eq(1..=40_000), "the log has {} lines", lines.len());
    let calls = fs::read_to_string(podman.file("calls")).unwrap();
    for private in ["correct horse", "first-line", "meant-for"] {
        assert!(!calls.contains(private), "{private} reached Podman's arguments or settings");
    }
    podman.await_removal();
}

#[test]
fn failures_and_refusals_name_their_cause() {
    let Some(podman) = Podman::start() else { return skipped() };
    podman.rig.secret("TOKEN", "correct horse");
    let home = podman.rig.user.home.path().display();
    let said = podman.failure(&format!("docker: {{{BOX}, run: 'echo last words; exit 3'}}"));
    assert!(said.contains("last words") && said.contains("code 3"), "{said}");
    for (settings, cause) in [
        (format!("{BOX}, command: [absent]"), "executable file not found"),
        ("image: localhost/absent, pull: never".to_owned(), "is not on this worker"),
        (format!("{BOX}, mounts: ['{home}/bin:/a']"), "--container-mount"),
        (format!("{BOX}, mounts: ['{home}/link:/a']"), "hides this path"),
        (format!("{BOX}, privileged: true"), "--container-privileged"),
        ("image: localhost/box, network: host".to_owned(), "--container-privileged"),
        (format!("{BOX}, command: [echo, '${{{{ secrets.TOKEN }}}}']"), "pass it through `env`"),
    ] {
        let said = podman.failure(&format!("docker: {{{settings}}}"));
        assert!(said.contains(cause), "{settings}: {said}");
    }
    podman.await_removal();
}

#[test]
fn killed_worker_adopts_its_container_and_cancel_stops_one() {
    let Some(mut podman) = Podman::start() else { return skipped() };
    let (run, ledger) = podman.start_job("adopted");
    podman.worker.restart();
    podman.rig.until("the job is found", || {
        podman.rig.logs(&run, "job").contains("found job").then_some(())
    });
    podman.finish_job(&run, &ledger, 1);

    let (run, ledger) = podman.start_job("cancelled");
    podman.rig.quorate(&format!("cancel {run}")).exits(0);
    assert_eq!(podman.rig.finished(&run)["state"], "cancelled");
    ledger.assert_silent();
    assert_eq!(podman.rig.task(&run, "job")["state"], "cancelled", "exit code 0 is no success");
    assert!(podman.rig.logs(&run, "job").contains("stopping"), "SIGTERM comes before the kill");
    assert_eq!(podman.podman("ps -aq"), "");
}

#[test]
fn container_that_was_created_but_not_recorded_starts_once() {
    let Some(mut podman) = Podman::start() else { return skipped() };
    fs::write(podman.file("hold"), "").unwrap();
    let (run, ledger) = podman.submit_job("ledger");
    podman.rig.until("the container exists", || podman.file("held").exists().then_some(()));
    podman.worker.kill();
    fs::remove_file(podman.file("hold")).unwrap();
    assert_eq!(ledger.starts(), 0);
    podman.worker.restart();
    podman.finish_job(&run, &ledger, 1);
    assert_eq!(
        fs::read_to_string(podman.file("calls")).unwrap().matches("create --name").count(),
        1
    );
}

#[test]
fn task_of_a_dead_worker_starts_nowhere_else_and_its_cancel_waits() {
    let Some(mut podman) = Podman::with_lease("8s") else { return skipped() };
    for is_cancelled in [false, true] {
        let (run, ledger) = podman.start_job(&format!("ledger-{is_cancelled}"));
        podman.worker.kill();
        let other = podman.rig.worker("other", &["--container-cli", "engine"], &[]);
        podman.rig.await_why(&run, "worker forget");
        drop(other);
        if is_cancelled {
            podman.rig.quorate(&format!("cancel {run}")).exits(0);
        }
        assert_eq!(podman.rig.task(&run, "job")["state"], "running");
        podman.worker.restart();
        if is_cancelled {
            assert_eq!(podman.rig.finished(&run)["state"], "cancelled");
            ledger.assert_silent();
            assert_eq!(ledger.starts(), 1);
        } else {
            podman.finish_job(&run, &ledger, 1);
        }
    }
}

#[test]
fn worker_that_loses_its_lease_removes_its_container() {
    let Some(podman) = Podman::with_lease("8s") else { return skipped() };
    let (run, ledger) = podman.start_job("ledger");
    podman.worker.signal("STOP");
    podman.rig.await_why(&run, "worker forget");
    podman.worker.signal("CONT");
    podman.rig.until("the task runs again", || (ledger.starts() == 2).then_some(()));
    podman.finish_job(&run, &ledger, 2);
}

#[test]
fn container_outlives_the_lease_within_its_grace() {
    let Some(podman) = Podman::with_lease("8s") else { return skipped() };
    let (run, ledger) = podman.submit_job_with("defaults: {disconnect_grace: 10m}\n", "ledger");
    podman.rig.until("the job runs", || (ledger.count("beat") > 0).then_some(()));
    podman.worker.signal("STOP");
    podman.rig.await_why(&run, "worker forget");
    podman.worker.signal("CONT");
    podman.rig.until("the job is taken over", || {
        (podman.rig.task(&run, "job")["attempts_begun"] == 2).then_some(())
    });
    podman.finish_job(&run, &ledger, 1);
}

#[test]
fn task_waits_while_the_engine_is_down() {
    let Some(podman) = Podman::with_lease("8s") else { return skipped() };
    fs::write(podman.file("down"), "").unwrap();
    let (run, ledger) = podman.submit_job("ledger");
    podman.rig.await_why(&run, "the engine is down");
    fs::remove_file(podman.file("down")).unwrap();
    podman.finish_job(&run, &ledger, 1);
}

#[test]
fn memory_limit_ends_the_container() {
    let Some(podman) = Podman::with_lease("8s") else { return skipped() };
    let grow = "x=x; while [ ${#x} -lt 200000000 ]; do x=$x$x; done";
    let said =
        podman.failure(&format!("limits: {{memory: 32Mi}}, docker: {{{BOX}, run: '{grow}'}}"));
    assert!(said.contains("memory"), "{said}");
}
