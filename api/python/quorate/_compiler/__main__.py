"""Compiles the file `argv[1]`, and writes the result or the error as JSON to the file `argv[2]`."""

from __future__ import annotations

import json
import os
import signal
import sys
import traceback
from pathlib import Path
from typing import Any

from .. import _api, _runtime
from . import Mistake, document, emit, imports
from .graph import Graph
from .source import Source

SECONDS_MAX = 120


def compile_file(path: Path) -> dict[str, Any]:
    _runtime.extend_package()
    sys.path[:0] = map(str, imports.default_roots(path.parent))
    os.chdir(path.parent)
    source = Source(path)
    graph = _api.graph = Graph(source)
    graph.record()
    keys = document.build(graph, imports.Imports(path))
    text, lines = emit.write(f"Generated from {path.name}. Do not edit.", keys, graph.first_line)
    return {"yaml": text, "lines": lines, "needs_runtime": any(it.function for it in graph.nodes)}


def explain(error: BaseException, path: Path) -> dict[str, Any]:
    """Place an error on the innermost line of the workflow file that led to it."""
    frames = traceback.extract_tb(error.__traceback__)
    line = next((it.lineno for it in reversed(frames) if it.filename == str(path)), None)
    message, advice = f"{type(error).__name__}: {error}", None
    if isinstance(error, Mistake):
        message, advice, line = str(error), error.help, error.line or line
    elif isinstance(error, SyntaxError) and error.filename == str(path):
        message, line = f"{type(error).__name__}: {error.msg}", error.lineno
    elif isinstance(error, ModuleNotFoundError):
        advice = (
            f"import it inside the task function, install it for {sys.executable}, or set "
            "QUORATE_PYTHON to another interpreter"
        )
    root = imports.project_root(path.parent)
    own = [it for it in frames if imports.is_project_file(Path(it.filename), root)]
    if own and own[-1].filename != str(path):
        message += f" ({os.path.relpath(own[-1].filename, path.parent)}, line {own[-1].lineno})"
    message = " ".join(message.encode(errors="replace").decode().split("\n"))[:2000]
    return {"message": message, "help": advice, "line": line if line and line > 0 else None}


def time_out(*_: object) -> None:
    raise Mistake(f"the file did not load within {SECONDS_MAX} s", "move slow work into a @task")


def main() -> None:
    given, output = (Path(argument).absolute() for argument in sys.argv[1:])
    path = given.parent.resolve() / given.name
    sys.argv = [str(path)]
    signal.signal(signal.SIGALRM, time_out)
    signal.alarm(SECONDS_MAX)
    try:
        result = {"Ok": compile_file(path)}
    except BaseException as error:  # noqa: BLE001 - the file may raise anything
        result = {"Err": explain(error, path)}
    output.write_text(json.dumps(result))
    # Threads that the file has started must not keep the CLI waiting.
    os._exit(0)


if __name__ == "__main__":
    main()
