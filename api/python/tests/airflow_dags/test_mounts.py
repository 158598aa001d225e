"""A task finds the applied files at the absolute path that they had under Airflow."""

from __future__ import annotations

from collections.abc import Iterator
from pathlib import Path
from tempfile import TemporaryDirectory

import pytest
from cluster import started

from .harness import Airflow, Quorate
from .user import User

DAG = """
from airflow.providers.standard.operators.bash import BashOperator
with DAG("fixed"):
    first = BashOperator(task_id="a", bash_command="bash OLD/scripts/load.sh ")
    first >> BashOperator(task_id="b", bash_command="cd OLD; echo $(cat seed out kept data/*) >> LEDGER")
"""

# Each task waits for the rows of the others.
SHARED = """
from airflow.providers.standard.operators.bash import BashOperator
script = "cd OLD/data; echo $(cat seed)N >> rows; until [ $(wc -l < rows) = 3 ]; do sleep .1; done"
with DAG("shared"):
    for n in "012":
        BashOperator(task_id=n, bash_command=f"timeout 100 sh -c '{script.replace('N >', n + ' >')}'")
"""

SCRIPT = """
cd OLD; echo new $(ls scripts) >> LEDGER
echo changed >> seed || rm seed || echo refused >> LEDGER
echo made > out; mkdir -p data; echo more > data/b
"""


STATE = """
import os
from airflow.settings import AIRFLOW_HOME
home = os.environ.get("AIRFLOW_HOME", "/opt/airflow")
with DAG("counts"):
    @task
    def count():
        os.makedirs(f"{home}/include/state", exist_ok=True)
        with open(f"{home}/include/state/n", "a+") as file, open(f"{home}/include/step", "a+") as step:
            step.seek(0)
            file.write(step.read())
            step.write("changed")
    count() >> task(lambda: note(open(f"{AIRFLOW_HOME}/include/state/n").read()), task_id="read")()
"""


@pytest.fixture
def data() -> Iterator[Path]:
    """A worker does not use Landlock if its data is under /tmp."""
    with TemporaryDirectory(dir="/var/tmp") as folder:
        yield Path(folder, "node")


def repository(folder: Path, airflow: Airflow, quorate: Quorate, old: Path) -> User:
    def placed(text: str) -> str:
        return text.replace("OLD", str(old)).replace("LEDGER", str(folder / "ledger"))

    user = User(folder, airflow, quorate)
    user.dag("fixed", placed(DAG))
    user.add("repo/dags/scripts/load.sh", placed(SCRIPT))
    user.add("repo/dags/seed", "applied\n")
    for name, text in {"scripts/load.sh": "echo old", "kept": "kept\n"}.items():
        user.add(str(old / name), placed(text))
    return user


@pytest.mark.parametrize("isolation", ["none", "namespace", "landlock"])
def test_applied_files_cover_the_old_checkout(
    tmp_path: Path, data: Path, newest_airflow: Airflow, isolation: str
) -> None:
    with started(data, "server", "--no-tokens", isolation=isolation) as node:
        quorate, old = Quorate(node.address, "default", tmp_path), tmp_path / "home/airflow/dags"
        user = repository(tmp_path, newest_airflow, quorate, old)
        user.env["TMPDIR"] = str(tmp_path / "home")
        assert f"tasks see the applied files at {old}" in user.apply()
        [outcome] = quorate.run_all(["fixed"]).values()
        if isolation == "landlock":
            assert "this worker cannot mount the applied files" in outcome.failures
            assert user.notes() == []
            return
        assert outcome.state == "success", outcome.failures
        assert user.notes() == ["applied made kept more", "new load.sh", "refused"]
        assert (old / "scripts/load.sh").read_text() == "echo old"
        assert sorted(it.name for it in old.iterdir()) == ["data", "kept", "out", "scripts"]


@pytest.mark.parametrize("isolation", ["none", "namespace", "landlock"])
def test_new_files_in_airflow_home_reach_later_tasks_and_runs(
    tmp_path: Path, data: Path, newest_airflow: Airflow, isolation: str
) -> None:
    with started(data, "server", "--no-tokens", isolation=isolation) as node:
        user = User(tmp_path, newest_airflow, Quorate(node.address, "default", tmp_path))
        user.dag("counts", STATE)
        for step in "12":
            user.add("repo/include/step", step)
            user.apply()
            user.cli("submit", "counts", "--wait", code=3 if isolation == "landlock" else 0)
            log = user.cli("logs", "@last", "count")
            if isolation == "landlock":
                assert "include/state/n, include/step. That copy is also AIRFLOW_HOME" in log
                return
            assert "the DAG folder: include/step. Pass" in log
        assert user.notes() == ["1", "12"]
        home = data.with_suffix(".home") / ".local/state/quorate/airflow/default"
        assert [it.name for it in home.rglob("*") if it.is_file()] == ["n"]


def test_parallel_tasks_share_the_workers_folder(
    tmp_path: Path, newest_airflow: Airflow, quorate: Quorate
) -> None:
    user, old = User(tmp_path, newest_airflow, quorate), tmp_path / "home/airflow/dags"
    user.add("repo/dags/data/seed", "applied")
    user.dag("shared", SHARED.replace("OLD", str(old)))
    user.apply()
    user.cli("submit", "shared", "--wait")
    assert sorted((old / "data/rows").read_text().split()) == ["applied0", "applied1", "applied2"]
    assert [it.name for it in old.rglob("*") if it.is_file()] == ["rows"]


def test_a_task_that_overwrites_an_applied_file_is_told_the_fix(
    tmp_path: Path, newest_airflow: Airflow, quorate: Quorate
) -> None:
    user, path = User(tmp_path, newest_airflow, quorate), tmp_path / "home/airflow/dags/files/rows"
    user.add("repo/dags/files/rows", "applied")
    source = f"""
        with DAG("writes"):
            task(lambda: open("{path}", "w").write("new"), task_id="write")()
    """
    user.dag("writes", source)
    user.apply()
    assert "list it in .quorateignore" in user.cli("submit", "writes", "--wait", code=3)
    user.add("repo/.quorateignore", "dags/files/rows")
    user.apply()
    user.cli("submit", "writes", "--wait")
    assert path.read_text() == "new"


def test_other_paths_are_named_and_mounted_on_request(
    tmp_path: Path, newest_airflow: Airflow, quorate: Quorate
) -> None:
    user, old = User(tmp_path, newest_airflow, quorate), tmp_path / "app/dbt"
    user.add("repo/dbt/project.yml", "applied")
    user.dag("fixed", f"with DAG(open('{old}/project.yml').read()): task(note)('ran')")
    assert f"--mount dbt:{old}" in user.apply(code=1)
    user.apply(f"--mount=dbt:{old}")
    assert not old.exists()
    user.cli("submit", "applied", "--wait")
    assert user.notes() == ["ran"]


def test_mounts_follow_the_configured_dag_folder(tmp_path: Path, newest_airflow: Airflow) -> None:
    user = User(tmp_path, newest_airflow)
    user.add("repo/airflow.cfg", "[core]\ndags_folder = /opt/airflow/shop/flows")
    user.add("repo/shop/name.txt", "applied")
    dag = "with DAG(open('/opt/airflow/shop/name.txt').read()): task(lambda: 1, task_id='a')()"
    user.add("repo/shop/flows/reads.py", f"from airflow.sdk import DAG, task\n{dag}")
    said = user.cli("airflow", "check", "repo")
    assert "tasks see the applied files at /opt/airflow/shop," in said


def test_the_first_task_imports_from_a_mounted_pythonpath(
    tmp_path: Path, newest_airflow: Airflow, quorate: Quorate
) -> None:
    user, old = User(tmp_path, newest_airflow, quorate), tmp_path / "app/lib"
    user.add("repo/lib/shared.py", "WORD = 'found'")
    user.dag("reads", "import shared\nwith DAG('reads'): task(note)(shared.WORD)")
    user.cli("environment", "set", "site", f"PYTHONPATH={old}")
    user.apply(f"--mount=lib:{old}", "--environment=site")
    user.cli("submit", "reads", "--wait")
    assert user.notes() == ["found"]
