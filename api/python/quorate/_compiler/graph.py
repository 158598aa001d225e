"""Calls the workflow function, and records the tasks that it adds."""

from __future__ import annotations

import copy
import functools
import hashlib
import inspect
import re
import sys
from collections import Counter
from collections.abc import ItemsView, Iterator, KeysView, ValuesView
from typing import Any, NoReturn

from .. import _api, _scopes
from .. import _kinds as kinds
from .._api import Task, Workflow
from .._values import encode
from . import Finding, Mistake, at_line, control, params, questions, refs
from .node import Argument, Node
from .refs import Ref
from .source import Source

TASKS_MAX = 10_000

# Calls with equal arguments do different work if `options` gives them different values for these.
IDENTIFYING_KEYS = (
    "env",
    "environment",
    "connection",
    "connections",
    "secrets",
    "runs_on",
    "group",
    "workdir",
    "user",
    "python",
    "inputs",
)


class Graph:
    def __init__(self, source: Source) -> None:
        self.source = source
        self.nodes: list[Node] = []
        self.params: dict[str, dict[str, Any]] = {}
        self.method_calls: list[tuple[Ref, int]] = []
        self.findings: list[Finding] = []
        self.blocks = control.Blocks(source)
        # The tests of a result that only the finished graph can judge.
        self.doubts: list[tuple[Ref, Mistake]] = []
        # The entries of `files` that an import has added.
        self.unlisted: list[str] = []
        self.is_recording = False
        # The functions of the workflows that this one calls.
        self.called: set[Any] = set()

    def record(self, workflow: Workflow) -> None:
        self.workflow, self.settings = workflow, workflow.settings
        function = inspect.unwrap(workflow)
        self.first_line = self.line_of(function) or self.source.origins[workflow][0]
        args, kwargs = [], {}
        with at_line(self.first_line):
            if inspect.iscoroutinefunction(function) or inspect.isgeneratorfunction(function):
                raise Mistake("a workflow function cannot be async or a generator", refs.USE_FLOW)
            for name, parameter in inspect.signature(function).parameters.items():
                self.params[name], ref = params.declare(parameter, function.__module__)
                if parameter.kind == parameter.KEYWORD_ONLY:
                    kwargs[name] = ref
                else:
                    args.append(ref)
        self.is_recording = True
        self.result = self.workflow.__wrapped__(*args, **kwargs)
        if not self.nodes:
            raise Mistake("the workflow has no tasks", "call a @task function", self.first_line)
        self.check_method_calls()
        self.findings += questions.check(self.doubts, self.nodes)
        self.name_nodes()

    def line(self) -> int:
        line = self.source.line()
        # A workflow from another module has only the line that made it.
        return self.first_line if line == 1 and self.is_recording else line

    def line_of(self, function: Any) -> int | None:
        code = getattr(inspect.unwrap(function), "__code__", None)
        return code.co_firstlineno if code and code.co_filename == str(self.source.path) else None

    def refuse_submit(self, task: Task) -> NoReturn:
        advice = 'call the task, with order="dag" for parallel work; or use @flow'
        raise Mistake(f"{task.__name__}.submit works only in a flow", advice)

    def expression(self, text: str) -> Ref:
        if "${{" in text:
            raise Mistake("expr takes an expression without ${{ }}", 'write expr("vars.region")')
        is_name = re.fullmatch(r"[\w.]+", text)
        return Ref("expression", (text if is_name else f"({text})",), "any", f"`{text}`")

    def run_value(self, text: str, kind: str) -> Any:
        return Ref("expression", (text,), kind, "the date of the run")

    def add(self, name: str, keys: dict[str, Any], lines: dict[str, int]) -> Node:
        if not self.is_recording:
            raise Mistake(f"task {name} is called outside the @workflow function", "move the call")
        if not isinstance(name, str):
            raise Mistake("the id of a task must be a constant string")
        if len(self.nodes) == TASKS_MAX:
            raise Mistake(f"the workflow has more than {TASKS_MAX} tasks", "use TASK.map(items)")
        node = Node(name, self.line())
        for key, value in keys.items():
            if value is not None:
                node.keys[key.removesuffix("_")] = snapshot(value)
                line = self.source.line_of(key, lines.get(key, node.line))
                node.lines[key.removesuffix("_")] = line
        self.findings += self.blocks.record(node)
        self.nodes.append(node)
        return node

    def step(self, name: str, keys: dict[str, Any]) -> Ref:
        return Ref("step", (self.add(name, keys | {"id": name}, {}),), "any", f"step {name}")

    def call_workflow(self, workflow: Any, args: Any, kwargs: dict[str, Any]) -> Ref:
        from . import callee

        return callee.call(self, workflow, args, kwargs)

    def call(self, task: Task, args: tuple[Any, ...], kwargs: dict[str, Any], is_map: bool) -> Ref:
        with at_line(self.line_of(task) or self.line()):
            path, declared = self.locate(task)
            name = task.__name__ if "#" in path else path.split(":")[1]
            function = inspect.unwrap(task)
            if inspect.isgeneratorfunction(function) or inspect.isasyncgenfunction(function):
                raise Mistake(f"task {name} is a generator", "return a list")
            signature = inspect.signature(function)
            if not refs.is_constant([it.default for it in signature.parameters.values()]):
                advice = "pass the value where the workflow calls the task"
                raise Mistake(f"a default of task {name} exists only in a run", advice)
            returns = kinds.of(signature.return_annotation, task.__module__)
        # A workflow never repeats a task that has finished.
        node = self.add(task.settings.get("id", name), task.settings | {"replay": None}, task.lines)
        if re.search(r"\.\d+$", node.id):
            raise Mistake(f"the id {node.id} looks like an item of a map", "end it with a word")
        node.function, node.is_map, node.inner = path, is_map, task.__wrapped__
        node.overrides = {it for it in node.keys if task.settings.get(it) is not declared.get(it)}
        node.digest = digest(function)
        node.returns = None if signature.return_annotation is signature.empty else returns
        try:
            bound = signature.bind(*args, **kwargs)
        except TypeError as error:
            raise Mistake(f"wrong arguments for task {name}: {error}") from None
        for key, value in bound.arguments.items():
            parameter = signature.parameters[key]
            kind, value = kinds.of(parameter.annotation, task.__module__), snapshot(value)
            if parameter.kind == parameter.VAR_POSITIONAL:
                node.arguments += [Argument(key, part, kind) for part in value]
            elif parameter.kind == parameter.VAR_KEYWORD:
                node.arguments += [Argument(it, value[it], kind, True) for it in value]
            else:
                node.arguments.append(Argument(key, value, kind, len(node.arguments) >= len(args)))
        kind = ("list", returns) if is_map else returns
        return Ref("result", (node,), kind, f"the result of {name}")

    def locate(self, task: _api.Decorated) -> tuple[str, dict[str, Any]]:
        """Find the name under which a worker can import a task, and its keys without `options`."""
        made, peers = made_tasks(self.source).get(id(task.__wrapped__), (task, ()))
        has_peers = len(peers) > 1 or bool(self.source.loops.get(made))
        for module in (task.__module__, self.source.module.__name__):
            members = top_level(module)
            for name in (task.__name__, *members):
                found = members.get(name)
                # A loop leaves only its last task under the common name.
                is_own = not has_peers or name != task.__name__
                if (
                    is_own
                    and isinstance(found, type(task))
                    and found.__wrapped__ is task.__wrapped__
                ):
                    return f"{module}:{name}", found.settings
        if peers:
            key = keys_of(peers, self.source)[made]
            return f"{_scopes.path_of(made)}#{key}", made.settings
        raise Mistake(
            f"a worker cannot import task {task.__name__}",
            "define it outside the workflow function, with @task above other decorators",
        )

    def check_method_calls(self) -> None:
        """Refuse a statement such as `rows.sort()`, which no task would execute."""
        values = [[node.keys, *(it.value for it in node.arguments)] for node in self.nodes]
        used = set(map(id, refs.inside([values, self.result, self.params])))
        for call, line in self.method_calls:
            if id(call) not in used:
                message = f"this call on {call._label} would never run"
                raise Mistake(message, refs.IN_TASK, line)

    def name_nodes(self) -> None:
        """Name repeated calls after their arguments.

        A repair reuses results by id. With numbered ids, a call that a new version inserts would
        get the result of its neighbour.
        """
        counts = Counter(node.id for node in self.nodes)
        repeated = [it for it in self.nodes if counts[it.id] > 1 and "id" not in it.keys]
        self.taken = {it.id for it in self.nodes if counts[it.id] == 1 or "id" in it.keys}
        for node in repeated:
            with at_line(node.line):
                values = [it.value for it in node.arguments]
                values += [node.keys[key] for key in IDENTIFYING_KEYS if key in node.overrides]
                name = "_".join([node.id, *map(signature_of, values)])
                if not re.fullmatch(r"[\w-]{1,48}", name, re.ASCII):
                    name = f"{node.id}_{hashlib.sha256(ascii(name).encode()).hexdigest()[:8]}"
            node.id = self.unused_id(name)

    def unused_id(self, wanted: str) -> str:
        name, number = wanted, 1
        while name in self.taken:
            number += 1
            name = f"{wanted}_{number}"
        self.taken.add(name)
        return name


@functools.cache
def made_tasks(source: Source) -> dict[int, tuple[_api.Decorated, tuple[_api.Decorated, ...]]]:
    """Index the tasks that the top level makes, each with all tasks of the same definition."""
    groups: dict[str, list[_api.Decorated]] = {}
    for made in _api.created:
        groups.setdefault(_scopes.path_of(made), []).append(made)
    return {
        id(it.__wrapped__): (it, peers) for peers in map(tuple, groups.values()) for it in peers
    }


@functools.cache
def keys_of(peers: tuple[_api.Decorated, ...], source: Source) -> dict[_api.Decorated, str]:
    """This reads the tasks' variables, which would load a lazy object such as Django's settings."""
    return dict(zip(peers, _scopes.keys(peers, source.loops.get(peers[0], set()))))


@functools.cache
def top_level(module: str) -> dict[str, Any]:
    """Return a module's names as a worker finds them."""
    return dict(vars(sys.modules[module]))


@functools.cache
def digest(function: Any) -> str:
    try:
        return hashlib.sha256(inspect.getsource(function).strip().encode()).hexdigest()[:12]
    except (OSError, TypeError):
        return ""


def snapshot(value: Any) -> Any:
    """Copy an argument, because the workflow function may change it before the next call."""
    if isinstance(value, (Ref, Task)):
        return value
    if type(value) is dict:
        return {key: snapshot(part) for key, part in value.items()}
    if type(value) in (list, tuple):
        return type(value)(map(snapshot, value))
    if isinstance(value, (range, KeysView, ValuesView, ItemsView, Iterator)):
        return snapshot(list(value))
    return copy.deepcopy(value)


def signature_of(value: Any) -> str:
    """Describe an argument in the same way on every machine."""
    if isinstance(value, Node):
        return value.id
    if isinstance(value, Ref):
        return "_".join(map(signature_of, value._operands)).removeprefix("params.")
    if isinstance(value, slice):
        return signature_of([value.start, value.stop, value.step])
    if isinstance(value, (list, tuple, dict)):
        return str(
            [signature_of(it) for it in (value.items() if isinstance(value, dict) else value)]
        )
    return str(encode(value)[1])
