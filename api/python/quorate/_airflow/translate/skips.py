"""Branches and short circuits: which tasks each of them can skip.

Airflow skips in two ways. A task that is not mapped sets the state of tasks that have not expanded.
The scheduler also reads the choices of a task's direct parents from an XCom.
"""

from __future__ import annotations

from collections import defaultdict

from .conditions import STRICT_RULES, TEARDOWN_RULE
from .graph import Graph, inherits, is_empty, operator_class
from .mapping import Loops
from .report import Report

_INDIFFERENT_RULES = ("all_done", "always", TEARDOWN_RULE)


class Skips:
    def __init__(self, graph: Graph, loops: Loops, report: Report) -> None:
        self._graph, self._loops, self._report = graph, loops, report
        # By the task that chooses: the tasks that it can skip, and those that it names in vain.
        self.targets: dict[str, list[str]] = defaultdict(list)
        self.missed: dict[str, list[str]] = defaultdict(list)
        # By mapped task: the mapped parents that can skip its item of the same index.
        self.item_choosers: dict[str, list[str]] = defaultdict(list)
        for name, task in graph.tasks.items():
            if inherits(operator_class(task), "SkipMixin"):
                (self._add_mapped if name in loops else self._add)(name)

    def _reach(self, name: str) -> set[str]:
        graph = self._graph
        kind = operator_class(graph.tasks[name])
        if inherits(kind, "BranchMixIn"):
            return graph.children[name]
        if inherits(kind, "ShortCircuitOperator"):
            is_far = getattr(graph.tasks[name], "ignore_downstream_trigger_rules", True) is True
            return (graph.descendants if is_far else graph.children)[name] - graph.teardowns
        return graph.descendants[name]

    def _add(self, name: str) -> None:
        graph = self._graph
        is_read = graph.version >= (3, 2) and graph.tasks[name].inherits_from_skipmixin
        for target in sorted(self._reach(name)):
            is_expanded = target in self._loops and self._loops[target].expands_early
            is_child = target in graph.children[name]
            if is_expanded and not (is_read and is_child):
                self.missed[name].append(target)
                if is_child:
                    self._warn(name, target, "put an EmptyOperator between the two tasks")
            elif graph.version >= (3, 2) and self._has_started(target, name):
                self.missed[name].append(target)
            else:
                self.targets[name].append(target)
        self._check_order(name)

    def _add_mapped(self, name: str) -> None:
        graph = self._graph
        task = graph.tasks[name]
        is_read = task.inherits_from_skipmixin and (task.is_mapped or graph.version < (3, 2))
        for target in sorted(self._reach(name) & graph.children[name]):
            if is_read and target in self._loops:
                self.item_choosers[target].append(name)
            else:
                self._warn(name, target, "raise AirflowSkipException in the task to skip")

    def _has_started(self, target: str, name: str) -> bool:
        """Whether `target` surely starts no later than `name`, so that a skip comes too late."""
        graph = self._graph
        if graph.rules[target] not in ("one_success", "one_done") or target in self._loops:
            return graph.rules[target] == "always"
        succeeded = graph.reached_through(name, ["all_success"])
        is_prepared = graph.ancestors[target] & graph.setups <= succeeded
        return is_prepared and bool(graph.parents[target] & succeeded)

    def _warn(self, name: str, target: str, fix: str) -> None:
        problem = f"is never skipped by `{name}` in this Airflow release, because of the mapping"
        self._report.warn("airflow-never-skipped", self._graph.tasks[target], problem, fix)

    def _check_order(self, name: str) -> None:
        """Refuses a target that Airflow decides before the choice. Quorate would wait for it."""
        graph = self._graph
        may_fail = graph.ancestors[name] - graph.reached_through(name, STRICT_RULES)
        may_fail = {it for it in may_fail if not is_empty(graph.tasks[it]) or graph.parents[it]}
        targets = set(self.targets[name])
        for target in self.targets[name]:
            rule, parents = graph.rules[target], graph.parents[target]
            if rule in ("one_success", "one_done"):
                is_early = any(graph.ends_before(it, name) for it in parents)
            elif rule in STRICT_RULES:
                # The skip replaces `upstream_failed`, but the children have reacted to that.
                is_early = bool(parents & may_fail) and any(
                    graph.rules[it] not in (STRICT_RULES if it in targets else _INDIFFERENT_RULES)
                    for it in graph.children[target]
                )
            else:
                is_early = rule == "always" or (rule == "one_failed" and bool(parents & may_fail))
            if is_early:
                # If nothing runs between the failure and the choice, Airflow can give our result.
                is_race = rule in STRICT_RULES and not any(
                    graph.ancestors[it] & parents & may_fail for it in graph.parents[name]
                )
                problem = f"can be decided by its rule `{rule}` before `{name}` skips it"
                fix = f"make it depend only on `{name}` and later tasks, with the default rule"
                if is_race:
                    self._report.warn("airflow-skip-race", graph.tasks[target], problem, fix)
                else:
                    self._report.refuse(graph.tasks[target], problem, fix)
