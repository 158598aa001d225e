//! Randomized tests of remote jobs: random commands on workflows whose tasks are jobs.

use std::collections::{BTreeMap, BTreeSet};

use quorate_model::command::{
    AbandonJob, CancelRun, EndLease, ForgetWorker, JobChange, RegisterWorker, ReportTask, StartRun,
    TakeOverJob, UpdateJob, WorkflowSource,
};
use quorate_model::format::Since;
use quorate_model::workflow::{Action, Definition, JobKind, PRIORITY_MAX, Resources, SlotKind};
use quorate_model::{
    Command, Containment, Dispatch, DurationMs, Effect, Job, LeaseEnd, Outcome, Registration,
    Request, RunId, RunningAttempt, State, TaskId, UnixMs, Usage, Worker, WorkerKinds, plan,
};
use uuid::Uuid;

use crate::notation::{self, name};
use crate::random_commands::RandomCommands;
use crate::replicas::Replicas;
use crate::rng::{Rng, with_seeds};

/// The default number of seeds.
const SEEDS: u64 = 12;

const STEPS: u64 = 100;

const WORKFLOWS: [&str; 3] = [
    "a:job=k:retry=1:timeout=900:late=300 b<-a:job=k/local:cpu=1000",
    "a:job=k/local:lost=hold b:job=k:lost=fail c:job=k:hook=finally",
    "a:job=k:masterless=continue:cpu=1000 b:job=k/local:masterless=continue:timeout=500 c",
];

const OUTCOMES: [Outcome; 5] = [
    Outcome::Succeeded { outputs: None },
    Outcome::Exited { code: 1 },
    Outcome::Stopped,
    Outcome::Returned,
    Outcome::Lost,
];

#[test]
fn submitted_job_stays_with_its_task_until_confirmed_or_abandoned() {
    let demanded = ["TakenOver", "Confirmed", "Abandoned", "Pinned", "StoppedOrphan"];
    with_seeds(SEEDS, &demanded, |seed| {
        let (mut commands, mut rng) = (RandomCommands::new(Rng::new(seed)), Rng::new(!seed));
        let mut replicas = Replicas::default();
        for _ in 0..STEPS {
            let (at, requests) = commands.entry(&replicas.state);
            let mut all: Vec<_> = requests.into_iter().map(|it| with_jobs(&mut rng, it)).collect();
            all.extend(job_commands(&mut rng, &replicas.state).into_iter().map(Request::from));
            all.extend(background(&mut rng, &replicas.state).into_iter().map(Request::from));
            for request in all {
                commands.remember(propose_checked(&mut replicas, UnixMs(at), request));
            }
            let connected = replicas.state.workers().keys().copied().collect();
            let planned = plan::decisions(&replicas.state, &connected).into_iter();
            let is_placement =
                |it: &Command| matches!(it, Command::AssignTask(_) | Command::TakeOverJob(_));
            let planned: Vec<Request> = planned.filter(is_placement).map(Request::from).collect();
            if !planned.is_empty() && rng.percent(70) {
                let applied = replicas.propose(UnixMs(at), planned);
                let refused = applied.answers.iter().find(|answer| answer.reply.is_err());
                assert_eq!(refused, None, "a fresh plan is accepted");
                commands.remember(applied.effects);
            }
        }
        replicas.agree();
        replicas.seen
    });
}

/// Applies one request, and checks that only a confirmation or an operator ended a job.
fn propose_checked(replicas: &mut Replicas, at: UnixMs, request: Request) -> Vec<Effect> {
    let command = request.command.clone();
    let before = submitted_jobs(&replicas.state);
    let applied = replicas.propose(at, vec![request]);
    let after = submitted_jobs(&replicas.state);
    for (task, (running, job)) in before {
        let seen = if let Some((now, same)) = after.get(&task) {
            assert_eq!((&same.name, same.started_at), (&job.name, job.started_at));
            assert!(same.phase >= job.phase && (running.stop.is_none() || now.stop.is_some()));
            assert!(!job.is_pinned || now.worker == running.worker, "a pinned job moved");
            let is_new = now.attempt != running.attempt;
            assert!(!is_new || running.is_orphaned(), "a followed job was taken over");
            vec![
                is_new.then_some("TakenOver"),
                (job.is_pinned && running.is_orphaned()).then_some("Pinned"),
                (running.stop.is_some() && running.is_orphaned()).then_some("StoppedOrphan"),
            ]
        } else if let Command::ReportTask(report) = &command {
            assert!(
                *report.is_job_over && report.token == running.token,
                "{report:?} ended {job:?}"
            );
            vec![Some("Confirmed")]
        } else {
            let is_forgotten = job.is_pinned && matches!(command, Command::ForgetWorker(_));
            assert!(is_forgotten || matches!(command, Command::AbandonJob(_)), "{command:?}");
            vec![Some("Abandoned")]
        };
        replicas.seen.extend(seen.into_iter().flatten().map(str::to_owned));
    }
    applied.effects
}

fn attempts(state: &State) -> impl Iterator<Item = (TaskId, &RunningAttempt)> {
    state.runs().iter().flat_map(|(&run, found)| {
        let tasks = found.tasks.iter().enumerate();
        tasks.filter_map(move |(at, task)| Some((TaskId::new(run, at), task.running_attempt()?)))
    })
}

fn submitted_jobs(state: &State) -> BTreeMap<TaskId, (RunningAttempt, Job)> {
    let with_job = |(task, running): (TaskId, &RunningAttempt)| {
        let job = running.job.as_deref().filter(|job| job.may_exist())?;
        Some((task, (running.clone(), job.clone())))
    };
    attempts(state).filter_map(with_job).collect()
}

/// Turns the tasks of a request into jobs, gives its worker the kind, or confirms its report.
fn with_jobs(rng: &mut Rng, mut request: Request) -> Request {
    if let Command::PutWorkflow(put) = &mut request.command {
        make_remote(rng, &mut put.definition);
    } else if let Command::StartRun(start) = &mut request.command
        && let WorkflowSource::Inline { definition, .. } = &mut start.source
    {
        make_remote(rng, definition);
    } else if let Command::RegisterWorker(register) = &mut request.command {
        let kinds = rng.percent(90).then(|| name("k")).into_iter().collect::<BTreeSet<_>>();
        register.kinds.0 = WorkerKinds { kinds, remote_slots: *rng.pick(&[0, 1, 5]) };
    } else if let Command::ReportTask(report) = &mut request.command {
        report.is_job_over.0 = rng.percent(40);
    }
    request
}

fn make_remote(rng: &mut Rng, definition: &mut Definition) {
    for task in &mut definition.tasks {
        if matches!(task.action, Action::Work { .. }) && rng.percent(80) {
            let slot = *rng.pick(&[SlotKind::Local, SlotKind::Remote]);
            task.demand.job.0 = Some(JobKind { kind: name("k"), slot });
        }
    }
}

/// Returns commands that keep a few workers and runs alive, and that sometimes lose a worker.
/// Without them, few random commands would find a running job.
fn background(rng: &mut Rng, state: &State) -> Vec<Command> {
    let mut commands = Vec::new();
    let workers: Vec<_> = state.workers().iter().collect();
    let known = (!workers.is_empty()).then(|| *rng.pick(&workers));
    let is_usable = |found: &Worker| found.slots_free_of(SlotKind::Remote) > 0;
    if rng.percent(10) || !state.workers().values().any(is_usable) {
        let last = known.filter(|_| rng.percent(70));
        commands.push(Command::RegisterWorker(RegisterWorker {
            last: last.map(|(&worker, found)| Registration { worker, epoch: found.epoch }),
            name: name("node"),
            labels: [].into(),
            slots: 3,
            resources: Resources { cpu_millis: 4_000, memory_bytes: 0 },
            containment: Containment::Pidns,
            lease: DurationMs(1),
            kinds: Since(WorkerKinds { kinds: [name("k")].into(), remote_slots: 5 }),
        }));
    } else if let Some((&worker, found)) = known.filter(|_| rng.percent(20)) {
        let cause = *rng.pick(&[LeaseEnd::Expired, LeaseEnd::Released]);
        commands.push(if found.is_live() {
            Command::EndLease(EndLease { worker, epoch: found.epoch, cause })
        } else {
            Command::ForgetWorker(ForgetWorker { worker })
        });
    }
    if state.ready_count() == 0 && attempts(state).count() < 3 {
        let line: &str = WORKFLOWS[rng.index(WORKFLOWS.len())];
        let definition = notation::workflow(line).expect("the workflow parses");
        let source = WorkflowSource::Inline { name: name("jobs"), definition };
        let run = RunId(Uuid::from_u128((1 << 64) + u128::from(rng.next_u64())));
        let priority = rng.percent(30).then_some(-PRIORITY_MAX);
        commands
            .push(Command::StartRun(Box::new(StartRun { priority, ..StartRun::new(run, source) })));
    }
    commands
}

/// Returns commands about the running attempts, some of which are invalid.
fn job_commands(rng: &mut Rng, state: &State) -> Vec<Command> {
    let workers: Vec<_> = state.workers().iter().map(|(&id, found)| (id, found.epoch)).collect();
    let one = |(task, running): (TaskId, &RunningAttempt)| {
        let RunningAttempt { attempt, token, worker, epoch, .. } = *running;
        let dispatch = Dispatch { task, attempt, token, worker, epoch };
        let update = |change| Command::UpdateJob(UpdateJob { dispatch, change });
        let (by, comment) = (String::new(), String::new());
        Some(match rng.below(40) {
            0 => Command::AbandonJob(AbandonJob { task, job: None, by, comment }),
            1 => Command::CancelRun(CancelRun {
                run: task.run,
                reason: comment,
                by,
                grace: None,
                is_bulk: Default::default(),
            }),
            2..=4 if !workers.is_empty() => {
                let (worker, epoch) = *rng.pick(&workers);
                Command::TakeOverJob(TakeOverJob { task, worker, epoch })
            }
            5..=8 => update(JobChange::Submitted { id: "id".to_owned(), link: None }),
            9..=16 => {
                let (outcome, usage) = (rng.pick(&OUTCOMES).clone(), Usage::default());
                let is_job_over = Since(rng.percent(50));
                #[rustfmt::skip]
                let report = ReportTask {
                    task, attempt, token, worker, epoch, outcome, usage, is_job_over,
                    error: Since(None),
                    files: Since(None), calls: Default::default(),
                };
                Command::ReportTask(report)
            }
            17.. if running.job.as_ref().is_some_and(|job| !job.may_exist()) => {
                update(JobChange::Submitting { is_pinned: rng.percent(30) })
            }
            _ => return None,
        })
    };
    attempts(state).take(6).filter_map(one).collect()
}
