"""Finds the statements whose order or error handling a run would not follow.

It looks at the stack at each call of a task, so it sees through decorators and other modules.
"""

from __future__ import annotations

import ast
import functools
import os
import sys
import traceback
from collections.abc import Iterator
from pathlib import Path
from types import FrameType
from typing import Any

from .. import _api
from . import Finding, Mistake
from .emit import Keys
from .node import Node
from .source import Source

CLEAN_UP = 'use TASK.options(needs=FIRST, trigger_rule="all_done"), or TASK.options(hook="finally")'
HANDLE = 'catch the error inside the task, or use TASK.options(needs=FIRST, when="failure()")'

# The keys by which an author says when a task runs.
ORDERING_KEYS = {"needs", "hook"}


@functools.cache
def _blocks(file: str) -> list[Any]:
    try:
        tree = ast.parse(Path(file).read_bytes())
    except (OSError, SyntaxError, ValueError):
        return []
    return [it for it in ast.walk(tree) if isinstance(it, ast.With) or hasattr(it, "finalbody")]


def _holds(body: list[Any], line: int) -> bool:
    return bool(body) and body[0].lineno <= line <= body[-1].end_lineno


def _calls_task(statements: list[Any], frame: FrameType) -> bool:
    def value(node: ast.AST) -> Any:
        if isinstance(node, ast.Attribute):
            return getattr(value(node.value), "__dict__", {}).get(node.attr)
        name = getattr(node, "id", "")
        return frame.f_locals.get(name, frame.f_globals.get(name))

    found = (value(node) for statement in statements for node in ast.walk(statement))
    return any(type(it) is _api.Task or it is _api.step for it in found)


def _hides_any_error(handler: ast.ExceptHandler) -> bool:
    is_broad = getattr(handler.type, "id", None) in ("Exception", "BaseException")
    return (is_broad or handler.type is None) and not isinstance(handler.body[-1], ast.Raise)


def check_call(node: Node, is_first: bool, source: Source) -> Iterator[Finding]:
    """Check the blocks around the call that is adding a task."""
    is_placed = is_first or bool(ORDERING_KEYS & node.keys.keys())
    for frame, line in traceback.walk_stack(sys._getframe()):
        code = frame.f_code
        if code.co_name == "__exit__" and not is_placed:
            raise Mistake(
                f"task {node.id} would not wait for the end of its `with` block", CLEAN_UP
            )
        # The top level has ended before any task is added.
        if not source.owns(code.co_filename):
            continue
        for block in _blocks(code.co_filename):
            if block.lineno < code.co_firstlineno or not block.lineno <= line <= block.end_lineno:
                continue
            place = "" if code.co_filename == str(source.path) else _place(code, block, source)
            yield from _check_block(block, frame, node, is_placed, place)


def _place(code: Any, block: Any, source: Source) -> str:
    return f" ({os.path.relpath(code.co_filename, source.path.parent)}, line {block.lineno})"


def _check_block(
    block: Any, frame: FrameType, node: Node, is_placed: bool, place: str
) -> Iterator[Finding]:
    line = node.line if place else block.lineno
    if isinstance(block, ast.With):
        openers = [getattr(item.context_expr, "func", None) for item in block.items]
        names = {getattr(it, "id", None) or getattr(it, "attr", None) for it in openers}
        if _holds(block.body, frame.f_lineno) and names != {"open"}:
            message = (
                f"this `with` block{place} ends when the workflow is stored, before its tasks run"
            )
            yield Finding("note", message, "if a task needs the block, move it into the task", line)
    elif _holds(block.finalbody, frame.f_lineno) and not is_placed:
        raise Mistake(f"task {node.id} in `finally`{place} would not wait for `try`", CLEAN_UP)
    elif _holds(block.body, frame.f_lineno):
        if any(_hides_any_error(it) or _calls_task(it.body, frame) for it in block.handlers):
            raise Mistake(f"`except`{place} cannot catch the error of task {node.id}", HANDLE, line)
        if block.handlers or not _calls_task(block.finalbody, frame):
            message = (
                f"this `try` block{place} ends when the workflow is stored, before its tasks run"
            )
            yield Finding("warning", message, "move the block into the task", line)


def check_order(top: Keys, nodes: list[Node]) -> Iterator[Finding]:
    """Note the first task that is called only for its effect, and that the next does not wait for."""
    tasks = {task["id"]: task for task in top.get("tasks", [])}
    if "order" in top or any("switch" in task for task in tasks.values()):
        return
    needed = {name for task in tasks.values() for name in task.get("needs", [])}
    ordered = [node for node in nodes if node.id in tasks]
    for first, second in zip(ordered, ordered[1:]):
        is_bare = first.id not in needed and not first.needs_output
        if (
            is_bare
            and "needs" not in second.keys
            and not ("when" in first.keys and "when" in second.keys)
        ):
            message = f"task {second.id} does not wait for {first.id}, so they may run together"
            advice = 'use `needs`, or set @workflow(order="sequential"); order="dag" keeps this'
            yield Finding("note", message, advice, second.line)
            return
