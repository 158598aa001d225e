"""Warnings for a task's log, where it behaves differently than under Airflow's scheduler."""

from __future__ import annotations

import os
from collections.abc import Iterator
from pathlib import Path
from typing import Any

from .. import dates
from .instance import Instance

NAMES_SHOWN = 5


def since_apply(instance: Instance, dag: Any) -> Iterator[str]:
    """Name what the DAG file now says differently. Airflow would have parsed it again."""
    if instance.schedule and (schedule := dates.summary(dag)) != instance.schedule:
        yield (
            f"The DAG file now gives the schedule {schedule!r}, but {instance.schedule!r} was "
            "applied. Run `quorate airflow apply` again to change it."
        )
    for name, applied in instance.defaults.items():
        if name in dag.params and name not in instance.conf:
            default = dag.params.get_param(name).value
            if default is not None and default != applied:
                yield (
                    f"The run shows {applied!r} for the param {name}, but the task gets the DAG "
                    "file's present default. To get that value, set it with -p."
                )


def files(root: Path) -> set[str]:
    """List the task's copy of the DAG folder, without caches."""
    found: set[str] = set()
    for folder, folders, names in os.walk(root):
        folders[:] = [it for it in folders if not it.startswith((".", "_"))]
        found.update(os.path.join(folder, it)[len(str(root)) + 1 :] for it in names)
    return found


def left_behind(paths: set[str]) -> str:
    names = ", ".join(sorted(paths)[:NAMES_SHOWN]) + (", ..." if len(paths) > NAMES_SHOWN else "")
    return (
        f"Later tasks will not find the files that this task left under AIRFLOW_HOME: {names}. "
        "Each task has its own copy of that folder. Pass data through XComs or shared storage."
    )
