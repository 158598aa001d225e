"""The decorators. A call goes to the compiler or to the running flow, or else to the function."""

from __future__ import annotations

import os
import sys

TYPE_CHECKING = False
if TYPE_CHECKING:
    from typing import Any


# The higher layers, which this module does not import. The compiler sets its `Graph` in the process
# that compiles a workflow file, and a flow sets its `Runner` while it runs.
graph: Any = None
runner: Any = None

# Set by the package. It returns a module of `_flow`, which most tasks never need.
flow_module: Any = None

# The variable that tells the children of a flow which process records its calls.
FLOW_PID = "QUORATE_FLOW_PID"

# On a worker, the values that the top level has passed to `at_deploy` on the client.
fixed: list[Any] = []

# Every task and workflow that a decorator has made, in order.
created: list[Decorated] = []


class Decorated:
    def __init__(self, function: Any, keys: dict[str, Any], lines: dict[str, int]) -> None:
        if not callable(function) or not hasattr(function, "__name__"):
            raise TypeError(f"expected a function, got {function!r}; pass keys by name")
        self.__wrapped__ = function
        self.__name__: str = function.__name__
        self.__doc__ = function.__doc__
        self.__module__ = function.__module__
        self.settings, self.lines = keys, lines

    def register(self) -> Decorated:
        """Note the function's variables as they are now, because a loop will change them."""
        inner = self.__wrapped__
        while hasattr(inner, "__wrapped__"):
            inner = inner.__wrapped__
        self.inner, self.scope = inner, dict(getattr(inner, "__globals__", ()))
        for cell in getattr(inner, "__closure__", None) or ():
            try:
                self.scope[id(cell)] = cell.cell_contents
            except ValueError:
                continue
        created.append(self)
        if graph:
            graph.source.declare(self)
        return self

    def __reduce__(self) -> str:
        # Lets `multiprocessing` pass the function by name.
        return self.__name__


def _is_in_child_of_flow() -> bool:
    if os.environ.get(FLOW_PID) in (None, str(os.getpid())):
        return False
    # Any other program that a flow starts inherits the variable too.
    pools = sys.modules.get("multiprocessing")
    return bool(runner or pools and pools.parent_process())


class Task(Decorated):
    def __call__(self, /, *args: Any, **kwargs: Any) -> Any:
        if graph:
            return graph.call(self, args, kwargs, is_map=False)
        if _is_in_child_of_flow():
            flow_module("children").check(self)
        if runner:
            return runner.call(self, args, kwargs)
        result = self.__wrapped__(*args, **kwargs)
        if type(result).__name__ == "coroutine":
            import asyncio

            # Async code awaits the result itself.
            return result if asyncio._get_running_loop() else asyncio.run(result)
        return result

    def map(self, items: Any, /, *args: Any, **kwargs: Any) -> Any:
        if graph:
            return graph.call(self, (items, *args), kwargs, is_map=True)
        if runner:
            return runner.map(self, items, args, kwargs)
        return [self(item, *args, **kwargs) for item in items]

    def submit(self, /, *args: Any, **kwargs: Any) -> Any:
        if graph:
            graph.refuse_submit(self)
        return (runner or flow_module("runner").Runner({})).submit(self, args, kwargs)

    @property
    def fn(self) -> Any:
        return self.__wrapped__

    def options(self, **keys: Any) -> Task:
        return Task(self.__wrapped__, self.settings | keys, self.lines | lines_of(keys))

    def __get__(self, instance: Any, owner: Any = None) -> Any:
        """In a flow, a task can be a method."""
        if instance is None or not runner:
            return self
        return Task(self.__wrapped__.__get__(instance), self.settings, self.lines)


class Workflow(Decorated):
    def __init__(self, function: Any, keys: dict[str, Any], lines: dict[str, int]) -> None:
        super().__init__(function, keys, lines)
        # The keys of the task that calls this workflow from another.
        self.call_keys: dict[str, Any] = {}

    def __call__(self, /, *args: Any, **kwargs: Any) -> Any:
        if graph:
            return graph.call_workflow(self, args, kwargs)
        return self.run(args, kwargs)

    def run(self, args: Any, kwargs: dict[str, Any]) -> Any:
        if runner and (runner.journal or _is_in_child_of_flow()):
            return flow_module("steps").call_workflow(runner, self, args, kwargs)
        return self.__wrapped__(*args, **kwargs)

    def options(self, **keys: Any) -> Any:
        copy = type(self)(self.__wrapped__, self.settings, self.lines)
        copy.call_keys = self.call_keys | keys
        return copy


class Flow(Workflow):
    def run(self, args: Any, kwargs: dict[str, Any]) -> Any:
        if runner:
            return runner.call_flow(self, args, kwargs)
        return flow_module("runner").call_outermost(self, args, kwargs)


class Step:
    """A task or a value that exists only in a run."""


class StepFailed(Exception):
    """A step of a flow has not succeeded."""

    def __init__(self, message: str, state: str = "failed") -> None:
        super().__init__(message)
        self.state = state


class Unevaluated:
    def __init__(self, text: str) -> None:
        self.text = text

    def _refuse(self, *_: Any) -> Any:
        raise RuntimeError("expr() has no value here; the workflow must pass it to the task")

    __repr__ = __bool__ = __eq__ = _refuse


def lines_of(keys: dict[str, Any]) -> dict[str, int]:
    return dict.fromkeys(keys, graph.line()) if graph else {}


def decorate(cls: type[Decorated], function: Any, keys: dict[str, Any]) -> Any:
    lines = lines_of(keys)

    def apply(function: Any) -> Decorated:
        return cls(function, keys, lines).register()

    return apply if function is None else apply(function)


def task(function: Any = None, /, **keys: Any) -> Any:
    return decorate(Task, function, keys)


def workflow(function: Any = None, /, **keys: Any) -> Any:
    return decorate(Workflow, function, keys)


def flow(function: Any = None, /, **keys: Any) -> Any:
    return decorate(Flow, function, keys)


def step(id: str, **keys: Any) -> Any:
    if runner and not graph:
        return flow_module("steps").step(runner, id, keys, sys._getframe(1))
    if not graph:
        raise RuntimeError(f"step {id!r} works only in a @flow or @workflow under `quorate run`")
    return graph.step(id, keys)


def expr(text: str) -> Any:
    # A worker evaluates decorators and defaults too, but uses only those of a flow's steps.
    return graph.expression(text) if graph else Unevaluated(text)


def at_deploy(value: Any) -> Any:
    if graph:
        return graph.source.fix(value)
    if fixed:
        from ._values import decode

        return decode(fixed.pop(0), "")
    return value() if callable(value) else value
