"""The `dag_run` that listeners get.

Airflow's scheduler passes its database model, which has more members than a task's `dag_run`.
"""

from __future__ import annotations

from collections.abc import Collection
from datetime import datetime
from types import SimpleNamespace
from typing import Any

from .contract import Json
from .instance import parse_time
from .runs import Runs, task_state, try_number


def read(runs: Runs) -> Json:
    """Collect the facts for `ListenedRun`, which a task's process cannot ask for."""
    instances = [
        _instance(runs, task["id"], index, view)
        for task in runs.cluster.tasks(runs.own.id)
        for index, view in runs.instances(runs.own, task)
    ]
    return {"queued_at": parse_time(runs.own.view["created_at"]), "instances": instances}


def _instance(runs: Runs, task_id: str, index: int, view: Json) -> SimpleNamespace:
    start, end = (view.get(key) and parse_time(view[key]) for key in ("started_at", "ended_at"))
    return SimpleNamespace(
        dag_id=runs.own.dag_id,
        run_id=runs.own.run_id,
        task_id=task_id,
        map_index=index,
        state=task_state(view),
        try_number=try_number(view) if start else 0,
        start_date=start,
        end_date=end,
        duration=_seconds(start, end),
    )


def _seconds(start: datetime | None, end: datetime | None) -> float | None:
    return (end - start).total_seconds() if start and end else None


class ListenedRun:
    def __init__(self, run: Any, dag: Any, facts: Json) -> None:
        self._run, self.dag = run, dag
        self.queued_at: datetime = facts["queued_at"]
        self.task_instances: list[SimpleNamespace] = facts["instances"]
        self.duration = _seconds(run.start_date, run.end_date)

    def __getattr__(self, name: str) -> Any:
        return getattr(object.__getattribute__(self, "_run"), name)

    def __repr__(self) -> str:
        return repr(self._run)

    def get_dag(self) -> Any:
        return self.dag

    def get_state(self) -> Any:
        return self._run.state

    def get_task_instances(
        self, state: Collection[str | None] | str | None = None, session: object = None
    ) -> list[SimpleNamespace]:
        wanted = [state] if isinstance(state, str) else list(state or [])
        return [it for it in self.task_instances if not wanted or it.state in wanted]

    def get_task_instance(
        self, task_id: str, session: object = None, *, map_index: int = -1
    ) -> SimpleNamespace | None:
        found = {(it.task_id, it.map_index): it for it in self.task_instances}
        return found.get((task_id, map_index))
