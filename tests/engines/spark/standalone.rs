//! A real standalone master and worker on loopback.

use std::fs::{self, File};
use std::os::unix::process::CommandExt as _;
use std::path::{Path, PathBuf};
use std::process::{Child, Command, Stdio};

use quorate_test_support::machine::which;
use quorate_test_support::skip::{missing, skipped};
use rustix::process::{Pid, Signal, kill_process_group};
use serde_json::json;

use super::resource_manager::standby_master;
use super::{assert_contains, await_end, await_id, job_id, worker};
use crate::harness::{Ledger, Rig};

/// Makes a short-lived JVM start faster.
const JVM_OPTIONS: &str = "-XX:TieredStopAtLevel=1 -XX:+UseSerialGC -XX:-UsePerfData";

/// Its characters are special in a properties file.
const PASSWORD: &str = r"pa=ss:w\ord #1";

/// A Spark daemon. Dropping it kills the daemon and its drivers.
struct Daemon(Child);

impl Drop for Daemon {
    fn drop(&mut self) {
        let _ = kill_process_group(Pid::from_child(&self.0), Signal::KILL);
        drop(self.0.wait());
    }
}

/// A cluster with room for two drivers.
struct Spark {
    _daemons: [Daemon; 2],
    /// The keys that select this cluster.
    keys: String,
    jar: PathBuf,
}

pub(crate) fn spark_home() -> Option<PathBuf> {
    let named = std::env::var_os("QUORATE_TEST_SPARK_HOME").map(PathBuf::from);
    let home = named.or_else(|| Some(which("spark-submit")?.canonicalize().ok()?.join("../..")));
    let home = home.filter(|home| home.join("jars").is_dir()).or_else(|| missing("Spark"))?;
    which("javac").or_else(|| missing("javac"))?;
    Some(home)
}

/// Puts `spark-submit` on the workers' `PATH`. It records its arguments. With `HOLD` set, it does
/// not exit after the submission, so the worker cannot record the job.
pub(crate) fn install(rig: &Rig, home: &Path) {
    let (shared, home) = (rig.shared(), home.display());
    let defaults = "spark.test.default from-defaults\nspark.rpc.askTimeout 120s\n";
    fs::write(shared.join("spark-defaults.conf"), defaults).unwrap();
    let shared = shared.display();
    let script = format!(
        "export SPARK_HOME='{home}' SPARK_LOCAL_IP=127.0.0.1 JAVA_TOOL_OPTIONS='{JVM_OPTIONS}'\n\
         printf '%s\\n' \"$*\" >> '{shared}/arguments'\n\
         \"$SPARK_HOME/bin/spark-submit\" \"$@\" || exit\n\
         [ -z \"$HOLD\" ] || exec sleep 600"
    );
    rig.program("spark-submit", &script);
}

impl Spark {
    fn start(rig: &Rig, home: &Path) -> Self {
        install(rig, home);
        let dir = rig.user.home.path().join("spark");
        fs::create_dir(&dir).unwrap();
        let daemon = |class: &str, arguments: &[&str]| {
            let log = File::create(dir.join(class)).unwrap();
            let mut command = Command::new(home.join("bin/spark-class"));
            command.arg(format!("org.apache.spark.deploy.{class}")).args(arguments);
            command.args(["--host", "127.0.0.1", "--port", "0", "--webui-port", "0"]);
            command.env("SPARK_HOME", home).env("SPARK_LOCAL_IP", "127.0.0.1");
            command.env("SPARK_DAEMON_MEMORY", "256m").env("JAVA_TOOL_OPTIONS", JVM_OPTIONS);
            command.env("SPARK_MASTER_OPTS", "-Dspark.master.rest.enabled=false");
            command.stdin(Stdio::null()).stdout(Stdio::null()).stderr(log).process_group(0);
            Daemon(command.spawn().unwrap())
        };
        let logged = |class: &str, before: &str| {
            rig.until(&format!("{class} logs {before:?}"), || {
                let log = fs::read_to_string(dir.join(class)).ok()?;
                Some(log.split_once(before)?.1.split_once('\n')?.0.to_owned())
            })
        };
        let master = daemon("master.Master", &[]);
        let jar = compile(&dir);
        let url = logged("master.Master", "Starting Spark master at ");
        let web_url = logged("master.Master", ", and started at ");
        logged("master.Master", "New state: ALIVE");
        let work = dir.join("work");
        let worker =
            daemon("worker.Worker", &["-c", "2", "-m", "2g", "-d", work.to_str().unwrap(), &url]);
        logged("worker.Worker", "Successfully registered with master");
        let web_urls = format!("['http://{}', '{web_url}']", standby_master());
        let keys = format!("master: '{url}', web_url: {web_urls}, deploy_mode: cluster");
        Self { _daemons: [master, worker], keys, jar }
    }

    /// Starts a run whose driver exits with `code` once the ledger is released.
    fn submit(&self, rig: &Rig, ledger: &Ledger, code: u8, env: &str, conf: &str) -> String {
        let (keys, jar, shared) = (&self.keys, self.jar.display(), rig.shared());
        let (shared, ledger) = (shared.display(), ledger.path().display());
        rig.submit(&format!(
            "tasks:\n- id: job\n  env: {{SPARK_CONF_DIR: '{shared}', {env}}}\n  \
             spark: {{{keys}, application: '{jar}', class: Job, args: ['{ledger}', {code}], \
             conf: {{spark.driver.memory: 128m, {conf}}}}}\n"
        ))
    }
}

fn compile(dir: &Path) -> PathBuf {
    fs::write(dir.join("Job.java"), include_str!("Job.java")).unwrap();
    for argv in [&["javac", "Job.java"][..], &["jar", "cf", "job.jar", "Job.class"]] {
        let mut command = Command::new(argv[0]);
        command.args(&argv[1..]).current_dir(dir).env("JAVA_TOOL_OPTIONS", JVM_OPTIONS);
        let ran = command.output().unwrap();
        assert!(ran.status.success(), "{}", String::from_utf8_lossy(&ran.stderr));
    }
    dir.join("job.jar")
}

fn await_start(rig: &Rig, ledger: &Ledger) {
    rig.until("the driver starts", || (ledger.starts() > 0).then_some(()));
}

/// Java's `String.hashCode`.
fn java_hash(text: &str) -> i32 {
    text.encode_utf16().fold(0, |hash: i32, unit| hash.wrapping_mul(31).wrapping_add(unit.into()))
}

#[test]
fn drivers_of_a_killed_worker_are_adopted_or_cancelled() {
    let Some(home) = spark_home() else { return skipped() };
    let rig = Rig::with_lease("10s");
    let spark = Spark::start(&rig, &home);
    rig.secret("PASSWORD", PASSWORD);
    let mut first = worker(&rig, "first");
    let (recorded, unrecorded) = (rig.ledger("recorded"), rig.ledger("unrecorded"));
    let cancelled = spark.submit(&rig, &recorded, 0, "", "");
    let other_id = await_id(&rig, &cancelled);
    let secret = "spark.test.password: '${{ secrets.PASSWORD }}'";
    let adopted = spark.submit(&rig, &unrecorded, 0, "HOLD: '1'", secret);
    await_start(&rig, &recorded);
    await_start(&rig, &unrecorded);
    assert_eq!(job_id(&rig, &adopted), None);
    first.kill();

    rig.quorate(&format!("cancel {cancelled}")).exits(0);
    assert_eq!(rig.task(&cancelled, "job")["state"], "running");
    let _second = worker(&rig, "second");
    assert_ne!(await_id(&rig, &adopted), other_id);
    await_end(&rig, &cancelled, "cancelled");
    recorded.assert_silent();
    unrecorded.release();
    let log = await_end(&rig, &adopted, "succeeded");

    assert_eq!((recorded.starts(), recorded.count("end")), (1, 0));
    assert_eq!((unrecorded.starts(), unrecorded.count("end")), (1, 1));
    let outputs = &rig.task(&adopted, "job")["outputs"];
    assert_eq!(outputs["default"], "from-defaults");
    assert_eq!(
        outputs["password_hash"].to_string().trim_matches('"'),
        java_hash(PASSWORD).to_string()
    );
    assert_contains(&log, "last words");
    assert_contains(&log, "the password is ");
    let arguments = fs::read_to_string(rig.shared().join("arguments")).unwrap();
    assert!(!log.contains(PASSWORD) && !arguments.contains("ord #1"), "{log}\n{arguments}");
}

#[test]
fn drivers_succeed_fail_and_stop() {
    let Some(home) = spark_home() else { return skipped() };
    let rig = Rig::with_lease("10s");
    let spark = Spark::start(&rig, &home);
    let mut first = worker(&rig, "first");
    let [failing, stopped, queued, adopted] =
        ["failing", "stopped", "queued", "adopted"].map(|name| rig.ledger(name));

    failing.release();
    let run = spark.submit(&rig, &failing, 3, "", "");
    let log = await_end(&rig, &run, "failed");
    assert_contains(&log, "last words");
    assert_contains(&log, &format!("the Spark driver {} failed", await_id(&rig, &run)));

    let runs = [&stopped, &adopted].map(|ledger| spark.submit(&rig, ledger, 0, "", ""));
    let ids = runs.each_ref().map(|run| await_id(&rig, run));
    await_start(&rig, &stopped);
    await_start(&rig, &adopted);
    rig.until("output streams", || {
        rig.logs(&runs[0], "job").contains("the password").then_some(())
    });

    // The cluster is full, so this driver has no launch record.
    let run = spark.submit(&rig, &queued, 0, "", "");
    rig.await_why(&run, "enough free cores and memory");
    rig.quorate(&format!("cancel {run}")).exits(0);
    await_end(&rig, &run, "cancelled");

    rig.quorate(&format!("cancel {}", runs[0])).exits(0);
    await_end(&rig, &runs[0], "cancelled");
    stopped.assert_silent();

    first.kill();
    let _second = worker(&rig, "second");
    adopted.release();
    await_end(&rig, &runs[1], "succeeded");
    assert_eq!(await_id(&rig, &runs[1]), ids[1]);
    assert_eq!(rig.task(&runs[1], "job")["outputs"]["default"], "from-defaults");
    assert_eq!([&failing, &stopped, &queued, &adopted].map(Ledger::starts), [1, 1, 0, 1]);
}

#[test]
fn example_runs_in_local_mode() {
    let Some(home) = spark_home() else { return skipped() };
    let rig = Rig::with_lease("10s");
    install(&rig, &home);
    let _worker = worker(&rig, "first");
    let example = Path::new(env!("CARGO_MANIFEST_DIR")).join("examples/spark.quorate.yaml");
    let run = rig.quorate(&format!("submit {}", example.display())).exits(0).word();
    assert_eq!(rig.finished(&run)["state"], "succeeded", "{}", rig.logs(&run, "count"));
    assert_contains(&rig.logs(&run, "report"), "168 primes below 1000");
}

#[test]
fn driver_in_client_mode_gets_secret_properties_and_survives_a_restart() {
    let Some(home) = spark_home() else { return skipped() };
    let rig = Rig::with_lease("20s");
    install(&rig, &home);
    rig.secret("PASSWORD", PASSWORD);
    let (mut first, ledger, shared) = (worker(&rig, "first"), rig.ledger("ledger"), rig.shared());
    let spark = json!({
        "master": "local", "application": compile(&shared), "class": "Job",
        "args": [ledger.path(), 0], "conf": {"spark.test.password": "${{ secrets.PASSWORD }}"},
    });
    let task = json!({"id": "job", "env": {"SPARK_CONF_DIR": shared}, "spark": spark});
    let run = rig.submit(&json!({"tasks": [task]}).to_string());
    await_start(&rig, &ledger);
    first.kill();
    ledger.release();
    first.restart();
    let log = await_end(&rig, &run, "succeeded");

    assert_eq!((ledger.starts(), ledger.count("end")), (1, 1));
    let outputs = &rig.task(&run, "job")["outputs"];
    assert_eq!(outputs["default"], "from-defaults");
    assert_eq!(outputs["password_hash"], java_hash(PASSWORD).to_string());
    let arguments = fs::read_to_string(shared.join("arguments")).unwrap();
    assert!(!log.contains(PASSWORD) && !arguments.contains("ord #1"), "{log}\n{arguments}");
    rig.assert_no_route_shows(&run, "ord #1");
}
