"""Finds the listeners for DAG runs in the plugins of a DAG folder.

Those of installed packages are left out, because they read Airflow's database.
"""

from __future__ import annotations

from importlib import import_module
from pathlib import Path
from typing import Any

from . import layout

# The listener that Airflow's scheduler calls in place of each hook.
EVENTS = {
    "start": "on_dag_run_running",
    "success": "on_dag_run_success",
    "failure": "on_dag_run_failed",
}


def find(root: Path, event: str) -> list[Any]:
    """Return pluggy's implementations of an event, in the order in which Airflow calls them."""
    manager = import_module("airflow.listeners.listener").get_listener_manager()
    found = reversed(getattr(manager.hook, event).get_hookimpls())
    return [it for it in found if _is_in(it.function, root)]


def may_exist(root: Path) -> bool:
    """Whether the folder has a plugin. Loading all plugins takes too long to do without one."""
    files = (it for it in layout.plugins_folder(root).rglob("*.py") if it.is_file())
    return any(b"AirflowPlugin" in it.read_bytes() for it in files)


def _is_in(function: Any, root: Path) -> bool:
    path = Path(function.__code__.co_filename).resolve()
    return root.resolve() in path.parents and "site-packages" not in path.parts
