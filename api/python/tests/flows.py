"""Submits a flow, and follows it."""

# mypy: ignore-errors

from __future__ import annotations

from textwrap import dedent

from cluster import until
from project import FILE, Project

from quorate.client import Client

# `once` is true in one attempt only, and `crash` then kills the process.
HEAD = """
import asyncio, signal, time
from pathlib import Path
from quorate import flow
def once(name):
    is_first = not os.path.exists(f"{HOME}/{name}")
    Path(HOME, name).touch()
    return is_first
def crash(name="crash"):
    if once(name): os.kill(os.getpid(), signal.SIGKILL)
@task(replay="reuse")
def charge(order):
    note("charge", order)
    return {"order": order, "day": date(2026, 3, 1)}
"""


def submit(project: Project, source: str, *flags: str) -> str:
    project.write(HEAD + dedent(source))
    return project.json("submit", FILE, *flags)["id"]


def task_of(project: Project, run: str) -> dict:
    return Client(project.env["QUORATE_ADDR"]).request("GET", f"/v1/runs/{run}/tasks/main")


def outcome(project: Project, run: str) -> str:
    """Wait until the flow has ended or is held."""
    until(lambda: (task := task_of(project, run))["held"] or "ended_at" in task)
    task = task_of(project, run)
    return "held" if task["held"] else task["state"]
