"""The ways in which an Airflow task fails or is stopped, and its callbacks."""

from __future__ import annotations

from collections.abc import Iterator
from pathlib import Path

import pytest
from cluster import until

from .harness import Airflow
from .ledger import Project, on_own_server


@pytest.fixture
def project(airflow: Airflow, tmp_path: Path) -> Iterator[Project]:
    yield from on_own_server(airflow, tmp_path)


@pytest.mark.long
def test_each_kind_of_failure_has_its_retries_callbacks_and_cause(project: Project) -> None:
    project.apply("""
        def tell(kind):
            return lambda context: record(context["ti"].task_id, f"{kind} {context['ti'].try_number}")
        kinds = ("success", "retry", "failure", "skipped")
        with DAG("main", default_args={**RETRY, **{f"on_{it}_callback": tell(it) for it in kinds}}):
            @task
            def flaky(ti=None):
                assert (ti.try_number, ti.max_tries) == (2, 1)
            @task
            def fatal():
                raise AirflowFailException("no\\nway")
            @task(execution_timeout=timedelta(seconds=1))
            def slow():
                wait_for("never")
            @task
            def silent():
                os._exit(0)
            @task
            def killed():
                os.kill(os.getpid(), 9)
            @task
            def skips():
                raise AirflowSkipException
            @task
            def huge():
                return "x" * 61 * 2**20
            @task
            def wide():
                return list(range(1025))
            @task
            def item(n):
                record("item")
            flaky(), fatal(), slow(), silent(), killed(), skips(), huge(), item.expand(n=wide())
    """)
    run = project.start("main")
    project.finish(run, "failed")
    assert project.ledger() == {
        "flaky": ["retry 1", "success 2"],
        "skips": ["skipped 1"],
        **{it: ["failure 1"] for it in ("fatal", "huge")},
        **{it: ["retry 1", "failure 2"] for it in ("slow", "silent", "killed", "wide")},
    }
    for task, cause in {
        "fatal": "AirflowFailException: no way",
        "slow": "AirflowTaskTimeout",
        "silent": "exited with code 0 before it reported",
        "killed": "killed by signal 9",
        "huge": "exceed 60 MiB",
        "wide": "cannot map over 1,025 values",
    }.items():
        assert cause in project.cause(run, task)


@pytest.mark.long
def test_dag_callbacks_run_once_with_the_deciding_task(project: Project) -> None:
    project.apply("""
        def tell(context):
            ti = context["ti"]
            state = context["dag_run"].state.value
            record(context["reason"], [ti.task_id, context["ds"], state, ti.xcom_pull("check")])
        with DAG("main", params={"ok": True}, on_success_callback=[lambda _: 1 / 0, tell],
                 on_failure_callback=tell):
            @task
            def check(params=None):
                assert params["ok"]
                return 7
            @task
            def last():
                pass
            check() >> last()
    """)
    project.finish(project.start("main"))
    project.finish(project.start("main", ok=False), "failed")
    assert project.ledger() == {
        "success": [["last", "2026-11-18", "success", 7]],
        "task_failure": [["check", "2026-11-18", "failed", None]],
    }


def test_a_teardown_runs_after_a_cancel_but_not_after_dagrun_timeout(project: Project) -> None:
    project.apply("""
        from airflow.providers.standard.operators.empty import EmptyOperator
        @task
        def work(dag=None):
            record("work", dag.dag_id)
            wait_for("never")
        @task
        def after(dag=None):
            record("after", dag.dag_id)
        for name, limit in (("cancelled", None), ("limited", timedelta(seconds=5))):
            with DAG(name, dagrun_timeout=limit):
                setup, working = EmptyOperator(task_id="setup"), work()
                setup >> working >> after().as_teardown(setups=setup)
                working >> after.override(task_id="notice", trigger_rule="one_failed")()
    """)
    run = project.start("cancelled")
    until(project.ledger)
    project.quorate.client.cancel(run)
    project.finish(run, "cancelled")
    project.quorate.outcome(project.start("limited"))
    assert project.ledger()["after"] == ["cancelled"]


@pytest.mark.long
def test_cancel_calls_on_kill_once_and_stops_the_work(project: Project) -> None:
    project.apply("""
        from airflow.sdk import BaseOperator
        class Job(BaseOperator):
            def execute(self, context):
                record("started", context["ti"].log_url)
                wait_for("killed")
                record("continued")
            def on_kill(self):
                record("killed", Variable.get("missing", "asked"))
                (FOLDER / "killed").touch()
                print("stopped the job")
        with DAG("main"):
            Job(task_id="job", **RETRY)
    """)
    run = project.start("main")
    until(project.ledger)
    project.quorate.client.cancel(run)
    project.finish(run, "cancelled")
    page = f"http://{project.quorate.address}/runs/{run}/tasks/job"
    assert project.ledger() == {"started": [page], "killed": ["asked"]}
    assert "stopped the job" in project.quorate.logs(run)


@pytest.mark.long
def test_dag_that_differs_on_the_worker_does_no_work(project: Project) -> None:
    project.quorate.cli("variable", "set", "count", "1")
    project.apply("""
        with DAG("main"):
            @task
            def work(n):
                record("work")
            work.override(task_id="first")(0) >> work.expand(n=[0] * int(Variable.get("count")))
    """)
    for count, cause in [("2", "apply it again"), ("two", "ValueError: invalid literal")]:
        project.quorate.cli("variable", "set", "count", count)
        run = project.start("main")
        project.finish(run, "failed")
        assert cause in project.cause(run, "first")
    assert project.ledger() == {}


def test_task_cannot_continue_after_a_request_without_an_answer(project: Project) -> None:
    project.apply(
        """
        with DAG("main"):
            @task
            def offline():
                record("offline", Variable.get("mode", "default"))
            @task
            def unknown():
                from airflow.sdk.execution_time import comms, task_runner
                try:
                    task_runner.SUPERVISOR_COMMS.send(comms.GetAssetEventByAssetAlias(alias_name="a"))
                except BaseException:
                    pass
                record("unknown")
            offline(), unknown()
        """,
        {
            # Airflow imports this file in the supervisor's process.
            "config/airflow_local_settings.py": """
                import sys
                def _fail(*_):
                    raise cluster.Unavailable("no server answered", None, None)
                if "_quorate" in sys.modules:
                    from _quorate.quorate._airflow import cluster
                    cluster.Cluster.variable = _fail
            """
        },
    )
    run = project.start("main")
    project.finish(run, "failed")
    assert project.ledger() == {}
    assert "no server answered" in project.cause(run, "offline")
    assert "GET /asset-events/by-asset-alias" in project.cause(run, "unknown")


@pytest.mark.long
def test_unknown_api_version_on_the_worker_fails_the_task(project: Project) -> None:
    project.apply(
        """
        with DAG("main"):
            task(task_id="work")(lambda: record("work"))()
        """,
        {
            "config/airflow_local_settings.py": """
                import os
                from airflow.sdk.api.datamodels import _generated
                if "QUORATE_PROJECT_DIR" in os.environ:
                    _generated.API_VERSION = "2099-01-01"
            """
        },
    )
    run = project.start("main")
    project.finish(run, "failed")
    assert project.ledger() == {}
    assert "version 2099-01-01 of the Task Execution API" in project.cause(run, "work")
