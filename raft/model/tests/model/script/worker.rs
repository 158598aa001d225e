//! The verbs for worker registration, clock drift and leases.

use quorate_model::command::{
    AdjustLease, EndLease, RecordClockDrift, RecordRollback, RegisterWorker, SetWorkerOutdated,
    SetWorkerProfile,
};
use quorate_model::format::Since;
use quorate_model::plan::{WorkerOffer, demand};
use quorate_model::workflow::Resources;
use quorate_model::{
    Containment, DurationMs, Epoch, LeaseEnd, LogIndex, Registration, WorkerId, WorkerProfile,
};

use super::propose::{Args, labels, next, required, take};
use super::{Outcome, Script};
use crate::notation;

impl Script {
    pub(super) fn register(&self, args: &mut Args<'_>) -> Outcome<RegisterWorker> {
        let worker: Option<WorkerId> = args.next_pos().map(str::parse).transpose()?;
        let epoch = take(args, "last")?;
        let last = worker.map(|worker| {
            let epoch = epoch.unwrap_or_else(|| self.epoch(worker));
            Registration { worker, epoch }
        });
        let slots = take(args, "slots")?.unwrap_or(1);
        let lease = DurationMs(take(args, "lease")?.unwrap_or(10_000));
        let containment = match args.take_key("containment") {
            Some(text) => containment(text)?,
            None => Containment::Pidns,
        };
        let cpu_millis = take(args, "cpu")?.unwrap_or_default();
        let memory_bytes = take(args, "memory")?.unwrap_or_default();
        let resources = Resources { cpu_millis, memory_bytes };
        let kinds = Since(super::job::kinds(args)?);
        let (name, labels) = (notation::name("node"), labels(args)?);
        Ok(RegisterWorker { last, name, labels, slots, resources, containment, lease, kinds })
    }

    /// `profile WORKER [ephemeral]`, with the keys of `register`.
    pub(super) fn profile(&self, args: &mut Args<'_>) -> Outcome<SetWorkerProfile> {
        let worker: WorkerId = next(args, "worker")?;
        let (is_ephemeral, epoch) = (args.next_pos() == Some("ephemeral"), self.epoch(worker));
        let RegisterWorker { name, labels, slots, resources, containment, .. } =
            self.register(args)?;
        let profile = WorkerProfile { name, labels, slots, resources, containment, is_ephemeral };
        Ok(SetWorkerProfile { worker, epoch, profile })
    }

    /// `demand [max=N]`, with the keys of `register`.
    pub(super) fn show_demand(&self, args: &mut Args<'_>) -> Outcome<String> {
        let mut offer = WorkerOffer::default();
        offer.max = take(args, "max")?.unwrap_or(100);
        let RegisterWorker { labels, slots, resources, kinds, .. } = self.register(args)?;
        (offer.labels, offer.slots, offer.resources, offer.kinds) =
            (labels, slots, resources, kinds.0);
        Ok(format!("{:?}\n", demand(&self.replicas.state, &offer)))
    }

    pub(super) fn epoch(&self, worker: WorkerId) -> Epoch {
        self.replicas.state.workers().get(&worker).map_or(Epoch(0), |found| found.epoch)
    }

    pub(super) fn outdated(&self, args: &mut Args<'_>) -> Outcome<SetWorkerOutdated> {
        let worker: WorkerId = next(args, "worker")?;
        let epoch = take(args, "epoch")?.unwrap_or_else(|| self.epoch(worker));
        Ok(SetWorkerOutdated { worker, epoch, is_outdated: true })
    }

    pub(super) fn judge(&self, args: &mut Args<'_>) -> Outcome<RecordClockDrift> {
        let worker: WorkerId = next(args, "worker")?;
        let epoch = take(args, "epoch")?.unwrap_or_else(|| self.epoch(worker));
        let is_sound = required(args, "sound or unsound")? == "sound";
        let drift_ppm = take(args, "ppm")?.unwrap_or_default();
        Ok(RecordClockDrift { worker, epoch, drift_ppm, is_sound })
    }

    pub(super) fn adjust_lease(&self, args: &mut Args<'_>) -> Outcome<AdjustLease> {
        let change = required(args, "change")?.to_owned();
        if change == "extend" {
            return Ok(AdjustLease::Extend {
                worker: args.next_pos().map(str::parse).transpose()?,
            });
        }
        let (worker, number): (WorkerId, u64) = (next(args, "worker")?, next(args, "number")?);
        let epoch = take(args, "epoch")?.unwrap_or_else(|| self.epoch(worker));
        match change.as_str() {
            "end_extension" => Ok(AdjustLease::EndExtension { worker, index: LogIndex(number) }),
            "end_grace" => Ok(AdjustLease::EndGrace { worker, epoch, grace: DurationMs(number) }),
            other => Err(format!("no change {other}").into()),
        }
    }

    pub(super) fn lease_ends(&self, args: &mut Args<'_>) -> Outcome<EndLease> {
        let worker: WorkerId = next(args, "worker")?;
        let cause = match args.next_pos() {
            Some("released") => LeaseEnd::Released,
            None => LeaseEnd::Expired,
            Some(other) => return Err(format!("no cause {other}").into()),
        };
        let epoch = take(args, "epoch")?.unwrap_or_else(|| self.epoch(worker));
        Ok(EndLease { worker, epoch, cause })
    }
}

fn containment(text: &str) -> Outcome<Containment> {
    let known = Containment::ALL.into_iter().find(|known| known.text() == text);
    Ok(known.ok_or_else(|| format!("no containment {text}"))?)
}

pub(super) fn rollback(args: &mut Args<'_>) -> Outcome<RecordRollback> {
    let (seen, worker) = (quorate_model::LogIndex(next(args, "entry")?), next(args, "worker")?);
    Ok(RecordRollback { node: 1, rollback: quorate_model::Rollback { seen, worker } })
}
