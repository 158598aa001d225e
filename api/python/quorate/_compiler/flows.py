"""Compiles a flow to a workflow with one task. The function is read, and never called."""

from __future__ import annotations

import ast
import dis
import inspect
import re
import sys
import types
import typing
from collections.abc import Iterator
from typing import Any

from .. import _api, context
from .. import _kinds as kinds
from .._api import Decorated, Flow, Task, Workflow
from .._base import Refused
from .._flow import keys
from . import Mistake, at_line, imports, intervals, params
from .graph import Graph
from .node import Argument
from .refs import Ref, member
from .templates import template

# The keys that belong to the flow's task. The others belong to its workflow.
TASK_KEYS = (
    "api_access",
    "artifacts",
    "connection",
    "connections",
    "delay",
    "depends_on_past",
    "disconnect_grace",
    "dispatch_timeout",
    "exit_codes",
    "group",
    "limits",
    "max_active",
    "on_lost",
    "on_master_loss",
    "pool",
    "preload",
    "resources",
    "retry",
    "runs_on",
    "shell",
)

# Only the flow's process reads these.
OWN_KEYS = ("replay", "max_parallel", "suspend")


def record(graph: Graph, flow: Flow) -> None:
    function, given = inspect.unwrap(flow), flow.settings
    graph.workflow = flow
    graph.first_line = graph.line_of(function) or graph.source.origins[flow][0]
    with at_line(graph.first_line):
        _check(flow)
        arguments = list(_arguments(graph, function))
        shared = _check_calls(graph, flow)
        path = graph.locate(flow)[0]
    own = {key: given[key] for key in TASK_KEYS if given.get(key) is not None}
    if shared["connections"]:
        own["connections"] = _joined(own.get("connections"), shared["connections"])
    tasks = [it for it, _ in reached(flow, graph.source.root) if isinstance(it, Task)]
    if given.get("replay") or tasks and all(it.settings.get("replay") for it in tasks):
        own.setdefault("on_lost", "retry")
    own |= {"secrets": shared["secrets"] or None, "journal": True, "preemptible": False}
    graph.is_recording = True
    node = graph.add(flow.__name__, own | {"env": {"PYTHONHASHSEED": "0"}}, flow.lines)
    node.function, node.inner, node.arguments = path, flow.__wrapped__, arguments
    node.line, node.is_flow = graph.first_line, True
    graph.settings = {it: given[it] for it in given if it not in (*TASK_KEYS, *OWN_KEYS)}
    graph.taken, graph.result = {node.id}, None
    returns = [it for it in intervals.syntax(node) if isinstance(it, ast.Return) and it.value]
    if returns:
        node.returns = "any"
        text = f'({member("tasks", node.id)}.outputs["result"] | default(""))'
        graph.result = Ref("expression", (text,), "any", "the result")
        if has_exact_output(flow):
            node.returns = "exact"
            exact = Ref("expression", (text.replace('"result"', '"exact"'),), "any", "the result")
            graph.result = {"result": graph.result, "exact": exact}


def has_exact_output(flow: Flow) -> bool:
    """Whether the flow's declared result is more than its text, so that a caller needs its types."""
    try:
        kind = kinds.of(inspect.signature(inspect.unwrap(flow)).return_annotation, flow.__module__)
    except Mistake:
        return False
    is_text = kind in ("any", "NoneType", "str", "int", "float", "bool")
    return not (is_text or kinds.has_files(kind))


def _check(flow: Flow) -> None:
    function, given = inspect.unwrap(flow), flow.settings
    if inspect.isgeneratorfunction(function) or inspect.isasyncgenfunction(function):
        raise Mistake("a flow cannot be a generator", "return a list")
    if given.get("preemptible"):
        raise Mistake("a flow cannot be preempted", "remove `preemptible`")
    for key in given.keys() & keys.RENAMED.keys():
        raise Mistake(f"flow {flow.__name__} has the unknown key `{key}`", keys.RENAMED[key])
    try:
        keys.check(
            flow.__name__, {it: given.get(it) for it in ("replay", "max_parallel", "on_lost")}
        )
    except keys.BadKey as error:
        raise Mistake(error.message, error.advice) from None


def _arguments(graph: Graph, function: Any) -> Iterator[Argument]:
    for name, parameter in inspect.signature(function).parameters.items():
        if parameter.kind in (parameter.VAR_POSITIONAL, parameter.VAR_KEYWORD):
            continue
        is_keyword = parameter.kind != parameter.POSITIONAL_ONLY
        try:
            graph.params[name], ref = params.declare(declared(parameter), function.__module__)
        except (Mistake, Refused):
            # A default that no parameter can hold, such as a function, stays with Python.
            if parameter.default is parameter.empty or not is_keyword or _is_data(parameter):
                raise
            continue
        yield Argument(name, _current(graph, name, ref), "any", is_keyword)


def _current(graph: Graph, name: str, ref: Ref) -> Ref:
    """Let each attempt evaluate a default that reads a variable, so that a retry sees a correction.

    A run keeps its parameters. A second one with the same default shows whether the first was given.
    """
    default = graph.params[name].get("default")
    if not isinstance(default, Ref) or not re.search(r"\bvars\b", str(default._operands[0])):
        return ref
    first = f"default_of_{name}"
    graph.params[first] = graph.params[name] | {"description": f"Shows whether {name} was given."}
    text = f"({default._operands[0]} if {member('params', name)} == {member('params', first)} "
    return Ref("expression", (f"{text}else {ref._operands[0]})",), ref._kind, ref._label)


def _is_data(parameter: inspect.Parameter) -> bool:
    """Whether the default shows a mistake in the annotation, and not a type that has no text."""
    return type(parameter.default) in (str, int, float, bool) or isinstance(parameter.default, Ref)


def declared(parameter: inspect.Parameter) -> inspect.Parameter:
    """A parameter without a type is a string, and one with the default None is optional."""
    hint, default = parameter.annotation, parameter.default
    is_untyped = hint in (parameter.empty, Any, "Any")
    if is_untyped:
        has_value = not (default is None or default is parameter.empty or isinstance(default, Ref))
        hint = parameter.empty if has_value else str
    return parameter.replace(annotation=typing.Optional[hint] if default is None else hint)


def takes_parameters(flow: Flow) -> bool:
    """Whether a run can give the flow all of its required arguments."""
    parameters = inspect.signature(inspect.unwrap(flow)).parameters.values()
    named = [it for it in parameters if it.kind not in (it.VAR_POSITIONAL, it.VAR_KEYWORD)]
    try:
        for parameter in named:
            if parameter.default is parameter.empty:
                params.declare(declared(parameter), flow.__module__)
    except (Mistake, Refused):
        return False
    return True


def _check_calls(graph: Graph, flow: Flow) -> dict[str, list[Any]]:
    """Check the tasks that the flow names. Returns the secrets and connections that they list."""
    shared: dict[str, list[Any]] = {key: [] for key in keys.SHARED}
    for made, is_changed in reached(flow, graph.source.root):
        for key, names in shared.items():
            names += _joined(made.settings.get(key), [])
        if isinstance(made, Task) and not is_changed:
            try:
                keys.check_call(made.__name__, made)
            except keys.BadKey as error:
                raise Mistake(error.message, error.advice, graph.line_of(made)) from None
    return {key: list(dict.fromkeys(names)) for key, names in shared.items()}


def _joined(given: Any, names: list[Any]) -> list[Any]:
    if isinstance(given, dict):
        raise Mistake("a flow cannot mix `connections` with other names", "list the names")
    listed = [] if given is None else [given] if isinstance(given, str) else list(given)
    return list(dict.fromkeys([*listed, *names]))


def callees(flow: Any, root: Any) -> set[Any]:
    """Return the functions of the flows and workflows that a flow names."""
    return {inspect.unwrap(it) for it, _ in reached(flow, root) if isinstance(it, Workflow)}


def called_names(flow: Any, root: Any) -> list[str]:
    """Return the workflows that the steps of a flow may call."""
    made = [it for it, _ in reached(flow, root) if type(it) is Workflow]
    names = [it.settings.get("name") or it.__name__ for it in made]
    for call in _calls_of(flow, root, _api.step):
        for key in [it.value for it in call.keywords if it.arg == "workflow"]:
            pairs = zip(key.keys, key.values) if isinstance(key, ast.Dict) else ()
            key = next((it for name, it in pairs if getattr(name, "value", "") == "name"), key)
            names += [key.value] if isinstance(key, ast.Constant) else []
    return [it for it in names if isinstance(it, str)]


def variables(function: Any, root: Any) -> dict[str, str]:
    """Return the environment that gives a task the variables that its code names."""
    given = (it.args[0] for it in _calls_of(function, root, context.variable) if it.args)
    names = {it.value for it in given if isinstance(it, ast.Constant) and type(it.value) is str}
    by_key = {f"VARIABLE_{context._prefix(name)}": name for name in sorted(names)}
    for name in names - set(by_key.values()):
        raise Mistake(
            f"a task reads variable {name}, and another with nearly its name", "rename one"
        )
    return {
        key: template(f"{member('vars', name)} | default(none) | json")
        for key, name in by_key.items()
    }


def _calls_of(start: Any, root: Any, callee: Any) -> Iterator[ast.Call]:
    functions = {inspect.unwrap(start)}
    list(reached(start, root, functions))
    for function in functions:
        yield from intervals.calls_of(function, callee)


def reached(flow: Any, root: Any, seen: Any = None) -> Iterator[tuple[Decorated, bool]]:
    """Yield the tasks and flows that a flow names, also through the project's functions.

    The flag says that the code takes the task's function or changes its keys. `seen` gets the
    functions that were read.
    """
    pending = [it for it in [inspect.unwrap(flow)] if isinstance(it, types.FunctionType)]
    seen = seen or set(pending)
    while pending:
        function = pending.pop()
        cells = zip(function.__code__.co_freevars, function.__closure__ or ())
        names = {name: _contents(cell) for name, cell in cells}
        for value, attribute in _named(function.__code__, function.__globals__, names):
            # `isinstance` would load a lazy object, such as a framework's settings.
            if issubclass(type(value), Decorated) and value is not flow:
                yield value, attribute in ("options", "__wrapped__", "fn")
            # The tasks of a workflow run in its own child run.
            if not issubclass(type(value), (Task, Flow, types.FunctionType)):
                continue
            inner = inspect.unwrap(value.__wrapped__ if isinstance(value, Decorated) else value)
            code = getattr(inner, "__code__", None)
            if code and inner not in seen and imports.is_own(code.co_filename, root):
                seen.add(inner)
                pending.append(inner)


def _contents(cell: Any) -> Any:
    try:
        return cell.cell_contents
    except ValueError:
        return None


def _named(code: Any, scope: dict[str, Any], cells: dict[str, Any]) -> Iterator[tuple[Any, str]]:
    """Yield each global or enclosing value that the code loads, with the attribute that it takes."""
    value: Any = None
    for step in dis.get_instructions(code):
        is_attribute = step.opname in ("LOAD_ATTR", "LOAD_METHOD")
        if is_attribute and type(value) is type(sys):
            value = vars(value).get(step.argval)
            continue
        if value is not None:
            yield value, step.argval if is_attribute else ""
        known = {"LOAD_GLOBAL": scope, "LOAD_DEREF": cells}.get(step.opname)
        value = known.get(step.argval) if known else None
    for inner in code.co_consts:
        if isinstance(inner, types.CodeType):
            yield from _named(inner, scope, cells)
