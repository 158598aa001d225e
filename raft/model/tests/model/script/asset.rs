//! The verbs for schedules on assets.

use std::fmt::Write as _;

use quorate_model::command::{ConsumeAssets, ImportAssets};
use quorate_model::{AssetEvent, Json, ScheduleId, State, UnixMs, plan};

use super::propose::{Args, next, required, take};
use super::{Outcome, names};

/// `consume RUN SCHEDULE`, as the leader would. `after=` makes it the plan of an earlier leader.
pub(super) fn consume(state: &State, args: &mut Args<'_>) -> Outcome<ConsumeAssets> {
    let (run, schedule) = (names::run(required(args, "run")?)?, next(args, "schedule")?);
    let due = plan::due_assets(state).into_iter().find(|it| it.id == schedule);
    let mut command =
        due.ok_or("not due")?.command(run, |given: &Json, _| Ok(given.clone().into()));
    command.after = take(args, "after")?.unwrap_or(command.after);
    Ok(command)
}

/// `import_assets SCHEDULE ASSET...`
pub(super) fn import(args: &mut Args<'_>) -> Outcome<ImportAssets> {
    let schedule = next(args, "schedule")?;
    let event =
        |it: &str| AssetEvent { asset: it.to_owned(), at: UnixMs(0), source: None, extra: None };
    Ok(ImportAssets {
        schedule,
        events: std::iter::from_fn(|| args.next_pos()).map(event).collect(),
    })
}

/// `assets SCHEDULE`
pub(super) fn show(state: &State, args: &mut Args<'_>) -> Outcome<String> {
    let id: ScheduleId = next(args, "schedule")?;
    let queue = state.asset_queue(&id).ok_or("no queue")?;
    let is_due = plan::due_assets(state).iter().any(|it| it.id == id);
    let pending = Vec::from_iter(queue.pending_assets()).join(", ");
    let mut text = format!("pending [{pending}], due {is_due}, dropped {}\n", queue.dropped);
    for (_, AssetEvent { asset, source, extra, .. }) in &queue.events {
        let from = source.as_ref().map(|it| format!("{} {:?}", it.task, it.item));
        let extra = extra.as_ref().map_or("", Json::as_str);
        writeln!(text, "  {asset} from {} {extra:.20}", from.as_deref().unwrap_or("an import"))?;
    }
    Ok(text.replace(" \n", "\n"))
}
