//! Schedules that move at random moments, judged by plain arithmetic on the days of 1970.

use std::collections::BTreeMap;

use quorate_model::command::{PutWorkflow, UpgradeCluster};
use quorate_model::format::Since;
use quorate_model::plan::{Dates, DueSchedule, MemoryDates};
use quorate_model::{Command, FormatVersion, ScheduleId, UnixMs};

use crate::replicas::Replicas;
use crate::rng::{Rng, with_seeds};
use crate::{notation, schedule_notation};

const HOUR: u64 = 3_600_000;
const DAY: u64 = 24 * HOUR;

/// Returns the number of the day, the week or the month that holds a day.
fn unit_of(kind: u64, day: u64) -> u64 {
    let months = [31, 59, 90, 120, 151, 181, 212, 243, 273, 304, 334];
    match kind {
        0 => day,
        1 => (day + 3) / 7,
        _ => months.into_iter().filter(|&start| start <= day).map(|_| 1).sum(),
    }
}

#[test]
fn each_day_week_or_month_has_one_time_and_the_intervals_join() {
    with_seeds(600, &[], |seed| {
        let (mut rng, mut replicas, name) =
            (Rng::new(seed), Replicas::default(), notation::name("w"));
        let upgrade = UpgradeCluster { to: FormatVersion::LATEST, release_hold: false };
        replicas.propose(UnixMs(1), vec![Command::UpgradeCluster(upgrade).into()]);
        let (kind, (zone, offset)) =
            (rng.below(3), *rng.pick(&[("UTC", 0), ("Asia/Tokyo", 9 * HOUR)]));
        let (mut now, mut expected) = (DAY, Vec::new());
        for step in 0..4 {
            let days = match kind {
                0 => "*_*_*".to_owned(),
                1 => format!("*_*_{}", rng.below(7)),
                _ => format!("{}_*_*", 1 + rng.below(28)),
            };
            let line = format!("cron=0_{}_{days}:zone={zone}", rng.below(24));
            let mut definition = notation::workflow("a").unwrap();
            definition.schedules = schedule_notation::schedules(&line).unwrap();
            definition.schedules[0].shares_intervals = Since(true);
            let put =
                PutWorkflow { name: name.clone(), definition, expected: None, commit: Since(None) };
            replicas.propose(UnixMs(now), vec![Command::PutWorkflow(put).into()]);
            let id = ScheduleId { workflow: name.clone(), name: notation::name("main") };
            let due = DueSchedule::find(&replicas.state, &id).unwrap();
            let next = due.ticks().unwrap().next(UnixMs(now)).unwrap();
            now += if step == 0 {
                70 * DAY
            } else {
                let span = *rng.pick(&[DAY, 9 * DAY, 40 * DAY]);
                rng.below(span)
            };
            expected.extend((next.0 <= now).then_some(next));
        }
        let source = MemoryDates { state: &replicas.state, archived: &BTreeMap::new() };
        let mut dates =
            Dates::new(&source).list(&name, UnixMs(40 * DAY)..UnixMs(300 * DAY), 1_000).unwrap();
        dates.reverse();
        // From 10 February to 27 October, only 259 days of Tokyo and seven months are whole.
        assert!(dates.len() >= [259, 36, 7][usize::try_from(kind).unwrap()], "kind {kind}");
        for [one, next] in dates.array_windows() {
            let [first, second] = [one, next].map(|it| unit_of(kind, (it.at.0 + offset) / DAY));
            assert_eq!((second, next.since), (first + 1, one.at), "kind {kind}");
        }
        let mut fired = expected.into_iter().filter(|at| at.0 >= 40 * DAY);
        assert!(fired.all(|at| dates.iter().any(|date| date.at == at)));
        replicas.seen
    });
}
