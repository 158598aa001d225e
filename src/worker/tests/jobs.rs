//! Tests of remote jobs, with an engine whose answers the test gives.

use std::sync::Arc;
use std::time::Duration;

use async_trait::async_trait;
use quorate_model::command::{JobChange, ReportTask};
use quorate_model::format::Since;
use quorate_model::workflow::OnMasterLoss;
use quorate_model::{Dispatch, DurationMs, JobPhase, Json, Outcome, StopReason};
use quorate_raft::ClusterId;
use quorate_runtime::protocol::job::{JobOrder, JobVerdict};
use quorate_runtime::protocol::messages::{FromWorker, StartTask, ToWorker};
use quorate_runtime::protocol::project::Project;
use serde_json::json;
use tokio::sync::{mpsc, oneshot};

use super::fixture::*;
use crate::Worker;
use crate::remote::{
    End, Engine, Fault, Found, Handle, Job, JobContext, Program, ProgramExit, Stream, Traits,
};
use crate::workspace::AttemptDir;

/// A call to the engine, and the channel for its answer.
#[derive(Debug)]
enum Call {
    Find(oneshot::Sender<Result<Found, String>>),
    Submit(oneshot::Sender<Result<Handle, Fault>>),
    Follow(Arc<JobContext>, oneshot::Sender<Result<End, String>>),
    Cancel(oneshot::Sender<Result<End, String>>),
    Remove,
    LeaseEnd,
}

struct Puppet(mpsc::UnboundedSender<Call>);

struct PuppetJob(mpsc::UnboundedSender<Call>, Arc<JobContext>);

#[async_trait]
impl Engine for Puppet {
    fn kind(&self) -> &'static str {
        "puppet"
    }

    fn detect(&self) -> Result<(), String> {
        Ok(())
    }

    fn open(&self, context: Arc<JobContext>) -> Result<Box<dyn Job>, String> {
        Ok(Box::new(PuppetJob(self.0.clone(), context)))
    }
}

impl PuppetJob {
    async fn call<T>(&self, call: impl FnOnce(oneshot::Sender<T>) -> Call) -> T {
        let (answer, answered) = oneshot::channel();
        drop(self.0.send(call(answer)));
        match answered.await {
            Ok(answer) => answer,
            Err(_) => std::future::pending().await,
        }
    }
}

#[async_trait]
impl Job for PuppetJob {
    fn traits(&self) -> Traits {
        Traits::default()
    }

    async fn find(&mut self, _known: Option<&Handle>) -> Result<Found, String> {
        self.call(Call::Find).await
    }

    async fn submit(&mut self) -> Result<Handle, Fault> {
        self.call(Call::Submit).await
    }

    async fn follow(&mut self, _handle: &Handle) -> Result<End, String> {
        self.call(|answer| Call::Follow(Arc::clone(&self.1), answer)).await
    }

    async fn cancel(&mut self, _handle: &Handle, _grace: Duration) -> Result<End, String> {
        self.call(Call::Cancel).await
    }

    async fn remove(&mut self, _handle: &Handle) -> Result<(), String> {
        drop(self.0.send(Call::Remove));
        Ok(())
    }

    async fn on_lease_end(&mut self) {
        drop(self.0.send(Call::LeaseEnd));
    }
}

/// A worker with the puppet engine, and its leader.
struct Stage {
    harness: Harness,
    line: Connection,
    engine: Arc<Puppet>,
    calls: mpsc::UnboundedReceiver<Call>,
    /// The committed status texts, and whether each needs an operator.
    statuses: Vec<(String, bool)>,
}

/// Waits for the next call, which must match the pattern.
macro_rules! called {
    ($stage:expr, $pattern:pat => $result:expr) => {{
        let call = $stage.call().await;
        let $pattern = call else { panic!("unexpected call: {call:?}") };
        $result
    }};
}

fn start_worker(harness: &mut Harness, engine: &Arc<Puppet>) {
    let mut options = harness.options();
    options.engines = Some(vec![Arc::clone(engine) as Arc<dyn Engine>]);
    harness.worker = Some(Worker::start(options).unwrap());
}

fn handle() -> Handle {
    Handle { id: "app-1".to_owned(), link: None }
}

fn attempt() -> Dispatch {
    dispatch(0, 1, 11)
}

fn order(phase: JobPhase, stop: Option<StopReason>) -> StartTask {
    let id = (phase == JobPhase::Submitted).then(|| handle().id);
    let (name, cluster) = ("q-1".to_owned(), ClusterId::NONE);
    let job = Since(Some(Box::new(JobOrder {
        name,
        cluster,
        phase,
        id,
        link: None,
        stop,
        tracking: Since(None),
    })));
    StartTask { kind: "puppet".parse().unwrap(), job, ..with_params(attempt(), &json!({})) }
}

impl Stage {
    async fn new(lease: DurationMs) -> Self {
        let (sender, calls) = mpsc::unbounded_channel();
        let (engine, mut harness) = (Arc::new(Puppet(sender)), Harness::without_worker(lease));
        start_worker(&mut harness, &engine);
        let line = harness.register(None, 10).await;
        Self { harness, line, engine, calls, statuses: Vec::new() }
    }

    /// Answers the messages that may arrive at any time, and returns the others.
    async fn filter(&mut self, message: FromWorker) -> Option<FromWorker> {
        if let FromWorker::UpdateJob { sequence, update } = &message
            && let JobChange::Status { text, needs_operator } = &update.change
        {
            self.statuses.push((text.clone(), *needs_operator));
            let (sequence, verdict) = (*sequence, JobVerdict::Accepted);
            self.line
                .say(ToWorker::JobUpdated { sequence, verdict, has_other_worker: Since(false) })
                .await;
            return None;
        }
        // The regular sweep waits for this answer.
        let is_sweep =
            matches!(&message, FromWorker::FindUnusedJobs { names, .. } if names.is_empty());
        (!is_sweep).then_some(message)
    }

    /// Returns the next call to the engine. The worker must not need the leader before it.
    async fn call(&mut self) -> Call {
        loop {
            let message = tokio::select! {
                biased;
                call = self.calls.recv() => return call.unwrap(),
                message = self.line.next() => message.unwrap(),
            };
            assert_eq!(self.filter(message).await, None);
        }
    }

    /// Returns the next message to the leader. The worker must not call the engine before it.
    async fn message(&mut self) -> FromWorker {
        loop {
            let message = self.line.next().await.unwrap();
            assert!(self.calls.is_empty(), "{:?} precedes {message:?}", self.calls.try_recv());
            if let Some(message) = self.filter(message).await {
                return message;
            }
        }
    }

    async fn answer(&mut self, expected: JobChange, verdict: JobVerdict) {
        let message = self.message().await;
        let FromWorker::UpdateJob { sequence, update } = message else { panic!("{message:?}") };
        assert_eq!(update.change, expected);
        self.line
            .say(ToWorker::JobUpdated { sequence, verdict, has_other_worker: Since(false) })
            .await;
    }

    async fn accept_submitting(&mut self) {
        self.answer(JobChange::Submitting { is_pinned: false }, JobVerdict::Accepted).await;
    }

    async fn accept_id(&mut self) {
        let change = JobChange::Submitted { id: handle().id, link: None };
        self.answer(change, JobVerdict::Accepted).await;
    }

    /// Takes a new job as far as `follow`.
    async fn follow(
        &mut self,
        start: StartTask,
    ) -> (Arc<JobContext>, oneshot::Sender<Result<End, String>>) {
        self.line.start(start).await;
        self.accept_submitting().await;
        called!(self, Call::Submit(answer) => answer.send(Ok(handle())).unwrap());
        self.accept_id().await;
        called!(self, Call::Follow(context, answer) => (context, answer))
    }

    /// Acknowledges the next report. Returns its outcome, and whether it says that the job is over.
    async fn report(&mut self) -> (Outcome, bool) {
        let message = self.message().await;
        let FromWorker::Report { sequence, report } = message else { panic!("{message:?}") };
        self.line.say(ToWorker::Recorded { sequence }).await;
        let ReportTask { outcome, is_job_over, .. } = report;
        let has_ended = matches!(outcome, Outcome::Succeeded { .. } | Outcome::Exited { .. });
        assert!(!has_ended || report.files.is_some(), "the result of a job has checksums");
        (outcome, is_job_over.0)
    }
}

#[tokio::test]
async fn each_step_is_committed_before_the_engine_is_called() {
    let mut stage = Stage::new(LONG).await;
    let (context, end) = stage.follow(order(JobPhase::Reserved, None)).await;
    context.log(Stream::Stdout, b"::output ro");
    context.log(Stream::Stdout, b"ws=3");
    end.send(Ok(End::Exited(0))).unwrap();
    let outputs = Some(Json::new(&json!({"rows": "3"})));
    assert_eq!(stage.report().await, (Outcome::Succeeded { outputs }, true));

    let message = stage.message().await;
    let FromWorker::FindUnusedJobs { request, names } = message else { panic!("{message:?}") };
    assert_eq!(names, ["q-1"]);
    assert!(context.workspace().work().is_dir());
    stage.line.say(ToWorker::UnusedJobs { request, cluster: ClusterId::NONE, names }).await;
    called!(stage, Call::Remove => ());
    until("the workspace is removed", || !context.workspace().directory().exists()).await;
}

#[tokio::test]
async fn lost_reply_is_followed_by_a_search_and_never_by_a_blind_submission() {
    let mut stage = Stage::new(LONG).await;
    stage.line.start(order(JobPhase::Reserved, None)).await;
    stage.accept_submitting().await;
    called!(stage, Call::Submit(it) => it.send(Err(Fault::Unknown("timed out".into()))).unwrap());
    called!(stage, Call::Find(it) => it.send(Err("no route".into())).unwrap());
    called!(stage, Call::Find(it) => it.send(Ok(Found::Unsure("not listed".into()))).unwrap());
    let found = called!(stage, Call::Find(it) => it);
    while stage.statuses.last() != Some(&("not listed".to_owned(), true)) {
        let message = stage.line.next().await.unwrap();
        assert_eq!(stage.filter(message).await, None);
    }
    found.send(Ok(Found::Present(handle()))).unwrap();
    stage.accept_id().await;
    called!(stage, Call::Follow(_, end) => end.send(Ok(End::Exited(4))).unwrap());
    assert_eq!(stage.report().await, (Outcome::Exited { code: 4 }, true));
}

#[tokio::test]
async fn refused_repeat_of_a_submission_looks_for_the_first_one() {
    for found in [Found::Absent, Found::Present(handle())] {
        let mut stage = Stage::new(LONG).await;
        stage.line.start(order(JobPhase::Submitting, None)).await;
        called!(stage, Call::Find(it) => it.send(Ok(Found::Absent)).unwrap());
        stage.accept_submitting().await;
        called!(stage, Call::Submit(it) => it.send(Err(Fault::Refused("taken".into()))).unwrap());
        called!(stage, Call::Find(it) => it.send(Ok(found.clone())).unwrap());
        if found == Found::Absent {
            assert_eq!(stage.report().await, (Outcome::Broken { reason: "taken".into() }, true));
        } else {
            stage.accept_id().await;
        }
    }
}

#[tokio::test]
async fn refused_commit_submits_nothing() {
    for (verdict, report) in [
        (JobVerdict::Stopping, (Outcome::Stopped, true)),
        (JobVerdict::Stale, (Outcome::Returned, false)),
    ] {
        let mut stage = Stage::new(LONG).await;
        stage.line.start(order(JobPhase::Reserved, None)).await;
        stage.answer(JobChange::Submitting { is_pinned: false }, verdict).await;
        assert_eq!(stage.report().await, report);
    }
}

#[tokio::test]
async fn stopped_take_over_cancels_until_the_engine_confirms() {
    let mut stage = Stage::new(LONG).await;
    stage.line.start(order(JobPhase::Submitted, Some(StopReason::Cancelled))).await;
    called!(stage, Call::Find(it) => it.send(Ok(Found::Present(handle()))).unwrap());
    stage.accept_id().await;
    called!(stage, Call::Cancel(it) => it.send(Err("no route".into())).unwrap());
    called!(stage, Call::Find(it) => it.send(Ok(Found::Present(handle()))).unwrap());
    called!(stage, Call::Cancel(it) => it.send(Ok(End::Stopped)).unwrap());
    assert_eq!(stage.report().await, (Outcome::Stopped, true));
}

#[tokio::test]
async fn job_that_disappears_is_lost_and_not_submitted_again() {
    let mut stage = Stage::new(LONG).await;
    stage.line.start(order(JobPhase::Submitted, None)).await;
    called!(stage, Call::Find(it) => it.send(Ok(Found::Absent)).unwrap());
    assert_eq!(stage.report().await, (Outcome::Lost, true));
}

#[tokio::test]
async fn missing_secret_does_not_fail_a_job_that_may_run() {
    let mut stage = Stage::new(LONG).await;
    let secrets = Err("secret KEY is not set".to_owned());
    stage.line.start(StartTask { secrets, ..order(JobPhase::Submitted, None) }).await;
    let message = stage.line.next().await.unwrap();
    assert_eq!(stage.filter(message).await, None);
    let text = "this worker cannot look for the job: secret KEY is not set";
    assert_eq!(stage.statuses, [(text.to_owned(), true)]);
}

#[tokio::test]
async fn drain_hands_a_job_over_without_cancelling_it() {
    let mut stage = Stage::new(LONG).await;
    let _following = stage.follow(order(JobPhase::Reserved, None)).await;
    assert!(stage.harness.worker.as_ref().unwrap().drain(PATIENCE).await);
    // The session sends the two messages in either order.
    let mut message = stage.message().await;
    if message == FromWorker::Leaving {
        message = stage.message().await;
    }
    let FromWorker::Report { report, .. } = message else { panic!("{message:?}") };
    assert_eq!((report.outcome, report.is_job_over.0), (Outcome::Returned, false));
}

#[tokio::test]
async fn next_agent_kills_old_programs_and_distrusts_an_outdated_start() {
    let mut stage = Stage::new(LONG).await;
    let (context, _end) = stage.follow(order(JobPhase::Reserved, None)).await;
    let token = token();
    let _running = context.start(Program::new(["sleep", &token])).await.unwrap();
    until("the program runs", || !processes_with(&token).is_empty()).await;
    stage.harness.worker.take().unwrap().detach().await;
    start_worker(&mut stage.harness, &stage.engine);
    stage.line = stage.harness.resume(10).await;
    stage.line.start(order(JobPhase::Reserved, None)).await;
    called!(stage, Call::Find(_) => ());
    assert_eq!(processes_with(&token), [0; 0]);
}

/// The mark makes the next agent doubt the job, and an operator can abandon only a committed one.
#[tokio::test]
async fn job_is_marked_between_the_commit_and_the_submission() {
    let mut stage = Stage::new(LONG).await;
    let attempts = stage.harness.worker_dir().join("attempts");
    let place = AttemptDir::of(&attempts, attempt().task, attempt().attempt);
    let mark = place.log().with_file_name("engaged-11");
    stage.line.start(order(JobPhase::Reserved, None)).await;
    let message = stage.message().await;
    let FromWorker::UpdateJob { sequence, .. } = message else { panic!("{message:?}") };
    assert!(!mark.exists());
    let (verdict, has_other_worker) = (JobVerdict::Accepted, Since(false));
    stage.line.say(ToWorker::JobUpdated { sequence, verdict, has_other_worker }).await;
    called!(stage, Call::Submit(_) => assert!(mark.exists()));
}

#[tokio::test]
async fn lost_registration_ends_the_programs_and_reports_nothing() {
    let mut stage = Stage::new(LONG).await;
    let (context, _end) = stage.follow(order(JobPhase::Reserved, None)).await;
    let token = token();
    let _running = context.start(Program::new(["sleep", &token])).await.unwrap();
    until("the program runs", || !processes_with(&token).is_empty()).await;
    stage.line.say(ToWorker::Refused { reason: "expired".to_owned(), forget_id: false }).await;
    let mut line = stage.harness.line().await;
    line.refuses_reports = false;
    assert!(matches!(line.next().await, Some(FromWorker::Register { .. })));
    assert!(matches!(stage.calls.try_recv(), Ok(Call::LeaseEnd)));
    assert_eq!(processes_with(&token), [0; 0]);
}

#[tokio::test]
async fn lasting_job_is_left_running_and_reported_after_a_lost_registration() {
    let mut stage = Stage::new(LONG).await;
    let on_master_loss = OnMasterLoss::Continue;
    let _following =
        stage.follow(StartTask { on_master_loss, ..order(JobPhase::Reserved, None) }).await;
    stage.line.say(ToWorker::Refused { reason: "expired".to_owned(), forget_id: false }).await;
    stage.line = stage.harness.line().await;
    stage.line.refuses_reports = false;
    assert_eq!(stage.report().await, (Outcome::Returned, false));
}

#[tokio::test]
async fn program_gets_stdin_and_the_environment_and_returns_its_output() {
    let mut stage = Stage::new(LONG).await;
    let env = [("GREETING".to_owned(), "hello".to_owned())].into();
    let (context, _end) = stage.follow(StartTask { env, ..order(JobPhase::Reserved, None) }).await;
    let script = "echo $GREETING $QUORATE_JOB $QUORATE_TASK; wc -c; echo oops >&2; exit 3";
    let program = Program::new(["sh", "-c", script]).env("QUORATE_JOB", "j").stdin([7; 200_000]);
    let ran = context.run(program.clone().capture_stdout(100)).await.unwrap();
    assert_eq!((ran.exit, ran.stderr.as_str()), (ProgramExit::Code(3), "oops\n"));
    assert_eq!((&ran.stdout[..], ran.is_truncated), (&b"hello j t0\n200000\n"[..], false));
    let ran = context.run(program.capture_stdout(5)).await.unwrap();
    assert_eq!((&ran.stdout[..], ran.is_truncated), (&b"hello"[..], true));

    let head = Program::new(["head", "-c", "2"]).stdin("a").keep_stdin_open().capture_stdout(9);
    let mut running = context.start(head).await.unwrap();
    running.write(b"b").await.unwrap();
    assert_eq!(running.wait().await.stdout, b"ab");

    let slow = Program::new(["sleep", &token()]).timeout(Duration::from_millis(20));
    assert_eq!(context.run(slow).await.unwrap().exit, ProgramExit::TimedOut);
    let error = context.run(Program::new(["no-such-program"])).await.unwrap_err();
    assert!(error.contains("not found on this worker"), "{error}");
}

#[tokio::test]
async fn worker_does_not_write_through_a_link_that_a_program_left() {
    let mut stage = Stage::new(LONG).await;
    let project = Project { setup: Some("A=1".to_owned()), ..Project::default() };
    let project = Since(Some(Box::new(project)));
    let (context, _end) =
        stage.follow(StartTask { project, ..order(JobPhase::Reserved, None) }).await;
    let target = stage.harness.path("target");
    let script = format!("ln -sf {target} ../setup; echo $A");
    for _ in 0..2 {
        let ran = context.run(Program::new(["sh", "-c", &script]).capture_stdout(9)).await.unwrap();
        assert_eq!(ran.stdout, b"1\n");
    }
    assert!(context.workspace().setup().is_symlink());
    assert!(!std::path::Path::new(&target).exists());
}
