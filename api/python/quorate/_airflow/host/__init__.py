"""Runs one attempt of one Airflow task, without Airflow's database, scheduler or API server.

Airflow's own supervisor forks the task runner and sends its requests to `api`, a stand-in for the
Task Execution API. The stand-in is a function in the supervisor's process. It has no socket, so no
other process can reach it.

`contract` is also used on the client, so importing this package does not import Airflow.
"""

from __future__ import annotations

from importlib import import_module


def main(task: str) -> None:
    """Run the task that `contract` described in the JSON text `task`, and exit the process."""
    import_module(".preload", __name__)
    import_module(".attempt", __name__).main(task)


def rehearse(task: str, check: str) -> None:
    """Do the same without running the task. See `Attempt.rehearse`."""
    import_module(".preload", __name__)
    import_module(".attempt", __name__).main(task, check)
