"""XComs. An attempt keeps its own in one artifact, and downloads those of other tasks on demand."""

from __future__ import annotations

import json
from collections.abc import Iterator
from pathlib import Path
from typing import Any

from .contract import ARTIFACTS, Json
from .instance import Refused
from .runs import DagRun, Runs

RETURN_VALUE = "return_value"
VALUES = f"{ARTIFACTS}/values.json"
BYTES_MAX = 60 * 2**20


class _Omitted(str):
    """Stands for an imported XCom that was not copied, and says why."""


def checked(values: Json, key: str) -> Any:
    if isinstance(values[key], _Omitted):
        raise Refused(
            f"the XCom {key!r} of an earlier run stayed in Airflow, because {values[key]}; run the "
            "task for that date here, or keep the value in a variable"
        )
    return values[key]


class XComs:
    def __init__(self, runs: Runs) -> None:
        self.runs = runs
        self.own: Json = runs.instance.saved.pop("xcoms", {})
        self.length = 0
        self._sizes: dict[str, int] = {}
        self._indexes: dict[tuple[str, str, str], list[int]] = {}
        # Only the values of tasks that succeeded are cached: a sensor may poll the others.
        self._final: set[tuple[str, str, int]] = set()
        self._cache: dict[tuple[str, str, int], bytes] = {}
        self._cached_bytes = 0

    def is_own(self, run: DagRun | None, task_id: str, index: int) -> bool:
        me = self.runs.instance
        is_same = run is self.runs.own and (task_id, index) == (me.task_id, me.map_index)
        return is_same and not me.callback

    def push(self, key: str, value: Any, size: int) -> None:
        self.delete(key)
        if sum(self._sizes.values()) + size > BYTES_MAX:
            raise Refused(
                f"with {key!r}, the task's XComs exceed {BYTES_MAX >> 20} MiB; store the data "
                "elsewhere and pass its location"
            )
        self.own[key], self._sizes[key] = value, size

    def delete(self, key: str) -> None:
        self.own.pop(key, None)
        self._sizes.pop(key, None)

    def values(self, run: DagRun, task_id: str, index: int) -> Json:
        if self.is_own(run, task_id, index):
            return self.own
        if (views := self.runs.recorded(run, task_id)) is not None:
            view: Json = next((it for it in views if it["position"] == index), {})
            omitted = {key: _Omitted(why) for key, why in view.get("omitted", {}).items()}
            return {key: json.loads(it) for key, it in view.get("xcoms", {}).items()} | omitted
        place = (run.id, task_id, index)
        data = self._cache.get(place)
        if data is None:
            item = index if index >= 0 else None
            data = self.runs.cluster.artifact(run.id, task_id, VALUES, item) or b"{}"
            if place in self._final and self._cached_bytes + len(data) <= BYTES_MAX:
                self._cache[place] = data
                self._cached_bytes += len(data)
        return dict(json.loads(data))

    def indexes(self, run: DagRun, task_id: str, key: str) -> list[int]:
        """Return the map indexes at which a task has an XCom, in order."""
        known = self._indexes.get((run.id, task_id, key))
        if known is not None:
            return known
        instances = self.runs.instances_of(run, task_id)
        found = []
        for index, view in instances:
            if view["state"] == "succeeded":
                self._final.add((run.id, task_id, index))
            # The output saves each item of a mapping from downloading all upstream items.
            pushed = (view.get("outputs") or {}).get("pushed") if key == RETURN_VALUE else None
            if pushed or pushed is None and key in self.values(run, task_id, index):
                found.append(index)
        if all(view.get("ended_at") for _, view in instances):
            self._indexes[run.id, task_id, key] = found
        return found

    def value(self, run: DagRun, task_id: str, index: int, key: str) -> Any:
        """Return an XCom that `indexes` has listed."""
        values = self.values(run, task_id, index)
        if key not in values:
            raise Refused(f"the XCom {key!r} of task {task_id} is gone; rerun that task")
        return checked(values, key)

    def sources(self, dag_id: str, run_id: str, with_prior: bool) -> Iterator[DagRun]:
        run = self.runs.find(dag_id, run_id)
        if run is not None:
            yield run
        if with_prior:
            # Airflow takes the date from any DAG's run with this id, usually the task's own.
            anchor = run or self.runs.find(self.runs.own.dag_id, run_id)
            if anchor is not None:
                date = anchor.logical_date
                if run is None and date is not None:
                    yield from filter(None, [self.runs.on_date(dag_id, date)])
                yield from self.runs.before(dag_id, anchor.time, undated=True)

    def write(self, folder: Path) -> None:
        (folder / ARTIFACTS).mkdir(exist_ok=True)
        text = json.dumps(self.own, ensure_ascii=False, separators=(",", ":"))
        (folder / VALUES).write_text(text, "utf-8")
