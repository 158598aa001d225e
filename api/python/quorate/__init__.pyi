"""Write Quorate workflows in Python, in a file named `NAME.quorate.py`."""

from collections.abc import Callable, Coroutine, Mapping, Sequence
from pathlib import Path
from typing import Any, Generic, Literal, TypeVar, overload

from typing_extensions import Concatenate, ParamSpec, Unpack

from ._schema import FunctionKeys, StepKeys, WorkflowKeys

__all__ = ["Step", "Task", "Workflow", "at_deploy", "expr", "step", "task", "workflow"]

_P = ParamSpec("_P")
_Rest = ParamSpec("_Rest")
_Item = TypeVar("_Item")
_R = TypeVar("_R")

class _StepKeys(StepKeys, total=False):
    hook: Literal["start", "success", "failure", "cancel", "finally"]

class _FunctionKeys(FunctionKeys, total=False):
    hook: Literal["start", "success", "failure", "cancel", "finally"]
    max_parallel: int
    fail_fast: bool

class Task(Generic[_P, _R]):
    """A function that runs on a worker."""

    def __call__(self, *args: _P.args, **kwargs: _P.kwargs) -> _R:
        """Add the task to the workflow that is being compiled. Elsewhere, call the function."""

    def map(
        self: Task[Concatenate[_Item, _Rest], _R],
        items: Sequence[_Item],
        /,
        *args: _Rest.args,
        **kwargs: _Rest.kwargs,
    ) -> list[_R]:
        """Run the task once per item, which is its first argument. Results keep the order."""

    def options(self, **keys: Unpack[_FunctionKeys]) -> Task[_P, _R]:
        """Return a copy of the task with other keys, such as `id`, `needs` or `when`."""

class Workflow(Generic[_P, _R]):
    """A function that connects tasks. Its arguments are the parameters of a run."""

    def __call__(self, *args: _P.args, **kwargs: _P.kwargs) -> _R:
        """Call the tasks in this process and ignore their keys, as a unit test needs."""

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

def step(id: str, **keys: Unpack[_StepKeys]) -> Step:
    """Add a task of any kind, such as `run`, `sql` or `wait`, with the keys of a task in YAML."""

def expr(text: str) -> Any:
    """Stand for an expression that the cluster evaluates, such as `vars.region`."""

@overload
def at_deploy(value: Callable[[], _R]) -> _R: ...
@overload
def at_deploy(value: _R) -> _R:
    """Let a value from the clock, from chance or from the environment into the stored workflow."""
