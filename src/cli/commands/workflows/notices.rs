//! The notes and warnings that `apply` and `submit` print about the workflows that they store.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use quorate_client::{Client, Error};
use quorate_model::workflow::EventSource;
use quorate_model::{Name, PauseScope, ScheduleId, Settings, UnixMs};
use quorate_spec::{Parsed, Warning};
use quorate_wire::view::{DeployedWorkflow, Secret, forecast};

use super::schedule::{print_backlog, recovery_hint};
use super::{calendar, target};
use crate::render::local_time;
use crate::render::stdio::{eprint_line, eprint_warning};
use crate::session::accepted::{is_accepted_for, warn_about};
use crate::session::connect::now_ms;

/// With more scheduled workflows than this, one listing of all schedules replaces their requests.
const SINGLE_LOOKUPS_MAX: usize = 20;

/// More paused schedules than this are summarized, so that they do not bury the warnings.
const PAUSED_SHOWN_MAX: usize = 5;

/// Warns about the schedules and triggers that a file removes. Returns whether it warned.
pub(crate) fn warn_about_removals(parsed: &Parsed, before: Option<&DeployedWorkflow>) -> bool {
    let (Some(before), definition) = (before, &parsed.definition) else { return false };
    let schedules = before
        .schedules
        .iter()
        .filter(|name| definition.schedules.iter().all(|kept| kept.name != **name))
        .map(|name| ScheduleId { workflow: parsed.name.clone(), name: name.clone() })
        .map(|id| (Warning::RemovedSchedule, format!("schedule {id}")));
    let triggers = before
        .triggers
        .iter()
        .filter(|name| definition.triggers.iter().all(|kept| kept.name != **name))
        .map(|name| (Warning::RemovedTrigger, format!("trigger {name} of {}", parsed.name)));
    let mut removed: Vec<_> = schedules.chain(triggers).collect();
    removed.retain(|(warning, _)| !is_accepted_for(&parsed.name, *warning));
    for (warning, what) in &removed {
        warn_about(
            &parsed.name,
            *warning,
            format_args!("this file removes {what}, which it does not define"),
        );
    }
    !removed.is_empty()
}

/// Reports when the schedules of some files run next, and which references are missing. Each file
/// comes with the version that it replaces. The `declared` calendars take precedence over the
/// cluster's. Unless this is a dry run, also reports the pending catch-up of paused schedules.
pub(crate) async fn report(
    client: &Client,
    files: &[(&Parsed, Option<&DeployedWorkflow>)],
    declared: &Settings,
    is_dry_run: bool,
) -> Result<(), Error> {
    let all: Vec<&Parsed> = files.iter().map(|(parsed, _)| *parsed).collect();
    warn_missing_secrets(client, &all).await?;
    let has_starts =
        |it: &&Parsed| it.definition.schedules.len() + it.definition.triggers.len() > 0;
    if all.iter().any(has_starts) && !target::has_schedules_on(client).await? {
        let namespace = client.namespace();
        eprint_line(format_args!("schedules and file triggers are off in namespace {namespace}"));
        return Ok(());
    }
    let paused = paused_schedules(client, &all).await?;
    let uses_calendar =
        all.iter().flat_map(|it| &it.definition.schedules).any(|it| it.calendar.is_some());
    let mut calendars =
        if uses_calendar { calendar::fetch_all(client).await? } else { Settings::default() };
    let declared = declared.iter().map(|(name, calendar)| (name.clone(), calendar.clone()));
    Arc::make_mut(&mut calendars).extend(declared);
    let shared = if uses_calendar { shared_with(client, "calendar").await? } else { Vec::new() };
    let is_own = |id: &&ScheduleId| all.iter().any(|parsed| parsed.name == id.workflow);
    let count = paused.keys().filter(is_own).count();
    let is_brief = count > PAUSED_SHOWN_MAX;
    for (parsed, before) in files {
        let is_held = before.is_some_and(|before| before.paused);
        let is_paused = |id: &ScheduleId| is_held || paused.contains_key(id);
        print_next_times(parsed, &calendars, &shared, is_paused, is_brief);
        for schedule in &parsed.definition.schedules {
            let id = ScheduleId { workflow: parsed.name.clone(), name: schedule.name.clone() };
            let Some(&scope) = paused.get(&id).filter(|_| !is_dry_run && !is_brief) else {
                continue;
            };
            let view = client.schedule(&id).await?;
            // The corrected file ends that pause.
            let ends =
                view.pause.as_ref().is_some_and(|it| it.by == quorate_spec::migrate::PAUSED_BY);
            if !ends && view.backlog.is_some_and(|left| left.starts + left.leaves_out > 0) {
                print_backlog(&view, Some(&recovery_hint(&id, scope)));
            }
        }
    }
    if is_brief {
        eprint_line(format_args!(
            "{count} schedules are paused; `quorate schedule ls` lists them, and `quorate schedule \
             resume NAME --dry-run` counts the runs that one would catch up"
        ));
    }
    Ok(())
}

/// Lists the settings of a kind that other namespaces share with the client's.
pub(crate) async fn shared_with(client: &Client, kind: &str) -> Result<Vec<Name>, Error> {
    let shares = match client.shares().await {
        Err(error) if error.status() == Some(404) => return Ok(Vec::new()),
        shares => shares?.into_iter().filter(|share| share.kind == kind),
    };
    Ok(shares.map(|share| share.name).filter(|name| !name.is_in(client.namespace())).collect())
}

async fn paused_schedules(
    client: &Client,
    files: &[&Parsed],
) -> Result<BTreeMap<ScheduleId, PauseScope>, Error> {
    let scheduled = files.iter().filter(|parsed| !parsed.definition.schedules.is_empty());
    let mut filters: Vec<_> = scheduled.map(|parsed| Some(parsed.name.as_str())).collect();
    if filters.len() > SINGLE_LOOKUPS_MAX {
        filters = vec![None];
    }
    let mut paused = BTreeMap::new();
    for filter in filters {
        let found = client.schedules(filter).await?.into_iter();
        paused.extend(found.filter_map(|found| Some((found.id, found.pause?.scope))));
    }
    Ok(paused)
}

fn print_next_times(
    parsed: &Parsed,
    calendars: &Settings,
    shared: &[Name],
    is_paused: impl Fn(&ScheduleId) -> bool,
    omits_paused: bool,
) {
    for upcoming in forecast(&parsed.definition, calendars, UnixMs(now_ms()), 1) {
        let id = ScheduleId { workflow: parsed.name.clone(), name: upcoming.schedule };
        let mut specs = parsed.definition.schedules.iter();
        let has_assets = specs.any(|it| it.name == id.name && it.assets.is_some());
        match (upcoming.but_for, upcoming.next.first()) {
            (Some(name), _) if shared.iter().any(|one| one.local() == name) => eprint_line(
                format_args!("{id} uses shared calendar {name}; see `quorate schedule next {id}`"),
            ),
            (Some(name), _) => warn_about(
                &parsed.name,
                Warning::MissingCalendar,
                format_args!(
                    "{id} uses missing calendar {name}; run `quorate calendar set {}`",
                    parsed.name.namespace().resolve(&name)
                ),
            ),
            (None, Some(_)) if omits_paused && is_paused(&id) => {}
            (None, Some(next)) => {
                let state =
                    if is_paused(&id) { "is paused; it would next run" } else { "next runs" };
                eprint_line(format_args!("{id} {state} at {}", local_time::show(next.at)));
            }
            (None, None) if has_assets => {
                let state = if is_paused(&id) { "is paused; it would run" } else { "runs" };
                eprint_line(format_args!("{id} {state} when its assets are updated"));
            }
            (None, None) => warn_about(
                &parsed.name,
                Warning::ExpiredSchedule,
                format_args!("{id} has no future scheduled times"),
            ),
        }
    }
}

/// Warns about webhook triggers whose signing secret is not set.
async fn warn_missing_secrets(client: &Client, files: &[&Parsed]) -> Result<(), Error> {
    let mut present = BTreeSet::new();
    let triggers: Vec<_> = files
        .iter()
        .filter(|it| !is_accepted_for(&it.name, Warning::MissingWebhookSecret))
        .flat_map(|parsed| &parsed.definition.triggers)
        .collect();
    for trigger in triggers {
        let EventSource::Webhook { secret } = &trigger.source else { continue };
        if present.contains(secret) {
            continue;
        }
        match client.setting::<Secret>(secret.as_str()).await {
            Ok(_) => present.extend([secret]),
            Err(Error::Problem(problem)) if problem.code == "no-such-setting" => {
                let shared = shared_with(client, "secret").await?;
                if shared.iter().any(|name| name.local() == *secret) {
                    continue;
                }
                eprint_warning(
                    Warning::MissingWebhookSecret,
                    format_args!(
                        "trigger {} rejects all requests until you run `quorate secret set {}`",
                        trigger.name,
                        client.namespace().resolve(secret)
                    ),
                );
            }
            Err(error) => return Err(error),
        }
    }
    Ok(())
}
