"""Runs a flow as the process of an attempt."""

from __future__ import annotations

import inspect
import os
import signal
import sys
from collections.abc import Sequence
from typing import Any

from .. import _api, _base, _support
from .._values import encode
from . import carry, children, stop
from .call import raisers, user_frames
from .futures import resolved
from .journal import Journal, summary
from .link import Link
from .runner import Runner

ENDINGS = "QUORATE_ENDINGS"

# The cluster keeps 64 KiB of outputs.
RESULT_BYTES_MAX = 60 * 1024


def run(flow: Any, args: Any, kwargs: dict[str, Any], secrets: Sequence[str], shows: Any) -> None:
    """With `shows`, the flow's value becomes the output `result`. With "exact", also that output."""
    socket = os.environ.pop(_base.JOURNAL)
    journal = Journal(Link(socket, os.environ.pop(ENDINGS, None)), secrets)
    runner, pid = Runner(flow.settings, journal), os.getpid()
    os.environ[_api.FLOW_PID] = str(pid)
    os.register_at_fork(after_in_child=lambda: _leave_in_child(runner))
    stop.watch()
    carry.install()
    children.listen(os.path.dirname(socket), flow.settings.get("replay"), journal.record_in_child)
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
            except SystemExit as exit:
                if exit.code not in (0, None) or os.getpid() != pid:
                    raise
        journal.check()
        journal.refuse("it ends")
    except (Exception, SystemExit) as error:
        if os.getpid() == pid:
            for call, _, handling in runner.failures.judge(error):
                journal.handle(call, handling)
        raise
    finally:
        if os.getpid() == pid:
            journal.flush()
            if journal.must_stop and sys.exc_info()[1] is not None:
                if stop.was_handled():
                    stop.await_threads()
                stop.end_process()
    signal.signal(signal.SIGTERM, signal.SIG_DFL)
    runner.previews.add("result", value, counts_rows=True)
    if shows:
        _show(value, secrets, shows == "exact")


def _leave_in_child(runner: Runner) -> None:
    if runner.journal:
        runner.journal.link.close()
        runner.journal = None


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
    _support.report(cls, error.with_traceback(user_frames(trace)), error.__traceback__)
    if calls:
        print(f"[{calls[-1].label}] {summary(error)}", file=sys.stderr)


def _show(value: Any, secrets: Sequence[str], is_exact: bool) -> None:
    try:
        exact, plain = encode(value)
        both = {"result": plain, "exact": _base.dumps(exact).decode(errors="surrogateescape")}
        text = _base.dumps(both) if is_exact else b""
        if not 0 < len(text) <= RESULT_BYTES_MAX:
            text = _base.dumps({"result": plain})
        if len(text) > RESULT_BYTES_MAX or text.decode(errors="ignore").encode() != text:
            raise _base.Refused(f"it is not JSON of up to {RESULT_BYTES_MAX // 1024} KiB")
        _base.refuse_secrets(text, secrets)
    except _base.Refused as error:
        why = str(error).split(";")[0]
        print(f"note: the flow's value is not an output of the run: {why}", file=sys.stderr)
        return
    _base.append(os.environ["QUORATE_OUTPUT"], text)
