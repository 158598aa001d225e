"""Write Quorate workflows in Python. `__init__.pyi` has the signatures and their documentation."""

from ._api import Step, Task, Workflow, at_deploy, expr, step, task, workflow

__all__ = ["Step", "Task", "Workflow", "at_deploy", "expr", "step", "task", "workflow"]
