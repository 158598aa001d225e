"""A whole Airflow on loopback: its scheduler, its API server and its DAG processor."""

from __future__ import annotations

import json
import os
import shutil
import signal
import socket
import subprocess
import tempfile
import time
import urllib.request
from collections.abc import Callable, Iterator
from contextlib import ExitStack, contextmanager, suppress
from pathlib import Path
from typing import Any

from .harness import Airflow

SECONDS_MAX = 900
# The scheduler's log server would listen on every address.
SERVICES = (["api-server"], ["scheduler", "--skip-serve-logs"], ["dag-processor"])


def eventually(what: str, check: Callable[[], object], seconds: int = SECONDS_MAX) -> None:
    deadline = time.monotonic() + seconds
    while not check():
        assert time.monotonic() < deadline, f"timed out: {what}"
        time.sleep(1)


class Scheduler:
    def __init__(self, base: str) -> None:
        self.base, self.token = base, ""
        self._opener = urllib.request.build_opener(urllib.request.ProxyHandler({}))

    def request(self, path: str, body: object = None, method: str | None = None) -> Any:
        headers = {"Authorization": f"Bearer {self.token}", "Content-Type": "application/json"}
        data = None if body is None else json.dumps(body).encode()
        url = self.base + (path if path.startswith("/") else f"/api/v2/{path}")
        with self._opener.open(urllib.request.Request(url, data, headers, method=method)) as answer:
            return json.load(answer)

    def has_dags(self, count: int) -> bool:
        with suppress(OSError):
            self.token = self.request("/auth/token")["access_token"]
            return bool(self.request("dags")["total_entries"] == count)
        return False

    def states(self) -> list[str]:
        return [it["state"] for it in self.request("dags/~/dagRuns")["dag_runs"]]


def free_port() -> int:
    with socket.create_server(("127.0.0.1", 0)) as free:
        return int(free.getsockname()[1])


@contextmanager
def postgres() -> Iterator[str]:
    """Start a server, and yield its URL. On SQLite, Airflow's services lock each other out."""
    programs = max(Path("/usr/lib/postgresql").glob("*/bin"))
    user, port = "postgres" if os.getuid() == 0 else None, free_port()
    with tempfile.TemporaryDirectory() as folder:
        if user:
            shutil.chown(folder, user)
        data = ["-D", f"{folder}/data"]
        create = [
            f"{programs}/initdb",
            *data,
            "--no-sync",
            "--auth=trust",
            "-U",
            "airflow",
            "-E",
            "UTF8",
        ]
        subprocess.run(create, user=user, cwd=folder, check=True, capture_output=True)
        control = [f"{programs}/pg_ctl", *data, "-l", f"{folder}/log", "-o"]
        control.append(f"-h 127.0.0.1 -p {port} -k {folder} -F")
        subprocess.run([*control, "start"], user=user, cwd=folder, check=True)
        try:
            yield f"postgresql+psycopg2://airflow@127.0.0.1:{port}/postgres"
        finally:
            subprocess.run([*control, "-m", "immediate", "stop"], user=user, cwd=folder, check=True)


@contextmanager
def running(airflow: Airflow, root: Path, dags: int, database: str) -> Iterator[Scheduler]:
    """Start Airflow on a repository. Its DAGs are paused."""
    port = free_port()
    base = f"http://127.0.0.1:{port}"
    options = {
        "DATABASE__SQL_ALCHEMY_CONN": database,
        "CORE__DAGS_FOLDER": root / "dags",
        "CORE__PLUGINS_FOLDER": root / "plugins",
        "CORE__EXECUTOR": "LocalExecutor",
        "CORE__PARALLELISM": 2,
        "CORE__DAGBAG_IMPORT_TIMEOUT": 300,
        # Otherwise, for 30 s, an edited DAG gets its new dates but keeps its old tasks.
        "CORE__MIN_SERIALIZED_DAG_UPDATE_INTERVAL": 0,
        "CORE__SIMPLE_AUTH_MANAGER_ALL_ADMINS": True,
        "CORE__EXECUTION_API_SERVER_URL": f"{base}/execution/",
        "DAG_PROCESSOR__DAG_FILE_PROCESSOR_TIMEOUT": 300,
        "WORKERS__EXECUTION_API_TIMEOUT": 60,
        "API__BASE_URL": base,
        "API__HOST": "127.0.0.1",
        "API__PORT": port,
        "API__WORKERS": 1,
    }
    env = airflow.env(**{f"AIRFLOW__{name}": str(it) for name, it in options.items()})
    home, program = Path(env["HOME"]), [str(airflow.python), "-m", "airflow"]
    subprocess.run([*program, "db", "migrate"], env=env, cwd=home, check=True, capture_output=True)
    with ExitStack() as stack:
        children = []
        for service in SERVICES:
            log = stack.enter_context(open(root.parent / f"{service[0]}.log", "w"))
            child = subprocess.Popen(
                [*program, *service], env=env, cwd=home, stdout=log, stderr=log, process_group=0
            )
            children.append(child)
            stack.callback(child.wait)
            stack.callback(os.killpg, child.pid, signal.SIGKILL)
        scheduler = Scheduler(base)

        def is_ready() -> bool:
            assert all(it.poll() is None for it in children), f"see the logs in {root.parent}"
            return scheduler.has_dags(dags)

        eventually("Airflow has the DAGs", is_ready)
        yield scheduler
