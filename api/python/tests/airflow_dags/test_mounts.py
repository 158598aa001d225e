"""A task finds the applied files at the absolute path that they had under Airflow."""

from __future__ import annotations

from pathlib import Path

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
echo changed >> seed; rm seed || echo refused >> LEDGER
echo made > out; mkdir -p data; echo more > data/b
"""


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
        assert user.notes() == ["applied changed made kept more", "new load.sh", "refused"]
        assert (old / "scripts/load.sh").read_text() == "echo old"
        assert sorted(it.name for it in old.iterdir()) == ["data", "kept", "out", "scripts"]


def test_parallel_tasks_share_the_workers_folder(
    tmp_path: Path, newest_airflow: Airflow, quorate: Quorate
) -> None:
    user, old = User(tmp_path, newest_airflow, quorate), tmp_path / "home/airflow/dags"
    user.add("repo/dags/data/seed", "applied")
    old.mkdir(parents=True)
    user.dag("shared", SHARED.replace("OLD", str(old)))
    user.apply()
    user.cli("submit", "shared", "--wait")
    assert sorted((old / "data/rows").read_text().split()) == ["applied0", "applied1", "applied2"]
    assert [it.name for it in old.rglob("*") if it.is_file()] == ["rows"]


def test_a_task_that_renames_over_an_applied_file_is_told_the_fix(
    tmp_path: Path, newest_airflow: Airflow, quorate: Quorate
) -> None:
    user, path = User(tmp_path, newest_airflow, quorate), tmp_path / "home/airflow/dags/files/rows"
    user.add("repo/dags/files/rows", "applied")
    path.parent.mkdir(parents=True)
    source = f"""
        import os
        with DAG("writes"):
            @task
            def write():
                with open("{path}.new", "w") as file:
                    file.write("new")
                os.replace("{path}.new", "{path}")
            write()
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
