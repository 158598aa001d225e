//! A golden test of every route's response, over an in-memory backend.

use std::path::Path;

use axum::http::Method;
use quorate_api::backend::Backend as _;
use quorate_model::command::EndLease;
use quorate_model::{Attempt, Command, Effect, KeyId, LeaseEnd, Outcome, State, TaskId};
use quorate_test_exchange::{Answer, Ask, Play, Step};

use crate::bare::Holder;
use crate::site::Site;
use crate::triggers::SIGNED_HUB;

/// Maximum polls while waiting for a condition.
const POLLS_MAX: usize = 20;

impl Site {
    pub(crate) async fn answer(&self, request: &Ask) -> Answer {
        let (method, body) = (request.method.parse::<Method>().unwrap(), request.body.clone());
        let mut headers = vec![("content-type", "application/json")];
        headers.extend(request.is_signed.then_some(("x-hub-signature-256", SIGNED_HUB)));
        if request.target == "/v1/events" {
            let mut stream = self.stream(&request.target, &[]).await;
            let first = stream.until("event: ").await + &stream.until("\n\n").await;
            let media = ("content-type".to_owned(), "text/event-stream".to_owned());
            return Answer { status: 200, headers: vec![media], body: first.into_bytes() };
        }
        let sent = self.send(method, &request.target, &headers, body.unwrap_or_default()).await;
        let headers = sent.headers.iter();
        let headers =
            headers.map(|(name, value)| (name.to_string(), value.to_str().unwrap().to_owned()));
        Answer { status: sent.status.as_u16(), headers: headers.collect(), body: sent.text.into() }
    }

    /// Does one round of leader and worker work. Tasks whose name starts with `long` keep running.
    fn work(&self, holder: Holder) {
        self.bare.decide();
        let (mut ready, mut effects) = (Vec::new(), Vec::new());
        // The test worker has no labels.
        let needs_no_labels =
            |state: &State, task| state.task_definition(task).unwrap().demand.labels.is_empty();
        self.bare.with_state(&mut |state| {
            ready = state.ready().filter(|&task| needs_no_labels(state, task)).collect();
        });
        for &task in &ready {
            self.bare.assign(holder, task);
        }
        self.bare.with_state(&mut |state| {
            let name = |task: TaskId| state.task_definition(task).unwrap().id.to_string();
            effects = state.outstanding().into_iter().map(|e| (name(task_of(&e)), e)).collect();
        });
        for (name, effect) in effects {
            let outcome = match effect {
                Effect::Stop(..) => Outcome::Stopped,
                Effect::Start(_) if name.starts_with("long") => continue,
                Effect::Start(_) if name == "bad" => Outcome::Exited { code: 7 },
                Effect::Start(dispatch) => {
                    let line = "2026-11-20T09:30:00.000Z stdout F hi\n";
                    self.bare.write(dispatch.task, None, line, true);
                    self.bare.write(dispatch.task, Some("report.txt"), "all good\n", true);
                    Outcome::Succeeded { outputs: None }
                }
            };
            let (Effect::Start(dispatch) | Effect::Stop(dispatch, _)) = effect;
            let attempt: (Attempt, u64) = (dispatch.attempt, dispatch.token.0);
            self.bare.report(holder, dispatch.task, attempt, outcome);
        }
        self.bare.decide();
    }

    pub(crate) async fn act(&self, words: &[String], holder: Holder) {
        let words: Vec<&str> = words.iter().map(String::as_str).collect();
        match words[..] {
            ["until", target, pointer, value] => {
                for _ in 0..POLLS_MAX {
                    self.work(holder);
                    if self.get(target).await.is(200).pointer(pointer).is_some_and(|v| v == value) {
                        return;
                    }
                }
                panic!("{target} never has {value} at {pointer}");
            }
            ["finish", "the", "upgrade"] => self.finish_upgrade(),
            ["lose", "a", "worker"] => {
                let Holder(worker, epoch) = self.bare.worker();
                let cause = LeaseEnd::Expired;
                self.bare.commit(Command::EndLease(EndLease { worker, epoch, cause }));
            }
            ["submit", "a", "job"] => drop(self.submit_job(None)),
            // The cluster already has three voters.
            ["gain", "a", "voter"] => {}
            _ => panic!("unknown action {words:?}"),
        }
    }
}

fn task_of(effect: &Effect) -> TaskId {
    let (Effect::Start(dispatch) | Effect::Stop(dispatch, _)) = effect;
    dispatch.task
}

#[tokio::test]
async fn every_route_matches_the_golden_file() {
    let site = Site::new();
    site.bare.has_secret_key(KeyId(1));
    let (holder, mut play) = (site.bare.worker(), Play::default());
    for line in Play::lines() {
        match play.step(line) {
            Step::Act(words) => site.act(&words, holder).await,
            Step::Ask(request) => play.note(&request, &site.answer(&request).await),
        }
    }
    let golden = Path::new(env!("CARGO_MANIFEST_DIR")).join("tests/server/exchanges.golden");
    play.compare(&golden);
}
