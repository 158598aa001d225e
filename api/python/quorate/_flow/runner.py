"""Makes the calls of a flow, in its own process."""

from __future__ import annotations

import contextlib
import contextvars
import inspect
import sys
import threading
import time
from collections import Counter
from collections.abc import Iterable, Iterator
from typing import TYPE_CHECKING, Any

from .. import _api
from .._types import SCALARS
from . import AMBIGUOUS, Stopped, identity, keys
from .futures import Future, Results, Threads, resolved

if TYPE_CHECKING:
    from typing_extensions import Self

    from .journal import Journal

THREADS_DEFAULT = 16

# How long a new call waits for other threads to make the recorded calls. It waits less if a thread
# is blocked on a future, and not at all if the flow has no other thread.
PATIENCE_SECONDS = 60
BLOCKED_PATIENCE_SECONDS = 5
POLL_SECONDS = 0.02

# The innermost call that is running, and the keys that the flows around it give to their calls.
current: contextvars.ContextVar[Call | None] = contextvars.ContextVar("call", default=None)
inherited: contextvars.ContextVar[Any] = contextvars.ContextVar("inherited", default=None)


class Scope:
    """The flow's body or one try of a task. It counts equal calls, and owns the futures."""

    def __init__(self, threads: int = THREADS_DEFAULT) -> None:
        self.counts: Counter[str] = Counter()
        # By digest, the objects of the first call that it leaves out.
        self.unread: dict[str, list[Any]] = {}
        self.threads = Threads(threads)


class Call:
    def __init__(self, runner: Runner, task: Any, args: Any, kwargs: dict[str, Any]) -> None:
        self.task, self.args, self.kwargs = task, args, kwargs
        self.name: str = task.settings.get("id") or task.__name__
        keys.check(self.name, task.settings)
        self.retry = keys.retry_of(self.name, task.settings)
        defaults = inherited.get() or runner.defaults
        self.replay, self.on_lost = (task.settings.get(it) or defaults[it] for it in keys.CHOICES)
        self.outer, self.scope = current.get(), Scope()
        self.is_in_handler = sys.exc_info()[1] not in (None, runner.handled)
        self.needs = _take_needs(task.__wrapped__, kwargs)
        self.position, self.tries = -1, 0
        self.label: str = self.outer.label if self.outer else ""
        function = f"{task.__module__}:{getattr(task.__wrapped__, '__qualname__', '')}"
        self.is_recorded = True
        if self.outer:
            # It is a part of the call around it, unless the task itself must not repeat.
            self.replay, self.on_lost = (
                task.settings.get("replay") or "run",
                task.settings.get("on_lost"),
            )
            self.is_recorded = self.replay == "reuse" or self.on_lost == "hold"
        place = self.outer and (self.outer.key, self.is_recorded and self.outer.tries)
        name = ascii([function, self.name, self.is_in_handler, place])
        self.digest, unread = identity.digest(
            name, task.__wrapped__, args, kwargs, self.replay == "reuse"
        )
        scope = (self.outer or runner).scope
        with runner.lock:
            scope.counts[self.digest] += 1
            # Only their order would tell a restart which of these calls had which result.
            self.is_ambiguous = (
                bool(unread) and scope.unread.setdefault(self.digest, unread) != unread
            )
            separator = AMBIGUOUS if self.is_ambiguous else "."
            self.key: str = f"{self.digest}{separator}{scope.counts[self.digest]}"


def _take_needs(function: Any, kwargs: dict[str, Any]) -> Any:
    """Remove the argument `wait_for`, unless it is the function's own."""
    if "wait_for" not in kwargs or "wait_for" in inspect.signature(function).parameters:
        return ()
    return kwargs.pop("wait_for")


def _check_shared(task: Any, args: Any, kwargs: dict[str, Any]) -> None:
    """Refuse a second list of a map for a parameter that takes one value. Prefect would pair them."""
    signature = inspect.signature(task.__wrapped__)
    try:
        given = signature.bind_partial(None, *args, **kwargs).arguments
    except TypeError:
        return
    for name, value in list(given.items())[1:]:
        parameter = signature.parameters[name]
        hint = getattr(parameter.annotation, "__name__", parameter.annotation)
        is_one = parameter.kind is not parameter.VAR_POSITIONAL and isinstance(hint, str)
        if is_one and hint in (*SCALARS, "dict") and isinstance(value, (list, tuple, range)):
            raise TypeError(
                f"{task.__name__}.map varies only its first argument, but `{name}` is a {hint} and "
                "gets a list; to pair lists, call submit for each item of zip(...)"
            )


class Runner:
    def __init__(self, settings: dict[str, Any], journal: Journal | None = None) -> None:
        self.journal, self.lock = journal, threading.Lock()
        self.defaults = {key: settings.get(key) for key in keys.CHOICES}
        self.scope = Scope(settings.get("max_parallel") or THREADS_DEFAULT)
        self.handled = sys.exc_info()[1]
        self.has_futures = False
        # The calls of async tasks that nothing has awaited yet.
        self.unawaited: set[Call] = set()

    @contextlib.contextmanager
    def active(self) -> Iterator[None]:
        """Take the calls of all threads, and wait for the futures at the end."""
        before, _api.runner = _api.runner, self
        try:
            with self.scope.threads:
                yield
        finally:
            _api.runner = before
        for call in self.unawaited:
            raise RuntimeError(f"the flow never awaits its call of {call.name}, so it did not run")

    def call(self, task: Any, args: Any, kwargs: dict[str, Any]) -> Any:
        call = Call(self, task, args, kwargs)
        if not inspect.iscoroutinefunction(task.__wrapped__):
            return self.execute(call, may_defer=True)
        self.unawaited.add(call)
        return self.execute_async(call)

    def submit(self, task: Any, args: Any, kwargs: dict[str, Any], threads: Any = None) -> Future:
        call = Call(self, task, args, kwargs)
        self.has_futures = True
        threads = threads or (call.outer or self).scope.threads
        future: Future = threads.start(call.key, lambda: self.execute(call, may_defer=False))
        return future

    def map(self, task: Any, items: Iterable[Any], args: Any, kwargs: dict[str, Any]) -> Results:
        keys.check(task.__name__, task.settings)
        items = items.result() if isinstance(items, Future) else items
        _check_shared(task, args, kwargs)
        size = task.settings.get("max_parallel") or self.scope.threads.size
        with Threads(size, bool(task.settings.get("fail_fast"))) as threads:
            futures = [self.submit(task, (it, *args), dict(kwargs), threads) for it in items]
        return Results(future.result() for future in futures)

    def call_flow(self, flow: Any, args: Any, kwargs: dict[str, Any]) -> Any:
        """Call a flow like a function. Only its `retry` and the defaults for its calls apply."""
        around = inherited.get() or self.defaults
        defaults = {key: flow.settings.get(key) or around[key] for key in keys.CHOICES}
        for key in flow.call_keys:
            message = f"a flow calls {flow.__name__} as a function, so that cannot have `{key}`"
            raise keys.BadKey(message, "remove `options`, or call it from a @workflow")
        # Only a worker knows the causes that `on` lists.
        has_causes = (
            "on" in retry if isinstance(retry := flow.settings.get("retry"), dict) else False
        )
        pauses = keys.retry_of(flow.__name__, {} if has_causes else flow.settings).pauses()
        args, kwargs = resolved(args), resolved(kwargs)

        async def awaited() -> Any:
            while True:
                with _set(inherited, defaults), _Try(pauses) as one:
                    return await flow.__wrapped__(*args, **kwargs)
                await _asyncio().sleep(one.pause)

        if inspect.iscoroutinefunction(flow.__wrapped__):
            return awaited()
        while True:
            with _set(inherited, defaults), _Try(pauses) as one:
                return flow.__wrapped__(*args, **kwargs)
            time.sleep(one.pause)

    def execute(self, call: Call, may_defer: bool) -> Any:
        """With `may_defer`, a function that returns a coroutine makes the call a coroutine too."""
        journal = self.prepare(call)
        if journal:
            if recorded := journal.claim(call):
                is_async = inspect.iscoroutinefunction(inspect.unwrap(call.task)) and _has_loop()
                return _replay_async(recorded) if is_async and may_defer else _replay(recorded)
            for pause in self.turn(journal, call):
                time.sleep(pause)
            journal.confirm(journal.begin(call))
        pauses = call.retry.pauses()
        with self.recording(call) as ending:
            while True:
                with self.trying(call, pauses) as one:
                    value = call.task.__wrapped__(*call.args, **call.kwargs)
                    if inspect.iscoroutine(value) and may_defer and _has_loop():
                        return self.finish_async(call, pauses, value)
                    value = _asyncio().run(value) if inspect.iscoroutine(value) else value
                    ending.append(value)
                if ending:
                    return ending[0]
                time.sleep(one.pause)

    async def execute_async(self, call: Call) -> Any:
        self.unawaited.discard(call)
        asyncio = _asyncio()
        journal = await asyncio.to_thread(self.prepare, call) if self.has_futures else None
        if journal := journal or self.prepare(call):
            if recorded := journal.claim(call):
                return _replay(recorded)
            for pause in self.turn(journal, call):
                await asyncio.sleep(pause)
            await asyncio.to_thread(journal.confirm, journal.begin(call))
        return await self.finish_async(call, call.retry.pauses(), None)

    async def finish_async(self, call: Call, pauses: Iterator[float], begun: Any) -> Any:
        call.tries -= begun is not None
        with self.recording(call) as ending:
            while True:
                with self.trying(call, pauses) as one:
                    coroutine, begun = (
                        begun or call.task.__wrapped__(*call.args, **call.kwargs),
                        None,
                    )
                    ending.append(await coroutine)
                if ending:
                    return ending[0]
                await _asyncio().sleep(one.pause)

    def prepare(self, call: Call) -> Journal | None:
        """Wait for the futures that the call takes. Returns the journal if the call belongs in it."""
        if self.has_futures:
            resolved(call.needs)
            call.args, call.kwargs = resolved(call.args), resolved(call.kwargs)
        if self.journal:
            self.journal.check()
        return self.journal if call.is_recorded else None

    def turn(self, journal: Journal, call: Call) -> Iterator[float]:
        """Yield pauses while a new call waits for the recorded ones, or stop the flow."""
        left, since = 0, time.monotonic()
        while journal.is_early(call):
            journal.check()
            if left != len(journal.unclaimed) or Threads.running_calls:
                left, since = len(journal.unclaimed), time.monotonic()
            patience = BLOCKED_PATIENCE_SECONDS if Threads.blocked else PATIENCE_SECONDS
            if _is_alone() or time.monotonic() - since > patience:
                journal.refuse_new(call)
            yield POLL_SECONDS

    @contextlib.contextmanager
    def recording(self, call: Call) -> Iterator[list[Any]]:
        """Record the exception of the block, or the value that it has added to the list."""
        ending: list[Any] = []
        error: BaseException | None = None
        with _set(current, call), Threads.counted(Threads.running_calls):
            try:
                yield ending
            except (Stopped, KeyboardInterrupt, GeneratorExit):
                raise
            except BaseException as raised:
                error = raised
                raise
            finally:
                if self.journal and call.is_recorded and (ending or error is not None):
                    self.journal.end(call, ending[0] if ending else None, error)
                error = None

    @contextlib.contextmanager
    def trying(self, call: Call, pauses: Iterator[float]) -> Iterator[_Try]:
        if self.journal and call.tries:
            self.journal.check()
        call.tries, call.scope = call.tries + 1, Scope(self.scope.threads.size)
        with _Try(pauses, call.name) as one, call.scope.threads:
            yield one


class _Try:
    """Swallows an exception if a retry is left, and notes the pause before that retry."""

    def __init__(self, pauses: Iterator[float], name: str = "the flow") -> None:
        self.pauses, self.name, self.pause = pauses, name, 0.0

    def __enter__(self) -> Self:
        return self

    def __exit__(self, cls: object, error: object, traceback: object) -> bool:
        pause = next(self.pauses, None) if isinstance(error, Exception) else None
        if pause is not None:
            self.pause = pause
            print(f"{self.name} retries in {pause:.3g}s after {error!r}", file=sys.stderr)
        return pause is not None


@contextlib.contextmanager
def _set(variable: contextvars.ContextVar[Any], value: Any) -> Iterator[None]:
    before = variable.get()
    variable.set(value)
    try:
        yield
    finally:
        variable.set(before)


def _replay(recorded: tuple[Any, BaseException | None]) -> Any:
    if recorded[1] is not None:
        raise recorded[1]
    return recorded[0]


async def _replay_async(recorded: tuple[Any, BaseException | None]) -> Any:
    return _replay(recorded)


def _asyncio() -> Any:
    """Most flows need no event loop, and importing it takes longer than starting Python."""
    return __import__("asyncio")


def _has_loop() -> bool:
    return "asyncio" in sys.modules and _asyncio()._get_running_loop() is not None


def _is_alone() -> bool:
    """Whether nothing else in the flow could make a call."""
    if _has_loop() and len(_asyncio().all_tasks()) > 1 or Threads.open_futures:
        return False
    others = [it for it in threading.enumerate() if it is not threading.current_thread()]
    return all(it.daemon or it.name.startswith((Threads.NAME, "asyncio_")) for it in others)


def call_outermost(flow: Any, args: Any, kwargs: dict[str, Any]) -> Any:
    """Call a flow that no worker runs as one, as in a unit test."""
    keys.check_choices(flow.__name__, flow.settings)
    runner = Runner(flow.settings)

    async def awaited() -> Any:
        with runner.active():
            return resolved(await runner.call_flow(flow, args, kwargs))

    if inspect.iscoroutinefunction(flow.__wrapped__):
        return awaited()
    with runner.active():
        return resolved(runner.call_flow(flow, args, kwargs))
