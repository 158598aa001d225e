"""The files that tasks write in the repository reach later tasks, or a task fails and names them."""

import shutil
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path

import pytest
from cluster import started, until

from .harness import Airflow, Quorate
from .user import User

HEAD = """
import os
from pathlib import Path
from airflow.providers.standard.operators.bash import BashOperator
from airflow.settings import AIRFLOW_HOME
TOP = Path(__file__).resolve().parents[1]
"""

COUNTS = """
with DAG("counts"):
    @task
    def count():
        mark = TOP / "dags/last"
        Path(f"{mark}.new").write_text((mark.read_text() if mark.exists() else "") + "i")
        os.replace(f"{mark}.new", mark)
    edit = BashOperator(
        task_id="edit", bash_command=f"cd {TOP}/data; sed -i s/$/x/ rows; [ ! -e in ] || mv in done"
    )
    @task
    def read():
        data = Path(AIRFLOW_HOME, "data")
        note(open("dags/last").read(), (data / "rows").read_text(), *sorted(os.listdir(data)))
    count() >> edit >> read()
"""


@pytest.mark.parametrize("isolation", ["namespace", "landlock"])
def test_changes_reach_later_tasks_runs_and_versions(
    tmp_path: Path, data: Path, newest_airflow: Airflow, isolation: str
) -> None:
    with started(data, "server", "--no-tokens", isolation=isolation) as node:
        user = User(tmp_path, newest_airflow, Quorate(node.address, "default", tmp_path))
        user.dag("counts", HEAD + COUNTS)
        user.add("repo/data/in", "")
        user.add("repo/data/old", "")
        for rows in "aab":
            user.add("repo/data/rows", rows)
            user.apply()
            user.cli("submit", "counts", "--wait")
            (tmp_path / "repo/data/old").unlink(missing_ok=True)
        assert user.notes() == ["i ax done old rows", "ii axx done rows", "iii bx done rows"]


def test_a_fixed_path_and_the_dags_own_path_lead_to_the_same_files(
    tmp_path: Path, each_airflow: Airflow
) -> None:
    user, old = User(tmp_path, each_airflow), tmp_path / "app/data"
    user.add("repo/data/model", "old")
    source = f"""
with DAG("both"):
    @task
    def write():
        Path("{old}/new").write_text("trained")
        os.replace("{old}/new", "{old}/model")
        Path("{old}/a").write_text("fixed")
        (TOP / "data/b").write_text("own")
    @task
    def read():
        note(*(it.read_text() for it in [TOP / "data/model", TOP / "data/a", Path("{old}/b")]))
    write() >> read()
"""
    user.dag("both", HEAD + source)
    user.cli("airflow", "run", "repo", "both", f"--mount=data:{old}")
    assert user.notes() == ["trained fixed own"]
    assert (tmp_path / "repo/data/model").read_text() == "old" and not list(old.iterdir())


@pytest.mark.parametrize("isolation", ["namespace", "landlock"])
def test_two_versions_run_at_once_with_their_own_code(
    tmp_path: Path, data: Path, newest_airflow: Airflow, isolation: str
) -> None:
    with started(data, "server", "--no-tokens", isolation=isolation) as node:
        user = User(tmp_path, newest_airflow, Quorate(node.address, "default", tmp_path))
        source = """
with DAG("slow"):
    @task
    def work():
        (TOP / "left").write_text("left")
        wait_for("gate")
        import word
        note("slow", word.WORD)
    work()
with DAG("quick"):
    task(lambda: note("quick", __import__("word").WORD, (TOP / "left").read_text()), task_id="a")()
"""
        user.dag("both", HEAD + source)
        user.add("repo/plugins/word.py", "WORD = 1")
        user.apply()
        run = user.cli("submit", "slow", "--quiet").split()[0]
        until(lambda: user.waiting("gate"))
        user.add("repo/plugins/word.py", "WORD = 2")
        user.apply()
        user.cli("submit", "quick", "--wait")
        user.add("gate", "")
        user.cli("wait", run)
        user.cli("submit", "quick", "--wait")
        assert user.notes() == ["quick 2 left", "quick 2 left", "slow 1"]


WORKERS = """
def read():
    note((TOP / "data/orders").read_text())
with DAG("writes"):
    task(lambda: (TOP / "data/orders").write_text("today"), task_id="write", queue="a")()
for queue in "ab":
    with DAG(f"reads_{queue}"):
        task(read, queue=queue)()
"""


@contextmanager
def two_workers(folder: Path, airflow: Airflow) -> Iterator[User]:
    with (
        started(folder / "a", "server", "--no-tokens", "--group=a") as node,
        started(folder / "b", "worker", f"--server={node.address}", "--group=b"),
    ):
        user = User(folder, airflow, Quorate(node.address, "default", folder))
        user.dag("all", HEAD + WORKERS)
        user.add("repo/data/orders", "sample")
        user.apply()
        yield user


def test_a_new_worker_starts_no_task_without_the_files_of_the_first(
    tmp_path: Path, newest_airflow: Airflow
) -> None:
    with two_workers(tmp_path, newest_airflow) as user:
        user.cli("submit", "writes", "--wait")
        assert "tasks changed data/orders in " in user.cli("submit", "reads_b", "--wait", code=3)
        user.cli("submit", "reads_a", "--wait")
        assert user.notes() == ["today"]
        shared = shutil.copytree(tmp_path / "a.home/.local/state/quorate/airflow", tmp_path / "nfs")
        user.cli("environment", "set", "site", f"AIRFLOW__QUORATE__CHECKOUTS={shared}")
        user.apply("--environment=site")
        user.cli("submit", "reads_b", "--wait")
        assert user.notes() == ["today"]


def test_beside_another_worker_the_task_that_leaves_a_file_fails(
    tmp_path: Path, newest_airflow: Airflow
) -> None:
    with two_workers(tmp_path, newest_airflow) as user:
        user.cli("submit", "reads_b", "--wait")
        assert "miss the changes to data/orders" in user.cli("submit", "writes", "--wait", code=3)
        user.apply("--scratch=data")
        for dag in ("writes", "reads_a", "reads_b"):
            user.cli("submit", dag, "--wait")
        assert user.notes() == ["sample", "sample", "today"]


def test_each_repository_keeps_its_state_and_starts_from_airflows(
    tmp_path: Path, newest_airflow: Airflow
) -> None:
    source = """
with DAG("NAME"):
    @task
    def count():
        (TOP / "n").write_text(str(int((TOP / "n").read_text()) + 1))
        note("NAME", (TOP / "n").read_text())
    count()
"""
    with started(tmp_path / "a", "server", "--no-tokens") as node:
        user = User(tmp_path, newest_airflow, Quorate(node.address, "default", tmp_path))
        user.add("a.home/.local/state/quorate/airflow/default/n", "41")
        for name, applied in ("a", "0"), ("b", "0"), ("a", "0"), ("a", "100"), ("a", "0"):
            user.dag("count", HEAD + source.replace("NAME", name))
            user.add("repo/n", applied)
            user.apply()
            user.cli("submit", name, "--wait")
        assert (tmp_path / "ledger").read_text().splitlines() == ["a 42", "b 1", "a 43", "a 101", "a 1"]


def test_a_rehearsal_names_what_each_worker_lacks_and_runs_no_task(
    tmp_path: Path, each_airflow: Airflow
) -> None:
    source = f"""
with DAG("needs"):
    @task
    def load():
        import absent_module
        note(Variable.get("absent_variable"), Variable.get("optional", default=1))
    from airflow.providers.standard.sensors.filesystem import FileSensor
    FileSensor(task_id="wait", filepath="x", fs_conn_id="absent_connection")
    load() >> BashOperator(task_id="b", bash_command="echo ran >> {tmp_path}/ledger; tool | cat")
with DAG("sound"):
    task(note)("ran")
"""
    with (
        started(tmp_path / "a", "server", "--no-tokens", "--name=a") as node,
        started(tmp_path / "b", "worker", f"--server={node.address}", "--name=b"),
    ):
        user = User(tmp_path, each_airflow, Quorate(node.address, "default", tmp_path))
        user.dag("all", HEAD + source)
        user.add("a.home/bin/tool", "")
        (tmp_path / "a.home/bin/tool").chmod(0o755)
        user.cli("environment", "set", "site", "--setup", "PATH=$PATH:$HOME/bin")
        user.apply("--environment=site")
        until(lambda: len(user.cli("ls", "workers", "--quiet").split()) == 2)
        assert "checked 1 workflow on 2 workers" in user.cli("migrate", "rehearse", "sound")
        said = user.cli("migrate", "rehearse", code=1).splitlines()
        assert [it for it in said if it.startswith(("needs", "sound"))] == [
            "needs on a, b: cannot import absent_module: No module named 'absent_module'",
            "needs on a, b: connection absent_connection does not exist",
            "needs on b: the program tool is missing",
            "needs on a, b: variable absent_variable is not set",
        ]
        assert user.notes() == []
