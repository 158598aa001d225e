"""A repository of DAGs whose tasks write a ledger, and the CLI to run on it."""

from __future__ import annotations

from pathlib import Path
from textwrap import dedent

from project import Project

from .harness import Airflow, Quorate

HEADER = "from airflow.sdk import DAG, Variable, dag, task; from ledger import note, wait_for"

LEDGER = """\
import os, time
HOME = {folder!r}
def note(*values):
    with open(HOME + "/ledger", "a") as file:
        file.write(" ".join(map(str, values)) + "\\n")
def wait_for(gate):
    with open(f"{{HOME}}/{{gate}}.waiting", "a") as file:
        __import__("fcntl").flock(file, 6)  # Exclusive, and fails if an earlier attempt has it.
        print("waiting", file=file, flush=True)
        while not os.path.exists(f"{{HOME}}/{{gate}}"):
            time.sleep(0.05)
"""


class User(Project):
    def __init__(self, folder: Path, airflow: Airflow, quorate: Quorate | None = None) -> None:
        super().__init__(folder)
        self.airflow = airflow
        self.env |= airflow.env(HOME=str(folder), AIRFLOW_HOME=str(folder / "home"))
        self.env.pop("PYTHONDONTWRITEBYTECODE", None)
        if quorate:
            self.env.update(QUORATE_ADDR=quorate.address, QUORATE_NAMESPACE=quorate.namespace)
        self.add("repo/plugins/ledger.py", LEDGER.format(folder=str(folder)))

    def dag(self, name: str, source: str) -> None:
        """Write a DAG file. The first line of `source` is its line 2."""
        self.add(f"repo/dags/{name}.py", f"{HEADER}\n{dedent(source).strip()}\n")

    def apply(self, *flags: str, code: int = 0) -> str:
        venv = f"--worker-venv={self.airflow.venv}"
        return self.cli("airflow", "apply", "repo", venv, *flags, code=code)

    def waiting(self, gate: str) -> int:
        """Return how many attempts have reached `wait_for(gate)`."""
        path = self.folder / f"{gate}.waiting"
        return len(path.read_text().split()) if path.exists() else 0
