"""Finds what the tasks of a loaded DAG would lack on this worker, without running them."""

from __future__ import annotations

import ast
import json
import os
import re
import socket
import textwrap
from collections.abc import Iterator
from contextlib import suppress
from functools import cache
from importlib import import_module
from inspect import getsource
from typing import Any
from urllib.parse import urlsplit

from .contract import Json

CONNECT_SECONDS = 5
# Findings and scripts are outputs, which have a limit.
BYTES_MAX = 24 * 1024
# Operators with one of these run their callable in another Python.
_OTHER_PYTHON = ("requirements", "python", "image")

# A template that is nothing but a variable or a field of a connection.
_IN_TEMPLATE = re.compile(r"{{\s*(var\.value|var\.json|conn)\.(\w+)[\w.]*\s*}}")
_KINDS = {"var.value": "variable", "var.json": "variable", "conn": "connection"}

_Need = tuple[str, str]


def inspect(dag: Any) -> Json:
    with suppress(Exception):
        dag.resolve_template_files()
    needs: set[_Need] = set()
    scripts = set()
    for task in dag.tasks:
        given = task.partial_kwargs if task.is_mapped else task._BaseOperator__init_kwargs
        needs |= {("connection", it) for key, it in given.items() if _is_connection(key, it)}
        for text in (it for it in given.values() if isinstance(it, str) and "{%" not in it):
            needs |= {(_KINDS[it[0]], it[1]) for it in _IN_TEMPLATE.findall(text)}
        if isinstance(given.get("cwd"), str) and "{{" not in given["cwd"]:
            needs.add(("folder", given["cwd"]))
        function = getattr(task, "python_callable", None) or given.get("python_callable")
        if function and not any(hasattr(task, it) or it in given for it in _OTHER_PYTHON):
            with suppress(OSError, SyntaxError, TypeError):
                needs |= set(_of_code(ast.parse(textwrap.dedent(getsource(function))).body[0]))
        script = given.get("bash_command") if task.is_mapped else getattr(task, "bash_command", 0)
        if isinstance(script, str) and not given.get("env"):
            scripts.add(f"cd {given.get('cwd') or '/tmp'}\n{script}")
    needs -= {("variable", name) for kind, name in needs if kind == "set"}
    needs = {it for it in needs if it[0] != "set"}
    found = filter(None, (_CHECKS[kind](name) for kind, name in sorted(needs)))
    return {"stdout": "\n".join(_fitting(found)), "scripts": list(_fitting(sorted(scripts)))}


def _fitting(texts: Any) -> Iterator[str]:
    room = BYTES_MAX
    for text in texts:
        if (size := len(json.dumps(text)) + 2) <= room:
            room -= size
            yield text


def _is_connection(key: str | None, value: object) -> bool:
    return str(key).endswith("conn_id") and isinstance(value, str) and "{{" not in value


def _of_code(node: ast.AST) -> Iterator[_Need]:
    """Yield what a function names, except in code that expects to fail or may not run."""
    if isinstance(node, ast.Import):
        yield from (("module", it.name) for it in node.names)
    elif isinstance(node, ast.ImportFrom) and node.module and not node.level:
        yield "module", node.module
    elif isinstance(node, ast.Call):
        name, values = ast.unparse(node.func), [*node.args, *(it.value for it in node.keywords)]
        texts = [it.value for it in values if isinstance(it, ast.Constant)]
        is_plain = len(values) == len(texts) == 1 and isinstance(texts[0], str)
        if is_plain and name.endswith(("Variable.get", "Connection.get", ".get_connection")):
            yield "variable" if name.endswith("Variable.get") else "connection", str(texts[0])
        if name.endswith("Variable.set") and texts:
            yield "set", str(texts[0])
        for it in node.keywords:
            if isinstance(it.value, ast.Constant) and _is_connection(it.arg, it.value.value):
                yield "connection", str(it.value.value)
    if not isinstance(node, (ast.Try, ast.If)):
        for child in ast.iter_child_nodes(node):
            if isinstance(child, ast.Expr) and ast.unparse(child).startswith("sys.path."):
                return
            yield from _of_code(child)


def _module(name: str) -> str | None:
    try:
        import_module(name)
    except Exception as error:  # noqa: BLE001
        return f"cannot import {name}: {error}"
    return None


def _variable(key: str) -> str | None:
    is_set = import_module("airflow.sdk").Variable.get(key, default=None) is not None
    return None if is_set else f"variable {key} is not set"


def _connection(name: str) -> str | None:
    try:
        found = import_module("airflow.sdk").Connection.get(name)
    except Exception:  # noqa: BLE001
        return f"connection {name} does not exist"
    with suppress(ValueError):
        url = urlsplit(found.host if "://" in (found.host or "") else f"//{found.host or ''}")
        port = found.port or url.port
        if url.hostname and port and (cause := _unreachable(url.hostname, port)):
            return f"connection {name} is unreachable: {cause}"
    return None


@cache
def _unreachable(host: str, port: int) -> str | None:
    try:
        socket.create_connection((host, port), CONNECT_SECONDS).close()
    except OSError as error:
        return str(error)
    return None


def _folder(path: str) -> str | None:
    return None if os.path.isdir(path) else f"the folder {path} is missing"


_CHECKS = {"folder": _folder, "module": _module, "variable": _variable, "connection": _connection}
