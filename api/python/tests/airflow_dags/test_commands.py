"""`quorate airflow check`, `run` and `apply`."""

from __future__ import annotations

import shutil
import venv
import zipfile
from pathlib import Path

import pytest

from .harness import Airflow, Quorate
from .user import User

ONE_TASK = "with DAG({}): task(task_id='only')(lambda: note('ran'))()"

# The source of a file, the line of its error, and words from the reason and from the fix.
BROKEN = {
    "interval": (
        "x = 1\nDAG('a', schedule_interval='@daily')",
        3,
        "schedule_interval",
        "`schedule=",
    ),
    "dummy": ("from airflow.operators.dummy import DummyOperator", 2, "dummy", "EmptyOperator"),
    "ago": ("from airflow.utils.dates import days_ago", 2, "dates", "only Airflow 2"),
    "package": ("import no_such_package", 2, "no_such_package", "install its package"),
    "syntax": ("x = 1\ndef f(:", 3, "SyntaxError", "fix the file"),
    "helper": ("import failing", 2, "(plugins/failing.py, line 2)", "fix the file"),
    "crash": ("import os; os._exit(7)", 1, "exit code 7", ".airflowignore"),
    "variable": ("Variable.get('absent')", 2, "absent", "supply the missing value"),
    "write": ("Variable.set('a', 'b')", 2, "PutVariable", "into a task"),
    "cycle": (
        "with DAG('c'):\n a, b = task(note)(), task(note)()\n a >> b >> a",
        2,
        "Cycle",
        "remove",
    ),
    "database": (
        "from airflow import models, settings\nsettings.Session().query(models.DagRun).all()",
        3,
        "database",
        "no Airflow database",
    ),
    "twin_b": (ONE_TASK.format("'twin'"), 2, "dags/twin_a.py defines the same id", "rename"),
    "ignored": ("import private\n" + ONE_TASK.format("'i'"), None, "private.py", ".quorateignore"),
    "asset": (
        "from airflow.sdk import AssetAlias as A\n@dag(schedule=[A('x')])\ndef fed(): task(note)()\nfed()",
        3,
        "sset",
        "",
    ),
}


def contents(*folders: Path) -> dict[Path, bytes | None]:
    paths = [path for folder in folders for path in folder.rglob("*")]
    return {path: path.read_bytes() if path.is_file() else None for path in paths}


def versions(user: User) -> dict[str, int]:
    items = user.json("ls", "workflows")["items"]
    return {it["name"].split("::")[-1]: it["version"] for it in items}


def test_check_gives_the_line_reason_and_fix_of_each_problem(
    tmp_path: Path, airflow: Airflow
) -> None:
    user = User(tmp_path, airflow)
    for name, (source, *_) in BROKEN.items():
        user.dag(name, source)
    user.dag("twin_a", ONE_TASK.format("'twin'"))
    user.add("repo/plugins/failing.py", "\n1 / 0")
    user.add("repo/plugins/private.py", "")
    user.add("repo/.gitignore", "private.py")
    with zipfile.ZipFile(tmp_path / "repo/dags/packed.zip", "w") as archive:
        archive.writestr("inner.py", "from airflow.sdk import DAG\nd = DAG('packed')")
    user.dag("a_editor", "import ledger; ledger.edited = True; print('{ noise')")
    user.dag(
        "good", "import ledger; assert not hasattr(ledger, 'edited')\n" + ONE_TASK.format("'good'")
    )
    user.dag("importer", "import good\n" + ONE_TASK.format("'importer'"))
    user.dag("staged", "import os; os.getenv('STAGE')\n" + ONE_TASK.format("'staged'"))
    source = """
        import enum
        Id = enum.Enum("Id", {"A": "a"}, type=str)
        with DAG("late") as late: first = task(note, task_id=Id.A)()
        first >> task(note, dag=late)()
    """
    user.dag("late", source)
    user.env["STAGE"] = "test"

    report = user.json("airflow", "check", "repo", "--show", code=1)
    assert report["airflow"] == airflow.version
    errors = {Path(it["file"]).stem: it for it in report["problems"] if it["severity"] == "error"}
    assert "zip file" in errors.pop("packed")["message"]
    assert "$STAGE" in errors.pop("staged")["message"]
    assert errors.keys() == BROKEN.keys()
    for name, (_, line, reason, fix) in BROKEN.items():
        found = errors[name]
        assert found["line"] == line and reason in found["message"] and fix in found["help"], found
    accepted = {it["id"]: it for it in report["dags"] if it["ok"]}
    assert accepted.keys() == {"good", "importer", "late"}
    assert "name: good" in accepted["good"]["workflows"][0]["source"]
    assert user.notes() == []


def test_a_missing_or_unknown_airflow_is_named(tmp_path: Path, newest_airflow: Airflow) -> None:
    user = User(tmp_path, newest_airflow)
    venv.create(tmp_path / "bare", symlinks=True)
    command = ["airflow", "check", "repo", "--python=bare/bin/python"]
    assert "bare/bin/python has no Airflow" in user.cli(*command, code=1)
    packages = next(tmp_path.glob("bare/lib/*/site-packages"))
    for version in ("2.11.2", "4.0.0"):
        text = f"Name: apache-airflow\nVersion: {version}\n"
        user.add(f"{packages}/apache_airflow-0.dist-info/METADATA", text)
        assert f"has Airflow {version}, which Quorate cannot run" in user.cli(*command, code=1)


def test_run_uses_the_repository_and_changes_no_file(tmp_path: Path, airflow: Airflow) -> None:
    user = User(tmp_path, airflow)
    user.add(
        "home/airflow.cfg",
        "[core]\ndefault_timezone = Asia/Tokyo\n"
        f"[database]\nsql_alchemy_conn = sqlite:///{tmp_path}/home/airflow.db\n",
    )
    user.add("repo/dags/.airflowignore", "lib/")
    user.dag("lib/words", "assert __name__ == 'lib.words'\nGREETING = 'hello'")
    user.dag("broken", "1 / 0")
    user.add(".bashrc", "exit 9")
    user.dag(
        "child",
        f"with DAG('child'): task.bash(lambda: 'echo ran >> {tmp_path}/ledger', task_id='a')()",
    )
    source = """
        import os
        from airflow.providers.standard.operators.trigger_dagrun import TriggerDagRunOperator
        from lib.words import GREETING
        STAGE, TEAM = os.getenv("STAGE"), Variable.get("team")
        with DAG("main", params={"rows": 1}):
            @task(queue="big", pool="db", pool_slots=2)
            def greet(params, dag):
                note(GREETING, STAGE, TEAM, params["rows"] + 1, dag.timezone.name)
            greet() >> TriggerDagRunOperator(task_id="start", trigger_dag_id="child")
    """
    user.dag("main", source)
    user.env["STAGE"] = "test"
    before = contents(tmp_path / "repo", tmp_path / "home")
    user.cli("airflow", "run", "repo", "main", "-p", "rows=4", "--var=team=data")
    assert user.notes() == ["hello test data 5 Asia/Tokyo", "ran"]
    assert contents(tmp_path / "repo", tmp_path / "home") == before


@pytest.mark.long
def test_a_partial_run_gets_the_saved_xcoms(
    tmp_path: Path, airflow: Airflow, quorate: Quorate
) -> None:
    user = User(tmp_path, airflow, quorate)
    source = """
        @task
        def first():
            note("first")
            return [1, 2]
        @task
        def double(n): return 2 * n
        @task
        def last(values, ti): note("last", list(values), ti.xcom_pull("first"))
        with DAG("parts"): last(double.expand(n=first()))
    """
    user.dag("parts", source)
    run, last = ["airflow", "run", "repo", "parts"], "last [2, 4] [1, 2]"
    assert "has no saved result" in user.cli(*run, "--only=last", code=1)
    user.cli(*run, "--until=double")
    assert user.notes() == ["first"]
    for part in ("--only=last", "--from=double"):
        user.cli(*run, part)
        assert user.notes() == [last]
    user.apply()
    user.cli("submit", "parts", "--wait")
    assert user.notes() == ["first", last]
    user.cli(*run, "--only=last", "--upstream=@last", "--no-cache")
    assert user.notes() == [last]


@pytest.mark.long
def test_a_partial_run_gets_the_xcoms_of_tasks_that_skipped_themselves(
    tmp_path: Path, newest_airflow: Airflow, quorate: Quorate
) -> None:
    user = User(tmp_path, newest_airflow, quorate)
    source = """
        from airflow.exceptions import AirflowSkipException
        @task
        def check(n, ti):
            ti.xcom_push("seen", n)
            if n > 1: raise AirflowSkipException
        @task(trigger_rule="none_failed")
        def last(ti): note(list(ti.xcom_pull("check", key="seen")), ti.xcom_pull("one", key="seen"))
        with DAG("parts"): [check.expand(n=[1, 2]), check.override(task_id="one")(3)] >> last()
    """
    user.dag("parts", source)
    for part in ([], ["--only=last"]):
        user.cli("airflow", "run", "repo", "parts", *part)
        assert user.notes() == ["[1, 2] 3"]


@pytest.mark.long
def test_a_refusal_stops_apply_before_any_change(
    tmp_path: Path, newest_airflow: Airflow, quorate: Quorate
) -> None:
    user = User(tmp_path, newest_airflow, quorate)
    user.add("repo/quorate.project.yaml", "variables: {region: eu}")
    user.dag("good", ONE_TASK.format("'good'"))
    user.dag("pooled", ONE_TASK.format("'pooled', default_args={'pool': 'db'}"))
    user.dag("old", BROKEN["interval"][0])
    assert "repo/dags/old.py:3" in user.apply(code=1)
    assert f"pool set {quorate.namespace}::db" in user.apply("--dag=good", "--dag=pooled", code=1)
    assert "good" in user.apply("--dag=good", "--dry-run")
    assert versions(user) == {} and user.json("variable", "ls")["items"] == []
    user.add("good.quorate.yaml", "run: 'true'")
    user.cli("apply", "good.quorate.yaml")
    assert "which are not DAGs" in user.apply("--dag=good", code=2)
    user.apply("--dag=good", "--yes")
    assert versions(user) == {"good": 2}
    assert "eu" in user.cli("variable", "get", "region")


@pytest.mark.long
def test_apply_keeps_versions_and_pauses_and_prunes_only_dags(
    tmp_path: Path, airflow: Airflow, quorate: Quorate
) -> None:
    def is_paused() -> bool:
        (schedule,) = user.json("schedule", "ls")["items"]
        return bool(schedule.get("pause"))

    user = User(tmp_path, airflow, quorate)
    user.add("native.quorate.yaml", "run: 'true'")
    user.cli("apply", "native.quorate.yaml")
    user.dag("leap", ONE_TASK.format("'leap', schedule='0 0 29 2 *'"))
    user.dag("gone", ONE_TASK.format("'gone'"))
    user.apply()
    assert is_paused()
    user.cli("schedule", "resume", "leap")

    shutil.move(tmp_path / "repo", tmp_path / "moved")
    (tmp_path / "repo").symlink_to("moved")
    for path in ("logs/a.log", "dags/__pycache__/a.pyc", "airflow.db", ".env", "connections.json"):
        user.add(f"repo/{path}", "not shipped")
    user.add("repo/airflow.cfg", "[core]\ndefault_task_retries = 0\nfernet_key = not shipped")
    user.apply()
    assert versions(user) == {"native": 1, "leap": 1, "gone": 1}

    user.dag("leap", ONE_TASK.format("'leap', schedule='0 1 29 2 *'"))
    (tmp_path / "repo/dags/gone.py").unlink()
    user.apply("--prune", "--yes")
    assert versions(user) == {"native": 1, "leap": 2} and not is_paused()


@pytest.mark.long
def test_each_namespace_builds_the_dag_from_its_own_settings(
    tmp_path: Path, airflow: Airflow, quorate: Quorate
) -> None:
    user = User(tmp_path, airflow, quorate)
    source = """
        import os
        from airflow.sdk import Connection
        with DAG("tables"):
            for table in Variable.get("tables", "wrong").split():
                task(note, task_id=table)(table, Connection.get("db").host, os.environ["STAGE"])
    """
    user.dag("tables", source)
    other = f"{quorate.namespace}-other"
    user.cli("namespace", "create", other)
    for namespace, tables, stage in ((quorate.namespace, "a b", "prod"), (other, "c", "dev")):
        user.env["QUORATE_NAMESPACE"] = namespace
        user.cli("variable", "set", "tables", tables)
        user.cli("connection", "set", "db", f"sqlite:{tmp_path}/{stage}")
        user.cli("environment", "set", "dags", f"STAGE={stage}")
        user.apply("--environment=dags")
        user.cli("submit", "tables", "--wait")
        assert user.notes() == [f"{it} {tmp_path}/{stage} {stage}" for it in tables.split()]
    user.cli("variable", "set", "tables", "c d")
    user.cli("submit", "tables", "--wait", code=3)
    assert user.notes() == []
