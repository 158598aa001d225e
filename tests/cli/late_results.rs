//! Tasks that finish while their worker is away for longer than its lease.

use std::fs;
use std::io::{Read as _, Write as _};
use std::net::TcpStream;

use serde_json::{Value, json};

use crate::monitoring::metrics;
use crate::user::{Running, Server, User, until};

/// A server, and runs whose task `pay` writes a ledger on a separate worker.
struct Scene {
    server: Server,
    user: User,
}

impl Scene {
    fn new() -> Self {
        let mut user = User::new();
        Self { server: Server::start_with(&mut user, &["--lease", "5s"]), user }
    }

    fn worker(&self, name: &str) -> Running {
        let (url, folder) = (&self.server.url, self.user.home.path().join(name));
        let flags = format!("--name {name} --slots 8 --label pay=yes --data {}", folder.display());
        self.user.spawn(&format!("quorate worker --server {url} {flags}"))
    }

    /// Starts a run, and waits until `pay` runs. It finishes once the file `go` exists.
    fn start(&self, name: &str, on_lost: &str) -> String {
        let home = self.user.home.path();
        let pay = "touch $LEDGER; until [ -e $GO ] || [ ! -e $LEDGER ]; do sleep 0.05; done
            case $LEDGER in */declined-*) echo no funds >&2; exit 9; esac
            echo paid >> $LEDGER; echo '::output sum=7'; echo receipt > file";
        let workflow = json!({
            "name": name,
            "env": {"LEDGER": home.join(name), "GO": home.join("go")},
            "tasks": [
                {"id": "pay", "runs_on": {"pay": "yes"}, "on_lost": on_lost, "run": pay,
                 "disconnect_grace": "0s", "artifacts": ["file"]},
                {"id": "book", "needs": "pay", "inputs": ["pay"],
                 "env": {"SUM": "${{ tasks.pay.outputs.sum }}"},
                 "run": "echo $SUM $(cat file) >> $LEDGER"},
            ],
        });
        let file = self.user.file(&format!("{name}.yaml"), &workflow.to_string());
        let run = self.user.run(&format!("quorate submit {file} -q")).exits(0).word();
        until("the task starts", || home.join(name).exists().then_some(()));
        run
    }

    fn ledger(&self, name: &str) -> String {
        fs::read_to_string(self.user.home.path().join(name)).unwrap()
    }

    fn await_pay(&self, run: &str, field: &str, value: impl Into<Value>) -> Value {
        let value = value.into();
        until(&format!("{field} is {value}"), || {
            std::thread::sleep(std::time::Duration::from_millis(100));
            let task = self.user.run(&format!("quorate get task/{run}/pay -o json")).exits(0).out;
            serde_json::from_str(&task).ok().filter(|task: &Value| task[field] == value)
        })
    }

    fn await_metric(&self, line: &str) {
        until(line, || {
            std::thread::sleep(std::time::Duration::from_millis(100));
            metrics(&self.server).contains(line).then_some(())
        });
    }

    fn page(&self, path: &str) -> String {
        let address = self.server.url.trim_start_matches("http://");
        let (mut stream, mut page) = (TcpStream::connect(address).unwrap(), String::new());
        write!(stream, "GET {path} HTTP/1.0\r\nhost: {address}\r\n\r\n").unwrap();
        stream.read_to_string(&mut page).unwrap();
        page
    }
}

#[test]
fn work_that_finished_without_an_agent_is_not_repeated() {
    let scene = Scene::new();
    let (user, worker) = (&scene.user, scene.worker("hand"));
    let [retry, hold, fail] = ["retry", "hold", "fail"].map(|policy| scene.start(policy, policy));
    let cancel = scene.start("cancel", "retry");
    let declined =
        ["hold", "fail"].map(|policy| scene.start(&format!("declined-{policy}"), policy));
    scene.start("repair", "fail");
    drop(worker);
    user.file("go", "");
    // Runs are counted when they move to the history.
    scene.await_metric("quorate_runs_ended_total{end=\"failed\"} 3");
    let date = user.run("quorate dates repair -q").exits(0).word();
    let wait = "tasks: [{id: w, wait: {workflow: repair, task: pay, on_failure: wait}}]";
    let file = user.file("reader.yaml", wait);
    let reader =
        user.run(&format!("quorate submit {file} -q --logical-time {date}")).exits(0).word();
    user.run(&format!("quorate cancel {cancel}")).exits(0);
    let _worker = scene.worker("hand");
    for (name, run) in [("retry", retry), ("hold", hold)] {
        user.run(&format!("quorate wait {run}")).exits(0);
        assert_eq!(scene.ledger(name), "paid\n7 receipt\n");
    }
    for (name, run) in [("fail", fail), ("cancel", cancel)] {
        scene.await_pay(&run, "state", "succeeded");
        user.run(&format!("quorate describe {run}")).prints("reported after its worker was lost");
        user.run(&format!("quorate retry {run} --wait")).exits(0);
        assert_eq!(scene.ledger(name), "paid\n7 receipt\n");
    }
    for run in declined {
        assert_eq!(scene.await_pay(&run, "state", "failed")["attempts"][0]["error"], "no funds");
    }
    user.run(&format!("quorate wait {reader}")).exits(0);
    user.run(&format!("quorate repair repair --from {date} --yes --wait")).exits(0);
    assert_eq!(scene.ledger("repair"), "paid\n7 receipt\n");
    scene.await_metric("quorate_tasks_ran_twice_total 0");
    drop(scene.server);
    user.run(&format!("quorate verify --data {}/data", user.home.path().display())).exits(0);
}

#[test]
fn repeat_is_shown_when_a_frozen_worker_returns_too_late() {
    let scene = Scene::new();
    let (user, worker) = (&scene.user, scene.worker("hand"));
    let [archived, live] = ["archived", "live"].map(|name| scene.start(name, "retry"));
    user.run(&format!("quorate pause {live}")).exits(0);
    worker.signal("STOP");
    user.file("go", "");
    let _other = scene.worker("other");
    scene.await_metric("quorate_runs_ended_total{end=\"succeeded\"} 1");
    user.run(&format!("quorate resume {live}")).exits(0);
    user.run(&format!("quorate wait {live}")).exits(0);
    worker.signal("CONT");
    for (name, run) in [("archived", archived), ("live", live)] {
        assert_eq!(scene.ledger(name), "paid\npaid\n7 receipt\n");
        let task = scene.await_pay(&run, "ran_twice", true);
        assert_eq!(task["attempts"][0]["late_result"]["succeeded"], true);
        user.run(&format!("quorate describe {run}")).prints("ran twice: this attempt succeeded");
        for path in ["", "/tasks/pay", "/tasks/pay?attempt=1"] {
            let page = scene.page(&format!("/runs/{run}{path}"));
            assert!(page.contains("ran twice"), "{page}");
        }
    }
    scene.await_metric("quorate_tasks_ran_twice_total 2");
    drop(scene.server);
    user.run(&format!("quorate verify --data {}/data", user.home.path().display())).exits(0);
}

#[test]
fn repair_continues_on_another_worker_when_its_worker_is_lost() {
    let scene = Scene::new();
    let (user, worker) = (&scene.user, scene.worker("hand"));
    let first = scene.start("bills", "retry");
    user.run(&format!("quorate kill {first} pay")).exits(0);
    user.run(&format!("quorate wait {first}")).exits(3);
    let ledger = user.home.path().join("bills");
    fs::remove_file(&ledger).unwrap();
    let repair = user.spawn("quorate repair bills --from 2024-01-01 --yes --wait");
    until("the repair starts the task", || ledger.exists().then_some(()));
    drop(worker);
    let run = user.run("quorate ls -q --trigger backfill").exits(0).word();
    scene.await_pay(&run, "state", "queued");
    user.file("go", "");
    let _other = scene.worker("other");
    repair.ends().exits(0);
    assert_eq!(scene.ledger("bills"), "paid\n7 receipt\n");
}
