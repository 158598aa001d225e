"""Checks the user's Airflow, and imports it without its home and its database."""

from __future__ import annotations

import os
import re
import shutil
import sys
import traceback
from importlib import import_module, metadata
from pathlib import Path
from typing import Any

from .. import layout
from ..host import probe
from .report import Fatal, Problem
from .request import Request
from .shell import SETTINGS

OLDEST, NEWEST = (3, 0, 6), (3, 4)
SUPPORTED = "Airflow 3.0.6 to 3.4"
ADVICE = f"install {SUPPORTED} with the packages of your DAGs, and name its Python with --python"


def version() -> str:
    for package in ("apache-airflow-core", "apache-airflow"):
        try:
            text = metadata.version(package)
        except metadata.PackageNotFoundError:
            continue
        if _numbers(text) < OLDEST or _numbers(text)[0] > NEWEST[0]:
            raise Fatal(f"{sys.executable} has Airflow {text}, which Quorate cannot run", ADVICE)
        return text
    raise Fatal(f"{sys.executable} has no Airflow", ADVICE)


def _numbers(version: str) -> tuple[int, ...]:
    return tuple(map(int, re.findall(r"\d+", version)[:3]))


def check_tested() -> list[Problem]:
    if _numbers(version())[:2] <= NEWEST:
        return []
    message = f"Airflow {version()} has the interfaces that Quorate uses, but is untested"
    return [Problem("", None, message, f"Quorate is tested with {SUPPORTED}", "airflow-untested")]


def local_env(request: Request) -> dict[str, str]:
    """Return the variables that give the tasks of a local run this Python and these settings."""
    path = os.environ.get("PATH", os.defpath)
    path = f"{os.path.dirname(sys.executable)}:{request.env.get('PATH', path)}"
    found = shutil.which("python3", path=path)
    if not found or sys.prefix == sys.base_prefix and not os.path.samefile(found, sys.executable):
        message = f"tasks start python3, which is not the same as {sys.executable}"
        raise Fatal(message, "install Airflow in a virtual environment")
    return {name: it for name, it in os.environ.items() if name.startswith(SETTINGS)} | {
        "PATH": path
    }


def load(request: Request, options: dict[str, str]) -> Any:
    """Import Airflow, and return its configuration."""
    for name in [name for name in os.environ if name.startswith("AIRFLOW__")]:
        del os.environ[name]
    os.environ.update(
        options | request.literal_env(),
        PYTHONDONTWRITEBYTECODE="1",
        AIRFLOW__CORE__DAGBAG_IMPORT_ERROR_TRACEBACK_DEPTH="2000",
        AIRFLOW__LOGGING__LOGGING_LEVEL="ERROR",
    )
    layout.prepare(request.root, request.scratch / "home")
    os.chdir(request.root)
    extra = request.literal_env().get("PYTHONPATH", "").split(os.pathsep)
    sys.path[1:1] = [os.path.abspath(folder) for folder in extra if folder]
    try:
        dag_bag()
        import_module("airflow.sdk.execution_time.task_runner")
    except Exception as error:  # noqa: BLE001 - the user's local settings may raise anything
        last = traceback.extract_tb(error.__traceback__)[-1]
        raise Fatal(
            f"could not import Airflow: {error!r} ({last.filename}, line {last.lineno})",
            f"check airflow.cfg, airflow_local_settings.py and the packages of {sys.executable}",
        ) from None
    if problem := probe.problem():
        raise Fatal(problem, "name the Python of that release with --python")
    return import_module("airflow.configuration").conf


def check_policy() -> list[Problem]:
    """Refuse the folder's own `task_instance_mutation_hook`. One in a package may be idle."""
    module = import_module("airflow.settings")
    if getattr(module.task_instance_mutation_hook, "is_noop", True):
        return []
    manager = getattr(module, "get_policy_plugin_manager", lambda: module.POLICY_PLUGIN_MANAGER)()
    names = sorted(
        it.plugin_name for it in manager.hook.task_instance_mutation_hook.get_hookimpls()
    )
    if "airflow_local_settings" in names:
        message = "the policy task_instance_mutation_hook needs Airflow's scheduler"
        raise Fatal(
            message, "make the change in a task_policy of airflow_local_settings.py instead"
        )
    message = f"Quorate does not call the task_instance_mutation_hook of {', '.join(names)}"
    return [
        Problem(
            "", None, message, "if you need its change, use a task_policy", "airflow-mutation-hook"
        )
    ]


def dag_bag() -> Any:
    try:
        return import_module("airflow.dag_processing.dagbag").DagBag
    except ModuleNotFoundError as error:
        if error.name != "airflow.dag_processing.dagbag":
            raise
        return import_module("airflow.models.dagbag").DagBag


def dag_files(folder: Path) -> list[str]:
    """Return the files that Airflow would parse."""
    files = import_module("airflow.utils.file")
    if _numbers(version()) < (3, 4):
        return list(files.list_py_file_paths(str(folder)))
    bag = dag_bag()(str(folder), collect_dags=False, bundle_path=folder)
    is_safe = import_module("airflow.configuration").conf.getboolean(
        "core", "dag_discovery_safe_mode"
    )
    listed = (repr(it) for _, it in bag._find_definitions(folder, safe_mode=is_safe))
    # A file that Airflow cannot list fails again when it is parsed. An archive counts as one file.
    paths = [folder / it for it in (*listed, *bag.import_errors)]
    return list({str(files.find_enclosing_file(it)) for it in paths})
