//! The scenarios of the `kubernetes` test.

use quorate_test_support::kubernetes::control_plane::ControlPlane;
use serde_json::{Value, json};

use super::node::{HUNGRY_IMAGE, MISSING_IMAGE};
use super::proxy::Mode;
use super::{Scene, script};

pub(super) fn success_has_log_outputs_and_secrets(scene: &Scene<'_>) {
    let _worker = scene.worker("a");
    scene.rig.secret("KUBE_TOKEN", "s3cret-value");
    let prelude =
        "echo \"token $KUBE_TOKEN has ${#KUBE_TOKEN}\"; echo \"$TEXT\" '$$' $QUORATE_TASK";
    let task = json!({"secrets": ["KUBE_TOKEN"], "env": {"TEXT": "$(KUBE_TOKEN) $$"}});
    let (run, ledger) = scene.start_waiting(prelude, task);
    let log = scene.rig.logs(&run, "job");
    assert!(log.contains(" has 12\n") && !log.contains("s3cret"), "{log}");
    assert!(log.contains("$(KUBE_TOKEN) $$ $$ job\n"), "{log}");

    let ((_, job), (_, secret)) = (scene.only("jobs"), scene.only("secrets"));
    let uid = job["metadata"]["uid"].as_str().unwrap();
    assert!(!job.to_string().contains("s3cret"), "{job}");
    assert_eq!(secret["metadata"]["ownerReferences"][0]["uid"], uid);
    scene.rig.quorate(&format!("describe {run}")).exits(0).prints(uid);
    scene.assert_completes_once(&run, &ledger);
    scene.rig.assert_no_route_shows(&run, "s3cret");
}

pub(super) fn failure_is_retried_only_by_quorate(scene: &Scene<'_>) {
    let _worker = scene.worker("a");
    let ledger = scene.rig.ledger("failure");
    ledger.release();
    let failing = script(&format!("{}; echo broken >&2; exit 3", ledger.script()));
    let run = scene.submit(json!({"kubernetes": failing, "retry": {"limit": 1, "delay": "1ms"}}));
    scene.assert_ends(&run, "failed");
    let log = scene.rig.logs(&run, "job");
    assert!(log.contains("broken\n") && log.contains("exited with code 3"), "{log}");
    scene.await_cleanup();
    assert_eq!(ledger.starts(), 2);
    ledger.assert_no_overlap();
}

pub(super) fn cancel_waits_for_the_pod(scene: &Scene<'_>) {
    let _worker = scene.worker("a");
    let (run, ledger) = scene.start_waiting("trap '' TERM", json!({}));
    scene.rig.quorate(&format!("cancel {run}")).exits(0);
    scene.rig.await_why(&run, "to terminate");
    assert_eq!(scene.rig.task(&run, "job")["state"], "running");
    // The program now exits with 0, which must not count as a success.
    ledger.release();
    scene.assert_ends(&run, "cancelled");
    assert_eq!((scene.list("pods"), scene.list("jobs")), (vec![], vec![]));
    assert_eq!(scene.rig.task(&run, "job")["state"], "cancelled");
    scene.await_log(&run, "after");
}

pub(super) fn running_job_is_adopted(scene: &Scene<'_>) {
    let mut first = scene.worker("a");
    let (run, ledger) = scene.start_waiting("", json!({}));
    first.kill();
    let log = scene.logs.of(scene.only("pods").1["metadata"]["name"].as_str().unwrap());
    let (before, _second) = (log.requests(), scene.worker("b"));
    scene.rig.until("the job is adopted", || (log.requests() > before).then_some(()));
    scene.assert_completes_once(&run, &ledger);
}

pub(super) fn unrecorded_job_is_adopted(scene: &Scene<'_>) {
    let (mut first, _proxy) = scene.worker_behind_proxy(Mode::WithholdsCreation);
    scene.rig.secret("KUBE_LATE", "created-by-the-second-worker");
    let (run, ledger) = scene.submit_waiting("", json!({"secrets": ["KUBE_LATE"]}));
    let (_, created) = scene.only("jobs");
    first.kill();
    assert_eq!(created["spec"]["suspend"], true);
    let _second = scene.worker("b");
    scene.rig.until("the job starts", || (ledger.starts() > 0).then_some(()));
    assert_eq!(scene.only("jobs").1["metadata"]["uid"], created["metadata"]["uid"]);
    scene.assert_completes_once(&run, &ledger);
}

pub(super) fn example_runs(scene: &Scene<'_>) {
    // Without `runs_on`, a task could be assigned to a dead worker of an earlier scenario.
    let example = include_str!("../../../examples/kubernetes.quorate.yaml");
    let pinned = format!("{example}\ndefaults: {{runs_on: {{scene: {}}}}}\n", scene.name);
    let _worker = scene.worker("a");
    let run = scene.rig.submit(&pinned);
    scene.assert_ends(&run, "succeeded");
    assert!(scene.rig.logs(&run, "report").contains("rows: 1000\n"));
}

pub(super) fn pod_problems_reach_why(scene: &Scene<'_>) {
    let _worker = scene.worker("a");
    let assert_stuck = |kubernetes: Value, problem: &str| {
        let run = scene.submit(json!({ "kubernetes": kubernetes }));
        scene.rig.await_why(&run, problem);
        scene.rig.quorate(&format!("cancel {run}")).exits(0);
        scene.assert_ends(&run, "cancelled");
        assert_eq!((scene.list("pods"), scene.list("jobs")), (vec![], vec![]));
    };
    assert_stuck(json!({ "image": MISSING_IMAGE }), "ImagePullBackOff");
    assert_stuck(json!({"image": "a", "node_selector": {"gpu": "yes"}}), "Unschedulable");

    let run = scene.submit(json!({"kubernetes": {"image": HUNGRY_IMAGE, "command": ["true"]}}));
    scene.assert_ends(&run, "failed");
    scene.rig.await_why(&run, "out of memory");
    scene.await_log(&run, "OOMKilled");

    let (quotas, admin) = (scene.path("resourcequotas"), &scene.plane.admin);
    let spec = json!({"restartPolicy": "Never", "containers": [{"name": "a", "image": "a"}]});
    let of_job = json!({"template": {"spec": spec}});
    for (resource, kind, spec) in [("pods", "pods", spec), ("count/jobs.batch", "jobs", of_job)] {
        let none = json!({resource: "0"});
        admin.send("POST", &quotas, &json!({"metadata": {"name": "q"}, "spec": {"hard": none}}));
        admin.send(
            "PATCH",
            &format!("{quotas}/q/status"),
            &json!({"status": {"hard": none, "used": none}}),
        );
        let probe = json!({"metadata": {"name": "probe"}, "spec": spec}).to_string();
        let path = format!("{}?dryRun=All", scene.path(kind));
        let is_enforced = || admin.try_send("POST", &path, &probe).0 == 403;
        scene.rig.until("the quota is enforced", || is_enforced().then_some(()));
        scene.await_cleanup();
        assert_stuck(script("true"), "exceeded quota");
        admin.send("DELETE", &format!("{quotas}/q"), &Value::Null);
    }
}

pub(super) fn refusals_fail_the_task(scene: &Scene<'_>) {
    let _worker = scene.worker("a");
    let assert_refused = |task: Value, reason: &str| {
        let run = scene.submit(task);
        scene.assert_ends(&run, "failed");
        let shown = scene.rig.why(&format!("{run}/job")) + &scene.rig.logs(&run, "job");
        assert!(shown.contains(reason), "{shown}");
        assert_eq!((scene.list("pods"), scene.list("jobs")), (vec![], vec![]));
    };
    let with = |key: &str, value: Value| json!({"kubernetes": {"image": "a", key: value}});
    assert_refused(with("namespace", json!("default")), "--kubernetes-namespace");
    assert_refused(with("context", json!("prod")), "no context \"prod\"; it has: test");
    assert_refused(with("pod", json!({"spec": {"tolerationz": []}})), "unknown field");
    assert_refused(with("labels", json!({"team": "not valid"})), "Invalid value");

    let (admin, name) = (&scene.plane.admin, scene.name);
    let path = format!("/apis/rbac.authorization.k8s.io/v1/namespaces/{name}/roles/quorate-jobs");
    let mut role = admin.send("GET", &path, &Value::Null);
    role["rules"].as_array_mut().unwrap().retain(|rule| rule["resources"][0] != "secrets");
    admin.send("PUT", &path, &role);
    admin.await_permission(name, "secrets", "create", false);
    scene.rig.secret("KUBE_REFUSED", "never-sent");
    let task = json!({"kubernetes": script("true"), "secrets": ["KUBE_REFUSED"]});
    assert_refused(task, "cannot create resource \"secrets\"");
}

pub(super) fn cancel_reaches_the_job_of_a_dead_worker(scene: &Scene<'_>) {
    let mut first = scene.worker("a");
    let (run, ledger) = scene.start_waiting("", json!({}));
    first.kill();
    scene.rig.quorate(&format!("cancel {run}")).exits(0);
    assert_eq!(scene.rig.task(&run, "job")["state"], "running");
    let _second = scene.worker("b");
    scene.assert_ends(&run, "cancelled");
    assert_eq!((scene.list("pods"), scene.list("jobs")), (vec![], vec![]));
    ledger.assert_silent();
    assert_eq!((ledger.starts(), ledger.count("end")), (1, 0));
}

pub(super) fn result_waits_for_the_next_worker(scene: &Scene<'_>) {
    let mut worker = scene.worker("a");
    let (run, ledger) = scene.start_waiting("", json!({}));
    worker.kill();
    ledger.release();
    let is_complete = || scene.only("jobs").1["status"]["succeeded"] == 1;
    scene.rig.until("the Job is complete", || is_complete().then_some(()));
    worker.restart();
    scene.assert_completes_once(&run, &ledger);
}

pub(super) fn outage_loses_and_repeats_nothing(scene: &Scene<'_>) {
    let (_worker, proxy) = scene.worker_behind_proxy(Mode::Open);
    let (run, ledger) = scene.start_waiting("", json!({}));
    let log = scene.logs.of(scene.only("pods").1["metadata"]["name"].as_str().unwrap());
    log.interrupt();
    log.push("resumed".to_owned());
    scene.await_log(&run, "resumed");
    proxy.set(Mode::Down);
    scene.rig.await_why(&run, "cannot reach Kubernetes");
    ledger.release();
    let is_complete = || scene.only("jobs").1["status"]["succeeded"] == 1;
    scene.rig.until("the Job is complete", || is_complete().then_some(()));
    proxy.set(Mode::Open);
    scene.assert_completes_once(&run, &ledger);
}

pub(super) fn deleted_job_and_evicted_pod_are_lost(scene: &Scene<'_>) {
    let (_worker, admin) = (scene.worker("a"), &scene.plane.admin);
    let (run, ledger) = scene.start_waiting("", json!({"on_lost": "retry"}));
    admin.send("DELETE", &scene.only("jobs").0, &json!({"propagationPolicy": "Background"}));
    scene.rig.until("a second job starts", || (ledger.starts() == 2).then_some(()));
    evict(scene);
    scene.rig.until("a third job starts", || (ledger.starts() == 3).then_some(()));
    ledger.release();
    scene.assert_ends(&run, "succeeded");
    ledger.assert_no_overlap();

    scene.await_cleanup();
    let (run, ledger) = scene.start_waiting("", json!({"on_lost": "retry"}));
    admin.send("DELETE", &scene.only("pods").0, &Value::Null);
    scene.assert_ends(&run, "failed");
    scene.await_log(&run, "was deleted");
    assert_eq!(ledger.starts(), 1);
}

fn evict(scene: &Scene<'_>) {
    let (path, pod) = scene.only("pods");
    let metadata = json!({"name": pod["metadata"]["name"]});
    let eviction = json!({"apiVersion": "policy/v1", "kind": "Eviction", "metadata": metadata});
    scene.plane.admin.send("POST", &format!("{path}/eviction"), &eviction);
}

pub(super) fn clean_exit_of_an_evicted_pod_is_no_success(scene: &Scene<'_>) {
    let mut worker = scene.worker("a");
    for (is_watched, has_finished) in [(true, false), (false, false), (false, true)] {
        let (run, ledger) = scene.start_waiting("trap 'exit 0' TERM", json!({"on_lost": "fail"}));
        if !is_watched {
            worker.kill();
        }
        if has_finished {
            ledger.release();
            let is_complete = || scene.only("jobs").1["status"]["succeeded"] == 1;
            scene.rig.until("the Job is complete", || is_complete().then_some(()));
        }
        evict(scene);
        scene.rig.until("the pod is gone", || scene.list("pods").is_empty().then_some(()));
        if !is_watched {
            worker.restart();
        }
        scene.rig.finished(&run);
        assert_eq!((ledger.starts(), ledger.count("end")), (1, usize::from(has_finished)));
        let state = if has_finished { "succeeded" } else { "lost" };
        assert_eq!(scene.rig.task(&run, "job")["state"], state, "{}", scene.rig.logs(&run, "job"));
        scene.await_cleanup();
    }
}

pub(super) fn suspended_job_is_not_resumed(scene: &Scene<'_>) {
    let mut worker = scene.worker("a");
    let (run, ledger) = scene.start_waiting("", json!({}));
    worker.kill();
    scene.plane.admin.send("PATCH", &scene.only("jobs").0, &json!({"spec": {"suspend": true}}));
    worker.restart();
    scene.rig.await_why(&run, "the Job was suspended");
    scene.rig.quorate(&format!("cancel {run}")).exits(0);
    scene.assert_ends(&run, "cancelled");
    assert_eq!(ledger.starts(), 1);
}

pub(super) fn worker_of_another_cluster_waits(scene: &Scene<'_>) {
    let other = ControlPlane::start(scene.programs);
    other.admin.create_namespace(scene.name);
    let mut first = scene.worker("a");
    let (run, ledger) = scene.start_waiting("", json!({"on_lost": "retry"}));
    first.kill();
    let mut stranger = scene.worker_with("stranger", &other.kubeconfig(scene.name));
    scene.rig.await_why(&run, "another Kubernetes cluster");
    assert!(!other.requests().iter().any(|request| request.starts_with("create")));
    stranger.kill();
    first.restart();
    scene.assert_completes_once(&run, &ledger);
}

pub(super) fn leftover_job_is_removed(scene: &Scene<'_>) {
    let mut worker = scene.worker("a");
    let (run, ledger) = scene.start_waiting("", json!({}));
    let (_, job) = scene.only("jobs");
    scene.assert_completes_once(&run, &ledger);
    worker.kill();
    // The first is the Job of a worker that submitted it after its lease had ended.
    let cluster = &job["metadata"]["labels"]["quorate/cluster"];
    for (name, cluster) in
        [(&job["metadata"]["name"], cluster), (&json!("foreign"), &json!("other"))]
    {
        let pod = json!({"restartPolicy": "Never", "containers": [{"name": "a", "image": "a"}]});
        let metadata = json!({"name": name, "labels": {"quorate/cluster": cluster}});
        let job =
            json!({"metadata": metadata, "spec": {"suspend": true, "template": {"spec": pod}}});
        scene.plane.admin.send("POST", &scene.path("jobs"), &job);
    }
    worker.restart();
    assert_eq!(scene.only("jobs").1["metadata"]["name"], "foreign");
}
