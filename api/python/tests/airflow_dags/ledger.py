"""DAG projects whose tasks record what they did, so that tests judge effects and not states."""

from __future__ import annotations

import json
import subprocess
import textwrap
from collections.abc import Iterator, Mapping
from dataclasses import dataclass
from pathlib import Path
from typing import Any

from cluster import BINARY, started

from .harness import LOGICAL_DATE, Airflow, Json, Outcome, Quorate, write_files

_MODULE = """
import json, os, time
from pathlib import Path

FOLDER = Path({folder!r})

def record(name, value=None):
    with open(FOLDER / "ledger", "a") as file:
        file.write(json.dumps([name, value], default=str) + "\\n")

def is_open(gate):
    return (FOLDER / gate).exists()

def wait_for(gate):
    while not is_open(gate):
        time.sleep(0.05)
"""

_IMPORTS = """
import os, time
from datetime import datetime, timedelta
from airflow.sdk import DAG, Connection, Param, Variable, task, task_group
from airflow.exceptions import AirflowFailException, AirflowSkipException
from tools.ledger import FOLDER, is_open, record, wait_for
RETRY = {"retries": 1, "retry_delay": timedelta(seconds=0)}
"""


@dataclass
class Project:
    airflow: Airflow
    quorate: Quorate
    folder: Path

    def write(self, source: str, files: Mapping[str, str] | None = None) -> Path:
        own = {
            "dags/main.py": _IMPORTS + textwrap.dedent(source),
            "dags/tools/ledger.py": _MODULE.format(folder=str(self.folder)),
        }
        (self.folder / "ledger").touch()
        return write_files(self.folder / "project", {**own, **(files or {})})

    def apply(self, source: str, files: Mapping[str, str] | None = None) -> None:
        self.quorate.apply(self.airflow, self.write(source, files))

    def start(self, dag: str, date: str = LOGICAL_DATE, **params: object) -> str:
        return self.quorate.client.submit(dag, params, logical_time=date)

    def finish(self, run: str, state: str = "success") -> Outcome:
        outcome = self.quorate.outcome(run, timeout=300)
        assert outcome.state == state, outcome.failures or self.quorate.logs(run)
        return outcome

    def open(self, gate: str) -> None:
        (self.folder / gate).touch()

    def ledger(self) -> dict[str, list[Any]]:
        found: dict[str, list[Any]] = {}
        for line in (self.folder / "ledger").read_text().split("\n")[:-1]:
            name, value = json.loads(line)
            found.setdefault(name, []).append(value)
        return found

    def task(self, run: str, task: str) -> Json:
        return dict(self.quorate.client.request("GET", f"/v1/runs/{run}/tasks/{task}"))

    def cause(self, run: str, task: str) -> str:
        return str(self.task(run, task)["attempts"][-1]["error"])


def on_own_server(airflow: Airflow, folder: Path) -> Iterator[Project]:
    """Warm starts need isolation, under which only the default namespace sees the ledger."""
    subprocess.run([BINARY, "secret", "new-key", folder / "keys"], check=True, capture_output=True)
    flags = ["--no-tokens", f"--secret-keys={folder / 'keys'}"]
    with started(folder / "data", "server", *flags, isolation="namespace") as server:
        yield Project(airflow, Quorate(server.address, "default", folder), folder)
