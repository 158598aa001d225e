"""The installation around a DAG: its secrets, its configuration, its shell and its plugins."""

from __future__ import annotations

import json
import shutil
from pathlib import Path

import pytest

from .harness import Airflow, Quorate
from .user import User

ONE_TASK = "with DAG({}): task(task_id='only')(lambda: note('ran'))()"
EXPORTS = ("--variables=v.json", "--connections=c.json")

PAGER = """
from airflow.listeners import hookimpl
from airflow.plugins_manager import AirflowPlugin
from ledger import note
class Pager:
    @hookimpl
    def on_dag_run_failed(self, dag_run, msg):
        (it,) = dag_run.get_task_instances(state=["failed"])
        note("failed", dag_run.dag_id, msg, it.task_id, dag_run.queued_at <= it.end_date)
    @hookimpl
    def on_dag_run_success(self, dag_run): note("succeeded", dag_run.dag_id)
    @hookimpl
    def on_dag_run_running(self, dag_run, msg): note(msg, dag_run.dag_id)
class Plugin(AirflowPlugin):
    name, listeners = "pager", [Pager()]
"""


def test_secrets_that_files_read_reach_tasks_but_no_workflow(
    tmp_path: Path, airflow: Airflow, quorate: Quorate
) -> None:
    user = User(tmp_path, airflow, quorate)
    shop = {"tables": ["orders"], "password": "hush-json"}
    user.add("v.json", json.dumps({"api_key": "hush-key", "shop": shop}))
    user.add("c.json", json.dumps({"db": {"conn_type": "postgres", "password": "orders"}}))
    source = """
        import json
        from airflow.sdk import Connection
        KEY, SHOP = Variable.get("api_key"), json.loads(Variable.get("shop"))
        PASSWORD = Connection.get("db").password
        with DAG("reads"):
            for table in SHOP["tables"]: task(note, task_id=table)(KEY, SHOP["password"], PASSWORD)
        with DAG("shows", params={"url": f"https://shop.invalid/?key={KEY}"}): task(note)()
    """
    user.dag("reads", source)
    user.dag("broken", "1 / 0")
    checked = user.json("airflow", "check", "repo", *EXPORTS, code=1)
    assert {it["id"]: it["ok"] for it in checked["dags"]} == {"reads": True, "shows": False}

    user.cli("airflow", "import", *EXPORTS)
    assert "--variables FILE" in user.apply("--skip-refused", code=1)
    assert "--skip-refused" in user.apply(*EXPORTS, code=1)
    said = user.apply(*EXPORTS, "--skip-refused")
    assert "errors above: dags/broken.py, shows" in said and "variable 'api_key'" in said
    assert "hush" not in said + json.dumps(user.json("get", "workflow/reads"))
    user.cli("submit", "reads", "--wait")
    assert user.notes() == ["hush-key hush-json orders"]

    user.add("repo/quorate.project.yaml", "variables: {api_key: declared}")
    assert "variables of the project: api_key" in user.apply(*EXPORTS, "--dag=reads")
    said = user.cli("airflow", "check", "repo", *EXPORTS, "--dag=reads")
    assert "of the project file: variable api_key;" in said


def test_each_input_that_tasks_lose_is_named_once(tmp_path: Path, airflow: Airflow) -> None:
    user = User(tmp_path, airflow)
    options = """
        [core]
        dags_folder = /opt/airflow/shop/flows
        executor = CeleryExecutor
        [dag_processor]
        dag_bundle_config_list = [{"name": "own", "kwargs": {}},
            {"name": "team", "kwargs": {"path": "/opt/airflow/team"}}]
        [smtp]
        smtp_host = mail.invalid
        smtp_port = 25
        [shop]
        region = hush
    """
    user.add("repo/airflow.cfg", options)
    user.add("repo/bin/reset.py", f"# For every airflow dag.\nopen('{tmp_path}/reset', 'w')")
    header = "import os; from airflow.sdk import DAG, Variable, task; from ledger import note"
    for name in "ab":
        reads = f"Variable.get('tier', 1), os.getenv('STAGE'), os.getenv('ZONE_{name}')"
        dag = ONE_TASK.format(f"'{name}', schedule='@daily'")
        user.add(f"repo/shop/flows/{name}.py", f"{header}\n{reads}\n{dag}\nURL = '/a/dagRuns'")
    user.add("v.json", '{"kept": "1"}')
    user.add("repo/.env", "AIRFLOW__CORE__DEFAULT_TIMEZONE=hush\n# AIRFLOW__OLD__KEY=1")
    user.add("repo/values.yaml", "config: {core: {default_task_retries: 3}, api: {port: 1}}")
    user.add("repo/Dockerfile", "ENV TARGET=hush\nENV UNREAD=1")
    user.add("repo/shop/flows/load.sh", "echo ${TARGET:-dev}")
    unused = "AIRFLOW__CELERY__BROKER_URL: a, AIRFLOW_VAR_KEPT: 1"
    user.add("repo/docker/compose.yml", f"environment: {{AIRFLOW_CONN_DB: hush, {unused}}}")
    user.env.update(AIRFLOW_VAR_KEPT="1", AIRFLOW_VAR_LOST="hush")

    said = user.cli("airflow", "check", "repo", "--variables=v.json", code=1)
    assert not (tmp_path / "reset").exists() and "hush" not in said
    for words in (
        "options of Airflow: [shop] region, [smtp] smtp_host [",
        "not set: $STAGE, $ZONE_a, $ZONE_b [",
        "not set: tier [",
        "your shell: AIRFLOW_VAR_LOST [",
        "does not serve: shop/flows/a.py, shop/flows/b.py [",
        "Airflow 2: a, b [",
        "bundles too: team [",
        "of .env, Dockerfile, docker/compose.yml, values.yaml: AIRFLOW_CONN_DB, ",
        "DB, AIRFLOW__CORE__DEFAULT_TASK_RETRIES, AIRFLOW__CORE__DEFAULT_TIMEZONE, TARGET [",
    ):
        assert said.count(words) == 1, said
    del user.env["AIRFLOW_VAR_LOST"], user.env["AIRFLOW_VAR_KEPT"]
    user.env["AIRFLOW__SCHEDULER__CATCHUP_BY_DEFAULT"] = "False"
    assert "Airflow 2" not in user.cli("airflow", "check", "repo")
    user.cli("airflow", "run", "repo", "a")
    assert user.notes() == ["ran"]


def test_listeners_and_callbacks_learn_how_a_run_ended(tmp_path: Path, airflow: Airflow) -> None:
    user = User(tmp_path, airflow)
    user.add("repo/airflow.cfg", "[core]\nplugins_folder = /opt/airflow/site/extras")
    user.add("repo/site/extras/pager.py", PAGER)
    shutil.copy(tmp_path / "repo/plugins/ledger.py", tmp_path / "repo/site/extras")
    source = """
        with DAG("fails"): task(task_id="only")(lambda: 1 / 0)()
        with DAG("works", on_success_callback=lambda it: note(len(it["ti"].hostname) > 0)):
            task(task_id="only")(lambda: None)()
    """
    user.dag("both", source)
    user.cli("airflow", "run", "repo", "fails", code=3)
    user.cli("airflow", "run", "repo", "works")
    assert "no effect: airflow.cfg, plugins/" in user.cli("airflow", "check", "repo/dags", code=1)
    assert user.notes() == [
        "True",
        "failed fails task_failure only True",
        "started fails",
        "started works",
        "succeeded works",
    ]


def test_the_default_pool_limits_tasks_and_a_trigger_checks_its_conf(
    tmp_path: Path, airflow: Airflow, quorate: Quorate
) -> None:
    user = User(tmp_path, airflow, quorate)
    source = """
        import os, time
        from airflow.providers.standard.operators.trigger_dagrun import TriggerDagRunOperator
        from airflow.sdk import Param
        from ledger import HOME
        def alone(): os.mkdir(HOME + "/busy"), time.sleep(2), os.rmdir(HOME + "/busy")
        with DAG("parent", default_args={"on_failure_callback": lambda it: note(it["ti"].task_id)}):
            for name in "ab": task(alone, task_id=name, executor="CeleryExecutor")()
            TriggerDagRunOperator(task_id="call", trigger_dag_id="child", conf={"n": "7"})
        with DAG("child", params={"n": Param(1, type="integer")}): task(note)("child")
    """
    user.dag("both", source)
    user.add("p.json", '{"default_pool": {"slots": 1}}')
    user.cli("airflow", "import", "--pools=p.json")
    user.apply()
    assert "its param n is invalid" in user.cli("submit", "parent", "--wait", code=3)
    assert user.notes() == ["call"] and len(list(quorate.items("/v1/runs"))) == 1


@pytest.mark.long
def test_a_task_says_what_has_changed_since_apply(
    tmp_path: Path, airflow: Airflow, quorate: Quorate
) -> None:
    user = User(tmp_path, airflow, quorate)
    source = """
        import os
        hour = Variable.get("hour", "3")
        with DAG("drifts", schedule=f"0 {hour} * * *", params={"at": hour, "fixed": 1}):
            @task
            def fetch(): open(os.path.dirname(__file__) + "/orders.csv", "w").close()
            fetch() >> task(note)()
    """
    user.dag("drifts", source)
    user.apply()

    def log() -> str:
        user.cli("submit", "drifts", "--wait")
        return user.cli("logs", "@last", "fetch")

    first = log()
    assert "the DAG folder: dags/orders.csv." in first and "schedule '" not in first
    assert "the param" not in first
    user.cli("variable", "set", "hour", "9")
    second = log()
    assert "'0 9 * * *', but '0 3 * * *' was applied" in second
    assert "the param at" in second and "the param fixed" not in second


def test_a_later_release_is_probed(tmp_path: Path, newest_airflow: Airflow) -> None:
    user = User(tmp_path, newest_airflow)
    user.dag("one", ONE_TASK.format("'one'"))
    metadata = "Metadata-Version: 2.1\nName: apache-airflow-core\nVersion: 3.99.0\n"
    user.add("later/apache_airflow_core-3.99.0.dist-info/METADATA", metadata)
    user.env["PYTHONPATH"] = str(tmp_path / "later")
    assert "[airflow-untested]" in user.cli("airflow", "check", "repo")
    change = "import airflow.sdk.execution_time.task_runner as it\ndel it._prepare"
    user.add("later/sitecustomize.py", change)
    assert "no attribute '_prepare'" in user.cli("airflow", "check", "repo", code=1)
