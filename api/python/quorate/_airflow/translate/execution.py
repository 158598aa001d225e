"""The keys that say where and how often a task runs: retries, pools, queues and priorities."""

from __future__ import annotations

import importlib
import math
from collections.abc import Collection
from datetime import timedelta
from typing import Any

from ..host import contract
from ..settings import stored_name
from . import text
from .graph import Graph
from .report import Keys, Report

RETRIES_MAX = 1000
BACKOFF_MAX = 100
PRIORITY_MAX = 1000
ACTIVE_MAX = 10_000

# Airflow 3.0 replaces the name of a weight rule with an object.
_WEIGHT_RULES = {
    "_DownstreamPriorityWeightStrategy": "downstream",
    "_UpstreamPriorityWeightStrategy": "upstream",
    "_AbsolutePriorityWeightStrategy": "absolute",
}


def retry_keys(task: Any, graph: Graph, report: Report) -> Keys:
    retries = int(task.retries or 0)
    if retries <= 0:
        # Airflow fails a task whose worker is lost, so a task without retries starts at most once.
        return {"on_lost": "fail"}
    if retries > RETRIES_MAX:
        report.refuse(task, f"has {retries} retries", f"set `retries` to {RETRIES_MAX} or less")
    delay = _seconds(task.retry_delay)
    retry = {"limit": retries, "delay": text.duration(delay), "on": list(contract.RETRY_ON)}
    factor = task.retry_exponential_backoff or 1
    if task.retry_exponential_backoff and (factor is True or graph.version < (3, 2)):
        factor = 2
    if not 1 <= factor <= BACKOFF_MAX:
        fix = f"set `retry_exponential_backoff` to a number from 1 to {BACKOFF_MAX}"
        report.refuse(task, f"has a backoff factor of {factor}", fix)
    if factor != 1:
        longest = float(_setting("core", "max_task_retry_delay"))
        if task.max_retry_delay:
            longest = min(longest, _seconds(task.max_retry_delay))
        # Airflow waits for one to two times each delay. Jitter would also change the longest one.
        first = min(max(math.ceil(delay), 1), longest)
        retry.update(delay=text.duration(first), backoff=factor, max_delay=text.duration(longest))
    return {"retry": retry, "on_lost": "retry"}


def placement_keys(task: Any, pools: Collection[str], report: Report) -> Keys:
    keys: Keys = {}
    if task.pool and (task.pool != "default_pool" or task.pool in pools):
        keys["pool"] = {"name": stored_name(task.pool), "slots": task.pool_slots}
    elif task.pool_slots != 1:
        fix = "import the pools; without a pool, the task takes one slot of its worker"
        report.warn(
            "airflow-missing-pool",
            task,
            "sets `pool_slots` in the default pool, which does not exist",
            fix,
        )
    if task.queue and task.queue != _setting("operators", "default_queue"):
        if not text.is_label(task.queue):
            fix = f"use plain text of up to {text.LABEL_BYTES_MAX} bytes"
            report.refuse(task, "has a `queue` that cannot name a worker group", fix)
        keys["group"] = task.queue
    if task.max_active_tis_per_dag is not None:
        keys["max_active"] = limit(task, "max_active_tis_per_dag", report)
    return keys


def past_rule(dag: Any) -> bool | str:
    """The `depends_on_past` of the scheduled runs. A manual run looks back from within its task."""
    if type(dag.timetable).__name__ in ("NullTimetable", "AssetTriggeredTimetable"):
        return False
    return True if dag.catchup else "last_run"


def limit(subject: Any, name: str, report: Report) -> int:
    value = int(getattr(subject, name))
    if value < 1:
        report.refuse(subject, f"sets `{name}` to {value}", "set it to 1 or more")
    return min(value, ACTIVE_MAX)


def priorities(graph: Graph, report: Report) -> dict[str, int]:
    """Airflow's total weights. If one is out of range, their ranks keep the order in the DAG."""
    own = {name: task.priority_weight for name, task in graph.tasks.items()}
    relatives = {"downstream": graph.descendants, "upstream": graph.ancestors, "absolute": {}}
    weights = {}
    for name, task in graph.tasks.items():
        rule = _WEIGHT_RULES.get(type(task.weight_rule).__name__) or text.word(task.weight_rule)
        if rule not in relatives:
            fix = 'use "downstream", "upstream" or "absolute"'
            report.refuse(task, "has a custom `weight_rule`, which is not supported", fix)
        weights[name] = own[name] + sum(own[it] for it in relatives.get(rule, {}).get(name, ()))
    if all(abs(weight) <= PRIORITY_MAX for weight in weights.values()):
        return weights
    ranks = {it: rank for rank, it in enumerate(sorted(set(weights.values()), reverse=True))}
    top = max(-PRIORITY_MAX + len(ranks), min(max(ranks), PRIORITY_MAX))
    top = min(top, PRIORITY_MAX)
    return {name: max(top - ranks[weight], -PRIORITY_MAX) for name, weight in weights.items()}


def _seconds(value: timedelta | float) -> float:
    return value.total_seconds() if isinstance(value, timedelta) else float(value)


def _setting(section: str, key: str) -> str:
    return str(importlib.import_module("airflow.configuration").conf.get(section, key))
