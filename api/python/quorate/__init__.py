"""Write Quorate workflows in Python. `__init__.pyi` has the signatures and their documentation."""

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
