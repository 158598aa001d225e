"""Compares the runs that a server schedules with Airflow's timetables, in Airflow's interpreter.

Usage: `timetables.py ADDRESS NAMESPACE sample|all`. The last line of the output is a JSON object.
"""

from __future__ import annotations

import json
import sys
import time
from collections.abc import Iterator
from datetime import datetime, timedelta, timezone
from typing import Any

import pendulum
from airflow.sdk import DAG, BaseOperator
from airflow.timetables.base import TimeRestriction
from airflow.timetables.events import EventsTimetable
from airflow.timetables.interval import CronDataIntervalTimetable, DeltaDataIntervalTimetable
from airflow.timetables.trigger import CronTriggerTimetable, MultipleCronTriggerTimetable
from airflow.utils.types import DagRunType
from dateutil.relativedelta import relativedelta

from quorate._airflow import dates
from quorate._airflow.dates.timetable import scheduler_timetable
from quorate.client import Client

Cases = Iterator[tuple[str, Any]]

HOUR, DAY = timedelta(hours=1), timedelta(days=1)
START = pendulum.datetime(2024, 1, 1)
CLOCK_CHANGES = {
    "Europe/Paris": ["2024-03-31", "2024-10-27"],
    "America/New_York": ["2024-03-10", "2024-11-03"],
    # At midnight.
    "America/Santiago": ["2024-04-07", "2024-09-08"],
    # By half an hour.
    "Australia/Lord_Howe": ["2024-04-07", "2024-10-06"],
    "Asia/Kathmandu": ["2024-03-31"],
}
# Each pattern has the number of days for which it is compared.
PATTERNS = {
    "@weekly": 30,
    "@quarterly": 400,
    "0 0 L * *": 100,
    "0 9 * * 5#2,1#1": 70,
    "0 9 * * L5": 70,
    "0 9 13 * fri": 45,
    "0 9 */10 * 1": 35,
    "0 9 1-31 * 1": 9,
    "0 22-2 * * sat-mon": 7,
    "5/20 3 * jan 7": 10,
    "1 2 * * * 15,45": 2,
    "1 2 3 4 * 5 2020-2030": 400,
}


def dag(schedule: object, start: Any = START, end: Any = None, catchup: bool = True) -> Any:
    return DAG("dates", schedule=schedule, start_date=start, end_date=end, catchup=catchup)


def around_clock_changes(is_sample: bool) -> Cases:
    patterns = ["30 2 * * *", "@hourly"]
    if not is_sample:
        patterns += ["@daily", "30 1 * * *", "30 23 * * *", "*/30 * * * *", "*/30 0-4 * * *"]
    for zone, days in list(CLOCK_CHANGES.items())[: 1 if is_sample else None]:
        for day in days:
            midnight = pendulum.parse(day, tz=zone)
            yield f"{zone} {day} timedelta", dag(DAY, midnight - DAY, midnight + 2 * DAY)
            for it in patterns:
                reach = 5 * HOUR if it.startswith(("@h", "*")) else 2 * DAY
                bounds = midnight - reach, midnight + reach
                yield f"{zone} {day} {it}", dag(it, *bounds)
                yield (
                    f"{zone} {day} {it} interval",
                    dag(CronDataIntervalTimetable(it, zone), *bounds),
                )


def kinds() -> Cases:
    for pattern, days in PATTERNS.items():
        yield pattern, dag(pattern, START, START + days * DAY)
    events = [START + it * DAY for it in (-1, 1, 2, 9)]
    for name, schedule in {
        "once": "@once",
        "relativedelta": relativedelta(hours=30),
        "delta interval": DeltaDataIntervalTimetable(17 * HOUR),
        "trigger interval": CronTriggerTimetable("@daily", timezone="UTC", interval=3 * HOUR),
        "two crons": MultipleCronTriggerTimetable("0 1,9 * * *", "0 9,17 * * *", timezone="UTC"),
        "events": EventsTimetable(events),
        "nothing: no time in range": "0 0 1 6 *",
        "nothing: no schedule": None,
    }.items():
        yield name, dag(schedule, START + HOUR, START + 3 * DAY)
    yield "offset", dag("@daily", datetime(2024, 1, 1, tzinfo=timezone(-5 * HOUR)), START + 3 * DAY)


def without_catchup() -> Cases:
    # No time of these schedules comes while the test runs.
    now = pendulum.now("UTC")
    old, recent = (f"{now.minute} {(now - it * HOUR).hour} * * *" for it in (12, 1))
    period = timedelta(seconds=int(now.timestamp() / 1000.5))
    at_once = CronTriggerTimetable(old, timezone="UTC", run_immediately=True)
    for name, (schedule, start, end) in {
        "latest": (old, START, None),
        "latest interval": (CronDataIntervalTimetable(old, "UTC"), START, None),
        "latest delta interval": (DeltaDataIntervalTimetable(period), START, None),
        "latest once": ("@once", START, None),
        "latest before end": (old, START, now - HOUR),
        "latest without start": (recent, None, None),
        "latest at once": (at_once, None, None),
        "nothing: too old without start": (old, None, None),
        "nothing: before start": (old, now - HOUR, None),
        "nothing: open interval": (CronDataIntervalTimetable(old, "UTC"), now - DAY, None),
        "nothing: ended": (old, START, START + 9 * DAY),
        "nothing: past event": (EventsTimetable([START + DAY, now + DAY]), START, None),
    }.items():
        yield name, dag(schedule, start, end, catchup=False)


def unsupported() -> Cases:
    paris = START.in_timezone("Europe/Paris")
    yield "custom", dag(type("Own", (CronTriggerTimetable,), {})("@daily", timezone="UTC"))
    yield "continuous", DAG("dates", schedule="@continuous", max_active_runs=1)
    yield "months", dag(relativedelta(months=1))
    yield (
        "unlike crons",
        dag(MultipleCronTriggerTimetable("0 1 * * *", "5 2 * * *", timezone="UTC")),
    )
    yield "twice in the gap", dag("0,30 2 * * *", paris)
    friday = pendulum.datetime(2024, 3, 29, 20, tz="Europe/Paris")
    yield "hourly on weekdays", dag("0 * * * 1-5", friday, friday + 3 * DAY)
    with dag("@daily") as late:
        BaseOperator(task_id="late", start_date=START + DAY)
    yield "task start", late


def in_airflow(one: Any) -> list[list[str]]:
    """The runs that Airflow's scheduler would create now."""
    timetable, last = scheduler_timetable(one.timetable), None
    bounds = [it and pendulum.instance(it) for it in (one.start_date, one.end_date)]
    rows: list[list[str]] = []
    while True:
        info = timetable.next_dagrun_info(
            last_automated_data_interval=last, restriction=TimeRestriction(*bounds, one.catchup)
        )
        if info is None or info.run_after > pendulum.now():
            return rows
        assert info.data_interval != last, "Airflow's timetable does not advance"
        last = info.data_interval
        run_id = timetable.generate_run_id(
            run_type=DagRunType.SCHEDULED, run_after=info.run_after, data_interval=last
        )
        times = (info.run_after, info.logical_date, *last)
        rows.append([run_id, "scheduled", *(it.isoformat() for it in times)])


def in_quorate(client: Client, name: str, plan: dates.Plan) -> list[list[str]]:
    """Store the schedule paused, resume it, and return its runs in the order of their creation."""
    if "schedule" not in plan.keys:
        return []
    plan.keys["schedule"][0]["paused"] = True
    rest = {
        "labels": plan.labels,
        "concurrency": {"limit": 4},
        "tasks": [{"id": "a", "noop": True}],
    }
    client.put_workflow(name, json.dumps({"name": name, **plan.keys, **rest}))
    client.request("POST", f"/v1/schedules/{name}/resume", {})
    deadline = time.monotonic() + 60
    while client.request("GET", f"/v1/schedules/{name}/backlog")["items"]:
        assert time.monotonic() < deadline, f"{plan.keys} did not catch up"
        time.sleep(0.02)
    runs = client.request("GET", "/v1/runs", query={"workflow": name, "limit": 500})["items"]
    rows = []
    for run in sorted(runs, key=lambda it: (it["created_index"], it["id"])):
        found = dates.of_run(run)
        assert found.logical_date
        assert found.run_after in dates.logical_times(plan.labels, found.logical_date)
        rows.append(list(found.as_json().values()))
    return rows


def main() -> None:
    address, namespace, size = sys.argv[1:]
    client = Client(address, namespace=namespace)
    result: dict[str, dict[str, object]] = {"airflow": {}, "quorate": {}, "refused": {}}
    cases = [*without_catchup(), *around_clock_changes(size == "sample"), *kinds(), *unsupported()]
    for number, (name, one) in enumerate(cases):
        try:
            plan = dates.plan(one)
        except dates.Unsupported as error:
            result["refused"][name] = error.message
            continue
        result["airflow"][name] = in_airflow(one)
        result["quorate"][name] = in_quorate(client, f"case{number}", plan)
    print(json.dumps(result))


if __name__ == "__main__":
    main()
