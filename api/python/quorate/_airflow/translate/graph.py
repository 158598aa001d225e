"""The shape of a DAG, in an order that does not depend on Python's hash seed."""

from __future__ import annotations

import heapq
from collections.abc import Iterable
from typing import Any

from . import text


def operator_class(task: Any) -> type:
    found: type = task.operator_class if task.is_mapped else type(task)
    return found


def inherits(kind: type, name: str) -> bool:
    """Compares by name, because Airflow's classes move between modules from release to release."""
    return any(it.__name__ == name and it.__module__.startswith("airflow.") for it in kind.__mro__)


def is_empty(task: Any) -> bool:
    """Whether Airflow's scheduler marks the task as successful without running it."""
    has_work = task.on_execute_callback or task.on_success_callback or task.inlets or task.outlets
    return bool(task.inherits_from_empty_operator and not has_work)


class Graph:
    """`tasks` is in topological order, and otherwise in the order of the ids."""

    def __init__(self, dag: Any, version: tuple[int, ...]) -> None:
        self.version = version
        self.parents: dict[str, set[str]] = {it.task_id: it.upstream_task_ids for it in dag.tasks}
        self.children: dict[str, set[str]] = {
            it.task_id: it.downstream_task_ids for it in dag.tasks
        }
        self.tasks: dict[str, Any] = {name: dag.task_dict[name] for name in self._sort()}
        self.ancestors = _closure(self.tasks, self.parents)
        self.descendants = _closure(reversed(self.tasks), self.children)
        self.rules = {name: text.word(it.trigger_rule) for name, it in self.tasks.items()}
        self.setups = {name for name, it in self.tasks.items() if it.is_setup}
        self.teardowns = {name for name, it in self.tasks.items() if it.is_teardown}

    def deciders(self) -> list[str]:
        """The tasks that decide the run's state: the last ones, not counting plain teardowns."""
        ignored = {it for it in self.teardowns if not self.tasks[it].on_failure_fail_dagrun}
        last = [it for it in self.tasks if it not in ignored and self.children[it] <= ignored]
        return last or [it for it in self.tasks if not self.children[it]]

    def ends_before(self, name: str, other: str) -> bool:
        """Whether a task has no work left to wait for when `other` starts."""
        work = {name, *self.ancestors[name]} - self.ancestors[other]
        return all(is_empty(self.tasks[it]) for it in work)

    def reached_through(self, name: str, rules: Iterable[str]) -> set[str]:
        """The ancestors that have a path to a task on which all later tasks use one of `rules`."""
        found: set[str] = set()
        for it in reversed(self.tasks):
            if (it == name or it in found) and self.rules[it] in rules:
                found |= self.parents[it]
        return found

    def _sort(self) -> list[str]:
        waiting = {name: len(parents) for name, parents in self.parents.items()}
        ready = sorted(name for name, count in waiting.items() if count == 0)
        order = []
        while ready:
            order.append(heapq.heappop(ready))
            for child in self.children[order[-1]]:
                waiting[child] -= 1
                if waiting[child] == 0:
                    heapq.heappush(ready, child)
        if len(order) < len(waiting):
            raise ValueError("the tasks form a cycle")
        return order


def _closure(order: Iterable[str], edges: dict[str, set[str]]) -> dict[str, set[str]]:
    reached: dict[str, set[str]] = {}
    for name in order:
        reached[name] = edges[name].union(*(reached[it] for it in edges[name]))
    return reached
