"""Write Quorate workflows in Python. `__init__.pyi` has the signatures and their documentation."""

from . import _api
from ._api import (
    Flow,
    Step,
    StepFailed,
    Task,
    Workflow,
    at_deploy,
    expr,
    flow,
    step,
    task,
    workflow,
)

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

_api.flow_module = lambda name: __import__(f"{__name__}._flow.{name}", fromlist=[name])
