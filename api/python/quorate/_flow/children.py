"""Tells the journal that a child process of the flow calls a task, which has no record.

The child cannot use the flow's connection. It leaves a file, signals the flow, and waits until the
flow has answered with another file.
"""

from __future__ import annotations

import contextlib
import os
import signal
import threading
import time
from collections.abc import Callable
from pathlib import Path
from typing import Any

from .._api import FLOW_PID
from .._base import dumps, loads
from . import Stopped, carry, keys

VARIABLE = "QUORATE_FLOW_CHILDREN"


def listen(folder: str, replay: str | None, record: Callable[[str, str | None], None]) -> None:
    os.environ[VARIABLE] = dumps([folder, carry.base, replay]).decode()
    lock = threading.Lock()

    def answer() -> None:
        with lock, contextlib.suppress(Stopped):
            for asked in Path(folder).glob("*.asked"):
                if not (answered := asked.with_suffix(".answered")).exists():
                    name, _, declared = asked.stem.rpartition("-")
                    record(name, declared or None)
                    answered.touch()

    # The main thread may be in the middle of a request.
    signal.signal(signal.SIGURG, lambda *_: threading.Thread(target=answer, daemon=True).start())


def check(task: Any) -> None:
    """Refuse a call that relies on its record, and report one that a restart must not repeat."""
    if keys.must_not_repeat(task.settings):
        message = (
            f"task {task.__name__} must not repeat, but a child process of the flow calls it, and "
            "those calls are not recorded"
        )
        # A pool passes on only an `Exception`, and hangs after any other.
        raise RuntimeError(f"{message}; use its `map`, or let it use the pool for a plain function")
    folder, base, default = loads(os.environ[VARIABLE].encode())
    replay = task.settings.get("replay") or default
    is_in_call = os.environ.get(carry.VARIABLE) != base
    if replay == "run" or is_in_call:
        return
    asked = Path(folder, f"{task.__name__}-{replay or ''}.asked")
    while not asked.with_suffix(".answered").exists():
        asked.touch()
        os.kill(int(os.environ[FLOW_PID]), signal.SIGURG)
        time.sleep(0.05)
