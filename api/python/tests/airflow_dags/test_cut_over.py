"""A real Airflow hands its DAGs over. Both then go on, and must write the same rows."""

from __future__ import annotations

import os
import signal
import time
from collections.abc import Callable
from datetime import datetime
from pathlib import Path
from subprocess import PIPE, Popen

import pytest
from cluster import BINARY

from .harness import Airflow, Quorate
from .scheduler import Scheduler, eventually, postgres, running
from .user import User

DAGS = """
from datetime import datetime, timedelta
from airflow.providers.standard.sensors.external_task import ExternalTaskSensor
from airflow.sdk import Asset, Variable
from airflow.timetables.interval import CronDataIntervalTimetable

orders, rates = Asset("orders"), Asset("rates")
def daily(first):
    schedule = CronDataIntervalTimetable("0 0 * * *", "UTC")
    days = {"start_date": datetime(2024, 3, first), "end_date": datetime(2024, 3, LAST)}
    return {"schedule": schedule, "catchup": True, "max_active_runs": 1, **days}

with DAG("increment", **daily(1)):
    @task(outlets=[orders], depends_on_past=True)
    def load(ti=None, ds=None, prev_data_interval_end_success=None, outlet_events=None):
        mark = ti.xcom_pull(task_ids="load", key="mark", include_prior_dates=True)
        first = ti.xcom_pull(task_ids="load", key="first", include_prior_dates=True)
        note("load", ds, str(prev_data_interval_end_success)[:10], repr(mark), repr(first))
        note("watermark", ds, Variable.get("watermark", None))
        Variable.set("watermark", ds)
        ti.xcom_push("mark", (ds, timedelta(1)))
        if ds == "2024-03-01":
            ti.xcom_push("first", "007")
        outlet_events[orders].extra = {"day": ds}
    load()
with DAG("verify", **daily(3)):
    ExternalTaskSensor(
        task_id="wait", external_dag_id="increment", external_task_id="load", poke_interval=2,
        execution_delta=timedelta(days=1), timeout=300,
    ) >> task(lambda ds=None: note("verify", ds), task_id="check")()
with DAG("once", schedule="@once", start_date=datetime(2024, 3, 1)):
    task(lambda: note("once"), task_id="seed")()
with DAG("drifting", schedule=timedelta(days=3000), start_date=datetime(2024, 3, 1)):
    task(lambda: note("drifting"), task_id="seed")()
with DAG("adjust"):
    task(lambda: None, task_id="fix", outlets=[orders])()
with DAG("fetch"):
    task(lambda: None, task_id="get", outlets=[rates])()
with DAG("report", schedule=orders & rates):
    @task(inlets=[orders])
    def show(ti=None, triggering_asset_events=None, inlet_events=None):
        # Airflow returns them in any order.
        events = sorted(f"{it.source_dag_id} {it.extra}" for it in triggering_asset_events[orders])
        last = ti.xcom_pull(task_ids="show", key="count", include_prior_dates=True)
        note("report", events, last, [it.extra for it in inlet_events[orders]])
        ti.xcom_push("count", len(events))
    show()
"""

IDS = ("adjust", "fetch", "increment", "verify", "report", "once", "drifting")


def settle(real: Scheduler, count: int) -> None:
    def is_done() -> bool:
        states = real.states()
        assert "failed" not in states
        return states == ["success"] * count

    eventually(f"Airflow has finished {count} runs", is_done)


def pause(real: Scheduler, is_paused: bool, *dags: str) -> None:
    for dag in dags:
        real.request(f"dags/{dag}", {"is_paused": is_paused}, "PATCH")


@pytest.mark.long
@pytest.mark.parametrize("release", ["newest", "middle"])
def test_rows_after_a_cut_over_equal_those_of_airflow(
    tmp_path: Path, find_airflow: Callable[[str], Airflow], release: str, quorate: Quorate
) -> None:
    airflow = find_airflow(release)
    user = User(tmp_path, airflow, quorate)
    user.dag("site", DAGS.replace("LAST", "3"))
    with postgres() as database, running(airflow, tmp_path / "repo", len(IDS), database) as real:
        pause(real, False, "adjust", "fetch", "report")
        for dag in ("adjust", "fetch"):
            real.request(f"dags/{dag}/dagRuns", {"logical_date": None})
        settle(real, 3)
        pause(real, False, "increment", "verify", "once", "drifting")
        settle(real, 9)
        assert len(user.notes()) == 10

        assert "airflow-missing-past" in user.apply()
        copy = ["airflow", "import", "--results", "--from-url", real.base, "--days=3660"]
        assert "increment: it is not paused" in user.cli(*copy, "--final", code=7)
        pause(real, True, *IDS)
        assert "these variables: watermark" in user.cli(*copy, "--final", code=7)
        user.cli(*copy, "--final", "--keep-variable=watermark")
        said = user.cli(*copy, "--final", "--overwrite")
        assert "report: 3 asset events pending" in said and "0 runs copied, 9 unchanged" in said

        user.dag("site", DAGS.replace("LAST", "5"))
        real.request(f"parseDagFile/{real.request('dags/report')['file_token']}", method="PUT")
        pause(real, False, *IDS)
        settle(real, 13)
        real.request("dags/fetch/dagRuns", {"logical_date": None})
        settle(real, 15)
    expected = user.notes()
    assert len(expected) == 7

    def await_runs(count: int) -> None:
        def states() -> list[str]:
            runs = quorate.items("/v1/runs", skip_imported=True)
            return [it["state"] for it in runs if "ended_at" in it]

        eventually(
            f"{count} runs have ended", lambda: len(states()) == count or "failed" in states()
        )
        for run in quorate.items("/v1/runs", state="failed"):
            pytest.fail(quorate.outcome(run["id"]).failures)

    user.apply()
    for dag in ("once", "drifting", "increment", "verify"):
        user.cli("schedule", "resume", dag)
    await_runs(4)
    # The events count although their consumer is resumed last.
    user.cli("submit", "fetch", "--wait")
    user.cli("schedule", "resume", "report")
    await_runs(6)
    assert user.notes() == expected


COUNTER = """
from datetime import datetime
from airflow.timetables.interval import CronDataIntervalTimetable
days = {"start_date": datetime(2024, 3, 1), "end_date": datetime(2024, 3, LAST)}
schedule = CronDataIntervalTimetable("0 0 * * *", "UTC")
with DAG("count", schedule=schedule, catchup=True, max_active_runs=1, **days):
    @task(depends_on_past=True)
    def load(ti=None, ds=None):
        last = ti.xcom_pull(task_ids="load", key="total", map_indexes=-1, include_prior_dates=True)
        total = (last or 0) + 1
        if Variable.get("target") == "real":
            note(ds, total, Variable.get("mark", None))
            wait_for("go") if ds == "2024-03-03" else None
        Variable.set("mark", ds)
        ti.xcom_push("total", total)
        return Variable.get("target") if ds == "2024-03-02" else None
    load()
with DAG("retired", schedule="@daily"):
    task(note)("retired")
"""


@pytest.mark.long
def test_a_site_is_compared_cut_over_and_moved_back(
    tmp_path: Path, newest_airflow: Airflow, quorate: Quorate
) -> None:
    user, trial = User(tmp_path, newest_airflow, quorate), f"--namespace={quorate.namespace}-trial"
    user.dag("site", COUNTER.replace("LAST", "3"))
    user.cli("namespace", "create", trial.partition("=")[2])
    user.cli("variable", "set", "target", "copy", trial)
    user.apply(trial)
    user.cli("schedule", "resume", "count", trial)
    with postgres() as database, running(newest_airflow, tmp_path / "repo", 2, database) as real:
        old = ["--airflow", real.base, "--days=3660"]
        move = ["migrate", "cutover", *old, "--yes"]

        def extend(last: int) -> None:
            user.dag("site", COUNTER.replace("LAST", str(last)))
            real.request(f"parseDagFile/{real.request('dags/count')['file_token']}", method="PUT")

        real.request("variables", {"key": "target", "value": "real"})
        pause(real, False, "count")
        eventually("the third date runs", lambda: user.waiting("go"))
        eventually(
            "the trial ends", lambda: user.cli("dates", "count", trial).count("succeeded") > 2
        )
        said = user.cli("migrate", "compare", *old, trial, code=1)
        assert 'XCom return_value of load is "real" in Airflow, and "copy" here' in said
        assert "1 date the same" in said and "1 finding" in said

        user.apply()
        assert "these variables: target, mark" in user.cli(*move, code=7)
        command = [str(BINARY), *move, "--overwrite"]
        with Popen(command, env=user.env, stderr=PIPE, text=True, process_group=0) as first:
            assert first.stderr and any("waiting: count" in it for it in first.stderr)
            (tmp_path / "go").touch()
            eventually("the DAG is paused", lambda: real.request("dags/count")["is_paused"])
            os.killpg(first.pid, signal.SIGKILL)
        assert "1 workflow in Quorate" in user.cli(*move, "--overwrite")

        extend(5)
        user.apply()
        eventually(
            "five dates have run", lambda: len((tmp_path / "ledger").read_text().splitlines()) == 5
        )
        assert "1 workflow in Airflow" in user.cli(*move, "--back", "--overwrite")
        extend(7)
        settle(real, 7)
        assert real.request("dags/retired")["is_paused"]

    steady = User(tmp_path / "steady", newest_airflow)
    steady.dag("site", COUNTER.replace("LAST", "7"))
    steady.add("go", "")
    with postgres() as database, running(newest_airflow, steady.folder / "repo", 2, database) as real:
        real.request("variables", {"key": "target", "value": "real"})
        pause(real, False, "count")
        settle(real, 7)
    expected = steady.notes()
    assert len(expected) == 7 and user.notes() == expected


@pytest.mark.long
def test_the_first_event_of_an_asset_survives_a_cut_over(
    tmp_path: Path, newest_airflow: Airflow, quorate: Quorate
) -> None:
    user = User(tmp_path, newest_airflow, quorate)
    source = """
        from airflow.sdk import Asset
        with DAG("load"):
            task(note, outlets=[Asset("orders")])("load")
        with DAG("report", schedule=[Asset("orders")]):
            task(note)("report")
    """
    user.dag("pair", source)
    user.apply()
    with postgres() as database, running(newest_airflow, tmp_path / "repo", 2, database) as real:
        pause(real, False, "load")
        real.request("dags/load/dagRuns", {"logical_date": None})
        settle(real, 1)
        pause(real, True, "load")
        user.cli("airflow", "import", "--results", "--from-url", real.base, "--final")
    user.cli("schedule", "resume", "report")
    eventually("the report runs", lambda: "report" in (tmp_path / "ledger").read_text())
    assert user.notes() == ["load", "report"]


@pytest.mark.long
def test_going_back_keeps_failures_and_repeats_no_interval(
    tmp_path: Path, newest_airflow: Airflow, quorate: Quorate
) -> None:
    user = User(tmp_path, newest_airflow, quorate)
    source = """
        from datetime import datetime, timedelta
        from airflow.sdk import Asset
        with DAG("often", schedule=timedelta(seconds=40), start_date=datetime(2024, 1, 1)):
            task(lambda: note("ran") or __import__("time").sleep(8), task_id="a", outlets=[Asset("rows")])()
        with DAG("reads", schedule=[Asset("rows")]):
            task(lambda: open(__file__ + ".events", "a").write("."), task_id="a")()
        with DAG("fails"):
            fine, late = (task(lambda: 1, task_id=it)() for it in ("fine", "a_late"))
            fine >> task(lambda: 1 / 0, task_id="broken")() >> late
    """
    user.dag("site", source)
    user.apply()
    with postgres() as database, running(newest_airflow, tmp_path / "repo", 3, database) as real:
        move = ["migrate", "cutover", "--airflow", real.base, "--yes"]
        pause(real, False, "often", "reads", "fails")
        eventually("Airflow has run", (tmp_path / "ledger").exists)
        assert "often would move without reads" in user.cli(*move, "--dag=often", code=1)
        user.cli(*move)
        user.cli("submit", "fails", "--wait", code=3)
        user.notes()
        eventually("Quorate has run", lambda: user.notes())
        ran = next(quorate.items("/v1/runs", workflow="often", skip_imported=True))["logical_time"]
        assert "tasks have changed dags/site.py.events" in user.cli(*move, "--back", code=7)
        often, reads = (next(quorate.items("/v1/runs", workflow=it)) for it in ("often", "reads"))
        assert reads["state"] == "succeeded" and reads["ended_at"] > often["ended_at"]
        user.cli(*move, "--back")
        assert time.time() >= datetime.fromisoformat(ran).timestamp() + 40
        tasks = real.request("dags/fails/dagRuns/~/taskInstances")["task_instances"]
        states = {it["task_id"]: it["state"] for it in tasks}
        assert states == {"fine": "success", "broken": "failed", "a_late": "failed"}
