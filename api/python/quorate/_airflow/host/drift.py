"""Warnings for a task's log, where it behaves differently than under Airflow's scheduler."""

from __future__ import annotations

import os
from collections.abc import Iterator
from contextlib import suppress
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


def files(root: Path) -> dict[str, int]:
    """List the task's copy of the DAG folder with the time of each change, without caches."""
    found: dict[str, int] = {}
    for folder, folders, names in os.walk(root):
        folders[:] = [it for it in folders if not it.startswith((".", "_"))]
        for path in (os.path.join(folder, it) for it in names):
            with suppress(OSError):
                found[path[len(str(root)) + 1 :]] = os.lstat(path).st_mtime_ns
    return found


def left_behind(paths: set[str], lacks_home: bool) -> str:
    names = ", ".join(sorted(paths)[:NAMES_SHOWN]) + (", ..." if len(paths) > NAMES_SHOWN else "")
    advice = "Pass data through XComs, shared storage, or a new file under $AIRFLOW_HOME."
    if lacks_home:
        advice = (
            "That copy is also AIRFLOW_HOME, because this worker cannot mount a lasting one. Pass "
            "data through XComs or shared storage, or use a worker with `namespace` isolation."
        )
    lost = "Later tasks will not see what this task wrote to its copy of the DAG folder"
    return f"{lost}: {names}. {advice}"
