"""Compiles the file `argv[1]`, and writes the result or the error as JSON to the file `argv[2]`."""

from __future__ import annotations

import functools
import inspect
import json
import os
import signal
import sys
import traceback
import warnings
from pathlib import Path
from typing import Any

from .. import _api, _runtime, _scopes
from . import (
    Finding,
    Mistake,
    document,
    emit,
    flows,
    imports,
    intervals,
    stability,
    used_files,
    variables,
)
from .graph import Graph, made_tasks, top_level
from .source import Source

SECONDS_MAX = 120


def compile_file(path: Path, trial: stability.Trial) -> list[dict[str, Any]]:
    _runtime.extend_package()
    roots = imports.default_roots(path.parent)
    sys.path[:0] = map(str, roots)
    finder = _runtime.Finder(imports.versions(roots))
    finder.is_waiting = False
    sys.meta_path.insert(0, finder)
    os.chdir(path.parent)
    source = Source(path, trial.fix)
    _api.graph = Graph(source)
    source.run()
    graphs = record_all(source)
    shipped, compiled = imports.Imports(path), {}
    called = {function for graph in graphs for function in graph.called}
    for graph in graphs:
        _api.graph = graph
        keys = document.build(graph, shipped)
        comment = f"Generated from {path.name}. Do not edit."
        text, lines = emit.write(comment, keys, graph.first_line)
        findings = [*graph.findings, *graph.blocks.check(keys)]
        findings += intervals.check(keys.get("timezone"), graph.nodes)
        is_flow = isinstance(graph.workflow, _api.Flow)
        needs_runtime = any(it.function for it in graph.nodes)
        unshipped = dict(shipped.check(source.read, keys["files"]) if needs_runtime else ())
        findings += unshipped.values()
        used = used_files.find(path, shipped, source.read, graph.first_line)
        if (name := str(keys["name"])) in compiled:
            advice = 'give each its own name, as in @workflow(name=f"sync-{table}")'
            raise Mistake(f"the file has two workflows named {name}", advice, graph.first_line)
        compiled[name] = {
            "name": name,
            "yaml": text,
            "lines": lines,
            "needs_runtime": needs_runtime,
            "unlisted": graph.unlisted,
            "modules": shipped.modules,
            "project": next(iter(shipped.project() & set(graph.unlisted) - shipped.files), None),
            "is_called": inspect.unwrap(graph.workflow) in called,
            "calls": flows.called_names(graph.workflow, source.root) if is_flow else [],
            "used_files": [it for it in used if needs_runtime and it[0] not in unshipped],
            "findings": list(dict.fromkeys(findings)),
        }
    return list(compiled.values())


def record_all(source: Source) -> list[Graph]:
    workflows, graphs = source.workflows(), []
    # These describe the end of the top level, which is what a worker has.
    made_tasks(source)
    top_level(source.module.__name__)
    seen, slots = variables.of_tasks(), _scopes.varying(workflows)
    callees = {it: flows.callees(it, source.root) for it in workflows if type(it) is _api.Flow}
    for workflow in workflows:
        graph = _api.graph = Graph(source)
        _scopes.restore(workflow, slots)
        if isinstance(workflow, _api.Flow):
            graph.called = callees[workflow]
            is_called = any(inspect.unwrap(workflow) in it for it in callees.values())
            # A flow that takes a table or a client is only a function of other flows.
            if not is_called or flows.takes_parameters(workflow):
                flows.record(graph, workflow)
                graphs.append(graph)
            continue
        line = source.origins[workflow][0]
        shared = list(variables.check_shared(workflow, source, line)) if workflows[1:] else []
        graph.record(workflow)
        graph.findings += [*shared, *variables.check(seen, graph.nodes, slots, source)]
        graphs.append(graph)
    return graphs


def attempt(path: Path, trial: stability.Trial) -> dict[str, Any]:
    signal.signal(signal.SIGALRM, time_out)
    signal.alarm(SECONDS_MAX)
    try:
        return {"Ok": compile_file(path, trial)}
    except BaseException as error:  # noqa: BLE001 - the file may raise anything
        return {"Err": explain(error, path)}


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
    # Ctrl-C ends the CLI too, so a traceback would only follow the shell's prompt.
    if signal.getsignal(signal.SIGINT) is signal.default_int_handler:
        signal.signal(signal.SIGINT, signal.SIG_DFL)
    # `ast.parse` would repeat the warnings of an import, without the name of their file.
    warnings.filterwarnings("ignore", module="<unknown>")
    given, output = (Path(argument).absolute() for argument in sys.argv[1:])
    path = given.parent.resolve() / given.name
    sys.argv = [str(path)]
    work = functools.partial(attempt, path)
    first = stability.Trial(imports.project_root(path.parent), is_quiet=False).run(work)
    result = first.result
    try:
        found: list[Finding] = list(stability.check(first, work)) if "Ok" in result else []
    except Mistake as mistake:
        result, found = {"Err": explain(mistake, path)}, []
    # The findings about the whole file are shown once.
    for compiled in result.get("Ok", []):
        compiled["findings"] = [it._asdict() for it in [*compiled["findings"], *found]]
        found = []
    output.write_text(json.dumps(result))


if __name__ == "__main__":
    main()
