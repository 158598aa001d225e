"""Manual runs of a scheduled DAG: their order among the scheduled runs, and their repair."""

from __future__ import annotations

from collections.abc import Iterator
from pathlib import Path

import pytest
from cluster import until

from .harness import Airflow
from .ledger import Project, on_own_server

pytestmark = pytest.mark.long

DAILY = """
    from airflow.timetables.interval import CronDataIntervalTimetable
    daily = CronDataIntervalTimetable("0 0 * * *", "UTC")
    with DAG("daily", schedule=daily, start_date=datetime(2026, 11, 1), catchup=True):
        @task(depends_on_past=True)
        def add(ds, run_id):
            record("add", [ds, run_id.partition("__")[0]])
            assert is_open("fixed")
        add()
"""
REPAIR = ["repair", "daily", "--from=2026-11-02", "--to=2026-11-02", "--yes", "--wait"]


@pytest.fixture
def project(airflow: Airflow, tmp_path: Path) -> Iterator[Project]:
    yield from on_own_server(airflow, tmp_path)


def test_a_manual_run_waits_for_the_last_scheduled_run(project: Project) -> None:
    project.apply(DAILY)
    project.quorate.cli("backfill", "daily", "--at=2026-11-02")
    until(project.ledger)
    [scheduled] = project.quorate.items("/v1/runs")
    project.finish(scheduled["id"], "failed")
    project.open("fixed")
    manual = project.start("daily", "2026-11-05T09:30:00Z")
    until(lambda: project.task(manual, "add")["attempts"] and project.quorate.logs(manual))
    project.quorate.cli(*REPAIR)
    project.finish(manual)
    assert project.ledger()["add"] == [["2026-11-01", "backfill"]] * 2 + [["2026-11-05", "manual"]]


def test_a_repair_keeps_the_date_of_a_manual_run(project: Project) -> None:
    project.apply(DAILY)
    project.finish(project.start("daily", "2026-11-02T00:00:00Z"), "failed")
    project.open("fixed")
    project.quorate.cli(*REPAIR)
    assert project.ledger()["add"] == [["2026-11-02", "manual"]] * 2
