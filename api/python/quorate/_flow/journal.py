"""Records the calls of an attempt, and matches them with those of earlier attempts."""

from __future__ import annotations

import sys
import threading
import time
from collections.abc import Sequence
from typing import TYPE_CHECKING, Any, NoReturn

from .._base import Refused
from . import AMBIGUOUS, Stopped, identity, results, stop
from .futures import Threads
from .keys import BadKey
from .link import Link

if TYPE_CHECKING:
    from .call import Call

CALLS_MAX = 50_000
NAME_BYTES_MAX = 64
ERROR_CHARS_MAX = 1000


class TooManyCalls(BaseException):
    """An `except Exception` around each call must not hide that the rest never ran."""


def summary(error: BaseException) -> str:
    """A longer message is left out whole, because a shortened secret would escape the masks."""
    try:
        lines = str(error).strip().splitlines()
    except Exception:  # noqa: BLE001 - `__str__` is the flow's own code
        lines = []
    return ": ".join(
        [type(error).__name__, *(it for it in lines[:1] if len(it) <= ERROR_CHARS_MAX)]
    )


class Journal:
    def __init__(self, link: Link, secrets: Sequence[str]) -> None:
        self.link, self.secrets = link, secrets
        self.lock = threading.Lock()
        # Until its upgrade has finished, a cluster knows only the requests of the last release.
        self.has_steps = link.endings is not None
        self.earlier: list[Any] = []
        while page := link.ask({"read": len(self.earlier)}):
            self.earlier += page
        self.positions = {call["spec"]["key"]: at for at, call in enumerate(self.earlier)}
        self.length = len(self.earlier)
        self.ambiguous = {key.partition(AMBIGUOUS)[0] for key in self.positions if AMBIGUOUS in key}
        # The recorded calls that this attempt must still make, in their order.
        self.unclaimed = {key: at for key, at in self.positions.items() if self._is_due(at)}
        self.is_stopped = False
        self.unrecorded: set[str] = set()
        # A call that a retry in this process makes again gets no record twice, and a new position.
        self.claimed: set[str] = set()
        self.begun: set[str] = set()
        # The positions of the calls that are running, each with the time of its start.
        self.running: dict[int, float] = {}
        # A finished call that would hold the flow at a restart.
        self.unreplayable: str | None = None

    def _end(self, position: int) -> dict[str, Any]:
        end: dict[str, Any] = (self.earlier[position]["end"] or [0, {}])[1]
        return end

    def _is_due(self, position: int) -> bool:
        call, end = self.earlier[position], self._end(position)
        is_open_step = bool(call.get("step")) and not end and call["attempt"] > 0
        return (end.get("result") is not None or is_open_step) and not call["spec"]["is_optional"]

    @property
    def must_stop(self) -> bool:
        return self.is_stopped or self.link.is_refused or stop.was_handled()

    def check(self) -> None:
        if self.must_stop:
            raise Stopped

    def claim(self, call: Call) -> tuple[Any, BaseException | None] | None:
        """Return the recorded value or exception of a call, unless it must run."""
        self.check()
        if call.is_ambiguous or call.digest in self.ambiguous:
            self._refuse_ambiguous(call)
            return None
        position = self.positions.get(call.key)
        if position is None or call.key in self.claimed:
            return None
        self.claimed.add(call.key)
        self.unclaimed.pop(call.key, None)
        end, spec = self._end(position), self.earlier[position]["spec"]
        if call.replay != "reuse" or not end:
            return None
        if end["result"] is None:
            if spec["is_optional"] or spec["replay"] != "reuse":
                return None
            if end["error"] is None:
                self.diverge(f"{self.describe(position)} has succeeded, but has no recorded result")
            if self.earlier[position].get("is_handled"):
                self.diverge(
                    f"{self.describe(position)} has failed, and may have taken effect, or a later "
                    "call may have replaced it or undone earlier work; to run every call again, "
                    "cancel the run and use `quorate retry --all`"
                )
            return None
        call.position = position
        try:
            return results.restore(end["result"])
        except (Refused, StopIteration) as error:
            self.diverge(f"the result of {self.describe(position)} cannot be read: {error}")

    def _refuse_ambiguous(self, call: Call) -> None:
        """Stop the flow if a recorded result may belong to this call. After a decision, it runs."""
        first = self.positions.get(
            f"{call.digest}.1", self.positions.get(f"{call.digest}{AMBIGUOUS}1")
        )
        if first is not None and not self.earlier[first]["spec"]["is_optional"]:
            if call.seen.has_stream:
                self.diverge(
                    f"{self.describe(first)} takes an iterator or a stream, which cannot be "
                    "compared with the recorded one; pass a list, bytes or a Path"
                )
            self.diverge(
                f"several calls of {self.describe(first)} differ only in an object of a library; "
                "add an argument that tells them apart, such as a name"
            )

    def is_early(self, call: Call) -> bool:
        """Whether a new call could be a recorded one with other arguments."""
        is_new = call.key not in self.positions and not call.outer
        return bool(self.unclaimed) and call.replay != "run" and is_new and not call.is_pause

    def describe(self, position: int) -> str:
        spec = self.earlier[position]["spec"]
        return f"{spec['function']}({spec['arguments']})"

    def refuse(self, event: str) -> None:
        """Stop the flow if recorded calls are still unclaimed."""
        for position in list(self.unclaimed.values())[:1]:
            self.diverge(f"{event}, but has not called {self.describe(position)}")

    def refuse_new(self, call: Call) -> None:
        shown = f"{call.name}({call.shown or identity.preview(call.args, call.kwargs)})"
        if any(self.describe(it) == shown for it in list(self.unclaimed.values())):
            self.diverge(
                f"an argument of {shown}, or a variable that the task captures, has other contents "
                "than before; a `reuse` task must not change one, not even to cache a token"
            )
        self.refuse(f"it calls {shown}")

    def diverge(self, text: str) -> NoReturn:
        self.check()
        self.is_stopped = True
        print(f"error: the flow does not make its recorded calls: {text}", file=sys.stderr)
        self.link.wait(self.link.send({"change": {"diverge": text}}))
        raise Stopped

    def begin(self, call: Call, is_step: bool = False) -> int:
        """Ask to start a call. Returns the number that `confirm` takes."""
        function = call.name.encode(errors="replace")[:NAME_BYTES_MAX].decode(errors="ignore")
        spec = {
            "key": call.key,
            "function": function,
            "arguments": call.shown or identity.preview(call.args, call.kwargs),
            "replay": call.replay,
            "on_lost": call.on_lost or ("retry" if call.retry.limit else None),
            "index": call.index if self.has_steps else None,
            # A restart that reuses the outer call never makes the inner one.
            "is_optional": call.is_in_handler or call.outer is not None or call.is_pause,
        }
        call.position, number = self._begin(call.key, spec, is_step)
        call.label = f"{function}#{call.position + 1}"
        return number

    def _begin(self, key: str, spec: dict[str, Any], is_step: bool) -> tuple[int, int]:
        with self.lock:
            self.check()
            position = self.length if key in self.begun else self.positions.get(key, self.length)
            if position >= CALLS_MAX:
                advice = "let one call do several items, or make the smallest tasks plain functions"
                raise TooManyCalls(f"a flow may make {CALLS_MAX:,} calls; {advice}")
            self.length = max(self.length, position + 1)
            self.begun.add(key)
            if not is_step:
                self.running[position] = time.monotonic()
            return position, self.link.send({"change": {"begin": [position, spec]}})

    def record_in_child(self, name: str, replay: str | None) -> None:
        """Record that a child process is about to call a task, so that a restart is held."""
        spec = {
            "key": f"child.{identity.digest(name, None, (), {}, False)[0]}",
            "function": name.encode()[:NAME_BYTES_MAX].decode(errors="ignore"),
            "arguments": "in a child process",
            "replay": replay,
            "on_lost": None,
            "is_optional": False,
        }
        position = self._begin(str(spec["key"]), spec, True)[0]
        self.unreplayable = name
        self.link.send_end(position, {"tries": 1, "error": None, "result": None})
        self.confirm(self.link.sent)

    def handle(self, call: Call, handling: str) -> None:
        """Say what a retry does with a failed call."""
        if self.has_steps and call.position >= 0 and not self.must_stop:
            self.link.send({"change": {"handle": [call.position, handling]}})

    def ask_step(self, call: Call, task: str | None) -> dict[str, Any] | None:
        """Start the step of a call if `task` is given. Returns its ending, if it has one."""
        ended = self.link.ask({"step": {"position": call.position, "task": task}})
        self.check()
        end: dict[str, Any] | None = ended[0]["end"][1] if ended else None
        return end

    def check_suspension(self, call: Call) -> None:
        if call.outer:
            message = f"step {call.name} cannot suspend the flow from within a task"
            raise BadKey(message, "call it in the flow, or set suspend=False")
        if self.unreplayable:
            raise BadKey(
                f"step {call.name} cannot suspend the flow, because a restart could not replay the "
                f"earlier call of {self.unreplayable}",
                'give that task replay="run", or "reuse" with a result that can be recorded',
            )

    def suspend_if_idle(self) -> None:
        """End the process, unless a call is running or could not be replayed."""
        with self.lock:
            if self.running or self.unreplayable or Threads.running_calls:
                return
            self.confirm(self.link.send({"change": {"suspend": True}}))
            stop.end_process()

    def confirm(self, number: int) -> None:
        self.link.wait(number)
        self.check()

    def end(self, call: Call, value: Any, error: BaseException | None) -> None:
        """The next call waits until this is committed, so nothing needs to wait here."""
        result = self._stored(call, value, error) if call.replay == "reuse" else None
        if call.replay != "run" and result is None:
            self.unreplayable = call.name
        text = None if error is None else summary(error)
        self.link.send_end(call.position, {"tries": call.tries, "error": text, "result": result})
        self.running.pop(call.position, None)

    def _stored(self, call: Call, value: Any, error: BaseException | None) -> str | None:
        try:
            if error is not None:
                seconds = time.monotonic() - self.running[call.position]
                return results.store_error(error, self.secrets, seconds)
            return results.store(value, self.secrets)
        except Exception as problem:  # noqa: BLE001 - the work is done, so nothing may fail it
            if call.name not in self.unrecorded:
                self.unrecorded.add(call.name)
                why = str(problem).split(";")[0] if type(problem) is Refused else summary(problem)
                print(f"note: a restart cannot reuse this result: {why}", file=sys.stderr)
            return None

    def flush(self) -> None:
        """After SIGTERM there may be no cluster to wait for, and the worker has the endings."""
        if not (self.has_steps and stop.was_handled()):
            self.link.wait(self.link.sent)
