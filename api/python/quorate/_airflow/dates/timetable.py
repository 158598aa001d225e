"""Translates the timetable of a DAG to the keys of a workflow."""

from __future__ import annotations

import functools
import importlib
from collections.abc import Callable
from dataclasses import dataclass, field
from datetime import datetime, timedelta
from itertools import islice
from typing import Any

from .cron import INSTANT, UTC, Cron, Unsupported, clock_changes, merge, offset, pattern
from .runs import interval_labels, plain

EVENTS_MAX = 1000
# Enough for a clock change to fall on each of its possible days of the month.
CHECKED_YEARS = 12

_EPOCH = datetime(1970, 1, 1, tzinfo=UTC)
_SECOND = timedelta(seconds=1)
_USE_CRON = "use a cron pattern, or set `schedule=None` and start the runs from outside"


@dataclass
class Plan:
    """Top-level keys and labels for the workflow. A warning is a message and its help."""

    keys: dict[str, Any] = field(default_factory=dict)
    labels: dict[str, str] = field(default_factory=dict)
    warnings: list[tuple[str, str]] = field(default_factory=list)
    # Returns a time near the given one at which a run can start.
    after: Callable[[datetime], datetime | None] = plain


@dataclass(frozen=True)
class _Bounds:
    start: datetime | None
    end: datetime | None
    catchup: bool
    now: datetime


def plan(dag: Any, now: datetime | None = None) -> Plan:
    """Translate a DAG's timetable, or raise `Unsupported`. The keys do not depend on `now`."""
    timetable = dag.timetable
    if _name(timetable) == "AssetOrTimeSchedule":
        timetable = timetable.timetable
    name = _name(timetable)
    if name not in _KINDS:
        raise Unsupported(f"the timetable {name} is not supported", _USE_CRON)
    bounds = _bounds(dag, now or datetime.now(UTC))
    found = _KINDS[name](scheduler_timetable(timetable), bounds)
    found.keys.setdefault("timezone", _zone(dag.timezone) or "UTC")
    return found


def _name(timetable: Any) -> str:
    kind = type(timetable)
    if not kind.__module__.startswith(("airflow.timetables.", "airflow.sdk.")):
        raise Unsupported(f"the custom timetable {kind.__name__} is not supported", _USE_CRON)
    return str(kind.__name__)


def summary(dag: Any) -> str:
    """Return Airflow's short form of a DAG's schedule, such as its cron pattern."""
    return str(scheduler_timetable(dag.timetable).summary)


def scheduler_timetable(timetable: Any) -> Any:
    """Return the class with the logic. From Airflow 3.2, a DAG holds only a description."""
    if not type(timetable).__module__.startswith("airflow.sdk."):
        return timetable
    encoders = importlib.import_module("airflow.serialization.encoders")
    return encoders.coerce_to_core_timetable(timetable)


def _bounds(dag: Any, now: datetime) -> _Bounds:
    start = min((plain(it.start_date) for it in [dag, *dag.tasks] if it.start_date), default=None)
    ends = [dag, *dag.tasks] if all(it.end_date for it in dag.tasks) else [dag]
    end = max((plain(it.end_date) for it in ends if it.end_date), default=None)
    for task in dag.tasks:
        own_start, own_end = (it and plain(it) for it in (task.start_date, task.end_date))
        starts_later = own_start and own_start != start and (dag.catchup or own_start > now)
        if starts_later or (own_end and own_end != end):
            key = "start_date" if starts_later else "end_date"
            raise Unsupported(
                f"task {task.task_id} has its own {key}, so Airflow leaves it out of some runs",
                f"set {key} only on the DAG, and let the task skip itself for other dates",
            )
    if start and start <= _EPOCH and dag.catchup:
        raise Unsupported("catch-up cannot start at or before 1970-01-01", "set a later start_date")
    return _Bounds(start, end, bool(dag.catchup), now)


def _zone(zone: Any) -> str | None:
    name = getattr(zone, "key", None) or getattr(zone, "zone", None)
    if name or zone.utcoffset(None) is None:
        return name
    hours, rest = divmod(zone.utcoffset(None), timedelta(hours=1))
    if rest or not -12 <= hours <= 14:
        return None
    # The names of these zones have the opposite sign.
    return f"Etc/GMT{-hours:+d}" if hours else "UTC"


def _text(time: datetime) -> str:
    return time.isoformat(timespec="milliseconds").replace(".000", "").replace("+00:00", "Z")


def _duration(value: Any) -> timedelta:
    """Read a timedelta or a relativedelta."""
    units = ("days", "hours", "minutes", "seconds", "microseconds")
    if isinstance(value, timedelta):
        is_fixed = not (getattr(value, "months", 0) or getattr(value, "years", 0))
        length = timedelta(seconds=value.total_seconds())
    else:
        parts = {unit: getattr(value, unit) for unit in units}
        is_fixed, length = value == type(value)(**parts), timedelta(**parts)
    if not is_fixed or length % _SECOND:
        raise Unsupported(
            f"the interval {value!r} is not a fixed number of whole seconds",
            "use a timedelta, or a cron pattern such as `0 0 1 * *`",
        )
    return length


def _scheduled(timing: dict[str, Any], catchup: bool, **options: str) -> Plan:
    """Like Airflow, create a run only below `max_active_runs`, and look back to the start."""
    policy = {"mode": "all" if catchup else "last", "paced": True, "from_start": True, **options}
    return Plan({"schedule": [timing], "catchup": policy})


def _never() -> Plan:
    message = "the schedule has no time between start_date and end_date"
    return Plan(warnings=[(message, "the DAG runs only when you start it")])


def _range(start: datetime | None, end: datetime | None) -> dict[str, str]:
    return {key: _text(it) for key, it in (("start", start), ("end", end)) if it and it > _EPOCH}


def _once(_: Any, bounds: _Bounds) -> Plan:
    if not bounds.start or bounds.start <= _EPOCH:
        raise Unsupported(
            "`@once` needs a start_date after 1970-01-01", "set start_date to the date of the run"
        )
    if bounds.end and bounds.end < bounds.start:
        return _never()
    return _scheduled({"at": _text(bounds.start)}, catchup=True)


def _events(timetable: Any, bounds: _Bounds) -> Plan:
    if timetable.restrict_to_events:
        raise Unsupported("`restrict_to_events` is not supported", "remove the argument")
    times = [plain(it) for it in timetable.event_dates]
    times = [it for it in times if (bounds.start or _EPOCH) <= it <= (bounds.end or it)]
    if times != sorted(times):
        raise Unsupported("the events are out of order, so Airflow skips some", "sort the events")
    if len(times) > EVENTS_MAX:
        raise Unsupported(f"too many events ({len(times)}); the limit is {EVENTS_MAX}", _USE_CRON)
    if not times:
        return _never()
    timing = {"at": [_text(it) for it in times]}
    if bounds.catchup:
        return _scheduled(timing, catchup=True)
    # A backfill takes the events of the newest DAG, as `from_start` ensures for the other kinds.
    return Plan({"schedule": [timing], "share_intervals": False})


def _every(period: timedelta, start: datetime, end: datetime | None, catchup: bool) -> Plan:
    if start < _EPOCH:
        start = _EPOCH + (start - _EPOCH) % period
    if end and end < start:
        return _never()
    found = _scheduled({"every": f"{period // _SECOND}s", **_range(start, end)}, catchup)
    found.after = lambda time: time + (start - time) % period
    return found


def _delta_trigger(timetable: Any, bounds: _Bounds) -> Plan:
    start = bounds.start or _EPOCH
    found = _every(_duration(timetable._delta), start, bounds.end, bounds.catchup)
    found.labels = interval_labels(_duration(timetable._interval))
    if not bounds.catchup and start < bounds.now:
        message = f"the interval counts from {_text(start)}, not from when the DAG is unpaused"
        found.warnings.append((message, "a cron pattern has the same times in both programs"))
    return found


def _delta_interval(timetable: Any, bounds: _Bounds) -> Plan:
    period, start = _duration(timetable._delta), bounds.start or _EPOCH
    # Without catch-up, Airflow counts from 1970, unless it begins with the very first interval.
    if not bounds.catchup and (start - _EPOCH) % period:
        start += (_EPOCH - start) % period
        if start + period > bounds.now:
            raise Unsupported(
                "the data intervals depend on when the DAG is unpaused",
                f"set `catchup=True`, or set start_date to {_text(start)}",
            )
    found = _every(period, start + period, bounds.end and bounds.end + period, bounds.catchup)
    found.labels = interval_labels(period)
    return found


def _cron(timetables: list[Any], bounds: _Bounds) -> Cron:
    zone = _zone(timetables[0]._timezone)
    if zone is None:
        raise Unsupported(
            f"the time zone {timetables[0]._timezone} has no name",
            'use a named zone, as in `pendulum.datetime(2026, 1, 1, tz="Asia/Kolkata")`',
        )
    expressions = tuple(it._expression for it in timetables)
    cron = Cron(merge(expressions), zone)
    pattern(cron.expression)
    first = bounds.start if bounds.start and bounds.catchup else bounds.now
    last = bounds.now.replace(year=bounds.now.year + CHECKED_YEARS, day=1)
    if bounds.end:
        last = min(last, cron.after(bounds.end) or last)
    # Whole days, so that DAGs with the same pattern share one check.
    days = range(first.toordinal() - 1, last.toordinal() + 2)
    has_intervals = type(timetables[0]).__name__ == "CronDataIntervalTimetable"
    change = _irregular_change(cron, expressions, days, has_intervals)
    if change:
        raise Unsupported(
            f"Airflow does not follow the cron pattern {cron.expression!r} around the clock change "
            f"of {change.date()} in {zone}: it drops, adds or moves runs",
            "use the time zone UTC, or leave the hour of the clock change out of the pattern",
        )
    return cron


@functools.cache
def _irregular_change(
    cron: Cron, expressions: tuple[str, ...], days: range, has_intervals: bool
) -> datetime | None:
    """Return a clock change around which Airflow's times differ from Quorate's."""
    from airflow.timetables.trigger import CronTriggerTimetable
    from pendulum import instance

    theirs = [CronTriggerTimetable(it, timezone=cron.zone) for it in expressions]
    start, end = (datetime.fromordinal(it).replace(tzinfo=UTC) for it in (days.start, days.stop))
    margin, seen = timedelta(hours=2), set()
    for change in clock_changes(cron.zone, start, end):
        kind = (change.hour, offset(cron.zone, change - margin), offset(cron.zone, change))
        if kind in seen and cron.is_daily:
            continue
        seen.add(kind)
        previous = cron.before(change - margin) or change - margin
        for time in cron.times(previous):
            if time != min(plain(it._get_next(instance(previous))) for it in theirs):
                return change
            # Airflow realigns the end of each interval, which can move it past the next one.
            if has_intervals and time != plain(theirs[0]._align_to_prev(instance(time))):
                return change
            if time > change + margin:
                break
            previous = time
    return None


def _on_cron(cron: Cron, bounds: _Bounds, **options: str) -> Plan:
    first = cron.after(max(bounds.start or _EPOCH, _EPOCH) - INSTANT)
    if first is None or first > (bounds.end or first):
        return _never()
    timing = {"cron": pattern(cron.expression), "dialect": "posix", "dst": cron.dst}
    found = _scheduled({**timing, **_range(bounds.start, bounds.end)}, bounds.catchup, **options)
    found.keys["timezone"], found.after = cron.zone, cron.after
    return found


def _cron_trigger(timetable: Any, bounds: _Bounds) -> Plan:
    parts = getattr(timetable, "_timetables", [timetable])
    cron, options = _cron(parts, bounds), {}
    window = parts[0]._run_immediately
    if bounds.start is None and window is not True:
        if window is False:
            # Airflow allows a tenth of the current gap. The shortest gap never starts an extra run.
            times = list(islice(Cron(cron.expression, "UTC").times(_EPOCH), 50))
            gap = min((b - a for a, b in zip(times, times[1:])), default=timedelta())
            window = max(gap / 10, timedelta(minutes=5))
        options["first_window"] = f"{int(window.total_seconds())}s"
    found = _on_cron(cron, bounds, **options)
    found.labels = interval_labels(_duration(parts[0]._interval))
    return found


def _cron_interval(timetable: Any, bounds: _Bounds) -> Plan:
    # The bounds apply to the start of an interval, and its run starts at its end.
    cron = _cron([timetable], bounds)
    first = bounds.start and cron.after(bounds.start - INSTANT)
    start, end = first and cron.after(first), bounds.end and cron.after(bounds.end)
    is_empty = bounds.start and not start
    found = (
        _never() if is_empty else _on_cron(cron, _Bounds(start, end, bounds.catchup, bounds.now))
    )
    found.labels = interval_labels(cron)
    return found


def _manual(_timetable: Any, _: _Bounds) -> Plan:
    return Plan()


_KINDS: dict[str, Callable[[Any, _Bounds], Plan]] = {
    "NullTimetable": _manual,
    "AssetTriggeredTimetable": _manual,
    "OnceTimetable": _once,
    "EventsTimetable": _events,
    "DeltaTriggerTimetable": _delta_trigger,
    "DeltaDataIntervalTimetable": _delta_interval,
    "CronTriggerTimetable": _cron_trigger,
    "MultipleCronTriggerTimetable": _cron_trigger,
    "CronDataIntervalTimetable": _cron_interval,
}
