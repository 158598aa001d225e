"""Decides which failed calls a retry replays, so that it takes the same path.

If a flow catches a failure and then pays in another way, running the failed call again could pay
twice.
"""

from __future__ import annotations

import itertools
import math
from collections.abc import Callable, Iterator
from typing import Any

from .._api import StepFailed
from .call import Call, raisers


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


class Failures:
    """The failed `reuse` calls whose exceptions have reached the flow's code."""

    def __init__(self, handle: Callable[[Call, str], None]) -> None:
        self.handle, self.clock = handle, itertools.count(1)
        # By key, each with the time at which the flow got it.
        self.seen: dict[str, tuple[Call, BaseException, int]] = {}
        self.unfollowed: list[Call] = []
        # When the flow made its first and its last successful call, and the last in a handler.
        self.first_success, self.last_success, self.last_cleanup = math.inf, 0, 0

    def raised(self, call: Call, error: BaseException) -> None:
        is_known = self.seen.get(call.key, [None])[0] is call
        if call.replay == "reuse" and call.is_recorded and not is_known:
            self.seen[call.key] = call, error, next(self.clock)
            self.unfollowed.append(call)

    def called(self, call: Call) -> None:
        """Keep the earlier failures at once, because the process may get no chance later."""
        if call.is_recorded and call.replay != "run" and not call.is_pause:
            call.made_at = next(self.clock)
            failed, self.unfollowed = self.unfollowed, []
            for one in failed:
                self.handle(one, "replay")

    def succeeded(self, call: Call) -> None:
        if call.made_at:
            self.first_success = min(self.first_success, call.made_at)
            self.last_success = max(self.last_success, call.made_at)
            if call.is_in_handler and call.replay == "reuse":
                self.last_cleanup = max(self.last_cleanup, call.made_at)

    def judge(self, error: BaseException) -> Iterator[tuple[Call, BaseException, str]]:
        """Say what a retry after `error` does with each failure: "repeat", "replay" or "ask"."""
        chain, seen = {id(it): it for it in causes(error)}, list(self.seen.values())
        fatal = min((at for _, one, at in seen if id(one) in chain), default=math.inf)
        # Without a failed call to run again, a replay would end in the same way for ever.
        can_heal = any(raisers(one) for one in chain.values())
        for call, one, at in seen:
            if at == fatal and self.first_success < at < self.last_cleanup:
                # The handler may have undone a call that a retry would skip.
                yield call, one, "ask"
            elif at < min(fatal, self.last_success):
                yield call, one, "replay" if can_heal else "ask"
            else:
                is_lost = isinstance(one, StepFailed) and one.state == "lost"
                yield call, one, "ask" if is_lost else "repeat"
