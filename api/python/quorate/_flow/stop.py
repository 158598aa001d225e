"""Turns SIGTERM into the exception `Stopped`, in the flow and in each thread that runs a call."""

from __future__ import annotations

import contextlib
import os
import select
import signal
import sys
import threading
import time
from collections.abc import Iterator
from typing import Any, NoReturn

from . import Stopped

TERM_BIT = 1 << signal.SIGTERM - 1

# Set when the handler has run.
_handled = threading.Event()

# The threads, other than the main one, that are in a call.
_threads: set[int] = set()

# Python writes the number of each signal to this pipe at once, but runs its handler later.
_wakeups: int | None = None

_sleep = time.sleep


def patch_sleep() -> None:
    """Let a stop end a thread's sleep. Call this before the flow's file can import the function."""

    def sleep(seconds: Any, /) -> None:
        if threading.get_ident() in _threads and not _handled.is_set() and seconds > 0:
            _handled.wait(min(float(seconds), threading.TIMEOUT_MAX))
        else:
            _sleep(seconds)

    time.sleep = sleep


def watch() -> None:
    global _wakeups
    _wakeups, writer = os.pipe2(os.O_NONBLOCK | os.O_CLOEXEC)
    signal.set_wakeup_fd(writer, warn_on_full_buffer=False)
    signal.signal(signal.SIGTERM, _handle)
    os.register_at_fork(after_in_child=_leave)


def _leave() -> None:
    global _wakeups
    _wakeups = None
    _threads.clear()
    with contextlib.suppress(ValueError):
        signal.set_wakeup_fd(-1)
        if signal.getsignal(signal.SIGTERM) is _handle:
            signal.signal(signal.SIGTERM, signal.SIG_DFL)


def _handle(*_: object) -> None:
    if _handled.is_set():
        return
    _interrupt_threads()
    _handled.set()
    raise Stopped


def _interrupt_threads() -> None:
    # A thread that handles an exception may be in its `finally` block already.
    handled: dict[int, Any] = getattr(sys, "_current_exceptions", dict)()
    for thread in _threads.copy():
        error = handled.get(thread)
        if (error[1] if type(error) is tuple else error) is None:
            ctypes = __import__("ctypes")
            ctypes.pythonapi.PyThreadState_SetAsyncExc(
                ctypes.c_ulong(thread), ctypes.py_object(Stopped)
            )


@contextlib.contextmanager
def interruptible() -> Iterator[None]:
    thread = threading.get_ident()
    is_new = thread not in _threads and thread != threading.main_thread().ident
    _threads.update([thread] * is_new)
    try:
        yield
    finally:
        _threads.difference_update([thread] * is_new)


_has_arrived = False


def was_handled() -> bool:
    return _has_arrived or _handled.is_set()


def has_begun() -> bool:
    """Whether SIGTERM was sent. The same signal can end a call's program before the handler runs."""
    global _has_arrived
    if _wakeups is not None and not was_handled():
        with open("/proc/self/status", "rb", buffering=0) as file:
            pending = file.read(8192).partition(b"ShdPnd:")[2].split(maxsplit=1)[0]
        _has_arrived |= bool(int(pending, 16) & TERM_BIT)
        with contextlib.suppress(BlockingIOError):
            _has_arrived |= signal.SIGTERM in os.read(_wakeups, select.PIPE_BUF)
    return was_handled()


def await_threads() -> None:
    """Let the calls of other threads clean up, until the worker kills the process."""
    while _threads:
        _sleep(0.01)


def end_process() -> NoReturn:
    """End by the signal, so that the worker sees an interruption and no failure. Any thread may."""
    for stream in (sys.stdout, sys.stderr):
        with contextlib.suppress(OSError, ValueError):
            stream.flush()
    if threading.current_thread() is threading.main_thread():
        signal.signal(signal.SIGTERM, signal.SIG_DFL)
        signal.raise_signal(signal.SIGTERM)
    os.kill(os.getpid(), signal.SIGKILL)
    os._exit(1)
