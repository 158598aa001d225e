"""Airflow tasks that wait: sensors, deferred operators, and tasks that involve other DAGs."""

from __future__ import annotations

from collections.abc import Iterator
from pathlib import Path

import pytest
from cluster import started, until

from .harness import Airflow, Quorate
from .ledger import Project, on_own_server


@pytest.fixture
def project(airflow: Airflow, tmp_path: Path) -> Iterator[Project]:
    yield from on_own_server(airflow, tmp_path)


pytestmark = pytest.mark.long

JOBS = {
    "dags/jobs.py": """
        import asyncio
        from datetime import datetime, timedelta, timezone
        from airflow.sdk import BaseOperator, Variable
        from airflow.triggers.base import BaseTrigger, TriggerEvent
        from tools.ledger import is_open, record

        class Gate(BaseTrigger):
            def __init__(self, gate):
                super().__init__()
                self.gate = gate
            def serialize(self):
                return "jobs.Gate", {"gate": self.gate}
            async def run(self):
                record(f"watching {self.gate}")
                assert self.gate != "broken", "bad trigger"
                while not is_open(self.gate):
                    await asyncio.sleep(0.05)
                yield TriggerEvent([await asyncio.to_thread(Variable.get, "missing", "asked")])

        class Job(BaseOperator):
            def __init__(self, limit=None, size=1, **rest):
                super().__init__(**rest)
                self.limit, self.size = limit, size
            def execute(self, context):
                record(self.task_id, "submitted")
                context["ti"].xcom_push("job", "j" * self.size)
                since = datetime(2020, 1, 1, tzinfo=timezone.utc)
                self.defer(trigger=Gate(self.task_id), method_name="done", kwargs={"since": since},
                           timeout=self.limit and timedelta(seconds=self.limit))
            def done(self, context, event, since):
                record(self.task_id, [*event, since.year, len(context["ti"].xcom_pull(key="job"))])
    """
}

CHILD = """
        from airflow.providers.standard.operators.trigger_dagrun import TriggerDagRunOperator
        def trigger(name, **options):
            return TriggerDagRunOperator(task_id=name, trigger_dag_id="child", conf={"by": name},
                                         poke_interval=1, **options)
        @task
        def after(name, ti=None):
            run_id = ti.xcom_pull(name, key="trigger_run_id")
            record(f"after {name}", ti.xcom_pull("work", dag_id="child", run_id=run_id))
        with DAG("child", params={"by": Param(type="string")}):
            @task(**RETRY)
            def work(params=None, run_id=None):
                wait_for("child")
                record(params["by"], run_id)
                if params["by"] == "failing":
                    raise AirflowFailException
                return run_id
            work()
"""


def test_rescheduling_sensor_keeps_its_try_and_its_timeout(project: Project) -> None:
    project.apply("""
        from airflow.sdk import PokeReturnValue
        with DAG("main", default_args=RETRY):
            @task.sensor(mode="reschedule", poke_interval=1)
            def third(ti=None, task_reschedule_count=None):
                record("poke", [ti.try_number, task_reschedule_count])
                return PokeReturnValue(task_reschedule_count == 2, "found")
            @task.sensor(mode="reschedule", poke_interval=1, timeout=2)
            def never():
                return False
            task(record)("value", third())
            never(), never.override(task_id="soft", soft_fail=True)()
    """)
    run = project.start("main")
    assert project.finish(run, "failed").tasks["soft", -1] == "skipped"
    assert project.ledger() == {"poke": [[1, 0], [1, 1], [1, 2]], "value": ["found"]}
    assert "AirflowSensorTimeout" in project.cause(run, "never")
    assert project.task(run, "never")["failures"] == 1


def test_deferred_tasks_resume_fail_and_time_out(project: Project) -> None:
    source = """
        from airflow.providers.standard.sensors.date_time import DateTimeSensorAsync
        from airflow.providers.standard.sensors.external_task import ExternalTaskSensor
        from jobs import Job
        with DAG("main"):
            Job(task_id="small"), Job(task_id="large", size=100_000)
            Job(task_id="late", limit=1), Job(task_id="broken")
            ExternalTaskSensor(task_id="absent", external_dag_id="none", deferrable=True, timeout=2)
            @task
            def soon():
                return (datetime.now().astimezone() + timedelta(seconds=8)).isoformat()
            @task
            def woke(target):
                record("waited", time.time() >= datetime.fromisoformat(target).timestamp())
            target = soon()
            target >> DateTimeSensorAsync(
                task_id="timer", target_time="{{ ti.xcom_pull('soon') }}", end_from_trigger=True
            ) >> woke(target)
    """
    project.apply(source, JOBS)
    project.open("small")
    project.open("large")
    run = project.start("main")
    outcome = project.finish(run, "failed")
    assert {k: v for k, v in project.ledger().items() if "watching" not in k} == {
        "small": ["submitted", ["asked", 2020, 1]],
        "large": ["submitted", ["asked", 2020, 100_000]],
        "late": ["submitted"],
        "broken": ["submitted"],
        "waited": [True],
    }, outcome.failures
    assert "TaskDeferralTimeout" in project.cause(run, "late")
    assert "AirflowSensorTimeout" in project.cause(run, "absent")
    assert "bad trigger" in project.cause(run, "broken")


def test_trigger_starts_awaits_skips_and_resets_runs(project: Project) -> None:
    project.apply(
        CHILD
        + """
        with DAG("main"):
            wait = {"wait_for_completion": True}
            fixed = {"trigger_run_id": "once", "logical_date": "{{ ds }}", **wait}
            (
                trigger("deferring", deferrable=True, logical_date=None, **wait)
                >> after("deferring")
                >> trigger("fixed", **fixed)
                >> trigger("reset", reset_dag_run=True, **fixed)
                >> [
                    trigger("skipping", skip_when_already_exists=True, **fixed),
                    trigger("same_date", logical_date="{{ ds }}"),
                    trigger("failing", **wait),
                ]
            )
        """
    )
    project.open("child")
    run = project.start("main")
    outcome, ledger = project.finish(run, "failed"), project.ledger()
    counts = {name: len(values) for name, values in ledger.items()}
    assert counts == {"deferring": 1, "after deferring": 1, "fixed": 2, "failing": 1}, (
        outcome.failures
    )
    assert (ledger["after deferring"], ledger["fixed"]) == (ledger["deferring"], ["once", "once"])
    assert outcome.tasks["skipping", -1] == "skipped"
    assert "already exists" in project.cause(run, "same_date")
    assert "failed state" in project.cause(run, "failing")


def test_lost_worker_starts_no_second_run_or_job(airflow: Airflow, tmp_path: Path) -> None:
    source = """
        from jobs import Job
        with DAG("main", default_args=RETRY):
            trigger("waiting", wait_for_completion=True) >> after("waiting")
            Job(task_id="job")
    """
    with started(tmp_path / "server", "server", "--no-tokens", "--no-worker") as server:
        quorate = Quorate(server.address, "default", tmp_path)
        project = Project(airflow, quorate, tmp_path)
        project.apply(CHILD + source, JOBS)
        with started(tmp_path / "first", "worker", f"--server={server.address}"):
            run = project.start("main")
            until(lambda: list(quorate.items("/v1/runs", workflow="child")))
            until(lambda: "watching job" in project.ledger())
        until(lambda: all(project.task(run, it)["losses"] for it in ("waiting", "job")))
        project.open("child")
        project.open("job")
        with started(tmp_path / "second", "worker", f"--server={server.address}"):
            project.finish(run)
        assert len(list(quorate.items("/v1/runs", workflow="child"))) == 1
    ledger = project.ledger()
    assert ledger["after waiting"] == ledger["waiting"]
    assert ledger["job"] == ["submitted", ["asked", 2020, 1]]


def test_external_sensors_wait_for_their_date_and_see_a_rerun(project: Project) -> None:
    project.apply("""
        from airflow.providers.standard.sensors.external_task import ExternalTaskSensor
        from airflow.sdk import TaskGroup
        with DAG("source"), TaskGroup("group", prefix_group_id=False):
            @task
            def load(ds=None):
                assert ds == "2026-11-17" or is_open("fixed")
                record("order", ds)
            load()
        with DAG("main"):
            for name, options in {
                "dag": {"mode": "reschedule"},
                "task": {"external_task_id": "load", "deferrable": True},
                "group": {"external_task_group_id": "group", "mode": "reschedule"},
            }.items():
                ExternalTaskSensor(task_id=name, external_dag_id="source", poke_interval=2,
                                   on_success_callback=lambda _: record("order", "seen"), **options)
    """)
    project.finish(project.start("source", "2026-11-17T00:00:00Z"))
    failed = project.start("source")
    project.finish(failed, "failed")
    run = project.start("main")
    until(
        lambda: all(project.task(run, it)["attempts_begun"] > 1 for it in ("dag", "task", "group"))
    )
    project.open("fixed")
    project.quorate.client.request("POST", f"/v1/runs/{failed}/retry", {})
    project.finish(run)
    assert project.ledger() == {"order": ["2026-11-17", "2026-11-18", "seen", "seen", "seen"]}
