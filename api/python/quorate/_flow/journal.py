"""Records the calls of an attempt, and matches them with those of earlier attempts."""

from __future__ import annotations

import sys
import threading
from collections.abc import Sequence
from typing import TYPE_CHECKING, Any, NoReturn

from .._runtime import Refused
from . import AMBIGUOUS, Stopped, identity, results
from .link import Link

if TYPE_CHECKING:
    from .call import Call

CALLS_MAX = 50_000
NAME_BYTES_MAX = 64
ERROR_CHARS_MAX = 1000

# The result of a handled failure that only an operator may allow to run again.
UNDECIDED = "undecided"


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
        self.earlier: list[Any] = []
        while page := self._read(len(self.earlier)):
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

    def _read(self, position: int) -> list[Any]:
        self.link.wait(self.link.send({"read": position}))
        return self.link.calls

    def _end(self, position: int) -> dict[str, Any]:
        end: dict[str, Any] = (self.earlier[position]["end"] or [0, {}])[1]
        return end

    def _is_due(self, position: int) -> bool:
        is_optional = self.earlier[position]["spec"]["is_optional"]
        return self._end(position).get("result") is not None and not is_optional

    @property
    def must_stop(self) -> bool:
        return self.is_stopped or self.link.is_refused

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
            if end["error"] is None and spec["replay"] == "reuse" and not spec["is_optional"]:
                self.diverge(f"{self.describe(position)} has succeeded, but has no recorded result")
            return None
        if end["result"] == UNDECIDED:
            if not spec["is_optional"]:
                self.diverge(
                    f"{spec['arguments']} has failed, and the flow has made a `reuse` call in its "
                    "place; if it runs again, both may take effect"
                )
            return None
        try:
            return results.restore(end["result"])
        except Refused as error:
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
        return bool(self.unclaimed) and call.replay != "run" and is_new

    def describe(self, position: int) -> str:
        spec = self.earlier[position]["spec"]
        return f"{spec['function']}({spec['arguments']})"

    def refuse(self, event: str) -> None:
        """Stop the flow if recorded calls are still unclaimed."""
        for position in list(self.unclaimed.values())[:1]:
            self.diverge(f"{event}, but has not called {self.describe(position)}")

    def refuse_new(self, call: Call) -> None:
        shown = f"{call.name}({identity.preview(call.args, call.kwargs)})"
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

    def begin(self, call: Call) -> int:
        """Ask to start a call. Returns the number that `confirm` takes."""
        function = call.name.encode(errors="replace")[:NAME_BYTES_MAX].decode(errors="ignore")
        spec = {
            "key": call.key,
            "function": function,
            "arguments": identity.preview(call.args, call.kwargs),
            "replay": call.replay,
            "on_lost": call.on_lost,
            # A restart that reuses the outer call never makes the inner one.
            "is_optional": call.is_in_handler or call.outer is not None,
        }
        call.position, number = self._begin(call.key, spec)
        call.label = f"{function}#{call.position + 1}"
        return number

    def _begin(self, key: str, spec: dict[str, Any]) -> tuple[int, int]:
        with self.lock:
            self.check()
            position = self.length if key in self.begun else self.positions.get(key, self.length)
            if position >= CALLS_MAX:
                advice = "let one call do several items, or make the smallest tasks plain functions"
                raise TooManyCalls(f"a flow may make {CALLS_MAX:,} calls; {advice}")
            self.length = max(self.length, position + 1)
            self.begun.add(key)
            return position, self.link.send({"change": {"begin": [position, spec]}})

    def keep_handled(self, call: Call, error: BaseException | None) -> None:
        """Make a retry raise `error` again, or else hold the flow.

        The cluster drops the results of failed calls, so this adds a successful one with that key.
        """
        if self.must_stop or self.length >= CALLS_MAX:
            return
        spec = {
            "key": call.key,
            "function": "except",
            "arguments": call.name,
            "replay": "reuse",
            "on_lost": "retry",
            "is_optional": False,
        }
        result = error and self._stored(call, None, error)
        end = {"tries": 1, "error": None, "result": result or UNDECIDED}
        self.link.send({"change": {"end": [self._begin(call.key, spec)[0], end]}})

    def confirm(self, number: int) -> None:
        self.link.wait(number)
        self.check()

    def end(self, call: Call, value: Any, error: BaseException | None) -> None:
        """The next call waits until this is committed, so nothing needs to wait here."""
        result = self._stored(call, value, error) if call.replay == "reuse" else None
        text = None if error is None else summary(error)
        end = {"tries": call.tries, "error": text, "result": result}
        self.link.send({"change": {"end": [call.position, end]}})

    def _stored(self, call: Call, value: Any, error: BaseException | None) -> str | None:
        try:
            if error is not None:
                return results.store_error(error, self.secrets)
            return results.store(value, self.secrets)
        except Exception as problem:  # noqa: BLE001 - the work is done, so nothing may fail it
            if error is None and call.name not in self.unrecorded:
                self.unrecorded.add(call.name)
                why = str(problem).split(";")[0] if type(problem) is Refused else summary(problem)
                print(f"note: a restart cannot reuse this result: {why}", file=sys.stderr)
            return None

    def flush(self) -> None:
        self.link.wait(self.link.sent)
