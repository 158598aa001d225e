"""The settings of a DAG and its tasks are honoured or refused. test_random.py covers the rules."""

from __future__ import annotations

import json
import textwrap
from itertools import accumulate
from pathlib import Path

import pytest

from quorate.client import ApiError

from .harness import Airflow, Quorate, refusals, write_files

HEADER = """\
import json, time
from datetime import datetime, timedelta
from airflow.providers.standard.operators.bash import BashOperator
from airflow.providers.standard.operators.empty import EmptyOperator
from airflow.sdk import DAG, Asset, Param, chain, task, task_group

def bash(name="t", **options):
    return BashOperator(task_id=name, bash_command="true", **options)

@task
def echo(x=None):
    return x
"""

HELPERS = """
from airflow import settings
from airflow.models import DagRun
from airflow.utils.session import provide_session

def local_import():
    from airflow.utils.session import create_session
    create_session()

def indirect():
    return [direct() for _ in "a"]

def direct():
    return settings.Session()

def finds():
    return DagRun.find()

@provide_session
def provided(session=None): ...

def harmless(dag_run: DagRun):
    return dag_run.run_id.find("a"), settings.TIMEZONE

@task_group
def inner(x):
    return echo(x)

@task_group
def outer(x):
    inner.expand(x=[1])
"""

# The arguments of the DAG, its body, and a part of the refusal.
REFUSED = [
    ("fail_fast=True", "bash()", "`fail_fast`"),
    ("max_consecutive_failed_dag_runs=2", "bash()", "`max_consecutive_failed_dag_runs`"),
    ("max_active_runs=0", "bash()", "`max_active_runs` to 0"),
    ("", "pass", "has no tasks"),
    ("", "bash('-t')", "has an id"),
    ("", "bash(retries=1001)", "1001 retries"),
    ("", "bash(wait_for_downstream=True)", "`wait_for_downstream`"),
    ("schedule=[Asset.ref(uri='s3://a')]", "bash()", "`AssetUriRef`"),
    ("default_args={'run_as_user': 'a'}", "bash('a'), bash('b')", "`a` (and 1 more) sets `run_as"),
    ("", "echo.override(run_as_user='a').expand(x=[1])", "`run_as_user`"),
    ("", "echo.expand(x=[0] * 10001)", "10001 items"),
    ("", "echo.expand(x=[0]), bash('echo.0')", "item of `echo`"),
    ("", "outer.expand(x=[1])", "nested mapped groups"),
    ("", "echo.expand(x=inner.expand(x=[1]))", "records no length"),
    ("", "task(local_import)()", "`create_session` in `local_import`"),
    ("", "task(indirect)()", "`settings.Session` in `direct`"),
    ("", "task(finds)()", "`DagRun.find` in `finds`"),
    ("", "task(provided)()", "`provide_session` in `provided`"),
]

ACCEPTED = """
with DAG(
    "awkward.名",
    description="${{ secrets.A }} \\"'",
    doc_md="# ${% if",
    tags=["a b", "${{", "名"],
    dagrun_timeout=timedelta(milliseconds=1500),
    schedule="@daily",
    start_date=datetime(2026, 1, 1),
    catchup=True,
    on_failure_callback=print,
):
    first = bash("1.a", task_display_name="${{ x }}", depends_on_past=True, queue="gpu")
    first >> task(harmless)() >> EmptyOperator(task_id="no")
    bash("b", retries=2, retry_exponential_backoff=True, max_retry_delay=timedelta(seconds=9))
    bash("c", pool="big pool")
    EmptyOperator.partial(task_id="many").expand_kwargs([{}, {}])
"""


def dags(tmp_path: Path, source: str) -> Path:
    return write_files(tmp_path / "dags", {"a.py": HEADER + textwrap.dedent(source)})


def test_refusals_name_the_line_and_the_cause(airflow: Airflow, tmp_path: Path) -> None:
    cases = [f"with DAG('d{at}', {it[0]}): {it[1]}" for at, it in enumerate(REFUSED)]
    folder = dags(tmp_path, HELPERS + ACCEPTED + "\n".join(cases))
    report = airflow.check(folder)
    refused = refusals(report)
    assert [it["id"] for it in report["dags"] if it["ok"]] == ["awkward.名"], refused
    for at, (_, _, part) in enumerate(REFUSED):
        assert part in refused[f"d{at}"]
    lines = (folder / "a.py").read_text().splitlines()
    for it in report["problems"]:
        assert it["help"], it
        if "database" in it["message"] or it["dag"] == "d0":
            assert f"'{it['dag']}'" in lines[it["line"] - 1], it


@pytest.mark.long
def test_every_argument_is_classified(each_airflow: Airflow) -> None:
    source = """
        from airflow.sdk import DAG, BaseOperator
        from quorate._airflow.translate import attributes as it, translate

        with DAG("d") as dag:
            BaseOperator(task_id="t", doc="new")
        found = [*it.unknown_arguments(DAG, "DAG", it.KNOWN_OF_DAG)]
        found += it.unknown_arguments(BaseOperator, "BaseOperator", it.KNOWN_OF_TASK)
        it.KNOWN_OF_TASK -= {"doc", "doc_md"}
        print(found, *(one.message for one in translate(dag, "a.py", lambda _: 1).refusals))
    """
    printed = each_airflow.script(source).splitlines()[-1]
    assert printed == "[] task `t` sets `doc`, which Quorate does not know"


@pytest.mark.long
def test_a_thousand_tasks_fit_and_translate_alike(airflow: Airflow, tmp_path: Path) -> None:
    source = """
        for shape in ("chain", "fan"):
            with DAG(shape, tags=set("abcdef"), default_args={"retries": 2, "priority_weight": 5}):
                setup = bash("setup")
                gate = task.short_circuit(lambda: True, task_id="gate")()
                work = [bash(f"a_rather_long_group_name.and_task_{at}") for at in range(1000)]
                work = work if shape == "chain" else [work]
                chain(setup, gate, *work, bash("end").as_teardown(setups=setup))
    """
    folder = dags(tmp_path, source)
    report = airflow.check(folder, "--show")
    assert not report["problems"]
    assert [it["workflows"][0]["tasks"] for it in report["dags"]] == [1003, 1003]
    assert report == airflow.check(folder, "--show")


@pytest.mark.long
def test_params_keep_their_values(airflow: Airflow, quorate: Quorate, tmp_path: Path) -> None:
    defaults = {
        "code": "007",
        "rate": 1.0,
        "tiny": 1e-9,
        "huge": 10**30,
        "flag": False,
        "none": None,
        "text": "${{ run.id }}",
        "a-b": 1,
        "conf": "own",
        "items": [1, "2", None, {"a": 0.1}],
    }
    source = f"""
        params = dict(
            {defaults},
            needed=Param(type="integer", minimum=1),
            optional=Param(None, type=["null", "string"]),
            mode=Param("a", enum=["a", "b"]),
        )
        with DAG("d", params=params):
            @task
            def save(params, dag_run):
                with open("{tmp_path}/seen", "w") as file:
                    json.dump([dict(params), dag_run.conf], file)
            save()
    """
    quorate.apply(airflow, dags(tmp_path, source))
    invalid: list[dict[str, object]] = [{}, {"needed": 0}, {"needed": 1, "mode": "c"}]
    for params in invalid:
        with pytest.raises(ApiError):
            quorate.client.submit("d", params)
    given, conf = {"needed": 2, "mode": "b"}, {"a-b": 5, "free": ["${{ x }}"]}
    outcome = quorate.outcome(quorate.client.submit("d", {**given, "conf": conf}))
    assert outcome.state == "success", outcome.failures
    expected = [{**defaults, "optional": None, **given, **conf}, {**given, **conf}]
    assert json.loads((tmp_path / "seen").read_text()) == expected


LIMITS = """
    def note(name, text):
        with open(f"{ROOT}/{name}", "a") as file:
            file.write(f"{text}\\n")

    @task
    def busy(x, dag=None):
        note(dag.dag_id, 1)
        time.sleep(2)
        note(dag.dag_id, -1)

    @task
    def named(ti):
        note("order", ti.task_id)

    @task(retries=2, retry_delay=timedelta(seconds=2), retry_exponential_backoff=True)
    def flaky():
        note("tries", time.monotonic())
        raise ValueError

    with DAG("per_run", max_active_runs=1, max_active_tasks=1):
        busy(1), busy(2)
    with DAG("per_task"):
        busy.override(max_active_tis_per_dag=1).expand(x=[1, 2])
    with DAG("per_loop", max_active_runs=1):
        busy.override(max_active_tis_per_dagrun=1).expand(x=[1, 2])
    with DAG("pooled", default_args={"pool": "p", "pool_slots": 2}):
        busy(1), busy(2)
    with DAG("weights", max_active_tasks=1):
        weights = {"a": 2, "b": 1, "c": 5000, "d": 4000}
        a, b, c, d = (named.override(task_id=k, priority_weight=v)() for k, v in weights.items())
        b >> c
    with DAG("backoff"):
        flaky()
    with DAG(
        "late",
        dagrun_timeout=timedelta(seconds=1),
        on_failure_callback=lambda _: note("callback", "failed"),
    ):
        bash(queue="nobody")
"""


@pytest.mark.long
def test_limits_take_effect(airflow: Airflow, quorate: Quorate, tmp_path: Path) -> None:
    def notes(name: str) -> list[str]:
        return (tmp_path / name).read_text().split()

    quorate.cli("pool", "set", "p", 3)
    quorate.apply(airflow, dags(tmp_path, f"    ROOT = '{tmp_path}'{LIMITS}"))
    for dag in ("per_run", "per_task", "per_loop", "pooled"):
        for run in [quorate.client.submit(dag), quorate.client.submit(dag)]:
            assert quorate.outcome(run).state == "success"
        assert list(accumulate(map(int, notes(dag)))) == [1, 0] * 4, dag
    outcomes = quorate.run_all(["weights", "backoff", "late"])
    assert [it.state for it in outcomes.values()] == ["success", "failed", "failed"]
    assert notes("order") == ["b", "c", "d", "a"]
    first, second, third = map(float, notes("tries"))
    assert second - first >= 2 and third - second >= 4
    assert notes("callback") == ["failed"]
