"""Quorate's runs and tasks, seen as Airflow's DAG runs and task instances.

A rerun or a repair is a new Quorate run, but the same DAG run. The newest Quorate run with a given
Airflow run id stands for it.
"""

from __future__ import annotations

import re
from collections.abc import Iterable, Iterator
from dataclasses import dataclass
from datetime import datetime, timedelta
from functools import cached_property
from itertools import groupby
from typing import Any

from .. import dates
from ..cluster import Cluster
from .contract import ASSET_EVENTS, Json, spec_of, stored_id
from .instance import Instance, Refused, conf_of, parse_time

RUNS_SEARCHED_MAX = 10_000

_TICK = timedelta(milliseconds=1)
_GENERATED_ID = re.compile(r"[a-z_]+__(\d{4}-\d\d-\d\dT\d\d:\d\d:\d\d(?:\.\d{6})?[+-]\d\d:\d\d)")
_RUN_STATES = {
    "queued": "queued",
    "running": "running",
    "paused": "running",
    "succeeded": "success",
}
_TASK_STATES = {
    "queued": "queued",
    "asking": "running",
    "running": "running",
    "retrying": "up_for_retry",
    "succeeded": "success",
    "skipped": "skipped",
    "upstream_failed": "upstream_failed",
}


@dataclass
class DagRun:
    dag_id: str
    view: Json
    run_id: str
    logical_date: datetime | None
    dates: Json

    @property
    def id(self) -> str:
        return str(self.view["id"])

    @property
    def time(self) -> datetime:
        return self.logical_date or parse_time(self.view["logical_time"])

    @property
    def is_triggered(self) -> bool:
        return dates.TRIGGERED_LABEL in self.view.get("labels", {})

    @property
    def state(self) -> str:
        return _RUN_STATES.get(self.view.get("ending") or self.view["state"], "failed")


def task_state(view: Json) -> str | None:
    if view["state"] == "waiting":
        return "up_for_reschedule" if view.get("attempts_begun") else None
    return _TASK_STATES.get(view["state"], "failed")


def try_number(view: Json) -> int:
    return max(1, int(view.get("failures", 0)) + (task_state(view) != "failed"))


class Runs:
    def __init__(self, cluster: Cluster, instance: Instance) -> None:
        self.cluster = cluster
        self.instance = instance
        self._records: dict[str, Json] = {}

    @cached_property
    def own(self) -> DagRun:
        return self._convert(self.instance.dag_id, self.cluster.own_run())

    def find(self, dag_id: str, run_id: str) -> DagRun | None:
        if (dag_id, run_id) == (self.own.dag_id, self.own.run_id):
            return self.own
        named = self.labelled(dag_id, dates.RUN_ID_LABEL, run_id)
        if named:
            return named
        generated = _GENERATED_ID.match(run_id)
        if not generated:
            return None
        # The time in a generated id is the run's logical time, or the time of its creation.
        time = parse_time(generated[1])
        created = self.cluster.runs(
            dag_id,
            created_after=(time - 2 * _TICK).isoformat(),
            created_before=(time + _TICK).isoformat(),
        )
        times = [time, *(parse_time(view["logical_time"]) for view in created)]
        return next((run for run in self._at(dag_id, times) if run.run_id == run_id), None)

    def labelled(self, dag_id: str, name: str, value: str) -> DagRun | None:
        for view in _top(self.cluster.runs(dag_id, label=[f"{name}={value}"])):
            first = self._convert(dag_id, view)
            later = self._at(dag_id, [parse_time(view["logical_time"])])
            return next((run for run in later if run.run_id == first.run_id), first)
        return None

    def on_date(self, dag_id: str, date: datetime) -> DagRun | None:
        """Airflow has one run per logical date. If Quorate has several, the newest counts."""
        date = date.replace(microsecond=date.microsecond // 1000 * 1000)
        if (dag_id, date) == (self.own.dag_id, self.own.logical_date):
            return self.own
        workflow = self.cluster.workflow(dag_id)
        if workflow is None:
            return None
        times = dates.logical_times(workflow.get("labels", {}), date)
        return next((run for run in self._at(dag_id, times) if run.logical_date == date), None)

    def select(self, dag_id: str, run_ids: list[str], days: list[datetime]) -> list[DagRun]:
        if days:
            found = filter(None, (self.on_date(dag_id, day) for day in set(days)))
            return [run for run in found if not run_ids or run.run_id in run_ids]
        if run_ids:
            return list(filter(None, (self.find(dag_id, one) for one in set(run_ids))))
        return list(self._history(dag_id))

    def before(self, dag_id: str, date: datetime | None, undated: bool = False) -> Iterator[DagRun]:
        """Yield the runs with an earlier logical date, or all with a date, latest first.

        With `undated`, a run without a logical date counts from the time at which it was due.
        """
        filters = {}
        if date is not None:
            labels = (self.cluster.workflow(dag_id) or {}).get("labels", {})
            filters["logical_before"] = (max(dates.logical_times(labels, date)) + _TICK).isoformat()
        # A logical date is never after its logical time. So a run is next once the listing has
        # passed its date.
        pending: list[tuple[datetime, int, DagRun]] = []
        for run in self._history(dag_id, **filters):
            while pending and pending[-1][0] > parse_time(run.view["logical_time"]):
                yield pending.pop()[2]
            own = run.time if undated else run.logical_date
            if own is not None and (date is None or own < date):
                pending.append((own, run.view["created_index"], run))
                pending.sort(key=lambda entry: entry[:2])
        yield from (entry[2] for entry in reversed(pending))

    def instances(self, run: DagRun, task: Json | None) -> list[tuple[int, Json]]:
        """Return a task's instances by map index. Like Airflow, count an empty mapping as one."""
        if task is None or task.get("hook"):
            return []
        if (recorded := self.recorded(run, task["id"])) is not None:
            return [(it["position"], it) for it in recorded]
        may_have_items = task.get("runs") or task.get("done_by")
        items = self.cluster.items(run.id, task["id"]) if may_have_items else []
        return list(enumerate(items)) or [(-1, task)]

    def instances_of(self, run: DagRun, task_id: str) -> list[tuple[int, Json]]:
        return self.instances(run, self.cluster.task(run.id, task_id))

    def recorded(self, run: DagRun, task_id: str) -> list[Json] | None:
        """Return Airflow's own record of a task's instances, if their result comes from there.

        It does in an imported run, and for a task that a repair of such a run has left out.
        """
        if not (record := self.record(run)):
            return None
        if not run.view.get("imported"):
            task = self.cluster.task(run.id, task_id) or {}
            if task.get("note_code", {}).get("code") != "not_selected":
                return None
        return list(record["tasks"].get(stored_id(task_id), []))

    def record(self, run: DagRun) -> Json:
        """Return Airflow's own record of a run, or of the one that it repairs, or nothing."""
        if run.id not in self._records:
            self._records[run.id] = self._read_record(run)
        return self._records[run.id]

    def _read_record(self, run: DagRun) -> Json:
        views = [run.view]
        if run.view["trigger"] in ("retry", "backfill"):
            views = self._views_at(run.dag_id, parse_time(run.view["logical_time"]))
        imported = [it for it in views if it.get("imported")]
        own = [it for it in imported if it.get("labels", {}).get(dates.RUN_ID_LABEL) == run.run_id]
        if not own:
            return {}
        newest = max(own, key=lambda it: it["created_index"])
        return (self.cluster.run(newest["id"]) or {}).get("record") or {}

    def executions(self, dag_id: str, after: datetime | None) -> Iterator[DagRun]:
        """Yield the runs and reruns that were active after a time, latest date first."""
        for view in _top(self.cluster.runs(dag_id, order_by="-logical_time")):
            if not (after and view.get("ended_at") and parse_time(view["ended_at"]) < after):
                yield self._convert(dag_id, view)

    def executed_instances(self, run: DagRun, task_id: str) -> list[tuple[int, Json]]:
        """Like `instances_of`, without the results that the run has reused."""
        task = self.cluster.task(run.id, task_id)
        found = self.instances(run, task) if task and not task.get("done_by") else []
        return [(index, view) for index, view in found if not view.get("done_by")]

    def unfinished_past(self) -> DagRun | None:
        """Return the run for which `depends_on_past` makes a manual run wait."""
        own = self.own
        if own.dates["run_type"] != "manual" or own.logical_date is None:
            return None
        for run in self.before(own.dag_id, own.logical_date):
            if run.dates["run_type"] != "manual" or self.instance.depends_on_past == "any":
                states = {task_state(it) for _, it in self.instances_of(run, self.instance.task_id)}
                return run if states - {"success", "skipped"} else None
        return None

    def params(self, run: DagRun) -> Json:
        return dict((self.cluster.run(run.id) or {}).get("params") or {})

    def conf(self, run: DagRun) -> Json:
        if run is self.own:
            return self.instance.conf
        workflow, params = self.cluster.workflow(run.dag_id) or {}, self.params(run)
        declared = workflow.get("params", {})
        if "assets" in spec_of(workflow):
            params.pop(ASSET_EVENTS, None)
        conf = params.pop("conf", None) or {}
        unset = declared.keys() - run.view.get("explicit_defaults", [])
        return conf_of(params, {name: declared[name].get("default") for name in unset}, conf)

    def _history(self, dag_id: str, **filters: Any) -> Iterator[DagRun]:
        views = _top(self.cluster.runs(dag_id, order_by="-logical_time", **filters))
        for _, same_time in groupby(views, lambda view: view["logical_time"]):
            yield from self._newest(dag_id, same_time)

    def _at(self, dag_id: str, times: Iterable[datetime]) -> list[DagRun]:
        views = [view for time in set(times) for view in self._views_at(dag_id, time)]
        return self._newest(dag_id, views)

    def _views_at(self, dag_id: str, time: datetime) -> list[Json]:
        start, end = time.isoformat(), (time + _TICK).isoformat()
        return list(_top(self.cluster.runs(dag_id, logical_after=start, logical_before=end)))

    def _newest(self, dag_id: str, views: Iterable[Json]) -> list[DagRun]:
        runs: dict[str, DagRun] = {}
        for view in sorted(views, key=lambda view: -view["created_index"]):
            run = self._convert(dag_id, view)
            runs.setdefault(run.run_id, run)
        return list(runs.values())

    def _convert(self, dag_id: str, view: Json) -> DagRun:
        facts = dates.of_run(view, lambda: self._views_at(dag_id, parse_time(view["logical_time"])))
        return DagRun(dag_id, view, facts.run_id, facts.logical_date, facts.as_json())


def _top(views: Iterable[Json]) -> Iterator[Json]:
    for count, view in enumerate(views):
        if count == RUNS_SEARCHED_MAX:
            raise Refused(
                f"the task searched more than {RUNS_SEARCHED_MAX:,} runs of {view['workflow']}; "
                "ask for a run id or a logical date"
            )
        if not view.get("parent"):
            yield view
