"""Compares what tasks, callbacks and listeners see under a real scheduler and under Quorate."""

from __future__ import annotations

import json
from collections.abc import Callable
from pathlib import Path

import pytest

from .harness import Airflow, Json, Quorate
from .scheduler import eventually, postgres, running
from .user import User

PROBE = """
import datetime, enum, json, os, re, uuid
from airflow.listeners import hookimpl
from airflow.plugins_manager import AirflowPlugin
from ledger import note

def plain(value):
    if isinstance(value, enum.Enum):
        return value.value
    if isinstance(value, datetime.datetime):
        return "now" if value.year > 2024 else value.isoformat()
    if isinstance(value, str):
        return re.sub(r"20(2[5-9]|[3-9]\\d)-?\\d\\d-?\\d\\d[T\\d:.+]*(_\\w{8})?", "now", str(value))
    if isinstance(value, (dict, list)):
        return json.loads(json.dumps(value, default=plain))
    if value is None or value.__class__ is type(None):
        return None
    return value if isinstance(value, (int, float)) else value.__class__.__name__

def fields(prefix, model):
    names = type(model).model_fields
    return {f"{prefix}.{name}": plain(getattr(model, name, "absent")) for name in names}

def record(place, context):
    run, ti = context["dag_run"], context["ti"]
    seen = {name: plain(context[name]) for name in context} | fields("dag_run", run) | fields("ti", ti)
    seen["ti.hostname"] = bool(ti.hostname)
    note(json.dumps([f"{place} {run.dag_id} {plain(run.run_id)} {ti.try_number}", seen]))

def heard(event, run, message):
    seen = {name: plain(getattr(run, name)) for name in ("logical_date", "run_type", "conf", "state")}
    note(json.dumps([f"{event} {run.dag_id} {plain(run.run_id)}", seen | {"msg": message}]))

class Listener:
    @hookimpl
    def on_dag_run_running(self, dag_run, msg): heard("running", dag_run, msg)
    @hookimpl
    def on_dag_run_success(self, dag_run, msg): heard("succeeded", dag_run, msg)
    @hookimpl
    def on_dag_run_failed(self, dag_run, msg): heard("failed", dag_run, msg)

class Plugin(AirflowPlugin):
    name, listeners = "probe", [Listener()]
"""

DAGS = """
from datetime import datetime, timedelta
from functools import partial
from airflow.providers.standard.operators.trigger_dagrun import TriggerDagRunOperator
from airflow.providers.standard.sensors.external_task import ExternalTaskSensor
from airflow.sdk import Asset
from airflow.timetables.interval import CronDataIntervalTimetable
from probe import record

# Airflow cannot create the log folder of a longer id.
DAY, LONG = datetime(2024, 3, 5), "load_" + "x" * 240

def probed(name, is_failing=lambda ti: False, **options):
    callbacks = {f"on_{it}_callback": partial(record, f"dag-{it}") for it in ("success", "failure")}
    with DAG(name, params={"level": 1, "dry": True}, **callbacks, **options) as made:
        own = {f"on_{it}_callback": partial(record, it) for it in ("success", "retry", "failure")}
        @task(task_id=LONG, retries=1, retry_delay=1, outlets=[Asset(name)], **own)
        def load(**context):
            record("task", context)
            assert not is_failing(context["ti"])
        load()
    globals()[name] = made
    return made

daily = CronDataIntervalTimetable("0 0 * * *", "UTC")
probed("scheduled", schedule=daily, start_date=DAY, end_date=DAY, catchup=True)
probed("backfilled", schedule="0 6 * * *", start_date=DAY, end_date=DAY + timedelta(1))
probed("manual", lambda ti: ti.try_number == 1)
probed("failing", lambda ti: True)
probed("triggered")
with DAG("caller", schedule="0 3 * * *", start_date=DAY, end_date=DAY + timedelta(1), catchup=True):
    ExternalTaskSensor(
        task_id="wait", external_dag_id="scheduled", external_task_id=LONG,
        execution_delta=timedelta(hours=3), poke_interval=3,
    ) >> TriggerDagRunOperator(
        task_id="call", trigger_dag_id="triggered", logical_date="{{ ds }}", conf={"level": 3},
    )
"""

DATE = "2024-03-05T06:00:00Z"
CONF = {"dry": True, "level": 2}

# The fields that differ by design. docs/reference/airflow.md lists them.
DIFFERENT = {"dag_run.triggering_user_name", "ti.context_carrier"}
# Airflow leaves these out of a DAG callback's task instance, or gives them a placeholder.
ADDED = {"ti.bundle_instance", "ti.max_tries", "ti.start_date", "ti.state"}


def seen(user: User) -> dict[str, Json]:
    return dict(json.loads(line) for line in (user.folder / "ledger").read_text().splitlines())


def under_airflow(user: User, airflow: Airflow) -> dict[str, Json]:
    with postgres() as database, running(airflow, user.folder / "repo", 6, database) as real:
        for dag in ("scheduled", "manual", "failing", "triggered", "caller"):
            real.request(f"dags/{dag}", {"is_paused": False}, "PATCH")
        for dag in ("manual", "failing"):
            real.request(f"dags/{dag}/dagRuns", {"logical_date": DATE, "conf": CONF})
        real.request("backfills", {"dag_id": "backfilled", "from_date": DATE, "to_date": DATE})
        real.request("dags/backfilled", {"is_paused": False}, "PATCH")
        eventually("the runs have ended", lambda: not {"queued", "running"} & set(real.states()))
        assert sorted(real.states()) == ["failed", *["success"] * 5]
        eventually("the callbacks ran", lambda: sum(it[:4] == "dag-" for it in seen(user)) == 5)
    return seen(user)


def under_quorate(user: User, quorate: Quorate) -> dict[str, Json]:
    user.apply()
    for dag in ("scheduled", "caller"):
        user.cli("schedule", "resume", dag)
    for dag in ("manual", "failing"):
        quorate.client.submit(dag, CONF, logical_time=DATE)
    user.cli("backfill", "backfilled", "--at", DATE)
    eventually(
        "runs have ended", lambda: sum("ended_at" in it for it in quorate.items("/v1/runs")) == 6
    )
    return seen(user)


@pytest.mark.long
@pytest.mark.parametrize("release", ["newest", "middle"])
def test_tasks_callbacks_and_listeners_see_what_a_scheduler_shows(
    tmp_path: Path, find_airflow: Callable[[str], Airflow], release: str, quorate: Quorate
) -> None:
    airflow = find_airflow(release)
    user = User(tmp_path, airflow, quorate)
    user.add("repo/plugins/probe.py", PROBE)
    user.dag("probed", DAGS)
    expected = under_airflow(user, airflow)
    (tmp_path / "ledger").rename(tmp_path / "airflow-ledger")
    actual = under_quorate(user, quorate)
    assert sorted(actual) == sorted(expected)
    differences = [
        f"{place}: {name} is {wanted.get(name)!r} in Airflow, {actual[place].get(name)!r} here"
        for place, wanted in expected.items()
        for name in sorted((wanted.keys() | actual[place].keys()) - DIFFERENT)
        if wanted.get(name) != actual[place].get(name)
        and not (place.startswith("dag-") and name in ADDED)
    ]
    assert not differences, "\n".join(differences)
