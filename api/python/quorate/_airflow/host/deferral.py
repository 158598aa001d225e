"""Runs the trigger of a deferred task in the task's process, in place of Airflow's triggerer."""

from __future__ import annotations

import asyncio
import math
import os
import signal
import time
import traceback
from contextlib import suppress
from importlib import import_module
from types import SimpleNamespace
from typing import Any

from . import sdk
from .contract import Json

# These triggers remember nothing between two checks, so the attempt can end instead of sleeping.
# That frees its slot, which the awaited DAG may need.
_STANDARD = "airflow.providers.standard.triggers"
_TIMER = f"{_STANDARD}.temporal.DateTimeTrigger"
STATELESS = (
    _TIMER,
    f"{_STANDARD}.external_task.DagStateTrigger",
    f"{_STANDARD}.external_task.WorkflowTrigger",
    f"{_STANDARD}.file.FileTrigger",
)


class Pause(BaseException):
    def __init__(self, seconds: float) -> None:
        self.seconds = seconds


def resume(ti: Any, deferred: Json) -> None:
    """Wait for the trigger's event, and tell the task runner how to continue."""
    codec = sdk.deferral_codec()
    method = "__fail__"
    try:
        event = asyncio.run(_wait(ti, deferred))
        if event is None:
            arguments = codec.serialize({"error": "Trigger timeout"})
        elif hasattr(event, "task_instance_state"):
            sdk.task_runner._execute_task = lambda *_, **__: _end(ti, event)
            return
        else:
            given = codec.deserialize(deferred.get("next_kwargs") or {})
            arguments = codec.serialize({**given, "event": event.payload})
            method = deferred["next_method"]
    except Exception as error:  # noqa: BLE001
        cause = f"Trigger failure: {type(error).__name__}: {error}"
        arguments = codec.serialize({"error": cause, "traceback": [traceback.format_exc()]})
    ti._ti_context_from_server.next_method = method
    ti._ti_context_from_server.next_kwargs = arguments


async def _wait(ti: Any, deferred: Json) -> Any:
    """Return the trigger's first event, or None after its timeout."""
    path, _, name = deferred["classpath"].rpartition(".")
    module: Any = import_module(path)
    arguments = sdk.deferral_codec().deserialize(deferred.get("trigger_kwargs") or {})
    trigger = getattr(module, name)(**arguments)
    trigger.task_instance = ti
    deadline = deferred.get("deadline", math.inf)
    timeout = deadline - time.time() if "deadline" in deferred else None

    async def pause(seconds: float) -> None:
        if deferred["classpath"] == _TIMER:
            seconds = trigger.moment.timestamp() - time.time()
        raise Pause(min(seconds, deadline - time.time()))

    if deferred["can_pause"] and deferred["classpath"] in STATELESS:
        # A late start must not cause a timeout, so the trigger always gets one more check.
        module.asyncio, timeout = SimpleNamespace(**{**vars(asyncio), "sleep": pause}), None
        if deferred["classpath"] == _TIMER and deadline < min(
            time.time(), trigger.moment.timestamp()
        ):
            return None
    try:
        return await _first_event(trigger, timeout)
    except Pause:
        if time.time() < deadline:
            raise
        return None


async def _first_event(trigger: Any, timeout: float | None) -> Any:
    async def first() -> Any:
        async for event in trigger.run():
            return event
        raise RuntimeError("the trigger ended without an event")

    running = asyncio.ensure_future(first())
    stop = asyncio.Event()
    asyncio.get_running_loop().add_signal_handler(signal.SIGTERM, stop.set)
    waits = [running, asyncio.ensure_future(stop.wait())]
    try:
        await asyncio.wait(waits, timeout=timeout, return_when=asyncio.FIRST_COMPLETED)
        if running.done():
            return running.result()
        running.cancel()
        await asyncio.wait([running], timeout=5)
        if stop.is_set() and hasattr(trigger, "on_kill"):
            await trigger.on_kill()
        return None
    finally:
        with suppress(Exception):
            await trigger.cleanup()
        if stop.is_set():
            os._exit(128 + signal.SIGTERM)


def _end(ti: Any, event: Any) -> None:
    """Give the task the result that its trigger chose."""
    for key, value in (event.xcoms or {}).items():
        ti.xcom_push(key, value)
    if event.task_instance_state == "skipped":
        raise sdk.exception("AirflowSkipException")("the trigger skipped the task")
    if event.task_instance_state != "success":
        raise sdk.exception("AirflowFailException")("the trigger failed the task")
