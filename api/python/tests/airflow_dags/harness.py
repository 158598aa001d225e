"""Runs the same DAG files in Airflow and in Quorate, and compares the results."""

from __future__ import annotations

import json
import os
import subprocess
import tempfile
import textwrap
from collections.abc import Iterable, Iterator, Mapping, Sequence
from contextlib import suppress
from dataclasses import dataclass, field
from pathlib import Path
from typing import Any

from cluster import BINARY

from quorate.client import ApiError, Client

Json = dict[str, Any]

PACKAGE = Path(__file__).resolve().parents[2]
# A Wednesday, because one of Airflow's examples sleeps on weekends.
LOGICAL_DATE = "2026-11-18T00:00:00+00:00"
SECONDS_MAX = 3600

_AIRFLOW_STATES = {"succeeded": "success", "timed_out": "failed"}


@dataclass
class Outcome:
    """A finished run, in Airflow's words. The key of a task is its id and its map index."""

    state: str
    tasks: dict[tuple[str, int], str]
    run: str = field(default="", compare=False)
    failures: str = field(default="", compare=False, repr=False)


def write_files(folder: Path, files: Mapping[str, str]) -> Path:
    for name, text in files.items():
        (folder / name).parent.mkdir(parents=True, exist_ok=True)
        (folder / name).write_text(textwrap.dedent(text))
    return folder


def _environment(home: Path) -> dict[str, str]:
    kept = {it: os.environ[it] for it in ("QUORATE_PYTHON_SOURCE", "TMPDIR") if it in os.environ}
    # Cargo watches the package, so a new `__pycache__` there would cause a rebuild.
    kept["PYTHONDONTWRITEBYTECODE"] = "1"
    return {**kept, "PATH": os.defpath, "HOME": str(home), "LANG": "C.UTF-8"}


def _output(command: Sequence[object], env: Mapping[str, str], codes: Sequence[int] = (0,)) -> str:
    done = subprocess.run(
        [str(it) for it in command],
        env=env,
        cwd=env["HOME"],
        stdin=subprocess.DEVNULL,
        capture_output=True,
        text=True,
        timeout=SECONDS_MAX,
        check=False,
    )
    is_expected = done.returncode == 0 or (done.returncode in codes and done.stdout)
    assert is_expected, f"exit code {done.returncode}\n{done.stdout[-4000:]}{done.stderr[-8000:]}"
    return done.stdout


@dataclass(frozen=True)
class Airflow:
    """One installed version of Airflow."""

    python: Path
    scratch: Path

    @property
    def venv(self) -> Path:
        return self.python.parents[1]

    @property
    def packages(self) -> Path:
        return next(self.venv.glob("lib/python*/site-packages"))

    @property
    def version(self) -> str:
        return next(self.packages.glob("apache_airflow_core-*.dist-info")).stem.split("-")[1]

    def env(self, **extra: str) -> dict[str, str]:
        """An environment with a new home, and none of the caller's settings."""
        home = Path(tempfile.mkdtemp(dir=self.scratch))
        return {
            **_environment(home),
            "PATH": f"{self.python.parent}:{os.defpath}",
            "QUORATE_PYTHON": str(self.python),
            "AIRFLOW_HOME": str(home),
            "AIRFLOW__CORE__LOAD_EXAMPLES": "False",
            # Nothing can listen on port 0. Airflow's default is a port that may be in use.
            "AIRFLOW__CORE__EXECUTION_API_SERVER_URL": "http://127.0.0.1:0/execution/",
            **extra,
        }

    def script(
        self, source: str | Path, *args: object, env: Mapping[str, str] | None = None
    ) -> str:
        """Run Python code that can import Airflow and `quorate`, and return its stdout."""
        program = [source] if isinstance(source, Path) else ["-c", textwrap.dedent(source)]
        variables = {"PYTHONPATH": str(PACKAGE), "PYTHONSAFEPATH": "1", **(env or {})}
        return _output([self.python, *program, *args], self.env(**variables))

    def check(self, folder: Path, *flags: str) -> Json:
        command = [BINARY, "airflow", "check", folder, "-o", "json", *flags]
        report: Json = json.loads(_output(command, self.env(), codes=(0, 1)))
        return report

    def dag_test(
        self,
        folder: Path,
        ids: Iterable[str] | None = None,
        *,
        logical_date: str = LOGICAL_DATE,
        conf: Mapping[str, Json] | None = None,
        env: Mapping[str, str] | None = None,
    ) -> dict[str, Outcome]:
        """Run DAGs under `dag.test()`, in one process and with a new database."""
        work = Path(tempfile.mkdtemp(dir=self.scratch))
        request = {
            "ids": None if ids is None else list(ids),
            "logical_date": logical_date,
            "conf": conf or {},
            "empty_database": str(self.scratch / "empty.db"),
        }
        (work / "request").write_text(json.dumps(request))
        dags = folder / "dags" if (folder / "dags").is_dir() else folder
        env = {
            "AIRFLOW__CORE__DAGS_FOLDER": str(dags),
            "AIRFLOW__CORE__PLUGINS_FOLDER": str(folder / "plugins"),
            "AIRFLOW__CORE__DAGBAG_IMPORT_TIMEOUT": "0",
            **(env or {}),
        }
        oracle = Path(__file__).with_name("oracle.py")
        (work / "log").write_text(self.script(oracle, work / "request", work / "result", env=env))
        return {
            dag: Outcome(run["state"], {(task, at): state for task, at, state in run["tasks"]})
            for dag, run in json.loads((work / "result").read_text()).items()
        }


class Quorate:
    """One namespace of a server."""

    def __init__(self, address: str, namespace: str, home: Path) -> None:
        self.address, self.namespace, self.home = address, namespace, home
        self.client = Client(address, namespace=namespace)

    def cli(self, *args: object, env: Mapping[str, str] | None = None) -> str:
        """Run a command that must succeed, and return its stdout."""
        target = {"QUORATE_ADDR": self.address, "QUORATE_NAMESPACE": self.namespace}
        return _output([BINARY, *args], {**_environment(self.home), **(env or {}), **target})

    def items(self, path: str, **query: object) -> Iterator[Json]:
        """Yield the items of every page of a list."""
        return self.client._transport.items(path, query)

    def apply(self, airflow: Airflow, folder: Path, ids: Iterable[str] | None = None) -> str:
        flags = [f"--worker-venv={airflow.venv}", *(f"--dag={it}" for it in ids or ())]
        return self.cli("airflow", "apply", folder, *flags, env=airflow.env())

    def run_all(
        self,
        ids: Iterable[str],
        *,
        logical_date: str = LOGICAL_DATE,
        conf: Mapping[str, Json] | None = None,
        params: Mapping[str, Json] | None = None,
    ) -> dict[str, Outcome]:
        """Start a manual run of each DAG, and wait for all of them."""
        params = dict(params or {})
        for dag, value in (conf or {}).items():
            params[dag] = {**params.get(dag, {}), "conf": value}
        runs = {it: self.client.submit(it, params.get(it), logical_time=logical_date) for it in ids}
        return {dag: self.outcome(run) for dag, run in runs.items()}

    def outcome(self, run: str, timeout: float = 900) -> Outcome:
        """Wait for a run. As in Airflow, a loop without items is one task with the index -1."""
        state = self.client.wait(run, timeout=timeout, check=False).state
        found = Outcome(_AIRFLOW_STATES.get(state, state), {}, run)
        for task in self.items(f"/v1/runs/{run}/tasks"):
            if "hook" in task:
                continue
            for index, it in list(enumerate(self._loop_items(task))) or [(-1, task)]:
                found.tasks[task["id"], index] = _AIRFLOW_STATES.get(it["state"]) or it["state"]
            if task["state"] == "failed":
                log = self.logs(run, task["id"])[-2000:]
                found.failures += f"\n{task['id']}: {task.get('note', '')}\n{log}"
        return found

    def _loop_items(self, task: Json) -> list[Json]:
        while "done_by" in task and not task.get("runs"):
            task = self.client.request("GET", f"/v1/runs/{task['done_by']}/tasks/{task['id']}")
        children = task.get("runs")
        return list(self.items(f"/v1/runs/{children[-1]['run']}/tasks")) if children else []

    def logs(self, run: str, task: str | None = None) -> str:
        return "\n".join(str(line) for line in self.client.logs(run, task))

    def stop(self) -> None:
        """End all work, so that it takes no slots from later tests."""
        self.cli("namespace", "set", self.namespace, "--schedules=off")
        for run in self.items("/v1/runs"):
            if "ended_at" not in run:
                # The run may have just finished.
                with suppress(ApiError):
                    self.client.cancel(run["id"])


def refusals(report: Json) -> dict[str, str]:
    """The errors of `check` by DAG id, or by file if it could not be imported."""
    found: dict[str, list[str]] = {}
    for it in report["problems"]:
        if it["severity"] == "error":
            found.setdefault(it.get("dag") or it["file"], []).append(it["message"])
    return {name: "\n".join(messages) for name, messages in found.items()}


def assert_same(expected: Mapping[str, Outcome], actual: Mapping[str, Outcome]) -> None:
    assert expected, "no DAG ran"
    assert expected.keys() == actual.keys(), f"only one ran {expected.keys() ^ actual.keys()}"
    lines = []
    for dag, wanted in expected.items():
        got = actual[dag]
        if got != wanted:
            lines.append(f"{dag}: {wanted.state} in Airflow, {got.state} in Quorate")
            lines += [
                f"  {it}: {wanted.tasks.get(it)} in Airflow, {got.tasks.get(it)} in Quorate"
                for it in sorted(wanted.tasks.keys() | got.tasks.keys())
                if wanted.tasks.get(it) != got.tasks.get(it)
            ]
            lines.append(textwrap.indent(got.failures, "    "))
    assert not lines, "\n".join(lines)


def compare(airflow: Airflow, quorate: Quorate, folder: Path) -> dict[str, str]:
    """Assert that each accepted DAG ends as under `dag.test()`. Return the refusals."""
    report = airflow.check(folder)
    ids = [it["id"] for it in report["dags"] if it["ok"]]
    assert ids, refusals(report)
    quorate.apply(airflow, folder, ids)
    assert_same(airflow.dag_test(folder, ids), quorate.run_all(ids))
    return refusals(report)
