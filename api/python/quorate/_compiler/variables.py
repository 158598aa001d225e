"""Finds the variables that a workflow function changes and that its tasks read.

A worker executes only the top level of the file, so it never sees such a change.
"""

from __future__ import annotations

import ast
import os
import sys
import types
from collections.abc import Iterator
from typing import TYPE_CHECKING, Any

from .. import _api
from .._scopes import names_in
from . import Finding

if TYPE_CHECKING:
    from .node import Node
    from .source import Source

# A variable is compared this deep, and by at most this many items of each container.
DEPTH_MAX = 4
ITEMS_MAX = 1000

ENVIRONMENT = "os.environ"

# The contents of variables, by the id of their namespace or cell, and by name.
Contents = dict[tuple[int, str], Any]


def content(value: Any, depth: int = 0) -> Any:
    """Return something that is equal only as long as the value is unchanged."""
    cls = type(value)
    if cls in (str, bytes, int, float, bool, type(None)):
        return cls, repr(value) if cls is float else value
    parts: Any = None
    if issubclass(cls, (list, tuple, set, frozenset)):
        parts = value
    elif issubclass(cls, dict):
        parts = (part for pair in value.items() for part in pair)
    elif _is_record(value):
        parts = (it for name, it in vars(value).items() if not name.startswith("__"))
    if parts is None or depth == DEPTH_MAX:
        return id(value)
    return id(value), [content(part, depth + 1) for part, _ in zip(parts, range(ITEMS_MAX))]


def _is_record(value: Any) -> bool:
    """Whether this is a class of the project or one of its instances, or a namespace."""
    cls = value if issubclass(type(value), type) else type(value)
    is_own = cls is types.SimpleNamespace or _is_own(sys.modules.get(cls.__module__))
    return is_own and hasattr(value, "__dict__")


def _is_own(module: Any) -> bool:
    file = getattr(module, "__dict__", {}).get("__file__")
    return bool(_api.graph and isinstance(file, str) and _api.graph.source.owns(file))


def _slots(function: Any) -> Iterator[tuple[tuple[int, str], Any]]:
    """Yield the variables that a function names, also as attributes of the project's modules."""
    if not isinstance(function, types.FunctionType):
        return
    names, spaces = names_in(function.__code__), [function.__globals__]
    for space in spaces:
        for name in sorted(names & space.keys()):
            value = space[name]
            if type(value) is not types.ModuleType:
                yield (id(space), name), value
            elif _is_own(value) and all(vars(value) is not it for it in spaces):
                spaces.append(vars(value))
    for name, cell in zip(function.__code__.co_freevars, function.__closure__ or ()):
        try:
            yield (id(cell), name), cell.cell_contents
        except ValueError:
            continue


def reachable(functions: list[Any]) -> Contents:
    """Return the variables that these functions may read, also through the project's other code."""
    found: Contents = {}
    pending, seen = list(functions), set()
    while pending:
        value = pending.pop()
        if id(value) in seen:
            continue
        seen.add(id(value))
        if type(value) is _api.Task:
            pending.append(value.__wrapped__)
        elif type(value) is types.FunctionType and _is_own(sys.modules.get(value.__module__)):
            for slot, part in _slots(value):
                found[slot] = content(part)
                pending.append(part)
        elif type(value) in (classmethod, staticmethod, types.MethodType):
            pending.append(value.__func__)
        elif _is_record(value):
            pending += [*vars(value).values(), type(value)]
    return found


def of_function(made: _api.Decorated) -> Contents:
    return {slot: content(value) for slot, value in _slots(made.inner)}


def of_tasks() -> Contents:
    """Return what all tasks see on a worker."""
    tasks = [it for it in _api.created if type(it) is _api.Task]
    return reachable(tasks) | {(0, ENVIRONMENT): _environment()}


def _environment() -> Any:
    # Reading the variables themselves would count as their use.
    return dict(getattr(os.environ, "_data", {}))


def check(
    before: Contents, nodes: list[Node], restored: set[Any], source: Source
) -> Iterator[Finding]:
    """`restored` has the variables of loops, which a worker restores for tasks made in them."""
    for is_made_in_loop in (False, True):
        tasks = [it.inner for it in nodes if it.inner and ("#" in it.function) == is_made_in_loop]
        now = reachable(tasks) | ({(0, ENVIRONMENT): _environment()} if tasks else {})
        for (owner, name), value in now.items():
            is_restored = is_made_in_loop and (name in restored or owner in restored)
            if before.get((owner, name)) != value and not is_restored:
                message = f"tasks will not see the value that `{name}` has in this workflow"
                advice = (
                    "a worker runs only the top level of the file; pass the value as an argument"
                )
                yield Finding(
                    "changed-global", message, advice, _line_of(name, source) or nodes[0].line
                )


def _line_of(name: str, source: Source) -> int | None:
    """Find an assignment to a variable, or to a part of it, in a function of the workflow file."""
    functions = [it for it in ast.walk(source.tree) if isinstance(it, ast.FunctionDef)]
    for node in (node for function in functions for node in ast.walk(function)):
        is_stored = isinstance(getattr(node, "ctx", None), ast.Store)
        parts = ast.walk(node) if is_stored else ()
        if any(name.split(".")[-1] == getattr(it, "id", getattr(it, "attr", "")) for it in parts):
            return int(getattr(node, "lineno", 0))
    return None


def check_shared(made: _api.Workflow, source: Source, line: int) -> Iterator[Finding]:
    """Find an object that a loop has changed since it made this workflow."""
    now = of_function(made)
    for slot, then in source.contents[made].items():
        value = now.get(slot)
        is_container = type(then) is type(value) is tuple and type(then[0]) is int
        if is_container and value and then[0] == value[0] and then != value:
            message = f"`{slot[1]}` was changed after this workflow was defined"
            yield Finding("shared-object", message, "give each workflow an object of its own", line)
