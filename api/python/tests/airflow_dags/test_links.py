"""Sensors and triggers are links between workflows, and a schedule resumes from a date."""

from __future__ import annotations

from datetime import datetime, timedelta, timezone
from pathlib import Path

import pytest

from .harness import Airflow, Quorate
from .scheduler import eventually
from .user import User

IMPORTS = """
from datetime import datetime, timedelta
from airflow.providers.standard.operators.trigger_dagrun import TriggerDagRunOperator
from airflow.providers.standard.sensors.external_task import ExternalTaskSensor
from airflow.timetables.interval import CronDataIntervalTimetable as Intervals
"""

CHAIN = """
def day(name, schedule):
    return DAG(name, schedule=schedule, start_date=datetime(2024, 1, 1), catchup=True)
def work(name):
    return task.short_circuit(task_id=name)(
        lambda ds=None, dag=None: note(dag.dag_id, ds) or Variable.get("gate", "open") == "open"
    )()
with day("up", Intervals("0 0 * * *", "UTC")):
    work("load_" + "x" * 245) >> TriggerDagRunOperator(
        task_id="call", trigger_dag_id="called", logical_date="{{ ds }}", trigger_run_id="{{ ds }}",
        reset_dag_run=True, wait_for_completion=True, poke_interval=1,
    )
with DAG("called"): work("copy")
with day("down", "0 5 * * *"):
    ExternalTaskSensor(
        task_id="wait", external_dag_id="up", external_task_id="load_" + "x" * 245,
        execution_delta=timedelta(days=1, hours=5), mode="reschedule", poke_interval=1,
    ) >> work("report")
with day("odd", "@daily"):
    ExternalTaskSensor(task_id="guess", external_dag_id="up", execution_date_fn=lambda it: it)
"""


def test_a_repair_follows_sensors_and_triggers(
    tmp_path: Path, airflow: Airflow, quorate: Quorate
) -> None:
    user = User(tmp_path, airflow, quorate)
    user.dag("chain", IMPORTS + CHAIN)
    user.apply()
    found = quorate.client.request("GET", "/v1/dependencies")["dependencies"]
    names = [" ".join(it.values()).replace(f"{quorate.namespace}::", "") for it in found]
    assert names == ["down waits_for up", "odd waits_for up", "up calls called"]

    def settle() -> list[str]:
        eventually("runs end", lambda: all("ended_at" in it for it in quorate.items("/v1/runs")))
        return user.notes()

    def stale(dag: str) -> bool:
        return "stale" in user.cli("dates", dag, "--from=2024-03-05", "--to=2024-03-06")

    user.cli("backfill", "up", "--at=2024-03-06", "--wait")
    user.cli("backfill", "down", "--at=2024-03-06T05:00", "--wait")
    everything = ["called 2024-03-05", "down 2024-03-06", "up 2024-03-05"]
    assert settle() == everything
    assert not stale("down") and not stale("called")

    days = ("--from=2024-03-06", "--to=2024-03-06", "--task", first_task(quorate), "--yes")
    user.cli("variable", "set", "gate", "closed")
    user.cli("repair", "up", *days, "--downstream")
    eventually("the repair has ended", lambda: "running" not in user.cli("backfill", "ls"))
    assert settle() == ["down 2024-03-06", "up 2024-03-05"]
    assert stale("called")
    user.cli("repair", "up", *days, "--wait")
    assert settle() == ["up 2024-03-05"] and stale("down")

    user.cli("variable", "set", "gate", "open")
    said = user.cli("repair", "up", *days, "--downstream", "--wait")
    assert "task guess of" in said and "cannot follow" in said and "task call of" in said
    assert settle() == everything
    assert not stale("down") and not stale("called")
    assert "backfill up --at" in user.cli("submit", "up", "--logical-time=2024-04-01")


@pytest.mark.long
def test_a_sensor_follows_a_dag_of_another_folder(
    tmp_path: Path, airflow: Airflow, quorate: Quorate
) -> None:
    (tmp_path / "other").mkdir()
    user, other = User(tmp_path, airflow, quorate), User(tmp_path / "other", airflow, quorate)
    source = """
with DAG("down", schedule=Intervals("0 0 * * *", "UTC"), start_date=datetime(2024, 1, 1)):
    ExternalTaskSensor(task_id="wait", external_dag_id="up") >> task(note)("{{ ds }}")
"""
    user.dag("down", IMPORTS + source)
    assert "the namespace lacks: up" in user.apply()
    other.dag("up", "with DAG('up', schedule='@daily'): task(note)()")
    other.apply()
    assert "the namespace lacks" not in user.apply()
    user.cli("submit", "up", "--logical-time=2024-03-05", "--wait")
    user.cli("backfill", "down", "--at=2024-03-06", "--wait")
    day = ("--from=2024-03-05", "--to=2024-03-05")
    user.cli("repair", "up", *day, "--task=note", "--downstream", "--yes", "--wait")
    assert user.notes() == ["2024-03-05"] * 2


def first_task(quorate: Quorate) -> str:
    return str(quorate.client.request("GET", "/v1/workflows/up")["tasks"][0]["id"])


def test_triggered_dates_follow_the_default_zone(tmp_path: Path, airflow: Airflow) -> None:
    user = User(tmp_path, airflow)
    user.add("repo/airflow.cfg", "[core]\ndefault_timezone = Asia/Tokyo")
    source = """
with DAG("caller", schedule="0 14 * * *"):
    for name in ("plain", "spans"):
        TriggerDagRunOperator(task_id=name, trigger_dag_id=name, logical_date="{{ ds }}")
with DAG("plain"): task(note)()
with DAG("spans", schedule=Intervals("0 0 * * *", "UTC")): task(note)()
"""
    user.dag("zones", IMPORTS + source)
    said = " ".join(user.cli("airflow", "check", "repo", "--show").split())
    assert said.count("started_by") == 1 and f"seconds: - {14 * 3600} - {14 * 3600}" in said
    assert "DAG spans: the DAG has data intervals and is also triggered" in said


def test_offsets_between_schedules(airflow: Airflow) -> None:
    source = """
        from datetime import timedelta as span
        from quorate._airflow.dates.cron import Cron
        from quorate._airflow.dates.offsets import of_sensor
        paris, monthly = Cron("0 0 * * *", "Europe/Paris"), Cron("0 0 1 * *", "UTC")
        for own, other, hours in [
            (span(), span(), 2), (paris, paris, 0), (paris, span(hours=1), 0),
            (span(), monthly, 0), (paris, paris, 1), (span(), span(), 9000),
        ]:
            found = of_sensor(own, other, span(hours=hours))
            print(found and [it // 3600 for it in found])
    """
    hours = ["[-2, -2]", "[0, 0]", "[-24, -22]", "[672, 744]", "None", "None"]
    assert airflow.script(source).splitlines() == hours


def test_a_schedule_resumes_from_a_date_with_a_default_that_was_set(
    tmp_path: Path, airflow: Airflow, quorate: Quorate
) -> None:
    user = User(tmp_path, airflow, quorate)
    source = """
        from datetime import datetime
        since = {"since": Variable.get("since", "applied")}
        with DAG("old", schedule="@daily", start_date=datetime(2020, 1, 1), catchup=True, params=since):
            @task(depends_on_past=True)
            def load(ds=None, params=None): note(ds, params["since"])
            load()
    """
    user.dag("old", source)
    user.apply()
    user.cli("variable", "set", "since", "changed")
    today = datetime.now(timezone.utc).date()
    days = [str(today - timedelta(1)), str(today)]
    assert "in the future" in user.cli("schedule", "resume", "old", "--from=2999-01-01", code=1)
    assert "2 to start" in user.cli("schedule", "resume", "old", f"--from={days[0]}")
    eventually(
        "both days have run", lambda: sum("ended_at" in it for it in quorate.items("/v1/runs")) >= 2
    )
    user.cli(
        "submit",
        "old",
        "-p",
        "since=applied",
        "-p",
        'conf={"since": "conf"}',
        "--logical-time=2020-01-01",
        "--wait",
    )
    assert user.notes() == ["2020-01-01 applied", *(f"{day} changed" for day in days)]
