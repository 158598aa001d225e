"""A call of a task, and the scope that gives it its key."""

from __future__ import annotations

import contextlib
import contextvars
import copy
import inspect
import sys
import traceback
from collections import Counter
from collections.abc import Iterator
from typing import TYPE_CHECKING, Any

from . import AMBIGUOUS, identity, keys
from .futures import Threads, pinned

if TYPE_CHECKING:
    from .runner import Runner

# A value, or else an exception.
Ending = tuple[Any, "BaseException | None"]

# The innermost call that is running, and the keys that the flows around it give to their calls.
current: contextvars.ContextVar[Call | None] = contextvars.ContextVar("call", default=None)
inherited: contextvars.ContextVar[Any] = contextvars.ContextVar("inherited", default=None)
innermost: contextvars.ContextVar[Scope | None] = contextvars.ContextVar("scope", default=None)


class Scope:
    """The flow's body, or one try of a task or of a flow that has a retry.

    It counts equal calls, so a call has the same key in each try. It also owns the futures.
    """

    def __init__(self, threads: int, place: str = "", kept: dict[str, Ending] | None = None):
        self.place, self.threads = place, Threads(threads)
        self.counts: Counter[str] = Counter()
        # By digest, the objects of the first call that it leaves out.
        self.unread: dict[str, list[Any]] = {}
        # The endings of `reuse` calls, if a retry in this process may make them again.
        self.kept = kept

    def kept_for(self, retry: keys.Retry) -> dict[str, Ending] | None:
        """Return what all tries of an inner scope share."""
        return {} if self.kept is None and retry.limit else self.kept

    def number(self, digest: str) -> int:
        self.counts[digest] += 1
        return self.counts[digest]


class Call:
    def __init__(self, runner: Runner, task: Any, args: Any, kwargs: dict[str, Any]) -> None:
        self.task, self.args, self.kwargs = task, args, kwargs
        self.name: str = task.settings.get("id") or task.__name__
        keys.check_call(self.name, task)
        self.retry = keys.retry_of(self.name, task.settings)
        defaults = inherited.get() or runner.defaults
        self.replay, self.on_lost = (task.settings.get(it) or defaults[it] for it in keys.CHOICES)
        self.outer, self.scope = current.get(), innermost.get() or runner.scope
        self.kept_inside = self.scope.kept_for(self.retry)
        self.is_in_handler = sys.exc_info()[1] not in (None, runner.handled)
        self.needs = _take_needs(task.__wrapped__, kwargs)
        self.position, self.tries = -1, 0
        self.label: str = self.outer.label if self.outer else ""
        # It is a part of the call around it, unless the task itself must not repeat.
        self.is_recorded = not self.outer or keys.must_not_repeat(task.settings)
        if self.outer:
            self.replay = task.settings.get("replay") or "run"
            self.on_lost = task.settings.get("on_lost")
        function = f"{task.__module__}:{getattr(task.__wrapped__, '__qualname__', '')}"
        name, is_reused = ascii([function, self.name, self.scope.place]), self.replay == "reuse"
        self.digest, self.seen = identity.digest(name, task.__wrapped__, args, kwargs, is_reused)
        with runner.lock:
            # Only their order would tell a restart which of these calls had which result.
            unread = self.seen.unread
            is_other = bool(unread) and self.scope.unread.setdefault(self.digest, unread) != unread
            self.is_ambiguous = is_other or self.seen.has_stream
            separator = AMBIGUOUS if self.is_ambiguous else "."
            self.key: str = f"{self.digest}{separator}{self.scope.number(self.digest)}"
        if runner.has_futures:
            self.args, self.kwargs, self.needs = map(pinned, (args, kwargs, self.needs))

    def kept(self) -> Ending | None:
        """Return the ending of this call in an earlier try of its scope."""
        found = (self.scope.kept or {}).get(self.key)
        return found and (_copied(found[0]), found[1])

    def keep(self, value: Any, error: BaseException | None = None) -> None:
        if self.scope.kept is not None and self.replay == "reuse" and not self.is_ambiguous:
            self.scope.kept[self.key] = _copied(value), error


def _copied(value: Any) -> Any:
    """The try that fails may change a value."""
    with contextlib.suppress(Exception):
        return copy.deepcopy(value)
    return value


def _take_needs(function: Any, kwargs: dict[str, Any]) -> Any:
    """Remove the argument `wait_for`, unless it is the function's own."""
    if "wait_for" not in kwargs or "wait_for" in inspect.signature(function).parameters:
        return ()
    return kwargs.pop("wait_for")


def raisers(error: BaseException | None) -> list[Call]:
    """List the calls through which an exception has passed, the outermost first."""
    frames = (frame for frame, _ in traceback.walk_tb(error.__traceback__ if error else None))
    own = (it for it in frames if it.f_globals.get("__package__") == __package__)
    return [call for it in own if isinstance(call := it.f_locals.get("call"), Call)]


def causes(error: BaseException) -> Iterator[BaseException]:
    """Yield an exception, and all that have led to it."""
    waiting: list[Any] = [error]
    seen = set()
    while waiting:
        if isinstance(one := waiting.pop(), BaseException) and id(one) not in seen:
            seen.add(id(one))
            yield one
            members = getattr(one, "exceptions", ())
            waiting += [
                one.__cause__,
                one.__context__,
                *(members if type(members) is tuple else ()),
            ]


class Fallbacks:
    """The failed `reuse` calls in whose handlers the flow has made another `reuse` call.

    A retry that ran such a call again could have both effects.
    """

    def __init__(self) -> None:
        self.failed: dict[str, tuple[Call, BaseException]] = {}

    def notice(self, call: Call) -> None:
        error = sys.exc_info()[1]
        if error is not None and call.is_in_handler and call.replay == "reuse":
            for failed in raisers(error)[:1]:
                if failed.replay == "reuse":
                    self.failed[failed.key] = failed, error

    def survived(self, error: BaseException) -> tuple[list[tuple[Call, BaseException]], bool]:
        """Return those that have not led to `error`, and whether another call has raised it."""
        chain, failed = list(causes(error)), self.failed.copy()
        others = [it for it in failed.values() if not any(it[1] is one for one in chain)]
        last = [call for one in chain for call in raisers(one)[:1]]
        return others, any(call.key not in failed for call in last)
