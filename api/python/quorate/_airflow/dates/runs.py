"""The dates and the id that Airflow would give to a run."""

from __future__ import annotations

import re
from collections.abc import Callable, Iterable, Mapping
from dataclasses import dataclass
from datetime import datetime, timedelta
from typing import Any

from .cron import INSTANT, UTC, Cron

Run = Mapping[str, Any]

# The value is `SECONDS s` or `ZONE PATTERN`. Without the label, a data interval is empty.
INTERVAL_LABEL = "airflow-dates"
RUN_ID_LABEL = "airflow-run-id"
NO_DATE_LABEL = "airflow-no-date"
# When a task triggered the run. Airflow derives the data interval from that, not from the date.
TRIGGERED_LABEL = "airflow-triggered-at"
# The run type and the four dates of a run that was imported from Airflow. `-` is a missing date.
IMPORTED_LABEL = "airflow-imported"

_RUN_TYPES = {"schedule": "scheduled", "backfill": "backfill", "event": "asset_triggered"}


@dataclass(frozen=True)
class RunDates:
    run_id: str
    run_type: str
    run_after: datetime
    logical_date: datetime | None = None
    data_interval_start: datetime | None = None
    data_interval_end: datetime | None = None

    def as_json(self) -> dict[str, Any]:
        fields = vars(self).items()
        return {key: it.isoformat() if isinstance(it, datetime) else it for key, it in fields}


def imported_labels(dates: RunDates) -> dict[str, str]:
    times = dates.run_after, dates.logical_date, dates.data_interval_start, dates.data_interval_end
    words = [dates.run_type, *(it.isoformat() if it else "-" for it in times)]
    return {RUN_ID_LABEL: dates.run_id, IMPORTED_LABEL: " ".join(words)}


def _run_type(run: Run) -> str:
    imported = run.get("labels", {}).get(IMPORTED_LABEL)
    return str(imported.split()[0]) if imported else _RUN_TYPES.get(run["trigger"], "manual")


def interval_labels(interval: Cron | timedelta) -> dict[str, str]:
    if isinstance(interval, Cron):
        return {INTERVAL_LABEL: f"{interval.zone} {interval.expression}"}
    seconds = str(interval.total_seconds()).removesuffix(".0")
    return {INTERVAL_LABEL: f"{seconds} s"} if interval else {}


def interval_of(labels: Mapping[str, str]) -> Cron | timedelta:
    first, _, rest = labels.get(INTERVAL_LABEL, "0 s").partition(" ")
    return timedelta(seconds=float(first)) if rest == "s" else Cron(rest, first)


def parse_time(text: str) -> datetime:
    # Before Python 3.11, `fromisoformat` takes no `Z`, and only 3 or 6 decimals.
    text = re.sub(r"\.\d+", lambda found: found[0].ljust(7, "0")[:7], text)
    return datetime.fromisoformat(text.replace("Z", "+00:00")).astimezone(UTC)


def _original(run: Run, same_date: Callable[[], Iterable[Run]]) -> Run:
    """Find the run that `run` repeats. Airflow clears a run in place, so its id and dates stay."""
    if run["trigger"] not in ("retry", "backfill"):
        return run
    has_interval = INTERVAL_LABEL in run.get("labels", {})
    older = [it for it in same_date() if it["created_index"] < run["created_index"]]
    for other in sorted(older, key=lambda it: it["created_index"], reverse=True):
        if run["trigger"] == "retry" and other["id"] == run["retry"]["of"]:
            run = other
        elif run["trigger"] == "backfill":
            first = _original(other, lambda: older)
            # A manual run at the end of an interval has another logical date than the interval.
            if _run_type(first) in ("scheduled", "backfill") or not has_interval or run.get("repair"):
                return first
    return run


def of_run(run: Run, same_date: Callable[[], Iterable[Run]] = tuple) -> RunDates:
    """Read the dates from the API's view of a run.

    `same_date` lists the workflow's runs that have the same `logical_time`. It is called only for
    reruns and backfills.
    """
    run = _original(run, same_date)
    labels, time = run.get("labels", {}), parse_time(run["logical_time"])
    run_type = _run_type(run)
    if IMPORTED_LABEL in labels:
        after, *rest = labels[IMPORTED_LABEL].split()[1:]
        others = (None if it == "-" else parse_time(it) for it in rest)
        return RunDates(labels[RUN_ID_LABEL], run_type, parse_time(after), *others)
    if run_type == "asset_triggered":
        return RunDates(f"{run_type}__{time.isoformat()}_{run['id'][-8:]}", run_type, time)
    if run["trigger"] == "retry" and parse_time(run.get("data_since", run["logical_time"])) < time:
        # Retention has removed the original, but its date was a scheduled time.
        run_type = "scheduled"
    run_after = parse_time(run["created_at"]) if run_type == "manual" else time
    if run_type == "manual":
        # Runs can start in the same millisecond, and their ids must differ.
        run_after += INSTANT * (int(run["id"][-8:], 16) % 1000)
    basis = time
    if TRIGGERED_LABEL in labels:
        basis = run_after = parse_time(labels[TRIGGERED_LABEL])
    run_id = labels.get(RUN_ID_LABEL) or f"{run_type}__{run_after.isoformat()}"
    if NO_DATE_LABEL in labels:
        return RunDates(run_id, run_type, run_after)
    interval = interval_of(labels)
    if isinstance(interval, Cron):
        end = interval.before(basis + INSTANT) or basis
        start = interval.before(end) or end
    else:
        start, end = basis - interval, basis
    is_whole_interval = run_type != "manual" and end == time
    return RunDates(run_id, run_type, run_after, start if is_whole_interval else time, start, end)


def logical_times(labels: Mapping[str, str], logical_date: datetime) -> list[datetime]:
    """Return each `logical_time` at which a run can have this Airflow logical date."""
    interval, date = interval_of(labels), plain(logical_date)
    end = interval.after(date) if isinstance(interval, Cron) else date + interval
    return sorted({date, end or date})


def plain(time: datetime) -> datetime:
    """Convert a time to UTC, and from pendulum's class, which has its own arithmetic."""
    return datetime.fromisoformat(time.isoformat()).astimezone(UTC)
