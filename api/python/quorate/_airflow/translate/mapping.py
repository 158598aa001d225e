"""A mapped task, and each task of a mapped group, becomes a loop over its map indexes.

Only lengths pass through the workflow. Airflow's runner looks up the values of each index.
"""

from __future__ import annotations

import math
from dataclasses import dataclass, field
from typing import Any

from ..host.contract import Formula
from . import text
from .execution import limit
from .graph import Graph, inherits, is_empty
from .report import Keys, Report

ITEMS_MAX = 10_000


@dataclass
class Loop:
    # The id of the mapped group, if that is what expands.
    group: str | None
    # A number, or an expression over the results of `sources`.
    length: int | str = 0
    formula: Formula = 0
    sources: set[str] = field(default_factory=set)

    @property
    def expands_early(self) -> bool:
        """Whether Airflow creates the instances when the run starts."""
        return isinstance(self.length, int) and self.length > 0


Loops = dict[str, Loop]


def find_loops(graph: Graph, report: Report) -> Loops:
    loops: Loops = {}
    for name, task in graph.tasks.items():
        groups = list(task.iter_mapped_task_groups())
        if len(groups) + bool(task.is_mapped) > 1:
            fix = "map once, over a list of all combinations"
            report.refuse(task, "is in nested mapped groups, which are not supported", fix)
        if groups or task.is_mapped:
            loop = loops[name] = Loop(groups[0].group_id if groups else None)
            given = groups[0]._expand_input if groups else task._get_specified_expand_input()
            _Measure(task, loop, loops, report).measure(given.value)
    for name, task in graph.tasks.items():
        prefix, _, last = name.rpartition(".")
        if prefix in loops and last.isdigit():
            report.refuse(task, f"has the id of an item of `{prefix}`", "rename the task")
    return loops


def for_each(task: Any, loop: Loop, report: Report) -> Keys:
    keys: Keys = {"items": text.template(f"range({loop.length}) | list"), "on_empty": "skip"}
    if task.max_active_tis_per_dagrun is not None:
        keys["max_parallel"] = limit(task, "max_active_tis_per_dagrun", report)
    return keys


@dataclass
class _Measure:
    """Finds the length and the sources of one loop."""

    task: Any
    loop: Loop
    loops: Loops
    report: Report

    def measure(self, given: Any) -> None:
        """`given` is the dict of `expand`, or the argument of `expand_kwargs`."""
        inputs = [given[it] for it in sorted(given)] if isinstance(given, dict) else [given]
        factors = [self._length(it) for it in inputs]
        known = math.prod(it for it in factors if isinstance(it, int)) if factors else 0
        if known > ITEMS_MAX:
            fix = f"map over at most {ITEMS_MAX} batches"
            self.report.refuse(self.task, f"is mapped over {known} items", fix)
        if all(isinstance(it, int) for it in factors):
            self.loop.length = self.loop.formula = known
            return
        self.loop.formula = ["product", *factors]
        self.loop.length = _expression(self.loop.formula)
        # A source that was skipped before it expanded skips the task, whatever the others hold.
        for name in sorted(self.loop.sources) if len(self.loop.sources) > 1 else ():
            if name in self.loops and not self.loops[name].expands_early:
                counts = f"{text.task_ref(name)}.item_counts"
                total = f"{counts}.succeeded + {counts}.failed + {counts}.skipped"
                self.loop.length += f" * (1 if {total} > 0 else 0)"

    def _length(self, value: Any) -> Formula:
        kind = type(value)
        if inherits(kind, "PlainXComArg"):
            return self._length_of_result(value.operator)
        if inherits(kind, "MapXComArg"):
            return self._length(value.arg)
        if inherits(kind, "ConcatXComArg"):
            return ["sum", *map(self._length, value.args)]
        if inherits(kind, "ZipXComArg"):
            choice = "min" if inherits(type(value.fillvalue), "ArgNotSet") else "max"
            return [choice, *map(self._length, value.args)]
        if hasattr(kind, "__len__"):
            return len(value)
        fix = "map over a list, a dict or the result of a task"
        self.report.refuse(self.task, f"is mapped over a `{kind.__name__}`", fix)
        return 0

    def _length_of_result(self, source: Any) -> Formula:
        name = source.task_id
        self.loop.sources.add(name)
        if source.is_mapped:
            return ["items", name]
        if name in self.loops or is_empty(source):
            problem = f"is mapped over `{name}`, for which Airflow records no length"
            fix = "map over a task outside any mapped group that returns the list"
            self.report.refuse(self.task, problem, fix)
        return ["length", name]


def _expression(formula: Formula) -> str:
    if isinstance(formula, int):
        return str(formula)
    operation, *operands = formula
    if operation == "length":
        return f"{text.task_ref(operands[0])}.outputs.length"
    if operation == "items":
        # An item that returns None has no outputs, and Airflow leaves it out.
        return f"{text.task_ref(operands[0])}.item_counts.with_outputs"
    parts = map(_expression, operands)
    if operation == "product":
        return " * ".join(parts)
    if operation == "sum":
        return "(" + " + ".join(parts) + ")"
    return "([" + ", ".join(parts) + f"] | {operation})"
