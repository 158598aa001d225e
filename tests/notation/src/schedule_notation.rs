//! A one-line notation for schedules.

use quorate_model::workflow::{CatchUp, Pacing, ScheduleDefinition, Timing};
use quorate_model::{AssetCondition, AssetTerm, DurationMs, Json, MAIN, UnixMs};
use serde_json::json;

use super::notation::name;

/// Parses schedules such as `every=1000;evening:cron=0_18_*_*_*:zone=Europe/Paris`.
///
/// Semicolons separate schedules, and colons separate a schedule's parts. The first part is its
/// name, omitted for the main schedule. The timing is `cron=` with `_` for spaces, `quartz=`,
/// `every=`, or `at=` with comma-separated times. The options are
/// `zone= start= end= jitter= calendar= paused= give=NAME/VALUE catchup=none|last|all/WINDOW/LIMIT`.
/// After `catchup=`, `paced=now` or `paced=from_start` paces it, with `/FIRST_WINDOW` if needed.
/// `skip_paused=true` may follow it too. `assets=a&b|c` adds assets; `&` binds tighter.
pub fn schedules(line: &str) -> Result<Vec<ScheduleDefinition>, String> {
    line.split(';').map(schedule).collect()
}

fn schedule(text: &str) -> Result<ScheduleDefinition, String> {
    let mut definition = ScheduleDefinition::new(name(MAIN), Timing::At { instants: Vec::new() });
    for option in text.split(':') {
        let Some((key, value)) = option.split_once('=') else {
            definition.name = name(option);
            continue;
        };
        let number = |text: &str| text.parse::<u64>().map_err(|error| format!("{key}: {error}"));
        match key {
            "cron" | "quartz" => {
                let pattern = value.replace('_', " ");
                definition.timing = Timing::Cron { pattern, is_quartz: key == "quartz" };
            }
            "every" => definition.timing = Timing::Every { period: DurationMs(number(value)?) },
            "at" => {
                let instants = value.split(',').map(|at| Ok(UnixMs(number(at)?)));
                definition.timing =
                    Timing::At { instants: instants.collect::<Result<_, String>>()? };
            }
            "zone" => definition.timezone = Some(value.to_owned()),
            "start" => definition.start = Some(UnixMs(number(value)?)),
            "end" => definition.end = Some(UnixMs(number(value)?)),
            "catchup" => definition.catch_up = catch_up(value)?,
            "paced" => {
                let window = value.split_once('/').map(|(_, window)| number(window)).transpose()?;
                let (from_start, first_window) =
                    (value.starts_with("from_start"), window.map(DurationMs));
                definition.catch_up.pacing.0 = Some(Pacing { from_start, first_window });
            }
            "assets" => definition.assets.0 = Some(assets(value)),
            "skip_paused" => definition.catch_up.skips_paused.0 = value == "true",
            "calendar" => definition.calendar = Some(name(value)),
            "jitter" => definition.jitter = DurationMs(number(value)?),
            "paused" => definition.paused.0 = value == "true",
            "give" => {
                let (name, value) = value.split_once('/').unwrap_or((value, ""));
                definition.params = Json::new(&json!({name: value}));
            }
            _ => return Err(format!("no option {key}")),
        }
    }
    Ok(definition)
}

fn assets(text: &str) -> AssetCondition {
    let (mut terms, mut groups) = (Vec::new(), 0);
    for group in text.split('|') {
        terms.extend(group.split('&').map(|name| AssetTerm::Asset(name.to_owned())));
        terms.push(AssetTerm::All(group.split('&').map(|_| 1).sum()));
        groups += 1;
    }
    terms.push(AssetTerm::Any(groups));
    AssetCondition(terms)
}

/// Parses `last`, `all/WINDOW` or `all/WINDOW/LIMIT`. A window of 0 means no window.
fn catch_up(text: &str) -> Result<CatchUp, String> {
    let mut parts = text.split('/');
    let mode = json!(parts.next().unwrap_or_default());
    let mode = serde_json::from_value(mode).map_err(|error| error.to_string())?;
    let numbers: Result<Vec<u64>, _> = parts.map(str::parse).collect();
    let numbers = numbers.map_err(|error| format!("{text}: {error}"))?;
    let window = numbers.first().copied().filter(|&window| window > 0).map(DurationMs);
    let limit = numbers.get(1).map_or(Ok(CatchUp::LIMIT_DEFAULT), |&limit| u32::try_from(limit));
    let limit = limit.map_err(|error| format!("{text}: {error}"))?;
    Ok(CatchUp { mode, window, limit, ..CatchUp::default() })
}
