"""Reads the keys of a task that a flow calls."""

from __future__ import annotations

import datetime
import inspect
import re
from collections.abc import Iterator, Mapping
from typing import Any, NamedTuple

CHOICES = {"replay": ("reuse", "run"), "on_lost": ("retry", "hold", "fail")}

# The flow gets these for all of its calls.
SHARED = ("secrets", "connections")

ALLOWED = {*CHOICES, *SHARED, "id", "name", "retry", "max_parallel", "fail_fast"}

# The keys of other schedulers that have another name here.
RENAMED = {
    "retries": "write retry=N",
    "retry_delay_seconds": 'write retry={"limit": N, "delay": "10s"}',
    "timeout_seconds": 'write timeout="10m" on @flow',
    "log_prints": "remove it, because the log has all output",
    "persist_result": 'remove it; replay="reuse" keeps a result across a restart',
    "cache_key_fn": 'remove it; replay="reuse" keeps a result across a restart',
    "cache_policy": 'remove it; replay="reuse" keeps a result across a restart',
}

UNITS = {"w": 604_800, "d": 86_400, "h": 3600, "m": 60, "s": 1}
AMOUNT = re.compile(
    r"(\d+(?:\.\d+)?) ?(ms|weeks?|wks?|w|days?|d|hours?|hrs?|h|minutes?|mins?|m|seconds?|secs?|s),? ?"
)


class BadKey(BaseException):
    """A mistake in the code, which an `except Exception` around the call must not hide."""

    def __init__(self, message: str, advice: str) -> None:
        super().__init__(f"{message}; {advice}")
        self.message, self.advice = message, advice


class Retry(NamedTuple):
    limit: int = 0
    delay: float = 1
    backoff: float = 1
    max_delay: float = 3600
    jitter: float = 0

    def pauses(self) -> Iterator[float]:
        """Yield the seconds before each retry."""
        delay = min(self.delay, self.max_delay)
        for _ in range(self.limit):
            # The flow's own sequence of random numbers must stay as it is.
            chance = __import__("random").SystemRandom()
            yield delay * (1 + chance.uniform(-self.jitter, self.jitter))
            delay = min(delay * self.backoff, self.max_delay)


def check(name: str, keys: Mapping[str, Any]) -> None:
    """Refuse the keys that a call cannot honour."""
    for key, value in keys.items():
        if value is not None and key not in ALLOWED:
            advice = "set it on @flow, or call the task from a @workflow, which gives it a process"
            message = f"a flow calls task {name} in its own process, so that cannot have `{key}`"
            if key in RENAMED:
                message = f"task {name} has the unknown key `{key}`"
            raise BadKey(message, RENAMED.get(key, advice))
    check_choices(name, keys)
    retry_of(name, keys)
    limit = keys.get("max_parallel")
    if limit is not None and (type(limit) is not int or limit < 1):
        raise BadKey(f"{name} cannot have max_parallel={limit!r}", "use a whole number from 1")


def check_call(name: str, task: Any) -> None:
    check(name, task.settings)
    function = task.__wrapped__
    if inspect.isgeneratorfunction(function) or inspect.isasyncgenfunction(function):
        for key in ("retry", "on_lost"):
            if task.settings.get(key):
                message = f"task {name} is a generator, which runs after its call has returned"
                raise BadKey(f"{message}, so it cannot have `{key}`", "return a list")


def must_not_repeat(keys: Mapping[str, Any]) -> bool:
    return keys.get("replay") == "reuse" or keys.get("on_lost") == "hold"


def check_choices(name: str, keys: Mapping[str, Any]) -> None:
    for key, choices in CHOICES.items():
        if keys.get(key) not in (None, *choices):
            advice = "use " + " or ".join(f'"{it}"' for it in choices)
            raise BadKey(f"{name} cannot have {key}={keys[key]!r}", advice)


def retry_of(name: str, keys: Mapping[str, Any]) -> Retry:
    given = keys.get("retry") or 0
    fields: dict[str, Any] = dict(given) if isinstance(given, Mapping) else {"limit": given}
    try:
        delays: dict[str, Any] = {
            it: seconds(fields[it]) for it in ("delay", "max_delay") if it in fields
        }
        retry = Retry(**fields | delays)
        is_counted = "limit" in fields and type(retry.limit) is int and retry.limit >= 0
        if is_counted and retry.backoff >= 1 and 0 <= retry.jitter <= 1:
            return retry
    except (TypeError, ValueError):
        pass
    advice = (
        'write retry=3, or retry={"limit": 3, "delay": "10s"} with backoff, max_delay or jitter'
    )
    raise BadKey(f"a call of {name} cannot have retry={given!r}", advice)


def seconds(duration: Any) -> float:
    if isinstance(duration, datetime.timedelta):
        return duration.total_seconds()
    text = re.sub("^PT?", "", duration).lower()
    if not text or AMOUNT.sub("", text):
        raise ValueError(duration)
    amounts = AMOUNT.findall(text)
    return sum(float(it) * (0.001 if unit == "ms" else UNITS[unit[0]]) for it, unit in amounts)
