"""Finds the subtraction of two times of a run, which ignores a clock change between them.

Both have the workflow's zone, and Python subtracts the wall times within one zone.
"""

from __future__ import annotations

import ast
import datetime
import inspect
import textwrap
import zoneinfo
from collections.abc import Iterator
from typing import Any

from .. import context
from . import Finding, refs
from .node import Node

ADVICE = "for the elapsed time, as in release 0.3.0, use `end.timestamp() - start.timestamp()`"


def check(zone: Any, nodes: list[Node]) -> Iterator[Finding]:
    if not _changes_clocks(zone):
        return
    for node in nodes:
        found = [f"`{it}` in task {node.id}" for it in _in_function(node)]
        for ref in refs.inside([it.value for it in node.arguments]):
            is_difference = ref._operation == "operator" and ref._operands[0] == "-"
            if is_difference and all(map(_is_run_time, ref._operands[1:])):
                found.append(f"an argument of task {node.id}")
        for text in found:
            message = f"{text} subtracts wall times, so it ignores a clock change in {zone}"
            yield Finding("wall-time-difference", message, ADVICE, node.line)


def _changes_clocks(name: Any) -> bool:
    try:
        zone = zoneinfo.ZoneInfo(name)
    except (KeyError, OSError, TypeError, ValueError):
        return False
    return len({datetime.datetime(2026, it, 1, tzinfo=zone).utcoffset() for it in range(1, 13)}) > 1


def _is_run_time(value: Any) -> bool:
    return refs.kind_of(value) == "datetime" and getattr(value, "_operation", "") == "expression"


def _in_function(node: Node) -> Iterator[str]:
    try:
        function = inspect.unwrap(node.inner)
        parts = list(ast.walk(ast.parse(textwrap.dedent(inspect.getsource(function)))))
    except (OSError, SyntaxError, TypeError):
        return
    times = {it.name for it in node.arguments if _is_run_time(it.value)}

    def resolve(part: ast.AST) -> Any:
        if isinstance(part, ast.Attribute):
            owner = resolve(part.value)
            return vars(owner).get(part.attr) if type(owner) is type(context) else None
        return getattr(function, "__globals__", {}).get(getattr(part, "id", ""))

    def is_time(part: ast.AST) -> bool:
        if isinstance(part, ast.Call):
            called = resolve(part.func)
            return called is context.data_interval or called is context.logical_time
        if isinstance(part, ast.Subscript):
            return is_time(part.value)
        return isinstance(part, ast.Name) and part.id in times

    for part in parts:
        if isinstance(part, ast.Assign) and is_time(part.value):
            times |= {it.id for it in ast.walk(part.targets[0]) if isinstance(it, ast.Name)}
    # Wall times are the right way to count days.
    in_days = [it.value for it in parts if isinstance(it, ast.Attribute) and it.attr == "days"]
    for part in [it for it in parts if isinstance(it, ast.BinOp) and it not in in_days]:
        if isinstance(part.op, ast.Sub) and is_time(part.left) and is_time(part.right):
            yield ast.unparse(part)
