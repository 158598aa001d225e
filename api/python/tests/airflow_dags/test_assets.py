"""Schedules on assets, and the other things that a DAG needs from the runs around it."""

from __future__ import annotations

from functools import partial
from pathlib import Path

from .harness import Airflow, Quorate
from .scheduler import eventually as patiently
from .user import User

eventually = partial(patiently, seconds=180)

ASSETS = """
from airflow.sdk import Asset, AssetAlias, asset

orders, rates = Asset(name="orders", uri="s3://lake/orders"), Asset("rates")
with DAG("load"):
    @task(outlets=[orders])
    def part(n, outlet_events=None):
        outlet_events[orders].extra = {"rows": n, "text": "${{ 1 }}"}
    part.expand(n=[7, 8])
with DAG("fetch"):
    @task(outlets=[AssetAlias("any")])
    def pick(outlet_events=None):
        outlet_events[AssetAlias("any")].add(rates, extra={"eur": 2})
    pick()
with DAG("report", schedule=orders & rates):
    @task(inlets=[orders])
    def show(ti=None, dag_run=None, triggering_asset_events=None, inlet_events=None):
        events = triggering_asset_events[orders] + triggering_asset_events[rates]
        seen = sorted((it.source_task_id, it.source_map_index, *it.extra.values()) for it in events)
        last = ti.xcom_pull(task_ids="show", key="n", include_prior_dates=True)
        note(dag_run.run_type.value, dag_run.logical_date, seen, len(inlet_events[orders]), last)
        ti.xcom_push("n", len(events))
    show()
@asset(schedule=rates)
def copy(self):
    note("copy", self.uri)
"""


def finished(quorate: Quorate, dag: str, count: int) -> None:
    def runs() -> list[str]:
        found = quorate.items("/v1/runs", workflow=dag)
        return [it["id"] for it in found if "ended_at" in it]

    eventually(f"{dag} has run", lambda: len(runs()) >= count)
    for outcome in map(quorate.outcome, runs()):
        assert outcome.state == "success", outcome.failures


def test_one_run_takes_all_events_and_a_pause_queues_none(
    tmp_path: Path, each_airflow: Airflow, quorate: Quorate
) -> None:
    user = User(tmp_path, each_airflow, quorate)
    user.dag("assets", ASSETS)
    assert "warning" not in user.apply()
    user.cli("submit", "fetch", "--wait")
    for dag in ("report", "copy"):
        user.cli("schedule", "resume", dag)
    user.cli("submit", "load", "--wait")
    assert quorate.client.request("GET", "/v1/schedules/report")["pending_assets"] == ["orders"]
    assert user.notes() == []
    user.cli("submit", "fetch", "--wait")
    finished(quorate, "report", 1)
    finished(quorate, "copy", 1)
    parts = [("part", 0, 7, "${{ 1 }}"), ("part", 1, 8, "${{ 1 }}")]
    events = [*parts, ("pick", -1, 2), ("pick", -1, 2)]
    assert user.notes() == [f"asset_triggered None {events} 2 None", "copy copy"]

    user.cli("schedule", "pause", "copy")
    user.cli("submit", "load", "--wait")
    user.cli("submit", "fetch", "--wait")
    finished(quorate, "report", 2)
    [line] = user.notes()
    assert line.startswith(f"asset_triggered None {events[:3]} 4 ") and "4" in line[-3:]
    links = quorate.client.request("GET", "/v1/dependencies")["dependencies"]
    assert [(it["workflow"][-6:], it["target"][-4:]) for it in links] == [("report", "load")]


def test_past_without_catch_up_waits_for_the_last_run(
    tmp_path: Path, airflow: Airflow, quorate: Quorate
) -> None:
    user = User(tmp_path, airflow, quorate)
    source = """
        import os, pendulum
        with DAG("past", schedule="@daily", start_date=pendulum.datetime(2024, 1, 1), max_active_runs=1):
            @task(depends_on_past=True, executor_config={"pod_template_file": "large.yaml"})
            def load(ds=None):
                assert os.path.exists(ledger.HOME + "/fixed")
                note(ds)
            load()
        import ledger
    """
    user.dag("past", source)
    said = user.apply()
    assert "`executor_config`" in said and "airflow-missing-past" in said
    first = quorate.client.submit("past", logical_time="2024-03-01T00:00:00Z")
    assert quorate.outcome(first).state == "failed"
    user.cli("schedule", "resume", "past")

    def is_waiting() -> bool:
        runs = list(quorate.items("/v1/runs", trigger="schedule"))
        return bool(runs) and "waiting for load in" in user.cli("why", runs[0]["id"])

    eventually("today's run waits for the failed one", is_waiting)
    user.add("fixed", "")
    user.cli("retry", first, "--wait")
    eventually(
        "today's run has ended", lambda: all("ended_at" in it for it in quorate.items("/v1/runs"))
    )
    earlier, _today = (tmp_path / "ledger").read_text().split()
    assert earlier == "2024-03-01"


def test_large_conf_arrives_or_fails_its_trigger(
    tmp_path: Path, airflow: Airflow, quorate: Quorate
) -> None:
    user = User(tmp_path, airflow, quorate)
    source = """
        from airflow.providers.standard.operators.trigger_dagrun import TriggerDagRunOperator
        for size in (2000, 8000):
            with DAG(f"send{size}") as globals()[f"d{size}"]:
                conf = {"ids": [f"{it:036}" for it in range(size)]}
                TriggerDagRunOperator(task_id="t", trigger_dag_id="take", conf=conf)
        with DAG("take"):
            task(lambda dag_run=None: note(len(dag_run.conf["ids"])), task_id="count")()
    """
    user.dag("large", source)
    user.apply()
    sent = quorate.run_all(["send2000", "send8000"])
    finished(quorate, "take", 1)
    assert user.notes() == ["2000"] and len(list(quorate.items("/v1/runs", workflow="take"))) == 1
    assert sent["send8000"].state == "failed" and "262144" in sent["send8000"].failures


def test_skip_refused_names_the_dags_that_need_one_left_out(
    tmp_path: Path, airflow: Airflow, quorate: Quorate
) -> None:
    user = User(tmp_path, airflow, quorate)
    source = """
        from airflow.providers.standard.sensors.external_task import ExternalTaskSensor
        from airflow.sdk import Asset
        with DAG("source", fail_fast=True):
            task(note, outlets=[Asset("a")])()
        with DAG("audit"):
            ExternalTaskSensor(task_id="w", external_dag_id="source")
        with DAG("fed", schedule=[Asset("a")]):
            task(note)()
    """
    user.dag("all", source)
    said = user.apply("--skip-refused", code=1)
    assert "audit waits for source" in said and "fed waits for source" in said
