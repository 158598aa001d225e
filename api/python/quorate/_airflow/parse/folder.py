"""Finds the DAG files of a folder, and parses each in a process of its own.

A task loads only its own file. In a shared process, one file could change the DAG of another, for
example by editing the `default_args` of a common module.
"""

from __future__ import annotations

import contextlib
import gc
import os
import pickle
import re
import signal
import time
import traceback
import warnings
from collections import defaultdict, deque
from dataclasses import asdict
from importlib import import_module
from pathlib import Path
from typing import Any

from ..._compiler.templates import escape
from .. import layout
from ..host import contract
from . import checkout, config, deployment, file, installation, links, lookups, mounts, shell
from .report import Dag, Fatal, Problem, Report
from .request import Request
from .secrets import DECOY, Secrets
from .watch import is_installed

PROCESSES_MAX = 4

# Stops a file that defeats Airflow's own import timeout.
SECONDS_MAX = 600

AIRFLOW_IMPORT = re.compile(rb"^(?:from|import) (airflow\.[\w.]+)", re.MULTILINE)


def parse(request: Request) -> dict[str, Any]:
    options, others = config.read(request)
    given = {name for name in os.environ if name.startswith("AIRFLOW_")}
    # The mounts depend on where the DAG folder is.
    os.environ[layout.DAGS_FOLDER] = options.get(layout.DAGS_FOLDER, "")
    mounted, fixed_paths = mounts.find(request)
    request.mounted = tuple(mounted)
    mounts.show(request.root, mounted)
    version, shared = installation.version(), request.worker_keys()
    problems = shell.check_settings(request)
    request.keeps_dates = any(it in options or it in request.env for it in config.DATE_OPTIONS)
    conf = installation.load(request, options)
    options = config.without_defaults(options, conf)
    problems += config.check_dropped(request, others, conf) + installation.check_policy()
    problems += installation.check_tested()
    problems += config.check_bundles(request, others) + deployment.check(request, given)
    shared["env"] = {name: escape(text) for name, text in options.items()}
    shared["env"] |= contract.files_env(mounts=mounted, scratch=request.unshared)
    whole = Report(local_env=installation.local_env(request) if request.command == "run" else {})
    folder = layout.dags_folder(request.root)
    found = installation.dag_files(folder)
    files = sorted(Path(path) for path in found if not is_installed(f"/{request.relative(path)}"))
    if len(files) > 1:
        with warnings.catch_warnings(record=True):
            preload(files)
    for path, report in zip(files, parse_files(request, files, shared)):
        refuse_stored_secrets(request, path, shared, report)
        whole.dags += report.dags
        whole.problems += report.problems
        whole.local_env |= report.local_env
    if not whole.dags and not whole.problems:
        advice = "Airflow reads the files that have the words `airflow` and `dag`"
        raise Fatal(f"found no DAG in {folder}", f"{advice}, unless .airflowignore lists them")
    if not whole.dags and all(problem.name for problem in whole.problems):
        whole.problems.append(Problem("", None, "found no DAG", "see the warnings above"))
    refuse_duplicates(whole)
    whole.problems += checkout.choose(request, whole.dags)
    links.note_uses(whole.dags)
    whole.problems += links.check_sensors(whole.dags) + links.check_triggers(whole.dags)
    if not request.omits_links:
        links.connect(whole.dags, request.stored("workflows"))
    if request.command == "apply":
        whole.problems += links.check_unknown(whole.dags, request.stored("workflows"))
        whole.problems += links.check_assets(whole.dags, request.stored("outlets"))
    for dag in whole.dags:
        dag.draft = None
    whole.problems += problems + fixed_paths + lookups.check_declared(request) + siblings(request)
    if folder != request.root:
        whole.problems += strays(request.root, request.relative(folder))
    return {"airflow": version, **asdict(whole)}


def preload(paths: list[Path]) -> None:
    """Import Airflow's modules once for all files. A file reports its own failure."""
    names = {name for path in paths for name in AIRFLOW_IMPORT.findall(path.read_bytes())}
    for name in sorted(names):
        with contextlib.suppress(Exception):
            if b"example" not in name:
                import_module(name.decode())
    with contextlib.suppress(Exception):
        # The first use of a decorator reads the metadata of every provider.
        _ = import_module("airflow.sdk").task.python


def parse_files(request: Request, paths: list[Path], shared: dict[str, Any]) -> list[Report]:
    gc.freeze()
    reports, running = [], deque[Child]()
    for number, path in enumerate(paths):
        if len(running) >= min(PROCESSES_MAX, os.cpu_count() or 1):
            reports.append(running.popleft().result())
        running.append(Child(request, path, shared, Secrets(), f"file-{number}"))
    return reports + [child.result() for child in running]


def refuse_stored_secrets(
    request: Request, path: Path, shared: dict[str, Any], report: Report
) -> None:
    """Load the file again with decoys, if one of its workflows has the text of a secret."""
    suspects = frozenset(text for dag in report.dags for text in dag.suspects)
    again = Report()
    if suspects and request.command != "run":
        again = Child(request, path, shared, Secrets(suspects), "decoys").result()
    clean = {it.id for it in again.dags if it.yaml and DECOY not in f"{it.yaml} {it.draft}"}
    for dag in report.dags:
        sources, dag.suspects = ", ".join(sorted(set(dag.suspects.values()))), {}
        if sources and request.command != "run" and dag.id not in clean:
            dag.yaml = dag.draft = None
            message = f"its workflow would show viewers a secret from {sources}"
            advice = "use the value only in tasks, and not in a param, an id or a description"
            report.problems.append(Problem(dag.file, dag.line, message, advice, dag=dag.id))


class Child:
    def __init__(
        self, request: Request, path: Path, shared: dict[str, Any], secrets: Secrets, name: str
    ) -> None:
        output = request.scratch / name
        output.unlink(missing_ok=True)
        self.file, self.output = request.relative(path), output
        self.deadline = time.monotonic() + SECONDS_MAX
        self.pid = os.fork()
        if self.pid:
            return
        try:
            # A file may print the passwords that it looks up.
            for stream in range(3):
                os.dup2(os.open(os.devnull, os.O_RDWR), stream)
            output.write_bytes(pickle.dumps(file.parse(request, path, shared, secrets)))
        except Exception as error:  # noqa: BLE001 - the file's objects may raise anything
            last = traceback.extract_tb(error.__traceback__)[-1]
            why = f"{error!r} ({os.path.basename(last.filename)}, line {last.lineno})"
            output.write_bytes(pickle.dumps(self.failure(why)))
        finally:
            os._exit(0)

    def result(self) -> Report:
        while not (ended := os.waitpid(self.pid, os.WNOHANG))[0]:
            if time.monotonic() > self.deadline:
                os.kill(self.pid, signal.SIGKILL)
                return self.failure(f"it did not load within {SECONDS_MAX} s")
            time.sleep(0.01)
        code = os.waitstatus_to_exitcode(ended[1])
        if code or not self.output.exists():
            how = f"signal {-code}" if code < 0 else f"exit code {code}"
            return self.failure(f"it ended Python with {how}")
        report: Report = pickle.loads(self.output.read_bytes())
        return report

    def failure(self, why: str) -> Report:
        advice = "run the file with Python to see its output, or list it in .airflowignore"
        return Report(problems=[Problem(self.file, 1, f"could not read the DAGs: {why}", advice)])


def refuse_duplicates(report: Report) -> None:
    """Airflow would run whichever definition it parsed last."""
    own = {(dag.id, dag.file) for dag in report.dags if dag.origin == dag.file}
    # A file that imports another DAG file seems to define that file's DAGs too.
    copies = {(dag.id, dag.file) for dag in report.dags if (dag.id, dag.origin) in own} - own
    report.dags = [dag for dag in report.dags if (dag.id, dag.file) not in copies]
    report.problems = [it for it in report.problems if (it.dag, it.file) not in copies]
    by_id: dict[str, list[Dag]] = defaultdict(list)
    for dag in report.dags:
        by_id[dag.id].append(dag)
    for first, *others in by_id.values():
        for dag in others:
            first.yaml = dag.yaml = None
            message = f"{first.file} defines the same id on line {first.line}"
            advice = "rename one DAG, or list its file in .airflowignore"
            report.problems.append(Problem(dag.file, dag.line, message, advice, dag=dag.id))


def strays(root: Path, folder: str) -> list[Problem]:
    """Warn about DAG files at the top of a repository that has a DAG folder."""
    message, advice = f"this file is not parsed, because it is outside {folder}/", "move it there"
    paths = [path for path in sorted(root.glob("*.py")) if os.access(path, os.R_OK)]
    paths = [it for it in paths if it.is_file() and re.search(rb"\bDAG\(|@dag\b", it.read_bytes())]
    return [Problem(path.name, None, message, advice, "airflow-stray-dag") for path in paths]


def siblings(request: Request) -> list[Problem]:
    """Warn if the user has named only the DAG folder of a repository."""
    if request.root.name != "dags":
        return []
    names = ["config/airflow_local_settings.py", "plugins/"]
    names += [] if request.config else ["airflow.cfg", "config/airflow.cfg"]
    parent = request.root.parent
    paths = {name: parent / name for name in sorted(names) if (parent / name).exists()}
    # Airflow creates an empty `plugins`, and the file in its home is read anyway.
    read = config.find(request)
    lost = [
        name
        for name, path in paths.items()
        if (any(path.rglob("*.py")) if path.is_dir() else not (read and path.samefile(read)))
    ]
    if not lost:
        return []
    message = f"these are outside the folder, so they have no effect: {', '.join(lost)}"
    return [
        Problem("", None, message, f"name the whole repository, {parent}", "airflow-outside-folder")
    ]
