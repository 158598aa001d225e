"""Makes the tasks of a `dag.test()` finish in a given order. A DAG file calls `install`.

Airflow still makes every decision. A task that is held back is like one that takes longer.
"""

from __future__ import annotations

import importlib
from collections import Counter
from typing import Any

# Airflow keeps its checks in a set, so their order differs from one process to the next.
CHECKS = ["TriggerRuleDep", "MappedTaskUpstreamDep", "NotPreviouslySkippedDep"]


class _OrderedChecks(set[Any]):
    def __or__(self, other: Any) -> Any:
        ranks = {name: rank for rank, name in enumerate(CHECKS)}
        return sorted({*self, *other}, key=lambda it: ranks.get(type(it).__name__, -1))


def install(orders: dict[str, list[list[tuple[str, int]]]]) -> None:
    """`orders` has, for each DAG, the task instances that finish after each scheduler pass."""
    module: Any = importlib.import_module("airflow.sdk.definitions.dag")
    runs: Any = importlib.import_module("airflow.models.dagrun")
    run_task, update_state, context = module._run_task, runs.DagRun.update_state, runs.DepContext
    passes: Counter[str] = Counter()

    def count_pass(run: Any, **options: Any) -> Any:
        passes[run.dag_id] += 1
        return update_state(run, **options)

    def run_when_due(*, ti: Any, **options: Any) -> None:
        later = orders[ti.dag_id][passes[ti.dag_id] :]
        if not any((ti.task_id, ti.map_index) in batch for batch in later):
            run_task(ti=ti, **options)

    module._run_task, runs.DagRun.update_state = run_when_due, count_pass
    runs.DepContext = lambda **options: context(deps=_OrderedChecks(), **options)
