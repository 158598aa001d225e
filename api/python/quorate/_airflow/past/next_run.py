"""States which run Airflow would start next, so that the CLI can check the applied schedule."""

from __future__ import annotations

from datetime import datetime, time, timedelta
from itertools import islice

from ..dates.cron import UTC, Cron
from ..dates.runs import interval_of, parse_time
from .site import Json, Site, path

_SETTINGS = (
    "apply with Airflow's values of `default_timezone`, `create_cron_data_intervals` and "
    "`create_delta_data_intervals`"
)
_SECOND, _DAY = timedelta(seconds=1), timedelta(days=1)


def expected(site: Site, dag: str, workflow: Json) -> Json | None:
    """Return a `problem`, and the bounds of the first time `after` another that disprove it."""
    found, schedules = site.get(path("dags", dag)), workflow.get("schedules", [])
    names = ("next_dagrun_create_after", "next_dagrun")
    names = names if site.is_old else ("next_dagrun_run_after", "next_dagrun_logical_date")
    if not all(map(found.get, names)) or not any("cron" in it or "every" in it for it in schedules):
        return None
    start, date = (parse_time(found[it]) for it in names)
    interval = interval_of(workflow.get("labels", {}))
    own = interval.before(start) if isinstance(interval, Cron) else start - interval
    problem = (
        f"Airflow's next run is at {start.isoformat()} with the logical date {date.isoformat()}, "
        f"but the applied schedule has no such run; {_SETTINGS}"
    )
    if own != date:
        return {"problem": problem}
    if "cron" in schedules[0]:
        return _bounds(problem, start - _SECOND, start, start)
    runs = islice(site.runs(dag), 100)
    last = next((parse_time(it["run_after"]) for it in runs if it["run_type"] == "scheduled"), None)
    if last is None or start - last < _DAY:
        return None
    problem = (
        f"the applied schedule would run {last.date()} again, because Airflow counts from its last "
        f"run; give start_date the time of day {start:%H:%M} UTC, and apply again"
    )
    tomorrow = datetime.combine(last.date() + _DAY, time(), UTC)
    return _bounds(problem, last, tomorrow, None)


def _bounds(problem: str, after: datetime, earliest: datetime, latest: datetime | None) -> Json:
    times = {"after": after, "earliest": earliest, "latest": latest}
    texts = {name: it.isoformat(timespec="milliseconds") for name, it in times.items() if it}
    return {"problem": problem, **texts}
