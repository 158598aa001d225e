//! The verbs for remote jobs.

use quorate_model::command::{AbandonJob, JobChange, SetWorkerKinds, TakeOverJob, UpdateJob};
use quorate_model::{Attempt, Checkpoint, Doubt, Job, JobRecord, WorkerId, WorkerKinds, job_name};

use super::propose::{Args, next, required, take};
use super::{Outcome, Script};
use crate::notation;

impl Script {
    pub(super) fn set_kinds(&self, args: &mut Args<'_>) -> Outcome<SetWorkerKinds> {
        let worker: WorkerId = next(args, "worker")?;
        let epoch = take(args, "epoch")?.unwrap_or_else(|| self.epoch(worker));
        Ok(SetWorkerKinds { worker, epoch, kinds: kinds(args)? })
    }

    /// Builds an update from the worker of the latest or the given attempt.
    pub(super) fn update_job(&self, args: &mut Args<'_>) -> Outcome<UpdateJob> {
        let task = self.names.task(required(args, "task")?)?;
        let attempt =
            take(args, "attempt")?.unwrap_or(self.replicas.state.task(task)?.attempts_begun);
        let mut dispatch = *self.started.get(&(task, attempt)).ok_or("no such attempt")?;
        dispatch.worker = take(args, "worker")?.unwrap_or(dispatch.worker);
        dispatch.token = take(args, "token")?.unwrap_or(dispatch.token);
        let step = required(args, "change")?;
        let text = args.next_pos().unwrap_or_default().repeat(take(args, "times")?.unwrap_or(1));
        let change = match step {
            "submitting" => JobChange::Submitting { is_pinned: text == "pinned" },
            "submitted" => JobChange::Submitted { id: text, link: take(args, "link")? },
            "status" => {
                JobChange::Status { text, needs_operator: take(args, "operator")?.unwrap_or(false) }
            }
            "checkpoint" => {
                let sequence = take(args, "sequence")?.unwrap_or(1);
                let state = "x".repeat(take(args, "bytes")?.unwrap_or(0));
                let state = if text == "autocommit" { format!("{text:?}") } else { state };
                JobChange::Checkpoint(Checkpoint { sequence, id: text, state })
            }
            "doubt" => {
                let may_repeat = take(args, "repeat")?.unwrap_or(false);
                JobChange::InDoubt(Doubt { reason: text, may_repeat })
            }
            other => return Err(format!("no change {other}").into()),
        };
        Ok(UpdateJob { dispatch, change })
    }

    pub(super) fn take_over(&self, args: &mut Args<'_>) -> Outcome<TakeOverJob> {
        let task = self.names.task(required(args, "task")?)?;
        let worker: WorkerId = next(args, "worker")?;
        Ok(TakeOverJob { task, worker, epoch: self.epoch(worker) })
    }

    pub(super) fn abandon(&self, args: &mut Args<'_>) -> Outcome<AbandonJob> {
        let task = self.names.task(required(args, "task")?)?;
        let job = take(args, "job")?.map(|attempt| job_name(task, attempt));
        let comment = args.next_pos().unwrap_or_default().to_owned();
        Ok(AbandonJob { task, job, by: "ann".to_owned(), comment })
    }

    /// Says whether the job that an attempt named may be removed.
    pub(super) fn show_job_use(&self, args: &mut Args<'_>) -> Outcome<String> {
        let task = self.names.task(required(args, "task")?)?;
        let attempt: Attempt = next(args, "attempt")?;
        let is_unused = self.replicas.state.is_job_unused(&job_name(task, attempt));
        Ok(if is_unused { "unused\n" } else { "in use\n" }.to_owned())
    }

    /// Lets every attempt give up at once, and counts the take-overs until none is planned.
    pub(super) fn flap(&mut self, args: &mut Args<'_>) -> Outcome<String> {
        let task = required(args, "task")?;
        for count in 0..1_000 {
            let tick = format!("tick at={}", self.now.0 + 60_000);
            self.play(&[format!("report {task} lost"), tick])?;
            if self.play(&["plan".to_owned()])?.contains("nothing") {
                return Ok(format!("{count} take-overs\n"));
            }
            self.play(&["go".to_owned()])?;
        }
        Err("the take-overs never end".into())
    }
}

/// Reads `kinds=a,b` and `remote=N`.
pub(super) fn kinds(args: &mut Args<'_>) -> Outcome<WorkerKinds> {
    let kinds = args.take_key("kinds").into_iter().flat_map(|kinds| kinds.split(','));
    let kinds = kinds.map(notation::name).collect();
    Ok(WorkerKinds { kinds, remote_slots: take(args, "remote")?.unwrap_or_default() })
}

/// Shortens a job's name to the attempt that chose it.
fn short(name: &str) -> String {
    format!("job {}", name.rsplit('-').next().unwrap_or_default())
}

pub(super) fn job_line(job: &Job) -> String {
    let parts = [
        Some(format!("{} {:?}", short(&job.name), job.phase)),
        job.id.clone(),
        job.link.clone(),
        job.is_pinned.then(|| "pinned".to_owned()),
        (!job.status.is_empty()).then(|| format!("{} bytes of status", job.status.len())),
        job.orphan.map(|orphan| format!("orphaned until {}", orphan.due)),
    ];
    format!(" [{}]", parts.into_iter().flatten().collect::<Vec<_>>().join(", "))
}

pub(super) fn record_line(JobRecord { name, end, note, .. }: &JobRecord) -> String {
    let note = if note.is_empty() { String::new() } else { format!(": {note}") };
    format!(" [{} {end:?}{note}]", short(name))
}
