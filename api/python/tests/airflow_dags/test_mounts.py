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

SCRIPT = """
cd OLD; echo new $(ls scripts) >> LEDGER
echo changed > seed; echo made > out; mkdir -p data; echo more > data/b
"""


def repository(folder: Path, airflow: Airflow, quorate: Quorate, old: Path) -> User:
    def placed(text: str) -> str:
        return text.replace("OLD", str(old)).replace("LEDGER", str(folder / "ledger"))

    user = User(folder, airflow, quorate)
    user.dag("fixed", placed(DAG))
    user.add("repo/dags/scripts/load.sh", placed(SCRIPT))
    user.add("repo/dags/seed", "applied\n")
    for name, text in {"scripts/load.sh": "echo old", "scripts/gone.sh": "", "kept": "kept\n"}.items():
        user.add(str(old / name), placed(text))
    return user


@pytest.mark.parametrize("isolation", ["none", "namespace", "landlock"])
def test_applied_files_cover_the_old_checkout(
    tmp_path: Path, newest_airflow: Airflow, isolation: str
) -> None:
    with started(tmp_path / "node", "server", "--no-tokens", isolation=isolation) as node:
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
        assert user.notes() == ["changed made kept more", "new load.sh"]
        assert (old / "scripts/load.sh").read_text() == "echo old"

        # A new version of a file wins over what a task has made of the earlier one.
        user.add("repo/dags/seed", "newer\n")
        user.add("repo/dags/scripts/load.sh", "true")
        user.apply()
        user.cli("submit", "fixed", "--wait")
        assert user.notes() == ["newer made kept more"]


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
