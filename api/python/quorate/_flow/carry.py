"""Gives the threads and processes that a call starts the call's idempotency key."""

from __future__ import annotations

import concurrent.futures
import contextlib
import contextvars
import functools
import os
import subprocess
import sys
import threading
from collections.abc import Callable, Iterator
from typing import Any

VARIABLE = "QUORATE_IDEMPOTENCY_KEY"

# The key of the call for which a thread works.
_own: contextvars.ContextVar[str | None] = contextvars.ContextVar("key", default=None)

# The keys of the running calls, each with the key of the call around it.
_running: dict[str, str | None] = {}
_lock = threading.Lock()

# The flow's own key. `None` except in the process of a flow.
base: str | None = None


def key() -> str:
    """Return the key for the current thread. It is empty if several calls could be meant."""
    own = _own.get()
    if own in _running:
        return f"{base}/{own}"
    is_flow = own == "" or threading.current_thread() is threading.main_thread()
    return str(base) if is_flow else _only()


def _only() -> str:
    running = _running.copy()
    inner = running.keys() - running.values() if len(running) < 32 else running.keys()
    return "" if len(inner) > 1 else "/".join([str(base), *inner])


@contextlib.contextmanager
def entered(call: str) -> Iterator[None]:
    outer = _own.get()
    _own.set(call)
    _note(lambda: _running.update({call: outer}))
    try:
        yield
    finally:
        _note(lambda: _running.pop(call, None))
        _own.set(outer)


def _note(change: Callable[[], object]) -> None:
    with _lock:
        change()
        if base is not None:
            os.environ[VARIABLE] = _only()
            _patch_process_pools()


def _in_thread(own: str | None, function: Any, /, *args: Any, **kwargs: Any) -> Any:
    _own.set(own)
    return function(*args, **kwargs)


def _in_process(key: str, function: Any, /, *args: Any, **kwargs: Any) -> Any:
    os.environ[VARIABLE] = key
    return function(*args, **kwargs)


def _patch_submit(pool: Any, runner: Any, value: Callable[[], Any]) -> None:
    plain = pool.submit

    @functools.wraps(plain)
    def submit(self: Any, function: Any, /, *args: Any, **kwargs: Any) -> Any:
        return plain(self, functools.partial(runner, value(), function), *args, **kwargs)

    pool.submit = submit


def _patch_process_pools() -> None:
    """Importing them in advance would slow every flow."""
    pool = getattr(sys.modules.get("concurrent.futures.process"), "ProcessPoolExecutor", None)
    if pool and not hasattr(pool.submit, "__wrapped__"):
        _patch_submit(pool, _in_process, lambda: os.environ[VARIABLE] if base is None else key())


def install() -> None:
    global base
    base = os.environ[VARIABLE]
    _own.set("")
    thread: Any = threading.Thread
    process: Any = subprocess.Popen
    plain_start, plain_execute = thread.start, process._execute_child

    def start(self: Any) -> None:
        self.run = functools.partial(_in_thread, _own.get() or None, self.run)
        plain_start(self)

    def execute(self: Any, *args: Any) -> Any:
        at = plain_execute.__code__.co_varnames.index("env") - 1
        env = os.environ if args[at] is None else args[at]
        if base is not None and env.get(VARIABLE) in (os.environ[VARIABLE], "", base):
            args = (*args[:at], {**env, VARIABLE: key()}, *args[at + 1 :])
        return plain_execute(self, *args)

    thread.start, process._execute_child = start, execute
    _patch_submit(concurrent.futures.ThreadPoolExecutor, _in_thread, _own.get)
    _patch_process_pools()
    os.register_at_fork(after_in_child=_leave)


def _leave() -> None:
    global base, _lock
    if base is not None:
        os.environ[VARIABLE] = key()
    base, _lock = None, threading.Lock()
