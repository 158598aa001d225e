//! Notes an interval of whole days in a time zone whose clocks change.

use quorate_expression::Zone;
use quorate_model::UnixMs;
use quorate_model::plan::Ticks;
use quorate_model::workflow::{ScheduleDefinition, Timing};

use super::WorkflowSettings;
use crate::diagnostic::Diagnostic;
use crate::section::{Item, Reader};
use crate::warning::Warning;

const DAY_MS: u64 = 24 * 3_600_000;

pub(super) fn check(
    reader: &mut Reader<'_>,
    item: Item<'_, '_>,
    declared: &ScheduleDefinition,
    around: WorkflowSettings<'_>,
    now: UnixMs,
) {
    let Timing::Every { period } = declared.timing else { return };
    let from = declared.start.unwrap_or(now);
    let changing = |name| {
        let zone = Zone::named(name)?;
        let change = zone.next_change(from.0)?;
        declared.end.is_none_or(|end| change <= end.0).then_some((name, zone))
    };
    let names = declared.timezone.as_deref().into_iter().chain(around.timezone);
    let Some((name, zone)) = names.filter(|_| period.0 % DAY_MS == 0).find_map(changing) else {
        return;
    };
    let message = format!(
        "this interval counts days of 24 hours, so its time of day moves when the clocks change \
         in {name}, and a day can get two runs or none"
    );
    let first =
        Ticks::of(declared, None).ok().and_then(|it| it.next(UnixMs(from.0.saturating_sub(1))));
    let first: Option<jiff::civil::DateTime> =
        first.and_then(|at| zone.date_time(at.0).get(..19)?.parse().ok());
    let (hour, minute) = first.map_or((0, 0), |at| (at.hour(), at.minute()));
    let days = match (period.0 / DAY_MS, first) {
        (7, Some(at)) => format!("* * {}", at.weekday().to_sunday_zero_offset()),
        _ => "* * *".to_owned(),
    };
    let help = format!("for a fixed time of day, use cron: `cron: \"{minute} {hour} {days}\"`");
    let found = Diagnostic::remark(Warning::DriftingInterval, message).with_help(help);
    reader.report.add(found.at(item.node.place.span, item.path.to_string()));
}
