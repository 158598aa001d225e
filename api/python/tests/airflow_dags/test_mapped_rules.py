"""Airflow applies a rule to a mapped task before its items exist. Where that shows, we refuse."""

from __future__ import annotations

from pathlib import Path

import pytest

from .harness import Airflow, Quorate, assert_same, refusals, write_files

SOURCE = """\
from airflow.exceptions import AirflowSkipException
from airflow.sdk import DAG, TaskGroup, task, task_group

def step(name, x=None, rule="all_success"):
    @task(task_id=name, trigger_rule=rule)
    def work(x):
        if x == "skip":
            raise AirflowSkipException
        assert x != "fail"
        return x
    return work(x)

dags = {}
for name in ("early", "repaired", "direct"):
    with DAG(name) as dags[name]:
        gate, source = step("gate", "skip"), step("source", ["ok"])
        (gate if name == "direct" else gate >> step("between", rule="all_done")) >> source

        @task_group
        def each(x):
            last = gate >> step("first", x) >> step("last", rule="all_done")
            if name == "repaired":
                source >> last

        each.expand(x=source)

with DAG("no_success"):
    @task_group
    def each(x):
        step("first", x) >> step("join", rule="one_success") >> step("last", rule="none_failed")

    each.expand(x=step("source", ["fail", "skip"]))

with DAG("boxed"):
    @task_group
    def each(x):
        first = step("first", x)
        with TaskGroup("box"):
            first >> step("last", rule="one_done")

    each.expand(x=step("source", ["ok"]))
"""


@pytest.mark.long
def test_rules_before_expansion(each_airflow: Airflow, quorate: Quorate, tmp_path: Path) -> None:
    folder = write_files(tmp_path / "dags", {"a.py": SOURCE})
    refused = refusals(each_airflow.check(folder))
    ids = [it for it in ("early", "repaired", "direct", "no_success", "boxed") if it not in refused]
    quorate.apply(each_airflow, folder, ids)
    assert_same(each_airflow.dag_test(folder, ids), quorate.run_all(ids))
    assert refused.keys() == {"early", "boxed" if each_airflow.version < "3.3" else "no_success"}
    assert "before its mapped input exists" in refused["early"]


@pytest.mark.long
@pytest.mark.parametrize("rule", ["all_done", "all_failed", "all_skipped"])
def test_advice_lets_the_task_run(airflow: Airflow, rule: str, tmp_path: Path) -> None:
    """Under the last two rules, an edge from a successful source would always skip the task."""
    source = SOURCE.replace('"last", rule="all_done"', f'"last", rule="{rule}"')
    file = write_files(tmp_path, {"a.py": source}) / "a.py"
    script = f"""
        import runpy
        from quorate._airflow.translate import translate

        dag = runpy.run_path("{file}")["dags"]["early"]
        print(translate(dag, "a.py", lambda _: 1).refusals[0].help)
    """
    advice = airflow.script(script).splitlines()[-1]
    assert advice.startswith("make it depend" if rule == "all_done" else "use `all_success`")
