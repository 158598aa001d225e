"""The threads behind `submit` and `map`."""

from __future__ import annotations

import concurrent.futures
import contextlib
import contextvars
from collections.abc import Callable, Generator, Iterator
from typing import TYPE_CHECKING, Any, ClassVar

if TYPE_CHECKING:
    from typing_extensions import Self

# How deep in lists, tuples and dicts a future is found.
DEPTH_MAX = 4


class Future(concurrent.futures.Future[Any]):
    """A call that runs beside the flow. Its failure fails the flow, unless the flow reads it."""

    def __init__(self, key: str, on_failure: Callable[[BaseException], None]) -> None:
        super().__init__()
        self.key, self.is_read, self.on_failure = key, False, on_failure

    def result(self, timeout: float | None = None) -> Any:
        self.exception(timeout)
        return super().result()

    def exception(self, timeout: float | None = None) -> BaseException | None:
        with Threads.counted(Threads.blocked):
            error = super().exception(timeout)
        self.is_read = True
        if error:
            self.on_failure(error)
        return error

    def wait(self, timeout: float | None = None) -> None:
        with Threads.counted(Threads.blocked):
            concurrent.futures.wait([self], timeout)

    def __await__(self) -> Generator[Any, None, Any]:
        waiting: Generator[Any, None, Any] = __import__("asyncio").wrap_future(self).__await__()
        return waiting


class Threads:
    """Runs calls side by side. At the end of a `with` block, it waits for all of them."""

    NAME = "quorate-call"

    # The state of the whole process, from which a restarted flow tells that it cannot go on.
    running_calls: ClassVar[set[object]] = set()
    open_futures: ClassVar[set[object]] = set()
    blocked: ClassVar[set[object]] = set()

    def __init__(self, size: int, fails_fast: bool = False) -> None:
        self.size, self.fails_fast = size, fails_fast
        self.pool: concurrent.futures.ThreadPoolExecutor | None = None
        self.pending: set[Future] = set()
        # By the order of their start.
        self.failed: dict[int, Future] = {}
        self.started = 0

    @staticmethod
    @contextlib.contextmanager
    def counted(members: set[object]) -> Iterator[None]:
        members.add(member := object())
        try:
            yield
        finally:
            members.discard(member)

    def start(self, future: Future, work: Callable[[], Any]) -> Future:
        self.started += 1
        self.pool = self.pool or concurrent.futures.ThreadPoolExecutor(self.size, self.NAME)
        self.pending.add(future)
        self.open_futures.add(future)
        self.pool.submit(contextvars.copy_context().run, self._run, future, self.started, work)
        return future

    def _run(self, future: Future, number: int, work: Callable[[], Any]) -> None:
        try:
            if self.fails_fast and self.failed:
                future.cancel()
            if future.set_running_or_notify_cancel():
                future.set_result(work())
        except BaseException as error:  # noqa: BLE001 - whoever reads the future gets it
            self.failed[number] = future
            future.set_exception(error)
        finally:
            self.pending.discard(future)
            self.open_futures.discard(future)

    def __enter__(self) -> Self:
        return self

    def __exit__(self, cls: object, error: object, traceback: object) -> None:
        if self.pool is None:
            return
        with self.counted(self.blocked):
            # A callback of a future may start another.
            while pending := self.pending.copy():
                concurrent.futures.wait(pending)
                self.pending -= pending
            self.pool.shutdown()
        if error is None:
            unread = [it for _, it in sorted(self.failed.items()) if not it.is_read]
            # The first failure stands for all of them.
            errors = [future.exception() for future in unread]
            if errors:
                unread[0].result()


def resolved(value: Any) -> Any:
    """Replace the futures in a value with their results."""
    return _replaced(value, Future, Future.result)


class _Pinned:
    def __init__(self, future: Future) -> None:
        self.future = future


def pinned(value: Any) -> Any:
    """Mark the futures that a call takes. A list may gain others, even the call's own."""
    return _replaced(value, Future, _Pinned)


def unpinned(value: Any) -> Any:
    return _replaced(value, _Pinned, lambda it: it.future.result())


def _replaced(value: Any, wanted: type, change: Callable[[Any], Any], depth: int = 0) -> Any:
    """A value without any instance of `wanted` stays the same object."""
    cls = type(value)
    if cls is wanted:
        return change(value)
    if depth > DEPTH_MAX or cls not in (list, tuple, dict):
        return value
    parts = list(value.values() if cls is dict else value)
    if not {wanted, list, tuple, dict} & set(map(type, parts)):
        return value
    found = [_replaced(part, wanted, change, depth + 1) for part in parts]
    if all(new is old for new, old in zip(found, parts)):
        return value
    return dict(zip(value, found)) if cls is dict else cls(found)
