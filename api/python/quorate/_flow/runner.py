"""Makes the calls of a flow, in its own process."""

from __future__ import annotations

import contextlib
import contextvars
import inspect
import os
import sys
import threading
import time
import traceback
from collections import Counter
from collections.abc import Iterable, Iterator
from typing import TYPE_CHECKING, Any

from .. import _api
from .._tables import Previews
from .._types import SCALARS, Results
from . import Exited, Stopped, carry, identity, keys, stop
from .call import Call, Ending, Item, Scope, current, inherited, innermost, user_frames
from .failures import Failures
from .futures import Future, Threads, pinned, resolved, unpinned
from .results import Cancelled

if TYPE_CHECKING:
    from typing_extensions import Self

    from .journal import Journal

THREADS_DEFAULT = 16

# How long a new call waits for other threads to make the recorded calls. It waits less if a thread
# is blocked on a future, and not at all if the flow has no other thread.
PATIENCE_SECONDS = 60
BLOCKED_PATIENCE_SECONDS = 5
POLL_SECONDS = 0.02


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
        self.suspends = bool(settings.get("suspend"))
        self.failures = Failures(lambda *it: self.journal.handle(*it) if self.journal else None)
        self.previews = Previews()
        self.step_tries: Counter[str] = Counter()
        # The calls of async tasks that nothing has awaited yet.
        self.unawaited: set[Call] = set()
        self.awaiting: dict[Call, Any] = {}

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
        self.failures.called(call)
        if not inspect.iscoroutinefunction(task.__wrapped__):
            with self.watched(call):
                return self.execute(call, may_defer=True)
        self.unawaited.add(call)
        return self.execute_async(call)

    @contextlib.contextmanager
    def watched(self, call: Call) -> Iterator[None]:
        """Note the exception of a call that its caller waits for."""
        try:
            yield
        except (Stopped, GeneratorExit):
            raise
        except BaseException as error:
            self.failures.raised(call, error)
            raise

    def submit(self, task: Any, args: Any, kwargs: dict[str, Any]) -> Future:
        call = Call(self, task, args, kwargs)
        return self.start(call, call.scope.threads)

    def start(self, call: Call, threads: Threads) -> Future:
        self.has_futures = True
        self.failures.called(call)
        future = Future(call.key, lambda error: self.failures.raised(call, error))
        return threads.start(future, lambda: self.execute(call, may_defer=False))

    def map(self, task: Any, items: Iterable[Any], args: Any, kwargs: dict[str, Any]) -> Results:
        keys.check(task.__name__, task.settings)
        items = items.result() if isinstance(items, Future) else items
        _check_shared(task, args, kwargs)
        size = task.settings.get("max_parallel") or self.scope.threads.size
        given = [*args, *kwargs.values()]
        shared, is_plain = identity.Shared(given), pinned(given) is given
        with Threads(size, bool(task.settings.get("fail_fast"))) as threads:
            calls = (
                Call(self, task, (it, *args), dict(kwargs), Item(at, shared, is_plain))
                for at, it in enumerate(items)
            )
            futures = [self.start(call, threads) for call in calls]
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
        rule = keys.retry_of(flow.__name__, {} if has_causes else flow.settings)
        pauses, args, kwargs = rule.pauses(), resolved(args), resolved(kwargs)
        scope = innermost.get() or self.scope
        place, kept = "", scope.kept_for(rule)
        if rule.limit:
            name = ascii([flow.__module__, flow.__name__, scope.place])
            place = identity.digest(name, flow.__wrapped__, args, kwargs, False)[0]
            with self.lock:
                place += str(scope.number(place))

        def inside() -> contextlib.AbstractContextManager[None]:
            return self.entered(place, kept) if rule.limit else contextlib.nullcontext()

        async def awaited() -> Any:
            while True:
                with _set(inherited, defaults), _Try(pauses) as one, inside():
                    return await flow.__wrapped__(*args, **kwargs)
                await _asyncio().sleep(one.pause)

        if inspect.iscoroutinefunction(flow.__wrapped__):
            return awaited()
        while True:
            with _set(inherited, defaults), _Try(pauses) as one, inside():
                return flow.__wrapped__(*args, **kwargs)
            time.sleep(one.pause)

    def execute(self, call: Call, may_defer: bool) -> Any:
        """With `may_defer`, a function that returns a coroutine makes the call a coroutine too."""
        journal = self.prepare(call)
        if recorded := self.recorded(call, journal):
            is_async = inspect.iscoroutinefunction(inspect.unwrap(call.task)) and _has_loop()
            if is_async and may_defer:
                return self.replay_async(call, recorded)
            return _replay(recorded)
        if journal:
            for pause in self.turn(journal, call):
                time.sleep(pause)
            journal.confirm(journal.begin(call))
        pauses = call.retry.pauses()
        with self.recording(call) as ending:
            while True:
                with self.trying(call, pauses) as one, _exits(ending):
                    value = call.task.__wrapped__(*call.args, **call.kwargs)
                    if inspect.iscoroutine(value) and may_defer and _has_loop():
                        return self.finish_async(call, pauses, value)
                    value = _asyncio().run(value) if inspect.iscoroutine(value) else value
                    ending.append(value)
                if ending:
                    return ending[0]
                time.sleep(one.pause)

    async def to_the_end(self, flow: Any) -> Any:
        """Await a flow, and then its open calls, which `asyncio.run` would cancel."""
        value = await flow
        await _asyncio().sleep(0)
        loop = _asyncio().get_running_loop()
        while tasks := [it for it in list(self.awaiting.values()) if it.get_loop() is loop]:
            done, _ = await _asyncio().wait(tasks)
            for task in done:
                if not task.cancelled():
                    task.result()
        return value

    async def execute_async(self, call: Call) -> Any:
        self.unawaited.discard(call)
        self.awaiting[call] = _asyncio().current_task()
        try:
            with self.watched(call):
                return await self.begin_async(call)
        finally:
            del self.awaiting[call]

    async def begin_async(self, call: Call) -> Any:
        asyncio = _asyncio()
        journal = await asyncio.to_thread(self.prepare, call) if self.has_futures else None
        journal = journal or self.prepare(call)
        if recorded := self.recorded(call, journal):
            return await self.replay_async(call, recorded)
        if journal:
            for pause in self.turn(journal, call):
                await asyncio.sleep(pause)
            number = journal.begin(call)
            try:
                await asyncio.to_thread(journal.confirm, number)
            except asyncio.CancelledError as cancel:
                self.end(call, None, cancel)
                raise
        return await self.finish_async(call, call.retry.pauses(), None)

    async def finish_async(self, call: Call, pauses: Iterator[float], begun: Any) -> Any:
        call.tries -= begun is not None
        with self.recording(call) as ending:
            while True:
                with self.trying(call, pauses) as one, _exits(ending):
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
        if call.has_futures:
            call.replace_futures(unpinned)
        if self.journal:
            self.journal.check()
        return self.journal if call.is_recorded else None

    def recorded(self, call: Call, journal: Journal | None) -> Ending | None:
        found = call.kept()
        if not found and (found := journal.claim(call) if journal else None) and found[1] is None:
            call.keep(found[0])
        if found and found[1] is None:
            self.failures.succeeded(call)
        return found

    async def replay_async(self, call: Call, recorded: Ending) -> Any:
        """`raisers` finds the call in this frame."""
        if isinstance(recorded[1], Cancelled) and self.journal:
            await _asyncio().sleep(2 * recorded[1].args[0] + PATIENCE_SECONDS)
            self.journal.diverge(f"it has cancelled a call of {call.name} before, but not now")
        return _replay(recorded)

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
        with _set(current, call), carry.entered(call.key), Threads.counted(Threads.running_calls):
            try:
                with stop.interruptible():
                    yield ending
            except (Stopped, KeyboardInterrupt, GeneratorExit):
                raise
            except BaseException as raised:
                error = raised
                raise
            finally:
                if ending or error is not None:
                    self.end(call, ending[0] if ending else None, error)
                error = None

    def end(self, call: Call, value: Any, error: BaseException | None) -> None:
        if self.journal and stop.has_begun():
            # The signal may have cut its work short, whatever it returns.
            raise Stopped
        if self.journal and call.is_recorded:
            self.journal.end(call, value, error)
            if isinstance(error, Exception):
                trace = user_frames(error.__traceback__)
                traceback.print_exception(type(error), error, trace, chain=False)
            self.previews.add(call.label, value)
        call.seen.note_writes()
        if error is None:
            if call.replay == "reuse":
                identity.note_result(value)
            self.failures.succeeded(call)
            call.keep(value)

    @contextlib.contextmanager
    def trying(self, call: Call, pauses: Iterator[float]) -> Iterator[_Try]:
        if self.journal and call.tries:
            self.journal.check()
        call.tries += 1
        with _Try(pauses, call.name) as one, self.entered(call.key, call.kept_inside):
            yield one

    @contextlib.contextmanager
    def entered(self, place: str, kept: dict[str, Ending] | None) -> Iterator[None]:
        """Run one try in a scope of its own."""
        scope = Scope(self.scope.threads.size, place, kept)
        try:
            with _set(innermost, scope), scope.threads:
                yield
        except Exception as error:
            if kept is not None:
                for failed, handled, handling in self.failures.judge(error):
                    if handling != "repeat":
                        failed.keep(None, handled)
            raise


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


@contextlib.contextmanager
def _exits(ending: list[Any]) -> Iterator[None]:
    """Let `sys.exit` end only its call, unless its code skips or reschedules the flow."""
    pid = os.getpid()
    try:
        yield
    except SystemExit as exit:
        declared = [os.environ.get(f"QUORATE_EXIT_{it}") for it in ("SKIP", "RESCHEDULE")]
        if isinstance(exit, Exited) or os.getpid() != pid or repr(exit.code) in declared:
            raise
        if exit.code not in (0, None):
            raise Exited(exit.code).with_traceback(exit.__traceback__) from None
        ending.append(None)


def _replay(recorded: Ending) -> Any:
    if recorded[1] is not None:
        raise recorded[1]
    return recorded[0]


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
