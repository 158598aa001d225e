//! `docker` tasks on a real Docker engine that restarts or does not answer.

use std::fs;

use quorate_test_support::docker::{DockerEngine, IMAGE};
use quorate_test_support::machine::which;
use quorate_test_support::skip::skipped;
use serde_json::{Value, json};

use crate::harness::{Ledger, Rig, Worker};

const GRACEFUL: &str = "trap 'echo got TERM; exit 0' TERM";

struct Scene {
    engine: DockerEngine,
    rig: Rig,
}

impl Scene {
    fn start() -> Option<Self> {
        let rig = Rig::with_lease("30s");
        // The machine's own Podman must stay out of reach.
        rig.program("podman", "echo 'no Podman here' >&2; exit 125");
        Some(Self { engine: DockerEngine::start()?, rig })
    }

    fn worker(&self, name: &str, slots: &str, host: &str) -> Worker {
        let shared = self.rig.shared().display().to_string();
        let flags = ["--kinds", "docker", "--slots", slots, "--container-mount", &shared];
        self.rig.worker(name, &flags, &[("DOCKER_HOST", host)])
    }

    fn dead_host(&self) -> String {
        format!("{}.absent", self.engine.host())
    }

    /// Submits a container that runs `prelude`, and then writes a ledger until its release.
    fn submit(&self, name: &str, prelude: &str, mut task: Value) -> (String, Ledger) {
        let ledger = self.rig.ledger(name);
        let run = format!("{prelude}\n{}", Ledger::script_at(&format!("/shared/{name}")));
        let mounts = [format!("{}:/shared", self.rig.shared().display())];
        let image = task["docker"]["image"].as_str().unwrap_or(IMAGE).to_owned();
        task["id"] = json!("job");
        let is_command = task["docker"]["command"] == true;
        let (key, work) =
            if is_command { ("command", json!(["sh", "-c", run])) } else { ("run", json!(run)) };
        task["docker"] = json!({"image": image, "pull": "never", "mounts": mounts, key: work});
        let defaults = json!({"on_lost": "retry", "disconnect_grace": "0s"});
        (self.rig.submit(&json!({"defaults": defaults, "tasks": [task]}).to_string()), ledger)
    }

    fn running(&self, name: &str, prelude: &str, task: Value) -> (String, Ledger) {
        let (run, ledger) = self.submit(name, prelude, task);
        self.await_start(&ledger);
        (run, ledger)
    }

    /// Waits until the newest container runs its script, and returns its id. The script can start
    /// before the engine has recorded the container as running.
    fn await_start(&self, ledger: &Ledger) -> String {
        self.rig.until("the container runs", || (ledger.starts() > 0).then_some(()));
        let newest = self.engine.docker("ps -q --latest");
        let is_listed = || self.engine.docker("ps -q").lines().any(|id| id == newest);
        self.rig.until("the engine lists the container", || is_listed().then_some(()));
        newest
    }

    /// Lets the job finish. Checks the task's state, and the ledger's starts and ends.
    #[track_caller]
    fn ends(&self, (run, ledger): &(String, Ledger), state: &str, counts: (usize, usize)) {
        ledger.release();
        self.rig.finished(run);
        let log = self.rig.logs(run, "job");
        assert_eq!((ledger.starts(), ledger.count("end")), counts, "{log}");
        assert_eq!(self.rig.task(run, "job")["state"], state, "{log}");
        ledger.assert_no_overlap();
    }
}

#[test]
fn container_that_a_restart_cuts_short_is_lost() {
    let Some(scene) = Scene::start() else { return skipped() };
    let _worker = scene.worker("w", "4", &scene.engine.host());
    for (name, stop) in [("stop", DockerEngine::stop as fn(&_)), ("kill", DockerEngine::kill)] {
        let at_once = format!("{GRACEFUL}; sleep() {{ /bin/sleep $1 & wait; }}");
        let graceful = scene.running(name, &at_once, json!({}));
        let plain = scene.running(&format!("{name}-plain"), "", json!({"on_lost": "fail"}));
        stop(&scene.engine);
        scene.engine.start_again();
        scene.ends(&graceful, "succeeded", (2, 1));
        scene.ends(&plain, "lost", (1, 0));
    }
    for code in [137, 255] {
        let own =
            scene.submit(&format!("own-{code}"), &format!("trap 'exit {code}' EXIT"), json!({}));
        scene.ends(&own, "failed", (1, 1));
    }
}

#[test]
fn restart_that_no_worker_sees_repeats_only_unfinished_work() {
    let Some(scene) = Scene::start() else { return skipped() };
    let mut worker = scene.worker("w", "4", &scene.engine.host());
    let [finished, cut] = ["finished", "cut"].map(|name| scene.running(name, GRACEFUL, json!({})));
    worker.kill();
    finished.1.release();
    let has_exited = || scene.engine.docker("ps -q").lines().count() == 1;
    scene.rig.until("one container exits", || has_exited().then_some(()));
    scene.engine.enable_live_restore();
    worker.restart();
    scene.ends(&finished, "succeeded", (1, 1));
    scene.ends(&cut, "succeeded", (2, 1));

    let restored = scene.running("restored", GRACEFUL, json!({}));
    scene.engine.stop();
    scene.engine.start_again();
    scene.ends(&restored, "succeeded", (1, 1));
}

#[test]
fn cancel_sends_a_command_the_stop_signal_of_the_image() {
    let Some(scene) = Scene::start() else { return skipped() };
    let _worker = scene.worker("w", "4", &scene.engine.host());
    let container = scene.engine.docker(&format!("create --stop-signal=SIGUSR1 {IMAGE} true"));
    scene.engine.docker(&format!("commit {container} localhost/usr1"));
    let traps = format!("{GRACEFUL}; trap 'echo got USR1; exit 0' USR1");
    let own = "localhost/usr1";
    for (image, is_command, signal) in
        [(IMAGE, true, "TERM"), (own, true, "USR1"), (own, false, "TERM")]
    {
        let task = json!({"docker": {"image": image, "command": is_command}});
        let job = scene.running(&format!("{signal}-{is_command}"), &traps, task);
        scene.rig.quorate(&format!("cancel {}", job.0)).exits(0);
        scene.rig.finished(&job.0);
        scene.ends(&job, "cancelled", (1, 0));
        assert!(scene.rig.logs(&job.0, "job").contains(&format!("got {signal}")));
    }
}

#[test]
fn clean_exit_after_a_signal_from_outside_is_no_success() {
    let Some(scene) = Scene::start() else { return skipped() };
    let _worker = scene.worker("w", "4", &scene.engine.host());
    let shared = scene.rig.shared().display().to_string();
    for key in ["run", "command"] {
        let ledger = scene.rig.ledger(key);
        let script = format!("{GRACEFUL}; {}", ledger.script());
        let value = if key == "run" { json!(script) } else { json!(["sh", "-c", script]) };
        let mounts = [format!("{shared}:{shared}")];
        let docker = json!({"image": IMAGE, "pull": "never", "mounts": mounts, key: value});
        let run =
            scene.rig.submit(&json!({"tasks": [{"id": "job", "docker": docker}]}).to_string());
        scene.engine.docker(&format!("kill -s TERM {}", scene.await_start(&ledger)));
        scene.rig.finished(&run);
        let log = scene.rig.logs(&run, "job");
        scene.ends(&(run, ledger), "failed", (1, 0));
        assert!(log.contains("got TERM") && log.contains("a stop signal"), "{log}");
    }
}

#[test]
fn script_runs_with_a_new_workdir_and_more_cpu_than_the_machine_has() {
    let Some(scene) = Scene::start() else { return skipped() };
    let _worker = scene.worker("w", "4", &scene.engine.host());
    let run = scene.rig.submit(&format!(
        "tasks: [{{id: job, limits: {{cpu: 512}}, capture: stdout, docker: {{image: {IMAGE}, \
         pull: never, user: 1234, workdir: out/new, run: 'pwd > x; cat x'}}}}]"
    ));
    scene.rig.finished(&run);
    let task = scene.rig.task(&run, "job");
    assert_eq!(task["outputs"]["stdout"], "/quorate/work/out/new", "{task}");
}

#[test]
fn worker_without_an_engine_gives_its_tasks_to_one_that_has_one() {
    let Some(scene) = Scene::start() else { return skipped() };
    let _broken = scene.worker("broken", "8", &scene.dead_host());
    // With no other worker, the task stays and its timeout applies.
    let alone = scene.submit("alone", "", json!({"timeout": "3s"}));
    scene.ends(&alone, "timed_out", (0, 0));

    let jobs = ["a", "b", "c"].map(|name| scene.submit(name, "", json!({"on_lost": "fail"})));
    jobs.iter().for_each(|(_, ledger)| ledger.release());
    scene.rig.await_why(&jobs[0].0, "docker.sock.absent");
    let _working = scene.worker("working", "1", &scene.engine.host());
    jobs.iter().for_each(|job| scene.ends(job, "succeeded", (1, 1)));
}

#[test]
fn job_stays_with_the_program_whose_engine_answered() {
    let Some(scene) = Scene::start() else { return skipped() };
    let (docker, host) = (which("docker").unwrap(), scene.engine.host());
    scene.rig.program("podman", &format!("DOCKER_HOST={host} exec {} \"$@\"", docker.display()));
    // Once it is up, this engine has no containers.
    let up = scene.rig.shared().join("up");
    scene.rig.program("docker", &format!("[ -e {} ]", up.display()));
    let mut worker = scene.worker("w", "4", &scene.dead_host());
    let job = scene.running("ledger", "", json!({}));
    worker.kill();
    fs::write(up, "").unwrap();
    worker.restart();
    scene.ends(&job, "succeeded", (1, 1));
}

#[test]
fn container_that_a_killed_agent_is_still_creating_is_adopted() {
    let Some(scene) = Scene::start() else { return skipped() };
    let (docker, shared) = (which("docker").unwrap(), scene.rig.shared());
    let (first, second) = (shared.join("first"), shared.join("second"));
    // The first request takes the name at once, and ends well after the second one is refused.
    let script = format!(
        "if [ \"$1\" = create ]; then\n\
           [ ! -e {first} ] || {{ touch {second}; echo 'the name is in use' >&2; exit 125; }}\n\
           touch {first}; while [ ! -e {second} ]; do sleep 0.1; done; sleep 3\n\
         fi\n\
         exec {} \"$@\"",
        docker.display(),
        first = first.display(),
        second = second.display(),
    );
    scene.rig.program("docker", &script);
    let mut worker = scene.worker("w", "4", &scene.engine.host());
    let job = scene.submit("ledger", "", json!({}));
    scene.rig.until("the creation begins", || first.exists().then_some(()));
    worker.kill();
    worker.restart();
    scene.ends(&job, "succeeded", (1, 1));
}

#[test]
fn local_run_fails_if_no_engine_answers() {
    let rig = Rig::start();
    let program = rig.program("engine", "echo 'the engine is down' >&2; exit 1");
    let file = rig.user.file("w.yaml", "tasks: [{id: a, timeout: 90s, docker: {image: a}}]");
    let mut command = rig.user.program(quorate_test_support::environment::binary());
    let ran = command.args(["run", &file]).env("QUORATE_CONTAINER_CLI", program).output().unwrap();
    let said = String::from_utf8([ran.stdout, ran.stderr].concat()).unwrap();
    assert_eq!(ran.status.code(), Some(3), "{said}");
    assert!(said.contains("did not answer for 10 s: `engine ps` failed: the engine is"), "{said}");
}

#[test]
fn local_run_fails_if_the_engine_dies_under_its_job() {
    let Some(scene) = Scene::start() else { return skipped() };
    let (rig, host) = (&scene.rig, scene.engine.host());
    let (ledger, shared) = (rig.ledger("ledger"), rig.shared().display().to_string());
    let (run, mounts) = (Ledger::script_at("/shared/ledger"), [format!("{shared}:/shared")]);
    let docker = json!({"image": IMAGE, "pull": "never", "mounts": mounts, "run": run});
    let env = [
        ("QUORATE_CONTAINER_CLI", "docker"),
        ("DOCKER_HOST", &host),
        ("QUORATE_CONTAINER_MOUNTS", &shared),
    ];
    let task = json!({"id": "job", "retry": 1, "docker": docker});
    rig.assert_local_run_gives_up(&task, &env, &ledger, || scene.engine.kill());
    ledger.release();
    scene.engine.start_again();
}
