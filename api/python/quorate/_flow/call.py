"""A call of a task, and the scope that gives it its key."""

from __future__ import annotations

import contextlib
import contextvars
import copy
import inspect
import sys
import traceback
from collections import Counter
from collections.abc import Callable
from typing import TYPE_CHECKING, Any, NamedTuple

from .. import _api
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


class Item(NamedTuple):
    """The place of a call in a map."""

    position: int
    # The digests of the arguments that all items share, by their address.
    shared: identity.Shared
    # Whether none of those holds a future.
    has_plain_arguments: bool


class Call:
    def __init__(
        self, runner: Runner, task: Any, args: Any, kwargs: dict[str, Any], item: Item | None = None
    ) -> None:
        self.task, self.args, self.kwargs = task, args, kwargs
        self.index, self.shown = item and item.position, ""
        self.name: str = task.settings.get("id") or task.__name__
        keys.check_call(self.name, task)
        self.retry = keys.retry_of(self.name, task.settings)
        defaults = inherited.get() or runner.defaults
        self.replay, self.on_lost = (task.settings.get(it) or defaults[it] for it in keys.CHOICES)
        self.outer, self.scope = current.get(), innermost.get() or runner.scope
        self.kept_inside = self.scope.kept_for(self.retry)
        self.is_in_handler = sys.exc_info()[1] not in (None, runner.handled)
        self.needs = _take_needs(task.__wrapped__, kwargs)
        # A step that only lets time pass has no effect that a restart could miss.
        self.is_pause = False
        self.position, self.tries, self.made_at = -1, 0, 0
        self.label: str = self.outer.label if self.outer else ""
        # It is a part of the call around it, unless the task itself must not repeat.
        self.is_recorded = not self.outer or keys.must_not_repeat(task.settings)
        if self.outer:
            self.replay = task.settings.get("replay") or "run"
            self.on_lost = task.settings.get("on_lost")
        function = f"{task.__module__}:{getattr(task.__wrapped__, '__qualname__', '')}"
        name, is_reused = ascii([function, self.name, self.scope.place]), self.replay == "reuse"
        shared = item.shared if item else None
        self.digest, self.seen = identity.digest(
            name, task.__wrapped__, args, kwargs, is_reused, shared
        )
        with runner.lock:
            # Only their order would tell a restart which of these calls had which result.
            unread = self.seen.unread
            is_other = bool(unread) and self.scope.unread.setdefault(self.digest, unread) != unread
            self.is_ambiguous = is_other or self.seen.has_stream
            separator = AMBIGUOUS if self.is_ambiguous else "."
            self.key: str = f"{self.digest}{separator}{self.scope.number(self.digest)}"
        # A further try of a step has another key, but the same place among the kept endings.
        self.place = self.key
        # Searching the shared arguments for each item would make a map quadratic.
        self.is_plain = bool(item and item.has_plain_arguments)
        self.has_futures = runner.has_futures
        if self.has_futures:
            self.replace_futures(pinned)

    def replace_futures(self, change: Callable[[Any], Any]) -> None:
        self.needs = change(self.needs)
        if self.is_plain:
            self.args = (*change(self.args[:1]), *self.args[1:])
        else:
            self.args, self.kwargs = change(self.args), change(self.kwargs)

    def kept(self) -> Ending | None:
        """Return the ending of this call in an earlier try of its scope."""
        found = (self.scope.kept or {}).get(self.place)
        return found and (_copied(found[0]), found[1])

    def keep(self, value: Any, error: BaseException | None = None) -> None:
        if self.scope.kept is not None and self.replay == "reuse" and not self.is_ambiguous:
            self.scope.kept[self.place] = _copied(value), error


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


def user_frames(trace: Any) -> Any:
    """Return a traceback without the frames of the runner."""
    kept = None
    for frame, line in reversed(list(traceback.walk_tb(trace))):
        module = frame.f_globals.get("__name__", "")
        if not module.startswith((f"{_api.__package__}.", "contextlib", "concurrent.futures")):
            kept = type(trace)(kept, frame, -1, line)
    return kept
