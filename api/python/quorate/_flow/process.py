"""Runs a flow as the process of an attempt."""

from __future__ import annotations

import contextlib
import inspect
import os
import signal
import sys
import traceback
from collections.abc import Sequence
from typing import Any, NoReturn

from .. import _api, _runtime, _support
from .._values import encode
from . import Stopped
from .call import raisers
from .futures import resolved
from .journal import Journal, summary
from .link import Link
from .runner import Runner

# The cluster keeps 64 KiB of outputs.
RESULT_BYTES_MAX = 60 * 1024


def run(flow: Any, args: Any, kwargs: dict[str, Any], secrets: Sequence[str], shows: Any) -> None:
    """With `shows`, the flow's value becomes the output `result`. With "exact", also that output."""
    journal = Journal(Link(os.environ.pop(_runtime.JOURNAL)), secrets)
    runner, pid = Runner(flow.settings, journal), os.getpid()
    os.environ[_api.FLOW_PID] = str(pid)
    _watch_signals(runner, journal)
    sys.excepthook = _report
    value = None
    try:
        journal.check()
        with runner.active():
            try:
                value = flow.__wrapped__(*args, **_with_own_defaults(flow, kwargs))
                if inspect.iscoroutine(value):
                    value = __import__("asyncio").run(runner.to_the_end(value))
                value = resolved(value)
            except SystemExit as stop:
                if stop.code not in (0, None) or os.getpid() != pid:
                    raise
        journal.check()
        journal.refuse("it ends")
    except (Exception, SystemExit) as error:
        if os.getpid() == pid:
            survived, is_from_call = runner.fallbacks.survived(error)
            for call, handled in survived:
                journal.keep_handled(call, handled if is_from_call else None)
        raise
    finally:
        if os.getpid() == pid:
            journal.flush()
            if journal.must_stop and sys.exc_info()[1] is not None:
                _stop()
    signal.signal(signal.SIGTERM, signal.SIG_DFL)
    if shows:
        _show(value, secrets, shows == "exact")


def _watch_signals(runner: Runner, journal: Journal) -> None:
    def stop(*_: object) -> None:
        if not journal.is_stopped:
            journal.is_stopped = True
            raise Stopped

    def leave_in_child() -> None:
        if runner.journal:
            runner.journal = None
            journal.link.close()
        if signal.getsignal(signal.SIGTERM) is stop:
            with contextlib.suppress(ValueError):
                signal.signal(signal.SIGTERM, signal.SIG_DFL)

    signal.signal(signal.SIGTERM, stop)
    os.register_at_fork(after_in_child=leave_in_child)


def _stop() -> NoReturn:
    """End by the signal, so that the worker sees an interruption and no failure."""
    for stream in (sys.stdout, sys.stderr):
        with contextlib.suppress(OSError, ValueError):
            stream.flush()
    signal.signal(signal.SIGTERM, signal.SIG_DFL)
    signal.raise_signal(signal.SIGTERM)
    os._exit(1)


def _with_own_defaults(flow: Any, kwargs: dict[str, Any]) -> dict[str, Any]:
    """The cluster sorts the keys of a dict, so a default that it has stored may differ in order."""
    parameters = inspect.signature(flow.__wrapped__).parameters

    def own(name: str, value: Any) -> Any:
        default = parameters[name].default
        return default if type(default) is type(value) and default == value else value

    return {name: own(name, value) for name, value in kwargs.items()}


def _report(cls: type[BaseException], error: BaseException, trace: Any) -> None:
    """Print an exception without the runner's frames. The last line becomes the task's error."""
    calls = [call for call in raisers(error) if call.label]
    _support.report(cls, error.with_traceback(_of_user(trace)), error.__traceback__)
    if calls:
        print(f"[{calls[-1].label}] {summary(error)}", file=sys.stderr)


def _of_user(trace: Any) -> Any:
    kept = None
    for frame, line in reversed(list(traceback.walk_tb(trace))):
        module = frame.f_globals.get("__name__", "")
        if not module.startswith((f"{_api.__package__}.", "contextlib", "concurrent.futures")):
            kept = type(trace)(kept, frame, -1, line)
    return kept


def _show(value: Any, secrets: Sequence[str], is_exact: bool) -> None:
    try:
        exact, plain = encode(value)
        both = {"result": plain, "exact": _runtime.dumps(exact).decode(errors="surrogateescape")}
        text = _runtime.dumps(both) if is_exact else b""
        if not 0 < len(text) <= RESULT_BYTES_MAX:
            text = _runtime.dumps({"result": plain})
        if len(text) > RESULT_BYTES_MAX or text.decode(errors="ignore").encode() != text:
            raise _runtime.Refused(f"it is not JSON of up to {RESULT_BYTES_MAX // 1024} KiB")
        _runtime.refuse_secrets(text, secrets)
    except _runtime.Refused as error:
        why = str(error).split(";")[0]
        print(f"note: the flow's value is not an output of the run: {why}", file=sys.stderr)
        return
    _runtime.append(os.environ["QUORATE_OUTPUT"], text)
