"""Write Quorate workflows in Python, in a file named `NAME.quorate.py`."""

import concurrent.futures
from collections.abc import Callable, Coroutine, Generator, Iterable, Mapping, Sequence
from pathlib import Path
from typing import Any, Generic, Literal, TypeVar, overload

from typing_extensions import Concatenate, ParamSpec, Unpack

from ._schema import FlowTaskKeys, FlowWorkflowKeys, FunctionKeys, StepKeys, WorkflowKeys

__all__ = [
    "Flow",
    "Step",
    "StepFailed",
    "Task",
    "Workflow",
    "at_deploy",
    "expr",
    "flow",
    "step",
    "task",
    "workflow",
]

_P = ParamSpec("_P")
_Rest = ParamSpec("_Rest")
_Item = TypeVar("_Item")
_R = TypeVar("_R")

class _StepKeys(StepKeys, total=False):
    hook: Literal["start", "success", "failure", "cancel", "finally"]
    suspend: bool
    replay: Literal["reuse", "run"]

class _FunctionKeys(FunctionKeys, total=False):
    hook: Literal["start", "success", "failure", "cancel", "finally"]
    max_parallel: int
    fail_fast: bool
    replay: Literal["reuse", "run"]

class _FlowKeys(FlowWorkflowKeys, FlowTaskKeys, total=False):
    replay: Literal["reuse", "run"]
    max_parallel: int
    suspend: bool

class _Future(concurrent.futures.Future[_R]):
    def wait(self, timeout: float | None = None) -> None:
        """Wait for the call without reading its failure."""

    def __await__(self) -> Generator[Any, None, _R]: ...

class Task(Generic[_P, _R]):
    """A function that runs on a worker."""

    def __call__(self, *args: _P.args, **kwargs: _P.kwargs) -> _R:
        """Add the task to the workflow that is being compiled. Elsewhere, call the function."""

    @property
    def fn(self) -> Callable[_P, _R]:
        """The plain function. A flow does not record its calls."""

    def map(
        self: Task[Concatenate[_Item, _Rest], _R],
        items: Sequence[_Item] | Iterable[_Item],
        /,
        *args: _Rest.args,
        **kwargs: _Rest.kwargs,
    ) -> list[_R]:
        """Run the task once per item, which is its first argument. Results keep the order."""

    def submit(self, *args: _P.args, **kwargs: _P.kwargs) -> _Future[_R]:
        """In a flow, start the call in a thread."""

    def options(self, **keys: Unpack[_FunctionKeys]) -> Task[_P, _R]:
        """Return a copy of the task with other keys, such as `id`, `needs` or `when`."""

class Workflow(Generic[_P, _R]):
    """A function that connects tasks. Its arguments are the parameters of a run."""

    def __call__(self, *args: _P.args, **kwargs: _P.kwargs) -> _R:
        """In a workflow or a flow, run a sub-workflow. Elsewhere, call the tasks in this process."""

    def options(self, **keys: Unpack[_StepKeys]) -> Workflow[_P, _R]:
        """Return a copy whose call in another workflow has these keys, such as `when`."""

class Flow(Workflow[_P, _R]):
    """A function that runs as plain Python on one worker, and whose calls of tasks are recorded."""

class Step:
    """A task of any kind, as `step` returns it."""

    @property
    def outputs(self) -> Mapping[str | int, Any]:
        """The task's outputs by name. With `for_each`, the outputs of each item by position."""

    @property
    def state(self) -> str:
        """How the task ended, such as `succeeded` or `failed`."""

    def file(self, path: str) -> Path:
        """Pass one of the task's artifacts, a file or a folder, to another task."""

class StepFailed(Exception):
    """A step of a flow, or a workflow that a flow has called, has not succeeded."""

    state: str
    """How it ended, such as `failed`, `timed_out` or `lost`."""

class _TaskDecorator:
    @overload
    def __call__(self, function: Callable[_P, Coroutine[Any, Any, _R]], /) -> Task[_P, _R]: ...
    @overload
    def __call__(self, function: Callable[_P, _R], /) -> Task[_P, _R]: ...

@overload
def task(function: Callable[_P, Coroutine[Any, Any, _R]], /) -> Task[_P, _R]: ...
@overload
def task(function: Callable[_P, _R], /) -> Task[_P, _R]:
    """Make a function a task."""

@overload
def task(**keys: Unpack[_FunctionKeys]) -> _TaskDecorator:
    """Make a function a task, with the keys of a task in YAML."""

@overload
def workflow(function: Callable[_P, _R], /) -> Workflow[_P, _R]:
    """Make a function a workflow."""

@overload
def workflow(**keys: Unpack[WorkflowKeys]) -> Callable[[Callable[_P, _R]], Workflow[_P, _R]]:
    """Make a function a workflow, with the top-level keys of a YAML file."""

@overload
def flow(function: Callable[_P, _R], /) -> Flow[_P, _R]:
    """Make a function a flow."""

@overload
def flow(**keys: Unpack[_FlowKeys]) -> Callable[[Callable[_P, _R]], Flow[_P, _R]]:
    """Make a function a flow, with the keys of a workflow and of its one task."""

def step(id: str, **keys: Unpack[_StepKeys]) -> Step:
    """Add a task of any kind, such as `sql`, with its keys in YAML. A flow waits for its end."""

def expr(text: str) -> Any:
    """Stand for an expression that the cluster evaluates, such as `vars.region`."""

@overload
def at_deploy(value: Callable[[], _R]) -> _R: ...
@overload
def at_deploy(value: _R) -> _R:
    """Let a value from the clock, from chance or from the environment into the stored workflow."""
