"""Finds the statements whose order or error handling a run would not follow.

It looks at the stack at each call of a task, so it sees through decorators and other modules. The
finished graph then shows whether a task waits for the block that it closes.
"""

from __future__ import annotations

import ast
import functools
import inspect
import os
import sys
import traceback
from collections.abc import Iterator
from dataclasses import dataclass, field
from pathlib import Path
from types import FrameType
from typing import Any

from . import Finding, Mistake
from .emit import Keys
from .node import Node
from .source import Source

CLEAN_UP = 'use TASK.options(needs=FIRST, trigger_rule="all_done"), or TASK.options(hook="finally")'
HANDLE = (
    'catch the error inside the task, or use TASK.options(needs=FIRST, when="failure()"), or @flow'
)
MOVE = "call the task after the block, move the block into the task, or use @flow"

# The keys by which an author says when a task runs.
ORDERING_KEYS = {"needs", "hook"}


@dataclass
class Block:
    """One execution of a `with` or a `try` statement."""

    # The statement's file and line, unless it is in the workflow file.
    place: str
    is_with: bool
    tasks: list[Node] = field(default_factory=list)
    # The tasks of `finally`, or of the context manager's exit.
    closing: list[Node] = field(default_factory=list)
    # Whether plain Python would call those after an error too.
    always_closes: bool = False
    # The error, unless a task closes the block.
    refusal: Finding | None = None


class Blocks:
    """The blocks in which a workflow function has called tasks."""

    def __init__(self, source: Source) -> None:
        self.source = source
        self.all: list[Block] = []
        self.latest: dict[tuple[FrameType, ast.AST], Block] = {}

    def record(self, node: Node) -> Iterator[Finding]:
        """Add a task to the blocks around the call that is adding it."""
        stack = [frame for frame, _ in traceback.walk_stack(sys._getframe())]
        is_cleanup = False
        for callee, frame in zip(stack, stack[1:]):
            code, line = frame.f_code, frame.f_lineno
            around = [
                it
                for it in (
                    _statements(code.co_filename) if self.source.owns(code.co_filename) else []
                )
                if code.co_firstlineno <= it.lineno <= line <= it.end_lineno
            ]
            is_exit = callee.f_code.co_name == "__exit__"
            exited = [it for it in around if is_exit and isinstance(it, ast.With)][-1:]
            is_cleanup |= is_exit and self.source.owns(callee.f_code.co_filename)
            for statement in around:
                block = self.latest.get((frame, statement))
                is_final = _holds(getattr(statement, "finalbody", []), line)
                is_cleanup |= is_final
                if is_final or statement in exited:
                    if block:
                        block.closing.append(node)
                        block.always_closes |= is_cleanup
                elif _holds(statement.body, line):
                    if not block or block.closing:
                        block = self.latest[frame, statement] = self.open(statement, frame)
                        yield from self.check_guard(statement, frame, node, block)
                    block.tasks.append(node)

    def open(self, statement: Any, frame: FrameType) -> Block:
        file = os.path.relpath(frame.f_code.co_filename, self.source.path.parent)
        place = "" if file == self.source.path.name else f" ({file}, line {statement.lineno})"
        self.all.append(Block(place, isinstance(statement, ast.With)))
        return self.all[-1]

    def check_guard(
        self, statement: Any, frame: FrameType, node: Node, block: Block
    ) -> Iterator[Finding]:
        """Refuse a block around a task, unless it is the project's way to build the graph."""
        line = node.line if block.place else statement.lineno
        ends = f"block{block.place} ends when the workflow is stored, before its tasks run"
        if not block.is_with and statement.handlers:
            message = f"`except`{block.place} cannot catch the error of task {node.id}"
            yield Finding("try-block-at-definition", message, HANDLE, line)
        elif not block.is_with:
            block.refusal = Finding("try-block-at-definition", f"this `try` {ends}", MOVE, line)
        elif not all(self.is_own_manager(it.context_expr, frame) for it in statement.items):
            block.refusal = Finding("with-block-at-definition", f"this `with` {ends}", MOVE, line)

    def is_own_manager(self, manager: ast.expr, frame: FrameType) -> bool:
        value = _value(getattr(manager, "func", manager), frame)
        module = sys.modules.get(getattr(value, "__module__", ""))
        return self.source.owns(getattr(module, "__file__", None) or "<built-in>")

    def check(self, top: Keys) -> Iterator[Finding]:
        """Find a task that closes a block, but may start before the block's tasks have ended."""
        needs = _needs(top)
        for block in self.all:
            if block.refusal and not block.closing:
                yield block.refusal
            inside = {it.id for it in block.tasks} & needs.keys()
            awaited = {it.id: _ancestors(it.id, needs) for it in block.closing}
            # These tasks only prepare a value for one that waits.
            helpers = {name for names in awaited.values() if names & inside for name in names}
            for node in block.closing:
                if inside and not ORDERING_KEYS & node.keys.keys() and node.id not in helpers:
                    yield from _check_closing(node, block, inside, awaited[node.id])


def _check_closing(
    node: Node, block: Block, inside: set[str], awaited: set[str]
) -> Iterator[Finding]:
    missed = inside - awaited
    if missed and not block.is_with:
        message = f"task {node.id} in `finally`{block.place} would not wait for `try`"
        raise Mistake(message, CLEAN_UP, node.line)
    if missed == inside:
        message = f"task {node.id} would not wait for the end of its `with` block"
        raise Mistake(message, CLEAN_UP, node.line)
    # A task that collects the block's results has nothing to do after a failure.
    is_collector = block.is_with and bool(node.needs.keys() & inside)
    has_rule = bool({"trigger_rule", "when"} & node.keys.keys())
    if missed:
        message = f"task {node.id} does not wait for {min(missed)} in its `with` block"
        yield Finding("incomplete-cleanup", message, CLEAN_UP, node.line)
    elif block.always_closes and not is_collector and not has_rule:
        message = f"task {node.id} does not run if a task in its block fails"
        yield Finding("incomplete-cleanup", message, CLEAN_UP, node.line)


def _needs(top: Keys) -> dict[str, list[str]]:
    """Return the direct dependencies of each task."""
    needs: dict[str, list[str]] = {}
    previous: list[str] = []
    for task in top.get("tasks", []):
        needs[task["id"]] = list(task.get("needs", previous))
        previous = [task["id"]] if top.get("order") == "sequential" else []
    for task in top.get("tasks", []):
        for arm in task["switch"] if isinstance(task.get("switch"), list) else []:
            for target in [*arm.get("then", []), *arm.get("else", [])]:
                needs.get(target, []).append(task["id"])
    return needs


def _ancestors(task: str, needs: dict[str, list[str]]) -> set[str]:
    found: set[str] = set()
    pending = [task]
    while pending:
        new = set(needs.get(pending.pop(), [])) - found
        found |= new
        pending += new
    return found


@functools.cache
def _statements(file: str) -> list[Any]:
    """List the `with` and `try` statements of a file, outer ones first."""
    try:
        tree = ast.parse(Path(file).read_bytes())
    except (OSError, SyntaxError, ValueError):
        return []
    return [it for it in ast.walk(tree) if isinstance(it, ast.With) or hasattr(it, "finalbody")]


def _holds(body: list[Any], line: int) -> bool:
    return bool(body) and body[0].lineno <= line <= body[-1].end_lineno


def _value(node: ast.AST, frame: FrameType) -> Any:
    if isinstance(node, ast.Attribute):
        return inspect.getattr_static(_value(node.value, frame), node.attr, None)
    name = getattr(node, "id", "")
    return frame.f_locals.get(name, frame.f_globals.get(name))
