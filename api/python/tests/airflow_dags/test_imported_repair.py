"""A repair of a date that failed in Airflow runs only what failed there."""

from __future__ import annotations

import json
from pathlib import Path

from quorate._airflow.dates.runs import IMPORTED_LABEL, RUN_ID_LABEL

from .harness import Airflow, Quorate
from .user import User

DAG = """
with DAG("chain"):
    @task
    def insert():
        note("insert")
    @task.branch
    def choose():
        note("choose")
        return "last"
    @task
    def last(ti=None):
        note("last", list(ti.xcom_pull(task_ids="insert")))
    insert() >> choose() >> [last(), task(lambda: note("other"), task_id="other")()]
"""

DATE = "2024-03-01T00:00:00+00:00"


def test_repair_reads_the_xcoms_of_the_imported_run(
    tmp_path: Path, newest_airflow: Airflow, quorate: Quorate
) -> None:
    user = User(tmp_path, newest_airflow, quorate)
    user.dag("chain", DAG)
    user.apply()
    done = {"position": -1, "state": "succeeded", "started_at": DATE, "ended_at": DATE}
    result = {
        "logical_time": DATE,
        "succeeded": False,
        "succeeded_tasks": ["insert", "choose"],
        "skipped_tasks": ["other"],
        "failed_tasks": ["last"],
        "labels": {RUN_ID_LABEL: "first", IMPORTED_LABEL: f"manual {DATE} {DATE} {DATE} {DATE}"},
        "record": {
            "tasks": {
                "insert": [{**done, "xcoms": {"return_value": '{"b": 1, "a": 2}'}}],
                "choose": [{**done, "xcoms": {"skipmixin_key": '{"followed": ["last"]}'}}],
            }
        },
    }
    user.cli("api", "POST", "/v1/workflows/chain/dates", "--data", json.dumps(result))
    user.cli("repair", "chain", "--from=2024-03-01", "--to=2024-03-01", "--yes", "--wait")
    assert user.notes() == ["last ['b', 'a']"]
