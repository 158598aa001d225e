"""The values that an Airflow task receives: XComs, templates, settings and earlier runs."""

from __future__ import annotations

import json
from collections.abc import Iterator
from pathlib import Path

import pytest

from .harness import Airflow
from .ledger import Project, on_own_server


@pytest.fixture
def project(airflow: Airflow, tmp_path: Path) -> Iterator[Project]:
    yield from on_own_server(airflow, tmp_path)


def test_values_reach_tasks_and_a_failure_shows_its_cause(project: Project) -> None:
    project.quorate.cli("variable", "set", "region", "eu")
    project.apply(
        """
        with DAG("main", params={"rows": 1, "mode": "full"}):
            @task(**RETRY)
            def make(ti=None):
                if ti.try_number == 1:
                    ti.xcom_push("stale", 1)
                    raise OSError("first try")
                ti.xcom_push("a/b?c#%41", (1, "é"))
                print("::output skip=not a list")
                return "x" * 5_000_000

            @task(templates_exts=[".sql"])
            def read(text, templates_dict=None, ti=None, dag_run=None):
                odd, stale = (ti.xcom_pull("make", key=key) for key in ("a/b?c#%41", "stale"))
                record("read", [len(text), repr(odd), stale, templates_dict["q"], dag_run.conf])
                raise KeyError("customer")

            read.override(templates_dict={"q": "sql/q.sql"})(make())
        """,
        {
            "dags/sql/q.sql": "{{ ds }} {{ macros.shop.twice(params.rows) }} {{ var.value.region }}",
            "plugins/shop.py": """
                from airflow.plugins_manager import AirflowPlugin
                def twice(n):
                    return 2 * n
                class Shop(AirflowPlugin):
                    name, macros = "shop", [twice]
            """,
        },
    )
    run = project.start("main", rows=4, conf={"free": "${{ x }}"})
    outcome = project.finish(run, "failed")
    conf = {"rows": 4, "free": "${{ x }}"}
    expected = {"read": [[5_000_000, "(1, 'é')", None, "2026-11-18 8 eu", conf]]}
    assert project.ledger() == expected, outcome.failures
    assert project.cause(run, "read") == "KeyError: 'customer'"
    assert 'raise KeyError("customer")' in project.quorate.logs(run, "read")
    assert len(project.quorate.logs(run, "make")) < 10_000


@pytest.mark.long
def test_mappings_and_branches_do_the_same_work_as_in_airflow(project: Project) -> None:
    project.apply("""
        @task
        def show(name, value):
            record(name, value if isinstance(value, int) else list(value))

        with DAG("main"):
            @task
            def numbers():
                return [1, 2, 3, 4]
            @task
            def sparse(n, ti=None):
                ti.xcom_push("seen", n)
                if n == 2:
                    raise AirflowSkipException
                return None if n == 3 else n * 10
            @task(trigger_rule="none_failed")
            def pick(values, ti=None):
                record("pick", [len(values), values[-1], values[::-1], list(values)])
                record("pull", [
                    ti.xcom_pull("sparse", map_indexes=[3, 2]),
                    ti.xcom_pull("sparse", key="seen"),
                    ti.xcom_pull("sparse", map_indexes=9),
                    ti.xcom_pull("sparse", map_indexes=-1),
                    ti.xcom_pull("numbers", map_indexes=0),
                    ti.xcom_pull("no such task"),
                    ti.xcom_pull("numbers", run_id="none"),
                    ti.xcom_pull("numbers", dag_id="none"),
                ])
            @task
            def add(a, b):
                return a + b
            @task_group
            def group(n):
                return add(add(n, 100), n)
            @task.branch
            def choose():
                return "left"
            @task.short_circuit
            def stop():
                return False

            source = numbers()
            pick(sparse.expand(n=source))
            show("group", group.expand(n=source))
            show("chain", add.partial(b=1).expand(a=add.expand(a=[1, 2], b=[10, 20])))
            choose() >> [show.override(task_id=it)(it, 1) for it in ("left", "right")]
            stop() >> show("near", 1) >> show.override(trigger_rule="all_done")("far", 1)
    """)
    project.finish(project.start("main"))
    ours = project.ledger()
    assert ours.keys() == {"pick", "pull", "group", "chain", "left"}
    assert ours["group"] == [[102, 104, 106, 108]]
    (project.folder / "ledger").write_text("")
    project.airflow.dag_test(project.folder / "project")
    assert ours == project.ledger()


@pytest.mark.long
def test_rerun_and_repair_read_the_xcoms_of_reused_tasks(project: Project) -> None:
    project.apply("""
        with DAG("main"):
            @task
            def source(run_id=None):
                record("source", run_id)
                return ["a", "b"]
            @task
            def grow(letter):
                assert letter == "a" or is_open("grow")
                record("grow", letter)
                return letter * 2_000_000
            @task
            def total(parts, ti=None):
                assert is_open("total")
                record("total", [[it[0], len(it)] for it in parts] + ti.xcom_pull("source"))
                record("run", ti.run_id)
            total(grow.expand(letter=source()))
    """)
    client, first = project.quorate.client, project.start("main")
    project.finish(first, "failed")
    project.open("grow")
    project.finish(client.request("POST", f"/v1/runs/{first}/retry", {})["id"], "failed")
    project.open("total")
    client.wait_repair(client.repair("main", "2026-11-18T00:00:00Z"), timeout=300)
    ledger = project.ledger()
    assert ledger["total"] == [[["a", 2_000_000], ["b", 2_000_000], "a", "b"]]
    assert (ledger["grow"], ledger["source"]) == (["a", "b"], ledger["run"])


@pytest.mark.long
def test_task_reads_earlier_runs(project: Project) -> None:
    project.apply("""
        with DAG("main"):
            @task
            def look(ti=None, ds=None, **context):
                if ds == "2026-11-04":
                    last, good = ti.get_previous_dagrun(), ti.get_previous_dagrun("success")
                    record("runs", [last.logical_date.day, last.state.value, good.conf])
                    record("interval", context["prev_data_interval_end_success"].day)
                    record("xcom", ti.xcom_pull("look", run_id=good.run_id))
                    record("xcom", ti.xcom_pull("look", include_prior_dates=True, map_indexes=-1))
                    record("xcom", ti.xcom_pull("look", include_prior_dates=True))
                    if hasattr(ti, "get_previous_ti"):
                        assert ti.get_previous_ti(state="success").run_id == good.run_id
                assert ds != "2026-11-03"
                return ds
            look()
    """)
    for day in (2, 5, 1, 3, 4):
        run = project.start("main", f"2026-11-0{day}T00:00:00Z", conf={"day": day})
        project.finish(run, "failed" if day == 3 else "success")
    assert project.ledger() == {
        "runs": [[3, "failed", {"day": 2}]],
        "interval": [2],
        "xcom": ["2026-11-02", "2026-11-02", ["2026-11-01", "2026-11-02"]],
    }


@pytest.mark.long
def test_settings_come_from_the_namespace_and_secrets_stay_out_of_logs(project: Project) -> None:
    quorate, export = project.quorate, project.folder / "connections.json"
    shop = {"conn_type": "generic", "host": "db", "password": "hunter/22"}
    export.write_text(json.dumps({"shop": {**shop, "extra": {"api_key": "sesame-9"}}}))
    quorate.cli("airflow", "import", "--connections", export, env=project.airflow.env())
    quorate.cli("variable", "set", "region", "eu")
    project.apply("""
        REGION = Variable.get("region", "none")
        HOST = Connection.get("shop").host if os.environ.get("QUORATE_TASK") else None
        with DAG("main"):
            @task
            def write():
                Variable.set("mark", {"at": 7}, serialize_json=True)
                Variable.set("api_secret", "line-" + "one\\nline-" + "two")
                Variable.set("gone", "1")
                Variable.delete("gone")
            @task
            def read():
                shop = Connection.get("shop")
                mark = Variable.get("mark", deserialize_json=True)
                record("read", [REGION, HOST, shop.password, mark, Variable.get("gone", "default")])
                print(shop.get_uri(), shop.extra_dejson["api_key"], Variable.get("api_secret"))
                raise ValueError(f"denied for {shop.password}")
            write() >> read()
    """)
    run = project.start("main")
    outcome = project.finish(run, "failed")
    expected = {"read": [["eu", "db", "hunter/22", {"at": 7}, "default"]]}
    assert project.ledger() == expected, outcome.failures
    assert project.cause(run, "read") == "ValueError: denied for ***"
    log = quorate.logs(run)
    assert not [it for it in ("hunter", "sesame", "line-one", "line-two") if it in log], log


@pytest.mark.long
@pytest.mark.parametrize("airflow", ["newest"], indirect=True)
def test_state_store_survives_a_retry(project: Project) -> None:
    project.apply("""
        with DAG("main"):
            @task(**RETRY)
            def job(ti=None, task_state_store=None):
                record("job", task_state_store.get("job/id"))
                task_state_store.set("job/id", "j1")
                assert ti.try_number == 2
            job()
    """)
    project.finish(project.start("main"))
    assert project.ledger() == {"job": [None, "j1"]}


@pytest.mark.long
def test_a_mapped_group_that_never_ran_gives_what_airflow_gives(project: Project) -> None:
    folder = project.write("""
        with DAG("main"):
            @task
            def make(value):
                assert value != "bad"
                return value
            @task_group
            def each(one, other):
                return make([one, other])
            @task(trigger_rule="all_done")
            def gather(name, values):
                record(name, None if values is None else [type(it).__name__ for it in values])
            three, partly = make([1, 2, 3]), make.expand(value=[1, "bad", 3])
            broken = make.override(trigger_rule="all_done")("bad")
            # An earlier failure would let `gather` start before the lengths are known.
            three >> partly >> broken
            inputs = {
                "literal": [1], "list": three, "items": partly, "unknown": broken,
                "zip": three.zip(partly), "concat": three.concat(partly),
            }
            for name, given in inputs.items():
                values = each.override(group_id=name).expand(one=given, other=[1, 2])
                broken >> values
                gather(name, values)
    """)
    project.airflow.dag_test(folder / "dags", ["main"])
    expected = project.ledger()
    assert len(expected) == 6
    (project.folder / "ledger").write_text("")
    project.quorate.apply(project.airflow, folder)
    project.finish(project.start("main"))
    assert project.ledger() == expected
