"""Airflow's own examples, read from the installed packages, end as under `dag.test()`."""

from __future__ import annotations

import shutil
import time
from pathlib import Path

import pytest

from .harness import Airflow, Quorate, assert_same, refusals, write_files

SAMPLE = ["example_nested_branch_dag.py", "example_setup_teardown_taskflow.py"]

# Files that are never loaded.
EXCLUDED = {
    "example_dag_decorator.py": "calls a URL",
    "example_retry_policy.py": "calls a URL",
    "tutorial_objectstorage.py": "calls a URL",
    "example_branch_operator.py": "installs packages",
    "example_branch_operator_decorator.py": "installs packages",
    "example_python_decorator.py": "installs packages",
    "example_python_operator.py": "installs packages",
    "tutorial_taskflow_api_virtualenv.py": "installs packages",
    "example_kubernetes_executor.py": "needs Kubernetes",
    "example_local_kubernetes_executor.py": "needs Kubernetes",
}

# DAGs that must be accepted, but that `dag.test()` cannot finish.
WITHOUT_ORACLE = {
    "example_asset_sensor": "waits for events that no example sends",
    "example_external_task": "waits for the DAG that it triggers, which needs a scheduler",
    "example_external_task_marker_child": "waits ten minutes for a group that does not exist",
    "example_sensors": "needs parallel tasks, and a timeout on a deferred task",
}

# DAGs that fail in Airflow too. Their task states are compared like the others.
FAILING = {
    "example_failed_dag": "fails on purpose",
    "example_passing_params_via_test_command": "reads a parameter that it does not declare",
    "example_task_state_store_async": "calls a method that its version of Airflow lacks",
}

# For each version, the DAGs that read the state of an asset. Their tasks must fail.
READ_ASSETS = {
    "3.4.1": ("example_asset_state_store_consumer", "example_asset_state_store_producer"),
    "3.0.6": (),
}

# Another example gives this file's asset a second name, and Airflow then fails the tasks of one.
APART = "example_inlet_event_extra.py"

# This DAG branches on the hour of the clock.
BY_THE_HOUR = "example_branch_datetime_operator_2"

# For each version, words of a refusal, and the DAGs or files that get it.
REFUSED = {
    "both": {
        "`AssetAlias`": """
            asset_alias_example_alias_consumer asset_alias_example_alias_consumer_with_no_taskflow
        """,
        "has a watcher": "example_asset_with_watchers",
        "custom `weight_rule`": "example_custom_weight",
        "custom timetable": "example_workday_timetable",
    },
    "3.4.1": {
        "the timetable PartitionedAssetTimetable": """
            aggregate_regional_sales clean_and_combine_player_stats compute_player_odds
            daily_inference daily_team_a_rollup
            monthly_team_a_rollup player_odds_quality_check_wont_ever_to_trigger
            regional_stats_breakdown scatter_live_region_to_segments
            segment_region_stats_early_rollup segment_region_stats_rollup
            summarize_live_region_stats trailing_week_inference
        """,
        "the timetable": """
            ingest_region_stats ingest_regional_sales ingest_team_a_player_stats
            live_region_player_stats multi_region_player_stats team_b_player_stats
            team_c_player_stats train_weekly_model
        """,
        "human input": """
            example_hitl_conditional_branch example_hitl_operator example_hitl_request_input
        """,
        "sets `deadline`": "example_deadline_alert",
        "a loop of tasks": "fixed_task_loop mapped_task_loop partial_override_loop refine_estimate",
    },
    "3.0.6": {
        "needs Airflow 3.": """
            dags/example_asset_sensor.py dags/example_hitl_operator.py
            dags/example_hitl_request_input.py
        """,
        "cannot import name": "dags/example_bash_decorator.py",
    },
}

# The DAGs name these classes by their package, so a copy of the plugin files would not match.
PLUGINS = """
    import importlib
    import pkgutil
    from airflow.example_dags import plugins

    for found in pkgutil.iter_modules(plugins.__path__):
        if "listener" not in found.name:
            module = importlib.import_module(f"{plugins.__name__}.{found.name}")
            globals().update({k: v for k, v in vars(module).items() if k.endswith("Plugin")})
"""


def copy_examples(airflow: Airflow, root: Path, only: list[str] | None = None) -> Path:
    for package in ("airflow/example_dags", "airflow/providers/standard/example_dags"):
        source = airflow.packages / package
        shutil.copytree(source / "sql", root / "dags/sql", dirs_exist_ok=True)
        for file in [*source.glob("[!_]*.py"), *source.glob("*.ini")]:
            if file.name not in EXCLUDED and (only is None or file.name in only):
                shutil.copy(file, root / "dags")
    return root


def test_sample_of_examples(airflow: Airflow, quorate: Quorate, tmp_path: Path) -> None:
    folder = copy_examples(airflow, tmp_path, SAMPLE)
    quorate.apply(airflow, folder)
    expected = airflow.dag_test(folder)
    assert len(expected) == len(SAMPLE)
    assert_same(expected, quorate.run_all(expected))


@pytest.fixture
def examples(airflow: Airflow, tmp_path: Path) -> Path:
    return write_files(copy_examples(airflow, tmp_path), {"plugins/examples.py": PLUGINS})


@pytest.mark.long
def test_only_listed_examples_are_refused(airflow: Airflow, examples: Path) -> None:
    refused = refusals(airflow.check(examples))
    groups = [*REFUSED["both"].items(), *REFUSED[airflow.version].items()]
    listed = {it: why for why, names in groups for it in names.split()}
    assert {it: why for it, why in refused.items() if it not in listed} == {}
    assert {it: why for it, why in listed.items() if why not in refused.get(it, "")} == {}


@pytest.mark.long
def test_accepted_examples(airflow: Airflow, quorate: Quorate, examples: Path) -> None:
    (examples / "dags" / APART).unlink()
    accepted = [it["id"] for it in airflow.check(examples)["dags"] if it["ok"]]
    quorate.apply(airflow, examples, accepted)
    readers = READ_ASSETS[airflow.version]
    ids = [it for it in accepted if it not in (*WITHOUT_ORACLE, *readers, BY_THE_HOUR)]
    assert [it.state for it in quorate.run_all(readers).values()] == ["failed"] * len(readers)
    conf = {"example_trigger_target_dag": {"message": "hello"}}
    params = {"example_params_ui_tutorial": {"required_field": "a required text"}}
    expected = airflow.dag_test(examples, ids, conf={**conf, **params})
    # One at a time, because waiting for slots counts against a DAG's `dagrun_timeout`.
    assert_same(expected, {it: quorate.run_all([it], conf=conf, params=params)[it] for it in ids})
    # Equal failures must not hide a broken installation.
    assert {dag for dag, it in expected.items() if it.state != "success"} <= FAILING.keys()


@pytest.mark.long
def test_example_that_reads_events(airflow: Airflow, quorate: Quorate, tmp_path: Path) -> None:
    folder = copy_examples(airflow, tmp_path, [APART])
    quorate.apply(airflow, folder)
    expected = airflow.dag_test(folder)
    assert expected["read_asset_event"].state == "success"
    assert_same(expected, quorate.run_all(expected))


@pytest.mark.long
def test_example_that_reads_the_clock(airflow: Airflow, quorate: Quorate, tmp_path: Path) -> None:
    folder = copy_examples(airflow, tmp_path, ["example_branch_datetime_operator.py"])
    quorate.apply(airflow, folder)
    while True:
        hour = time.gmtime().tm_hour
        outcomes = airflow.dag_test(folder, [BY_THE_HOUR]), quorate.run_all([BY_THE_HOUR])
        if time.gmtime().tm_hour == hour:
            break
    assert_same(*outcomes)


@pytest.mark.long
def test_example_that_awaits_its_child(airflow: Airflow, quorate: Quorate, tmp_path: Path) -> None:
    files = [f"example_external_task_{it}_deferrable.py" for it in ("parent", "child")]
    quorate.apply(airflow, copy_examples(airflow, tmp_path, files))
    [parent] = quorate.run_all(["example_external_task"]).values()
    assert set(parent.tasks.values()) == {"success"}, parent.failures
    assert [it["state"] for it in quorate.items("/v1/runs", workflow="child_dag")] == ["succeeded"]
