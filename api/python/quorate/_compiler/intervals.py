"""Finds how the code of a task uses the times of its run.

Two such times have the workflow's zone, and Python subtracts the wall times within one zone. That
ignores a clock change between them.
"""

from __future__ import annotations

import ast
import contextlib
import datetime
import inspect
import textwrap
import zoneinfo
from collections.abc import Iterator
from typing import Any

from .. import context
from . import Finding, refs
from .node import Node
from .templates import template

ADVICE = (
    "for the elapsed time, use `end.timestamp() - start.timestamp()`; "
    "for the difference on the clock, call `.replace(tzinfo=None)` on both"
)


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


def variables(node: Node) -> dict[str, str]:
    """Let a task start without an interval, and tell the cluster if it is sure to ask for one."""
    start = context._TIMES["RUN_INTERVAL_START"]
    env = {"RUN_INTERVAL_START": template(f'{start} | default("")')}
    if _always_reads_interval(node):
        env["RUN_NEEDS_INTERVAL"] = template(start)
    return env


def _always_reads_interval(node: Node) -> bool:
    function, tree = _parse(node)
    for statement in getattr(tree, "body", []):
        if not isinstance(statement, (ast.Assign, ast.AnnAssign, ast.Expr, ast.Return)):
            if any(isinstance(it, (ast.Return, ast.Raise)) for it in ast.walk(statement)):
                return False
            continue
        parts = list(ast.walk(statement))
        is_plain = not any(isinstance(it, (ast.IfExp, ast.BoolOp, ast.Lambda)) for it in parts)
        called = [_resolve(function, it.func) for it in parts if isinstance(it, ast.Call)]
        if is_plain and any(it is context.data_interval for it in called):
            return True
    return False


def _parse(node: Node) -> tuple[Any, ast.AST | None]:
    try:
        function = inspect.unwrap(node.inner)
        return function, ast.parse(textwrap.dedent(inspect.getsource(function))).body[0]
    except (OSError, SyntaxError, TypeError):
        return None, None


def syntax(node: Node) -> list[ast.AST]:
    """List the parts of a task's function."""
    tree = _parse(node)[1]
    return list(ast.walk(tree)) if tree else []


def calls_of(function: Any, callee: Any) -> Iterator[ast.Call]:
    """Yield the calls of one of this package's functions."""
    if callee.__name__ not in _names(getattr(function, "__code__", None)):
        return
    with contextlib.suppress(OSError, SyntaxError, TypeError):
        for part in ast.walk(ast.parse(textwrap.dedent(inspect.getsource(function)))):
            if isinstance(part, ast.Call) and _resolve(function, part.func) is callee:
                yield part


def _names(code: Any) -> set[str]:
    inner = [it for it in getattr(code, "co_consts", ()) if inspect.iscode(it)]
    return set(getattr(code, "co_names", ())).union(*map(_names, inner))


def _resolve(function: Any, part: ast.AST) -> Any:
    if isinstance(part, ast.Attribute):
        owner = _resolve(function, part.value)
        return vars(owner).get(part.attr) if type(owner) is type(context) else None
    return getattr(function, "__globals__", {}).get(getattr(part, "id", ""))


def _changes_clocks(name: Any) -> bool:
    try:
        zone = zoneinfo.ZoneInfo(name)
    except (KeyError, OSError, TypeError, ValueError):
        return False
    return len({datetime.datetime(2026, it, 1, tzinfo=zone).utcoffset() for it in range(1, 13)}) > 1


def _is_run_time(value: Any) -> bool:
    return refs.kind_of(value) == "datetime" and getattr(value, "_operation", "") == "expression"


def _in_function(node: Node) -> Iterator[str]:
    function, tree = _parse(node)
    parts = list(ast.walk(tree)) if tree else []
    times = {it.name for it in node.arguments if _is_run_time(it.value)}

    def is_time(part: ast.AST) -> bool:
        if isinstance(part, ast.Call):
            called = _resolve(function, part.func)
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
