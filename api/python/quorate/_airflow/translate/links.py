"""Finds the DAGs that a DAG's sensors wait for, and those that its triggers start."""

from __future__ import annotations

import functools
import importlib
from collections.abc import Callable, Mapping
from datetime import datetime, timedelta
from types import SimpleNamespace
from typing import Any

from .. import dates
from ..dates.offsets import Offsets, days, spread
from ..host.contract import stored_id
from . import text
from .graph import Graph, inherits, operator_class
from .report import Link

_ZERO = timedelta()


def find(graph: Graph, dag: Any, plan: dates.Plan) -> list[Link]:
    found: list[Link] = []
    for task in graph.tasks.values():
        if inherits(operator_class(task), "ExternalTaskSensor"):
            found.append(_sensor(task, dag))
        elif inherits(operator_class(task), "TriggerDagRunOperator"):
            found.append(_trigger(task, dag, plan))
    return found


def _sensor(task: Any, dag: Any) -> Link:
    link = Link(stored_id(task.task_id), "waits_for", _constant(task, "external_dag_id", dag))
    if task.is_mapped:
        return link
    names = [_render(it, dag, {}) for it in task.external_task_ids or ()]
    if all(isinstance(it, str) and text.is_name(stored_id(it)) for it in names):
        link.tasks = sorted({stored_id(it) for it in names})
    own_classes = [it for it in type(task).__mro__ if not it.__module__.startswith("airflow.")]
    chooses_dates = task.execution_date_fn or any(
        name in vars(it) for it in own_classes for name in ("_get_dttm_filter", "poke")
    )
    delta = task.execution_delta or _ZERO
    reads = "success" in map(text.word, task.allowed_states)
    if reads and not chooses_dates and isinstance(delta, timedelta):
        link.delta = timedelta(seconds=delta.total_seconds())
    return link


def _trigger(task: Any, dag: Any, plan: dates.Plan) -> Link:
    link = Link(stored_id(task.task_id), "starts", _constant(task, "trigger_dag_id", dag))
    link.tasks = sorted(map(stored_id, task.upstream_task_ids))
    if isinstance(date := _argument(task, "logical_date"), str):
        link.offsets = _triggered_dates(date, dag, plan)
    return link


def _triggered_dates(template: str, dag: Any, plan: dates.Plan) -> Offsets | None:
    """Evaluate the triggered date for a year of runs. Return how long after it each run starts."""
    zone = importlib.import_module("airflow.settings").TIMEZONE
    parse = functools.partial(importlib.import_module("pendulum").parse, tz=zone)
    try:
        render = _template(template, dag)
        return spread(
            time - dates.plain(parse(render(_context(time, plan.labels))))
            for time in map(plan.after, days())
            if time
        )
    except Exception:  # noqa: BLE001 - the template needs something that only a task has
        return None


def _context(time: datetime, labels: Mapping[str, str]) -> dict[str, Any]:
    """Return the part of a scheduled run's context that follows from its time."""
    instance = importlib.import_module("pendulum").instance
    run = dates.of_run({"trigger": "schedule", "labels": labels, "logical_time": time.isoformat()})
    times = {key: instance(it) for key, it in vars(run).items() if isinstance(it, datetime)}
    date = times["logical_date"]
    return times | {
        "dag_run": SimpleNamespace(**times),
        "ds": date.strftime("%Y-%m-%d"),
        "ds_nodash": date.strftime("%Y%m%d"),
        "ts": date.isoformat(),
        "macros": importlib.import_module("airflow.sdk.execution_time.macros"),
    }


def _argument(task: Any, name: str) -> object:
    return task.partial_kwargs.get(name) if task.is_mapped else getattr(task, name, None)


def _constant(task: Any, name: str, dag: Any) -> str | None:
    value = _render(_argument(task, name), dag, {})
    return value if isinstance(value, str) and text.is_name(value) else None


def _render(value: object, dag: Any, context: Mapping[str, Any]) -> Any:
    try:
        return _template(value, dag)(context) if isinstance(value, str) else None
    except Exception:  # noqa: BLE001 - the template needs something that only a task has
        return None


def _template(source: str, dag: Any) -> Callable[[Mapping[str, Any]], str]:
    """Compile a template without the DAG's own macros and filters, which may have effects."""
    jinja = importlib.import_module("jinja2")
    strict = importlib.import_module("jinja2.sandbox").SandboxedEnvironment(
        undefined=jinja.StrictUndefined
    )
    filters = dag.get_template_env().filters
    strict.filters = {it: filters[it] for it in filters.keys() - (dag.user_defined_filters or {})}
    # These would turn a value that only a task has into a constant.
    del strict.filters["default"], strict.filters["d"]
    strict.tests = {}
    render: Callable[[Mapping[str, Any]], str] = strict.from_string(source).render
    return render
