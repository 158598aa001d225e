"""Finds task code that uses Airflow's metadata database or asks a person.

The search reads the bytecode of a task's functions and of the user's helpers that they name. A use
that it misses fails at run time, because tasks have neither a database nor a route for input.
"""

from __future__ import annotations

import dis
import functools
from collections.abc import Iterator
from types import CodeType, FunctionType, ModuleType
from typing import Any

from .graph import operator_class

# The last parts of dotted names in the `airflow` package.
HUMAN_INPUT = (".hitl.request_input",)
DATABASE = (
    ".create_session",
    ".provide_session",
    ".settings.Session",
    ".settings.engine",
    ".DagRun.find",
    ".DagModel.get_dagmodel",
    ".DagModel.get_current",
)
_SESSION_FILE = "airflow/utils/session.py"


def find_use(task: Any, entry_points: tuple[str, ...]) -> str | None:
    """Returns the first entry point that the task's code names, and the function that has it."""
    pending = [getattr(task, "python_callable", None)]
    pending.append(getattr(task, "partial_kwargs", {}).get("python_callable"))
    for base in operator_class(task).__mro__:
        if not base.__module__.startswith("airflow."):
            pending += [vars(base).get("execute"), vars(base).get("poke")]
    seen = set()
    while pending:
        function = pending.pop()
        if not isinstance(function, FunctionType) or function in seen:
            continue
        seen.add(function)
        used, helpers = _inspect(function, entry_points)
        if used:
            return f"`{used}` in `{function.__name__}`"
        pending += helpers
    return None


@functools.cache
def _inspect(function: FunctionType, entry_points: tuple[str, ...]) -> tuple[str | None, list[Any]]:
    file = function.__code__.co_filename
    if file.endswith(_SESSION_FILE) and ".provide_session" in entry_points:
        return "provide_session", []
    helpers = [getattr(function, "__wrapped__", None)]
    if "/lib/python" in file:
        return None, helpers
    for name, value in _names(function.__code__, function.__globals__):
        for entry in entry_points:
            if name.startswith("airflow.") and name.endswith(entry):
                return entry[1:], []
        helpers.append(value)
    return None, helpers


def _names(code: CodeType, scope: dict[str, Any]) -> Iterator[tuple[str, object]]:
    """Yields the dotted names that the code reads, with their values where those are known."""
    imported: dict[str, str] = {}
    module = name = ""
    value = None
    for step in dis.get_instructions(code):
        if step.opname == "IMPORT_NAME":
            module = step.argval
        elif step.opname == "IMPORT_FROM":
            name = imported[step.argval] = f"{module}.{step.argval}"
        elif step.opname.startswith("LOAD_FAST"):
            name, value = imported.get(step.argval, ""), None
        elif step.opname == "LOAD_GLOBAL":
            value = scope.get(step.argval)
            name = _dotted_name(value)
        elif step.opname in ("LOAD_ATTR", "LOAD_METHOD"):
            name = f"{name}.{step.argval}"
            value = vars(value).get(step.argval) if isinstance(value, ModuleType) else None
        else:
            name, value = "", None
        if name:
            yield name, value
    for constant in code.co_consts:
        if isinstance(constant, CodeType):
            yield from _names(constant, scope)


def _dotted_name(value: object) -> str:
    if isinstance(value, ModuleType):
        return value.__name__
    if isinstance(value, (FunctionType, type)):
        return f"{value.__module__}.{value.__name__}"
    return ""
