"""Warnings for a task's log, where it behaves differently than under Airflow's scheduler."""

from __future__ import annotations

from collections.abc import Iterator
from typing import Any

from .. import dates
from .instance import Instance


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
