//! Remote jobs in the API and the console.

use quorate_api::backend::Backend as _;
use quorate_model::command::{EndLease, JobChange, RegisterWorker, UpdateJob};
use quorate_model::format::Since;
use quorate_model::workflow::Resources;
use quorate_model::{
    Command, Containment, Dispatch, DurationMs, FencingToken, LeaseEnd, Reply, WorkerKinds,
};
use serde_json::json;

use crate::bare::Holder;
use crate::site::Site;

const FAR: &str = "name: far\ntasks: [{id: box, runs_on: {side: far}, docker: {image: alpine}}]";

impl Site {
    /// Registers a worker that can run containers, and lets it submit the queued job.
    pub(crate) fn submit_job(&self, link: Option<&str>) -> Dispatch {
        let kinds = WorkerKinds { kinds: ["docker".parse().unwrap()].into(), remote_slots: 5 };
        let reply = self.bare.commit(Command::RegisterWorker(RegisterWorker {
            last: None,
            name: "far".parse().unwrap(),
            labels: [("side".parse().unwrap(), "far".to_owned())].into(),
            slots: 1,
            resources: Resources::default(),
            containment: Containment::Pidns,
            lease: DurationMs(10_000),
            kinds: Since(kinds),
        }));
        let Reply::Registered { worker, epoch } = reply else { panic!("{reply:?}") };
        let mut task = None;
        self.bare.with_state(&mut |state| {
            task =
                state.ready().find(|&it| state.task_definition(it).unwrap().demand.job.is_some());
        });
        let task = task.unwrap();
        let (attempt, token) = self.bare.assign(Holder(worker, epoch), task);
        let dispatch = Dispatch { task, attempt, token: FencingToken(token), worker, epoch };
        let id = JobChange::Submitted { id: "app-<1>".to_owned(), link: link.map(str::to_owned) };
        for change in [JobChange::Submitting { is_pinned: false }, id] {
            self.bare.commit(Command::UpdateJob(UpdateJob { dispatch, change }));
        }
        dispatch
    }
}

#[tokio::test]
async fn task_says_which_kind_is_missing_and_why_its_job_waits() {
    let site = Site::new();
    site.bare.worker();
    let unlabelled = site.start("name: near\ntasks: [{id: box, docker: {image: alpine}}]").await;
    let path = format!("/v1/runs/{unlabelled}/tasks/box");
    let view = site.get(&path).await.is(200);
    assert_eq!((&view["stuck"], &view["worker_kind"]), (&json!(true), &json!("docker")));
    assert!(view["waits_for"].as_str().unwrap().contains("docker or podman"), "{view}");

    let dispatch = site.submit_job(None);
    let Dispatch { worker, epoch, .. } = dispatch;
    let found = site.get(&format!("/v1/workers/{}", worker.0)).await.is(200);
    assert_eq!((&found["kinds"], &found["remote_slots"]), (&json!(["docker"]), &json!(5)));
    assert!(site.page(&format!("/workers/{}", worker.0)).await.contains("<code>docker</code>"));
    let change = JobChange::Status { text: "no answer".to_owned(), needs_operator: false };
    site.bare.commit(Command::UpdateJob(UpdateJob { dispatch, change }));
    let view = site.get(&path).await.is(200);
    assert_eq!((&view["waits_for"], &view["stuck"]), (&json!("its job: no answer"), &json!(null)));

    site.bare.commit(Command::EndLease(EndLease { worker, epoch, cause: LeaseEnd::Expired }));
    let view = site.get(&path).await.is(200);
    assert_eq!((&view["state"], &view["stuck"]), (&json!("running"), &json!(true)));
    assert_eq!(view["attempts"][0]["job"]["state"], "orphaned");
}

#[tokio::test]
async fn console_links_only_to_web_addresses() {
    for (link, is_clickable) in [("https://ui.test/app", true), ("javascript:alert(1)", false)] {
        let site = Site::new();
        let run = site.start(FAR).await;
        site.submit_job(Some(link));
        let page = site.page(&format!("/runs/{run}/tasks/box")).await;
        assert!(page.contains(link) && page.contains("/abandon") && !page.contains("app-<1>"));
        assert_eq!(page.contains(&format!("href=\"{link}\"")), is_clickable, "{page}");
    }
}

#[tokio::test]
async fn abandoned_job_holds_its_task_and_is_audited() {
    let site = Site::new();
    let run = site.start(FAR).await;
    let task = format!("/v1/runs/{run}/tasks/box");
    let path = format!("{task}/abandon");
    let refusal = site.post(&path, &json!({})).await.refused(409, "conflict");
    assert!(refusal["detail"].as_str().unwrap().starts_with("task box has no submitted job"));
    site.submit_job(None);
    site.post(&path, &json!({"job": "another"})).await.refused(409, "conflict");
    let name = &site.get(&task).await.is(200)["attempts"][0]["job"]["name"];
    site.post(&path, &json!({"by": "ann", "comment": "gone", "job": name})).await.is(200);

    let view = site.get(&task).await.is(200);
    assert_eq!(view["held"], true);
    let status = "job abandoned by ann: gone";
    let mut job = json!({"name": name, "state": "abandoned", "id": "app-<1>", "status": status});
    let args = json!({"by": "ann", "comment": "gone"});
    job["status_code"] = json!({"code": "job_abandoned_by_with_comment", "args": args});
    assert_eq!(view["attempts"][0]["job"], job);
    let audit = site.get("/v1/audit?verb=abandon").await.is(200);
    assert_eq!(audit["items"].as_array().unwrap().len(), 1, "{audit}");
}
